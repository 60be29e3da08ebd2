//! Holds the "view", the state of the embedded store that readers and requests see. It consists of the durable metadata
//! and a cache of recently appended rows. A row is a stored batch of records from one partition.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use connect_api::TopicPartition;
use tokio::sync::Notify;

use super::meta::{Effect, Meta, PartitionRef};
use super::wire::Row;

/// Total size of the cache of recent rows. It lets a reader at the end of the log avoid store reads.
const RECENT_BYTES: usize = 32 << 20;
/// Entries for removed rows are pruned from `eviction_queue` once its length exceeds twice the number of cached rows by
/// more than this.
const EVICTION_QUEUE_SLACK: usize = 1024;

/// The durable state of the store. The writer thread updates it and readers query it, under one lock.
#[derive(Debug, Default)]
pub(super) struct View {
    pub meta: Meta,
    /// The newest rows by topic ID and partition, contiguous up to the end of the log.
    recent: HashMap<(u64, i32), VecDeque<Row>>,
    /// The key and base offset of each row in `recent`, oldest first. May include rows that were already removed.
    eviction_queue: VecDeque<((u64, i32), i64)>,
    recent_bytes: usize,
    recent_row_count: usize,
    /// Readers to wake, by topic and partition. The topic need not exist.
    watchers: HashMap<Arc<str>, HashMap<i32, Vec<Arc<Watcher>>>>,
}

/// Tells a reader about changes to one partition, so that it need not look up the others.
#[derive(Debug)]
pub(super) struct Watcher {
    wake: Arc<Notify>,
    is_caught_up: AtomicBool,
}

impl Watcher {
    pub(super) fn new(wake: &Arc<Notify>) -> Arc<Watcher> {
        Arc::new(Watcher { wake: Arc::clone(wake), is_caught_up: AtomicBool::new(false) })
    }

    /// Returns whether the reader has reached the end of the partition, and nothing has changed since.
    pub(super) fn is_caught_up(&self) -> bool {
        self.is_caught_up.load(Ordering::Acquire)
    }

    /// The caller must hold the view's lock, or it could miss a change.
    pub(super) fn set_caught_up(&self, is_caught_up: bool) {
        self.is_caught_up.store(is_caught_up, Ordering::Release);
    }

    fn notify(&self) {
        self.set_caught_up(false);
        self.wake.notify_one();
    }
}

impl View {
    pub(super) fn new(meta: Meta) -> View {
        View { meta, ..View::default() }
    }

    /// Applies effects that have become durable and wakes the affected readers.
    pub(super) fn apply(&mut self, effects: &[Effect]) {
        for effect in effects {
            self.meta.apply(effect);
            match effect {
                Effect::Appended { partition_ref, row } => {
                    self.cache_row(partition_ref, row);
                    self.wake(&partition_ref.topic, partition_ref.partition);
                }
                Effect::Marker { partition_ref, .. } => self.wake(&partition_ref.topic, partition_ref.partition),
                Effect::Truncated { partition_ref, start, .. } => {
                    self.evict((partition_ref.topic_id, partition_ref.partition), *start);
                    self.wake(&partition_ref.topic, partition_ref.partition);
                }
                Effect::Rewritten { partition_ref, removed, .. } => {
                    if let Some(last_base) = removed.last() {
                        self.evict((partition_ref.topic_id, partition_ref.partition), last_base + 1);
                    }
                }
                Effect::TopicCreated { name, .. } | Effect::TopicAltered { name, .. } => self.wake_topic(name),
                Effect::TopicDeleted { name, id } => {
                    let partitions: Vec<_> =
                        self.recent.keys().filter(|(topic_id, _)| topic_id == id).copied().collect();
                    partitions.into_iter().for_each(|key| self.evict(key, i64::MAX));
                    self.wake_topic(name);
                }
                Effect::TopicPurged { .. }
                | Effect::PartitionAddedToTransaction { .. }
                | Effect::OffsetsAddedToTransaction { .. }
                | Effect::TransactionEnded { .. }
                | Effect::EpochBumped { .. }
                | Effect::OffsetsCommitted { .. }
                | Effect::OffsetsDeleted { .. } => {}
            }
        }
        while self.recent_bytes > RECENT_BYTES
            && let Some((key, base)) = self.eviction_queue.pop_front()
        {
            self.evict(key, base + 1);
        }
        if self.eviction_queue.len() > 2 * self.recent_row_count + EVICTION_QUEUE_SLACK {
            let recent = &self.recent;
            let is_cached = |rows: &VecDeque<Row>, base: i64| rows.binary_search_by_key(&base, |row| row.base).is_ok();
            self.eviction_queue.retain(|(key, base)| recent.get(key).is_some_and(|rows| is_cached(rows, *base)));
        }
    }

    fn cache_row(&mut self, partition_ref: &PartitionRef, row: &Row) {
        let key = (partition_ref.topic_id, partition_ref.partition);
        self.recent.entry(key).or_default().push_back(row.clone());
        self.eviction_queue.push_back((key, row.base));
        self.recent_bytes += row.bytes.len();
        self.recent_row_count += 1;
    }

    /// Evicts cached rows whose base offset is below `before`.
    fn evict(&mut self, key: (u64, i32), before: i64) {
        let Some(rows) = self.recent.get_mut(&key) else { return };
        while let Some(row) = rows.pop_front_if(|row| row.base < before) {
            self.recent_bytes -= row.bytes.len();
            self.recent_row_count -= 1;
        }
        if rows.is_empty() {
            self.recent.remove(&key);
        }
    }

    /// Returns the cached rows starting with the one that contains `position`, or `None` if they must be read from the
    /// store.
    pub(super) fn cached_rows_from(
        &self,
        topic_id: u64,
        partition: i32,
        position: i64,
    ) -> Option<impl Iterator<Item = &Row>> {
        let rows = self.recent.get(&(topic_id, partition))?;
        rows.front().filter(|row| row.base <= position)?;
        let from = rows.partition_point(|row| row.next_offset() <= position);
        Some(rows.range(from..))
    }

    #[cfg(test)]
    pub(super) fn eviction_queue_len(&self) -> usize {
        self.eviction_queue.len()
    }

    /// Notifies `watcher` of every change to the partition until `unwatch` is called.
    pub(super) fn watch(&mut self, partition: &TopicPartition, watcher: &Arc<Watcher>) {
        let watchers = self.watchers.entry(Arc::clone(&partition.topic)).or_default();
        watchers.entry(partition.partition).or_default().push(Arc::clone(watcher));
    }

    pub(super) fn unwatch(&mut self, partition: &TopicPartition, watcher: &Arc<Watcher>) {
        let Some(topic) = self.watchers.get_mut(&partition.topic) else { return };
        if let Some(watchers) = topic.get_mut(&partition.partition) {
            watchers.retain(|other| !Arc::ptr_eq(other, watcher));
            if watchers.is_empty() {
                topic.remove(&partition.partition);
            }
        }
        if topic.is_empty() {
            self.watchers.remove(&partition.topic);
        }
    }

    #[cfg(test)]
    pub(super) fn watcher_count(&self) -> usize {
        self.watchers.values().flat_map(HashMap::values).map(Vec::len).sum()
    }

    fn wake(&self, topic: &str, partition: i32) {
        let watchers = self.watchers.get(topic).and_then(|watchers| watchers.get(&partition));
        watchers.into_iter().flatten().for_each(|watcher| watcher.notify());
    }

    fn wake_topic(&self, topic: &str) {
        let watchers = self.watchers.get(topic).into_iter().flat_map(HashMap::values);
        watchers.flatten().for_each(|watcher| watcher.notify());
    }
}
