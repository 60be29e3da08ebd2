//! Keeps track of what consumers have received of each table, and marks a table if a copy that applies all of its
//! events would still differ from it.
//!
//! The server sends no events for schema changes, so the ledger combines two sources: the rows that the task sends, and
//! periodic [catalog checks](catalog_check). What it knows is stored in one [memo] per table, so it also notices
//! changes that were made while the task was stopped. In doubt, it marks the table.

mod catalog_check;
mod compare;
mod departures;
mod entry;
#[cfg(test)]
pub(super) mod fixture;
mod inventory;
mod large_rows;
mod layout;
mod memo;
mod partitions;
mod samples;
mod shape;
mod stated_partitions;
mod statements;
mod stored_lifecycle;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use connect_api::tables::Difference::{self, ExtraRows, MissingRows, WrongValues};
use connect_api::tables::{MarkCause, TableReporter, TableState, TableStatus};
use connect_api::{Condition, HealthReporter};
use connect_capture::{FastMap, OversizedEvents};
use connect_copy::backfill::{Phase, Progress};
use connect_copy::memo_keys::is_postgres_ledger_entry;
use parking_lot::Mutex;

pub(super) use self::catalog_check::{CatalogCheck, filled_parts};
use self::departures::Journal;
use self::entry::{RepairOptions, RowFault, TableEntry};
use self::layout::Layout;
pub(super) use self::layout::StreamPosition;
use self::memo::Memo;
pub(super) use self::shape::{Shape, initial_values, load_shapes};
use self::stated_partitions::StatedPartitions;
pub(super) use self::statements::Statement;
use super::incremental::MvccSnapshot;
use super::offset::Offset;
use super::plan::SnapshotMode;
use super::reselect::{self, POST_PROCESSORS};
use super::settings::ConnectorSettings;
use crate::Relation;
use crate::records::{RecordFactory, RowChange, SET_FULL_IDENTITY, TableRecordBuilder};
use crate::stream::{Event, Lsn};

/// How long a lock may delay a change of the schema before the health says so.
const LOCK_TOLERANCE: Duration = Duration::from_secs(30);

/// The ledger of one task. Only that task uses it, so the lock is never contended.
#[derive(Default)]
pub(super) struct TableLedger {
    health: HealthReporter,
    /// The settings that would keep the converter from replacing NULL with a default, if it does that.
    null_remedy: Option<String>,
    pub oversized: OversizedEvents,
    options: Arc<RepairOptions>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    tables: FastMap<String, TableEntry>,
    /// Whether a table without a memo is known to be new.
    has_history: bool,
    /// Whether an earlier task has stored memos that are gone.
    has_lost_memos: bool,
    /// The current transaction, with the position and the time of its commit.
    transaction: u32,
    position: Lsn,
    committed_at: i64,
    /// The table that the server has just described. If a change to another table follows, it is a partition of that.
    described: Option<Arc<Relation>>,
    /// The commit time of the last change to each table that has changed in this batch.
    last_changes: FastMap<String, i64>,
    has_reported_placeholder: bool,
    /// Since when each catalog check has found an altered table locked.
    locked_since: Option<Instant>,
    journal: Journal,
    partitions: StatedPartitions,
}

impl State {
    /// Remembers the time of a change, and returns its transaction.
    fn note_change(&mut self, name: &str) -> u32 {
        match self.last_changes.get_mut(name) {
            Some(time) => *time = self.committed_at,
            None => _ = self.last_changes.insert(name.to_owned(), self.committed_at),
        }
        self.transaction
    }
}

/// A snapshot that is about to read its first row.
pub(super) struct SnapshotStart<'a> {
    pub shapes: &'a [Shape],
    pub filled_parts: &'a HashSet<u32>,
    /// The custom queries, by table.
    pub queries: &'a HashMap<String, String>,
    /// The position of the snapshot.
    pub lsn: Lsn,
    /// Where streaming starts afterwards.
    pub stream_from: Lsn,
    /// Set if the stream continues from an earlier position, and so has the deletes since an earlier attempt.
    pub overlap: Option<MvccSnapshot>,
    /// Whether an offset shows that rows have been sent before.
    pub has_offset: bool,
}

/// A backfill that is about to emit the first row of a table.
pub(super) struct BackfillStart<'a> {
    pub records: &'a TableRecordBuilder,
    /// Whether it reads all rows.
    pub is_complete: bool,
    pub has_markers: bool,
    /// The snapshot in which a table without a key is read.
    pub snapshot: Option<&'a MvccSnapshot>,
}

impl TableLedger {
    pub fn new(health: HealthReporter, settings: &ConnectorSettings, memos: &BTreeMap<String, String>) -> TableLedger {
        let options = Arc::new(RepairOptions {
            connector: settings.name.clone(),
            has_markers: settings.has_copy_markers,
            is_automatic: settings.snapshot.is_automatic,
            has_positions: settings.provides_positions,
            is_for_copy: settings.provides_definitions,
            states_shapes: settings.provides_shapes,
            sinks_empty_partitions: settings.sinks_empty_partitions,
        });
        let mut state = State { partitions: StatedPartitions::restore(memos), ..State::default() };

        for (name, json) in memos.iter().filter(|(key, _)| is_postgres_ledger_entry(key)) {
            let lost = |_| Memo { is_lost: true, has_rows: true, ..Memo::default() };
            let mut memo: Memo = serde_json::from_str(json).unwrap_or_else(lost);

            if !settings.provides_shapes {
                memo.layout = None;
                memo.departures.clear();
            } else if memo.layout.is_none() {
                memo.layout = memo.shape.as_ref().map(Layout::of);
            }

            state.has_history |= memo.shape.is_some();
            state.tables.insert(name.clone(), TableEntry::new(name, health.tables(), options.clone(), memo));
        }

        state.repeat_departures();
        TableLedger {
            oversized: OversizedEvents::new(memos, health.tables()),
            health,
            null_remedy: settings.null_remedy.clone(),
            options,
            state: Mutex::new(state),
        }
    }

    /// Finds out whether the memos are lost. Debezium and release 0.3 stored none, but neither had the settings of a
    /// copy with its own publication, whose snapshot stores them before any offset.
    pub fn check_memos(&self, settings: &ConnectorSettings, stored: Option<&Offset>) {
        let had_memos = settings.publication.is_dedicated()
            && settings.rules.mode != SnapshotMode::Never
            && stored.is_some_and(|offset| offset.lineage.is_some());

        let mut state = self.state.lock();
        let has_memos = state.has_history || state.tables.values().any(|table| table.memo.lost_shape.is_some());
        state.has_lost_memos = had_memos && !has_memos;
    }

    /// Makes a table due for the automatic copy that its mark announces. A crash may have lost the memo that said so,
    /// and a new catalog check does not find a difference that later changes have repaired.
    pub fn restore_needed_copies(&self, settings: &ConnectorSettings, marks: &[(String, Difference, MarkCause)]) {
        for (name, difference, cause) in marks {
            // Any other mark may outlast the copy, which every restart would then repeat.
            let is_removed_by_copy = *difference != ExtraRows && !settings.snapshot.queries.contains_key(name);

            if is_removed_by_copy && *cause == MarkCause::BackfillScheduled {
                self.with_table(name, |table| table.memo.lifecycle.reschedule());
            }
        }
    }

    /// Makes every table due for a definition event.
    pub fn repeat_definitions(&self) {
        let mut state = self.state.lock();
        state.repeat_departures();

        for table in state.tables.values_mut() {
            table.is_defined = false;
        }
    }

    pub fn reporter(&self) -> TableReporter {
        self.health.tables()
    }

    fn report_locked_table(&self, table: Option<&str>) {
        const KEY: &str = "locked table";

        let since = &mut self.state.lock().locked_since;
        let Some(table) = table.filter(|_| self.states_shapes()) else {
            *since = None;
            return self.health.clear(KEY);
        };

        if since.get_or_insert_with(Instant::now).elapsed() >= LOCK_TOLERANCE {
            let message =
                format!("{table} was altered, and its copy cannot follow until another session releases its lock");
            self.health.set(KEY, Condition::warning(message));
        }
    }

    pub fn table_oids(&self) -> Vec<u32> {
        self.state.lock().tables.values().filter_map(|table| Some(table.memo.shape.as_ref()?.oid)).collect()
    }

    pub fn table_names(&self) -> Vec<String> {
        self.state.lock().tables.keys().cloned().collect()
    }

    pub fn health(&self) -> &HealthReporter {
        &self.health
    }

    /// Returns whether a table of this name has been captured.
    pub fn has_captured(&self, name: &str) -> bool {
        self.state.lock().tables.get(name).is_some_and(|table| table.needs_memo() || table.was_vacated)
    }

    /// Marks the columns that the last run of the task has sent, and that are now excluded.
    pub fn mark_excluded_columns(&self, records: &RecordFactory) {
        for table in self.state.lock().tables.values() {
            table.mark_excluded_columns(records);
        }
    }

    fn with_table<T>(&self, name: &str, action: impl FnOnce(&mut TableEntry) -> T) -> T {
        self.with_table_in(&mut self.state.lock(), name, action)
    }

    fn with_table_in<T>(&self, state: &mut State, name: &str, action: impl FnOnce(&mut TableEntry) -> T) -> T {
        let position = state.position;

        let table = match state.tables.get_mut(name) {
            Some(table) => table,
            None => self.entry(state, name),
        };
        table.position = position;
        action(table)
    }

    fn entry<'a>(&self, state: &'a mut State, name: &str) -> &'a mut TableEntry {
        let new = || TableEntry::new(name, self.health.tables(), self.options.clone(), Memo::default());

        let table = state.tables.entry(name.to_owned()).or_insert_with(new);
        table.position = state.position;
        table
    }

    /// Replaces the status of all tables, except for those whose existing rows are being read.
    pub fn set_statuses(&self, mut statuses: HashMap<String, TableStatus>, copied_tables: &HashSet<String>) {
        for name in statuses.keys() {
            self.with_table(name, |_| ());
        }

        for table in self.state.lock().tables.values_mut() {
            table.snapshot_status.take_if(|_| !copied_tables.contains(&table.name));

            let status = statuses.remove(&table.name);
            *table.has_changed.get_mut() |= table.status != status;
            table.status = status;
            table.report_status();
        }
    }

    /// Sets or ends the status that a snapshot gives a table.
    pub fn set_snapshot_status(&self, name: &str, status: Option<TableStatus>) {
        self.with_table(name, |table| {
            table.snapshot_status = status;
            table.report_status();
        });
    }

    /// Returns the position of an earlier attempt at this snapshot. It returns `None` if a table has been altered
    /// since, because the changes from before that would overwrite newer values.
    pub fn earlier_snapshot(&self, shapes: &[Shape]) -> Option<Lsn> {
        let state = self.state.lock();
        let position = |shape: &Shape| {
            let memo = &state.tables.get(&shape.table_name())?.memo;
            memo.snapshot_lsn.filter(|_| memo.shape.as_ref() == Some(shape))
        };

        let first = position(shapes.first()?)?;
        shapes.iter().all(|shape| position(shape) == Some(first)).then_some(Lsn(first))
    }

    pub fn begin_snapshot(&self, start: &SnapshotStart<'_>) {
        let is_past_unknown = start.has_offset && !self.state.lock().has_history;
        self.state.lock().has_history = true;

        for shape in start.shapes {
            let name = shape.table_name();

            self.with_table(&name, |table| {
                let gets_deletes = start.overlap.is_some() && table.memo.shape.as_ref() == Some(shape);
                if (table.memo.has_rows || is_past_unknown) && !gets_deletes {
                    table.mark(ExtraRows, "it was read again, and the rows deleted in the meantime got no events");
                } else if table.memo.has_rows && shape.key.is_empty() {
                    table.mark(ExtraRows, "it has no primary key, and a repeated snapshot has sent its rows again");
                }

                table.overlap = start.overlap.clone();
                table.memo.snapshot_lsn = Some(start.stream_from.0);
                table.memo.changed_at = start.lsn.0;

                let is_complete = !start.queries.contains_key(&name);
                let covered_from = Some(start.stream_from).filter(|from| is_complete && *from < start.lsn);
                table.memo.covered_commits = covered_from.map(|from| from.0..start.lsn.0);

                table.memo.rules.take_if(|_| is_complete);
                table.begin_copy(is_complete);
                table.is_defined = true;
                table.memo.layout = self.states_shapes().then(|| Layout::of(shape));
                table.memo.departures.retain(|departure| departure.oid != shape.oid);
                table.adopt(shape, start.filled_parts);

                // A custom query also reads the partitions that are not published yet.
                if !is_complete && shape.is_split {
                    table.memo.filled_parts.extend(shape.parts.keys().filter(|oid| start.filled_parts.contains(oid)));
                    table.save();
                }
            });
        }
        self.state.lock().repeat_departures();
    }

    /// Records that an incremental snapshot starts to read a table, or only some of its rows.
    pub fn begin_copy(&self, name: &str, is_complete: bool) {
        self.with_table(name, |table| {
            table.begin_copy(is_complete);
            table.save();
        });
    }

    /// Removes the marks that a snapshot of the table has repaired.
    pub fn end_copy(&self, name: &str) {
        self.with_table(name, TableEntry::end_copy);
    }

    /// Returns whether the table has a mark that a backfill would repair.
    pub fn needs_copy(&self, name: &str) -> bool {
        self.with_table(name, |table| table.memo.lifecycle.needs_backfill())
    }

    /// See [`connect_copy::backfill::Lifecycle::phase`].
    pub fn phase(&self, name: &str, progress: Progress, is_automatic: bool, is_paused: bool) -> Phase {
        self.with_table(name, |table| table.memo.lifecycle.phase(progress, is_automatic, is_paused))
    }

    pub fn begin_backfill(&self, start: &BackfillStart<'_>) {
        self.with_table(start.records.name(), |table| table.begin_backfill(start));
    }

    /// Records that the rows of these parts are being read, so that any later change to the table affects its copies.
    pub fn expect_rows(&self, name: &str, parts: &[u32]) {
        self.with_table(name, |table| {
            if table.memo.shape.as_ref().is_some_and(Shape::is_partitioned) {
                table.memo.filled_parts.extend(parts);
            }

            table.memo.has_rows |= !parts.is_empty();
            table.memo.first_row = None;
            table.save();
        });
    }

    /// Removes the marks that a committed backfill has repaired.
    pub fn end_backfill(&self, name: &str, is_queued_again: bool) {
        let state = if is_queued_again { TableState::Pending } else { TableState::Streaming };

        self.with_table(name, |table| {
            table.end_copy();

            if let Some(status) = table.snapshot_status.as_mut().or(table.status.as_mut()) {
                status.state = state;
            }
            table.report_status();
        });
    }

    /// Marks all tables, because the stream does not continue where it ended.
    pub fn on_gap(&self, resumed_at: Lsn) {
        for table in self.state.lock().tables.values_mut().filter(|table| table.memo.shape.is_some()) {
            let cause = "the stream could not continue at its offset, so inserts, updates and deletes may be missing";

            table.mark(MissingRows, cause);
            if table.memo.has_rows {
                table.mark(ExtraRows, cause);
            }
            (table.memo.changed_at, table.memo.covered_commits) = (resumed_at.0, None);
            table.save();
        }
    }

    pub fn mark(&self, name: &str, difference: Difference, cause: &str) {
        self.with_table(name, |table| {
            table.mark(difference, cause);
            table.save();
        });
    }

    pub fn set_initial_values(&self, name: &str, values: HashMap<String, String>) {
        self.with_table(name, |table| table.initial_values = values);
    }

    /// Follows the stream. Call this for every event, before [`TableLedger::on_change`].
    pub fn observe(&self, event: &Event) {
        let mut state = self.state.lock();
        let described = state.described.take();

        match event {
            Event::Begin { transaction, commit, committed_at } => {
                (state.transaction, state.position, state.committed_at) = (*transaction, *commit, *committed_at);
            }
            Event::Relation(relation) => state.described = Some(relation.clone()),
            Event::Insert { relation, .. } | Event::Update { relation, .. } | Event::Delete { relation, .. } => {
                let Some(partition) = described.filter(|described| described.id != relation.id) else { return };

                // This may be the first change after a rename.
                let name = format!("{}.{}", relation.schema, relation.name);
                let name = self.states_shapes().then(|| state.name_of(relation.id, &name)).flatten().unwrap_or(name);

                let Some(table) = state.tables.get_mut(&name) else { return };

                table.partial_identities.observe(&partition);
                if table.memo.filled_parts.insert(partition.id) {
                    table.save();
                }
            }
            _ => {}
        }
    }

    /// Returns whether a repeated snapshot has made a change redundant. That ends with the first change that may remove
    /// a row, because later changes may bring the row back.
    pub fn is_covered_by_snapshot(&self, records: &TableRecordBuilder, change: RowChange<'_>) -> bool {
        self.with_table(records.name(), |table| {
            let is_covered = table.memo.covered_commits.as_ref().is_some_and(|lsns| lsns.contains(&table.position.0))
                && table.memo.shape.as_ref().is_some_and(|shape| shape.oid == records.relation().id);
            if !is_covered {
                return false;
            }

            let keeps_row = match change {
                // Connectors without positions keep skipping such an update, so that their output does not change.
                RowChange::Update { old, new }
                    if self.options.has_positions && table.may_leave_old_key(records, old, new) =>
                {
                    false
                }
                RowChange::Update { old: Some(old), new } => {
                    records.key_positions().iter().all(|position| old.get(*position) == new.get(*position))
                }
                RowChange::Read(_) | RowChange::Insert(_) | RowChange::Update { .. } => true,
                RowChange::Delete(_) | RowChange::Truncate => false,
            };
            if !keeps_row {
                table.memo.covered_commits = None;
                table.save();
            }
            keeps_row
        })
    }

    /// Handles a change or a row of a snapshot that is sent to consumers.
    pub fn on_change(&self, records: &TableRecordBuilder, change: RowChange<'_>) {
        let is_streamed = !matches!(change, RowChange::Read(_));
        let state = &mut *self.state.lock();
        let transaction = is_streamed.then(|| state.note_change(records.name()));

        self.with_table_in(state, records.name(), |table| {
            if !self.options.is_automatic {
                table.samples.apply(records, change, transaction.unwrap_or_default());
            }

            if records.key_positions().is_empty()
                && table.overlap.as_ref().zip(transaction).is_some_and(|(snapshot, id)| snapshot.is_visible(id))
            {
                let cause = "it has no key, and a change was sent that its snapshot already contained";
                table.mark_fault(RowFault::Duplicate, ExtraRows, || cause.to_owned());
            }

            table.check_skipped_rows(records, change);

            match change {
                RowChange::Truncate => table.on_truncate(),
                RowChange::Delete(old) if records.has_full_old_keys() => table.check_old_key(records, Some(old), old),
                RowChange::Delete(_) => table.mark_fault(RowFault::PartialKey, ExtraRows, || {
                    format!("a delete event lacked its key. {SET_FULL_IDENTITY}")
                }),
                RowChange::Read(row) | RowChange::Insert(row) | RowChange::Update { new: row, .. } => {
                    table.on_row(records, transaction);

                    if let RowChange::Update { old, new } = change {
                        table.check_key_change(records, old, new);
                        table.check_old_key(records, old, new);
                    }

                    if let Some(column) = records.lossy_column(row) {
                        table.mark_fault(RowFault::LostValue, WrongValues, || {
                            format!(
                                "the column {column} has a value that events cannot hold, such as a numeric NaN or an \
                                 array with several dimensions or explicit bounds. Change that value"
                            )
                        });
                    }

                    if let Some(remedy) = &self.null_remedy
                        && let Some(column) = records.null_with_default(row)
                    {
                        table.mark_fault(RowFault::ReplacedNull, WrongValues, || {
                            format!("the converter replaced NULL in the column {column} with its default. Set {remedy}")
                        });
                    }
                }
            }
        });
    }

    /// Reports the times of the changes since the last call.
    pub fn report_changes(&self) {
        for (name, micros) in self.state.lock().last_changes.drain() {
            self.health.tables().record_change(&name, UNIX_EPOCH + Duration::from_micros(micros.unsigned_abs()));
        }
    }

    /// See [`Shape::generated_columns`].
    pub fn generated_columns(&self, name: &str) -> Vec<String> {
        self.with_table(name, |table| {
            table.memo.shape.as_ref().map(|shape| shape.generated_columns.clone()).unwrap_or_default()
        })
    }

    pub fn on_definition(&self, records: &TableRecordBuilder) {
        self.with_table(records.name(), |table| table.on_definition(records));
    }

    pub fn on_skipped_truncate(&self, name: &str) {
        self.with_table(name, |table| {
            if table.memo.has_rows {
                let cause = "it was truncated, but skipped.operations drops that event, so no rows were deleted. Set \
                             skipped.operations=none";
                table.mark(ExtraRows, cause);
            }

            (table.memo.was_truncated, table.samples) = (true, Default::default());
            table.save();
        });
    }

    /// Handles an update that omits large values. That is harmless if the sink keeps the values that it has, which it
    /// cannot do for a row that may be new to it, or without a placeholder.
    pub fn on_omitted_values(&self, records: &TableRecordBuilder, positions: &[usize], may_be_new: bool) {
        let name = records.name();

        for (column, has_placeholder) in positions.iter().filter_map(|position| records.placeholder_of(*position)) {
            if may_be_new || !has_placeholder {
                let cause = || format!("an update lost the large value of the column {column}. {}", reselect::REMEDY);
                self.with_table(name, |table| table.mark_fault(RowFault::OmittedValue, WrongValues, cause));
            } else if !std::mem::replace(&mut self.state.lock().has_reported_placeholder, true) {
                let message = format!(
                    "updates of {name} have a placeholder for unchanged large values of the column {column}, which \
                     sinks other than the JDBC sink store. {}",
                    reselect::REMEDY
                );
                tracing::warn!("{message}");
                self.health.set("placeholder", Condition::info(message).with_setting(POST_PROCESSORS));
            }
        }
    }
}
