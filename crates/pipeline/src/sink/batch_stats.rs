//! Computes the size and offsets of a batch that a sink has fetched.

use std::collections::BTreeMap;
use std::time::Instant;

use connect_api::TopicPartition;
use connect_api::sink::Offsets;

use crate::blocks;
use connect_backend::{ReadBatch, WeightLimit};

/// For each partition, a position, and an end offset with the time at which it was read.
pub(super) type PositionsAndEnds = BTreeMap<TopicPartition, (i64, Option<(i64, Instant)>)>;

#[derive(Debug, Default)]
pub(super) struct BatchStats {
    pub(super) records: usize,
    /// Like `records`, but a block counts once for each of its rows.
    pub(super) rows: usize,
    /// The records' weight, or 0 if the batch has no such limit.
    pub(super) weight: usize,
    /// Whether the records have at least half of the weight at which the read would have ended.
    pub(super) is_heavy: bool,
    /// The total size of the keys and values.
    pub(super) bytes: usize,
    /// The offset after the last record of each partition, including records that a transformation drops.
    pub(super) offsets: Offsets,
    /// The position in each partition once the batch is put, and its end offset if the reader knows it. The position
    /// is past any transaction markers at the end of the partition, which are never put.
    pub(super) ends: PositionsAndEnds,
}

impl BatchStats {
    /// Measures a batch. `known_end` returns a partition's end offset, if known.
    pub(super) fn from_batch(read: &ReadBatch, known_end: impl Fn(&TopicPartition) -> Option<i64>) -> Self {
        let offsets = next_offsets(read);
        let now = Instant::now();
        let dated = |end: Option<i64>| end.map(|end| (end, now));
        let mut ends: PositionsAndEnds =
            offsets.iter().map(|(partition, next)| (partition.clone(), (*next, dated(known_end(partition))))).collect();
        for (partition, reached) in &read.ends {
            let position = offsets.get(partition).map_or(*reached, |next| *next.max(reached));
            ends.insert(partition.clone(), (position, dated(known_end(partition).max(Some(position)))));
        }

        let is_heavy = read.limit.as_ref().is_some_and(|limit| limit.total() >= limit.max / 2);
        BatchStats {
            records: read.count(),
            rows: blocks::rows_in_batch(read),
            weight: read.limit.as_ref().map_or(0, WeightLimit::total),
            is_heavy,
            bytes: read.size(),
            offsets,
            ends,
        }
    }

    /// Returns whether the read returned nothing, or all of its partitions have been removed.
    pub(super) fn is_empty(&self) -> bool {
        self.offsets.is_empty() && self.ends.is_empty()
    }

    /// Removes these partitions.
    pub(super) fn forget(&mut self, partitions: &[TopicPartition]) {
        self.offsets.retain(|partition, _| !partitions.contains(partition));
        self.ends.retain(|partition, _| !partitions.contains(partition));
    }
}

/// Returns the offset after the last record of each partition.
fn next_offsets(read: &ReadBatch) -> Offsets {
    // Consecutive records usually belong to the same partition.
    let runs = read.records.chunk_by(|one, next| one.partition_index == next.partition_index);
    let unpacked = runs.filter_map(<[_]>::last).map(|record| (read.partition(record), record.offset));
    let packed = read.packed.iter().map(|run| (&run.partition, *run.offsets.end()));
    unpacked.chain(packed).map(|(partition, last)| (partition.clone(), last + 1)).collect()
}
