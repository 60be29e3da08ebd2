//! Defines the request and response bodies of the REST API, which the worker and its clients share.
//!
//! Response types ignore unknown fields and also read the responses of a Java Kafka Connect worker. For that reason,
//! states, levels and similar values are strings rather than enums. Request types reject unknown fields, as Java does.
//!
//! Fields are serialized in the order of their declaration. Timestamps are milliseconds since the Unix epoch.
//! A *unit* is a connector instance or a task: anything that the cluster assigns to a worker.

mod access;
mod checks;
mod cluster;
mod connection_test;
mod connector;
mod copies;
mod dead_letters;
mod failure;
mod health;
mod history;
mod lenient;
mod migration;
mod offsets;
mod placement;
mod plugin;
mod promotion;
mod rebalance;
mod record;
mod replication;
mod status;
pub mod tables;
mod tap;
mod topics;
mod verification;
mod worker;

pub use access::{GrantView, OidcView, WhoAmI};
pub use checks::{Check, CheckOutcome, ClusterChecks};
pub use cluster::{ClusterView, EvictedWorker, HolderView, MemberView, UnitView, WorkerView, ZombieView};
pub use connection_test::{ConnectionCheck, ConnectionTestResponse};
pub use connector::{
    ActiveTopics, ConnectorInfo, ConnectorTaskId, ConnectorType, CreateConnectorRequest, DryRunAction, DryRunResponse,
    ExpandedConnector, TaskInfo,
};
pub use copies::{CopyDetails, CopySummary, EndedCopy};
pub use dead_letters::{
    DeadLetter, DeadLetterCause, DeadLetterPage, DeadLetterSummary, ReplayRequest, ReplayResponse, ReplayState,
    ReplayStatus, SourcePosition, TopicPosition,
};
pub use failure::{DiagnosisView, FailureView, StallCauseView};
pub use health::{
    BacklogView, ClusterSeries, ConditionSeverity, ConditionView, ConnectorHealth, ConnectorLogs, ConnectorSeries,
    ConnectorSummary, FailedRecord, Health, HealthCounts, LatestChange, LogLine, MissingWorker, Overview, PipelineStep,
    PrecedingChange, Problem, RejectionCause, SuggestedAction, TaskCounts, UnitHealth, WorkerSummary,
};
pub use history::{
    APPLY_SET_BYTES_MAX, APPLY_SET_HEADER, ChangeInfo, HistoryEntry, HistoryPage, NOTE_BYTES_MAX, NOTE_HEADER,
    RollbackDeadLetters, RollbackRequest, RollbackResponse, SettingChange,
};
pub use migration::{
    CheckpointView, ComparisonProgress, ComparisonRequest, CutOverRequest, CutOverResponse, GroupMigration,
    GroupOffset, MigrationProblem, MigrationStatus, PartitionComparison, TopicMigration,
};
pub use offsets::{
    AlterOffsetsRequest, ConnectorOffset, ConnectorOffsets, CreateSavepointRequest, IsolatedRecord, MoveOffsetsRequest,
    MoveOffsetsResponse, OffsetChange, OffsetsPreview, PartitionPreview, SavepointInfo, SavepointList,
    SavepointSummary,
};
pub use placement::{
    ConnectorPlacement, DrainResponse, MoveTasksRequest, PINS_MAX, PinsResponse, PlacementView, TaskMove,
    TaskPlacement, WorkerPlacement,
};
pub use plugin::{ConfigKeyInfo, ConfigValueInfo, PluginInfo, ValidatedSetting, ValidationResponse, ValidationWarning};
pub use promotion::{Promotion, PromotionFinding, PromotionProgress, PromotionRequest};
pub use rebalance::{PlannedMove, PlannedWorker, RebalancePlan};
pub use record::{HeaderView, RecordData, RecordView};
pub use replication::{
    CopyOptions, CopyPlugin, CopyPlugins, ExternalResources, PlannedConnector, ReplicationDatabase, ReplicationPlan,
    ReplicationRequest,
};
pub use status::{ConnectorStatus, RestartView, SkippedView, StallView, TaskStatus, UnitStatus};
pub use tables::{CopyAge, CopyState};
pub use tables::{CopyTablesRequest, CopyTablesResponse, LastVerification};
pub use tables::{DismissMarksRequest, DismissMarksResponse, TableList, TableMark, TableView};
pub use tap::{
    RecordTrace, StepKind, StepOutcome, StepTrace, TapResponse, TapSample, TrialInput, TrialRequest, TrialResponse,
};
pub use topics::{
    AlterTopicRequest, CreateTopicRequest, ProduceRequest, ProducedRecord, TopicInfo, TopicList, TopicRecords,
};
pub use verification::{DifferingRow, RepairRequest, Verification, VerificationRequest, VerifiedTable};
pub use worker::{
    EXTENDED_RESPONSE_HEADER, ErrorResponse, HealthResponse, LoggerInfo, MessageResponse, ServerInfo,
    SetLoggerLevelRequest, VIEW_AGE_HEADER,
};
