//! Pauses and moves one partition, and reports on its tables.

use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use connect_api::sink::Offsets;
use connect_api::tables::{TableReporter, TableState};
use connect_api::{SinkTaskContext, TopicPartition};
use connect_change_events::Entry;
use connect_copy::memo_keys::{EARLIER_ROWS_SUFFIX, POSITION_PREFIX, SHAPES_INFIX, UNCHECKED_SUFFIX};
use tokio::time::Instant;

use super::Settings;
use super::shape_memos::ShapeMemos;
use crate::progress::{Mark, Progress, SinkRequest};
use crate::row_offset::RowOffset;
use crate::rule::Rule;
use crate::store::{self, Failure, Store};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const HANDOVER_POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// How long a copy may send only changes before the table is reported. Its source may never end it.
const SILENCE_MAX: Duration = Duration::from_secs(300);
const SILENT_COPY: &str = "the source has stopped in the middle of a repeated copy. Until it continues, stale rows \
    remain, and the table may get no changes. Copy the table again";

pub(super) struct Partition {
    context: SinkTaskContext,
    pub name: TopicPartition,
    /// The ID of its stored row.
    pub id: String,
    /// Where it continues without a stored position: at first the consumer group's offset, and then the last commit's.
    pub fallback_offset: i64,
    /// Set if the topic is in an embedded store.
    embedded_store: Option<u32>,
    /// The offset before which the topic is known to have the very records that were written.
    ///
    /// An embedded store that is restored from a backup assigns the later offsets again. Its consumer group's offset
    /// comes from the same backup, so the task starts there, and checks the records up to its stored position.
    checked_until: RowOffset,
    /// The position in the memo that exists while it is beyond that offset.
    unchecked_position: Option<i64>,
    pub shapes: ShapeMemos,
    /// `None` while it is paused.
    pub progress: Option<Progress>,
    /// Whether this task has replaced the stored token.
    pub has_fenced: bool,
    /// Whether it has the memo for earlier rows.
    pub has_earlier_rows: bool,
    /// Whether it was moved during this call, so that the records of the call do not follow its cursor.
    has_moved: bool,
    /// The first offset that is not in the target, from a move or a pause until the worker has followed it.
    limit: Option<i64>,
    retry_at: Instant,
    wait: Option<Wait>,
    /// The marks that were stored for a step which has not been committed yet.
    stored_marks: Vec<Mark>,
    pub last_read: Instant,
    /// The offset at which a handover waits for another record, and since when.
    pub handover_wait: Option<(i64, Instant)>,
    /// Whether the status of its tables may have changed.
    needs_report: bool,
    /// The tables that are reported as being copied again.
    backfilled: Vec<String>,
}

struct Wait {
    table: String,
    /// The wait ends once the records before this offset are written.
    until: RowOffset,
}

pub(super) fn row_id(context: &SinkTaskContext, settings: &Settings, name: &TopicPartition) -> String {
    store::row_id(&settings.connector, context.topic_id(&name.topic).unwrap_or_default(), name)
}

/// The topic IDs of an embedded store have at most 96 bits, whereas Kafka uses all 128. The bits above the
/// lowest 64 identify the store.
fn embedded_store(topic_id: u128) -> Option<u32> {
    u32::try_from(topic_id >> u64::BITS).ok()
}

impl Partition {
    pub fn new(context: &SinkTaskContext, settings: &Settings, name: &TopicPartition) -> Partition {
        let group_offset = context.read_start(name).unwrap_or(0);

        Partition {
            context: context.clone(),
            name: name.clone(),
            id: row_id(context, settings, name),
            fallback_offset: group_offset,
            embedded_store: context.topic_id(&name.topic).and_then(embedded_store),
            checked_until: RowOffset::start_of(group_offset),
            unchecked_position: None,
            shapes: ShapeMemos::default(),
            progress: None,
            has_fenced: false,
            has_earlier_rows: false,
            has_moved: false,
            limit: None,
            retry_at: Instant::now(),
            wait: None,
            stored_marks: Vec::new(),
            last_read: Instant::now(),
            handover_wait: None,
            needs_report: false,
            backfilled: Vec::new(),
        }
    }

    pub fn close(self) {
        for table in self.wait.iter().map(|wait| &wait.table).chain(&self.backfilled) {
            self.tables().remove(table);
        }
    }

    pub fn memo_key(&self) -> String {
        format!("{POSITION_PREFIX}{}:{}", self.name.topic, self.name.partition)
    }

    pub fn earlier_rows_key(&self) -> String {
        format!("{}{EARLIER_ROWS_SUFFIX}", self.memo_key())
    }

    fn unchecked_key(&self) -> String {
        format!("{}{UNCHECKED_SUFFIX}", self.memo_key())
    }

    /// Takes what earlier tasks have noted.
    pub fn load_memos(&mut self, memos: &BTreeMap<String, String>) {
        self.shapes = ShapeMemos::load(format!("{}{SHAPES_INFIX}", self.memo_key()), memos);
        self.unchecked_position = memos.get(&self.unchecked_key()).and_then(|memo| memo.parse().ok());
    }

    fn update_unchecked_memo(&mut self) {
        let Some(progress) = &self.progress else { return };
        let position = Some(progress.next()).filter(|next| self.checked_until < *next).map(RowOffset::rounded_up);

        if std::mem::replace(&mut self.unchecked_position, position) != position {
            self.tables().set_memo(&self.unchecked_key(), position.map(|position| position.to_string()));
        }
    }

    pub fn set_earlier_rows_memo(&mut self, has_rows: bool) {
        if std::mem::replace(&mut self.has_earlier_rows, has_rows) != has_rows {
            self.tables().set_memo(&self.earlier_rows_key(), has_rows.then(|| "true".to_owned()));
        }
    }

    pub fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    /// Returns whether a call without its records has nothing to do for it.
    pub fn is_idle(&self) -> bool {
        let is_settled =
            |progress: &Progress| !progress.is_dirty && !progress.is_deferring && progress.conflicts.is_empty();

        self.progress.as_ref().is_some_and(is_settled) && !self.is_waiting() && !self.has_new_table()
    }

    pub fn is_due(&self) -> bool {
        self.retry_at <= Instant::now()
    }

    /// Returns when the partition needs a call even without new records.
    pub fn retry_at(&self) -> Option<Instant> {
        let is_held_up = self.progress.as_ref().is_none_or(|progress| match progress.is_deferring {
            true => !progress.is_backfilling(),
            false => !progress.conflicts.is_empty(),
        });

        is_held_up.then_some(self.retry_at)
    }

    pub fn retry_soon(&mut self) {
        let waited = self.handover_wait.map_or(Duration::ZERO, |(_, since)| since.elapsed());

        self.retry_at = Instant::now() + (waited / 2).clamp(POLL_INTERVAL, HANDOVER_POLL_INTERVAL_MAX);
    }

    /// Returns how long a handover has waited while a topic was at this offset.
    pub fn handover_waited(&mut self, offset: i64) -> Duration {
        self.handover_wait.take_if(|(earlier, _)| *earlier != offset);

        self.handover_wait.get_or_insert((offset, Instant::now())).1.elapsed()
    }

    pub fn has_new_table(&self) -> bool {
        self.progress.iter().flat_map(|it| &it.state.tables).any(|table| table.exists && table.facts.is_none())
    }

    /// Takes the offset that the worker has reached, which also covers the records that it has dropped.
    pub fn committable(&self, reached: i64) -> Option<i64> {
        let limit = match &self.progress {
            Some(progress) if progress.withholds_offset() => return None,
            Some(progress) => {
                let unfinished_block = Some(progress.next()).filter(|next| next.is_inside_block());
                progress.first_unwritten().or(unfinished_block).map_or(reached, |first| first.offset)
            }
            None => self.limit?,
        };

        Some(limit.min(reached))
    }

    pub fn pause(&mut self) {
        if let Some(progress) = self.progress.take() {
            let limit = progress.written_until().min(self.checked_until).offset;

            self.limit = (!progress.withholds_offset()).then_some(limit);
            self.seek(limit);
        }

        self.context.pause(slice::from_ref(&self.name));
    }

    /// Forgets a position that the target no longer has. `stored` is the offset that it has instead.
    pub fn forget(&mut self, stored: i64) {
        tracing::warn!(partition = %self.name, stored, "the target has another position than this task has written");

        let progress = self.progress.take().filter(|progress| !progress.withholds_offset());
        self.limit = progress.map(|progress| progress.written_until().min(self.checked_until).offset.min(stored));
        self.retry_at = Instant::now();
    }

    pub fn resume(&mut self, mut progress: Progress) {
        progress.is_dirty |= !self.has_fenced || !progress.state.leftovers.is_empty();
        progress.is_dirty |= !progress.state.repaired.is_empty() || !progress.new_names.is_empty();
        progress.is_dirty |= progress.is_key_due();

        // The source was not to blame for the silence.
        if progress.state.missing_key.is_some() {
            self.last_read = Instant::now();
        }

        progress.state.embedded_store = self.embedded_store;
        self.has_earlier_rows = progress.had_earlier_rows;

        if !(self.embedded_store.is_some() && progress.recognizes_records()) {
            self.checked_until = progress.next();
        }

        self.seek(progress.cursor.min(self.checked_until).offset);
        self.context.resume(slice::from_ref(&self.name));

        self.progress = Some(progress);
        self.needs_report = true;
    }

    pub fn seek(&mut self, offset: i64) {
        self.context.offset(Offsets::from([(self.name.clone(), offset)]));
        self.has_moved = true;
    }

    pub fn on_reset(&mut self, offset: i64) {
        // A paused partition meets the same reset when it seeks to its stored position.
        let Some(progress) = &mut self.progress else { return };

        let start = RowOffset::start_of(offset);

        // Retention has only deleted records that were about to be checked.
        if self.checked_until < start && start <= progress.cursor {
            self.checked_until = start;
            return;
        }

        progress.on_reset(offset);
        self.checked_until = start;

        if let Some(wait) = &mut self.wait {
            wait.until = RowOffset::default();
        }
    }

    /// Tries the unwritten records again, unless a repeated copy is about to remove the rows that are in their way.
    pub fn end_deferral_if_due(&mut self) {
        if self.progress.as_ref().is_some_and(|it| it.is_deferring && !it.is_backfilling() && self.is_due()) {
            self.pause();
        }
    }

    /// Moves the position back if one of the records before it is not the one that was written.
    pub fn check_offsets(&mut self, records: &[Entry<'_>]) {
        let Some(progress) = self.progress.as_mut().filter(|_| !self.has_moved) else { return };
        let position = progress.next();
        let Some(last) = records.last().filter(|_| self.checked_until < position) else { return };

        let is_ordered = self.context.partition_count(&self.name.topic).unwrap_or(1) == 1;
        let mut unchecked = records.iter().filter(|it| (self.checked_until..position).contains(&RowOffset::of(it)));
        let unseen = unchecked.find(|record| progress.is_unseen(record, is_ordered));

        match unseen.filter(|_| Rule::MarkAfterReusedOffset.applies()) {
            Some(record) => {
                let offset = record.original_offset;
                let position = position.offset;
                tracing::warn!(partition = %self.name, offset, position, "the topic has reused offsets, as after a restore");

                progress.on_reused_offset(offset);
                self.checked_until = RowOffset::start_of(offset);
            }
            None => self.checked_until = RowOffset::after(last).clamp(self.checked_until, position),
        }
    }

    /// Returns the records to handle in this call, after any conflicts that are due. `None` means that there is no work.
    pub fn take_work<'a>(&mut self, mut records: Vec<Entry<'a>>) -> Option<Vec<Entry<'a>>> {
        let progress = self.progress.as_mut()?;

        if self.has_moved {
            records.clear();
        } else if records.first().is_some_and(|first| RowOffset::after(first) <= progress.cursor) {
            records.retain(|record| RowOffset::after(record) > progress.cursor);
        }

        if !progress.conflicts.is_empty() && self.retry_at <= Instant::now() {
            let conflicts: Vec<Entry<'a>> = std::mem::take(&mut progress.conflicts);
            records.splice(..0, conflicts);
        }
        (progress.is_dirty || !records.is_empty()).then_some(records)
    }

    /// Queues marks and their sink requests. A step that is tried again does not repeat them.
    pub fn queue_marks(&mut self, marks: &[Mark]) {
        for mark in marks {
            if self.stored_marks.contains(mark) {
                continue;
            }

            tracing::warn!(table = mark.table, "the table may differ from its source: {}", mark.message);
            self.tables().mark_with_cause(&mark.table, mark.difference, mark.cause, &*mark.message);

            match &mark.sink_request {
                SinkRequest::Nothing => {}
                SinkRequest::Table(table) => self.tables().want_copy(&self.name.topic, Some(table), fastrand::u64(..)),
                SinkRequest::Topic => self.tables().want_copy(&self.name.topic, None, fastrand::u64(..)),
            }
            self.stored_marks.push(mark.clone());
        }
    }

    pub fn on_commit(&mut self, mut progress: Progress) {
        self.stored_marks.retain(|mark| mark.offset > progress.cursor);
        self.fallback_offset = progress.written_until().offset;

        if self.progress.as_ref().is_some_and(|before| self.checked_until >= before.next()) {
            self.checked_until = progress.next();
        }

        let tables = self.tables();
        self.shapes.update(&progress.state.tables, &tables);

        progress.marks.clear();
        self.set_earlier_rows_memo(progress.has_earlier_rows());

        if !std::mem::replace(&mut self.has_fenced, true) {
            self.tables().set_memo(&self.memo_key(), Some(self.id.clone()));
        }

        // A short copy may end before the next report, which still has to reset the table's status.
        for name in progress.state.tables.iter().filter(|it| it.backfill.is_some()).map(|it| it.target.to_string()) {
            if !self.backfilled.contains(&name) {
                self.backfilled.push(name);
            }
        }

        self.progress = Some(progress);
        self.needs_report = true;
    }

    pub fn begin_wait(&mut self, record: Option<&Entry<'_>>, failure: &Failure, delay: Duration) {
        let earlier = self.wait.take();
        let table = self.table_name(record).or_else(|| Some(earlier.as_ref()?.table.clone()));
        let table = table.unwrap_or_else(|| self.name.topic.to_string());

        if earlier.as_ref().is_none_or(|wait| wait.table != table) {
            earlier.iter().for_each(|wait| self.tables().remove(&wait.table));

            let error = failure.error();
            tracing::warn!(table, partition = %self.name, %error, "cannot write the table; its records wait");
        }

        self.tables().set(&table, failure.status.clone().with_topic(&*self.name.topic));
        self.retry_at = Instant::now() + delay;

        let until = record.map(RowOffset::after).or(earlier.map(|wait| wait.until));
        self.wait = Some(Wait { table, until: until.unwrap_or_default() });
    }

    fn table_name(&self, record: Option<&Entry<'_>>) -> Option<String> {
        let progress = self.progress.as_ref()?;
        let index = match record.and_then(|record| Some((record, record.event().ok()??))) {
            Some((record, event)) => progress.find(record, event.table)?,
            None => 0,
        };

        Some(progress.state.tables.get(index)?.target.to_string())
    }

    pub fn end_put(&mut self, store: &impl Store) {
        self.has_moved = false;
        self.update_unchecked_memo();

        if std::mem::take(&mut self.needs_report) {
            self.report(store);
        }
    }

    fn report(&mut self, store: &impl Store) {
        let tables = self.tables();
        let Some(progress) = &self.progress else { return };

        let is_over = |wait: &mut Wait| progress.first_unwritten().is_none() && progress.next() >= wait.until;
        if let Some(Wait { table, .. }) = self.wait.take_if(is_over) {
            tracing::info!(table, "the table no longer waits");

            match progress.state.tables.iter().any(|known| known.target.to_string() == table) {
                true => tables.set(&table, store.status(&table, TableState::Streaming, &self.name.topic)),
                false => tables.remove(&table),
            }
        }

        // A table that version 0.6 has written without positions enters the state only with its next record.
        if progress.state.tables.is_empty() {
            for name in store.written_tables(&self.name.topic).iter().filter(|name| tables.status(name).is_none()) {
                tables.set(name, store.status(name, TableState::Streaming, &self.name.topic));
            }
        }

        let backfilled = std::mem::take(&mut self.backfilled);
        for table in &progress.state.tables {
            let name = table.target.to_string();
            if table.is_absent {
                let is_listed = tables.status(&name).is_some_and(|it| it.topic.as_deref() == Some(&*self.name.topic));
                if is_listed && self.wait.is_none() {
                    tables.remove(&name);
                }
                continue;
            }

            let current = tables.status(&name).map(|status| status.state);

            // Otherwise the store reports on the tables that it writes.
            let mut status = match &table.backfill {
                _ if current == Some(TableState::Waiting) => continue,
                Some(_) => store.status(&name, TableState::Copying, &self.name.topic),
                None if current.is_some() && !backfilled.contains(&name) => continue,
                None => store.status(&name, TableState::Streaming, &self.name.topic),
            };

            if table.backfill.is_some() && self.last_read.elapsed() > SILENCE_MAX {
                status = status.with_problem(SILENT_COPY);
            }

            tables.set(&name, status);
            self.backfilled.extend(table.backfill.is_some().then_some(name));
        }
    }

    fn tables(&self) -> TableReporter {
        self.context.health().tables()
    }
}
