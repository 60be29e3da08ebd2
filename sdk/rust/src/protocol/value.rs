//! Encodes and decodes values. A value is a tag byte followed by its content, and all numbers are little-endian.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use connect_api::{ByteString, ConnectError, Decimal, Remedy, Result, SchemaRef, Value};

use super::conform::conform_fields;
use super::schema_table::SchemaTable;
use super::{DEPTH_MAX, malformed};

pub(super) const NULL: u8 = 0;
const FALSE: u8 = 1;
const TRUE: u8 = 2;
const INT8: u8 = 3;
const INT16: u8 = 4;
const INT32: u8 = 5;
pub(super) const INT64: u8 = 6;
const FLOAT32: u8 = 7;
const FLOAT64: u8 = 8;
pub(super) const STRING: u8 = 9;
const BYTES: u8 = 10;
const ARRAY: u8 = 11;
const MAP: u8 = 12;
pub(super) const STRUCT: u8 = 13;
const DECIMAL: u8 = 14;
const DATE: u8 = 15;
const TIME: u8 = 16;
const TIMESTAMP: u8 = 17;

/// The most elements that are allocated before they have been read.
const RESERVED_ELEMENTS_MAX: usize = 64;

/// Returns the depth of a container's elements.
pub(super) fn deeper(depth: usize) -> Result<usize> {
    if depth >= DEPTH_MAX {
        return Err(too_deep());
    }
    Ok(depth + 1)
}

#[cold]
fn too_deep() -> ConnectError {
    let message = format!("a value or schema is nested more than {DEPTH_MAX} levels deep");

    ConnectError::data(message).with_remedy(Remedy::Unknown)
}

#[derive(Default)]
pub(super) struct Writer {
    pub out: Vec<u8>,
    pub schemas: SchemaTable,
}

impl Writer {
    /// Writes a length or an index. One that does not fit belongs to a body that is too large to be sent.
    #[inline]
    pub fn length(&mut self, length: usize) {
        self.out.extend_from_slice(&(length as u32).to_le_bytes());
    }

    pub fn sized(&mut self, bytes: &[u8]) {
        self.length(bytes.len());
        self.out.extend_from_slice(bytes);
    }

    #[inline]
    pub fn tagged(&mut self, tag: u8, content: &[u8]) {
        self.out.push(tag);
        self.out.extend_from_slice(content);
    }

    fn tagged_length(&mut self, tag: u8, length: usize) {
        self.out.push(tag);
        self.length(length);
    }

    pub fn tagged_sized(&mut self, tag: u8, bytes: &[u8]) {
        self.out.push(tag);
        self.sized(bytes);
    }

    pub fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        match value {
            Value::Null => self.out.push(NULL),
            Value::Boolean(value) => self.out.push(if *value { TRUE } else { FALSE }),
            Value::Int8(number) => self.tagged(INT8, &number.to_le_bytes()),
            Value::Int16(number) => self.tagged(INT16, &number.to_le_bytes()),
            Value::Int32(number) => self.tagged(INT32, &number.to_le_bytes()),
            Value::Int64(number) => self.tagged(INT64, &number.to_le_bytes()),
            Value::Float32(number) => self.tagged(FLOAT32, &number.to_le_bytes()),
            Value::Float64(number) => self.tagged(FLOAT64, &number.to_le_bytes()),
            Value::String(text) => self.tagged_sized(STRING, text.as_bytes()),
            Value::Bytes(bytes) => self.tagged_sized(BYTES, bytes),
            Value::Date(days) => self.tagged(DATE, &days.to_le_bytes()),
            Value::Time(ms) => self.tagged(TIME, &ms.to_le_bytes()),
            Value::Timestamp(ms) => self.tagged(TIMESTAMP, &ms.to_le_bytes()),
            Value::Decimal(decimal) => {
                self.tagged(DECIMAL, &decimal.scale.to_le_bytes());
                self.sized(&decimal.to_bytes());
            }
            Value::Array(elements) => {
                self.tagged_length(ARRAY, elements.len());
                self.values(elements.iter(), depth)?;
            }
            Value::Map(entries) => {
                self.tagged_length(MAP, entries.len());
                self.values(entries.iter().flat_map(|(key, value)| [key, value]), depth)?;
            }
            Value::Struct(fields) => {
                let schema = self.schema_index(fields.schema(), depth)?;
                self.tagged_length(STRUCT, schema);
                self.values(fields.values().iter(), depth)?;
            }
        }
        Ok(())
    }

    fn values<'a>(&mut self, mut elements: impl Iterator<Item = &'a Value>, depth: usize) -> Result<()> {
        let depth = deeper(depth)?;
        elements.try_for_each(|element| self.value(element, depth))
    }
}

pub(super) struct Reader<'a> {
    pub input: Bytes,
    pub schemas: &'a [SchemaRef],
}

fn truncated() -> ConnectError {
    malformed("the body ends too early")
}

pub(super) fn to_text(bytes: Bytes) -> Result<ByteString> {
    ByteString::try_from(bytes).map_err(|_| malformed("a string is not UTF-8"))
}

impl Reader<'_> {
    fn fixed<const N: usize>(&mut self) -> Result<[u8; N]> {
        let bytes = *self.input.first_chunk().ok_or_else(truncated)?;
        self.input.advance(N);
        Ok(bytes)
    }

    pub fn byte(&mut self) -> Result<u8> {
        self.fixed().map(u8::from_le_bytes)
    }

    pub fn length(&mut self) -> Result<usize> {
        Ok(u32::from_le_bytes(self.fixed()?) as usize)
    }

    pub fn bytes(&mut self, length: usize) -> Result<Bytes> {
        if length > self.input.len() {
            return Err(truncated());
        }
        Ok(self.input.split_to(length))
    }

    pub fn sized(&mut self) -> Result<Bytes> {
        let length = self.length()?;
        self.bytes(length)
    }

    pub fn text(&mut self) -> Result<ByteString> {
        to_text(self.sized()?)
    }

    pub fn value(&mut self, depth: usize) -> Result<Value> {
        Ok(match self.byte()? {
            NULL => Value::Null,
            FALSE => Value::Boolean(false),
            TRUE => Value::Boolean(true),
            INT8 => Value::Int8(i8::from_le_bytes(self.fixed()?)),
            INT16 => Value::Int16(i16::from_le_bytes(self.fixed()?)),
            INT32 => Value::Int32(i32::from_le_bytes(self.fixed()?)),
            INT64 => Value::Int64(i64::from_le_bytes(self.fixed()?)),
            FLOAT32 => Value::Float32(f32::from_le_bytes(self.fixed()?)),
            FLOAT64 => Value::Float64(f64::from_le_bytes(self.fixed()?)),
            STRING => Value::String(self.text()?),
            BYTES => Value::Bytes(self.sized()?),
            DATE => Value::Date(i32::from_le_bytes(self.fixed()?)),
            TIME => Value::Time(i32::from_le_bytes(self.fixed()?)),
            TIMESTAMP => Value::Timestamp(i64::from_le_bytes(self.fixed()?)),
            DECIMAL => {
                let scale = i32::from_le_bytes(self.fixed()?);
                Decimal::from_bytes(&self.sized()?, scale)?.into()
            }
            tag => return self.container(tag, deeper(depth)?),
        })
    }

    fn container(&mut self, tag: u8, depth: usize) -> Result<Value> {
        if !matches!(tag, ARRAY | MAP | STRUCT) {
            return Err(malformed(format_args!("{tag} is not the tag of a value")));
        }
        let number = self.length()?;

        match tag {
            ARRAY => Ok(self.values(number, depth)?.into()),
            MAP => {
                let mut entries = Vec::with_capacity(number.min(RESERVED_ELEMENTS_MAX));
                for _ in 0..number {
                    entries.push((self.value(depth)?, self.value(depth)?));
                }
                Ok(Value::Map(Arc::new(entries)))
            }
            _ => {
                let schema = schema_at(self.schemas, number)?;
                let values = self.values(schema.fields().len(), depth)?;
                conform_fields(schema, values)
            }
        }
    }

    pub fn values(&mut self, count: usize, depth: usize) -> Result<Vec<Value>> {
        let mut values = Vec::with_capacity(count.min(RESERVED_ELEMENTS_MAX));
        for _ in 0..count {
            values.push(self.value(depth)?);
        }
        Ok(values)
    }
}

pub(super) fn schema_at(schemas: &[SchemaRef], index: usize) -> Result<SchemaRef> {
    schemas.get(index).cloned().ok_or_else(|| malformed(format_args!("the table has no schema {index}")))
}

/// Returns the schema that a value refers to by its index, or `None` for null.
#[inline]
pub(super) fn optional_schema(schemas: &[SchemaRef], index: &Value) -> Result<Option<SchemaRef>> {
    optional_integer(index)?.map(|index| schema_at(schemas, index)).transpose()
}

#[inline]
pub(super) fn optional_integer<T: TryFrom<i64>>(value: &Value) -> Result<Option<T>> {
    if value.is_null() {
        return Ok(None);
    }

    let number = value.as_i64().ok_or_else(|| unexpected("an integer", value))?;
    T::try_from(number).map(Some).map_err(|_| malformed(format_args!("{number} is out of range")))
}

#[inline]
pub(super) fn into_text(value: Value) -> Result<ByteString> {
    match value {
        Value::String(text) => Ok(text),
        other => Err(unexpected("a string", &other)),
    }
}

pub(super) fn elements(value: &Value) -> Result<&[Value]> {
    match value {
        Value::Array(elements) => Ok(elements),
        other => Err(unexpected("an array", other)),
    }
}

pub(super) fn entries(value: &Value) -> Result<&[(Value, Value)]> {
    match value {
        Value::Map(entries) => Ok(entries),
        other => Err(unexpected("a map", other)),
    }
}

#[cold]
pub(super) fn unexpected(expected: &str, found: &Value) -> ConnectError {
    malformed(format_args!("expected {expected}, but found {}", found.type_name()))
}
