//! Tests that no change of a configuration is missing from the history when workers die before they write its entry.

use serde_json::{Value, json};

use super::{OLD_PASSWORD, await_history, expect, get, source};
use crate::support::node::WAIT_TIMEOUT;
use crate::support::process::{Worker, holds_within};

/// Starts the worker, and sends a request that kills it right after the change has been committed.
async fn die_after(worker: &mut Worker, method: &str, path: &str, body: Option<Value>) {
    worker.start();
    worker.ready().await;
    let has_died = async || match worker.call(method, path, body.as_ref()).await {
        // A worker on a busy machine may have no lease yet.
        Ok(reply) => {
            assert_eq!(reply.status, 503, "{method} {path}: {reply:?}");
            false
        }
        Err(_) => true,
    };
    assert!(holds_within(WAIT_TIMEOUT, has_died).await, "{}", worker.log_tail());
    worker.wait_for_exit(WAIT_TIMEOUT).await;
}

/// Every entry is lost. Each change is rebuilt from its record in the config topic, or from the copy of that record
/// that the next request made.
#[tokio::test]
#[ignore = "slow: starts a worker seven times"]
async fn changes_survive_a_kill_after_each_of_them() {
    let store = tempfile::tempdir().unwrap();
    let mut worker = Worker::new(&format!("embedded:{}", store.path().display()), &[("history.required", "true")]);
    worker.environment.push(("FAILPOINTS", "history.write=return".into()));
    let (config, rollback) = ("/connectors/a/config", "/connectors/a/rollback");
    for (method, path, body) in [
        ("PUT", config, Some(source("t", "h", OLD_PASSWORD))),
        ("PATCH", config, Some(json!({"topic": "u"}))),
        ("POST", rollback, None),
        ("DELETE", "/connectors/a", None),
        ("PUT", config, Some(source("v", "h", OLD_PASSWORD))),
        ("DELETE", "/connectors/a", None),
    ] {
        die_after(&mut worker, method, path, body).await;
    }
    worker.environment.clear();
    worker.start();
    worker.ready().await;
    let url = worker.url();
    let history = ["1 created", "2 changed topic", "3 rolled back to version 1", "deleted", "4 created", "deleted"];
    let page = await_history(url, "a", &history).await;
    assert!(page["entries"].as_array().unwrap().iter().all(|entry| entry["worker"].is_null()), "{page}");
    assert!(!page.to_string().contains("planted"), "{page}");

    let second = source("u", "h", OLD_PASSWORD);
    let secrets = json!({"database.password": OLD_PASSWORD, "database.url": second["database.url"]});
    expect(201, url, "POST", rollback, Some(json!({"version": 2, "secrets": secrets}))).await;
    assert_eq!(get(url, config).await, second);
}
