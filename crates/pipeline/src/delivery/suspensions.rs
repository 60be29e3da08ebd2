//! Suspends the source partitions whose records Kafka rejects, for a task that has a [`PartitionGate`].
//!
//! Most rejections are predicted from the topic's rules, and such a record is never sent. After any other rejection,
//! the partition's later records may already have been stored. The task then sends them again after the rejected one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use connect_backend::{Ack, BackendError, TopicRules, Verdict};

use super::{Delivery, Inner};
use crate::outgoing::OutgoingRecord;
use crate::partition_gate::{CompressedFit, PartitionGate};
use crate::submitted_records::SubmissionId;
use crate::{Failure, Phase};

pub(super) struct Suspensions {
    pub gate: Arc<dyn PartitionGate>,
    /// For each source partition's slot, the ordinal of its first rejected record and the error. The records are
    /// withdrawn once none is in flight.
    rejected: BTreeMap<u32, (u64, BackendError)>,
}

impl Delivery {
    /// Makes a rejected record suspend its source partition instead of failing the task. Must be called before the
    /// first record is submitted.
    pub fn set_gate(&self, gate: Arc<dyn PartitionGate>) {
        let mut inner = self.lock();
        inner.suspensions = Some(Box::new(Suspensions { gate, rejected: BTreeMap::new() }));

        if let Some(transactions) = &mut inner.transactions {
            transactions.restart_after_rejections();
        }
    }
}

impl Inner {
    /// Queues the records that the gate admits, and suspends the partitions of those that Kafka would reject. Fails
    /// if the task has to restart for a record, which is not queued, and neither are the later ones.
    pub(super) fn submit_through(
        &mut self,
        gate: &dyn PartitionGate,
        batch: Vec<Option<OutgoingRecord>>,
    ) -> Result<(), Failure> {
        let now_ms = UNIX_EPOCH.elapsed().map_or(0, |elapsed| elapsed.as_millis() as i64);
        // The gate is asked once for each run of records with the same source partition or topic.
        let mut run_partition = None;
        let mut run_topic = None;
        let mut rules: Option<Arc<TopicRules>> = None;
        let mut is_suspended = false;

        for outgoing in batch {
            let Some(outgoing) = outgoing else {
                self.submit(None);
                continue;
            };
            let OutgoingRecord { record, source_partition, source_offset, .. } = &outgoing;

            let mut is_retry = false;
            if !run_partition.as_ref().is_some_and(|known| Arc::ptr_eq(known, source_partition)) {
                run_partition = Some(source_partition.clone());
                is_suspended = gate.is_suspended(source_partition);
                is_retry = gate.take_retry(source_partition);
            }
            if is_suspended {
                self.leave_out_next();
                continue;
            }

            if run_topic.as_ref() != Some(&record.topic) {
                run_topic = Some(record.topic.clone());
                rules = gate.rules(&record.topic);
            }

            let mut verdict = rules.as_ref().map_or(Verdict::Accepted, |rules| rules.check(record, now_ms));
            if let Verdict::TooLarge(_) = verdict
                && let Some(max_bytes) = rules.as_ref().and_then(|rules| rules.max_batch_bytes())
            {
                match gate.fit_by_compression(record, max_bytes) {
                    CompressedFit::Never => {}
                    CompressedFit::Now => verdict = Verdict::Uncertain,
                    CompressedFit::AfterRestart => return Err(restart_with_compression(&record.topic)),
                }
            }

            let is_uncertain = match verdict {
                Verdict::Accepted => false,
                Verdict::Uncertain => true,
                // The user has chosen to skip such records.
                Verdict::TooLarge(_) if self.oversized_handler.is_some() => false,
                Verdict::TooLarge(reason) | Verdict::Refused(reason) => {
                    gate.suspend(source_partition, source_offset, &format!("topic {} {reason}", record.topic));
                    is_suspended = true;
                    self.leave_out_next();
                    continue;
                }
            };

            self.submit(Some(outgoing));
            if is_uncertain || is_retry {
                self.outbox.make_last_a_barrier();
            }
        }

        self.report_left_out();
        Ok(())
    }

    /// Reports the withheld records at once. They are in no transaction, so there may be no commit to wait for.
    fn report_left_out(&mut self) {
        if let Some(task_acks) = &mut self.task_acks {
            task_acks.notify_skipped();
        }
    }

    fn leave_out_next(&mut self) {
        self.has_unsent_records = false;

        if let Some(task_acks) = &mut self.task_acks {
            task_acks.register_skipped();
        }
    }

    /// Takes over the failures that suspend a partition. The outbox sees them as purges, after which it sends nothing
    /// until all results have arrived.
    pub(super) fn intercept_rejections(&mut self, acks: &mut [Ack]) {
        if self.suspensions.is_none() {
            return;
        }

        for ack in acks {
            let Ack::Failed { sequence, error, partition } = ack else { continue };

            if self.transactions.is_some() {
                self.blame(*sequence, error);
            } else if self.note_rejection(*sequence, error) {
                (*error, *partition) = (BackendError::Purged, None);
            }
        }
    }

    /// Schedules the suspension for a record that has failed. Returns `false` if the error does not call for one.
    pub(super) fn note_rejection(&mut self, sequence: u64, error: &BackendError) -> bool {
        // Waiting for a missing topic would hold up the other partitions.
        let suspends = self.is_rejection(error) || matches!(error, BackendError::UnknownPartition(_));
        let Some(suspensions) = self.suspensions.as_mut().filter(|_| suspends) else { return false };

        // A record that is only sent again to restore the order already counts as stored, so it cannot be withdrawn.
        if self.outbox.is_acknowledged(sequence) {
            return false;
        }

        let (id, _) = self.outbox.record(sequence);
        if suspensions.rejected.get(&id.partition).is_none_or(|(first, _)| id.ordinal < *first) {
            suspensions.rejected.insert(id.partition, (id.ordinal, error.clone()));
        }
        true
    }

    fn blame(&self, sequence: u64, error: &BackendError) {
        let Some(suspensions) = self.suspensions.as_ref().filter(|_| self.is_rejection(error)) else { return };

        let (id, _) = self.outbox.record(sequence);
        if let Some((partition, _)) = self.submitted.source_position(id) {
            suspensions.gate.blame(partition, &error.to_string());
        }
    }

    fn is_rejection(&self, error: &BackendError) -> bool {
        match error {
            BackendError::Rejected(_) => true,
            BackendError::RecordTooLarge(_) => self.oversized_handler.is_none(),
            _ => false,
        }
    }

    /// Withdraws the rejected records and the later ones of their partitions, once the writer has none of them.
    pub(super) fn suspend_rejected_partitions(&mut self) {
        let Some(suspensions) = &mut self.suspensions else { return };
        if suspensions.rejected.is_empty() || self.outbox.in_flight_count() > 0 {
            return;
        }

        let rejected = std::mem::take(&mut suspensions.rejected);
        for (slot, (ordinal, error)) in &rejected {
            let first = SubmissionId { partition: *slot, ordinal: *ordinal };
            if let Some((partition, offset)) = self.submitted.source_position(first) {
                suspensions.gate.suspend(partition, offset, &error.to_string());
            }
            self.submitted.withdraw_from(first);
        }

        let is_withdrawn =
            |id: SubmissionId| rejected.get(&id.partition).is_some_and(|(first, _)| id.ordinal >= *first);
        for id in self.outbox.withdraw(is_withdrawn) {
            self.dead_letter_ids.remove(&id);
            if let Some(task_acks) = &mut self.task_acks {
                task_acks.mark_skipped(id);
            }
        }

        self.report_left_out();
    }
}

fn restart_with_compression(topic: &str) -> Failure {
    let cause = format!("a record fits into topic {topic} only if it is compressed");

    Failure {
        restartable_cause: Some(cause.clone()),
        is_restart_exempt: true,
        ..Failure::from_message(Phase::Send, cause)
    }
}

#[cfg(test)]
mod tests;
