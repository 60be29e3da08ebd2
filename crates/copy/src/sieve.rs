//! Finds the rows that differ between two scans, in any order and in bounded memory.
//!
//! A row is held until its counterpart arrives. A copy usually has nearly the order of its source, so few rows are held
//! at a time, and one pass is enough. If too many are, the sieve gives up a part of the *buckets* into which keys are
//! hashed, and only adds up their rows' hashes. A later pass covers those whose sums differ.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasherDefault, Hasher};

const BUCKETS: usize = 1 << 20;

/// The memory of a held row, besides its key.
const ROW_BYTES: usize = 80;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Source,
    Target,
}

/// A map by *row ID*: the hash of the key, or of all values if the table has no key.
pub(crate) type ById<T> = HashMap<u64, T, BuildHasherDefault<IdHasher>>;

#[derive(Default)]
pub(crate) struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.first_chunk().map_or(0, |id| u64::from_ne_bytes(*id));
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

struct HeldRow {
    key: Box<[u8]>,
    /// The hashes in the source minus those in the target.
    balance: u64,
}

pub(crate) struct Sieve {
    held: ById<HeldRow>,
    bytes: usize,
    bytes_max: usize,
    /// The buckets from this one on have been given up.
    limit: usize,
    /// The balances of those buckets. Empty until there are some.
    balances: Vec<u64>,
    /// Whether an earlier pass has dealt with each bucket. Empty in the first pass.
    is_done: Vec<bool>,
}

impl Sieve {
    pub fn new(bytes_max: usize) -> Sieve {
        Sieve { held: ById::default(), bytes: 0, bytes_max, limit: BUCKETS, balances: vec![], is_done: vec![] }
    }

    pub fn add(&mut self, side: Side, id: u64, key: &[u8], hash: u64) {
        let bucket = bucket_of(id);
        let amount = if side == Side::Source { hash } else { hash.wrapping_neg() };

        if self.is_done.get(bucket) == Some(&true) {
            return;
        }
        if bucket >= self.limit {
            self.balances[bucket] = self.balances[bucket].wrapping_add(amount);
            return;
        }

        match self.held.entry(id) {
            Entry::Occupied(mut entry) => {
                entry.get_mut().balance = entry.get().balance.wrapping_add(amount);
                if entry.get().balance == 0 {
                    self.bytes -= ROW_BYTES + entry.remove().key.len();
                }
            }
            Entry::Vacant(entry) => {
                entry.insert(HeldRow { key: key.into(), balance: amount });
                self.bytes += ROW_BYTES + key.len();
                if self.bytes > self.bytes_max {
                    self.give_up_buckets();
                }
            }
        }
    }

    /// Always keeps the first open bucket, so that every pass makes progress.
    fn give_up_buckets(&mut self) {
        let first = self.is_done.iter().position(|is_done| !is_done).unwrap_or(0);
        self.limit = first + ((self.limit - first) * 3 / 4).max(1);
        self.balances.resize(BUCKETS, 0);

        for (id, row) in self.held.extract_if(|id, _| bucket_of(*id) >= self.limit) {
            let balance = &mut self.balances[bucket_of(id)];
            *balance = balance.wrapping_add(row.balance);
            self.bytes -= ROW_BYTES + row.key.len();
        }
    }

    /// Ends a pass, and returns the IDs and keys of the suspects.
    pub fn take_suspects(&mut self) -> Vec<(u64, Box<[u8]>)> {
        let is_done = self.balances.iter().map(|balance| *balance == 0).collect();
        let next = Sieve { is_done, ..Sieve::new(self.bytes_max) };

        std::mem::replace(self, next).held.into_iter().map(|(id, row)| (id, row.key)).collect()
    }

    /// Returns whether the last pass has left buckets that differ.
    pub fn needs_pass(&self) -> bool {
        self.is_done.contains(&false)
    }
}

/// Avoids the lowest and the highest bits, which the map uses.
fn bucket_of(id: u64) -> usize {
    (id >> 32) as usize % BUCKETS
}

#[cfg(test)]
mod tests {
    use super::*;
    use twox_hash::XxHash3_64;

    /// Scans one side after the other, which is the worst order. Returns the suspects and the number of passes.
    fn sift(source: &[(u8, u8)], target: &[(u8, u8)]) -> (Vec<u8>, usize) {
        let mut sieve = Sieve::new(64 * ROW_BYTES);
        let mut keys = Vec::new();
        let mut passes = 0;

        while passes == 0 || sieve.needs_pass() {
            for (side, rows) in [(Side::Source, source), (Side::Target, target)] {
                for &(key, value) in rows {
                    sieve.add(side, XxHash3_64::oneshot(&[key]), &[key], XxHash3_64::oneshot(&[key, value]));
                    assert!(sieve.held.len() <= 64);
                }
            }

            keys.extend(sieve.take_suspects().iter().map(|(_, key)| key[0]));
            passes += 1;
        }

        keys.sort_unstable();
        (keys, passes)
    }

    #[test]
    fn finds_exactly_the_differing_rows_within_its_memory() {
        let source: Vec<(u8, u8)> = (0..200).map(|key| (key, 0)).collect();
        assert_eq!(sift(&source, &source), (vec![], 1));

        let mut target = source[1..].to_vec();
        target[6].1 = 1;
        target.extend([(9, 0), (9, 0), (250, 0)]);
        assert_eq!(sift(&source, &target), (vec![0, 7, 9, 250], 2));

        assert_eq!(sift(&source, &[]).0, Vec::from_iter(0..200));
    }
}
