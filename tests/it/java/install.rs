//! Tests `connect-node plugins install` with Maven and real plugins. crates/install tests the rest.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use connect_config::known_plugins::KNOWN_PLUGINS;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::kills::oracle::{TopicTail, backend};
use crate::support::mariadb::dedicated_mariadb;
use crate::support::process::{LONG_SHUTDOWN_TIMEOUTS, Worker, binary};
use crate::support::{broker, unique};

/// Variables through which connect-node would find the JARs of a Kafka installation.
const KAFKA_VARIABLES: [&str; 2] = ["KAFKA_HOME", "CONFLUENT_HOME"];

/// Runs connect-node in `dir`, and returns its standard output, or all of its output if it fails.
async fn run(dir: &Path, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(binary());
    command.args(arguments).current_dir(dir).envs(KAFKA_VARIABLES.map(|name| (name, "")));
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await.unwrap();

    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() { Ok(stdout) } else { Err(stdout + &String::from_utf8_lossy(&output.stderr)) }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn install_and_apply_stream_changes_from_mariadb() {
    let options = ["--log-bin=binlog", "--binlog-format=ROW", "--server-id=1"].map(str::to_owned);
    let database = tokio::task::spawn_blocking(move || dedicated_mariadb(&options)).await.unwrap();
    database.run(
        "CREATE DATABASE shop; CREATE TABLE shop.orders (id int PRIMARY KEY); INSERT INTO shop.orders VALUES (1); \
         CREATE USER cdc@'127.0.0.1' IDENTIFIED BY 'secret'; GRANT ALL ON *.* TO cdc@'127.0.0.1'",
    );

    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let plugins = dir.join("plugins").display().to_string();
    let cache = dir.join("cache").display().to_string();
    let settings = [("plugin.path", plugins.as_str()), ("java.cache.dir", cache.as_str())];
    let mut worker = Worker::new(broker().await.bootstrap(), &[&settings[..], &LONG_SHUTDOWN_TIMEOUTS].concat());
    worker.environment.extend(KAFKA_VARIABLES.map(|name| (name, String::new())));
    worker.start();
    worker.ready().await;

    let name = unique("shop");
    let bootstrap = worker.setting("bootstrap.servers");
    let config = json!({
        "connector.class": "io.debezium.connector.mariadb.MariaDbConnector",
        "database.hostname": "127.0.0.1",
        "database.port": database.port.to_string(),
        "database.user": "cdc",
        "database.password": "secret",
        "database.server.id": "2",
        "database.include.list": "shop",
        "topic.prefix": name,
        "schema.history.internal.kafka.bootstrap.servers": bootstrap,
        "schema.history.internal.kafka.topic": format!("{name}-history"),
        "schema.history.internal.kafka.query.timeout.ms": "60000",
        "value.converter": "org.apache.kafka.connect.json.JsonConverter",
        "value.converter.schemas.enable": "false",
    });
    fs::write(dir.join("shop.json"), json!({"name": name, "config": config}).to_string()).unwrap();

    let apply = ["apply", "shop.json", "--url", worker.url()];
    let error = run(dir, &apply).await.unwrap_err();
    assert!(error.contains("connect-node plugins install debezium-mariadb"), "{error}");

    let properties = worker.properties().display().to_string();
    let installed =
        run(dir, &["plugins", "install", "debezium-mariadb", "--worker-config", &properties]).await.unwrap();
    assert!(installed.contains(".kafka-libs"), "this test needs a machine without Kafka's JARs: {installed}");
    run(dir, &apply).await.unwrap_or_else(|error| panic!("{error}\n{}", worker.log_tail()));

    let backend = backend(&bootstrap);
    let topic = format!("{name}.shop.orders");
    let topic_exists = async || backend.admin().describe_topic(&topic).await.unwrap().is_some();
    worker.eventually("the snapshot has started", topic_exists).await;
    database.run("INSERT INTO shop.orders VALUES (2)");

    let mut tail = TopicTail::new(&backend, &topic, 1);
    let mut changes = Vec::new();
    let has_both_rows = async || {
        tail.read(|record| {
            let change: Value = serde_json::from_slice(record.value.as_deref().unwrap()).unwrap();
            changes.push(json!([change["op"], change["after"]["id"]]));
        })
        .await;
        changes.len() >= 2
    };
    worker.eventually("the insert arrives", has_both_rows).await;
    assert_eq!(changes, [json!(["r", 1]), json!(["c", 2])]);
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn short_names_install_from_a_lock_file_and_load() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();

    let mut install = vec!["plugins", "install", "--plugin-dir", "first", "kafka-libs"];
    install.extend(KNOWN_PLUGINS.iter().map(|plugin| plugin.name));
    run(dir, &install).await.unwrap();
    run(dir, &["plugins", "install", "--plugin-dir", "second", "--locked", "first/plugins.lock"]).await.unwrap();

    fs::write(dir.join("worker.properties"), "plugin.path=second\njava.cache.dir=cache\n").unwrap();
    let listed = run(dir, &["plugins", "worker.properties", "--json"]).await.unwrap();
    let listed: Value = serde_json::from_str(&listed).unwrap();

    for class in KNOWN_PLUGINS.iter().flat_map(|plugin| plugin.classes) {
        let can_run = |row: &Value| row["class"] == *class && row["place"] != "connect-node" && row["error"].is_null();
        assert!(listed["plugins"].as_array().unwrap().iter().any(can_run), "{class} cannot run: {listed:#}");
    }
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn cloud_events_converter_loads_although_debezium_depends_on_jackson() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    fs::write(dir.join("worker.properties"), "plugin.path=plugins\njava.cache.dir=cache\n").unwrap();

    let mut install = vec!["plugins", "install", "--plugin-dir", "plugins", "kafka-libs"];
    install.extend(["debezium-postgres:3.3.1.Final", "debezium-postgres:3.6.1.Final"]);
    run(dir, &install).await.unwrap();

    let listed = run(dir, &["plugins", "worker.properties", "--json"]).await.unwrap();
    let listed: Value = serde_json::from_str(&listed).unwrap();

    let can_run =
        |row: &&Value| row["class"] == "io.debezium.converters.CloudEventsConverter" && row["error"].is_null();
    assert_eq!(listed["plugins"].as_array().unwrap().iter().filter(can_run).count(), 2, "{listed:#}");
}
