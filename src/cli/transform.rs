//! `connect-node transform`: applies a connector's transformations to sample records without running the connector.
//! Input and output are JSON lines, so that tests in any repository can compare them.
//!
//! A *chain* is a connector's transformations, predicates and converters.

mod input;

use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow, ensure};
use connect_api::{Condition, ConnectError, HealthReporter, Props, Record, SourcePartition, SourceRecord};
use serde::Serialize;
use tokio::runtime::Runtime;

use crate::cli::connector_file;
use crate::plugins::{PluginCategory, Programs, Registry};
use crate::runtime::transform_preview::TransformPreview;
use connect_config::connector_file::ConnectorFile;
use connect_config::environment;
use connect_config::providers::{Providers, hide};
use connect_config::worker::JavaConfig;
use connect_config::{text, typos};
use connect_pipeline::{ChainStep, RecordError, RejectedRecord, RemoteChain, RemoteError};
use connect_record_json::{RecordCodec, from_serialized};
use connect_rest_model::RecordView;
use input::RecordParser;

/// Maximum line length in bytes, far above the usual `message.max.bytes`.
const MAX_LINE_BYTES: u64 = 64 << 20;

/// The size of the input buffer in bytes. The complete lines in it are transformed as one batch.
const INPUT_BUFFER_BYTES: usize = 256 << 10;

/// A transformed record, or `None` if it was dropped.
type Transformed = Result<Option<RecordView>>;

/// Options of `connect-node transform`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Connector configuration, as a properties file, a .yaml file or JSON in the REST API's format. Its
    /// transformations and predicates are applied. Its converters are used only for raw records, such as those from
    /// `topics tail`.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Worker configuration, needed for Java transformations and config providers. Only the `plugin.*`, `java.*` and
    /// `config.providers` settings are used.
    #[arg(long, value_name = "FILE")]
    worker: Option<PathBuf>,
}

/// The output line for a record that could not be transformed.
#[derive(Serialize)]
struct ErrorLine {
    error: String,
}

/// Prints the conditions of the transformations and predicates to standard error.
#[derive(Default)]
struct Warnings {
    health: HealthReporter,
    printed: Vec<Condition>,
}

impl Warnings {
    fn print_new(&mut self) -> io::Result<()> {
        let current: Vec<_> = self.health.report().conditions.into_iter().map(|(condition, _)| condition).collect();

        for condition in current.iter().filter(|condition| !self.printed.contains(condition)) {
            let setting = condition.setting.as_deref().unwrap_or("transforms");
            writeln!(io::stderr(), "warning: {setting}: {}", hide(&condition.message))?;
        }

        self.printed = current;
        Ok(())
    }
}

/// Transforms the records on standard input and writes the results to standard output. Returns an error if any record
/// fails.
pub fn run(registry: Registry, arguments: &Arguments) -> Result<()> {
    let (java, warnings) = JavaConfig::load(arguments.worker.as_deref(), &environment::variables())?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let worker = arguments.worker.as_deref();
    let connector = resolve_settings(read_connector(&arguments.config)?, &["transforms", "predicates"], worker)?;
    if !connector.contains_key("transforms") {
        tracing::warn!(file = %arguments.config.display(), "the connector configuration has no `transforms` setting, \
             so records pass through unchanged");
    }
    let registry = registry.with_programs(&Programs::load(&java.plugin_path)).with_java(&java)?;
    for warning in misspelled_settings(&connector, &registry) {
        tracing::warn!(file = %arguments.config.display(), "{warning}");
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let _context = runtime.enter();
    let warnings = Warnings::default();
    let mut chain = TransformPreview::new(&connector, &registry, &warnings.health)?;
    if let TransformPreview::Java(chain, _) = &mut chain {
        runtime.block_on(chain.start())?;
    }
    let parser = RecordParser::new(&connector, worker, &registry);
    let result =
        transform_lines(&runtime, &mut chain, warnings, parser, &mut io::stdin().lock(), &mut io::stdout().lock());
    if let TransformPreview::Java(chain, _) = &mut chain {
        // Ignore an error from stopping the JVM, so that it does not hide the result of transforming the records.
        drop(runtime.block_on(chain.stop()));
    }
    result
}

fn read_connector(path: &Path) -> Result<Props> {
    let file = connector_file::read(path, ConnectorFile::read_with_optional_name)?;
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

/// Resolves config provider references in the settings with these prefixes. Other settings are left unresolved, because
/// their values may only be available where the connector runs.
fn resolve_settings(connector: Props, prefixes: &[&str], worker: Option<&Path>) -> Result<Props> {
    let is_selected = |name: &str| prefixes.iter().any(|prefix| name.starts_with(prefix));
    let (chain, mut settings): (Props, Props) = connector.into_iter().partition(|(name, _)| is_selected(name));
    let has_references = chain.values().any(|value| value.contains("${"));
    let providers =
        if has_references { Providers::load(worker, &environment::variables())? } else { Providers::default() };
    settings.extend(providers.resolve_at_startup(&chain)?.into_settings());
    Ok(settings)
}

/// Writes one line per input record: the transformed record, `null` if it was dropped, or an error.
fn transform_lines(
    runtime: &Runtime,
    chain: &mut TransformPreview,
    mut warnings: Warnings,
    mut parser: RecordParser<'_>,
    input: &mut impl Read,
    output: &mut impl Write,
) -> Result<()> {
    let mut input = BufReader::with_capacity(INPUT_BUFFER_BYTES, input);
    let mut batch = Vec::new();
    let mut codec = RecordCodec::default();
    let (mut records, mut failed) = (0u64, 0u64);
    while let Some(line) = read_line(&mut input)? {
        match text::decode_line(&line) {
            Ok(text) if text.trim_ascii().is_empty() => {}
            Ok(text) => batch.push(parser.parse(text.as_bytes())),
            Err(error @ text::DecodeError::InvalidUtf8 { .. }) => batch.push(Err(anyhow!("the record {error}"))),
            Err(error) => return Err(anyhow!("standard input {error}")),
        }

        // Never wait for input while results are due, because the other end of a pipe may be waiting for them.
        if input.buffer().contains(&b'\n') {
            continue;
        }

        for result in runtime.block_on(transform_parsed(chain, &mut codec, std::mem::take(&mut batch)))? {
            records += 1;
            let output_line = match result {
                Ok(record) => serde_json::to_string(&record)?,
                Err(error) => {
                    failed += 1;
                    serde_json::to_string(&ErrorLine { error: format!("{error:#}") })?
                }
            };
            // Redact secrets, because the output is typically saved and used for comparisons.
            writeln!(output, "{}", hide(&output_line))?;
        }

        warnings.print_new()?;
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

/// Returns one result per line. A line that could not be parsed keeps its error.
async fn transform_parsed(
    chain: &mut TransformPreview,
    codec: &mut RecordCodec,
    lines: Vec<Result<Record>>,
) -> Result<Vec<Transformed>> {
    let records: Vec<Record> = lines.iter().flatten().cloned().collect();

    let results: Vec<Transformed> = match chain {
        TransformPreview::Native(chain) => {
            let is_traced = false;
            let mut format = |result: Result<Option<Record>, RecordError>| -> Transformed {
                let record = result.map_err(|RecordError { step, error }| step_error(step, error))?;
                Ok(record.map(|record| codec.format(&record)).transpose()?)
            };

            chain.apply_batch(records, is_traced).await?.into_iter().map(|finished| format(finished.result)).collect()
        }
        TransformPreview::Java(chain, _) => transform_in_jvm(&mut **chain, records).await,
    };

    let mut results = results.into_iter();
    let result_of = |line: Result<Record>| match line {
        Ok(_) => results.next(),
        Err(error) => Some(Err(error)),
    };

    Ok(lines.into_iter().filter_map(result_of).collect())
}

async fn transform_in_jvm(chain: &mut dyn RemoteChain, records: Vec<Record>) -> Vec<Transformed> {
    let empty_map = SourcePartition::default();
    let to_source =
        |record| SourceRecord { source_partition: empty_map.clone(), source_offset: empty_map.clone(), record };
    let records: Vec<SourceRecord> = records.into_iter().map(to_source).collect();
    let to_view = |record: Option<Record>| -> Transformed { Ok(record.map(|it| from_serialized(&it)).transpose()?) };

    let mut results = Vec::with_capacity(records.len());
    chain.begin_batch();

    while results.len() < records.len() {
        let mut converted = Vec::new();
        let resume = false;
        let result = chain.convert(&records[results.len()..], resume, &mut converted).await;
        results.extend(converted.into_iter().map(to_view));

        match result {
            Ok(()) => break,
            Err(RemoteError::Rejected(rejected)) => {
                let RejectedRecord { step, error, .. } = *rejected;
                results.push(Err(step_error(step, error)));
            }
            Err(RemoteError::Fatal(error)) => {
                let message = format!("{:#}", anyhow::Error::new(error));
                results.resize_with(records.len(), || Err(anyhow!("{message}")));
            }
        }
    }

    results
}

/// Adds the step that failed to the error of a record.
fn step_error(step: ChainStep, error: ConnectError) -> anyhow::Error {
    anyhow::Error::new(error).context(match step {
        ChainStep::Transformation(index, name) => {
            format!("transformation '{name}' (number {} of the chain) failed", index + 1)
        }
        ChainStep::Converter(part) => format!("the {part} of the record cannot be represented as JSON"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs the lines through a chain, and returns the output and whether all records succeeded.
    fn run_chain(settings: &[(&str, &str)], lines: &str) -> (String, bool) {
        let connector = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut output = Vec::new();
        let registry = Registry::built_in();
        let warnings = Warnings::default();
        let mut chain = TransformPreview::new(&connector, &registry, &warnings.health).unwrap();
        let parser = RecordParser::new(&connector, None, &registry);
        let result = transform_lines(&runtime, &mut chain, warnings, parser, &mut lines.as_bytes(), &mut output);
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
    fn bare_values_are_accepted_only_before_the_first_record() {
        let (output, succeeded) = run_chain(&[("topics", "a,b")], "{\"id\":1}\n{\"topic\":\"t\"}\n{\"id\":2}\n7");
        let lines: Vec<&str> = output.lines().collect();
        assert!(!succeeded && lines[0].starts_with(r#"{"topic":"a","key":null,"value":{"id":1}"#), "{output}");
        assert!(lines[2..].iter().all(|line| line.starts_with(r#"{"error":"the line is not a valid"#)), "{output}");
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
