//! Implements the source task, which polls its tables in rotation or runs a single query.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect_api::{
    ConnectError, PluginMetrics, Props, Result, Severity, SourceOffset, SourcePartition, SourceRecord, SourceTask,
    SourceTaskContext, async_trait,
};
use connect_sql::health::{CONNECTING, outage, report_connecting};
use connect_sql::login::JDBC_LOGIN;
use connect_sql::{ErrorReason, Settings, SqlError};

use super::columns::Mode;
use super::connector::TABLES;
use super::health::{Obstacle, obstacle_condition};
use super::lag::LagMetrics;
use super::offsets::{StoredOffset, bulk_partition, load_offsets};
use super::other_tables::OtherTables;
use super::query::SourceInput;
use super::reader::{ReaderContext, TableReader};
use super::selection::parse_task_tables;
use super::settings::SourceSettings;

/// The delay before the first retry. It doubles with each failure, up to `connection.backoff.ms`.
const INITIAL_BACKOFF: Duration = Duration::from_millis(200);
/// `poll` returns after this time, so that the task's status can show the error that is being retried.
const MAX_POLL_DURATION: Duration = Duration::from_secs(1);
/// The maximum number of open queries, each with its own connection. This lets other tables make progress while one
/// query runs for hours.
const MAX_CONCURRENT_QUERIES: usize = 2;
/// If no query is due for this long, the task pings the server, so that a long poll interval does not hide an outage.
const PING_INTERVAL: Duration = Duration::from_secs(8);

/// The keys of the conditions for an error that is being retried, and for tables that are not read.
const FAILURE: &str = "failure";
const OBSTACLE: &str = "obstacle";

/// The JDBC source task.
#[derive(Default)]
pub struct JdbcSourceTask {
    context: Option<SourceTaskContext>,
    running: Option<RunningTask>,
}

struct RunningTask {
    reader_context: ReaderContext,
    readers: Vec<TableReader>,
    other_tables: OtherTables,
    /// The last failure of each reader that has to retry, by reader index.
    failures: BTreeMap<usize, ReaderFailure>,
    /// The last failure of a ping, until the server has responded again.
    ping_failure: Option<ReaderFailure>,
    /// `None` if health checks are off.
    next_ping_at: Option<Instant>,
    lag_metrics: Arc<LagMetrics>,
    /// Whether the runtime has taken a start offset that it should write at once.
    wants_flush: bool,
    /// Whether it has taken one since the last poll, so that the next poll and the flush must not wait.
    is_storing_start: bool,
}

/// A retriable database error.
struct ReaderFailure {
    message: String,
    /// The number of consecutive failed attempts.
    attempts: u32,
    is_unreachable: bool,
}

impl ReaderFailure {
    fn new(error: &SqlError, previous: Option<&ReaderFailure>) -> ReaderFailure {
        ReaderFailure {
            message: error.to_string(),
            attempts: previous.map_or(0, |failure| failure.attempts).saturating_add(1),
            is_unreachable: error.reason() == ErrorReason::Unreachable,
        }
    }

    /// Returns whether the failure is worth reporting. A single deadlock or lock timeout is not.
    fn is_blocking(&self) -> bool {
        self.is_unreachable || self.attempts > 1
    }
}

#[async_trait]
impl SourceTask for JdbcSourceTask {
    fn allows_poll_ahead(&self) -> bool {
        true
    }

    fn plugin_metrics(&self) -> Option<Arc<dyn PluginMetrics>> {
        self.running.as_ref().map(|running| running.lag_metrics.clone() as Arc<dyn PluginMetrics>)
    }

    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        self.context = Some(context);
        Ok(())
    }

    /// Starts the task without contacting the database. Connecting is left to `poll`, which is retried if the database
    /// is unavailable.
    async fn start(&mut self, props: Props) -> Result<()> {
        let Some(context) = &self.context else {
            return Err(ConnectError::fatal("the task was started before it was initialized"));
        };
        let mut settings = SourceSettings::parse(&props)?;
        settings.database.health = context.health().clone();
        let inputs: Vec<SourceInput> = match &settings.query {
            Some(query) => vec![SourceInput::Query(query.clone())],
            None => {
                let tables = props.get(TABLES).map_or("", String::as_str);
                parse_task_tables(tables, settings.database.dialect()).into_iter().map(SourceInput::Table).collect()
            }
        };
        if inputs.is_empty() {
            return Err(ConnectError::config(format!("the task setting {TABLES} is empty")));
        }
        let readers = create_readers(inputs, &settings, context).await?;
        let lag_metrics = Arc::new(LagMetrics::new(readers.iter().map(TableReader::name)));
        let other_tables = OtherTables::new(readers.iter().map(TableReader::name).collect());
        let next_ping_at = settings.checks_health.then(|| Instant::now() + PING_INTERVAL);

        report_connecting(context.health(), &settings.database.url, &JDBC_LOGIN);
        self.running = Some(RunningTask {
            reader_context: ReaderContext::new(settings),
            readers,
            other_tables,
            failures: BTreeMap::new(),
            ping_failure: None,
            next_ping_at,
            lag_metrics,
            wants_flush: false,
            is_storing_start: false,
        });
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        match &mut self.running {
            Some(running) => running.poll().await,
            None => Err(ConnectError::fatal("the task was polled before it was started")),
        }
    }

    fn take_bad_records(&mut self) -> Vec<(usize, ConnectError)> {
        self.running.as_mut().map(|running| std::mem::take(&mut running.reader_context.bad_records)).unwrap_or_default()
    }

    /// Stores where `timestamp.initial=-1` has started, because a restart would otherwise start from its own time.
    fn reached(&mut self) -> Option<(SourcePartition, SourceOffset)> {
        let running = self.running.as_mut()?;
        let start = running.reader_context.start_offsets.pop()?;

        (running.wants_flush, running.is_storing_start) = (true, true);
        Some(start)
    }

    fn take_flush_request(&mut self) -> bool {
        self.running.as_mut().is_some_and(|running| {
            running.reader_context.start_offsets.is_empty() && std::mem::take(&mut running.wants_flush)
        })
    }

    fn poll_interval(&self) -> Duration {
        match &self.running {
            Some(running) if running.is_storing_start => Duration::ZERO,
            Some(running) => running.time_until_next_request(),
            None => MAX_POLL_DURATION,
        }
    }

    async fn stop(&mut self) -> Result<()> {
        self.running = None;
        Ok(())
    }
}

/// Creates a reader for each table or query, starting after its stored offset.
async fn create_readers(
    inputs: Vec<SourceInput>,
    settings: &SourceSettings,
    context: &SourceTaskContext,
) -> Result<Vec<TableReader>> {
    if settings.columns.mode == Mode::Bulk {
        let reader = |input: SourceInput| {
            let partition = bulk_partition(&input);
            let stored_position = None;
            TableReader::new(input, partition, stored_position, settings)
        };
        return Ok(inputs.into_iter().map(reader).collect());
    }
    let stored = load_offsets(&inputs, settings.database.catalog(), context.offset_storage_reader().as_ref()).await?;
    let reader = |(input, stored): (SourceInput, StoredOffset)| {
        TableReader::new(input, stored.partition, stored.position, settings)
    };
    Ok(inputs.into_iter().zip(stored).map(reader).collect())
}

impl RunningTask {
    /// Advances the readers until one returns records, all are idle, or the maximum poll duration has passed.
    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let started_at = Instant::now();
        self.is_storing_start = false;

        while let Some(index) = self.next_reader() {
            // The runtime takes start offsets only after empty polls, and they must precede the records.
            if !self.reader_context.start_offsets.is_empty() && !self.readers[index].is_starting() {
                break;
            }
            let records = self.advance_reader(index).await?;
            if !records.is_empty() || started_at.elapsed() >= MAX_POLL_DURATION {
                return Ok(records);
            }
        }

        if !self.reader_context.start_offsets.is_empty() {
            return Ok(vec![]);
        }
        let Some(failure) = self.failures.values().next() else {
            if self.next_ping_at.is_some_and(|ping_at| Instant::now() >= ping_at) {
                self.ping().await;
            }
            return Ok(vec![]);
        };

        // Keep reporting the error until the reader recovers.
        tokio::time::sleep(self.time_until_due().min(MAX_POLL_DURATION)).await;
        Err(ConnectError::retriable(&*failure.message))
    }

    async fn advance_reader(&mut self, index: usize) -> Result<Vec<SourceRecord>> {
        let result = self.readers[index].advance(&mut self.reader_context).await;
        self.lag_metrics.set(index, self.readers[index].lag());
        self.postpone_ping(PING_INTERVAL);

        let result = result.map_err(|error| self.schedule_retry(index, error));
        if result.as_ref().is_err_and(|error| !error.is_retriable()) {
            return result;
        }
        if let Ok(records) = &result {
            // A query that has only started shows that the server is back, but may still fail as it did before.
            let has_result = !records.is_empty() || !self.readers[index].is_reading();
            if has_result || self.failures.get(&index).is_some_and(|failure| failure.is_unreachable) {
                self.failures.remove(&index);
            }
            self.ping_failure = None;
            self.check_other_tables().await;
        }

        self.report_health();
        result
    }

    /// Checks whether another task can read a table, if this one skips all of its own.
    async fn check_other_tables(&mut self) {
        let skips_all = self.readers.iter().all(|reader| matches!(reader.obstacle(), Some(Obstacle::Skipped(_))));

        if skips_all {
            self.other_tables.refresh(&self.reader_context, PING_INTERVAL).await;
        }
    }

    /// Checks that the server still responds. A failure is only reported, because no query has failed yet.
    async fn ping(&mut self) {
        let error = self.reader_context.database.now().await.err();
        self.ping_failure = error.map(|error| ReaderFailure::new(&error, self.ping_failure.as_ref()));

        let delay =
            self.ping_failure.as_ref().map_or(PING_INTERVAL, |failure| backoff(failure.attempts, PING_INTERVAL));
        self.postpone_ping(delay);

        if self.ping_failure.is_none() {
            self.check_other_tables().await;
        }
        self.report_health();
    }

    fn postpone_ping(&mut self, delay: Duration) {
        if let Some(ping_at) = &mut self.next_ping_at {
            *ping_at = Instant::now() + delay;
        }
    }

    /// Reports the outcome of a request to the server.
    fn report_health(&mut self) {
        let Settings { url, health, .. } = &self.reader_context.settings.database;

        match self.failures.values().chain(&self.ping_failure).find(|failure| failure.is_blocking()) {
            Some(failure) => {
                health.set(FAILURE, outage(url, &failure.message));
                health.clear(CONNECTING);
            }
            None => health.clear(FAILURE),
        }

        let obstacle =
            obstacle_condition(self.readers.iter().map(TableReader::obstacle), self.other_tables.is_any_readable());
        if let Some(ping_at) = self.next_ping_at
            && obstacle.as_ref().is_some_and(|condition| condition.severity == Severity::Blocked)
        {
            // Skipped tables are otherwise retried so rarely that the condition would outlast its cause.
            for reader in self.readers.iter_mut().filter(|reader| reader.obstacle().is_some()) {
                reader.due = reader.due.min(ping_at);
            }
        }
        match obstacle {
            Some(condition) => health.set(OBSTACLE, condition),
            None => health.clear(OBSTACLE),
        }

        if self.is_caught_up() {
            // Without pings, the confirmation expires and the task becomes quiet.
            health.confirm_caught_up(self.time_until_next_request().min(PING_INTERVAL));
        }
    }

    /// Returns whether the server responds, and every table that is not skipped was read to its end by its last query.
    fn is_caught_up(&self) -> bool {
        let is_done = |reader: &TableReader| {
            reader.is_idle() && (reader.lag().caught_up_at.is_some() || reader.obstacle().is_some())
        };

        self.failures.is_empty() && self.ping_failure.is_none() && self.readers.iter().all(is_done)
    }

    fn time_until_next_request(&self) -> Duration {
        let until_ping = self.next_ping_at.map(|ping_at| ping_at.saturating_duration_since(Instant::now()));

        self.time_until_due().min(until_ping.unwrap_or(Duration::MAX))
    }

    /// Returns the index of the ready reader that has waited longest.
    fn next_reader(&self) -> Option<usize> {
        let now = Instant::now();
        let can_start_query = self.readers.iter().filter(|reader| reader.is_reading()).count() < MAX_CONCURRENT_QUERIES;
        let is_ready = |reader: &TableReader| reader.is_reading() || (can_start_query && reader.due <= now);
        let ready = self.readers.iter().enumerate().filter(|(_, reader)| is_ready(reader));
        ready.min_by_key(|(_, reader)| reader.due).map(|(index, _)| index)
    }

    /// Returns the time until the next reader is due.
    fn time_until_due(&self) -> Duration {
        let now = Instant::now();
        let remaining = |reader: &TableReader| {
            if reader.is_reading() { Duration::ZERO } else { reader.due.saturating_duration_since(now) }
        };
        self.readers.iter().map(remaining).min().unwrap_or(MAX_POLL_DURATION)
    }

    /// Schedules a retry for the reader. Other readers continue, unless the server is unreachable.
    fn schedule_retry(&mut self, index: usize, error: SqlError) -> ConnectError {
        if error.is_retriable() {
            let failure = ReaderFailure::new(&error, self.failures.get(&index));
            let retry_at = Instant::now() + backoff(failure.attempts, self.reader_context.settings.database.backoff);
            for (reader_index, reader) in self.readers.iter_mut().enumerate() {
                if failure.is_unreachable || reader_index == index {
                    reader.due = reader.due.max(retry_at);
                }
            }
            self.failures.insert(index, failure);
        }
        error.into()
    }
}

pub(super) fn backoff(failed_attempts: u32, max_backoff: Duration) -> Duration {
    const MAX_DOUBLINGS: u32 = 16;
    connect_backoff::exponential(INITIAL_BACKOFF, failed_attempts.saturating_sub(1).min(MAX_DOUBLINGS), max_backoff)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_maximum() {
        let max_backoff = Duration::from_secs(10);
        assert_eq!(
            [1, 2, 3, 100].map(|failed_attempts| backoff(failed_attempts, max_backoff).as_millis()),
            [200, 400, 800, 10_000]
        );
        assert_eq!(backoff(1, Duration::ZERO), Duration::ZERO);
    }
}
