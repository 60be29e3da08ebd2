//! Implements the embedded backend's reader. Records are stored in rows, and each row is a batch of records from one
//! partition. The reader fetches whole rows, from the cache of recent rows or from the store, and splits them into
//! records.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use connect_api::{TimestampType, TopicPartition};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::engine::Engine;
use super::meta::Partition;
use super::open_store::OpenStore;
use super::read_buffer::{BufferReservation, ReadBufferUsage};
use super::view::{View, Watcher};
use super::wire::{RecordDecoder, Row, RowRecord};
use crate::rules::{
    already_assigned_error, not_assigned_error, out_of_range_error, topic_recreated_error, unknown_partition_error,
};
use crate::{BackendError, ConsumerRecord, Isolation, ReadBatch, RecordReader, Result, StartOffset};

/// Bytes of rows to read from the store per fetch. A single row may exceed this. When the read buffer is full, only one
/// row is read.
const READ_AHEAD_BYTES: usize = 1 << 20;
/// Number of rows to take from the cache of recent rows at a time. They share memory with the cache.
const READ_AHEAD_ROWS: usize = 16;

/// The state of one partition of a reader.
struct AssignedPartition {
    partition: TopicPartition,
    start: StartOffset,
    /// `None` until the topic exists.
    position: Option<i64>,
    /// The ID of the topic that `position` refers to.
    topic_id: u64,
    paused: bool,
    /// The last end offset reported.
    reported_end: Option<i64>,
    /// Whether the unknown-partition error has been reported. It is reported only once.
    reported_unknown: bool,
    /// Whether the out-of-range error has been reported. As in Kafka's client, the partition then stays idle and does
    /// not block other partitions.
    reported_out_of_range: bool,
    /// The row that is being delivered.
    current_row: Option<RecordDecoder>,
    /// The rows after the current one. All can be delivered, because they were below this reader's end offset when
    /// fetched.
    buffered_rows: VecDeque<Row>,
    /// Accounts for the size of `current_row` and `buffered_rows`.
    reservation: Option<BufferReservation>,
    /// Whether the buffered rows came from the cache of recent rows, which makes them cheap to fetch again.
    is_from_cache: bool,
    watcher: Arc<Watcher>,
    /// The partition's index in the last batch that had its records.
    batch_index: u32,
}

/// The result of filling a batch from one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FillOutcome {
    /// The partition needs no store read for this batch.
    Done,
    /// The partition's next rows are not cached and must be read from the store.
    NeedsStoreRead {
        topic_id: u64,
        from: i64,
        to: i64,
        /// The offset up to which the log had been compacted at the time the rows were requested.
        cleaned: i64,
    },
}

pub(super) struct EmbeddedReader {
    engine: Arc<OpenStore>,
    isolation: Isolation,
    assigned: Vec<AssignedPartition>,
    /// The index of each partition in `assigned`.
    index_by_partition: HashMap<TopicPartition, usize>,
    /// Index of the partition that the next read serves first.
    next_partition: usize,
    wake: Arc<Notify>,
    /// The store reads that were deferred because the last `read` had other records to deliver. They run first in the
    /// next `read`, so that no partition's backlog can starve another partition.
    deferred_reads: Vec<(usize, FillOutcome)>,
}

impl EmbeddedReader {
    pub(super) fn new(engine: Arc<OpenStore>, isolation: Isolation) -> EmbeddedReader {
        EmbeddedReader {
            engine,
            isolation,
            assigned: Vec::new(),
            index_by_partition: HashMap::new(),
            next_partition: 0,
            wake: Arc::new(Notify::new()),
            deferred_reads: Vec::new(),
        }
    }

    fn reindex(&mut self) {
        self.deferred_reads.clear();
        self.index_by_partition =
            self.assigned.iter().enumerate().map(|(index, entry)| (entry.partition.clone(), index)).collect();
    }

    fn update_partitions(
        &mut self,
        partitions: &[TopicPartition],
        change: impl Fn(&mut AssignedPartition),
    ) -> Result<()> {
        for partition in partitions {
            let index = *self.index_by_partition.get(partition).ok_or_else(|| not_assigned_error(partition))?;
            change(&mut self.assigned[index]);
        }
        self.wake.notify_one();
        Ok(())
    }

    /// Fills the batch from memory and returns the partitions that need a store read. Returns an error only if nothing
    /// was delivered.
    pub(super) fn fill(&mut self, batch: &mut ReadBatch, max_records: usize) -> Result<Vec<(usize, FillOutcome)>> {
        let count = self.assigned.len();
        let mut store_reads = Vec::new();
        for step in 0..count {
            let index = (self.next_partition + step) % count;
            let assigned = &mut self.assigned[index];
            if assigned.watcher.is_caught_up() {
                continue;
            }

            let capacity = batch.room(max_records);
            match assigned.fill(&self.engine, self.isolation, batch, capacity) {
                Ok(FillOutcome::Done) => {}
                Ok(outcome) => store_reads.push((index, outcome)),
                Err(error) => {
                    if batch.records.is_empty() && batch.ends.is_empty() {
                        return Err(error);
                    }
                    // Deliver the records read so far. The next read reports the error.
                    (assigned.reported_unknown, assigned.reported_out_of_range) = (false, false);
                    self.wake.notify_one();
                    break;
                }
            }

            // The next read starts after this partition, whose backlog would otherwise fill many batches in a row.
            if batch.is_full() {
                self.next_partition = index;
                break;
            }
        }
        self.next_partition = self.next_partition.wrapping_add(1) % count.max(1);
        Ok(store_reads)
    }

    /// Reads rows of one partition from the store on a blocking thread.
    async fn read_from_store(&mut self, index: usize, outcome: FillOutcome, wanted_bytes: usize) -> Result<()> {
        let FillOutcome::NeedsStoreRead { topic_id, from, to, .. } = outcome else { return Ok(()) };
        if self.assigned[index].paused {
            return Ok(());
        }
        let engine = Arc::clone(&self.engine);
        let partition = self.assigned[index].partition.partition;
        // A read always returns a whole row, so a limit of one byte selects a single row.
        let max_bytes = if engine.read_buffer.is_full() { 1 } else { wanted_bytes };
        // Reserve the bytes before reading, because other readers may be about to read too.
        let _reservation = engine.read_buffer.reserve(max_bytes);
        let read = move || engine.read(|store| store.rows(topic_id, partition, from, to, max_bytes));
        let rows = tokio::task::spawn_blocking(read).await;
        let rows = rows.map_err(|error| BackendError::Fatal(format!("the store read task failed: {error}")))??;
        self.buffer_rows_if_still_valid(index, outcome, rows);
        Ok(())
    }

    /// Buffers rows read from the store if they are still valid. If retention or compaction changed the log during the
    /// read, discards the rows, and the next `fill` requests them again or reports an error.
    pub(super) fn buffer_rows_if_still_valid(&mut self, index: usize, outcome: FillOutcome, rows: Vec<Row>) {
        let FillOutcome::NeedsStoreRead { topic_id, from, to, cleaned } = outcome else { return };
        let assigned = &mut self.assigned[index];
        let view = self.engine.view();
        // Retention may have removed the rows in the meantime. The next `fill` then reports the position as out of
        // range.
        let topic = view.meta.topics.get(&assigned.partition.topic).filter(|topic| topic.id == topic_id);
        // Rows that were compacted in the meantime must be read again, because compaction discards the list of aborted
        // transactions.
        let is_unchanged = |log: &Partition| log.start <= from && (log.cleaned <= from || log.cleaned == cleaned);
        if topic.is_none() || !view.meta.partition(&assigned.partition).is_some_and(is_unchanged) {
            return;
        }
        assigned.is_from_cache = false;
        assigned.buffer_rows(rows, to, &view, self.isolation, &self.engine.read_buffer);
    }

    /// Returns whether this reader may read from the store. A reader with nothing to deliver may do so even when the
    /// read buffer is full.
    fn may_read_from_store(&self) -> bool {
        !self.engine.read_buffer.is_full()
            || !self.assigned.iter().any(|assigned| !assigned.paused && assigned.has_rows())
    }

    fn unwatch(&self, predicate: impl Fn(&TopicPartition) -> bool) {
        let mut view = self.engine.view();
        for assigned in self.assigned.iter().filter(|assigned| predicate(&assigned.partition)) {
            view.unwatch(&assigned.partition, &assigned.watcher);
        }
    }
}

impl Drop for EmbeddedReader {
    fn drop(&mut self) {
        self.unwatch(|_| true);
    }
}

impl AssignedPartition {
    fn new(partition: &TopicPartition, start: StartOffset, wake: &Arc<Notify>) -> AssignedPartition {
        AssignedPartition {
            partition: partition.clone(),
            start,
            position: None,
            topic_id: 0,
            paused: false,
            reported_end: None,
            reported_unknown: false,
            reported_out_of_range: false,
            current_row: None,
            buffered_rows: VecDeque::new(),
            reservation: None,
            is_from_cache: false,
            watcher: Watcher::new(wake),
            batch_index: 0,
        }
    }

    /// Resolves the start offset as soon as the partition exists.
    fn resolve_start(&mut self, view: &View, isolation: Isolation) {
        if self.position.is_none()
            && let (Some(topic), Some(log)) =
                (view.meta.topics.get(&self.partition.topic), view.meta.partition(&self.partition))
        {
            self.topic_id = topic.id;
            self.position = Some(match self.start {
                StartOffset::Beginning => log.start,
                StartOffset::End => log.end(isolation),
                StartOffset::At(offset) => offset,
            });
        }
    }

    fn seek_to(&mut self, position: i64, topic_id: u64) {
        self.position = Some(position);
        self.topic_id = topic_id;
        self.watcher.set_caught_up(false);
        self.reported_end = None;
        self.reported_out_of_range = false;
        self.clear_buffer();
    }

    fn has_rows(&self) -> bool {
        self.current_row.is_some() || !self.buffered_rows.is_empty()
    }

    /// Drops the buffered rows. They can be fetched again from `position`.
    fn clear_buffer(&mut self) {
        self.current_row = None;
        self.buffered_rows.clear();
        self.reservation = None;
    }

    /// Buffers `rows`, which were fetched for the offsets from the current position up to `to`. `rows` may be empty if
    /// the range was compacted away or holds only transaction markers. The position then skips to `to`.
    fn buffer_rows(
        &mut self,
        rows: impl IntoIterator<Item = Row>,
        to: i64,
        view: &View,
        isolation: Isolation,
        read_buffer: &Arc<ReadBufferUsage>,
    ) {
        self.buffered_rows.extend(rows);
        if self.buffered_rows.is_empty() {
            self.position = Some(to);
        }
        self.drop_aborted_rows(view, isolation);
        self.reservation = Some(read_buffer.reserve(self.buffered_rows.iter().map(|row| row.bytes.len()).sum()));
    }

    /// Delivers up to `capacity` records from memory.
    fn fill(
        &mut self,
        engine: &Engine,
        isolation: Isolation,
        batch: &mut ReadBatch,
        capacity: usize,
    ) -> Result<FillOutcome> {
        let mut remaining = capacity;
        loop {
            if self.position.is_none() {
                self.resolve_start(&engine.view(), isolation);
            }
            if self.paused {
                return Ok(FillOutcome::Done);
            }
            // Delivering buffered rows does not need the shared lock.
            self.deliver(batch, &mut remaining)?;
            if remaining == 0 && self.has_rows() {
                if self.is_from_cache && engine.read_buffer.is_full() {
                    self.clear_buffer();
                }
                return Ok(FillOutcome::Done);
            }
            let view = engine.view();
            let Some((topic_id, log, position)) = self.validate_position(&view, isolation)? else {
                return Ok(FillOutcome::Done);
            };
            let end = log.end(isolation);
            if position >= end {
                self.watcher.set_caught_up(true);
                self.report_end(batch, position);
                return Ok(FillOutcome::Done);
            }
            if remaining == 0 {
                return Ok(FillOutcome::Done);
            }
            let Some(recent) = view.cached_rows_from(topic_id, self.partition.partition, position) else {
                return Ok(FillOutcome::NeedsStoreRead { topic_id, from: position, to: end, cleaned: log.cleaned });
            };
            let readable_rows = recent.take_while(|row| row.base < end).take(READ_AHEAD_ROWS);
            self.is_from_cache = true;
            self.buffer_rows(readable_rows.cloned(), end, &view, isolation, &engine.read_buffer);
        }
    }

    /// Returns the topic ID, the partition and the current position, or an error if the partition is missing or the
    /// position is out of range. If that error has already been reported, returns `None` instead.
    fn validate_position<'a>(
        &mut self,
        view: &'a View,
        isolation: Isolation,
    ) -> Result<Option<(u64, &'a Partition, i64)>> {
        self.resolve_start(view, isolation);
        let partition = &self.partition;
        let topic = view.meta.topics.get(&partition.topic);
        let (Some(topic), Some(log)) = (topic, view.meta.partition(partition)) else {
            return match std::mem::replace(&mut self.reported_unknown, true) {
                true => Ok(None),
                false => Err(unknown_partition_error(partition)),
            };
        };
        let Some(position) = self.position else { return Ok(None) };
        let recreated = topic.id != self.topic_id;
        if recreated || !(log.start..=log.end).contains(&position) {
            return match std::mem::replace(&mut self.reported_out_of_range, true) {
                true => Ok(None),
                false if recreated => Err(topic_recreated_error(partition)),
                false => Err(out_of_range_error(partition, log.start, log.end, position)),
            };
        }
        Ok(Some((topic.id, log, position)))
    }

    /// Drops the rows of aborted transactions. Buffered rows are below the last stable offset, so their transactions
    /// have all ended.
    fn drop_aborted_rows(&mut self, view: &View, isolation: Isolation) {
        if let Some(log) = view.meta.partition(&self.partition)
            && !log.aborted.is_empty()
        {
            let hidden = |row: &Row| log.hides_transaction(row.header.transaction, isolation);
            while let Some(row) = self.buffered_rows.pop_front_if(|row| hidden(row)) {
                self.position = Some(row.next_offset());
            }
            // Hidden rows in the middle need no position update here; delivery skips over them.
            self.buffered_rows.retain(|row| !hidden(row));
        }
    }

    fn deliver(&mut self, batch: &mut ReadBatch, remaining: &mut usize) -> Result<()> {
        let mut partition_index = None;
        while *remaining > 0 {
            let Some(position) = self.position else { return Ok(()) };
            let records = match &mut self.current_row {
                Some(records) => records,
                None => match self.buffered_rows.pop_front() {
                    Some(row) => self.current_row.insert(row.record_decoder()),
                    None => return Ok(()),
                },
            };
            let next_record = records.next().map_err(|error| {
                let partition = &self.partition;
                BackendError::Rejected(format!(
                    "the stored records of {partition} are corrupt starting at offset {position}: {error}"
                ))
            })?;
            match next_record {
                None => {
                    self.position = Some(position.max(records.next_offset()));
                    self.current_row = None;
                }
                Some(record) if record.offset < position => {}
                Some(record) => {
                    let partition_index = *partition_index
                        .get_or_insert_with(|| batch.cached_partition_index(&self.partition, &mut self.batch_index));
                    self.position = Some(record.offset + 1);
                    batch.push(consumer_record(partition_index, record));
                    *remaining = if batch.is_full() { 0 } else { *remaining - 1 };
                }
            }
        }
        // Drop a fully delivered row, so that the position moves past it.
        if self.current_row.as_ref().is_some_and(RecordDecoder::is_done) {
            self.position = self.position.max(self.current_row.take().map(|records| records.next_offset()));
        }
        if !self.has_rows() {
            self.reservation = None;
        }
        Ok(())
    }

    fn report_end(&mut self, batch: &mut ReadBatch, position: i64) {
        if self.reported_end != Some(position) {
            self.reported_end = Some(position);
            batch.ends.push((self.partition.clone(), position));
        }
    }
}

/// Returns how many bytes each of `reads` store reads should fetch. Together they fill most of a batch with a limit.
/// More would often leave a small rest for a batch of its own, because a record may weigh more than its size.
fn read_ahead_bytes(batch: &ReadBatch, reads: usize) -> usize {
    let wanted = batch.limit.as_ref().map_or(0, |limit| limit.max / 4 * 3);

    READ_AHEAD_BYTES.max(wanted / reads.max(1))
}

fn consumer_record(partition_index: u32, record: RowRecord) -> ConsumerRecord {
    let RowRecord { offset, timestamp, key, value, headers } = record;
    ConsumerRecord {
        partition_index,
        offset,
        timestamp,
        timestamp_type: TimestampType::CreateTime,
        key,
        value,
        headers,
    }
}

#[async_trait]
impl RecordReader for EmbeddedReader {
    fn assign(&mut self, partitions: &[(TopicPartition, StartOffset)]) -> Result<()> {
        self.unwatch(|_| true);
        self.assigned.clear();
        self.index_by_partition.clear();
        self.add(partitions)
    }

    fn add(&mut self, partitions: &[(TopicPartition, StartOffset)]) -> Result<()> {
        if let Some((partition, _)) =
            partitions.iter().find(|(partition, _)| self.index_by_partition.contains_key(partition))
        {
            return Err(already_assigned_error(partition));
        }
        let mut view = self.engine.view();
        for (partition, start) in partitions {
            let mut assigned = AssignedPartition::new(partition, *start, &self.wake);
            assigned.resolve_start(&view, self.isolation);
            view.watch(partition, &assigned.watcher);
            self.assigned.push(assigned);
        }
        drop(view);
        self.reindex();
        self.wake.notify_one();
        Ok(())
    }

    fn remove(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        if let Some(partition) = partitions.iter().find(|partition| !self.index_by_partition.contains_key(partition)) {
            return Err(not_assigned_error(partition));
        }
        self.unwatch(|partition| partitions.contains(partition));
        self.assigned.retain(|assigned| !partitions.contains(&assigned.partition));
        self.reindex();
        Ok(())
    }

    fn pause(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let is_full = self.engine.read_buffer.is_full();
        self.update_partitions(partitions, |assigned| {
            assigned.paused = true;
            if is_full {
                assigned.clear_buffer();
            }
        })
    }

    fn resume(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.update_partitions(partitions, |assigned| assigned.paused = false)
    }

    async fn seek(&mut self, offsets: &[(TopicPartition, i64)]) -> Result<()> {
        self.deferred_reads.clear();
        let view = self.engine.view();
        for (partition, offset) in offsets {
            let index = *self.index_by_partition.get(partition).ok_or_else(|| not_assigned_error(partition))?;
            let topic_id = view.meta.topics.get(&partition.topic).ok_or_else(|| unknown_partition_error(partition))?.id;
            self.assigned[index].seek_to(*offset, topic_id);
        }
        drop(view);
        self.wake.notify_one();
        Ok(())
    }

    async fn read(&mut self, batch: &mut ReadBatch, max_records: usize, max_wait: Duration) -> Result<()> {
        batch.clear();
        let deadline = Instant::now() + max_wait;
        // Run the deferred store reads before delivering anything, so that a cancelled read loses no records.
        let mut store_reads = std::mem::take(&mut self.deferred_reads);
        loop {
            let wanted_bytes = read_ahead_bytes(batch, store_reads.len());
            let mut places = HashMap::new();
            for (index, outcome) in store_reads {
                match self.may_read_from_store() {
                    true => self.read_from_store(index, outcome, wanted_bytes).await?,
                    false => _ = places.insert(index, places.len()),
                }
            }

            // The partitions that did not fit in the read buffer go first.
            store_reads = self.fill(batch, max_records)?;
            store_reads.sort_by_key(|(index, _)| places.get(index).copied().unwrap_or(usize::MAX));

            if !batch.records.is_empty() || !batch.ends.is_empty() {
                self.deferred_reads = store_reads;
                return Ok(());
            }
            if store_reads.is_empty() || !self.may_read_from_store() {
                tokio::select! {
                    () = self.wake.notified() => {}
                    () = tokio::time::sleep_until(deadline) => return Ok(()),
                }
            }
        }
    }

    fn known_end(&self, partition: &TopicPartition) -> Option<i64> {
        self.engine.view().meta.partition(partition).map(|log| log.end(self.isolation))
    }

    fn position(&self, partition: &TopicPartition) -> Option<i64> {
        self.assigned[*self.index_by_partition.get(partition)?].position
    }

    async fn end_offsets(&self, partitions: &[TopicPartition], _timeout: Duration) -> Result<Vec<i64>> {
        let view = self.engine.view();
        let end = |log: &Partition| log.end(self.isolation);
        partitions
            .iter()
            .map(|partition| view.meta.partition(partition).map(end).ok_or_else(|| unknown_partition_error(partition)))
            .collect()
    }

    async fn beginning_offsets(&self, partitions: &[TopicPartition], _timeout: Duration) -> Result<Vec<i64>> {
        let view = self.engine.view();
        let start = |log: &Partition| log.start;
        partitions
            .iter()
            .map(|partition| {
                view.meta.partition(partition).map(start).ok_or_else(|| unknown_partition_error(partition))
            })
            .collect()
    }
}
