//! Calls `put`, and replaces a task that failed in it if the connector tolerates bad records (`errors.put.tolerance`).
//!
//! The state of a failed task is unknown: its transaction may be broken or its buffer half written. It therefore
//! receives no more records and is shut down as after any other failure: `pre_commit`, `close`, commit, `stop`. A new
//! instance takes over the partitions, and records that the old instance accepted but did not make durable are read
//! again.

use connect_api::{ConnectError, JavaException, Props, SinkTask};
use tokio::time::Instant;

use super::SinkLoop;
use crate::control::Directive;
use crate::errors::Fault;
use crate::failure::Failure;
use crate::phase::Phase;
use connect_failpoints::Failpoint;

/// The settings of a sink that skips records that make `put` fail permanently.
pub struct PutTolerance {
    /// Creates a new task instance.
    pub create_task: Box<dyn Fn() -> connect_api::Result<Box<dyn SinkTask>> + Send + Sync>,
    /// The maximum number of consecutive records to skip. One more bad record fails the task, because that many
    /// failures suggest that the target system may be down.
    pub max_consecutive_skips: u32,
}

/// Creates replacement task instances.
pub(super) struct TaskRestarter {
    pub(super) tolerance: PutTolerance,
    pub(super) props: Props,
}

impl TaskRestarter {
    /// Returns a new task instance and its configuration.
    fn new_task(&self) -> Result<(Box<dyn SinkTask>, Props), Failure> {
        let task = (self.tolerance.create_task)().map_err(|error| Failure::new(Phase::Configure, &error))?;
        Ok((task, self.props.clone()))
    }
}

/// Returns whether a record may have caused the `put` failure. This excludes configuration errors and outages. For a
/// Java task, only an exception that the task threw counts, which excludes the exit of its JVM.
fn may_be_record_fault(error: &ConnectError, is_in_java: bool) -> bool {
    let is_thrown = || std::error::Error::source(error).is_some_and(|cause| cause.is::<JavaException>());
    Fault::classify(error) == Fault::Record && (!is_in_java || is_thrown())
}

impl SinkLoop {
    pub(super) async fn put(&mut self) -> Result<(), Failure> {
        let SinkLoop { batch, task, partitions, control, dead_letters, .. } = &mut *self;
        let failed = batch.put(task, partitions, control, dead_letters).await?;
        if let Some(error) = failed {
            self.recover_from_put_failure(error).await?;
        }
        // If a dead letter queue is being replayed, report the current offsets. They may have moved back, because a
        // replacement task starts again at the committed offsets.
        if let Some(replay) = &self.dead_letters.errors.replay {
            replay.mark_put(self.partitions.progress.current());
        }
        Ok(())
    }

    /// Handles a permanent `put` failure by replacing the task. Returns an error if the task must fail.
    async fn recover_from_put_failure(&mut self, error: ConnectError) -> Result<(), Failure> {
        let is_in_java = self.batch.converter.is_colocated_with_task();
        let restarter = self.restarter.as_ref().filter(|_| may_be_record_fault(&error, is_in_java));
        let Some(max_consecutive_skips) = restarter.map(|restarter| restarter.tolerance.max_consecutive_skips) else {
            if let Some(record) = self.batch.only_record().filter(|_| may_be_record_fault(&error, is_in_java)) {
                self.dead_letters.errors.suspect(&record.original, record.original_offset, &error);
            }
            return Err(Failure::new(Phase::Put, &error));
        };
        Failpoint::SinkPutFailed.hit();
        self.batch.bisect_failure(
            error,
            max_consecutive_skips,
            &mut self.partitions.progress,
            &mut self.dead_letters,
        )?;
        self.restart_task().await
    }

    /// Stops the failed instance and starts a new one with the same partitions. This also happens while the task is
    /// paused.
    async fn restart_task(&mut self) -> Result<(), Failure> {
        // Wait for the worker's lease first, because nothing can be committed without it.
        if !self.wait_for_lease().await {
            return Ok(());
        }
        let Some(replacement) = self.restarter.as_ref().map(TaskRestarter::new_task) else { return Ok(()) };
        let (replacement, props) = replacement?;
        let should_commit = true;
        self.close_all(Instant::now() + self.commits.timeout, should_commit).await;
        if let Err(failure) = self.task.stop().await {
            tracing::warn!(failure = failure.message, "the task failed in put and then also failed to stop");
        }
        self.task.replace(replacement);
        self.partitions.progress.rewind_to_committed();
        if self.batch.converter.is_colocated_with_task() {
            // A Java task's converters stop with it, so the pending records must be read and converted again by the new
            // instance.
            self.batch.discard_for_seek(&mut self.partitions.progress);
        }
        let open_partitions = self.partitions.progress.partitions();
        let started = self.start_replacement(props).await;
        if !matches!(started, Ok(true)) {
            // The new instance has no partitions to flush or close.
            self.partitions.progress.close_partitions(&open_partitions);
            return started.map(drop);
        }
        self.task.assign(&self.partitions.progress);
        self.task.open(&open_partitions).await?;
        Failpoint::SinkRenewed.hit();
        Ok(())
    }

    /// Starts the new instance. Returns `false`, without starting it, if the task must stop.
    async fn start_replacement(&mut self, props: Props) -> Result<bool, Failure> {
        if !self.wait_for_lease().await {
            return Ok(false);
        }
        self.partitions.resume_all()?;
        self.task.start(props).await?;
        Ok(true)
    }

    /// Waits while the task is suspended. Returns `false` if the task must stop.
    async fn wait_for_lease(&mut self) -> bool {
        loop {
            match self.control.directive() {
                Directive::Run | Directive::Pause | Directive::TargetStopped => return true,
                Directive::Stop { .. } => return false,
                Directive::Suspend => {
                    self.control.phase.enter(Phase::Suspended);
                    self.control.wait_for_change(Directive::Suspend).await;
                }
            }
        }
    }
}
