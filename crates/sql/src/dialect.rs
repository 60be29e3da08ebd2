//! Implements the SQL syntax of each database: identifier quoting and statement generation.
//!
//! `ddl` creates tables and columns, `alter` changes them, `native` chooses the types for change events, and `dml`
//! writes rows. This module only builds strings.

mod alter;
mod ddl;
pub mod dml;
pub mod mysql_size;
mod native;
pub mod postgres_names;
pub mod server_types;
#[cfg(test)]
mod tests;

pub use alter::Alteration;
pub use ddl::{MICROSECONDS_PARAMETER, NewColumn};
pub use native::{NativeTypes, Origin};

use crate::table::TableName;

/// A family of databases that share a SQL syntax.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Product {
    /// PostgreSQL.
    Postgres,
    /// MySQL and MariaDB.
    MySql,
    /// SQLite.
    Sqlite,
}

/// The SQL syntax of a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dialect {
    /// The database family.
    pub product: Product,
    /// Whether all identifiers are quoted, and therefore taken literally (`quote.sql.identifiers`,
    /// `sql.quote.identifiers`).
    pub quote_identifiers: bool,
}

/// Returns true if `name` is a valid unquoted identifier.
fn is_plain_identifier(name: &str) -> bool {
    !name.starts_with(|first: char| first.is_numeric() || first == '$')
        && !name.is_empty()
        && name.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '$'))
}

impl Dialect {
    /// Creates a dialect that quotes all identifiers.
    pub fn new(product: Product) -> Self {
        Dialect { product, quote_identifiers: true }
    }

    /// Formats an identifier for a statement: `"order"`, or `` `order` `` in MySQL. Names that are not plain
    /// identifiers are always quoted, because they may come from a record and must not be parsed as SQL.
    pub fn quote(&self, name: &str) -> String {
        match self.product {
            _ if !self.quote_identifiers && is_plain_identifier(name) => name.to_owned(),
            Product::MySql => format!("`{}`", name.replace('`', "``")),
            Product::Postgres | Product::Sqlite => format!("\"{}\"", name.replace('"', "\"\"")),
        }
    }

    /// Formats a table name for a statement: `"public"."orders"`.
    pub fn quote_table(&self, table: &TableName) -> String {
        match &table.schema {
            Some(schema) => format!("{}.{}", self.quote(schema), self.quote(&table.name)),
            None => self.quote(&table.name),
        }
    }

    /// Formats column names for a statement, separated by commas.
    pub fn quote_all(&self, names: &[String]) -> String {
        names.iter().map(|name| self.quote(name)).collect::<Vec<_>>().join(",")
    }

    /// Returns a condition that selects the rows with these keys. `literal` formats a value of the numbered column.
    pub fn key_condition(
        &self,
        columns: &[String],
        keys: &[Vec<String>],
        literal: impl Fn(usize, &str) -> String,
    ) -> String {
        let tuple = |key: &Vec<String>| {
            let values: Vec<String> = key.iter().enumerate().map(|(column, text)| literal(column, text)).collect();
            format!("({})", values.join(","))
        };
        let tuples = keys.iter().map(tuple).collect::<Vec<_>>().join(",");

        match self.product {
            // SQLite uses an index for several columns only with a subquery.
            Product::Sqlite => format!("({}) IN (SELECT * FROM (VALUES {tuples}))", self.quote_all(columns)),
            Product::Postgres | Product::MySql => format!("({}) IN ({tuples})", self.quote_all(columns)),
        }
    }

    /// Parses a table name from a setting: `orders`, `public.orders` or `"my.schema".orders`. The first part of a
    /// three-part name is the database. That part is ignored because a PostgreSQL connection cannot access another
    /// database.
    pub fn parse_table_name(&self, text: &str) -> TableName {
        let mut parts = self.split_name(text);
        let name = parts.pop().unwrap_or_default();
        TableName { schema: parts.pop(), name }
    }

    /// Splits a qualified name into its unquoted parts.
    pub fn split_name(&self, text: &str) -> Vec<String> {
        let quote = if self.product == Product::MySql { '`' } else { '"' };

        connect_copy::name_format::split(text, quote)
    }

    /// Returns the placeholder for a query parameter. Numbers start at 1.
    pub fn placeholder(&self, number: usize) -> String {
        match self.product {
            Product::Postgres => format!("${number}"),
            Product::MySql | Product::Sqlite => "?".to_owned(),
        }
    }
}
