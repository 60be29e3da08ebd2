//! Converts between Kafka records and Connect records whose key, value and headers are still serialized bytes. This is
//! used when the converters and transformations run in another process.

use bytes::Bytes;
use bytestring::ByteString;
use connect_api::{Header, Record, SchemaAndValue, SinkRecord, SourceRecord, TopicPartition, Value};

use super::outgoing::OutgoingRecord;
use connect_backend::{ConsumerRecord, ProducerRecord};

/// Turns an already serialized source record into a record for Kafka.
pub(super) fn to_outgoing_record(
    SourceRecord { source_partition, source_offset, record }: SourceRecord,
) -> OutgoingRecord {
    let record = ProducerRecord {
        topic: record.topic,
        partition: record.kafka_partition,
        key: bytes(record.key),
        value: bytes(record.value),
        headers: record.headers.into_iter().map(|header| (header.key, bytes(header.value))).collect(),
        timestamp: record.timestamp,
    };
    OutgoingRecord { record, source_partition, source_offset, is_dead_letter: false }
}

#[inline(never)]
pub(super) fn to_outgoing_records(records: Vec<SourceRecord>) -> Vec<Option<OutgoingRecord>> {
    records.into_iter().map(to_outgoing_record).map(Some).collect()
}

fn bytes(data: SchemaAndValue) -> Option<Bytes> {
    if let Value::Bytes(bytes) = data.value { Some(bytes) } else { None }
}

/// Wraps consumed records as sink records without deserializing them.
pub(super) fn to_sink_records(
    partitions: &[TopicPartition],
    records: impl Iterator<Item = ConsumerRecord>,
) -> impl Iterator<Item = SinkRecord> {
    let topics: Vec<ByteString> = partitions.iter().map(|origin| ByteString::from(&*origin.topic)).collect();
    records.map(move |record| {
        let index = record.partition_index as usize;
        sink_record(record, &partitions[index], &topics[index])
    })
}

#[inline]
fn sink_record(record: ConsumerRecord, origin: &TopicPartition, topic: &ByteString) -> SinkRecord {
    let data = |bytes: Option<Bytes>| SchemaAndValue { schema: None, value: bytes.map_or(Value::Null, Value::Bytes) };
    let header = |(key, value)| Header { key, value: data(value) };
    SinkRecord {
        timestamp_type: record.timestamp_type,
        original: origin.clone(),
        original_offset: record.offset,
        record: Record {
            topic: topic.clone(),
            kafka_partition: Some(origin.partition),
            kafka_offset: Some(record.offset),
            key: data(record.key),
            value: data(record.value),
            timestamp: (record.timestamp >= 0).then_some(record.timestamp),
            headers: record.headers.into_iter().map(header).collect(),
        },
    }
}
