//! Tests for the version that the health suggests, for the dead letters of a rollback, and for entries of the history.

use serde_json::json;

use super::dead_letters::{counts, sink};
use super::{JSON_CONVERTER, STRING_CONVERTER, assert_fails, output, record, run};
use crate::support::node::{Setup, TestNode, lines};

/// Saves a version, and waits until its task runs.
async fn save(node: &TestNode, config: &[(&str, &str)]) {
    let settings: Vec<String> = config.iter().map(|(name, value)| format!("{name}={value}")).collect();

    output(&node.url, &format!("set a {} --yes --wait 60s", settings.join(" "))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollback_to_a_version_without_a_queue_replays_or_says_why_not() {
    let (setup, directory) = (Setup::memory(), tempfile::tempdir().unwrap());
    let (node, file) = (setup.start().await, directory.path().join("a"));
    setup.create_topic("t", 1).await;

    let mut first = sink("t", "", &file, STRING_CONVERTER);
    first.retain(|(name, _)| !name.starts_with("errors."));
    node.create("a", &first).await;
    save(&node, &sink("t", "q", &file, JSON_CONVERTER)).await;
    setup.write(&[record("t", "bad", None)]).await;
    node.until("the record is rejected", async || counts(&node, "a").await == json!([1, 1])).await;

    let url = &node.url;
    node.change_state("a", "pause").await;
    let (_, _, warning) = run(url, "rollback a --dry-run").await;
    assert!(warning.contains("no longer show its 1 dead letter") && warning.contains("resume it first"), "{warning}");
    assert_fails(url, "rollback a --replay --yes", 1, "is PAUSED; resume it first").await;
    assert_eq!(node.get("/connectors/a/config").await.body.json()["value.converter"], JSON_CONVERTER);

    node.change_state("a", "resume").await;
    assert!(output(url, "rollback a --replay --yes").await.contains("Replaying 1 dead letter"));
    node.until("the record is replayed", async || counts(&node, "a").await == json!([1, 0])).await;
    assert_eq!(lines(&file), ["bad"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_suggests_the_last_version_that_delivered() {
    let (setup, directory) = (Setup::memory(), tempfile::tempdir().unwrap());
    let (node, file) = (setup.start().await, directory.path().join("a"));
    setup.create_topic("t", 1).await;
    setup.write(&[record("t", "first", None)]).await;

    let mut first = sink("t", "", &file, STRING_CONVERTER);
    first.retain(|(name, _)| !name.starts_with("errors."));
    node.create("a", &first).await;
    node.until("the record is written", async || lines(&file) == ["first"]).await;

    save(&node, &[("value.converter", JSON_CONVERTER)]).await;
    save(&node, &[("remark", "something-else")]).await;
    setup.write(&[record("t", "second", None)]).await;

    let suggested = async || node.get("/connectors/a/health").await.body.json()["problem"]["rollback_version"].clone();
    node.until("a rollback is suggested", async || !suggested().await.is_null()).await;
    assert_eq!(suggested().await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_of_a_stopped_connector_says_that_it_stays_stopped() {
    let (setup, directory) = (Setup::memory(), tempfile::tempdir().unwrap());
    let node = setup.start().await;
    node.create("a", &sink("t", "", &directory.path().join("a"), STRING_CONVERTER)).await;
    output(&node.url, "stop a").await;

    assert_eq!(output(&node.url, "restart a").await, "a stays stopped; `resume` starts it.\n");
    let is_recorded = async || output(&node.url, "history a").await.contains("but the connector stays stopped");
    node.until("the history has the request", is_recorded).await;
}
