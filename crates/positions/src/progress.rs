//! Holds what a task knows about one partition, and compares it with the target and the topic.

use std::sync::Arc;

use connect_api::tables::{Difference, MarkCause};
use connect_change_events::{CopyMarker, Entry, SourceTable, is_own_table};

use crate::alteration::AppliedShape;
use crate::offset_set::OffsetSet;
use crate::row_offset::RowOffset;
use crate::rule::Rule;
use crate::state::{EarlierRows, Facts, History, SourceName, State, Table, TargetName};
use crate::store::Row;

const MISSED_RECORDS: &str =
    "the sink may have missed records, because of retention, a new or restored topic, or a changed offset";
const LOST_TABLE: &str = "the target's table was dropped or replaced";
const NEW_NAME: &str = "its earlier rows were written to a table with another name";
const DEFERRED_COPY: &str = "it may have missed changes while it had rows from before this copy";
pub(crate) const TAKEN_OVER: &str = "it was taken over with rows from elsewhere";
const LOST_BACKFILL: &str = "an upgrade has interrupted a repeated copy";
pub(crate) const REPLAYED: &str = "its topic is written again over its existing rows";
const OTHER_SOURCE: &str = "it has rows from another source than the database";
const HAD_ROWS: &str = "it had rows before this copy began, which the next repeated copy removes. If they \
    are intended, set delete.stale.rows=false and dismiss this mark";
pub(crate) const SHARED: &str = "another sink writes to it too. If that is intended, set delete.stale.rows=false. If \
    that sink has ended, delete its rows from __connect_positions, or its connect.position property in Iceberg";

/// A mark that has to be stored before the position advances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mark {
    pub table: String,
    pub difference: Difference,
    pub cause: MarkCause,
    pub message: String,
    pub sink_request: SinkRequest,
    /// Distinguishes two marks that have the same cause.
    pub offset: RowOffset,
}

/// What the source should copy again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SinkRequest {
    Nothing,
    Table(String),
    Topic,
}

/// What the target had when the first record of a table arrived.
pub(crate) struct Found {
    pub target: TargetName,
    pub facts: Option<Facts>,
    /// Whether it had rows, although only this partition is meant to fill it.
    pub has_rows: bool,
    /// Whether it exists, and is meant to have other rows too.
    pub is_merged: bool,
    /// Set if an earlier sink of the same name has written these rows, and this one takes them over. See
    /// [`Table::other_offsets`].
    pub inherited_offsets: Option<i64>,
    /// The shape that it got from records which the state does not cover.
    pub shape: Option<Arc<AppliedShape>>,
    /// See [`Table::shape_precedes`].
    pub shape_precedes: Option<(u64, u64)>,
    /// Whether its rows are from elsewhere, and a user has handed it over.
    pub is_taken_over: bool,
    /// See [`Store::has_lost_backfill`](crate::Store::has_lost_backfill).
    pub has_lost_backfill: bool,
}

#[derive(Clone)]
pub(crate) struct Progress {
    /// The stored row, without its JSON.
    pub row: Row,
    pub state: State,
    /// The offset to read next. It is below the row's while unwritten records are read again.
    pub cursor: RowOffset,
    /// The unwritten records that are set aside, in order.
    pub conflicts: Vec<Entry<'static>>,
    /// Whether there were too many of those, so that all further records stay unwritten.
    pub is_deferring: bool,
    pub marks: Vec<Mark>,
    /// The names that the settings now give to tables that follow shapes, by their index.
    pub new_names: Vec<(usize, TargetName)>,
    /// Whether the row has to be written even without a record.
    pub is_dirty: bool,
    /// Whether a memo said that a table had earlier rows when the state was read. It outlasts the stored state.
    pub had_earlier_rows: bool,
}

impl Progress {
    pub fn new(row: &Row, state: State) -> Progress {
        let mut progress = Progress {
            row: Row { state: String::new(), ..row.clone() },
            state,
            cursor: RowOffset::default(),
            conflicts: Vec::new(),
            is_deferring: false,
            marks: Vec::new(),
            new_names: Vec::new(),
            is_dirty: false,
            had_earlier_rows: false,
        };

        progress.cursor = if Rule::StoreUnwritten.applies() { progress.written_until() } else { progress.next() };
        progress
    }

    /// Returns the offset of the first row that the state does not cover.
    #[inline]
    pub fn next(&self) -> RowOffset {
        let offset = self.row.next_offset;

        self.state.next_row.filter(|next| next.offset == offset).unwrap_or(RowOffset::start_of(offset))
    }

    #[inline]
    pub fn set_next(&mut self, next: RowOffset) {
        self.row.next_offset = next.offset;
        self.state.next_row = next.is_inside_block().then_some(next);
    }

    pub fn first_unwritten(&self) -> Option<RowOffset> {
        self.state.tables.iter().filter_map(|table| table.unwritten.first()).min()
    }

    /// Returns the offset before which every row is in the target.
    pub fn written_until(&self) -> RowOffset {
        self.first_unwritten().unwrap_or(self.next())
    }

    pub fn is_backfilling(&self) -> bool {
        self.state.tables.iter().any(|table| table.backfill.is_some())
    }

    /// Returns whether the target's tables have the shapes that the source has stated.
    pub fn has_shapes(&self) -> bool {
        let tables = &self.state.tables;

        !tables.is_empty() && tables.iter().all(|table| table.shaped_run.is_some() || table.is_absent)
    }

    pub fn find(&self, record: &Entry<'_>, source: SourceTable<'_>) -> Option<usize> {
        self.state.tables.iter().position(|table| table.source.as_table() == source && table.route == *record.topic)
    }

    pub fn table_of(&self, record: &Entry<'_>) -> Option<usize> {
        self.find(record, record.event().ok()??.table)
    }

    /// Returns whether the state has the stamps or the times that [`Progress::is_unseen`] compares.
    pub fn recognizes_records(&self) -> bool {
        self.state.max_timestamp.is_some() || self.state.tables.iter().any(|table| table.stream.run() > 0)
    }

    /// Returns whether a record is a change event that is later than all those which the state covers.
    pub fn is_unseen(&self, record: &Entry<'_>, is_ordered: bool) -> bool {
        let Ok(Some(event)) = record.event() else { return false };
        let mut tables = self.state.tables.iter().filter(|table| table.source.as_table() == event.table);

        match record.stamp().filter(|_| is_ordered) {
            _ if is_own_table(event.table.name) => false,
            Some(stamp) => !tables.any(|table| table.stream.has_passed(&stamp)),
            None => self.state.max_timestamp.is_some() && record.timestamp > self.state.max_timestamp,
        }
    }

    /// Marks a table, so that a repeated copy which has already begun does not remove the mark.
    pub fn mark(&mut self, index: usize, difference: Difference, message: String) {
        self.mark_with_cause(index, difference, MarkCause::Other, message);
    }

    pub fn mark_earlier_rows(&mut self, index: usize) {
        self.mark_with_cause(index, Difference::ExtraRows, MarkCause::EarlierRows, HAD_ROWS.to_owned());
    }

    fn mark_with_cause(&mut self, index: usize, difference: Difference, cause: MarkCause, message: String) {
        let table = self.state.tables[index].target.to_string();

        self.keep_mark(&table, difference);
        self.push_mark(Mark {
            table,
            difference,
            cause,
            message,
            sink_request: SinkRequest::Nothing,
            offset: self.cursor,
        });
    }

    pub fn keep_mark(&mut self, table: &str, difference: Difference) {
        for known in self.state.tables.iter_mut().filter(|it| it.shape.is_some() && it.target.to_string() == table) {
            self.is_dirty |= !std::mem::replace(&mut known.is_marked, true);
        }

        for backfill in self.state.tables.iter_mut().filter_map(|table| table.backfill.as_mut()) {
            if backfill.table.to_string() == table {
                self.is_dirty |= backfill.marks.insert(difference.name().to_owned());
            }
        }
    }

    pub fn add_mark(&mut self, table: String, difference: Difference, message: String, sink_request: SinkRequest) {
        self.push_mark(Mark { table, difference, cause: MarkCause::Other, message, sink_request, offset: self.cursor });
    }

    fn push_mark(&mut self, mark: Mark) {
        if let Some(remaining) = self.state.repaired.get_mut(&mark.table) {
            remaining.insert(mark.difference.name().to_owned());
        }

        self.marks.push(mark);
        self.is_dirty = true;
    }

    /// Marks a table, and asks for a copy of it.
    pub fn mark_for_backfill(&mut self, index: usize, cause: &str) {
        let source = self.state.tables[index].source.as_table().to_string();

        self.mark_and_request(index, cause, SinkRequest::Table(source));
    }

    fn mark_and_request(&mut self, index: usize, cause: &str, sink_request: SinkRequest) {
        self.state.tables[index].is_abandoned |= self.state.tables[index].backfill.is_some();
        self.end_backfill(index);

        let table = &mut self.state.tables[index];
        table.awaits_backfill = true;

        // A copy would delete the earlier rows, which only a user may decide.
        let sink_request = if table.earlier_rows.is_some() { SinkRequest::Nothing } else { sink_request };

        let name = table.target.to_string();
        self.add_mark(name, Difference::MissingRows, format!("{cause}. It has to be copied again"), sink_request);
    }

    /// Gives up a repeated copy for a reason that would stop the next one too.
    pub fn abandon_backfill(&mut self, index: usize, cause: &str) {
        self.end_backfill(index);
        self.state.tables[index].is_abandoned = true;

        self.mark(index, Difference::ExtraRows, format!("a repeated copy did not remove stale rows, because {cause}"));
    }

    pub fn end_backfill(&mut self, index: usize) {
        self.state.leftovers.extend(self.state.tables[index].backfill.take().map(|backfill| backfill.work_table));
    }

    /// Returns whether a repeated copy of the topic could delete rows from before the copy.
    pub fn has_earlier_rows(&self) -> bool {
        match &self.state.tables[..] {
            [] => self.had_earlier_rows,
            tables => tables.iter().any(|table| table.earlier_rows.is_some()),
        }
    }

    /// Also has the work table of the previous state dropped.
    pub fn set_earlier_rows(&mut self, index: usize, rows: Option<EarlierRows>) {
        let known = &mut self.state.tables[index].earlier_rows;
        self.is_dirty |= *known != rows;

        if let Some(EarlierRows::Listed(work_table)) = std::mem::replace(known, rows) {
            self.state.leftovers.push(work_table);
        }
    }

    /// Migrates a state of version 0.6 or earlier, which compared the keys of earlier rows with the source's.
    pub fn stop_matching_keys(&mut self, index: usize) {
        if self.state.tables[index].earlier_rows.is_some() {
            self.set_earlier_rows(index, Some(EarlierRows::Kept));
        }
    }

    /// Notes that the source's events replace or delete all rows from before the copy.
    pub fn on_earlier_rows_gone(&mut self, index: usize) {
        self.state.tables[index].is_foreign = false;

        self.unmark_extra_rows(index);
    }

    /// Follows the settings, which say that the table is meant to have rows from elsewhere.
    pub fn accept_other_rows(&mut self, index: usize) {
        let table = &mut self.state.tables[index];

        if std::mem::take(&mut table.is_shared) || table.earlier_rows.is_some() {
            self.unmark_extra_rows(index);
        }
    }

    /// Removes the mark for rows from elsewhere, and asks for the copy that had to wait because of them.
    fn unmark_extra_rows(&mut self, index: usize) {
        let table = &self.state.tables[index];
        let needs_copy = table.awaits_backfill && table.earlier_rows.is_some();

        let others = [Difference::MissingRows, Difference::WrongValues].map(|other| other.name().to_owned());
        let remaining = self.state.repaired.entry(table.target.to_string()).or_insert_with(|| others.into());
        remaining.remove(Difference::ExtraRows.name());

        self.is_dirty = true;
        self.set_earlier_rows(index, None);

        if needs_copy {
            self.mark_for_backfill(index, DEFERRED_COPY);
        }
    }

    /// Gives up the work that has the table's former columns.
    pub fn on_new_layout(&mut self, index: usize) {
        let table = &mut self.state.tables[index];

        // The source usually begins its copy again. Otherwise the end marker marks the table.
        if table.backfill.is_some() {
            table.last_copy = None;
            table.is_abandoned = true;
            table.is_marked = true;
            self.end_backfill(index);
        }

        self.abandon_unwritten(index);
    }

    /// Gives up the rows that are set aside, because the table has been altered.
    pub fn abandon_unwritten(&mut self, index: usize) {
        if self.state.tables[index].unwritten.first().is_some() {
            self.forget_unwritten(index);
            self.mark_for_backfill(index, "it was altered while some of its changes were waiting");
        }
    }

    pub fn on_departure(&mut self, index: usize) {
        self.end_backfill(index);
        self.forget_unwritten(index);
        self.set_earlier_rows(index, None);

        let table = &mut self.state.tables[index];
        table.is_absent = true;
        table.is_abandoned = false;
        table.exists = false;
        table.facts = None;
        table.other_offsets = None;
        table.shaped_run = None;
        table.coverage = None;
    }

    /// Has the parked tables with these IDs dropped, if they still exist.
    pub fn release_parked(&mut self, is_released: impl Fn(&str) -> bool) {
        for table in &mut self.state.tables {
            for parked in
                table.parked.extract_if(.., |it| it.shape.as_ref().is_some_and(|shape| is_released(&shape.id)))
            {
                self.state.leftovers.push(parked.table);
                self.is_dirty = true;
            }
        }
    }

    fn forget_unwritten(&mut self, index: usize) {
        let unwritten = std::mem::take(&mut self.state.tables[index].unwritten);

        self.conflicts.retain(|record| !unwritten.contains(RowOffset::of(record)));
        self.is_deferring &= self.first_unwritten().is_some();
    }

    pub fn clear_marks(&mut self, index: usize) {
        let table = &mut self.state.tables[index];
        table.awaits_backfill = false;
        table.is_marked = false;
        table.lacks_columns = false;

        let name = table.target.to_string();
        self.marks.retain(|mark| mark.table != name);
        self.state.repaired.entry(name).or_default().clear();
    }

    /// Continues at `offset`, because the topic no longer has the cursor.
    pub fn on_reset(&mut self, offset: i64) {
        // Retention also deletes the transaction marker after the last record.
        let skips_one_offset = self.cursor == self.next() && self.cursor == RowOffset::start_of(offset - 1);
        let is_marker = self.state.is_transactional && skips_one_offset;

        self.move_to(offset);

        if !is_marker {
            self.on_missed_records();
        }
    }

    /// Continues at `offset`, from which on the topic has other records than those that were written.
    pub fn on_reused_offset(&mut self, offset: i64) {
        self.move_to(offset);
        self.on_missed_records();
    }

    fn move_to(&mut self, offset: i64) {
        self.cursor = RowOffset::start_of(offset);
        self.set_next(self.cursor);
        self.is_dirty = true;
    }

    pub fn on_missed_records(&mut self) {
        self.state.history = History::Incomplete;
        self.conflicts.clear();
        self.is_deferring = false;

        let mut sink_request = (!self.has_earlier_rows()).then_some(SinkRequest::Topic);
        for index in 0..self.state.tables.len() {
            let table = &mut self.state.tables[index];
            table.unwritten = OffsetSet::default();
            table.stream.expects_gap = true;

            if !table.is_absent && Rule::MarkAfterReset.applies() {
                self.mark_and_request(index, MISSED_RECORDS, sink_request.take().unwrap_or(SinkRequest::Nothing));
            }
        }

        if self.state.tables.iter().all(|table| table.is_absent) {
            let message = format!("{MISSED_RECORDS}. The table of this topic has to be copied again");

            self.state.is_topic_marked = true;
            self.add_mark(
                self.row.topic.clone(),
                Difference::MissingRows,
                message,
                sink_request.unwrap_or(SinkRequest::Nothing),
            );
        }
    }

    /// Adds the table of a record.
    pub fn add_table(&mut self, record: &Entry<'_>, source: SourceTable<'_>, found: Found) {
        let Found { target, facts, has_rows, is_merged, inherited_offsets, shape, shape_precedes, .. } = found;
        let has_earlier_rows = self.had_earlier_rows && has_rows && !found.is_taken_over;
        let State { history, tables, .. } = &mut self.state;

        let index = tables.len();
        let exists = facts.is_some();
        let is_known_target = tables.iter().any(|table| table.target == target);
        let is_known_source = tables.iter().any(|table| table.source.as_table() == source);

        let route = record.topic.to_string();
        let mut table = Table { source: SourceName::new(source), route, target, exists, facts, ..Table::default() };
        table.stream.expects_gap = is_known_source || !matches!(history, History::New | History::Replayed);
        table.is_rewound = *history == History::Rewound && exists;
        table.source_id = record.stamp().and_then(|stamp| stamp.source_id);
        table.other_offsets = inherited_offsets;
        table.shape = shape;
        table.shape_precedes = shape_precedes;
        table.is_foreign = is_merged || has_earlier_rows || (has_rows && is_known_target && *history == History::New);
        table.earlier_rows = has_earlier_rows.then_some(EarlierRows::Kept);
        table.is_abandoned = found.has_lost_backfill;
        tables.push(table);

        let is_copy_on_its_way = (self.state.is_topic_marked && !self.had_earlier_rows)
            || matches!(CopyMarker::of(record), Some(CopyMarker::Begin(_)));

        match self.state.history {
            _ if is_known_target && has_rows && !is_known_source => {
                let message = format!("{OTHER_SOURCE} {}", source.database);
                self.mark_with_cause(index, Difference::ExtraRows, MarkCause::OtherSource, message);
            }
            _ if is_known_target => {}
            // A transformation may spread the rows over several tables on purpose.
            _ if is_known_source => self.mark(index, Difference::MissingRows, NEW_NAME.to_owned()),
            History::Incomplete if is_copy_on_its_way => {
                self.mark_and_request(index, MISSED_RECORDS, SinkRequest::Nothing)
            }
            History::Incomplete => self.mark_for_backfill(index, MISSED_RECORDS),
            History::Adopted if !exists => self.mark_for_backfill(index, LOST_TABLE),
            History::Adopted if found.has_lost_backfill => self.mark_for_backfill(index, LOST_BACKFILL),
            History::Rewound if !(has_rows || is_merged) && record.original_offset > 0 => {
                self.mark_for_backfill(index, LOST_TABLE)
            }
            History::Replayed if has_rows => self.mark_for_backfill(index, REPLAYED),
            History::New if found.is_taken_over => self.mark_for_backfill(index, TAKEN_OVER),
            History::New if has_rows => self.mark_for_backfill(index, "it has the rows of an ended copy"),
            History::New | History::Replayed | History::Rewound | History::Adopted => {}
        }
    }

    /// Follows the settings, which now give a table this name.
    pub fn check_name(&mut self, index: usize, target: TargetName) {
        let table = &mut self.state.tables[index];
        if table.target == target {
            return;
        }

        self.state.repaired.entry(table.target.to_string()).or_default();
        table.target = target;
        table.exists = false;
        table.facts = None;
        table.other_offsets = None;
        table.shape = None;
        table.shaped_run = None;

        self.set_earlier_rows(index, None);
        self.mark_for_backfill(index, NEW_NAME);
    }

    pub fn check_facts(&mut self, index: usize, facts: Option<Facts>) {
        let table = &mut self.state.tables[index];
        let is_lost = match (&table.facts, &facts) {
            (Some(known), Some(found)) => known.identity != found.identity,
            (_, found) => table.exists && found.is_none(),
        };

        self.is_dirty |= table.facts != facts;
        table.exists = facts.is_some();
        table.facts = facts;
        table.shaped_run.take_if(|_| is_lost);

        if is_lost && Rule::MarkAfterLostTable.applies() {
            self.set_earlier_rows(index, None);
            self.mark_for_backfill(index, LOST_TABLE);
        }
    }

    /// Takes the sum of the offsets that other sinks have reached in a table. An ended copy's offset stays the same.
    pub fn check_other_writers(&mut self, index: usize, offsets: Option<i64>) {
        let table = &mut self.state.tables[index];
        let earlier = std::mem::replace(&mut table.other_offsets, offsets);

        self.is_dirty |= earlier != offsets;
        table.is_shared &= offsets > Some(0);

        if earlier.is_some() && earlier < offsets {
            table.is_shared = true;
            self.mark_with_cause(index, Difference::ExtraRows, MarkCause::OtherSink, SHARED.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use connect_api::{Record, SchemaAndValue, SinkRecord, TimestampType, TopicPartition};
    use connect_copy::marks::cause_of;

    use super::*;

    /// Adds a source table whose target has rows.
    fn add_filled_table(progress: &mut Progress, name: &str) {
        let record = SinkRecord {
            record: Record::new("orders", SchemaAndValue::default()),
            timestamp_type: TimestampType::NoTimestamp,
            original: TopicPartition::new("orders", 0),
            original_offset: 0,
        };
        let found = Found {
            target: TargetName { schema: None, name: "orders".to_owned() },
            facts: Some(Facts { name: "orders".to_owned(), identity: String::new() }),
            has_rows: true,
            is_merged: false,
            inherited_offsets: None,
            shape: None,
            shape_precedes: None,
            is_taken_over: false,
            has_lost_backfill: false,
        };

        progress.add_table(
            &Entry::from(&record),
            SourceTable { connector: "mysql", database: "shop", schema: None, name },
            found,
        );
    }

    #[test]
    fn marks_have_the_causes_that_0_5_0_reads_from_their_messages() {
        let mut progress = Progress::new(&Row::default(), State::new(History::New));

        add_filled_table(&mut progress, "orders");
        progress.marks.clear();
        progress.mark_earlier_rows(0);
        add_filled_table(&mut progress, "old_orders");
        progress.check_other_writers(0, Some(1));
        progress.check_other_writers(0, Some(2));
        progress.abandon_backfill(0, SHARED);

        let causes: Vec<MarkCause> = progress.marks.iter().map(|mark| mark.cause).collect();
        assert_eq!(causes, [MarkCause::EarlierRows, MarkCause::OtherSource, MarkCause::OtherSink, MarkCause::Other]);

        for mark in &progress.marks {
            assert_eq!(cause_of(None, &mark.message), mark.cause, "{}", mark.message);
        }
    }
}
