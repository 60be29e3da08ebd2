//! Implements the sink task runner, the loop that reads records from Kafka, converts and transforms them, passes them
//! to the task's `put`, and commits their offsets.
//!
//! The runner follows a directive (run, pause, suspend or stop) from the actor that supervises it. It is suspended
//! while the worker has no lease. "The group" is the task's consumer group, and a dead letter is the copy of a bad
//! record that goes to the dead letter queue.
//!
//! The central invariant: an offset is committed only after `put` has accepted every earlier record and a later
//! `pre_commit` has reported the offset as durable. A record counts as "put" once `put` has accepted it.
//!
//! The next batch may be read and converted while `put` is waiting. It is delivered only after the runner has handled
//! any commit, rewind or assignment change that is due.
//!
//! This module contains the main loop. The state is owned by its submodules:
//!
//! * `discovery` finds the topics to read.
//! * `partitions` owns the reader, `progress` tracks the put and committed offsets of each partition, and
//!   `start_offsets` fetches the offsets at which partitions start.
//! * `batch` holds the records being put and retries them after a retriable error. `prefetch` prepares the next batch
//!   while `put` is waiting. `batch_records` holds the records of either batch, and `batch_stats` their size and
//!   offsets.
//! * `conversion` applies per-record error handling if the connector enables it. `skipped_offsets` remembers skipped
//!   records, and `dead_letters` determines when their dead letters are durable.
//! * `commits` owns the in-flight commit, and `group_check` the request that precedes it. `commit_schedule` arms the
//!   commit timer, and `unconfirmed` tracks the records that flushes leave out.
//! * `bisector` finds the records that make `put` fail permanently, and `restart` replaces the failed task instance if
//!   the connector tolerates such failures.
//! * `callbacks` wraps the task, and `backoff` spaces out the retries of broker requests and of `put`.
//! * `group` accesses the offsets of the group, and `sharing` tells whether other sinks use the group too.
//! * `throttle` applies a rate limit, and `hooks` runs the interceptors.
//!
//! When a broker does not respond, the submodules return to the loop instead of blocking, so a stop, a pause or a lease
//! expiry never waits for a broker.

mod backoff;
mod batch;
mod batch_records;
mod batch_stats;
mod bisector;
mod callbacks;
mod commit_schedule;
mod commits;
mod conversion;
mod dead_letters;
mod discovery;
mod group;
mod group_check;
mod hooks;
mod partitions;
mod prefetch;
mod progress;
mod restart;
mod sharing;
mod skipped_offsets;
mod start_offsets;
#[cfg(test)]
mod tests;
mod throttle;
mod unconfirmed;

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use connect_api::sink::Offsets;
use connect_api::{Props, SinkTask, TopicPartition};
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, sleep_until};

use self::backoff::{BrokerBackoff, PutBackoff};
use self::batch::CurrentBatch;
pub use self::batch_records::{PackedPut, PutOutcome};
use self::callbacks::SinkCallbacks;
use self::commits::{SinkCommitter, flush};
use self::dead_letters::DeadLetterWriter;
use self::discovery::{MISSING_TOPIC_INTERVAL, TopicDiscovery};
use self::group::ConsumerGroup;
use self::partitions::{AssignedPartitions, ReadBlocker};
use self::prefetch::Prefetcher;
use self::progress::DiscoveredTopics;
pub use self::restart::PutTolerance;
use self::restart::TaskRestarter;
pub use self::sharing::GroupSharing;
pub(crate) use self::start_offsets::LogBound;
pub use self::start_offsets::OffsetReset;
use self::start_offsets::StartOffsetResolver;
use super::blocks;
use super::control::{CommitSignal, Control, Directive, Report};
use super::convert::SinkConverter;
use super::delivery::time_left;
use super::errors::ErrorHandling;
use super::failure::Failure;
use super::hooks::{SinkHooks, close_deadline};
use super::phase::Phase;
use super::remote_chain::Chain;
use super::stall::StallCause;
use super::task_partitions::PartitionSelector;
use super::topic_tracker::TopicTracker;
use super::yielding::consume_batch_budget;
use connect_backend::{CommittedOffsets, ReadBatch, RecordReader, TopicAdmin};
use connect_backoff::{RateLimit, RateLimiter};
use connect_metrics::TaskMetrics;
use connect_storage::offset_store::ConnectorOffsets;

/// Runs a sink task. The fields are its dependencies.
pub struct SinkTaskRunner {
    /// A newly created task instance.
    pub task: Box<dyn SinkTask>,
    /// A faster `put` that takes records in serialized form, for a task that converts its own records.
    pub packed_put: Option<Arc<dyn PackedPut>>,
    /// The task's configuration.
    pub props: Props,
    /// Converters and transformations.
    pub converter: Chain<SinkConverter>,
    /// Tracks the topics that the task reads.
    pub topics: TopicTracker,
    pub reader: Box<dyn RecordReader>,
    /// A second reader, which [`OffsetReset::ByDuration`] needs.
    pub time_reader: Option<Box<dyn RecordReader>>,
    pub hooks: SinkHooks,
    /// Access to the committed offsets of the task's group.
    pub committed: Arc<dyn CommittedOffsets>,
    /// Reports whether other sinks commit to the same group.
    pub sharing: GroupSharing,
    /// Stores backups of committed offsets, for use after the brokers have expired them.
    pub offset_backups: Arc<ConnectorOffsets>,
    /// Used to discover topics.
    pub admin: Arc<dyn TopicAdmin>,
    /// Selects the partitions assigned to this task.
    pub selection: Arc<PartitionSelector>,
    pub settings: SinkSettings,
    /// Handles records that cannot be processed.
    pub errors: ErrorHandling,
    /// Handles records that make `put` fail permanently. With `None`, the first such record fails the task.
    pub put_tolerance: Option<PutTolerance>,
    /// Signals that an offset commit is due. The task's offset committer raises it.
    pub commit: Arc<CommitSignal>,
    /// The control channel to the task's actor.
    pub control: Control,
    pub metrics: Arc<TaskMetrics>,
}

/// The connector and worker settings that control how a sink task reads and commits.
#[derive(Debug, Clone)]
pub struct SinkSettings {
    /// The consumer group: `connect-<name>`, unless overridden.
    pub group: String,
    /// Where to start in a partition without a committed offset.
    pub reset: OffsetReset,
    /// The maximum number of records in one `put` (`max.poll.records`).
    pub max_poll_records: usize,
    /// Whether the value converter passes blocks of rows to the task. Batches then also have a limit on their size.
    pub reads_blocks: bool,
    /// How often to check for new topics and partitions (`metadata.max.age.ms`).
    pub refresh_interval: Duration,
    /// The time between commits (`offset.flush.interval.ms`), which also limits the backoff of `put`.
    pub commit_interval: Duration,
    /// The timeout of one commit (`offset.flush.timeout.ms`).
    pub commit_timeout: Duration,
    /// Whether the task commits to the group itself. The runner then only reads the offsets at which partitions start.
    pub task_commits_offsets: bool,
    /// Whether the task has a member in the group. The brokers then keep the offsets and reject the changes of tools,
    /// so any commit that the runner did not make is the task's own.
    pub is_group_member: bool,
    /// The limit for all tasks of the connector together.
    pub rate_limit: RateLimit,
}

impl SinkTaskRunner {
    /// Runs the task until it is stopped or fails. The task has been closed and stopped when this returns.
    ///
    /// An unboxed future would be compiled in the caller's crate, which release builds optimize less.
    #[inline(never)]
    pub fn run(self) -> BoxFuture<'static, Result<(), Failure>> {
        Box::pin(self.run_to_end())
    }

    async fn run_to_end(mut self) -> Result<(), Failure> {
        if let Chain::Local(local) = &mut self.converter {
            local.replay = self.errors.replay.clone();
        }
        if let Some(queue) = &mut self.errors.queue {
            queue.set_hooks(&self.hooks);
        }
        // True if there is no per-record skipping, retrying, bisecting or intercepting.
        let is_fast_path = self.errors.is_disabled()
            && self.errors.replay.is_none()
            && self.put_tolerance.is_none()
            && self.hooks.consumer.is_none();
        let SinkSettings {
            group,
            reset,
            max_poll_records,
            reads_blocks,
            refresh_interval,
            commit_interval,
            commit_timeout,
            task_commits_offsets,
            is_group_member,
            rate_limit,
        } = self.settings;
        let limiter = (!rate_limit.is_unlimited()).then(|| Box::new(RateLimiter::new(rate_limit)));
        let phase = &self.control.phase;
        let offset_store = self.offset_backups.clone();
        let group = ConsumerGroup::new(self.committed, group, self.sharing, self.offset_backups, self.admin.clone());
        let start_offsets = StartOffsetResolver::new(group.clone(), reset, self.time_reader, commit_timeout);
        let packed_put = self.packed_put.filter(|_| is_fast_path);
        if let Some(allocator) = packed_put.clone() {
            self.reader.enable_packing(allocator);
        }
        phase.stall_reasons.follow(self.metrics.health());
        let task = SinkCallbacks::new(self.task, packed_put, phase.clone());
        let new_batch = || ReadBatch { limit: reads_blocks.then(blocks::batch_limit), ..ReadBatch::default() };
        let prefetcher = Prefetcher::new((is_fast_path && limiter.is_none()).then_some(max_poll_records))
            .reading_into(new_batch())
            .notifying(task.context());
        let mut discovery = TopicDiscovery::new(self.admin, self.selection, refresh_interval);
        if reads_blocks {
            discovery.expect_topic_soon();
        }
        let runner = SinkLoop {
            dead_letters: DeadLetterWriter::new(self.errors, task.context(), phase.tap().cloned(), reads_blocks),
            task,
            discovery,
            offset_store,
            partitions: AssignedPartitions::new(self.reader, start_offsets),
            batch: CurrentBatch::new(
                self.converter,
                self.topics,
                self.metrics.clone(),
                prefetcher,
                PutBackoff::new(commit_interval),
            ),
            commits: SinkCommitter::new(group, commit_timeout, task_commits_offsets, is_group_member, self.metrics)
                .with_hooks(self.hooks.consumer.clone()),
            hooks: self.hooks,
            backoff: BrokerBackoff::new(phase.clone()),
            commit_signal: self.commit,
            control: self.control,
            max_poll_records,
            limiter,
            restarter: self.put_tolerance.map(|tolerance| TaskRestarter { tolerance, props: self.props.clone() }),
        };
        runner.run(self.props, new_batch()).await
    }
}

/// The state of a running sink task.
struct SinkLoop {
    task: SinkCallbacks,
    discovery: TopicDiscovery,
    /// Knows the topics that sources will create.
    offset_store: Arc<ConnectorOffsets>,
    partitions: AssignedPartitions,
    batch: CurrentBatch,
    dead_letters: DeadLetterWriter,
    commits: SinkCommitter,
    hooks: SinkHooks,
    backoff: BrokerBackoff,
    commit_signal: Arc<CommitSignal>,
    control: Control,
    max_poll_records: usize,
    limiter: Option<Box<RateLimiter>>,
    restarter: Option<TaskRestarter>,
}

impl SinkLoop {
    async fn run(mut self, props: Props, fetched: ReadBatch) -> Result<(), Failure> {
        let mut outcome = self.start_and_process(props, fetched).await;
        if let Err(failure) = &mut outcome {
            // Skipping a block would also skip its good rows.
            if self.batch.is_single_block() {
                self.dead_letters.errors.clear_suspect();
            }
            self.dead_letters.errors.add_isolation_result(failure, self.partitions.progress.current());
            self.control.phase.fail(failure);
            Box::pin(self.publish_before_bad_record()).await;
        }
        let stopped = self.finish().await;
        if let (Ok(()), Err(failure)) = (&outcome, stopped) {
            tracing::warn!(failure = failure.message, "failed to stop the task; all offsets were already committed");
        }
        outcome
    }

    async fn start_and_process(&mut self, props: Props, mut fetched: ReadBatch) -> Result<(), Failure> {
        if !self.wait_until_running().await? || !self.ensure_dead_letter_topic().await? || !self.start_hooks().await? {
            return Ok(());
        }
        self.batch.converter.start(&self.control.phase).await?;
        self.task.start(props).await?;
        self.partitions.prefetch_offsets(&self.discovery.selection);
        let mut just_committed = false;
        while self.wait_until_running().await? {
            self.control.report(Report::Running);
            if !self.sync_partitions().await? {
                continue;
            }

            // Opening or moving a partition may have created work.
            self.schedule_commits();

            if let Some(to_reopen) =
                self.commits.resume_deferred(&mut self.partitions.progress, &mut self.control).await
            {
                self.batch.report_active_records(&self.partitions.progress);
                self.reopen(&to_reopen).await?;
                continue;
            }

            // If a flush takes as long as the commit interval, the next commit is already due when it ends. As in Java,
            // always process records between two flushes.
            let may_flush = !std::mem::take(&mut just_committed) && !self.commits.is_deferred();
            if may_flush && !self.commits.is_in_flight() && self.commit_signal.take() {
                just_committed = true;
                let to_reopen = self.commit().await;
                self.reopen(&to_reopen).await?;
                // A failed flush requires a seek before the next read.
                continue;
            }
            if let Some(retry_at) = self.batch.retry_at() {
                if Instant::now() < retry_at {
                    self.wait_for_retry(retry_at).await?;
                } else if !self.batch.is_partial() || self.convert(&mut fetched).await? {
                    self.put().await?;
                }
                continue;
            }
            // This follows the retries, because each attempt reports the same records again.
            if self.dead_letters.send_at().is_some_and(|due| due <= Instant::now()) {
                self.dead_letters.send_reports(&mut self.control).await;
                continue;
            }
            if !self.dead_letters.has_capacity()? {
                self.wait_for_dead_letter_capacity().await;
                continue;
            }
            self.control.phase.stall_reasons.end(StallCause::Acks);
            if self.next_batch(&mut fetched).await? {
                self.put().await?;
                consume_batch_budget().await;
            }
        }
        Ok(())
    }

    /// Makes a task that buffers records write those before an isolated bad record. Otherwise the final commit would
    /// not reach that record, and skipping it would skip them too.
    async fn publish_before_bad_record(&mut self) {
        if self.dead_letters.errors.has_isolated_record()
            && self.control.may_commit()
            && let Err(failure) = self.task.publish_buffered(None).await
        {
            tracing::warn!(failure = failure.message, "failed to write the records before the bad record");
        }
    }

    /// Shuts the task down, even after a failure: `pre_commit`, `close`, commit, `stop`.
    async fn finish(&mut self) -> Result<(), Failure> {
        let (deadline, should_commit) = match self.control.directive() {
            Directive::Stop { deadline, .. } => (deadline, self.control.wait_until_may_commit(deadline).await),
            Directive::Suspend => (Instant::now(), false),
            Directive::Run | Directive::Pause | Directive::TargetStopped => {
                (Instant::now() + self.commits.timeout, true)
            }
        };
        self.batch.release();
        self.close_all(deadline, should_commit).await;
        self.dead_letters.revoke();
        let stopped = self.task.stop().await;
        self.batch.converter.stop(&self.control.phase).await;
        Box::pin(self.hooks.close(close_deadline(self.control.directive()))).await;
        stopped
    }

    /// Runs `pre_commit`, `close` and the final commit for all partitions.
    async fn close_all(&mut self, deadline: Instant, should_commit: bool) {
        self.commits.cancel_deferred();
        self.poll_commit().await;
        let progress = &mut self.partitions.progress;
        if progress.is_empty() {
            return;
        }
        let (durable, closed) = if should_commit {
            let durable = self.dead_letters.drive_during(flush(&mut self.task, progress, &self.control)).await;
            (durable, self.dead_letters.drive_during(self.task.close(&progress.partitions())).await)
        } else {
            (Ok(Offsets::new()), self.task.close(&progress.partitions()).await)
        };
        if let Err(failure) = closed {
            tracing::warn!(failure = failure.message, "close failed");
        }
        // Wait for dead letters after `close`, which may also report records. Leave half of the time for the commit.
        let dead_letters_stored = should_commit
            && self.dead_letters.flush_until(&self.control.phase, deadline - time_left(deadline) / 2).await;
        // Wait for the in-flight commit even after a failed flush, because a replacement task rewinds to the committed
        // offsets and needs them to be current. After a failed flush, leave half of the time for `stop`.
        let wait_limit = if durable.is_ok() { deadline } else { deadline - time_left(deadline) / 2 };
        let no_commit_in_flight = self.commits.wait_for_response(progress, &self.control, wait_limit).await;
        match durable {
            Err(failure) => {
                tracing::warn!(failure = failure.message, "the final flush failed; no further offsets are committed")
            }
            Ok(offsets) if !dead_letters_stored => {
                if !offsets.is_empty() {
                    tracing::warn!(
                        "some records have not reached the dead letter queue; no further offsets are committed"
                    );
                }
            }
            Ok(_) if no_commit_in_flight => self.commits.commit_final(progress, &mut self.control, deadline).await,
            Ok(_) => tracing::warn!("an earlier commit is still in flight; the final offsets are not committed"),
        }
    }

    /// Prepares the next batch, either prefetched or newly read. Returns `false` if the main loop must handle something
    /// else first.
    async fn next_batch(&mut self, fetched: &mut ReadBatch) -> Result<bool, Failure> {
        self.batch.limit_weight(fetched);

        if self.limiter.is_some() {
            return Box::pin(self.next_limited_batch(fetched)).await;
        }
        if !self.batch.prefetcher.has_batch() {
            return Ok(self.read(fetched).await? && self.fill(fetched).await?);
        }
        self.backoff.on_response();
        // Check for a topic discovery result here too. That normally happens during reads, but a lagging sink may use
        // only prefetched batches for hours.
        tokio::select! {
            biased;
            result = self.discovery.wait_for_response() => {
                self.discovery.handle_response(result, &mut self.backoff)?;
                return Ok(false);
            }
            () = ready(()) => {}
        }
        // The lease may have expired since the batch was prefetched.
        Ok(self.control.directive() == Directive::Run && self.batch.take_prefetched(&mut self.partitions.progress))
    }

    /// Filters and converts the fetched records. Returns `false` if the batch is not ready to be put.
    async fn fill(&mut self, fetched: &mut ReadBatch) -> Result<bool, Failure> {
        if let Some(replay) = &self.dead_letters.errors.replay {
            replay.truncate_to_ends(fetched);
        }

        // A tick that passes during the first `put` after an idle period must count.
        if fetched.count() > 0 {
            self.commit_signal.timer.arm();
        }

        self.batch.track_read(fetched, |partition| self.partitions.known_end(partition));
        if let Some(replay) = &self.dead_letters.errors.replay {
            // Records that the replay filters out still count as read.
            replay.filter_records(fetched)?;
        }
        self.batch.remove_skipped(fetched, &self.partitions.progress);
        Ok(self.intercept(fetched).await? && self.convert(fetched).await?)
    }

    async fn convert(&mut self, fetched: &mut ReadBatch) -> Result<bool, Failure> {
        let phase = self.control.phase.clone();
        let is_filled = tokio::select! {
            biased;
            filled = self.batch.fill(fetched, &phase, &self.dead_letters.errors) => filled?,
            // The task's next run reads these records again.
            () = self.control.wait_for_stop() => return Ok(false),
        };
        if !is_filled {
            return Ok(false);
        }
        // A remote chain or a schema registry may have been slow, so check the directive again.
        Ok(self.control.directive() == Directive::Run || self.wait_until_deliverable(fetched).await?)
    }

    /// Starts a commit. Returns the partitions that must be reopened because their offsets were changed externally.
    async fn commit(&mut self) -> Vec<TopicPartition> {
        // Only a commit that starts with nothing to do disarms the timer.
        if !self.needs_commit_ticks() {
            self.commit_signal.timer.disarm();
        }

        let SinkLoop { commits, task, partitions, control, dead_letters, batch, .. } = self;
        let to_reopen = commits.commit(task, &mut partitions.progress, control, dead_letters).await;
        batch.report_active_records(&partitions.progress);

        self.schedule_commits();
        to_reopen
    }

    /// Closes these partitions, so that the next discovery opens them at the group's offsets.
    async fn reopen(&mut self, partitions: &[TopicPartition]) -> Result<(), Failure> {
        if !partitions.is_empty() {
            self.close(partitions).await?;
            self.discovery.restart();
        }

        Ok(())
    }

    /// Processes the result of the in-flight commit, if it is available.
    async fn poll_commit(&mut self) {
        if self.commits.poll_response(&mut self.partitions.progress, &self.control).await {
            self.batch.report_active_records(&self.partitions.progress);
        }
    }
}

// Methods that wait. Each wait also ends when the directive changes.

impl SinkLoop {
    /// Waits while the task is paused or suspended. Returns `false` if the task must stop.
    async fn wait_until_running(&mut self) -> Result<bool, Failure> {
        let (mut has_waited, mut is_commit_due) = (false, true);
        loop {
            // Process any commit response first, so that the committed offsets are up to date.
            self.poll_commit().await;
            self.commits.check()?;
            self.dead_letters.check()?;
            self.hooks.check()?;
            self.schedule_commits();
            let directive = self.control.directive();
            match directive {
                Directive::Run => {
                    if has_waited {
                        self.commits.schedule_group_check();
                        self.commit_signal.raise();
                    }
                    return Ok(true);
                }
                Directive::Stop { .. } => return Ok(false),
                Directive::Pause | Directive::TargetStopped => {
                    self.control.report(Report::Paused);
                    // A commit that is already in flight does not cover the last records before the pause.
                    if is_commit_due && !self.commits.is_in_flight() {
                        is_commit_due = false;
                        // Partitions that need reopening are detected again when the task resumes.
                        drop(self.commit().await);
                    }
                }
                Directive::Suspend => {}
            }
            // The check would be outdated by the time the task resumes, which starts another commit.
            self.commits.cancel_deferred();
            has_waited = true;
            self.control.phase.enter(directive.idle_phase());
            let idle_check = self.next_idle_check().filter(|_| directive != Directive::Suspend);
            tokio::select! {
                _ = sleep_until(idle_check.unwrap_or_else(Instant::now)), if idle_check.is_some() => {}
                _ = self.control.wait_for_change(directive) => is_commit_due = true,
                // A failed commit is retried at the next interval, just as for a running task.
                _ = self.commit_signal.wait(), if directive != Directive::Suspend => {
                    is_commit_due |= self.commit_signal.take();
                }
                () = self.commits.changed(), if directive != Directive::Suspend => {}
            }
        }
    }

    /// Waits for records, at most until an idle task is due to receive an empty `put`. Returns `false` if the main loop
    /// must handle something else first.
    async fn read(&mut self, batch: &mut ReadBatch) -> Result<bool, Failure> {
        self.control.phase.enter(Phase::Consume);
        // The time of the next empty `put` is fixed, so a commit that interrupts this wait does not postpone it.
        let idle_put_at = self.batch.idle_put_at();
        let due = self.next_wakeup(self.dead_letters.send_at().unwrap_or(idle_put_at).min(idle_put_at));
        let wait = due.saturating_duration_since(Instant::now());
        let max_records = self.dead_letters.errors.records_per_read(self.max_poll_records);
        let max_records = self.limiter.as_ref().map_or(max_records, |limiter| limiter.batch_size(max_records));
        let blocker = tokio::select! {
            blocker = self.partitions.read(batch, max_records, wait) => blocker?,
            _ = self.commit_signal.wait() => return Ok(false),
            () = self.commits.changed() => return Ok(false),
            result = self.discovery.wait_for_response() => {
                self.discovery.handle_response(result, &mut self.backoff)?;
                return Ok(false);
            }
            _ = self.control.wait_for_change_while_idle(Directive::Run) => return Ok(false),
        };
        if let Some(blocker) = blocker {
            self.back_off(blocker).await?;
            return Ok(false);
        }
        // A successful read shows that the brokers respond, unless the reader has no partitions and so contacted none.
        if !self.partitions.progress.is_empty() {
            self.backoff.on_response();
        }
        self.wait_until_deliverable(batch).await
    }

    /// Holds a batch back if the lease expired or the task was paused while it was being fetched. Returns `false` if
    /// the batch will be read again or the task must stop.
    async fn wait_until_deliverable(&mut self, batch: &ReadBatch) -> Result<bool, Failure> {
        if !self.wait_until_running().await? {
            return Ok(false);
        }
        self.control.report(Report::Running);
        let progress = &mut self.partitions.progress;
        if !progress.is_positioned() {
            // A flush failed during the pause and the reader must seek back. This batch is read again after the earlier
            // records.
            progress.schedule_seek(batch.partitions.iter().cloned());
            return Ok(false);
        }
        Ok(true)
    }

    /// Waits until the batch is due for a retry. Returns early for a commit, a discovery result or a new directive.
    async fn wait_for_retry(&mut self, retry_at: Instant) -> Result<(), Failure> {
        let due = self.next_wakeup(retry_at);
        self.control.phase.enter(Phase::Idle);
        tokio::select! {
            _ = sleep_until(due) => Ok(()),
            _ = self.commit_signal.wait() => Ok(()),
            () = self.commits.changed() => Ok(()),
            result = self.discovery.wait_for_response() => self.discovery.handle_response(result, &mut self.backoff),
            _ = self.control.wait_for_change(Directive::Run) => Ok(()),
        }
    }

    /// Waits until the dead letter queue may have capacity again.
    async fn wait_for_dead_letter_capacity(&mut self) {
        self.control.phase.enter(Phase::Ack);
        self.control.phase.stall_reasons.begin(StallCause::Acks, "the dead letter queue's send buffer is full");
        tokio::select! {
            _ = self.dead_letters.changed() => {}
            _ = self.commit_signal.wait() => {}
            () = self.commits.changed() => {}
            _ = self.control.wait_for_change(Directive::Run) => {}
        }
        // While a commit is in flight, raising the signal would only make this wait spin.
        if self.dead_letters.needs_commit() && !self.commits.is_in_flight() && !self.commits.is_deferred() {
            self.commit_signal.raise();
        }
    }

    /// Creates the dead letter topic if it does not exist. Returns `false` if the task must stop.
    async fn ensure_dead_letter_topic(&mut self) -> Result<bool, Failure> {
        loop {
            let Some(queue) = &self.dead_letters.errors.queue else { return Ok(true) };
            let created = tokio::select! {
                created = queue.ensure_topic() => Some(created),
                _ = self.control.wait_for_change(Directive::Run) => None,
            };
            match created {
                Some(Ok(())) => return Ok(true),
                Some(Err(error)) if error.is_retriable() => {
                    tracing::warn!(%error, "failed to look up or create the dead letter queue; retrying");
                    self.back_off(ReadBlocker::NoResponse(error.to_string())).await?;
                }
                Some(Err(error)) => return Err(queue.creation_failure(&error)),
                None => {}
            }
            if !self.wait_until_running().await? {
                return Ok(false);
            }
        }
    }

    /// Waits before the next read attempt. The delay depends on what blocked the read.
    async fn back_off(&mut self, blocker: ReadBlocker) -> Result<(), Failure> {
        let wait = match blocker {
            ReadBlocker::NoResponse(reason) => self.backoff.on_no_response(&reason),
            ReadBlocker::MaybeDeleted(reason) => {
                self.discovery.schedule_now();
                self.backoff.on_no_response(&reason)
            }
            ReadBlocker::LostPosition => {
                self.discovery.restart();
                return Ok(());
            }
            ReadBlocker::BriefPause => self.backoff.initial_delay(),
        };
        self.control.phase.enter(Phase::Idle);
        tokio::select! {
            _ = sleep(wait) => Ok(()),
            result = self.discovery.wait_for_response() => self.discovery.handle_response(result, &mut self.backoff),
            _ = self.control.wait_for_change(Directive::Run) => Ok(()),
        }
    }

    /// Returns the earliest of `other`, the next topic discovery, and the next check of a lost position or the group.
    fn next_wakeup(&self, other: Instant) -> Instant {
        let checks = self.discovery.next_due().into_iter().chain(self.partitions.next_check());
        checks.chain(self.next_idle_check()).fold(other, Instant::min)
    }
}

// Partition assignment.

impl SinkLoop {
    /// Applies pending assignment changes and seeks before reading. Returns `false` if the caller must check the
    /// directive again.
    async fn sync_partitions(&mut self) -> Result<bool, Failure> {
        if let Some(discovered) = self.discovery.poll_topics() {
            self.update_assignment(discovered).await?;
            if self.control.directive() != Directive::Run {
                return Ok(false);
            }
        }
        self.apply_task_requests().await?;
        if self.control.directive() != Directive::Run {
            return Ok(false);
        }
        let mut blocker = self.partitions.reset_lost_positions(&mut self.control, &mut self.backoff).await?;
        self.task.context().add_resets(self.partitions.resets.drain(..));

        for (partition, gap) in self.partitions.gaps.drain(..).filter(|_| !self.task.context().reports_gaps()) {
            partitions::mark_gap(&self.control.phase.stall_reasons.health().tables(), &partition, gap);
        }

        for (partition, offset) in self.partitions.take_truncation_points() {
            self.dead_letters.forget_from(&partition, offset);
            self.batch.forget_skipped(&[partition]);
            // Commit soon. The committed offset may be past the truncation point, in which case a restart would skip
            // the new records.
            self.commit_signal.raise();
        }
        if blocker.is_none() && !self.partitions.progress.is_positioned() {
            self.batch.discard_for_seek(&mut self.partitions.progress);
            self.task.context().set_read_starts(self.partitions.progress.seeks());
            blocker = self.partitions.seek().await?;
        }
        let Some(blocker) = blocker else { return Ok(true) };
        self.back_off(blocker).await?;
        Ok(false)
    }

    /// Closes partitions that no longer exist and opens new ones.
    async fn update_assignment(&mut self, discovered: DiscoveredTopics) -> Result<(), Failure> {
        let assigned = self.discovery.selection.partitions(&discovered);
        self.share_rate_limit(assigned.len(), &discovered);
        let removed = self.partitions.progress.removed_partitions(&discovered, &assigned);
        if !removed.is_empty() {
            let names: Vec<String> = removed.iter().map(ToString::to_string).collect();
            tracing::warn!(
                partitions = names.join(","),
                "closing partitions that were deleted, recreated or are no longer visible"
            );
            // Records of deleted partitions cannot be read again, so drop their pending dead letters. Otherwise those
            // would block all commits, and any task callback that waits for them.
            self.dead_letters.set_deleted_partitions(&removed);
            let closed = self.close(&removed).await;
            self.dead_letters.set_deleted_partitions(&[]);
            closed?;
        }
        self.partitions.progress.update_topics(discovered, &assigned);
        self.task.set_partition_counts(&self.partitions.progress);
        self.open(self.partitions.progress.unopened(&assigned)).await?;
        let stall_reasons = &self.control.phase.stall_reasons;
        stall_reasons.health().set_input_setting(Some(self.discovery.selection.setting()));
        let expected = || self.offset_store.expected_topics();
        let missing = self.discovery.selection.missing(self.partitions.progress.topics(), expected);
        stall_reasons.set_missing_input(missing.as_deref());
        match self.partitions.progress.unopened(&assigned).first() {
            None => stall_reasons.end(StallCause::Partitions),
            Some(missing) => {
                stall_reasons.begin(StallCause::Partitions, &missing.to_string());
                self.discovery.schedule_after(self.backoff.next_backoff().max(MISSING_TOPIC_INTERVAL));
            }
        }
        self.partitions.on_discovery_done();
        Ok(())
    }

    /// Closes partitions that no longer exist or must be reopened at another offset. The task flushes first, as before
    /// any close. Nothing is committed, because the commit would apply to a recreated topic or overwrite an external
    /// offset change.
    async fn close(&mut self, removed: &[TopicPartition]) -> Result<(), Failure> {
        if self.commits.cancel_deferred() {
            self.commit_signal.raise();
        }

        self.partitions.remove(removed)?;
        self.batch.forget(removed);
        let progress = &mut self.partitions.progress;
        // Also flush partitions whose position was reset because it was no longer in the log. The task may still buffer
        // their records, which cannot be read again.
        let mut unflushed = progress.to_commit();
        unflushed.extend(progress.uncommitted());
        unflushed.retain(|partition, _| removed.contains(partition));
        if !unflushed.is_empty()
            && let Err(failure) = self.dead_letters.drive_during(self.task.pre_commit(&unflushed)).await
        {
            // Rewind every partition, because the task may have dropped its buffer for the other partitions too.
            tracing::error!(
                failure = failure.message,
                "flush failed; records since the last commit will be redelivered"
            );
            progress.rewind_to_committed();
        }
        // Remove the partitions before `close`, which may fail, so that the task's final commit cannot include them.
        progress.close_partitions(removed);
        self.dead_letters.drive_during(self.task.close(removed)).await?;
        self.task.assign(progress);
        Ok(())
    }

    /// Opens partitions. A partition stays closed for now in two cases:
    ///
    /// * No broker responded to the request for its start offset.
    /// * It is part of the in-flight commit. That commit is for a topic that has since been deleted, and its result
    ///   could be mistaken for a commit of the recreated topic.
    async fn open(&mut self, mut unopened: Vec<TopicPartition>) -> Result<(), Failure> {
        self.poll_commit().await;
        unopened.retain(|partition| !self.commits.is_committing(partition));
        if unopened.is_empty() {
            return Ok(());
        }
        let opened = self.partitions.add(unopened, &mut self.control).await?;
        if opened.is_empty() {
            return Ok(());
        }
        self.backoff.on_response();
        self.batch.report_positions(&self.partitions.progress, &opened);
        self.task.assign(&self.partitions.progress);
        self.task.set_read_starts(&self.partitions.progress, &opened);
        self.task.open(&opened).await?;
        // Commit the start offsets early. Otherwise, if this worker dies, the next holder would apply
        // `auto.offset.reset` again and could skip records.
        if !self.partitions.progress.to_commit().is_empty() {
            self.commit_signal.raise();
        }
        Ok(())
    }

    async fn apply_task_requests(&mut self) -> Result<(), Failure> {
        let requests = self.task.take_requests();
        if !requests.rewinds.is_empty() && self.commits.is_in_flight() {
            let wait_limit = self.commits.timeout;
            // Wait for the commit, because the rewind target is compared with the committed offset.
            tokio::select! {
                () = self.commits.changed() => self.poll_commit().await,
                _ = sleep(wait_limit) => {}
                _ = self.control.wait_for_change(Directive::Run) => {}
            }
        }
        let is_commit_requested = requests.commit;
        self.batch.prefetcher.pause(&requests.pause);
        self.partitions.apply_requests(requests, &self.discovery.selection)?;
        let stall_reasons = &self.control.phase.stall_reasons;
        match self.partitions.progress.count_if_all_paused() {
            Some(count) => _ = stall_reasons.begin(StallCause::Paused, &format!("paused partitions: {count}")),
            None => stall_reasons.end(StallCause::Paused),
        }
        if is_commit_requested {
            self.partitions.progress.request_flush();
            self.commit_signal.raise();
        }
        Ok(())
    }
}
