//! Handles the *misplaced* status records of a unit. A record is misplaced if it is not in the unit's *home* partition,
//! the partition that its key hashes to. Such records are left behind when the status topic gains partitions, and the
//! order of records in different partitions is unknown.
//!
//! A worker reads only the partitions that existed when it opened the topic. It uses the number of those
//! partitions to map keys to partitions, and stops when it notices that the topic has grown. A record in the home
//! partition was therefore written by a worker that reads the same partitions as this one.
//!
//! A misplaced record was written by a worker that opened the topic before the topic grew. That worker might still
//! be alive, and does not see the home partition.
//!
//! A misplaced claim is valid until the unit is claimed in the home partition, and other workers wait for its holder as
//! usual. When a claim in the home partition replaces the misplaced claim, the old holder may still run the unit, so
//! the new holder waits for the fence timeout. The claiming worker deletes the misplaced record after writing its own
//! claim.

use std::collections::BTreeMap;

use connect_cluster::OwnershipRecord;

/// A unit's non-empty ownership records outside its home partition, by partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct MisplacedOwnership(BTreeMap<i32, OwnershipRecord>);

impl MisplacedOwnership {
    /// Applies a record read from `partition`. An empty ownership record represents a tombstone.
    pub(super) fn apply(&mut self, partition: i32, ownership: OwnershipRecord) {
        match ownership {
            OwnershipRecord::Empty => _ = self.0.remove(&partition),
            ownership => _ = self.0.insert(partition, ownership),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = i32> {
        self.0.keys().copied()
    }

    /// Returns the unit's effective ownership record, given the record in its `home` partition. The order of preference
    /// is a claim in the home partition, any misplaced claim, another record in the home partition, and any misplaced
    /// record.
    pub(super) fn effective_ownership(&self, home: OwnershipRecord) -> OwnershipRecord {
        if home.holder().is_some() {
            return home;
        }
        let held = self.0.values().find(|ownership| ownership.holder().is_some());
        let first_misplaced = || self.0.values().next().filter(|_| home == OwnershipRecord::Empty);
        held.or_else(first_misplaced).copied().unwrap_or(home)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use connect_cluster::{Incarnation, NO_SET, OwnershipFields};

    fn claim(incarnation: i64) -> OwnershipRecord {
        ownership(incarnation, true)
    }

    fn release(incarnation: i64) -> OwnershipRecord {
        ownership(incarnation, false)
    }

    fn ownership(incarnation: i64, held: bool) -> OwnershipRecord {
        OwnershipRecord::ConnectNode(OwnershipFields {
            incarnation: Incarnation(incarnation),
            claim: 1,
            held,
            config_offset: 0,
            task_set: NO_SET,
            worker: 0,
            home_worker: None,
        })
    }

    #[test]
    fn claims_outrank_releases_and_home_outranks_misplaced() {
        let check = |home, misplaced: &[OwnershipRecord], expected: OwnershipRecord| {
            let mut all = MisplacedOwnership::default();
            for (partition, record) in (1..).zip(misplaced) {
                all.apply(partition, *record);
            }
            assert_eq!(all.effective_ownership(home), expected, "{home:?}, {misplaced:?}");
        };
        check(OwnershipRecord::Empty, &[], OwnershipRecord::Empty);
        check(claim(2), &[claim(1)], claim(2));
        for home in [OwnershipRecord::Empty, OwnershipRecord::Java, release(2)] {
            check(home, &[OwnershipRecord::Java, claim(1)], claim(1));
        }
        check(release(2), &[release(1)], release(2));
        check(OwnershipRecord::Empty, &[release(1)], release(1));
    }
}
