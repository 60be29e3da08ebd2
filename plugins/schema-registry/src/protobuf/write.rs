//! Encodes Connect values directly as Protobuf bytes. An [`Encoder`] is built once per schema. As in Java, fields are
//! written in field number order.

use std::sync::Arc;

use connect_api::java_text::calendar::civil_date;
use connect_api::schema::logical;
use connect_api::{ByteString, ConnectError, Decimal, Result, SchemaRef, Value};

use super::from_json;
use super::read::UNKNOWN_SYMBOL_PREFIX;
use super::types::{Scalar, Types};
use super::wire::{WireValue, zigzag_encode};

/// Encodes a value as one Protobuf type.
#[derive(Debug)]
pub enum Encoder {
    Scalar(Scalar),
    /// `uint64` or `fixed64` from a signed integer, which must not be negative. Data that was originally read from
    /// these types uses `Scalar` instead, so that its bits are preserved.
    NonNegative(Scalar),
    /// The number of a symbol of the enum at this index.
    Enum(Arc<Types>, usize),
    /// The message at this index, from JSON text.
    Json(Arc<Types>, usize),
    /// `google.protobuf.Timestamp`.
    Timestamp,
    /// `google.type.Date`.
    Date,
    /// `google.type.TimeOfDay`.
    Time,
    /// `confluent.type.Decimal`.
    Decimal,
    /// A wrapper message around the value.
    Wrapped(Box<Encoder>),
    Message(Vec<FieldEncoder>),
}

/// Encodes one field of a message.
#[derive(Debug)]
pub struct FieldEncoder {
    /// The name of the Connect field.
    pub name: ByteString,
    /// The field's index in the struct.
    pub index: usize,
    /// For a oneof member, its index in the oneof's struct.
    pub member: Option<usize>,
    /// The value that replaces null.
    pub default: Value,
    /// The Protobuf field number.
    pub number: u32,
    /// The index of its oneof in the message.
    pub oneof: Option<usize>,
    /// Whether a zero value is omitted, because the field does not track presence.
    pub omits_zero: bool,
    /// Whether the field has the `required` label.
    pub is_required: bool,
    pub cardinality: Cardinality,
}

/// The cardinality of a field, with the encoder of its values.
#[derive(Debug)]
pub enum Cardinality {
    /// A singular field.
    Single(Encoder),
    /// A repeated field. Numbers are packed.
    Repeated(Encoder),
    /// A map field, written as one key-value message per entry.
    Map(Vec<FieldEncoder>),
}

impl Encoder {
    /// Appends a whole record.
    pub fn encode_record(&self, out: &mut Vec<u8>, value: &Value) -> Result<()> {
        match self.encode(value)? {
            WireValue::Bytes(bytes) => out.extend_from_slice(&bytes),
            _ => return Err(ConnectError::fatal("a Protobuf record must be a message")),
        }
        Ok(())
    }

    fn encode(&self, value: &Value) -> Result<WireValue> {
        Ok(match (self, value) {
            (Encoder::Scalar(scalar), value) => encode_scalar(*scalar, value)?,
            (Encoder::NonNegative(scalar), value) if value.as_i64().is_some_and(i64::is_negative) => {
                return Err(ConnectError::data(format!("a negative integer cannot be written as {}", scalar.name())));
            }
            (Encoder::NonNegative(scalar), value) => encode_scalar(*scalar, value)?,
            (Encoder::Json(types, message), Value::String(text)) => from_json::encode(types, *message, text)?,
            (Encoder::Enum(types, index), Value::String(text)) => {
                // The decoder turns an undeclared enum number into a generated symbol that ends with the number.
                // Recover the number from such a symbol.
                let number_from_suffix =
                    || -> Option<i32> { text.strip_prefix(UNKNOWN_SYMBOL_PREFIX)?.rsplit_once('_')?.1.parse().ok() };
                let number = types.enums[*index].number(text).or_else(number_from_suffix);
                let number = number.ok_or_else(|| ConnectError::data("the string is not a symbol of its enum"))?;
                WireValue::Varint(i64::from(number) as u64)
            }
            (Encoder::Timestamp, value) => {
                let millis = temporal_value(&logical::TIMESTAMP_SCHEMA, value)?;
                integer_message([millis.div_euclid(1000), millis.rem_euclid(1000) * 1_000_000])
            }
            (Encoder::Date, value) => {
                let (year, month, day) = civil_date(temporal_value(&logical::DATE_SCHEMA, value)?);
                integer_message([year, month, day])
            }
            (Encoder::Time, value) => {
                let millis = temporal_value(&logical::TIME_SCHEMA, value)?;
                let seconds = millis / 1000;
                // As in Java, the end of the day wraps around to midnight.
                integer_message([seconds / 3600 % 24, seconds / 60 % 60, seconds % 60, millis % 1000 * 1_000_000])
            }
            (Encoder::Decimal, Value::Decimal(number)) => decimal(number),
            (Encoder::Wrapped(encoder), value) => {
                let mut out = Vec::new();
                put_unless_zero(&encoder.encode(value)?, &mut out, 1);
                WireValue::Bytes(out.into())
            }
            (Encoder::Message(fields), Value::Struct(data)) => {
                let mut out = Vec::new();
                check_oneofs(fields, data.values())?;
                fields.iter().try_for_each(|field| field.write(&mut out, data.values()))?;
                WireValue::Bytes(out.into())
            }
            (Encoder::Json(..), other) => return Err(type_mismatch("JSON text", other)),
            (Encoder::Enum(..), other) => return Err(type_mismatch("an enum symbol", other)),
            (Encoder::Decimal, other) => return Err(type_mismatch("a Decimal", other)),
            (Encoder::Message(_), other) => return Err(type_mismatch("a struct", other)),
        })
    }
}

impl FieldEncoder {
    /// Returns this field's value in a struct, unless it is null.
    fn value<'a>(&self, values: &'a [Value]) -> Option<&'a Value> {
        let value = match (values.get(self.index), self.member) {
            (Some(Value::Struct(union)), Some(member)) => union.values().get(member),
            (_, Some(_)) => None,
            (value, None) => value,
        };
        value.filter(|value| !value.is_null())
    }

    /// Appends this field, given the values of its struct.
    fn write(&self, out: &mut Vec<u8>, values: &[Value]) -> Result<()> {
        let value = self.value(values).unwrap_or(&self.default);
        self.write_value(out, value).map_err(|error| ConnectError::data(format!("field '{}': {error}", self.name)))
    }

    fn write_value(&self, out: &mut Vec<u8>, value: &Value) -> Result<()> {
        match (&self.cardinality, value) {
            (_, Value::Null) if self.is_required => return Err(type_mismatch("a non-null value", value)),
            (_, Value::Null) => {}
            (Cardinality::Single(encoder), value) => {
                let wire = encoder.encode(value)?;
                if !(self.omits_zero && wire.is_zero()) {
                    wire.put_field(out, self.number);
                }
            }
            (Cardinality::Repeated(encoder), Value::Array(items)) => {
                let mut packed = Vec::new();
                for item in items.iter() {
                    if item.is_null() {
                        return Err(ConnectError::data("an array contains null, which Protobuf cannot represent"));
                    }
                    match encoder.encode(item)? {
                        item @ WireValue::Bytes(_) => item.put_field(out, self.number),
                        number => number.put(&mut packed),
                    }
                }
                put_unless_zero(&WireValue::Bytes(packed.into()), out, self.number);
            }
            (Cardinality::Map(fields), Value::Map(entries)) => {
                for (key, value) in entries.iter() {
                    let (mut entry, values) = (Vec::new(), [key.clone(), value.clone()]);
                    fields.iter().try_for_each(|field| field.write(&mut entry, &values))?;
                    WireValue::Bytes(entry.into()).put_field(out, self.number);
                }
            }
            (Cardinality::Repeated(_), other) => return Err(type_mismatch("an array", other)),
            (Cardinality::Map(_), other) => return Err(type_mismatch("a map", other)),
        }
        Ok(())
    }
}

/// Rejects values for two members of one oneof, because readers keep only the last.
fn check_oneofs(fields: &[FieldEncoder], values: &[Value]) -> Result<()> {
    let non_null_members =
        fields.iter().filter_map(|field| field.value(values).is_some().then_some((field.oneof?, &field.name)));
    let mut non_null_members: Vec<(usize, &ByteString)> = non_null_members.collect();
    non_null_members.sort_unstable();
    match non_null_members.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        Some([(_, first), (_, second)]) => {
            Err(ConnectError::data(format!("the fields '{first}' and '{second}' are both set, but share a oneof")))
        }
        _ => Ok(()),
    }
}

/// Appends a field unless its value is zero.
fn put_unless_zero(wire: &WireValue, out: &mut Vec<u8>, number: u32) {
    if !wire.is_zero() {
        wire.put_field(out, number);
    }
}

/// Encodes a well-known message that has only integer fields.
fn integer_message<const N: usize>(numbers: [i64; N]) -> WireValue {
    let mut out = Vec::new();
    for (field, number) in (1..).zip(numbers) {
        put_unless_zero(&WireValue::Varint(number as u64), &mut out, field);
    }
    WireValue::Bytes(out.into())
}

/// Encodes a `confluent.type.Decimal`, whose fields are the unscaled value, the precision and the scale.
fn decimal(number: &Decimal) -> WireValue {
    let mut out = Vec::new();
    let precision = number.unscaled.magnitude().to_string().len();
    WireValue::Bytes(number.to_bytes()).put_field(&mut out, 1);
    WireValue::Varint(precision as u64).put_field(&mut out, 2);
    put_unless_zero(&WireValue::Varint(i64::from(number.scale) as u64), &mut out, 3);
    WireValue::Bytes(out.into())
}

/// Returns the underlying number of a date, time or timestamp. Java uses one class for all three, so any of the three
/// is accepted here.
fn temporal_value(schema: &SchemaRef, value: &Value) -> Result<i64> {
    logical::to_physical(schema, value)?.as_i64().ok_or_else(|| type_mismatch("a date or time", value))
}

/// Encodes a scalar.
pub fn encode_scalar(scalar: Scalar, value: &Value) -> Result<WireValue> {
    let integer = || value.as_i64().ok_or_else(|| type_mismatch("an integer", value));
    let too_large = |_| ConnectError::data(format!("an integer is out of range for {}", scalar.name()));
    Ok(match (scalar, value) {
        (Scalar::Int32, _) => WireValue::Varint(i64::from(i32::try_from(integer()?).map_err(too_large)?) as u64),
        (Scalar::Sint32, _) => WireValue::Varint(zigzag_encode(i32::try_from(integer()?).map_err(too_large)?.into())),
        (Scalar::Sfixed32, _) => WireValue::Fixed32(i32::try_from(integer()?).map_err(too_large)? as u32),
        (Scalar::Uint32, _) => WireValue::Varint(u32::try_from(integer()?).map_err(too_large)?.into()),
        (Scalar::Fixed32, _) => WireValue::Fixed32(u32::try_from(integer()?).map_err(too_large)?),
        (Scalar::Int64 | Scalar::Uint64, _) => WireValue::Varint(integer()? as u64),
        (Scalar::Sint64, _) => WireValue::Varint(zigzag_encode(integer()?)),
        (Scalar::Fixed64 | Scalar::Sfixed64, _) => WireValue::Fixed64(integer()? as u64),
        (Scalar::Bool, Value::Boolean(flag)) => WireValue::Varint((*flag).into()),
        (Scalar::Float, Value::Float32(number)) => WireValue::Fixed32(number.to_bits()),
        (Scalar::Double, Value::Float32(number)) => WireValue::Fixed64(f64::from(*number).to_bits()),
        (Scalar::Double, Value::Float64(number)) => WireValue::Fixed64(number.to_bits()),
        (Scalar::String, Value::String(text)) => WireValue::Bytes(text.as_bytes().clone()),
        (Scalar::Bytes, Value::Bytes(bytes)) => WireValue::Bytes(bytes.clone()),
        (Scalar::Bool, _) => return Err(type_mismatch("a boolean", value)),
        (Scalar::Float | Scalar::Double, _) => return Err(type_mismatch("a number", value)),
        (Scalar::String, _) => return Err(type_mismatch("a string", value)),
        (Scalar::Bytes, _) => return Err(type_mismatch("bytes", value)),
    })
}

/// Returns the error for a value of the wrong type. The message names only the type, because errors are logged and must
/// not contain record data.
fn type_mismatch(expected: &str, found: &Value) -> ConnectError {
    ConnectError::data(format!("expected {expected} according to the schema, but the value is {}", found.type_name()))
}
