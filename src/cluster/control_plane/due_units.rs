//! Finds the units that are due, and computes the inputs that their reconciliation shares.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{ControlPlane, LeaseScope, ReconcilePass, SharedInputs};
use crate::assignment::{accepts_units, count_new};
use crate::barrier::is_quiet;
use crate::member::{Member, Millis, NO_SET};
use crate::ownership::{LocalState, UnitState};
use crate::protocol::Action;

/// How long a second-choice owner (see `assignment`) waits for the preferred worker to claim a unit. This is several
/// times the latency of a record between workers. Two conflicting claims cost a wasted start and one fence timeout.
const SECOND_CHOICE_DELAY_MS: u64 = 100;

/// Limits the rate of assignments: the interval between two of them is at least 1 ms per this number of units.
/// Computing an assignment takes a few percent of that interval.
const UNITS_PER_ASSIGNMENT_MS: u64 = 100;

/// Every member repeats the assignment after every claim. The interval is multiplied for each such number of members,
/// up to [`STRETCHED_INTERVAL_MAX_MS`], so that the total cost does not grow with the group.
const MEMBERS_PER_INTERVAL: u64 = 4;

const STRETCHED_INTERVAL_MAX_MS: u64 = 400;

/// The limit for the intervals of [`slowed_interval_ms`] and [`rebalance_interval_ms`].
const SLOW_INTERVAL_MAX_MS: u64 = 4_000;

/// An overloaded worker takes long to renew its view. It lets this many renewal times pass between assignments.
const RENEWALS_PER_ASSIGNMENT: u64 = 20;

/// The largest factor by which slow renewals lengthen the interval, so that they do not delay a cheap assignment.
const SLOWDOWN_MAX: u64 = 10;

fn slowed_interval_ms(interval_ms: u64, renewal_ms: u64) -> u64 {
    let longest_ms = (interval_ms * SLOWDOWN_MAX).min(SLOW_INTERVAL_MAX_MS);

    (renewal_ms * RENEWALS_PER_ASSIGNMENT).min(longest_ms).max(interval_ms)
}

/// Returns the interval for changes that affect only the balance. An assignment takes longer with each new member.
fn rebalance_interval_ms(interval_ms: u64, new_members: usize) -> u64 {
    (interval_ms * new_members as u64).min(SLOW_INTERVAL_MAX_MS).max(interval_ms)
}

fn assignment_interval_ms(units: usize, members: usize) -> u64 {
    let base_ms = units as u64 / UNITS_PER_ASSIGNMENT_MS;
    let stretched_ms = base_ms * (members as u64 / MEMBERS_PER_INTERVAL);

    stretched_ms.min(STRETCHED_INTERVAL_MAX_MS).max(base_ms)
}

impl ControlPlane {
    /// Reconciles the units that are due.
    pub(super) fn reconcile_due(&mut self, now: Millis, actions: &mut Vec<Action>) {
        self.mark_due_units(now);
        let due = self.units.take_due();
        let due: Vec<Arc<str>> = due.into_iter().filter(|unit| !self.forget_if_obsolete(unit, now)).collect();
        let Some(own_incarnation) = self.membership.incarnation() else { return };
        let SharedInputs { leaving, deadline_near, ref members, .. } = self.last_inputs;
        let (members, folded_as_far_as_writers, barrier_open) =
            (members.clone(), self.has_folded_as_far_as_all_writers(), self.barrier_states(&due, now));
        let pass =
            ReconcilePass { own_incarnation, leaving, deadline_near, members, folded_as_far_as_writers, barrier_open };
        #[cfg(any(test, feature = "switches"))]
        {
            self.reconciliations += due.len();
        }
        for unit in &due {
            self.reconcile(unit, &pass, now, actions);
        }

        while !self.is_claim_paced()
            && let Some(unit) = self.units.take_paced()
        {
            self.reconcile(&unit, &pass, now, actions);
        }

        self.start_moves(&pass, now, actions);
    }

    /// Marks units as due for reasons other than a change to the unit itself.
    fn mark_due_units(&mut self, now: Millis) {
        let inputs = SharedInputs {
            own_incarnation: self.membership.incarnation(),
            leaving: self.membership.leaving(),
            deadline_near: self.membership.is_deadline_near(now),
            is_admitted: self.admission.is_admitted(now),
            has_new_member: self.admission.has_new_member(),
            are_moves_paced: self.hand_over.is_paced(self.membership.leaving(), now),
            members: self.membership.members().clone(),
        };
        self.units.set_own_incarnation(inputs.own_incarnation);

        // Moves begin once the new members are admitted, and all workers must then agree on them.
        if self.last_inputs.has_new_member && !inputs.has_new_member {
            self.rebalance_at = now;
        }

        if inputs != self.last_inputs {
            self.last_inputs = inputs;
            self.units.mark_own_due();
        }

        if !self.rules.only_due() {
            self.units.mark_all_due();
        }

        // Leases come and go when the machine is busy, so a change must not cost time for every unit of the group.
        let lease_state = |it| (self.has_lease(LeaseScope::Status(it), now), self.may_run(it, now));
        let leases: Vec<(bool, bool)> = self.lease.partitions().map(lease_state).collect();

        if leases != self.last_leases {
            self.last_leases = leases;
            self.units.mark_lease_dependent_due();
        }
        self.assign(now);
        self.units.mark_expired_due(now);
        if self.lease.take_advanced() && self.rules.due_on_catch_up() {
            self.extension.forget_former_members(self.lease.all_caught_up_at().unwrap_or_default());
            self.sets.prune_removed_connectors(self.lease.all_caught_up_at(), self.fence_wait_ms);
            self.units.mark_waiting_due();
        }
        if self.notice_waits.update(self.lease.config_caught_up_at(), now, self.rules) {
            self.units.mark_waiting_due();
        }
        if self.position != self.previous_position {
            self.previous_position = self.position;
            self.units.mark_awaiting_fold_due();
        }
        if self.has_folded_as_far_as_all_writers() != self.had_folded_as_far_as_writers {
            self.had_folded_as_far_as_writers = self.has_folded_as_far_as_all_writers();
            self.units.mark_waiting_due();
        }
        for connector in self.units.take_changed_barriers() {
            if self.is_barrier_open(&connector, now) {
                self.units.mark_blocked_due(&connector);
            }
        }
    }

    /// Returns whether this worker is settled, but would take units from others if it were new. This scans all units.
    pub fn is_below_share(&self) -> bool {
        self.rules.rebalance() && self.units.is_below_share(self.membership.members(), self.rules)
    }

    /// Returns whether this worker should mark itself as unsettled, in order to take units from others.
    pub(super) fn check_balance(&mut self, now: Millis) -> bool {
        if self.next_assignment_at().is_some() {
            return false;
        }

        if self.balance.take_due(now) {
            self.balance.is_below_share = self.is_below_share();
        }

        self.balance.is_below_share
    }

    /// Recomputes the assignment if its inputs changed. Rate-limited because it scans all units.
    pub(super) fn assign(&mut self, now: Millis) {
        self.units.check_rebalance_delay(now);
        if self.next_assignment_at().is_none_or(|at| now < at) {
            return;
        }

        let members = self.membership.members();
        self.share = self.units.assign(members, &self.hand_over.reclaimed, now, SECOND_CHOICE_DELAY_MS, self.rules);
        self.balance.on_assigned(now);

        let interval_ms = assignment_interval_ms(self.units.count(), members.len());
        let interval_ms = slowed_interval_ms(interval_ms, self.hand_over.latency.usual_ms());

        self.assign_at = now.plus(interval_ms);
        self.rebalance_at = now.plus(rebalance_interval_ms(interval_ms, count_new(members)));
    }

    /// Returns when the next assignment is due, if one is needed.
    pub(super) fn next_assignment_at(&self) -> Option<Millis> {
        if self.units.is_assignment_outdated() {
            return Some(self.assign_at);
        }

        self.units.needs_assignment().then_some(self.rebalance_at)
    }

    /// Requests an assignment for a change of the members. Must be called before the membership learns of it.
    pub(super) fn request_assignment_for(&mut self, members: &[Member], now: Millis) {
        let accepting: BTreeSet<_> = members.iter().filter(accepts_units).map(|member| member.incarnation).collect();
        let mut previous = self.membership.members().iter().filter(accepts_units);
        let has_lost_member = previous.any(|member| !accepting.contains(&member.incarnation));

        if has_lost_member {
            self.balance.on_member_lost(now);
        }

        if has_lost_member || self.units.had_free_units() || count_new(members) <= 1 {
            self.assign_soon(now);
        } else {
            self.units.invalidate_balance();
        }
    }

    /// Requests an assignment without the longer interval of a large group, because stopped units may depend on it.
    pub(super) fn assign_soon(&mut self, now: Millis) {
        self.units.invalidate_assignment();
        self.assign_at = self.assign_at.min(now.plus(assignment_interval_ms(self.units.count(), 1)));
    }

    /// Removes a unit whose state is no longer needed, and returns whether it is gone. A unit without a record still
    /// counts for its connector's barrier until the barrier wait has elapsed.
    fn forget_if_obsolete(&mut self, name: &Arc<str>, now: Millis) -> bool {
        let is_obsolete = self.units.get(name).is_none_or(|state| {
            let caught_up_at = self.lease.caught_up_at(state.partition);
            state.is_obsolete(now)
                && self.sets.wait_elapsed(state.parent_connector.as_ref(), caught_up_at, self.fence_wait_ms)
        });
        if is_obsolete {
            self.units.remove(name);
        }
        is_obsolete
    }

    /// Returns whether this worker has folded at least as far as the writers of all ownership records that it has read.
    pub(super) fn has_folded_as_far_as_all_writers(&self) -> bool {
        !self.rules.fold_before_claim() || self.records_ahead.is_caught_up(self.position)
    }

    /// Returns whether this worker has folded at least as far as the writer of this unit's ownership record.
    pub(super) fn has_folded_as_far_as_writer(&self, state: &UnitState) -> bool {
        !self.rules.fold_before_claim() || state.is_writer_offset_folded(self.position)
    }

    /// Returns whether the barrier is open, for each connector in which one of the due units has a claim that could
    /// start.
    fn barrier_states(&self, due: &[Arc<str>], now: Millis) -> BTreeMap<Arc<str>, bool> {
        let mut barrier_open: BTreeMap<Arc<str>, bool> = BTreeMap::new();
        for state in due.iter().filter_map(|unit| self.units.get(unit)) {
            let may_start = match state.local {
                LocalState::Claiming { .. } => !self.rules.read_back(),
                LocalState::Claimed { .. } => true,
                LocalState::Idle | LocalState::Running(_) => false,
            };
            if let Some(connector) =
                state.parent_connector.as_ref().filter(|connector| may_start && !barrier_open.contains_key(*connector))
            {
                barrier_open.insert(connector.clone(), self.is_barrier_open(connector, now));
            }
        }
        barrier_open
    }

    fn is_barrier_open(&self, connector: &Arc<str>, now: Millis) -> bool {
        let commit = self.sets.commit_offset(Some(connector));
        // Units stop roughly in name order, so searching from the end finds a unit that is not quiet sooner.
        commit != NO_SET
            && self.units.task_states(connector).rev().all(|state| self.is_unit_quiet(connector, commit, state, now))
    }

    /// Returns whether this task is *quiet*: it cannot be running for a task set older than the one whose commit record
    /// is at offset `commit` (see `barrier`).
    pub(super) fn is_unit_quiet(&self, connector: &Arc<str>, commit: i64, state: &UnitState, now: Millis) -> bool {
        let wait_elapsed =
            self.sets.wait_elapsed(Some(connector), self.lease.caught_up_at(state.partition), self.fence_wait_ms);
        is_quiet(state, commit, now, wait_elapsed, self.rules)
    }
}

#[cfg(test)]
mod tests {
    use super::{assignment_interval_ms, rebalance_interval_ms, slowed_interval_ms};

    #[test]
    fn overloaded_worker_postpones_only_expensive_assignments() {
        assert_eq!([2, 100, 900].map(|renewal_ms| slowed_interval_ms(400, renewal_ms)), [400, 2_000, 4_000]);
        assert_eq!([0, 2].map(|interval_ms| slowed_interval_ms(interval_ms, 900)), [0, 20]);
    }

    #[test]
    fn balance_is_updated_less_often_while_many_members_join() {
        assert_eq!([0, 1, 3, 20].map(|new_members| rebalance_interval_ms(400, new_members)), [400, 400, 1_200, 4_000]);
    }

    #[test]
    fn large_groups_assign_less_often() {
        assert_eq!([1, 7, 12, 500].map(|members| assignment_interval_ms(6_000, members)), [60, 60, 180, 400]);
        assert_eq!([50, 100_000].map(|units| assignment_interval_ms(units, 500)), [0, 1_000]);
    }
}
