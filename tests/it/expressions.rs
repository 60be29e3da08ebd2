//! Tests for the expression transformation and predicate in a running worker.

use connect_backend::ProducerRecord;
use serde_json::{Value, json};

use crate::support::node::{Setup, lines, settings};
use crate::support::process::binary;
use crate::support::registry::FakeRegistry;
use crate::support::unique;

const SINK: [(&str, &str); 6] = [
    ("name", "new"),
    ("connector.class", "FileStreamSink"),
    ("topics", "orders"),
    ("value.converter", "JsonConverter"),
    ("value.converter.schemas.enable", "false"),
    ("transforms", "edit"),
];

fn select(database: &rusqlite::Connection, query: &str) -> rusqlite::Result<Vec<String>> {
    database.prepare(query)?.query_map([], |row| row.get(0))?.collect()
}

/// The first row has a null result, so the table is created from a schema that no value has shown yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn edited_rows_pass_through_avro_into_a_table() {
    let registry = FakeRegistry::start();
    let registry_url = registry.url();
    let directory = tempfile::tempdir().unwrap();
    let database_path = directory.path().join("shop.db");
    let database_url = format!("jdbc:sqlite:{}", database_path.display());

    let input = directory.path().join("orders.jsonl");
    let orders = [
        json!({"id": 1, "net": 0.1, "coupon": null, "at": "2024-03-01T12:30:00Z"}),
        json!({"id": 2, "net": 0, "coupon": null, "at": "2024-03-01T12:30:00Z"}),
        json!({"id": 3, "net": 19.99, "coupon": "spring", "at": "2024-03-02T00:00:01Z"}),
    ];
    std::fs::write(&input, orders.map(|order| format!("{order}\n")).concat()).unwrap();

    let topic = unique("orders");
    let setup = Setup::memory();
    setup.create_topic(&topic, 1).await;
    let node = setup.start().await;
    let avro = [
        ("key.converter", "AvroConverter"),
        ("key.converter.schema.registry.url", &*registry_url),
        ("value.converter", "AvroConverter"),
        ("value.converter.schema.registry.url", &*registry_url),
        ("transforms", "edit"),
        ("transforms.edit.type", "Expression"),
    ];

    let typed = "value: struct<id: int32!, net: decimal(8, 2)!, coupon: string, at: string> = parseJson(value); \
                 value.at: timestamp = timestamp(value.at); key = {'id': value.id}";
    let source = [
        ("connector.class", "FileStreamSource"),
        ("file", input.to_str().unwrap()),
        ("topic", &topic),
        ("transforms.edit.set", typed),
    ];
    node.create(&unique("source"), &[&source[..], &avro].concat()).await;

    let calculated = "value.gross = value.net * 1.19; value.code = has(value.coupon) ? value.coupon.upper() : null; \
                      value.day = value.at.formatTime('%F')";
    let sink = [
        ("connector.class", "io.confluent.connect.jdbc.JdbcSinkConnector"),
        ("connection.url", &*database_url),
        ("topics", &topic),
        ("auto.create", "true"),
        ("pk.mode", "record_key"),
        ("transforms.edit.filter", "value.net > 0"),
        ("transforms.edit.topic", "'paid'"),
        ("transforms.edit.set", calculated),
        ("transforms.edit.remove", "value.coupon, value.at"),
    ];
    node.create(&unique("sink"), &[&sink[..], &avro].concat()).await;

    let database = rusqlite::Connection::open(&database_path).unwrap();
    let rows = || select(&database, "SELECT concat_ws(' ', id, net, gross, code, day) FROM paid ORDER BY id");
    node.until("both rows arrive", async || rows().is_ok_and(|rows| rows.len() == 2)).await;
    assert_eq!(rows().unwrap(), ["1 0.1 0.119 2024-03-01", "3 19.99 23.7881 SPRING 2024-03-02"]);

    let mut columns = select(&database, "SELECT name FROM pragma_table_info('paid')").unwrap();
    columns.sort();
    assert_eq!(columns, ["code", "day", "gross", "id", "net"]);

    let schemas = [1, 2].map(|id| registry.schema(id).unwrap()).concat();
    assert!(schemas.contains(r#""scale":2,"precision":8"#) && schemas.contains("timestamp-millis"), "{schemas}");
    assert_eq!(registry.schema(3), None, "all records should have one key schema and one value schema");

    let checks = node.get("/cluster/checks").await.body.json().to_string();
    assert!(checks.contains("a Java worker cannot run: connect.node.ExpressionTransformation"), "{checks}");
    node.stop().await;
}

#[tokio::test]
async fn failed_records_go_to_the_dead_letter_queue() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("out");
    let setup = Setup::memory();
    setup.create_topic("orders", 1).await;
    setup.create_topic("rejected", 1).await;

    let values = [r#"{"n": 1}"#, r#"{"other": 9}"#, r#"{"n": 2.5}"#];
    setup.write(&values.map(|value| ProducerRecord::keyed("orders".to_owned(), "k", Some(value.into())))).await;

    let node = setup.start().await;
    let filter = [
        ("file", file.to_str().unwrap()),
        ("key.converter", "StringConverter"),
        ("errors.tolerance", "all"),
        ("errors.deadletterqueue.topic.name", "rejected"),
        ("transforms.edit.type", "Filter"),
        ("transforms.edit.predicate", "small"),
        ("predicates", "small"),
        ("predicates.small.type", "Expression"),
        ("predicates.small.condition", "value.n < 2"),
    ];
    node.create("new", &[&SINK[..], &filter].concat()).await;

    node.until("the last record arrives", async || lines(&file) == ["{n=2.5}"]).await;
    node.until("the dead letter arrives", async || setup.values("rejected").await == [Some(values[1].into())]).await;
    node.stop().await;
}

#[tokio::test]
async fn expressions_are_validated_and_tried_over_rest() {
    let node = Setup::memory().start().await;
    let config = |filter| {
        let edit = [("transforms.edit.type", "Expression"), ("transforms.edit.set", "value.n = value.n * 2")];
        settings(&[&SINK[..], &edit, &[("transforms.edit.filter", filter)]].concat())
    };

    let invalid = Some(config("value.n >").to_string());
    let validation = node.call("PUT", "/connector-plugins/FileStreamSink/config/validate", invalid).await;
    assert_eq!(validation.body.json()["error_count"], 1);
    assert!(validation.body.json().to_string().contains("transforms.edit.filter: line 1, column 10: syntax error"));

    let records = [r#"{"n": 2}"#, r#"{"n": 0}"#, "{}"].map(|value| json!({"topic": "t", "value": value, "raw": true}));
    let request = json!({"config": config("value.n > 1"), "records": records});
    let trial = node.call("POST", "/connectors/new/trial", Some(request.to_string())).await;
    let last_step = |index: usize| -> &Value { &trial.body.json()["results"][index]["steps"][1] };

    assert_eq!(last_step(0)["record"]["value"], json!({"n": 4}), "{trial:?}");
    assert_eq!(last_step(1)["outcome"], "filtered");
    assert!(last_step(2).to_string().contains("value has no field n"), "{trial:?}");
    node.stop().await;
}

/// A chain that turns each record into a tombstone, because it lacks a header.
pub const DELETING: [(&str, &str); 5] = [
    ("key.converter", "org.apache.kafka.connect.storage.StringConverter"),
    ("value.converter", "org.apache.kafka.connect.storage.StringConverter"),
    ("transforms", "edit"),
    ("transforms.edit.type", "connect.node.ExpressionTransformation"),
    ("transforms.edit.set", "value = string(headers.?payload)"),
];

/// Returns whether a response has the notice of [`DELETING`].
pub fn has_notice(response: &Value) -> bool {
    response.to_string().contains(r#""setting":"transforms.edit.set""#)
}

#[tokio::test]
async fn warnings_reach_the_health_the_trial_and_the_connection_test() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("source"), "1\n").unwrap();

    let setup = Setup::memory();
    setup.create_topic("orders", 1).await;
    setup.write(&[ProducerRecord::keyed("orders".to_owned(), "k", Some("1".into()))]).await;
    let node = setup.start().await;

    for (name, class, topics) in [("source", "FileStreamSource", "topic"), ("sink", "FileStreamSink", "topics")] {
        let file = directory.path().join(name);
        let connector = [("connector.class", class), ("file", file.to_str().unwrap()), (topics, "orders")];
        node.create(name, &[&connector[..], &DELETING].concat()).await;

        let health = format!("/connectors/{name}/health");
        node.until("the health warns", async || has_notice(node.get(&health).await.body.json())).await;

        let request = json!({"records": [{"topic": "t", "value": "1", "raw": true}]});
        let trial = node.call("POST", &format!("/connectors/{name}/trial"), Some(request.to_string())).await;
        assert!(has_notice(&trial.body.json()["warnings"]), "{trial:?}");
    }

    let test = node.call("PATCH", "/connectors/sink/connection-test", Some("{}".to_owned())).await;
    assert!(has_notice(test.body.json()), "{test:?}");
    node.stop().await;
}

#[test]
fn transform_prints_each_warning_once_to_standard_error() {
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("connector.json");
    let input = directory.path().join("records");
    std::fs::write(&config, settings(&DELETING).to_string()).unwrap();
    std::fs::write(&input, format!("{}\n", json!({"topic": "t", "value": "a".repeat(200_000)})).repeat(2)).unwrap();

    let mut command = std::process::Command::new(binary());
    command.args(["transform", "--config"]).arg(config).stdin(std::fs::File::open(input).unwrap());
    let output = command.output().unwrap();

    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    assert_eq!(errors.matches("transforms.edit.set: ").count(), 1, "{errors}");
}
