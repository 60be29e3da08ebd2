//! Detects log truncation, for example after an unclean leader election, that happens while a reader reassigns a
//! partition to its consumer.
//!
//! librdkafka validates its position whenever the leader epoch changes, but forgets the epoch when a partition is
//! assigned again. Readers reassign partitions to seek, to resume and to move between clients. So each reader remembers
//! the epoch of its last record. If the first record after a reassignment has a newer epoch, the leader has changed in
//! between, and the position must be validated before that record is delivered.
//!
//! If the log now ends before the position, no record arrives, and the client stops fetching. The client can validate a
//! position only in a partition that it is fetching, so the reader first makes it fetch from the beginning of the log.
//! This is called a probe.

/// A reader's view of the leader epoch of one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum LeaderEpoch {
    #[default]
    Unknown,
    /// The epoch of the last record. librdkafka tracks it too and validates the position automatically.
    Tracked(i32),
    /// The epoch of the last record before a reassignment. librdkafka has forgotten it.
    Detached(i32),
    /// Like `Detached`, while the client fetches from the start of the log. The fetched messages are discarded.
    Probing(i32),
}

impl LeaderEpoch {
    pub(super) fn get(self) -> Option<i32> {
        match self {
            LeaderEpoch::Unknown => None,
            LeaderEpoch::Tracked(epoch) | LeaderEpoch::Detached(epoch) | LeaderEpoch::Probing(epoch) => Some(epoch),
        }
    }

    /// Records that the partition was reassigned, at or before its previous position.
    pub(super) fn detach(&mut self) {
        *self = self.get().map_or(LeaderEpoch::Unknown, LeaderEpoch::Detached);
    }

    /// Handles an out-of-range position. Returns whether to probe, because truncation may be the cause.
    pub(super) fn start_probe(&mut self) -> bool {
        let LeaderEpoch::Detached(epoch) = *self else { return false };
        *self = LeaderEpoch::Probing(epoch);
        true
    }

    /// Handles a delivered message. If a probe was in progress, ends it and returns the epoch to validate the position
    /// against.
    pub(super) fn end_probe(&mut self) -> Option<i32> {
        let LeaderEpoch::Probing(epoch) = *self else { return None };
        *self = LeaderEpoch::Tracked(epoch);
        Some(epoch)
    }

    /// Handles consecutive records, given the epochs of the first and last. Returns `None` if they can be delivered.
    /// Otherwise the caller must discard them and validate its position against the returned epoch.
    pub(super) fn observe(&mut self, first: Option<i32>, last: Option<i32>) -> Option<i32> {
        match *self {
            LeaderEpoch::Detached(previous) if first > Some(previous) => {
                *self = LeaderEpoch::Tracked(previous);
                Some(previous)
            }
            LeaderEpoch::Probing(_) => self.end_probe(),
            _ => {
                *self = last.map_or(LeaderEpoch::Unknown, LeaderEpoch::Tracked);
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_leader_change_during_reassignment_needs_validation() {
        let mut epoch = LeaderEpoch::default();
        assert_eq!(epoch.observe(Some(1), Some(2)), None);
        assert_eq!(epoch.observe(Some(3), Some(3)), None, "the client has validated this change");
        epoch.detach();
        assert_eq!(epoch.observe(Some(3), Some(4)), None, "the log continues in the same epoch");
        epoch.detach();
        assert_eq!(epoch.observe(Some(6), Some(6)), Some(4));
        assert_eq!(epoch.observe(Some(6), Some(6)), None, "the same records arrive again after validation");
    }

    #[test]
    fn out_of_range_position_is_probed_once_after_reassignment() {
        let mut epoch = LeaderEpoch::Tracked(2);
        assert!(!epoch.start_probe(), "the client has validated the position");
        epoch.detach();
        assert!(epoch.start_probe());
        assert_eq!(epoch.observe(Some(0), Some(0)), Some(2));
        assert!(!epoch.start_probe(), "the position is valid, so retention has deleted it");
    }
}
