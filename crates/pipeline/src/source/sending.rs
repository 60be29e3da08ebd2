//! Submits a source task's polled records to its delivery, once they are converted and their topics exist.

use std::pin::pin;

use connect_api::SourceRecord;
use tokio::time::sleep;

use super::bad_records::BadRecords;
use super::polled::PolledBatch;
use super::{SEND_RETRY_DELAY, SourceTaskRunner, await_while_delivering};
use crate::blocks;
use crate::control::{Control, Directive};
use crate::delivery::{Delivery, time_left, with_deadline};
use crate::failure::Failure;
use crate::outgoing::OutgoingRecord;
use crate::phase::Phase;
use crate::truncations::{Truncation, TruncationFilter};

impl SourceTaskRunner {
    /// Waits until the writer has accepted all converted records. Returns `false` if the caller must check the
    /// directive again.
    pub(super) async fn wait_for_capacity(&mut self) -> Result<bool, Failure> {
        self.enter(Phase::Send);
        loop {
            if self.control.directive() != Directive::Run {
                return Ok(false);
            }
            let unsent_count = self.delivery.process_acks_and_send()?;
            if self.delivery.is_full() {
                self.flush_early().await;
                return Ok(false);
            }
            if unsent_count == 0 {
                return Ok(true);
            }
            tokio::select! {
                _ = self.delivery.changed() => {}
                _ = sleep(SEND_RETRY_DELAY) => {}
                // A batch that was polled during a commit can be sent as soon as the commit ends.
                _ = self.delivery.wait_for_flush(), if self.delivery.has_poll_boundary() => return Ok(false),
                _ = self.control.wait_for_change(Directive::Run) => return Ok(false),
            }
        }
    }

    /// Sends the records up to the next transaction boundary, or as many as the rate limit permits at once.
    pub(super) async fn send_until_boundary(&mut self, polled: &mut PolledBatch) -> Result<(), Failure> {
        let (mut records, mut bad, end) = polled.next_part(self.records_per_send());
        let failure = self.cut_at_fatal_record(&mut records, &mut bad);
        let sent = self.send(records, bad).await;

        if polled.has_records() {
            self.delivery.mark_unsent_records();
        }
        sent?;

        if let Some(failure) = failure {
            self.delivery.mark_unsent_records();
            return Err(*failure);
        }

        if let Some(end) = end {
            self.delivery.request_transaction_end(end);
        }
        Ok(())
    }

    pub(super) async fn send(&mut self, records: Vec<SourceRecord>, bad: BadRecords) -> Result<(), Failure> {
        if records.is_empty() {
            return Ok(());
        }

        let rows: usize = records.iter().map(|source| blocks::rows_in_record(&source.record)).sum();
        self.metrics.count_read(rows as u64, 0);
        let retained = self.task.wants_commit_record().then(|| records.clone());
        let truncations = if self.truncations.is_some() { TruncationFilter::find(&records) } else { Vec::new() };
        let converted = match bad.is_empty() {
            true => self.convert(records).await?,
            false => Box::pin(self.convert_skipping(records, bad)).await?,
        };
        let Some(mut batch) = converted else {
            // The task's next run reads these records again, provided that no later offset is committed.
            self.delivery.mark_batch_discarded();
            return Ok(());
        };
        self.metrics.count_finished(rows as u64);
        if let Some(throttle) = &mut self.throttle {
            throttle.count(rows, &batch);
        }
        // An interceptor may change the topic, so it runs before the topics are checked and created.
        let hooks = self.delivery.hooks();
        if let Some(hooks) = &hooks
            && !Box::pin(self.run_hooks(Box::pin(hooks.intercept(&mut batch)))).await?
        {
            return Ok(());
        }
        let queue = self.queue.as_ref().map(|queue| queue.topic().clone());
        if let Err(reason) = self.writable_topics.check_all(data_topics(&batch, queue.as_deref())) {
            self.delivery.mark_batch_discarded();
            return Err(Failure::from_message(Phase::Send, reason));
        }
        let new_topics = self.creation.new_topics(data_topics(&batch, queue.as_deref()));
        if !new_topics.is_empty() && !Box::pin(self.create_topics(&new_topics)).await? {
            self.delivery.mark_batch_discarded();
            return Ok(());
        }
        if !truncations.is_empty() && !Box::pin(self.filter_truncations(truncations, &mut batch)).await? {
            self.delivery.mark_batch_discarded();
            return Ok(());
        }
        if let Some(hooks) = &hooks
            && !Box::pin(self.run_hooks(Box::pin(hooks.assign_partitions(&mut batch)))).await?
        {
            return Ok(());
        }
        self.topics.record_usage(data_topics(&batch, queue.as_deref()));
        self.enter(Phase::Send);
        self.metrics.set_active_records(0);
        match retained {
            Some(retained) => self.delivery.submit_retaining(retained, batch),
            None => self.delivery.submit(batch),
        }
    }

    /// Ensures that these topics exist. Returns `false` only while the task is stopping: either the topics were not
    /// created in time, or records may no longer be sent.
    async fn create_topics(&mut self, topics: &[String]) -> Result<bool, Failure> {
        let SourceTaskRunner { creation, control, delivery, .. } = self;
        let phase = control.phase.clone();
        phase.enter(Phase::Send);
        if !await_before_sending(control, delivery, creation.create(topics, &phase)).await? {
            tracing::warn!(?topics, "topics could not be created in time; their records will be read again");
            return Ok(false);
        }
        self.may_send_after_wait().await
    }

    /// Returns `false` only while the task is stopping, like [`Self::create_topics`].
    async fn filter_truncations(
        &mut self,
        found: Vec<Truncation>,
        batch: &mut [Option<OutgoingRecord>],
    ) -> Result<bool, Failure> {
        let SourceTaskRunner { truncations: Some(filter), control, delivery, metrics, .. } = self else {
            return Ok(true);
        };
        let tables = metrics.health().tables();
        control.phase.enter(Phase::Send);

        let work = async {
            filter.apply(found, batch, &tables).await;
            Ok(())
        };
        Ok(await_before_sending(control, delivery, work).await? && self.may_send_after_wait().await?)
    }

    /// Holds a batch if the lease has expired or a pause has started while it was prepared. Returns whether the batch
    /// may then be sent.
    pub(super) async fn may_send_after_wait(&mut self) -> Result<bool, Failure> {
        Ok(self.wait_until_running().await? || self.may_send_while_stopping().await)
    }
}

/// Awaits work that must precede the sending of a batch. Returns `false` if the task must stop, and the work has not
/// finished in time.
pub(super) async fn await_before_sending(
    control: &mut Control,
    delivery: &Delivery,
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<bool, Failure> {
    let mut work = pin!(work);

    let finished = match await_while_delivering(control, delivery, &mut work).await? {
        // Leave half of the remaining time for sending the records.
        None => match control.directive() {
            Directive::Stop { deadline, commit: true } => with_deadline(deadline - time_left(deadline) / 2, work).await,
            _ => None,
        },
        finished => finished,
    };

    Ok(finished.transpose()?.is_some())
}

/// Returns the topics of a batch, excluding the dead letter topic, which is created separately and is not tracked as
/// one of the source's topics.
fn data_topics<'a>(batch: &'a [Option<OutgoingRecord>], queue: Option<&'a str>) -> impl Iterator<Item = &'a str> {
    let topics = batch.iter().flatten().map(|outgoing| &*outgoing.record.topic);
    topics.filter(move |topic| queue != Some(*topic))
}
