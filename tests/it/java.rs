//! Tests for unmodified Java plugins: Kafka's plugins, Debezium, and the test plugins in
//! `tests/java/plugins`, which exercise the plugin API. [`calls::CALLS`] maps each API method to the test that covers
//! it, and is the source of the table in docs/internals/test-matrices.md.
//!
//! Under `cargo test`, the tests that use `shared_worker` share one worker and one JVM. Under nextest, each test starts
//! its own.

#[cfg(feature = "slow-tests")]
mod avro;
mod calls;
mod chain;
mod client_hooks;
mod comparison;
mod connector;
mod data;
#[cfg(feature = "slow-tests")]
mod debezium;
mod discovery;
mod errors;
mod faults;
#[cfg(feature = "slow-tests")]
mod group_member;
#[cfg(feature = "slow-tests")]
mod iceberg;
#[cfg(feature = "slow-tests")]
mod install;
mod kafka;
#[cfg(feature = "slow-tests")]
mod monitoring;
mod providers;
#[cfg(feature = "slow-tests")]
mod reload;
mod removed_callbacks;
mod runtime;
#[cfg(feature = "slow-tests")]
mod rust;
#[cfg(feature = "slow-tests")]
mod shared;
mod sink;
#[cfg(feature = "slow-tests")]
mod slow_start;
mod source;
#[cfg(feature = "slow-tests")]
mod takeover;
#[cfg(feature = "slow-tests")]
mod worker_steps;

use std::path::Path;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use connect_backend::ProducerRecord;
use serde_json::Value;
use tokio::sync::Mutex;

use crate::kills::oracle::{TopicTail, backend};
use crate::support::java_plugins::{self, Jars, Journal, SINK};
use crate::support::node::Setup;
use crate::support::process::{LONG_SHUTDOWN_TIMEOUTS, Worker};
use crate::support::{broker, unique};

/// Returns the compiled test plugins.
async fn jars() -> &'static Jars {
    tokio::task::spawn_blocking(java_plugins::jars).await.unwrap()
}

/// Creates a worker with these plugin paths, without starting it.
async fn worker(plugin_paths: &[&Path], settings: &[(&str, &str)]) -> Worker {
    let bootstrap = broker().await.bootstrap();
    let java = java_plugins::settings(plugin_paths);
    let java: Vec<_> = java.iter().map(|(name, value)| (*name, value.as_str())).collect();
    Worker::new(
        bootstrap,
        &[&java[..], &LONG_SHUTDOWN_TIMEOUTS, &[("offset.flush.interval.ms", "500")], settings].concat(),
    )
}

/// Starts a worker with these plugin paths and waits until it is ready.
async fn start_worker(plugin_paths: &[&Path], settings: &[(&str, &str)]) -> Worker {
    let mut worker = worker(plugin_paths, settings).await;
    worker.start();
    worker.ready().await;
    worker
}

/// Returns the worker that all non-destructive tests share. The worker runs as long as any test holds it, and its
/// connectors share one JVM.
async fn shared_worker() -> Arc<Worker> {
    static SHARED: Mutex<Weak<Worker>> = Mutex::const_new(Weak::new());
    let jars = jars().await;
    let mut shared_worker = SHARED.lock().await;
    if let Some(worker) = shared_worker.upgrade() {
        return worker;
    }
    let worker = Arc::new(start_worker(&[&jars.probe], &[("java.process", "plugin")]).await);
    *shared_worker = Arc::downgrade(&worker);
    worker
}

/// A Java test connector with its own topic and journal. The journal is a file in which the test plugins log the calls
/// that they receive.
struct Probe {
    worker: Arc<Worker>,
    name: String,
    topic: String,
    journal: Journal,
}

/// A record's key, value and headers as strings.
type Row = (String, String, Vec<(String, String)>);

impl Probe {
    /// Creates a probe on the shared worker.
    async fn new(name: &str) -> Probe {
        Probe::on(&shared_worker().await, name)
    }

    fn on(worker: &Arc<Worker>, name: &str) -> Probe {
        let name = unique(name);
        let journal = Journal(worker.directory().join(format!("{name}.journal")));
        Probe { worker: worker.clone(), topic: format!("{name}-topic"), name, journal }
    }

    /// Creates or updates the connector.
    async fn put(&self, class: &str, config: &[(&str, &str)]) {
        let journal = self.journal.0.display().to_string();
        let topic_setting = if class == SINK { "topics" } else { "topic" };
        let base = [("connector.class", class), (topic_setting, &self.topic), ("journal", &journal)];
        self.worker.put_config(&self.name, &[&base, config].concat()).await;
    }

    /// Sends a REST request for this connector and asserts that it succeeds.
    async fn request(&self, method: &str, path_suffix: &str) {
        self.worker.call_ok(method, &format!("/connectors/{}{path_suffix}", self.name)).await;
    }

    async fn status(&self) -> Value {
        self.worker.get(&format!("/connectors/{}/status", self.name)).await.body.json().clone()
    }

    /// Waits for these states: the connector's, followed by each task's.
    async fn wait_for_states(&self, states: &[&str]) {
        let reached = async || self.worker.states(&self.name).await == states;
        self.worker.eventually(&format!("{} is {states:?}", self.name), reached).await;
    }

    /// Waits until the plugins have written `entry` to the journal.
    async fn wait_for_journal(&self, entry: &str) {
        let is_recorded = async || self.journal.has(entry);
        self.worker.eventually(&format!("the journal of {} contains {entry:?}", self.name), is_recorded).await;
    }

    /// Creates the topic if necessary and produces these values to it.
    async fn write(&self, values: &[&str]) {
        let setup = self.cluster();
        if setup.backend().admin().describe_topic(&self.topic).await.unwrap().is_none() {
            setup.create_topic(&self.topic, 1).await;
        }
        let record = |value: &&str| {
            ProducerRecord::keyed(self.topic.clone(), "key", Some(Bytes::copy_from_slice(value.as_bytes())))
        };
        setup.write(&values.iter().map(record).collect::<Vec<_>>()).await;
    }

    /// Returns all records in the topic, which must exist.
    async fn rows(&self) -> Vec<Row> {
        rows(&self.worker, &self.topic).await
    }

    fn cluster(&self) -> Setup {
        Setup::on(&self.worker.setting("bootstrap.servers"))
    }
}

/// Builds connector settings from prefixed groups, such as a transformation's settings.
#[derive(Default)]
struct Config(Vec<(String, String)>);

impl Config {
    fn with(mut self, prefix: &str, settings: &[(&str, &str)]) -> Config {
        self.0.extend(settings.iter().map(|(name, value)| (format!("{prefix}{name}"), (*value).to_owned())));
        self
    }

    fn pairs(&self) -> Vec<(&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
    }
}

/// Returns all records in a single-partition topic.
async fn rows(worker: &Worker, topic: &str) -> Vec<Row> {
    let text = |bytes: &Option<Bytes>| String::from_utf8_lossy(bytes.as_deref().unwrap_or(b"null")).into_owned();
    let mut rows = Vec::new();
    TopicTail::new(&backend(&worker.setting("bootstrap.servers")), topic, 1)
        .read(|record| {
            let headers = record.headers.iter().map(|(name, value)| (name.to_string(), text(value))).collect();
            rows.push((text(&record.key), text(&record.value), headers));
        })
        .await;
    rows
}

/// Returns the numbers that a source has produced, or nothing if the topic does not exist yet.
async fn numbers(worker: &Worker, topic: &str) -> Vec<usize> {
    let setup = Setup::on(&worker.setting("bootstrap.servers"));
    let number = |value: Option<Bytes>| String::from_utf8_lossy(&value.unwrap_or_default()).parse::<usize>().unwrap();
    setup.values(topic).await.into_iter().map(number).collect()
}

/// Returns whether every number from 0 to the highest is present, ignoring duplicates.
fn is_complete(numbers: &[usize]) -> bool {
    let mut distinct = numbers.to_vec();
    distinct.sort_unstable();
    distinct.dedup();
    distinct.last().is_none_or(|last| distinct.len() == last + 1)
}
