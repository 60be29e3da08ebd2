//! Splits a polled batch at its transaction boundaries, or for a rate limit.

use std::collections::BTreeMap;

use connect_api::{SourceRecord, TransactionEnd};

use super::bad_records::BadRecords;
use crate::blocks;

/// The unsent part of a batch returned by `poll`.
#[derive(Debug, Default)]
pub struct PolledBatch {
    records: Vec<SourceRecord>,
    /// Transaction boundaries. The key is the number of records that precede the boundary in the original batch.
    ends: BTreeMap<usize, TransactionEnd>,
    /// By index in `records`.
    bad: BadRecords,
    /// The number of records already removed from the original batch.
    taken: usize,
}

impl PolledBatch {
    /// Creates a batch. No key in `ends` may exceed the number of records.
    pub fn new(records: Vec<SourceRecord>, ends: BTreeMap<usize, TransactionEnd>, bad: BadRecords) -> Self {
        PolledBatch { records, ends, bad, taken: 0 }
    }

    /// Returns whether no records and no transaction boundaries remain.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.ends.is_empty()
    }

    pub fn has_records(&self) -> bool {
        !self.records.is_empty()
    }

    pub fn record_count(&self) -> usize {
        self.records.len()
    }

    /// Returns the number of leading records that it takes to reach `rows` rows, or of all records.
    fn count_for_rows(&self, rows: usize) -> usize {
        if rows == usize::MAX {
            return self.records.len();
        }

        let mut total = 0;
        let last = self.records.iter().position(|source| {
            total += blocks::rows_in_record(&source.record);
            total >= rows
        });
        last.map_or(self.records.len(), |index| index + 1)
    }

    /// Removes and returns the records up to the next boundary, together with their errors, and with that boundary if
    /// they reach it. Stops earlier, after the record that reaches `max` rows.
    pub fn next_part(&mut self, max: usize) -> (Vec<SourceRecord>, BadRecords, Option<TransactionEnd>) {
        let available = self.ends.keys().next().map_or(self.records.len(), |boundary| boundary - self.taken);
        let count = available.min(self.count_for_rows(max));
        self.taken += count;

        let records = match count == self.records.len() {
            true => std::mem::take(&mut self.records),
            false => self.records.drain(..count).collect(),
        };

        let mut bad = std::mem::take(&mut self.bad);
        self.bad = bad.split_off(&count).into_iter().map(|(index, error)| (index - count, error)).collect();

        (records, bad, self.ends.remove(&self.taken))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use connect_api::{ConnectError, Record, SchemaAndValue};

    use super::*;

    fn polled(records: i64, ends: impl IntoIterator<Item = (usize, TransactionEnd)>) -> PolledBatch {
        let numbered = |number| SourceRecord {
            source_partition: Arc::default(),
            source_offset: Arc::default(),
            record: Record { timestamp: Some(number), ..Record::new("t", SchemaAndValue::NULL) },
        };
        PolledBatch::new((0..records).map(numbered).collect(), ends.into_iter().collect(), BadRecords::new())
    }

    #[test]
    fn part_ends_with_the_block_that_reaches_its_rows() {
        let mut polled = polled(5, []);
        polled.records[1].record = blocks::testing::polled(blocks::testing::block_of(10, 0));

        assert_eq!([5, 2, 2].map(|rows| polled.next_part(rows).0.len()), [2, 2, 1]);
    }

    #[test]
    fn errors_stay_with_their_records() {
        let mut polled = polled(5, [(2, TransactionEnd::Commit), (3, TransactionEnd::Commit)]);
        polled.bad = [1, 2, 4].map(|index| (index, ConnectError::data("bad"))).into();

        for expected in [1, 2, 4] {
            let (records, bad, _) = polled.next_part(usize::MAX);

            assert_eq!(Vec::from_iter(bad.keys().map(|index| records[*index].timestamp)), [Some(expected)]);
        }
    }

    #[test]
    fn batch_is_split_at_transaction_boundaries() {
        use TransactionEnd::{Abort, Commit};
        let mut parts = Vec::new();
        for mut polled in [polled(4, [(0, Abort), (1, Commit), (3, Abort)]), polled(2, []), polled(0, [(0, Commit)])] {
            while !polled.is_empty() {
                let (records, _, end) = polled.next_part(usize::MAX);
                parts.push((records.iter().filter_map(|record| record.timestamp).collect::<Vec<_>>(), end));
            }
        }
        let first_batch_parts =
            [(vec![], Some(Abort)), (vec![0], Some(Commit)), (vec![1, 2], Some(Abort)), (vec![3], None)];
        assert_eq!(parts[..4], first_batch_parts);
        assert_eq!(parts[4..], [(vec![0, 1], None), (vec![], Some(Commit))]);
    }
}
