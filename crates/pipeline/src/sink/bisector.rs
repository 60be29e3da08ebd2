//! Finds the records that make `put` fail permanently, by bisection. This is a pure data structure.
//!
//! The records of a failed `put` are suspects. The next `put` receives half of them, and so on until a single record
//! fails, which identifies it as bad. Batches then grow again, starting from one record. One bad record in 500 costs
//! nine failures, and a batch never needs more than two calls per record, however many are bad.
//!
//! Records may be redelivered in different batches during the search, because a replacement task receives everything
//! that its predecessor did not make durable. Suspects are therefore identified by partition and offset.

use std::collections::BTreeSet;

use connect_api::{SinkRecord, TopicPartition};

/// After a bad record is found, the batch size limit doubles with each successful `put`. When it reaches this value,
/// the search ends and the limit is removed.
const UNLIMITED_THRESHOLD: usize = 1 << 16;

/// What a failed `put` implies about its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BisectOutcome {
    /// One of the records may be bad, so the search continues.
    Continue,
    /// The only record in the batch is bad.
    BadRecord,
    /// The records are not the cause: the batch was empty, or too many records in a row have failed.
    NotRecordFault,
}

/// The state of the search for bad records.
#[derive(Debug, Default)]
pub(super) struct BadRecordBisector {
    suspect_positions: BTreeSet<(TopicPartition, i64)>,
    /// The maximum number of records in the next `put`. `None` if no search is active.
    batch_limit: Option<usize>,
    /// The number of consecutive bad records.
    consecutive: u32,
}

fn position_of(record: &SinkRecord) -> (TopicPartition, i64) {
    (record.original.clone(), record.original_offset)
}

impl BadRecordBisector {
    pub(super) fn is_searching(&self) -> bool {
        self.batch_limit.is_some()
    }

    /// Returns how many leading records the next `put` receives.
    pub(super) fn next_batch_len(&self, records: &[SinkRecord]) -> usize {
        let Some(batch_limit) = self.batch_limit else { return records.len() };
        let is_suspect = |record: &SinkRecord| self.suspect_positions.contains(&position_of(record));
        let leading_non_suspects = match self.suspect_positions.is_empty() {
            true => 0,
            false => records.iter().take_while(|record| !is_suspect(record)).count(),
        };
        if leading_non_suspects > 0 { leading_non_suspects } else { batch_limit.min(records.len()) }
    }

    /// Records that `put` accepted these records.
    pub(super) fn on_success(&mut self, records: &[SinkRecord]) {
        if records.is_empty() {
            return;
        }
        self.consecutive = 0;
        let Some(batch_limit) = self.batch_limit else { return };
        if self.suspect_positions.is_empty() {
            self.batch_limit =
                Some(batch_limit.saturating_mul(2)).filter(|batch_limit| *batch_limit < UNLIMITED_THRESHOLD);
            return;
        }
        for record in records {
            self.suspect_positions.remove(&position_of(record));
        }
        // If no suspect is left, all of them have succeeded and the search ends.
        self.batch_limit = (!self.suspect_positions.is_empty()).then(|| (self.suspect_positions.len() / 2).max(1));
    }

    /// Records that `put` failed permanently with these records. At most `max_consecutive_skips` bad records may occur
    /// in a row.
    pub(super) fn on_failure(&mut self, records: &[SinkRecord], max_consecutive_skips: u32) -> BisectOutcome {
        match records {
            [] => BisectOutcome::NotRecordFault,
            [_] if self.consecutive >= max_consecutive_skips => BisectOutcome::NotRecordFault,
            [_] => {
                self.consecutive += 1;
                self.suspect_positions.clear();
                self.batch_limit = Some(1);
                BisectOutcome::BadRecord
            }
            records => {
                self.suspect_positions = records.iter().map(position_of).collect();
                self.batch_limit = Some(records.len() / 2);
                BisectOutcome::Continue
            }
        }
    }

    /// Drops the suspects of partitions that were closed or repositioned.
    pub(super) fn forget(&mut self, partitions: &[TopicPartition]) {
        self.suspect_positions.retain(|(partition, _)| !partitions.contains(partition));
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::sink_records;
    use proptest::prelude::*;

    use super::*;

    const UNLIMITED: u32 = u32::MAX;

    fn partition() -> TopicPartition {
        TopicPartition::new("t", 0)
    }

    /// Returns `count` records starting at offset 0.
    fn batch(count: usize) -> Vec<SinkRecord> {
        sink_records(&partition(), 0, (0..count).map(|_| "v"))
    }

    /// Simulates putting a batch with bad records at these offsets. Returns the offsets found, the number of calls and
    /// the number of failed calls.
    fn search(count: usize, bad: &BTreeSet<i64>) -> (BTreeSet<i64>, usize, usize) {
        let (mut bisector, mut records) = (BadRecordBisector::default(), batch(count));
        let (mut found, mut calls, mut failures) = (BTreeSet::new(), 0, 0);
        while !records.is_empty() {
            let next = bisector.next_batch_len(&records);
            calls += 1;
            if !records[..next].iter().any(|record| bad.contains(&record.original_offset)) {
                bisector.on_success(&records[..next]);
                records.drain(..next);
                continue;
            }
            failures += 1;
            match bisector.on_failure(&records[..next], UNLIMITED) {
                BisectOutcome::Continue => {}
                BisectOutcome::BadRecord => _ = found.insert(records.remove(0).original_offset),
                BisectOutcome::NotRecordFault => panic!("unexpected outcome for a non-empty batch without a limit"),
            }
        }
        (found, calls, failures)
    }

    #[test]
    fn finds_one_bad_record_by_bisection() {
        for bad in [0, 1, 250, 498, 499] {
            let (found, calls, failures) = search(500, &BTreeSet::from([bad]));
            assert_eq!(found, BTreeSet::from([bad]));
            assert!(failures <= 9 && calls <= 20, "bad offset {bad}: {failures} failures in {calls} calls");
        }
    }

    proptest! {
        /// Includes cases in which most records are bad.
        #[test]
        fn finds_exactly_the_bad_records(bad in prop::collection::btree_set(0..100i64, 0..100)) {
            let (found, calls, _) = search(100, &bad);
            prop_assert_eq!(found, bad);
            prop_assert!(calls <= 200, "{} calls", calls);
        }
    }

    #[test]
    fn too_many_consecutive_failures_are_not_blamed_on_records() {
        let (mut bisector, records) = (BadRecordBisector::default(), batch(3));
        assert_eq!(bisector.on_failure(&[], 2), BisectOutcome::NotRecordFault);
        let mut fail = |at: usize| bisector.on_failure(&records[at..=at], 2);
        assert_eq!(
            [fail(0), fail(1), fail(2)],
            [BisectOutcome::BadRecord, BisectOutcome::BadRecord, BisectOutcome::NotRecordFault]
        );
        bisector.on_success(&[]);
        assert_eq!(
            bisector.on_failure(&records[2..], 2),
            BisectOutcome::NotRecordFault,
            "an empty put does not reset the count"
        );
        bisector.on_success(&records[..1]);
        assert_eq!(bisector.on_failure(&records[2..], 2), BisectOutcome::BadRecord);
    }

    /// A task that rarely makes records durable receives the earlier records again after each failure.
    #[test]
    fn suspects_are_recognized_among_redelivered_records() {
        let (mut bisector, records) = (BadRecordBisector::default(), batch(20));
        assert_eq!(bisector.on_failure(&records[12..16], UNLIMITED), BisectOutcome::Continue);
        assert_eq!(bisector.next_batch_len(&records), 12);
        bisector.on_success(&records[..12]);
        assert_eq!(bisector.next_batch_len(&records[12..]), 2);
        bisector.on_success(&records[12..14]);
        assert_eq!((bisector.next_batch_len(&records), bisector.next_batch_len(&records[14..])), (14, 1));
        assert_eq!(bisector.on_failure(&records[14..15], UNLIMITED), BisectOutcome::BadRecord);
    }

    #[test]
    fn search_ends_when_its_partition_is_closed() {
        let (mut bisector, records) = (BadRecordBisector::default(), batch(500));
        assert_eq!(bisector.on_failure(&records[..4], UNLIMITED), BisectOutcome::Continue);
        bisector.forget(&[partition()]);
        for _ in 0..20 {
            let next = bisector.next_batch_len(&records[4..]);
            bisector.on_success(&records[4..4 + next]);
        }
        assert!(!bisector.is_searching());
    }
}
