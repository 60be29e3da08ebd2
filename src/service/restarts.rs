//! Restarts connectors and tasks.
//!
//! A restart request is written to the config topic, so it reaches the units' holders regardless of which worker
//! received it. The outcome is read from the status topic. Each status records how far its writer had read the config
//! topic, so a status that predates the request, such as a stall report, is not mistaken for the outcome.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::RequestContext;
use super::errors::append_error;
use super::reads::connector_status;
use super::writes::require_connector;
use crate::actors::queries::AppendConfigRecord;
use crate::service::herder_query::query_herder;
use crate::service::{HerderError, HerderResult, REQUEST_TIMEOUT};
use connect_cluster::OwnershipRecord;
use connect_history::Action;
use connect_pipeline::Phase;
use connect_rest_model::{ConnectorStatus, UnitStatus};
use connect_storage::ClusterState;
use connect_storage::config_records::{RestartRequest, TargetState};
use connect_storage::config_writes;
use connect_storage::status_records::{StatusRecord, UnitId, UnitState};
use connect_storage::status_store::StatusState;

/// How long to wait for units to report that the restart has started. The restart of a single task uses it as the time
/// to wait for the task's `start` to return.
const RESTART_ACK_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a single-unit restart waits for the unit's holder. It is shorter than the request timeout, so that the
/// client gets a specific error instead of a generic timeout.
const RESTART_TIMEOUT: Duration = Duration::from_secs(REQUEST_TIMEOUT.as_secs() - 15);

/// How long a standalone worker waits for a new connector to start before it responds. This may include starting a JVM.
const START_TIMEOUT: Duration = Duration::from_secs(10);

impl RequestContext {
    /// Restarts a connector without its tasks, or a single task. Returns once the unit is running again or has failed
    /// to start. As in Java, a slow task `start` is not awaited; its result appears in the status.
    pub(super) async fn restart_unit(&self, name: String, task: Option<u32>) -> HerderResult<()> {
        let unit = match task {
            None => UnitId::Connector(name.clone()),
            Some(task) => UnitId::Task(name.clone(), task),
        };
        let exists = |state: &ClusterState| {
            require_connector(state, &name)?;
            match task {
                Some(task) if task as usize >= state.tasks(&name).len() => {
                    Err(HerderError::NotFound(format!("Task {name}-{task} not found")))
                }
                _ => Ok(()),
            }
        };
        self.find_or_catch_up(|state, _| exists(state)).await?;
        let entry = self.begin_entry().await?.for_task(task);
        let request_offset = self
            .append_restart_request(&name, RestartRequest { include_tasks: false, only_failed: false, task })
            .await?;
        entry.record(&name, Action::Restarted, &self.restart_summary(&name, std::slice::from_ref(&unit))).await;
        let progress = |statuses: &StatusState| match exists(&self.stores.config.snapshot()) {
            Ok(()) => progress_of(&unit, statuses, request_offset),
            // The connector or task was deleted in the meantime.
            Err(gone) => RestartProgress::Finished(Err(gone)),
        };
        let mut deadline = Instant::now() + RESTART_TIMEOUT;
        if task.is_some() {
            self.await_statuses(deadline, |statuses| progress(statuses) != RestartProgress::Pending).await;
            deadline = deadline.min(Instant::now() + RESTART_ACK_TIMEOUT);
        }
        match progress(
            &self.await_statuses(deadline, |statuses| matches!(progress(statuses), RestartProgress::Finished(_))).await,
        ) {
            RestartProgress::Finished(start_outcome) => start_outcome,
            RestartProgress::InProgress if task.is_some() => Ok(()),
            RestartProgress::InProgress => Err(HerderError::Unavailable(format!(
                "{unit} did not restart within {} s; check its status for progress",
                RESTART_TIMEOUT.as_secs()
            ))),
            RestartProgress::Pending => {
                Err(HerderError::Unavailable(format!("{unit} is not currently running on any worker; try again later")))
            }
        }
    }

    /// Restarts the connector and the tasks that `request` selects.
    ///
    /// Returns once the restart has started, so that a client that then reads the status does not mistake the old state
    /// for the new one. If a holder does not respond within a few seconds, this returns anyway. The request stays in
    /// the config topic, so the holder can still act on it later.
    pub(super) async fn restart(&self, name: String, request: super::RestartRequest) -> HerderResult<ConnectorStatus> {
        let super::RestartRequest { include_tasks, only_failed } = request;
        let request = RestartRequest { include_tasks, only_failed, task: None };
        let plan_restart = |state: &_, statuses: &_| {
            let mut status = connector_status(&self.deps.registry(), state, statuses, &name)?;
            let units = config_writes::units_to_restart(state, statuses, &name, request);
            mark_restarting(&mut status, &units);
            Ok((units, status))
        };
        let (units, planned) = self.find_or_catch_up(plan_restart).await?;
        let entry = self.begin_entry().await?;
        let request_offset = self.append_restart_request(&name, request).await?;
        // Scripts that restart failed tasks every minute must not fill the history.
        if !units.is_empty() {
            entry.record(&name, Action::Restarted, &self.restart_summary(&name, &units)).await;
        }
        let has_started = |unit: &UnitId, statuses: &StatusState| {
            statuses.unit(unit).is_none_or(|status| holder_has_read(&status.ownership, request_offset))
        };
        let deadline = Instant::now() + RESTART_ACK_TIMEOUT;
        self.await_statuses(deadline, |statuses| units.iter().all(|unit| has_started(unit, statuses))).await;
        Ok(planned)
    }

    /// Describes a restart of these units for the history.
    fn restart_summary(&self, connector: &str, units: &[UnitId]) -> String {
        if self.stores.config.snapshot().target_state(connector) == TargetState::Stopped {
            return "requested a restart, but the connector stays stopped".to_owned();
        }

        let name = |unit: &UnitId| match unit {
            UnitId::Connector(_) => "the connector".to_owned(),
            UnitId::Task(_, task) => format!("task {task}"),
        };
        format!("restarted {}", units.iter().map(name).collect::<Vec<_>>().join(", "))
    }

    /// Appends a restart request to the config topic and returns its offset.
    async fn append_restart_request(&self, connector: &str, request: RestartRequest) -> HerderResult<i64> {
        let appended =
            query_herder(&self.stores.herder, AppendConfigRecord(config_writes::restart(connector, request))).await?;
        appended.map_err(|error| append_error(&error))
    }

    /// Waits until a new connector has started, failed or been deleted. A Java standalone worker responds at that
    /// point, and scripts read the status next. `config_offset` is the offset of the connector's record, which rules
    /// out statuses of an earlier connector with the same name.
    pub(super) async fn await_start(&self, name: &str, config_offset: i64) {
        let unit = UnitId::Connector(name.to_owned());
        let is_finished = |statuses: &StatusState| {
            matches!(progress_of(&unit, statuses, config_offset), RestartProgress::Finished(_))
                || self.stores.config.snapshot().connector(name).is_none()
        };
        self.await_statuses(Instant::now() + START_TIMEOUT, is_finished).await;
    }

    /// Waits for a limited time until a running connector's tasks have started with its changed configuration.
    pub(super) async fn await_new_tasks(&self, name: &str) {
        let is_finished = |statuses: &StatusState| {
            let state = self.stores.config.snapshot();
            let is_running = state.connector(name).is_some() && state.target_state(name) == TargetState::Started;

            !is_running || current_tasks_outcome(&state, statuses, name).is_some()
        };

        self.await_statuses(Instant::now() + START_TIMEOUT, is_finished).await;
    }

    /// Returns whether all tasks have started with the connector's stored configuration within the time.
    pub(super) async fn await_current_tasks(&self, name: &str, timeout: Duration) -> bool {
        let outcome = |statuses: &StatusState| current_tasks_outcome(&self.stores.config.snapshot(), statuses, name);
        let statuses = self.await_statuses(Instant::now() + timeout, |statuses| outcome(statuses).is_some()).await;

        outcome(&statuses).is_some_and(|outcome| outcome.is_ok())
    }

    /// Returns the statuses as soon as `condition` holds, or at the deadline.
    async fn await_statuses(&self, deadline: Instant, condition: impl Fn(&StatusState) -> bool) -> StatusState {
        // Also watch the config topic, where deletions appear.
        let (mut statuses, mut configs) = (self.stores.status.snapshots(), self.stores.config.snapshots());
        let wait = async {
            loop {
                let state = statuses.borrow_and_update().clone();
                let is_open = tokio::select! {
                    biased;
                    () = std::future::ready(()), if condition(&state) => return state,
                    changed = statuses.changed() => changed.is_ok(),
                    changed = configs.changed() => changed.is_ok(),
                };
                if !is_open {
                    return state;
                }
            }
        };
        timeout_at(deadline, wait).await.unwrap_or_else(|_| self.stores.status.snapshot())
    }
}

/// The progress of a unit's restart.
#[derive(Debug, PartialEq, Eq)]
enum RestartProgress {
    /// No holder of the unit has read the request.
    Pending,
    /// The unit is stopping or starting.
    InProgress,
    /// The unit is running again, or has failed to start.
    Finished(HerderResult<()>),
}

fn progress_of(unit: &UnitId, statuses: &StatusState, request_offset: i64) -> RestartProgress {
    match statuses.unit(unit).filter(|status| holder_has_read(&status.ownership, request_offset)) {
        None => RestartProgress::Pending,
        Some(status) => {
            start_outcome(unit, &status.reported).map_or(RestartProgress::InProgress, RestartProgress::Finished)
        }
    }
}

/// Returns the result of starting the tasks of a connector's stored configuration, or `None` until all have finished.
fn current_tasks_outcome(state: &ClusterState, statuses: &StatusState, name: &str) -> Option<HerderResult<()>> {
    let entry = state.connector(name)?;
    let tasks = state.task_set(name)?;

    // Writing the same configuration again commits no new task set.
    if tasks.commit_offset < entry.offset && tasks.applied != Some(entry.fingerprint) {
        return None;
    }

    let mut outcome = Ok(());
    for task in 0..tasks.count {
        let unit = UnitId::Task(name.to_owned(), task);
        let RestartProgress::Finished(result) = progress_of(&unit, statuses, tasks.commit_offset) else { return None };

        outcome = outcome.and(result);
    }
    Some(outcome)
}

/// Returns the result of starting a unit, or `None` if the start has not finished.
fn start_outcome(unit: &UnitId, status: &StatusRecord) -> Option<HerderResult<()>> {
    let trace = status.trace.as_deref().unwrap_or_default();
    let failed_phase = match &status.failure {
        Some(failure) => Some(failure.phase.clone()),
        None => connect_health::legacy::failure(trace).view.phase,
    };
    let failed_in = |phase: Phase| failed_phase.as_deref() == Some(phase.name());

    match status.state {
        UnitState::Restarting | UnitState::Unassigned => None,
        UnitState::Running | UnitState::Paused | UnitState::Stopped => Some(Ok(())),
        UnitState::Failed => {
            // A failure in a later phase means that the start succeeded, even if the RUNNING status was missed.
            let had_started = match unit {
                UnitId::Connector(_) => !failed_in(Phase::Configure) && !failed_in(Phase::Start),
                UnitId::Task(..) => !failed_in(Phase::Configure),
            };
            let cause = trace.lines().next().unwrap_or("see its status for the cause");
            let failed = || HerderError::Internal(format!("{unit} failed again: {cause}"));
            Some(if had_started { Ok(()) } else { Err(failed()) })
        }
    }
}

/// Updates `status` to the state right after the restart has started. A restart also resets the restart policy's state.
fn mark_restarting(status: &mut ConnectorStatus, units: &[UnitId]) {
    let restart = |state: &mut UnitStatus| {
        (state.state, state.restart, state.stall) = (UnitState::Restarting.as_str().to_owned(), None, None);
    };
    for unit in units {
        match unit {
            UnitId::Connector(_) => restart(&mut status.connector),
            UnitId::Task(_, id) => {
                if let Some(task) = status.tasks.iter_mut().find(|task| task.id == *id) {
                    restart(&mut task.state);
                }
            }
        }
    }
}

/// Returns whether a connector and its tasks have restarted with its current configuration, or have failed to.
pub(super) fn is_config_in_effect(state: &ClusterState, statuses: &StatusState, name: &str) -> bool {
    let Some(entry) = state.connector(name) else { return false };
    // A paused or stopped connector does not start, so it generates no task configurations to wait for.
    if state.target_state(name) != TargetState::Started {
        return true;
    }
    let connector = statuses.unit(&UnitId::Connector(name.to_owned()));
    match connector.filter(|status| holder_has_read(&status.ownership, entry.offset)).map(|it| it.reported.state) {
        Some(UnitState::Failed) => true,
        Some(UnitState::Running) => {
            let Some(set) = state.task_set(name).filter(|set| set.applied == Some(entry.fingerprint)) else {
                return false;
            };
            let started = statuses.tasks(name).filter(|(_, status)| {
                matches!(&status.ownership, OwnershipRecord::ConnectNode(it) if it.task_set == set.commit_offset)
                    && matches!(status.reported.state, UnitState::Running | UnitState::Failed)
            });
            started.count() == set.count as usize
        }
        _ => false,
    }
}

/// Returns whether the unit has a holder that had read the config record at offset `record` when it wrote the status.
fn holder_has_read(ownership: &OwnershipRecord, record: i64) -> bool {
    matches!(ownership, OwnershipRecord::ConnectNode(fields) if fields.config_offset >= record && fields.held)
}

#[cfg(test)]
mod tests {
    use connect_cluster::{Incarnation, OwnershipFields};

    use super::*;

    #[test]
    fn status_older_than_restart_request_is_ignored() {
        let fields = OwnershipFields {
            incarnation: Incarnation(0),
            claim: 0,
            held: true,
            config_offset: 5,
            task_set: 0,
            worker: 0,
            home_worker: None,
        };
        let has_read = |fields, request| holder_has_read(&OwnershipRecord::ConnectNode(fields), request);
        assert!(has_read(fields, 5) && !has_read(fields, 6));
        assert!(!has_read(OwnershipFields { held: false, ..fields }, 5), "the unit was released");
    }

    #[test]
    fn failure_after_start_counts_as_successful_restart() {
        let failed = |unit: &UnitId, phase: Phase| {
            let trace = Some(format!("failed in {phase}: on purpose"));
            let status = StatusRecord {
                state: UnitState::Failed,
                trace,
                worker_id: "w:1".into(),
                generation: 0,
                version: None,
                ownership: None,
                restart: None,
                stall: None,
                failure: None,
                skipped: None,
                runtime: None,
            };
            let outcome = start_outcome(unit, &status).expect("the start should have finished");

            let failure = Some(connect_pipeline::Failure::from_message(phase, "on purpose").status());
            let reworded = StatusRecord { failure, trace: Some("other words".into()), ..status };
            assert_eq!(start_outcome(unit, &reworded).unwrap().is_ok(), outcome.is_ok());

            outcome
        };
        let (connector, task) = (UnitId::Connector("a".into()), UnitId::Task("a".into(), 0));
        for phase in [Phase::Configure, Phase::Start] {
            assert!(matches!(failed(&connector, phase), Err(HerderError::Internal(_))), "{phase}");
        }
        // Later failures come from `raise_error` or from generating task configurations.
        for phase in [Phase::Idle, Phase::TaskConfigs] {
            assert_eq!(failed(&connector, phase), Ok(()), "{phase}");
        }
        assert!(matches!(failed(&task, Phase::Configure), Err(HerderError::Internal(_))));
        assert_eq!(failed(&task, Phase::Poll), Ok(()));
    }
}
