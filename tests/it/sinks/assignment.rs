//! Tests which task or sink reads a partition.

use std::collections::BTreeSet;

use connect_backend::ProducerRecord;
use serde_json::json;

use super::{metrics_of, wait_for_numbers, write};
use crate::support::faulty::{self, SINK};
use crate::support::node::{Setup, TestNode};
use crate::support::unique;

const GROUP: &str = "consumer.override.group.id";

/// Returns the `task` labels of a sink's lag, which has one series for each partition.
async fn tasks_with_partitions(node: &TestNode, sink: &str) -> Vec<String> {
    let metrics = metrics_of(&node.url).await;
    let lags = metrics.lines().filter(|line| line.contains("sink_task_records_lag{") && line.contains(sink));

    lags.filter_map(|line| Some(line.split_once("task=\"")?.1.split_once('"')?.0.to_owned())).collect()
}

#[tokio::test]
async fn round_robin_assignor_gives_each_task_a_topic() {
    let tables = ["orders", "customers", "products", "payments", "invoices", "shipments", "users", "events"];
    let topics = tables.map(|table| format!("shop.public.{table}"));

    let setup = Setup::memory();
    for topic in &topics {
        setup.create_topic(topic, 1).await;
        write(&setup, topic, 0, 0..2).await;
    }
    let sink = unique("spread");
    let assignor = "org.apache.kafka.clients.consumer.RoundRobinAssignor";
    let config = [
        ("connector.class", SINK),
        ("topics", &topics.join(",")),
        ("tasks.max", "8"),
        ("consumer.override.partition.assignment.strategy", assignor),
    ];
    let node = setup.start().await;

    node.create(&sink, &config).await;

    for topic in &topics {
        wait_for_numbers(&node, &sink, (topic, 0), &[0, 1]).await;
    }
    node.until("all partitions have a lag", async || tasks_with_partitions(&node, &sink).await.len() == 8).await;
    assert_eq!(BTreeSet::from_iter(tasks_with_partitions(&node, &sink).await).len(), 8);
    node.stop().await;
}

#[tokio::test]
async fn second_sink_of_a_group_and_topic_is_rejected() {
    let setup = Setup::memory();
    let remote = Setup::memory();
    let node = setup.start().await;
    let sink = |topics| [("connector.class", SINK), ("topics", topics), (GROUP, "shared")];
    node.create("first", &sink("a,b")).await;

    let rejected = node.put_config("second", &sink("b,c")).await;
    let message = rejected.body.json()["message"].to_string();
    assert_eq!(rejected.status, 400, "{message}");
    assert!(["first", "topic b", "group shared"].iter().all(|part| message.contains(part)), "{message}");

    node.create("other-topic", &sink("c")).await;
    let brokers = [("consumer.override.bootstrap.servers", remote.bootstrap.as_str())];
    node.create("other-cluster", &[&sink("a")[..], &brokers].concat()).await;

    let longer_list = format!("{},memory:second", setup.bootstrap);
    let same_cluster = [&sink("b")[..], &[("consumer.override.bootstrap.servers", longer_list.as_str())]].concat();
    assert_eq!(node.put_config("same-cluster", &same_cluster).await.status, 400);

    node.change_state("first", "stop").await;
    node.create("second", &sink("b")).await;
    assert_eq!(node.call("PUT", "/connectors/first/resume", None).await.status, 400);
    node.stop().await;
}

#[tokio::test]
async fn later_one_of_two_stored_sinks_fails() {
    let setup = Setup::memory();
    let [earlier, later] = [unique("z"), unique("a")];
    setup.create_topic("t", 1).await;
    let node = setup.start().await;
    node.create(&earlier, &[("connector.class", SINK), ("topics", "t"), (GROUP, "shared")]).await;
    node.wait_until_running(&earlier, 1).await;

    // A Java worker accepts such a sink.
    let config = json!({"properties": {"name": later, "connector.class": SINK, "topics": "t", GROUP: "shared"}});
    let topic = setup.get("config.storage.topic");
    setup.write(&[ProducerRecord::keyed(topic, format!("connector-{later}"), Some(config.to_string().into()))]).await;

    let failed = node.wait_for_state(&later, Some(0), "FAILED").await;
    write(&setup, "t", 0, 0..3).await;

    assert!(failed["trace"].to_string().contains("Only one of them may run"), "{failed}");
    wait_for_numbers(&node, &earlier, ("t", 0), &[0, 1, 2]).await;
    assert!(faulty::received_records(&later).is_empty());
    node.stop().await;
}
