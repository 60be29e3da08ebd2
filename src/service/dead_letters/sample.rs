//! Counts the records of a queue at a bounded cost. Offsets alone do not give the count, because connectors can share a
//! queue and transaction markers have offsets too. A short queue is read in full. For a long one, the count is
//! extrapolated from a sample of its newest records.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::service::reading::{self, OffsetRange};
use connect_backend::{BackendError, ConsumerRecord, RecordReader, TopicPartition};

/// The number of offsets that a request reads at most.
pub(super) const SAMPLE_OFFSETS_MAX: i64 = 100_000;

/// How long reading may take once the first record has arrived.
const SAMPLE_TIME_MAX: Duration = Duration::from_secs(5);

/// The range of each partition that was read.
#[derive(Default)]
pub(super) struct Sample(BTreeMap<TopicPartition, (i64, i64)>);

/// A number of records, which is extrapolated unless it is exact.
pub(super) struct Total {
    pub records: u64,
    pub is_exact: bool,
}

/// Passes the newest records of `ranges` to `visit`, covering at most `offsets_max` offsets.
pub(super) async fn read(
    reader: &mut dyn RecordReader,
    ranges: &[OffsetRange],
    offsets_max: i64,
    visit: impl FnMut(&TopicPartition, &ConsumerRecord) + Send,
) -> Result<Sample, BackendError> {
    read_windows(reader, newest(ranges, offsets_max), visit).await
}

/// Like [`read`], for the oldest records.
pub(super) async fn read_oldest(
    reader: &mut dyn RecordReader,
    ranges: &[OffsetRange],
    offsets_max: i64,
    visit: impl FnMut(&TopicPartition, &ConsumerRecord) + Send,
) -> Result<Sample, BackendError> {
    let move_to_start = |(window, range): (OffsetRange, &OffsetRange)| OffsetRange {
        from: range.from,
        to: range.from + (window.to - window.from),
        ..window
    };

    read_windows(reader, newest(ranges, offsets_max).into_iter().zip(ranges).map(move_to_start).collect(), visit).await
}

async fn read_windows(
    reader: &mut dyn RecordReader,
    windows: Vec<OffsetRange>,
    mut visit: impl FnMut(&TopicPartition, &ConsumerRecord) + Send,
) -> Result<Sample, BackendError> {
    let mut read: BTreeMap<_, _> = windows.iter().map(|it| (it.partition.clone(), (it.from, it.from))).collect();
    let (mut started_at, mut is_cut_short) = (None, false);
    let visit = |partition: &TopicPartition, record: &ConsumerRecord| -> Result<bool, BackendError> {
        visit(partition, record);
        if let Some((_, reached)) = read.get_mut(partition) {
            *reached = record.offset + 1;
        }
        is_cut_short = started_at.get_or_insert_with(Instant::now).elapsed() > SAMPLE_TIME_MAX;
        Ok(!is_cut_short)
    };
    reading::read(reader, &windows, visit).await?;
    if !is_cut_short {
        read = windows.into_iter().map(|window| (window.partition, (window.from, window.to))).collect();
    }
    Ok(Sample(read))
}

/// Shortens the ranges proportionally, so that they have about `offsets_max` offsets together.
fn newest(ranges: &[OffsetRange], offsets_max: i64) -> Vec<OffsetRange> {
    let total: i64 = ranges.iter().map(|range| (range.to - range.from).max(0)).sum();
    let share = (offsets_max as f64 / total.max(1) as f64).min(1.0);
    let shorten = |range: &OffsetRange| {
        range.clone().starting_at(range.to - ((range.to - range.from).max(0) as f64 * share).ceil() as i64)
    };
    ranges.iter().map(shorten).collect()
}

/// Counts the records within a set of ranges.
pub(super) struct Counter(BTreeMap<TopicPartition, (OffsetRange, u64)>);

impl Counter {
    pub(super) fn new(ranges: &[OffsetRange]) -> Counter {
        Counter(ranges.iter().map(|range| (range.partition.clone(), (range.clone(), 0))).collect())
    }

    /// Counts a record if it is within the ranges, and returns whether it is.
    pub(super) fn add(&mut self, partition: &TopicPartition, offset: i64) -> bool {
        let counted = self.0.get_mut(partition).filter(|(range, _)| (range.from..range.to).contains(&offset));
        counted.map(|(_, found)| *found += 1).is_some()
    }

    /// Returns the count for the whole ranges. Where nothing was read, every offset counts.
    pub(super) fn total(&self, sample: &Sample) -> u64 {
        let extrapolate = |(range, found): &(OffsetRange, u64)| match sample.coverage(range) {
            (length, 0) => length,
            (length, covered) => (u128::from(*found) * u128::from(length) / u128::from(covered)) as u64,
        };
        self.0.values().map(extrapolate).sum()
    }

    pub(super) fn is_exact(&self, sample: &Sample) -> bool {
        self.0.values().map(|(range, _)| sample.coverage(range)).all(|(length, covered)| length == covered)
    }
}

impl Sample {
    /// Returns the number of offsets in `range`, and how many of them were read.
    fn coverage(&self, range: &OffsetRange) -> (u64, u64) {
        let (from, to) = self.0.get(&range.partition).copied().unwrap_or_default();
        let length = |from: i64, to: i64| u64::try_from(to.saturating_sub(from)).unwrap_or(0);
        (length(range.from, range.to), length(from.max(range.from), to.min(range.to)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(partition: i32, from: i64, to: i64) -> OffsetRange {
        OffsetRange { partition: TopicPartition::new("dlq", partition), from, to }
    }

    #[test]
    fn short_queue_is_counted_and_long_one_is_extrapolated() {
        let ranges = [range(0, 100, 400), range(1, 0, 100), range(2, 7, 7)];
        assert_eq!(newest(&ranges, 400), ranges);
        let windows = newest(&ranges, 100);
        assert_eq!(windows, [range(0, 325, 400), range(1, 75, 100), range(2, 7, 7)]);

        let (mut all, mut recent) = (Counter::new(&ranges), Counter::new(&[range(0, 390, 400)]));
        // Every fifth record belongs to the connector.
        for OffsetRange { partition, from, to } in &windows {
            for offset in (*from..*to).step_by(5) {
                assert!(all.add(partition, offset));
                recent.add(partition, offset);
            }
        }
        let sample = Sample(windows.into_iter().map(|it| (it.partition, (it.from, it.to))).collect());
        assert_eq!((all.total(&sample), all.is_exact(&sample)), (80, false));
        assert_eq!((recent.total(&sample), recent.is_exact(&sample)), (2, true));
    }
}
