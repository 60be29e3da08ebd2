//! Brings a unit back to its last holder if the new member that it was handed over to cannot start it (see
//! [`moves`](crate::moves)). Both workers use ordinary claims and releases.

use std::sync::Arc;

use super::ControlPlane;
use crate::assignment::accepts_units;
use crate::eligibility::Pools;
use crate::member::{Incarnation, Millis, OwnershipRecord, Unit};
use crate::moves::Moves;
use crate::ownership::{LocalState, UnitState};
use crate::view_latency::SLOW_LINK_MS;

/// The round trips that a receiver is allowed for its claim, in addition to the claim timeout.
const CLAIM_ROUND_TRIPS: u64 = 4;

/// How often a receiver checks whether its view is current again.
const RECHECK_MS: u64 = 50;

/// The side of the last holder.
impl ControlPlane {
    pub(super) fn is_unsettled(&self, incarnation: Incarnation) -> bool {
        self.membership.members().iter().any(|member| member.incarnation == incarnation && !member.settled)
    }

    /// Returns whether nothing but the balance requires the unit to run elsewhere.
    pub(super) fn may_keep(&self, unit: &Unit) -> bool {
        if unit.pinned_to.is_some() || self.membership.leaving() {
            return false;
        }

        let mut pools = Pools::with_rules(self.membership.members(), self.rules);
        let pool = pools.pool_of(unit);

        pools.members()[pool].iter().any(|member| Some(member.incarnation) == self.membership.incarnation())
    }

    pub(super) fn claim_timeout_ms(&self) -> u64 {
        let timeout_ms = self.hand_over.moves.as_ref().map_or(0, Moves::claim_timeout_ms);

        timeout_ms + CLAIM_ROUND_TRIPS * self.hand_over.latency.usual_ms()
    }

    /// Updates the stranded units that are assigned to this worker.
    pub(super) fn reclaim_stranded(&mut self, now: Millis) {
        let claim_by = now.plus(self.claim_timeout_ms());
        let is_leased = self.is_leased(now);
        let Some(moves) = &mut self.hand_over.moves else { return };

        // Otherwise both workers would claim the unit at the end of a broker outage.
        if !is_leased {
            moves.extend_claim_deadlines(claim_by);
        }

        let mut reclaimed = self.hand_over.reclaimed.clone();
        reclaimed.extend(moves.take_stranded(now));
        reclaimed.retain(|name| self.units.get(name).is_some_and(|state| self.may_reclaim(state)));

        if reclaimed != self.hand_over.reclaimed {
            self.hand_over.reclaimed = reclaimed;
            self.assign_soon(now);
        }
    }

    /// Returns whether this worker is taking the unit back from the member that it was handed over to.
    pub fn is_reclaiming(&self, unit: &str) -> bool {
        self.hand_over.reclaimed.contains(unit)
    }

    fn may_reclaim(&self, state: &UnitState) -> bool {
        let own = self.membership.incarnation();
        let has_same_task_set = state.last_holder(own).is_some();

        has_same_task_set
            && !matches!(state.local, LocalState::Running(_))
            && state.holder().is_none_or(|holder| Some(holder) == own)
            && state.wanted.as_ref().is_some_and(|unit| self.may_keep(unit))
    }
}

/// The side of the receiver.
impl ControlPlane {
    /// Returns whether this worker should ask the others to keep its share, because its link to the brokers is slow.
    pub fn has_slow_link(&self) -> bool {
        self.hand_over.latency.usual_ms() > SLOW_LINK_MS
            && self.membership.incarnation().is_none_or(|own| self.is_unsettled(own))
    }

    /// Returns whether this worker is a new member that is taking its share from the others.
    pub(super) fn is_receiving(&self) -> bool {
        self.hand_over.moves.is_some() && self.membership.incarnation().is_some_and(|own| self.is_unsettled(own))
    }

    /// Returns whether the unit has been released for this worker by a member that could reclaim it.
    pub(super) fn is_handed_over(&self, state: &UnitState) -> bool {
        let own = self.membership.incarnation();
        let Some(last_holder) = state.last_holder(own).filter(|holder| Some(*holder) != own) else { return false };

        self.is_receiving()
            && self.membership.members().iter().filter(accepts_units).any(|member| member.incarnation == last_holder)
    }

    /// Returns until when this worker must leave a free unit to its last holder, if at all.
    pub(super) fn claim_postponed_until(&self, state: &UnitState, now: Millis) -> Option<Millis> {
        // A claim that this worker cannot use soon would block the last holder.
        let may_lose_lease = self.hand_over.latency.is_overdue(self.lease.interval_ms(), now);

        if (may_lose_lease || self.notice_wait_end(state).is_some()) && self.is_handed_over(state) {
            return Some(now.plus(RECHECK_MS));
        }

        let OwnershipRecord::ConnectNode(release) = state.record else { return None };
        let until = state.returned_until.filter(|until| now < *until)?;
        let is_alone = self.membership.members().iter().filter(accepts_units).count() < 2;

        (Some(release.incarnation) == self.membership.incarnation() && !is_alone).then_some(until)
    }

    /// Gives up a claim that has been read back, but cannot be used without a lease.
    pub(super) fn return_unit(&mut self, name: &Arc<str>, now: Millis) {
        let until = now.plus(self.claim_timeout_ms());

        self.units.change(name, |state| {
            state.local = LocalState::Idle;
            state.returned_until = Some(until);

            // The claim was the last write, so the release need not wait for another round trip.
            state.written_at = None;
        });
    }
}
