//! Implements a worker's handle to the history: it queues entries, writes them in the background, and reads the topic
//! on demand.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use connect_backend::{Backend, BackendError};
use connect_rest_model::HistoryPage;
use connect_storage::ClusterState;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::copies::copies_of_deletions;
use crate::entry::WRITE_TEST;
use crate::index::Index;
use crate::outbox::{BATCH_BYTES_MAX, Outbox};
use crate::timeline::{MaskConfig, Query, Timelines};
use crate::topic::{Reader, Topic, TopicSettings, Writer};
use crate::{Entry, Version};

/// How long a request waits for its entry to be stored, so that its client finds the entry on any worker. It counts
/// from the oldest queued entry, so only the first request waits if the topic stops responding.
const STORE_WAIT: Duration = Duration::from_millis(250);

/// How long to wait for the topic when a request depends on it.
const TOPIC_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a change waits for the topic to be read, in order to number a version correctly.
const NUMBERING_TIMEOUT: Duration = Duration::from_secs(1);

/// The delay after the first failed write. It doubles up to [`RETRY_DELAY_MAX`].
const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

/// The time without entries after which the writer is closed.
const WRITER_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The time without requests after which the reader is closed and the index is freed.
const READER_IDLE_TIMEOUT: Duration = Duration::from_secs(10 * 60);

const DISABLED: &str = "the history is disabled on this worker by history.enable=false";

enum Storage {
    Disabled,
    /// The index holds the only copy.
    Memory,
    Topic(Topic),
}

pub struct History {
    storage: Storage,
    next_id: AtomicU64,
    outbox: watch::Sender<Outbox>,
    /// Makes a failing writer retry now.
    retry_requested: Notify,
    /// The reader and the time of its last use.
    reader: tokio::sync::Mutex<Option<(Reader, Instant)>>,
    has_read_failed: AtomicBool,
    index: Mutex<Index>,
}

impl History {
    /// Returns a history that records nothing.
    pub fn disabled() -> History {
        History::new(Storage::Disabled)
    }

    /// Returns a history that lasts as long as the process.
    pub fn in_memory() -> History {
        History::new(Storage::Memory)
    }

    /// Returns a history that is kept in a topic. Nothing is written until [`Self::run`] is called.
    pub fn in_topic(backend: Arc<dyn Backend>, settings: TopicSettings) -> History {
        History::new(Storage::Topic(Topic { backend, settings }))
    }

    fn new(storage: Storage) -> History {
        History {
            storage,
            // The ids of different workers must not collide, and must be exact as JavaScript numbers.
            next_id: AtomicU64::new(fastrand::u64(1 << 48..1 << 52)),
            outbox: watch::Sender::new(Outbox::default()),
            retry_requested: Notify::new(),
            reader: tokio::sync::Mutex::default(),
            has_read_failed: AtomicBool::new(false),
            index: Mutex::default(),
        }
    }

    pub fn is_enabled(&self) -> bool {
        !matches!(self.storage, Storage::Disabled)
    }

    /// Records an entry without waiting for it to be stored, and returns its id.
    pub fn append(&self, entry: Entry) -> u64 {
        let encode = |id| Entry { id, ..entry }.encode();
        match &self.storage {
            Storage::Disabled => 0,
            Storage::Memory => {
                let id = self.next_id.fetch_add(1, Relaxed);
                self.index.lock().add(&encode(id));
                id
            }
            Storage::Topic(_) => self.enqueue(encode),
        }
    }

    fn enqueue(&self, encode: impl FnOnce(u64) -> Bytes) -> u64 {
        let mut id = 0;
        // The id is taken under the queue's lock, so that the queue is ordered by id.
        self.outbox.send_modify(|outbox| {
            id = self.next_id.fetch_add(1, Relaxed);
            outbox.push(id, encode(id), Instant::now());
        });
        id
    }

    /// Waits briefly for the entries so far to be stored, but not at all if the topic is failing or slow.
    pub async fn settle(&self) {
        let mut outbox = self.outbox.subscribe();
        let (last_id, oldest_queued_at) = {
            let outbox = outbox.borrow();
            (outbox.last_id(), outbox.oldest_queued_at())
        };
        if let (Some(id), Some(queued_at)) = (last_id, oldest_queued_at) {
            let settled = outbox.wait_for(|outbox| !outbox.is_pending(id) || outbox.problem.is_some());
            _ = timeout_at(queued_at + STORE_WAIT, settled).await;
        }
    }

    /// Waits until the entries so far have been stored. Fails with the reason and the remedy if the next attempt fails.
    pub async fn flush(&self) -> Result<(), String> {
        let mut outbox = self.outbox.subscribe();
        let (last_id, failed_attempts) = {
            let outbox = outbox.borrow();
            (outbox.last_id(), outbox.failed_attempts)
        };
        let Some(id) = last_id else { return Ok(()) };
        self.request_retry();
        let attempted = outbox.wait_for(|outbox| !outbox.is_pending(id) || outbox.failed_attempts > failed_attempts);
        _ = timeout(TOPIC_TIMEOUT, attempted).await;
        if !self.outbox.borrow().is_pending(id) {
            return Ok(());
        }
        Err(self.write_problem().unwrap_or_else(|| "the history topic did not confirm a write in time".to_owned()))
    }

    /// Proves that the topic is writable, by storing the queued entries or a test record.
    pub async fn check_writable(&self) -> Result<(), String> {
        let is_empty = self.outbox.borrow().is_empty();
        if is_empty && self.has_topic() {
            self.enqueue(|_| Bytes::from_static(WRITE_TEST));
        }
        self.flush().await
    }

    /// Stores the [copy](crate::copy_of_last_record) that a change needs, or proves that the topic is writable if it
    /// needs none.
    pub async fn require_copy(&self, copy: Option<Entry>) -> Result<(), String> {
        let Some(copy) = copy.filter(|_| self.has_topic()) else { return self.check_writable().await };
        // The copies of rejected requests must not fill the queue.
        if self.write_problem().is_some() {
            self.flush().await?;
        }
        self.append(copy);
        self.flush().await
    }

    /// Tries briefly to store the copy that a change needs, unless the topic is failing.
    pub async fn offer_copy(&self, copy: Option<Entry>) {
        if let Some(copy) = copy.filter(|_| self.has_topic() && self.write_problem().is_none()) {
            self.append(copy);
            self.settle().await;
        }
    }

    /// Queues copies of the tombstones from `offset` on, unless the topic is failing. Returns the offset for the next
    /// call.
    pub fn copy_deletions(&self, state: &ClusterState, offset: i64) -> i64 {
        if !self.has_topic() || self.write_problem().is_some() {
            return offset;
        }
        let (copies, next_offset) = copies_of_deletions(state, offset);
        copies.into_iter().for_each(|copy| _ = self.append(copy));
        next_offset
    }

    fn has_topic(&self) -> bool {
        matches!(self.storage, Storage::Topic(_))
    }

    fn request_retry(&self) {
        if self.outbox.borrow().problem.is_some() {
            self.retry_requested.notify_one();
        }
    }

    /// Returns the reason and the remedy if the last attempt to create or write the topic failed.
    pub fn write_problem(&self) -> Option<String> {
        let outbox = self.outbox.borrow();
        let problem = outbox.problem.clone()?;
        Some(match outbox.dropped {
            0 => problem,
            dropped => format!("{problem}; {dropped} entries have been lost"),
        })
    }

    /// Creates the topic, and then writes the queued entries to it until the future is dropped.
    pub async fn run(&self) {
        let Storage::Topic(topic) = &self.storage else { return };
        let (mut outbox, mut writer, mut failures) = (self.outbox.subscribe(), None, 0);
        loop {
            match self.write_queued(topic, &mut writer).await {
                Ok(()) => {
                    failures = 0;
                    while timeout(WRITER_IDLE_TIMEOUT, outbox.wait_for(|outbox| !outbox.is_empty())).await.is_err() {
                        writer = None;
                        self.close_idle_reader();
                    }
                }
                Err(error) => {
                    writer = None;
                    self.report_failure(&topic.settings.name, &error);
                    let delay = connect_backoff::exponential(RETRY_DELAY_MIN, failures, RETRY_DELAY_MAX);
                    failures = failures.saturating_add(1);
                    sleep(RETRY_DELAY_MIN).await;
                    _ = timeout(delay.saturating_sub(RETRY_DELAY_MIN), self.retry_requested.notified()).await;
                    self.close_idle_reader();
                }
            }
        }
    }

    /// Writes until the queue is empty. If it is empty to begin with, only makes sure that the topic exists.
    async fn write_queued(&self, topic: &Topic, writer: &mut Option<Writer>) -> Result<(), BackendError> {
        let name = &topic.settings.name;
        if self.outbox.borrow().is_empty() {
            topic.create_if_missing().await?;
            self.report_success(name, 0);
        }
        let mut max_bytes = BATCH_BYTES_MAX;
        loop {
            let batch = self.outbox.borrow().batch(max_bytes);
            let Some(&(last_id, _)) = batch.last() else { return Ok(()) };
            let open_writer = match writer.take() {
                Some(open_writer) => open_writer,
                None => topic.open_writer().await?,
            };
            // Each record has its own key, so that nothing is lost if the topic was created as a compacted one.
            let records: Vec<_> = batch.into_iter().map(|(id, value)| (id.to_string().into(), value)).collect();
            match topic.append(&open_writer, &records).await {
                Ok(()) => {
                    *writer = Some(open_writer);
                    self.report_success(name, last_id);
                }
                Err(BackendError::RecordTooLarge(_) | BackendError::BatchTooLarge(_)) if records.len() > 1 => {
                    max_bytes = 0
                }
                Err(error @ (BackendError::RecordTooLarge(_) | BackendError::BatchTooLarge(_))) => {
                    if self.outbox.send_if_modified(|outbox| outbox.shrink(last_id)) {
                        tracing::warn!(topic = name, %error, "a history entry is too large; omitting a configuration");
                    } else {
                        tracing::warn!(topic = name, %error, "a history entry is too large; dropping it");
                        self.outbox.send_modify(|outbox| outbox.remove_through(last_id));
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn report_success(&self, topic: &str, last_stored_id: u64) {
        self.outbox.send_modify(|outbox| {
            outbox.remove_through(last_stored_id);
            if outbox.problem.take().is_some() {
                tracing::info!(topic, "the history topic is available");
            }
            if outbox.dropped > 0 {
                let lost = std::mem::take(&mut outbox.dropped);
                tracing::warn!(topic, lost, "history entries were lost, because too many were waiting to be written");
            }
        });
    }

    fn report_failure(&self, topic: &str, error: &BackendError) {
        let remedy = match error {
            BackendError::Rejected(_) => {
                "; create the topic or allow the worker to create it, and grant the worker Read and Write on it, or set \
                 history.enable=false"
            }
            _ => "",
        };
        let problem = format!("the history topic {topic} cannot be written: {error}{remedy}");
        self.outbox.send_modify(|outbox| {
            if outbox.problem.is_none() {
                tracing::warn!("{problem}; new entries wait in this worker's memory");
            }
            (outbox.problem, outbox.failed_attempts) = (Some(problem), outbox.failed_attempts + 1);
        });
    }

    fn close_idle_reader(&self) {
        if let Ok(mut reader) = self.reader.try_lock()
            && reader.take_if(|(_, used_at)| used_at.elapsed() >= READER_IDLE_TIMEOUT).is_some()
        {
            *self.index.lock() = Index::default();
        }
    }

    /// Brings the index up to date with the topic and with this worker's queue. If that fails, returns the reason, and
    /// the index holds whatever could be read.
    pub async fn catch_up(&self) -> Result<(), String> {
        self.request_retry();
        self.catch_up_within(TOPIC_TIMEOUT).await
    }

    async fn catch_up_within(&self, limit: Duration) -> Result<(), String> {
        let topic = match &self.storage {
            Storage::Disabled => return Err(DISABLED.to_owned()),
            Storage::Memory => return Ok(()),
            Storage::Topic(topic) => topic,
        };
        // Copy the queue first. An entry that leaves it later is then in the copy, and one that has left is in the topic.
        let queued: Vec<_> = self.outbox.borrow().records().collect();
        let read = async {
            let mut reader = self.reader.lock().await;
            let (reader, used_at) = reader.get_or_insert_with(|| (Reader::default(), Instant::now()));
            *used_at = Instant::now();
            topic.read_to_end(reader, |json| self.index.lock().add(json)).await.map_err(|error| error.to_string())
        };
        let result =
            timeout(limit, read).await.unwrap_or_else(|_| Err(format!("{} s were not enough", limit.as_secs())));
        queued.iter().for_each(|(_, json)| self.index.lock().add(json));
        let skipped = std::mem::take(&mut self.index.lock().invalid_records);
        if skipped > 0 {
            tracing::warn!(topic = topic.settings.name, skipped, "skipped records that are not history entries");
        }
        self.has_read_failed.store(result.is_err(), Relaxed);
        result.map_err(|reason| {
            format!("the history topic {} could not be read to its end: {reason}", topic.settings.name)
        })
    }

    /// Returns the number of a connector's last version in the history apart from its current one, or 0 if that is not
    /// known. After an outside change, the config topic may no longer tell which numbers have been used, so this briefly
    /// tries to read the history topic, unless it is known to be failing.
    pub async fn last_version(&self, connector: &str, state: &ClusterState) -> u64 {
        let deletion = || state.deletion(connector).map(|deletion| &*deletion.value);
        let last_change = state.connector(connector).map(|entry| &entry.change).or_else(deletion);
        let is_outside = last_change.is_some_and(|change| change.is_outside);
        if is_outside && !self.has_read_failed.load(Relaxed) && self.write_problem().is_none() {
            _ = self.catch_up_within(NUMBERING_TIMEOUT).await;
        }
        self.index.lock().last_version(connector, state)
    }

    /// Returns the latest version that delivered records before the change at `time`, or else the latest that ran. The
    /// outer `None` means that the entry of that change has not been read.
    pub fn last_version_that_ran(&self, connector: &str, time: i64) -> Option<Option<u64>> {
        self.index.lock().last_version_that_ran(connector, time)
    }

    /// Returns whether old entries are missing because they do not fit in memory.
    pub fn has_evicted(&self) -> bool {
        self.index.lock().has_evicted()
    }

    /// Returns a page of the entries that have been read, for the connectors that `is_visible` accepts.
    pub fn page(
        &self,
        query: &Query,
        state: &ClusterState,
        mask: MaskConfig,
        is_visible: &dyn Fn(&str) -> bool,
    ) -> HistoryPage {
        let index = self.index.lock();
        let page = Timelines { index: &index, state, mask }.page(query, is_visible);
        let evicted = (index.has_evicted() && page.next.is_none())
            .then(|| "older entries are not shown, because they do not fit in the worker's memory".to_owned());
        HistoryPage { warning: evicted, ..page }
    }

    /// Returns the most recent version with this number among the entries that have been read. The default is the last
    /// version other than the current one.
    pub fn find_version(
        &self,
        connector: &str,
        number: Option<u64>,
        state: &ClusterState,
        mask: MaskConfig,
    ) -> Option<Version> {
        Timelines { index: &self.index.lock(), state, mask }.find_version(connector, number)
    }
}
