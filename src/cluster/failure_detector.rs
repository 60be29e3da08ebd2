//! Decides which members this worker watches, and when it evicts them.
//!
//! * *Watched members*: each worker regularly probes its successors in the ring of worker IDs, so every member is
//!   watched by a few others. A successor that gossip has *lost* (no longer reports as alive) is watched but does not
//!   count towards that number, so that simultaneous failures are detected in parallel.
//! * *Late members*: if a watched member's heartbeats are late, it is probed immediately, both directly and indirectly.
//!   Probes of a dead machine run until they time out, so starting them early lets their timeouts run in parallel with
//!   gossip's own detection delay. If the heartbeats resume, a failed probe counts as an ordinary failure.
//! * *Failed members*: a member is evicted if it responds to neither direct nor indirect probes (see `probes`). It is
//!   also evicted if it is alive but gossips that it has had no lease for [`MAX_TIME_WITHOUT_LEASE_MS`], because it
//!   cannot run its units.
//! * *Isolation*: a worker that has reached no member since the suspected member stopped responding is probably cut off
//!   itself. It delays the eviction, so that the other workers, if they are alive, can evict it first. It never evicts
//!   a member whose gossip still arrives, because then only its own outbound connections are broken.
//!
//! The time limits here are checked on every step, which happens at least as often as end offsets are requested, so
//! they need no deadlines of their own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::member::{Incarnation, Member, Millis, WorkerId};
use super::membership::MembershipContext;
use super::probes::{Liveness, ProbeOptions, Probes};
use super::protocol::{Action, Peer, ProbeResult, Token};

/// The number of ring successors that each member watches, not counting members that gossip has lost.
const WATCHED_SUCCESSORS: usize = 2;

/// The number of probe rounds for a member that gossip has lost, if gossip has lost all other members too.
const ROUNDS_WITHOUT_RELAYS: u32 = 2;

/// How long a live member may be without a lease, while this worker has one, before it is evicted.
const MAX_TIME_WITHOUT_LEASE_MS: u64 = 5_000;

/// The extra eviction delay for a worker that reaches none of several other members. It gives those members time to
/// evict this worker first.
const ISOLATED_EVICTION_DELAY_MS: u64 = 2_000;

/// Whether a worker that is about to join can reach the watched members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reachability {
    /// Probing is still in progress.
    Unknown,
    /// At least one member responded.
    Reachable,
    /// No member responded.
    Unreachable,
    NoOtherMembers,
}

pub(super) struct FailureDetector {
    id: WorkerId,
    /// All other members, in ring order.
    ring: Arc<[Member]>,
    watched: Arc<[Member]>,
    /// The members that can relay indirect probes. Members that gossip has lost come last.
    relays: Vec<WorkerId>,
    live_relay_count: usize,
    probes: Probes,
    /// The incarnations that gossip reports as alive, even if their records have not been read, and since when each has
    /// been without a lease (`None` if it has one). Bounded by gossip's maximum cluster size.
    live: BTreeMap<Incarnation, Option<Millis>>,
    /// The live incarnations whose heartbeats are late.
    late: BTreeSet<Incarnation>,
    /// Members that gossip used to report as alive and no longer does.
    lost: BTreeSet<Incarnation>,
    /// Whether this worker had a lease at the last check. Only a worker with a lease may evict.
    was_leased: bool,
    /// Since when this worker has had a lease for all partitions.
    leased_since: Option<Millis>,
}

impl FailureDetector {
    pub(super) fn new(id: WorkerId) -> Self {
        FailureDetector {
            id,
            ring: Arc::new([]),
            watched: Arc::new([]),
            relays: Vec::new(),
            live_relay_count: 0,
            probes: Probes::default(),
            live: BTreeMap::new(),
            late: BTreeSet::new(),
            lost: BTreeSet::new(),
            was_leased: false,
            leased_since: None,
        }
    }

    pub(super) fn set_members(&mut self, members: &[Member]) {
        self.probes.retain(members);
        self.lost.retain(|incarnation| members.iter().any(|member| member.incarnation == *incarnation));
        self.ring = ring(&self.id, members);
        self.update_watched();
    }

    /// Updates the members that gossip reports as alive. Returns whether gossip has just lost a member.
    pub(super) fn update_peers(&mut self, peers: &[Peer], now: Millis) -> bool {
        let before = std::mem::take(&mut self.live);
        for peer in peers {
            let unleased_since = before.get(&peer.incarnation).copied().flatten().unwrap_or(now);
            self.live.insert(peer.incarnation, (!peer.leased).then_some(unleased_since));
        }
        let late = peers.iter().filter(|peer| peer.late).map(|peer| peer.incarnation).collect();
        let previously_late = std::mem::replace(&mut self.late, late);
        // Probe only newly late members, because updates about other members also trigger this call.
        self.late.difference(&previously_late).for_each(|incarnation| self.probes.suspect(*incarnation, now));
        let is_member = |incarnation: &Incarnation| self.ring.iter().any(|member| member.incarnation == *incarnation);
        let newly_lost: Vec<_> =
            before.into_keys().filter(|incarnation| !self.live.contains_key(incarnation)).filter(is_member).collect();
        for incarnation in &newly_lost {
            self.probes.suspect(*incarnation, now);
            self.lost.insert(*incarnation);
        }
        self.lost.retain(|incarnation| !self.live.contains_key(incarnation));
        self.update_watched();
        !newly_lost.is_empty()
    }

    fn update_watched(&mut self) {
        let is_lost = |member: &Member| self.lost.contains(&member.incarnation);
        let mut live_count = 0;
        let watched = self.ring.iter().take_while(|member| {
            let is_needed = live_count < WATCHED_SUCCESSORS;
            live_count += usize::from(!is_lost(member));
            is_needed
        });
        let previously_watched = std::mem::replace(&mut self.watched, watched.cloned().collect());
        let was_watched = |incarnation| previously_watched.iter().any(|member| member.incarnation == incarnation);
        for member in self.watched.iter().filter(|member| !was_watched(member.incarnation)) {
            self.probes.forget(member.incarnation);
        }
        // Lost members can still relay probes, because gossip itself may be what is broken.
        let (lost, not_lost): (Vec<&Member>, Vec<&Member>) = self.ring.iter().partition(|member| is_lost(member));
        self.live_relay_count = not_lost.len();
        self.relays = not_lost.into_iter().chain(lost).map(|member| member.id.clone()).collect();
    }

    /// Discards the probe results of the watched members, because they may be outdated.
    pub(super) fn reset_probes(&mut self) {
        self.watched.iter().for_each(|member| self.probes.forget(member.incarnation));
    }

    pub(super) fn handle_probe_result(&mut self, incarnation: Incarnation, result: ProbeResult, now: Millis) {
        self.probes.handle_result(incarnation, result, now);
    }

    pub(super) fn handle_disconnect(&mut self, incarnation: Incarnation, now: Millis) {
        self.probes.handle_disconnect(incarnation, now);
    }

    /// Returns the current verdict on the member, and emits any probes that are due.
    pub(super) fn verdict(&mut self, member: &Member, now: Millis, actions: &mut Vec<Action>) -> Liveness {
        let is_lost = self.lost.contains(&member.incarnation);
        let max_rounds = is_lost.then_some(if self.live_relay_count > 0 { 1 } else { ROUNDS_WITHOUT_RELAYS });
        let is_late = self.late.contains(&member.incarnation);
        self.probes.verdict(member, ProbeOptions { relays: &self.relays, max_rounds, is_late }, now, actions)
    }

    /// Probes the watched members on behalf of a worker that has not joined yet.
    pub(super) fn check_reachability(&mut self, now: Millis, actions: &mut Vec<Action>) -> Reachability {
        self.was_leased = false;
        self.leased_since = None;
        let watched = self.watched.clone();
        if watched.is_empty() {
            return Reachability::NoOtherMembers;
        }
        let verdicts: Vec<Liveness> = watched.iter().map(|member| self.verdict(member, now, actions)).collect();
        if verdicts.contains(&Liveness::Alive) {
            Reachability::Reachable
        } else if verdicts.contains(&Liveness::Unknown) {
            Reachability::Unknown
        } else {
            Reachability::Unreachable
        }
    }

    /// Returns whether the current verdict on the member is `Alive`.
    pub(super) fn is_alive(&self, incarnation: Incarnation) -> bool {
        self.probes.is_alive(incarnation)
    }

    /// Returns the watched members whose current verdict is `Alive`.
    pub(super) fn alive_members(&self) -> impl Iterator<Item = &Member> {
        self.watched.iter().filter(|member| self.probes.is_alive(member.incarnation))
    }

    /// Probes the watched members and requests the eviction of failed members. Only a worker with a lease evicts.
    pub(super) fn evict(
        &mut self,
        context: &MembershipContext,
        now: Millis,
        next_token: &mut impl FnMut() -> Token,
        actions: &mut Vec<Action>,
    ) {
        if context.leased && !self.was_leased {
            // Verdicts reached without a lease are unreliable, because this worker may have been the one that was cut
            // off.
            self.probes.forget_dead(now);
        }
        self.was_leased = context.leased;
        self.leased_since = context.all_leased.then(|| self.leased_since.unwrap_or(now));
        let watched = self.watched.clone();
        for member in &*watched {
            let verdict = self.verdict(member, now, actions);
            if context.leased
                && (self.has_lacked_lease_too_long(member.incarnation, now)
                    || self.is_dead(member.incarnation, verdict, now))
            {
                self.probes.request_eviction(member, now, &mut *next_token, actions);
            }
        }
    }

    /// Returns whether the member is alive but has been without a lease for too long. Only time during which this
    /// worker had a lease for all partitions counts, so that a partition outage that affects all workers causes no
    /// evictions.
    fn has_lacked_lease_too_long(&self, incarnation: Incarnation, now: Millis) -> bool {
        let since = self.live.get(&incarnation).copied().flatten().zip(self.leased_since);
        since.is_some_and(|(theirs, own)| now.since(theirs.max(own)) >= MAX_TIME_WITHOUT_LEASE_MS)
    }

    fn is_dead(&self, incarnation: Incarnation, verdict: Liveness, now: Millis) -> bool {
        let Liveness::Dead { since, silent_since } = verdict else { return false };
        let is_isolated = self.ring.len() > 1 && self.probes.last_contact().is_none_or(|at| at < silent_since);
        !is_isolated || (now.since(since) >= ISOLATED_EVICTION_DELAY_MS && !self.live.contains_key(&incarnation))
    }

    /// Handles a rejected or failed eviction. Returns whether the token belonged to an eviction.
    pub(super) fn handle_eviction_failure(&mut self, token: Token, now: Millis) -> bool {
        self.probes.handle_eviction_failure(token, now)
    }

    /// Returns the number of members with probe or gossip state.
    pub(super) fn tracked_count(&self) -> usize {
        self.probes.count().max(self.live.len() + self.lost.len())
    }

    /// Returns when the next probe is due or times out.
    pub(super) fn next_deadline(&self, now: Millis) -> Option<Millis> {
        self.probes.next_deadline(now)
    }
}

/// Returns the other members in ring order, starting with the successor of `id`.
fn ring(id: &WorkerId, members: &[Member]) -> Arc<[Member]> {
    let mut others: Vec<&Member> = members.iter().filter(|member| member.id != *id).collect();
    others.sort_by(|one, other| (one.id < *id, &one.id).cmp(&(other.id < *id, &other.id)));
    others.into_iter().cloned().collect()
}
