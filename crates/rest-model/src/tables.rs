//! Defines the REST bodies for the tables of a connector. Java workers do not have these endpoints.

use serde::{Deserialize, Serialize};

use crate::MissingWorker;

/// The response to `GET /connectors/{name}/tables`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TableList {
    /// Sorted by name. Empty if the plugin does not report on tables.
    pub tables: Vec<TableView>,
    /// The responding worker's clock, from which ages should be computed.
    pub time_ms: i64,
    /// The workers whose tasks' tables may be missing from the list.
    pub missing: Vec<MissingWorker>,
    /// Whether the connector can copy its tables again.
    #[serde(default)]
    pub can_copy: bool,
}

/// A table that a connector reads or writes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TableView {
    /// `schema.table` for a source, and the name in the target for a sink.
    pub name: String,
    /// The topic of its records, as the plugin names it.
    pub topic: Option<String>,
    /// `pending`, `copying`, `streaming`, `waiting`, `not_captured` or `unsupported`, or `inactive` if no running task
    /// reports it.
    pub state: String,
    /// The number of existing rows that have been copied.
    pub rows_done: Option<u64>,
    /// The estimated number of rows to copy.
    pub rows_total: Option<u64>,
    /// The time of the latest change since the task started.
    pub last_change_ms: Option<i64>,
    /// What is wrong at present.
    pub problem: Option<String>,
    /// The SQL statement that fixes the problem.
    pub statement: Option<String>,
    /// The setting to check.
    pub setting: Option<String>,
    /// Present if reading its existing rows keeps failing for a reason that does not pass by itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unreadable: bool,
    /// How the copy is known to differ.
    pub marks: Vec<TableMark>,
    /// The time of the latest request to copy its rows again, while the source still has that request.
    pub copy_requested_ms: Option<i64>,
    /// The result of its last comparison.
    pub verification: Option<LastVerification>,
}

impl TableView {
    /// Returns whether an operator should check the table.
    pub fn needs_attention(&self) -> bool {
        let has_problem = self.problem.is_some() && self.state != "unsupported";

        has_problem || !self.marks.is_empty() || matches!(self.state.as_str(), "waiting" | "not_captured")
    }
}

/// A known difference between a table and its copy. It lasts until it is repaired or dismissed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TableMark {
    /// `missing_rows`, `extra_rows` or `wrong_values`.
    pub difference: String,
    /// `earlier_rows`, `other_sink`, `other_source`, `verification`, `backfill_scheduled` or `other`. Later releases
    /// may add causes. Absent before version 0.6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    pub message: String,
    pub since_ms: i64,
}

/// The body of `POST /connectors/{name}/tables/dismiss`. It needs either `tables` or `all`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct DismissMarksRequest {
    /// The tables whose marks to remove, named as in the list.
    pub tables: Vec<String>,
    /// Whether to remove the marks of all tables.
    pub all: bool,
}

/// The response to `POST /connectors/{name}/tables/dismiss`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DismissMarksResponse {
    /// The tables that had marks.
    pub dismissed: Vec<String>,
}

/// The result of the last comparison of a table with its copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LastVerification {
    /// `equal`, `differs` or `skipped`.
    pub outcome: String,
    pub time_ms: i64,
    /// The number of rows that were compared.
    pub rows: u64,
    /// The number of rows that the copy lacked.
    pub missing: u64,
    /// The number of rows that only the copy had.
    pub extra: u64,
    /// The number of rows whose values differed.
    pub changed: u64,
    /// The number of rows that changed too often to be compared.
    pub undecided: u64,
    /// Whether it ran in the background, for `verify.interval.ms`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_scheduled: bool,
}

/// The body of `POST /connectors/{name}/tables/copy`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CopyTablesRequest {
    /// The tables, named as in the list. If absent, all tables are copied, and failed tasks are restarted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tables: Option<Vec<String>>,
}

/// The response to `POST /connectors/{name}/tables/copy`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CopyTablesResponse {
    /// The tables that will be copied, or null for all.
    pub tables: Option<Vec<String>>,
    /// What must happen before the copy can start.
    pub waiting: Option<String>,
}

/// The response to `GET /connectors/{name}/age`. For a source, it describes the sink that is furthest behind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CopyAge {
    /// Whether the connector is a source that states positions, or is known to read from one.
    pub has_positions: bool,
    pub state: CopyState,
    /// How far the target is behind the source. Null until the first copy is complete.
    pub age_ms: Option<u64>,
    /// The target had all that the source committed before this time.
    pub complete_through_ms: Option<i64>,
    /// Set for a sink that publishes its changes only this often.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit_interval_ms: Option<u64>,
    /// The responding worker's clock.
    pub time_ms: i64,
}

/// Whether a copy has caught up, or else why not. Of several states that apply, the last in this list is shown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum CopyState {
    /// Changes reach the target within five seconds, or at its commit interval.
    CaughtUp,
    /// Changes take longer, or a database does not respond.
    Behind,
    /// Existing rows are being copied, or are about to be.
    Copying,
    /// A table must be copied again, and the worker will not request that now.
    NeedsCopy,
    /// The sink cannot write a table.
    Waiting,
    /// A task of the source or the sink is not running.
    NotRunning,
    /// The connector is not part of a copy with positions, or its tasks have not reported yet.
    #[default]
    #[serde(other)]
    Unknown,
}
