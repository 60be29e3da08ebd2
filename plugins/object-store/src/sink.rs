//! Implements the sink task, which writes each record to a file exactly once.
//!
//! * `open_files` holds the files that are being written, and ends them by the clock and under memory pressure.
//! * `partition` tracks one Kafka partition, and `batch` holds its open files. `resume` checks where its records start,
//!   with the help of `java_files`.
//! * `upload` uploads a file invisibly. `committer` then commits it to the `commit_log` and publishes it.
//! * `memory` is the budget that the tasks of a worker share, and `client` retries requests.
//! * `monitor` reports the unpublished records to the task's health.

mod background;
mod batch;
pub(crate) mod client;
mod commit_log;
mod committer;
mod java_files;
mod memory;
mod monitor;
mod offset_changes;
mod open_files;
mod partition;
mod resume;
mod rotation;
#[cfg(test)]
mod tests;
mod upload;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use connect_api::sink::Offsets;
use connect_api::{ConnectError, ErrorKind, Props, Result, SinkRecord, SinkTask, SinkTaskContext, TopicPartition};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use self::background::BackgroundTask;
use self::batch::FileRules;
use self::client::StoreClient;
use self::commit_log::{ColumnDecision, LogPaths};
use self::committer::{Committer, CommitterStatus, SharedListing, StopReason};
use self::java_files::Search;
pub use self::memory::set_memory_limit;
use self::memory::{MemoryAccount, MemoryBudget};
pub use self::offset_changes::alter_offsets;
use self::open_files::{OpenFiles, Rejections};
use self::partition::PartitionWriter;
use self::resume::{Seen, Start};
use self::upload::Uploader;
use crate::settings::SinkSettings;
use crate::store::Store;

/// How long a callback waits for the store. Two of these fit into the default timeout of a graceful shutdown.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// How long the task waits for files that must be published now. A replay fails if they are not published when its last
/// `pre_commit` returns, and the worker allows at least a minute for that and the commit before it.
const PUBLISH_WAIT_MAX: Duration = Duration::from_secs(25);

/// How often the task accepts a batch while slow uploads fill its memory, so that the worker does not take it for
/// stalled.
const TRICKLE_INTERVAL: Duration = Duration::from_secs(5);

/// The interval of empty `put` calls, in which the task reports the errors of its background work.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// The sink task of every connector class.
pub struct ObjectStoreSinkTask {
    parse: fn(&Props) -> Result<SinkSettings>,
    context: SinkTaskContext,
    running: Option<RunningSink>,
}

impl ObjectStoreSinkTask {
    /// Creates a task for the class whose settings `parse` reads.
    pub fn new(parse: fn(&Props) -> Result<SinkSettings>) -> Self {
        ObjectStoreSinkTask { parse, context: SinkTaskContext::default(), running: None }
    }

    fn running(&mut self) -> Result<&mut RunningSink> {
        self.running.as_mut().ok_or_else(|| ConnectError::fatal("the task has not been started"))
    }
}

#[async_trait]
impl SinkTask for ObjectStoreSinkTask {
    async fn initialize(&mut self, context: SinkTaskContext) -> Result<()> {
        self.context = context;
        Ok(())
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        let settings = (self.parse)(&props)?;
        let (store, context) = (settings.store.open()?, self.context.clone());
        self.running = Some(RunningSink::new(settings, store, &props, context, &MemoryBudget::of_worker()));
        Ok(())
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.running()?.open(partitions);
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        self.running()?.put(records).await
    }

    async fn pre_commit(&mut self, offsets: &Offsets) -> Result<Offsets> {
        Ok(self.running()?.pre_commit(offsets).await)
    }

    async fn publish_buffered(&mut self) -> Result<()> {
        self.running()?.publish_buffered().await
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.running()?.close(partitions).await;
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        self.running = None;
        Ok(())
    }
}

/// A started task. Its own errors are configuration errors, because `errors.put.tolerance` skips records after others.
struct RunningSink {
    context: SinkTaskContext,
    client: Arc<StoreClient>,
    memory: Arc<MemoryAccount>,
    log_directory: String,
    dead_letter_topic: Option<String>,
    has_java_version: bool,
    columns: Option<Arc<ColumnDecision>>,
    files: Arc<Mutex<OpenFiles>>,
    any_stopped: Arc<AtomicBool>,
    timer: BackgroundTask<()>,
    _monitor: BackgroundTask<()>,
    /// When `put` last accepted a batch.
    accepted_at: Instant,
    /// The number of calls to `put`.
    calls: u64,
}

/// The lookups of a topic's files, which the partitions that are opened together share.
#[derive(Clone)]
struct TopicFiles {
    listing: SharedListing,
    search: Option<Search>,
}

impl RunningSink {
    fn new(
        settings: SinkSettings,
        store: Arc<dyn Store>,
        props: &Props,
        context: SinkTaskContext,
        budget: &Arc<MemoryBudget>,
    ) -> Self {
        let SinkSettings { log_directory, layout, encoder, rotation, columns, part_size, retry_backoff, .. } = settings;
        let has_column_choice = columns.needs_decision();
        let rules =
            FileRules { layout, encoder, rotation, columns, part_size: part_size.max(store.min_part_size()).max(1) };
        let setting = |name: &str| props.get(name).map(|value| value.trim());
        let tolerates = setting("errors.tolerance").is_some_and(|value| value.eq_ignore_ascii_case("all"));
        let rejections = Rejections { reporter: context.errant_record_reporter(), tolerates, reported: 0, dropped: 0 };
        let memory = budget.open_account();
        let files = Arc::new(Mutex::new(OpenFiles::new(rules, rejections, memory.clone())));
        let client = StoreClient::new(store, retry_backoff, context.health().clone());
        let monitor = monitor::run(files.clone(), client.clone(), context.health().clone(), settings.check_interval);
        RunningSink {
            _monitor: BackgroundTask::spawn(monitor),
            has_java_version: settings.has_java_version,
            columns: has_column_choice.then(|| ColumnDecision::new(client.clone(), log_directory.clone())),
            accepted_at: Instant::now(),
            calls: 0,
            context,
            client,
            memory,
            log_directory,
            dead_letter_topic: setting("errors.deadletterqueue.topic.name").map(str::to_owned),
            timer: BackgroundTask::spawn(open_files::run_timer(files.clone())),
            files,
            any_stopped: Arc::default(),
        }
    }

    fn open(&self, partitions: &[TopicPartition]) {
        let (mut files, mut topics) = (self.files.lock(), BTreeMap::<&str, TopicFiles>::new());
        for partition in partitions {
            let topic = topics.entry(&partition.topic).or_insert_with(|| self.topic_files(&partition.topic, &files));
            let writer = self.start_writer(partition, &files, topic.clone());
            files.partitions.insert(partition.clone(), writer);
        }

        // The call to `pre_commit` reveals where the worker starts reading, even if no record arrives.
        self.context.request_commit();
        self.context.timeout(IDLE_INTERVAL);
    }

    fn topic_files(&self, topic: &str, files: &OpenFiles) -> TopicFiles {
        let search = || java_files::search(self.client.clone(), files.rules.layout.clone(), topic.to_owned());

        TopicFiles { listing: SharedListing::default(), search: self.has_java_version.then(search) }
    }

    fn start_writer(&self, partition: &TopicPartition, files: &OpenFiles, topic: TopicFiles) -> PartitionWriter {
        let (client, paths) = (self.client.clone(), LogPaths::new(&self.log_directory, partition));
        let committer = Committer {
            partition: partition.clone(),
            topic_id: self.context.topic_id(&partition.topic).map(|id| format!("{id:032x}")),
            client: client.clone(),
            paths: paths.clone(),
            layout: files.rules.layout.clone(),
            reporter: files.rejections.reporter.clone(),
            status: watch::Sender::default(),
            any_stopped: self.any_stopped.clone(),
            recovered_schemas: files.recovered_schemas.clone(),
            is_replay: self.dead_letter_topic.as_deref() == Some(&partition.topic),
            columns: self.columns.clone(),
            java_files: topic.search,
        };
        let uploader = Uploader { client, paths, memory: self.memory.clone() };
        PartitionWriter::start(committer, topic.listing, uploader)
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        self.context.timeout(IDLE_INTERVAL);
        self.calls += 1;
        let is_ready = records.is_empty() || timeout(WAIT_MAX, self.wait_until_ready(records)).await.is_ok();
        self.check_background_work()?;
        // The task's status shows only the errors of `put`, and a quiet topic may never fill the memory.
        if let Some(error) = self.client.outage() {
            return Err(ConnectError::retriable(format!("waiting for {}: {error}", self.client.store.url(""))));
        }
        if !is_ready && !self.may_trickle() {
            self.context.timeout(Duration::ZERO);
            return Err(self.waiting_error());
        }
        self.check_starts(records)?;
        self.accepted_at = Instant::now();
        let newly_reported = {
            let mut files = self.files.lock();
            let before = files.rejections.reported;
            if let Err(error) = files.write(records) {
                // A rejected record leaves the files intact. Ending them lets the user skip just that record. If they
                // cannot be encoded, their offsets stay uncommitted.
                if error.kind() != ErrorKind::Config {
                    _ = files.finish_batches(|_| true);
                }
                files.failure = Some(error.message().to_owned());
                return Err(error);
            }
            let Rejections { reporter, reported, .. } = &files.rejections;
            reporter.clone().filter(|_| *reported > before).map(|reporter| (reporter, *reported))
        };
        // The committers wait for these records to be durable, which would otherwise take until the next offset commit.
        if let Some((reporter, reported)) = newly_reported {
            reporter.hurry();
            _ = timeout(WAIT_MAX, reporter.stored(reported - 1)).await;
        }
        Ok(())
    }

    /// Seeks back in the partitions whose records may not continue their commit logs. Returns a retriable error if the
    /// records must not be written yet.
    fn check_starts(&self, records: &[SinkRecord]) -> Result<()> {
        let (mut files, mut held_back) = (self.files.lock(), None);
        let check = |partition: &TopicPartition, writer: &mut PartitionWriter, seen| -> Result<()> {
            if let Some(offset) = writer.check_start(seen, self.calls)? {
                self.context.offset([(partition.clone(), offset)].into());
                self.context.timeout(Duration::ZERO);
            }
            Ok(())
        };

        for run in records.chunk_by(|a, b| a.original == b.original) {
            let SinkRecord { original, original_offset, .. } = &run[0];
            let Some(writer) = files.partitions.get_mut(original) else { continue };

            check(original, writer, Seen::Record(*original_offset))?;
            held_back = held_back.or(writer.start_state().unchecked().map(|_| original));
        }

        for (partition, writer) in &mut files.partitions {
            check(partition, writer, Seen::Nothing)?;

            // Only `pre_commit` shows where a seek has led if no record follows.
            if records.is_empty() && matches!(writer.start_state(), Start::Rewound { .. } | Start::Returning { .. }) {
                self.context.request_commit();
            }
        }

        held_back.map_or(Ok(()), |partition| {
            let message = format!("the commit log of {partition} ends before its first record; checking the gap");
            Err(ConnectError::retriable(message))
        })
    }

    /// Returns whether to accept a batch although the memory for uploads is full, because they are slow but not stuck.
    fn may_trickle(&self) -> bool {
        let is_recovered = |writer: &PartitionWriter| writer.status().borrow().recovered.is_some();

        self.accepted_at.elapsed() >= TRICKLE_INTERVAL
            && self.client.is_responding()
            && self.memory.may_overdraw()
            && self.files.lock().partitions.values().all(is_recovered)
    }

    /// Waits until the commit logs of the records are recovered and the uploads have caught up.
    async fn wait_until_ready(&self, records: &[SinkRecord]) {
        let runs = records.chunk_by(|a, b| a.original == b.original);
        let partitions: Vec<_> = runs.map(|run| &run[0].original).collect();

        if self.wait_for_recovery(partitions.into_iter()).await {
            self.memory.wait_for_capacity().await;
        }
    }

    /// Returns `false` if a committer has stopped instead.
    async fn wait_for_recovery(&self, partitions: impl Iterator<Item = &TopicPartition>) -> bool {
        let is_done = |status: &CommitterStatus| status.recovered.is_some() || status.stopped.is_some();
        let recovering: Vec<_> = {
            let files = self.files.lock();
            let statuses = partitions.filter_map(|partition| Some(files.partitions.get(partition)?.status()));
            statuses.filter(|status| status.borrow().recovered.is_none()).cloned().collect()
        };
        for mut status in recovering {
            if status.wait_for(is_done).await.is_ok_and(|status| status.stopped.is_some()) {
                self.any_stopped.store(true, Ordering::Release);
                return false;
            }
        }
        true
    }

    /// Returns the error of the timer or of a committer, and restarts the partitions that must be read again.
    fn check_background_work(&self) -> Result<()> {
        let mut files = self.files.lock();
        if let Some(failure) = &files.failure {
            return Err(ConnectError::config(failure));
        }
        if self.timer.is_finished() {
            return Err(ConnectError::config("the timer that ends files panicked; see the worker's log"));
        }
        if !self.any_stopped.swap(false, Ordering::Acquire) {
            return Ok(());
        }
        let mut restarts = Vec::new();
        for (partition, writer) in &files.partitions {
            match &writer.status().borrow().stopped {
                Some(StopReason::Failed(reason)) => {
                    self.any_stopped.store(true, Ordering::Release);
                    return Err(ConnectError::config(format!("cannot write {partition}: {reason}")));
                }
                Some(StopReason::Rejected(error)) => {
                    self.any_stopped.store(true, Ordering::Release);

                    let message = format!("cannot write {partition}: {error}");
                    return Err(error.add_remedy_to(ConnectError::config(message)));
                }
                // The worker calls `put` only while it may run the task, so the other task is the one that must stop.
                Some(StopReason::Fenced) => {
                    let message = format!("another task has claimed the commit log of {partition}; claiming it again");
                    restarts.push((partition.clone(), message));
                }
                Some(StopReason::Undone) => {
                    let message =
                        format!("the store has discarded an upload of {partition}; reading its records again");
                    restarts.push((partition.clone(), message));
                }
                None => {}
            }
        }
        let Some(error) = restarts.first().map(|(_, message)| ConnectError::retriable(message)) else { return Ok(()) };
        for (partition, _) in restarts {
            let mut writer = self.start_writer(&partition, &files, self.topic_files(&partition.topic, &files));
            if let Some(offset) = writer.take_over(&files.partitions[&partition]) {
                self.context.offset([(partition.clone(), offset)].into());
            }
            files.partitions.insert(partition, writer);
        }
        files.recount();
        Err(error)
    }

    /// Returns the offsets below which all records are in published files.
    async fn pre_commit(&mut self, offsets: &Offsets) -> Offsets {
        let deadline = Instant::now() + WAIT_MAX;
        // The worker may not call this again for a partition that it has just positioned at its end.
        _ = timeout_at(deadline, self.wait_for_recovery(offsets.keys())).await;
        let is_replay = {
            let mut files = self.files.lock();
            let ends_all = files.rules.rotation.on_offset_commit;
            files.finish_batches_or_fail(|writer| ends_all || writer.is_replay);
            self.check_positions(&mut files, offsets);
            files.partitions.values().any(|writer| writer.is_replay)
        };
        // This keeps the consumer group level with the files at a shutdown, for a Java sink that may take over.
        self.wait_for_finished_batches(if is_replay { PUBLISH_WAIT_MAX } else { deadline - Instant::now() }).await;
        let mut files = self.files.lock();
        let durable = |(partition, &offset): (&TopicPartition, &i64)| {
            Some((partition.clone(), files.partitions.get_mut(partition)?.durable_offset(offset)))
        };
        offsets.iter().filter_map(durable).collect()
    }

    fn check_positions(&self, files: &mut OpenFiles, positions: &Offsets) {
        // The files of a batch may be lost, so no later offset may be committed.
        if files.failure.is_some() {
            return;
        }

        let seek = |(partition, position): (&TopicPartition, &i64)| {
            let writer = files.partitions.get_mut(partition)?;
            writer
                .check_position(*position, self.calls, files.rejections.reported)
                .map(|offset| (partition.clone(), offset))
        };
        self.context.offset(positions.iter().filter_map(seek).collect());
    }

    /// Ends all open files, and waits until they are published.
    async fn publish_buffered(&mut self) -> Result<()> {
        self.files.lock().finish_batches_or_fail(|_| true);

        self.wait_for_finished_batches(PUBLISH_WAIT_MAX).await;

        if self.files.lock().partitions.values().all(|writer| writer.first_unpublished().is_none()) {
            return Ok(());
        }

        self.check_background_work()?;
        Err(self.waiting_error())
    }

    async fn wait_for_finished_batches(&self, limit: Duration) {
        let in_flight: Vec<_> = {
            let files = self.files.lock();
            files.partitions.values().map(|writer| (writer.status().clone(), writer.finished_offset())).collect()
        };

        let published = async {
            for (mut status, finished) in in_flight {
                _ = status.wait_for(|status| status.published >= finished || status.stopped.is_some()).await;
            }
        };
        _ = timeout(limit, published).await;
    }

    fn waiting_error(&self) -> ConnectError {
        let cause = self.client.last_error().map(|error| format!(": {error}")).unwrap_or_default();

        ConnectError::retriable(format!("waiting for {}{cause}", self.client.store.url("")))
    }

    /// Drops the open files, whose records the next owner reads again.
    async fn close(&mut self, partitions: &[TopicPartition]) {
        let committers: Vec<_> = {
            let mut files = self.files.lock();
            let closed = partitions.iter().filter_map(|partition| files.partitions.remove(partition));
            let committers = closed.map(PartitionWriter::close).collect();
            files.recount();
            committers
        };
        // The next owner completes whatever is left.
        _ = timeout(WAIT_MAX, join_all(committers)).await;
    }
}
