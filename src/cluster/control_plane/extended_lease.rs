//! Connects the parts that keep units running while the log is slow or unreachable: `extension` asks for promises,
//! `promises` grants them, and `admission` holds back the members that nobody asks yet.
//!
//! A unit that has started may run on an *extended lease* while all of these hold:
//!
//! * Every other member in this worker's view has promised not to start it, or is bound by a notice. That includes a
//!   former member, which could start a unit until its own lease ended.
//! * The caught-up time of its partition is at most `worker.lease.extension.ms` old.
//! * The contact time is at most the isolation limit old.

use std::collections::BTreeSet;

use super::super::member::{Incarnation, Member, Millis};
use super::super::notices::Notice;
use super::super::ownership::UnitState;
use super::super::protocol::{Action, PromiseRequest};
use super::{ControlPlane, LeaseScope, next_token};

/// The longest extension and the longest promise. It keeps the wait for them below the compaction lag of one minute.
pub const EXTENSION_MAX_MS: u64 = 45_000;

/// A worker asks for promises when less than this fraction of its ordinary lease remains.
const REMAINING_LEASE_DIVISOR: u64 = 3;

impl ControlPlane {
    /// Promises another member not to start its units for the requested time, if that is safe. Returns whether the
    /// promise was made. Like an event, a request must not come between records and their progress event.
    pub fn grant_promise(&mut self, request: &PromiseRequest, now: Millis) -> bool {
        self.membership.incarnation() == Some(request.to)
            && self.membership.is_member(request.from)
            && request.duration_ms <= EXTENSION_MAX_MS
            && self.promises.grant(request, now, self.rules)
    }

    /// Returns until when the units of all partitions may run on an extended lease if the other members keep
    /// promising. Returns `None` unless they may do so now.
    pub fn extension_limit(&self, now: Millis) -> Option<Millis> {
        let limit = self.lease.partitions().map(|partition| self.extension_limit_of(partition)).min().flatten()?;

        let promised_until = self.extension.promised_until(self.lease.all_caught_up_at()?);

        Some(limit).filter(|limit| now < *limit && now < promised_until)
    }

    /// Returns how much longer this worker may have to wait before it starts units, unless the wait is a brief one.
    pub fn admission_wait_ms(&self, now: Millis) -> Option<u64> {
        self.admission.overdue_wait_ms(now)
    }

    /// Returns when the extended lease for this status partition ends.
    pub(super) fn extension_end(&self, partition: i32) -> Option<Millis> {
        let limit = self.extension_limit_of(partition)?;
        let promised_until = self.extension.promised_until(self.lease.caught_up_at(partition)?);

        Some(if self.rules.promises() { limit.min(promised_until) } else { limit })
    }

    fn extension_limit_of(&self, partition: i32) -> Option<Millis> {
        let is_possible = self.extension.limit_ms() > 0
            && self.membership.incarnation().is_some()
            && !self.membership.has_java_workers();
        let caught_up_at = self.lease.caught_up_at(partition).filter(|_| is_possible)?;

        if !self.rules.extension_limit() {
            return Some(Millis(u64::MAX));
        }

        // A stale leader keeps the caught-up time recent, but acknowledges no write.
        let since = self.oldest_append(Some(partition)).map_or(caught_up_at, |since| since.min(caught_up_at));

        let limit = since.plus(self.extension.limit_ms());
        let isolation_limit = self.lease.contact_at()?.plus(self.extension.isolation_ms());

        Some(if self.rules.isolation_limit() { limit.min(isolation_limit) } else { limit })
    }

    /// Applies a change of the members. Must be called before the membership learns of it.
    pub(super) fn record_member_changes(&mut self, members: &[Member], now: Millis) {
        let incarnations =
            |members: &[Member]| -> BTreeSet<Incarnation> { members.iter().map(|it| it.incarnation).collect() };
        let (before, after) = (incarnations(self.membership.members()), incarnations(members));

        if before != after {
            self.require_current_position(members, now);
        }
    }

    /// Records that an incarnation has begun or ended, which every worker with an extended lease must learn.
    pub(super) fn require_current_position(&mut self, members: &[Member], now: Millis) {
        self.promises.on_members_changed(members, self.position, now);
        self.extension.notices.mark_outdated();
    }

    /// Applies the current members, departures and incarnation.
    pub(super) fn update_extension(&mut self, now: Millis) {
        let members = self.membership.members();
        let own_incarnation = self.membership.incarnation();

        self.extension.set_members(members, own_incarnation, now.plus(self.fence_wait_ms));
        self.admission.update(members, own_incarnation, self.lease.partitions(), now, self.rules);
        self.notice_waits.retain_writers(members, self.admission.departures().unconfirmed(), self.rules);
    }

    /// Returns until when another worker's notice prevents the start of this unit.
    pub(super) fn notice_wait_end(&self, state: &UnitState) -> Option<Millis> {
        let unit = state.wanted.as_ref()?;

        self.notice_waits.end_of(unit.parent_connector.as_ref().unwrap_or(&unit.name))
    }

    /// Applies a notice. A former member can only withdraw, because it reads its departure before its notice. The
    /// notices of the first read all apply, because the members are not known yet.
    pub(super) fn handle_notice(&mut self, notice: Notice, now: Millis) {
        if self.membership.incarnation() == Some(notice.from) {
            self.extension.on_notice_read_back(notice.number, self.fence_wait_ms, now);
        } else if !self.initial_read_done || self.membership.is_member(notice.from) || notice.duration_ms == 0 {
            let duration_ms = notice.duration_ms.min(EXTENSION_MAX_MS);

            self.notice_waits.on_notice(Notice { duration_ms, ..notice }, now, self.rules);
        }
    }

    /// Writes the notice or withdrawal that is due. This needs no deadline, because a worker with units takes several
    /// steps per lease.
    pub(super) fn write_notice(&mut self, now: Millis, actions: &mut Vec<Action>) {
        let needed_at = self.promises_needed_at(now).filter(|_| self.admission.is_admitted(now));
        self.extension.track_lack(needed_at.is_some_and(|at| at <= now), now);

        let writer = self.membership.incarnation().filter(|_| needed_at.is_some() && self.extension.needs_notices(now));
        let Some((_, status)) = self.lease.positions().split_first() else { return };
        let notice = self.extension.notices.take_due(writer, self.position, status, now, self.rules);

        actions.extend(notice.map(Action::AppendNotice));
    }

    /// Writes the records of this worker's announcement that are due.
    pub(super) fn announce_join(&mut self, now: Millis, actions: &mut Vec<Action>) {
        for (token, partition) in self.admission.announce(now, || next_token(&mut self.last_token)) {
            self.appends.add_write_check(token, Some(partition), now);
            actions.push(Action::AppendWriteCheck { token, partition: Some(partition) });
        }
    }

    /// Asks for the promises that are due.
    pub(super) fn request_promises(&mut self, now: Millis, actions: &mut Vec<Action>) {
        let is_due = self.promises_needed_at(now).is_some_and(|at| at <= now);
        let Some(from) = self.membership.incarnation().filter(|_| is_due) else { return };
        let Some((config, status)) = self.lease.positions().split_first() else { return };
        let caught_up_at = self.lease.all_caught_up_at().unwrap_or_default();

        for due in self.extension.start_requests(caught_up_at, now, || next_token(&mut self.last_token)) {
            let (to, duration_ms) = (due.incarnation, due.duration_ms);
            let request = PromiseRequest { from, to, duration_ms, config: *config, status: status.to_vec() };

            actions.push(Action::RequestPromise { token: due.token, worker: due.worker, request });
        }
    }

    /// Returns from when on this worker needs promises, or `None` if they would not help.
    fn promises_needed_at(&self, now: Millis) -> Option<Millis> {
        self.units.any_active_unit()?;

        let lease_ms = self.membership.lease_ms(self.rules).unwrap_or(self.lease.fence_ms());
        let is_extensible = |partition: &i32| self.extension_limit_of(*partition).is_some_and(|limit| now < limit);
        let ends = self.lease.partitions().filter(is_extensible).filter_map(|it| self.ordinary_deadline(it));

        Some(Millis(ends.min()?.0.saturating_sub(lease_ms / REMAINING_LEASE_DIVISOR)))
    }

    /// Writes a horizon record if one is due. A worker that is not caught up may have missed another member's.
    pub(super) fn write_horizon(&mut self, now: Millis, actions: &mut Vec<Action>) {
        let next = self.admission.next_horizon(&self.promises, &self.notice_waits, self.fence_wait_ms, self.rules);

        if let Some((horizon, at)) = next
            && at <= now
            && self.has_lease(LeaseScope::Config, now)
        {
            self.admission.on_horizon_written(horizon, now);
            actions.push(Action::AppendHorizon(horizon));
        }
    }

    /// Returns whether other workers might have to wait for their admission if this one left now.
    pub(super) fn is_horizon_awaited(&self, now: Millis) -> bool {
        self.admission.is_admitted(now) && self.admission.needs_horizon()
    }

    /// Returns the next time at which a request, a horizon record, the admission or the end of an extension is due.
    pub(super) fn next_extension_deadline(&self, now: Millis) -> Option<Millis> {
        let caught_up_at = self.lease.all_caught_up_at().unwrap_or_default();
        let request_at = match self.promises_needed_at(now) {
            Some(at) if at <= now => self.extension.next_request_at(caught_up_at, now),
            later => later.filter(|_| self.membership.members().len() > 1),
        };
        let horizon_at = self
            .admission
            .next_horizon(&self.promises, &self.notice_waits, self.fence_wait_ms, self.rules)
            .map(|(_, at)| at);
        let ends = self.lease.partitions().map(|partition| self.extension_end(partition));

        let future =
            ends.chain([request_at, horizon_at, self.admission.announce_at(now)]).flatten().filter(|at| *at > now);

        let admitted_at = self.admission.admitted_at().filter(|_| !self.last_inputs.is_admitted);

        future.chain(admitted_at).chain(self.notice_waits.next_end()).min()
    }
}
