//! Decides what a series of states says about a Debezium task.

use std::time::{Duration, Instant, SystemTime};

use connect_api::{Backlog, Condition, Props};

use super::{DebeziumState, INTERVAL};

/// How long after a retry the next one may still come. Debezium waits for 10 s by default.
const RETRY_PERIOD: Duration = Duration::from_secs(15);
/// The number of consecutive states with a connection that end an outage.
const STATES_TO_RECOVER: u32 = 2;
/// How long a stream must pause before its end is assumed. A database also pauses to decode a large transaction.
const IDLE_AFTER: Duration = Duration::from_secs(10);
/// Debezium's default for `poll.interval.ms`.
const DEFAULT_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long an event or a record shows that the database responds. It is also the default keepalive interval of MySQL
/// and MariaDB, whose servers send at least one heartbeat event in each such interval.
const EVIDENCE_LIFETIME: Duration = Duration::from_secs(60);
/// The names of the connector whose database the worker's slot monitor watches.
const MONITORED_CLASSES: [&str; 3] =
    ["io.debezium.connector.postgresql.PostgresConnector", "PostgresConnector", "Postgres"];

#[derive(Debug, Default, PartialEq)]
pub struct Assessment {
    pub condition: Option<Condition>,
    pub lag: Option<Lag>,
    pub is_caught_up: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Lag {
    /// There is nothing to read.
    Idle,
    Behind(Duration),
}

impl Lag {
    pub fn to_backlog(self, now: SystemTime) -> Option<Backlog> {
        match self {
            Lag::Idle => Some(Backlog::default().with_records(0)),
            Lag::Behind(age) => Some(Backlog::default().with_oldest(now.checked_sub(age)?)),
        }
    }
}

#[derive(Default)]
pub struct Assessor {
    /// The database, for messages.
    database: String,
    /// Whether the task is known to stream changes after its snapshot.
    streams: bool,
    /// How long a record may wait in the queue of a task that is being polled.
    poll_interval: Duration,
    /// How long the database may be silent before `Connected` means nothing. `None` if a monitor notices its hangs.
    silence_max: Option<Duration>,
    has_seen_metrics: bool,
    /// The latest error since the task last worked.
    cause: Option<String>,
    /// When Debezium last retried, unless the task has recovered since.
    retried_at: Option<Instant>,
    /// The number of consecutive states with a connection or a running snapshot.
    working_states: u32,
    captured_events: u64,
    last_captured_at: Option<Instant>,
    last_records_at: Option<Instant>,
    /// Since when the queue has held records without `poll` returning any.
    queued_since: Option<Instant>,
}

impl Assessor {
    pub fn new(config: &Props) -> Assessor {
        let setting = |name: &str| config.get(name).map(|value| value.trim());
        let millis = |name: &str| setting(name).and_then(|value| value.parse().ok()).map(Duration::from_millis);

        let database = match (setting("database.hostname"), setting("database.port")) {
            (Some(host), Some(port)) => format!("the database at {host}:{port}"),
            (Some(host), None) => format!("the database at {host}"),
            (None, _) => "the database".to_owned(),
        };

        let streams = match setting("snapshot.mode").map(str::to_ascii_lowercase).as_deref() {
            Some("initial_only" | "custom") => false,
            Some("configuration_based") => setting("snapshot.mode.configuration.based.start.stream")
                .is_some_and(|value| value.eq_ignore_ascii_case("true")),
            _ => true,
        };

        let poll_interval = millis("poll.interval.ms").unwrap_or(DEFAULT_POLL_INTERVAL);

        let checks_health = setting("health.checks.enabled").is_none_or(|value| value.eq_ignore_ascii_case("true"));
        let is_monitored =
            checks_health && setting("connector.class").is_some_and(|class| MONITORED_CLASSES.contains(&class));
        let keep_alive_interval = millis("connect.keep.alive.interval.ms").unwrap_or_default();
        let silence_max = (!is_monitored).then_some(keep_alive_interval.max(EVIDENCE_LIFETIME));

        Assessor { database, streams, poll_interval, silence_max, ..Assessor::default() }
    }

    pub fn assess(&mut self, state: &DebeziumState, now: Instant) -> Assessment {
        let has_new_events = self.track(state, now);
        let is_retrying = self.retried_at.is_some_and(|at| now.duration_since(at) < RETRY_PERIOD);
        let states_needed = if self.retried_at.is_some() { STATES_TO_RECOVER } else { 1 };

        if self.working_states >= states_needed && (!is_retrying || is_delivering(state, has_new_events)) {
            (self.cause, self.retried_at) = (None, None);
            return self.assess_working(state, now);
        }

        // A connector that names its metrics differently gives no evidence, for better or worse.
        if state.has_started && !self.has_seen_metrics && (state.has_records || self.retried_at.is_none()) {
            (self.cause, self.retried_at) = (None, None);
            return Assessment::default();
        }

        if state.has_metrics && state.has_snapshot_ended && !self.streams && !state.is_connected && !is_retrying {
            let condition = Condition::info("the snapshot is complete, and snapshot.mode streams no changes");
            return Assessment { condition: Some(condition), lag: Some(Lag::Idle), is_caught_up: true };
        }

        Assessment { condition: Some(self.blocked()), ..Assessment::default() }
    }

    /// Takes note of a state. Returns whether events have been captured since the last one.
    fn track(&mut self, state: &DebeziumState, now: Instant) -> bool {
        self.has_seen_metrics |= state.has_metrics;
        self.cause = state.error.clone().or(self.cause.take());
        self.retried_at = state.has_retried.then_some(now).or(self.retried_at);

        let is_working = (state.is_connected || state.is_snapshot_running) && !state.has_retried;
        self.working_states = if is_working { self.working_states.saturating_add(1) } else { 0 };

        // The count starts again at each restart.
        let has_new_events = state.captured_events > 0 && state.captured_events != self.captured_events;
        self.captured_events = state.captured_events;
        self.last_captured_at = has_new_events.then_some(now).or(self.last_captured_at);
        self.last_records_at = state.has_records.then_some(now).or(self.last_records_at);

        let queued_since = self.queued_since.filter(|_| !state.has_records).unwrap_or(now);
        self.queued_since = (state.queued_records > 0).then_some(queued_since);

        has_new_events
    }

    fn assess_working(&self, state: &DebeziumState, now: Instant) -> Assessment {
        let condition = state.is_snapshot_running.then(|| snapshot_progress(state));
        if !state.is_connected {
            return Assessment { condition, ..Assessment::default() };
        }

        let since_captured = self.last_captured_at.map(|at| now.duration_since(at));
        let is_recent = |age: Option<Duration>| age.is_some_and(|age| age < IDLE_AFTER);

        // Heartbeats pass through the queue of an idle task, so only records that stay there are a backlog.
        let queue_wait_max = self.poll_interval.saturating_add(INTERVAL);
        let is_backed_up = self.queued_since.is_some_and(|since| now.duration_since(since) >= queue_wait_max);
        let may_hang = self.may_hang(state, now);

        let lag = match (state.behind_source, since_captured) {
            // Debezium stops reading while its queue is full, and the last event grows older.
            (Some(behind), Some(waited)) if is_backed_up && !is_recent(since_captured) => {
                Some(Lag::Behind(behind.saturating_add(waited)))
            }
            (behind, _) if is_recent(since_captured) => behind.map(Lag::Behind),
            // Filtered events are arriving, and Debezium does not measure how old they are.
            _ if is_recent(state.since_last_event) || is_backed_up => None,
            _ if may_hang => None,
            _ => Some(Lag::Idle),
        };

        let is_caught_up = condition.is_none() && !is_backed_up && !may_hang && since_captured != Some(Duration::ZERO);
        Assessment { condition, lag, is_caught_up }
    }

    /// Returns whether nothing shows that the database still responds. Debezium sends a heartbeat record only from the
    /// loop that reads the database, so any record counts.
    fn may_hang(&self, state: &DebeziumState, now: Instant) -> bool {
        let Some(silence_max) = self.silence_max else { return false };
        let since_records = self.last_records_at.map(|at| now.duration_since(at));

        [state.since_last_event, since_records].into_iter().flatten().all(|age| age > silence_max)
    }

    fn blocked(&self) -> Condition {
        let Some(cause) = &self.cause else {
            return Condition::blocked(format!("waiting for Debezium to start reading from {}", self.database));
        };

        let condition = Condition::blocked(format!("Debezium cannot read from {}: {cause}", self.database));
        match cause.contains("password") {
            true => condition.with_setting("database.password"),
            false => condition,
        }
    }
}

/// Returns whether data is arriving. While streaming, records alone do not show that, because of heartbeats.
fn is_delivering(state: &DebeziumState, has_new_events: bool) -> bool {
    has_new_events || state.is_snapshot_running && state.has_records
}

fn snapshot_progress(state: &DebeziumState) -> Condition {
    let (done, total) = (state.total_tables.saturating_sub(state.remaining_tables), state.total_tables);

    match total {
        0 => Condition::info("preparing a snapshot"),
        _ => Condition::info(format!("snapshot: {done} of {total} tables copied")).with_progress(done, total),
    }
}
