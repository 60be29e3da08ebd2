//! Describes a change as a row of a block, which has the same values as its event.

use std::borrow::Cow;
use std::sync::Arc;

use connect_api::{ConnectError, Result, Schema, Value};
use connect_capture::{BlockRow, BlockTable, check_cell_size};
use connect_change_events::block::{CellWriter, RowHeader, SnapshotPart};
use connect_change_events::{Operation, Position};

use super::TableRecords;
use crate::records::integers::narrow;
use crate::table::{Change, Row};

struct ChangedRow<'a> {
    records: &'a TableRecords,
    header: RowHeader,
    old: Option<&'a Row>,
    new: Option<&'a Row>,
}

impl TableRecords {
    /// Returns `None` if only events can express the change, or if it is skipped.
    pub fn block_row<'a>(&'a self, change: &'a Change, position: Option<Position>) -> Option<impl BlockRow> {
        let (operation, snapshot, old, new) = match change {
            Change::Read(row) => (Operation::Read, SnapshotPart::Incremental, None, Some(row)),
            Change::Insert(row) => (Operation::Create, SnapshotPart::None, None, Some(row)),
            Change::Update { before, after } if self.is_plain_update(before, after) => {
                (Operation::Update, SnapshotPart::None, Some(before), Some(after))
            }
            Change::Delete(row) => (Operation::Delete, SnapshotPart::None, Some(row), None),
            Change::Absent(row) if self.key_schema.is_some() => {
                (Operation::Delete, SnapshotPart::Incremental, Some(row), None)
            }
            Change::Update { .. } | Change::Absent(_) | Change::Truncate => return None,
        };

        let needs_header = old.into_iter().chain(new).any(|row| !row.invalid_dates.is_empty());
        if needs_header || self.skipped.has_operation(operation) {
            return None;
        }

        let has_before = old.is_some() && self.key_schema.is_none();
        Some(ChangedRow { records: self, header: RowHeader { operation, snapshot, position, has_before }, old, new })
    }

    /// Returns whether an update is sure to have exactly one event.
    fn is_plain_update(&self, before: &Row, after: &Row) -> bool {
        let keeps_key = self.table.key.iter().all(|index| before.values.get(*index) == after.values.get(*index));
        let changes_value = || match (self.row(before.clone()), self.row(after.clone())) {
            (Ok(before), Ok(after)) => before != after,
            _ => false,
        };

        keeps_key && (!self.skips_unchanged || changes_value())
    }

    fn write_row(&self, row: &Row, cells: &mut CellWriter<'_>) -> Result<()> {
        for column in &self.columns {
            let mut value = self.narrowed_value(row, column.index)?;

            if column.is_changed || matches!(*value, Value::Struct(_)) {
                value = Cow::Owned(column.apply(value.into_owned()).map_err(ConnectError::data)?);
            }
            write_cell(&column.schema, &value, cells)?;
        }
        Ok(())
    }

    #[inline]
    fn narrowed_value<'a>(&self, row: &'a Row, index: usize) -> Result<Cow<'a, Value>> {
        let value = row.values.get(index).ok_or_else(|| ConnectError::data("a row lacks a column"))?;
        let mut value = Cow::Borrowed(value);

        if self.narrowed.contains(&index) {
            narrow(value.to_mut());
        }
        Ok(value)
    }
}

#[inline]
fn write_cell(schema: &Schema, value: &Value, cells: &mut CellWriter<'_>) -> Result<()> {
    match value {
        Value::String(text) => check_cell_size(text.len())?,
        Value::Bytes(bytes) => check_cell_size(bytes.len())?,
        _ => {}
    }

    schema.validate(value)?;
    cells.push(value);
    Ok(())
}

impl BlockRow for ChangedRow<'_> {
    fn table(&self) -> &Arc<BlockTable> {
        let TableRecords { block_table, source, envelope, key_schema, row_schema, .. } = self.records;

        block_table
            .get_or_init(|| BlockTable::new(source.table(), envelope.topic(), key_schema.clone(), row_schema.clone()))
    }

    fn header(&self) -> &RowHeader {
        &self.header
    }

    fn write(&self, cells: &mut CellWriter<'_>) -> Result<()> {
        let records = self.records;

        if let Some((schema, row)) = records.key_schema.as_ref().zip(self.new.or(self.old)) {
            for (field, index) in schema.fields().iter().zip(&records.table.key) {
                write_cell(&field.schema, &*records.narrowed_value(row, *index)?, cells)?;
            }
        }

        let before = self.old.filter(|_| self.header.has_before);
        before.into_iter().chain(self.new).try_for_each(|row| records.write_row(row, cells))
    }
}
