//! Defines the REST bodies for connectors, their configuration and their tasks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{ChangeInfo, ConnectorStatus, lenient};

/// Whether a connector is a source or a sink.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ConnectorType {
    Source,
    Sink,
    /// The connector class is not installed on the responding worker.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Identifies a task.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConnectorTaskId {
    pub connector: String,
    /// The task number, starting at 0.
    pub task: u32,
}

/// The body of `POST /connectors`. The worker also accepts numbers and booleans in place of strings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateConnectorRequest {
    pub name: String,
    pub config: BTreeMap<String, String>,
    /// `RUNNING` (the default), `PAUSED` or `STOPPED`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub initial_state: Option<String>,
}

/// The response to `GET /connectors/{name}` and to requests that write a configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConnectorInfo {
    pub name: String,
    /// The configuration as submitted, including `name`. Config provider references are not resolved.
    #[serde(deserialize_with = "lenient::config")]
    pub config: BTreeMap<String, String>,
    pub tasks: Vec<ConnectorTaskId>,
    #[serde(rename = "type", default, deserialize_with = "lenient::null_as_default")]
    pub connector_type: ConnectorType,
    /// The version of the configuration, which is its offset in the config topic. It is sent in the `ETag` header
    /// rather than in the body, so it is 0 after deserialization.
    #[serde(skip)]
    pub version: i64,
}

/// One value of the map that `GET /connectors?expand=info&expand=status` returns. Only requested parts are present.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ExpandedConnector {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub info: Option<ConnectorInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<ConnectorStatus>,
    /// Requested with `expand=change`. Java workers never send it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<ChangeInfo>,
    /// The state that was last requested, which the status may not show yet: `RUNNING`, `PAUSED` or `STOPPED`.
    /// Requested with `expand=target_state`. Java workers never send it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target_state: Option<String>,
}

/// One element of the response to `GET /connectors/{name}/tasks`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskInfo {
    pub id: ConnectorTaskId,
    /// The task configuration, including `task.class`.
    #[serde(deserialize_with = "lenient::config")]
    pub config: BTreeMap<String, String>,
}

/// The topics that a connector has used. `GET /connectors/{name}/topics` returns a map from the connector name to this
/// type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ActiveTopics {
    pub topics: Vec<String>,
}

/// The response to a valid request to change a connector with `?dryRun=true`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DryRunResponse {
    /// Always `true`.
    pub dry_run: bool,
    pub action: DryRunAction,
    pub name: String,
    /// The configuration that would be stored or deleted.
    pub config: BTreeMap<String, String>,
    pub message: String,
    /// Likely mistakes that do not make the configuration invalid. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<crate::ValidationWarning>,
}

/// What a request would do to a connector if it were not a dry run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum DryRunAction {
    Create,
    Update,
    Delete,
}
