//! Tests the ways to start a plugin: the code in the manual, `plugins new`, and the wheel.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;
use tokio::process::Command;

use super::{PluginPath, wait_for_lines, wait_for_text};
use crate::support::process::{Worker, binary, free_port};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Runs a command in a directory, and returns its output and errors. Panics if it fails.
async fn run(directory: impl AsRef<Path>, command: &[&str]) -> String {
    let output = Command::new(command[0]).args(&command[1..]).current_dir(directory).output().await.unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();

    assert!(output.status.success(), "{command:?}: {text}");
    text
}

fn code_blocks<const N: usize>(page: &str, language: &str) -> [String; N] {
    let text = fs::read_to_string(Path::new(ROOT).join(page)).unwrap();
    let fence = format!("```{language}\n");

    let blocks: Vec<_> = text.split(&fence).skip(1).map(|rest| rest.split("```").next().unwrap().to_owned()).collect();
    blocks.try_into().unwrap()
}

async fn create_connector(worker: &Worker, json: &str) {
    let connector: Value = serde_json::from_str(json).unwrap();
    let config =
        connector["config"].as_object().unwrap().iter().map(|(name, value)| (&**name, value.as_str().unwrap()));

    worker.put_config(connector["name"].as_str().unwrap(), &config.collect::<Vec<_>>()).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn tutorial_polls_its_api() {
    const PAGE: &str = "docs/develop/http-source.md";
    let [api, source, test] = code_blocks(PAGE, "python");
    let [manifest, connector] = code_blocks(PAGE, "json");
    let [properties] = code_blocks(PAGE, "properties");

    let plugins = PluginPath::empty();
    plugins.write("shop/shop.py", &source);
    plugins.write("shop/test_shop.py", &test);
    plugins.write("shop/connect-plugin.json", &manifest);
    run(plugins.path(), &[&binary(), "plugins", "sdk", "shop"]).await;
    assert!(run(plugins.file("shop"), &["python3", "-m", "unittest"]).await.contains("Ran 1 test"));

    let port = free_port().to_string();
    let mut server = Command::new("python3");
    let _server = server.args(["-c", &api, &port]).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();

    let converters = properties.lines().filter(|line| line.contains("converter")).filter_map(|it| it.split_once('='));
    let worker = plugins.start_worker(&converters.collect::<Vec<_>>()).await;
    create_connector(&worker, &connector.replace(":8000", &format!(":{port}"))).await;

    wait_for_text(&worker, "/connectors/orders/logs", "HTTP Error 503").await;
    let records = wait_for_text(&worker, "/topics/orders/records?limit=5000", r#""key":"251""#).await;
    let records: Value = serde_json::from_str(&records).unwrap();

    for (id, record) in (1..).zip(records["records"].as_array().unwrap()) {
        assert_eq!(record["value"], format!(r#"{{"id":{id},"item":"tea"}}"#));
    }
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn first_python_example_runs() {
    const PAGE: &str = "docs/develop/write-a-plugin.md";
    let [code] = code_blocks(PAGE, "python");
    let [manifest, source] = code_blocks(PAGE, "json");

    let plugins = PluginPath::empty();
    plugins.write("numbers/numbers_plugin.py", &code);
    plugins.write("numbers/connect-plugin.json", &manifest);
    let worker = plugins.start_worker(&[]).await;

    create_connector(&worker, &source).await;
    let sink = source.replace(r#""name": "numbers""#, r#""name": "sink""#).replace("\"Numbers\"", "\"JsonLines\"");
    create_connector(&worker, &sink.replace(r#""topic":"#, r#""file": "out", "topics":"#)).await;

    assert_eq!(wait_for_lines(&worker, &plugins, "numbers/out", 1000).await[999], r#"{"number": 999}"#);
}

/// Creates the project `orders`, and runs its connector after `prepare` has returned.
async fn run_new_project(language: &str, prepare: impl AsyncFnOnce(&Path), last_record: &str) {
    let plugins = PluginPath::empty();
    run(plugins.path(), &[&binary(), "plugins", "new", "--language", language, "orders"]).await;
    let project = plugins.path().join("orders");
    prepare(&project).await;

    let worker = plugins.start_worker(&[]).await;
    create_connector(&worker, &fs::read_to_string(project.join("connector.json")).unwrap()).await;
    wait_for_text(&worker, "/topics/orders/records", last_record).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn wheel_works_in_the_virtual_environment_of_a_new_project() {
    let install_wheel = async |project: &Path| {
        // The copy keeps the build's files out of the repository.
        run(project, &["cp", "-r", &format!("{ROOT}/sdk/python"), "../sdk"]).await;
        run(project, &["python3", "-m", "venv", ".venv"]).await;
        run(project, &[".venv/bin/pip", "wheel", "--wheel-dir", "../wheels", "../sdk"]).await;

        let pinned = format!("connect-node=={}", env!("CARGO_PKG_VERSION"));
        run(project, &[".venv/bin/pip", "install", "--no-index", "--find-links", "../wheels", &pinned]).await;
        run(project, &["rm", "-r", "connect_node", "../sdk"]).await;
        assert!(run(project, &[".venv/bin/python", "-m", "unittest"]).await.contains("Ran 3 tests"));

        let is_typed = "from importlib.resources import files; assert (files('connect_node') / 'py.typed').is_file()";
        run(project, &[".venv/bin/python", "-c", is_typed]).await;

        // The worker must use the environment's interpreter, but its own package.
        let check = "\nimport connect_node, sys\n\
                     assert '.venv' in sys.prefix\n\
                     assert '.venv' not in connect_node.__file__\n";
        let module = project.join("orders_plugin.py");
        fs::write(&module, fs::read_to_string(&module).unwrap() + check).unwrap();
    };

    run_new_project("python", install_wheel, r#"{\"number\":99}"#).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn new_rust_project_builds_outside_the_workspace() {
    let build = async |project: &Path| {
        // The locked versions are in Cargo's cache. An unoptimized build takes a fraction of the time.
        fs::copy(Path::new(ROOT).join("Cargo.lock"), project.join("Cargo.lock")).unwrap();
        let cargo =
            ["env", "-u", "RUSTC_WORKSPACE_WRAPPER", "CARGO_TARGET_DIR=target", "CARGO_PROFILE_DEV_DEBUG=0", "cargo"];

        assert!(run(project, &[&cargo[..], &["test", "--offline"]].concat()).await.contains("1 passed"));
        run(project, &[&cargo[..], &["build", "--offline"]].concat()).await;
        fs::rename(project.join("target/debug"), project.join("target/release")).unwrap();
    };

    run_new_project("rust", build, r#""value":"99""#).await;
}
