//! Turns the result of a verification into the marks of its table. It requests no copy, because the user may want to
//! inspect the differences first.

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_api::tables::{Difference, MarkCause};
use connect_copy::memo_keys::WANTED_CHECK_PREFIX;
use connect_rest_model::VerifiedTable;
use connect_storage::offset_store::{ConnectorOffsets, OffsetError, OffsetStore};
use connect_storage::table_notes::{self, Note, NoteKey, Notes};

use crate::runtime::table_store::mark_cause;
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::copies::CopyContext;

/// The ID of each table for which a source [wants a check](WANTED_CHECK_PREFIX).
pub(in crate::service) type WantedChecks = BTreeMap<String, String>;

impl CopyContext {
    pub(in crate::service::copies) fn wanted_checks(&self, source: &str) -> WantedChecks {
        wanted_checks(table_notes::cached_memos_with_prefix(&*self.stores.offsets, source, WANTED_CHECK_PREFIX))
    }

    pub(super) fn wanted_check(&self, source: &str, table: &str) -> Option<String> {
        let memo = table_notes::cached_memo(&*self.stores.offsets, source, &format!("{WANTED_CHECK_PREFIX}{table}"));

        memo.map(|memo| memo.text)
    }
}

fn wanted_checks(memos: Notes) -> WantedChecks {
    let table = |key: NoteKey| key.table.strip_prefix(WANTED_CHECK_PREFIX).map(str::to_owned);

    memos.into_iter().filter_map(|(key, memo)| Some((table(key)?, memo.text))).collect()
}

/// Marks a table of the sink. An existing mark stays as it is, because it may name the cause.
pub(super) async fn add(
    store: &Arc<dyn OffsetStore>,
    sink: &str,
    table: &VerifiedTable,
    faults: &[Difference],
) -> Result<(), OffsetError> {
    let Some(target) = table.target.as_ref() else { return Ok(()) };
    let existing = table_notes::marks(&**store, sink).await?;
    let offsets = ConnectorOffsets::new(store.clone(), sink);

    for fault in faults {
        let key = NoteKey { table: target.clone(), difference: Some(fault.name().to_owned()) };
        if existing.contains_key(&key) {
            continue;
        }

        offsets.notes().queue(key, Some(new_mark(sink, *fault, wall_clock_ms())));
    }

    offsets.flush_notes().await
}

fn new_mark(sink: &str, fault: Difference, time_ms: i64) -> Note {
    let kind = fault.name().replace('_', " ");
    let message = format!(
        "a verification found {kind}. Repair it on the copy's page, or run: connect-node verify {sink} --repair"
    );

    Note::mark(MarkCause::Verification, message, time_ms)
}

pub(in crate::service) fn is_from_verification(mark: &Note) -> bool {
    mark_cause(mark) == MarkCause::Verification
}

/// Returns whether the sink itself has marked extra rows. They may belong to another writer, or precede the copy.
pub(super) fn may_have_foreign_rows(store: &dyn OffsetStore, sink: &str, target: &str) -> bool {
    let key = NoteKey { table: target.to_owned(), difference: Some(Difference::ExtraRows.name().to_owned()) };

    table_notes::cached_marks(store, sink).get(&key).is_some_and(|mark| !is_from_verification(mark))
}

/// Removes the marks that the result disproves, among those that the table had before it was read. A renewed mark
/// looks the same as before, so the marks stay if the connector now wants another check than `check_id`.
pub(super) async fn remove_disproved(
    store: &Arc<dyn OffsetStore>,
    connector: &str,
    mut earlier: Notes,
    check_id: Option<&str>,
    table: &VerifiedTable,
    faults: &[Difference],
) -> Result<(), OffsetError> {
    earlier.retain(|key, mark| is_disproved(key, mark, table, faults));
    if earlier.is_empty() || wants_new_check(&**store, connector, table, check_id).await? {
        return Ok(());
    }

    remove_unchanged(&**store, connector, &mut earlier).await?;

    // The store has no conditional write, so the removal may have overtaken a renewal.
    if wants_new_check(&**store, connector, table, check_id).await? {
        let offsets = ConnectorOffsets::new(store.clone(), connector);

        earlier.into_iter().for_each(|(key, mark)| offsets.notes().queue(key, Some(mark)));
        offsets.flush_notes().await?;
    }
    Ok(())
}

/// Returns the column whose exclusion has caused a source's mark. Such a mark has the name `TABLE.COLUMN`.
pub(super) fn excluded_column<'a>(key: &'a NoteKey, table: &str) -> Option<&'a str> {
    let column = key.table.strip_prefix(table)?.strip_prefix('.')?;

    (key.difference.as_deref() == Some(Difference::WrongValues.name())).then_some(column)
}

/// Removes the marks that have not changed since they were read.
pub(super) async fn remove_unchanged(
    store: &dyn OffsetStore,
    connector: &str,
    marks: &mut Notes,
) -> Result<(), OffsetError> {
    let current = table_notes::marks(store, connector).await?;
    marks.retain(|key, mark| current.get(key).is_some_and(|current| is_same_mark(current, mark)));

    table_notes::remove_marks(store, connector, marks).await?;
    Ok(())
}

/// A mark is still the same after a 0.5.0 worker has written it again without its cause.
fn is_same_mark(one: &Note, other: &Note) -> bool {
    one.text == other.text && one.time_ms == other.time_ms && mark_cause(one) == mark_cause(other)
}

async fn wants_new_check(
    store: &dyn OffsetStore,
    connector: &str,
    table: &VerifiedTable,
    known_id: Option<&str>,
) -> Result<bool, OffsetError> {
    let wanted = wanted_checks(table_notes::memos_with_prefix(store, connector, WANTED_CHECK_PREFIX).await?);

    Ok(wanted.get(&table.name).is_some_and(|id| Some(id.as_str()) != known_id))
}

/// A table with intended differences never becomes equal, so a verification's own mark ends with its fault.
fn is_disproved(key: &NoteKey, mark: &Note, table: &VerifiedTable, faults: &[Difference]) -> bool {
    let is_complete = table.reason.is_none() && !table.partial;
    let is_found = faults.iter().any(|fault| key.difference.as_deref() == Some(fault.name()));

    table.outcome == VerifiedTable::EQUAL || (is_complete && !is_found && is_from_verification(mark))
}

#[cfg(test)]
mod tests {
    use connect_storage::offset_file::FileOffsetStore;

    use super::*;

    #[tokio::test]
    async fn equal_table_keeps_its_mark_if_the_source_wants_a_new_check() {
        let directory = tempfile::tempdir().unwrap();
        let store: Arc<dyn OffsetStore> = Arc::new(FileOffsetStore::open(&directory.path().join("offsets")).unwrap());
        let offsets = ConnectorOffsets::new(store.clone(), "source");

        let mark = NoteKey { table: "child".into(), difference: Some(Difference::ExtraRows.name().into()) };
        let check = NoteKey { table: format!("{WANTED_CHECK_PREFIX}child"), difference: None };

        offsets.notes().queue(mark, Some(Note::mark(MarkCause::Other, "a cascade", 1)));
        offsets.notes().queue(check, Some(Note::new("new", 1)));
        offsets.flush_notes().await.unwrap();

        let marks = || table_notes::cached_marks(&*store, "source");
        let table = VerifiedTable { name: "child".into(), outcome: VerifiedTable::EQUAL.into(), ..Default::default() };

        for (check_id, remaining) in [(None, 1), (Some("old"), 1), (Some("new"), 0)] {
            remove_disproved(&store, "source", marks(), check_id, &table, &[]).await.unwrap();

            assert_eq!(marks().len(), remaining, "{check_id:?}");
        }
    }

    #[tokio::test]
    async fn cause_decides_whether_a_mark_is_the_sinks_own() {
        let directory = tempfile::tempdir().unwrap();
        let store: Arc<dyn OffsetStore> = Arc::new(FileOffsetStore::open(&directory.path().join("offsets")).unwrap());
        let offsets = ConnectorOffsets::new(store.clone(), "sink");

        let key = NoteKey { table: "orders".into(), difference: Some(Difference::ExtraRows.name().into()) };
        let table = VerifiedTable { outcome: "differs".into(), ..Default::default() };
        let legacy_message = "a verification found extra rows. Run `connect-node verify sink --repair`";

        for (mark, is_sinks_own) in [
            (new_mark("sink", Difference::ExtraRows, 1), false),
            (Note::mark(MarkCause::Verification, "reworded", 1), false),
            (Note::mark(MarkCause::EarlierRows, legacy_message, 1), true),
            (Note::mark(MarkCause::Other, legacy_message, 1), true),
            (Note::new(legacy_message, 1), false),
            (Note::new("it has rows from another source than the database shop", 1), true),
        ] {
            offsets.notes().queue(key.clone(), Some(mark.clone()));
            offsets.flush_notes().await.unwrap();

            assert_eq!(may_have_foreign_rows(&*store, "sink", "orders"), is_sinks_own, "{mark:?}");
            assert_eq!(is_disproved(&key, &mark, &table, &[Difference::WrongValues]), !is_sinks_own, "{mark:?}");
        }
    }

    #[test]
    fn mark_is_the_same_after_0_5_0_has_dropped_its_cause() {
        let mark = new_mark("sink", Difference::MissingRows, 1);

        assert!(is_same_mark(&mark, &Note { cause: None, ..mark.clone() }));
        assert!(!is_same_mark(&mark, &Note::mark(MarkCause::Other, &*mark.text, 1)));
    }
}
