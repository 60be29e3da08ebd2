//! Tests the behaviours that `strict.compatibility=true` selects, and that they are absent without it.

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

fn setup(is_strict: bool) -> Setup {
    Setup::memory().with("strict.compatibility", is_strict)
}

async fn send(node: &TestNode, method: &str, path: &str, body: Option<&str>, asks_for_extended: bool) -> Reply {
    let mut headers = vec![("Content-Type".to_owned(), "application/json".to_owned())];
    if asks_for_extended {
        headers.push(("Extended-Response".to_owned(), "true".to_owned()));
    }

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
async fn strict_responses_have_only_the_fields_and_status_codes_of_kafka() {
    for (is_strict, asks_for_extended) in [(true, false), (true, true), (false, false)] {
        let is_extended = !is_strict || asks_for_extended;
        let node = setup(is_strict).start().await;
        let name = unique("failing");
        create_failing_source(&node, &name).await;

        for (method, path, task) in [
            ("GET", format!("/connectors/{name}/status"), "/tasks/0".to_owned()),
            ("GET", format!("/connectors/{name}/tasks/0/status"), String::new()),
            ("GET", "/connectors?expand=status&expand=info".to_owned(), format!("/{name}/status/tasks/0")),
            ("POST", format!("/connectors/{name}/restart?onlyFailed=true"), "/tasks/0".to_owned()),
        ] {
            let reply = send(&node, method, &path, None, asks_for_extended).await;
            let state = reply.body.json().pointer(&task).unwrap();

            assert!(state["trace"].is_string(), "{path}: {state}");
            assert_eq!(has_other_fields(state, &KAFKA_STATE_FIELDS), is_extended, "{path}: {state}");
        }

        let misspelt = json!({"connector.class": "FileStreamSource", "name": "a", "topic": "t", "task.max": "1"});
        let path = "/connector-plugins/FileStreamSource/config/validate";
        let reply = send(&node, "PUT", path, Some(&misspelt.to_string()), asks_for_extended).await;
        assert_eq!(has_other_fields(reply.body.json(), &KAFKA_VALIDATION_FIELDS), is_extended);

        let reply = send(&node, "POST", "/connectors", Some("[]"), asks_for_extended).await;
        let status = if is_extended { 400 } else { 500 };
        assert_eq!(reply.status, status);
        assert_eq!(reply.body.json()["error_code"], status);
        assert!(!has_other_fields(reply.body.json(), &["error_code", "message"]));

        let own_route = format!("/connectors/{name}/savepoints");
        assert_eq!(send(&node, "POST", &own_route, Some("[]"), asks_for_extended).await.status, 400);
    }
}

#[tokio::test]
async fn commands_get_the_additional_fields_from_a_strict_worker() {
    let node = setup(true).start().await;
    let name = unique("failing");
    create_failing_source(&node, &name).await;

    let settings = Settings { urls: vec![node.url.clone()], ..Settings::default() };
    let status = tokio::task::spawn_blocking(move || {
        Client::new(settings).unwrap().get::<ConnectorStatus>(&["connectors", &name, "status"])
    });

    assert!(status.await.unwrap().unwrap().tasks[0].state.restart.is_some());
}

#[tokio::test]
async fn strict_worker_without_brokers_responds_with_500() {
    let setup = setup(true);
    let node = setup.start().await;

    setup.faults().set_down(true);
    let is_suspended = async || send(&node, "GET", "/health", None, true).await.body.json()["status"] == "suspended";
    until("the worker is suspended", is_suspended).await;

    let health = node.get("/health").await;
    assert_eq!(health.status, 500);
    assert_eq!(health.body.json()["status"], "unhealthy");

    let config = json!({"connector.class": SOURCE}).to_string();
    let write = |asks_for_extended| send(&node, "PUT", "/connectors/a/config", Some(&config), asks_for_extended);
    let (plain, extended) = tokio::join!(write(false), write(true));
    assert_eq!((plain.status, extended.status), (500, 503));
    assert!(plain.has_retry_after);

    setup.faults().set_down(false);
}

#[tokio::test]
async fn configured_retry_timeout_ends_the_retries_of_a_strict_worker() {
    let timeout = ("errors.retry.timeout", "20");

    for (is_strict, settings, skips) in [
        (true, &[timeout][..], true),
        (true, &[], false),
        (true, &[timeout, ("errors.retriable.tolerance", "none")], false),
        (false, &[timeout], false),
    ] {
        let setup = setup(is_strict);
        let node = setup.start().await;
        let name = unique("retrying");

        let faults = [("phase", "apply"), ("kind", "retriable")];
        let config = faulty_config(Component::SourceTransformation, false, "", &name, &faults);
        let mut config: Vec<_> = config.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        config.extend([
            ("errors.tolerance", "all"),
            ("errors.retry.delay.max.ms", "10"),
            ("errors.deadletterqueue.topic.name", "queue"),
            ("errors.deadletterqueue.topic.replication.factor", "1"),
        ]);
        config.extend(settings);
        node.create(&name, &config).await;

        if skips {
            until("a record is in the queue", async || setup.count("queue").await > 0).await;
        } else {
            // Each attempt is followed by at least a millisecond.
            until("the retries outlast the timeout", async || faulty::calls(&name, "apply") > 100).await;
            assert_eq!(setup.count("queue").await, 0, "{settings:?}");
        }
    }
}

/// Waits for task 0 to fail with this text on a strict worker, and to run on another.
async fn expect_failure_if_strict(node: &TestNode, name: &str, is_strict: bool, text: &str) {
    let status = node.wait_for_state(name, Some(0), if is_strict { "FAILED" } else { "RUNNING" }).await;

    assert_eq!(status["trace"].to_string().contains(text), is_strict, "{status}");
}

#[tokio::test]
async fn broker_address_without_a_port_fails_the_task_of_a_strict_worker() {
    for is_strict in [true, false] {
        let node = setup(is_strict).start().await;
        let name = unique("portless");

        // The in-memory backend connects to nothing.
        let brokers = ("producer.override.bootstrap.servers", "broker.invalid");
        node.create(&name, &[("connector.class", SOURCE), ("source.total", "1"), brokers]).await;

        expect_failure_if_strict(&node, &name, is_strict, "an address without a port").await;
        assert_eq!(node.state(&name, None).await["state"], "RUNNING");
    }
}

#[tokio::test]
async fn stored_tasks_beyond_tasks_max_fail_at_their_next_start_on_a_strict_worker() {
    for is_strict in [true, false] {
        let setup = setup(is_strict);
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

        expect_failure_if_strict(&node, &name, is_strict, "has 2 tasks, more than tasks.max = 1").await;

        node.put_config(&name, &[&config[..], &[("tasks.max.enforce", "false")]].concat()).await;
        node.wait_until_running(&name, 2).await;
    }
}

#[tokio::test]
async fn exactly_once_source_of_a_strict_worker_cannot_write_to_its_offset_topic() {
    let setup = setup(true).with("exactly.once.source.support", "enabled");
    let node = setup.start().await;

    for topic in ["own-offsets", setup.get("offset.storage.topic")] {
        let name = unique("looping");
        let config = [("connector.class", SOURCE), ("topic", topic), ("offsets.storage.topic", topic)];
        node.create(&name, &config).await;

        expect_failure_if_strict(&node, &name, true, "which holds its offsets").await;
    }
}

#[tokio::test]
async fn fenced_task_of_a_strict_worker_waits_before_it_restarts() {
    for is_strict in [true, false] {
        let setup = setup(is_strict).with("exactly.once.source.support", "enabled");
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
        assert_eq!(wait_ms >= 30_000, is_strict, "{restart}");
    }
}

#[tokio::test]
async fn strict_worker_copies_the_offsets_of_a_dedicated_topic_to_its_own() {
    for (is_strict, exactly_once) in [(true, "disabled"), (true, "enabled"), (false, "disabled")] {
        let node = setup(is_strict).with("exactly.once.source.support", exactly_once).start().await;
        let name = unique("copied");
        let config = [("connector.class", SOURCE), ("source.total", "10")];
        let offsets = async || node.get(&format!("/connectors/{name}/offsets")).await.body.json()["offsets"].clone();

        node.create(&name, &[&config[..], &[("offsets.storage.topic", "own-offsets")]].concat()).await;
        until("the offset is committed", async || offsets().await[0]["offset"]["seq"] == 10).await;
        node.change_state(&name, "stop").await;
        node.wait_for_state(&name, None, "STOPPED").await;

        assert_eq!(node.put_config(&name, &config).await.status, 200);

        if is_strict {
            until("the copy is found", async || offsets().await[0]["offset"]["seq"] == 10).await;
        } else {
            assert_eq!(offsets().await, json!([]));
        }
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
async fn strict_worker_reports_loggers_as_java_does() {
    const PACKAGE: &str = "org.apache.kafka.connect";

    let directory = tempfile::tempdir().unwrap();
    let node = setup(true).start_standalone(&directory.path().join("offsets")).await;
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
