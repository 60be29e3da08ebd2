//! Turns the rows of a block into the JSON events that a copy without blocks would have.

use bytes::Bytes;
use connect_api::{Converter, Header, Props, Record, Result, SchemaAndValue, TimestampType, TopicPartition, Value};
use connect_backend::ConsumerRecord;
use connect_change_events::Stamp;
use connect_change_events::block::{self, Block, BlockDecoder};
use connect_converters::json::{JsonConverter, REPLACE_NULL_WITH_DEFAULT_CONFIG, SCHEMAS_COMPRESS_CONFIG};

/// The rows of one block, for people and for dead letters.
pub struct BlockRows {
    block: Block,
    /// The record that has the block.
    record: Record,
    timestamp_type: TimestampType,
    json: JsonConverter,
}

impl BlockRows {
    /// Decodes a record of this partition. Returns `None` unless it is a block.
    pub fn of_consumed(partition: &TopicPartition, consumed: &ConsumerRecord) -> Option<Result<BlockRows>> {
        let bytes = consumed.value.as_ref().filter(|value| block::row_count(value).is_some())?;

        let text_header = |(key, value): &connect_backend::Header| {
            let text = String::from_utf8_lossy(value.as_deref().unwrap_or_default()).into_owned();
            Header { key: key.clone(), value: SchemaAndValue::new(None, Value::text(text)) }
        };
        let record = Record {
            kafka_partition: Some(partition.partition),
            kafka_offset: Some(consumed.offset),
            timestamp: Some(consumed.timestamp).filter(|time| *time >= 0),
            headers: consumed.headers.iter().map(text_header).collect(),
            ..block::record(&*partition.topic, bytes.clone())
        };

        Some(BlockRows::decode(bytes, record, consumed.timestamp_type))
    }

    /// Decodes a source's record. Returns `None` unless it is a block.
    pub(crate) fn of_polled(record: &Record) -> Option<Result<BlockRows>> {
        Some(BlockRows::decode(block::of(record)?, record.clone(), TimestampType::CreateTime))
    }

    fn decode(bytes: &Bytes, record: Record, timestamp_type: TimestampType) -> Result<BlockRows> {
        let settings = [(SCHEMAS_COMPRESS_CONFIG, "true"), (REPLACE_NULL_WITH_DEFAULT_CONFIG, "false")];
        let settings = Props::from(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));

        let (mut json, is_key) = (JsonConverter::default(), false);
        json.configure(&settings, is_key)?;

        Ok(BlockRows { block: BlockDecoder::default().decode(bytes)?, record, timestamp_type, json })
    }

    pub fn count(&self) -> usize {
        self.block.row_count()
    }

    /// Returns the index of the row whose [`Stamp`] has this sequence.
    pub(crate) fn index_of(&self, sequence: u64) -> Option<usize> {
        let index = sequence.checked_sub(Stamp::of(&self.record)?.sequence)?;

        usize::try_from(index).ok().filter(|index| *index < self.count())
    }

    /// Returns the row at this index as a change event.
    pub(crate) fn event(&self, index: usize) -> Result<Record> {
        self.block.to_event(&self.record, index)
    }

    /// Returns the row at this index as a serialized event, with the offset of the block.
    pub fn serialize(&mut self, index: usize) -> Result<ConsumerRecord> {
        let event = self.event(index)?;

        let mut to_json =
            |data: &SchemaAndValue| self.json.from_connect_data(&event.topic, &[], data.schema.as_deref(), &data.value);

        Ok(ConsumerRecord {
            partition_index: 0,
            offset: event.kafka_offset.unwrap_or(-1),
            timestamp: event.timestamp.unwrap_or(-1),
            timestamp_type: self.timestamp_type,
            key: to_json(&event.key)?,
            value: to_json(&event.value)?,
            headers: serialize_headers(&event),
        })
    }

    /// Serializes the rows from this index on. Returns `None` if one fails, or if they exceed `bytes_max` together.
    pub fn serialize_from(&mut self, first: usize, bytes_max: usize) -> Option<Vec<ConsumerRecord>> {
        let (mut events, mut bytes) = (Vec::new(), 0);

        for index in first..self.count() {
            let event = self.serialize(index).ok()?;

            bytes += [&event.key, &event.value].into_iter().flatten().map(Bytes::len).sum::<usize>();
            if bytes > bytes_max {
                return None;
            }
            events.push(event);
        }
        Some(events)
    }
}

/// Serializes the headers of a change event, which are all text. The result shares no buffer with the event.
pub(crate) fn serialize_headers(event: &Record) -> Vec<connect_backend::Header> {
    let serialize = |Header { key, value }: &Header| {
        ((**key).into(), value.value.as_str().map(|text| Bytes::copy_from_slice(text.as_bytes())))
    };

    event.headers.iter().map(serialize).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::blocks::testing::{FIRST_SEQUENCE, block_of, consumed, stamp_text};

    #[test]
    fn row_becomes_a_json_event_with_its_own_sequence() {
        let mut rows =
            BlockRows::of_consumed(&TopicPartition::new("t", 0), &consumed(block_of(3, 1))).unwrap().unwrap();

        let serialized = rows.serialize(2).unwrap();
        let read = |bytes: &Option<Bytes>| JsonConverter::default().to_connect_data("t", &[], bytes.as_ref()).unwrap();

        let event = rows.event(2).unwrap();
        assert_eq!((read(&serialized.key), read(&serialized.value)), (event.key, event.value));
        assert_eq!(serialized.headers[0].1.as_deref(), Some(stamp_text(FIRST_SEQUENCE + 2).as_bytes()));

        let indexes = [FIRST_SEQUENCE - 1, FIRST_SEQUENCE + 2, FIRST_SEQUENCE + 3].map(|it| rows.index_of(it));
        assert_eq!(indexes, [None, Some(2), None]);
    }

    #[test]
    fn serialized_rows_are_bounded() {
        let mut rows =
            BlockRows::of_consumed(&TopicPartition::new("t", 0), &consumed(block_of(50, 1))).unwrap().unwrap();

        assert_eq!(rows.serialize_from(48, 10_000).unwrap(), [48, 49].map(|index| rows.serialize(index).unwrap()));
        assert_eq!(rows.serialize_from(0, 10_000), None);
    }

    #[test]
    fn only_an_intact_block_has_rows() {
        let rows_of = |value: Bytes| BlockRows::of_consumed(&TopicPartition::new("t", 0), &consumed(value));

        assert!(rows_of("{}".into()).is_none());
        assert!(rows_of(block_of(3, 1).slice(..20)).unwrap().is_err());
    }
}
