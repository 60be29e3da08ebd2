//! Invokes the callbacks of a sink task. Before each callback, its name is published as the task's current phase, which
//! is used to detect hangs and is included in any failure.

use std::sync::Arc;
use std::time::Duration;

use connect_api::sink::{Offsets, SinkRequests};
use connect_api::{ConnectError, Props, SinkTask, SinkTaskContext, TopicPartition};

use super::batch_records::{BatchRecords, PackedPut, PutOutcome};
use super::progress::SinkProgress;
use crate::failure::Failure;
use crate::phase::Phase;
use crate::phase_cell::PhaseCell;
use connect_backend::PackedRecords;
use connect_failpoints::Failpoint;

/// A sink task and the context through which it makes requests.
pub(super) struct SinkCallbacks {
    task: Box<dyn SinkTask>,
    packed_put: Option<Arc<dyn PackedPut>>,
    context: SinkTaskContext,
    phase: Arc<PhaseCell>,
}

fn failed_in(phase: Phase) -> impl Fn(ConnectError) -> Failure {
    move |error| Failure::new(phase, &error)
}

impl SinkCallbacks {
    pub(super) fn new(task: Box<dyn SinkTask>, packed_put: Option<Arc<dyn PackedPut>>, phase: Arc<PhaseCell>) -> Self {
        let context = SinkTaskContext::default().with_health(phase.stall_reasons.health().clone());
        SinkCallbacks { task, packed_put, context, phase }
    }

    /// Replaces a stopped task with a new instance and clears the old instance's requests and reports.
    pub(super) fn replace(&mut self, task: Box<dyn SinkTask>) {
        self.task = task;
        drop(self.context.take_requests());
        self.context.health().reset();
        self.context.set_assignment(Vec::new());
    }

    pub(super) async fn start(&mut self, props: Props) -> Result<(), Failure> {
        self.phase.enter(Phase::Initialize);
        self.task.initialize(self.context.clone()).await.map_err(failed_in(Phase::Initialize))?;
        self.phase.enter(Phase::Start);
        self.task.start(props).await.map_err(failed_in(Phase::Start))
    }

    pub(super) async fn open(&mut self, partitions: &[TopicPartition]) -> Result<(), Failure> {
        self.phase.enter(Phase::Open);
        self.task.open(partitions).await.map_err(failed_in(Phase::Open))
    }

    /// Calls the task's `put`. If the batch is packed (still serialized), it is put whole, possibly together with some
    /// of the `following` batches. Otherwise the first `count` records are put. The caller handles errors, since some
    /// require a retry.
    pub(super) async fn put(
        &mut self,
        contents: &BatchRecords,
        count: usize,
        following: Vec<Vec<PackedRecords>>,
    ) -> PutOutcome {
        self.phase.enter(Phase::Put);
        Failpoint::SinkPut.hit();
        let outcome = match &self.packed_put {
            Some(task) if !contents.packed.is_empty() => task.put(&contents.packed, &following).await,
            _ => PutOutcome { succeeded: 0, last: self.task.put(&contents.records[..count]).await },
        };
        if outcome.last.is_ok() {
            Failpoint::SinkPutDone.hit();
        }
        outcome
    }

    pub(super) async fn pre_commit(&mut self, offsets: &Offsets) -> Result<Offsets, Failure> {
        self.phase.enter(Phase::Flush);
        self.task.pre_commit(offsets).await.map_err(failed_in(Phase::Flush))
    }

    pub(super) async fn publish_buffered(&mut self, topic: Option<&str>) -> Result<(), Failure> {
        self.phase.enter(Phase::Flush);

        let published = match topic {
            Some(topic) => self.task.publish_buffered_topic(topic).await,
            None => self.task.publish_buffered().await,
        };
        published.map_err(failed_in(Phase::Flush))
    }

    pub(super) async fn close(&mut self, partitions: &[TopicPartition]) -> Result<(), Failure> {
        self.phase.enter(Phase::Close);
        self.task.close(partitions).await.map_err(failed_in(Phase::Close))
    }

    pub(super) async fn stop(&mut self) -> Result<(), Failure> {
        self.phase.enter(Phase::Stop);
        let stopped = self.task.stop().await.map_err(failed_in(Phase::Stop));
        self.phase.enter(Phase::Idle);
        stopped
    }

    /// Returns the requests that the task has made since the last call.
    pub(super) fn take_requests(&self) -> SinkRequests {
        self.context.take_requests()
    }

    /// Returns the context through which the task makes requests and reports errant records.
    pub(super) fn context(&self) -> SinkTaskContext {
        self.context.clone()
    }

    /// Returns the delay before the next `put`, if the task requested one.
    pub(super) fn take_timeout(&self) -> Option<Duration> {
        self.context.take_timeout()
    }

    /// Sets the partition counts that the task sees in its context. They also change if another task gets a partition.
    pub(super) fn set_partition_counts(&self, progress: &SinkProgress) {
        let topics = progress.topics().iter();
        let counts = topics.map(|(name, topic)| (name.clone(), topic.partitions.unsigned_abs() as usize));

        self.context.set_partition_counts(counts.collect());
    }

    /// Tells the task where these partitions were opened.
    pub(super) fn set_read_starts(&self, progress: &SinkProgress, opened: &[TopicPartition]) {
        let starts = opened.iter().filter_map(|partition| progress.current().get_key_value(partition));

        self.context.set_read_starts(starts.map(|(partition, offset)| (partition.clone(), *offset)));
    }

    /// Sets the assignment that the task sees in its context.
    pub(super) fn assign(&self, progress: &SinkProgress) {
        self.context.set_assignment(progress.partitions());
        self.context.set_topic_ids(progress.topics().iter().map(|(name, topic)| (name.clone(), topic.id)).collect());
    }
}
