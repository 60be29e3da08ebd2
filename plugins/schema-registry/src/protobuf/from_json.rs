//! Converts JSON text, in the form that `to_json` produces, back to an encoded Protobuf message. JSON that the message
//! cannot represent is an error.

use std::collections::HashSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_api::{ByteString, Bytes, ConnectError, Result, Value};
use connect_json::{Json, Object};

use super::names;
use super::parse::Label;
use super::to_json::check_depth;
use super::types::{Field, Kind, Message, Scalar, Types};
use super::wire::WireValue;
use super::write::encode_scalar;

/// Encodes JSON text as the message at index `message`.
pub fn encode(types: &Types, message: usize, text: &ByteString) -> Result<WireValue> {
    JsonEncoder { types }.message(message, &parse(text)?, 0)
}

/// Parses exactly one JSON value. The JSON reader ignores trailing text. To detect such text, the input is wrapped in
/// an array with a random end marker, and the array must contain only the value and that marker.
fn parse(text: &str) -> Result<Json> {
    let marker = fastrand::i64(..);
    let invalid = |reason: &str| ConnectError::data(format!("the string must be the JSON form of a message: {reason}"));
    match Json::read(&Bytes::from(format!("[{text},{marker}]"))).map_err(|error| invalid(error.problem))? {
        Some(Json::Array(mut items)) if items.len() == 2 && items[1] == Json::Integer(marker) => {
            Ok(items.swap_remove(0))
        }
        _ => Err(invalid("there is more than one value")),
    }
}

struct JsonEncoder<'a> {
    types: &'a Types,
}

impl JsonEncoder<'_> {
    fn message(&self, index: usize, json: &Json, depth: usize) -> Result<WireValue> {
        check_depth(depth)?;
        let message = &self.types.messages[index];
        let mut out = Vec::new();
        match (message.name.as_str(), message.fields.first(), json) {
            (names::STRUCT | names::LIST_VALUE, Some(only), json) => {
                self.field(&mut out, message, only, json, depth)?
            }
            (names::JSON_VALUE, _, json) => {
                let (member, json) = json_value_member(json)?;
                self.field(&mut out, message, find_field(message, member)?, json, depth)?;
            }
            (_, _, Json::Object(object)) => {
                for (field, json) in self.members(message, object)? {
                    self.field(&mut out, message, field, json, depth)?;
                }
            }
            _ => return Err(mismatch(&message.name, "an object")),
        }
        Ok(WireValue::Bytes(out.into()))
    }

    /// Returns the fields that an object sets, sorted by field number.
    fn members<'m, 'j>(&self, message: &'m Message, object: &'j Object) -> Result<Vec<(&'m Field, &'j Json)>> {
        let mut members = Vec::with_capacity(object.len());
        let mut seen_oneofs = HashSet::new();
        for (name, json) in object.iter() {
            let field = find_field(message, name)?;
            let accepts_null = field.label != Label::Repeated
                && matches!(field.kind, Kind::Message(index) if self.types.messages[index].name == names::JSON_VALUE);
            if *json == Json::Null && !accepts_null {
                continue;
            }
            if field.oneof.is_some_and(|oneof| !seen_oneofs.insert(oneof)) {
                return Err(ConnectError::data(format!("'{name}' is a second member of a oneof in {}", message.name)));
            }
            members.push((field, json));
        }
        members.sort_by_key(|(field, _)| field.number);
        let is_set = |field: &Field| members.binary_search_by_key(&field.number, |(member, _)| member.number).is_ok();
        match message.required_fields().find(|field| !is_set(field)) {
            Some(field) => Err(ConnectError::data(format!("{}.{} is required", message.name, field.name))),
            None => Ok(members),
        }
    }

    fn field(&self, out: &mut Vec<u8>, message: &Message, field: &Field, json: &Json, depth: usize) -> Result<()> {
        if field.label == Label::Repeated {
            return match field.kind {
                Kind::Message(entry) if self.types.messages[entry].is_declared_map() => {
                    self.map(out, field, &self.types.messages[entry], json, depth)
                }
                _ => self.array(out, field, json, depth),
            };
        }
        let wire = self.value(field, json, depth)?;
        if !(message.omits_zero(field) && wire.is_zero()) {
            wire.put_field(out, field.number);
        }
        Ok(())
    }

    fn array(&self, out: &mut Vec<u8>, field: &Field, json: &Json, depth: usize) -> Result<()> {
        let mut packed = Vec::new();
        for item in json.as_array().ok_or_else(|| mismatch(&field.name, "an array"))? {
            match self.value(field, item, depth)? {
                item @ WireValue::Bytes(_) => item.put_field(out, field.number),
                number => number.put(&mut packed),
            }
        }
        if !packed.is_empty() {
            WireValue::Bytes(packed.into()).put_field(out, field.number);
        }
        Ok(())
    }

    fn map(&self, out: &mut Vec<u8>, field: &Field, entry: &Message, json: &Json, depth: usize) -> Result<()> {
        for (key, value) in json.as_object().ok_or_else(|| mismatch(&field.name, "an object"))?.iter() {
            let key = match (entry.fields[0].kind, key.parse()) {
                (Kind::Scalar(Scalar::Bool), Ok(flag)) => Json::Boolean(flag),
                _ => Json::String(key.clone()),
            };
            let mut encoded = Vec::new();
            self.value(&entry.fields[0], &key, depth)?.put_field(&mut encoded, 1);
            self.value(&entry.fields[1], value, depth)?.put_field(&mut encoded, 2);
            WireValue::Bytes(encoded.into()).put_field(out, field.number);
        }
        Ok(())
    }

    fn value(&self, field: &Field, json: &Json, depth: usize) -> Result<WireValue> {
        match (field.kind, json) {
            (Kind::Message(index), json) => self.message(index, json, depth + 1),
            (Kind::Enum(index), Json::String(symbol)) => {
                let number = self.types.enums[index].number(symbol);
                let number = number.ok_or_else(|| mismatch(&field.name, "a symbol of its enum"))?;
                Ok(WireValue::Varint(i64::from(number) as u64))
            }
            (Kind::Enum(_), json) => scalar(Scalar::Int32, json).ok_or_else(|| mismatch(&field.name, "an enum value")),
            (Kind::Scalar(kind), json) => scalar(kind, json).ok_or_else(|| mismatch(&field.name, kind.name())),
        }
    }
}

/// Returns the member of `google.protobuf.Value` that holds this JSON, and its content.
fn json_value_member(json: &Json) -> Result<(&'static str, &Json)> {
    const NULL_VALUE: &Json = &Json::Integer(0);
    let member = match json {
        Json::Null => return Ok(("null_value", NULL_VALUE)),
        Json::Integer(_) | Json::BigInteger(_) if number_text(json) != Some(format!("{:.0}", json.to_f64())) => {
            return Err(ConnectError::data(
                "google.protobuf.Value stores numbers as doubles, which would round an integer; write it as a string",
            ));
        }
        Json::Integer(_) | Json::BigInteger(_) | Json::Fraction(_) => "number_value",
        Json::String(_) => "string_value",
        Json::Boolean(_) => "bool_value",
        Json::Object(_) => "struct_value",
        Json::Array(_) => "list_value",
    };
    Ok((member, json))
}

/// Encodes a scalar. Returns `None` if the JSON has another type or is out of range.
fn scalar(kind: Scalar, json: &Json) -> Option<WireValue> {
    // A finite number that parses as infinity is out of range.
    let is_in_range = |is_finite: bool| is_finite || !json.is_number();
    let value = match (kind, json) {
        (Scalar::Bool, Json::Boolean(flag)) => Value::Boolean(*flag),
        (Scalar::String, Json::String(text)) => Value::String(text.clone()),
        (Scalar::Bytes, Json::String(text)) => Value::Bytes(STANDARD.decode(text.as_bytes()).ok()?.into()),
        (Scalar::Float, _) => {
            Value::Float32(number_text(json)?.parse().ok().filter(|number: &f32| is_in_range(number.is_finite()))?)
        }
        (Scalar::Double, _) => {
            Value::Float64(number_text(json)?.parse().ok().filter(|number: &f64| is_in_range(number.is_finite()))?)
        }
        (Scalar::Uint64 | Scalar::Fixed64, _) => Value::Int64(number_text(json)?.parse::<u64>().ok()? as i64),
        _ => Value::Int64(number_text(json)?.parse().ok()?),
    };
    encode_scalar(kind, &value).ok()
}

/// Returns the text of a number. Strings are accepted too, because JSON represents map keys, `NaN` and the infinities
/// as strings.
fn number_text(json: &Json) -> Option<String> {
    match json {
        Json::Integer(number) => Some(number.to_string()),
        Json::BigInteger(number) => Some(number.to_string()),
        Json::Fraction(text) | Json::String(text) => Some(text.to_string()),
        _ => None,
    }
}

fn find_field<'a>(message: &'a Message, name: &str) -> Result<&'a Field> {
    let field = message.field_by_name(name);
    field.ok_or_else(|| ConnectError::data(format!("the message {} has no field '{name}'", message.name)))
}

fn mismatch(name: &str, expected: &str) -> ConnectError {
    ConnectError::data(format!("invalid JSON value for '{name}': expected {expected}"))
}
