//! Tests for the PostgreSQL change data capture (CDC) connector against a real server: snapshots, streaming and
//! outages. This file holds the helpers that the submodules share.

mod backfill;
mod catalog_checks;
mod connection_test;
mod copies;
mod default_slot;
mod defaults;
#[cfg(feature = "slow-tests")]
mod fencing;
#[cfg(feature = "slow-tests")]
mod followed_schemas;
mod health;
mod identities;
mod incremental;
mod large_rows;
mod offsets;
#[cfg(feature = "slow-tests")]
mod outages;
mod own_publication;
#[cfg(feature = "slow-tests")]
mod partition_churn;
mod partitions;
mod positions;
mod publications;
mod random_changes;
mod recorded;
mod rows;
mod rules;
mod shapes;
mod slots;
mod tables;

use std::sync::Arc;
use std::time::Instant;

use connect_api::testing::{MemoryOffsets, SourceRunner, props, task_configs};
use connect_api::{FieldMap, Props, SourcePartition, SourceRecord, Value};
use connect_postgres_cdc::connector::{PostgresConnector, PostgresConnectorTask};
use connect_sql::{Database, JdbcUrl, Select, Settings};

use crate::support::node::{WAIT_TIMEOUT, until};
use crate::support::postgres::{Postgres, postgres};
use crate::support::unique;

const ORDERS: &str = "CREATE TABLE orders (id bigint PRIMARY KEY, note text)";

const ALL_TABLES: (&str, &str) = ("publication.autocreate.mode", "all_tables");

type Runner = SourceRunner<PostgresConnectorTask>;

/// A database dedicated to one test. Its replication slot has the same name.
struct CdcDatabase {
    port: u16,
    name: String,
    session: Database,
}

impl CdcDatabase {
    /// Creates a database on the shared server and runs `statements` in it.
    async fn new(statements: &[&str]) -> CdcDatabase {
        let postgres: &'static Postgres = tokio::task::spawn_blocking(postgres).await.unwrap();
        CdcDatabase::create_on(postgres, statements).await
    }

    async fn create_on(postgres: &Postgres, statements: &[&str]) -> CdcDatabase {
        let name = unique("shop").replace('-', "_");
        postgres.run(&format!("CREATE DATABASE {name}"));
        let db = CdcDatabase::connect(postgres.port, name);
        db.run(statements).await;
        db
    }

    fn connect(port: u16, name: String) -> CdcDatabase {
        let url = format!("jdbc:postgresql://127.0.0.1:{port}/{name}?user=postgres");
        let session = Database::new(Settings::new(JdbcUrl::parse(&url, None, None).unwrap()));
        CdcDatabase { port, name, session }
    }

    /// Opens a second session to the same database.
    fn new_session(&self) -> CdcDatabase {
        CdcDatabase::connect(self.port, self.name.clone())
    }

    /// Runs the statements on a single connection, so a transaction can span several calls.
    async fn run(&self, statements: &[&str]) {
        self.try_run(statements).await.unwrap();
    }

    async fn try_run(&self, statements: &[&str]) -> connect_sql::Result<()> {
        let statements: Vec<String> = statements.iter().map(|&statement| statement.to_owned()).collect();
        self.session.execute(&statements).await
    }

    /// Returns the first value of a query as a string, or an empty string if there are no rows.
    async fn query_string(&self, sql: &str) -> String {
        self.try_query_string(sql).await.unwrap()
    }

    async fn try_query_string(&self, sql: &str) -> connect_sql::Result<String> {
        let mut rows = self.session.select(&Select { sql: sql.to_owned(), ..Select::default() }).await?;
        let mut found = String::new();
        while let Some(batch) = rows.next().await? {
            found = batch.first().map_or(found, |row| row.values[0].to_string());
        }
        Ok(found)
    }

    async fn drop_slot(&self) {
        let drop = format!("SELECT pg_drop_replication_slot('{}')", self.name);
        until("the slot can be dropped", async || self.try_run(&[&drop]).await.is_ok()).await;
    }

    fn props(&self, settings: &[(&str, &str)]) -> Props {
        let mut all = props([
            ("database.hostname", "127.0.0.1"),
            ("database.port", &self.port.to_string()),
            ("database.user", "postgres"),
            ("database.dbname", &self.name),
            ("slot.name", &self.name),
            ("topic.prefix", "shop"),
            ("status.update.interval.ms", "20"),
            ("slot.retry.delay.ms", "500"),
        ]);
        all.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        all
    }

    async fn start_source(&self, settings: &[(&str, &str)], offsets: &MemoryOffsets) -> Runner {
        let max_tasks = 4;
        let configs = task_configs(PostgresConnector::default(), self.props(settings), max_tasks).await.unwrap();
        assert_eq!(configs.len(), 1);
        SourceRunner::start(PostgresConnectorTask::default(), configs[0].clone(), offsets).await.unwrap()
    }

    /// Returns the settings that make a source a part of a copy, followed by `others`.
    fn copy_settings<'a>(&'a self, others: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
        let settings = [
            ("publication.autocreate.mode", "filtered"),
            ("publication.name", self.name.as_str()),
            ("provide.table.definitions", "true"),
            ("snapshot.automatic", "true"),
            ("column.propagate.source.type", ".*"),
        ];
        [&settings, others].concat()
    }

    /// Restarts the source with other settings. It keeps its memos.
    async fn reconfigure(&self, source: Runner, settings: &[(&str, &str)], offsets: &MemoryOffsets) -> Runner {
        let tables = source.context().health().tables();
        source.stop().await.unwrap();

        let source = self.start_source(settings, offsets).await;
        for (name, memo) in tables.memos().await.unwrap() {
            source.context().health().tables().set_memo(&name, Some(memo));
        }
        source.restart(PostgresConnectorTask::default()).await.unwrap()
    }

    /// Stops the source and drops its slot, because all tests share a limited number of slots.
    async fn tear_down(self, source: Runner) {
        source.stop().await.unwrap();
        self.drop_slot().await;
    }
}

/// Formats each event as its Debezium operation code (`r` for a snapshot read, `c`, `u` or `d`) and its row. A
/// tombstone is `-`.
fn format_events(records: &[SourceRecord]) -> Vec<String> {
    let event = |record: &SourceRecord| match &record.value.value {
        Value::Struct(event) => {
            let row = ["after", "before"].iter().filter_map(|part| event.get(part)).find(|row| !row.is_null());
            let row = row.map(ToString::to_string).unwrap_or_default();
            format!("{} {row}", event.get("op").unwrap())
        }
        _ => "-".to_owned(),
    };
    records.iter().map(event).collect()
}

/// Polls for the next `count` records and formats them. This can be slow, because creating a slot waits for the open
/// transactions of all other tests.
async fn next_events(source: &mut Runner, count: usize) -> Vec<String> {
    let (mut records, deadline) = (vec![], Instant::now() + WAIT_TIMEOUT);
    while records.len() < count {
        assert!(Instant::now() < deadline, "received only {:?}", format_events(&records));
        records.extend(source.poll().await.unwrap());
    }
    format_events(&records)
}

/// Polls until the task is streaming.
async fn await_streaming(source: &mut Runner) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !source.metrics().iter().any(|metric| metric.name.ends_with("_Connected") && metric.value == 1.0) {
        assert!(Instant::now() < deadline, "the task did not start streaming");
        assert!(source.poll().await.unwrap().is_empty());
    }
}

/// Polls until the task fails permanently, and returns the error message.
async fn await_failure(mut source: Runner) -> String {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let error = loop {
        match source.poll().await {
            Err(error) if !error.is_retriable() => break error,
            polled => assert!(Instant::now() < deadline, "the task did not fail: {polled:?}"),
        }
    };
    source.stop().await.unwrap();
    error.message().to_owned()
}

/// Returns the formatted events that `operation` produces for the rows with these IDs.
fn events(operation: &str, ids: std::ops::RangeInclusive<u32>) -> Vec<String> {
    ids.map(|id| format!("{operation} Struct{{id={id},note=a}}")).collect()
}

/// Returns the source partition that all of these tests use.
fn partition() -> SourcePartition {
    Arc::new(FieldMap::new().with("server", "shop"))
}
