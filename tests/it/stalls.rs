//! Tests for stall reporting. A task is stalled if it has made no progress for `task.stall.report.ms`. Its status must
//! show the reason on every worker, without a status record being written every second.

use std::time::Duration;

use connect_backend::ProducerRecord;
use serde_json::Value;

use crate::support::faulty::{self, BLOCKING_SINK, BLOCKING_SOURCE, SINK, SOURCE};
use crate::support::node::{Setup, TestNode, let_time_pass};
use crate::support::{log, unique};

/// The minimum allowed value of `task.stall.report.ms`.
const STALL_REPORT_MS: u64 = 1_000;

fn setup() -> Setup {
    Setup::memory().with("task.stall.report.ms", STALL_REPORT_MS)
}

/// Returns the stall reason from the task's status, or an empty string if there is none.
async fn stall_reason(node: &TestNode, name: &str) -> String {
    node.state(name, Some(0)).await["stall"]["reason"].as_str().unwrap_or_default().to_owned()
}

/// Returns the stall cause of each of the task's records in the status topic, in order.
async fn written_causes(setup: &Setup, name: &str) -> Vec<Option<String>> {
    let key = format!("status-task-{name}-0");
    let records = setup.records(setup.get("status.storage.topic")).await;
    let task_records = records.into_iter().filter(|(found, _)| found.as_deref() == Some(key.as_bytes()));
    let cause = |value: Value| value["stall"]["cause"].as_str().map(str::to_owned);
    task_records.filter_map(|(_, value)| serde_json::from_slice(&value?).ok().map(cause)).collect()
}

/// Returns the name and labels of the task's stall metric, up to the end of the last label value.
async fn stall_metric(node: &TestNode, name: &str) -> Option<String> {
    let text = format!("{:?}", node.get("/metrics").await.body).replace('\\', "");
    let start = text.find(&format!("task_stall_ms{{connector=\"{name}\""))?;
    text[start..].split("\"} ").next().map(str::to_owned)
}

/// Creates a source that fills a new topic, and returns the topic name.
async fn filled_topic(node: &TestNode, record_count: &str) -> String {
    let (name, topic) = (unique("fills"), unique("filled"));
    node.create(&name, &[("connector.class", SOURCE), ("topic", &topic), ("source.total", record_count)]).await;
    topic
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn blocked_put_is_reported_by_every_worker_until_it_returns() {
    let setup = setup();
    let nodes = [setup.start().await, setup.start().await];
    let node = &nodes[0];
    let topic = filled_topic(node, "20").await;
    // Wait until both workers have settled. A task that moved in the middle of `put` would receive its records twice.
    let settled = async || {
        let cluster = node.get("/cluster").await;
        let members = cluster.body.json()["members"].as_array().cloned().unwrap_or_default();
        members.len() == 2 && members.iter().all(|member| member["settled"] == true)
    };
    node.until("both workers have settled", settled).await;
    let mut names = Vec::new();
    for class in [SINK, BLOCKING_SINK] {
        let name = unique("puts");
        let fault = [("fault.phase", "put"), ("fault.kind", "slow"), ("fault.slow.ms", "8000"), ("fault.times", "1")];
        node.create(&name, &[&[("connector.class", class), ("topics", &*topic)], &fault[..]].concat()).await;
        names.push(name);
    }
    for name in &names {
        for node in &nodes {
            let reported = async || stall_reason(node, name).await.starts_with("put() has not returned");
            node.until("every worker reports the stall reason", reported).await;
            assert_eq!(node.state(name, Some(0)).await["state"], "RUNNING");
            let task = node.get(&format!("/connectors/{name}/tasks/0/status")).await;
            assert!(task.body.json()["stall"]["since_ms"].as_i64() > Some(0), "{}", task.body.json());
            let cluster = node.get("/cluster").await;
            let units = cluster.body.json()["units"].as_array().cloned().unwrap_or_default();
            let unit = units.iter().find(|unit| unit["name"] == format!("status-task-{name}-0")).unwrap();
            assert!(unit["stall"]["reason"].as_str().unwrap_or_default().starts_with("put() has"), "{unit}");
        }
        let metrics = [stall_metric(&nodes[0], name).await, stall_metric(&nodes[1], name).await];
        assert_eq!(metrics.iter().flatten().count(), 1, "only the task's worker should export the metric: {metrics:?}");
        assert!(metrics.iter().flatten().all(|metric| metric.ends_with("cause=\"put")), "{metrics:?}");
    }
    for name in &names {
        for node in &nodes {
            node.until("the stall is cleared", async || stall_reason(node, name).await.is_empty()).await;
        }
        node.until("all records arrive", async || faulty::received_records(name).len() == 20).await;
        let written_causes = written_causes(&setup, name).await;
        let stall_records = written_causes.iter().filter(|cause| cause.is_some()).count();
        // A second record is possible if the worker briefly lost its lease, because it then republishes all statuses.
        assert!(
            (1..=2).contains(&stall_records),
            "the stall should be written once, not every second: {written_causes:?}"
        );
        assert_eq!(written_causes.last(), Some(&None));
    }
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn hanging_or_repeatedly_failing_callbacks_are_reported() {
    let setup = setup();
    let node = setup.start().await;
    let topic = filled_topic(&node, "20").await;
    let mut cases = Vec::new();
    for (class, phase, kind, expected_text) in [
        (SOURCE, "start", "block", "start() has not returned"),
        (BLOCKING_SOURCE, "commit", "block", "commit() has not returned"),
        (SINK, "open", "block", "open() has not returned"),
        (SINK, "pre_commit", "block", "pre_commit() has not returned"),
        (SINK, "put", "retriable", "put() has failed and been called again"),
        (SOURCE, "poll", "retriable", "poll() has failed and been called again"),
        (SINK, "flush", "error", "offsets have not been stored"),
    ] {
        let name = unique(&format!("stalls-{phase}"));
        let fault = [("fault.phase", phase), ("fault.kind", kind), ("topic", "t"), ("topics", &topic)];
        node.create(&name, &[&[("connector.class", class)], &fault[..]].concat()).await;
        cases.push((name, expected_text, kind));
    }
    for (name, expected_text, kind) in &cases {
        let reported = async || {
            let reason = stall_reason(&node, name).await;
            reason.starts_with(expected_text)
                && match *kind {
                    "retriable" | "error" => reason.contains("on purpose"),
                    _ => reason == *expected_text,
                }
        };
        node.until(expected_text, reported).await;
        assert_eq!(node.state(name, Some(0)).await.get("trace"), None, "the task should not have failed");
    }
}

/// A task that is idle, slow, paused or failed is not reported as stalled.
#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn idle_or_slow_task_is_not_stalled() {
    // Use a stall threshold that is much longer than the slow call takes, even if its thread has to wait for a CPU.
    let setup = setup().with("task.stall.report.ms", 2 * STALL_REPORT_MS);
    let node = setup.start().await;
    let topic = filled_topic(&node, "20000").await;
    let idle = [("connector.class", SOURCE), ("topic", "t"), ("source.total", "0")];
    // A `poll` that hangs cannot be distinguished from one that is waiting for input.
    let waits =
        [("connector.class", BLOCKING_SOURCE), ("topic", "t"), ("fault.phase", "poll"), ("fault.kind", "block")];
    let empty_topic = unique("empty");
    setup.create_topic(&empty_topic, 1).await;
    let idle_sink = [("connector.class", SINK), ("topics", &*empty_topic)];
    let slow = [("fault.phase", "put"), ("fault.kind", "slow"), ("fault.slow.ms", "100")];
    let slow = [&[("connector.class", SINK), ("topics", &*topic)][..], &slow].concat();
    let fails = [("connector.class", SINK), ("topics", &*topic), ("fault.phase", "put")];
    let mut names = Vec::new();
    for (name, config) in [
        ("idle", &idle[..]),
        ("waits", &waits),
        ("idle-sink", &idle_sink),
        ("slow", &slow),
        ("paused", &slow),
        ("fails", &fails),
    ] {
        let name = unique(name);
        node.create(&name, config).await;
        names.push(name);
    }
    let (paused, failed) = (&names[4], &names[5]);
    // A connector that is paused before it has generated task configs has no tasks.
    node.wait_until_running(paused, 1).await;
    node.change_state(paused, "pause").await;
    node.wait_for_state(paused, Some(0), "PAUSED").await;
    node.wait_for_state(failed, Some(0), "FAILED").await;
    let_time_pass(Duration::from_millis(3 * STALL_REPORT_MS)).await;
    for name in &names {
        assert_eq!(stall_reason(&node, name).await, "", "{name}");
        assert!(written_causes(&setup, name).await.iter().all(Option::is_none), "{name}");
        assert_eq!(stall_metric(&node, name).await, None);
    }
}

/// A worker that cannot reach Kafka loses its lease and cannot write status records. It therefore reports the stall
/// only in its own responses. By the time it can write again, the stall is over.
#[tokio::test]
async fn lease_stall_is_reported_by_own_worker() {
    let setup = setup();
    let node = setup.start().await;
    let name = unique("suspended");
    node.create(&name, &[("connector.class", SOURCE), ("topic", "t"), ("source.rate", "100")]).await;
    node.wait_until_running(&name, 1).await;
    setup.faults().set_down(true);
    let reported = async || stall_reason(&node, &name).await.starts_with("the task has waited for the worker's lease");
    node.until("the worker reports the lease stall", reported).await;
    assert!(stall_metric(&node, &name).await.is_some_and(|metric| metric.ends_with("cause=\"lease")));
    setup.faults().set_down(false);
    node.until("the stall is cleared", async || stall_reason(&node, &name).await.is_empty()).await;
    node.until("the stall metric is removed", async || stall_metric(&node, &name).await.is_none()).await;
    assert!(written_causes(&setup, &name).await.iter().all(Option::is_none));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_input_is_named_in_the_status_until_it_appears() {
    let (setup, directory) = (setup(), tempfile::tempdir().unwrap());
    let (node, file) = (setup.start().await, directory.path().join("app.log"));
    let (path, dir) = (file.to_str().unwrap(), directory.path().to_str().unwrap());
    node.create("sink", &[("connector.class", SINK), ("topics", "ordres")]).await;
    node.create("file", &[("connector.class", "FileStreamSource"), ("file", path), ("topic", "lines")]).await;
    let directory_source = [("connector.class", "DirectorySource"), ("scan.interval.ms", "100"), ("topic", "lines")];
    node.create("files", &[&directory_source[..], &[("directory", dir)]].concat()).await;
    let units = [("sink", Some(0), "no topic is named ordres"), ("file", Some(0), path), ("files", None, "no file in")];
    for (name, task, detail) in units {
        let is_reported = async || {
            let state = node.state(name, task).await;
            let reason = state["stall"]["reason"].as_str().unwrap_or_default();
            state["state"] == "RUNNING" && reason.starts_with("input has been missing") && reason.contains(detail)
        };
        node.until(&format!("{name} reports its missing input"), is_reported).await;
    }
    setup.create_topic("ordres", 1).await;
    std::fs::write(&file, "line\n").unwrap();
    for (name, task, _) in units {
        node.until(&format!("the stall of {name} is cleared"), async || {
            node.state(name, task).await["stall"].is_null()
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_are_counted_in_the_status() {
    let setup = setup();
    let node = setup.start().await;
    setup.create_topic("orders", 1).await;
    let record = |value: &'static str| ProducerRecord::keyed("orders", "7", Some(value.into()));
    setup.write(&["{broken", "{}", "{broken too"].map(record)).await;
    let config = [
        ("connector.class", SINK),
        ("topics", "orders"),
        ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
        ("value.converter.schemas.enable", "false"),
        ("errors.tolerance", "all"),
        ("errors.deadletterqueue.topic.name", "bad-orders"),
        ("errors.deadletterqueue.topic.replication.factor", "1"),
    ];
    node.create("sink", &config).await;
    // The worker may read the count between the two bad records. It then reports the second only a minute later.
    let is_counted = async || matches!(node.state("sink", Some(0)).await["skipped"]["count"].as_u64(), Some(1 | 2));
    node.until("the skipped records are counted", is_counted).await;
    let state = node.state("sink", Some(0)).await;
    assert!(state["skipped"]["reason"].as_str().unwrap().contains("dead letter queue bad-orders"), "{state}");
    assert!(state["state"] == "RUNNING" && state["stall"].is_null(), "{state}");

    // A task that stops logs its total.
    node.until("both records are in the queue", async || setup.records("bad-orders").await.len() == 2).await;
    node.change_state("sink", "stop").await;
    let total = ["dead_letter_topic=\"bad-orders\"", "count=2"];
    node.until("the total is logged", async || log::has_line_with(&total)).await;
    assert_eq!(log::lines("skipped a bad record").iter().filter(|line| line.contains("bad-orders")).count(), 1);
}
