//! Writes and reads single values. Each has a tag, so a value that does not suit its schema is noticed.

use connect_api::{Decimal, SchemaRef, Struct, Value};

use super::DEPTH_MAX;
use super::input::{Fault, Input, put_bytes, put_signed, put_unsigned};

const NULL: u8 = 0;
const FALSE: u8 = 1;
const TRUE: u8 = 2;
const INT8: u8 = 3;
const INT16: u8 = 4;
const INT32: u8 = 5;
const INT64: u8 = 6;
const FLOAT32: u8 = 7;
const FLOAT64: u8 = 8;
const STRING: u8 = 9;
const BYTES: u8 = 10;
const ARRAY: u8 = 11;
const MAP: u8 = 12;
const STRUCT: u8 = 13;
const DECIMAL: u8 = 14;
const DATE: u8 = 15;
const TIME: u8 = 16;
const TIMESTAMP: u8 = 17;

/// Appends the cells of a row.
pub struct CellWriter<'a> {
    out: &'a mut Vec<u8>,
    /// The index of the first cell in `out`.
    start: usize,
    count: usize,
}

impl<'a> CellWriter<'a> {
    #[inline]
    pub(super) fn new(out: &'a mut Vec<u8>) -> CellWriter<'a> {
        CellWriter { start: out.len(), out, count: 0 }
    }

    /// Returns the size of the row's cells so far.
    #[inline]
    pub fn byte_count(&self) -> usize {
        self.out.len() - self.start
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Appends a string without building a [`Value`].
    #[inline]
    pub fn push_text(&mut self, text: &str) {
        self.count += 1;
        self.out.push(STRING);
        put_bytes(self.out, text.as_bytes());
    }

    #[inline]
    pub fn push(&mut self, value: &Value) {
        self.count += 1;
        put_value(self.out, value);
    }
}

pub(super) fn put_value(out: &mut Vec<u8>, value: &Value) {
    match value {
        Value::Null => out.push(NULL),
        Value::Boolean(is_true) => out.push(if *is_true { TRUE } else { FALSE }),
        Value::Int8(number) => put_integer(out, INT8, *number),
        Value::Int16(number) => put_integer(out, INT16, *number),
        Value::Int32(number) => put_integer(out, INT32, *number),
        Value::Int64(number) => put_integer(out, INT64, *number),
        Value::Date(days) => put_integer(out, DATE, *days),
        Value::Time(millis) => put_integer(out, TIME, *millis),
        Value::Timestamp(millis) => put_integer(out, TIMESTAMP, *millis),
        Value::Float32(number) => {
            out.push(FLOAT32);
            out.extend_from_slice(&number.to_le_bytes());
        }
        Value::Float64(number) => {
            out.push(FLOAT64);
            out.extend_from_slice(&number.to_le_bytes());
        }
        Value::String(text) => {
            out.push(STRING);
            put_bytes(out, text.as_bytes());
        }
        Value::Bytes(bytes) => {
            out.push(BYTES);
            put_bytes(out, bytes);
        }
        Value::Decimal(number) => {
            put_integer(out, DECIMAL, number.scale);
            put_bytes(out, &number.to_bytes());
        }
        Value::Array(elements) => {
            out.push(ARRAY);
            put_unsigned(out, elements.len() as u64);
            elements.iter().for_each(|element| put_value(out, element));
        }
        Value::Map(entries) => {
            out.push(MAP);
            put_unsigned(out, entries.len() as u64);
            entries.iter().flat_map(|(key, value)| [key, value]).for_each(|part| put_value(out, part));
        }
        Value::Struct(fields) => {
            out.push(STRUCT);
            fields.values().iter().for_each(|field| put_value(out, field));
        }
    }
}

#[inline]
fn put_integer(out: &mut Vec<u8>, tag: u8, number: impl Into<i64>) {
    out.push(tag);
    put_signed(out, number.into());
}

/// Appends one value for each field of a struct schema.
#[inline]
pub(super) fn read_fields(input: &mut Input<'_>, schema: &SchemaRef, values: &mut Vec<Value>) -> Result<(), Fault> {
    for field in schema.fields() {
        let value = read_value(input, Some(&field.schema), 0)?;

        let is_valid = match value {
            Value::Null => field.schema.is_optional() || field.schema.default_value().is_some(),
            _ => field.schema.validate(&value).is_ok(),
        };
        if !is_valid {
            return Err(MISMATCH);
        }

        values.push(value);
    }
    Ok(())
}

const MISMATCH: Fault = "a value does not match its schema";

/// Only a struct needs its schema. The caller validates the value.
#[inline]
pub(super) fn read_value(input: &mut Input<'_>, schema: Option<&SchemaRef>, depth: usize) -> Result<Value, Fault> {
    Ok(match input.byte()? {
        NULL => Value::Null,
        FALSE => Value::Boolean(false),
        TRUE => Value::Boolean(true),
        INT8 => Value::Int8(input.signed()?),
        INT16 => Value::Int16(input.signed()?),
        INT32 => Value::Int32(input.signed()?),
        INT64 => Value::Int64(input.signed()?),
        DATE => Value::Date(input.signed()?),
        TIME => Value::Time(input.signed()?),
        TIMESTAMP => Value::Timestamp(input.signed()?),
        FLOAT32 => Value::Float32(f32::from_le_bytes(input.array()?)),
        FLOAT64 => Value::Float64(f64::from_le_bytes(input.array()?)),
        STRING => Value::String(input.text()?),
        BYTES => Value::Bytes(input.bytes()?),
        DECIMAL => {
            let scale = input.signed()?;
            Decimal::from_bytes(input.slice()?, scale).map_err(|_| "a decimal has no digits")?.into()
        }
        tag => read_nested(input, tag, schema, depth + 1)?,
    })
}

#[inline(never)]
fn read_nested(input: &mut Input<'_>, tag: u8, schema: Option<&SchemaRef>, depth: usize) -> Result<Value, Fault> {
    if depth > DEPTH_MAX {
        return Err("a value is nested too deeply");
    }

    let keys = schema.and_then(|schema| schema.key_schema());
    let elements = schema.and_then(|schema| schema.value_schema());

    match tag {
        ARRAY => {
            let elements = (0..input.count()?).map(|_| read_value(input, elements, depth));
            Ok(elements.collect::<Result<Vec<_>, Fault>>()?.into())
        }
        MAP => {
            let count = input.count()?;
            let entries =
                (0..count).map(|_| Ok((read_value(input, keys, depth)?, read_value(input, elements, depth)?)));
            Ok(entries.collect::<Result<Vec<_>, Fault>>()?.into())
        }
        STRUCT => {
            let schema = schema.ok_or(MISMATCH)?;
            let fields = schema.fields().iter().map(|field| read_value(input, Some(&field.schema), depth));
            let values = fields.collect::<Result<_, Fault>>()?;

            Struct::from_values(schema.clone(), values).map(Value::from).map_err(|_| MISMATCH)
        }
        _ => Err("a value has an unknown tag"),
    }
}
