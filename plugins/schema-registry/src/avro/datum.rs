//! Encodes and decodes values in Avro's standard encoding, without a registry or a schema id, for container files.

use connect_api::{Bytes, ConnectError, Result, SchemaAndValue, SchemaRef, Value};

use super::compile::{Mode, compile_encoder};
use super::from_connect;
use super::input::{Input, Warning};
use super::options::Options;
use super::schema::Parser;
use super::to_connect::{RecordDecoder, record_decoder};
use super::write::Encoder;

/// Encodes the values of one Connect schema.
#[derive(Debug)]
pub struct DatumWriter {
    schema: Option<SchemaRef>,
    schema_text: String,
    encoder: Encoder,
}

impl DatumWriter {
    /// Maps a Connect schema to Avro as the converter does.
    pub fn new(schema: Option<SchemaRef>, options: &Options) -> Result<DatumWriter> {
        let schema_text = from_connect::schema_text(schema.as_deref(), options)?;
        let document = Parser::validating_names().parse(&schema_text)?;
        let encoder = compile_encoder(schema.as_deref(), &document, options, Mode::FromConnectSchema)?.encoder;
        Ok(DatumWriter { schema, schema_text, encoder })
    }

    /// Returns the Avro schema as JSON.
    pub fn schema_text(&self) -> &str {
        &self.schema_text
    }

    /// Appends a value. After an error, `out` may end with a part of it.
    pub fn write(&self, out: &mut Vec<u8>, value: &Value) -> Result<()> {
        // Fields are written by position, so other fields would be stored under the wrong names.
        if let (Some(schema), Value::Struct(data)) = (&self.schema, value)
            && !SchemaRef::ptr_eq(schema, data.schema())
            && !schema.fields().iter().map(|field| &field.name).eq(data.schema().fields().iter().map(|f| &f.name))
        {
            return Err(ConnectError::data("the struct has different fields than the schema of its record"));
        }
        self.encoder.write(out, value)
    }
}

/// Decodes the values of one Avro schema.
#[derive(Debug)]
pub struct DatumReader(RecordDecoder);

/// A value that was decoded to its end.
#[derive(Debug)]
pub struct Datum {
    /// The value and its Connect schema.
    pub data: SchemaAndValue,
    /// Whether a string was not valid UTF-8, so that some of its bytes were replaced with U+FFFD.
    pub has_invalid_utf8: bool,
}

impl DatumReader {
    /// Parses an Avro schema and maps it to Connect as the converter does.
    pub fn new(schema_text: &str, options: &Options) -> Result<DatumReader> {
        record_decoder(&Parser::default().parse(schema_text)?, None, options).map(DatumReader)
    }

    /// Decodes the value at the start of `bytes` and removes it. After an error, `bytes` is empty.
    pub fn read(&self, bytes: &mut Bytes) -> Result<Datum> {
        let mut input = Input::new(std::mem::take(bytes));
        let value = self.0.root.read(self.0.schema.as_ref(), &mut input)?;
        *bytes = input.rest();
        let data = SchemaAndValue { schema: self.0.schema.clone(), value };
        Ok(Datum { data, has_invalid_utf8: input.warnings.contains(&Warning::InvalidUtf8) })
    }
}
