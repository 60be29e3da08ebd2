//! Describes the step in which a record failed, for the log and the dead letter queue.

use connect_api::ConnectError;

use crate::failure::with_causes;
use connect_metrics::TaskMetrics;

/// The maximum number of bytes of a source record shown in a log entry.
const LOGGED_RECORD_MAX_BYTES: usize = 4096;

/// Java's stage name for a record that Kafka rejects.
pub(super) const KAFKA_PRODUCE: &str = "KAFKA_PRODUCE";

/// The step in which a record failed.
pub(super) struct FailedStep<'a> {
    /// Java's name for the stage.
    pub(super) stage: &'static str,
    /// The class that executed the step.
    pub(super) class: &'a str,
    pub(super) error: &'a ConnectError,
}

impl FailedStep<'_> {
    /// Logs the error with a truncated description of the record.
    pub(super) fn log(&self, record: &str, metrics: &TaskMetrics) {
        let FailedStep { stage, class, error } = self;
        let record = &record[..record.floor_char_boundary(LOGGED_RECORD_MAX_BYTES)];
        tracing::error!(record, stage, class, error = with_causes(*error), "failed to process a record");
        metrics.count_logged_error();
    }
}
