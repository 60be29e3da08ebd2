//! Defines an immutable snapshot of the config topic that is cheap to clone. It corresponds to Java's
//! `ClusterConfigState`, but also holds the cluster members.
//!
//! A commit is the `commit-NAME` record that completes a task set, not a transaction commit.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::change::Change;
use super::config_records::{Fingerprint, MemberRecord, RestartRequest, SessionKey, TargetState};
use super::folded_config::FoldedConfig;
use super::offset_moves::MoveMark;
use super::placement::PlacementRecord;
use super::records::RawConfig;
use super::replays::ReplayEntry;
use super::shared_map::SharedMap;
use super::write_lock_queue::WriteLockQueue;
use connect_cluster::{Departures, Incarnation};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectorEntry {
    /// The configuration as stored in the topic.
    pub config: FoldedConfig,
    /// Used to check whether a task set was generated from this configuration.
    pub fingerprint: Fingerprint,
    /// The offset of the connector record, which is also the configuration's ETag.
    pub offset: i64,
    /// The configuration's version number, and who wrote it.
    pub change: Change,
}

/// The task configs applied by a connector's last commit record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskSet {
    /// The task count in the commit record.
    pub count: u32,
    /// The task configs, indexed by task number. Empty if the set is inconsistent.
    pub configs: Vec<Arc<FoldedConfig>>,
    /// The offset of the commit record, which identifies this set.
    pub commit_offset: i64,
    /// Whether the commit refers to task records that are missing from the log. The connector then has no tasks until
    /// its task configs are rewritten.
    pub inconsistent: bool,
    /// The fingerprint of the connector config that this set was generated from, or `None` if compaction has removed
    /// that information.
    pub applied: Option<Fingerprint>,
    /// The offset of the last commit of a deleted connector with the same name, if known.
    pub predecessor_commit: Option<i64>,
}

/// A value and the offset of the record that set it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WithOffset<T> {
    pub value: T,
    pub offset: i64,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberEntry {
    /// The member's latest record.
    pub record: MemberRecord,
    pub offset: i64,
}

impl MemberEntry {
    /// Returns the member's incarnation, which is the offset of its `joined` record.
    pub fn incarnation(&self) -> Incarnation {
        self.record.incarnation.unwrap_or(Incarnation(self.offset))
    }
}

/// The version of a connector's state: the offsets of its configuration, its target state and the last commit under its
/// name. Every record that changes the connector changes one of these offsets.
pub(super) type ConnectorVersion = [Option<i64>; 3];

/// A snapshot of the config topic. Clones share all data.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ClusterState {
    pub(super) inner: Arc<Inner>,
}

/// The contents of a snapshot. Maps that grow with the number of connectors share their unchanged entries between
/// snapshots.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Inner {
    pub connectors: SharedMap<Arc<str>, Arc<ConnectorEntry>>,
    /// The tombstone of each deleted connector.
    pub deletions: SharedMap<Arc<str>, WithOffset<Arc<Change>>>,
    pub target_states: SharedMap<Arc<str>, WithOffset<TargetState>>,
    /// Includes names that have no connector: a commit may precede its connector record, or be left over from a deleted
    /// connector.
    pub task_sets: SharedMap<Arc<str>, Arc<TaskSet>>,
    /// Task records that no commit has applied yet.
    pub deferred: BTreeMap<Arc<str>, BTreeMap<u32, Arc<FoldedConfig>>>,
    pub task_counts: SharedMap<Arc<str>, WithOffset<u32>>,
    pub restarts: SharedMap<Arc<str>, WithOffset<RestartRequest>>,
    /// The replay requests that target state records carry.
    pub replays: SharedMap<Arc<str>, WithOffset<Arc<ReplayEntry>>>,
    /// The deadlines of the isolation requests that restart records carry.
    pub isolations: SharedMap<Arc<str>, WithOffset<i64>>,
    /// The connectors that are stopped for a move of their offsets.
    pub move_marks: SharedMap<Arc<str>, MoveMark>,
    pub session_key: Option<Arc<WithOffset<SessionKey>>>,
    pub logger_levels: BTreeMap<Arc<str>, WithOffset<Arc<str>>>,
    pub members: BTreeMap<Arc<str>, Arc<MemberEntry>>,
    pub departures: Arc<Departures>,
    pub placement: Arc<PlacementRecord>,
    pub write_lock_queue: WriteLockQueue,
    pub next_offset: i64,
    /// See [`ClusterState::last_change_end`].
    pub last_change_end: i64,
}

impl Inner {
    pub fn last_version(&self, name: &str) -> u64 {
        let current = self.connectors.get(name).map(|entry| entry.change.version);
        current.or_else(|| self.deletions.get(name).map(|deletion| deletion.value.version)).unwrap_or(0)
    }
}

impl ClusterState {
    /// Returns the offset after the last applied record.
    pub fn next_offset(&self) -> i64 {
        self.inner.next_offset
    }

    /// Like [`Self::next_offset`], but ignores the records with which workers queue for the shared transactional id
    /// or for a write lease.
    pub(super) fn last_change_end(&self) -> i64 {
        self.inner.last_change_end
    }

    /// Returns all connectors, ordered by name.
    pub fn connectors(&self) -> impl ExactSizeIterator<Item = (&str, &Arc<ConnectorEntry>)> {
        self.inner.connectors.iter().map(|(name, connector)| (&**name, connector))
    }

    pub fn connector(&self, name: &str) -> Option<&Arc<ConnectorEntry>> {
        self.inner.connectors.get(name)
    }

    /// Returns the last version number that is known for this name, whether or not the connector still exists, or 0.
    pub fn last_version(&self, name: &str) -> u64 {
        self.inner.last_version(name)
    }

    /// Returns the change that deleted a connector, unless it has been created again. A worker that starts after
    /// compaction has removed the tombstone does not know the deletion.
    pub fn deletion(&self, name: &str) -> Option<&WithOffset<Arc<Change>>> {
        self.inner.deletions.get(name)
    }

    /// Returns the names and the [deletions](Self::deletion) of all deleted connectors.
    pub fn deletions(&self) -> impl Iterator<Item = (&str, &WithOffset<Arc<Change>>)> {
        self.inner.deletions.iter().map(|(name, deletion)| (&**name, deletion))
    }

    /// Returns the connector's target state, which defaults to STARTED.
    pub fn target_state(&self, name: &str) -> TargetState {
        self.inner.target_states.get(name).map_or(TargetState::Started, |stored| stored.value)
    }

    /// Returns the offset of the connector's target state record, if any.
    pub fn target_state_offset(&self, name: &str) -> Option<i64> {
        self.inner.target_states.get(name).map(|stored| stored.offset)
    }

    /// Returns the connector's task set, or `None` if it has none or the connector does not exist.
    pub fn task_set(&self, name: &str) -> Option<&Arc<TaskSet>> {
        self.inner.task_sets.get(name).filter(|_| self.inner.connectors.get(name).is_some())
    }

    /// Returns the current task configs, indexed by task number. Empty if the set is inconsistent.
    pub fn tasks(&self, name: &str) -> &[Arc<FoldedConfig>] {
        self.task_set(name).map_or(&[], |set| &set.configs)
    }

    /// Returns the offset of the last commit under this name, whether or not the connector exists.
    pub fn last_commit(&self, name: &str) -> Option<i64> {
        self.inner.task_sets.get(name).map(|set| set.commit_offset)
    }

    /// Returns whether the task set that was committed at `commit_offset` can belong to the current connector, rather
    /// than to a deleted connector with the same name. The offset is `None` if it was not recorded, as in records
    /// written by Java.
    pub fn belongs_to_current_connector(&self, name: &str, commit_offset: Option<i64>) -> bool {
        self.task_set(name)
            .and_then(|current| current.predecessor_commit)
            .is_none_or(|predecessor| commit_offset > Some(predecessor))
    }

    /// Returns whether `configs` must be written. That is the case if they differ from the current task configs, or if
    /// the current task configs were generated from a different or unknown connector config (Java:
    /// `taskConfigsChanged`).
    pub fn task_configs_changed(&self, name: &str, configs: &[RawConfig]) -> bool {
        let (Some(connector), Some(set)) = (self.connector(name), self.task_set(name)) else { return true };
        let equal =
            set.configs.len() == configs.len() && set.configs.iter().zip(configs).all(|(old, new)| **old == *new);
        set.inconsistent || !equal || set.applied != Some(connector.fingerprint)
    }

    /// Returns whether the connector has a task set, even an empty one, for its current configuration.
    pub(super) fn has_current_tasks(&self, name: &str) -> bool {
        let (Some(connector), Some(set)) = (self.connector(name), self.task_set(name)) else { return false };

        set.applied == Some(connector.fingerprint)
    }

    pub(super) fn connector_version(&self, name: &str) -> ConnectorVersion {
        [self.connector(name).map(|entry| entry.offset), self.target_state_offset(name), self.last_commit(name)]
    }

    /// Returns a state that contains only this connector, and only the parts covered by [`ConnectorVersion`].
    pub(super) fn restricted_to(&self, name: &str) -> ClusterState {
        let Inner { connectors, target_states, task_sets, .. } = &*self.inner;
        let inner = Inner {
            connectors: connectors.only(name),
            deletions: self.inner.deletions.only(name),
            target_states: target_states.only(name),
            replays: self.inner.replays.only(name),
            move_marks: self.inner.move_marks.only(name),
            task_sets: task_sets.only(name),
            ..Inner::default()
        };
        ClusterState { inner: Arc::new(inner) }
    }

    /// Returns the task count recorded by the last round of fencing old task producers, if any.
    pub fn task_count_record(&self, name: &str) -> Option<u32> {
        self.inner.task_counts.get(name).map(|stored| stored.value)
    }

    /// Returns whether there is a commit after the last task count record. If so, an exactly-once source must fence its
    /// old producers before its tasks start.
    pub fn is_fencing_pending(&self, name: &str) -> bool {
        let fenced_offset = self.inner.task_counts.get(name).map(|stored| stored.offset);
        self.task_set(name).is_some_and(|set| fenced_offset < Some(set.commit_offset))
    }

    /// Returns the connector's last restart request. A worker must ignore a request that was written before it joined.
    pub fn restart(&self, name: &str) -> Option<&WithOffset<RestartRequest>> {
        self.inner.restarts.get(name)
    }

    /// Returns the session key that Java workers use.
    pub fn session_key(&self) -> Option<&WithOffset<SessionKey>> {
        self.inner.session_key.as_deref()
    }

    /// Returns the last level set for each logger namespace. Callers must ignore levels that were set before they
    /// started.
    pub fn logger_levels(&self) -> impl ExactSizeIterator<Item = (&str, &WithOffset<Arc<str>>)> {
        self.inner.logger_levels.iter().map(|(namespace, stored)| (&**namespace, stored))
    }

    /// Returns all members, ordered by worker id.
    pub fn members(&self) -> impl ExactSizeIterator<Item = (&str, &Arc<MemberEntry>)> {
        self.inner.members.iter().map(|(id, member)| (&**id, member))
    }

    /// Returns the queue of workers that are waiting for the shared transactional id.
    pub(super) fn write_lock_queue(&self) -> &WriteLockQueue {
        &self.inner.write_lock_queue
    }

    /// Returns whether the write lock queue has entries, including any left by workers that died while waiting.
    pub fn has_write_lock_waiters(&self) -> bool {
        !self.inner.write_lock_queue.waiting().is_empty()
    }

    pub fn member(&self, worker_id: &str) -> Option<&Arc<MemberEntry>> {
        self.inner.members.get(worker_id)
    }
}
