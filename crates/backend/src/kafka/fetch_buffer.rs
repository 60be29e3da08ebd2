//! Implements the buffer of a shared fetch. When several sinks read the same partitions at the same position, a single
//! upstream reader fetches the records once, and the sinks (the "subscribers") read them from this buffer.
//!
//! Each chunk is one batch or one error from the upstream reader. Every subscriber reads all chunks in order, at its
//! own pace and with its own batch size.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use crate::{BackendError, ReadBatch, Result};

/// Chunks that all subscribers have read are kept while the buffer is at most this size, for subscribers that join
/// slightly later.
const RETAINED_BYTES: usize = 64 << 10;
/// Above this size the oldest chunk is dropped, even if subscribers still need it.
const MAX_BYTES: usize = 4 << 20;
/// Estimated memory overhead of a record or chunk, excluding its data.
const OVERHEAD_BYTES: usize = 200;

/// A queue of chunks, each with a count of the subscribers that still need it.
#[derive(Default)]
pub(super) struct FetchBuffer {
    chunks: VecDeque<Chunk>,
    /// The sequence number of the oldest chunk.
    first_chunk: u64,
    bytes: usize,
    subscribers: usize,
}

struct Chunk {
    content: Result<ReadBatch>,
    bytes: usize,
    /// The number of subscribers that have not finished this chunk.
    pending_subscribers: usize,
}

/// A subscriber's position in the buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cursor {
    chunk: u64,
    record: usize,
}

/// The result of reading from the buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BufferRead {
    /// Records or events were added to the batch.
    Data,
    /// No new data is available.
    Empty,
    /// The subscriber's next chunk has already been dropped.
    Lagged,
}

fn estimated_size(batch: &ReadBatch) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let records = batch.records.iter().map(|record| {
        let headers = record.headers.iter().map(|(name, value)| name.len() + length(value)).sum::<usize>();
        OVERHEAD_BYTES + length(&record.key) + length(&record.value) + headers
    });
    OVERHEAD_BYTES + records.sum::<usize>()
}

fn copy_records(from: &ReadBatch, records: Range<usize>, to: &mut ReadBatch) {
    for run in from.records[records].chunk_by(|one, next| one.partition_index == next.partition_index) {
        let partition_index = to.partition_index(from.partition(&run[0]));
        to.records.extend(run.iter().map(|record| crate::ConsumerRecord { partition_index, ..record.clone() }));
    }
}

impl FetchBuffer {
    /// Adds a subscriber at the very first chunk. Returns `None` if that chunk has been dropped.
    pub(super) fn join_at_start(&mut self) -> Option<Cursor> {
        if self.first_chunk > 0 {
            return None;
        }
        self.subscribers += 1;
        self.chunks.iter_mut().for_each(|chunk| chunk.pending_subscribers += 1);
        Some(Cursor { chunk: 0, record: 0 })
    }

    /// Adds a subscriber after the newest chunk.
    pub(super) fn join_at_end(&mut self) -> Cursor {
        self.subscribers += 1;
        Cursor { chunk: self.first_chunk + self.chunks.len() as u64, record: 0 }
    }

    pub(super) fn leave(&mut self, cursor: Cursor) {
        self.subscribers -= 1;
        let finished_chunks = cursor.chunk.saturating_sub(self.first_chunk) as usize;
        self.chunks.iter_mut().skip(finished_chunks).for_each(|chunk| chunk.pending_subscribers -= 1);
        self.trim();
    }

    pub(super) fn push(&mut self, content: Result<ReadBatch>) {
        let bytes = content.as_ref().map_or(OVERHEAD_BYTES, estimated_size);
        self.bytes += bytes;
        self.chunks.push_back(Chunk { content, bytes, pending_subscribers: self.subscribers });
        self.trim();
    }

    /// Adds up to `max` records to the batch and advances the cursor. An error is never returned together with records:
    /// the call stops before an error chunk, and the next call returns it.
    pub(super) fn take(&mut self, cursor: &mut Cursor, batch: &mut ReadBatch, max: usize) -> Result<BufferRead> {
        let max_len = batch.records.len() + max;
        let outcome = self.take_chunk(cursor, batch, max)?;
        // The fastest subscriber determines the chunk sizes, which may be one record each. Read several chunks at once,
        // so that a slow subscriber gets batches as large as it would on its own and can keep up.
        while batch.records.len() < max_len && self.has_batch_at(*cursor) {
            self.take_chunk(cursor, batch, max_len - batch.records.len())?;
        }
        Ok(outcome)
    }

    fn has_batch_at(&self, cursor: Cursor) -> bool {
        let index = cursor.chunk.checked_sub(self.first_chunk);
        index.and_then(|index| self.chunks.get(index as usize)).is_some_and(|chunk| chunk.content.is_ok())
    }

    fn take_chunk(&mut self, cursor: &mut Cursor, batch: &mut ReadBatch, max: usize) -> Result<BufferRead> {
        let Some(index) = cursor.chunk.checked_sub(self.first_chunk) else { return Ok(BufferRead::Lagged) };
        let Some(chunk) = self.chunks.get_mut(index as usize) else { return Ok(BufferRead::Empty) };
        let outcome = match &chunk.content {
            Ok(from) => {
                let end = from.records.len().min(cursor.record + max);
                copy_records(from, cursor.record..end, batch);
                if end < from.records.len() {
                    cursor.record = end;
                    return Ok(BufferRead::Data);
                }
                batch.ends.extend_from_slice(&from.ends);
                Ok(BufferRead::Data)
            }
            Err(error) => Err(BackendError::clone(error)),
        };
        chunk.pending_subscribers -= 1;
        *cursor = Cursor { chunk: cursor.chunk + 1, record: 0 };
        self.trim();
        outcome
    }

    fn trim(&mut self) {
        while let Some(oldest) = self.chunks.front() {
            let is_unneeded = oldest.pending_subscribers == 0 && self.bytes > RETAINED_BYTES;
            // Always keep the newest chunk, since a single batch may exceed the limit.
            let is_over_limit = self.chunks.len() > 1 && self.bytes > MAX_BYTES;
            if !is_unneeded && !is_over_limit {
                break;
            }
            self.bytes -= oldest.bytes;
            self.chunks.pop_front();
            self.first_chunk += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use connect_api::{TimestampType, TopicPartition};

    use super::*;
    use crate::ConsumerRecord;

    /// Builds a chunk whose records alternate between two partitions, with an end-of-partition event.
    fn chunk(offsets: Range<i64>, bytes: usize) -> Result<ReadBatch> {
        let mut batch = ReadBatch::default();
        batch.ends.push((TopicPartition::new("t", 0), offsets.end));
        for offset in offsets {
            let partition_index = batch.partition_index(&TopicPartition::new("t", (offset % 2) as i32));
            batch.records.push(ConsumerRecord {
                partition_index,
                offset,
                timestamp: 0,
                timestamp_type: TimestampType::CreateTime,
                key: None,
                value: Some(Bytes::from(vec![0; bytes])),
                headers: Vec::new(),
            });
        }
        Ok(batch)
    }

    /// Reads all available records in batches of `max` and returns their offsets.
    fn offsets(buffer: &mut FetchBuffer, cursor: &mut Cursor, max: usize) -> Vec<i64> {
        let (mut found, mut batch) = (Vec::new(), ReadBatch::default());
        while buffer.take(cursor, &mut batch, max).unwrap() == BufferRead::Data {
            assert!(batch.records.len() <= max);
            for record in &batch.records {
                assert_eq!(i64::from(batch.partition(record).partition), record.offset % 2);
                found.push(record.offset);
            }
            batch.clear();
        }
        found
    }

    #[test]
    fn each_subscriber_reads_everything_at_its_own_pace() {
        let mut buffer = FetchBuffer::default();
        let mut one = buffer.join_at_start().unwrap();
        buffer.push(chunk(0..5, 1));
        buffer.push(chunk(5..7, 1));
        assert_eq!(offsets(&mut buffer, &mut one, 10), [0, 1, 2, 3, 4, 5, 6]);
        let mut two = buffer.join_at_start().expect("small chunks should be retained");
        let mut three = buffer.join_at_end();
        buffer.push(chunk(7..9, 1));
        assert_eq!(offsets(&mut buffer, &mut two, 2), [0, 1, 2, 3, 4, 5, 6, 7, 8]);
        assert_eq!(offsets(&mut buffer, &mut three, 1), [7, 8]);
        assert_eq!(offsets(&mut buffer, &mut one, 1), [7, 8]);
    }

    #[test]
    fn ends_and_errors_are_delivered_once_after_preceding_records() {
        let mut buffer = FetchBuffer::default();
        let mut cursor = buffer.join_at_start().unwrap();
        buffer.push(chunk(0..2, 1));
        buffer.push(Err(BackendError::Rejected("no".into())));
        let mut batch = ReadBatch::default();
        assert_eq!(buffer.take(&mut cursor, &mut batch, 1).unwrap(), BufferRead::Data);
        assert_eq!(batch.ends, []);
        assert_eq!(buffer.take(&mut cursor, &mut batch, 1).unwrap(), BufferRead::Data);
        assert_eq!(batch.ends, [(TopicPartition::new("t", 0), 2)]);
        assert!(buffer.take(&mut cursor, &mut batch, 1).is_err());
        assert_eq!(buffer.take(&mut cursor, &mut batch, 1).unwrap(), BufferRead::Empty);
    }

    #[test]
    fn slow_subscriber_reads_several_chunks_at_once() {
        let mut buffer = FetchBuffer::default();
        let mut cursor = buffer.join_at_start().unwrap();
        (0..5).for_each(|offset| buffer.push(chunk(offset..offset + 1, 1)));
        buffer.push(Err(BackendError::Rejected("no".into())));
        let mut batch = ReadBatch::default();
        for count in [3, 2] {
            assert_eq!(buffer.take(&mut cursor, &mut batch, 3).unwrap(), BufferRead::Data);
            assert_eq!(batch.records.len(), count);
            batch.clear();
        }
        assert!(buffer.take(&mut cursor, &mut batch, 3).is_err());
    }

    #[test]
    fn consumed_chunks_are_freed() {
        let mut buffer = FetchBuffer::default();
        let [mut one, two] = [(); 2].map(|()| buffer.join_at_start().unwrap());
        buffer.push(chunk(0..2, RETAINED_BYTES));
        assert_eq!(offsets(&mut buffer, &mut one, 10), [0, 1]);
        assert_eq!(buffer.chunks.len(), 1);
        buffer.leave(two);
        assert_eq!((buffer.chunks.len(), buffer.bytes), (0, 0));
        assert_eq!(buffer.join_at_start(), None);
    }

    #[test]
    fn slow_subscriber_is_reported_as_lagged() {
        let mut buffer = FetchBuffer::default();
        let [mut fast, mut slow] = [(); 2].map(|()| buffer.join_at_start().unwrap());
        for number in 0..3 {
            buffer.push(chunk(number..number + 1, MAX_BYTES));
            assert_eq!(offsets(&mut buffer, &mut fast, 10), [number], "an oversized chunk is still delivered");
        }
        assert_eq!(buffer.take(&mut slow, &mut ReadBatch::default(), 1).unwrap(), BufferRead::Lagged);
        buffer.leave(slow);
        buffer.leave(fast);
        assert_eq!((buffer.chunks.len(), buffer.bytes), (0, 0));
    }
}
