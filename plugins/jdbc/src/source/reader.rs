//! Implements the state machine that polls one table or query. A reader chooses an upper bound, waits for open
//! transactions that may still write rows below that bound, and then reads the new rows.
//!
//! The bound starts as the current time or the greatest incrementing value. It is lowered to the
//! [newest timestamp](super::newest), and on MySQL to the first [uncommitted row](super::uncommitted).

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect_api::{
    ByteString, ConnectError, Record, SchemaAndValue, SchemaRef, SourceOffset, SourcePartition, SourceRecord, Struct,
};
use connect_sql::login::explain_denial;
use connect_sql::rows::Loss;
use connect_sql::{
    Database, ErrorReason, Product, Result, Row, Rows, Select, Settings, SqlError, TableFilter, TableKind, TableName,
    Zone, to_incrementing_value,
};

use super::clock::{ClockReadings, DstFallback, ServerClockState};
use super::columns::{Mode, TrackingColumns};
use super::cursor::PositionTracker;
use super::definition::{QUERY, STRICT};
use super::health::Obstacle;
use super::lag::TableLag;
use super::late_commits::{RUNNING_TRANSACTIONS, TimedOutTransactions, Transaction, TransactionWait, table_param};
use super::newest::Newest;
use super::offsets::ReadPosition;
use super::query::SourceInput;
use super::settings::SourceSettings;
use super::uncommitted::{SafeRange, UncommittedSearch};

/// How far the upper bound of a query stays behind the current time. In PostgreSQL, a transaction gets its timestamp
/// shortly before it becomes visible as running. The gap is longer under CPU load.
const CLOCK_MARGIN_MICROS: i64 = 100_000;
const MICROS_PER_SECOND: i64 = 1_000_000;
/// A reader yields to the task's other readers if no rows arrive for this long.
const YIELD_TIMEOUT: Duration = Duration::from_millis(100);

/// The number of positions in a batch of an [`UncommittedSearch`].
const POSITION_BATCH_ROWS: usize = 10_000;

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
    /// Whether a failed preliminary query has been logged.
    warned_lookup: bool,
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
            warned_lookup: false,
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

    async fn start_query(&mut self, context: &mut ReaderContext) -> Result<Vec<SourceRecord>> {
        self.started_at = Instant::now();
        let columns = self.columns.clone().unwrap_or_default();
        let is_starting = self.is_starting();
        let until = self.upper_bound(&columns, context).await?;
        if is_starting {
            // The start offset has to reach the runtime before the offset of any record.
            return Ok(self.pause(ReaderState::Idle, Duration::ZERO));
        }
        let Some(until) = until else {
            // In timestamp modes, `None` means that reading is paused during a repeated daylight saving hour, so there
            // may be unread rows.
            if columns.timestamps.is_empty() {
                self.mark_caught_up();
            }
            self.schedule_after(context.settings.poll_interval);
            return Ok(vec![]);
        };
        if columns == TrackingColumns::default() {
            return self.select(until, context).await;
        }
        if columns.timestamps.is_empty() || self.input.modifies_data() {
            return self.guard_late_commits(until, context).await;
        }

        let database = context.database.clone();
        let (sql, params) = self.input.select_newest_timestamp(database.dialect(), &columns, (self.position, until));
        let select = Select { sql, params, timestamp_columns: columns.timestamps, ..Select::default() };
        self.find_newest(until, Box::pin(async move { database.fetch_all(&select).await }), context).await
    }

    async fn find_newest(
        &mut self,
        until: ReadPosition,
        mut lookup: Lookup<Vec<Row>>,
        context: &mut ReaderContext,
    ) -> Result<Vec<SourceRecord>> {
        let Ok(rows) = tokio::time::timeout(YIELD_TIMEOUT, &mut lookup).await else {
            return Ok(self.pause(ReaderState::FindingNewest(until, lookup), Duration::ZERO));
        };
        let newest = match self.tolerate_failure(rows)?.as_deref() {
            Some([]) => {
                self.held_by = None;
                return Ok(self.finish_query(vec![], context));
            }
            Some([row, ..]) => Newest::of(row, context.database.dialect().product),
            None => None,
        };
        let Some(Newest { end, tick }) = newest else { return self.guard_late_commits(until, context).await };

        let until = ReadPosition { timestamp: until.timestamp.min(Some(end)), ..until };
        if until.timestamp == self.settled_until {
            return self.guard_late_commits(until, context).await;
        }
        Ok(self.pause(ReaderState::Settling(until), tick))
    }

    /// Starts the query in such a way that it skips no row of an open transaction.
    async fn guard_late_commits(
        &mut self,
        until: ReadPosition,
        context: &mut ReaderContext,
    ) -> Result<Vec<SourceRecord>> {
        let (columns, dialect) = (self.columns.clone().unwrap_or_default(), context.database.dialect());

        match dialect.product {
            Product::Postgres => {
                let running = context.running_transactions(&self.input).await?;
                let is_incrementing_only = columns.timestamps.is_empty();
                let wait = TransactionWait::new(&running, is_incrementing_only, &context.timed_out, Instant::now());
                if wait.is_empty() { self.select(until, context).await } else { Ok(self.continue_waiting(until, wait)) }
            }
            Product::MySql if !self.input.modifies_data() => {
                let (sql, params) = self.input.select_positions(dialect, &columns, &self.key, (self.position, until));
                let search = UncommittedSearch {
                    database: context.database.clone(),
                    dirty_database: context.dirty_database.clone(),
                    has_incrementing: columns.incrementing.is_some(),
                    select: Select {
                        sql: with_suffix(sql, &self.input, &context.settings),
                        params,
                        schema_name: None,
                        timestamp_columns: columns.timestamps,
                        batch_rows: POSITION_BATCH_ROWS,
                    },
                };
                self.find_uncommitted(until, Box::pin(search.run()), context).await
            }
            Product::MySql | Product::Sqlite => self.select(until, context).await,
        }
    }

    async fn find_uncommitted(
        &mut self,
        until: ReadPosition,
        mut lookup: Lookup<SafeRange>,
        context: &mut ReaderContext,
    ) -> Result<Vec<SourceRecord>> {
        let Ok(range) = tokio::time::timeout(YIELD_TIMEOUT, &mut lookup).await else {
            return Ok(self.pause(ReaderState::FindingUncommitted(until, lookup), Duration::ZERO));
        };
        let range = self.tolerate_failure(range)?;

        let uncommitted = range.and_then(|range| range.uncommitted);
        if uncommitted != self.held_by.map(|(position, _)| position) {
            self.held_by = uncommitted.map(|position| (position, Instant::now()));
        }

        match range.map_or(Some(until), |range| range.limit(until)) {
            Some(until) => self.select(until, context).await,
            None => Ok(self.finish_query(vec![], context)),
        }
    }

    /// Returns `None` if a preliminary query cannot work, for example on a procedure call. The query for the rows then
    /// runs without it, and reports any error that is its own.
    fn tolerate_failure<T>(&mut self, result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(error) if !error.is_retriable() => {
                if !std::mem::replace(&mut self.warned_lookup, true) {
                    tracing::warn!(input = %self.input, %error, "cannot check the new rows before reading them: rows \
                                                                 that are written late may be skipped");
                }
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Continues in `state` after `delay`, and returns no records.
    fn pause(&mut self, state: ReaderState, delay: Duration) -> Vec<SourceRecord> {
        self.schedule_after(delay);
        self.state = state;
        vec![]
    }

    /// Returns the upper bound of the next query, or `None` if there is nothing to read. A default position means that
    /// the query has no bound.
    async fn upper_bound(
        &mut self,
        columns: &TrackingColumns,
        context: &mut ReaderContext,
    ) -> Result<Option<ReadPosition>> {
        let is_postgres = context.database.dialect().product == Product::Postgres;
        if !columns.timestamps.is_empty() {
            let now = self.row_clock_time(columns, context).await?;
            if let Some(start) = self.start_from.take() {
                // The server may have been unreachable since the task started.
                let waited = i64::try_from((self.started_at - start).as_micros()).unwrap_or(0);
                self.set_position(ReadPosition { timestamp: Some(now.saturating_sub(waited)), ..self.position });
                context.start_offsets.push((self.partition.clone(), self.offset.clone()));
            }
            let margin = if is_postgres { CLOCK_MARGIN_MICROS } else { 0 };
            let cutoff = now.saturating_sub(context.settings.timestamp_delay_micros.saturating_add(margin));
            let second = last_complete_second(cutoff, columns, &context.settings.database.zone);
            return Ok(second.map(|second| ReadPosition { timestamp: Some(second), incrementing: None }));
        }
        // For a query or view, finding the maximum value runs it a second time, which may be slow. For them it is done
        // only on PostgreSQL, where the maximum is needed to wait for late commits.
        let is_table = matches!(self.input, SourceInput::Table(_)) && !self.is_view;
        let can_query_max = is_table || is_postgres && !self.input.modifies_data();
        let Some(column) = columns.incrementing.as_ref().filter(|_| can_query_max) else {
            return Ok(Some(ReadPosition::default()));
        };
        let last = self.position.incrementing;
        let after = last.filter(|_| !is_table);
        let (sql, params) = self.input.select_max_incrementing(context.database.dialect(), column, after);
        let rows = context.database.fetch_all(&Select { sql, params, ..Select::default() }).await?;
        let max_value = rows.first().and_then(|row| row.values.first()).and_then(to_incrementing_value);
        self.max_incrementing = max_value.max(last);
        if max_value.is_some() && max_value < last && !std::mem::replace(&mut self.warned_skipped, true) {
            tracing::warn!(input = %self.input, max_value, last, "the stored offset is greater than the maximum \
                 incrementing value. If the column was reset, rows up to the offset will be skipped; use a connector \
                 with a different name to read them");
        }
        if !is_postgres {
            return Ok(Some(ReadPosition::default()));
        }
        Ok((max_value > last).then_some(ReadPosition { timestamp: None, incrementing: max_value }))
    }

    /// Returns the current time on the clock that the row timestamps follow.
    async fn row_clock_time(&mut self, columns: &TrackingColumns, context: &ReaderContext) -> Result<i64> {
        let now = context.database.now().await?;
        // A negative delay means that the user already compensates for the other clock.
        if self.server_clock == ServerClockState::Unavailable || context.settings.timestamp_delay_micros < 0 {
            return Ok(now);
        }
        let wall_clock = match context.database.wall_clock(0).await {
            Ok(wall_clock) => wall_clock,
            Err(error) if error.is_retriable() => return Err(error),
            // The server may be a different product that only implements the same protocol.
            Err(error) => {
                tracing::debug!(input = %self.input, %error, "cannot query the server's wall clock");
                self.server_clock = ServerClockState::Unavailable;
                return Ok(now);
            }
        };
        let clocks = ClockReadings::at(now, wall_clock, &context.settings.database.zone);
        if clocks.are_in_sync() {
            return Ok(now);
        }
        let latest = if columns.is_zone_aware {
            None
        } else if self.input.sql_with_offset_placeholders().is_some() || self.input.modifies_data() {
            // The latest row of such a query cannot be selected separately.
            self.position.timestamp
        } else {
            context.latest_timestamp(&self.input, columns).await?
        };
        let timestamp = self.position.timestamp.map(|timestamp| clocks.correct_offset(timestamp, latest));
        self.set_position(ReadPosition { timestamp, ..self.position });
        let now_on_row_clock = if columns.is_zone_aware {
            now
        } else {
            clocks.now_on_row_clock(latest, context.dst_fallback(wall_clock).await?)
        };
        if now_on_row_clock > now && self.server_clock != ServerClockState::InUse {
            self.server_clock = ServerClockState::InUse;
            tracing::warn!(input = %self.input, "row timestamps follow the server's clock, which is ahead of \
                                                 db.timezone. They are interpreted in db.timezone, as in Java's \
                                                 connector");
        }
        Ok(now_on_row_clock)
    }

    async fn check_transactions(
        &mut self,
        until: ReadPosition,
        mut wait: TransactionWait,
        context: &mut ReaderContext,
    ) -> Result<Vec<SourceRecord>> {
        let running = context.running_transactions(&self.input).await?;
        let timeout = context.settings.transaction_wait;
        if wait.check_finished(&running, &mut context.timed_out, timeout, Instant::now(), &self.input) {
            self.select(until, context).await
        } else {
            Ok(self.continue_waiting(until, wait))
        }
    }

    /// Schedules the next check of the transactions, and returns no records.
    fn continue_waiting(&mut self, until: ReadPosition, wait: TransactionWait) -> Vec<SourceRecord> {
        let now = Instant::now();
        self.due = now + wait.check_interval(now);
        if wait.is_overdue() {
            self.obstacle = Some(Obstacle::OpenTransaction(self.input.to_string()));
        }
        self.state = ReaderState::AwaitingTransactions(until, wait);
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

    /// Returns PostgreSQL's running transactions. Other servers that implement its protocol may be unable to list them.
    async fn running_transactions(&mut self, input: &SourceInput) -> Result<Vec<Transaction>> {
        let params = vec![table_param(input, self.database.dialect())];
        let select = Select { sql: RUNNING_TRANSACTIONS.to_owned(), params, ..Select::default() };
        match self.database.fetch_all(&select).await {
            Ok(rows) => Ok(rows.iter().filter_map(Transaction::from_row).collect()),
            Err(error) if error.is_retriable() => Err(error),
            Err(error) => {
                if !std::mem::replace(&mut self.warned_cannot_list_transactions, true) {
                    tracing::warn!(%error, "cannot list the transactions: rows that commit late may be skipped");
                }
                Ok(vec![])
            }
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

    /// Returns the daylight saving shifts of the server's clock, which currently reads `wall_clock`.
    async fn dst_fallback(&self, wall_clock: i64) -> Result<DstFallback> {
        Ok(DstFallback::from_samples(
            self.database.wall_clock(-1).await?,
            wall_clock,
            self.database.wall_clock(1).await?,
        ))
    }

    /// Returns the latest row timestamp.
    async fn latest_timestamp(&self, input: &SourceInput, columns: &TrackingColumns) -> Result<Option<i64>> {
        let (sql, timestamp_columns) =
            (input.select_latest_row(self.database.dialect(), columns), columns.timestamps.clone());
        let rows = self.database.fetch_all(&Select { sql, timestamp_columns, ..Select::default() }).await?;
        Ok(rows.first().and_then(|row| row.timestamp_micros))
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

/// Rounds `now` down to a whole second. Many columns have a precision of one second, so more rows may still get the
/// timestamp of the current second.
///
/// Returns `None` during the first pass through a repeated daylight saving hour. Columns without a time zone hold local
/// times, so rows from the next pass would sort before rows that were already read.
fn last_complete_second(now: i64, columns: &TrackingColumns, zone: &Zone) -> Option<i64> {
    let second = now.div_euclid(MICROS_PER_SECOND) * MICROS_PER_SECOND;
    if columns.is_zone_aware {
        return Some(second);
    }
    (zone.to_utc(zone.to_local(second)) == second).then_some(second)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In Berlin, clocks went back from 03:00 to 02:00 on 27 October 2024, at 01:00 UTC.
    #[test]
    fn reading_pauses_during_first_of_repeated_dst_hours() {
        const CHANGE: i64 = 1_729_990_800 * MICROS_PER_SECOND;
        const HOUR: i64 = 3600 * MICROS_PER_SECOND;
        let berlin = Zone::parse("Europe/Berlin").unwrap();
        let (local_time_columns, zone_aware_columns) =
            (TrackingColumns::default(), TrackingColumns { is_zone_aware: true, ..TrackingColumns::default() });
        for (now, second) in [
            (CHANGE - HOUR - 1, Some(CHANGE - HOUR - MICROS_PER_SECOND)),
            (CHANGE - HOUR, None),
            (CHANGE - 1, None),
            (CHANGE + 7, Some(CHANGE)),
        ] {
            assert_eq!(last_complete_second(now, &local_time_columns, &berlin), second, "{now}");
            assert!(last_complete_second(now, &local_time_columns, &Zone::UTC).is_some());
            assert!(
                last_complete_second(now, &zone_aware_columns, &berlin).is_some(),
                "zone-aware timestamps never repeat"
            );
        }
    }

    /// A privilege may be revoked more than once, and each time the reason must be logged.
    #[cfg(feature = "sqlite")]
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
