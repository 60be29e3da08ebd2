//! Puts rows into blocks instead of events, and ends the batches that have blocks.

use connect_api::{Result, SourceRecord};
use connect_capture::{BlockBuilder, BlockRow};

use super::ChangeProcessor;
use crate::records::{RowChange, SnapshotMarker, TableRecordBuilder};

impl ChangeProcessor {
    pub fn with_blocks(self, blocks: BlockBuilder) -> ChangeProcessor {
        ChangeProcessor { blocks, ..self }
    }

    pub fn blocks(&self) -> &BlockBuilder {
        &self.blocks
    }

    /// Adds a streamed change to its table's block. Returns `false` if it needs events instead, or is skipped.
    pub(super) fn append_to_block(
        &mut self,
        records: &TableRecordBuilder,
        change: RowChange<'_>,
        now: i64,
    ) -> Result<bool> {
        if !self.blocks.is_enabled() {
            return Ok(false);
        }

        let row = records.block_row(change, SnapshotMarker::Streamed, Some(self.offset.position()));
        let Some(row) = row.filter(|row| !self.events.skipped.has_operation(row.header().operation)) else {
            return Ok(false);
        };

        if self.ledger.states_shapes() {
            self.state_change(records, self.pending.len(), now)?;
        }
        Ok(self.blocks.push(&row, self.runs.as_deref(), &mut self.pending))
    }

    /// Adds the result of a query to its table's block. Returns `false` if it needs an event instead.
    pub(super) fn append_queried_row_to_block(
        &mut self,
        records: &TableRecordBuilder,
        change: RowChange<'_>,
        snapshot: SnapshotMarker,
    ) -> bool {
        self.blocks.is_enabled()
            && records
                .block_row(change, snapshot, None)
                .is_some_and(|row| self.blocks.push(&row, self.runs.as_deref(), &mut self.pending))
    }

    /// Emits the open blocks with the offset after the last event.
    pub fn end_batch(&mut self, out: &mut Vec<SourceRecord>) {
        self.blocks.end_batch(self.runs.as_deref(), &mut self.pending);
        self.emit_pending(out);
    }

    /// Emits the open blocks after an error that fails the task. They keep the previous offset, because the current one
    /// may have passed the row that has failed.
    pub fn end_failed_batch(&mut self, out: &mut Vec<SourceRecord>) {
        if !self.blocks.is_enabled() {
            return;
        }

        self.blocks.end_batch(self.runs.as_deref(), &mut self.pending);
        self.has_unreported_offset = false;

        out.extend(self.pending.drain(..).map(|record| SourceRecord {
            source_partition: self.partition.clone(),
            source_offset: self.last_record_offset.clone(),
            record,
        }));
    }
}
