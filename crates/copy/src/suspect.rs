//! Decides whether a suspect differs.
//!
//! A *round* reads the row in the source, waits until the sink has caught up with that moment, reads it in the target,
//! and reads it in the source again. If its version is still the same, the target must have had the same values.
//!
//! Without versions, equal values do not show that a row is unchanged, because a change may have been undone. Such a
//! row differs only once both sides have kept their values for [`UNVERSIONED_ROUNDS`].
//!
//! A row that changes in every round cannot be compared as a whole. It is *busy* once each of its columns has either
//! been equal or has changed on both sides.

use twox_hash::XxHash3_64;

use crate::rows::Row;

/// A row that the source lacks has no version, and may have been inserted and deleted within a round.
const EXTRA_ROUNDS: u8 = 3;

/// A flag that keeps flipping at random passes for a difference in about one of a million cases.
const UNVERSIONED_ROUNDS: u8 = 10;

/// The rounds after which a column that has not followed its source differs.
const ROUNDS_MAX: u8 = 12;

/// What one side has under a row ID. The default is no row.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Sighting {
    /// The number of rows, followed by the sum of their hashes for each column.
    sums: Vec<u64>,
    version: Option<u64>,
}

impl Sighting {
    pub fn add(&mut self, row: Row<'_>, columns: usize, version: Option<&[u8]>) {
        self.sums.resize(1 + columns, 0);
        self.sums[0] += 1;

        for (column, sum) in self.sums[1..].iter_mut().enumerate() {
            *sum = sum.wrapping_add(XxHash3_64::oneshot(row.encoded(column..column + 1)));
        }
        self.version = version.map(|version| XxHash3_64::oneshot(version).wrapping_add(self.version.unwrap_or(0)));
    }

    fn sum(&self, index: usize) -> u64 {
        self.sums.get(index).copied().unwrap_or(0)
    }

    fn lacks_version(&self) -> bool {
        self.count() > 0 && self.version.is_none()
    }

    fn count(&self) -> u64 {
        self.sum(0)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Equal,
    Busy,
    /// The target lacks this many rows with the ID.
    Missing(u64),
    Extra(u64),
    /// These columns differ.
    Changed(Vec<usize>),
}

/// What has happened to one of the sums of a sighting.
#[derive(Debug, Clone, Copy, Default)]
struct History {
    was_equal: bool,
    changed_in_source: bool,
    changed_in_target: bool,
}

impl History {
    fn follows(&self) -> bool {
        self.was_equal || (self.changed_in_source && self.changed_in_target)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Suspect {
    pub key: Box<[u8]>,
    /// Collects the rows of the current read.
    pub reading: Sighting,
    source: Sighting,
    target: Sighting,
    histories: Vec<History>,
    rounds: u8,
    /// The latest rounds in which neither side has changed.
    quiet_rounds: u8,
}

impl Suspect {
    pub fn new(key: Box<[u8]>, columns: usize) -> Suspect {
        Suspect { key, histories: vec![History::default(); 1 + columns], ..Suspect::default() }
    }

    /// Takes the reading as the target's, after the sink has caught up with the last one of the source.
    pub fn observe_target(&mut self) -> Option<Verdict> {
        let target = std::mem::take(&mut self.reading);

        for (index, history) in self.histories.iter_mut().enumerate() {
            history.was_equal |= target.sum(index) == self.source.sum(index);
            history.changed_in_target |= self.rounds > 0 && target.sum(index) != self.target.sum(index);
        }
        if target != self.target {
            self.quiet_rounds = 0;
        }

        self.target = target;
        self.rounds += 1;
        (self.target.sums == self.source.sums).then_some(Verdict::Equal)
    }

    /// Takes the reading as the source's, which ends one round and starts the next.
    pub fn observe_source(&mut self) -> Option<Verdict> {
        let before = std::mem::replace(&mut self.source, std::mem::take(&mut self.reading));
        if self.rounds == 0 {
            return None;
        }
        if self.source.sums == self.target.sums {
            return Some(Verdict::Equal);
        }

        for (index, history) in self.histories.iter_mut().enumerate() {
            history.changed_in_source |= before.sum(index) != self.source.sum(index);
        }
        self.quiet_rounds = if before == self.source { self.quiet_rounds + 1 } else { 0 };

        if self.quiet_rounds >= self.quiet_rounds_needed() {
            return Some(self.difference(|index| self.source.sum(index) != self.target.sum(index)));
        }

        let is_last = self.rounds >= ROUNDS_MAX;
        let is_changing = self.quiet_rounds == 0 || (is_last && self.source.lacks_version());
        if is_changing && self.histories.iter().all(History::follows) {
            return Some(Verdict::Busy);
        }

        is_last.then(|| self.difference(|index| !self.histories[index].follows()))
    }

    fn quiet_rounds_needed(&self) -> u8 {
        if self.source.lacks_version() {
            return UNVERSIONED_ROUNDS;
        }

        if self.target.count() > self.source.count() { EXTRA_ROUNDS } else { 1 }
    }

    fn difference(&self, differs: impl Fn(usize) -> bool) -> Verdict {
        match (self.source.count(), self.target.count()) {
            (source, target) if source > target => Verdict::Missing(source - target),
            (source, target) if source < target => Verdict::Extra(target - source),
            _ => Verdict::Changed((0..self.histories.len() - 1).filter(|column| differs(column + 1)).collect()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(version: u64, first: u64, second: u64) -> Sighting {
        Sighting { sums: vec![1, first, second], version: Some(version) }
    }

    fn absent(_round: u64) -> Sighting {
        Sighting::default()
    }

    fn decide(source: impl Fn(u64) -> Sighting, target: impl Fn(u64) -> Sighting) -> Verdict {
        let mut suspect = Suspect::new(Box::default(), 2);
        let play = |round| {
            suspect.reading = source(round);
            suspect.observe_source().or_else(|| {
                suspect.reading = target(round);
                suspect.observe_target()
            })
        };

        (0..=u64::from(ROUNDS_MAX)).find_map(play).unwrap()
    }

    #[test]
    fn unchanged_row_is_compared_exactly() {
        assert_eq!(decide(|_| row(1, 5, 6), |_| row(0, 5, 6)), Verdict::Equal);
        assert_eq!(decide(|_| row(1, 5, 6), |_| row(0, 5, 7)), Verdict::Changed(vec![1]));
        assert_eq!(decide(|_| row(1, 5, 6), absent), Verdict::Missing(1));
        assert_eq!(decide(absent, |_| row(0, 5, 6)), Verdict::Extra(1));
    }

    #[test]
    fn change_that_is_undone_within_a_round_is_no_difference() {
        let undone = |round: u64| row(round.min(1), 5, 6);
        assert_eq!(decide(undone, |round| row(0, 5, if round == 0 { 7 } else { 6 })), Verdict::Equal);

        assert_eq!(decide(absent, |round| if round < 2 { row(0, 5, 6) } else { absent(round) }), Verdict::Equal);
    }

    #[test]
    fn row_without_a_version_differs_only_if_both_sides_keep_their_values() {
        let plain = |value| Sighting { version: None, ..row(0, 5, value) };

        assert_eq!(decide(|_| plain(6), |_| plain(7)), Verdict::Changed(vec![1]));
        assert_eq!(decide(|_| plain(6), absent), Verdict::Missing(1));
        assert_eq!(decide(|_| plain(6), |round| plain(if round < 9 { 7 } else { 6 })), Verdict::Equal);

        let source = |round| plain(if round < 4 { 1 } else { 2 });
        assert_eq!(decide(source, |round| plain(if round < 8 { 3 } else { 4 })), Verdict::Busy);
    }

    #[test]
    fn row_that_keeps_changing_is_compared_by_column() {
        let counter = |round| row(round, 5, 10 + 2 * round);

        assert_eq!(decide(counter, |round| row(0, 5, 11 + 2 * round)), Verdict::Busy);
        assert_eq!(decide(counter, |round| row(0, 4, 11 + 2 * round)), Verdict::Changed(vec![0]));
        assert_eq!(decide(counter, |_| row(0, 5, 9)), Verdict::Changed(vec![1]));
        assert_eq!(decide(counter, absent), Verdict::Missing(1));
    }
}
