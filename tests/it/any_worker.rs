//! Tests that reads follow writes across workers: a client that switches workers between requests always sees its
//! earlier writes.

use connect_test_size::rounds;
use serde_json::{Value, json};

use crate::scenarios::client::call_with_retry;
use crate::support::node::Setup;

/// The number of rounds in a normal run and in a full run.
const ROUNDS: (usize, usize) = (4, 8);

/// Returns the request body for an idle connector.
fn body(name: &str) -> Value {
    let config = json!({"connector.class": "FileStreamSource", "topic": "t", "file": "/nothing/to/read/for/a/test"});
    json!({"name": name, "config": config})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_are_visible_on_other_worker_in_memory() {
    writes_are_visible_on_other_worker(Setup::memory()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn writes_are_visible_on_other_worker_on_kafka() {
    writes_are_visible_on_other_worker(Setup::kafka().await).await;
}

async fn writes_are_visible_on_other_worker(setup: Setup) {
    let nodes = [setup.start().await, setup.start().await];
    let (mut statuses, mut expected) = (Vec::new(), Vec::new());
    for round in 0..rounds(ROUNDS) {
        let name = format!("c{round}");
        // The workers swap roles in each round.
        let (one, other) = (&nodes[round % 2], &nodes[1 - round % 2]);
        let path = |rest: &str| format!("/connectors/{name}{rest}");
        let mut write =
            async |node_index: usize, method: &str, path: &str, body: Option<Value>, expected_status: u16| {
                let reply = call_with_retry(&[one, other][node_index].url, method, path, body.as_ref()).await;
                statuses.push((round, method.to_owned(), path.to_owned(), reply.status));
                expected.push((round, method.to_owned(), path.to_owned(), expected_status));
            };
        let verb = ["/stop", "/pause"][round / 2 % 2];
        write(0, "POST", "/connectors", Some(body(&name)), 201).await;
        write(1, "PUT", &path(verb), None, if verb == "/stop" { 204 } else { 202 }).await;
        write(0, "DELETE", &path(""), None, 204).await;
        write(1, "POST", "/connectors", Some(body(&name)), 201).await;
        write(0, "POST", "/connectors", Some(body(&name)), 409).await;
        write(1, "DELETE", &path(""), None, 204).await;
        write(1, "PUT", &path("/resume"), None, 404).await;
    }
    assert_eq!(statuses, expected);
}

/// Any number of stop and resume requests can reach the worker that runs the connector in any order. If the last one is
/// a resume, the connector must have its tasks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resume_on_any_worker_restores_tasks() {
    let setup = Setup::memory();
    let nodes = [setup.start().await, setup.start().await];
    for round in 0..rounds(ROUNDS) {
        let name = format!("c{round}");
        assert_eq!(nodes[0].call("POST", "/connectors", Some(body(&name).to_string())).await.status, 201);
        nodes[0].wait_until_running(&name, 1).await;
        let (stop, resume) = (format!("/connectors/{name}/stop"), format!("/connectors/{name}/resume"));
        for node in &nodes {
            tokio::join!(node.call("PUT", &stop, None), node.call("PUT", &resume, None));
        }
        nodes[1].change_state(&name, "resume").await;
        let tasks = async || {
            let reply = nodes[0].get(&format!("/connectors/{name}/tasks")).await;
            reply.body.json().as_array().map_or(0, Vec::len)
        };
        nodes[0].until("the connector has a task", async || tasks().await == 1).await;
        nodes[0].wait_until_running(&name, 1).await;
    }
}
