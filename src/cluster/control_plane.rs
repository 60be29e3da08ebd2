//! Implements the reconciliation loop, which decides when this worker claims, starts, stops and releases each unit.
//!
//! A unit is *wanted* if the config topic says that it needs an owner, and *due* if it must be reconciled in the next
//! pass. An *orphan* is a unit that has a status but is no longer wanted. The *caller* is the code that drives the
//! control plane.
//!
//! Start, restart, failover and task set changes all use the same logic. Whenever something that concerns a unit
//! changes, the control plane compares the unit's assignment, its ownership record and its local state, and takes the
//! next step to make them agree.

mod due_units;
mod extended_lease;
mod foreign;
mod hand_over;
mod leases;
mod reconcile;
mod replacement_age;
mod report;
mod stranded;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::admission::Admission;
use super::advertised_leases::{AdvertisedLeases, wait_ms};
use super::appends::{AppendKind, CONFIG_PARTITION, PendingAppends};
use super::assignment::ShareState;
use super::balance::BalanceCheck;
use super::barrier::TaskSetTracker;
use super::extension::Extension;
use super::lease::Lease;
use super::lease_tuning::LeaseTuner;
use super::member::{Incarnation, Member, Millis, OwnershipFields, OwnershipRecord, WorkerId};
use super::membership::{Membership, MembershipContext};
use super::notice_waits::NoticeWaits;
use super::ownership::{LocalState, StopMode};
use super::profile::Offer;
use super::promises::Promises;
use super::protocol::{Action, AppendFailure, Event, ExitReason, Token, WantedChange};
use super::records_ahead::RecordsAhead;
use super::rules::Rules;
use super::units::UnitTable;

pub use extended_lease::EXTENSION_MAX_MS;
use hand_over::HandOver;
use leases::LeaseScope;
pub use report::{ClusterReport, UnitPage, UnitReport, WaitReason};

/// Delay before a failed status write is retried. It doubles with each further failure of the unit's writes.
const WRITE_RETRY_MS: u64 = 500;

/// The longest delay before a failed status write is retried.
const WRITE_RETRY_MAX_MS: u64 = 4_000;

/// Upper bound applied to the fence timeouts of other members. Worker configuration rejects larger values.
const FENCE_MAX_MS: u64 = 30_000;

/// The configuration of a [`ControlPlane`].
#[derive(Debug, Clone)]
pub struct ControlPlaneSettings {
    /// The ID of this worker.
    pub worker_id: WorkerId,
    /// `group.id`. Workers of different groups must not share internal topics.
    pub group_id: Arc<str>,
    /// `worker.fence.timeout.ms`: the maximum lease duration. Defaults to 1000.
    pub fence_ms: u64,
    /// `worker.lease.extension.ms`: how long after the caught-up time an extended lease ends at the latest, or 0 for no
    /// extension. At most [`EXTENSION_MAX_MS`].
    pub extension_ms: u64,
    /// As in [`Member::isolation_ms`].
    pub isolation_ms: u64,
    /// `session.timeout.ms`: how long a member may be silent, or without a lease, before this worker evicts it.
    pub session_ms: u64,
    /// As in [`Member::address`].
    pub address: Option<Arc<str>>,
    /// `scheduled.rebalance.max.delay.ms`: how long the units of a lost worker wait for it to return. Defaults to 0.
    /// Must be the same on all workers, or the worker with the shortest delay takes all such units.
    pub return_delay_ms: u64,
    /// The maximum group size. A worker does not join a full group.
    pub members_max: usize,
    /// A random value, unique to each process, from which the nonces of all join attempts are derived.
    pub nonce_seed: u64,
}

/// The number of entries that a control plane keeps in memory. Bounded by the number of members and of current or
/// recently removed units.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateSize {
    /// Known units.
    pub units: usize,
    /// Entries in the indexes that find due units.
    pub indexed: usize,
    /// Connectors that have or recently had a task set.
    pub sets: usize,
    /// Appends in flight.
    pub appends: usize,
    /// Members for which this worker keeps probe or gossip state.
    pub watched: usize,
}

/// The control plane of one worker.
pub struct ControlPlane {
    rules: Rules,
    worker_id: WorkerId,
    /// How long to wait for another worker's lease to expire, based on the longest fence timeout seen so far.
    fence_wait_ms: u64,
    advertised_leases: AdvertisedLeases,
    lease: Lease,
    lease_tuner: LeaseTuner,
    extension: Extension,
    promises: Promises,
    notice_waits: NoticeWaits,
    admission: Admission,
    /// When this worker last had an ordinary lease for all partitions.
    followed_log_at: Millis,
    membership: Membership,
    sets: TaskSetTracker,
    units: UnitTable,
    hand_over: HandOver,
    /// When this worker last read a record that replaced a claim.
    last_replacement_at: Millis,
    appends: PendingAppends,
    /// The start time of the oldest unacknowledged config topic write that the caller made without an [`Action`].
    oldest_caller_append: Option<Millis>,
    /// The offset of the next config topic record to fold.
    position: i64,
    /// Ownership records whose writers had folded more of the config topic than this worker has.
    records_ahead: RecordsAhead,
    /// The result of [`ControlPlane::has_folded_as_far_as_all_writers`] in the last pass.
    had_folded_as_far_as_writers: bool,
    /// The value of `position` in the last pass.
    previous_position: i64,
    /// Whether the config topic has been read to its end at least once.
    initial_read_done: bool,
    /// The earliest time of the next assignment.
    assign_at: Millis,
    /// The same, if the changes since the last one affect only the balance.
    rebalance_at: Millis,
    /// Whether this worker held its share in the last assignment.
    share: ShareState,
    balance: BalanceCheck,
    last_token: u64,
    last_claim: u64,
    /// The shared inputs of the last pass. This worker's units become due when they change.
    last_inputs: SharedInputs,
    /// For each status partition, whether this worker had a lease in the last pass, and whether its units could run.
    last_leases: Vec<(bool, bool)>,
    /// Whether this worker has left the group or exited.
    ended: bool,
    /// The number of unit reconciliations so far.
    #[cfg(any(test, feature = "switches"))]
    pub(super) reconciliations: usize,
}

/// The inputs that affect the reconciliation of every unit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct SharedInputs {
    own_incarnation: Option<Incarnation>,
    leaving: bool,
    deadline_near: bool,
    is_admitted: bool,
    has_new_member: bool,
    are_moves_paced: bool,
    members: Arc<[Member]>,
}

/// The inputs of one reconciliation pass over the due units.
struct ReconcilePass {
    own_incarnation: Incarnation,
    leaving: bool,
    /// The shutdown deadline is so close that units no longer wait for a lease.
    deadline_near: bool,
    members: Arc<[Member]>,
    /// This worker has folded at least as far as the writers of all ownership records that it has read.
    folded_as_far_as_writers: bool,
    /// For each connector with a due claim, whether its barrier is open.
    barrier_open: BTreeMap<Arc<str>, bool>,
}

impl ControlPlane {
    /// Creates the control plane of a worker that has read nothing and is not a member yet.
    pub fn new(settings: ControlPlaneSettings) -> Self {
        Self::with_rules(settings, Rules::ALL)
    }

    /// Creates a control plane with the given rules, so that tests can disable some of them.
    pub fn with_rules(settings: ControlPlaneSettings, rules: Rules) -> Self {
        ControlPlane {
            rules,
            fence_wait_ms: wait_ms(settings.fence_ms),
            advertised_leases: AdvertisedLeases::default(),
            lease: Lease::new(settings.fence_ms),
            lease_tuner: LeaseTuner::new(settings.fence_ms),
            extension: Extension::new(&settings, rules),
            promises: Promises::default(),
            notice_waits: NoticeWaits::default(),
            admission: Admission::default(),
            followed_log_at: Millis(0),
            worker_id: settings.worker_id.clone(),
            membership: Membership::new(&settings, rules),
            sets: TaskSetTracker::default(),
            units: UnitTable::new(settings.return_delay_ms),
            hand_over: HandOver::default(),
            last_replacement_at: Millis(0),
            appends: PendingAppends::default(),
            oldest_caller_append: None,
            position: 0,
            records_ahead: RecordsAhead::default(),
            had_folded_as_far_as_writers: true,
            previous_position: 0,
            initial_read_done: false,
            assign_at: Millis(0),
            rebalance_at: Millis(0),
            share: ShareState::Lacking,
            balance: BalanceCheck::new(settings.session_ms),
            last_token: 0,
            last_claim: 0,
            last_inputs: SharedInputs::default(),
            last_leases: Vec::new(),
            ended: false,
            #[cfg(any(test, feature = "switches"))]
            reconciliations: 0,
        }
    }

    /// Handles an event and appends the resulting actions to `actions`, in execution order. `now` must never decrease.
    /// No further actions are produced after [`Action::Left`] or [`Action::Exit`].
    pub fn step(&mut self, event: Event, now: Millis, actions: &mut Vec<Action>) {
        if self.ended {
            return;
        }
        self.lease_tuner.observe(self.lease.all_caught_up_at(), self.lease.interval_ms(), now);
        match self.handle_event(event, now, actions) {
            Ok(NextStep::Advance) => self.advance(now, actions),
            Ok(NextStep::Wait) => {}
            Err(reason) => self.exit(reason, actions),
        }

        if self.is_following_log(now) {
            self.followed_log_at = now;
        }
    }

    /// Applies an event to the state.
    fn handle_event(&mut self, event: Event, now: Millis, actions: &mut Vec<Action>) -> Result<NextStep, ExitReason> {
        match event {
            Event::Tick | Event::EndOffsetsFailed { .. } => {}
            Event::Folded { position, members, departures, changes } => {
                self.position = self.position.max(position);
                let have_departures_changed = self.admission.set_departures(departures, now);
                let have_members_changed = *self.membership.members() != members;

                // A horizon record must be able to cover even the departure of a member that the caller has hidden.
                if self.admission.departures().unconfirmed().last().is_some_and(|last| last.offset == position - 1) {
                    self.require_current_position(&members, now);
                }

                if have_members_changed {
                    self.record_member_changes(&members, now);
                    self.request_assignment_for(&members, now);
                    // If the reader was lagging, compaction may have removed records before it read them.
                    let is_complete = self.has_lease(LeaseScope::Config, now);
                    self.advertised_leases.update(&members, position - 1, is_complete, now);
                    let longest_fence_ms =
                        members.iter().filter_map(|member| member.fence_ms).max().unwrap_or_default();
                    self.fence_wait_ms = self.fence_wait_ms.max(wait_ms(longest_fence_ms.min(FENCE_MAX_MS)));
                }
                self.membership.set_members(members, now);
                self.apply_wanted_changes(&changes, now);

                if have_members_changed || have_departures_changed {
                    self.update_extension(now);
                }
            }
            Event::StatusRead { unit, parent_connector, partition, ownership } => {
                self.handle_status_record(unit, parent_connector, partition, ownership, now, actions);
                return Ok(NextStep::Wait);
            }
            Event::Progress { config, status } => {
                self.lease.update_positions(config, &status);
                self.promises.on_progress(&status);
                self.notice_waits.on_progress(&status);
                self.position = self.position.max(config);
            }
            Event::EndOffsets { token, config, status } => {
                self.lease.handle_end_offsets(token, config, status).map_err(ExitReason::LogLost)?;
            }
            Event::PromiseAnswered { token, is_granted } => self.extension.handle_response(token, is_granted),
            Event::NoticeRead(notice) => {
                self.handle_notice(notice, now);
                return Ok(NextStep::Wait);
            }
            Event::AddressChecked { is_reachable } => {
                self.extension.on_address_checked(is_reachable, now);
                return Ok(NextStep::Wait);
            }
            Event::WriteCheckRead => {
                if self.rules.announcement_ends_contact() {
                    self.lease.on_write_check_read(now);
                }
                return Ok(NextStep::Wait);
            }
            Event::OldestAppend(since) => self.oldest_caller_append = since,
            Event::WriteAbandoned { partition, since } => self.appends.mark_abandoned(partition, since),
            Event::ProbeCompleted { incarnation, result, replacement_age, .. } => {
                self.membership.handle_probe_result(incarnation, result, now);
                self.apply_peer_replacement_age(replacement_age, now);
            }
            Event::Suspected { incarnation } => self.membership.handle_disconnect(incarnation, now),
            Event::Peers(peers) => {
                let peers_to_use = peers.iter().filter(|_| self.rules.peer_positions());
                self.lease.set_peer_positions(peers_to_use.map(|peer| (peer.config, &*peer.status)));
                self.membership.update_peers(&peers, now);
                self.hand_over.update_peers(&peers);
            }
            Event::JavaGroup { live } => self.membership.set_java_group_live(live),
            Event::Appended { token } => return self.handle_append_result(token, None, now),
            Event::AppendFailed { token, failure, error } => {
                return self.handle_append_result(token, Some((failure, error)), now);
            }
            Event::UnitStopped { unit, claim } => {
                self.units.change(&unit, |state| {
                    if matches!(state.local, LocalState::Running(run) if run.claim == claim) {
                        state.local = LocalState::Idle;
                    }
                });
            }
            Event::LogLost { error } => return Err(ExitReason::LogLost(error)),
            Event::Shutdown { deadline } => self.membership.shut_down(deadline),
        }
        Ok(NextStep::Advance)
    }

    fn apply_wanted_changes(&mut self, changes: &[WantedChange], now: Millis) {
        self.sets.begin_fold(now, self.initial_read_done);
        let apply_change = |change: &WantedChange| match change {
            WantedChange::Wanted(unit) => self.units.set_wanted(&unit.name, Some(unit)),
            WantedChange::Unwanted(name) => {
                if let Some(moves) = &mut self.hand_over.moves {
                    moves.on_unwanted(name);
                }
                self.units.set_wanted(name, None)
            }
        };
        let connectors: BTreeSet<Arc<str>> = changes.iter().filter_map(apply_change).collect();
        for connector in connectors {
            if self.sets.update_newest_set(&connector, self.units.newest_set(&connector), now) {
                self.units.mark_tasks_due(&connector);
            }
        }
    }

    fn handle_status_record(
        &mut self,
        unit: Arc<str>,
        parent_connector: Option<Arc<str>>,
        partition: i32,
        ownership: OwnershipRecord,
        now: Millis,
        actions: &mut Vec<Action>,
    ) {
        if let Some(ignored) = self.records_ahead.observe(&unit, ownership, self.position, now) {
            self.restore_ignored(&unit, ignored);
        }
        let (own_incarnation, until) = (self.membership.incarnation(), self.holder_runs_until(&unit, now));
        self.units.insert_if_absent(&unit, parent_connector.as_ref(), partition);
        self.record_replacement(&unit, ownership, now);
        self.record_arrival(&unit, ownership, now);

        if let Some(replaced) = self.units.get(&unit).and_then(|state| state.replaced_by(ownership)) {
            self.promises.on_claim_replaced(replaced.incarnation, partition);

            if Some(replaced.incarnation) == own_incarnation {
                self.extension.notices.mark_outdated();
            } else {
                let scope = parent_connector.unwrap_or_else(|| unit.clone());
                self.notice_waits.on_claim_replaced(scope, replaced.incarnation, partition, now);
            }
        }
        if let Some(Some(claim)) =
            self.units.change(&unit, |state| state.apply_record(ownership, own_incarnation, until))
        {
            actions.push(Action::StopUnit { unit, claim, hard: true });
        }
    }

    /// Handles the success or failure of an append.
    fn handle_append_result(
        &mut self,
        token: Token,
        failure: Option<(AppendFailure, String)>,
        now: Millis,
    ) -> Result<NextStep, ExitReason> {
        let kind = match &failure {
            None => self.appends.acknowledged(token),
            Some((failure, _)) => self.appends.failed(token, *failure == AppendFailure::Unacknowledged),
        };
        let Some(kind) = kind else { return Ok(NextStep::Wait) };
        let is_stored = match failure {
            None => true,
            Some((AppendFailure::Fatal, error)) => return Err(ExitReason::Append(error)),
            Some(_) => false,
        };
        self.admission.handle_append_result(token, is_stored, now, self.rules);

        match kind {
            AppendKind::Member if is_stored => self.membership.handle_append_ack(token, now),
            AppendKind::Member => self.membership.handle_append_failure(token, now),
            AppendKind::Unit(unit) => {
                self.units.change(&unit, |state| {
                    let delay_ms = connect_backoff::exponential_ms(WRITE_RETRY_MS, state.failures, WRITE_RETRY_MAX_MS);

                    state.complete_write(token, now, (!is_stored).then(|| now.plus(delay_ms)));
                });
            }
        }
        Ok(NextStep::Advance)
    }

    /// Produces all actions that are due after an event.
    fn advance(&mut self, now: Millis, actions: &mut Vec<Action>) {
        // While units are running or about to start, the view must be renewed often enough for the advertised lease
        // duration.
        let lease_ms = || self.membership.lease_ms(self.rules).unwrap_or(u64::MAX);
        let is_active = self.units.any_active_unit().is_some() || self.is_receiving();
        self.lease.set_interval_for_lease(is_active.then(lease_ms));
        self.hand_over.latency.observe(self.lease.all_caught_up_at(), now);
        let last_token = &mut self.last_token;
        if let Some(token) = self.lease.start_request(now, || next_token(last_token)) {
            actions.push(Action::FetchEndOffsets { token });
        }
        // The barrier wait ends only with an end offset request that is sent at or after this time.
        self.lease.schedule_request_at(self.sets.last_change_at().plus(self.fence_wait_ms));
        let config_leased = self.has_lease(LeaseScope::Config, now);
        self.initial_read_done |= config_leased;
        let active_unit = if self.membership.shutting_down() { self.units.any_active_unit().cloned() } else { None };
        self.assign(now);
        let caught_up_at = self.lease.config_caught_up_at();
        let startup_wait_elapsed = !self.rules.startup_wait()
            || self.sets.startup_wait_elapsed(self.lease.all_caught_up_at(), self.fence_wait_ms);
        let previous_incarnation = self.membership.incarnation();
        if self.membership.take_suspicious_loss(now) {
            // This worker may be the one that is cut off, together with brokers that are now stale leaders. Check that
            // all partitions still acknowledge writes.
            let partitions = self.lease.partitions().map(Some).chain([CONFIG_PARTITION]);
            partitions.for_each(|partition| self.appends.suspect(partition, now));
        }

        // A non-member holds no units, and needs a lease in order to join.
        if previous_incarnation.is_none() {
            self.appends.clear_abandoned();
        }
        let partitions_to_check = self.appends.partitions_to_check(now);
        let all_leased = self.has_lease(LeaseScope::All, now);
        let is_below_share = all_leased && self.check_balance(now);
        let context = MembershipContext {
            leased: config_leased,
            all_leased,
            caught_up_at,
            active_unit,
            has_share: self.share == ShareState::Held,
            is_below_share,
            startup_wait_elapsed,
            partitions_to_check,
            lease_ms: self.lease_tuner.duration_ms(self.membership.members().len()),
            departures: self.admission.departures().unconfirmed(),
            is_horizon_awaited: self.is_horizon_awaited(now),
        };
        let first_new_action = actions.len();
        let result = self.membership.advance(&context, now, &mut || next_token(&mut self.last_token), actions);
        for action in &actions[first_new_action..] {
            match (membership_token(action), action) {
                (Some(token), Action::EvictMember { .. }) => self.appends.add_conditional(token, now),
                (Some(token), Action::AppendWriteCheck { partition, .. }) => {
                    self.appends.add_write_check(token, *partition, now);
                }
                (Some(token), _) => self.appends.add(token, CONFIG_PARTITION, None, now),
                (None, _) => {}
            }
        }
        if let Err(reason) = result {
            return self.exit(reason, actions);
        }
        if actions[first_new_action..].contains(&Action::Left) {
            self.ended = true;
            return;
        }
        if previous_incarnation.is_some() && previous_incarnation != self.membership.incarnation() {
            self.stop_all_hard(actions);
        }
        if previous_incarnation != self.membership.incarnation() {
            self.update_extension(now);
        }

        self.announce_join(now, actions);
        self.write_horizon(now, actions);
        self.write_notice(now, actions);
        self.ignore_foreign_records(now, actions);
        self.reclaim_stranded(now);
        self.reconcile_due(now, actions);
        self.request_promises(now, actions);
    }

    fn stop_all_hard(&mut self, actions: &mut Vec<Action>) {
        let stopped = self.units.stop_all_hard().into_iter();
        actions.extend(stopped.map(|(unit, claim)| Action::StopUnit { unit, claim, hard: true }));
    }

    fn exit(&mut self, reason: ExitReason, actions: &mut Vec<Action>) {
        self.stop_all_hard(actions);
        self.membership.end();
        self.ended = true;
        actions.push(Action::Exit { reason });
    }

    /// Returns the time by which the caller must deliver [`Event::Tick`] if no other event arrives. The time may be in
    /// the past. Returns `None` once the control plane has ended.
    pub fn next_deadline(&self, now: Millis) -> Option<Millis> {
        if self.ended {
            return None;
        }
        let lease = self.lease.next_expiry(now, |partition| self.oldest_append(partition));
        let assign = self.next_assignment_at();
        let membership = self.membership.next_deadline(now);
        let extension = self.next_extension_deadline(now);
        let due =
            [Some(self.lease.next_request_at()), lease, extension, membership, self.units.next_deadline(), assign];
        due.into_iter().flatten().chain(self.hand_over.next_deadline(now)).min()
    }

    /// Returns the ownership fields that the caller must include in a status record of a running unit, or `None` if
    /// this worker has no valid claim. The fields repeat the claim, so that readers do not treat the record as
    /// replacing it.
    pub fn ownership_fields(&self, unit: &str) -> Option<OwnershipFields> {
        let state = self.units.get(unit)?;
        match state.local {
            LocalState::Running(run) if run.stop != Some(StopMode::Hard) => Some(OwnershipFields {
                incarnation: self.membership.incarnation()?,
                claim: run.claim,
                held: true,
                config_offset: self.position - 1,
                task_set: run.task_set,
                worker: self.worker_id.digest(),
                home_worker: state.record.holder().and_then(|held| held.home_worker),
            }),
            _ => None,
        }
    }

    /// Sets what this worker publishes in its member record, from the next step on. A worker that starts drained needs
    /// this before its first [`Event::Folded`], so that it never accepts a unit.
    pub fn set_offer(&mut self, offer: Offer) {
        self.membership.set_offer(offer);
    }

    /// Returns what the caller must put into every member record of this worker.
    pub fn offer(&self) -> &Offer {
        self.membership.offer()
    }

    /// Overrides this worker's lease duration, in milliseconds. `None` restores automatic tuning. Used by the
    /// simulator.
    pub fn override_lease_ms(&mut self, lease_ms: Option<u64>) {
        self.lease_tuner.set_override(lease_ms);
    }

    /// Overrides the duration of the promises that this worker asks for. The simulator uses this to give a small group
    /// the long promises of a large one.
    pub fn override_promise_ms(&mut self, promise_ms: u64) {
        self.extension.set_override(promise_ms);
    }

    /// Returns the number of entries kept in memory.
    pub fn state_size(&self) -> StateSize {
        StateSize {
            units: self.units.count(),
            indexed: self.units.indexed(),
            sets: self.sets.count(),
            appends: self.appends.count(),
            watched: self.membership.watched_member_count(),
        }
    }

    /// Asserts that the unit indexes are consistent with the unit states.
    #[cfg(any(test, feature = "switches"))]
    pub fn check_indexes(&self, now: Millis) {
        self.units.check(now);
    }

    /// Returns whether this worker has left or is writing its tombstone. In both cases it runs no units.
    pub fn has_left(&self) -> bool {
        self.ended || self.membership.has_left()
    }

    /// Returns this worker's incarnation while it is a member.
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.membership.incarnation()
    }
}

/// What to do after an event has been applied.
enum NextStep {
    /// Defer any action until a later event.
    Wait,
    /// Produce the actions that are due.
    Advance,
}

fn next_token(last_token: &mut u64) -> Token {
    *last_token += 1;
    Token(*last_token)
}

fn membership_token(action: &Action) -> Option<Token> {
    match action {
        Action::AppendJoined { token, .. }
        | Action::AppendDraining { token, .. }
        | Action::AppendSettled { token, .. }
        | Action::AppendMemberTombstone { token, .. }
        | Action::AppendWriteCheck { token, .. }
        | Action::EvictMember { token, .. } => Some(*token),
        _ => None,
    }
}
