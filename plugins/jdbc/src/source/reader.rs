//! Implements the state machine that polls one table or query. A reader chooses an upper bound, waits for open
//! transactions that may still write rows below that bound, and then reads the new rows.

mod bounds;

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect_api::{
    ByteString, ConnectError, Record, SchemaAndValue, SchemaRef, SourceOffset, SourcePartition, SourceRecord, Struct,
};
use connect_sql::login::explain_denial;
use connect_sql::rows::Loss;
use connect_sql::{
    Database, ErrorReason, Result, Row, Rows, Select, Settings, SqlError, TableFilter, TableKind, TableName,
};

use super::clock::ServerClockState;
use super::columns::{Mode, TrackingColumns};
use super::cursor::PositionTracker;
use super::definition::{QUERY, STRICT};
use super::health::Obstacle;
use super::lag::TableLag;
use super::late_commits::{TimedOutTransactions, TransactionWait};
use super::offsets::ReadPosition;
use super::query::SourceInput;
use super::settings::SourceSettings;
use super::uncommitted::SafeRange;

/// A reader yields to the task's other readers if no rows arrive for this long.
const YIELD_TIMEOUT: Duration = Duration::from_millis(100);

/// A preliminary query, during which the reader can yield.
type Lookup<T> = Pin<Box<dyn Future<Output = Result<T>> + Send>>;

/// State shared by all readers of a task.
pub(super) struct ReaderContext {
    pub database: Arc<Database>,
    /// The same database, with sessions that read uncommitted rows. It is only used for MySQL.
    dirty_database: Arc<Database>,
    pub settings: SourceSettings,
    /// The bad records among those that a reader has just returned, by index.
    pub bad_records: Vec<(usize, ConnectError)>,
    /// The offsets at which readers have started from the current time, until the runtime takes them.
    pub start_offsets: Vec<(SourcePartition, SourceOffset)>,
    timed_out: TimedOutTransactions,
    /// Whether the warning that transactions cannot be listed has been logged.
    warned_cannot_list_transactions: bool,
}

/// Repeatedly polls a table or a query.
pub(super) struct TableReader {
    input: SourceInput,
    topic: ByteString,
    partition: SourcePartition,
    /// The position after the last record that was returned.
    position: ReadPosition,
    /// `position` in offset form.
    offset: SourceOffset,
    /// The moment from which to read, until it has become a position.
    start_from: Option<Instant>,
    server_clock: ServerClockState,
    /// `None` if the columns still have to be resolved.
    columns: Option<TrackingColumns>,
    /// The primary key of the table, if it has one.
    key: Vec<String>,
    /// The timestamps below this bound can no longer recur.
    settled_until: Option<i64>,
    /// The uncommitted row at which the last query had to end, and since when it has.
    held_by: Option<(ReadPosition, Instant)>,
    /// The indexes of the columns for which a replaced value has been logged.
    warned_columns: Vec<usize>,
    /// Whether the input is a view that is read in incrementing mode.
    is_view: bool,
    /// Whether a warning about skipped rows or a skipped table has been logged.
    warned_skipped: bool,
    /// Whether a rejected query has been logged since the last successful read.
    warned_rejected: bool,
    /// Why the table is not being read. It is kept across retries, until a query has returned rows or completed.
    obstacle: Option<Obstacle>,
    state: ReaderState,
    /// The start time of the last query, including its preliminary queries.
    started_at: Instant,
    /// The start time of the last completed query.
    caught_up_at: Option<Instant>,
    /// The maximum incrementing value at the last check.
    max_incrementing: Option<i64>,
    /// When the reader is next due to run. A time in the past shows how long it has been waiting.
    pub due: Instant,
}

enum ReaderState {
    Idle,
    /// Looking for the newest row below the upper bound, which is the first field here and in the next states.
    FindingNewest(ReadPosition, Lookup<Vec<Row>>),
    /// Waiting until no further row can get the newest timestamp.
    Settling(ReadPosition),
    /// Waiting for PostgreSQL's transactions that may write rows below the upper bound.
    AwaitingTransactions(ReadPosition, TransactionWait),
    /// Looking for MySQL's uncommitted rows below the upper bound.
    FindingUncommitted(ReadPosition, Lookup<SafeRange>),
    Reading(Rows, PositionTracker),
}

impl TableReader {
    /// Creates a reader that starts after the stored position, or at the configured initial position.
    pub fn new(
        input: SourceInput,
        partition: SourcePartition,
        stored_position: Option<ReadPosition>,
        settings: &SourceSettings,
    ) -> TableReader {
        let topic = match &input {
            SourceInput::Table(table) => format!("{}{}", settings.topic_prefix, table.name),
            SourceInput::Query(_) => settings.topic_prefix.clone(),
        };
        let position = stored_position.unwrap_or(settings.initial);
        TableReader {
            input,
            topic: topic.into(),
            partition,
            position,
            offset: position.to_offset(),
            start_from: (stored_position.is_none() && settings.start_from_now).then(Instant::now),
            server_clock: ServerClockState::default(),
            columns: None,
            key: vec![],
            settled_until: None,
            held_by: None,
            warned_columns: vec![],
            is_view: false,
            warned_skipped: false,
            warned_rejected: false,
            obstacle: None,
            state: ReaderState::Idle,
            started_at: Instant::now(),
            caught_up_at: None,
            max_incrementing: None,
            due: Instant::now(),
        }
    }

    /// Returns the name used in metrics.
    pub fn name(&self) -> String {
        match &self.input {
            SourceInput::Table(table) => table.to_string(),
            SourceInput::Query(_) => "query".to_owned(),
        }
    }

    /// Returns how far the reader lags the database.
    pub fn lag(&self) -> TableLag {
        let bounds = self.max_incrementing.zip(self.position.incrementing);
        let remaining = |(max_value, last): (i64, i64)| max_value.saturating_sub(last).max(0);
        TableLag { caught_up_at: self.caught_up_at, incrementing_lag: bounds.map(remaining) }
    }

    /// Returns why the table is not being read, apart from errors that the task retries.
    pub fn obstacle(&self) -> Option<&Obstacle> {
        self.obstacle.as_ref()
    }

    /// Returns true if the reader is waiting for its next poll, and not for rows or transactions.
    pub fn is_idle(&self) -> bool {
        matches!(self.state, ReaderState::Idle) && self.held_by.is_none()
    }

    /// Returns true if the reader has yet to turn the time of its start into a position.
    pub fn is_starting(&self) -> bool {
        self.start_from.is_some()
    }

    /// Returns true if a query is in progress.
    pub fn is_reading(&self) -> bool {
        matches!(
            self.state,
            ReaderState::FindingNewest(..) | ReaderState::FindingUncommitted(..) | ReaderState::Reading(..)
        )
    }

    /// Returns the next records, which are empty if there are no new rows or the reader is waiting. After an error, the
    /// reader resumes after the last record.
    ///
    /// A table that is not listed by name in the settings may be irrelevant to the user, or unreadable with these
    /// credentials. If the server rejects the query for such a table, the table is skipped and the task does not fail.
    pub async fn advance(&mut self, context: &mut ReaderContext) -> Result<Vec<SourceRecord>> {
        let result = self.step(context).await.map_err(|error| explain_denial(error, &context.settings.database.url));
        let is_explicit = matches!(self.input, SourceInput::Query(_)) || context.settings.selection.is_explicit();
        match result {
            Err(error) if error.reason() == ErrorReason::Rejected && !is_explicit => {
                if !std::mem::replace(&mut self.warned_rejected, true) {
                    tracing::warn!(%error, "skipping a table because the server rejected its query");
                }
                self.set_skipped(error.to_string(), self.caught_up_at.is_some() || self.is_named(context));
                self.schedule_after(context.settings.table_poll_interval);
                Ok(vec![])
            }
            result => result,
        }
    }

    fn is_named(&self, context: &ReaderContext) -> bool {
        matches!(&self.input, SourceInput::Table(table) if context.settings.selection.lists_by_name(table))
    }

    fn set_skipped(&mut self, reason: String, is_wanted: bool) {
        self.obstacle = Some(if is_wanted { Obstacle::Lost(reason) } else { Obstacle::Skipped(reason) });
    }

    async fn step(&mut self, context: &mut ReaderContext) -> Result<Vec<SourceRecord>> {
        let state = std::mem::replace(&mut self.state, ReaderState::Idle);
        let had_columns = self.columns.is_some();
        if !self.resolve_columns(context).await? {
            self.due = Instant::now() + context.settings.table_poll_interval;
            return Ok(vec![]);
        }
        let result = match state {
            ReaderState::Idle => self.start_query(context).await,
            ReaderState::FindingNewest(until, lookup) => self.find_newest(until, lookup, context).await,
            ReaderState::Settling(until) => {
                self.settled_until = until.timestamp;
                self.guard_late_commits(until, context).await
            }
            ReaderState::AwaitingTransactions(until, wait) => self.check_transactions(until, wait, context).await,
            ReaderState::FindingUncommitted(until, lookup) => self.find_uncommitted(until, lookup, context).await,
            ReaderState::Reading(rows, tracker) => self.read(rows, tracker, context).await,
        };
        let error = match result {
            Ok(records) => return Ok(records),
            Err(error) => self.input.add_hint(error, context.settings.columns.mode, context.database.dialect().product),
        };
        self.columns = None;
        if error.reason() == ErrorReason::Missing
            && let SourceInput::Table(name) = &self.input
            && (had_columns || context.database.table(name).await?.is_none())
        {
            // The table was altered or dropped after its columns were resolved. They are resolved again on the next
            // call.
            return Ok(vec![]);
        }
        if error.reason() == ErrorReason::Missing
            && self.caught_up_at.is_some()
            && matches!(self.input, SourceInput::Query(_))
        {
            // A table used by the query is probably being recreated. Retry, and show the error in the status meanwhile.
            return Err(SqlError::new(ErrorReason::Contention, error.to_string()));
        }
        Err(error)
    }

    /// Resolves the tracking columns, and returns true on success. Logs a message if the table lacks them or no longer
    /// exists.
    async fn resolve_columns(&mut self, context: &ReaderContext) -> Result<bool> {
        let rules = &context.settings.columns;
        let tracking_columns = match &self.input {
            _ if self.columns.is_some() => return Ok(true),
            SourceInput::Query(_) => Ok(rules.for_query()),
            SourceInput::Table(name) => match context.database.table(name).await? {
                None => Err("the table no longer exists".to_owned()),
                Some(table) => {
                    let tracking_columns = rules.for_table(&table);
                    let problem = match &tracking_columns {
                        Ok(columns) => rules.check_nulls(&table, columns).err(),
                        Err(reason) => context.settings.selection.is_explicit().then_some(reason.clone()),
                    };
                    if let Some(problem) = problem {
                        return Err(SqlError::settings(problem).with_context(&self.input));
                    }
                    self.is_view = rules.mode == Mode::Incrementing && context.is_view(name).await?;
                    self.key = table.primary_key;
                    tracking_columns
                }
            },
        };
        // MySQL hides a table whose privileges were revoked, so an earlier rejection is the better explanation.
        if let Some(reason) = tracking_columns.as_ref().err().filter(|_| !self.warned_rejected) {
            self.set_skipped(format!("{}: {reason}", self.input), self.is_named(context));
        }
        match tracking_columns {
            Ok(columns) => self.columns = Some(columns),
            Err(reason) if self.warned_skipped => tracing::debug!(input = %self.input, reason, "skipping table"),
            Err(reason) => tracing::warn!(input = %self.input, reason, "skipping table"),
        }
        self.warned_skipped = self.columns.is_none();
        Ok(self.columns.is_some())
    }

    /// Continues in `state` after `delay`, and returns no records.
    fn pause(&mut self, state: ReaderState, delay: Duration) -> Vec<SourceRecord> {
        self.schedule_after(delay);
        self.state = state;
        vec![]
    }

    async fn select(&mut self, until: ReadPosition, context: &mut ReaderContext) -> Result<Vec<SourceRecord>> {
        let (settings, columns) = (&context.settings, self.columns.clone().unwrap_or_default());
        let select = new_rows_query(&self.input, &columns, self.position, until, settings);
        let rows = context.database.select(&select).await?;
        let tracker = PositionTracker::new(rows.schema(), &columns, self.position, &settings.database)?;
        let tracker = tracker.with_time_order_check(self.input.sql_with_offset_placeholders().is_some());
        self.read(rows, tracker, context).await
    }

    async fn read(
        &mut self,
        mut rows: Rows,
        mut tracker: PositionTracker,
        context: &mut ReaderContext,
    ) -> Result<Vec<SourceRecord>> {
        loop {
            let Ok(batch) = tokio::time::timeout(YIELD_TIMEOUT, rows.next()).await else {
                return Ok(self.continue_reading(rows, tracker, vec![]));
            };
            let batch = batch?;
            let is_finished = batch.is_none();
            let positioned = match batch {
                Some(batch) => tracker.push_rows(batch)?,
                None => tracker.finish().into_iter().collect(),
            };
            let records = self.build_records(rows.schema(), positioned, context)?;
            if is_finished {
                return Ok(self.finish_query(records, context));
            }
            if !records.is_empty() {
                self.obstacle = None;
                return Ok(self.continue_reading(rows, tracker, records));
            }
        }
    }

    /// Returns `records`, and keeps the query open for the next call.
    fn continue_reading(
        &mut self,
        rows: Rows,
        tracker: PositionTracker,
        records: Vec<SourceRecord>,
    ) -> Vec<SourceRecord> {
        self.schedule_after(Duration::ZERO);
        self.state = ReaderState::Reading(rows, tracker);
        records
    }

    /// Returns the last `records` of a query, and schedules the next query.
    fn finish_query(&mut self, records: Vec<SourceRecord>, context: &ReaderContext) -> Vec<SourceRecord> {
        match self.held_by {
            None => self.mark_caught_up(),
            Some((_, since)) => {
                let is_overdue = since.elapsed() >= context.settings.transaction_wait;
                self.obstacle = is_overdue.then(|| Obstacle::OpenTransaction(self.input.to_string()));
            }
        }

        self.schedule_after(context.settings.poll_interval);
        records
    }

    /// Records that the last query was read completely. A later rejection will be logged again.
    fn mark_caught_up(&mut self) {
        self.caught_up_at = Some(self.started_at);
        self.warned_rejected = false;
        self.obstacle = None;
    }

    fn schedule_after(&mut self, interval: Duration) {
        self.due = Instant::now() + interval;
    }

    /// Updates the position. Rows with the same position share one offset allocation.
    fn set_position(&mut self, position: ReadPosition) {
        if position != self.position {
            self.position = position;
            self.offset = position.to_offset();
        }
    }

    /// Returns why a row with a replaced value is a bad record, or logs the replacement if the settings allow it.
    fn check_loss(&mut self, loss: Loss, schema: &SchemaRef, settings: &SourceSettings) -> Option<ConnectError> {
        let (input, column, reason) = (&self.input, &*schema.fields()[loss.column].name, loss.reason);

        if settings.is_strict {
            let message = format!(
                "column {column} of {input}: {reason}. Set {QUERY} to a statement that casts the column to text, or \
                 set {STRICT}=false to send another value in its place"
            );
            return Some(ConnectError::data(message).with_setting(STRICT));
        }

        if !self.warned_columns.contains(&loss.column) {
            self.warned_columns.push(loss.column);
            tracing::warn!(%input, column, reason, "replacing a value that does not fit the type of its column");
        }
        None
    }

    fn build_records(
        &mut self,
        schema: &SchemaRef,
        rows: Vec<(Row, ReadPosition)>,
        context: &mut ReaderContext,
    ) -> Result<Vec<SourceRecord>> {
        let mut records = Vec::with_capacity(rows.len());
        for (row, position) in rows {
            if let Some(error) = row.loss.and_then(|loss| self.check_loss(*loss, schema, &context.settings)) {
                context.bad_records.push((records.len(), error));
            }
            self.set_position(position);
            let value = Struct::from_values(schema.clone(), row.values);
            let value = value.map_err(|error| SqlError::data(error.to_string()))?;
            records.push(SourceRecord {
                source_partition: self.partition.clone(),
                source_offset: self.offset.clone(),
                record: Record::new(self.topic.clone(), SchemaAndValue::new(schema.clone(), value)),
            });
        }
        Ok(records)
    }
}

impl ReaderContext {
    /// Creates the context without connecting to the database.
    pub fn new(settings: SourceSettings) -> ReaderContext {
        ReaderContext {
            database: Arc::new(Database::new(settings.database.clone())),
            dirty_database: Arc::new(Database::new(Settings { reads_uncommitted: true, ..settings.database.clone() })),
            settings,
            bad_records: vec![],
            start_offsets: vec![],
            timed_out: TimedOutTransactions::default(),
            warned_cannot_list_transactions: false,
        }
    }

    /// Returns true if `table` is a view.
    async fn is_view(&self, table: &TableName) -> Result<bool> {
        let filter = &self.settings.selection.filter;
        if !filter.kinds.contains(&TableKind::View) {
            return Ok(false);
        }
        let views = self.database.tables(&TableFilter { kinds: vec![TableKind::View], ..filter.clone() }).await?;
        let schema_matches = |view: &TableName| table.schema.is_none() || view.schema == table.schema;
        Ok(views.iter().any(|view| view.name == table.name && schema_matches(view)))
    }
}

/// Builds the query for the rows between two positions.
fn new_rows_query(
    input: &SourceInput,
    columns: &TrackingColumns,
    after: ReadPosition,
    until: ReadPosition,
    settings: &SourceSettings,
) -> Select {
    let (sql, params) = input.select_new_rows(settings.database.dialect(), columns, after, until);
    let sql = with_suffix(sql, input, settings);

    let schema_name = match input {
        SourceInput::Table(table) => Some(table.name.clone()),
        SourceInput::Query(_) => None,
    };
    Select { sql, params, schema_name, timestamp_columns: columns.timestamps.clone(), batch_rows: settings.batch_rows }
}

/// Appends `query.suffix`. A query with its own offset placeholders ends with `--`. In Java's connector, that comments
/// out the suffix, so the suffix is omitted here too.
fn with_suffix(sql: String, input: &SourceInput, settings: &SourceSettings) -> String {
    let has_suffix = !settings.suffix.is_empty() && input.sql_with_offset_placeholders().is_none();

    if has_suffix { format!("{sql} {}", settings.suffix) } else { sql }
}

/// Builds a query like the first one of a reader, for the server to check.
pub(super) fn trial_query(input: &SourceInput, columns: &TrackingColumns, settings: &SourceSettings) -> Select {
    let until = ReadPosition { timestamp: columns.timestamps.first().map(|_| 0), incrementing: None };

    new_rows_query(input, columns, settings.initial, until, settings)
}

#[cfg(all(test, feature = "sqlite"))]
mod tests {
    use super::*;

    /// A privilege may be revoked more than once, and each time the reason must be logged.
    #[tokio::test]
    async fn rejection_is_logged_again_after_successful_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let url = format!("jdbc:sqlite:{}", file.path().display());
        let settings = [("connection.url", &*url), ("mode", "bulk"), ("topic.prefix", "a")];
        let settings = SourceSettings::parse(&connect_api::testing::props(settings)).unwrap();
        let mut context = ReaderContext::new(settings);
        let tables = [
            "CREATE TABLE numbers (id INTEGER)".to_owned(),
            "CREATE VIEW sizes AS SELECT abs(id) AS size FROM numbers".to_owned(),
        ];
        context.database.execute(&tables).await.unwrap();
        let input = SourceInput::Table(TableName::new(None, "sizes"));
        let mut reader = TableReader::new(input, SourcePartition::default(), None, &context.settings);
        // `abs` of the minimum integer overflows.
        let failing_insert = "INSERT INTO numbers VALUES (-9223372036854775808)";
        for (statement, warned_rejected) in
            [(failing_insert, true), ("DELETE FROM numbers", false), (failing_insert, true)]
        {
            context.database.execute(&[statement.to_owned()]).await.unwrap();
            reader.advance(&mut context).await.unwrap();
            while reader.is_reading() {
                reader.advance(&mut context).await.unwrap();
            }
            assert_eq!(reader.warned_rejected, warned_rejected, "{statement}");
        }
    }
}
