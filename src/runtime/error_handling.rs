//! Builds a task's error handling from its connector's `errors.*` settings.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{ConfigDef, ConnectError, ParsedConfig, Props, Result};

use crate::plugins::PluginCategory;
use crate::runtime::chain_plugins::{ChainPlugin, chain_plugins};
use crate::runtime::clients::{self, SourceProducer, TopicAdminSettings};
use crate::runtime::deps::Deps;
use crate::runtime::exactly_once::TaskSetRef;
use crate::runtime::setting_errors::SettingErrors;
use crate::runtime::task_runner;
use crate::runtime::wall_clock::wall_clock_ms;
use connect_config::connector::{retriable_errors_definition, shared_definition};
use connect_config::providers::hide_for;
use connect_config::{ConnectorKind, WorkerConfig};
use connect_metrics::TaskMetrics;
use connect_pipeline::{
    BadRecordIsolation, DeadLetterQueue, DeadLetterSettings, Delivery, ErrorHandling, ErrorSettings, ReaderFactory,
    SkippedRecords, SourceDeadLetterQueue, StepClasses,
};
use connect_rest_model::ConnectorTaskId;

/// The setting that names the dead letter queue.
const DLQ_TOPIC: &str = "errors.deadletterqueue.topic.name";
const CONTEXT_HEADERS: &str = "errors.deadletterqueue.context.headers.enable";

const RETRY_TIMEOUT: &str = "errors.retry.timeout";

/// The setting that decides whether a record is skipped when its retries have timed out.
const RETRIABLE_TOLERANCE: &str = "errors.retriable.tolerance";

/// For how long a task that looks for its bad record writes one record at a time.
const ISOLATION_DURATION: Duration = Duration::from_secs(60);

/// The converter that serializes dead letter records for source records that failed before they were converted to
/// bytes.
const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";

/// The error handling of a source's tasks.
pub struct SourceErrorPlan {
    parsed: ParsedConfig,
    /// Set if there is a dead letter queue.
    queue_admin: Option<TopicAdminSettings>,
}

/// The error handling of a sink's tasks.
pub struct SinkErrorPlan {
    parsed: ParsedConfig,
    /// Set if there is a dead letter queue.
    queue_clients: Option<(SourceProducer, TopicAdminSettings)>,
}

impl SourceErrorPlan {
    /// Only skipped records go to the queue, so there is no queue unless `errors.tolerance=all`.
    pub fn new(worker: &WorkerConfig, connector: &Props) -> std::result::Result<Self, SettingErrors> {
        let parsed = parse_error_props(connector)?;
        let has_queue = !parsed.string(DLQ_TOPIC).is_empty() && error_settings(&parsed).tolerates;
        let queue_admin = has_queue.then(|| clients::topic_admin_settings(worker, connector)).transpose()?;

        Ok(SourceErrorPlan { parsed, queue_admin })
    }
}

impl SinkErrorPlan {
    pub fn new(worker: &WorkerConfig, connector: &Props) -> std::result::Result<Self, SettingErrors> {
        let parsed = parse_error_props(connector)?;
        if parsed.string(DLQ_TOPIC).is_empty() {
            return Ok(SinkErrorPlan { parsed, queue_clients: None });
        }

        let mut errors = SettingErrors::default();
        let producer = errors.take(clients::producer_settings(worker, connector));
        let admin = errors.take(clients::queue_admin_settings(worker, connector));
        let queue_clients = errors.finish(producer.zip(admin))?;

        Ok(SinkErrorPlan { parsed, queue_clients: Some(queue_clients) })
    }
}

/// Builds the error handling and dead letter queue of a source task.
pub fn for_source(
    deps: &Deps,
    id: &ConnectorTaskId,
    connector: &Props,
    SourceErrorPlan { parsed, queue_admin }: SourceErrorPlan,
    metrics: Arc<TaskMetrics>,
    skipped: Arc<SkippedRecords>,
) -> Result<(ErrorHandling, Option<SourceDeadLetterQueue>)> {
    let settings = error_settings(&parsed);
    let queue =
        queue_admin.map(|admin| source_queue(deps, dead_letter_settings(&parsed, connector, id), connector, admin));
    let queue = queue.transpose()?;
    let classes = reported_classes(&settings, queue.is_some(), deps, connector);
    Ok((ErrorHandling { settings, classes, queue: None, replay: None, isolation: None, metrics, skipped }, queue))
}

/// Builds the error handling of a sink task. `make_reader` opens a reader for the sink's topics.
pub fn for_sink(
    deps: &Deps,
    id: &ConnectorTaskId,
    connector: &Props,
    SinkErrorPlan { parsed, queue_clients }: SinkErrorPlan,
    make_reader: ReaderFactory,
    metrics: Arc<TaskMetrics>,
    skipped: Arc<SkippedRecords>,
) -> Result<ErrorHandling> {
    let settings = error_settings(&parsed);
    let open_queue =
        |clients| sink_queue(deps, dead_letter_settings(&parsed, connector, id), connector, clients, make_reader);
    let queue = queue_clients.map(open_queue).transpose()?.map(Box::new);
    let classes = reported_classes(&settings, queue.is_some(), deps, connector);
    Ok(ErrorHandling { settings, classes, queue, replay: None, isolation: None, metrics, skipped })
}

/// Returns whether a connector sets a retry timeout that does not end its retries, and has not chosen so itself.
pub fn outlasts_retry_timeout(connector: &Props) -> bool {
    let settings = parse_error_props(connector).map(|parsed| error_settings(&parsed));

    is_set(connector, RETRY_TIMEOUT)
        && !is_set(connector, RETRIABLE_TOLERANCE)
        && settings.is_ok_and(|it| it.tolerates && it.retry_timeout.is_some() && !it.tolerates_retriable)
}

fn is_set(connector: &Props, name: &str) -> bool {
    connector.get(name).is_some_and(|text| !text.trim().is_empty())
}

/// Returns the search for a bad record, if the task is being restarted for one.
pub fn isolation(task_set: &TaskSetRef, connector: &str) -> Option<Box<BadRecordIsolation>> {
    let is_requested = wall_clock_ms() < task_set.state().isolate_until_ms(connector)?;
    is_requested.then(|| Box::new(BadRecordIsolation::new(ISOLATION_DURATION)))
}

/// Returns whether a connector has non-default error handling, which requires processing its records individually.
pub fn is_configured(connector: &Props) -> bool {
    // Invalid settings are reported when the error handling is built.
    parse_error_props(connector)
        .is_ok_and(|parsed| !parsed.string(DLQ_TOPIC).is_empty() || error_settings(&parsed) != ErrorSettings::default())
}

/// Returns whether a source writes its skipped records to a dead letter queue.
pub fn dead_letters_skipped_records(connector: &Props) -> bool {
    parse_error_props(connector)
        .is_ok_and(|parsed| !parsed.string(DLQ_TOPIC).is_empty() && error_settings(&parsed).tolerates)
}

fn source_queue(
    deps: &Deps,
    settings: DeadLetterSettings,
    connector: &Props,
    admin: TopicAdminSettings,
) -> Result<SourceDeadLetterQueue> {
    let is_key = false;
    let converter = task_runner::converter(&deps.registry(), JSON_CONVERTER, &Props::new(), is_key)?;
    Ok(SourceDeadLetterQueue::new(settings, clients::open_topic_admin(deps, connector, admin)?, converter))
}

fn dead_letter_settings(parsed: &ParsedConfig, connector: &Props, id: &ConnectorTaskId) -> DeadLetterSettings {
    // The definition reports Kafka's default, which is false.
    let is_unset = !is_set(connector, CONTEXT_HEADERS);

    DeadLetterSettings {
        topic: parsed.string(DLQ_TOPIC).into(),
        replication_factor: parsed.short("errors.deadletterqueue.topic.replication.factor"),
        context_headers_enabled: is_unset || parsed.bool(CONTEXT_HEADERS),
        connector: id.connector.clone(),
        task: id.task,
        redact: |connector, text| hide_for(connector, text).into_owned(),
    }
}

fn sink_queue(
    deps: &Deps,
    settings: DeadLetterSettings,
    connector: &Props,
    (client, admin): (SourceProducer, TopicAdminSettings),
    make_reader: ReaderFactory,
) -> Result<DeadLetterQueue> {
    let admin = clients::open_topic_admin(deps, connector, admin)?;
    let backend = clients::target_cluster(deps, connector)?.backend;
    let (client, max_bytes) = (deps.client_settings.shared(client.settings), client.max_bytes);
    let delivery = Delivery::for_dead_letters(Box::new(move || backend.writer(&client, max_bytes)));
    let delivery = delivery.map_err(|error| {
        ConnectError::fatal(format!("cannot create a producer for the dead letter queue {}: {error}", settings.topic))
    })?;
    Ok(DeadLetterQueue::new(settings, admin, delivery, make_reader))
}

/// Parses the `errors.*` settings and applies their defaults. Blank values count as unset. Java defines some of these
/// only for sinks; here they apply to all connectors.
fn parse_error_props(connector: &Props) -> Result<ParsedConfig> {
    let is_error_setting = |name: &str| name.starts_with("errors.");
    let configured = connector.iter().filter(|(name, text)| is_error_setting(name) && !text.trim().is_empty());
    let mut configured: Props = configured.map(|(name, text)| (name.clone(), text.clone())).collect();

    // As in Java, a record is skipped when its retries time out, but only if the queue keeps it.
    if configured.contains_key(RETRY_TIMEOUT) && configured.contains_key(DLQ_TOPIC) {
        configured.entry(RETRIABLE_TOLERANCE.to_owned()).or_insert_with(|| "all".to_owned());
    }

    let definition = shared_definition(ConnectorKind::Sink, None);
    let keys = definition.keys().iter().filter(|key| is_error_setting(&key.name)).cloned();
    keys.fold(retriable_errors_definition(), ConfigDef::define).parse(&configured)
}

fn error_settings(parsed: &ParsedConfig) -> ErrorSettings {
    // A negative timeout means no limit.
    let milliseconds = |name| u64::try_from(parsed.long(name)).ok().map(Duration::from_millis);
    ErrorSettings {
        tolerates: parsed.string("errors.tolerance") == "all",
        tolerates_retriable: parsed.string(RETRIABLE_TOLERANCE) == "all",
        retry_timeout: milliseconds(RETRY_TIMEOUT),
        retry_delay_max: milliseconds("errors.retry.delay.max.ms").unwrap_or_default(),
        log: parsed.bool("errors.log.enable"),
        log_records: parsed.bool("errors.log.include.messages"),
    }
}

/// Returns the class names of the connector's converters and transformations, if the error log or a dead letter queue
/// needs them.
fn reported_classes(
    settings: &ErrorSettings,
    has_queue: bool,
    deps: &Deps,
    connector: &Props,
) -> Option<Box<StepClasses>> {
    (settings.log || has_queue).then(|| Box::new(classes(deps, connector)))
}

/// Returns the fully qualified class names of the connector's converters and transformations.
fn classes(deps: &Deps, connector: &Props) -> StepClasses {
    let worker = &deps.config;
    let worker_converters = [&worker.key_converter, &worker.value_converter, &worker.header_converter];
    let chain_entries = chain_plugins(connector, worker_converters.map(|converter| Some(converter.class.as_str())));
    let registry = deps.registry();
    let qualified_name =
        |chain_plugin: &ChainPlugin| match registry.find_installed(chain_plugin.kind, &chain_plugin.name) {
            Ok(plugin) => plugin.class.to_string(),
            Err(_) => chain_plugin.name.clone(),
        };
    let mut names =
        chain_entries.iter().filter(|chain_plugin| chain_plugin.kind != PluginCategory::Predicate).map(qualified_name);
    // `chain_plugins` lists the three converters first.
    let [key, value, header] = std::array::from_fn(|_| names.next().unwrap_or_default());
    StepClasses { key, value, header, transformations: names.collect() }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn error_settings_match_java_defaults_and_semantics() {
        let read = |settings: Props| parse_error_props(&settings).map(|parsed| error_settings(&parsed));
        assert_eq!(read(props([("errors.tolerance", " "), ("topics", "a")])).unwrap(), ErrorSettings::default());
        let all = props([
            ("errors.tolerance", " all "),
            ("errors.retry.timeout", "-1"),
            ("errors.retry.delay.max.ms", "7"),
            ("errors.log.enable", "TRUE"),
            ("errors.log.include.messages", "true"),
        ]);
        let expected = ErrorSettings {
            tolerates_retriable: false,
            tolerates: true,
            retry_timeout: None,
            retry_delay_max: Duration::from_millis(7),
            log: true,
            log_records: true,
        };
        assert!(is_configured(&all) && is_configured(&props([("errors.deadletterqueue.topic.name", "q")])));
        assert!(!is_configured(&props([("errors.tolerance", "none"), ("errors.retry.timeout", "0"), ("topics", "a")])));
        assert_eq!(read(all).unwrap(), expected);
        let error = read(props([("errors.retry.timeout", "soon")])).unwrap_err();
        assert!(error.message().contains("errors.retry.timeout"), "{error}");
    }
}
