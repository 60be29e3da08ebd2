//! Works out how long the oldest unwritten record of a partition has been waiting.
//!
//! The record's timestamp is the main source. Producers choose it, so it may be missing, in the future, or the time of
//! an event long ago. The worker therefore also notes when it saw which end offset. Records below that offset existed
//! at that time and the others did not, which bounds the age on both sides. The upper bound also saves reading any
//! record for a sink that keeps up.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A record that is known to be younger than this is not read for its timestamp.
const RECENT: Duration = Duration::from_secs(2);

/// The present time on the monotonic clock and on the wall clock.
#[derive(Debug, Clone, Copy)]
pub(super) struct Clocks {
    pub(super) instant: Instant,
    pub(super) since_epoch: Duration,
}

impl Clocks {
    pub(super) fn now() -> Self {
        Clocks {
            instant: Instant::now(),
            since_epoch: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
        }
    }
}

/// The result of reading a partition from a sink's first unwritten offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OldestRecord {
    /// The offset at which reading started.
    pub from: i64,
    /// The offset of the first record, or of the end if there was none. The offsets in between hold nothing that the
    /// sink would receive: transaction markers, or aborted or deleted records.
    pub offset: i64,
    /// The record's timestamp in milliseconds since the Unix epoch, negative if it has none. `None` if no record was
    /// found.
    pub timestamp: Option<i64>,
}

/// An end offset, and when it was seen.
#[derive(Debug, Clone, Copy)]
struct SeenEnd {
    offset: i64,
    at: Instant,
}

/// What is known about the age of one partition's records. In all methods, `from` is the first unwritten offset.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct RecordAge {
    /// The latest end that the sink has reached.
    reached: Option<SeenEnd>,
    /// The earliest end that the sink had not reached yet.
    ahead: Option<SeenEnd>,
    oldest: Option<OldestRecord>,
}

impl RecordAge {
    pub(super) fn observe_end(&mut self, from: i64, end: i64, at: Instant) {
        let (from, seen) = (self.skip_gap(from), SeenEnd { offset: end, at });
        if let Some(ahead) = self.ahead.take_if(|ahead| ahead.offset <= from) {
            self.reached = Some(ahead);
        }
        if end <= from {
            self.reached = Some(seen);
        } else if self.ahead.is_none() {
            self.ahead = Some(seen);
        }
    }

    /// Starts over if the log has become shorter, because it was truncated or its topic was recreated.
    pub(super) fn forget_beyond(&mut self, end: i64) {
        if self.oldest.is_some_and(|oldest| oldest.from > end) {
            *self = RecordAge::default();
        }
        self.ahead.take_if(|ahead| ahead.offset > end);
        self.reached.take_if(|reached| reached.offset > end);
    }

    pub(super) fn set_oldest(&mut self, oldest: OldestRecord) {
        self.oldest = Some(oldest);
    }

    pub(super) fn oldest(&self) -> Option<OldestRecord> {
        self.oldest
    }

    /// Returns whether the age is uncertain enough to justify reading the record at `from`.
    pub(super) fn needs_reading(&self, from: i64, end: i64, now: Instant) -> bool {
        let from = self.skip_gap(from);
        let is_known = self.oldest.is_some_and(|oldest| oldest.offset == from && oldest.timestamp.is_some());
        from < end && !is_known && self.at_most(from, now).is_none_or(|age| age > RECENT)
    }

    /// Returns the age of the oldest unwritten record, or `None` if nothing is known about it yet.
    pub(super) fn get(&self, from: i64, end: i64, now: Clocks) -> Option<Duration> {
        let from = self.skip_gap(from);
        if from >= end {
            return Some(Duration::ZERO);
        }
        let (at_least, at_most) = (self.at_least(from, now.instant), self.at_most(from, now.instant));
        // A running sink moves on after its record was read. That record stands in for the present one, unless the sink
        // has since reached an end that lies beyond it.
        let oldest = self.oldest.filter(|oldest| {
            oldest.offset == from || (oldest.offset < from && self.reached.is_none_or(|end| end.offset < from))
        });
        let Some(timestamp) = oldest.and_then(|oldest| u64::try_from(oldest.timestamp?).ok()) else {
            return at_least.filter(|age| *age > RECENT || at_most.is_some());
        };
        let age = now.since_epoch.saturating_sub(Duration::from_millis(timestamp));
        Some(age.min(at_most.unwrap_or(Duration::MAX)).max(at_least.unwrap_or_default()))
    }

    /// Moves `from` past offsets that are known to hold no records.
    fn skip_gap(&self, from: i64) -> i64 {
        self.oldest.filter(|oldest| (oldest.from..oldest.offset).contains(&from)).map_or(from, |oldest| oldest.offset)
    }

    /// Returns the time since the record at `from` was first seen to exist.
    fn at_least(&self, from: i64, now: Instant) -> Option<Duration> {
        self.ahead.filter(|end| from < end.offset).map(|end| now.saturating_duration_since(end.at))
    }

    /// Returns the time since the record at `from` was last seen not to exist.
    fn at_most(&self, from: i64, now: Instant) -> Option<Duration> {
        let before = [self.reached, self.ahead].into_iter().flatten().filter(|end| end.offset <= from);
        before.map(|end| now.saturating_duration_since(end.at)).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The wall clock at the start of each test, in seconds.
    const EPOCH: u64 = 1_000_000;

    struct Partition {
        age: RecordAge,
        start: Instant,
    }

    impl Partition {
        fn new() -> Self {
            Partition { age: RecordAge::default(), start: Instant::now() }
        }

        fn at(&self, second: u64) -> Clocks {
            Clocks {
                instant: self.start + Duration::from_secs(second),
                since_epoch: Duration::from_secs(EPOCH + second),
            }
        }

        /// Sees an end offset. Returns whether the oldest record has to be read.
        fn see(&mut self, second: u64, from: i64, end: i64) -> bool {
            let now = self.at(second).instant;
            self.age.forget_beyond(end);
            self.age.observe_end(from, end, now);
            self.age.needs_reading(from, end, now)
        }

        fn read(&mut self, offset: i64, written_at: i64) {
            let timestamp = Some((EPOCH as i64 + written_at) * 1000);
            self.age.set_oldest(OldestRecord { from: offset, offset, timestamp });
        }

        fn seconds(&self, second: u64, from: i64, end: i64) -> Option<u64> {
            self.age.get(from, end, self.at(second)).map(|age| age.as_secs())
        }
    }

    #[test]
    fn backlog_from_before_the_start_is_dated_by_its_timestamp_and_read_once() {
        let mut partition = Partition::new();
        assert!(partition.see(0, 5, 9));
        assert_eq!(partition.seconds(0, 5, 9), None, "an unknown age is not 0");
        partition.read(5, -3600);
        assert!(!partition.see(10, 5, 20));
        assert_eq!(partition.seconds(10, 5, 20), Some(3610));
        assert_eq!(partition.seconds(11, 7, 20), Some(3611), "the record that was read stands in for a later one");
        assert!(partition.see(20, 7, 20));
        assert_eq!(partition.seconds(30, 20, 20), Some(0));
    }

    #[test]
    fn sink_that_keeps_up_needs_no_reading() {
        let mut partition = Partition::new();
        partition.see(0, 100, 200);
        for second in 1..10 {
            let from = 100 * (second as i64 + 1);
            assert!(!partition.see(second, from, from + 100));
            assert_eq!(partition.seconds(second, from, from + 100), Some(0));
        }
    }

    #[test]
    fn new_record_after_an_idle_hour_is_not_an_hour_old() {
        let mut partition = Partition::new();
        partition.see(0, 5, 9);
        partition.read(5, -10);
        partition.see(1, 9, 9);
        assert!(partition.see(3600, 9, 10));
        assert_eq!(partition.seconds(3600, 9, 10), Some(0));
        partition.read(9, 3570);
        assert_eq!(partition.seconds(3600, 9, 10), Some(30));
    }

    #[test]
    fn implausible_timestamps_are_bounded_by_the_observed_ends() {
        let missing = -2 * EPOCH as i64;
        for (written_at, expected) in [(-86_400, 100), (86_400, 90), (missing, 90)] {
            let mut partition = Partition::new();
            partition.see(0, 5, 5);
            partition.see(10, 5, 6);
            partition.read(5, written_at);
            assert_eq!(partition.seconds(100, 5, 6), Some(expected), "{written_at}");
        }
    }

    #[test]
    fn age_grows_even_if_the_record_cannot_be_read() {
        let mut partition = Partition::new();
        partition.see(0, 5, 9);
        assert!(partition.see(600, 5, 30));
        assert_eq!(partition.seconds(600, 5, 30), Some(600));
    }

    #[test]
    fn transaction_marker_is_no_unwritten_record() {
        let mut partition = Partition::new();
        partition.see(0, 5, 6);
        partition.age.set_oldest(OldestRecord { from: 5, offset: 6, timestamp: None });
        assert!(!partition.see(600, 5, 6));
        assert_eq!(partition.seconds(600, 5, 6), Some(0));
        assert!(partition.see(610, 5, 8));
        assert_eq!(partition.seconds(615, 5, 8), Some(5));
    }

    #[test]
    fn rewound_sink_and_recreated_topic_are_read_again() {
        let mut partition = Partition::new();
        partition.see(0, 50, 60);
        partition.read(50, -10);
        partition.see(1, 60, 60);
        assert!(partition.see(2, 0, 60));
        partition.read(0, -7200);
        assert_eq!(partition.seconds(2, 0, 60), Some(7202));
        partition.read(50, -10);
        assert!(partition.see(100, 0, 3));
        assert_eq!(partition.seconds(100, 0, 3), None);
    }
}
