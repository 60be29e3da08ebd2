//! Holds the herder's state for one running unit.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use tokio::time::Instant;

use crate::actors::messages::RunId;
use crate::runtime::lease::Lease;
use crate::runtime::plugin_runtime::LoadedPlugin;
use crate::runtime::status_views::stall_view;
use connect_config::providers::hide_for;
use connect_pipeline::{SkippedSummary, Stall, StallCause};
use connect_rest_model::StallView;
use connect_storage::config_records::TargetState;
use connect_storage::failure_records::FailureStatus;
use connect_storage::status_records::{SkippedStatus, StallStatus, StatusRecord, UnitId, UnitState};

use super::restart_state::RestartState;
use crate::runtime::wall_clock::wall_clock_ms;

/// The trace of a failure, and the same facts as data.
pub(super) type ReportedFailure = (String, Box<FailureStatus>);

pub(super) struct RunningUnit {
    pub(super) run: RunId,
    pub(super) lease: Lease,
    /// The offset of the connector record that the unit was started with.
    pub(super) config_offset: i64,
    pub(super) target: TargetState,
    /// The current state and failure, for the status record.
    pub(super) state: (UnitState, Option<ReportedFailure>),
    /// Whether to restart the unit under the same claim once it has stopped.
    pub(super) restart_after_stop: bool,
    /// Whether the control plane has requested a stop.
    pub(super) stopping: bool,
    /// Whether this is a hard stop. Another worker may hold the unit, so no more statuses may be written.
    pub(super) hard_stop: bool,
    /// Whether the status has changed while the unit was suspended, and so has not been written.
    pub(super) has_unwritten_status: bool,
    /// How many times the connector has generated task configurations. Only the latest ones are written.
    pub(super) task_configs_generation: Arc<AtomicU64>,
    /// The offset of the latest commit or target state record that this run has handled, by generating task
    /// configurations or by being asked to generate them. See
    /// [`last_task_change_offset`](super::wanted::last_task_change_offset).
    pub(super) tasks_requested_at: Option<i64>,
    /// The stall reason, if the unit is making no progress.
    stalled: Option<Box<UnitStall>>,
    /// A summary of the records that a task has skipped.
    pub(super) skipped: Option<Box<SkippedStatus>>,
    /// The plugin implementation in use, on a worker that can run either the built-in plugin or the Java one.
    pub(super) plugin: Option<Box<LoadedPlugin>>,
    /// The unit's failures and the restart policy's decisions.
    pub(super) restart_state: RestartState,
}

/// The reason why a unit makes no progress.
struct UnitStall {
    cause: StallCause,
    status: StallStatus,
}

impl UnitStall {
    fn new(connector: &str, stall: &Stall) -> Self {
        let since_ms = wall_clock_ms_at(stall.since);
        let detail = stall.redacted_detail(|text| hide_for(connector, text));

        let mut diagnosis = (*stall.diagnosis).clone();
        diagnosis.setting.take_if(|setting| hide_for(connector, setting) != setting.as_str());

        let status = StallStatus {
            since_ms,
            cause: stall.cause.description(),
            detail,
            kind: Some(stall.cause.name().to_owned()),
            phase: stall.cause.phase().map(|phase| phase.name().to_owned()),
            diagnosis,
        };

        UnitStall { cause: stall.cause, status }
    }
}

/// Converts a past instant to milliseconds since the Unix epoch.
fn wall_clock_ms_at(instant: Instant) -> i64 {
    wall_clock_ms().saturating_sub(i64::try_from(instant.elapsed().as_millis()).unwrap_or(i64::MAX))
}

impl RunningUnit {
    /// Creates the state for a new run from the current state of the config topic.
    pub(super) fn new(
        run: RunId,
        lease: Lease,
        config_offset: i64,
        target: TargetState,
        tasks_requested_at: Option<i64>,
    ) -> Self {
        RunningUnit {
            run,
            lease,
            config_offset,
            target,
            state: (UnitState::Unassigned, None),
            restart_after_stop: false,
            stopping: false,
            hard_stop: false,
            has_unwritten_status: false,
            task_configs_generation: Arc::default(),
            tasks_requested_at,
            stalled: None,
            skipped: None,
            plugin: None,
            restart_state: RestartState::new(config_offset),
        }
    }

    pub(super) fn set_state(&mut self, state: UnitState, failure: Option<ReportedFailure>) {
        // A unit that is restarting can stall again, if it is slow to stop.
        if state == UnitState::Failed || (state == UnitState::Restarting && self.state.0 != state) {
            self.stalled = None;
        }
        self.state = (state, failure);
    }

    /// Returns whether this is a connector that an operator has stopped. It is STOPPED even if it has failed.
    pub(super) fn is_stopped_connector(&self) -> bool {
        matches!(self.run.unit, UnitId::Connector(_)) && self.target == TargetState::Stopped
    }

    /// Returns whether there is a state or stall to report in addition to the claim.
    pub(super) fn has_status_to_report(&self) -> bool {
        self.state.0 != UnitState::Unassigned || self.stalled.is_some()
    }

    /// Returns the state for the status record. After an automatic restart, a run is RESTARTING until it has started.
    pub(super) fn recorded_state(&self) -> UnitState {
        match self.state.0 {
            UnitState::Unassigned if self.restart_state.status().is_some() => UnitState::Restarting,
            state => state,
        }
    }

    /// Returns whether a status record shows the unit's current state.
    pub(super) fn is_described_by(&self, record: &StatusRecord) -> bool {
        record.state == self.recorded_state()
            && record.trace.as_ref() == self.state.1.as_ref().map(|(trace, _)| trace)
            && record.stall.as_deref() == self.recorded_stall()
            && record.restart.as_deref() == self.restart_state.status()
            && record.skipped == self.skipped
    }

    /// Sets or clears the stall, and returns whether the status record has to change.
    pub(super) fn set_stall(&mut self, stall: Option<&Stall>) -> bool {
        let before = self.recorded_stall().cloned();
        self.stalled = stall.map(|stall| Box::new(UnitStall::new(self.run.unit.connector(), stall)));

        self.recorded_stall() != before.as_ref()
    }

    pub(super) fn set_skipped(&mut self, SkippedSummary { count, last_at, dead_letter_topic }: SkippedSummary) {
        let (count, last_ms) = (i64::try_from(count).unwrap_or(i64::MAX), wall_clock_ms_at(last_at));
        self.skipped = Some(Box::new(SkippedStatus { count, last_ms, dead_letter_topic }));
    }

    /// Returns the stall for the status record. A missing lease is left out: it affects all units of the worker at
    /// once, and other workers learn of it through gossip.
    pub(super) fn recorded_stall(&self) -> Option<&StallStatus> {
        self.stall().filter(|_| self.stalled.as_ref().is_some_and(|stalled| stalled.cause != StallCause::Lease))
    }

    /// Returns the stall. FAILED and paused units never count as stalled.
    fn stall(&self) -> Option<&StallStatus> {
        let can_stall = matches!(self.state.0, UnitState::Running | UnitState::Unassigned | UnitState::Restarting);
        self.stalled.as_ref().filter(|_| can_stall).map(|stalled| &stalled.status)
    }

    /// Returns the stall for REST responses. It may be more recent than the status topic.
    pub(super) fn stall_view(&self) -> Option<StallView> {
        self.stall().map(stall_view)
    }

    /// Clears a stall that a missing lease caused. This is called as soon as the lease is back, without waiting for the
    /// task runner to notice.
    pub(super) fn clear_lease_stall(&mut self) {
        self.stalled.take_if(|stalled| stalled.cause == StallCause::Lease);
    }
}
