//! Converts a sink's batch with per-record error handling. A failing record is skipped, or is retried while later
//! records wait.

use connect_api::SinkRecord;
use tokio::time::Instant;

use super::skipped_offsets::SkippedOffsets;
use crate::blocks;
use crate::convert::{RetryOptions, SinkConverter};
use crate::errors::{ErrorAction, ErrorHandling, FailedAttempts, RecordId};
use crate::failure::Failure;
use crate::phase_cell::PhaseCell;
use crate::remote_chain::Chain;
use connect_backend::ReadBatch;

/// The retry state of a batch conversion.
#[derive(Default)]
pub(super) struct TolerantConversion {
    attempts: FailedAttempts,
    /// The record waiting for a retry.
    retrying: Option<RecordId>,
}

impl TolerantConversion {
    /// Converts records from `read` and appends them to `records`. Returns the retry time if the first remaining record
    /// must be retried.
    pub(super) async fn convert_remaining(
        &mut self,
        converter: &mut Chain<SinkConverter>,
        read: &mut ReadBatch,
        records: &mut Vec<SinkRecord>,
        phase: &PhaseCell,
        errors: &ErrorHandling,
        skipped: &mut SkippedOffsets,
    ) -> Result<Option<Instant>, Failure> {
        loop {
            let first = read.records.first().map(|record| (record.partition_index, record.offset));
            let resume = self.retrying.take().is_some_and(|retrying| first == Some(retrying));
            let retry = RetryOptions { resume, save_for_retry: errors.settings.may_retry() };
            let result = converter.convert_until_error(read, records, phase, retry).await?;
            let Err(record_error) = result else {
                phase.stall_reasons.clear_chain_retries();
                // A record that is read again later gets a new retry timeout.
                self.attempts = FailedAttempts::default();
                return Ok(None);
            };
            // The failing record is always the first one left in `read`.
            let record = &read.records[0];
            let record_id = (record.partition_index, record.offset);
            let partition = &read.partitions[record.partition_index as usize];
            let is_block = blocks::is_block(record.value.as_ref(), &record.headers);
            match errors.decide(&mut self.attempts, record_id, &record_error, is_block) {
                ErrorAction::Retry(wait) => {
                    phase.stall_reasons.record_retry(record_error.phase(), &record_error.error);
                    self.retrying = Some(record_id);
                    return Ok(Some(Instant::now() + wait));
                }
                ErrorAction::Skip => {
                    errors.skip_sink_record(&record_error, partition, record)?;
                    skipped.add_conversion_failure(partition, record.offset);
                    read.records.remove(0);
                }
                ErrorAction::Fail if is_block => {
                    return Err(blocks::not_skipped(record_error.into_sink_failure(partition, record.offset, records)));
                }
                ErrorAction::Fail => {
                    errors.suspect(partition, record.offset, &record_error.error);
                    errors.report_sink_record(&record_error, partition, record)?;
                    return Err(record_error.into_sink_failure(partition, record.offset, records));
                }
            }
        }
    }
}
