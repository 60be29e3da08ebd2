//! Between records with data and records with bytes: transformations and converters of one task, in this process.
//!
//! Only [`SourceConverter`] and [`SinkConverter`] call these plug-ins, a batch at a time. With `convert` the first
//! error is the failure of the task. `convert_some` stops at a record that is refused, for a caller that may go on
//! without it, or try it again: see [`errors`](super::errors).

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use connect_api::{
    ConnectError, Converter, Header, HeaderConverter, Record, SchemaAndValue, SinkRecord, SourceRecord, TopicPartition,
};

use super::outgoing::Outgoing;
use super::phase::{Failure, Phase};
use super::phase_cell::PhaseCell;
use super::refusal::{Refusal, Step};
use super::replay::Replay;
use super::transform_chain::TransformChain;
use connect_backend::{ConsumerRecord, ProducerRecord, ReadBatch};

/// The converters of one task.
pub struct Converters {
    pub key: Box<dyn Converter>,
    pub value: Box<dyn Converter>,
    /// Of header values.
    pub header: Box<dyn HeaderConverter>,
}

/// The further attempts that a refused record may have.
#[derive(Debug, Clone, Copy)]
pub(super) struct Retry {
    /// The first record was refused before, and goes on where it has failed.
    pub(super) goes_on: bool,
    /// A record that is refused may come again, and is kept as it is by then.
    pub(super) keeps: bool,
}

/// Transformations first, then converters.
pub struct SourceConverter {
    chain: TransformChain,
    converters: Converters,
}

impl SourceConverter {
    /// Configured transformations and converters.
    pub fn new(chain: TransformChain, converters: Converters) -> Self {
        SourceConverter { chain, converters }
    }

    /// One entry for each record; `None` where a transformation dropped it.
    #[inline(never)]
    pub(super) fn convert(
        &mut self,
        records: Vec<SourceRecord>,
        phase: &PhaseCell,
    ) -> Result<Vec<Option<Outgoing>>, Failure> {
        if self.chain.is_empty() {
            phase.enter(Phase::Convert);
            return records.into_iter().map(|record| self.encode(record).map(Some)).collect();
        }
        phase.enter(Phase::Transform);
        let records = records.into_iter().map(|record| self.transform(record)).collect::<Result<Vec<_>, _>>()?;
        phase.enter(Phase::Convert);
        records.into_iter().map(|record| record.map(|record| self.encode(record)).transpose()).collect()
    }

    /// The transformed record, or `None` where it was dropped.
    fn transform(&mut self, source: SourceRecord) -> Result<Option<SourceRecord>, Failure> {
        let SourceRecord { source_partition, source_offset, record } = source;
        let record = self.chain.apply(record).map_err(|error| Failure::new(Phase::Transform, &error))?;
        Ok(record.map(|record| SourceRecord { source_partition, source_offset, record }))
    }

    fn encode(&mut self, source: SourceRecord) -> Result<Outgoing, Failure> {
        match self.bytes_of(&source.record) {
            Ok(bytes) => Ok(bytes.of(source)),
            Err(refusal) => Err(refusal.of_source(&source.record.topic)),
        }
    }

    /// Adds an entry to `converted` for each record, up to one that is refused.
    #[inline(never)]
    pub(super) fn convert_some(
        &mut self,
        records: &[SourceRecord],
        converted: &mut Vec<Option<Outgoing>>,
        phase: &PhaseCell,
        retry: Retry,
    ) -> Result<(), Refusal> {
        if !retry.goes_on {
            self.chain.forget();
        }
        phase.enter(Phase::Convert);
        for source in records {
            converted.push(self.convert_one(source, phase, retry.keeps)?);
        }
        Ok(())
    }

    fn convert_one(
        &mut self,
        source: &SourceRecord,
        phase: &PhaseCell,
        keeps: bool,
    ) -> Result<Option<Outgoing>, Refusal> {
        // Each change of the phase reads the clock.
        let has_chain = !self.chain.is_empty();
        if has_chain {
            phase.enter(Phase::Transform);
        }
        let changed = match self.chain.apply_again() {
            Some(changed) => changed,
            None if keeps => self.chain.apply_keeping(source.record.clone()),
            None => self.chain.apply(source.record.clone()),
        };
        if has_chain {
            phase.enter(Phase::Convert);
        }
        let Some(record) = changed? else { return Ok(None) };
        match self.bytes_of(&record) {
            Ok(bytes) => {
                let SourceRecord { source_partition, source_offset, .. } = source;
                let (source_partition, source_offset) = (source_partition.clone(), source_offset.clone());
                Ok(Some(bytes.of(SourceRecord { source_partition, source_offset, record })))
            }
            Err(refusal) => {
                if keeps {
                    self.chain.keep(record);
                }
                Err(refusal)
            }
        }
    }

    #[inline]
    fn bytes_of(&mut self, record: &Record) -> Result<RecordBytes, Refusal> {
        let Converters { key, value, header } = &mut self.converters;
        let topic = &record.topic;
        let mut headers = Vec::with_capacity(record.headers.len());
        for Header { key, value } in &record.headers {
            let bytes = header.from_connect_header(topic, key, value).map_err(refused("header"))?;
            headers.push((key.clone(), bytes));
        }
        let bytes = |converter: &mut dyn Converter, data: &SchemaAndValue| {
            converter.from_connect_data(topic, &record.headers, data.schema.as_deref(), &data.value)
        };
        let key = bytes(&mut **key, &record.key).map_err(refused("key"))?;
        let value = bytes(&mut **value, &record.value).map_err(refused("value"))?;
        Ok(RecordBytes { key, value, headers })
    }
}

/// Key, value and headers of a record.
struct RecordBytes {
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<connect_backend::Header>,
}

impl RecordBytes {
    /// The record that has them, as it goes to Kafka.
    #[inline]
    fn of(self, SourceRecord { source_partition, source_offset, record }: SourceRecord) -> Outgoing {
        let RecordBytes { key, value, headers } = self;
        let record = ProducerRecord {
            topic: record.topic,
            partition: record.kafka_partition,
            key,
            value,
            headers,
            timestamp: record.timestamp,
        };
        Outgoing { record, source_partition, source_offset, is_copy: false }
    }
}

/// Converters first, then transformations.
pub struct SinkConverter {
    chain: TransformChain,
    converters: Converters,
    /// Where the records come from a dead letter queue.
    pub(super) replay: Option<Arc<Replay>>,
}

impl SinkConverter {
    /// Configured transformations and converters.
    pub fn new(chain: TransformChain, converters: Converters) -> Self {
        SinkConverter { chain, converters, replay: None }
    }

    /// Makes `records` of the batch that was read, without those that a transformation dropped.
    #[inline(never)]
    pub(super) fn convert(
        &mut self,
        read: &mut ReadBatch,
        records: &mut Vec<SinkRecord>,
        phase: &PhaseCell,
    ) -> Result<(), Failure> {
        phase.enter(Phase::Convert);
        let topics: Vec<ByteString> = read.partitions.iter().map(|origin| ByteString::from(&*origin.topic)).collect();
        records.clear();
        // A record is large, and each move is a copy of it. So all are made, filled and dropped where they stay.
        let consumed = read.records.drain(..);
        records.extend(consumed.as_slice().iter().map(|record| {
            let origin = &read.partitions[record.source as usize];
            placed(without_data(record, origin, &topics[record.source as usize]), record, origin)
        }));
        for (at, record) in consumed.as_slice().iter().enumerate() {
            let origin = &read.partitions[record.source as usize];
            if let Err(refusal) = self.decode_into(record, origin, &mut records[at].record) {
                records.truncate(at);
                return Err(refusal.of_sink(origin, record.offset, records));
            }
        }
        if !self.chain.is_empty() {
            phase.enter(Phase::Transform);
            let decoded = std::mem::take(records);
            records.reserve(decoded.len());
            for record in decoded {
                let changed = self.transform(record, records)?;
                records.extend(changed);
            }
        }
        Ok(())
    }

    /// The transformed record, or `None` where it was dropped. The records of the batch that are done are in `before`.
    fn transform(&mut self, sink: SinkRecord, before: &[SinkRecord]) -> Result<Option<SinkRecord>, Failure> {
        let SinkRecord { record, timestamp_type, original, original_offset } = sink;
        match self.chain.apply(record) {
            Ok(record) => Ok(record.map(|record| SinkRecord { record, timestamp_type, original, original_offset })),
            Err(error) => Err(Refusal::from(error).of_sink(&original, original_offset, before)),
        }
    }

    /// Adds to `records` what comes of the batch that was read, up to a record that is refused, and takes it out of the
    /// batch: the refused one is the first of those that are left.
    #[inline(never)]
    pub(super) fn convert_some(
        &mut self,
        read: &mut ReadBatch,
        records: &mut Vec<SinkRecord>,
        phase: &PhaseCell,
        retry: Retry,
    ) -> Result<(), Refusal> {
        if !retry.goes_on {
            self.chain.forget();
        }
        phase.enter(Phase::Convert);
        let (mut done, mut refused) = (0, Ok(()));
        // The text of a topic is made once for records that follow each other.
        let mut topic = (u32::MAX, ByteString::new());
        for record in &read.records {
            let origin = &read.partitions[record.source as usize];
            if topic.0 != record.source {
                topic = (record.source, ByteString::from(&*origin.topic));
            }
            match self.convert_one(record, origin, &topic.1, phase, retry.keeps) {
                Ok(converted) => records.extend(converted.map(|converted| placed(converted, record, origin))),
                Err(refusal) => {
                    refused = Err(refusal);
                    break;
                }
            }
            done += 1;
        }
        read.records.drain(..done);
        refused
    }

    fn convert_one(
        &mut self,
        record: &ConsumerRecord,
        origin: &TopicPartition,
        topic: &ByteString,
        phase: &PhaseCell,
        keeps: bool,
    ) -> Result<Option<Record>, Refusal> {
        if self.chain.is_empty() {
            return self.decode(record, origin, topic).map(Some);
        }
        let changed = match self.chain.apply_again() {
            Some(changed) => changed,
            None => {
                let decoded = self.decode(record, origin, topic)?;
                phase.enter(Phase::Transform);
                let changed = if keeps { self.chain.apply_keeping(decoded) } else { self.chain.apply(decoded) };
                phase.enter(Phase::Convert);
                changed
            }
        };
        changed.map_err(Refusal::from)
    }

    /// The record with data. `topic` is the text of `origin.topic`.
    fn decode(
        &mut self,
        record: &ConsumerRecord,
        origin: &TopicPartition,
        topic: &ByteString,
    ) -> Result<Record, Refusal> {
        let mut decoded = without_data(record, origin, topic);
        self.decode_into(record, origin, &mut decoded).map(|()| decoded)
    }

    /// Gives its data to a record that is [`without_data`].
    #[inline]
    fn decode_into(&mut self, record: &ConsumerRecord, from: &TopicPartition, to: &mut Record) -> Result<(), Refusal> {
        let Some(replay) = &self.replay else { return self.decode_as_it_is(record, to) };
        let (origin, record) = replay.restore(from, record);
        *to = without_data(&record, &origin, &ByteString::from(&*origin.topic));
        self.decode_as_it_is(&record, to)
    }

    fn decode_as_it_is(&mut self, record: &ConsumerRecord, to: &mut Record) -> Result<(), Refusal> {
        let Converters { key, value, header } = &mut self.converters;
        let (topic, headers) = (&to.topic, &record.headers);
        to.key = key.to_connect_data(topic, headers, record.key.as_ref()).map_err(refused("key"))?;
        to.value = value.to_connect_data(topic, headers, record.value.as_ref()).map_err(refused("value"))?;
        to.headers.reserve_exact(headers.len());
        for (name, bytes) in headers {
            let data = header.to_connect_header(topic, name, bytes.as_ref()).map_err(refused("header"))?;
            to.headers.push(Header { key: name.clone(), value: data });
        }
        Ok(())
    }
}

/// A record without key, value and headers. `topic` is the text of `origin.topic`.
#[inline(always)]
fn without_data(record: &ConsumerRecord, origin: &TopicPartition, topic: &ByteString) -> Record {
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

/// The record with the place where it was read.
#[inline(always)]
fn placed(record: Record, read: &ConsumerRecord, origin: &TopicPartition) -> SinkRecord {
    SinkRecord { record, timestamp_type: read.timestamp_type, original: origin.clone(), original_offset: read.offset }
}

/// A converter has refused this part of a record.
fn refused(part: &'static str) -> impl Fn(ConnectError) -> Refusal {
    move |error| Refusal { step: Step::Converter(part), error }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use connect_api::{ConfigDef, Props, TimestampType, Transformation};

    use super::*;
    use crate::plain::{self, BAD};

    /// Fails at each record from offset 9 on.
    struct Fails;

    impl Transformation for Fails {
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

    /// The failure at records with these partitions, offsets and values.
    fn failure(records: &[(u32, i64, &'static str)]) -> String {
        let props = [("transforms", "a"), ("transforms.a.type", "Fails")];
        let props = props.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let none = |_: &str, _: &Props| Err(ConnectError::config("there is none"));
        let chain = TransformChain::from_props(&Props::from(props), |_, _| Ok(Box::new(Fails)), none);
        let record = |&(source, offset, value): &(u32, i64, &'static str)| ConsumerRecord {
            source,
            offset,
            timestamp: -1,
            timestamp_type: TimestampType::NoTimestamp,
            key: None,
            value: Some(Bytes::from_static(value.as_bytes())),
            headers: Vec::new(),
        };
        let partitions = vec![TopicPartition::new("orders", 0), TopicPartition::new("orders", 1)];
        let mut read = ReadBatch { partitions, records: records.iter().map(record).collect(), ..ReadBatch::default() };
        let mut converter = SinkConverter::new(chain.unwrap(), plain::converters());
        converter.convert(&mut read, &mut Vec::new(), &PhaseCell::default()).unwrap_err().trace()
    }

    #[test]
    fn a_failure_names_the_record_and_the_first_one_that_is_not_written() {
        let trace = failure(&[(1, 3, ""), (0, 5, ""), (0, 6, ""), (0, 7, BAD)]);
        assert!(trace.starts_with("failed in convert: the value of orders-0 at offset 7: "), "{trace}");
        assert!(trace.ends_with("The records of orders-0 from offset 5 on are not written either"), "{trace}");
        let trace = failure(&[(1, 3, ""), (0, 8, ""), (0, 9, "")]);
        assert!(trace.starts_with("failed in transform: the record of orders-0 at offset 9: "), "{trace}");
        assert!(
            trace.contains("it is late\n") && trace.ends_with("from offset 8 on are not written either"),
            "{trace}"
        );
        let trace = failure(&[(1, 3, ""), (0, 7, BAD)]);
        assert!(!trace.contains("not written"), "{trace}");
    }
}
