//! Applies a connector's rate limit to a source task.
//!
//! A polled batch is sent in small parts, with a wait after each. An exactly-once source sends whole batches instead,
//! because a poll must stay in one transaction, and waiting inside a transaction could make it time out.

use connect_backoff::{RateLimit, RateLimiter};
use tokio::time::{Instant, sleep};

use super::{SEND_RETRY_DELAY, SourceTaskRunner, flush_offsets};
use crate::control::Directive;
use crate::failure::Failure;
use crate::outgoing::OutgoingRecord;
use crate::phase::Phase;

/// One task's share of a rate limit.
pub struct SourceThrottle {
    limiter: RateLimiter,
    /// Whether the task's `commit` was skipped because a batch was only partly sent.
    pub(super) has_skipped_commit: bool,
}

impl SourceThrottle {
    /// Returns `None` if there is no limit.
    pub fn new(limit: RateLimit, task_count: u32) -> Option<Box<Self>> {
        let mut limiter = RateLimiter::new(limit);
        limiter.set_share(1, task_count as usize);

        (!limit.is_unlimited()).then(|| Box::new(SourceThrottle { limiter, has_skipped_commit: false }))
    }

    /// Counts a batch. `rows` includes those that a transformation has dropped.
    pub(super) fn count(&mut self, rows: usize, batch: &[Option<OutgoingRecord>]) {
        let bytes = batch.iter().flatten().map(|outgoing| outgoing.record.size()).sum();

        self.limiter.consume(rows, bytes, Instant::now().into_std());
    }
}

impl SourceTaskRunner {
    /// Returns how many records or rows to send at once. A stopping task sends all that it has polled.
    pub(super) fn records_per_send(&self) -> usize {
        match &self.throttle {
            Some(throttle) if !self.delivery.is_transactional() && self.control.directive() == Directive::Run => {
                throttle.limiter.batch_size(usize::MAX)
            }
            _ => usize::MAX,
        }
    }

    /// Returns `true` if the limit permits more records. Otherwise waits until it does or other work is due.
    pub(super) async fn wait_for_rate_limit(&mut self) -> Result<bool, Failure> {
        let Some(throttle) = &self.throttle else { return Ok(true) };
        let delay = throttle.limiter.delay(Instant::now().into_std());

        if delay.is_zero() || self.delivery.is_in_task_defined_transaction() {
            return Ok(!self.make_up_for_skipped_commit().await);
        }

        self.enter(Phase::Idle);
        let has_in_flight = !self.delivery.is_idle();

        tokio::select! {
            _ = sleep(delay) => {}
            _ = self.control.wait_for_change(Directive::Run) => {}
            _ = self.delivery.wait_for_flush() => {}
            failure = self.delivery.wait_for_lost_transaction() => return Err(failure),
            _ = self.delivery.wait_for_work(), if has_in_flight => {}
            _ = sleep(SEND_RETRY_DELAY), if has_in_flight => {}
        }

        Ok(false)
    }

    /// Writes the offsets between two polls, which makes the task's `commit` due. Regular commits nearly always fall
    /// inside a batch, so the task might otherwise never release anything upstream. Returns whether it was needed.
    async fn make_up_for_skipped_commit(&mut self) -> bool {
        let Some(throttle) = self.throttle.as_mut().filter(|throttle| throttle.has_skipped_commit) else {
            return false;
        };
        if self.delivery.has_unsent_records() || self.delivery.is_transactional() {
            return false;
        }

        throttle.has_skipped_commit = false;
        self.enter(Phase::OffsetWrite);

        tokio::select! {
            biased;
            _ = self.control.wait_for_change(Directive::Run) => {}
            // After an error, the offset committer tries again and reports it.
            _ = flush_offsets(&self.delivery, &self.offsets, self.flush_timeout) => {}
        }

        true
    }
}
