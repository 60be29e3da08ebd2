//! Repairs a table without a key after a cascade, by replacing all rows that refer to the parents.
//!
//! The changes of such a table are not idempotent, so those rows must match the position at which they are sent. They
//! are read without a lock, and wait until the stream has reached the end of the log after that query. If it has passed
//! a change of one of them by then, they are read again.

use std::sync::Arc;

use connect_change_events::CascadeEvent;
use connect_sql::{ErrorReason, SqlError};

use super::parents::parent_keys;
use crate::engine::Result;
use crate::engine::emitter::Version;
use crate::engine::run::Run;
use crate::log::{self, FilePosition};
use crate::reader::read_children;
use crate::table::{Change, ColumnType, Row, TableDefinition};

/// The children of some parents, as one query has seen them.
pub(in crate::engine) struct ReadChildren {
    pub version: Arc<Version>,
    /// The end of the log after the query.
    pub position: FilePosition,
    pub event: CascadeEvent,
    /// The positions of the foreign key's columns.
    columns: Vec<usize>,
    rows: Vec<Row>,
    pub has_changed: bool,
}

impl ReadChildren {
    /// Takes the changes of its table that the stream passes meanwhile.
    pub fn on_changes(&mut self, changes: &[Change]) {
        let affects = |change| affects(&self.event, &self.version.definition, &self.columns, change);

        self.has_changed = self.has_changed || changes.iter().any(affects);
    }
}

fn affects(event: &CascadeEvent, definition: &TableDefinition, columns: &[usize], change: &Change) -> bool {
    let types: Vec<ColumnType> = columns.iter().map(|index| definition.columns[*index].column_type.clone()).collect();
    let is_selected = |row: &Row| match parent_keys(&[row], columns, &types) {
        Some(keys) => event.parents.contains(&keys[0]),
        None => event.includes_nulls,
    };

    match change {
        Change::Read(row) | Change::Insert(row) | Change::Delete(row) | Change::Absent(row) => is_selected(row),
        Change::Update { before, after } => is_selected(before) || is_selected(after),
        Change::Truncate => true,
    }
}

impl Run<'_> {
    pub(in crate::engine) async fn read_children(
        &mut self,
        version: &Arc<Version>,
        event: CascadeEvent,
    ) -> connect_sql::Result<ReadChildren> {
        let columns = version.columns_of(&event.fields).filter(|_| version.definition.key.is_empty());
        let columns = columns.ok_or_else(|| SqlError::new(ErrorReason::Rejected, "the table has been altered"))?;

        let _waiting = self.context.health.waiting_for_response();
        let rows =
            read_children(&mut self.session, &version.definition, &columns, &event, self.stream.offset()).await?;
        let position = log::end(&mut self.session).await?;

        Ok(ReadChildren { version: version.clone(), position, event, columns, rows, has_changed: false })
    }

    pub(in crate::engine) async fn send_children(&mut self, children: ReadChildren) -> Result<()> {
        let ReadChildren { version, event, rows, .. } = children;
        let origin = self.present_origin();

        self.emitter.push_cascade(&version, &event, &origin)?;
        self.send_rows(&version, rows.into_iter().map(Change::Read).collect()).await
    }
}

#[cfg(test)]
mod tests {
    use connect_api::Value;

    use super::*;
    use crate::table::{Column, TableName};

    #[test]
    fn only_changes_of_the_selected_rows_outdate_them() {
        let column_type = ColumnType::Integer { bytes: 4, is_unsigned: false };
        let columns = vec![Column { name: "user_id".into(), column_type, is_nullable: true }];
        let definition = TableDefinition { name: TableName::new("shop", "visits"), columns, key: Vec::new() };

        let row = |value: Value| Row { values: vec![value], ..Row::default() };
        let [selected, other, orphan] = [Value::Int32(1), Value::Int32(2), Value::Null].map(row);

        for (change, includes_nulls, expected) in [
            (Change::Insert(selected.clone()), false, true),
            (Change::Delete(other.clone()), true, false),
            (Change::Update { before: other, after: selected }, false, true),
            (Change::Insert(orphan.clone()), false, false),
            (Change::Insert(orphan), true, true),
            (Change::Truncate, false, true),
        ] {
            let event = CascadeEvent { parents: vec![vec!["1".into()]], includes_nulls, ..CascadeEvent::default() };

            assert_eq!(affects(&event, &definition, &[0], &change), expected, "{change:?}");
        }
    }
}
