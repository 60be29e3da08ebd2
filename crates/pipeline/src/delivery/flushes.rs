//! Tells the offset committer which offsets it may write, and records the outcome.

use std::time::Duration;

use connect_api::{RecordMetadata, SourceRecord};
use tokio::time::Instant;

use super::{Delivery, Inner};
use crate::stall::{Stall, StallCause};
use crate::submitted_records::Committable;

use connect_storage::offset_store::OffsetError;

impl Delivery {
    /// Processes acknowledgements and returns the offsets that may be written, or `None` if the task was abandoned.
    pub(crate) fn committable(&self) -> Option<Committable> {
        let mut inner = self.lock();
        if inner.revoked {
            return None;
        }
        if let Err(failure) = self.process_acks(&mut inner) {
            // The runner hits the same failure in its next iteration and reports it. The offsets of the records that
            // were acknowledged before the failure can still be committed.
            tracing::debug!(failure = failure.message, "failed to process all acknowledgements");
        }
        Some(inner.submitted.committable())
    }

    /// Acquires the lock for writing offsets. The committer and a stopping runner may flush concurrently.
    pub(crate) async fn lock_flush(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.flush_lock.lock().await
    }

    /// Marks these offsets as durable, which allows the upstream commit.
    pub(crate) fn mark_flushed(&self, written: &Committable) {
        let mut inner = self.lock();
        inner.submitted.mark_durable(written);
        inner.upstream.commit_due = true;
        inner.offset_stall = None;
        if inner.submitted.is_all_durable() {
            self.commit_timer.disarm();
        }

        let Inner { transactions, task_acks, .. } = &mut *inner;
        if let Some(transactions) = transactions {
            let records = transactions.end();
            // Offset-only transactions are not counted, because they would pin the minimum size at 0.
            if let Some(metrics) = self.metrics.as_ref().filter(|_| records > 0) {
                metrics.record_transaction_size(records);
            }
            task_acks.iter_mut().for_each(|acks| acks.notify());
        }
        drop(inner);
        self.flush_signal.notify_one();
    }

    /// Counts a commit tick that has passed with nothing to write as an empty flush, which makes the upstream commit
    /// due. An idle task thus gets its `commit` calls when it is awake anyway.
    pub(crate) fn mark_commit_due_if_idle(&self) {
        if !self.commit_timer.take_idle_tick() {
            return;
        }

        self.lock().upstream.commit_due = true;

        if let Some(metrics) = &self.metrics {
            metrics.record_offset_commit(true, Duration::ZERO);
        }
    }

    /// Records that an offset write failed.
    pub(crate) fn mark_flush_failed(&self, error: &OffsetError) {
        let mut inner = self.lock();
        let since = inner.offset_stall.as_ref().map_or_else(Instant::now, |stall| stall.since);
        inner.offset_stall = Some(Stall::new(StallCause::Offsets, since, Some(&error.to_string())));
    }

    /// Waits until a flush finishes.
    pub(crate) async fn wait_for_flush(&self) {
        self.flush_signal.notified().await;
    }

    /// If `commit` is due, returns the records whose offsets have become durable, for `commit_record`.
    pub(crate) fn take_upstream_commit(&self) -> Option<Vec<(SourceRecord, Option<RecordMetadata>)>> {
        let mut inner = self.lock();
        let Inner { submitted, upstream, .. } = &mut *inner;
        upstream.take_durable_records(submitted)
    }
}
