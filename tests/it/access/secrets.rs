//! Plants passwords in connectors, and looks for them everywhere that they must not be.

use std::fs;
use std::net::{SocketAddr, TcpListener};

use serde_json::{Value, json};

use super::{Fixture, run, text};

/// The start of every planted password.
const PLANTED: &str = "planted-";

const CONNECTORS: [&str; 3] = ["shop-jdbc", "shop-sink", "shop-file"];

/// Returns a sink whose task fails with an error that quotes a password, as a careless plugin would.
fn leaky_sink(version: u32) -> Value {
    json!({
        "connector.class": "FileStreamSink",
        "topics": "t",
        "file": format!("DIR/open/missing-{version}/?password={PLANTED}quoted-{version}"),
    })
}

/// Returns a source with a password in each place that a configuration can have one.
fn jdbc_source(server: SocketAddr, version: u32) -> Value {
    json!({
        "connector.class": "JdbcSourceConnector",
        "connection.url": format!("jdbc:postgresql://{server}/shop?password={PLANTED}url-{version}"),
        "connection.password": format!("{PLANTED}password-{version}"),
        "query.masked": format!("select '{PLANTED}declared-{version}'"),
        "mode": "bulk",
        "topic.prefix": "t",
        "value.converter.schema.registry.url": format!("http://ann:{PLANTED}userinfo-{version}@{server}"),
        "own.jaas.config": format!("Plain required username=\"ann\" password=\"{PLANTED}jaas-{version}\";"),
        "other.password": "${env:DATABASE_PASSWORD}",
    })
}

/// Starts a server that closes every connection.
fn start_closing_server() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    address
}

/// Writes two versions of the connectors, so that the history and the logs also have passwords that were replaced.
async fn plant_in_configurations(fixture: &Fixture, server: SocketAddr) {
    for version in [1, 2] {
        for (name, config) in [("shop-jdbc", jdbc_source(server, version)), ("shop-sink", leaky_sink(version))] {
            let reply = fixture.put_config("ci", name, config).await;
            assert!(reply.status < 300, "{reply:?}");
        }
        let redacted = format!("missing-{version}/?password=[hidden]");
        fixture.wait_for("ci", "/connectors/shop-sink/status", &redacted).await;
        fixture.wait_for("support", "/connectors/shop-sink/logs", &redacted).await;
    }
    fixture.wait_for("viewer", "/connectors/shop-sink/history", "failed").await;
}

/// Creates a source whose offsets and savepoint hold a password, as happens when a source names a URL.
async fn plant_in_offsets(fixture: &Fixture) {
    let file = format!("DIR/open/in?password={PLANTED}offset");
    let config = json!({"connector.class": "FileStreamSource", "topic": "t", "file": file});
    let source = json!({"name": "shop-file", "config": config, "initial_state": "STOPPED"});
    assert_eq!(fixture.send("ci", "POST", "/connectors", source).await.status, 201);
    fixture.wait_for("ci", "/connectors/shop-file/status", "STOPPED").await;
    let offsets = json!({"offsets": [{"partition": {"filename": file}, "offset": {"position": 1}}]});
    let changed = fixture.send("ci", "PATCH", "/connectors/shop-file/offsets", offsets).await;
    let saved = fixture.send("ci", "POST", "/connectors/shop-file/savepoints", json!({"name": "a"})).await;
    assert!(text(&saved).contains(PLANTED), "{changed:?} {saved:?}");
}

/// Returns the responses in which an editor gets masked secrets.
async fn masked_for_editors(fixture: &Fixture, server: SocketAddr) -> Vec<(String, String)> {
    let mut places = Vec::new();
    for (method, path, body) in [
        ("GET", "/connectors/shop-jdbc?secrets=hidden", Value::Null),
        ("GET", "/connectors/shop-jdbc/config?secrets=hidden", Value::Null),
        ("GET", "/connectors/shop-sink/tasks?secrets=hidden", Value::Null),
        ("GET", "/connectors/shop-file/offsets?secrets=hidden", Value::Null),
        ("GET", "/connectors?expand=info&secrets=hidden", Value::Null),
        ("GET", "/connectors/shop-jdbc/history", Value::Null),
        ("POST", "/connectors/shop-jdbc/rollback?dryRun=true", Value::Null),
        ("PUT", "/connectors/shop-jdbc/config/validate?secrets=hidden", jdbc_source(server, 3)),
        ("PATCH", "/connectors/shop-jdbc/config/validate?secrets=hidden", json!({"mode": "wrong"})),
        ("PUT", "/connector-plugins/JdbcSourceConnector/config/validate?secrets=hidden", jdbc_source(server, 3)),
    ] {
        places.push((format!("{method} {path}"), text(&fixture.send("ci", method, path, body).await)));
    }
    places
}

/// Returns the output and the files of an editor's `export`.
async fn export(fixture: &Fixture) -> String {
    let (url, directory) = (fixture.worker.url().replace("//", "//ci:ci-password@"), fixture.path("export"));
    let output = run(&["export", &directory, "--url", &url]).await;
    output + &CONNECTORS.map(|name| fs::read_to_string(format!("{directory}/{name}.json")).unwrap()).concat()
}

/// Returns the raw records of a topic. The worker must have stopped.
async fn stored_records(fixture: &Fixture, topic: &str) -> String {
    let store = format!("embedded:{}", fixture.path("data"));
    run(&["topics", "tail", topic, "--from-beginning", "--once", "--json", "--bootstrap-servers", &store]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn planted_passwords_reach_only_editors() {
    let (mut fixture, server) = (Fixture::start(&[]).await, start_closing_server());
    let verbose = fixture.send("ops", "PUT", "/admin/loggers/root", json!({"level": "DEBUG"})).await;
    assert_eq!(verbose.status, 200, "{verbose:?}");
    plant_in_configurations(&fixture, server).await;
    plant_in_offsets(&fixture).await;
    assert!(text(&fixture.get("ci", "/connectors/shop-jdbc").await).contains("planted-password-2"));

    let masked = fixture.get("viewer", "/connectors/shop-jdbc/config").await.body.json().clone();
    assert_eq!(masked["connection.url"], format!("jdbc:postgresql://{server}/shop?password=[hidden]"));
    assert_eq!(masked["other.password"], "${env:DATABASE_PASSWORD}");
    let reply = fixture.put_config("ci", "shop-jdbc", masked).await;
    assert!(reply.status == 400 && text(&reply).contains("connection.password, connection.url"), "{reply:?}");
    let reply = fixture.send("ci", "PATCH", "/connectors/shop-jdbc/config", json!({"query.masked": "[hidden]"})).await;
    assert_eq!(reply.status, 400, "{reply:?}");

    // This user has all rights below `edit`, so the responses include those to a viewer.
    for connector in CONNECTORS {
        for (request, response) in fixture.visit_endpoints("support", connector).await {
            assert!(!response.contains(PLANTED), "{request}: {response}");
        }
    }
    let mut places = masked_for_editors(&fixture, server).await;
    places.push(("the export".into(), export(&fixture).await));
    assert!(fixture.worker.terminate().await.success());
    let [configs, statuses] = ["config.storage.topic", "status.storage.topic"].map(|it| fixture.worker.setting(it));
    places.push(("the history topic".into(), stored_records(&fixture, &format!("{configs}-history")).await));
    places.push(("the status topic".into(), stored_records(&fixture, &statuses).await));
    places.push(("the log".into(), fixture.worker.log()));
    for (place, content) in places {
        let leaks: Vec<&str> = content.lines().filter(|line| line.contains(PLANTED)).collect();
        assert!(leaks.is_empty(), "{place}: {leaks:#?}");
        assert!(content.contains("[hidden]"), "{place} should have a masked password: {content}");
    }
}
