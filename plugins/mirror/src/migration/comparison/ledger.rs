//! Keeps the records that only one side of a comparison has, and decides what explains them.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::ops::RangeInclusive;

use super::differences::Differences;
use crate::clients::Cluster;
use crate::migration::digest::Digest;

/// What may remove records from one side only.
pub struct Allowances {
    pub source_compacts: bool,
    pub remote_compacts: bool,
    pub source_lacks_oldest: bool,
    pub remote_lacks_oldest: bool,
    /// The end of the source range. The target range may have the copies of later records.
    pub source_end: i64,
}

/// Equal records, of which one side has more than the other.
struct Surplus {
    side: Cluster,
    first: Digest,
    count: u64,
    /// The offset of an equal source record, once one has been observed.
    original: Option<i64>,
}

/// The identity of the last record of a key on each side, unless that is a tombstone.
#[derive(Clone, Copy, Default)]
struct LastValues {
    source: Option<u64>,
    target: Option<u64>,
}

pub struct Ledger {
    allowances: Allowances,
    capacity: usize,
    /// The identities that are entered. The range shrinks while there are too many.
    share: RangeInclusive<u64>,
    surpluses: HashMap<u64, Surplus>,
    last_values: HashMap<u64, LastValues>,
    /// The source and target offsets of the earliest record that has a copy.
    first_match: Option<(i64, i64)>,
}

impl Ledger {
    pub fn new(allowances: Allowances, capacity: usize) -> Ledger {
        Ledger {
            allowances,
            capacity,
            share: 0..=u64::MAX,
            surpluses: HashMap::new(),
            last_values: HashMap::new(),
            first_match: None,
        }
    }

    pub fn start_over(self) -> Ledger {
        Ledger::new(self.allowances, self.capacity)
    }

    /// Enters a record. Returns whether it has cancelled one of the other side, or `None` if it is not in the share.
    pub fn enter(&mut self, side: Cluster, digest: Digest) -> Option<bool> {
        let identity = Some(digest.identity()).filter(|identity| self.share.contains(identity))?;

        match self.surpluses.entry(identity) {
            Entry::Vacant(entry) => {
                entry.insert(Surplus { side, first: digest, count: 1, original: None });
                self.shrink_to_capacity();
                Some(false)
            }
            Entry::Occupied(mut entry) if entry.get().side == side => {
                entry.get_mut().count += 1;
                Some(false)
            }
            Entry::Occupied(mut entry) => {
                let other = entry.get().first.offset;
                let offsets = if side == Cluster::Source { (digest.offset, other) } else { (other, digest.offset) };
                self.first_match = Some(self.first_match.map_or(offsets, |first| first.min(offsets)));

                entry.get_mut().count -= 1;
                if entry.get().count == 0 {
                    entry.remove();
                }
                Some(true)
            }
        }
    }

    fn shrink_to_capacity(&mut self) {
        while self.surpluses.len() > self.capacity {
            self.share = *self.share.start()..=self.share.start().midpoint(*self.share.end());
            self.surpluses.retain(|identity, _| self.share.contains(identity));
        }
    }

    pub fn is_balanced(&self) -> bool {
        self.surpluses.is_empty()
    }

    /// Returns whether [`Ledger::observe`] has to see the records of the target too.
    pub fn needs_last_copies(&self) -> bool {
        self.allowances.source_compacts || self.allowances.remote_compacts
    }

    /// Makes [`Ledger::observe`] note the last values of the keys that the surplus records have.
    pub fn watch_keys(&mut self) {
        if self.needs_last_copies() {
            self.last_values = self.surpluses.values().map(|it| (it.first.key, LastValues::default())).collect();
        }
    }

    /// Notes what a record explains. The records of a side must come in order.
    pub fn observe(&mut self, side: Cluster, digest: Digest) {
        let identity = digest.identity();

        if let Some(surplus) = self.surpluses.get_mut(&identity).filter(|_| side == Cluster::Source) {
            surplus.original.get_or_insert(digest.offset);
        }

        if let Some(last) = self.last_values.get_mut(&digest.key) {
            let value = if side == Cluster::Source { &mut last.source } else { &mut last.target };
            *value = (!digest.is_tombstone).then_some(identity);
        }
    }

    /// Counts the surplus records by their explanation, and removes them.
    pub fn settle(&mut self, differences: &mut Differences) {
        let Allowances { source_lacks_oldest, remote_lacks_oldest, source_end, .. } = self.allowances;
        let (first_in_source, first_in_target) = self.first_match.unwrap_or((i64::MAX, i64::MAX));

        for (identity, Surplus { side, first, count, original }) in std::mem::take(&mut self.surpluses) {
            let counts = &mut differences.counts;
            let is_compacted = self.is_compacted(side, identity, &first);

            match (side, original) {
                (Cluster::Target, Some(offset)) if offset >= source_end => {}
                (Cluster::Target, Some(_)) => counts.repeated += count,
                (Cluster::Target, None) if source_lacks_oldest && first.offset < first_in_target => {
                    counts.expired += count;
                }
                (Cluster::Source, _) if remote_lacks_oldest && first.offset < first_in_source => {
                    counts.expired += count;
                }
                _ if is_compacted => counts.compacted += count,
                _ => differences.add(side, first, count),
            }
        }
        self.last_values = HashMap::new();
    }

    /// Returns whether the compaction of the other side explains a record that only `side` has.
    fn is_compacted(&self, side: Cluster, identity: u64, record: &Digest) -> bool {
        let last = self.last_values.get(&record.key).copied().unwrap_or_default();
        let (other_side_compacts, own_value) = match side {
            Cluster::Source => (self.allowances.remote_compacts, last.source),
            Cluster::Target => (self.allowances.source_compacts, last.target),
        };

        // A tombstone that is the last record of its key may go only together with the key's values.
        let is_superseded = match own_value {
            Some(value) => value != identity,
            None => !record.is_tombstone,
        };
        other_side_compacts && (is_superseded || last.source == last.target)
    }

    /// Turns to the identities after the current share. Returns `false` if there are none.
    pub fn next_share(&mut self) -> bool {
        let Some(start) = self.share.end().checked_add(1) else { return false };

        self.share = start..=start.saturating_add(self.share.end() - self.share.start());
        true
    }
}
