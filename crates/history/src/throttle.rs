//! Limits how often an entry of the same kind is recorded.

use std::collections::BTreeMap;

/// The time during which an entry is not repeated.
const REPEAT_INTERVAL_MS: i64 = 10 * 60 * 1000;

/// The maximum number of keys that are remembered. Entries with further keys are not limited.
const KEYS_MAX: usize = 10_000;

/// Remembers when the entry for each key was last recorded. Times are milliseconds since the Unix epoch.
#[derive(Debug)]
pub struct Throttle<K>(BTreeMap<K, i64>);

impl<K> Default for Throttle<K> {
    fn default() -> Self {
        Throttle(BTreeMap::new())
    }
}

impl<K: Ord> Throttle<K> {
    pub fn allows(&self, key: &K, now: i64) -> bool {
        self.0.get(key).is_none_or(|recorded_at| !is_recent(*recorded_at, now))
    }

    /// Notes that the entry for `key` has been recorded.
    pub fn insert(&mut self, key: K, now: i64) {
        if self.0.len() == KEYS_MAX {
            self.0.retain(|_, recorded_at| is_recent(*recorded_at, now));
        }
        if self.0.len() < KEYS_MAX {
            self.0.insert(key, now);
        }
    }
}

/// Returns whether an entry that was recorded at this time must not be repeated yet.
pub(crate) fn is_recent(recorded_at: i64, now: i64) -> bool {
    (now - recorded_at).abs() < REPEAT_INTERVAL_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_allowed_again_after_the_interval() {
        let mut throttle = Throttle::default();
        (0..=KEYS_MAX).for_each(|key| throttle.insert(key, 0));
        assert!(!throttle.allows(&0, REPEAT_INTERVAL_MS - 1) && throttle.allows(&0, REPEAT_INTERVAL_MS));
        assert!(throttle.allows(&KEYS_MAX, 0), "a key that cannot be remembered must not lose entries");
        throttle.insert(KEYS_MAX, REPEAT_INTERVAL_MS);
        assert_eq!(throttle.0.len(), 1);
    }
}
