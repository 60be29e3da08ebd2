//! Implements [`ManagementApi`]: each operation declares whether it needs Kafka or the latest cluster state, and then
//! runs in its own task.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use connect_api::ConfigKey;

use super::health::OverviewRequest;
use super::patch::Patch;
use super::writes::PutMode;
use super::{
    Author, ConnectService, ConnectorChange, Destination, DryRun, HerderResult, ManagementApi, Needs,
    OffsetChangeResult, OffsetTarget, Pending, Precondition, RestartRequest, loggers, permissions, validation,
};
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
    ClusterView, ConnectorInfo, ConnectorOffsets, ConnectorStatus, EvictedWorker, ExpandedConnector, LoggerInfo,
    OffsetsPreview, SavepointInfo, SavepointSummary, ServerInfo, TaskInfo, TaskStatus,
};
use connect_rest_model::{
    ConnectionTestResponse, CopyOptions, CopyPlugins, MoveOffsetsResponse, ReplicationPlan, ReplicationRequest,
};
use connect_rest_model::{CopyDetails, CopySummary, EndedCopy};
use connect_rest_model::{CopyTablesRequest, CopyTablesResponse, DismissMarksRequest, DismissMarksResponse, TableList};
use connect_rest_model::{DrainResponse, PinsResponse, PlacementView, TaskMove};
use connect_storage::config_records::TargetState;
use connect_storage::records::RawConfig;

impl ManagementApi for ConnectService {
    fn queue_length(&self) -> usize {
        self.executor.queue_length()
    }

    fn server_info(&self) -> Pending<'_, ServerInfo> {
        self.run(Needs::NOTHING, move |context| async move { Ok(context.server_info()) })
    }

    fn health(&self) -> Pending<'_, String> {
        Box::pin(async move {
            let service = self.clone();
            self.executor.run(async move { service.check_health().await }).await
        })
    }

    fn identity(&self) -> Pending<'_, WorkerIdentity> {
        Box::pin(async move {
            let service = self.clone();
            self.executor.run(async move { service.own_identity().await }).await
        })
    }

    fn can_reach_worker(&self, worker_id: String, nonce: u64) -> Pending<'_, IndirectProbeResponse> {
        Box::pin(async move {
            let service = self.clone();
            self.executor.run(async move { service.probe_member(&worker_id, nonce).await }).await
        })
    }

    fn observe(&self, query: SealedQuery) -> Pending<'_, Vec<u8>> {
        self.run(Needs::NOTHING, move |context| async move { context.answer_peer(query).await })
    }

    fn overview(&self, caller: Arc<Caller>, request: OverviewRequest) -> Pending<'_, Overview> {
        self.run(Needs::LATEST_STATE, move |context| async move { context.overview(&caller, request).await })
    }

    fn cluster_series(&self, caller: Arc<Caller>, connectors: Vec<String>) -> Pending<'_, ClusterSeries> {
        self.run(Needs::NOTHING, move |context| async move { Ok(context.cluster_series(&caller, connectors).await) })
    }

    fn reported_connectors(&self) -> Pending<'_, Vec<ReportedConnector>> {
        Box::pin(async move {
            // A scrape must work while the request queue is full, so it bypasses the queue.
            self.context()?.reported_connectors().await
        })
    }

    fn connector_health(&self, caller: Arc<Caller>, name: String) -> Pending<'_, ConnectorHealth> {
        self.run(Needs::LATEST_STATE, move |context| async move { context.connector_health(&caller, &name).await })
    }

    fn verification(
        &self,
        sink: String,
        action: super::VerificationAction,
    ) -> Pending<'_, connect_rest_model::Verification> {
        self.run_on_copy(Needs::LATEST_STATE, move |context| async move { context.verification(&sink, action).await })
    }

    fn tables(&self, name: String) -> Pending<'_, TableList> {
        self.run(Needs::LATEST_STATE, move |context| async move { context.tables(&name).await })
    }

    fn copy_tables(&self, name: String, request: CopyTablesRequest) -> Pending<'_, CopyTablesResponse> {
        self.run_on_copy(Needs::KAFKA, move |context| async move { context.copy_tables(&name, request).await })
    }

    fn copy_age(&self, name: String) -> Pending<'_, connect_rest_model::CopyAge> {
        self.run_on_copy(Needs::LATEST_STATE, move |context| async move { context.copy_age(&name).await })
    }

    fn publish_copy(&self, sink: String) -> Pending<'_, connect_rest_model::CopyAge> {
        self.run_on_copy(Needs::KAFKA_AND_LATEST_STATE, move |context| async move { context.publish_copy(&sink).await })
    }

    fn dismiss_marks(&self, name: String, request: DismissMarksRequest) -> Pending<'_, DismissMarksResponse> {
        self.run(Needs::KAFKA, move |context| async move { context.dismiss_marks(&name, request).await })
    }

    fn connector_series(&self, name: String) -> Pending<'_, ConnectorSeries> {
        self.run(Needs::LATEST_STATE, move |context| async move { context.connector_series(name).await })
    }

    fn logs(&self, caller: Arc<Caller>, query: LogQuery, wait: Duration) -> Pending<'_, ConnectorLogs> {
        self.run(Needs::LATEST_STATE, move |context| async move { context.logs(&caller, query, wait).await })
    }

    fn cluster(&self, page: Option<UnitsPage>) -> Pending<'_, ClusterView> {
        self.run(Needs::NOTHING, move |context| async move { context.cluster(page).await })
    }

    fn cluster_checks(&self) -> Pending<'_, connect_rest_model::ClusterChecks> {
        self.run(Needs::NOTHING, move |context| async move { Ok(context.cluster_checks().await) })
    }

    fn rebalance_plan(&self, caller: Arc<Caller>) -> Pending<'_, connect_rest_model::RebalancePlan> {
        self.run(Needs::LATEST_STATE, move |context| async move { context.rebalance_plan(&caller).await })
    }

    fn evict(&self, worker_id: String) -> Pending<'_, EvictedWorker> {
        self.run(Needs::KAFKA, move |context| async move { context.evict(worker_id).await })
    }

    fn placement(&self, caller: Arc<Caller>) -> Pending<'_, PlacementView> {
        self.run(Needs::LATEST_STATE, move |context| async move { Ok(context.placement(&caller)) })
    }

    fn drain(&self, worker: String, force: bool) -> Pending<'_, DrainResponse> {
        self.run(Needs::KAFKA, move |context| async move { context.drain(worker, force).await })
    }

    fn undrain(&self, worker: String) -> Pending<'_, DrainResponse> {
        self.run(Needs::KAFKA, move |context| async move { context.undrain(worker).await })
    }

    fn move_tasks(&self, moves: Vec<TaskMove>) -> Pending<'_, PinsResponse> {
        self.run(Needs::KAFKA, move |context| async move { context.move_tasks(moves).await })
    }

    fn unpin_tasks(&self, connector: Option<String>) -> Pending<'_, PinsResponse> {
        self.run(Needs::KAFKA, move |context| async move { context.unpin_tasks(connector).await })
    }

    fn connectors(&self) -> Pending<'_, Vec<String>> {
        self.run(Needs::LATEST_CONFIG, move |context| async move { Ok(context.connectors()) })
    }

    fn expanded_connectors(&self, info: bool, status: bool) -> Pending<'_, BTreeMap<String, ExpandedConnector>> {
        self.run(Needs::LATEST_STATE, move |context| async move { context.expanded_connectors(info, status).await })
    }

    fn connector_info(&self, name: String) -> Pending<'_, ConnectorInfo> {
        self.run(Needs::LATEST_CONFIG, move |context| async move { context.connector_info(&name) })
    }

    fn connector_status(&self, name: String) -> Pending<'_, ConnectorStatus> {
        self.run(Needs::LATEST_STATE, move |context| async move { context.connector_status(&name).await })
    }

    fn tasks(&self, connector: String) -> Pending<'_, Vec<TaskInfo>> {
        self.run(Needs::LATEST_CONFIG, move |context| async move { context.tasks(&connector) })
    }

    fn task_status(&self, connector: String, task: u32) -> Pending<'_, TaskStatus> {
        self.run(Needs::LATEST_STATE, move |context| async move { context.task_status(&connector, task).await })
    }

    fn create_connector(
        &self,
        name: String,
        config: RawConfig,
        initial_state: Option<TargetState>,
    ) -> Pending<'_, ConnectorInfo> {
        self.run(Needs::KAFKA, move |context| async move { context.create(name, config, initial_state).await })
    }

    fn put_config(
        &self,
        name: String,
        config: RawConfig,
        precondition: Precondition,
    ) -> Pending<'_, (bool, ConnectorInfo)> {
        self.run(
            Needs::KAFKA,
            move |context| async move { context.put(name, config, PutMode::Replace(precondition)).await },
        )
    }

    fn patch_config(&self, name: String, changes: RawConfig, precondition: Precondition) -> Pending<'_, ConnectorInfo> {
        // A patch may be validated many times. It stops retrying once this future, and with it `caller`, is dropped.
        let caller = Arc::new(());
        let weak_caller = Arc::downgrade(&caller);
        let is_caller_waiting = move || weak_caller.strong_count() > 0;
        let patch = Patch::new(name, changes, precondition);

        Box::pin(async move {
            let _caller = caller;
            self.run(Needs::KAFKA, move |context| async move { patch.apply(&context, is_caller_waiting).await }).await
        })
    }

    fn delete_connector(&self, name: String, precondition: Precondition) -> Pending<'_, ()> {
        self.run(Needs::KAFKA, move |context| async move { context.delete(name, precondition).await })
    }

    fn external_resources(&self, name: String) -> Pending<'_, Vec<String>> {
        self.run(Needs::LATEST_CONFIG, move |context| async move { context.external_resources(&name) })
    }

    fn delete_with_resources(&self, name: String, precondition: Precondition) -> Pending<'_, ()> {
        self.run(Needs::KAFKA_AND_LATEST_STATE, move |context| async move {
            context.delete_with_resources(name, precondition).await
        })
    }

    fn replicate(&self, request: ReplicationRequest, is_dry_run: bool) -> Pending<'_, ReplicationPlan> {
        let slots = self.connection_tests.clone();
        self.run_on_copy(Needs::KAFKA_AND_LATEST_STATE, move |context| async move {
            context.replicate(&request, is_dry_run, &slots).await
        })
    }

    fn update_copy(
        &self,
        name: String,
        options: CopyOptions,
        precondition: Precondition,
        is_dry_run: bool,
    ) -> Pending<'_, ReplicationPlan> {
        let slots = self.connection_tests.clone();
        self.run_on_copy(Needs::KAFKA_AND_LATEST_STATE, move |context| async move {
            context.update_copy(&name, &options, &precondition, is_dry_run, &slots).await
        })
    }

    fn copies(&self) -> Pending<'_, Vec<CopySummary>> {
        self.run_on_copy(Needs::LATEST_CONFIG, move |context| async move { Ok(context.list_copies()) })
    }

    fn copy_details(&self, name: String) -> Pending<'_, CopyDetails> {
        self.run_on_copy(Needs::LATEST_CONFIG, move |context| async move { context.copy_details(&name) })
    }

    fn tables_of_copy(&self, name: String) -> Pending<'_, TableList> {
        self.run_on_copy(Needs::LATEST_STATE, move |context| async move { context.tables_of_copy(&name).await })
    }

    fn dismiss_marks_of_copy(&self, name: String, request: DismissMarksRequest) -> Pending<'_, DismissMarksResponse> {
        self.run_on_copy(Needs::KAFKA_AND_LATEST_STATE, move |context| async move {
            context.dismiss_marks_of_copy(&name, request).await
        })
    }

    fn end_copy(&self, name: String, drops_resources: bool, is_dry_run: bool) -> Pending<'_, EndedCopy> {
        self.run_on_copy(Needs::KAFKA_AND_LATEST_STATE, move |context| async move {
            context.end_copy(&name, drops_resources, is_dry_run).await
        })
    }

    fn promote(
        &self,
        name: String,
        request: connect_rest_model::PromotionRequest,
        is_dry_run: bool,
    ) -> Pending<'_, connect_rest_model::Promotion> {
        let slots = self.connection_tests.clone();
        self.run_on_copy(Needs::KAFKA_AND_LATEST_STATE, move |context| async move {
            context.promote(&name, &request, is_dry_run, &slots).await
        })
    }

    fn promotion_job(&self, name: String) -> Pending<'_, connect_rest_model::Promotion> {
        self.run_on_copy(Needs::LATEST_CONFIG, move |context| async move { context.promotion_job(&name).await })
    }

    fn copy_plugins(&self) -> Pending<'_, CopyPlugins> {
        Box::pin(async { Ok(super::copies::setup::connectors::describe_all(&self.deps.registry(), &self.deps.config)) })
    }

    fn dry_run(&self, name: String, change: ConnectorChange) -> Pending<'_, DryRun> {
        self.run(Needs::KAFKA, move |context| async move { context.dry_run(name, change).await })
    }

    fn with_author(self: Arc<Self>, author: Author) -> Arc<dyn ManagementApi> {
        let (author, old_view_age) = (Arc::new(author), Arc::default());
        Arc::new(ConnectService { author, old_view_age, ..ConnectService::clone(&self) })
    }

    fn old_view_age(&self) -> Option<Duration> {
        *self.old_view_age.lock()
    }

    fn history(&self, query: connect_history::Query) -> Pending<'_, HistoryPage> {
        self.run(Needs::LATEST_CONFIG, move |context| async move { context.history(query).await })
    }

    fn latest_changes(&self) -> Pending<'_, BTreeMap<String, ChangeInfo>> {
        self.run(Needs::LATEST_CONFIG, move |context| async move { Ok(context.latest_changes()) })
    }

    fn roll_back(
        &self,
        name: String,
        request: RollbackRequest,
        precondition: Precondition,
        is_dry_run: bool,
    ) -> Pending<'_, (RollbackResponse, Option<i64>)> {
        self.run(Needs::KAFKA, move |context| async move {
            context.roll_back(name, request, precondition, is_dry_run).await
        })
    }

    fn record_view(&self, connector: String, source: &'static str) -> Pending<'_, ()> {
        self.run(Needs::NOTHING, move |context| async move { context.record_view(connector, source).await })
    }

    fn set_target_state(&self, name: String, target: TargetState) -> Pending<'_, ()> {
        self.run(Needs::KAFKA, move |context| async move { context.set_target_state(name, target).await })
    }

    fn restart_connector(&self, name: String) -> Pending<'_, ()> {
        self.run(Needs::KAFKA, move |context| async move { context.restart_unit(name, None).await })
    }

    fn restart_task(&self, connector: String, task: u32) -> Pending<'_, ()> {
        self.run(Needs::KAFKA, move |context| async move { context.restart_unit(connector, Some(task)).await })
    }

    fn restart(&self, name: String, request: RestartRequest) -> Pending<'_, ConnectorStatus> {
        self.run(Needs::KAFKA, move |context| async move { context.restart(name, request).await })
    }

    fn active_topics(&self, connector: String) -> Pending<'_, Vec<String>> {
        self.run(Needs::LATEST_STATE, move |context| async move { context.active_topics(&connector) })
    }

    fn reset_active_topics(&self, connector: String) -> Pending<'_, ()> {
        self.run(Needs::KAFKA_AND_LATEST_STATE, move |context| async move { context.reset_topics(&connector).await })
    }

    fn offsets(&self, connector: String) -> Pending<'_, ConnectorOffsets> {
        self.run(Needs::KAFKA_AND_LATEST_STATE, move |context| async move { context.offsets(&connector).await })
    }

    fn move_offsets(&self, connector: String, to: OffsetTarget) -> Pending<'_, OffsetChangeResult> {
        self.run(Needs::KAFKA, move |context| async move { context.change_offsets(&connector, &to).await })
    }

    fn preview_offsets(&self, connector: String, to: OffsetTarget) -> Pending<'_, OffsetsPreview> {
        self.run(Needs::KAFKA, move |context| async move {
            context.preview(&connector, &to, super::offset_changes::BeyondEnd::Accept).await
        })
    }

    fn stop_and_move_offsets(
        &self,
        connector: String,
        to: Destination,
        is_dry_run: bool,
    ) -> Pending<'_, MoveOffsetsResponse> {
        self.run(Needs::KAFKA, move |context| async move {
            match is_dry_run {
                true => context.preview_move(&connector, &to).await,
                false => context.make_move(&connector, &to).await,
            }
        })
    }

    fn savepoints(&self, connector: String) -> Pending<'_, Vec<SavepointSummary>> {
        self.run(Needs::KAFKA, move |context| async move { context.savepoints(&connector).await })
    }

    fn savepoint(&self, connector: String, name: String) -> Pending<'_, SavepointInfo> {
        self.run(Needs::KAFKA, move |context| async move { context.savepoint(&connector, &name).await })
    }

    fn create_savepoint(&self, connector: String, name: String) -> Pending<'_, SavepointInfo> {
        self.run(Needs::KAFKA, move |context| async move { context.create_savepoint(&connector, &name).await })
    }

    fn delete_savepoint(&self, connector: String, name: String) -> Pending<'_, ()> {
        self.run(Needs::KAFKA, move |context| async move { context.delete_savepoint(&connector, &name).await })
    }

    fn tap(&self, connector: String, request: super::TapRequest) -> Pending<'_, connect_rest_model::TapResponse> {
        self.run(Needs::LATEST_STATE, move |context| async move { context.tap(&connector, request).await })
    }

    fn trial(&self, connector: String, trial: super::Trial) -> Pending<'_, connect_rest_model::TrialResponse> {
        self.run(Needs::LATEST_STATE, move |context| async move { context.trial(&connector, trial).await })
    }

    fn test_connection(&self, connector: String, config: super::TrialConfig) -> Pending<'_, ConnectionTestResponse> {
        let slots = self.connection_tests.clone();
        self.run(Needs::LATEST_CONFIG, move |context| async move {
            context.test_connection(&connector, config, Default::default(), &slots).await
        })
    }

    fn validate(&self, plugin: String, config: RawConfig) -> Pending<'_, ConfigInfos> {
        Box::pin(async move {
            let (deps, caller) = (self.deps.clone(), self.author.caller.clone());
            let state = self.context().ok().map(|context| context.state);
            let validate = async move {
                permissions::check_settings(&deps, &caller, state.as_ref(), &config, permissions::Draft::Partial)
                    .await?;
                validation::validate(&deps, &plugin, config).await
            };
            self.executor.run(validate).await
        })
    }

    fn plugin_definition(&self, plugin: String, version: Option<String>) -> Pending<'_, Vec<ConfigKey>> {
        Box::pin(async move {
            let deps = self.deps.clone();
            self.executor
                .run(async move { validation::plugin_definition(&deps, &plugin, version.as_deref()).await })
                .await
        })
    }

    fn records(&self) -> Option<&dyn super::RecordsApi> {
        Some(self)
    }

    #[cfg(feature = "mirror")]
    fn migrations(&self) -> Option<&dyn super::MigrationApi> {
        Some(self)
    }

    fn loggers(&self) -> Pending<'_, BTreeMap<String, LoggerInfo>> {
        Box::pin(async move { self.executor.run(async { Ok(loggers::list_loggers()) }).await })
    }

    fn logger(&self, name: String) -> Pending<'_, LoggerInfo> {
        Box::pin(async move { self.executor.run(async move { loggers::find_logger(&name) }).await })
    }

    fn set_logger_level(&self, name: String, level: String) -> Pending<'_, Vec<String>> {
        Box::pin(async move {
            let service = self.clone();
            self.executor.run(async move { service.set_level(&name, &level) }).await
        })
    }

    fn set_cluster_logger_level(&self, name: String, level: String) -> Pending<'_, ()> {
        // A standalone Java worker has applied the level by the time it responds.
        if self.deps.offset_file.is_some() {
            return Box::pin(async move { self.set_logger_level(name, level).await.map(drop) });
        }

        self.run(Needs::KAFKA, move |context| async move { context.set_cluster_level(name, &level).await })
    }
}

impl ConnectService {
    /// Copies the offsets stored under `former_name` to the connector that `config` describes, unless it has offsets.
    pub async fn inherit_offsets(&self, config: RawConfig, former_name: String) -> HerderResult<()> {
        self.run(Needs::NOTHING, move |context| async move { context.inherit_offsets(&config, &former_name).await })
            .await
    }
}
