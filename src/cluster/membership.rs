//! Manages this worker's membership of the group: joining, eviction and rejoining, draining and leaving.
//!
//! A member is a worker whose last `worker-*` record has a value. A tombstone removes it, regardless of which worker
//! wrote the tombstone. A process recognizes its own record by a nonce, and the offset of its `joined` record is its
//! incarnation. A join with an unknown outcome is never resent. The next attempt uses a new nonce, and whichever of the
//! process's records is last in the topic applies.
//!
//! * *Join*: a worker joins once all of these hold:
//!   * It has read the config topic to its end, and the group has no Java workers.
//!   * If it was evicted, or a live member would make it exit: one of the members that it probes responds, or all of
//!     them are found dead. An evicted worker that reaches no member waits longer, because it may be cut off.
//!   * No lease can be based on a view older than its own (see `barrier`), or no other worker can have one: there
//!     are no other members, and all departures are confirmed (see `departures`).
//!   * No live process has its worker ID. If one has, the worker exits, unless that process is leaving. The record of a
//!     dead process is overwritten.
//! * *Becoming a member*: the worker acts as a member only after it has folded its own record, never on the
//!   acknowledgement alone.
//! * *Another `group.id`*: if a live worker of another group joined first, this worker exits, because the connectors of
//!   the two groups could not be told apart.
//! * *An outdated member*: if a live member's version is too old, this worker exits, whichever joined first. That
//!   version would not notice the difference, and could run a unit twice.
//! * *Duplicate worker ID*: if a later incarnation with an unknown nonce appears under this worker's ID, this worker
//!   stops all units and exits. Otherwise the two processes would evict each other in turn.
//! * *Being evicted*: if its record disappears, the worker stops all units and rejoins with exponential backoff from 1
//!   s to 60 s. Without backoff, two workers that cannot reach each other would evict each other endlessly. An
//!   eviction is final: if a late record names the ended incarnation again, the worker replaces it by joining anew.
//! * *Evicting*: a worker with a lease evicts failed members (see `failure_detector`). It uses compare-and-append, so a
//!   member that has rejoined in the meantime is not removed.
//! * *Settling*: after holding its share of the units for half a second, a worker marks itself as settled and stops
//!   taking units from others. It marks itself as unsettled again if it has less than its share (see `balance`).
//! * *Advertising a lease duration*: every member record contains the member's lease duration (see `advertised_leases`
//!   and `own_lease`). A joining worker advertises the full fence timeout, because it starts a lot of work at once. A
//!   settled member rewrites its record to change the duration (see `lease_tuning`).
//! * *Publishing an offer*: a member rewrites its record whenever that differs from its offer (see `profile`), even if
//!   a late record is the cause. When a drain ends, the record marks it as unsettled, so that it gets units again.
//! * *Leaving*: the worker writes `draining`, stops and releases all units, and only then writes its tombstone. In the
//!   opposite order, others would consider the incarnation ended while its units are still stopping.

mod joining;

use std::collections::BTreeSet;
use std::sync::Arc;

use super::control_plane::ControlPlaneSettings;
use super::departures::Departure;
use super::failure_detector::FailureDetector;
use super::member::{Incarnation, Member, MemberState, Millis, Nonce, WorkerId};
use super::own_lease::OwnLease;
use super::profile::Offer;
use super::protocol::{Action, ExitReason, Peer, ProbeResult, Token};
use super::rules::Rules;

/// Interval between checks of the Java consumer group.
const JAVA_GROUP_INTERVAL_MS: u64 = 3_000;

/// Initial backoff between join attempts.
const INITIAL_BACKOFF_MS: u64 = 1_000;
/// Maximum backoff between join attempts.
const MAX_BACKOFF_MS: u64 = 60_000;

/// Delay before a failed write of this worker's member record is retried.
const RETRY_MS: u64 = 500;

/// Minimum interval between records that advertise a lease duration, or that repeat an offer. Their acknowledgements
/// are not tracked, so only this interval prevents duplicate writes when brokers are slow.
const ADVERTISE_INTERVAL_MS: u64 = 5_000;

/// How long a worker holds its share before it marks itself as settled. Without this delay, another worker could read
/// the settled record before this worker's latest claims, and would consider those units free.
const SETTLED_AFTER_MS: u64 = 500;

/// How long before the shutdown deadline a leaving worker stops waiting for a lost lease. It uses the remaining time to
/// stop its tasks without committing.
pub const HARD_STOP_MARGIN_MS: u64 = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Reading the log and probing members, with no join in flight.
    Discovering,
    /// The `joined` record has been sent. Reading the topic shows whether it was stored.
    Joining { token: Token, written_at: Option<Millis> },
    /// This worker has folded its own record.
    Member { incarnation: Incarnation, since: Millis },
    /// Handing over all units.
    Leaving { incarnation: Incarnation, step: LeaveStep },
    /// Waiting to rejoin after an eviction or a failed join.
    BackOff { until: Millis },
    /// The worker has left or exited.
    Ended,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LeaveStep {
    Draining(Token),
    Drained,
    WritingTombstone(Token),
    Retry(Millis),
    Done,
}

/// The control plane state that [`Membership::advance`] depends on.
pub(super) struct MembershipContext<'a> {
    /// Whether this worker has a lease for the config topic.
    pub(super) leased: bool,
    /// Whether it also has a lease for all status partitions.
    pub(super) all_leased: bool,
    /// The caught-up time of the config topic.
    pub(super) caught_up_at: Option<Millis>,
    /// Any unit that is still running or held here. Set only during shutdown.
    pub(super) active_unit: Option<Arc<str>>,
    /// Whether this worker holds its share of the units.
    pub(super) has_share: bool,
    /// Whether this worker is settled and has all leases, but should take units from others again.
    pub(super) is_below_share: bool,
    /// Whether every lease based on a view older than this worker's view at startup has expired.
    pub(super) startup_wait_elapsed: bool,
    /// Suspect partitions that need a write check (see `appends`).
    pub(super) partitions_to_check: Vec<Option<i32>>,
    /// The lease duration that this worker should advertise once it is settled.
    pub(super) lease_ms: u64,
    /// The unconfirmed departures.
    pub(super) departures: &'a [Departure],
    /// Whether this worker should write a horizon record before it leaves (see `admission`).
    pub(super) is_horizon_awaited: bool,
}

/// The progress of the record that marks this worker as settled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Settling {
    /// This worker does not hold its share.
    Lacking,
    /// The record is to be written at this time.
    Due(Millis),
    /// The record is in flight or has not been read back yet. It is repeated from this time on, because a late record
    /// with an offer may have replaced it.
    Written(Token, Millis),
}

/// This worker's membership state machine.
pub(super) struct Membership {
    rules: Rules,
    id: WorkerId,
    address: Option<Arc<str>>,
    group_id: Arc<str>,
    nonce_seed: u64,
    join_attempts: u64,
    phase: Phase,
    /// The incarnations of this process that have ended.
    ended: BTreeSet<Incarnation>,
    members: Arc<[Member]>,
    detector: FailureDetector,
    /// Incompatible incarnations that did not respond to probes when this worker joined.
    dead_incompatible: BTreeSet<Incarnation>,
    /// This worker's `worker.fence.timeout.ms`.
    fence_ms: u64,
    members_max: usize,
    /// When this worker was evicted. Cleared when it rejoins.
    evicted_at: Option<Millis>,
    /// Whether the last check found Java workers in the group, or `None` before the first check.
    found_java_workers: Option<bool>,
    java_check_at: Millis,
    backoff_count: u32,
    /// The shutdown deadline, once shutdown has been requested.
    deadline: Option<Millis>,
    settling: Settling,
    /// The earliest time at which the record that marks this worker as unsettled may be written again.
    unsettle_at: Millis,
    own_lease: OwnLease,
    /// The earliest time at which a new lease duration may be advertised.
    advertise_at: Millis,
    offer: Offer,
    /// The earliest time at which the offer may be written again.
    offer_at: Millis,
}

impl Membership {
    pub(super) fn new(settings: &ControlPlaneSettings, rules: Rules) -> Self {
        let ControlPlaneSettings { fence_ms, nonce_seed, members_max, .. } = *settings;
        let id = settings.worker_id.clone();
        Membership {
            rules,
            address: settings.address.clone(),
            ended: BTreeSet::new(),
            detector: FailureDetector::new(settings),
            group_id: settings.group_id.clone(),
            dead_incompatible: BTreeSet::new(),
            evicted_at: None,
            fence_ms,
            members_max,
            id,
            nonce_seed,
            join_attempts: 0,
            phase: Phase::Discovering,
            members: Arc::new([]),
            found_java_workers: None,
            java_check_at: Millis(0),
            backoff_count: 0,
            deadline: None,
            settling: Settling::Lacking,
            unsettle_at: Millis(0),
            own_lease: OwnLease::default(),
            advertise_at: Millis(0),
            offer: Offer::default(),
            offer_at: Millis(0),
        }
    }

    /// Returns this worker's incarnation while the fold shows it as a member.
    pub(super) fn incarnation(&self) -> Option<Incarnation> {
        match self.phase {
            Phase::Member { incarnation, .. } | Phase::Leaving { incarnation, .. } => Some(incarnation),
            Phase::Discovering | Phase::Joining { .. } | Phase::BackOff { .. } | Phase::Ended => None,
        }
    }

    /// Returns all current members.
    pub(super) fn members(&self) -> &Arc<[Member]> {
        &self.members
    }

    /// Returns whether the incarnation is a current member. False if it has ended or has not been folded yet.
    pub(super) fn is_member(&self, incarnation: Incarnation) -> bool {
        self.members.iter().any(|member| member.incarnation == incarnation)
    }

    /// Returns the number of members with probe or gossip state.
    pub(super) fn watched_member_count(&self) -> usize {
        self.detector.tracked_count()
    }

    pub(super) fn leaving(&self) -> bool {
        matches!(self.phase, Phase::Leaving { .. })
    }

    /// Returns whether this worker has left or is writing its tombstone.
    pub(super) fn has_left(&self) -> bool {
        matches!(
            self.phase,
            Phase::Leaving { step: LeaveStep::WritingTombstone(_) | LeaveStep::Done, .. } | Phase::Ended
        )
    }

    /// Returns whether this worker is leaving and the deadline is too close to wait for a lost lease.
    pub(super) fn is_deadline_near(&self, now: Millis) -> bool {
        self.leaving() && self.hard_stop_at().is_some_and(|at| now >= at)
    }

    fn hard_stop_at(&self) -> Option<Millis> {
        Some(Millis(self.deadline?.0.saturating_sub(HARD_STOP_MARGIN_MS)))
    }

    /// Returns whether the last check found Java workers in the group.
    pub(super) fn has_java_workers(&self) -> bool {
        self.found_java_workers == Some(true)
    }

    pub(super) fn set_members(&mut self, members: Arc<[Member]>, now: Millis) {
        if self.members == members {
            return;
        }
        self.detector.set_members(&members);
        self.dead_incompatible.retain(|incarnation| members.iter().any(|member| member.incarnation == *incarnation));
        self.members = members;
        let advertised = self.own_record().and_then(|member| member.lease_ms);
        self.own_lease.read_back(advertised, now);
    }

    /// Returns the lease duration that this worker must not exceed, given the records that others may have read. `None`
    /// means the fence timeout.
    pub(super) fn lease_ms(&self, rules: Rules) -> Option<u64> {
        self.own_lease.effective_ms(rules)
    }

    pub(super) fn offer(&self) -> &Offer {
        &self.offer
    }

    pub(super) fn set_offer(&mut self, offer: Offer) {
        if self.offer != offer {
            self.offer = offer;
            self.offer_at = Millis(0);
        }
    }

    pub(super) fn handle_probe_result(&mut self, incarnation: Incarnation, result: ProbeResult, now: Millis) {
        self.detector.handle_probe_result(incarnation, result, now);
    }

    pub(super) fn handle_disconnect(&mut self, incarnation: Incarnation, now: Millis) {
        self.detector.handle_disconnect(incarnation, now);
    }

    /// Updates the members that gossip reports as alive.
    pub(super) fn update_peers(&mut self, peers: &[Peer], now: Millis) {
        self.detector.update_peers(peers, now);
    }

    /// See [`FailureDetector::take_suspicious_loss`].
    pub(super) fn take_suspicious_loss(&mut self, now: Millis) -> bool {
        self.detector.take_suspicious_loss(now)
    }

    pub(super) fn set_java_group_live(&mut self, live: bool) {
        self.found_java_workers = Some(live);
    }

    pub(super) fn shut_down(&mut self, deadline: Millis) {
        self.deadline = Some(self.deadline.map_or(deadline, |before| before.min(deadline)));
    }

    /// Returns whether shutdown has been requested.
    pub(super) fn shutting_down(&self) -> bool {
        self.deadline.is_some()
    }

    pub(super) fn end(&mut self) {
        self.phase = Phase::Ended;
    }

    /// Handles the acknowledgement of this worker's member record, or of a tombstone for another member.
    pub(super) fn handle_append_ack(&mut self, token: Token, now: Millis) {
        match &mut self.phase {
            Phase::Joining { token: own, written_at } if *own == token => *written_at = Some(now),
            Phase::Leaving { step, .. } if *step == LeaveStep::Draining(token) => *step = LeaveStep::Drained,
            Phase::Leaving { step, .. } if *step == LeaveStep::WritingTombstone(token) => *step = LeaveStep::Done,
            Phase::Discovering
            | Phase::Joining { .. }
            | Phase::Member { .. }
            | Phase::Leaving { .. }
            | Phase::BackOff { .. }
            | Phase::Ended => {}
        }
    }

    /// Handles a membership write that failed or has an unknown outcome.
    pub(super) fn handle_append_failure(&mut self, token: Token, now: Millis) {
        if self.detector.handle_eviction_failure(token, now) {
            return;
        }
        if matches!(self.settling, Settling::Written(written, _) if written == token) {
            self.settling = Settling::Due(now.plus(RETRY_MS));
        }
        match &mut self.phase {
            Phase::Joining { token: own, .. } if *own == token => self.back_off(now),
            // The `draining` record only helps other workers. Leaving does not depend on it.
            Phase::Leaving { step, .. } if *step == LeaveStep::Draining(token) => *step = LeaveStep::Drained,
            Phase::Leaving { step, .. } if *step == LeaveStep::WritingTombstone(token) => {
                *step = LeaveStep::Retry(now.plus(RETRY_MS))
            }
            Phase::Discovering
            | Phase::Joining { .. }
            | Phase::Member { .. }
            | Phase::Leaving { .. }
            | Phase::BackOff { .. }
            | Phase::Ended => {}
        }
    }

    fn back_off(&mut self, now: Millis) {
        let wait = connect_backoff::exponential_ms(INITIAL_BACKOFF_MS, self.backoff_count, MAX_BACKOFF_MS);
        self.backoff_count += 1;
        self.phase = Phase::BackOff { until: now.plus(wait) };
    }

    /// Returns the nonce of a join attempt. It is derived from the seed with SplitMix64, so that a process can
    /// recognize all its nonces.
    fn nonce(&self, attempt: u64) -> Nonce {
        let mut z = self.nonce_seed.wrapping_add(attempt.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        Nonce(z ^ (z >> 31))
    }

    fn is_own_nonce(&self, nonce: Nonce) -> bool {
        (1..=self.join_attempts).any(|attempt| self.nonce(attempt) == nonce)
    }

    /// Returns the last record under this worker's ID, unless it is a late record of an ended incarnation.
    fn own_record(&self) -> Option<&Member> {
        let has_ended = |member: &Member| self.ended.contains(&member.incarnation) && self.rules.final_eviction();

        self.members.iter().find(|member| member.id == self.id && !has_ended(member))
    }

    /// Produces the membership actions that are due. An error means that the worker must exit.
    pub(super) fn advance(
        &mut self,
        context: &MembershipContext<'_>,
        now: Millis,
        next_token: &mut impl FnMut() -> Token,
        actions: &mut Vec<Action>,
    ) -> Result<(), ExitReason> {
        if self.phase == Phase::Ended {
            return Ok(());
        }
        if now >= self.java_check_at {
            self.java_check_at = now.plus(JAVA_GROUP_INTERVAL_MS);
            actions.push(Action::CheckJavaGroup);
        }
        self.own_lease.tick(now);

        let previous_incarnation = self.incarnation();
        self.read_own_record(context, now, actions)?;

        if previous_incarnation != self.incarnation() {
            self.ended.extend(previous_incarnation);
        }
        // A worker that lost its lease to an unacknowledged write needs an acknowledged write to regain it, and may
        // have nothing else to write.
        let write_check =
            |partition: &Option<i32>| Action::AppendWriteCheck { token: next_token(), partition: *partition };
        actions.extend(context.partitions_to_check.iter().map(write_check));
        if self.deadline.is_some_and(|deadline| now >= deadline) {
            let waited_for = context.active_unit.as_deref().unwrap_or("the tombstone of this worker's member record");
            return Err(ExitReason::Deadline(waited_for.into()));
        }
        match self.phase {
            Phase::Discovering | Phase::BackOff { .. } if self.deadline.is_some() => self.finish(context, actions),
            Phase::BackOff { until } if now < until => Ok(()),
            Phase::Discovering | Phase::BackOff { .. } => {
                self.phase = Phase::Discovering;
                self.try_join(context, now, next_token, actions)
            }
            Phase::Member { incarnation, .. } => {
                self.check_incompatible_members(incarnation)?;
                self.detector.evict(context, now, next_token, actions);

                // The other records would publish the offer too, but always mark the worker as settled.
                if self.own_record().is_some_and(|record| self.offer.is_published_in(record)) {
                    self.offer_at = Millis(0);
                    self.mark_settled(incarnation, context, now, next_token, actions);
                    self.advertise_lease(incarnation, context, now, actions);
                    self.mark_unsettled(incarnation, context, now, actions);
                } else {
                    self.publish_offer(incarnation, context, now, actions);
                }

                self.start_leaving(incarnation, context, next_token, actions);
                Ok(())
            }
            Phase::Leaving { incarnation, step } => self.leave(incarnation, step, context, now, next_token, actions),
            Phase::Joining { .. } | Phase::Ended => Ok(()),
        }
    }

    /// Updates the phase from the last record under this worker's ID.
    fn read_own_record(
        &mut self,
        context: &MembershipContext<'_>,
        now: Millis,
        actions: &mut Vec<Action>,
    ) -> Result<(), ExitReason> {
        let record = self.own_record().map(|member| (member.incarnation, self.is_own_nonce(member.nonce)));
        // The final record of an earlier process may be stored after this process's `joined` record. Its incarnation is
        // lower than ours. Treat it as an eviction, not as a duplicate worker ID.
        let record =
            record.filter(|(incarnation, is_own)| *is_own || self.incarnation().is_none_or(|own| *incarnation > own));
        let duplicate_id_error = || Err(ExitReason::DuplicateWorkerId { worker: self.id.clone() });
        // The flag in `record` tells whether this process wrote it.
        match (self.phase, record) {
            (Phase::Discovering | Phase::Joining { .. } | Phase::BackOff { .. }, Some((incarnation, true))) => {
                self.evicted_at = None;
                self.phase = Phase::Member { incarnation, since: now };
                self.settling = Settling::Lacking;
                actions.push(Action::Joined { incarnation });
            }
            // The reader has passed our `joined` record, but it is not the last record under this ID.
            (Phase::Joining { written_at: Some(written_at), .. }, _)
                if context.caught_up_at.is_some_and(|at| at > written_at) =>
            {
                // If another process wrote the last record, it is probed before the next join attempt.
                self.back_off(now);
            }
            (Phase::Member { .. } | Phase::Leaving { .. }, Some((_, false))) => return duplicate_id_error(),
            // An earlier join attempt of this process was stored late and is now the last record.
            (Phase::Member { incarnation: before, .. }, Some((incarnation, true))) if incarnation != before => {
                self.phase = Phase::Member { incarnation, since: now };
                self.settling = Settling::Lacking;
                actions.push(Action::Joined { incarnation });
            }
            (Phase::Leaving { incarnation: before, step }, Some((incarnation, true))) if incarnation != before => {
                self.phase = Phase::Leaving { incarnation, step };
            }
            // This worker was evicted.
            (Phase::Member { since, .. }, None) => {
                if now.since(since) >= MAX_BACKOFF_MS {
                    self.backoff_count = 0;
                }
                self.evicted_at = Some(now);
                self.detector.reset_probes();
                self.back_off(now);
            }
            (Phase::Leaving { .. }, None) => self.phase = Phase::BackOff { until: now },
            // The worker has not joined yet, or its record matches the current phase.
            (Phase::Discovering | Phase::Joining { .. } | Phase::BackOff { .. } | Phase::Ended, _) => {}
            (Phase::Member { .. } | Phase::Leaving { .. }, Some((_, true))) => {}
        }
        Ok(())
    }

    /// Writes the settled record once this worker has held its share for long enough.
    fn mark_settled(
        &mut self,
        incarnation: Incarnation,
        context: &MembershipContext<'_>,
        now: Millis,
        next_token: &mut impl FnMut() -> Token,
        actions: &mut Vec<Action>,
    ) {
        let Some(nonce) = self.own_record().filter(|record| !record.settled).map(|record| record.nonce) else { return };
        let has_share = context.has_share || self.offer.is_drained;

        match self.settling {
            Settling::Lacking | Settling::Due(_) if !has_share => self.settling = Settling::Lacking,
            Settling::Written(_, repeat_at) if now >= repeat_at && context.leased => self.settling = Settling::Lacking,
            Settling::Lacking => self.settling = Settling::Due(now.plus(SETTLED_AFTER_MS)),
            Settling::Due(at) if now >= at && context.leased => {
                let token = next_token();
                self.settling = Settling::Written(token, now.plus(ADVERTISE_INTERVAL_MS));
                let lease_ms = self.own_lease.next_advertised(context.lease_ms);
                actions.push(Action::AppendSettled { token, incarnation, nonce, lease_ms });
            }
            Settling::Due(_) | Settling::Written(..) => {}
        }
    }

    /// Writes an unsettled record if this worker is below its share.
    fn mark_unsettled(
        &mut self,
        incarnation: Incarnation,
        context: &MembershipContext<'_>,
        now: Millis,
        actions: &mut Vec<Action>,
    ) {
        if !context.is_below_share || now < self.unsettle_at || self.shutting_down() {
            return;
        }

        let Some(nonce) = self.own_record().filter(|record| record.settled).map(|record| record.nonce) else { return };

        self.unsettle_at = now.plus(ADVERTISE_INTERVAL_MS);
        self.settling = Settling::Lacking;

        let lease_ms = self.own_lease.next_advertised(context.lease_ms);
        actions.push(Action::AppendOffer { incarnation, nonce, lease_ms, settled: false });
    }

    /// Writes the offer. Called when this worker's last member record differs from it.
    fn publish_offer(
        &mut self,
        incarnation: Incarnation,
        context: &MembershipContext<'_>,
        now: Millis,
        actions: &mut Vec<Action>,
    ) {
        if !context.leased || now < self.offer_at || self.shutting_down() {
            return;
        }

        let Some(record) = self.own_record() else { return };
        let nonce = record.nonce;
        let settled = self.offer.is_drained || (record.settled && record.state == MemberState::Joined);

        self.offer_at = now.plus(ADVERTISE_INTERVAL_MS);
        self.settling = Settling::Lacking;

        let lease_ms = self.own_lease.next_advertised(context.lease_ms);
        actions.push(Action::AppendOffer { incarnation, nonce, lease_ms, settled });
    }

    /// Advertises a changed lease duration. Only a settled member does this, because the record also marks it as
    /// settled.
    fn advertise_lease(
        &mut self,
        incarnation: Incarnation,
        context: &MembershipContext<'_>,
        now: Millis,
        actions: &mut Vec<Action>,
    ) {
        if self.own_lease.is_advertised(context.lease_ms)
            || !context.leased
            || now < self.advertise_at
            || self.shutting_down()
        {
            return;
        }
        let Some(nonce) = self.own_record().filter(|record| record.settled).map(|record| record.nonce) else { return };
        self.advertise_at = now.plus(ADVERTISE_INTERVAL_MS);
        let lease_ms = self.own_lease.next_advertised(context.lease_ms);
        actions.push(Action::AppendLease { incarnation, nonce, lease_ms });
    }

    fn start_leaving(
        &mut self,
        incarnation: Incarnation,
        context: &MembershipContext<'_>,
        next_token: &mut impl FnMut() -> Token,
        actions: &mut Vec<Action>,
    ) {
        if self.deadline.is_none() {
            return;
        }
        // A member always has a record.
        let Some(nonce) = self.own_record().map(|member| member.nonce) else { return };
        let token = next_token();
        self.phase = Phase::Leaving { incarnation, step: LeaveStep::Draining(token) };
        let lease_ms = self.own_lease.next_advertised(context.lease_ms);
        actions.push(Action::AppendDraining { token, incarnation, nonce, lease_ms });
    }

    fn leave(
        &mut self,
        incarnation: Incarnation,
        step: LeaveStep,
        context: &MembershipContext<'_>,
        now: Millis,
        next_token: &mut impl FnMut() -> Token,
        actions: &mut Vec<Action>,
    ) -> Result<(), ExitReason> {
        let is_ready = match step {
            LeaveStep::Draining(_) | LeaveStep::WritingTombstone(_) => false,
            LeaveStep::Drained => {
                context.active_unit.is_none() && (!context.is_horizon_awaited || self.is_deadline_near(now))
            }
            LeaveStep::Retry(at) => now >= at,
            LeaveStep::Done => return self.finish(context, actions),
        };
        if is_ready {
            let token = next_token();
            self.phase = Phase::Leaving { incarnation, step: LeaveStep::WritingTombstone(token) };
            actions.push(Action::AppendMemberTombstone { token, incarnation });
        }
        Ok(())
    }

    fn finish(&mut self, context: &MembershipContext<'_>, actions: &mut Vec<Action>) -> Result<(), ExitReason> {
        if context.active_unit.is_none() {
            self.phase = Phase::Ended;
            actions.push(Action::Left);
        }
        Ok(())
    }

    /// Returns the next time at which `advance` has work to do.
    pub(super) fn next_deadline(&self, now: Millis) -> Option<Millis> {
        let phase_deadline = match self.phase {
            Phase::BackOff { until } => Some(until),
            Phase::Leaving { step: LeaveStep::Retry(at), .. } => Some(at),
            _ => None,
        };
        let settling = match self.settling {
            Settling::Due(at) => Some(at),
            Settling::Lacking | Settling::Written(..) => None,
        };
        let due = [
            phase_deadline,
            settling,
            self.hard_stop_at(),
            self.deadline,
            Some(self.java_check_at),
            self.detector.next_deadline(now),
        ];
        due.into_iter().flatten().filter(|at| *at > now).min()
    }
}
