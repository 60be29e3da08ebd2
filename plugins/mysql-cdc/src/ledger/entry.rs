//! Tracks whether one table's rows have to be sent, and keeps its memo, marks and status up to date.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use connect_api::Value;
use connect_api::tables::Difference::{self, ExtraRows, MissingRows, WrongValues};
use connect_api::tables::{MEMO_BYTES_MAX, TableState, TableStatus};
use connect_capture::{Failures, oversized_row_cause};
use connect_copy::backfill::{Coverage, DIFFERENCES, Lifecycle, Pause, Phase, Progress};
use connect_copy::memo_keys::WANTED_CHECK_PREFIX;
use connect_sql::SqlError;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Policy;
use super::layout::Layout;
use super::partitions::{EmptiedRanges, KnownPartitions};
use crate::catalog::{Ancestor, CascadingKey, ComputedColumns, RangePartitions};
use crate::reader::KeyCursor;
use crate::records::SentField;
use crate::statement::{ColumnChanges, PartitionChange};
use crate::table::{TableDefinition, TableName};

/// A recurring cause renews its mark this often.
const MARK_INTERVAL: Duration = Duration::from_secs(1);
const LARGE_TABLE_ROWS: u64 = 100_000;
const CASCADE: &str = "a foreign key may have deleted or changed its rows, which the server does not log";

/// This is a stored format, so a new field needs a default.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Memo {
    pub name: TableName,
    /// The ID in its shapes.
    id: u64,
    layout: Layout,
    ancestors: Vec<Ancestor>,
    /// `None` until a catalog check has found them for a source that sends cascade events.
    #[serde(skip_serializing_if = "Option::is_none")]
    foreign_keys: Option<Vec<CascadingKey>>,
    /// Whether a cascade has ever been left to the sink, which may be yet to repair it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_cascade_events: bool,
    /// `None` unless they are known ranges, and the source sends cascade events.
    #[serde(skip_serializing_if = "Option::is_none")]
    partitions: Option<KnownPartitions>,
    /// Whether a key has ever had an invalid date, which need not be within the range of its partition.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_invalid_key_date: bool,
    estimated_rows: u64,
    /// Whether its first copy has yet to begin.
    is_new: bool,
    /// Whether Debezium's connector has sent its earlier events.
    is_inherited: bool,
    #[serde(flatten, with = "super::stored_lifecycle")]
    lifecycle: Lifecycle,
    /// Whether a cascade has yet to be reported to the worker.
    needs_check: bool,
    /// Whether it was dropped, or is no longer selected.
    is_gone: bool,
    /// The committed part of an unfinished copy.
    attempt: Option<Attempt>,
}

impl Memo {
    /// Omits parts if the memo is too large, because a lost memo would make the table look new.
    fn to_json(&self) -> String {
        let serialize = |memo: &Memo| serde_json::to_string(memo).expect("all map keys are numbers");

        let json = serialize(self);
        if json.len() <= MEMO_BYTES_MAX {
            return json;
        }

        let mut shorter = self.clone();
        shorter.layout.types.forget_types();
        shorter.partitions = None;

        let json = serialize(&shorter);
        if json.len() <= MEMO_BYTES_MAX {
            return json;
        }

        // Without these parts, a restart only copies the table again.
        shorter.ancestors.clear();
        shorter.foreign_keys = None;
        shorter.layout = Layout::default();
        shorter.lifecycle.require();
        serialize(&shorter)
    }
}

/// How far one copy of a table has come.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Attempt {
    pub id: u64,
    pub has_markers: bool,
    pub after: Option<KeyCursor>,
    rows: u64,
    is_complete: bool,
}

impl Attempt {
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    fn coverage(&self) -> Coverage {
        Coverage { has_all_rows: true, has_markers: self.has_markers }
    }
}

pub(crate) struct Entry {
    /// The name in reports.
    label: String,
    topic: String,
    policy: Arc<Policy>,
    memo: Memo,
    /// The sent part of the copy in the memo.
    attempt: Option<Attempt>,
    /// Whether a target may have rows that no event will remove.
    needs_markers: bool,
    has_started_over: bool,
    /// Why the table cannot be captured.
    problem: Option<String>,
    /// Why some of its changes may be missed.
    warning: Option<String>,
    failures: Failures,
    pause: Pause,
    marked_at: Option<Instant>,
}

impl Entry {
    pub(super) fn create(name: TableName, topic: String, policy: Arc<Policy>) -> Entry {
        let is_new = policy.reads_existing_rows;
        let mut memo = Memo { name, id: fastrand::u64(..), is_new, ..Memo::default() };
        if is_new {
            memo.lifecycle.require();
        }

        let entry = Entry { needs_markers: !is_new, ..Entry::restore(memo, topic, policy) };
        entry.store();
        entry.policy.require_flush();
        entry
    }

    pub(super) fn restore(mut memo: Memo, topic: String, policy: Arc<Policy>) -> Entry {
        // The begin marker may not have been committed.
        if memo.attempt.take_if(|attempt| attempt.after.is_none()).is_some() {
            memo.lifecycle.require();
        }
        if let Some(attempt) = &memo.attempt {
            memo.lifecycle.resume(attempt.coverage());
        }

        let entry = Entry {
            label: memo.name.to_string(),
            topic,
            policy,
            attempt: memo.attempt.clone(),
            memo,
            needs_markers: true,
            has_started_over: false,
            problem: None,
            warning: None,
            failures: Failures::default(),
            pause: Pause::default(),
            marked_at: None,
        };
        entry.report();
        entry
    }

    pub fn name(&self) -> &TableName {
        &self.memo.name
    }

    pub fn label(&self) -> &str {
        &self.label
    }

    pub fn shape_id(&self) -> String {
        format!("{:x}", self.memo.id)
    }

    pub fn ancestors(&self) -> &[Ancestor] {
        &self.memo.ancestors
    }

    /// Returns `None` unless the cascades into this table may become events.
    pub fn foreign_keys(&self) -> Option<&[CascadingKey]> {
        self.memo.foreign_keys.as_deref().filter(|_| self.policy.sends_cascades)
    }

    /// Returns whether a cascade that was left to the sink may have deleted some of its rows.
    pub fn may_have_lost_rows(&self) -> bool {
        self.memo.has_cascade_events
            && self.foreign_keys().unwrap_or_default().iter().any(|it| it.actions.deletes_on_delete)
    }

    /// Orders the tables that are ready. Small ones precede a long copy, and recurring ones take turns.
    pub fn rank(&self) -> impl Ord + use<> {
        let rows = self.attempt.as_ref().map_or(0, |attempt| attempt.rows).max(self.memo.estimated_rows);

        (rows > LARGE_TABLE_ROWS, self.attempt.is_none(), self.pause.until(), rows)
    }

    pub fn attempt(&self) -> Option<&Attempt> {
        self.attempt.as_ref()
    }

    pub fn is_new(&self) -> bool {
        self.memo.is_new
    }

    pub fn is_inherited(&self) -> bool {
        self.memo.is_inherited
    }

    /// Takes a new table over from Debezium's connector.
    pub fn inherit(&mut self, has_sent_rows: bool) {
        self.memo.is_inherited = true;

        if has_sent_rows {
            self.memo.is_new = false;
            self.memo.lifecycle.waive();
            self.needs_markers = true;
        }
        self.store();
    }

    pub fn is_gone(&self) -> bool {
        self.memo.is_gone
    }

    pub fn was_defined(&self) -> bool {
        self.memo.layout.is_known()
    }

    pub fn is_captured(&self) -> bool {
        !self.memo.is_gone && self.problem.is_none()
    }

    fn phase(&self) -> Phase {
        let progress = match &self.attempt {
            None => Progress::None,
            Some(attempt) if attempt.is_complete => Progress::Sent,
            Some(_) => Progress::Reading,
        };

        // This runs for every table before each chunk, so most tables should not read the clock.
        let lifecycle = &self.memo.lifecycle;
        let is_paused = lifecycle.needs_backfill() && self.policy.pacer.lock().is_paused(&self.pause, Instant::now());

        lifecycle.phase(progress, self.policy.copies_automatically, is_paused)
    }

    pub fn awaits_rows(&self) -> bool {
        self.is_captured() && self.phase() != Phase::Idle
    }

    pub fn may_be_read(&self) -> bool {
        self.is_captured() && self.failures.is_ready()
    }

    /// Returns whether a copy can begin or continue now.
    pub fn is_ready(&self) -> bool {
        matches!(self.phase(), Phase::Due | Phase::Copying) && self.may_be_read()
    }

    /// Marks the table, and queues a copy. A running copy continues, since recurring marks would never let one end.
    pub fn mark_for_backfill(&mut self, difference: Difference, cause: &str) {
        // The cause may have changed them unnoticed.
        self.set_partitions(None);

        self.needs_markers |= self.was_defined();
        if self.memo.is_new || self.memo.is_gone {
            return;
        }

        if !self.memo.lifecycle.needs_another_backfill() {
            self.marked_at = None;
            self.pause.on_mark(Instant::now());
        }
        self.memo.lifecycle.schedule();

        let remedy = match (self.policy.copies_automatically, self.policy.sends_markers, difference) {
            (_, false, ExtraRows) => "Removed rows get no delete events. Check the consumers, and dismiss this mark",
            (true, ..) => "It will be copied again",
            (false, ..) => "Copy it again with `connect-node snapshot`",
        };
        self.mark(difference, cause, remedy);
    }

    /// Like [`Entry::mark_for_backfill`], for a statement. A running copy starts over, but only once.
    pub fn on_rewrite(&mut self, difference: Difference, cause: &str) {
        self.memo.layout.types.forget_computed();

        if self.attempt.is_some() && !std::mem::replace(&mut self.has_started_over, true) {
            self.abandon_copy();
        }
        self.mark_for_backfill(difference, cause);

        // The server does not confirm the drop of a table that the user may not read.
        if self.problem.is_some() && !self.was_defined() {
            let is_dropped = false;
            self.depart(is_dropped);
        }
    }

    pub fn on_cascade(&mut self) {
        let is_small = self.memo.estimated_rows <= self.policy.cascade_rows_max;

        if self.memo.lifecycle.is_required() || (is_small && self.policy.sends_markers) {
            self.mark_for_backfill(ExtraRows, CASCADE);
        } else {
            self.request_check();
        }
    }

    /// Has the table verified and repaired, whatever its size.
    pub fn request_check(&mut self) {
        if !std::mem::replace(&mut self.memo.needs_check, true) {
            self.store();
        }
    }

    /// Notes that a cascade may be left to the sink.
    pub fn expect_cascade_events(&mut self) {
        if self.foreign_keys().is_some() && !std::mem::replace(&mut self.memo.has_cascade_events, true) {
            self.store();
        }
    }

    /// Takes what a catalog check has found.
    pub fn on_foreign_keys(&mut self, keys: Vec<CascadingKey>) {
        let keys = self.policy.sends_cascades.then_some(keys);
        if keys == self.memo.foreign_keys {
            return;
        }

        // An unfinished repair of its parents would no longer lead to the right rows.
        self.memo.needs_check |= self.memo.has_cascade_events && self.memo.foreign_keys.is_some();
        self.memo.foreign_keys = keys;
        self.store();
    }

    /// Takes what a catalog check has found after this many transactions.
    pub fn on_partitions(&mut self, list: Option<RangePartitions>, transactions: u64) {
        let list = list.filter(|_| self.policy.sends_cascades);
        let unchanged = self.memo.partitions.as_ref().filter(|known| Some(&known.list) == list.as_ref());
        let since = unchanged.map_or(transactions, |known| known.since.min(transactions));

        self.set_partitions(list.map(|list| KnownPartitions { since, list }));
    }

    /// Handles the statement that follows this many transactions. Returns the rows that a sink has to ask for, or else
    /// marks the table if it has lost any.
    pub fn on_partition_change(&mut self, change: &PartitionChange, transactions: u64) -> Option<EmptiedRanges> {
        let before = self.memo.partitions.clone().filter(|known| known.since <= transactions);
        let emptied = before.as_ref().and_then(|known| known.ranges_of(change.emptied()));
        self.set_partitions(before.and_then(|known| known.after(change, transactions)));

        if change.emptied().is_empty() {
            return None;
        }
        if !self.policy.sends_cascades {
            self.on_rewrite(ExtraRows, "a statement may have changed its rows without events");
            return None;
        }

        let obstacle = if self.memo.has_invalid_key_date {
            "its key has had an invalid date"
        } else if emptied.is_none() {
            "it is not a known range of an integer or a time"
        } else {
            return emptied;
        };

        self.on_emptied_partition(obstacle);
        None
    }

    /// Has the whole table copied again, because of this obstacle to a repair.
    pub fn on_emptied_partition(&mut self, obstacle: &str) {
        let cause = format!("a partition was dropped or truncated, and cannot be repaired alone because {obstacle}");

        self.on_rewrite(ExtraRows, &cause);
    }

    /// This is also stored without cascade events, because a conversion to `copy` turns them on.
    pub fn on_invalid_key_date(&mut self) {
        if !std::mem::replace(&mut self.memo.has_invalid_key_date, true) {
            self.store();
        }
    }

    fn set_partitions(&mut self, partitions: Option<KnownPartitions>) {
        if partitions != self.memo.partitions {
            self.memo.partitions = partitions;
            self.store();
        }
    }

    /// Asks the worker to repair the cascades since the last call.
    pub fn report_cascades(&mut self) {
        if !self.memo.needs_check {
            return;
        }

        let remedy = if self.policy.sends_markers {
            "Its copies will be verified and repaired"
        } else {
            "Those rows get no events. Change them before their parents, or let the consumers apply the foreign key"
        };

        self.marked_at = None;
        self.mark(ExtraRows, CASCADE, remedy);
        self.set_wanted_check(Some(format!("{:016x}", fastrand::u64(..))));

        self.memo.needs_check = false;
        self.store();
    }

    pub fn on_lossy_value(&mut self, column: &str) {
        let cause = format!("its column {column} has an invalid date or string, which an event cannot hold");

        self.mark(WrongValues, &cause, "Correct the value, and run `connect-node snapshot`");
    }

    pub fn on_oversized_row(&mut self, reason: &str) {
        self.mark(MissingRows, &oversized_row_cause(reason), "Then run `connect-node snapshot`");
    }

    pub fn on_alter(&mut self, changes: &ColumnChanges) {
        // It may have dropped a foreign key that no catalog check has seen.
        self.needs_markers |= self.was_defined();

        let outcome = self.memo.layout.alter(changes, self.policy.states_initial_values);
        let has_redefined_key = self.memo.layout.has_redefined_key();

        if let Err(cause) = outcome {
            self.on_rewrite(MissingRows, &cause);
        } else if has_redefined_key || (changes.has_redefinition() && self.is_between_markers()) {
            // The key may have another order, in which the cursor would skip rows.
            self.abandon_copy();

            if has_redefined_key && !self.policy.allows_new_formats {
                self.on_rewrite(MissingRows, "the new definition of its key may have changed the keys of its events");
            }
        }

        self.store();
    }

    /// Takes the definition of the following events. See [`Layout::update`].
    ///
    /// Returns, by the index of a column, the value that the definition event must have as its default.
    pub fn on_definition(&mut self, definition: &TableDefinition, fields: &[SentField]) -> Vec<(usize, Value)> {
        let earlier = self.memo.clone();
        let change = self.memo.layout.update(definition, fields, self.policy.allows_new_formats);
        self.memo.is_gone = false;

        if let Some(cause) = change.backfill_cause {
            self.abandon_copy();
            self.mark_for_backfill(MissingRows, &cause);
        }

        if change.has_other_fields && self.is_between_markers() {
            self.abandon_copy();
        }

        for column in change.excluded.iter().filter(|_| self.policy.sends_markers && !self.policy.sends_shapes) {
            let message = "it is now excluded, but the copy and the topic keep its earlier values. Drop or clear it in \
                           the copy, and dismiss this mark";
            self.policy.reporter.mark(&format!("{}.{column}", self.label), WrongValues, message);
        }

        if self.memo != earlier {
            self.store();
        }
        change.initial_values
    }

    /// Returns whether a repeated copy is being read. A sink gives it up if the columns change.
    fn is_between_markers(&self) -> bool {
        self.attempt.as_ref().is_some_and(|attempt| attempt.has_markers && !attempt.is_complete)
    }

    pub fn on_computed_columns(&mut self, columns: &ComputedColumns) {
        if self.memo.layout.types.set_computed(columns) {
            self.store();
        }
    }

    pub fn on_catalog_check(&mut self, ancestors: Vec<Ancestor>, estimated_rows: u64, warning: Option<String>) {
        let has_new_ancestor = ancestors.iter().any(|ancestor| !self.memo.ancestors.contains(ancestor));
        let has_changed = ancestors != self.memo.ancestors;

        // The estimate can be far below the count of the last copy.
        self.memo.estimated_rows = self.memo.estimated_rows.max(estimated_rows);
        self.memo.ancestors = ancestors;
        self.warning = warning;

        if !self.awaits_rows() {
            self.failures = Failures::default();
        }
        self.set_problem(None);

        if has_new_ancestor && self.was_defined() && self.policy.sends_markers && self.policy.hides_cascades() {
            self.on_cascade();
        }
        if has_changed {
            // An unfinished repair of a former ancestor would no longer lead here.
            self.memo.needs_check |= self.memo.has_cascade_events;
            self.store();
        }
    }

    pub fn set_problem(&mut self, problem: Option<String>) {
        self.memo.is_gone &= problem.is_none();
        self.problem = problem;

        self.report();
    }

    /// Stops tracking a table that is dropped or no longer selected. It is copied again if it returns.
    pub fn depart(&mut self, is_dropped: bool) {
        if std::mem::replace(&mut self.memo.is_gone, true) {
            return;
        }

        self.memo.ancestors.clear();
        self.memo.foreign_keys = None;
        self.memo.needs_check = false;
        self.memo.lifecycle.forget_marks();
        self.remove_marks(DIFFERENCES);

        if is_dropped && self.was_defined() && !self.policy.sends_shapes {
            let remedy = "Its rows got no delete events. Drop its copy, and dismiss this mark";
            self.mark(ExtraRows, "it was dropped or renamed", remedy);
        }
        self.on_gap();
    }

    /// Handles a part of the log that was not read for this table.
    pub fn on_gap(&mut self) {
        self.memo.partitions = None;

        self.abandon_copy();
        self.needs_markers = true;
        if self.policy.reads_existing_rows {
            self.memo.lifecycle.require();
        }

        self.store();
    }

    pub fn request_copy(&mut self) {
        self.failures = Failures::default();
        self.memo.lifecycle.require();

        self.on_gap();
    }

    /// Makes an unfinished copy start over.
    pub fn abandon_copy(&mut self) {
        if self.attempt.take().is_some() {
            self.memo.attempt = None;
            self.memo.lifecycle.require();

            self.store();
            self.policy.require_flush();
        }
    }

    pub fn begin_copy(&mut self) -> Attempt {
        let has_markers = std::mem::replace(&mut self.needs_markers, true) && self.policy.sends_markers;
        let attempt = Attempt { id: fastrand::u64(..), has_markers, ..Attempt::default() };

        if self.memo.lifecycle.is_required() {
            self.pause.on_exempt_begin();
        } else {
            self.pause.on_begin(Instant::now());
        }
        self.attempt = Some(attempt.clone());

        self.memo.attempt = Some(attempt.clone());
        self.memo.is_new = false;
        self.memo.lifecycle.begin(attempt.coverage());

        self.store();
        attempt
    }

    pub fn on_rows(&mut self, count: usize, after: Option<KeyCursor>) {
        // Without a cursor, a failure repeats these rows, so its backoff has to keep growing.
        if after.is_some() {
            self.failures = Failures::default();
        }

        if let Some(attempt) = &mut self.attempt {
            attempt.rows += count as u64;
            attempt.after = after;
        }

        self.report();
    }

    pub fn end_copy(&mut self) {
        if let Some(attempt) = &mut self.attempt {
            attempt.is_complete = true;

            self.memo.estimated_rows = attempt.rows;
            self.policy.pacer.lock().start_pause(&mut self.pause, attempt.rows, Instant::now());
        }

        self.on_success();
    }

    pub fn on_success(&mut self) {
        self.failures = Failures::default();
        self.report();
    }

    pub fn on_failure(&mut self, error: SqlError) {
        // The cursor may not fit the table any more.
        if self.memo.lifecycle.needs_another_backfill() && !error.is_retriable() {
            self.abandon_copy();
        }

        self.failures.record(error);
        self.report();
    }

    pub fn uncommitted_progress(&self) -> Option<Attempt> {
        self.attempt.clone().filter(|_| self.attempt != self.memo.attempt)
    }

    pub fn on_commit(&mut self, committed: Attempt) {
        if self.attempt.as_ref().is_none_or(|attempt| attempt.id != committed.id) {
            return;
        }

        if committed.is_complete {
            let repaired = self.memo.lifecycle.commit();
            self.remove_marks(repaired);
            self.attempt = None;
            self.has_started_over = false;
        }

        self.memo.attempt = Some(committed).filter(|attempt| !attempt.is_complete);
        self.store();
    }

    fn mark(&mut self, difference: Difference, cause: &str, remedy: &str) {
        let is_recent = self.marked_at.is_some_and(|time| time.elapsed() < MARK_INTERVAL);
        if is_recent && self.memo.lifecycle.was_marked(difference) {
            return;
        }

        self.marked_at = Some(Instant::now());
        self.memo.lifecycle.on_mark(difference);

        self.policy.reporter.mark(&self.label, difference, format!("{cause}. {remedy}"));
        self.store();
    }

    fn remove_marks(&self, differences: impl IntoIterator<Item = Difference>) {
        for difference in differences {
            self.policy.reporter.unmark(&self.label, difference);
            if difference == ExtraRows {
                self.set_wanted_check(None);
            }
        }
    }

    fn set_wanted_check(&self, id: Option<String>) {
        self.policy.reporter.set_memo(&format!("{WANTED_CHECK_PREFIX}{}", self.label), id);
    }

    fn store(&self) {
        self.policy.reporter.set_memo(&self.label, Some(self.memo.to_json()));
        self.report();
    }

    fn report(&self) {
        self.policy.has_changed.store(true, Ordering::Relaxed);

        if self.memo.is_gone {
            return self.policy.reporter.remove(&self.label);
        }

        let mut status = match &self.attempt {
            _ if self.problem.is_some() => TableStatus::new(TableState::NotCaptured),
            Some(Attempt { rows, .. }) => {
                TableStatus::new(TableState::Copying).with_progress(*rows, Some(self.memo.estimated_rows.max(*rows)))
            }
            None if self.phase() != Phase::Idle => TableStatus::new(TableState::Pending),
            None => TableStatus::new(TableState::Streaming),
        };

        status.problem = self.problem.clone().or_else(|| self.failures.problem()).or_else(|| self.warning.clone());
        status.is_unreadable = self.failures.is_permanent();
        self.policy.reporter.set(&self.label, status.with_topic(&self.topic));
    }
}
