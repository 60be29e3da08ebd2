//! Encodes Connect values as JSON, directly into the output buffer. An [`Encoder`] is built once per schema.

use connect_api::schema::logical;
use connect_api::{ByteString, ConnectError, Result, Schema, SchemaRef, Value};
use connect_json::WriteError;
use connect_json::writer::{write_array, write_name, write_object, write_value_at};
use serde_json::value::RawValue;

use super::names::{KEY, VALUE};
use super::read::rescale;

/// Encodes a value as JSON.
#[derive(Debug)]
pub struct Encoder {
    pub kind: EncoderKind,
    /// Whether the value may be null.
    pub optional: bool,
    /// The value that replaces null.
    pub default: Value,
}

/// The JSON representation of a value.
#[derive(Debug)]
pub enum EncoderKind {
    /// Schemaless data.
    Schemaless,
    /// A string, number or other scalar.
    Scalar(SchemaRef),
    /// A Decimal as a number.
    Number,
    /// A Decimal in base64, with the scale of the selected schema.
    Rescaled(i32),
    /// A string that contains JSON text, which is embedded as JSON.
    JsonText,
    Array(Box<Encoder>),
    /// A map written as an object.
    Map(Box<Encoder>),
    /// A map written as an array of key-value objects.
    Entries(Box<[Encoder; 2]>),
    /// A struct written as an object.
    Struct(SchemaRef, Vec<FieldEncoder>),
    /// A union struct, written as the value of the one field that is set.
    OneOf(Vec<Encoder>),
}

/// Encodes a struct field as an object property.
#[derive(Debug)]
pub struct FieldEncoder {
    pub name: ByteString,
    pub encoder: Encoder,
    /// Whether the property is omitted if its value is null.
    pub omit_if_null: bool,
}

/// An error from encoding a value as JSON.
pub struct EncodeError(ConnectError);

impl From<WriteError> for EncodeError {
    fn from(error: WriteError) -> Self {
        EncodeError(ConnectError::data("cannot serialize the value as JSON").caused_by(error))
    }
}

impl From<ConnectError> for EncodeError {
    fn from(error: ConnectError) -> Self {
        EncodeError(error)
    }
}

impl From<EncodeError> for ConnectError {
    fn from(EncodeError(error): EncodeError) -> Self {
        error
    }
}

impl Encoder {
    /// Returns the encoder for schemaless data.
    pub fn schemaless() -> Encoder {
        Encoder { kind: EncoderKind::Schemaless, optional: true, default: Value::Null }
    }

    /// Appends a value as JSON. `depth` is the number of enclosing arrays and objects.
    pub fn write(&self, out: &mut Vec<u8>, value: &Value, depth: usize) -> std::result::Result<(), EncodeError> {
        let value = if value.is_null() { &self.default } else { value };
        match (&self.kind, value) {
            (_, Value::Null) => self.write_null(out)?,
            (EncoderKind::Schemaless, value) => write_value_at(out, value, depth)?,
            (EncoderKind::Scalar(schema), value) => write_scalar(out, schema, value, depth)?,
            (EncoderKind::Number, Value::Decimal(number)) => out.extend_from_slice(number.to_string().as_bytes()),
            (EncoderKind::Rescaled(scale), Value::Decimal(number)) => {
                write_value_at(out, &Value::Bytes(rescale(number, *scale)?.to_bytes()), depth)?;
            }
            (EncoderKind::JsonText, Value::String(text)) => write_json_text(out, text)?,
            (EncoderKind::Array(items), Value::Array(elements)) => {
                write_array(out, depth, elements.iter(), |out, element, depth| items.write(out, element, depth))?;
            }
            (EncoderKind::Map(values), Value::Map(entries)) => {
                write_object(out, depth, entries.iter(), |out, (key, value), depth| {
                    write_name(out, key.as_str().ok_or_else(|| type_mismatch("a string key", key))?);
                    values.write(out, value, depth)
                })?;
            }
            (EncoderKind::Entries(encoders), Value::Map(entries)) => {
                write_array(out, depth, entries.iter(), |out, (key, value), depth| {
                    let parts = [(KEY, &encoders[0], key), (VALUE, &encoders[1], value)];
                    write_object(out, depth, parts, |out, (name, encoder, value), depth| {
                        write_name(out, name);
                        encoder.write(out, value, depth)
                    })
                })?;
            }
            (EncoderKind::Struct(schema, fields), Value::Struct(data)) if data.schema() == schema => {
                let is_written = |(field, value): &(&FieldEncoder, &Value)| {
                    !(field.omit_if_null && value.is_null() && field.encoder.default.is_null())
                };
                write_object(
                    out,
                    depth,
                    fields.iter().zip(data.values()).filter(is_written),
                    |out, (field, value), depth| {
                        write_name(out, &field.name);
                        field.encoder.write(out, value, depth).map_err(|error| with_field_name(&field.name, error))
                    },
                )?;
            }
            (EncoderKind::OneOf(encoders), Value::Struct(data)) => {
                let mut non_null_members = data.values().iter().zip(encoders).filter(|(value, _)| !value.is_null());
                match (non_null_members.next(), non_null_members.next()) {
                    (Some((value, encoder)), None) => encoder.write(out, value, depth)?,
                    (None, _) => self.write_null(out)?,
                    _ => {
                        return Err(
                            ConnectError::data("a union has several fields set; only one can be written").into()
                        );
                    }
                }
            }
            (kind, value) => return Err(type_mismatch(kind.name(), value).into()),
        }
        Ok(())
    }

    fn write_null(&self, out: &mut Vec<u8>) -> Result<()> {
        if !self.optional {
            return Err(ConnectError::data("a value is null, but its schema is not optional"));
        }
        out.extend_from_slice(b"null");
        Ok(())
    }
}

impl EncoderKind {
    fn name(&self) -> &'static str {
        match self {
            EncoderKind::Schemaless | EncoderKind::Scalar(_) => "a value",
            EncoderKind::Number | EncoderKind::Rescaled(_) => "a Decimal",
            EncoderKind::JsonText => "JSON text",
            EncoderKind::Array(_) => "an array",
            EncoderKind::Map(_) | EncoderKind::Entries(_) => "a map",
            EncoderKind::Struct(..) | EncoderKind::OneOf(_) => "a struct with the same schema",
        }
    }
}

fn write_scalar(
    out: &mut Vec<u8>,
    schema: &Schema,
    value: &Value,
    depth: usize,
) -> std::result::Result<(), EncodeError> {
    schema.validate(value)?;
    let Some(logical) = schema.logical() else { return Ok(write_value_at(out, value, depth)?) };
    // The original error is discarded because it contains the value, and record data must not be logged.
    let physical = logical::to_physical(schema, value).map_err(|_| {
        ConnectError::data(format!(
            "invalid {logical:?} value: a Decimal must have the scale of its schema, a Date must have no time of \
             day, and a Time must be within one day"
        ))
    })?;
    Ok(write_value_at(out, &physical, depth)?)
}

/// Appends JSON text after checking its syntax. The text is copied verbatim, so that numbers keep every digit.
fn write_json_text(out: &mut Vec<u8>, text: &str) -> Result<()> {
    // Use `serde_json`, because `connect_json` ignores anything after the first value. Parsing a `RawValue` is not
    // recursive, so deep nesting is safe.
    let json = serde_json::from_str::<&RawValue>(text).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        ConnectError::data(format!("the string must hold JSON text, but is invalid at line {line}, column {column}"))
    })?;
    out.extend_from_slice(json.get().as_bytes());
    Ok(())
}

fn with_field_name(name: &str, EncodeError(error): EncodeError) -> EncodeError {
    EncodeError(ConnectError::data(format!("field '{name}': {error}")))
}

fn type_mismatch(expected: &str, found: &Value) -> ConnectError {
    ConnectError::data(format!("expected {expected} according to the schema, but the value is {}", found.type_name()))
}
