//! Tests for REST queries of settings, offsets and active topics, and for the handling of settings that connect-node
//! does not support yet.

use bytes::Bytes;
use connect_backend::{ProducerRecord, TopicPartition};
use serde_json::{Value, json};

use crate::support::faulty::{self, SINK, SOURCE};
use crate::support::node::{Setup, TestNode, settings, until};

const FILE_SOURCE: &str = "org.apache.kafka.connect.file.FileStreamSourceConnector";

/// A sink setting that a worker without brokers cannot follow.
const UNSUPPORTED_SETTING: (&str, &str) = ("consumer.override.bootstrap.servers", "elsewhere:9092");

/// A requirement that the worker cannot meet unless `exactly.once.source.support` is enabled.
const EXACTLY_ONCE_REQUIRED: (&str, &str) = ("exactly.once.support", "required");

async fn validate(node: &TestNode, config: &[(&str, &str)]) -> (u16, Value) {
    let class = config.iter().find(|(name, _)| *name == "connector.class").expect("the config has a connector class").1;
    let path = format!("/connector-plugins/{class}/config/validate");
    let reply = node.call("PUT", &path, Some(settings(config).to_string())).await;
    (reply.status, reply.body.json().clone())
}

/// Builds an internal topic record in the format of a Java worker. `topic_setting` is the worker setting that names
/// the topic.
fn record(setup: &Setup, topic_setting: &str, key: &str, value: Value) -> ProducerRecord {
    ProducerRecord::keyed(setup.get(topic_setting), Bytes::from(key.to_owned()), Some(Bytes::from(value.to_string())))
}

async fn topics(node: &TestNode, name: &str) -> Value {
    node.get(&format!("/connectors/{name}/topics")).await.body.json()[name]["topics"].clone()
}

async fn wait_for_topics(node: &TestNode, name: &str, expected: &[&str]) {
    until("the active topics match", async || topics(node, name).await == json!(expected)).await;
}

/// Tools check the version and disable features that an older Kafka Connect lacks.
#[tokio::test]
async fn reported_version_is_at_least_4_3() {
    let node = Setup::memory().start().await;
    let root = node.get("/").await;
    let version = root.body.json()["version"].as_str().expect("the response has a version");
    let numbers: Vec<u32> = version.split('.').map(|number| number.parse().expect("a number")).collect();
    assert!(numbers[..] >= [4, 3][..], "{version}");
}

#[tokio::test]
async fn validation_panic_fails_only_the_request() {
    let setup = Setup::memory();
    let node = setup.start().await;
    let panicking_config = [
        ("name", "validated"),
        ("connector.class", SOURCE),
        ("fault.phase", "connector.validate"),
        ("fault.kind", "panic"),
    ];
    let (status, body) = validate(&node, &panicking_config).await;
    let message = body["message"].as_str().unwrap();
    assert_eq!(status, 500, "{message}");
    assert!(message.contains("the plugin failed") && !message.contains("stack backtrace"), "{message}");
    assert_eq!(node.put_config("validated", &panicking_config).await.status, 500);
    let without_fault = &panicking_config[..2];
    let (status, body) = validate(&node, without_fault).await;
    assert_eq!((status, body["error_count"].clone()), (200, json!(0)), "the worker must keep serving requests");
}

#[tokio::test]
async fn unsupported_setting_passes_validation_but_is_rejected_on_write() {
    let setup = Setup::memory();
    let node = setup.start().await;
    let config = [
        ("name", "unbuilt"),
        ("connector.class", "FileStreamSink"),
        ("topics", "t"),
        ("file", "/dev/null"),
        UNSUPPORTED_SETTING,
    ];
    let (status, body) = validate(&node, &config).await;
    assert_eq!((status, body["error_count"].clone()), (200, json!(0)));
    let rejected = node.put_config("unbuilt", &config).await;
    let message = rejected.body.json()["message"].as_str().unwrap().to_owned();
    assert_eq!(rejected.status, 400);
    assert!(message.contains(UNSUPPORTED_SETTING.0) && message.contains("is not supported here"), "{message}");
    assert_eq!(node.get("/connectors/unbuilt").await.status, 404, "the connector must not be stored");
    // A setting that affects only the log is accepted.
    let logging_config = [&config[..4], &[("errors.log.enable", "true")]].concat();
    assert_eq!(node.put_config("unbuilt", &logging_config).await.status, 201);
    let config_with_null = json!({"connector.class": FILE_SOURCE, "topic": null}).to_string();
    assert_eq!(node.call("PUT", "/connectors/nulled/config", Some(config_with_null)).await.status, 400);
}

/// A Java worker created the connector. connect-node cannot meet its requirement, so it must not run it.
#[tokio::test]
async fn migrated_connector_with_unmet_requirement_fails_and_keeps_offsets() {
    let setup = Setup::memory();
    setup.start().await.stop().await;
    let record = |topic_setting: &str, key: &str, value: Value| record(&setup, topic_setting, key, value);
    let config = json!({"name": "left", "connector.class": FILE_SOURCE, "topic": "t", "file": "/f", "tasks.max": "1",
                        EXACTLY_ONCE_REQUIRED.0: EXACTLY_ONCE_REQUIRED.1});
    let task = json!({"task.class": "org.apache.kafka.connect.file.FileStreamSourceTask", "topic": "t", "file": "/f"});
    setup
        .write(&[
            record("config.storage.topic", "connector-left", json!({"properties": config})),
            record("config.storage.topic", "task-left-0", json!({"properties": task})),
            record("config.storage.topic", "commit-left", json!({"tasks": 1})),
            record("offset.storage.topic", r#"["left",{"filename":"/f"}]"#, json!({"position": 7})),
        ])
        .await;
    let node = setup.start().await;
    for task in [None, Some(0)] {
        let failed = node.wait_for_state("left", task, "FAILED").await;
        let trace = failed["trace"].as_str().unwrap();
        assert!(trace.contains(EXACTLY_ONCE_REQUIRED.0) && trace.contains("cannot be satisfied"), "{trace}");
    }
    let offsets = json!({"offsets": [{"partition": {"filename": "/f"}, "offset": {"position": 7}}]});
    assert_eq!(*node.get("/connectors/left/offsets").await.body.json(), offsets);
    node.stop().await;
    assert_eq!(setup.values(setup.get("offset.storage.topic")).await.len(), 1, "no offset may be written");
}

/// A placeholder whose config provider is not configured stays a literal string, as it did in version 0.1.0.
#[tokio::test]
async fn variable_with_unknown_provider_is_literal() {
    let setup = Setup::memory();
    setup.start().await.stop().await;
    let config = [("name", "left"), ("connector.class", FILE_SOURCE), ("topic", "t"), ("file", "/${no:file}")];
    let stored = json!({"properties": settings(&config)});
    setup.write(&[record(&setup, "config.storage.topic", "connector-left", stored)]).await;
    let node = setup.start().await;
    node.wait_until_running("left", 1).await;
    assert_eq!(node.put_config("left", &config).await.status, 200);
    let patch =
        async |changes: Value| node.call("PATCH", "/connectors/left/config", Some(changes.to_string())).await.status;
    assert_eq!(patch(json!({"batch.size": "7"})).await, 200);
    assert_eq!(patch(json!({"file": "/${another:file}"})).await, 200);
    assert_eq!(node.put_config("created", &config[1..]).await.status, 201);
    node.wait_until_running("created", 1).await;
}

#[tokio::test]
async fn active_topics_use_java_format_and_are_deleted_with_connector() {
    let setup = Setup::memory();
    setup.create_topic("read", 1).await;
    let node = setup.start().await;
    let source = [("connector.class", SOURCE), ("topic", "written"), ("source.rate", "50"), ("tasks.max", "1")];
    node.create("uses", &source).await;
    wait_for_topics(&node, "uses", &["written"]).await;
    node.create("reads", &[("connector.class", SINK), ("topics", "read,written"), ("tasks.max", "1")]).await;
    wait_for_topics(&node, "reads", &["written"]).await;
    setup.write(&[ProducerRecord::keyed("read", Bytes::from_static(b"1"), Some(Bytes::from_static(b"1")))]).await;
    wait_for_topics(&node, "reads", &["read", "written"]).await;

    let topic_statuses = async || {
        let records = setup.records(setup.get("status.storage.topic")).await;
        let key = &b"status-topic-written:connector-uses"[..];
        records
            .into_iter()
            .filter(|(found, _)| found.as_deref() == Some(key))
            .map(|(_, value)| value)
            .collect::<Vec<_>>()
    };
    let [Some(value)] = &topic_statuses().await[..] else { panic!("expected one record per topic") };
    let text = String::from_utf8_lossy(value);
    let (start, rest) = text.split_at(text.find("\"discoverTimestamp\":").unwrap());
    assert_eq!(start, r#"{"topic":{"name":"written","connector":"uses","task":0,"#);
    assert!(rest.ends_with("}}") && rest.contains(':'), "{text}");

    // The reset clears the topic, and the next batch records it again.
    let reset = node.call("PUT", "/connectors/uses/topics/reset", None).await;
    assert_eq!((reset.status, reset.body.kind()), (202, "empty"));
    until("the topic is recorded again", async || topic_statuses().await.len() >= 3).await;
    assert!(topic_statuses().await[1].is_none());
    wait_for_topics(&node, "uses", &["written"]).await;

    node.stop().await;
    let node = setup.start().await;
    assert_eq!(topics(&node, "uses").await, json!(["written"]), "the active topics must survive a restart");
    node.delete("uses").await;
    wait_for_topics(&node, "uses", &[]).await;
    assert!(topic_statuses().await.last().unwrap().is_none());
    assert_eq!(topics(&node, "none").await, json!([]));
}

/// The old connector's tasks are still running when the new connector is created.
#[tokio::test]
async fn recreated_connector_does_not_inherit_active_topics() {
    let setup = Setup::memory();
    let nodes = [setup.start().await, setup.start().await];
    let config_for_topic =
        |topic| [("connector.class", SOURCE), ("topic", topic), ("source.rate", "50"), ("tasks.max", "1")];
    nodes[0].create("anew", &config_for_topic("first")).await;
    for node in &nodes {
        wait_for_topics(node, "anew", &["first"]).await;
    }
    nodes[0].delete("anew").await;
    nodes[0].create("anew", &config_for_topic("second")).await;
    for node in &nodes {
        let topic = async || node.get("/connectors/anew/config").await.body.json()["topic"].clone();
        node.until("the worker has read the new config", async || topic().await == "second").await;
        let has_written = async || {
            let found = topics(node, "anew").await;
            assert!([json!([]), json!(["second"])].contains(&found), "{found}");
            found != json!([])
        };
        node.until("the new connector has written records", has_written).await;
    }
}

#[tokio::test]
async fn topic_tracking_and_reset_can_be_disabled() {
    let node = Setup::memory().with("topic.tracking.allow.reset", false).start().await;
    assert_eq!(node.get("/connectors/a/topics").await.status, 200);
    assert_eq!(node.call("PUT", "/connectors/a/topics/reset", None).await.status, 403);
    let setup = Setup::memory().with("topic.tracking.enable", false);
    let node = setup.start().await;
    assert_eq!(node.get("/connectors/a/topics").await.status, 403);
    assert_eq!(node.call("PUT", "/connectors/a/topics/reset", None).await.status, 403);
    let source = [("connector.class", SOURCE), ("topic", "t"), ("source.total", "10"), ("tasks.max", "1")];
    node.create("untracked", &source).await;
    until("the source has written records", async || setup.values("t").await.len() >= 10).await;
    node.stop().await;
    let records = setup.records(setup.get("status.storage.topic")).await;
    assert!(!records.iter().any(|(key, _)| key.as_ref().is_some_and(|key| key.starts_with(b"status-topic-"))));
}

#[tokio::test]
async fn offsets_of_sources_and_sinks_are_shown() {
    let setup = Setup::memory();
    let node = setup.start().await;
    let offsets =
        async |name: &str| node.get(&format!("/connectors/{name}/offsets")).await.body.json()["offsets"].clone();
    let source = [("connector.class", SOURCE), ("topic", "shown"), ("source.total", "30"), ("tasks.max", "2")];
    node.create("from", &source).await;
    let entry = |task: u32| json!({"partition": {"task": task}, "offset": {"seq": 30}});
    until("both tasks have committed", async || offsets("from").await == json!([entry(0), entry(1)])).await;
    node.create("to", &[("connector.class", SINK), ("topics", "shown"), ("tasks.max", "1")]).await;
    until("the sink has received all records", async || faulty::received_records("to").len() == 60).await;
    let committed =
        json!([{"partition": {"kafka_topic": "shown", "kafka_partition": 0}, "offset": {"kafka_offset": 60}}]);
    until("the sink has committed", async || offsets("to").await == committed).await;
    assert_eq!(node.get("/connectors/none/offsets").await.status, 404);
}

/// Simulates a worker on which a connector's plugin is missing. The plugin may exist only on its peers, or on the Java
/// workers that it replaced.
#[tokio::test]
async fn offsets_are_shown_if_class_is_not_installed() {
    let setup = Setup::memory();
    setup.create_topic("read", 1).await;
    setup.start().await.stop().await;
    let connector = |name: &str, (setting, text): (&str, &str)| {
        let config = json!({"name": name, "connector.class": "com.example.Gone", setting: text});
        record(&setup, "config.storage.topic", &format!("connector-{name}"), json!({"properties": config}))
    };
    let offset = |name: &str| {
        let key = json!([name, {"filename": "/f"}]).to_string();
        record(&setup, "offset.storage.topic", &key, json!({"position": 7}))
    };
    setup
        .write(&[
            connector("source", ("topic", "t")),
            offset("source"),
            connector("mirror", ("topics", "read")),
            offset("mirror"),
            connector("sink", ("topics", "read")),
            connector("fresh", ("topics.regex", "r.*")),
        ])
        .await;
    let committed = [(TopicPartition::new("read", 0), 5)];
    setup.backend().committed_offsets().commit("connect-sink", &committed).await.unwrap();
    let node = setup.start().await;
    let source_offsets = json!([{"partition": {"filename": "/f"}, "offset": {"position": 7}}]);
    let sink_offsets =
        json!([{"partition": {"kafka_topic": "read", "kafka_partition": 0}, "offset": {"kafka_offset": 5}}]);
    for (name, offsets) in
        [("source", &source_offsets), ("mirror", &source_offsets), ("sink", &sink_offsets), ("fresh", &json!([]))]
    {
        let reply = node.get(&format!("/connectors/{name}/offsets")).await;
        assert_eq!((reply.status, reply.body.json()), (200, &json!({"offsets": offsets})), "{name}");
    }
}
