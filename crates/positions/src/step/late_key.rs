//! Decides which tables are created without their key, and which records they take until they have it.
//!
//! Without a key, only the rows of one initial snapshot can be written, because they are distinct and the position lets
//! none repeat. Whatever else follows, such as the backfill that finishes an interrupted snapshot, needs upserts.

use connect_change_events::shape::announces_large_snapshot;
use connect_change_events::{Operation, Phase, TableShape};

use super::{Event, Planner};
use crate::state::{MissingKey, State};

impl Planner<'_> {
    /// Takes the event with a shape, for a table that the sink owns.
    pub(super) fn defers_key(&self, state: &State, event: Event<'_>, shape: &TableShape) -> bool {
        let [table] = &state.tables[..] else { return false };

        // The periodic check builds the key if the last row never comes.
        let is_allowed = self.settings.defers_keys && self.settings.checks_while_idle;
        let gets_all_rows = !table.is_partial && !self.settings.may_miss_records;

        is_allowed && gets_all_rows && !table.exists && announces_large_snapshot(event.record) && has_plain_key(shape)
    }
}

/// A masked column has no type, and may give two rows the same key. A partition gets its key from its parent.
fn has_plain_key(shape: &TableShape) -> bool {
    let mut key_columns = shape.columns.iter().filter(|column| shape.key.contains(&column.name));

    !shape.key.is_empty() && key_columns.all(|column| column.sql_type.is_some()) && shape.partition_key.is_none()
}

/// Returns whether a new record may be written now, and notes when the key becomes due.
#[inline]
pub(super) fn admits(state: &mut State, event: Option<Event<'_>>) -> bool {
    let Some(missing) = state.missing_key else { return true };
    let row = event.filter(|event| missing != MissingKey::Due && is_snapshot_row(state, event));

    state.missing_key = Some(match row {
        Some(row) if row.change.is_within_snapshot() => MissingKey::Loading,
        Some(row) if !row.change.ends_snapshot() => MissingKey::Expecting,
        _ => MissingKey::Due,
    });
    row.is_some()
}

/// Returns whether an event belongs to the snapshot for which the table was created.
fn is_snapshot_row(state: &State, event: &Event<'_>) -> bool {
    let run = state.tables[event.table].stream.run();
    let is_same_run = event.record.stamp().is_some_and(|stamp| stamp.phase == Phase::Snapshot && stamp.run == run);

    event.table == 0 && event.change.operation == Operation::Read && is_same_run
}
