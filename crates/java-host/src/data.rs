//! Encodes and decodes Connect values and schemas for transfer to and from a JVM. The matching Java constants are in
//! `host/connectnode/host/Data.java`.
//!
//! A `data` element in a frame is a schema followed by a value. Each value starts with a type tag, so schemaless values
//! and values that do not match their schema arrive unchanged. A schema is sent once per connection and is then
//! referenced by ID. When the schema cache is full, both sides clear it.
//!
//! A schema is encoded as an `i32`: its ID, -1 for no schema, or -2 followed by a new definition. A definition consists
//! of a `u8` type, `u8` flags, an optional `i32` version, the name, documentation and parameters, the nested schemas,
//! and an optional default value. Nested schemas are assigned their IDs first.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use connect_api::{
    ConnectError, Decimal, Field, Header, Record, Result, Schema, SchemaAndValue, SchemaBuilder, SchemaRef, SchemaType,
    Struct, Value,
};

use super::rejection::ChainPart;
use super::wire::{BadFrame, FrameBuilder, HEADER_BYTES, Payload, ToHost};

/// Markers sent instead of a schema ID.
const NO_SCHEMA: i32 = -1;
const NEW_SCHEMA: i32 = -2;

/// Capacity of the schema cache.
const SCHEMAS_MAX: usize = 1_000;

/// Maximum nesting depth of lists, maps and structs, the same as for JSON.
const DEPTH_MAX: usize = 1_000;

/// Each nested schema counts as this many levels towards [`DEPTH_MAX`], because it uses about that many times more
/// stack than a nested value.
const DEPTH_PER_SCHEMA: usize = 10;

/// Maximum number of elements to preallocate. Without this limit, nested lists that each declare a large length could
/// exhaust memory.
const PREALLOCATED_MAX: usize = 64;

/// Minimum encoded size of a struct field: its name and schema.
const MIN_FIELD_BYTES: usize = 8;

/// Minimum encoded size of a record header: its name, schema and value.
const MIN_HEADER_BYTES: usize = 9;

/// Minimum encoded size of a value: its type tag.
const MIN_VALUE_BYTES: usize = 1;

/// Flags in a schema definition.
const IS_OPTIONAL: u8 = 1;
const HAS_VERSION: u8 = 2;
const HAS_DEFAULT: u8 = 4;

/// Type tags for values.
mod tag {
    pub const NULL: u8 = 0;
    pub const BOOLEAN: u8 = 1;
    pub const INT8: u8 = 2;
    pub const INT16: u8 = 3;
    pub const INT32: u8 = 4;
    pub const INT64: u8 = 5;
    pub const FLOAT32: u8 = 6;
    pub const FLOAT64: u8 = 7;
    pub const STRING: u8 = 8;
    pub const BYTES: u8 = 9;
    pub const ARRAY: u8 = 10;
    pub const MAP: u8 = 11;
    pub const STRUCT: u8 = 12;
    pub const DECIMAL: u8 = 13;
    pub const DATE: u8 = 14;
    pub const TIME: u8 = 15;
    pub const TIMESTAMP: u8 = 16;
}

fn increase_depth(depth: usize, levels: usize) -> Result<usize> {
    match depth + levels {
        depth if depth > DEPTH_MAX => {
            Err(ConnectError::data(format!("data or schemas are nested deeper than {DEPTH_MAX} levels")))
        }
        depth => Ok(depth),
    }
}

// ---- Worker to JVM ----

/// Encodes values and tracks which schemas the JVM has cached.
#[derive(Default)]
pub struct DataEncoder {
    /// The cached schemas, indexed by schema ID.
    schemas: Vec<SchemaRef>,
    /// Schema IDs by address. An address cannot be reused while `schemas` holds the `Arc`.
    ids: HashMap<usize, usize>,
}

fn address(schema: &SchemaRef) -> usize {
    Arc::as_ptr(schema) as usize
}

impl DataEncoder {
    /// Writes the prefix for a frame's data: the number of schemas that the JVM must have cached.
    pub fn begin(&self, out: &mut FrameBuilder) {
        out.count(self.schemas.len());
    }

    /// Clears the cache. Call this when the state of the JVM's cache is unknown.
    pub fn clear_schemas(&mut self) {
        self.schemas.clear();
        self.ids.clear();
    }

    pub fn write(&mut self, out: &mut FrameBuilder, data: &SchemaAndValue) -> Result<()> {
        self.schema(out, data.schema.as_ref(), 0)?;
        self.value(out, &data.value, 0)
    }

    fn schema(&mut self, out: &mut FrameBuilder, schema: Option<&SchemaRef>, depth: usize) -> Result<()> {
        let Some(schema) = schema else {
            out.i32(NO_SCHEMA);
            return Ok(());
        };
        if let Some(id) = self.schema_id(schema) {
            out.count(id);
            return Ok(());
        }
        out.i32(NEW_SCHEMA);
        self.schema_definition(out, schema, increase_depth(depth, DEPTH_PER_SCHEMA)?)?;
        if self.schemas.len() == SCHEMAS_MAX {
            self.clear_schemas();
        }
        self.ids.insert(address(schema), self.schemas.len());
        self.schemas.push(schema.clone());
        Ok(())
    }

    fn schema_id(&self, schema: &SchemaRef) -> Option<usize> {
        let cached = self.ids.get(&address(schema)).copied();
        // Fall back to comparing by value, because some plugins build a new schema object for every record.
        cached.or_else(|| self.schemas.iter().position(|cached| cached == schema))
    }

    fn schema_definition(&mut self, out: &mut FrameBuilder, schema: &Schema, depth: usize) -> Result<()> {
        let default = schema.default_value().filter(|default| !default.is_null());
        let flags = [
            (schema.is_optional(), IS_OPTIONAL),
            (schema.version().is_some(), HAS_VERSION),
            (default.is_some(), HAS_DEFAULT),
        ];
        let flags = flags.into_iter().filter(|(is_set, _)| *is_set).fold(0, |all, (_, flag)| all | flag);
        out.u8(type_ordinal(schema.schema_type())).u8(flags);
        if let Some(version) = schema.version() {
            out.i32(version);
        }
        out.bytes(schema.name().map(str::as_bytes)).bytes(schema.doc().map(str::as_bytes)).props(schema.parameters());
        match schema.schema_type() {
            SchemaType::Array(elements) => self.schema(out, elements.as_ref(), depth)?,
            SchemaType::Map(keys, values) => {
                self.schema(out, keys.as_ref(), depth)?;
                self.schema(out, values.as_ref(), depth)?;
            }
            SchemaType::Struct(fields) => {
                out.count(fields.len());
                for Field { name, schema } in fields {
                    self.schema(out.text(name), Some(schema), depth)?;
                }
            }
            _ => {}
        }
        default.map_or(Ok(()), |default| self.value(out, default, depth))
    }

    fn value(&mut self, out: &mut FrameBuilder, value: &Value, depth: usize) -> Result<()> {
        match value {
            Value::Array(elements) => {
                let depth = increase_depth(depth, 1)?;
                out.u8(tag::ARRAY).count(elements.len());
                for element in elements.iter() {
                    self.value(out, element, depth)?;
                }
            }
            Value::Map(entries) => {
                let depth = increase_depth(depth, 1)?;
                out.u8(tag::MAP).count(entries.len());
                for (key, value) in entries.iter() {
                    self.value(out, key, depth)?;
                    self.value(out, value, depth)?;
                }
            }
            Value::Struct(data) => {
                let depth = increase_depth(depth, 1)?;
                self.schema(out.u8(tag::STRUCT), Some(data.schema()), depth)?;
                for value in data.values() {
                    self.value(out, value, depth)?;
                }
            }
            scalar => write_scalar(out, scalar),
        }
        Ok(())
    }
}

/// Returns the ordinal of the type in Java's `Schema.Type`.
fn type_ordinal(schema_type: &SchemaType) -> u8 {
    match schema_type {
        SchemaType::Int8 => 0,
        SchemaType::Int16 => 1,
        SchemaType::Int32 => 2,
        SchemaType::Int64 => 3,
        SchemaType::Float32 => 4,
        SchemaType::Float64 => 5,
        SchemaType::Boolean => 6,
        SchemaType::String => 7,
        SchemaType::Bytes => 8,
        SchemaType::Array(_) => 9,
        SchemaType::Map(..) => 10,
        SchemaType::Struct(_) => 11,
    }
}

/// Writes a scalar value.
fn write_scalar(out: &mut FrameBuilder, value: &Value) {
    match value {
        Value::Boolean(flag) => out.u8(tag::BOOLEAN).u8((*flag).into()),
        Value::Int8(number) => out.u8(tag::INT8).u8(*number as u8),
        Value::Int16(number) => out.u8(tag::INT16).i32((*number).into()),
        Value::Int32(number) => out.u8(tag::INT32).i32(*number),
        Value::Int64(number) => out.u8(tag::INT64).i64(*number),
        Value::Float32(number) => out.u8(tag::FLOAT32).i32(number.to_bits() as i32),
        Value::Float64(number) => out.u8(tag::FLOAT64).i64(number.to_bits() as i64),
        Value::String(text) => out.u8(tag::STRING).text(text),
        Value::Bytes(bytes) => out.u8(tag::BYTES).bytes(Some(bytes)),
        Value::Decimal(number) => out.u8(tag::DECIMAL).i32(number.scale).bytes(Some(&number.to_bytes())),
        Value::Date(days) => out.u8(tag::DATE).i32(*days),
        Value::Time(ms) => out.u8(tag::TIME).i32(*ms),
        Value::Timestamp(ms) => out.u8(tag::TIMESTAMP).i64(*ms),
        Value::Null | Value::Array(_) | Value::Map(_) | Value::Struct(_) => out.u8(tag::NULL),
    };
}

// ---- JVM to worker ----

/// Decodes values and caches the schemas that the JVM has sent.
#[derive(Default)]
pub struct DataDecoder {
    /// The cached schemas, indexed by schema ID.
    schemas: Vec<SchemaRef>,
}

impl DataDecoder {
    /// Returns the number of cached schemas. The JVM clears its cache if its own count differs.
    pub fn schema_count(&self) -> usize {
        self.schemas.len()
    }

    /// Clears the cache. Call this when schemas sent by the JVM may have been missed.
    pub fn clear_schemas(&mut self) {
        self.schemas.clear();
    }

    /// Reads the prefix of a frame's data: the number of schemas that must be cached.
    pub fn begin(&mut self, frame: &mut Payload) -> std::result::Result<(), BadFrame> {
        let count = usize::try_from(frame.i32()?).ok().filter(|count| *count <= self.schemas.len());
        self.schemas.truncate(count.ok_or(BadFrame("data that depends on undefined schemas"))?);
        Ok(())
    }

    /// Decodes a record: text topic, `i32` partition (-1: none), `i64` timestamp (-1: none), data key, data value, and
    /// a list of headers as text and data. An error includes the part of the record that could not be decoded.
    pub fn record(&mut self, frame: &mut Payload) -> std::result::Result<Record, (ChainPart, ConnectError)> {
        let attribute_to = |part: ChainPart| move |error: ConnectError| (part, error);
        let malformed = |error: BadFrame| (ChainPart::Record, ConnectError::from(error));
        let topic = frame.text().map_err(malformed)?.unwrap_or_default();
        let (kafka_partition, timestamp) = (frame.i32().map_err(malformed)?, frame.i64().map_err(malformed)?);
        let key = self.read(frame).map_err(attribute_to(ChainPart::Key))?;
        let value = self.read(frame).map_err(attribute_to(ChainPart::Value))?;
        let count = frame.count(MIN_HEADER_BYTES).map_err(malformed)?;
        let mut headers = Vec::with_capacity(count);
        for _ in 0..count {
            let key = frame.required_text().map_err(malformed)?;
            headers.push(Header { key, value: self.read(frame).map_err(attribute_to(ChainPart::Header))? });
        }
        Ok(Record {
            topic,
            kafka_partition: (kafka_partition >= 0).then_some(kafka_partition),
            kafka_offset: None,
            key,
            value,
            timestamp: (timestamp >= 0).then_some(timestamp),
            headers,
        })
    }

    /// Decodes a schema and a value. An error of kind `Data` means that the value is invalid. Any other kind means that
    /// the frame is malformed.
    pub fn read(&mut self, frame: &mut Payload) -> Result<SchemaAndValue> {
        let schema = self.schema(frame, 0)?;
        Ok(SchemaAndValue { schema, value: self.value(frame, 0)? })
    }

    fn schema(&mut self, frame: &mut Payload, depth: usize) -> Result<Option<SchemaRef>> {
        match frame.i32()? {
            NO_SCHEMA => Ok(None),
            NEW_SCHEMA => {
                let schema = self.schema_definition(frame, increase_depth(depth, DEPTH_PER_SCHEMA)?)?;
                if self.schemas.len() == SCHEMAS_MAX {
                    self.clear_schemas();
                }
                self.schemas.push(schema.clone());
                Ok(Some(schema))
            }
            id => {
                let cached = usize::try_from(id).ok().and_then(|id| self.schemas.get(id));
                Ok(Some(cached.ok_or(BadFrame("an unknown schema ID"))?.clone()))
            }
        }
    }

    fn schema_definition(&mut self, frame: &mut Payload, depth: usize) -> Result<SchemaRef> {
        let (ordinal, flags) = (frame.u8()?, frame.u8()?);
        let version = if flags & HAS_VERSION == 0 { None } else { Some(frame.i32()?) };
        let (name, doc, parameters) = (read_owned_text(frame)?, read_owned_text(frame)?, frame.props()?);
        let schema_type = self.schema_type(ordinal, frame, depth)?;
        let mut builder = SchemaBuilder::new(schema_type);
        if flags & IS_OPTIONAL != 0 {
            builder = builder.optional();
        }
        if let Some(name) = name {
            builder = builder.name(name);
        }
        if let Some(version) = version {
            builder = builder.version(version);
        }
        if let Some(doc) = doc {
            builder = builder.doc(doc);
        }
        builder = parameters.into_iter().fold(builder, |builder, (name, value)| builder.parameter(name, value));
        if flags & HAS_DEFAULT != 0 {
            builder = builder.default_value(copy_value(self.value(frame, depth)?));
        }
        builder.try_build()
    }

    fn schema_type(&mut self, ordinal: u8, frame: &mut Payload, depth: usize) -> Result<SchemaType> {
        Ok(match ordinal {
            0 => SchemaType::Int8,
            1 => SchemaType::Int16,
            2 => SchemaType::Int32,
            3 => SchemaType::Int64,
            4 => SchemaType::Float32,
            5 => SchemaType::Float64,
            6 => SchemaType::Boolean,
            7 => SchemaType::String,
            8 => SchemaType::Bytes,
            9 => SchemaType::Array(self.schema(frame, depth)?),
            10 => {
                let keys = self.schema(frame, depth)?;
                SchemaType::Map(keys, self.schema(frame, depth)?)
            }
            11 => {
                let count = frame.count(MIN_FIELD_BYTES)?;
                let mut fields = Vec::with_capacity(count.min(PREALLOCATED_MAX));
                for _ in 0..count {
                    let name = read_owned_text(frame)?.unwrap_or_default();
                    let schema = self.schema(frame, depth)?.ok_or(BadFrame("a field without a schema"))?;
                    fields.push(Field { name, schema });
                }
                SchemaType::Struct(fields)
            }
            _ => return Err(BadFrame("a schema of an unknown type").into()),
        })
    }

    fn value(&mut self, frame: &mut Payload, depth: usize) -> Result<Value> {
        // Use plain loops, because iterator adapters would add stack frames at every nesting level.
        match frame.u8()? {
            tag::ARRAY => {
                let (count, depth) = (frame.count(MIN_VALUE_BYTES)?, increase_depth(depth, 1)?);
                let mut elements = Vec::with_capacity(count.min(PREALLOCATED_MAX));
                for _ in 0..count {
                    elements.push(self.value(frame, depth)?);
                }
                Ok(elements.into())
            }
            tag::MAP => {
                let (count, depth) = (frame.count(2 * MIN_VALUE_BYTES)?, increase_depth(depth, 1)?);
                let mut entries = Vec::with_capacity(count.min(PREALLOCATED_MAX));
                for _ in 0..count {
                    let key = self.value(frame, depth)?;
                    entries.push((key, self.value(frame, depth)?));
                }
                Ok(entries.into())
            }
            tag::STRUCT => {
                let depth = increase_depth(depth, 1)?;
                let schema = self.schema(frame, depth)?.ok_or(BadFrame("a struct without a schema"))?;
                let mut values = Vec::with_capacity(schema.fields().len().min(PREALLOCATED_MAX));
                for _ in 0..schema.fields().len() {
                    values.push(self.value(frame, depth)?);
                }
                Ok(Struct::from_values(schema, values)?.into())
            }
            scalar => read_scalar(scalar, frame),
        }
    }
}

/// Reads a scalar value.
fn read_scalar(type_tag: u8, frame: &mut Payload) -> Result<Value> {
    Ok(match type_tag {
        tag::NULL => Value::Null,
        tag::BOOLEAN => Value::Boolean(frame.u8()? != 0),
        tag::INT8 => Value::Int8(frame.u8()? as i8),
        tag::INT16 => Value::Int16(frame.i32()? as i16),
        tag::INT32 => Value::Int32(frame.i32()?),
        tag::INT64 => Value::Int64(frame.i64()?),
        tag::FLOAT32 => Value::Float32(f32::from_bits(frame.i32()? as u32)),
        tag::FLOAT64 => Value::Float64(f64::from_bits(frame.i64()? as u64)),
        tag::STRING => Value::String(frame.required_text()?),
        tag::BYTES => Value::Bytes(frame.bytes()?.unwrap_or_default()),
        tag::DECIMAL => {
            let scale = frame.i32()?;
            Decimal::from_bytes(&frame.bytes()?.unwrap_or_default(), scale)?.into()
        }
        tag::DATE => Value::Date(frame.i32()?),
        tag::TIME => Value::Time(frame.i32()?),
        tag::TIMESTAMP => Value::Timestamp(frame.i64()?),
        _ => return Err(BadFrame("a value of an unknown type").into()),
    })
}

/// Reads a schema string into its own allocation. A slice would keep the frame alive as long as the schema is cached.
fn read_owned_text(frame: &mut Payload) -> std::result::Result<Option<ByteString>, BadFrame> {
    Ok(frame.text()?.map(|text| ByteString::from(&*text)))
}

/// Copies a default value out of its frame, for the same reason as [`read_owned_text`].
fn copy_value(value: Value) -> Value {
    match value {
        Value::String(text) => Value::String(ByteString::from(&*text)),
        Value::Bytes(bytes) => Value::Bytes(Bytes::copy_from_slice(&bytes)),
        other => other,
    }
}

// ---- Entry points for fuzz tests ----

/// Encodes values as they would appear in the first frame to a JVM.
pub fn encode(values: &[SchemaAndValue]) -> Result<Bytes> {
    let (mut encoder, mut out) = (DataEncoder::default(), FrameBuilder::new(ToHost::Convert));
    encoder.begin(&mut out);
    for data in values {
        encoder.write(&mut out, data)?;
    }
    Ok(out.finish().slice(HEADER_BYTES..))
}

/// Decodes the output of [`encode`].
pub fn decode(bytes: Bytes) -> Result<Vec<SchemaAndValue>> {
    let (mut decoder, mut frame) = (DataDecoder::default(), Payload::from(bytes));
    decoder.begin(&mut frame)?;
    let mut values = Vec::new();
    while !frame.is_exhausted() {
        values.push(decoder.read(&mut frame)?);
    }
    Ok(values)
}

#[cfg(test)]
mod tests;
