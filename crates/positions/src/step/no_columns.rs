//! Skips the events of a source table while it has no columns, which PostgreSQL allows and most targets do not.
//!
//! Waiting would be endless, because the event that adds a column comes later in the same topic.

use connect_api::SchemaType;
use connect_api::tables::Difference;
use connect_change_events::{CascadeEvent, Operation, ShapeEvent};

use super::Event;
use crate::progress::Progress;

const NO_COLUMNS: &str = "the source sends no columns for it, so its changes are skipped until it has one. If it \
    never will, exclude it from the copy";

/// Returns whether to skip an event. Marks a table that loses its last column, and asks for a copy once it has one.
pub(super) fn skips(progress: &mut Progress, event: Event<'_>) -> bool {
    let table = &progress.state.tables[event.table];
    let lacks_columns = lacks_columns(event);
    if !lacks_columns && !table.lacks_columns {
        return false;
    }

    match event.change.operation {
        // It says nothing about the columns, and would remove the mark.
        Operation::Truncate => return table.lacks_columns,
        Operation::Define if !states_columns(event, table.is_absent) => return false,
        _ => {}
    }

    // A resent definition may be outdated.
    if table.stream.is_replaying() || table.lacks_columns == lacks_columns {
        return table.lacks_columns || lacks_columns;
    }

    progress.state.tables[event.table].lacks_columns = lacks_columns;
    if lacks_columns {
        progress.on_new_layout(event.table);
        progress.mark(event.table, Difference::MissingRows, NO_COLUMNS.to_owned());
    } else {
        progress.mark_for_backfill(event.table, "its changes were skipped while it had no columns");
    }
    lacks_columns
}

fn lacks_columns(event: Event<'_>) -> bool {
    if event.record.has_key() {
        return false;
    }

    let row_type = event.change.row_schema().map(|row| row.schema_type());
    matches!(row_type, Some(SchemaType::Struct(fields)) if fields.is_empty())
}

/// Returns whether a definition event has the current columns of a table that exists.
fn states_columns(event: Event<'_>, is_absent: bool) -> bool {
    let is_announcement = event.record.stamp().is_some_and(|stamp| stamp.is_announcement());
    if is_announcement || CascadeEvent::is_in(event.record) {
        return false;
    }

    match ShapeEvent::of(event.record) {
        Ok(Some(subject)) => matches!(subject, ShapeEvent::Stated { .. }),
        Ok(None) => !is_absent,
        Err(_) => false,
    }
}
