//! Tests that the JSON Schema converter counts the properties that it drops because they are not in the schema.

use bytes::Bytes;
use connect_backend::ProducerRecord;
use connect_json::Object;

use super::REGISTRY_URL;
use crate::scenarios::client::Body;
use crate::support::node::{Setup, lines};
use crate::support::registry::FakeRegistry;
use crate::support::unique;

#[tokio::test]
async fn dropped_json_properties_are_counted_per_task() {
    let (registry, directory) = (FakeRegistry::start(), tempfile::tempdir().unwrap());
    let (url, output_file) = (registry.url(), directory.path().join("written").display().to_string());
    let (topic, sink) = (unique("json"), unique("json-sink"));
    let schema = r#"{"properties":{"id":{"type":"integer"}}}"#;
    registry.add(&format!("{topic}-value"), schema, Object::new().with("schemaType", "JSON"));
    let setup = Setup::memory();
    setup.create_topic(&topic, 1).await;
    let value = Bytes::from_static(b"\0\0\0\0\x01{\"id\":1,\"a\":2,\"b\":3}");
    setup.write(&[ProducerRecord::keyed(topic.clone(), "0", Some(value))]).await;
    let node = setup.start().await;

    let config = [
        ("connector.class", "FileStreamSink"),
        ("file", &output_file),
        ("topics", &topic),
        ("key.converter", "org.apache.kafka.connect.storage.StringConverter"),
        ("value.converter", "JsonSchema"),
        (REGISTRY_URL, &url),
    ];
    node.create(&sink, &config).await;
    node.until("the record arrives", async || lines(output_file.as_ref()) == ["Struct{id=1}"]).await;

    let labels = format!(r#"connector="{sink}",task="0",converter="value""#);
    let expected = format!("kafka_connect_json_schema_dropped_properties_total{{{labels}}} 2");
    let Body::Other(metrics) = node.get("/metrics").await.body else { panic!("metrics are text") };
    assert!(metrics.lines().any(|line| line == expected), "{metrics}");
    node.stop().await;
}
