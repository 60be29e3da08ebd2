//! Skips source records that are too large for Kafka and builds the dead letters that replace them.

use std::sync::Arc;

use connect_api::{ConnectError, FieldMap};

use super::dead_letter::finish_source_dead_letter;
use super::failed_step::{FailedStep, KAFKA_PRODUCE};
use super::skipped::SkippedRecords;
use super::topic::DeadLetterSettings;
use connect_backend::{BackendError, ProducerRecord};
use connect_metrics::TaskMetrics;

/// The class name that Java uses when Kafka rejects a record.
const SOURCE_TASK_CLASS: &str = "org.apache.kafka.connect.runtime.WorkerSourceTask";

/// Handles oversized records for a source that tolerates errors. Without a handler, such a record fails the task.
pub(crate) struct OversizedRecordHandler {
    /// Whether each oversized record is logged.
    pub(super) should_log: bool,
    pub(super) metrics: Arc<TaskMetrics>,
    pub(super) skipped: Arc<SkippedRecords>,
    /// The dead letter queue, if configured.
    pub(super) queue: Option<DeadLetterSettings>,
}

impl OversizedRecordHandler {
    /// Counts and logs a skipped record read at `source_position`. Returns the dead letter that replaces it, if there
    /// is a queue.
    pub(crate) fn skip(
        &self,
        record: &ProducerRecord,
        source_position: (&FieldMap, &FieldMap),
        error: &BackendError,
    ) -> Option<ProducerRecord> {
        self.metrics.count_skipped_record();
        let error = ConnectError::data(error.to_string());
        self.metrics.count_rejection_cause("topics", &error);
        let failed = FailedStep { stage: KAFKA_PRODUCE, class: SOURCE_TASK_CLASS, error: &error };
        let describe = || format!("a record of {} bytes for topic {}", record.size(), record.topic);
        self.skipped.add(KAFKA_PRODUCE, self.queue.as_ref().map(|queue| &*queue.topic), describe);
        if self.should_log {
            failed.log(&describe(), &self.metrics);
        }
        let queue = self.queue.as_ref()?;
        self.metrics.count_dead_letter();
        let dead_letter = ProducerRecord { topic: queue.topic.clone(), partition: None, ..record.clone() };
        Some(finish_source_dead_letter(dead_letter, queue, &failed, &record.topic, source_position))
    }

    /// Removes the value from a dead letter that is itself too large, since the queue's limit may be lower than the
    /// original topic's. Returns `None` if there is no value to remove.
    pub(crate) fn without_value(&self, dead_letter: &ProducerRecord) -> Option<ProducerRecord> {
        dead_letter.value.as_ref()?;
        tracing::warn!(
            bytes = dead_letter.size(),
            queue = &*dead_letter.topic,
            "dead letter is too large; sending it without its value"
        );
        Some(ProducerRecord { value: None, ..dead_letter.clone() })
    }
}
