//! Defines what is known about a connector. Only its status is required, because a Java worker reports nothing else.

use connect_rest_model::{ConnectorType, Health, LatestChange, UnitStatus};
use serde::{Deserialize, Serialize};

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
    pub usage: Option<TaskUsage>,
}

/// The measurements that only a task's own worker has. Workers exchange this type, so fields may only be added.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskUsage {
    /// Records written per second.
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

    pub(crate) fn rejections(&self) -> Option<&LatestRejections> {
        self.usage.as_ref()?.rejections.as_deref()
    }
}
