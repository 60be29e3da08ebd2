//! Selects a connector's offset store: the worker's shared store, or a connector-specific topic
//! (`offsets.storage.topic`).
//!
//! A connector-specific topic is in the cluster that the connector's producer writes to. A transaction cannot span
//! clusters, so an exactly-once source always has an offset topic in that cluster.

mod topic_clients;

use std::sync::Arc;

use connect_api::Props;
use futures_util::FutureExt;

use crate::plugins::{PluginFactory, Registry};
use crate::runtime::clients;
use crate::runtime::connector_logins::{is_login_override, login_settings};
use crate::runtime::connector_plugin;
use crate::runtime::deps::Deps;
use connect_backend::{Backend, Isolation};
use connect_config::WorkerConfig;
use connect_config::client_settings::ClientKind;
use connect_storage::dedicated_offsets::DedicatedOffsetStore;
use connect_storage::offset_store::{OffsetError, OffsetStore, TopicOffsetStore};
use connect_storage::topic_log::{LogError, LogSettings};
use connect_storage::topics::{InternalTopic, TopicPurpose};
use topic_clients::{Login, ReaderAndWriter, TopicClients};

/// The setting that gives a source an offset topic of its own.
pub const OFFSETS_TOPIC_SETTING: &str = "offsets.storage.topic";

/// Maximum number of bytes of offset records that may be buffered for sending.
const WRITER_MAX_BYTES: usize = 4 << 20;

/// Selects the broker's default for the partition count or replication factor.
const BROKER_DEFAULT: i32 = -1;

/// Returns the offset store of a connector. Config provider references in `connector` must already be resolved.
/// `worker_store` is the store that connectors share by default.
pub fn offset_store(
    deps: &Arc<Deps>,
    connector: &Props,
    worker_store: &Arc<dyn OffsetStore>,
) -> connect_api::Result<Arc<dyn OffsetStore>> {
    let Some(topic) = dedicated_topic(deps, connector) else { return Ok(worker_store.clone()) };
    let clients = Arc::new(TopicClients::new(deps, connector)?);
    let needs_own_writes = !clients.is_written_by_worker;
    let deps = deps.clone();
    let open = move || create_and_open(deps.clone(), clients.clone(), topic.clone()).boxed();

    Ok(Arc::new(DedicatedOffsetStore::new(Box::new(open), worker_store.clone(), needs_own_writes)))
}

/// Fails if [`offset_store`] could not use the logins that only a connector's own offset topic needs.
pub(crate) fn check_logins(
    config: &WorkerConfig,
    registry: &Registry,
    is_standalone: bool,
    connector: &Props,
) -> connect_api::Result<()> {
    let has_topic = dedicated_topic_of(config, registry, is_standalone, connector).is_some();

    // In another cluster, the producer's login does everything.
    if has_topic && !clients::writes_to_other_cluster(config, connector) {
        login_settings(config, ClientKind::Admin, connector)?;
        login_settings(config, ClientKind::Consumer, connector)?;
    }

    Ok(())
}

/// Returns whether a source has committed offsets, or `None` if they cannot be read. Unlike the store from
/// [`offset_store`], this neither creates nor configures a topic.
pub async fn has_offsets(deps: &Deps, name: &str, connector: &Props, worker_store: &dyn OffsetStore) -> Option<bool> {
    // A source with its own topic also resumes from the offsets in the worker's store.
    if !worker_store.all(name).await.ok()?.is_empty() {
        return Some(true);
    }

    let Some(topic) = dedicated_topic(deps, connector) else { return Some(false) };
    let logins = TopicClients::new(deps, connector).ok()?.own;
    let description = logins.reader.backend.admin().describe_topic(&topic).await.ok()?;
    let Some(description) = description else { return Some(false) };

    // A task would reject such a topic, and it may hold any amount of other data.
    if description.setting("cleanup.policy").is_some_and(|cleanup| !cleanup.contains("compact")) {
        return None;
    }

    let store = open_existing(&logins, &deps.config, &topic).await.ok()?;
    let offsets = store.all(name).await.ok()?;
    Some(!offsets.is_empty())
}

/// Returns whether the connector has an offset topic of its own, so that reading its offsets needs its credentials.
pub fn has_own_topic(deps: &Deps, connector: &Props) -> bool {
    dedicated_topic(deps, connector).is_some()
}

/// Returns whether [`offset_store`] depends on a connector's setting.
pub fn selects_store(setting: &str) -> bool {
    setting == OFFSETS_TOPIC_SETTING
        || ["exactly.once.", "producer.override."].iter().any(|prefix| setting.starts_with(prefix))
        || is_login_override(setting)
}

/// Returns a source's own offset topic, or `None` if it uses the worker's. An exactly-once source that writes to
/// another cluster always has its own topic there. By default, that topic has the same name as the worker's.
pub(super) fn dedicated_topic(deps: &Deps, connector: &Props) -> Option<String> {
    dedicated_topic_of(&deps.config, &deps.registry(), deps.offset_file.is_some(), connector)
}

fn dedicated_topic_of(
    config: &WorkerConfig,
    registry: &Registry,
    is_standalone: bool,
    connector: &Props,
) -> Option<String> {
    let worker_topic = &*config.offset_storage.name;
    let is_other_cluster = clients::writes_to_other_cluster(config, connector);
    let configured = connector.get(OFFSETS_TOPIC_SETTING).map(|topic| topic.trim()).filter(|topic| !topic.is_empty());
    let topic =
        configured.or_else(|| (is_other_cluster && config.is_exactly_once(connector)).then_some(worker_topic))?;
    let plugin = connector_plugin::find(registry, connector);
    let is_sink = plugin.is_ok_and(|plugin| matches!(plugin.factory, PluginFactory::Sink(..)));
    let is_worker_topic = !is_standalone && !is_other_cluster && topic == worker_topic;
    (!is_sink && !is_worker_topic).then(|| topic.to_owned())
}

/// Creates the topic with the settings of the worker's offset topic if it is missing and that is allowed, and opens it.
async fn create_and_open(
    deps: Arc<Deps>,
    clients: Arc<TopicClients>,
    topic: String,
) -> Result<Arc<TopicOffsetStore>, OffsetError> {
    let wanted = internal_topic_spec(TopicPurpose::ConnectorOffset, &topic, &deps.config);
    let open = async {
        clients.create_or_check(&wanted).await?;

        Ok(open_existing(&clients.own, &deps.config, &topic).await?)
    };

    deps.dedicated_offset_topics.get(&clients.key(), &topic, open).await
}

/// Describes an internal topic according to the worker's settings. Unset values use the broker's defaults.
pub fn internal_topic_spec(purpose: TopicPurpose, name: &str, worker: &WorkerConfig) -> InternalTopic {
    let settings = match purpose {
        TopicPurpose::Config => &worker.config_storage,
        TopicPurpose::Offset | TopicPurpose::ConnectorOffset => &worker.offset_storage,
        TopicPurpose::Status => &worker.status_storage,
    };

    InternalTopic {
        purpose,
        name: name.to_owned(),
        partitions: settings.partitions.unwrap_or(BROKER_DEFAULT),
        replication_factor: settings.replication_factor.unwrap_or(BROKER_DEFAULT as i16),
        config: settings.settings.clone(),
        may_create: worker.may_create_internal_topics,
    }
}

/// Opens an existing offset topic with the given worker's client settings.
pub async fn open(backend: Arc<dyn Backend>, worker: &WorkerConfig, topic: &str) -> Result<TopicOffsetStore, LogError> {
    open_existing(&ReaderAndWriter::same(Login { backend, client: worker.client.clone() }), worker, topic).await
}

async fn open_existing(
    logins: &ReaderAndWriter,
    worker: &WorkerConfig,
    topic: &str,
) -> Result<TopicOffsetStore, LogError> {
    let client = |login: &Login, kind| {
        let settings = clients::internal_client_settings_for_cluster(&login.client, worker, kind);
        settings.map_err(|error| LogError::Unusable { topic: topic.into(), reason: error.to_string() })
    };
    let settings = LogSettings {
        reader: client(&logins.reader, ClientKind::Consumer)?,
        writer: client(&logins.writer, ClientKind::Producer)?,
        writer_max_bytes: WRITER_MAX_BYTES,
        isolation: Isolation::ReadCommitted,
    };
    TopicOffsetStore::open(logins.reader.backend.clone(), topic, settings).await
}
