//! Tests for how many Kafka clients shared readers use. A shared reader may use the same consumer as others. These
//! tests count connections, so each needs a dedicated broker.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use connect_backend::{
    Backend, ClientSettings, Isolation, ProducerRecord, ReadBatch, RecordReader, StartOffset, TopicPartition, kafka,
};

use crate::support::broker::Broker;
use crate::support::node::until;
use crate::support::unique;

const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_IN_FLIGHT_BYTES: usize = 8 << 20;
/// The number of readers that share a client.
const READERS: usize = 50;
/// The maximum number of connections from one client to one broker: the bootstrap connection, the broker connection,
/// and briefly an old one.
const MAX_CONNECTIONS_PER_CLIENT: usize = 3;

/// Counts the established connections to the broker from any process on this machine.
fn connection_count(broker: &Broker) -> usize {
    let port = broker.bootstrap().rsplit_once(':').unwrap().1.parse::<u16>().unwrap();
    let (remote, established_state) = (format!(":{port:04X}"), "01");
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let fields = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    fields.filter(|fields| fields.len() > 3 && fields[2].ends_with(&remote) && fields[3] == established_state).count()
}

fn open(broker: &Broker) -> Arc<dyn Backend> {
    kafka::open(broker.bootstrap(), &ClientSettings::new()).unwrap()
}

async fn write(backend: &Arc<dyn Backend>, topic: &str, numbers: std::ops::Range<usize>) {
    write_to_each(backend, &[topic], numbers).await;
}

async fn write_to_each(backend: &Arc<dyn Backend>, topics: &[impl AsRef<str>], numbers: std::ops::Range<usize>) {
    let writer = backend.writer(&ClientSettings::new(), MAX_IN_FLIGHT_BYTES).unwrap();
    let record = |topic: &str, number: usize| ProducerRecord {
        partition: Some(0),
        ..ProducerRecord::keyed(topic.to_owned(), "k", Some(Bytes::from(format!("{number:0100}"))))
    };
    let records_for = |topic| numbers.clone().map(move |number| record(topic, number));
    let records: Vec<_> = topics.iter().map(AsRef::as_ref).flat_map(records_for).collect();
    let mut sent = 0;
    while sent < records.len() {
        sent += writer.send(&records[sent..]).unwrap();
        if sent < records.len() {
            tokio::time::timeout(TIMEOUT, writer.changed()).await.expect("the writer frees capacity");
        }
        writer.take_acks(&mut Vec::new());
    }
    writer.flush(TIMEOUT).await.unwrap();
}

fn reader(backend: &Arc<dyn Backend>, settings: &ClientSettings, topic: &str) -> Box<dyn RecordReader> {
    reader_from(StartOffset::Beginning, backend, settings, topic)
}

fn reader_from(
    start: StartOffset,
    backend: &Arc<dyn Backend>,
    settings: &ClientSettings,
    topic: &str,
) -> Box<dyn RecordReader> {
    let mut reader = backend.shared_reader(settings, Isolation::ReadCommitted).unwrap();
    reader.assign(&[(TopicPartition::new(topic, 0), start)]).unwrap();
    reader
}

/// Reads one batch and asserts that it continues at `next`.
async fn read_batch(reader: &mut Box<dyn RecordReader>, batch: &mut ReadBatch, next: &mut usize) {
    reader.read(batch, 10_000, Duration::from_secs(1)).await.unwrap();
    for record in &batch.records {
        let text = record.value.as_ref().map(|value| String::from_utf8_lossy(value).into_owned());
        assert_eq!((record.offset as usize, text), (*next, Some(format!("{next:0100}"))));
        *next += 1;
    }
}

async fn read_to(reader: &mut Box<dyn RecordReader>, from: usize, to: usize) {
    let (mut batch, mut next, deadline) = (ReadBatch::default(), from, Instant::now() + TIMEOUT);
    while next < to {
        assert!(Instant::now() < deadline, "received only {next} of {to} records");
        read_batch(reader, &mut batch, &mut next).await;
    }
}

/// All readers must also recover from a broker restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn fifty_readers_share_one_client() {
    let broker = Broker::start().await;
    let backend = open(&broker);
    let topics: Vec<String> = (0..READERS).map(|_| unique("shared")).collect();
    write_to_each(&backend, &topics, 0..2).await;
    let before = connection_count(&broker);
    let mut readers: Vec<_> = topics.iter().map(|topic| reader(&backend, &ClientSettings::new(), topic)).collect();
    for reader in &mut readers {
        read_to(reader, 0, 2).await;
    }
    let added = connection_count(&broker) - before;
    assert!((1..=MAX_CONNECTIONS_PER_CLIENT).contains(&added), "{added} connections for {READERS} readers");

    tokio::task::block_in_place(|| broker.stop());
    let mut batch = ReadBatch::default();
    readers[0].read(&mut batch, 10, Duration::from_millis(300)).await.unwrap();
    assert_eq!(batch.records, []);
    broker.restart().await;
    write_to_each(&backend, &topics, 2..4).await;
    for reader in &mut readers {
        read_to(reader, 2, 4).await;
    }
    let count_before_drop = connection_count(&broker);
    drop(readers);
    until("the client of dropped readers is freed", async || connection_count(&broker) < count_before_drop).await;
}

/// Models several sinks on one topic: the first reader uses one client, and all others share a second one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn readers_of_same_topic_share_fetches() {
    let broker = Broker::start().await;
    let backend = open(&broker);
    let topic = unique("same");
    write(&backend, &topic, 0..4).await;
    let before = connection_count(&broker);
    let new_reader = |_| reader_from(StartOffset::At(0), &backend, &ClientSettings::new(), &topic);
    let mut readers: Vec<_> = (0..READERS).map(new_reader).collect();
    for reader in &mut readers {
        read_to(reader, 0, 4).await;
    }
    let added = connection_count(&broker) - before;
    assert!(added <= 2 * MAX_CONNECTIONS_PER_CLIENT, "{added} connections for {READERS} readers");
    write(&backend, &topic, 4..6).await;
    for reader in &mut readers {
        read_to(reader, 4, 6).await;
    }
}

/// Returns the connection count once it has been stable for two seconds. A client can take up to a second to connect to
/// its group coordinator.
async fn stable_connection_count(broker: &Broker, idle_reader: &mut Box<dyn RecordReader>) -> usize {
    let (mut batch, mut stable_seconds, deadline) = (ReadBatch::default(), 0, Instant::now() + TIMEOUT);
    let mut count = connection_count(broker);
    while stable_seconds < 2 {
        assert!(Instant::now() < deadline, "the connection count did not stabilize");
        idle_reader.read(&mut batch, 1, Duration::from_secs(1)).await.unwrap();
        let new_count = connection_count(broker);
        stable_seconds = if new_count == count { stable_seconds + 1 } else { 0 };
        count = new_count;
    }
    count
}

/// A reader that catches up while others are idle gets a dedicated client, and releases it once it has caught up.
/// Neither switch may lose or duplicate records.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn lagging_reader_gets_dedicated_client_until_caught_up() {
    let broker = Broker::start().await;
    let backend = open(&broker);
    let (busy, idle) = (unique("busy"), unique("idle"));
    let count = 200_000;
    write(&backend, &busy, 0..count).await;
    write(&backend, &idle, 0..1).await;
    // A small prefetch queue makes the reader wait more often.
    let settings = ClientSettings::from([("queued.min.messages".to_owned(), "1000".to_owned())]);
    let mut other = reader(&backend, &settings, &idle);
    read_to(&mut other, 0, 1).await;
    let mut baseline = stable_connection_count(&broker, &mut other).await;
    let mut reader = reader(&backend, &settings, &busy);
    let (mut batch, mut next, deadline) = (ReadBatch::default(), 0, Instant::now() + TIMEOUT);
    while connection_count(&broker) <= baseline {
        assert!(Instant::now() < deadline, "the reader never got a dedicated client");
        if next == count {
            reader.seek(&[(TopicPartition::new(&*busy, 0), 0)]).await.unwrap();
            next = 0;
        }
        read_batch(&mut reader, &mut batch, &mut next).await;
        if next < 20_000 {
            // The shared client may have opened a connection late.
            baseline = baseline.max(connection_count(&broker));
        }
    }
    let with_dedicated_client = connection_count(&broker);
    let deadline = Instant::now() + TIMEOUT;
    while connection_count(&broker) >= with_dedicated_client {
        assert!(Instant::now() < deadline, "the reader never released its dedicated client");
        read_batch(&mut reader, &mut batch, &mut next).await;
    }
    read_to(&mut reader, next, count).await;
    write(&backend, &busy, count..count + 10).await;
    read_to(&mut reader, count, count + 10).await;
    write(&backend, &idle, 1..2).await;
    read_to(&mut other, 1, 2).await;
}

/// A threshold between the two possible start times of a reader on a new topic.
///
/// A start takes 760 to 1,020 ms if the client requests metadata for new topics once per second and has just done so.
/// It takes 250 to 530 ms if the client requests it immediately: with an idle reader on the same client, the metadata
/// request waits for one fetch, and the first record waits for the next.
const FAST_START_LIMIT: Duration = Duration::from_millis(700);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn metadata_for_new_topic_is_requested_immediately() {
    let broker = Broker::start().await;
    let backend = open(&broker);
    let idle = unique("idle");
    write(&backend, &idle, 0..1).await;
    let mut readers = vec![reader(&backend, &ClientSettings::new(), &idle)];
    read_to(&mut readers[0], 0, 1).await;
    let deadline = Instant::now() + TIMEOUT;
    // One fast start is enough, because the machine may be busy. Each attempt starts as soon as the previous one has a
    // record, which is just after a metadata request.
    let mut start_duration = Duration::MAX;
    while start_duration >= FAST_START_LIMIT {
        assert!(Instant::now() < deadline, "no start was fast enough; the last one took {start_duration:?}");
        let topic = unique("new");
        write(&backend, &topic, 0..1).await;
        let started_at = Instant::now();
        // Start at an explicit offset, as sinks do. Starting at the beginning would need an offset request first.
        let mut reader = reader_from(StartOffset::At(0), &backend, &ClientSettings::new(), &topic);
        read_to(&mut reader, 0, 1).await;
        start_duration = started_at.elapsed();
        readers.push(reader);
    }
}
