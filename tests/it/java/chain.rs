//! Tests for the converters, transformations and predicates of Java connectors, both Kafka's and third-party ones.
//!
//! A chain consists of a connector's converters, transformations and predicates. A `Probe` is a Java test connector
//! whose plugins log the calls that they receive to a file, the journal.

use serde_json::json;

use super::{Config, Probe, Row};
use crate::support::java_plugins::{CONVERTER, HEADER_CONVERTER, PREDICATE, SINK, SOURCE, TRANSFORMATION};

/// Returns settings that select the Java test converters for keys, values and headers.
pub fn converters(probe: &Probe) -> Config {
    let journal = probe.journal.0.display().to_string();
    let all = [("key.converter", CONVERTER), ("value.converter", CONVERTER), ("header.converter", HEADER_CONVERTER)];
    all.iter()
        .fold(Config::default(), |config, (name, class)| config.with(name, &[("", class), (".journal", &journal)]))
}

/// One of five records is dropped, the first is marked with a suffix, and Kafka's own transformation adds a header.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
pub async fn chain_runs_in_connector_jvm() {
    let source = Probe::new("chain").await;
    let journal = source.journal.0.display().to_string();
    let config = converters(&source)
        .with("", &[("count", "5"), ("transforms", "leave,mark,rest"), ("predicates", "zero")])
        .with("transforms.leave.", &[("type", TRANSFORMATION), ("drop", "3"), ("suffix", "")])
        .with("transforms.mark.", &[("type", TRANSFORMATION), ("predicate", "zero"), ("journal", &journal)])
        .with("transforms.rest.", &[("type", "org.apache.kafka.connect.transforms.InsertHeader")])
        .with("transforms.rest.", &[("header", "from"), ("value.literal", "java")])
        .with("transforms.rest.", &[("predicate", "zero"), ("negate", "true")])
        .with("predicates.zero.", &[("type", PREDICATE), ("end", "0"), ("journal", &journal)]);
    source.put(SOURCE, &config.pairs()).await;
    source.wait_for_journal("SourceTask.commitRecord 4").await;
    source.wait_for_journal("SourceTask.commitRecord 3 dropped").await;
    let row = |number: &str, value: &str, extra_header: Option<(&str, &str)>| -> Row {
        let number = format!("<h:{number}>");
        let headers = [Some(("number", number.as_str())), extra_header, Some(("of", source.topic.as_str()))];
        let headers = headers.into_iter().flatten().map(|(name, value)| (name.to_owned(), value.to_owned()));
        (format!("<k:{}>", source.name), format!("<v:{value}>"), headers.collect())
    };
    let from_header = Some(("from", "<h:java>"));
    // The suffix is appended after the zero, so the last predicate no longer matches the first record.
    let expected = [
        row("0", "0!", from_header),
        row("1", "1", from_header),
        row("2", "2", from_header),
        row("4", "4", from_header),
    ];
    assert_eq!(source.rows().await, expected);
    let converter_calls = source.journal.entries("Converter.fromConnectData");
    assert!(
        converter_calls.iter().all(|call| call.ends_with(" true")),
        "the context class loader should be the plugin's: {converter_calls:?}"
    );

    let sink = Probe { topic: source.topic.clone(), ..Probe::on(&source.worker, "chain-sink") };
    sink.put(SINK, &converters(&sink).pairs()).await;
    let last_entry = format!("record 3 {}: 4", source.name);
    sink.wait_for_journal(&last_entry).await;
    let received_headers = sink.journal.entries(&last_entry);
    assert_eq!(received_headers, [format!("number=<h:4> from=<h:java> of={}", source.topic)]);
    assert!(sink.journal.has("raw headers 3"), "the converter should receive the raw headers");
    for probe in [&source, &sink] {
        probe.request("DELETE", "").await;
        probe.wait_for_journal("Converter.close").await;
        probe.wait_for_journal("HeaderConverter.close").await;
        let mut configured = probe.journal.entries("Converter.configure");
        configured.sort_unstable();
        // Each entry shows `isKey`, and whether the context class loader is the plugin's.
        assert_eq!(configured, ["false true", "true true"], "expected one value converter and one key converter");
        assert_eq!(probe.journal.entries("HeaderConverter.configure"), ["header"]);
    }
    source.wait_for_journal("Transformation.close").await;
    source.wait_for_journal("Predicate.close").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
pub async fn chain_plugins_list_their_settings() {
    let probe = Probe::new("shown").await;
    for (class, expected) in [
        (CONVERTER, &["journal"][..]),
        (TRANSFORMATION, &["suffix", "drop"]),
        (PREDICATE, &["end"]),
        (HEADER_CONVERTER, &["mark"]),
    ] {
        let response = probe.worker.get(&format!("/connector-plugins/{class}/config")).await;
        let names = response.body.json().as_array().unwrap().iter().map(|setting| &setting["name"]);
        assert_eq!(names.collect::<Vec<_>>(), expected, "{class}");
    }
}

/// A transformation's Java validator runs whether the connector is a Java or a native plugin.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_chain_settings_are_rejected() {
    let probe = Probe::new("unfit").await;
    for class in [SOURCE, "FileStreamSource"] {
        let config = |suffix: &str| {
            json!({
                "connector.class": class, "name": probe.name, "topic": probe.topic, "file": "/none",
                "transforms": "mark", "transforms.mark.type": TRANSFORMATION, "transforms.mark.suffix": suffix
            })
        };
        let path = format!("/connectors/{}/config", probe.name);
        let reply = probe.worker.call("PUT", &path, Some(&config("much too long"))).await.unwrap();
        let message = reply.body.json()["message"].as_str().unwrap_or_default().to_owned();
        assert!(reply.status == 400 && message.contains("too long for a suffix"), "{class}: {reply:?}");
        for (suffix, errors) in [("much too long", 1), ("short", 0)] {
            let path = format!("/connector-plugins/{class}/config/validate");
            let reply = probe.worker.call("PUT", &path, Some(&config(suffix))).await.unwrap();
            assert_eq!(reply.body.json()["error_count"], errors, "{class}: {reply:?}");
        }
    }
}
