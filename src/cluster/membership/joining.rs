//! Decides when this worker joins the group, and whether another member requires it to exit instead.

use std::sync::Arc;

use super::{Membership, MembershipContext, Phase};
use crate::departures::Departure;
use crate::failure_detector::Reachability;
use crate::member::{Incarnation, Member, MemberState, Millis};
use crate::probes::Liveness;
use crate::protocol::{Action, ExitReason, Token};

/// How long an evicted worker that reaches no member waits before it rejoins anyway. If the others are alive, rejoining
/// would take units from them and lead to another eviction. If they are all dead, nothing runs during this delay.
const ISOLATED_REJOIN_DELAY_MS: u64 = 30_000;

impl Membership {
    /// Joins if this worker's ID is free, and either a member responds or no member is alive.
    pub(super) fn try_join(
        &mut self,
        context: &MembershipContext<'_>,
        now: Millis,
        next_token: &mut impl FnMut() -> Token,
        actions: &mut Vec<Action>,
    ) -> Result<(), ExitReason> {
        match self.found_java_workers {
            Some(true) => return Err(ExitReason::JavaGroup),
            Some(false) if context.leased => {}
            Some(false) | None => return Ok(()),
        }

        match self.evicted_at {
            None => self.detector.check_attention(context, now),
            Some(_) => self.detector.reset_attention(),
        }

        if let Some(member) = self.own_record().cloned() {
            match self.detector.verdict(&member, now, actions) {
                // The previous process is leaving, so wait for it.
                Liveness::Alive if member.state == MemberState::Draining => return Ok(()),
                Liveness::Alive => return Err(ExitReason::DuplicateWorkerId { worker: member.id }),
                Liveness::Unknown => return Ok(()),
                Liveness::Dead { .. } => {}
            }
        }
        if !self.probe_incompatible_members(now, actions)? {
            return Ok(());
        }
        let may_join = match self.detector.check_reachability(now, actions) {
            Reachability::Unknown => context.startup_wait_elapsed && !self.depends_on_probes(),
            Reachability::NoOtherMembers => {
                let are_all_gone = self.predecessors(context.departures).iter().all(|(_, is_gone)| *is_gone);

                are_all_gone || context.startup_wait_elapsed || !self.rules.lone_startup_wait()
            }
            Reachability::Reachable => {
                self.check_fence_timeout()?;
                if self.own_record().is_none() && self.members.len() >= self.members_max {
                    return Err(ExitReason::GroupFull { members: self.members.len() });
                }
                context.startup_wait_elapsed
            }
            Reachability::Unreachable => {
                context.startup_wait_elapsed
                    && self.evicted_at.is_none_or(|at| now.since(at) >= ISOLATED_REJOIN_DELAY_MS)
            }
        };
        if may_join {
            self.join_attempts += 1;
            let (token, nonce) = (next_token(), self.nonce(self.join_attempts));
            self.phase = Phase::Joining { token, written_at: None };

            let predecessors = self.predecessors(context.departures).into_iter();
            let confirms = predecessors.filter_map(|(incarnation, is_gone)| is_gone.then_some(incarnation)).collect();
            actions.push(Action::AppendJoined { token, nonce, lease_ms: self.fence_ms, confirms });
        }
        Ok(())
    }

    /// Returns whether the result of the probes could keep this worker from joining.
    fn depends_on_probes(&self) -> bool {
        self.evicted_at.is_some()
            || self.members.len() >= self.members_max
            || self.members.iter().any(|member| member.fence_ms.is_some_and(|theirs| theirs != self.fence_ms))
    }

    /// Returns why this worker cannot share the internal topics with a member, if that is the case.
    fn incompatibility(&self, member: &Member) -> Option<ExitReason> {
        let worker = || member.id.clone();

        if let Some(theirs) = member.group_id.as_ref().filter(|theirs| **theirs != self.group_id) {
            return Some(ExitReason::ForeignGroup {
                worker: worker(),
                theirs: theirs.clone(),
                own: self.group_id.clone(),
            });
        }

        member.outdated_version.clone().map(|version| ExitReason::OutdatedMember { worker: worker(), version })
    }

    /// Probes the incompatible members. Returns whether all are known to be dead, and fails if one responds.
    fn probe_incompatible_members(&mut self, now: Millis, actions: &mut Vec<Action>) -> Result<bool, ExitReason> {
        let mut all_dead = true;

        for member in self.members.clone().iter() {
            let Some(reason) = self.incompatibility(member) else { continue };

            match self.detector.verdict(member, now, actions) {
                Liveness::Alive => return Err(reason),
                Liveness::Unknown => all_dead = false,
                Liveness::Dead { .. } => {
                    self.dead_incompatible.insert(member.incarnation);
                }
            }
        }

        Ok(all_dead)
    }

    /// Fails if an incompatible member may be alive, unless it is a later one of another group, which exits by itself.
    /// This resolves the race in which two groups start at the same time without seeing each other.
    pub(super) fn check_incompatible_members(&self, own: Incarnation) -> Result<(), ExitReason> {
        let is_gone =
            |incarnation| self.dead_incompatible.contains(&incarnation) && !self.detector.is_alive(incarnation);

        for member in self.members.iter() {
            match self.incompatibility(member) {
                Some(ExitReason::ForeignGroup { .. }) if member.incarnation > own => {}
                Some(reason) if !is_gone(member.incarnation) => return Err(reason),
                Some(_) | None => {}
            }
        }

        Ok(())
    }

    /// Fails if a responding member has a different fence timeout.
    fn check_fence_timeout(&self) -> Result<(), ExitReason> {
        let differs = |member: &&Member| member.fence_ms.is_some_and(|theirs| theirs != self.fence_ms);
        let Some(member) = self.detector.alive_members().find(differs) else { return Ok(()) };
        let theirs = member.fence_ms.unwrap_or_default();
        Err(ExitReason::FenceTimeoutMismatch { worker: member.id.clone(), theirs, own: self.fence_ms })
    }

    /// Returns whether a process that listened at this address has exited, or is this process.
    fn is_own_address(&self, address: Option<&Arc<str>>) -> bool {
        address.is_some() && address == self.address.as_ref()
    }

    /// Returns the members and unconfirmed departures, each with whether this process has taken over its address.
    fn predecessors(&self, departures: &[Departure]) -> Vec<(Incarnation, bool)> {
        let members = self.members.iter().map(|member| (member.incarnation, member.address.as_ref()));
        let departed = departures.iter().map(|departure| (departure.incarnation, departure.address.as_ref()));

        members.chain(departed).map(|(incarnation, address)| (incarnation, self.is_own_address(address))).collect()
    }
}
