//! Captures REST responses in a form that can be compared between Java and connect-node.
//!
//! Labels such as A1 or B1 refer to the list of checks in the parent module.

use std::collections::BTreeMap;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::scenarios::client::Reply;
use crate::support::process::Worker;

/// The connectors with their configuration, type and task IDs (A1), and their task configurations (A2).
#[derive(Debug, Clone, PartialEq)]
pub struct RestView {
    pub info: Value,
    pub tasks: BTreeMap<String, Value>,
}

impl RestView {
    pub async fn fetch(worker: &Worker) -> RestView {
        let info = worker.get("/connectors?expand=info").await.body.json().clone();
        let mut names: Vec<_> = info.as_object().expect("a map of connectors").keys().cloned().collect();
        let listed = worker.get("/connectors").await.body.json().clone();
        let mut listed: Vec<String> = serde_json::from_value(listed).expect("a list of names");
        names.sort();
        listed.sort();
        assert_eq!(names, listed, "both lists should have the same names");
        let mut tasks = BTreeMap::new();
        // Skip names that cannot appear in a URL path. As in Java, such connectors can only be listed.
        for name in names.into_iter().filter(|name| !name.is_empty() && !name.contains('/')) {
            let response = request(worker, "GET", &path(&name, "tasks"), &[200]).await;
            tasks.insert(name, response.body.json().clone());
        }
        RestView { info, tasks }
    }

    pub fn names(&self) -> Vec<&str> {
        let mut names: Vec<_> = self.info.as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect();
        names.sort_unstable();
        names
    }
}

/// Returns the URL path of a connector's subresource.
pub fn path(name: &str, rest: &str) -> String {
    format!("/connectors/{}/{rest}", utf8_percent_encode(name, NON_ALPHANUMERIC))
}

/// The states of a connector and its tasks, and the workers that report them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectorStatus {
    pub connector: String,
    pub tasks: Vec<String>,
    pub workers: Vec<String>,
}

impl ConnectorStatus {
    /// Returns `None` if the connector has no status yet.
    pub async fn fetch(worker: &Worker, name: &str) -> Option<ConnectorStatus> {
        let response = worker.call("GET", &path(name, "status"), None).await.ok()?;
        let body = response.body.json();
        let text = |status: &Value, field: &str| status[field].as_str().unwrap_or("none").to_owned();
        let tasks = body["tasks"].as_array()?;
        let workers = std::iter::once(&body["connector"]).chain(tasks).map(|status| text(status, "worker_id"));
        Some(ConnectorStatus {
            connector: text(&body["connector"], "state"),
            tasks: tasks.iter().map(|task| text(task, "state")).collect(),
            workers: workers.collect(),
        })
    }
}

/// Waits until the current worker reports these states: the connector's, followed by each task's (A3, A10).
pub async fn await_states(worker: &Worker, name: &str, states: &[&str]) {
    let id = worker.url().trim_start_matches("http://").to_owned();
    let mut last = None;
    let reached = crate::support::process::holds_within(super::TIMEOUT, async || {
        last = ConnectorStatus::fetch(worker, name).await;
        last.as_ref().is_some_and(|status| {
            let found = std::iter::once(&status.connector).chain(&status.tasks);
            found.eq(states) && status.workers.iter().all(|worker| *worker == id)
        })
    });
    if !reached.await {
        panic!("A3, A10: {name} is not {states:?} on {id}: {last:?}\n{}", worker.log_tail());
    }
}

/// Sends a request and asserts that its status is in `expected`. Retries on 409 and 503, which Java returns while it
/// expects a rebalance, and connect-node when a busy machine delays its writes.
async fn request(worker: &Worker, method: &str, path: &str, expected: &[u16]) -> Reply {
    let mut response = Reply::default();
    let accepted = async || {
        response = worker.call(method, path, None).await.unwrap_or_else(|error| panic!("{error}"));
        !matches!(response.status, 409 | 503)
    };
    worker.eventually(&format!("{method} {path} is accepted"), accepted).await;
    assert!(expected.contains(&response.status), "{method} {path}: {} {}", response.status, response.body.json());
    response
}

/// Changes the target state. `verb` is `pause`, `resume` or `stop`.
pub async fn set_target_state(worker: &Worker, name: &str, verb: &str) {
    request(worker, "PUT", &path(name, verb), &[202, 204]).await;
}

pub async fn delete(worker: &Worker, name: &str) {
    request(worker, "DELETE", &format!("/connectors/{name}"), &[204]).await;
}

pub async fn restart(worker: &Worker, name: &str) {
    request(worker, "POST", &path(name, "restart?includeTasks=true"), &[202]).await;
}
