//! Merges the ranges of one table with its streamed changes.
//!
//! The rows of a table without a key cannot be matched with changes. Its single range is instead emitted between the
//! changes that it sees and those that it does not. Of the latter, only inserts may pass it.

use std::collections::{BTreeSet, VecDeque};
use std::future::pending;
use std::num::NonZeroU32;

use connect_api::{Result, SourceRecord};
use connect_capture::new_uuid;
use connect_capture::now_nanos;
use connect_change_events::CopyMarker;
use connect_sql::{ErrorReason, SqlError};
use tokio::time::Instant;

use super::changes::{Change, NewerChanges};
use super::plan::CopyPlan;
use super::streamed::StreamedTransactions;
use crate::Datum;
use crate::connector::catalog::wal_end;
use crate::connector::incremental::MvccSnapshot;
use crate::connector::ledger::BackfillStart;
use crate::connector::offset::{Cursor, PagePosition};
use crate::connector::processor::ChangeProcessor;
use crate::connector::scan::{RangeRows, Readers, View};
use crate::connector::session::SqlSession;
use crate::connector::settings::ConnectorSettings;
use crate::records::{RowChange, SnapshotMarker};
use crate::stream::{Event, Lsn};

/// A range of pages with more changes than this is read again.
const RANGE_CHANGES_MAX: usize = 50_000;
/// The limit for a table that is read in one pass. Once that emits rows, further changes wait for it.
const PASS_CHANGES_MAX: usize = 800_000;
/// The maximum size of the rows of one poll. The last row may exceed it.
const BATCH_BYTES_MAX: usize = 4 << 20;

struct OpenRange {
    rows: RangeRows,
    end: PagePosition,
    changes: NewerChanges,
    /// Whether the changes that the range sees have been streamed, so that its rows can follow.
    is_due: bool,
}

impl OpenRange {
    fn snapshot(&self) -> Option<&MvccSnapshot> {
        self.rows.view.as_ref().map(|view| &view.snapshot)
    }
}

/// Why rows are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Purpose {
    Table,
    /// Some rows are read for the request with this ID.
    Repair(String),
    /// See [`partitions`](super::partitions).
    Partitions(BTreeSet<u32>),
}

/// The copy of a table, or of some of its rows.
pub(super) struct TableCopy {
    pub plan: CopyPlan,
    pub purpose: Purpose,
    pub cursor: Cursor,
    pub started_at: Instant,
    provides_definitions: bool,
    has_begun: bool,
    /// Whether a range has been finished since it was opened.
    has_advanced: bool,
    ranges: VecDeque<OpenRange>,
}

impl TableCopy {
    /// Starts or resumes a copy.
    pub fn open(
        plan: CopyPlan,
        purpose: Purpose,
        settings: &ConnectorSettings,
        processor: &mut ChangeProcessor,
        out: &mut Vec<SourceRecord>,
    ) -> Result<TableCopy> {
        processor.ledger().set_initial_values(plan.scan.records.name(), plan.initial_values.clone());

        if let Some(structure) = &plan.structure {
            processor.emit_shape(&plan.scan.records, structure, now_nanos(), out)?;
        }

        let version = processor.ledger().layout_version(&plan.scan.records).and_then(NonZeroU32::new);
        let mut copy = TableCopy {
            cursor: Cursor { version, ..plan.scan.start() },
            has_begun: purpose != Purpose::Table,
            has_advanced: false,
            plan,
            purpose,
            started_at: Instant::now(),
            provides_definitions: settings.provides_definitions,
            ranges: VecDeque::new(),
        };

        if copy.purpose == Purpose::Table
            && let Some(cursor) = processor.offset().copies.cursors.get(&copy.oid())
            && (cursor.id.is_none() || copy.plan.allows_markers)
            && cursor.version == version
            && copy.plan.scan.resume(cursor)
        {
            copy.cursor = cursor.clone();
            copy.has_begun = true;
        }

        if copy.has_begun {
            processor.ledger().expect_rows(copy.name(), &copy.plan.scan.filled_parts());
        } else if !copy.is_keyless() {
            copy.begin(processor, out)?;
        }
        Ok(copy)
    }

    pub fn oid(&self) -> u32 {
        self.plan.scan.table.oid
    }

    pub fn name(&self) -> &str {
        self.plan.scan.records.name()
    }

    /// Returns whether a shape that its rows do not have has been stated since it began.
    pub fn is_outdated(&self, processor: &ChangeProcessor) -> bool {
        processor.ledger().layout_version(&self.plan.scan.records).map(NonZeroU32::new) != Some(self.cursor.version)
    }

    pub fn reads_partitions(&self) -> bool {
        matches!(self.purpose, Purpose::Partitions(_))
    }

    /// Returns whether it would keep some progress if it were interrupted.
    pub fn can_resume_later(&self) -> bool {
        self.purpose == Purpose::Table && self.plan.scan.is_paged() && self.has_advanced
    }

    fn is_keyless(&self) -> bool {
        self.plan.key.is_empty()
    }

    /// Returns whether an interruption would repeat all rows that have been emitted.
    pub fn is_in_single_pass(&self) -> bool {
        !self.plan.scan.is_paged() && self.ranges.front().is_some_and(|range| range.is_due)
    }

    pub fn is_finished(&self) -> bool {
        self.ranges.is_empty() && self.plan.scan.is_exhausted()
    }

    fn begin(&mut self, processor: &mut ChangeProcessor, out: &mut Vec<SourceRecord>) -> Result<()> {
        let copies = &processor.offset().copies;
        let is_restart = copies.cursors.contains_key(&self.oid());
        // A release that does not read split tables takes one for a new table, and misses its deletes.
        let may_have_been_split = self.plan.scan.is_split() && processor.ledger().has_rows(self.name());
        let may_have_stale_rows = is_restart
            || (may_have_been_split && copies.added.contains(&self.oid()))
            || self.is_keyless()
            || copies.repeated.contains(&self.oid())
            || processor.ledger().needs_copy(self.name());

        let has_markers = self.plan.allows_markers && may_have_stale_rows;
        tracing::info!(table = self.name(), is_restart, has_markers, "reading the existing rows of a table");

        processor.ledger().begin_backfill(&BackfillStart {
            records: &self.plan.scan.records,
            is_complete: !self.plan.has_custom_query,
            has_markers,
            snapshot: self.ranges.front().and_then(OpenRange::snapshot),
        });
        processor.ledger().expect_rows(self.name(), &self.plan.scan.filled_parts());

        self.has_begun = true;
        self.cursor.id = has_markers.then(|| format!("copy-{}", new_uuid()));
        self.save_cursor(processor);

        if self.provides_definitions {
            let marker = self.cursor.id.clone().map(CopyMarker::Begin);
            processor.emit_definition(&self.plan.scan.records, marker, now_nanos(), out)?;
        }
        Ok(())
    }

    fn save_cursor(&self, processor: &mut ChangeProcessor) {
        processor.update_copies(|state| {
            state.cursors.insert(self.oid(), self.cursor.clone());
        });
    }

    /// Records in the offset that the work is done. The last record carries that offset.
    fn end(&self, processor: &mut ChangeProcessor, out: &mut Vec<SourceRecord>) -> Result<()> {
        match &self.purpose {
            Purpose::Table => return self.end_table(processor, out),
            Purpose::Repair(request) => processor.update_copies(|state| {
                state.requests.insert(request.clone());
            }),
            Purpose::Partitions(parts) => processor.update_copies(|state| state.read_parts.extend(parts)),
        }
        Ok(())
    }

    fn end_table(&self, processor: &mut ChangeProcessor, out: &mut Vec<SourceRecord>) -> Result<()> {
        tracing::info!(table = self.name(), rows = self.cursor.rows, "finished reading the existing rows of a table");
        processor.forget_added_table(self.name());
        processor.update_copies(|state| {
            state.remove(self.oid());
            state.finished.insert(self.oid());
        });

        match self.cursor.id.clone() {
            Some(id) => processor.emit_definition(&self.plan.scan.records, Some(CopyMarker::End(id)), now_nanos(), out),
            None => Ok(()),
        }
    }

    pub fn start_ranges(&mut self, readers: &mut Readers, streamed: &StreamedTransactions) {
        while self.ranges.len() < readers.open_ranges_max()
            && let Some(range) = self.plan.scan.next_range()
        {
            let isolation = self.plan.isolation(&range.is_in_place, streamed);
            let changes = match self.purpose {
                Purpose::Repair(_) => NewerChanges::identified_by(&self.plan.key),
                Purpose::Table | Purpose::Partitions(_) => NewerChanges::default(),
            };

            let rows = readers.start(range.query, Some(isolation));
            self.ranges.push_back(OpenRange { rows, end: range.end, changes, is_due: false });
        }
    }

    /// Starts the only range in the open transaction of the only reader, which has this view.
    pub fn start_in_snapshot(&mut self, readers: &mut Readers, view: View) {
        if let Some(range) = self.plan.scan.next_range() {
            let rows = readers.start_in_snapshot(range.query, view);
            self.ranges.push_back(OpenRange { rows, end: range.end, changes: NewerChanges::default(), is_due: false });
        }
    }

    /// Returns whether a change to this table has to wait.
    pub fn holds_back(&mut self, event: &Event, transaction: u32) -> bool {
        let is_keyless = self.is_keyless();
        let Some(range) = self.ranges.front_mut() else { return false };
        if !is_keyless {
            return range.is_due && range.changes.count() >= PASS_CHANGES_MAX;
        }

        match range.snapshot().map(|snapshot| snapshot.is_visible(transaction)) {
            None => true,
            Some(true) => false,
            Some(false) => {
                range.is_due = true;
                !(self.has_begun && matches!(event, Event::Insert { .. }))
            }
        }
    }

    /// Handles a change to this table that has been emitted.
    pub fn on_change(&mut self, transaction: u32, change: &Change) {
        let is_keyless = self.is_keyless();

        // The streamed changes that the snapshot of new partitions sees belong to other partitions.
        if is_keyless && self.reads_partitions() {
            return;
        }

        for range in &mut self.ranges {
            let view = range.rows.view.as_ref();

            if !is_keyless {
                range.changes.add(transaction, change, view.map(View::certain_snapshot));
            } else if let Some(view) = view.filter(|view| view.snapshot.is_visible(transaction)) {
                // Concurrent commits can become visible in another order than they have in the WAL.
                range.changes.is_unknown |= self.has_begun || !view.certain_snapshot().is_visible(transaction);
            }
        }
    }

    /// Takes what the readers have delivered, and finds the ranges that the stream has passed. `passed` is the snapshot
    /// of the last such range. After an error, the open ranges have to be read again.
    pub async fn update(
        &mut self,
        session: &SqlSession,
        position: Lsn,
        passed: &mut Option<MvccSnapshot>,
    ) -> connect_sql::Result<()> {
        let changes_max = match self.plan.scan.is_paged() {
            true => RANGE_CHANGES_MAX,
            false if self.is_in_single_pass() => usize::MAX,
            false => PASS_CHANGES_MAX,
        };

        for range in &mut self.ranges {
            range.rows.receive();

            if let Some(view) = &mut range.rows.view {
                range.changes.decide(view.certain_snapshot());

                if !range.is_due && view.written_at.take_if(|time| *time <= Instant::now()).is_some() {
                    view.lsn = view.lsn.min(wal_end(session).await?.unwrap_or(view.lsn));
                }
                if !range.is_due && (position >= view.lsn || passed.as_ref() == Some(&view.snapshot)) {
                    range.is_due = true;
                    *passed = view.on_standby.is_none().then(|| view.snapshot.clone());
                }
                range.is_due |= connect_failpoints::is_set("backfill.await_stream");
            }

            if range.changes.is_unknown || range.changes.count() > changes_max {
                return Err(SqlError::new(ErrorReason::Contention, "it changed too much while it was read"));
            }
        }

        self.ranges.front().and_then(|range| range.rows.error()).cloned().map_or(Ok(()), Err)
    }

    /// Waits until the copy can advance without the stream. This method is cancel safe.
    pub async fn wait(&mut self) {
        match self.ranges.front_mut() {
            Some(range) if range.is_due && !self.has_begun => {}
            Some(range) if range.is_due || range.rows.is_starved() || range.rows.error().is_some() => {
                range.rows.wait().await;
            }
            _ => pending().await,
        }
    }

    /// Emits rows of the first range, if it is due, until `out` has `records_max` records.
    pub fn emit(
        &mut self,
        processor: &mut ChangeProcessor,
        records_max: usize,
        out: &mut Vec<SourceRecord>,
    ) -> Result<()> {
        if !self.ranges.front().is_some_and(|range| range.is_due) {
            return Ok(());
        }
        if !self.has_begun {
            self.begin(processor, out)?;
        }

        // Only their size limits the rows of blocks.
        let rows_max = if processor.blocks().is_enabled() { usize::MAX } else { records_max.saturating_sub(out.len()) };
        self.append_rows(processor, rows_max, records_max)?;

        if let Some(range) = self.ranges.front().filter(|range| range.rows.is_finished()) {
            self.cursor.next = range.end;
            self.ranges.pop_front();
            self.has_advanced = true;

            if self.is_finished() {
                self.end(processor, out)?;
            } else if self.purpose == Purpose::Table {
                self.save_cursor(processor);
            }
        }

        processor.emit_pending(out);
        Ok(())
    }

    /// `records_max` bounds the rows that do not fit into a block, and become events.
    fn append_rows(&mut self, processor: &mut ChangeProcessor, rows_max: usize, records_max: usize) -> Result<()> {
        let [first, middle, last] = self.snapshot_markers(processor);
        let scan = &self.plan.scan;
        let is_last_range = self.ranges.len() == 1 && scan.is_exhausted();
        let is_repair = matches!(self.purpose, Purpose::Repair(_));
        let Some(range) = self.ranges.front_mut() else { return Ok(()) };

        let now = now_nanos();
        let mut bytes = 0;

        for _ in 0..rows_max {
            let Some(line) = range.rows.next_line() else { break };
            let mut row = scan.parse(&line, usize::from(is_repair))?;
            let is_absent = is_repair && row.pop() == Some(Datum::Null);
            if range.changes.supersede(&row) || (is_absent && !self.plan.allows_deletes) {
                continue;
            }

            let marker = match self.cursor.rows {
                _ if is_last_range && range.rows.is_finished() => last,
                0 => first,
                _ => middle,
            };
            let change = if is_absent { RowChange::Delete(&row) } else { RowChange::Read(&row) };
            processor.append_existing_row(&scan.records, change, marker, now)?;

            self.cursor.rows += 1;
            bytes += line.len();
            if bytes >= BATCH_BYTES_MAX || processor.pending_count() >= records_max {
                break;
            }
        }
        Ok(())
    }

    /// Returns `source.snapshot` for the table's first row, its other rows and its last row.
    fn snapshot_markers(&self, processor: &ChangeProcessor) -> [SnapshotMarker; 3] {
        use SnapshotMarker::{First, FirstOfTable, Incremental, Last, LastOfTable, Middle};

        let copies = &processor.offset().copies;
        let last = |tables_left: usize| if tables_left == 1 { Last } else { LastOfTable };

        match self.purpose {
            Purpose::Table if copies.initial.contains(&self.oid()) => {
                [FirstOfTable, Middle, last(copies.initial.len())]
            }
            Purpose::Table if copies.added.contains(&self.oid()) => [First, Middle, last(copies.added.len())],
            _ => [Incremental; 3],
        }
    }
}
