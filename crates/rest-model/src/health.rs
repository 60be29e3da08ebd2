//! Defines the REST bodies for the health of connectors and of the cluster. Java workers do not have these endpoints.
//!
//! A figure that could not be measured is `None`, never 0. That includes every total to which a missing worker would
//! have contributed. Rates are in records per second. CPU load is the average number of busy cores during the last 10
//! to 20 seconds.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{ConnectorType, FailureView, RestartView, StallCauseView};

/// The health of a connector or task in one word.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// The connector or one of its tasks has failed.
    Failed,
    Paused,
    Stopped,
    /// It should be running but makes no progress.
    Stalled,
    /// It has discarded records in the last 10 minutes, and has no dead letter queue.
    DroppingRecords,
    /// It has sent records to its dead letter queue in the last 10 minutes.
    DeadLetters,
    /// Its plugin warns that data will be lost or stop flowing unless an operator acts.
    AtRisk,
    /// Its oldest unwritten record is older than `health.lag.max.ms`.
    Behind,
    /// It has had no records for a while, and its plugin does not confirm that there are none.
    Quiet,
    /// It has recently moved records, or confirmed that there are none.
    Healthy,
    /// Its status may be out of date, because its worker is silent or has no lease.
    #[serde(other)]
    Unknown,
}

impl Health {
    /// All values in order of precedence: a connector has the first one that applies to it.
    pub const ALL: [Health; 11] = [
        Health::Failed,
        Health::Unknown,
        Health::Paused,
        Health::Stopped,
        Health::Stalled,
        Health::DroppingRecords,
        Health::DeadLetters,
        Health::AtRisk,
        Health::Behind,
        Health::Quiet,
        Health::Healthy,
    ];

    /// Returns the name used in JSON and in metric labels.
    pub fn as_str(self) -> &'static str {
        match self {
            Health::Failed => "failed",
            Health::Unknown => "unknown",
            Health::Paused => "paused",
            Health::Stopped => "stopped",
            Health::Stalled => "stalled",
            Health::DroppingRecords => "dropping_records",
            Health::DeadLetters => "dead_letters",
            Health::AtRisk => "at_risk",
            Health::Behind => "behind",
            Health::Quiet => "quiet",
            Health::Healthy => "healthy",
        }
    }

    /// Returns whether an operator should look at the connector. Pausing and stopping are intended, and a quiet
    /// connector may simply have nothing to do.
    pub fn is_problem(self) -> bool {
        !matches!(self, Health::Paused | Health::Stopped | Health::Quiet | Health::Healthy)
    }

    /// Returns the position in [`Health::ALL`].
    pub fn precedence(self) -> usize {
        Health::ALL.iter().position(|health| *health == self).unwrap_or_default()
    }
}

/// The response to `GET /overview`. It covers only the connectors that the caller may view.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Overview {
    /// The cluster's `group.id`.
    pub cluster: String,
    /// The responding worker.
    pub worker_id: String,
    /// The responding worker's clock, from which ages should be computed.
    pub time_ms: i64,
    /// The value of `?since=` for the next request.
    pub cursor: String,
    /// Whether `connectors` holds only the rows that changed since `?since=`. All other fields are always complete.
    /// It is `false` whenever a connector has been created or deleted.
    pub incremental: bool,
    /// Why the responding worker cannot reach Kafka. Statuses are then out of date, and writes fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka_outage: Option<String>,
    pub workers: Vec<WorkerSummary>,
    /// The workers whose rates and lag are not included.
    pub missing: Vec<MissingWorker>,
    pub counts: HealthCounts,
    /// The rate at which all sources write to Kafka.
    pub source_rate: Option<f64>,
    /// The rate at which all sinks write to their targets.
    pub sink_rate: Option<f64>,
    /// The most severe first.
    pub problems: Vec<Problem>,
    /// Sorted by name. Empty with `?connectors=false`.
    pub connectors: Vec<ConnectorSummary>,
}

/// The number of connectors, in total and by health.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HealthCounts {
    pub total: usize,
    pub failed: usize,
    pub unknown: usize,
    pub paused: usize,
    pub stopped: usize,
    pub stalled: usize,
    #[serde(default)]
    pub dropping_records: usize,
    pub dead_letters: usize,
    #[serde(default)]
    pub at_risk: usize,
    pub behind: usize,
    #[serde(default)]
    pub quiet: usize,
    pub healthy: usize,
}

impl HealthCounts {
    /// Counts one connector.
    pub fn add(&mut self, health: Health) {
        self.total += 1;
        *match health {
            Health::Failed => &mut self.failed,
            Health::Unknown => &mut self.unknown,
            Health::Paused => &mut self.paused,
            Health::Stopped => &mut self.stopped,
            Health::Stalled => &mut self.stalled,
            Health::DroppingRecords => &mut self.dropping_records,
            Health::DeadLetters => &mut self.dead_letters,
            Health::AtRisk => &mut self.at_risk,
            Health::Behind => &mut self.behind,
            Health::Quiet => &mut self.quiet,
            Health::Healthy => &mut self.healthy,
        } += 1;
    }

    /// Returns the number of connectors that are stalled, reject records, are at risk or are behind.
    pub fn degraded(&self) -> usize {
        self.stalled + self.dropping_records + self.dead_letters + self.at_risk + self.behind
    }
}

/// A member of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkerSummary {
    /// The advertised `host:port`.
    pub worker_id: String,
    /// The connect-node version.
    pub version: String,
    /// `joined`, `drained`, or `draining` while the worker shuts down.
    pub state: String,
    /// Whether the worker reaches Kafka, or `None` if nothing is heard from it.
    pub reaches_kafka: Option<bool>,
    /// The number of tasks whose status names this worker.
    pub tasks: usize,
    /// The resident memory of the worker's process and its child processes, such as JVMs.
    pub memory_bytes: Option<u64>,
    /// The CPU load of the worker's process and of the JVMs of its connectors.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_cores: Option<f64>,
    /// The worker's `worker.name`, if it differs from its id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The worker's `worker.labels`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
}

/// A worker that did not contribute to a response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MissingWorker {
    pub worker_id: String,
    pub reason: String,
}

/// One connector in the overview.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConnectorSummary {
    pub name: String,
    #[serde(rename = "type")]
    pub connector_type: ConnectorType,
    /// The value of `connector.class`.
    pub class: String,
    pub health: Health,
    /// One line that explains the health. Absent if there is nothing to explain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The time at which the problem began, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<i64>,
    pub tasks: TaskCounts,
    /// Up to 10 topics that a sink subscribes to (or its `topics.regex`), or that a source has written to.
    pub topics: Vec<String>,
    /// The rate at which Kafka or the target accepted records during the last 10 to 20 seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<f64>,
    /// The CPU load of the connector instance and its tasks, including their JVMs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_cores: Option<f64>,
    /// The number of records that a sink has yet to write, or a source to read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_records: Option<u64>,
    /// The age of the oldest of those records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<u64>,
    /// The number of dead letters that have not been replayed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letters: Option<u64>,
    /// The latest change to the configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed: Option<LatestChange>,
    /// What the plugin reports that it has yet to move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backlog: Option<BacklogView>,
    /// Up to 20 conditions that the plugin reports, the most severe first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<ConditionView>,
}

/// For a source, the data that it has not read. For a sink, the *unpublished* records: those that it has accepted but
/// that readers of the target cannot see yet. A figure that the plugin does not report is absent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BacklogView {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub records: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The age of the oldest record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<u64>,
    /// The storage that the external system cannot release because of this connector, such as write-ahead log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retained_bytes: Option<u64>,
}

/// A state that a plugin reports, such as a lost connection or the progress of a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConditionView {
    pub severity: ConditionSeverity,
    pub message: String,
    /// The task that reports it. Absent if it is about the whole connector.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<u32>,
    /// The setting to look at.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub setting: Option<String>,
    /// What ends the condition, with the names of an error's `remedy`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    pub since_ms: i64,
    /// The amount of work that is done, in the unit that the message names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub done: Option<u64>,
    /// The total amount of that work.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total: Option<u64>,
}

/// How a condition affects the health, the most severe first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ConditionSeverity {
    /// Some or all data is not flowing. The connector is `stalled`.
    Blocked,
    /// The connector is `at_risk`.
    Warning,
    /// The health is not affected.
    #[default]
    #[serde(other)]
    Info,
}

/// The number of a connector's tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskCounts {
    pub total: u32,
    pub running: u32,
    pub failed: u32,
}

/// The change that produced a connector's current configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LatestChange {
    /// The version in the connector's history.
    pub version: u64,
    /// The author: `anonymous` without authentication, and `outside` for a change by a worker without history.
    pub user: String,
    pub time_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// One root cause, and the connectors that it affects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Problem {
    pub health: Health,
    /// One line, such as the innermost error of a trace.
    pub cause: String,
    /// Sorted by name, and never empty.
    pub connectors: Vec<String>,
    /// The number of affected tasks.
    pub tasks: u32,
    /// The time at which the first connector was affected, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<i64>,
    /// The time of the next automatic restart, if one is scheduled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_restart_ms: Option<i64>,
    /// A change that was made up to five minutes before the problem began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<PrecedingChange>,
    pub action: SuggestedAction,
    /// The setting that `edit_config` should start with, if the cause points to one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub setting: Option<String>,
    /// The latest earlier version of the changed connector that ran, if a rollback can help.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback_version: Option<u64>,
    /// The record at which a task of the first connector failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub record: Option<FailedRecord>,
    /// The tables of the first connector that `copy_tables` applies to. Absent for all tables.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tables: Option<Vec<String>>,
}

/// The position of a record that made a sink task fail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FailedRecord {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
}

/// A change to a connector that shortly preceded a problem.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PrecedingChange {
    pub connector: String,
    #[serde(flatten)]
    pub change: LatestChange,
}

/// What an operator should do first about a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SuggestedAction {
    /// Look at the preceding change, and roll it back if it is the cause.
    ShowChange,
    /// Restart the failed tasks once the cause is fixed.
    RestartFailed,
    /// Change the configuration, starting with the problem's `setting`.
    EditConfig,
    /// Skip the record that a sink cannot convert or write.
    SkipRecord,
    /// Resume the connector, or delete it and what it keeps in the external system.
    Resume,
    /// Copy the problem's `tables` again, or all tables if it names none.
    CopyTables,
    ShowLogs,
    ShowDeadLetters,
    /// Check the workers and their connection to Kafka.
    ShowWorkers,
    /// Look at the rates and tasks of the affected connectors.
    #[serde(other)]
    ShowConnectors,
}

/// The response to `GET /connectors/{name}/health`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConnectorHealth {
    /// The connector's row in the overview.
    pub summary: ConnectorSummary,
    /// The responding worker's clock, from which ages should be computed.
    pub time_ms: i64,
    /// Present if the health is a problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
    /// The connector instance.
    pub connector: UnitHealth,
    /// Sorted by task number.
    pub tasks: Vec<UnitHealth>,
    /// The steps in the order in which a record passes through them.
    pub pipeline: Vec<PipelineStep>,
    /// Why records were rejected since the tasks started, the most recent cause first.
    pub errors: Vec<RejectionCause>,
    /// The rate at which records are rejected.
    pub rejected_rate: Option<f64>,
    pub missing: Vec<MissingWorker>,
}

/// The health of a connector instance or a task.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UnitHealth {
    /// The task number, or `None` for the connector instance.
    pub task: Option<u32>,
    /// The state as in `GET /connectors/{name}/status`.
    pub state: String,
    /// The time at which the unit entered that state, if known.
    pub state_since_ms: Option<i64>,
    /// `None` if the unit has no status yet.
    pub worker_id: Option<String>,
    pub health: Health,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<FailureView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stall: Option<StallCauseView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart: Option<RestartView>,
    pub rate: Option<f64>,
    pub lag_records: Option<u64>,
    pub lag_ms: Option<u64>,
    /// The CPU load, including the unit's part of its JVM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_cores: Option<f64>,
}

/// One step of a connector's pipeline, with the totals of all tasks.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PipelineStep {
    /// `topics`, `converter`, `transformation` or `connector`.
    pub kind: String,
    /// The topics, the alias of a transformation, or the simple class name of the value converter or connector.
    pub name: String,
    /// The plugin class as configured. Absent for topics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class: Option<String>,
    /// The rate at which records leave the step. For the last step, the rate at which they are written.
    pub rate: Option<f64>,
    /// The rate at which a transformation drops records on purpose.
    pub filtered_rate: Option<f64>,
    /// The rate at which the step rejects records.
    pub rejected_rate: Option<f64>,
    /// Whether a task has failed in this step.
    #[serde(default)]
    pub failed: bool,
}

/// The records that one step has rejected for one reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RejectionCause {
    /// The alias of a transformation, `converter`, `connector` or `topics`.
    pub step: String,
    /// The error of the first such record. It may quote the record, so it is withheld without the `records` grant.
    pub cause: String,
    pub records: u64,
    pub first_ms: i64,
    pub last_ms: i64,
}

/// The response to `GET /connectors/{name}/series`: the last 30 minutes. All lists have the same length, and `null`
/// marks a gap.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConnectorSeries {
    /// The start of the first interval.
    pub start_ms: i64,
    /// The length of each interval.
    pub step_ms: i64,
    /// The rate at which records were read.
    pub read: Vec<Option<f64>>,
    /// The rate at which records were written.
    pub written: Vec<Option<f64>>,
    /// The rate at which records were rejected.
    pub rejected: Vec<Option<f64>>,
    pub lag_records: Vec<Option<u64>>,
    pub lag_ms: Vec<Option<u64>>,
    pub missing: Vec<MissingWorker>,
}

/// The response to `GET /overview/series`: the rates at which records were written in the last 30 minutes. All lists
/// have the same length, and `null` marks a gap.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterSeries {
    /// The start of the first interval.
    pub start_ms: i64,
    /// The length of each interval.
    pub step_ms: i64,
    /// The total of all sources that the caller may view.
    pub sources: Vec<Option<f64>>,
    /// The total of all sinks that the caller may view.
    pub sinks: Vec<Option<f64>>,
    /// The rate of each connector that was requested with `?connector=`.
    pub connectors: BTreeMap<String, Vec<Option<f64>>>,
    pub missing: Vec<MissingWorker>,
}

/// The response to `GET /connectors/{name}/logs`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConnectorLogs {
    /// The oldest first.
    pub lines: Vec<LogLine>,
    /// The value of `?cursor=` for the next request, which may go to any worker.
    pub cursor: String,
    /// Whether lines after `?cursor=` were overwritten before they could be returned.
    pub truncated: bool,
    pub missing: Vec<MissingWorker>,
}

/// One log event of a connector or task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LogLine {
    pub time_ms: i64,
    /// `ERROR`, `WARN`, `INFO`, `DEBUG` or `TRACE`.
    pub level: String,
    pub worker_id: String,
    /// The task number, or `None` for the connector instance.
    pub task: Option<u32>,
    pub logger: String,
    /// The message and its fields. It may span several lines.
    pub message: String,
    /// Whether the message was replaced, because it may contain record content and the caller lacks the `records`
    /// grant.
    pub withheld: bool,
}
