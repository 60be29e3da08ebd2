//! Tests that a REST write that does not fit into a Kafka record is reported as a client error.

use serde_json::json;

use crate::support::node::{Setup, TestNode};

async fn assert_too_large(node: &TestNode, method: &str, path: &str, body: String) {
    let response = node.call(method, path, Some(body)).await;
    let error = response.body.json().to_string();
    assert!(response.status == 400 && error.contains("too large"), "{method} {path}: {error}");
}

async fn start_with_stopped_source(setup: &Setup, padding: &str) -> TestNode {
    let node = setup.start().await;
    let config = json!({"connector.class": "FileStreamSource", "file": "/none", "topic": "t", "first": padding});
    let body = json!({"name": "a", "config": config, "initial_state": "STOPPED"}).to_string();
    assert_eq!(node.call("POST", "/connectors", Some(body)).await.status, 201);
    node
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn patch_beyond_the_producer_limit_is_rejected() {
    let padding = "x".repeat(550_000);
    let node = start_with_stopped_source(&Setup::memory(), &padding).await;
    for path in ["/connectors/a/config?dryRun=true", "/connectors/a/config"] {
        assert_too_large(&node, "PATCH", path, json!({"second": padding}).to_string()).await;
    }
    assert!(node.get("/connectors/a/config").await.body.json().get("second").is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_beyond_the_topic_limit_are_rejected() {
    let setup = Setup::kafka().await.with("config.storage.max.message.bytes", 20_000);
    let node = start_with_stopped_source(&setup.with("offset.storage.max.message.bytes", 20_000), "").await;
    let padding = "x".repeat(30_000);
    let config = json!({"connector.class": "FileStreamSource", "file": "/none", "topic": "t", "more": padding});
    assert_too_large(&node, "PUT", "/connectors/b/config", config.to_string()).await;
    let offsets = json!({"offsets": [{"partition": {"filename": padding}, "offset": {"position": 1}}]});
    assert_too_large(&node, "PATCH", "/connectors/a/offsets", offsets.to_string()).await;
    let logger = format!("/admin/loggers/{padding}?scope=cluster");
    assert_too_large(&node, "PUT", &logger, json!({"level": "INFO"}).to_string()).await;
    node.delete("a").await;
}
