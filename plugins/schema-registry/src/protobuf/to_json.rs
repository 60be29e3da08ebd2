//! Decodes a message into JSON text, for the parts of a record that no Connect schema can describe.
//!
//! `Struct`, `Value` and `ListValue` become the JSON that they represent. Any other message becomes an object with the
//! field names of its schema. `from_json` is the inverse.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use connect_api::{ByteString, ConnectError, Result, Value};
use connect_json::writer::{write_base64, write_bool, write_f32, write_f64, write_i64, write_name, write_string};

use super::losses::Loss;
use super::names;
use super::parse::Label;
use super::read::{DecodeState, decode_scalar};
use super::types::{Field, Kind, Message, Scalar, Types};
use super::wire::{self, WireValue};

/// The deepest nesting of messages in one JSON value. Each message adds up to two levels of JSON nesting, and JSON
/// parsers limit the depth.
const MAX_MESSAGE_DEPTH: usize = 256;
/// The maximum size of a JSON value. Field names and absent fields take no space in the record, so the JSON can be far
/// larger.
const MAX_JSON_BYTES: usize = 256 * 1024 * 1024;
/// The largest magnitude up to which a double represents every integer exactly.
const MAX_EXACT_INTEGER: f64 = (1_u64 << 53) as f64;

/// Decodes a message into JSON text.
pub fn decode(types: &Types, message: usize, bytes: Bytes, state: &mut DecodeState) -> Result<Value> {
    let mut decoder = JsonDecoder { types, state, out: Vec::new() };
    decoder.message(message, bytes, 0)?;
    let text = ByteString::try_from(decoder.out);
    Ok(Value::String(text.map_err(|error| ConnectError::data("the JSON text is not UTF-8").caused_by(error))?))
}

/// Rejects a message that is nested too deeply.
pub fn check_depth(depth: usize) -> Result<()> {
    match depth < MAX_MESSAGE_DEPTH {
        true => Ok(()),
        false => Err(ConnectError::data(format!("messages are nested deeper than {MAX_MESSAGE_DEPTH} levels"))),
    }
}

/// The values of the fields that a message contains, by field index.
type Occurrences = BTreeMap<usize, Vec<WireValue>>;

struct JsonDecoder<'a> {
    types: &'a Types,
    state: &'a mut DecodeState,
    out: Vec<u8>,
}

impl JsonDecoder<'_> {
    fn message(&mut self, index: usize, bytes: Bytes, depth: usize) -> Result<()> {
        check_depth(depth)?;
        let message = &self.types.messages[index];
        let mut field_values = self.occurrences(message, bytes)?;
        match (message.name.as_str(), message.fields.first()) {
            (names::STRUCT | names::LIST_VALUE, Some(only)) => {
                self.field(only, field_values.remove(&0).unwrap_or_default(), depth)
            }
            (names::JSON_VALUE, _) => self.json_value(message, field_values, depth),
            _ => self.object(message, field_values, depth),
        }
    }

    /// Splits a message into its fields, keeping only the last member of each oneof.
    fn occurrences(&mut self, message: &Message, mut bytes: Bytes) -> Result<Occurrences> {
        self.state.count_fields(message.fields.len())?;
        let mut field_values = Occurrences::new();
        let mut member_by_oneof: HashMap<usize, usize> = HashMap::new();
        while let Some((number, wire)) = wire::next_field(&mut bytes)? {
            let known = message.field_position(number).map(|index| (index, &message.fields[index]));
            let Some((index, field)) = known.filter(|(_, field)| matches_wire_type(field, &wire)) else {
                self.state.losses.add(Loss::UnknownField);
                continue;
            };
            let previous_member = field.oneof.and_then(|oneof| member_by_oneof.insert(oneof, index));
            if let Some(previous_member) = previous_member.filter(|member| *member != index) {
                field_values.remove(&previous_member);
            }
            field_values.entry(index).or_default().push(wire);
        }
        Ok(field_values)
    }

    fn object(&mut self, message: &Message, mut field_values: Occurrences, depth: usize) -> Result<()> {
        self.out.push(b'{');
        for (index, field) in message.fields.iter().enumerate() {
            let values = field_values.remove(&index).unwrap_or_default();
            if !values.is_empty() || field.label == Label::Repeated || message.omits_zero(field) {
                write_name(&mut self.out, &field.name);
                self.field(field, values, depth)?;
                self.out.push(b',');
            }
        }
        self.close_container(b'}')
    }

    /// Writes a `google.protobuf.Value`.
    fn json_value(&mut self, message: &Message, mut field_values: Occurrences, depth: usize) -> Result<()> {
        match field_values.pop_last().map(|(index, values)| (&message.fields[index], values)) {
            None | Some((Field { kind: Kind::Enum(_), .. }, _)) => self.out.extend_from_slice(b"null"),
            Some((field, values)) => match values.last().and_then(whole_number) {
                Some(number) => write_i64(&mut self.out, number),
                None => self.field(field, values, depth)?,
            },
        }
        Ok(())
    }

    fn field(&mut self, field: &Field, mut values: Vec<WireValue>, depth: usize) -> Result<()> {
        match (field.kind, field.label) {
            (Kind::Message(entry), Label::Repeated) if self.types.messages[entry].is_declared_map() => {
                self.map(&self.types.messages[entry], values, depth)
            }
            (kind, Label::Repeated) => self.array(kind, values, depth),
            (Kind::Message(index), _) => self.message(index, merged(values), depth + 1),
            (kind, _) => self.scalar(kind, values.pop().unwrap_or_else(|| zero(kind))),
        }
    }

    fn array(&mut self, kind: Kind, values: Vec<WireValue>, depth: usize) -> Result<()> {
        self.out.push(b'[');
        for value in unpacked(kind, values)? {
            match (kind, value) {
                (Kind::Message(index), WireValue::Bytes(bytes)) => self.message(index, bytes, depth + 1)?,
                (kind, value) => self.scalar(kind, value)?,
            }
            self.out.push(b',');
        }
        self.close_container(b']')
    }

    fn map(&mut self, entry: &Message, values: Vec<WireValue>, depth: usize) -> Result<()> {
        let entries = self.entries(entry, values)?;
        self.out.push(b'{');
        for (key, value) in entries {
            self.out.extend_from_slice(&key);
            self.out.push(b':');
            self.field(&entry.fields[1], value, depth)?;
            self.out.push(b',');
        }
        self.close_container(b'}')
    }

    /// Returns the keys of a map as JSON strings, each with its last value.
    fn entries(&mut self, entry: &Message, values: Vec<WireValue>) -> Result<Vec<(Vec<u8>, Vec<WireValue>)>> {
        let kind = entry.fields[0].kind;
        let mut entries: Vec<(Vec<u8>, Vec<WireValue>)> = Vec::new();
        let mut positions = HashMap::new();
        for value in values {
            let mut field_values = self.occurrences(entry, merged(vec![value]))?;
            let start = self.out.len();
            self.scalar(kind, field_values.remove(&0).and_then(|mut keys| keys.pop()).unwrap_or_else(|| zero(kind)))?;
            let key = self.out.split_off(start);
            let key = if key.starts_with(b"\"") { key } else { [b"\"", &key[..], b"\""].concat() };
            let value = field_values.remove(&1).unwrap_or_default();
            let position = *positions.entry(key.clone()).or_insert(entries.len());
            match entries.get_mut(position) {
                Some((_, earlier)) => {
                    self.state.losses.add(Loss::DuplicateKey);
                    *earlier = value;
                }
                None => entries.push((key, value)),
            }
        }
        Ok(entries)
    }

    fn scalar(&mut self, kind: Kind, wire: WireValue) -> Result<()> {
        let out = &mut self.out;
        match (kind, wire) {
            (Kind::Enum(index), WireValue::Varint(number)) => match self.types.enums[index].symbol(number as i32) {
                Some(symbol) => write_string(out, symbol),
                None => write_i64(out, (number as i32).into()),
            },
            (
                Kind::Scalar(Scalar::Uint64 | Scalar::Fixed64),
                WireValue::Varint(number) | WireValue::Fixed64(number),
            ) => {
                out.extend_from_slice(number.to_string().as_bytes());
            }
            (Kind::Scalar(scalar), wire) => match decode_scalar(scalar, wire)?.unwrap_or_default() {
                Value::Boolean(flag) => write_bool(out, flag),
                Value::Float32(number) => write_f32(out, number),
                Value::Float64(number) => write_f64(out, number),
                Value::String(text) => write_string(out, &text),
                Value::Bytes(bytes) => write_base64(out, &bytes),
                integer => write_i64(out, integer.as_i64().unwrap_or_default()),
            },
            _ => return Err(ConnectError::data("a map key is a message, which Protobuf does not allow")),
        }
        self.check_size()
    }

    /// Ends an array or object, replacing the comma after its last element.
    fn close_container(&mut self, bracket: u8) -> Result<()> {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
        self.check_size()
    }

    fn check_size(&self) -> Result<()> {
        match self.out.len() <= MAX_JSON_BYTES {
            true => Ok(()),
            false => Err(ConnectError::data(format!("the JSON text is longer than {MAX_JSON_BYTES} bytes"))),
        }
    }
}

/// The encoded default value of a type.
fn zero(kind: Kind) -> WireValue {
    match kind {
        Kind::Scalar(scalar) => scalar.zero(),
        Kind::Enum(_) => WireValue::Varint(0),
        Kind::Message(_) => WireValue::Bytes(Bytes::new()),
    }
}

/// Whether a value has the wire type of a field. Repeated numbers may also be packed.
fn matches_wire_type(field: &Field, wire: &WireValue) -> bool {
    std::mem::discriminant(&zero(field.kind)) == std::mem::discriminant(wire)
        || (field.label == Label::Repeated && matches!(wire, WireValue::Bytes(_)))
}

/// Returns the elements of a repeated field, splitting up any packed numbers.
fn unpacked(kind: Kind, values: Vec<WireValue>) -> Result<Vec<WireValue>> {
    let wire_type = zero(kind);
    let mut elements = Vec::with_capacity(values.len());
    for value in values {
        match value {
            WireValue::Bytes(mut packed) if !matches!(wire_type, WireValue::Bytes(_)) => {
                while !packed.is_empty() {
                    elements.push(wire_type.read_same_type(&mut packed)?);
                }
            }
            value => elements.push(value),
        }
    }
    Ok(elements)
}

/// Concatenates the occurrences of a message field, which is how Protobuf merges them.
fn merged(values: Vec<WireValue>) -> Bytes {
    let parts =
        values.into_iter().filter_map(|value| if let WireValue::Bytes(part) = value { Some(part) } else { None });
    match parts.collect::<Vec<Bytes>>().as_slice() {
        [only] => only.clone(),
        parts => parts.concat().into(),
    }
}

/// Returns a double as an integer if it has no fraction. `Value` stores all numbers as doubles, but a JSON `3` should
/// round-trip as `3`.
fn whole_number(wire: &WireValue) -> Option<i64> {
    let WireValue::Fixed64(bits) = *wire else { return None };
    let number = f64::from_bits(bits);
    Some(number as i64).filter(|whole| number.abs() <= MAX_EXACT_INTEGER && (*whole as f64).to_bits() == bits)
}
