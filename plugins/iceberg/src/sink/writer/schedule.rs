//! Decides when a table is published, checked and maintained.

use std::time::Duration;

use tokio::time::Instant;

/// A table without changes for this long is quiet.
const QUIET: Duration = Duration::from_secs(1);
/// The interval is at least this multiple of the time that the last scan for keys took.
const SCAN_FACTOR: u32 = 4;

/// The shortest time between two checks for what other engines and tasks have done to a table.
const CHECK_INTERVAL: Duration = Duration::from_secs(8);
/// Is added for each table of the task, which limits the catalog's load.
const CHECK_SPACING: Duration = Duration::from_millis(100);

/// Lets a table's changes pass between two steps of its upkeep.
const UPKEEP_REST: Duration = Duration::from_secs(8);
const UPKEEP_RETRY: Duration = Duration::from_secs(30);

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
    /// When the table was last loaded, or found to be unchanged.
    pub checked_at: Instant,
    /// When the table next needs upkeep.
    pub upkeep_at: Option<Instant>,
    has_upkeep_failed: bool,
}

impl Schedule {
    pub fn new(interval: Duration, now: Instant) -> Schedule {
        Schedule {
            interval,
            unpublished: None,
            is_urgent: false,
            published_at: None,
            scan_time: Duration::ZERO,
            checked_at: now,
            upkeep_at: None,
            has_upkeep_failed: false,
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

    /// Each commit loads the table anyway, so it is checked no more often than it could commit.
    pub fn is_check_due(&self, now: Instant, table_count: usize) -> bool {
        let interval = self.interval.max(CHECK_INTERVAL + CHECK_SPACING * table_count as u32);

        now - self.checked_at >= interval
    }

    /// Keeps the time of a retry, or of an upkeep that already waits for its turn.
    pub fn plan_upkeep(&mut self, now: Instant, delay: Duration) {
        if !self.has_upkeep_failed && self.upkeep_at.is_none_or(|at| at > now) {
            self.upkeep_at = Some(now + delay);
        }
    }

    pub fn on_upkeep_done(&mut self, now: Instant, delay: Duration) {
        self.has_upkeep_failed = false;
        self.upkeep_at = Some(now + delay.max(UPKEEP_REST));
    }

    pub fn on_upkeep_failed(&mut self, now: Instant) {
        self.has_upkeep_failed = true;
        self.upkeep_at = Some(now + UPKEEP_RETRY);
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

    #[test]
    fn table_is_checked_no_more_often_than_it_could_commit() {
        let start = Instant::now();

        for (interval, table_count, expected) in [(60, 5, 60), (900, 5, 900), (1, 10, 9), (60, 5000, 508)] {
            let schedule = Schedule::new(Duration::from_secs(interval), start);
            let is_due = |second: &u64| schedule.is_check_due(start + Duration::from_secs(*second), table_count);

            assert_eq!((0..1000).find(is_due), Some(expected));
        }
    }

    #[test]
    fn new_version_moves_the_upkeep_unless_that_waits_or_has_failed() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut schedule = Schedule::new(Duration::from_secs(60), start);

        schedule.plan_upkeep(start, Duration::from_secs(900));
        schedule.plan_upkeep(at(1), Duration::from_secs(5));
        schedule.plan_upkeep(at(7), Duration::from_secs(5));
        assert_eq!(schedule.upkeep_at, Some(at(6)));

        schedule.on_upkeep_failed(at(10));
        schedule.plan_upkeep(at(11), Duration::ZERO);
        assert_eq!(schedule.upkeep_at, Some(at(10) + UPKEEP_RETRY));

        schedule.on_upkeep_done(at(50), Duration::ZERO);
        assert_eq!(schedule.upkeep_at, Some(at(50) + UPKEEP_REST));

        schedule.plan_upkeep(at(51), Duration::ZERO);
        assert_eq!(schedule.upkeep_at, Some(at(51)));
    }
}
