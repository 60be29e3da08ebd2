//! Parses and validates the worker config (Java: `DistributedConfig`).
//!
//! Setting names, types and defaults match Java, with two exceptions:
//!
//! * Java requires the group ID and the three internal topics. Here they default to the names in Kafka's example file.
//! * connect-node adds its own settings. `table.rs` lists only Java's.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::time::Duration;

use connect_api::{ConnectError, ParsedConfig, Props, Result};

use super::client_settings::{self, ClientKind, SettingProblem};
use super::environment;
use super::jaas_file;
use super::jvm_options::InheritedOptions;
use super::labels;
use super::list::{elements, without_empty};
use super::loader;
use super::names::{self, LineNumbers};
use super::override_policy::OverridePolicy;
pub use super::prefix::with_prefix;
use super::providers::Providers;
use super::teams::{self, Teams};

pub(crate) mod access_names;
mod definition;
mod gossip;
mod history;
mod inspection;
pub mod java;
mod listeners;
pub(crate) mod metrics_listeners;
mod rejected;
pub mod rest;
pub mod table;

pub use access_names::check_access_spelling;
pub(crate) use definition::definition;
pub use gossip::{GossipConfig, SECRET_MIN_BYTES};
pub use history::HistoryConfig;
pub use inspection::Inspection;
pub use java::JavaConfig;
use listeners::parse_listeners;
pub use listeners::{Listener, RestListener, Scheme};
pub use metrics_listeners::MetricsListener;
use metrics_listeners::MetricsListeners;
pub use rejected::RejectedSetting;
pub use rest::RestConfig;

/// Smaller values of `session.timeout.ms`, which Java accepts, are raised to this one.
const SESSION_TIMEOUT_MIN_MS: i32 = 1_000;

/// A converter class and its settings.
#[derive(Debug, Clone, PartialEq)]
pub struct ConverterConfig {
    /// The class as configured: a fully qualified name or an alias.
    pub class: String,
    /// The converter's settings, without the prefix.
    pub props: Props,
}

/// One of the three internal topics.
#[derive(Debug, Clone, PartialEq)]
pub struct StorageTopic {
    /// The topic name.
    pub name: String,
    /// The partition count at creation, or `None` for the broker default.
    pub partitions: Option<i32>,
    /// The replication factor at creation, or `None` for the broker default.
    pub replication_factor: Option<i16>,
    /// Topic settings applied at creation, in addition to the settings that the worker enforces, such as
    /// `cleanup.policy`.
    pub settings: Props,
}

/// The value of `exactly.once.source.support`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExactlyOnceSource {
    /// Source offsets are written after their records.
    Disabled,
    /// Like `Disabled`, but other workers may already have exactly-once delivery enabled. This is the intermediate step
    /// of a rolling upgrade.
    Preparing,
    /// Source records and their offsets are written in one transaction.
    Enabled,
}

/// The configuration of a worker.
#[derive(Clone, PartialEq)]
pub struct WorkerConfig {
    /// The comma-separated broker addresses.
    pub bootstrap_servers: String,
    /// The name of the worker group. Also part of the transactional ID used for the config topic.
    pub group_id: String,
    /// The client ID, or an empty string if it is not set.
    pub client_id: String,
    /// The topic for connector and task configs. It always has one partition.
    pub config_storage: StorageTopic,
    /// The topic for source offsets.
    pub offset_storage: StorageTopic,
    /// The topic for connector and task statuses.
    pub status_storage: StorageTopic,
    /// The default converter for record keys.
    pub key_converter: ConverterConfig,
    /// The default converter for record values.
    pub value_converter: ConverterConfig,
    /// The default converter for headers.
    pub header_converter: ConverterConfig,
    /// How often offsets are committed.
    pub offset_flush_interval: Duration,
    /// The timeout for one offset commit.
    pub offset_flush_timeout: Duration,
    /// The total time allowed for all tasks to stop.
    pub task_shutdown_graceful_timeout: Duration,
    /// The REST listeners. There is always at least one.
    pub listeners: Vec<RestListener>,
    /// The protocol that other workers use to reach this one. If `None`, `http` is used if any listener uses `http`.
    pub rest_advertised_listener: Option<Scheme>,
    /// The host name that other workers and users use to reach this one. If `None`, the listener's host or the local
    /// address is used.
    pub rest_advertised_host_name: Option<String>,
    /// The port that other workers and users use to reach this one.
    pub rest_advertised_port: Option<u16>,
    /// The remaining REST settings.
    pub rest: RestConfig,
    /// The additional listeners that serve only `/metrics`, in place of a Java worker's exporter.
    pub metrics_listeners: Vec<MetricsListener>,
    /// Whether sources may use transactions.
    pub exactly_once_source: ExactlyOnceSource,
    /// Whether a source can ask for transactions with `exactly.once.enable`. It cannot in standalone mode.
    pub allows_exactly_once_connectors: bool,
    /// Whether missing internal topics are created, including the history topic and connectors' own offset topics.
    pub may_create_internal_topics: bool,
    /// Whether source topics are created according to the connector's `topic.creation.*` settings.
    pub topic_creation_enable: bool,
    /// Whether the topics that each connector uses are tracked.
    pub topic_tracking_enable: bool,
    /// Whether a connector's tracked topics may be reset.
    pub topic_tracking_allow_reset: bool,
    /// The policy that decides which client settings connectors may override.
    pub client_override_policy: OverridePolicy,
    /// The login handler classes from JARs that connectors may configure.
    pub client_override_login_handlers: Vec<String>,
    /// The maximum lease duration: how long a worker may keep running tasks after it loses contact with the cluster.
    /// Each worker publishes its actual lease duration, and other workers wait at least that long before they take over
    /// its tasks.
    pub worker_fence_timeout: Duration,
    /// How long a worker may keep running tasks without the internal topics, if no other worker objects.
    pub lease_extension: Duration,
    /// Whether the user has set the extension, which then also applies while no internal partition is reachable.
    pub is_lease_extension_set: bool,
    /// How long another worker may be silent, or without a lease, before it is evicted.
    pub session_timeout: Duration,
    /// How long the connectors and tasks of a lost worker stay unassigned in case it returns. Must be the same on all
    /// workers.
    pub scheduled_rebalance_max_delay: Duration,
    /// What identifies the worker in drains and moves, if not its advertised address.
    pub name: Option<String>,
    /// The set of workers that replace each other, if this worker belongs to one.
    pub deployment: Option<String>,
    /// The labels that connectors can require.
    pub labels: Props,
    /// The time after which a plugin callback is considered hung.
    pub task_callback_timeout: Duration,
    /// The time without progress after which a task reports in its status what it is waiting for.
    pub task_stall_report: Duration,
    /// The age of a task's oldest pending record above which the task is behind.
    pub health_lag_max: Duration,
    /// The memory that all object store sinks of the worker share for open files and uploads, in bytes.
    pub object_store_memory: usize,
    /// Settings for worker discovery and failure detection.
    pub gossip: GossipConfig,
    /// Settings for the history of connectors.
    pub history: HistoryConfig,
    /// Settings for finding and running Java plugins.
    pub java: JavaConfig,
    /// How often `plugin.path` is checked for changes. Zero if it is read only at startup.
    pub plugin_reload_interval: Duration,
    /// The settings of the worker's own clients, which access the internal topics.
    pub client: Props,
    /// The settings of source task producers: `producer.*` without the prefix, layered over the worker's client
    /// settings.
    pub producer: Props,
    /// The settings of sink task consumers, built in the same way from `consumer.*`.
    pub consumer: Props,
    /// The settings of connector admin clients, built in the same way from `admin.*`.
    pub admin: Props,
    /// What the connectors of each team may use.
    pub teams: Teams,
    /// The config providers that resolve references in connector configs.
    pub providers: Providers,
    /// All settings as written, with references resolved.
    pub props: Props,
    /// Unknown setting names, which may be typos and are reported in one warning. A name that may be a secret is
    /// replaced with its line number and length.
    pub unknown_keys: Vec<String>,
    /// Settings that Java requires but that were omitted, with the defaults in use.
    pub defaulted: Vec<(&'static str, String)>,
    /// Warnings to log once, about settings that do not behave as they do in Java.
    pub warnings: Vec<String>,
}

/// Omits `props` and the client settings, which contain secrets.
impl fmt::Debug for WorkerConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkerConfig")
            .field("bootstrap_servers", &self.bootstrap_servers)
            .field("group_id", &self.group_id)
            .field("listeners", &self.listeners)
            .finish_non_exhaustive()
    }
}

impl WorkerConfig {
    /// Returns the Java-style settings for a connector's client: the worker's settings for that client kind, with the
    /// connector's overrides (`producer.override.*` and so on) applied. Translate them with
    /// [`client_settings`](super::client_settings::client_settings).
    ///
    /// A connector that uses different brokers must supply its own credentials, because the worker's credentials must
    /// not be sent to those brokers. A `bootstrap.servers` override that is empty or equal to the worker's brokers is
    /// ignored. The login of the connector's team, which is found by the setting `name`, cannot be overridden.
    pub fn client_props_of(&self, kind: ClientKind, connector: &Props) -> Props {
        let settings = match kind {
            ClientKind::Producer => &self.producer,
            ClientKind::Consumer => &self.consumer,
            ClientKind::Admin => &self.admin,
        };
        let mut overrides = with_prefix(connector, &format!("{}override.", kind.prefix()));
        let mut inherited = Cow::Borrowed(settings);
        if let Some(login) = self.teams.login_of(connector) {
            overrides.retain(|name, _| !teams::affects_login(name));
            overrides.extend(login.clone());
            inherited = client_settings::login::inherited_by_team(settings, login);
        }
        if brokers(&overrides).is_empty() || brokers(&overrides) == brokers(settings) {
            overrides.remove("bootstrap.servers");
        }
        let isolated = overrides.contains_key("bootstrap.servers");
        layer_settings(&inherited, overrides, isolated)
    }

    /// Returns whether a connector's client logs in with credentials that are set only for the worker's own clients. A
    /// Java worker would not pass them on.
    pub fn lends_login(&self, kind: ClientKind, connector: &Props) -> bool {
        const CREDENTIALS: [&str; 3] = ["sasl.jaas.config", "ssl.keystore.location", "ssl.keystore.key"];
        let client = self.client_props_of(kind, connector);

        CREDENTIALS.into_iter().any(|name| {
            let own = self.client.get(name).filter(|text| !text.trim().is_empty());
            own.is_some() && client.get(name) == own && !self.props.contains_key(&format!("{}{name}", kind.prefix()))
        })
    }

    /// Returns whether a sink with these settings would read from brokers other than the worker's.
    pub fn consumes_from_other_brokers(&self, connector: &Props) -> bool {
        brokers(&self.client_props_of(ClientKind::Consumer, connector)) != brokers(&self.client)
    }

    /// Returns whether all sources write in transactions.
    pub fn has_exactly_once_sources(&self) -> bool {
        self.exactly_once_source == ExactlyOnceSource::Enabled
    }

    /// Returns whether the source with these settings writes in transactions.
    pub fn is_exactly_once(&self, connector: &Props) -> bool {
        self.has_exactly_once_sources()
            || (self.allows_exactly_once_connectors && crate::connector::enables_exactly_once(connector))
    }

    /// Loads an optional `.properties` file (see [`settings_file`](super::settings_file)) and overrides it with the
    /// settings in `variables` (see [`environment`](super::environment)). Config providers can read only these
    /// variables.
    pub fn load(path: Option<&Path>, variables: &BTreeMap<String, String>) -> Result<Self> {
        let (mut config, load_warnings) = loader::load(path, variables, |props, lines| {
            access_names::check_variables(variables, &props)?;
            Self::parse_props(props, lines, variables)
        })?;
        config.warnings.extend(load_warnings);
        config.providers.withhold_own_secrets(path, &config.props, variables);
        Ok(config)
    }

    /// Loads a `.properties` file and ignores the environment.
    pub fn read(path: &Path) -> Result<Self> {
        Self::load(Some(path), &BTreeMap::new())
    }

    /// Parses and validates the settings. The error lists every invalid setting. Config providers can read the
    /// environment of this process.
    pub fn from_props(props: Props) -> Result<Self> {
        Self::parse_props(props, &LineNumbers::new(), &environment::variables())
    }

    /// Like [`WorkerConfig::from_props`], but with the line numbers of a file and an explicit environment.
    pub(crate) fn parse_props(
        unresolved: Props,
        lines: &LineNumbers,
        variables: &BTreeMap<String, String>,
    ) -> Result<Self> {
        let (providers, props) = resolve(&unresolved, variables)?;
        let definition = definition();
        access_names::check_settings(&props, &definition)?;
        let (props, metrics_listeners, environment_warnings) = apply_java_environment(props, variables);
        let config = definition.parse(&without_empty_port(&props))?;
        let (clients, client_problems, client_warnings) = build_client_props(&props);
        rejected::fail_if_any(&rejected::find(&props, client_problems))?;
        let listeners = parse_listeners("listeners", config.list("listeners"))?;
        let teams = Teams::parse(&props)?;
        let value_warnings = unknown_provider_warnings(&providers, &unresolved, lines)
            .chain(providers.warnings())
            .chain(teams.check_logins(&clients.consumer)?)
            .chain(environment_warnings)
            .chain(access_names::variable_warnings(variables))
            .chain(rest::collect_warnings(&config, &props, &listeners));
        let warnings = ignored_setting_warnings(&props).chain(value_warnings).chain(client_warnings).collect();
        let storage = |store_name: &str, fixed_partitions: Option<i32>| {
            storage_topic(&config, &props, store_name, fixed_partitions)
        };
        let converter = |name: &str| ConverterConfig {
            class: config.class(name).to_owned(),
            props: with_prefix(&props, &format!("{name}.")),
        };
        let duration = |name: &str| Duration::from_millis(u64::try_from(config.long(name)).unwrap_or(0));
        let advertised_host =
            config.opt_string("rest.advertised.host.name").map(str::trim).filter(|host| !host.is_empty());
        Ok(WorkerConfig {
            bootstrap_servers: without_empty(config.list("bootstrap.servers")).join(","),
            group_id: config.string("group.id").to_owned(),
            client_id: config.string("client.id").to_owned(),
            config_storage: storage("config", Some(1)),
            offset_storage: storage("offset", None),
            status_storage: storage("status", None),
            key_converter: converter("key.converter"),
            value_converter: converter("value.converter"),
            header_converter: converter("header.converter"),
            offset_flush_interval: duration("offset.flush.interval.ms"),
            offset_flush_timeout: duration("offset.flush.timeout.ms"),
            task_shutdown_graceful_timeout: duration("task.shutdown.graceful.timeout.ms"),
            rest: rest::parse(&config, &props, &listeners)?,
            listeners,
            metrics_listeners,
            rest_advertised_listener: config.opt_string(ADVERTISED_LISTENER).and_then(Scheme::parse),
            rest_advertised_host_name: advertised_host.map(str::to_owned),
            rest_advertised_port: config.opt_int(ADVERTISED_PORT).and_then(|port| u16::try_from(port).ok()),
            exactly_once_source: match config.string("exactly.once.source.support").to_ascii_lowercase().as_str() {
                "enabled" => ExactlyOnceSource::Enabled,
                "preparing" => ExactlyOnceSource::Preparing,
                _ => ExactlyOnceSource::Disabled,
            },
            allows_exactly_once_connectors: true,
            may_create_internal_topics: config.bool("internal.topics.automatic.creation.enable"),
            topic_creation_enable: config.bool("topic.creation.enable"),
            topic_tracking_enable: config.bool("topic.tracking.enable"),
            topic_tracking_allow_reset: config.bool("topic.tracking.allow.reset"),
            client_override_policy: OverridePolicy::from_props(&props).map_err(ConnectError::config)?,
            client_override_login_handlers: config.list("connector.client.config.override.login.handlers").to_vec(),
            worker_fence_timeout: duration("worker.fence.timeout.ms"),
            lease_extension: duration("worker.lease.extension.ms"),
            is_lease_extension_set: props.contains_key("worker.lease.extension.ms"),
            session_timeout: Duration::from_millis(
                config.int("session.timeout.ms").max(SESSION_TIMEOUT_MIN_MS).unsigned_abs().into(),
            ),
            scheduled_rebalance_max_delay: Duration::from_millis(
                config.int("scheduled.rebalance.max.delay.ms").unsigned_abs().into(),
            ),
            name: Some(config.string(labels::WORKER_NAME).to_owned()).filter(|name| !name.is_empty()),
            deployment: Some(config.string(labels::WORKER_DEPLOYMENT).to_owned()).filter(|name| !name.is_empty()),
            labels: labels::parse_labels(config.string(labels::WORKER_LABELS)).map_err(ConnectError::config)?,
            task_callback_timeout: duration("task.callback.timeout.ms"),
            task_stall_report: duration("task.stall.report.ms"),
            health_lag_max: duration("health.lag.max.ms"),
            gossip: gossip::parse(&config)?,
            object_store_memory: config.long("object.store.memory.bytes") as usize,
            history: history::parse(&config)?,
            java: JavaConfig { teams: teams.clone(), ..java::parse(&config)? },
            plugin_reload_interval: duration("plugin.reload.interval.ms"),
            client: clients.worker,
            producer: clients.producer,
            consumer: clients.consumer,
            admin: clients.admin,
            teams,
            unknown_keys: table::unknown_settings(&props, &definition)
                .iter()
                .map(|name| printable_name(name, lines))
                .collect(),
            defaulted: defaulted_settings(&config, &props),
            warnings,
            providers,
            props,
        })
    }
}

/// Resolves the references to config providers, and adds the credentials from a JAAS file.
fn resolve(unresolved: &Props, variables: &BTreeMap<String, String>) -> Result<(Providers, Props)> {
    let providers = Providers::new(unresolved, variables)?;
    let resolved = providers.resolve_at_startup(unresolved)?.into_settings();
    let props = jaas_file::with_jaas_credentials(resolved, variables)?;

    Ok((providers, props))
}

/// Applies what a Java worker gets from its JVM options and agents. Returns the adjusted settings, the metrics
/// listeners, and warnings about everything that has no effect.
fn apply_java_environment(
    mut props: Props,
    variables: &BTreeMap<String, String>,
) -> (Props, Vec<MetricsListener>, Vec<String>) {
    let MetricsListeners { listeners, mut warnings } = MetricsListeners::extract(&mut props, variables);
    warnings.extend(InheritedOptions::read(variables).warnings);
    (props, listeners, warnings)
}

/// Returns a warning for each ignored setting whose value would have an effect in Java.
fn ignored_setting_warnings(props: &Props) -> impl Iterator<Item = String> {
    table::ignored_settings(props).map(|setting| format!("{} has no effect: {}", setting.name, setting.note))
}

const ADVERTISED_LISTENER: &str = "rest.advertised.listener";
const ADVERTISED_PORT: &str = "rest.advertised.port";

/// Treats an empty advertised port as unset, like an empty host name, because config templates often leave it blank.
fn without_empty_port(props: &Props) -> Props {
    let mut props = props.clone();
    props.retain(|name, text| name != ADVERTISED_PORT || !text.trim().is_empty());
    props
}

/// The settings of all clients, with Java names.
struct AllClientProps {
    worker: Props,
    producer: Props,
    consumer: Props,
    admin: Props,
}

/// Returns the settings of all clients, followed by their errors and warnings.
fn build_client_props(props: &Props) -> (AllClientProps, Vec<RejectedSetting>, Vec<String>) {
    let worker: Props = props
        .iter()
        .filter(|(name, _)| table::is_client_setting(name))
        .map(|(name, text)| (name.clone(), text.clone()))
        .collect();
    let clients = AllClientProps {
        producer: connector_client_props(&worker, props, "producer."),
        consumer: connector_client_props(&worker, props, "consumer."),
        admin: connector_client_props(&worker, props, "admin."),
        worker,
    };
    let (mut problems, mut warnings) = (Vec::new(), Vec::new());
    let (_, worker_errors) = client_settings::translate(ClientKind::Admin, &clients.worker);
    for (prefix, kind, settings) in [
        ("", ClientKind::Admin, &clients.worker),
        ("producer.", ClientKind::Producer, &clients.producer),
        ("consumer.", ClientKind::Consumer, &clients.consumer),
        ("admin.", ClientKind::Admin, &clients.admin),
    ] {
        let (translated, errors) = client_settings::translate(kind, settings);
        // Errors in top-level settings are reported only once, without a prefix.
        let is_not_duplicate = |problem: &&SettingProblem| prefix.is_empty() || !worker_errors.contains(*problem);
        let own_errors = errors.iter().filter(is_not_duplicate);
        problems.extend(own_errors.map(|problem| RejectedSetting::of_client(prefix, problem)));
        let is_set_for_this_client =
            |warning: &&SettingProblem| prefix.is_empty() || props.contains_key(&format!("{prefix}{}", warning.name));
        let own_warnings = client_settings::hooks::with_hooks(kind, settings, &translated.warnings);
        warnings.extend(own_warnings.iter().filter(is_set_for_this_client).map(|warning| format!("{prefix}{warning}")));
    }
    (clients, problems, warnings)
}

/// Returns a client's bootstrap servers as a set, so that order and whitespace do not affect comparisons.
pub fn brokers(client: &Props) -> BTreeSet<&str> {
    elements(client.get("bootstrap.servers").map_or("", String::as_str)).collect()
}

/// Returns the settings for one kind of connector client: the worker's client settings, overridden by the settings with
/// `prefix`. If those include `bootstrap.servers` or `security.protocol`, no security settings are inherited. Java
/// differs: its producers and consumers inherit only the brokers.
fn connector_client_props(worker: &Props, props: &Props, prefix: &str) -> Props {
    let mut prefixed_props = with_prefix(props, prefix);
    // `admin.listeners` is a REST setting.
    prefixed_props.retain(|name, _| !name.starts_with("listeners"));
    let isolated = prefixed_props.contains_key("security.protocol") || prefixed_props.contains_key("bootstrap.servers");
    let mut settings = layer_settings(worker, prefixed_props.clone(), isolated);
    if !prefixed_props.contains_key("client.id") {
        // The top-level `client.id` identifies only the worker's own clients.
        settings.remove("client.id");
    }
    settings
}

/// Layers `overrides` over `base`. If `isolated` is set, security settings are not inherited, so that credentials are
/// not sent to other brokers.
fn layer_settings(base: &Props, overrides: Props, isolated: bool) -> Props {
    let inherits = |name: &str| !(isolated && client_settings::is_security(name));
    let inherited = base.iter().filter(|(name, _)| inherits(name)).map(|(name, text)| (name.clone(), text.clone()));
    inherited.chain(overrides).collect()
}

fn printable_name(name: &str, lines: &LineNumbers) -> String {
    names::printable(name, lines.get(name).copied()).into_owned()
}

/// Returns the omitted settings that Java requires, with the defaults that connect-node uses.
fn defaulted_settings(config: &ParsedConfig, props: &Props) -> Vec<(&'static str, String)> {
    let required = ["group.id", "config.storage.topic", "offset.storage.topic", "status.storage.topic"];
    let absent = required.into_iter().filter(|name| !props.contains_key(*name));
    absent.map(|name| (name, config.string(name).to_owned())).collect()
}

/// Returns a warning for each setting that references an unknown config provider.
fn unknown_provider_warnings<'a>(
    providers: &'a Providers,
    unresolved: &'a Props,
    lines: &'a LineNumbers,
) -> impl Iterator<Item = String> {
    providers.unknown_provider_settings(unresolved).map(move |name| {
        let name = printable_name(name, lines);
        format!(
            "{name} references a provider that is not listed in config.providers, so the reference is used literally"
        )
    })
}

fn storage_topic(
    config: &ParsedConfig,
    props: &Props,
    store_name: &str,
    fixed_partitions: Option<i32>,
) -> StorageTopic {
    let prefix = format!("{store_name}.storage.");
    let mut settings = with_prefix(props, &prefix);
    // These names are either not topic settings, or are enforced by the worker. `file.filename` belongs to standalone
    // mode, but may be present because many users keep one file for both modes.
    let reserved_names = ["topic", "partitions", "replication.factor", "cleanup.policy", "file.filename"];
    settings.retain(|name, _| !reserved_names.contains(&name.as_str()));
    StorageTopic {
        name: config.string(&format!("{prefix}topic")).to_owned(),
        partitions: fixed_partitions
            .or_else(|| Some(config.int(&format!("{prefix}partitions"))).filter(|&count| count > 0)),
        replication_factor: Some(config.short(&format!("{prefix}replication.factor"))).filter(|&count| count > 0),
        settings,
    }
}

#[cfg(test)]
mod tests;
