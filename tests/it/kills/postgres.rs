//! Tests that the JDBC and CDC sources deliver every PostgreSQL row and change while the worker and the database are
//! killed at random times. The writers use long and short transactions, delete rows and write to newly added tables.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use connect_sql::{Database, JdbcUrl, Settings};
use connect_test_size::rounds;
use serde_json::Value;

use super::transfer::random;
use crate::support::node::{Setup, let_time_pass};
use crate::support::postgres::{Postgres, dedicated_postgres};
use crate::support::process::{Worker, sleep_for};
use crate::support::unique;

/// Number of rounds, as (default run, full run). Each round adds a table and kills both the worker and the database.
const ROUNDS: (usize, usize) = (2, 8);
const WRITERS: u64 = 3;
/// Pause between a writer's transactions.
const PAUSE: Duration = Duration::from_millis(20);
/// Duration of a long transaction. Later transactions commit while it is open.
const LONG_TRANSACTION_SECONDS: f32 = 0.3;
/// Maximum delay before a kill.
const MAX_KILL_DELAY_MS: u64 = 1_000;
const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

/// Creates a history table and a trigger function that records each change in it, within the same transaction. The
/// history is therefore accurate even if the writer never saw the commit result. A delete counts as one more version
/// of the row.
const CREATE_HISTORY: &str = "CREATE TABLE history (of_table text, id bigint, version int); \
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO history \
    VALUES (TG_TABLE_NAME, coalesce(NEW.id, OLD.id), coalesce(NEW.version, OLD.version + 1)); RETURN NULL; END $$";

/// The latest version of each row of a table, by row ID.
type Versions = BTreeMap<i64, i64>;

fn url(postgres: &Postgres) -> String {
    format!("jdbc:postgresql://127.0.0.1:{}/postgres?user=postgres", postgres.port)
}

fn session(postgres: &Postgres) -> Database {
    Database::new(Settings::new(JdbcUrl::parse(&url(postgres), None, None).unwrap()))
}

/// State shared with the writers: the number of tables to write to, and a stop flag.
#[derive(Default)]
struct WriterControl {
    tables: AtomicUsize,
    should_stop: AtomicBool,
}

/// Inserts rows, and updates and deletes this writer's own rows.
async fn run_writer(session: Database, writer: u64, mut random: fastrand::Rng, control: Arc<WriterControl>) {
    while !control.should_stop.load(Ordering::Relaxed) {
        let table = format!("t{}", random.usize(..control.tables.load(Ordering::Relaxed)));
        let oldest = format!("id = (SELECT min(id) FROM {table} WHERE writer = {writer})");
        let mut statements = vec![format!("INSERT INTO {table} (writer) VALUES ({writer})")];
        statements.push(format!("UPDATE {table} SET version = version + 1 WHERE {oldest}"));
        statements.extend((random.u8(..3) == 0).then(|| format!("DELETE FROM {table} WHERE {oldest}")));
        statements.extend((random.u8(..8) == 0).then(|| format!("SELECT pg_sleep({LONG_TRANSACTION_SECONDS})")));
        // Statements sent as one string run in one transaction. Errors are ignored, because the history table records
        // the outcome.
        _ = session.execute(&[statements.join("; ")]).await;
        let_time_pass(PAUSE).await;
    }
}

struct Fixture {
    setup: Setup,
    postgres: Postgres,
    worker: Worker,
    /// Prefix of all topic names.
    prefix: String,
}

impl Fixture {
    async fn add_table(&self, number: usize) {
        for topic in self.topics(number) {
            self.setup.create_topic(&topic, 1).await;
        }
        let table = format!("t{number}");
        let create = [format!(
            "CREATE TABLE {table} (id bigserial PRIMARY KEY, writer int NOT NULL, version int NOT NULL DEFAULT 0); \
             ALTER TABLE {table} REPLICA IDENTITY FULL; \
             CREATE TRIGGER noted AFTER INSERT OR UPDATE OR DELETE ON {table} FOR EACH ROW EXECUTE FUNCTION note()"
        )];
        let exists = async || {
            _ = session(&self.postgres).execute(&create).await;
            self.postgres.try_run(&format!("SELECT FROM {table}")).is_ok()
        };
        self.worker.eventually("the table is created", exists).await;
    }

    /// Returns the JDBC source topic and the CDC topic of a table.
    fn topics(&self, table: usize) -> [String; 2] {
        [format!("{}-t{table}", self.prefix), format!("{}.public.t{table}", self.prefix)]
    }

    async fn create_connectors(&self) {
        let (url, port, prefix) = (url(&self.postgres), self.postgres.port.to_string(), format!("{}-", self.prefix));
        let jdbc_config = [
            ("connector.class", "io.confluent.connect.jdbc.JdbcSourceConnector"),
            ("connection.url", &url),
            ("connection.attempts", "1000"),
            ("connection.backoff.ms", "100"),
            ("mode", "incrementing"),
            ("incrementing.column.name", "id"),
            ("table.blacklist", "history"),
            ("topic.prefix", &prefix),
            ("poll.interval.ms", "50"),
            ("table.poll.interval.ms", "200"),
        ];
        self.worker.put_config("rows", &jdbc_config).await;
        let cdc_config = [
            ("connector.class", "io.debezium.connector.postgresql.PostgresConnector"),
            ("database.hostname", "127.0.0.1"),
            ("database.port", &port),
            ("database.user", "postgres"),
            ("database.dbname", "postgres"),
            ("table.exclude.list", "public.history"),
            ("topic.prefix", &self.prefix),
            // Skip the snapshot, because an interrupted one would restart and miss the intermediate changes.
            ("snapshot.mode", "no_data"),
            // Otherwise the first changes of a new table arrive as its rows.
            ("publication.autocreate.mode", "all_tables"),
            ("tombstones.on.delete", "false"),
            ("slot.retry.delay.ms", "200"),
        ];
        self.worker.put_config("changes", &cdc_config).await;
        let count_streams = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'";
        self.worker
            .eventually("the CDC connector is streaming", async || self.postgres.run(count_streams) == "1")
            .await;
    }

    /// Kills one server process, which makes PostgreSQL terminate all others and run crash recovery.
    async fn kill_database(&self) {
        let kill = async || {
            let process = self.postgres.try_run("SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'");
            let Some(process) = process.ok().filter(|process| !process.is_empty()) else { return false };
            tokio::process::Command::new("kill").args(["-9", &process]).status().await.unwrap().success()
        };
        self.worker.eventually("the server is killed", kill).await;
    }

    async fn values(&self, topic: &str) -> Vec<Value> {
        let values = self.setup.values(topic).await;
        values.into_iter().map(|value| serde_json::from_slice(&value.unwrap()).unwrap()).collect()
    }

    /// Runs a query that returns row IDs and their versions.
    async fn query_versions(&self, query: &str) -> Versions {
        let mut output = Err(String::new());
        let responds = async || {
            output = self.postgres.try_run(query);
            output.is_ok()
        };
        self.worker.eventually("the server responds", responds).await;
        let pair =
            |line: &str| line.split_once('|').map(|(id, version)| (id.parse().unwrap(), version.parse().unwrap()));
        output.unwrap().lines().map(|line| pair(line).unwrap()).collect()
    }

    async fn assert_table_replicated(&self, table: usize) {
        let [rows_topic, changes_topic] = self.topics(table);
        let remaining = self.query_versions(&format!("SELECT id, version FROM t{table}")).await;
        let history = format!("SELECT id, max(version) FROM history WHERE of_table = 't{table}' GROUP BY id");
        let history = self.query_versions(&history).await;
        assert!(!remaining.is_empty(), "nothing was written to t{table}");
        let has_rows = async || {
            let ids: BTreeSet<i64> = self.values(&rows_topic).await.iter().map(|row| number(&row["id"])).collect();
            remaining.keys().all(|id| ids.contains(id))
        };
        self.worker.eventually(&format!("every row of t{table} has arrived"), has_rows).await;
        let has_changes = async || last_versions(&self.values(&changes_topic).await) == history;
        self.worker.eventually(&format!("every change to t{table} has arrived"), has_changes).await;
    }
}

fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or_else(|| panic!("{value} is not a number"))
}

/// Returns the latest version of each row, and checks that no version is skipped. Versions may repeat after a crash.
fn last_versions(events: &[Value]) -> Versions {
    let mut versions = Versions::new();
    for event in events {
        let (row, version_increment) = if event["op"] == "d" { (&event["before"], 1) } else { (&event["after"], 0) };
        let (id, version) = (number(&row["id"]), number(&row["version"]) + version_increment);
        let last = versions.insert(id, version).unwrap_or(-1);
        assert!(version <= last + 1, "row {id}: version {version} followed version {last}");
    }
    versions
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn every_row_and_change_survives_worker_and_database_kills() {
    let postgres = tokio::task::spawn_blocking(dedicated_postgres).await.unwrap();
    session(&postgres).execute(&[CREATE_HISTORY.to_owned()]).await.unwrap();
    let (setup, mut random) = (Setup::kafka().await, random("databases"));
    let settings =
        [("value.converter", JSON), ("value.converter.schemas.enable", "false"), ("offset.flush.interval.ms", "200")];
    let worker = Worker::new(&setup.bootstrap, &settings);
    let mut fixture = Fixture { setup, postgres, worker, prefix: unique("shop") };
    fixture.worker.start();
    fixture.worker.ready().await;
    fixture.add_table(0).await;
    fixture.create_connectors().await;

    let control = Arc::new(WriterControl { tables: 1.into(), ..WriterControl::default() });
    let start = |writer| tokio::spawn(run_writer(session(&fixture.postgres), writer, random.fork(), control.clone()));
    let writers: Vec<_> = (0..WRITERS).map(start).collect();
    for table in 1..=rounds(ROUNDS) {
        fixture.add_table(table).await;
        control.tables.store(table + 1, Ordering::Relaxed);
        let kills_worker_first = random.bool();
        for kills_worker in [kills_worker_first, !kills_worker_first] {
            sleep_for(Duration::from_millis(random.u64(..MAX_KILL_DELAY_MS))).await;
            if kills_worker {
                fixture.worker.kill().await;
                fixture.worker.start();
            } else {
                fixture.kill_database().await;
            }
        }
        // Make sure that the connectors are active before the next kills.
        for topic in fixture.topics(table) {
            fixture
                .worker
                .eventually(&format!("{topic} has records"), async || fixture.setup.count(&topic).await > 0)
                .await;
        }
    }
    control.should_stop.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await.unwrap();
    }
    for table in 0..=rounds(ROUNDS) {
        fixture.assert_table_replicated(table).await;
    }
}
