//! Interleaves the rows of a [backfill](crate::connector::backfill) with streamed changes, and tracks its progress.

use connect_api::Result;

use super::{ChangeProcessor, NANOS_PER_MICRO};
use crate::connector::offset::BackfillState;
use crate::records::{RecordContext, RowChange, SnapshotMarker, SourcePosition, TableRecordBuilder};

impl ChangeProcessor {
    /// Sets the new tables whose existing rows are still to be read, and ensures that a change is committed.
    pub fn set_added_tables(&mut self, tables: Vec<String>) {
        self.has_unreported_offset |= self.offset.backfill != tables;
        self.offset.backfill = tables;
    }

    pub fn forget_added_table(&mut self, table: &str) {
        self.set_added_tables(self.offset.backfill.iter().filter(|name| *name != table).cloned().collect());
    }

    /// Changes the progress in the offset, and ensures that a change is committed.
    pub fn update_copies(&mut self, change: impl FnOnce(&mut BackfillState)) {
        self.has_unreported_offset |= self.offset.copies.update(change);
    }

    /// Returns how many records wait for [`ChangeProcessor::emit_pending`]. Open blocks do not count.
    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// Buffers the records for a row that was read or found absent, until [`ChangeProcessor::emit_pending`].
    pub fn append_existing_row(
        &mut self,
        records: &TableRecordBuilder,
        change: RowChange<'_>,
        snapshot: SnapshotMarker,
        now: i64,
    ) -> Result<()> {
        let time = now / NANOS_PER_MICRO;
        let position = SourcePosition { snapshot, time, origin: None, ..self.position(self.offset.max_lsn()) };

        self.append_queried_row(records, change, &RecordContext { position: &position, transaction: None, now })
    }
}
