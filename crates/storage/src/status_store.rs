//! Implements the store for the status topic, which holds the state of each unit.
//!
//! A unit's last status is also its ownership record. A unit's home partition is the partition that its key hashes to.
//! A record in any other partition is misplaced, which happens after the topic has gained partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::misplaced::MisplacedOwnership;
use super::shared_map::SharedMap;
use super::status_records::{StatusRecord, StatusTopicRecord, TopicUse, UnitId, UnitState};
use super::topic_log::{Fold, LogError, LogSettings, Subscribers, TopicLog, home_partition, send_to_all};
use connect_backend::{Backend, ProducerRecord, ReadBatch};
use connect_cluster::OwnershipRecord;
use connect_failpoints::Failpoint;

/// The status of a unit according to the topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnitStatus {
    /// The status that the REST API reports. This is not always the last record: as in Java, a task's UNASSIGNED is
    /// ignored if the task is already running on another worker.
    pub reported: StatusRecord,
    /// The effective ownership record. It comes from the unit's last record in its home partition or, until the unit is
    /// claimed there, possibly from a misplaced record.
    pub ownership: OwnershipRecord,
    /// The ownership record in the home partition, if it differs from `ownership`. Boxed because that is rare and every
    /// worker stores the status of every unit.
    home_ownership: Option<Box<OwnershipRecord>>,
    /// The unit's home partition.
    pub partition: i32,
    /// The offset of the unit's last record in its home partition, or in another partition if the home partition has no
    /// record for the unit yet.
    pub offset: i64,
    times: StateTimes,
}

impl UnitStatus {
    /// Returns the time at which the unit entered its reported state, as far as the uncompacted records show. For a
    /// failed unit, this is the first of the failures that only automatic restarts separate.
    pub fn since_ms(&self) -> Option<i64> {
        let StateTimes { entered_ms, first_failure_ms, .. } = self.times;
        Some(if self.reported.state == UnitState::Failed { first_failure_ms } else { entered_ms }).filter(|ms| *ms > 0)
    }

    /// Returns how long the unit's last finished run lasted, if it ended in a failure and the uncompacted records show
    /// both its start and its end.
    pub fn failed_run_ms(&self) -> Option<i64> {
        Some(self.times.failed_run_ms).filter(|ms| *ms > 0)
    }

    fn home_ownership(&self) -> OwnershipRecord {
        self.home_ownership.as_deref().copied().unwrap_or(self.ownership)
    }
}

/// The timestamps of the records that changed a unit's state. They are not positive if unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct StateTimes {
    entered_ms: i64,
    first_failure_ms: i64,
    /// The time between the start of the last finished run and its failure.
    failed_run_ms: i64,
}

impl StateTimes {
    fn after(previous: Option<&UnitStatus>, record: &StatusRecord, timestamp: i64) -> StateTimes {
        let run = |record: &StatusRecord| (record.state, record.ownership.map(|it| (it.incarnation, it.claim)));
        let times = previous.map(|previous| previous.times).unwrap_or_default();
        if previous.is_some_and(|previous| run(&previous.reported) == run(record)) {
            return times;
        }
        let is_repeated =
            record.restart.as_ref().is_some_and(|restart| restart.attempt > 1) && times.first_failure_ms > 0;
        let is_first_failure = record.state == UnitState::Failed && !is_repeated;

        let was_running = previous.is_some_and(|previous| previous.reported.state == UnitState::Running);
        let failed_run_ms = match (was_running, record.state) {
            (true, UnitState::Failed) if times.entered_ms > 0 => timestamp.saturating_sub(times.entered_ms),
            (true, _) | (false, UnitState::Failed) => 0,
            (false, _) => times.failed_run_ms,
        };

        StateTimes {
            entered_ms: timestamp,
            failed_run_ms,
            first_failure_ms: if is_first_failure { timestamp } else { times.first_failure_ms },
        }
    }
}

/// The location of a record in the status topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordLocation {
    pub partition: i32,
    pub offset: i64,
    /// The partition that the key hashes to, given the number of partitions being read.
    pub home_partition: i32,
    /// The record's timestamp, or -1.
    pub timestamp: i64,
}

impl RecordLocation {
    /// Returns the location of a record that is in its key's home partition.
    pub fn in_home_partition(partition: i32, offset: i64) -> Self {
        RecordLocation { partition, offset, home_partition: partition, timestamp: -1 }
    }

    fn is_home(&self) -> bool {
        self.partition == self.home_partition
    }
}

/// The decoded value of a unit's record.
enum StatusValue {
    Tombstone,
    Status(StatusRecord),
    /// The value cannot be decoded. It still replaces the previous record; otherwise readers would disagree depending
    /// on whether they started before or after compaction.
    Unreadable,
}

impl StatusValue {
    fn ownership(&self) -> OwnershipRecord {
        match self {
            StatusValue::Tombstone => OwnershipRecord::Empty,
            StatusValue::Status(record) => record.ownership.map_or(OwnershipRecord::Java, OwnershipRecord::ConnectNode),
            // Like a record from Java, it exists but claims nothing.
            StatusValue::Unreadable => OwnershipRecord::Java,
        }
    }
}

/// A snapshot of the status topic. Clones share all data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StatusState {
    inner: Arc<Inner>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Inner {
    units: SharedMap<UnitId, Arc<UnitStatus>>,
    /// Contains only units that have misplaced records.
    misplaced: SharedMap<UnitId, Arc<MisplacedOwnership>>,
    /// Keyed by connector, then by topic.
    topics: SharedMap<String, Arc<BTreeMap<String, TopicUse>>>,
}

impl StatusState {
    /// Returns a unit's status, or `None` if it has no record or its last record is a tombstone.
    pub fn unit(&self, unit: &UnitId) -> Option<&Arc<UnitStatus>> {
        self.inner.units.get(unit)
    }

    /// Returns all units that have a status.
    pub fn units(&self) -> impl ExactSizeIterator<Item = (&UnitId, &Arc<UnitStatus>)> {
        self.inner.units.iter()
    }

    /// Returns the connector's tasks that have a status, ordered by task number.
    pub fn tasks<'a>(&'a self, connector: &str) -> impl Iterator<Item = (u32, &'a Arc<UnitStatus>)> + use<'a> {
        let first = UnitId::Task(connector.to_owned(), 0);
        self.inner.units.iter_from(&first).map_while(move |(unit, status)| match unit {
            UnitId::Task(name, task) if *name == first.connector() => Some((*task, status)),
            _ => None,
        })
    }

    /// Returns a unit's ownership record.
    pub fn ownership(&self, unit: &UnitId) -> OwnershipRecord {
        self.unit(unit).map_or(OwnershipRecord::Empty, |status| status.ownership)
    }

    /// Returns the record of a connector's use of a topic since the last reset. The record may come from a deleted
    /// connector with the same name.
    pub fn topic_use(&self, connector: &str, topic: &str) -> Option<&TopicUse> {
        self.inner.topics.get(connector)?.get(topic)
    }

    /// Returns the topics that a connector has used since the last reset. May include topics of a deleted connector
    /// with the same name; see
    /// [`ClusterState::belongs_to_current_connector`](super::ClusterState::belongs_to_current_connector).
    pub fn topics(&self, connector: &str) -> impl Iterator<Item = (&str, &TopicUse)> {
        self.inner
            .topics
            .get(connector)
            .into_iter()
            .flat_map(|topics| topics.iter())
            .map(|(topic, value)| (topic.as_str(), value))
    }

    /// Applies one record (Java: `KafkaStatusBackingStore.read`).
    pub fn apply(&mut self, record: StatusTopicRecord, location: RecordLocation) -> Option<StatusChange> {
        let inner = Arc::make_mut(&mut self.inner);
        match record {
            // Ignore misplaced topic usage records. If the connector still uses the topic, a task records that again in
            // the home partition.
            StatusTopicRecord::TopicUse { .. } if !location.is_home() => None,
            StatusTopicRecord::TopicUse { topic, connector, value: Some(value) } => {
                let mut topics = inner.topics.get(&connector).cloned().unwrap_or_default();
                Arc::make_mut(&mut topics).insert(topic, value);
                inner.topics.insert(connector, topics);
                None
            }
            StatusTopicRecord::TopicUse { topic, connector, value: None } => {
                if let Some(mut topics) = inner.topics.get(&connector).cloned() {
                    Arc::make_mut(&mut topics).remove(&topic);
                    if topics.is_empty() {
                        inner.topics.remove(&connector);
                    } else {
                        inner.topics.insert(connector, topics);
                    }
                }
                None
            }
            StatusTopicRecord::Status(unit, record) => {
                Some(inner.apply_status(unit, record.map_or(StatusValue::Tombstone, StatusValue::Status), location))
            }
        }
    }

    /// Applies a record whose value cannot be decoded. It claims nothing, but becomes the unit's last record. Returns
    /// `None` if the key does not identify a unit.
    pub fn apply_unreadable(&mut self, key: Option<&Bytes>, location: RecordLocation) -> Option<StatusChange> {
        let unit = StatusTopicRecord::unit_from_key(key)?;
        Some(Arc::make_mut(&mut self.inner).apply_status(unit, StatusValue::Unreadable, location))
    }

    /// Returns the partitions that hold misplaced records for a unit.
    fn misplaced_partitions(&self, unit: &UnitId) -> Vec<i32> {
        self.inner.misplaced.get(unit).map_or_else(Vec::new, |misplaced| misplaced.partitions().collect())
    }
}

impl Inner {
    fn apply_status(&mut self, unit: UnitId, value: StatusValue, location: RecordLocation) -> StatusChange {
        let previous = self.units.get(&unit).cloned();
        let mut home_record = previous.as_ref().map_or(OwnershipRecord::Empty, |previous| previous.home_ownership());
        // A misplaced status is reported only while the home partition has none.
        let is_reported = location.is_home() || home_record == OwnershipRecord::Empty;
        let mut misplaced = self.misplaced.get(&unit).cloned().unwrap_or_default();
        if location.is_home() {
            home_record = value.ownership();
        } else {
            Arc::make_mut(&mut misplaced).apply(location.partition, value.ownership());
        }
        let ownership = misplaced.effective_ownership(home_record);
        let reported = match (value, &previous) {
            (StatusValue::Status(record), Some(previous))
                if !is_reported || is_outdated(&unit, &record, &previous.reported) =>
            {
                previous.reported.clone()
            }
            (StatusValue::Status(record), _) => record,
            (StatusValue::Tombstone | StatusValue::Unreadable, Some(previous)) => previous.reported.clone(),
            (StatusValue::Tombstone | StatusValue::Unreadable, None) => StatusRecord::unknown(),
        };
        let partition = location.home_partition;
        let offset = previous.as_ref().filter(|_| !is_reported).map_or(location.offset, |previous| previous.offset);
        let home_ownership = (home_record != ownership).then(|| Box::new(home_record));
        let times = StateTimes::after(previous.as_deref(), &reported, location.timestamp);
        let status = (ownership != OwnershipRecord::Empty)
            .then(|| Arc::new(UnitStatus { reported, ownership, home_ownership, partition, offset, times }));
        match &status {
            Some(status) => self.units.insert(unit.clone(), status.clone()),
            None => self.units.remove(&unit),
        }
        if !misplaced.is_empty() {
            self.misplaced.insert(unit.clone(), misplaced);
        } else if !location.is_home() {
            self.misplaced.remove(&unit);
        }
        StatusChange { unit, ownership, partition, offset: location.offset, status }
    }
}

/// Returns whether `record` must not replace the reported status. This is Java's rule for a task that has moved: the
/// old worker's UNASSIGNED may arrive after the new worker's RUNNING. Records from connect-node are ordered by the
/// ownership protocol and are never outdated.
fn is_outdated(unit: &UnitId, record: &StatusRecord, reported: &StatusRecord) -> bool {
    matches!(unit, UnitId::Task(..))
        && record.ownership.is_none()
        && record.state == UnitState::Unassigned
        && reported.state == UnitState::Running
        && reported.generation >= record.generation
}

/// The effect of one status record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusChange {
    pub unit: UnitId,
    /// The unit's ownership record after this record.
    pub ownership: OwnershipRecord,
    /// The unit's home partition.
    pub partition: i32,
    /// The record's offset, in whichever partition it was read from.
    pub offset: i64,
    /// The status after this record, or `None` for a tombstone.
    pub status: Option<Arc<UnitStatus>>,
}

impl StatusChange {
    /// Returns whether the record was written by [`StatusStore::put_noop`].
    pub fn is_noop(&self) -> bool {
        self.unit.connector().is_empty()
    }
}

/// The effect of one batch of records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusUpdate {
    /// One entry per status record, ordered within each partition. Topic usage records are omitted.
    pub changes: Vec<StatusChange>,
    /// The positions after the batch, indexed by partition.
    pub positions: Vec<i64>,
}

#[derive(Default)]
struct FoldedState {
    state: StatusState,
    positions: Vec<i64>,
    subscribers: Subscribers<StatusUpdate>,
}

struct StatusFold {
    folded: Arc<Mutex<FoldedState>>,
    topic_resets: Arc<AtomicU64>,
    snapshots: watch::Sender<StatusState>,
}

#[async_trait]
impl Fold for StatusFold {
    async fn fold(&mut self, batch: &ReadBatch, positions: &[i64]) {
        let (subscribers, changes) = self.apply(batch, positions);
        send_to_all(&subscribers, StatusUpdate { changes, positions: positions.to_vec() }).await;
    }
}

impl StatusFold {
    fn apply(&self, batch: &ReadBatch, positions: &[i64]) -> (Vec<mpsc::Sender<StatusUpdate>>, Vec<StatusChange>) {
        let mut folded = self.folded.lock();
        let mut changes = Vec::new();
        for record in &batch.records {
            let source = batch.partition(record);
            let home = record.key.as_ref().map_or(source.partition, |key| home_partition(key, positions.len()));
            let location = RecordLocation {
                partition: source.partition,
                offset: record.offset,
                home_partition: home,
                timestamp: record.timestamp,
            };
            match StatusTopicRecord::decode(record.offset, record.key.as_ref(), record.value.as_ref()) {
                Ok(decoded) => {
                    if matches!(decoded, StatusTopicRecord::TopicUse { value: None, .. }) {
                        self.topic_resets.fetch_add(1, Ordering::Relaxed);
                    }
                    changes.extend(folded.state.apply(decoded, location));
                }
                Err(error) => {
                    tracing::warn!(topic = %source.topic, partition = source.partition, "{error}");
                    changes.extend(folded.state.apply_unreadable(record.key.as_ref(), location));
                }
            }
        }
        folded.positions = positions.to_vec();
        self.snapshots.send_replace(folded.state.clone());
        (folded.subscribers.current(), changes)
    }
}

/// Reads and writes the status topic.
pub struct StatusStore {
    log: TopicLog,
    folded: Arc<Mutex<FoldedState>>,
    topic_resets: Arc<AtomicU64>,
    state: watch::Receiver<StatusState>,
}

impl StatusStore {
    /// Reads the topic to the end, then keeps following it.
    pub async fn open(backend: Arc<dyn Backend>, topic: &str, settings: LogSettings) -> Result<StatusStore, LogError> {
        let folded = Arc::<Mutex<FoldedState>>::default();
        let (snapshots, state) = watch::channel(StatusState::default());
        let topic_resets = Arc::<AtomicU64>::default();
        let fold = StatusFold { folded: folded.clone(), topic_resets: topic_resets.clone(), snapshots };
        let log = TopicLog::open(backend, topic, settings, fold).await?;
        {
            // Empty partitions deliver no batch, so take the positions from the log.
            let mut folded = folded.lock();
            if folded.positions.is_empty() {
                folded.positions = log.positions();
            }
        }
        Ok(StatusStore { log, folded, topic_resets, state })
    }

    /// Returns the underlying log, which reports positions, end offsets and data loss.
    pub fn log(&self) -> &TopicLog {
        &self.log
    }

    /// Returns the current state.
    pub fn snapshot(&self) -> StatusState {
        self.state.borrow().clone()
    }

    /// Returns a counter of the topic usage tombstones read so far. When it changes, tasks record their topics again.
    pub fn topic_resets(&self) -> Arc<AtomicU64> {
        self.topic_resets.clone()
    }

    /// Returns a receiver for the latest snapshot. Intermediate snapshots may be skipped.
    pub fn snapshots(&self) -> watch::Receiver<StatusState> {
        self.state.clone()
    }

    /// Returns the current state and positions, and a receiver for every later update.
    ///
    /// A subscriber that stops receiving blocks the reader. It may still await [`StatusStore::put`], which does not
    /// wait for the reader.
    pub fn subscribe(&self) -> (StatusState, Vec<i64>, mpsc::Receiver<StatusUpdate>) {
        let mut folded = self.folded.lock();
        let updates = folded.subscribers.add();
        (folded.state.clone(), folded.positions.clone(), updates)
    }

    /// Appends a status, or a tombstone for `None`, and returns its partition and offset once it is stored. Does not
    /// wait for it to be read back. The caller must have at most one write per unit in flight.
    ///
    /// Any misplaced records of the unit are deleted afterwards, which can take another `timeout`.
    pub async fn put(
        &self,
        unit: &UnitId,
        status: Option<StatusRecord>,
        timeout: Duration,
    ) -> Result<(i32, i64), LogError> {
        let after_write_failpoint = match status.as_ref().and_then(|status| status.ownership) {
            Some(ownership) if !ownership.held => Failpoint::ReleaseWritten,
            _ => Failpoint::StatusWritten,
        };
        let record = self.encode_for_home_partition(&StatusTopicRecord::Status(unit.clone(), status));
        let tombstone = ProducerRecord { value: None, ..record.clone() };
        Failpoint::StatusWrite.hit();
        let stored = self.log.append(vec![record], timeout).await?;
        after_write_failpoint.hit();
        // A successful append of one record returns exactly one offset.
        let location = stored.first().copied().unwrap_or((-1, -1));
        let misplaced = self.state.borrow().misplaced_partitions(unit);
        if misplaced.is_empty() {
            return Ok(location);
        }
        let tombstones =
            misplaced.into_iter().map(|partition| ProducerRecord { partition: Some(partition), ..tombstone.clone() });
        // Delete only after the new record is stored. If the deletion succeeded and the write failed, the unit would
        // appear never to have been claimed.
        if let Err(error) = self.log.append(tombstones.collect(), timeout).await {
            tracing::warn!(%unit, %error, "cannot delete the unit's records from other partitions; will retry with \
                                           its next status");
        }
        Ok(location)
    }

    /// Appends a no-op record to `partition` and waits until it is stored. The record is a tombstone for a connector
    /// with an empty name, which cannot exist. Java workers log and ignore it.
    pub async fn put_noop(&self, partition: i32, timeout: Duration) -> Result<(), LogError> {
        let noop = StatusTopicRecord::Status(UnitId::Connector(String::new()), None);
        let record = ProducerRecord { partition: Some(partition), ..noop.encode(self.log.topic()) };
        self.log.append(vec![record], timeout).await.map(drop)
    }

    /// Records that a connector used these topics, or deletes the records if `value` is `None`. Returns the partition
    /// and offset of each record.
    pub async fn put_topic_uses(
        &self,
        connector: &str,
        topics: &[String],
        value: Option<TopicUse>,
        timeout: Duration,
    ) -> Result<Vec<(i32, i64)>, LogError> {
        let record = |topic: &String| {
            let (topic, connector) = (topic.clone(), connector.to_owned());
            self.encode_for_home_partition(&StatusTopicRecord::TopicUse { topic, connector, value: value.clone() })
        };
        self.log.append(topics.iter().map(record).collect(), timeout).await
    }

    /// Resets a connector's used topics, and waits until the change is read back so that clients no longer see them.
    pub async fn forget_topics(&self, connector: &str, timeout: Duration) -> Result<(), LogError> {
        let topics: Vec<String> = self.snapshot().topics(connector).map(|(topic, _)| topic.to_owned()).collect();
        for (partition, offset) in self.put_topic_uses(connector, &topics, None, timeout).await? {
            self.log.wait_until_folded(partition, offset, timeout).await?;
        }
        Ok(())
    }

    /// Encodes a record with an explicit partition, so that it reaches the partition that readers expect even if the
    /// topic has gained partitions.
    fn encode_for_home_partition(&self, record: &StatusTopicRecord) -> ProducerRecord {
        let partition = Some(home_partition(&record.key(), self.log.partition_count()));
        ProducerRecord { partition, ..record.encode(self.log.topic()) }
    }
}
