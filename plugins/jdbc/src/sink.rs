//! Implements the JDBC sink, which writes records to table rows. It replaces Confluent's and Aiven's
//! `JdbcSinkConnector` and its task.
//!
//! `put` commits all of its rows before it returns, so there is nothing to flush. A task has these parts:
//!
//! * `settings` parses both vendors' setting names.
//! * `names`, `layout` and `targets` map a record to a table and columns, and `batch` holds the rows of a `put`.
//! * `retries` limits how long a `put` is retried.
//! * `table_cache` creates and alters tables. `tables` finds missing columns, and `evolution` and `capacity` find those
//!   that are too narrow or too strict for change events.
//! * `statement` and `cells` convert values for their columns, and `moved_rows` follows a changed key.
//! * `replica` starts replicate mode, in which `connect_positions` drives the store in `positions`. It uses `claims`.
//! * `shapes` makes a table match the shape that its source states. Without one, `type_drift` names differing types.
//! * `grouping` reorders change events into few statements, and `work_table` removes stale rows after a repeated copy.
//! * `reports` tells the worker about each table.
//! * `writer` writes rows, with one statement for consecutive rows that have the same table and columns.
//!   `search` chooses the rows to try next after the database rejects a batch.
//!
//! The sink differs from Java's connector in these cases, in which Java's connector loses data or fails because of one
//! record:
//!
//! * If the database rejects a row, and `errors.tolerance=all` and a dead letter queue are set, only that record goes
//!   to the queue. All other rows are written. Without these settings, the task fails and reports the record's
//!   partition and offset. In insert mode, such a failure rolls back the whole batch, as in Java, so a restart creates
//!   no duplicates.
//! * With `pk.mode=kafka`, the key uses the record's original topic, even if a transformation renames it. Java uses the
//!   new name, under which two records may have the same offset.
//! * Topics that are missing from `topics.to.tables.mapping` use `table.name.format`. Java's task fails.
//! * A tombstone is rejected if deletes are disabled. Java throws a `NullPointerException`.

mod batch;
mod capacity;
mod cells;
mod claims;
mod connection_test;
mod epoch_fields;
mod evolution;
mod generated;
mod grouping;
mod json_numbers;
mod layout;
mod memos;
mod moved_rows;
mod moving;
mod mysql_dates;
mod names;
mod nul;
mod positions;
mod replica;
mod reports;
mod retries;
mod search;
mod settings;
mod shapes;
mod statement;
mod table_cache;
mod tables;
mod targets;
#[cfg(all(test, feature = "sqlite"))]
mod tests;
mod type_drift;
mod verification;
mod work_table;
mod writer;

use std::collections::BTreeMap;
use std::time::Instant;

use connect_api::sink::Offsets;
use connect_api::{
    ConfigDef, ConfigValue, ConnectError, ConnectionTest, Connector, ConnectorContext, ErrorKind, Plugin, Props,
    Result, SinkConnector, SinkRecord, SinkTask, SinkTaskContext, TopicPartition, async_trait,
};
use connect_change_events::{Entry, block};
use connect_positions::Replica;
use connect_sql::health::{outage, waiting_for_response};
use connect_sql::login::explain_denial;
use connect_sql::{ErrorReason, JdbcUrl, SqlError};

use batch::{Batch, BatchRows};
use positions::SqlStore;
use retries::RetryBudget;
use search::BatchSplitter;
use settings::SinkSettings;
pub(crate) use settings::TAKE_OVER;
use targets::TargetCache;
pub use verification::verification_target;
use writer::BatchWriter;

/// The key of the condition for a server that accepts no writes.
const OUTAGE: &str = "outage";

/// The plugin with Confluent's class names.
pub const CONFLUENT: Plugin =
    plugin("io.confluent.connect.jdbc.JdbcSinkConnector", "io.confluent.connect.jdbc.sink.JdbcSinkTask");
/// The plugin with Aiven's class names.
pub const AIVEN: Plugin = plugin("io.aiven.connect.jdbc.JdbcSinkConnector", "io.aiven.connect.jdbc.sink.JdbcSinkTask");

const fn plugin(class: &'static str, task_class: &'static str) -> Plugin {
    Plugin::sink(class, || Box::<JdbcSinkConnector>::default(), task_class, || Box::<JdbcSinkTask>::default())
}

/// The JDBC sink connector. It always creates `tasks.max` tasks.
#[derive(Default)]
pub struct JdbcSinkConnector {
    props: Props,
}

#[async_trait]
impl Connector for JdbcSinkConnector {
    fn config(&self) -> ConfigDef {
        settings::definition()
    }

    fn validate(&self, props: &Props) -> Vec<ConfigValue> {
        settings::validate(props)
    }

    async fn test_connection(&mut self, props: &Props, test: &ConnectionTest) {
        connection_test::run(props, test).await;
    }

    async fn start(&mut self, _context: ConnectorContext, props: Props) -> Result<()> {
        SinkSettings::parse(&props)?;
        self.props = props;
        Ok(())
    }

    async fn task_configs(&mut self, tasks_max: usize) -> Result<Vec<Props>> {
        Ok(vec![self.props.clone(); tasks_max])
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}

#[async_trait]
impl SinkConnector for JdbcSinkConnector {
    /// A position in the target would take precedence over the new offsets.
    async fn alter_offsets(&mut self, props: &Props, offsets: &BTreeMap<TopicPartition, Option<i64>>) -> Result<bool> {
        positions::invalidate(props, offsets).await?;

        Ok(true)
    }
}

/// The JDBC sink task.
#[derive(Default)]
pub struct JdbcSinkTask {
    context: SinkTaskContext,
    running: Option<RunningTask>,
    /// Takes the place of `running` in replicate mode.
    replication: Option<Box<Replica<SqlStore>>>,
    is_mysql: bool,
}

#[async_trait]
impl SinkTask for JdbcSinkTask {
    async fn initialize(&mut self, context: SinkTaskContext) -> Result<()> {
        self.context = context;
        Ok(())
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        moving::reject_promoted(&props)?;

        let mut settings = SinkSettings::parse(&props)?;
        settings.database.health = self.context.health().clone();
        let (writer, retries) = (BatchWriter::new(&settings), RetryBudget::new(&settings));
        writer.connect().await?;

        if let Some(requirement) = settings.unmet_for_shapes.filter(|_| !crate::copy::keeps_other_rows(&props)) {
            replica::report_unfollowed(&self.context, requirement);
        }

        if settings.replicates() {
            self.is_mysql = settings.database.dialect().product == connect_sql::Product::MySql;
            self.replication = Some(Box::new(replica::start(self.context.clone(), settings, writer).await?));
            return Ok(());
        }

        self.running = Some(RunningTask {
            context: self.context.clone(),
            targets: TargetCache::new(&settings),
            url: settings.database.url,
            writer,
            retries,
            interrupted: None,
        });
        Ok(())
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        if let Some(replication) = &mut self.replication {
            Box::pin(replication.open(partitions)).await?;
        }
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        if let Some(replication) = &mut self.replication {
            let records = if self.is_mysql { mysql_dates::restore(records) } else { records.into() };

            let result = Box::pin(replication.put(&records)).await;
            return result.inspect_err(|_| self.context.timeout(retries::REPLICATION_DELAY));
        }

        let Some(running) = &mut self.running else {
            return Err(ConnectError::fatal("the task was called before it was started"));
        };
        if records.is_empty() { Ok(()) } else { running.put(records).await.map_err(fatal_to_config_error) }
    }

    async fn pre_commit(&mut self, offsets: &Offsets) -> Result<Offsets> {
        match &mut self.replication {
            Some(replication) => replication.pre_commit(offsets).await,
            None => Ok(offsets.clone()),
        }
    }

    /// Discards the saved progress of a `put` that was waiting to be retried. Different records may later have the same
    /// offsets, for example if the topic is recreated.
    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        if let Some(replication) = &mut self.replication {
            replication.close(partitions);
        }
        if let Some(running) = &mut self.running {
            running.interrupted = None;
            self.context.health().clear(OUTAGE);
        }
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        self.running = None;
        self.replication = None;
        Ok(())
    }
}

/// The state of a started task.
struct RunningTask {
    context: SinkTaskContext,
    url: JdbcUrl,
    targets: TargetCache,
    writer: BatchWriter,
    retries: RetryBudget,
    /// The record positions and the progress of a failed `put` that will be retried.
    interrupted: Option<(Vec<(TopicPartition, i64)>, PendingPut)>,
}

/// The rows of a `put` and the progress of writing them. After a retriable error, the runtime redelivers the same
/// records.
struct PendingPut {
    rows: BatchRows,
    splitter: BatchSplitter,
}

/// Returns the partition and offset of every record, which identify a redelivered batch. The first record and the count
/// are not enough, because a worker may rewind some partitions between attempts.
fn record_positions(records: &[SinkRecord]) -> Vec<(TopicPartition, i64)> {
    records.iter().map(|record| (record.original.clone(), record.original_offset)).collect()
}

impl RunningTask {
    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        // A connection to a server reports its own waits, and can tell a slow request from a dead one.
        let is_sqlite = matches!(self.url, JdbcUrl::Sqlite(_));
        let _waiting = is_sqlite.then(|| waiting_for_response(self.context.health(), &self.url));

        self.writer.start_put();
        let mut pending = match self.interrupted.take().filter(|(positions, _)| *positions == record_positions(records))
        {
            Some((_, pending)) => pending,
            None => self.build_rows(records)?,
        };
        match self.write_remaining(&mut pending, records).await {
            Err(error) if error.is_retriable() => {
                self.interrupted = Some((record_positions(records), pending));
                Err(self.retries.retry_or_fail(error, &self.context))
            }
            result => {
                self.retries.reset();
                result
            }
        }
    }

    /// Converts records to rows. A record that cannot be converted is skipped, or fails the task before anything is
    /// written.
    fn build_rows(&mut self, records: &[SinkRecord]) -> Result<PendingPut> {
        let mut rows = BatchRows::with_capacity(records.len());
        for (index, record) in records.iter().enumerate() {
            // Skipping a block would lose all of its rows.
            if block::of(record).is_some() {
                let message =
                    format!("the topic {} has blocks, which need insert.mode=replicate", record.original.topic);
                return Err(ConnectError::config(message));
            }

            match self.targets.target_for(record) {
                Ok(target) => rows.push(index, record, &target),
                Err(error) => self.skip_record(record, error)?,
            }
        }
        let splitter = BatchSplitter::new(rows.len());
        Ok(PendingPut { rows, splitter })
    }

    /// Writes the remaining rows. A rejected row does not prevent the others from being written.
    async fn write_remaining(&mut self, pending: &mut PendingPut, records: &[SinkRecord]) -> Result<()> {
        let PendingPut { rows, splitter } = pending;
        let entries = Entry::all(records);
        let batch = Batch { rows, records: &entries };
        while let Some(chunk) = splitter.next() {
            let row = chunk.start;
            let result = self.writer.write(batch, chunk.clone()).await;
            self.report_health(&result);

            match result {
                Ok(()) => splitter.mark_written(),
                // Retry, because another task may be about to write the referenced row.
                Err(error) if error.reason() == ErrorReason::ForeignKey && self.retries.has_remaining() => {
                    return Err(ConnectError::retriable(error.to_string()));
                }
                Err(error) if error.reason() == ErrorReason::Unreachable => {
                    self.retries.record_unreachable(Instant::now());
                    return Err(error.into());
                }
                Err(error) if error.is_blocked_ddl() => {
                    self.retries.record_blocked_ddl();

                    return Err(ConnectError::retriable(format!(
                        "waiting for another session to release its lock, to run {}",
                        error.statement().unwrap_or_default()
                    )));
                }
                Err(error) if !error.is_row_error() => return Err(explain_denial(error, &self.url).into()),
                Err(error) if chunk.len() == 1 => {
                    let error = self.writer.add_column_context(batch, row, error).await;
                    self.skip_record(batch.record(row), error)?;
                    splitter.skip();
                }
                Err(_) if self.allows_partial_write() => splitter.halve(),
                Err(error) => return self.fail_at_bad_row(batch, error).await,
            }
        }
        Ok(())
    }

    /// Reports an outage from the first write that runs into it until a write has another result.
    fn report_health(&self, result: &connect_sql::Result<()>) {
        match result {
            Err(error) if matches!(error.reason(), ErrorReason::Unreachable | ErrorReason::Exhausted) => {
                self.context.health().set(OUTAGE, outage(&self.url, &error.to_string()));
            }
            _ => self.context.health().clear(OUTAGE),
        }
    }

    /// Returns true if the batch may be committed in parts. If the task fails on a later part, it receives the whole
    /// batch again, so either bad rows must be tolerated or writing a row twice must be harmless.
    fn allows_partial_write(&self) -> bool {
        let tolerates = self.context.errant_record_reporter().is_some_and(|reporter| reporter.tolerates());
        tolerates || self.writer.is_idempotent()
    }

    /// Finds the record that makes the batch fail, and returns an error that identifies it.
    async fn fail_at_bad_row(&mut self, batch: Batch<'_>, error: SqlError) -> Result<()> {
        let Some((row, error)) = self.writer.find_bad_row(batch).await? else {
            let (first, count) = (&batch.records[0], batch.records.len());
            let description =
                format!("{count} records from {} starting at offset {}", first.original, first.original_offset);
            return Err(ConnectError::data(format!("{description} cannot be written together: {error}")));
        };
        let (record, error) = (batch.record(row), self.writer.add_column_context(batch, row, error).await);
        // Report the record, for example to the dead letter queue. The task fails in any case.
        self.skip_record(record, error.clone())?;
        Err(rejection_error(record, &error))
    }

    /// Skips a record, or fails if the connector's error handling does not allow that.
    fn skip_record(&self, record: &SinkRecord, error: SqlError) -> Result<()> {
        match self.context.errant_record_reporter() {
            Some(reporter) => reporter.report(record, error.into()),
            None => Err(rejection_error(record, &error)),
        }
    }
}

/// Converts a fatal error to a configuration error, so that no records are skipped because of it. With
/// `errors.put.tolerance=all`, the runtime skips records after any fatal error, but not after a configuration error.
/// This task reports bad records itself, so its fatal errors come from the environment.
fn fatal_to_config_error(error: ConnectError) -> ConnectError {
    if error.kind() == ErrorKind::Fatal { ConnectError::config(error.message()).with_remedy_of(&error) } else { error }
}

fn rejection_error(record: &SinkRecord, error: &SqlError) -> ConnectError {
    let rejection = ConnectError::data(error.message_with_statement()).with_remedy_of(&error.clone().into());

    rejection.with_record(&record.original, record.original_offset)
}
