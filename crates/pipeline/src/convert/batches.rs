//! Converts records for a chain with a transformation that takes whole batches.
//!
//! The methods stop at the first failed record, like their counterparts in [`convert`](super). The later records
//! stay in the chain's queue with the results that they already have, and the next call continues with them.

use connect_api::{Record, SinkRecord, SourceRecord};

use super::sampling::{add_decoded, consumed_record};
use super::{SinkConverter, SourceConverter, TopicNameCache, to_sink_record};
use crate::errors::{RecordId, is_outage};
use crate::failure::Failure;
use crate::outgoing::OutgoingRecord;
use crate::phase::Phase;
use crate::phase_cell::PhaseCell;
use crate::record_error::RecordError;
use crate::transform_chain::{ChainError, Finished, TransformChain};
use connect_backend::{ConsumerRecord, ReadBatch};
use connect_tap::{Snapshot, Trace};

/// The outer `Err` means that a transformation failed for the whole batch, and the inner `Err` that one record failed.
type BatchResult = Result<Result<(), RecordError>, Failure>;

impl SourceConverter {
    /// Like [`SourceConverter::convert_until_error`].
    pub(crate) async fn convert_batch_until_error(
        &mut self,
        records: &[SourceRecord],
        converted: &mut Vec<Option<OutgoingRecord>>,
        phase: &PhaseCell,
        resume: bool,
    ) -> BatchResult {
        // Later calls get the rest of the same batch, so the distance from its end identifies a record.
        let id_at = |index: usize| -> RecordId { (0, (records.len() - index) as i64) };

        if resume {
            self.chain.requeue_saved(id_at(0));
        }

        for (index, source) in records.iter().enumerate() {
            if !self.chain.skip_to(id_at(index)) {
                for (later_index, SourceRecord { record, .. }) in records.iter().enumerate().skip(index) {
                    let trace = begin_trace(phase, || Snapshot::of_data(record));
                    self.chain.enqueue(id_at(later_index), Ok(record.clone()), trace);
                }
            }

            let Finished { result, mut trace } = dequeue(&mut self.chain, phase).await?;

            phase.enter(Phase::Convert);
            let result = result.and_then(|record| {
                record.map(|record| self.serialize_traced(source, record, trace.as_deref_mut())).transpose()
            });
            report_to_tap(phase, trace, result.as_ref().err(), || Snapshot::of_data(&source.record));

            match result {
                Ok(outgoing) => converted.push(outgoing),
                Err(error) => return Ok(Err(error)),
            }
        }

        Ok(Ok(()))
    }
}

impl SinkConverter {
    /// Like [`SinkConverter::convert`].
    pub(crate) async fn convert_batch(
        &mut self,
        read: &mut ReadBatch,
        records: &mut Vec<SinkRecord>,
        phase: &PhaseCell,
    ) -> Result<(), Failure> {
        records.clear();

        let resume = false;
        let result = self.convert_batch_until_error(read, records, phase, resume).await?;

        result.map_err(|error| error.into_batch_failure(read, records))
    }

    /// Like [`SinkConverter::convert_until_error`].
    pub(crate) async fn convert_batch_until_error(
        &mut self,
        read: &mut ReadBatch,
        records: &mut Vec<SinkRecord>,
        phase: &PhaseCell,
        resume: bool,
    ) -> BatchResult {
        if resume && let Some(first) = read.records.first() {
            self.chain.requeue_saved(id_of(first));
        }

        for (index, consumed) in read.records.iter().enumerate() {
            // The queue may also hold records of partitions that were closed during a retry.
            if !self.chain.skip_to(id_of(consumed)) {
                self.decode_and_enqueue(read, index, phase);
            }

            let Finished { result, trace } = dequeue(&mut self.chain, phase).await?;

            let origin = read.partition(consumed);
            report_to_tap(phase, trace, result.as_ref().err(), || Snapshot::of_raw(&consumed_record(origin, consumed)));

            match result {
                Ok(record) => records.extend(record.map(|record| to_sink_record(record, consumed, origin))),
                Err(error) => {
                    read.records.drain(..index);
                    return Ok(Err(error));
                }
            }
        }

        read.records.clear();
        self.chain.clear_queue();
        Ok(Ok(()))
    }

    /// Deserializes and transforms records for a dry run. Their keys, values and header values must be bytes or null.
    /// This works for any chain. The results have traces.
    pub async fn trace(&mut self, raw_records: &[Record]) -> Result<Vec<Finished>, ChainError> {
        for raw in raw_records {
            let mut trace = Box::new(Trace::new(Snapshot::of_raw(raw)));
            let decoded = self.decode_raw(raw);

            add_decoded(&mut trace, &decoded);
            self.chain.enqueue(RecordId::default(), decoded, Some(trace));
        }

        self.chain.dequeue_all().await
    }

    /// Deserializes the records from index `first` onward. Stops after an outage, which the others would run into too.
    fn decode_and_enqueue(&mut self, read: &ReadBatch, first: usize, phase: &PhaseCell) {
        phase.enter(Phase::Convert);
        let mut topic = TopicNameCache::default();

        for consumed in &read.records[first..] {
            let origin = read.partition(consumed);
            let mut trace = begin_trace(phase, || Snapshot::of_raw(&consumed_record(origin, consumed)));
            let decoded = self.decode(consumed, origin, topic.name_of(origin));
            let is_last = decoded.as_ref().is_err_and(|failure| is_outage(&failure.error));

            if let Some(trace) = &mut trace {
                add_decoded(trace, &decoded);
            }

            self.chain.enqueue(id_of(consumed), decoded, trace);

            if is_last {
                return;
            }
        }
    }
}

fn id_of(record: &ConsumerRecord) -> RecordId {
    (record.partition_index, record.offset)
}

async fn dequeue(chain: &mut TransformChain, phase: &PhaseCell) -> Result<Finished, Failure> {
    phase.enter(Phase::Transform);

    chain.dequeue().await.map_err(|error| Failure::new(Phase::Transform, &error))
}

/// Starts a trace if the tap wants another sample.
fn begin_trace(phase: &PhaseCell, input: impl FnOnce() -> Snapshot) -> Option<Box<Trace>> {
    phase.tap()?.begin_sample().then(|| Box::new(Trace::new(input())))
}

/// Passes a record to the tap if it was sampled or rejected.
fn report_to_tap(
    phase: &PhaseCell,
    trace: Option<Box<Trace>>,
    error: Option<&RecordError>,
    input: impl FnOnce() -> Snapshot,
) {
    match (phase.tap().zip(trace), error) {
        (Some((tap, trace)), _) => tap.add_sample(*trace),
        (None, Some(error)) => error.report_to_tap(phase, input),
        (None, None) => {}
    }
}

#[cfg(test)]
mod tests;
