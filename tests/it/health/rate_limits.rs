//! Tests for the rate limits of connectors on a running worker.

use std::time::{Duration, Instant};

use connect_api::{ConfigDef, ConfigKey, Importance, Type};
use connect_basic::file_source::{FileStreamSourceConnector, FileStreamSourceTask};
use connect_node::plugins::{InstalledPlugin, Registry};
use tempfile::NamedTempFile;

use crate::support::node::{Setup, lines};

const RECORDS: &str = "rate.limit.records.per.second";
const BYTES: &str = "rate.limit.bytes.per.second";
const STRINGS: &str = "org.apache.kafka.connect.storage.StringConverter";

/// Creates a file with 100 lines of 10 bytes.
fn input() -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, "0123456789\n".repeat(100)).unwrap();

    file
}

fn source<'a>(class: &'a str, file: &'a NamedTempFile, limit: &'a str) -> [(&'a str, &'a str); 4] {
    [("connector.class", class), ("file", file.path().to_str().unwrap()), ("topic", "t"), (RECORDS, limit)]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limited_connectors_keep_their_rates_and_say_so() {
    let setup = Setup::memory().with("key.converter", STRINGS).with("value.converter", STRINGS);
    let node = setup.start().await;
    setup.create_topic("t", 1).await;

    let input = input();
    for invalid in ["-1", "fast", "NaN"] {
        assert_eq!(node.put_config("in", &source("FileStreamSource", &input, invalid)).await.status, 400);
    }

    let started = Instant::now();
    node.create("in", &source("FileStreamSource", &input, "100")).await;
    node.until("the source has finished", async || setup.count("t").await == 100).await;
    assert!(started.elapsed() >= Duration::from_millis(900));

    let output = NamedTempFile::new().unwrap();
    let file = ("file", output.path().to_str().unwrap());
    let started = Instant::now();
    node.create("out", &[("connector.class", "FileStreamSink"), ("topics", "t"), file, (BYTES, "1000")]).await;
    node.until("the sink has finished", async || lines(output.path()).len() == 100).await;
    assert!(started.elapsed() >= Duration::from_millis(900));

    for (name, reason) in [("in", "rate limited to 100 records/s"), ("out", "rate limited to 1000 bytes/s")] {
        let health = node.get(&format!("/connectors/{name}/health")).await;
        assert_eq!(health.body.json()["summary"]["reason"], reason);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn setting_that_a_plugin_defines_is_left_to_it() {
    let plugin = InstalledPlugin::source(
        "test.OwnLimit",
        || Ok(Box::<FileStreamSourceConnector>::default()),
        "test.OwnLimitTask",
        || Ok(Box::<FileStreamSourceTask>::default()),
    );
    let own = ConfigKey::new(RECORDS, Type::String, Importance::Low, "The plugin's own.");
    let plugin = plugin.settings(ConfigDef::new().define(own));

    let setup = Setup::memory();
    let node = setup.launch_with(Registry::built_in().with_installed([plugin]));
    node.ready().await;
    setup.create_topic("t", 1).await;

    let input = input();
    node.create("in", &source("test.OwnLimit", &input, "0.001")).await;
    node.until("the source has finished", async || setup.count("t").await == 100).await;
    node.stop().await;
}
