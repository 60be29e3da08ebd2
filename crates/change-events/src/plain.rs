//! Converts the values of Debezium's types to plain values, which can be understood without their schema.

use connect_api::java_text::write_json_text;
use connect_api::{Bytes, Decimal, Struct, Value};

use crate::{FieldType, geometry, temporal};

/// The largest scale of a decimal that is written without an exponent.
const PLAIN_SCALE_MAX: u32 = 16_383;

impl FieldType {
    /// Converts a value to a number, a string, bytes, or an array of those. Returns `None` if it is malformed.
    ///
    /// Dates and times become strings such as `2024-02-29 12:34:56.789`, with `+00:00` if they have a zone. As in
    /// PostgreSQL, they may also end with ` BC`, or be `infinity`. Bit strings become strings of zeros and ones.
    /// Geometries become extended well-known binary (WKB), or text if WKB cannot express them.
    pub fn to_plain(&self, value: &Value) -> Option<Value> {
        Some(match (self, value) {
            (_, Value::Null) => Value::Null,
            (FieldType::Array(element_type), Value::Array(elements)) => {
                let elements = elements.iter().map(|element| element_type.to_plain(element));
                elements.collect::<Option<Vec<Value>>>()?.into()
            }
            (FieldType::UnsignedInt64, Value::Int64(number)) => Decimal::new(number.cast_unsigned(), 0).into(),
            (FieldType::Decimal(_), Value::Struct(decimal)) => {
                let [Value::Int32(scale), Value::Bytes(unscaled)] = decimal.values() else { return None };
                Decimal::from_bytes(unscaled, *scale).ok()?.into()
            }
            (FieldType::Json, Value::Array(_) | Value::Map(_) | Value::Struct(_)) => to_json(value).into(),
            (FieldType::Opaque, Value::Bytes(bytes)) => match str::from_utf8(bytes) {
                Ok(text) if !text.contains('\0') => Value::text(text),
                _ => value.clone(),
            },
            (FieldType::Bits(length), Value::Bytes(bytes)) => bits(bytes, length.unwrap_or(1)).into(),
            (FieldType::Date, _) => temporal::date(value)?.into(),
            (FieldType::Time(unit), _) => temporal::time(value, *unit)?.into(),
            (FieldType::ZonedTime, _) => temporal::zoned_time(value)?.into(),
            (FieldType::Timestamp(unit), _) => temporal::timestamp(value, *unit, "")?.into(),
            (FieldType::ZonedTimestamp, _) => temporal::timestamp(value, temporal::TimeUnit::Micros, "+00:00")?.into(),
            (FieldType::Interval(unit), _) => temporal::interval(value, *unit)?.into(),
            (FieldType::Geometry, Value::Struct(shape)) => match geometry::extended_wkb(shape) {
                Some(wkb) => Bytes::from(wkb).into(),
                None => geometry::text(shape)?.into(),
            },
            (FieldType::SparseVector, Value::Struct(vector)) => sparse_vector(vector)?.into(),
            _ => value.clone(),
        })
    }

    /// Returns the text of a point, line, segment, box, path, polygon or circle, such as `(1,2)`.
    pub fn shape_text(value: &Value) -> Option<String> {
        if let Value::Struct(shape) = value { geometry::text(shape) } else { None }
    }
}

/// Formats a little-endian number with at least `length` binary digits.
fn bits(bytes: &[u8], length: u32) -> String {
    let digits: String = bytes.iter().rev().map(|byte| format!("{byte:08b}")).collect();
    let digits = digits.trim_start_matches('0');

    "0".repeat((length as usize).saturating_sub(digits.len())) + digits
}

fn sparse_vector(vector: &Struct) -> Option<String> {
    let [dimensions, Value::Map(entries)] = vector.values() else { return None };
    let entries: Vec<String> = entries.iter().map(|(index, number)| format!("{index}:{number}")).collect();

    Some(format!("{{{}}}/{dimensions}", entries.join(",")))
}

/// Formats a value as JSON. Decimals keep all their digits, and bytes become a string such as `\x00ff`.
pub fn to_json(value: &Value) -> String {
    let quote = |text: &str| {
        let mut quoted = String::new();
        write_json_text(&mut quoted, text);
        quoted
    };
    let member = |name: &str, value: &Value| format!("{}:{}", quote(name), to_json(value));
    let object = |members: Vec<String>| format!("{{{}}}", members.join(","));

    match value {
        Value::Null => "null".to_owned(),
        Value::Boolean(_) | Value::Int8(_) | Value::Int16(_) | Value::Int32(_) | Value::Int64(_) => value.to_string(),
        Value::Float32(number) if number.is_finite() => number.to_string(),
        Value::Float64(number) if number.is_finite() => number.to_string(),
        Value::Decimal(number) if number.scale.unsigned_abs() <= PLAIN_SCALE_MAX => number.to_plain_string(),
        Value::Bytes(bytes) => quote(&format!("\\x{}", hex::encode(bytes))),
        Value::Array(elements) => format!("[{}]", elements.iter().map(to_json).collect::<Vec<_>>().join(",")),
        Value::Map(entries) => object(entries.iter().map(|(name, value)| member(&name.to_string(), value)).collect()),
        Value::Struct(row) => {
            let fields = row.schema().fields().iter().zip(row.values());
            object(fields.map(|(field, value)| member(&field.name, value)).collect())
        }
        other => quote(&other.to_string()),
    }
}
