//! Stores the log of one partition of the in-memory backend. Offsets have gaps at transaction markers and where
//! compaction removed records.

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;

use crate::{Header, Isolation};

/// Identifies a transaction within the cluster.
pub(super) type TransactionId = u64;

/// A record in a partition.
#[derive(Debug, Clone)]
pub(super) struct StoredRecord {
    pub offset: i64,
    pub timestamp: i64,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<Header>,
    pub transaction: Option<TransactionId>,
}

/// The log of one partition.
#[derive(Debug, Default)]
pub(super) struct PartitionLog {
    records: Vec<StoredRecord>,
    start: i64,
    end: i64,
    /// Open transactions with their first offset in this partition.
    open: BTreeMap<TransactionId, i64>,
    aborted: HashSet<TransactionId>,
}

impl PartitionLog {
    /// Appends a record and returns its offset.
    pub(super) fn append(&mut self, mut record: StoredRecord) -> i64 {
        record.offset = self.end;
        if let Some(transaction) = record.transaction {
            self.open.entry(transaction).or_insert(self.end);
        }
        self.end += 1;
        self.records.push(record);
        self.end - 1
    }

    /// Writes a transaction's end marker, which occupies an offset but is never delivered.
    pub(super) fn end_transaction(&mut self, transaction: TransactionId, commit: bool) {
        if self.open.remove(&transaction).is_none() {
            return;
        }
        if !commit {
            self.aborted.insert(transaction);
        }
        self.end += 1;
    }

    /// Returns the log start offset.
    pub(super) fn start(&self) -> i64 {
        self.start
    }

    /// Returns the high watermark or, for `ReadCommitted`, the last stable offset (the start of the first open
    /// transaction).
    pub(super) fn end(&self, isolation: Isolation) -> i64 {
        match isolation {
            Isolation::ReadUncommitted => self.end,
            Isolation::ReadCommitted => self.open.values().copied().min().unwrap_or(self.end),
        }
    }

    /// Returns the records from `position` onwards that are visible at this isolation level.
    pub(super) fn read(&self, position: i64, isolation: Isolation) -> impl Iterator<Item = &StoredRecord> {
        let end = self.end(isolation);
        let from = self.records.partition_point(|record| record.offset < position);
        self.records[from..].iter().take_while(move |record| record.offset < end).filter(move |record| {
            isolation == Isolation::ReadUncommitted || record.transaction.is_none_or(|id| !self.aborted.contains(&id))
        })
    }

    /// Compacts the log as Kafka's cleaner compacts a closed segment. Removes aborted records and keeps only the last
    /// record of each key. With `remove_tombstones`, that record is removed too if it is a tombstone. Records at or
    /// after the last stable offset are always kept.
    pub(super) fn compact(&mut self, remove_tombstones: bool) {
        let last_stable_offset = self.end(Isolation::ReadCommitted);
        let aborted = std::mem::take(&mut self.aborted);
        let is_aborted = |record: &StoredRecord| record.transaction.is_some_and(|id| aborted.contains(&id));
        let mut latest_offsets: HashMap<Bytes, i64> = HashMap::new();
        for record in self.records.iter().filter(|record| record.offset < last_stable_offset && !is_aborted(record)) {
            if let Some(key) = &record.key {
                latest_offsets.insert(key.clone(), record.offset);
            }
        }
        self.records.retain(|record| {
            record.offset >= last_stable_offset
                || !is_aborted(record)
                    && record.key.as_ref().is_none_or(|key| latest_offsets[key] == record.offset)
                    && !(remove_tombstones && record.value.is_none())
        });
        self.aborted = aborted;
    }

    /// Removes all records below `before`, as DeleteRecords and retention do.
    pub(super) fn truncate_before(&mut self, before: i64) {
        self.start = before.clamp(self.start, self.end);
        let start = self.start;
        self.records.retain(|record| record.offset >= start);
    }

    /// Discards all records from `from` onwards, as an unclean leader election would.
    pub(super) fn truncate_from(&mut self, from: i64) {
        self.end = from.clamp(self.start, self.end);
        let end = self.end;
        self.records.retain(|record| record.offset < end);
        self.open.retain(|_, first| *first < end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ABORT: bool = false;
    const KEEP_TOMBSTONES: bool = false;
    const REMOVE_TOMBSTONES: bool = true;

    fn record(key: &'static str, value: Option<&'static str>, transaction: Option<TransactionId>) -> StoredRecord {
        StoredRecord {
            offset: -1,
            timestamp: 0,
            key: Some(Bytes::from_static(key.as_bytes())),
            value: value.map(|value| Bytes::from_static(value.as_bytes())),
            headers: Vec::new(),
            transaction,
        }
    }

    fn offsets(log: &PartitionLog, isolation: Isolation) -> Vec<i64> {
        log.read(0, isolation).map(|record| record.offset).collect()
    }

    #[test]
    fn open_transaction_blocks_read_committed() {
        let mut log = PartitionLog::default();
        log.append(record("a", Some("1"), None));
        log.append(record("b", Some("1"), Some(1)));
        log.append(record("c", Some("1"), None));
        assert_eq!(offsets(&log, Isolation::ReadCommitted), [0]);
        assert_eq!(log.end(Isolation::ReadCommitted), 1);
        log.end_transaction(1, ABORT);
        assert_eq!(offsets(&log, Isolation::ReadCommitted), [0, 2]);
        assert_eq!(offsets(&log, Isolation::ReadUncommitted), [0, 1, 2]);
        assert_eq!(log.end(Isolation::ReadCommitted), 4);
        // Ending the transaction again writes no second marker.
        log.end_transaction(1, ABORT);
        assert_eq!(log.end(Isolation::ReadUncommitted), 4);
    }

    #[test]
    fn compaction_keeps_latest_and_unstable_records() {
        let mut log = PartitionLog::default();
        // The comments give the offsets.
        log.append(record("a", Some("1"), None)); // 0
        log.append(record("a", Some("2"), None)); // 1
        log.append(record("b", Some("1"), None)); // 2
        log.append(record("b", None, None)); // 3
        log.append(record("a", Some("3"), Some(7))); // 4
        log.end_transaction(7, ABORT); // 5
        log.append(record("c", Some("1"), Some(8))); // 6
        log.append(record("a", Some("4"), None)); // 7
        log.compact(KEEP_TOMBSTONES);
        assert_eq!(offsets(&log, Isolation::ReadUncommitted), [1, 3, 6, 7]);
        log.compact(REMOVE_TOMBSTONES);
        assert_eq!(offsets(&log, Isolation::ReadUncommitted), [1, 6, 7]);
        assert_eq!(log.append(record("d", None, None)), 8);
    }
}
