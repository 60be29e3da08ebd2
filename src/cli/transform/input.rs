//! Turns the input lines of `connect-node transform` into records. Raw records, such as those from `topics tail` and
//! `dlq show`, are deserialized with the converters that the connector's configuration names.

use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use connect_api::{Converter, HeaderConverter, Props, Record, SchemaAndValue, Value};

use super::resolve_settings;
use crate::plugins::Registry;
use crate::runtime::java_task::CONVERTERS;
use crate::runtime::task_runner;
use connect_config::worker::with_prefix;
use connect_record_json::{Line, RecordCodec, parse_line};
use connect_rest_model::RecordView;

/// The topic of a line that has only a value, if the connector's configuration names no topic either.
const UNKNOWN_TOPIC: &str = "unknown";

const INVALID: &str = "the line is not a valid record";
const TAIL_HINT: &str = "If it is a value from `topics tail`, run that command with --json";

pub(super) struct RecordParser<'a> {
    connector: &'a Props,
    worker: Option<&'a Path>,
    registry: &'a Registry,
    codec: RecordCodec,
    /// Created for the first raw record, because other records must work even if the converters are not available.
    converters: Option<Result<NamedConverters, String>>,
    /// Whether a line was a whole record. Any later line that is not one is then a mistake.
    has_records: bool,
    has_values: bool,
}

/// The converters that a connector's configuration names.
struct NamedConverters {
    key: Option<Box<dyn Converter>>,
    value: Option<Box<dyn Converter>>,
    header: Option<Box<dyn HeaderConverter>>,
}

impl<'a> RecordParser<'a> {
    pub(super) fn new(connector: &'a Props, worker: Option<&'a Path>, registry: &'a Registry) -> Self {
        let codec = RecordCodec::default();
        RecordParser { connector, worker, registry, codec, converters: None, has_records: false, has_values: false }
    }

    /// Returns the record on a line, with Connect data as its key, value and header values.
    pub(super) fn parse(&mut self, line: &[u8]) -> Result<Record> {
        match parse_line(line, self.default_topic()).map_err(|error| anyhow!("{INVALID}: {error}"))? {
            Line::Record(view) => {
                self.has_records = true;
                let record = self.codec.parse(&view)?;
                if view.raw { self.deserialize(record) } else { Ok(record) }
            }
            Line::Value(view) => self.parse_value(&view),
            Line::Text(view) => {
                ensure!(self.connector.contains_key("value.converter"), "{INVALID}: it is not JSON. {TAIL_HINT}");
                self.parse_value(&view)
            }
        }
    }

    /// Deserializes a line that has only a value, or a key and a value.
    fn parse_value(&mut self, view: &RecordView) -> Result<Record> {
        ensure!(!self.has_records, "{INVALID}: it is not a JSON object with a `topic`. {TAIL_HINT}");
        if !std::mem::replace(&mut self.has_values, true) {
            tracing::warn!(
                "the input does not start with a record, so its lines are read as values of the topic {}; write \
                 {{\"topic\": ..., \"value\": ...}}, or run `topics tail` with --json",
                view.topic
            );
        }
        let record = self.codec.parse(view)?;
        self.deserialize(record).context(INVALID)
    }

    fn default_topic(&self) -> &'a str {
        let topics = ["topics", "topic", "kafka.topic"].into_iter().find_map(|name| self.connector.get(name));
        topics.and_then(|topics| topics.split(',').next()).map_or(UNKNOWN_TOPIC, str::trim)
    }

    fn deserialize(&mut self, mut record: Record) -> Result<Record> {
        let RecordParser { connector, worker, registry, codec, converters, .. } = self;
        let converters = converters.get_or_insert_with(|| {
            NamedConverters::new(connector, *worker, registry).map_err(|error| format!("{error:#}"))
        });
        let NamedConverters { key, value, header } = converters.as_mut().map_err(|error| anyhow!("{error}"))?;
        let bytes =
            |data: &SchemaAndValue| if let Value::Bytes(bytes) = &data.value { Some(bytes.clone()) } else { None };
        let headers: Vec<_> = record.headers.iter().map(|header| (header.key.clone(), bytes(&header.value))).collect();
        for (part, converter, data) in [("key", key, &mut record.key), ("value", value, &mut record.value)] {
            let converted = match converter {
                Some(converter) => converter.to_connect_data(&record.topic, &headers, bytes(data).as_ref()),
                None => codec.infer(data),
            };
            *data = converted.with_context(|| format!("cannot convert the {part}"))?;
        }
        for (target, (name, bytes)) in record.headers.iter_mut().zip(&headers) {
            let converted = match header {
                Some(converter) => converter.to_connect_header(&record.topic, name, bytes.as_ref()),
                None => codec.infer(&target.value),
            };
            target.value = converted.context("cannot convert the header")?;
        }
        Ok(record)
    }
}

impl NamedConverters {
    fn new(connector: &Props, worker: Option<&Path>, registry: &Registry) -> Result<NamedConverters> {
        let connector = resolve_settings(connector.clone(), &CONVERTERS, worker)?;
        let unusable = |setting: &str| format!("{setting} cannot be used");
        let named = |setting: &str| Some((connector.get(setting)?, with_prefix(&connector, &format!("{setting}."))));
        let converter = |setting: &str, is_key: bool| {
            let created = named(setting).map(|(class, props)| task_runner::converter(registry, class, &props, is_key));
            created.transpose().with_context(|| unusable(setting))
        };
        let [key, value, header] = CONVERTERS;
        let created = named(header).map(|(class, props)| task_runner::header_converter(registry, class, &props));
        Ok(NamedConverters {
            key: converter(key, true)?,
            value: converter(value, false)?,
            header: created.transpose().with_context(|| unusable(header))?,
        })
    }
}
