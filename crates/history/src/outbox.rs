//! Queues the records that have not been stored in the history topic yet.

use std::collections::VecDeque;

use bytes::Bytes;
use tokio::time::Instant;

use crate::Entry;

/// The memory for queued records. Beyond it, the oldest ones are dropped.
const QUEUED_BYTES_MAX: usize = 8 << 20;

/// The approximate memory that a queued record takes in addition to its value.
const RECORD_OVERHEAD_BYTES: usize = 100;

/// The maximum size of an append that consists of several records.
pub(crate) const BATCH_BYTES_MAX: usize = 256 << 10;

struct QueuedRecord {
    id: u64,
    value: Bytes,
    queued_at: Instant,
}

/// The queued records, in the order of their ids.
#[derive(Default)]
pub(crate) struct Outbox {
    records: VecDeque<QueuedRecord>,
    bytes: usize,
    /// The number of records that have been dropped because the queue was full.
    pub dropped: u64,
    /// Why the last attempt to create or write the topic failed, if it did.
    pub problem: Option<String>,
    /// The number of attempts that have failed so far.
    pub failed_attempts: u64,
}

impl Outbox {
    pub fn push(&mut self, id: u64, value: Bytes, queued_at: Instant) {
        self.bytes += value.len() + RECORD_OVERHEAD_BYTES;
        self.records.push_back(QueuedRecord { id, value, queued_at });
        while self.bytes > QUEUED_BYTES_MAX {
            self.pop();
            self.dropped += 1;
        }
    }

    fn pop(&mut self) {
        self.bytes -= self.records.pop_front().map_or(0, |record| record.value.len() + RECORD_OVERHEAD_BYTES);
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub fn last_id(&self) -> Option<u64> {
        self.records.back().map(|record| record.id)
    }

    pub fn oldest_queued_at(&self) -> Option<Instant> {
        self.records.front().map(|record| record.queued_at)
    }

    /// Returns whether this record or an earlier one is still queued.
    pub fn is_pending(&self, id: u64) -> bool {
        self.records.front().is_some_and(|oldest| oldest.id <= id)
    }

    /// Returns the ids and values of all records.
    pub fn records(&self) -> impl Iterator<Item = (u64, Bytes)> {
        self.records.iter().map(|record| (record.id, record.value.clone()))
    }

    /// Returns the oldest records, up to `max_bytes` but at least one.
    pub fn batch(&self, max_bytes: usize) -> Vec<(u64, Bytes)> {
        let mut bytes = 0;
        let fits = |(index, (_, value)): &(usize, (u64, Bytes))| {
            bytes += value.len() + RECORD_OVERHEAD_BYTES;
            *index == 0 || bytes <= max_bytes
        };
        self.records().enumerate().take_while(fits).map(|(_, record)| record).collect()
    }

    /// Removes the records up to and including this one.
    pub fn remove_through(&mut self, id: u64) {
        while self.is_pending(id) {
            self.pop();
        }
    }

    /// Drops a configuration from the oldest record, if it has this id. Returns whether that was possible.
    pub fn shrink(&mut self, id: u64) -> bool {
        let Some(record) = self.records.front_mut().filter(|record| record.id == id) else { return false };
        let Some(mut entry) = Entry::decode(&record.value) else { return false };
        let has_shrunk = entry.shrink();
        self.bytes -= record.value.len();
        record.value = entry.encode();
        self.bytes += record.value.len();
        has_shrunk
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_drops_and_counts_its_oldest_records() {
        let (mut outbox, value) = (Outbox::default(), Bytes::from(vec![0; QUEUED_BYTES_MAX / 3]));
        (1..=5).for_each(|id| outbox.push(id, value.clone(), Instant::now()));
        let ids = |batch: Vec<(u64, Bytes)>| batch.into_iter().map(|(id, _)| id).collect::<Vec<_>>();
        assert_eq!((outbox.dropped, ids(outbox.batch(usize::MAX)), ids(outbox.batch(0))), (3, vec![4, 5], vec![4]));
        outbox.remove_through(5);
        assert_eq!((outbox.is_empty(), outbox.bytes), (true, 0));
    }
}
