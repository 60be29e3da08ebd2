//! Tracks one table, and marks it when its events cannot keep a copy equal.

use std::cell::Cell;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect_api::tables::Difference::{self, ExtraRows, MissingRows, WrongValues};
use connect_api::tables::{MEMO_BYTES_MAX, MarkCause, TableReporter, TableState, TableStatus};
use connect_copy::backfill::{Coverage, DIFFERENCES};

use super::BackfillStart;
use super::layout::{Layout, StreamPosition};
use super::memo::{FirstRow, Memo};
use super::partitions::PartialIdentities;
use super::samples::Samples;
use super::shape::Shape;
use crate::connector::incremental::{MvccSnapshot, is_before};
use crate::records::{RecordFactory, SET_FULL_IDENTITY, TableRecordBuilder};
use crate::stream::Lsn;
use crate::{Datum, Relation, ReplicaIdentity};

/// How often a recurring fault renews its mark, which a user may have dismissed.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);

/// The settings that determine how a mark is repaired.
#[derive(Default)]
pub(super) struct RepairOptions {
    pub connector: String,
    /// Whether copies have the markers with which a sink removes stale rows.
    pub has_markers: bool,
    pub is_automatic: bool,
    /// Whether the connector is known to feed a copy.
    pub is_for_copy: bool,
    /// Enables the marks that came with positions, so that connectors without them keep their health.
    pub has_positions: bool,
    pub states_shapes: bool,
    pub sinks_empty_partitions: bool,
}

pub(super) struct TableEntry {
    pub name: String,
    reporter: TableReporter,
    options: Arc<RepairOptions>,
    pub memo: Memo,
    pub samples: Samples,
    /// The status that the last check of the publication found.
    pub status: Option<TableStatus>,
    /// The status during a snapshot, which takes precedence.
    pub snapshot_status: Option<TableStatus>,
    /// The position of the stream.
    pub position: Lsn,
    /// See [`initial_values`](super::initial_values).
    pub initial_values: HashMap<String, String>,
    /// The transactions whose changes the last snapshot contains, if the stream has some of them too.
    pub overlap: Option<MvccSnapshot>,
    /// Whether this run of the task has sent the columns of the memo's shape. It is not stored, because the memo could
    /// become durable before the event.
    pub is_defined: bool,
    /// The hash that the last [inventory](super::inventory) had for it.
    pub structure_hash: Option<i64>,
    /// Where this run has first stated the rename in its layout.
    pub rename_stated_at: Option<StreamPosition>,
    /// Whether a captured table has left this name.
    pub was_vacated: bool,
    pub partial_identities: PartialIdentities,
    /// Whether its memo, its status or its structure hash has changed since the last full catalog check began.
    pub has_changed: Cell<bool>,
    /// The definition with which the last row was sent.
    relation: Option<Arc<Relation>>,
    /// When each fault of single rows was last reported, since the task started or the table was repaired.
    row_faults: HashMap<RowFault, Instant>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum RowFault {
    ReplacedNull,
    LostValue,
    OmittedValue,
    PartialKey,
    NullKey,
    DeferredKey,
    Duplicate,
    PartialRow,
    LargeRow,
}

impl RowFault {
    /// Returns whether the fault returns during or after a copy, unless a user removes its cause.
    fn is_lasting(self) -> bool {
        matches!(
            self,
            RowFault::ReplacedNull
                | RowFault::LostValue
                | RowFault::PartialKey
                | RowFault::NullKey
                | RowFault::PartialRow
                | RowFault::LargeRow
        )
    }
}

impl TableEntry {
    pub fn new(name: &str, reporter: TableReporter, options: Arc<RepairOptions>, memo: Memo) -> TableEntry {
        TableEntry {
            name: name.to_owned(),
            reporter,
            options,
            memo,
            samples: Samples::default(),
            status: None,
            snapshot_status: None,
            position: Lsn::default(),
            initial_values: HashMap::new(),
            overlap: None,
            is_defined: false,
            structure_hash: None,
            rename_stated_at: None,
            was_vacated: false,
            partial_identities: PartialIdentities::default(),
            has_changed: Cell::new(false),
            relation: None,
            row_faults: HashMap::new(),
        }
    }

    /// Removes the table and its marks from this name, and returns its memo. The caller saves the entry.
    pub fn vacate(&mut self) -> Memo {
        let mut memo = std::mem::take(&mut self.memo);
        memo.lifecycle.keep_marks();

        let rest = Memo { departures: std::mem::take(&mut memo.departures), ..Memo::default() };
        *self = TableEntry {
            status: self.status.take(),
            initial_values: std::mem::take(&mut self.initial_values),
            position: self.position,
            was_vacated: true,
            ..TableEntry::new(&self.name, self.reporter.clone(), self.options.clone(), rest)
        };

        self.unmark();
        self.report_status();
        memo
    }

    pub fn needs_memo(&self) -> bool {
        self.memo.shape.is_some()
            || self.memo.has_rows
            || self.memo.layout.is_some()
            || !self.memo.departures.is_empty()
    }

    pub fn save(&self) {
        let encode = |memo: &Memo| serde_json::to_string(memo).ok().filter(|json| json.len() <= MEMO_BYTES_MAX);

        let json = encode(&self.memo).or_else(|| {
            let lost_shape = self.memo.shape.as_ref().map(Shape::fingerprint).or(self.memo.lost_shape);
            let Memo { lifecycle, rules, layout, departures, .. } = self.memo.clone();
            let rest = Memo {
                is_lost: true,
                has_rows: true,
                unread_parts: self.memo.unread_parts.clone(),
                truncated_parts: self.memo.truncated_parts.clone(),
                partial_parts: self.memo.partial_parts.clone(),
                ..Memo::default()
            };
            let summary = Memo { lost_shape, lifecycle, rules, layout, departures, ..rest };

            encode(&summary).or_else(|| {
                let without_columns = |layout| Layout { columns: vec![], last_column: 0, is_stated: false, ..layout };
                encode(&Memo { rules: None, layout: summary.layout.map(without_columns), ..summary })
            })
        });

        self.reporter.set_memo(&self.name, json.filter(|_| self.needs_memo()));
        self.has_changed.set(true);
    }

    pub fn report_status(&self) {
        let Some(mut status) = self.snapshot_status.as_ref().or(self.status.as_ref()).cloned() else {
            return self.reporter.remove(&self.name);
        };

        // The row count of a finished snapshot stays in the list.
        let streamed = self.reporter.status(&self.name).filter(|former| former.state == TableState::Streaming);
        if status.state == TableState::Streaming {
            status.progress = status.progress.or(streamed.and_then(|former| former.progress));
        }

        if !self.memo.omitted_columns.is_empty() && status.state != TableState::NotCaptured {
            let problem = format!(
                "its events omit columns of unknown types: {}. Set include.unknown.datatypes=true, or add them to \
                 column.exclude.list",
                self.memo.omitted_columns.join(", ")
            );
            status = status.with_problem(problem).with_setting("include.unknown.datatypes");
        }
        self.reporter.set(&self.name, status);
    }

    /// Marks the table. The caller saves the memo.
    pub fn mark(&mut self, difference: Difference, cause: &str) {
        tracing::warn!(table = self.name, cause, "copies of the table may differ from it");

        let is_lasting = false;
        self.set_mark(difference, cause, is_lasting);
    }

    fn set_mark(&mut self, difference: Difference, cause: &str, is_lasting: bool) {
        // Without markers, a copy removes no rows, and duplicates those that have no key.
        let is_keyless = self.memo.shape.as_ref().is_some_and(|shape| shape.key.is_empty());
        let can_copy = self.options.has_markers || !(difference == ExtraRows || is_keyless);
        if can_copy && !is_lasting {
            self.memo.lifecycle.schedule();
        }

        let command =
            format!("connect-node snapshot {} {}", shell_word(&self.options.connector), shell_word(&self.name));
        let is_gone = difference == ExtraRows && self.memo.shape.is_none() && self.memo.layout.is_none();
        let is_due = self.options.is_automatic || self.memo.lifecycle.is_required();
        let is_scheduled = is_due && can_copy && !is_lasting && !is_gone;

        let remedy = if is_gone {
            "If the table is gone for good, empty or drop its copy, and dismiss this mark".to_owned()
        } else if !can_copy && is_keyless {
            format!("Empty the copy, run `{command}`, and then dismiss this mark")
        } else if !can_copy {
            "Run `connect-node verify SINK --repair`, which removes this mark once the copy is equal".to_owned()
        } else if is_scheduled {
            format!("If the automatic copy does not remove this mark, run `{command}`")
        } else {
            format!("To repair the copy, run `{command}`")
        };
        if !self.is_unnamed() {
            let mark_cause = if is_scheduled { MarkCause::BackfillScheduled } else { MarkCause::Other };
            self.reporter.mark_with_cause(&self.name, difference, mark_cause, format!("{cause}. {remedy}"));
        }
        if let Some(layout) = &mut self.memo.layout {
            layout.has_extra_rows |= difference == ExtraRows;
        }

        self.memo.has_wrong_values |= difference == WrongValues;
        self.memo.lifecycle.on_mark(difference);
        self.memo.changed_at = self.memo.changed_at.max(self.position.0 + 1);
    }

    pub fn mark_fault(&mut self, fault: RowFault, difference: Difference, cause: impl FnOnce() -> String) {
        let age = self.row_faults.get(&fault).map(Instant::elapsed);
        if age.is_some_and(|age| age < RENEWAL_INTERVAL) {
            return;
        }

        let cause = cause();
        if age.is_none() {
            tracing::warn!(table = self.name, cause, "copies of the table may differ from it");
        }
        self.set_mark(difference, &cause, fault.is_lasting());

        self.row_faults.insert(fault, Instant::now());
        self.save();
    }

    /// Lets the next occurrence of the fault renew its mark at once.
    pub fn forget_fault(&mut self, fault: RowFault) {
        self.row_faults.remove(&fault);
    }

    /// These marks have the names of the columns, because copying the table must not remove them. A verification does
    /// once the copy has no values in the column.
    pub fn mark_excluded_columns(&self, records: &RecordFactory) {
        let Some(shape) = &self.memo.shape else { return };
        let sink_drops_columns = self.memo.layout.as_ref().is_some_and(|layout| layout.is_stated);

        for column in self.memo.sent_columns.iter().filter(|column| !self.memo.omitted_columns.contains(column)) {
            let name = format!("{}.{column}", self.name);
            let is_included = records.includes_column(shape.oid, &self.name, column);

            if is_included && self.memo.former_columns.contains(column) {
                self.reporter.unmark(&name, WrongValues);
            } else if !is_included && !sink_drops_columns && self.memo.has_rows && shape.has_column(column) {
                let message = format!(
                    "the column {column} is now excluded, but the copy and the topic keep its earlier values, also \
                     after a snapshot. Drop or clear the column in the copy, and then verify the table or dismiss \
                     this mark"
                );
                tracing::warn!(table = self.name, "{message}");
                self.reporter.mark(&name, WrongValues, message);
            }
        }
    }

    /// Removes all marks.
    pub fn unmark(&mut self) {
        DIFFERENCES.iter().for_each(|difference| self.reporter.unmark(&self.name, *difference));

        self.memo.has_wrong_values = false;
        self.memo.lifecycle.unschedule();
        self.memo.awaited_columns.clear();
        self.memo.skipped_rows.clear();
        self.row_faults.clear();
    }

    pub fn report_awaited_columns(&self) {
        match self.memo.awaited_columns.first() {
            _ if self.memo.has_wrong_values => {}
            None => self.reporter.unmark(&self.name, WrongValues),
            Some(column) => {
                let message = format!(
                    "the new column {column} has a value in earlier rows, but no event has had that column yet. Update \
                     a row, or copy the table with `connect-node snapshot`"
                );
                self.reporter.mark(&self.name, WrongValues, message);
            }
        }
    }

    /// Makes `shape` the one that later catalog checks are compared with.
    pub fn adopt(&mut self, shape: &Shape, filled_parts: &HashSet<u32>) {
        let memo = &mut self.memo;
        (memo.is_lost, memo.lost_shape, memo.first_row, memo.was_truncated) = (false, None, None, false);

        memo.former_columns.extend(memo.sent_columns.iter().filter(|name| !shape.has_column(name)).cloned());
        memo.sent_columns.extend(shape.columns.iter().map(|column| column.name.clone()));

        let is_filled = |oid: &u32| shape.is_partitioned() && filled_parts.contains(oid);
        memo.filled_parts = shape.published_parts().filter(is_filled).collect();
        memo.shape = Some(shape.clone());
        self.save();
    }

    /// Records that a snapshot starts to read the table. `is_complete` is false if it reads only some rows.
    pub fn begin_copy(&mut self, is_complete: bool) {
        self.memo.lifecycle.begin_snapshot(Coverage { has_all_rows: is_complete, has_markers: false });
        self.memo.skipped_rows.retain(|_| !is_complete);
        self.samples = Samples::default();
        self.row_faults.clear();
    }

    pub fn begin_backfill(&mut self, start: &BackfillStart<'_>) {
        self.adopt_rules(start.records);
        self.begin_copy(start.is_complete);
        self.check_new_columns(start.records, start.is_complete);
        self.overlap = start.snapshot.cloned();

        if !start.has_markers && self.memo.has_rows && start.records.key_positions().is_empty() {
            self.mark(ExtraRows, "it has no primary key, and a repeated snapshot has sent its rows again");
        }

        // This comes last, because the marks above would otherwise schedule one backfill after another. None of them
        // is for a difference that this backfill repairs.
        self.memo.lifecycle.begin(Coverage { has_all_rows: start.is_complete, has_markers: start.has_markers });
        self.save();
    }

    pub fn end_copy(&mut self) {
        let repaired = self.memo.lifecycle.commit();
        for difference in &repaired {
            self.reporter.unmark(&self.name, *difference);
        }

        if let Some(layout) = &mut self.memo.layout {
            layout.has_extra_rows &= !repaired.contains(&ExtraRows);
        }

        if repaired.contains(&WrongValues) {
            self.memo.has_wrong_values = false;
            self.memo.awaited_columns.retain(|column| !self.memo.sent_columns.contains(column));
            self.report_awaited_columns();
        }

        self.save();
    }

    /// Handles a truncation that consumers receive, after which a copy is equal again.
    pub fn on_truncate(&mut self) {
        if self.position.0 < self.memo.changed_at {
            return;
        }
        self.unmark();

        (self.memo.has_rows, self.memo.first_row, self.memo.was_truncated) = (false, None, true);
        self.memo.filled_parts.clear();
        self.relation = None;
        self.save();
    }

    /// Handles a new version of a row. `transaction` is `None` in a snapshot.
    pub fn on_row(&mut self, records: &TableRecordBuilder, transaction: Option<u32>) {
        if let (Some(first), Some(transaction)) = (&mut self.memo.first_row, transaction)
            && is_before(transaction, first.transaction)
        {
            first.transaction = transaction;
        }

        let relation = records.relation();
        if self.relation.as_ref().is_some_and(|last| Arc::ptr_eq(last, relation)) {
            return;
        }
        self.relation = Some(relation.clone());

        let before = self.memo.clone();

        // Changed rules are adopted only by a definition. Until then, a resent truncation could remove their mark.
        match self.changed_rule(records) {
            Some(cause) => self.mark(WrongValues, &cause),
            None => self.adopt_rules(records),
        }

        if let Some(column) = records.doubtful_column() {
            self.mark(
                WrongValues,
                &format!("the column {column} was hidden, because it may have been an excluded or masked one"),
            );
        }

        // A backfill has announced its columns when it began, so its earlier rows lack any new one.
        let is_repairing = self.memo.lifecycle.is_repaired_by_snapshot(WrongValues);
        self.check_new_columns(records, transaction.is_none() && is_repairing);

        if !std::mem::replace(&mut self.memo.has_rows, true) {
            self.memo.first_row = transaction.map(|transaction| FirstRow::new(relation, transaction));
        }
        self.save_changes(&before);
    }

    /// Marks the table if an update may have changed the key in a way that a copy cannot follow.
    pub fn check_key_change(&mut self, records: &TableRecordBuilder, old: Option<&[Datum]>, new: &[Datum]) {
        if self.may_leave_old_key(records, old, new) {
            let cause = || format!("an update lacked its old key, which may differ. {SET_FULL_IDENTITY}");
            self.mark_fault(RowFault::PartialKey, ExtraRows, cause);
        }

        if self.memo.shape.as_ref().is_some_and(|shape| shape.is_key_deferrable || shape.is_named_key_deferrable)
            && old.is_some_and(|old| records.changes_key(old, new))
        {
            let cause = "an update changed its deferrable key, so two rows may have shared a key for a while";
            self.mark_fault(RowFault::DeferredKey, MissingRows, || cause.to_owned());
        }
    }

    /// Returns whether an update may have changed the key, although its events delete no row.
    pub fn may_leave_old_key(&self, records: &TableRecordBuilder, old: Option<&[Datum]>, new: &[Datum]) -> bool {
        let identity = records.relation().identity;
        let is_named = self.options.has_positions && records.has_named_key();

        // Any other key may differ from the replica identity only because the catalog is newer than the update.
        if !is_named && identity != ReplicaIdentity::Index {
            return false;
        }

        let is_in_primary_key = |position: &usize| {
            let details = records.relation().columns[*position].details.as_ref();

            details.is_some_and(|details| details.primary_key_position.is_some())
        };

        // A partitioned table is described with its root's identity, but each partition logs old rows by its own.
        match old {
            Some(_) if records.has_full_old_keys() => false,
            Some(old) => records.has_null_in_key(old) || records.changes_key(old, new),
            // The partition is not FULL. With the default identity, no old row means an unchanged primary key.
            None if identity == ReplicaIdentity::Full => !records.key_positions().iter().all(is_in_primary_key),
            None => !records.has_full_old_keys(),
        }
    }

    /// A sink cannot find the row that an update or a delete replaces by a key with a NULL. Without a key, it needs the
    /// whole old row. `row` is the new row of an update.
    pub fn check_old_key(&mut self, records: &TableRecordBuilder, old: Option<&[Datum]>, row: &[Datum]) {
        if !self.options.is_for_copy {
            return;
        }

        self.check_partial_row(records, old);

        if records.has_full_old_keys() && records.has_null_in_key(old.unwrap_or(row)) {
            let cause = "a row with NULL in its key has changed. Give the table a primary key, or create the copy \
                         again. If its key has no NULL, set REPLICA IDENTITY FULL on its partitions";
            self.mark_fault(RowFault::NullKey, ExtraRows, || cause.to_owned());
        }
    }

    pub fn on_definition(&mut self, records: &TableRecordBuilder) {
        let (before, sends_all_rows) = (self.memo.clone(), false);

        self.is_defined = true;
        self.adopt_rules(records);
        self.check_new_columns(records, sends_all_rows);
        self.save_changes(&before);
    }

    /// Describes a rule for values that is not the one with which earlier rows were sent.
    fn changed_rule(&self, records: &TableRecordBuilder) -> Option<String> {
        let current = records.value_rules();

        // The releases that stored no rules had no `exact.values` either.
        let unstored = (current.is_exact && self.memo.has_rows && self.options.is_for_copy).then(Default::default);
        let earlier = self.memo.rules.as_ref().or(unstored.as_ref());
        let earlier = earlier.filter(|_| self.options.has_positions || current.is_exact)?;

        let columns = records.column_names().filter(|name| self.memo.is_lost || self.memo.sent_columns.contains(*name));
        let rule = earlier.difference(&current, columns)?;

        Some(format!("{rule} was changed after earlier rows were sent"))
    }

    fn adopt_rules(&mut self, records: &TableRecordBuilder) {
        if let Some(cause) = self.changed_rule(records).filter(|_| self.memo.has_rows) {
            self.mark(WrongValues, &cause);
        }

        if self.options.is_for_copy {
            self.memo.rules.get_or_insert_default().update(records.value_rules(), records.column_names());
        }
    }

    fn save_changes(&self, before: &Memo) {
        if self.memo.awaited_columns != before.awaited_columns {
            self.report_awaited_columns();
        }
        if self.memo != *before {
            self.save();
        }
    }

    /// A sink fills a new column with the default in its schema, so that must be what the earlier rows have.
    fn check_new_columns(&mut self, records: &TableRecordBuilder, sends_all_rows: bool) {
        let omitted = std::mem::replace(&mut self.memo.omitted_columns, records.omitted_columns().to_vec());
        let has_earlier_rows = self.memo.has_rows && !self.memo.is_lost && !sends_all_rows;

        for name in records.column_names() {
            let is_new = self.memo.sent_columns.insert(name.to_owned());
            let was_omitted = omitted.iter().any(|column| column == name);
            if !has_earlier_rows || !(is_new || was_omitted) {
                continue;
            }

            let was_awaited = self.memo.awaited_columns.remove(name);
            let value = self.initial_values.get(name).map(String::as_str);

            if was_omitted || !records.has_default(name, value) || (was_awaited && value.is_none()) {
                self.mark(WrongValues, &format!("earlier rows were sent without their values of the column {name}"));
            } else if value.is_some() && !was_awaited {
                self.memo.filled_columns.insert(name.to_owned());
            }
        }
    }
}

/// Quotes a word for a POSIX shell, if it needs that.
fn shell_word(word: &str) -> String {
    let is_plain = word.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter));

    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}
