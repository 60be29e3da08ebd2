//! Tests for the overview, and for the health, rates and logs of connectors, which any worker gathers from the others.

#[cfg(feature = "slow-tests")]
mod copy_requests;
#[cfg(feature = "slow-tests")]
mod dependencies;
mod modes;
mod rate_limits;
#[cfg(feature = "slow-tests")]
mod restarts;
mod tables;
mod verdicts;

use std::io::Write;
use std::time::{Duration, Instant};

use connect_backend::ProducerRecord;
use connect_rest_model::{
    ClusterSeries, ConnectorHealth, ConnectorLogs, ConnectorSeries, Health, Overview, SuggestedAction,
};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::process::Command;

use crate::support::faulty::SINK;
use crate::support::group::WorkerGroup;
use crate::support::node::{Setup, TestNode, let_time_pass};
use crate::support::process::{Worker, binary, holds_within};
use crate::support::unique;

async fn get<T: DeserializeOwned>(worker: &Worker, path: &str) -> T {
    serde_json::from_value(worker.call_ok("GET", path).await.body.json().clone()).unwrap()
}

/// Polls a path until its response meets a condition, and returns that response.
async fn get_when<T: DeserializeOwned + std::fmt::Debug>(worker: &Worker, path: &str, is_met: fn(&T) -> bool) -> T {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let response = get(worker, path).await;
        if is_met(&response) {
            return response;
        }
        assert!(Instant::now() < deadline, "{path}: {response:?}\n{}", worker.log_tail());
        let_time_pass(Duration::from_millis(100)).await;
    }
}

async fn node_overview(node: &TestNode) -> Overview {
    serde_json::from_value(node.get("/overview").await.body.json().clone()).unwrap()
}

fn append(group: &WorkerGroup, source: &str, lines: &str) {
    std::fs::File::options().append(true).open(group.file(source)).unwrap().write_all(lines.as_bytes()).unwrap();
}

fn record(topic: &str, value: &'static str) -> ProducerRecord {
    ProducerRecord::keyed(topic, "null", Some(value.into()))
}

#[tokio::test]
async fn any_worker_names_the_cause_the_change_and_the_log_lines() {
    let group = WorkerGroup::start(3).await;
    let (workers, topic) = (&group.workers, group.topic_of("lines"));
    group.create_source(0, "lines").await;
    append(&group, "lines", "1\n2\n3\n");
    let output = group.file("output").display().to_string();
    let sink = [("connector.class", "FileStreamSink"), ("topics", &*topic), ("file", &*output)];
    for name in ["orders", "taxes", "invoices"] {
        workers[0].put_config(name, &sink).await;
    }
    let is_flowing = |it: &Overview| it.counts.healthy == 4 && it.connectors.iter().all(|row| row.rate > Some(0.0));
    let healthy = get_when(&workers[1], "/overview", is_flowing).await;
    assert!(healthy.workers.iter().all(|worker| worker.memory_bytes > Some(0)), "{healthy:?}");
    assert_eq!((healthy.workers.len(), healthy.missing.len(), healthy.problems.len()), (3, 0, 0));

    // The path holds a literal secret, which the error repeats.
    let broken = [("file", "/nonexistent/hunter2-planted"), ("db.password", "hunter2-planted")];
    for name in ["taxes", "invoices"] {
        workers[0].put_config(name, &[&sink[..2], &broken[..]].concat()).await;
    }
    let cast = [
        ("transforms", "cast"),
        ("transforms.cast.type", "org.apache.kafka.connect.transforms.Cast$Value"),
        ("transforms.cast.spec", "int32"),
        ("errors.tolerance", "all"),
        ("errors.log.enable", "true"),
    ];
    workers[0].put_config("orders", &[&sink[..], &cast[..]].concat()).await;
    let is_reconfigured =
        |it: &ConnectorLogs| it.lines.iter().any(|line| line.task == Some(0) && line.message == "ended");
    let cursor = get_when(&workers[2], "/connectors/orders/logs", is_reconfigured).await.cursor;
    append(&group, "lines", "4\nfive\n");
    let followed: ConnectorLogs = get_when(
        &workers[1],
        &format!("/connectors/orders/logs?cursor={cursor}&level=error&wait=9000"),
        |it: &ConnectorLogs| !it.lines.is_empty(),
    )
    .await;
    assert!(followed.lines[0].message.starts_with("failed to process a record"), "{followed:?}");

    for worker in workers {
        let is_explained = |it: &Overview| {
            it.counts.failed == 2
                && it.problems.iter().any(|it| it.cause.starts_with("cast "))
                && it.problems.iter().all(|it| it.rollback_version == Some(1))
        };
        let overview = get_when(worker, "/overview?connectors=false", is_explained).await;
        let [failure, rejections] = &overview.problems[..2] else { unreachable!() };
        assert_eq!((failure.connectors.join(" "), failure.tasks), ("invoices taxes".to_owned(), 2));
        assert!(failure.cause.contains("/nonexistent/[hidden]"), "{failure:?}");
        for problem in [failure, rejections] {
            assert!(problem.change.is_some() && problem.since_ms.is_some(), "{problem:?}");
            assert_eq!(problem.action, SuggestedAction::ShowChange);
        }
        let logs: ConnectorLogs = get(worker, "/connectors/taxes/logs?level=error&task=0").await;
        let failed: ConnectorHealth = get(worker, "/connectors/taxes/health").await;
        assert!(logs.lines.iter().any(|line| Some(&line.worker_id) == failed.tasks[0].worker_id.as_ref()), "{logs:?}");
        assert!(failed.tasks[0].trace.is_some() && !format!("{logs:?}{failed:?}").contains("hunter2"));
    }
    let orders = get_when(&workers[0], "/connectors/orders/health", |it: &ConnectorHealth| !it.errors.is_empty()).await;
    let steps = Vec::from_iter(orders.pipeline.iter().map(|step| &*step.name));
    assert_eq!(steps, [&*topic, "StringConverter", "cast", "FileStreamSink"]);
    assert_eq!((orders.summary.health, &*orders.errors[0].step), (Health::DroppingRecords, "cast"));
}

#[tokio::test]
async fn worker_that_cannot_be_asked_is_named_and_leaves_gaps() {
    let secret = |secret| vec![("cluster.secret", secret)];
    let (shared, other) = ("0123456789abcdef0123456789abcdef", "fedcba9876543210fedcba9876543210");
    let group = WorkerGroup::start_with(&[secret(shared), secret(shared), secret(other)]).await;
    let (worker, outsider) = (&group.workers[0], group.workers[2].id());
    for index in 0..6 {
        group.create_source(0, &format!("lines-{index}")).await;
    }
    let placement = group.wait_until_settled(0, 12, &group.all()).await;
    let is_on_outsider = |unit: String| placement[&unit].0 == outsider;
    let overview = get_when(worker, "/overview", |it: &Overview| it.missing.len() == 1 && it.counts.unknown > 0).await;
    assert_eq!((&*overview.missing[0].worker_id, overview.source_rate), (outsider, None));
    assert!(overview.missing[0].reason.contains("cluster.secret"), "{:?}", overview.missing);
    assert_eq!(overview.problems[0].action, SuggestedAction::ShowWorkers);
    for row in overview.connectors.iter().filter(|row| is_on_outsider(format!("{}/0", row.name))) {
        assert_eq!((row.health, row.rate), (Health::Unknown, None), "{row:?}");
    }
    let logs: ConnectorLogs = get(worker, "/connectors/lines-0/logs").await;
    assert!(logs.missing.iter().any(|missing| missing.worker_id == outsider), "{logs:?}");
}

#[tokio::test]
async fn sink_with_old_unwritten_records_is_behind() {
    let setup = Setup::memory().with("health.lag.max.ms", 200);
    let (node, name, topic) = (setup.start().await, unique("slow"), unique("topic"));
    setup.create_topic(&topic, 1).await;
    setup.write(&vec![record(&topic, "1"); 2000]).await;
    let slow = [("fault.phase", "put"), ("fault.kind", "slow"), ("fault.slow.ms", "100"), ("fault.times", "2000")];
    let sink = [("connector.class", SINK), ("topics", &*topic), ("consumer.override.max.poll.records", "1")];
    node.create(&name, &[&sink[..], &slow[..]].concat()).await;
    node.until("the sink is behind", async || node_overview(&node).await.counts.behind == 1).await;
    let overview = node_overview(&node).await;
    let row = &overview.connectors[0];
    assert!(row.lag_records > Some(1000) && row.lag_ms > Some(200) && row.since_ms.is_some(), "{row:?}");
    assert!(row.lag_ms < Some(60_000), "the default limit must not apply: {row:?}");
}

#[tokio::test]
async fn overview_survives_an_outage_and_bad_requests_are_rejected() {
    let setup = Setup::memory();
    let (node, name, topic) = (setup.start().await, unique("idle"), unique("topic"));
    setup.create_topic(&topic, 1).await;
    node.create(&name, &[("connector.class", SINK), ("topics", &topic)]).await;
    let is_unchanged = async || {
        let first = node_overview(&node).await;
        let next = node.get(&format!("/overview?since={}", first.cursor)).await.body.json().clone();
        first.counts.healthy == 1 && next["incremental"] == true && next["connectors"] == json!([])
    };
    node.until("a poll returns no rows", is_unchanged).await;
    for query in ["cursor=x", "limit=-1", "level=loud", "task=a", "wait=1e9"] {
        assert_eq!(node.get(&format!("/connectors/{name}/logs?{query}")).await.status, 400, "{query}");
    }
    for resource in ["health", "series", "logs"] {
        assert_eq!(node.get(&format!("/connectors/absent/{resource}")).await.status, 404, "{resource}");
    }
    for (body, status) in [(json!({"sealed": "AAAA"}), 403), (json!({"sealed": "?"}), 403), (json!({}), 400)] {
        assert_eq!(node.call("POST", "/cluster/observe", Some(body.to_string())).await.status, status, "{body}");
    }
    setup.faults().set_down(true);
    node.until("the outage is reported", async || node_overview(&node).await.kafka_outage.is_some()).await;
    let overview = node_overview(&node).await;
    setup.faults().set_down(false);
    assert_eq!((overview.counts.unknown, overview.workers[0].reaches_kafka), (1, Some(false)));
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn series_add_up_all_workers_and_a_frozen_worker_is_missing() {
    let group = WorkerGroup::start(3).await;
    let worker = &group.workers[0];
    let (topic, tasks) = (group.topic_of("numbers"), "3");
    let source = [("connector.class", "VerifiableSourceConnector"), ("topic", &*topic), ("tasks.max", tasks)];
    worker.put_config("numbers", &[&source[..], &[("throughput", "20")]].concat()).await;
    group.wait_until_settled(0, 4, &group.all()).await;
    let is_steady = |it: &ConnectorSeries| it.written.iter().flatten().any(|rate| (50.0..70.0).contains(rate));
    let series = get_when(worker, "/connectors/numbers/series", is_steady).await;
    assert_eq!((series.written.len(), series.written[0], series.step_ms), (180, None, 10_000));
    let has_samples = |it: &ClusterSeries| it.sources.iter().flatten().any(|rate| (50.0..70.0).contains(rate));
    let totals = get_when(&group.workers[1], "/overview/series?connector=numbers&connector=absent", has_samples).await;
    assert_eq!(Vec::from_iter(totals.connectors.keys()), ["numbers"]);

    group.workers[2].signal("STOP").await;
    let started_at = Instant::now();
    let overview: Overview = get(worker, "/overview").await;
    let elapsed = started_at.elapsed();
    group.workers[2].signal("CONT").await;
    let missing = Vec::from_iter(overview.missing.iter().map(|it| (&*it.worker_id, &*it.reason)));
    assert!(missing.contains(&(group.workers[2].id(), "it did not respond within 1 s")), "{overview:?}");
    assert!(elapsed < Duration::from_secs(8), "the overview should not wait for the session timeout: {elapsed:?}");
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn overview_of_2000_connectors_is_complete() {
    let group = WorkerGroup::start(3).await;
    let (worker, setup, topic) = (&group.workers[0], Setup::on(&group.bootstrap), group.topic_of("empty"));
    setup.create_topic(&topic, 1).await;
    let (config_topic, file) = (worker.setting("config.storage.topic"), group.file("empty"));
    std::fs::write(&file, "").unwrap();
    let connector = |index: u32| {
        let name = format!("connector-number-{index}");
        let properties = match index % 20 {
            0 => json!({"name": name, "connector.class": "FileStreamSink", "topics": topic, "file": "/nonexistent/a"}),
            1..=3 => json!({"name": name, "connector.class": "FileStreamSink", "topics": topic, "file": "/dev/null"}),
            _ => json!({"name": name, "connector.class": "FileStreamSource", "topic": topic, "file": file}),
        };
        let value = json!({"properties": properties}).to_string();
        ProducerRecord::keyed(config_topic.as_str(), format!("connector-{name}"), Some(value.into()))
    };
    setup.write(&Vec::from_iter((0..2000).map(connector))).await;
    let are_started = async || {
        let_time_pass(Duration::from_secs(3)).await;
        let counts = worker.get("/overview?connectors=false").await.body.json()["counts"].clone();
        counts["healthy"] == 1900 && counts["failed"] == 100
    };
    assert!(holds_within(Duration::from_secs(300), are_started).await, "{}", worker.log_tail());

    // A worker that responds late is left out, so a busy machine may need several attempts.
    let lists_all = async || {
        let overview: Overview = get(worker, "/overview").await;
        overview.connectors.len() == 2000 && overview.problems.first().is_some_and(|it| it.connectors.len() == 100)
    };
    worker.eventually("the overview lists all connectors, and groups the failures", lists_all).await;

    let counts_all = async || {
        let output = Command::new(binary()).args(["status", "--url", worker.url()]).output().await.unwrap();
        assert_eq!(output.status.code(), Some(3), "{output:?}");

        let text = String::from_utf8_lossy(&output.stdout);
        text.contains("2,000 connectors: 1,900 healthy, 100 failed") && text.contains(" +99 ")
    };
    worker.eventually("`status` counts all connectors, and groups the failures", counts_all).await;
}
