//! Defines the JSON form of a record, which the tap, dry runs, dead letters and the `topics` and `transform` commands
//! share.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// A record. Unknown fields are ignored, so any object that has these fields, such as a dead letter, is also a record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RecordView {
    /// The topic that the record was read from or is written to.
    pub topic: String,
    /// The key, in the form that `raw` selects.
    #[serde(default)]
    pub key: Option<RecordData>,
    /// The value, in the form that `raw` selects. It is null for a tombstone.
    #[serde(default)]
    pub value: Option<RecordData>,
    /// The headers, in order. Names may repeat.
    #[serde(default)]
    pub headers: Vec<HeaderView>,
    /// Milliseconds since the Unix epoch.
    #[serde(default)]
    pub timestamp: Option<i64>,
    /// The partition. A source record has none if the producer chooses it.
    #[serde(default)]
    pub partition: Option<i32>,
    /// The offset. Only records that were read from a topic have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset: Option<i64>,
    /// If `true`, the key, the value and the header values are the bytes in Kafka: a string if they are valid UTF-8,
    /// and otherwise `{"base64": "..."}`. If `false`, they are Connect data: `{"schema": ..., "payload": ...}` as
    /// Kafka's JSON converter writes it, or any other JSON for data without a schema.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub raw: bool,
    /// Whether the record was too large to be shown in full. Parts of it are then cut off or omitted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
}

/// A header of a record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct HeaderView {
    /// The header's name.
    pub key: String,
    /// The value, in the same form as the record's value.
    #[serde(default)]
    pub value: Option<RecordData>,
}

/// A key, value or header value. It can be any JSON, and its text is preserved, so decimals keep all their digits.
// Serde cannot deserialize raw JSON inside a flattened field or an untagged or internally tagged enum.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct RecordData(Box<RawValue>);

/// Data with a schema, in the format of Kafka's JSON converter.
#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Envelope<'a> {
    #[serde(borrow)]
    schema: &'a RawValue,
    #[serde(borrow)]
    payload: &'a RawValue,
}

/// Bytes that are not valid UTF-8.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Binary {
    base64: String,
}

impl RecordView {
    /// Returns a raw record with the given content. The caller sets its partition, offset and timestamp.
    pub fn from_bytes<'a>(
        topic: &str,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl IntoIterator<Item = (&'a str, Option<&'a [u8]>)>,
    ) -> RecordView {
        let header = |(key, value): (&str, Option<&[u8]>)| HeaderView {
            key: key.to_owned(),
            value: value.map(RecordData::from_bytes),
        };
        RecordView {
            topic: topic.to_owned(),
            key: key.map(RecordData::from_bytes),
            value: value.map(RecordData::from_bytes),
            headers: headers.into_iter().map(header).collect(),
            raw: true,
            ..RecordView::default()
        }
    }
}

impl RecordData {
    /// Wraps JSON text. Returns an error if the text is not JSON.
    pub fn from_json(json: String) -> serde_json::Result<RecordData> {
        RawValue::from_string(json).map(RecordData)
    }

    /// Returns a JSON string.
    pub fn from_text(text: &str) -> RecordData {
        RecordData(serde_json::value::to_raw_value(text).expect("every string can be serialized"))
    }

    /// Returns the form that bytes have in a raw record.
    pub fn from_bytes(bytes: &[u8]) -> RecordData {
        match std::str::from_utf8(bytes) {
            Ok(text) => RecordData::from_text(text),
            Err(_) => {
                let binary = Binary { base64: BASE64_STANDARD.encode(bytes) };
                RecordData(serde_json::value::to_raw_value(&binary).expect("every string can be serialized"))
            }
        }
    }

    /// Returns the JSON text.
    pub fn json(&self) -> &str {
        self.0.get()
    }

    /// Returns the bytes of a raw record's data, or `None` if the data does not have the form of bytes.
    pub fn to_bytes(&self) -> Option<Vec<u8>> {
        if self.json().starts_with('{') {
            return BASE64_STANDARD.decode(serde_json::from_str::<Binary>(self.json()).ok()?.base64).ok();
        }
        serde_json::from_str::<String>(self.json()).ok().map(String::into_bytes)
    }

    /// Returns the JSON text of the schema and of the payload, or `None` if the data is not in an envelope.
    pub fn schema_and_payload(&self) -> Option<(&str, &str)> {
        // Serde would also accept an array of two elements as an envelope.
        let object = Some(self.json()).filter(|json| json.starts_with('{'))?;
        let Envelope { schema, payload } = serde_json::from_str(object).ok()?;
        Some((schema.get(), payload.get()))
    }

    /// Returns the JSON text of Connect data without its schema.
    pub fn payload(&self) -> &str {
        self.schema_and_payload().map_or(self.json(), |(_, payload)| payload)
    }
}

impl PartialEq for RecordData {
    fn eq(&self, other: &RecordData) -> bool {
        self.json() == other.json()
    }
}

impl Eq for RecordData {}
