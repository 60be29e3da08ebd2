//! Defines the REST bodies for the placement of tasks: labels, drains and moves. Java workers do not have these
//! endpoints.
//!
//! A worker has an *id*, which is its advertised `host:port`, and a *name*, which is its `worker.name` or else its id.
//! Drains and pins are stored by name. Requests accept either.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The maximum number of pinned tasks in a cluster, and so of the moves in one request.
pub const PINS_MAX: usize = 2000;

/// The response to `GET /cluster/placement`. It covers only the connectors that the caller may view.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlacementView {
    /// Sorted by id.
    pub workers: Vec<WorkerPlacement>,
    /// The names of the drained workers, including those that are not running.
    pub drains: Vec<String>,
    /// The distinct sets of worker ids on which connectors may run.
    pub pools: Vec<Vec<String>>,
    /// Sorted by name.
    pub connectors: Vec<ConnectorPlacement>,
}

impl PlacementView {
    /// Returns the ids of the workers to which this connector's tasks may be moved.
    pub fn eligible_workers(&self, connector: &ConnectorPlacement) -> &[String] {
        self.pools.get(connector.pool).map_or(&[], Vec::as_slice)
    }
}

/// A member of the cluster, with what decides which units it gets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkerPlacement {
    /// The advertised `host:port`.
    pub worker_id: String,
    /// The worker's `worker.name`, or else its id.
    pub name: String,
    /// The worker's `worker.labels`.
    pub labels: BTreeMap<String, String>,
    /// `joined`, `drained`, or `draining` while the worker shuts down. Only a `joined` worker accepts units.
    pub state: String,
    /// The number of connector instances that the worker holds, including those that the caller may not view.
    pub connectors: usize,
    /// The same for tasks. A drain is complete once the state is `drained` and both numbers are 0.
    pub tasks: usize,
}

/// Where a connector may run, and where its tasks are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConnectorPlacement {
    pub name: String,
    /// The connector's `worker.selector`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// The index in `pools` of the workers that may run it, considering labels, teams, plugins and drains.
    pub pool: usize,
    /// The id of the worker that holds the connector instance.
    pub worker_id: Option<String>,
    /// Why no worker may run the connector or why its labels are ignored, and the remedy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Sorted by number.
    pub tasks: Vec<TaskPlacement>,
}

/// Where a task is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskPlacement {
    pub task: u32,
    /// The id of the worker that holds the task.
    pub worker_id: Option<String>,
    /// The name of the worker to which the task was moved. It runs there whenever that worker may run it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pinned_to: Option<String>,
}

/// The response to `PUT` and `DELETE /cluster/members/{member}/drain`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DrainResponse {
    /// The name under which the drain is or was stored.
    pub name: String,
    /// Whether the worker is now drained. Its units may still be moving.
    pub drained: bool,
    /// The connectors that no other worker can run. Empty without `?force=true`.
    pub stranded: Vec<String>,
}

/// The body of `POST /cluster/moves`. Either all moves are accepted or none is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MoveTasksRequest {
    pub moves: Vec<TaskMove>,
}

/// Moves a task to a worker, and pins it there. A move to the task's current worker only pins it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TaskMove {
    pub connector: String,
    pub task: u32,
    /// The id or the name of a worker.
    pub to: String,
}

/// The response to `POST` and `DELETE /cluster/moves`. The tasks may still be moving.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PinsResponse {
    /// The number of pins that the request added, changed or removed.
    pub changed: usize,
    /// The number of pins in the cluster.
    pub pins: usize,
}
