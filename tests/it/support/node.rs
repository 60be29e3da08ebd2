//! Runs a worker inside the test process on the in-memory, embedded or Kafka backend, with a client for its REST API.
//!
//! The embedded backend stores topics in a local directory instead of Kafka.

use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use connect_api::Props;
use connect_backend::{
    Backend, BackendError, ClientSettings, Isolation, NewTopic, ProducerRecord, ReadBatch, StartOffset, TopicPartition,
    memory,
};
use connect_node::config::WorkerConfig;
use connect_node::node::Node;
use connect_node::plugins::Registry;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::process::{LONG_SHUTDOWN_TIMEOUTS, holds_within};
use super::{log, unique};
use crate::scenarios::client::{Reply, call};
use crate::support::faulty;

/// Default timeout for waits. Long enough for a busy machine, so exceeding it means that the test has failed.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval for polling a condition through the REST API.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The time limit for a shutdown. A graceful shutdown takes at most the graceful timeout plus the brokers' response
/// time, a few seconds each.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs each test on the embedded store and on Kafka, each time with a fresh [`Setup`].
///
/// Attributes before a name apply to both variants. `[kafka: ATTRIBUTE]` applies to the Kafka variant only.
macro_rules! test_on_durable_backends {
    ($($([kafka: $on_kafka:meta])? $(#[$attribute:meta])* $test:ident),* $(,)?) => {
        mod embedded {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                $(#[$attribute])*
                async fn $test() {
                    super::$test(crate::support::node::Setup::embedded()).await;
                }
            )*
        }

        mod kafka {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                $(#[$attribute])*
                $(#[$on_kafka])?
                async fn $test() {
                    super::$test(crate::support::node::Setup::kafka().await).await;
                }
            )*
        }
    };
}

/// Like `test_on_durable_backends!`, but also defines each test for the in-memory backend.
macro_rules! test_on_all_backends {
    ($($test:ident),* $(,)?) => {
        mod memory {
            $(
                #[tokio::test]
                async fn $test() {
                    super::$test(crate::support::node::Setup::memory()).await;
                }
            )*
        }

        crate::support::node::test_on_durable_backends!($($test),*);
    };
}

pub(crate) use {test_on_all_backends, test_on_durable_backends};

/// The settings of a test worker. Workers started from the same `Setup` share their backend and internal topics, so
/// they see the state left by earlier ones.
#[derive(Clone)]
pub struct Setup {
    pub bootstrap: String,
    props: Props,
    /// The embedded backend's directory, removed when the last clone is dropped.
    _directory: Option<Arc<TempDir>>,
}

impl Setup {
    /// Uses a new in-memory cluster.
    pub fn memory() -> Setup {
        Setup::on(&format!("memory:{}", unique("node")))
    }

    /// Uses the embedded backend in a new directory.
    pub fn embedded() -> Setup {
        let directory = tempfile::tempdir().unwrap();
        let setup = Setup::on(&format!("embedded:{}", directory.path().display()));
        Setup { _directory: Some(Arc::new(directory)), ..setup }
    }

    /// Uses the shared Kafka broker, with new internal topics.
    pub async fn kafka() -> Setup {
        Setup::on(super::broker().await.bootstrap())
    }

    /// Uses the given cluster, with new internal topics.
    pub fn on(bootstrap: &str) -> Setup {
        let group = unique("workers");
        let text = |value: &str| value.to_owned();
        let settings = [
            ("bootstrap.servers", text(bootstrap)),
            ("group.id", group.clone()),
            ("config.storage.topic", format!("{group}-configs")),
            ("offset.storage.topic", format!("{group}-offsets")),
            ("status.storage.topic", format!("{group}-status")),
            ("config.storage.replication.factor", text("1")),
            ("offset.storage.replication.factor", text("1")),
            ("offset.storage.partitions", text("3")),
            ("status.storage.replication.factor", text("1")),
            ("status.storage.partitions", text("2")),
            ("listeners", text("http://127.0.0.1:0")),
            ("key.converter", text("org.apache.kafka.connect.json.JsonConverter")),
            ("key.converter.schemas.enable", text("false")),
            ("value.converter", text("org.apache.kafka.connect.json.JsonConverter")),
            ("value.converter.schemas.enable", text("false")),
            ("offset.flush.interval.ms", text("200")),
            ("task.shutdown.graceful.timeout.ms", text("2000")),
        ];
        let props = settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Setup { bootstrap: text(bootstrap), props, _directory: None }
    }

    /// Overrides a worker setting.
    pub fn with(mut self, name: &str, value: impl ToString) -> Setup {
        self.props.insert(name.to_owned(), value.to_string());
        self
    }

    /// Applies [`LONG_SHUTDOWN_TIMEOUTS`].
    pub fn with_long_shutdown_timeouts(self) -> Setup {
        LONG_SHUTDOWN_TIMEOUTS.iter().fold(self, |setup, (name, value)| setup.with(name, value))
    }

    /// Returns the value of a worker setting.
    pub fn get(&self, name: &str) -> &str {
        &self.props[name]
    }

    /// Starts a worker without waiting for it. Its log is printed if `CONNECT_NODE_LOG` is set.
    pub fn launch(&self) -> TestNode {
        let plugins = Registry::built_in().iter().copied().chain(faulty::plugins()).collect();
        self.launch_with(Registry::new(plugins))
    }

    /// Like `launch`, with the given plugins.
    pub fn launch_with(&self, registry: Registry) -> TestNode {
        TestNode::new(Node::start(self.config(), registry).expect("the worker should start"))
    }

    /// Starts a worker on an already opened backend, ignoring `bootstrap.servers`.
    pub fn launch_on(&self, cluster: Arc<dyn Backend>) -> TestNode {
        TestNode::new(Node::start_on(cluster, self.config(), Registry::built_in()).expect("the worker should start"))
    }

    fn config(&self) -> WorkerConfig {
        log::start_capture();
        WorkerConfig::from_props(self.props.clone()).expect("the worker settings should be valid")
    }

    /// Starts a worker and waits until it is ready.
    pub async fn start(&self) -> TestNode {
        let node = self.launch();
        node.ready().await;
        node
    }

    /// Starts a standalone worker and waits until it is ready.
    pub async fn start_standalone(&self, offset_file: &Path) -> TestNode {
        log::start_capture();
        let props = self.clone().with("offset.storage.file.filename", offset_file.display()).props;
        let config = connect_config::standalone::StandaloneConfig::from_props(props).unwrap();
        let node = TestNode::new(Node::start_standalone(config, Registry::built_in()).unwrap());
        node.ready().await;
        node
    }

    /// Opens a direct connection to the backend, bypassing the worker.
    pub fn backend(&self) -> Arc<dyn Backend> {
        connect_backend::open(&self.bootstrap, &ClientSettings::new()).unwrap()
    }

    /// Returns the fault injection controls of the in-memory cluster.
    pub fn faults(&self) -> memory::Faults {
        memory::faults(
            self.bootstrap.strip_prefix("memory:").expect("only the in-memory cluster supports fault injection"),
        )
    }

    /// Creates a topic.
    pub async fn create_topic(&self, name: &str, partitions: i32) {
        let topic = NewTopic { name: name.into(), partitions, replication_factor: 1, config: Props::new() };
        self.backend().admin().create_topic(&topic).await.unwrap();
        // Waits for the leaders. One that is not ready can reject a writer's first batch and accept its second.
        self.count(name).await;
    }

    /// Writes records directly to the backend and waits until they are stored.
    pub async fn write(&self, records: &[ProducerRecord]) {
        let buffer_bytes = 64 << 20;
        let writer = self.backend().writer(&ClientSettings::new(), buffer_bytes).unwrap();
        let mut rest = records;
        while !rest.is_empty() {
            let accepted = writer.send(rest).unwrap();
            if accepted == 0 {
                writer.changed().await;
                writer.take_acks(&mut Vec::new());
            }
            rest = &rest[accepted..];
        }
        writer.flush(WAIT_TIMEOUT).await.unwrap();
    }

    /// Returns the values of all records in a topic, ordered by partition and offset. The result is empty if the topic
    /// does not exist.
    pub async fn values(&self, topic: &str) -> Vec<Option<Bytes>> {
        self.records(topic).await.into_iter().map(|(_, value)| value).collect()
    }

    /// Returns the number of records in a topic, including transaction markers, or 0 if the topic does not exist.
    pub async fn count(&self, topic: &str) -> i64 {
        let backend = self.backend();
        let Some(partitions) = find_partitions(&*backend, topic).await else { return 0 };
        let reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
        fetch_end_offsets(&*reader, &partitions).await.iter().sum()
    }

    /// Returns the keys and values of all records in a topic.
    pub async fn records(&self, topic: &str) -> Vec<(Option<Bytes>, Option<Bytes>)> {
        let backend = self.backend();
        let Some(partitions) = find_partitions(&*backend, topic).await else { return vec![] };
        let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
        let ends = fetch_end_offsets(&*reader, &partitions).await;
        reader
            .assign(
                &partitions
                    .iter()
                    .map(|topic_partition| (topic_partition.clone(), StartOffset::Beginning))
                    .collect::<Vec<_>>(),
            )
            .unwrap();
        let mut positioned_records = Vec::new();
        let mut batch = ReadBatch::default();
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let has_unread_records = |reader: &dyn connect_backend::RecordReader| {
            partitions
                .iter()
                .zip(&ends)
                .any(|(topic_partition, end)| reader.position(topic_partition).is_none_or(|position| position < *end))
        };
        while ends.iter().any(|end| *end > 0) && has_unread_records(&*reader) {
            assert!(Instant::now() < deadline, "timed out reading the topic to its end");
            match reader.read(&mut batch, 10_000, Duration::from_millis(100)).await {
                Ok(()) | Err(BackendError::Retriable(_)) => {}
                Err(error) => panic!("{error}"),
            }
            for record in batch.records.drain(..) {
                let partition = batch.partitions[record.partition_index as usize].partition;
                positioned_records.push(((partition, record.offset), (record.key, record.value)));
            }
        }
        positioned_records.sort_by_key(|(position, _)| *position);
        positioned_records.into_iter().map(|(_, record)| record).collect()
    }
}

/// An in-process worker. Dropping it shuts the worker down and waits for it to stop.
pub struct TestNode {
    node: Option<Node>,
    pub url: String,
}

impl TestNode {
    pub fn new(node: Node) -> TestNode {
        TestNode { url: node.url().trim_end_matches('/').to_owned(), node: Some(node) }
    }

    /// Sends one request. Panics if there is no response.
    pub async fn call(&self, method: &str, path: &str, body: Option<String>) -> Reply {
        let headers: &[(String, String)] =
            if body.is_some() { &[("Content-Type".to_owned(), "application/json".to_owned())] } else { &[] };
        call(&self.url, method, path, headers, body).await.unwrap_or_else(|error| panic!("{error}"))
    }

    pub async fn get(&self, path: &str) -> Reply {
        self.call("GET", path, None).await
    }

    /// Waits until the worker has joined and holds a lease. A worker that was starved of CPU for a second briefly loses
    /// its lease.
    pub async fn ready(&self) {
        self.until("the worker is healthy", async || self.get("/health").await.status == 200).await;
    }

    /// Sends a write request and retries on 503, which a worker on a busy machine may return at first.
    async fn write(&self, method: &str, path: &str, body: Option<String>) -> Reply {
        let mut reply = Reply::default();
        let is_done = async || {
            reply = self.call(method, path, body.clone()).await;
            !reply.is_unavailable()
        };
        holds_within(WAIT_TIMEOUT, is_done).await;
        reply
    }

    /// Sends a JSON request with a precondition header, given as name and value.
    pub async fn call_with_precondition(
        &self,
        method: &str,
        path: &str,
        precondition: (&str, &str),
        body: Option<Value>,
    ) -> Reply {
        let (header_name, header_value) = precondition;
        let mut headers = vec![(header_name.to_owned(), header_value.to_owned())];
        headers.extend(body.as_ref().map(|_| ("Content-Type".to_owned(), "application/json".to_owned())));
        let body = body.map(|body| body.to_string());
        call(&self.url, method, path, &headers, body).await.unwrap_or_else(|error| panic!("{error}"))
    }

    /// Creates a connector.
    pub async fn create(&self, name: &str, config: &[(&str, &str)]) {
        let body = json!({"name": name, "config": settings(config)}).to_string();
        let reply = self.write("POST", "/connectors", Some(body)).await;
        assert_eq!(reply.status, 201, "{name}: {}", reply.body.json());
    }

    /// Creates or replaces a connector's config.
    pub async fn put_config(&self, name: &str, config: &[(&str, &str)]) -> Reply {
        self.call("PUT", &format!("/connectors/{name}/config"), Some(settings(config).to_string())).await
    }

    /// Sends `pause`, `resume` or `stop` to a connector.
    pub async fn change_state(&self, name: &str, verb: &str) {
        let reply = self.write("PUT", &format!("/connectors/{name}/{verb}"), None).await;
        assert!(matches!(reply.status, 202 | 204), "{verb} {name}: {} {}", reply.status, reply.body.json());
    }

    pub async fn restart_task(&self, name: &str, task: u32) -> Reply {
        self.call("POST", &format!("/connectors/{name}/tasks/{task}/restart"), None).await
    }

    pub async fn delete(&self, name: &str) {
        let reply = self.write("DELETE", &format!("/connectors/{name}"), None).await;
        assert_eq!(reply.status, 204, "{}", reply.body.json());
    }

    /// Returns the status object of a task, or of the connector if `task` is `None`. Returns null if there is no
    /// status.
    pub async fn state(&self, name: &str, task: Option<u32>) -> Value {
        let reply = self.get(&format!("/connectors/{name}/status")).await;
        let status = reply.body.json();
        match task {
            None => status["connector"].clone(),
            Some(task) => {
                let tasks = status["tasks"].as_array().cloned().unwrap_or_default();
                tasks.into_iter().find(|task_status| task_status["id"] == task).unwrap_or_default()
            }
        }
    }

    /// Waits until a connector or task is in a state, and returns its status object.
    pub async fn wait_for_state(&self, name: &str, task: Option<u32>, state: &str) -> Value {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let status = self.state(name, task).await;
            if status["state"] == state {
                return status;
            }
            assert!(Instant::now() < deadline, "{name} {task:?} never reached state {state}: {status}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until a connector and its first `tasks` tasks are running.
    pub async fn wait_until_running(&self, name: &str, tasks: u32) {
        self.wait_for_state(name, None, "RUNNING").await;
        for task in 0..tasks {
            self.wait_for_state(name, Some(task), "RUNNING").await;
        }
    }

    /// Polls until the condition holds, and panics on timeout.
    pub async fn until(&self, what: &str, condition: impl AsyncFn() -> bool) {
        until(what, condition).await;
    }

    pub fn is_running(&self) -> bool {
        self.node.as_ref().is_some_and(Node::is_running)
    }

    /// Requests a graceful shutdown without waiting for it.
    pub fn request_shutdown(&self) {
        self.node.as_ref().expect("the node is only taken by stop and drop").shut_down();
    }

    /// Shuts the worker down gracefully and returns how long that took.
    pub async fn stop(self) -> Duration {
        let (time, result) = self.try_stop().await;
        result.unwrap_or_else(|error| panic!("{error}"));
        time
    }

    /// Shuts the worker down, and returns the duration and the result of the shutdown.
    pub async fn try_stop(mut self) -> (Duration, Result<(), String>) {
        let started_at = Instant::now();
        let node = self.node.take().expect("the node is only taken here and by drop");
        let result = tokio::task::spawn_blocking(move || shut_down_and_wait(node)).await.unwrap();
        (started_at.elapsed(), result)
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        if let Some(node) = self.node.take()
            && let Err(error) = shut_down_and_wait(node)
            && !thread::panicking()
        {
            panic!("{error}");
        }
    }
}

/// Shuts the node down and waits for it on a separate thread, because a runtime cannot be dropped in an async context.
fn shut_down_and_wait(node: Node) -> Result<(), String> {
    let (sender, receiver) = mpsc::channel();
    node.shut_down();
    thread::spawn(move || sender.send(node.wait().map_err(|error| format!("{error:#}"))));
    receiver.recv_timeout(SHUTDOWN_TIMEOUT).unwrap_or_else(|_| Err("the worker did not shut down in time".into()))
}

/// Returns a topic's partitions, or `None` if it does not exist. Retries, because a broker may have just stopped.
async fn find_partitions(backend: &dyn Backend, topic: &str) -> Option<Vec<TopicPartition>> {
    let mut count = None;
    let try_describe = async || match backend.admin().describe_topic(topic).await {
        Err(error) if error.is_retriable() => false,
        result => {
            count = result.unwrap().map(|description| description.partitions);
            true
        }
    };
    assert!(holds_within(WAIT_TIMEOUT, try_describe).await, "cannot describe topic {topic}");

    count.map(|count: i32| (0..count).map(|number| TopicPartition::new(topic, number)).collect())
}

/// Returns the current end offsets of the partitions. Retries, because a newly created topic may not have a leader yet.
pub async fn fetch_end_offsets(reader: &dyn connect_backend::RecordReader, partitions: &[TopicPartition]) -> Vec<i64> {
    let mut ends = Vec::new();
    let try_fetch = async || match reader.end_offsets(partitions, WAIT_TIMEOUT).await {
        Err(error) if error.is_retriable() => false,
        result => {
            ends = result.unwrap();
            true
        }
    };
    assert!(holds_within(WAIT_TIMEOUT, try_fetch).await, "cannot fetch the end offsets of {partitions:?}");
    ends
}

/// Polls until the condition holds, and panics on timeout.
pub async fn until(what: &str, condition: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !condition().await {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Sleeps. Use it only when the elapsed time itself matters, such as a window in which records are counted or something
/// must not happen.
pub async fn let_time_pass(time: Duration) {
    tokio::time::sleep(time).await;
}

/// Converts settings to a JSON object.
pub fn settings(config: &[(&str, &str)]) -> Value {
    config
        .iter()
        .map(|(name, value)| ((*name).to_owned(), Value::from(*value)))
        .collect::<serde_json::Map<_, _>>()
        .into()
}

/// Returns the lines of a file, or an empty list if the file does not exist.
pub fn lines(path: &Path) -> Vec<String> {
    std::fs::read_to_string(path).unwrap_or_default().lines().map(str::to_owned).collect()
}
