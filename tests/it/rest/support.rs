//! Provides the fixtures of the REST tests: a server on a free port, a fake service with canned responses, and a raw
//! HTTP client.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use connect_access::Caller;
use connect_api::{ConfigKey, ConfigValue, Importance, Type, Width};
use connect_config::connector::{ConfigInfo, ConfigInfos};
use connect_health::logs::LogQuery;
use connect_metrics::Metrics;
use connect_metrics::ReportedConnector;
use connect_node::peers::probe::{IndirectProbeResponse, WorkerIdentity};
use connect_node::plugins::Registry;
use connect_node::rest::{Limits, RestState, serve};
use connect_node::service::Author;
use connect_node::service::OverviewRequest;
use connect_node::service::{
    ConnectorChange, Destination, DryRun, HerderError, HerderResult, ManagementApi, OffsetChangeResult, OffsetTarget,
    Pending, Precondition, RestartRequest, UnitsPage,
};
use connect_rest_model::{ChangeInfo, HistoryPage, RollbackRequest, RollbackResponse};
use connect_rest_model::{ClusterSeries, ConnectorHealth, ConnectorLogs, ConnectorSeries, Overview};
use connect_rest_model::{
    ClusterView, ConnectorInfo, ConnectorOffset, ConnectorOffsets, ConnectorStatus, ConnectorTaskId, ConnectorType,
    DryRunAction, EvictedWorker, ExpandedConnector, HolderView, LoggerInfo, MemberView, OffsetsPreview,
    PartitionPreview, SavepointInfo, SavepointSummary, ServerInfo, TaskInfo, TaskStatus, UnitStatus, UnitView,
    WorkerView, ZombieView,
};
use connect_rest_model::{ConnectionTestResponse, MoveOffsetsResponse};
use connect_rest_model::{CopyTablesRequest, CopyTablesResponse, DismissMarksRequest, DismissMarksResponse, TableList};
use connect_rest_model::{DrainResponse, PinsResponse, PlacementView, TaskMove};
use connect_storage::config_records::TargetState;
use connect_storage::records::RawConfig;
use rustix::time::{ClockId, clock_gettime};
use serde_json::Value;
use serde_json::value::RawValue;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::support::node::WAIT_TIMEOUT;

/// The config version of every connector, which appears as its ETag.
const CONFIG_VERSION: i64 = 42;

/// A running REST server.
pub struct Server {
    pub address: SocketAddr,
    pub metrics: Metrics,
    /// The requests that reached the service.
    pub seen: Arc<Mutex<Vec<String>>>,
    /// Shuts the server down when a value is sent or the sender is dropped.
    pub stop: Option<oneshot::Sender<()>>,
    pub task: JoinHandle<()>,
}

/// Starts a server with the default settings.
pub async fn server() -> Server {
    server_with(Limits::default(), FakeService::default()).await
}

/// Starts a server with custom limits and a custom service.
pub async fn server_with(limits: Limits, service: FakeService) -> Server {
    start(service, |state| state.limits = limits).await
}

/// Starts a server whose state is adjusted by `configure`.
pub async fn server_with_state(configure: impl FnOnce(&mut RestState)) -> Server {
    start(FakeService::default(), configure).await
}

async fn start(service: FakeService, configure: impl FnOnce(&mut RestState)) -> Server {
    let seen = service.seen.clone();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let metrics = Metrics::new();
    let mut state =
        RestState::new(Arc::new(service), Registry::built_in(), "http://worker.example:8083/", metrics.clone());
    state.access.local_names.push(connect_config::worker::rest::HostPattern::new("x"));
    configure(&mut state);
    let (stop, stopped) = oneshot::channel::<()>();
    let served = tokio::spawn(serve(listener, state, async { drop(stopped.await) }));
    Server { address, metrics, seen, stop: Some(stop), task: served }
}

/// Returns this thread's CPU time, which covers both client and server in a single-threaded test. Unlike wall time, it
/// excludes waiting on a busy machine.
pub fn thread_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// A parsed HTTP response.
#[derive(Debug)]
pub struct HttpResponse {
    pub status: u16,
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl HttpResponse {
    pub fn parse(bytes: &[u8]) -> HttpResponse {
        let end = bytes
            .windows(4)
            .position(|w| w == b"\r\n\r\n")
            .unwrap_or_else(|| panic!("not an HTTP response: {:?}", String::from_utf8_lossy(bytes)));
        let head = std::str::from_utf8(&bytes[..end]).unwrap();
        let mut lines = head.split("\r\n");
        let status = lines.next().unwrap().split(' ').nth(1).unwrap().parse().unwrap();
        let headers = lines
            .map(|line| line.split_once(": ").unwrap())
            .map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned()))
            .collect();
        HttpResponse { status, headers, body: bytes[end + 4..].to_vec() }
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("{error}: {:?}", String::from_utf8_lossy(&self.body)))
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }

    /// Asserts that this is an error response with `status` in the common format, and returns its message.
    #[track_caller]
    pub fn error(&self, status: u16) -> String {
        assert_eq!(self.status, status, "{self:?}");
        assert_eq!(self.header("content-type"), Some("application/json"));
        let body = self.json();
        assert_eq!(body["error_code"], status, "{body}");
        assert_eq!(body.as_object().unwrap().len(), 2, "{body}");
        let message = body["message"].as_str().unwrap();
        assert!(!message.trim().is_empty());
        message.to_owned()
    }
}

impl Server {
    /// Sends bytes and reads until the server closes.
    pub async fn raw(&self, request: impl AsRef<[u8]>) -> HttpResponse {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        let (mut read, mut write) = stream.split();
        let mut response = Vec::new();
        // Write and read concurrently, because the server may respond before it has read everything.
        let exchange = async {
            tokio::join!(async { drop(write.write_all(request.as_ref()).await) }, async {
                drop(read.read_to_end(&mut response).await)
            })
        };
        tokio::time::timeout(WAIT_TIMEOUT, exchange).await.expect("the server should respond in time");
        HttpResponse::parse(&response)
    }

    /// Sends the whole request before reading, as simple clients do. A connection reset would lose the response.
    pub async fn send_then_read(&self, request: impl AsRef<[u8]>) -> HttpResponse {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        let mut response = Vec::new();
        let exchange = async {
            stream.write_all(request.as_ref()).await.expect("the server should read the whole request");
            stream.read_to_end(&mut response).await.expect("the server should not reset the connection");
        };
        tokio::time::timeout(WAIT_TIMEOUT, exchange).await.expect("the server should respond in time");
        HttpResponse::parse(&response)
    }

    /// Sends a request with extra header lines (each ending in CRLF) and a body.
    pub async fn send(&self, method: &str, target: &str, headers: &str, body: impl AsRef<[u8]>) -> HttpResponse {
        let body = body.as_ref();
        let length = if body.is_empty() { String::new() } else { format!("Content-Length: {}\r\n", body.len()) };
        let head = format!(
            "{method} {target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nExtended-Response: true\r\n{length}{headers}\r\n"
        );
        self.raw([head.as_bytes(), body].concat()).await
    }

    pub async fn get(&self, target: &str) -> HttpResponse {
        self.send("GET", target, "", "").await
    }

    /// Sends a request with a JSON body.
    pub async fn json(&self, method: &str, target: &str, body: impl AsRef<[u8]>) -> HttpResponse {
        self.send(method, target, "Content-Type: application/json\r\n", body).await
    }

    /// Returns the requests that reached the service since the last call.
    pub fn take_seen(&self) -> Vec<String> {
        std::mem::take(&mut self.seen.lock().unwrap())
    }
}

/// Completes a health check that [`FakeService`] has passed to the test.
pub type HealthReply = oneshot::Sender<HerderResult<String>>;

/// Returns canned responses and records the requests. Some names, such as `none` or `busy`, produce an error instead.
pub struct FakeService {
    seen: Arc<Mutex<Vec<String>>>,
    connectors: Vec<String>,
    health_checks: Option<mpsc::Sender<HealthReply>>,
}

impl Default for FakeService {
    fn default() -> Self {
        FakeService::with_connectors(vec!["b".into(), "a".into(), "none".into()])
    }
}

impl FakeService {
    pub fn with_connectors(connectors: Vec<String>) -> Self {
        FakeService { seen: Arc::default(), connectors, health_checks: None }
    }

    /// Returns a service whose health checks block until the test receives them from the channel and responds.
    pub fn with_manual_health() -> (Self, mpsc::Receiver<HealthReply>) {
        let (sender, checks) = mpsc::channel(1);
        (FakeService { health_checks: Some(sender), ..FakeService::default() }, checks)
    }

    pub fn record_call(&self, request: String) {
        self.seen.lock().unwrap().push(request);
    }
}

impl ManagementApi for FakeService {
    fn queue_length(&self) -> usize {
        0
    }

    fn server_info(&self) -> Pending<'_, ServerInfo> {
        Box::pin(async move {
            let [version, commit, kafka_cluster_id] = ["1", "c", "k"].map(str::to_owned);
            Ok(ServerInfo { version, commit, kafka_cluster_id })
        })
    }

    fn health(&self) -> Pending<'_, String> {
        Box::pin(async move {
            let Some(checks) = &self.health_checks else { return Ok("all is well".into()) };
            let (reply, result) = oneshot::channel();
            checks.send(reply).await.expect("the test expects a health check");
            result.await.expect("the test responds to the health check")
        })
    }

    fn identity(&self) -> Pending<'_, WorkerIdentity> {
        Box::pin(async move {
            Ok(WorkerIdentity {
                worker_id: "w:1".into(),
                nonce: "7".into(),
                process: "p".into(),
                replacement_age: None,
            })
        })
    }

    fn can_reach_worker(&self, worker_id: String, nonce: u64) -> Pending<'_, IndirectProbeResponse> {
        Box::pin(async move {
            self.record_call(format!("reaches {worker_id:?} {nonce}"));
            result_for(&worker_id, IndirectProbeResponse { reaches: true })
        })
    }

    fn observe(&self, _: connect_node::peers::observe::SealedQuery) -> Pending<'_, Vec<u8>> {
        Box::pin(async move { Ok(Vec::new()) })
    }

    fn overview(&self, _: Arc<Caller>, _: OverviewRequest) -> Pending<'_, Overview> {
        Box::pin(async move { Ok(Overview::default()) })
    }

    fn cluster_series(&self, _: Arc<Caller>, _: Vec<String>) -> Pending<'_, ClusterSeries> {
        Box::pin(async move { Ok(ClusterSeries::default()) })
    }

    fn reported_connectors(&self) -> Pending<'_, Vec<ReportedConnector>> {
        Box::pin(async move { Ok(Vec::new()) })
    }

    fn connector_health(&self, _: Arc<Caller>, _: String) -> Pending<'_, ConnectorHealth> {
        Box::pin(async move { Err(HerderError::NotFound("no such connector".into())) })
    }

    fn verification(
        &self,
        sink: String,
        _: connect_node::service::VerificationAction,
    ) -> Pending<'_, connect_rest_model::Verification> {
        Box::pin(async move { self.answer("verify", &sink, Default::default()) })
    }

    fn tables(&self, _: String) -> Pending<'_, TableList> {
        Box::pin(async move { Ok(TableList::default()) })
    }

    fn copy_tables(&self, _: String, request: CopyTablesRequest) -> Pending<'_, CopyTablesResponse> {
        Box::pin(async move {
            self.record_call(format!("copy {request:?}"));
            Ok(CopyTablesResponse { tables: request.tables, waiting: None })
        })
    }

    fn copy_age(&self, _: String) -> Pending<'_, connect_rest_model::CopyAge> {
        Box::pin(async move { Ok(connect_rest_model::CopyAge::default()) })
    }

    fn publish_copy(&self, sink: String) -> Pending<'_, connect_rest_model::CopyAge> {
        self.record_call(format!("publish {sink}"));
        self.copy_age(sink)
    }

    fn dismiss_marks(&self, _: String, request: DismissMarksRequest) -> Pending<'_, DismissMarksResponse> {
        Box::pin(async move {
            self.record_call(format!("dismiss {request:?}"));
            Ok(DismissMarksResponse { dismissed: request.tables })
        })
    }

    fn connector_series(&self, _: String) -> Pending<'_, ConnectorSeries> {
        Box::pin(async move { Ok(ConnectorSeries::default()) })
    }

    fn logs(&self, _: Arc<Caller>, _: LogQuery, _: Duration) -> Pending<'_, ConnectorLogs> {
        Box::pin(async move { Ok(ConnectorLogs::default()) })
    }

    fn cluster(&self, page: Option<UnitsPage>) -> Pending<'_, ClusterView> {
        Box::pin(async move {
            self.record_call(format!("cluster {:?}", page.as_ref().map(|page| &page.after)));
            Ok(cluster(page.is_some()))
        })
    }

    fn cluster_checks(&self) -> Pending<'_, connect_rest_model::ClusterChecks> {
        Box::pin(async move { Ok(Default::default()) })
    }

    fn rebalance_plan(&self, _: Arc<Caller>) -> Pending<'_, connect_rest_model::RebalancePlan> {
        Box::pin(async move { Ok(Default::default()) })
    }

    fn evict(&self, worker_id: String) -> Pending<'_, EvictedWorker> {
        Box::pin(async move {
            self.record_call(format!("evict {worker_id:?}"));
            result_for(&worker_id, EvictedWorker { worker_id: worker_id.clone(), incarnation: 7 })
        })
    }

    fn placement(&self, _: Arc<Caller>) -> Pending<'_, PlacementView> {
        Box::pin(async move { Ok(PlacementView::default()) })
    }

    fn drain(&self, worker: String, force: bool) -> Pending<'_, DrainResponse> {
        Box::pin(async move {
            self.record_call(format!("drain {worker:?} {force}"));
            result_for(&worker, DrainResponse::default())
        })
    }

    fn undrain(&self, worker: String) -> Pending<'_, DrainResponse> {
        Box::pin(async move {
            self.record_call(format!("undrain {worker:?}"));
            result_for(&worker, DrainResponse::default())
        })
    }

    fn move_tasks(&self, moves: Vec<TaskMove>) -> Pending<'_, PinsResponse> {
        Box::pin(async move {
            self.record_call(format!("move {} tasks", moves.len()));
            Ok(PinsResponse::default())
        })
    }

    fn unpin_tasks(&self, connector: Option<String>) -> Pending<'_, PinsResponse> {
        Box::pin(async move {
            self.record_call(format!("unpin {connector:?}"));
            Ok(PinsResponse::default())
        })
    }

    fn connectors(&self) -> Pending<'_, Vec<String>> {
        Box::pin(async move { Ok(self.connectors.clone()) })
    }

    fn expanded_connectors(&self, info: bool, status: bool) -> Pending<'_, BTreeMap<String, ExpandedConnector>> {
        Box::pin(async move { Ok(expanded(info, status)) })
    }

    fn connector_info(&self, name: String) -> Pending<'_, ConnectorInfo> {
        Box::pin(async move { result_for(&name, info(&name, BTreeMap::new())) })
    }

    fn connector_status(&self, name: String) -> Pending<'_, ConnectorStatus> {
        Box::pin(async move { result_for(&name, status(&name)) })
    }

    fn tasks(&self, connector: String) -> Pending<'_, Vec<TaskInfo>> {
        Box::pin(async move {
            let config = [("task.class".to_owned(), "T".to_owned())].into();
            result_for(
                &connector,
                vec![TaskInfo { id: ConnectorTaskId { connector: connector.clone(), task: 0 }, config }],
            )
        })
    }

    fn task_status(&self, connector: String, task: u32) -> Pending<'_, TaskStatus> {
        Box::pin(async move { result_for(&connector, TaskStatus { id: task, state: state("RUNNING", None) }) })
    }

    fn create_connector(
        &self,
        name: String,
        config: RawConfig,
        initial_state: Option<TargetState>,
    ) -> Pending<'_, ConnectorInfo> {
        Box::pin(async move {
            self.record_call(format!("create {name:?} {initial_state:?} {config:?}"));
            result_for(&name, info(&name, config))
        })
    }

    fn put_config(
        &self,
        name: String,
        config: RawConfig,
        precondition: Precondition,
    ) -> Pending<'_, (bool, ConnectorInfo)> {
        Box::pin(async move {
            self.record_call(format!("put {name:?} {config:?}{}", format_precondition(&precondition)));
            let is_created = name.starts_with("new");
            result_for(&name, (is_created, info(&name, config)))
        })
    }

    fn patch_config(&self, name: String, changes: RawConfig, precondition: Precondition) -> Pending<'_, ConnectorInfo> {
        Box::pin(async move {
            self.record_call(format!("patch {name:?} {changes:?}{}", format_precondition(&precondition)));
            result_for(&name, info(&name, changes))
        })
    }

    fn delete_connector(&self, name: String, precondition: Precondition) -> Pending<'_, ()> {
        Box::pin(async move {
            self.record_call(format!("delete {name:?}{}", format_precondition(&precondition)));
            result_for(&name, ())
        })
    }

    fn external_resources(&self, name: String) -> Pending<'_, Vec<String>> {
        Box::pin(async move { result_for(&name, Vec::new()) })
    }

    fn delete_with_resources(&self, name: String, precondition: Precondition) -> Pending<'_, ()> {
        self.delete_connector(name, precondition)
    }

    fn replicate(
        &self,
        _: connect_rest_model::ReplicationRequest,
        is_dry_run: bool,
    ) -> Pending<'_, connect_rest_model::ReplicationPlan> {
        Box::pin(async move {
            self.record_call(format!("{}replicate", if is_dry_run { "dry run " } else { "" }));
            Ok(Default::default())
        })
    }

    fn update_copy(
        &self,
        _: String,
        _: connect_rest_model::CopyOptions,
        _: Precondition,
        is_dry_run: bool,
    ) -> Pending<'_, connect_rest_model::ReplicationPlan> {
        self.replicate(Default::default(), is_dry_run)
    }

    fn copies(&self) -> Pending<'_, Vec<connect_rest_model::CopySummary>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn copy_details(&self, name: String) -> Pending<'_, connect_rest_model::CopyDetails> {
        Box::pin(async move { result_for(&name, Default::default()) })
    }

    fn tables_of_copy(&self, name: String) -> Pending<'_, connect_rest_model::TableList> {
        self.tables(name)
    }

    fn dismiss_marks_of_copy(
        &self,
        name: String,
        request: connect_rest_model::DismissMarksRequest,
    ) -> Pending<'_, connect_rest_model::DismissMarksResponse> {
        self.dismiss_marks(name, request)
    }

    fn end_copy(&self, name: String, _: bool, is_dry_run: bool) -> Pending<'_, connect_rest_model::EndedCopy> {
        Box::pin(async move {
            self.record_call(format!("{}end {name:?}", if is_dry_run { "dry run " } else { "" }));
            result_for(&name, Default::default())
        })
    }

    fn promote(
        &self,
        name: String,
        _: connect_rest_model::PromotionRequest,
        is_dry_run: bool,
    ) -> Pending<'_, connect_rest_model::Promotion> {
        Box::pin(async move {
            self.record_call(format!("{}promote {name}", if is_dry_run { "dry run " } else { "" }));
            Ok(Default::default())
        })
    }

    fn promotion_job(&self, name: String) -> Pending<'_, connect_rest_model::Promotion> {
        Box::pin(async move {
            self.record_call(format!("promotion job {name}"));
            Ok(Default::default())
        })
    }

    fn copy_plugins(&self) -> Pending<'_, connect_rest_model::CopyPlugins> {
        Box::pin(async { Ok(Default::default()) })
    }

    fn dry_run(&self, name: String, change: ConnectorChange) -> Pending<'_, DryRun> {
        Box::pin(async move {
            self.record_call(format!("dry run {name:?} {change:?}"));
            result_for(&name, DryRun { action: DryRunAction::Update, config: Default::default(), warnings: vec![] })
        })
    }

    fn with_author(self: Arc<Self>, _: Author) -> Arc<dyn ManagementApi> {
        self
    }

    fn history(&self, query: connect_history::Query) -> Pending<'_, HistoryPage> {
        Box::pin(async move {
            self.record_call(format!("history {query:?}"));
            result_for(query.connector.as_deref().unwrap_or_default(), HistoryPage::default())
        })
    }

    fn latest_changes(&self) -> Pending<'_, BTreeMap<String, ChangeInfo>> {
        Box::pin(async move { Ok([("a".to_owned(), ChangeInfo::default())].into()) })
    }

    fn roll_back(
        &self,
        name: String,
        request: RollbackRequest,
        precondition: Precondition,
        is_dry_run: bool,
    ) -> Pending<'_, (RollbackResponse, Option<i64>)> {
        Box::pin(async move {
            let kind = if is_dry_run { "dry run roll back" } else { "roll back" };
            self.record_call(format!("{kind} {name:?} {request:?} {precondition:?}"));
            let response = RollbackResponse {
                lifted_rules: Vec::new(),
                dead_letters: None,
                dry_run: is_dry_run,
                name: name.clone(),
                action: connect_rest_model::DryRunAction::Update,
                restored_version: 1,
                version: 3,
                replaced_etag: None,
                changes: Vec::new(),
                config: BTreeMap::new(),
                missing_secrets: Vec::new(),
                message: String::new(),
            };
            result_for(&name, (response, (!is_dry_run).then_some(7)))
        })
    }

    fn record_view(&self, _: String, _: &'static str) -> Pending<'_, ()> {
        Box::pin(async move { Ok(()) })
    }

    fn set_target_state(&self, name: String, target: TargetState) -> Pending<'_, ()> {
        Box::pin(async move {
            self.record_call(format!("target {name:?} {target:?}"));
            result_for(&name, ())
        })
    }

    fn restart_connector(&self, name: String) -> Pending<'_, ()> {
        Box::pin(async move {
            self.record_call(format!("restart {name:?}"));
            result_for(&name, ())
        })
    }

    fn restart_task(&self, connector: String, task: u32) -> Pending<'_, ()> {
        Box::pin(async move {
            self.record_call(format!("restart task {connector:?} {task}"));
            result_for(&connector, ())
        })
    }

    fn restart(&self, name: String, request: RestartRequest) -> Pending<'_, ConnectorStatus> {
        Box::pin(async move {
            self.record_call(format!(
                "restart {name:?} tasks={} failed={}",
                request.include_tasks, request.only_failed
            ));
            result_for(&name, status(&name))
        })
    }

    fn active_topics(&self, connector: String) -> Pending<'_, Vec<String>> {
        Box::pin(async move { result_for(&connector, vec!["t".to_owned(), "u".to_owned()]) })
    }

    fn reset_active_topics(&self, connector: String) -> Pending<'_, ()> {
        Box::pin(async move {
            self.record_call(format!("reset topics {connector:?}"));
            result_for(&connector, ())
        })
    }

    fn offsets(&self, connector: String) -> Pending<'_, ConnectorOffsets> {
        Box::pin(async move { result_for(&connector, offsets()) })
    }

    fn move_offsets(&self, connector: String, to: OffsetTarget) -> Pending<'_, OffsetChangeResult> {
        Box::pin(async move {
            self.record_call(format!("move {connector:?} {to:?}"));
            result_for(&connector, OffsetChangeResult { handled_by_plugin: connector != "elsewhere" })
        })
    }

    fn stop_and_move_offsets(
        &self,
        connector: String,
        to: Destination,
        is_dry_run: bool,
    ) -> Pending<'_, MoveOffsetsResponse> {
        Box::pin(async move {
            self.record_call(format!("{} {connector:?} {to:?}", if is_dry_run { "preview" } else { "stop and move" }));
            result_for(
                &connector,
                MoveOffsetsResponse { offsets: Vec::new(), savepoint: None, state: "RUNNING".into() },
            )
        })
    }

    fn preview_offsets(&self, connector: String, to: OffsetTarget) -> Pending<'_, OffsetsPreview> {
        Box::pin(async move {
            self.record_call(format!("preview {connector:?} {to:?}"));
            let partition = empty_array();
            let offset = PartitionPreview { partition, from: None, to: None, read_again: Some(3), left_out: None };
            result_for(&connector, OffsetsPreview { offsets: vec![offset] })
        })
    }

    fn savepoints(&self, connector: String) -> Pending<'_, Vec<SavepointSummary>> {
        Box::pin(async move { result_for(&connector, vec![SavepointSummary { name: "s".into(), saved_ms: 5 }]) })
    }

    fn savepoint(&self, connector: String, name: String) -> Pending<'_, SavepointInfo> {
        Box::pin(async move {
            self.record_call(format!("savepoint {connector:?} {name:?}"));
            result_for(&connector, SavepointInfo { name, saved_ms: 5, offsets: empty_array() })
        })
    }

    fn create_savepoint(&self, connector: String, name: String) -> Pending<'_, SavepointInfo> {
        Box::pin(async move { self.savepoint(connector, name).await })
    }

    fn delete_savepoint(&self, connector: String, name: String) -> Pending<'_, ()> {
        Box::pin(async move {
            self.record_call(format!("forget {connector:?} {name:?}"));
            result_for(&connector, ())
        })
    }

    fn tap(
        &self,
        connector: String,
        request: connect_node::service::TapRequest,
    ) -> Pending<'_, connect_rest_model::TapResponse> {
        Box::pin(async move {
            self.record_call(format!("tap {connector:?} {request:?}"));
            result_for(&connector, connect_rest_model::TapResponse::default())
        })
    }

    fn test_connection(
        &self,
        connector: String,
        config: connect_node::service::TrialConfig,
    ) -> Pending<'_, ConnectionTestResponse> {
        Box::pin(async move {
            self.record_call(format!("test {connector:?} {config:?}"));
            let (name, worker_id, outcome) = (connector.clone(), "w:1".into(), connect_rest_model::CheckOutcome::Ok);
            result_for(&connector, ConnectionTestResponse { name, worker_id, outcome, checks: Vec::new() })
        })
    }

    fn trial(
        &self,
        connector: String,
        trial: connect_node::service::Trial,
    ) -> Pending<'_, connect_rest_model::TrialResponse> {
        Box::pin(async move {
            self.record_call(format!("trial {connector:?} {trial:?}"));
            result_for(&connector, connect_rest_model::TrialResponse::default())
        })
    }

    fn validate(&self, plugin: String, config: RawConfig) -> Pending<'_, ConfigInfos> {
        Box::pin(async move {
            self.record_call(format!("validate {plugin:?} {config:?}"));
            result_for(&plugin, validation_result())
        })
    }

    fn plugin_definition(&self, plugin: String, version: Option<String>) -> Pending<'_, Vec<ConfigKey>> {
        Box::pin(async move {
            self.record_call(format!("definition {plugin:?} {version:?}"));
            result_for(&plugin, vec![setting()])
        })
    }

    fn records(&self) -> Option<&dyn connect_node::service::RecordsApi> {
        Some(self)
    }

    fn migrations(&self) -> Option<&dyn connect_node::service::MigrationApi> {
        Some(self)
    }

    fn loggers(&self) -> Pending<'_, BTreeMap<String, LoggerInfo>> {
        Box::pin(async move { Ok([("a.B".to_owned(), logger(Some(7))), ("root".to_owned(), logger(None))].into()) })
    }

    fn logger(&self, name: String) -> Pending<'_, LoggerInfo> {
        Box::pin(async move { result_for(&name, logger(None)) })
    }

    fn set_logger_level(&self, name: String, level: String) -> Pending<'_, Vec<String>> {
        Box::pin(async move {
            self.record_call(format!("level {name:?} {level}"));
            result_for(&name, vec![name.clone()])
        })
    }

    fn set_cluster_logger_level(&self, name: String, level: String) -> Pending<'_, ()> {
        Box::pin(async move {
            self.record_call(format!("level everywhere {name:?} {level}"));
            result_for(&name, ())
        })
    }
}

/// Returns one connector with the requested details.
fn expanded(with_info: bool, with_status: bool) -> BTreeMap<String, ExpandedConnector> {
    let info = with_info.then(|| info("a", BTreeMap::new()));
    let status = with_status.then(|| status("a"));
    [("a".to_owned(), ExpandedConnector { info, status, change: None, target_state: Some("RUNNING".into()) })].into()
}

fn logger(last_modified: Option<u64>) -> LoggerInfo {
    LoggerInfo { level: "WARN".into(), last_modified }
}

fn empty_array() -> Box<RawValue> {
    RawValue::from_string("[]".into()).unwrap()
}

/// Returns `value`, unless `name` is one of the special names that produce an error.
fn result_for<T>(name: &str, value: T) -> HerderResult<T> {
    let text = || format!("about {name}");
    match name {
        "none" => Err(HerderError::NotFound(text())),
        "bad" => Err(HerderError::BadRequest(text())),
        "forbidden" => Err(HerderError::Forbidden(text())),
        "taken" => Err(HerderError::Conflict(text())),
        "changed" => Err(HerderError::PreconditionFailed(text())),
        "busy" => Err(HerderError::Busy),
        "starting" => Err(HerderError::Unavailable(text())),
        "late" => Err(HerderError::Timeout),
        "broken" => Err(HerderError::Internal(text())),
        "crash" => Err(HerderError::Lost),
        _ => Ok(value),
    }
}

fn info(name: &str, config: BTreeMap<String, Option<String>>) -> ConnectorInfo {
    ConnectorInfo {
        name: name.to_owned(),
        config: config.into_iter().filter_map(|(key, value)| Some((key, value?))).collect(),
        tasks: vec![],
        connector_type: ConnectorType::Source,
        version: CONFIG_VERSION,
    }
}

/// Formats a precondition, or returns an empty string if there is none.
fn format_precondition(precondition: &Precondition) -> String {
    match precondition {
        Precondition { present: None, absent: false } => String::new(),
        Precondition { present, absent } => format!(" if {present:?} {absent}"),
    }
}

fn cluster(with_units: bool) -> ClusterView {
    let worker_id = "w:1".to_owned();
    let holder = HolderView { worker_id: Some(worker_id.clone()), incarnation: 3 };
    let unit = UnitView {
        name: "status-task-a-0".into(),
        owner: Some(worker_id.clone()),
        holder: Some(holder),
        state: Some("RUNNING".into()),
        waiting: None,
        restart: None,
        stall: None,
    };
    ClusterView {
        worker: WorkerView {
            worker_id: worker_id.clone(),
            incarnation: None,
            lease_age_ms: Some(5),
            config_position: 9,
            zombie_threads: 1,
            zombies: vec![ZombieView { connector: "a".into(), task: Some(0), phase: "put".into(), since_ms: 7 }],
        },
        members: vec![MemberView {
            worker_id,
            incarnation: 3,
            state: "joined".into(),
            settled: true,
            load: 1,
            version: "1".into(),
            heard: Some(true),
            leased: Some(false),
            rest_url: "http://w:1/".into(),
        }],
        units: with_units.then(|| vec![unit]),
        next: with_units.then(|| "status-task-a-0".into()),
    }
}

fn setting() -> ConfigKey {
    ConfigKey::new("limit", Type::Int, Importance::High, "The end.").default_value(7).dependents(&["x"]).group(
        "G",
        1,
        Width::Short,
        "Limit",
    )
}

fn validation_result() -> ConfigInfos {
    let value = ConfigValue { errors: vec!["limit: no".into()], ..ConfigValue::new("limit") };
    let unknown = ConfigInfo { definition: None, value: ConfigValue { visible: false, ..ConfigValue::new("y") } };
    let configs = vec![ConfigInfo { definition: Some(setting()), value }, unknown];
    ConfigInfos { name: "C".into(), error_count: 1, groups: vec!["G".into()], configs, warnings: vec![] }
}

fn offsets() -> ConnectorOffsets {
    let raw = |text: &str| RawValue::from_string(text.to_owned()).unwrap();
    let offset = ConnectorOffset { partition: raw(r#"{"filename":"f"}"#), offset: raw(r#"{"position":1.0E10}"#) };
    ConnectorOffsets { offsets: vec![offset] }
}

fn state(state: &str, trace: Option<&str>) -> UnitStatus {
    let version = Some("1".to_owned());
    UnitStatus {
        state: state.into(),
        worker_id: "x:1".into(),
        version,
        trace: trace.map(str::to_owned),
        restart: None,
        stall: None,
        skipped: None,
        runtime: None,
        waiting: None,
        stale: None,
    }
}

fn status(name: &str) -> ConnectorStatus {
    ConnectorStatus {
        name: name.to_owned(),
        connector: state("RUNNING", None),
        tasks: vec![TaskStatus { id: 0, state: state("FAILED", Some("it broke")) }],
        connector_type: ConnectorType::Sink,
    }
}
