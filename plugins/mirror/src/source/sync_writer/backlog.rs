//! Holds the offset syncs that wait for the producer, in order and in bounded memory.

use std::collections::{BTreeMap, VecDeque};

use crate::formats::SyncRecord;

/// The number of records at which the backlog is thinned out, in addition to those per partition.
const RECORDS_MAX: usize = 10_000;
const RECORDS_PER_PARTITION: usize = 16;

/// A partition's index and one of its records.
pub type Queued = (usize, SyncRecord);

pub struct Backlog {
    pub records: VecDeque<Queued>,
    /// For each partition, the sequence number of its last record that was stored.
    confirmed: Vec<Option<u64>>,
}

impl Backlog {
    pub fn new(partitions: usize) -> Backlog {
        Backlog { records: VecDeque::new(), confirmed: vec![None; partitions] }
    }

    pub fn extend(&mut self, records: impl Iterator<Item = Queued>) {
        self.records.extend(records);

        while self.records.len() > RECORDS_MAX + RECORDS_PER_PARTITION * self.confirmed.len() {
            self.thin_out();
        }
    }

    /// Drops every other record of each partition, but neither its first nor its last three, which may be of different
    /// kinds. Older records are thinned out more often, so the selection is densest near the end.
    fn thin_out(&mut self) {
        let mut counts = vec![0_usize; self.confirmed.len()];
        self.records.iter().for_each(|(partition, _)| counts[*partition] += 1);

        let mut seen = vec![0_usize; counts.len()];
        self.records.retain(|(partition, _)| {
            let rank = seen[*partition];
            seen[*partition] += 1;

            rank.is_multiple_of(2) || rank + 3 >= counts[*partition]
        });
    }

    pub fn confirm(&mut self, partition: usize, sequence: u64) {
        self.confirmed[partition] = Some(sequence);
    }

    /// Call this when the sequence numbers start over.
    pub fn forget_confirmations(&mut self) {
        self.confirmed.fill(None);
    }

    /// Queues failed records again, unless a later one of their partition was stored. Readers would take that order
    /// for a recreated remote topic.
    pub fn put_back(&mut self, failed: BTreeMap<u64, Queued>) {
        for (sequence, queued) in failed.into_iter().rev() {
            if self.confirmed[queued.0] < Some(sequence) {
                self.records.push_front(queued);
            }
        }
    }
}
