//! Tests for sink subscriptions by name or pattern, and for the sink's offsets, when topics are created late, gain
//! partitions, or are deleted or recreated.

mod assignment;
mod other_cluster;

use std::time::SystemTime;

use bytes::Bytes;
use connect_backend::{ProducerRecord, TopicPartition};
use serde_json::{Value, json};

use crate::scenarios::client::{Body, call_with_retry};
use crate::support::broker::grow_topic;
use crate::support::faulty::{self, ReceivedRecord, SINK};
use crate::support::node::{Setup, TestNode, WAIT_TIMEOUT, test_on_all_backends};
use crate::support::process::holds_within;
use crate::support::unique;

/// The metadata refresh interval of the sinks in these tests.
const METADATA_MAX_AGE_MS: u64 = 300;

test_on_all_backends!(
    pattern_subscription_follows_topic_changes,
    detects_recreated_topic,
    pattern_with_look_around_starts_by_duration
);

fn with_fast_refresh(setup: Setup) -> Setup {
    setup.with("consumer.metadata.max.age.ms", METADATA_MAX_AGE_MS)
}

pub async fn metrics_of(url: &str) -> String {
    let Body::Other(text) = call_with_retry(url, "GET", "/metrics", None).await.body else {
        panic!("metrics are text")
    };
    text
}

/// Writes numbers to a partition.
pub async fn write(setup: &Setup, topic: &str, partition: i32, numbers: std::ops::Range<i64>) {
    let record = |number: i64| ProducerRecord {
        partition: Some(partition),
        ..ProducerRecord::keyed(topic.to_owned(), "0", Some(Bytes::from(number.to_string())))
    };
    setup.write(&numbers.map(record).collect::<Vec<_>>()).await;
}

/// Increases a topic's partition count from `from` to `to` if the backend supports it, and returns the resulting count.
async fn add_partitions(setup: &Setup, topic: &str, from: i32, to: i32) -> i32 {
    match setup.bootstrap.split_once(':') {
        Some(("memory", cluster)) => connect_backend::memory::hooks(cluster).add_partitions_up_to(topic, to as usize),
        // Embedded topics cannot grow: connect-node never adds partitions, and no other client can access them.
        Some(("embedded", _)) => return from,
        _ => grow_topic(&setup.bootstrap, topic, to).await,
    }
    to
}

/// Deletes a topic and waits until it is no longer visible.
async fn delete(setup: &Setup, node: &TestNode, topic: &str) {
    let admin = setup.backend().admin();
    admin.delete_topic(topic).await.unwrap();
    node.until("the topic is gone", async || admin.describe_topic(topic).await.unwrap().is_none()).await;
}

/// Returns the numbers that a sink received from a partition.
fn received_numbers(sink: &str, topic: &str, partition: i32) -> Vec<i64> {
    let wanted_partition = TopicPartition::new(topic, partition);
    let partition_records =
        faulty::received_records(sink).into_iter().filter(|record| record.partition == wanted_partition);
    partition_records.map(|ReceivedRecord { value, .. }| value.as_i64().expect("the values are numbers")).collect()
}

/// Waits until a sink has received exactly these numbers from a partition.
pub async fn wait_for_numbers(node: &TestNode, sink: &str, (topic, partition): (&str, i32), expected: &[i64]) {
    let received = || received_numbers(sink, topic, partition);

    if !holds_within(WAIT_TIMEOUT, async || received() == expected).await {
        let state = node.state(sink, Some(0)).await;
        panic!("{topic}-{partition}: received {:?}, expected {expected:?}; {state}", received());
    }
}

/// A sink with a pattern follows topics that are created, expanded, deleted and recreated, while an unchanged topic
/// keeps flowing.
async fn pattern_subscription_follows_topic_changes(setup: Setup) {
    let setup = with_fast_refresh(setup);
    let (prefix, sink) = (unique("followed"), unique("follows"));
    let topic = |name: &str| format!("{prefix}.{name}");
    let (steady, grown, late) = (topic("steady"), topic("grown"), topic("late"));
    setup.create_topic(&steady, 1).await;
    setup.create_topic(&grown, 1).await;
    write(&setup, &steady, 0, 0..10).await;
    let node = setup.start().await;
    let pattern = format!("{}[.](steady|grown|late)", prefix.replace('.', "[.]"));
    node.create(&sink, &[("connector.class", SINK), ("topics.regex", &pattern), ("tasks.max", "2")]).await;
    node.wait_until_running(&sink, 2).await;
    wait_for_numbers(&node, &sink, (&steady, 0), &(0..10).collect::<Vec<_>>()).await;

    write(&setup, &steady, 0, 10..20).await;
    setup.create_topic(&late, 1).await;
    setup.create_topic(&topic("late-not-matched"), 1).await;
    write(&setup, &late, 0, 0..3).await;
    write(&setup, &topic("late-not-matched"), 0, 0..3).await;
    wait_for_numbers(&node, &sink, (&late, 0), &[0, 1, 2]).await;

    let partitions = add_partitions(&setup, &grown, 1, 3).await;
    for partition in 0..partitions {
        write(&setup, &grown, partition, 0..2).await;
    }
    for partition in 0..partitions {
        wait_for_numbers(&node, &sink, (&grown, partition), &[0, 1]).await;
    }
    let committed = setup.backend().committed_offsets();
    let (group, grown_partition) = (format!("connect-{sink}"), [TopicPartition::new(&*grown, 0)]);
    let is_committed = async || committed.committed(&group, &grown_partition).await.unwrap() == [Some(2)];
    node.until("the consumed records are committed", is_committed).await;

    let open_calls_before = faulty::calls(&sink, "open");
    delete(&setup, &node, &grown).await;
    // The partitions are spread over the two tasks, and each task refreshes its metadata independently.
    let tasks = partitions.min(2) as u64;
    node.until("the partitions of the deleted topic are closed", async || faulty::calls(&sink, "close") >= tasks).await;
    write(&setup, &steady, 0, 20..30).await;
    wait_for_numbers(&node, &sink, (&steady, 0), &(0..30).collect::<Vec<_>>()).await;

    setup.create_topic(&grown, 1).await;
    write(&setup, &grown, 0, 100..105).await;
    wait_for_numbers(&node, &sink, (&grown, 0), &[0, 1, 100, 101, 102, 103, 104]).await;
    assert!(faulty::calls(&sink, "open") > open_calls_before);
    write(&setup, &steady, 0, 30..40).await;
    wait_for_numbers(&node, &sink, (&steady, 0), &(0..40).collect::<Vec<_>>()).await;
    for task in 0..2 {
        assert_eq!(node.state(&sink, Some(task)).await["state"], "RUNNING");
    }
    assert!(received_numbers(&sink, &topic("late-not-matched"), 0).is_empty());
    node.stop().await;
}

/// The topic is deleted and recreated between two metadata refreshes.
async fn detects_recreated_topic(setup: Setup) {
    let setup = with_fast_refresh(setup);
    let (topic, steady, sink) = (unique("anew"), unique("steady"), unique("notices"));
    setup.create_topic(&topic, 3).await;
    setup.create_topic(&steady, 1).await;
    for partition in 0..3 {
        write(&setup, &topic, partition, 0..3).await;
    }
    let node = setup.clone().with("consumer.metadata.max.age.ms", 2_000).start().await;
    let topics = format!("{topic},{steady}");
    node.create(&sink, &[("connector.class", SINK), ("topics", &topics)]).await;
    wait_for_numbers(&node, &sink, (&topic, 2), &[0, 1, 2]).await;
    delete(&setup, &node, &topic).await;
    setup.create_topic(&topic, 1).await;
    write(&setup, &topic, 0, 100..105).await;
    // As in Java, the client may briefly continue at its old position before it notices that the topic is new. The sink
    // then rereads the topic from the beginning, so only the last records are checked.
    let has_new_records = async || received_numbers(&sink, &topic, 0).ends_with(&[100, 101, 102, 103, 104]);
    node.until("all records of the new topic arrive", has_new_records).await;
    write(&setup, &steady, 0, 0..1).await;
    wait_for_numbers(&node, &sink, (&steady, 0), &[0]).await;
    node.until("the lost partitions are closed", async || faulty::calls(&sink, "close") > 0).await;
    assert_eq!(node.state(&sink, Some(0)).await["state"], "RUNNING");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn sink_survives_deleted_offsets_and_follows_external_reset() {
    let setup = Setup::kafka().await;
    let (topic, sink) = (unique("positions"), unique("keeps"));
    setup.create_topic(&topic, 1).await;
    write(&setup, &topic, 0, 0..5).await;
    let offsets = setup.backend().committed_offsets();
    let (group, partitions) = (format!("connect-{sink}"), [TopicPartition::new(&*topic, 0)]);
    let committed = async || offsets.committed(&group, &partitions).await.unwrap()[0];
    let node = setup.start().await;
    node.create(&sink, &[("connector.class", SINK), ("topics", &topic)]).await;
    node.until("the first records are committed", async || committed().await == Some(5)).await;

    offsets.delete(&group, &partitions).await.unwrap();
    assert_eq!(node.restart_task(&sink, 0).await.status, 204);
    node.wait_until_running(&sink, 1).await;
    write(&setup, &topic, 0, 5..6).await;
    wait_for_numbers(&node, &sink, (&topic, 0), &[0, 1, 2, 3, 4, 5]).await;
    node.until("the group has an offset again", async || committed().await == Some(6)).await;

    node.stop().await;
    offsets.delete(&group, &partitions).await.unwrap();
    let node = setup.start().await;
    write(&setup, &topic, 0, 6..7).await;
    wait_for_numbers(&node, &sink, (&topic, 0), &[0, 1, 2, 3, 4, 5, 6]).await;
    node.until("the group has an offset again", async || committed().await == Some(7)).await;

    // This is the request that `kafka-consumer-groups.sh --reset-offsets` sends. The sink has a record of its own to
    // commit at the same time.
    offsets.commit(&group, &[(partitions[0].clone(), 2)]).await.unwrap();
    write(&setup, &topic, 0, 7..8).await;
    let has_rewound = async || received_numbers(&sink, &topic, 0).ends_with(&[2, 3, 4, 5, 6, 7]);
    node.until("the sink resumes from the new offset", has_rewound).await;
    node.stop().await;
}

/// Covers sinks that were migrated from a Java worker and are paused, stopped or missing their class. They commit
/// nothing, so the brokers expire their groups after a week. The copy in the offsets topic must preserve their
/// position.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn inactive_sink_keeps_position_after_group_expires() {
    let (setup, topic) = (Setup::kafka().await, unique("kept"));
    setup.create_topic(&topic, 1).await;
    write(&setup, &topic, 0, 0..5).await;
    let (offsets, partition) = (setup.backend().committed_offsets(), TopicPartition::new(&*topic, 0));
    let [paused, stopped, gone] = ["paused", "stopped", "gone"].map(unique);
    let (sinks, group) = ([&*paused, &*stopped, &*gone], |sink: &str| format!("connect-{sink}"));
    for sink in sinks {
        offsets.commit(&group(sink), &[(partition.clone(), 3)]).await.unwrap();
    }
    let node = setup.start().await;
    let record = |key: String, value: Value| {
        ProducerRecord::keyed(setup.get("config.storage.topic"), key, Some(value.to_string().into()))
    };
    let connector = |sink: &str, class: &str| {
        let config = json!({"name": sink, "connector.class": class, "topics": topic});
        record(format!("connector-{sink}"), json!({"properties": config}))
    };
    let java_records = [
        record(format!("target-state-{paused}"), json!({"state": "PAUSED"})),
        record(format!("target-state-{stopped}"), json!({"state": "PAUSED", "state.v2": "STOPPED"})),
        connector(&paused, SINK),
        connector(&stopped, SINK),
        connector(&gone, "com.example.Gone"),
    ];
    setup.write(&java_records).await;
    for sink in sinks {
        let is_copied = async || {
            let records = setup.records(setup.get("offset.storage.topic")).await;
            records.iter().any(|(key, _)| key.as_ref().is_some_and(|key| String::from_utf8_lossy(key).contains(sink)))
        };
        node.until("the position is copied to the offsets topic", is_copied).await;
    }

    node.stop().await;
    for sink in sinks {
        offsets.delete(&group(sink), std::slice::from_ref(&partition)).await.unwrap();
    }
    let node = setup.start().await;
    let position = json!({"partition": {"kafka_topic": topic, "kafka_partition": 0}, "offset": {"kafka_offset": 3}});
    for sink in sinks {
        let shown = node.get(&format!("/connectors/{sink}/offsets")).await;
        assert_eq!(shown.body.json()["offsets"], json!([position]), "{sink}");
    }
    for sink in [&paused, &stopped] {
        node.change_state(sink, "resume").await;
        wait_for_numbers(&node, sink, (&topic, 0), &[3, 4]).await;
    }
    node.stop().await;
}

#[tokio::test]
async fn sink_with_custom_group_follows_external_reset() {
    let setup = Setup::memory();
    let (topic, sink, group) = (unique("positions"), unique("follows"), unique("group"));
    setup.create_topic(&topic, 1).await;
    write(&setup, &topic, 0, 0..5).await;
    let (offsets, partitions) = (setup.backend().committed_offsets(), [TopicPartition::new(&*topic, 0)]);
    let committed = async || offsets.committed(&group, &partitions).await.unwrap()[0];
    let node = setup.start().await;
    let config = [("connector.class", SINK), ("topics", &*topic), ("consumer.override.group.id", &*group)];
    node.create(&sink, &config).await;
    node.until("the first records are committed", async || committed().await == Some(5)).await;
    offsets.commit(&group, &[(partitions[0].clone(), 2)]).await.unwrap();
    // The sink checks its group's offsets before it commits this record.
    write(&setup, &topic, 0, 5..6).await;
    let has_rewound = async || received_numbers(&sink, &topic, 0).iter().filter(|number| **number == 2).count() == 2;
    node.until("the sink resumes from the new offset", has_rewound).await;
    node.until("all records are committed", async || committed().await == Some(6)).await;
    node.stop().await;
}

async fn pattern_with_look_around_starts_by_duration(setup: Setup) {
    let sink = unique("recent");
    let [wanted, excluded] = ["orders", "orders.retry"].map(|suffix| format!("{sink}.{suffix}"));
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    for topic in [&wanted, &excluded] {
        let old = ProducerRecord::keyed(topic.clone(), "0", Some(Bytes::from("-1")));
        setup.create_topic(topic, 1).await;
        setup.write(&[ProducerRecord { timestamp: Some(now_ms - 7_200_000), ..old }]).await;
        write(&setup, topic, 0, 0..3).await;
    }
    let pattern = format!(r"{sink}\..*(?<!\.(dlq|retry))");
    let reset = ("consumer.override.auto.offset.reset", "by_duration:PT1H");
    let node = setup.start().await;

    node.create(&sink, &[("connector.class", SINK), ("topics.regex", &pattern), reset]).await;

    wait_for_numbers(&node, &sink, (&wanted, 0), &[0, 1, 2]).await;
    node.change_state(&sink, "stop").await;
    node.wait_for_state(&sink, None, "STOPPED").await;
    assert_eq!(faulty::received_records(&sink).len(), 3);

    let rereads_recent_records = async || {
        let preview = node.call("DELETE", &format!("/connectors/{sink}/offsets?dryRun=true"), None).await;
        preview.body.json()["offsets"][0]["read_again"] == 3
    };
    node.until("a reset would read the recent records again", rereads_recent_records).await;
    node.stop().await;
}

#[tokio::test]
async fn invalid_topic_settings_are_rejected() {
    let node = Setup::memory().start().await;
    for (settings, fragment) in [
        (&[][..], "topics.regex"),
        (&[("topics", "a"), ("topics.regex", "b")], "only one"),
        (&[("topics.regex", "[")], "topics.regex"),
        (&[("topics.regex", "(?!secret.*")], "topics.regex"),
        (&[("topics", "a"), ("consumer.override.auto.offset.reset", "by_duration:1h")], "by_duration:PT1H"),
    ] {
        let reply = node.put_config("refused", &[&[("connector.class", SINK)], settings].concat()).await;
        let message = reply.body.json()["message"].to_string();
        assert!(reply.status == 400 && message.contains(fragment), "{settings:?}: {} {message}", reply.status);
    }
    node.stop().await;
}
