//! Tests that a worker passes the REST scenarios in `tests/scenarios/*.json`, which were recorded from Kafka Connect.
//!
//! A scenario is a list of steps. A step is either a request with its expected response, optionally repeated until a
//! condition holds (`until`), or an action on the files that connectors read and write. `${p}` expands to a prefix
//! unique to the run and `${dir}` to a directory for the run. Values that differ between workers (messages, versions,
//! IDs) are replaced by placeholders, and list order is ignored.
//!
//! A step is marked `quirk` if Kafka Connect's status code is accidental, usually 500 for a bad request body. Other
//! suitable error codes are accepted for such a step.
//!
//! A scenario can also run against several workers of a group. Requests are then sent round-robin, and each worker must
//! see the writes made through the others.
//!
//! Set `CONNECT_NODE_SCENARIOS` to use another scenario directory.

pub mod client;
mod compare;
mod reduce;
mod runner;
mod variables;

use std::path::{Path, PathBuf};

use futures_util::{StreamExt, stream};

pub use runner::{ScenarioFailure, run_scenario};

use crate::rest;
use crate::support::group::WorkerGroup;
use crate::support::node::{Setup, test_on_durable_backends};
use crate::support::process::Worker;

/// Number of scenarios that run concurrently against a group.
const CONCURRENCY: usize = 4;

const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";

/// The scenario that only works with a single worker, because a log level applies only to the worker on which it was
/// set.
const SINGLE_WORKER_SCENARIO: &str = "loggers-worker.json";

/// Returns the scenario directory.
pub fn directory() -> PathBuf {
    std::env::var_os("CONNECT_NODE_SCENARIOS")
        .map_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios"), PathBuf::from)
}

/// Returns all scenario files, sorted by name.
pub fn files() -> Vec<PathBuf> {
    let directory = directory();
    let entries = std::fs::read_dir(&directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    files.sort();
    assert!(!files.is_empty(), "{} contains no scenarios", directory.display());
    files
}

/// Runs all scenarios sequentially and panics with a list of all failures. `workdir` must be accessible to the worker.
pub async fn run_all(base_url: &str, workdir: &Path) {
    run(&files(), &[base_url], workdir, 1).await;
}

/// Runs the given scenarios against the workers of a group, `concurrency` at a time.
async fn run(files: &[PathBuf], base_urls: &[&str], workdir: &Path, concurrency: usize) {
    let runs = files.iter().map(|file| run_scenario(base_urls, workdir, file));
    let results: Vec<_> = stream::iter(runs).buffered(concurrency).collect().await;
    let failures: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    let messages: Vec<_> = failures.iter().map(ScenarioFailure::to_string).collect();
    assert!(messages.is_empty(), "{} of {} scenarios failed:\n{}", messages.len(), files.len(), messages.join("\n"));
}

test_on_durable_backends!(
    [kafka: ignore = "slow: runs in .ci/full"]
    single_worker_passes_all_scenarios,
);

async fn single_worker_passes_all_scenarios(setup: Setup) {
    let node = setup.start().await;
    run_all(&node.url, tempfile::tempdir().unwrap().path()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn three_workers_pass_all_scenarios_round_robin() {
    // Use the same converters as the worker from which the scenarios were recorded.
    let converters = ["key.converter", "value.converter"].map(|name| (name, JSON_CONVERTER));
    let group = WorkerGroup::start_with(&vec![converters.to_vec(); 3]).await;
    let urls: Vec<_> = group.workers.iter().map(Worker::url).collect();
    let mut files = files();
    files.retain(|file| !file.ends_with(SINGLE_WORKER_SCENARIO));
    run(&files, &urls, tempfile::tempdir().unwrap().path(), CONCURRENCY).await;
}

#[tokio::test]
#[ignore = "manual: needs a connect-node or Kafka Connect worker at CONNECT_NODE_REST_URL"]
async fn external_worker_passes_all_scenarios() {
    let url =
        std::env::var("CONNECT_NODE_REST_URL").expect("CONNECT_NODE_REST_URL should be the URL of a running worker");
    run_all(&url, tempfile::tempdir().unwrap().path()).await;
}

#[tokio::test]
async fn http_only_scenarios_pass_without_herder() {
    let server = rest::support::server().await;
    let workdir = tempfile::tempdir().unwrap();
    let scenario_dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    for name in ["create-bad-body", "methods-connectors", "options-allow", "root-info", "unknown-paths"] {
        let file = scenario_dir.join(name).with_extension("json");
        let result = run_scenario(&[&format!("http://{}", server.address)], workdir.path(), &file).await;
        assert!(result.is_ok(), "{}", result.unwrap_err());
    }
    assert_eq!(std::fs::read_dir(workdir.path()).unwrap().count(), 0, "a scenario should remove its files");
}

#[tokio::test]
async fn failure_report_names_the_step() {
    let server = rest::support::server().await;
    let workdir = tempfile::tempdir().unwrap();
    let file = workdir.path().join("wrong.json");
    let scenario = r#"{"name": "wrong", "steps": [
        {"id": "file", "action": "write_file", "path": "${dir}/sub/x", "text": "1"},
        {"id": "more", "action": "append_file", "path": "${dir}/sub/x", "text": "2"},
        {"id": "there", "action": "await_file", "path": "${dir}/sub/x", "text": "12", "timeout": 0.1},
        {"id": "fine", "request": {"method": "GET", "path": "/connectors/${p}/config"},
         "expect": {"status": 200, "kind": "json", "content_type": "application/json", "body": {}}},
        {"id": "code", "request": {"method": "GET", "path": "/connectors/none"},
         "expect": {"status": 200, "kind": "json"}},
        {"id": "body", "request": {"method": "GET", "path": "/connectors/${p}"},
         "expect": {"status": 200, "kind": "json",
                    "body": {"name": "${p}x", "config": {}, "tasks": [], "type": "source"}}},
        {"id": "never", "request": {"method": "GET", "path": "/connectors/a/status"},
         "until": {"status": 200, "where": [["tasks.*.state", "eq", "RUNNING"]], "timeout": 0.3},
         "expect": {"status": 200, "kind": "json"}},
        {"id": "unreached", "action": "await_file", "path": "${dir}/none", "text": ""}
    ]}"#;
    std::fs::write(&file, scenario).unwrap();
    let failure =
        run_scenario(&[&format!("http://{}", server.address)], workdir.path(), &file).await.unwrap_err().to_string();
    let lines: Vec<_> = failure.lines().collect();
    let parts = [
        "wrong / code: status: expected 200, got 404",
        "wrong / body: body.name: expected \"${p}x\", got \"${p}\"",
        "wrong / never: the condition was not met within 0.3 s",
        "wrong / unreached: not run",
    ];
    assert_eq!(lines.len(), parts.len(), "{failure}");
    for (line, part) in lines.iter().zip(parts) {
        assert!(line.starts_with(part), "{part:?} is not in {failure}");
    }
}

#[test]
fn all_scenario_files_parse() {
    for file in files() {
        runner::Scenario::read(&file).unwrap_or_else(|error| panic!("{error}"));
    }
}
