//! Reads and commits the offsets of a sink's consumer group, and detects changes to them that the task did not make.
//!
//! Brokers expire offsets after some days, and tools can set them while the task is running. An expired offset is
//! recommitted, and every offset has a [backup](sink_positions). An offset that was set externally takes effect, unless
//! it may have come from [another sink](super::sharing).
//!
//! A commit from a disconnected worker may arrive long after the task has moved to another worker. To detect this,
//! tasks put a marker in their commit metadata. A marked offset that the current task did not commit is such a late
//! commit. The task overwrites it with its own last commit or, if it has no offset in the group yet, resumes from it.

use std::sync::Arc;
use std::time::Duration;

use connect_api::sink::Offsets;
use connect_api::{OffsetStorageReader, TopicPartition};

use super::progress::{DiscoveredTopics, GroupChanges, SinkProgress};
use super::sharing::GroupSharing;
use connect_backend::{BackendError, CommittedOffsets, OffsetAndMetadata, TopicAdmin};
use connect_storage::offset_store::{ConnectorOffsets, OffsetEntry};
use connect_storage::sink_positions;

/// The timeout for writing offset backups. It is short because the next commit and the task's shutdown wait for the
/// write. A timeout discards the backups, and the next commit writes them again.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum number of characters of the group name in commit metadata. Brokers accept 4 KiB
/// (`offset.metadata.max.bytes`).
const GROUP_NAME_MAX_CHARS: usize = 200;

/// The message of the error with which a commit is given up.
pub(super) const LEASE_ENDED: &str = "the task's lease ended before the brokers responded";

/// Returns the metadata that marks an offset as committed by a task. Most tools leave the metadata empty. Some tools
/// copy existing metadata to another offset or group, so the marker includes the group and the offset, and a copied
/// marker does not match.
pub(super) fn commit_marker(group: &str, offset: i64) -> String {
    format!("connect-node {group:.GROUP_NAME_MAX_CHARS$} {offset}")
}

/// The offsets that a group has for some partitions. Each comes with a flag that is set if a sink task committed it.
pub(super) type FetchedOffsets = Vec<(TopicPartition, Option<(i64, bool)>)>;

/// Reads and commits the offsets of a sink's consumer group.
#[derive(Clone)]
pub(super) struct ConsumerGroup {
    store: Arc<dyn CommittedOffsets>,
    name: String,
    sharing: GroupSharing,
    /// The store for backup copies of the offsets. `None` if offsets never expire and cannot be changed externally.
    backups: Option<Arc<ConnectorOffsets>>,
    /// Holds the notes on tables that must be stored before a commit.
    notes: Arc<ConnectorOffsets>,
    /// Used to detect recreated topics.
    admin: Arc<dyn TopicAdmin>,
}

impl ConsumerGroup {
    pub(super) fn new(
        store: Arc<dyn CommittedOffsets>,
        name: String,
        sharing: GroupSharing,
        backups: Arc<ConnectorOffsets>,
        admin: Arc<dyn TopicAdmin>,
    ) -> Self {
        let notes = backups.clone();
        let backups = store.can_change_externally().then_some(backups);
        ConsumerGroup { store, name, sharing, backups, notes, admin }
    }

    /// Returns whether the offsets can expire or be changed externally.
    pub(super) fn can_change_externally(&self) -> bool {
        self.backups.is_some()
    }

    pub(super) async fn committed(&self, partitions: &[TopicPartition]) -> Result<Vec<Option<i64>>, BackendError> {
        self.store.committed(&self.name, partitions).await
    }

    /// Returns whether this is the connector's default group. A group set in the configuration may be shared by many
    /// sinks.
    pub(super) fn is_default_group(&self) -> bool {
        let connector = self.backups.as_ref().map(|backups| backups.connector());
        self.name.strip_prefix("connect-").is_some_and(|name| Some(name) == connector)
    }

    /// Fetches all offsets of the group.
    pub(super) async fn all_offsets(&self) -> Result<Vec<(TopicPartition, i64)>, BackendError> {
        self.store.all(&self.name).await
    }

    /// Checks the group for external changes. Returns the offsets to recommit, and the partitions to reopen because
    /// their offset was set externally or their topic was recreated.
    pub(super) async fn check_offsets(
        &self,
        progress: &mut SinkProgress,
    ) -> Result<(Offsets, Vec<TopicPartition>), BackendError> {
        let fetched = self.fetch_offsets(progress.partitions()).await?;
        self.check_fetched(fetched, progress).await
    }

    pub(super) async fn fetch_offsets(&self, partitions: Vec<TopicPartition>) -> Result<FetchedOffsets, BackendError> {
        let actual = self.store.committed_with_metadata(&self.name, &partitions).await?;
        let actual = actual
            .into_iter()
            .map(|committed| committed.map(|it| (it.offset, it.metadata == commit_marker(&self.name, it.offset))));

        Ok(partitions.into_iter().zip(actual).collect())
    }

    /// Like [`ConsumerGroup::check_offsets`], for offsets that were fetched after the task's last commit.
    pub(super) async fn check_fetched(
        &self,
        fetched: FetchedOffsets,
        progress: &mut SinkProgress,
    ) -> Result<(Offsets, Vec<TopicPartition>), BackendError> {
        let GroupChanges { mut lost, mut external, overwritten } = progress.diff_group_offsets(fetched);
        if !(external.is_empty() && overwritten.is_empty()) {
            if self.sharing.is_shared(&self.name) {
                external.clear();
            } else {
                for (partition, offset) in &overwritten {
                    tracing::warn!(%partition, offset, "overwriting a late commit from a previous run of this task");
                }
                lost.extend(overwritten);
            }
        }
        for (partition, offset) in &progress.take_unlogged(&external) {
            tracing::warn!(%partition, offset, "the group's offset was changed externally; resuming from the new \
                                                offset");
        }
        let (lost, of_deleted_topics) = self.split_by_topic_identity(lost, progress.topics()).await?;
        if !lost.is_empty() {
            tracing::info!(partitions = lost.len(), "recommitting offsets that the group has lost");
        }
        Ok((lost, external.into_keys().chain(of_deleted_topics.into_keys()).collect()))
    }

    /// Splits lost offsets into those whose topic is unchanged and those whose topic was deleted. The brokers drop the
    /// offsets of a deleted topic. They must not be recommitted, because they would be wrong for a recreated topic.
    async fn split_by_topic_identity(
        &self,
        lost: Offsets,
        known: &DiscoveredTopics,
    ) -> Result<(Offsets, Offsets), BackendError> {
        if lost.is_empty() {
            return Ok((lost, Offsets::new()));
        }
        let names: Vec<_> = lost.keys().map(|partition| partition.topic.to_string()).collect();
        let found = self.admin.find_topics(&names).await?;
        let id =
            |topics: &DiscoveredTopics, partition: &TopicPartition| topics.get(&*partition.topic).map(|topic| topic.id);
        Ok(lost.into_iter().partition(|(partition, _)| id(&found, partition) == id(known, partition)))
    }

    /// Builds backups of these offsets, omitting topics whose id is unknown.
    pub(super) fn backups_for(&self, offsets: &[(TopicPartition, i64)], topics: &DiscoveredTopics) -> Vec<OffsetEntry> {
        if !self.can_change_externally() {
            return Vec::new();
        }
        let backup = |(partition, offset): &(TopicPartition, i64)| {
            let id = sink_positions::known_topic_id(topics, partition)?;
            Some(sink_positions::backup_entry(&self.name, partition, *offset, id))
        };
        offsets.iter().filter_map(backup).collect()
    }

    /// Writes offset backups. The task must have flushed all earlier records, which makes the backups valid whether or
    /// not the commit succeeds.
    pub(super) async fn write_backups(&self, backups: &[OffsetEntry]) {
        if let Some(store) = &self.backups
            && !backups.is_empty()
            && let Err(error) = store.write(backups, BACKUP_TIMEOUT).await
        {
            tracing::warn!(%error, "failed to write backups of the committed offsets");
        }
    }

    /// Commits the offsets, and gives up if the task's lease ends first.
    pub(super) async fn commit(&self, offsets: &[(TopicPartition, i64)]) -> Result<(), BackendError> {
        self.notes.flush_notes().await.map_err(|error| BackendError::Retriable(error.to_string()))?;

        let marked = |(partition, offset): &(TopicPartition, i64)| {
            (partition.clone(), OffsetAndMetadata::new(*offset, commit_marker(&self.name, *offset)))
        };
        let offsets: Vec<_> = offsets.iter().map(marked).collect();
        let commit = self.store.commit_with_metadata(&self.name, &offsets);

        // Without backups, the store is in this process and cannot be reached late.
        let Some(backups) = &self.backups else { return commit.await };
        let lease_ended = || Err(BackendError::Retriable(LEASE_ENDED.into()));
        backups.while_leased(commit).await.unwrap_or_else(lease_ended)
    }

    /// Returns the backed-up offsets of these partitions, unless their topic has been recreated.
    pub(super) async fn restore_from_backups(
        &self,
        partitions: &[TopicPartition],
        topics: &DiscoveredTopics,
    ) -> Result<Offsets, BackendError> {
        let store = match &self.backups {
            Some(store) if !partitions.is_empty() => store,
            _ => return Ok(Offsets::new()),
        };
        let keys: Vec<_> = partitions.iter().map(sink_positions::backup_key).collect();
        let backups = store.offsets(&keys).await.map_err(|error| BackendError::Retriable(error.to_string()))?;
        let offset = |(partition, backup): (&TopicPartition, Option<_>)| {
            let id = sink_positions::known_topic_id(topics, partition)?;
            Some((partition.clone(), sink_positions::backed_up_offset(&backup?, &self.name, id)?))
        };
        Ok(partitions.iter().zip(backups).filter_map(offset).collect())
    }
}
