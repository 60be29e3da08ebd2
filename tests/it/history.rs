//! Tests the history of connectors and rollbacks on running workers. `takeover/history.rs` covers Java workers.

#[cfg(feature = "failpoints")]
#[cfg(feature = "slow-tests")]
mod kills;
mod unwritable;

use std::collections::BTreeSet;
use std::sync::Arc;

use connect_backend::ProducerRecord;
use serde_json::{Value, json};

use crate::no_transactions::{WithoutTransactions, start_broker};
use crate::scenarios::client::{Reply, call};
use crate::support::node::{Setup, TestNode, WAIT_TIMEOUT, until};
use crate::support::process::{Worker, holds_within};

const OLD_PASSWORD: &str = "planted-1-secret";
const NEW_PASSWORD: &str = "planted-2-secret";

/// Sends a request. Retries while the worker has no lease, which happens on a busy machine.
async fn send(url: &str, method: &str, path: &str, headers: &[(&str, &str)], body: Option<Value>) -> Reply {
    let headers = [("Content-Type", "application/json")].iter().chain(headers);
    let headers: Vec<_> = headers.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let mut reply = Reply::default();
    let is_done = async || {
        reply = call(url, method, path, &headers, body.as_ref().map(Value::to_string)).await.unwrap();
        reply.status != 503 || reply.body.json().to_string().contains("history")
    };
    holds_within(WAIT_TIMEOUT, is_done).await;
    reply
}

/// Sends a request without special headers, checks its status and returns its body.
pub async fn expect(status: u16, url: &str, method: &str, path: &str, body: Option<Value>) -> Value {
    let reply = send(url, method, path, &[], body).await;
    assert_eq!(reply.status, status, "{method} {path}: {reply:?}");
    reply.body.json().clone()
}

pub async fn get(url: &str, path: &str) -> Value {
    expect(200, url, "GET", path, None).await
}

/// Returns the version, if any, and the summary of each entry of a page, oldest first.
fn lines(page: &Value) -> Vec<String> {
    let line = |entry: &Value| match (entry["version"].as_u64(), entry["summary"].as_str().unwrap()) {
        (Some(version), summary) => format!("{version} {summary}"),
        (None, summary) => summary.to_owned(),
    };
    page["entries"].as_array().unwrap().iter().rev().map(line).collect()
}

/// Waits for the history of a connector. On a busy machine, a request does not wait until its entry is stored.
pub async fn await_history(url: &str, connector: &str, expected: &[&str]) -> Value {
    let mut page = Value::Null;
    let is_complete = async || {
        page = send(url, "GET", &format!("/connectors/{connector}/history"), &[], None).await.body.json().clone();
        page["entries"].is_array() && lines(&page) == expected
    };
    holds_within(WAIT_TIMEOUT, is_complete).await;
    assert_eq!(lines(&page), expected, "{page}");
    page
}

/// Returns the configuration of a source whose file does not exist, with a secret of its own and one inside a URL.
fn source(topic: &str, host: &str, password: &str) -> Value {
    json!({
        "name": "a",
        "connector.class": "FileStreamSource",
        "file": "/nonexistent",
        "topic": topic,
        "database.password": password,
        "database.url": format!("jdbc:postgresql://{host}/shop?user=u&password={password}"),
    })
}

/// Changes, rolls back, deletes and restores a connector, alternating between two workers, which may be the same.
async fn change_and_roll_back(one: &str, other: &str) {
    let (config, rollback) = ("/connectors/a/config", "/connectors/a/rollback");
    expect(404, one, "GET", "/connectors/a/history", None).await;
    let applied = send(one, "PUT", config, &[("Apply-Set", "shop")], Some(source("t", "old.test", OLD_PASSWORD))).await;
    assert_eq!(applied.status, 201, "{applied:?}");
    expect(404, other, "POST", rollback, None).await;
    let note = format!("caf%C3%A9 with {NEW_PASSWORD}");
    let changed =
        send(other, "PATCH", config, &[("Change-Note", &note)], Some(source("u", "new.test", NEW_PASSWORD))).await;
    assert_eq!(changed.status, 200, "{changed:?}");
    let change = get(one, "/connectors?expand=change").await["a"]["change"].take();
    let expected = json!({
        "version": 2, "etag": changed.etag, "time": change["time"], "user": null, "note": "café with [hidden]",
        "outside": false, "apply_set": "shop", "applied_version": 1, "in_effect": change["in_effect"],
    });
    assert_eq!(change, expected);

    // Requests that change nothing leave no entry.
    expect(400, one, "PATCH", config, Some(json!({"tasks.max": "many"}))).await;
    assert_eq!(send(one, "POST", rollback, &[("If-Match", applied.etag.as_deref().unwrap())], None).await.status, 412);
    expect(202, one, "PUT", "/connectors/a/resume", None).await;
    let plan = expect(200, one, "POST", "/connectors/a/rollback?dryRun=true", None).await;
    assert_eq!(
        [&plan["restored_version"], &plan["version"], &plan["replaced_etag"]],
        [&json!(1), &json!(3), &change["etag"]]
    );
    let mut history = vec!["1 created", "2 changed database.password, database.url, topic"];
    let page = await_history(one, "a", &history).await;
    let url = |host: &str| format!("jdbc:postgresql://{host}/shop?user=u&password=[hidden]");
    let changes = json!([
        {"name": "database.password", "before": "[hidden]", "after": "[hidden]"},
        {"name": "database.url", "before": url("old.test"), "after": url("new.test")},
        {"name": "topic", "before": "t", "after": "u"},
    ]);
    assert_eq!((&page["entries"][0]["changes"], &page["entries"][0]["note"]), (&changes, &change["note"]));
    assert_eq!((&page["entries"][0]["apply_set"], &page["entries"][1]["apply_set"]), (&Value::Null, &json!("shop")));

    expect(204, other, "PUT", "/connectors/a/stop", None).await;
    let offsets = json!({"offsets": [{"partition": {"filename": "/nonexistent"}, "offset": {"position": 7}}]});
    expect(200, one, "PATCH", "/connectors/a/offsets", Some(offsets.clone())).await;
    let rolled_back = send(other, "POST", rollback, &[("If-Match", changed.etag.as_deref().unwrap())], None).await;
    assert_eq!((rolled_back.status, &rolled_back.body.json()["changes"]), (200, &plan["changes"]), "{rolled_back:?}");
    assert_eq!(get(one, config).await, source("t", "old.test", NEW_PASSWORD), "the present secrets are kept");
    assert_eq!(get(one, "/connectors/a/offsets").await, offsets);

    expect(204, one, "DELETE", "/connectors/a", None).await;
    let offsets_line = "changed offsets: filename=/nonexistent to position=7";
    history.extend(["stopped", offsets_line, "3 rolled back to version 1", "deleted"]);
    await_history(other, "a", &history).await;
    let plan = expect(200, other, "POST", "/connectors/a/rollback?dryRun=true", None).await;
    assert_eq!(plan["missing_secrets"], json!(["database.password", "database.url"]));
    expect(400, other, "POST", rollback, None).await;
    let restored = source("u", "new.test", OLD_PASSWORD);
    let secrets = json!({"database.password": OLD_PASSWORD, "database.url": restored["database.url"]});
    let response = expect(201, other, "POST", rollback, Some(json!({"version": 2, "secrets": secrets}))).await;
    assert_eq!(get(one, config).await, restored);
    history.push("4 rolled back to version 2");
    let page = await_history(one, "a", &history).await;
    for body in [page, plan, response, get(other, "/activity").await] {
        assert!(!body.to_string().contains("planted"), "{body}");
    }
}

/// Returns the records of the history topic, one per line.
async fn stored_records(setup: &Setup) -> String {
    let values = setup.values(&format!("{}-history", setup.get("config.storage.topic"))).await;
    values.iter().flatten().map(|value| String::from_utf8_lossy(value)).collect::<Vec<_>>().join("\n")
}

async fn check_topic_has_no_secrets(setup: &Setup) {
    let records = stored_records(setup).await;
    assert!(records.lines().count() >= 7 && !records.contains("planted"), "{records}");
}

async fn check_two_workers(setup: &Setup, nodes: [TestNode; 2]) {
    for node in &nodes {
        node.ready().await;
    }
    change_and_roll_back(&nodes[0].url, &nodes[1].url).await;
    check_topic_has_no_secrets(setup).await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workers_share_the_history_on_kafka() {
    let setup = Setup::kafka().await;
    check_two_workers(&setup, [setup.launch(), setup.launch()]).await;
}

#[tokio::test]
async fn workers_share_the_history_under_write_leases() {
    let setup = Setup::memory();
    check_two_workers(&setup, [(); 2].map(|()| setup.launch_on(Arc::new(WithoutTransactions(setup.backend()))))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts its own broker"]
async fn workers_share_the_history_on_a_broker_without_transactions() {
    let broker = start_broker().await;
    let setup = Setup::on(broker.bootstrap());
    let nodes = [setup.launch(), setup.launch()];
    for node in &nodes {
        let uses_leases = async || node.get("/health").await.body.json().to_string().contains("without transactions");
        node.until("the worker writes without transactions", uses_leases).await;
    }
    check_two_workers(&setup, nodes).await;
}

#[tokio::test]
async fn history_in_the_embedded_store_survives_a_restart() {
    let setup = Setup::embedded();
    let node = setup.start().await;
    change_and_roll_back(&node.url, &node.url).await;
    check_topic_has_no_secrets(&setup).await;
    let before = get(&node.url, "/connectors/a/history").await;
    node.stop().await;
    let node = setup.start().await;
    assert_eq!(get(&node.url, "/connectors/a/history").await, before);
    node.stop().await;
}

/// Earlier releases write connector records without a header, and have no history topic.
#[tokio::test]
async fn changes_by_an_earlier_release_can_be_undone() {
    let setup = Setup::embedded();
    let earlier = setup.clone().with("history.enable", false).start().await;
    let record = |name: &str, config: Value| {
        let value = json!({"properties": config}).to_string();
        ProducerRecord::keyed(setup.get("config.storage.topic"), format!("connector-{name}"), Some(value.into()))
    };
    // Only the missing plugin could tell that this setting is a password.
    let unknown = json!({"name": "b", "connector.class": "com.example.Missing", "phrase": OLD_PASSWORD});
    setup.write(&[record("a", source("t", "h", OLD_PASSWORD)), record("b", unknown)]).await;
    earlier.stop().await;

    let node = setup.start().await;
    expect(200, &node.url, "PATCH", "/connectors/a/config", Some(json!({"topic": "u"}))).await;
    await_history(&node.url, "a", &["1 changed outside", "2 changed topic"]).await;
    expect(200, &node.url, "POST", "/connectors/a/rollback", None).await;
    assert_eq!(get(&node.url, "/connectors/a/config").await, source("t", "h", OLD_PASSWORD));

    expect(204, &node.url, "DELETE", "/connectors/b", None).await;
    let is_stored = async || stored_records(&setup).await.contains(r#""connector":"b","action":"deleted""#);
    node.until("the deletion is stored", is_stored).await;
    assert!(!stored_records(&setup).await.contains("planted"));
    expect(409, &node.url, "POST", "/connectors/b/rollback", None).await;
    node.stop().await;
}

/// A request starts over if another one replaces the record that it has copied.
#[tokio::test]
async fn required_history_copies_each_version_that_concurrent_requests_replace() {
    const REQUESTS: u64 = 6;
    let setup = Setup::memory().with("history.required", true);
    let node = setup.start().await;
    let path = "/connectors/a/config";
    expect(201, &node.url, "PUT", path, Some(source("t", "h", OLD_PASSWORD))).await;
    let put = |number| expect(200, &node.url, "PUT", path, Some(source(&format!("t{number}"), "h", OLD_PASSWORD)));
    futures_util::future::join_all((0..REQUESTS).map(put)).await;
    let records = stored_records(&setup).await;
    let records = records.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let copies = records.filter(|record| record["action"] == "copy");
    let copied: BTreeSet<_> = copies.map(|copy| copy["before"]["change"]["version"].as_u64().unwrap()).collect();
    assert_eq!(copied, (1..=REQUESTS).collect());
    node.stop().await;
}

#[tokio::test]
async fn standalone_worker_keeps_the_history_in_memory() {
    let mut worker = Worker::standalone("memory:history", &[]);
    worker.start();
    worker.ready().await;
    change_and_roll_back(worker.url(), worker.url()).await;
    assert!(worker.terminate().await.success(), "{}", worker.log_tail());
    assert!(!worker.log().contains("planted"), "{}", worker.log());
}

#[tokio::test]
async fn failure_restart_and_recovery_are_recorded() {
    let (setup, directory) = (Setup::memory(), tempfile::tempdir().unwrap());
    let node = setup.start().await;
    // The error quotes the path, and with it the password.
    let missing = directory.path().join(OLD_PASSWORD);
    let file = missing.join("out").display().to_string();
    let config = [("connector.class", "FileStreamSink"), ("topics", "t"), ("file", &file), ("password", OLD_PASSWORD)];
    node.create("a", &config).await;
    let count = async |action: &str| lines(&get(&node.url, &format!("/activity?action={action}")).await).len();
    until("the failure is recorded", async || count("failed").await == 1).await;
    std::fs::create_dir(&missing).unwrap();
    expect(202, &node.url, "POST", "/connectors/a/restart?includeTasks=true&onlyFailed=true", None).await;
    until("the recovery is recorded", async || count("recovered").await == 1).await;
    expect(202, &node.url, "POST", "/connectors/a/restart?includeTasks=true&onlyFailed=true", None).await;
    node.change_state("a", "pause").await;

    let (mut found, mut page) = (Vec::new(), get(&node.url, "/activity?limit=2").await);
    while let Some(next) = page["next"].as_str() {
        found.splice(..0, lines(&page));
        page = get(&node.url, &format!("/activity?limit=2&before={next}")).await;
    }
    found.splice(..0, lines(&page));
    let failure = found.remove(1);
    assert!(failure.starts_with("task 0 failed") && failure.contains("/[hidden]/out"), "{failure}");
    assert_eq!(found, ["1 created", "restarted task 0", "task 0 recovered", "paused"]);
    for query in ["limit=0", "limit=501", "limit=x", "before=7", "since=soon"] {
        expect(400, &node.url, "GET", &format!("/activity?{query}"), None).await;
    }
    for body in [json!([]), json!({"version": -1}), json!({"to": 1}), json!({"version": 1, "secrets": {"topics": "u"}})]
    {
        expect(400, &node.url, "POST", "/connectors/a/rollback", Some(body)).await;
    }
    node.stop().await;
}

#[tokio::test]
async fn history_can_be_moved_or_disabled() {
    for is_enabled in [true, false] {
        let setup = Setup::memory().with("history.topic", "audit").with("history.enable", is_enabled);
        let node = setup.start().await;
        expect(201, &node.url, "PUT", "/connectors/a/config", Some(source("t", "h", OLD_PASSWORD))).await;
        expect(200, &node.url, "PATCH", "/connectors/a/config", Some(json!({"topic": "u"}))).await;
        let expected: &[&str] = if is_enabled { &["1 created", "2 changed topic"] } else { &["2 changed"] };
        assert_eq!(await_history(&node.url, "a", expected).await["warning"].is_null(), is_enabled);
        expect(if is_enabled { 200 } else { 404 }, &node.url, "POST", "/connectors/a/rollback", None).await;
        let topics = setup.backend().admin().list_topics().await.unwrap();
        assert_eq!((topics.contains_key("audit"), topics.len()), (is_enabled, 3 + usize::from(is_enabled)));
        node.stop().await;
    }
}
