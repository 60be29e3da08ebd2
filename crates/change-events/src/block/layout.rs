//! Writes and reads what the rows of a block share: their table and their schemas.

use connect_api::{ByteString, Bytes, Schema, SchemaBuilder, SchemaRef, SchemaType, Value};

use super::cells::{put_value, read_value};
use super::input::{Fault, Input, put_bytes, put_unsigned};
use super::{DEPTH_MAX, PREFIX_BYTES};
use crate::SourceTable;

/// A schema's first byte is an index of this list, or one of the three tags below.
const PRIMITIVES: [SchemaType; 9] = [
    SchemaType::Int8,
    SchemaType::Int16,
    SchemaType::Int32,
    SchemaType::Int64,
    SchemaType::Float32,
    SchemaType::Float64,
    SchemaType::Boolean,
    SchemaType::String,
    SchemaType::Bytes,
];
const ARRAY: u8 = 9;
const MAP: u8 = 10;
const STRUCT: u8 = 11;
const NO_SCHEMA: u8 = 12;

const MALFORMED: Fault = "its schema is malformed";

/// One version of a table. Every block has a copy, so it can be read without any earlier record.
#[derive(Debug)]
pub struct Layout {
    connector: ByteString,
    database: ByteString,
    schema: Option<ByteString>,
    name: ByteString,
    key: Option<SchemaRef>,
    row: SchemaRef,
    encoded: Bytes,
}

impl Layout {
    /// `key` and `row` are struct schemas.
    pub fn new(table: SourceTable<'_>, key: Option<SchemaRef>, row: SchemaRef) -> Layout {
        let mut encoded = Vec::new();

        for name in [table.connector, table.database, table.name] {
            put_bytes(&mut encoded, name.as_bytes());
        }
        put_value(&mut encoded, &table.schema.into());
        put_schema(&mut encoded, key.as_deref());
        put_schema(&mut encoded, Some(&row));

        Layout {
            connector: table.connector.into(),
            database: table.database.into(),
            schema: table.schema.map(Into::into),
            name: table.name.into(),
            key,
            row,
            encoded: encoded.into(),
        }
    }

    /// Reads the layout of a block that this version has written, but not its rows.
    pub fn of_block(block: &Bytes) -> Option<Layout> {
        let mut input = Input::new(block);
        input.array::<PREFIX_BYTES>().ok()?;

        input.bytes().and_then(Layout::decode).ok()
    }

    pub(super) fn decode(encoded: Bytes) -> Result<Layout, Fault> {
        let mut input = Input::new(&encoded);

        let connector = input.text()?;
        let database = input.text()?;
        let name = input.text()?;
        let schema = optional_text(&mut input)?;

        let key = read_schema(&mut input, 0)?;
        let row = read_schema(&mut input, 0)?.ok_or(MALFORMED)?;

        let is_struct = |schema: &SchemaRef| matches!(schema.schema_type(), SchemaType::Struct(_));
        if input.remaining() > 0 || !key.iter().chain([&row]).all(is_struct) {
            return Err(MALFORMED);
        }
        Ok(Layout { connector, database, schema, name, key, row, encoded })
    }

    #[inline]
    pub fn table(&self) -> SourceTable<'_> {
        let Layout { connector, database, schema, name, .. } = self;

        SourceTable { connector, database, schema: schema.as_deref(), name }
    }

    /// Returns `None` if the table has no key.
    #[inline]
    pub fn key_schema(&self) -> Option<&SchemaRef> {
        self.key.as_ref()
    }

    #[inline]
    pub fn row_schema(&self) -> &SchemaRef {
        &self.row
    }

    #[inline]
    pub(super) fn key_width(&self) -> usize {
        self.key.as_ref().map_or(0, |key| key.fields().len())
    }

    #[inline]
    pub(super) fn row_width(&self) -> usize {
        self.row.fields().len()
    }

    pub(super) fn encoded(&self) -> &Bytes {
        &self.encoded
    }
}

fn put_schema(out: &mut Vec<u8>, schema: Option<&Schema>) {
    let Some(schema) = schema else { return out.push(NO_SCHEMA) };

    match schema.schema_type() {
        SchemaType::Array(elements) => {
            out.push(ARRAY);
            put_schema(out, elements.as_deref());
        }
        SchemaType::Map(keys, values) => {
            out.push(MAP);
            put_schema(out, keys.as_deref());
            put_schema(out, values.as_deref());
        }
        SchemaType::Struct(fields) => {
            out.push(STRUCT);
            put_unsigned(out, fields.len() as u64);

            for field in fields {
                put_bytes(out, field.name.as_bytes());
                put_schema(out, Some(&field.schema));
            }
        }
        primitive => out.extend(PRIMITIVES.iter().position(|known| known == primitive).map(|tag| tag as u8)),
    }

    out.push(schema.is_optional().into());
    put_value(out, &schema.name().into());
    put_value(out, &schema.version().into());
    put_value(out, &schema.doc().into());

    put_unsigned(out, schema.parameters().len() as u64);
    for (name, value) in schema.parameters_in_order() {
        put_bytes(out, name.as_bytes());
        put_bytes(out, value.as_bytes());
    }

    put_value(out, schema.default_value().unwrap_or(&Value::Null));
}

fn read_schema(input: &mut Input<'_>, depth: usize) -> Result<Option<SchemaRef>, Fault> {
    if depth > DEPTH_MAX {
        return Err("its schema is nested too deeply");
    }

    let mut builder = match input.byte()? {
        NO_SCHEMA => return Ok(None),
        ARRAY => SchemaBuilder::array(read_schema(input, depth + 1)?),
        MAP => SchemaBuilder::map(read_schema(input, depth + 1)?, read_schema(input, depth + 1)?),
        STRUCT => {
            let mut builder = SchemaBuilder::new_struct();
            for _ in 0..input.count()? {
                builder = builder.field(input.text()?, read_schema(input, depth + 1)?.ok_or(MALFORMED)?);
            }
            builder
        }
        tag => SchemaBuilder::new(PRIMITIVES.get(usize::from(tag)).ok_or(MALFORMED)?.clone()),
    };

    if input.byte()? != 0 {
        builder = builder.optional();
    }
    if let Some(name) = optional_text(input)? {
        builder = builder.name(name);
    }
    match read_value(input, None, depth)? {
        Value::Null => {}
        Value::Int32(version) => builder = builder.version(version),
        _ => return Err(MALFORMED),
    }
    if let Some(doc) = optional_text(input)? {
        builder = builder.doc(doc);
    }
    for _ in 0..input.count()? {
        builder = builder.parameter(input.text()?, input.text()?);
    }

    let schema = builder.clone().try_build().map_err(|_| MALFORMED)?;
    match read_value(input, Some(&schema), depth)? {
        Value::Null => Ok(Some(schema)),
        default => builder.default_value(default).try_build().map(Some).map_err(|_| MALFORMED),
    }
}

fn optional_text(input: &mut Input<'_>) -> Result<Option<ByteString>, Fault> {
    match read_value(input, None, 0)? {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text)),
        _ => Err(MALFORMED),
    }
}
