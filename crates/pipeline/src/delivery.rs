//! Sends a source task's records to Kafka and tracks which source offsets may be committed. This state is shared by the
//! task's runner and its offset committer (which writes the offsets).
//!
//! Records wait in the outbox, an ordered queue, until Kafka acknowledges them.
//!
//! Terms:
//!
//! * A "flush" writes the committable offsets to the offset store, which makes them durable.
//! * The "upstream commit" then calls the task's `commit` and `commit_record`.
//! * The "writer" is the task's handle to a Kafka producer (the "client").
//! * A task is "abandoned" when the worker has given up waiting for it to stop.
//!
//! The lock on this state is taken once per batch or flush and is never held across an await. A crash loses this state.
//! That affects only records whose offsets are not durable yet, and the task reads those again.

mod batch_sizing;
mod flushes;
mod hooks;
mod known_topics;
mod oversized;
mod sending;
mod suspensions;
mod topic_limits;
mod transactions;
mod upstream;
mod visibility;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{Acknowledgements, SourceOffset, SourcePartition, SourceRecord};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use super::commit_timer::CommitTimer;
use super::errors::OversizedRecordHandler;
use super::failure::Failure;
use super::hooks::ProducerHooks;
use super::outbox::Outbox;
use super::outgoing::OutgoingRecord;
use super::stall::{Stall, StallCause};
use super::submitted_records::{SubmissionId, SubmittedRecords};
use super::task_acks::TaskAcks;
use batch_sizing::BatchSizing;
use oversized::OversizedTracker;
use suspensions::Suspensions;
use transactions::{TransactionSignals, Transactions, closed_writer};
use upstream::{RetainedRecord, UpstreamCommits};

use connect_backend::{Ack, BackendError, RecordWriter, SendPermit};
use connect_failpoints::Failpoint;
use connect_metrics::TaskMetrics;

pub(super) use transactions::{end_transaction, end_transaction_in_background};

/// Creates a writer, both at startup and after a fatal client error.
pub type WriterFactory = Box<dyn Fn() -> Result<Arc<dyn RecordWriter>, BackendError> + Send + Sync>;

/// The sequence number that a new writer gives to its first record.
const FIRST_SEQUENCE: u64 = 0;

/// How often to recheck for acknowledgements while waiting. The runner and the offset committer wait on the same
/// writer, so one of them may consume a wake-up that the other needs.
const ACK_RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The maximum number of records waiting for `commit_record`. They wait until their offsets are durable, so this limit
/// stops polling during an outage of the offset store. The same limit applies to records whose acknowledgement has not
/// been reported to the task yet.
pub const RETAINED_MAX: usize = 65_536;

/// The mutable state of a [`Delivery`]. Rarely used parts are boxed to save memory, because a worker may have thousands
/// of idle tasks.
struct Inner {
    writer: Arc<dyn RecordWriter>,
    /// `None` if records may be sent at any time.
    permit: Option<Arc<dyn SendPermit>>,
    outbox: Outbox,
    submitted: SubmittedRecords,
    upstream: UpstreamCommits,
    /// Tells the task as soon as Kafka has stored a record. Set only for a task that asks for this.
    task_acks: Option<Box<TaskAcks>>,
    /// Set only for a task that skips oversized records.
    oversized_handler: Option<Box<OversizedRecordHandler>>,
    /// Set only for a task that avoids oversized records after a restart.
    oversized_tracker: Option<Box<OversizedTracker>>,
    /// Set only for a task that can suspend a source partition.
    suspensions: Option<Box<Suspensions>>,
    /// Set only for a task that writes to Kafka without transactions.
    sizing: Option<Box<BatchSizing>>,
    /// Set only if the producer has a partitioner or interceptors.
    hooks: Option<Arc<ProducerHooks>>,
    /// The records that are bound for the source's dead letter queue.
    dead_letter_ids: HashSet<SubmissionId>,
    /// The first error with which Kafka rejected a record permanently. It fails the task.
    permanent_error: Option<BackendError>,
    /// The number of clients that have failed since the last acknowledgement.
    writer_replacements: u32,
    /// The error that requires the next writer to use smaller batches.
    batch_size_error: Option<BackendError>,
    /// The broker's error about a missing topic or partition. Cleared by the next acknowledgement.
    missing_topic_error: Option<String>,
    /// When to resend records for a missing topic. The client would immediately fail any that are resent earlier.
    retry_at: Option<Instant>,
    /// An empty buffer that is reused for each batch of acknowledgements.
    ack_buffer: Vec<Ack>,
    /// The oldest unacknowledged record, and when it was first observed to be the oldest.
    oldest_unacked: Option<(SubmissionId, Instant)>,
    /// Set when an offset write fails, and cleared when one succeeds.
    offset_stall: Option<Stall>,
    /// Set only for a transactional task.
    transactions: Option<Box<Transactions>>,
    /// Whether the task was abandoned. If so, all further writes are forbidden.
    revoked: bool,
    /// Whether a batch was discarded. If so, later records must not be sent.
    batch_discarded: bool,
    /// Whether the task has returned records that have not been submitted yet, or that may never reach Kafka.
    has_unsent_records: bool,
}

impl Inner {
    /// Queues the next record polled from the task. `None` represents a record that was dropped.
    fn submit(&mut self, outgoing: Option<OutgoingRecord>) -> Option<SubmissionId> {
        self.has_unsent_records = false;
        let submission_id = outgoing.map(|outgoing| {
            let submission_id = self.submitted.submit(&outgoing.source_partition, outgoing.source_offset);
            if outgoing.is_dead_letter {
                Failpoint::DeadLetterWrite.hit();
                self.dead_letter_ids.insert(submission_id);
            }

            let may_be_rejected = self.sizing.as_ref().is_some_and(|sizing| sizing.limits.may_reject(&outgoing.record));
            self.outbox.push(outgoing.record, submission_id);
            if may_be_rejected {
                self.outbox.make_last_a_barrier();
            }

            submission_id
        });
        if let Some(task_acks) = &mut self.task_acks {
            task_acks.register(submission_id);
        }
        self.number_record(submission_id);
        submission_id
    }

    /// Returns whether too many records are waiting to be reported to the task, through `commit_record` or its
    /// acknowledgement listener.
    fn has_too_many_unreported(&self) -> bool {
        let unreported = self.task_acks.as_deref().map_or(0, TaskAcks::unreported_count);
        // A task with a gate reads records again instead of retaining them, so their size does not matter.
        let may_retain_records = self.suspensions.is_none();
        let exceeds_byte_limit =
            may_retain_records && self.task_acks.as_deref().is_some_and(TaskAcks::exceeds_byte_limit);

        exceeds_byte_limit || self.upstream.retained.len().max(unreported) >= RETAINED_MAX
    }

    /// Returns when the current front record of the outbox was first seen there. For a new front record, that is `now`.
    fn oldest_unacked_since(&mut self, now: Instant) -> Option<Instant> {
        let front = self.outbox.front().map(|(submission_id, _)| submission_id);
        self.oldest_unacked =
            front.map(|front| self.oldest_unacked.filter(|(seen, _)| *seen == front).unwrap_or((front, now)));
        self.oldest_unacked.map(|(_, since)| since)
    }

    /// Describes the topic of the oldest unacknowledged record, with the client's latest error if there is one.
    fn describe_oldest_unacked(&self) -> String {
        let topic = self.outbox.front().map_or("", |(_, record)| &*record.topic);
        match self.missing_topic_error.clone().or_else(|| self.writer.stall_reason()) {
            Some(cause) => format!("topic {topic}: {cause}"),
            None => format!("topic {topic}"),
        }
    }
}

/// Sends records to Kafka and tracks which source offsets their acknowledgements make committable.
pub struct Delivery {
    make_writer: WriterFactory,
    /// `None` if the records do not count towards the task's metrics.
    metrics: Option<Arc<TaskMetrics>>,
    inner: Mutex<Inner>,
    /// Set only for a transactional task.
    transaction_signals: Option<Arc<TransactionSignals>>,
    flush_signal: Notify,
    /// Signals that records no longer wait for the limit of their topic.
    lookup_signal: Notify,
    flush_lock: tokio::sync::Mutex<()>,
    /// Armed from a submission until a flush leaves nothing to write. Both happen under the lock on `inner`.
    commit_timer: CommitTimer,
}

impl Delivery {
    /// Creates a delivery and opens its writer.
    pub fn new(make_writer: WriterFactory, metrics: Arc<TaskMetrics>) -> Result<Arc<Self>, BackendError> {
        Delivery::open(make_writer, Some(metrics), None)
    }

    /// Creates a delivery for a sink's dead letter queue. Its records are not counted in the task's metrics.
    pub fn for_dead_letters(make_writer: WriterFactory) -> Result<Arc<Self>, BackendError> {
        Delivery::open(make_writer, None, None)
    }

    fn open(
        make_writer: WriterFactory,
        metrics: Option<Arc<TaskMetrics>>,
        transactions: Option<Transactions>,
    ) -> Result<Arc<Self>, BackendError> {
        let transaction_signals = transactions.as_ref().map(Transactions::signals);
        let inner = Inner {
            writer: make_writer()?,
            permit: None,
            outbox: Outbox::default(),
            submitted: SubmittedRecords::default(),
            upstream: UpstreamCommits::default(),
            task_acks: None,
            oversized_handler: None,
            oversized_tracker: None,
            suspensions: None,
            sizing: None,
            hooks: None,
            dead_letter_ids: HashSet::new(),
            permanent_error: None,
            writer_replacements: 0,
            batch_size_error: None,
            missing_topic_error: None,
            retry_at: None,
            ack_buffer: Vec::new(),
            oldest_unacked: None,
            offset_stall: None,
            transactions: transactions.map(Box::new),
            revoked: false,
            batch_discarded: false,
            has_unsent_records: false,
        };
        let delivery = Arc::new(Delivery {
            make_writer,
            metrics,
            inner: Mutex::new(inner),
            transaction_signals,
            flush_signal: Notify::new(),
            lookup_signal: Notify::new(),
            flush_lock: Default::default(),
            commit_timer: CommitTimer::default(),
        });
        if let Some(metrics) = &delivery.metrics {
            let weak_delivery = Arc::downgrade(&delivery);
            metrics
                .set_in_flight_counter(move || weak_delivery.upgrade().map_or(0, |delivery| delivery.unacked_count()));
        }
        Ok(delivery)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Returns the timer that tells the offset committer when to flush.
    pub fn commit_timer(&self) -> &CommitTimer {
        &self.commit_timer
    }

    /// Marks the task as started, which enables its commit callbacks.
    pub(super) fn mark_task_started(&self) {
        self.lock().upstream.is_started = true;
    }

    /// Notifies the task as soon as Kafka has stored its records. Must be called before the first record is submitted.
    pub(super) fn set_ack_listener(&self, task: Arc<dyn Acknowledgements>) {
        self.lock().task_acks = Some(Box::new(TaskAcks::new(task)));
    }

    /// Makes the task skip records that are too large for Kafka. Must be called before the first record is submitted.
    pub(super) fn skip_oversized(&self, handler: OversizedRecordHandler) {
        self.lock().oversized_handler = Some(Box::new(handler));
    }

    /// Queues a batch in order and sends as many records as the writer accepts. A `None` entry represents a dropped
    /// record.
    #[inline(never)]
    pub(super) fn submit(&self, batch: Vec<Option<OutgoingRecord>>) -> Result<(), Failure> {
        let mut inner = self.lock();
        self.commit_timer.arm();
        inner.note_topics(&batch);

        match inner.suspensions.as_ref().map(|suspensions| suspensions.gate.clone()) {
            _ if inner.batch_discarded => {}
            Some(gate) => inner.submit_through(&*gate, batch)?,
            None => {
                for outgoing in batch {
                    inner.submit(outgoing);
                }
            }
        }
        self.advance(&mut inner)
    }

    /// Like [`Delivery::submit`], but also retains the records for `commit_record`.
    #[inline(never)]
    pub(super) fn submit_retaining(
        &self,
        records: Vec<SourceRecord>,
        batch: Vec<Option<OutgoingRecord>>,
    ) -> Result<(), Failure> {
        let mut inner = self.lock();
        self.commit_timer.arm();
        inner.note_topics(&batch);

        if !inner.batch_discarded {
            for (record, outgoing) in records.into_iter().zip(batch) {
                let submission_id = inner.submit(outgoing);
                inner.upstream.retained.push_back(RetainedRecord { submission_id, record });
            }
        }
        self.advance(&mut inner)
    }

    /// Advances a source offset without a record. The offset becomes committable once all earlier records are
    /// acknowledged.
    pub fn advance_offset(&self, partition: &SourcePartition, offset: SourceOffset) {
        let mut inner = self.lock();
        let is_suspended = inner.suspensions.as_ref().is_some_and(|it| it.gate.is_suspended(partition));
        if !inner.batch_discarded && !is_suspended {
            let submission_id = inner.submitted.submit(partition, offset);
            inner.submitted.acknowledge(submission_id);
            self.commit_timer.arm();
        }
    }

    /// Records that a batch was discarded because the task is stopping. Later records are discarded too, because
    /// committing their offsets would skip the batch.
    pub(super) fn mark_batch_discarded(&self) {
        self.lock().batch_discarded = true;
    }

    /// Records that the task has returned records that are not submitted yet, or that may never reach Kafka.
    pub(super) fn mark_unsent_records(&self) {
        self.lock().has_unsent_records = true;
    }

    /// Returns whether polled records are still unsubmitted or were discarded. If so, the task's `commit` must not be
    /// called, because the task may take it to cover every record that it has returned. With the `Poll` boundary, this
    /// also holds until the records are committed.
    pub(super) fn has_unsent_records(&self) -> bool {
        let inner = self.lock();
        let is_uncommitted = |transactions: &Transactions| transactions.has_uncommitted_poll(&inner.outbox);

        inner.batch_discarded || inner.has_unsent_records || inner.transactions.as_deref().is_some_and(is_uncommitted)
    }

    /// Returns whether every record has been acknowledged.
    pub(super) fn is_idle(&self) -> bool {
        self.lock().outbox.is_empty()
    }

    /// Returns the number of unacknowledged records, for metrics. Does not process acknowledgements.
    pub(super) fn unacked_count(&self) -> u64 {
        let inner = self.lock();
        (inner.outbox.unsent_count() + inner.writer.in_flight()) as u64
    }

    /// Returns whether too many records are waiting to be reported to the task. A transactional task is full only if
    /// its transaction can end early, which requires an interval-based transaction and no unsent records.
    pub(super) fn is_full(&self) -> bool {
        let inner = self.lock();
        let can_end = |transactions: &Transactions| transactions.has_interval() && inner.outbox.unsent_count() == 0;

        inner.has_too_many_unreported() && inner.transactions.as_deref().is_none_or(can_end)
    }

    /// Waits until acknowledgements or writer capacity may be available.
    pub(super) async fn changed(&self) {
        let writer = self.lock().writer.clone();

        // Boxed to keep the future of an idle task small.
        Box::pin(async move {
            tokio::select! {
                biased;
                () = writer.changed() => {}
                () = self.lookup_signal.notified() => {}
            }
        })
        .await;
    }

    /// Waits until records may need sending or the task may need notifying. If no records are waiting to be sent and
    /// the task has no acknowledgement listener, only a failure ends the wait. Successful acknowledgements are then
    /// processed with the next batch.
    pub(super) async fn wait_for_work(&self) {
        let (writer, wake_on_any_ack) = {
            let inner = self.lock();
            let has_backlog = inner.outbox.unsent_count() > 0 || inner.outbox.is_draining();
            (inner.writer.clone(), has_backlog || inner.task_acks.is_some())
        };
        match wake_on_any_ack {
            true => writer.changed().await,
            false => writer.wait_for_failure().await,
        }
    }

    /// Waits until all records are acknowledged or `deadline` passes, and returns whether they were. If a record is
    /// rejected, sends no more records, waits for those in flight and then returns the error.
    pub(super) async fn wait_for_acks(&self, deadline: Instant) -> Result<bool, Failure> {
        let own_writes = self.lock().suspensions.as_ref().and_then(|it| it.gate.finish_own_writes());
        if let Some(own_writes) = own_writes
            && timeout_at(deadline, own_writes).await.is_err()
        {
            return Ok(false);
        }

        loop {
            let progress = self.process_acks_and_send();
            let (none_in_flight, all_acked) = {
                let inner = self.lock();
                (inner.writer.in_flight() == 0, inner.outbox.is_empty())
            };
            match progress {
                Err(failure) if none_in_flight => return Err(failure),
                Ok(_) if all_acked => return Ok(true),
                Ok(_) | Err(_) => {}
            }
            if timeout_at(deadline, timeout(ACK_RECHECK_INTERVAL, self.changed())).await.is_err() {
                return Ok(false);
            }
        }
    }

    /// Holds records back while `permit` is not valid. Those that the client already has are still sent, unless the
    /// permit expires. They are then resent in order once it is valid again. Transactional records do not expire: they
    /// are invisible until committed, and a new holder of the task aborts the transaction.
    pub fn set_permit(&self, permit: Arc<dyn SendPermit>) {
        let mut inner = self.lock();
        if inner.transactions.is_none() {
            inner.writer.set_permit(permit.clone());
        }

        inner.permit = Some(permit);
    }

    /// Purges the client, as another task that shares it may do.
    #[cfg(test)]
    pub(super) fn purge(&self) {
        self.lock().writer.purge();
    }

    /// Revokes the delivery of an abandoned task, so that code still holding it can write neither records nor offsets.
    pub fn revoke(&self) {
        let mut inner = self.lock();
        inner.revoked = true;
        inner.writer.revoke();
        inner.hooks = None;
        if let Some(transactions) = &mut inner.transactions {
            transactions.release_writer();
            // A transactional client is not shared with other tasks, so release it.
            inner.writer = closed_writer();
        }
    }

    /// Returns whether [`Delivery::revoke`] was called.
    pub fn is_revoked(&self) -> bool {
        self.lock().revoked
    }

    /// Returns whether no record is waiting for Kafka and no offset write is waiting for a retry.
    pub fn is_quiescent(&self) -> bool {
        let inner = self.lock();
        inner.outbox.is_empty() && inner.offset_stall.is_none()
    }

    /// Returns the record and offset stalls that have lasted at least `threshold`. The worker calls this up to a few
    /// times per second.
    pub fn stall_reasons(&self, now: Instant, threshold: Duration) -> Vec<Stall> {
        let mut inner = self.lock();
        let exceeds_threshold = |since: &Instant| now.saturating_duration_since(*since) >= threshold;
        let mut since = inner.oldest_unacked_since(now).filter(exceeds_threshold);
        if since.is_some() && !inner.revoked {
            // The runner may be blocked in `poll` with acknowledgements unprocessed, so process them before reporting a
            // stall. Errors can be ignored here, because the runner hits them again when `poll` returns.
            drop(self.process_acks(&mut inner));
            since = inner.oldest_unacked_since(now).filter(exceeds_threshold);
        }
        let unacknowledged =
            since.map(|since| Stall::new(StallCause::Acks, since, Some(&inner.describe_oldest_unacked())));
        let offset_stall = inner.offset_stall.clone().filter(|stall| exceeds_threshold(&stall.since));
        unacknowledged.into_iter().chain(offset_stall).collect()
    }
}

/// Awaits `future` until `deadline`. Returns `None` on timeout.
pub(super) async fn with_deadline<T>(deadline: Instant, future: impl Future<Output = T>) -> Option<T> {
    timeout_at(deadline, future).await.ok()
}

/// Returns the time remaining until `deadline`.
pub(super) fn time_left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

#[cfg(test)]
mod tests;
