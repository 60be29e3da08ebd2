//! Reads the cluster's state from its topics: the connectors, their dead letter queues and the replay progress.

use std::sync::Arc;

use anyhow::{Context, Result};
use connect_api::Props;
use connect_api::sink::Offsets;
use tokio::sync::OnceCell;

use crate::runtime::clients;
use crate::runtime::connector_logins::{GroupUser, group_clients, own_login, selects_group_clients};
use crate::runtime::connector_offsets;
use crate::runtime::limits;
use crate::runtime::replay::DLQ_TOPIC_SETTING;
use crate::service::reading::{self, OffsetRange};
use connect_backend::{Backend, ConsumerRecord, Isolation, RecordReader, TopicPartition};
use connect_config::WorkerConfig;
use connect_config::client_settings::ClientKind;
use connect_config::providers::Providers;
use connect_storage::ClusterState;
use connect_storage::fold::fold;
use connect_storage::offset_store::TopicOffsetStore;
use connect_storage::records::{RawConfig, non_null_settings};
use connect_storage::replays::{Unreplayed, backed_up_positions, progress_in, replay_group};
use connect_storage::sink_positions::GroupClients;

/// The connector settings that this command needs and resolves: the location of the queue and the input topics. The
/// other settings are not resolved, because their config provider references may only work on the workers.
const RESOLVED_SETTINGS: [&str; 4] =
    [DLQ_TOPIC_SETTING, "producer.override.bootstrap.servers", "topics", "topics.regex"];

/// A connector with a dead letter queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetterQueue {
    pub connector: String,
    pub topic: String,
    /// The connector's configuration as stored.
    pub config: RawConfig,
    /// The resolved values of [`RESOLVED_SETTINGS`].
    pub settings: Props,
}

impl DeadLetterQueue {
    /// Returns the connector's dead letter queue, if it has one. Fails if a config provider reference cannot be
    /// resolved.
    fn from_config(
        connector: &str,
        config: &RawConfig,
        providers: &Providers,
    ) -> connect_api::Result<Option<DeadLetterQueue>> {
        let mut settings = non_null_settings(config);
        settings.retain(|name, _| RESOLVED_SETTINGS.contains(&name.as_str()));
        if !settings.contains_key(DLQ_TOPIC_SETTING) {
            return Ok(None);
        }
        let settings = providers.resolve(&settings)?.into_settings();
        let topic = settings.get(DLQ_TOPIC_SETTING).map_or("", |topic| topic.trim()).to_owned();
        if topic.is_empty() {
            return Ok(None);
        }
        Ok(Some(DeadLetterQueue { connector: connector.to_owned(), topic, config: config.clone(), settings }))
    }
}

/// A view of a cluster through its topics.
#[derive(Clone)]
pub struct ClusterReader {
    backend: Arc<dyn Backend>,
    /// The clients that read topics and groups, and their settings. By default, they have the worker's login.
    clients: GroupClients,
    login: Props,
    pub config: WorkerConfig,
    /// The offset store, opened on first use.
    offsets: Arc<OnceCell<TopicOffsetStore>>,
}

impl ClusterReader {
    pub fn new(backend: Arc<dyn Backend>, config: WorkerConfig) -> ClusterReader {
        let clients = GroupClients::of(&backend);
        let login = config.client.clone();
        ClusterReader { backend, clients, login, config, offsets: Arc::default() }
    }

    /// Returns the view for a queue. It has the login of the queue's connector, unless that is unavailable here.
    pub async fn for_queue(&self, queue: &DeadLetterQueue) -> ClusterReader {
        self.with_login_of(queue).await.unwrap_or_else(|| self.clone())
    }

    async fn with_login_of(&self, queue: &DeadLetterQueue) -> Option<ClusterReader> {
        let name = queue.connector.as_str();
        let settings = non_null_settings(&queue.config);
        let settings = limits::resolve_part(&self.config, name, settings, selects_group_clients).await.ok()?;

        let login = own_login(&self.config, ClientKind::Consumer, &settings).ok()??;
        let clients = group_clients(&self.backend, &self.config, &settings, GroupUser::Task);
        let clients = clients.ok()?;

        // A connector needs no right to read its queue unless it replays it.
        let rights = clients.backend.admin().topic_rights(&queue.topic).await.ok()?;
        rights.is_none_or(|rights| rights.read).then(|| ClusterReader { clients, login, ..self.clone() })
    }

    /// Returns the dead letter queues of all connectors that have one.
    pub async fn queues(&self) -> Result<Vec<DeadLetterQueue>> {
        let topic = &self.config.config_storage.name;
        let ranges = self.offset_ranges(topic).await?;
        let ranges = ranges.with_context(|| {
            format!(
                "the config topic {topic} (config.storage.topic) does not exist; check that these are the settings \
                 of the cluster's workers. A standalone worker has no config topic, so use --url, or `dlq show --topic QUEUE` \
                 for its queues"
            )
        })?;
        let mut state = ClusterState::default();
        let apply_record = |_: &TopicPartition, record: &ConsumerRecord| -> Result<bool> {
            // Invalid records are ignored here because the workers already log them.
            (state, _) = fold(std::mem::take(&mut state), record);
            Ok(true)
        };
        self.read(&ranges, apply_record).await?;
        let connectors = state.connectors();
        Ok(connectors.filter_map(|(name, entry)| self.queue_of(name, &entry.config.to_raw())).collect())
    }

    /// Returns the connector's dead letter queue, unless it has none or this command cannot read it.
    fn queue_of(&self, connector: &str, config: &RawConfig) -> Option<DeadLetterQueue> {
        match DeadLetterQueue::from_config(connector, config, &self.config.providers) {
            Ok(queue) => queue.filter(|queue| self.is_on_worker_brokers(queue)),
            Err(error) => {
                tracing::warn!(connector, %error, "skipping connector: cannot determine its dead letter queue from \
                     here");
                None
            }
        }
    }

    /// Returns whether the queue is on the brokers that the worker's sinks consume from. Logs a warning if not.
    fn is_on_worker_brokers(&self, queue: &DeadLetterQueue) -> bool {
        let is_local = !clients::writes_to_other_cluster(&self.config, &queue.settings);
        if !is_local {
            let DeadLetterQueue { connector, topic, .. } = queue;
            tracing::warn!(
                connector,
                topic,
                "skipping connector: its dead letter queue is on different brokers than the worker uses"
            );
        }
        is_local
    }

    /// Returns the dead letter queue of the named connector.
    pub async fn queue(&self, connector: &str) -> Result<DeadLetterQueue> {
        let found = self.queues().await?.into_iter().find(|queue| queue.connector == connector);
        found.with_context(|| {
            format!(
                "connector {connector} does not exist or has no dead letter queue ({DLQ_TOPIC_SETTING}); run `dlq \
                 list` to see the connectors that have one"
            )
        })
    }

    fn reader(&self) -> Result<Box<dyn RecordReader>> {
        let settings = clients::internal_client_settings_for_cluster(&self.login, &self.config, ClientKind::Consumer)?;
        Ok(self.clients.backend.reader(&settings, Isolation::ReadCommitted)?)
    }

    /// Returns the current offset range of each partition, or `None` if the topic does not exist.
    pub async fn offset_ranges(&self, topic: &str) -> Result<Option<Vec<OffsetRange>>> {
        Ok(reading::topic_ranges(&*self.clients.backend.admin(), &mut *self.reader()?, topic).await?)
    }

    /// Passes the records in `ranges` to `visit` until it returns `false`.
    pub async fn read(
        &self,
        ranges: &[OffsetRange],
        visit: impl FnMut(&TopicPartition, &ConsumerRecord) -> Result<bool>,
    ) -> Result<()> {
        reading::read(&mut *self.reader()?, ranges, visit).await
    }

    /// Returns the offsets at which the next replay starts. Partitions that have never been replayed are omitted.
    pub async fn replay_offsets<'a>(
        &self,
        connector: &str,
        partitions: impl Iterator<Item = &'a TopicPartition>,
    ) -> Result<Offsets> {
        let partitions: Vec<_> = partitions.cloned().collect();
        if partitions.is_empty() {
            return Ok(Offsets::new());
        }
        let (group, group_offsets) = (replay_group(connector), &self.clients.offsets);
        let offsets = group_offsets.committed(&group, &partitions).await?;
        let known = partitions.iter().cloned().zip(offsets);
        let mut known: Offsets = known.filter_map(|(partition, offset)| Some((partition, offset?))).collect();
        // The brokers may have expired the group's offsets, so fall back to their backups in the offset topic.
        if known.len() < partitions.len() && group_offsets.can_change_externally() {
            let store = self.offset_store().await?;
            let mut expired = backed_up_positions(self.clients.clone(), store, connector, &partitions[0].topic).await?;
            expired.retain(|partition, _| partitions.contains(partition) && !known.contains_key(partition));
            known.extend(expired);
        }
        Ok(known)
    }

    /// Returns the [offsets at which the next replay starts](Self::replay_offsets) in the ranges of a queue, and the
    /// records that have not been replayed.
    pub async fn unreplayed(&self, connector: &str, ranges: &[OffsetRange]) -> Result<(Offsets, Unreplayed)> {
        let positions = self.replay_offsets(connector, ranges.iter().map(|range| &range.partition)).await?;

        let mut latest = None;
        if let Some(topic) = positions.keys().next().map(|partition| partition.topic.to_string()) {
            let found = self.clients.backend.admin().find_topics(std::slice::from_ref(&topic)).await?;
            let topic_id = found.get(&topic).map_or(0, |found| found.id);
            latest = progress_in(self.offset_store().await?, connector, &topic, topic_id).await?;
        }

        let mut unreplayed = Unreplayed::default();
        for OffsetRange { partition, from, to } in ranges {
            unreplayed.add(partition.partition, *from..*to, positions.get(partition).copied(), latest.as_ref());
        }
        Ok((positions, unreplayed))
    }

    async fn offset_store(&self) -> Result<&TopicOffsetStore> {
        let topic = &self.config.offset_storage.name;
        let open = || connector_offsets::open(self.backend.clone(), &self.config, topic);
        Ok(self.offsets.get_or_try_init(open).await?)
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;
    use connect_backend::memory;

    use super::*;

    #[test]
    fn broker_order_does_not_affect_queue_location() {
        let converters = [("key.converter", "x.Y"), ("value.converter", "x.Y")];
        let mut worker = props([("bootstrap.servers", "a:1,b:2"), ("producer.bootstrap.servers", "b:2, a:1")]);
        worker.extend(props(converters));
        let cluster = ClusterReader::new(memory::open("queues-here"), WorkerConfig::from_props(worker).unwrap());
        let queue = |settings: Props| DeadLetterQueue {
            connector: "orders".into(),
            topic: "dlq".into(),
            config: RawConfig::new(),
            settings,
        };
        assert!(cluster.is_on_worker_brokers(&queue(Props::new())));
        assert!(!cluster.is_on_worker_brokers(&queue(props([("producer.override.bootstrap.servers", "c:3")]))));
    }

    #[test]
    fn queue_topic_is_trimmed_and_resolved() {
        let class = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";
        let worker = props([("config.providers", "env"), ("config.providers.env.class", class)]);
        let providers = Providers::new(&worker, &props([("QUEUE", " dlq-of-all ")])).unwrap();
        let queue_of = |value: Option<&str>| {
            // Credentials are only needed by the connector and may not be resolvable here.
            let settings = [(DLQ_TOPIC_SETTING, value), ("topics", Some("t")), ("password", Some("${env:NOPE}"))];
            let config: RawConfig = settings.map(|(name, value)| (name.to_owned(), value.map(str::to_owned))).into();
            DeadLetterQueue::from_config("orders", &config, &providers)
        };
        for (value, topic) in [
            (Some(" dlq "), Some("dlq")),
            (Some("${env:QUEUE}"), Some("dlq-of-all")),
            (Some("${file:/f:k}"), Some("${file:/f:k}")),
            (Some(" "), None),
            (None, None),
        ] {
            let queue = queue_of(value).unwrap();
            assert_eq!(queue.as_ref().map(|queue| &*queue.topic), topic);
            assert!(queue.is_none_or(|queue| queue.settings["topics"] == "t" && queue.config.len() == 3));
        }
        assert!(queue_of(Some("${env:NOPE}")).unwrap_err().message().contains(DLQ_TOPIC_SETTING));
    }
}
