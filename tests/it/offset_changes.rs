//! Tests for offset changes, their dry runs, and restoring savepoints. The scenarios recorded from Kafka Connect cover
//! the remaining cases.

use std::fs;

use serde_json::{Value, json};

use crate::scenarios::client::call_with_retry;
use crate::sinks::{wait_for_numbers, write};
use crate::support::faulty::SINK;
use crate::support::node::{Setup, TestNode, test_on_all_backends};
use crate::support::unique;

test_on_all_backends!(sink_restores_savepoint_and_resets_offsets);

/// Sends a write request and returns the status and body.
async fn send_write(node: &TestNode, method: &str, path: &str, body: Option<Value>) -> (u16, Value) {
    let reply = call_with_retry(&node.url, method, path, body.as_ref()).await;
    (reply.status, reply.body.json().clone())
}

async fn sink_restores_savepoint_and_resets_offsets(setup: Setup) {
    let (topic, sink) = (unique("saved"), unique("goes-back"));
    setup.create_topic(&topic, 1).await;
    write(&setup, &topic, 0, 0..5).await;
    let node = setup.start().await;
    node.create(&sink, &[("connector.class", SINK), ("topics", &topic)]).await;
    let path = |suffix: &str| format!("/connectors/{sink}{suffix}");
    let partition = json!({"kafka_topic": topic, "kafka_partition": 0});
    let offsets_at = |offset: i64| json!({"offsets": [{"partition": partition, "offset": {"kafka_offset": offset}}]});
    let is_at = async |offset: i64| *node.get(&path("/offsets")).await.body.json() == offsets_at(offset);
    node.until("the first records are committed", async || is_at(5).await).await;
    let save = async || send_write(&node, "POST", &path("/savepoints"), Some(json!({"name": "after five"}))).await;
    let (status, saved) = save().await;
    assert_eq!((status, &saved["offsets"]), (201, &offsets_at(5)["offsets"]));
    assert_eq!(save().await.0, 409, "the name is taken");
    write(&setup, &topic, 0, 5..8).await;
    node.until("all records are committed", async || is_at(8).await).await;

    let restore_path = path("/savepoints/after%20five/restore");
    let preview = |to: Value, read_again: u64| {
        let from = json!({"kafka_offset": 8});
        json!({"offsets": [{"partition": partition, "from": from, "to": to, "read_again": read_again, "left_out": 0}]})
    };
    let expected = (200, preview(json!({"kafka_offset": 5}), 3));
    assert_eq!(send_write(&node, "POST", &format!("{restore_path}?dryRun=true"), None).await, expected);
    assert_eq!(send_write(&node, "POST", &restore_path, None).await.0, 400, "the sink is still running");
    node.change_state(&sink, "stop").await;
    let (status, response) = send_write(&node, "POST", &restore_path, None).await;
    assert_eq!(status, 200, "{response}");
    assert!(is_at(5).await);
    node.change_state(&sink, "resume").await;
    let mut expected_numbers: Vec<i64> = (0..8).chain(5..8).collect();
    wait_for_numbers(&node, &sink, (&topic, 0), &expected_numbers).await;
    node.until("the redelivered records are committed", async || is_at(8).await).await;

    node.change_state(&sink, "stop").await;
    let offsets_path = path("/offsets");
    assert_eq!(
        send_write(&node, "DELETE", &format!("{offsets_path}?dryRun=true"), None).await,
        (200, preview(json!(null), 8))
    );
    let (status, response) = send_write(&node, "DELETE", &offsets_path, None).await;
    assert_eq!(status, 200, "{response}");
    assert_eq!(
        *node.get(&offsets_path).await.body.json(),
        json!({"offsets": []}),
        "both the group offsets and their copies should be removed"
    );
    node.change_state(&sink, "resume").await;
    expected_numbers.extend(0..8);
    wait_for_numbers(&node, &sink, (&topic, 0), &expected_numbers).await;

    assert_eq!(send_write(&node, "DELETE", &path("/savepoints/after%20five"), None).await.0, 204);
    assert_eq!(
        send_write(&node, "POST", &restore_path, None).await.0,
        400,
        "the running sink should be reported before the missing savepoint"
    );
    assert_eq!(*node.get(&path("/savepoints")).await.body.json(), json!({"savepoints": []}));
    node.stop().await;
}

/// One worker receives the stop request. The other receives the offset change while the task is still stopping. The
/// task may run on either of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offset_change_on_any_worker_is_seen_by_task() {
    let setup = Setup::memory();
    let nodes = [setup.start().await, setup.start().await];
    let (topic, source) = (unique("lines"), unique("steered"));
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("lines").display().to_string();
    fs::write(&file, "a\nb\n").unwrap();
    nodes[0].create(&source, &[("connector.class", "FileStreamSource"), ("file", &file), ("topic", &topic)]).await;
    let after_first_line = json!({"offsets": [{"partition": {"filename": file}, "offset": {"position": 2}}]});
    for round in 0..4_usize {
        let (one, other) = (&nodes[round % 2], &nodes[1 - round % 2]);
        let has_read = async || setup.values(&topic).await.len() == 2 + round;
        one.until("the second line is produced again", has_read).await;
        one.change_state(&source, "stop").await;
        let (status, response) =
            send_write(other, "PATCH", &format!("/connectors/{source}/offsets"), Some(after_first_line.clone())).await;
        assert_eq!(status, 200, "{response}");
        one.change_state(&source, "resume").await;
    }
    let lines: Vec<_> = setup.values(&topic).await.into_iter().flatten().collect();
    assert!(lines[1..].iter().all(|line| line[..] == b"\"b\""[..]), "{lines:?}");
}
