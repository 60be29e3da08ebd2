//! Tests for exactly-once sources. They check the committed records, the fencing records in the config topic, and the
//! configs that are rejected.
//!
//! A *zombie producer* belongs to an old task instance and still has an open transaction. Fencing prevents it from
//! committing.

mod remote_cluster;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use connect_backend::{BackendError, ClientSettings, ProducerRecord, TransactionalWriter};
use serde_json::{Value, json};

use crate::scenarios::client::{Body, call_with_retry};
use crate::support::node::{Setup, TestNode, WAIT_TIMEOUT, settings, test_on_all_backends, until};
use crate::support::{faulty, unique};

/// A source whose tasks each emit consecutive numbers, resuming after the last committed one.
const COUNTING_SOURCE: &str = "VerifiableSource";
const FILE_SOURCE: &str = "FileStreamSource";

test_on_all_backends!(
    records_are_committed_once_across_restarts_and_reconfiguration,
    old_producers_are_fenced_when_task_count_shrinks,
    offset_reset_fences_zombie_producers,
    connector_can_use_its_own_offsets_topic,
    one_connector_can_enable_exactly_once,
    polls_of_a_backlog_share_transactions_unless_the_task_blocks,
);

fn exactly_once(setup: Setup) -> Setup {
    setup.with_long_shutdown_timeouts().with("exactly.once.source.support", "enabled")
}

/// Returns the config of a counting connector with `tasks` tasks.
fn counting_config<'a>(topic: &'a str, tasks: &'a str) -> [(&'static str, &'a str); 4] {
    [("connector.class", COUNTING_SOURCE), ("topic", topic), ("throughput", "200"), ("tasks.max", tasks)]
}

/// Returns the committed numbers of each task, in topic order.
async fn numbers(setup: &Setup, topic: &str) -> BTreeMap<i64, Vec<i64>> {
    let mut by_task = BTreeMap::<_, Vec<_>>::new();
    for (key, value) in setup.records(topic).await {
        let number = |bytes: Option<Bytes>| serde_json::from_slice::<i64>(&bytes.expect("no tombstone")).unwrap();
        by_task.entry(number(key)).or_default().push(number(value));
    }
    by_task
}

/// Waits until each of `tasks` tasks has committed `more` additional numbers.
async fn wait_for_progress(setup: &Setup, topic: &str, tasks: i64, more: usize) {
    let lengths = async || {
        let numbers = numbers(setup, topic).await;
        (0..tasks).map(|task| numbers.get(&task).map_or(0, Vec::len)).collect::<Vec<_>>()
    };
    let before = lengths().await;
    let has_grown = async || lengths().await.iter().zip(&before).all(|(now, before)| *now >= before + more);
    until("all tasks commit records", has_grown).await;
}

/// Returns all values of a key in the config topic.
async fn config_values(setup: &Setup, key: &str) -> Vec<Value> {
    let records = setup.records(setup.get("config.storage.topic")).await;
    let matching = records.into_iter().filter(|(record_key, _)| record_key.as_deref() == Some(key.as_bytes()));
    matching.map(|(_, value)| serde_json::from_slice(&value.expect("the key has no tombstone")).unwrap()).collect()
}

/// Stops a connector and waits until its tasks have stopped.
async fn stop(node: &TestNode, name: &str) {
    node.change_state(name, "stop").await;
    let has_no_tasks = async || node.get(&format!("/connectors/{name}/status")).await.body.json()["tasks"] == json!([]);
    until("the tasks have stopped", has_no_tasks).await;
}

/// Returns a zombie producer for a task. It simulates a worker that froze just before committing the number -1.
async fn zombie_producer(setup: &Setup, name: &str, task: i64, topic: &str) -> Arc<dyn TransactionalWriter> {
    let id = format!("{}-{name}-{task}", setup.get("group.id"));
    let zombie = setup.backend().transactional_writer(&ClientSettings::new(), &id, WAIT_TIMEOUT).await.unwrap();
    zombie.begin().unwrap();
    let record = ProducerRecord::keyed(topic.to_owned(), task.to_string(), Some("-1".into()));
    zombie.send(&[record]).await.unwrap();
    zombie
}

async fn records_are_committed_once_across_restarts_and_reconfiguration(setup: Setup) {
    let setup = exactly_once(setup);
    let (topic, name) = (unique("once"), unique("counts"));
    setup.create_topic(&topic, 1).await;
    let config = |boundary: &'static str, tasks: &'static str| {
        let interval = ("transaction.boundary.interval.ms", "100");
        [&counting_config(&topic, tasks)[..], &[("transaction.boundary", boundary), interval]].concat()
    };
    let node = setup.start().await;
    node.create(&name, &config("poll", "2")).await;
    wait_for_progress(&setup, &topic, 2, 50).await;
    assert_eq!(config_values(&setup, &format!("tasks-fencing-{name}")).await, [json!({"task-count": 2})]);
    assert_eq!(node.restart_task(&name, 1).await.status, 204);
    wait_for_progress(&setup, &topic, 2, 50).await;
    assert_eq!(node.put_config(&name, &config("interval", "3")).await.status, 200);
    wait_for_progress(&setup, &topic, 3, 50).await;
    node.stop().await;
    let node = setup.start().await;
    wait_for_progress(&setup, &topic, 3, 50).await;
    node.change_state(&name, "pause").await;
    node.wait_for_state(&name, Some(0), "PAUSED").await;
    node.stop().await;
    for (task, numbers) in numbers(&setup, &topic).await {
        assert!(numbers.iter().copied().eq(0..numbers.len() as i64), "task {task}: {numbers:?}");
    }
    let fencing_records = config_values(&setup, &format!("tasks-fencing-{name}")).await;
    assert_eq!(
        fencing_records,
        [json!({"task-count": 2}), json!({"task-count": 3})],
        "a restart must not write a fencing record"
    );
}

async fn old_producers_are_fenced_when_task_count_shrinks(setup: Setup) {
    let setup = exactly_once(setup);
    let (topic, name) = (unique("shrinks"), unique("shrinks"));
    setup.create_topic(&topic, 1).await;
    let node = setup.start().await;
    node.create(&name, &counting_config(&topic, "3")).await;
    wait_for_progress(&setup, &topic, 3, 10).await;
    stop(&node, &name).await;
    let zombie = zombie_producer(&setup, &name, 2, &topic).await;
    assert_eq!(node.put_config(&name, &counting_config(&topic, "1")).await.status, 200);
    node.change_state(&name, "resume").await;
    node.wait_until_running(&name, 1).await;
    let committed = zombie.commit(WAIT_TIMEOUT).await;
    assert!(matches!(committed, Err(BackendError::Fenced(_))), "{committed:?}");
    wait_for_progress(&setup, &topic, 1, 10).await;
    assert!(!numbers(&setup, &topic).await[&2].contains(&-1));
    let fencing_records = config_values(&setup, &format!("tasks-fencing-{name}")).await;
    assert_eq!(fencing_records, [json!({"task-count": 3}), json!({"task-count": 1})]);
    node.stop().await;
}

async fn offset_reset_fences_zombie_producers(setup: Setup) {
    let setup = exactly_once(setup);
    let (topic, name) = (unique("moved"), unique("moved"));
    setup.create_topic(&topic, 1).await;
    let node = setup.start().await;
    node.create(&name, &counting_config(&topic, "2")).await;
    wait_for_progress(&setup, &topic, 2, 10).await;
    stop(&node, &name).await;
    let zombie = zombie_producer(&setup, &name, 1, &topic).await;
    let reset_response = call_with_retry(&node.url, "DELETE", &format!("/connectors/{name}/offsets"), None).await;
    assert_eq!(reset_response.status, 200, "{}", reset_response.body.json());
    let committed = zombie.commit(WAIT_TIMEOUT).await;
    assert!(matches!(committed, Err(BackendError::Fenced(_))), "{committed:?}");
    node.change_state(&name, "resume").await;
    wait_for_progress(&setup, &topic, 2, 10).await;
    node.stop().await;
    let restarted_from_zero = |numbers: &Vec<i64>| numbers.iter().filter(|number| **number == 0).count() == 2;
    assert!(numbers(&setup, &topic).await.values().all(restarted_from_zero), "both tasks must restart from zero");
    let fencing_records = config_values(&setup, &format!("tasks-fencing-{name}")).await;
    assert_eq!(fencing_records, [json!({"task-count": 2}), json!({"task-count": 0}), json!({"task-count": 2})]);
}

/// The connector gets its own offsets topic after it has already committed offsets to the worker's offsets topic.
async fn one_connector_can_enable_exactly_once(setup: Setup) {
    let setup = setup.with_long_shutdown_timeouts();
    let (topic, name, other_name) = (unique("alone"), unique("alone"), unique("other"));
    let (other_topic, file) = (unique("other"), tempfile::NamedTempFile::new().unwrap());
    setup.create_topic(&topic, 1).await;
    setup.create_topic(&other_topic, 1).await;
    std::fs::write(&file, "one\ntwo\n").unwrap();
    let has_records = async |topic: &str, count| setup.records(topic).await.len() == count;

    let source = [("connector.class", FILE_SOURCE), ("file", file.path().to_str().unwrap())];
    let enabled = [("topic", &*topic), ("exactly.once.enable", "true"), ("exactly.once.support", "required")];
    let node = setup.start().await;
    node.create(&name, &[&source[..], &enabled].concat()).await;
    node.create(&other_name, &[&source[..], &[("topic", &*other_topic)]].concat()).await;
    until("both sources have written", async || has_records(&topic, 2).await && has_records(&other_topic, 2).await)
        .await;
    assert_eq!(config_values(&setup, &format!("tasks-fencing-{name}")).await, [json!({"task-count": 1})]);
    assert!(config_values(&setup, &format!("tasks-fencing-{other_name}")).await.is_empty());

    stop(&node, &name).await;
    let zombie = zombie_producer(&setup, &name, 0, &topic).await;
    let reset_response = call_with_retry(&node.url, "DELETE", &format!("/connectors/{name}/offsets"), None).await;
    assert_eq!(reset_response.status, 200, "{}", reset_response.body.json());
    let committed = zombie.commit(WAIT_TIMEOUT).await;
    assert!(matches!(committed, Err(BackendError::Fenced(_))), "{committed:?}");

    node.change_state(&name, "resume").await;
    until("the file is read again", async || has_records(&topic, 4).await).await;
    node.stop().await;
}

async fn connector_can_use_its_own_offsets_topic(setup: Setup) {
    let setup = exactly_once(setup);
    let (topic, name, own_topic) = (unique("apart"), unique("apart"), unique("own-offsets"));
    setup.create_topic(&topic, 1).await;
    let node = setup.start().await;
    node.create(&name, &counting_config(&topic, "1")).await;
    wait_for_progress(&setup, &topic, 1, 10).await;
    let config = [&counting_config(&topic, "1")[..], &[("offsets.storage.topic", own_topic.as_str())]].concat();
    assert_eq!(node.put_config(&name, &config).await.status, 200);
    until("the offsets topic exists and has offsets", async || !setup.values(&own_topic).await.is_empty()).await;
    stop(&node, &name).await;
    let before = numbers(&setup, &topic).await.remove(&0).expect("the only task has written numbers");
    assert!(before.iter().copied().eq(0..before.len() as i64), "{before:?}");
    let path = format!("/connectors/{name}/offsets");
    let shown = node.get(&path).await.body.json()["offsets"].as_array().map(Vec::len);
    assert_eq!(shown, Some(1), "only the offset from the connector's own topic must be shown");
    assert_eq!(call_with_retry(&node.url, "DELETE", &path, None).await.status, 200);
    assert_eq!(*node.get(&path).await.body.json(), json!({"offsets": []}));
    node.change_state(&name, "resume").await;
    wait_for_progress(&setup, &topic, 1, 10).await;
    node.stop().await;
    let numbers = numbers(&setup, &topic).await.remove(&0).expect("the only task has written numbers");
    assert_eq!(numbers[before.len()], 0, "the task must restart from zero");
}

async fn polls_of_a_backlog_share_transactions_unless_the_task_blocks(setup: Setup) {
    let setup = exactly_once(setup);
    let node = setup.start().await;

    for (class, shares_transactions) in [(faulty::SOURCE, true), (faulty::BLOCKING_SOURCE, false)] {
        let topic = unique("backlog");
        setup.create_topic(&topic, 1).await;

        let config = [("connector.class", class), ("topic", &*topic), ("source.total", "100"), ("source.batch", "10")];
        node.create(&topic, &config).await;
        until("all records are committed", async || setup.records(&topic).await.len() == 100).await;

        // The metric is updated just after the commit.
        let series = format!("kafka_connect_source_task_transaction_size_max{{connector=\"{topic}\",task=\"0\"}} ");
        let has_expected_size = async || {
            let Body::Other(text) = node.get("/metrics").await.body else { panic!("the metrics are not plain text") };
            let largest = text.lines().find_map(|line| line.strip_prefix(&series)?.parse::<f64>().ok());

            largest.is_some_and(|largest| (largest > 10.0) == shares_transactions)
        };
        until("the largest transaction has the expected size", has_expected_size).await;
    }

    node.stop().await;
}

/// The transaction interval applies even though `offset.flush.interval.ms` is much shorter.
#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn transaction_stays_open_for_boundary_interval() {
    let setup = exactly_once(Setup::memory());
    let (topic, name) = (unique("long"), unique("long"));
    setup.create_topic(&topic, 1).await;
    let node = setup.start().await;
    let interval = [("transaction.boundary", "interval"), ("transaction.boundary.interval.ms", "3000")];
    node.create(&name, &[&counting_config(&topic, "1")[..], &interval].concat()).await;
    until("the first transaction is committed", async || !setup.values(&topic).await.is_empty()).await;
    let first = setup.values(&topic).await.len();
    assert!(first > 100, "the first transaction has only {first} records at 200 records per second");
    node.stop().await;
}

/// Simulates a connector that was created before exactly-once support was enabled, when `transaction.boundary` had no
/// effect.
#[tokio::test]
async fn task_fails_if_connector_boundaries_are_unsupported() {
    let (setup, topic, name) = (Setup::memory(), unique("endless"), unique("endless"));
    setup.create_topic(&topic, 1).await;
    setup.start().await.stop().await;
    // Write the config directly to the topic, because validation rejects it for this plugin. Such a config can exist if
    // another version of the plugin was able to define its own transaction boundaries.
    let config =
        [&counting_config(&topic, "1")[..], &[("name", &name), ("transaction.boundary", "connector")]].concat();
    let stored = json!({"properties": settings(&config)}).to_string();
    let key = Bytes::from(format!("connector-{name}"));
    setup.write(&[ProducerRecord::keyed(setup.get("config.storage.topic"), key, Some(stored.into()))]).await;
    let node = exactly_once(setup).start().await;
    let failed = node.wait_for_state(&name, Some(0), "FAILED").await;
    let trace = failed["trace"].as_str().unwrap_or_default();
    assert!(trace.contains("transaction.boundary") && trace.contains("interval"), "{trace}");
    node.stop().await;
}

/// Validates a config and returns the names of the invalid settings.
async fn invalid_settings(node: &TestNode, class: &str, config: &[(&str, &str)]) -> BTreeSet<String> {
    let base_config = [("name", "asks"), ("connector.class", class), ("topic", "t"), ("file", "/f")];
    let config = [&base_config[..], config].concat();
    let path = format!("/connector-plugins/{class}/config/validate");
    let reply = node.call("PUT", &path, Some(settings(&config).to_string())).await;
    let body = reply.body.json();
    let values = body["configs"].as_array().expect("settings").iter().map(|config| &config["value"]);
    let invalid = values.filter(|value| value["errors"] != json!([]));
    invalid.map(|value| value["name"].as_str().expect("a name").to_owned()).collect()
}

#[tokio::test]
async fn validation_rejects_unsupported_exactly_once_settings() {
    let (required, connector_boundary) = (("exactly.once.support", "required"), ("transaction.boundary", "connector"));
    let only_name_of = |setting: (&str, &str)| BTreeSet::from([setting.0.to_owned()]);
    let node = exactly_once(Setup::memory()).start().await;
    assert_eq!(
        invalid_settings(&node, FILE_SOURCE, &[required, ("transaction.boundary", "interval")]).await,
        BTreeSet::new()
    );
    assert_eq!(
        invalid_settings(&node, COUNTING_SOURCE, &[required]).await,
        only_name_of(required),
        "the connector does not declare exactly-once support"
    );
    assert_eq!(invalid_settings(&node, FILE_SOURCE, &[connector_boundary]).await, only_name_of(connector_boundary));
    let node = Setup::memory().start().await;
    assert_eq!(invalid_settings(&node, FILE_SOURCE, &[required]).await, only_name_of(required));
    let enable = ("exactly.once.enable", "true");
    assert_eq!(invalid_settings(&node, FILE_SOURCE, &[enable, required]).await, BTreeSet::new());
    assert_eq!(invalid_settings(&node, FILE_SOURCE, &[enable]).await, only_name_of(enable));
    assert_eq!(invalid_settings(&node, COUNTING_SOURCE, &[enable, required]).await, only_name_of(required));
    assert_eq!(
        invalid_settings(&node, FILE_SOURCE, &[connector_boundary]).await,
        only_name_of(connector_boundary),
        "a Java worker rejects this too"
    );
}
