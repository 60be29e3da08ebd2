//! Builds the queries that read the next chunk of rows for an incremental snapshot, in key order.

use super::super::catalog::CatalogTable;
use super::super::offset::KeyValue;
use crate::stream::identifier;

/// A column that rows are ordered by.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::connector) struct KeyColumn {
    pub name: String,
    pub type_oid: u32,
    /// Whether the column allows nulls, which sort last.
    pub is_nullable: bool,
}

/// Query builder for one table. Each result row contains `columns` followed by the key columns, so a column can occur
/// twice.
pub(in crate::connector) struct ChunkQuery<'a> {
    pub table: &'a CatalogTable,
    pub columns: &'a [String],
    pub key: &'a [KeyColumn],
    /// Whether several rows can have the same key. Such rows are read in the same chunk.
    pub has_duplicate_keys: bool,
    pub condition: Option<&'a str>,
}

impl ChunkQuery<'_> {
    /// Returns the query for the maximum key. It yields no row if the table is empty.
    pub fn max_key(&self) -> String {
        let key: Vec<String> = self.key.iter().map(|column| identifier(&column.name)).collect();
        let (columns, descending_order) = (key.join(", "), key.join(" DESC, "));
        format!(
            "SELECT {columns} FROM {}{} ORDER BY {descending_order} DESC LIMIT 1",
            self.source(),
            self.filter(vec![])
        )
    }

    /// Returns the query for `count` rows with keys greater than `after`, up to `max_key`.
    pub fn select_rows(&self, after: Option<&[KeyValue]>, max_key: &[KeyValue], count: usize) -> String {
        let key: Vec<String> = self.key.iter().map(|column| identifier(&column.name)).collect();
        let columns: Vec<String> =
            self.columns.iter().map(|name| identifier(name)).chain(key.iter().cloned()).collect();
        let mut bounds = vec![self.up_to(max_key)];
        bounds.extend(after.map(|after| self.greater_than(after)));
        let limit = if self.has_duplicate_keys {
            format!("FETCH FIRST {count} ROWS WITH TIES")
        } else {
            format!("LIMIT {count}")
        };
        let (columns, source, filter) = (columns.join(", "), self.source(), self.filter(bounds));
        format!("SELECT {columns} FROM {source}{filter} ORDER BY {} {limit}", key.join(", "))
    }

    /// Returns the `FROM` target. It includes partitions but not other child tables, which are snapshotted separately.
    fn source(&self) -> String {
        let CatalogTable { schema, name, has_partitions, .. } = self.table;
        format!("{}{}.{}", if *has_partitions { "" } else { "ONLY " }, identifier(schema), identifier(name))
    }

    /// Returns a `WHERE` clause that combines the publication's row filter, the signal's condition and `bounds`.
    fn filter(&self, bounds: Vec<String>) -> String {
        let conditions = self.table.row_filter.as_deref().into_iter().chain(self.condition);
        let all_conditions: Vec<String> = conditions.map(|condition| format!("({condition})")).chain(bounds).collect();
        if all_conditions.is_empty() { String::new() } else { format!(" WHERE {}", all_conditions.join(" AND ")) }
    }

    /// Returns whether row comparisons can be used. They make the best use of indexes but do not handle nulls.
    fn can_compare_rows(&self) -> bool {
        self.key.iter().all(|column| !column.is_nullable)
    }

    fn row_comparison(&self, operator: &str, key: &[KeyValue]) -> String {
        let columns: Vec<String> = self.key.iter().map(|column| identifier(&column.name)).collect();
        let values: Vec<String> = key.iter().map(|part| literal(&part.text().unwrap_or_default())).collect();
        format!("ROW({}) {operator} ROW({})", columns.join(", "), values.join(", "))
    }

    fn up_to(&self, key: &[KeyValue]) -> String {
        if self.can_compare_rows() { self.row_comparison("<=", key) } else { format!("NOT {}", self.greater_than(key)) }
    }

    fn greater_than(&self, key: &[KeyValue]) -> String {
        if self.can_compare_rows() {
            return self.row_comparison(">", key);
        }
        let equal = |(column, part): (&KeyColumn, &KeyValue)| match part.text() {
            Some(text) => format!("{} = {}", identifier(&column.name), literal(&text)),
            None => format!("{} IS NULL", identifier(&column.name)),
        };
        let columns: Vec<(&KeyColumn, &KeyValue)> = self.key.iter().zip(key).collect();
        let greater_than = (0..columns.len()).filter_map(|index| {
            let (column, part) = columns[index];
            let (name, text) = (identifier(&column.name), literal(&part.text()?));
            let greater = format!("({name} > {text} OR {name} IS NULL)");
            let terms: Vec<String> = columns[..index].iter().copied().map(equal).chain([greater]).collect();
            Some(terms.join(" AND "))
        });
        let greater_than: Vec<String> = greater_than.collect();
        if greater_than.is_empty() { "(false)".to_owned() } else { format!("({})", greater_than.join(" OR ")) }
    }
}

/// Quotes a schema-qualified table name.
pub(in crate::connector) fn qualified((schema, name): &(String, String)) -> String {
    format!("{}.{}", identifier(schema), identifier(name))
}

/// Quotes a string literal, independently of `standard_conforming_strings`.
pub(in crate::connector) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(name: &str, is_nullable: bool) -> KeyColumn {
        KeyColumn { name: name.to_owned(), type_oid: 23, is_nullable }
    }

    fn orders(row_filter: Option<&str>) -> CatalogTable {
        CatalogTable {
            oid: 1,
            schema: "public".to_owned(),
            name: "orders".to_owned(),
            has_partitions: false,
            columns: None,
            row_filter: row_filter.map(str::to_owned),
        }
    }

    const SIX_AND_NULL: &[KeyValue] = &[KeyValue::Int(6), KeyValue::Null];

    #[test]
    fn rows_are_queried_in_key_order() {
        let (table, columns, key) = (orders(None), ["note".to_owned()], [column("id", false), column("b", false)]);
        let query =
            ChunkQuery { table: &table, columns: &columns, key: &key, has_duplicate_keys: false, condition: None };
        let max_key = "SELECT \"id\", \"b\" FROM ONLY \"public\".\"orders\" ORDER BY \"id\" DESC, \"b\" DESC LIMIT 1";
        assert_eq!(query.max_key(), max_key);
        let nine = [KeyValue::Int(9), KeyValue::Text("it's \\".to_owned())];
        let rows = "SELECT \"note\", \"id\", \"b\" FROM ONLY \"public\".\"orders\" \
            WHERE ROW(\"id\", \"b\") <= ROW(E'9', E'it''s \\\\') ORDER BY \"id\", \"b\" LIMIT 5";
        assert_eq!(query.select_rows(None, &nine, 5), rows);
        let next = query.select_rows(Some(&nine), &nine, 5);
        assert!(next.contains(" AND ROW(\"id\", \"b\") > ROW(E'9', "), "{next}");
    }

    #[test]
    fn nulls_sort_last() {
        let (table, key) = (orders(Some("(id > 1)")), [column("a", true), column("b", true)]);
        let condition = Some("(id < 5)");
        let query = ChunkQuery { table: &table, columns: &[], key: &key, has_duplicate_keys: true, condition };
        assert_eq!(query.greater_than(SIX_AND_NULL), "((\"a\" > E'6' OR \"a\" IS NULL))");
        let both = "((\"a\" > E'6' OR \"a\" IS NULL) OR \"a\" = E'6' AND (\"b\" > E'7' OR \"b\" IS NULL))";
        assert_eq!(query.greater_than(&[KeyValue::Int(6), KeyValue::Int(7)]), both);
        assert_eq!(query.greater_than(&[KeyValue::Null, KeyValue::Null]), "(false)");
        let rows = query.select_rows(None, SIX_AND_NULL, 5);
        let filter = "WHERE ((id > 1)) AND ((id < 5)) AND NOT ((";
        assert!(rows.contains(filter) && rows.ends_with("FETCH FIRST 5 ROWS WITH TIES"), "{rows}");
    }
}
