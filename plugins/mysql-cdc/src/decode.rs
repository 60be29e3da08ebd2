//! Decodes table maps and the rows that follow them.
//!
//! The client library's decoders are not used, because they return some wrong values and can panic on damaged input.

mod cell;
mod decimal;
mod input;
mod json;
mod table_map;
mod temporal;

use bytes::Bytes;
use connect_api::Value;

use crate::log::{MapEvent, RowsEvent, RowsKind};
use crate::session::Flavor;
use crate::table::{Change, ColumnType, Row, TableDefinition};
use crate::values::{Collations, ValueError};
use cell::Layout;
use input::{Input, Malformed, is_set};

const PARTIAL_ROW: &str = "a session has logged only some columns of a row; run \
    `SET GLOBAL binlog_row_image = 'FULL'`, reconnect the applications, and do not override it in a session";
const PARTIAL_JSON: &str = "a session has logged only part of a JSON value; run \
    `SET GLOBAL binlog_row_value_options = ''`, reconnect the applications, and do not override it in a session";

#[derive(Debug, Clone)]
pub(crate) struct TableMap {
    /// The catalog may add what MariaDB does not log: that a binary column is a UUID, an address or a vector, and the
    /// precision of a temporal column in the format of version 5.3.
    pub definition: TableDefinition,
    /// Has an entry for each column of the definition.
    layouts: Vec<Layout>,
    /// The number of hidden columns at the end of each row, which MariaDB adds for unique indexes on long values.
    hash_columns: usize,
}

impl TableMap {
    pub fn parse(event: &MapEvent, flavor: Flavor, collations: &Collations) -> Result<TableMap, String> {
        table_map::parse(event.body(), flavor, collations)
    }

    /// Appends all changes of an event, or none. Their strings share the event's buffer.
    pub fn decode(&self, event: &RowsEvent, out: &mut Vec<Change>) -> Result<(), String> {
        let start = out.len();
        self.append_changes(event, out).inspect_err(|_| out.truncate(start))
    }

    fn append_changes(&self, event: &RowsEvent, out: &mut Vec<Change>) -> Result<(), String> {
        let body = &event.body;
        let mut input = Input::new(body);

        let width = self.width();
        if input.packed()? != width {
            return Err("a row event and its table map have different numbers of columns".into());
        }

        let images = if matches!(event.kind, RowsKind::Insert | RowsKind::Delete) { 1 } else { 2 };
        for _ in 0..images {
            let present = input.bitmap(width)?;
            if !(0..width).all(|index| is_set(present, index)) {
                return Err(PARTIAL_ROW.into());
            }
        }

        while !input.is_empty() {
            let row = self.read_row(&mut input, body)?;

            out.push(match event.kind {
                RowsKind::Insert => Change::Insert(row),
                RowsKind::Delete => Change::Delete(row),
                RowsKind::PartialUpdate if self.read_has_partial_json(&mut input)? => return Err(PARTIAL_JSON.into()),
                RowsKind::Update | RowsKind::PartialUpdate => {
                    Change::Update { before: row, after: self.read_row(&mut input, body)? }
                }
            });
        }

        Ok(())
    }

    fn width(&self) -> usize {
        self.layouts.len() + self.hash_columns
    }

    fn read_row(&self, input: &mut Input<'_>, body: &Bytes) -> Result<Row, String> {
        let nulls = input.bitmap(self.width())?;
        let mut row = Row::with_capacity(self.layouts.len());

        for (index, (column, layout)) in self.definition.columns.iter().zip(&self.layouts).enumerate() {
            let converted = match is_set(nulls, index) {
                false => layout.read(&column.column_type, input, body),
                true if column.is_optional() => Ok(Value::Null),
                true => Err(ValueError::Malformed),
            };
            row.push(column, converted)?;
        }

        let hashes = (self.layouts.len()..self.width()).filter(|index| !is_set(nulls, *index)).count();
        input.take(hashes * size_of::<u64>())?;

        row.mark_null_keys(&self.definition.key);
        Ok(row)
    }

    /// Reads the options that precede the second image of a partial update.
    fn read_has_partial_json(&self, input: &mut Input<'_>) -> Result<bool, Malformed> {
        match input.packed()? {
            0 => Ok(false),
            1 => {
                let columns = self.definition.columns.iter();
                let count = columns.filter(|column| column.column_type == ColumnType::Json).count();
                let partial = input.bitmap(count)?;
                Ok((0..count).any(|index| is_set(partial, index)))
            }
            _ => Err(Malformed),
        }
    }
}

#[cfg(test)]
mod tests;
