//! Decodes Avro bytes directly into Connect values. A [`Decoder`] is built once per schema.

use std::sync::Arc;

use connect_api::{ConnectError, Decimal, Result, SchemaRef, Struct, Value};

use super::input::{Input, with_field_name};
use super::json_text;
use super::schema::{AvroType, Document, MAX_DEPTH, Symbols};
use crate::maps::dedup_keys;

/// Extra capacity reserved in each struct for fields that transformations may add.
const SPARE_FIELDS: usize = 4;
const DAY_MS: i32 = 24 * 60 * 60 * 1000;

/// Decodes a value of one Avro type.
#[derive(Debug)]
pub enum Decoder {
    /// Always null.
    Null,
    Boolean,
    Int8,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    String,
    Bytes,
    /// BYTES of a fixed size.
    Fixed(usize),
    Date,
    Time,
    Timestamp,
    /// A decimal with its scale and, for a `fixed`, its size in bytes.
    Decimal(i32, Option<usize>),
    /// STRING: one of these symbols.
    Enum(Arc<Symbols>),
    Array(Box<Decoder>),
    /// MAP with string keys.
    Map(Box<Decoder>),
    /// MAP stored as an array of entry records: the key and value decoders, and whether the key comes first.
    Entries(Box<[Decoder; 2]>, bool),
    Struct(Vec<Decoder>),
    Union(Vec<Branch>),
    /// Schemaless data.
    Schemaless,
    /// STRING: a value of this recursive type as JSON text.
    Json(Arc<Document>, Arc<AvroType>),
}

/// Decodes one branch, or alternative type, of a union.
#[derive(Debug)]
pub enum Branch {
    Null,
    /// The branch is decoded as the value itself.
    Direct(Decoder),
    /// The branch is decoded into the field with this index in the struct that represents the union.
    Field(usize, Decoder),
}

impl Decoder {
    /// Decodes a whole record. Confluent's wire format omits the length prefix of top-level `bytes`.
    pub fn decode_record(&self, schema: Option<&SchemaRef>, input: &mut Input) -> Result<Value> {
        let value = match self {
            Decoder::Bytes => input.rest().into(),
            Decoder::Decimal(scale, None) => Decimal::from_bytes(&input.rest(), *scale)?.into(),
            _ => self.read(schema, input)?,
        };
        input.finish();
        Ok(value)
    }

    /// Reads one value in Avro's standard encoding.
    pub fn read(&self, schema: Option<&SchemaRef>, input: &mut Input) -> Result<Value> {
        let mut value = Value::Null;
        self.read_into(&mut value, schema, input)?;
        Ok(value)
    }

    /// Decodes a value directly into `slot`, which must be null. Returning the value instead would stall the CPU,
    /// because it would be written in parts and immediately copied as a whole.
    fn read_into(&self, slot: &mut Value, schema: Option<&SchemaRef>, input: &mut Input) -> Result<()> {
        match self {
            Decoder::Null => {}
            Decoder::Boolean => init_slot(slot, Value::Boolean(input.boolean()?)),
            Decoder::Int8 => init_slot(slot, Value::Int8(narrow(input.int()?, "int8")?)),
            Decoder::Int16 => init_slot(slot, Value::Int16(narrow(input.int()?, "int16")?)),
            Decoder::Int32 => init_slot(slot, Value::Int32(input.int()?)),
            Decoder::Int64 => init_slot(slot, Value::Int64(input.long()?)),
            Decoder::Float32 => init_slot(slot, Value::Float32(f32::from_le_bytes(input.array()?))),
            Decoder::Float64 => init_slot(slot, Value::Float64(f64::from_le_bytes(input.array()?))),
            Decoder::String => init_slot(slot, Value::String(input.string()?)),
            Decoder::Bytes => init_slot(slot, Value::Bytes(input.length_prefixed()?)),
            Decoder::Fixed(size) => init_slot(slot, Value::Bytes(input.take(*size)?)),
            Decoder::Date => init_slot(slot, Value::Date(input.int()?)),
            Decoder::Time => match input.int()? {
                millis @ 0..=DAY_MS => init_slot(slot, Value::Time(millis)),
                _ => return Err(ConnectError::data("a Time value is outside the range of one day")),
            },
            Decoder::Timestamp => init_slot(slot, Value::Timestamp(input.long()?)),
            Decoder::Decimal(scale, size) => {
                init_slot(slot, Decimal::from_bytes(&input.bytes_or_fixed(*size)?, *scale)?.into())
            }
            Decoder::Enum(symbols) => init_slot(slot, Value::String(input.symbol(&symbols.list)?.clone())),
            Decoder::Array(decoder) => {
                let items = schema.and_then(|schema| schema.value_schema());
                init_slot(slot, input.blocks(|input| decoder.read(items, input))?.into());
            }
            Decoder::Map(decoder) => {
                let values = schema.and_then(|schema| schema.value_schema());
                let entries =
                    input.blocks(|input| Ok((Value::String(input.string()?), decoder.read(values, input)?)))?;
                init_slot(slot, dedup_keys(entries).into());
            }
            Decoder::Entries(decoders, key_first) => init_slot(slot, entries(decoders, *key_first, schema, input)?),
            Decoder::Struct(decoders) => {
                let schema = schema.ok_or_else(missing_schema)?;
                let mut values = Vec::with_capacity(decoders.len() + SPARE_FIELDS);
                values.resize_with(decoders.len(), Value::default);
                for ((field, decoder), value) in schema.fields().iter().zip(decoders).zip(&mut values) {
                    let read = input.read_item(|input| decoder.read_into(value, Some(&field.schema), input));
                    read.map_err(|error| with_field_name(&field.name, error))?;
                }
                init_slot(slot, Value::Struct(Arc::new(Struct::from_values(schema.clone(), values)?)));
            }
            Decoder::Union(branches) => match input.branch(branches)? {
                Branch::Null => {}
                Branch::Direct(decoder) => decoder.read_into(slot, schema, input)?,
                Branch::Field(field_index, decoder) => {
                    let schema = schema.ok_or_else(missing_schema)?;
                    let field = schema.fields().get(*field_index).ok_or_else(missing_schema)?;
                    input.absent.add(schema.fields().len() - 1)?;
                    let mut values = vec![Value::Null; schema.fields().len()];
                    decoder.read_into(&mut values[*field_index], Some(&field.schema), input)?;
                    init_slot(slot, Value::Struct(Arc::new(Struct::from_values(schema.clone(), values)?)));
                }
            },
            Decoder::Schemaless => init_slot(slot, read_schemaless(input, 0)?),
            Decoder::Json(document, avro) => init_slot(slot, Value::text(json_text::decode(document, avro, input)?)),
        }
        Ok(())
    }
}

/// Overwrites a null value without running its destructor.
#[inline]
fn init_slot(slot: &mut Value, value: Value) {
    std::mem::forget(std::mem::replace(slot, value));
}

/// Returns the error for a struct without a schema. The decoder and the schema are built together, so this error
/// indicates a bug.
fn missing_schema() -> ConnectError {
    ConnectError::fatal("a struct in an Avro record has no schema")
}

fn narrow<T: TryFrom<i32>>(number: i32, connect_type: &str) -> Result<T> {
    T::try_from(number)
        .map_err(|_| ConnectError::data(format!("an int is out of range for its connect.type {connect_type}")))
}

/// Decodes schemaless data, which is a record with one field per type, of which at most one is set.
fn read_schemaless(input: &mut Input, depth: usize) -> Result<Value> {
    const FIELDS: usize = 9;
    if depth > MAX_DEPTH {
        return Err(ConnectError::data(format!("a schemaless value is nested deeper than {MAX_DEPTH} levels")));
    }
    let mut result = Value::Null;
    // Each field is a union of null and one type. The fields are in the order of `ANYTHING_SCHEMA`.
    for field_index in 0..FIELDS {
        match input.count()? {
            0 => continue,
            1 => {}
            _ => return Err(ConnectError::data("union index is out of range")),
        }
        let value = match field_index {
            0 => Decoder::Boolean.read(None, input)?,
            1 => Decoder::Bytes.read(None, input)?,
            2 => Decoder::Float64.read(None, input)?,
            3 => Decoder::Float32.read(None, input)?,
            4 => Decoder::Int32.read(None, input)?,
            5 => Decoder::Int64.read(None, input)?,
            6 => Decoder::String.read(None, input)?,
            7 => input.blocks(|input| read_schemaless(input, depth + 1))?.into(),
            _ => {
                let entries = input
                    .blocks(|input| Ok((read_schemaless(input, depth + 1)?, read_schemaless(input, depth + 1)?)))?;
                dedup_keys(entries).into()
            }
        };
        // The first non-null field wins, as in Java.
        if result.is_null() {
            result = value;
        }
    }
    Ok(result)
}

/// Decodes a map with non-string keys, which is stored as an array of records.
fn entries(decoders: &[Decoder; 2], key_first: bool, schema: Option<&SchemaRef>, input: &mut Input) -> Result<Value> {
    let keys = schema.and_then(|schema| schema.key_schema());
    let values = schema.and_then(|schema| schema.value_schema());
    let [key_decoder, value_decoder] = decoders;
    let entries = input.blocks(|input| {
        if key_first {
            return Ok((key_decoder.read(keys, input)?, value_decoder.read(values, input)?));
        }
        let value = value_decoder.read(values, input)?;
        Ok((key_decoder.read(keys, input)?, value))
    })?;
    Ok(dedup_keys(entries).into())
}
