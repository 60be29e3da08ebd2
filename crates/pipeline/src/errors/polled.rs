//! Reports the records that a source task has returned from `poll` and marked as bad.

use connect_api::{ConnectError, SourceRecord};

use super::failed_step::FailedStep;
use super::{ErrorHandling, Fault, SourceDeadLetterQueue};
use crate::outgoing::OutgoingRecord;

impl ErrorHandling {
    pub(crate) fn should_skip_polled_record(&self, error: &ConnectError) -> bool {
        self.settings.tolerates && Fault::classify(error) == Fault::Record
    }

    pub(crate) fn report_polled_record(&self, error: &ConnectError, record: &SourceRecord) {
        self.log_source_record(&failed_in_poll(error), record);
    }

    /// Counts and reports a skipped record. Returns its dead letter, if there is a queue.
    pub(crate) fn skip_polled_record(
        &self,
        error: &ConnectError,
        record: &SourceRecord,
        queue: Option<&mut SourceDeadLetterQueue>,
    ) -> Option<OutgoingRecord> {
        let failed = failed_in_poll(error);
        let dead_letter_topic = queue.as_deref().map(|queue| &**queue.topic());

        // The metrics have no step for the task of a source. The converter would have rejected such data too.
        self.metrics.count_rejected(None);
        self.metrics.count_rejection_cause("converter", error);
        self.metrics.count_skipped_record();
        self.skipped.add(failed.stage, dead_letter_topic, || format!("for {}", record.record.topic));
        self.log_source_record(&failed, record);

        let queue = queue?;
        self.metrics.count_dead_letter();
        Some(queue.dead_letter_for(&failed, record))
    }
}

fn failed_in_poll(error: &ConnectError) -> FailedStep<'_> {
    FailedStep { stage: "TASK_POLL", class: "org.apache.kafka.connect.source.SourceTask", error }
}
