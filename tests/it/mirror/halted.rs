//! Tests what `mirror-status` says about a mirror that does not run.

use tokio::process::Command;

use super::Flow;
use crate::support::process::{Worker, binary};

/// Waits until the table shows a topic in this state, and checks that the exit code and `state` do not depend on it.
pub(super) async fn wait_for_state(worker: &Worker, arguments: &[&str], state: &str) {
    let run = async |options: &[&str]| {
        Command::new(binary()).arg("mirror-status").args(arguments).args(options).output().await.unwrap()
    };

    let is_shown = async || {
        let output = run(&[]).await;
        let text = String::from_utf8_lossy(&output.stdout);
        output.status.success() && text.lines().any(|line| line.ends_with(state)) && !text.contains("copying")
    };
    worker.eventually(&format!("the mirror is shown as {state}"), is_shown).await;

    let status: serde_json::Value = serde_json::from_slice(&run(&["--json"]).await.stdout).unwrap();
    let mut topics = status["topics"].as_array().unwrap().iter();
    assert!(topics.any(|topic| topic["state"] == "copying" && topic["mirror_state"] == state), "{status:#}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_stopped_and_paused_mirrors_are_not_shown_as_copying() {
    let flow = Flow::on_shared_broker(1).await;
    let worker = flow.start_worker(&[]).await;
    let arguments = ["--url", worker.url()];
    flow.write(0..3).await;

    let failing = [
        ("transforms", "field"),
        ("transforms.field.type", "org.apache.kafka.connect.transforms.ExtractField$Value"),
        ("transforms.field.field", "missing"),
        ("groups", "none"),
    ];
    flow.put(&worker, "Source", &failing).await;
    wait_for_state(&worker, &arguments, "failed").await;

    for (verb, state) in [("stop", "stopped"), ("pause", "paused")] {
        worker.call_ok("PUT", &format!("/connectors/Source/{verb}")).await;
        wait_for_state(&worker, &arguments, state).await;
    }
}
