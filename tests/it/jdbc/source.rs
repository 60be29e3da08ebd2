//! Tests for the JDBC source, mostly on PostgreSQL tables that other sessions write to at the same time.

mod queries;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect_api::testing::{ConnectorRequests, MemoryOffsets, SourceRunner, props, task_configs};
use connect_api::{Connector, FieldMap, SourceRecord, Value};
use connect_jdbc::source::{JdbcSourceConnector, JdbcSourceTask};
use connect_sql::{Database, JdbcUrl, Select, Settings};
use connect_test_size::{rounds, subset};
use serde_json::Value as Json;
use tokio::process::Command;
use tokio::task::JoinSet;

use crate::scenarios::client::Body;
use crate::support::node::{Setup, WAIT_TIMEOUT, let_time_pass, until};
use crate::support::postgres::{Postgres, dedicated_postgres, postgres};
use crate::support::relay::Relay;
use crate::support::unique;

/// The Java connector that produced the recorded test data.
const CLASS: &str = "io.aiven.connect.jdbc.JdbcSourceConnector";
/// Records that the Java connector produced for a table with many column types.
const JAVA_RECORDS: &str = include_str!("../../../crates/sql/testdata/jpg-types.jsonl");
/// The delay after a poll that returns no records.
const POLL_DELAY: Duration = Duration::from_millis(5);
/// The number of transactions per writer, as (default run, full run).
const TRANSACTIONS: (usize, usize) = (15, 40);
/// One entry per writer: how long its transactions take, in milliseconds.
const TRANSACTION_DURATIONS_MS: [u64; 4] = [0, 3, 20, 250];

const ORDERS: &str = "CREATE TABLE orders (id bigserial PRIMARY KEY, note text, \
                      changed timestamptz NOT NULL DEFAULT now())";
pub(super) const INCREMENTING: &[(&str, &str)] = &[("mode", "incrementing")];
pub(super) const TIMESTAMP: &[(&str, &str)] = &[("mode", "timestamp"), ("timestamp.column.name", "changed")];
pub(super) const TIMESTAMP_AND_INCREMENTING: &[(&str, &str)] =
    &[("mode", "timestamp+incrementing"), ("timestamp.column.name", "changed")];

/// A database dedicated to one test, so that the source does not wait for the transactions of other tests.
struct SourceDatabase {
    port: u16,
    /// The name of the database, and of a user with read-only access to its tables.
    name: String,
}

/// An application's database session, separate from the source's connections.
pub(super) struct Session(Database);

impl SourceDatabase {
    /// Creates a database on the shared server and runs `statements` in it.
    async fn new(statements: &[&str]) -> SourceDatabase {
        let postgres: &'static Postgres = tokio::task::spawn_blocking(postgres).await.unwrap();
        SourceDatabase::create_on(postgres, statements).await
    }

    async fn create_on(postgres: &Postgres, statements: &[&str]) -> SourceDatabase {
        let name = unique("shop").replace('-', "_");
        postgres.run(&format!("CREATE DATABASE {name}; CREATE ROLE {name} LOGIN"));
        let db = SourceDatabase { port: postgres.port, name };
        db.session().run(statements).await;
        db.session().run(&[&format!("GRANT SELECT ON ALL TABLES IN SCHEMA public TO {}", db.name)]).await;
        db
    }

    fn url(&self, user: &str) -> String {
        format!("jdbc:postgresql://127.0.0.1:{}/{}?user={user}", self.port, self.name)
    }

    fn session(&self) -> Session {
        Session::new(&self.url("postgres"))
    }

    async fn source(&self, settings: &[(&str, &str)]) -> SourceRunner<JdbcSourceTask> {
        source(&self.url(&self.name), settings).await
    }
}

/// Starts a source task that has no stored offsets.
pub(super) async fn source(url: &str, settings: &[(&str, &str)]) -> SourceRunner<JdbcSourceTask> {
    source_from_offsets(&MemoryOffsets::default(), url, settings).await
}

/// Starts a source task that resumes from `offsets`.
pub(super) async fn source_from_offsets(
    offsets: &MemoryOffsets,
    url: &str,
    settings: &[(&str, &str)],
) -> SourceRunner<JdbcSourceTask> {
    let mut all = props([("connection.url", url), ("topic.prefix", "shop-"), ("poll.interval.ms", "10")]);
    all.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    let configs = task_configs(JdbcSourceConnector::default(), all, 1).await.unwrap();
    SourceRunner::start(JdbcSourceTask::default(), configs[0].clone(), offsets).await.unwrap()
}

impl Session {
    pub(super) fn new(url: &str) -> Session {
        Session(Database::new(Settings::new(JdbcUrl::parse(url, None, None).unwrap())))
    }

    /// Runs the statements on a single connection, so a transaction can span several calls.
    pub(super) async fn run(&self, statements: &[&str]) {
        let statements: Vec<String> = statements.iter().map(|&statement| statement.to_owned()).collect();
        self.0.execute(&statements).await.unwrap();
    }

    async fn ids(&self) -> BTreeSet<i64> {
        self.numbers("SELECT id FROM orders").await
    }

    pub(super) async fn numbers(&self, sql: &str) -> BTreeSet<i64> {
        self.try_numbers(sql).await.unwrap()
    }

    async fn try_numbers(&self, sql: &str) -> connect_sql::Result<BTreeSet<i64>> {
        let select = Select { sql: sql.to_owned(), ..Select::default() };
        let (mut rows, mut numbers) = (self.0.select(&select).await?, BTreeSet::new());
        while let Some(batch) = rows.next().await? {
            numbers.extend(batch.iter().filter_map(|row| row.values[0].as_i64()));
        }
        Ok(numbers)
    }
}

pub(super) fn ids(records: &[SourceRecord]) -> Vec<i64> {
    let id = |record: &SourceRecord| match &record.value.value {
        Value::Struct(row) => row.get("id").unwrap().as_i64().unwrap(),
        other => panic!("{other} is not a row"),
    };
    records.iter().map(id).collect()
}

pub(super) async fn next_ids(source: &mut SourceRunner<JdbcSourceTask>, count: usize) -> Vec<i64> {
    ids(&source.poll_until(|records| records.len() >= count).await.unwrap())
}

/// Asserts that repeated polls return no records.
pub(super) async fn assert_no_records(source: &mut SourceRunner<JdbcSourceTask>) {
    for _ in 0..20 {
        assert!(source.poll().await.unwrap().is_empty());
        let_time_pass(POLL_DELAY).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_mode_resumes_after_its_offset() {
    for mode in [INCREMENTING, TIMESTAMP, TIMESTAMP_AND_INCREMENTING] {
        let db = SourceDatabase::new(&[ORDERS, "INSERT INTO orders (note) VALUES ('a'), ('b'), ('c')"]).await;
        let mut source = db.source(mode).await;
        assert_eq!(next_ids(&mut source, 3).await, [1, 2, 3], "{mode:?}");
        source.commit().await.unwrap();
        let mut source = source.restart(JdbcSourceTask::default()).await.unwrap();
        db.session().run(&["INSERT INTO orders (note) VALUES ('d')"]).await;
        assert_eq!(next_ids(&mut source, 1).await, [4], "{mode:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metric_reports_remaining_rows() {
    const ROWS: usize = 100;
    let rows = format!("INSERT INTO orders (note) SELECT 'a' FROM generate_series(1, {ROWS})");
    let db = SourceDatabase::new(&[ORDERS, &rows]).await;
    let mut source = db.source(&[INCREMENTING, &[("batch.max.rows", "10")]].concat()).await;
    let rows_left = |source: &SourceRunner<JdbcSourceTask>| {
        let metrics = source.metrics();
        metrics.iter().find(|metric| metric.name.ends_with("numbers_left")).map(|metric| metric.value)
    };
    let first_batch_len = source.poll_until(|records| !records.is_empty()).await.unwrap().len();
    assert_eq!(rows_left(&source), Some((ROWS - first_batch_len) as f64));
    next_ids(&mut source, ROWS - first_batch_len).await;
    assert_eq!(rows_left(&source), Some(0.0));
}

/// The slow writer gets its ID or timestamp before the quick writer, but commits after it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn late_committed_row_is_not_skipped() {
    const INSERT_OLDER: &str = "INSERT INTO orders (changed) VALUES ('2024-02-29 12:00:01Z')";
    const INSERT_NEWER: &str = "INSERT INTO orders (changed) VALUES ('2024-02-29 12:00:02Z')";
    for (mode, begin, end) in [
        (INCREMENTING, &["BEGIN", INSERT_OLDER][..], &["COMMIT"][..]),
        // The transaction has allocated an ID, but has not inserted the row yet.
        (
            INCREMENTING,
            &["BEGIN", "SELECT nextval('orders_id_seq')"][..],
            &["INSERT INTO orders (id) VALUES (1)", "COMMIT"][..],
        ),
        (TIMESTAMP, &["BEGIN", INSERT_OLDER][..], &["COMMIT"][..]),
        (TIMESTAMP_AND_INCREMENTING, &["BEGIN", "SELECT now()"][..], &[INSERT_OLDER, "COMMIT"][..]),
    ] {
        let db = SourceDatabase::new(&[ORDERS]).await;
        let (slow, quick) = (db.session(), db.session());
        slow.run(begin).await;
        quick.run(&[INSERT_NEWER]).await;
        let mut source = db.source(mode).await;
        assert_no_records(&mut source).await;
        slow.run(end).await;
        let found: BTreeSet<i64> = next_ids(&mut source, 2).await.into_iter().collect();
        assert_eq!(found, [1, 2].into(), "{mode:?} {begin:?}");
    }
}

/// `db.timezone` is not set, and the server generates the timestamps in its own time zone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn server_time_zone_does_not_delay_rows() {
    const TABLE: &str = "CREATE TABLE orders (id bigserial PRIMARY KEY, changed timestamp NOT NULL)";
    for zone in ["Asia/Tokyo", "America/New_York"] {
        let insert_order = format!("INSERT INTO orders (changed) VALUES (now() AT TIME ZONE '{zone}')");
        let db = SourceDatabase::new(&[TABLE, &insert_order]).await;
        db.session().run(&[&format!("ALTER DATABASE {} SET timezone TO '{zone}'", db.name)]).await;
        assert_eq!(next_ids(&mut db.source(TIMESTAMP).await, 1).await, [1], "{zone}");
        let mut source = db.source(&[TIMESTAMP, &[("timestamp.initial", "-1")]].concat()).await;
        assert_no_records(&mut source).await;
        db.session().run(&[&insert_order]).await;
        assert_eq!(next_ids(&mut source, 1).await, [2], "{zone}");
    }
}

/// A database dump can keep a read-only transaction open for hours, so the source must not wait for it indefinitely.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn read_only_transaction_delays_rows_for_limited_time() {
    let db = SourceDatabase::new(&[ORDERS]).await;
    let dump = db.session();
    dump.run(&["BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT count(*) FROM orders"]).await;
    db.session().run(&["INSERT INTO orders (changed) VALUES ('2024-02-29 12:00:00Z')"]).await;
    assert_eq!(next_ids(&mut db.source(INCREMENTING).await, 1).await, [1], "a read-only transaction cannot hold an ID");
    let mut source = db.source(&[TIMESTAMP, &[("transaction.wait.max.ms", "3000")]].concat()).await;
    assert_no_records(&mut source).await;
    assert_eq!(next_ids(&mut source, 1).await, [1]);
    dump.run(&["COMMIT"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn source_recovers_from_unreachable_server() {
    const TERMINATE_OTHERS: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
                        WHERE datname = current_database() AND pid <> pg_backend_pid()";
    let db = SourceDatabase::new(&[ORDERS, "INSERT INTO orders (note) VALUES ('a')"]).await;
    let relay = Relay::start().await;
    relay.set_target(db.port);
    let relayed = SourceDatabase { port: relay.port(), name: db.name.clone() };
    let mut source = relayed.source(&[INCREMENTING, &[("connection.backoff.ms", "100")]].concat()).await;
    assert_eq!(next_ids(&mut source, 1).await, [1]);
    let unreachable_port = 0;
    relay.set_target(unreachable_port);
    db.session().run(&["INSERT INTO orders (note) VALUES ('b')", TERMINATE_OTHERS]).await;
    let first_error = async {
        loop {
            match source.poll().await {
                Ok(records) => assert!(records.is_empty()),
                Err(error) => break error,
            }
            let_time_pass(POLL_DELAY).await;
        }
    };
    let error = tokio::time::timeout(WAIT_TIMEOUT, first_error).await.unwrap();
    assert!(error.is_retriable(), "{error}");
    relay.set_target(db.port);
    assert_eq!(next_ids(&mut source, 1).await, [2]);
}

/// One view takes an hour per row, and another session has locked a table.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_and_locked_tables_do_not_block_others() {
    const SLOW_VIEW: &str = "CREATE VIEW an_hour AS SELECT id FROM orders WHERE pg_sleep(3600) IS NOT NULL";
    const VIEW_READERS: &str = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND state = \
                                'active' AND query LIKE '%an_hour%' AND pid <> pg_backend_pid()";
    const OTHER_TABLES: &str = "CREATE TABLE locked (id int); CREATE TABLE users AS SELECT 1 AS id";
    let db = SourceDatabase::new(&[ORDERS, "INSERT INTO orders DEFAULT VALUES", SLOW_VIEW, OTHER_TABLES]).await;
    let lock_holder = db.session();
    lock_holder.run(&["BEGIN", "LOCK TABLE locked"]).await;
    let settings = [("mode", "bulk"), ("table.types", "TABLE,VIEW"), ("table.blacklist", "orders")];
    let mut source = db.source(&settings).await;
    let records = source.poll_until(|records| !records.is_empty()).await.unwrap();
    assert_eq!(&*records[0].topic, "shop-users");
    assert_eq!(db.session().numbers(VIEW_READERS).await.len(), 1, "the query on the view must still be running");
    source.stop().await.unwrap();
    until("the query is cancelled on the server", async || db.session().numbers(VIEW_READERS).await.is_empty()).await;
}

/// Adding a column makes the server reject statements that were prepared earlier.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn added_columns_do_not_fail_task() {
    let db = SourceDatabase::new(&[ORDERS, "INSERT INTO orders DEFAULT VALUES"]).await;
    let settings = [("mode", "bulk"), ("poll.interval.ms", "0"), ("connection.backoff.ms", "0")];
    let (mut source, session) = (db.source(&settings).await, db.session());
    let alter_task = tokio::spawn(async move {
        for column in 0..300 {
            session.run(&[&format!("ALTER TABLE orders ADD COLUMN c{column} int")]).await;
        }
    });
    while !alter_task.is_finished() {
        if let Err(error) = source.poll().await {
            assert!(error.is_retriable(), "{error}");
        }
    }
    alter_task.await.unwrap();
}

/// The result type of `max(id)` does not have the precision and scale of the column.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn numeric_incrementing_column_works_with_each_mapping() {
    let table = "CREATE TABLE orders (id numeric(18) PRIMARY KEY)";
    let db = SourceDatabase::new(&[table, "INSERT INTO orders VALUES (1), (2)"]).await;
    for mapping in ["none", "text", "best_fit"] {
        let settings = [("incrementing.column.name", "id"), ("numeric.mapping", mapping)];
        let mut source = db.source(&[INCREMENTING, &settings].concat()).await;
        let records = source.poll_until(|records| records.len() >= 2).await.unwrap();
        assert_eq!(records.len(), 2, "{mapping}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_that_would_share_a_topic_are_not_read() {
    let other = "CREATE SCHEMA eu; CREATE TABLE eu.orders (id int); CREATE TABLE users (id int)";
    let db = SourceDatabase::new(&[ORDERS, other]).await;

    let settings = props([("connection.url", &*db.url("postgres")), ("mode", "bulk")]);
    let configs = task_configs(JdbcSourceConnector::default(), settings, 1).await.unwrap();
    assert_eq!(configs[0]["tables"], r#""public"."users""#);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn system_tables_are_not_read() {
    let db = SourceDatabase::new(&[ORDERS, "INSERT INTO orders DEFAULT VALUES"]).await;
    let mut source = db.source(&[("mode", "bulk"), ("schema.pattern", "%")]).await;
    let records = source.poll_until(|records| !records.is_empty()).await.unwrap();
    assert_eq!(&*records[0].topic, "shop-orders");
}

/// Runs one writer, which rolls back some of its transactions and deletes some rows.
async fn run_writer(session: Session, transactions: usize, duration: Duration) {
    const INSERT: &str = "INSERT INTO orders (note) VALUES ('a'), ('b')";
    for transaction in 0..transactions {
        session.run(&["BEGIN"]).await;
        let_time_pass(duration / 2).await;
        session.run(&[INSERT]).await;
        let_time_pass(duration / 2).await;
        let end = if transaction % 5 == 4 { "ROLLBACK" } else { "COMMIT" };
        session.run(&[INSERT, end]).await;
        if transaction % 7 == 6 {
            session.run(&["DELETE FROM orders WHERE id = (SELECT max(id) FROM orders)"]).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_committed_row_arrives() {
    for mode in subset([INCREMENTING, TIMESTAMP, TIMESTAMP_AND_INCREMENTING], 1) {
        let db = SourceDatabase::new(&[ORDERS]).await;
        let mut writers = JoinSet::new();
        for duration in TRANSACTION_DURATIONS_MS {
            writers.spawn(run_writer(db.session(), rounds(TRANSACTIONS), Duration::from_millis(duration)));
        }
        let writing = tokio::spawn(writers.join_all());
        let mut source = db.source(&[mode, &[("batch.max.rows", "7")]].concat()).await;
        let (mut received, mut missing, mut polls, mut deadline) = (BTreeSet::new(), BTreeSet::new(), 0, None);
        // `missing` and `deadline` are first set when the writers have finished.
        while !writing.is_finished() || deadline.is_none() || !missing.is_empty() {
            let records = source.poll().await.unwrap();
            received.extend(ids(&records));
            polls += 1;
            if polls % 10 == 0 {
                source.commit().await.unwrap();
            }
            if polls % 64 == 0 {
                source = source.restart(JdbcSourceTask::default()).await.unwrap();
            }
            if records.is_empty() {
                let_time_pass(POLL_DELAY).await;
            }
            if writing.is_finished() {
                missing = &db.session().ids().await - &received;
                let deadline = *deadline.get_or_insert_with(|| Instant::now() + WAIT_TIMEOUT);
                assert!(Instant::now() < deadline, "{mode:?}: {missing:?} never arrived");
            }
        }
        writing.await.unwrap();
        assert!(received.len() > 2 * TRANSACTION_DURATIONS_MS.len(), "{mode:?}: the writers committed too few rows");
    }
}

/// Crashes the server by killing the source's backend process, which makes PostgreSQL restart. Returns `false` if there
/// is no such process, such as during recovery.
async fn crash_server(db: &SourceDatabase) -> bool {
    let backend_pid_sql = format!("SELECT pid FROM pg_stat_activity WHERE usename = '{}' LIMIT 1", db.name);
    let pids = db.session().try_numbers(&backend_pid_sql).await.unwrap_or_default();
    let Some(pid) = pids.first() else { return false };
    Command::new("kill").args(["-9", &pid.to_string()]).status().await.unwrap().success()
}

/// The task restarts and the server crashes while another session writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn every_committed_row_arrives_despite_server_crashes() {
    const ROWS: usize = 300;
    const CRASHES: usize = 2;
    let postgres = tokio::task::spawn_blocking(dedicated_postgres).await.unwrap();
    let db = SourceDatabase::create_on(&postgres, &[ORDERS]).await;
    let (writer, insert) = (db.session(), ["INSERT INTO orders DEFAULT VALUES".to_owned()]);
    let writing = tokio::spawn(async move {
        for _ in 0..ROWS {
            while writer.0.execute(&insert).await.is_err() {
                let_time_pass(POLL_DELAY).await;
            }
            let_time_pass(POLL_DELAY).await;
        }
    });
    let settings = [("batch.max.rows", "7"), ("connection.backoff.ms", "50")];
    let mut source = db.source(&[INCREMENTING, &settings].concat()).await;
    let (mut received, mut polls, mut crashes, mut deadline) = (BTreeSet::new(), 0, 0, Instant::now() + WAIT_TIMEOUT);
    let mut is_complete = false;
    while !is_complete {
        assert!(Instant::now() < deadline, "received only {} rows", received.len());
        match source.poll().await {
            Ok(records) if records.is_empty() => let_time_pass(POLL_DELAY).await,
            Ok(records) => {
                received.extend(ids(&records));
                deadline = Instant::now() + WAIT_TIMEOUT;
            }
            Err(error) => assert!(error.is_retriable(), "{error}"),
        }
        polls += 1;
        if polls % 10 == 0 {
            source.commit().await.unwrap();
        }
        if polls % 25 == 0 {
            source = source.restart(JdbcSourceTask::default()).await.unwrap();
        }
        if writing.is_finished() {
            // The server may still be recovering.
            let committed_ids = db.session().try_numbers("SELECT id FROM orders").await;
            is_complete = committed_ids.is_ok_and(|committed_ids| committed_ids.is_subset(&received));
        } else if crashes < CRASHES && received.len() > (crashes + 1) * ROWS / (CRASHES + 2) && crash_server(&db).await
        {
            crashes += 1;
        }
    }
    writing.await.unwrap();
    assert!(crashes > 0 && received.len() >= ROWS, "{crashes} crashes, {} rows", received.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_discovers_new_sqlite_tables() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("jdbc:sqlite:{}?journal_mode=WAL", dir.path().join("shop.db").display());
    let session = Session::new(&url);
    session.run(&["CREATE TABLE orders (id INTEGER PRIMARY KEY)", "INSERT INTO orders VALUES (1)"]).await;
    let setup = Setup::memory();
    let node = setup.start().await;
    let config = [
        ("connector.class", "io.confluent.connect.jdbc.JdbcSourceConnector"),
        ("connection.url", url.as_str()),
        ("mode", "incrementing"),
        ("topic.prefix", "shop-"),
        ("poll.interval.ms", "20"),
        ("table.poll.interval.ms", "20"),
        ("tasks.max", "2"),
    ];
    node.create("shop", &config).await;
    until("the first table is read", async || setup.values("shop-orders").await.len() == 1).await;
    session.run(&["CREATE TABLE users (id INTEGER PRIMARY KEY)", "INSERT INTO users VALUES (7)"]).await;
    until("the new table is read", async || setup.values("shop-users").await.len() == 1).await;
    assert_eq!(setup.values("shop-users").await[0].as_deref(), Some(&br#"{"id":7}"#[..]));
    assert_eq!(setup.values("shop-orders").await.len(), 1, "the first task must commit its offset before it stops");
    let Body::Other(metrics) = node.get("/metrics").await.body else { panic!("metrics are text") };
    let lag_series = r#"kafka_connect_jdbc_source_behind_ms{connector="shop",task="1",table="users"} "#;
    assert!(metrics.contains(lag_series), "{metrics}");
    node.stop().await;
}

/// The columns for which the Java connector emits null but this source emits a value.
const NULL_IN_JAVA: &[&str] = &["c_num", "c_bit8"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_match_java() {
    let table = "CREATE TABLE types (id bigint PRIMARY KEY, c_int2 smallint, c_int4 integer, c_int8 bigint, \
        c_serial serial, c_real real, c_double double precision, c_num numeric, c_num102 numeric(10,2), \
        c_num50 numeric(5,0), c_money money, c_bool boolean, c_bit1 bit(1), c_bit8 bit(8), c_char char(5), \
        c_varchar varchar(20), c_text text, c_name name, c_bytea bytea, c_uuid uuid, c_date date, c_time time, \
        c_time3 time(3), c_timetz timetz, c_ts timestamp, c_ts0 timestamp(0), c_ts3 timestamp(3), c_tstz timestamptz, \
        c_json json, c_jsonb jsonb, c_xml xml, c_enum mood, c_oid oid, c_def integer DEFAULT 7, \
        c_notnull text NOT NULL)";
    let row = "INSERT INTO types VALUES (1, -5, 70000, 9007199254740993, 1, 1.5, 0.1, 123, 12.34, 500, 12.5, true, \
        B'1', B'00000101', 'ab', 'varchar', 'text é', 'name', '\\x00ff', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', \
        '2024-02-29', '12:34:56.789', '12:34:56.789', '12:34:56.789+02', '2024-02-29 12:34:56.789', \
        '2024-02-29 12:34:56', '2024-02-29 12:34:56.789', '2024-02-29 12:34:56.789+02', '{\"a\": 1}', \
        '{\"b\": [1, 2]}', '<a>1</a>', 'ok', 42, 8, 'y')";
    let nulls = "INSERT INTO types (id, c_serial, c_notnull) VALUES (2, 1, 'x')";
    let db = SourceDatabase::new(&["CREATE TYPE mood AS ENUM ('ok')", table, row, nulls]).await;
    assert_matches_java(&db.url(&db.name), JAVA_RECORDS, NULL_IN_JAVA).await;
}

/// The Java driver also reports a column as not nullable if its domain is `NOT NULL`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn not_null_domain_column_is_required() {
    let table = "CREATE TABLE orders (id int PRIMARY KEY, a code, b text)";
    let statements = ["CREATE DOMAIN code AS text NOT NULL", table, "INSERT INTO orders VALUES (1, 'a', 'b')"];
    let db = SourceDatabase::new(&statements).await;
    let records = db.source(&[("mode", "bulk")]).await.poll_until(|records| !records.is_empty()).await.unwrap();
    let schema = records[0].value.schema.as_ref().unwrap();
    let is_optional = |name| schema.field(name).unwrap().1.schema.is_optional();
    assert_eq!(["id", "a", "b"].map(is_optional), [false, false, true]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn column_is_optional_until_its_constraint_is_validated_from_postgres_18() {
    let table = "CREATE TABLE orders (id int PRIMARY KEY, a int)";
    let statements = [table, "INSERT INTO orders VALUES (1, NULL)", "ALTER TABLE orders ADD NOT NULL a NOT VALID"];
    let db = SourceDatabase::new(&statements).await;

    let records = db.source(&[("mode", "bulk")]).await.poll_until(|records| !records.is_empty()).await.unwrap();
    assert!(records[0].value.schema.as_ref().unwrap().field("a").unwrap().1.schema.is_optional());
}

/// The server describes the column as its table's primary key, but an outer join can still make it null.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outer_joined_columns_are_optional() {
    let tables = ["CREATE TABLE orders (id int PRIMARY KEY, former int)", "CREATE TABLE users (id int PRIMARY KEY)"];
    let db = SourceDatabase::new(&tables).await;
    db.session().run(&["INSERT INTO orders VALUES (1, NULL)"]).await;
    for (query, id) in [
        ("SELECT f.id FROM orders o LEFT JOIN orders f ON f.id = o.former", Value::Null),
        ("SELECT o.id FROM orders o LEFT JOIN users u ON u.id = o.former", Value::Int32(1)),
    ] {
        let mut source = db.source(&[("mode", "bulk"), ("query", query)]).await;
        let records = source.poll_until(|records| !records.is_empty()).await.unwrap();
        let Value::Struct(row) = &records[0].value.value else { panic!("{:?} is not a row", records[0]) };
        assert_eq!(row.get("id"), Some(&id), "{query}");
        assert_eq!(row.schema().field("id").unwrap().1.schema.is_optional(), id.is_null(), "{query}");
    }
}

/// Asserts that the records for the table `types` match those recorded from the Java connector. The columns in
/// `null_in_java` are not compared, because the Java connector loses their values.
pub(super) async fn assert_matches_java(url: &str, recorded: &str, null_in_java: &[&str]) {
    let setup = Setup::memory();
    let node = setup.start().await;
    let config = [
        ("connector.class", CLASS),
        ("connection.url", url),
        ("mode", "incrementing"),
        ("incrementing.column.name", "id"),
        ("topic.prefix", "java-"),
        ("strict", "false"),
        ("poll.interval.ms", "20"),
        ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
        ("value.converter.schemas.enable", "true"),
    ];
    node.create("types", &config).await;
    until("both rows arrive", async || setup.values("java-types").await.len() == 2).await;
    let actual = setup.values("java-types").await;
    for (actual, recorded) in actual.iter().zip(recorded.lines()) {
        let actual: Json = serde_json::from_slice(actual.as_deref().unwrap()).unwrap();
        let recorded = serde_json::from_str::<Json>(recorded).unwrap()["value"].take();
        assert_eq!(actual["schema"]["name"], recorded["schema"]["name"]);
        let fields = |record: &Json| record["schema"]["fields"].as_array().unwrap().clone();
        assert_eq!(fields(&actual).len(), fields(&recorded).len());
        for (ours, java) in fields(&actual).iter().zip(&fields(&recorded)) {
            let name = java["field"].as_str().unwrap();
            assert_eq!(ours["field"], name);
            if !null_in_java.contains(&name) {
                assert_eq!((ours, &actual["payload"][name]), (java, &recorded["payload"][name]));
            }
        }
    }
    node.stop().await;
}

/// A Java worker that takes over reuses the stored task configs, and the Java task looks up its offset only under the
/// table name in its config.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn task_config_uses_table_names_from_stored_offsets() {
    const USERS: &str = "CREATE TABLE users (id bigserial PRIMARY KEY)";
    let db = SourceDatabase::new(&[ORDERS, USERS, "INSERT INTO orders (note) VALUES ('a'), ('b')"]).await;
    let offsets = MemoryOffsets::default();
    let partition = FieldMap::new().with("protocol", "1").with("table", format!("{}.public.orders", db.name));
    offsets.set(Arc::new(partition), Arc::new(FieldMap::new().with("incrementing", 1i64)));
    let (url, mut connector) = (db.url(&db.name), JdbcSourceConnector::default());
    let settings = props([("connection.url", url.as_str()), ("topic.prefix", "shop-"), ("mode", "incrementing")]);
    connector.start(ConnectorRequests::new(&offsets).context(), settings).await.unwrap();
    let config = connector.task_configs(1).await.unwrap().remove(0);
    assert_eq!(config["tables"], format!(r#""{}"."public"."orders","public"."users""#, db.name));
    let mut source = SourceRunner::start(JdbcSourceTask::default(), config, &offsets).await.unwrap();
    assert_eq!(next_ids(&mut source, 1).await, [2]);
}
