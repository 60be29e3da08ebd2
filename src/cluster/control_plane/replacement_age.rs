//! Lets a starting worker skip the startup wait, by learning from a member how long ago a task set or a claim was last
//! replaced.
//!
//! After reading that a task set or a claim was replaced, a worker waits until no lease can be based on an older view:
//! it must catch up with end offsets requested slightly more than one fence timeout later. A starting worker reads the
//! whole history at once, and would have to wait as if every replacement had just happened. A member's probe response
//! therefore includes its *replacement age*: the time from the last replacement that it read until its caught-up time.
//! The caught-up time is when it requested the newest end offsets that it has reached.
//!
//! The starting worker skips the wait only if that age is long enough and both workers are at exactly the same
//! positions, so that they have the same view. It must wait in every other case:
//!
//! * If it has read more than the member, it may have seen a newer replacement.
//! * If it has read less, it may be reading from a stale leader and may be unaware of a running unit.
//! * If the member last caught up too soon after the replacement, it cannot rule out further replacements.

use super::super::member::{Millis, OwnershipRecord};
use super::super::ownership::UnitState;
use super::super::protocol::ReplacementAge;
use super::ControlPlane;

impl ControlPlane {
    /// Returns the replacement age to report to a starting worker, or `None` until this worker has caught up on all
    /// partitions.
    pub fn replacement_age(&self) -> Option<ReplacementAge> {
        let (config, status) = self.lease.positions().split_first()?;
        let replaced_at = self.sets.last_change_at().max(self.last_replacement_at);
        Some(ReplacementAge {
            config: *config,
            status: status.to_vec(),
            for_ms: self.lease.all_caught_up_at()?.since(replaced_at),
        })
    }

    /// Records the time if this ownership record replaces a claim. Must be called before the record is applied.
    pub(super) fn record_replacement(&mut self, unit: &str, ownership: OwnershipRecord, now: Millis) {
        // A record without ownership fields does not show whether the unit was held, so assume that it was.
        let replaces =
            |state: &UnitState| state.record == OwnershipRecord::Java || state.replaced_by(ownership).is_some();
        if self.units.get(unit).is_some_and(replaces) {
            self.last_replacement_at = now;
        }
    }

    /// Applies the replacement age that a member reported. Ignored if this worker is already a member.
    pub(super) fn apply_peer_replacement_age(&mut self, age: Option<ReplacementAge>, now: Millis) {
        let Some(age) = age.filter(|_| self.membership.incarnation().is_none()) else { return };
        let peer_positions = std::iter::once(age.config).chain(age.status.iter().copied());
        if age.for_ms >= self.fence_wait_ms && peer_positions.eq(self.lease.positions().iter().copied()) {
            self.sets.backdate(Millis(now.0.saturating_sub(age.for_ms)));
        }
    }
}
