//! Tests for dry runs, which pass records through a new instance of a connector's chain.

use connect_rest_model::TrialResponse;
use serde_json::{Value, json};

use super::*;
use crate::support::node::settings;

async fn post(url: &str, connector: &str, body: &Value) -> Reply {
    let json = [("Content-Type".to_owned(), "application/json".to_owned())];
    call(url, "POST", &format!("/connectors/{connector}/trial"), &json, Some(body.to_string())).await.unwrap()
}

pub async fn run(url: &str, connector: &str, body: Value) -> TrialResponse {
    let reply = post(url, connector, &body).await;
    assert_eq!(reply.status, 200, "{body}: {reply:?}");
    serde_json::from_value(reply.body.json().clone()).unwrap()
}

pub async fn paths(url: &str, connector: &str, body: Value) -> Vec<String> {
    run(url, connector, body).await.results.iter().map(path).collect()
}

/// Tries supplied records with the settings of a sink and of a source that do not exist.
pub async fn check_supplied(url: &str, sink: &[(&str, &str)], source: &[(&str, &str)]) {
    let raw = [GOOD_ORDER, BAD_ORDER, "{broken"].map(|value| json!({"topic": "t", "value": value, "raw": true}));
    let found = paths(url, "new", json!({"config": settings(sink), "records": raw})).await;
    assert_eq!(found, [GOOD_PATH, BAD_PATH, "converter Rejected"]);

    let lines = ["7", "x"].map(|value| json!({"topic": "t", "value": value}));
    let response = run(url, "new", json!({"config": settings(source), "records": lines})).await;
    assert_eq!(response.steps, ["off", "wrap", "cast"]);
    let expected =
        [r#"off Bypassed | wrap {"n":"7"} | cast {"n":7}"#, r#"off Bypassed | wrap {"n":"x"} | cast Rejected"#];
    assert_eq!(response.results.iter().map(path).collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn connector_that_does_not_exist_can_be_tried() {
    let (setup, directory) = (Setup::memory(), tempfile::tempdir().unwrap());
    let (node, file) = (setup.start().await, directory.path().join("lines"));
    // This converter cannot be created, which shows that a source's converters are not used.
    let source = source_settings(&file, "t", &[("value.converter", "a.RegistersSchemas")]);
    let sink = sink_settings("orders", &[]);
    check_supplied(&node.url, &sink, &source).await;

    let from_topic = json!({"config": settings(&sink), "limit": 2});
    assert!(paths(&node.url, "new", from_topic.clone()).await.is_empty());
    setup.create_topic("orders", 3).await;
    setup.write(&["{broken", GOOD_ORDER, BAD_ORDER].map(|value| order("orders", 1, Some(value)))).await;
    assert_eq!(paths(&node.url, "new", from_topic).await, [GOOD_PATH, BAD_PATH]);
    assert_eq!(node.get("/connectors").await.body.json(), &json!([]));

    let (raw, data) = (json!({"topic": "t", "raw": true}), json!({"topic": "t"}));
    let (sink, source) = (settings(&sink), settings(&source));
    let unknown_step = settings(&sink_settings("orders", &[("transforms.cast.type", "a.Unknown")]));
    for (body, status, message) in [
        (json!({}), 404, "new"),
        (json!({"patch": {}}), 404, "new"),
        (json!({"config": {}}), 400, ""),
        (json!({"config": sink, "patch": {}}), 400, "cannot be combined"),
        (json!({"config": sink, "limit": 0}), 400, "from 1 to 100"),
        (json!({"config": sink, "records": vec![&data; 101]}), 400, "from 1 to 100"),
        (json!({"config": sink, "records": [raw, data]}), 400, "raw"),
        (json!({"config": sink, "records": [{"topic": "t", "raw": true, "value": 7}]}), 400, "record 1"),
        (json!({"config": unknown_step, "records": [data]}), 400, "transforms.cast.type"),
        (json!({"config": source, "from": "topic"}), 400, "already transformed"),
    ] {
        let reply = post(&node.url, "new", &body).await;
        let found = reply.body.json()["message"].as_str().unwrap_or_default();
        assert!(reply.status == status && found.contains(message), "{body}: {reply:?}");
    }
    node.stop().await;
}

#[tokio::test]
async fn fix_can_be_tried_on_rejected_records() {
    let setup = Setup::memory();
    let node = setup.start().await;
    setup.create_topic("orders", 1).await;
    setup.write(&[order("orders", 0, Some(BAD_ORDER))]).await;
    let queue = [
        ("errors.tolerance", "all"),
        ("errors.deadletterqueue.topic.name", "letters"),
        ("errors.deadletterqueue.topic.replication.factor", "1"),
        ("errors.deadletterqueue.context.headers.enable", "true"),
    ];
    node.create("sink", &sink_settings("orders", &queue)).await;
    until("the dead letter is written", async || !setup.values("letters").await.is_empty()).await;
    let stored = node.get("/connectors/sink/config").await.body.json().clone();
    assert_eq!(paths(&node.url, "sink", json!({"from": "dead-letters"})).await, [BAD_PATH]);
    for from in ["topic", "tap", "dead-letters"] {
        let body = json!({"from": from, "patch": {"transforms": "cast", "transforms.cast.spec": "card:int32"}});
        let [trace] = &run(&node.url, "sink", body).await.results[..] else { panic!("{from}: expected one record") };
        assert!(path(trace).ends_with(r#"| cast {"card":1234,"coupon":"SUMMER"}"#), "{from}: {trace:?}");
        assert_eq!((&*trace.input.topic, trace.input.offset), ("orders", Some(0)), "{from}");
    }
    assert_eq!(node.get("/connectors/sink/config").await.body.json(), &stored);
    assert_eq!(setup.count("letters").await, 1);
    node.stop().await;
}
