//! Tests `diff`, `apply`, `export`, `test` and `doctor`.

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{MockWorker, Outcome, SECRET};
use crate::connection::new_client;
use crate::doctor::check_cluster;

const WRONG_PASSWORD: &str = "connector.class: X\ntopics: orders\npassword: planted-s3cret-2\n";
const FINDINGS: [&str; 2] =
    ["FAIL  login (password): [hidden] is wrong. Correct it.", "FAIL  table (auto.create): it is missing. Create it."];

/// Returns a directory with these files, and its path.
fn directory(files: &[(&str, &str)]) -> (TempDir, String) {
    let directory = tempfile::tempdir().unwrap();
    files.iter().for_each(|(name, content)| fs::write(directory.path().join(name), content).unwrap());

    let path = directory.path().display().to_string();
    (directory, path)
}

#[test]
fn a_wrong_password_does_not_pass_diff() {
    let (worker, (_guard, path)) = (MockWorker::start(), directory(&[("a.yaml", WRONG_PASSWORD)]));
    worker.run(&format!("diff {path}")).expect(1, &FINDINGS);

    let report = worker.run(&format!("diff -f {path} --json")).expect(1, &[]).json();
    let check = &report["connectors"][0]["connection_test"]["checks"][1];
    assert_eq!((&check["setting"], &check["remedy"]), (&json!("auto.create"), &json!("create it")));

    worker.run(&format!("diff {path} --skip-test")).expect(3, &["1 to create\n"]);
    assert_eq!(worker.requests("connection-test").len(), 2);
}

#[test]
fn apply_shows_a_failed_test_and_stops_only_if_it_is_strict() {
    let (worker, (_guard, path)) = (MockWorker::start(), directory(&[("a.yaml", WRONG_PASSWORD)]));
    worker.run(&format!("apply {path} --strict --yes")).expect(1, &["did not pass the connection test"]);
    assert_eq!(worker.config("a"), Value::Null);

    worker.run(&format!("apply -f {path}")).expect(0, &[FINDINGS[0], "Created 1"]);
    worker.run(&format!("diff {path}")).expect(0, &["1 unchanged"]);
    assert_eq!(worker.requests("connection-test").len(), 2, "an unchanged connector is not tested");
}

#[test]
fn a_worker_without_the_test_is_mentioned_once() {
    let (worker, (_guard, path)) =
        (MockWorker::start(), directory(&[("a.yml", WRONG_PASSWORD), ("b.yml", WRONG_PASSWORD)]));
    worker.state.lock().lacks_connection_test = true;
    worker.run(&format!("apply {path} --strict")).expect(1, &["2 connectors did not pass"]);

    let applied = worker.run(&format!("apply {path}")).expect(0, &["Created 2"]);
    assert_eq!(applied.stderr.matches("has no connection test").count(), 1);
    worker.run("test a").expect(1, &["has no connection test"]);
}

#[test]
fn test_and_doctor_report_every_problem_of_stored_connectors() {
    let (worker, (_guard, path)) = (MockWorker::start().with_sink("good"), directory(&[("a.yaml", WRONG_PASSWORD)]));
    let client = new_client(connect_client::Settings { urls: vec![worker.url.clone()], ..Default::default() }).unwrap();
    let doctor = |is_on| Outcome::of(|console| check_cluster(&client, is_on, console)?.finish(false, console));

    doctor(true).expect(0, &["ok    connections"]);
    worker.run("test good").expect(0, &["good: passed on a:1\n  ok    login: logged in.\n"]);
    worker.run(&format!("test {path}/a.yaml")).expect(3, &FINDINGS);
    worker.run("test typo").expect(1, &["no connector is named typo"]);

    worker.state.lock().store("bad", json!({"password": "it"}));
    worker.run("test *").expect(3, &["bad: failed", "good: passed"]);
    doctor(true).expect(3, &["FAIL  bad: login (password): it is wrong. Correct it.", "FAIL  bad: table"]);
    doctor(false).expect(0, &[]);
}

#[test]
fn possible_causes_are_warnings_without_their_heading() {
    let (worker, (_guard, path)) =
        (MockWorker::start(), directory(&[("a.yaml", "connector.class: X\ntasks.max: many")]));
    let step = worker.run(&format!("diff {path} --json")).expect(1, &[]).json()["connectors"][0].take();
    assert_eq!((&step["errors"], &step["warnings"]), (&json!(["tasks.max: not a number"]), &json!(["a typo"])));
}

#[test]
fn wait_counts_neither_a_stalled_connector_nor_a_sink_without_its_topic_as_running() {
    for (topics, stall, code, expected) in [
        ("orders", None, 0, "It is running."),
        ("orders", Some("connection refused"), 3, "STALLED a: connection refused"),
        ("[orders, ordres]", None, 3, "STALLED a: no topic is named ordres"),
    ] {
        let (_guard, path) = directory(&[("a.yaml", &format!("connector.class: X\ntopics: {topics}"))]);
        let worker = MockWorker::start();
        worker.state.lock().stall = stall;
        worker.run(&format!("apply {path} --wait 0")).expect(code, &[expected]);
    }
}

#[test]
fn prune_does_not_delete_a_connector_whose_file_was_skipped() {
    let files = [("a.yaml", "connector.class: X"), ("old.yaml", "name: b\nconector.class: X")];
    let (worker, (guard, path)) = (MockWorker::start().with_sink("b"), directory(&files));
    let line = format!("apply {path} --set shop --prune --force --yes");
    worker.run(&line).expect(1, &["x b", "old.yaml was skipped"]);
    assert_ne!(worker.config("b"), Value::Null);

    fs::write(guard.path().join("old.yaml"), "services: {b: {image: postgres}}").unwrap();
    worker.run(&line).expect(0, &["deleted 1"]);
}

#[test]
fn exported_yaml_matches_the_cluster() {
    let worker = MockWorker::start().with_sink("a").with_sink("b");
    for format in ["yaml", "strimzi --strimzi-cluster connect"] {
        let (guard, path) = directory(&[]);
        worker.run(&format!("export {path}/each --format {format}")).expect(0, &["Wrote 2 files"]);
        assert!(!fs::read_to_string(guard.path().join("each/a.yaml")).unwrap().contains(SECRET));
        worker.run(&format!("diff {path}/each")).expect(0, &["2 unchanged"]);

        let printed = worker.run(&format!("export - --format {format}")).expect(0, &[]).stdout;
        fs::write(guard.path().join("all"), printed).unwrap();
        worker.run(&format!("diff {path}/all")).expect(0, &["2 unchanged"]);
    }
}

#[test]
fn export_prefers_the_target_state_to_the_reported_one() {
    for (target_state, reported, expected) in [
        (Some("PAUSED"), "RUNNING", Some("PAUSED")),
        (Some("STOPPED"), "FAILED", Some("STOPPED")),
        (Some("RUNNING"), "PAUSED", None),
        (None, "PAUSED", Some("PAUSED")),
        (None, "RUNNING", None),
    ] {
        let connector = json!({
            "info": {"name": "a", "config": {"connector.class": "X"}, "tasks": []},
            "status": {"name": "a", "connector": {"state": reported, "worker_id": "a:1"}, "tasks": []},
            "target_state": target_state,
        });
        let worker = MockWorker::start();
        worker.state.lock().responses.insert("GET /connectors", json!({"a": connector}));

        assert_eq!(worker.run("export -").expect(0, &[]).json()["initial_state"].as_str(), expected);
    }
}

#[test]
fn what_only_strimzi_would_do_is_reported_for_an_unchanged_connector() {
    let resource = "kind: KafkaConnector\nmetadata: {name: a}\nspec:\n  class: X\n  state: paused\n  autoRestart: {}\n  \
                    config: {topics: orders, password: '[hidden]'}";
    let (worker, (_guard, path)) = (MockWorker::start().with_sink("a"), directory(&[("a.yaml", resource)]));
    worker.run(&format!("diff {path}")).expect(0, &["1 unchanged", "connect-node pause a", "restart.policy"]);
}
