//! Defines the operations that a worker offers to the REST API, and their parameter types.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{ConfigKey, Props};

use super::health::OverviewRequest;
use super::{Author, Destination, HerderResult, Precondition};
use crate::actors::queries::UnitsPage;
use crate::peers::observe::SealedQuery;
use crate::peers::probe::{IndirectProbeResponse, WorkerIdentity};
use connect_access::Caller;
use connect_config::connector::ConfigInfos;
use connect_health::logs::LogQuery;
use connect_metrics::ReportedConnector;
use connect_rest_model::{ChangeInfo, HistoryPage, RollbackRequest, RollbackResponse};
use connect_rest_model::{ClusterSeries, ConnectorHealth, ConnectorLogs, ConnectorSeries, Overview};
use connect_rest_model::{
    ClusterView, ConnectorInfo, ConnectorOffsets, ConnectorStatus, DryRunAction, EvictedWorker, ExpandedConnector,
    LoggerInfo, OffsetChange, OffsetsPreview, SavepointInfo, SavepointSummary, ServerInfo, TaskInfo, TaskStatus,
};
use connect_rest_model::{
    ConnectionTestResponse, CopyOptions, CopyPlugins, MoveOffsetsResponse, ReplicationPlan, ReplicationRequest,
};
use connect_rest_model::{CopyDetails, CopySummary, EndedCopy};
use connect_rest_model::{CopyTablesRequest, CopyTablesResponse, DismissMarksRequest, DismissMarksResponse, TableList};
use connect_rest_model::{DrainResponse, PinsResponse, PlacementView, TaskMove};
use connect_storage::config_records::TargetState;
use connect_storage::records::RawConfig;

/// The future of an operation. The traits return it instead of using `async_trait`, whose lifetime bounds keep the
/// compiler from caching which types are `Send`. That doubled the time to type-check this crate.
pub type Pending<'a, T> = futures_util::future::BoxFuture<'a, HerderResult<T>>;

/// Manages the connectors and workers of a cluster.
///
/// [`ConnectService`](super::ConnectService) is the implementation. The trait lets the HTTP layer be tested without a
/// worker. Arguments are owned because a request keeps running if its caller stops waiting.
pub trait ManagementApi: Send + Sync {
    /// Returns the number of requests that are waiting to start.
    fn queue_length(&self) -> usize;

    /// Returns the API version, the build commit and the Kafka cluster id.
    fn server_info(&self) -> Pending<'_, ServerInfo>;

    /// Returns a status message if the worker has joined the cluster and holds its lease.
    fn health(&self) -> Pending<'_, String>;

    /// Identifies this process to a worker that probes it.
    fn identity(&self) -> Pending<'_, WorkerIdentity>;

    /// Probes a member on behalf of a worker that cannot reach it. `nonce` comes from the member's record, and tells
    /// apart processes that have the same worker id.
    fn can_reach_worker(&self, worker_id: String, nonce: u64) -> Pending<'_, IndirectProbeResponse>;

    /// Handles a query from a worker that is gathering rates, logs or the like. The response is sealed too.
    fn observe(&self, query: SealedQuery) -> Pending<'_, Vec<u8>>;

    /// Summarizes the workers, and the health of the connectors that the caller may view.
    fn overview(&self, caller: Arc<Caller>, request: OverviewRequest) -> Pending<'_, Overview>;

    /// Returns the recent total rates, and the separate rates of some connectors.
    fn cluster_series(&self, caller: Arc<Caller>, connectors: Vec<String>) -> Pending<'_, ClusterSeries>;

    /// Returns the connectors whose health and dead letters this worker exposes as metrics. Asks no other worker.
    fn reported_connectors(&self) -> Pending<'_, Vec<ReportedConnector>>;

    /// Returns the health of a connector, with its tasks, pipeline and errors.
    fn connector_health(&self, caller: Arc<Caller>, name: String) -> Pending<'_, ConnectorHealth>;

    /// Lists the tables that a connector reads or writes.
    fn tables(&self, name: String) -> Pending<'_, TableList>;

    /// Asks a source to copy tables again.
    fn copy_tables(&self, name: String, request: CopyTablesRequest) -> Pending<'_, CopyTablesResponse>;

    /// Starts, reads, cancels or repairs the comparison of a sink's tables with their source.
    fn verification(
        &self,
        sink: String,
        action: super::VerificationAction,
    ) -> Pending<'_, connect_rest_model::Verification>;

    /// Returns how far a database copy is behind its source.
    fn copy_age(&self, name: String) -> Pending<'_, connect_rest_model::CopyAge>;

    /// Makes the sink of a copy publish the changes so far, without waiting for its commit interval.
    fn publish_copy(&self, sink: String) -> Pending<'_, connect_rest_model::CopyAge>;

    /// Removes the marks of tables.
    fn dismiss_marks(&self, name: String, request: DismissMarksRequest) -> Pending<'_, DismissMarksResponse>;

    /// Returns the recent rates and lag of a connector.
    fn connector_series(&self, name: String) -> Pending<'_, ConnectorSeries>;

    /// Returns a connector's recent log lines from all workers. If there are none, waits up to `wait` for some.
    fn logs(&self, caller: Arc<Caller>, query: LogQuery, wait: Duration) -> Pending<'_, ConnectorLogs>;

    /// Lists the members and, if `page` is given, one page of units.
    fn cluster(&self, page: Option<UnitsPage>) -> Pending<'_, ClusterView>;

    /// Checks the brokers, the internal topics and all workers, without changing anything.
    fn cluster_checks(&self) -> Pending<'_, connect_rest_model::ClusterChecks>;

    /// Proposes the moves that even out the CPU load, and changes nothing.
    fn rebalance_plan(&self, caller: Arc<Caller>) -> Pending<'_, connect_rest_model::RebalancePlan>;

    /// Removes another worker from the cluster.
    fn evict(&self, worker_id: String) -> Pending<'_, EvictedWorker>;

    /// Lists the workers with their labels and drains, and the tasks of the connectors that the caller may view.
    fn placement(&self, caller: Arc<Caller>) -> Pending<'_, PlacementView>;

    /// Drains the worker with this id or name. Without `force`, fails if a connector could run nowhere else.
    fn drain(&self, worker: String, force: bool) -> Pending<'_, DrainResponse>;

    /// Ends the drain of the worker with this id or name.
    fn undrain(&self, worker: String) -> Pending<'_, DrainResponse>;

    /// Pins tasks to workers, which moves them there.
    fn move_tasks(&self, moves: Vec<TaskMove>) -> Pending<'_, PinsResponse>;

    /// Removes the pins of one connector, or of all.
    fn unpin_tasks(&self, connector: Option<String>) -> Pending<'_, PinsResponse>;

    /// Lists the names of all connectors.
    fn connectors(&self) -> Pending<'_, Vec<String>>;

    /// Lists all connectors with their `info`, their `status` or both. If `status` is requested, connectors that have
    /// no status yet are omitted.
    fn expanded_connectors(&self, info: bool, status: bool) -> Pending<'_, BTreeMap<String, ExpandedConnector>>;

    /// Returns the configuration and task ids of a connector.
    fn connector_info(&self, name: String) -> Pending<'_, ConnectorInfo>;

    /// Returns the status of a connector and its tasks.
    fn connector_status(&self, name: String) -> Pending<'_, ConnectorStatus>;

    /// Returns the task configurations of a connector.
    fn tasks(&self, connector: String) -> Pending<'_, Vec<TaskInfo>>;

    /// Returns the status of one task.
    fn task_status(&self, connector: String, task: u32) -> Pending<'_, TaskStatus>;

    /// Creates a connector. Fails if the name is taken.
    fn create_connector(
        &self,
        name: String,
        config: RawConfig,
        initial_state: Option<TargetState>,
    ) -> Pending<'_, ConnectorInfo>;

    /// Creates a connector or replaces its configuration. The flag is `true` if the connector was created.
    fn put_config(
        &self,
        name: String,
        config: RawConfig,
        precondition: Precondition,
    ) -> Pending<'_, (bool, ConnectorInfo)>;

    /// Changes individual settings (KIP-477). A `None` value removes the setting.
    fn patch_config(&self, name: String, changes: RawConfig, precondition: Precondition) -> Pending<'_, ConnectorInfo>;

    fn delete_connector(&self, name: String, precondition: Precondition) -> Pending<'_, ()>;

    /// Describes what a connector keeps in its external system, such as a replication slot.
    fn external_resources(&self, name: String) -> Pending<'_, Vec<String>>;

    /// Deletes a connector after dropping its external resources.
    fn delete_with_resources(&self, name: String, precondition: Precondition) -> Pending<'_, ()>;

    /// Plans and tests the two connectors that copy a database, and creates them unless this is a dry run.
    fn replicate(&self, request: ReplicationRequest, is_dry_run: bool) -> Pending<'_, ReplicationPlan>;

    /// Changes the given options of a copy, unless this is a dry run.
    fn update_copy(
        &self,
        name: String,
        options: CopyOptions,
        precondition: Precondition,
        is_dry_run: bool,
    ) -> Pending<'_, ReplicationPlan>;

    /// Lists the copies whose two connectors the author may view.
    fn copies(&self) -> Pending<'_, Vec<CopySummary>>;

    /// Returns the databases and options of a copy.
    fn copy_details(&self, name: String) -> Pending<'_, CopyDetails>;

    /// Returns one table list for both connectors of a copy.
    fn tables_of_copy(&self, name: String) -> Pending<'_, TableList>;

    /// Removes the marks of tables in both connectors of a copy.
    fn dismiss_marks_of_copy(&self, name: String, request: DismissMarksRequest) -> Pending<'_, DismissMarksResponse>;

    /// Deletes a copy's connectors, topics, offsets and marks.
    fn end_copy(&self, name: String, drops_resources: bool, is_dry_run: bool) -> Pending<'_, EndedCopy>;

    /// Checks whether an application can move to the target of a copy, and stops the copy unless this is a dry run.
    fn promote(
        &self,
        name: String,
        request: connect_rest_model::PromotionRequest,
        is_dry_run: bool,
    ) -> Pending<'_, connect_rest_model::Promotion>;

    /// Returns the progress or the result of a copy's latest promotion that runs in the background.
    fn promotion_job(&self, name: String) -> Pending<'_, connect_rest_model::Promotion>;

    /// Lists the sources and targets of copies, with their recommended settings.
    fn copy_plugins(&self) -> Pending<'_, CopyPlugins>;

    /// Checks a connector change without applying it.
    fn dry_run(&self, name: String, change: ConnectorChange) -> Pending<'_, DryRun>;

    /// Returns a service that makes its requests on behalf of `author`.
    fn with_author(self: Arc<Self>, author: Author) -> Arc<dyn ManagementApi>;

    /// Returns the age of this worker's view of the cluster, if it was outdated during any read since
    /// [`ManagementApi::with_author`] returned this service.
    fn old_view_age(&self) -> Option<Duration> {
        None
    }

    /// Returns a page of the history of one connector, or of all connectors that the author may view.
    fn history(&self, query: connect_history::Query) -> Pending<'_, HistoryPage>;

    /// Returns the change that wrote each connector's current configuration.
    fn latest_changes(&self) -> Pending<'_, BTreeMap<String, ChangeInfo>>;

    /// Stores an earlier version of a configuration again. Also returns the offset of the new connector record, unless
    /// this is a dry run.
    fn roll_back(
        &self,
        name: String,
        request: RollbackRequest,
        precondition: Precondition,
        is_dry_run: bool,
    ) -> Pending<'_, (RollbackResponse, Option<i64>)>;

    /// Records in the history that the author is about to see record contents from `source`, such as `the tap`. Repeated
    /// calls yield one entry in ten minutes.
    fn record_view(&self, connector: String, source: &'static str) -> Pending<'_, ()>;

    /// Pauses, resumes or stops a connector.
    fn set_target_state(&self, name: String, target: TargetState) -> Pending<'_, ()>;

    /// Restarts a connector without its tasks, and waits for the result.
    fn restart_connector(&self, name: String) -> Pending<'_, ()>;

    /// Restarts one task.
    fn restart_task(&self, connector: String, task: u32) -> Pending<'_, ()>;

    /// Restarts a connector and its tasks as requested (KIP-745). The returned status shows them as RESTARTING.
    fn restart(&self, name: String, request: RestartRequest) -> Pending<'_, ConnectorStatus>;

    /// Lists the topics that a connector has used. The list is empty for an unknown connector.
    fn active_topics(&self, connector: String) -> Pending<'_, Vec<String>>;

    /// Clears the list of topics that a connector has used.
    fn reset_active_topics(&self, connector: String) -> Pending<'_, ()>;

    /// Returns the current offsets of a connector.
    fn offsets(&self, connector: String) -> Pending<'_, ConnectorOffsets>;

    /// Changes the offsets of a stopped connector.
    fn move_offsets(&self, connector: String, to: OffsetTarget) -> Pending<'_, OffsetChangeResult>;

    /// Describes the effect of an offset change. The connector may be running.
    fn preview_offsets(&self, connector: String, to: OffsetTarget) -> Pending<'_, OffsetsPreview>;

    /// Stops a connector, makes a savepoint, changes its offsets and restores its former state.
    fn stop_and_move_offsets(
        &self,
        connector: String,
        to: Destination,
        is_dry_run: bool,
    ) -> Pending<'_, MoveOffsetsResponse>;

    /// Lists the savepoints of a connector.
    fn savepoints(&self, connector: String) -> Pending<'_, Vec<SavepointSummary>>;

    /// Returns a savepoint with its offsets.
    fn savepoint(&self, connector: String, name: String) -> Pending<'_, SavepointInfo>;

    /// Saves the current offsets. Fails if the name is taken.
    fn create_savepoint(&self, connector: String, name: String) -> Pending<'_, SavepointInfo>;

    fn delete_savepoint(&self, connector: String, name: String) -> Pending<'_, ()>;

    /// Opens a connector's tap on all workers, and returns the records that its tasks have sampled.
    fn tap(&self, connector: String, request: super::TapRequest) -> Pending<'_, connect_rest_model::TapResponse>;

    /// Runs records through a new instance of a connector's converters and transformations.
    fn trial(&self, connector: String, trial: super::Trial) -> Pending<'_, connect_rest_model::TrialResponse>;

    /// Tries a configuration against the systems that the connector would use.
    fn test_connection(&self, connector: String, config: super::TrialConfig) -> Pending<'_, ConnectionTestResponse>;

    /// Validates a connector configuration. Works without Kafka, and while the worker is starting.
    fn validate(&self, plugin: String, config: RawConfig) -> Pending<'_, ConfigInfos>;

    /// Lists the settings of a plugin. Works without Kafka, and while the worker is starting.
    fn plugin_definition(&self, plugin: String, version: Option<String>) -> Pending<'_, Vec<ConfigKey>>;

    /// Returns the operations on dead letters and topics, if the service has access to topics.
    fn records(&self) -> Option<&dyn super::RecordsApi> {
        None
    }

    /// Returns the operations on mirror flows, if the worker has MirrorMaker.
    fn migrations(&self) -> Option<&dyn super::MigrationApi> {
        None
    }

    /// Lists all known loggers.
    fn loggers(&self) -> Pending<'_, BTreeMap<String, LoggerInfo>>;

    /// Returns the level of one logger.
    fn logger(&self, name: String) -> Pending<'_, LoggerInfo>;

    /// Sets the level of a logger and its descendants on this worker. Returns the loggers that changed.
    fn set_logger_level(&self, name: String, level: String) -> Pending<'_, Vec<String>>;

    /// Sets the level of a logger on all workers. They apply it asynchronously.
    fn set_cluster_logger_level(&self, name: String, level: String) -> Pending<'_, ()>;
}

/// The options of `POST /connectors/{n}/restart?includeTasks=..&onlyFailed=..`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RestartRequest {
    /// Whether to restart the tasks too.
    pub include_tasks: bool,
    /// Whether to restart only the units that are FAILED.
    pub only_failed: bool,
}

/// A change to a connector, to be checked in a dry run.
#[derive(Debug)]
pub enum ConnectorChange {
    /// Creates the connector with this configuration.
    Create(BTreeMap<String, Option<String>>),
    /// Creates the connector or replaces its configuration.
    Put(BTreeMap<String, Option<String>>, Precondition),
    /// Changes these settings. A `None` value removes the setting.
    Patch(BTreeMap<String, Option<String>>, Precondition),
    /// Deletes the connector.
    Delete(Precondition),
}

/// The result of a dry run that passed all checks.
#[derive(Debug, Clone, PartialEq)]
pub struct DryRun {
    /// What the real request would do.
    pub action: DryRunAction,
    /// The configuration that would be stored or deleted.
    pub config: Props,
    /// Likely mistakes that do not make the configuration invalid.
    pub warnings: Vec<connect_config::connector::ConfigWarning>,
}

/// The offsets that a connector should resume from.
#[derive(Debug, Clone)]
pub enum OffsetTarget {
    /// These offsets. Partitions that are not listed are unchanged.
    Offsets(Vec<OffsetChange>),
    /// No offsets, as for a new connector.
    Beginning,
    /// Exactly the offsets of this savepoint.
    Savepoint(String),
}

/// The result of an offset change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetChangeResult {
    /// Whether the plugin handled the change. If not, it may still keep offsets in an external system.
    pub handled_by_plugin: bool,
}
