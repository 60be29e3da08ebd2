//! Reads and writes the header of a batch in format 2, which Kafka has used since 0.11.

use bytes::{Buf, BufMut};

pub const HEADER_BYTES: usize = 61;
/// The offset and the length, with which an entry of any format starts.
pub const PREFIX_BYTES: usize = 12;
/// Where each format has its version.
pub const MAGIC_AT: usize = 16;
const MAGIC: u8 = 2;
/// Where the part starts that the checksum covers.
const CHECKED_FROM: usize = 21;

// The bits of the attributes. Any other bit, such as the delete horizon flag, makes a batch irregular.
pub const CODEC_BITS: i16 = 0x07;
pub const LOG_APPEND_TIME: i16 = 0x08;
pub const TRANSACTIONAL: i16 = 0x10;
pub const CONTROL: i16 = 0x20;

/// The identity of an idempotent producer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Producer {
    pub id: i64,
    pub epoch: i16,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Header {
    pub base_offset: i64,
    pub leader_epoch: i32,
    pub checksum: u32,
    pub attributes: i16,
    pub last_offset_delta: i32,
    pub base_timestamp: i64,
    pub max_timestamp: i64,
    pub producer: Producer,
    pub sequence: i32,
    pub count: i32,
}

impl Header {
    /// Returns `None` if the entry has another format, or is too short.
    pub fn parse(mut batch: &[u8]) -> Option<Header> {
        if batch.len() < HEADER_BYTES || batch[MAGIC_AT] != MAGIC {
            return None;
        }

        let base_offset = batch.get_i64();
        let _length = batch.get_i32();
        let leader_epoch = batch.get_i32();
        let _magic = batch.get_u8();

        Some(Header {
            base_offset,
            leader_epoch,
            checksum: batch.get_u32(),
            attributes: batch.get_i16(),
            last_offset_delta: batch.get_i32(),
            base_timestamp: batch.get_i64(),
            max_timestamp: batch.get_i64(),
            producer: Producer { id: batch.get_i64(), epoch: batch.get_i16() },
            sequence: batch.get_i32(),
            count: batch.get_i32(),
        })
    }

    /// Overwrites the start of `batch`. The length and the checksum are computed.
    pub fn write(&self, batch: &mut [u8]) {
        let length = (batch.len() - PREFIX_BYTES) as i32;

        let mut out = &mut batch[..HEADER_BYTES];
        out.put_i64(self.base_offset);
        out.put_i32(length);
        out.put_i32(self.leader_epoch);
        out.put_u8(MAGIC);
        out.put_u32(0);
        out.put_i16(self.attributes);
        out.put_i32(self.last_offset_delta);
        out.put_i64(self.base_timestamp);
        out.put_i64(self.max_timestamp);
        out.put_i64(self.producer.id);
        out.put_i16(self.producer.epoch);
        out.put_i32(self.sequence);
        out.put_i32(self.count);

        let checksum = checksum(batch);
        batch[MAGIC_AT + 1..CHECKED_FROM].copy_from_slice(&checksum.to_be_bytes());
    }

    pub fn has(&self, attribute: i16) -> bool {
        self.attributes & attribute != 0
    }
}

/// Computes the checksum of a batch that has a whole header.
pub fn checksum(batch: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(&batch[CHECKED_FROM..])
}

/// Makes a batch one of this producer, outside any transaction. The broker assigns the offsets and the leader epoch.
pub(super) fn stamp(batch: &mut [u8], producer: Producer, sequence: i32) {
    let header = Header::parse(batch).expect("batches in old formats are rebuilt before they are sent");
    let attributes = header.attributes & CODEC_BITS;

    Header { base_offset: 0, leader_epoch: -1, attributes, producer, sequence, ..header }.write(batch);
}
