//! Caches decoded key stores and trust stores. Opening a PKCS12 store takes ten thousand hash iterations, and all tasks
//! of a worker use the same stores.

use openssl::sha::sha256;
use parking_lot::Mutex;

use crate::StoreError;

/// The maximum number of cached stores. A worker has two stores, and its connectors may configure more.
const CAPACITY: usize = 16;

/// The PEM data decoded from a store, or the error.
type DecodeResult = Result<String, StoreError>;

/// The most recent results, oldest first, keyed by a hash of the store and its passwords.
pub struct StoreCache(Mutex<Vec<([u8; 32], DecodeResult)>>);

impl StoreCache {
    pub const fn new() -> Self {
        StoreCache(Mutex::new(Vec::new()))
    }

    /// Returns the cached result for `inputs`, or calls `open` and caches its result. `inputs` must include everything
    /// that the result depends on.
    pub fn get_or_open(&self, inputs: &[&[u8]], open: impl FnOnce() -> DecodeResult) -> DecodeResult {
        // Initialize OpenSSL explicitly. If the hashing below initialized it implicitly, OpenSSL would register a
        // cleanup that runs at process exit, while other threads may still use TLS.
        openssl::init();
        let hashes: Vec<u8> = inputs.iter().flat_map(|part| sha256(part)).collect();
        let hash = sha256(&hashes);
        // Hold the lock while opening, so that concurrent callers wait instead of repeating the work.
        let mut entries = self.0.lock();
        if let Some((_, outcome)) = entries.iter().find(|(known, _)| *known == hash) {
            return outcome.clone();
        }
        let outcome = open();
        if entries.len() == CAPACITY {
            _ = entries.remove(0);
        }
        entries.push((hash, outcome.clone()));
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_stores_are_opened_once() {
        let cache = StoreCache::new();
        let open = |inputs: &[&[u8]], text: &str| cache.get_or_open(inputs, || Ok(text.to_owned())).unwrap();
        assert_eq!(open(&[&b"a"[..], b"bc"], "first"), "first");
        assert_eq!(open(&[&b"a"[..], b"bc"], "again"), "first");
        assert_eq!(open(&[&b"ab"[..], b"c"], "other"), "other");
        for other in 0..CAPACITY as u8 {
            open(&[&[other][..]], "later");
        }
        assert_eq!(open(&[&b"a"[..], b"bc"], "again"), "again");
    }
}
