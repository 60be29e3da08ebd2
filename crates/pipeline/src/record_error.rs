//! Defines the error for a record that fails in a task's chain (its converters and transformations), and builds task
//! failures from it.

use connect_api::{ConnectError, SinkRecord, TopicPartition};

use super::failure::Failure;
use super::phase::Phase;
use super::transform_chain::ChainError;
use connect_backend::ReadBatch;

/// A step of the chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChainStep {
    /// A converter, with the part being converted: "key", "value" or "header". A remote chain reports "record" for an
    /// error that concerns the record as a whole.
    Converter(&'static str),
    /// A transformation or its predicate, identified by chain index and alias.
    Transformation(usize, String),
}

impl ChainStep {
    /// Returns the name under which operators see the step.
    pub(super) fn name(&self) -> &str {
        match self {
            ChainStep::Converter(_) => "converter",
            ChainStep::Transformation(_, alias) => alias,
        }
    }
}

/// The error of a record that failed in the chain.
#[derive(Debug)]
pub struct RecordError {
    /// The step that failed.
    pub step: ChainStep,
    pub error: ConnectError,
}

impl From<ChainError> for RecordError {
    fn from(ChainError { index, alias, source }: ChainError) -> Self {
        RecordError { step: ChainStep::Transformation(index, alias), error: source }
    }
}

impl RecordError {
    /// Returns the phase in which the record failed.
    pub(super) fn phase(&self) -> Phase {
        match self.step {
            ChainStep::Converter(_) => Phase::Convert,
            ChainStep::Transformation(..) => Phase::Transform,
        }
    }

    /// Converts this into the failure of a source task, for a record bound for `topic`.
    pub(super) fn into_source_failure(self, topic: &str) -> Failure {
        let location = match self.step {
            ChainStep::Converter("record") => format!("a record for topic {topic}: "),
            ChainStep::Converter(part) => format!("the {part} of a record for topic {topic}: "),
            ChainStep::Transformation(..) => String::new(),
        };

        // No field has the topic, so it counts as a part of the error.
        let mut failure = self.into_failure();
        failure.message.insert_str(0, &location);

        failure
    }

    fn into_failure(self) -> Failure {
        match self.step {
            ChainStep::Converter(part) => {
                let mut failure = Failure::new(Phase::Convert, &self.error);
                failure.details.step = (part != "record").then(|| part.to_owned());

                failure
            }
            ChainStep::Transformation(index, alias) => {
                Failure::new(Phase::Transform, &ChainError { index, alias, source: self.error })
            }
        }
    }

    /// Converts this into the failure of a sink task. `earlier_records` holds the earlier records of the same batch.
    pub(super) fn into_sink_failure(
        self,
        partition: &TopicPartition,
        offset: i64,
        earlier_records: &[SinkRecord],
    ) -> Failure {
        let part = match self.step {
            ChainStep::Converter(part) => part,
            ChainStep::Transformation(..) => "record",
        };

        let mut failure = self.into_failure();
        failure.details.record = Some((partition.clone(), offset));
        failure.prepend_location(&format!("the {part} of {partition} at offset {offset}"));

        with_unwritten_records(failure, partition, earlier_records)
    }

    /// Like [`RecordError::into_sink_failure`], for the first record that is left in `read`. Discards the others.
    pub(super) fn into_batch_failure(self, read: &mut ReadBatch, earlier_records: &[SinkRecord]) -> Failure {
        let failed = &read.records[0];
        let failure = self.into_sink_failure(read.partition(failed), failed.offset, earlier_records);

        read.records.clear();
        failure
    }
}

/// Adds the first unwritten offset to the message. The earlier records of the batch were not passed to the task either,
/// so a user who moves the offset past the failing record would skip them too.
fn with_unwritten_records(mut failure: Failure, partition: &TopicPartition, earlier_records: &[SinkRecord]) -> Failure {
    if let Some(first) = earlier_records.iter().find(|record| record.original == *partition) {
        let offset = first.original_offset;
        failure
            .message
            .push_str(&format!("\nThe records of {partition} from offset {offset} onward were not written either"));
    }
    failure
}
