//! Caches the results of schema registry lookups, so that they are not repeated for every record.

use std::time::{Duration, Instant};

use connect_api::{ConnectError, ErrorKind, Result};

/// How long an error is cached. Errors expire because a schema id can refer to a different schema after the registry is
/// restored or replaced.
const ERROR_LIFETIME: Duration = Duration::from_secs(10);

/// A bounded cache that evicts the least recently used entry.
///
/// Only [`LruCache::store_error`] caches errors. Use it with care: every later record with the same key fails until the
/// error expires.
#[derive(Debug)]
pub struct LruCache<K, V> {
    capacity: usize,
    /// The entries, with the most recently used last.
    entries: Vec<Entry<K, V>>,
}

#[derive(Debug)]
struct Entry<K, V> {
    key: K,
    result: std::result::Result<V, (ErrorKind, String)>,
    expires_at: Option<Instant>,
}

impl<K, V: Clone> LruCache<K, V> {
    /// Creates a cache for `capacity` entries, clamped to between 1 and 10,000.
    pub fn new(capacity: usize) -> Self {
        LruCache { capacity: capacity.clamp(1, 10_000), entries: Vec::new() }
    }

    /// Returns the cached result whose key matches. The search starts at the most recently used entry, because most
    /// topics have a single schema.
    pub fn get(&mut self, is_match: impl Fn(&K) -> bool) -> Option<Result<V>> {
        let index = self.entries.iter().rposition(|entry| is_match(&entry.key))?;
        if self.entries[index].expires_at.is_some_and(|expires_at| expires_at <= Instant::now()) {
            self.entries.remove(index);
            return None;
        }
        self.entries[index..].rotate_left(1);
        self.entries.last().map(|entry| match &entry.result {
            Ok(result) => Ok(result.clone()),
            Err((kind, message)) => Err(ConnectError::new(*kind, message.clone())),
        })
    }

    /// Returns `result`, and caches it if it is `Ok`. The entry expires after `lifetime`, or never if that is `None`.
    pub fn store(&mut self, key: K, result: Result<V>, lifetime: Option<Duration>) -> Result<V> {
        let value = result?;
        self.insert(key, Ok(value.clone()), lifetime);
        Ok(value)
    }

    /// Caches an error that is caused by the content of a schema, and would therefore occur again. Do not use this for
    /// errors returned by the registry.
    pub fn store_error(&mut self, key: K, error: &ConnectError) {
        self.insert(key, Err((error.kind(), error.message().to_owned())), Some(ERROR_LIFETIME));
    }

    fn insert(&mut self, key: K, result: std::result::Result<V, (ErrorKind, String)>, lifetime: Option<Duration>) {
        if self.entries.len() >= self.capacity {
            self.entries.remove(0);
        }
        // If the expiry time overflows `Instant`, the entry never expires.
        let expires_at = lifetime.and_then(|lifetime| Instant::now().checked_add(lifetime));
        self.entries.push(Entry { key, result, expires_at });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn least_recently_used_entry_is_evicted() {
        let mut cache = LruCache::new(2);
        for key in [1, 2] {
            cache.store(key, Ok(key * 10), None).unwrap();
        }
        assert_eq!(cache.get(|key| *key == 1).unwrap().unwrap(), 10);
        cache.store(3, Ok(30), None).unwrap();
        assert!(cache.get(|key| *key == 2).is_none());
        assert_eq!(cache.get(|key| *key == 1).unwrap().unwrap(), 10);
    }

    #[test]
    fn errors_are_cached_only_on_request() {
        let mut cache = LruCache::<u32, ()>::new(4);
        assert!(cache.store(1, Err(ConnectError::data("no such schema")), None).is_err());
        assert!(cache.get(|key| *key == 1).is_none());
        cache.store_error(2, &ConnectError::data("invalid schema"));
        let error = cache.get(|key| *key == 2).unwrap().unwrap_err();
        assert_eq!((error.kind(), error.message()), (ErrorKind::Data, "invalid schema"));
    }

    #[test]
    fn entries_expire_after_their_lifetime() {
        let mut cache = LruCache::new(4);
        cache.store(1, Ok("old"), Some(Duration::ZERO)).unwrap();
        assert!(cache.get(|key| *key == 1).is_none());
        cache.store(1, Ok("new"), Some(Duration::MAX)).unwrap();
        assert_eq!(cache.get(|key| *key == 1).unwrap().unwrap(), "new");
    }
}
