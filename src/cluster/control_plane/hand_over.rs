//! Applies the pacing of [`moves`](crate::moves) to the units that run on this worker.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{ControlPlane, ReconcilePass};
use crate::member::{Incarnation, Member, MemberState, Millis, OwnershipRecord};
use crate::moves::{MoveContext, MoveLimits, Moves};
use crate::ownership::{LocalRun, LocalState, StopMode, UnitState};
use crate::protocol::{Action, Peer};
use crate::view_latency::{SLOW_LINK_MS, ViewLatency};

#[derive(Default)]
pub(super) struct HandOver {
    /// `None` if units stop as soon as they are assigned to another worker.
    pub(super) moves: Option<Moves>,
    /// A leaving worker stops all remaining units at this time.
    leave_by: Millis,
    /// The members that gossip that they have no lease.
    unleased: BTreeSet<Incarnation>,
    pub(super) latency: ViewLatency,
    /// The stranded units that this worker assigns to itself until they run again.
    pub(super) reclaimed: BTreeSet<Arc<str>>,
}

impl HandOver {
    pub(super) fn is_paced(&self, leaving: bool, now: Millis) -> bool {
        self.moves.is_some() && (!leaving || now < self.leave_by)
    }

    pub(super) fn update_peers(&mut self, peers: &[Peer]) {
        self.unleased = peers.iter().filter(|peer| !peer.leased).map(|peer| peer.incarnation).collect();
    }

    pub(super) fn next_deadline(&self, now: Millis) -> Option<Millis> {
        let leave_by = Some(self.leave_by).filter(|at| now < *at);

        self.moves.as_ref()?.next_deadline(now).into_iter().chain(leave_by).min()
    }
}

/// Returns the run of a unit that can stop gracefully in order to move to `receiver`.
fn movable_run(state: &UnitState, receiver: Incarnation) -> Option<LocalRun> {
    let LocalState::Running(run) = state.local else { return None };

    (state.owner == Some(receiver) && run.stop.is_none() && !run.suspended).then_some(run)
}

fn is_loading(member: &Member) -> bool {
    member.profile.is_loading
}

fn has_slow_link(member: &Member) -> bool {
    member.profile.has_slow_link
}

impl ControlPlane {
    /// Makes running units wait for their next owner, and move a few at a time. Call it before the first step.
    pub fn pace_moves(&mut self, limits: MoveLimits) {
        self.hand_over.moves = Some(Moves::new(limits));
    }

    /// Paces the moves of a shutdown too, until this time. Otherwise a shutdown stops all units at once.
    pub fn pace_shutdown_until(&mut self, at: Millis) {
        self.hand_over.leave_by = at;
    }

    /// Returns the connectors with a task that is assigned here, but that another member still holds. Returns `None`
    /// unless this worker accepts units and the assignment is current.
    pub fn incoming_connectors(&self) -> Option<BTreeSet<Arc<str>>> {
        let own = self.membership.incarnation()?;
        let record = self.membership.members().iter().find(|member| member.incarnation == own)?;
        if record.state != MemberState::Joined || self.units.is_assignment_outdated() {
            return None;
        }

        let is_other_member = |holder| holder != own && self.membership.is_member(holder);
        let states = self.units.iter_after(None).map(|(_, state)| state);
        let incoming = states.filter(|state| state.owner == Some(own) && state.holder().is_some_and(is_other_member));

        Some(incoming.filter_map(|state| state.parent_connector.clone()).collect())
    }

    /// Queues a running unit if it is assigned to another worker.
    pub(super) fn enqueue_move(&mut self, name: &str, pass: &ReconcilePass, now: Millis) {
        if let Some(state) = self.units.get(name)
            && let Some(unit) = &state.wanted
            && let Some(receiver) = state.owner.filter(|owner| *owner != pass.own_incarnation)
            && movable_run(state, receiver).is_some()
        {
            let is_optional = self.is_unsettled(receiver) && self.may_keep(unit);

            if let Some(moves) = &mut self.hand_over.moves {
                moves.enqueue(unit, receiver, is_optional, now);
            }
        }
    }

    /// Stops the queued units whose turn has come.
    pub(super) fn start_moves(&mut self, pass: &ReconcilePass, now: Millis, actions: &mut Vec<Action>) {
        if self.is_move_early(pass) {
            return;
        }

        while let Some(unit) = self.take_next_move(pass, now)
            && let Some(LocalState::Running(run)) = self.units.get(&unit).map(|state| state.local)
        {
            self.set_local_state(&unit, LocalState::Running(LocalRun { stop: Some(StopMode::Graceful), ..run }));
            actions.push(Action::StopUnit { unit, claim: run.claim, hard: false });
        }
    }

    /// A new member could not start a unit yet, so handing it over now would only pause it.
    pub(super) fn is_move_early(&self, pass: &ReconcilePass) -> bool {
        self.admission.has_new_member() && !pass.leaving
    }

    fn take_next_move(&mut self, pass: &ReconcilePass, now: Millis) -> Option<Arc<str>> {
        let HandOver { moves, unleased, latency, .. } = &mut self.hand_over;
        let units = &self.units;

        let is_ready = |receiver: Incarnation| {
            !unleased.contains(&receiver)
                && pass.members.iter().any(|member| member.incarnation == receiver && !is_loading(member))
        };
        let is_slower = |receiver: Incarnation| {
            let is_slow = pass.members.iter().any(|member| member.incarnation == receiver && has_slow_link(member));

            unleased.contains(&receiver) || (is_slow && latency.usual_ms() < SLOW_LINK_MS / 2)
        };
        let movable_claim =
            |name: &str, receiver: Incarnation| movable_run(units.get(name)?, receiver).map(|run| run.claim);
        let context = MoveContext {
            own_incarnation: pass.own_incarnation,
            load: units.active_count(),
            leaving: pass.leaving,
            is_ready: &is_ready,
            is_slower: &is_slower,
            movable_claim: &movable_claim,
        };

        moves.as_mut()?.take_next(&context, now)
    }

    /// Updates a unit's transit with a record that has not been applied yet.
    pub(super) fn record_arrival(&mut self, unit: &str, ownership: OwnershipRecord, now: Millis) {
        let claim_by = now.plus(self.claim_timeout_ms());
        let Some(moves) = &mut self.hand_over.moves else { return };
        let OwnershipRecord::ConnectNode(record) = &ownership else { return };

        moves.on_record(unit, record, claim_by, now);

        let holder = self.units.get(unit).and_then(|state| state.record.holder());
        if record.held && holder.is_some_and(|holder| holder.same_claim(record)) {
            moves.on_started(unit, record, now);
        }
    }
}
