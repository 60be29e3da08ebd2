//! Collects the worker's metrics, which are served at `GET /metrics` in the Prometheus text format.
//!
//! Metric names follow Kafka Connect's JMX names as JMX exporters translate them: attribute `source-record-write-total`
//! in group `source-task-metrics` becomes `kafka_connect_source_task_source_record_write_total`. Kafka's rates and
//! percentages are exposed only as their underlying counters, because Prometheus computes rates itself. An attribute
//! that starts with `total`, such as `total-retries`, is also exposed under a second name that ends in `total`.
//!
//! Each task updates its own atomics ([`TaskMetrics`]), so there is no lock or label lookup per record. Labels are
//! attached at scrape time. A task's series exist until its [`TaskRegistration`] is dropped.

use std::collections::{BTreeMap, btree_map};
use std::ops::Deref;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use connect_api::{HealthReporter, TopicPartition};
use parking_lot::{Mutex, MutexGuard};
use prometheus::core::{Collector, Desc};
use prometheus::proto::{LabelPair, MetricFamily, MetricType};
use prometheus::{Registry, TextEncoder};

mod active;
mod connectors;
mod copy_progress;
mod cpu;
mod durations;
mod errors;
mod flushes;
mod lags;
mod latencies;
mod plugins;
mod process;
mod record_age;
mod rejections;
mod reports;
mod restarts;
mod samples;
mod scrape;
mod series;
mod steps;
mod strimzi;
mod transactions;

pub use connectors::ConnectorLabels;
pub use copy_progress::{CopyProgress, DurableOffsets, SentThrough};
pub use cpu::{CpuRegistration, JvmLocator, JvmThread, ProgramLocator, UnitCpu, WorkerCpu};
pub use flushes::IncompleteFlush;
pub use lags::TaskLag;
pub use process::worker_memory_bytes;
pub use record_age::OldestRecord;
pub use rejections::RejectedRecords;
pub use reports::{ReporterRegistration, ReporterRole};
pub use restarts::FailedUnitCounts;
pub use scrape::{ClientCounts, ReportedConnector, Scrape};
pub use steps::{Step, StepCounters, StepCounts};

use active::ActiveRecords;
use connectors::{CONNECTOR_SERIES, Connectors};
use cpu::CpuLedger;
use durations::RecentDurations;
use errors::{ErrorsByTask, RecordErrors};
use lags::Lags;
use latencies::Latencies;
use plugins::PluginMetricSources;
use record_age::Clocks;
use rejections::Rejections;
use reports::ConnectorReporters;
use restarts::Restarts;
use samples::{family, integer_sample, label, sample};
use series::{
    AUTOMATIC_RESTARTS, COMPUTED_SERIES, CONNECTOR_TASKS, ComputedSeries, GOSSIP_DATAGRAMS, OPEN_BREAKERS, RECORDS_LAG,
    RESTARTS_WAITING, TASK_COUNTS, TASK_SERIES, TASK_STALL, TASK_STATUS, TaskSeries, WORKER_SERIES, WorkerSeries,
};
use transactions::TransactionSizes;

/// All metrics of a worker. Clones share their values.
#[derive(Clone)]
pub struct Metrics {
    registry: Registry,
    shared: Arc<Shared>,
}

struct Shared {
    started_at: SystemTime,
    worker: WorkerMetrics,
    tasks: Mutex<Tasks>,
    gossip: Mutex<Option<Box<GossipCountsFn>>>,
    refresh: OnceLock<Box<RefreshFn>>,
    connectors: Connectors,
    reporters: ConnectorReporters,
    restarts: Restarts,
    errors: ErrorsByTask,
    cpu: CpuLedger,
}

/// Connector name and task number.
type TaskKey = (String, u32);

type Tasks = BTreeMap<TaskKey, Arc<TaskMetrics>>;

/// The kind of a task, which determines the names of its metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskKind {
    /// Writes to Kafka.
    Source,
    /// Reads from Kafka.
    Sink,
    /// The task failed because it could not be instantiated.
    Uninstantiated,
}

/// The current state of a task, exposed in lower case as the `state` or `status` label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum TaskState {
    /// Not started yet.
    Unassigned,
    /// Processing records.
    Running,
    /// Paused by an operator.
    Paused,
    /// Waiting for the worker to regain its lease, the time-limited permission to run tasks. Kafka Connect has no such
    /// state.
    Suspended,
    /// Stopped by an error.
    Failed,
    /// Being restarted.
    Restarting,
}

impl TaskState {
    const ALL: [TaskState; 6] = [
        TaskState::Unassigned,
        TaskState::Running,
        TaskState::Paused,
        TaskState::Suspended,
        TaskState::Failed,
        TaskState::Restarting,
    ];

    fn label(self) -> &'static str {
        match self {
            TaskState::Unassigned => "unassigned",
            TaskState::Running => "running",
            TaskState::Paused => "paused",
            TaskState::Suspended => "suspended",
            TaskState::Failed => "failed",
            TaskState::Restarting => "restarting",
        }
    }
}

/// Metrics of one task. The counters are updated without locks, and updates to different counters are not ordered.
#[derive(Debug)]
pub struct TaskMetrics {
    kind: TaskKind,
    state: AtomicU8,
    /// Records that a source polled, or that a sink consumed from Kafka.
    records_read: AtomicU64,
    /// Serialized key and value bytes that a sink consumed. Not available for a source.
    bytes_read: AtomicU64,
    /// Records that Kafka acknowledged (source), or that `put` accepted (sink).
    records_written: AtomicU64,
    /// Records that `put` accepted, but that the task reported as bad.
    records_reported: AtomicU64,
    /// Serialized key and value bytes that Kafka acknowledged (source only).
    bytes_written: AtomicU64,
    active: ActiveRecords,
    /// Durations of `poll` (source) or `put` (sink) calls.
    batch_durations: RecentDurations,
    offset_commits_succeeded: AtomicU64,
    /// Offset commits that failed or timed out.
    offset_commits_failed: AtomicU64,
    /// Duration of the last offset commit, successful or not.
    offset_commit_last_ms: AtomicU64,
    /// Durations of successful offset commits.
    offset_commit_durations: RecentDurations,
    errors: Arc<RecordErrors>,
    /// Whether this run of the task has failed. It ensures that the failure is counted once, even if the state is set
    /// repeatedly.
    has_failed: AtomicBool,
    lags: Lags,
    incomplete_flush: Mutex<Option<Box<IncompleteFlush>>>,
    rejections: Rejections,
    started_at: Instant,
    /// Shared with the connector's other tasks on this worker.
    latencies: Arc<Latencies>,
    steps: OnceLock<Arc<StepCounters>>,
    transactions: TransactionSizes,
    plugin_metrics: PluginMetricSources,
    health: HealthReporter,
    pub copy: CopyProgress,
    /// The reason and start time of the current stall, if the task is making no progress.
    stall: Mutex<Option<(&'static str, Instant)>>,
}

impl TaskMetrics {
    fn new(kind: TaskKind, errors: Arc<RecordErrors>, latencies: Arc<Latencies>) -> Self {
        TaskMetrics {
            kind,
            state: AtomicU8::new(TaskState::Unassigned as u8),
            records_read: AtomicU64::new(0),
            bytes_read: AtomicU64::new(0),
            records_written: AtomicU64::new(0),
            records_reported: AtomicU64::new(0),
            bytes_written: AtomicU64::new(0),
            active: ActiveRecords::default(),
            batch_durations: RecentDurations::default(),
            offset_commits_succeeded: AtomicU64::new(0),
            offset_commits_failed: AtomicU64::new(0),
            offset_commit_last_ms: AtomicU64::new(0),
            offset_commit_durations: RecentDurations::default(),
            errors,
            has_failed: AtomicBool::new(false),
            lags: Lags::default(),
            incomplete_flush: Mutex::default(),
            rejections: Rejections::default(),
            started_at: Instant::now(),
            latencies,
            steps: OnceLock::new(),
            transactions: TransactionSizes::default(),
            plugin_metrics: PluginMetricSources::default(),
            health: HealthReporter::default(),
            copy: CopyProgress::default(),
            stall: Mutex::default(),
        }
    }

    /// Counts a batch that was read. `bytes` is 0 for a source.
    pub fn count_read(&self, records: u64, bytes: u64) {
        self.records_read.fetch_add(records, Relaxed);
        self.bytes_read.fetch_add(bytes, Relaxed);
    }

    /// Counts a batch that was acknowledged (source) or put (sink). `bytes` is 0 for a sink.
    pub fn count_written(&self, records: u64, bytes: u64) {
        self.records_written.fetch_add(records, Relaxed);
        self.bytes_written.fetch_add(bytes, Relaxed);
    }

    /// Returns the records that a source has polled or a sink has consumed since the task started.
    pub fn records_read(&self) -> u64 {
        self.records_read.load(Relaxed)
    }

    /// Returns the records that Kafka has acknowledged (source) or `put` has accepted (sink) since the task started.
    pub fn records_written(&self) -> u64 {
        self.records_written.load(Relaxed)
    }

    /// Counts records that are also counted as written, but that the sink task has reported as bad.
    pub fn count_reported(&self, records: u64) {
        self.records_reported.fetch_add(records, Relaxed);
    }

    /// Returns the records that Kafka or the sink's target has accepted since the task started.
    pub fn records_accepted(&self) -> u64 {
        self.records_written().saturating_sub(self.records_reported.load(Relaxed))
    }

    /// Returns the kind of the task.
    pub fn kind(&self) -> TaskKind {
        self.kind
    }

    /// Records the duration of a `poll` (source) or `put` (sink) call.
    pub fn record_batch_duration(&self, duration: Duration) {
        self.batch_durations.add(duration, Instant::now());
        self.latencies.batches.observe(duration);
    }

    /// Records the duration of a `put` without records. It is omitted from the histogram, where the empty calls of an
    /// idle sink would hide the others.
    pub fn record_empty_put_duration(&self, duration: Duration) {
        self.batch_durations.add(duration, Instant::now());
    }

    /// Sets how many of the records read so far are active: not yet passed to the producer (source), or not yet
    /// covered by a commit (sink). The metric adds the records read later, and a source's records in flight.
    pub fn set_active_records(&self, records: u64) {
        self.active.set(records, self.records_read.load(Relaxed));
    }

    /// Sets the function, called on each scrape, that counts the records that a source's producer has accepted but
    /// Kafka has not acknowledged.
    pub fn set_in_flight_counter(&self, count: impl Fn() -> u64 + Send + Sync + 'static) {
        self.active.set_in_flight_counter(count);
    }

    fn active(&self) -> u64 {
        // The records of a failed task will be read again, so none are active.
        if self.state() == TaskState::Failed { 0 } else { self.active.get(self.records_read.load(Relaxed)) }
    }

    /// Records the size of a transaction that a source committed.
    pub fn record_transaction_size(&self, records: u64) {
        self.transactions.add(records);
    }

    /// Records the outcome and duration of an offset commit.
    pub fn record_offset_commit(&self, success: bool, duration: Duration) {
        let counter = if success { &self.offset_commits_succeeded } else { &self.offset_commits_failed };
        counter.fetch_add(1, Relaxed);
        self.offset_commit_last_ms.store(millis(duration), Relaxed);
        if success {
            self.offset_commit_durations.add(duration, Instant::now());
            self.latencies.commits.observe(duration);
        }
    }

    /// Sets the reason and start time of the current stall, or clears it.
    pub fn set_stall(&self, stall: Option<(&'static str, Instant)>) {
        *self.stall.lock() = stall;
    }

    fn stall(&self) -> Option<(&'static str, Instant)> {
        let stall = *self.stall.lock();
        // A paused task is never reported as stalled, even while its worker has no lease.
        stall.filter(|_| self.state() != TaskState::Paused)
    }

    /// Records the position of a sink, and the end offset returned by its last fetch with the time of that fetch.
    pub fn set_position(&self, partition: &TopicPartition, position: i64, end: Option<(i64, Instant)>) {
        self.lags.set_position(partition, position, end);
    }

    /// Records the end offset of a fetch whose records are not written yet, so that they count as lag meanwhile.
    pub fn raise_end(&self, partition: &TopicPartition, end: Option<(i64, Instant)>) {
        self.lags.raise_end(partition, end);
    }

    /// Removes the position of a partition that the sink no longer reads.
    pub fn forget_position(&self, partition: &TopicPartition) {
        self.lags.forget(partition);
    }

    /// Returns the partitions that the sink reads, or `None` if it is not running. In that case its lag is measured
    /// from its committed offsets.
    pub fn consumed_partitions(&self) -> Option<Vec<TopicPartition>> {
        self.is_running().then(|| self.lags.positions().into_iter().map(|(partition, _)| partition).collect())
    }

    /// Returns the offsets that a sink would commit if it stopped now. A failed task commits nothing.
    pub fn positions(&self) -> Vec<(TopicPartition, i64)> {
        if self.state() == TaskState::Failed { Vec::new() } else { self.lags.positions() }
    }

    /// Updates the lag with offsets from the brokers. `resume_at` is where a task that is not running would resume. An
    /// end offset is `None` if the partition's leader did not respond. Its lag is then omitted rather than outdated.
    pub fn refresh_lag(&self, ends: &[(TopicPartition, Option<i64>)], resume_at: &[(TopicPartition, i64)]) {
        self.lags.refresh(self.is_running(), ends, resume_at, Instant::now());
    }

    /// Returns the first unwritten offset of each partition that has to be read to find the age of its oldest record.
    pub fn undated_records(&self) -> Vec<(TopicPartition, i64)> {
        self.lags.undated(self.is_running(), Instant::now())
    }

    /// Reports the result of reading from an offset that [`TaskMetrics::undated_records`] returned.
    pub fn set_oldest_record(&self, partition: &TopicPartition, oldest: OldestRecord) {
        self.lags.set_oldest(partition, oldest);
    }

    /// Returns what [`TaskMetrics::set_oldest_record`] has last reported.
    pub fn oldest_record(&self, partition: &TopicPartition) -> Option<OldestRecord> {
        self.lags.oldest(partition)
    }

    /// Returns the lag of a sink, or `None` if it is not known for any partition. Call [`Metrics::refresh`] first. A
    /// source has a lag only if its plugin reports one.
    pub fn lag(&self) -> Option<TaskLag> {
        match self.kind {
            TaskKind::Sink => self.lags.total(self.is_running(), Clocks::now()),
            TaskKind::Source => self.reported_lag(),
            TaskKind::Uninstantiated => None,
        }
    }

    fn is_running(&self) -> bool {
        self.state() == TaskState::Running
    }

    /// Returns whether the plugin's own metrics are current. A task that is not reading does not update them.
    fn has_current_plugin_metrics(&self) -> bool {
        match self.state() {
            TaskState::Paused | TaskState::Suspended | TaskState::Failed => false,
            TaskState::Unassigned | TaskState::Running | TaskState::Restarting => true,
        }
    }

    /// Sets the state of the task. The first transition to `Failed` is counted as an error.
    pub fn set_state(&self, state: TaskState) {
        self.state.store(state as u8, Relaxed);
        if state == TaskState::Failed && !self.has_failed.swap(true, Relaxed) {
            self.errors.count_permanent_failure();
        }
    }

    fn state(&self) -> TaskState {
        let state = self.state.load(Relaxed);
        TaskState::ALL.into_iter().find(|known| *known as u8 == state).unwrap_or(TaskState::Unassigned)
    }
}

/// Counts the starts of connectors or tasks.
#[derive(Debug, Default)]
pub struct StartCounters {
    /// All attempts.
    pub attempts: AtomicU64,
    /// Attempts that failed during startup.
    pub failures: AtomicU64,
    /// Attempts that were restarts, whether requested or automatic.
    pub restarts: AtomicU64,
}

/// Worker-level metrics.
#[derive(Debug)]
pub struct WorkerMetrics {
    /// The number of connectors running on this worker.
    pub connectors: AtomicU64,
    pub connector_starts: StartCounters,
    pub task_starts: StartCounters,
    /// Whether the worker is without a lease and its tasks are suspended.
    pub suspended: AtomicBool,
    /// Threads that are still blocked in plugin code after the worker gave up waiting for them.
    pub zombie_threads: AtomicU64,
    /// REST requests that the worker has not started processing. Updated on each scrape.
    pub herder_queue_length: AtomicU64,
    created_at: Instant,
    /// Milliseconds from `created_at` to the last lease renewal, plus one. 0 means that it was never renewed.
    lease_renewed_ms: AtomicU64,
}

impl WorkerMetrics {
    fn new() -> Self {
        WorkerMetrics {
            connectors: AtomicU64::new(0),
            connector_starts: StartCounters::default(),
            task_starts: StartCounters::default(),
            suspended: AtomicBool::new(false),
            zombie_threads: AtomicU64::new(0),
            herder_queue_length: AtomicU64::new(0),
            created_at: Instant::now(),
            lease_renewed_ms: AtomicU64::new(0),
        }
    }

    /// Records that the lease was just renewed. The lease age is computed at scrape time, so it keeps growing if the
    /// herder hangs.
    pub fn record_lease_renewal(&self) {
        self.lease_renewed_ms.store(millis(self.created_at.elapsed()) + 1, Relaxed);
    }

    /// Returns the milliseconds since the last renewal, or `None` before the first.
    fn lease_age_ms(&self, now: Instant) -> Option<u64> {
        let renewed = self.lease_renewed_ms.load(Relaxed).checked_sub(1)?;
        Some(millis(now.saturating_duration_since(self.created_at)).saturating_sub(renewed))
    }
}

/// Keeps a task's series registered until it is dropped.
pub struct TaskRegistration {
    key: TaskKey,
    metrics: Arc<TaskMetrics>,
    shared: Arc<Shared>,
}

impl TaskRegistration {
    /// Returns a shared handle to the task's metrics. Updating them after the registration is dropped is harmless.
    pub fn metrics(&self) -> Arc<TaskMetrics> {
        self.metrics.clone()
    }
}

impl Deref for TaskRegistration {
    type Target = TaskMetrics;

    fn deref(&self) -> &TaskMetrics {
        &self.metrics
    }
}

impl Drop for TaskRegistration {
    fn drop(&mut self) {
        let mut tasks = self.shared.tasks();
        // A restarted task may register before its predecessor is dropped.
        if tasks.get(&self.key).is_some_and(|current| Arc::ptr_eq(current, &self.metrics)) {
            tasks.remove(&self.key);
        }
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Metrics::new()
    }
}

impl Metrics {
    /// Creates metrics with all counters at 0 and no tasks.
    pub fn new() -> Self {
        let shared = Arc::new(Shared {
            started_at: SystemTime::now(),
            worker: WorkerMetrics::new(),
            tasks: Mutex::default(),
            gossip: Mutex::default(),
            refresh: OnceLock::new(),
            connectors: Connectors::default(),
            reporters: ConnectorReporters::default(),
            restarts: Restarts::default(),
            errors: ErrorsByTask::default(),
            cpu: CpuLedger::default(),
        });
        let registry = Registry::new();
        let collector = WorkerCollector { shared: shared.clone(), descriptions: descriptions() };
        registry.register(Box::new(collector)).expect("the registry is empty and the metric names are valid constants");
        Metrics { registry, shared }
    }

    /// Returns the worker-level metrics.
    pub fn worker(&self) -> &WorkerMetrics {
        &self.shared.worker
    }

    /// Sets the function that returns the gossip datagram counts by outcome.
    pub fn set_gossip_counter(&self, counts: impl Fn() -> Vec<(&'static str, u64)> + Send + Sync + 'static) {
        *self.shared.gossip.lock() = Some(Box::new(counts));
    }

    /// Sets the function that refreshes the metrics that require broker requests. Later calls are ignored.
    pub fn set_refresh_callback(&self, refresh: impl Fn() -> RefreshFuture + Send + Sync + 'static) {
        self.shared.refresh.get_or_init(|| Box::new(refresh));
    }

    /// Updates the values that are gathered on demand. Call it before [`Metrics::render`].
    pub async fn refresh(&self) {
        if let Some(refresh) = self.shared.refresh.get() {
            refresh().await;
        }
    }

    /// Registers the series of a task. If an earlier run is still registered, its series are replaced.
    pub fn register_task(&self, connector: &str, task: u32, kind: TaskKind) -> TaskRegistration {
        let key = (connector.to_owned(), task);
        let errors = self.shared.errors.for_task(&key);
        let mut tasks = self.shared.tasks();
        let latencies = tasks_of(&tasks, connector).next().map(|(_, other)| other.latencies.clone());
        let metrics = Arc::new(TaskMetrics::new(kind, errors, latencies.unwrap_or_default()));
        tasks.insert(key.clone(), metrics.clone());
        TaskRegistration { key, metrics, shared: self.shared.clone() }
    }

    /// Returns the connector name, task number and metrics of each task on this worker, in that order.
    pub fn tasks(&self) -> Vec<(String, u32, Arc<TaskMetrics>)> {
        self.shared
            .tasks()
            .iter()
            .map(|((connector, task), metrics)| (connector.clone(), *task, metrics.clone()))
            .collect()
    }

    /// Returns the number and metrics of each of a connector's tasks on this worker.
    pub fn tasks_of(&self, connector: &str) -> Vec<(u32, Arc<TaskMetrics>)> {
        tasks_of(&self.shared.tasks(), connector).map(|((_, task), metrics)| (*task, metrics.clone())).collect()
    }

    /// Publishes the state and plugin details of a connector that runs on this worker.
    pub fn set_connector(&self, connector: &str, labels: ConnectorLabels) {
        self.shared.connectors.set(connector, labels);
    }

    /// Removes the series of a connector that no longer runs on this worker.
    pub fn forget_connector(&self, connector: &str) {
        self.shared.connectors.forget(connector);
    }

    /// Returns the registry, so that additional collectors can be registered.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Renders all metrics in the Prometheus text format. Fails only if an additional collector returns invalid
    /// metrics.
    pub fn render(&self) -> prometheus::Result<String> {
        TextEncoder::new().encode_to_string(&self.registry.gather())
    }
}

impl Shared {
    /// Returns the gossip counts, which are empty if gossip is disabled.
    fn gossip(&self) -> Vec<(&'static str, u64)> {
        self.gossip.lock().as_ref().map(|counts| counts()).unwrap_or_default()
    }

    fn tasks(&self) -> MutexGuard<'_, Tasks> {
        self.tasks.lock()
    }
}

type RefreshFuture = Pin<Box<dyn Future<Output = ()> + Send>>;
type RefreshFn = dyn Fn() -> RefreshFuture + Send + Sync;

type GossipCountsFn = dyn Fn() -> Vec<(&'static str, u64)> + Send + Sync;

struct WorkerCollector {
    shared: Arc<Shared>,
    descriptions: Vec<Desc>,
}

impl Collector for WorkerCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.descriptions.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let tasks = self.shared.tasks().clone();
        let mut families = families(&self.shared.worker, &tasks, Instant::now());
        let gossip = self.shared.gossip().into_iter();
        let gossip =
            gossip.map(|(outcome, count)| integer_sample(MetricType::COUNTER, vec![label("outcome", outcome)], count));
        families.push(family(GOSSIP_DATAGRAMS.0, GOSSIP_DATAGRAMS.1, MetricType::COUNTER, gossip.collect()));
        families.extend(self.shared.connectors.families());
        families.extend(self.shared.restarts.families());
        families.extend(latencies::families(&tasks));
        families.extend(steps::families(&tasks));
        families.extend(plugins::families(&tasks));
        families.extend(reports::families(&tasks, &self.shared.reporters));
        families.push(self.shared.cpu.family());
        families
    }
}

fn descriptions() -> Vec<Desc> {
    let task = || vec!["connector".to_owned(), "task".to_owned()];
    let definitions = WORKER_SERIES
        .iter()
        .map(|series| (series.name, series.help, vec![]))
        .chain(TASK_SERIES.iter().map(|series| (series.name, series.help, task())))
        .chain(COMPUTED_SERIES.iter().map(|series| (series.name, series.help, task())))
        .chain(TASK_COUNTS.iter().map(|(name, help, _)| (*name, *help, vec!["connector".to_owned()])))
        .chain(CONNECTOR_SERIES.iter().map(|series| {
            let labels = vec!["connector".to_owned(), series.label.to_owned()];
            (series.name, series.help, labels)
        }))
        .chain([
            (GOSSIP_DATAGRAMS.0, GOSSIP_DATAGRAMS.1, vec!["outcome".to_owned()]),
            (CONNECTOR_TASKS.0, CONNECTOR_TASKS.1, vec!["connector".to_owned(), "state".to_owned()]),
            (TASK_STATUS.0, TASK_STATUS.1, [task(), vec!["status".to_owned()]].concat()),
            (TASK_STALL.0, TASK_STALL.1, [task(), vec!["cause".to_owned()]].concat()),
            (RECORDS_LAG.0, RECORDS_LAG.1, [task(), vec!["topic".to_owned(), "partition".to_owned()]].concat()),
            (AUTOMATIC_RESTARTS.0, AUTOMATIC_RESTARTS.1, vec!["connector".to_owned(), "phase".to_owned()]),
            (RESTARTS_WAITING.0, RESTARTS_WAITING.1, vec!["connector".to_owned()]),
            (OPEN_BREAKERS.0, OPEN_BREAKERS.1, vec!["connector".to_owned()]),
        ]);
    definitions
        .map(|(name, help, labels)| {
            Desc::new(name.to_owned(), help.to_owned(), labels, Default::default())
                .expect("metric names, descriptions and labels are valid constants")
        })
        .collect()
}

/// Builds the metric families from the current values. Has no side effects.
fn families(worker: &WorkerMetrics, tasks: &Tasks, now: Instant) -> Vec<MetricFamily> {
    let mut families = Vec::new();
    for WorkerSeries { name, help, kind, value } in WORKER_SERIES {
        let metrics = value(worker, tasks.len(), now).map(|value| integer_sample(*kind, vec![], value));
        families.push(family(name, help, *kind, metrics.into_iter().collect()));
    }
    for ComputedSeries { name, help, task_kind, value } in COMPUTED_SERIES {
        let matching = tasks.iter().filter(|(_, task)| task_kind.is_none_or(|task_kind| task_kind == task.kind));
        let values = matching.filter_map(|(key, task)| Some((key, value(task, now)?)));
        let metrics = values.map(|(key, value)| sample(MetricType::GAUGE, task_labels(key), value));
        families.push(family(name, help, MetricType::GAUGE, metrics.collect()));
    }
    for TaskSeries { name, help, kind, task_kind, value } in TASK_SERIES {
        let matching = tasks.iter().filter(|(_, task)| task_kind.is_none_or(|task_kind| task_kind == task.kind));
        let metrics = matching.map(|(key, task)| integer_sample(*kind, task_labels(key), value(task))).collect();
        families.push(family(name, help, *kind, metrics));
    }
    families.extend(task_counts(tasks));
    let statuses = tasks.iter().map(|(key, task)| {
        let labels = [task_labels(key), vec![label("status", task.state().label())]].concat();
        integer_sample(MetricType::GAUGE, labels, 1)
    });
    families.push(family(TASK_STATUS.0, TASK_STATUS.1, MetricType::GAUGE, statuses.collect()));
    let stalls = tasks.iter().filter_map(|(key, task)| {
        let (cause, since) = task.stall()?;
        let labels = [task_labels(key), vec![label("cause", cause)]].concat();
        Some(integer_sample(MetricType::GAUGE, labels, millis(now.saturating_duration_since(since))))
    });
    families.push(family(TASK_STALL.0, TASK_STALL.1, MetricType::GAUGE, stalls.collect()));
    let lags = tasks.iter().flat_map(|(key, task)| {
        let partition_lag = move |(TopicPartition { topic, partition }, records)| {
            let labels = vec![label("topic", &topic), label("partition", &partition.to_string())];
            integer_sample(MetricType::GAUGE, [task_labels(key), labels].concat(), records)
        };
        task.lags.list(task.is_running()).into_iter().map(partition_lag)
    });
    families.push(family(RECORDS_LAG.0, RECORDS_LAG.1, MetricType::GAUGE, lags.collect()));
    families
}

/// Counts each connector's tasks by state, both with a `state` label and under Kafka Connect's per-state metric names.
fn task_counts(tasks: &Tasks) -> Vec<MetricFamily> {
    let mut counts: BTreeMap<&str, BTreeMap<TaskState, u64>> = BTreeMap::new();
    for ((connector, _), task) in tasks {
        let states = counts.entry(connector).or_insert_with(|| BTreeMap::from(TaskState::ALL.map(|state| (state, 0))));
        *states.entry(task.state()).or_default() += 1;
    }
    let by_state = counts.iter().flat_map(|(connector, states)| {
        states.iter().map(move |(state, count)| {
            integer_sample(
                MetricType::GAUGE,
                vec![label("connector", connector), label("state", state.label())],
                *count,
            )
        })
    });
    let by_state = family(CONNECTOR_TASKS.0, CONNECTOR_TASKS.1, MetricType::GAUGE, by_state.collect());
    let per_state_families = TASK_COUNTS.iter().map(|(name, help, counted_states)| {
        let sums = counts.iter().map(|(connector, states)| {
            let sum: u64 = counted_states.iter().filter_map(|state| states.get(state)).sum();
            integer_sample(MetricType::GAUGE, vec![label("connector", connector)], sum)
        });
        family(name, help, MetricType::GAUGE, sums.collect())
    });
    std::iter::once(by_state).chain(per_state_families).collect()
}

fn tasks_of<'a>(tasks: &'a Tasks, connector: &str) -> btree_map::Range<'a, TaskKey, Arc<TaskMetrics>> {
    tasks.range((connector.to_owned(), 0)..=(connector.to_owned(), u32::MAX))
}

fn task_labels((connector, task): &TaskKey) -> Vec<LabelPair> {
    vec![label("connector", connector), label("task", &task.to_string())]
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;
