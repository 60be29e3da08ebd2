//! Holds the rows of an incremental snapshot chunk in a window until the closing watermark arrives in the change
//! stream. That watermark is a row that the connector writes to the signal table after it has read the chunk.
//!
//! A change streamed in the meantime is at least as recent as the chunk, so it removes the matching row from the
//! window. This prevents an older version of a row from being emitted after a newer one.

use std::collections::HashMap;

use connect_api::Bytes;

use super::super::offset::RowKey;
use super::visibility::MvccSnapshot;
use super::watermark::Watermark;
use crate::records::{RowChange, TableRecordBuilder};
use crate::{Datum, Relation, ReplicaIdentity, Tuple};

/// The next rows of a table, as returned by the chunk reader.
pub(in crate::connector) struct Chunk {
    pub watermark: Watermark,
    pub table_oid: u32,
    /// The schema-qualified table name.
    pub table: String,
    pub records: TableRecordBuilder,
    /// Column names, in row order.
    pub columns: Vec<String>,
    /// The columns that identify a row in changes, unless the replica identity is a different index. Empty if there are
    /// none.
    pub identity_columns: Vec<String>,
    /// Each row with its sort key.
    pub rows: Vec<(Tuple, RowKey)>,
    /// The table's maximum key, or `None` if the table is empty.
    pub max_key: Option<RowKey>,
    /// Whether this is the table's last chunk.
    pub is_last: bool,
    pub visibility: MvccSnapshot,
}

/// A chunk whose rows have not been emitted yet.
pub(in crate::connector) struct ChunkWindow {
    pub watermark: Watermark,
    records: TableRecordBuilder,
    table: String,
    columns: Vec<String>,
    identity_columns: Vec<String>,
    is_last: bool,
    /// The chunk's last key, even if that row has been removed.
    last_key: Option<RowKey>,
    /// Removed rows are `None`.
    rows: Vec<Option<(Tuple, RowKey)>>,
    index: RowIndex,
    /// Whether the rows must be dropped. They are read again if the snapshot continues.
    is_discarded: bool,
}

/// The values of the identifying columns.
type IdentityValues = Vec<Option<Bytes>>;

/// Maps identifying values to row positions in the window.
#[derive(Default)]
struct RowIndex {
    columns: Vec<String>,
    positions: HashMap<IdentityValues, Vec<usize>>,
}

/// The rows that remain when the window closes.
pub(in crate::connector) struct RemainingRows {
    pub rows: Vec<(Tuple, RowKey)>,
    /// The chunk's last key.
    pub last_key: Option<RowKey>,
    pub is_last: bool,
}

impl ChunkWindow {
    pub fn new(chunk: Chunk) -> ChunkWindow {
        let last_key = chunk.rows.last().map(|(_, key)| key.clone());
        ChunkWindow {
            watermark: chunk.watermark,
            records: chunk.records,
            table: chunk.table,
            columns: chunk.columns,
            identity_columns: chunk.identity_columns,
            is_last: chunk.is_last,
            last_key,
            rows: chunk.rows.into_iter().map(Some).collect(),
            index: RowIndex::default(),
            is_discarded: false,
        }
    }

    /// Prevents the rows from being emitted.
    pub fn discard(&mut self) {
        self.is_discarded = true;
    }

    /// Removes the rows that a change affects.
    pub fn remove_changed_rows(&mut self, relation: &Relation, change: RowChange<'_>) {
        if !matches_relation(&self.table, relation) {
            return;
        }
        let (old, new) = match change {
            RowChange::Read(new) | RowChange::Insert(new) => (None, Some(new)),
            RowChange::Update { old, new } => (old, Some(new)),
            RowChange::Delete(old) => (Some(old), None),
            RowChange::Truncate => {
                // Rows inserted after the truncation arrive as separate changes.
                self.rows.iter_mut().for_each(|row| *row = None);
                return;
            }
        };
        for values in self.identify(relation, old, new) {
            self.remove_rows(&values);
        }
    }

    /// Completes an update with the unchanged TOAST values of its row, which is about to be removed from the window. No
    /// record would have those values otherwise.
    pub fn fill_omitted_values(&mut self, relation: &Relation, old: Option<&[Datum]>, new: &mut [Datum]) {
        if self.is_discarded || !matches_relation(&self.table, relation) {
            return;
        }

        let identities = self.identify(relation, old, Some(new));
        let position = identities.iter().find_map(|values| self.index.positions.get(values)?.first());
        let Some((row, _)) = position.and_then(|position| self.rows[*position].as_ref()) else { return };

        for (column, datum) in relation.columns.iter().zip(new).filter(|(_, datum)| **datum == Datum::Unchanged) {
            if let Some(position) = self.columns.iter().position(|name| *name == column.name) {
                datum.clone_from(&row[position]);
            }
        }
    }

    /// Returns the index entries of the old and the new row. Discards the window if the rows cannot be identified.
    fn identify(&mut self, relation: &Relation, old: Option<&[Datum]>, new: Option<&[Datum]>) -> Vec<IdentityValues> {
        let columns: Vec<&str> = match relation.identity {
            ReplicaIdentity::Index => {
                relation.columns.iter().filter(|column| column.is_key).map(|column| column.name.as_str()).collect()
            }
            ReplicaIdentity::Default | ReplicaIdentity::Nothing | ReplicaIdentity::Full => {
                self.identity_columns.iter().map(String::as_str).collect()
            }
        };
        if columns.is_empty() {
            return vec![];
        }

        // This is `None` if the identifying columns have been renamed.
        let mut identities: Option<Vec<IdentityValues>> = [(old, new), (new, old)]
            .into_iter()
            .filter_map(|(row, other)| row.map(|row| identity_values(relation, &columns, row, other)))
            .collect();

        if self.index.columns != columns {
            let columns = columns.into_iter().map(str::to_owned).collect();
            match RowIndex::new(columns, &self.columns, &self.rows) {
                Some(index) => self.index = index,
                None => identities = None,
            }
        }

        self.is_discarded |= identities.is_none();
        identities.unwrap_or_default()
    }

    fn remove_rows(&mut self, values: &[Option<Bytes>]) {
        for position in self.index.positions.remove(values).unwrap_or_default() {
            self.rows[position] = None;
        }
    }

    /// Returns the table's record builder and the remaining rows, or `None` if the window was discarded.
    pub fn finish(self) -> Option<(TableRecordBuilder, RemainingRows)> {
        let remaining = RemainingRows {
            rows: self.rows.into_iter().flatten().collect(),
            last_key: self.last_key,
            is_last: self.is_last,
        };
        (!self.is_discarded).then_some((self.records, remaining))
    }
}

impl RowIndex {
    /// Returns `None` if the rows lack one of the columns.
    fn new(columns: Vec<String>, row_columns: &[String], rows: &[Option<(Tuple, RowKey)>]) -> Option<RowIndex> {
        let position = |name: &String| row_columns.iter().position(|column| column == name);
        let column_indexes: Vec<usize> = columns.iter().map(position).collect::<Option<_>>()?;
        let mut positions: HashMap<IdentityValues, Vec<usize>> = HashMap::new();
        for (position, row) in rows.iter().enumerate() {
            if let Some((row, _)) = row {
                let values = column_indexes.iter().map(|column| value(row.get(*column)?)).collect::<Option<_>>()?;
                positions.entry(values).or_default().push(position);
            }
        }
        Some(RowIndex { columns, positions })
    }
}

/// Returns whether the schema-qualified name `table` refers to `relation`.
pub(super) fn matches_relation(table: &str, relation: &Relation) -> bool {
    let name = table.strip_prefix(relation.schema.as_str()).and_then(|remaining| remaining.strip_prefix('.'));
    name == Some(relation.name.as_str())
}

/// Returns the values of `columns` in a changed row. The server omits unchanged TOAST values, so these are taken from
/// `other`, which is the other version (old or new) of the same row.
fn identity_values(
    relation: &Relation,
    columns: &[&str],
    row: &[Datum],
    other: Option<&[Datum]>,
) -> Option<IdentityValues> {
    let column_value = |name: &&str| {
        let position = relation.columns.iter().position(|column| column.name == **name)?;
        value(row.get(position)?).or_else(|| value(other?.get(position)?))
    };
    columns.iter().map(column_value).collect()
}

/// Returns `None` if the server did not send the value, and `Some(None)` for a null.
fn value(datum: &Datum) -> Option<Option<Bytes>> {
    match datum {
        Datum::Null => Some(None),
        Datum::Unchanged => None,
        Datum::Text(text) => Some(Some(text.clone())),
    }
}
