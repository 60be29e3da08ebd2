//! Implements the store for the config topic, which provides state snapshots and performs all writes.
//!
//! A checked write appends records only if a check accepts the current state. It requires the write lock, which is the
//! transactional id that all workers share, or a write lease if transactions are unavailable. A delegated write is a
//! checked write that the lock holder performs for another worker.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::abort_repair::AbortRepairer;
pub use super::abort_repair::ConcurrentWrite;
use super::cluster_state::ClusterState;
use super::committer::{Committer, WriteQueue};
use super::config_records::{ConfigRecord, TASK, affected_connector};
use super::config_writes;
use super::delegated_writes::{ConfigLog, DelegatedWrites, WriteResult, is_request_key, write_connector};
use super::fold::fold;
use super::lease_appender::LeaseAppender;
use super::liveness::LivenessMessage;
use super::notices::{NewestNotices, notice_in};
use super::topic_log::{
    AbortOnDrop, CheckedWriteError, Fold, LogError, LogSettings, NoTransactions, Subscribers, TopicLog, Transactions,
    send_to_all,
};
use super::unconfirmed_writes::UnconfirmedWrites;
use super::write_lease::WriteLeases;
use connect_backend::{Backend, ClientSettings, ConsumerRecord, Isolation, ProducerRecord, ReadBatch};
use connect_cluster::Incarnation;
use connect_failpoints::Failpoint;

/// How long an open transaction may block readers below the high watermark. After that its writer is presumed dead and
/// the transactional id is taken over.
pub const BLOCKED_READER_TIMEOUT: Duration = Duration::from_secs(1);

/// The config topic's only partition.
const PARTITION: i32 = 0;

/// The non-existent member whose tombstone tests whether transactions have become available.
const TRANSACTION_TEST_MEMBER: &str = "transaction test";

/// Settings for opening the config topic. The topic is always read with `read_committed`, regardless of the isolation
/// level in `log`.
#[derive(Debug, Clone)]
pub struct ConfigStoreSettings {
    /// Settings for the readers and the non-transactional writer.
    pub log: LogSettings,
    /// Client settings for the transactional writer.
    pub transactional_writer: ClientSettings,
    /// `connect-cluster-<group.id>`, the same id that the Java leader uses.
    pub transactional_id: String,
    /// The worker id to use in the write lock queue. `None` bypasses the queue, for use when no other worker is
    /// running.
    pub writer: Option<String>,
}

/// The reason why an eviction was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotEvicted {
    /// The evicting worker is no longer a member.
    #[error("the evicting worker is no longer a member")]
    EvictorGone,
    /// The worker to evict has already left or has rejoined.
    #[error("the member has already left or has rejoined")]
    VictimGone,
}

/// The error returned if a worker joined while members were being removed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("worker {0} has joined in the meantime")]
pub struct MembersChanged(pub String);

/// Reads and writes the config topic.
pub struct ConfigStore {
    log: Arc<TopicLog>,
    folded: Arc<Mutex<FoldedState>>,
    transactions: Arc<Transactions>,
    writes: WriteQueue,
    delegated_writes: Arc<DelegatedWrites>,
    /// This worker's id in the write lock queue.
    writer: Option<String>,
    unconfirmed_task_sets: Mutex<UnconfirmedWrites>,
    repairer: AbortRepairer,
    leases: Arc<WriteLeases>,
    _tasks: [AbortOnDrop; 2],
    state: watch::Receiver<ClusterState>,
}

/// The effect of one record on the state.
#[derive(Debug, Clone)]
pub struct ConfigStep {
    /// The state after the record.
    pub state: ClusterState,
    /// The connector that the record may have changed, if any.
    pub connector: Option<String>,
    /// The liveness probe or reply that the record carries, if any.
    pub liveness: Option<LivenessMessage>,
    /// The notice that the record carries, if any.
    pub notice: Option<connect_cluster::Notice>,
}

/// The effect of one batch of records on the state.
#[derive(Debug, Clone)]
pub struct ConfigUpdate {
    /// The state after each record of the batch, in order, so that a subscriber that compares consecutive states misses
    /// no change. Task records are omitted, because they have no effect until their `commit-NAME` record. So are the
    /// requests and closing records of delegated writes, which have none at all. May be empty.
    pub steps: Vec<ConfigStep>,
    /// The offset after the batch.
    pub position: i64,
}

#[derive(Default)]
struct FoldedState {
    state: ClusterState,
    position: i64,
    subscribers: Subscribers<ConfigUpdate>,
    /// The notices that were read while there was no subscriber.
    earlier_notices: NewestNotices,
}

struct ConfigFold {
    folded: Arc<Mutex<FoldedState>>,
    delegated_writes: Arc<DelegatedWrites>,
    leases: Arc<WriteLeases>,
    snapshots: watch::Sender<ClusterState>,
}

#[async_trait]
impl Fold for ConfigFold {
    async fn fold(&mut self, batch: &ReadBatch, positions: &[i64]) {
        let position = positions.first().copied().unwrap_or_default();
        let (subscribers, steps) = self.apply(batch, position);
        send_to_all(&subscribers, ConfigUpdate { steps, position }).await;
    }
}

impl ConfigFold {
    fn apply(&self, batch: &ReadBatch, position: i64) -> (Vec<mpsc::Sender<ConfigUpdate>>, Vec<ConfigStep>) {
        let mut folded = self.folded.lock();
        let mut steps = Vec::new();
        let has_subscribers = folded.subscribers.prune_closed();
        for record in &batch.records {
            let (state, issues) = fold(std::mem::take(&mut folded.state), record);
            if has_subscribers && is_step(record) {
                let connector = record.key.as_deref().and_then(affected_connector);
                let liveness = record.key.as_deref().and_then(LivenessMessage::from_key);
                steps.push(ConfigStep { state: state.clone(), connector, liveness, notice: notice_in(record) });
            } else if let Some(notice) = notice_in(record) {
                folded.earlier_notices.add(notice);
            }
            folded.state = state;
            for issue in issues {
                tracing::warn!(topic = %batch.partition(record).topic, "{issue}");
            }
        }
        folded.position = position;
        self.delegated_writes.set_group_size(folded.state.members().len());
        self.delegated_writes.observe(&batch.records, Instant::now());
        for record in self.leases.observe(&batch.records, Instant::now()) {
            tracing::error!(
                topic = %batch.partition(record).topic,
                key = ?String::from_utf8_lossy(record.key.as_deref().unwrap_or_default()),
                offset = record.offset,
                "a record was stored after its write lease had ended, and may have overwritten a newer change; check \
                 the connector's configuration and state"
            );
        }
        self.snapshots.send_replace(folded.state.clone());
        (folded.subscribers.current(), steps)
    }
}

/// Returns whether subscribers see the state after this record. See [`ConfigUpdate::steps`].
fn is_step(record: &ConsumerRecord) -> bool {
    !record.key.as_ref().is_some_and(|key| key.starts_with(TASK.as_bytes()) || is_request_key(key))
}

impl ConfigStore {
    /// Reads the topic to the end, then keeps following it.
    pub async fn open(
        backend: Arc<dyn Backend>,
        topic: &str,
        settings: ConfigStoreSettings,
    ) -> Result<ConfigStore, LogError> {
        let ConfigStoreSettings { log, transactional_writer, transactional_id, writer } = settings;
        let failed = |error| LogError::Backend { topic: topic.into(), error };
        let (snapshots, state) = watch::channel(ClusterState::default());
        let folded = Arc::<Mutex<FoldedState>>::default();
        let delegated_writes = Arc::<DelegatedWrites>::default();
        let leases = Arc::<WriteLeases>::default();
        let fold = ConfigFold {
            folded: folded.clone(),
            delegated_writes: delegated_writes.clone(),
            leases: leases.clone(),
            snapshots,
        };
        let log = LogSettings { isolation: Isolation::ReadCommitted, ..log };
        let transactions = Transactions::new(backend.clone(), transactional_writer, &log.reader, transactional_id);
        let transactions = Arc::new(transactions.map_err(failed)?);
        let log_settings = log.clone();
        let log = Arc::new(TopicLog::open(backend.clone(), topic, log, fold).await?);
        // Delegated writes that predate this worker's startup have already timed out.
        delegated_writes.discard_pending();
        if log.partition_count() != 1 {
            let reason =
                format!("a config topic must have exactly one partition, but this topic has {}", log.partition_count());
            return Err(LogError::Unusable { topic: topic.into(), reason });
        }
        {
            // An empty topic delivers no batch, so take the position from the log.
            let mut folded = folded.lock();
            folded.position = folded.position.max(log.position(PARTITION));
        }
        // A worker that bypasses the write lock queue does not execute delegated writes either.
        let writes_to_execute = if writer.is_some() { delegated_writes.clone() } else { Arc::default() };
        let lease_appender = LeaseAppender::new(
            backend.clone(),
            &log_settings,
            log.clone(),
            state.clone(),
            leases.clone(),
            writer.clone(),
        );
        let (writes, committer) = Committer::new(
            log.clone(),
            transactions.clone(),
            state.clone(),
            writes_to_execute,
            writer.clone(),
            lease_appender,
        );
        let (tested, test_record) =
            (transactions.clone(), config_writes::member_tombstone(TRANSACTION_TEST_MEMBER).encode(topic));
        let tasks = [
            log.supervise("committer", committer.run()),
            log.supervise("transaction test", async move { tested.retry_while_unavailable(test_record).await }),
        ];
        let repairer = AbortRepairer { backend, reader: log_settings.reader, log: log.clone(), writes: writes.clone() };
        Ok(ConfigStore {
            log,
            folded,
            transactions,
            writes,
            delegated_writes,
            writer,
            unconfirmed_task_sets: Mutex::default(),
            repairer,
            leases,
            _tasks: tasks,
            state,
        })
    }

    /// Returns the underlying log, which reports positions, end offsets and data loss.
    pub fn log(&self) -> &TopicLog {
        &self.log
    }

    /// Returns the current state.
    pub fn snapshot(&self) -> ClusterState {
        self.state.borrow().clone()
    }

    /// Returns a receiver for the latest snapshot. Intermediate snapshots may be skipped.
    pub fn snapshots(&self) -> watch::Receiver<ClusterState> {
        self.state.clone()
    }

    /// Returns the current state and position, and a receiver for every later update.
    ///
    /// A subscriber that stops receiving blocks the reader, and a write waits for the reader. The subscriber must
    /// therefore not wait for a write to this store between updates.
    pub fn subscribe(&self) -> (ClusterState, i64, mpsc::Receiver<ConfigUpdate>) {
        let mut folded = self.folded.lock();
        let updates = folded.subscribers.add();
        (folded.state.clone(), folded.position, updates)
    }

    /// Returns each writer's newest notice from before the first [subscription](Self::subscribe).
    pub fn earlier_notices(&self) -> Vec<connect_cluster::Notice> {
        self.folded.lock().earlier_notices.to_vec()
    }

    /// Returns the offset after the last folded record or transaction marker.
    pub fn position(&self) -> i64 {
        self.log.position(PARTITION)
    }

    /// Runs `check` against the fully read topic and atomically writes the records that it returns, with no other
    /// transactional write in between (see [`TopicLog::compare_and_append`]). Returns their offsets once they have been
    /// folded.
    ///
    /// Without transactions, the records are written under a lease, and are not atomic; see [`super::write_lease`].
    ///
    /// Concurrent writes share a transaction, and each check sees the preceding writes. Dropping the future does not
    /// cancel a write that is in flight.
    pub async fn put<E: Send + 'static>(
        &self,
        check: impl FnMut(&ClusterState) -> Result<Vec<ConfigRecord>, E> + Send + 'static,
    ) -> Result<Vec<i64>, CheckedWriteError<E>> {
        self.put_with(Vec::new(), check).await
    }

    /// Like [`Self::put`], for a change to a single connector. `check` sees only that connector, so the write can be
    /// delegated to the worker that holds the transactional id, which avoids taking the id over. See
    /// [`super::delegated_writes`].
    pub async fn put_for_connector<E: Send + 'static>(
        &self,
        connector: &str,
        check: impl FnMut(&ClusterState) -> Result<Vec<ConfigRecord>, E> + Send + 'static,
    ) -> Result<Vec<i64>, CheckedWriteError<E>> {
        write_connector(self, connector, check).await
    }

    /// Writes a task set. It is delegated if the connector has none for its current configuration, so that new
    /// connectors do not pass the write lock around all the workers that run them.
    ///
    /// Other task sets are written directly. The connector's next holder may find them unchanged and write nothing, so
    /// nothing would invalidate a late request.
    pub async fn put_task_set<E: Send + 'static>(
        &self,
        connector: &str,
        mut check: impl FnMut(&ClusterState) -> Result<Vec<ConfigRecord>, E> + Send + 'static,
    ) -> Result<Vec<i64>, CheckedWriteError<E>> {
        // Usually nothing has changed, and the lock is not needed.
        let is_settled = !self.unconfirmed_task_sets.lock().contains(connector);
        if is_settled && check(&self.snapshot()).is_ok_and(|records| records.is_empty()) {
            return Ok(Vec::new());
        }

        let may_delegate = !self.state.borrow().has_current_tasks(connector);
        let number = self.unconfirmed_task_sets.lock().begin(connector);
        let result = if may_delegate { self.put_for_connector(connector, check).await } else { self.put(check).await };
        if result.is_ok() || self.snapshot().connector(connector).is_none() {
            self.unconfirmed_task_sets.lock().confirm(connector, number);
        }

        result
    }

    /// Like [`Self::put`], but writes `other_topic_records` to other topics in the same transaction. Nothing is written
    /// if `check` returns no records. A worker that has read a later transaction in the config topic is guaranteed to
    /// find these records in the other topics.
    pub async fn put_with<E: Send + 'static>(
        &self,
        other_topic_records: Vec<ProducerRecord>,
        mut check: impl FnMut(&ClusterState) -> Result<Vec<ConfigRecord>, E> + Send + 'static,
    ) -> Result<Vec<i64>, CheckedWriteError<E>> {
        let topic = self.log.topic().to_owned();
        let check = move |state: &ClusterState| {
            let mut records: Vec<_> = check(state)?.iter().map(|record| record.encode(&topic)).collect();
            if !records.is_empty() {
                records.extend_from_slice(&other_topic_records);
            }
            Ok(records)
        };
        let acquires_transactional_id = false;
        self.writes.put(&self.log, acquires_transactional_id, check).await
    }

    /// Acquires the transactional id through the write lock queue without writing anything. This finds out whether
    /// transactions are available, and prepares a writer for the next write. Also succeeds if they are not.
    pub async fn acquire_transactional_id(&self) -> Result<(), CheckedWriteError<Infallible>> {
        let acquires_transactional_id = true;
        self.writes.put(&self.log, acquires_transactional_id, |_| Ok(Vec::new())).await.map(drop)
    }

    /// Returns the reason why this worker writes without transactions, or `None` if it uses them or has not tried yet.
    pub fn no_transactions(&self) -> Option<NoTransactions> {
        self.transactions.support.unavailable()
    }

    /// Writes the tombstone for `victim`, provided that both workers are still members with the given incarnations. An
    /// evictor that has not joined yet passes no incarnation. `reason` is stored in a header for operators.
    pub async fn evict(
        &self,
        evictor: (&str, impl Into<Option<Incarnation>>),
        victim: (&str, Incarnation),
        reason: &str,
    ) -> Result<(), CheckedWriteError<NotEvicted>> {
        let (evictor_id, evictor_incarnation) = evictor;
        let evictor_incarnation: Option<Incarnation> = evictor_incarnation.into();
        let (victim_id, victim_incarnation) = victim;
        let mut tombstone = config_writes::member_tombstone(victim_id).encode(self.log.topic());
        tombstone.headers = config_writes::eviction_headers(evictor_id, reason);
        let evictor = evictor_incarnation.map(|incarnation| (evictor_id.to_owned(), incarnation));
        let victim = (victim_id.to_owned(), victim_incarnation);
        let check = move |state: &ClusterState| {
            let is_current = |(id, incarnation): &(String, Incarnation)| {
                state.member(id).is_some_and(|entry| entry.incarnation() == *incarnation)
            };
            match (evictor.as_ref().is_none_or(is_current), is_current(&victim)) {
                (false, _) => Err(NotEvicted::EvictorGone),
                (_, false) => Err(NotEvicted::VictimGone),
                _ => Ok(vec![tombstone.clone()]),
            }
        };
        let acquires_transactional_id = false;
        self.writes.put(&self.log, acquires_transactional_id, check).await.map(|_| ())
    }

    /// Appends a record without a check, waits until it is folded, and returns its offset. If a dead writer's open
    /// transaction blocks the reader, that transaction is aborted.
    pub async fn append(&self, record: &ConfigRecord, timeout: Duration) -> Result<i64, LogError> {
        let deadline = Instant::now() + timeout;
        Failpoint::LogAppend.hit();
        let stored = self.log.append(vec![record.encode(self.log.topic())], timeout).await?;
        Failpoint::LogAppended.hit();
        // A successful append of one record returns exactly one offset.
        let offset = stored.first().map_or(-1, |(_, offset)| *offset);
        let remaining = deadline.saturating_duration_since(Instant::now());
        if remaining > BLOCKED_READER_TIMEOUT {
            match self.log.wait_until_folded(PARTITION, offset, BLOCKED_READER_TIMEOUT).await {
                Err(LogError::Timeout { .. }) => {
                    if self.blocked_at(BLOCKED_READER_TIMEOUT).await?.is_some() {
                        self.take_over(deadline.saturating_duration_since(Instant::now())).await?;
                    }
                }
                result => return result.map(|()| offset),
            }
        }
        let remaining = deadline.saturating_duration_since(Instant::now());
        self.log.wait_until_folded(PARTITION, offset, remaining).await?;
        Ok(offset)
    }

    /// Takes over the transactional id if an open transaction has blocked readers at the same offset for
    /// [`BLOCKED_READER_TIMEOUT`], and returns whether it did. Used by a worker that is waiting for another worker's
    /// record.
    pub async fn release_blocked_readers(&self, timeout: Duration) -> Result<bool, LogError> {
        let Some(blocked_offset) = self.blocked_at(timeout).await? else { return Ok(false) };
        tokio::time::sleep(BLOCKED_READER_TIMEOUT).await;
        if self.blocked_at(timeout).await? != Some(blocked_offset) {
            return Ok(false);
        }
        self.take_over(timeout).await?;
        Ok(true)
    }

    /// For each key whose last record was aborted, appends the committed record again, so that a Java worker without
    /// exactly-once support reads the correct state. Uses one transaction and returns the number of records written.
    ///
    /// Used when handing the topic back to Java workers. An affected connector is rewritten in full, which restarts its
    /// tasks.
    pub async fn repair_aborted(&self, stall_timeout: Duration) -> Result<usize, CheckedWriteError<ConcurrentWrite>> {
        self.repairer.repair(stall_timeout).await
    }

    /// Runs [`Self::repair_aborted`] shortly after each possible abort. Writes do not wait for the repair.
    pub async fn run_abort_repair(&self) {
        self.repairer.run(self.transactions.aborts()).await;
    }

    /// Returns the keys whose last record was aborted or belongs to an open transaction. A Java worker without
    /// exactly-once support reads wrong values for them. Task records that no commit refers to are omitted, because
    /// they have no effect.
    pub async fn aborted_keys(&self, stall_timeout: Duration) -> Result<Vec<String>, LogError> {
        let topic_scan = self.repairer.scan_topic(stall_timeout).await?;
        let repairs = topic_scan.repair_records(self.log.topic());
        let keys_to_repair = topic_scan
            .aborted_last_records()
            .filter(|(key, _)| repairs.iter().any(|record| record.key.as_ref() == Some(*key)));
        Ok(keys_to_repair.map(|(key, _)| String::from_utf8_lossy(key).into_owned()).collect())
    }

    /// Removes the given members and clears the write lock queue in one transaction. Fails if the cluster has a member
    /// or an incarnation that is not in `members`. `reason` is stored in a header for operators.
    pub async fn remove_members(
        &self,
        members: Vec<(String, Incarnation)>,
        evictor: &str,
        reason: &str,
    ) -> Result<(), CheckedWriteError<MembersChanged>> {
        let tombstone = |(id, _): &(String, Incarnation)| {
            let mut tombstone = config_writes::member_tombstone(id).encode(self.log.topic());
            tombstone.headers = config_writes::eviction_headers(evictor, reason);
            tombstone
        };
        let tombstones: Vec<_> = members.iter().map(tombstone).collect();
        let topic = self.log.topic().to_owned();
        let check = move |state: &ClusterState| {
            let is_known = |id: &str, incarnation: Incarnation| {
                members.iter().any(|(known_id, known_incarnation)| known_id == id && *known_incarnation == incarnation)
            };
            match state.members().find(|(id, entry)| !is_known(id, entry.incarnation())) {
                Some((id, _)) => Err(MembersChanged(id.to_owned())),
                None => {
                    let is_still_member = |(id, _): &&(String, Incarnation)| state.member(id).is_some();
                    let pairs = members.iter().zip(&tombstones).filter(|(member, _)| is_still_member(member));
                    let member_tombstones = pairs.map(|(_, tombstone)| tombstone.clone());
                    let write_lock_tombstones = state.write_lock_queue().waiting().iter();
                    let write_lock_tombstones = write_lock_tombstones
                        .map(|worker| ConfigRecord::WriteLock(worker.to_string(), false).encode(&topic));
                    Ok(member_tombstones.chain(write_lock_tombstones).collect())
                }
            }
        };
        let acquires_transactional_id = false;
        self.writes.put(&self.log, acquires_transactional_id, check).await.map(|_| ())
    }

    /// Returns whether another member appears to hold the transactional id, or is next in line for it. Without
    /// transactions, returns whether another member requested the last write lease.
    fn can_delegate(&self) -> bool {
        let (state, Some(own_id)) = (self.snapshot(), self.writer.as_deref()) else { return false };
        if self.transactions.support.is_unavailable() {
            let is_other_member = |worker: Arc<str>| *worker != *own_id && state.member(&worker).is_some();
            return self.leases.last_writer().is_some_and(is_other_member);
        }
        let queue = state.write_lock_queue();
        let mut others = queue.holder().into_iter().chain(queue.waiting().iter().map(|waiting| &**waiting));
        others.find(|worker| *worker != own_id).is_some_and(|worker| state.member(worker).is_some())
    }

    async fn take_over(&self, timeout: Duration) -> Result<(), LogError> {
        tracing::warn!(
            topic = self.log.topic(),
            "an open transaction is blocking readers; taking over its transactional id"
        );
        let result = self.transactions.take_over(timeout).await;
        result.map_err(|error| LogError::Backend { topic: self.log.topic().into(), error })
    }

    async fn blocked_at(&self, timeout: Duration) -> Result<Option<i64>, LogError> {
        let blocked = self.log.blocked_at(&self.transactions, timeout).await;
        blocked.map_err(|error| LogError::Backend { topic: self.log.topic().into(), error })
    }
}

impl ConfigLog for ConfigStore {
    fn topic(&self) -> &str {
        self.log.topic()
    }

    fn delegated_writes(&self) -> &Arc<DelegatedWrites> {
        &self.delegated_writes
    }

    fn requester_id(&self) -> Option<&str> {
        self.writer.as_deref().filter(|_| self.can_delegate())
    }

    fn new_request_number(&self) -> i64 {
        fastrand::i64(..)
    }

    fn snapshot(&self) -> ClusterState {
        ConfigStore::snapshot(self)
    }

    async fn wait_for_state(&self, condition: impl Fn(&ClusterState) -> bool + Send, timeout: Duration) -> bool {
        let mut states = self.state.clone();
        tokio::time::timeout(timeout, states.wait_for(condition)).await.is_ok()
    }

    async fn read_to_end(&self, timeout: Duration) -> Result<(), LogError> {
        self.log.read_to_end(timeout).await
    }

    async fn wait_until_read(&self, offset: i64, timeout: Duration) -> Result<(), LogError> {
        self.log.wait_until_folded(PARTITION, offset, timeout).await
    }

    async fn append_unchecked(&self, record: ProducerRecord, timeout: Duration) -> Result<i64, LogError> {
        let stored = self.log.append(vec![record], timeout).await?;
        // A successful append of one record returns one offset.
        Ok(stored.first().map_or(-1, |(_, offset)| *offset))
    }

    async fn write_directly<E: Send + 'static>(
        &self,
        check: impl FnMut(&ClusterState) -> Result<Vec<ConfigRecord>, E> + Send + 'static,
    ) -> WriteResult<E> {
        self.put(check).await
    }

    fn now(&self) -> Instant {
        Instant::now()
    }
}
