//! Provides access to one internal topic (Java: `KafkaBasedLog`). A log reads the topic to the end and keeps following
//! it, appends records, and lets callers wait until an offset has been read.
//!
//! A record is *folded* once it has been applied to the store's in-memory state. A log is *lost* when that state is no
//! longer valid, for example because the topic was truncated.

mod appender;
mod end_poller;
mod end_probe;
mod end_schedule;
mod monitor;
mod retention;
mod subscribers;
mod tail;
mod transaction_support;
mod transactions;
mod write_lock;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use connect_backend::partitioner::partition_for_key;
use connect_backend::{
    Backend, BackendError, ClientSettings, Isolation, ProducerRecord, ReadBatch, RecordReader, TopicAdmin,
    TopicDescription, TopicPartition,
};

use appender::AppendRequest;
pub use end_poller::PartitionEnd;
use end_poller::{Demand, EndPoller};
pub use end_schedule::Ticket;
pub use monitor::{ABSENCE_TIMEOUT, PARTITION_CHECK_INTERVAL, POLICY_CHECK_INTERVAL};
use monitor::{TopicMonitor, partitions_added_reason, spawn_supervised};
pub use retention::Retention;
pub(super) use subscribers::{Subscribers, send_to_all};
pub use transaction_support::NoTransactions;
pub use transactions::{COMPARE_AND_APPEND_TIMEOUT, CheckedWriteError, TransactionBatch, Transactions};
pub use write_lock::{IdleAction, WriteLock};

/// The initial read has no overall timeout, but fails if it makes no progress for this long.
pub const OPEN_STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for fetching the initial start and end offsets.
const OPEN_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait for a broker to learn of a topic that another broker has just reported.
const METADATA_PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay before retrying a request after a transient error.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Capacity of the append queue.
const APPEND_QUEUE_CAPACITY: usize = 1024;

/// Describes an append in timeout errors. It lists the usual causes, because brokers give no reason for delaying a
/// record.
const APPEND_OPERATION: &str =
    "an append (which needs a partition leader and at least min.insync.replicas in-sync replicas)";

/// The number of recently read offsets to remember. If the response to a commit is lost, they show whether the
/// transaction was committed.
const RECENT_OFFSETS: usize = 4096;

/// Settings for reading and writing a topic.
#[derive(Debug, Clone)]
pub struct LogSettings {
    /// Client settings for the readers.
    pub reader: ClientSettings,
    /// Client settings for the non-transactional writer. They need their own `client.id`, because writers with equal
    /// settings share one Kafka client. Otherwise, discarding the queued records of a suspended task would also discard
    /// this log's records.
    pub writer: ClientSettings,
    /// Maximum number of bytes buffered in the writer.
    pub writer_max_bytes: usize,
    pub isolation: Isolation,
}

/// An error from reading or writing a topic.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LogError {
    /// The operation timed out. An append may or may not have been stored.
    #[error("topic {topic}: {operation} took longer than {} ms", timeout.as_millis())]
    Timeout { topic: Arc<str>, operation: &'static str, timeout: Duration },
    /// The topic no longer contains records that were read from it, so all state derived from it is invalid.
    #[error("topic {topic}: {reason}; the topic must be read again from the beginning")]
    Lost {
        topic: Arc<str>,
        /// How the loss was detected.
        reason: Arc<str>,
    },
    /// The topic does not exist or has an unsuitable layout.
    #[error("topic {topic}: {reason}")]
    Unusable { topic: Arc<str>, reason: String },
    /// The backend failed.
    #[error("topic {topic}: {error}")]
    Backend { topic: Arc<str>, error: BackendError },
}

impl LogError {
    /// Returns whether the same call may succeed later, using a new client if the current one has failed.
    pub fn is_retriable(&self) -> bool {
        match self {
            LogError::Timeout { .. } => true,
            LogError::Backend { error, .. } => {
                error.is_retriable() || matches!(error, BackendError::Purged | BackendError::Fatal(_))
            }
            LogError::Lost { .. } | LogError::Unusable { .. } => false,
        }
    }
}

/// Consumes a topic's records in order. The resulting state must be visible when `fold` returns, because callers
/// waiting for a position are woken at that point.
#[async_trait]
pub trait Fold: Send + 'static {
    /// Applies a batch, which may be empty. `positions` holds the position of each partition after the batch. Reading
    /// resumes when this returns.
    async fn fold(&mut self, batch: &ReadBatch, positions: &[i64]);
}

/// The end offsets of all partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndOffsets {
    /// The time of the call. The offsets are at least this recent.
    pub requested_at: Instant,
    /// The end offsets for the log's isolation level, indexed by partition.
    pub offsets: Vec<i64>,
}

/// The reader's progress.
#[derive(Debug, Clone)]
struct Progress {
    /// The next offset to read, indexed by partition. It is -1 before the leader's first response.
    positions: Vec<i64>,
    /// The reason why the log is lost, if it is.
    lost: Option<Arc<str>>,
    /// Set while the brokers are rejecting this worker's reads.
    read_denied_reason: Option<Arc<str>>,
    last_progress_at: Instant,
}

/// State shared between the reader task and the [`TopicLog`] handle.
struct Shared {
    topic: Arc<str>,
    progress: watch::Sender<Progress>,
    /// The highest offset that any caller has waited for, indexed by partition.
    awaited_ends: watch::Sender<Vec<i64>>,
    /// The partition and offset of the most recently read records, up to [`RECENT_OFFSETS`].
    recent_offsets: Mutex<VecDeque<(i32, i64)>>,
    /// Set while the topic's cleanup policy deletes records.
    cleanup_policy_warning: Mutex<Option<Arc<str>>>,
    admin: Arc<dyn TopicAdmin>,
    end_demand: watch::Sender<Demand>,
    /// The latest end offsets, indexed by partition.
    ends: watch::Sender<Vec<PartitionEnd>>,
    retention: Mutex<Retention>,
    /// The reader is known to have read every record that was visible at this time.
    caught_up_at: Mutex<Instant>,
    /// Whether the log is lost only because the reader fell too far behind.
    is_expired: AtomicBool,
    /// Set while the brokers report that the topic does not exist.
    is_missing: AtomicBool,
}

impl Shared {
    fn mark_lost(&self, reason: &str) {
        // Keep the first reason, because later ones are consequences of it.
        self.progress.send_if_modified(|progress| {
            let changed = progress.lost.is_none();
            if changed {
                tracing::error!(topic = %self.topic, reason, "internal topic log is lost and must be read again");
                progress.lost = Some(reason.into());
            }
            changed
        });
    }

    /// Sets or clears the reason why the brokers reject reads. Does not wake waiters.
    fn set_read_denied_reason(&self, reason: Option<&str>) {
        self.progress.send_if_modified(|progress| {
            progress.read_denied_reason = reason.map(Into::into);
            false
        });
    }

    /// Records that a caller is waiting for these (partition, end offset) pairs.
    fn register_awaited_ends(&self, ends: impl IntoIterator<Item = (usize, i64)>) {
        self.awaited_ends.send_if_modified(|awaited_ends| {
            let mut changed = false;
            for (index, end) in ends {
                if let Some(awaited) = awaited_ends.get_mut(index).filter(|awaited| **awaited < end) {
                    (*awaited, changed) = (end, true);
                }
            }
            changed
        });
    }

    fn check_not_lost(&self, progress: &Progress) -> Result<(), LogError> {
        match &progress.lost {
            None => Ok(()),
            Some(reason) => Err(LogError::Lost { topic: self.topic.clone(), reason: reason.clone() }),
        }
    }

    fn backend_error(&self, error: BackendError) -> LogError {
        LogError::Backend { topic: self.topic.clone(), error }
    }

    fn timeout_error(&self, operation: &'static str, timeout: Duration) -> LogError {
        LogError::Timeout { topic: self.topic.clone(), operation, timeout }
    }
}

/// Aborts its task when dropped.
pub(super) struct AbortOnDrop(JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A handle to one internal topic. Dropping it stops its reader and writer.
pub struct TopicLog {
    shared: Arc<Shared>,
    partitions: Vec<TopicPartition>,
    progress: watch::Receiver<Progress>,
    appends: mpsc::Sender<AppendRequest>,
    /// Counts the calls of [`TopicLog::discard_unsent`].
    discards: watch::Sender<u64>,
    /// Triggers a check of the partition count.
    partition_check: Arc<Notify>,
    _tasks: [AbortOnDrop; 4],
}

impl TopicLog {
    /// Reads the topic from the beginning to its current end, passing every record to `fold`, then keeps following it.
    pub async fn open(
        backend: Arc<dyn Backend>,
        topic: &str,
        settings: LogSettings,
        fold: impl Fold,
    ) -> Result<TopicLog, LogError> {
        let topic: Arc<str> = topic.into();
        let failed = |error| LogError::Backend { topic: topic.clone(), error };
        let Some(description) = describe(&*backend, &topic).await.map_err(failed)? else {
            let reason = "the topic does not exist; create it first".to_owned();
            return Err(LogError::Unusable { topic, reason });
        };
        let partitions: Vec<_> = (0..description.partitions)
            .map(|partition| TopicPartition { topic: (&*topic).into(), partition })
            .collect();
        let mut end_fetcher = backend.reader(&settings.reader, settings.isolation).map_err(failed)?;
        let opened_at = Instant::now();
        let (start_offsets, ends) = fetch_initial_bounds(&mut end_fetcher, &partitions).await.map_err(failed)?;
        // Initialize the positions to the start offsets, so that an empty partition counts as fully read.
        let initial_progress = Progress {
            positions: start_offsets,
            lost: None,
            read_denied_reason: None,
            last_progress_at: Instant::now(),
        };
        let (sender, progress) = watch::channel(initial_progress);
        let awaited_ends = watch::Sender::new(ends.clone());
        let (recent_offsets, cleanup_policy_warning) = (Mutex::default(), Mutex::default());
        let shared = Arc::new(Shared {
            topic: topic.clone(),
            progress: sender,
            awaited_ends,
            recent_offsets,
            cleanup_policy_warning,
            admin: backend.admin(),
            end_demand: watch::Sender::new(Demand::default()),
            ends: watch::Sender::new(vec![PartitionEnd::default(); partitions.len()]),
            retention: Mutex::new(Retention::default().updated(&description)),
            caught_up_at: Mutex::new(opened_at),
            is_expired: AtomicBool::new(false),
            is_missing: AtomicBool::new(false),
        });

        let tail = tail::Tail::open(backend.clone(), &settings, partitions.clone(), shared.clone(), fold);
        let tail = spawn_supervised(&shared, "reader", tail.map_err(failed)?.run().boxed());
        let (appends, requests) = mpsc::channel(APPEND_QUEUE_CAPACITY);
        let partition_check = Arc::<Notify>::default();
        let check_requested = partition_check.clone();
        let poller = EndPoller::new(
            backend.clone(),
            settings.clone(),
            partitions.clone(),
            shared.clone(),
            check_requested.clone(),
        );
        let poller = spawn_supervised(&shared, "end offset", poller.run().boxed());
        let monitor = TopicMonitor { shared: shared.clone(), initial_count: partitions.len(), check_requested };
        let monitor = spawn_supervised(&shared, "partition monitor", monitor.run().boxed());
        let (discards, seen_discards) = watch::channel(0);
        let appender = appender::Appender::open(backend, settings, shared.clone(), requests, seen_discards);
        let appender = spawn_supervised(&shared, "writer", appender.map_err(failed)?.run().boxed());
        let log = TopicLog {
            shared,
            partitions,
            progress,
            appends,
            discards,
            partition_check,
            _tasks: [tail, appender, monitor, poller],
        };
        log.wait_while_progressing(&ends).await?;
        Ok(log)
    }

    pub fn topic(&self) -> &str {
        &self.shared.topic
    }

    /// Returns a warning, with the remedy, if the topic's cleanup policy is known to delete records.
    pub fn cleanup_policy_warning(&self) -> Option<Arc<str>> {
        self.shared.cleanup_policy_warning.lock().clone()
    }

    /// Returns the reason and the remedy if the brokers are known to reject this worker's reads.
    pub fn read_denied_reason(&self) -> Option<Arc<str>> {
        self.progress.borrow().read_denied_reason.clone()
    }

    /// Returns whether the brokers report that the topic does not exist. The log is lost if that lasts.
    pub fn is_missing(&self) -> bool {
        self.shared.is_missing.load(Ordering::Relaxed)
    }

    /// Returns the topic's retention settings as they were last read.
    pub fn retention(&self) -> Retention {
        *self.shared.retention.lock()
    }

    /// Reads the topic's retention settings again. They stay unchanged if the brokers do not reveal them.
    pub async fn refresh_retention(&self) {
        self.shared.refresh_settings().await;
    }

    /// Returns the partitions in numerical order.
    pub fn partitions(&self) -> &[TopicPartition] {
        &self.partitions
    }

    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// Returns the offset after the last folded record of `partition`, or -1 if there is no such partition.
    pub fn position(&self, partition: i32) -> i64 {
        let index = usize::try_from(partition).unwrap_or(usize::MAX);
        self.progress.borrow().positions.get(index).copied().unwrap_or(-1)
    }

    /// Returns the positions, indexed by partition.
    pub fn positions(&self) -> Vec<i64> {
        self.progress.borrow().positions.clone()
    }

    /// Waits until more records are folded or the log is lost.
    pub async fn wait_for_progress(&self) {
        let mut progress = self.progress.clone();
        progress.mark_unchanged();
        // Cannot fail, because `shared` keeps the sender alive.
        _ = progress.changed().await;
    }

    /// Checks the partition count without waiting for [`PARTITION_CHECK_INTERVAL`]. Used when another worker may be
    /// reading more partitions.
    pub fn request_partition_check(&self) {
        self.partition_check.notify_one();
    }

    /// Spawns a background task for a store built on this log. If the task panics, the log is marked as lost.
    pub(super) fn supervise(
        &self,
        component: &'static str,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> AbortOnDrop {
        spawn_supervised(&self.shared, component, future.boxed())
    }

    /// Waits until the log is lost: the topic was truncated, emptied, deleted or recreated, it gained partitions, the
    /// reader fell too far behind, or a background task panicked. A caller that acted on its records must stop, reopen
    /// the log and start over.
    pub async fn lost(&self) -> LogError {
        let mut progress = self.progress.clone();
        loop {
            if let Err(error) = self.check_not_lost(&progress.borrow_and_update()) {
                return error;
            }
            if progress.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    pub fn is_lost(&self) -> bool {
        self.progress.borrow().lost.is_some()
    }

    /// Returns whether the log is lost only because its reader may have missed tombstones. The topic itself is intact.
    pub fn is_expired(&self) -> bool {
        self.shared.is_expired.load(Ordering::Relaxed)
    }

    /// Asks for the current end offsets without waiting for them. Failed requests are retried for up to `timeout`. The
    /// results appear in [`TopicLog::watch_end_offsets`], partition by partition, even if they take longer than that.
    pub fn request_end_offsets(&self, timeout: Duration) -> Ticket {
        self.shared.request_end_offsets(timeout)
    }

    /// Subscribes to the latest end offsets, which are indexed by partition.
    pub fn watch_end_offsets(&self) -> watch::Receiver<Vec<PartitionEnd>> {
        self.shared.ends.subscribe()
    }

    /// Fetches the current end offsets from the leaders, and retries transient errors. The result always comes from
    /// requests that started after this call.
    ///
    /// Requests are coalesced, because many tasks may start at the same time: callers that arrive while a request is in
    /// flight share the response to the next request.
    pub async fn end_offsets(&self, timeout: Duration) -> Result<EndOffsets, LogError> {
        let requested_at = Instant::now();
        let offsets = self.shared.await_end_offsets(self.request_end_offsets(timeout), timeout).await?;
        Ok(EndOffsets { requested_at, offsets })
    }

    /// Waits until every record that was in the log at the time of the call has been folded.
    pub async fn read_to_end(&self, timeout: Duration) -> Result<(), LogError> {
        let deadline = Instant::now() + timeout;
        let ends = self.end_offsets(timeout).await?;

        let read = self.wait_for(deadline, timeout, |positions| reached(positions, &ends.offsets)).await;
        read.map_err(|error| self.explain_timeout(error))?;

        self.shared.confirm_caught_up(ends.requested_at)
    }

    /// Waits until the record at this offset is folded.
    pub async fn wait_until_folded(&self, partition: i32, offset: i64, timeout: Duration) -> Result<(), LogError> {
        let Some(index) = usize::try_from(partition).ok().filter(|index| *index < self.partitions.len()) else {
            return Err(self.unknown_partition_error(partition));
        };
        self.shared.register_awaited_ends([(index, offset + 1)]);
        self.wait_for(Instant::now() + timeout, timeout, |positions| positions[index] > offset).await
    }

    /// Appends records, waits until all are stored, and returns the partition and offset of each, in order. After an
    /// error, some of the records may have been stored. Once the call has timed out or was cancelled, its records are
    /// neither sent nor resent.
    pub async fn append(&self, records: Vec<ProducerRecord>, timeout: Duration) -> Result<Vec<(i32, i64)>, LogError> {
        if records.is_empty() {
            return Ok(Vec::new());
        }
        let (reply, response) = tokio::sync::oneshot::channel();
        let request = AppendRequest::new(records, Instant::now() + timeout, *self.discards.borrow(), reply);
        let stored = async {
            // The writer task runs for as long as this handle exists.
            self.appends.send(request).await.ok()?;
            response.await.ok()
        };
        match tokio::time::timeout(timeout, stored).await {
            Err(_) => Err(self.shared.timeout_error(APPEND_OPERATION, timeout)),
            Ok(Some(result)) => {
                let stored = result.map_err(|error| self.shared.backend_error(error))?;
                let is_known =
                    |partition: i32| usize::try_from(partition).is_ok_and(|index| index < self.partitions.len());
                match stored.iter().find(|(partition, _)| !is_known(*partition)) {
                    Some((partition, _)) => Err(self.unknown_partition_error(*partition)),
                    None => Ok(stored),
                }
            }
            Ok(None) => Err(self.writer_exited_error()),
        }
    }

    /// Fails the appends in progress whose records are still queued, and prevents retries of the others. Later appends
    /// are not affected.
    pub fn discard_unsent(&self) {
        self.discards.send_modify(|count| *count += 1);
    }

    /// Returns a check for a caller that queues records itself. It fails after the next [`Self::discard_unsent`].
    pub fn discard_check(&self) -> impl FnOnce() -> Result<(), LogError> + Send + use<> {
        let (discards, shared) = (self.discards.subscribe(), self.shared.clone());

        move || match discards.has_changed() {
            Ok(false) => Ok(()),
            Ok(true) | Err(_) => Err(shared.backend_error(BackendError::Retriable(appender::DISCARDED.into()))),
        }
    }

    /// Marks the log as lost because a record is in a partition that it does not read, and returns the error.
    fn unknown_partition_error(&self, partition: i32) -> LogError {
        let min_count = usize::try_from(partition).map_or(0, |index| index + 1);
        let reason = partitions_added_reason(min_count, self.partitions.len());
        self.shared.mark_lost(&reason);
        LogError::Lost { topic: self.shared.topic.clone(), reason: reason.into() }
    }

    pub(super) fn timeout_error(&self, operation: &'static str, timeout: Duration) -> LogError {
        self.shared.timeout_error(operation, timeout)
    }

    /// Returns the error for a background task that exited while this handle still exists.
    pub(super) fn writer_exited_error(&self) -> LogError {
        self.shared.backend_error(BackendError::Fatal("the writer task has exited".into()))
    }

    /// Returns whether the reader recently delivered a record at this partition and offset.
    fn was_recently_read(&self, location: (i32, i64)) -> bool {
        self.shared.recent_offsets.lock().contains(&location)
    }

    /// Waits until `done` accepts the positions, or until `deadline`. `timeout` is used only in the error message.
    async fn wait_for(
        &self,
        deadline: Instant,
        timeout: Duration,
        done: impl Fn(&[i64]) -> bool,
    ) -> Result<(), LogError> {
        let mut progress = self.progress.clone();
        loop {
            {
                let current = progress.borrow_and_update();
                self.check_not_lost(&current)?;
                if done(&current.positions) {
                    return Ok(());
                }
            }
            match timeout_at(deadline, progress.changed()).await {
                Ok(Ok(())) => {}
                _ => return Err(self.shared.timeout_error("reading", timeout)),
            }
        }
    }

    /// Waits until the reader has reached `ends`. Fails if it stalls for [`OPEN_STALL_TIMEOUT`].
    async fn wait_while_progressing(&self, ends: &[i64]) -> Result<(), LogError> {
        let mut progress = self.progress.clone();
        loop {
            {
                let current = progress.borrow_and_update();
                self.check_not_lost(&current)?;
                if reached(&current.positions, ends) {
                    return Ok(());
                }
            }
            let changed = tokio::time::timeout(OPEN_STALL_TIMEOUT, progress.changed()).await;
            if !matches!(changed, Ok(Ok(()))) {
                let stalled = self.shared.timeout_error("reading the next batch", OPEN_STALL_TIMEOUT);
                return Err(self.explain_timeout(stalled));
            }
        }
    }

    /// Replaces a timeout error with the reason why the brokers reject reads, if there is one.
    fn explain_timeout(&self, error: LogError) -> LogError {
        match (&error, self.read_denied_reason()) {
            // Retriable, because access may be granted later.
            (LogError::Timeout { .. }, Some(reason)) => {
                self.shared.backend_error(BackendError::Retriable(reason.to_string()))
            }
            _ => error,
        }
    }

    fn check_not_lost(&self, progress: &Progress) -> Result<(), LogError> {
        self.shared.check_not_lost(progress)
    }
}

/// Returns the partition for `key` in a topic with `count` partitions. Matches Java's producer.
pub(super) fn home_partition(key: &[u8], count: usize) -> i32 {
    // Kafka partition counts are 32-bit.
    partition_for_key(key, i32::try_from(count).unwrap_or(i32::MAX))
}

/// Describes the topic, or returns `None` if it does not exist. Retries briefly, because brokers learn of a new topic
/// at different times.
async fn describe(backend: &dyn Backend, topic: &str) -> Result<Option<TopicDescription>, BackendError> {
    let deadline = Instant::now() + METADATA_PROPAGATION_TIMEOUT;
    loop {
        let found = backend.admin().describe_topic(topic).await?.filter(|found| found.partitions > 0);
        if found.is_some() || Instant::now() + RETRY_DELAY > deadline {
            return Ok(found);
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Fetches the start and end offsets of all partitions. Retries transient errors, because a new topic may not have
/// leaders yet.
async fn fetch_initial_bounds(
    end_fetcher: &mut Box<dyn RecordReader>,
    partitions: &[TopicPartition],
) -> Result<(Vec<i64>, Vec<i64>), BackendError> {
    let deadline = Instant::now() + OPEN_REQUEST_TIMEOUT;
    loop {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let start_offsets = end_fetcher.beginning_offsets(partitions, remaining).await;
        let bounds = match start_offsets {
            Ok(start_offsets) => end_fetcher.end_offsets(partitions, remaining).await.map(|ends| (start_offsets, ends)),
            Err(error) => Err(error),
        };
        match bounds {
            Err(error) if error.is_retriable() && Instant::now() + RETRY_DELAY < deadline => {}
            bounds => return bounds,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn reached(positions: &[i64], ends: &[i64]) -> bool {
    positions.iter().zip(ends).all(|(position, end)| position >= end)
}
