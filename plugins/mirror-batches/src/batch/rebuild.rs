//! Rebuilds, splits and merges the batches at the front of a partition's queue. That happens just before they are sent,
//! so that few are decompressed at a time, and merging costs nothing unless batches are waiting.

use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::Range;

use super::header::{HEADER_BYTES, Header};
use super::records::{OVERHEAD_BYTES_MAX, Records, write_record};
use super::{Batch, Codec, DECODED_BYTES_MAX, Form};
use crate::Failure;
use crate::memory::Memory;

/// Small batches with different codecs are merged only if the codec changes within this many batches, and if many are
/// waiting. Otherwise producers that take turns would cost a request for each of their batches.
const MIXED_RUN_MAX: usize = 8;
const MIXED_QUEUE_MIN: usize = 64;

pub struct Limits<'a> {
    /// The codec that the user has chosen for all batches.
    pub codec: Option<Codec>,
    /// A larger batch is split, unless it has only one record.
    pub max_bytes: usize,
    /// The uncompressed size at which a rebuilt batch ends.
    pub rebuilt_bytes: usize,
    /// Smaller batches are merged.
    pub merge_below_bytes: usize,
    /// The timestamp for records without one.
    pub now_ms: i64,
    pub memory: &'a Memory,
    /// Counts the uncompressed bytes that are encoded.
    pub work_bytes: &'a Cell<usize>,
}

impl Limits<'_> {
    fn codec_for(&self, batch: &Batch) -> Codec {
        self.codec.unwrap_or(batch.codec)
    }

    /// A rebuilt batch is never merged, which would undo a split.
    fn is_small(&self, batch: &Batch) -> bool {
        batch.size() < self.merge_below_bytes && !matches!(batch.form, Form::Rebuilt(_))
    }
}

/// Returns the batches that may be merged into the first one.
fn mergeable<'a>(queue: &'a VecDeque<Batch>, limits: &'a Limits<'_>) -> impl Iterator<Item = &'a Batch> {
    let has_first_codec = move |batch: &Batch| limits.codec_for(batch) == limits.codec_for(&queue[0]);
    let may_mix = queue.len() > MIXED_QUEUE_MIN && !queue.iter().take(MIXED_RUN_MAX).all(has_first_codec);

    queue.iter().take_while(move |batch| limits.is_small(batch) && (may_mix || has_first_codec(batch))).skip(1)
}

/// Makes the first batch fit to be sent. After an error, the queue is unchanged.
pub fn prepare_front(queue: &mut VecDeque<Batch>, limits: &Limits<'_>) -> Result<(), Failure> {
    while let Some(first) = queue.front() {
        let can_merge = mergeable(queue, limits).next().is_some();

        if first.form == Form::Irregular || first.codec != limits.codec_for(first) || can_merge {
            rebuild_front(queue, limits)?;
        } else if first.size() > limits.max_bytes && first.count > 1 {
            split_front(queue, limits)?;
        } else {
            break;
        }
    }

    Ok(())
}

/// Replaces the first batch with batches that have at most half of its records, rounded up.
pub fn split_front(queue: &mut VecDeque<Batch>, limits: &Limits<'_>) -> Result<(), Failure> {
    let Some(first) = queue.front() else { return Ok(()) };
    let records = decode(first)?;

    let mut builder = Builder::new(first, limits);
    builder.count_max = first.count.div_ceil(2);
    builder.add(first, &records);

    builder.replace(queue, 1);
    Ok(())
}

fn rebuild_front(queue: &mut VecDeque<Batch>, limits: &Limits<'_>) -> Result<(), Failure> {
    let first = &queue[0];
    let mut builder = Builder::new(first, limits);
    builder.add(first, &decode(first)?);

    let mut merged = 1;
    for next in mergeable(queue, limits) {
        // A damaged batch is reported once it is the first.
        let Some(records) = decode(next).ok().filter(|records| builder.has_room(records.size())) else { break };
        if builder.codec == Codec::None {
            builder.codec = limits.codec_for(next);
        }

        builder.add(next, &records);
        merged += 1;
    }

    builder.replace(queue, merged);
    Ok(())
}

fn decode(batch: &Batch) -> Result<Records, Failure> {
    batch.decode(DECODED_BYTES_MAX).map_err(|cause| Failure::Damaged { offset: batch.offsets.start, cause })
}

/// Encodes records into as many batches as the limits require.
struct Builder<'a> {
    limits: &'a Limits<'a>,
    codec: Codec,
    count_max: u32,
    finished: Vec<Batch>,
    // The batch that is being built.
    header: Header,
    records: Vec<u8>,
    runs: Vec<Range<i64>>,
    leader_epoch: Option<i32>,
}

impl<'a> Builder<'a> {
    fn new(first: &Batch, limits: &'a Limits<'a>) -> Self {
        Builder {
            limits,
            codec: limits.codec_for(first),
            count_max: u32::MAX,
            finished: Vec::new(),
            header: Header::default(),
            records: Vec::new(),
            runs: Vec::new(),
            leader_epoch: None,
        }
    }

    fn has_room(&self, bytes: usize) -> bool {
        let bytes_max = self.limits.max_bytes.min(self.limits.rebuilt_bytes);

        HEADER_BYTES + self.records.len() + bytes <= bytes_max && (self.header.count as u32) < self.count_max
    }

    fn add(&mut self, source: &Batch, records: &Records) {
        for entry in &records.entries {
            if !self.has_room(entry.body.len() + OVERHEAD_BYTES_MAX) {
                self.finish_batch();
            }

            let timestamp = if entry.timestamp < 0 { self.limits.now_ms } else { entry.timestamp };
            let header = &mut self.header;
            if header.count == 0 {
                header.base_timestamp = timestamp;
            }

            let timestamp_delta = timestamp - header.base_timestamp;
            write_record(&mut self.records, timestamp_delta, header.count.into(), records.body(entry));
            header.max_timestamp = header.max_timestamp.max(timestamp);
            header.count += 1;

            match self.runs.last_mut().filter(|run| run.end == entry.offset) {
                Some(run) => run.end += 1,
                None => self.runs.push(entry.offset..entry.offset + 1),
            }
            self.leader_epoch = source.leader_epoch;
        }
    }

    fn finish_batch(&mut self) {
        let (Some(first), Some(last)) = (self.runs.first(), self.runs.last()) else { return };
        let offsets = first.start..last.end;

        let mut bytes = vec![0; HEADER_BYTES];
        self.codec.compress(&self.records, &mut bytes).expect("compressing a bounded batch into memory cannot fail");
        bytes.shrink_to_fit();
        self.limits.work_bytes.update(|bytes| bytes + self.records.len());
        self.records.clear();

        let header = std::mem::take(&mut self.header);
        Header { attributes: self.codec as i16, last_offset_delta: header.count - 1, ..header }.write(&mut bytes);

        self.finished.push(Batch {
            bytes: self.limits.memory.charge(bytes),
            form: Form::Rebuilt(std::mem::take(&mut self.runs).into()),
            codec: self.codec,
            count: header.count as u32,
            offsets,
            leader_epoch: self.leader_epoch,
            timestamp: header.base_timestamp,
        });
    }

    /// Puts the new batches in the place of the first `count`.
    fn replace(mut self, queue: &mut VecDeque<Batch>, count: usize) {
        self.finish_batch();

        queue.drain(..count);
        self.finished.into_iter().rev().for_each(|batch| queue.push_front(batch));
    }
}
