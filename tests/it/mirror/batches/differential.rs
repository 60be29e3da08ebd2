//! Copies generated logs both as batches and as records, and compares everything that a user can see of the copies.

use std::collections::{BTreeSet, HashSet};
use std::time::UNIX_EPOCH;

use bytes::{Buf, Bytes};
use connect_backend::{ClientSettings, ConsumerRecord, NewTopic, ProducerRecord, TopicPartition};
use connect_mirror::translation::{Translation, Translator};
use fastrand::Rng;
use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::client::DefaultClientContext;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use super::{AS_BATCHES, Flow, SETTING, wait_for_path};
use crate::kills::oracle::TopicTail;
use crate::support::broker::{Broker, BrokerOptions};
use crate::support::node::{Setup, until};
use crate::support::process::{WAIT_TIMEOUT, Worker};
use crate::support::unique;
use crate::truncation::SEGMENT;

const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
/// The settings of each source topic, after the suffix of its name.
const TOPICS: [(&str, &[(&str, &str)]); 3] = [
    ("plain", &[]),
    ("stamped", &[("message.timestamp.type", "LogAppendTime")]),
    ("compacted", &[("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")]),
];
/// The limit of the remote topics, which many source batches exceed.
const REMOTE_LIMIT: (&str, &str) = ("max.message.bytes", "4000");
const BATCHES_PER_TOPIC: usize = 15;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a broker"]
async fn both_paths_give_the_same_copies_offsets_and_translations() {
    let properties = vec!["log.cleaner.backoff.ms=100".to_owned()];
    let broker = Broker::start_with(BrokerOptions { properties, ..Default::default() }).await;
    let base = Flow::new(broker.bootstrap(), broker.bootstrap(), 1).await;
    let worker = base.start_worker(&[]).await;

    for seed in connect_test_size::seeds(0..4, 1) {
        println!("seed {seed}");
        let prefix = unique("log");
        let mut random = Rng::with_seed(seed);
        for (suffix, settings) in TOPICS {
            let topic = format!("{prefix}-{suffix}");
            create(&base.source, &topic, settings).await;
            fill(&base.source, &topic, &mut random).await;
        }
        wait_for_compaction(&base.source, &format!("{prefix}-compacted")).await;
        delete_first_record(&base.source, &format!("{prefix}-plain")).await;

        for isolation in ["read_committed", "read_uncommitted"] {
            let (batches, records) = tokio::join!(
                copy(&base, &worker, &prefix, isolation, "true"),
                copy(&base, &worker, &prefix, isolation, "false")
            );

            assert!(batches.1 == records.1, "the copies differ with {isolation}");
            assert_eq!(codecs(&broker, &batches.0), BTreeSet::from_iter(0..5), "a batch keeps its codec");
            assert_eq!(codecs(&broker, &records.0), BTreeSet::from([0]));
        }
    }
}

async fn create(setup: &Setup, topic: &str, settings: &[(&str, &str)]) {
    let config = settings.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    let new_topic = NewTopic { name: topic.into(), partitions: 1, replication_factor: 1, config };

    setup.backend().admin().create_topic(&new_topic).await.unwrap();
    setup.count(topic).await;
}

/// Writes batches with each codec in turn, and transactions that overlap each other and those batches.
async fn fill(setup: &Setup, topic: &str, random: &mut Rng) {
    let backend = setup.backend();
    let settings = |codec: &str| {
        ClientSettings::from([("compression.type".into(), codec.into()), ("linger.ms".into(), "20".into())])
    };
    let writers = CODECS.map(|codec| backend.writer(&settings(codec), usize::MAX).unwrap());
    let mut transactions = Vec::new();
    for codec in ["none", "lz4"] {
        transactions.push((
            backend.transactional_writer(&settings(codec), &unique("load"), WAIT_TIMEOUT).await.unwrap(),
            false,
        ));
    }

    for number in 0..BATCHES_PER_TOPIC {
        let writer = &writers[number % CODECS.len()];
        writer.send(&generate(topic, random)).unwrap();
        writer.flush(WAIT_TIMEOUT).await.unwrap();

        let (writer, is_open) = &mut transactions[random.usize(..2)];
        if !std::mem::replace(is_open, true) {
            writer.begin().unwrap();
        }
        writer.send(&generate(topic, random)).await.unwrap();

        match random.u8(..3) {
            0 => writer.commit(WAIT_TIMEOUT).await.unwrap(),
            1 => writer.abort(WAIT_TIMEOUT).await.unwrap(),
            _ => continue,
        }
        *is_open = false;
    }

    for (writer, _) in transactions {
        writer.abort(WAIT_TIMEOUT).await.unwrap();
    }
}

fn generate(topic: &str, random: &mut Rng) -> Vec<ProducerRecord> {
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let count = random.choice([2, 3, 10, 60]).unwrap();
    let text = |random: &mut Rng| {
        let length = random.usize(..300);
        (random.u8(..8) > 0).then(|| Bytes::from_iter((0..length).map(|_| random.u8(b'a'..b'e'))))
    };

    let record = |_| ProducerRecord {
        topic: topic.into(),
        partition: Some(0),
        key: Some(format!("{:040}", random.u8(..200)).into()),
        value: text(random),
        headers: (0..random.u8(..3)).map(|_| ("name".into(), text(random))).collect(),
        timestamp: Some(now_ms - random.i64(0..5)),
    };
    (0..count).map(record).collect()
}

async fn read(setup: &Setup, topic: &str) -> Vec<ConsumerRecord> {
    let mut records = Vec::new();
    TopicTail::new(&setup.backend(), topic, 1).read(|record| records.push(record.clone())).await;

    records
}

/// Ends the topic with a segment that makes all others cleanable, and waits until that has happened.
async fn wait_for_compaction(setup: &Setup, topic: &str) {
    let later_ms = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 + 1000;
    setup
        .write(&[ProducerRecord { timestamp: Some(later_ms), ..ProducerRecord::keyed(topic, "last", Some("".into())) }])
        .await;

    let has_unique_keys = async || {
        let mut keys = HashSet::new();
        read(setup, topic).await.into_iter().all(|record| keys.insert(record.key))
    };
    until("the topic is compacted", has_unique_keys).await;

    // The cleaner would otherwise remove aborted records while they are being copied.
    setup.backend().admin().set_topic_setting(topic, "cleanup.policy", "delete").await.unwrap();
}

/// Makes the log start inside its first batch.
async fn delete_first_record(setup: &Setup, topic: &str) {
    let admin: AdminClient<DefaultClientContext> =
        ClientConfig::new().set("bootstrap.servers", &setup.bootstrap).create().unwrap();
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(topic, 0, Offset::Offset(1)).unwrap();

    admin.delete_records(&offsets, &AdminOptions::new()).await.unwrap();
}

/// Copies the topics with a new connector. Returns the remote name of the plain topic, and the copies of all.
async fn copy(
    base: &Flow,
    worker: &Worker,
    prefix: &str,
    isolation: &str,
    as_batches: &str,
) -> (String, Vec<Vec<ConsumerRecord>>) {
    let [source_alias, target_alias, connector] = ["a", "b", "mirror"].map(unique);
    let flow = Flow { source_alias, target_alias, topic: format!("{prefix}-.*"), ..base.clone() };
    let topics = TOPICS.map(|(suffix, _)| format!("{prefix}-{suffix}"));
    let remote = |topic: &str| format!("{}.{topic}", flow.source_alias);
    for topic in &topics {
        create(&flow.target, &remote(topic), &[REMOTE_LIMIT]).await;
    }

    let settings = [
        (SETTING, as_batches),
        ("source.consumer.isolation.level", isolation),
        ("sync.topic.configs.enabled", "false"),
    ];
    let config = [flow.config("MirrorSourceConnector"), settings.to_vec()].concat();
    worker.put_config(&connector, &config).await;
    wait_for_path(worker, &connector, if as_batches == "true" { AS_BATCHES } else { "record by record" }).await;

    let mut copies = Vec::new();
    for topic in &topics {
        let last = flow.source.count(topic).await - 1;
        let is_stored = async || {
            let reply = worker.get(&format!("/connectors/{connector}/offsets")).await;
            let mut offsets = reply.body.json()["offsets"].as_array().into_iter().flatten();
            offsets.any(|it| it["partition"]["topic"] == **topic && it["offset"]["offset"] == last)
        };
        worker.eventually(&format!("{connector} has stored the end of {topic}"), is_stored).await;
        copies.push(read(&flow.target, &remote(topic)).await);

        if isolation == "read_committed" {
            assert_exact(&config, topic, &read(&flow.source, topic).await, &copies[copies.len() - 1]).await;
        }
    }

    worker.call_ok("DELETE", &format!("/connectors/{connector}")).await;
    (remote(&topics[0]), copies)
}

/// Checks that each source record has one equal copy, and that its offset is translated to that copy.
async fn assert_exact(config: &[(&str, &str)], topic: &str, originals: &[ConsumerRecord], copies: &[ConsumerRecord]) {
    let content = |it: &ConsumerRecord| (it.key.clone(), it.value.clone(), it.headers.clone(), it.timestamp);
    let index_of_original = |copy| originals.iter().position(|original| content(original) == content(copy));
    assert!(
        originals.iter().map(content).eq(copies.iter().map(content)),
        "{topic} has {} records, and its copy with {config:?} has these: {:?}",
        originals.len(),
        Vec::from_iter(copies.iter().map(index_of_original))
    );

    let config = config.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    let offsets: Vec<_> = originals.iter().map(|record| (TopicPartition::new(topic, 0), record.offset)).collect();
    let translations = Translator::new(&config).unwrap().translate(&offsets, WAIT_TIMEOUT).await.unwrap();

    for (translation, copy) in translations.into_iter().zip(copies) {
        assert_eq!(translation, Translation::Exact { offset: copy.offset }, "{topic}");
    }
}

/// Returns the numbers of the codecs in a topic's log.
fn codecs(broker: &Broker, topic: &str) -> BTreeSet<u8> {
    let segment = std::fs::read(broker.log_directory(topic).join(SEGMENT)).unwrap();
    let mut rest = &segment[..];

    let mut codecs = BTreeSet::new();
    while !rest.is_empty() {
        codecs.insert(rest[22] & 7);
        rest = &rest[12 + (&rest[8..]).get_u32() as usize..];
    }

    codecs
}
