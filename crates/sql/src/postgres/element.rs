//! Encodes Connect values as PostgreSQL binary types.

use connect_api::Value;
use tokio_postgres::types::{Oid, Type};

use super::encode::{self, NUMERIC_BYTES};
use crate::zone::Zone;

/// The PostgreSQL type in which a value is sent, either as an element of an array parameter or as a field of a `COPY`
/// row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ElementType {
    Bool,
    Int2,
    Int4,
    Int8,
    Float4,
    Float8,
    Numeric,
    Bytea,
    Text,
    Date,
    Time,
    Timestamp,
    TimestampTz,
    Jsonb,
    Uuid,
}

impl ElementType {
    /// Returns the SQL name, the type and the corresponding array type.
    fn types(self) -> (&'static str, Type, Type) {
        match self {
            ElementType::Bool => ("bool", Type::BOOL, Type::BOOL_ARRAY),
            ElementType::Int2 => ("int2", Type::INT2, Type::INT2_ARRAY),
            ElementType::Int4 => ("int4", Type::INT4, Type::INT4_ARRAY),
            ElementType::Int8 => ("int8", Type::INT8, Type::INT8_ARRAY),
            ElementType::Float4 => ("float4", Type::FLOAT4, Type::FLOAT4_ARRAY),
            ElementType::Float8 => ("float8", Type::FLOAT8, Type::FLOAT8_ARRAY),
            ElementType::Numeric => ("numeric", Type::NUMERIC, Type::NUMERIC_ARRAY),
            ElementType::Bytea => ("bytea", Type::BYTEA, Type::BYTEA_ARRAY),
            ElementType::Text => ("text", Type::TEXT, Type::TEXT_ARRAY),
            ElementType::Date => ("date", Type::DATE, Type::DATE_ARRAY),
            ElementType::Time => ("time", Type::TIME, Type::TIME_ARRAY),
            ElementType::Timestamp => ("timestamp", Type::TIMESTAMP, Type::TIMESTAMP_ARRAY),
            ElementType::TimestampTz => ("timestamptz", Type::TIMESTAMPTZ, Type::TIMESTAMPTZ_ARRAY),
            ElementType::Jsonb => ("jsonb", Type::JSONB, Type::JSONB_ARRAY),
            ElementType::Uuid => ("uuid", Type::UUID, Type::UUID_ARRAY),
        }
    }

    pub fn name(self) -> &'static str {
        let (name, _, _) = self.types();
        name
    }

    pub fn oid(self) -> Oid {
        let (_, element_type, _) = self.types();
        element_type.oid()
    }

    pub fn array_type(self) -> Type {
        let (_, _, array_type) = self.types();
        array_type
    }

    /// Returns the binary types that can be sent for a column: its own type, and possibly a wider one that the server
    /// casts or rejects with an error. Text is always possible as well.
    pub fn candidates(base_type: &str) -> &'static [ElementType] {
        match base_type {
            "boolean" => &[ElementType::Bool],
            "smallint" => &[ElementType::Int2, ElementType::Int8],
            "integer" => &[ElementType::Int4, ElementType::Int8],
            "bigint" => &[ElementType::Int8],
            "real" => &[ElementType::Float4, ElementType::Float8],
            "double precision" => &[ElementType::Float8],
            "numeric" => &[ElementType::Numeric],
            "bytea" => &[ElementType::Bytea],
            "date" => &[ElementType::Date],
            "time without time zone" => &[ElementType::Time],
            "timestamp without time zone" => &[ElementType::Timestamp],
            "timestamp with time zone" => &[ElementType::TimestampTz],
            "uuid" => &[ElementType::Uuid],
            _ => &[],
        }
    }

    /// Returns the type that a column accepts without a cast.
    pub fn native(base_type: &str) -> Option<ElementType> {
        match base_type {
            "text" | "character varying" | "bpchar" | "json" => Some(ElementType::Text),
            "jsonb" => Some(ElementType::Jsonb),
            _ => ElementType::candidates(base_type).first().copied(),
        }
    }
}

/// A sequence of length-prefixed values, as used in arrays and `COPY` rows.
pub(super) struct FieldBuffer(pub Vec<u8>);

impl FieldBuffer {
    /// The estimated size of a value, including its length prefix.
    const VALUE_BYTES: usize = 16;

    pub fn for_values(count: usize) -> FieldBuffer {
        FieldBuffer(Vec::with_capacity(count * Self::VALUE_BYTES))
    }

    pub fn put_null(&mut self) {
        const NULL: i32 = -1;
        self.0.extend_from_slice(&NULL.to_be_bytes());
    }

    #[inline]
    pub fn put(&mut self, bytes: &[u8]) {
        self.put_length(bytes.len());
        self.0.extend_from_slice(bytes);
    }

    fn put_length(&mut self, bytes: usize) {
        // The cast cannot overflow, because a Kafka record cannot hold a value of 2 GiB.
        self.0.extend_from_slice(&(bytes as i32).to_be_bytes());
    }

    /// Appends a value. Returns `None` if `element` cannot represent it exactly.
    pub fn put_value(&mut self, element: ElementType, value: &Value, zone: &Zone) -> Option<()> {
        let integer = || if let Value::Boolean(value) = value { Some(i64::from(*value)) } else { value.as_i64() };
        match (element, value) {
            (_, Value::Null) => self.put_null(),
            (ElementType::Int2, _) => self.put(&i16::try_from(integer()?).ok()?.to_be_bytes()),
            (ElementType::Int4, _) => self.put(&i32::try_from(integer()?).ok()?.to_be_bytes()),
            (ElementType::Int8, _) => self.put(&integer()?.to_be_bytes()),
            (ElementType::Float4, Value::Float32(value)) => self.put(&value.to_be_bytes()),
            (ElementType::Float4, Value::Float64(value)) => {
                let narrowed = *value as f32;
                if f64::from(narrowed) != *value {
                    return None;
                }
                self.put(&narrowed.to_be_bytes());
            }
            (ElementType::Float8, Value::Float32(value)) => self.put(&f64::from(*value).to_be_bytes()),
            (ElementType::Float8, Value::Float64(value)) => self.put(&value.to_be_bytes()),
            (ElementType::Float4, Value::String(text)) => self.put(&encode::float_text::<f32>(text)?.to_be_bytes()),
            (ElementType::Float8, Value::String(text)) => self.put(&encode::float_text::<f64>(text)?.to_be_bytes()),
            (ElementType::Numeric, _) => self.put(encode::numeric(value, &mut [0; NUMERIC_BYTES])?),
            (ElementType::Bool, Value::Boolean(value)) => self.put(&[u8::from(*value)]),
            (ElementType::Bytea, Value::Bytes(value)) => self.put(value),
            (ElementType::Text, Value::String(value)) => self.put(value.as_bytes()),
            (ElementType::Date, Value::Date(day)) => self.put(&encode::date(*day)?.to_be_bytes()),
            (ElementType::Time, Value::Time(ms)) => self.put(&encode::time(*ms)?.to_be_bytes()),
            (ElementType::Timestamp, Value::Timestamp(ms)) => self.put(&encode::timestamp(*ms, zone)?.to_be_bytes()),
            (ElementType::TimestampTz, Value::Timestamp(ms)) => {
                self.put(&encode::timestamp(*ms, &Zone::UTC)?.to_be_bytes())
            }
            (ElementType::Date, Value::String(text)) => self.put(&encode::date_text(text)?.to_be_bytes()),
            (ElementType::Time, Value::String(text)) => self.put(&encode::time_text(text)?.to_be_bytes()),
            (ElementType::Timestamp, Value::String(text)) => self.put(&encode::timestamp_text(text)?.to_be_bytes()),
            (ElementType::TimestampTz, Value::String(text)) => {
                self.put(&encode::utc_timestamp_text(text)?.to_be_bytes())
            }
            (ElementType::Jsonb, Value::String(value)) => {
                self.put_length(1 + value.len());
                self.0.push(JSONB_VERSION);
                self.0.extend_from_slice(value.as_bytes());
            }
            (ElementType::Uuid, Value::String(value)) => self.put(&uuid(value)?),
            _ => return None,
        }
        Some(())
    }
}

/// The byte that precedes the text of a `jsonb` value.
const JSONB_VERSION: u8 = 1;

/// Parses a UUID in canonical form. Other forms are sent as text for the server to parse.
fn uuid(text: &str) -> Option<[u8; 16]> {
    text.parse::<uuid::fmt::Hyphenated>().ok().map(|id| id.into_uuid().into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_uuids_are_parsed() {
        let bytes = uuid("00112233-4455-6677-8899-AAbbccddeeff").unwrap();
        assert_eq!(bytes, [0, 17, 34, 51, 68, 85, 102, 119, 136, 153, 170, 187, 204, 221, 238, 255]);
        for other in ["", "{00112233-4455-6677-8899-aabbccddeeff}", "+0112233-4455-6677-8899-aabbccddeeff"] {
            assert_eq!(uuid(other), None, "{other}");
        }
    }
}
