//! Packs records into one contiguous block, for callers that only forward them to another process. This avoids building
//! a value per record, and the other process can read the block directly.
//!
//! Each record consists of an `i64` offset, an `i64` timestamp (-1 if none), a `u8` timestamp type (0: none, 1: create
//! time, 2: log append time), the key, the value, an `i32` header count, and each header's name and value. Names, keys
//! and values are prefixed with an `i32` length, which is -1 for null. All integers are little-endian.

use std::ops::RangeInclusive;

use bytes::Bytes;
use connect_api::{TimestampType, TopicPartition};

/// Size of a packed record, excluding its key, value and headers.
const RECORD_OVERHEAD_BYTES: usize = 29;
/// Size of a packed header, excluding its name and value.
const HEADER_OVERHEAD_BYTES: usize = 8;

/// Allocates the memory that records are packed into.
pub trait BlockAllocator: Send + Sync {
    /// Allocates a block of `size` bytes and calls `fill`, which writes all of them.
    fn block(&self, size: usize, fill: &mut dyn FnMut(&mut [u8])) -> Bytes;
}

/// One or more consecutive records of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackedRecords {
    pub partition: TopicPartition,
    /// The offsets of the first and last record. There may be gaps in between.
    pub offsets: RangeInclusive<i64>,
    pub count: usize,
    /// Total size of the keys and values.
    pub size: usize,
    /// The records, in the format described in the module documentation.
    pub block: Bytes,
}

/// A record that can be packed.
pub(crate) trait Packable {
    fn offset(&self) -> i64;
    fn timestamp(&self) -> (TimestampType, i64);
    fn key(&self) -> Option<&[u8]>;
    fn value(&self) -> Option<&[u8]>;
    /// Calls `on_header` with the name and value of every header.
    fn headers(&self, on_header: impl FnMut(&str, Option<&[u8]>));
}

/// Returns the total size of the keys and values.
pub(crate) fn key_and_value_bytes(records: &[impl Packable]) -> usize {
    records.iter().map(|record| record.key().map_or(0, <[u8]>::len) + record.value().map_or(0, <[u8]>::len)).sum()
}

/// Returns the number of headers and the total size of their names and values.
pub(crate) fn header_count_and_bytes(records: &[impl Packable]) -> (usize, usize) {
    let (mut count, mut size) = (0, 0);
    for record in records {
        record.headers(|name, value| {
            count += 1;
            size += name.len() + value.map_or(0, <[u8]>::len);
        });
    }
    (count, size)
}

impl PackedRecords {
    /// Packs `records`, which must not be empty.
    pub(crate) fn pack(
        records: &[impl Packable],
        partition: TopicPartition,
        blocks: &dyn BlockAllocator,
    ) -> PackedRecords {
        let (count, size) = (records.len(), key_and_value_bytes(records));
        let (header_count, header_bytes) = header_count_and_bytes(records);
        let block = blocks.block(
            count * RECORD_OVERHEAD_BYTES + size + header_count * HEADER_OVERHEAD_BYTES + header_bytes,
            &mut |block| {
                let mut packer = Packer::new(block);
                for record in records {
                    packer.record(record.offset(), record.timestamp(), record.key(), record.value());
                    if header_count > 0 {
                        record.headers(|name, value| packer.header(name, value));
                    }
                }
            },
        );
        PackedRecords { partition, offsets: records[0].offset()..=records[count - 1].offset(), count, size, block }
    }
}

/// Writes records into a block that is large enough for all of them.
struct Packer<'a> {
    remaining: &'a mut [u8],
    /// The bytes of the block that hold the last record's header count.
    header_count_field: &'a mut [u8],
    header_count: i32,
}

impl<'a> Packer<'a> {
    fn new(block: &'a mut [u8]) -> Self {
        Packer { remaining: block, header_count_field: &mut [], header_count: 0 }
    }

    #[inline(always)]
    fn record(&mut self, offset: i64, time: (TimestampType, i64), key: Option<&[u8]>, value: Option<&[u8]>) {
        let (timestamp_type, timestamp) = time;
        let type_code = match timestamp_type {
            TimestampType::NoTimestamp => 0,
            TimestampType::CreateTime => 1,
            TimestampType::LogAppendTime => 2,
        };
        self.put(&offset.to_le_bytes());
        self.put(&timestamp.max(-1).to_le_bytes());
        self.put(&[type_code]);
        self.put_with_length(key);
        self.put_with_length(value);
        self.header_count_field = self.put(&0_i32.to_le_bytes());
        self.header_count = 0;
    }

    /// Adds a header to the last record.
    fn header(&mut self, name: &str, value: Option<&[u8]>) {
        self.header_count += 1;
        self.header_count_field.copy_from_slice(&self.header_count.to_le_bytes());
        self.put_with_length(Some(name.as_bytes()));
        self.put_with_length(value);
    }

    #[inline]
    fn put_with_length(&mut self, bytes: Option<&[u8]>) {
        // Kafka's lengths are 32-bit too, so the cast cannot overflow.
        self.put(&bytes.map_or(-1, |bytes| bytes.len() as i32).to_le_bytes());
        if let Some(bytes) = bytes {
            self.put(bytes);
        }
    }

    /// Writes `bytes` and returns the slice that they were written to.
    #[inline]
    fn put(&mut self, bytes: &[u8]) -> &'a mut [u8] {
        let (target, remaining) = std::mem::take(&mut self.remaining).split_at_mut(bytes.len());
        target.copy_from_slice(bytes);
        self.remaining = remaining;
        target
    }
}
