//! Encodes and decodes JSON Schema records without a registry, for fuzz tests.

use connect_api::{Bytes, ConnectError, Result, SchemaAndValue};
use connect_json::Json;

use super::compile::compile_encoder;
use super::documents::Documents;
use super::from_connect;
use super::options::Options;
use super::to_connect::mapped_type;
use super::validate::Validator;

/// Returns the schema that would be registered for `data`, and the encoded record.
pub fn encode(data: &SchemaAndValue) -> Result<(String, Vec<u8>)> {
    let (schema, options) = (data.schema.as_ref(), Options::default());
    let text = from_connect::schema_text(schema, &options)?;
    let mut record = Vec::new();
    let (target, strict, depth) = (None, false, 0);
    compile_encoder(schema, target, &options, strict)?.write(&mut record, &data.value, depth)?;
    Ok((text, record))
}

/// Decodes a record with the given schema text. The validator also runs, but its result is ignored.
pub fn decode(schema: &str, record: &Bytes) -> Result<SchemaAndValue> {
    let documents = Documents::new(schema.to_owned(), Vec::new())?;
    let mapped = mapped_type(&documents, &Options::default())?;
    let json =
        Json::read(record).map_err(|error| ConnectError::data("the record is not valid JSON").caused_by(error))?;
    let json = json.unwrap_or_default();
    _ = Validator::new(&documents).and_then(|validator| validator.check(&json));
    let value = mapped.read(&json)?;
    Ok(SchemaAndValue { schema: mapped.schema, value })
}
