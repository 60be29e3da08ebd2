//! Holds the records of one `put` call, in the form that the task accepts. They are either converted to sink records or
//! "packed", which means left as serialized bytes for a task that converts them itself.

use async_trait::async_trait;
use connect_api::{SinkRecord, TopicPartition};

use crate::convert::SinkConverter;
use crate::failure::Failure;
use crate::phase_cell::PhaseCell;
use crate::remote_chain::Chain;
use connect_backend::{BlockAllocator, PackedRecords, ReadBatch};

/// The `put` of a task in another process that converts its own records and needs only their bytes.
#[async_trait]
pub trait PackedPut: BlockAllocator {
    /// Called instead of [`SinkTask::put`](connect_api::SinkTask::put). After putting `records`, the implementation may
    /// also put the batches in `following`, one call each. It must stop after a call that fails, makes a request
    /// through the task's context, or takes more than negligible time.
    async fn put(&self, records: &[PackedRecords], following: &[Vec<PackedRecords>]) -> PutOutcome;
}

/// The outcome of a sequence of `put` calls.
pub struct PutOutcome {
    /// The number of calls that succeeded before the last one.
    pub succeeded: usize,
    /// The result of the last call.
    pub last: connect_api::Result<()>,
}

/// The records of a batch, either converted or packed. Allocations are reused across batches.
#[derive(Default)]
pub(super) struct BatchRecords {
    pub(super) records: Vec<SinkRecord>,
    /// Records for a [`PackedPut`].
    pub(super) packed: Vec<PackedRecords>,
}

impl BatchRecords {
    /// Replaces the contents with the fetched records, omitting those that a transformation dropped.
    pub(super) async fn fill(
        &mut self,
        converter: &mut Chain<SinkConverter>,
        read: &mut ReadBatch,
        phase: &PhaseCell,
    ) -> Result<(), Failure> {
        self.packed.clear();
        if read.packed.is_empty() {
            return converter.convert(read, &mut self.records, phase).await;
        }
        self.records.clear();
        self.packed.append(&mut read.packed);
        Ok(())
    }

    /// Returns the number of packed records.
    pub(super) fn packed_count(&self) -> usize {
        self.packed.iter().map(|run| run.count).sum()
    }

    /// Returns the size of the packed records in bytes.
    pub(super) fn packed_bytes(&self) -> usize {
        self.packed.iter().map(|run| run.block.len()).sum()
    }

    pub(super) fn clear(&mut self) {
        self.records.clear();
        self.packed.clear();
    }

    /// Drops the records of these partitions.
    pub(super) fn forget(&mut self, partitions: &[TopicPartition]) {
        self.records.retain(|record| !partitions.contains(&record.original));
        self.packed.retain(|run| !partitions.contains(&run.partition));
    }
}
