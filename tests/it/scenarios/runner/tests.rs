//! Tests for the scenario runner: how it compares responses, evaluates conditions and selects workers.

use serde_json::json;

use super::*;

/// Values of the `quirk` flag of a step.
const QUIRK: bool = true;
const NO_QUIRK: bool = false;

fn expect(value: Value) -> Expect {
    serde_json::from_value(value).unwrap()
}

fn reply(status: u16, body: Value) -> Reply {
    let content_type = Some("application/json".to_owned());
    Reply { status, content_type, body: Body::Json(body), ..Reply::default() }
}

#[track_caller]
fn check(quirk: bool, expected: Value, actual: Reply, mismatches: &[&str]) {
    let is_options_request = false;
    assert_eq!(compare(quirk, CompareMode::Exact, &expect(expected), &actual, is_options_request), mismatches);
}

#[test]
fn quirk_steps_may_differ_only_in_error_code() {
    let expected = json!({"status": 500, "kind": "json", "body": {"error_code": 500, "message": "<text>"}});
    let actual = |status: u16| reply(status, json!({"error_code": status, "message": "<text>"}));
    check(QUIRK, expected.clone(), actual(500), &[]);
    check(QUIRK, expected.clone(), actual(400), &[]);
    check(
        NO_QUIRK,
        expected.clone(),
        actual(400),
        &["status: expected 500, got 400 {\"error_code\":400,\"message\":\"<text>\"}"],
    );
    check(QUIRK, expected.clone(), reply(200, json!([])), &["status: expected 500, got 200 []"]);
    check(QUIRK, expected, reply(400, json!({"error_code": 400})), &["body.message is missing, expected \"<text>\""]);
    let page = json!({"status": 400, "kind": "other", "content_type": "text/html"});
    check(NO_QUIRK, page, actual(400), &[]);
    let empty = json!({"status": 400, "kind": "empty"});
    check(QUIRK, empty.clone(), actual(400), &[]);
    check(NO_QUIRK, empty, actual(400), &["body: expected empty, got json"]);
}

#[test]
fn headers_are_compared() {
    let expected = json!({"status": 201, "kind": "json", "content_type": "application/json", "body": {},
                          "location": "/connectors/a"});
    let mut actual = reply(201, json!({}));
    actual.location = Some("/connectors/a".into());
    check(NO_QUIRK, expected.clone(), actual.clone(), &[]);
    actual.location = Some("/connectors/b".into());
    actual.content_type = Some("text/plain".into());
    let mismatches = [
        "content type: expected application/json, got Some(\"text/plain\")",
        "Location: expected Some(\"/connectors/a\"), got Some(\"/connectors/b\")",
    ];
    check(NO_QUIRK, expected, actual, &mismatches);
    let mut actual = Reply { status: 204, ..Reply::default() };
    check(NO_QUIRK, json!({"status": 204, "kind": "empty"}), actual.clone(), &[]);
    actual.content_type = Some("text/html".into());
    let mismatches = ["content type: expected none or JSON, got Some(\"text/html\")"];
    check(NO_QUIRK, json!({"status": 204, "kind": "empty"}), actual, &mismatches);

    let expected =
        expect(json!({"status": 200, "kind": "other", "content_type": "text/plain", "allow": ["PUT", "GET"]}));
    let mut actual = Reply {
        status: 200,
        content_type: Some("text/plain".into()),
        body: Body::Other(String::new()),
        ..Reply::default()
    };
    let is_options_request = true;
    actual.allow = Some("GET, PUT".into());
    assert!(compare(NO_QUIRK, CompareMode::Exact, &expected, &actual, is_options_request).is_empty());
    actual.allow = Some("GET".into());
    assert_eq!(
        compare(NO_QUIRK, CompareMode::Exact, &expected, &actual, is_options_request),
        [r#"Allow: expected ["GET", "PUT"], got ["GET"]"#]
    );
}

#[test]
fn workers_are_selected_round_robin() {
    let group = RoundRobin::new(&["a", "b", "c"]);
    assert_eq!([(); 4].map(|()| group.next()), ["a", "b", "c", "a"]);
}

#[test]
fn conditions_pick_values_by_path() {
    let body = json!({"tasks": [{"state": "RUNNING"}, {"state": "FAILED"}], "x": {"y": 1}, "l": ["a"]});
    let is = |path, operation, operand| holds(&pick(&body, path), operation, &operand);
    assert!(is("x.y", Operation::Eq, json!(1)) && !is("x.z", Operation::Eq, json!(1)));
    assert!(
        !is("tasks.*.state", Operation::Eq, json!("RUNNING")) && is("tasks.0.state", Operation::Eq, json!("RUNNING"))
    );
    assert!(
        is("tasks", Operation::Len, json!(2))
            && !is("tasks.*", Operation::Len, json!(2))
            && is("", Operation::Len, json!(3))
    );
    assert!(
        is("l", Operation::Has, json!("a"))
            && is("x", Operation::Has, json!("y"))
            && !is("l", Operation::Has, json!("b"))
    );
    assert!(!is("none.*.state", Operation::Eq, json!("RUNNING")) && !is("tasks.7", Operation::Eq, json!(null)));
}

#[test]
fn extracts_url_path_and_filters_by_prefix() {
    assert_eq!(path_of("http://h:1/connectors/a%20b?x#y"), "/connectors/a%20b");
    assert_eq!((path_of("/a/b"), path_of("http://h")), ("/a/b", ""));
    let mut names = json!(["p-a", "q", 1]);
    keep_prefix(&mut names, "p");
    let mut map = json!({"p-a": 1, "q": 2});
    keep_prefix(&mut map, "p");
    assert_eq!((names, map), (json!(["p-a"]), json!({"p-a": 1})));
}
