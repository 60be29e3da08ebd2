//! Describes a captured table to a verification, and builds the events of its rows.

use std::sync::Arc;

use connect_api::{ConnectError, Record, Result, Value, async_trait};
use connect_copy::{Content, EventKind, Form, Key, RowStream, SourceColumn, SourceShape, SourceTable};

use super::cell::CellFormat;
use super::rows::{Projection, SessionPool, TableRows};
use crate::log::Origin;
use crate::records::{RecordFactory, TableRecords, zero_value};
use crate::table::{Change, Column, ColumnType, Row, TableDefinition};

/// The time of an [`EventKind::LaterUpdate`].
const LATER_MICROS: i64 = 1_234_567_891_234_567;

pub(super) struct CapturedTable {
    sessions: Arc<SessionPool>,
    projection: Arc<Projection>,
    columns: Vec<(Column, CellFormat)>,
    records: TableRecords,
    shape: SourceShape,
}

impl CapturedTable {
    /// Adds the columns to `shape`.
    pub fn new(
        sessions: Arc<SessionPool>,
        factory: &RecordFactory,
        definition: TableDefinition,
        mut shape: SourceShape,
    ) -> Result<CapturedTable> {
        let records = factory.table(&definition)?;

        shape.columns = definition.columns.iter().map(|column| source_column(column, &records)).collect();
        shape.key.clone_from(&definition.key);
        shape.fields = records.columns().iter().map(|column| column.index).collect();

        let projection = Arc::new(Projection::new(&definition, &shape.fields));
        let columns = definition.columns.iter().map(|column| (column.clone(), CellFormat::new(column))).collect();
        Ok(CapturedTable { sessions, projection, columns, records, shape })
    }

    fn value(&self, row: connect_copy::Row<'_>, index: usize) -> Option<Value> {
        let (column, format) = &self.columns[index];

        match row.cell(index) {
            Some(cell) => format.decode(cell),
            None if column.is_optional() => Some(Value::Null),
            // The column is excluded, or the row is only a sample.
            None => Some(zero_value(&format.schema)),
        }
    }
}

#[async_trait]
impl SourceTable for CapturedTable {
    fn shape(&self) -> &SourceShape {
        &self.shape
    }

    fn event(&self, row: connect_copy::Row<'_>, kind: EventKind) -> Result<Record> {
        let no_event = || ConnectError::data("a row has no change event");
        let values: Option<Vec<Value>> = (0..self.columns.len()).map(|index| self.value(row, index)).collect();
        let row = Row { values: values.ok_or_else(no_event)?, ..Row::default() };

        // The settings may skip an update that changes nothing, so the later event is an insert.
        let (change, origin) = match kind {
            EventKind::Read => (Change::Read(row), Origin::default()),
            EventKind::LaterUpdate => (Change::Insert(row), later_origin()),
        };

        let mut records = Vec::with_capacity(1);
        self.records.append(change, &origin, &mut records)?;
        records.pop().ok_or_else(no_event)
    }

    fn normalize(&self, column: usize, form: &Form, cell: &[u8], out: &mut Vec<u8>) {
        form.write(&self.columns[column].1.text(cell), out);
    }

    async fn read(&self, keys: Option<&[Key]>) -> Result<Box<dyn RowStream>> {
        Ok(Box::new(TableRows::new(self.sessions.clone(), self.projection.clone(), keys)))
    }
}

fn later_origin() -> Origin {
    Origin { server_id: 1, gtid: Some("1".into()), file: "1".into(), position: 1, time_micros: LATER_MICROS }
}

fn source_column(column: &Column, records: &TableRecords) -> SourceColumn {
    let content = match column.column_type {
        ColumnType::Decimal { .. } => Content::Decimal,
        ColumnType::Binary { .. } | ColumnType::VarBinary { .. } | ColumnType::Blob { .. } => Content::Bytes,
        ColumnType::Json => Content::ParsedJson,
        ColumnType::Date | ColumnType::DateTime { .. } | ColumnType::Timestamp { .. }
            if records.lists_invalid_dates() =>
        {
            Content::AnyDate
        }
        _ => Content::Other,
    };

    SourceColumn { name: column.name.clone(), column_type: connect_copy::ColumnType { content, ..Default::default() } }
}
