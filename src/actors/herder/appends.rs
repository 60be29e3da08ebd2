//! Tracks this worker's in-flight non-transactional appends to the config topic. The control plane needs the start time
//! of the oldest one, because it does not renew this worker's lease while an append is stuck.

use std::collections::BTreeMap;

use connect_cluster::Millis;

#[derive(Default)]
pub(super) struct InFlightAppends {
    /// The start time of each append, keyed by sequence number.
    in_flight: BTreeMap<u64, Millis>,
    last_sequence_number: u64,
    /// The oldest start time last reported to the control plane.
    reported: Option<Millis>,
}

impl InFlightAppends {
    /// Registers an append and returns its sequence number.
    pub(super) fn begin(&mut self, now: Millis) -> u64 {
        self.last_sequence_number += 1;
        self.in_flight.insert(self.last_sequence_number, now);
        self.last_sequence_number
    }

    /// Removes an append that was acknowledged or has failed.
    pub(super) fn end(&mut self, sequence_number: u64) {
        self.in_flight.remove(&sequence_number);
    }

    /// Returns the start time of the oldest in-flight append, if it has changed since the last call. `Some(None)` means
    /// that no append is in flight any more.
    pub(super) fn take_oldest_change(&mut self) -> Option<Option<Millis>> {
        let oldest = self.in_flight.values().next().copied();
        (oldest != std::mem::replace(&mut self.reported, oldest)).then_some(oldest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_only_changes_of_the_oldest_append() {
        let mut appends = InFlightAppends::default();
        assert_eq!(appends.take_oldest_change(), None);
        let (first, second) = (appends.begin(Millis(5)), appends.begin(Millis(7)));
        assert_eq!((appends.take_oldest_change(), appends.take_oldest_change()), (Some(Some(Millis(5))), None));
        appends.end(second);
        assert_eq!(appends.take_oldest_change(), None);
        appends.end(first);
        assert_eq!(appends.take_oldest_change(), Some(None));
    }
}
