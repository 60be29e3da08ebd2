//! Moves consumer groups to the target cluster, where the same records have other offsets.

use std::time::{Duration, Instant};

use connect_backend::{ClientSettings, ProducerRecord, TopicPartition};
use connect_mirror::translation::{Translation, Translator};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{ClientConfig, Message};

use super::{Flow, metric, number};
use crate::kills::oracle::TopicTail;
use crate::support::broker::{Broker, broker};
use crate::support::process::WAIT_TIMEOUT;
use crate::support::unique;

const RECORDS: usize = 600;
const RECORDS_PER_TRANSACTION: usize = 20;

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
    flow.put(&worker, "Source", &[]).await;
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
        flow.wait_for_translation(&worker, group, exact as i64..exact as i64 + 1).await;
    }

    source.stop();
    for (group, consumed) in groups {
        let read = tokio::task::block_in_place(|| consume(&flow, &group));
        assert_eq!(read, Vec::from_iter(consumed..RECORDS));
    }
}

/// Both logs have markers, the source has aborted records, and all records are identical.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn offsets_are_exact_with_transactions_on_both_sides() {
    let flow = Flow::on_shared_broker(1).await;
    let mut worker = flow.start_worker(&[("exactly.once.source.support", "enabled")]).await;
    let settings = [("source.consumer.isolation.level", "read_committed"), ("source.consumer.max.poll.records", "7")];
    flow.put(&worker, "Source", &settings).await;

    let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let record = ProducerRecord { timestamp: Some(now_ms), ..flow.records(0..1).remove(0) };
    let backend = flow.source.backend();
    let writer = backend.transactional_writer(&ClientSettings::new(), &unique("load"), WAIT_TIMEOUT).await.unwrap();
    let mut source_offsets = Vec::new();
    for transaction in 0..15 {
        writer.begin().unwrap();
        let stored = writer.send(&vec![record.clone(); RECORDS_PER_TRANSACTION]).await.unwrap();

        if transaction % 4 == 1 {
            writer.abort(WAIT_TIMEOUT).await.unwrap();
        } else {
            writer.commit(WAIT_TIMEOUT).await.unwrap();
            source_offsets.extend(stored.into_iter().map(|(_, offset)| offset));
        }
    }

    let count = source_offsets.len();
    let is_copied = async || flow.target.values(&flow.remote_topic()).await.len() == count;
    worker.eventually("the records are copied", is_copied).await;
    worker.kill().await;

    // The translator needs neither the connectors nor their last offset syncs.
    source_offsets.push(source_offsets[count - 1] + 1);
    let offsets: Vec<_> = source_offsets.iter().map(|it| (TopicPartition::new(&*flow.topic, 0), *it)).collect();
    let config = [flow.config("MirrorSourceConnector"), settings.to_vec()].concat();
    let config = config.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let translations = Translator::new(&config).unwrap().translate(&offsets, WAIT_TIMEOUT).await.unwrap();

    let mut copies = Vec::new();
    TopicTail::new(&backend, &flow.remote_topic(), 1).read(|record| copies.push(record.offset)).await;
    for (consumed, translation) in translations.into_iter().enumerate() {
        let Translation::Exact { offset } = translation else { panic!("{consumed}: {translation:?}") };
        assert_eq!(copies.partition_point(|copy| *copy < offset), consumed);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn group_does_not_pass_the_records_of_another_producer() {
    let flow = Flow::on_shared_broker(1).await;
    let worker = flow.start_worker(&[]).await;
    let group = unique("group");
    flow.write(0..10).await;
    flow.put(&worker, "Source", &[]).await;
    flow.wait_for_copies(&worker, 0..10).await;

    let moved = |record| ProducerRecord { topic: flow.remote_topic().into(), ..record };
    flow.target.write(&flow.records(100..150).into_iter().map(moved).collect::<Vec<_>>()).await;
    flow.write(10..20).await;
    flow.wait_for_copies(&worker, 0..20).await;

    flow.commit(&group, 20).await;
    flow.put(&worker, "Checkpoint", &[("groups", &group)]).await;
    let is_told = async || {
        let health = worker.get("/connectors/Checkpoint/health").await;
        health.body.json().to_string().contains("another producer has written")
    };
    worker.eventually("the health names the other producer", is_told).await;

    flow.wait_for_translation(&worker, &group, 10..11).await;
    assert_eq!(metric(&worker, "Checkpoint", "kafka_connect_mirror_group_source_offset").await, Some(20.0));
    assert_eq!(metric(&worker, "Checkpoint", "kafka_connect_mirror_group_target_offset").await, Some(10.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn group_with_an_open_transaction_gets_its_last_committed_offset() {
    let flow = Flow::on_shared_broker(1).await;
    let group = unique("group");
    flow.write(0..10).await;
    flow.commit(&group, 5).await;

    let backend = flow.source.backend();
    let writer = backend.transactional_writer(&ClientSettings::new(), &unique("app"), 5 * WAIT_TIMEOUT).await.unwrap();
    writer.begin().unwrap();
    writer.send_offsets(&group, &[(TopicPartition::new(&*flow.topic, 0), 10)]).await.unwrap();

    let worker = flow.start_worker(&[]).await;
    for connector in ["Source", "Checkpoint"] {
        flow.put(&worker, connector, &[("groups", &group)]).await;
    }
    flow.wait_for_translation(&worker, &group, 5..6).await;
    writer.abort(WAIT_TIMEOUT).await.unwrap();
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
    worker
        .eventually("the deleted topic is reported", async || worker.log().contains("cannot translate offsets"))
        .await;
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
