//! Tests that connect-node serves and runs the connectors in logs recorded from a Java worker (tests/golden). The logs
//! are copied byte for byte into new topics.
//!
//! Labels such as A1 or B1 refer to the list of checks in the parent module.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use connect_backend::{Isolation, NewTopic, ProducerRecord, TopicPartition};
use serde_json::{Value, json};

use super::TIMEOUT;
use super::topics::{InternalTopics, TopicRecord, appended, connector_name, is_worker_record};
use super::view::{ConnectorStatus, RestView, await_states, path};
use crate::support::broker;
use crate::support::java_worker::{SwitchableWorker, WorkerKind};
use crate::support::process::holds_within;

/// Topic labels in the recordings, in the order of the topic settings, with Java's partition counts.
const TOPIC_LABELS: [(&str, i32); 3] = [("config", 1), ("offset", 25), ("status", 5)];

fn golden(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(file)
}

fn rows(file: &str) -> Vec<Value> {
    let text = fs::read_to_string(golden(file)).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Creates a cluster whose topics contain the selected rows of a recording.
async fn cluster_from_recording(file: &str, is_wanted: impl Fn(&Value) -> bool) -> (SwitchableWorker, InternalTopics) {
    let json = "org.apache.kafka.connect.json.JsonConverter";
    let settings = [("key.converter", json), ("value.converter", json)];
    let cluster = SwitchableWorker::new(broker().await.bootstrap(), &settings);
    let topics = InternalTopics::of(&cluster.worker);
    for (name, (_, partitions)) in topics.names().iter().zip(TOPIC_LABELS) {
        let compact = [("cleanup.policy".to_owned(), "compact".to_owned())].into();
        let new_topic = NewTopic { name: name.clone(), partitions, replication_factor: 1, config: compact };
        topics.backend.admin().create_topic(&new_topic).await.unwrap();
    }
    let bytes = |row: &Value, field: &str| row[field].as_str().map(|text| Bytes::from(STANDARD.decode(text).unwrap()));
    let mut records = Vec::new();
    for row in rows(file).iter().filter(|row| is_wanted(row)) {
        let Some(index) = TOPIC_LABELS.iter().position(|(label, _)| row["topic"] == *label) else { continue };
        let name = topics.names()[index].clone();
        let mut record = ProducerRecord::keyed(name, bytes(row, "key_b64").unwrap(), bytes(row, "value_b64"));
        record.partition = row["partition"].as_i64().map(|partition| partition as i32);
        records.push(record);
    }
    topics.write(&records).await;
    fs::create_dir(cluster.worker.directory().join("data")).unwrap();
    (cluster, topics)
}

fn data_file(cluster: &SwitchableWorker, file: &str) -> PathBuf {
    cluster.worker.directory().join("data").join(file)
}

/// Returns the number of records in a topic that earlier tests may have written to.
async fn record_count(topics: &InternalTopics, topic: &str) -> usize {
    topics.read(topic, Isolation::ReadCommitted).await.len()
}

/// Returns the keys appended to the config topic, excluding connect-node's worker records.
async fn appended_config_keys(topics: &InternalTopics, before: &[TopicRecord]) -> BTreeSet<String> {
    let config = topics.config().await;
    appended(before, &config).iter().filter(|row| !is_worker_record(row)).map(TopicRecord::key).collect()
}

/// Returns the offset topic's records without the copies of sink offsets, whose timing is unpredictable.
async fn source_offset_records(topics: &InternalTopics) -> Vec<TopicRecord> {
    let rows = topics.offsets().await.into_iter();
    rows.filter(|row| connector_name(&row.key).as_deref() != Some("snk1")).collect()
}

/// Checks A1 to A12 on the final state of a long Java worker session.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recorded_java_session_resumes() {
    const DATA_TOPIC: &str = "recq-src";
    let (mut cluster, topics) = cluster_from_recording("plain.jsonl", |_| true).await;
    let expected: Value = serde_json::from_str(&fs::read_to_string(golden("expected-plain.json")).unwrap()).unwrap();
    let new_topic =
        NewTopic { name: DATA_TOPIC.into(), partitions: 1, replication_factor: 1, config: Default::default() };
    topics.backend.admin().create_topic(&new_topic).await.unwrap();
    let sent_before = record_count(&topics, DATA_TOPIC).await;
    // Both connectors had caught up: the source was at byte 28, and the sink's group was at the end of the topic.
    fs::write(data_file(&cluster, "src.txt"), "three\nlines\nof 28 bytes all\n").unwrap();
    let at_end = [(TopicPartition::new(DATA_TOPIC, 0), sent_before as i64)];
    topics.backend.committed_offsets().commit("connect-snk1", &at_end).await.unwrap();
    let (config, keys, statuses) = (topics.config().await, topics.offset_keys().await, topics.statuses().await);
    let offsets = source_offset_records(&topics).await;

    cluster.start(WorkerKind::ConnectNode).await;
    let view = RestView::fetch(&cluster.worker).await;
    let mut info = expected["connectors?expand=info"].clone();
    // The connector type is unknown because its class is not installed.
    info["multi-1"]["info"]["type"] = json!("unknown");
    assert_eq!(view.info, info, "connectors differ (A1)");
    for name in ["multi-1", "snk1", "src1"] {
        assert_eq!(view.tasks[name], expected[&format!("connectors/{name}/tasks")], "{name}: tasks differ (A2)");
    }
    for name in ["src1", "snk1"] {
        await_states(&cluster.worker, name, &["RUNNING", "RUNNING"]).await;
    }
    let failed = holds_within(TIMEOUT, async || {
        ConnectorStatus::fetch(&cluster.worker, "multi-1").await.is_some_and(|status| status.connector == "FAILED")
    });
    assert!(
        failed.await,
        "A10: a connector with a missing class should fail: {:?}",
        ConnectorStatus::fetch(&cluster.worker, "multi-1").await
    );
    for gone in ["init-stopped", "init-paused", "init-running"] {
        assert_eq!(cluster.worker.get(&path(gone, "status")).await.status, 404, "{gone} was not deleted (A11)");
    }
    assert_eq!(source_offset_records(&topics).await, offsets, "A4: no offset should be written without new input");
    for name in ["src1", "multi-1"] {
        let served = cluster.worker.get(&path(name, "offsets")).await;
        // Workers without this endpoint return 404.
        if served.status == 200 {
            let sorted = |value: &Value| {
                let mut offsets = value["offsets"].as_array().cloned().unwrap_or_default();
                offsets.sort_by_key(|offset| offset["partition"].to_string());
                offsets
            };
            let expected = &expected[&format!("connectors/{name}/offsets")];
            assert_eq!(sorted(served.body.json()), sorted(expected), "offsets of {name} differ (A4)");
        }
    }

    let mut source = fs::File::options().append(true).open(data_file(&cluster, "src.txt")).unwrap();
    source.write_all(b"one more\n").unwrap();
    let sink = data_file(&cluster, "snk.txt");
    let arrived = holds_within(TIMEOUT, async || fs::read_to_string(&sink).is_ok_and(|text| !text.is_empty())).await;
    assert!(arrived, "A6, A7: the line did not arrive\n{}", cluster.worker.log_tail());
    cluster.stop(WorkerKind::ConnectNode).await;
    let sent = topics.read(DATA_TOPIC, Isolation::ReadCommitted).await;
    let sent: Vec<_> = sent[sent_before..].iter().map(|row| row.json()["payload"].clone()).collect();
    assert_eq!(sent, [json!("one more")], "the source did not resume from its offset (A6)");
    assert_eq!(fs::read_to_string(&sink).unwrap(), "one more\n", "the sink did not resume from its offset (A7)");
    assert_eq!(appended_config_keys(&topics, &config).await, BTreeSet::new(), "unexpected config records (A5)");
    let mut keys_now = topics.offset_keys().await;
    assert_eq!(keys_now.remove("snk1"), Some(1), "the sink's offset should have been copied");
    assert_eq!(keys_now, keys, "offset key count changed (A8)");
    assert_eq!(topics.source_offsets("src1").await[0]["offset"]["position"], 37, "wrong source offset (A6)");
    topics.check_partitions().await;
    let restarting = |row: &&TopicRecord| !statuses.contains(row) && row.json()["state"] == "RESTARTING";
    assert_eq!(topics.statuses().await.iter().find(restarting), None, "an old restart request was replayed (A12)");
}

/// A13: checks how a worker handles unusual and malformed records written by other programs. One result differs
/// from Java; see docs/reference/compatibility.md.
async fn replay_foreign_records(
    file: &str,
    prepare: impl Fn(&SwitchableWorker),
    expected: ExpectedState<'_>,
) -> (SwitchableWorker, InternalTopics) {
    let (mut cluster, topics) = cluster_from_recording(file, |row| row["step"] == "input").await;
    prepare(&cluster);
    let before = topics.config().await;
    cluster.start(WorkerKind::ConnectNode).await;
    for (name, states) in expected.states {
        await_states(&cluster.worker, name, states).await;
    }
    let view = RestView::fetch(&cluster.worker).await;
    let names: BTreeSet<_> = view.names().into_iter().collect();
    let expected_names: BTreeSet<_> =
        expected.states.iter().map(|(name, _)| *name).chain(expected.broken.iter().copied()).collect();
    assert_eq!(names, expected_names, "A13: listed connectors");
    let java_keys: BTreeSet<String> = rows(file)
        .iter()
        .filter(|row| row["step"] == "written-by-java" && row["topic"] == "config")
        .map(|row| row["key"].as_str().unwrap().to_owned())
        .filter(|key| key != "session-key")
        .collect();
    // Both workers write a session key if there is none, at unpredictable times.
    let written_keys = async || {
        let mut keys = appended_config_keys(&topics, &before).await;
        keys.remove("session-key");
        keys
    };
    let done = holds_within(TIMEOUT, async || written_keys().await == java_keys).await;
    assert!(done, "A13: wrote {:?}, expected {java_keys:?}", written_keys().await);
    let tombstoned = async || {
        let last: BTreeMap<String, TopicRecord> =
            topics.statuses().await.into_iter().map(|row| (row.key(), row)).collect();
        expected.tombstoned.iter().all(|key| last.get(*key).is_some_and(|row| row.value.is_none()))
    };
    assert!(
        holds_within(TIMEOUT, tombstoned).await,
        "A10: statuses of missing connectors and tasks should be tombstoned"
    );
    (cluster, topics)
}

struct ExpectedState<'a> {
    /// For each connector, its state followed by the states of its tasks.
    states: &'a [(&'a str, &'a [&'a str])],
    /// Connectors that are listed but cannot start.
    broken: &'a [&'a str],
    /// Keys in the status topic that must end up with a tombstone.
    tombstoned: &'a [&'a str],
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_records_do_not_affect_others() {
    let prepare = |cluster: &SwitchableWorker| fs::write(data_file(cluster, "isrc.txt"), "one\ntwo\nthree\n").unwrap();
    let expected = ExpectedState {
        states: &[
            ("src1", &["RUNNING", "RUNNING"]),
            ("paused1", &["PAUSED"]),
            ("stopped1", &["STOPPED"]),
            ("incons", &["RUNNING", "RUNNING"]),
            ("uncommitted", &["RUNNING", "RUNNING"]),
        ],
        broken: &[""],
        tombstoned: &["status-connector-gone", "status-task-gone-0", "status-task-src1-7"],
    };
    let sent_before = {
        let cluster = SwitchableWorker::new(broker().await.bootstrap(), &[]);
        record_count(&InternalTopics::of(&cluster.worker), "reci-src").await
    };
    let (mut cluster, topics) = replay_foreign_records("foreign-input-mixed.jsonl", prepare, expected).await;
    let resumed = holds_within(TIMEOUT, async || {
        let offsets = topics.source_offsets("src1").await;
        offsets.len() == 1
            && offsets[0]["partition"] == json!({"filename": "data/isrc.txt"})
            && offsets[0]["offset"]["position"] == 14
    });
    let resumed = resumed.await;
    assert!(resumed, "the source did not resume (A6): {:?}", topics.source_offsets("src1").await);
    cluster.stop(WorkerKind::ConnectNode).await;
    let sent = topics.read("reci-src", Isolation::ReadCommitted).await;
    let sent: Vec<_> = sent[sent_before..].iter().map(|row| row.json()["payload"].clone()).collect();
    assert_eq!(sent, [json!("two"), json!("three")], "A6: expected the lines after position 4");
    assert!(!cluster.log().contains("TRACE"), "A12: an old log level request was replayed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_reordered_by_compaction_are_read() {
    let expected = ExpectedState {
        states: &[
            // Java has no task for this connector until it is resumed, because its reader skips a commit record that
            // precedes the connector record.
            ("reord-paused", &["PAUSED", "PAUSED"]),
            // The configuration for such a commit is unknown, so both workers rewrite the tasks of a running connector.
            ("reord-run", &["RUNNING", "RUNNING"]),
            ("order-paused", &["PAUSED", "PAUSED"]),
            ("shrunk", &["RUNNING", "RUNNING"]),
            ("noclass", &["FAILED"]),
            ("v2unknown", &["RUNNING", "RUNNING"]),
            ("v2type", &["PAUSED"]),
        ],
        broken: &[],
        tombstoned: &[],
    };
    let (mut cluster, _) = replay_foreign_records("foreign-input-reorder.jsonl", |_| {}, expected).await;
    cluster.stop(WorkerKind::ConnectNode).await;
}
