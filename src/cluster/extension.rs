//! Collects the promises (see `promises`) that extend this worker's lease while its view of the log is old.
//!
//! A worker asks only when its ordinary lease is about to end. A healthy group therefore sends no requests, and has no
//! promise to wait for when a member dies. A promise counts from the moment at which it was requested.
//!
//! If a member does not respond, this worker's notices (see `notices`) take the place of its promises. In a large group,
//! they then replace all requests, so that an overload does not create more work.

use std::collections::BTreeMap;

use super::assignment::count_new;
use super::control_plane::ControlPlaneSettings;
use super::member::{Incarnation, Member, Millis, WorkerId};
use super::notices::OwnNotices;
use super::protocol::Token;
use super::rules::Rules;

/// A promise lasts one fence timeout for every this many other members. Longer promises keep a worker's request rate
/// the same in a group of any size.
const MEMBERS_PER_FENCE_TIMEOUT: usize = 10;

/// How many times a member is asked within the duration of a promise.
const REQUESTS_PER_PROMISE: u64 = 3;

/// The maximum number of requests in flight.
const REQUESTS_MAX: usize = 32;

/// A notice lasts this many fence timeouts longer than the session timeout. It then expires at about the time at which
/// the units of a silent member would start elsewhere anyway.
const NOTICE_EXTRA_FENCE_TIMEOUTS: u64 = 2;

/// A worker writes notices once it has lacked or awaited a promise for this fraction of the fence timeout.
const PATIENCE_DIVISOR: u64 = 4;

/// A worker that writes notices asks for promises of at least this many fence timeouts, because responses are slow.
const SLOW_PROMISE_FENCE_TIMEOUTS: u64 = 3;

/// Requests resume when the last notice expires within this many fence timeouts.
const REMAINING_NOTICE_FENCE_TIMEOUTS: u64 = 4;

/// How long all probes must fail to show that no member is reachable. A reachable one is probed every second.
const UNCONNECTED_AFTER_MS: u64 = 1_500;

/// Another member, or a recent one, from which this worker needs a promise.
struct Promiser {
    worker: WorkerId,
    /// For a former member, the time from which it can start no unit, because its ordinary lease has ended.
    stopped_at: Option<Millis>,
    promised_until: Millis,
    last_request_at: Millis,
    /// The earliest time of the next request.
    ask_at: Millis,
    /// The request in flight, and when its promise would expire.
    request: Option<(Token, Millis)>,
}

impl Promiser {
    fn new(member: &Member) -> Self {
        Promiser {
            worker: member.id.clone(),
            stopped_at: None,
            promised_until: Millis(0),
            last_request_at: Millis(0),
            ask_at: Millis(0),
            request: None,
        }
    }

    fn forget_promises(&mut self) {
        self.promised_until = Millis(0);
        self.request = None;
    }

    fn should_be_asked(&self, relies_on_notice: bool) -> bool {
        self.request.is_none() && self.stopped_at.is_none() && !relies_on_notice
    }

    /// Returns whether this member may start a unit whose claim is replaced after `caught_up_at`.
    fn may_take_over(&self, caught_up_at: Millis) -> bool {
        self.stopped_at.is_none_or(|at| caught_up_at < at)
    }
}

/// A request that is due.
pub(super) struct DueRequest {
    pub(super) token: Token,
    pub(super) worker: WorkerId,
    pub(super) incarnation: Incarnation,
    pub(super) duration_ms: u64,
}

pub(super) struct Extension {
    rules: Rules,
    fence_ms: u64,
    /// How long after the caught-up time an extended lease ends at the latest.
    limit_ms: u64,
    /// As in [`Member::isolation_ms`].
    isolation_ms: u64,
    /// The incarnation to which the promises were made.
    own_incarnation: Option<Incarnation>,
    promisers: BTreeMap<Incarnation, Promiser>,
    pub(super) notices: OwnNotices,
    /// When this worker read back the first notice of the current series.
    series_started_at: Option<Millis>,
    /// Since when this worker has needed a promise that it does not have.
    lacking_since: Option<Millis>,
    /// Until when this worker writes notices because of such a lack.
    notify_until: Millis,
    /// The first and the last failed probe since this worker last reached any member at its address.
    failed_probes: Option<(Millis, Millis)>,
    has_several_new_members: bool,
    /// A fixed duration of promises, which replaces the one for the size of the group.
    override_ms: Option<u64>,
}

impl Extension {
    pub(super) fn new(settings: &ControlPlaneSettings, rules: Rules) -> Self {
        let notice_ms = settings.session_ms + NOTICE_EXTRA_FENCE_TIMEOUTS * settings.fence_ms;

        Extension {
            rules,
            fence_ms: settings.fence_ms,
            limit_ms: settings.extension_ms,
            isolation_ms: settings.isolation_ms,
            own_incarnation: None,
            promisers: BTreeMap::new(),
            notices: OwnNotices::new(notice_ms.min(settings.extension_ms)),
            series_started_at: None,
            lacking_since: None,
            notify_until: Millis(0),
            failed_probes: None,
            has_several_new_members: false,
            override_ms: None,
        }
    }

    pub(super) fn set_override(&mut self, promise_ms: u64) {
        self.override_ms = Some(promise_ms);
    }

    pub(super) fn limit_ms(&self) -> u64 {
        self.limit_ms
    }

    pub(super) fn isolation_ms(&self) -> u64 {
        self.isolation_ms
    }

    /// Returns until when no other member starts a unit with this caught-up time. That is forever if there are none.
    pub(super) fn promised_until(&self, caught_up_at: Millis) -> Millis {
        let notice_expiry = self.notice_expiry(caught_up_at);
        let mut earliest = Millis(u64::MAX);

        for promiser in self.promisers.values().filter(|promiser| promiser.may_take_over(caught_up_at)) {
            earliest = earliest.min(promiser.promised_until.max(notice_expiry));

            // The time is in the past, as always in a healthy group, so the other members do not matter.
            if earliest <= caught_up_at {
                break;
            }
        }

        earliest
    }

    /// Returns until when this worker's notices cover the units with this caught-up time.
    fn notice_expiry(&self, caught_up_at: Millis) -> Millis {
        // A member may have begun a takeover before the first notice. Catching up afterwards reveals that.
        let is_confirmed = |started_at: Millis| started_at < caught_up_at || !self.rules.notice_needs_catch_up();

        if self.series_started_at.is_some_and(is_confirmed) { self.notices.expiry() } else { Millis(0) }
    }

    fn is_large_group(&self) -> bool {
        self.promisers.len() > MEMBERS_PER_FENCE_TIMEOUT
    }

    /// Returns whether requests can pause. A small group keeps asking, so that it can withdraw its notices sooner.
    fn relies_on_notice(&self, caught_up_at: Millis, now: Millis) -> bool {
        let margin_ms = REMAINING_NOTICE_FENCE_TIMEOUTS * self.fence_ms;

        self.is_large_group() && now.plus(margin_ms) < self.notice_expiry(caught_up_at)
    }

    /// Updates the promisers. Must be called whenever the members or this worker's incarnation may have changed.
    /// `leases_end_at` is when every ordinary lease that is based on an earlier view has ended.
    pub(super) fn set_members(&mut self, members: &[Member], own: Option<Incarnation>, leases_end_at: Millis) {
        if std::mem::replace(&mut self.own_incarnation, own) != own {
            self.promisers.values_mut().for_each(Promiser::forget_promises);
            self.series_started_at = None;
        }

        let stopped_at = if self.rules.no_extension_after_departure() { leases_end_at } else { Millis(0) };

        for promiser in self.promisers.values_mut() {
            promiser.stopped_at.get_or_insert(stopped_at);
        }

        for member in members {
            let promiser = self.promisers.entry(member.incarnation).or_insert_with(|| Promiser::new(member));
            promiser.stopped_at = None;
        }

        self.promisers.retain(|incarnation, _| Some(*incarnation) != own);
        self.has_several_new_members = count_new(members) > 1;
    }

    /// Forgets the former members that no longer matter at this caught-up time of all partitions.
    pub(super) fn forget_former_members(&mut self, caught_up_at: Millis) {
        self.promisers.retain(|_, promiser| promiser.may_take_over(caught_up_at));
    }

    pub(super) fn on_address_checked(&mut self, is_reachable: bool, now: Millis) {
        let first_failure = self.recent_failed_probes(now).map_or(now, |(first, _)| first);

        self.failed_probes = (!is_reachable).then_some((first_failure, now));
    }

    fn recent_failed_probes(&self, now: Millis) -> Option<(Millis, Millis)> {
        self.failed_probes.filter(|(_, last)| now.since(*last) < self.notices.duration_ms())
    }

    /// Tracks for how long this worker has lacked a promise.
    pub(super) fn track_lack(&mut self, needs_promises: bool, now: Millis) {
        let is_lacking = needs_promises && self.promisers.values().any(|it| it.promised_until <= now);
        self.lacking_since = is_lacking.then(|| self.lacking_since.unwrap_or(now));

        // A slow response counts too, so that notices begin before the previous promise expires.
        let pending = self.promisers.values().filter(|it| needs_promises && it.request.is_some());
        let waiting_since = pending.map(|it| it.last_request_at).chain(self.lacking_since).min();

        if waiting_since.is_some_and(|since| now.since(since) >= self.fence_ms / PATIENCE_DIVISOR) {
            let period_ms = if self.is_large_group() { self.notices.duration_ms() } else { self.notices.interval_ms() };
            self.notify_until = now.plus(period_ms);
        } else if is_lacking && now < self.notify_until {
            // Do not withdraw the notices while units depend on them.
            self.notify_until = self.notify_until.max(now.plus(self.fence_ms / 2));
        }
    }

    /// Returns whether direct requests fail or are likely to: this worker reaches no member at all, or a large group is
    /// busy growing. Otherwise it writes no notices in advance, so that another member can replace it quickly.
    pub(super) fn needs_notices(&self, now: Millis) -> bool {
        let is_unconnected =
            self.recent_failed_probes(now).is_some_and(|(first, last)| last.since(first) >= UNCONNECTED_AFTER_MS);
        let expects_failures = is_unconnected || (self.is_large_group() && self.has_several_new_members);

        now < self.notify_until || (expects_failures && !self.promisers.is_empty())
    }

    /// Applies a notice of this worker. It continues the *series* if every member reads it before the previous one has
    /// expired, or else has no lease.
    pub(super) fn on_notice_read_back(&mut self, number: u64, fence_wait_ms: u64, now: Millis) {
        let continues_series = now.plus(fence_wait_ms) <= self.notices.expiry() || !self.rules.notice_series();

        if self.notices.read_back(number) {
            self.series_started_at = self.series_started_at.filter(|_| continues_series).or(Some(now));
        }
    }

    /// Returns the requests that are due, and records them as sent now. `caught_up_at` covers all partitions.
    pub(super) fn start_requests(
        &mut self,
        caught_up_at: Millis,
        now: Millis,
        mut token: impl FnMut() -> Token,
    ) -> Vec<DueRequest> {
        let duration_ms = self.promise_ms(now);
        let free_slots = self.free_slots();
        let relies_on_notice = self.relies_on_notice(caught_up_at, now);

        let due = self.promisers.iter_mut().filter(|(_, it)| it.should_be_asked(relies_on_notice) && it.ask_at <= now);

        // The longest wait goes first, so that slow responses starve no member.
        let mut due: Vec<_> = due.collect();
        due.sort_by_key(|(_, promiser)| promiser.ask_at);

        let start = |(incarnation, promiser): (&Incarnation, &mut Promiser)| {
            let token = token();
            promiser.request = Some((token, now.plus(duration_ms)));
            promiser.last_request_at = now;
            promiser.ask_at = now.plus(duration_ms.div_ceil(REQUESTS_PER_PROMISE));

            DueRequest { token, worker: promiser.worker.clone(), incarnation: *incarnation, duration_ms }
        };

        due.into_iter().take(free_slots).map(start).collect()
    }

    pub(super) fn handle_response(&mut self, token: Token, is_granted: bool) {
        for promiser in self.promisers.values_mut() {
            if let Some((_, until)) = promiser.request.take_if(|(pending, _)| *pending == token)
                && is_granted
            {
                promiser.promised_until = promiser.promised_until.max(until);
            }
        }
    }

    /// Returns when the next request can be sent. The time may be in the past.
    pub(super) fn next_request_at(&self, caught_up_at: Millis, now: Millis) -> Option<Millis> {
        let relies_on_notice = self.relies_on_notice(caught_up_at, now);
        let idle = self.promisers.values().filter(|promiser| promiser.should_be_asked(relies_on_notice));

        idle.map(|promiser| promiser.ask_at).min().filter(|_| self.free_slots() > 0)
    }

    fn free_slots(&self) -> usize {
        REQUESTS_MAX.saturating_sub(self.promisers.values().filter(|promiser| promiser.request.is_some()).count())
    }

    fn promise_ms(&self, now: Millis) -> u64 {
        let mut fence_timeouts = self.promisers.len().div_ceil(MEMBERS_PER_FENCE_TIMEOUT) as u64;

        if now < self.notify_until {
            fence_timeouts = fence_timeouts.max(SLOW_PROMISE_FENCE_TIMEOUTS);
        }

        self.override_ms.unwrap_or(fence_timeouts * self.fence_ms).min(self.limit_ms)
    }
}
