//! Finds the batches to copy in what a fetch has returned for one partition.

use std::collections::HashSet;

use bytes::{Buf, Bytes};

use super::header::{self, CODEC_BITS, CONTROL, Header, PREFIX_BYTES, TRANSACTIONAL};
use super::legacy::{self, Message};
use super::records::MALFORMED;
use super::{Batch, Codec, DECODED_BYTES_MAX, Form};
use crate::Position;

/// The key of a marker that aborts a transaction ends with this type.
const ABORT_MARKER_TYPE: [u8; 2] = [0, 0];
const BAD_CHECKSUM: &str = "the batch fails its checksum";

pub struct ScanOptions {
    pub verifies_checksums: bool,
    /// The first offset and the producer ID of each aborted transaction to skip.
    pub aborted: Vec<(i64, i64)>,
}

pub struct Scan {
    pub batches: Vec<Batch>,
    /// The position after the last intact batch, whether or not that is copied.
    pub position: Position,
    /// The size of the largest batch.
    pub largest_bytes: usize,
    /// What is wrong with the batch at `position`.
    pub damage: Option<String>,
}

/// Scans the entries from `position` on. Any before it are ignored, and so is a last one that is cut short.
pub fn scan(mut entries: Bytes, position: Position, mut options: ScanOptions) -> Scan {
    options.aborted.sort_unstable_by(|one, other| other.cmp(one));
    let mut scanner = Scanner { options, aborting: HashSet::new(), position, is_first: true };
    let mut scan = Scan { batches: Vec::new(), position, largest_bytes: 0, damage: None };

    while let Some(size) = entry_size(&entries).filter(|size| *size <= entries.len()) {
        match scanner.read(entries.split_to(size)) {
            Ok(batch) => scan.batches.extend(batch),
            Err(damage) => return Scan { damage: Some(damage), ..scan },
        }

        scan.position = scanner.position;
        scan.largest_bytes = scan.largest_bytes.max(size);
    }

    scan
}

/// A negative length yields an entry that is too short to be valid.
fn entry_size(entries: &[u8]) -> Option<usize> {
    let length = entries.get(size_of::<i64>()..)?.try_get_i32().ok()?;

    Some(PREFIX_BYTES + length.max(0) as usize)
}

struct Scanner {
    /// Its aborted transactions are those that have not begun, with the earliest last.
    options: ScanOptions,
    /// The producers that are within an aborted transaction.
    aborting: HashSet<i64>,
    position: Position,
    is_first: bool,
}

impl Scanner {
    /// Advances past an entry, and returns it if it has records to copy.
    fn read(&mut self, bytes: Bytes) -> Result<Option<Batch>, String> {
        let Some(header) = Header::parse(&bytes) else { return self.read_legacy(bytes) };
        if self.options.verifies_checksums && header::checksum(&bytes) != header.checksum {
            return Err(BAD_CHECKSUM.into());
        }

        let span = i64::from(header.last_offset_delta) + 1;
        let end = header.base_offset.checked_add(span).filter(|_| span > 0).ok_or(MALFORMED)?;
        if self.is_first && end <= self.position.next {
            return Ok(None);
        }

        let count = u32::try_from(header.count).ok().filter(|count| i64::from(*count) <= span).ok_or(MALFORMED)?;
        let start = self.advance(header.base_offset, end, Some(header.leader_epoch).filter(|epoch| *epoch >= 0))?;

        let is_regular = start == header.base_offset
            && i64::from(count) == span
            && header.attributes & !(CODEC_BITS | TRANSACTIONAL) == 0
            && header.base_timestamp >= 0;
        let batch = Batch {
            bytes,
            form: if is_regular { Form::Regular } else { Form::Irregular },
            codec: Codec::from_attributes(header.attributes)?,
            count,
            offsets: start..end,
            leader_epoch: self.position.leader_epoch,
            timestamp: if is_regular { header.base_timestamp } else { header.max_timestamp },
        };

        if self.is_aborted(&header, &batch)? || header.has(CONTROL) || count == 0 {
            return Ok(None);
        }
        if start == header.base_offset { Ok(Some(batch)) } else { recount(batch) }
    }

    fn read_legacy(&mut self, bytes: Bytes) -> Result<Option<Batch>, String> {
        let Message { offset, attributes, timestamp, .. } = Message::read(&mut &bytes[..]).ok_or(MALFORMED)?;
        if self.options.verifies_checksums && !legacy::has_valid_checksum(&bytes) {
            return Err(BAD_CHECKSUM.into());
        }

        let end = offset.checked_add(1).ok_or(MALFORMED)?;
        let start = self.advance(self.position.next, end, None)?;
        let codec = Codec::from_attributes(attributes)?;

        recount(Batch {
            bytes,
            form: Form::Irregular,
            codec,
            count: 0,
            offsets: start..end,
            leader_epoch: None,
            timestamp,
        })
    }

    /// Moves the position to the end of a batch, and returns the first of its offsets that has not been read.
    fn advance(&mut self, start: i64, end: i64, leader_epoch: Option<i32>) -> Result<i64, String> {
        let Position { next, .. } = self.position;

        // The checksum does not cover the base offset.
        let may_overlap = std::mem::take(&mut self.is_first);
        if end <= next || (start < next && !may_overlap) {
            return Err("the offsets of the batches do not increase".into());
        }

        self.position = Position { next: end, leader_epoch };
        Ok(start.max(next))
    }

    /// Follows the aborted transactions, and returns whether the batch belongs to one.
    fn is_aborted(&mut self, header: &Header, batch: &Batch) -> Result<bool, String> {
        while let Some((_, producer)) = self.options.aborted.pop_if(|(first, _)| *first < batch.offsets.end) {
            self.aborting.insert(producer);
        }
        if !header.has(TRANSACTIONAL) || !self.aborting.contains(&header.producer.id) {
            return Ok(false);
        }

        // Compaction can leave the batch of a marker empty.
        if header.has(CONTROL) && batch.count > 0 {
            let records = batch.decode(DECODED_BYTES_MAX)?;
            let key = records.entries.first().and_then(|entry| records.parse(entry)?.key).ok_or(MALFORMED)?;

            if key.get(2..4).ok_or(MALFORMED)? == ABORT_MARKER_TYPE {
                self.aborting.remove(&header.producer.id);
            }
        }

        Ok(true)
    }
}

/// Counts the records to copy, where the header does not tell.
fn recount(batch: Batch) -> Result<Option<Batch>, String> {
    let count = batch.decode(DECODED_BYTES_MAX)?.entries.len() as u32;

    Ok((count > 0).then_some(Batch { count, ..batch }))
}
