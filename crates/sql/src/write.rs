//! Describes the rows to write to a table.

use std::collections::{HashMap, HashSet};
use std::slice::ChunksExact;
use std::time::Duration;

use connect_api::Value;
use num_bigint::BigInt;

use crate::dialect::dml::StatementTarget;
pub use crate::dialect::dml::WriteAction;
use crate::error::{ErrorReason, Result, SqlError};
use crate::table::{Column, Table, TableName};

/// How long a transaction with a [`Prelude`] may keep its locks while the server waits for the worker.
pub(crate) const FROZEN_CLIENT_TIMEOUT: Duration = Duration::from_secs(60);

/// Our own SQLSTATE for a delete that has found no row in a [checked table](Guard::checked_tables).
pub const MISSING_ROW: &str = "40Z02";

/// An `UPDATE` that must change exactly `rows` rows, or else its transaction writes nothing.
#[derive(Debug, Clone)]
pub struct Guard {
    pub sql: String,
    /// The parameters of `sql`, which only PostgreSQL has. Each is the type and the values of one column of the rows.
    #[cfg_attr(not(feature = "postgres"), allow(dead_code))]
    pub arrays: Vec<(&'static str, Vec<Value>)>,
    pub rows: u64,
    /// The table and the `WHERE` clause that select those rows.
    #[cfg_attr(not(feature = "postgres"), allow(dead_code))]
    pub selection: String,
    /// The transaction also writes nothing if a [`WriteAction::DeleteOne`] finds no row in one of these tables.
    pub checked_tables: Vec<TableName>,
}

impl Guard {
    pub fn check(&self, changed_rows: u64) -> Result<()> {
        if changed_rows == self.rows { Ok(()) } else { Err(SqlError::fenced()) }
    }
}

/// What a transaction does before its writes.
#[derive(Debug, Clone, Default)]
pub struct Prelude {
    pub guard: Option<Guard>,
    /// Statements without parameters. On MySQL, each must be a single one, and DDL commits what precedes it.
    pub statements: Vec<String>,
}

impl Prelude {
    /// Returns whether each row of a write has to delete one.
    pub fn checks(&self, write: &Write<'_>) -> bool {
        write.action == WriteAction::DeleteOne
            && self.guard.as_ref().is_some_and(|guard| guard.checked_tables.contains(&write.table.name))
    }
}

pub fn missing_row_error() -> SqlError {
    let message = "it has no key, and lacks a row that the source has updated or deleted";

    SqlError::new(ErrorReason::Rejected, message).with_codes(MISSING_ROW, None)
}

/// How a transaction ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionEnd {
    Commit,
    RollBack,
}

#[cfg(any(feature = "postgres", feature = "mysql"))]
impl TransactionEnd {
    pub fn statement(self) -> &'static str {
        match self {
            TransactionEnd::Commit => "COMMIT",
            TransactionEnd::RollBack => "ROLLBACK",
        }
    }
}

/// Rows with the same columns, for one statement.
#[derive(Debug, Clone, Copy)]
pub struct Write<'a> {
    /// The table definition from [`Database::table`](crate::Database::table).
    pub table: &'a Table,
    /// The operation to apply to each row.
    pub action: WriteAction,
    /// The columns that identify a row. May be empty for an insert.
    pub keys: &'a [String],
    /// The remaining columns. Empty for a delete.
    pub non_keys: &'a [String],
    /// The values of all rows in row-major order. Each row has its key values first.
    pub values: &'a [&'a Value],
}

impl<'a> Write<'a> {
    pub(crate) fn target(&self) -> StatementTarget<'a> {
        StatementTarget { table: &self.table.name, keys: self.keys, non_keys: self.non_keys }
    }

    /// Returns the columns, keys first. Fails if the table lacks a column, or if the action needs a key and none is
    /// given.
    pub fn columns(&self) -> Result<Vec<&'a Column>> {
        let table = &self.table.name;
        if self.keys.is_empty() && self.action != WriteAction::Insert {
            return Err(SqlError::new(
                ErrorReason::Rejected,
                format!("table {table}: this operation requires a key column"),
            ));
        }
        let columns = self.keys.iter().chain(self.non_keys).map(|name| {
            let missing = || SqlError::new(ErrorReason::Missing, format!("table {table} has no column {name}"));
            self.table.column(name).ok_or_else(missing)
        });
        let columns = columns.collect::<Result<Vec<_>>>()?;
        if self.rows().remainder().is_empty() {
            return Ok(columns);
        }
        let (values, columns) = (self.values.len(), columns.len());
        Err(SqlError::new(
            ErrorReason::Rejected,
            format!("table {table}: {values} values cannot be split into rows of {columns} columns"),
        ))
    }

    pub fn rows(&self) -> ChunksExact<'a, &'a Value> {
        self.values.chunks_exact((self.keys.len() + self.non_keys.len()).max(1))
    }

    /// Returns true if the write has no effect.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty() || self.action == WriteAction::Update && self.non_keys.is_empty()
    }

    /// Returns the last row for each key, because a PostgreSQL statement cannot change a row twice. The rows are sorted
    /// by key, so that tasks that write the same keys do not deadlock. For an insert, returns all rows in record order.
    pub fn last_row_per_key(&self) -> Vec<&'a [&'a Value]> {
        if self.action == WriteAction::Insert {
            return self.rows().collect();
        }

        // The first key column decides most comparisons, which then need not read the rows.
        let mut rows: Vec<_> = self.rows().map(|row| (self.sort_keys(row).next(), row)).collect();
        let other_keys = |row| self.sort_keys(row).skip(1);

        // The sort is stable, so rows with the same key stay in record order.
        rows.sort_by(|one, other| one.0.cmp(&other.0).then_with(|| other_keys(one.1).cmp(other_keys(other.1))));
        rows.dedup_by(|later, earlier| {
            let is_replaced = later.0 == earlier.0 && self.replaces(later.1, earlier.1);
            if is_replaced {
                earlier.1 = later.1;
            }
            is_replaced
        });
        rows.into_iter().map(|(_, row)| row).collect()
    }

    fn replaces(&self, later: &[&'a Value], row: &[&'a Value]) -> bool {
        let (key, later_key) = (self.row_key(row), self.row_key(later));

        // In SQL, null never equals null, so rows with a null in their key are never duplicates.
        key == later_key && !key.iter().any(|value| value.is_null())
    }

    /// Splits an update so that no part has two keys that differ only in case. The database may treat such keys as
    /// equal, for example with `citext`, and PostgreSQL would then apply either row. An upsert needs no split: the
    /// server rejects it, and the sink retries with fewer rows.
    pub(crate) fn split_case_conflicts(&self) -> Vec<Write<'a>> {
        let values: &'a [&'a Value] = self.values;
        let has_uppercase = |value: &&Value| value.as_str().is_some_and(|text| text.contains(char::is_uppercase));
        if self.action != WriteAction::Update || !self.rows().any(|row| self.row_key(row).iter().any(has_uppercase)) {
            return vec![*self];
        }
        let mut seen: HashMap<Vec<String>, &[&Value]> = HashMap::new();
        let (mut parts, mut start, mut end) = (vec![], 0, 0);
        for row in self.rows() {
            let key = self.row_key(row);
            let lowercase_key: Vec<String> = key.iter().map(|value| value.to_string().to_lowercase()).collect();
            if seen.get(&lowercase_key).is_some_and(|other| *other != key) {
                parts.push(Write { values: &values[start..end], ..*self });
                start = end;
                seen.clear();
            }
            seen.insert(lowercase_key, key);
            end += row.len();
        }
        parts.push(Write { values: &values[start..], ..*self });
        parts
    }

    /// Splits the rows into consecutive runs in which no key occurs twice. Case is ignored, as it is by `citext`. An
    /// insert is not split.
    pub(crate) fn runs_of_distinct_keys(&self) -> Vec<Vec<&'a [&'a Value]>> {
        let (mut runs, mut run, mut seen) = (vec![], vec![], HashSet::new());
        for row in self.rows() {
            let key: Vec<String> = self.row_key(row).iter().map(|value| value.to_string().to_lowercase()).collect();
            if self.action != WriteAction::Insert && seen.contains(&key) {
                runs.push(std::mem::take(&mut run));
                seen.clear();
            }
            seen.insert(key);
            run.push(row);
        }
        runs.push(run);
        runs
    }

    /// Returns the auto-increment columns for which the database, not the record, supplies the value.
    pub(crate) fn generated_columns(&self) -> impl Iterator<Item = &'a Column> {
        let (keys, non_keys) = (self.keys, self.non_keys);
        let is_omitted = move |column: &Column| !keys.contains(&column.name) && !non_keys.contains(&column.name);
        self.table.columns.iter().filter(move |column| column.is_auto_increment && is_omitted(column))
    }

    fn row_key<'r>(&self, row: &'r [&'a Value]) -> &'r [&'a Value] {
        &row[..self.keys.len().min(row.len())]
    }

    fn sort_keys<'r>(&self, row: &'r [&'a Value]) -> impl Iterator<Item = SortKey<'r>> + use<'r, 'a> {
        self.row_key(row).iter().map(|value| SortKey::new(value))
    }
}

/// The sort key of a column value. Numbers sort numerically, so that new rows mostly keep their original order.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SortKey<'a> {
    Null,
    Number(i64),
    Text(&'a str),
    Bytes(&'a [u8]),
    /// Compares the scale first, which is the same for all values of a column.
    Decimal(i32, &'a BigInt),
    Other(String),
}

impl<'a> SortKey<'a> {
    pub fn new(value: &'a Value) -> SortKey<'a> {
        match value {
            Value::Null => SortKey::Null,
            Value::String(text) => SortKey::Text(text),
            Value::Bytes(bytes) => SortKey::Bytes(bytes),
            Value::Decimal(number) => SortKey::Decimal(number.scale, &number.unscaled),
            Value::Date(number) | Value::Time(number) => SortKey::Number((*number).into()),
            Value::Timestamp(number) => SortKey::Number(*number),
            value => value.as_i64().map_or_else(|| SortKey::Other(value.to_string()), SortKey::Number),
        }
    }
}

#[cfg(test)]
mod tests {
    use connect_api::Decimal;

    use super::*;
    use crate::table::TableName;

    fn table() -> Table {
        let column = |name: &str| Column { name: name.into(), ..Column::default() };
        Table { name: TableName::new(None, "t"), columns: vec![column("id"), column("a")], primary_key: vec![] }
    }

    /// Returns the indexes of the rows that remain after deduplication. The first `key_len` values of each row are its
    /// key.
    fn kept_indexes(action: WriteAction, key_len: usize, rows: &[Vec<Value>]) -> Vec<usize> {
        let (table, names) = (table(), vec!["id".to_owned(); rows[0].len()]);
        let (keys, non_keys) = names.split_at(key_len);
        let values: Vec<&Value> = rows.iter().flatten().collect();
        let kept_rows = Write { table: &table, action, keys, non_keys, values: &values }.last_row_per_key();
        kept_rows
            .iter()
            .map(|kept_row| rows.iter().position(|row| std::ptr::eq(&row[0], kept_row[0])).unwrap())
            .collect()
    }

    #[test]
    fn last_row_per_key_wins() {
        let row = |id: &str, a: i32| vec![Value::text(id), Value::Int32(a)];
        let rows = [row("x", 1), row("y", 2), row("x", 3)];
        assert_eq!(kept_indexes(WriteAction::Upsert, 1, &rows), [2, 1]);
        assert_eq!(kept_indexes(WriteAction::Insert, 1, &rows), [0, 1, 2]);
        let parts = |one: &str, other: &str| vec![Value::text(one), Value::text(other)];
        assert_eq!(
            kept_indexes(WriteAction::Delete, 2, &[parts("a", "bc"), parts("ab", "c"), parts("a", "bc")]),
            [2, 1]
        );
    }

    /// In a single statement, the database could apply the older of two such rows instead of the newer one.
    #[test]
    fn update_is_split_at_keys_differing_only_in_case() {
        let (table, keys, non_keys) = (table(), ["id".to_owned()], ["a".to_owned()]);
        let row = |(a, id): (i32, &str)| vec![Value::text(id), Value::Int32(a)];
        let rows: Vec<Vec<Value>> = (0..).zip(["x", "y", "x", "X", "y", "Y", "X"]).map(row).collect();
        let values: Vec<&Value> = rows.iter().flatten().collect();
        let parts = |action| {
            let parts = Write { table: &table, action, keys: &keys, non_keys: &non_keys, values: &values }
                .split_case_conflicts();
            parts.iter().map(|part| part.rows().len()).collect::<Vec<_>>()
        };
        assert_eq!(parts(WriteAction::Update), [3, 2, 2]);
        assert_eq!(parts(WriteAction::Upsert), [7]);
    }

    /// A unique index allows any number of nulls.
    #[test]
    fn rows_with_null_keys_are_not_deduplicated() {
        let row = |a: i32| vec![Value::Null, Value::Int32(a)];
        assert_eq!(kept_indexes(WriteAction::Upsert, 1, &[row(1), row(1), row(2)]), [0, 1, 2]);
    }

    #[test]
    fn rows_are_sorted_by_key() {
        let numbers: Vec<_> = [10, 9, -1].into_iter().map(|number| vec![Value::Int64(number)]).collect();
        assert_eq!(kept_indexes(WriteAction::Upsert, 1, &numbers), [2, 1, 0]);
        let days: Vec<_> = [2, 1].into_iter().map(|day| vec![Value::text("a"), Value::Date(day)]).collect();
        assert_eq!(kept_indexes(WriteAction::Upsert, 2, &days), [1, 0]);
        let prices: Vec<_> =
            [1000, -5, 995].into_iter().map(|price| vec![Value::from(Decimal::new(price, 2))]).collect();
        assert_eq!(kept_indexes(WriteAction::Upsert, 1, &prices), [1, 2, 0]);
    }

    #[test]
    fn invalid_writes_are_rejected() {
        let (table, keys, non_keys) = (table(), ["id".to_owned()], ["b".to_owned()]);
        let write = Write { table: &table, action: WriteAction::Upsert, keys: &keys, non_keys: &non_keys, values: &[] };
        assert_eq!(write.columns().unwrap_err().reason(), ErrorReason::Missing);
        assert_eq!(Write { keys: &[], ..write }.columns().unwrap_err().reason(), ErrorReason::Rejected);
        let non_keys = ["a".to_owned()];
        let write = Write { non_keys: &non_keys, values: &[&Value::Null; 3], ..write };
        assert_eq!(write.columns().unwrap_err().reason(), ErrorReason::Rejected);
        assert!(Write { non_keys: &[], action: WriteAction::Update, ..write }.is_empty());
    }
}
