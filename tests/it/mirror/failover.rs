//! Moves consumer groups to the target cluster, where the same records have other offsets.

use std::time::{Duration, Instant};

use connect_node::backend::{ClientSettings, TopicPartition};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{ClientConfig, Message};

use super::{Flow, number};
use crate::kills::oracle::TopicTail;
use crate::support::broker::{Broker, broker};
use crate::support::process::WAIT_TIMEOUT;
use crate::support::unique;

const RECORDS: usize = 600;
const RECORDS_PER_TRANSACTION: usize = 20;
/// The value of `offset.lag.max`, which limits how many records a group repeats.
const SYNC_SPACING: usize = 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a broker"]
async fn group_that_fails_over_skips_no_record() {
    let source = Broker::start().await;
    let flow = Flow::new(source.bootstrap(), broker().await.bootstrap(), 1).await;
    // Transaction markers leave gaps in the source offsets.
    let backend = flow.source.backend();
    let writer = backend.transactional_writer(&ClientSettings::new(), "load", WAIT_TIMEOUT).await.unwrap();
    for first in (0..RECORDS).step_by(RECORDS_PER_TRANSACTION) {
        writer.begin().unwrap();
        writer.send(&flow.records(first..first + RECORDS_PER_TRANSACTION)).await.unwrap();
        writer.commit(WAIT_TIMEOUT).await.unwrap();
    }
    let mut source_offsets = Vec::new();
    while source_offsets.len() < RECORDS {
        source_offsets.clear();
        TopicTail::new(&backend, &flow.topic, 1).read(|record| source_offsets.push(record.offset)).await;
    }
    source_offsets.push(source_offsets[RECORDS - 1] + 1);

    // This worker is killed before it stores an offset, so every record is copied twice.
    let mut worker = flow.start_worker(&[("offset.flush.interval.ms", "600000")]).await;
    let spacing = SYNC_SPACING.to_string();
    flow.put(&worker, "Source", &[("offset.lag.max", &spacing)]).await;
    flow.wait_for_copies(&worker, 0..RECORDS).await;
    worker.kill().await;
    worker.start();
    let copied_twice = async || flow.target.count(&flow.remote_topic()).await == 2 * RECORDS as i64;
    worker.eventually("the records are copied again", copied_twice).await;

    let groups = [0, 1, 20, 333, RECORDS - 1].map(|consumed| (unique("group"), consumed));
    for (group, consumed) in &groups {
        flow.commit(group, source_offsets[*consumed]).await;
    }
    flow.put(&worker, "Checkpoint", &[]).await;
    for (group, consumed) in &groups {
        let exact = RECORDS + consumed;
        flow.wait_for_translation(&worker, group, (exact - SYNC_SPACING) as i64..exact as i64 + 1).await;
    }

    source.stop();
    for (group, consumed) in groups {
        let read = tokio::task::block_in_place(|| consume(&flow, &group));
        let repeated = read.len() - (RECORDS - consumed);
        assert!(
            repeated <= SYNC_SPACING && read[repeated..].iter().copied().eq(consumed..RECORDS),
            "{consumed}: {read:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a broker"]
async fn offsets_are_translated_if_topics_keep_their_names() {
    let source = Broker::start().await;
    let identity = [("replication.policy.class", "org.apache.kafka.connect.mirror.IdentityReplicationPolicy")];
    let empty_prefix = [("source.cluster.alias", ""), ("replication.policy.separator", "")];
    for naming in [&identity[..], &empty_prefix] {
        let flow = Flow { keeps_name: true, ..Flow::new(source.bootstrap(), broker().await.bootstrap(), 1).await };
        // The remote topic has three records of its own, so its offsets differ.
        flow.target.create_topic(&flow.topic, 1).await;
        flow.target.write(&flow.records(100..103)).await;
        flow.write(0..10).await;
        let (worker, group) = (flow.start_worker(&[]).await, unique("group"));
        flow.commit(&group, 10).await;
        let settings = [naming, &[("offset-syncs.topic.location", "target"), ("groups", &group)]].concat();
        for connector in ["Source", "Checkpoint"] {
            flow.put(&worker, connector, &settings).await;
        }
        assert_eq!(flow.wait_for_copies(&worker, 0..10).await, Vec::from_iter((100..103).chain(0..10)));
        flow.wait_for_translation(&worker, &group, 13..14).await;

        let syncs = match naming == identity {
            true => format!("mm2-offset-syncs.{}.internal", flow.source_alias),
            false => "mm2-offset-syncsinternal".to_owned(),
        };
        assert!(flow.target.count(&syncs).await > 0);
        let source_topics = flow.source.backend().admin().list_topics().await.unwrap();
        assert!(!source_topics.keys().any(|topic| topic.starts_with("mm2")), "{source_topics:?}");
    }
}

/// The broker stores part of each commit for this group, and reports an error for the rest.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn group_rewinds_although_one_of_its_remote_topics_was_deleted() {
    let flow = Flow::on_shared_broker(1).await;
    let deleted = Flow { topic: unique("deleted"), ..flow.clone() };
    flow.source.create_topic(&deleted.topic, 1).await;
    let (worker, group) = (flow.start_worker(&[]).await, unique("group"));
    let topics = format!("{},{}", flow.topic, deleted.topic);
    let settings = [("topics", &*topics), ("groups", &group), ("offset.lag.max", "0")];
    tokio::join!(flow.write(0..10), deleted.write(0..10));
    flow.put(&worker, "Source", &settings).await;
    tokio::join!(flow.wait_for_copies(&worker, 0..10), deleted.wait_for_copies(&worker, 0..10));
    let syncs = format!("mm2-offset-syncs.{}.internal", flow.target_alias);
    let is_synced = async || {
        let values = flow.source.values(&syncs).await;
        values.iter().flatten().filter(|sync| sync.starts_with(&9_i64.to_be_bytes())).count() >= 2
    };
    worker.eventually("the last record of both topics has an offset sync", is_synced).await;
    flow.target.backend().admin().delete_topic(&deleted.remote_topic()).await.unwrap();

    let offsets = [&flow, &deleted].map(|flow| (TopicPartition::new(&*flow.topic, 0), 10));
    flow.source.backend().committed_offsets().commit(&group, &offsets).await.unwrap();
    flow.put(&worker, "Checkpoint", &settings).await;
    flow.wait_for_translation(&worker, &group, 10..11).await;
    worker.eventually("the commit fails", async || worker.log().contains("cannot commit translated offsets")).await;
    flow.commit(&group, 0).await;
    flow.wait_for_translation(&worker, &group, 0..1).await;
}

/// Joins the group in the target cluster, and reads from its committed offset to the end.
fn consume(flow: &Flow, group: &str) -> Vec<usize> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", &flow.target.bootstrap)
        .set("group.id", group)
        .set("auto.offset.reset", "error")
        .set("enable.partition.eof", "true")
        .create()
        .unwrap();
    consumer.subscribe(&[&flow.remote_topic()]).unwrap();
    let (mut numbers, deadline) = (Vec::new(), Instant::now() + WAIT_TIMEOUT);
    loop {
        assert!(Instant::now() < deadline, "{group} did not reach the end of the topic");
        match consumer.poll(Duration::from_millis(100)) {
            Some(Err(KafkaError::PartitionEOF(_))) => return numbers,
            message => numbers.extend(message.map(|message| number(message.unwrap().payload().unwrap()))),
        }
    }
}
