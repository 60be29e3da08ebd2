//! Provides the fixture for sink tests. It runs a sink task runner on the in-memory backend, with a scripted task that
//! records its calls.
//!
//! "Packed" records are still serialized, for a task that converts them itself.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use connect_api::sink::Offsets;
use connect_api::testing::sink_records;
use connect_api::{
    ConnectError, Props, SinkRecord, SinkTask, SinkTaskContext, SourceOffset, SourcePartition, TopicPartition,
};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::control::{CommitSignal, Control, Directive};
use crate::convert::{Converters, SinkConverter};
use crate::delivery::Delivery;
use crate::errors::{DeadLetterQueue, DeadLetterSettings, ErrorHandling, ErrorSettings};
use crate::failure::Failure;
use crate::lag::{LagMonitor, MonitoredSink};
use crate::phase_cell::PhaseCell;
use crate::remote_chain::{Chain, RemoteChain};
use crate::replay::Replay;
use crate::sink::group::commit_marker;
use crate::sink::{GroupSharing, OffsetReset, PackedPut, PutOutcome, PutTolerance, SinkSettings, SinkTaskRunner};
use crate::task_partitions::{PartitionSelector, TopicSubscription};
use crate::test_converters;
use crate::topic_tracker::TopicTracker;
use crate::transform_chain::TransformChain;
use connect_backend::memory::{self, Faults, Hooks};
use connect_backend::{
    Backend, BackendError, BlockAllocator, ClientSettings, ConsumerRecord, Isolation, NewTopic, OffsetAndMetadata,
    PackedRecords, ProducerRecord, ReadBatch, StartOffset,
};
use connect_metrics::{Metrics, TaskKind, TaskMetrics, TaskRegistration, TaskState};
use connect_storage::offset_store::{ConnectorOffsets, OffsetEntry, OffsetError, OffsetStore};

/// The timeout for test conditions. Time is paused, so a long timeout costs nothing.
const TIMEOUT: Duration = Duration::from_secs(600);
pub const GROUP: &str = "connect-rig";

/// Shorthand for a topic partition.
pub fn at(topic: &str, partition: i32) -> TopicPartition {
    TopicPartition::new(topic, partition)
}

/// Builds offsets from (topic, partition, offset).
pub fn offsets(list: &[(&str, i32, i64)]) -> Offsets {
    list.iter().map(|(topic, partition, offset)| (at(topic, *partition), *offset)).collect()
}

pub fn retriable() -> BackendError {
    BackendError::Retriable("no answer".into())
}

/// The rewinds that the task requests in its next `start`, `open` and non-empty `put`.
#[derive(Default)]
pub struct Rewinds {
    pub start: Offsets,
    pub open: Offsets,
    pub put: Offsets,
}

/// The scripted behaviour of the task and the calls that it has received.
#[derive(Default)]
pub struct TaskScript {
    pub rewinds: Rewinds,
    /// Partitions that the next non-empty `put` pauses.
    pub put_pauses: Vec<TopicPartition>,
    /// Partitions that the next `put` resumes, even if it is empty.
    pub put_resumes: Vec<TopicPartition>,
    /// The duration of the next non-empty `put`.
    pub next_put_duration: Option<Duration>,
    /// The duration of each non-empty `put` for which `next_put_duration` is not set.
    pub put_duration: Option<Duration>,
    /// How long each `put` busy-waits, in wall-clock time.
    pub put_cpu_time: Duration,
    /// Results of the next non-empty `put` calls.
    pub put_results: VecDeque<Result<(), ConnectError>>,
    /// Offsets of records that make `put` fail permanently.
    pub bad_offsets: BTreeSet<i64>,
    /// If set, `pre_commit` rounds the offsets that it returns down to a multiple of this number.
    pub durable_every: Option<i64>,
    /// The offset of a record that `put` reports and whose dead letter it then waits for.
    pub awaited_in_put: Option<i64>,
    /// Offsets of records that the task reports as bad, either in the `put` that receives them or in the following
    /// `pre_commit`.
    pub reported_in_put: Vec<i64>,
    pub reported_in_pre_commit: Vec<i64>,
    /// The rows that `put` reports, each as the offset of its block and its index there.
    pub reported_rows: Vec<(i64, usize)>,
    /// Whether `pre_commit` waits for the dead letters.
    pub awaits_dead_letters: bool,
    /// Whether the next `put` reports the `reported_in_pre_commit` records, unless `pre_commit` has already done so.
    pub reports_late: bool,
    /// Whether the `reported_in_pre_commit` records are reported by `close` instead of `pre_commit`.
    pub reports_in_close: bool,
    to_report: Vec<SinkRecord>,
    /// The delay before the next `put`, which failing and empty `put` calls request through the context.
    pub requested_delay: Option<Duration>,
    pub pre_commit_results: VecDeque<Result<(), ConnectError>>,
    /// The duration of the next `pre_commit`.
    pub next_pre_commit_duration: Option<Duration>,
    /// Overrides the offsets that the next `pre_commit` returns.
    pub allowed: Option<Offsets>,
    pub close_results: VecDeque<Result<(), ConnectError>>,
    pub stop_hangs: bool,
    /// A log of calls, such as `open t-0`, `close t-0` and `flush t-0=3`.
    pub events: Vec<String>,
    /// The records of successful `put` calls, in order.
    pub put_records: Vec<(TopicPartition, i64)>,
    /// Records buffered in the task, which a replacement task does not inherit.
    in_memory: Vec<(TopicPartition, i64)>,
    /// Records before the offsets that `pre_commit` has returned.
    pub durable: BTreeSet<(TopicPartition, i64)>,
    /// The number of non-empty `put` calls.
    pub put_calls: usize,
    /// The number of packed `put` calls that were directly followed by the next one, without returning to the runner.
    pub back_to_back_puts: usize,
    /// The times of empty `put` calls.
    pub empty_puts: Vec<Instant>,
    /// The context of the latest task instance.
    pub context: SinkTaskContext,
    /// Shared by every packed block, so its reference count shows how many blocks exist.
    pub blocks: Arc<[u8; 0]>,
}

impl TaskScript {
    /// Returns the offsets put for one partition, in order.
    pub fn offsets_of(&self, topic: &str, partition: i32) -> Vec<i64> {
        let partition = at(topic, partition);
        self.put_records.iter().filter(|(from, _)| *from == partition).map(|(_, offset)| *offset).collect()
    }

    pub fn saw(&self, event: &str) -> bool {
        self.events.iter().any(|seen| seen == event)
    }

    /// Returns whether the next `put` makes a request through the context.
    fn has_put_requests(&self) -> bool {
        !(self.put_pauses.is_empty() && self.put_resumes.is_empty() && self.rewinds.put.is_empty())
    }

    fn make_durable(&mut self, allowed: &Offsets) {
        let is_durable = |(from, offset): &(TopicPartition, i64)| allowed.get(from).is_some_and(|next| offset < next);
        let (durable, remaining) = std::mem::take(&mut self.in_memory).into_iter().partition::<Vec<_>, _>(is_durable);
        self.durable.extend(durable);
        self.in_memory = remaining;
    }
}

/// Unpacks packed records and passes them to the scripted task.
struct UnpackingPut(Arc<Mutex<TaskScript>>);

impl BlockAllocator for UnpackingPut {
    fn block(&self, _: usize, _: &mut dyn FnMut(&mut [u8])) -> Bytes {
        let block: Arc<[u8]> = self.0.lock().unwrap().blocks.clone();
        Bytes::from_owner(block)
    }
}

#[async_trait]
impl PackedPut for UnpackingPut {
    async fn put(&self, records: &[PackedRecords], following: &[Vec<PackedRecords>]) -> PutOutcome {
        let unpacked = |run: &PackedRecords| sink_records(&run.partition, *run.offsets.start(), vec!["v"; run.count]);
        let context = self.0.lock().unwrap().context.clone();
        let mut task = ScriptedTask { script: self.0.clone(), context, has_failed: false };
        // A real process never responds synchronously.
        tokio::task::yield_now().await;
        let (started_at, mut runs, mut passed) = (Instant::now(), records, 0);
        loop {
            let has_requests = task.script().has_put_requests();
            let last = task.put(&runs.iter().flat_map(unpacked).collect::<Vec<_>>()).await;
            match following.get(passed) {
                Some(next) if last.is_ok() && !has_requests && started_at.elapsed().is_zero() => runs = next,
                _ => return PutOutcome { succeeded: passed, last },
            }
            passed += 1;
            task.script().back_to_back_puts += 1;
        }
    }
}

struct ScriptedTask {
    script: Arc<Mutex<TaskScript>>,
    context: SinkTaskContext,
    has_failed: bool,
}

impl ScriptedTask {
    fn report(&self, record: &SinkRecord) -> connect_api::Result<()> {
        let reporter =
            self.context.errant_record_reporter().expect("the connector has a dead letter queue or logs errors");
        reporter.report(record, ConnectError::data("it is not wanted"))
    }

    fn report_rows(&self, records: &[SinkRecord]) -> connect_api::Result<()> {
        let rows = self.script().reported_rows.clone();

        for (offset, index) in rows {
            let Some(sink) = records.iter().find(|record| record.original_offset == offset) else { continue };
            let block = crate::BlockRows::of_polled(&sink.record).expect("the record is a block")?;

            let mut record = block.event(index)?;
            let value = connect_api::SchemaAndValue::new(None, connect_api::Value::text("of the task"));
            record.headers.push(connect_api::Header { key: "note".into(), value });

            self.report(&SinkRecord { record, ..sink.clone() })?;
        }
        Ok(())
    }

    fn script(&self) -> MutexGuard<'_, TaskScript> {
        self.script.lock().unwrap()
    }
}

#[async_trait]
impl SinkTask for ScriptedTask {
    async fn initialize(&mut self, context: SinkTaskContext) -> connect_api::Result<()> {
        self.script().context = context.clone();
        self.context = context;
        Ok(())
    }

    async fn start(&mut self, _props: Props) -> connect_api::Result<()> {
        self.script().in_memory.clear();
        self.context.offset(std::mem::take(&mut self.script().rewinds.start));
        Ok(())
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> connect_api::Result<()> {
        let mut script = self.script();
        script.events.extend(partitions.iter().map(|partition| format!("open {partition}")));
        self.context.offset(std::mem::take(&mut script.rewinds.open));
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> connect_api::Result<()> {
        self.report_rows(records)?;
        let duration = {
            let mut script = self.script();
            if records.is_empty() { None } else { script.next_put_duration.take().or(script.put_duration) }
        };
        if let Some(duration) = duration {
            sleep(duration).await;
        }
        let (started_at, cpu_time) = (std::time::Instant::now(), self.script().put_cpu_time);
        while started_at.elapsed() < cpu_time {
            std::hint::spin_loop();
        }
        let awaited = self.script().awaited_in_put;
        if let Some(record) = records.iter().find(|record| Some(record.original_offset) == awaited) {
            let reporter = self.context.errant_record_reporter().expect("the connector has a queue");
            reporter.report(record, ConnectError::data("it is not wanted"))?;
            reporter.hurry();
            assert_eq!(reporter.stored(0).await, Some(1));
        }
        let mut script = self.script();
        self.context.resume(&std::mem::take(&mut script.put_resumes));
        if records.is_empty() {
            script.empty_puts.push(Instant::now());
            if let Some(timeout) = script.requested_delay {
                self.context.timeout(timeout);
            }
            return Ok(());
        }
        if script.reports_late {
            std::mem::take(&mut script.to_report).iter().try_for_each(|record| self.report(record))?;
        }
        for record in records {
            if script.reported_in_put.contains(&record.original_offset) {
                self.report(record)?;
            }
        }
        let should_report = |record: &&SinkRecord| script.reported_in_pre_commit.contains(&record.original_offset);
        let to_report = records.iter().filter(should_report).cloned().collect();
        script.to_report = to_report;
        self.context.pause(&std::mem::take(&mut script.put_pauses));
        script.put_calls += 1;
        assert!(!self.has_failed, "a failed task must not receive records");
        if records.iter().any(|record| script.bad_offsets.contains(&record.original_offset)) {
            drop(script);
            self.has_failed = true;
            return Err(ConnectError::data("one of them is bad"));
        }
        self.context.offset(std::mem::take(&mut script.rewinds.put));
        if let Some(Err(error)) = script.put_results.pop_front() {
            if let Some(timeout) = script.requested_delay {
                self.context.timeout(timeout);
            }
            return Err(error);
        }
        let positions: Vec<_> =
            records.iter().map(|record| (record.original.clone(), record.original_offset)).collect();
        script.in_memory.extend_from_slice(&positions);
        script.put_records.extend(positions);
        Ok(())
    }

    async fn pre_commit(&mut self, offsets: &Offsets) -> connect_api::Result<Offsets> {
        let defers_to_close = self.script().reports_in_close;
        let to_report = if defers_to_close { Vec::new() } else { std::mem::take(&mut self.script().to_report) };
        let reporter = self.context.errant_record_reporter().filter(|_| self.script().awaits_dead_letters);
        to_report.iter().try_for_each(|record| self.report(record))?;
        if let (Some(reporter), count @ 1..) = (reporter, to_report.len() as u64) {
            reporter.hurry();
            assert_eq!(reporter.stored(count - 1).await, Some(count));
        }
        let duration = {
            let mut script = self.script();
            script.events.extend(offsets.iter().map(|(partition, offset)| format!("flush {partition}={offset}")));
            script.next_pre_commit_duration.take()
        };
        if let Some(duration) = duration {
            sleep(duration).await;
        }
        let mut script = self.script();
        let mut allowed = script.allowed.take().unwrap_or_else(|| offsets.clone());
        if let Some(every) = script.durable_every {
            allowed.values_mut().for_each(|offset| *offset -= *offset % every);
        }
        script.pre_commit_results.pop_front().unwrap_or(Ok(()))?;
        script.make_durable(&allowed);
        Ok(allowed)
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> connect_api::Result<()> {
        let mut script = self.script();
        if script.reports_in_close {
            std::mem::take(&mut script.to_report).iter().try_for_each(|record| self.report(record))?;
        }
        script.events.extend(partitions.iter().map(|partition| format!("close {partition}")));
        script.close_results.pop_front().unwrap_or(Ok(()))
    }

    async fn stop(&mut self) -> connect_api::Result<()> {
        assert_eq!(Arc::strong_count(&self.script().blocks), 1, "packed records outlived their task");
        let hangs = {
            let mut script = self.script();
            script.events.push("stop".into());
            script.stop_hangs
        };
        if hangs { std::future::pending().await } else { Ok(()) }
    }
}

/// An in-memory stand-in for the offsets topic, which holds the offset backups.
#[derive(Default)]
struct MemoryOffsetStore(Mutex<Vec<(SourcePartition, SourceOffset)>>);

#[async_trait]
impl OffsetStore for MemoryOffsetStore {
    async fn write(&self, _: &str, entries: &[OffsetEntry], _: Duration) -> Result<(), OffsetError> {
        let mut backups = self.0.lock().unwrap();
        for (partition, offset) in entries {
            backups.retain(|(known, _)| known != partition);
            backups.extend(offset.clone().map(|offset| (partition.clone(), offset)));
        }
        Ok(())
    }

    async fn read(&self, _: &str, partitions: &[SourcePartition]) -> Result<Vec<Option<SourceOffset>>, OffsetError> {
        let backups = self.0.lock().unwrap();
        let find = |partition| backups.iter().find(|(known, _)| known == partition).map(|(_, offset)| offset.clone());
        Ok(partitions.iter().map(find).collect())
    }

    async fn all(&self, _: &str) -> Result<Vec<(SourcePartition, SourceOffset)>, OffsetError> {
        Ok(self.0.lock().unwrap().clone())
    }
}

/// A sink task runner and its environment.
pub struct SinkFixture {
    pub backend: Arc<dyn Backend>,
    pub faults: Faults,
    pub hooks: Hooks,
    pub script: Arc<Mutex<TaskScript>>,
    pub commit_signal: Arc<CommitSignal>,
    pub phase: Arc<PhaseCell>,
    /// A chain of converters and transformations in another process, used instead of the stub converters.
    pub chain: Option<Box<dyn RemoteChain>>,
    pub converters: Option<Converters>,
    pub client_hooks: crate::hooks::SinkHooks,
    /// Whether the task converts its own records and accepts them packed.
    pub uses_packed_put: bool,
    /// Whether a commit in progress is given up when the lease ends.
    pub commits_end_with_lease: bool,
    pub task_commits_offsets: bool,
    pub is_group_member: bool,
    pub errors: ErrorSettings,
    pub queue: Option<DeadLetterSettings>,
    /// How many consecutive records that make `put` fail may be skipped.
    pub put_tolerance: Option<u32>,
    pub max_poll_records: usize,
    pub reads_blocks: bool,
    pub rate_limit: connect_backoff::RateLimit,
    /// Where to start in partitions without a committed offset.
    pub reset: OffsetReset,
    /// The name of another sink that commits to the same group.
    pub other_sink: Arc<Mutex<Option<String>>>,
    replay: Option<Arc<Replay>>,
    /// For how long the next run reads one record at a time.
    pub isolation: Option<Duration>,
    directive: watch::Sender<Directive>,
    /// Whether the worker has a lease.
    pub leased: Arc<AtomicBool>,
    topics: Vec<String>,
    backups: Arc<MemoryOffsetStore>,
    metrics: Metrics,
    /// Keeps the task's metrics registered.
    registration: Option<TaskRegistration>,
    lag: Option<Arc<LagMonitor>>,
    runner: Option<JoinHandle<Result<(), Failure>>>,
}

impl SinkFixture {
    /// Creates a separate cluster for a sink of these topics, which need not exist.
    pub fn new(topics: &[&str]) -> SinkFixture {
        static NEXT_CLUSTER_ID: AtomicUsize = AtomicUsize::new(0);
        let name = format!("sink-rig-{}", NEXT_CLUSTER_ID.fetch_add(1, Ordering::Relaxed));
        SinkFixture {
            backend: memory::open(&name),
            faults: memory::faults(&name),
            hooks: memory::hooks(&name),
            script: Arc::default(),
            commit_signal: Arc::default(),
            phase: Arc::default(),
            chain: None,
            converters: None,
            client_hooks: Default::default(),
            uses_packed_put: false,
            commits_end_with_lease: false,
            task_commits_offsets: false,
            is_group_member: false,
            errors: ErrorSettings::default(),
            queue: None,
            put_tolerance: None,
            max_poll_records: 500,
            reads_blocks: false,
            rate_limit: Default::default(),
            reset: OffsetReset::Earliest,
            other_sink: Arc::default(),
            replay: None,
            isolation: None,
            directive: watch::channel(Directive::Run).0,
            leased: Arc::new(AtomicBool::new(true)),
            topics: topics.iter().map(ToString::to_string).collect(),
            backups: Arc::default(),
            metrics: Metrics::new(),
            registration: None,
            lag: None,
            runner: None,
        }
    }

    pub fn script(&self) -> MutexGuard<'_, TaskScript> {
        self.script.lock().unwrap()
    }

    pub async fn create_topic(&self, name: &str, partitions: i32) {
        let topic = NewTopic { name: name.into(), partitions, replication_factor: 1, config: Default::default() };
        self.backend.admin().create_topic(&topic).await.unwrap();
    }

    pub async fn delete_topic(&self, topic: &str) {
        self.backend.admin().delete_topic(topic).await.unwrap();
    }

    pub fn write(&self, topic: &str, partition: i32, count: usize) {
        self.write_values(topic, partition, &vec!["v"; count]);
    }

    pub fn write_values(&self, topic: &str, partition: i32, values: &[&'static str]) {
        let writer = self.backend.writer(&ClientSettings::new(), usize::MAX).unwrap();
        let record = |value: &&'static str| ProducerRecord {
            partition: Some(partition),
            ..ProducerRecord::keyed(topic.to_owned(), vec![0], Some(Bytes::from_static(value.as_bytes())))
        };
        assert_eq!(writer.send(&values.iter().map(record).collect::<Vec<_>>()).unwrap(), values.len());
    }

    /// Writes one record for each age, in minutes.
    pub fn write_aged(&self, topic: &str, partition: i32, ages: &[u64]) {
        let writer = self.backend.writer(&ClientSettings::new(), usize::MAX).unwrap();
        let record = |minutes: &u64| ProducerRecord {
            partition: Some(partition),
            timestamp: OffsetReset::ByDuration(Duration::from_secs(minutes * 60)).timestamp(),
            ..ProducerRecord::keyed(topic.to_owned(), vec![0], Some(Bytes::from_static(b"v")))
        };
        assert_eq!(writer.send(&ages.iter().map(record).collect::<Vec<_>>()).unwrap(), ages.len());
    }

    /// Returns the records in the first partition of a topic.
    pub async fn records(&self, topic: &str) -> Vec<ConsumerRecord> {
        let mut reader = self.backend.reader(&ClientSettings::new(), Isolation::ReadUncommitted).unwrap();
        reader.assign(&[(at(topic, 0), StartOffset::Beginning)]).unwrap();
        let mut batch = ReadBatch::default();
        reader.read(&mut batch, 1000, Duration::ZERO).await.unwrap();
        batch.records
    }

    /// Configures a dead letter queue with this name.
    pub fn enable_dead_letter_queue(&mut self, topic: &'static str) {
        self.queue = Some(DeadLetterSettings {
            topic: topic.into(),
            replication_factor: 1,
            context_headers_enabled: true,
            connector: "rig".into(),
            task: 0,
            redact: |_, text| text.to_owned(),
        });
    }

    /// From the next start, makes the sink replay this queue up to `end` instead of reading its topics.
    pub fn replay(&mut self, queue: &str, end: i64) -> Arc<Replay> {
        let ends = offsets(&[(queue, 0, end)]);
        let replay = Arc::new(Replay::new(queue.into(), "rig".into(), GROUP.into(), None, ends));
        (self.topics, self.replay) = (vec![queue.to_owned()], Some(replay.clone()));
        replay
    }

    fn error_handling(&self, metrics: Arc<TaskMetrics>) -> ErrorHandling {
        let queue = self.queue.clone().map(|settings| {
            let (writers, readers) = (self.backend.clone(), self.backend.clone());
            let make_writer = Box::new(move || writers.writer(&ClientSettings::new(), usize::MAX));
            let make_reader = Box::new(move || readers.reader(&ClientSettings::new(), Isolation::ReadUncommitted));
            let delivery = Delivery::for_dead_letters(make_writer).unwrap();
            Box::new(DeadLetterQueue::new(settings, self.backend.admin(), delivery, make_reader))
        });
        let (settings, replay) = (self.errors.clone(), self.replay.clone());
        let isolation = self.isolation.map(|duration| Box::new(crate::BadRecordIsolation::new(duration)));
        ErrorHandling { settings, queue, replay, isolation, ..ErrorHandling::disabled(metrics) }
    }

    /// Returns the end offset of a partition.
    pub async fn end_offset(&self, topic: &str, partition: i32) -> i64 {
        let reader = self.backend.reader(&ClientSettings::new(), Isolation::ReadUncommitted).unwrap();
        reader.end_offsets(&[at(topic, partition)], TIMEOUT).await.unwrap()[0]
    }

    pub async fn committed(&self, topic: &str, partition: i32) -> Option<i64> {
        self.backend.committed_offsets().committed(GROUP, &[at(topic, partition)]).await.unwrap()[0]
    }

    /// Changes the group's offset externally. `None` deletes it.
    pub async fn set_offset(&self, topic: &str, partition: i32, offset: Option<i64>) {
        let (group, partition) = (self.backend.committed_offsets(), at(topic, partition));
        let set = match offset {
            Some(offset) => group.commit(GROUP, &[(partition, offset)]).await,
            None => group.delete(GROUP, &[partition]).await,
        };
        set.unwrap();
    }

    /// Simulates a late commit from a previous run of the task.
    pub async fn commit_as_previous_run(&self, topic: &str, partition: i32, offset: i64) {
        self.set_offset_with_marker(topic, partition, offset, offset).await;
    }

    /// Sets the group's offset while keeping the commit metadata of the offset `marked_offset`.
    pub async fn set_offset_with_marker(&self, topic: &str, partition: i32, offset: i64, marked_offset: i64) {
        let set = [(at(topic, partition), OffsetAndMetadata::new(offset, commit_marker(GROUP, marked_offset)))];
        self.backend.committed_offsets().commit_with_metadata(GROUP, &set).await.unwrap();
    }

    /// Starts the runner. May be called again after the previous runner has ended.
    pub fn start(&mut self) {
        self.directive = watch::channel(Directive::Run).0;
        let leased = self.leased.clone();
        let control = Control::new(
            self.directive.subscribe(),
            self.phase.clone(),
            Box::new(move || if leased.load(Ordering::SeqCst) { Duration::MAX } else { Duration::ZERO }),
            Box::new(|_| ()),
        );
        let converters = self.converters.take().unwrap_or_else(test_converters::converters);
        let local = || SinkConverter::new(TransformChain::default(), converters).into();
        let converter =
            if self.uses_packed_put { Chain::InTask } else { self.chain.take().map_or_else(local, Chain::Remote) };
        let topics = self.topics.clone();
        let registration = self.metrics.register_task("rig", 0, TaskKind::Sink);
        let metrics = registration.metrics();
        self.registration = Some(registration);
        let selection = Arc::new(PartitionSelector::new(TopicSubscription::Listed(topics), 0, 1));
        let (group, reset) = (GROUP.to_owned(), self.reset);
        let monitor = self.lag.get_or_insert_with(|| LagMonitor::new(&self.metrics));
        let reader = (Arc::default(), Isolation::ReadCommitted);
        monitor.add(MonitoredSink {
            metrics: Arc::downgrade(&metrics),
            selection: selection.clone(),
            group,
            reset,
            reader,
            clients: connect_storage::sink_positions::GroupClients::of(&self.backend),
        });
        let other_sink = self.other_sink.clone();
        let script = self.script.clone();
        let make = move || -> Box<dyn SinkTask> {
            Box::new(ScriptedTask { script: script.clone(), context: SinkTaskContext::default(), has_failed: false })
        };

        let mut offset_backups = ConnectorOffsets::new(self.backups.clone(), "rig");
        if self.commits_end_with_lease {
            let leased = self.leased.clone();
            let lease_left = move || if leased.load(Ordering::SeqCst) { Duration::MAX } else { Duration::ZERO };

            offset_backups = offset_backups.with_lease(lease_left);
        }

        let runner = SinkTaskRunner {
            task: make(),
            packed_put: self.uses_packed_put.then(|| Arc::new(UnpackingPut(self.script.clone())) as _),
            props: Props::new(),
            converter,
            topics: TopicTracker::disabled(),
            hooks: std::mem::take(&mut self.client_hooks),
            reader: self.backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap(),
            time_reader: self.backend.reader(&ClientSettings::new(), Isolation::ReadUncommitted).ok(),
            committed: self.backend.committed_offsets(),
            sharing: GroupSharing::new(move || other_sink.lock().unwrap().clone()),
            offset_backups: Arc::new(offset_backups),
            admin: self.backend.admin(),
            selection,
            settings: SinkSettings {
                group: GROUP.into(),
                reset: self.reset,
                max_poll_records: self.max_poll_records,
                reads_blocks: self.reads_blocks,
                rate_limit: self.rate_limit,
                refresh_interval: Duration::from_secs(30),
                commit_interval: Duration::from_secs(60),
                commit_timeout: Duration::from_secs(5),
                task_commits_offsets: self.task_commits_offsets,
                is_group_member: self.is_group_member,
            },
            errors: self.error_handling(metrics.clone()),
            put_tolerance: self.put_tolerance.map(|max_consecutive_skips| PutTolerance {
                create_task: Box::new(move || Ok(make())),
                max_consecutive_skips,
            }),
            commit: self.commit_signal.clone(),
            control,
            metrics,
        };
        self.runner = Some(tokio::spawn(runner.run()));
    }

    pub fn task_metrics(&self) -> &TaskMetrics {
        self.registration.as_ref().expect("the runner was not started")
    }

    /// Returns the lag series of the task's partitions.
    pub fn lags(&self) -> Vec<String> {
        self.series("sink_task_records_lag")
    }

    /// Waits for the refresh interval and returns the scraped lag of each partition, with the task in this state.
    pub async fn scraped_lags(&self, state: TaskState) -> Vec<u64> {
        self.registration.as_ref().expect("the runner was not started").set_state(state);
        self.advance(Duration::from_secs(10)).await;
        self.metrics.refresh().await;
        self.lags().iter().map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect()
    }

    /// Returns the series of this metric. `name` excludes the `kafka_connect_` prefix.
    pub fn series(&self, name: &str) -> Vec<String> {
        let (text, name) = (self.metrics.render().unwrap(), format!("kafka_connect_{name}{{"));
        text.lines().filter(|line| line.starts_with(&name)).map(str::to_owned).collect()
    }

    /// Grants or expires the lease.
    pub fn set_lease(&self, has_lease: bool) {
        self.leased.store(has_lease, Ordering::SeqCst);
        // Wake the runner, as a healthy worker does when its lease changes.
        self.directive.send_modify(|_| ());
    }

    /// Expires the lease without notifying the runner, as happens when the worker's control plane hangs.
    pub fn expire_lease_silently(&self) {
        self.leased.store(false, Ordering::SeqCst);
    }

    pub fn set_directive(&self, directive: Directive) {
        self.directive.send_replace(directive);
    }

    pub async fn wait_until(&self, what: &str, condition: impl Fn(&TaskScript) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !condition(&self.script()) {
            if let Some(runner) = &self.runner {
                assert!(
                    !runner.is_finished(),
                    "the runner ended while waiting until {what}; events: {:?}",
                    self.script().events
                );
            }
            assert!(Instant::now() < deadline, "timed out waiting until {what}; events: {:?}", self.script().events);
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Requests commits until the group has this offset.
    pub async fn commit_until(&self, topic: &str, partition: i32, offset: i64) {
        let deadline = Instant::now() + TIMEOUT;
        while self.committed(topic, partition).await != Some(offset) {
            assert!(Instant::now() < deadline, "{topic}-{partition} was never committed at {offset}");
            self.commit_signal.raise();
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Advances the paused clock.
    pub async fn advance(&self, time: Duration) {
        sleep(time).await;
    }

    /// Waits for the runner to end and returns its result.
    pub async fn join(&mut self) -> Result<(), Failure> {
        let runner = self.runner.take().expect("the runner was not started");
        timeout(TIMEOUT, runner).await.expect("the runner did not end").unwrap()
    }

    /// Stops the runner and returns how long that took.
    pub async fn stop(&mut self) -> Duration {
        let started_at = Instant::now();
        self.set_directive(Directive::Stop { deadline: started_at + Duration::from_secs(2), commit: true });
        self.join().await.unwrap();
        started_at.elapsed()
    }
}
