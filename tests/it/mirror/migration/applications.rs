//! Runs the producers and consumers that are moved. A record's value is a number, which increases within a partition.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use connect_backend::{ClientSettings, ProducerRecord, TopicPartition};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};

use crate::kills::oracle::TopicTail;
use crate::mirror::number;
use crate::support::node::Setup;
use crate::support::process::WAIT_TIMEOUT;

pub const PARTITIONS: i32 = 2;
const KEYS: usize = 50;
const RECORDS_PER_ROUND: usize = 20;
const ROUND_INTERVAL: Duration = Duration::from_millis(100);

/// The number of the last record that a group has read in each partition.
pub type Consumed = BTreeMap<TopicPartition, Option<usize>>;

pub fn numbered(topic: &str, numbers: Range<usize>) -> Vec<ProducerRecord> {
    let record = |number: usize| ProducerRecord {
        partition: Some(number as i32 % PARTITIONS),
        ..ProducerRecord::keyed(topic, (number % KEYS).to_string(), Some(number.to_string().into()))
    };

    numbers.map(record).collect()
}

/// Returns the offsets and the numbers of the committed records in each partition.
pub async fn read(cluster: &Setup, topic: &str) -> BTreeMap<TopicPartition, Vec<(i64, usize)>> {
    let mut partitions = vec![Vec::new(); PARTITIONS as usize];

    let mut tail = TopicTail::new(&cluster.backend(), topic, PARTITIONS);
    tail.read(|record| {
        let number = number(record.value.as_ref().unwrap());
        partitions[number % PARTITIONS as usize].push((record.offset, number));
    })
    .await;

    (0..).map(|partition| TopicPartition::new(topic, partition)).zip(partitions).collect()
}

/// Writes to `orders` and `customers`, and in transactions to `payments`. Every third transaction is aborted.
pub struct Producers {
    is_stopping: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<()>,
}

impl Producers {
    pub fn start(cluster: &Setup) -> Producers {
        let is_stopping = Arc::new(AtomicBool::new(false));

        Producers { task: tokio::spawn(produce(cluster.clone(), is_stopping.clone())), is_stopping }
    }

    pub async fn stop(self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.task.await.unwrap();
    }
}

async fn produce(cluster: Setup, is_stopping: Arc<AtomicBool>) {
    let backend = cluster.backend();
    let settings = ClientSettings::new();
    let writer = backend.writer(&settings, 1 << 20).unwrap();
    let transactional = backend.transactional_writer(&settings, "payments", WAIT_TIMEOUT).await.unwrap();

    let mut pace = tokio::time::interval(ROUND_INTERVAL);
    for round in (0..).take_while(|_| !is_stopping.load(Ordering::Relaxed)) {
        pace.tick().await;
        let numbers = round * RECORDS_PER_ROUND..(round + 1) * RECORDS_PER_ROUND;

        let records = [numbered("orders", numbers.clone()), numbered("customers", numbers.clone())].concat();
        assert_eq!(writer.send(&records).unwrap(), records.len());
        writer.flush(WAIT_TIMEOUT).await.unwrap();
        writer.take_acks(&mut Vec::new());

        transactional.begin().unwrap();
        transactional.send(&numbered("payments", numbers)).await.unwrap();
        match round % 3 {
            1 => transactional.abort(WAIT_TIMEOUT).await.unwrap(),
            _ => transactional.commit(WAIT_TIMEOUT).await.unwrap(),
        }
    }
}

/// A group with one member, which commits what it has read.
pub struct LiveGroup {
    is_stopping: Arc<AtomicBool>,
    thread: thread::JoinHandle<Consumed>,
}

impl LiveGroup {
    /// `protocol` is `classic` or `consumer`.
    pub fn start(cluster: &Setup, group: &str, protocol: &str, topics: &[&str]) -> LiveGroup {
        let consumer: BaseConsumer = ClientConfig::new()
            .set("bootstrap.servers", &cluster.bootstrap)
            .set("group.id", group)
            .set("group.protocol", protocol)
            .set("auto.offset.reset", "earliest")
            .set("auto.commit.interval.ms", "200")
            // Closing the consumer discards fetched records, which must not count as read.
            .set("enable.auto.offset.store", "false")
            .create()
            .unwrap();
        consumer.subscribe(topics).unwrap();

        let is_stopping = Arc::new(AtomicBool::new(false));
        let stop = is_stopping.clone();
        LiveGroup { is_stopping, thread: thread::spawn(move || consume(&consumer, &stop)) }
    }

    /// Commits and leaves the group.
    pub fn stop(self) -> Consumed {
        self.is_stopping.store(true, Ordering::Relaxed);

        tokio::task::block_in_place(|| self.thread.join().unwrap())
    }
}

fn consume(consumer: &BaseConsumer, is_stopping: &AtomicBool) -> Consumed {
    let mut last = BTreeMap::new();
    while !is_stopping.load(Ordering::Relaxed) {
        if let Some(Ok(message)) = consumer.poll(ROUND_INTERVAL) {
            let id = TopicPartition::new(message.topic(), message.partition());
            last.insert(id, (message.offset(), number(message.payload().unwrap())));

            // This fails only during a rebalance, and the last commit makes up for it.
            _ = consumer.store_offset_from_message(&message);
        }
    }

    let mut offsets = TopicPartitionList::new();
    for (id, (offset, _)) in &last {
        offsets.add_partition_offset(&id.topic, id.partition, Offset::Offset(offset + 1)).unwrap();
    }
    consumer.commit(&offsets, CommitMode::Sync).unwrap();

    last.into_iter().map(|(id, (_, number))| (id, Some(number))).collect()
}
