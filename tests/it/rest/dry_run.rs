//! Tests that a request with `?dryRun=true` never changes anything.

use connect_node::rest::endpoints;
use serde_json::{Value, json};

use super::support::server;
use crate::support::node::Setup;

/// Returns the method and an example path of every write route.
pub(super) fn write_routes() -> Vec<(&'static str, String)> {
    let routes: Vec<_> = endpoints()
        .filter(|(_, method, _)| *method != "GET")
        .map(|(path, method, _)| (method, path.replace("{task}", "0").replace(['{', '}'], "")))
        .collect();
    assert!(routes.len() > 15, "{routes:?}");
    routes
}

fn valid_body(path: &str) -> &'static str {
    match path.rsplit('/').next() {
        Some("connectors") => r#"{"name": "a", "config": {}}"#,
        Some("offsets") => r#"{"offsets": [{"partition": {}, "offset": {}}]}"#,
        Some("savepoints" | "topics") => r#"{"name": "s"}"#,
        Some("replay" | "topic" | "trial" | "cutover") => "{}",
        Some("comparison") => r#"{"id": 1, "topic": "t", "partition": 0}"#,
        Some("records") => r#"{"records": []}"#,
        Some("copy") if path.starts_with("/connectors/") => r#"{"tables": ["t"]}"#,
        Some("dismiss") => r#"{"all": true}"#,
        Some("verification") => r#"{"tables": []}"#,
        Some("repair") => r#"{"id": "1"}"#,
        Some("move") => r#"{"reset": true}"#,
        Some("moves") => r#"{"moves": [{"connector": "c", "task": 0, "to": "a"}]}"#,
        Some("replications") => r#"{"source": {"url": ""}, "target": {"url": ""}}"#,
        Some("rollback") => r#"{"version": 1}"#,
        _ if path.starts_with("/replications/") => "{}",
        _ => r#"{"level": "INFO"}"#,
    }
}

#[tokio::test]
async fn every_write_route_honours_or_rejects_a_dry_run() {
    let server = server().await;
    for (method, path) in write_routes() {
        let send = async |query: &str| server.json(method, &format!("{path}?{query}"), valid_body(&path)).await;
        for query in ["dryRun=true", "dryrun=true", "dry_run=TRUE"] {
            let response = send(query).await;
            let seen = server.take_seen();
            if response.status == 200 {
                assert_eq!(response.header("dry-run"), Some("true"));
                let read_only_calls = ["dry run ", "preview ", "test ", "trial ", "validate "];
                let is_read_only = read_only_calls.iter().any(|it| seen[0].starts_with(it));
                assert!(seen.len() == 1 && is_read_only, "{method} {path}: {seen:?}");
            } else {
                assert!(response.error(400).contains("dryRun") && seen.is_empty(), "{method} {path}: {seen:?}");
            }
        }
        for query in ["dryRun", "dryRun=1", "dryRun=false&dryRun=true"] {
            assert!(send(query).await.error(400).contains("dryRun"));
            assert!(server.take_seen().is_empty(), "{method} {path}?{query}");
        }
        // Requests between workers have sealed bodies, and change nothing.
        if path == "/cluster/gossip" || path == "/cluster/observe" {
            continue;
        }
        let real = send("dryRun=false").await;
        assert!(real.status < 300 && real.header("dry-run").is_none(), "{method} {path}: {real:?}");
        assert_eq!(server.take_seen().len(), 1);
    }
}

fn config(name: &str, topic: &str) -> Value {
    json!({"name": name, "connector.class": "FileStreamSource", "file": "/none", "topic": topic})
}

#[tokio::test]
async fn dry_run_performs_real_checks_and_writes_nothing() {
    let node = Setup::memory().start().await;
    let create = |name: &str| json!({"name": name, "config": config(name, "t")});
    assert_eq!(node.call("POST", "/connectors", Some(create("a").to_string())).await.status, 201);

    for (method, path, body, action, expected) in [
        ("POST", "", create("b"), "create", config("b", "t")),
        ("PUT", "/b/config", config("b", "t"), "create", config("b", "t")),
        ("PUT", "/a/config", config("a", "u"), "update", config("a", "u")),
        ("PATCH", "/a/config", json!({"topic": "v"}), "update", config("a", "v")),
        ("DELETE", "/a", Value::Null, "delete", config("a", "t")),
    ] {
        let response = node.call(method, &format!("/connectors{path}?dryRun=true"), Some(body.to_string())).await;
        let result = response.body.json();
        assert_eq!((response.status, &result["dry_run"]), (200, &json!(true)), "{method} {path}: {result}");
        assert_eq!((&result["action"], &result["config"]), (&json!(action), &expected));
    }

    let no_condition = ("Accept", "*/*");
    let if_exists = ("If-Match", "*");
    let if_outdated_version = ("If-Match", "\"999999\"");
    for (method, path, condition, body, status) in [
        ("POST", "", if_exists, create("a"), 409),
        ("PUT", "/a/config", if_exists, json!({"connector.class": "Missing"}), 400),
        ("PUT", "/a/config", ("If-None-Match", "*"), config("a", "t"), 412),
        ("PATCH", "/a/config", if_exists, json!({"tasks.max": "none"}), 400),
        ("PATCH", "/a/config", if_outdated_version, json!({}), 412),
        ("PATCH", "/b/config", no_condition, json!({}), 404),
        ("DELETE", "/a", if_outdated_version, Value::Null, 412),
        ("DELETE", "/b", no_condition, Value::Null, 404),
    ] {
        for query in ["?dryRun=true", ""] {
            let response = node
                .call_with_precondition(method, &format!("/connectors{path}{query}"), condition, Some(body.clone()))
                .await;
            assert_eq!(response.status, status, "{method} {path}{query}: {}", response.body.json());
        }
    }
    assert_eq!(node.get("/connectors").await.body.json().to_string(), r#"["a"]"#);
    assert_eq!(node.get("/connectors/a/config").await.body.json(), &config("a", "t"));
}

#[tokio::test]
async fn patch_is_validated_with_the_stored_settings() {
    let node = Setup::memory().start().await;
    let mut stored = config("a", "t");
    stored["database.password"] = json!("planted-password");
    assert_eq!(node.call("PUT", "/connectors/a/config", Some(stored.to_string())).await.status, 201);
    let validate = async |name: &str, patch: Value| {
        let path = format!("/connectors/{name}/config/validate?secrets=hidden");
        node.call("PATCH", &path, Some(patch.to_string())).await
    };

    let response = validate("a", json!({"topic": null, "batch.size": "planted-password"})).await;
    let result = response.body.json();
    assert_eq!((response.status, &result["error_count"]), (200, &json!(2)), "{result}");
    let setting = |name: &str| {
        let mut values = result["configs"].as_array().unwrap().iter().map(|setting| &setting["value"]);
        values.find(|value| value["name"] == name).unwrap()
    };
    assert_eq!(setting("file")["value"], "/none");
    assert!(setting("topic")["errors"][0].is_string() && setting("batch.size")["errors"][0].is_string(), "{result}");
    assert!(!result.to_string().contains("planted-password"), "{result}");

    assert_eq!(validate("a", json!({"name": "b"})).await.status, 400);
    assert_eq!(validate("a", json!({"connector.class": null})).await.status, 400);
    assert_eq!(validate("b", json!({})).await.status, 404);
    assert_eq!(node.call("GET", "/connectors/a/config", None).await.body.json(), &stored);
}
