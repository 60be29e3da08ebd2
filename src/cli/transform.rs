//! `connect-node transform`: applies a connector's transformations to sample records without running the connector.
//! Input and output are JSON lines, so that tests in any repository can compare them.
//!
//! A *chain* is a connector's transformations, predicates and converters.

use std::io::{self, BufRead, Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow, ensure};
use connect_api::{
    Bytes, ConnectError, Converter, Header, Props, Record, SchemaAndValue, SourcePartition, SourceRecord, Value,
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::plugins::{PluginCategory, Registry};
use crate::runtime::transform_preview::{JSON_SETTINGS, TransformPreview};
use connect_config::connector_file::ConnectorFile;
use connect_config::environment;
use connect_config::providers::{Providers, hide};
use connect_config::worker::JavaConfig;
use connect_config::{text, typos};
use connect_converters::json::JsonConverter;
use connect_pipeline::{ChainStep, RejectedRecord, RemoteError};

/// Maximum line length in bytes, far above the usual `message.max.bytes`.
const MAX_LINE_BYTES: u64 = 64 << 20;

/// Options of `connect-node transform`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Connector configuration, as a properties file or as JSON in the REST API's format. Only the `transforms` and
    /// `predicates` settings are used.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Worker configuration, needed for Java transformations and config providers. Only the `plugin.*`, `java.*` and
    /// `config.providers` settings are used.
    #[arg(long, value_name = "FILE")]
    worker: Option<PathBuf>,
}

/// The JSON form of a record.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RecordLine {
    topic: String,
    #[serde(default)]
    key: Option<Box<RawValue>>,
    #[serde(default)]
    value: Option<Box<RawValue>>,
    #[serde(default)]
    headers: Vec<HeaderLine>,
    /// Milliseconds since the Unix epoch.
    #[serde(default)]
    timestamp: Option<i64>,
    #[serde(default)]
    partition: Option<i32>,
    /// Present only on sink records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    offset: Option<i64>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct HeaderLine {
    key: String,
    #[serde(default)]
    value: Option<Box<RawValue>>,
}

/// Data with a schema, in the format of Kafka's JSON converter. Any other JSON is treated as schemaless data.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope<'a> {
    #[serde(borrow)]
    schema: &'a RawValue,
    #[serde(borrow)]
    payload: &'a RawValue,
}

/// The output line for a record that could not be transformed.
#[derive(Serialize)]
struct ErrorLine {
    error: String,
}

/// Transforms the records on standard input and writes the results to standard output. Returns an error if any record
/// fails.
pub fn run(registry: Registry, arguments: &Arguments) -> Result<()> {
    let (java, warnings) = JavaConfig::load(arguments.worker.as_deref(), &environment::variables())?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let connector = resolve_chain_settings(read_connector(&arguments.config)?, arguments.worker.as_deref())?;
    if !connector.contains_key("transforms") {
        tracing::warn!(file = %arguments.config.display(), "the connector configuration has no `transforms` setting, \
             so records pass through unchanged");
    }
    let registry = registry.with_java(&java)?;
    for warning in misspelled_settings(&connector, &registry) {
        tracing::warn!(file = %arguments.config.display(), "{warning}");
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        let mut chain = TransformPreview::new(&connector, &registry)?;
        if let TransformPreview::Java(chain, _) = &mut chain {
            chain.start().await?;
        }
        let result = transform_lines(&mut chain, &mut io::stdin().lock(), &mut io::stdout().lock()).await;
        if let TransformPreview::Java(chain, _) = &mut chain {
            // Ignore an error from stopping the JVM, so that it does not hide the result of transforming the records.
            drop(chain.stop().await);
        }
        result
    })
}

fn read_connector(path: &Path) -> Result<Props> {
    let file = ConnectorFile::read_with_optional_name(path);
    let file = file.map_err(|reason| anyhow!("invalid connector configuration {}: {reason}", path.display()))?;
    Ok(file.config.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
}

/// Returns a warning for each setting whose name is one typo away from a setting of the chain.
fn misspelled_settings(connector: &Props, registry: &Registry) -> Vec<String> {
    let mut known = Vec::new();
    for (prefix, kind, common_settings) in [
        ("transforms", PluginCategory::Transformation, &["type", "plugin.version", "predicate", "negate"][..]),
        ("predicates", PluginCategory::Predicate, &["type", "plugin.version"]),
    ] {
        known.push(prefix.to_owned());
        for alias in connector.get(prefix).into_iter().flat_map(|aliases| aliases.split(',')).map(str::trim) {
            // A missing or broken plugin is reported when the chain is built.
            let class = connector.get(&format!("{prefix}.{alias}.type"));
            let plugin = class.and_then(|class| registry.find_installed(kind, class.trim()).ok());
            let definition = plugin.and_then(|plugin| plugin.config().ok()).unwrap_or_default();
            let names = definition.keys().iter().map(|key| key.name.as_str()).chain(common_settings.iter().copied());
            known.extend(names.map(|name| format!("{prefix}.{alias}.{name}")));
        }
    }
    let config = connector.keys().map(|name| (name.clone(), None)).collect();
    typos::suggestions(&config, known.iter().map(String::as_str))
}

/// Resolves config provider references in the transformation and predicate settings. Other settings are left
/// unresolved, because their values may only be available where the connector runs.
fn resolve_chain_settings(connector: Props, worker: Option<&Path>) -> Result<Props> {
    let is_chain_setting = |name: &str| name.starts_with("transforms") || name.starts_with("predicates");
    let (chain, mut settings): (Props, Props) = connector.into_iter().partition(|(name, _)| is_chain_setting(name));
    let has_references = chain.values().any(|value| value.contains("${"));
    let providers =
        if has_references { Providers::load(worker, &environment::variables())? } else { Providers::default() };
    settings.extend(providers.resolve_at_startup(&chain)?.into_settings());
    Ok(settings)
}

/// Writes one line per input record: the transformed record, `null` if it was dropped, or an error.
async fn transform_lines(
    chain: &mut TransformPreview,
    input: &mut impl BufRead,
    output: &mut impl Write,
) -> Result<()> {
    let mut json = JsonConverter::default();
    let is_key = false;
    json.configure(&JSON_SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())).into(), is_key)?;
    let (mut records, mut failed) = (0u64, 0u64);
    let mut is_first = true;
    while let Some(mut line) = read_line(input)? {
        if std::mem::take(&mut is_first) {
            let bom_len = text::byte_order_mark_len(&line).map_err(|error| anyhow!("standard input {error}"))?;
            line.drain(..bom_len);
        }
        if line.trim_ascii().is_empty() {
            continue;
        }
        records += 1;
        let output_line = match transform_line(chain, &mut json, &line).await {
            Ok(record) => serde_json::to_string(&record)?,
            Err(error) => {
                failed += 1;
                serde_json::to_string(&ErrorLine { error: format!("{error:#}") })?
            }
        };
        // Redact secrets, because the output is typically saved and used for comparisons.
        writeln!(output, "{}", hide(&output_line))?;
    }
    ensure!(failed == 0, "{failed} of {records} records could not be transformed");
    Ok(())
}

fn read_line(input: &mut impl BufRead) -> Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    let length = input.take(MAX_LINE_BYTES).read_until(b'\n', &mut line)?;
    ensure!(length as u64 != MAX_LINE_BYTES || line.ends_with(b"\n"), "a line is longer than {MAX_LINE_BYTES} bytes");
    Ok(if length == 0 { None } else { Some(line) })
}

async fn transform_line(
    chain: &mut TransformPreview,
    json: &mut JsonConverter,
    line: &[u8],
) -> Result<Option<RecordLine>> {
    let line: RecordLine =
        serde_json::from_slice(line).map_err(|error| anyhow!("the line is not a valid record: {error}"))?;
    let record = line.into_record(json)?;
    let record = match chain {
        TransformPreview::Native(chain) => match chain.apply(record)? {
            Some(record) => Some(serialize_as_json(record, json)?),
            None => None,
        },
        TransformPreview::Java(chain, _) => {
            let empty_map = SourcePartition::default();
            let record = SourceRecord { source_partition: empty_map.clone(), source_offset: empty_map, record };
            let mut converted = Vec::new();
            let resume = false;
            chain.convert(&[record], resume, &mut converted).await.map_err(java_chain_error)?;
            converted.pop().flatten()
        }
    };
    record.map(RecordLine::from_record).transpose()
}

/// Converts an error from a Java chain, adding the step that failed.
fn java_chain_error(error: RemoteError) -> anyhow::Error {
    let RejectedRecord { step, error, .. } = match error {
        RemoteError::Fatal(error) => return error.into(),
        RemoteError::Rejected(rejected) => *rejected,
    };
    anyhow::Error::new(error).context(match step {
        ChainStep::Transformation(index, name) => {
            format!("transformation '{name}' (number {} of the chain) failed", index + 1)
        }
        ChainStep::Converter(part) => format!("the {part} of the record cannot be represented as JSON"),
    })
}

impl RecordLine {
    fn into_record(self, json: &mut JsonConverter) -> Result<Record> {
        let RecordLine { topic, key, value, headers, timestamp, partition, offset } = self;
        let mut parsed_headers = Vec::with_capacity(headers.len());
        for HeaderLine { key, value } in headers {
            parsed_headers.push(Header { key: key.into(), value: parse_json_data(json, value)? });
        }
        Ok(Record {
            kafka_partition: partition,
            kafka_offset: offset,
            key: parse_json_data(json, key)?,
            timestamp,
            headers: parsed_headers,
            ..Record::new(topic, parse_json_data(json, value)?)
        })
    }

    /// Builds the output line for a record whose key, value and headers are already serialized as JSON.
    fn from_record(record: Record) -> Result<RecordLine> {
        let header = |header: &Header| {
            Ok(HeaderLine { key: header.key.to_string(), value: to_output_json(&header.value.value)? })
        };
        Ok(RecordLine {
            topic: record.topic.to_string(),
            key: to_output_json(&record.key.value)?,
            value: to_output_json(&record.value.value)?,
            headers: record.headers.iter().map(header).collect::<Result<_>>()?,
            timestamp: record.timestamp,
            partition: record.kafka_partition,
            offset: record.kafka_offset,
        })
    }
}

fn parse_json_data(json: &mut JsonConverter, data: Option<Box<RawValue>>) -> Result<SchemaAndValue> {
    let Some(data) = data else { return Ok(SchemaAndValue::NULL) };
    // Check that the JSON is an object, because Serde would also accept a two-element array as an envelope.
    let text = match serde_json::from_str::<Envelope<'_>>(data.get()) {
        Ok(_) if data.get().starts_with('{') => data.get().to_owned(),
        _ => format!("{{\"schema\":null,\"payload\":{}}}", data.get()),
    };
    Ok(json.to_connect_data("", &[], Some(&text.into()))?)
}

/// Returns the JSON to print for serialized data. Schemaless data is printed without the envelope.
fn to_output_json(data: &Value) -> Result<Option<Box<RawValue>>> {
    let Value::Bytes(bytes) = data else { return Ok(None) };
    let text = std::str::from_utf8(bytes)?;
    let Envelope { schema, payload } = serde_json::from_str(text)?;
    let json = if schema.get() == "null" { payload.get() } else { text };
    Ok(Some(RawValue::from_string(json.to_owned())?))
}

/// Serializes the record's key, value and headers as JSON.
fn serialize_as_json(record: Record, json: &mut JsonConverter) -> Result<Record, ConnectError> {
    let mut convert = |data: SchemaAndValue| -> Result<SchemaAndValue, ConnectError> {
        let SchemaAndValue { schema, value } = data;
        let value = if schema.is_none() { stringify_logical_values(value) } else { value };
        let bytes: Option<Bytes> = json.from_connect_data("", &[], schema.as_deref(), &value)?;
        Ok(SchemaAndValue { schema: None, value: bytes.into() })
    };
    let mut headers = Vec::with_capacity(record.headers.len());
    for Header { key, value } in record.headers {
        headers.push(Header { key, value: convert(value)? });
    }
    Ok(Record { key: convert(record.key)?, value: convert(record.value)?, headers, ..record })
}

/// Replaces dates and decimals with their string forms. A transformation can produce such values without a schema, but
/// schemaless JSON cannot represent them. The recursion depth is bounded by the depth of the input JSON.
fn stringify_logical_values(value: Value) -> Value {
    match value {
        Value::Date(_) | Value::Time(_) | Value::Timestamp(_) | Value::Decimal(_) => Value::text(value.to_string()),
        Value::Array(items) => items.iter().cloned().map(stringify_logical_values).collect::<Vec<_>>().into(),
        Value::Map(entries) => {
            let entries = entries
                .iter()
                .cloned()
                .map(|(key, value)| (stringify_logical_values(key), stringify_logical_values(value)));
            entries.collect::<Vec<_>>().into()
        }
        plain => plain,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs the lines through a chain, and returns the output and whether all records succeeded.
    fn run_chain(settings: &[(&str, &str)], lines: &str) -> (String, bool) {
        let connector = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut output = Vec::new();
        let mut chain = TransformPreview::new(&connector, &Registry::built_in()).unwrap();
        let result = runtime.block_on(transform_lines(&mut chain, &mut lines.as_bytes(), &mut output));
        (String::from_utf8(output).unwrap(), result.is_ok())
    }

    const ROUTE: &[(&str, &str)] = &[
        ("transforms", "route,mask"),
        ("transforms.route.type", "RegexRouter"),
        ("transforms.route.regex", "a(.*)"),
        ("transforms.route.replacement", "b$1"),
        ("transforms.mask.type", "org.apache.kafka.connect.transforms.MaskField$Value"),
        ("transforms.mask.fields", "pin"),
        ("transforms.mask.predicate", "tombstone"),
        ("transforms.mask.negate", "true"),
        ("predicates", "tombstone"),
        ("predicates.tombstone.type", "RecordIsTombstone"),
        ("value.converter", "a.Converter"),
    ];

    #[test]
    fn transforms_json_lines() {
        let schema = r#"{"type":"struct","fields":[{"type":"int32","optional":false,"field":"pin"}],"optional":false}"#;
        for (line, expected) in [
            (
                r#"{"topic": "a1", "key": 7, "value": {"pin": "1234", "n": 1.5}}"#.to_owned(),
                r#"{"topic":"b1","key":7,"value":{"pin":"","n":1.5},"headers":[],"timestamp":null,"partition":null}"#
                    .to_owned(),
            ),
            (
                format!(r#"{{"topic":"t","value":{{"schema":{schema},"payload":{{"pin":5}}}},"partition":3}}"#),
                format!(r#"{{"topic":"t","key":null,"value":{{"schema":{schema},"payload":{{"pin":0}}}},"#)
                    + r#""headers":[],"timestamp":null,"partition":3}"#,
            ),
            (
                r#"{"topic":"t","headers":[{"key":"h","value":[1,2]}],"timestamp":5,"offset":9}"#.to_owned(),
                concat!(
                    r#"{"topic":"t","key":null,"value":null,"headers":[{"key":"h","value":[1,2]}],"#,
                    r#""timestamp":5,"partition":null,"offset":9}"#
                )
                .to_owned(),
            ),
        ] {
            assert_eq!(run_chain(ROUTE, &format!("\u{feff}{line}")), (expected + "\n", true));
        }
    }

    #[test]
    fn failed_record_prints_error_and_processing_continues() {
        let (output, succeeded) = run_chain(ROUTE, "{\"topic\":\"t\",\"value\":5}\n\nnothing\n{\"topic\":\"t\"}");
        let lines: Vec<&str> = output.lines().collect();
        assert!(!succeeded && lines.len() == 3, "{output}");
        assert!(
            lines[0].starts_with("{\"error\":\"transformation 'mask' (number 2 of the chain) failed: "),
            "{output}"
        );
        assert!(lines[1].starts_with("{\"error\":\"the line is not a valid record"), "{output}");
        assert!(lines[2].starts_with("{\"topic\":\"t\""), "{output}");
    }

    #[test]
    fn connector_name_is_optional() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for text in [
            r#"{"transforms": "a"}"#,
            "\u{feff}{\"transforms\": \"a\"}",
            r#"{"name": "n", "config": {"transforms": "a"}}"#,
            "name=n\ntransforms=a",
            "transforms=a",
            "\u{feff}# K\u{fc}che\ntransforms=a",
        ] {
            std::fs::write(file.path(), text).unwrap();
            assert_eq!(read_connector(file.path()).unwrap()["transforms"], "a", "{text}");
        }
        for text in ["", "{\"transforms\": "] {
            std::fs::write(file.path(), text).unwrap();
            assert!(read_connector(file.path()).is_err(), "{text}");
        }
    }

    #[test]
    fn dropped_record_prints_null_and_dates_print_as_strings() {
        let drop_all = [("transforms", "drop"), ("transforms.drop.type", "Filter")];
        assert_eq!(run_chain(&drop_all, "{\"topic\":\"t\"}"), ("null\n".to_owned(), true));
        let date = [
            ("transforms", "at"),
            ("transforms.at.type", "org.apache.kafka.connect.transforms.TimestampConverter$Value"),
            ("transforms.at.target.type", "Timestamp"),
            ("transforms.at.field", "at"),
        ];
        let (output, _) = run_chain(&date, "{\"topic\":\"t\",\"value\":{\"at\":0}}");
        assert!(output.contains("{\"at\":\"1970-01-01T00:00:00.000Z\"}"), "{output}");
    }
}
