//! Operates a copy between two databases, through the command line and the REST API.

use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

use crate::postgres_cdc::CdcDatabase;
use crate::support::postgres::{Postgres, dedicated_postgres};
use crate::support::process::{Worker, binary, holds_within, sleep_for};

pub(super) const SOURCE: &str = "/connectors/copy-source";
const SINK: &str = "/connectors/copy-sink";

/// At full size, an unoptimized worker that shares its cores with other tests needs minutes for one copy.
const TIMEOUT: Duration = Duration::from_secs(240);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Gives each page its own range, and leaves time for changes while the range is open.
const FAILPOINTS: &str = "backfill.small_ranges=return;backfill.range_read=return(30)";

/// An asynchronous commit is visible before it is streamed. A synchronous one is streamed, and stays invisible until
/// its wait for the standby is cancelled.
const SERVER_SETTINGS: &str = "\
    ALTER SYSTEM SET synchronous_commit = off; ALTER SYSTEM SET wal_writer_delay = '100ms'; \
    ALTER SYSTEM SET synchronous_standby_names = 'none'; ALTER SYSTEM SET autovacuum = off; SELECT pg_reload_conf()";

pub(super) struct Pipeline {
    pub(super) worker: Worker,
    pub(super) source: CdcDatabase,
    pub(super) target: CdcDatabase,
    pub(super) postgres: Postgres,
    pub(super) is_managed: bool,
    _store: TempDir,
}

impl Pipeline {
    /// Starts a server and a worker, in which `failpoint` is set.
    pub(super) async fn new(failpoint: Option<&str>) -> Pipeline {
        let store = tempfile::tempdir().unwrap();
        let extra = failpoint.map(|name| format!(";{name}=return")).unwrap_or_default();

        let bootstrap = format!("embedded:{}", store.path().display());
        let mut worker = Worker::new(&bootstrap, &[("offset.flush.interval.ms", "1000")]);
        worker.environment.push(("FAILPOINTS", format!("{FAILPOINTS}{extra}")));
        worker.start();

        let postgres = dedicated_postgres();
        let source = CdcDatabase::create_on(&postgres, &[]).await;
        let target = CdcDatabase::create_on(&postgres, &[]).await;
        postgres.run(SERVER_SETTINGS);

        worker.ready().await;
        Pipeline { worker, source, target, postgres, is_managed: false, _store: store }
    }

    /// Creates the connectors, without waiting for the copy.
    pub(super) async fn replicate(&self, options: &[String]) {
        let url = |it: &CdcDatabase| format!("postgres://postgres@127.0.0.1:{}/{}", it.port, it.name);

        let mut command = Command::new(binary());
        command.args(["replicate", &url(&self.source), &url(&self.target), "--yes", "--wait=0s"]);
        command.args(["--name=copy", "--url", self.worker.url()]).args(options);
        command.args(self.is_managed.then_some("--managed"));
        command.arg(format!("--source-setting=slot.name={}", self.source.name));

        let output = command.output().await.unwrap();
        assert_eq!(self.worker.get(SINK).await.status, 200, "{output:?}");
    }

    /// Runs each statement in its own transaction on the source.
    pub(super) fn write(&self, statements: &str) {
        self.postgres.run_in(&self.source.name, statements);
    }

    pub(super) async fn start_worker(&mut self) {
        self.worker.start();
        self.worker.ready().await;
    }

    pub(super) async fn get(&self, path: &str) -> Value {
        self.worker.get(path).await.body.json().clone()
    }

    pub(super) async fn send(&self, method: &str, path: &str, body: Value) {
        let reply = self.worker.call(method, path, Some(&body)).await.unwrap();
        assert!(reply.status < 300, "{method} {path}: {reply:?}");
    }

    pub(super) async fn request_copy(&self, tables: &[&str]) {
        let tables: Vec<String> = tables.iter().map(|table| format!("public.{table}")).collect();

        self.send("POST", &format!("{SOURCE}/tables/copy"), json!({ "tables": tables })).await;
    }

    /// Returns the problem in the source's health.
    pub(super) async fn problem(&self) -> Option<Value> {
        self.get(&format!("{SOURCE}/health")).await.get("problem").cloned()
    }

    pub(super) async fn sink_problem(&self) -> Option<Value> {
        self.get(&format!("{SINK}/health")).await.get("problem").cloned()
    }

    /// Requests the copy that the health proposes, and returns whether there is one.
    pub(super) async fn take_proposed_action(&self) -> bool {
        let Some(problem) = self.problem().await.filter(|it| it["action"] == "copy_tables") else { return false };

        println!("taking the action for {problem}");
        let body = problem.get("tables").map_or(json!({}), |tables| json!({ "tables": tables }));
        self.send("POST", &format!("{SOURCE}/tables/copy"), body).await;
        true
    }

    pub(super) async fn signal_wal_sender(&self, signal: &str) {
        let pid = self.source.query_string("SELECT active_pid FROM pg_replication_slots").await;

        assert!(Command::new("kill").args(["-s", signal, &pid]).status().await.unwrap().success());
    }

    pub(super) async fn is_copying(&self, table: &str) -> bool {
        let list = self.get(&format!("{SOURCE}/tables")).await;
        let name = format!("public.{table}");

        list["tables"].as_array().into_iter().flatten().any(|it| it["name"] == name && it["state"] == "copying")
    }

    /// Returns whether the source runs, and has no table left to copy.
    pub(super) async fn is_only_streaming(&self) -> bool {
        let list = self.get(&format!("{SOURCE}/tables")).await;
        let is_done = |table: &Value| table["state"] == "streaming" && table["copy_requested_ms"].is_null();

        list["tables"].as_array().is_some_and(|tables| !tables.is_empty() && tables.iter().all(is_done))
    }

    /// Returns whether the condition holds in time. If not, prints the state of the connectors.
    pub(super) async fn reaches(&self, mut condition: impl AsyncFnMut() -> bool) -> bool {
        let paced_condition = async || {
            sleep_for(POLL_INTERVAL).await;
            condition().await
        };
        if holds_within(TIMEOUT, paced_condition).await {
            return true;
        }

        for path in [format!("{SOURCE}/tables"), format!("{SOURCE}/offsets"), format!("{SINK}/tables")] {
            println!("{path}: {}", self.get(&path).await);
        }
        println!("{}\n{}", json!([self.problem().await, self.sink_problem().await]), self.worker.log_tail());
        false
    }

    /// Waits until the target has at least `count` of `rows`, which is a table with an optional `WHERE` clause.
    pub(super) async fn await_rows(&self, count: u32, rows: &str) {
        let query = format!("SELECT 'found' FROM {rows} HAVING count(*) >= {count}");
        let has_rows = async || self.target.try_query_string(&query).await.is_ok_and(|it| it == "found");

        assert!(self.reaches(has_rows).await, "the target lacks {count} rows of {rows}");
    }

    pub(super) async fn topic_end(&self, table: &str) -> u64 {
        self.get(&format!("/topics/copy.public.{table}/records?limit=1")).await["ends"][0].as_u64().unwrap_or(0)
    }

    /// Returns the JSON events of a table from an offset on. Other formats are skipped.
    pub(super) async fn events(&self, table: &str, mut offset: u64) -> Vec<Value> {
        let end = self.topic_end(table).await;
        let mut events = Vec::new();

        while offset < end {
            let page = self.get(&format!("/topics/copy.public.{table}/records?limit=1000&from={offset}")).await;
            let values = page["records"].as_array().unwrap().iter().filter_map(|record| record["value"].as_str());

            events.extend(values.filter_map(|value| serde_json::from_str::<Value>(value).ok()));
            offset = page["next"][0].as_u64().unwrap();
        }
        events
    }
}
