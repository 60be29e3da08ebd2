//! Tests that tasks recover from temporary failures to write or commit offsets. Each case uses its own cluster, because
//! the faults would affect other connectors.

use std::time::Duration;

use connect_backend::BackendError;
use connect_backend::memory::Request;

use super::subject::{Component, own_topic};
use crate::scenarios::client::Body;
use crate::support::faulty::{self, FaultKind, SINK, SOURCE};
use crate::support::log;
use crate::support::node::{Setup, TestNode};
use crate::support::unique;

/// The commit interval. It is long enough to inject a fault between two commits.
const FLUSH_INTERVAL_MS: u64 = 1500;
const FLUSH_TIMEOUT_MS: u64 = 300;
/// The delay of a slow write. It is shorter than `FLUSH_TIMEOUT_MS`.
const SLOW_WRITE_DELAY: Duration = Duration::from_millis(100);
/// Records produced by each source.
const RECORDS: i64 = 20;

/// Returns the value of a metric for task 0 of a connector.
async fn metric(node: &TestNode, metric: &str, name: &str) -> Option<u64> {
    let Body::Other(text) = node.get("/metrics").await.body else { panic!("the metrics response is not plain text") };
    let series = format!("kafka_connect_{metric}{{connector=\"{name}\",task=\"0\"}} ");
    text.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

async fn commit_count(node: &TestNode, name: &str, outcome: &str) -> u64 {
    metric(node, &format!("connector_task_offset_commit_{outcome}_total"), name).await.unwrap_or_default()
}

/// Enables or disables the backend fault that corresponds to `component` and `kind`.
fn set_fault(setup: &Setup, component: Component, kind: FaultKind, enabled: bool) {
    let faults = setup.faults();
    let error = match kind {
        FaultKind::Retriable => BackendError::Retriable("on purpose".into()),
        _ => BackendError::Rejected("on purpose".into()),
    };
    match (component, kind) {
        (Component::SinkOffsets, FaultKind::Block | FaultKind::Slow) => faults.hold_commits(enabled),
        (Component::SinkOffsets, _) => faults.fail_requests(Request::Commit, usize::from(enabled), error),
        (_, FaultKind::Block) => faults.hold_appends(enabled),
        (_, FaultKind::Slow) => faults.delay_acks(if enabled { SLOW_WRITE_DELAY } else { Duration::ZERO }),
        _ => faults.reject_appends(usize::from(enabled), error),
    }
}

/// Checks that the task keeps running when an offset write or commit fails or is slow, and that a later commit includes
/// all offsets.
pub async fn check_commit_recovers(component: Component, kind: FaultKind) {
    let setup = Setup::memory()
        // The fault must hit an offset write, not a history entry.
        .with("history.enable", false)
        .with("offset.flush.interval.ms", FLUSH_INTERVAL_MS)
        .with("offset.flush.timeout.ms", FLUSH_TIMEOUT_MS);
    let node = setup.start().await;
    // Wait until the worker has written the `settled` membership record that follows its join. After that, it makes no
    // writes of its own that could trigger the fault.
    let settled = async || node.get("/cluster").await.body.json()["members"][0]["settled"] == true;
    node.until("the worker has settled", settled).await;
    let name = loop {
        if let Some(name) = try_inject_fault(&setup, &node, component, kind).await {
            break name;
        }
    };
    set_fault(&setup, component, kind, false);
    let all_committed = async || {
        let offsets = node.get(&format!("/connectors/{name}/offsets")).await;
        let offset = &offsets.body.json()["offsets"][0]["offset"];
        offset["seq"].as_i64().or(offset["kafka_offset"].as_i64()) == Some(RECORDS)
    };
    if kind == FaultKind::Data {
        // An offset that cannot be serialized fails on every attempt.
        node.until("the commit is retried", async || commit_count(&node, &name, "failure").await > 1).await;
    } else {
        node.until("all offsets are committed", all_committed).await;
    }
    if kind != FaultKind::Slow {
        let expected_text = match (component, kind) {
            (Component::SinkOffsets, FaultKind::Block) => "offset commit timed out",
            (Component::SinkOffsets, _) => "failed to commit",
            _ => "failed to write offsets",
        };
        node.until("the failure is logged", async || log::has_line_with(&[&name, expected_text])).await;
    }
    assert_eq!(node.state(&name, Some(0)).await["state"], "RUNNING");
    node.stop().await;
}

/// Makes one attempt to inject the fault and returns the connector's name. Returns `None` if a commit succeeded before
/// the fault was enabled, or if no commit hit the fault.
async fn try_inject_fault(setup: &Setup, node: &TestNode, component: Component, kind: FaultKind) -> Option<String> {
    let (source, sink) = (unique("offsets-source"), unique("offsets-sink"));
    let (topic, total) = (own_topic(&source), RECORDS.to_string());
    let config = [("connector.class", SOURCE), ("topic", &*topic), ("source.total", &total)];
    let unstorable: &[_] = if kind == FaultKind::Data { &[("source.unstorable", "yes")] } else { &[] };
    node.create(&source, &[&config, unstorable].concat()).await;
    node.wait_until_running(&source, 1).await;
    let written = async || metric(node, "source_task_source_record_write_total", &source).await == Some(RECORDS as u64);
    node.until("all records are in the topic", written).await;
    let name = if component == Component::SinkOffsets {
        node.create(&sink, &[("connector.class", SINK), ("topics", &topic)]).await;
        node.wait_until_running(&sink, 1).await;
        node.until("the sink has received all records", async || {
            faulty::received_records(&sink).len() as i64 == RECORDS
        })
        .await;
        sink
    } else {
        source
    };
    if kind != FaultKind::Data {
        set_fault(setup, component, kind, true);
    }
    let succeeded = async || commit_count(node, &name, "success").await > 0;
    if succeeded().await {
        set_fault(setup, component, kind, false);
        return None;
    }
    match (component, kind) {
        (Component::SinkOffsets, FaultKind::Slow) => {
            let held = async || setup.faults().held_commits() > 0;
            node.until("a commit is blocked", held).await;
            setup.faults().hold_commits(false);
            node.until("the commit succeeds", succeeded).await;
        }
        (_, FaultKind::Slow) => node.until("the commit succeeds", succeeded).await,
        _ => {
            let failed = async || commit_count(node, &name, "failure").await > 0;
            node.until("a commit fails or succeeds", async || failed().await || succeeded().await).await;
            // Either an in-flight commit succeeded, or another part of the worker hit the fault.
            if !failed().await {
                set_fault(setup, component, kind, false);
                return None;
            }
        }
    }
    Some(name)
}
