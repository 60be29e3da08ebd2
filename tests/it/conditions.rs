//! Tests for conditional REST requests (`If-Match`, `If-None-Match`) and PATCH, including races between two workers.
//! Also tests `GET /cluster` and `connect-node evict`.

use connect_test_size::rounds;
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::scenarios::client::Reply;
use crate::support::node::{Setup, TestNode, test_on_all_backends, until};
use crate::support::process::binary;
use crate::support::unique;

test_on_all_backends!(etag_guards_config_writes);

/// Tests with two workers, which the embedded backend does not support.
mod two {
    use super::*;

    macro_rules! in_memory_and_on_kafka {
        ($($([kafka: $on_kafka:meta])? $test:ident),* $(,)?) => {$(
            mod $test {
                use super::*;

                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                #[ignore = "slow: runs in .ci/full"]
                async fn in_memory() {
                    super::super::$test(Setup::memory()).await;
                }

                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                $(#[$on_kafka])?
                async fn on_kafka() {
                    super::super::$test(Setup::kafka().await).await;
                }
            }
        )*};
    }

    in_memory_and_on_kafka!(
        conditional_put_succeeds_on_only_one_worker,
        patches_on_two_workers_lose_no_updates,
        [kafka: ignore = "slow: runs in .ci/full"]
        live_worker_rejoins_after_eviction,
    );
}

/// The number of clients per worker that change the same connector concurrently.
const CLIENTS: usize = 4;

/// The number of races between two workers, in a normal run and in a full run.
const ROUNDS: (usize, usize) = (3, 10);

/// Returns a connector config. The connector ignores `salt`, which only makes configs differ from each other.
fn config(salt: &str) -> Value {
    json!({"connector.class": "FileStreamSource", "topic": "t", "file": "/nothing/to/read/for/a/test", "salt": salt})
}

/// Creates an idle connector and returns its ETag.
async fn create(node: &TestNode, name: &str) -> String {
    let body = json!({"name": name, "config": config("0"), "initial_state": "STOPPED"}).to_string();
    let reply = node.call("POST", "/connectors", Some(body)).await;
    assert_eq!(reply.status, 201, "{}", reply.body.json());
    reply.etag.expect("the response should have an ETag")
}

async fn etag_guards_config_writes(setup: Setup) {
    let node = setup.start().await;
    let name = unique("guarded");
    let (target, path) = (format!("/connectors/{name}"), format!("/connectors/{name}/config"));
    let absent = node.call_with_precondition("PUT", &path, ("If-Match", "*"), Some(config("0"))).await;
    assert_eq!((absent.status, absent.body.json()["error_code"].as_u64()), (412, Some(412)));
    let first_etag = create(&node, &name).await;
    assert_eq!(node.get(&path).await.etag.as_deref(), Some(&*first_etag));
    assert_eq!(node.get(&target).await.etag.as_deref(), Some(&*first_etag));
    let put = node.call_with_precondition("PUT", &path, ("If-Match", &first_etag), Some(config("1"))).await;
    let second_etag = put.etag.clone().expect("the response should have an ETag");
    assert_eq!((put.status, put.location), (200, None));
    for (method, target, body) in
        [("PUT", &path, Some(config("2"))), ("PATCH", &path, Some(json!({"salt": "2"}))), ("DELETE", &target, None)]
    {
        let weak = format!("W/{second_etag}");
        for stale in [&*first_etag, &*weak, "\"no-version\""] {
            assert_eq!(
                node.call_with_precondition(method, target, ("If-Match", stale), body.clone()).await.status,
                412,
                "{method}"
            );
        }
        assert_eq!(node.call_with_precondition(method, target, ("If-Match", "2"), body).await.status, 400);
    }
    let existing = node.call_with_precondition("PUT", &path, ("If-None-Match", "*"), Some(config("2"))).await;
    assert_eq!(existing.status, 412);
    let read = node.get(&path).await;
    assert_eq!((read.etag.as_deref(), &read.body.json()["salt"]), (Some(&*second_etag), &json!("1")));
    let stale_and_current_etags = format!("{first_etag}, {second_etag}");
    let patched = node
        .call_with_precondition(
            "PATCH",
            &path,
            ("If-Match", &stale_and_current_etags),
            Some(json!({"salt": null, "x": 5})),
        )
        .await;
    assert_eq!((patched.status, &patched.body.json()["config"]["x"]), (200, &json!("5")));
    assert_eq!(patched.body.json()["config"].get("salt"), None);
    let third_etag = patched.etag.expect("the response should have an ETag");
    assert_eq!(node.call_with_precondition("DELETE", &target, ("If-Match", &third_etag), None).await.status, 204);
    let recreated = node.call_with_precondition("PUT", &path, ("If-None-Match", "*"), Some(config("0"))).await;
    assert_eq!(recreated.status, 201);
    assert_ne!(recreated.etag, Some(first_etag));
    node.delete(&name).await;
}

fn sorted_statuses(replies: &[Reply]) -> Vec<u16> {
    let mut sorted_statuses: Vec<u16> = replies.iter().map(|reply| reply.status).collect();
    sorted_statuses.sort_unstable();
    sorted_statuses
}

async fn conditional_put_succeeds_on_only_one_worker(setup: Setup) {
    let (one, two) = (setup.start().await, setup.start().await);
    let mut etag = create(&one, "a").await;
    for round in 0..rounds(ROUNDS) {
        let put = async |node: &TestNode| {
            let body = config(&format!("{round} {}", node.url));
            node.call_with_precondition("PUT", "/connectors/a/config", ("If-Match", &etag), Some(body)).await
        };
        let (first, second) = tokio::join!(put(&one), put(&two));
        let replies = [first, second];
        assert_eq!(sorted_statuses(&replies), [200, 412]);
        let winner = replies.into_iter().find(|reply| reply.status == 200).expect("one request should succeed");
        etag = winner.etag.expect("the response should have an ETag");
        for node in [&one, &two] {
            until("the worker has read the new version", async || {
                node.get("/connectors/a/config").await.etag.as_ref() == Some(&etag)
            })
            .await;
            assert_eq!(node.get("/connectors/a/config").await.body.json(), &winner.body.json()["config"]);
        }
    }
}

async fn patches_on_two_workers_lose_no_updates(setup: Setup) {
    let nodes = [setup.start().await, setup.start().await];
    create(&nodes[0], "a").await;
    let if_match_any = ("If-Match", "*");
    let names: Vec<String> = (0..2 * CLIENTS).map(|client| format!("setting-{client}")).collect();
    let patch = async |(client, name): (usize, &String)| {
        nodes[client % 2]
            .call_with_precondition("PATCH", "/connectors/a/config", if_match_any, Some(json!({name.as_str(): client})))
            .await
    };
    let replies = join_all(names.iter().enumerate().map(patch)).await;
    assert_eq!(sorted_statuses(&replies), [200; 2 * CLIENTS]);
    for node in &nodes {
        let has_all_settings = async || {
            let reply = node.get("/connectors/a/config").await;
            names.iter().all(|name| reply.body.json().get(name).is_some())
        };
        until("all patched settings are present", has_all_settings).await;
    }
}

/// Returns the incarnation of `worker` as `node` sees it.
async fn incarnation(node: &TestNode, worker: &str) -> Option<i64> {
    let view = node.get("/cluster?units=false").await;
    assert_eq!(view.body.json().get("units"), None);
    let members = view.body.json()["members"].as_array().expect("members should be an array").clone();
    members.iter().find(|member| member["worker_id"] == worker).and_then(|member| member["incarnation"].as_i64())
}

/// Runs `connect-node evict` and returns its single line of output, as an error if it exits with 1.
async fn evict(worker: &str, url: &str) -> Result<String, String> {
    let output = Command::new(binary()).args(["evict", worker, "--url", url]).output().await.unwrap();
    let (succeeded, code) = (output.status.success(), output.status.code());
    let (message, other_stream) =
        if succeeded { (output.stdout, output.stderr) } else { (output.stderr, output.stdout) };
    let message = String::from_utf8(message).unwrap();
    assert_eq!((message.lines().count(), other_stream, code), (1, vec![], Some(i32::from(!succeeded))), "{message}");
    if succeeded { Ok(message) } else { Err(message) }
}

async fn live_worker_rejoins_after_eviction(setup: Setup) {
    let (one, two) = (setup.start().await, setup.start().await);
    let id = |node: &TestNode| node.url.trim_start_matches("http://").to_owned();
    until("each worker sees the other", async || {
        incarnation(&one, &id(&two)).await.is_some() && incarnation(&two, &id(&one)).await.is_some()
    })
    .await;
    let before = incarnation(&one, &id(&two)).await.expect("the worker should be a member");
    let message = evict(&id(&two), &one.url).await.unwrap();
    assert!(message.contains(&format!("{} (incarnation {before})", id(&two))), "{message}");
    until("the worker has rejoined", async || {
        incarnation(&one, &id(&two)).await.is_some_and(|incarnation| incarnation > before)
    })
    .await;
    for (worker, url, expected_text) in [
        (id(&one), one.url.clone(), "returned 409"),
        ("none:1".to_owned(), one.url.clone(), "returned 404"),
        ("a/b".to_owned(), one.url.clone(), "no member \"a/b\""),
        (id(&one), "http://127.0.0.1:1".to_owned(), "no response from"),
        (id(&one), one.url.replace("http:", "https:"), "TLS handshake failed"),
    ] {
        let message = evict(&worker, &url).await.unwrap_err();
        assert!(message.contains(expected_text), "{message}");
    }
    assert_eq!(incarnation(&two, "none:1").await, None);
}
