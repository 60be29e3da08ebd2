//! Applies a connector's rate limit to a sink task, which then reads small batches and waits between them.

use connect_backend::ReadBatch;
use tokio::time::Instant;

use super::SinkLoop;
use super::progress::DiscoveredTopics;
use crate::blocks;
use crate::control::Directive;
use crate::failure::Failure;

impl SinkLoop {
    /// Divides the limit by partitions, so that none of it goes to a task that has nothing to read.
    pub(super) fn share_rate_limit(&mut self, assigned: usize, discovered: &DiscoveredTopics) {
        let Some(limiter) = &mut self.limiter else { return };
        let selected = discovered.iter().filter(|(name, _)| self.discovery.selection.selects(name));

        limiter.set_share(assigned, selected.map(|(_, topic)| topic.partitions as usize).sum());
    }

    /// Like [`SinkLoop::next_batch`], for a task with a limit.
    pub(super) async fn next_limited_batch(&mut self, fetched: &mut ReadBatch) -> Result<bool, Failure> {
        let now = Instant::now();
        let delay = self.limiter.as_ref().map(|limiter| limiter.delay(now.into_std())).unwrap_or_default();
        let idle_put_at = self.batch.idle_put_at();

        if let (Some(limiter), Some(limit)) = (&self.limiter, &mut fetched.limit) {
            limit.max = limit.max.min(blocks::weight_of_rows(limiter.batch_size(blocks::BATCH_ROWS)));
        }

        if delay.is_zero() {
            if !self.read(fetched).await? {
                return Ok(false);
            }
        } else if now >= idle_put_at && self.control.directive() == Directive::Run {
            // Tasks rotate files and respond to their coordinators in an empty `put`.
            fetched.clear();
        } else {
            self.wait_for_retry(idle_put_at.min(now + delay)).await?;
            return Ok(false);
        }

        if let Some(limiter) = &mut self.limiter {
            limiter.consume(blocks::rows_in_batch(fetched), fetched.size(), Instant::now().into_std());
        }

        self.fill(fetched).await
    }
}
