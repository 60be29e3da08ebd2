//! Tests for handing the internal topics back to Java after a connect-node worker was killed, and for aborted
//! transactions.
//!
//! Labels such as A1 or B1 refer to the list of checks in the parent module.

use std::fs;

use connect_backend::{Isolation, NewTopic, ProducerRecord};

use super::topics::{InternalTopics, appended, is_worker_record};
use super::view::{RestView, await_states};
use super::{TIMEOUT, peer_worker};
use crate::support::java_worker::{SwitchableWorker, WorkerKind};
use crate::support::process::holds_within;
use crate::support::{broker, unique};

const LINES: usize = 100;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn hand_back_removes_killed_worker() {
    let mut cluster = SwitchableWorker::new(broker().await.bootstrap(), &[]);
    let topics = InternalTopics::of(&cluster.worker);
    cluster.start(WorkerKind::ConnectNode).await;
    let topic = unique("crash");
    let input = cluster.worker.directory().join("input");
    fs::write(&input, "").unwrap();
    let file = input.display().to_string();
    let config = [("connector.class", "FileStreamSource"), ("file", &*file), ("topic", &topic)];
    cluster.worker.put_config("source", &config).await;
    await_states(&cluster.worker, "source", &["RUNNING", "RUNNING"]).await;

    // Wait for the last two records that a worker writes on its own: the session key, and the worker record that marks
    // it as settled.
    let is_settled = async || {
        let rows = topics.config_raw().await;
        rows.iter().any(|row| row.key() == "session-key") && rows.iter().any(|row| row.json()["settled"] == true)
    };
    assert!(holds_within(TIMEOUT, is_settled).await, "the worker did not write a session key and a settled record");
    // Ignore liveness probes and their responses, which are written when a worker is unreachable at its address.
    let config_records = async || {
        let rows = topics.config_raw().await.into_iter();
        rows.filter(|row| ![" lives?", " lives"].iter().any(|suffix| row.key().ends_with(suffix))).collect::<Vec<_>>()
    };
    let before = config_records().await;
    let rejected = cluster.hand_back().await;
    let error = String::from_utf8_lossy(&rejected.stderr).into_owned();
    let id = cluster.worker.url().trim_start_matches("http://").to_owned();
    assert!(!rejected.status.success() && error.contains(&format!("still alive: {id}")), "{error}");
    assert_eq!(config_records().await, before, "a rejected hand-back should write nothing");

    cluster.worker.kill().await;
    let output = cluster.hand_back().await;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
    assert!(stdout.contains(&format!("worker {id} had not left")), "{stdout}");
    let after = config_records().await;
    let added = appended(&before, &after);
    assert!(added.len() == 1 && is_worker_record(&added[0]) && added[0].value.is_none(), "{added:?}");
    assert!(cluster.hand_back().await.status.success());
    assert_eq!(config_records().await, after, "a second hand-back should write nothing");

    // connect-node can still start afterwards.
    cluster.start(WorkerKind::ConnectNode).await;
    await_states(&cluster.worker, "source", &["RUNNING", "RUNNING"]).await;
    cluster.stop(WorkerKind::ConnectNode).await;
}

/// A14: connectors and offsets from aborted transactions are ignored, and gaps between offsets are not an error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aborted_records_are_ignored() {
    let mut cluster = SwitchableWorker::new(broker().await.bootstrap(), &[]);
    let topics = InternalTopics::of(&cluster.worker);
    let topic = unique("aborted");
    let new_topic = NewTopic { name: topic.clone(), partitions: 1, replication_factor: 1, config: Default::default() };
    topics.backend.admin().create_topic(&new_topic).await.unwrap();
    let input = cluster.worker.directory().join("input");
    let file = input.display().to_string();
    let lines: String = (0..LINES).map(|number| format!("line {number:03}\n")).collect();
    fs::write(&input, &lines).unwrap();
    cluster.start(WorkerKind::ConnectNode).await;
    let config = [("connector.class", "FileStreamSource"), ("file", &*file), ("topic", &topic)];
    cluster.worker.put_config("source", &config).await;
    let position =
        async || topics.source_offsets("source").await.first().map(|entry| entry["offset"]["position"].clone());
    let is_committed = holds_within(TIMEOUT, async || position().await == Some(lines.len().into())).await;
    assert!(is_committed, "{:?}\n{}", position().await, cluster.worker.log_tail());
    let view = RestView::fetch(&cluster.worker).await;
    cluster.stop(WorkerKind::ConnectNode).await;

    let record = |topic: &str, key: &str, value: &str| {
        ProducerRecord::keyed(topic, key.to_owned(), Some(value.to_owned().into()))
    };
    let group = cluster.worker.setting("group.id");
    let config_topic_name = topics.config_topic();
    let aborted = [
        record(config_topic_name, "connector-aborted", r#"{"properties":{"connector.class":"none","name":"aborted"}}"#),
        record(config_topic_name, "target-state-source", r#"{"state":"PAUSED","state.v2":"STOPPED"}"#),
    ];
    topics.write_aborted(&format!("connect-cluster-{group}"), &aborted).await;
    let offset_record = record(
        &cluster.worker.setting("offset.storage.topic"),
        &format!(r#"["source",{{"filename":"{file}"}}]"#),
        r#"{"position":1}"#,
    );
    topics.write_aborted(&format!("{group}-task"), &[offset_record]).await;
    fs::write(&input, format!("{lines}last\n")).unwrap();
    cluster.start(WorkerKind::ConnectNode).await;
    assert_eq!(RestView::fetch(&cluster.worker).await, view, "aborted config records must be ignored (A14)");
    await_states(&cluster.worker, "source", &["RUNNING", "RUNNING"]).await;
    let is_committed =
        holds_within(TIMEOUT, async || position().await == Some((lines.len() + "last\n".len()).into())).await;
    assert!(is_committed, "{:?}\n{}", position().await, cluster.worker.log_tail());
    cluster.stop(WorkerKind::ConnectNode).await;
    let sent = topics.read(&topic, Isolation::ReadCommitted).await.len();
    assert_eq!(sent, LINES + 1, "the aborted offset must be ignored (A14)");
    // A second worker also reads past the transaction markers.
    let mut second = peer_worker(&cluster.worker);
    second.start();
    second.ready().await;
    assert_eq!(second.terminate().await.code(), Some(0), "{}", second.log_tail());
}
