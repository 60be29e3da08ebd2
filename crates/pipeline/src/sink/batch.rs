//! Holds the batch that is being delivered to a sink task. After a retriable error, the task receives the same records
//! again. "Packed" records are still serialized, for a task that converts them itself in another process.

use std::sync::Arc;
use std::time::Duration;

use connect_api::sink::Offsets;
use connect_api::{ConnectError, SinkRecord, TopicPartition};
use connect_change_events::block;
use tokio::time::Instant;

use super::backoff::PutBackoff;
use super::batch_records::{BatchRecords, PutOutcome};
use super::batch_stats::{BatchStats, PositionsAndEnds};
use super::bisector::{BadRecordBisector, BisectOutcome};
use super::callbacks::SinkCallbacks;
use super::conversion::TolerantConversion;
use super::dead_letters::DeadLetterWriter;
use super::partitions::AssignedPartitions;
use super::prefetch::Prefetcher;
use super::progress::SinkProgress;
use super::skipped_offsets::SkippedOffsets;
use crate::blocks::{self, BatchSize};
use crate::control::Control;
use crate::convert::SinkConverter;
use crate::errors::ErrorHandling;
use crate::failure::Failure;
use crate::phase::Phase;
use crate::phase_cell::PhaseCell;
use crate::remote_chain::Chain;
use crate::stall::StallCause;
use crate::topic_tracker::TopicTracker;
use connect_backend::ReadBatch;
use connect_metrics::TaskMetrics;

/// How long after a `put` an idle task receives an empty batch, unless it requested a shorter timeout. A Java worker
/// waits for the offset commit interval, which is one minute by default.
const IDLE_PUT_INTERVAL: Duration = Duration::from_secs(10);

/// The current batch of a sink task, with its conversion and retry state.
pub(super) struct CurrentBatch {
    pub(super) converter: Chain<SinkConverter>,
    topics: TopicTracker,
    metrics: Arc<TaskMetrics>,
    contents: BatchRecords,
    /// The offset after the last record read from each partition, including records that a transformation dropped.
    offsets: Offsets,
    /// The positions and end offsets to report when the batch is put.
    ends: PositionsAndEnds,
    /// The number of records or rows that were read, before any were filtered out or skipped.
    read_count: usize,
    /// The weight of the records that were read.
    read_weight: usize,
    size: BatchSize,
    /// When to continue with this batch: to retry a `put` or a conversion, or to put the rest of a batch that the
    /// bisector has split. `None` if there is nothing left to do.
    retry_at: Option<Instant>,
    backoff: PutBackoff,
    /// Whether some of the fetched records have not been converted yet.
    is_partial: bool,
    conversion: TolerantConversion,
    /// Finds the records that make `put` fail permanently.
    bisector: BadRecordBisector,
    skipped: SkippedOffsets,
    /// When an idle task receives an empty batch, measured from the last `put`.
    idle_put_at: Option<Instant>,
    pub(super) prefetcher: Prefetcher,
}

impl CurrentBatch {
    pub(super) fn new(
        converter: Chain<SinkConverter>,
        topics: TopicTracker,
        metrics: Arc<TaskMetrics>,
        prefetcher: Prefetcher,
        backoff: PutBackoff,
    ) -> Self {
        CurrentBatch {
            converter,
            topics,
            metrics,
            contents: BatchRecords::default(),
            offsets: Offsets::new(),
            ends: PositionsAndEnds::new(),
            read_count: 0,
            read_weight: 0,
            size: BatchSize::default(),
            retry_at: None,
            backoff,
            is_partial: false,
            conversion: TolerantConversion::default(),
            bisector: BadRecordBisector::default(),
            skipped: SkippedOffsets::default(),
            idle_put_at: None,
            prefetcher,
        }
    }

    /// Records the size and offsets of a fetched batch. `known_end` returns a partition's end offset, if known.
    pub(super) fn track_read(&mut self, read: &ReadBatch, known_end: impl Fn(&TopicPartition) -> Option<i64>) {
        self.begin(BatchStats::from_batch(read, known_end));
    }

    fn begin(&mut self, stats: BatchStats) {
        self.prefetcher.on_new_batch(&stats);

        let BatchStats { rows, weight, bytes, offsets, ends, .. } = stats;
        self.metrics.count_read(rows as u64, bytes as u64);
        for (partition, (_, end)) in &ends {
            self.metrics.raise_end(partition, *end);
        }

        (self.offsets, self.ends, self.read_count) = (offsets, ends, rows);
        self.read_weight = weight;
    }

    /// Sets the weight at which a read of blocks ends.
    pub(super) fn limit_weight(&mut self, read: &mut ReadBatch) {
        for limit in [&mut read.limit, self.prefetcher.limit()].into_iter().flatten() {
            limit.max = self.size.weight();
        }
    }

    /// Makes the next prefetched batch current. Returns `false` if its records must be read again.
    pub(super) fn take_prefetched(&mut self, progress: &mut SinkProgress) -> bool {
        let Some(stats) = self.prefetcher.take_batch(&mut self.contents, progress) else { return false };
        self.begin(stats);
        self.track_topics();
        true
    }

    /// Removes records that were skipped earlier. They still count as read.
    pub(super) fn remove_skipped(&mut self, read: &mut ReadBatch, progress: &SinkProgress) {
        self.skipped.filter_batch(read, progress.committed());
    }

    /// Converts the fetched records. Cancel-safe, because no record counts as put yet. Returns `false` if a record must
    /// be retried. The caller then calls this again at [`CurrentBatch::retry_at`], with the same `read`.
    pub(super) async fn fill(
        &mut self,
        read: &mut ReadBatch,
        phase: &PhaseCell,
        errors: &ErrorHandling,
    ) -> Result<bool, Failure> {
        let CurrentBatch { converter, contents, offsets, conversion, skipped, retry_at, is_partial, .. } = self;
        if errors.is_disabled() {
            contents.fill(converter, read, phase).await?;
        } else {
            let ReadBatch { partitions, records: remaining, .. } = &mut *read;
            match std::mem::take(is_partial) {
                // Some partitions may have been closed since the last attempt.
                true => remaining.retain(|record| offsets.contains_key(&partitions[record.partition_index as usize])),
                false => {
                    contents.clear();
                    converter.begin_batch();
                }
            }
            *retry_at =
                conversion.convert_remaining(converter, read, &mut contents.records, phase, errors, skipped).await?;
            *is_partial = retry_at.is_some();
        }
        if self.is_partial {
            return Ok(false);
        }
        self.track_topics();
        Ok(true)
    }

    fn track_topics(&mut self) {
        self.topics.record_usage(self.offsets.keys().map(|partition| &*partition.topic));
    }

    /// Returns the batch's record, if it has exactly one.
    pub(super) fn only_record(&self) -> Option<&SinkRecord> {
        self.contents.records.first().filter(|_| self.contents.records.len() == 1)
    }

    /// Returns whether the batch's only record is a block.
    pub(super) fn is_single_block(&self) -> bool {
        self.only_record().is_some_and(|record| block::of(&record.record).is_some())
    }

    /// Returns whether more records must be converted before the batch can be put.
    pub(super) fn is_partial(&self) -> bool {
        self.is_partial
    }

    /// Passes the records to the task. After a retriable error, the records are kept for another attempt; nothing is
    /// read in the meantime, but earlier records may be committed. Any other error from the task is returned as
    /// `Ok(Some(error))` and means that this task instance has failed.
    pub(super) async fn put(
        &mut self,
        task: &mut SinkCallbacks,
        partitions: &mut AssignedPartitions,
        control: &Control,
        dead_letters: &mut DeadLetterWriter,
    ) -> Result<Option<ConnectError>, Failure> {
        self.retry_at = None;
        let count = self.bisector.next_batch_len(&self.contents.records);
        let started_at = Instant::now();
        let put = dead_letters.drive_during(task.put(&self.contents, count, self.prefetcher.ready_packed_batches()));
        let PutOutcome { succeeded, last } =
            self.prefetcher.prefetch_during(put, &mut self.converter, partitions, control).await;
        let progress = &mut partitions.progress;
        // If a reported record must not be skipped, return before the offsets are marked as put.
        dead_letters.take_reports(progress.current())?;
        // A failed `put` does not count as written, and reports the same records again when it is retried.
        let reported_count = dead_letters.take_skipped_count();
        for _ in 0..succeeded {
            // A packed put may have put several batches. All but the last took negligible time, so the whole duration
            // is attributed to the last one.
            self.mark_put(count, Duration::ZERO, progress, control);
            let has_next_batch = self.take_prefetched(progress);
            assert!(has_next_batch, "the task put a batch that it was not offered");
        }
        match last {
            Ok(()) => {
                let idle_interval =
                    task.take_timeout().map_or(IDLE_PUT_INTERVAL, |requested| requested.min(IDLE_PUT_INTERVAL));
                self.idle_put_at = Some(Instant::now() + idle_interval);
                self.metrics.count_reported(reported_count);
                self.mark_put(count, started_at.elapsed(), progress, control);
                Ok(None)
            }
            Err(error) if error.is_retriable() => {
                control.record_retry(Phase::Put, &error);

                let delay = task.take_timeout().unwrap_or_else(|| self.backoff.on_failure());
                self.retry_at = Some(Instant::now() + delay);
                Ok(None)
            }
            Err(error) => Ok(Some(error)),
        }
    }

    /// Updates the progress and metrics after a successful `put` of either the packed records or the first `count`
    /// converted records.
    fn mark_put(&mut self, count: usize, duration: Duration, progress: &mut SinkProgress, control: &Control) {
        control.phase.stall_reasons.end(StallCause::Retries(Phase::Put));
        self.backoff.on_success();
        self.size.on_put(self.read_weight, duration);
        let rows = self.contents.records[..count].iter().map(|record| blocks::rows_in_value(block::of(&record.record)));
        let records = (rows.sum::<usize>() + self.contents.packed_count()) as u64;
        self.metrics.count_written(records, 0);
        match records {
            0 => self.metrics.record_empty_put_duration(duration),
            _ => self.metrics.record_batch_duration(duration),
        }
        self.bisector.on_success(&self.contents.records[..count]);
        self.advance_past(count, progress);
    }

    /// Removes the first `count` records from the batch. Any remaining records are put next.
    fn advance_past(&mut self, count: usize, progress: &mut SinkProgress) {
        if count < self.contents.records.len() {
            let done = self.contents.records.drain(..count);
            progress.mark_put(done.map(|record| (record.original, record.original_offset + 1)).collect());
            self.retry_at = Some(Instant::now());
        } else {
            // Dropping thousands of records takes time. If a prefetched batch is ready, do not delay it: the records
            // are dropped during the next prefetch instead.
            if !self.prefetcher.has_batch() {
                self.converter.recycle(&mut self.contents.records);
                self.prefetcher.drop_spare();
            }
            self.contents.packed.clear();
            self.metrics.count_finished(std::mem::take(&mut self.read_count) as u64);
            self.report_lag();
            progress.mark_put(std::mem::take(&mut self.offsets));
        }
    }

    /// Handles a permanent `put` failure. If the batch had several records, the task instance that replaces the failed
    /// one receives fewer of them. If it had a single record, that record is skipped. Returns an error if it is a
    /// block, if the batch was empty, or if `max_consecutive_skips` records in a row have already been skipped.
    pub(super) fn bisect_failure(
        &mut self,
        error: ConnectError,
        max_consecutive_skips: u32,
        progress: &mut SinkProgress,
        dead_letters: &mut DeadLetterWriter,
    ) -> Result<(), Failure> {
        let failure = Failure::new(Phase::Put, &error);
        let (count, is_new_search) =
            (self.bisector.next_batch_len(&self.contents.records), !self.bisector.is_searching());
        match self.bisector.on_failure(&self.contents.records[..count], max_consecutive_skips) {
            BisectOutcome::Continue => {
                if is_new_search {
                    let error = failure.message;
                    tracing::warn!(
                        error,
                        records = count,
                        "put failed; restarting the task with smaller batches to find the bad record"
                    );
                }
                self.retry_at = Some(Instant::now());
            }
            BisectOutcome::BadRecord if block::of(&self.contents.records[0].record).is_some() => {
                return Err(blocks::not_skipped(failure));
            }
            BisectOutcome::BadRecord => {
                let record = &self.contents.records[0];
                self.skipped.add_put_failure(&record.original, record.original_offset);
                dead_letters.skip_record(record, error);
                self.advance_past(1, progress);
            }
            BisectOutcome::NotRecordFault if count > 0 => {
                let reason = format!(
                    "errors.put.consecutive.max reached: the previous {max_consecutive_skips} records also failed"
                );
                return Err(Failure { message: format!("{}\n{reason}", failure.message), ..failure });
            }
            BisectOutcome::NotRecordFault => return Err(failure),
        }
        Ok(())
    }

    /// Updates the position metrics once the whole batch has been put.
    fn report_lag(&mut self) {
        for (partition, (position, end)) in std::mem::take(&mut self.ends) {
            self.metrics.set_position(&partition, position, end);
        }
    }

    /// Reports the positions after partitions were opened or rewound.
    pub(super) fn report_positions(&self, progress: &SinkProgress, moved: &[TopicPartition]) {
        for (partition, position) in moved.iter().filter_map(|partition| progress.current().get_key_value(partition)) {
            self.metrics.set_position(partition, *position, None);
        }
    }

    /// Forgets the skipped offsets of truncated partitions, because those offsets now hold different records.
    pub(super) fn forget_skipped(&mut self, truncated: &[TopicPartition]) {
        self.skipped.forget(truncated);
    }

    /// Updates the metric for records that were read but not committed. Called at each offset commit.
    pub(super) fn report_active_records(&self, progress: &SinkProgress) {
        let active = |(partition, committed): (&TopicPartition, &i64)| {
            let read = self.offsets.get(partition).or_else(|| progress.current().get(partition))?;
            u64::try_from(read - committed).ok()
        };
        self.metrics.set_active_records(progress.committed().iter().filter_map(active).sum());
    }

    /// Returns when the batch is retried, or `None` if the runner may read the next batch.
    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Returns when the task receives an empty batch if no records arrive first.
    pub(super) fn idle_put_at(&mut self) -> Instant {
        *self.idle_put_at.get_or_insert_with(|| Instant::now() + IDLE_PUT_INTERVAL)
    }

    /// Prepares for a seek. Records waiting for a retry and prefetched records are dropped, so that they are read again
    /// in order.
    pub(super) fn discard_for_seek(&mut self, progress: &mut SinkProgress) {
        if self.retry_at.take().is_some() {
            progress.schedule_seek(std::mem::take(&mut self.offsets).into_keys());
            self.contents.clear();
            self.is_partial = false;
            // Reset the retry state. After the seek, a different record may be at the offset of the one that was being
            // retried.
            self.conversion = TolerantConversion::default();
        }
        let moved: Vec<_> = progress.seeks().into_iter().map(|(partition, _)| partition).collect();
        self.prefetcher.forget(&moved);
        self.report_positions(progress, &moved);
    }

    /// Releases all records at shutdown. This must happen before the task stops, because it may then free the memory
    /// that holds packed records.
    pub(super) fn release(&mut self) {
        self.contents.clear();
        self.prefetcher = Prefetcher::default();
    }

    /// Drops the records of closed partitions.
    pub(super) fn forget(&mut self, closed: &[TopicPartition]) {
        self.offsets.retain(|partition, _| !closed.contains(partition));
        self.ends.retain(|partition, _| !closed.contains(partition));
        closed.iter().for_each(|partition| self.metrics.forget_position(partition));
        self.contents.forget(closed);
        self.bisector.forget(closed);
        self.skipped.forget(closed);
        self.prefetcher.forget(closed);
    }
}
