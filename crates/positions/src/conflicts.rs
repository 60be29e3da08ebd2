//! Resolves the records that a unique index of the target has rejected.
//!
//! Such a record gives its row a value that another row still has. Waiting would never end if the event that frees the
//! value comes later, so the record is set aside.

use connect_change_events::{ChangeEvent, Entry, Operation};

/// Returns whether a later change replaces or removes the row that `old` writes.
pub(crate) fn supersedes(later: &Entry<'_>, old: &Entry<'_>) -> bool {
    let has_same_key = later.has_same_key(old);
    if !has_same_key && later.has_key() {
        return false;
    }

    let Ok(Some(ChangeEvent { table, after: Some(_), .. })) = old.event() else { return false };
    let Ok(Some(event)) = later.event() else { return false };

    event.table == table && (has_same_key || event.operation == Operation::Truncate)
}
