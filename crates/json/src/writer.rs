//! Serializes [`Json`] and Connect data exactly like Jackson's UTF-8 generator. The output has no whitespace. Only
//! quotes, backslashes, control characters and characters above U+FFFF are escaped, the last as a surrogate pair.
//! Escapes use upper-case digits (`\u001F`). Numbers use Java's format.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
pub use connect_api::java_text::write_java_long as write_i64;
use connect_api::{FieldMap, Value};

use super::{
    Json, MAX_DEPTH, NameCache, STOP_ABOVE_U_FFFF, first_word, number, plain_prefix_len, plain_prefix_len_in_word,
};

/// The reason that a value cannot be serialized as JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteError {
    /// The value is nested deeper than [`MAX_DEPTH`].
    TooDeep,
    /// A value of this type cannot be serialized without a schema.
    NeedsSchema(&'static str),
}

impl fmt::Display for WriteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WriteError::TooDeep => write!(f, "arrays and objects are nested deeper than {MAX_DEPTH} levels"),
            WriteError::NeedsSchema(kind) => write!(f, "a {kind} cannot be serialized as JSON without a schema"),
        }
    }
}

impl std::error::Error for WriteError {}

impl Json {
    /// Appends the serialized value to `out`.
    pub fn write(&self, out: &mut Vec<u8>) -> Result<(), WriteError> {
        write_json(out, self, 0)
    }

    /// Returns the serialized value.
    pub fn to_bytes(&self) -> Result<Bytes, WriteError> {
        let mut out = Vec::new();
        self.write(&mut out)?;
        Ok(out.into())
    }
}

fn write_json(out: &mut Vec<u8>, json: &Json, depth: usize) -> Result<(), WriteError> {
    match json {
        Json::Null => out.extend_from_slice(b"null"),
        Json::Boolean(flag) => write_bool(out, *flag),
        Json::Integer(number) => write_i64(out, *number),
        Json::BigInteger(number) => out.extend_from_slice(number.to_string().as_bytes()),
        Json::Fraction(text) => out.extend_from_slice(text.as_bytes()),
        Json::String(text) => write_string(out, text),
        Json::Array(items) => write_array(out, depth, items, write_json)?,
        Json::Object(fields) => {
            write_object(out, depth, fields.iter(), |out, (name, value), depth| {
                write_name(out, name);
                write_json(out, value, depth)
            })?;
        }
    }
    Ok(())
}

/// Appends schemaless Connect data in the format used by the JSON converter and the offset store. Bytes become base64.
/// A map becomes an object if all its keys are strings, and an array of pairs otherwise. Structs, decimals and dates
/// require a schema and are rejected.
pub fn write_value(out: &mut Vec<u8>, value: &Value) -> Result<(), WriteError> {
    write_value_at(out, value, 0)
}

/// Like [`write_value`], but uses a name cache to speed up a stream of values with recurring field names.
pub fn write_value_cached(out: &mut Vec<u8>, value: &Value, names: &mut NameCache) -> Result<(), WriteError> {
    write_with(out, value, 0, &mut |out: &mut Vec<u8>, name: &str| names.write(out, name))
}

/// Appends a source partition or offset as an object, preserving the field order.
pub fn write_fields(out: &mut Vec<u8>, fields: &FieldMap) -> Result<(), WriteError> {
    write_object(out, 0, fields.iter(), |out, (name, value), depth| {
        write_name(out, name);
        write_value_at(out, value, depth)
    })
}

/// Like [`write_value`], for a value nested in `depth` containers.
pub fn write_value_at(out: &mut Vec<u8>, value: &Value, depth: usize) -> Result<(), WriteError> {
    write_with(out, value, depth, &mut write_name)
}

fn write_with<N: FnMut(&mut Vec<u8>, &str)>(
    out: &mut Vec<u8>,
    value: &Value,
    depth: usize,
    write_name: &mut N,
) -> Result<(), WriteError> {
    match value {
        Value::Null => out.extend_from_slice(b"null"),
        Value::Boolean(flag) => write_bool(out, *flag),
        Value::Int8(number) => write_i64(out, (*number).into()),
        Value::Int16(number) => write_i64(out, (*number).into()),
        Value::Int32(number) => write_i64(out, (*number).into()),
        Value::Int64(number) => write_i64(out, *number),
        Value::Float32(number) => write_f32(out, *number),
        Value::Float64(number) => write_f64(out, *number),
        Value::String(text) => write_string(out, text),
        Value::Bytes(bytes) => write_base64(out, bytes),
        Value::Array(items) => {
            write_array(out, depth, items.iter(), |out, item, depth| write_with(out, item, depth, write_name))?
        }
        Value::Map(entries) if entries.iter().all(|(key, _)| matches!(key, Value::String(_))) => {
            write_object(out, depth, entries.iter(), |out, (key, value), depth| {
                write_name(out, key.as_str().unwrap_or_default());
                match value {
                    Value::String(text) => write_string(out, text),
                    Value::Int64(number) => write_i64(out, *number),
                    _ => write_with(out, value, depth, write_name)?,
                }
                Ok(())
            })?;
        }
        Value::Map(entries) => write_array(out, depth, entries.iter(), |out, (key, value), depth| {
            write_array(out, depth, [key, value], |out, part, depth| write_with(out, part, depth, write_name))
        })?,
        Value::Struct(_) => return Err(WriteError::NeedsSchema("struct")),
        Value::Decimal(_) => return Err(WriteError::NeedsSchema("decimal")),
        Value::Date(_) | Value::Time(_) | Value::Timestamp(_) => return Err(WriteError::NeedsSchema("date")),
    }
    Ok(())
}

/// Appends an array. `write` appends one element and receives its nesting depth.
pub fn write_array<T, E: From<WriteError>>(
    out: &mut Vec<u8>,
    depth: usize,
    items: impl IntoIterator<Item = T>,
    write: impl FnMut(&mut Vec<u8>, T, usize) -> Result<(), E>,
) -> Result<(), E> {
    write_container(out, depth, *b"[]", items, write)
}

/// Appends an object. `write` appends one field, using [`write_name`] for the name, and receives its nesting depth.
pub fn write_object<T, E: From<WriteError>>(
    out: &mut Vec<u8>,
    depth: usize,
    fields: impl IntoIterator<Item = T>,
    write: impl FnMut(&mut Vec<u8>, T, usize) -> Result<(), E>,
) -> Result<(), E> {
    write_container(out, depth, *b"{}", fields, write)
}

fn write_container<T, E: From<WriteError>>(
    out: &mut Vec<u8>,
    depth: usize,
    [open, close]: [u8; 2],
    items: impl IntoIterator<Item = T>,
    mut write: impl FnMut(&mut Vec<u8>, T, usize) -> Result<(), E>,
) -> Result<(), E> {
    if depth >= MAX_DEPTH {
        return Err(WriteError::TooDeep.into());
    }
    out.push(open);
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write(out, item, depth + 1)?;
    }
    out.push(close);
    Ok(())
}

/// Appends the name of a field and the colon.
pub fn write_name(out: &mut Vec<u8>, name: &str) {
    write_string(out, name);
    out.push(b':');
}

/// Appends `true` or `false`.
pub fn write_bool(out: &mut Vec<u8>, flag: bool) {
    out.extend_from_slice(if flag { b"true" } else { b"false" });
}

/// Appends a double in Java's format. Non-finite numbers are written as strings.
pub fn write_f64(out: &mut Vec<u8>, number: f64) {
    match number.is_finite() {
        true => number::write_double(out, number),
        false => write_string(out, &number::double_text(number)),
    }
}

/// Appends a float in Java's format. Non-finite numbers are written as strings.
pub fn write_f32(out: &mut Vec<u8>, number: f32) {
    let text = number::float_text(number);
    match number.is_finite() {
        true => out.extend_from_slice(text.as_bytes()),
        false => write_string(out, &text),
    }
}

/// Appends bytes as a padded base64 string.
pub fn write_base64(out: &mut Vec<u8>, bytes: &[u8]) {
    let start = out.len() + 1;
    out.push(b'"');
    out.resize(start + bytes.len().div_ceil(3) * 4, b'=');
    // The buffer has exactly the size of the padded base64, so encoding cannot fail.
    let written = STANDARD.encode_slice(bytes, &mut out[start..]).unwrap_or_default();
    out.truncate(start + written);
    out.push(b'"');
}

/// Appends a string with its quotes.
pub fn write_string(out: &mut Vec<u8>, text: &str) {
    let bytes = text.as_bytes();
    // Reserve space for the two quotes, plus eight bytes because the fast paths below append a whole word and then
    // truncate the excess.
    out.reserve(bytes.len() + 10);
    out.push(b'"');
    let content_start = out.len();
    let is_plain = |word| plain_prefix_len_in_word(word, STOP_ABOVE_U_FFFF) == 8;
    match (bytes.first_chunk(), bytes.last_chunk()) {
        // Most strings are short and need no loop. With 8 to 16 bytes, two overlapping words cover the string.
        (Some(first), Some(last)) if bytes.len() <= 16 => {
            if is_plain(u64::from_le_bytes(*first)) && is_plain(u64::from_le_bytes(*last)) {
                out.extend_from_slice(first);
                out.truncate(content_start + bytes.len() - 8);
                out.extend_from_slice(last);
            } else {
                write_escaped(out, text);
            }
        }
        // With fewer than 8 bytes, one padded word covers it.
        (None, _) => {
            let word = first_word(bytes);
            if plain_prefix_len_in_word(word, STOP_ABOVE_U_FFFF) == bytes.len() {
                out.extend_from_slice(&word.to_le_bytes());
                out.truncate(content_start + bytes.len());
            } else {
                write_escaped(out, text);
            }
        }
        _ => write_escaped(out, text),
    }
    out.push(b'"');
}

/// Appends a string of any length, escaping as needed.
fn write_escaped(out: &mut Vec<u8>, text: &str) {
    let mut rest = text;
    loop {
        let plain_len = plain_prefix_len(rest.as_bytes(), STOP_ABOVE_U_FFFF);
        out.extend_from_slice(&rest.as_bytes()[..plain_len]);
        rest = &rest[plain_len..];
        let escaped_len = match rest.as_bytes().first() {
            None => return,
            Some(byte @ 0..0x80) => write_ascii_escape(out, *byte),
            Some(_) => write_surrogates(out, rest),
        };
        rest = &rest[escaped_len..];
    }
}

/// Writes the escape sequence for an ASCII character. Returns the number of input bytes consumed, which is always 1.
fn write_ascii_escape(out: &mut Vec<u8>, byte: u8) -> usize {
    let short = match byte {
        b'"' | b'\\' => byte,
        b'\x08' => b'b',
        b'\t' => b't',
        b'\n' => b'n',
        b'\x0c' => b'f',
        b'\r' => b'r',
        _ => {
            write_unicode_escape(out, byte.into());
            return 1;
        }
    };
    out.extend_from_slice(&[b'\\', short]);
    1
}

/// Writes the first character of `text`, which is above U+FFFF, as an escaped surrogate pair. Returns its length in
/// bytes.
fn write_surrogates(out: &mut Vec<u8>, text: &str) -> usize {
    let Some(char) = text.chars().next() else { return 0 };
    for unit in char.encode_utf16(&mut [0; 2]) {
        write_unicode_escape(out, *unit);
    }
    char.len_utf8()
}

fn write_unicode_escape(out: &mut Vec<u8>, unit: u16) {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    let digit = |shift: u16| DIGITS[usize::from(unit >> shift & 0xf)];
    out.extend_from_slice(&[b'\\', b'u', digit(12), digit(8), digit(4), digit(0)]);
}
