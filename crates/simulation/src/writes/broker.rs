//! Simulates the config topic: one compacted partition that is written under one transactional id and read with
//! `read_committed`. Holding that id is the write lock.

use std::collections::BTreeSet;
use std::ops::Range;

use connect_api::TimestampType;
use connect_backend::{ConsumerRecord, ProducerRecord};
use connect_storage::topics::COMPACTION_LAG_MS;

use crate::clock::{MS, Micros};

/// The coordinator aborts a transaction that has been open for this long.
const TRANSACTION_TIMEOUT: Micros = 5_000 * MS;

pub(super) const COMPACTION_LAG: Micros = COMPACTION_LAG_MS * MS;

/// The producer epoch of the shared transactional id.
pub(super) type Epoch = u64;

struct Entry {
    /// `None` for a transaction marker, an aborted record or a compacted record.
    record: Option<ConsumerRecord>,
    appended_at: Micros,
}

struct OpenTransaction {
    epoch: Epoch,
    /// Never empty. Other producers' records can lie in between.
    offsets: Vec<i64>,
}

#[derive(Default)]
pub(super) struct Broker {
    /// Indexed by offset.
    entries: Vec<Entry>,
    epoch: Epoch,
    /// The open transactions. There is at most one, unless fencing is disabled.
    open: Vec<OpenTransaction>,
    pub(super) fencing_disabled: bool,
    pub(super) aborted: u64,
    pub(super) compacted: u64,
}

impl Broker {
    fn high_watermark(&self) -> i64 {
        self.entries.len() as i64
    }

    /// Returns the offset up to which readers may read: the start of the first open transaction, or the end of the log.
    pub(super) fn last_stable_offset(&self) -> i64 {
        self.open.first().map_or(self.high_watermark(), |open| open.offsets[0])
    }

    /// The records in `offsets` that have not been aborted or compacted.
    pub(super) fn fetch(&self, offsets: impl IntoIterator<Item = i64>) -> Vec<ConsumerRecord> {
        offsets.into_iter().filter_map(|offset| self.entries[offset as usize].record.clone()).collect()
    }

    pub(super) fn append(&mut self, record: ProducerRecord, now: Micros) -> i64 {
        let ProducerRecord { key, value, headers, .. } = record;
        let (offset, timestamp_type) = (self.high_watermark(), TimestampType::CreateTime);
        let record = ConsumerRecord { partition_index: 0, offset, timestamp: 0, timestamp_type, key, value, headers };
        self.entries.push(Entry { record: Some(record), appended_at: now });
        offset
    }

    /// Fences the previous holder of the transactional id and aborts its open transaction.
    pub(super) fn take_lock(&mut self, now: Micros) -> Epoch {
        if !self.fencing_disabled {
            self.abort(self.epoch, now);
        }
        self.epoch += 1;
        self.epoch
    }

    /// Adds a batch to the producer's transaction, or opens one. Returns `None` if the producer is fenced.
    pub(super) fn send(&mut self, epoch: Epoch, records: Vec<ProducerRecord>, now: Micros) -> Option<Range<i64>> {
        if epoch != self.epoch && !self.fencing_disabled {
            return None;
        }
        let first = self.high_watermark();
        for record in records {
            self.append(record, now);
        }
        let offsets = first..self.high_watermark();
        match self.open.iter_mut().find(|open| open.epoch == epoch) {
            Some(open) => open.offsets.extend(offsets.clone()),
            None => self.open.push(OpenTransaction { epoch, offsets: offsets.clone().collect() }),
        }
        Some(offsets)
    }

    /// Returns whether the producer's transaction is still open.
    pub(super) fn has_open_transaction(&self, epoch: Epoch) -> bool {
        self.open.iter().any(|open| open.epoch == epoch)
    }

    /// Commits the producer's open transaction. Returns `false` if the transaction was aborted in the meantime.
    pub(super) fn commit(&mut self, epoch: Epoch, now: Micros) -> bool {
        self.end_transaction(epoch, now).is_some()
    }

    pub(super) fn abort(&mut self, epoch: Epoch, now: Micros) {
        let Some(offsets) = self.end_transaction(epoch, now) else { return };
        offsets.into_iter().for_each(|offset| self.entries[offset as usize].record = None);
        self.aborted += 1;
    }

    /// Appends the marker that ends a producer's open transaction, and returns the offsets of its records.
    fn end_transaction(&mut self, epoch: Epoch, now: Micros) -> Option<Vec<i64>> {
        let index = self.open.iter().position(|open| open.epoch == epoch)?;
        self.entries.push(Entry { record: None, appended_at: now });
        Some(self.open.remove(index).offsets)
    }

    pub(super) fn abort_expired(&mut self, now: Micros) {
        if let Some(open) = self.open.first()
            && now - self.entries[open.offsets[0] as usize].appended_at >= TRANSACTION_TIMEOUT
        {
            self.abort(open.epoch, now);
        }
    }

    /// Among the stable records that are older than the compaction lag, keeps only the last one of each key.
    pub(super) fn compact(&mut self, now: Micros) {
        let compactable_end = self.entries.partition_point(|entry| entry.appended_at + COMPACTION_LAG <= now);
        let end = compactable_end.min(self.last_stable_offset() as usize);
        let mut keys = BTreeSet::new();
        for entry in self.entries[..end].iter_mut().rev() {
            if entry.record.take_if(|record| !keys.insert(record.key.clone())).is_some() {
                self.compacted += 1;
            }
        }
    }
}
