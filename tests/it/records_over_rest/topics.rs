//! Tests for `connect-node topics --url`.

use connect_backend::{NewTopic, ProducerRecord};
use serde_json::{Value, json};

use super::{assert_fails, output, run_with_input};
use crate::support::node::Setup;
use crate::support::unique;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_of_an_embedded_store_are_managed_while_its_worker_runs() {
    // The setup owns the store's directory, so it must outlive the worker.
    let setup = Setup::embedded();
    let node = setup.start().await;
    let url = &node.url;
    output(url, "topics create a --config retention.ms=86400000").await;
    output(url, "topics create a --if-not-exists").await;
    assert_fails(url, "topics create a", 1, "already exists").await;
    let produced = run_with_input(url, "topics produce a", b"one\r\n\xff\nthree").await;
    assert_eq!(produced.0, 0, "{produced:?}");
    output(url, "topics alter a --partitions 2").await;
    assert_eq!(output(url, "topics ls --topic a").await, "a\t2\n");
    assert!(output(url, "topics describe a").await.contains("retention.ms=86400000"));
    assert_eq!(output(url, "topics tail a --from-beginning --once").await, "one\n\u{fffd}\nthree\n");
    assert_eq!(output(url, "topics tail a --once").await, "");
    let lines = output(url, "topics tail a --from-beginning --once --json").await;
    let second: Value = serde_json::from_str(lines.lines().nth(1).unwrap()).unwrap();
    assert_eq!(json!([second["value"], second["offset"], second["raw"]]), json!([{"base64": "/w=="}, 1, true]));
    output(url, "topics delete a").await;
    output(url, "topics delete a --if-exists").await;
    assert_fails(url, "topics tail a", 1, "does not exist").await;
    assert_fails(url, "topics ls --bootstrap-servers embedded:none", 2, "cannot be combined").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn internal_topics_are_unreachable_and_kafka_topics_cannot_be_deleted_without_roles() {
    let (setup, foreign, topic) = (Setup::kafka().await, unique("foreign-configs"), unique("lines"));
    let node = setup.start().await;
    let config = [("cleanup.policy".to_owned(), "compact".to_owned())].into();
    let compacted = NewTopic { name: foreign.clone(), partitions: 1, replication_factor: 1, config };
    setup.backend().admin().create_topic(&compacted).await.unwrap();
    let connector = r#"{"properties":{"password":"hunter2"}}"#;
    setup.write(&[ProducerRecord::keyed(foreign.clone(), "connector-a", Some(connector.into()))]).await;
    for internal in [setup.get("config.storage.topic"), setup.get("offset.storage.topic"), &foreign] {
        let (path, body) = (format!("/topics/{internal}/records"), json!({"records": [{"value": "x"}]}));
        assert_eq!(node.get(&path).await.status, 403, "{internal}");
        assert_eq!(node.call("POST", &path, Some(body.to_string())).await.status, 403, "{internal}");
    }
    let url = &node.url;
    let produced = run_with_input(url, &format!("topics produce {topic}"), b"one\ntwo\n").await;
    assert_eq!(produced.0, 0, "{produced:?}");
    let tailed = output(url, &format!("topics tail {topic} --from-beginning --once")).await;
    assert_eq!(tailed.lines().count(), 2, "{tailed}");
    assert_fails(url, &format!("topics delete {topic}"), 1, "access.file").await;
    assert_eq!(node.get("/topics/a%20b/records").await.status, 400);
    node.stop().await;

    let node = setup.with("topic.creation.enable", "false").start().await;
    assert_fails(&node.url, &format!("topics create {topic}-2"), 1, "topic.creation.enable").await;
    for (name, status) in [(topic.clone(), 204), (format!("{topic}-2"), 403)] {
        let body = json!({"records": [{"value": "x"}]}).to_string();
        assert_eq!(node.call("POST", &format!("/topics/{name}/records"), Some(body)).await.status, status, "{name}");
    }
}
