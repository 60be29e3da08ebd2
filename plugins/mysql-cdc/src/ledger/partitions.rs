//! Follows a table's partitions through the log, to know the ranges of those that a statement empties.
//!
//! Only a catalog check finds the end of a partition. Until then, a new one is taken to reach from the last known end
//! before it to the first one after it. A range that is too large only costs work, because a repair keeps the existing
//! rows.

use connect_change_events::RowRange;
use serde::{Deserialize, Serialize};

use crate::catalog::RangePartitions;
use crate::statement::PartitionChange;

/// This is a stored format, so a new field needs a default.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct KnownPartitions {
    /// The count of the transactions that precede this state. A memo can be ahead of the offset, so a crash can repeat
    /// a statement that has seen other partitions with the same names.
    pub since: u64,
    pub list: RangePartitions,
}

/// The rows that a statement may have removed.
#[derive(Debug, PartialEq)]
pub(crate) struct EmptiedRanges {
    pub column: String,
    pub ranges: Vec<RowRange>,
}

impl KnownPartitions {
    /// Returns `None` if a name is unknown, or a range has no bound.
    pub fn ranges_of(&self, names: &[String]) -> Option<EmptiedRanges> {
        let RangePartitions { column, includes_ends, ends } = &self.list;
        let known_end = |(_, end): &(String, Option<String>)| end.clone();

        let mut ranges = Vec::new();
        for adjacent in self.positions(names)?.chunk_by(|one, next| one + 1 == *next) {
            let start = ends[..*adjacent.first()?].iter().rev().find_map(known_end);
            let end = ends[*adjacent.last()?..].iter().find_map(known_end);
            if start.is_none() && end.is_none() {
                return None;
            }

            ranges.push(RowRange { start, end, includes_end: *includes_ends, after: None });
        }
        Some(EmptiedRanges { column: column.clone(), ranges })
    }

    /// Returns the state after the statement that follows this many transactions, or `None` if it is unknown.
    pub fn after(mut self, change: &PartitionChange, transactions: u64) -> Option<KnownPartitions> {
        let without_end = |name: &String| (name.clone(), None);

        match change {
            PartitionChange::Add(names) => {
                let new: Vec<_> = names.iter().filter(|name| self.position(name).is_none()).map(without_end).collect();
                self.list.ends.extend(new);
            }
            PartitionChange::Reorganize { old, new } => {
                let positions = self.positions(old)?;
                let replaced = *positions.first()?..=*positions.last()?;

                self.list.ends.splice(replaced, new.iter().map(without_end));
            }
            PartitionChange::Drop(names) => {
                for position in self.positions(names)?.into_iter().rev() {
                    self.list.ends.remove(position);
                }
            }
            PartitionChange::Truncate(_) => return Some(self),
            PartitionChange::Other => return None,
        }

        self.since = transactions + 1;
        Some(self)
    }

    /// Returns the distinct positions in ascending order.
    fn positions(&self, names: &[String]) -> Option<Vec<usize>> {
        let mut positions: Vec<usize> = names.iter().map(|name| self.position(name)).collect::<Option<_>>()?;

        positions.sort_unstable();
        positions.dedup();
        Some(positions)
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.list.ends.iter().position(|(known, _)| known.eq_ignore_ascii_case(name))
    }
}
