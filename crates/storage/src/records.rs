//! Defines the types and helpers shared by the records of all three internal topics: errors, raw configurations and
//! field parsing.

use std::collections::BTreeMap;

use bytes::Bytes;
use bytestring::ByteString;
use connect_api::Props;

use connect_json::{Json, Object};

/// The version of the fields and records that connect-node adds to Kafka Connect's format. A reader accepts any version
/// that has the fields it needs.
pub const FORMAT_VERSION: i64 = 1;

/// A configuration as stored in the topic, unresolved and unparsed. Values may be null.
pub type RawConfig = BTreeMap<String, Option<String>>;

/// Returns the settings that have a non-null value, in the form passed to plugins.
pub fn non_null_settings<'a>(config: impl IntoIterator<Item = (&'a String, &'a Option<String>)>) -> Props {
    config.into_iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?))).collect()
}

/// A record that cannot be decoded. As in Kafka Connect, the record is skipped and the previous state is kept.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("ignoring record {key:?} at offset {offset}: {reason}")]
pub struct RecordError {
    /// The record key, with invalid UTF-8 replaced.
    pub key: String,
    pub offset: i64,
    pub reason: String,
}

/// A placeholder for a Kafka offset that is unknown or irrelevant. Decoders use the offset only in a
/// [`RecordError`].
pub(super) const NO_RECORD_OFFSET: i64 = 0;

/// Describes why a key or value cannot be decoded. [`RecordError`] adds the location.
pub(super) type Reason = String;

/// Parses a record value. Returns `None` for a tombstone, an empty value or a JSON null, all of which Java's converter
/// reads as null.
pub(super) fn parse_value(value: Option<&Bytes>) -> Result<Option<Object>, Reason> {
    let Some(bytes) = value else { return Ok(None) };
    match Json::read(bytes).map_err(|error| error.to_string())? {
        None | Some(Json::Null) => Ok(None),
        Some(Json::Object(object)) => Ok(Some(object)),
        Some(other) => Err(format!("the value must be a JSON object, but is {}", kind(&other))),
    }
}

/// Serializes a record value.
pub(super) fn to_bytes(object: Object) -> Bytes {
    // Serialization fails only at hundreds of nesting levels, and these records have at most three.
    Json::Object(object).to_bytes().expect("internal topic records are not deeply nested")
}

/// Returns a required string field.
pub(super) fn string_field(object: &Object, name: &str) -> Result<String, Reason> {
    match object.get(name) {
        Some(Json::String(text)) => Ok(text.to_string()),
        other => Err(format!("field {name:?} must be a string, but is {}", describe(other))),
    }
}

/// Returns a string field that may be absent or null.
pub(super) fn optional_string(object: &Object, name: &str) -> Result<Option<String>, Reason> {
    match object.get(name) {
        None | Some(Json::Null) => Ok(None),
        Some(_) => string_field(object, name).map(Some),
    }
}

/// Returns a required integer field. `1.0` is not accepted as an integer.
pub(super) fn int_field(object: &Object, name: &str) -> Result<i64, Reason> {
    match object.get(name) {
        Some(number @ (Json::Integer(_) | Json::BigInteger(_))) => Ok(number.to_i64_wrapping()),
        other => Err(format!("field {name:?} must be an integer, but is {}", describe(other))),
    }
}

/// Returns an integer field that may be absent or null.
pub(super) fn optional_int(object: &Object, name: &str) -> Result<Option<i64>, Reason> {
    match object.get(name) {
        None | Some(Json::Null) => Ok(None),
        Some(_) => int_field(object, name).map(Some),
    }
}

/// Returns a task count field, which must be in `0..=i32::MAX`.
pub(super) fn count_field(object: &Object, name: &str) -> Result<u32, Reason> {
    let number = int_field(object, name)?;
    match i32::try_from(number) {
        Ok(count @ 0..) => Ok(count.unsigned_abs()),
        _ => Err(format!("field {name:?} must be a non-negative 32-bit integer, but is {number}")),
    }
}

/// Returns the `properties` of a connector or task. Numbers and booleans are converted to strings. Java also accepts
/// such a record, but fails later when it uses the value.
pub(super) fn properties(object: &Object) -> Result<RawConfig, Reason> {
    let Some(Json::Object(fields)) = object.get("properties") else {
        return Err(format!("field \"properties\" must be an object, but is {}", describe(object.get("properties"))));
    };
    let to_setting = |(name, value): (&ByteString, &Json)| {
        let text = match value {
            Json::Null => None,
            Json::String(text) | Json::Fraction(text) => Some(text.to_string()),
            Json::Boolean(flag) => Some(flag.to_string()),
            Json::Integer(number) => Some(number.to_string()),
            Json::BigInteger(number) => Some(number.to_string()),
            Json::Array(_) | Json::Object(_) => {
                return Err(format!("property {name:?} must be a string, but is {}", kind(value)));
            }
        };
        Ok((name.to_string(), text))
    };
    fields.iter().map(to_setting).collect()
}

/// Builds `{"properties":{...}}`, the value of connector and task records.
pub(super) fn properties_value(config: &RawConfig) -> Object {
    let fields = config.iter().fold(Object::new(), |fields, (name, value)| fields.with(name.as_str(), value.clone()));
    Object::new().with("properties", fields)
}

/// Splits `NAME-N` at the last dash, as Java does, because the name itself may contain dashes.
pub(super) fn split_task(key_suffix: &str) -> Result<(String, u32), Reason> {
    let parsed =
        key_suffix.rsplit_once('-').and_then(|(name, number)| Some((name.to_owned(), number.parse::<i32>().ok()?)));
    match parsed {
        Some((name, number @ 0..)) => Ok((name, number.unsigned_abs())),
        _ => Err("the key must end with a dash and the task number".to_owned()),
    }
}

/// Describes the JSON type of a value, for error messages.
pub(super) fn kind(value: &Json) -> &'static str {
    match value {
        Json::Null => "null",
        Json::Boolean(_) => "a boolean",
        Json::Integer(_) | Json::BigInteger(_) => "an integer",
        Json::Fraction(_) => "a floating-point number",
        Json::String(_) => "a string",
        Json::Array(_) => "an array",
        Json::Object(_) => "an object",
    }
}

fn describe(value: Option<&Json>) -> &'static str {
    value.map_or("absent", kind)
}
