//! Describes a table and its rows. The log and the catalog must lead to equal definitions.

use std::fmt;

use connect_api::Value;
use serde::{Deserialize, Serialize};

use crate::values::Charset;
use crate::values::temporal::DateTime;

/// An unquoted name, spelled as in the catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct TableName {
    pub database: String,
    pub name: String,
}

impl TableName {
    pub fn new(database: impl Into<String>, name: impl Into<String>) -> TableName {
        TableName { database: database.into(), name: name.into() }
    }

    pub fn quoted(&self) -> String {
        format!("{}.{}", quote(&self.database), quote(&self.name))
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.database, self.name)
    }
}

pub(crate) fn quote(identifier: &str) -> String {
    format!("`{}`", identifier.replace('`', "``"))
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TableDefinition {
    pub name: TableName,
    /// Includes generated and invisible columns, but not the hidden columns of indexes.
    pub columns: Vec<Column>,
    /// Indexes into `columns`, in the order of the primary key or of the unique index that the server uses instead.
    pub key: Vec<usize>,
}

impl TableDefinition {
    /// Finds a column as a foreign key names it.
    pub fn position(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name.eq_ignore_ascii_case(name))
    }

    /// Like [`TableDefinition::position`], for a column of the key.
    pub fn key_position(&self, name: &str) -> Option<usize> {
        self.position(name).filter(|index| self.key.contains(index))
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Column {
    pub name: String,
    pub column_type: ColumnType,
    pub is_nullable: bool,
}

/// A `length` counts characters or bytes, as in SQL. A `size` is 1 for a `TINY` type, and 4 for a `LONG` one.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ColumnType {
    Integer { bytes: u8, is_unsigned: bool },
    Decimal { precision: u8, scale: u8 },
    Float,
    Double,
    Bit { bits: u8 },
    Year,
    Date,
    Time { precision: u8 },
    DateTime { precision: u8 },
    Timestamp { precision: u8 },
    Char { length: u32, charset: Charset },
    VarChar { length: u32, charset: Charset },
    Text { size: u8, charset: Charset },
    Binary { length: u32 },
    VarBinary { length: u32 },
    Blob { size: u8 },
    Enum { labels: Vec<String> },
    Set { labels: Vec<String> },
    Json,
    Geometry,
    Vector { dimensions: u32 },
    Uuid,
    Inet4,
    Inet6,
}

/// A value for each column of a definition, as the events have it.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Row {
    pub values: Vec<Value>,
    /// The columns whose values an event cannot hold, such as February 30.
    pub lossy_columns: Vec<usize>,
    /// The columns whose nulls stand for a zero date or another date that no calendar has, each with that date.
    pub invalid_dates: Vec<(usize, DateTime)>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Change {
    Read(Row),
    Insert(Row),
    Update {
        before: Row,
        after: Row,
    },
    Delete(Row),
    /// A repair has not found this row. Only its key columns have values.
    Absent(Row),
    Truncate,
}
