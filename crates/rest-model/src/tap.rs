//! Defines the REST bodies of the tap and of dry runs, which both show a record before and after each step of a
//! connector's chain (its converters and transformations).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{ConditionView, MissingWorker, RecordView};

/// The response to `GET /connectors/{name}/tap`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TapResponse {
    /// The names of the connector's steps, in the order in which a record passes them.
    pub steps: Vec<String>,
    /// The records that were sampled since the request's cursor, oldest first.
    pub samples: Vec<TapSample>,
    /// The last record that each task rejected, even while no tap was open. Only a request without a cursor returns
    /// them.
    pub last_rejected: Vec<TapSample>,
    /// The value of `since` for the next request.
    pub cursor: String,
    /// The running tasks that are being sampled.
    pub tasks: Vec<u32>,
    /// The workers that did not respond. Their tasks are not sampled.
    pub missing: Vec<MissingWorker>,
}

/// A record that a task processed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TapSample {
    /// The task's number.
    pub task: u32,
    /// The worker that ran the task.
    pub worker_id: String,
    /// When the task processed the record.
    pub time: u64,
    /// What happened to the record.
    pub trace: RecordTrace,
}

/// The path of one record through a chain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RecordTrace {
    /// The record before the first step: as a sink read it from Kafka, or as a source task returned it.
    pub input: RecordView,
    /// The steps that the record went through, in order. A step that filters or rejects the record is the last one. A
    /// record that was rejected while it was not being sampled has only that step.
    pub steps: Vec<StepTrace>,
}

/// What one step did with a record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StepTrace {
    /// The kind of step.
    pub kind: StepKind,
    /// A transformation's alias. The other steps are named `converter` and `task`.
    pub name: String,
    /// What the step did.
    pub outcome: StepOutcome,
    /// The record after the step. It is present if the outcome is `passed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<RecordView>,
    /// Why the step rejected the record, with one line per cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The kind of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum StepKind {
    /// The key, value and header converters together. They are the first step of a sink and the last of a source.
    Converter,
    /// A transformation, with its predicate.
    Transformation,
    /// A sink task. It appears only if it rejected the record.
    Task,
}

/// What a step did with a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum StepOutcome {
    /// The step was applied, and passed the record on.
    Passed,
    /// The transformation's predicate did not select the record, so it was passed on unchanged.
    Bypassed,
    /// The transformation dropped the record.
    Filtered,
    /// The step failed.
    Rejected,
}

impl RecordTrace {
    /// Returns the record as it entered the step at `index`. With the number of steps, returns the last known state.
    pub fn before(&self, index: usize) -> &RecordView {
        self.steps.iter().take(index).rev().find_map(|step| step.record.as_ref()).unwrap_or(&self.input)
    }

    /// Returns the step that rejected the record, if any.
    pub fn rejection(&self) -> Option<&StepTrace> {
        self.steps.last().filter(|step| step.outcome == StepOutcome::Rejected)
    }
}

/// The body of `POST /connectors/{name}/trial`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TrialRequest {
    /// A complete configuration to try instead of the stored one. The connector does not have to exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<BTreeMap<String, serde_json::Value>>,
    /// Changes to the stored configuration, as in `PATCH /connectors/{name}/config`. Null removes a setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub patch: Option<BTreeMap<String, serde_json::Value>>,
    /// The records to try. They cannot be combined with `from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub records: Option<Vec<RecordView>>,
    /// Where to take the records from. Without `records`, the default is `topic` for a sink and `tap` for a source.
    /// By default, a source without live samples falls back to the records that it has written to its topics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<TrialInput>,
    /// The maximum number of records to take, from 1 to 100. The default is 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
}

/// Where a trial takes its records from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum TrialInput {
    /// The newest records in a sink's topics.
    Topic,
    /// The records that the running tasks sample, and the last record that each task rejected.
    Tap,
    /// The newest records in the connector's dead letter queue.
    DeadLetters,
}

/// The response to `POST /connectors/{name}/trial`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TrialResponse {
    /// The names of the steps that were tried, in order. A source's converter is not among them.
    pub steps: Vec<String>,
    /// One entry per record, unless the response would be too large.
    pub results: Vec<RecordTrace>,
    /// The workers that did not respond, if the records came from the tap.
    pub missing: Vec<MissingWorker>,
    /// Explains where the records came from, if a source had no live samples and the worker tried its topics instead.
    /// Also says if records were left out because of their size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// What the transformations and predicates would report to the connector's health after these records.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ConditionView>,
}
