//! Decodes Protobuf bytes directly into Connect values. A [`Decoder`] is built once per schema.
//!
//! Lengths in a record are untrusted, so nothing is allocated beyond what the remaining bytes can hold. Absent fields
//! take no bytes on the wire but do take memory, so a separate limit applies to the number of fields.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use connect_api::java_text::calendar::{civil_date, days_from_civil};
use connect_api::{ByteString, ConnectError, Decimal, Result, SchemaRef, Struct, Value};

use super::losses::{Loss, Losses};
use super::to_json;
use super::types::{Scalar, Types};
use super::wire::{self, WireValue};
use crate::maps::dedup_keys;

/// The maximum total number of fields, present or absent, in all structs of one record.
const MAX_RECORD_FIELDS: usize = 5_000_000;
/// The maximum absolute scale of a decimal. Formatting a decimal writes out that many digits.
const MAX_SCALE: u32 = 10_000;
const DAY_MS: i32 = 24 * 60 * 60 * 1000;
/// The prefix of the symbol that stands for an unknown enum number. As in Java, the enum name and the number follow the
/// prefix.
pub const UNKNOWN_SYMBOL_PREFIX: &str = "UNKNOWN_ENUM_VALUE_";

/// Decodes a value of one Protobuf type.
#[derive(Debug)]
pub enum Decoder {
    /// A scalar, decoded as its default Connect type.
    Scalar(Scalar),
    /// An integer decoded as INT8.
    Int8(Scalar),
    /// An integer decoded as INT16.
    Int16(Scalar),
    /// An enum decoded as STRING, or as INT32 with `int.for.enums`.
    Enum(Symbols),
    Timestamp,
    Date,
    Time,
    Decimal,
    /// The value inside a wrapper message.
    Wrapped(Box<Decoder>),
    /// A message decoded as STRUCT.
    Struct(MessageDecoder),
    /// STRING with the JSON text of the message at this index.
    Json(Arc<Types>, usize),
}

/// The state of decoding one record.
#[derive(Debug)]
pub struct DecodeState {
    /// The remaining budget of struct fields for this record.
    pub fields_left: usize,
    /// The data dropped or changed so far.
    pub losses: Losses,
}

impl Default for DecodeState {
    fn default() -> Self {
        DecodeState { fields_left: MAX_RECORD_FIELDS, losses: Losses::default() }
    }
}

impl DecodeState {
    /// Counts the fields of one struct against the limit for the record.
    pub fn count_fields(&mut self, fields: usize) -> Result<()> {
        let too_many =
            || ConnectError::data(format!("the structs of the record have more than {MAX_RECORD_FIELDS} fields"));
        self.fields_left = self.fields_left.checked_sub(fields).ok_or_else(too_many)?;
        Ok(())
    }

    fn record_precision_loss(&mut self, nanos: i64) {
        if nanos % 1_000_000 != 0 {
            self.losses.add(Loss::SubMillisecond);
        }
    }
}

/// The symbols of an enum.
#[derive(Debug)]
pub struct Symbols {
    /// The simple name of the enum.
    pub name: String,
    /// The first symbol for each number.
    pub by_number: HashMap<i32, ByteString>,
    /// The number used for an absent value.
    pub default_number: i32,
    /// Whether an undeclared number is treated as an unknown field.
    pub is_closed: bool,
    /// Whether values are decoded as numbers rather than symbols.
    pub as_numbers: bool,
}

/// Decodes a message into the values of a struct.
#[derive(Debug, Default)]
pub struct MessageDecoder {
    /// The fields, sorted by number.
    pub fields: Vec<FieldDecoder>,
    /// The values of the struct when all fields are absent.
    pub absent: Vec<Value>,
}

/// Decodes one field of a message.
#[derive(Debug)]
pub struct FieldDecoder {
    pub number: u32,
    /// The field's index in the struct.
    pub index: usize,
    /// For a oneof member, its index in the oneof's struct.
    pub member: Option<usize>,
    pub cardinality: Cardinality,
}

/// The cardinality of a field, with the decoder of its values.
#[derive(Debug)]
pub enum Cardinality {
    /// A singular field. The last occurrence wins.
    Single(Decoder),
    /// A repeated field, decoded as ARRAY.
    Repeated(Decoder),
    /// A map field. Each entry is a message that is decoded with this key-value struct schema.
    Map(SchemaRef, MessageDecoder),
}

impl Decoder {
    /// Decodes a whole record, and returns the value and any losses.
    pub fn decode_record(&self, schema: &SchemaRef, bytes: Bytes) -> Result<(Value, Losses)> {
        let mut state = DecodeState::default();
        let value = self.value(schema, WireValue::Bytes(bytes), &mut state)?;
        let value = value.ok_or_else(|| ConnectError::fatal("the schema of a Protobuf record is not a message"))?;
        Ok((value, state.losses))
    }

    /// Returns the zero value that an absent field of this type has, or `None` for messages.
    pub fn zero(&self) -> Option<WireValue> {
        match self {
            Decoder::Scalar(scalar) | Decoder::Int8(scalar) | Decoder::Int16(scalar) => Some(scalar.zero()),
            Decoder::Enum(symbols) => Some(WireValue::Varint(i64::from(symbols.default_number) as u64)),
            _ => None,
        }
    }

    /// Decodes a value. Returns `None` if the wire type does not match, in which case the field is treated as unknown.
    pub fn value(&self, schema: &SchemaRef, wire: WireValue, state: &mut DecodeState) -> Result<Option<Value>> {
        match (self, wire) {
            (Decoder::Struct(message), WireValue::Bytes(bytes)) => {
                let values = message.read(schema, bytes, state)?;
                Ok(Some(Struct::from_values(schema.clone(), values)?.into()))
            }
            (Decoder::Json(types, message), WireValue::Bytes(bytes)) => {
                to_json::decode(types, *message, bytes, state).map(Some)
            }
            (_, wire) => self.decode_leaf(schema, wire, state),
        }
    }

    /// Decodes a value without nested messages. This is a separate function to keep the stack frames of the recursion
    /// small.
    fn decode_leaf(&self, schema: &SchemaRef, wire: WireValue, state: &mut DecodeState) -> Result<Option<Value>> {
        let integer =
            |scalar: Scalar, wire| Ok::<_, ConnectError>(decode_scalar(scalar, wire)?.and_then(|value| value.as_i64()));
        if let (Decoder::Scalar(Scalar::Uint64 | Scalar::Fixed64), WireValue::Varint(bits) | WireValue::Fixed64(bits)) =
            (self, &wire)
            && i64::try_from(*bits).is_err()
        {
            state.losses.add(Loss::UnsignedWrapped);
        }
        let value = match (self, wire) {
            (Decoder::Scalar(scalar), wire) => decode_scalar(*scalar, wire)?,
            (Decoder::Int8(scalar), wire) => narrowed(integer(*scalar, wire)?, "int8")?.map(Value::Int8),
            (Decoder::Int16(scalar), wire) => narrowed(integer(*scalar, wire)?, "int16")?.map(Value::Int16),
            (Decoder::Enum(symbols), WireValue::Varint(number)) => symbols.value(number as i32),
            (Decoder::Timestamp, WireValue::Bytes(bytes)) => Some(Value::Timestamp(timestamp(bytes, state)?)),
            (Decoder::Date, WireValue::Bytes(bytes)) => Some(Value::Date(date(bytes)?)),
            (Decoder::Time, WireValue::Bytes(bytes)) => Some(Value::Time(time(bytes, state)?)),
            (Decoder::Decimal, WireValue::Bytes(bytes)) => Some(decimal(bytes)?.into()),
            (Decoder::Wrapped(decoder), WireValue::Bytes(mut bytes)) => {
                let mut value = decoder.zero().map_or(Ok(None), |zero| decoder.value(schema, zero, state))?;
                while let Some((number, wire)) = wire::next_field(&mut bytes)? {
                    if number == 1 {
                        value = decoder.value(schema, wire, state)?.or(value);
                    }
                }
                value
            }
            _ => None,
        };
        if value.is_none() {
            state.losses.add(Loss::UnknownField);
        }
        Ok(value)
    }
}

impl Symbols {
    fn value(&self, number: i32) -> Option<Value> {
        match self.by_number.get(&number) {
            None if self.is_closed => None,
            _ if self.as_numbers => Some(Value::Int32(number)),
            Some(symbol) => Some(Value::String(symbol.clone())),
            None => Some(Value::text(format!("{UNKNOWN_SYMBOL_PREFIX}{}_{number}", self.name))),
        }
    }
}

impl MessageDecoder {
    /// Decodes the values of the struct.
    fn read(&self, schema: &SchemaRef, mut bytes: Bytes, state: &mut DecodeState) -> Result<Vec<Value>> {
        state.count_fields(self.absent.len())?;
        let mut values = self.absent.clone();
        // A message field may occur several times, and the occurrences are merged by concatenation. They are collected
        // by the index of the struct field. All members of a oneof share that index, so the last member wins.
        let mut occurrences: BTreeMap<usize, (&FieldDecoder, Vec<Bytes>)> = BTreeMap::new();
        while let Some((number, wire)) = wire::next_field(&mut bytes)? {
            let Ok(position) = self.fields.binary_search_by_key(&number, |field| field.number) else {
                state.losses.add(Loss::UnknownField);
                continue;
            };
            let field = &self.fields[position];
            match wire {
                WireValue::Bytes(part) if field.is_message() => {
                    let (last_field, parts) = occurrences.entry(field.index).or_insert((field, Vec::new()));
                    if last_field.number != number {
                        *last_field = field;
                        *parts = Vec::new();
                    }
                    parts.push(part);
                }
                wire => {
                    if field.member.is_some() {
                        occurrences.remove(&field.index);
                    }
                    field.read(schema, wire, &mut values, state)?;
                }
            }
        }
        for (field, occurrences) in occurrences.into_values() {
            let merged = match occurrences.as_slice() {
                [only] => only.clone(),
                occurrences => occurrences.iter().flatten().copied().collect(),
            };
            field.read(schema, WireValue::Bytes(merged), &mut values, state)?;
        }
        for field in &self.fields {
            if let (Cardinality::Map(..), Value::Map(entries)) = (&field.cardinality, &mut values[field.index])
                && entries.len() > 1
            {
                let entries = Arc::make_mut(entries);
                let count = entries.len();
                *entries = dedup_keys(std::mem::take(entries));
                if entries.len() < count {
                    state.losses.add(Loss::DuplicateKey);
                }
            }
        }
        Ok(values)
    }
}

impl FieldDecoder {
    /// Returns whether this is a singular message field, regardless of its Connect type.
    fn is_message(&self) -> bool {
        matches!(&self.cardinality, Cardinality::Single(decoder) if decoder.zero().is_none())
    }

    /// Decodes one occurrence of the field into the values of its struct.
    fn read(
        &self,
        struct_schema: &SchemaRef,
        wire: WireValue,
        values: &mut [Value],
        state: &mut DecodeState,
    ) -> Result<()> {
        let struct_field = &struct_schema.fields()[self.index];
        self.decode_into(&struct_field.schema, wire, &mut values[self.index], state)
            .map_err(|error| ConnectError::data(format!("field '{}': {error}", struct_field.name)))
    }

    fn decode_into(
        &self,
        schema: &SchemaRef,
        wire: WireValue,
        value: &mut Value,
        state: &mut DecodeState,
    ) -> Result<()> {
        match &self.cardinality {
            Cardinality::Single(decoder) => {
                let members = schema.fields();
                let value_schema = self.member.map_or(schema, |member| &members[member].schema);
                let Some(decoded) = decoder.value(value_schema, wire, state)? else { return Ok(()) };
                *value = match self.member {
                    None => decoded,
                    Some(member) => {
                        state.count_fields(members.len())?;
                        let mut values = vec![Value::Null; members.len()];
                        values[member] = decoded;
                        Struct::from_values(schema.clone(), values)?.into()
                    }
                };
            }
            Cardinality::Repeated(decoder) => {
                let (Value::Array(items), Some(schema)) = (value, schema.value_schema()) else { return Ok(()) };
                let items = Arc::make_mut(items);
                match (decoder.zero(), wire) {
                    (
                        Some(wire_type @ (WireValue::Varint(_) | WireValue::Fixed32(_) | WireValue::Fixed64(_))),
                        WireValue::Bytes(mut packed),
                    ) => {
                        while !packed.is_empty() {
                            items.extend(decoder.value(schema, wire_type.read_same_type(&mut packed)?, state)?);
                        }
                    }
                    (_, wire) => items.extend(decoder.value(schema, wire, state)?),
                }
            }
            Cardinality::Map(entry_schema, message) => {
                let (Value::Map(entries), WireValue::Bytes(bytes)) = (value, wire) else {
                    state.losses.add(Loss::UnknownField);
                    return Ok(());
                };
                let mut entry = message.read(entry_schema, bytes, state)?;
                let (value, key) = (entry.pop().unwrap_or_default(), entry.pop().unwrap_or_default());
                Arc::make_mut(entries).push((key, value));
            }
        }
        Ok(())
    }
}

/// Converts an integer to the narrower type that the schema declares.
fn narrowed<T: TryFrom<i64>>(number: Option<i64>, name: &str) -> Result<Option<T>> {
    number.map(|number| T::try_from(number).map_err(|_| out_of_range(name))).transpose()
}

fn out_of_range(name: &str) -> ConnectError {
    ConnectError::data(format!("an integer is out of range for {name}; the field needs a wider type"))
}

/// Decodes a scalar. As in Java, unsigned 64-bit numbers wrap around.
pub fn decode_scalar(scalar: Scalar, wire: WireValue) -> Result<Option<Value>> {
    // Encoders write a negative int32 with or without sign extension.
    let fits_in_32_bits = |number: u64| u32::try_from(number).is_ok() || i32::try_from(number as i64).is_ok();
    Ok(Some(match (scalar, wire) {
        (Scalar::Int32 | Scalar::Sint32 | Scalar::Uint32, WireValue::Varint(number)) if !fits_in_32_bits(number) => {
            return Err(out_of_range(scalar.name()));
        }
        (Scalar::Int32, WireValue::Varint(number)) => Value::Int32(number as i32),
        (Scalar::Sint32, WireValue::Varint(number)) => {
            Value::Int32(wire::zigzag_decode(number & u64::from(u32::MAX)) as i32)
        }
        (Scalar::Uint32, WireValue::Varint(number)) => Value::Int64((number as u32).into()),
        (Scalar::Int64 | Scalar::Uint64, WireValue::Varint(number)) => Value::Int64(number as i64),
        (Scalar::Sint64, WireValue::Varint(number)) => Value::Int64(wire::zigzag_decode(number)),
        (Scalar::Bool, WireValue::Varint(number)) => Value::Boolean(number != 0),
        (Scalar::Sfixed32, WireValue::Fixed32(number)) => Value::Int32(number as i32),
        (Scalar::Fixed32, WireValue::Fixed32(number)) => Value::Int64(number.into()),
        (Scalar::Float, WireValue::Fixed32(bits)) => Value::Float32(f32::from_bits(bits)),
        (Scalar::Fixed64 | Scalar::Sfixed64, WireValue::Fixed64(number)) => Value::Int64(number as i64),
        (Scalar::Double, WireValue::Fixed64(bits)) => Value::Float64(f64::from_bits(bits)),
        (Scalar::String, WireValue::Bytes(bytes)) => {
            let invalid_utf8 = |_| ConnectError::data("a string is not valid UTF-8; use a bytes field for binary data");
            Value::String(ByteString::try_from(bytes).map_err(invalid_utf8)?)
        }
        (Scalar::Bytes, WireValue::Bytes(bytes)) => Value::Bytes(bytes),
        _ => return Ok(None),
    }))
}

/// Decodes the integer fields with the numbers 1 to `N` of a well-known message.
fn numbers<const N: usize>(mut bytes: Bytes) -> Result<[i64; N]> {
    let mut numbers = [0; N];
    while let Some((field, wire)) = wire::next_field(&mut bytes)? {
        let index = usize::try_from(field).unwrap_or(usize::MAX).wrapping_sub(1);
        if let (Some(slot), WireValue::Varint(number)) = (numbers.get_mut(index), wire) {
            *slot = number as i64;
        }
    }
    Ok(numbers)
}

/// Decodes a timestamp as milliseconds since 1970. The 128-bit arithmetic cannot overflow.
fn timestamp(bytes: Bytes, state: &mut DecodeState) -> Result<i64> {
    let [seconds, nanos] = numbers(bytes)?;
    state.record_precision_loss(nanos);
    i64::try_from(i128::from(seconds) * 1000 + i128::from(nanos.div_euclid(1_000_000)))
        .map_err(|_| ConnectError::data("a Timestamp value is out of range"))
}

/// Decodes a date as days since 1970.
fn date(bytes: Bytes) -> Result<i32> {
    let [year, month, day] = numbers(bytes)?;
    let is_complete = year != 0 && (1..=12).contains(&month) && (1..=31).contains(&day);
    let days = i32::try_from(year).ok().filter(|_| is_complete).map(|year| days_from_civil(year.into(), month, day));
    days.filter(|days| civil_date(*days) == (year, month, day))
        .and_then(|days| i32::try_from(days).ok())
        .ok_or_else(|| ConnectError::data("a date is incomplete or invalid; a Date needs a valid year, month and day"))
}

/// Decodes a time as milliseconds since midnight.
fn time(bytes: Bytes, state: &mut DecodeState) -> Result<i32> {
    let [hours, minutes, seconds, nanos] = numbers::<4>(bytes)?;
    state.record_precision_loss(nanos);
    let [hours, minutes, seconds, nanos] = [hours, minutes, seconds, nanos].map(i128::from);
    let millis = ((hours * 60 + minutes) * 60 + seconds) * 1000 + nanos.div_euclid(1_000_000);
    i32::try_from(millis)
        .ok()
        .filter(|millis| (0..DAY_MS).contains(millis))
        .ok_or_else(|| ConnectError::data("a Time value is outside the range of one day"))
}

/// Decodes a `confluent.type.Decimal`, which has the unscaled value in field 1 and the scale in field 3.
fn decimal(mut bytes: Bytes) -> Result<Decimal> {
    let (mut digits, mut scale) = (Bytes::new(), 0_i32);
    while let Some(field) = wire::next_field(&mut bytes)? {
        match field {
            (1, WireValue::Bytes(bytes)) => digits = bytes,
            (3, WireValue::Varint(number)) => scale = number as i32,
            _ => {}
        }
    }
    if scale.unsigned_abs() > MAX_SCALE {
        return Err(ConnectError::data(format!("a Decimal has scale {scale}, which exceeds the limit of {MAX_SCALE}")));
    }
    if digits.is_empty() { Ok(Decimal::new(0, scale)) } else { Decimal::from_bytes(&digits, scale) }
}
