//! Encodes and decodes Avro without a registry, for fuzz tests.

use connect_api::{Bytes, Result, SchemaAndValue};

use super::compile::{Mode, compile_encoder};
use super::from_connect;
use super::input::Input;
use super::options::Options;
use super::schema::Parser;
use super::to_connect::record_decoder;

/// Returns the schema that would be registered for `data`, and the encoded record.
pub fn encode(data: &SchemaAndValue) -> Result<(String, Vec<u8>)> {
    let (schema, options) = (data.schema.as_deref(), Options::default());
    let text = from_connect::schema_text(schema, &options)?;
    let avro = Parser::validating_names().parse(&text)?;
    let mut record = Vec::new();
    compile_encoder(schema, &avro, &options, Mode::FromConnectSchema)?
        .encoder
        .encode_record(&mut record, &data.value)?;
    Ok((text, record))
}

/// Decodes a record with the given schema text.
pub fn decode(schema: &str, record: Bytes) -> Result<SchemaAndValue> {
    let avro = Parser::default().parse(schema)?;
    record_decoder(&avro, None, &Options::default())?.decode(&mut Input::new(record))
}
