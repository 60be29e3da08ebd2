//! Builds the Kafka client settings for tasks and internal topics from the worker's settings and the connector's
//! overrides.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{ConnectError, Props, Result};

use crate::logins::WorkerLogins;
use crate::runtime::deps::Deps;
use crate::runtime::mirror::pin_cluster;
use crate::runtime::setting_errors::SettingErrors;
use crate::runtime::sink_groups::consumer_group;
use connect_backend::kafka::EXPIRING_CONNECTIONS_SETTING;
use connect_backend::{Backend, ClientSettings, Isolation, TopicAdmin};
use connect_config::WorkerConfig;
use connect_config::client_settings::hooks::with_hooks;
use connect_config::client_settings::{self, ClientKind, SettingProblem};
use connect_config::worker::{brokers, with_prefix};
use connect_history::{History, TopicSettings};
use connect_login::ConfigError;
use connect_pipeline::OffsetReset;
use connect_storage::config_store::ConfigStoreSettings;
use connect_storage::topic_log::LogSettings;

/// Default for `buffer.memory`, as in Java: the unacknowledged bytes allowed per task. Also used for each internal
/// topic.
const BUFFER_MEMORY_BYTES: usize = 32 * 1024 * 1024;

/// Default for `max.poll.records`, as in Java: the number of records in one `put`.
const MAX_POLL_RECORDS: usize = 500;

/// How often a sink checks its topics, unless `metadata.max.age.ms` is set. Java's default is five minutes, but its
/// consumer closes the partitions of a deleted topic as soon as a fetch fails, whereas librdkafka reports such a topic
/// only after half a minute. A check costs one or two small requests.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The cluster that a producer writes to.
pub struct TargetCluster {
    pub backend: Arc<dyn Backend>,
    /// The client settings for this cluster, under their Java names.
    pub client: Props,
}

/// The producer settings of a source task.
pub struct SourceProducer {
    /// Tasks with equal settings share a client.
    pub settings: ClientSettings,
    /// Maximum number of unacknowledged bytes.
    pub max_bytes: usize,
}

/// The settings of the admin client that creates a connector's target topics, or `None` to use the worker's.
pub type TopicAdminSettings = Option<ClientSettings>;

/// A result that has an error for each setting that cannot be applied.
type Checked<T> = std::result::Result<T, SettingErrors>;

/// The consumer settings of a sink task.
pub struct SinkConsumer {
    pub settings: ClientSettings,
    pub isolation: Isolation,
    /// The consumer group for committed offsets.
    pub group: String,
    /// Where to start in a partition without a committed offset.
    pub reset: OffsetReset,
    /// Maximum number of records in one `put`.
    pub max_poll_records: usize,
    /// How often to check for new topics and partitions.
    pub refresh_interval: Duration,
}

/// How long a broker holds an empty fetch of an internal topic. New records are still returned immediately. With
/// Kafka's default of 500 ms, these fetches were six of the fifteen requests per second of an idle worker.
const IDLE_FETCH_MS: u32 = 5000;

/// The usual timeout of an append to an internal topic.
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);

/// How much longer than an append the client keeps its records. This is the time that a broker has to respond to a
/// record that was sent at the last moment. After that the client closes the connection.
const RESPONSE_MARGIN: Duration = Duration::from_secs(3);

/// Returns the time after which the client drops a record for an internal topic by itself. The log purges its records
/// earlier, but after a freeze the client's threads may run first.
fn internal_message_timeout_ms(config: &WorkerConfig, linger_ms: u128) -> u128 {
    let timeout = config.offset_flush_timeout.max(APPEND_TIMEOUT).saturating_add(RESPONSE_MARGIN);
    (timeout.as_millis() + linger_ms).min(i32::MAX as u128)
}

/// Returns the client settings for the internal topics, based on the worker's unprefixed settings. A distinct client id
/// prevents sharing a client with tasks, so that purging the records of a suspended or abandoned task never affects an
/// internal topic.
pub fn internal_client_settings(config: &WorkerConfig, kind: ClientKind) -> Result<ClientSettings> {
    internal_client_settings_for_cluster(&config.client, config, kind)
}

/// Like [`internal_client_settings`], but for the cluster described by `client`.
pub fn internal_client_settings_for_cluster(
    client: &Props,
    config: &WorkerConfig,
    kind: ClientKind,
) -> Result<ClientSettings> {
    let mut settings = client_settings::client_settings(kind, client)?.settings;
    settings.insert("client.id".into(), format!("{}-internal", client_id_base(config)));
    match kind {
        ClientKind::Producer => {
            // Do not linger, because writes to the internal topics are latency-sensitive. Records that queue up during
            // a request are batched anyway.
            let linger_ms = settings.entry("linger.ms".into()).or_insert_with(|| "0".into());
            let timeout_ms = internal_message_timeout_ms(config, linger_ms.parse().unwrap_or(0));
            settings.insert("message.timeout.ms".into(), timeout_ms.to_string());
            settings.insert(EXPIRING_CONNECTIONS_SETTING.into(), "true".into());
        }
        // Lengthen the fetch wait only if the socket timeout is the default, because the wait could exceed a custom
        // timeout.
        ClientKind::Consumer if !settings.contains_key("socket.timeout.ms") => {
            settings.entry("fetch.wait.max.ms".into()).or_insert_with(|| IDLE_FETCH_MS.to_string());
        }
        _ => {}
    }
    Ok(settings)
}

/// Returns the settings for reading and writing an internal topic.
pub fn internal_topic_log_settings(config: &WorkerConfig, isolation: Isolation) -> Result<LogSettings> {
    let (reader, writer) = (
        internal_client_settings(config, ClientKind::Consumer)?,
        internal_client_settings(config, ClientKind::Producer)?,
    );
    Ok(LogSettings { reader, writer, writer_max_bytes: BUFFER_MEMORY_BYTES, isolation })
}

/// Returns the settings for the config topic. `writer` identifies this worker in the queue of workers that wait to
/// write to that topic.
pub fn config_store(config: &WorkerConfig, writer: Option<String>) -> Result<ConfigStoreSettings> {
    let log = internal_topic_log_settings(config, Isolation::ReadCommitted)?;
    let transactional_id = format!("connect-cluster-{}", config.group_id);
    let mut transactional_writer = log.writer.clone();
    // Only the client's debug log tells brokers without a transaction coordinator from slow ones.
    transactional_writer.entry("debug".into()).or_insert_with(|| "eos".into());
    Ok(ConfigStoreSettings { transactional_writer, log, transactional_id, writer })
}

/// Returns the history of connectors. It is kept in a topic of `cluster`, or else in memory. The topic is created like
/// the config topic.
pub fn history(
    config: &WorkerConfig,
    cluster: Option<&std::sync::Arc<dyn connect_backend::Backend>>,
) -> Result<History> {
    let backend = match cluster {
        _ if !config.history.is_enabled => return Ok(History::disabled()),
        None => return Ok(History::in_memory()),
        Some(backend) => backend.clone(),
    };
    let settings = TopicSettings {
        name: config.history.topic.clone(),
        replication_factor: config.config_storage.replication_factor.unwrap_or(-1),
        config: config.config_storage.settings.clone(),
        may_create: config.may_create_internal_topics,
        reader: internal_client_settings(config, ClientKind::Consumer)?,
        writer: internal_client_settings(config, ClientKind::Producer)?,
    };
    Ok(History::in_topic(backend, settings))
}

/// Returns the prefix of the worker's client ids (Java: `ConnectUtils.clientIdBase`).
fn client_id_base(config: &WorkerConfig) -> String {
    match config.client_id.trim() {
        "" => config.group_id.clone(),
        client_id => format!("{}-{client_id}", config.group_id),
    }
}

/// Returns the connection settings that all of the worker's clients start from. Clients with equal settings are shared,
/// so the client id is removed: it would give unrelated clients the same settings.
pub fn connection_settings(config: &WorkerConfig) -> Result<ClientSettings> {
    let mut settings = client_settings::client_settings(ClientKind::Admin, &config.client)?.settings;
    settings.remove("client.id");
    Ok(settings)
}

/// Returns the producer settings for a connector's source tasks.
pub fn source_producer(config: &WorkerConfig, connector: &Props) -> Result<SourceProducer> {
    Ok(producer_settings(config, connector)?)
}

/// Like [`source_producer`], but keeps the errors apart.
pub(crate) fn producer_settings(config: &WorkerConfig, connector: &Props) -> Checked<SourceProducer> {
    let mut resolved = connector_client_settings(config, ClientKind::Producer, connector)?;
    resolved.settings.entry("client.id".into()).or_insert_with(|| format!("{}-sources", client_id_base(config)));
    pin_cluster(connector, &mut resolved.settings);
    let max_bytes =
        resolved.buffer_memory_bytes.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(BUFFER_MEMORY_BYTES);
    Ok(SourceProducer { settings: resolved.settings, max_bytes })
}

/// Returns whether a connector's producer uses different brokers than the worker. Like Java, this compares the settings
/// without contacting a broker.
pub fn writes_to_other_cluster(config: &WorkerConfig, connector: &Props) -> bool {
    brokers(&config.client_props_of(ClientKind::Producer, connector)) != brokers(&config.client)
}

/// Returns the cluster that a connector's producer writes to.
pub fn target_cluster(deps: &Deps, connector: &Props) -> Result<TargetCluster> {
    if !writes_to_other_cluster(&deps.config, connector) {
        return Ok(TargetCluster { backend: deps.backend.clone(), client: deps.config.client.clone() });
    }
    check_policy(&deps.config, ClientKind::Producer, connector)?;
    let client = deps.config.client_props_of(ClientKind::Producer, connector);
    let mut settings = client_settings::client_settings(ClientKind::Admin, &client)?.settings;
    // Remove the inherited client id, for the same reason as in `connection_settings`.
    settings.remove("client.id");
    pin_cluster(connector, &mut settings);
    let backend = deps.backend.other_cluster(&settings).unwrap_or_else(|| deps.backend.clone());
    Ok(TargetCluster { backend, client })
}

/// Returns the admin client for looking up and creating a connector's target topics.
pub fn target_topic_admin(deps: &Deps, connector: &Props) -> Result<Arc<dyn TopicAdmin>> {
    open_topic_admin(deps, connector, topic_admin_settings(&deps.config, connector)?)
}

/// Like [`target_topic_admin`], with the result of [`topic_admin_settings`].
pub(crate) fn open_topic_admin(
    deps: &Deps,
    connector: &Props,
    settings: TopicAdminSettings,
) -> Result<Arc<dyn TopicAdmin>> {
    Ok(match settings {
        Some(settings) => target_cluster(deps, connector)?.backend.admin_with(&settings),
        None => deps.backend.admin(),
    })
}

/// Returns the settings for the admin client that creates a connector's target topics, or `None` to use the worker's.
/// If only the producer's brokers are overridden, the admin client uses them too. Java would create the topics on the
/// worker's brokers instead.
pub(crate) fn topic_admin_settings(config: &WorkerConfig, connector: &Props) -> Checked<TopicAdminSettings> {
    let mut resolved = connector_client_settings(config, ClientKind::Admin, connector)?;
    let mut admin_props = config.client_props_of(ClientKind::Admin, connector);
    let producer = config.client_props_of(ClientKind::Producer, connector);
    let has_admin_brokers = config.props.contains_key("admin.bootstrap.servers")
        || connector.contains_key("admin.override.bootstrap.servers");
    if !has_admin_brokers && producer.get("bootstrap.servers") != admin_props.get("bootstrap.servers") {
        admin_props = producer;
        admin_props.extend(with_prefix(connector, "admin.override."));
        let mut overrides = with_prefix(connector, "producer.override.");
        overrides.extend(with_prefix(connector, "admin.override."));
        let checked = WorkerLogins::new(config).check(&config.producer, &admin_props, &overrides);
        checked.map_err(|error| ConnectError::config(format!("admin.override.{error}")))?;
        resolved = client_settings::client_settings(ClientKind::Admin, &admin_props)?;
    }
    let mut worker_settings = config.client.clone();
    worker_settings.remove("client.id");
    if admin_props == worker_settings {
        return Ok(None);
    }
    resolved.settings.entry("client.id".into()).or_insert_with(|| format!("{}-topics", client_id_base(config)));
    pin_cluster(connector, &mut resolved.settings);
    Ok(Some(resolved.settings))
}

/// Like [`topic_admin_settings`], for a sink's dead letter queue. On a Java worker, the admin client of a sink that
/// reads other brokers must use them too, for the offsets API. The queue is still created where it is written.
pub(crate) fn queue_admin_settings(config: &WorkerConfig, connector: &Props) -> Checked<TopicAdminSettings> {
    let [consumer, admin, producer] = [ClientKind::Consumer, ClientKind::Admin, ClientKind::Producer]
        .map(|kind| config.client_props_of(kind, connector));
    let follows_consumer = config.consumes_from_other_brokers(connector) && brokers(&admin) == brokers(&consumer);

    if !follows_consumer || brokers(&admin) == brokers(&producer) {
        return topic_admin_settings(config, connector);
    }

    check_policy(config, ClientKind::Producer, connector)?;
    Ok(Some(client_settings::client_settings(ClientKind::Admin, &producer)?.settings))
}

/// Returns the consumer settings for a sink task.
pub fn sink_consumer(config: &WorkerConfig, name: &str, connector: &Props) -> Result<SinkConsumer> {
    Ok(consumer_settings(config, name, connector)?)
}

/// Like [`sink_consumer`], but keeps the errors apart.
pub(crate) fn consumer_settings(config: &WorkerConfig, name: &str, connector: &Props) -> Checked<SinkConsumer> {
    let mut resolved = connector_client_settings(config, ClientKind::Consumer, connector)?;
    let reset = match resolved.settings.remove("auto.offset.reset").as_deref() {
        None | Some("earliest" | "beginning" | "smallest") => OffsetReset::Earliest,
        Some("latest" | "end" | "largest") => OffsetReset::Latest,
        Some("error") => OffsetReset::None,
        Some(other) => OffsetReset::ByDuration(client_settings::reset_duration(other).ok_or_else(|| {
            ConnectError::config(format!(
                "auto.offset.reset is {other:?}; expected earliest, latest, none or by_duration"
            ))
        })?),
    };
    let isolation = match resolved.settings.remove("isolation.level").as_deref() {
        Some("read_uncommitted") => Isolation::ReadUncommitted,
        // Unlike in Java, a sink gets the records of aborted transactions only on request.
        _ => Isolation::ReadCommitted,
    };
    resolved.settings.remove("group.id");

    // The id omits the connector name, so that sinks with equal settings share a client. A sink with a small prefetch
    // queue needs its own, because the queue would run empty while a fetch waits for the idle partitions of others.
    let has_own_client = connector.contains_key("consumer.override.queued.min.messages");
    let suffix = if has_own_client { format!("sink-{name}") } else { "sinks".to_owned() };
    resolved.settings.entry("client.id".into()).or_insert_with(|| format!("{}-{suffix}", client_id_base(config)));

    let max_poll_records = resolved.max_poll_records.unwrap_or(MAX_POLL_RECORDS);
    let max_age = resolved.settings.get("metadata.max.age.ms").and_then(|text| text.parse().ok());
    let refresh_interval = max_age.map_or(REFRESH_INTERVAL, Duration::from_millis);
    let group = consumer_group(config, name, connector);
    Ok(SinkConsumer { settings: resolved.settings, isolation, group, reset, max_poll_records, refresh_interval })
}

/// Rejects overrides that the worker's policy forbids. Validation also checks this, but the policy may have changed
/// since then.
pub fn check_policy(config: &WorkerConfig, kind: ClientKind, connector: &Props) -> Result<()> {
    Ok(policy_errors(config, kind, connector).finish(Some(()))?)
}

fn policy_errors(config: &WorkerConfig, kind: ClientKind, connector: &Props) -> SettingErrors {
    let prefix = format!("{}override.", kind.prefix());
    let policy = &config.client_override_policy;
    let mut errors = SettingErrors::default();

    for name in with_prefix(connector, &prefix).into_keys().filter(|name| !policy.allows(name)) {
        let message = format!(
            "{prefix}{name}: the worker's override policy {} does not allow it; remove the override, or change \
             connector.client.config.override.policy",
            policy.name()
        );
        errors.push(ConnectError::config(message).with_setting(format!("{prefix}{name}")));
    }

    if errors.is_empty()
        && let Err(error) = check_login(config, kind, connector)
    {
        errors.push(ConnectError::config(error.to_string()).with_setting(error.setting));
    }

    errors
}

/// Rejects overrides that describe an invalid login, or one that the worker's settings do not allow.
pub fn check_login(config: &WorkerConfig, kind: ClientKind, connector: &Props) -> std::result::Result<(), ConfigError> {
    let prefix = format!("{}override.", kind.prefix());
    // The login of a team is as trusted as the worker's own, and no override changes it.
    if !connector.keys().any(|name| name.starts_with(&prefix)) || config.teams.login_of(connector).is_some() {
        return Ok(());
    }
    WorkerLogins::new(config).check_connector(kind, connector)
}

/// Returns the worker's settings for this kind of client, with the connector's overrides applied. Logs overrides that
/// have no effect; ineffective worker settings were already logged at startup.
fn connector_client_settings(
    config: &WorkerConfig,
    kind: ClientKind,
    connector: &Props,
) -> Checked<client_settings::ClientSettings> {
    let prefix = format!("{}override.", kind.prefix());
    let mut errors = policy_errors(config, kind, connector);

    // A login that is not allowed must not make the worker read the files that it names.
    let props =
        if errors.is_empty() { config.client_props_of(kind, connector) } else { plain_overrides(kind, connector) };
    let (resolved, problems) = client_settings::translate(kind, &props);

    for problem in problems {
        let setting = format!("{prefix}{}", problem.name);
        errors.push(ConnectError::config(format!("{prefix}{problem}")).with_setting(setting));
    }
    let resolved = errors.finish(Some(resolved))?;

    let warnings = with_hooks(kind, &props, &resolved.warnings);
    for warning in override_warnings(kind, &warnings, connector) {
        let connector = connector.get("name").map(String::as_str).unwrap_or_default();
        tracing::warn!(connector, "{warning}");
    }
    Ok(resolved)
}

/// Returns a connector's overrides for a client, without those for TLS and logins. Translating them reads no files.
pub(crate) fn plain_overrides(kind: ClientKind, connector: &Props) -> Props {
    let mut overrides = with_prefix(connector, &format!("{}override.", kind.prefix()));
    overrides.retain(|name, _| !client_settings::is_security(name));
    overrides
}

/// Returns the warnings that a task logs about the overrides for a client with the settings `client`.
pub(crate) fn ignored_overrides(kind: ClientKind, client: &Props, connector: &Props) -> Vec<String> {
    let (resolved, _errors) = client_settings::translate(kind, client);

    override_warnings(kind, &with_hooks(kind, client, &resolved.warnings), connector)
}

fn override_warnings(kind: ClientKind, warnings: &[SettingProblem], connector: &Props) -> Vec<String> {
    let prefix = format!("{}override.", kind.prefix());
    let overridden = warnings.iter().filter(|warning| connector.contains_key(&format!("{prefix}{}", warning.name)));

    overridden.map(|warning| format!("{prefix}{warning}")).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn worker(settings: &[(&str, &str)]) -> WorkerConfig {
        let converter = "org.apache.kafka.connect.storage.StringConverter";
        let needed = [("bootstrap.servers", "a:1"), ("key.converter", converter), ("value.converter", converter)];
        WorkerConfig::from_props(props(&[&needed[..], settings].concat())).unwrap()
    }

    fn props(settings: &[(&str, &str)]) -> Props {
        settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn sinks_read_committed_records_and_check_their_topics_often_unless_configured() {
        let read = |settings| {
            let consumer = sink_consumer(&worker(settings), "a", &Props::new()).unwrap();
            (consumer.isolation, consumer.refresh_interval.as_secs())
        };
        let configured = [("consumer.isolation.level", "READ_UNCOMMITTED"), ("consumer.metadata.max.age.ms", "60000")];

        assert_eq!(read(&[]), (Isolation::ReadCommitted, 5));
        assert_eq!(read(&configured), (Isolation::ReadUncommitted, 60));
    }

    #[test]
    fn worker_credentials_are_not_sent_to_other_brokers() {
        let jaas =
            r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="u" password="hunter2";"#;
        let credentials =
            [("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", jaas)];
        let has_password = |config: &WorkerConfig, connector: &Props| {
            source_producer(config, connector).unwrap().settings.values().any(|value| value.contains("hunter2"))
        };
        let config = worker(&credentials);
        assert!(has_password(&config, &Props::new()));
        assert!(!has_password(&config, &props(&[("producer.override.bootstrap.servers", "c:3")])));
        let config = worker(&[&credentials[..], &[("producer.bootstrap.servers", "c:3")]].concat());
        assert!(!has_password(&config, &Props::new()));

        let sink_has_password = |config: &WorkerConfig, connector: &Props| {
            sink_consumer(config, "a", connector).unwrap().settings.values().any(|value| value.contains("hunter2"))
        };
        assert!(sink_has_password(&config, &Props::new()));
        assert!(!sink_has_password(&config, &props(&[("consumer.override.bootstrap.servers", "c:3")])));
        let config = worker(&[&credentials[..], &[("consumer.bootstrap.servers", "c:3")]].concat());
        assert!(!sink_has_password(&config, &Props::new()));
    }

    #[test]
    fn broker_order_does_not_affect_cluster_comparison() {
        let config = worker(&[("bootstrap.servers", "a:1, b:2")]);
        for (brokers, expected) in [("b:2,a:1", false), (" a:1,,b:2", false), ("a:1", true), ("c:3", true)] {
            let connector = props(&[("producer.override.bootstrap.servers", brokers)]);
            assert_eq!(writes_to_other_cluster(&config, &connector), expected, "{brokers}");
        }
        assert!(!writes_to_other_cluster(&config, &props(&[("admin.override.bootstrap.servers", "c:3")])));
        assert!(writes_to_other_cluster(&worker(&[("producer.bootstrap.servers", "c:3")]), &Props::new()));
    }

    #[test]
    fn topics_are_created_on_producer_cluster_by_default() {
        let config = worker(&[("client.id", "mine")]);
        let brokers = |config: &WorkerConfig, connector: &[(&str, &str)]| {
            let settings = topic_admin_settings(config, &props(connector)).unwrap();
            settings.map(|settings| settings["bootstrap.servers"].clone())
        };
        let (producer, admin) = ("producer.override.bootstrap.servers", "admin.override.bootstrap.servers");
        for (connector, expected) in [
            (&[][..], None),
            (&[("producer.override.linger.ms", "9")], None),
            (&[("admin.override.request.timeout.ms", "9000")], Some("a:1")),
            (&[(producer, "c:3"), ("producer.override.linger.ms", "9")], Some("c:3")),
            (&[(producer, "c:3"), (admin, "d:4")], Some("d:4")),
            (&[(admin, "d:4")], Some("d:4")),
        ] {
            assert_eq!(brokers(&config, connector).as_deref(), expected, "{connector:?}");
        }
        assert_eq!(brokers(&worker(&[("producer.bootstrap.servers", "c:3")]), &[]).as_deref(), Some("c:3"));
        let strict = worker(&[("connector.client.config.override.policy", "None")]);
        assert!(topic_admin_settings(&strict, &props(&[(admin, "d:4")])).is_err());
    }

    #[test]
    fn queue_is_created_on_the_producer_cluster_if_the_admin_client_follows_the_consumer() {
        let overrides = [("consumer.override.bootstrap.servers", "c:3"), ("admin.override.bootstrap.servers", "c:3")];

        let settings = queue_admin_settings(&worker(&[]), &props(&overrides)).unwrap().unwrap();

        assert_eq!(settings["bootstrap.servers"], "a:1");
    }

    #[test]
    fn override_policy_applies_to_existing_configurations() {
        let config = worker(&[("connector.client.config.override.policy", "None")]);
        let error = source_producer(&config, &props(&[("producer.override.linger.ms", "9")])).err().unwrap();
        assert!(error.message().contains("producer.override.linger.ms") && error.message().contains("None"), "{error}");
        assert!(sink_consumer(&config, "a", &props(&[("consumer.override.max.poll.records", "9")])).is_err());
        assert!(source_producer(&config, &props(&[("consumer.override.max.poll.records", "9")])).is_ok());
    }

    /// librdkafka refuses to create a client if one setting conflicts with another, even where Java accepts the value.
    #[tokio::test]
    async fn client_is_created_for_every_number_that_java_accepts() {
        // No broker is needed to create a client.
        let kafka = connect_backend::open("", &ClientSettings::new()).unwrap();
        for kind in [ClientKind::Producer, ClientKind::Consumer] {
            let names =
                [client_settings::client_names(kind), client_settings::client_names(ClientKind::Admin)].concat();
            let mut tried = BTreeSet::new();
            for (name, number) in names.iter().flat_map(|name| ["0", "1", "2147483647"].map(|number| (*name, number))) {
                let resolved = client_settings::client_settings(kind, &props(&[(name, number)]));
                let settings = resolved.map(|resolved| resolved.settings).unwrap_or_default();
                // Skip broker addresses, which would trigger a DNS lookup.
                if settings.contains_key("bootstrap.servers") || !tried.insert(settings.clone()) {
                    continue;
                }
                let error = match kind {
                    ClientKind::Producer => kafka.writer(&settings, 1).err(),
                    _ => kafka.shared_reader(&settings, Isolation::ReadUncommitted).err(),
                };
                assert!(error.is_none(), "{kind:?} with {name}={number}: {error:?}");
            }
            assert!(tried.len() > 30, "{tried:?}");
        }
    }

    /// Sinks with equal effective settings share a client. Including the connector name in the settings would give each
    /// sink its own.
    #[test]
    fn sinks_share_their_client() {
        let config = worker(&[]);
        let settings = |name: &str, more: &[(&str, &str)]| {
            let consumer = sink_consumer(&config, name, &props(&[&[("name", name)], more].concat())).unwrap();
            (consumer.settings, consumer.isolation)
        };
        assert_eq!(settings("one", &[]), settings("two", &[]));
        assert_eq!(settings("one", &[]), settings("two", &[("consumer.override.max.poll.records", "7")]));
        assert_ne!(settings("one", &[]), settings("two", &[("consumer.override.client.id", "mine")]));
        assert_ne!(settings("one", &[]), settings("two", &[("consumer.override.isolation.level", "read_uncommitted")]));

        let small_queue = [("consumer.override.queued.min.messages", "2000")];
        assert_eq!(settings("one", &small_queue).0["queued.min.messages"], "2000");
        assert_ne!(settings("one", &small_queue), settings("two", &small_queue));
    }

    /// A stopping task may purge its client, so the internal topics must never share that client, regardless of the
    /// worker configuration.
    #[test]
    fn sources_share_no_client_with_the_internal_topics() {
        for client_id in [None, Some("mine")] {
            let mut props = Props::from([("bootstrap.servers".to_owned(), "localhost:9092".to_owned())]);
            for converter in ["key.converter", "value.converter"] {
                props.insert(converter.into(), "org.apache.kafka.connect.storage.StringConverter".into());
            }
            props.extend(client_id.map(|id| ("client.id".to_owned(), id.to_owned())));
            let config = WorkerConfig::from_props(props).unwrap();
            let source = source_producer(&config, &Props::new()).unwrap().settings;
            let internal = internal_client_settings(&config, ClientKind::Producer).unwrap();
            assert_ne!(source.get("client.id"), internal.get("client.id"));
            assert!(!connection_settings(&config).unwrap().contains_key("client.id"));
            let base = client_id.map_or("connect-cluster".to_owned(), |id| format!("connect-cluster-{id}"));
            assert_eq!(internal["client.id"], format!("{base}-internal"));
        }
    }
}
