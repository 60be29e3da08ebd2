//! Finds the rows of a target table that refer to the parents of a [cascade](CascadeEvent), or are in its range.

use connect_api::Value;
use connect_change_events::{CascadeEvent, Entry, FieldType, RowRange};
use connect_copy::{ComparedField, Form, Key};
use connect_positions::{Failure, FailureKind};
use connect_sql::text::write_value;
use connect_sql::{Dialect, Product, Result, Row, Select, Settings, SqlError, Table, TableName, Zone};

use super::SqlStore;
use crate::sink::layout::ColumnField;
use crate::sink::tables::find_column;
use crate::sink::verification::ComparedColumn;
use crate::sink::work_table::existing_table;

impl SqlStore {
    /// Returns their keys in the normal form of a verification, which the source can look up.
    pub(super) async fn select_children(
        &mut self,
        row_id: &str,
        name: &TableName,
        record: &Entry<'_>,
        cascade: &CascadeEvent,
        limit: usize,
    ) -> Result<Vec<Key>> {
        let (table, query) = self.child_query(name, record, cascade).await?;
        let database = &self.writer.database;

        if self.follows_shapes {
            self.indexes.ensure(database, row_id, &table, &query.foreign_key_names()).await?;
        }

        // The source replaces all rows of these parents, including any that it has yet to send.
        if query.key.is_empty() {
            return Ok(cascade.parents.clone());
        }

        let sql = query.sql(Dialect::new(database.dialect().product), &table.name, cascade, limit);
        let rows = Box::pin(database.fetch_all(&Select { sql, ..Select::default() })).await?;
        rows.iter().map(|row| query.key_of(row)).collect()
    }

    /// Returns the statement for an event that [replaces rows](CascadeEvent::replaces_rows).
    pub(super) async fn delete_children(&mut self, name: &TableName, record: &Entry<'_>) -> Result<String> {
        let cascade = CascadeEvent::of(record).ok_or_else(|| SqlError::data("the header __cascade is unreadable"))?;
        let (table, query) = self.child_query(name, record, &cascade).await?;
        let dialect = Dialect::new(self.writer.database.dialect().product);

        Ok(format!(
            "DELETE FROM {} WHERE {}",
            dialect.quote_table(&table.name),
            query.exact_condition(dialect, &cascade)
        ))
    }

    async fn child_query(
        &mut self,
        name: &TableName,
        record: &Entry<'_>,
        cascade: &CascadeEvent,
    ) -> Result<(Table, ChildQuery)> {
        let mut target = None;
        self.targets.visit_targets(std::slice::from_ref(record), &[0], |_, _, found| {
            target = Some(found.clone());
            Ok(())
        })?;
        let target = target.ok_or_else(|| SqlError::data("the event has no columns"))?;

        let database = &self.writer.database;
        let table = existing_table(database, name).await?;
        let query = ChildQuery::new(database.settings(), &table, &target.layout.fields, cascade)?;

        Ok((table, query))
    }
}

struct ChildQuery {
    key: Vec<ComparedColumn>,
    /// For a range, this is its one column.
    foreign_key: Vec<ComparedColumn>,
    /// Whether each column of the foreign key has a collation.
    is_text: Vec<bool>,
}

impl ChildQuery {
    fn new(settings: &Settings, table: &Table, fields: &[ColumnField], cascade: &CascadeEvent) -> Result<ChildQuery> {
        let product = settings.dialect().product;
        let unusable = |name: &str| SqlError::data(format!("the column {name} is missing or has another type"));

        let column = |position: usize| {
            let field = &fields[position];
            let compared = ComparedField { position, source_type: None };
            let replicates = true;

            ComparedColumn::new(settings, replicates, &compared, field, find_column(table, field, fields))
        };

        let mut key = Vec::new();
        for (position, field) in fields.iter().enumerate().filter(|(_, field)| field.is_key) {
            let found = Some(column(position)).filter(|it| it.exists && keeps_key(&it.rule.form, &field.field_type));
            key.push(found.ok_or_else(|| unusable(&field.name))?);
        }

        let mut foreign_key = Vec::new();
        for name in &cascade.fields {
            let position = fields.iter().position(|field| field.source_name() == name.as_str());
            let found = position.map(column).filter(|it| it.can_look_up(product));
            foreign_key.push(found.ok_or_else(|| unusable(name))?);
        }
        if cascade.parents.iter().any(|parent| parent.len() != foreign_key.len()) {
            return Err(SqlError::data("the event has another number of values than columns"));
        }

        let has_collation = |column: &ComparedColumn| {
            fields[column.field].field_type == FieldType::Text && matches!(column.rule.form, Form::Exact | Form::Padded)
        };
        let is_text = foreign_key.iter().map(has_collation).collect();

        let query = ChildQuery { key, foreign_key, is_text };
        if let Some(range) = &cascade.range {
            query.check_range(product, range)?;
        }
        Ok(query)
    }

    fn check_range(&self, product: Product, range: &RowRange) -> Result<()> {
        let [column] = &self.foreign_key[..] else { return Err(SqlError::data("the range needs one column")) };
        let name = &column.definition.name;

        if !column.can_select_range(product) || !self.key.iter().any(|it| it.field == column.field) {
            return Err(SqlError::data(format!("the column {name} is not a number or a time in the target's key")));
        }

        let can_compare_keys = self.key.iter().all(|column| column.can_look_up(product));
        if range.after.as_ref().is_some_and(|key| key.len() != self.key.len() || !can_compare_keys) {
            return Err(SqlError::data("there are many, and the target cannot read them in the order of their key"));
        }
        Ok(())
    }

    fn foreign_key_names(&self) -> Vec<String> {
        self.foreign_key.iter().map(|column| column.definition.name.clone()).collect()
    }

    fn sql(&self, dialect: Dialect, table: &TableName, cascade: &CascadeEvent, limit: usize) -> String {
        let selected = |(index, column): (usize, &ComparedColumn)| match dialect.product {
            Product::MySql => format!("{} AS c{index}", column.expression(dialect)),
            _ => format!("CAST({} AS TEXT) AS c{index}", column.expression(dialect)),
        };
        let columns: Vec<String> = self.key.iter().enumerate().map(selected).collect();

        let clauses = match &cascade.range {
            Some(range) => self.range_clauses(dialect, range),
            None => self.condition(dialect, cascade),
        };

        format!("SELECT {} FROM {} t WHERE {clauses} LIMIT {limit}", columns.join(", "), dialect.quote_table(table))
    }

    fn condition(&self, dialect: Dialect, cascade: &CascadeEvent) -> String {
        let literal = |column: usize, text: &str| self.foreign_key[column].literal(dialect, text);

        dialect.key_condition(&self.foreign_key_names(), &cascade.parents, literal)
    }

    /// Selects no other rows than the source does, even if the target's collation ignores case.
    fn exact_condition(&self, dialect: Dialect, cascade: &CascadeEvent) -> String {
        let comparison = |((column, is_text), value): ((&ComparedColumn, &bool), &String)| {
            let name = dialect.quote(&column.definition.name);
            let operand = match dialect.product {
                _ if !is_text => name,
                Product::MySql => format!("CAST(CONVERT({name} USING utf8mb4) AS BINARY)"),
                Product::Postgres => format!("CAST({name} AS TEXT) COLLATE \"C\""),
                Product::Sqlite => format!("{name} COLLATE BINARY"),
            };
            format!("{operand} = {}", column.literal(dialect, value))
        };
        let has_values = |parent: &Key| {
            Vec::from_iter(self.foreign_key.iter().zip(&self.is_text).zip(parent).map(comparison)).join(" AND ")
        };

        // The first condition can use the index.
        let mut condition = self.condition(dialect, cascade);
        if self.is_text.contains(&true) {
            condition += &format!(" AND ({})", Vec::from_iter(cascade.parents.iter().map(has_values)).join(" OR "));
        }

        if cascade.includes_nulls {
            let is_null = |name: &String| format!("{} IS NULL", dialect.quote(name));
            condition += &format!(" OR {}", Vec::from_iter(self.foreign_key_names().iter().map(is_null)).join(" AND "));
        }
        condition
    }

    /// Returns a condition and an order. That starts with the range's column, so that its index serves both. It
    /// descends, because the rounds of a large range would otherwise chase the rows that are being inserted.
    fn range_clauses(&self, dialect: Dialect, range: &RowRange) -> String {
        let column = &self.foreign_key[0];

        // `ORDER BY` would take an unqualified name for a result column.
        let name_of = |column: &ComparedColumn| format!("t.{}", dialect.quote(&column.definition.name));
        let compare =
            |operator: &str, bound: &str| format!("{} {operator} {}", name_of(column), column.literal(dialect, bound));

        let mut order: Vec<usize> = (0..self.key.len()).collect();
        order.sort_by_key(|index| self.key[*index].field != column.field);
        let names = order.iter().map(|index| name_of(&self.key[*index])).collect::<Vec<_>>();

        let mut conditions = vec!["1 = 1".to_owned()];
        conditions.extend(range.start.as_deref().map(|start| compare(">=", start)));
        conditions.extend(range.end.as_deref().map(|end| compare(if range.includes_end { "<=" } else { "<" }, end)));

        if let Some(key) = &range.after {
            let literal = |index: &usize| self.key[*index].literal(dialect, &key[*index]);
            let values: Vec<String> = order.iter().map(literal).collect();

            // Not every database seeks by a comparison of rows.
            conditions.push(compare("<=", &key[order[0]]));
            conditions.push(format!("({}) < ({})", names.join(", "), values.join(", ")));
        }

        format!("{} ORDER BY {} DESC", conditions.join(" AND "), names.join(" DESC, "))
    }

    fn key_of(&self, row: &Row) -> Result<Key> {
        let normal_form = |(column, value): (&ComparedColumn, &Value)| {
            let mut normal = Vec::new();
            column.write_stored(to_text(value)?.as_bytes(), &mut normal);

            String::from_utf8(normal).map_err(|_| SqlError::data("a key is not valid UTF-8"))
        };

        self.key.iter().zip(&row.values).map(normal_form).collect()
    }
}

/// Returns whether a stored value in this form is the source's own. A `uuid` column would reformat a string.
fn keeps_key(form: &Form, field_type: &FieldType) -> bool {
    match form {
        Form::Uuid => *field_type == FieldType::Uuid,
        form => matches!(form, Form::Exact | Form::Padded | Form::Number | Form::Time(_)),
    }
}

fn to_text(value: &Value) -> Result<String> {
    match value {
        Value::Null => Err(SqlError::data("a key is null")),
        Value::String(text) => Ok(text.to_string()),
        other => {
            let mut text = String::new();
            write_value(&mut text, other, &Zone::UTC)?;
            Ok(text)
        }
    }
}

/// Lets the table wait if that can help. After any other error, it is copied again.
pub(super) fn search_failure(error: SqlError) -> Failure {
    // The search would exceed a statement timeout every time.
    if error.is_fenced() || (error.is_retriable() && !error.is_timeout()) {
        return error.into();
    }

    Failure::new(FailureKind::NeedsCopy, SqlError::data(error.summary()).into())
}
