//! Tests for the schema registry converters in a running worker.

#[cfg(feature = "slow-tests")]
mod clients;
mod dropped_properties;

use std::fs;

use crate::support::node::{Setup, lines};
use crate::support::registry::{FakeRegistry, Fault};
use crate::support::unique;

const AVRO: &str = "io.confluent.connect.avro.AvroConverter";
const REGISTRY_URL: &str = "value.converter.schema.registry.url";

#[tokio::test]
async fn avro_round_trips_through_registry() {
    let registry = FakeRegistry::start();
    let (url, directory) = (registry.url(), tempfile::tempdir().unwrap());
    let path = |name: &str| directory.path().join(name).display().to_string();
    let (input_file, output_file) = (path("read"), path("written"));
    fs::write(&input_file, "one\ntwo\n").unwrap();
    let (topic, source, sink) = (unique("avro"), unique("avro-source"), unique("avro-sink"));
    let setup = Setup::memory();
    setup.create_topic(&topic, 1).await;
    let node = setup.start().await;

    // Fail both attempts that `max.retries=1` allows.
    registry.fail([Fault::Status(503, "starting"), Fault::Status(503, "starting")]);
    let config = [
        ("connector.class", "FileStreamSource"),
        ("file", &input_file),
        ("topic", &topic),
        ("value.converter", AVRO),
        (REGISTRY_URL, &url),
        ("value.converter.max.retries", "1"),
        ("value.converter.retries.wait.ms", "1"),
        ("transforms", "line"),
        ("transforms.line.type", "org.apache.kafka.connect.transforms.HoistField$Value"),
        ("transforms.line.field", "line"),
    ];
    node.create(&source, &config).await;
    let trace = node.wait_for_state(&source, Some(0), "FAILED").await["trace"].to_string();
    assert!([&*url, "503", "attempts: 2"].iter().all(|fragment| trace.contains(fragment)), "{trace}");
    assert_eq!(node.restart_task(&source, 0).await.status, 204);

    let config = [
        ("connector.class", "FileStreamSink"),
        ("file", &output_file),
        ("topics", &topic),
        // The short alias works, as it does for all converters.
        ("value.converter", "Avro"),
        (REGISTRY_URL, &url),
    ];
    node.create(&sink, &config).await;
    let expected = ["Struct{line=one}", "Struct{line=two}"];
    node.until("all lines arrive", async || lines(output_file.as_ref()) == expected).await;

    let schema = concat!(
        r#"{"type":"record","name":"ConnectDefault","namespace":"io.confluent.connect.avro","#,
        r#""fields":[{"name":"line","type":"string"}]}"#
    );
    assert_eq!(registry.schema(1).as_deref(), Some(schema));
    let values: Vec<_> = setup.values(&topic).await.into_iter().flatten().collect();
    // Each value starts with a zero byte and the four-byte schema ID. `\x06` is the Avro encoding of the length 3.
    assert_eq!(values, [&b"\0\0\0\0\x01\x06one"[..], b"\0\0\0\0\x01\x06two"]);
    node.stop().await;
}

#[tokio::test]
async fn json_schema_round_trips_through_registry() {
    let (registry, directory) = (FakeRegistry::start(), tempfile::tempdir().unwrap());
    let path = |name: &str| directory.path().join(name).display().to_string();
    let (url, input_file, output_file) = (registry.url(), path("read"), path("written"));
    fs::write(&input_file, "one\ntwo\n").unwrap();
    let (topic, source, sink) = (unique("json"), unique("json-source"), unique("json-sink"));
    let setup = Setup::memory();
    setup.create_topic(&topic, 1).await;
    let node = setup.start().await;

    let config = [
        ("connector.class", "FileStreamSource"),
        ("file", &input_file),
        ("topic", &topic),
        ("value.converter", "io.confluent.connect.json.JsonSchemaConverter"),
        (REGISTRY_URL, &url),
        ("transforms", "line"),
        ("transforms.line.type", "org.apache.kafka.connect.transforms.HoistField$Value"),
        ("transforms.line.field", "line"),
    ];
    node.create(&source, &config).await;
    let config = [
        ("connector.class", "FileStreamSink"),
        ("file", &output_file),
        ("topics", &topic),
        ("value.converter", "JsonSchema"),
        (REGISTRY_URL, &url),
    ];
    node.create(&sink, &config).await;
    let expected = ["Struct{line=one}", "Struct{line=two}"];
    node.until("all lines arrive", async || lines(output_file.as_ref()) == expected).await;

    let schema = r#"{"type":"object","properties":{"line":{"type":"string","connect.index":0}}}"#;
    assert_eq!(registry.schema(1).as_deref(), Some(schema));
    let values: Vec<_> = setup.values(&topic).await.into_iter().flatten().collect();
    assert_eq!(values, [&b"\0\0\0\0\x01{\"line\":\"one\"}"[..], b"\0\0\0\0\x01{\"line\":\"two\"}"]);
    node.stop().await;
}
