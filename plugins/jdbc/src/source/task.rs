//! Implements the source task, which polls its tables in rotation or runs a single query.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect_api::{
    ConnectError, PluginMetrics, Props, Result, SourceRecord, SourceTask, SourceTaskContext, async_trait,
};

use super::columns::Mode;
use super::connector::TABLES;
use super::lag::LagMetrics;
use super::offsets::{StoredOffset, bulk_partition, load_offsets};
use super::query::SourceInput;
use super::reader::{ReaderContext, TableReader};
use super::selection::parse_task_tables;
use super::settings::SourceSettings;
use crate::{ErrorReason, SqlError};

/// The delay before the first retry. It doubles with each failure, up to `connection.backoff.ms`.
const INITIAL_BACKOFF: Duration = Duration::from_millis(200);
/// `poll` returns after this time, so that the task's status can show the error that is being retried.
const MAX_POLL_DURATION: Duration = Duration::from_secs(1);
/// The maximum number of open queries, each with its own connection. This lets other tables make progress while one
/// query runs for hours.
const MAX_CONCURRENT_QUERIES: usize = 2;

/// The JDBC source task.
#[derive(Default)]
pub struct JdbcSourceTask {
    context: Option<SourceTaskContext>,
    running: Option<RunningTask>,
}

struct RunningTask {
    reader_context: ReaderContext,
    readers: Vec<TableReader>,
    /// The last failure of each reader that has to retry, by reader index.
    failures: BTreeMap<usize, ReaderFailure>,
    lag_metrics: Arc<LagMetrics>,
}

/// A retriable database error.
struct ReaderFailure {
    message: String,
    /// The number of consecutive failed attempts.
    attempts: u32,
}

#[async_trait]
impl SourceTask for JdbcSourceTask {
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
        let settings = SourceSettings::parse(&props)?;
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
        self.running = Some(RunningTask {
            reader_context: ReaderContext::new(settings),
            readers,
            failures: BTreeMap::new(),
            lag_metrics,
        });
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        match &mut self.running {
            Some(running) => running.poll().await,
            None => Err(ConnectError::fatal("the task was polled before it was started")),
        }
    }

    fn poll_interval(&self) -> Duration {
        self.running.as_ref().map_or(MAX_POLL_DURATION, RunningTask::time_until_due)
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
        while let Some(index) = self.next_reader() {
            let result = self.readers[index].advance(&mut self.reader_context).await;
            self.lag_metrics.set(index, self.readers[index].lag());
            let records = match result {
                Ok(records) => records,
                Err(error) => return Err(self.schedule_retry(index, error)),
            };
            self.failures.remove(&index);
            if !records.is_empty() || started_at.elapsed() >= MAX_POLL_DURATION {
                return Ok(records);
            }
        }
        let Some(failure) = self.failures.values().next() else { return Ok(vec![]) };
        // Keep reporting the error until the reader recovers.
        tokio::time::sleep(self.time_until_due().min(MAX_POLL_DURATION)).await;
        Err(ConnectError::retriable(&*failure.message))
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
        let is_unreachable = error.reason() == ErrorReason::Unreachable;
        let error = ConnectError::from(error);
        if error.is_retriable() {
            let attempts = self.failures.get(&index).map_or(0, |failure| failure.attempts) + 1;
            let retry_at = Instant::now() + backoff(attempts, self.reader_context.settings.database.backoff);
            for (reader_index, reader) in self.readers.iter_mut().enumerate() {
                if is_unreachable || reader_index == index {
                    reader.due = reader.due.max(retry_at);
                }
            }
            self.failures.insert(index, ReaderFailure { message: error.message().to_owned(), attempts });
        }
        error
    }
}

fn backoff(failed_attempts: u32, max_backoff: Duration) -> Duration {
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
