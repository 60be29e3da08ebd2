//! Tests the commands against Apache Kafka's own worker.

use serde_json::json;

use super::run;
use crate::support::java_worker::{SwitchableWorker, WorkerKind};
use crate::support::{broker, unique};

#[tokio::test]
#[ignore = "slow: starts a Java worker"]
async fn commands_work_against_a_java_worker_or_say_why_not() {
    let mut java = SwitchableWorker::new(broker().await.bootstrap(), &[]);
    java.start(WorkerKind::Java).await;
    let (worker, topic) = (&java.worker, unique("lines"));
    let (url, missing) = (worker.url(), worker.directory().join("hunter2-directory"));
    let (input, output) = (worker.directory().join("in"), missing.join("out"));
    std::fs::write(&input, "one\n").unwrap();
    let source = [("connector.class", "FileStreamSource"), ("topic", &topic), ("file", input.to_str().unwrap())];
    worker.put_config("file-source", &source).await;
    // The error repeats the path, which stands in for a URL with a password here.
    let sink = [("connector.class", "FileStreamSink"), ("topics", &topic), ("file", output.to_str().unwrap())];
    worker.put_config("file-sink", &[&sink[..], &[("db.password", "hunter2-directory")]].concat()).await;

    let has_failed = async || run(url, &["status"]).await.shows(3, &["2 connectors: 1 healthy, 1 failed", "file-sink"]);
    worker.eventually("status shows the failed sink", has_failed).await;
    let status = run(url, &["status"]).await.expect(3, &["[hidden]"]);
    let described =
        run(url, &["describe", "file-sink", "--trace"]).await.expect(0, &["NoSuchFileException", "[hidden]"]);
    let listed = run(url, &["ls"]).await.expect(0, &["file-sink    failed   0/1", "file-source  healthy  1/1"]);
    for finished in [status, described, listed] {
        println!("{}", finished.stdout);
        // The setting `file` is no secret, so `describe` shows its value as it is.
        assert!(finished.stdout.lines().all(|line| !line.contains("hunter2") || line.starts_with("file  ")));
        assert!(finished.stderr.lines().all(|line| line.starts_with("Reading")), "{finished:#?}");
    }
    for name in ["logs", "tap", "history", "rollback"] {
        run(url, &[name, "file-sink"]).await.expect(1, &[&format!("`{name}` needs connect-node workers")]);
    }

    std::fs::create_dir(&missing).unwrap();
    run(url, &["restart", "file-*", "--failed"]).await.expect(0, &["Restarted 1 task of file-sink: 1 running"]);
    run(url, &["pause", "file-*"]).await.expect(0, &["Paused 2 connectors."]);
    assert_eq!(worker.states("file-sink").await, ["PAUSED", "PAUSED"]);
    run(url, &["stop", "file-*"]).await.expect(0, &["Stopped 2 connectors."]);
    assert_eq!(worker.states("file-sink").await, ["STOPPED"]);
    run(url, &["resume", "file-*"]).await.expect(0, &["Resumed 2 connectors: 2 tasks running, 0 failed."]);
    run(url, &["status"]).await.expect(0, &["2 connectors: 2 healthy"]);
    run(url, &["delete", "file-*", "--yes"]).await.expect(0, &["Deleted 2 connectors."]);
    assert_eq!(*worker.get("/connectors").await.body.json(), json!([]));
}
