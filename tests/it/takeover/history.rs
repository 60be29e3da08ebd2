//! Tests that a Java worker takes over topics that were written with the history on, and that its changes appear in
//! the history afterwards.

use std::fs;

use connect_backend::ProducerRecord;
use serde_json::{Value, json};

use super::view::{await_states, delete, set_target_state};
use crate::history::{await_history, expect, get};
use crate::support::java_worker::{SwitchableWorker, WorkerKind};
use crate::support::node::{Setup, lines};
use crate::support::process::Worker;
use crate::support::unique;

const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";
const STRING_CONVERTER: &str = "org.apache.kafka.connect.storage.StringConverter";

async fn put_source(worker: &Worker, name: &str, batch_size: &str) {
    let class = "org.apache.kafka.connect.file.FileStreamSourceConnector";
    let config = [("connector.class", class), ("file", "input"), ("topic", "unused"), ("batch.size", batch_size)];
    worker.put_config(name, &config).await;
}

async fn batch_size(worker: &Worker, name: &str) -> Value {
    get(worker.url(), &format!("/connectors/{name}/config")).await["batch.size"].take()
}

/// Writes a sink that has the same name as its topic.
async fn put_sink(worker: &Worker, name: &str, converter: &str) {
    let config = [
        ("connector.class", "org.apache.kafka.connect.file.FileStreamSinkConnector"),
        ("file", "output"),
        ("topics", name),
        ("value.converter", converter),
        ("value.converter.schemas.enable", "false"),
        ("errors.tolerance", "all"),
        ("errors.deadletterqueue.topic.name", &format!("{name}-queue")),
        ("errors.deadletterqueue.topic.replication.factor", "1"),
        ("errors.deadletterqueue.context.headers.enable", "true"),
    ];
    worker.put_config(name, &config).await;
}

/// Replays the sink's one dead letter, and returns the numbers of records that were written and rejected.
async fn replay(worker: &Worker, sink: &str) -> Value {
    let queue = format!("/connectors/{sink}/dead-letters");
    worker.eventually("a record is rejected", async || worker.get(&queue).await.body.json()["not_replayed"] == 1).await;
    let (url, path) = (worker.url(), format!("{queue}/replay"));
    expect(202, url, "POST", &path, None).await;
    worker.eventually("the replay is complete", async || get(url, &path).await["state"] == "completed").await;
    let status = get(url, &path).await;
    json!([status["written"], status["rejected"]])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a Java worker"]
async fn java_takes_over_and_its_changes_can_be_undone() {
    let (setup, sink) = (Setup::kafka().await, unique("history-sink"));
    setup.create_topic(&sink, 1).await;
    setup.write(&[ProducerRecord::keyed(sink.as_str(), "1", Some("{oops".into()))]).await;
    let mut cluster = SwitchableWorker::new(&setup.bootstrap, &[("key.converter", STRING_CONVERTER)]);
    let url = cluster.worker.url().to_owned();
    fs::write(cluster.worker.directory().join("input"), "").unwrap();

    cluster.start(WorkerKind::ConnectNode).await;
    let worker = &cluster.worker;
    for (name, batch_size) in [("a", "1"), ("a", "2"), ("deleted", "1"), ("deleted-by-java", "1")] {
        put_source(worker, name, batch_size).await;
    }
    expect(200, &url, "POST", "/connectors/a/rollback", None).await;
    await_states(worker, "a", &["RUNNING", "RUNNING"]).await;
    set_target_state(worker, "a", "pause").await;
    delete(worker, "deleted").await;
    put_sink(worker, &sink, JSON_CONVERTER).await;
    assert_eq!(replay(worker, &sink).await, json!([0, 1]));
    cluster.stop(WorkerKind::ConnectNode).await;

    cluster.start(WorkerKind::Java).await;
    let worker = &cluster.worker;
    await_states(worker, "a", &["PAUSED", "PAUSED"]).await;
    await_states(worker, &sink, &["RUNNING", "RUNNING"]).await;
    assert_eq!(batch_size(worker, "a").await, "1");
    expect(404, &url, "GET", "/connectors/deleted", None).await;
    put_source(worker, "a", "7").await;
    put_sink(worker, &sink, STRING_CONVERTER).await;
    delete(worker, "deleted-by-java").await;
    // Java always reports the membership records of connect-node's workers.
    let (log, warnings) = (cluster.log(), cluster.storage_warnings());
    let problems = log.lines().filter(|line| line.contains(" ERROR ")).chain(warnings.iter().map(String::as_str));
    let (expected, new): (Vec<_>, Vec<_>) = problems.partition(|line| line.contains("worker-"));
    assert!(!expected.is_empty() && new.is_empty(), "{new:#?}\n{}", worker.log_tail());
    cluster.stop(WorkerKind::Java).await;

    cluster.start(WorkerKind::ConnectNode).await;
    let worker = &cluster.worker;
    let mut history = vec!["1 created", "2 changed batch.size", "3 rolled back to version 1", "paused"];
    history.push("4 changed outside: batch.size");
    assert_eq!(await_history(&url, "a", &history).await["entries"][0]["outside"], true);
    expect(200, &url, "POST", "/connectors/a/rollback", None).await;
    history.push("5 rolled back to version 3");
    await_history(&url, "a", &history).await;
    assert_eq!(batch_size(worker, "a").await, "1");
    for (name, deletion) in [("deleted", "deleted"), ("deleted-by-java", "deleted outside")] {
        await_history(&url, name, &["1 created", deletion]).await;
        expect(201, &url, "POST", &format!("/connectors/{name}/rollback"), None).await;
        await_states(worker, name, &["RUNNING", "RUNNING"]).await;
    }
    // The first replay is not repeated, and the second one uses the tasks that Java has configured.
    assert_eq!(replay(worker, &sink).await, json!([1, 0]));
    assert_eq!(lines(&worker.directory().join("output")), ["{oops"]);
    cluster.stop(WorkerKind::ConnectNode).await;
}
