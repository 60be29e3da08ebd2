//! Decides in which intervals a worker checks every file in `plugin.path`. In the others, it checks only the
//! directories, which keeps an idle worker cheap.

/// The number of intervals between checks while the directories do not change. These checks find files that were
/// overwritten in place. After a change, as many intervals in a row have a check, because a copy may be in progress.
const QUIET_INTERVALS: u64 = 12;

pub(super) struct Schedule {
    directories: u64,
    intervals_since_change: u64,
}

impl Schedule {
    /// `directories` is a hash of their current state.
    pub(super) fn new(directories: u64) -> Self {
        Schedule { directories, intervals_since_change: QUIET_INTERVALS }
    }

    /// Counts an interval, and returns whether it has a check.
    pub(super) fn is_due(&mut self, directories: u64) -> bool {
        self.intervals_since_change = if directories == self.directories { self.intervals_since_change + 1 } else { 0 };
        self.directories = directories;

        self.intervals_since_change < QUIET_INTERVALS || self.intervals_since_change.is_multiple_of(QUIET_INTERVALS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_are_frequent_only_after_a_change() {
        let mut schedule = Schedule::new(1);
        let mut due_intervals = |directories| Vec::from_iter((1..=30).filter(|_| schedule.is_due(directories)));

        assert_eq!(due_intervals(1), [12, 24]);
        assert_eq!(due_intervals(2), [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 25]);
    }
}
