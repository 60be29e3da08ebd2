//! Lets a plugin report what only it can know about its health: conditions, a backlog, and that it has caught up.
//!
//! The worker sees records move, but it cannot tell a source that has nothing to read from one that has lost its
//! connection. The health, the metrics, the command line and the web UI all show what a plugin reports here. Java has
//! no equivalent.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use async_trait::async_trait;

use crate::connector::Props;
use crate::errors::Remedy;
use crate::tables::TableReporter;

/// The maximum number of conditions that a reporter keeps. A new condition beyond it replaces a less severe one.
pub const CONDITIONS_MAX: usize = 100;

/// How a condition affects the connector's health, from least to most severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// Worth showing, such as the progress of a snapshot. It does not affect the health.
    Info,
    /// Data will be lost or stop flowing unless an operator acts. The connector is `at_risk`.
    Warning,
    /// Some or all data is not flowing, as with a lost connection or a suspended partition. The connector is `stalled`.
    Blocked,
}

/// A state that lasts until the plugin clears it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Condition {
    /// How the condition affects the health.
    pub severity: Severity,
    /// One line with the cause and, if there is one, the remedy. Every viewer of the connector can read it, so it must
    /// not quote records.
    pub message: String,
    /// The setting that an operator should look at.
    pub setting: Option<String>,
    /// What ends a [`Severity::Blocked`] condition. By default, that is a change of `setting` if there is one.
    pub remedy: Option<Remedy>,
    /// The amount of work that is done, and the total.
    pub progress: Option<(u64, u64)>,
}

impl Condition {
    /// Creates a [`Severity::Info`] condition.
    pub fn info(message: impl Into<String>) -> Self {
        Condition { severity: Severity::Info, message: message.into(), setting: None, remedy: None, progress: None }
    }

    /// Creates a [`Severity::Warning`] condition.
    pub fn warning(message: impl Into<String>) -> Self {
        Condition { severity: Severity::Warning, ..Condition::info(message) }
    }

    /// Creates a [`Severity::Blocked`] condition.
    pub fn blocked(message: impl Into<String>) -> Self {
        Condition { severity: Severity::Blocked, ..Condition::info(message) }
    }

    /// Names the setting that an operator should look at.
    #[must_use]
    pub fn with_setting(self, setting: impl Into<String>) -> Self {
        Condition { setting: Some(setting.into()), ..self }
    }

    /// Names what ends the condition.
    #[must_use]
    pub fn with_remedy(self, remedy: Remedy) -> Self {
        Condition { remedy: Some(remedy), ..self }
    }

    /// Adds progress, in a unit that the message names.
    #[must_use]
    pub fn with_progress(self, done: u64, total: u64) -> Self {
        Condition { progress: Some((done, total)), ..self }
    }
}

/// The data that a plugin has yet to move. For a source, that is what it has not read. For a sink, it is what `put` has
/// accepted but readers of the target cannot see yet. A figure that the plugin does not know is `None`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backlog {
    /// The number of records.
    pub records: Option<u64>,
    /// Their size.
    pub bytes: Option<u64>,
    /// The time of the oldest record. Without it, a backlog of 0 records or 0 bytes has an age of zero.
    pub oldest: Option<SystemTime>,
    /// The storage that the external system cannot release because of this connector, such as write-ahead log.
    pub retained_bytes: Option<u64>,
}

impl Backlog {
    /// Sets [`Backlog::records`].
    #[must_use]
    pub fn with_records(self, records: u64) -> Self {
        Backlog { records: Some(records), ..self }
    }

    /// Sets [`Backlog::bytes`].
    #[must_use]
    pub fn with_bytes(self, bytes: u64) -> Self {
        Backlog { bytes: Some(bytes), ..self }
    }

    /// Sets [`Backlog::oldest`].
    #[must_use]
    pub fn with_oldest(self, oldest: SystemTime) -> Self {
        Backlog { oldest: Some(oldest), ..self }
    }

    /// Sets [`Backlog::retained_bytes`].
    #[must_use]
    pub fn with_retained_bytes(self, bytes: u64) -> Self {
        Backlog { retained_bytes: Some(bytes), ..self }
    }

    /// Returns the age of the oldest record, if it is known.
    pub fn age(&self, now: SystemTime) -> Option<Duration> {
        let is_empty = self.records == Some(0) || self.bytes == Some(0);

        match self.oldest {
            Some(oldest) => Some(now.duration_since(oldest).unwrap_or_default()),
            None => is_empty.then_some(Duration::ZERO),
        }
    }
}

/// A plugin's handle for reporting its health. It is cheap to clone, and can be used from any thread. Each call takes a
/// lock, so report per batch and not per record.
#[derive(Debug, Clone, Default)]
pub struct HealthReporter {
    state: Arc<Mutex<State>>,
    /// See [`HealthReporter::with_prefix`].
    prefix: Option<Arc<str>>,
    tables: TableReporter,
}

/// The prefix of the reporter that set a condition, and the key that the plugin chose.
type ConditionKey = (Option<Arc<str>>, String);

#[derive(Debug, Default)]
struct State {
    conditions: BTreeMap<ConditionKey, (Condition, Instant)>,
    waits: BTreeMap<u64, (String, Instant)>,
    next_wait: u64,
    backlog: Option<Backlog>,
    caught_up: Option<(Instant, Duration)>,
    input_setting: Option<String>,
}

/// Everything that a plugin currently reports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HealthReport {
    /// The conditions with the times at which they began: the most severe first, and then the oldest.
    pub conditions: Vec<(Condition, Instant)>,
    /// What the oldest [`Waiting`] guard waits for, and since when.
    pub waiting_for: Option<(String, Instant)>,
    /// The latest backlog.
    pub backlog: Option<Backlog>,
    /// The time of the latest [`HealthReporter::confirm_caught_up`], and its argument.
    pub caught_up: Option<(Instant, Duration)>,
    /// The argument of [`HealthReporter::set_input_setting`].
    pub input_setting: Option<String>,
}

impl HealthReporter {
    /// Sets the condition with this key, such as `connection`. It keeps its start time while its severity stays the
    /// same.
    ///
    /// Clear a condition only on evidence that it has ended. If a retry cleared it, the health would flicker.
    pub fn set(&self, key: &str, mut condition: Condition) {
        if let (Some(prefix), Some(setting)) = (&self.prefix, &mut condition.setting) {
            setting.insert_str(0, prefix);
        }

        let key = (self.prefix.clone(), key.to_owned());
        let conditions = &mut self.lock().conditions;

        if conditions.len() >= CONDITIONS_MAX && !conditions.contains_key(&key) {
            let milder = conditions.iter().find(|(_, (known, _))| known.severity < condition.severity);
            let Some(milder) = milder.map(|(key, _)| key.clone()) else { return };
            conditions.remove(&milder);
        }

        let continued = conditions.get(&key).filter(|(known, _)| known.severity == condition.severity);
        let since = continued.map_or_else(Instant::now, |(_, since)| *since);
        conditions.insert(key, (condition, since));
    }

    /// Ends the condition with this key, if there is one.
    pub fn clear(&self, key: &str) {
        self.lock().conditions.remove(&(self.prefix.clone(), key.to_owned()));
    }

    /// Says what the plugin waits for, such as "a response from db:5432", until the returned guard is dropped. A wait
    /// is only shown once it has lasted for `task.stall.report.ms`, so it can surround every request.
    pub fn waiting_for(&self, what: impl Into<String>) -> Waiting {
        let mut state = self.lock();

        let id = state.next_wait;
        state.next_wait += 1;
        state.waits.insert(id, (what.into(), Instant::now()));

        Waiting { reporter: self.clone(), id }
    }

    /// Replaces the backlog. Pass `None` if it is no longer known.
    pub fn set_backlog(&self, backlog: Option<Backlog>) {
        self.lock().backlog = backlog;
    }

    /// Confirms that a source has just reached its external system and found nothing to read. `next_check` is the time
    /// until it will look again.
    ///
    /// A source that neither returns records nor confirms this is `quiet` instead of `healthy`. An empty `poll` is not
    /// a confirmation, because a source without a connection returns one too.
    pub fn confirm_caught_up(&self, next_check: Duration) {
        self.lock().caught_up = Some((Instant::now(), next_check));
    }

    /// Names the setting that the health points to while the plugin reports that its input is missing.
    pub fn set_input_setting(&self, setting: Option<&str>) {
        self.lock().input_setting = setting.map(str::to_owned);
    }

    /// Returns the handle through which a task, or one of its transformations, reports on tables.
    pub fn tables(&self) -> TableReporter {
        self.tables.clone()
    }

    /// Returns what the plugin currently reports. Used by the runtime and by tests.
    pub fn report(&self) -> HealthReport {
        let state = self.lock();

        let mut conditions: Vec<_> = state.conditions.values().cloned().collect();
        conditions.extend(self.tables.conditions());
        conditions.sort_by_key(|(condition, since)| (std::cmp::Reverse(condition.severity), *since));

        let waiting_for = state.waits.values().next().cloned();
        let input_setting = state.input_setting.clone();

        HealthReport { conditions, waiting_for, backlog: state.backlog, caught_up: state.caught_up, input_setting }
    }

    /// Runtime use only. Returns a handle for another plugin of the same task, whose settings start with `prefix`, such
    /// as `transforms.route.`. Its conditions have their own keys, and their settings get the prefix.
    #[must_use]
    pub fn with_prefix(&self, prefix: &str) -> HealthReporter {
        HealthReporter { prefix: Some(prefix.into()), ..self.clone() }
    }

    /// Runtime use only. Forgets what a plugin instance has reported, after it has stopped. The conditions of handles
    /// with another prefix remain, because a task's transformations outlive an instance of the task.
    pub fn reset(&self) {
        if self.prefix.is_none() {
            self.tables.clear_statuses();
        }

        let mut state = self.lock();

        let mut conditions = std::mem::take(&mut state.conditions);
        conditions.retain(|(prefix, _), _| *prefix != self.prefix);

        *state = State { conditions, next_wait: state.next_wait, ..State::default() };
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Ends a wait when it is dropped. See [`HealthReporter::waiting_for`].
#[derive(Debug)]
#[must_use = "the wait ends when the guard is dropped"]
pub struct Waiting {
    reporter: HealthReporter,
    id: u64,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.reporter.lock().waits.remove(&self.id);
    }
}

/// Watches what a connector keeps in an external system, such as a replication slot. Unlike the connector and its
/// tasks, a monitor also runs while they are paused, stopped or failed. See [`Connector::monitor`].
///
/// [`Connector::monitor`]: crate::Connector::monitor
#[async_trait]
pub trait Monitor: Send {
    /// Looks at the external system and reports what it finds. Called every ten seconds on one worker, with the
    /// connector's configuration. `is_running` is `false` unless a task of the connector is running.
    ///
    /// The call must not block its thread, and is cancelled if it takes longer than the interval. Of the backlog, a
    /// figure that a task also reports is taken from the task.
    async fn check(&mut self, props: &Props, is_running: bool, health: &HealthReporter);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn messages(health: &HealthReporter) -> Vec<String> {
        health.report().conditions.into_iter().map(|(condition, _)| condition.message).collect()
    }

    #[test]
    fn condition_keeps_its_start_time_and_the_most_severe_comes_first() {
        let health = HealthReporter::default();
        health.set("snapshot", Condition::info("copying"));
        health.set("connection", Condition::blocked("refused"));
        let since = health.report().conditions[0].1;

        health.set("connection", Condition::blocked("timed out"));
        assert_eq!(messages(&health), ["timed out", "copying"]);
        assert_eq!(health.report().conditions[0].1, since);

        health.clear("connection");
        assert_eq!(messages(&health), ["copying"]);
    }

    #[test]
    fn prefixed_condition_names_the_full_setting_and_outlives_the_task_instance() {
        let task = HealthReporter::default();
        let step = task.with_prefix("transforms.route.");
        step.set("key", Condition::warning("of the step").with_setting("topic"));
        task.set("key", Condition::warning("of the task"));

        task.reset();
        assert_eq!(messages(&task), ["of the step"]);
        assert_eq!(task.report().conditions[0].0.setting.as_deref(), Some("transforms.route.topic"));

        step.clear("key");
        assert!(messages(&task).is_empty());
    }

    #[test]
    fn severe_condition_is_kept_at_the_limit() {
        let health = HealthReporter::default();
        for number in 0..2 * CONDITIONS_MAX {
            health.set(&number.to_string(), Condition::info("copying"));
        }

        health.set("connection", Condition::blocked("refused"));

        assert_eq!(messages(&health).len(), CONDITIONS_MAX);
        assert_eq!(messages(&health)[0], "refused");
    }

    #[test]
    fn oldest_wait_is_reported_until_its_guard_is_dropped() {
        let health = HealthReporter::default();
        let awaited = || health.report().waiting_for.map(|(what, _)| what);

        let (first, second) = (health.waiting_for("a"), health.waiting_for("b"));
        assert_eq!(awaited().as_deref(), Some("a"));

        drop(first);
        assert_eq!(awaited().as_deref(), Some("b"));

        drop(second);
        assert_eq!(awaited(), None);
    }

    #[test]
    fn age_is_known_for_an_empty_backlog_or_with_a_time() {
        let (now, minute) = (SystemTime::now(), Duration::from_secs(60));

        assert_eq!(Backlog::default().with_bytes(0).age(now), Some(Duration::ZERO));
        assert_eq!(Backlog::default().with_bytes(7).age(now), None);
        assert_eq!(Backlog::default().with_oldest(now - minute).age(now), Some(minute));
    }
}
