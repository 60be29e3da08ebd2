//! Defines the REST bodies for comparing a sink's tables with their source. Java workers do not have these endpoints.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The body of `POST /connectors/{name}/verification`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct VerificationRequest {
    /// The tables to compare, by their names in the source or the target. Empty for all tables.
    pub tables: Vec<String>,
}

/// The body of `POST /connectors/{name}/verification/repair`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RepairRequest {
    /// The verification whose differences to repair. It must be the sink's latest.
    pub id: String,
}

/// The progress and the results of comparing a sink's tables with their source.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Verification {
    pub id: String,
    pub sink: String,
    pub source: String,
    /// The worker that reads both databases.
    pub worker_id: String,
    /// `running`, `finished`, `failed` or `cancelled`.
    pub state: String,
    /// Whether it has finished, and every table is equal.
    pub equal: bool,
    pub started_ms: i64,
    /// What it is doing while it runs.
    pub activity: Option<String>,
    /// Why it has failed.
    pub error: Option<String>,
    pub tables: Vec<VerifiedTable>,
}

impl Verification {
    pub const RUNNING: &str = "running";
    pub const FINISHED: &str = "finished";
    pub const FAILED: &str = "failed";
    pub const CANCELLED: &str = "cancelled";

    pub fn is_running(&self) -> bool {
        self.state == Verification::RUNNING
    }
}

/// The result of comparing one table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VerifiedTable {
    /// `schema.table` in the source.
    pub name: String,
    /// The name in the target.
    pub target: Option<String>,
    /// `pending`, `equal`, `differs`, or `skipped` if it cannot be compared.
    pub outcome: String,
    /// Why it cannot be compared completely.
    pub reason: Option<String>,
    /// The number of rows in the source.
    pub rows: u64,
    /// The number of rows in the target.
    pub target_rows: u64,
    /// Rows that only the source has.
    pub missing: u64,
    /// Rows that only the target has.
    pub extra: u64,
    /// Rows that have other values in the target.
    pub changed: u64,
    /// Rows that kept changing on both sides. Only their constant columns were compared.
    pub busy: u64,
    /// Whether so many rows differ that the counts are lower bounds.
    pub partial: bool,
    /// The columns that differ in at least one changed row.
    pub changed_columns: Vec<String>,
    /// The columns that a target that follows its source's schema lacks, or has with another type.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mismatched_columns: Vec<String>,
    /// The columns that were not compared, because they are generated or describe the change event.
    pub ignored_columns: Vec<String>,
    /// Some of the rows that differ. Empty unless the caller may see the records of both connectors.
    pub examples: Vec<DifferingRow>,
}

impl VerifiedTable {
    pub const PENDING: &str = "pending";
    pub const EQUAL: &str = "equal";
    pub const DIFFERS: &str = "differs";
    pub const SKIPPED: &str = "skipped";

    /// Returns the number of rows and column definitions that differ.
    pub fn differences(&self) -> u64 {
        self.missing + self.extra + self.changed + self.mismatched_columns.len() as u64
    }
}

/// A row that differs between a table and its copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DifferingRow {
    /// `missing`, `extra` or `changed`.
    pub difference: String,
    /// The text of each key column. Long values are cut.
    pub key: BTreeMap<String, Option<String>>,
}
