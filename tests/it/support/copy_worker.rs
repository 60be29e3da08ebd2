//! Operates a copy named `copy` from any source, through the command line and the REST API.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::process::{Worker, holds_within, sleep_for};
use crate::commands::{Finished, run};

pub const SOURCE: &str = "/connectors/copy-source";
pub const SINK: &str = "/connectors/copy-sink";

/// The options of a copy that may neither alter its source nor drop things in its target.
pub const WITHHELD: &[&str] = &["--alter-source=false", "--drop-in-target=false"];

/// At full size, an unoptimized worker that shares its cores with other tests needs minutes for one copy.
const TIMEOUT: Duration = Duration::from_secs(240);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the command of the tests that hold for both formats. The part `copy-blocks` of `.ci/full` repeats them.
pub fn copy_command() -> &'static str {
    if std::env::var_os("CONNECT_NODE_TEST_BLOCKS").is_some() { "copy" } else { "replicate" }
}

/// Returns the statement that gives a table the state which version 0.6 has stored if it had rows before the copy.
pub fn note_earlier_rows(positions: &str, table: &str) -> String {
    let fields = r#""is_shared":false,"is_foreign":true,"earlier_rows":"unlisted""#;

    format!(
        r#"UPDATE {positions} SET state = replace(state, '"is_shared":false', '{fields}') WHERE topic LIKE '%.{table}'"#
    )
}

/// A worker in its own process, with an embedded store.
pub struct CopyWorker {
    pub worker: Worker,
    /// The schema or database of the source's tables.
    schema: String,
    writes_blocks: bool,
    /// For each table with blocks, the offset up to which its events have been counted, and their number.
    counted_events: Mutex<HashMap<String, (u64, u64)>>,
    _store: TempDir,
}

impl CopyWorker {
    /// Starts the worker, without waiting until it is ready.
    pub fn launch(schema: &str, failpoints: &str) -> CopyWorker {
        CopyWorker::launch_with(schema, None, &[], failpoints)
    }

    /// Like [`CopyWorker::launch`], with further settings, and optionally on a broker.
    pub fn launch_with(schema: &str, broker: Option<&str>, settings: &[(&str, &str)], failpoints: &str) -> CopyWorker {
        let store = tempfile::tempdir().unwrap();
        let embedded = format!("embedded:{}", store.path().display());

        let settings = [&[("offset.flush.interval.ms", "1000")], settings].concat();
        let mut worker = Worker::new(broker.unwrap_or(&embedded), &settings);
        worker.environment.push(("FAILPOINTS", failpoints.to_owned()));
        worker.start();

        CopyWorker {
            worker,
            schema: schema.to_owned(),
            writes_blocks: copy_command() == "copy",
            counted_events: Mutex::default(),
            _store: store,
        }
    }

    /// Makes [`CopyWorker::create_copy`] run `replicate`, for a test that needs a record for each row.
    pub fn use_events(&mut self) {
        self.writes_blocks = false;
    }

    /// Makes [`CopyWorker::create_copy`] run `copy`, for a test of what only blocks can do.
    pub fn use_blocks(&mut self) {
        self.writes_blocks = true;
    }

    /// Runs a command against the worker.
    pub async fn run(&self, arguments: &[&str]) -> Finished {
        run(self.worker.url(), arguments).await
    }

    /// Creates the connectors, without waiting for the copy.
    pub async fn create_copy(&self, source_url: &str, target_url: &str, options: &[&str]) {
        let name = if self.writes_blocks { "copy" } else { "replicate" };
        let command = [name, source_url, target_url, "--yes", "--wait=0s", "--name=copy"];
        let finds_topics = ["--sink-setting=consumer.override.metadata.max.age.ms=200"];

        let output = self.run(&[&command, options, &finds_topics].concat()).await;
        assert_eq!(self.worker.get(SINK).await.status, 200, "{output:?}");
    }

    pub async fn start_worker(&mut self) {
        self.worker.start();
        self.worker.ready().await;
    }

    pub async fn get(&self, path: &str) -> Value {
        self.worker.get(path).await.body.json().clone()
    }

    pub async fn send(&self, method: &str, path: &str, body: Value) {
        let reply = self.worker.call(method, path, Some(&body)).await.unwrap();
        assert!(reply.status < 300, "{method} {path}: {reply:?}");
    }

    pub async fn request_copy(&self, tables: &[&str]) {
        let tables: Vec<String> = tables.iter().map(|table| self.qualified(table)).collect();

        self.send("POST", &format!("{SOURCE}/tables/copy"), json!({ "tables": tables })).await;
    }

    /// Returns the problem in the source's health.
    pub async fn problem(&self) -> Option<Value> {
        self.get(&format!("{SOURCE}/health")).await.get("problem").cloned()
    }

    pub async fn sink_problem(&self) -> Option<Value> {
        self.get(&format!("{SINK}/health")).await.get("problem").cloned()
    }

    /// Requests the copy that the health proposes, and returns whether there is one.
    pub async fn take_proposed_action(&self) -> bool {
        let Some(problem) = self.problem().await.filter(|it| it["action"] == "copy_tables") else { return false };

        println!("taking the action for {problem}");
        let body = problem.get("tables").map_or(json!({}), |tables| json!({ "tables": tables }));
        self.send("POST", &format!("{SOURCE}/tables/copy"), body).await;
        true
    }

    pub async fn is_copying(&self, table: &str) -> bool {
        let list = self.get(&format!("{SOURCE}/tables")).await;
        let name = self.qualified(table);

        list["tables"].as_array().into_iter().flatten().any(|it| it["name"] == name && it["state"] == "copying")
    }

    /// Returns whether the source runs, and has no table left to copy.
    pub async fn is_only_streaming(&self) -> bool {
        let list = self.get(&format!("{SOURCE}/tables")).await;
        let is_done = |table: &Value| table["state"] == "streaming" && table["copy_requested_ms"].is_null();

        list["tables"].as_array().is_some_and(|tables| !tables.is_empty() && tables.iter().all(is_done))
    }

    /// Returns whether all tables stream, and neither connector has a problem.
    pub async fn is_healthy(&self) -> bool {
        self.is_only_streaming().await && self.problem().await.is_none() && self.sink_problem().await.is_none()
    }

    /// Returns whether the condition holds in time. If not, prints the state of the connectors.
    pub async fn reaches(&self, mut condition: impl AsyncFnMut() -> bool) -> bool {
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

    pub async fn topic_end(&self, table: &str) -> u64 {
        self.end_of(&self.topic(table)).await
    }

    /// Returns the number of events in a table's topic, where each row of a block counts as one.
    pub async fn event_count(&self, table: &str) -> u64 {
        if !self.writes_blocks {
            return self.topic_end(table).await;
        }

        let (offset, earlier) = self.counted_events.lock().get(table).copied().unwrap_or_default();
        let events = self.events_with_offsets(table, offset).await;
        let next_offset = events.last().map_or(offset, |(last, _)| last + 1);
        let count = earlier + events.len() as u64;

        self.counted_events.lock().insert(table.to_owned(), (next_offset, count));
        count
    }

    /// Returns the JSON events of a table from an offset on. Other formats are skipped.
    pub async fn events(&self, table: &str, offset: u64) -> Vec<Value> {
        self.events_with_offsets(table, offset).await.into_iter().map(|(_, event)| event).collect()
    }

    /// The rows of a block share its offset.
    pub async fn events_with_offsets(&self, table: &str, offset: u64) -> Vec<(u64, Value)> {
        self.topic_events(&self.topic(table), offset).await
    }

    /// Like [`events`](Self::events), but returns their keys.
    pub async fn keys(&self, table: &str, offset: u64) -> Vec<Value> {
        self.json_parts(&self.topic(table), "key", offset).await.into_iter().map(|(_, key)| key).collect()
    }

    pub async fn topic_events(&self, topic: &str, offset: u64) -> Vec<(u64, Value)> {
        self.json_parts(topic, "value", offset).await
    }

    async fn json_parts(&self, topic: &str, part: &str, mut offset: u64) -> Vec<(u64, Value)> {
        let parse =
            |record: &Value| Some((record["offset"].as_u64()?, serde_json::from_str(record[part].as_str()?).ok()?));
        let end = self.end_of(topic).await;
        let mut events = Vec::new();

        while offset < end {
            let page = self.records(topic, &format!("limit=1000&from={offset}")).await;

            events.extend(page["records"].as_array().unwrap().iter().filter_map(parse));
            offset = page["next"][0].as_u64().unwrap();
        }
        events
    }

    async fn end_of(&self, topic: &str) -> u64 {
        self.records(topic, "limit=1").await["ends"][0].as_u64().unwrap_or(0)
    }

    async fn records(&self, topic: &str, query: &str) -> Value {
        self.get(&format!("/topics/{topic}/records?{query}")).await
    }

    fn topic(&self, table: &str) -> String {
        format!("copy.{}", self.qualified(table))
    }

    fn qualified(&self, table: &str) -> String {
        format!("{}.{table}", self.schema)
    }
}
