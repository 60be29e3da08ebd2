//! Decides whether to restart a failed unit. The decision follows the connector's `restart.policy`. Even without a
//! policy, a unit is restarted if another unit terminated the JVM that they share. After too many failures, a circuit
//! breaker opens and stops the automatic restarts.
//!
//! Only the worker that has claimed the unit is involved. While a unit waits for its restart, it stays FAILED and stays
//! claimed, just like a failed unit without a policy. Any event that ends the current run or requests a new one cancels
//! the pending restart. Failure counts belong to the claim, so a worker that takes over the unit starts it immediately
//! with no failure history.

use std::time::Duration;

use super::restart_schedule::RestartSchedule;
use crate::actors::restart_policy::{
    DELAY_AFTER_FENCING_MS, FailureCounters, LOST_JVM_POLICY, RestartDecision, delay_after_transaction_timeout,
};
use crate::runtime::lease;
use crate::runtime::wall_clock::wall_clock_ms;
use connect_cluster::Millis;
use connect_config::connector::{RestartOnFailure, RestartPolicy};
use connect_pipeline::{Failure, Phase};
use connect_storage::ClusterState;
use connect_storage::config_records::TargetState;
use connect_storage::records::non_null_settings;
use connect_storage::status_records::{RestartStatus, UnitId};

/// Maximum number of bytes of a failure message to repeat in a restart reason. The status also contains the full trace.
const REASON_MAX_BYTES: usize = 256;

#[derive(Debug, Clone)]
struct LastFailure {
    phase: Phase,
    /// The first line of the message, truncated.
    message: String,
    /// Whether a callback failed to return.
    hung: bool,
    /// The reason why the unit lost its JVM. `None` if it did not lose it, or is known to have caused the loss.
    lost_jvm: Option<String>,
    /// Whether the restart for `lost_jvm` is exempt from the restart limit.
    is_restart_exempt: bool,
    /// The transaction timeout that the unit exceeded, if it failed for that reason.
    exceeded_transaction_timeout: Option<Duration>,
    /// Whether another producer has taken over the task's transactional id.
    was_fenced: bool,
    is_outage: bool,
}

impl LastFailure {
    /// Returns the delay that the kind of failure requires, whatever the policy says.
    fn min_wait_ms(&self) -> u64 {
        if self.was_fenced {
            return DELAY_AFTER_FENCING_MS;
        }

        self.exceeded_transaction_timeout.map_or(0, delay_after_transaction_timeout)
    }
}

/// The connector's settings that determine whether its units are restarted.
pub(super) struct RestartSettings {
    /// Whether the unit is supposed to run. A failure from before a pause is evaluated when the unit is resumed.
    should_run: bool,
    is_paused: bool,
    policy: RestartPolicy,
}

impl RestartSettings {
    /// A paused unit is restarted only if it lost a shared JVM, so that another connector's fault does not leave it
    /// FAILED. It stays paused.
    fn may_restart(&self, failure: &LastFailure) -> bool {
        self.should_run || (self.is_paused && failure.is_restart_exempt)
    }

    fn rule_for(&self, failure: &LastFailure) -> Option<&RestartOnFailure> {
        if failure.is_outage { self.policy.after_outage.as_ref() } else { self.policy.after_other_failure.as_ref() }
    }
}

/// The restart state of one unit. The large fields are boxed, because a worker may have tens of thousands of units and
/// few ever fail.
pub(super) struct RestartState {
    failures: Option<Box<FailureCounters>>,
    /// The offset of the connector record that the failures were counted under. A new record resets the count.
    config_offset: i64,
    /// When the current run started running.
    running_since: Option<Millis>,
    /// The failure of the current run, if any.
    failed: Option<Box<LastFailure>>,
    /// The time of the scheduled restart.
    due: Option<Millis>,
    /// The restart information for the status record.
    status: Option<Box<RestartStatus>>,
}

/// The action to take when a unit's backoff expires.
pub(super) enum DueAction {
    /// Restart the unit, which failed in this phase.
    Restart(Phase),
    /// Keep waiting, because the unit's callback hung and there are too many zombie threads (threads that are stuck in
    /// plugin callbacks).
    KeepWaiting,
    /// No restart is needed any more.
    Nothing,
}

impl RestartState {
    /// Creates the state for a unit that has not failed.
    pub(super) fn new(config_offset: i64) -> Self {
        RestartState { failures: None, config_offset, running_since: None, failed: None, due: None, status: None }
    }

    /// Carries the failure history over to the unit's next run.
    pub(super) fn for_next_run(self) -> Self {
        RestartState { running_since: None, failed: None, due: None, ..self }
    }

    /// Records that the unit is running. This clears a failure that did not end the run, such as a failure to store
    /// task configurations.
    pub(super) fn on_running(&mut self, unit: &UnitId, schedule: &mut RestartSchedule) {
        self.running_since.get_or_insert(lease::now());
        if self.failed.take().is_some() {
            self.cancel_restart(unit, schedule);
        }
    }

    /// Records a failure. Returns false if this run had already failed, so that each run gets only one decision.
    pub(super) fn record_failure(&mut self, failure: &Failure) -> bool {
        if self.failed.is_some() {
            return false;
        }
        self.failed = Some(Box::new(LastFailure {
            phase: failure.phase,
            message: first_line(&failure.message),
            hung: failure.hung,
            lost_jvm: failure.restartable_cause.as_deref().map(first_line),
            is_restart_exempt: failure.is_restart_exempt,
            exceeded_transaction_timeout: failure.exceeded_timeout,
            was_fenced: failure.was_fenced,
            is_outage: failure.is_outage,
        }));
        true
    }

    /// Schedules a restart or opens the breaker, if the unit has failed and either the connector's policy or
    /// [`LOST_JVM_POLICY`] applies.
    pub(super) fn decide(&mut self, settings: &RestartSettings, unit: &UnitId, schedule: &mut RestartSchedule) {
        self.status = None;
        let Some(failed) = self.failed.as_ref().filter(|failed| settings.may_restart(failed)) else { return };
        let now = lease::now();
        if let Some(cause) = failed.lost_jvm.as_ref().filter(|_| failed.is_restart_exempt) {
            let (reason, since_ms) = (format!("was restarted because {cause}"), wall_clock_ms());
            tracing::warn!(%unit, connector = unit.connector(), reason, "restarting immediately");
            let status = RestartStatus { breaker_open: false, attempt: 0, since_ms, next_at_ms: None, reason };
            self.status = Some(Box::new(status));
            return self.schedule_restart(now, 0, unit, schedule);
        }
        let ran_ms = self.running_since.map(|since| now.since(since));
        let (lost_jvm, policy) = (failed.lost_jvm.is_some(), settings.rule_for(failed));
        let failures = self.failures.get_or_insert_default();
        let decided = failures.record_failure(lost_jvm, policy, ran_ms, now, fastrand::f64());
        let Some((decision, rule)) = decided else { return };
        let restart_status = status(decision, &rule, failed, unit);
        let min_wait_ms = failed.min_wait_ms();
        match decision {
            RestartDecision::Wait { wait_ms, .. } => {
                let wait_ms = wait_ms.max(min_wait_ms);
                let when = if wait_ms == 0 { "immediately" } else { "after a backoff" };
                tracing::warn!(%unit, connector = unit.connector(), wait_ms, reason = restart_status.reason, "restarting {when}");
                self.status = Some(Box::new(restart_status));
                self.schedule_restart(now, wait_ms, unit, schedule);
            }
            RestartDecision::GiveUp { .. } => {
                tracing::error!(%unit, connector = unit.connector(), reason = restart_status.reason, "too many failures; not restarting");
                self.status = Some(Box::new(restart_status));
            }
        }
    }

    /// Handles an expired backoff. A unit that hung keeps waiting while there are too many zombie threads, because each
    /// hang may leak another thread.
    pub(super) fn on_backoff_expired(
        &mut self,
        settings: &RestartSettings,
        too_many_zombies: bool,
        now: Millis,
        unit: &UnitId,
        schedule: &mut RestartSchedule,
    ) -> DueAction {
        self.due = None;
        let Some(failed) = self.failed.as_ref().filter(|failed| settings.may_restart(failed)) else {
            return DueAction::Nothing;
        };
        match settings.rule_for(failed) {
            Some(policy) if failed.hung && too_many_zombies => {
                self.schedule_restart(now, policy.backoff_max_ms, unit, schedule);
                DueAction::KeepWaiting
            }
            None if failed.lost_jvm.is_none() => DueAction::Nothing,
            _ => DueAction::Restart(failed.phase),
        }
    }

    /// Clears the failure history and closes the breaker, as for a manual restart.
    pub(super) fn reset(&mut self, unit: &UnitId, schedule: &mut RestartSchedule) {
        self.cancel_restart(unit, schedule);
        self.failures = None;
        self.status = None;
    }

    /// Records the offset of a new connector record.
    pub(super) fn set_config_offset(&mut self, config_offset: i64) {
        self.config_offset = config_offset;
    }

    /// Returns whether the failures were counted under an older connector record.
    pub(super) fn has_config_changed(&self, config_offset: i64) -> bool {
        self.config_offset != config_offset
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failed.is_some()
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.due.is_some()
    }

    /// Returns the restart information for the status record.
    pub(super) fn status(&self) -> Option<&RestartStatus> {
        self.status.as_deref()
    }

    /// Schedules a restart in `wait_ms` milliseconds.
    fn schedule_restart(&mut self, now: Millis, wait_ms: u64, unit: &UnitId, schedule: &mut RestartSchedule) {
        let due = now.plus(wait_ms);
        self.due = Some(due);
        schedule.add(due, unit);
        if let Some(status) = &mut self.status {
            status.next_at_ms = Some(wall_clock_ms().saturating_add_unsigned(wait_ms));
        }
    }

    /// Cancels the scheduled restart, if any.
    pub(super) fn cancel_restart(&mut self, unit: &UnitId, schedule: &mut RestartSchedule) {
        if let Some(due) = self.due.take() {
            schedule.remove(due, unit);
        }
        if let Some(status) = &mut self.status {
            status.next_at_ms = None;
        }
    }
}

/// Reads the restart settings for a unit from its connector's configuration and target state.
pub(super) fn restart_settings(state: &ClusterState, unit: &UnitId) -> RestartSettings {
    let no_restart = RestartSettings { should_run: false, is_paused: false, policy: RestartPolicy::default() };
    let Some(connector) = state.connector(unit.connector()) else { return no_restart };
    if state.target_state(unit.connector()) != TargetState::Started {
        return RestartSettings {
            is_paused: state.target_state(unit.connector()) == TargetState::Paused,
            ..no_restart
        };
    }
    let policy = RestartPolicy::from_props(&non_null_settings(&connector.config)).unwrap_or_else(|error| {
        // This worker's validation rejects an invalid policy, so another program must have written this configuration.
        tracing::warn!(%unit, connector = unit.connector(), %error, "ignoring the connector's invalid restart policy");
        RestartPolicy::default()
    });
    RestartSettings { should_run: true, is_paused: false, policy }
}

/// Returns the first line, truncated to [`REASON_MAX_BYTES`].
fn first_line(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default();
    line[..line.floor_char_boundary(REASON_MAX_BYTES)].to_owned()
}

/// Builds the status for a decision. The restart time is filled in when the restart is scheduled.
fn status(decision: RestartDecision, rule: &RestartOnFailure, last: &LastFailure, unit: &UnitId) -> RestartStatus {
    let RestartOnFailure { attempts_max, window_ms, .. } = rule;
    let failure_text = format!("failed in {}: {}", last.phase, last.message);
    let lost_jvm = last.lost_jvm.as_ref().filter(|_| *rule == LOST_JVM_POLICY);
    let (breaker_open, attempt, reason) = match decision {
        RestartDecision::Wait { attempt, .. } => {
            let count = match *attempts_max {
                RestartOnFailure::UNLIMITED => format!("{attempt} of an outage"),
                _ => format!("{attempt} of at most {attempts_max} within {window_ms} ms"),
            };
            let reason = match lost_jvm {
                // This reason stays in the status once the unit is running again.
                Some(cause) => format!("was restarted because {cause}; restart {count}"),
                None => format!("failure {count}: {failure_text}"),
            };
            (false, attempt, reason)
        }
        RestartDecision::GiveUp { failures } => {
            let path = match unit {
                UnitId::Connector(name) => format!("/connectors/{name}/restart"),
                UnitId::Task(name, task) => format!("/connectors/{name}/tasks/{task}/restart"),
            };
            let limit_text = match lost_jvm {
                Some(_) => format!("the {attempts_max} restarts allowed without a policy"),
                None => format!("restart.max.attempts={attempts_max}"),
            };
            let reason = format!(
                "{failures} failures within {window_ms} ms, more than {limit_text}: automatic restarts are disabled \
                 until it is restarted manually (POST {path}) or the connector configuration changes; {failure_text}"
            );
            (true, failures, reason)
        }
    };
    RestartStatus { breaker_open, attempt, since_ms: wall_clock_ms(), next_at_ms: None, reason }
}
