//! Generates the statements that write rows.
//!
//! PostgreSQL receives each column as one array, regardless of the number of rows. MySQL receives a list of rows, and
//! SQLite one row per execution.

use super::{Dialect, Product};
use crate::table::TableName;

/// The write operation to apply to a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum WriteAction {
    /// Inserts the row. A duplicate key is an error.
    Insert,
    /// Inserts the row, or updates the existing row with the same key. Columns that are not listed keep their values.
    Upsert,
    /// Updates the row with the same key. Does nothing if no such row exists.
    Update,
    /// Deletes the row with the same key.
    Delete,
    /// Deletes one of the rows that have these values, for a table without a key. Null matches null.
    DeleteOne,
}

/// The table and the unquoted column names of a statement.
#[derive(Debug, Clone, Copy)]
pub struct StatementTarget<'a> {
    pub table: &'a TableName,
    /// The columns that identify a row.
    pub keys: &'a [String],
    /// The remaining columns.
    pub non_keys: &'a [String],
}

/// The types of the array parameter that carries one column's values to PostgreSQL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ArrayParam {
    /// The element type of the array, such as `text`.
    pub element_type: &'static str,
    /// The type to which each element is cast: the column type without its length, because a cast to a type with a
    /// length silently truncates values.
    pub column_type: String,
    /// Whether the values override a `GENERATED ALWAYS` identity, which only an insert can do.
    pub is_identity: bool,
    /// Whether an upsert also assigns the column if it is a key, because an equal value may have another form.
    pub may_change_form: bool,
}

impl Dialect {
    /// Returns the MySQL or SQLite statement for `row_count` rows. Parameters are in the order given by
    /// [`Dialect::param_order`].
    ///
    /// A multi-row delete takes all values twice: once for `WHERE` and once for `ORDER BY`. The `ORDER BY` preserves
    /// the record order, which triggers and foreign keys can observe.
    pub(crate) fn write_rows(&self, action: WriteAction, target: StatementTarget<'_>, row_count: usize) -> String {
        let table = self.quote_table(target.table);
        match action {
            WriteAction::Insert => self.insert(&table, target, row_count),
            WriteAction::Upsert => format!("{} {}", self.insert(&table, target, row_count), self.on_conflict(target)),
            WriteAction::Update => {
                let set_clause = self.equality_list(target.non_keys, ", ");
                format!("UPDATE {table} SET {set_clause} WHERE {}", self.equality_list(target.keys, " AND "))
            }
            WriteAction::DeleteOne => self.delete_one(target, |_| &["?"]),
            WriteAction::Delete if row_count == 1 => {
                format!("DELETE FROM {table} WHERE {}", self.equality_list(target.keys, " AND "))
            }
            WriteAction::Delete if target.keys.len() == 1 => {
                let (key, list) = (self.quote_all(target.keys), vec!["?"; row_count].join(","));
                format!("DELETE FROM {table} WHERE {key} IN ({list}) ORDER BY FIELD({key},{list})")
            }
            // Use `OR`, because MariaDB scans the whole table for an `IN` list of multi-column keys.
            WriteAction::Delete => {
                let row = self.equality_list(target.keys, " AND ");
                let ranks: Vec<String> = (0..row_count).map(|rank| format!("WHEN {row} THEN {rank}")).collect();
                let condition = vec![row; row_count].join(" OR ");
                format!("DELETE FROM {table} WHERE {condition} ORDER BY CASE {} END", ranks.join(" "))
            }
        }
    }

    /// Returns the MySQL or SQLite statement for [`WriteAction::DeleteOne`]. `params` returns the expressions that a
    /// column is compared with.
    pub(crate) fn delete_one(
        &self,
        target: StatementTarget<'_>,
        params: impl Fn(&str) -> &'static [&'static str],
    ) -> String {
        let table = self.quote_table(target.table);
        let is_mysql = self.product == Product::MySql;
        let operator = if is_mysql { "<=>" } else { "IS" };

        let equals = |name: &String| {
            let column = self.quote(name);
            params(name).iter().map(move |param| format!("{column} {operator} {param}"))
        };
        let condition = target.keys.iter().flat_map(equals).collect::<Vec<_>>().join(" AND ");

        let row = format!("FROM {table} WHERE {condition} LIMIT 1");
        if is_mysql {
            format!("DELETE {row}")
        } else {
            format!("DELETE FROM {table} WHERE _rowid_ = (SELECT _rowid_ {row})")
        }
    }

    fn insert(&self, table: &str, target: StatementTarget<'_>, row_count: usize) -> String {
        let columns = self.columns(target);
        format!("INSERT INTO {table}({columns}) VALUES{}", tuples(target.keys.len() + target.non_keys.len(), row_count))
    }

    fn columns(&self, target: StatementTarget<'_>) -> String {
        let columns = target.keys.iter().chain(target.non_keys).map(|name| self.quote(name));
        columns.collect::<Vec<_>>().join(",")
    }

    fn equality_list(&self, names: &[String], separator: &str) -> String {
        names.iter().map(|name| format!("{} = ?", self.quote(name))).collect::<Vec<_>>().join(separator)
    }

    /// Returns the clause that turns an insert into an upsert.
    fn on_conflict(&self, target: StatementTarget<'_>) -> String {
        let assignments = |names: &[String], value: &dyn Fn(String) -> String| {
            let pairs = names.iter().map(|name| self.quote(name)).map(|name| format!("{name}={}", value(name.clone())));
            pairs.collect::<Vec<_>>().join(",")
        };
        match self.product {
            Product::MySql => {
                // MySQL requires at least one assignment.
                let names = if target.non_keys.is_empty() { target.keys } else { target.non_keys };
                format!("ON DUPLICATE KEY UPDATE {}", assignments(names, &|name| format!("VALUES({name})")))
            }
            Product::Postgres | Product::Sqlite if target.non_keys.is_empty() => {
                format!("ON CONFLICT({}) DO NOTHING", self.quote_all(target.keys))
            }
            Product::Postgres | Product::Sqlite => {
                let set_clause = assignments(target.non_keys, &|name| format!("excluded.{name}"));
                format!("ON CONFLICT({}) DO UPDATE SET {set_clause}", self.quote_all(target.keys))
            }
        }
    }

    /// Returns the indexes of a row's values in the order of the statement's parameters. A row stores its keys first.
    pub(crate) fn param_order(
        action: WriteAction,
        key_count: usize,
        non_key_count: usize,
    ) -> impl Iterator<Item = usize> + Clone {
        let (first, last) = match action {
            WriteAction::Update => (key_count..key_count + non_key_count, 0..key_count),
            WriteAction::Delete | WriteAction::DeleteOne => (0..key_count, 0..0),
            WriteAction::Insert | WriteAction::Upsert => (0..key_count + non_key_count, 0..0),
        };
        first.chain(last)
    }

    /// Returns the PostgreSQL statement for any number of rows. The statement takes one array parameter per column,
    /// keys first.
    pub(crate) fn write_arrays(
        &self,
        action: WriteAction,
        target: StatementTarget<'_>,
        array_params: &[ArrayParam],
    ) -> String {
        let table = self.quote_table(target.table);
        let (rows, values) = unnest(array_params);
        let equals = |names: &[String], values: &[String], qualifier: &str, separator: &str| {
            let pairs =
                names.iter().zip(values).map(|(name, value)| format!("{qualifier}{}={value}", self.quote(name)));
            pairs.collect::<Vec<_>>().join(separator)
        };
        let (key_values, non_key_values) = values.split_at(target.keys.len().min(values.len()));

        let non_keys = target.non_keys.iter().zip(non_key_values).zip(&array_params[key_values.len()..]);
        let updatable = non_keys.filter(|(_, param)| !param.is_identity);
        let (updated, updated_values): (Vec<String>, Vec<String>) =
            updatable.map(|((name, value), _)| (name.clone(), value.clone())).unzip();

        match action {
            WriteAction::Insert | WriteAction::Upsert => {
                let has_identity = array_params.iter().any(|param| param.is_identity);
                let overriding = if has_identity { " OVERRIDING SYSTEM VALUE" } else { "" };
                let columns = self.columns(target);
                let insert =
                    format!("INSERT INTO {table}({columns}){overriding} SELECT {} FROM {rows}", values.join(","));

                let keys = target.keys.iter().zip(array_params).filter(|(_, param)| param.may_change_form);
                let assigned: Vec<String> = keys.map(|(name, _)| name.clone()).chain(updated).collect();

                let on_conflict = || self.on_conflict(StatementTarget { non_keys: &assigned, ..target });
                if action == WriteAction::Upsert { format!("{insert} {}", on_conflict()) } else { insert }
            }
            // Some types, such as `json`, have no equality operator. A row with the same text comes first, because 1.5
            // and 1.50 are different rows. The second search only runs if a column has reformatted its value.
            WriteAction::DeleteOne => {
                let search = |form: fn(&str) -> String| {
                    let is_same = |(name, value): (&String, &String)| {
                        format!("{} IS NOT DISTINCT FROM {}", form(&format!("t.{}", self.quote(name))), form(value))
                    };
                    let condition = target.keys.iter().zip(key_values).map(is_same).collect::<Vec<_>>().join(" AND ");

                    format!("SELECT t.tableoid, t.ctid FROM {table} AS t, {rows} WHERE {condition}")
                };

                let identical = search(|value| format!("ROW({value})::text"));
                let equal = search(|value| format!("to_jsonb({value})"));
                format!("DELETE FROM {table} WHERE (tableoid, ctid) = ({identical} UNION ALL {equal} LIMIT 1)")
            }
            WriteAction::Update if updated.is_empty() => format!("SELECT FROM {rows}"),
            WriteAction::Update => {
                let set_clause = equals(&updated, &updated_values, "", ",");
                format!(
                    "UPDATE {table} AS t SET {set_clause} FROM {rows} WHERE {}",
                    equals(target.keys, key_values, "t.", " AND ")
                )
            }
            WriteAction::Delete => {
                format!(
                    "DELETE FROM {table} AS t USING {rows} WHERE {}",
                    equals(target.keys, key_values, "t.", " AND ")
                )
            }
        }
    }

    /// Returns the PostgreSQL statement that deletes one row with the same text for each row of its array parameters.
    /// Unlike [`WriteAction::DeleteOne`], it scans the table once for all rows, and misses reformatted values.
    pub(crate) fn delete_identical(&self, target: StatementTarget<'_>, array_params: &[ArrayParam]) -> String {
        let table = self.quote_table(target.table);
        let (rows, values) = unnest(array_params);
        let columns: Vec<String> = target.keys.iter().map(|name| format!("t.{}", self.quote(name))).collect();

        let wanted = format!("SELECT ROW({})::text, count(*) FROM {rows} GROUP BY 1", values.join(","));
        let found = format!(
            "SELECT t.tableoid, t.ctid, row_number() OVER (PARTITION BY w.form) <= w.copies FROM {table} AS t \
             JOIN ({wanted}) AS w(form, copies) ON ROW({})::text = w.form",
            columns.join(",")
        );
        format!(
            "DELETE FROM {table} AS d USING ({found}) AS f(table_id, row_id, is_wanted) \
             WHERE f.is_wanted AND d.tableoid = f.table_id AND d.ctid = f.row_id"
        )
    }
}

/// Returns a `FROM` item with the rows of the array parameters, and an expression for each of its columns.
fn unnest(array_params: &[ArrayParam]) -> (String, Vec<String>) {
    let numbered = || array_params.iter().enumerate().map(|(index, param)| (index + 1, param));
    let arrays: Vec<String> = numbered().map(|(n, param)| format!("unnest(${n}::{}[])", param.element_type)).collect();
    let names: Vec<String> = numbered().map(|(n, _)| format!("c{n}")).collect();

    // Calling `unnest` in the `FROM` clause is slower, because the server materializes the rows before reading them.
    let rows = format!("(SELECT {}) AS r({})", arrays.join(","), names.join(","));
    let values = numbered().map(|(n, param)| format!("r.c{n}::{}", param.column_type)).collect();
    (rows, values)
}

/// Returns placeholder tuples such as `(?,?),(?,?)`.
fn tuples(column_count: usize, row_count: usize) -> String {
    let tuple = format!("({})", vec!["?"; column_count].join(","));
    vec![tuple; row_count].join(",")
}
