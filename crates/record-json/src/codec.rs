//! Converts between Connect data and JSON, in the format of Kafka's JSON converter.

use connect_api::{Bytes, ConnectError, Converter, Header, Record, Result, SchemaAndValue, Value, schema};
use connect_converters::json::JsonConverter;
use connect_rest_model::{HeaderView, RecordData, RecordView};
use serde::de::IgnoredAny;

/// Converter settings that show decimals as numbers and preserve nulls.
pub const JSON_SETTINGS: [(&str, &str); 2] = [("decimal.format", "NUMERIC"), ("replace.null.with.default", "false")];

/// Converts records to and from their JSON form.
pub struct RecordCodec(JsonConverter);

impl Default for RecordCodec {
    fn default() -> Self {
        let (mut json, is_key) = (JsonConverter::default(), false);
        let settings = JSON_SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        json.configure(&settings, is_key).expect("the settings are constant and valid");
        RecordCodec(json)
    }
}

impl RecordCodec {
    /// Returns the record that a view describes. The key, value and header values of a raw record are bytes or null.
    pub fn parse(&mut self, view: &RecordView) -> Result<Record> {
        if view.truncated {
            return Err(ConnectError::data("the record is truncated; read it from its topic instead"));
        }
        let mut data = |data: &Option<RecordData>| match data {
            None => Ok(SchemaAndValue::NULL),
            Some(data) if view.raw => parse_bytes(data),
            Some(data) => self.parse_data(data),
        };
        let (key, value) = (data(&view.key)?, data(&view.value)?);
        let header = |header: &HeaderView| Ok(Header { key: header.key.as_str().into(), value: data(&header.value)? });
        Ok(Record {
            topic: view.topic.as_str().into(),
            kafka_partition: view.partition,
            kafka_offset: view.offset,
            key,
            value,
            timestamp: view.timestamp,
            headers: view.headers.iter().map(header).collect::<Result<_>>()?,
        })
    }

    fn parse_data(&mut self, data: &RecordData) -> Result<SchemaAndValue> {
        let text = match data.schema_and_payload() {
            Some(_) => data.json().to_owned(),
            None => format!("{{\"schema\":null,\"payload\":{}}}", data.json()),
        };
        self.0.to_connect_data("", &[], Some(&text.into()))
    }

    /// Deserializes a part of a raw record whose converter is unknown: as JSON if it is JSON, with or without a schema,
    /// and otherwise as a string or as bytes.
    pub fn infer(&mut self, raw: &SchemaAndValue) -> Result<SchemaAndValue> {
        let Value::Bytes(bytes) = &raw.value else { return Ok(raw.clone()) };
        match std::str::from_utf8(bytes) {
            Ok(text) if serde_json::from_str::<IgnoredAny>(text).is_ok() => self.parse_data(&json_data(text)?),
            Ok(text) => Ok(SchemaAndValue::new(None, Value::text(text))),
            Err(_) => Ok(SchemaAndValue::new(schema::BYTES.clone(), bytes.clone())),
        }
    }

    /// Returns the view of a record that holds Connect data.
    pub fn format(&mut self, record: &Record) -> Result<RecordView> {
        view_with(record, |data| self.format_data(data))
    }

    pub(crate) fn format_data(
        &mut self,
        SchemaAndValue { schema, value }: &SchemaAndValue,
    ) -> Result<Option<RecordData>> {
        let value = if schema.is_none() { stringify_logical_values(value) } else { value.clone() };
        self.0
            .from_connect_data("", &[], schema.as_deref(), &value)?
            .map(|json| without_empty_schema(&json))
            .transpose()
    }
}

/// Returns the view of a record that a JSON converter with [`JSON_SETTINGS`] has serialized.
pub fn from_serialized(record: &Record) -> Result<RecordView> {
    view_with(record, |data| match &data.value {
        Value::Bytes(json) => without_empty_schema(json).map(Some),
        _ => Ok(None),
    })
}

/// Returns the view of a record, whose key, value and header values are converted by `format`.
pub(crate) fn view_with<E>(
    record: &Record,
    mut format: impl FnMut(&SchemaAndValue) -> std::result::Result<Option<RecordData>, E>,
) -> std::result::Result<RecordView, E> {
    let (key, value) = (format(&record.key)?, format(&record.value)?);
    let header = |header: &Header| Ok(HeaderView { key: header.key.to_string(), value: format(&header.value)? });
    Ok(RecordView {
        topic: record.topic.to_string(),
        key,
        value,
        headers: record.headers.iter().map(header).collect::<std::result::Result<_, E>>()?,
        timestamp: record.timestamp,
        partition: record.kafka_partition,
        offset: record.kafka_offset,
        raw: false,
        truncated: false,
    })
}

fn parse_bytes(data: &RecordData) -> Result<SchemaAndValue> {
    let message = "the key, value and header values of a raw record must be null, a string or {\"base64\": \"...\"}";
    let bytes = data.to_bytes().ok_or_else(|| ConnectError::data(message))?;
    Ok(SchemaAndValue::new(None, Bytes::from(bytes)))
}

fn json_data(json: &str) -> Result<RecordData> {
    RecordData::from_json(json.to_owned()).map_err(|error| ConnectError::data(format!("invalid JSON: {error}")))
}

/// Takes the output of the JSON converter, and removes the envelope from data without a schema.
fn without_empty_schema(json: &[u8]) -> Result<RecordData> {
    let data = json_data(&String::from_utf8_lossy(json))?;
    match data.schema_and_payload() {
        Some(("null", payload)) => json_data(payload),
        _ => Ok(data),
    }
}

/// Replaces dates and decimals with their string forms. A transformation can produce such values without a schema, but
/// schemaless JSON cannot represent them. The recursion depth is bounded by the depth of the input JSON or snapshot.
fn stringify_logical_values(value: &Value) -> Value {
    match value {
        Value::Date(_) | Value::Time(_) | Value::Timestamp(_) | Value::Decimal(_) => Value::text(value.to_string()),
        Value::Array(items) => items.iter().map(stringify_logical_values).collect::<Vec<_>>().into(),
        Value::Map(entries) => {
            let entries =
                entries.iter().map(|(key, value)| (stringify_logical_values(key), stringify_logical_values(value)));
            entries.collect::<Vec<_>>().into()
        }
        plain => plain.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_survives_a_round_trip_with_its_schema_and_all_digits() {
        let schema = r#"{"type":"bytes","optional":false,"name":"org.apache.kafka.connect.data.Decimal","version":1,"parameters":{"scale":"2"}}"#;
        let line = format!(
            r#"{{"topic":"t","key":[1,2],"value":{{"schema":{schema},"payload":12345678901234567890.10}},"headers":[{{"key":"h","value":null}}],"timestamp":5,"partition":1,"offset":9}}"#
        );
        let mut codec = RecordCodec::default();
        let record = codec.parse(&serde_json::from_str(&line).unwrap()).unwrap();
        assert!(matches!(record.value.value, Value::Decimal(_)), "{record:?}");
        assert_eq!(serde_json::to_string(&codec.format(&record).unwrap()).unwrap(), line);
    }

    #[test]
    fn raw_bytes_are_read_as_json_text_or_bytes() {
        let mut codec = RecordCodec::default();
        for (bytes, expected) in [
            (&b" {\"id\": 7}\n"[..], r#"{"id":7}"#),
            (br#"{"schema":null,"payload":7}"#, "7"),
            (b"{broken", r#""{broken""#),
            (b"\x00\xff", r#"{"schema":{"type":"bytes","optional":false},"payload":"AP8="}"#),
        ] {
            let raw = codec.parse(&RecordView::from_bytes("t", None, Some(bytes), [])).unwrap();
            assert_eq!(raw.value.value, Value::Bytes(Bytes::copy_from_slice(bytes)));
            let inferred = codec.infer(&raw.value).unwrap();
            assert_eq!(codec.format_data(&inferred).unwrap().unwrap().json(), expected);
        }
    }

    #[test]
    fn truncated_records_and_invalid_bytes_are_refused() {
        for fields in [r#""truncated":true"#, r#""raw":true,"value":7"#, r#""raw":true,"key":{"base64":"?"}"#] {
            let view = serde_json::from_str(&format!(r#"{{"topic":"t",{fields}}}"#)).unwrap();
            assert!(RecordCodec::default().parse(&view).is_err(), "{fields}");
        }
    }
}
