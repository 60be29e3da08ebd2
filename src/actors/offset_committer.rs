//! Commits the offsets of one task whenever its commit timer fires. All state is shared with the task runner, so the
//! actor can crash and restart without affecting the task.

use std::time::{Duration, Instant};

use actix::prelude::*;

use crate::runtime::commit_target::CommitTarget;
use connect_failpoints::Failpoint;
use connect_pipeline::flush_offsets;
use connect_storage::offset_store::OffsetError;
use connect_storage::status_records::UnitId;

/// The pause between starting a transaction's commit and checking whether a transaction is due again.
const TRANSACTION_RECHECK_DELAY: Duration = Duration::from_millis(100);

pub struct OffsetCommitter {
    /// Used for logging.
    unit: UnitId,
    target: CommitTarget,
    flushing: bool,
}

impl OffsetCommitter {
    pub fn new(unit: UnitId, target: CommitTarget) -> Self {
        OffsetCommitter { unit, target, flushing: false }
    }

    fn commit(&mut self, context: &mut Context<Self>) {
        Failpoint::OffsetCommitter.hit();
        match &self.target {
            CommitTarget::Sink(signal) => signal.raise(),
            // Skip the flush if there is no lease, or if a flush is still running. A second flush would not speed up a
            // slow one.
            CommitTarget::Source { lease, .. } if self.flushing || !lease.is_valid() => {}
            CommitTarget::Source { delivery, offsets, timeout, metrics, .. } => {
                let (delivery, offsets, timeout) = (delivery.clone(), offsets.clone(), *timeout);
                let (unit, metrics) = (self.unit.clone(), metrics.clone());
                self.flushing = true;
                let flush = async move {
                    let started_at = Instant::now();
                    let flushed = flush_offsets(&delivery, &offsets, timeout).await;
                    metrics.record_offset_commit(flushed.is_ok(), started_at.elapsed());
                    match flushed {
                        Ok(0) => {}
                        Ok(partitions) => tracing::debug!(%unit, partitions, "wrote offsets"),
                        // No warning is needed: either the transaction can still finish, or the task fails and reports
                        // the error.
                        Err(error @ OffsetError::Transaction(_)) => {
                            tracing::debug!(%unit, %error, "the transaction has not finished");
                        }
                        Err(error) => {
                            tracing::warn!(%unit, %error, "failed to write offsets; retrying at the next interval");
                        }
                    }
                };
                context.spawn(flush.into_actor(self).map(|(), committer, _| committer.flushing = false));
            }
        }
    }

    /// Commits at the worker-wide interval, unless the task's transactions have their own interval.
    fn tick(&mut self, context: &mut Context<Self>) {
        if let CommitTarget::Source { delivery, .. } = &self.target
            && delivery.has_interval_transaction()
        {
            return;
        }
        self.commit(context);
    }

    /// Commits at each tick of the commit timer. A task with nothing to commit has none.
    fn commit_at_ticks(&mut self, context: &mut Context<Self>) {
        let target = self.target.clone();
        let due = async move { target.timer().wait_until_due().await };

        context.spawn(due.into_actor(self).map(|(), committer, context| {
            committer.tick(context);
            committer.commit_at_ticks(context);
        }));
    }

    /// Commits each transaction once its own interval has elapsed, or its runner has left it open for too long.
    fn commit_due_transactions(&mut self, context: &mut Context<Self>) {
        let CommitTarget::Source { delivery, .. } = &self.target else { return };
        if !delivery.is_transactional() {
            return;
        }
        let delivery = delivery.clone();
        let due = async move { delivery.wait_until_transaction_due().await };
        context.spawn(due.into_actor(self).map(|(), committer, context| {
            committer.commit(context);
            // The transaction remains due until its commit finishes, so pause before waiting again to avoid a busy
            // loop.
            context.run_later(TRANSACTION_RECHECK_DELAY, OffsetCommitter::commit_due_transactions);
        }));
    }
}

impl Actor for OffsetCommitter {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        self.commit_at_ticks(context);
        self.commit_due_transactions(context);
    }
}

/// Worker to committer: a verification waits for the task's offsets.
#[derive(Message)]
#[rtype(result = "()")]
pub struct CommitNow;

impl Handler<CommitNow> for OffsetCommitter {
    type Result = ();
    fn handle(&mut self, _: CommitNow, context: &mut Context<Self>) {
        self.commit(context);
    }
}

/// Worker to committer: the task has stopped.
#[derive(Message)]
#[rtype(result = "()")]
pub struct StopCommitter;

impl Handler<StopCommitter> for OffsetCommitter {
    type Result = ();
    fn handle(&mut self, _: StopCommitter, context: &mut Context<Self>) {
        context.stop();
    }
}
