//! Converts the values of Debezium's types to what their columns accept.

use std::collections::BTreeMap;

use connect_api::{Bytes, SchemaType, Struct, Value};
use connect_change_events::{FieldType, InvalidDate, to_json};
use connect_sql::text::write_hex;
use connect_sql::{Column, Product, Result, SqlError, ZERO_DATE_PARAMETER};

use super::capacity::Capacity;
use super::layout::ColumnField;
use super::mysql_dates;
use super::settings::TIMESTAMP_FIELDS;

/// A field, and the column to which it is written.
#[derive(Clone, Copy)]
pub(super) struct Binding<'a> {
    pub product: Product,
    pub field: &'a ColumnField,
    pub column: &'a Column,
    pub capacity: Capacity,
}

impl<'a> Binding<'a> {
    pub fn new(product: Product, field: &'a ColumnField, column: &'a Column) -> Self {
        Binding { product, field, column, capacity: Capacity::of(product, column) }
    }

    /// Returns whether the field's values have to be converted. Outside replicate mode, the number and string columns
    /// that `auto.create` makes for Debezium's types get the values as they arrive, as in Java.
    pub fn needs_conversion(&self, replicates: bool) -> bool {
        let schema = &self.field.schema;

        if self.field.epoch_format.is_some() {
            return true;
        }
        if replicates {
            return !match self.field.field_type {
                FieldType::Int16 | FieldType::Int32 | FieldType::Int64 | FieldType::ServerText(_) => true,
                FieldType::Boolean => self.capacity != Capacity::Bits,
                FieldType::Decimal(_) => *schema.schema_type() == SchemaType::Bytes,
                FieldType::Text | FieldType::Uuid => self.capacity.is_string() || self.capacity == Capacity::Uuid,
                _ => false,
            };
        }

        let element = schema.value_schema().unwrap_or(schema);
        let is_struct = matches!(element.schema_type(), SchemaType::Struct(_));
        let is_native = match self.capacity {
            Capacity::Bits | Capacity::Other => self.product != Product::Sqlite,
            capacity => capacity.is_temporal(),
        };
        let is_single_bit = self.field.field_type == FieldType::Boolean && self.capacity == Capacity::Bits;
        let is_unknown_type = self.product == Product::Postgres
            && matches!(self.field.field_type.element(), FieldType::Bytes | FieldType::Opaque)
            && (self.capacity == Capacity::Other || self.capacity.is_number());

        is_single_bit || is_unknown_type || FieldType::is_debezium_type(schema) && (is_struct || is_native)
    }

    /// Returns whether, outside replicate mode, the column gets a date or time as a number or as text.
    pub fn stores_raw_time(&self) -> bool {
        let replicates = false;

        self.field.is_debezium_temporal() && !self.needs_conversion(replicates)
    }

    pub fn convert(&self, value: &Value) -> Result<Value> {
        if let Some(format) = &self.field.epoch_format {
            return format.convert(value, self.product, self.column).ok_or_else(|| {
                let message = format!("column {}: the value is not a count of the time since 1970", self.column.name);
                SqlError::data(message).with_setting(TIMESTAMP_FIELDS)
            });
        }

        self.convert_as(&self.field.field_type, value).ok_or_else(|| {
            let type_name = self.field.schema.name().unwrap_or(value.type_name());
            SqlError::data(format!("column {}: the value is not a valid {type_name}", self.column.name))
        })
    }

    /// Returns whether a date in 1 BC is written as one in the year 0. A `TIMESTAMP` starts in 1970.
    pub fn has_year_zero(&self) -> bool {
        self.product == Product::MySql && matches!(self.column.type_word(), "date" | "datetime")
    }

    /// Returns whether null is written as the zero date, for a source that does not list its invalid dates.
    pub fn restores_zero_dates(&self) -> bool {
        self.product == Product::MySql
            && !self.column.is_nullable
            && self.field.schema.parameters().get(ZERO_DATE_PARAMETER).is_some()
    }

    /// Fails for a null in a key, which identifies no row.
    pub fn check_key(&self, value: &Value) -> Result<()> {
        match value.is_null() && !self.restores_zero_dates() {
            true => Err(SqlError::unstorable(format!("the key column {} has a null", self.column.name))),
            false => Ok(()),
        }
    }

    fn convert_as(&self, field_type: &FieldType, value: &Value) -> Option<Value> {
        let is_mysql = self.product == Product::MySql;

        if is_mysql && let Some(date) = mysql_dates::text(field_type, value) {
            return Some(date.into());
        }

        match (field_type, value, self.capacity) {
            (_, Value::Null, _) if self.restores_zero_dates() => return Some(Value::text(InvalidDate::ZERO)),
            (FieldType::Array(element_type), Value::Array(elements), _) if self.column.is_array() => {
                let elements = elements.iter().map(|element| self.convert_as(element_type, element));
                return elements.collect::<Option<Vec<Value>>>().map(Value::from);
            }
            (FieldType::Geometry, Value::Struct(shape), Capacity::Geometry) if is_mysql => {
                return mysql_geometry(shape);
            }
            (FieldType::Geometry, _, Capacity::Other | Capacity::Chars(_) | Capacity::Text(_)) => {
                if let Some(text) = FieldType::shape_text(value) {
                    return Some(text.into());
                }
            }
            // Without the source's type, an unknown type looks like bytes.
            (FieldType::Bytes, _, Capacity::Other) if self.product == Product::Postgres => {
                return FieldType::Opaque.to_plain(value);
            }
            _ => {}
        }

        self.adapt(field_type, field_type.to_plain(value)?)
    }

    /// Adapts a plain value to the column.
    fn adapt(&self, field_type: &FieldType, value: Value) -> Option<Value> {
        let is_mysql = self.product == Product::MySql;
        let is_sqlite = self.product == Product::Sqlite;

        if let Some(date) = value.as_str().and_then(mysql_dates::in_year_zero).filter(|_| self.has_year_zero()) {
            return Some(date.into());
        }

        Some(match (&value, self.capacity) {
            (Value::Array(_), _) => to_json(&value).into(),
            (Value::Boolean(bit), Capacity::Bits) if !is_mysql => Value::text(if *bit { "1" } else { "0" }),
            (Value::String(bits), Capacity::Bits) if is_mysql => {
                Bytes::copy_from_slice(&u64::from_str_radix(bits, 2).ok()?.to_be_bytes()).into()
            }
            (Value::String(text), Capacity::Bytes(_)) => Bytes::copy_from_slice(text.as_bytes()).into(),
            (Value::String(text), Capacity::Time(_) | Capacity::Timestamp(_)) if is_mysql => {
                Value::text(text.trim_end_matches("+00:00"))
            }
            // Without an offset, the server would take the time for one in the session's zone.
            (Value::String(text), _) if self.gives_zone_to(field_type) && !text.ends_with("infinity") => {
                format!("{text}{}", if text.ends_with("BC") { " +00" } else { "+00" }).into()
            }
            (Value::String(json), Capacity::Other)
                if *field_type == FieldType::Json && self.column.type_word() == "hstore" =>
            {
                hstore(json)?.into()
            }
            (Value::Bytes(bytes), Capacity::Uuid) if !is_mysql => {
                uuid::Uuid::from_slice(bytes).ok()?.to_string().into()
            }
            (Value::Bytes(wkb), Capacity::Geometry) => {
                let mut digits = String::new();
                write_hex(&mut digits, wkb).ok()?;
                digits.into()
            }
            // SQLite would store NaN as NULL, and MySQL has no such numbers.
            (Value::Float32(number), _) if !number.is_finite() => self.not_finite((*number).into()),
            (Value::Float64(number), _) if !number.is_finite() => self.not_finite(*number),
            (Value::Float32(_) | Value::Float64(_), capacity) if capacity.is_string() => to_json(&value).into(),
            // Widening 0.1 in binary would give 0.10000000149011612.
            (Value::Float32(number), _) if is_sqlite => Value::Float64(number.to_string().parse().ok()?),
            _ => value,
        })
    }

    /// Returns whether a timestamp without a time zone is written to a PostgreSQL column that has one.
    fn gives_zone_to(&self, field_type: &FieldType) -> bool {
        matches!(field_type, FieldType::Timestamp(_)) && self.column.base_type.starts_with("timestamp with time zone")
    }

    fn not_finite(&self, number: f64) -> Value {
        let is_storable = self.product == Product::Sqlite && !number.is_nan() && !self.capacity.is_string();
        let number = Value::Float64(number);

        if is_storable { number } else { number.to_string().into() }
    }
}

/// MySQL stores a geometry as its SRID, followed by its WKB.
fn mysql_geometry(shape: &Struct) -> Option<Value> {
    let Value::Bytes(wkb) = shape.get("wkb")? else { return None };
    let srid = shape.get("srid").and_then(Value::as_i64).unwrap_or(0) as u32;

    Some(Bytes::from([&srid.to_le_bytes()[..], &wkb[..]].concat()).into())
}

fn hstore(json: &str) -> Option<String> {
    let entries: BTreeMap<String, Option<String>> = serde_json::from_str(json).ok()?;

    let quote = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let pair = |(key, value): (&String, &Option<String>)| {
        format!("{}=>{}", quote(key), value.as_deref().map_or_else(|| "NULL".to_owned(), quote))
    };
    Some(entries.iter().map(pair).collect::<Vec<_>>().join(","))
}
