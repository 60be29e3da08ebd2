//! Writes a sink's skipped records to the dead letter queue and determines when their offsets are safe to commit. A
//! dead letter is the copy of a record in that queue. An errant record is one that the task itself reports as bad.
//!
//! A skipped record counts as delivered to the task ("put") like the records around it, but its offset is committed
//! only once its dead letter is durable. The worker may be killed at any point in this sequence:
//!
//! 1. A plugin or the task rejects a record. The dead letter is passed to the producer, and processing continues.
//! 2. A commit is due. The task flushes, and may report more records while doing so.
//! 3. All dead letters are acknowledged.
//! 4. The offsets are committed.
//!
//! Every record before a committed offset is therefore either in the target system or in the queue. A crash between
//! steps 1 and 4 can duplicate dead letters. An unavailable queue blocks commits, and also blocks reading once the send
//! buffer is full.
//!
//! A task reports a record by partition and offset, possibly long after `put`. The record is then read from its topic
//! again, so that the worker need not retain consumed records. A record that makes `put` fail is re-read in the same
//! way, if the connector tolerates such failures. These records are collected for a second, so that one read serves
//! many of them.
//!
//! A task reports a row of a block as an event with the block's offset. The sequence in the event's stamp identifies the
//! row, and the dead letter has only that row.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use connect_api::sink::{ErrantRecord, Offsets};
use connect_api::{ConnectError, Record, SinkRecord, SinkTaskContext, TopicPartition};
use connect_change_events::{Stamp, block};
use tokio::time::{Instant, sleep};

use crate::blocks::{self, BlockRows};
use crate::control::{Control, Directive};
use crate::delivery::with_deadline;
use crate::errors::{DeadLetterQueue, ErrorHandling};
use crate::failure::{Failure, join_causes};
use crate::phase::Phase;
use crate::phase_cell::PhaseCell;
use connect_backend::{ConsumerRecord, Header};
use connect_tap::{Snapshot, Step, TaskTap, Trace};

/// How often to recheck dead letters that are waiting for capacity.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long reported records are collected before their dead letters are sent.
const SEND_DELAY: Duration = Duration::from_secs(1);

/// Re-reading records can take new connections, and the task gets no records meanwhile. The next send therefore waits
/// this many times as long as the last one took.
const SEND_PAUSE_FACTOR: u32 = 10;

/// The timeout of one attempt to send dead letters between commits.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of reported records that triggers a commit, which sends their dead letters.
const REPORTED_MAX: usize = 10_000;

/// Errant records, keyed by position to remove duplicates. A retried `put` reports the same records each time, possibly
/// ten times a second for hours.
type ErrantRecords = BTreeMap<(TopicPartition, i64, Sequence), Report>;

/// Tells the rows of one block apart. `None` if the sink reads no blocks, or the reported record has no stamp.
type Sequence = Option<u64>;

/// An errant record that waits for its dead letter.
struct Report {
    errant: ErrantRecord,
    /// The headers of a reported row. They may say that a value only looks like the placeholder for an omitted one.
    row_headers: Vec<Header>,
}

/// Collects a sink's errant records and writes them to the dead letter queue.
pub(super) struct DeadLetterWriter {
    pub(super) errors: ErrorHandling,
    /// The context through which the task reports records.
    context: SinkTaskContext,
    /// Reported records whose dead letters have not been sent yet.
    reported: ErrantRecords,
    /// When to send them. After a failed attempt, this is `None` and they wait for the next commit.
    send_at: Option<Instant>,
    /// The end of the pause after the last send.
    paused_until: Instant,
    /// Partitions of deleted topics, whose reported records can no longer be read.
    deleted_partitions: Vec<TopicPartition>,
    /// A pending failure that [`DeadLetterWriter::check`] has not returned yet.
    failure: Option<Failure>,
    /// Set if a record that counts as put has reached neither the target system nor the queue. No offset may be
    /// committed after that.
    blocks_commits: bool,
    /// The number of reported records that were skipped since [`DeadLetterWriter::take_skipped_count`].
    skipped_count: u64,
    tap: Option<TaskTap>,
    reads_blocks: bool,
}

impl DeadLetterWriter {
    /// Creates the writer for the task with this context. Must be called before the task starts.
    pub(super) fn new(
        errors: ErrorHandling,
        context: SinkTaskContext,
        tap: Option<TaskTap>,
        reads_blocks: bool,
    ) -> Self {
        if errors.accepts_errant_records() {
            context.accept_errant_records(errors.settings.tolerates);
        }
        let (reported, deleted_partitions) = (ErrantRecords::new(), Vec::new());
        DeadLetterWriter {
            errors,
            context,
            reported,
            send_at: None,
            paused_until: Instant::now(),
            deleted_partitions,
            failure: None,
            blocks_commits: false,
            skipped_count: 0,
            tap,
            reads_blocks,
        }
    }

    /// Returns an error if the queue has rejected a record or the task has reported a record that must not be skipped.
    /// The error is returned only once.
    pub(super) fn check(&mut self) -> Result<(), Failure> {
        self.failure.take().map_or(Ok(()), Err)
    }

    /// Collects the records that the task reported during `put`. Returns an error if a record must not be skipped.
    /// `current` holds the offsets up to which records have been put. A record before those offsets already counts as
    /// put, so if it must not be skipped, all further commits are blocked.
    pub(super) fn take_reports(&mut self, current: &Offsets) -> Result<(), Failure> {
        if !self.errors.accepts_errant_records() {
            return Ok(());
        }
        let mut result = Ok(());
        for mut errant in self.context.take_errant_records() {
            // Holding on to the record would keep the buffer of its batch alive.
            let record = errant.record.take().filter(|_| self.reads_blocks);
            let sequence = record.as_ref().and_then(Stamp::of).map(|stamp| stamp.sequence);
            let is_block = record.as_ref().and_then(block::of).is_some();

            let is_skipped = !is_block && self.errors.should_skip_errant_record(&errant);
            self.skipped_count += u64::from(is_skipped);
            // A retried `put` reports the same records again.
            if !self.reported.contains_key(&(errant.partition.clone(), errant.offset, sequence)) {
                self.errors.report_errant_record(&errant, is_skipped);
                self.report_to_tap(&errant, record.as_ref().filter(|_| !is_block));
            }
            let is_already_put = current.get(&errant.partition).is_some_and(|next| errant.offset < *next);
            self.blocks_commits |= is_already_put && !is_skipped;
            if !is_skipped && result.is_ok() {
                self.errors.suspect(&errant.partition, errant.offset, &errant.error);

                let mut failure = Failure::new(Phase::Put, &errant.error);
                failure.details.record = Some((errant.partition.clone(), errant.offset));
                failure.prepend_location(&format!("the record of {} at offset {}", errant.partition, errant.offset));

                result = Err(if is_block { blocks::not_skipped(failure) } else { failure });
            }
            if !is_block {
                let row_headers = record.as_ref().map(blocks::serialize_headers).unwrap_or_default();
                self.enqueue(Report { errant, row_headers }, sequence);
            }
        }
        result
    }

    /// Returns how many reported records have been skipped since the last call.
    pub(super) fn take_skipped_count(&mut self) -> u64 {
        std::mem::take(&mut self.skipped_count)
    }

    /// Skips a record that made `put` fail.
    pub(super) fn skip_record(&mut self, record: &SinkRecord, error: ConnectError) {
        let errant = ErrantRecord::new(record.original.clone(), record.original_offset, error);
        self.errors.report_errant_record(&errant, true);
        self.report_to_tap(&errant, None);
        self.enqueue(Report { errant, row_headers: Vec::new() }, None);
    }

    /// Makes an errant record the task's last rejected record. Without `content`, the tap reads it from its topic.
    fn report_to_tap(&self, ErrantRecord { partition, offset, error, .. }: &ErrantRecord, content: Option<&Record>) {
        if let Some(tap) = &self.tap {
            let at_position = || Snapshot::at_position(&partition.topic, partition.partition, *offset);
            let mut trace = Trace::new(content.map_or_else(at_position, Snapshot::of_data));
            trace.reject(Step::Task, &join_causes(error, "\n"));
            tap.add_rejection(trace);
        }
    }

    /// Holds an errant record until its dead letter is sent.
    fn enqueue(&mut self, report: Report, sequence: Sequence) {
        let errant = &report.errant;
        if self.errors.queue.is_none() {
            return;
        }
        if self.deleted_partitions.contains(&errant.partition) {
            return self.errors.report_errant_record_lost(errant);
        }
        if self.reported.is_empty() {
            self.send_at = Some(self.paused_until.max(Instant::now() + SEND_DELAY));
        }
        self.reported.insert((errant.partition.clone(), errant.offset, sequence), report);
    }

    /// Collects records that were reported outside `put` ("late"). They already count as put, so one that must not be
    /// skipped blocks all further commits.
    pub(super) fn take_late_reports(&mut self) {
        if let Err(failure) = self.take_reports(&Offsets::new()) {
            self.blocks_commits = true;
            self.failure.get_or_insert(failure);
        }

        let skipped_count = self.take_skipped_count();
        self.errors.metrics.count_reported(skipped_count);
    }

    /// Returns whether any reported record is still waiting to be sent.
    pub(super) fn has_reports(&self) -> bool {
        !self.reported.is_empty()
    }

    /// Returns when [`DeadLetterWriter::send_reports`] is due.
    pub(super) fn send_at(&self) -> Option<Instant> {
        self.send_at.filter(|_| self.has_reports())
    }

    /// Sends the dead letters of reported records, without waiting for their acknowledgements. Ends early if the task
    /// is paused, suspended or stopped.
    pub(super) async fn send_reports(&mut self, control: &mut Control) {
        self.send_at = None;
        control.phase.enter(Phase::Ack);

        let started_at = Instant::now();
        let sent = tokio::select! {
            biased;
            _ = control.wait_for_change(Directive::Run) => return,
            sent = self.send(started_at + SEND_TIMEOUT) => sent,
        };

        self.paused_until = Instant::now() + started_at.elapsed() * SEND_PAUSE_FACTOR;
        if let Err(failure) = sent {
            self.fail(failure);
        }
    }

    /// Returns whether a commit has dead letters to send or to wait for.
    pub(super) fn has_unstored_records(&self) -> bool {
        self.has_reports() || self.errors.queue.as_deref().is_some_and(DeadLetterQueue::may_have_unacked)
    }

    /// Returns whether enough records have been reported to require a commit.
    pub(super) fn needs_commit(&self) -> bool {
        self.reported.len() >= REPORTED_MAX
    }

    /// Returns whether the runner may read more records.
    pub(super) fn has_capacity(&self) -> Result<bool, Failure> {
        if self.needs_commit() {
            return Ok(false);
        }
        self.errors.queue.as_deref().map_or(Ok(true), DeadLetterQueue::has_capacity)
    }

    /// Waits until capacity may be available.
    pub(super) async fn changed(&self) {
        if let Some(queue) = &self.errors.queue {
            // The caller checks again either way, so a timeout needs no handling.
            _ = tokio::time::timeout(RECHECK_INTERVAL, queue.changed()).await;
        }
    }

    /// Prevents any further sends.
    pub(super) fn revoke(&self) {
        if let Some(queue) = &self.errors.queue {
            queue.revoke();
        }
    }

    /// Marks these partitions as deleted until the next call. Their reported records are counted as lost, since they
    /// cannot be read again.
    pub(super) fn set_deleted_partitions(&mut self, deleted_partitions: &[TopicPartition]) {
        self.take_late_reports();
        self.deleted_partitions = deleted_partitions.to_vec();
        for ((.., sequence), report) in std::mem::take(&mut self.reported) {
            self.enqueue(report, sequence);
        }
    }

    /// Discards reported records from this offset onward after a log truncation, because their offsets now hold
    /// different records.
    pub(super) fn forget_from(&mut self, partition: &TopicPartition, offset: i64) {
        self.take_late_reports();
        let truncated_range = (partition.clone(), offset, None)..=(partition.clone(), i64::MAX, None);
        self.reported
            .extract_if(truncated_range, |_, _| true)
            .for_each(|(_, report)| self.errors.report_errant_record_lost(&report.errant));
    }

    /// Awaits a task callback, concurrently sending any dead letters that the callback is waiting for.
    pub(super) async fn drive_during<T>(&mut self, callback: impl Future<Output = T>) -> T {
        if !self.errors.accepts_errant_records() || !self.errors.settings.tolerates {
            return callback.await;
        }
        let context = self.context.clone();
        let mut callback = pin!(callback);
        loop {
            let flush_reports = async {
                context.copies_wanted().await;
                if !self.store_reported_records(Instant::now() + SEND_TIMEOUT).await {
                    sleep(RECHECK_INTERVAL).await;
                }
            };
            tokio::select! {
                biased;
                output = &mut callback => return output,
                () = flush_reports => {}
            }
        }
    }

    /// Waits, after a flush, until all skipped records are in the queue. Returns whether the flushed offsets may be
    /// committed. The wait ends early if the task is paused, suspended or stopped.
    pub(super) async fn wait_until_stored(&mut self, control: &mut Control, deadline: Instant) -> bool {
        let (directive, phase) = (control.directive(), control.phase.clone());
        tokio::select! {
            biased;
            stored = self.flush_until(&phase, deadline) => stored,
            _ = control.wait_for_change(directive) => false,
        }
    }

    /// Like [`DeadLetterWriter::wait_until_stored`], but ends only at `deadline`, for use during shutdown.
    pub(super) async fn flush_until(&mut self, phase: &PhaseCell, deadline: Instant) -> bool {
        if self.errors.queue.is_some() {
            phase.enter(Phase::Ack);
        }
        self.store_reported_records(deadline).await
    }

    /// Writes all reported records to the queue. Returns whether offsets may be committed.
    async fn store_reported_records(&mut self, deadline: Instant) -> bool {
        self.take_late_reports();
        match self.send_and_wait_for_acks(deadline).await {
            Ok(all_stored) => {
                if all_stored {
                    self.context.copies_stored(true);
                }
                all_stored && !self.blocks_commits
            }
            Err(failure) => {
                self.fail(failure);
                false
            }
        }
    }

    /// Records that a dead letter cannot be stored.
    fn fail(&mut self, failure: Failure) {
        if !std::mem::replace(&mut self.blocks_commits, true) {
            self.errors.metrics.count_dead_letter_failure();
        }
        self.failure.get_or_insert(failure);
        self.context.copies_stored(false);
    }

    async fn send_and_wait_for_acks(&mut self, deadline: Instant) -> Result<bool, Failure> {
        if !self.send(deadline).await? {
            return Ok(false);
        }

        let Some(queue) = &self.errors.queue else { return Ok(true) };
        queue.wait_for_acks(deadline).await
    }

    /// Returns whether the dead letters of all reported records were sent in time. Cancel-safe.
    async fn send(&mut self, deadline: Instant) -> Result<bool, Failure> {
        let DeadLetterWriter { errors, reported, reads_blocks, .. } = self;
        let Some(queue) = &errors.queue else { return Ok(true) };
        while !reported.is_empty() {
            let Some(sent) = with_deadline(deadline, send_next_batch(errors, queue, reported, *reads_blocks)).await
            else {
                return Ok(false);
            };
            if !sent? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Sends the dead letters for as many reported records as one read returns. Returns `false` if no broker responds.
/// Cancel-safe.
async fn send_next_batch(
    errors: &ErrorHandling,
    queue: &DeadLetterQueue,
    reported: &mut ErrantRecords,
    reads_blocks: bool,
) -> Result<bool, Failure> {
    let Some((partition, first_offset, _)) = reported.keys().next().cloned() else { return Ok(true) };
    let records = match queue.reread(&partition, first_offset).await {
        Ok(records) => records,
        Err(error) if error.is_retriable() => {
            tracing::warn!(%error, "failed to re-read records for the dead letter queue");
            return Ok(false);
        }
        Err(error) => return Err(Failure::new(Phase::Consume, &error)),
    };
    let last_offset = records.last().map_or(first_offset, |record| record.offset);
    let reports_at = |offset| (partition.clone(), offset, None)..=(partition.clone(), offset, Some(u64::MAX));
    let is_reported = |offset| reported.range(reports_at(offset)).next().is_some();
    let records = queue.as_delivered(&partition, records, is_reported).await?;

    while let Some(&(ref next_partition, offset, _)) = reported.keys().next()
        && *next_partition == partition
        && offset <= last_offset
    {
        let reports = reported.extract_if(reports_at(offset), |_, _| true);
        let reports: Vec<_> = reports.map(|((.., sequence), report)| (sequence, report)).collect();

        let Some(record) = records.iter().find(|record| record.offset == offset) else {
            reports.iter().for_each(|(_, report)| errors.report_errant_record_lost(&report.errant));
            continue;
        };
        match reads_blocks.then(|| BlockRows::of_consumed(&partition, record)).flatten() {
            Some(rows) => send_rows(errors, rows, &reports)?,
            None => errors.dead_letter_errant_record(&reports[0].1.errant, record)?,
        }
    }
    Ok(true)
}

/// Sends a dead letter for each reported row of a block.
fn send_rows(
    errors: &ErrorHandling,
    rows: connect_api::Result<BlockRows>,
    reports: &[(Sequence, Report)],
) -> Result<(), Failure> {
    let failed = |error: &ConnectError| blocks::not_skipped(Failure::new(Phase::Put, error));
    let mut rows = rows.map_err(|error| failed(&error))?;

    for (sequence, Report { errant, row_headers }) in reports {
        let index = sequence.and_then(|sequence| rows.index_of(sequence)).ok_or_else(|| failed(&errant.error))?;
        let event = rows.serialize(index).map_err(|error| failed(&error))?;

        errors.dead_letter_errant_record(errant, &ConsumerRecord { headers: row_headers.clone(), ..event })?;
    }
    Ok(())
}
