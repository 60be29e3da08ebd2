//! Passes a source task's records through its chain, and retries or skips those that fail.

use std::time::Duration;

use connect_api::SourceRecord;
use connect_change_events::block;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, sleep_until};

use super::{SEND_RETRY_DELAY, SourceTaskRunner, await_while_delivering};
use crate::control::{Control, Directive};
use crate::convert::RetryOptions;
use crate::delivery::{Delivery, with_deadline};
use crate::errors::{ErrorAction, FailedAttempts, SourceDeadLetterQueue};
use crate::failure::Failure;
use crate::outgoing::OutgoingRecord;
use crate::phase::Phase;
use crate::raw;
use crate::record_error::RecordError;
use crate::remote_chain::{self, Chain};

/// How much longer a batch may spend in a remote chain once the task must stop.
pub(super) const FINAL_CONVERT_TIMEOUT: Duration = Duration::from_secs(1);

impl SourceTaskRunner {
    /// Converts records for Kafka. Returns `None` only while the task is stopping: either the conversion did not finish
    /// in time, or the records may no longer be sent.
    pub(super) async fn convert(
        &mut self,
        records: Vec<SourceRecord>,
    ) -> Result<Option<Vec<Option<OutgoingRecord>>>, Failure> {
        let converted = match &mut self.converter {
            Chain::Local(local) if self.errors.is_disabled() && !local.takes_batches() => {
                Some(local.convert(records, &self.control.phase)?)
            }
            Chain::InTask => Some(raw::to_outgoing_records(records)),
            Chain::Local(_) | Chain::Remote(_) => self.convert_each(records).await?,
        };
        if converted.is_none() || self.control.directive() == Directive::Run {
            return Ok(converted);
        }
        // Conversion was slow, for example because of a schema registry, and the lease expired or a pause started. Hold
        // the batch.
        let may_send = self.wait_until_running().await? || self.may_send_while_stopping().await;
        Ok(converted.filter(|_| may_send))
    }

    /// Converts records with per-record error handling or in a remote chain. Returns `None` only while the task is
    /// stopping: either the conversion did not finish in time, or a record was waiting for a retry.
    async fn convert_each(
        &mut self,
        mut records: Vec<SourceRecord>,
    ) -> Result<Option<Vec<Option<OutgoingRecord>>>, Failure> {
        self.converter.begin_batch();
        let mut converted = Vec::with_capacity(records.len());
        let (mut attempts, mut resume) = (FailedAttempts::default(), false);
        loop {
            let retry = RetryOptions { resume, save_for_retry: self.errors.settings.may_retry() };
            let rest = &mut records[converted.len()..];
            let Some(result) = self.convert_until_error(rest, &mut converted, retry).await? else { return Ok(None) };
            let Err(record_error) = result else {
                self.control.phase.stall_reasons.clear_chain_retries();
                return Ok(Some(converted));
            };
            let record = &records[converted.len()];
            let is_block = block::of(&record.record).is_some();
            // A source record has no partition index, so its index in the batch alone identifies it.
            let decision = self.errors.decide(&mut attempts, (0, converted.len() as i64), &record_error, is_block);
            resume = matches!(decision, ErrorAction::Retry(_));
            match decision {
                ErrorAction::Retry(wait) => {
                    self.control.record_retry(record_error.phase(), &record_error.error);
                    if !Box::pin(self.wait_to_retry(Instant::now() + wait)).await? {
                        return Ok(None);
                    }
                }
                ErrorAction::Skip => {
                    self.errors.skip_source_record(
                        &record_error,
                        record,
                        self.queue.as_deref().map(|queue| &**queue.topic()),
                    );
                    let dead_letter = |queue: &mut SourceDeadLetterQueue| {
                        self.errors.source_dead_letter(&record_error, record, queue)
                    };
                    converted.push(self.queue.as_deref_mut().map(dead_letter));
                }
                ErrorAction::Fail => {
                    self.errors.report_source_record(&record_error, record);
                    return Err(record_error.into_source_failure(&record.record.topic));
                }
            }
        }
    }

    /// Appends converted records to `converted`, stopping at the first failure. Returns `None` if the task must stop
    /// and the conversion did not finish in time.
    async fn convert_until_error(
        &mut self,
        records: &mut [SourceRecord],
        converted: &mut Vec<Option<OutgoingRecord>>,
        retry: RetryOptions,
    ) -> Result<Option<Result<(), RecordError>>, Failure> {
        let SourceTaskRunner { converter, control, delivery, .. } = self;
        match converter {
            Chain::Local(local) if local.takes_batches() => {
                let phase = control.phase.clone();
                let converting = local.convert_batch_until_error(records, converted, &phase, retry.resume).boxed();
                await_conversion(converting, control, delivery).boxed().await
            }
            Chain::Local(local) => Ok(Some(local.convert_until_error(records, converted, &control.phase, retry))),
            // Boxing keeps this future small, and its cost is negligible next to a call to another process.
            Chain::Remote(chain) => {
                control.phase.enter(Phase::Convert);
                let converting = remote_chain::convert_until_error(&mut **chain, records, converted, retry).boxed();
                await_conversion(converting, control, delivery).boxed().await
            }
            Chain::InTask => {
                converted.extend(records.iter().cloned().map(raw::to_outgoing_record).map(Some));
                Ok(Some(Ok(())))
            }
        }
    }

    /// Waits until a record is due for a retry, while processing acknowledgements and resending failed records. A
    /// directive change ends the wait. Returns `false` if the task must stop.
    async fn wait_to_retry(&mut self, retry_at: Instant) -> Result<bool, Failure> {
        self.enter(Phase::Idle);
        while self.control.directive() == Directive::Run && Instant::now() < retry_at {
            let has_in_flight = !self.delivery.is_idle();
            tokio::select! {
                _ = self.control.wait_for_change(Directive::Run) => {}
                _ = sleep_until(retry_at) => {}
                _ = self.delivery.wait_for_flush() => self.commit_upstream_if_due().await,
                _ = self.delivery.changed(), if has_in_flight => {
                    self.delivery.process_acks_and_send()?;
                }
                _ = sleep(SEND_RETRY_DELAY), if has_in_flight => {
                    self.delivery.process_acks_and_send()?;
                }
            }
        }
        self.wait_until_running().await
    }
}

/// Awaits a conversion that calls another process; see [`SourceTaskRunner::convert_until_error`].
async fn await_conversion(
    mut converting: BoxFuture<'_, Result<Result<(), RecordError>, Failure>>,
    control: &mut Control,
    delivery: &Delivery,
) -> Result<Option<Result<(), RecordError>>, Failure> {
    let result = match await_while_delivering(control, delivery, &mut converting).await? {
        None if control.may_commit() => with_deadline(Instant::now() + FINAL_CONVERT_TIMEOUT, converting).await,
        result => result,
    };
    result.transpose()
}
