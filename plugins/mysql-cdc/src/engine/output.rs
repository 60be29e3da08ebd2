//! Hands batches of records to the task.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use connect_api::{ConnectError, Record, Result, SourceOffset, SourcePartition, SourceRecord};
use tokio::sync::mpsc;

use crate::offset::{Offset, now_micros};

pub(crate) struct Batch {
    /// Stays the same if a batch has neither records nor a new offset.
    pub number: u64,
    pub records: Vec<SourceRecord>,
    pub offset: SourceOffset,
    /// See [`TableReporter::confirm_read_through`](connect_api::tables::TableReporter::confirm_read_through).
    pub read_through: Option<(SystemTime, Duration)>,
}

/// The numbers of two batches.
#[derive(Default)]
pub(crate) struct Commits {
    pub committed: AtomicU64,
    /// The last one whose commit the engine waits for.
    pub awaited: AtomicU64,
}

pub(crate) struct Output {
    pub commits: Arc<Commits>,
    sender: mpsc::Sender<Result<Batch>>,
    partition: SourcePartition,
    number: u64,
    /// The offset of the last batch, and its fields.
    last: Option<(Offset, SourceOffset)>,
}

impl Output {
    pub fn new(sender: mpsc::Sender<Result<Batch>>, partition: SourcePartition, stored: Option<Offset>) -> Output {
        let number = now_micros().max(stored.as_ref().map_or(0, |offset| offset.batch.saturating_add(1)));
        let last = stored.map(|offset| (offset.clone(), Arc::new(offset.to_fields())));

        Output { commits: Arc::default(), sender, partition, number, last }
    }

    /// Returns the offset after all records that the task has or will get.
    pub(super) fn offset(&self) -> Option<&Offset> {
        self.last.as_ref().map(|(offset, _)| offset)
    }

    /// Has the last batch committed soon, and returns its number.
    pub(super) fn await_commit(&self) -> u64 {
        self.commits.awaited.store(self.number, Ordering::Relaxed);
        self.number
    }

    pub(super) fn is_committed(&self, number: u64) -> bool {
        self.commits.committed.load(Ordering::Relaxed) >= number
    }

    pub(super) async fn await_capacity(&self) {
        _ = self.sender.reserve().await;
    }

    /// Waits while the task's queue is full. Only the last record gets the new offset.
    pub(super) async fn send(
        &mut self,
        records: &mut Vec<Record>,
        mut offset: Offset,
        read_through: Option<(SystemTime, Duration)>,
    ) {
        offset.batch = self.number;
        let previous = self.last.as_ref().map_or_else(|| Arc::new(offset.to_fields()), |(_, fields)| fields.clone());

        if !records.is_empty() || self.offset() != Some(&offset) {
            self.number += 1;
            offset.batch = self.number;
        }

        let fields = Arc::new(offset.to_fields());
        self.last = Some((offset, fields.clone()));

        let with_offset =
            |record| SourceRecord { source_partition: self.partition.clone(), source_offset: previous.clone(), record };
        let mut records: Vec<SourceRecord> = records.drain(..).map(with_offset).collect();

        if let Some(last) = records.last_mut() {
            last.source_offset = fields.clone();
        }

        // The task aborts the engine when it drops the receiver.
        _ = self.sender.send(Ok(Batch { number: self.number, records, offset: fields, read_through })).await;
    }

    pub(super) async fn fail(&self, error: ConnectError) {
        _ = self.sender.send(Err(error)).await;
    }
}
