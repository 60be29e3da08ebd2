//! Defines the REST bodies for the history of connectors and for rollbacks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::DryRunAction;

/// The request header that gives the reason for a change, as percent-encoded UTF-8.
pub const NOTE_HEADER: &str = "change-note";

/// The maximum length of a note in bytes, after decoding.
pub const NOTE_BYTES_MAX: usize = 1024;

/// The request header with which `connect-node apply` names the set that a configuration belongs to, as
/// percent-encoded UTF-8.
pub const APPLY_SET_HEADER: &str = "apply-set";

/// The maximum length of the name of an apply set in bytes, after decoding.
pub const APPLY_SET_BYTES_MAX: usize = 128;

/// The change that produced a connector's current configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangeInfo {
    /// The number of the configuration. It starts at 1, and each change increases it.
    pub version: u64,
    /// The configuration's `ETag`, including the double quotes, for use in `If-Match`.
    pub etag: String,
    pub time: i64,
    /// `None` if the request was not authenticated or the change was made outside.
    pub user: Option<String>,
    pub note: Option<String>,
    /// Whether the configuration was written by a program that keeps no history, such as a Java worker.
    pub outside: bool,
    /// The set of the last `apply` that wrote this connector. Later changes keep it, unless they are made outside.
    pub apply_set: Option<String>,
    /// The version that this `apply` wrote. If it differs from `version`, the connector has been changed since.
    pub applied_version: Option<u64>,
    /// Whether the statuses of the connector and its tasks come from this configuration. Until then, a `RUNNING` or
    /// `FAILED` may describe the previous one.
    #[serde(default)]
    pub in_effect: bool,
}

/// The response to `GET /connectors/{name}/history` and `GET /activity`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HistoryPage {
    /// The entries, newest first.
    pub entries: Vec<HistoryEntry>,
    /// The value of `?before=` that selects the next page, or `None` if this is the last one.
    pub next: Option<String>,
    /// Why entries may be missing.
    pub warning: Option<String>,
}

/// Something that was done to a connector, or that happened to it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HistoryEntry {
    /// Identifies the entry, and can be used as `?before=`.
    pub id: String,
    pub connector: String,
    pub time: i64,
    /// `created`, `changed`, `rolled_back`, `deleted`, `paused`, `resumed`, `stopped`, `restarted`, `offsets_changed`,
    /// `replayed`, `records_viewed`, `failed`, `recovered` or `dropped_records`. Later releases may add actions.
    pub action: String,
    /// One line that describes the entry, such as `changed batch.size, tasks.max`. It does not include the note.
    pub summary: String,
    /// `None` if the request was not authenticated, or if the entry does not result from a request.
    pub user: Option<String>,
    pub note: Option<String>,
    /// Whether the configuration was written by a program that keeps no history, such as a Java worker.
    pub outside: bool,
    /// The set of the `apply` that made this change.
    pub apply_set: Option<String>,
    /// The version of the configuration that this entry stored, if it stored one.
    pub version: Option<u64>,
    /// The version that a rollback restored.
    pub restored_version: Option<u64>,
    /// The task that the entry is about, if it is about a single task.
    pub task: Option<u32>,
    /// The worker that recorded the entry.
    pub worker: Option<String>,
    /// The settings that differ from the previous version, ordered by name.
    #[serde(default)]
    pub changes: Vec<SettingChange>,
    /// The configuration that was stored or deleted, with secrets hidden. `GET /activity` omits it.
    pub config: Option<BTreeMap<String, String>>,
}

/// A setting that differs between two configurations. Secrets are hidden, so `before` and `after` can be equal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SettingChange {
    pub name: String,
    /// `None` if the setting was added.
    pub before: Option<String>,
    /// `None` if the setting was removed.
    pub after: Option<String>,
}

/// The body of `POST /connectors/{name}/rollback`. It may be omitted.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    /// The version to restore. The default is the one before the current version, or the last version of a deleted
    /// connector.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// The complete values of settings that are hidden in that version. Other hidden settings keep their current
    /// secrets.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, String>,
    /// Replay the dead letters once the restored version runs. The connector then keeps its present dead letter queue. If
    /// no replay is possible, the request fails and changes nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replay: bool,
}

/// Omits the values of the secrets.
impl std::fmt::Debug for RollbackRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RollbackRequest")
            .field("version", &self.version)
            .field("secrets", &self.secrets.keys())
            .field("replay", &self.replay)
            .finish()
    }
}

/// The response to `POST /connectors/{name}/rollback` and to its dry run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RollbackResponse {
    pub dry_run: bool,
    pub name: String,
    /// `update`, or `create` for a deleted connector.
    pub action: DryRunAction,
    /// The version that is restored.
    pub restored_version: u64,
    /// The new version under which it is stored.
    pub version: u64,
    /// The `ETag` of the configuration that is replaced. Send it as `If-Match` to carry out exactly this dry run.
    pub replaced_etag: Option<String>,
    /// The differences from the configuration that is replaced.
    pub changes: Vec<SettingChange>,
    /// The settings that hide columns or tables now, and would hide less.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lifted_rules: Vec<String>,
    /// The new configuration, with secrets hidden.
    pub config: BTreeMap<String, String>,
    /// The settings that the request must supply in `secrets`. If there are any, a dry run has not validated the
    /// configuration, and the real request fails with 400.
    pub missing_secrets: Vec<String>,
    /// What becomes of the dead letters that have not been replayed. It is omitted if there are none, and by a rollback
    /// that is neither a dry run nor replays them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letters: Option<RollbackDeadLetters>,
    pub message: String,
}

/// The dead letters of a connector that is rolled back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RollbackDeadLetters {
    /// The queue's topic.
    pub topic: String,
    /// The number of records that have not been replayed.
    pub records: u64,
    /// Whether the restored version has no queue or another one. Without `replay`, the records then stay in `topic`, but
    /// the connector no longer shows or replays them.
    pub loses_queue: bool,
    /// Why a request with `replay` would fail.
    pub replay_obstacle: Option<String>,
}
