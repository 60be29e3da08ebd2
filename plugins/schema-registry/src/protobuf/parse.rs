//! Parses a schema (proto2 or proto3) into the definitions that affect data. Type names are not resolved here.
//!
//! Services, extensions, reserved numbers and most options do not affect data and are skipped.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_api::{ConnectError, Result};
use prost::Message as _;

use super::descriptor;
use super::types::MAX_DEPTH;

/// The maximum length of a schema in bytes. Its syntax tree temporarily uses several times as much memory.
const MAX_TEXT_BYTES: usize = 4 * 1024 * 1024;
/// The highest valid field number.
pub const MAX_FIELD_NUMBER: u32 = (1 << 29) - 1;
/// The error message for a schema that uses editions.
pub const EDITIONS_UNSUPPORTED: &str = "editions are not supported; use proto2 or proto3 syntax";

/// A parsed `.proto` file.
#[derive(Debug, Default)]
pub struct File {
    /// `false` for proto2.
    pub is_proto3: bool,
    pub package: String,
    pub imports: Vec<String>,
    /// The top-level messages.
    pub messages: Vec<Message>,
    /// The top-level enums.
    pub enums: Vec<Enum>,
}

/// A message definition.
#[derive(Debug, Default)]
pub struct Message {
    /// The simple name, without the package.
    pub name: String,
    /// The nested messages.
    pub messages: Vec<Message>,
    /// The nested enums.
    pub enums: Vec<Enum>,
    /// The names of its oneofs.
    pub oneofs: Vec<String>,
    /// All fields, including oneof members.
    pub fields: Vec<Field>,
    /// Whether the Protobuf compiler generated this message for the entries of a `map` field.
    pub is_generated_entry: bool,
}

/// An enum definition.
#[derive(Debug)]
pub struct Enum {
    /// The simple name, without the package.
    pub name: String,
    /// The name and number of each symbol.
    pub symbols: Vec<(String, i32)>,
}

/// A field of a message.
#[derive(Debug)]
pub struct Field {
    pub name: String,
    pub number: u32,
    pub label: Label,
    pub kind: TypeRef,
    /// The index of the field's oneof.
    pub oneof: Option<usize>,
    /// The declared default, as written in the schema.
    pub default: Option<Vec<u8>>,
    /// The parameters in Confluent's `field_meta`.
    pub params: Vec<(String, String)>,
}

/// The cardinality label of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Label {
    /// The field has no label.
    None,
    Optional,
    Required,
    Repeated,
}

/// An unresolved field type.
#[derive(Debug, PartialEq, Eq)]
pub enum TypeRef {
    /// A scalar, message or enum name.
    Type(String),
    /// The key and value types of a map.
    Map(String, String),
}

/// Parses a schema, which is either `.proto` text or a base64-encoded descriptor.
pub fn parse(text: &str) -> Result<File> {
    if text.len() > MAX_TEXT_BYTES {
        return Err(invalid_schema(format!("it is longer than {MAX_TEXT_BYTES} bytes")));
    }
    // `.proto` text is never valid base64, because it contains spaces or semicolons.
    if let Ok(encoded) = STANDARD.decode(text.trim()) {
        return descriptor::file(encoded.into());
    }

    let mut parsed = protox_parse::parse("schema", text.trim_start_matches('\u{feff}')).map_err(|error| {
        // The message may quote a string of any length.
        invalid_schema(format_args!("{:.300}", error.to_string()))
    })?;
    parsed.source_code_info = None;

    let mut file = descriptor::file(parsed.encode_to_vec().into())?;
    file.messages.iter_mut().for_each(restore_maps);
    Ok(file)
}

/// Replaces the generated entry messages with the `map` fields of the text. Confluent's serializer numbers the nested
/// messages of a text without them.
fn restore_maps(message: &mut Message) {
    for entry in message.messages.extract_if(.., |nested| nested.is_generated_entry) {
        let [Field { kind: TypeRef::Type(key), .. }, Field { kind: TypeRef::Type(value), .. }] = &entry.fields[..]
        else {
            continue;
        };
        let entry_type = TypeRef::Type(entry.name);

        if let Some(field) = message.fields.iter_mut().find(|field| field.kind == entry_type) {
            (field.kind, field.label) = (TypeRef::Map(key.clone(), value.clone()), Label::None);
        }
    }

    message.messages.iter_mut().for_each(restore_maps);
}

/// Parses a decimal, hexadecimal (`0x`) or octal (leading `0`) integer literal of up to 64 bits plus a sign.
pub fn integer(text: &str) -> Option<i128> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |digits| (-1, digits));
    let hexadecimal = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X"));
    let number = match (hexadecimal, text.strip_prefix('0')) {
        (Some(digits), _) => u64::from_str_radix(digits, 16),
        (None, Some(digits)) if !digits.is_empty() => u64::from_str_radix(digits, 8),
        _ => text.parse(),
    };
    number.ok().map(|number| sign * i128::from(number))
}

/// Validates a field number.
pub fn field_number(field: &str, number: i128) -> Result<u32> {
    let number = u32::try_from(number).ok().filter(|number| (1..=MAX_FIELD_NUMBER).contains(number));
    number.ok_or_else(|| invalid_schema(format!("invalid number for field '{field}'")))
}

/// Rejects messages that are nested too deeply.
pub fn check_depth(depth: usize) -> Result<()> {
    match depth < MAX_DEPTH {
        true => Ok(()),
        false => Err(invalid_schema(format!("messages are nested deeper than {MAX_DEPTH} levels"))),
    }
}

/// Returns the error for a schema that contains a group.
pub fn unsupported_group(name: &str) -> ConnectError {
    invalid_schema(format!("{name} is a group, which is deprecated and not supported; use a message instead"))
}

/// Returns the error for an invalid schema.
pub fn invalid_schema(reason: impl fmt::Display) -> ConnectError {
    ConnectError::data(format!("the Protobuf schema cannot be used: {reason}"))
}

/// Resolves the escape sequences in the content of a string literal.
pub fn unescaped(mut text: &str) -> Vec<u8> {
    let mut out = Vec::new();
    while let Some((before, escape)) = text.split_once('\\') {
        out.extend_from_slice(before.as_bytes());
        text = &escape[append_escape_sequence(escape, &mut out).unwrap_or(0)..];
    }
    out.extend_from_slice(text.as_bytes());
    out
}

/// Appends the value of the escape sequence that follows a backslash, and returns the sequence's length.
fn append_escape_sequence(text: &str, out: &mut Vec<u8>) -> Option<usize> {
    // Returns the number that starts at `from`, and the position of its end.
    let digits = |from: usize, max_digits: usize, radix: u32| {
        let count = text[from..].chars().take(max_digits).take_while(|digit| digit.is_digit(radix)).count();
        (u32::from_str_radix(&text[from..from + count], radix).unwrap_or(0), from + count)
    };
    let first = text.chars().next()?;
    let (character, length) = match first {
        'x' | 'X' | '0'..='7' => {
            // Up to three octal digits, or `x` and up to two hexadecimal digits.
            let (byte, length) = if first.is_ascii_digit() { digits(0, 3, 8) } else { digits(1, 2, 16) };
            out.push(byte as u8);
            return Some(length);
        }
        'u' | 'U' => {
            let (code, length) = digits(1, if first == 'u' { 4 } else { 8 }, 16);
            (char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER), length)
        }
        'n' => ('\n', 1),
        'r' => ('\r', 1),
        't' => ('\t', 1),
        'a' => ('\x07', 1),
        'b' => ('\x08', 1),
        'f' => ('\x0c', 1),
        'v' => ('\x0b', 1),
        other => (other, other.len_utf8()),
    };
    out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    Some(length)
}
