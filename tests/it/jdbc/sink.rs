//! Tests for the JDBC sink. They check the table contents after normal writes, rejected rows, and database or worker
//! crashes.

use std::os::unix::process::ExitStatusExt;

use bytes::Bytes;
use connect_api::PluginKind;
use connect_api::testing::{props, sink_records};
use connect_backend::{ProducerRecord, TopicPartition};
use connect_jdbc::PLUGINS;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

use crate::support::node::{Setup, TestNode};
use crate::support::postgres::{Postgres, dedicated_postgres, postgres};
use crate::support::process::{WAIT_TIMEOUT, Worker};
use crate::support::relay::Relay;
use crate::support::unique;

pub(super) const CLASS: &str = "io.confluent.connect.jdbc.JdbcSinkConnector";
const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";
/// Settings that upsert by record key, so a redelivered record does not create a duplicate row.
pub(super) const UPSERT_BY_KEY: [(&str, &str); 3] =
    [("insert.mode", "upsert"), ("pk.mode", "record_key"), ("pk.fields", "id")];

/// The database that a test writes to.
enum SinkDatabase {
    Sqlite(TempDir),
    Postgres(&'static Postgres),
}

impl SinkDatabase {
    /// Returns one database of each kind: an SQLite file and the shared PostgreSQL server.
    async fn all() -> Vec<SinkDatabase> {
        let server = tokio::task::spawn_blocking(postgres).await.unwrap();
        vec![SinkDatabase::Sqlite(tempfile::tempdir().unwrap()), SinkDatabase::Postgres(server)]
    }

    fn url(&self) -> String {
        match self {
            SinkDatabase::Sqlite(dir) => format!("jdbc:sqlite:{}", dir.path().join("shop.db").display()),
            SinkDatabase::Postgres(server) => format!("jdbc:postgresql://127.0.0.1:{}/postgres", server.port),
        }
    }

    /// Runs a statement and returns the first column of its result, one row per line.
    fn try_run(&self, sql: &str) -> Result<String, String> {
        match self {
            SinkDatabase::Postgres(server) => server.try_run(sql),
            SinkDatabase::Sqlite(dir) => {
                let failed = |error: rusqlite::Error| error.to_string();
                let file = rusqlite::Connection::open(dir.path().join("shop.db")).map_err(failed)?;
                let mut statement = file.prepare(sql).map_err(failed)?;
                let rows = statement.query_map([], |row| row.get::<_, String>(0)).map_err(failed)?;
                Ok(rows.collect::<Result<Vec<_>, _>>().map_err(failed)?.join("\n"))
            }
        }
    }

    fn run(&self, sql: &str) {
        self.try_run(sql).unwrap_or_else(|error| panic!("{sql}: {error}"));
    }

    /// Returns the ID and name of each row, or an empty string if the table does not exist yet.
    fn orders(&self, table: &str) -> String {
        let sql = format!("SELECT id || ' ' || coalesce(name, '-') FROM \"{table}\" ORDER BY 1");
        self.try_run(&sql).unwrap_or_default()
    }

    /// Returns the row count and asserts that the IDs are unique. Returns `None` if the table does not exist or the
    /// server is down.
    fn count(&self, table: &str) -> Option<usize> {
        let sql = format!("SELECT count(*) || ' ' || count(DISTINCT id) FROM \"{table}\"");
        let counted = self.try_run(&sql).ok()?;
        let (rows, distinct_ids) = counted.split_once(' ').unwrap();
        assert_eq!(rows, distinct_ids, "the table has duplicate IDs");
        Some(rows.parse().unwrap())
    }

    /// Returns the configuration of a sink from a topic to this database.
    fn config<'a>(&self, topic: &'a str, settings: &[(&'a str, &'a str)]) -> Vec<(&'a str, String)> {
        let common = [
            ("connector.class", CLASS),
            ("topics", topic),
            ("connection.user", "postgres"),
            ("auto.create", "true"),
            ("auto.evolve", "true"),
            ("retry.backoff.ms", "100"),
            ("max.retries", "1000"),
        ];
        let all = common.iter().chain(settings).map(|(name, value)| (*name, (*value).to_owned()));
        all.chain([("connection.url", self.url())]).collect()
    }

    async fn create_sink(&self, node: &TestNode, name: &str, topic: &str, settings: &[(&str, &str)]) {
        let config = self.config(topic, settings);
        let config: Vec<_> = config.iter().map(|(name, value)| (*name, value.as_str())).collect();
        node.create(name, &config).await;
    }
}

/// Builds a record in the JSON converter's format, with schemas. Its key is `id`. Fields must be numbers or strings. A
/// null `value` produces a tombstone.
pub(super) fn record(topic: &str, partition: i32, id: usize, value: Value) -> ProducerRecord {
    let with_schema = |schema: Value, payload: Value| json!({"schema": schema, "payload": payload}).to_string();
    let field = |(name, value): (&String, &Value)| {
        let field_type = if value.is_number() { "int64" } else { "string" };
        json!({"field": name, "type": field_type, "optional": name != "id"})
    };
    let value = value.as_object().map(|fields| {
        let field_schemas: Vec<Value> = fields.iter().map(field).collect();
        with_schema(json!({"type": "struct", "optional": false, "fields": field_schemas}), value.clone())
    });
    let key = with_schema(json!({"type": "int64", "optional": false}), json!(id));
    let record = ProducerRecord::keyed(topic.to_owned(), key, value.map(Bytes::from));
    ProducerRecord { partition: Some(partition), ..record }
}

pub(super) fn order(topic: &str, id: usize, name: &str) -> ProducerRecord {
    record(topic, 0, id, json!({"id": id, "name": name}))
}

pub(super) fn orders(topic: &str, ids: std::ops::Range<usize>) -> Vec<ProducerRecord> {
    ids.map(|id| order(topic, id, "pen")).collect()
}

/// Returns an in-memory setup whose converters expect a schema in every key and value.
pub(super) fn setup() -> Setup {
    Setup::memory().with("key.converter.schemas.enable", "true").with("value.converter.schemas.enable", "true")
}

/// `taken` counts microseconds, and the database fills in `loaded`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn times_follow_db_timezone_or_else_the_server() {
    const ROW: &str = "SELECT taken || ' ' || round(extract(epoch FROM loaded - (now() AT TIME ZONE 'UTC')) / 3600)";
    let server = tokio::task::spawn_blocking(postgres).await.unwrap();
    let (db, setup, topic) = (SinkDatabase::Postgres(server), setup(), unique("readings"));
    let user = topic.replace('-', "_");
    db.run(&format!("CREATE ROLE {user} SUPERUSER LOGIN; ALTER ROLE {user} SET timezone = 'Asia/Tokyo'"));

    let node = setup.start().await;
    setup.create_topic(&topic, 1).await;
    setup.write(&[record(&topic, 0, 1, json!({"id": 1, "taken": 1_700_000_000_123_456_i64}))]).await;

    for (index, (zone, expected)) in [
        (None, "2023-11-14 22:13:20.123456 9"),
        (Some("America/Lima"), "2023-11-14 17:13:20.123456 -5"),
        (Some("GMT+02:00"), "2023-11-15 00:13:20.123456 2"),
    ]
    .into_iter()
    .enumerate()
    {
        let table = format!("{user}_{index}");
        db.run(&format!("CREATE TABLE {table} (id bigint, loaded timestamp DEFAULT now())"));

        let mut settings =
            vec![("connection.user", &*user), ("table.name.format", &table), ("timestamp.fields.list", "taken")];
        settings.extend(zone.map(|zone| ("db.timezone", zone)));
        db.create_sink(&node, &table, &topic, &settings).await;

        let row = || db.try_run(&format!("{ROW} FROM {table}")).unwrap_or_default();
        node.until("the row arrives", async || !row().is_empty()).await;
        assert_eq!(row(), expected);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_rows_in_each_insert_mode() {
    let setup = setup();
    let node = setup.start().await;
    for db in SinkDatabase::all().await {
        let topic = unique("orders");
        setup.create_topic(&topic, 1).await;
        setup.write(&[order(&topic, 1, "a"), order(&topic, 2, "b"), order(&topic, 1, "A")]).await;
        db.run(&format!("CREATE TABLE \"{topic}-update\" (id BIGINT PRIMARY KEY, name TEXT)"));
        db.run(&format!("INSERT INTO \"{topic}-update\" VALUES (2, 'old')"));
        for (mode, pk_mode, expected) in [
            ("insert", "none", "1 A\n1 a\n2 b"),
            ("multi", "none", "1 A\n1 a\n2 b"),
            ("upsert", "record_key", "1 A\n2 b"),
            ("update", "record_value", "2 b"),
        ] {
            let (table, table_format) = (format!("{topic}-{mode}"), format!("${{topic}}-{mode}"));
            let settings = [
                ("insert.mode", mode),
                ("pk.mode", pk_mode),
                ("pk.fields", "id"),
                ("table.name.format", &*table_format),
            ];
            db.create_sink(&node, &table, &topic, &settings).await;
            node.until(&format!("{mode}: {expected}"), async || db.orders(&table) == expected).await;
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tombstones_delete_rows() {
    let setup = setup();
    let node = setup.start().await;
    for db in SinkDatabase::all().await {
        let topic = unique("orders");
        setup.create_topic(&topic, 1).await;
        let delete = |id: usize| record(&topic, 0, id, Value::Null);
        let settings = [&UPSERT_BY_KEY[..], &[("delete.enabled", "true")]].concat();
        db.create_sink(&node, &topic, &topic, &settings).await;
        setup.write(&[delete(1), order(&topic, 1, "a"), order(&topic, 2, "b"), delete(1), order(&topic, 3, "c")]).await;
        node.until("row 1 is deleted", async || db.orders(&topic) == "2 b\n3 c").await;
        setup.write(&[delete(2), order(&topic, 2, "again"), delete(3)]).await;
        node.until("row 2 is inserted again", async || db.orders(&topic) == "2 again").await;
    }
    node.stop().await;
}

/// Each task's records have fields that the other task's records lack.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_tasks_create_and_evolve_one_table() {
    const TABLES: usize = 5;
    const ROWS: usize = 20;
    let setup = setup();
    let node = setup.start().await;
    for db in SinkDatabase::all().await {
        let topics: Vec<String> = (0..TABLES).map(|_| unique("orders")).collect();
        for topic in &topics {
            setup.create_topic(topic, 2).await;
            let named = (0..ROWS).map(|id| record(topic, 0, id, json!({"id": id, "name": "pen", "a": "a"})));
            let sized = (ROWS..2 * ROWS).map(|id| record(topic, 1, id, json!({"id": id, "size": 7, "b": 8})));
            setup.write(&named.chain(sized).collect::<Vec<_>>()).await;
            db.create_sink(&node, topic, topic, &[&UPSERT_BY_KEY[..], &[("tasks.max", "2")]].concat()).await;
        }
        for topic in &topics {
            node.until("all rows are written", async || db.count(topic) == Some(2 * ROWS)).await;
            let count_values_sql =
                format!("SELECT '' || (count(name) + count(a) + count(size) + count(b)) FROM \"{topic}\"");
            assert_eq!(db.try_run(&count_values_sql), Ok((4 * ROWS).to_string()));
            node.wait_until_running(topic, 2).await;
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_row_does_not_affect_other_rows() {
    const ROWS: usize = 500;
    const BAD_INDEX: usize = 333;
    let setup = setup();
    let node = setup.start().await;
    for db in SinkDatabase::all().await {
        let (topic, queue, strict) = (unique("orders"), unique("dlq"), unique("strict"));
        setup.create_topic(&topic, 1).await;
        let mut records = orders(&topic, 0..ROWS);
        records[BAD_INDEX] = order(&topic, BAD_INDEX, "much too long");
        setup.write(&records).await;
        for table in [&topic, &strict] {
            let columns = "id BIGINT PRIMARY KEY, name VARCHAR(8) CHECK (length(name) <= 8)";
            db.run(&format!("CREATE TABLE \"{table}\" ({columns})"));
        }
        let settings = [
            ("errors.tolerance", "all"),
            ("errors.deadletterqueue.topic.name", &*queue),
            ("errors.deadletterqueue.topic.replication.factor", "1"),
        ];
        db.create_sink(&node, &topic, &topic, &settings).await;
        node.until("all other rows are written", async || db.count(&topic) == Some(ROWS - 1)).await;
        node.until("the record is in the dead letter queue", async || {
            setup.values(&queue).await == [records[BAD_INDEX].value.clone()]
        })
        .await;

        db.create_sink(&node, &strict, &topic, &[("table.name.format", &strict)]).await;
        let status = node.wait_for_state(&strict, Some(0), "FAILED").await;
        let trace = status["trace"].as_str().unwrap();
        for fragment in [&*format!("{topic}-0 at offset {BAD_INDEX} "), &strict, "name"] {
            assert!(trace.contains(fragment), "{fragment}: {trace}");
        }
    }
    node.stop().await;
}

/// On PostgreSQL, the sink may use `COPY` for a batch of this size.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn large_insert_is_atomic() {
    const ROWS: usize = 2000;
    let setup = setup();
    let node = setup.start().await;
    for db in SinkDatabase::all().await {
        for bad_index in [None, Some(5), Some(ROWS - 5)] {
            let topic = unique("orders");
            setup.create_topic(&topic, 1).await;
            let mut records = orders(&topic, 0..ROWS);
            if let Some(bad_index) = bad_index {
                records[bad_index] = order(&topic, bad_index, "much too long");
            }
            setup.write(&records).await;
            let columns = "id BIGINT PRIMARY KEY, name VARCHAR(8) CHECK (length(name) <= 8)";
            db.run(&format!("CREATE TABLE \"{topic}\" ({columns})"));
            let settings = [("batch.size", "2000"), ("consumer.override.max.poll.records", "2000")];
            db.create_sink(&node, &topic, &topic, &settings).await;
            match bad_index {
                None => node.until("all rows are written", async || db.count(&topic) == Some(ROWS)).await,
                Some(bad_index) => {
                    let status = node.wait_for_state(&topic, Some(0), "FAILED").await;
                    let trace = status["trace"].as_str().unwrap();
                    assert!(trace.contains(&format!("{topic}-0 at offset {bad_index} ")), "{trace}");
                    assert_eq!(db.count(&topic), Some(0));
                }
            }
        }
    }
    node.stop().await;
}

/// The sink must not cast the value to the column's domain type, because the cast would silently truncate the string.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn value_too_large_for_column_is_rejected() {
    let server = tokio::task::spawn_blocking(postgres).await.unwrap();
    let (db, setup, domain) = (SinkDatabase::Postgres(server), setup(), unique("name"));
    db.run(&format!("CREATE DOMAIN \"{domain}-text\" AS VARCHAR(8)"));
    db.run(&format!("CREATE DOMAIN \"{domain}\" AS \"{domain}-text\""));
    let node = setup.start().await;
    for (column, good, bad) in [
        (format!("\"{domain}\""), json!("pen"), json!("much too long")),
        ("SMALLINT".to_owned(), json!(7), json!(70_000)),
    ] {
        let topic = unique("orders");
        db.run(&format!("CREATE TABLE \"{topic}\" (id BIGINT PRIMARY KEY, name {column})"));
        setup.create_topic(&topic, 1).await;
        let order = |id: usize, name: &Value| record(&topic, 0, id, json!({"id": id, "name": name}));
        setup.write(&[order(1, &good), order(2, &bad)]).await;
        db.create_sink(&node, &topic, &topic, &UPSERT_BY_KEY).await;
        let status = node.wait_for_state(&topic, Some(0), "FAILED").await;
        let trace = status["trace"].as_str().unwrap();
        assert!(trace.contains(&format!("{topic}-0 at offset 1 ")) && trace.contains("column name"), "{trace}");
        assert_eq!(db.try_run(&format!("SELECT count(*) FROM \"{topic}\"")).as_deref(), Ok("1"), "{column}");
    }
    node.stop().await;
}

/// Killing one backend process makes PostgreSQL close all connections and run crash recovery.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn sink_recovers_from_server_crashes() {
    const CRASHES: usize = 3;
    const ROWS: usize = 400;
    const SINK_BACKEND_PID: &str = "SELECT pid FROM pg_stat_activity WHERE application_name = 'connect-node' LIMIT 1";
    let server = tokio::task::spawn_blocking(dedicated_postgres).await.unwrap();
    // Like the shared server, this one stops when the test process exits.
    let db = SinkDatabase::Postgres(Box::leak(Box::new(server)));
    let (setup, topic) = (setup(), unique("orders"));
    setup.create_topic(&topic, 1).await;
    let node = setup.start().await;
    db.create_sink(&node, &topic, &topic, &UPSERT_BY_KEY).await;
    let sink_backend_pid = || db.try_run(SINK_BACKEND_PID).unwrap_or_default();
    let mut victim = String::new();
    for crash in 0..CRASHES {
        setup.write(&orders(&topic, crash * ROWS..(crash + 1) * ROWS)).await;
        // The server may briefly continue to list the killed process.
        let is_new = |pid: &str| !pid.is_empty() && pid != victim;
        node.until("the sink has a new connection", async || is_new(&sink_backend_pid())).await;
        victim = sink_backend_pid();
        let killed = Command::new("kill").args(["-9", &victim]).status().await.unwrap();
        assert!(killed.success(), "{victim}");
    }
    node.until("all rows are written", async || db.count(&topic) == Some(CRASHES * ROWS)).await;
    node.wait_until_running(&topic, 1).await;
    node.stop().await;
}

/// Connection failures must not count against `max.retries`. With `max.retries=0`, any other error fails the task.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreachable_server_is_retried_within_connection_attempts() {
    let server = tokio::task::spawn_blocking(postgres).await.unwrap();
    let (relay, name) = (Relay::start().await, unique("away").replace('-', "_"));
    relay.set_target(server.port);
    let url = format!("jdbc:postgresql://127.0.0.1:{}/postgres?user=postgres&ApplicationName={name}", relay.port());
    let backoff = ("connection.backoff.ms", "600000");
    let kind = PLUGINS.iter().find(|plugin| plugin.class == CLASS).map(|plugin| &plugin.kind);
    let Some(PluginKind::Sink(_, new_task)) = kind else { panic!("{CLASS} is not a sink") };
    let mut task = new_task();
    task.start(props([("connection.url", &*url), backoff, ("max.retries", "0"), ("auto.create", "true")]))
        .await
        .unwrap();
    let unreachable_port = 0;
    relay.set_target(unreachable_port);
    let terminate = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity";
    server.run(&format!("{terminate} WHERE application_name = '{name}'"));
    let mut records = sink_records(&TopicPartition::new(&*name, 0), 0, ["a"]);
    records[0].value.schema = Some(connect_api::schema::OPTIONAL_STRING.clone());
    for _ in 0..3 {
        let error = task.put(&records).await.unwrap_err();
        assert!(error.is_retriable(), "{error}");
    }
    relay.set_target(server.port);
    task.put(&records).await.unwrap();
    assert_eq!(server.run(&format!("SELECT count(*) FROM {name}")), "1");
}

/// The worker crashes after writing rows but before committing their offsets, so the records are redelivered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "failpoints"), ignore = "needs --features failpoints")]
async fn upsert_has_no_duplicates_after_crash_between_put_and_commit() {
    const ROWS: usize = 300;
    for db in SinkDatabase::all().await {
        let (setup, topic) = (Setup::kafka().await, unique("orders"));
        setup.create_topic(&topic, 1).await;
        let settings = [("key.converter", JSON), ("value.converter", JSON), ("consumer.max.poll.records", "50")];
        let mut worker = Worker::new(&setup.bootstrap, &settings);
        worker.start();
        worker.ready().await;
        let config = db.config(&topic, &UPSERT_BY_KEY);
        worker
            .put_config(&topic, &config.iter().map(|(name, value)| (*name, value.as_str())).collect::<Vec<_>>())
            .await;
        worker
            .eventually("the connector and its task are running", async || {
                worker.states(&topic).await == ["RUNNING", "RUNNING"]
            })
            .await;
        assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());

        setup.write(&orders(&topic, 0..ROWS)).await;
        // The worker is killed after its third `put`.
        worker.environment = vec![("FAILPOINTS", "sink.put.done=2*off->return".to_owned())];
        worker.start();
        let status = worker.wait_for_exit(WAIT_TIMEOUT).await;
        assert_eq!(status.signal(), Some(9), "{status}\n{}", worker.log_tail());
        let (written, partition) = (db.count(&topic).unwrap(), [TopicPartition::new(&*topic, 0)]);
        let group = format!("connect-{topic}");
        let committed = setup.backend().committed_offsets().committed(&group, &partition).await.unwrap();
        let committed = committed[0].unwrap_or(0) as usize;
        assert!(committed < written && written < ROWS, "{written} rows written, {committed} committed");

        worker.environment.clear();
        worker.start();
        worker.eventually("all rows are written", async || db.count(&topic) == Some(ROWS)).await;
        assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
    }
}
