//! Decides when a table is published, checked and maintained.

use std::time::Duration;

use tokio::time::Instant;

/// A table without changes for this long is quiet.
const QUIET: Duration = Duration::from_secs(1);
/// The interval is at least this multiple of the time that the last scan for keys took.
const SCAN_FACTOR: u32 = 4;

#[derive(Clone, Copy)]
pub(in crate::sink) struct Unpublished {
    pub first: Instant,
    last: Instant,
}

pub(in crate::sink) struct Schedule {
    interval: Duration,
    /// The times of the draft's changes.
    pub unpublished: Option<Unpublished>,
    /// Whether the draft has rows of a first copy or a repair, or a truncation.
    pub is_urgent: bool,
    published_at: Option<Instant>,
    pub scan_time: Duration,
    pub loaded_at: Instant,
    /// When upkeep may start, if the table needs it.
    pub upkeep_at: Option<Instant>,
}

impl Schedule {
    pub fn new(interval: Duration, now: Instant) -> Schedule {
        Schedule {
            interval,
            unpublished: None,
            is_urgent: false,
            published_at: None,
            scan_time: Duration::ZERO,
            loaded_at: now,
            upkeep_at: None,
        }
    }

    pub fn on_change(&mut self, now: Instant) {
        self.unpublished = Some(Unpublished { first: self.unpublished.map_or(now, |it| it.first), last: now });
    }

    pub fn on_draft_ended(&mut self, now: Instant) {
        self.is_urgent = false;

        if self.unpublished.take().is_some() {
            self.published_at = Some(now);
        }
    }

    /// A quiet table does not wait for its interval after a copy, or if it is rarely published.
    pub fn is_due(&self, now: Instant) -> bool {
        let Some(Unpublished { first, last }) = self.unpublished else { return false };

        let rest = self.scan_time * SCAN_FACTOR;
        let interval = self.interval.max(rest);

        let spacing = if self.is_urgent { rest } else { interval };
        let has_rested = self.published_at.is_none_or(|at| now - at >= spacing);

        now - first >= interval || (now - last >= QUIET && has_rested)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds at which a table is published.
    fn commits(scan_seconds: u64, is_urgent: bool, changes: impl Fn(u64) -> bool) -> Vec<u64> {
        let start = Instant::now();
        let mut schedule = Schedule::new(Duration::from_secs(60), start);
        schedule.scan_time = Duration::from_secs(scan_seconds);

        let mut commits = Vec::new();
        for second in 0..150 {
            let now = start + Duration::from_secs(second);

            if changes(second) {
                schedule.on_change(now);
                schedule.is_urgent = is_urgent;
            }

            if schedule.is_due(now) {
                schedule.on_draft_ended(now);
                commits.push(second);
            }
        }
        commits
    }

    #[test]
    fn changes_are_published_once_in_an_interval() {
        assert_eq!(commits(0, false, |_| true), [60, 121]);
        assert_eq!(commits(0, false, |second| second % 5 == 0), [1, 61, 121]);
    }

    #[test]
    fn first_copy_is_published_when_it_ends() {
        assert_eq!(commits(0, true, |second| second < 70), [60, 70]);
    }

    #[test]
    fn slow_scans_stretch_the_interval() {
        assert_eq!(commits(25, false, |_| true), [100]);
    }
}
