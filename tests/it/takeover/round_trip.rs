//! Tests that Java, connect-node, Java and connect-node can run in turn on the same topics and properties file, while
//! input lines keep arriving.
//!
//! Labels such as A1 or B1 refer to the list of checks in the parent module.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use connect_backend::{Backend, Isolation, NewTopic, ProducerRecord};
use serde_json::{Value, json};

use super::topics::{InternalTopics, TopicRecord, appended, is_worker_record};
use super::view::{RestView, await_states, delete, restart, set_target_state};
use super::{TIMEOUT, phase};
use crate::support::java_worker::{SwitchableWorker, WorkerKind};
use crate::support::process::holds_within;
use crate::support::{broker, unique};

const FILE_SOURCE: &str = "org.apache.kafka.connect.file.FileStreamSourceConnector";
const FILE_SINK: &str = "org.apache.kafka.connect.file.FileStreamSinkConnector";
/// The sink's name, which is also part of its consumer group's name. It must be unique because tests share a broker,
/// which rejects our commits while another test's Java sink is a member of the group.
const SINK: &str = "sink-in-turns";
/// Number of lines appended at each step.
pub const LINES_PER_STEP: usize = 200;

/// Transfers lines from a file through a topic to another file.
pub struct LineTransfer {
    backend: Arc<dyn Backend>,
    pub topic: String,
    input: PathBuf,
    output: PathBuf,
    written: usize,
}

impl LineTransfer {
    pub fn append(&mut self, count: usize) {
        let text: String = (self.written..self.written + count).map(|number| format!("line {number:06}\n")).collect();
        File::options().create(true).append(true).open(&self.input).unwrap().write_all(text.as_bytes()).unwrap();
        self.written += count;
    }

    fn received(&self) -> Vec<String> {
        fs::read_to_string(&self.output).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    /// Waits until the sink has written every line. Fails with the worker's warnings if a line is duplicated.
    pub async fn wait_for_delivery(&self, cluster: &SwitchableWorker) {
        holds_within(TIMEOUT, async || self.received().len() >= self.written).await;
        let mut counts = BTreeMap::<String, usize>::new();
        self.received().into_iter().for_each(|line| *counts.entry(line).or_default() += 1);
        let duplicates: Vec<_> = counts.iter().filter(|(_, count)| **count > 1).map(|(line, _)| line).collect();
        let log = cluster.worker.log();
        let warnings: Vec<_> = log.lines().filter(|line| line.contains(" WARN ")).collect();
        assert!(duplicates.is_empty(), "A7, B4: duplicate lines: {duplicates:?}\n{warnings:#?}");
        assert_eq!(counts.len(), self.written, "A6, A7, B4: lines that arrived\n{}", cluster.worker.log_tail());
    }

    /// A6, A7, B4: every line appears exactly once in the topic and in the file.
    pub async fn check(&self, topics: &InternalTopics) {
        let expected: Vec<_> = (0..self.written).map(|number| format!("line {number:06}")).collect();
        let rows = topics.read(&self.topic, Isolation::ReadCommitted).await;
        // Schemas are disabled in the worker's JSON converter, so there is no envelope.
        let text = |row: &TopicRecord| row.json().as_str().unwrap_or_default().to_owned();
        let mut in_topic: Vec<_> = rows.iter().map(text).collect();
        let mut in_file = self.received();
        in_topic.sort();
        in_file.sort();
        assert_eq!(in_topic, expected, "A6, B4: in the topic");
        assert_eq!(in_file, expected, "A7, B4: in the file");
    }
}

/// The cluster for one round trip.
pub struct Migration {
    pub cluster: SwitchableWorker,
    pub topics: InternalTopics,
    pub lines: LineTransfer,
}

impl Migration {
    pub async fn new(settings: &[(&str, &str)]) -> Migration {
        let bootstrap = broker().await.bootstrap();
        let json = "org.apache.kafka.connect.json.JsonConverter";
        let defaults = [
            ("key.converter", json),
            ("value.converter", json),
            ("key.converter.schemas.enable", "false"),
            ("value.converter.schemas.enable", "false"),
            ("offset.storage.partitions", "25"),
        ];
        let cluster = SwitchableWorker::new(bootstrap, &[&defaults, settings].concat());
        let topics = InternalTopics::of(&cluster.worker);
        let topic = unique("lines");
        let new_topic =
            NewTopic { name: topic.clone(), partitions: 2, replication_factor: 1, config: Default::default() };
        topics.backend.admin().create_topic(&new_topic).await.unwrap();
        let file = |name: &str| cluster.worker.directory().join(name);
        let backend = topics.backend.clone();
        let lines = LineTransfer { backend, topic, input: file("input"), output: file("output"), written: 0 };
        Migration { cluster, topics, lines }
    }

    pub fn source(&self, file: &str) -> Vec<(&'static str, String)> {
        let file = self.cluster.worker.directory().join(file).display().to_string();
        let (class, topic) = (FILE_SOURCE.to_owned(), self.lines.topic.clone());
        vec![("connector.class", class), ("tasks.max", "1".to_owned()), ("file", file), ("topic", topic)]
    }

    pub fn sink(&self, file: &str, topic: &str, tasks: u32) -> Vec<(&'static str, String)> {
        let file = self.cluster.worker.directory().join(file).display().to_string();
        let (class, topic) = (FILE_SINK.to_owned(), topic.to_owned());
        vec![("connector.class", class), ("tasks.max", tasks.to_string()), ("file", file), ("topics", topic)]
    }

    pub async fn put(&self, name: &str, config: &[(&'static str, String)]) {
        let config: Vec<_> = config.iter().map(|(name, value)| (*name, value.as_str())).collect();
        self.cluster.worker.put_config(name, &config).await;
    }

    async fn await_all_states(&self, expected: &[(&str, &[&str])]) {
        for (name, states) in expected {
            await_states(&self.cluster.worker, name, states).await;
        }
    }

    /// A4: reads the source offsets directly from the offset topic.
    async fn source_offsets(&self, view: &RestView) -> BTreeMap<String, Vec<Value>> {
        let mut offsets = BTreeMap::new();
        for name in view.names() {
            offsets.insert(name.to_owned(), self.topics.source_offsets(name).await);
        }
        offsets
    }

    /// Stops the worker, appending lines just before and after.
    pub async fn stop(&mut self, kind: WorkerKind) {
        self.lines.append(LINES_PER_STEP);
        self.cluster.stop(kind).await;
        self.lines.append(LINES_PER_STEP);
    }
}

/// The state of the internal topics after one worker has stopped and before the next starts.
struct ClusterSnapshot {
    view: RestView,
    config: Vec<TopicRecord>,
    offset_keys: BTreeMap<String, usize>,
}

impl ClusterSnapshot {
    async fn capture(migration: &Migration, view: RestView) -> ClusterSnapshot {
        migration.topics.check_partitions().await;
        ClusterSnapshot {
            view,
            config: migration.topics.config().await,
            offset_keys: migration.topics.offset_keys().await,
        }
    }
}

/// Connector names, each with the state of the connector followed by the states of its tasks.
const CREATED_BY_JAVA: &[(&str, &[&str])] = &[
    ("source", &["RUNNING", "RUNNING"]),
    (SINK, &["RUNNING", "RUNNING"]),
    ("wide", &["RUNNING", "RUNNING", "RUNNING"]),
    ("paused", &["PAUSED", "PAUSED"]),
    ("stopped", &["STOPPED"]),
];
const CREATED_BY_CONNECT_NODE: &[(&str, &[&str])] = &[
    ("mine", &["RUNNING", "RUNNING"]),
    ("mine-paused", &["PAUSED", "PAUSED"]),
    ("mine-stopped", &["STOPPED"]),
    ("mine-wide", &["RUNNING", "RUNNING", "RUNNING", "RUNNING"]),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn cluster_alternates_between_java_and_connect_node() {
    let mut migration = Migration::new(&[]).await;
    let after_java = start_with_java(&mut migration).await;
    let after_connect_node = connect_node_takes_over(&mut migration, after_java).await;
    simulate_crash_and_hand_back(&migration).await;
    let after_rollback = java_takes_over_again(&mut migration, after_connect_node).await;
    connect_node_takes_over_again(&mut migration, after_rollback).await;
    drop(migration.lines.backend);
}

/// Creates connectors in every state, and makes requests that must not be replayed later.
async fn start_with_java(migration: &mut Migration) -> ClusterSnapshot {
    let _phase = phase("Java creates connectors");
    migration.cluster.start(WorkerKind::Java).await;
    let worker = &migration.cluster.worker;
    migration.lines.append(LINES_PER_STEP);
    migration.put("source", &migration.source("input")).await;
    migration.put(SINK, &migration.sink("output", &migration.lines.topic, 1)).await;
    let idle_topic = format!("{}-quiet", migration.lines.topic);
    migration.put("wide", &migration.sink("wide", &idle_topic, 3)).await;
    for name in ["paused", "stopped", "gone"] {
        migration.put(name, &migration.source(&format!("none-{name}"))).await;
        await_states(worker, name, &["RUNNING", "RUNNING"]).await;
    }
    migration.await_all_states(&CREATED_BY_JAVA[..2]).await;
    await_states(worker, "wide", &["RUNNING"; 4]).await;
    migration.put("wide", &migration.sink("wide", &idle_topic, 2)).await;
    set_target_state(worker, "paused", "pause").await;
    set_target_state(worker, "stopped", "stop").await;
    delete(worker, "gone").await;
    restart(worker, "source").await;
    let level = json!({"level": "TRACE"});
    let response = worker.call("PUT", "/admin/loggers/connect_node?scope=cluster", Some(&level)).await.unwrap();
    assert_eq!(response.status, 204, "{:?}", response.body);
    migration.await_all_states(CREATED_BY_JAVA).await;
    migration.lines.wait_for_delivery(&migration.cluster).await;
    let view = RestView::fetch(worker).await;
    assert_eq!(view.names(), ["paused", SINK, "source", "stopped", "wide"]);
    migration.stop(WorkerKind::Java).await;
    ClusterSnapshot::capture(migration, view).await
}

/// Replaces the Java worker with connect-node and runs checks A1 to A12.
async fn connect_node_takes_over(migration: &mut Migration, before: ClusterSnapshot) -> ClusterSnapshot {
    let _phase = phase("connect-node takes over");
    let java_offsets = migration.source_offsets(&before.view).await;
    // A10: a status for a connector that does not exist.
    let stale_status = r#"{"state":"RUNNING","trace":null,"worker_id":"elsewhere:1","generation":9}"#;
    let status_topic = migration.cluster.worker.setting("status.storage.topic");
    migration
        .topics
        .write(&[ProducerRecord::keyed(status_topic, "status-task-gone-7", Some(stale_status.into()))])
        .await;
    let statuses_before = migration.topics.statuses().await;

    migration.cluster.start(WorkerKind::ConnectNode).await;
    let view = RestView::fetch(&migration.cluster.worker).await;
    assert_eq!(view, before.view, "connectors differ (A1, A2)");
    migration.await_all_states(CREATED_BY_JAVA).await;
    let gone = migration.cluster.worker.get("/connectors/gone/status").await;
    assert_eq!(gone.status, 404, "a deleted connector exists (A11)");
    migration.lines.wait_for_delivery(&migration.cluster).await;
    migration.lines.append(LINES_PER_STEP);
    migration.lines.wait_for_delivery(&migration.cluster).await;
    migration.lines.check(&migration.topics).await;
    check_start_wrote_no_config(migration, &before.config).await;
    check_old_requests_not_replayed(migration, &statuses_before).await;
    let source: &Value = &java_offsets["source"][0];
    assert!(
        source["offset"]["position"].as_i64().unwrap() > 0,
        "A4: Java should have committed a position: {java_offsets:?}"
    );

    create_connectors_with_connect_node(migration).await;
    let view = RestView::fetch(&migration.cluster.worker).await;
    migration.stop(WorkerKind::ConnectNode).await;
    let now = ClusterSnapshot::capture(migration, view).await;
    assert_eq!(now.offset_keys["source"], before.offset_keys["source"], "offset key count changed (A8)");
    let worker_records: Vec<_> = latest_by_key(&now.config).into_values().filter(is_worker_record).collect();
    assert!(
        !worker_records.is_empty() && worker_records.iter().all(|row| row.value.is_none()),
        "a clean stop should tombstone all worker records: {worker_records:?}"
    );
    now
}

/// Checks that starting connect-node wrote only worker records to the config topic (check A5).
async fn check_start_wrote_no_config(migration: &Migration, before: &[TopicRecord]) {
    let config = migration.topics.config().await;
    let added: Vec<_> = appended(before, &config).iter().filter(|row| !is_worker_record(row)).collect();
    assert!(added.is_empty(), "unexpected config records (A5): {added:?}");
}

/// Checks that connect-node does not replay requests from the Java worker's time (checks A10 and A12).
async fn check_old_requests_not_replayed(migration: &Migration, before: &[TopicRecord]) {
    let is_tombstoned = async || {
        let statuses = migration.topics.statuses().await;
        latest_by_key(&statuses).values().any(|row| row.key() == "status-task-gone-7" && row.value.is_none())
    };
    assert!(holds_within(TIMEOUT, is_tombstoned).await, "A10: a status without a connector should be tombstoned");
    let statuses = migration.topics.statuses().await;
    let new = statuses.iter().filter(|row| !before.contains(row));
    let restarting: Vec<_> = new.filter(|row| row.json()["state"] == "RESTARTING").collect();
    assert!(restarting.is_empty(), "A12: an old restart request was replayed: {restarting:?}");
    let log = migration.cluster.log();
    assert!(!log.contains("TRACE"), "A12: an old log level request was replayed");
}

/// Creates connectors in every state, and makes changes, for Java to read later.
async fn create_connectors_with_connect_node(migration: &Migration) {
    let worker = &migration.cluster.worker;
    let idle_topic = format!("{}-quiet", migration.lines.topic);
    for name in ["mine", "mine-paused", "mine-stopped", "mine-gone"] {
        migration.put(name, &migration.source(&format!("none-{name}"))).await;
        await_states(worker, name, &["RUNNING", "RUNNING"]).await;
    }
    migration.put("mine-wide", &migration.sink("mine-wide", &idle_topic, 3)).await;
    set_target_state(worker, "mine-paused", "pause").await;
    set_target_state(worker, "mine-stopped", "stop").await;
    delete(worker, "mine-gone").await;
    // An unchanged configuration causes no new task or commit records, so the connector record ends up last.
    migration.put("source", &migration.source("input")).await;
    let mut changed = migration.sink("output", &migration.lines.topic, 1);
    changed.push(("errors.log.enable", "true".to_owned()));
    migration.put(SINK, &changed).await;
    migration.put("wide", &migration.sink("wide", &idle_topic, 2)).await;
    migration.await_all_states(CREATED_BY_JAVA).await;
    migration.await_all_states(CREATED_BY_CONNECT_NODE).await;
}

/// Returns the last record for each key.
fn latest_by_key(rows: &[TopicRecord]) -> BTreeMap<String, TopicRecord> {
    rows.iter().map(|row| (row.key(), row.clone())).collect()
}

/// Simulates a worker that was killed unnoticed in the middle of a write, and hands the topics back.
async fn simulate_crash_and_hand_back(migration: &Migration) {
    let _phase = phase("hand back");
    let before = migration.topics.config().await;
    let clean = migration.cluster.hand_back().await;
    let stdout = String::from_utf8_lossy(&clean.stdout).into_owned();
    assert!(clean.status.success(), "{stdout}{}", String::from_utf8_lossy(&clean.stderr));
    assert!(stdout.contains("no worker records remain"), "{stdout}");
    assert_eq!(migration.topics.config().await, before, "hand-back should write nothing after a clean stop");

    let topic = migration.topics.config_topic();
    let record =
        |key: &'static str, value: Option<&'static str>| ProducerRecord::keyed(topic, key, value.map(Into::into));
    let joined = concat!(
        r#"{"v":1,"state":"joined","nonce":"0000000000000001","rest_url":"http://127.0.0.1:1/","#,
        r#""gossip_address":"","settled":false,"node_version":"0"}"#
    );
    migration.topics.write(&[record("worker-127.0.0.1:1", Some(joined))]).await;
    let stopped = Some(r#"{"state":"PAUSED","state.v2":"STOPPED"}"#);
    let aborted = [
        record("commit-paused", Some(r#"{"tasks":0}"#)),
        record("target-state-paused", stopped),
        record("connector-mine-paused", None),
        record("target-state-mine-paused", None),
        record("connector-source", Some(r#"{"properties":{"connector.class":"none","name":"source"}}"#)),
        record("connector-aborted", Some(r#"{"properties":{"connector.class":"none","name":"aborted"}}"#)),
    ];
    let group = migration.cluster.worker.setting("group.id");
    migration.topics.write_aborted(&format!("connect-cluster-{group}"), &aborted).await;
    let output = migration.cluster.hand_back().await;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    println!("{stdout}");
    assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
    for part in
        ["worker 127.0.0.1:1 had not left", "connector-mine-paused", "commit-paused", "Java workers can be started"]
    {
        assert!(stdout.contains(part), "{part}: {stdout}");
    }
}

/// Replaces connect-node with the Java worker and runs checks B1 to B5.
async fn java_takes_over_again(migration: &mut Migration, before: ClusterSnapshot) -> ClusterSnapshot {
    let _phase = phase("Java takes over again");
    let config = migration.topics.config().await;
    let raw = migration.topics.config_raw().await;
    let worker_records = raw.iter().filter(|row| is_worker_record(row)).count();
    migration.cluster.start(WorkerKind::Java).await;
    assert_eq!(RestView::fetch(&migration.cluster.worker).await, before.view, "connectors differ (B2: A1, A2)");
    migration.await_all_states(CREATED_BY_JAVA).await;
    migration.await_all_states(CREATED_BY_CONNECT_NODE).await;
    migration.lines.wait_for_delivery(&migration.cluster).await;
    migration.lines.append(LINES_PER_STEP);
    migration.lines.wait_for_delivery(&migration.cluster).await;
    migration.lines.check(&migration.topics).await;
    for name in before.view.names() {
        // Skip the sinks, which have no source offsets.
        if name == SINK || name.contains("wide") {
            continue;
        }
        let (mut served, mut stored) = (Vec::new(), Vec::new());
        // The source may still be committing. The offsets match once it has finished.
        let same = holds_within(TIMEOUT, async || {
            let response = migration.cluster.worker.get(&super::view::path(name, "offsets")).await;
            served = response.body.json()["offsets"].as_array().cloned().unwrap_or_default();
            stored = migration.topics.source_offsets(name).await;
            served.sort_by_key(Value::to_string);
            stored.sort_by_key(Value::to_string);
            served == stored
        });
        assert!(same.await, "offsets of {name} differ (B2: A4)");
    }
    let warnings = migration.cluster.storage_warnings();
    let unexpected: Vec<_> = warnings.iter().filter(|line| !line.contains("worker-")).collect();
    assert!(unexpected.is_empty(), "unexpected Java warnings (B1): {unexpected:#?}");
    assert_eq!(warnings.len(), worker_records, "B1: one line for each worker record\n{warnings:#?}");
    println!("B1: {worker_records} lines about worker-* records, no other");
    let now = migration.topics.config().await;
    let added: Vec<_> = appended(&config, &now).iter().filter(|row| row.key() != "session-key").collect();
    assert!(added.is_empty(), "unexpected config records (B3): {added:?}");
    check_mixed_cluster_is_rejected(migration).await;
    manage_connectors_with_java(migration).await;
    let view = RestView::fetch(&migration.cluster.worker).await;
    migration.stop(WorkerKind::Java).await;
    let now = ClusterSnapshot::capture(migration, view).await;
    assert_eq!(now.offset_keys, before.offset_keys, "offset key count changed (B4: A8)");
    now
}

/// While Java workers are alive, both handing back and joining the cluster are rejected.
async fn check_mixed_cluster_is_rejected(migration: &Migration) {
    let group = migration.cluster.worker.setting("group.id");
    let rejected = migration.cluster.hand_back().await;
    let error = String::from_utf8_lossy(&rejected.stderr).into_owned();
    assert!(!rejected.status.success() && error.contains(&format!("group {group} has 1 Java worker")), "{error}");
    let before = migration.topics.config_raw().await;
    let mut peer = super::peer_worker(&migration.cluster.worker);
    peer.start();
    let status = peer.wait_for_exit(TIMEOUT).await;
    let reason = "Java workers with the same group.id are still running";
    assert!(!status.success() && peer.log().contains(reason), "{status}\n{}", peer.log_tail());
    assert_eq!(migration.topics.config_raw().await, before, "a rejected worker should write nothing");
}

/// Checks that the Java worker can manage the connectors after taking over (check B5).
async fn manage_connectors_with_java(migration: &Migration) {
    let worker = &migration.cluster.worker;
    set_target_state(worker, "mine", "pause").await;
    await_states(worker, "mine", &["PAUSED", "PAUSED"]).await;
    set_target_state(worker, "mine", "resume").await;
    await_states(worker, "mine", &["RUNNING", "RUNNING"]).await;
    restart(worker, "mine").await;
    set_target_state(worker, "mine", "stop").await;
    await_states(worker, "mine", &["STOPPED"]).await;
    set_target_state(worker, "mine", "resume").await;
    await_states(worker, "mine", &["RUNNING", "RUNNING"]).await;
    delete(worker, "mine-stopped").await;
    delete(worker, "mine-wide").await;
    migration.put("wide", &migration.sink("wide", &format!("{}-quiet", migration.lines.topic), 1)).await;
    await_states(worker, "wide", &["RUNNING", "RUNNING"]).await;
}

/// Starts connect-node a second time and runs check B6.
async fn connect_node_takes_over_again(migration: &mut Migration, before: ClusterSnapshot) {
    let _phase = phase("connect-node again");
    migration.cluster.start(WorkerKind::ConnectNode).await;
    assert_eq!(RestView::fetch(&migration.cluster.worker).await, before.view, "connectors differ (B6: A1, A2)");
    for (name, states) in [
        ("source", &["RUNNING", "RUNNING"]),
        (SINK, &["RUNNING", "RUNNING"]),
        ("wide", &["RUNNING", "RUNNING"]),
        ("paused", &["PAUSED", "PAUSED"]),
        ("mine", &["RUNNING", "RUNNING"]),
        ("mine-paused", &["PAUSED", "PAUSED"]),
    ] {
        await_states(&migration.cluster.worker, name, states).await;
    }
    await_states(&migration.cluster.worker, "stopped", &["STOPPED"]).await;
    assert_eq!(
        before.view.names(),
        ["mine", "mine-paused", "paused", SINK, "source", "stopped", "wide"],
        "wrong connector list (B6: A11)"
    );
    migration.lines.wait_for_delivery(&migration.cluster).await;
    migration.lines.append(LINES_PER_STEP);
    migration.lines.wait_for_delivery(&migration.cluster).await;
    migration.lines.check(&migration.topics).await;
    check_start_wrote_no_config(migration, &before.config).await;
    migration.cluster.stop(WorkerKind::ConnectNode).await;
    migration.lines.check(&migration.topics).await;
    let now = ClusterSnapshot::capture(migration, before.view.clone()).await;
    assert_eq!(now.offset_keys, before.offset_keys, "offset key count changed (B6: A8)");
}
