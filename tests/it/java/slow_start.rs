//! Tests for Java connectors and tasks that are stopped while they are still starting.
//!
//! A `Probe` is a Java test connector whose plugins log the calls that they receive to a file, the journal.

use std::fs::File;
use std::io::Write;
use std::sync::Arc;

use super::{Probe, jars, start_worker};
use crate::support::java_plugins::{SINK, is_jvm_running};
use crate::support::process::Worker;

/// Creates a sink that blocks in the method `call` until [`release`] is called.
async fn blocked_sink(worker: &Arc<Worker>, call: &str) -> Probe {
    let probe = Probe::on(worker, "slow-start");
    probe.write(&["a"]).await;
    probe.put(SINK, &[("fault.call", call), ("fault.kind", "block")]).await;
    probe
}

pub(super) fn release(probe: &Probe) {
    File::options().append(true).open(&probe.journal.0).unwrap().write_all(b"release\n").unwrap();
}

/// Returns the JVM's PID for each start of the connector or its task.
fn jvm_pids(probe: &Probe, call: &str) -> Vec<u32> {
    probe.journal.entries(call).iter().map(|start| start.split(' ').next().unwrap().parse().unwrap()).collect()
}

/// Waits until the worker logs that the stop deadline has passed, but that it is not killing the JVM yet.
async fn wait_for_postponed_kill(probe: &Probe) {
    let is_warning = |line: &str| line.contains(&probe.name) && line.contains("waiting longer");
    probe.worker.eventually("the stop deadline passes", async || probe.worker.log().lines().any(is_warning)).await;
}

async fn worker_with_short_stop_timeout() -> Arc<Worker> {
    let jars = jars().await;
    let settings = [("task.shutdown.graceful.timeout.ms", "3000"), ("java.process", "connector")];

    Arc::new(start_worker(&[&jars.probe], &settings).await)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn restart_during_slow_startup_keeps_the_jvm() {
    let worker = worker_with_short_stop_timeout().await;
    let restart_task = async |call| {
        let probe = blocked_sink(&worker, call).await;
        probe.wait_for_journal("fault in").await;
        probe.request("POST", "/restart?includeTasks=true").await;
        wait_for_postponed_kill(&probe).await;
        assert_eq!(jvm_pids(&probe, "SinkTask.start").len(), 1, "{call}: the successor waits");
        release(&probe);
        probe.wait_for_journal("record 0").await;
        let lines = probe.journal.lines();
        let calls = lines.iter().filter_map(|line| line.split(' ').next()?.strip_prefix("SinkTask."));
        assert_eq!(calls.filter(|call| call.starts_with("st")).collect::<Vec<_>>(), ["start", "stop", "start"]);
        assert_eq!(jvm_pids(&probe, "SinkTask.start"), [jvm_pids(&probe, "SinkConnector.start")[0]; 2], "{call}");
    };
    let restart_connector = async {
        let probe = Probe::on(&worker, "slow-connector");
        probe.write(&["a"]).await;
        probe.put(SINK, &[]).await;
        probe.wait_for_journal("record 0").await;
        probe.put(SINK, &[("fault.call", "SinkConnector.start"), ("fault.kind", "block")]).await;
        probe.wait_for_journal("fault in").await;
        probe.put(SINK, &[]).await;
        wait_for_postponed_kill(&probe).await;
        release(&probe);
        worker
            .eventually("the connector starts again", async || jvm_pids(&probe, "SinkConnector.start").len() == 3)
            .await;
        assert_eq!(jvm_pids(&probe, "SinkConnector.start"), [jvm_pids(&probe, "SinkTask.start")[0]; 3]);
    };
    tokio::join!(restart_task("SinkTask.start"), restart_task("SinkTask.open"), restart_connector);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn delete_and_shutdown_do_not_wait_for_a_slow_start() {
    let worker = worker_with_short_stop_timeout().await;
    let deleted = blocked_sink(&worker, "SinkTask.start").await;
    let restarted = blocked_sink(&worker, "SinkTask.start").await;
    deleted.wait_for_journal("fault in").await;
    restarted.wait_for_journal("fault in").await;
    let [deleted_jvm, restarted_jvm] = [&deleted, &restarted].map(|probe| jvm_pids(probe, "SinkTask.start")[0]);
    deleted.request("DELETE", "").await;
    restarted.request("POST", "/restart?includeTasks=true").await;
    worker.eventually("the deleted connector's JVM exits", async || !is_jvm_running(deleted_jvm)).await;
    wait_for_postponed_kill(&restarted).await;
    drop((deleted, restarted));
    let mut worker = Arc::into_inner(worker).expect("the probes are dropped");
    assert!(worker.terminate().await.success(), "{}", worker.log_tail());
    assert!(!is_jvm_running(restarted_jvm));
}
