//! Describes a change as a row of a block, which has the same values as its event.

use std::sync::Arc;

use connect_api::Result;
use connect_capture::{BlockRow, BlockTable};
use connect_change_events::block::{CellWriter, RowHeader};
use connect_change_events::{Operation, Position, SourceTable};

use super::{RowChange, TableRecordBuilder};
use crate::Datum;
use crate::records::SnapshotMarker;
use crate::records::source::CONNECTOR;

struct ChangedRow<'a> {
    records: &'a TableRecordBuilder,
    header: RowHeader,
    old: Option<&'a [Datum]>,
    new: Option<&'a [Datum]>,
    omitted: Vec<usize>,
}

impl TableRecordBuilder {
    /// Returns `None` if only events can express the change.
    #[inline]
    pub(crate) fn block_row<'a>(
        &'a self,
        change: RowChange<'a>,
        snapshot: SnapshotMarker,
        position: Option<Position>,
    ) -> Option<impl BlockRow> {
        let (operation, old, new) = match change {
            RowChange::Read(row) => (Operation::Read, None, Some(row)),
            RowChange::Insert(row) => (Operation::Create, None, Some(row)),
            RowChange::Update { old: Some(old), new } if !self.is_plain_update(old, new) => return None,
            RowChange::Update { old, new } => (Operation::Update, old, Some(new)),
            RowChange::Delete(row) => (Operation::Delete, Some(row), None),
            RowChange::Truncate => return None,
        };

        let lacks_old_key = old.is_some() && !self.has_full_old_keys;
        let needs_other_schema = self.with_null_elements.is_some() && self.has_null_element(change);
        if lacks_old_key || needs_other_schema {
            return None;
        }

        let omitted = match new.filter(|new| new.iter().any(|datum| matches!(datum, Datum::Unchanged))) {
            Some(new) => self.value.omitted_fields(new, old, &self.shared.settings.placeholder_forms),
            None => vec![],
        };

        let has_before = old.is_some() && self.key.is_none();
        let header = RowHeader { operation, snapshot: snapshot.to_part(), position, has_before };
        Some(ChangedRow { records: self, header, old, new, omitted })
    }

    /// Returns whether an update is sure to have exactly one event.
    fn is_plain_update(&self, old: &[Datum], new: &[Datum]) -> bool {
        let keeps_key = self.key_positions.iter().all(|position| match (old.get(*position), new.get(*position)) {
            (Some(Datum::Text(_)), Some(Datum::Unchanged)) => true,
            (old, new) => old == new,
        });
        let changes_value = || match (self.value.read(old, None), self.value.read(new, Some(old))) {
            (Ok(before), Ok(after)) => before != after,
            _ => false,
        };

        keeps_key && (!self.shared.settings.skips_unchanged || changes_value())
    }

    fn new_block_table(&self) -> Arc<BlockTable> {
        let (schema, name) = &self.table;
        let table =
            SourceTable { connector: CONNECTOR, database: self.shared.source.database(), schema: Some(schema), name };
        let key = self.key.as_ref().map(|key| key.schema().clone());

        BlockTable::new(table, self.topic(), key, self.value.schema().clone())
    }
}

impl BlockRow for ChangedRow<'_> {
    fn table(&self) -> &Arc<BlockTable> {
        self.records.block_table.get_or_init(|| self.records.new_block_table())
    }

    fn header(&self) -> &RowHeader {
        &self.header
    }

    fn omitted(&self) -> &[usize] {
        &self.omitted
    }

    fn write(&self, cells: &mut CellWriter<'_>) -> Result<()> {
        let TableRecordBuilder { key, value, .. } = self.records;

        match (key, self.old, self.new) {
            (Some(key), old, Some(new)) => key.write(new, old, cells)?,
            (Some(key), Some(old), None) => key.write(old, None, cells)?,
            (None, Some(old), _) => value.write(old, None, cells)?,
            (_, None, _) => {}
        }

        self.new.map_or(Ok(()), |new| value.write(new, self.old, cells))
    }
}
