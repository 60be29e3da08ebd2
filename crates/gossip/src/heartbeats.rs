//! Detects workers whose heartbeats are late. A late worker is usually just busy, and recovers before the failure
//! detector declares it dead.

use std::collections::BTreeMap;
use std::sync::Arc;

/// A worker is late after this many consecutive checks without a new heartbeat. A healthy worker sends heartbeats
/// between any two checks.
///
/// The limit counts checks and not elapsed time. If this process stalls and receives nothing, the stall therefore
/// counts as only one missed check.
const LATE_AFTER_CHECKS: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LastHeartbeat {
    /// The sequence number of the last heartbeat.
    sequence: u64,
    /// The number of consecutive checks that found no newer heartbeat.
    missed_checks: u32,
}

impl LastHeartbeat {
    fn is_late(&self) -> bool {
        self.missed_checks >= LATE_AFTER_CHECKS
    }
}

/// The last heartbeat of each worker, by worker ID.
#[derive(Debug, Default)]
pub struct Heartbeats(BTreeMap<Arc<str>, LastHeartbeat>);

impl Heartbeats {
    /// Records each worker's latest heartbeat number, and must be called at a fixed interval. Returns whether any
    /// worker has become late or has recovered.
    pub fn check(&mut self, latest_sequences: BTreeMap<Arc<str>, u64>) -> bool {
        let previous = std::mem::take(&mut self.0);
        let heartbeat = |(id, sequence): (Arc<str>, u64)| {
            let unchanged = previous.get(&id).filter(|heartbeat| heartbeat.sequence == sequence);
            let missed_checks = unchanged.map_or(0, |heartbeat| heartbeat.missed_checks.saturating_add(1));
            (id, LastHeartbeat { sequence, missed_checks })
        };
        self.0 = latest_sequences.into_iter().map(heartbeat).collect();
        self.0.iter().any(|(id, heartbeat)| heartbeat.is_late() != previous.get(id).is_some_and(LastHeartbeat::is_late))
    }

    /// Returns whether the given worker's heartbeats are late.
    pub fn is_late(&self, id: &str) -> bool {
        self.0.get(id).is_some_and(LastHeartbeat::is_late)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worker_is_late_after_missed_checks_until_next_heartbeat() {
        let mut heartbeats = Heartbeats::default();
        let mut check = |a: u64, b: u64| {
            let changed = heartbeats.check(BTreeMap::from([("a".into(), a), ("b".into(), b)]));
            (changed, heartbeats.is_late("a"), heartbeats.is_late("b"))
        };
        // The arguments are the heartbeat numbers of `a` and `b`. The result is (changed, `a` is late, `b` is late).
        assert_eq!(check(1, 1), (false, false, false));
        for b in 2..=u64::from(LATE_AFTER_CHECKS) {
            assert_eq!(check(1, b), (false, false, false));
        }
        assert_eq!(check(1, 90), (true, true, false));
        assert_eq!(check(1, 91), (false, true, false), "the change is reported only once");
        // A restarted worker's heartbeat numbers start from zero.
        assert_eq!(check(0, 92), (true, false, false));
        assert!(!heartbeats.is_late("c"), "an unknown worker is not late");
    }
}
