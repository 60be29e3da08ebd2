//! Runs a task's transformations and converters in this process. Source records are transformed and then serialized,
//! and sink records are deserialized and then transformed.
//!
//! Only [`SourceConverter`] and [`SinkConverter`] call these plugins, one batch at a time. With `convert`, the first
//! error fails the task. `convert_until_error` stops at the failing record so that the caller can skip or retry it; see
//! [`errors`](super::errors). A chain with a transformation that takes whole batches needs the methods in `batches`.

mod batches;
mod sampling;

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use connect_api::converter::RawHeader;
use connect_api::{
    ConnectError, Converter, Header, HeaderConverter, Record, SchemaAndValue, SinkRecord, SourceRecord, TopicPartition,
    Value,
};

use super::failure::Failure;
use super::outgoing::OutgoingRecord;
use super::phase::Phase;
use super::phase_cell::PhaseCell;
use super::record_error::{ChainStep, RecordError};
use super::replay::Replay;
use super::transform_chain::TransformChain;
use connect_backend::{ConsumerRecord, ProducerRecord, ReadBatch};
use connect_tap::Snapshot;
pub use sampling::consumed_record;

/// The converters of one task.
pub struct Converters {
    pub key: Box<dyn Converter>,
    pub value: Box<dyn Converter>,
    pub header: Box<dyn HeaderConverter>,
}

/// Retry options for one conversion call.
#[derive(Debug, Clone, Copy)]
pub(super) struct RetryOptions {
    /// Whether the first record failed in the previous call and should resume at the step that failed.
    pub(super) resume: bool,
    /// Whether to save the intermediate state of a failing record, so that it can be retried.
    pub(super) save_for_retry: bool,
}

/// Applies the transformations and then the converters to source records.
pub struct SourceConverter {
    chain: TransformChain,
    converters: Converters,
}

impl SourceConverter {
    /// Creates the converter from transformations and converters that are already configured.
    pub fn new(chain: TransformChain, converters: Converters) -> Self {
        SourceConverter { chain, converters }
    }

    pub(super) fn takes_batches(&self) -> bool {
        self.chain.takes_batches()
    }

    /// Converts a batch. Returns one entry per record, which is `None` if a transformation dropped the record.
    #[inline(never)]
    pub(super) fn convert(
        &mut self,
        records: Vec<SourceRecord>,
        phase: &PhaseCell,
    ) -> Result<Vec<Option<OutgoingRecord>>, Failure> {
        if phase.sampling_tap().is_some() {
            return self.convert_tapped(&records, phase);
        }
        if self.chain.is_empty() {
            phase.enter(Phase::Convert);
            return records.into_iter().map(|record| self.encode(record, phase).map(Some)).collect();
        }
        phase.enter(Phase::Transform);
        let records = records.into_iter().map(|record| self.transform(record, phase)).collect::<Result<Vec<_>, _>>()?;
        phase.enter(Phase::Convert);
        records.into_iter().map(|record| record.map(|record| self.encode(record, phase)).transpose()).collect()
    }

    /// Returns the transformed record, or `None` if it was dropped.
    fn transform(&mut self, source: SourceRecord, phase: &PhaseCell) -> Result<Option<SourceRecord>, Failure> {
        let SourceRecord { source_partition, source_offset, record } = source;
        let record = self.chain.apply(record).map_err(|error| {
            // The transformation has consumed the record. Keeping a copy in case of an error would slow down all others.
            let record_error = RecordError::from(error);
            record_error.report_to_tap(phase, || Snapshot::without_content(""));
            record_error.into_source_failure("")
        })?;
        Ok(record.map(|record| SourceRecord { source_partition, source_offset, record }))
    }

    fn encode(&mut self, source: SourceRecord, phase: &PhaseCell) -> Result<OutgoingRecord, Failure> {
        match self.serialize(&source.record) {
            Ok(bytes) => Ok(bytes.into_outgoing(source)),
            Err(record_error) => {
                record_error.report_to_tap(phase, || match self.chain.is_empty() {
                    true => Snapshot::of_data(&source.record),
                    false => Snapshot::without_content(&source.record.topic),
                });
                Err(record_error.into_source_failure(&source.record.topic))
            }
        }
    }

    /// Appends one entry per record to `converted`, stopping at the first record that fails.
    #[inline(never)]
    pub(super) fn convert_until_error(
        &mut self,
        records: &[SourceRecord],
        converted: &mut Vec<Option<OutgoingRecord>>,
        phase: &PhaseCell,
        retry: RetryOptions,
    ) -> Result<(), RecordError> {
        if !retry.resume {
            self.chain.clear_saved();
        }
        phase.enter(Phase::Convert);
        let unsampled = match phase.sampling_tap() {
            Some(tap) if !retry.resume => self.convert_samples(records, converted, phase, tap)?,
            _ => records,
        };
        for source in unsampled {
            match self.convert_one(source, phase, retry.save_for_retry) {
                Ok(outgoing) => converted.push(outgoing),
                Err(record_error) => {
                    record_error.report_to_tap(phase, || Snapshot::of_data(&source.record));
                    return Err(record_error);
                }
            }
        }
        Ok(())
    }

    fn convert_one(
        &mut self,
        source: &SourceRecord,
        phase: &PhaseCell,
        save_for_retry: bool,
    ) -> Result<Option<OutgoingRecord>, RecordError> {
        // Each phase change reads the clock, so avoid it when there are no transformations.
        let has_chain = !self.chain.is_empty();
        if has_chain {
            phase.enter(Phase::Transform);
        }
        let transformed = match self.chain.resume_saved() {
            Some(transformed) => transformed,
            None if save_for_retry => self.chain.apply_retriable(source.record.clone()),
            None => self.chain.apply(source.record.clone()),
        };
        if has_chain {
            phase.enter(Phase::Convert);
        }
        let Some(record) = transformed? else { return Ok(None) };
        match self.serialize(&record) {
            Ok(bytes) => {
                let SourceRecord { source_partition, source_offset, .. } = source;
                let (source_partition, source_offset) = (source_partition.clone(), source_offset.clone());
                Ok(Some(bytes.into_outgoing(SourceRecord { source_partition, source_offset, record })))
            }
            Err(record_error) => {
                if save_for_retry {
                    self.chain.save_transformed(record);
                }
                Err(record_error)
            }
        }
    }

    #[inline]
    fn serialize(&mut self, record: &Record) -> Result<RecordBytes, RecordError> {
        let Converters { key, value, header } = &mut self.converters;
        let topic = &record.topic;
        let mut headers = Vec::with_capacity(record.headers.len());
        for Header { key, value } in &record.headers {
            let bytes = header.from_connect_header(topic, key, value).map_err(conversion_error("header"))?;
            headers.push((key.clone(), bytes));
        }
        let bytes = |converter: &mut dyn Converter, data: &SchemaAndValue| {
            converter.from_connect_data(topic, &record.headers, data.schema.as_deref(), &data.value)
        };
        let key = bytes(&mut **key, &record.key).map_err(conversion_error("key"))?;
        let value = bytes(&mut **value, &record.value).map_err(conversion_error("value"))?;
        Ok(RecordBytes { key, value, headers })
    }
}

impl AsMut<TransformChain> for SourceConverter {
    fn as_mut(&mut self) -> &mut TransformChain {
        &mut self.chain
    }
}

/// The serialized key, value and headers of a record.
struct RecordBytes {
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<connect_backend::Header>,
}

impl RecordBytes {
    /// Combines these bytes with the metadata of the source record.
    #[inline]
    fn into_outgoing(self, SourceRecord { source_partition, source_offset, record }: SourceRecord) -> OutgoingRecord {
        let RecordBytes { key, value, headers } = self;
        let record = ProducerRecord {
            topic: record.topic,
            partition: record.kafka_partition,
            key,
            value,
            headers,
            timestamp: record.timestamp,
        };
        OutgoingRecord { record, source_partition, source_offset, is_dead_letter: false }
    }
}

/// Applies the converters and then the transformations to sink records.
pub struct SinkConverter {
    chain: TransformChain,
    converters: Converters,
    /// Set when the records are replayed from a dead letter queue.
    pub(super) replay: Option<Arc<Replay>>,
    /// Records from an earlier `put`, kept for reuse after their payloads were released. The next record usually has
    /// the same topic, partition and schemas, so reuse avoids copying a large struct and updating several atomic
    /// reference counts. `None` if records are not reused.
    spare: Option<Vec<SinkRecord>>,
}

impl SinkConverter {
    /// Creates the converter from transformations and converters that are already configured.
    pub fn new(chain: TransformChain, converters: Converters) -> Self {
        SinkConverter { chain, converters, replay: None, spare: None }
    }

    pub(super) fn takes_batches(&self) -> bool {
        self.chain.takes_batches()
    }

    /// Empties `records` and releases their payloads, keeping the records for reuse if possible.
    #[inline(never)]
    pub(super) fn recycle(&mut self, records: &mut Vec<SinkRecord>) {
        if let Some(spare) = self.spare.as_mut().filter(|_| !records.is_empty()) {
            for SinkRecord { record, .. } in records.iter_mut() {
                record.key.value = Value::Null;
                record.value.value = Value::Null;
                record.headers.clear();
            }
            std::mem::swap(records, spare);
        }
        records.clear();
    }

    /// Converts the fetched batch into `records`, omitting records that a transformation dropped.
    #[inline(never)]
    pub(super) fn convert(
        &mut self,
        read: &mut ReadBatch,
        records: &mut Vec<SinkRecord>,
        phase: &PhaseCell,
    ) -> Result<(), Failure> {
        phase.enter(Phase::Convert);
        self.recycle(records);
        if phase.sampling_tap().is_some() {
            return self.convert_tapped(read, records, phase);
        }
        // Records are reused only without transformations, which may change any part of a record.
        if self.chain.is_empty() {
            std::mem::swap(records, self.spare.get_or_insert_default());
        }
        records.truncate(read.records.len());
        let mut topic = TopicNameCache::default();
        for (index, record) in read.records.iter_mut().enumerate() {
            let origin = &read.partitions[record.partition_index as usize];
            match records.get_mut(index) {
                Some(spare) => overwrite_metadata(spare, record, origin, &mut topic),
                None => records.push(to_sink_record(
                    metadata_only_record(record, origin, topic.name_of(origin)),
                    record,
                    origin,
                )),
            }
            if let Err(record_error) = self.decode_into(record, origin, &mut records[index].record) {
                // The converters have consumed the bytes, but a client can read them from the topic.
                record_error
                    .report_to_tap(phase, || Snapshot::at_position(&origin.topic, origin.partition, record.offset));
                records.truncate(index);
                let failure = record_error.into_sink_failure(origin, record.offset, records);
                read.records.clear();
                return Err(failure);
            }
        }
        read.records.clear();
        if !self.chain.is_empty() {
            phase.enter(Phase::Transform);
            let decoded = std::mem::take(records);
            records.reserve(decoded.len());
            for record in decoded {
                let transformed = self.transform(record, records, phase)?;
                records.extend(transformed);
            }
        }
        Ok(())
    }

    /// Returns the transformed record, or `None` if it was dropped. `transformed_records` holds the batch's earlier
    /// records, and is used only for the error message.
    fn transform(
        &mut self,
        sink: SinkRecord,
        transformed_records: &[SinkRecord],
        phase: &PhaseCell,
    ) -> Result<Option<SinkRecord>, Failure> {
        let SinkRecord { record, timestamp_type, original, original_offset } = sink;
        match self.chain.apply(record) {
            Ok(record) => Ok(record.map(|record| SinkRecord { record, timestamp_type, original, original_offset })),
            Err(error) => {
                let record_error = RecordError::from(error);
                record_error.report_to_tap(phase, || {
                    Snapshot::at_position(&original.topic, original.partition, original_offset)
                });
                Err(record_error.into_sink_failure(&original, original_offset, transformed_records))
            }
        }
    }

    /// Converts records from `read` and appends them to `records`, stopping at the first failure. Converted records are
    /// removed from `read`, so the failing record is the first one left.
    #[inline(never)]
    pub(super) fn convert_until_error(
        &mut self,
        read: &mut ReadBatch,
        records: &mut Vec<SinkRecord>,
        phase: &PhaseCell,
        retry: RetryOptions,
    ) -> Result<(), RecordError> {
        if !retry.resume {
            self.chain.clear_saved();
        }
        phase.enter(Phase::Convert);
        if let Some(tap) = phase.sampling_tap().filter(|_| !retry.resume) {
            self.convert_samples(read, records, phase, tap)?;
        }
        let (mut converted_count, mut result) = (0, Ok(()));
        let mut topic = TopicNameCache::default();
        for record in &read.records {
            let origin = &read.partitions[record.partition_index as usize];
            match self.convert_one(record, origin, topic.name_of(origin), phase, retry.save_for_retry) {
                Ok(converted) => records.extend(converted.map(|converted| to_sink_record(converted, record, origin))),
                Err(record_error) => {
                    record_error.report_to_tap(phase, || Snapshot::of_raw(&consumed_record(origin, record)));
                    result = Err(record_error);
                    break;
                }
            }
            converted_count += 1;
        }
        read.records.drain(..converted_count);
        result
    }

    fn convert_one(
        &mut self,
        record: &ConsumerRecord,
        origin: &TopicPartition,
        topic: &ByteString,
        phase: &PhaseCell,
        save_for_retry: bool,
    ) -> Result<Option<Record>, RecordError> {
        if self.chain.is_empty() {
            return self.decode(record, origin, topic).map(Some);
        }
        let transformed = match self.chain.resume_saved() {
            Some(transformed) => transformed,
            None => {
                let decoded = self.decode(record, origin, topic)?;
                phase.enter(Phase::Transform);
                let transformed =
                    if save_for_retry { self.chain.apply_retriable(decoded) } else { self.chain.apply(decoded) };
                phase.enter(Phase::Convert);
                transformed
            }
        };
        transformed.map_err(RecordError::from)
    }

    /// Deserializes a record. `topic` is `origin.topic` as a `ByteString`.
    fn decode(
        &mut self,
        record: &ConsumerRecord,
        origin: &TopicPartition,
        topic: &ByteString,
    ) -> Result<Record, RecordError> {
        let Some(replay) = &self.replay else {
            let mut decoded = metadata_only_record(record, origin, topic);
            self.decode_parts(record.key.clone(), record.value.clone(), &record.headers, &mut decoded)?;
            return Ok(decoded);
        };
        let (origin, record) = replay.restore(origin, record);
        let mut decoded = metadata_only_record(&record, &origin, &ByteString::from(&*origin.topic));
        self.decode_parts(record.key, record.value, &record.headers, &mut decoded)?;
        Ok(decoded)
    }

    /// Deserializes into a record whose metadata is already set. May move the key and value out of `consumed`.
    #[inline(always)]
    fn decode_into(
        &mut self,
        consumed: &mut ConsumerRecord,
        origin: &TopicPartition,
        target: &mut Record,
    ) -> Result<(), RecordError> {
        if self.replay.is_some() {
            *target = self.decode(consumed, origin, &target.topic)?;
            return Ok(());
        }
        self.decode_parts(consumed.key.take(), consumed.value.take(), &consumed.headers, target)
    }

    #[inline(always)]
    fn decode_parts(
        &mut self,
        key: Option<Bytes>,
        value: Option<Bytes>,
        headers: &[RawHeader],
        target: &mut Record,
    ) -> Result<(), RecordError> {
        let (Converters { key: key_converter, value: value_converter, header }, topic) =
            (&mut self.converters, &target.topic);
        key_converter
            .to_connect_data_in_place(topic, headers, key, &mut target.key)
            .map_err(conversion_error("key"))?;
        value_converter
            .to_connect_data_in_place(topic, headers, value, &mut target.value)
            .map_err(conversion_error("value"))?;
        target.headers.reserve_exact(headers.len());
        for (name, bytes) in headers {
            let data = header.to_connect_header(topic, name, bytes.as_ref()).map_err(conversion_error("header"))?;
            target.headers.push(Header { key: name.clone(), value: data });
        }
        Ok(())
    }
}

impl AsMut<TransformChain> for SinkConverter {
    fn as_mut(&mut self) -> &mut TransformChain {
        &mut self.chain
    }
}

/// Caches the topic name as a `ByteString` across consecutive records of the same topic.
#[derive(Default)]
struct TopicNameCache(ByteString);

impl TopicNameCache {
    fn name_of(&mut self, origin: &TopicPartition) -> &ByteString {
        if *self.0 != *origin.topic {
            self.0 = ByteString::from(&*origin.topic);
        }
        &self.0
    }
}

/// Like [`to_sink_record`], but overwrites the metadata of a record reused from an earlier batch.
#[inline(always)]
fn overwrite_metadata(
    spare: &mut SinkRecord,
    consumed: &ConsumerRecord,
    origin: &TopicPartition,
    topic: &mut TopicNameCache,
) {
    if !Arc::ptr_eq(&spare.original.topic, &origin.topic) {
        spare.original.topic = origin.topic.clone();
        spare.record.topic = topic.name_of(origin).clone();
    }
    spare.original.partition = origin.partition;
    spare.original_offset = consumed.offset;
    spare.timestamp_type = consumed.timestamp_type;
    spare.record.kafka_partition = Some(origin.partition);
    spare.record.kafka_offset = Some(consumed.offset);
    spare.record.timestamp = (consumed.timestamp >= 0).then_some(consumed.timestamp);
}

/// Returns a record with metadata only: no key, value or headers. `topic` is `origin.topic` as a `ByteString`.
#[inline(always)]
fn metadata_only_record(record: &ConsumerRecord, origin: &TopicPartition, topic: &ByteString) -> Record {
    Record {
        kafka_partition: Some(origin.partition),
        kafka_offset: Some(record.offset),
        timestamp: (record.timestamp >= 0).then_some(record.timestamp),
        topic: topic.clone(),
        key: SchemaAndValue::NULL,
        value: SchemaAndValue::NULL,
        headers: Vec::new(),
    }
}

/// Wraps a record with the partition and offset it was read from.
#[inline(always)]
fn to_sink_record(record: Record, consumed: &ConsumerRecord, origin: &TopicPartition) -> SinkRecord {
    SinkRecord {
        record,
        timestamp_type: consumed.timestamp_type,
        original: origin.clone(),
        original_offset: consumed.offset,
    }
}

/// Returns a function that attributes a converter error to one part of a record: "key", "value" or "header".
fn conversion_error(part: &'static str) -> impl Fn(ConnectError) -> RecordError {
    move |error| RecordError { step: ChainStep::Converter(part), error }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use connect_api::{ConfigDef, Props, TimestampType, Transformation, schema};

    use super::*;
    use crate::test_converters::{self, BAD};

    /// Fails every record with an offset of 9 or higher.
    struct FailingTransformation;

    impl Transformation for FailingTransformation {
        fn config(&self) -> ConfigDef {
            ConfigDef::new()
        }
        fn configure(&mut self, _: &Props) -> connect_api::Result<()> {
            Ok(())
        }
        fn apply(&mut self, record: Record) -> connect_api::Result<Option<Record>> {
            match record.kafka_offset {
                Some(9..) => Err(ConnectError::data("it is late")),
                _ => Ok(Some(record)),
            }
        }
    }

    /// Returns a converter that passes bytes through unchanged. Null values have no schema.
    fn passthrough_converter() -> SinkConverter {
        let as_bytes =
            |bytes: Option<&Bytes>| SchemaAndValue::new(bytes.map(|_| schema::BYTES.clone()), bytes.cloned());
        let (key, value) =
            (Box::new(test_converters::DecodeWith(as_bytes)), Box::new(test_converters::DecodeWith(as_bytes)));
        SinkConverter::new(TransformChain::default(), Converters { key, value, ..test_converters::converters() })
    }

    #[test]
    fn reused_record_keeps_no_data_from_previous_use() {
        let partitions = [("a", 0), ("a", 1), ("b", 0)].map(|(topic, number)| TopicPartition::new(topic, number));
        let (mut random, mut reusing_converter, mut records) =
            (fastrand::Rng::with_seed(1), passthrough_converter(), Vec::new());
        for _ in 0..200 {
            let count = random.usize(..6);
            let record = |_| {
                let mut bytes = || random.bool().then(|| Bytes::from(vec![random.u8(..)]));
                ConsumerRecord {
                    key: bytes(),
                    value: bytes(),
                    headers: Vec::from_iter(bytes().map(|value| ("h".into(), Some(value)))),
                    partition_index: random.u32(..3),
                    offset: random.i64(..100),
                    timestamp: random.i64(-1..2),
                    timestamp_type: [TimestampType::CreateTime, TimestampType::LogAppendTime][random.usize(..2)],
                }
            };
            let read: Vec<_> = (0..count).map(record).collect();
            let read = || ReadBatch { partitions: partitions.to_vec(), records: read.clone(), ..ReadBatch::default() };
            let (phase, mut fresh) = (PhaseCell::default(), Vec::new());
            let no_retry = RetryOptions { resume: false, save_for_retry: false };
            assert!(passthrough_converter().convert_until_error(&mut read(), &mut fresh, &phase, no_retry).is_ok());
            reusing_converter.convert(&mut read(), &mut records, &phase).unwrap();
            assert_eq!(records, fresh);
            if random.bool() {
                reusing_converter.recycle(&mut records);
            }
        }
    }

    /// A single retained slice would pin the buffer of a whole batch while the sink is idle.
    #[test]
    fn spare_records_release_their_payloads() {
        let block = Bytes::from(vec![7]);
        let record = ConsumerRecord {
            partition_index: 0,
            offset: 0,
            timestamp: -1,
            timestamp_type: TimestampType::NoTimestamp,
            key: Some(block.clone()),
            value: Some(block.clone()),
            headers: vec![(ByteString::try_from(block.clone()).unwrap(), None)],
        };
        let partitions = vec![TopicPartition::new("orders", 0)];
        let mut read = ReadBatch { partitions, records: vec![record], ..ReadBatch::default() };
        let (mut converter, mut records) = (passthrough_converter(), Vec::new());
        converter.convert(&mut read, &mut records, &PhaseCell::default()).unwrap();
        assert!(!block.is_unique());
        converter.recycle(&mut records);
        assert!(block.is_unique() && records.is_empty());
        assert_eq!(converter.spare.unwrap().len(), 1);
    }

    /// Converts records given as (partition, offset, value) and returns the failure trace. The value `BAD` fails in the
    /// converter, and an offset of 9 or higher fails in the transformation.
    fn failure(records: &[(u32, i64, &'static str)]) -> String {
        let props = [("transforms", "a"), ("transforms.a.type", "Fails")];
        let props = props.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let no_predicates = |_: &str, _: &Props| Err(ConnectError::config("no predicates in this test"));
        let chain =
            TransformChain::from_props(&Props::from(props), |_, _| Ok(Box::new(FailingTransformation)), no_predicates);
        let record = |&(partition_index, offset, value): &(u32, i64, &'static str)| ConsumerRecord {
            partition_index,
            offset,
            timestamp: -1,
            timestamp_type: TimestampType::NoTimestamp,
            key: None,
            value: Some(Bytes::from_static(value.as_bytes())),
            headers: Vec::new(),
        };
        let partitions = vec![TopicPartition::new("orders", 0), TopicPartition::new("orders", 1)];
        let mut read = ReadBatch { partitions, records: records.iter().map(record).collect(), ..ReadBatch::default() };
        let mut converter = SinkConverter::new(chain.unwrap(), test_converters::converters());
        converter.convert(&mut read, &mut Vec::new(), &PhaseCell::default()).unwrap_err().trace()
    }

    #[test]
    fn failure_names_the_record_and_the_first_unwritten_offset() {
        let trace = failure(&[(1, 3, ""), (0, 5, ""), (0, 6, ""), (0, 7, BAD)]);
        assert!(trace.starts_with("failed in convert: the value of orders-0 at offset 7: "), "{trace}");
        assert!(trace.ends_with("The records of orders-0 from offset 5 onward were not written either"), "{trace}");
        let trace = failure(&[(1, 3, ""), (0, 8, ""), (0, 9, "")]);
        assert!(trace.starts_with("failed in transform: the record of orders-0 at offset 9: "), "{trace}");
        assert!(
            trace.contains("it is late\n") && trace.ends_with("from offset 8 onward were not written either"),
            "{trace}"
        );
        let trace = failure(&[(1, 3, ""), (0, 7, BAD)]);
        assert!(!trace.contains("not written"), "{trace}");
    }
}
