//! Defines the records that backends write and read, the acknowledgements of writes, and the batches that reads return.

use bytes::Bytes;
use bytestring::ByteString;
use connect_api::{TimestampType, TopicPartition};

use super::packed::{BlockAllocator, Packable, PackedRecords, key_and_value_bytes};
use super::{BackendError, WeightLimit};

/// A header's name and nullable value.
pub type Header = (ByteString, Option<Bytes>);

/// A record to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerRecord {
    pub topic: ByteString,
    /// If `None`, the partition is chosen by the murmur2 hash of the key, or arbitrarily if there is no key.
    pub partition: Option<i32>,
    /// `None` is a null key.
    pub key: Option<Bytes>,
    /// `None` is a null value, which is a tombstone in a compacted topic.
    pub value: Option<Bytes>,
    /// The headers in order. Names may repeat.
    pub headers: Vec<Header>,
    /// Non-negative milliseconds since the epoch, or `None` for the current time. The Kafka client cannot send 0 and
    /// sends 1 instead.
    pub timestamp: Option<i64>,
}

impl ProducerRecord {
    /// Creates a keyed record with no headers and no explicit timestamp.
    pub fn keyed(topic: impl Into<ByteString>, key: impl Into<Bytes>, value: Option<Bytes>) -> Self {
        ProducerRecord {
            topic: topic.into(),
            partition: None,
            key: Some(key.into()),
            value,
            headers: Vec::new(),
            timestamp: None,
        }
    }

    /// Returns the total size of the key, value and headers, which is the size counted against byte limits.
    pub fn size(&self) -> usize {
        let headers = self.headers.iter().map(|(name, value)| name.len() + value.as_ref().map_or(0, Bytes::len));
        self.key.as_ref().map_or(0, Bytes::len) + self.value.as_ref().map_or(0, Bytes::len) + headers.sum::<usize>()
    }
}

/// The outcome of records that a writer accepted.
#[derive(Debug, Clone)]
pub enum Ack {
    /// `count` consecutive records, starting at sequence number `first`, were stored by all in-sync replicas.
    Delivered {
        /// The sequence number of the first record.
        first: u64,
        /// The number of records, at least 1.
        count: u64,
        partition: i32,
        /// The offset of the first record. The others follow without gaps.
        offset: i64,
    },
    /// The record was not stored, or its outcome is unknown.
    Failed {
        sequence: u64,
        error: BackendError,
        /// The partition that the record was sent to, if that is known.
        partition: Option<i32>,
    },
}

/// A record that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerRecord {
    /// Index of its partition in [`ReadBatch::partitions`].
    pub partition_index: u32,
    pub offset: i64,
    /// Milliseconds since the epoch, or -1 if there is no timestamp.
    pub timestamp: i64,
    /// Whether the producer or the broker set the timestamp.
    pub timestamp_type: TimestampType,
    /// `None` is a null key. The bytes are a slice of a block shared by the whole batch.
    pub key: Option<Bytes>,
    /// `None` is a null value. The bytes are a slice of a block shared by the whole batch.
    pub value: Option<Bytes>,
    /// The headers in order. Names may repeat.
    pub headers: Vec<Header>,
}

impl Packable for ConsumerRecord {
    fn offset(&self) -> i64 {
        self.offset
    }

    fn timestamp(&self) -> (TimestampType, i64) {
        (self.timestamp_type, self.timestamp)
    }

    fn key(&self) -> Option<&[u8]> {
        self.key.as_deref()
    }

    fn value(&self) -> Option<&[u8]> {
        self.value.as_deref()
    }

    fn headers(&self, mut on_header: impl FnMut(&str, Option<&[u8]>)) {
        self.headers.iter().for_each(|(name, value)| on_header(name, value.as_deref()));
    }
}

/// The records that one call of `read` delivered. The caller reuses the same batch for every read, to avoid
/// allocations.
#[derive(Debug, Default)]
pub struct ReadBatch {
    /// The partitions of the records, including packed ones. Kept across reads; new partitions are appended.
    pub partitions: Vec<TopicPartition>,
    /// The records in order of arrival, and in offset order within each partition.
    pub records: Vec<ConsumerRecord>,
    /// Records copied into contiguous blocks. A reader that has [packing](super::RecordReader::enable_packing) enabled
    /// may fill this field instead of `records`.
    pub packed: Vec<PackedRecords>,
    /// End-of-partition events, each with the end position. The events are not ordered relative to `records`. An event
    /// is reported each time the reader reaches the end.
    pub ends: Vec<(TopicPartition, i64)>,
    /// The errors of single partitions, after [`super::RecordReader::enable_partition_errors`]. Each follows the
    /// records of its partition.
    pub errors: Vec<(TopicPartition, BackendError)>,
    /// Ends a read before it has its maximum number of records. Kept across reads. Packed records do not count.
    pub limit: Option<WeightLimit>,
}

impl ReadBatch {
    /// Removes the records and events, keeping the allocations and the partition list.
    pub fn clear(&mut self) {
        self.records.clear();
        self.packed.clear();
        self.ends.clear();
        self.errors.clear();
        self.limit.iter_mut().for_each(WeightLimit::clear);
    }

    /// Counts the records from this index on towards the limit.
    #[inline]
    pub(super) fn weigh_from(&mut self, index: usize) {
        if let Some(limit) = &mut self.limit {
            self.records[index..].iter().for_each(|record| limit.add(record));
        }
    }

    /// Appends a record, and counts it towards the limit.
    #[inline]
    pub(super) fn push(&mut self, record: ConsumerRecord) {
        self.records.push(record);
        self.weigh_from(self.records.len() - 1);
    }

    /// Returns whether the records have reached the limit on their weight.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.limit.as_ref().is_some_and(|limit| limit.total() >= limit.max)
    }

    /// Returns how many more records a read may add, unless they reach the limit on their weight first.
    pub(super) fn room(&self, max_records: usize) -> usize {
        if self.is_full() { 0 } else { max_records.saturating_sub(self.records.len()) }
    }

    /// Returns the number of records, including packed ones.
    pub fn count(&self) -> usize {
        self.records.len() + self.packed.iter().map(|run| run.count).sum::<usize>()
    }

    /// Returns the total size of the keys and values.
    pub fn size(&self) -> usize {
        key_and_value_bytes(&self.records) + self.packed.iter().map(|run| run.size).sum::<usize>()
    }

    /// Packs all unpacked records.
    pub(super) fn pack(&mut self, blocks: &dyn BlockAllocator) {
        for run in std::mem::take(&mut self.records).chunk_by(|one, next| one.partition_index == next.partition_index) {
            self.packed.push(PackedRecords::pack(run, self.partition(&run[0]).clone(), blocks));
        }
    }

    /// Returns whether the batch has neither records nor events.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.packed.is_empty() && self.ends.is_empty() && self.errors.is_empty()
    }

    /// Returns the partition's index in `partitions`, adding it if necessary.
    pub(super) fn partition_index(&mut self, partition: &TopicPartition) -> u32 {
        let existing = self.partitions.iter().position(|other| other == partition);
        existing.unwrap_or_else(|| {
            self.partitions.push(partition.clone());
            self.partitions.len() - 1
        }) as u32
    }

    /// Like [`ReadBatch::partition_index`], but first tries `last_index`, which it updates.
    pub(super) fn cached_partition_index(&mut self, partition: &TopicPartition, last_index: &mut u32) -> u32 {
        if self.partitions.get(*last_index as usize) != Some(partition) {
            *last_index = self.partition_index(partition);
        }
        *last_index
    }

    /// Returns the partition of a record.
    pub fn partition(&self, record: &ConsumerRecord) -> &TopicPartition {
        &self.partitions[record.partition_index as usize]
    }
}
