//! Tests for how broker rejections appear to users: the affected task fails with the topic or group and the cause, and
//! other tasks keep running. These tests also generate a table in docs/internals/supervision.md.
//!
//! The handling of each broker error code is tested against a mock cluster in
//! `crates/backend/src/kafka/broker_error_tests.rs`. These tests cover the conditions that cause the errors on a real
//! broker.
//!
//! A full disk is not covered, because only root can create the small file system that it needs. A broker with a full
//! disk either returns `KAFKA_STORAGE_ERROR`, which the mock tests cover, or exits, which `kills/broker.rs` covers. The
//! embedded backend has its own full-disk tests in `crates/backend/src/embedded/tests`.

mod size_limits;

use std::collections::{BTreeMap, HashSet};
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use connect_backend::{ClientSettings, NewTopic, TopicAdmin, open};
use serde_json::Value;

use crate::acl;
use crate::support::broker::{Broker, run_kafka_tool};
use crate::support::docs::assert_generated;
use crate::support::process::{Worker, holds_within, sleep_for};
use crate::support::unique;

/// A broker rejection that fails a task.
struct Rejection {
    description: &'static str,
    /// The text that the trace contains, in addition to the topic or group name.
    cause: &'static str,
}

const TOPIC_ACL: Rejection = Rejection {
    description: "A source lacks write permission, or a sink lacks read permission, on its topic",
    cause: "Topic authorization failed",
};
const NO_ACL: Rejection =
    Rejection { description: "A source has no write permission on any topic", cause: "authorization failed" };
const CREATE_ACL: Rejection = Rejection {
    description: "A source that uses `topic.creation.*` lacks permission to create its topic",
    cause: "cannot create a topic",
};
const GROUP_ACL: Rejection = Rejection {
    description: "A sink lacks permission on its consumer group, `connect-<name>`",
    cause: "Group authorization failed",
};
const TOO_LARGE: Rejection =
    Rejection { description: "A record exceeds the topic's `max.message.bytes`", cause: "Message size too large" };

#[test]
fn documentation_matches_rejection_table() {
    let row = |rejection: &Rejection| format!("| {} | `{}` |\n", rejection.description, rejection.cause);
    let rows = [TOPIC_ACL, NO_ACL, CREATE_ACL, GROUP_ACL, TOO_LARGE].iter().map(row).collect::<String>();
    let table = format!("| Cause | Text in the trace |\n| --- | --- |\n{rows}");
    assert_generated("docs/internals/supervision.md", "rejections", &table);
}

/// A worker that runs file sources and file sinks. Each file is named after its connector.
struct FileWorker(Worker);

impl FileWorker {
    async fn start(bootstrap: &str, settings: &[(&str, &str)]) -> FileWorker {
        let mut worker = Worker::new(bootstrap, &[&[("offset.flush.interval.ms", "500")], settings].concat());
        worker.start();
        worker.ready().await;
        FileWorker(worker)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.directory().join(name)
    }

    fn append(&self, name: &str, lines: &str) {
        File::options().create(true).append(true).open(self.path(name)).unwrap().write_all(lines.as_bytes()).unwrap();
    }

    async fn source(&self, name: &str, topic: &str, lines: &str, settings: &[(&str, &str)]) {
        self.append(name, lines);
        let file = self.path(name).display().to_string();
        let source = [("connector.class", "FileStreamSource"), ("file", &*file), ("topic", topic)];
        self.0.put_config(name, &[&source, settings].concat()).await;
    }

    async fn sink(&self, name: &str, topics: &str) {
        let file = self.path(name).display().to_string();
        self.0.put_config(name, &[("connector.class", "FileStreamSink"), ("file", &file), ("topics", topics)]).await;
    }

    /// Waits until a sink has written each of these lines.
    async fn wait_for_lines(&self, name: &str, lines: &str) {
        let copied = async || {
            let text = fs::read_to_string(self.path(name)).unwrap_or_default();
            let copied: HashSet<_> = text.lines().collect();
            lines.lines().all(|line| copied.contains(line))
        };
        self.0.eventually(&format!("{name} has written all lines"), copied).await;
    }

    async fn task(&self, name: &str) -> Value {
        self.0.get(&format!("/connectors/{name}/status")).await.body.json()["tasks"][0].clone()
    }

    /// Waits until a connector's task has failed, and asserts that its trace contains the cause and the resource name.
    async fn assert_task_fails(&self, name: &str, rejection: &Rejection, resource: &str) {
        let failed = async || self.task(name).await["state"] == "FAILED";
        self.0.eventually(&format!("the task of {name} fails: {}", rejection.description), failed).await;
        let task = self.task(name).await;
        let trace = task["trace"].as_str().unwrap_or_default();
        assert!(trace.contains(rejection.cause) && trace.contains(resource), "{name}, {resource}: {trace}");
    }
}

fn admin(broker: &Broker) -> std::sync::Arc<dyn TopicAdmin> {
    open(broker.bootstrap(), &ClientSettings::new()).unwrap().admin()
}

/// Creates a topic with a unique name.
async fn topic(broker: &Broker, name: &str, partitions: i32, config: &[(&str, &str)]) -> String {
    let name = unique(name);
    let config: BTreeMap<_, _> = config.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let topic = NewTopic { name: name.clone(), partitions, replication_factor: 1, config };
    admin(broker).create_topic(&topic).await.unwrap();
    name
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn missing_acl_fails_only_affected_tasks() {
    let broker = acl::broker().await;
    // ACLs deny every operation on the `hidden` topic and group, including Describe. On the `closed` topic and group,
    // they deny only reading and writing.
    let hidden = topic(broker, "hidden", 1, &[]).await;
    let closed = topic(broker, "closed", 1, &[]).await;
    let healthy = topic(broker, "healthy", 1, &[]).await;
    let (user, [hidden_group_sink, closed_group_sink]) = ("carol", ["hidden", "closed"].map(unique));
    let (hidden_group_id, closed_group_id) =
        (format!("connect-{hidden_group_sink}"), format!("connect-{closed_group_sink}"));
    let everything = ["--operation", "All", "--topic", "*", "--group", "*", "--transactional-id", "*", "--cluster"];
    let all = ["--operation", "All", "--topic", &hidden, "--group", &hidden_group_id];
    let read = ["--operation", "Read", "--topic", &closed, "--group", &closed_group_id];
    let write = ["--operation", "Write", "--topic", &closed];
    tokio::join!(
        acl::change(broker, "--add", "allow", user, &everything),
        acl::change(broker, "--add", "deny", user, &all),
        acl::change(broker, "--add", "deny", user, &read),
        acl::change(broker, "--add", "deny", user, &write),
    );
    let (login, nobody) = (acl::login(user), acl::login("nobody"));
    let settings =
        [("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", &*login)];
    let files = FileWorker::start(&broker.listener("SASLPLAIN"), &settings).await;
    files.source("source", &healthy, "first\n", &[]).await;
    files.sink("sink", &healthy).await;
    files.wait_for_lines("sink", "first\n").await;

    files.source("writes-hidden", &hidden, "a line\n", &[]).await;
    files.source("writes-closed", &closed, "a line\n", &[]).await;
    files.source("writes-nothing", &healthy, "a line\n", &[("producer.override.sasl.jaas.config", &nobody)]).await;
    files.sink("reads-hidden", &format!("{healthy},{hidden}")).await;
    files.sink("reads-closed", &closed).await;
    files.sink(&hidden_group_sink, &healthy).await;
    files.sink(&closed_group_sink, &healthy).await;
    files.assert_task_fails("writes-hidden", &TOPIC_ACL, &hidden).await;
    files.assert_task_fails("writes-closed", &TOPIC_ACL, &closed).await;
    files.assert_task_fails("writes-nothing", &NO_ACL, &healthy).await;
    files.assert_task_fails("reads-hidden", &TOPIC_ACL, &hidden).await;
    files.assert_task_fails("reads-closed", &TOPIC_ACL, &closed).await;
    files.assert_task_fails(&hidden_group_sink, &GROUP_ACL, &hidden_group_id).await;
    files.assert_task_fails(&closed_group_sink, &GROUP_ACL, &closed_group_id).await;
    files.append("source", "second\n");
    files.wait_for_lines("sink", "second\n").await;

    // Once the ACL is fixed, restarting the task is enough.
    let both = ["--operation", "Read", "--operation", "Write", "--topic", &closed, "--force"];
    acl::change(broker, "--remove", "deny", user, &both).await;
    for name in ["writes-closed", "reads-closed"] {
        let restarted = files.0.call("POST", &format!("/connectors/{name}/tasks/0/restart"), None).await.unwrap();
        assert_eq!(restarted.status, 204, "{restarted:?}");
    }
    files.wait_for_lines("reads-closed", "a line\n").await;
}

/// Like the Java worker, the task does not fall back to automatic topic creation, which would use different settings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn source_without_create_permission_uses_existing_topic() {
    let broker = acl::broker().await;
    let (name, user) = (unique("missing"), "nobody");
    acl::change(broker, "--add", "allow", user, &["--operation", "Describe", "--topic", &name]).await;
    let (brokers, login) = (broker.listener("SASLPLAIN"), acl::login(user));
    let settings = [
        ("topic.creation.default.partitions", "2"),
        ("topic.creation.default.replication.factor", "1"),
        ("admin.override.bootstrap.servers", &*brokers),
        ("admin.override.security.protocol", "SASL_PLAINTEXT"),
        ("admin.override.sasl.mechanism", "PLAIN"),
        ("admin.override.sasl.jaas.config", &*login),
    ];
    let files = FileWorker::start(broker.bootstrap(), &[]).await;
    files.source("source", &name, "a line\n", &settings).await;
    files.assert_task_fails("source", &CREATE_ACL, &name).await;
    let topic = NewTopic { name: name.clone(), partitions: 1, replication_factor: 1, config: BTreeMap::new() };
    assert_eq!(admin(broker).describe_topic(&name).await.unwrap(), None);
    admin(broker).create_topic(&topic).await.unwrap();
    let restarted = files.0.call("POST", "/connectors/source/tasks/0/restart", None).await.unwrap();
    assert_eq!(restarted.status, 204, "{restarted:?}");
    files.sink("sink", &name).await;
    files.wait_for_lines("sink", "a line\n").await;
}

/// Small records must arrive even if a batch of them exceeds the limit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn oversized_record_fails_task_and_small_records_arrive() {
    let broker = acl::broker().await;
    let small = topic(broker, "small", 1, &[("max.message.bytes", "2000")]).await;
    let files = FileWorker::start(broker.bootstrap(), &[]).await;
    let lines: String = (0..1000).map(|number| format!("{number:0100}\n")).collect();
    files.source("small-records", &small, &lines, &[]).await;
    files.sink("copy", &small).await;
    files.wait_for_lines("copy", &lines).await;
    assert_eq!(fs::read_to_string(files.path("copy")).unwrap(), lines);
    let large = format!("{}\n", "x".repeat(5000));
    files.source("large-record", &small, &large, &[]).await;
    files.assert_task_fails("large-record", &TOO_LARGE, &small).await;
    assert_eq!(files.task("small-records").await["state"], "RUNNING");

    files.source("tolerant", &small, &format!("{large}behind it\n"), &[("errors.tolerance", "all")]).await;
    files.wait_for_lines("copy", "behind it\n").await;
    assert_eq!(files.task("tolerant").await["state"], "RUNNING");
}

/// The records of the aborted transaction are resent in smaller batches.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn oversized_transactional_batches_are_resent_exactly_once() {
    let broker = acl::broker().await;
    let small = topic(broker, "small-once", 1, &[("max.message.bytes", "2000")]).await;
    let files = FileWorker::start(broker.bootstrap(), &[("exactly.once.source.support", "enabled")]).await;
    let lines: String = (0..1000).map(|number| format!("{number:0100}\n")).collect();
    files.source("small-records", &small, &lines, &[]).await;
    let file = files.path("copy").display().to_string();
    let sink = [("connector.class", "FileStreamSink"), ("file", &*file), ("topics", &*small)];
    let committed = ("consumer.override.isolation.level", "read_committed");
    files.0.put_config("copy", &[&sink[..], &[committed]].concat()).await;
    files.wait_for_lines("copy", &lines).await;
    assert_eq!(fs::read_to_string(&file).unwrap(), lines);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn source_continues_when_topic_is_recreated_with_fewer_partitions() {
    let broker = acl::broker().await;
    let name = topic(broker, "anew", 3, &[]).await;
    let files = FileWorker::start(broker.bootstrap(), &[]).await;
    files.source("source", &name, "before\n", &[]).await;
    files.sink("old", &name).await;
    files.wait_for_lines("old", "before\n").await;
    let admin = admin(broker);
    admin.delete_topic(&name).await.unwrap();
    let recreated = NewTopic { name: name.clone(), partitions: 1, replication_factor: 1, config: BTreeMap::new() };
    let partitions = async || admin.find_topics(std::slice::from_ref(&name)).await.unwrap()[&name].partitions;
    // A metadata request from a client may auto-create the topic first. It then also has one partition.
    let is_created = async || admin.create_topic(&recreated).await.is_ok() && partitions().await == 1;
    assert!(holds_within(Duration::from_secs(60), is_created).await);
    let lines: Vec<String> = (0..50).map(|number| format!("after {number}\n")).collect();
    for line in &lines {
        // Space the records out, so that the producer picks a new partition each time, including partitions that no
        // longer exist.
        files.append("source", line);
        sleep_for(Duration::from_millis(15)).await;
    }
    files.sink("new", &name).await;
    files.wait_for_lines("new", &lines.concat()).await;
    assert_eq!(files.task("source").await["state"], "RUNNING");
}

/// A throttling broker responds, and then stops reading from the client until the client's average rate is within the
/// quota again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn quota_throttles_source_without_failing_it() {
    /// The quota window. A client may initially send this many seconds' worth of data in a burst.
    const WINDOW_SECONDS: usize = 10;
    const BYTES_PER_SECOND: usize = 300_000;
    const MIN_THROTTLED_DURATION: Duration = Duration::from_secs(3);
    let broker = acl::broker().await;
    let (name, client) = (topic(broker, "quota", 1, &[]).await, unique("slow"));
    let quota = format!("producer_byte_rate={BYTES_PER_SECOND}");
    let arguments = ["--alter", "--add-config", &quota, "--entity-type", "clients", "--entity-name", &client];
    run_kafka_tool(broker.bootstrap(), "org.apache.kafka.tools.ConfigCommand", &arguments).await;
    let files = FileWorker::start(broker.bootstrap(), &[]).await;
    // Send twice the allowed burst, in lines of 100 bytes.
    let count = 2 * WINDOW_SECONDS * BYTES_PER_SECOND / 100;
    let lines: String = (0..count).map(|number| format!("{number:099}\n")).collect();
    let started_at = Instant::now();
    files.source("source", &name, &lines, &[("producer.override.client.id", &client)]).await;
    files.sink("sink", &name).await;
    let length = async || fs::metadata(files.path("sink")).map_or(0, |file| file.len());
    let copied = async || {
        let task = files.task("source").await;
        assert!(task["state"] != "FAILED" && task["stall"].is_null(), "{task}");
        length().await >= lines.len() as u64
    };
    files.0.eventually("all lines are copied", copied).await;
    assert!(started_at.elapsed() > MIN_THROTTLED_DURATION, "the quota did not throttle the source");
    assert!(fs::read_to_string(files.path("sink")).unwrap() == lines, "each line must arrive once and in order");
}
