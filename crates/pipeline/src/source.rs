//! Implements the source task runner, the loop that polls a task and then transforms, converts and sends its records.
//! After Kafka acknowledges the records, their offsets are written and the task is told so (the "upstream commit").
//!
//! The runner follows a directive (run, pause, suspend or stop) from the actor that supervises it. It is suspended
//! while the worker has no lease. A chain is a task's transformations and converters, and it is "remote" if it runs in
//! another process.
//!
//! The central invariant: an offset is written only once its record and all earlier records of the same source
//! partition are acknowledged, and the task is notified (`commit_record`, `commit`) only after the offset is durable.
//! In a graceful shutdown, everything that the task has read is sent and committed before `stop` is called, including
//! records that the runner has not taken from the task yet.
//!
//! An exactly-once source writes records and offsets in one transaction. The order is the same: the task is notified
//! only of committed records. While it has a backlog, it may be polled before its earlier records are committed; see
//! `poll_ahead`.
//!
//! This file has the main loop, which polls and waits. `startup` runs before it and `shutdown` after it. A batch passes
//! through `sending`, which calls `conversion` and `hooks`, and `commits` writes its offsets. `throttle` applies a rate
//! limit.

mod bad_records;
mod commits;
mod conversion;
mod hooks;
mod idle;
mod poll_ahead;
mod polled;
mod sending;
mod shutdown;
mod startup;
mod throttle;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{Props, SourceRecord, SourceTask, SourceTaskContext};
use futures_util::future::{BoxFuture, poll_immediate};
use tokio::time::{Instant, sleep, sleep_until};

use super::control::{Control, Directive, Report};
use super::convert::SourceConverter;
use super::delivery::{Delivery, end_transaction_in_background};
use super::errors::{ErrorHandling, SourceDeadLetterQueue};
use super::failure::Failure;
use super::phase::Phase;
use super::remote_chain::Chain;
use super::stall::StallCause;
use super::topic_creation::TopicCreation;
use super::topic_filter::TopicFilter;
use super::topic_tracker::TopicTracker;
use super::transaction::PollOrder;
use super::transaction_init::InitTransactions;
use super::truncations::TruncationFilter;
use super::yielding::{consume_batch_budget, yield_stealable};
pub use commits::flush_offsets;
use connect_metrics::TaskMetrics;
use connect_storage::offset_store::ConnectorOffsets;
use idle::{IDLE_WAIT_MAX, idle_deadline};
use poll_ahead::PollAhead;
use polled::PolledBatch;
pub use throttle::SourceThrottle;

/// The delay before records are offered again to a disconnected writer.
const SEND_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The delay after a retriable error from `poll`.
const POLL_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Runs a source task. The fields are its dependencies.
pub struct SourceTaskRunner {
    /// A newly created task instance.
    pub task: Box<dyn SourceTask>,
    /// The context through which the task makes requests.
    pub context: SourceTaskContext,
    /// The task's configuration.
    pub props: Props,
    /// Transformations and converters.
    pub converter: Chain<SourceConverter>,
    /// The topics that the task may write to. A record for any other topic fails the task.
    pub writable_topics: TopicFilter,
    /// Creates the topics that the task writes to.
    pub creation: TopicCreation,
    /// Set for a change capture source that sends truncations without having been told to.
    pub truncations: Option<TruncationFilter>,
    /// Tracks the topics that the task writes to.
    pub topics: TopicTracker,
    /// Acquires the task's transactional id. Set only for a transactional task.
    pub transactions: Option<InitTransactions>,
    /// Sends records and tracks their acknowledgements.
    pub delivery: Arc<Delivery>,
    /// Handles records that cannot be processed.
    pub errors: ErrorHandling,
    /// The dead letter queue for skipped records, if configured.
    pub queue: Option<Box<SourceDeadLetterQueue>>,
    /// Where offsets are written.
    pub offsets: Arc<ConnectorOffsets>,
    /// The timeout of one offset flush (`offset.flush.timeout.ms`).
    pub flush_timeout: Duration,
    /// Set if the connector has a rate limit.
    pub throttle: Option<Box<SourceThrottle>>,
    /// The control channel to the task's actor.
    pub control: Control,
    pub metrics: Arc<TaskMetrics>,
}

impl SourceTaskRunner {
    /// Runs the task until it is stopped or fails. The caller must call [`SourceTaskRunner::finish`] afterwards, even
    /// after a panic.
    ///
    /// An unboxed future would be compiled in the caller's crate, which release builds optimize less.
    #[inline(never)]
    pub fn run(&mut self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(self.run_until_stopped())
    }

    /// Each of thousands of idle tasks holds one of these futures. To keep it small, the futures that an idle task
    /// does not need are boxed where they are awaited.
    async fn run_until_stopped(&mut self) -> Result<(), Failure> {
        // A task that is created in the paused state starts only when it is resumed.
        if !self.wait_until_running().await?
            || !self.prepare_offsets().await?
            || !self.ensure_dead_letter_topic().await?
            || !Box::pin(self.start_hooks()).await?
        {
            return Ok(());
        }
        self.converter.start(&self.control.phase).await?;
        self.enter(Phase::Initialize);
        self.control.phase.stall_reasons.follow(self.metrics.health());
        let context = self.context.clone().with_health(self.metrics.health().clone());
        self.task.initialize(context).await.map_err(|error| Failure::new(Phase::Initialize, &error))?;
        self.enter(Phase::Start);
        let props = std::mem::take(&mut self.props);
        self.task.start(props).await.map_err(|error| Failure::new(Phase::Start, &error))?;
        self.delivery.mark_task_started();
        if !self.task.allows_poll_ahead() {
            self.delivery.forbid_polling_ahead();
        }
        // A transaction must not stay open while the task waits for its rate limit.
        if self.throttle.is_some() {
            self.delivery.forbid_polling_ahead();
        }
        if let Some(acknowledgements) = self.task.acknowledgements() {
            self.delivery.set_ack_listener(acknowledgements);
        }
        if let Some(metrics) = self.task.plugin_metrics() {
            self.metrics.publish(metrics);
        }
        if self.task.avoids_oversized_records() {
            self.delivery.track_oversized();
        } else if let Some(oversized_handler) = self.errors.oversized_record_handler(self.queue.as_deref()) {
            self.delivery.skip_oversized(oversized_handler);
        }
        let mut polled = Box::<PolledBatch>::default();
        let mut poll_ahead = Box::<PollAhead>::default();
        while self.wait_until_running().await? {
            self.control.report(Report::Running);
            self.check_hooks()?;
            if polled.is_empty() {
                self.pass_on_confirmation();
            }
            if self.should_flush_now() {
                Box::pin(self.flush_on_request()).await;
            }
            self.delivery.mark_commit_due_if_idle();
            self.commit_upstream_if_due().await;
            if !self.wait_for_capacity().await? {
                continue;
            }

            let may_poll_ahead =
                self.delivery.is_transactional() && polled.is_empty() && poll_ahead.is_allowed(Instant::now());
            let order = if may_poll_ahead { self.delivery.order_next_poll() } else { PollOrder::AfterCommit };
            let is_ahead = order != PollOrder::AfterCommit;
            if !is_ahead && !self.end_transaction_if_due().await? {
                continue;
            }

            if self.throttle.is_some() && !Box::pin(self.wait_for_rate_limit()).await? {
                continue;
            }

            if polled.is_empty() {
                let started_at = Instant::now();
                *polled = self.poll(order).await?;

                let duration = started_at.elapsed();
                poll_ahead.add_poll(polled.record_count(), is_ahead, started_at, duration);
                if polled.has_records() {
                    self.metrics.record_batch_duration(duration);
                    self.delivery.mark_unsent_records();
                }
            }
            // The lease may have expired, or a pause or stop may have arrived, during `poll`. If so, hold the batch.
            if self.control.directive() != Directive::Run {
                continue;
            }
            if polled.is_empty() {
                if let Some((partition, offset)) = self.task.reached() {
                    self.delivery.advance_offset(&partition, offset);
                }

                // After an empty poll ahead, the next iteration ends the transaction.
                if !is_ahead {
                    self.wait_for_next_poll().await;
                }
            } else {
                Box::pin(self.send_until_boundary(&mut polled)).await?;
                consume_batch_budget().await;
            }
        }
        // A batch held back by a pause or stop has its last chance to be sent here.
        Box::pin(self.send_remaining(*polled)).await?;
        Ok(())
    }

    /// Tracks the task's confirmation of how far it has read. All polled records must have been submitted.
    fn pass_on_confirmation(&self) {
        if let Some((time, interval)) = self.metrics.health().tables().take_read_through() {
            self.metrics.copy.confirm(time, interval, self.delivery.visibility_check());
        }
    }

    /// Waits while the task is paused or suspended. Returns `false` if the task must stop.
    async fn wait_until_running(&mut self) -> Result<bool, Failure> {
        loop {
            let directive = self.control.directive();
            match directive {
                Directive::Run => return Ok(true),
                Directive::Stop { .. } => return Ok(false),
                Directive::Pause | Directive::TargetStopped => self.control.report(Report::Paused),
                Directive::Suspend => {}
            }
            // Records in flight when a pause starts are still delivered, and their offsets are committed.
            let paused = directive == Directive::Pause;
            if paused && self.delivery.is_transactional() {
                self.end_transaction(directive).await?;
            }
            self.enter(directive.idle_phase());

            // A paused task wakes to resend records, or else for its `commit` calls.
            let wake_at = match self.delivery.is_idle() {
                true => self.delivery.commit_timer().idle_tick_within(Duration::ZERO),
                false => Some(Instant::now() + SEND_RETRY_DELAY),
            };

            tokio::select! {
                _ = self.control.wait_for_change(directive) => {}
                _ = self.delivery.wait_for_flush(), if paused => self.commit_upstream_if_due().await,
                _ = self.delivery.changed(), if paused => {
                    self.delivery.process_acks_and_send()?;
                }
                _ = sleep_until(wake_at.unwrap_or_else(Instant::now)), if paused && wake_at.is_some() => {
                    self.delivery.process_acks_and_send()?;
                    self.delivery.mark_commit_due_if_idle();
                    self.commit_upstream_if_due().await;
                }
            }
        }
    }

    /// Polls the next batch. A `poll` in progress is cancelled when the task must stop. Its records are not committed
    /// and are read again, unless the task returns them from `drain`.
    async fn poll(&mut self, order: PollOrder) -> Result<PolledBatch, Failure> {
        self.enter(Phase::Poll);
        let polled = match order {
            PollOrder::AfterCommit => await_while_delivering(&mut self.control, &self.delivery, self.task.poll()).await,
            PollOrder::DuringCommit | PollOrder::InTransaction => Box::pin(self.poll_ahead(order)).await,
        };
        let Some(polled) = polled? else { return Ok(PolledBatch::default()) };

        match polled {
            Err(error) if error.is_retriable() => {
                self.enter(Phase::Idle);
                self.control.record_retry(Phase::Poll, &error);
                tokio::select! {
                    _ = sleep(POLL_RETRY_DELAY) => {}
                    _ = self.control.wait_for_change(Directive::Run) => {}
                }
                Ok(PolledBatch::default())
            }
            polled => {
                let stall_reasons = &self.control.phase.stall_reasons;
                stall_reasons.end(StallCause::Retries(Phase::Poll));
                stall_reasons.set_missing_input(self.task.missing_input().as_deref());
                self.with_boundaries(polled)
            }
        }
    }

    /// Calls `poll` and starts committing the open transaction, unless the records may join it and are ready at once.
    /// Returns `None` if the task must stop.
    async fn poll_ahead(
        &mut self,
        order: PollOrder,
    ) -> Result<Option<connect_api::Result<Vec<SourceRecord>>>, Failure> {
        let SourceTaskRunner { task, control, delivery, offsets, flush_timeout, .. } = self;
        let mut polling = task.poll();

        if order == PollOrder::InTransaction
            && let Some(polled) = poll_immediate(&mut polling).await
        {
            return Ok(Some(polled));
        }

        if control.may_commit() {
            end_transaction_in_background(delivery, offsets, *flush_timeout);
            // Let the commit start now. Until this task yields, no other thread can run it.
            yield_stealable().await;
        }

        await_while_delivering(control, delivery, polling).await
    }

    /// Combines the polled records with the transaction boundaries that the task requested, and with their errors.
    fn with_boundaries(&mut self, polled: connect_api::Result<Vec<SourceRecord>>) -> Result<PolledBatch, Failure> {
        let batch = polled.and_then(|records| {
            let ends = self.context.transaction_context().map(|context| context.take_ends(records.len()));
            let bad = self.task.take_bad_records().into_iter().filter(|(index, _)| *index < records.len()).collect();

            Ok(PolledBatch::new(records, ends.transpose()?.unwrap_or_default(), bad))
        });
        batch.map_err(|error| Failure::new(Phase::Poll, &error))
    }

    /// Waits for the poll interval after an empty poll, handling any work that becomes due.
    async fn wait_for_next_poll(&mut self) {
        self.enter(Phase::Idle);
        let interval = self.task.poll_interval();
        if interval.is_zero() {
            // The task is expected to wait inside `poll`. In case it does not, yield so that it cannot monopolize the
            // thread.
            return consume_batch_budget().await;
        }
        let SourceTaskRunner { task, control, delivery, .. } = self;
        let poll_at = idle_deadline(Instant::now(), interval);
        let deadline = poll_at.min(delivery.commit_timer().idle_tick_within(IDLE_WAIT_MAX).unwrap_or(poll_at));

        let mut changed = pin!(task.changed());
        loop {
            let has_in_flight = !delivery.is_idle();
            // Use one timer for the earlier deadline, because each timer makes the future larger.
            let wake_at = if has_in_flight { deadline.min(Instant::now() + SEND_RETRY_DELAY) } else { deadline };
            let result = tokio::select! {
                biased;
                _ = wait_for_directive_change(control, delivery, Directive::Run) => return,
                _ = sleep_until(wake_at) => {
                    if Instant::now() >= deadline { return } else { delivery.process_acks_and_send() }
                }
                _ = delivery.wait_for_flush() => return,
                // The next iteration of the main loop reports the failure.
                _ = delivery.wait_for_lost_transaction() => return,
                _ = delivery.wait_for_work(), if has_in_flight => delivery.process_acks_and_send(),
                () = &mut changed => return,
            };
            if result.is_err() {
                // The next iteration of the main loop gets the same error and reports it.
                return;
            }
        }
    }

    fn enter(&self, phase: Phase) {
        self.control.phase.enter(phase);
    }
}

/// Waits until the directive differs from `current`. A timer for the lease expiry is set only while there are
/// unacknowledged records, which may have to be resent as soon as the lease is renewed.
async fn wait_for_directive_change(control: &mut Control, delivery: &Delivery, current: Directive) {
    match delivery.is_idle() {
        true => control.wait_for_change_while_idle(current).await,
        false => control.wait_for_change(current).await,
    }
}

/// Awaits `work` without a timeout, while processing acknowledgements and resending failed records. Returns `None`,
/// dropping `work`, if the task must stop.
async fn await_while_delivering<T>(
    control: &mut Control,
    delivery: &Delivery,
    mut work: impl Future<Output = T> + Unpin,
) -> Result<Option<T>, Failure> {
    loop {
        let current = control.directive();
        if let Directive::Stop { .. } = current {
            return Ok(None);
        }

        // Resend records that the client has failed, for example because another task sharing it was revoked.
        let has_in_flight = current != Directive::Suspend && !delivery.is_idle();
        tokio::select! {
            biased;
            output = &mut work => return Ok(Some(output)),
            failure = delivery.wait_for_lost_transaction() => return Err(failure),
            _ = wait_for_directive_change(control, delivery, current) => {}
            _ = delivery.wait_for_work(), if has_in_flight => drop(delivery.process_acks_and_send()?),
            _ = sleep(SEND_RETRY_DELAY), if has_in_flight => drop(delivery.process_acks_and_send()?),
        }
    }
}

#[cfg(test)]
mod tests;
