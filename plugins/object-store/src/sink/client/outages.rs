//! Decides when a request is stuck, and reports the task as blocked for as long as one is.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use connect_api::{Condition, HealthReporter, Remedy};
use parking_lot::Mutex;

use crate::store::{Progress, StoreError};

const CONDITION: &str = "store";

pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a request must fail, or move no data, to be stuck. An idle task sends a request every ten seconds, and an
/// outage has to show within twenty.
const STUCK_AFTER: Duration = Duration::from_secs(7);

/// The attempts of one request. Time is counted in checks, so that a pause of the process is not blamed on the store.
#[derive(Default)]
struct Attempts {
    is_queued: bool,
    failures: u32,
    last_error: Option<StoreError>,
    since_progress: Duration,
    since_first_failure: Duration,
    is_stuck: bool,
}

impl Attempts {
    /// Accounts for the time since the last check.
    fn advance(&mut self, has_progressed: bool) {
        if has_progressed {
            self.since_progress = Duration::ZERO;
        } else if !self.is_queued {
            self.since_progress += CHECK_INTERVAL;
        }

        if self.failures > 0 {
            self.since_first_failure += CHECK_INTERVAL;
        }

        // After a single failure, a long upload may well succeed. But once a request is stuck, progress does not show
        // that the store has recovered, because it may reject the request again when it has received it.
        let keeps_failing = self.failures > 1 && self.since_first_failure >= STUCK_AFTER;
        let is_still_failing = self.is_stuck && self.failures > 0;
        self.is_stuck = self.since_progress >= STUCK_AFTER || keeps_failing || is_still_failing;
    }
}

pub(super) struct Outages {
    url: String,
    health: HealthReporter,
    next_id: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_connecting: bool,
    /// The last error of each stuck request, unless it has had no response.
    stuck: BTreeMap<u64, Option<StoreError>>,
}

impl State {
    fn error(&self) -> Option<&StoreError> {
        self.stuck.values().flatten().next()
    }

    fn describe(&self, url: &str) -> Option<String> {
        match self.error() {
            Some(error) => Some(format!("requests to {url} keep failing: {}", error.without_location())),
            None if self.stuck.is_empty() => self.is_connecting.then(|| format!("connecting to {url}")),
            None => Some(format!("no response from {url}; check the store, the endpoint and the network")),
        }
    }
}

impl Outages {
    pub(super) fn new(url: String, health: HealthReporter) -> Self {
        Outages { url, health, next_id: 0.into(), state: Mutex::default() }
    }

    pub(super) fn watch(&self) -> RequestWatch<'_> {
        let id = self.next_id.fetch_add(1, Relaxed);

        RequestWatch { outages: self, id, progress: Progress::default(), attempts: Mutex::default() }
    }

    pub(super) fn report_connecting(&self) {
        self.update(|state| state.is_connecting = true);
    }

    pub(super) fn on_response(&self) {
        if self.state.lock().is_connecting {
            self.update(|state| state.is_connecting = false);
        }
    }

    pub(super) fn error(&self) -> Option<String> {
        self.state.lock().error().map(ToString::to_string)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state.lock().stuck.is_empty()
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);

        let remedy = state.error().and_then(StoreError::suggested_remedy).unwrap_or(Remedy::Wait);

        match state.describe(&self.url) {
            Some(message) => self.health.set(CONDITION, Condition::blocked(message).with_remedy(remedy)),
            None => self.health.clear(CONDITION),
        }
    }
}

/// Follows one request through its attempts. Its report ends when it is dropped.
pub(super) struct RequestWatch<'a> {
    outages: &'a Outages,
    id: u64,
    pub(super) progress: Progress,
    attempts: Mutex<Attempts>,
}

impl RequestWatch<'_> {
    /// Says whether the request is waiting for other requests, and not for the store.
    pub(super) fn set_queued(&self, is_queued: bool) {
        self.attempts.lock().is_queued = is_queued;
    }

    pub(super) fn on_failure(&self, error: StoreError) {
        let mut attempts = self.attempts.lock();

        attempts.failures = attempts.failures.saturating_add(1);
        attempts.last_error = Some(error);
    }

    /// Must be called every [`CHECK_INTERVAL`].
    pub(super) fn check(&self) {
        let mut attempts = self.attempts.lock();
        let (was_stuck, has_progressed) = (attempts.is_stuck, self.progress.take());
        attempts.advance(has_progressed);

        if has_progressed && attempts.failures == 0 {
            self.outages.on_response();
        }

        if attempts.is_stuck {
            self.outages.update(|state| _ = state.stuck.insert(self.id, attempts.last_error.clone()));
        } else if was_stuck {
            self.end_report();
        }
    }

    fn end_report(&self) {
        self.outages.update(|state| _ = state.stuck.remove(&self.id));
    }
}

impl Drop for RequestWatch<'_> {
    fn drop(&mut self) {
        if self.attempts.get_mut().is_stuck {
            self.end_report();
        }
    }
}
