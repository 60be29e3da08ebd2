//! Recognizes an event that the worker could not send. It would fail the task, and so stop all tables of a copy.

use connect_api::{Props, Record, Value};

const REQUEST_SIZE: &str = "producer.override.max.request.size";
const TOPIC_SIZE: &str = "topic.creation.default.max.message.bytes";
const COMPRESSION: &str = "producer.override.compression.type";

/// The space for the headers and the envelope's schema, and for each column in the schema.
const ENVELOPE_BYTES: usize = 8192;
const COLUMN_SCHEMA_BYTES: usize = 1024;
const COMPRESSED_COLUMN_SCHEMA_BYTES: usize = 128;

/// The length of `\u0000`.
const ESCAPE_BYTES_MAX: usize = 6;
/// The length of any number of a fixed size, with its sign and exponent.
const NUMBER_BYTES_MAX: usize = 25;

/// The size limits of a copy's events, which are measured as JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SizeLimit {
    /// A larger event may be rejected, depending on how well it is compressed.
    pub safe_bytes: usize,
    /// A larger event is rejected.
    pub bytes_max: usize,
    /// The setting that determines `bytes_max`.
    pub setting: &'static str,
    /// The space for each column in the schema.
    pub column_bytes: usize,
}

impl SizeLimit {
    /// Returns `None` if the settings do not show the limit, or the size of the serialized events.
    pub fn new(props: &Props) -> Option<SizeLimit> {
        let text = |name: &str| props.get(name).map_or("", |value| value.trim());
        if !text("value.converter").ends_with("JsonConverter") || !text("transforms").is_empty() {
            return None;
        }

        let request_bytes: usize = text(REQUEST_SIZE).parse().ok()?;
        let safe_bytes = text(TOPIC_SIZE).parse().map_or(request_bytes, |bytes| request_bytes.min(bytes));

        let compresses_schemas = text("value.converter.schemas.compress").eq_ignore_ascii_case("true");
        let column_bytes = if compresses_schemas { COMPRESSED_COLUMN_SCHEMA_BYTES } else { COLUMN_SCHEMA_BYTES };

        Some(if safe_bytes < request_bytes && text(COMPRESSION).eq_ignore_ascii_case("none") {
            SizeLimit { safe_bytes, bytes_max: safe_bytes, setting: TOPIC_SIZE, column_bytes }
        } else {
            SizeLimit { safe_bytes, bytes_max: request_bytes, setting: REQUEST_SIZE, column_bytes }
        })
    }
}

/// Returns whether any of these records, whose columns take `schema_bytes` in the schema, may be larger than `limit`.
pub(super) fn exceeds(records: &[Record], schema_bytes: usize, limit: usize) -> bool {
    // With a low limit, the generous allowance must not reject small rows.
    let limit = limit - (ENVELOPE_BYTES + schema_bytes).min(limit / 4);

    records.iter().any(|record| {
        let exceeds_if = |is_exact| size(&record.key.value, is_exact) + size(&record.value.value, is_exact) > limit;

        // The first test rules out most records without reading their strings.
        exceeds_if(false) && exceeds_if(true)
    })
}

/// Returns the length of a value as JSON, or a cheaper upper bound.
fn size(value: &Value, is_exact: bool) -> usize {
    let element_size = |value: &Value| size(value, is_exact) + ",".len();
    let base64_size = |bytes: usize| bytes.div_ceil(3) * 4 + "\"\"".len();

    match value {
        Value::Null => "null".len(),
        Value::String(text) if is_exact => text.bytes().map(escaped_size).sum::<usize>() + "\"\"".len(),
        Value::String(text) => text.len() * ESCAPE_BYTES_MAX + "\"\"".len(),
        Value::Bytes(bytes) => base64_size(bytes.len()),
        Value::Array(elements) => elements.iter().map(element_size).sum::<usize>() + "[]".len(),
        Value::Map(entries) => {
            entries.iter().map(|(key, value)| element_size(key) + element_size(value)).sum::<usize>() + "{}".len()
        }
        Value::Struct(fields) => {
            let names = fields.schema().fields().iter().map(|field| field.name.len() + "\"\":".len());

            names.chain(fields.values().iter().map(element_size)).sum::<usize>() + "{}".len()
        }
        Value::Decimal(_) if is_exact => base64_size(value.to_string().len().div_ceil(2)),
        _ if is_exact => value.to_string().len(),
        _ => NUMBER_BYTES_MAX,
    }
}

fn escaped_size(byte: u8) -> usize {
    match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 2,
        ..b' ' => ESCAPE_BYTES_MAX,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use connect_api::testing::props;

    use super::*;

    #[test]
    fn size_is_that_of_the_json() {
        let text = Value::String("a\"\u{1}é".into());
        let array = Value::Array(Arc::new(vec![Value::Int32(7), Value::Null]));

        assert_eq!(size(&text, true), r#""a\"\u0001é""#.len());
        assert_eq!(size(&Value::Bytes(vec![0; 4].into()), true), r#""AAAAAA==""#.len());
        assert_eq!(size(&array, true), "[7,null,]".len());
        assert!([text, array].iter().all(|value| size(value, false) >= size(value, true)));
    }

    #[test]
    fn topic_limit_is_certain_only_without_compression() {
        let limit = |compression| {
            let converter = ("value.converter", "org.apache.kafka.connect.json.JsonConverter");
            let settings = props([converter, (REQUEST_SIZE, "900"), (TOPIC_SIZE, "500"), (COMPRESSION, compression)]);

            SizeLimit::new(&settings).map(|limit| (limit.safe_bytes, limit.bytes_max))
        };

        assert_eq!([limit("lz4"), limit("none")], [Some((500, 900)), Some((500, 500))]);
        assert_eq!(SizeLimit::new(&props([(REQUEST_SIZE, "900")])), None);
    }
}
