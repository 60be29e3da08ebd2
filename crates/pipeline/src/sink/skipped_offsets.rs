//! Remembers the records that a sink has skipped, for as long as they may be read again. That happens after a failed
//! flush, or when a failed task instance is replaced. Remembered records are not processed again, so each appears in
//! the dead letter queue only once.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::TopicPartition;
use connect_api::sink::Offsets;

use connect_backend::ReadBatch;

/// The maximum number of conversion failures remembered per partition. A record beyond this limit produces another dead
/// letter each time it is redelivered.
const CONVERSION_FAILURES_MAX: usize = 1000;

/// The offsets of skipped records, by partition.
#[derive(Debug, Default)]
pub(super) struct SkippedOffsets(BTreeMap<TopicPartition, BTreeSet<i64>>);

impl SkippedOffsets {
    /// Remembers a record that made `put` fail. There is no limit, because a forgotten record would fail every
    /// replacement task.
    pub(super) fn add_put_failure(&mut self, partition: &TopicPartition, offset: i64) {
        self.0.entry(partition.clone()).or_default().insert(offset);
    }

    /// Remembers a record that failed in a converter or transformation.
    pub(super) fn add_conversion_failure(&mut self, partition: &TopicPartition, offset: i64) {
        if self.0.get(partition).is_none_or(|offsets| offsets.len() < CONVERSION_FAILURES_MAX) {
            self.add_put_failure(partition, offset);
        }
    }

    /// Removes skipped records from a batch. Forgets entries before the committed offsets, because those records are
    /// redelivered only after a deliberate rewind.
    pub(super) fn filter_batch(&mut self, read: &mut ReadBatch, committed: &Offsets) {
        self.0.retain(|partition, offsets| {
            *offsets = committed.get(partition).map(|next| offsets.split_off(next)).unwrap_or_default();
            !offsets.is_empty()
        });
        if self.0.is_empty() {
            return;
        }
        let ReadBatch { partitions, records, .. } = read;
        let skipped_by_partition: Vec<_> = partitions.iter().map(|partition| self.0.get(partition)).collect();
        records.retain(|record| {
            skipped_by_partition[record.partition_index as usize]
                .is_none_or(|offsets| !offsets.contains(&record.offset))
        });
    }

    /// Forgets partitions that were closed or repositioned.
    pub(super) fn forget(&mut self, gone: &[TopicPartition]) {
        self.0.retain(|partition, _| !gone.contains(partition));
    }
}

#[cfg(test)]
mod tests {
    use connect_api::TimestampType;
    use connect_backend::ConsumerRecord;

    use super::*;

    fn topic_partition(partition: i32) -> TopicPartition {
        TopicPartition::new("t", partition)
    }

    /// Filters the first `count` records of both partitions and returns the remaining offsets.
    fn remaining_offsets(skipped: &mut SkippedOffsets, count: i64, committed: [i64; 2]) -> [Vec<i64>; 2] {
        let record = |partition_index, offset| ConsumerRecord {
            partition_index,
            offset,
            timestamp: -1,
            timestamp_type: TimestampType::NoTimestamp,
            key: None,
            value: None,
            headers: Vec::new(),
        };
        let records = [0, 1]
            .into_iter()
            .flat_map(|partition_index| (0..count).map(move |offset| record(partition_index, offset)));
        let mut read = ReadBatch {
            partitions: vec![topic_partition(0), topic_partition(1)],
            records: records.collect(),
            ..ReadBatch::default()
        };
        skipped.filter_batch(
            &mut read,
            &Offsets::from([(topic_partition(0), committed[0]), (topic_partition(1), committed[1])]),
        );
        [0, 1].map(|partition_index| {
            read.records
                .iter()
                .filter(|record| record.partition_index == partition_index)
                .map(|record| record.offset)
                .collect()
        })
    }

    #[test]
    fn record_stays_skipped_until_a_later_offset_is_committed() {
        let mut skipped = SkippedOffsets::default();
        skipped.add_put_failure(&topic_partition(0), 2);
        skipped.add_conversion_failure(&topic_partition(1), 0);
        skipped.add_conversion_failure(&topic_partition(1), 1);
        assert_eq!(remaining_offsets(&mut skipped, 4, [2, 0]), [vec![0, 1, 3], vec![2, 3]]);
        // An operator has moved the offset back to reprocess the record.
        assert_eq!(remaining_offsets(&mut skipped, 3, [3, 1]), [vec![0, 1, 2], vec![0, 2]]);
        skipped.forget(&[topic_partition(1)]);
        assert_eq!(remaining_offsets(&mut skipped, 2, [0, 0]), [[0, 1], [0, 1]]);
    }

    #[test]
    fn remembered_conversion_failures_are_bounded() {
        let (mut skipped, limit) = (SkippedOffsets::default(), CONVERSION_FAILURES_MAX as i64);
        (0..=limit).for_each(|offset| skipped.add_conversion_failure(&topic_partition(0), offset));
        skipped.add_put_failure(&topic_partition(0), limit + 1);
        assert_eq!(remaining_offsets(&mut skipped, limit + 2, [0, 0])[0], [limit]);
    }
}
