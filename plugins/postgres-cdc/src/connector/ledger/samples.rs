//! Keeps a few rows of a table in memory, as they were last sent.
//!
//! The catalog looks the same after `ALTER ... TYPE bigint` with and without `USING price * 100`. Only rows can tell.
//! A connector with automatic copies keeps none, and so copies a table after every rewrite of a column.

use std::sync::Arc;

use bytes::Bytes;

use super::shape::ColumnShape;
use crate::connector::incremental::is_before;
use crate::connector::reselect::equals;
use crate::records::{RowChange, TableRecordBuilder};
use crate::{Datum, Relation, Tuple};

const ROWS_MAX: usize = 16;
/// Longer values are not kept.
const VALUE_BYTES_MAX: usize = 128;

#[derive(Default)]
pub(super) struct Samples(Vec<Sample>);

struct Sample {
    relation: Arc<Relation>,
    key: Vec<usize>,
    row: Tuple,
    /// `None` for a row of a snapshot.
    transaction: Option<u32>,
}

impl Samples {
    pub fn apply(&mut self, table: &TableRecordBuilder, change: RowChange<'_>, transaction: u32) {
        let key = table.key_positions();
        let (old, new, transaction) = match change {
            RowChange::Read(new) => (None, Some(new), None),
            RowChange::Insert(new) => (None, Some(new), Some(transaction)),
            RowChange::Update { old, new } => (old.or(Some(new)), Some(new), Some(transaction)),
            RowChange::Delete(old) => (Some(old), None, None),
            RowChange::Truncate => return self.0.clear(),
        };

        if let Some(old) = old {
            self.0
                .retain(|sample| sample.key.iter().zip(key).any(|(then, now)| sample.row.get(*then) != old.get(*now)));
        }

        if let Some(new) = new.filter(|_| self.0.len() < ROWS_MAX && !key.is_empty()) {
            // A slice would keep the whole receive buffer alive.
            let copy = |datum: &Datum| match datum {
                Datum::Text(text) if text.len() <= VALUE_BYTES_MAX => Datum::Text(Bytes::copy_from_slice(text)),
                Datum::Text(_) | Datum::Unchanged => Datum::Unchanged,
                Datum::Null => Datum::Null,
            };

            let row = new.iter().map(copy).collect();
            self.0.push(Sample { relation: table.relation().clone(), key: key.to_vec(), row, transaction });
        }
    }

    pub fn row_count(&self) -> usize {
        self.0.len()
    }

    /// For each row that was sent before the column was altered, returns SQL conditions for its key and for its value.
    pub fn conditions(&self, column: &ColumnShape) -> Vec<(String, String)> {
        let conditions = |sample: &Sample| {
            let columns = &sample.relation.columns;
            let condition = |position: usize| equals(&columns.get(position)?.name, sample.row.get(position)?);

            let key: Vec<String> = sample.key.iter().map(|position| condition(*position)).collect::<Option<_>>()?;
            let position = columns.iter().position(|sent| sent.name == column.name)?;
            Some((key.join(" AND "), condition(position)?))
        };

        let is_earlier = |sample: &&Sample| sample.transaction.is_none_or(|id| is_before(id, column.version));
        self.0.iter().filter(is_earlier).filter_map(conditions).collect()
    }
}
