//! Defines what is known about a connector. Only its status is required, because a Java worker reports nothing else.

use connect_rest_model::{ConditionView, ConnectorType, FailureView, Health, LatestChange, StallCauseView, UnitStatus};
use serde::{Deserialize, Serialize};

use crate::cause::{root_cause, shorten};
use crate::guess::mentions;
use crate::{PluginReport, Settings};

/// The input of [`assess`](crate::assess). Its strings appear in the results, so mask their secrets first.
#[derive(Debug, Clone, Default)]
pub struct ConnectorFacts {
    pub name: String,
    pub connector_type: ConnectorType,
    pub class: String,
    pub topics: Vec<String>,
    /// [`Health::Paused`] or [`Health::Stopped`] if an operator has requested that.
    pub requested: Option<Health>,
    /// Whether the connector has yet to generate its task configurations.
    pub awaits_tasks: bool,
    pub instance: UnitFacts,
    pub tasks: Vec<UnitFacts>,
    pub change: Option<LatestChange>,
    /// The number of dead letters that have not been replayed.
    pub dead_letters: Option<u64>,
    /// Whether it has a dead letter queue.
    pub has_queue: bool,
    /// Whether the worker of its instance was asked what the instance reports.
    pub expects_reports: bool,
    /// Whether it was stopped for a move of its offsets, by a worker that did not finish the move.
    pub has_abandoned_move: bool,
    /// Why no worker may run it, or a warning that its labels are ignored.
    pub placement: Option<ConditionView>,
    /// The warnings about its marked tables.
    pub marks: Vec<ConditionView>,
    /// The marked tables that a copy request would repair.
    pub tables_to_copy: Vec<String>,
    /// What its instance and its monitor report.
    pub reports: Vec<PluginReport>,
    /// Needed only if [`ConnectorFacts::has_failure_or_stall`].
    pub settings: Settings,
}

impl ConnectorFacts {
    /// Returns whether a status has an error, from which the setting that fixes it may be guessed.
    pub fn has_failure_or_stall(&self) -> bool {
        self.units().any(|unit| unit.failure.is_some() || unit.stall.is_some())
    }

    pub(crate) fn units(&self) -> impl Iterator<Item = &UnitFacts> {
        std::iter::once(&self.instance).chain(&self.tasks)
    }
}

/// What is known about a connector instance or a task.
#[derive(Debug, Clone, Default)]
pub struct UnitFacts {
    /// `None` for the connector instance.
    pub task: Option<u32>,
    pub status: Option<UnitStatus>,
    /// The time at which the unit entered its state. For a failed unit, the time of the first of its failures that only
    /// automatic restarts separate.
    pub since_ms: Option<i64>,
    /// How long its previous run lasted, if that has failed.
    pub failed_run_ms: Option<i64>,
    pub usage: Option<TaskUsage>,
    /// Why there is no usage, if the task's worker was asked for it.
    pub usage_gap: Option<UsageGap>,
    /// The CPU load in cores, if known.
    pub cpu: Option<f64>,
    pub failure: Option<Box<FailureFacts>>,
    pub stall: Option<Box<StallFacts>>,
    /// Present if the status only waits for a normal step of a start.
    pub wait_stage: Option<WaitStage>,
    /// The topic that received the records that the status counts as skipped.
    pub dead_letter_topic: Option<String>,
}

/// Where and why a unit has failed.
#[derive(Debug, Clone)]
pub struct FailureFacts {
    pub view: FailureView,
    /// One line with the innermost error.
    pub cause: String,
    pub(crate) mentions: Vec<String>,
}

impl FailureFacts {
    /// `error` is the trace without the prefix that only repeats `view`.
    pub fn new(view: FailureView, error: &str) -> Self {
        let cause = match (view.phase.as_deref(), &view.step) {
            (Some("transform"), Some(alias)) => format!("transformation '{alias}' failed: {}", root_cause(error)),
            _ => root_cause(error),
        };

        FailureFacts { view, cause, mentions: mentions(error) }
    }
}

/// Why a unit is stalled.
#[derive(Debug, Clone)]
pub struct StallFacts {
    pub view: StallCauseView,
    /// The cause in the words of the unit's worker.
    pub description: String,
    pub detail: Option<String>,
}

/// What a unit waits for during a normal start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitStage {
    /// An earlier run is still stopping.
    Restarting,
    /// A brief step of every start.
    Starting,
}

/// Why a worker that was asked did not give the measurements of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UsageGap {
    NoResponse,
    /// The response is from before the task started.
    NotStarted,
}

/// The measurements that only a task's own worker has. Workers exchange this type, so fields may only be added.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskUsage {
    /// Records that Kafka or the target accepted per second.
    pub rate: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_records: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<u64>,
    /// The time at which the lag exceeded the limit, if it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub behind_since_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rejections: Option<Box<LatestRejections>>,
    /// How long the task has moved no records, if nothing shows that it works.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quiet_ms: Option<u64>,
    /// When this run of the task started, if it has delivered no record since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_since_ms: Option<i64>,
    /// How long a sink has confirmed none of the records that it accepted, if that has lasted for several flushes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unconfirmed_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flush_failure: Option<Box<FlushFailure>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub report: Option<Box<PluginReport>>,
    /// Whether a table cannot be written.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_waiting_table: bool,
}

/// Why the latest flush of a sink has failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FlushFailure {
    pub cause: String,
    /// The first of the consecutive failures.
    pub since_ms: i64,
}

impl FlushFailure {
    /// `error` may be a trace. Mask its secrets first.
    pub fn new(error: &str, since_ms: i64) -> Self {
        FlushFailure { cause: shorten(&root_cause(error)), since_ms }
    }
}

/// The latest cause for which a task has rejected records.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LatestRejections {
    /// The alias of a transformation, `converter`, `connector` or `topics`.
    pub step: String,
    /// A hash of the error, whose text may quote a record.
    pub fingerprint: u64,
    /// The first rejection after a pause of at least [`REJECTIONS_RECENT_MS`](crate::REJECTIONS_RECENT_MS).
    pub since_ms: i64,
    pub last_ms: i64,
    /// Records rejected per second, for any cause.
    pub rate: f64,
}

impl UnitFacts {
    pub(crate) fn state(&self) -> &str {
        self.status.as_ref().map_or("UNASSIGNED", |status| &status.state)
    }

    /// Returns the rate at which a task writes. Without a current status, only a measurement can tell.
    pub(crate) fn rate(&self) -> Option<f64> {
        let is_stale = self.status.as_ref().is_some_and(|status| status.stale.is_some());
        if self.state() == "RUNNING" || is_stale { self.usage.as_ref().map(|usage| usage.rate) } else { Some(0.0) }
    }

    pub(crate) fn report(&self) -> Option<&PluginReport> {
        self.usage.as_ref()?.report.as_deref()
    }

    pub(crate) fn rejections(&self) -> Option<&LatestRejections> {
        self.usage.as_ref()?.rejections.as_deref()
    }
}
