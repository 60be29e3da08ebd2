//! Lets a task report on the tables that it reads or writes. Java has no equivalent.
//!
//! A table's [status](TableStatus) is forgotten when the task stops. A *mark* says that the table's copy is known to
//! differ, and a *memo* is the plugin's own note about the table. The worker stores both before it commits any offset
//! that the task hands over later, and also promptly while the task is idle. A [`CopyRequest`] goes the other way,
//! from a user to a source task.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use async_trait::async_trait;

use crate::errors::{Remedy, Result};
use crate::health::{Condition, Severity};

/// The maximum size of a memo. A larger one removes the table's memo, which would be out of date.
pub const MEMO_BYTES_MAX: usize = 64 * 1024;

/// The maximum number of tables without a problem whose status a reporter keeps.
pub const TABLES_MAX: usize = 100_000;

/// How many tables of one severity get a condition of their own.
const DESCRIBED_TABLES_MAX: usize = 10;

/// How many further tables are named in one condition.
const NAMED_TABLES_MAX: usize = 30;

/// What a task is doing with a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TableState {
    /// Its copy has not begun.
    Pending,
    /// Its existing rows are being copied.
    Copying,
    /// Its changes are being copied.
    Streaming,
    /// It cannot be written. The connector is `stalled`.
    Waiting,
    /// It is selected, but is not being read. The connector is `at_risk`.
    NotCaptured,
    /// The database cannot send its changes. Its [problem](TableStatus::problem) says why, and does not affect the
    /// health.
    Unsupported,
}

impl TableState {
    /// Returns the name in the REST API.
    pub fn name(self) -> &'static str {
        match self {
            TableState::Pending => "pending",
            TableState::Copying => "copying",
            TableState::Streaming => "streaming",
            TableState::Waiting => "waiting",
            TableState::NotCaptured => "not_captured",
            TableState::Unsupported => "unsupported",
        }
    }

    /// Reverses [`TableState::name`].
    pub fn from_name(name: &str) -> Option<TableState> {
        use TableState::{Copying, NotCaptured, Pending, Streaming, Unsupported, Waiting};

        [Pending, Copying, Streaming, Waiting, NotCaptured, Unsupported].into_iter().find(|state| state.name() == name)
    }

    /// Returns whether existing rows of the table are yet to be copied.
    pub fn awaits_rows(self) -> bool {
        matches!(self, TableState::Pending | TableState::Copying)
    }
}

/// How the copy of a table differs from the original.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Difference {
    /// The copy lacks rows.
    MissingRows,
    /// The copy has rows that the original no longer has.
    ExtraRows,
    /// Some rows of the copy have other values.
    WrongValues,
}

impl Difference {
    /// Returns the name in the REST API and in stored marks.
    pub fn name(self) -> &'static str {
        match self {
            Difference::MissingRows => "missing_rows",
            Difference::ExtraRows => "extra_rows",
            Difference::WrongValues => "wrong_values",
        }
    }

    /// Reverses [`Difference::name`].
    pub fn from_name(name: &str) -> Option<Difference> {
        use Difference::{ExtraRows, MissingRows, WrongValues};

        [MissingRows, ExtraRows, WrongValues].into_iter().find(|difference| difference.name() == name)
    }
}

/// Why a table is marked. Decide by this, because the message of a mark may be reworded in any release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MarkCause {
    /// The target's table had rows before the copy began.
    EarlierRows,
    /// Another sink writes to the target's table too.
    OtherSink,
    /// The target's table gets rows from more than one source table.
    OtherSource,
    /// A verification has found the difference.
    Verification,
    /// The source has found the difference, and has scheduled a backfill to repair it.
    BackfillScheduled,
    /// Data was deleted before the task read it. The mark is not named after a table, but after a partition, say.
    DeletedRecords,
    /// Any other cause, including one that only a later release knows.
    Other,
}

impl MarkCause {
    /// Returns the name in the REST API and in stored marks.
    pub fn name(self) -> &'static str {
        match self {
            MarkCause::EarlierRows => "earlier_rows",
            MarkCause::OtherSink => "other_sink",
            MarkCause::OtherSource => "other_source",
            MarkCause::Verification => "verification",
            MarkCause::BackfillScheduled => "backfill_scheduled",
            MarkCause::DeletedRecords => "deleted_records",
            MarkCause::Other => "other",
        }
    }

    /// Reverses [`MarkCause::name`].
    pub fn from_name(name: &str) -> Option<MarkCause> {
        use MarkCause::{BackfillScheduled, DeletedRecords, EarlierRows, Other, OtherSink, OtherSource, Verification};

        let causes = [EarlierRows, OtherSink, OtherSource, Verification, BackfillScheduled, DeletedRecords, Other];
        causes.into_iter().find(|cause| cause.name() == name)
    }
}

/// The current state of a table. Every viewer of the connector can read it, so it must not quote records.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableStatus {
    /// What the task is doing with the table.
    pub state: TableState,
    /// The topic of its records, as the plugin names it.
    pub topic: Option<String>,
    /// The number of rows that are copied, and the estimated total.
    pub progress: Option<(u64, Option<u64>)>,
    /// What is wrong. It makes the connector `at_risk`, unless the state makes it `stalled`.
    pub problem: Option<String>,
    /// The SQL statement that fixes the problem.
    pub statement: Option<String>,
    /// The setting that an operator should check.
    pub setting: Option<String>,
    /// Whether reading its existing rows keeps failing for a reason that does not pass by itself, such as a missing
    /// privilege. `replicate` does not wait for such a table.
    pub is_unreadable: bool,
}

impl TableStatus {
    /// Creates a status without a problem.
    pub fn new(state: TableState) -> Self {
        TableStatus {
            state,
            topic: None,
            progress: None,
            problem: None,
            statement: None,
            setting: None,
            is_unreadable: false,
        }
    }

    /// Sets [`TableStatus::topic`].
    #[must_use]
    pub fn with_topic(self, topic: impl Into<String>) -> Self {
        TableStatus { topic: Some(topic.into()), ..self }
    }

    /// Sets [`TableStatus::progress`].
    #[must_use]
    pub fn with_progress(self, done: u64, total: Option<u64>) -> Self {
        TableStatus { progress: Some((done, total)), ..self }
    }

    /// Sets [`TableStatus::problem`]. The health prefixes it with the table's name.
    #[must_use]
    pub fn with_problem(self, message: impl Into<String>) -> Self {
        TableStatus { problem: Some(message.into()), ..self }
    }

    /// Sets [`TableStatus::statement`].
    #[must_use]
    pub fn with_statement(self, sql: impl Into<String>) -> Self {
        TableStatus { statement: Some(sql.into()), ..self }
    }

    /// Sets [`TableStatus::setting`].
    #[must_use]
    pub fn with_setting(self, setting: impl Into<String>) -> Self {
        TableStatus { setting: Some(setting.into()), ..self }
    }

    /// Returns how the status affects the health, if at all.
    pub fn severity(&self) -> Option<Severity> {
        match self.state {
            TableState::Waiting => Some(Severity::Blocked),
            TableState::NotCaptured => Some(Severity::Warning),
            TableState::Unsupported => None,
            _ => self.problem.as_ref().map(|_| Severity::Warning),
        }
    }

    fn to_condition(&self, name: &str, severity: Severity) -> Condition {
        let fallback = if severity == Severity::Blocked { "it cannot be written" } else { "it is not captured" };
        let problem = self.problem.as_deref().unwrap_or(fallback);

        let message = match self.statement.as_deref().filter(|statement| !problem.contains(statement)) {
            Some(statement) => format!("table {name}: {}. To fix it, run: {statement}", problem.trim_end_matches('.')),
            None => format!("table {name}: {problem}"),
        };

        let needs_edit = self.setting.is_some() && self.statement.is_none();
        let remedy = if needs_edit { Remedy::EditConfig } else { Remedy::Wait };

        Condition { severity, setting: self.setting.clone(), ..Condition::info(message).with_remedy(remedy) }
    }
}

/// What a task currently reports about one table.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableReport {
    /// The latest status.
    pub status: TableStatus,
    /// The latest time passed to [`TableReporter::record_change`].
    pub last_change: Option<SystemTime>,
}

/// Precedes `TOPIC:TABLE` in the key of the memo that [`TableReporter::want_copy`] sets.
pub const WANTED_COPY_PREFIX: &str = "__wanted:";

/// Asks a source to send existing rows again. See [`TableReporter::copy_requests`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CopyRequest {
    /// Unique among the requests of the connector.
    pub id: String,
    /// The table as the source names it, or `None` for all tables. Only the latter permits a source that has lost its
    /// position to take a new one.
    pub table: Option<String>,
    /// Limits the request to these rows. Each has its key columns in key order, as text that the database can cast.
    pub keys: Option<Vec<Vec<String>>>,
}

impl CopyRequest {
    /// Creates a request for a whole table, or for all tables.
    pub fn new(id: impl Into<String>, table: Option<String>) -> Self {
        CopyRequest { id: id.into(), table, keys: None }
    }

    /// Sets [`CopyRequest::keys`].
    #[must_use]
    pub fn with_keys(self, keys: Vec<Vec<String>>) -> Self {
        CopyRequest { keys: Some(keys), ..self }
    }
}

/// The runtime's storage for what one task keeps about tables. Plugins do not implement this trait.
#[async_trait]
pub trait TableStore: Send + Sync {
    /// Queues a mark, or its removal.
    fn set_mark(&self, table: &str, difference: Difference, message: Option<String>);
    /// Queues a mark with its cause. By default, the cause is dropped.
    fn set_mark_with_cause(&self, table: &str, difference: Difference, _cause: MarkCause, message: String) {
        self.set_mark(table, difference, Some(message));
    }

    /// Queues a memo, or its removal.
    fn set_memo(&self, table: &str, memo: Option<String>);
    /// See [`TableReporter::memos`].
    async fn memos(&self) -> Result<BTreeMap<String, String>>;
    /// See [`TableReporter::stored_marks`].
    async fn marks(&self) -> Result<Vec<(String, Difference, String)>> {
        Ok(vec![])
    }

    /// See [`TableReporter::stored_mark_causes`].
    async fn mark_causes(&self) -> Result<Vec<(String, Difference, MarkCause)>> {
        let marks = self.marks().await?;

        Ok(marks.into_iter().map(|(table, difference, _)| (table, difference, MarkCause::Other)).collect())
    }

    /// See [`TableReporter::copy_requests`].
    async fn copy_requests(&self) -> Result<Vec<CopyRequest>>;
    /// Queues the removal of a copy request.
    fn finish_copy_request(&self, id: &str);
    /// See [`TableReporter::share_destination`].
    async fn share_destination(&self, destination: &str) -> Result<Vec<String>>;
    /// See [`TableReporter::flush`].
    async fn flush(&self) -> Result<()>;
}

/// A task's handle for reporting on tables, from [`HealthReporter::tables`]. It is cheap to clone. Each call takes a
/// lock, so report per batch and not per record.
///
/// A source names a table `schema.table`, and a sink uses the name in its target. The health is derived from these
/// reports, so do not also set a [`Condition`].
///
/// [`HealthReporter::tables`]: crate::HealthReporter::tables
#[derive(Clone, Default)]
pub struct TableReporter {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    tables: BTreeMap<String, TableReport>,
    /// The tables that affect the health, and since when.
    troubled: BTreeMap<String, (Severity, Instant)>,
    store: Option<Arc<dyn TableStore>>,
    read_through: Option<(SystemTime, Duration)>,
    /// Used only without a store.
    marks: BTreeMap<(String, Difference), (MarkCause, String)>,
    /// Used only without a store.
    memos: BTreeMap<String, String>,
    /// Used only without a store.
    copy_requests: Vec<CopyRequest>,
}

impl fmt::Debug for TableReporter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("TableReporter").finish_non_exhaustive()
    }
}

impl TableReporter {
    /// Replaces the status of a table. The time of its last change is kept.
    pub fn set(&self, name: &str, status: TableStatus) {
        let mut state = self.lock();

        let previous = state.troubled.remove(name);
        if let Some(severity) = status.severity() {
            let continued = previous.filter(|(known, _)| *known == severity);
            state.troubled.insert(name.to_owned(), continued.unwrap_or_else(|| (severity, Instant::now())));
        }

        if let Some(table) = state.tables.get_mut(name) {
            table.status = status;
        } else if state.tables.len() < TABLES_MAX || status.severity().is_some() {
            state.tables.insert(name.to_owned(), TableReport { status, last_change: None });
        }
    }

    /// Records the time of a table's latest change. A table without a status becomes [`TableState::Streaming`].
    pub fn record_change(&self, name: &str, at: SystemTime) {
        let tables = &mut self.lock().tables;

        if let Some(table) = tables.get_mut(name) {
            table.last_change = table.last_change.max(Some(at));
        } else if tables.len() < TABLES_MAX {
            let status = TableStatus::new(TableState::Streaming);
            tables.insert(name.to_owned(), TableReport { status, last_change: Some(at) });
        }
    }

    /// Forgets the status of a table. Its marks and its memo remain.
    pub fn remove(&self, name: &str) {
        let mut state = self.lock();

        state.tables.remove(name);
        state.troubled.remove(name);
    }

    /// Marks the copy of a table as different. The connector is `at_risk` until the mark is removed or a user dismisses
    /// it. A table has one mark for each [`Difference`].
    ///
    /// Call this for an event. Calling it repeatedly for a lasting state would bring back a dismissed mark.
    pub fn mark(&self, name: &str, difference: Difference, message: impl Into<String>) {
        self.mark_with_cause(name, difference, MarkCause::Other, message);
    }

    /// Like [`mark`](Self::mark), which stores [`MarkCause::Other`]. A later mark with the same difference replaces the
    /// cause too.
    pub fn mark_with_cause(&self, name: &str, difference: Difference, cause: MarkCause, message: impl Into<String>) {
        if let Some(store) = self.store() {
            return store.set_mark_with_cause(name, difference, cause, message.into());
        }

        self.lock().marks.insert((name.to_owned(), difference), (cause, message.into()));
    }

    /// Removes a mark, if there is one, because the difference has been repaired.
    pub fn unmark(&self, name: &str, difference: Difference) {
        if let Some(store) = self.store() {
            return store.set_mark(name, difference, None);
        }

        self.lock().marks.remove(&(name.to_owned(), difference));
    }

    /// Replaces or removes the memo of a table, such as its last known columns. It is stored after the marks that
    /// preceded it. See [`MEMO_BYTES_MAX`].
    pub fn set_memo(&self, name: &str, memo: Option<String>) {
        let memo = memo.filter(|memo| memo.len() <= MEMO_BYTES_MAX);

        if let Some(store) = self.store() {
            return store.set_memo(name, memo);
        }

        let memos = &mut self.lock().memos;
        memos.remove(name);
        memos.extend(memo.map(|memo| (name.to_owned(), memo)));
    }

    /// Returns the connector's memos by table, including memos from earlier runs. They outlive a reset of the offsets.
    pub async fn memos(&self) -> Result<BTreeMap<String, String>> {
        match self.store() {
            Some(store) => store.memos().await,
            None => Ok(self.lock().memos.clone()),
        }
    }

    /// Returns the table, difference and message of each of the connector's marks. After a crash, a mark may be stored
    /// without the memo that followed it.
    pub async fn stored_marks(&self) -> Result<Vec<(String, Difference, String)>> {
        match self.store() {
            Some(store) => store.marks().await,
            None => Ok(self.marks()),
        }
    }

    /// Like [`stored_marks`](Self::stored_marks), but returns the cause of each mark instead of its message.
    pub async fn stored_mark_causes(&self) -> Result<Vec<(String, Difference, MarkCause)>> {
        if let Some(store) = self.store() {
            return store.mark_causes().await;
        }

        let marks = self.lock().marks.clone();
        Ok(marks.into_iter().map(|((table, difference), (cause, _))| (table, difference, cause)).collect())
    }

    /// Returns the connector's unfinished copy requests, oldest first. Only a connector that
    /// [accepts](crate::SourceConnector::accepts_copy_requests) them has any.
    ///
    /// The first call sees every request that was made before it. Later calls read the worker's memory, so they can be
    /// made every second.
    pub async fn copy_requests(&self) -> Result<Vec<CopyRequest>> {
        match self.store() {
            Some(store) => store.copy_requests().await,
            None => Ok(self.lock().copy_requests.clone()),
        }
    }

    /// Ends a copy request. Call this once its rows are committed, or a committed offset records the remaining work.
    /// This run of the task no longer sees the request, but the next one may after a crash.
    pub fn finish_copy_request(&self, id: &str) {
        match self.store() {
            Some(store) => store.finish_copy_request(id),
            None => self.lock().copy_requests.retain(|request| request.id != id),
        }
    }

    /// Asks the source of a sink's topic to copy a table again, or all tables of that topic. `table` is the source's
    /// name for it. The wish is stored as a memo, and `id` must differ from the ID of any earlier one.
    pub fn want_copy(&self, topic: &str, table: Option<&str>, id: u64) {
        let key = format!("{WANTED_COPY_PREFIX}{topic}:{}", table.unwrap_or_default());

        self.set_memo(&key, Some(format!("{id:016x}")));
    }

    /// Confirms that a source has read all that its database had committed before `time`, by the worker's clock. The
    /// worker derives the age of the copy from this. `interval` is the usual time between two confirmations.
    ///
    /// Call it from `poll` every few seconds, also while idle. The records of that poll count as read. Do not call it
    /// while rows of a first or repeated copy are left to read. Each table needs a status with its topic by then.
    pub fn confirm_read_through(&self, time: SystemTime, interval: Duration) {
        self.lock().read_through = Some((time, interval));
    }

    /// Removes and returns the latest [confirmation](Self::confirm_read_through). Used by the runtime and by tests.
    pub fn take_read_through(&self) -> Option<(SystemTime, Duration)> {
        self.lock().read_through.take()
    }

    /// Returns whether the state of any table matches.
    pub fn has_state(&self, matches: fn(TableState) -> bool) -> bool {
        self.lock().tables.values().any(|table| matches(table.status.state))
    }

    /// For tests. Adds a copy request to a reporter without a worker.
    pub fn add_copy_request(&self, request: CopyRequest) {
        self.lock().copy_requests.push(request);
    }

    /// Announces that the connector writes to `destination`, which identifies a database. Returns the tables for which
    /// the cluster's other connectors with that destination have memos.
    pub async fn share_destination(&self, destination: &str) -> Result<Vec<String>> {
        match self.store() {
            Some(store) => store.share_destination(destination).await,
            None => Ok(vec![]),
        }
    }

    /// Waits until the marks and memos so far are stored. A plugin needs this only before it destroys the evidence for
    /// a mark in its external system, because the worker calls it before it commits offsets.
    pub async fn flush(&self) -> Result<()> {
        match self.store() {
            Some(store) => store.flush().await,
            None => Ok(()),
        }
    }

    /// Returns the status of a table.
    pub fn status(&self, name: &str) -> Option<TableStatus> {
        self.lock().tables.get(name).map(|table| table.status.clone())
    }

    /// Returns what the task currently reports, by table. Used by the runtime and by tests.
    pub fn report(&self) -> BTreeMap<String, TableReport> {
        self.lock().tables.clone()
    }

    /// For tests. Returns the table, difference and message of each mark that was set without a worker.
    pub fn marks(&self) -> Vec<(String, Difference, String)> {
        let marks = self.lock().marks.clone();

        marks.into_iter().map(|((table, difference), (_, message))| (table, difference, message)).collect()
    }

    /// Runtime use only. Sends marks and memos to `store` from now on.
    pub fn set_store(&self, store: Arc<dyn TableStore>) {
        self.lock().store = Some(store);
    }

    pub(crate) fn clear_statuses(&self) {
        let mut state = self.lock();

        state.tables.clear();
        state.troubled.clear();
    }

    /// Returns a bounded number of conditions for the tables that affect the health.
    pub(crate) fn conditions(&self) -> Vec<(Condition, Instant)> {
        let state = self.lock();
        let mut conditions = Vec::new();

        for severity in [Severity::Blocked, Severity::Warning] {
            let matching = state.troubled.iter().filter(|(_, (known, _))| *known == severity);
            let mut troubled: Vec<_> = matching.map(|(name, (_, since))| (*since, name.as_str())).collect();
            troubled.sort_unstable();

            let (described, others) = troubled.split_at(troubled.len().min(DESCRIBED_TABLES_MAX));
            for (since, name) in described {
                let table = state.tables.get(*name);
                conditions.extend(table.map(|table| (table.status.to_condition(name, severity), *since)));
            }

            if let Some((since, _)) = others.first() {
                let names: Vec<&str> = others.iter().take(NAMED_TABLES_MAX).map(|(_, name)| *name).collect();
                let ellipsis = if names.len() < others.len() { ", ..." } else { "" };
                let message = format!("more tables with a problem ({}): {}{ellipsis}", others.len(), names.join(", "));

                conditions.push((Condition { severity, ..Condition::info(message).with_remedy(Remedy::Wait) }, *since));
            }
        }

        conditions
    }

    fn store(&self) -> Option<Arc<dyn TableStore>> {
        self.lock().store.clone()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HealthReporter;

    #[test]
    fn waiting_table_blocks_with_its_statement_until_it_streams() {
        let health = HealthReporter::default();
        let tables = health.tables();
        let waiting = TableStatus::new(TableState::Waiting).with_problem("no column b.").with_statement("ALTER TABLE");

        tables.record_change("t", SystemTime::UNIX_EPOCH);
        tables.set("t", waiting);
        let expected = Condition::blocked("table t: no column b. To fix it, run: ALTER TABLE");
        assert_eq!(health.report().conditions[0].0, expected.with_remedy(Remedy::Wait));

        tables.set("t", TableStatus::new(TableState::Streaming));
        assert!(health.report().conditions.is_empty());
        assert_eq!(tables.report()["t"].last_change, Some(SystemTime::UNIX_EPOCH));
    }

    #[test]
    fn conditions_are_bounded_and_end_with_the_task() {
        let health = HealthReporter::default();
        for number in 0..1000 {
            health.tables().set(&format!("t{number:03}"), TableStatus::new(TableState::NotCaptured));
        }

        let conditions = health.report().conditions;
        assert_eq!(conditions.len(), DESCRIBED_TABLES_MAX + 1);
        assert!(conditions[DESCRIBED_TABLES_MAX].0.message.contains("(990): t010, t011"));

        health.reset();
        assert!(health.report().conditions.is_empty());
    }

    #[test]
    fn stored_names_of_causes_do_not_change() {
        for (name, cause) in [
            ("earlier_rows", MarkCause::EarlierRows),
            ("other_sink", MarkCause::OtherSink),
            ("other_source", MarkCause::OtherSource),
            ("verification", MarkCause::Verification),
            ("backfill_scheduled", MarkCause::BackfillScheduled),
            ("other", MarkCause::Other),
        ] {
            assert_eq!(cause.name(), name);
            assert_eq!(MarkCause::from_name(name), Some(cause));
        }
    }
}
