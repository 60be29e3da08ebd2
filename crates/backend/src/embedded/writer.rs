//! Implements the embedded backend's writer handles, through which tasks send records. A handle encodes records into
//! rows (stored batches, each for one partition) on the caller's thread, and queues the rows for the store's writer
//! thread. The results come back through the handle's [`Inbox`].

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;

use super::engine::Engine;
use super::meta::Topic;
use super::open_store::OpenStore;
use super::planner::NewRow;
use super::wire::{self, RowBuilder};
use crate::inbox::{Inbox, InboxState};
use crate::rules::{AUTO_CREATED_PARTITIONS, choose_partition, is_compacted, missing_key_error, now_ms, record_error};
use crate::{Ack, BackendError, ProducerRecord, RecordWriter, Result};

/// A row with the sequence numbers of its records. If it is dropped before its result has been reported to the inbox,
/// it reports a failure.
pub(super) struct Batch {
    inbox: Arc<Inbox>,
    topic: Arc<str>,
    partition: i32,
    /// Whether any record has no key.
    keyless: bool,
    records: RowBuilder,
    /// The sequence numbers of the records, as consecutive ranges.
    sequence_ranges: Vec<SequenceRange>,
    is_reported: bool,
}

/// A range of records with consecutive sequence numbers within one row.
#[derive(Debug, Clone, Copy)]
struct SequenceRange {
    first: u64,
    count: u64,
    bytes: usize,
}

impl Batch {
    fn new(inbox: &Arc<Inbox>, topic: &Arc<str>, partition: i32) -> Batch {
        Batch {
            inbox: Arc::clone(inbox),
            topic: Arc::clone(topic),
            partition,
            keyless: false,
            records: RowBuilder::default(),
            sequence_ranges: Vec::with_capacity(1),
            is_reported: false,
        }
    }

    fn push(&mut self, record: &ProducerRecord, sequence: u64, size: usize, now: i64) {
        self.keyless |= record.key.is_none();
        append_to_row(&mut self.records, record, now);
        match self.sequence_ranges.last_mut() {
            Some(range) if range.first + range.count == sequence => {
                range.count += 1;
                range.bytes += size;
            }
            _ => self.sequence_ranges.push(SequenceRange { first: sequence, count: 1, bytes: size }),
        }
    }

    /// Returns the total size of the records.
    pub(super) fn bytes(&self) -> usize {
        self.sequence_ranges.iter().map(|range| range.bytes).sum()
    }

    /// Takes the row to append. The batch keeps its sequence numbers.
    pub(super) fn take_row(&mut self) -> NewRow {
        let records = std::mem::take(&mut self.records);
        NewRow { topic: Arc::clone(&self.topic), partition: self.partition, keyless: self.keyless, records }
    }

    /// Acknowledges the records as durable, starting at offset `base`.
    pub(super) fn delivered(mut self, base: i64) {
        self.is_reported = true;
        let mut offset = base;
        self.inbox.update(|state| {
            for range in &self.sequence_ranges {
                state.mark_range_delivered(range.first, range.count, range.bytes, self.partition, offset);
                offset += range.count as i64;
            }
        });
    }

    /// Reports all records as failed.
    pub(super) fn failed(mut self, error: &BackendError) {
        self.report_failure(error, |_| {});
    }

    fn report_failure(&mut self, error: &BackendError, update_state: impl FnOnce(&mut InboxState)) {
        if !std::mem::replace(&mut self.is_reported, true) {
            self.inbox.update(|state| {
                update_state(state);
                for range in &self.sequence_ranges {
                    state.mark_range_failed(range.first, range.count, range.bytes, error);
                }
            });
        }
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        let error = BackendError::Fatal("the store's writer thread exited before storing the record".into());
        self.report_failure(&error, |_| {});
    }
}

/// Appends a record to a row, at the offset after the row's last record.
pub(super) fn append_to_row(records: &mut RowBuilder, record: &ProducerRecord, now: i64) {
    let timestamp = record.timestamp.unwrap_or(now);
    let (key, value) = (record.key.as_deref(), record.value.as_deref());
    records.push(records.count(), timestamp, key, value, &record.headers);
}

/// The batches that a writer handle has queued.
#[derive(Default)]
pub(super) struct WriterQueue {
    pending: Mutex<Pending>,
}

#[derive(Default)]
struct Pending {
    batches: Vec<Batch>,
    /// Index into `batches` of the batch being filled for each topic and partition.
    filling: HashMap<(Arc<str>, i32), usize>,
    bytes: usize,
    /// Whether the writer thread has been notified of this queue.
    notified: bool,
    /// Round-robin counter for records that may go to any partition.
    round_robin: u64,
}

impl WriterQueue {
    /// Moves all queued batches into `batches` and returns their total record size.
    pub(super) fn take(&self, batches: &mut Vec<Batch>) -> usize {
        let mut pending = self.pending.lock();
        pending.notified = false;
        let bytes = pending.bytes;
        pending.drain_into(batches);
        bytes
    }

    fn purge(&self) {
        let mut batches = Vec::new();
        {
            let mut pending = self.pending.lock();
            pending.drain_into(&mut batches);
        }
        batches.into_iter().for_each(|batch| batch.failed(&BackendError::Purged));
    }
}

impl Pending {
    fn drain_into(&mut self, batches: &mut Vec<Batch>) {
        self.filling.clear();
        self.bytes = 0;
        batches.append(&mut self.batches);
    }
}

/// Fails batches that could not be stored, and purges everything their handles have queued since, so that later records
/// cannot overtake them. `queues` are the queues that the batches came from. Each handle accepts no new records until
/// its owner has collected the failures with `take_acks`.
pub(super) fn fail_and_purge(queues: &[Arc<WriterQueue>], batches: impl Iterator<Item = Batch>, error: &BackendError) {
    let mut locked_queues: Vec<_> = queues.iter().map(|queue| queue.pending.lock()).collect();
    batches.for_each(|mut batch| batch.report_failure(error, InboxState::mark_resend_needed));
    let mut queued_later = Vec::new();
    locked_queues.iter_mut().for_each(|pending| pending.drain_into(&mut queued_later));
    queued_later.into_iter().for_each(|batch| batch.failed(&BackendError::Purged));
}

/// Cached metadata of the previous record's topic.
struct CachedTopic {
    name: Arc<str>,
    partitions: i32,
    compacted: bool,
}

impl CachedTopic {
    /// Looks up a topic. A missing topic gets the defaults, because its first record creates it.
    fn lookup(engine: &Engine, name: &str) -> CachedTopic {
        let view = engine.view();
        match view.meta.topics.get_key_value(name) {
            Some((name, Topic { config, partitions, .. })) => CachedTopic {
                name: Arc::clone(name),
                partitions: partitions.len() as i32,
                compacted: is_compacted(config),
            },
            None => CachedTopic { name: name.into(), partitions: AUTO_CREATED_PARTITIONS, compacted: false },
        }
    }
}

/// Returns an error if the record itself is invalid or too large.
pub(super) fn validate_record(record: &ProducerRecord, max_record_bytes: usize) -> Result<()> {
    match record_error(record, max_record_bytes.min(wire::MAX_RECORD_BYTES)) {
        Some(error) => Err(error),
        None => Ok(()),
    }
}

pub(super) struct EmbeddedWriter {
    store: Arc<OpenStore>,
    queue: Arc<WriterQueue>,
    inbox: Arc<Inbox>,
    max_record_bytes: usize,
}

impl EmbeddedWriter {
    pub(super) fn new(store: Arc<OpenStore>, max_bytes: usize, max_record_bytes: usize) -> EmbeddedWriter {
        EmbeddedWriter { store, queue: Arc::default(), inbox: Arc::new(Inbox::new(max_bytes)), max_record_bytes }
    }

    /// Accepts one record. Returns `false` if the handle has no capacity for it. A record without a key for a compacted
    /// topic is accepted, but is reported as failed instead of being queued.
    fn queue_one(
        &self,
        pending: &mut Pending,
        inbox: &mut InboxState,
        record: &ProducerRecord,
        topic: &CachedTopic,
        now: i64,
    ) -> Result<bool> {
        validate_record(record, self.max_record_bytes)?;
        let size = record.size();
        if !inbox.has_capacity(size, self.inbox.max_bytes()) {
            return Ok(false);
        }
        let partition = choose_partition(record, topic.partitions, &mut pending.round_robin)?;
        let sequence = inbox.reserve(size);
        if topic.compacted && record.key.is_none() {
            inbox.mark_failed(sequence, size, missing_key_error(&topic.name));
            return Ok(true);
        }
        let Pending { batches, filling, bytes, .. } = pending;
        *bytes += size;
        // Fast path: a record usually goes to the same row as the previous one.
        let continues_last_batch =
            batches.last().is_some_and(|batch| batch.partition == partition && *batch.topic == *topic.name);
        let batch_index = match continues_last_batch {
            true => Some(batches.len() - 1),
            false => filling.get(&(Arc::clone(&topic.name), partition)).copied(),
        };
        let batch_index = match batch_index.filter(|batch_index| !batches[*batch_index].records.would_overflow(size)) {
            Some(batch_index) => batch_index,
            None => {
                batches.push(Batch::new(&self.inbox, &topic.name, partition));
                filling.insert((Arc::clone(&topic.name), partition), batches.len() - 1);
                batches.len() - 1
            }
        };
        batches[batch_index].push(record, sequence, size, now);
        Ok(true)
    }
}

#[async_trait]
impl RecordWriter for EmbeddedWriter {
    fn send(&self, records: &[ProducerRecord]) -> Result<usize> {
        let Some(first) = records.first() else { return Ok(0) };
        let mut cached_topic = CachedTopic::lookup(&self.store, &first.topic);
        let now = now_ms();
        let (mut accepted, mut rejection) = (0, None);
        let mut pending = self.queue.pending.lock();
        let should_notify = {
            let mut inbox = self.inbox.lock();
            if inbox.is_revoked() {
                return Err(BackendError::Revoked);
            }
            if inbox.has_records_to_resend() {
                return Ok(0);
            }
            for record in records {
                if *record.topic != *cached_topic.name {
                    cached_topic = CachedTopic::lookup(&self.store, &record.topic);
                }
                match self.queue_one(&mut pending, &mut inbox, record, &cached_topic, now) {
                    Ok(true) => accepted += 1,
                    Ok(false) => break,
                    Err(error) => {
                        rejection = Some(error);
                        break;
                    }
                }
            }
            !pending.batches.is_empty() && !std::mem::replace(&mut pending.notified, true)
        };
        drop(pending);
        // An empty update wakes the handle's owner if `queue_one` has already reported a record as failed.
        self.inbox.update(|_| {});
        if should_notify && let Err(error) = self.store.notify_pending(&self.queue) {
            self.queue.purge();
            return Err(error);
        }
        match rejection {
            Some(error) if accepted == 0 => Err(error),
            _ => Ok(accepted),
        }
    }

    fn take_acks(&self, acks: &mut Vec<Ack>) {
        self.inbox.take_acks(acks);
    }

    async fn changed(&self) {
        self.inbox.changed().await;
    }

    async fn wait_for_failure(&self) {
        self.inbox.wait_for_failure().await;
    }

    fn in_flight(&self) -> usize {
        self.inbox.in_flight()
    }

    async fn flush(&self, timeout: Duration) -> Result<()> {
        self.inbox.wait_until_drained(timeout).await
    }

    fn purge(&self) {
        self.queue.purge();
    }

    fn revoke(&self) {
        self.inbox.revoke();
        self.purge();
    }
}
