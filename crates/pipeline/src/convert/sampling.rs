//! Follows records through a chain for the tap. The loops in [`convert`](super) check once per batch whether the tap
//! wants samples, and then let this module convert the first records of the batch.

use bytes::Bytes;
use connect_api::converter::RawHeader;
use connect_api::{Header, Record, SchemaAndValue, SinkRecord, SourceRecord, TopicPartition, Value};

use super::{RetryOptions, SinkConverter, SourceConverter, metadata_only_record, to_sink_record};
use crate::blocks::BlockRows;
use crate::failure::{Failure, join_causes};
use crate::outgoing::OutgoingRecord;
use crate::phase::Phase;
use crate::phase_cell::PhaseCell;
use crate::record_error::{ChainStep, RecordError};
use connect_backend::{ConsumerRecord, ReadBatch};
use connect_tap::{Snapshot, Step, TaskTap, Trace};

const NO_RETRY: RetryOptions = RetryOptions { resume: false, save_for_retry: false };

impl SourceConverter {
    /// Like [`SourceConverter::convert`], for a batch from which the tap takes samples.
    #[cold]
    pub(super) fn convert_tapped(
        &mut self,
        records: &[SourceRecord],
        phase: &PhaseCell,
    ) -> Result<Vec<Option<OutgoingRecord>>, Failure> {
        let mut converted = Vec::with_capacity(records.len());
        match self.convert_until_error(records, &mut converted, phase, NO_RETRY) {
            Ok(()) => Ok(converted),
            Err(error) => Err(error.into_source_failure(&records[converted.len()].record.topic)),
        }
    }

    /// Converts as many leading records as the tap wants, and returns the others.
    #[cold]
    pub(super) fn convert_samples<'a>(
        &mut self,
        mut records: &'a [SourceRecord],
        converted: &mut Vec<Option<OutgoingRecord>>,
        phase: &PhaseCell,
        tap: &TaskTap,
    ) -> Result<&'a [SourceRecord], RecordError> {
        while let [source, rest @ ..] = records
            && tap.begin_sample()
        {
            let mut trace = Trace::new(Snapshot::of_data(&source.record));
            let result = self.convert_traced(source, phase, &mut trace);
            match BlockRows::of_polled(&source.record) {
                Some(Ok(rows)) if result.is_ok() => sample_rows(rows, tap, |event, raw| (event, raw)),
                _ => tap.add_sample(trace),
            }
            converted.push(result?);
            records = rest;
        }
        Ok(records)
    }

    fn convert_traced(
        &mut self,
        source: &SourceRecord,
        phase: &PhaseCell,
        trace: &mut Trace,
    ) -> Result<Option<OutgoingRecord>, RecordError> {
        phase.enter(Phase::Transform);
        let transformed = self.chain.apply_traced(source.record.clone(), trace);
        phase.enter(Phase::Convert);
        transformed?.map(|record| self.serialize_traced(source, record, Some(trace))).transpose()
    }

    /// Serializes `record`, which is the transformed `source`. If that fails, saves it for a retry.
    pub(super) fn serialize_traced(
        &mut self,
        source: &SourceRecord,
        record: Record,
        trace: Option<&mut Trace>,
    ) -> Result<OutgoingRecord, RecordError> {
        match self.serialize(&record) {
            Ok(bytes) => {
                if let Some(trace) = trace {
                    let serialized = with_bytes(record.clone(), &bytes.key, &bytes.value, &bytes.headers);
                    trace.pass(Step::Converter, Snapshot::of_raw(&serialized));
                }

                let (source_partition, source_offset) = (source.source_partition.clone(), source.source_offset.clone());
                Ok(bytes.into_outgoing(SourceRecord { source_partition, source_offset, record }))
            }
            Err(error) => {
                if let Some(trace) = trace {
                    error.add_to(trace);
                }

                self.chain.save_transformed(record);
                Err(error)
            }
        }
    }
}

impl SinkConverter {
    /// Deserializes a record whose key, value and header values are bytes or null.
    pub(super) fn decode_raw(&mut self, raw: &Record) -> Result<Record, RecordError> {
        let bytes =
            |data: &SchemaAndValue| if let Value::Bytes(bytes) = &data.value { Some(bytes.clone()) } else { None };
        let headers: Vec<_> = raw.headers.iter().map(|header| (header.key.clone(), bytes(&header.value))).collect();
        let mut record = Record { headers: Vec::new(), ..raw.clone() };

        self.decode_parts(bytes(&raw.key), bytes(&raw.value), &headers, &mut record)?;
        Ok(record)
    }

    /// Like [`SinkConverter::convert`], for a batch from which the tap takes samples. `records` must be empty.
    #[cold]
    pub(super) fn convert_tapped(
        &mut self,
        read: &mut ReadBatch,
        records: &mut Vec<SinkRecord>,
        phase: &PhaseCell,
    ) -> Result<(), Failure> {
        self.convert_until_error(read, records, phase, NO_RETRY)
            .map_err(|error| error.into_batch_failure(read, records))
    }

    /// Converts as many leading records as the tap wants, and removes them from `read`. A record that fails stays there.
    #[cold]
    pub(super) fn convert_samples(
        &mut self,
        read: &mut ReadBatch,
        records: &mut Vec<SinkRecord>,
        phase: &PhaseCell,
        tap: &TaskTap,
    ) -> Result<(), RecordError> {
        while let Some(record) = read.records.first()
            && tap.begin_sample()
        {
            let origin = read.partition(record);
            let mut trace = Trace::new(Snapshot::of_raw(&consumed_record(origin, record)));
            let result = self.convert_traced(origin, record, phase, &mut trace);
            match BlockRows::of_consumed(origin, record) {
                Some(Ok(rows)) if result.is_ok() => sample_rows(rows, tap, |event, raw| (raw, event)),
                _ => tap.add_sample(trace),
            }
            records.extend(result?.map(|converted| to_sink_record(converted, record, origin)));
            read.records.remove(0);
        }
        Ok(())
    }

    fn convert_traced(
        &mut self,
        origin: &TopicPartition,
        record: &ConsumerRecord,
        phase: &PhaseCell,
        trace: &mut Trace,
    ) -> Result<Option<Record>, RecordError> {
        let decoded = self.decode(record, origin, &(*origin.topic).into());
        add_decoded(trace, &decoded);
        let decoded = decoded?;
        phase.enter(Phase::Transform);
        let transformed = self.chain.apply_traced(decoded, trace);
        phase.enter(Phase::Convert);
        Ok(transformed?)
    }
}

impl RecordError {
    /// Makes a record that failed without being sampled the task's last rejected record.
    #[cold]
    pub(super) fn report_to_tap(&self, phase: &PhaseCell, input: impl FnOnce() -> Snapshot) {
        if let Some(tap) = phase.tap() {
            let mut trace = Trace::new(input());
            self.add_to(&mut trace);
            tap.add_rejection(trace);
        }
    }

    pub(crate) fn add_to(&self, trace: &mut Trace) {
        let causes = join_causes(&self.error, "\n");
        match &self.step {
            ChainStep::Converter(part) => {
                trace.reject(Step::Converter, &format!("cannot convert the {part}: {causes}"))
            }
            ChainStep::Transformation(_, alias) => trace.reject(Step::Transformation(alias.clone()), &causes),
        }
    }
}

/// Samples the first row of a block, and as many more as the tap wants. `in_order` takes a row as data and as JSON, and
/// returns the input and the output of the converter.
fn sample_rows(mut rows: BlockRows, tap: &TaskTap, in_order: impl Fn(Snapshot, Snapshot) -> (Snapshot, Snapshot)) {
    for index in (0..rows.count()).take_while(|index| *index == 0 || tap.begin_sample()) {
        let (Ok(event), Ok(json)) = (rows.event(index), rows.serialize(index)) else { continue };
        let raw = with_bytes(event.clone(), &json.key, &json.value, &json.headers);

        let (input, output) = in_order(Snapshot::of_data(&event), Snapshot::of_raw(&raw));
        let mut trace = Trace::new(input);
        trace.pass(Step::Converter, output);
        tap.add_sample(trace);
    }
}

/// Adds the result of a sink's converters to a trace.
pub(super) fn add_decoded(trace: &mut Trace, decoded: &Result<Record, RecordError>) {
    match decoded {
        Ok(record) => trace.pass(Step::Converter, Snapshot::of_data(record)),
        Err(error) => error.add_to(trace),
    }
}

/// Returns a record as it was read from Kafka, with bytes as its key, value and header values.
pub fn consumed_record(origin: &TopicPartition, record: &ConsumerRecord) -> Record {
    let metadata = metadata_only_record(record, origin, &(*origin.topic).into());
    with_bytes(metadata, &record.key, &record.value, &record.headers)
}

/// Replaces a record's key, value and headers.
fn with_bytes(record: Record, key: &Option<Bytes>, value: &Option<Bytes>, headers: &[RawHeader]) -> Record {
    let data = |bytes: &Option<Bytes>| SchemaAndValue::new(None, bytes.clone());
    let headers = headers.iter().map(|(key, value)| Header { key: key.clone(), value: data(value) }).collect();
    Record { key: data(key), value: data(value), headers, ..record }
}

#[cfg(test)]
mod tests;
