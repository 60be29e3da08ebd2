//! Computes the lease duration that this worker must use. Each worker advertises its duration in its member record in
//! the config topic, and must never exceed a duration that another worker may be relying on.
//!
//! * A *shorter* duration applies as soon as it is written. Other workers may read the record long before this worker
//!   does, especially if this worker reads the config topic from a stale leader.
//! * Only one change is in flight at a time. Until a written duration has been read back, this worker repeats it in
//!   each member record that it writes, because two records in flight could be stored in the opposite order.
//! * A *longer* duration applies only [`PROPAGATION_DELAY_MS`] after it is read back, because others may still rely on
//!   the previous one. For example, a member record with a longer duration may be stored just after this worker's
//!   eviction, which makes the worker a member again. A worker that reads from a stale leader may have seen only the
//!   eviction, and so waits only for the previous duration before it takes over.

use super::member::Millis;
use super::rules::Rules;

/// The assumed upper bound on each of two delays: until other workers learn of a record that this worker has read, and
/// until this worker learns of a record with a shorter duration that was stored later than expected.
///
/// A worker that reads from a stale leader either learns through gossip that others have read further, or loses its
/// lease because its writes are not acknowledged. Losing the lease takes five seconds. Two workers may read from stale
/// leaders, and the second may start its five seconds only when the first has finished, so the delay is twice that
/// time. There is no bound for a worker that receives no gossip while its writes reach the new leader. The simulator
/// limits that situation to ten fence timeouts.
const PROPAGATION_DELAY_MS: u64 = 10_000;

#[derive(Default)]
pub(super) struct OwnLease {
    /// The duration in the last record read back, in milliseconds. `None` if there is no record or it has no duration.
    confirmed: Option<u64>,
    /// A duration that has been written but not read back yet.
    pending: Option<u64>,
    /// The previous, shorter duration after an increase, and the time until which it still applies.
    previous: Option<(u64, Millis)>,
}

impl OwnLease {
    /// Returns the duration to put in a record that is written now, and marks it as written. This is `wanted_ms` unless
    /// another change is still in flight.
    pub(super) fn next_advertised(&mut self, wanted_ms: u64) -> u64 {
        let advertised = self.pending.unwrap_or(wanted_ms);
        self.pending = (self.confirmed != Some(advertised)).then_some(advertised);
        advertised
    }

    /// Applies the duration in this worker's last record. `None` if there is no record or it has no duration.
    pub(super) fn read_back(&mut self, advertised: Option<u64>, now: Millis) {
        if advertised != self.confirmed {
            let previous = self
                .effective_ms(Rules::ALL)
                .filter(|previous| advertised.is_some_and(|advertised| advertised > *previous));
            self.previous = previous.map(|previous| (previous, now.plus(PROPAGATION_DELAY_MS)));
        }
        self.confirmed = advertised;
        if advertised.is_none() || advertised == self.pending {
            self.pending = None;
        }
    }

    /// Drops the previous duration once the propagation delay has passed.
    pub(super) fn tick(&mut self, now: Millis) {
        self.previous = self.previous.filter(|(_, until)| now < *until);
    }

    /// Returns whether the last record has the wanted duration and no change is in flight. Without a recorded
    /// duration, there is nothing to update.
    pub(super) fn is_advertised(&self, wanted_ms: u64) -> bool {
        self.confirmed.is_none_or(|confirmed| confirmed == wanted_ms && self.pending.is_none())
    }

    /// Returns the duration to use, in milliseconds. `None` means the fence timeout. `rules` lets tests disable a rule;
    /// [`Rules::ALL`] enables all of them.
    pub(super) fn effective_ms(&self, rules: Rules) -> Option<u64> {
        let pending = self.pending.filter(|_| rules.shorter_lease_on_write());
        let advertised = self.confirmed.map(|confirmed| pending.map_or(confirmed, |pending| confirmed.min(pending)))?;
        let previous = self.previous.filter(|_| rules.longer_lease_delayed());
        Some(previous.map_or(advertised, |(previous, _)| advertised.min(previous)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shorter_lease_applies_when_written() {
        let mut lease = OwnLease::default();
        lease.read_back(Some(1000), Millis(0));
        assert_eq!((lease.next_advertised(500), lease.effective_ms(Rules::ALL)), (500, Some(500)));
        assert_eq!(
            (lease.next_advertised(1000), lease.effective_ms(Rules::ALL)),
            (500, Some(500)),
            "only one change is in flight at a time"
        );
        assert!(!lease.is_advertised(500) && !lease.is_advertised(1000));
        lease.read_back(Some(500), Millis(0));
        assert!(lease.is_advertised(500) && !lease.is_advertised(1000));
        assert_eq!((lease.next_advertised(1000), lease.effective_ms(Rules::ALL)), (1000, Some(500)));
        lease.read_back(Some(1000), Millis(0));
        lease.tick(Millis(PROPAGATION_DELAY_MS));
        assert_eq!((lease.is_advertised(1000), lease.effective_ms(Rules::ALL)), (true, Some(1000)));
    }

    #[test]
    fn duration_of_ended_incarnation_is_discarded() {
        let mut lease = OwnLease::default();
        lease.read_back(Some(1000), Millis(0));
        lease.next_advertised(500);
        lease.read_back(None, Millis(0));
        assert_eq!((lease.next_advertised(1000), lease.effective_ms(Rules::ALL)), (1000, None));
        lease.read_back(Some(1000), Millis(0));
        assert_eq!((lease.is_advertised(1000), lease.effective_ms(Rules::ALL)), (true, Some(1000)));
    }

    #[test]
    fn longer_lease_applies_after_propagation_delay() {
        let mut lease = OwnLease::default();
        lease.read_back(Some(500), Millis(0));
        lease.read_back(Some(1000), Millis(20_000));
        lease.read_back(Some(1000), Millis(25_000));
        lease.tick(Millis(29_999));
        assert_eq!(
            (lease.is_advertised(1000), lease.effective_ms(Rules::ALL)),
            (true, Some(500)),
            "reading the same duration again does not restart the delay"
        );
        lease.tick(Millis(30_000));
        assert_eq!(lease.effective_ms(Rules::ALL), Some(1000));
        lease.read_back(Some(500), Millis(40_000));
        assert_eq!(lease.effective_ms(Rules::ALL), Some(500), "a shorter duration applies immediately");
        lease.read_back(None, Millis(50_000));
        lease.read_back(Some(1000), Millis(50_000));
        assert_eq!(
            lease.effective_ms(Rules::ALL),
            Some(1000),
            "the previous incarnation's duration does not apply to a new one"
        );
    }

    #[test]
    fn record_without_duration_needs_no_update() {
        let mut lease = OwnLease::default();
        lease.next_advertised(1000);
        lease.read_back(None, Millis(0));
        assert_eq!((lease.is_advertised(500), lease.effective_ms(Rules::ALL)), (true, None));
    }
}
