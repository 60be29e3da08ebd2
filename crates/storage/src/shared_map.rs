//! Implements a sorted copy-on-write map whose clones share unchanged entries.
//!
//! Every record read from an internal topic produces a new state, while readers may still hold the previous state. With
//! a plain map, applying a record would copy the entries of all connectors. This map copies only one chunk and the list
//! of chunks.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

/// Maximum number of entries per chunk. A change copies one chunk, plus one pointer for every chunk.
const MAX_CHUNK_LEN: usize = 64;

/// A sorted map that is stored as shared chunks. Keys should be cheap to clone, or few in number.
#[derive(Clone)]
pub(super) struct SharedMap<K, V> {
    /// Non-empty, sorted chunks in ascending key order.
    chunks: Vec<Arc<Vec<(K, V)>>>,
    len: usize,
}

/// Iterates over the entries in key order.
pub(super) struct Iter<'a, K, V> {
    chunks: std::slice::Iter<'a, Arc<Vec<(K, V)>>>,
    chunk: std::slice::Iter<'a, (K, V)>,
    remaining: usize,
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((key, value)) = self.chunk.next() {
                self.remaining -= 1;
                return Some((key, value));
            }
            self.chunk = self.chunks.next()?.iter();
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining, Some(self.remaining))
    }
}

impl<K, V> ExactSizeIterator for Iter<'_, K, V> {}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        SharedMap { chunks: Vec::new(), len: 0 }
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SharedMap<K, V> {
    /// Ignores chunk boundaries.
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for SharedMap<K, V> {}

impl<K, V> SharedMap<K, V> {
    pub(super) fn iter(&self) -> Iter<'_, K, V> {
        Iter { chunks: self.chunks.iter(), chunk: [].iter(), remaining: self.len }
    }

    /// Returns the index of the chunk that holds or would hold `key`, and the result of the binary search within it.
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> (usize, Result<usize, usize>)
    where
        K: Borrow<Q>,
    {
        let next_index =
            self.chunks.partition_point(|chunk| chunk.first().is_some_and(|(first, _)| first.borrow() <= key));
        let index = next_index.saturating_sub(1);
        let position = self.chunks.get(index).map(|chunk| chunk.binary_search_by(|(other, _)| other.borrow().cmp(key)));
        (index, position.unwrap_or(Err(0)))
    }

    pub(super) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (index, position) = self.find(key);
        Some(&self.chunks.get(index)?.get(position.ok()?)?.1)
    }

    /// Iterates over the entries whose key is greater than or equal to `key`.
    pub(super) fn iter_from<Q: Ord + ?Sized>(&self, key: &Q) -> impl Iterator<Item = (&K, &V)> + use<'_, K, V, Q>
    where
        K: Borrow<Q>,
    {
        let (index, Ok(position) | Err(position)) = self.find(key);
        let chunks = self.chunks.get(index..).unwrap_or_default();
        chunks.iter().flat_map(|chunk| chunk.iter()).skip(position).map(|(key, value)| (key, value))
    }
}

impl<V: Clone> SharedMap<Arc<str>, V> {
    /// Returns a map that contains only the entry for `key`, if there is one.
    pub(super) fn only(&self, key: &str) -> Self {
        let mut only = SharedMap::default();
        if let Some(value) = self.get(key) {
            only.insert(Arc::from(key), value.clone());
        }
        only
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    pub(super) fn insert(&mut self, key: K, value: V) {
        let (index, position) = self.find(&key);
        let Some(chunk) = self.chunks.get_mut(index) else {
            self.chunks.push(Arc::new(vec![(key, value)]));
            self.len = 1;
            return;
        };
        let chunk = Arc::make_mut(chunk);
        match position {
            Ok(position) => chunk[position].1 = value,
            Err(position) => {
                chunk.insert(position, (key, value));
                self.len += 1;
            }
        }
        if chunk.len() > MAX_CHUNK_LEN {
            let rest = chunk.split_off(MAX_CHUNK_LEN / 2);
            self.chunks.insert(index + 1, Arc::new(rest));
        }
    }

    pub(super) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q)
    where
        K: Borrow<Q>,
    {
        let (index, Ok(position)) = self.find(key) else { return };
        let chunk = Arc::make_mut(&mut self.chunks[index]);
        chunk.remove(position);
        self.len -= 1;
        // Merge nearly empty chunks. Otherwise many removals could leave one chunk per entry.
        if let Some(next) = self.chunks.get(index + 1)
            && self.chunks[index].len() + next.len() <= MAX_CHUNK_LEN / 2
        {
            let next = self.chunks.remove(index + 1);
            Arc::make_mut(&mut self.chunks[index]).extend(next.iter().cloned());
        }
        if self.chunks[index].is_empty() {
            self.chunks.remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn check(map: &SharedMap<u32, u32>, expected: &BTreeMap<u32, u32>) {
        assert_eq!(map.iter().len(), expected.len());
        assert!(map.iter().eq(expected.iter()));
        assert!(map.chunks.iter().all(|chunk| !chunk.is_empty() && chunk.len() <= MAX_CHUNK_LEN));
        assert!(map.chunks.len() <= 1 + 4 * expected.len() / MAX_CHUNK_LEN, "{} chunks", map.chunks.len());
    }

    #[test]
    fn matches_btree_map_and_leaves_clones_unchanged() {
        for seed in 0..20 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let (mut map, mut expected) = (SharedMap::default(), BTreeMap::new());
            let mut older = Vec::new();
            for step in 0..2_000_u32 {
                let key = rng.u32(0..500);
                // The map grows at first and shrinks later.
                if rng.u32(0..2_000) < step {
                    map.remove(&key);
                    expected.remove(&key);
                } else {
                    map.insert(key, step);
                    expected.insert(key, step);
                }
                assert_eq!(map.get(&key), expected.get(&key));
                let from = rng.u32(0..600);
                assert!(map.iter_from(&from).take(3).eq(expected.range(from..).take(3)));
                if step % 100 == 0 {
                    check(&map, &expected);
                    older.push((map.clone(), expected.clone()));
                }
            }
            older.iter().for_each(|(map, expected)| check(map, expected));
        }
    }

    #[test]
    fn equality_ignores_insertion_order() {
        let (mut ascending, mut descending) = (SharedMap::default(), SharedMap::default());
        for key in 0..1_000_u32 {
            ascending.insert(key, ());
            descending.insert(999 - key, ());
        }
        assert_eq!(ascending, descending);
        descending.remove(&500);
        assert_ne!(ascending, descending);
        ascending.remove(&500);
        ascending.remove(&500);
        assert_eq!(ascending, descending);
    }

    #[test]
    fn insert_copies_only_one_chunk() {
        let mut map = SharedMap::default();
        (0..3_000_u32).for_each(|key| map.insert(key, ()));
        let older = map.clone();
        map.insert(1_500, ());
        let shared = |chunk: &&Arc<_>| older.chunks.iter().any(|other| Arc::ptr_eq(chunk, other));
        assert_eq!(map.chunks.iter().filter(shared).count(), map.chunks.len() - 1);
    }
}
