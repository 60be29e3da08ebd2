//! Tests for plugins that are discovered at startup. They cover version selection, the errors of plugins that cannot be
//! instantiated, and that connectors run only on workers that have their plugins.

use connect_api::testing::props;
use connect_api::{ConfigDef, ConfigKey, ConnectError, Importance, SourceTask, Type};
use connect_basic::file_source::{FileStreamSourceConnector, FileStreamSourceTask};
use connect_node::config::WorkerConfig;
use connect_node::node::Node;
use connect_node::plugins::{InstalledPlugin, Plugin, Registry};
use serde_json::{Value, json};

use crate::scenarios::client::call;
use crate::support::node::{Setup, TestNode};
use crate::support::process::{WAIT_TIMEOUT, holds_within};
use crate::support::unique;

const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

/// Returns the file source as an installed plugin with another name, and with a task factory that may fail.
fn source(name: &str, task: fn() -> connect_api::Result<Box<dyn SourceTask>>) -> InstalledPlugin {
    let class = format!("com.example.{name}Connector");
    InstalledPlugin::source(
        class,
        || Ok(Box::<FileStreamSourceConnector>::default()),
        format!("com.example.{name}Task"),
        task,
    )
}

fn working_task() -> connect_api::Result<Box<dyn SourceTask>> {
    Ok(Box::<FileStreamSourceTask>::default())
}

/// Starts an in-memory worker with installed plugins in addition to the built-in ones.
fn start() -> Node {
    let failing_factory = || Err(ConnectError::fatal("the library is gone"));
    let settings = ConfigDef::new().define(ConfigKey::new("depth", Type::Int, Importance::Low, "How deep."));
    let plugins = [
        source("Twice", working_task).version("1.9"),
        source("Twice", working_task).version("1.10"),
        source("Lame", || Err(ConnectError::fatal("its library is too old"))),
        InstalledPlugin::sink("com.example.GoneConnector", failing_factory, "com.example.GoneTask", || unreachable!())
            .settings(settings),
    ];
    let mut settings = props([("listeners", "http://127.0.0.1:0"), ("key.converter", JSON), ("value.converter", JSON)]);
    settings.insert("bootstrap.servers".to_owned(), format!("memory:{}", unique("found")));
    let config = WorkerConfig::from_props(settings).unwrap();
    Node::start(config, Registry::built_in().with_installed(plugins)).unwrap()
}

/// Sends a request and returns the response status and body.
async fn request(node: &Node, method: &str, path: &str, body: Option<Value>) -> (u16, Value) {
    let headers = [("Content-Type".to_owned(), "application/json".to_owned())];
    let reply = call(node.url().trim_end_matches('/'), method, path, &headers, body.map(|body| body.to_string())).await;
    let reply = reply.unwrap();
    (reply.status, reply.body.json().clone())
}

#[tokio::test]
async fn requested_version_runs_and_instantiation_errors_are_reported() {
    let node = start();
    assert!(holds_within(WAIT_TIMEOUT, async || request(&node, "GET", "/health", None).await.0 == 200).await);
    let input = tempfile::NamedTempFile::new().unwrap();
    let create = async |name: &str, class: &str, version: &str| {
        let config = json!({
            "connector.class": class, "connector.plugin.version": version, "topic": "t", "topics": "t",
            "file": input.path(),
        });
        request(&node, "PUT", &format!("/connectors/{name}/config"), Some(config)).await
    };
    let wait_for_state = async |name: &str, json_pointer: &str, state: &str| {
        let path = format!("/connectors/{name}/status");
        let read_status =
            async || request(&node, "GET", &path, None).await.1.pointer(json_pointer).cloned().unwrap_or_default();
        let in_time = holds_within(WAIT_TIMEOUT, async || read_status().await["state"] == state).await;
        let found = read_status().await;
        assert!(in_time, "{name} never reached {state}: {found}");
        found
    };

    for (name, requested, version) in [("newest", "latest", "1.10"), ("older", "[1,1.10)", "1.9")] {
        assert_eq!(create(name, "Twice", requested).await.0, 201);
        assert_eq!(wait_for_state(name, "/connector", "RUNNING").await["version"], version);
        assert_eq!(wait_for_state(name, "/tasks/0", "RUNNING").await["version"], version);
    }
    let (status, error) = create("neither", "Twice", "2").await;
    assert!(status == 400 && error.to_string().contains("1.10, 1.9"), "{status} {error}");

    assert_eq!(create("lame", "Lame", "latest").await.0, 201);
    let failed = wait_for_state("lame", "/tasks/0", "FAILED").await;
    assert!(failed["trace"].to_string().contains("its library is too old"), "{failed}");

    let (status, error) = create("gone", "Gone", "latest").await;
    assert!(status == 500 && error.to_string().contains("the library is gone"), "{status} {error}");
    let (status, settings) = request(&node, "GET", "/connector-plugins/Gone/config", None).await;
    assert_eq!(
        (status, &settings[0]["name"]),
        (200, &json!("depth")),
        "listing the settings must not need an instance"
    );
    node.shut_down();
    node.wait().unwrap();
}

/// The number of connectors with each name prefix. Each has one task. The number is even, because two workers share the
/// connectors and the tasks separately.
const CONNECTORS: usize = 4;

/// Returns the worker ID of every connector and task whose name has this prefix, or null for those that are not
/// running.
async fn worker_ids(node: &TestNode, prefix: &str) -> Vec<Value> {
    let mut worker_ids = Vec::new();
    for number in 0..CONNECTORS {
        for task in [None, Some(0)] {
            let status = node.state(&format!("{prefix}-{number}"), task).await;
            worker_ids.push(if status["state"] == "RUNNING" { status["worker_id"].clone() } else { Value::Null });
        }
    }
    worker_ids
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connector_runs_only_on_workers_with_its_plugins() {
    let setup = Setup::memory();
    let extra_transform =
        Plugin { class: "com.example.Mark", ..*Registry::built_in().find_transformation("Filter").unwrap() };
    let launch_with_plugins = || {
        setup.launch_with(Registry::built_in().with([extra_transform]).with_installed([source("Own", working_task)]))
    };
    let with_plugins = launch_with_plugins();
    with_plugins.until("the worker has joined", async || with_plugins.get("/health").await.status == 200).await;
    let transform_settings = [("transforms", "mark"), ("transforms.mark.type", "Mark")];
    for (prefix, class, chain) in [
        ("Own", "Own", &[][..]),
        ("Plain", "FileStreamSource", &[]),
        ("Marked", "FileStreamSource", &transform_settings),
    ] {
        let config = [&[("connector.class", class), ("topic", "t"), ("file", "/nothing")], chain].concat();
        for number in 0..CONNECTORS {
            with_plugins.create(&format!("{prefix}-{number}"), &config).await;
            with_plugins.wait_until_running(&format!("{prefix}-{number}"), 1).await;
        }
    }
    let first_worker_id = worker_ids(&with_plugins, "Own").await.remove(0);

    let other = setup.start().await;
    let is_elsewhere = |worker_id: &&Value| !worker_id.is_null() && **worker_id != first_worker_id;
    let has_share = async || worker_ids(&other, "Plain").await.iter().filter(is_elsewhere).count() == CONNECTORS;
    other.until("the new worker runs half of the units that it supports", has_share).await;
    for prefix in ["Own", "Marked"] {
        assert_eq!(
            worker_ids(&other, prefix).await,
            vec![first_worker_id.clone(); 2 * CONNECTORS],
            "the new worker must not run units whose plugins it lacks"
        );
    }

    with_plugins.stop().await;
    let failed = other.wait_for_state("Own-0", None, "FAILED").await;
    assert!(failed["trace"].to_string().contains("unknown connector"), "{failed}");
    let failed = other.wait_for_state("Marked-0", Some(0), "FAILED").await;
    assert!(failed["trace"].to_string().contains("transforms.mark.type is 'Mark'"), "{failed}");
    let _with_plugins = launch_with_plugins();
    for name in ["Own-0", "Marked-0"] {
        other.wait_until_running(name, 1).await;
    }
}
