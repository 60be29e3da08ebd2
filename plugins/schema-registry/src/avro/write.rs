//! Encodes Connect values directly as Avro bytes. An [`Encoder`] is built once per schema.

use std::ops::RangeInclusive;
use std::sync::Arc;

use connect_api::{ByteString, ConnectError, Decimal, Result, Value};

use super::json_text;
use super::logical_type::{Rescale, check_precision, check_uuid};
use super::output::{block, put_bytes, put_count, put_decimal, put_long};
use super::schema::{AvroType, Document, MAX_DEPTH, Symbols};
use crate::maps::in_java_order;

/// Milliseconds in a day.
pub const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// Encodes a value as one Avro type.
#[derive(Debug)]
pub enum Encoder {
    /// `null`. Any other value is an error.
    Null,
    /// `boolean`.
    Boolean,
    /// `int`, from any integer in range.
    Int,
    /// `long`, from any integer.
    Long,
    /// `int` or `long`. The integer is converted to the target time unit, and the result must be in this range.
    Ranged(Rescale, RangeInclusive<i64>),
    /// `float`.
    Float,
    /// `double`.
    Double,
    /// `string`.
    String,
    /// `string` with the logical type `uuid`.
    Uuid,
    /// `bytes`.
    Bytes,
    /// `int`: days since 1970.
    Date,
    /// `int` or `long`: the time of day, with this many units per millisecond.
    Time(i64),
    /// `long`: the time since 1970, with this many units per millisecond.
    Timestamp(i64),
    /// A decimal number.
    Decimal {
        /// The scale that values must have.
        scale: i32,
        /// The maximum number of digits, if it is enforced.
        precision: Option<u32>,
        /// The size of the `fixed`, or `None` for `bytes`.
        size: Option<usize>,
    },
    /// A `fixed` of this size.
    Fixed(usize),
    /// `enum`.
    Enum(Arc<Symbols>),
    /// `array`.
    Array(Box<Encoder>),
    /// `map`.
    Map(Box<Encoder>),
    /// A map written as an `array` of entry records: the key and value encoders, and whether the key is first.
    Entries(Box<[Encoder; 2]>, bool),
    /// `record`.
    Record(Vec<FieldEncoder>),
    /// A union in which every non-null value uses the same branch.
    Union {
        /// The index of the null branch.
        null: Option<usize>,
        /// The index of the branch for non-null values.
        branch: usize,
        encoder: Box<Encoder>,
    },
    /// A union that is represented as a struct with one field per branch.
    OneOf {
        /// The index of the null branch.
        null: Option<usize>,
        /// The branch index and the encoder of each field.
        branches: Vec<(usize, Encoder)>,
    },
    /// Schemaless data.
    Schemaless,
    /// A value of this recursive type, given as JSON text.
    Json(Arc<Document>, Arc<AvroType>),
    /// A union member that has no branch in the selected schema. Writing it fails with this message.
    Reject(String),
}

/// Encodes one field of an Avro record.
#[derive(Debug)]
pub enum FieldEncoder {
    /// Writes a field of the Connect struct.
    Field {
        /// The field's name in the struct.
        name: ByteString,
        /// The field's index in the struct.
        index: usize,
        /// The value that replaces null.
        default: Value,
        encoder: Encoder,
    },
    /// The encoded default of a field that the struct does not have.
    Constant(Vec<u8>),
}

impl Encoder {
    /// Appends a whole record. Confluent's wire format omits the length prefix of top-level `bytes`.
    pub fn encode_record(&self, out: &mut Vec<u8>, value: &Value) -> Result<()> {
        if let Value::Struct(data) = value {
            out.reserve(data.values().iter().map(estimated_size).sum());
        }
        match (self, value) {
            (Encoder::Bytes, Value::Bytes(bytes)) => out.extend_from_slice(bytes),
            (Encoder::Decimal { scale, precision, size: None }, Value::Decimal(number)) => {
                out.extend_from_slice(&check_decimal(number, *scale, *precision)?.to_bytes());
            }
            _ => self.write(out, value)?,
        }
        Ok(())
    }

    /// Appends one value in Avro's standard encoding.
    pub fn write(&self, out: &mut Vec<u8>, value: &Value) -> Result<()> {
        match (self, value) {
            (Encoder::Union { null, .. } | Encoder::OneOf { null, .. }, Value::Null) => {
                put_count(out, null.ok_or_else(|| type_mismatch("a non-null value", value))?);
            }
            (Encoder::Union { branch, encoder, .. }, value) => {
                put_count(out, *branch);
                encoder.write(out, value)?;
            }
            (Encoder::OneOf { null, branches }, Value::Struct(data)) => {
                write_union_struct(out, *null, branches, data.values())?
            }
            (Encoder::Null, Value::Null) => {}
            (Encoder::Boolean, Value::Boolean(flag)) => out.push((*flag).into()),
            (Encoder::Int, value) => {
                put_long(out, i32::try_from(integer(value)?).map_err(|_| type_mismatch("an int", value))?.into())
            }
            (Encoder::Long, value) => put_long(out, integer(value)?),
            (Encoder::Ranged(rescale, range), value) => {
                put_long(out, in_range(rescale.apply(integer(value)?)?, range)?)
            }
            (Encoder::Float, Value::Float32(number)) => out.extend_from_slice(&number.to_le_bytes()),
            (Encoder::Float, value) => {
                out.extend_from_slice(&(to_float_exact(value, |number| f64::from(number as f32))? as f32).to_le_bytes())
            }
            (Encoder::Double, Value::Float64(number)) => out.extend_from_slice(&number.to_le_bytes()),
            (Encoder::Double, Value::Float32(number)) => out.extend_from_slice(&f64::from(*number).to_le_bytes()),
            (Encoder::Double, value) => {
                out.extend_from_slice(&to_float_exact(value, |number| number as f64)?.to_le_bytes())
            }
            (Encoder::String, Value::String(text)) => put_bytes(out, text.as_bytes()),
            (Encoder::Uuid, Value::String(text)) => put_bytes(out, check_uuid(text)?.as_bytes()),
            (Encoder::Bytes, Value::Bytes(bytes)) => put_bytes(out, bytes),
            (Encoder::Date | Encoder::Time(_) | Encoder::Timestamp(_), value) => {
                put_long(out, self.temporal_value(value)?)
            }
            (Encoder::Decimal { scale, precision, size }, Value::Decimal(number)) => {
                put_decimal(out, check_decimal(number, *scale, *precision)?, *size)?;
            }
            (Encoder::Fixed(size), Value::Bytes(bytes)) if bytes.len() == *size => out.extend_from_slice(bytes),
            (Encoder::Enum(symbols), Value::String(text)) => {
                let index = symbols.index(text);
                put_count(out, index.ok_or_else(|| ConnectError::data("the string is not a symbol of its enum"))?);
            }
            (Encoder::Array(encoder), Value::Array(items)) => {
                block(out, items.iter(), |out, item| encoder.write(out, item))?
            }
            (Encoder::Map(encoder), Value::Map(entries)) => block(out, in_java_order(entries), |out, (key, value)| {
                put_bytes(out, key.as_str().ok_or_else(|| type_mismatch("a string key", key))?.as_bytes());
                encoder.write(out, value)
            })?,
            (Encoder::Entries(encoders, key_first), Value::Map(entries)) => {
                block(out, in_java_order(entries), |out, (key, value)| {
                    let (key, value) = ((&encoders[0], key), (&encoders[1], value));
                    let in_order = if *key_first { [key, value] } else { [value, key] };
                    in_order.into_iter().try_for_each(|(encoder, value)| encoder.write(out, value))
                })?
            }
            (Encoder::Record(fields), Value::Struct(data)) => {
                for field in fields {
                    field.write(out, data.values())?;
                }
            }
            (Encoder::Schemaless, value) => write_schemaless(out, value, 0)?,
            (Encoder::Json(document, avro), Value::String(text)) => json_text::encode(out, document, avro, text)?,
            (Encoder::Reject(message), _) => return Err(ConnectError::data(message.as_str())),
            (_, value) => return Err(type_mismatch(self.expected_value(), value)),
        }
        Ok(())
    }

    /// Returns the number to write for a date, time or timestamp. Java uses one class for all three, so any of the
    /// three is accepted here.
    fn temporal_value(&self, value: &Value) -> Result<i64> {
        let millis = match value {
            Value::Date(days) => i64::from(*days) * DAY_MS,
            Value::Time(millis) => i64::from(*millis),
            Value::Timestamp(millis) => *millis,
            other => return Err(type_mismatch("a date or time", other)),
        };
        match self {
            Encoder::Date if millis % DAY_MS != 0 => {
                Err(ConnectError::data("a Date value has a time-of-day component"))
            }
            Encoder::Date => i32::try_from(millis / DAY_MS)
                .map(i64::from)
                .map_err(|_| ConnectError::data("a Date value is out of range")),
            Encoder::Time(_) if !(0..=DAY_MS).contains(&millis) => {
                Err(ConnectError::data("a Time value is outside the range of one day"))
            }
            Encoder::Time(units_in_ms) | Encoder::Timestamp(units_in_ms) => millis
                .checked_mul(*units_in_ms)
                .ok_or_else(|| ConnectError::data("a Timestamp value is out of range for the unit of its Avro type")),
            _ => Ok(millis),
        }
    }

    /// Describes the values that this encoder accepts, for error messages.
    fn expected_value(&self) -> &'static str {
        match self {
            Encoder::Boolean => "a boolean",
            Encoder::Null => "null",
            Encoder::Int | Encoder::Long | Encoder::Ranged(..) => "an integer",
            Encoder::Float | Encoder::Double => "a number",
            Encoder::String | Encoder::Uuid => "a string",
            Encoder::Json(..) => "JSON text",
            Encoder::Bytes => "bytes",
            Encoder::Date | Encoder::Time(_) | Encoder::Timestamp(_) => "a date or time",
            Encoder::Decimal { .. } => "a Decimal",
            Encoder::Fixed(_) => "fixed-length bytes",
            Encoder::Enum(_) => "an enum symbol",
            Encoder::Array(_) => "an array",
            Encoder::Map(_) | Encoder::Entries(..) => "a map",
            Encoder::Record(_) | Encoder::OneOf { .. } => "a struct",
            Encoder::Union { .. } | Encoder::Schemaless | Encoder::Reject(_) => "a value",
        }
    }
}

impl FieldEncoder {
    fn write(&self, out: &mut Vec<u8>, values: &[Value]) -> Result<()> {
        match self {
            FieldEncoder::Constant(bytes) => {
                out.extend_from_slice(bytes);
                Ok(())
            }
            FieldEncoder::Field { name, index, default, encoder } => {
                let value = match values.get(*index) {
                    None | Some(Value::Null) => default,
                    Some(value) => value,
                };
                encoder.write(out, value).map_err(|error| ConnectError::data(format!("field '{name}': {error}")))
            }
        }
    }
}

/// Estimates the encoded size of a field. Strings and bytes account for most of it.
fn estimated_size(value: &Value) -> usize {
    const BASE_SIZE: usize = 8;
    match value {
        Value::String(text) => BASE_SIZE + text.len(),
        Value::Bytes(bytes) => BASE_SIZE + bytes.len(),
        _ => BASE_SIZE,
    }
}

/// Appends the one member of a union struct that has a value.
fn write_union_struct(
    out: &mut Vec<u8>,
    null: Option<usize>,
    branches: &[(usize, Encoder)],
    values: &[Value],
) -> Result<()> {
    let mut members = values.iter().zip(branches).filter(|(value, _)| !value.is_null());
    match (members.next(), members.next()) {
        (Some((value, (branch, encoder))), None) => {
            put_count(out, *branch);
            encoder.write(out, value)
        }
        (Some(_), Some(_)) => Err(ConnectError::data("a union struct has several values, but Avro can store only one")),
        (None, _) => {
            put_count(out, null.ok_or_else(|| type_mismatch("a union with a value", &Value::Null))?);
            Ok(())
        }
    }
}

/// Encodes schemaless data as a record with one nullable field per type. At most one field is set.
fn write_schemaless(out: &mut Vec<u8>, value: &Value, depth: usize) -> Result<()> {
    const FIELD_COUNT: usize = 9;
    // Each field is a union. An unset field is encoded as one byte, the index of its null branch.
    const UNSET: u8 = 0;
    const VALUE_BRANCH: usize = 1;
    if depth > MAX_DEPTH {
        return Err(ConnectError::data(format!("a schemaless value is nested deeper than {MAX_DEPTH} levels")));
    }
    let (index, encoder) = match value {
        Value::Null => {
            out.resize(out.len() + FIELD_COUNT, UNSET);
            return Ok(());
        }
        Value::Boolean(_) => (0, Encoder::Boolean),
        Value::Bytes(_) => (1, Encoder::Bytes),
        Value::Float64(_) => (2, Encoder::Double),
        Value::Float32(_) => (3, Encoder::Float),
        Value::Int8(_) | Value::Int16(_) | Value::Int32(_) => (4, Encoder::Int),
        Value::Int64(_) => (5, Encoder::Long),
        Value::String(_) => (6, Encoder::String),
        Value::Array(_) => (7, Encoder::Schemaless),
        Value::Map(_) => (8, Encoder::Schemaless),
        other => {
            return Err(ConnectError::data(format!("a {} needs a schema to be written as Avro", other.type_name())));
        }
    };
    out.resize(out.len() + index, UNSET);
    put_count(out, VALUE_BRANCH);
    match value {
        Value::Array(items) => block(out, items.iter(), |out, item| write_schemaless(out, item, depth + 1))?,
        Value::Map(entries) => block(out, in_java_order(entries), |out, (key, value)| {
            write_schemaless(out, key, depth + 1)?;
            write_schemaless(out, value, depth + 1)
        })?,
        plain => encoder.write(out, plain)?,
    }
    out.resize(out.len() + FIELD_COUNT - 1 - index, UNSET);
    Ok(())
}

fn integer(value: &Value) -> Result<i64> {
    value.as_i64().ok_or_else(|| type_mismatch("a number", value))
}

/// Converts an integer to floating point, and fails if that would round it.
fn to_float_exact(value: &Value, convert: fn(i64) -> f64) -> Result<f64> {
    let number = integer(value)?;
    let converted = convert(number);
    match converted as i128 == i128::from(number) {
        true => Ok(converted),
        false => Err(ConnectError::data("the integer would be rounded as a float or double; use long in the schema")),
    }
}

fn in_range(number: i64, range: &RangeInclusive<i64>) -> Result<i64> {
    let (min, max) = (range.start(), range.end());
    match range.contains(&number) {
        true => Ok(number),
        false => Err(ConnectError::data(format!("the integer is outside the range of its Avro type, {min} to {max}"))),
    }
}

fn check_decimal(number: &Decimal, scale: i32, precision: Option<u32>) -> Result<&Decimal> {
    if number.scale != scale {
        return Err(ConnectError::data(format!(
            "a Decimal has scale {}, but its schema has scale {scale}",
            number.scale
        )));
    }
    check_precision(number, precision)?;
    Ok(number)
}

/// Returns the error for a value of the wrong type. The message names only the type, because errors are logged and must
/// not contain record data.
fn type_mismatch(expected: &str, found: &Value) -> ConnectError {
    ConnectError::data(format!("expected {expected} according to the schema, but the value is {}", found.type_name()))
}
