//! Tests that the worker handles plugins that panic, fail or hang, and that other connectors are unaffected.
//!
//! The circuit breaker of a restart policy opens after too many attempts, which stops the automatic restarts.

mod isolation;

use std::time::Duration;

use serde_json::json;

use crate::callbacks::subject::{Component, faulty_config};
use crate::support::faulty::{self, BLOCKING_SINK, SINK, SOURCE};
use crate::support::healthy::{HealthyPipeline, RATE};
use crate::support::node::{Setup, let_time_pass, test_on_durable_backends};
use crate::support::unique;

/// A callback timeout that is much longer than any healthy callback in these tests takes, even if its thread has to
/// wait for a CPU.
const CALLBACK_TIMEOUT_MS: u64 = 2000;

test_on_durable_backends!(
    [kafka: ignore = "slow: runs in .ci/full"]
    broken_tasks_do_not_affect_others,
);

async fn broken_tasks_do_not_affect_others(setup: Setup) {
    let setup = setup.with("task.callback.timeout.ms", CALLBACK_TIMEOUT_MS);
    let node = setup.start().await;
    let healthy = HealthyPipeline::start(&node).await;
    let baseline_rate = healthy.rate().await;
    let fault = |phase, kind| [("fault.phase", phase), ("fault.kind", kind)];
    let (panicking, failing) = (unique("panics"), unique("fails"));
    let (pending_sink, parked_sink) = (unique("pends"), unique("parks"));
    node.create(&panicking, &[&[("connector.class", SOURCE)], &fault("poll", "panic")[..]].concat()).await;
    node.create(&failing, &[&[("connector.class", SOURCE)], &fault("start", "error")[..]].concat()).await;
    for (name, class) in [(&pending_sink, SINK), (&parked_sink, BLOCKING_SINK)] {
        let sink = [("connector.class", class), ("topics", &*healthy.topic)];
        node.create(name, &[&sink[..], &fault("put", "block")].concat()).await;
    }
    for (name, phase, expected_text) in [
        (&panicking, "poll", "panics in poll on purpose"),
        (&failing, "start", "fails in start on purpose"),
        (&pending_sink, "put", "did not return within"),
        (&parked_sink, "put", "did not return within"),
    ] {
        let task = node.wait_for_state(name, Some(0), "FAILED").await;
        let trace = task["trace"].as_str().unwrap();
        assert!(trace.contains(phase) && trace.contains(expected_text), "{trace}");
        assert_eq!(
            node.state(name, None).await["state"],
            "RUNNING",
            "the connector of a failed task should keep running"
        );
    }
    let trace = node.state(&panicking, Some(0)).await["trace"].to_string();
    assert!(
        trace.contains("faulty/fault.rs:") && trace.contains("it::support::faulty::"),
        "the trace has no source location: {trace}"
    );
    // Cap the baseline at the source's rate, because a sink that is catching up after startup can exceed it.
    let min_rate = baseline_rate.min(RATE) / 2.0;
    let is_fast_enough = async || healthy.rate().await > min_rate;
    node.until(&format!("more than {min_rate} records per second flow despite the broken tasks"), is_fast_enough).await;
    for name in [&healthy.source, &healthy.sink] {
        assert_eq!(node.state(name, Some(0)).await["state"], "RUNNING");
    }
    for (name, state) in [(&panicking, "failed"), (&pending_sink, "failed"), (&healthy.sink, "running")] {
        let series = format!("task_status{{connector=\"{name}\",task=\"0\",status=\"{state}\"}} 1");
        let metrics = async || format!("{:?}", node.get("/metrics").await.body).replace("\\", "");
        node.until(&format!("{series} is in the metrics"), async || metrics().await.contains(&series)).await;
    }
    let shutdown_time = node.stop().await;
    assert!(
        shutdown_time < Duration::from_secs(15),
        "shutdown took {shutdown_time:?} although no healthy task is slow"
    );
    healthy.assert_complete();
}

/// If the cleanup of a failed task fails too, the status must still show the original error.
#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn failed_cleanup_does_not_hide_original_error() {
    let node = Setup::memory().with("task.callback.timeout.ms", CALLBACK_TIMEOUT_MS).start().await;
    let healthy = HealthyPipeline::start(&node).await;
    let mut cases = Vec::new();
    for cleanup_fault in ["stop=block", "stop=panic", "close=block", "close=panic"] {
        for (component, phase) in [(Component::SourceTask, "poll"), (Component::SinkTask, "put")] {
            if component == Component::SourceTask && cleanup_fault.starts_with("close") {
                continue;
            }
            for blocking in [false, true] {
                let name = unique(&format!("{phase}-{cleanup_fault}-{blocking}"));
                let faults = [("phase", phase), ("kind", "error"), ("also", cleanup_fault)];
                let config = faulty_config(component, blocking, &healthy.topic, &name, &faults);
                let config: Vec<_> = config.iter().map(|(name, value)| (&**name, &**value)).collect();
                node.create(&name, &config).await;
                cases.push((name, phase));
            }
        }
    }
    for (name, phase) in &cases {
        let trace = node.wait_for_state(name, Some(0), "FAILED").await["trace"].to_string();
        assert!(trace.contains(&format!("failed in {phase}: ")) && trace.contains("on purpose"), "{name}: {trace}");
    }
    node.stop().await;
    healthy.assert_complete();
}

/// A task is reported as RUNNING only after `start` has returned.
#[tokio::test]
async fn task_is_never_running_if_start_hangs() {
    // Only the callbacks of the connectors have to fit into this timeout, because the test has no healthy task.
    let setup = Setup::memory().with("task.callback.timeout.ms", 1000);
    let node = setup.start().await;
    for class in [SOURCE, SINK] {
        let name = unique("never-started");
        let hang = [("fault.phase", "start"), ("fault.kind", "block")];
        node.create(&name, &[&[("connector.class", class), ("topics", "t")], &hang[..]].concat()).await;
        node.wait_for_state(&name, Some(0), "FAILED").await;
        // The response does not wait for `start`, which may take a long time.
        assert_eq!(node.restart_task(&name, 0).await.status, 204);
        node.until("the task is restarted", async || faulty::calls(&name, "start") == 2).await;
        node.wait_for_state(&name, Some(0), "FAILED").await;
        let key = format!("status-task-{name}-0");
        let states: Vec<String> = setup
            .records(setup.get("status.storage.topic"))
            .await
            .into_iter()
            .filter(|(record_key, _)| record_key.as_deref() == Some(key.as_bytes()))
            .filter_map(|(_, value)| {
                serde_json::from_slice::<serde_json::Value>(&value?).unwrap()["state"].as_str().map(str::to_owned)
            })
            .collect();
        assert!(!states.contains(&"RUNNING".to_owned()), "{states:?}");
        assert!(states.contains(&"FAILED".to_owned()), "{states:?}");
    }
}

/// A restart policy with the minimum backoff.
const ON_FAILURE: &[(&str, &str)] =
    &[("restart.policy", "on-failure"), ("restart.backoff.initial.ms", "100"), ("restart.backoff.max.ms", "100")];

/// A task or connector that fails three times and then succeeds recovers without intervention.
#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn restart_policy_recovers_from_transient_failures() {
    let node = Setup::memory().with("task.callback.timeout.ms", CALLBACK_TIMEOUT_MS).start().await;
    let healthy = HealthyPipeline::start(&node).await;
    let mut cases = Vec::new();
    for (component, phase, kind) in [
        (Component::SourceTask, "poll", "panic"),
        (Component::SourceTask, "start", "error"),
        (Component::SourceTask, "poll", "block"),
        (Component::SinkTask, "put", "error"),
        (Component::SourceTransformation, "configure", "error"),
        (Component::Connector, "connector.start", "panic"),
        (Component::Connector, "connector.task_configs", "error"),
    ] {
        let name = unique(&format!("heals-{component:?}-{phase}-{kind}"));
        let faults = [("phase", phase), ("kind", kind), ("times", "3")];
        let blocking = false;
        let mut config = faulty_config(component, blocking, &healthy.topic, &name, &faults);
        config.extend(ON_FAILURE.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        let config: Vec<_> = config.iter().map(|(name, value)| (&**name, &**value)).collect();
        node.create(&name, &config).await;
        cases.push((name, phase));
    }
    for (name, phase) in &cases {
        node.until(&format!("{name} is restarted"), async || faulty::calls(name, phase) > 3).await;
        let task = if phase.starts_with("connector") { None } else { Some(0) };
        // Check the attempt too: the status may still be from an earlier run that was briefly RUNNING.
        let runs_again = async || {
            let status = node.state(name, task).await;
            status["state"] == "RUNNING" && status["restart"]["attempt"] == 3
        };
        node.until(&format!("{name} is running after the third restart"), runs_again).await;
        node.wait_until_running(name, 1).await;
        let restart = &node.state(name, task).await["restart"];
        assert_eq!((&restart["breaker"], &restart["attempt"]), (&json!("closed"), &json!(3)), "{name}: {restart}");
        assert_eq!(restart.get("next_at_ms"), None, "{name}: {restart}");
        // For a hang, the reason is the worker's timeout message instead of the plugin's error.
        let reason = restart["reason"].as_str().unwrap();
        assert!(reason.contains("on purpose") || reason.contains("did not return"), "{name}: {reason}");
    }
    let metrics = format!("{:?}", node.get("/metrics").await.body).replace("\\", "");
    let series = format!("automatic_restart_total{{connector=\"{}\",phase=\"poll\"}} 3", cases[0].0);
    assert!(metrics.contains(&series), "{series} is not in\n{metrics}");
    assert_eq!(
        node.state(&healthy.source, Some(0)).await.get("restart"),
        None,
        "a task without a restart policy should have no restart status"
    );
    node.stop().await;
    healthy.assert_complete();
}

/// A plugin that always panics is restarted up to the attempt limit, and then stays failed until it is restarted
/// manually.
#[tokio::test]
async fn restart_policy_gives_up_after_max_attempts() {
    let node = Setup::memory().start().await;
    let name = unique("hopeless");
    let fault = [("connector.class", SOURCE), ("fault.phase", "poll"), ("fault.kind", "panic")];
    node.create(&name, &[&fault[..], ON_FAILURE, &[("restart.max.attempts", "3")]].concat()).await;
    let mut opened_at_ms = 0;
    // Each round has four runs, the first and three automatic restarts. Every run polls once.
    for total_runs in [4, 8] {
        // The status may still be from before the manual restart.
        let is_open = async || {
            let restart = &node.state(&name, Some(0)).await["restart"];
            restart["breaker"] == "open" && restart["since_ms"].as_i64() > Some(opened_at_ms)
        };
        node.until("the circuit breaker opens", is_open).await;
        let task = node.state(&name, Some(0)).await;
        assert_eq!((&task["state"], &task["restart"]["attempt"]), (&json!("FAILED"), &json!(4)), "{task}");
        let reason = task["restart"]["reason"].as_str().unwrap();
        assert!(reason.contains(&format!("POST /connectors/{name}/tasks/0/restart")), "{reason}");
        opened_at_ms = task["restart"]["since_ms"].as_i64().unwrap();
        assert!(task["trace"].as_str().unwrap().contains("panics in poll on purpose"), "{task}");
        let cluster = node.get("/cluster").await;
        let units = cluster.body.json()["units"].as_array().cloned().unwrap_or_default();
        let unit = units.iter().find(|unit| unit["name"] == format!("status-task-{name}-0")).unwrap();
        assert_eq!(unit["restart"], task["restart"], "{unit}");
        // Wait three times the maximum backoff.
        let_time_pass(Duration::from_millis(300)).await;
        assert_eq!(faulty::calls(&name, "poll"), total_runs, "the task should not be restarted any more");
        assert_eq!(node.restart_task(&name, 0).await.status, 204);
        node.until("the task is restarted", async || faulty::calls(&name, "poll") > total_runs).await;
    }
    node.stop().await;
}

#[tokio::test]
async fn invalid_restart_policy_is_rejected() {
    let node = Setup::memory().start().await;
    for (setting, value, expected_text) in [
        ("restart.policy", "always", "on-failure"),
        ("restart.backoff.initial.ms", "10", "between 100 and 86400000"),
        ("restart.backoff.initial.ms", "400000", "is less than the initial backoff (400000 ms)"),
        ("restart.max.attempts", "many", "restart.max.attempts"),
    ] {
        let config = [("connector.class", SOURCE), ("name", "wrong"), (setting, value)];
        let reply = node.put_config("wrong", &config).await;
        let message = reply.body.json()["message"].as_str().unwrap().to_owned();
        assert_eq!(reply.status, 400, "{message}");
        assert!(message.contains(setting) && message.contains(expected_text), "{message}");
        let body = crate::support::node::settings(&config).to_string();
        let path = format!("/connector-plugins/{SOURCE}/config/validate");
        let validation = node.call("PUT", &path, Some(body)).await;
        let configs = validation.body.json()["configs"].as_array().cloned().unwrap_or_default();
        let matching: Vec<_> = configs.iter().filter(|config| config["value"]["name"] == setting).collect();
        assert_eq!((validation.status, matching.len()), (200, 1), "{}", validation.body.json());
        assert!(matching[0]["value"]["errors"][0].as_str().unwrap().contains(expected_text), "{}", matching[0]);
    }
    node.stop().await;
}
