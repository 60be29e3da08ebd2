//! Tests for a `connector.client.config.override.policy` from a JAR.

use std::fs;

use serde_json::json;

use super::{Extensions, Settings, assert_start_fails, java_worker};
use crate::apply::run;
use crate::support::java_plugins::{self, Journal};
use crate::support::process::Worker;

const POLICY: &str = "connector.client.config.override.policy";
const CLASS: &str = "probe.LingerConnectorClientConfigOverridePolicy";
const LINGER: &str = "producer.override.linger.ms";
const CLIENT_ID: &str = "producer.override.client.id";

fn policy_worker(extensions: &Extensions, plugin_path: &[&std::path::Path], policy: &str) -> Worker {
    fs::write(extensions.path("limit"), "100").unwrap();
    fs::write(extensions.path("input"), "").unwrap();

    let settings = [(POLICY, policy), ("linger.policy.directory", &*extensions.path(""))];
    java_worker(&format!("embedded:{}", extensions.path("data")), plugin_path, &settings)
}

/// Writes a file source, and returns the status and the body of the response.
async fn put_source(worker: &Worker, extensions: &Extensions, name: &str, overrides: Settings<'_>) -> (u16, String) {
    let mut config = json!({"connector.class": "FileStreamSource", "file": extensions.path("input"), "topic": "t"});
    for (setting, value) in overrides {
        config[setting] = json!(value);
    }

    let reply = worker.call("PUT", &format!("/connectors/{name}/config"), Some(&config)).await.unwrap();
    (reply.status, reply.body.json().to_string())
}

async fn wait_for_states(worker: &Worker, name: &str, states: [&str; 2]) {
    worker.eventually(&format!("{name} is {states:?}"), async || worker.states(name).await == states).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policy_is_asked_at_validation_and_at_each_task_start() {
    let extensions = Extensions::build();
    let journal = Journal(extensions.path("journal").into());
    let mut worker = policy_worker(&extensions, &[], CLASS);
    worker.environment.push(("CLASSPATH", extensions.class_path()));
    worker.start();
    worker.ready().await;

    let (status, body) = put_source(&worker, &extensions, "slow", &[(LINGER, "101")]).await;
    assert!(status == 400 && body.contains(LINGER) && body.contains("the limit is 100"), "{status} {body}");

    assert_eq!(put_source(&worker, &extensions, "a", &[(LINGER, "50")]).await.0, 201);
    wait_for_states(&worker, "a", ["RUNNING", "RUNNING"]).await;
    let calls = journal.entries("a source org.apache.kafka.connect.file.FileStreamSourceConnector PRODUCER");
    assert!(calls.starts_with(&["Long".into()]) && calls.ends_with(&["String".into()]), "{:?}", journal.lines());

    // Requests for offsets use the consumer's overrides. The policy reads `linger.ms` for any client.
    let output = extensions.path("output");
    let sink = [
        ("connector.class", "FileStreamSink"),
        ("file", &*output),
        ("topics", "t"),
        ("consumer.override.group.id", "readers"),
        ("consumer.override.linger.ms", "50"),
    ];
    worker.put_config("sink", &sink).await;
    worker.call_ok("GET", "/connectors/sink/offsets").await;

    fs::write(extensions.path("limit"), "10").unwrap();
    let reply = worker.get("/connectors/sink/offsets").await;
    assert!(reply.status >= 400 && reply.body.json().to_string().contains("the limit is 10"), "{reply:?}");

    // The response reports the failure if it comes soon enough.
    worker.call("POST", "/connectors/a/tasks/0/restart", None).await.unwrap();
    wait_for_states(&worker, "a", ["RUNNING", "FAILED"]).await;
    let status = worker.get("/connectors/a/status").await.body.json().to_string();
    assert!(status.contains("the limit is 10"), "{status}");

    worker.terminate().await;
    worker.eventually("the policy is closed", async || journal.has("closed")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: waits for the timeout of a policy"]
async fn faulty_policy_fails_only_its_own_request() {
    const SECRET: &str = "vault-secret-81aa";

    let extensions = Extensions::build();
    let journal = Journal(extensions.path("journal").into());
    let mut worker = policy_worker(&extensions, &[&extensions.plugin_path], "Linger");
    worker.start();
    worker.ready().await;

    let throwing = [(CLIENT_ID, "throw"), ("producer.override.vault.password", SECRET)];
    let (status, body) = put_source(&worker, &extensions, "throws", &throwing).await;
    assert!(status == 500 && body.contains("cannot judge [hidden]"), "{status} {body}");

    let (status, body) = put_source(&worker, &extensions, "exits", &[(CLIENT_ID, "exit")]).await;
    assert!(status == 500 && body.contains("exited with code 3"), "{status} {body}");

    let mut hanging = Box::pin(put_source(&worker, &extensions, "hangs", &[(CLIENT_ID, "hang")]));
    let other = async {
        worker.eventually("the policy hangs", async || journal.has("hangs")).await;
        assert_eq!(put_source(&worker, &extensions, "plain", &[]).await.0, 201);
        wait_for_states(&worker, "plain", ["RUNNING", "RUNNING"]).await;
    };
    tokio::select! {
        response = &mut hanging => panic!("another connector has waited for the policy: {response:?}"),
        () = other => {}
    }
    let (status, body) = hanging.await;
    assert!(status == 500 && body.contains("no response within"), "{status} {body}");

    assert!(journal.has("plain"), "a policy may require an override, so it is asked even without any");
    assert_eq!(put_source(&worker, &extensions, "slow", &[(LINGER, "101")]).await.0, 400);
    assert!(!worker.log().contains(SECRET));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts JVMs"]
async fn doctor_blocks_a_connector_from_a_jar_that_the_policy_rejects() {
    let extensions = Extensions::build();
    let mut worker = policy_worker(&extensions, &[&extensions.plugin_path, &java_plugins::jars().probe], "Linger");
    worker.start();
    worker.ready().await;

    worker.put_config("a", &[("connector.class", java_plugins::SOURCE), ("topic", "t"), (LINGER, "50")]).await;
    fs::write(extensions.path("limit"), "10").unwrap();

    let command = format!("doctor worker.properties --url {}", worker.url());
    run(worker.directory(), &command).await.expect(3, &["the limit is 10", "1 blocked"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: scans Kafka's JARs twice"]
async fn missing_policy_prevents_the_start() {
    let worker = java_worker("memory:unused", &[], &[(POLICY, "a.Missing")]);

    assert_start_fails(worker, "the class was not found; put its JAR on CLASSPATH").await;
}
