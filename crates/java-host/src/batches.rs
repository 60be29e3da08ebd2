//! Decodes the batch frames of a Java source task into records, and fills in the offsets that the frames omit. The
//! frames come from the host.
//!
//! A frame starts with a list of source partitions, each encoded as a map of fields and followed by the offset of its
//! last record in this frame. The records follow: `i64` sequence number (counted from 0 across all frames of this task
//! run), `i32` index of the source partition in the list, offset fields, text topic, `i32` partition (-1: none), `i64`
//! timestamp (-1: none), key, value, and a list of headers.
//!
//! A record's offset is determined as follows:
//!
//! * The last record of each source partition takes the offset from the list.
//! * An earlier record has an explicit offset, or omits it and inherits the previous record's, possibly from the
//!   previous frame.
//!
//! Inheriting is safe because the inherited offset is never ahead of the record, and an offset is committed only after
//! all earlier records are written. If a record is never written, every record since the last explicit offset is
//! redelivered. To limit that, every 1,000th record has an explicit offset. In the first frame for a source partition,
//! all records have one.

use std::collections::HashMap;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use connect_api::{Header, Record, SchemaAndValue, SourceOffset, SourcePartition, SourceRecord, Value};

use super::wire::{BadFrame, Payload, canonical_fields};

/// The number of recently used source partitions whose offsets are sure to be cached. The host omits offsets only for
/// the last 10,000 or so partitions, so this leaves a margin.
const CACHED_PARTITIONS: usize = 20_000;

/// Minimum encoded size of a source partition with its offset, of a record, and of a header.
const MIN_PARTITION_BYTES: usize = 8;
const MIN_RECORD_BYTES: usize = 44;
const MIN_HEADER_BYTES: usize = 8;

/// Minimum encoded size of a field map, and of an unconverted record.
const MIN_FIELDS_BYTES: usize = 4;
const MIN_UNCONVERTED_BYTES: usize = 12;

#[derive(Default)]
pub struct BatchDecoder {
    /// Number of records decoded so far.
    decoded_count: i64,
    cache: OffsetCache,
}

/// The latest offset of each source partition. Partitions that have not appeared in recent frames are evicted.
#[derive(Default)]
struct OffsetCache {
    new: HashMap<Bytes, PartitionProgress>,
    /// The previous contents of `new`. This map has at least [`CACHED_PARTITIONS`] entries, or is empty if the cache
    /// never grew that large.
    old: HashMap<Bytes, PartitionProgress>,
}

/// A source partition and its latest offset. All records of the partition share one `Arc`.
#[derive(Clone)]
struct PartitionProgress {
    partition: SourcePartition,
    offset: SourceOffset,
}

impl OffsetCache {
    /// Looks up a source partition by its canonical encoding.
    ///
    /// A frame may look up the same entry twice. For example, Java treats `{"shard": 1}` with an `Integer` and with a
    /// `Long` as different partitions, but both have the same encoding.
    fn get(&self, cache_key: &[u8]) -> Option<(Bytes, PartitionProgress)> {
        let entry = self.new.get_key_value(cache_key).or_else(|| self.old.get_key_value(cache_key));
        entry.map(|(cache_key, progress)| (cache_key.clone(), progress.clone()))
    }

    /// Inserts the source partitions of a frame.
    fn put(&mut self, partitions: impl Iterator<Item = (Bytes, PartitionProgress)>) {
        if self.new.len() > CACHED_PARTITIONS {
            self.old = mem::take(&mut self.new);
        }
        self.new.extend(partitions);
    }
}

/// Decoding state for one source partition in a frame.
struct FramePartition {
    /// The canonical encoding of the source partition, used as the cache key.
    cache_key: Bytes,
    partition: SourcePartition,
    /// The most recent explicit offset. Initially this is the offset reached before the frame.
    previous_offset: Option<SourceOffset>,
    /// The offset reached at the end of the frame.
    offset: SourceOffset,
    /// Index of the partition's last record so far.
    last_record: Option<usize>,
    /// Whether a record had no offset and could not inherit one. Such a record must be the partition's last record.
    must_be_last_record: bool,
}

impl FramePartition {
    fn read(frame: &mut Payload, cache: &OffsetCache) -> Result<Self, BadFrame> {
        let mut partition_start = frame.clone();
        let cache_key = canonical_fields(frame.encoded_fields()?)?;
        let offset = frame.fields()?;
        // A task without offsets sends null. Its records get an empty offset, which they may inherit from the start.
        let initial_offset = offset.is_none().then(SourceOffset::default);
        let offset = Arc::new(offset.unwrap_or_default());
        let (cache_key, partition, previous_offset) = match cache.get(&cache_key) {
            Some((cache_key, progress)) => (cache_key, progress.partition, Some(progress.offset)),
            // Copy, because a slice would keep the whole frame alive.
            None => (Bytes::copy_from_slice(&cache_key), partition_start.shared_fields()?, initial_offset),
        };
        Ok(FramePartition {
            cache_key,
            partition,
            previous_offset,
            offset,
            last_record: None,
            must_be_last_record: false,
        })
    }

    /// Returns the offset of the partition's next record, whose index in the frame is `record_index`.
    fn next_offset(&mut self, record_index: usize, explicit: Option<SourceOffset>) -> Result<SourceOffset, BadFrame> {
        if self.must_be_last_record {
            return Err(BadFrame("a record without an offset for a source partition that has no previous offset"));
        }
        self.last_record = Some(record_index);
        self.previous_offset = explicit.or(self.previous_offset.take());
        self.must_be_last_record = self.previous_offset.is_none();
        Ok(self.previous_offset.clone().unwrap_or_else(|| self.offset.clone()))
    }
}

impl BatchDecoder {
    /// Decodes the records of the next frame.
    pub fn read(&mut self, mut frame: Payload) -> Result<Vec<SourceRecord>, BadFrame> {
        let mut partitions = frame.list(MIN_PARTITION_BYTES, |frame| FramePartition::read(frame, &self.cache))?;
        let mut record_index = 0;
        let mut records = frame.list(MIN_RECORD_BYTES, |frame| {
            let record = self.record(frame, &mut partitions, record_index)?;
            record_index += 1;
            Ok(record)
        })?;
        for partition in &partitions {
            if let Some(last) = partition.last_record {
                records[last].source_offset = partition.offset.clone();
            }
        }
        let progress =
            |FramePartition { cache_key, partition, offset, .. }| (cache_key, PartitionProgress { partition, offset });
        self.cache.put(partitions.into_iter().map(progress));
        Ok(records)
    }

    fn record(
        &mut self,
        frame: &mut Payload,
        partitions: &mut [FramePartition],
        record_index: usize,
    ) -> Result<SourceRecord, BadFrame> {
        if frame.i64()? != self.decoded_count {
            return Err(BadFrame("a record that is out of order"));
        }
        self.decoded_count += 1;
        let partition = usize::try_from(frame.i32()?).ok().and_then(|partition| partitions.get_mut(partition));
        let partition = partition.ok_or(BadFrame("a record with an invalid source partition index"))?;
        let source_offset = partition.next_offset(record_index, frame.fields()?.map(Arc::new))?;
        Ok(SourceRecord {
            source_partition: partition.partition.clone(),
            source_offset,
            record: read_converted(frame)?,
        })
    }
}

/// Decodes an `Unconverted` frame, which has only the source partition, offset and topic of each record. The JVM keeps
/// the records, and serializes them when the worker sends `ConvertPolled`.
pub fn read_unconverted(mut frame: Payload) -> Result<Vec<SourceRecord>, BadFrame> {
    let partitions = frame.list(MIN_FIELDS_BYTES, Payload::shared_fields)?;
    frame.list(MIN_UNCONVERTED_BYTES, |frame| {
        let partition = usize::try_from(frame.i32()?).ok().and_then(|index| partitions.get(index));
        let source_partition = partition.ok_or(BadFrame("a record with an invalid source partition index"))?.clone();
        let (source_offset, topic) = (frame.shared_fields()?, frame.text()?.unwrap_or_default());
        Ok(SourceRecord { source_partition, source_offset, record: Record::new(topic, SchemaAndValue::NULL) })
    })
}

/// Decodes a serialized record that is ready to be produced.
pub fn read_converted(frame: &mut Payload) -> Result<Record, BadFrame> {
    let (topic, kafka_partition, timestamp) = (frame.required_text()?, frame.i32()?, frame.i64()?);
    let (key, value) = (read_bytes(frame)?, read_bytes(frame)?);
    let headers =
        frame.list(MIN_HEADER_BYTES, |frame| Ok(Header { key: frame.required_text()?, value: read_bytes(frame)? }))?;
    Ok(Record {
        topic,
        kafka_partition: (kafka_partition >= 0).then_some(kafka_partition),
        kafka_offset: None,
        key,
        value,
        timestamp: (timestamp >= 0).then_some(timestamp),
        headers,
    })
}

/// Decodes bytes that a Java converter produced.
fn read_bytes(frame: &mut Payload) -> Result<SchemaAndValue, BadFrame> {
    Ok(SchemaAndValue { schema: None, value: frame.bytes()?.map_or(Value::Null, Value::Bytes) })
}

#[cfg(test)]
mod tests;
