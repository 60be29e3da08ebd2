//! Defines the sink task API. A sink task writes records to an external system and reports which offsets are safe to
//! commit. A record that the task cannot write is called an errant record. "The runtime" is the part of the worker that
//! calls plugins.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use async_trait::async_trait;

use crate::connector::Props;
use crate::errors::{ConnectError, Result};
use crate::health::HealthReporter;
use crate::record::{Record, SinkRecord, TopicPartition};

/// The next offset to read for each partition.
pub type Offsets = BTreeMap<TopicPartition, i64>;

/// The pending requests from a sink task to the runtime. Retrieved with [`SinkTaskContext::take_requests`].
#[derive(Debug, Default)]
pub struct SinkRequests {
    /// Offsets to seek to before the next read.
    pub rewinds: Offsets,
    /// The delay before the next `put`. See [`SinkTaskContext::timeout`].
    pub timeout: Option<Duration>,
    /// Whether to commit as soon as the current batch is done.
    pub commit: bool,
    /// Partitions to pause.
    pub pause: Vec<TopicPartition>,
    /// Partitions to resume.
    pub resume: Vec<TopicPartition>,
}

/// A sink task's handle to the runtime. Requests take effect between callbacks, in the order of the fields of
/// [`SinkRequests`]. A later request for the same partition overrides an earlier one.
#[derive(Clone, Default)]
pub struct SinkTaskContext {
    shared: Arc<Mutex<ContextState>>,
    health: HealthReporter,
}

#[derive(Default)]
struct ContextState {
    assignment: Vec<TopicPartition>,
    topic_ids: BTreeMap<String, u128>,
    partition_counts: BTreeMap<String, usize>,
    read_starts: Offsets,
    resets: Offsets,
    reports_gaps: bool,
    requests: SinkRequests,
    /// Whether the connector tolerates errors, or `None` if errant record reporting is disabled.
    tolerates: Option<bool>,
    errant_records: Vec<ErrantRecord>,
    dead_letters: DeadLetterProgress,
    prefetch_listener: Option<Arc<PrefetchListener>>,
}

type PrefetchListener = dyn Fn(&[SinkRecord]) + Send + Sync;

/// Tracks the progress of writing reported records to the dead letter queue.
#[derive(Default)]
struct DeadLetterProgress {
    /// The number of reported records that the runtime has taken.
    taken: u64,
    /// How many of those it has written durably.
    stored: u64,
    /// Whether a write has failed permanently.
    has_failed: bool,
    /// Whether the task has requested an immediate flush.
    flush_requested: bool,
    wakers: Vec<Waker>,
}

/// A record that a sink task cannot write.
#[derive(Debug)]
#[non_exhaustive]
pub struct ErrantRecord {
    /// The partition that the record was consumed from, before any transformation changed its topic.
    pub partition: TopicPartition,
    /// The record's offset in that partition.
    pub offset: i64,
    /// The reason that the record cannot be written.
    pub error: ConnectError,
    /// The record as the task has reported it, unless it gave only the partition and the offset.
    pub record: Option<Record>,
}

impl ErrantRecord {
    /// Creates an errant record. Used by the runtime, which can also detect such records itself.
    pub fn new(partition: TopicPartition, offset: i64, error: ConnectError) -> Self {
        ErrantRecord { partition, offset, error, record: None }
    }
}

/// Lets a sink task report individual records that it cannot write instead of failing the whole batch (Java:
/// `ErrantRecordReporter`, KIP-610). Depending on the connector's settings, reported records are logged and written to
/// the dead letter queue in their original, serialized form.
#[derive(Clone)]
pub struct ErrantRecordReporter {
    context: SinkTaskContext,
    tolerates: bool,
    /// The number of records that were reported before this reporter was created.
    reported_before: u64,
}

impl ErrantRecordReporter {
    /// Reports a record that cannot be written. The record is skipped and counts as written. The task does not need to
    /// wait: the runtime commits no later offset until the record is durable in the dead letter queue.
    ///
    /// Returns an error if the connector does not tolerate errors. The task should return that error. The runtime fails
    /// the task even if the task ignores the error.
    pub fn report(&self, record: &SinkRecord, error: ConnectError) -> Result<()> {
        let errant = ErrantRecord::new(record.original.clone(), record.original_offset, error);

        self.add(ErrantRecord { record: Some(record.record.clone()), ..errant })
    }

    /// Like [`ErrantRecordReporter::report`], but identifies the record by its partition and offset.
    pub fn report_at(&self, partition: TopicPartition, offset: i64, error: ConnectError) -> Result<()> {
        self.add(ErrantRecord::new(partition, offset, error))
    }

    fn add(&self, errant: ErrantRecord) -> Result<()> {
        let ErrantRecord { partition, offset, error, .. } = &errant;
        let failure = (!self.tolerates).then(|| {
            let failure = ConnectError::fatal(format!("{error}; errors.tolerance is none"));
            let failure = failure.with_remedy_of(error).with_record(partition, *offset);

            if error.is_retriable() { failure.with_remedy(crate::Remedy::Wait) } else { failure }
        });
        self.context.lock().errant_records.push(errant);
        failure.map_or(Ok(()), Err)
    }

    /// Returns whether the connector tolerates errors, so that the task can continue after reporting a record.
    pub fn tolerates(&self) -> bool {
        self.tolerates
    }

    /// Requests that reported records be written to the dead letter queue immediately, even during a callback, instead
    /// of a second or more after it. This is only needed if the task waits for those writes.
    pub fn hurry(&self) {
        self.context.update_dead_letters(|shared| shared.dead_letters.flush_requested = true);
    }

    /// Waits until more than `known` reported records are durable in the dead letter queue, and returns their number.
    /// Only records reported since this reporter was created are counted. Returns `None` if a write has failed
    /// permanently, which fails the task.
    pub async fn stored(&self, known: u64) -> Option<u64> {
        let check = |progress: &DeadLetterProgress| match progress.stored.saturating_sub(self.reported_before) {
            stored if stored > known => Some(Some(stored)),
            _ => progress.has_failed.then_some(None),
        };
        self.context.await_dead_letters(check).await
    }
}

impl SinkTaskContext {
    fn lock(&self) -> MutexGuard<'_, ContextState> {
        // Every update below is a single assignment, so a poisoned lock never holds inconsistent state.
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runtime use only. Sets the reporter that [`SinkTaskContext::health`] returns.
    pub fn with_health(self, health: HealthReporter) -> Self {
        SinkTaskContext { health, ..self }
    }

    /// Returns the handle for reporting the task's conditions, and the records that it has yet to publish.
    pub fn health(&self) -> &HealthReporter {
        &self.health
    }

    /// Resumes reading from the given offsets (Java: `SinkTaskContext.offset`).
    pub fn offset(&self, offsets: Offsets) {
        self.lock().requests.rewinds.extend(offsets);
    }

    /// Sets the delay before the next `put` (Java: `timeout`). Its meaning depends on the result of the current `put`:
    ///
    /// * After a retriable error, it is the delay before the retry.
    /// * After a success, it is how long the runtime waits for new records before it calls `put` with an empty batch.
    ///   The default and maximum is ten seconds.
    pub fn timeout(&self, timeout: Duration) {
        self.lock().requests.timeout = Some(timeout);
    }

    /// Stops reading from the given partitions until they are resumed.
    pub fn pause(&self, partitions: &[TopicPartition]) {
        let requests = &mut self.lock().requests;
        requests.resume.retain(|resumed| !partitions.contains(resumed));
        requests.pause.extend_from_slice(partitions);
    }

    /// Resumes reading from the given partitions.
    pub fn resume(&self, partitions: &[TopicPartition]) {
        let requests = &mut self.lock().requests;
        requests.pause.retain(|paused| !partitions.contains(paused));
        requests.resume.extend_from_slice(partitions);
    }

    /// Requests an offset commit as soon as the current batch is done.
    pub fn request_commit(&self) {
        self.lock().requests.commit = true;
    }

    /// Returns the partitions assigned to this task.
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.lock().assignment.clone()
    }

    /// Returns the ID of an assigned topic, or `None` if the brokers do not report one. The ID changes when the topic
    /// is deleted and recreated, which a task must detect if it stores offsets outside Kafka. Java has no equivalent.
    pub fn topic_id(&self, topic: &str) -> Option<u128> {
        self.lock().topic_ids.get(topic).copied().filter(|id| *id != 0)
    }

    /// Returns the number of partitions of one of the connector's topics, including other tasks' partitions. Returns
    /// `None` for other topics, and in a plugin program. Java has no equivalent.
    pub fn partition_count(&self, topic: &str) -> Option<usize> {
        self.lock().partition_counts.get(topic).copied()
    }

    /// Returns the offset at which a partition was opened or last repositioned. The worker has read every record from
    /// there on, although a transformation or `errors.tolerance` may drop some. Java has no equivalent.
    pub fn read_start(&self, partition: &TopicPartition) -> Option<i64> {
        self.lock().read_starts.get(partition).copied()
    }

    /// Runtime use only. Sets [`SinkTaskContext::read_start`] for these partitions.
    pub fn set_read_starts(&self, starts: impl IntoIterator<Item = (TopicPartition, i64)>) {
        self.lock().read_starts.extend(starts);
    }

    /// Takes the partitions whose read position was no longer in the log, as after retention or a truncation, each with
    /// the offset at which the worker continues. Java has no equivalent.
    pub fn take_resets(&self) -> Offsets {
        std::mem::take(&mut self.lock().resets)
    }

    /// Declares that the task itself marks the tables that a [reset](SinkTaskContext::take_resets) leaves incomplete.
    /// Otherwise the worker marks the partition.
    pub fn report_gaps_itself(&self) {
        self.lock().reports_gaps = true;
    }

    /// Runtime use only. Returns whether the task has called [`SinkTaskContext::report_gaps_itself`].
    pub fn reports_gaps(&self) -> bool {
        self.lock().reports_gaps
    }

    /// Runtime use only. Adds to [`SinkTaskContext::take_resets`].
    pub fn add_resets(&self, resets: impl IntoIterator<Item = (TopicPartition, i64)>) {
        self.lock().resets.extend(resets);
    }

    /// Sets a function that gets the next batch while `put` is waiting, so that it can prepare those records. It is
    /// not called for every batch, and the records may never be put. Java has no equivalent.
    pub fn on_prefetch(&self, listener: impl Fn(&[SinkRecord]) + Send + Sync + 'static) {
        self.lock().prefetch_listener = Some(Arc::new(listener));
    }

    /// Runtime use only. Calls the function of [`SinkTaskContext::on_prefetch`].
    pub fn notify_prefetch(&self, records: &[SinkRecord]) {
        let listener = self.lock().prefetch_listener.clone();

        if let Some(listener) = listener {
            listener(records);
        }
    }

    /// Returns a reporter for records that the task cannot write.
    ///
    /// Returns `None` unless the connector has a dead letter queue (`errors.deadletterqueue.topic.name`) or logs errors
    /// (`errors.log.enable`). Without a reporter, the task must either fail on such a record or apply its own policy
    /// for skipping it.
    pub fn errant_record_reporter(&self) -> Option<ErrantRecordReporter> {
        let shared = self.lock();
        let (tolerates, reported_before) =
            (shared.tolerates?, shared.dead_letters.taken + shared.errant_records.len() as u64);
        Some(ErrantRecordReporter { context: self.clone(), tolerates, reported_before })
    }

    /// Runtime use only. Enables errant record reporting; call it before `initialize`. `tolerates` specifies whether
    /// the task can continue after a report.
    pub fn accept_errant_records(&self, tolerates: bool) {
        self.lock().tolerates = Some(tolerates);
    }

    /// Runtime use only. Takes the records that the task has reported since the last call.
    pub fn take_errant_records(&self) -> Vec<ErrantRecord> {
        let mut shared = self.lock();
        let errant_records = std::mem::take(&mut shared.errant_records);
        shared.dead_letters.taken += errant_records.len() as u64;
        errant_records
    }

    /// Runtime use only. Waits until the task calls [`ErrantRecordReporter::hurry`] to request that the reported
    /// records be copied to the dead letter queue immediately.
    pub async fn copies_wanted(&self) {
        self.await_dead_letters(|progress| progress.flush_requested.then_some(())).await;
    }

    /// Runtime use only. Signals that all records returned by [`SinkTaskContext::take_errant_records`] are durable in
    /// the dead letter queue or, if `are_stored` is `false`, that a write has failed permanently.
    pub fn copies_stored(&self, are_stored: bool) {
        self.update_dead_letters(|ContextState { dead_letters: progress, errant_records, .. }| {
            if are_stored {
                progress.stored = progress.taken;
            } else {
                progress.has_failed = true;
            }
            progress.flush_requested &= !errant_records.is_empty();
        });
    }

    fn update_dead_letters(&self, change: impl FnOnce(&mut ContextState)) {
        let wakers = {
            let mut shared = self.lock();
            change(&mut shared);
            std::mem::take(&mut shared.dead_letters.wakers)
        };
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Waits until `check` returns `Some` for the dead letter queue progress.
    async fn await_dead_letters<T>(&self, check: impl Fn(&DeadLetterProgress) -> Option<T>) -> T {
        poll_fn(|context| {
            let progress = &mut self.lock().dead_letters;
            match check(progress) {
                Some(value) => Poll::Ready(value),
                None => {
                    if !progress.wakers.iter().any(|waker| waker.will_wake(context.waker())) {
                        progress.wakers.push(context.waker().clone());
                    }
                    Poll::Pending
                }
            }
        })
        .await
    }

    /// Runtime use only. Takes the requests made since the last call.
    pub fn take_requests(&self) -> SinkRequests {
        std::mem::take(&mut self.lock().requests)
    }

    /// Runtime use only. Takes the requested `put` delay, if any, and leaves the other requests pending.
    pub fn take_timeout(&self) -> Option<Duration> {
        self.lock().requests.timeout.take()
    }

    /// Runtime use only. Sets the partitions assigned to this task.
    pub fn set_assignment(&self, assignment: Vec<TopicPartition>) {
        self.lock().assignment = assignment;
    }

    /// Runtime use only. Sets the IDs of the task's topics, where 0 means unknown.
    pub fn set_topic_ids(&self, ids: BTreeMap<String, u128>) {
        self.lock().topic_ids = ids;
    }

    /// Runtime use only. Sets the number of partitions of each of the connector's topics.
    pub fn set_partition_counts(&self, counts: BTreeMap<String, usize>) {
        self.lock().partition_counts = counts;
    }
}

/// A task that writes records to an external system. An instance serves a single run: the runtime never restarts it and
/// never calls its methods concurrently.
#[async_trait]
pub trait SinkTask: Send {
    /// Returns whether the callbacks block their thread. A blocking task runs on a dedicated, named thread; a
    /// non-blocking task runs as an async task.
    fn blocking(&self) -> bool {
        false
    }

    /// Provides the task's context. Called before [`SinkTask::start`].
    async fn initialize(&mut self, context: SinkTaskContext) -> Result<()>;

    /// Starts the task and opens the destination.
    async fn start(&mut self, props: Props) -> Result<()>;

    /// Called when partitions are assigned to the task. The task can seek to other offsets with
    /// [`SinkTaskContext::offset`].
    async fn open(&mut self, _partitions: &[TopicPartition]) -> Result<()> {
        Ok(())
    }

    /// Writes a batch of records.
    ///
    /// After a retriable error, the same batch is passed again, so a failed call must either write nothing or be safe
    /// to repeat. The batch may be empty, which lets the task do periodic work.
    async fn put(&mut self, records: &[SinkRecord]) -> Result<()>;

    /// Makes all records passed to `put` durable.
    async fn flush(&mut self, _offsets: &Offsets) -> Result<()> {
        Ok(())
    }

    /// Returns the offsets that are safe to commit. `offsets` holds the positions after the records accepted by `put`,
    /// and the result must not exceed them. An offset that an earlier call returned can be omitted. The default
    /// implementation calls `flush` and returns `offsets` unchanged.
    async fn pre_commit(&mut self, offsets: &Offsets) -> Result<Offsets> {
        self.flush(offsets).await?;
        Ok(offsets.clone())
    }

    /// Makes all buffered records durable now, even if that is costly, so that the next [`SinkTask::pre_commit`]
    /// confirms them all. Called when an operator wants to skip a bad record, for the records before it.
    ///
    /// Only a task whose `pre_commit` leaves records in its buffers needs to implement this. Java has no equivalent.
    async fn publish_buffered(&mut self) -> Result<()> {
        Ok(())
    }

    /// Like [`SinkTask::publish_buffered`], but only the records of this topic are needed.
    async fn publish_buffered_topic(&mut self, _topic: &str) -> Result<()> {
        self.publish_buffered().await
    }

    /// Called when partitions are revoked from the task, after `pre_commit` and before the offsets are committed.
    async fn close(&mut self, _partitions: &[TopicPartition]) -> Result<()> {
        Ok(())
    }

    /// Stops the task. Called once at the end, even if another callback failed. If the task was paused for its whole
    /// run, `start` has not been called.
    async fn stop(&mut self) -> Result<()>;
}
