//! Defines the request and response bodies of the REST API, which the worker and its clients share.
//!
//! Response types ignore unknown fields and also read the responses of a Java Kafka Connect worker. For that reason,
//! states, levels and similar values are strings rather than enums. Request types reject unknown fields, as Java does.
//!
//! Fields are serialized in the order of their declaration. Timestamps are milliseconds since the Unix epoch.
//! A *unit* is a connector instance or a task: anything that the cluster assigns to a worker.

mod cluster;
mod connector;
mod lenient;
mod offsets;
mod plugin;
mod status;
mod worker;

pub use cluster::{ClusterView, EvictedWorker, HolderView, MemberView, UnitView, WorkerView, ZombieView};
pub use connector::{
    ActiveTopics, ConnectorInfo, ConnectorTaskId, ConnectorType, CreateConnectorRequest, DryRunAction, DryRunResponse,
    ExpandedConnector, TaskInfo,
};
pub use offsets::{
    AlterOffsetsRequest, ConnectorOffset, ConnectorOffsets, CreateSavepointRequest, OffsetChange, OffsetsPreview,
    PartitionPreview, SavepointInfo, SavepointList, SavepointSummary,
};
pub use plugin::{ConfigKeyInfo, ConfigValueInfo, PluginInfo, ValidatedSetting, ValidationResponse};
pub use status::{ConnectorStatus, RestartView, SkippedView, StallView, TaskStatus, UnitStatus};
pub use worker::{ErrorResponse, HealthResponse, LoggerInfo, MessageResponse, ServerInfo, SetLoggerLevelRequest};
