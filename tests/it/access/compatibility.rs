//! Tests that a worker without an access file still accepts what it accepted before it had roles.

use serde_json::json;

use crate::support::process::Worker;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn placeholder_that_a_connector_already_has_may_stay() {
    let directory = tempfile::tempdir().unwrap();
    let mut worker = Worker::standalone(&format!("embedded:{}", directory.path().display()), &[]);
    let file = directory.path().join("out");
    let settings = format!("name=a\nconnector.class=FileStreamSink\ntopics=t\nfile={}\nlabel=[hidden]", file.display());
    worker.add_connector_file("a.properties", &settings);
    worker.start();
    worker.ready().await;
    let is_running = async || worker.states("a").await == ["RUNNING", "RUNNING"];
    worker.eventually("the connector runs", is_running).await;
    let stored = worker.get("/connectors/a/config").await.body.json().clone();
    for (method, body, status) in
        [("PUT", stored, 200), ("PATCH", json!({"topics": "u"}), 200), ("PATCH", json!({"other": "[hidden]"}), 400)]
    {
        let reply = worker.call(method, "/connectors/a/config", Some(&body)).await.unwrap();
        assert_eq!(reply.status, status, "{method} {body}: {reply:?}");
    }
}
