//! Decides whether an exactly-once source is polled "ahead", before the records of its earlier polls are committed.
//!
//! Polling ahead spreads the fixed cost of a commit over more records, but it delays the commit or its callbacks. It is
//! therefore reserved for a source that has a backlog, which shows in a streak of polls that do not get much smaller.

use std::time::Duration;

use tokio::time::Instant;

/// The number of large polls in a streak that indicates a backlog.
const BACKLOG_POLLS: u32 = 4;

/// The number of consecutive small polls that ends a streak. A single one may just have emptied the task's buffer.
const CAUGHT_UP_POLLS: u32 = 2;

/// How long a task is polled ahead before it waits for a commit. Only then can its `commit` be called, which must
/// cover everything that `poll` has returned.
pub(super) const POLL_AHEAD_MAX: Duration = Duration::from_secs(1);

/// A task may wait in `poll` for its commit callbacks. An empty poll ahead therefore pauses polling ahead for this many
/// times its duration, so that such a task loses little time.
const PAUSE_FACTOR: u32 = 10;

#[derive(Debug, Default)]
pub(super) struct PollAhead {
    streak: Streak,
    /// When the first of the consecutive polls ahead started.
    ahead_since: Option<Instant>,
    paused_until: Option<Instant>,
}

/// Consecutive polls that returned records. A poll is small if it has less than half the records of the largest one.
#[derive(Debug, Default)]
struct Streak {
    largest: usize,
    large_polls: u32,
    /// The number of small polls since the last large one.
    small_polls: u32,
}

impl Streak {
    fn add(&mut self, records: usize) {
        self.largest = self.largest.max(records);

        if 2 * records < self.largest {
            self.small_polls += 1;
        } else {
            self.large_polls = self.large_polls.saturating_add(1);
            self.small_polls = 0;
        }

        if records == 0 || self.small_polls >= CAUGHT_UP_POLLS {
            *self = Streak::default();
        }
    }
}

impl PollAhead {
    /// Returns whether the next poll may be ahead.
    pub(super) fn is_allowed(&self, now: Instant) -> bool {
        self.streak.large_polls >= BACKLOG_POLLS
            && self.ahead_since.is_none_or(|since| now < since + POLL_AHEAD_MAX)
            && self.paused_until.is_none_or(|until| now >= until)
    }

    /// Records the result of a poll.
    pub(super) fn add_poll(&mut self, records: usize, was_ahead: bool, started_at: Instant, duration: Duration) {
        self.streak.add(records);
        self.ahead_since = was_ahead.then(|| self.ahead_since.unwrap_or(started_at));

        if was_ahead && records == 0 {
            self.paused_until = Some(started_at + duration * PAUSE_FACTOR);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_streak_of_similar_polls_is_a_backlog() {
        let now = Instant::now();

        for (polls, is_backlog) in [
            (&[1, 1, 1][..], false),
            (&[1, 1, 1, 1], true),
            (&[2000, 2000, 7, 2000, 2000, 7], true),
            (&[2000, 2000, 2000, 2000, 7, 7], false),
            (&[2000, 2000, 2000, 2000, 0, 2000], false),
            (&[20, 1, 2, 1, 1], false),
        ] {
            let mut ahead = PollAhead::default();
            polls.iter().for_each(|records| ahead.add_poll(*records, false, now, Duration::ZERO));

            assert_eq!(ahead.is_allowed(now), is_backlog, "{polls:?}");
        }
    }

    #[test]
    fn long_empty_poll_pauses_polling_ahead() {
        let now = Instant::now();
        let second = Duration::from_secs(1);
        let mut ahead = PollAhead::default();

        ahead.add_poll(0, true, now, second);
        (0..BACKLOG_POLLS).for_each(|_| ahead.add_poll(5, false, now + second, Duration::ZERO));

        assert_eq!([9, 10].map(|seconds| ahead.is_allowed(now + seconds * second)), [false, true]);
    }
}
