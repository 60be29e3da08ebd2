//! Encodes and decodes Protobuf records without a registry, for fuzz tests.

use connect_api::{Bytes, ConnectError, Result, SchemaAndValue};

use super::compile::compile_encoder;
use super::options::Options;
use super::to_connect::{RecordDecoder, record_decoder};
use super::types::Types;
use super::{from_connect, wire};

/// Returns the schema that would be registered for `data`, and the bytes after the schema id: the message indexes and
/// the payload.
pub fn encode(data: &SchemaAndValue) -> Result<(String, Vec<u8>)> {
    let options = Options::default();
    let schema = data.schema.as_deref().ok_or_else(|| ConnectError::data("Protobuf needs a schema"))?;
    let text = from_connect::schema_text(schema, &options)?;
    let types = Types::new(&text, &[])?;
    let message = from_connect::message(schema, &types)?;
    let mut record = Vec::new();
    wire::put_message_indexes(&mut record, &types.messages[message].indexes);
    let strict = false;
    compile_encoder(schema, &types, message, &options, strict)?.encode_record(&mut record, &data.value)?;
    Ok((text, record))
}

/// Decodes the message indexes and the payload with the given schema text.
pub fn decode(schema: &str, mut record: Bytes) -> Result<SchemaAndValue> {
    let types = Types::new(schema, &[])?;
    let message = types.message_at(&wire::read_message_indexes(&mut record)?)?;
    let RecordDecoder { schema, root: decoder } = record_decoder(&types, message, None, &Options::default())?;
    let (value, _) = decoder.decode_record(&schema, record)?;
    Ok(SchemaAndValue::new(schema, value))
}
