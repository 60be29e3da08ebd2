//! Generates `CREATE TABLE` and `ALTER TABLE` statements.

use connect_api::schema::logical::{self, Logical};
use connect_api::{Schema, SchemaRef, SchemaType, Value};
use connect_change_events::FieldType;

use super::{Dialect, Product};
use crate::error::{Result, SqlError};
use crate::table::TableName;
use crate::text::{plain_decimal, unsupported_type_error, write_hex, write_value};
use crate::zone::Zone;

const MS_PER_DAY: i64 = 86_400_000;
/// MySQL's usual column type for strings.
const LONG_TEXT: &str = "TEXT";
/// MySQL's column type for strings in key columns and in columns with a default, where `TEXT` is not allowed.
const SHORT_TEXT: &str = "VARCHAR(256)";
/// The maximum scale of a `DECIMAL` in MySQL and in MariaDB.
const MYSQL_SCALE_MAX: i32 = 30;
const MARIADB_SCALE_MAX: i32 = 38;

/// The parameter of a Timestamp schema whose column must hold microseconds.
pub const MICROSECONDS_PARAMETER: &str = "connect.node.microseconds";

/// A column to create.
#[derive(Debug, Clone, PartialEq)]
pub struct NewColumn {
    /// The unquoted column name.
    pub name: String,
    /// The schema of the values, which determines the column's type, default and nullability.
    pub schema: SchemaRef,
    /// Whether the column is part of the primary key.
    pub is_key: bool,
}

impl Dialect {
    /// Returns the `CREATE TABLE` statement, without `IF NOT EXISTS`. In MySQL, string key columns use `key_collation`.
    pub fn create_table(
        &self,
        table: &TableName,
        columns: &[NewColumn],
        zone: &Zone,
        key_collation: Option<&str>,
    ) -> Result<String> {
        let parts = columns.iter().map(|column| self.column_definition(column, zone, key_collation));
        let keys = columns.iter().filter(|column| column.is_key);
        let keys: Vec<String> = keys.map(|column| column.name.clone()).collect();

        Ok(self.create_table_from(table, parts.collect::<Result<_>>()?, &keys))
    }

    /// Returns the `CREATE TABLE` statement for these column definitions.
    pub fn create_table_from(&self, table: &TableName, mut parts: Vec<String>, keys: &[String]) -> String {
        if !keys.is_empty() {
            parts.push(format!("PRIMARY KEY({})", self.quote_all(keys)));
        }

        format!("CREATE TABLE {} ( {})", self.quote_table(table), parts.join(", "))
    }

    /// Returns the statements that add columns to a table.
    pub fn add_columns(&self, table: &TableName, columns: &[NewColumn], zone: &Zone) -> Result<Vec<String>> {
        let table = self.quote_table(table);
        let key_collation = None;
        let add_clauses =
            columns.iter().map(|column| Ok(format!("ADD {}", self.column_definition(column, zone, key_collation)?)));
        let add_clauses = add_clauses.collect::<Result<Vec<_>>>()?;
        Ok(match self.product {
            _ if add_clauses.is_empty() => vec![],
            Product::Postgres | Product::MySql => vec![format!("ALTER TABLE {table} {}", add_clauses.join(", "))],
            Product::Sqlite => add_clauses.iter().map(|clause| format!("ALTER TABLE {table} {clause}")).collect(),
        })
    }

    fn column_definition(&self, column: &NewColumn, zone: &Zone, key_collation: Option<&str>) -> Result<String> {
        let schema = &column.schema;
        let add_context = |error: SqlError| error.with_context(format!("column {}", column.name));
        let mut type_name = self.column_type(schema).map_err(add_context)?;
        let default = schema.default_value().filter(|default| !default.is_null());
        if self.product == Product::MySql && type_name == LONG_TEXT && (column.is_key || default.is_some()) {
            type_name = match key_collation.filter(|_| column.is_key) {
                Some(collation) => format!("{SHORT_TEXT} COLLATE {}", self.quote(collation)),
                None => SHORT_TEXT.to_owned(),
            };
        }
        let constraint = match default {
            Some(default) => format!("DEFAULT {}", self.literal(default, zone).map_err(add_context)?),
            None if schema.is_optional() && !column.is_key => "NULL".to_owned(),
            None => "NOT NULL".to_owned(),
        };
        Ok(format!("{} {type_name} {constraint}", self.quote(&column.name)))
    }

    /// Returns the column type for values of `schema`.
    pub fn column_type(&self, schema: &Schema) -> Result<String> {
        let name = match (self.product, schema.logical()) {
            (Product::Postgres, Some(logical)) => match logical {
                Logical::Decimal => "DECIMAL",
                Logical::Date => "DATE",
                Logical::Time => "TIME",
                Logical::Timestamp => "TIMESTAMP",
            },
            (Product::MySql, Some(logical)) => match logical {
                Logical::Decimal => {
                    let scale = logical::scale_of(schema).map_err(|error| SqlError::data(error.to_string()))?;
                    // Replace a scale that neither product supports with one that both do. The JDBC source uses the
                    // scale 127 for columns without a declared scale.
                    let scale = if scale > MARIADB_SCALE_MAX { MYSQL_SCALE_MAX } else { scale };
                    return Ok(format!("DECIMAL(65,{scale})"));
                }
                Logical::Date => "DATE",
                Logical::Time => "TIME(3)",
                Logical::Timestamp if schema.parameters().get(MICROSECONDS_PARAMETER).is_some() => "DATETIME(6)",
                Logical::Timestamp => "DATETIME(3)",
            },
            (Product::Sqlite, Some(_)) => "NUMERIC",
            (_, None) => return self.physical_type(schema),
        };
        Ok(name.to_owned())
    }

    fn physical_type(&self, schema: &Schema) -> Result<String> {
        let [postgres, mysql, sqlite] = match schema.schema_type() {
            SchemaType::Int8 => ["SMALLINT", "TINYINT", "INTEGER"],
            SchemaType::Int16 => ["SMALLINT", "SMALLINT", "INTEGER"],
            SchemaType::Int32 => ["INT", "INT", "INTEGER"],
            SchemaType::Int64 => ["BIGINT", "BIGINT", "INTEGER"],
            SchemaType::Float32 => ["REAL", "FLOAT", "REAL"],
            SchemaType::Float64 => ["DOUBLE PRECISION", "DOUBLE", "REAL"],
            SchemaType::Boolean => ["BOOLEAN", "TINYINT", "INTEGER"],
            SchemaType::String => ["TEXT", LONG_TEXT, "TEXT"],
            SchemaType::Bytes => ["BYTEA", "VARBINARY(1024)", "BLOB"],
            SchemaType::Array(Some(elements)) if self.product == Product::Postgres => {
                return Ok(format!("{}[]", self.column_type(elements)?));
            }
            SchemaType::Struct(_) if FieldType::of(schema) == FieldType::Decimal(None) => {
                ["DECIMAL", "DECIMAL(65,30)", "TEXT"]
            }
            other @ (SchemaType::Array(_) | SchemaType::Map(..) | SchemaType::Struct(_)) => {
                return Err(unsupported_type_error(other.name(), schema.name()));
            }
        };
        let name = match self.product {
            Product::Postgres => postgres,
            Product::MySql => mysql,
            Product::Sqlite => sqlite,
        };
        Ok(name.to_owned())
    }

    /// Formats a value as a SQL literal.
    pub fn literal(&self, value: &Value, zone: &Zone) -> Result<String> {
        match (self.product, value) {
            (Product::MySql | Product::Sqlite, Value::Boolean(value)) => Ok(u8::from(*value).to_string()),
            (Product::MySql | Product::Sqlite, Value::Bytes(bytes)) => {
                let mut digits = String::new();
                write_hex(&mut digits, bytes).map_err(|_| SqlError::data("cannot format the bytes as hexadecimal"))?;
                Ok(format!("X'{digits}'"))
            }
            // Java's driver writes milliseconds, and we store row values the same way.
            (Product::Sqlite, Value::Date(day)) => Ok((i64::from(*day) * MS_PER_DAY).to_string()),
            (Product::Sqlite, Value::Time(ms)) => Ok(ms.to_string()),
            (Product::Sqlite, Value::Timestamp(ms)) => Ok(ms.to_string()),
            // MySQL does not accept a time zone suffix.
            (Product::MySql, Value::Timestamp(ms)) => {
                let local = Value::Timestamp(zone.to_local(ms.saturating_mul(1000)).div_euclid(1000));
                let mut text = String::new();
                write_value(&mut text, &local, &Zone::UTC)?;
                Ok(self.text_literal(text.strip_suffix("+00:00").unwrap_or(&text)))
            }
            (_, Value::Int8(_) | Value::Int16(_) | Value::Int32(_) | Value::Int64(_)) => Ok(value.to_string()),
            (_, Value::Float32(number)) if number.is_finite() => Ok(number.to_string()),
            (_, Value::Float64(number)) if number.is_finite() => Ok(number.to_string()),
            (_, Value::Decimal(decimal)) => plain_decimal(decimal),
            (_, value) => {
                let mut text = String::new();
                write_value(&mut text, value, zone)?;
                Ok(self.text_literal(&text))
            }
        }
    }

    /// Returns a string literal whose meaning does not depend on `standard_conforming_strings` or
    /// `NO_BACKSLASH_ESCAPES`.
    pub fn text_literal(&self, text: &str) -> String {
        let quoted = text.replace('\'', "''");
        match self.product {
            Product::Postgres if text.contains('\\') => format!("E'{}'", quoted.replace('\\', "\\\\")),
            Product::MySql if text.contains('\\') => format!("_utf8mb4 X'{}'", hex::encode(text)),
            _ => format!("'{quoted}'"),
        }
    }
}
