//! Tests that the content of records reaches only the holders of the `records` grant.

use serde_json::{Value, json};

use super::{Fixture, text};

/// The content of a record that the sinks reject.
const CONTENT: &str = "card-of-ann";

/// Part of that record's error, in which another plugin might quote the record.
const ERROR: &str = "cannot be cast";

/// Returns a sink that reports a rejected record in every way that it can.
fn rejecting_sink(name: &str) -> Value {
    json!({
        "connector.class": "FileStreamSink",
        "topics": "cards",
        "file": "DIR/open/out",
        "value.converter": "org.apache.kafka.connect.storage.StringConverter",
        "transforms": "cast",
        "transforms.cast.type": "org.apache.kafka.connect.transforms.Cast$Value",
        "transforms.cast.spec": "int32",
        "errors.tolerance": "all",
        "errors.log.enable": "true",
        "errors.log.include.messages": "true",
        "errors.deadletterqueue.topic.name": format!("{name}-rejected"),
        "errors.deadletterqueue.topic.replication.factor": "1",
        "errors.deadletterqueue.context.headers.enable": "true",
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_content_needs_the_grant_on_its_connector() {
    let fixture = Fixture::start(&[]).await;
    let records = json!({"records": [{"value": CONTENT}]});
    assert_eq!(fixture.send("ops", "POST", "/topics/cards/records", records.clone()).await.status, 204);
    for name in ["shop-a", "web-a"] {
        let reply = fixture.put_config("ci", name, rejecting_sink(name)).await;
        assert_eq!(reply.status, 201, "{reply:?}");
        for (part, expected) in [
            ("dead-letters/records?content=true", CONTENT),
            ("tap", CONTENT),
            ("dead-letters/records", ERROR),
            ("dead-letters", ERROR),
            ("health", ERROR),
            ("logs", ERROR),
        ] {
            let path = format!("/connectors/{name}/{part}");
            fixture.wait_for(if name == "shop-a" { "support" } else { "ops" }, &path, expected).await;
        }
    }
    assert!(text(&fixture.send("support", "POST", "/connectors/shop-a/trial", json!({})).await).contains(CONTENT));
    assert!(text(&fixture.get("ops", "/topics/cards/records").await).contains(CONTENT));

    // `support` has the grant only on the other connector.
    for (request, response) in fixture.visit_endpoints("support", "web-a").await {
        assert!(!response.contains(CONTENT) && !response.contains(ERROR), "{request}: {response}");
    }
    assert!(text(&fixture.get("ci", "/connectors/web-a/logs").await).contains("withheld: it may contain"));
    for (user, method, path, body, missing) in [
        ("ci", "GET", "/connectors/web-a/dead-letters/records?content=true", Value::Null, "the grant records"),
        ("support", "POST", "/connectors/shop-a/trial", json!({"patch": {"topics": "other"}}), "the role edit"),
        ("shop-admin", "GET", "/topics/cards/records", Value::Null, "records on all connectors"),
        ("shop-admin", "POST", "/topics/cards/records", records, "records on all connectors"),
        ("shop-admin", "DELETE", "/topics/cards", Value::Null, "records on all connectors"),
    ] {
        let reply = fixture.send(user, method, path, body).await;
        assert!(reply.status == 403 && text(&reply).contains(missing), "{method} {path}: {reply:?}");
    }
    for parts in [["/connectors/shop-a/tap", "user=\"support\""], ["read dead letters", "user=\"support\""]] {
        assert!(fixture.is_audited(&parts), "{parts:?}\n{}", fixture.worker.log_tail());
    }
}
