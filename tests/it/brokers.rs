//! Tests that a three-worker cluster recovers on its own, without data loss, from routine broker events: expiry of
//! unused state, rolling restarts, and a network that silently drops idle connections.
//!
//! Each of these tests takes half a minute and up to three brokers of its own, so they only run in `.ci/full`.

#[cfg(feature = "slow-tests")]
mod expiry;
#[cfg(feature = "slow-tests")]
mod idle;
mod pipeline;
#[cfg(feature = "slow-tests")]
mod restarts;

use serde_json::Value;

use crate::kills::oracle::{TopicTail, backend};
use crate::support::group::WorkerGroup;
use crate::support::process::Worker;

use pipeline::FilePipeline;

/// A short commit interval, so that commits happen during a test.
const FAST_COMMITS: (&str, &str) = ("offset.flush.interval.ms", "200");

/// Waits until a line that has not been written yet has passed through each pipeline.
async fn wait_for_progress(group: &WorkerGroup, pipelines: &[FilePipeline]) {
    for pipeline in pipelines {
        pipeline.wait_for_lines(&group.workers[0], pipeline.written() + 1).await;
    }
}

/// Sends `stop`, `pause` or `resume`, which must succeed on the first attempt, and waits for the given states.
async fn change_state(worker: &Worker, name: &str, verb: &str, states: &[&str]) {
    let reply = worker.call("PUT", &format!("/connectors/{name}/{verb}"), None).await.unwrap();
    assert!(matches!(reply.status, 202 | 204), "{verb} {name}: {reply:?}\n{}", worker.log_tail());
    worker.eventually(&format!("{name} is {states:?}"), async || worker.states(name).await == states).await;
}

/// Checks that the status topic contains no FAILED record for any connector or task.
async fn check_never_failed(group: &WorkerGroup) {
    let (backend, topic) = (backend(&group.bootstrap), group.workers[0].setting("status.storage.topic"));
    let found = backend
        .admin()
        .describe_topic(&topic)
        .await
        .unwrap()
        .expect("the workers should have created the status topic");
    let mut failed = Vec::new();
    let mut tail = TopicTail::new(&backend, &topic, found.partitions);
    tail.read(|record| {
        let status: Value = serde_json::from_slice(record.value.as_deref().unwrap_or_default()).unwrap_or_default();
        if status["state"] == "FAILED" {
            failed.push(status);
        }
    })
    .await;
    assert!(failed.is_empty(), "{failed:?}");
}
