//! Tests the behaviours on which the clients and connectors of a Java worker rely.

use std::collections::BTreeMap;

use connect_backend::{ClientSettings, ProducerRecord};
use connect_client::{Client, Settings};
use connect_rest_model::ConnectorStatus;
use serde_json::{Value, json};

use crate::callbacks::subject::{Component, faulty_config};
use crate::scenarios::client::{Reply, call};
use crate::support::faulty::{self, SINK, SOURCE};
use crate::support::node::{Setup, TestNode, WAIT_TIMEOUT, until};
use crate::support::unique;

/// The fields of Kafka Connect's classes for the state of a connector or task, and for a validation.
const KAFKA_STATE_FIELDS: [&str; 5] = ["id", "state", "worker_id", "version", "trace"];
const KAFKA_VALIDATION_FIELDS: [&str; 4] = ["name", "error_count", "groups", "configs"];

async fn send(node: &TestNode, method: &str, path: &str, body: Option<&str>, is_extended: bool) -> Reply {
    let headers = [("Content-Type", "application/json".to_owned()), ("Extended-Response", is_extended.to_string())];
    let headers = headers.map(|(name, value)| (name.to_owned(), value));

    call(&node.url, method, path, &headers, body.map(str::to_owned)).await.unwrap()
}

fn has_other_fields(object: &Value, known: &[&str]) -> bool {
    object.as_object().unwrap().keys().any(|name| !known.contains(&name.as_str()))
}

/// Creates a source whose task fails and then waits for a restart, so that its status has the field `restart`.
async fn create_failing_source(node: &TestNode, name: &str) {
    let config = [
        ("connector.class", SOURCE),
        ("fault.phase", "poll"),
        ("restart.policy", "on-failure"),
        ("restart.backoff.initial.ms", "600000"),
        ("restart.backoff.max.ms", "600000"),
    ];
    node.create(name, &config).await;
    node.wait_for_state(name, Some(0), "FAILED").await;
}

#[tokio::test]
async fn responses_have_only_kafkas_fields_unless_the_client_asks_for_more() {
    for is_extended in [false, true] {
        let node = Setup::memory().start().await;
        let name = unique("failing");
        create_failing_source(&node, &name).await;

        for (method, path, task) in [
            ("GET", format!("/connectors/{name}/status"), "/tasks/0".to_owned()),
            ("GET", format!("/connectors/{name}/tasks/0/status"), String::new()),
            ("GET", "/connectors?expand=status&expand=info".to_owned(), format!("/{name}/status/tasks/0")),
            ("POST", format!("/connectors/{name}/restart?onlyFailed=true"), "/tasks/0".to_owned()),
        ] {
            let reply = send(&node, method, &path, None, is_extended).await;
            let state = reply.body.json().pointer(&task).unwrap();

            assert!(state["trace"].is_string(), "{path}: {state}");
            assert_eq!(has_other_fields(state, &KAFKA_STATE_FIELDS), is_extended, "{path}: {state}");
        }

        let misspelt = json!({"connector.class": "FileStreamSource", "name": "a", "topic": "t", "task.max": "1"});
        let path = "/connector-plugins/FileStreamSource/config/validate";
        let reply = send(&node, "PUT", path, Some(&misspelt.to_string()), is_extended).await;
        assert_eq!(has_other_fields(reply.body.json(), &KAFKA_VALIDATION_FIELDS), is_extended);

        let reply = send(&node, "POST", "/connectors", Some("[]"), is_extended).await;
        assert_eq!(reply.status, 400);
        assert_eq!(reply.body.json()["error_code"], 400);
        assert!(!has_other_fields(reply.body.json(), &["error_code", "message"]));
    }
}

#[tokio::test]
async fn commands_get_the_additional_fields() {
    let node = Setup::memory().start().await;
    let name = unique("failing");
    create_failing_source(&node, &name).await;

    let settings = Settings { urls: vec![node.url.clone()], ..Settings::default() };
    let status = tokio::task::spawn_blocking(move || {
        Client::new(settings).unwrap().get::<ConnectorStatus>(&["connectors", &name, "status"])
    });

    assert!(status.await.unwrap().unwrap().tasks[0].state.restart.is_some());
}

#[tokio::test]
async fn worker_without_brokers_responds_with_500() {
    let setup = Setup::memory();
    let node = setup.start().await;

    setup.faults().set_down(true);
    let is_suspended = async || send(&node, "GET", "/health", None, true).await.body.json()["status"] == "suspended";
    until("the worker is suspended", is_suspended).await;

    let health = send(&node, "GET", "/health", None, false).await;
    assert_eq!(health.status, 500);
    assert_eq!(health.body.json()["status"], "unhealthy");

    let config = json!({"connector.class": SOURCE}).to_string();
    let write = |is_extended| send(&node, "PUT", "/connectors/a/config", Some(&config), is_extended);
    let (plain, extended) = tokio::join!(write(false), write(true));
    assert_eq!((plain.status, extended.status), (500, 503));
    assert!(plain.has_retry_after);

    setup.faults().set_down(false);
}

#[tokio::test]
async fn retry_timeout_skips_a_record_only_into_a_dead_letter_queue() {
    let timeout = ("errors.retry.timeout", "20");

    let queue = ("errors.deadletterqueue.topic.name", "queue");

    for (settings, skips) in [
        (&[timeout, queue][..], true),
        (&[timeout], false),
        (&[queue], false),
        (&[timeout, queue, ("errors.retriable.tolerance", "none")], false),
    ] {
        let setup = Setup::memory();
        let node = setup.start().await;
        let name = unique("retrying");

        let faults = [("phase", "apply"), ("kind", "retriable")];
        let config = faulty_config(Component::SourceTransformation, false, "", &name, &faults);
        let mut config: Vec<_> = config.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        config.extend([
            ("errors.tolerance", "all"),
            ("errors.retry.delay.max.ms", "10"),
            ("errors.deadletterqueue.topic.replication.factor", "1"),
        ]);
        config.extend(settings);
        node.create(&name, &config).await;

        if skips {
            until("a record is in the queue", async || setup.count("queue").await > 0).await;
        } else {
            // Each attempt is followed by at least a millisecond.
            until("the retries outlast the timeout", async || faulty::calls(&name, "apply") > 100).await;
            assert_eq!(node.state(&name, Some(0)).await["skipped"], Value::Null, "{settings:?}");
        }
    }
}

/// Waits for task 0 to fail with this text.
async fn expect_failure(node: &TestNode, name: &str, text: &str) {
    let status = node.wait_for_state(name, Some(0), "FAILED").await;

    assert!(status["trace"].to_string().contains(text), "{status}");
}

#[tokio::test]
async fn broker_address_without_a_port_fails_the_task() {
    let node = Setup::memory().start().await;
    let name = unique("portless");

    // The in-memory backend connects to nothing.
    let brokers = ("producer.override.bootstrap.servers", "broker.invalid");
    node.create(&name, &[("connector.class", SOURCE), ("source.total", "1"), brokers]).await;

    expect_failure(&node, &name, "an address without a port").await;
    assert_eq!(node.state(&name, None).await["state"], "RUNNING");
}

#[tokio::test]
async fn stored_tasks_beyond_tasks_max_fail_at_their_next_start() {
    let setup = Setup::memory();
    let node = setup.start().await;
    let name = unique("excess");
    let config = [("connector.class", SINK), ("topics", "t"), ("tasks", "2"), ("tasks.max", "1")];

    node.create(&name, &config).await;
    node.wait_for_state(&name, None, "FAILED").await;

    // Write the tasks as a Kafka Connect release did before it enforced the limit.
    let topic = setup.get("config.storage.topic");
    let task = json!({"properties": {"task.class": "test.FaultySinkTask", "topics": "t", "name": name}});
    let record = |key: String, value: &Value| ProducerRecord::keyed(topic, key, Some(value.to_string().into()));
    let tasks = [0, 1].map(|number| record(format!("task-{name}-{number}"), &task));
    setup.write(&[&tasks[..], &[record(format!("commit-{name}"), &json!({"tasks": 2}))]].concat()).await;

    expect_failure(&node, &name, "has 2 tasks, more than tasks.max = 1").await;

    node.put_config(&name, &[&config[..], &[("tasks.max.enforce", "false")]].concat()).await;
    node.wait_until_running(&name, 2).await;
}

#[tokio::test]
async fn exactly_once_source_cannot_write_to_its_offset_topic() {
    let setup = Setup::memory().with("exactly.once.source.support", "enabled");
    let node = setup.start().await;

    for topic in ["own-offsets", setup.get("offset.storage.topic")] {
        let name = unique("looping");
        let config = [("connector.class", SOURCE), ("topic", topic), ("offsets.storage.topic", topic)];
        node.create(&name, &config).await;

        expect_failure(&node, &name, "which holds its offsets").await;
    }
}

#[tokio::test]
async fn fenced_task_waits_before_it_restarts() {
    let setup = Setup::memory().with("exactly.once.source.support", "enabled");
    let node = setup.start().await;
    let name = unique("fenced");
    node.create(&name, &[("connector.class", SOURCE), ("source.rate", "50")]).await;
    node.wait_until_running(&name, 1).await;

    let id = format!("{}-{name}-0", setup.get("group.id"));
    let _other = setup.backend().transactional_writer(&ClientSettings::new(), &id, WAIT_TIMEOUT).await.unwrap();

    let path = format!("/connectors/{name}/tasks/0/status");
    let restart = async || send(&node, "GET", &path, None, true).await.body.json()["restart"].clone();
    until("the restart is decided", async || restart().await["attempt"] == 1).await;

    let restart = restart().await;
    let wait_ms = restart["next_at_ms"].as_i64().map_or(0, |at| at - restart["since_ms"].as_i64().unwrap());
    assert!(wait_ms >= 30_000, "{restart}");
}

#[tokio::test]
async fn worker_copies_the_offsets_of_a_dedicated_topic_to_its_own() {
    for exactly_once in ["disabled", "enabled"] {
        let node = Setup::memory().with("exactly.once.source.support", exactly_once).start().await;
        let name = unique("copied");
        let config = [("connector.class", SOURCE), ("source.total", "10")];
        let offsets = async || node.get(&format!("/connectors/{name}/offsets")).await.body.json()["offsets"].clone();

        node.create(&name, &[&config[..], &[("offsets.storage.topic", "own-offsets")]].concat()).await;
        until("the offset is committed", async || offsets().await[0]["offset"]["seq"] == 10).await;
        node.change_state(&name, "stop").await;
        node.wait_for_state(&name, None, "STOPPED").await;

        assert_eq!(node.put_config(&name, &config).await.status, 200);

        until("the copy is found", async || offsets().await[0]["offset"]["seq"] == 10).await;
    }
}

/// Returns the connectors by the worker that runs their task, once all of these tasks are running.
async fn connectors_by_worker(node: &TestNode) -> Option<BTreeMap<String, Vec<String>>> {
    let names = node.get("/connectors").await.body.json().as_array()?.clone();
    let mut by_worker: BTreeMap<String, Vec<String>> = BTreeMap::new();

    for name in names.iter().filter_map(Value::as_str) {
        let task = Some(node.state(name, Some(0)).await).filter(|task| task["state"] == "RUNNING")?;
        by_worker.entry(task["worker_id"].to_string()).or_default().push(name.to_owned());
    }

    Some(by_worker)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workers_even_out_their_load_after_deletions() {
    let setup = Setup::memory();
    let nodes = [setup.start().await, setup.start().await];
    let node = &nodes[0];
    let wait_for_loads = async |expected: [usize; 2]| {
        let loads = async || Some(connectors_by_worker(node).await?.values().map(Vec::len).collect::<Vec<_>>());
        until("the loads are even", async || loads().await.is_some_and(|loads| loads == expected)).await;
    };

    for _ in 0..4 {
        node.create(&unique("even"), &[("connector.class", SINK), ("topics", "t")]).await;
    }
    wait_for_loads([2, 2]).await;

    let (_, connectors) = connectors_by_worker(node).await.unwrap().pop_first().unwrap();
    for name in connectors {
        node.delete(&name).await;
    }
    wait_for_loads([1, 1]).await;
}

#[tokio::test]
async fn worker_reports_loggers_as_java_does() {
    const PACKAGE: &str = "org.apache.kafka.connect";

    let directory = tempfile::tempdir().unwrap();
    let node = Setup::memory().start_standalone(&directory.path().join("offsets")).await;
    let list = async |is_extended| send(&node, "GET", "/admin/loggers", None, is_extended).await.body.json().clone();
    let set = async |target: &str, level: &str| {
        let body = json!({"level": level}).to_string();
        send(&node, "PUT", &format!("/admin/loggers/{target}"), Some(&body), false).await
    };

    let changed = set(PACKAGE, "FATAL").await.body.json().clone();
    let changed: Vec<String> = serde_json::from_value(changed).unwrap();
    assert!(changed.len() > 1 && changed.iter().all(|name| name.starts_with(PACKAGE)), "{changed:?}");

    let listed = list(false).await;
    assert!(listed.as_object().unwrap().keys().all(|name| name == "root" || name.starts_with(PACKAGE)), "{listed}");
    assert_eq!(list(true).await["connect_storage"]["level"], "FATAL");

    assert_eq!(set("org.apache.kafka.clients?scope=cluster", "OFF").await.status, 204);
    assert_eq!(list(false).await["org.apache.kafka.clients"]["level"], "OFF");
}
