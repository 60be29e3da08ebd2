//! Builds the partitioners and interceptors ("hooks") of a task's Kafka clients. Kafka's partitioners run in the
//! worker, and Java classes in the connector's JVM.

mod jvm;
mod settings;

use std::sync::Arc;
use std::time::Duration;

use connect_api::{ConnectError, Props, Result};
use connect_backend::Backend;
use connect_config::client_settings::hooks::Partitioner;
use connect_config::client_settings::{ClientHooks, ClientKind};
use connect_config::connector::{JAVA_SETTINGS, used_clients};
use connect_config::{ConnectorKind, WorkerConfig};
use connect_java_host::{HookSpec, PluginLocation, TaskName, has_class};
use connect_pipeline::{
    ConsumerHooks, HookSession, PartitionStrategy, Partitioning, Phase, PhaseCell, ProducerHooks, SinkHooks,
};
use connect_rest_model::ConnectorTaskId;

use self::jvm::JvmHooks;
use super::connector_logins::cluster_of;
use super::deps::Deps;
use super::limits::{TopicLimits, TopicUse};
use super::plan::kind_of;
use super::plugin_runtime::PluginSelection;
use super::{clients, connector_plugin};
use crate::plugins::{InstalledPlugin, Registry};

/// Java's defaults for `batch.size` and `metadata.max.age.ms`.
const STICKY_BYTES: usize = 16 * 1024;
const METADATA_MAX_AGE: Duration = Duration::from_secs(300);

/// The `max_bytes` of a writer that sends nothing.
const LOOKUP_WRITER_BYTES: usize = 1;

/// Returns the hooks of one of a connector's clients.
pub fn of_client(config: &WorkerConfig, kind: ClientKind, connector: &Props) -> ClientHooks {
    ClientHooks::of(kind, &config.client_props_of(kind, connector))
}

/// Builds the hooks of one task.
pub struct TaskHooks<'a> {
    pub deps: &'a Deps,
    pub registry: &'a Arc<Registry>,
    pub selected: &'a PluginSelection<'a>,
    pub id: &'a ConnectorTaskId,
    pub connector: &'a Props,
    pub phase: &'a Arc<PhaseCell>,
}

impl TaskHooks<'_> {
    pub fn for_sink(&self) -> Result<SinkHooks> {
        let config = &self.deps.config;
        let has_queue = used_clients(ConnectorKind::Sink, self.connector).contains(&ClientKind::Producer);

        let producer = if has_queue { self.for_producer()? } else { None };
        let writable_topics = match producer {
            Some(_) => TopicLimits::of(config, &self.id.connector).into_filter(TopicUse::Write),
            None => Default::default(),
        };

        Ok(SinkHooks { consumer: self.for_consumer()?, producer, writable_topics })
    }

    fn for_consumer(&self) -> Result<Option<Arc<ConsumerHooks>>> {
        let hooks = of_client(&self.deps.config, ClientKind::Consumer, self.connector);
        if hooks.is_empty() {
            return Ok(None);
        }

        let backend = cluster_of(&self.deps.backend, &self.deps.config, ClientKind::Consumer, self.connector)?;
        let session = self.session(ClientKind::Consumer, hooks, &*backend);

        Ok(session.map(|session| Arc::new(ConsumerHooks::new(session))))
    }

    /// Returns the hooks of a source's producer, or of the producer of a sink's dead letter queue.
    pub fn for_producer(&self) -> Result<Option<Arc<ProducerHooks>>> {
        let hooks = of_client(&self.deps.config, ClientKind::Producer, self.connector);
        if hooks.is_empty() {
            return Ok(None);
        }

        let backend = clients::target_cluster(self.deps, self.connector)?.backend;
        let partitioning = self.partitioning(&hooks.partitioner, &*backend)?;
        let has_interceptors = !hooks.interceptors.is_empty();
        let session = self.session(ClientKind::Producer, hooks, &*backend);

        Ok(Some(Arc::new(ProducerHooks::new(session, has_interceptors, partitioning))))
    }

    /// The partitions are looked up with the producer's login, which also decides whether a missing topic is created.
    fn partitioning(&self, partitioner: &Partitioner, backend: &dyn Backend) -> Result<Option<Partitioning>> {
        if *partitioner == Partitioner::ByKey {
            return Ok(None);
        }

        let settings = clients::source_producer(&self.deps.config, self.connector)?.settings;
        let number = |name: &str| settings.get(name)?.parse::<usize>().ok();
        let max_age = number("metadata.max.age.ms").map_or(METADATA_MAX_AGE, |ms| Duration::from_millis(ms as u64));
        let strategy = match partitioner {
            Partitioner::Sticky => {
                PartitionStrategy::Sticky { batch_bytes: number("batch.size").unwrap_or(STICKY_BYTES) }
            }
            Partitioner::Class(_) => PartitionStrategy::Remote,
            Partitioner::RoundRobin | Partitioner::ByKey => PartitionStrategy::RoundRobin,
        };

        let writer = backend.writer(&settings, LOOKUP_WRITER_BYTES);
        let writer = writer.map_err(|error| ConnectError::fatal(format!("cannot create a producer: {error}")))?;

        Ok(Some(Partitioning::new(strategy, writer, backend.admin(), max_age, self.phase.clone())))
    }

    /// Returns `None` if no hook needs a JVM.
    fn session(&self, client: ClientKind, hooks: ClientHooks, backend: &dyn Backend) -> Option<HookSession> {
        let classes: Vec<&str> = hooks.classes().map(|(_, class)| class).collect();
        if classes.is_empty() {
            return None;
        }
        let description = format!("the {}'s {}", client.prefix().trim_end_matches('.'), classes.join(", "));

        let config = &self.deps.config;
        let plugin = self.selected.plugin;
        let jvm_settings = self.connector.iter().filter(|(name, _)| JAVA_SETTINGS.contains(&name.as_str()));
        let spec = HookSpec {
            task: TaskName { connector: self.id.connector.clone(), task: self.id.task },
            client,
            settings: settings::for_hooks(config, client, kind_of(plugin), self.id, self.connector),
            hooks,
            location: location(self.registry, plugin),
            plugin: plugin
                .java
                .as_ref()
                .map_or_else(|| plugin.class.to_string(), |it| it.discovered.location.to_string()),
            jvm_settings: jvm_settings.map(|(name, value)| (name.clone(), value.clone())).collect(),
            is_beside_task: plugin.java.is_some() || self.selected.java_chain.is_some(),
        };

        let phase = if client == ClientKind::Consumer { Phase::Consume } else { Phase::Send };
        let remote = JvmHooks::new(spec, self.registry.clone(), config.java.clone(), backend.admin(), phase);

        Some(HookSession::new(Box::new(remote), description, config.task_callback_timeout, phase, self.phase.clone()))
    }
}

/// Java creates a task's clients with its connector's class loader. A built-in connector that replaces an installed
/// JAR therefore finds the hooks beside that JAR.
fn location(registry: &Registry, plugin: &InstalledPlugin) -> PluginLocation {
    let replaced = || connector_plugin::jar_implementation(registry, plugin)?.java.as_ref();

    plugin.java.as_ref().or_else(replaced).map_or(PluginLocation::ClassPath, |java| java.discovered.location.clone())
}

/// Returns the client setting and an error for each hook of a connector whose class would not be found. `plugin` is
/// `None` if the connector is not installed.
pub fn missing_classes(
    config: &WorkerConfig,
    registry: &Registry,
    plugin: Option<&InstalledPlugin>,
    kind: ConnectorKind,
    connector: &Props,
) -> Vec<(&'static str, ConnectError)> {
    let location = plugin.map_or(PluginLocation::ClassPath, |plugin| location(registry, plugin));
    let mut errors = Vec::new();

    for client in used_clients(kind, connector) {
        for (name, class) in of_client(config, *client, connector).classes() {
            let problem = match has_class(&config.java, &location, class) {
                Ok(true) => continue,
                Ok(false) => "was not found; add its JAR to the worker's CLASSPATH or to java.libs".to_owned(),
                Err(error) => format!("must be on the CLASSPATH of a JVM, which cannot be started: {error}"),
            };

            let overridden = format!("{}override.{name}", client.prefix());
            let error = match connector.contains_key(&overridden) {
                true => ConnectError::config(format!("{overridden}: {class} {problem}")).with_setting(overridden),
                false => ConnectError::config(format!("the worker's {}{name}: {class} {problem}", client.prefix())),
            };
            errors.push((name, error));
        }
    }

    errors
}
