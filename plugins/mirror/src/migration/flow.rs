//! Holds the clients and the settings that a migration needs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use connect_api::{ConnectError, Props, Result, TopicPartition};
use connect_backend::{Backend, GroupActivity, Isolation, OffsetAndMetadata, RecordReader};
use connect_config::ClientKind;

use crate::clients::{Client, Cluster, connect_error, in_cluster};
use crate::connector::{DISABLED, Kind};
use crate::definition;
use crate::filter::{Filter, Patterns};
use crate::link::Link;
use crate::policy::ReplicationPolicy;
use crate::settings::{Settings, tolerates_errors};
use crate::source::Replication;

pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The longest wait of a fetch at the end of a partition. A new assignment has to wait for that fetch.
const FETCH_WAIT_MS: &str = "20";

/// A group's committed offsets.
pub type Offsets = BTreeMap<TopicPartition, OffsetAndMetadata>;

pub struct Flow {
    pub source: Side,
    pub target: Side,
    pub policy: ReplicationPolicy,
    pub replication: Replication,
    /// The elements of the setting `topics`.
    pub topic_patterns: BTreeMap<String, Patterns>,
    pub group_filter: Filter,
    pub hidden_groups: BTreeSet<String>,
    /// Whether a copy has the key, the value and the headers of its record.
    pub keeps_content: bool,
    /// Whether the connector skips the records that it cannot copy.
    pub tolerates_errors: bool,
    pub has_offset_syncs: bool,
}

/// The clients for one of the two clusters.
pub struct Side {
    pub alias: String,
    /// The isolation level at which the flow's records are read.
    pub isolation: Isolation,
    consumer: Client,
    groups: Arc<dyn Backend>,
    link: Link,
}

impl Flow {
    pub fn new(source: &Props, checkpoint: &Props) -> Result<Flow> {
        let copying = Settings::parse(&definition::SOURCE, source.clone())?;
        let grouping = Settings::parse(&definition::CHECKPOINT, checkpoint.clone())?;
        if !Kind::Source.is_active(&copying) {
            return Err(ConnectError::config(DISABLED));
        }

        let compile = |text: &String| Some((text.clone(), Patterns::new(std::slice::from_ref(text)).ok()?));

        Ok(Flow {
            source: Side::new(Cluster::Source, &copying, &grouping)?,
            target: Side::new(Cluster::Target, &copying, &grouping)?,
            policy: copying.policy.clone(),
            replication: Replication::new(&copying)?,
            topic_patterns: copying.parsed.list("topics").iter().filter_map(compile).collect(),
            group_filter: grouping.group_filter()?,
            hidden_groups: BTreeSet::new(),
            keeps_content: copying.passes_bytes_through(),
            tolerates_errors: tolerates_errors(source),
            has_offset_syncs: copying.parsed.bool("emit.offset-syncs.enabled"),
        })
    }

    /// Returns whether a source topic takes part in a move. Heartbeats do not, because they never stop.
    pub fn moves(&self, topic: &str) -> bool {
        self.replication.copies(topic) && !self.policy.is_heartbeats(topic)
    }
}

/// Returns the partition that has the copies of a source partition.
pub fn remote_partition(policy: &ReplicationPolicy, id: &TopicPartition) -> TopicPartition {
    TopicPartition::new(policy.remote_topic(&id.topic), id.partition)
}

impl Side {
    fn new(cluster: Cluster, copying: &Settings, grouping: &Settings) -> Result<Side> {
        let mut consumer = copying.clients().consumer(cluster)?;
        consumer.settings.insert("fetch.wait.max.ms".into(), FETCH_WAIT_MS.into());

        Ok(Side {
            alias: copying.alias(cluster).to_owned(),
            isolation: if cluster == Cluster::Source { consumer.isolation } else { Isolation::ReadCommitted },
            consumer,
            groups: grouping.clients().admin(cluster)?,
            link: Link::new(copying, cluster, ClientKind::Admin)?,
        })
    }

    /// Fails within seconds if the cluster does not respond. Other requests take longer, and give no cause.
    pub async fn probe(&self) -> Result<()> {
        self.link.probe().await.map_err(|error| {
            let (message, setting) = self.link.diagnose(&error);
            ConnectError::new(connect_error(error).kind(), format!("{message}; check the brokers and {setting}"))
        })
    }

    /// Fails if the groups would be read or committed in another cluster than the one that has the topics.
    pub async fn check_group_clients(&self) -> Result<()> {
        let groups = self.groups.admin();
        let ids = tokio::try_join!(self.link.admin.cluster_id(), groups.cluster_id());
        let (of_topics, of_groups) = ids.map_err(in_cluster(&self.alias))?;

        if of_topics != of_groups {
            return Err(ConnectError::config(format!(
                "the source connector and the checkpoint connector reach different clusters under the alias {}; \
                 correct their bootstrap.servers, or give each flow its own aliases",
                self.alias
            )));
        }
        Ok(())
    }

    pub fn cluster(&self) -> &dyn Backend {
        &*self.consumer.backend
    }

    pub fn reader(&self) -> Result<Box<dyn RecordReader>> {
        self.consumer.reader(self.isolation)
    }

    /// Opens a reader that fetches at most this many bytes of a partition at a time, or one larger batch.
    pub fn sampling_reader(&self, bytes: usize) -> Result<Box<dyn RecordReader>> {
        let mut settings = self.consumer.settings.clone();
        settings.remove("fetch.message.max.bytes");
        settings.insert("max.partition.fetch.bytes".into(), bytes.to_string());

        self.consumer.backend.reader(&settings, self.isolation).map_err(connect_error)
    }

    pub async fn end_offsets(&self, ids: &[TopicPartition], isolation: Isolation) -> Result<Vec<i64>> {
        let reader = self.consumer.reader(isolation)?;
        let ends = reader.end_offsets(ids, REQUEST_TIMEOUT);

        ends.await.map_err(in_cluster(&self.alias))
    }

    pub async fn list_groups(&self) -> Result<BTreeMap<String, GroupActivity>> {
        self.groups.admin().group_activity().await.map_err(in_cluster(&self.alias))
    }

    pub async fn offsets(&self, group: &str) -> Result<Offsets> {
        let offsets = self.groups.committed_offsets().last_committed(group).await;

        Ok(offsets.map_err(in_cluster(&self.alias))?.into_iter().collect())
    }

    /// Returns whether a group's offsets are final, which they are not while an open transaction may change them.
    pub async fn has_stable_offsets(&self, group: &str, wait: Duration) -> Result<bool> {
        let offsets = self.groups.committed_offsets();

        match tokio::time::timeout(wait, offsets.all(group)).await {
            Ok(response) => response.map(|_| true).map_err(in_cluster(&self.alias)),
            Err(_) => Ok(false),
        }
    }

    pub async fn commit(&self, group: &str, offsets: &[(TopicPartition, OffsetAndMetadata)]) -> Result<()> {
        self.groups.committed_offsets().commit_with_metadata(group, offsets).await.map_err(in_cluster(&self.alias))
    }
}
