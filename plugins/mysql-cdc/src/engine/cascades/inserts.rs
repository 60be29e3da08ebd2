//! Remembers the keys of the latest inserts into tables that get cascade events only after a repair.
//!
//! Such an insert may replace a deleted row in the target before its event has found it.

use std::collections::VecDeque;
use std::sync::Arc;

use connect_api::{Bytes, Value};

use crate::table::{Change, Row, TableDefinition, TableName};

const INSERTS_MAX: usize = 50_000;

struct Insert {
    table: Arc<TableName>,
    /// A time before its commit, which is not before any earlier transaction's time.
    since_ms: i64,
    key: Vec<Value>,
}

pub(super) struct RecentInserts {
    /// Oldest first.
    inserts: VecDeque<Insert>,
    /// It has all inserts from this time on.
    pub complete_since_ms: i64,
}

impl RecentInserts {
    pub fn new(now_ms: i64) -> RecentInserts {
        RecentInserts { inserts: VecDeque::new(), complete_since_ms: now_ms }
    }

    /// A change of a key counts as an insert.
    pub fn add(&mut self, table: &Arc<TableName>, key: &[usize], changes: &[Change], since_ms: i64) {
        for change in changes {
            let row = match change {
                Change::Insert(row) => row,
                Change::Update { before, after } if key.iter().any(|it| !before.has_same_value(after, *it)) => after,
                _ => continue,
            };

            let key = key.iter().map(|index| detached_value(row, *index)).collect();
            self.inserts.push_back(Insert { table: table.clone(), since_ms, key });
        }

        let excess = self.inserts.len().saturating_sub(INSERTS_MAX);
        for forgotten in self.inserts.drain(..excess) {
            self.complete_since_ms = self.complete_since_ms.max(forgotten.since_ms + 1);
        }
    }

    /// Removes a table's inserts from this time on, and returns them as deletes from a table that has only its key.
    /// Returns `None` if some may be missing.
    pub fn take(&mut self, table: &TableDefinition, since_ms: i64) -> Option<(TableDefinition, Vec<Change>)> {
        if since_ms < self.complete_since_ms {
            return None;
        }

        let mut deletes = Vec::new();
        self.inserts.retain_mut(|insert| {
            let is_taken = insert.since_ms >= since_ms && *insert.table == table.name;
            if is_taken {
                deletes.push(Change::Delete(Row { values: std::mem::take(&mut insert.key), ..Row::default() }));
            }
            !is_taken
        });

        let columns = table.key.iter().map(|index| table.columns[*index].clone()).collect();
        Some((TableDefinition { name: table.name.clone(), columns, key: (0..table.key.len()).collect() }, deletes))
    }
}

/// A decoded string would keep its whole row event in memory. An inexact value becomes null, which no event accepts.
fn detached_value(row: &Row, index: usize) -> Value {
    match &row.values[index] {
        _ if row.lossy_columns.contains(&index) => Value::Null,
        Value::String(text) => Value::text(&text[..]),
        Value::Bytes(bytes) => Value::Bytes(Bytes::copy_from_slice(bytes)),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::{Column, ColumnType};

    fn row(id: i32) -> Row {
        Row { values: vec![Value::Null, Value::Int32(id)], ..Row::default() }
    }

    fn definition() -> TableDefinition {
        let column = Column { name: "id".into(), column_type: ColumnType::Year, is_nullable: false };

        TableDefinition { name: TableName::new("shop", "items"), columns: vec![column; 2], key: vec![1] }
    }

    fn add(inserts: &mut RecentInserts, changes: &[Change], since_ms: i64) {
        inserts.add(&Arc::new(definition().name), &definition().key, changes, since_ms);
    }

    fn count(inserts: &mut RecentInserts, since_ms: i64) -> Option<usize> {
        inserts.take(&definition(), since_ms).map(|(_, deletes)| deletes.len())
    }

    #[test]
    fn each_new_key_since_a_time_is_taken_once() {
        let update = |before, after| Change::Update { before: row(before), after: row(after) };
        let mut inserts = RecentInserts::new(10);

        add(&mut inserts, &[Change::Insert(row(1))], 10);
        add(&mut inserts, &[Change::Insert(row(2)), update(2, 2), update(2, 3), Change::Delete(row(3))], 20);

        assert_eq!([20, 20, 10, 9].map(|since_ms| count(&mut inserts, since_ms)), [Some(2), Some(0), Some(1), None]);
    }

    #[test]
    fn forgotten_inserts_make_their_time_unknown() {
        let mut inserts = RecentInserts::new(10);

        add(&mut inserts, &[Change::Insert(row(1))], 10);
        add(&mut inserts, &vec![Change::Insert(row(2)); INSERTS_MAX], 20);

        assert_eq!([10, 11].map(|since_ms| count(&mut inserts, since_ms)), [None, Some(INSERTS_MAX)]);
    }
}
