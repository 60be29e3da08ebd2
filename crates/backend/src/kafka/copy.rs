//! Copies records out of librdkafka's buffers.
//!
//! Records are copied once into a single block, and their keys, values and headers are slices of it. This frees
//! librdkafka's buffers immediately, but holding on to one record keeps its whole block alive.

use bytes::Bytes;
use bytestring::ByteString;
use connect_api::TimestampType;

use super::native::Message;
use crate::packed::{Packable, header_count_and_bytes, key_and_value_bytes};
use crate::{ConsumerRecord, Header, ReadBatch};

/// The replacement for a header name that is not valid UTF-8.
const INVALID_HEADER_NAME: &str = "\u{fffd}";

/// Appends the records of one partition to the batch.
pub(super) fn append_records(messages: &[Message<'_>], partition_index: u32, batch: &mut ReadBatch) {
    // Copy everything before slicing. Each slice needs an atomic reference count update. If copying and slicing
    // alternated, the CPU would wait for each copy to finish before that update.
    let (mut block, header_count) = copy_to_block(messages);
    let average_count = header_count.div_ceil(messages.len().max(1));

    batch.records.extend(messages.iter().map(|message| {
        let (timestamp_type, timestamp) = message.timestamp();
        ConsumerRecord {
            partition_index,
            offset: message.offset(),
            timestamp,
            timestamp_type,
            key: message.key().map(|key| block.split_to(key.len())),
            value: message.value().map(|value| block.split_to(value.len())),
            headers: if header_count > 0 { split_headers(message, &mut block, average_count) } else { Vec::new() },
        }
    }));
}

/// Concatenates the key, value and headers of each record. Also returns the total number of headers.
fn copy_to_block(messages: &[Message<'_>]) -> (Bytes, usize) {
    let (header_count, header_bytes) = header_count_and_bytes(messages);
    let mut block = Vec::with_capacity(key_and_value_bytes(messages) + header_bytes);
    for message in messages {
        if let Some(key) = message.key() {
            block.extend_from_slice(key);
        }
        block.extend_from_slice(message.value().unwrap_or_default());
        if header_count > 0 {
            message.headers(|name, value| {
                block.extend_from_slice(name);
                block.extend_from_slice(value.unwrap_or_default());
            });
        }
    }
    (block.into(), header_count)
}

/// Splits the message's headers off the front of the block.
fn split_headers(message: &Message<'_>, block: &mut Bytes, capacity: usize) -> Vec<Header> {
    let mut headers = Vec::with_capacity(capacity);
    message.headers(|name, value| {
        let name =
            ByteString::try_from(block.split_to(name.len())).unwrap_or(ByteString::from_static(INVALID_HEADER_NAME));
        headers.push((name, value.map(|value| block.split_to(value.len()))));
    });
    headers
}

impl Packable for Message<'_> {
    fn offset(&self) -> i64 {
        Message::offset(self)
    }

    fn timestamp(&self) -> (TimestampType, i64) {
        Message::timestamp(self)
    }

    fn key(&self) -> Option<&[u8]> {
        Message::key(self)
    }

    fn value(&self) -> Option<&[u8]> {
        Message::value(self)
    }

    #[inline]
    fn headers(&self, mut on_header: impl FnMut(&str, Option<&[u8]>)) {
        Message::headers(self, |name, value| on_header(str::from_utf8(name).unwrap_or(INVALID_HEADER_NAME), value));
    }
}
