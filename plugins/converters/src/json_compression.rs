//! Compresses the schema in an envelope, which is otherwise most of a change event. A compressed schema is a string, so
//! the record is still JSON and can be decoded on its own.
//!
//! The producer's compression is no substitute: the producer, the broker and the consumer each process every
//! uncompressed byte.

use std::io::Read;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_api::{ConnectError, Result};
use connect_json::Json;
use flate2::bufread::{ZlibDecoder, ZlibEncoder};
use flate2::{Compress, Compression, Decompress};

const PREFIX: &str = "deflate1:";

/// A typical schema. Stored records refer to its bytes, so another dictionary needs another prefix.
const DICTIONARY: &[u8] = include_bytes!("json_dictionary.txt");

const HAS_ZLIB_HEADER: bool = false;

/// Returns the maximum size of the schema in a compressed string, so that a small record cannot take much memory.
fn size_limit(compressed: &str) -> usize {
    const RATIO_MAX: usize = 64;
    const SCHEMA_BYTES_MAX: usize = 2 << 20;

    compressed.len().saturating_mul(RATIO_MAX).min(SCHEMA_BYTES_MAX)
}

/// Returns the JSON string that replaces a schema, unless it is longer or [`decompress`] would reject it.
pub(super) fn compress(schema: &[u8]) -> Option<Vec<u8>> {
    let compressed = deflate(schema)?;
    let json = format!("\"{PREFIX}{compressed}\"");

    (json.len() < schema.len() && schema.len() <= size_limit(&compressed)).then(|| json.into_bytes())
}

/// Returns `None` if the schema is not compressed.
pub(super) fn decompress(schema: &Json) -> Result<Option<Json>> {
    let Some(compressed) = schema.as_str().and_then(|text| text.strip_prefix(PREFIX)) else { return Ok(None) };

    match inflate(compressed).map(|text| Json::read(&text.into())) {
        Some(Ok(Some(json))) => Ok(Some(json)),
        _ => Err(ConnectError::data("the record's compressed schema is damaged or too large")),
    }
}

fn deflate(schema: &[u8]) -> Option<String> {
    let mut state = Compress::new(Compression::best(), HAS_ZLIB_HEADER);
    state.set_dictionary(DICTIONARY).ok()?;

    let mut bytes = Vec::new();
    ZlibEncoder::new_with_compress(schema, state).read_to_end(&mut bytes).ok()?;

    Some(STANDARD.encode(bytes))
}

fn inflate(compressed: &str) -> Option<Vec<u8>> {
    let bytes = STANDARD.decode(compressed).ok()?;
    let limit = size_limit(compressed);

    let mut state = Decompress::new(HAS_ZLIB_HEADER);
    state.set_dictionary(DICTIONARY).ok()?;

    let mut schema = Vec::new();
    ZlibDecoder::new_with_decompress(&bytes[..], state).take(limit as u64 + 1).read_to_end(&mut schema).ok()?;

    (schema.len() <= limit).then_some(schema)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_schemas_stay_readable() {
        let mut checksum = flate2::Crc::new();
        checksum.update(DICTIONARY);
        assert_eq!(checksum.sum(), 2649411415);

        // Written by Python's zlib module.
        let schema = decompress(&"deflate1:I5AUagE=".into()).unwrap().unwrap();
        assert_eq!(schema.to_bytes().unwrap(), r#"{"type":"int64","optional":true}"#);
    }

    #[test]
    fn schema_that_expands_too_much_is_neither_written_nor_read() {
        let schema = format!(r#"{{"type":"int8","doc":"{}"}}"#, "a".repeat(100_000));
        assert_eq!(compress(schema.as_bytes()), None);

        for compressed in [deflate(schema.as_bytes()).unwrap().as_str(), "", "?", "AAAA"] {
            assert!(decompress(&format!("{PREFIX}{compressed}").into()).is_err());
        }
    }
}
