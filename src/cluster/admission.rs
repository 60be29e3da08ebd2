//! Decides when a new member may start units, and writes the horizon records that let other new members do so.
//!
//! A worker with an extended lease asks only the members that it knows for promises. A new member is therefore
//! *admitted*, and starts units, only once every older incarnation with an extended lease must know of it. That is the
//! case if any of these holds:
//!
//! * No older incarnation extends its leases, other than those whose departure is confirmed (see `departures`).
//! * A horizon record covers its `joined` record. This is the usual case, and takes a few milliseconds.
//! * It read its `joined` record longer ago than any extended lease lasts.
//! * It announced its join (see `announcement`) longer ago than any [isolation limit](Member::isolation_ms).
//!
//! Any admitted member can write a horizon record. Every extended lease depends on its promise, and it makes none to a
//! worker that has missed a change of the members (see `promises`). So it only has to wait for its earlier promises.

use std::sync::Arc;

use super::advertised_leases::wait_ms;
use super::announcement::Announcement;
use super::departures::{Departures, Horizon};
use super::member::{Incarnation, Member, Millis};
use super::notice_waits::NoticeWaits;
use super::promises::Promises;
use super::protocol::Token;
use super::rules::Rules;

/// The oldest member writes a horizon record at once. Each further member waits this much longer, in case the older
/// ones are slow or dead.
const WRITER_DELAY_MS: u64 = 500;

/// The delay before a horizon record that has not been read back is written again.
const RETRY_MS: u64 = 2_000;

/// The longest limits among the incarnations that may not know of this worker.
#[derive(Default, Clone, Copy)]
struct UnawareLimits {
    extension_ms: u64,
    isolation_ms: u64,
}

#[derive(Default)]
pub(super) struct Admission {
    departures: Arc<Departures>,
    /// This worker's incarnation, and when it read its `joined` record.
    joined: Option<(Incarnation, Millis)>,
    /// When this incarnation is admitted, unless a record admits it earlier.
    admitted_at: Option<Millis>,
    unaware: UnawareLimits,
    announcement: Announcement,
    /// Whether a member other than the oldest is beyond the horizon, and may be waiting for it.
    has_new_member: bool,
    /// The number of older members.
    rank: u64,
    /// When this worker last read a change of the members, and an unconfirmed departure.
    changed_at: Millis,
    departure_at: Millis,
    /// The last horizon record that this worker wrote, and when.
    written: Option<(Horizon, Millis)>,
}

impl Admission {
    pub(super) fn departures(&self) -> &Departures {
        &self.departures
    }

    /// Applies the folded departures. Returns whether they have changed.
    pub(super) fn set_departures(&mut self, departures: Arc<Departures>, now: Millis) -> bool {
        let previous = std::mem::replace(&mut self.departures, departures);
        let last_offset = |departures: &Departures| departures.unconfirmed().last().map(|last| last.offset);

        if last_offset(&self.departures) > last_offset(&previous) {
            self.departure_at = now;
        }

        self.departures != previous
    }

    /// Must be called whenever the members, the departures or this worker's incarnation may have changed.
    pub(super) fn update(
        &mut self,
        members: &[Member],
        own: Option<Incarnation>,
        partitions: impl Iterator<Item = i32>,
        now: Millis,
        rules: Rules,
    ) {
        self.changed_at = now;

        if self.joined.map(|(incarnation, _)| incarnation) != own {
            self.joined = own.map(|own| (own, now));
            self.admitted_at = None;
            self.announcement = Announcement::new(partitions, now);
        }

        let Some(own) = own else { return };

        self.unaware = self.unaware_limits(members, own, rules);
        self.update_admitted_at(now, rules);

        let oldest = members.iter().map(|member| member.incarnation).min();
        let is_new = |incarnation| Some(incarnation) != oldest && !self.departures.is_below_horizon(incarnation);
        let are_leases_extended = members.iter().any(|member| member.extension_ms > 0);
        self.has_new_member = are_leases_extended && members.iter().any(|member| is_new(member.incarnation));
        self.rank = members.iter().filter(|member| member.incarnation < own).count() as u64;
    }

    fn unaware_limits(&self, members: &[Member], own: Incarnation, rules: Rules) -> UnawareLimits {
        let mut longest = UnawareLimits::default();

        if self.departures.is_below_horizon(own) || !rules.admission() {
            return longest;
        }

        let members = members.iter().map(|it| (it.incarnation, it.extension_ms, it.isolation_ms));
        let departed = self.departures.unconfirmed().iter().filter(|_| rules.admission_counts_departures());
        let departed = departed.map(|it| (it.incarnation, it.extension_ms, it.isolation_ms));

        for (_, extension_ms, isolation_ms) in members.chain(departed).filter(|(incarnation, ..)| *incarnation < own) {
            longest.extension_ms = longest.extension_ms.max(extension_ms);
            longest.isolation_ms = longest.isolation_ms.max(isolation_ms);
        }

        longest
    }

    fn update_admitted_at(&mut self, now: Millis, rules: Rules) {
        // An admission is final.
        let Some((_, joined_at)) = self.joined.filter(|_| !self.is_admitted(now)) else { return };
        let UnawareLimits { extension_ms, isolation_ms } = self.unaware;

        let extensions_end = if extension_ms == 0 { now } else { joined_at.plus(wait_ms(extension_ms)) };
        let announced_at = if rules.announcement() { self.announcement.stored_at() } else { Some(joined_at) };
        let isolation_end = announced_at.map_or(extensions_end, |at| at.plus(wait_ms(isolation_ms)));

        self.admitted_at = Some(extensions_end.min(isolation_end));
    }

    /// Returns when the next write of the announcement is due, or `None` if it would not speed the admission up.
    pub(super) fn announce_at(&self, now: Millis) -> Option<Millis> {
        self.admitted_at.filter(|at| now.plus(wait_ms(self.unaware.isolation_ms)) < *at)?;

        self.announcement.next_write_at()
    }

    /// Returns the writes of the announcement that are due, each with its status partition.
    pub(super) fn announce(&mut self, now: Millis, next_token: impl FnMut() -> Token) -> Vec<(Token, i32)> {
        match self.announce_at(now) {
            Some(_) => self.announcement.start_writes(now, next_token),
            None => Vec::new(),
        }
    }

    pub(super) fn handle_append_result(&mut self, token: Token, is_stored: bool, now: Millis, rules: Rules) {
        self.announcement.handle_result(token, is_stored, now);
        self.update_admitted_at(now, rules);
    }

    pub(super) fn is_admitted(&self, now: Millis) -> bool {
        self.admitted_at.is_some_and(|at| at <= now)
    }

    /// Returns when this worker is admitted at the latest, or `None` if it is not a member.
    pub(super) fn admitted_at(&self) -> Option<Millis> {
        self.admitted_at
    }

    /// Returns how much longer this worker waits at most, if its admission is taking longer than a horizon record does.
    pub(super) fn overdue_wait_ms(&self, now: Millis) -> Option<u64> {
        let (_, joined_at) = self.joined?;

        self.admitted_at.filter(|at| now < *at && now.since(joined_at) > RETRY_MS).map(|at| at.since(now))
    }

    /// Returns whether any member may be waiting for its admission.
    pub(super) fn has_new_member(&self) -> bool {
        self.has_new_member
    }

    /// Returns whether a new member or a departure is not covered by a horizon record yet.
    pub(super) fn needs_horizon(&self) -> bool {
        self.has_new_member || !self.departures.unconfirmed().is_empty()
    }

    /// Returns the next horizon record that this worker has to write, and when. The time may be in the past.
    pub(super) fn next_horizon(
        &self,
        promises: &Promises,
        notices: &NoticeWaits,
        fence_wait_ms: u64,
        rules: Rules,
    ) -> Option<(Horizon, Millis)> {
        if !self.needs_horizon() {
            return None;
        }

        let horizon = Horizon { position: promises.required_config() };
        let retry_at = self.written.filter(|(written, _)| *written == horizon).map(|(_, at)| at.plus(RETRY_MS));
        let has_departures = !self.departures.unconfirmed().is_empty();

        let limits = [
            Some(self.changed_at),
            retry_at,
            rules.horizon_needs_admission().then_some(self.admitted_at?),
            rules.horizon_waits_for_promises().then_some(promises.outdated_expiry()),
            notices.expiry_below(horizon.position).filter(|_| rules.horizon_waits_for_notices()),
            // A worker that starts alone relies on the record for the ordinary leases too.
            has_departures.then_some(self.departure_at.plus(fence_wait_ms)),
        ];
        let ready_at = limits.into_iter().flatten().max()?;

        Some((horizon, ready_at.plus(self.rank * WRITER_DELAY_MS)))
    }

    pub(super) fn on_horizon_written(&mut self, horizon: Horizon, now: Millis) {
        self.written = Some((horizon, now));
    }
}
