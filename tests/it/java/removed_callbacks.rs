//! Tests that tasks written for Kafka 3 get the callbacks that Kafka 4 has removed.

use super::Probe;
use crate::support::java_plugins::{SINK, SOURCE};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_for_kafka_3_get_their_callbacks() {
    let source = Probe::new("old-source").await;
    source.put(SOURCE, &[("kafka3", "true")]).await;

    let sink = Probe::new("old-sink").await;
    sink.write(&["a"]).await;
    sink.put(SINK, &[("kafka3", "true")]).await;

    source.wait_for_journal("acknowledged message").await;
    source.request("DELETE", "").await;

    let partitions = format!("[{}-0]", sink.topic);
    sink.wait_for_journal("record a").await;
    assert_eq!(sink.journal.entries("assigned"), [partitions.as_str()]);

    sink.request("DELETE", "").await;
    sink.wait_for_journal(&format!("revoked {partitions}")).await;
}
