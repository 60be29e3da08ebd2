//! Decides when a sink with a large backlog should move from the pool of shared consumers to a dedicated consumer, and
//! when it should move back.
//!
//! A consumer has one fetch request in flight per broker. The request covers only the partitions whose prefetch queue
//! is not full, and the broker holds it for `fetch.wait.max.ms` if those partitions have no new records. A partition
//! whose prefetch queue was full and has since drained must wait for that request to return, so a fast sink is stalled
//! most of the time. This cannot happen on a dedicated consumer, which never sends a request without that sink's
//! partition.

use std::time::Duration;

use tokio::time::Instant;

/// Number of records a sink must read within [`WINDOW`] to count as having a backlog. This equals the prefetch limit
/// (`queued.min.messages`); with fewer records, the prefetch queue never fills, so the partition is part of every fetch
/// request and cannot stall.
const BACKLOG_RECORDS: u64 = 20_000;
/// The same threshold in bytes (`queued.max.messages.kbytes`).
const BACKLOG_BYTES: u64 = 8 << 20;
/// The period over which a sink's reads are measured.
const WINDOW: Duration = Duration::from_secs(1);
/// The part of [`WINDOW`] that must have passed before a sink moves. A brief burst does not justify a new client.
const MIN_ELAPSED: Duration = Duration::from_millis(200);
/// How full the sink's reads must be on average for it to move, as a percentage of the records that it asked for.
const FILLED_PERCENT: u64 = 75;
/// A read of this many bytes counts as full. With large records, the prefetch queue holds fewer records than one read
/// asks for, so the record count alone would never show a full read.
const FULL_READ_BYTES: usize = 2 << 20;
/// How long after its last full read a sink returns to the pool.
const COOLDOWN: Duration = Duration::from_secs(10);

/// A decision on which consumer a reader should use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Migration {
    Stay,
    /// Move to a dedicated consumer.
    ToDedicated,
    /// Return to the pooled consumers.
    ToPool,
}

/// Statistics on a reader's recent reads.
#[derive(Debug)]
pub(super) struct CatchUpDetector {
    /// Whether the reader has a dedicated consumer.
    dedicated: bool,
    window_started_at: Instant,
    records: u64,
    bytes: u64,
    requested_records: u64,
    last_full_read_at: Instant,
}

impl CatchUpDetector {
    pub(super) fn new(now: Instant) -> CatchUpDetector {
        CatchUpDetector {
            dedicated: false,
            window_started_at: now,
            records: 0,
            bytes: 0,
            requested_records: 0,
            last_full_read_at: now,
        }
    }

    /// Records a read that returned `records` out of the `max_records` requested, totalling `bytes`.
    pub(super) fn record_read(&mut self, records: usize, bytes: usize, max_records: usize, now: Instant) {
        if now.saturating_duration_since(self.window_started_at) > WINDOW {
            (self.window_started_at, self.records, self.bytes, self.requested_records) = (now, 0, 0, 0);
        }
        let max_records = if bytes >= FULL_READ_BYTES { records } else { max_records };
        self.records += records as u64;
        self.bytes += bytes as u64;
        self.requested_records += max_records as u64;
        if records >= max_records {
            self.last_full_read_at = now;
        }
    }

    /// Decides whether the reader should move. Call this only when there is nothing to read, so that moving discards no
    /// prefetched records.
    pub(super) fn decide(&self, now: Instant) -> Migration {
        let elapsed = now.saturating_duration_since(self.window_started_at);
        let reads_were_full = self.records * 100 >= self.requested_records * FILLED_PERCENT;
        let has_backlog = self.records >= BACKLOG_RECORDS || self.bytes >= BACKLOG_BYTES;
        match self.dedicated {
            false if has_backlog && reads_were_full && elapsed >= MIN_ELAPSED && elapsed <= WINDOW => {
                Migration::ToDedicated
            }
            true if now.saturating_duration_since(self.last_full_read_at) >= COOLDOWN => Migration::ToPool,
            _ => Migration::Stay,
        }
    }

    /// Resets the statistics after a move or a failed attempt, which also delays the next attempt.
    pub(super) fn reset(&mut self, dedicated: bool, now: Instant) {
        *self = CatchUpDetector { dedicated, ..CatchUpDetector::new(now) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Replays reads, given as milliseconds since the previous read, records returned and records requested, and
    /// returns the resulting decision.
    fn decision_after(reads: impl IntoIterator<Item = (u32, usize, usize)>, dedicated: bool) -> Migration {
        let mut now = Instant::now();
        let mut detector = CatchUpDetector::new(now);
        detector.reset(dedicated, now);
        for (ms_since_previous, records, max_records) in reads {
            now += MS * ms_since_previous;
            detector.record_read(records, 100 * records, max_records, now);
        }
        detector.decide(now + MS)
    }

    fn repeated(times: usize, read: (u32, usize, usize)) -> impl Iterator<Item = (u32, usize, usize)> {
        std::iter::repeat_n(read, times)
    }

    #[test]
    fn stalled_sink_moves_to_dedicated_consumer() {
        // Full reads of prefetched records, a partial read of the rest, then a stall until the fetch returns.
        let burst = || repeated(45, (0, 500, 500)).chain([(0, 120, 500), (100, 500, 500)]);
        assert_eq!(decision_after(burst().chain(burst()).chain(burst()), false), Migration::ToDedicated);
        assert_eq!(decision_after([(150, 10_000, 10_000), (100, 10_000, 10_000)], false), Migration::ToDedicated);
        assert_eq!(decision_after(burst().chain(burst()).chain(burst()), true), Migration::Stay);
    }

    #[test]
    fn few_large_records_trigger_move() {
        for (records, bytes) in [(500, 1 << 20), (80, 4 << 20)] {
            let started_at = Instant::now();
            let mut detector = CatchUpDetector::new(started_at);
            for _ in 0..(8 << 20) / bytes {
                assert_eq!(detector.decide(started_at + 250 * MS), Migration::Stay);
                detector.record_read(records, bytes, 500, started_at);
            }
            assert_eq!(detector.decide(started_at + 250 * MS), Migration::ToDedicated, "{records} records per read");
        }
    }

    #[test]
    fn short_bursts_and_slow_sinks_stay_in_pool() {
        assert_eq!(decision_after(repeated(60, (1, 500, 500)), false), Migration::Stay, "a burst of only 60 ms");
        assert_eq!(
            decision_after(repeated(20, (50, 500, 500)), false),
            Migration::Stay,
            "only 10,000 records per second"
        );
        assert_eq!(
            decision_after(repeated(1000, (1, 50, 500)), false),
            Migration::Stay,
            "a steady flow of small reads"
        );
        assert_eq!(decision_after([], false), Migration::Stay);
    }

    #[test]
    fn old_reads_are_ignored() {
        assert_eq!(decision_after(repeated(90, (5, 500, 500)).chain([(1500, 1, 500)]), false), Migration::Stay);
    }

    #[test]
    fn caught_up_sink_returns_to_pool() {
        assert_eq!(decision_after([(0, 500, 500), (9_000, 499, 500)], true), Migration::Stay);
        assert_eq!(decision_after([(0, 500, 500), (10_000, 499, 500)], true), Migration::ToPool);
        assert_eq!(decision_after([(9_000, 500, 500), (9_000, 500, 500)], true), Migration::Stay);
        assert_eq!(decision_after([(11_000, 1, 500)], false), Migration::Stay);
    }
}
