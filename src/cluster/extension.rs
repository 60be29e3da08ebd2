//! Collects the promises (see `promises`) that extend this worker's lease while its view of the log is old.
//!
//! A worker asks only when its ordinary lease is about to end. A healthy group therefore sends no requests, and has no
//! promise to wait for when a member dies. A promise counts from the moment at which it was requested.

use std::collections::BTreeMap;

use super::member::{Incarnation, Member, Millis, WorkerId};
use super::protocol::Token;

/// A promise lasts one fence timeout for every this many other members. Longer promises keep a worker's request rate
/// the same in a group of any size.
const MEMBERS_PER_FENCE_TIMEOUT: usize = 10;

/// How many times a member is asked within the duration of a promise.
const REQUESTS_PER_PROMISE: u64 = 3;

/// The maximum number of requests in flight.
const REQUESTS_MAX: usize = 32;

/// Another member, from which this worker needs a promise.
struct Promiser {
    worker: WorkerId,
    promised_until: Millis,
    /// The earliest time of the next request.
    ask_at: Millis,
    /// The request in flight, and when its promise would expire.
    request: Option<(Token, Millis)>,
}

/// A request that is due.
pub(super) struct DueRequest {
    pub(super) token: Token,
    pub(super) worker: WorkerId,
    pub(super) incarnation: Incarnation,
    pub(super) duration_ms: u64,
}

pub(super) struct Extension {
    fence_ms: u64,
    /// How long after the caught-up time an extended lease ends at the latest.
    limit_ms: u64,
    /// The incarnation to which the promises were made.
    own_incarnation: Option<Incarnation>,
    promisers: BTreeMap<Incarnation, Promiser>,
    /// The earliest expiry among the promisers.
    promised_until: Millis,
    /// A fixed duration of promises, which replaces the one for the size of the group.
    override_ms: Option<u64>,
}

impl Extension {
    pub(super) fn new(fence_ms: u64, limit_ms: u64) -> Self {
        Extension {
            fence_ms,
            limit_ms,
            own_incarnation: None,
            promisers: BTreeMap::new(),
            promised_until: Millis(0),
            override_ms: None,
        }
    }

    pub(super) fn set_override(&mut self, promise_ms: u64) {
        self.override_ms = Some(promise_ms);
    }

    pub(super) fn limit_ms(&self) -> u64 {
        self.limit_ms
    }

    /// Returns until when all other members have promised. That is forever if there are none.
    pub(super) fn promised_until(&self) -> Millis {
        self.promised_until
    }

    /// Updates the promisers. Must be called whenever the members or this worker's incarnation may have changed.
    pub(super) fn set_members(&mut self, members: &[Member], own_incarnation: Option<Incarnation>) {
        if std::mem::replace(&mut self.own_incarnation, own_incarnation) != own_incarnation {
            self.promisers.clear();
        }

        let mut previous = std::mem::take(&mut self.promisers);

        for member in members.iter().filter(|member| Some(member.incarnation) != own_incarnation) {
            let worker = member.id.clone();
            let new = Promiser { worker, promised_until: Millis(0), ask_at: Millis(0), request: None };

            self.promisers.insert(member.incarnation, previous.remove(&member.incarnation).unwrap_or(new));
        }

        self.update_promised_until();
    }

    /// Returns the requests that are due, and records them as sent now.
    pub(super) fn start_requests(&mut self, now: Millis, mut token: impl FnMut() -> Token) -> Vec<DueRequest> {
        let (duration_ms, free_slots) = (self.promise_ms(), self.free_slots());
        let due = self.promisers.iter_mut().filter(|(_, it)| it.request.is_none() && it.ask_at <= now);

        // The longest wait goes first, so that slow responses starve no member.
        let mut due: Vec<_> = due.collect();
        due.sort_by_key(|(_, promiser)| promiser.ask_at);

        let start = |(incarnation, promiser): (&Incarnation, &mut Promiser)| {
            let token = token();
            promiser.request = Some((token, now.plus(duration_ms)));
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

        self.update_promised_until();
    }

    /// Returns when the next request can be sent. The time may be in the past.
    pub(super) fn next_request_at(&self) -> Option<Millis> {
        let idle = self.promisers.values().filter(|promiser| promiser.request.is_none());

        idle.map(|promiser| promiser.ask_at).min().filter(|_| self.free_slots() > 0)
    }

    fn free_slots(&self) -> usize {
        REQUESTS_MAX.saturating_sub(self.promisers.values().filter(|promiser| promiser.request.is_some()).count())
    }

    fn promise_ms(&self) -> u64 {
        let fence_timeouts = self.promisers.len().div_ceil(MEMBERS_PER_FENCE_TIMEOUT) as u64;

        self.override_ms.unwrap_or(fence_timeouts * self.fence_ms).min(self.limit_ms)
    }

    fn update_promised_until(&mut self) {
        let earliest = self.promisers.values().map(|promiser| promiser.promised_until).min();

        self.promised_until = earliest.unwrap_or(Millis(u64::MAX));
    }
}
