//! Implements the source connector's task, which reads its partitions and returns their records unchanged.
//!
//! A partition that cannot be copied is taken from the reader and *suspended*, and the others continue. Only a `repair`
//! gives partitions to the reader. If the task copies whole batches, the batch client replaces the reader, and
//! `batch_poll` handles its events.

mod batch_poll;
mod repair;

use std::sync::Arc;
use std::time::Duration;

use connect_api::{
    Acknowledgements, Condition, ConnectError, HealthReporter, PluginMetrics, Props, Result, SchemaBuilder, SchemaRef,
    SchemaType, SourceOffset, SourcePartition, SourceRecord, SourceTask, SourceTaskContext, TopicPartition,
    async_trait,
};
use connect_backend::{BackendError, ReadBatch, RecordReader, StartOffset};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::ASSIGNED_PARTITIONS;
use super::batches::{BatchSetup, Batches, report_path};
use super::gate::{Blame, Gate, Rejection};
use super::lookup::{Lookup, Presence};
use super::monitor::Monitor;
use super::partition::{Doubt, Partition};
use super::progress::SharedProgress;
use super::suspensions::{Cause, Suspensions};
use super::sync_writer::SyncWriter;
use super::target::{Target, Worker};
use crate::clients::{Client, Cluster, in_cluster};
use crate::definition;
use crate::link::CHECK_INTERVAL;
use crate::settings::{Settings, tolerates_errors};

/// The default of `max.poll.records`. A batch of this size stays in the CPU caches on its way to the producer.
const BATCH_RECORDS: usize = 1000;
/// The default with exactly-once delivery, where each batch costs a transaction.
const TRANSACTIONAL_BATCH_RECORDS: usize = 10_000;
/// The delay before the worker's producer is checked again.
const PRODUCER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const PRODUCER_CONDITION: &str = "producer";
/// The minimum time between two reports of the backlog by `poll`. The monitor reports it while the task is not polled.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(250);

/// What the worker provides for copying batches, or why it needs the records.
type BatchOffer = std::result::Result<BatchSetup, String>;

#[derive(Default)]
pub struct MirrorSourceTask {
    context: Option<SourceTaskContext>,
    /// `None` if the task runs without a worker, and once it has started.
    worker: Option<Worker>,
    gate: Arc<Gate>,
    batch_offer: Option<oneshot::Receiver<BatchOffer>>,
    copier: Option<Box<Copier>>,
}

impl MirrorSourceTask {
    /// Creates a task, and the gate through which the worker must pass its records.
    pub fn on_worker(worker: Worker) -> (MirrorSourceTask, Arc<Gate>) {
        let gate = Arc::new(Gate::new(worker.connector.clone(), worker.internal_topics.clone()));

        (MirrorSourceTask { worker: Some(worker), gate: gate.clone(), ..MirrorSourceTask::default() }, gate)
    }

    /// Returns the channel through which the worker can let the task copy whole batches, before it starts the task.
    pub fn accept_batch_offer(&mut self) -> oneshot::Sender<BatchOffer> {
        let (sender, receiver) = oneshot::channel();
        self.batch_offer = Some(receiver);

        sender
    }
}

/// The state of a started task.
struct Copier {
    consumer: Client,
    reader: Box<dyn RecordReader>,
    /// Set while the task copies whole batches. The reader has no partitions then.
    batches: Option<Batches>,
    batch: ReadBatch,
    /// For each entry of `batch.partitions`, its index in `partitions`.
    indexes: Vec<usize>,
    partitions: Vec<Partition>,
    /// The schema of keys, values and headers, unless no plugin would read it. The task has its own, because tasks
    /// would contend for the reference count of a shared one.
    schema: Option<SchemaRef>,
    progress: Arc<SharedProgress>,
    sync_writer: Option<SyncWriter>,
    monitor: Monitor,
    health: HealthReporter,
    backlog_due_at: Instant,
    target: Arc<Target>,
    /// Whether the worker's producer is known to write to the target cluster. Nothing is read before that.
    is_producer_checked: bool,
    gate: Arc<Gate>,
    suspensions: Suspensions,
    /// The topics as of the last repair.
    source_topics: Lookup,
    remote_topics: Option<Lookup>,
    /// Whether the topics and positions must be checked before the next read.
    needs_repair: bool,
    repair_not_before: Instant,
    /// The partitions that had an unreported position at the last search, each with that position.
    unreported: Vec<(usize, Option<i64>)>,
    /// The partitions whose position has been unreported for two searches in a row.
    to_report: Vec<usize>,
    search_at: Instant,
    /// Whether the last poll returned nothing in order to have the worker call `reached`.
    has_yielded: bool,
    /// Describes the partitions that do not exist.
    missing: Option<String>,
    poll_timeout: Duration,
    max_poll_records: usize,
    stops_on_data_loss: bool,
}

impl Copier {
    async fn start(
        settings: &Settings,
        context: &SourceTaskContext,
        worker: Option<Worker>,
        gate: Arc<Gate>,
    ) -> Result<Copier> {
        let mut ids = settings.assigned(ASSIGNED_PARTITIONS)?.map(parse_partition).collect::<Result<Vec<_>>>()?;
        ids.sort_unstable();
        ids.dedup();
        let consumer = settings.clients().consumer(Cluster::Source)?;
        let mut reader = consumer.reader(consumer.isolation)?;
        reader.enable_partition_errors();
        let is_transactional = worker.as_ref().is_some_and(|worker| worker.is_transactional);
        let batch_records = if is_transactional { TRANSACTIONAL_BATCH_RECORDS } else { BATCH_RECORDS };
        let max_poll_records = consumer.max_poll_records.unwrap_or(batch_records);
        let target = Arc::new(Target::new(settings, &ids, worker)?);
        let suspensions = blamed_partitions(&ids, &gate, context.health());
        let initial = if consumer.starts_at_end() { StartOffset::End } else { StartOffset::Beginning };
        let mut partitions: Vec<_> =
            ids.iter().map(|id| Partition::new(id.clone(), &settings.policy, initial)).collect();
        let keys: Vec<_> = partitions.iter().map(|partition| partition.source_partition.clone()).collect();
        for (partition, offset) in partitions.iter_mut().zip(context.offset_storage_reader().offsets(&keys).await?) {
            offset.iter().for_each(|offset| partition.restore(offset));
        }
        if settings.has_transformations() {
            partitions.iter_mut().for_each(Partition::forget_remote_topic);
        }
        let emits_syncs = settings.parsed.bool("emit.offset-syncs.enabled");
        let sync_spacing = emits_syncs.then(|| settings.parsed.long("offset.lag.max"));
        let reports_all = !settings.has_transformations() && !tolerates_errors(&settings.props);
        let progress = Arc::new(SharedProgress::new(ids, settings.policy.clone(), sync_spacing, reports_all));
        progress.lock().records_skips = emits_syncs && tolerates_errors(&settings.props);
        for (index, partition) in partitions.iter().enumerate() {
            progress.lock().set_position(index, partition.next);
        }
        Ok(Copier {
            reader,
            batches: None,
            batch: ReadBatch::default(),
            indexes: Vec::new(),
            partitions,
            schema: (!settings.passes_bytes_through())
                .then(|| SchemaBuilder::new(SchemaType::Bytes).optional().build()),
            monitor: Monitor::start(settings, &consumer, target.clone(), progress.clone(), context.health().clone())?,
            sync_writer: emits_syncs.then(|| SyncWriter::new(settings, &progress, context)).transpose()?,
            health: context.health().clone(),
            backlog_due_at: Instant::now(),
            consumer,
            progress,
            target,
            is_producer_checked: false,
            gate,
            suspensions,
            source_topics: Lookup::default(),
            remote_topics: None,
            needs_repair: true,
            repair_not_before: Instant::now(),
            unreported: Vec::new(),
            to_report: Vec::new(),
            search_at: Instant::now(),
            has_yielded: false,
            missing: None,
            poll_timeout: settings.poll_timeout(),
            max_poll_records,
            stops_on_data_loss: settings.parsed.string("behavior.on.data.loss") == "fail",
        })
    }

    fn choose_path(&mut self, settings: &Settings, offer: BatchOffer) {
        let Copier { partitions, gate, progress, health, .. } = &*self;
        let batches = offer.and_then(|setup| Batches::start(settings, setup, partitions, gate, progress, health));

        report_path(&self.health, batches.as_ref().err().map(String::as_str));
        self.batches = batches.ok();
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        self.send_syncs();
        self.report_backlog();

        if !self.is_producer_checked && !Box::pin(self.check_producer()).await {
            return Ok(Vec::new());
        }
        self.handle_rejections()?;

        if self.monitor.has_seen_changes(&self.source_topics, self.remote_topics.as_ref()) {
            self.needs_repair = true;
            self.suspensions.hurry();
        }
        if self.needs_repair || self.suspensions.is_retry_due(Instant::now()) {
            self.suspensions.publish();
            Box::pin(self.repair()).await?;
        }

        if self.batches.is_some() {
            return Box::pin(self.poll_batches()).await.map(|()| Vec::new());
        }

        self.find_unreported_positions();
        // The worker asks for such a position only after an empty poll, which a busy task would never have.
        self.has_yielded = !self.has_yielded && !self.to_report.is_empty();
        if self.has_yielded {
            return Ok(Vec::new());
        }
        let wait = if self.to_report.is_empty() { self.poll_timeout } else { Duration::ZERO };
        match self.reader.read(&mut self.batch, self.max_poll_records, wait).await {
            Ok(()) => self.take_batch(),
            Err(BackendError::UnknownPartition(_)) => {
                self.needs_repair = true;
                Ok(Vec::new())
            }
            Err(error) => Err(in_cluster(&self.progress.policy.source_alias)(error)),
        }
    }

    fn index_of(&self, id: &TopicPartition) -> Result<usize> {
        let index = self.progress.ids.binary_search(id);
        index.map_err(|_| ConnectError::fatal(format!("the consumer returned {id}, which is not assigned to the task")))
    }

    /// Converts the records that were read, and advances the positions.
    fn take_batch(&mut self) -> Result<Vec<SourceRecord>> {
        for id in &self.batch.partitions[self.indexes.len()..] {
            self.indexes.push(self.index_of(id)?);
        }
        let mut progress = self.progress.lock();
        for records in self.batch.records.chunk_by(|one, next| one.partition_index == next.partition_index) {
            let index = self.indexes[records[0].partition_index as usize];
            progress.set_topic_ids(index, self.partitions[index].topic_ids());
            progress.add(index, records);
            self.suspensions.note_records(index);
            let partition = &mut self.partitions[index];
            partition.set_leader_epoch(self.reader.leader_epoch(&partition.id));
        }
        drop(progress);
        let copy = |record: connect_backend::ConsumerRecord| {
            self.partitions[self.indexes[record.partition_index as usize]].copy(record, self.schema.as_ref())
        };
        let records = self.batch.records.drain(..).map(copy).collect();
        for (id, end) in &self.batch.ends {
            let index = self.index_of(id)?;
            self.suspensions.note_end(index);
            // Records that arrived after the end was reached can be in the same batch.
            if self.partitions[index].next <= Some(*end) {
                self.partitions[index].next = Some(*end);
                self.progress.lock().set_position(index, Some(*end));
            }
        }
        self.handle_read_errors()?;
        Ok(records)
    }

    /// Takes the partitions that have failed from the reader.
    fn handle_read_errors(&mut self) -> Result<()> {
        for (id, error) in std::mem::take(&mut self.batch.errors) {
            self.handle_read_error(self.index_of(&id)?, error)?;
        }

        Ok(())
    }

    fn handle_read_error(&mut self, index: usize, error: BackendError) -> Result<()> {
        self.unassign(index)?;

        self.partitions[index].doubt = match error {
            BackendError::OffsetOutOfRange(_) => Some(Doubt::OutOfRange),
            BackendError::LogTruncated { offset, .. } => Some(Doubt::Truncated(offset)),
            BackendError::UnknownPartition(_) => None,
            error => {
                let reason = in_cluster(&self.progress.policy.source_alias)(error).to_string();
                self.suspensions.suspend(index, &self.partitions[index].id, Cause::Reading, reason);
                return Ok(());
            }
        };

        self.needs_repair = true;
        Ok(())
    }

    /// Suspends the partitions whose records the worker could not write, and goes back to the first such record.
    fn handle_rejections(&mut self) -> Result<()> {
        for Rejection { id, source_offset, reason } in self.gate.take_rejections() {
            let index = self.index_of(&id)?;
            self.unassign(index)?;

            let partition = &mut self.partitions[index];
            partition.rewind_to(&source_offset);
            self.progress.lock().set_position(index, partition.next);

            let offset = partition.next.unwrap_or_default();
            self.suspend_writing(index, offset, &reason);
        }

        self.suspensions.note_stored(|index| self.progress.lock().stored(index));
        Ok(())
    }

    fn suspend_writing(&mut self, index: usize, offset: i64, reason: &str) {
        let alias = &self.progress.policy.target_alias;
        let reason = format!("offset {offset} cannot be written to cluster {alias}: {reason}");

        self.suspensions.suspend(index, &self.partitions[index].id, Cause::Writing, reason);
    }

    fn unassign(&mut self, index: usize) -> Result<()> {
        let partition = &mut self.partitions[index];
        if !std::mem::take(&mut partition.is_assigned) {
            return Ok(());
        }

        if let Some(batches) = &self.batches {
            batches.remove(index);
            return Ok(());
        }

        self.reader.remove(std::slice::from_ref(&partition.id)).map_err(assignment_error)
    }

    /// Returns whether the worker's producer writes to the target cluster. Reports the problem and waits if not.
    async fn check_producer(&mut self) -> bool {
        match self.target.check_producer().await {
            Ok(()) => {
                self.health.clear(PRODUCER_CONDITION);
                self.is_producer_checked = true;
            }
            Err(problem) => {
                self.health.set(PRODUCER_CONDITION, Condition::blocked(problem));
                tokio::time::sleep(PRODUCER_CHECK_INTERVAL).await;
            }
        }

        self.is_producer_checked
    }

    /// Finds the idle partitions whose position should be committed. A busy one will soon have a record for that.
    fn find_unreported_positions(&mut self) {
        if Instant::now() < self.search_at || !self.to_report.is_empty() {
            return;
        }
        self.search_at = Instant::now() + CHECK_INTERVAL / 2;
        let idle = self.unreported.drain(..).filter(|(index, next)| self.partitions[*index].next == *next);
        self.to_report = idle.map(|(index, _)| index).collect();
        let unreported =
            self.partitions.iter().enumerate().filter(|(_, partition)| partition.has_unreported_position());
        self.unreported.extend(unreported.map(|(index, partition)| (index, partition.next)));
    }

    fn report_backlog(&mut self) {
        let now = Instant::now();

        if now >= self.backlog_due_at {
            self.backlog_due_at = now + BACKLOG_INTERVAL;
            self.health.set_backlog(self.progress.backlog());
        }
    }

    fn send_syncs(&mut self) {
        let Some(sync_writer) = &mut self.sync_writer else { return };

        for index in self.suspensions.waiting() {
            // The connector creates a deleted remote topic again without the user's help.
            if repair::remote_presence(self.remote_topics.as_ref(), &self.partitions[index]) != Presence::Missing {
                self.progress.lock().queue_suspension(index);
            }
        }

        sync_writer.send();
    }
}

/// Returns the suspensions of the partitions that aborted a transaction in an earlier run of the task.
fn blamed_partitions(ids: &[TopicPartition], gate: &Gate, health: &HealthReporter) -> Suspensions {
    let mut suspensions = Suspensions::new(health.clone());

    for (index, id) in ids.iter().enumerate() {
        if let Some(Blame { reason, expires_at }) = gate.blame_of(id) {
            suspensions.suspend(index, id, Cause::Writing, format!("a record aborted a transaction: {reason}"));
            suspensions.postpone(index, expires_at);
        }
    }

    suspensions
}

/// The reader would be in an unknown state after such an error, so it is never retriable.
fn assignment_error(error: BackendError) -> ConnectError {
    ConnectError::fatal(format!("cannot assign the source partitions: {error}"))
}

fn parse_partition(text: &str) -> Result<TopicPartition> {
    let parsed =
        text.rsplit_once('-').and_then(|(topic, number)| Some(TopicPartition::new(topic, number.parse().ok()?)));
    parsed.ok_or_else(|| ConnectError::config(format!("{ASSIGNED_PARTITIONS}: {text:?} is not of the form topic-0")))
}

#[async_trait]
impl SourceTask for MirrorSourceTask {
    fn allows_poll_ahead(&self) -> bool {
        true
    }

    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        self.context = Some(context);
        Ok(())
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        let context = self.context.as_ref().ok_or_else(|| ConnectError::fatal("the task was not initialized"))?;
        let settings = Settings::parse(&definition::SOURCE, props)?;

        let mut copier = Copier::start(&settings, context, self.worker.take(), self.gate.clone()).await?;
        if let Some(offer) = self.batch_offer.take().and_then(|mut offer| offer.try_recv().ok()) {
            copier.choose_path(&settings, offer);
        }

        self.copier = Some(Box::new(copier));
        Ok(())
    }

    fn acknowledgements(&self) -> Option<Arc<dyn Acknowledgements>> {
        Some(self.copier.as_ref()?.progress.clone())
    }

    fn plugin_metrics(&self) -> Option<Arc<dyn PluginMetrics>> {
        Some(self.copier.as_ref()?.progress.clone())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let copier = self.copier.as_mut().ok_or_else(|| ConnectError::fatal("the task was not started"))?;

        let records = copier.poll().await;
        copier.suspensions.publish();
        records
    }

    fn poll_interval(&self) -> Duration {
        Duration::ZERO
    }

    fn reached(&mut self) -> Option<(SourcePartition, SourceOffset)> {
        let copier = self.copier.as_mut()?;
        let partition = &mut copier.partitions[copier.to_report.pop()?];
        Some((partition.source_partition.clone(), Arc::new(partition.take_unreported_position()?)))
    }

    fn missing_input(&self) -> Option<String> {
        let copier = self.copier.as_ref()?;
        let unreachable = copier.monitor.source_error();
        let sync_failure = || Some(copier.sync_writer.as_ref()?.failure()?.to_owned());
        unreachable.or_else(|| copier.missing.clone()).or_else(sync_failure)
    }

    async fn commit(&mut self) -> Result<()> {
        if let Some(copier) = &mut self.copier {
            copier.progress.lock().queue_pending_syncs();
            copier.send_syncs();
        }
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        self.commit().await?;
        if let Some(mut sync_writer) = self.copier.take().and_then(|copier| copier.sync_writer) {
            sync_writer.flush().await;
        }
        Ok(())
    }
}
