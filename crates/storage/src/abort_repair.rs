//! Repairs the config topic after aborted transactions. Java workers without exactly-once support read aborted records
//! as if they had been committed. So if the last record of a key was aborted, the repair appends the last committed
//! value again. The offset topic needs a simpler repair, which runs only when the topics are handed back, that is,
//! prepared for Java workers to use again.
//!
//! Writes never wait for a repair. The repair runs in the background shortly after a transaction may have been aborted,
//! and once more when the topic is handed back. Appending a connector's `commit-` record again creates a new generation
//! of its task configs, so its tasks restart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use bytestring::ByteString;
use tokio::sync::watch;
use tokio::time::Instant;

use super::cluster_state::ClusterState;
use super::committer::WriteQueue;
use super::config_records::{
    Commit, ConfigRecord, TASK_COUNT, commit_key, connector_key, is_member_key, is_write_lock_key, task_key,
};
use super::topic_log::{CheckedWriteError, LogError, TopicLog, home_partition};
use super::write_lease::LEASE_ID_HEADER;
use crate::warn_limit::WarnLimit;
use crate::warn_or_debug;
use connect_backend::{
    Backend, BackendError, ClientSettings, ConsumerRecord, Header, Isolation, ProducerRecord, ReadBatch, StartOffset,
    TopicPartition,
};

/// Maximum number of records per read.
const BATCH_RECORDS: usize = 2000;

/// Maximum wait per read.
const READ_WAIT: Duration = Duration::from_millis(500);

/// Delay between a possible abort and the scan, long enough for the affected write to finish. Doubles after each failed
/// scan.
pub(super) const INITIAL_SCAN_DELAY: Duration = Duration::from_secs(1);

/// Minimum time between a completed scan and the next one.
pub(super) const SCAN_INTERVAL: Duration = Duration::from_secs(60);

/// Limits how long the broker delays an empty fetch response. If the topic ends with a transaction marker, a scan has
/// to wait for such a response to learn that it has passed the marker.
const FETCH_WAIT: (&str, &str) = ("fetch.wait.max.ms", "40");

/// A scan fails if it makes no progress for this long.
const SCAN_STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The stand-in offset of a record that is not in the partition that its key hashes to. Offsets in different partitions
/// cannot be compared, so such a record is treated as the oldest.
const MISPLACED_OFFSET: i64 = -1;

/// The last record of each key.
type LastRecordByKey = BTreeMap<Bytes, ConsumerRecord>;

/// The topic as seen with `read_committed` and with `read_uncommitted`.
pub(super) struct TopicScan {
    committed: LastRecordByKey,
    uncommitted: LastRecordByKey,
    /// The committed end offset of the first partition at the time of the scan.
    pub end: i64,
}

/// The topic was written to during the scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the topic was written to while it was being scanned; try again")]
pub struct ConcurrentWrite;

/// Finds committed records in the config topic that are hidden by aborted records, and appends them again.
pub(super) struct AbortRepairer {
    pub backend: Arc<dyn Backend>,
    pub reader: ClientSettings,
    pub log: Arc<TopicLog>,
    pub writes: WriteQueue,
}

impl AbortRepairer {
    /// Runs a repair whenever `aborts` changes, which signals that a transaction may have been aborted.
    pub async fn run(&self, mut aborts: watch::Receiver<u64>) {
        while aborts.changed().await.is_ok() {
            let (mut wait, mut warnings) = (INITIAL_SCAN_DELAY, WarnLimit::default());
            loop {
                tokio::time::sleep(wait).await;
                match self.repair(SCAN_STALL_TIMEOUT).await {
                    Ok(record_count) => {
                        if record_count > 0 {
                            let topic = self.log.topic();
                            tracing::info!(
                                topic,
                                records = record_count,
                                "rewrote committed records that aborted records were hiding from Java workers"
                            );
                        }
                        break;
                    }
                    Err(CheckedWriteError::Rejected(ConcurrentWrite)) => {}
                    Err(error) => {
                        let is_retriable = true;
                        let (should_warn, topic) = (warnings.allows(is_retriable), self.log.topic());
                        warn_or_debug!(should_warn, topic, %error, "cannot scan for aborted records; retrying");
                    }
                }
                wait = (wait * 2).min(SCAN_INTERVAL);
            }
            // A scan reads the whole topic twice, so aborts during this interval are handled by a single scan.
            tokio::time::sleep(SCAN_INTERVAL).await;
        }
    }

    /// For each key whose last record was aborted, appends the committed record again, all in one transaction. Returns
    /// the number of records written. Fails if reading makes no progress for `stall_timeout`.
    pub async fn repair(&self, stall_timeout: Duration) -> Result<usize, CheckedWriteError<ConcurrentWrite>> {
        let topic_scan = self.scan_topic(stall_timeout).await.map_err(CheckedWriteError::NotWritten)?;
        let (records, end) = (topic_scan.repair_records(self.log.topic()), topic_scan.end);
        let count = records.len();
        if count == 0 {
            return Ok(0);
        }
        let check = move |state: &ClusterState| {
            if state.last_change_end() > end { Err(ConcurrentWrite) } else { Ok(records.clone()) }
        };
        let acquires_transactional_id = false;
        self.writes.put(&self.log, acquires_transactional_id, check).await.map(|_| count)
    }

    pub async fn scan_topic(&self, stall_timeout: Duration) -> Result<TopicScan, LogError> {
        TopicScan::read(&*self.backend, &self.reader, &self.log, stall_timeout).await
    }
}

/// For each key whose last record was aborted, appends the committed record again, or a tombstone if there is none.
/// Returns the number of records written.
///
/// The topic's records must be independent of each other, and there must be no concurrent writers.
pub(super) async fn repair_each_key(
    backend: &dyn Backend,
    reader: &ClientSettings,
    log: &TopicLog,
    stall_timeout: Duration,
) -> Result<usize, LogError> {
    let (topic, topic_scan) = (log.topic(), TopicScan::read(backend, reader, log, stall_timeout).await?);
    let repairs = topic_scan.aborted_last_records().map(|(key, _)| match topic_scan.committed.get(key) {
        Some(record) => to_producer_record(topic, record),
        None => ProducerRecord::keyed(topic, key.clone(), None),
    });
    Ok(log.append(repairs.collect(), stall_timeout).await?.len())
}

/// Returns the last record of each key and the end offsets. `partitions` must be all partitions of the topic. A record
/// outside its key's partition was written before partitions were added, and is used only if the key has no other
/// record.
async fn scan(
    backend: &dyn Backend,
    partitions: &[TopicPartition],
    settings: &ClientSettings,
    isolation: Isolation,
    stall_timeout: Duration,
) -> Result<(LastRecordByKey, Vec<i64>), BackendError> {
    let mut reader = backend.reader(settings, isolation)?;
    let ends = reader.end_offsets(partitions, stall_timeout).await?;
    // Explicit start offsets are faster: the Kafka client takes half a second to resolve the beginning itself.
    let start_offsets = reader.beginning_offsets(partitions, stall_timeout).await?;
    let starts: Vec<_> = partitions.iter().cloned().zip(start_offsets.into_iter().map(StartOffset::At)).collect();
    reader.assign(&starts)?;
    let mut last_records = LastRecordByKey::new();
    let mut batch = ReadBatch::default();
    let (mut positions, mut last_progress) = (vec![None; ends.len()], Instant::now());
    while positions.iter().zip(&ends).any(|(position, end)| position.is_none_or(|position| position < *end)) {
        if last_progress.elapsed() >= stall_timeout {
            return Err(BackendError::Retriable("reading made no progress".into()));
        }
        reader.read(&mut batch, BATCH_RECORDS, READ_WAIT.min(stall_timeout)).await?;
        let ReadBatch { partitions: batch_partitions, records, .. } = &mut batch;
        for mut record in records.drain(..) {
            let Some(key) = record.key.as_ref().map(copy_bytes) else { continue };
            if batch_partitions[record.partition_index as usize].partition != home_partition(&key, partitions.len()) {
                record.offset = MISPLACED_OFFSET;
            }
            if last_records.get(&key).is_none_or(|known| known.offset <= record.offset) {
                last_records.insert(key, copy_record(record));
            }
        }
        let new_positions: Vec<Option<i64>> = partitions.iter().map(|partition| reader.position(partition)).collect();
        if new_positions != positions {
            (positions, last_progress) = (new_positions, Instant::now());
        }
    }
    Ok((last_records, ends))
}

/// Copies the bytes, because a slice would keep the batch's whole buffer alive.
fn copy_bytes(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

fn copy_record(record: ConsumerRecord) -> ConsumerRecord {
    let header = |(name, value): Header| (ByteString::from(&*name), value.as_ref().map(copy_bytes));
    ConsumerRecord {
        key: record.key.as_ref().map(copy_bytes),
        value: record.value.as_ref().map(copy_bytes),
        headers: record.headers.into_iter().map(header).collect(),
        ..record
    }
}

impl TopicScan {
    /// Reads the topic twice, with `read_committed` and with `read_uncommitted`.
    async fn read(
        backend: &dyn Backend,
        reader: &ClientSettings,
        log: &TopicLog,
        stall_timeout: Duration,
    ) -> Result<TopicScan, LogError> {
        let mut settings = reader.clone();
        let (name, wait) = FETCH_WAIT;
        settings.entry(name.to_owned()).or_insert_with(|| wait.to_owned());
        let committed = scan(backend, log.partitions(), &settings, Isolation::ReadCommitted, stall_timeout);
        let uncommitted = scan(backend, log.partitions(), &settings, Isolation::ReadUncommitted, stall_timeout);
        let failed = |error| LogError::Backend { topic: log.topic().into(), error };
        let ((committed, ends), (uncommitted, _)) = tokio::try_join!(committed, uncommitted).map_err(failed)?;
        Ok(TopicScan { committed, uncommitted, end: ends.first().copied().unwrap_or_default() })
    }

    /// Returns the aborted records that are the last record of their key, in key order. Member and write lock records
    /// are excluded: Java ignores them, and repeating a member record would look as if the worker had joined again.
    /// So are fencing records: a copy of an older one would declare the current task set fenced.
    pub fn aborted_last_records(&self) -> impl Iterator<Item = (&Bytes, &ConsumerRecord)> {
        let is_aborted = |key: &Bytes, uncommitted_record: &ConsumerRecord| {
            self.committed.get(key).is_none_or(|committed| committed.offset < uncommitted_record.offset)
        };
        self.uncommitted.iter().filter(move |(key, uncommitted_record)| {
            let is_excluded = is_write_lock_key(key) || is_member_key(key) || key.starts_with(TASK_COUNT.as_bytes());
            is_aborted(key, uncommitted_record) && !is_excluded
        })
    }

    /// Returns the records to append so that the last record of every key holds the committed value.
    ///
    /// If a `connector-NAME` or `commit-NAME` record is affected, the connector record, all its task records and the
    /// commit record are rewritten, in that order. The task records are needed because a commit record applies only
    /// those written since the previous one. The connector comes first because Java ignores a commit record that
    /// precedes it.
    ///
    /// The remaining records follow in the order in which they were committed.
    pub fn repair_records(&self, topic: &str) -> Vec<ProducerRecord> {
        let connectors_to_rewrite: BTreeSet<String> = self
            .aborted_last_records()
            .filter_map(|(key, uncommitted_record)| self.existing_connector(key, uncommitted_record))
            .collect();
        let mut repairs: Vec<_> =
            connectors_to_rewrite.iter().flat_map(|name| self.all_connector_records(topic, name)).collect();
        let rewritten_keys: BTreeSet<Bytes> = repairs.iter().filter_map(|record| record.key.clone()).collect();
        let mut remaining: Vec<_> = self
            .aborted_last_records()
            .filter(|(key, _)| !rewritten_keys.contains(*key))
            .filter_map(|(key, uncommitted_record)| match self.committed.get(key) {
                Some(record) => Some((record.offset, to_producer_record(topic, record))),
                None => Some((uncommitted_record.offset, cancelling_record(key, uncommitted_record)?.encode(topic))),
            })
            .collect();
        remaining.sort_by_key(|(offset, _)| *offset);
        repairs.extend(remaining.into_iter().map(|(_, record)| record));
        repairs
    }

    /// If this is a connector or commit record, and the connector exists in the committed state, returns the
    /// connector's name.
    fn existing_connector(&self, key: &Bytes, uncommitted_record: &ConsumerRecord) -> Option<String> {
        let (ConfigRecord::Connector(name, _) | ConfigRecord::Commit(name, _)) =
            ConfigRecord::decode(uncommitted_record.offset, Some(key), uncommitted_record.value.as_ref()).ok()?
        else {
            return None;
        };
        self.committed.get(connector_key(&name).as_bytes())?.value.as_ref()?;
        Some(name)
    }

    fn all_connector_records(&self, topic: &str, name: &str) -> Vec<ProducerRecord> {
        let committed = |key: String| self.committed.get(key.as_bytes());
        let commit = committed(commit_key(name));
        let tasks = commit.and_then(|record| {
            match ConfigRecord::decode(record.offset, record.key.as_ref(), record.value.as_ref()) {
                Ok(ConfigRecord::Commit(_, commit)) => Some(commit.tasks),
                _ => None,
            }
        });
        let tasks = (0..tasks.unwrap_or(0)).filter_map(|task| committed(task_key(name, task)));
        let records = committed(connector_key(name)).into_iter().chain(tasks).chain(commit);
        records.map(|record| to_producer_record(topic, record)).collect()
    }
}

fn to_producer_record(topic: &str, record: &ConsumerRecord) -> ProducerRecord {
    let key = record.key.clone().unwrap_or_default();
    // The copy is not written under the original's lease, and would be mistaken for a late write.
    let headers = record.headers.iter().filter(|(name, _)| &**name != LEASE_ID_HEADER).cloned().collect();
    ProducerRecord { headers, ..ProducerRecord::keyed(topic, key, record.value.clone()) }
}

/// Returns the record that cancels an aborted record whose key has no committed record. Task records need none, because
/// they have no effect without a commit.
fn cancelling_record(key: &Bytes, aborted: &ConsumerRecord) -> Option<ConfigRecord> {
    match ConfigRecord::decode(aborted.offset, Some(key), aborted.value.as_ref()).ok()? {
        ConfigRecord::Connector(name, _) => Some(ConfigRecord::Connector(name, None)),
        ConfigRecord::TargetState(name, _) => Some(ConfigRecord::TargetState(name, None)),
        ConfigRecord::Commit(name, _) => {
            Some(ConfigRecord::Commit(name, Commit { tasks: 0, config: None, predecessor_commit: None }))
        }
        _ => None,
    }
}
