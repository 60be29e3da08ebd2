//! Tests for connector lifecycle operations: pause, stop, resume, delete, reconfigure and restart. They check what
//! keeps running, and that no record is lost or duplicated.
//!
//! The connectors are the fault-injecting test plugins in `support::faulty`. A worker is suspended when it cannot renew
//! its lease through Kafka. Its tasks then wait.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use connect_backend::ProducerRecord;
use serde_json::{Value, json};

use crate::scenarios::client::Body;
use crate::support::broker::Broker;
use crate::support::faulty::{self, SINK, SOURCE};
use crate::support::node::{Setup, TestNode, WAIT_TIMEOUT, let_time_pass, test_on_all_backends, until};
use crate::support::process::holds_within;
use crate::support::unique;

test_on_all_backends!(
    pause_survives_worker_restart,
    stop_removes_tasks_and_resume_restores_them,
    delete_removes_everything_but_offsets,
    only_reconfigured_connector_restarts,
    identical_config_restarts_connector_but_not_tasks,
    sink_task_count_can_change,
    connector_name_can_be_reused,
    clean_restarts_do_not_lose_or_duplicate_records,
    last_of_rapid_config_changes_wins,
    connectors_can_be_created_concurrently,
    failed_task_stays_failed_until_restarted,
    retriable_errors_preserve_records_and_order,
);

/// Raises the shutdown and flush timeouts, so that stopping tasks can commit everything even when brokers take seconds
/// on a busy machine.
fn with_long_timeouts(setup: Setup) -> Setup {
    setup.with("task.shutdown.graceful.timeout.ms", 20_000).with("offset.flush.timeout.ms", 20_000)
}

/// Pauses a single-task source and waits until every record that it polled is written.
async fn pause(node: &TestNode, source: &str) {
    let all_written = async || {
        let Body::Other(metrics) = node.get("/metrics").await.body else { panic!("metrics are text") };
        let count = |what: &str| {
            let series = format!("source_record_{what}_total{{connector=\"{source}\",task=\"0\"}} ");
            metrics.lines().find_map(|line| line.split_once(&series)?.1.parse::<u64>().ok())
        };
        count("poll").is_some_and(|polled| count("write") == Some(polled))
    };

    for _ in 0..6 {
        node.change_state(source, "pause").await;
        node.wait_for_state(source, None, "PAUSED").await;
        node.wait_for_state(source, Some(0), "PAUSED").await;

        if holds_within(Duration::from_secs(10), &all_written).await {
            return;
        }

        // A pause that arrives during a conversion holds that batch back until the task resumes.
        node.change_state(source, "resume").await;
        node.wait_until_running(source, 1).await;
    }

    panic!("the records of {source} are still in flight");
}

/// Builds records with the sequence number as key and value, distributed round-robin over the partitions.
fn numbered_records(topic: &str, partitions: i32, numbers: std::ops::Range<i64>) -> Vec<ProducerRecord> {
    let record = |number: i64| ProducerRecord {
        partition: Some((number % i64::from(partitions)) as i32),
        ..ProducerRecord::keyed(topic, number.to_string(), Some(number.to_string().into()))
    };
    numbers.map(record).collect()
}

/// Returns the sequence numbers that the fault-injecting source wrote to its topic, in partition order.
async fn sequences(setup: &Setup, topic: &str) -> Vec<i64> {
    let sequence = |value: &[u8]| serde_json::from_slice::<serde_json::Value>(value).unwrap()["seq"].as_i64().unwrap();
    setup.values(topic).await.iter().map(|value| sequence(value.as_ref().unwrap())).collect()
}

async fn pause_survives_worker_restart(setup: Setup) {
    let (name, topic, setup) = (unique("pauses"), unique("topic"), with_long_timeouts(setup));
    let node = setup.start().await;
    node.create(&name, &[("connector.class", SOURCE), ("topic", &topic), ("source.rate", "200")]).await;
    node.wait_until_running(&name, 1).await;
    pause(&node, &name).await;
    node.stop().await;
    // Records that were in flight at the pause have arrived by now.
    let count = setup.values(&topic).await.len();
    let node = setup.start().await;
    node.wait_for_state(&name, None, "PAUSED").await;
    node.wait_for_state(&name, Some(0), "PAUSED").await;
    assert_eq!(setup.values(&topic).await.len(), count, "a paused source must not write");
    node.change_state(&name, "resume").await;
    node.wait_until_running(&name, 1).await;
    node.until("the source resumes writing", async || setup.values(&topic).await.len() > count + 20).await;
    node.stop().await;
    let written_numbers = sequences(&setup, &topic).await;
    assert_eq!(written_numbers, (0..written_numbers.len() as i64).collect::<Vec<_>>());
}

async fn stop_removes_tasks_and_resume_restores_them(setup: Setup) {
    let (name, topic) = (unique("stops"), unique("topic"));
    let node = setup.start().await;
    let config = [("connector.class", SOURCE), ("topic", &topic), ("source.rate", "200"), ("tasks.max", "2")];
    node.create(&name, &config).await;
    node.wait_until_running(&name, 2).await;
    node.change_state(&name, "stop").await;
    node.wait_for_state(&name, None, "STOPPED").await;
    let no_tasks = async || {
        node.get(&format!("/connectors/{name}/status")).await.body.json()["tasks"] == json!([])
            && node.get(&format!("/connectors/{name}/tasks")).await.body.json() == &json!([])
    };
    node.until("the tasks are gone", no_tasks).await;
    node.stop().await;
    let node = setup.start().await;
    node.wait_for_state(&name, None, "STOPPED").await;
    node.change_state(&name, "resume").await;
    node.wait_until_running(&name, 2).await;
    node.change_state(&name, "stop").await;
    node.wait_for_state(&name, None, "STOPPED").await;
    // The transition from stopped to paused must work too.
    node.change_state(&name, "pause").await;
    node.wait_for_state(&name, None, "PAUSED").await;
    node.change_state(&name, "resume").await;
    node.wait_until_running(&name, 2).await;
}

async fn delete_removes_everything_but_offsets(setup: Setup) {
    let (name, topic, setup) = (unique("goes"), unique("topic"), with_long_timeouts(setup));
    let node = setup.start().await;
    let config = [("connector.class", SOURCE), ("topic", &*topic), ("source.total", "50")];
    node.create(&name, &config).await;
    node.until("all records are written", async || setup.values(&topic).await.len() == 50).await;
    node.delete(&name).await;
    let gone = async || node.get(&format!("/connectors/{name}/status")).await.status == 404;
    node.until("the status is gone", gone).await;
    assert_eq!(node.get(&format!("/connectors/{name}")).await.status, 404);
    assert_eq!(node.get(&format!("/connectors/{name}/tasks/0/status")).await.status, 404);
    let status_topic = setup.get("status.storage.topic").to_owned();
    let last_values = async || -> BTreeMap<_, _> { setup.records(&status_topic).await.into_iter().collect() };
    let tombstoned = async || {
        last_values().await.iter().all(|(key, value)| {
            let key = String::from_utf8_lossy(key.as_ref().unwrap());
            !key.contains(&name) || value.is_none()
        })
    };
    node.until("the statuses are tombstones", tombstoned).await;
    let config = [("connector.class", SOURCE), ("topic", &*topic), ("source.total", "80")];
    node.create(&name, &config).await;
    node.until("the source resumes from its offset", async || setup.values(&topic).await.len() >= 80).await;
    node.stop().await;
    assert_eq!(sequences(&setup, &topic).await, (0..80).collect::<Vec<_>>());
}

async fn only_reconfigured_connector_restarts(setup: Setup) {
    let (changed, other) = (unique("changed"), unique("untouched"));
    let node = setup.start().await;
    let config = |rate| [("connector.class", SOURCE), ("source.rate", rate), ("tasks.max", "2")];
    for name in [&changed, &other] {
        node.create(name, &[&config("10")[..], &[("topic", name)]].concat()).await;
        node.wait_until_running(name, 2).await;
    }
    let connector_and_task_starts = |name: &str| (faulty::calls(name, "connector.start"), faulty::calls(name, "start"));
    assert_eq!(connector_and_task_starts(&changed), (1, 2));
    assert_eq!(node.put_config(&changed, &[&config("20")[..], &[("topic", &changed)]].concat()).await.status, 200);
    node.until("the connector and its tasks restart", async || connector_and_task_starts(&changed) == (2, 4)).await;
    node.wait_until_running(&changed, 2).await;
    assert_eq!(connector_and_task_starts(&other), (1, 2), "the other connector must not restart");
    node.delete(&changed).await;
    let gone = async || node.get(&format!("/connectors/{changed}/status")).await.status == 404;
    node.until("the connector is deleted", gone).await;
    node.wait_until_running(&other, 2).await;
    assert_eq!(connector_and_task_starts(&other), (1, 2), "the other connector must not restart");
}

async fn identical_config_restarts_connector_but_not_tasks(setup: Setup) {
    let name = unique("same");
    let node = setup.start().await;
    let config = [("connector.class", SOURCE), ("source.rate", "10"), ("topic", &*name)];
    node.create(&name, &config).await;
    node.wait_until_running(&name, 1).await;
    let config_topic = setup.get("config.storage.topic").to_owned();
    let task_config_record_count = async || {
        let key = |key: &Option<bytes::Bytes>| String::from_utf8_lossy(key.as_ref().unwrap()).into_owned();
        let keys: Vec<_> = setup.records(&config_topic).await.iter().map(|record| key(&record.0)).collect();
        keys.iter().filter(|key| key.starts_with("task-") || key.starts_with("commit-")).count()
    };
    let before = task_config_record_count().await;
    assert_eq!(before, 2);
    assert_eq!(node.put_config(&name, &config).await.status, 200);
    node.until("the connector restarts", async || faulty::calls(&name, "connector.start") == 2).await;
    node.until("the connector generates task configs", async || faulty::calls(&name, "connector.task_configs") == 2)
        .await;
    node.wait_until_running(&name, 1).await;
    assert_eq!(task_config_record_count().await, before, "unchanged task configs must not be rewritten");
    assert_eq!(faulty::calls(&name, "start"), 1, "the task must not restart");
}

async fn sink_task_count_can_change(setup: Setup) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("out");
    let (name, topic, setup) = (unique("grows"), unique("topic"), with_long_timeouts(setup));
    setup.create_topic(&topic, 6).await;
    let node = setup.start().await;
    let config = |tasks| {
        [
            ("connector.class", "FileStreamSink"),
            ("topics", &*topic),
            ("file", file.to_str().unwrap()),
            ("value.converter", "org.apache.kafka.connect.storage.StringConverter"),
            ("tasks.max", tasks),
        ]
    };
    node.create(&name, &config("3")).await;
    let mut written = 0;
    for tasks in ["3", "1", "2"] {
        assert!(matches!(node.put_config(&name, &config(tasks)).await.status, 200 | 201));
        // Keep writing while partitions move between tasks.
        for _ in 0..4 {
            setup.write(&numbered_records(&topic, 6, written..written + 300)).await;
            written += 300;
        }
        let count: u32 = tasks.parse().unwrap();
        node.wait_until_running(&name, count).await;
        let has_expected_tasks = async || {
            let reply = node.get(&format!("/connectors/{name}/status")).await;
            reply.body.json()["tasks"].as_array().map(Vec::len) == Some(count as usize)
        };
        node.until("the task count matches", has_expected_tasks).await;
        node.until("all records are in the file", async || {
            crate::support::node::lines(&file).len() >= written as usize
        })
        .await;
    }
    node.stop().await;
    let mut numbers: Vec<i64> = crate::support::node::lines(&file).iter().map(|line| line.parse().unwrap()).collect();
    // Records of one partition must stay in order.
    for partition in 0..6 {
        let partition_numbers: Vec<_> = numbers.iter().filter(|number| **number % 6 == partition).collect();
        assert!(partition_numbers.is_sorted(), "partition {partition} is out of order");
    }
    numbers.sort_unstable();
    assert_eq!(numbers, (0..written).collect::<Vec<_>>());
}

async fn connector_name_can_be_reused(setup: Setup) {
    let (name, topic, setup) = (unique("again"), unique("topic"), with_long_timeouts(setup));
    let node = setup.start().await;
    let config = [("connector.class", SOURCE), ("topic", &*topic), ("source.rate", "500"), ("tasks.max", "1")];
    for round in 0..10 {
        node.create(&name, &config).await;
        if round % 3 == 0 {
            node.wait_until_running(&name, 1).await;
        }
        node.delete(&name).await;
        assert_eq!(node.get(&format!("/connectors/{name}")).await.status, 404);
    }
    node.create(&name, &config).await;
    node.wait_until_running(&name, 1).await;
    let before = setup.values(&topic).await.len();
    node.until("the connector writes records", async || setup.values(&topic).await.len() > before + 20).await;
    node.stop().await;
    let mut written_numbers = sequences(&setup, &topic).await;
    written_numbers.sort_unstable();
    assert_eq!(written_numbers, (0..written_numbers.len() as i64).collect::<Vec<_>>());
}

async fn clean_restarts_do_not_lose_or_duplicate_records(setup: Setup) {
    let (source, sink, topic, setup) = (unique("prunes"), unique("counts"), unique("topic"), with_long_timeouts(setup));
    let mut node = setup.start().await;
    node.create(&source, &[("connector.class", SOURCE), ("topic", &topic), ("source.rate", "1000")]).await;
    node.create(&sink, &[("connector.class", SINK), ("topics", &topic)]).await;
    for round in 0..3 {
        node.wait_until_running(&source, 1).await;
        node.wait_until_running(&sink, 1).await;
        let before = faulty::received_records(&sink).len();
        node.until("records arrive", async || faulty::received_records(&sink).len() > before + 300).await;
        if round == 1 {
            // Also restart the tasks without restarting the worker.
            assert_eq!(node.restart_task(&source, 0).await.status, 204);
            assert_eq!(node.restart_task(&sink, 0).await.status, 204);
            let before = faulty::received_records(&sink).len();
            node.until("records arrive", async || faulty::received_records(&sink).len() > before + 300).await;
        }
        node.stop().await;
        node = setup.start().await;
    }
    pause(&node, &source).await;
    let written = sequences(&setup, &topic).await;
    until("the sink has received all records", async || faulty::received_records(&sink).len() >= written.len()).await;
    node.stop().await;
    assert_eq!(written, (0..written.len() as i64).collect::<Vec<_>>(), "the source lost or duplicated records");
    let offsets: Vec<_> = faulty::received_records(&sink).iter().map(|record| record.offset).collect();
    assert_eq!(offsets, (0..written.len() as i64).collect::<Vec<_>>(), "the sink lost or duplicated records");
}

async fn last_of_rapid_config_changes_wins(setup: Setup) {
    let name = unique("hurries");
    let node = setup.start().await;
    let config =
        |tasks, rate| [("connector.class", SOURCE), ("topic", &*name), ("source.rate", rate), ("tasks.max", tasks)];
    node.create(&name, &config("2", "10")).await;
    for (tasks, rate) in [("3", "11"), ("1", "12"), ("4", "13"), ("2", "14")] {
        assert_eq!(node.put_config(&name, &config(tasks, rate)).await.status, 200);
    }
    let settled = async || {
        let reply = node.get(&format!("/connectors/{name}/tasks")).await;
        let tasks = reply.body.json().as_array().unwrap().clone();
        let status = node.get(&format!("/connectors/{name}/status")).await.body.json()["tasks"].clone();
        let status = status.as_array().cloned().unwrap_or_default();
        tasks.len() == 2
            && tasks.iter().all(|task| task["config"]["source.rate"] == "14")
            && status.len() == 2
            && status.iter().all(|task| task["state"] == "RUNNING")
    };
    node.until("the last configuration is running", settled).await;
}

async fn connectors_can_be_created_concurrently(setup: Setup) {
    let node = setup.start().await;
    let prefix = unique("many");
    let names: Vec<String> = (0..20).map(|number| format!("{prefix}-{number}")).collect();
    let create = async |name: &String| {
        node.create(name, &[("connector.class", SOURCE), ("topic", name), ("source.rate", "10")]).await;
    };
    futures_util::future::join_all(names.iter().map(create)).await;
    let started_at = Instant::now();
    for name in &names {
        node.wait_until_running(name, 1).await;
    }
    assert!(started_at.elapsed() < WAIT_TIMEOUT, "{:?}", started_at.elapsed());
    let listed = node.get("/connectors").await;
    assert_eq!(listed.body.json().as_array().unwrap().len(), 20);
    // Only one of several concurrent requests for the same name succeeds.
    let same = unique("same");
    let body = json!({"name": same, "config": {"connector.class": SOURCE, "source.rate": "1"}}).to_string();
    let replies =
        futures_util::future::join_all((0..5).map(|_| node.call("POST", "/connectors", Some(body.clone())))).await;
    let mut statuses: Vec<_> = replies.iter().map(|reply| reply.status).collect();
    statuses.sort_unstable();
    assert_eq!(statuses, [201, 409, 409, 409, 409]);
}

async fn failed_task_stays_failed_until_restarted(setup: Setup) {
    let (name, topic, setup) = (unique("fails"), unique("topic"), with_long_timeouts(setup));
    let node = setup.start().await;
    let config = [
        ("connector.class", SOURCE),
        ("topic", &*topic),
        ("source.rate", "300"),
        ("tasks.max", "2"),
        ("fault.phase", "poll"),
        ("fault.kind", "panic"),
        ("fault.task", "1"),
        ("fault.after", "20"),
        ("fault.times", "3"),
    ];
    node.create(&name, &config).await;
    node.wait_for_state(&name, Some(1), "FAILED").await;
    node.change_state(&name, "pause").await;
    node.wait_for_state(&name, Some(0), "PAUSED").await;
    node.wait_for_state(&name, None, "PAUSED").await;
    assert_eq!(node.state(&name, Some(1)).await["state"], "FAILED", "a failed task must not become paused");
    node.change_state(&name, "resume").await;
    node.wait_for_state(&name, Some(0), "RUNNING").await;
    assert_eq!(node.state(&name, Some(1)).await["state"], "FAILED");
    let starts = faulty::calls(&name, "start");
    // The fault triggers two more times.
    for fault in ["(fault 2)", "(fault 3)"] {
        assert_eq!(node.restart_task(&name, 1).await.status, 204);
        let failed_again = async || node.state(&name, Some(1)).await["trace"].to_string().contains(fault);
        node.until(&format!("the task fails again {fault}"), failed_again).await;
    }
    let reply = node.call("POST", &format!("/connectors/{name}/restart?includeTasks=true&onlyFailed=true"), None).await;
    assert_eq!(reply.status, 202, "{}", reply.body.json());
    let tasks = reply.body.json()["tasks"].as_array().unwrap();
    assert_eq!(tasks[0]["state"], "RUNNING");
    assert_eq!(tasks[1]["state"], "RESTARTING");
    node.wait_for_state(&name, Some(1), "RUNNING").await;
    node.wait_for_state(&name, Some(0), "RUNNING").await;
    assert_eq!(faulty::calls(&name, "start"), starts + 3, "only the failed task may be restarted");
    let is_writing = async || {
        let values = setup.values(&topic).await;
        values.iter().flatten().any(|value| serde_json::from_slice::<Value>(value).unwrap()["task"] == 1)
    };
    node.until("the restarted task writes records", is_writing).await;
    node.stop().await;
    // Both tasks write to the same partition. The records that the failed task sent before it panicked were committed.
    let mut next_sequence = [0; 2];
    for value in setup.values(&topic).await {
        let value: Value = serde_json::from_slice(&value.unwrap()).unwrap();
        let task = value["task"].as_u64().unwrap() as usize;
        let seq = value["seq"].as_u64().unwrap();
        assert_eq!(seq, next_sequence[task], "task {task}");
        next_sequence[task] += 1;
    }
    assert!(next_sequence[0] > 0 && next_sequence[1] > 0, "{next_sequence:?}");
}

async fn retriable_errors_preserve_records_and_order(setup: Setup) {
    let (source, sink, topic, setup) =
        (unique("retries"), unique("retries-sink"), unique("topic"), with_long_timeouts(setup));
    let node = setup.start().await;
    let retriable = [("fault.kind", "retriable"), ("fault.after", "3"), ("fault.times", "5")];
    let config = [("connector.class", SOURCE), ("topic", &*topic), ("source.total", "500"), ("fault.phase", "poll")];
    node.create(&source, &[&config[..], &retriable].concat()).await;
    // Small batches ensure enough `put` calls for all faults, however late the sink starts.
    let config = [
        ("connector.class", SINK),
        ("topics", &*topic),
        ("fault.phase", "put"),
        ("consumer.override.max.poll.records", "20"),
    ];
    node.create(&sink, &[&config[..], &retriable].concat()).await;
    until("all records have arrived", async || faulty::received_records(&sink).len() >= 500).await;
    until("all faults have triggered", async || faulty::calls(&sink, "put") > 9 && faulty::calls(&source, "poll") > 9)
        .await;
    for name in [&source, &sink] {
        assert_eq!(node.state(name, Some(0)).await["state"], "RUNNING");
        assert_eq!(faulty::calls(name, "start"), 1);
    }
    node.stop().await;
    let offsets: Vec<_> = faulty::received_records(&sink).iter().map(|record| record.offset).collect();
    assert_eq!(offsets, (0..500).collect::<Vec<_>>());
    assert_eq!(sequences(&setup, &topic).await, (0..500).collect::<Vec<_>>());
}

#[tokio::test]
async fn requests_during_startup_return_503_with_reason() {
    let setup = Setup::memory();
    setup.faults().set_down(true);
    let node = setup.launch();
    for (method, path) in [("GET", "/connectors"), ("GET", "/"), ("GET", "/health"), ("POST", "/connectors/a/restart")]
    {
        let reply = node.call(method, path, None).await;
        let message = reply.body.json()["message"].as_str().unwrap_or_default().to_owned();
        assert_eq!(reply.status, 503, "{path}: {message}");
        assert!(message.contains("starting"), "{path}: {message}");
    }
    let body = json!({"name": "a", "config": {"connector.class": SOURCE}}).to_string();
    assert_eq!(node.call("POST", "/connectors", Some(body)).await.status, 503);
    setup.faults().set_down(false);
    node.until("the worker finishes starting", async || node.get("/health").await.status == 200).await;
    assert_eq!(node.get("/connectors").await.status, 200);
}

#[tokio::test]
async fn unstarted_worker_shuts_down_promptly() {
    let setup = Setup::memory();
    setup.faults().set_down(true);
    let node = setup.launch();
    assert_eq!(node.get("/health").await.status, 503);
    let shutdown_duration = node.stop().await;
    // Shutdown must finish long before any broker request would time out.
    assert!(shutdown_duration < Duration::from_secs(15), "{shutdown_duration:?}");
}

async fn is_suspended(node: &TestNode) -> bool {
    node.get("/health").await.status == 503
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn worker_suspends_during_kafka_outage_and_recovers() {
    let setup = Setup::memory();
    let (source, sink, topic) = (unique("waits"), unique("waits-sink"), unique("topic"));
    let node = setup.start().await;
    node.create(&source, &[("connector.class", SOURCE), ("topic", &topic), ("source.rate", "500")]).await;
    node.create(&sink, &[("connector.class", SINK), ("topics", &topic)]).await;
    node.wait_until_running(&source, 1).await;
    node.wait_until_running(&sink, 1).await;
    until("records arrive", async || faulty::received_records(&sink).len() > 100).await;
    for outage_ms in [300, 3000] {
        setup.faults().set_down(true);
        if outage_ms > 1000 {
            node.until("the worker reports that it is suspended", async || is_suspended(&node).await).await;
            let reply = node.get("/health").await;
            let message = reply.body.json()["message"].as_str().unwrap();
            assert!(message.contains("worker.fence.timeout.ms"), "{message}");
            assert_eq!(reply.body.json()["status"], "suspended");
            // Read-only requests still succeed.
            assert_eq!(node.get(&format!("/connectors/{source}/status")).await.status, 200);
        }
        let_time_pass(Duration::from_millis(outage_ms)).await;
        setup.faults().set_down(false);
        node.until("the lease is renewed", async || !is_suspended(&node).await).await;
        let before = faulty::received_records(&sink).len();
        until("records arrive again", async || faulty::received_records(&sink).len() > before + 100).await;
    }
    for name in [&source, &sink] {
        node.wait_until_running(name, 1).await;
        assert_eq!(faulty::calls(name, "start"), 1, "the task must not restart");
    }
    node.stop().await;
    let mut written_numbers = sequences(&setup, &topic).await;
    written_numbers.dedup();
    written_numbers.sort_unstable();
    written_numbers.dedup();
    assert_eq!(written_numbers, (0..written_numbers.len() as i64).collect::<Vec<_>>(), "no record may be lost");
}

/// The upstream system discards committed records, so committing an offset before its record is durable would cause a
/// gap.
#[tokio::test]
async fn late_and_lost_acks_cause_no_gap() {
    let setup = Setup::memory();
    let (name, topic) = (unique("late"), unique("topic"));
    let node = setup.start().await;
    let config = [
        ("connector.class", SOURCE),
        ("topic", &*topic),
        ("source.rate", "1000"),
        ("fault.phase", "poll"),
        ("fault.kind", "panic"),
        ("fault.after", "30"),
        ("fault.times", "3"),
    ];
    node.create(&name, &config).await;
    setup.faults().delay_acks(Duration::from_millis(50));
    for fault in 1..=3 {
        let failed =
            async || node.state(&name, Some(0)).await["trace"].to_string().contains(&format!("(fault {fault})"));
        node.until("the task fails", failed).await;
        assert_eq!(node.restart_task(&name, 0).await.status, 204);
    }
    node.wait_until_running(&name, 1).await;
    setup.faults().lose_acks(20);
    let before = setup.values(&topic).await.len();
    node.until("records arrive", async || setup.values(&topic).await.len() > before + 200).await;
    let commits = faulty::calls(&name, "commit_record");
    node.until("the source keeps receiving commits", async || faulty::calls(&name, "commit_record") > commits).await;
    node.stop().await;
    let written_numbers = sequences(&setup, &topic).await;
    let distinct: BTreeSet<i64> = written_numbers.iter().copied().collect();
    assert_eq!(
        distinct.len() as i64,
        distinct.last().unwrap() + 1,
        "a record was discarded upstream but never written"
    );
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn requests_and_shutdown_time_out_during_kafka_outage() {
    // The test does not wait this long for the shutdown. The worker must give up earlier, because its tasks cannot
    // commit anyway.
    let setup = Setup::memory().with("task.shutdown.graceful.timeout.ms", 60_000);
    let name = unique("cut-off");
    let node = setup.start().await;
    let config = [("connector.class", SOURCE), ("topic", &*name), ("source.rate", "500")];
    node.create(&name, &config).await;
    node.wait_until_running(&name, 1).await;
    setup.faults().set_down(true);
    node.until("the worker reports that it is suspended", async || is_suspended(&node).await).await;
    let started_at = Instant::now();
    let (path, pause) = (format!("/connectors/{name}"), format!("/connectors/{name}/pause"));
    // Send the requests concurrently, because each waits for the full Kafka timeout.
    let replies = tokio::join!(
        node.call("PUT", &pause, None),
        node.put_config("new", &config),
        node.call("DELETE", &path, None),
        node.restart_task(&name, 0),
    );
    for reply in <[_; 4]>::from(replies) {
        let message = reply.body.json()["message"].as_str().unwrap_or_default();
        assert!(matches!(reply.status, 500 | 503) && !message.is_empty(), "{} {}", reply.status, reply.body.json());
    }
    assert!(started_at.elapsed() < Duration::from_secs(60), "{:?}", started_at.elapsed());
    let (_, exit_result) = node.try_stop().await;
    // The worker could not announce its departure, so it must exit with an error.
    let reason = exit_result.unwrap_err();
    for fragment in ["could not leave in time", "is not responding", "does no harm"] {
        assert!(reason.contains(fragment), "{reason}");
    }
}

/// Shuts the worker down gracefully while the brokers stall for longer than the lease duration.
async fn stop_during_stall(setup: &Setup, node: TestNode) {
    setup.faults().set_down(true);
    node.until("the worker reports that it is suspended", async || is_suspended(&node).await).await;
    let stall = async {
        let_time_pass(Duration::from_secs(1)).await;
        setup.faults().set_down(false);
    };
    let ((_, exit_result), ()) = tokio::join!(node.try_stop(), stall);
    exit_result.unwrap();
}

#[tokio::test]
async fn shutdown_during_kafka_stall_causes_no_duplicates() {
    // Offsets are committed only at shutdown.
    let setup = with_long_timeouts(Setup::memory()).with("offset.flush.interval.ms", 600_000);
    let (name, topic) = (unique("stalls"), unique("topic"));
    let node = setup.start().await;
    node.create(&name, &[("connector.class", SOURCE), ("topic", &topic), ("source.rate", "500")]).await;
    node.until("records arrive", async || setup.values(&topic).await.len() > 100).await;
    stop_during_stall(&setup, node).await;
    let written = setup.values(&topic).await.len();
    let node = setup.start().await;
    node.until("the source resumes writing", async || setup.values(&topic).await.len() > written + 100).await;
    node.stop().await;
    let written_numbers = sequences(&setup, &topic).await;
    assert_eq!(
        written_numbers,
        (0..written_numbers.len() as i64).collect::<Vec<_>>(),
        "records were lost or duplicated"
    );
}

/// A stopping worker exits after five seconds if its brokers stay unreachable. That limit must no longer apply once
/// they are back, which this test shows with a task that takes six seconds to stop.
#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn past_stall_does_not_shorten_shutdown() {
    let (setup, name) = (with_long_timeouts(Setup::memory()), unique("slow-end"));
    let node = setup.start().await;
    let slow = [("fault.phase", "stop"), ("fault.kind", "slow"), ("fault.slow.ms", "6000")];
    let config = [("connector.class", SOURCE), ("topic", &*name), ("source.rate", "10")];
    node.create(&name, &[config, slow].concat()).await;
    node.wait_until_running(&name, 1).await;
    stop_during_stall(&setup, node).await;
    assert_eq!(faulty::returned(&name, "stop"), 1);
}

#[tokio::test]
async fn failed_connector_can_be_reconfigured_and_deleted() {
    let setup = Setup::memory();
    let name = unique("repairs");
    let node = setup.start().await;
    let failing_in =
        |phase| [("connector.class", SOURCE), ("topic", &*name), ("source.rate", "100"), ("fault.phase", phase)];
    let healthy = [("connector.class", SOURCE), ("topic", &*name), ("source.rate", "100")];
    node.create(&name, &failing_in("connector.start")).await;
    node.wait_for_state(&name, None, "FAILED").await;
    assert_eq!(node.put_config(&name, &failing_in("start")).await.status, 200);
    node.wait_for_state(&name, None, "RUNNING").await;
    node.wait_for_state(&name, Some(0), "FAILED").await;
    assert_eq!(node.put_config(&name, &healthy).await.status, 200);
    node.wait_until_running(&name, 1).await;
    // Neither a connector failure nor a connector restart affects its running tasks.
    let starts = faulty::calls(&name, "start");
    assert_eq!(node.put_config(&name, &failing_in("connector.task_configs")).await.status, 200);
    node.wait_for_state(&name, None, "FAILED").await;
    assert_eq!(node.state(&name, Some(0)).await["state"], "RUNNING");
    assert_eq!(faulty::calls(&name, "start"), starts);
    let reply = node.call("POST", &format!("/connectors/{name}/restart"), None).await;
    assert_eq!(reply.status, 204, "the connector should start and then fail in task_configs: {}", reply.body.json());
    node.wait_for_state(&name, None, "FAILED").await;
    node.delete(&name).await;
    let gone = async || node.get(&format!("/connectors/{name}/status")).await.status == 404;
    node.until("the status is gone", gone).await;
    node.create(&name, &healthy).await;
    node.wait_until_running(&name, 1).await;
}

/// The plugin generates more tasks than `tasks.max` allows.
#[tokio::test]
async fn exceeding_tasks_max_fails_unless_enforcement_is_disabled() {
    let (name, topic) = (unique("many"), unique("topic"));
    let setup = Setup::memory();
    let node = setup.start().await;
    let config =
        [("connector.class", SOURCE), ("topic", &*topic), ("source.rate", "10"), ("tasks.max", "2"), ("tasks", "3")];
    node.create(&name, &config).await;
    let failed = node.wait_for_state(&name, None, "FAILED").await;
    assert!(failed["trace"].as_str().unwrap().contains("tasks.max.enforce"), "{failed}");
    assert_eq!(node.state(&name, Some(0)).await, Value::Null, "no task may be started");
    let permitted = [&config[..], &[("tasks.max.enforce", "false")]].concat();
    assert_eq!(node.put_config(&name, &permitted).await.status, 200);
    node.wait_until_running(&name, 3).await;
}

/// Kills and restarts a dedicated broker. Tasks wait, and then resume without being restarted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn broker_restart_loses_no_records() {
    let broker = Broker::start().await;
    let setup = Setup::on(broker.bootstrap()).with("worker.lease.extension.ms", 2000);
    let (source, sink, topic) = (unique("outlives"), unique("outlives-sink"), unique("topic"));
    let node = setup.start().await;
    node.create(&source, &[("connector.class", SOURCE), ("topic", &topic), ("source.rate", "500")]).await;
    node.create(&sink, &[("connector.class", SINK), ("topics", &topic)]).await;
    node.wait_until_running(&source, 1).await;
    node.wait_until_running(&sink, 1).await;
    until("records arrive", async || faulty::received_records(&sink).len() > 200).await;
    tokio::task::block_in_place(|| broker.stop());
    node.until("the worker reports that it is suspended", async || is_suspended(&node).await).await;
    let_time_pass(Duration::from_secs(3)).await;
    assert_eq!(
        node.get(&format!("/connectors/{source}/status")).await.status,
        200,
        "read-only requests must still succeed"
    );
    broker.restart().await;
    node.until("the lease is renewed", async || !is_suspended(&node).await).await;
    let before = faulty::received_records(&sink).len();
    until("records arrive again", async || faulty::received_records(&sink).len() > before + 200).await;
    for name in [&source, &sink] {
        node.wait_until_running(name, 1).await;
        assert_eq!(faulty::calls(name, "start"), 1, "the task must not restart");
    }
    node.stop().await;
    let distinct: BTreeSet<i64> = sequences(&setup, &topic).await.into_iter().collect();
    assert_eq!(distinct.len() as i64, distinct.last().unwrap() + 1, "no record may be lost");
}
