//! Implements a producer that several handles share. One thread per producer receives the delivery reports in batches
//! and dispatches them to the handles.

pub(super) mod purge;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use super::{SEQUENCE_BITS, SEQUENCE_MASK};
use crate::inbox::Inbox;
use crate::kafka::blocking;
use crate::kafka::budget::InFlightBudget;
use crate::kafka::client_config;
use crate::kafka::linger::LingerBypass;
use crate::kafka::native::{Client, ClientKind, Delivery, Operation, Queue, Topic};
use crate::{BackendError, ClientSettings, PartitionLeader, Result};

/// Maximum number of open handles per producer, limited by the remaining tag bits.
const MAX_HANDLES: usize = 1 << (usize::BITS - SEQUENCE_BITS);
/// How long the report thread waits for reports before checking for expired permits. Shutdown interrupts the wait.
const REPORT_WAIT: Duration = Duration::from_secs(1);
/// How long the report thread flushes to bypass `linger.ms`. No reports are dispatched during this time.
const LINGER_BYPASS_TIMEOUT: Duration = Duration::from_millis(1);
/// Timeout of a topic metadata refresh.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum delay between two topic metadata refreshes.
const REFRESH_BACKOFF: Duration = Duration::from_secs(1);

/// State shared by the report thread and the handles.
pub(super) struct ProducerState {
    pub(super) client: Client,
    /// Determines how delivery errors are classified.
    operation: Operation,
    /// Whether a retry can reorder records, as it can without idempotence.
    may_reorder: bool,
    /// A record of at least this size is sent in its own batch.
    pub(super) batch_bytes: usize,
    pub(super) handles: Arc<RwLock<Handles>>,
    pub(super) budget: InFlightBudget,
    /// `None` if all records wait for `linger.ms`.
    linger_bypass: Option<LingerBypass>,
    /// Set when a handle was blocked by the producer's byte limit, a purge or a topic's first batch.
    pub(super) has_blocked_handles: AtomicBool,
    /// Senders hold a read lock, and a purge holds the write lock.
    purge_gate: RwLock<()>,
    /// The partitions seen in delivery reports, by topic. librdkafka also keeps an entry for each of them.
    partitions: Mutex<HashMap<String, HashSet<i32>>>,
    /// The topics in which this producer has stored a record.
    written_topics: Mutex<HashSet<String>>,
    /// The number of purge requests that the running purge has to cover, or 0 if no purge is running.
    pub(super) purge_requests: AtomicUsize,
    /// Whether a metadata refresh for an apparently missing topic is running.
    refreshing_topic: AtomicBool,
    /// Set when the producer is dropped, to stop the report thread.
    is_shutting_down: AtomicBool,
    fatal: OnceLock<BackendError>,
}

/// The handles' inboxes, indexed by slot.
#[derive(Default)]
pub(super) struct Handles {
    pub(super) inboxes: Vec<Option<Arc<Inbox>>>,
    /// Slots whose handle was dropped with records in flight. They are not reused until the last report has arrived.
    pub(super) orphaned_slots: Vec<usize>,
}

impl Handles {
    fn any(&self, predicate: impl Fn(&Inbox) -> bool) -> bool {
        self.inboxes.iter().flatten().any(|inbox| predicate(inbox))
    }
}

/// A producer shared by all handles with identical settings.
pub(in crate::kafka) struct Producer {
    pub(super) shared: Arc<ProducerState>,
    queue: Arc<Queue>,
    pub(super) max_record_bytes: usize,
    pub(super) settings: ClientSettings,
}

impl Producer {
    pub(in crate::kafka) fn start(settings: &ClientSettings) -> Result<Arc<Producer>> {
        let original_settings = settings.clone();
        let (settings, max_bytes) = client_config::extract_queue_limit(settings);
        let client = Client::new(ClientKind::Producer, &settings)?;
        let queue = Arc::new(client.main_queue()?);
        let is_transactional = settings.contains_key("transactional.id");

        let handles = Arc::<RwLock<Handles>>::default();
        let checked_handles = Arc::clone(&handles);
        client.connections().set_expiry_check(move || checked_handles.read().any(Inbox::has_expired_records));

        let shared = Arc::new(ProducerState {
            client,
            operation: if is_transactional { Operation::Transact } else { Operation::Produce },
            may_reorder: settings.get("enable.idempotence").is_some_and(|value| value == "false"),
            batch_bytes: client_config::batch_bytes(&settings),
            handles,
            budget: InFlightBudget::new(max_bytes),
            // Bypassing the linger does not help transactions: their records are invisible until the commit, which
            // flushes anyway.
            linger_bypass: (client_config::has_default_linger(&settings) && !is_transactional)
                .then(LingerBypass::default),
            has_blocked_handles: AtomicBool::new(false),
            purge_gate: RwLock::new(()),
            partitions: Mutex::default(),
            written_topics: Mutex::default(),
            purge_requests: AtomicUsize::new(0),
            refreshing_topic: AtomicBool::new(false),
            is_shutting_down: AtomicBool::new(false),
            fatal: OnceLock::new(),
        });
        let (thread_shared, thread_queue) = (Arc::clone(&shared), Arc::clone(&queue));
        std::thread::Builder::new()
            .name("kafka-reports".into())
            .spawn(move || thread_shared.run_report_loop(thread_queue))
            .map_err(|error| BackendError::Retriable(format!("cannot spawn the delivery report thread: {error}")))?;
        // librdkafka has already validated this value.
        let max_record_bytes = settings.get("message.max.bytes").and_then(|text| text.parse().ok());
        let max_record_bytes = max_record_bytes.unwrap_or(usize::MAX);
        Ok(Arc::new(Producer { shared, queue, max_record_bytes, settings: original_settings }))
    }

    pub(in crate::kafka) fn client(&self) -> &Client {
        &self.shared.client
    }

    pub(super) async fn partition_leaders(&self, topic: &str, timeout: Duration) -> Result<Vec<PartitionLeader>> {
        let client = self.client();
        if client.describe_topic(topic, timeout).await?.is_some() {
            return client.partition_leaders(topic, None, timeout).await;
        }

        // Unlike an admin request, the producer's own metadata request lets the brokers create the topic.
        let missing = Topic::new(client, topic)?;
        let requested = blocking::spawn(move || missing.refresh_metadata_blocking(timeout))?;
        requested.await.map_err(|_| BackendError::Retriable("a Kafka client call was interrupted".into()))??;

        Err(BackendError::UnknownPartition(format!("topic {topic} does not exist")))
    }

    /// Flushes newly queued records if the producer was idle. Flushing blocks, so it is delegated to the report thread.
    pub(super) fn flush_if_idle(&self) {
        if self.shared.linger_bypass.as_ref().is_some_and(|bypass| bypass.record_send(Instant::now())) {
            self.queue.interrupt();
        }
    }

    /// Returns whether the producer was created with these settings.
    pub(in crate::kafka) fn has_settings(&self, settings: &ClientSettings) -> bool {
        self.settings == *settings
    }

    /// Returns the producer's fatal error, after which no record can be written.
    pub(in crate::kafka) fn fatal_error(&self) -> Option<BackendError> {
        if let Some(error) = self.shared.fatal.get() {
            return Some(error.clone());
        }
        let error = self.shared.client.fatal_error()?;
        Some(self.shared.fatal.get_or_init(|| error).clone())
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        // Let the report thread destroy the client, because that blocks.
        self.shared.is_shutting_down.store(true, Ordering::SeqCst);
        self.queue.interrupt();
    }
}

impl ProducerState {
    fn run_report_loop(self: Arc<Self>, queue: Arc<Queue>) {
        while !self.is_shutting_down.load(Ordering::SeqCst) {
            queue.poll_deliveries(REPORT_WAIT, |deliveries| self.dispatch(deliveries));
            // Queue capacity becomes available only now that the reports have been freed.
            self.wake_blocked_handles();
            self.client.fail_if_producer_id_refused();

            // A broker thread may have cut the connections too. Only a purge restores them.
            self.client.connections().cut_if_expired();
            if self.client.connections().is_cut() && self.purge_requests.load(Ordering::SeqCst) == 0 {
                self.purge();
            }

            if self.linger_bypass.as_ref().is_some_and(LingerBypass::take_flush_due) {
                self.client.flush_blocking(LINGER_BYPASS_TIMEOUT);
            }
        }
    }

    fn wake_blocked_handles(&self) {
        if self.has_blocked_handles.swap(false, Ordering::SeqCst) {
            let handles = self.handles.read();
            handles.inboxes.iter().flatten().for_each(|inbox| inbox.notify_capacity());
        }
    }

    /// Records the partitions in these reports. A batch of reports usually covers a single partition.
    fn record_partitions(&self, deliveries: &[Delivery<'_>]) {
        for run in deliveries.chunk_by(|one, next| one.partition() == next.partition()) {
            let (topic, partition) = (run[0].topic(), run[0].partition());
            let mut partitions = self.partitions.lock();
            match partitions.get_mut(&*topic) {
                _ if partition < 0 => {}
                Some(numbers) => _ = numbers.insert(partition),
                None => _ = partitions.insert(topic.into_owned(), HashSet::from([partition])),
            }
        }
    }

    /// Records the topic of a report that was successful.
    fn record_written_topic(&self, delivery: &Delivery<'_>) {
        let topic = delivery.topic();
        let mut written_topics = self.written_topics.lock();

        if !written_topics.contains(&*topic) {
            written_topics.insert(topic.into_owned());
        }
    }

    /// Returns whether several batches for this topic may be in flight. If they are reordered, a transaction is aborted,
    /// and a producer without idempotence reports it.
    pub(super) fn may_pipeline(&self, topic: &str) -> bool {
        matches!(self.operation, Operation::Transact) || self.may_reorder || self.written_topics.lock().contains(topic)
    }

    /// Returns whether any record is still awaiting its report.
    fn has_records_in_flight(&self) -> bool {
        self.handles.read().any(|inbox| inbox.in_flight() > 0)
    }

    /// Returns a guard to hold while passing records to the client, or `None` during a purge.
    pub(super) fn try_begin_send(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.purge_gate.try_read()
    }

    /// Dispatches reports to their handles. Consecutive reports for one handle are applied under a single lock of its
    /// inbox.
    fn dispatch(&self, deliveries: &[Delivery<'_>]) {
        self.record_partitions(deliveries);
        let mut has_orphan_reports = false;
        {
            let handles = self.handles.read();
            for run in deliveries.chunk_by(|one, next| slot_of(one.tag()) == slot_of(next.tag())) {
                let slot = slot_of(run[0].tag());
                let Some(inbox) = &handles.inboxes[slot] else { continue };
                if run[0].error(self.operation).is_none() {
                    self.client.record_response();
                    self.client.clear_connection_error();
                    self.record_written_topic(&run[0]);
                }
                let mut bytes = 0;
                inbox.update(|state| {
                    for delivery in run {
                        let size = delivery.size();
                        bytes += size;
                        let sequence = delivery.tag() as u64 & SEQUENCE_MASK;
                        let partition = delivery.partition();

                        let mut error = delivery.error(self.operation);
                        if self.may_reorder && error.is_none() {
                            error = state.check_order(sequence, &delivery.topic(), partition).err();
                        }

                        let Some(error) = error else {
                            state.mark_delivered(sequence, size, partition, delivery.offset());
                            continue;
                        };
                        let error = self.refine_error(error, size);
                        if error.is_retriable()
                            || matches!(error, BackendError::BatchTooLarge(_) | BackendError::Purged)
                        {
                            state.mark_resend_needed();
                        }
                        state.mark_failed_in((partition >= 0).then_some(partition), sequence, size, error);
                    }
                });
                self.budget.release(bytes);
                has_orphan_reports |= handles.orphaned_slots.contains(&slot);
            }
        }
        if has_orphan_reports {
            self.free_orphaned_slots();
        }
    }

    /// Refines the delivery error of a record of `bytes` bytes.
    fn refine_error(&self, error: BackendError, bytes: usize) -> BackendError {
        // After a fatal error, librdkafka purges its own queue. Report the fatal error rather than a purge.
        if let Some(fatal) = self.client.fatal_error() {
            return fatal;
        }
        match error {
            BackendError::BatchTooLarge(reason) if bytes >= self.batch_bytes => BackendError::RecordTooLarge(reason),
            error => error,
        }
    }

    /// Refreshes the metadata of a topic that the client considers missing. librdkafka normally does this itself every
    /// second, until it learns the topic's partitions. However, a topic stays marked as missing for
    /// `topic.metadata.propagation.max.ms`. If the partitions arrive during that time, the mark remains and librdkafka
    /// does not refresh the topic for five minutes.
    pub(super) fn refresh_topic(self: &Arc<Self>, topic: &Arc<Topic>) {
        if self.refreshing_topic.swap(true, Ordering::SeqCst) {
            return;
        }
        let (shared, topic) = (Arc::clone(self), Arc::clone(topic));
        let refresh = move || {
            if let Err(error) = topic.refresh_metadata_blocking(REFRESH_TIMEOUT) {
                tracing::debug!(%error, "cannot refresh the metadata of a missing topic");
            }
            std::thread::sleep(REFRESH_BACKOFF);
            shared.refreshing_topic.store(false, Ordering::SeqCst);
        };
        if let Err(error) = std::thread::Builder::new().name("kafka-topic".into()).spawn(refresh) {
            tracing::debug!(%error, "cannot spawn a thread to refresh topic metadata");
            self.refreshing_topic.store(false, Ordering::SeqCst);
        }
    }

    fn free_orphaned_slots(&self) {
        let mut handles = self.handles.write();
        let Handles { inboxes, orphaned_slots } = &mut *handles;
        orphaned_slots.retain(|slot| {
            let pending = inboxes[*slot].as_ref().is_some_and(|inbox| inbox.in_flight() > 0);
            if !pending {
                inboxes[*slot] = None;
            }
            pending
        });
    }

    pub(super) fn add_handle(&self, inbox: &Arc<Inbox>) -> Result<usize> {
        let mut handles = self.handles.write();
        let slot = handles.inboxes.iter().position(Option::is_none).unwrap_or(handles.inboxes.len());
        if slot >= MAX_HANDLES {
            return Err(BackendError::Retriable(format!(
                "the producer already has the maximum of {MAX_HANDLES} open handles"
            )));
        }
        if slot == handles.inboxes.len() {
            handles.inboxes.push(None);
        }
        handles.inboxes[slot] = Some(Arc::clone(inbox));
        self.budget.add_handle();
        Ok(slot)
    }
}

fn slot_of(tag: usize) -> usize {
    tag >> SEQUENCE_BITS
}
