//! Passes the outbox to the writer, applies its acknowledgements, and replaces a writer that has failed.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{Delivery, FIRST_SEQUENCE, Inner};
use crate::failure::Failure;
use crate::phase::Phase;

use connect_backend::{Ack, BackendError, RecordWriter};
use connect_failpoints::Failpoint;

/// The delay before records are resent to a topic or partition that does not exist.
const MISSING_TOPIC_RETRY: Duration = Duration::from_millis(500);

/// How many times a failed client is replaced, with no acknowledgement in between, before the task fails.
const WRITER_REPLACEMENTS_MAX: u32 = 5;

impl Inner {
    /// Passes as many records to the writer as it accepts.
    pub(super) fn send(&mut self) -> Result<(), BackendError> {
        loop {
            self.suspend_rejected_partitions();

            let sent = match &self.sizing {
                Some(sizing) => {
                    let count = sizing.limits.sendable_count(self.outbox.topics());
                    self.outbox.send_first(count, &*self.writer)
                }
                None => self.outbox.send(&*self.writer),
            };

            if let Err(error) = &sent {
                self.note_if_oversized(self.outbox.next_sequence(), error);
            }

            match sent {
                Err(error) if self.note_rejection(self.outbox.next_sequence(), &error) => {
                    // Without records in flight, the partition is suspended at once, and the others can be sent.
                    if self.outbox.in_flight_count() > 0 {
                        self.outbox.pause_until_drained();
                    }
                }
                Err(error @ BackendError::RecordTooLarge(_)) if self.oversized_handler.is_some() => {
                    self.handle_oversized(self.outbox.next_sequence(), error);
                    if let Some(error) = &self.permanent_error {
                        return Err(error.clone());
                    }
                }
                result => return result,
            }
        }
    }

    /// Replaces the writer, and schedules all unstored records for resending. Returns how many others are repeated.
    pub(super) fn switch_writer(&mut self, writer: Arc<dyn RecordWriter>) -> usize {
        if let Some(permit) = &self.permit {
            writer.set_permit(permit.clone());
        }

        self.writer.revoke();
        self.writer = writer;
        self.outbox.restart(FIRST_SEQUENCE)
    }

    /// Returns the number of records in flight and the acknowledgements received. The count is read first, so if it is
    /// zero, the returned acknowledgements are the last ones.
    pub(super) fn take_acks(&mut self) -> Result<(usize, Vec<Ack>), Failure> {
        let in_flight = self.writer.in_flight();
        let mut acks = std::mem::take(&mut self.ack_buffer);
        self.writer.take_acks(&mut acks);
        if !acks.is_empty() {
            Failpoint::AcksTake.hit();
        }
        self.find_oversized(&acks);
        self.intercept_rejections(&mut acks);
        if let Some(transactions) = &mut self.transactions {
            transactions.check_acks(&acks)?;
        }
        self.report_stored(&acks);
        Ok((in_flight, acks))
    }

    /// Handles a record that exceeds the topic's size limit even in a batch of its own.
    pub(super) fn handle_oversized(&mut self, sequence: u64, error: BackendError) {
        let (submission_id, record) = self.outbox.record(sequence);
        if crate::blocks::is_block(record.value.as_ref(), &record.headers) {
            self.permanent_error.get_or_insert(error);
            return;
        }

        let is_dead_letter = self.dead_letter_ids.contains(&submission_id);
        let dead_letter = match &self.oversized_handler {
            Some(handler) if is_dead_letter => handler.without_value(record),
            Some(handler) => self
                .submitted
                .source_position(submission_id)
                .and_then(|source_position| handler.skip(record, source_position, &error)),
            None => None,
        };
        if dead_letter.is_none() && !is_dead_letter && self.oversized_handler.is_some() {
            self.report_skipped(sequence, &error);
        }
        if let Some(dead_letter) = dead_letter {
            Failpoint::DeadLetterWrite.hit();
            self.dead_letter_ids.insert(submission_id);
            self.outbox.replace(sequence, dead_letter);
        } else if is_dead_letter || self.oversized_handler.is_none() {
            self.permanent_error.get_or_insert(error);
        } else if let Some(submission_id) = self.outbox.skip_record(sequence) {
            self.submitted.acknowledge(submission_id);
            if let Some(task_acks) = &mut self.task_acks {
                task_acks.mark_skipped(submission_id);
                // Notify the task now, since there may be no further acknowledgement to trigger it.
                if self.transactions.is_none() {
                    task_acks.notify();
                }
            }
        }
    }

    /// Holds back records until the missing topic or partition exists, as the Java worker does.
    pub(super) fn wait_for_missing_topic(&mut self, missing: &BackendError) {
        self.retry_at = Some(Instant::now() + MISSING_TOPIC_RETRY);
        if self.missing_topic_error.replace(missing.to_string()).is_none() {
            tracing::warn!(
                %missing,
                "records are waiting for a topic or partition that does not exist; create it, or set \
                 topic.creation.default.partitions and .replication.factor on the source connector. If these are \
                 already set, restart the task to recreate a deleted topic"
            );
        }
    }
}

impl Delivery {
    /// Processes acknowledgements and sends the records that now fit. Returns the number of records that the writer has
    /// not accepted yet.
    pub(crate) fn process_acks_and_send(&self) -> Result<usize, Failure> {
        let mut inner = self.lock();
        self.advance(&mut inner)?;
        Ok(inner.outbox.unsent_count())
    }

    pub(super) fn advance(&self, inner: &mut Inner) -> Result<(), Failure> {
        if inner.revoked {
            return Err(Failure::from_message(Phase::Send, BackendError::Revoked.to_string()));
        }
        self.process_acks(inner)?;
        // Start timing the oldest unacknowledged record now. The worker checks idle tasks for stalls only rarely, so
        // the timer would otherwise start late.
        inner.oldest_unacked_since(Instant::now());
        if let Some(error) = &inner.permanent_error {
            let message = format!("Kafka rejected a record: {error}");
            return Err(Failure::from_message(Phase::Send, message));
        }
        if let Some(error) = inner.writer.authentication_error().filter(|_| !inner.outbox.is_empty()) {
            return Err(Failure::from_message(Phase::Send, format!("records cannot be sent: {error}"))
                .with_remedy(connect_api::Remedy::EditCredentials));
        }
        self.apply_limits(inner)?;
        if inner.outbox.unsent_count() > 0 {
            // The lease can end at any time, also while the caller was waiting for something else.
            if inner.permit.as_ref().is_some_and(|permit| !permit.is_valid()) {
                return Ok(());
            }

            if let Some(transactions) = &mut inner.transactions
                && !transactions.prepare_to_send()?
            {
                return Ok(());
            }
            Failpoint::RecordsSend.hit();
        }
        match inner.send() {
            Ok(()) => {
                Failpoint::RecordsSent.hit();
                if !inner.dead_letter_ids.is_empty() && inner.outbox.unsent_count() == 0 {
                    Failpoint::DeadLetterSent.hit();
                }
                Ok(())
            }
            // The client has failed. The next iteration resends the records through a new one.
            Err(error @ (BackendError::Fatal(_) | BackendError::Fenced(_))) => self.replace_writer(inner, &error),
            Err(BackendError::Retriable(_)) => Ok(()),
            Err(error @ BackendError::UnknownPartition(_)) => {
                inner.outbox.pause_until_drained();
                inner.wait_for_missing_topic(&error);
                Ok(())
            }
            Err(error) => {
                let failure = Failure::from_message(Phase::Send, format!("a record could not be sent: {error}"));
                inner.permanent_error = Some(error);
                Err(failure)
            }
        }
    }

    pub(super) fn process_acks(&self, inner: &mut Inner) -> Result<(), Failure> {
        loop {
            let (in_flight, mut acks) = inner.take_acks()?;
            let Inner { outbox, submitted, upstream, task_acks, dead_letter_ids, transactions, .. } = &mut *inner;
            let mut dead_letter_count = 0;
            let summary = outbox.process_acks(&acks, |submission_id, metadata| {
                submitted.acknowledge(submission_id);
                // The original record was skipped; only its dead letter was stored.
                if !dead_letter_ids.is_empty() && dead_letter_ids.remove(&submission_id) {
                    dead_letter_count += 1;
                    task_acks.iter_mut().for_each(|acks| acks.mark_skipped(submission_id));
                    return;
                }
                upstream.save_metadata(submission_id, metadata);
                if let Some(task_acks) = task_acks.as_mut() {
                    task_acks.mark_stored(submission_id, metadata);
                }
            });
            match transactions {
                // The transaction may still be aborted, so the task is not notified yet.
                Some(transactions) => {
                    transactions.add_stored_records(summary.records);
                    task_acks.iter_mut().for_each(|acks| acks.defer(summary.records, summary.bytes));
                }
                None => task_acks.iter_mut().for_each(|acks| acks.notify()),
            }
            if let Some(metrics) = &self.metrics {
                metrics.count_written(summary.rows - dead_letter_count, summary.bytes);
            }
            if dead_letter_count > 0 {
                Failpoint::DeadLetterWritten.hit();
            }
            if summary.records > 0 {
                Failpoint::AcksTaken.hit();
                (inner.writer_replacements, inner.missing_topic_error) = (0, None);
            }
            if let Some(missing) = &summary.missing_topic_error {
                inner.wait_for_missing_topic(missing);
            }
            inner.batch_size_error = summary.batch_size_error.or(inner.batch_size_error.take());
            acks.clear();
            inner.ack_buffer = acks;
            for (sequence, error) in summary.oversized {
                inner.handle_oversized(sequence, error);
            }
            if let Some(error) = summary.permanent_error {
                inner.permanent_error.get_or_insert(error);
            }
            if let Some(error) = summary.client_error {
                return self.replace_writer(inner, &error);
            }
            if in_flight == 0
                && let Some(error) = inner.batch_size_error.take()
            {
                self.resend_in_smaller_batches(inner, error)?;
            }
            let is_backing_off = inner.retry_at.is_some_and(|retry_at| Instant::now() < retry_at);
            if !is_backing_off {
                inner.outbox.resume_when_drained(in_flight);
            }
            // The last acknowledgement may have arrived between reading the in-flight count and taking the
            // acknowledgements. The outbox would then stay paused with no further wake-up to resume it, so loop again
            // in that case.
            if is_backing_off || !inner.outbox.is_draining() || inner.writer.in_flight() > 0 {
                return Ok(());
            }
        }
    }

    /// Resends the records through a new client with smaller batches. The Java producer splits a batch that exceeds the
    /// topic's limit, but this client cannot.
    pub(super) fn resend_in_smaller_batches(&self, inner: &mut Inner, error: BackendError) -> Result<(), Failure> {
        let Some(writer) = inner.writer.with_smaller_batches() else {
            inner.permanent_error.get_or_insert(error);
            return Ok(());
        };
        let writer = writer.map_err(|error| {
            Failure::from_message(Phase::Send, format!("cannot create a producer with smaller batches: {error}"))
                .with_diagnosis_of(&error)
        })?;
        tracing::info!(%error, "switching to smaller batches");

        let repeated = inner.switch_writer(writer);
        if repeated > 0 {
            self.report_repeated_records(&error);
        }

        inner.recheck_limits();
        Ok(())
    }

    pub(super) fn replace_writer(&self, inner: &mut Inner, error: &BackendError) -> Result<(), Failure> {
        if let Some(transactions) = &mut inner.transactions {
            return Err(transactions.mark_lost(error));
        }
        inner.writer_replacements += 1;
        if inner.writer_replacements > WRITER_REPLACEMENTS_MAX {
            let topic = inner.outbox.front().map_or("", |(_, record)| &*record.topic);
            let message = format!(
                "{WRITER_REPLACEMENTS_MAX} producers in a row failed without storing a record; the next record is for \
                 topic {topic}: {error}"
            );
            return Err(Failure::from_message(Phase::Send, message));
        }
        let writer = self.open_writer(inner).map_err(|error| {
            Failure::from_message(Phase::Send, format!("the producer failed and a new one cannot be created: {error}"))
                .with_diagnosis_of(&error)
        })?;
        inner.switch_writer(writer);
        Ok(())
    }
}
