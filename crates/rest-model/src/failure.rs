//! Defines the parts of a connector's health that describe failures and stalls as data. Messages may be reworded, but
//! the names in these fields stay the same.

use serde::{Deserialize, Serialize};

use crate::FailedRecord;

/// Where and why a connector instance or task has failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct FailureView {
    /// What the unit was doing, such as `start`, `convert` or `put`. Absent if that is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// `key`, `value` or `header` in the phase `convert`, and the transformation's alias in `transform`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub record: Option<FailedRecord>,
    /// Whether the task failed while it was searching for a bad record.
    pub isolating: bool,
    /// The offset after the last good record, if that search has found `record`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<i64>,
    pub error: DiagnosisView,
}

/// Why a connector instance or task is not making progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct StallCauseView {
    /// `blocked`, `retries`, `waiting`, `callback`, `acks`, `brokers`, `partitions`, `paused`, `offsets` or `input`.
    /// Absent if that is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The callback that hangs or keeps failing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    pub error: DiagnosisView,
}

/// What an error says about itself, apart from its message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DiagnosisView {
    /// `retriable`, `config`, `data` or `fatal`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Whether the cause is outside the connector and its records, such as the network.
    pub external: bool,
    /// `wait`, `edit_config`, `edit_credentials`, `skip_record`, `copy_tables`, `unknown`, or `guess` if only the
    /// message can tell.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// The setting to change. It has no prefix if a converter or transformation failed at a record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub setting: Option<String>,
}
