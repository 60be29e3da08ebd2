//! Tests that an offset change of a stopped sink can be completed by repeating the request, after the worker was killed
//! in the middle of it. The sink must then resume at the requested offset.
//!
//! A failpoint is a named place in the code where a test can inject a fault.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::time::{Duration, Instant};

use connect_failpoints::Failpoint;
use connect_test_size::subset;
use futures_util::{StreamExt, stream};
use serde_json::json;

use super::oracle::{LINE_BYTES, line};
use super::transfer::{SINK, Transfer, random};
use crate::scenarios::client::Reply;
use crate::support::broker;
use crate::support::process::{WAIT_TIMEOUT, Worker, sleep_for};

/// The steps of an offset change.
const STEPS: [Failpoint; 5] = [
    Failpoint::GroupChange,
    Failpoint::GroupChanged,
    Failpoint::TransactionSend,
    Failpoint::TransactionCommit,
    Failpoint::TransactionCommitted,
];
/// Number of steps tested in the default run.
const DEFAULT_FAILPOINT_COUNT: usize = 2;
/// Number of concurrent workers.
const CONCURRENCY: usize = 4;
/// Lines that the sink writes before it is stopped.
const LINES: usize = 20;
/// The requested offset in the cases that do not reset it.
const TARGET_OFFSET: u64 = 5;
/// Interval between checks on a worker that is expected to die.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Sends a request that sets the sink's offset to `target`, or resets it if `target` is `None`.
async fn alter_offset(worker: &Worker, topic: &str, target: Option<u64>) -> Result<Reply, String> {
    let path = format!("/connectors/{SINK}/offsets");
    let Some(offset) = target else { return worker.call("DELETE", &path, None).await };
    let entry = json!({"partition": {"kafka_topic": topic, "kafka_partition": 0}, "offset": {"kafka_offset": offset}});
    worker.call("PATCH", &path, Some(&json!({"offsets": [entry]}))).await
}

/// Returns the sink's offset as reported by the REST API.
async fn reported_offset(worker: &Worker) -> Option<u64> {
    let offsets = worker.call_ok("GET", &format!("/connectors/{SINK}/offsets")).await;
    offsets.body.json()["offsets"][0]["offset"]["kafka_offset"].as_u64()
}

/// Kills the worker at `failpoint`, restarts it and repeats the request.
async fn kill_at(failpoint: Failpoint, target: Option<u64>) {
    let mut transfer = Transfer::new(broker().await.bootstrap()).await;
    transfer.append_up_to(LINES);
    transfer.wait_until_committed().await;
    let Transfer { worker, topic, .. } = &mut transfer;
    worker.call_ok("PUT", &format!("/connectors/{SINK}/stop")).await;
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
    worker.environment = vec![("FAILPOINTS", format!("{}=return", failpoint.name()))];
    worker.start();
    let started_at = Instant::now();
    while !worker.has_exited() {
        assert!(
            started_at.elapsed() < WAIT_TIMEOUT,
            "{}: the worker did not die\n{}",
            failpoint.name(),
            worker.log_tail()
        );
        // The worker dies while handling one of these requests.
        _ = alter_offset(worker, topic, target).await;
        sleep_for(POLL_INTERVAL).await;
    }
    let status = worker.wait_for_exit(WAIT_TIMEOUT).await;
    assert_eq!(status.signal(), Some(9), "{}: {status}\n{}", failpoint.name(), worker.log_tail());
    worker.environment.clear();
    worker.start();
    worker.ready().await;

    let worker = &*worker;
    let found = reported_offset(worker).await;
    assert!(
        found == target || found == Some(LINES as u64),
        "a kill at {} left the sink at offset {found:?}",
        failpoint.name()
    );
    let is_changed = async || alter_offset(worker, topic, target).await.is_ok_and(|reply| reply.status == 200);
    worker.eventually("repeating the request completes the change", is_changed).await;
    assert_eq!(reported_offset(worker).await, target, "{}", failpoint.name());
    worker.call_ok("PUT", &format!("/connectors/{SINK}/resume")).await;
    let resume_offset = target.unwrap_or(0) as usize;
    transfer.wait_for_output_bytes((LINES + LINES - resume_offset) * LINE_BYTES).await;
    let expected: String = (0..LINES).chain(resume_offset..LINES).map(line).collect();
    assert_eq!(fs::read_to_string(&transfer.output).unwrap(), expected, "{}", failpoint.name());
    assert_eq!(transfer.worker.terminate().await.code(), Some(0), "{}", transfer.worker.log_tail());
    println!("{}: the sink's offset was changed to {target:?}", failpoint.name());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full; needs --features failpoints"]
async fn retry_completes_offset_change_after_kill_at_any_step() {
    let mut random = random("offsets");
    let steps = subset(STEPS, DEFAULT_FAILPOINT_COUNT);
    let cases: Vec<_> =
        steps.into_iter().map(|failpoint| kill_at(failpoint, random.bool().then_some(TARGET_OFFSET))).collect();
    stream::iter(cases).buffer_unordered(CONCURRENCY).collect::<()>().await;
}
