//! Decides what one transaction does with the next records of a partition.

mod keyless;
mod late_key;
mod no_columns;
mod shapes;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;

use connect_api::tables::Difference;
use connect_change_events::{
    CascadeEvent, ChangeEvent, CopyMarker, Entry, Operation, ShapeEvent, is_own_table, key_columns,
};
use twox_hash::XxHash3_64;

pub(crate) use self::shapes::Handover;
use crate::conflicts::supersedes;
use crate::progress::{Progress, REPLAYED, SHARED, SinkRequest};
use crate::replica::Settings;
use crate::row_offset::RowOffset;
use crate::rule::Rule;
use crate::state::{Backfill, Coverage, Table, TargetName};
use crate::store::{Marker, Row, Work};

/// What to do with records that belong in their table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Treatment {
    Write,
    SetAside,
    Skip,
    /// Skip them without a further mark.
    Discard,
    /// Discard them, and keep them out of a repeated copy's work table too.
    Omit,
}

pub(crate) struct Step<'a> {
    /// The progress once the work is committed.
    pub progress: Progress,
    pub work: Work<'a>,
    /// The number of records that the step covers. It ends before the first record of an unknown table, and
    /// before a block that cannot be decoded or whose topic has several partitions.
    pub count: usize,
    /// Whether it is a marker, a truncation or a new shape, which gets a transaction of its own.
    pub is_alone: bool,
    /// Whether it has rows that a repeated copy has read.
    pub has_reads: bool,
    /// Replaces the step. The number is the index of the table.
    pub handover: Option<(usize, Handover)>,
    /// The offset of the last change event and the index of its table, which all rows of a block share.
    last_table: Option<(i64, usize)>,
}

pub(crate) struct Planner<'s> {
    pub settings: &'s Settings,
    /// The number of the topic's partitions. With several, the order of a table's events is unknown.
    pub partitions: usize,
    pub treatment: Treatment,
}

/// A change event with its index among the records, and the index of its table.
#[derive(Clone, Copy)]
struct Event<'a> {
    record: &'a Entry<'a>,
    change: &'a ChangeEvent<'a>,
    index: usize,
    table: usize,
}

impl Planner<'_> {
    pub fn plan<'a>(&self, progress: &Progress, records: &'a [Entry<'a>]) -> Step<'a> {
        let existing = progress.state.tables.iter().filter(|table| table.exists).map(|table| table.target.clone());
        let work = Work {
            expected_token: progress.row.token,
            records: Cow::Borrowed(records),
            existing: existing.collect(),
            lacks_key: progress.state.missing_key.is_some(),
            ..Work::default()
        };

        let mut step = Step {
            progress: progress.clone(),
            work,
            count: 0,
            is_alone: false,
            has_reads: false,
            handover: None,
            last_table: None,
        };
        for record in records {
            if step.is_alone || !self.add(&mut step, record) {
                break;
            }
            step.count += 1;
        }

        step.work.has_shapes = step.progress.has_shapes();
        step.progress.row.token = fastrand::i64(0..);
        step.progress.is_dirty = false;
        step.work.row = Row { state: step.progress.state.encode(), ..step.progress.row.clone() };
        step
    }

    /// Returns whether the sink may alter, rename and drop a table.
    pub fn owns(&self, table: &Table) -> bool {
        let is_sole_writer = self.settings.deletes_stale_rows && self.partitions == 1 && !table.is_shared;

        self.settings.follows_shapes && is_sole_writer && !table.is_foreign
    }

    /// Returns false if the record belongs to a later step.
    fn add(&self, step: &mut Step<'_>, record: &Entry<'_>) -> bool {
        if record.block_error().is_some() || (self.partitions > 1 && record.block_row().is_some()) {
            return false;
        }

        let index = step.count;
        let span = RowOffset::span(record);
        let is_new = span.start >= step.progress.next();

        let change = record.event();
        let event = match &change {
            Ok(Some(change)) if !is_own_table(change.table.name) => {
                let known = step.last_table.filter(|(offset, _)| *offset == span.start.offset).map(|(_, table)| table);
                let Some(table) = known.or_else(|| step.progress.find(record, change.table)) else { return false };

                step.last_table = Some((span.start.offset, table));
                Some(Event { record, change, index, table })
            }
            // The store explains what is wrong with it.
            Err(_) if is_new && self.treatment == Treatment::Write => {
                step.work.writes.push(index);
                None
            }
            Err(_) if is_new => {
                let topic = step.progress.row.topic.clone();
                step.progress.add_mark(topic, Difference::MissingRows, skipped(record), SinkRequest::Nothing);
                None
            }
            _ => None,
        };

        if is_new && !late_key::admits(&mut step.progress.state, event) {
            return false;
        }

        let is_alone = event.is_some_and(|event| match event.change.operation {
            Operation::Define => match ShapeEvent::of(record) {
                Ok(Some(subject)) => !shapes::is_repeated(&step.progress, event.table, &subject),
                _ => CopyMarker::of(record).is_some(),
            },
            operation => operation == Operation::Truncate,
        });
        if is_alone && index > 0 {
            return false;
        }

        // The rows of a cascade are looked up before its step, so all earlier changes must be committed.
        let is_cascade =
            event.is_some_and(|it| it.change.operation == Operation::Define) && CascadeEvent::is_in(record);
        if is_cascade && index > 0 && !CascadeEvent::is_in(&step.work.records[index - 1]) {
            return false;
        }

        step.is_alone = is_alone;
        let follows_gap = span.start > step.progress.next();
        advance(&mut step.progress, record, &span);

        match event {
            Some(event) if is_new => {
                self.add_new(step, event, follows_gap);
                step.progress.state.tables[event.table].next_offset = span.end;
            }
            Some(event) if step.progress.state.tables[event.table].unwritten.contains(span.start) => {
                self.apply(step, event)
            }
            _ => self.check_gap(&mut step.progress, follows_gap),
        }

        // A range of unwritten offsets may span the records of other tables.
        if !is_new {
            let tables = step.progress.state.tables.iter_mut().enumerate();
            let others = tables.filter(|(table, _)| event.is_none_or(|event| event.table != *table));
            others.for_each(|(_, table)| table.unwritten.remove(span.clone()));
        }
        true
    }

    /// A repeated copy would delete the row of a record that the worker has dropped.
    fn check_gap(&self, progress: &mut Progress, has_gap: bool) {
        if !(has_gap && self.settings.may_miss_records && self.settings.deletes_stale_rows) {
            return;
        }

        for index in 0..progress.state.tables.len() {
            if progress.state.tables[index].backfill.is_some() {
                progress.abandon_backfill(index, "a transformation or errors.tolerance may have dropped records");
            }
        }
    }

    fn add_new(&self, step: &mut Step<'_>, event: Event<'_>, follows_gap: bool) {
        let progress = &mut step.progress;
        let stamp = event.record.stamp().filter(|_| self.partitions == 1);
        step.work.may_repeat |= stamp.is_none();

        if stamp.is_none() {
            progress.state.max_timestamp = progress.state.max_timestamp.max(event.record.timestamp);
        }

        let stream = &mut progress.state.tables[event.table].stream;
        let verdict = stamp.map(|stamp| stream.accept(&stamp, self.settings.may_miss_records));

        let is_complete = progress.state.tables.len() == 1 && verdict.as_ref().is_some_and(|it| it.follows_last);
        progress.state.is_transactional |= follows_gap && (is_complete || !self.settings.may_miss_records);
        self.check_gap(progress, follows_gap && !is_complete);

        if let Some(cause) = verdict.as_ref().and_then(|verdict| verdict.backfill_cause) {
            progress.mark_for_backfill(event.table, cause);
        }
        if verdict.is_some_and(|verdict| !verdict.is_new) {
            return;
        }

        if let Some(stamp) = &stamp {
            let table = &mut progress.state.tables[event.table];
            table.is_partial = stamp.is_partial || stamp.is_filtered;
            table.source_id = stamp.source_id.or(table.source_id);

            self.check_keyless(step, event, stamp);
        }

        let progress = &mut step.progress;
        if no_columns::skips(progress, event) {
            return;
        }

        match event.change.operation {
            Operation::Define if event.record.stamp().is_some_and(|stamp| stamp.is_announcement()) => {}
            Operation::Define if CascadeEvent::is_in(event.record) => self.replace_children(step, event),
            Operation::Define => match ShapeEvent::of(event.record) {
                Ok(Some(subject)) => {
                    progress.state.tables[event.table].forget_later_shape(stamp);
                    self.follow(step, event, subject);
                }
                Ok(None) if progress.state.tables[event.table].is_absent && !step.is_alone => {}
                Ok(None) => self.define(step, event),
                Err(cause) => progress.mark_for_backfill(event.table, cause),
            },
            Operation::Truncate if self.partitions > 1 => {
                let message = format!("a truncation was not applied, because {}", self.unordered(event));
                progress.mark(event.table, Difference::ExtraRows, message);
            }
            _ => self.add_change(step, event),
        }
    }

    fn unordered(&self, event: Event<'_>) -> String {
        let topic = &event.record.original.topic;

        format!("the topic {topic} has {} partitions. Use topics with one partition", self.partitions)
    }

    fn add_change(&self, step: &mut Step<'_>, event: Event<'_>) {
        let table = &mut step.progress.state.tables[event.table];
        table.shaped_run.take_if(|run| *run != table.stream.run());

        if std::mem::take(&mut table.is_absent) {
            step.progress.mark_for_backfill(event.table, "it has changed after the source had dropped or renamed it");
        }

        if step.progress.state.tables[event.table].is_superseded {
            return;
        }

        // Without a key, a repeated change duplicates its row.
        let is_keyless = !event.record.has_key() && event.change.operation != Operation::Truncate;
        if is_keyless && std::mem::take(&mut step.progress.state.tables[event.table].is_rewound) {
            step.progress.mark_for_backfill(event.table, REPLAYED);
        }

        let table = &mut step.progress.state.tables[event.table];
        let is_read = event.change.operation == Operation::Read;
        step.has_reads |= is_read;

        if !self.settings.deletes_stale_rows || self.treatment == Treatment::Omit {
            return self.apply(step, event);
        }

        let Some(backfill) = &mut table.backfill else {
            // Without a key, the rest of an abandoned copy would duplicate rows.
            if !(table.is_abandoned && is_read && !event.record.has_key()) {
                self.apply(step, event);
            }
            return;
        };

        backfill.further_rows += i64::from(event.record.row_index() > 0);

        match step.work.copied.iter_mut().find(|(known, _)| known.begin == backfill.begin) {
            Some((_, indexes)) => indexes.push(event.index),
            None => step.work.copied.push((backfill.clone(), vec![event.index])),
        }

        if backfill.has_key {
            self.apply(step, event);
        }
    }

    /// Writes a record to its table, or notes that it is unwritten.
    fn apply(&self, step: &mut Step<'_>, event: Event<'_>) {
        let span = RowOffset::span(event.record);
        let stays_unwritten = step.progress.is_deferring || self.treatment == Treatment::SetAside;

        let table = &mut step.progress.state.tables[event.table];
        if !stays_unwritten {
            table.unwritten.remove(span);
        } else if !table.unwritten.contains(span.start) {
            // Spanning the gaps keeps the number of ranges small.
            let continues = step.progress.is_deferring && table.unwritten.reaches(table.next_offset);
            table.unwritten.append(if continues { table.next_offset } else { span.start }..span.end);
        }

        match self.treatment {
            _ if step.progress.is_deferring => {}
            Treatment::Write => {
                table.exists |= event.change.after.is_some();
                if event.change.operation == Operation::Truncate && table.earlier_rows.is_some() {
                    step.progress.on_earlier_rows_gone(event.table);
                }

                self.resolve_conflicts(step, event);
                step.work.writes.push(event.index);
            }
            Treatment::SetAside => {
                // An earlier record may have the only copy of a value that this one omits.
                if event.change.omitted(&self.settings.placeholder).is_empty() {
                    self.resolve_conflicts(step, event);
                }

                step.progress.conflicts.push(event.record.detach());
            }
            Treatment::Skip => step.progress.mark(event.table, Difference::MissingRows, skipped(event.record)),
            Treatment::Discard | Treatment::Omit => {}
        }
    }

    /// Drops the records that an event supersedes. The latest of them is the first to supply omitted values.
    fn resolve_conflicts(&self, step: &mut Step<'_>, event: Event<'_>) {
        let Progress { conflicts, state, .. } = &mut step.progress;

        for index in (0..conflicts.len()).rev() {
            let old = &conflicts[index];
            if !supersedes(event.record, old) || old.topic != event.record.topic {
                continue;
            }

            if let Some(completed) = step.work.records[event.index].with_omitted_values(old, &self.settings.placeholder)
            {
                step.work.records.to_mut()[event.index] = completed;
            }
            state.tables[event.table].unwritten.remove(RowOffset::span(&conflicts.remove(index)));
        }
    }

    fn define(&self, step: &mut Step<'_>, event: Event<'_>) {
        let begins_copy = matches!(CopyMarker::of(event.record), Some(CopyMarker::Begin(_)));
        let awaits_copy = step.progress.state.tables[event.table].is_superseded && !begins_copy;
        if self.treatment != Treatment::Write || awaits_copy {
            return;
        }

        step.work.writes.push(event.index);
        step.progress.state.tables[event.table].is_absent = false;
        step.progress.state.tables[event.table].exists |= event.change.row_schema().is_some();

        let marker = match CopyMarker::of(event.record) {
            None => None,
            Some(_) if self.partitions > 1 => {
                step.progress.end_backfill(event.table);

                if self.settings.deletes_stale_rows {
                    let cause = self.unordered(event);
                    let message = format!("a repeated copy did not remove stale rows, because {cause}");
                    step.progress.mark(event.table, Difference::ExtraRows, message);
                }
                None
            }
            Some(CopyMarker::Begin(id)) => {
                let awaited_backfill = step.progress.state.tables[event.table].awaits_backfill;
                let backfill = begin_backfill(&mut step.progress, event, id);

                if !self.settings.deletes_stale_rows
                    && backfill.as_ref().is_some_and(|it| awaited_backfill || !it.has_key)
                {
                    let message = "it was copied again, and the sink's settings keep its earlier rows".to_owned();
                    step.progress.mark(event.table, Difference::ExtraRows, message);
                }
                backfill.map(Marker::Begin)
            }
            Some(CopyMarker::End(id)) => {
                let backfill = self.end_backfill(&mut step.progress, event, &id);

                step.progress.state.tables[event.table].is_abandoned = false;
                backfill.map(Marker::End)
            }
        };

        step.work.marker = marker.filter(|_| self.settings.deletes_stale_rows);
    }

    fn end_backfill(&self, progress: &mut Progress, event: Event<'_>, id: &str) -> Option<Backfill> {
        let table = &progress.state.tables[event.table];

        if table.last_copy.as_deref() != Some(id) {
            if !table.awaits_backfill {
                progress.mark_for_backfill(event.table, "the sink did not get the start of a repeated copy");
            }
            return None;
        }

        let mut backfill = table.backfill.clone()?;
        let begin = RowOffset::start_of(backfill.begin);
        let is_merged =
            |other: &Table| other.target == table.target && other.source != table.source && other.next_offset > begin;

        if !self.settings.deletes_stale_rows {
            backfill.marks.insert(Difference::ExtraRows.name().to_owned());
        } else if table.is_shared && Rule::SpareSharedTables.applies() {
            progress.abandon_backfill(event.table, SHARED);
            return None;
        } else if progress.state.tables.iter().any(is_merged) {
            let cause = "its rows come from several databases. If that is intended, set delete.stale.rows=false";
            progress.abandon_backfill(event.table, cause);
            return None;
        } else {
            progress.state.tables[event.table].unwritten.remove(RowOffset::default()..begin);
            progress.state.tables[event.table].is_foreign = false;
            progress.state.tables[event.table].coverage = (!backfill.has_key).then_some(Coverage::Always);
            progress.set_earlier_rows(event.table, None);
        }

        progress.end_backfill(event.table);

        // The target may have lost the transaction that knew of a mark on the topic.
        progress.state.repaired.entry(progress.row.topic.clone()).or_default();
        progress.state.repaired.insert(backfill.table.to_string(), backfill.marks.clone());
        Some(backfill)
    }
}

fn skipped(record: &Entry<'_>) -> String {
    format!("the change at offset {} of {} was skipped", record.original_offset, record.original)
}

/// Moves past a record. The offsets before it that have no record need not be written.
fn advance(progress: &mut Progress, record: &Entry<'_>, span: &Range<RowOffset>) {
    if span.start > progress.cursor {
        progress.state.tables.iter_mut().for_each(|table| table.unwritten.remove(progress.cursor..span.start));
    }

    progress.cursor = progress.cursor.max(span.end);
    progress.set_next(progress.next().max(span.end));

    // The record's table now has a mark of its own, or the topic has no table.
    if progress.state.is_topic_marked && !record.value.value.is_null() {
        progress.state.is_topic_marked = false;

        if progress.state.tables.iter().all(|table| table.target.to_string() != progress.row.topic) {
            progress.state.repaired.entry(progress.row.topic.clone()).or_default();
        }
    }
}

/// Returns `None` if this copy has been abandoned at its begin marker.
fn begin_backfill(progress: &mut Progress, event: Event<'_>, id: String) -> Option<Backfill> {
    if progress.state.tables[event.table].last_copy.as_ref() == Some(&id) {
        return None;
    }

    progress.end_backfill(event.table);
    let table = &mut progress.state.tables[event.table];

    let begin = event.record.original_offset;
    let hash = XxHash3_64::oneshot(format!("{} {begin} {id}", progress.row.id).as_bytes());
    let work_table = TargetName { schema: table.target.schema.clone(), name: format!("__connect_copy_{hash:016x}") };
    let has_key = key_columns(event.record).is_some_and(|columns| !columns.is_empty());

    table.awaits_backfill = false;
    table.is_marked = false;
    table.is_superseded = false;
    table.is_abandoned = false;
    table.coverage = None;
    table.last_copy = Some(id);
    table.backfill = Some(Backfill {
        begin,
        table: table.target.clone(),
        work_table,
        has_key,
        marks: BTreeSet::new(),
        further_rows: 0,
    });
    table.backfill.clone()
}
