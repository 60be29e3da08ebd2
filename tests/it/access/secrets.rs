//! Plants passwords in a connector, and looks for them everywhere that they must not be.

use connect_node::rest::endpoints;
use serde_json::{Value, json};

use super::{Fixture, text};

/// The start of every planted password.
const PLANTED: &str = "planted-";

/// Returns a sink whose task fails with an error that quotes a password, as a careless plugin would.
fn leaky_sink(version: u32) -> Value {
    json!({
        "connector.class": "FileStreamSink",
        "topics": "t",
        "file": format!("DIR/open/missing/?password={PLANTED}quoted-{version}"),
    })
}

/// Returns a source with a password in each place that a configuration can have one.
fn source(version: u32) -> Value {
    json!({
        "connector.class": "JdbcSourceConnector",
        "connection.url": format!("jdbc:postgresql://127.0.0.1:1/shop?password={PLANTED}url-{version}"),
        "connection.password": format!("{PLANTED}password-{version}"),
        "query.masked": format!("select '{PLANTED}declared-{version}'"),
        "mode": "bulk",
        "topic.prefix": "t",
        "value.converter.schema.registry.url": format!("http://ann:{PLANTED}userinfo-{version}@127.0.0.1:1"),
        "other.password": "${vault:db:password}",
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn planted_passwords_reach_only_editors() {
    let fixture = Fixture::start(&[]).await;
    for version in [1, 2] {
        for (name, config) in [("source", source(version)), ("sink", leaky_sink(version))] {
            let reply = fixture.put_config("ci", name, config).await;
            assert!(reply.status < 300, "{reply:?}");
        }
        let has_failed =
            async || text(&fixture.get("ci", "/connectors/sink/status").await).contains("password=[hidden]");
        fixture.worker.eventually("the task has failed with the password in its error", has_failed).await;
    }
    assert!(text(&fixture.get("ci", "/connectors/source").await).contains("planted-password-2"));
    let mut places = vec![("the log".to_owned(), fixture.worker.log())];
    let paths = endpoints().filter(|(_, method, _)| *method == "GET").map(|(path, ..)| path);
    for path in paths.chain(["/connectors?expand=info&expand=status"]) {
        for connector in ["source", "sink"] {
            let path = path.replace("{connector}", connector).replace("{task}", "0").replace(['{', '}'], "");
            places.push((path.clone(), text(&fixture.get("viewer", &path).await)));
        }
    }
    for path in
        ["/connectors/source?", "/connectors/source/config?", "/connectors/sink/tasks?", "/connectors?expand=info&"]
    {
        let reply = text(&fixture.get("ci", &format!("{path}secrets=hidden")).await);
        assert!(reply.contains("[hidden]"), "{path}: {reply}");
        places.push((path.to_owned(), reply));
    }
    let validate = "/connector-plugins/JdbcSourceConnector/config/validate?secrets=hidden";
    places.push((validate.to_owned(), text(&fixture.send("ci", "PUT", validate, source(2)).await)));
    for (place, content) in places {
        assert!(!content.contains(PLANTED), "{place}: {content}");
    }

    let masked = fixture.get("viewer", "/connectors/source/config").await.body.json().clone();
    assert_eq!(masked["connection.url"], "jdbc:postgresql://127.0.0.1:1/shop?password=[hidden]");
    assert_eq!(masked["other.password"], "${vault:db:password}");
    let reply = fixture.put_config("ci", "source", masked).await;
    assert!(reply.status == 400 && text(&reply).contains("connection.password, connection.url"), "{reply:?}");
    let reply = fixture.send("ci", "PATCH", "/connectors/source/config", json!({"query.masked": "[hidden]"})).await;
    assert_eq!(reply.status, 400, "{reply:?}");
}
