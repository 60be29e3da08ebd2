//! Tests for Kafka client behaviour that needs a real broker: purges of an idempotent producer, broker outages and
//! client failures. A purge discards the records that are still queued in the producer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use connect_backend::{
    Ack, Backend, BackendError, BlockAllocator, ClientSettings, Isolation, ProducerRecord, ReadBatch, RecordWriter,
    StartOffset, TopicPartition, kafka,
};

use crate::support::broker::{Broker, broker};
use crate::support::node::Setup;
use crate::support::unique;

const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_IN_FLIGHT_BYTES: usize = 8 << 20;

fn settings(pairs: &[(&str, &str)]) -> ClientSettings {
    pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

fn open(broker: &Broker) -> Arc<dyn Backend> {
    kafka::open(broker.bootstrap(), &ClientSettings::new()).unwrap()
}

fn numbered_records(topic: &str, numbers: impl IntoIterator<Item = usize>) -> Vec<ProducerRecord> {
    let record = |number: usize| ProducerRecord {
        partition: Some(0),
        ..ProducerRecord::keyed(topic, "k", Some(Bytes::from(number.to_string())))
    };
    numbers.into_iter().map(record).collect()
}

/// Collects acks until nothing is in flight. Returns the sorted sequence numbers of the purged records, and the number
/// of delivered records.
async fn drain_acks(writer: &Arc<dyn RecordWriter>) -> (Vec<u64>, u64) {
    let (mut acks, mut purged, mut delivered) = (Vec::new(), Vec::new(), 0);
    let deadline = Instant::now() + TIMEOUT;
    loop {
        writer.take_acks(&mut acks);
        for ack in acks.drain(..) {
            match ack {
                Ack::Delivered { count, .. } => delivered += count,
                Ack::Failed { sequence, error: BackendError::Purged, .. } => purged.push(sequence),
                Ack::Failed { sequence, error, .. } => panic!("record {sequence}: {error:?}"),
            }
        }
        if writer.in_flight() == 0 {
            writer.take_acks(&mut acks);
            if acks.is_empty() {
                purged.sort_unstable();
                return (purged, delivered);
            }
            continue;
        }
        assert!(Instant::now() < deadline, "{} records are still in flight", writer.in_flight());
        // The timeout is only an upper bound, because acks wake the writer.
        let _ = tokio::time::timeout(Duration::from_secs(1), writer.changed()).await;
    }
}

async fn send_all(writer: &Arc<dyn RecordWriter>, mut records: &[ProducerRecord]) {
    while !records.is_empty() {
        records = &records[send_some(writer, records).await..];
    }
}

/// Waits until the writer accepts some of the records, and returns how many.
async fn send_some(writer: &Arc<dyn RecordWriter>, records: &[ProducerRecord]) -> usize {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let accepted = writer.send(records).unwrap();
        if accepted > 0 {
            return accepted;
        }
        assert!(Instant::now() < deadline, "none of {} records was accepted", records.len());
        // No records are accepted during a purge. The timeout is only an upper bound, because the end of the purge
        // wakes the writer.
        let _ = tokio::time::timeout(Duration::from_secs(1), writer.changed()).await;
    }
}

async fn read_numbers(backend: &Arc<dyn Backend>, topic: &str, count: usize) -> Vec<usize> {
    let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
    reader.assign(&[(TopicPartition::new(topic, 0), StartOffset::Beginning)]).unwrap();
    let (mut batch, mut numbers, mut reached_end) = (ReadBatch::default(), Vec::new(), false);
    let deadline = Instant::now() + TIMEOUT;
    while !(reached_end && numbers.len() >= count) {
        assert!(Instant::now() < deadline, "only {} of {count} records", numbers.len());
        reader.read(&mut batch, 10_000, Duration::from_secs(1)).await.unwrap();
        let text = |value: &Option<Bytes>| String::from_utf8(value.as_ref().unwrap().to_vec()).unwrap();
        numbers.extend(batch.records.iter().map(|record| text(&record.value).parse::<usize>().unwrap()));
        reached_end |= !batch.ends.is_empty();
    }
    numbers
}

/// A task runner that purges and then resends the purged records in order must not lose, duplicate or reorder any. The
/// client drains its in-flight requests and continues with a new producer epoch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn purged_records_can_be_sent_again_in_order() {
    let backend = open(broker().await);
    // Full batches are sent immediately, so a purge finds some records in flight and the last ones still queued.
    let writer =
        backend.writer(&settings(&[("linger.ms", "200"), ("batch.size", "4000")]), MAX_IN_FLIGHT_BYTES).unwrap();
    let purge = |is_last: bool| (!is_last).then(|| writer.purge());
    send_with_purges(&backend, &writer, 1000, purge).await;
}

/// Another writer on the same client purges at arbitrary times, including in the middle of a batch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn purge_by_another_writer_preserves_order() {
    let backend = open(broker().await);
    let shared = settings(&[("linger.ms", "1")]);
    let [writer, other] = [(); 2].map(|()| backend.writer(&shared, MAX_IN_FLIGHT_BYTES).unwrap());
    let purging = tokio::spawn(async move {
        let mut interval = tokio::time::interval(Duration::from_millis(1));
        loop {
            interval.tick().await;
            other.purge();
        }
    });
    let stop_purging = |is_last: bool| is_last.then(|| purging.abort());
    send_with_purges(&backend, &writer, 2000, stop_purging).await;
}

/// Sends numbers in batches of `batch_size`, and resends purged records with the next batch. Calls `after_batch` after
/// each batch, with an argument that says whether all numbers have been sent at least once.
async fn send_with_purges(
    backend: &Arc<dyn Backend>,
    writer: &Arc<dyn RecordWriter>,
    batch_size: usize,
    after_batch: impl Fn(bool) -> Option<()>,
) {
    let topic = unique("purge");
    let (mut purges, mut next, count) = (0, 0, 20 * batch_size);
    // Maps each sequence number to the value that was sent with it.
    let mut numbers: Vec<usize> = Vec::new();
    let mut to_resend: Vec<usize> = Vec::new();
    while next < count || !to_resend.is_empty() {
        let new_numbers = next..(next + batch_size).min(count);
        next = new_numbers.end;
        let batch: Vec<usize> = to_resend.drain(..).chain(new_numbers).collect();
        let accepted = send_some(writer, &numbered_records(&topic, batch.iter().copied())).await;
        numbers.extend(&batch[..accepted]);
        after_batch(next == count);
        let (purged, _) = drain_acks(writer).await;
        purges += usize::from(!purged.is_empty());
        to_resend = purged.iter().map(|sequence| numbers[*sequence as usize]).collect();
        to_resend.extend(&batch[accepted..]);
    }
    assert!(purges > 5, "only {purges} purges affected any record");
    let read = read_numbers(backend, &topic, count).await;
    // Collapse consecutive numbers into ranges.
    let runs: Vec<(usize, usize)> = read.chunk_by(|a, b| a + 1 == *b).map(|run| (run[0], run[run.len() - 1])).collect();
    assert_eq!(runs, [(0, count - 1)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn purge_affects_only_writers_of_same_client() {
    let backend = open(broker().await);
    let topic = unique("purge-shared");
    let long_linger = settings(&[("linger.ms", "60000")]);
    let [one, two] = [(); 2].map(|()| backend.writer(&long_linger, MAX_IN_FLIGHT_BYTES).unwrap());
    let on_other_client = backend.writer(&settings(&[("linger.ms", "1000")]), MAX_IN_FLIGHT_BYTES).unwrap();
    send_all(&on_other_client, &numbered_records(&topic, 0..10)).await;
    send_all(&one, &numbered_records(&topic, 0..10)).await;
    send_all(&two, &numbered_records(&topic, 0..10)).await;
    // Revoking a writer purges its client. `two` has the same settings, so it shares that client.
    one.revoke();
    assert_eq!(drain_acks(&one).await, ((0..10).collect(), 0));
    assert_eq!(drain_acks(&two).await, ((0..10).collect(), 0));
    assert_eq!(drain_acks(&on_other_client).await, (vec![], 10));
    assert!(matches!(one.send(&numbered_records(&topic, 0..1)), Err(BackendError::Revoked)));
    // `two` still works, and a flush does not wait for `linger.ms`.
    send_all(&two, &numbered_records(&topic, 0..10)).await;
    two.flush(Duration::from_secs(20)).await.unwrap();
    assert_eq!(drain_acks(&two).await, (vec![], 10));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_writer_id_is_not_reused_before_last_delivery_report() {
    let backend = open(broker().await);
    let topic = unique("dropped");
    let long_linger = settings(&[("linger.ms", "300")]);
    let kept = backend.writer(&long_linger, MAX_IN_FLIGHT_BYTES).unwrap();
    let dropped = backend.writer(&long_linger, MAX_IN_FLIGHT_BYTES).unwrap();
    send_all(&dropped, &numbered_records(&topic, 0..100)).await;
    drop(dropped);
    let created_after_drop = backend.writer(&long_linger, MAX_IN_FLIGHT_BYTES).unwrap();
    send_all(&created_after_drop, &numbered_records(&topic, 100..101)).await;
    assert_eq!(drain_acks(&created_after_drop).await, (vec![], 1));
    assert_eq!(drain_acks(&kept).await, (vec![], 0));
    assert_eq!(read_numbers(&backend, &topic, 101).await, (0..101).collect::<Vec<_>>());
}

/// One writer fills the client's queue and blocks a second writer that has nothing in flight. The second writer must
/// still be woken when capacity frees up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_writer_is_woken_when_client_queue_drains() {
    let backend = open(broker().await);
    let topic = unique("starved");
    let small_queue = settings(&[("queue.buffering.max.messages", "10"), ("linger.ms", "500")]);
    let [greedy, starved] = [(); 2].map(|()| backend.writer(&small_queue, MAX_IN_FLIGHT_BYTES).unwrap());
    assert_eq!(greedy.send(&numbered_records(&topic, 0..20)).unwrap(), 10);
    assert_eq!(starved.send(&numbered_records(&topic, 0..20)).unwrap(), 0);
    assert_eq!((greedy.in_flight(), starved.in_flight()), (10, 0));

    // Any event of the client wakes the writer, even if the queue is still full.
    let send_when_woken = async {
        starved.changed().await;
        while starved.send(&numbered_records(&topic, 0..5)).unwrap() == 0 {
            starved.changed().await;
        }
    };
    tokio::time::timeout(TIMEOUT, send_when_woken).await.expect("the client frees capacity");

    drain_acks(&greedy).await;
    drain_acks(&starved).await;
}

/// Tasks wait for the broker indefinitely, but requests time out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn broker_outage_delays_records_and_fails_requests() {
    let broker = Broker::start().await;
    let backend = open(&broker);
    let topic = unique("lost");
    let partition = TopicPartition::new(topic.as_str(), 0);
    let writer = backend.writer(&ClientSettings::new(), MAX_IN_FLIGHT_BYTES).unwrap();
    send_all(&writer, &numbered_records(&topic, 0..100)).await;
    assert_eq!(drain_acks(&writer).await, (vec![], 100));
    let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
    reader.assign(&[(partition.clone(), StartOffset::Beginning)]).unwrap();
    let (mut batch, mut read) = (ReadBatch::default(), 0);
    while read < 100 {
        reader.read(&mut batch, 1000, TIMEOUT).await.unwrap();
        read += batch.records.len();
    }

    tokio::task::block_in_place(|| broker.stop());
    send_all(&writer, &numbered_records(&topic, 100..200)).await;
    let started_at = Instant::now();
    let result = reader.end_offsets(std::slice::from_ref(&partition), Duration::from_millis(700)).await;
    assert!(matches!(result, Err(BackendError::Retriable(_))), "{result:?}");
    // The request must fail long before the client's default request timeout.
    assert!(started_at.elapsed() < Duration::from_secs(20), "{:?}", started_at.elapsed());
    assert!(matches!(writer.flush(Duration::from_millis(300)).await, Err(BackendError::Retriable(_))));
    reader.read(&mut batch, 1000, Duration::from_millis(300)).await.unwrap();
    assert_eq!((batch.records.len(), writer.in_flight()), (0, 100));

    broker.restart().await;
    assert_eq!(drain_acks(&writer).await, (vec![], 100));
    let deadline = Instant::now() + TIMEOUT;
    while read < 200 {
        assert!(Instant::now() < deadline, "only {read} records");
        reader.read(&mut batch, 1000, Duration::from_secs(1)).await.unwrap();
        read += batch.records.len();
    }
    assert_eq!(read_numbers(&backend, &topic, 200).await, (0..200).collect::<Vec<_>>());
}

#[tokio::test]
async fn config_error_names_setting_and_hides_secret() {
    let backend = kafka::open("127.0.0.1:1", &ClientSettings::new()).unwrap();
    let error =
        |pairs: &[(&str, &str)]| backend.writer(&settings(pairs), MAX_IN_FLIGHT_BYTES).err().unwrap().to_string();
    assert!(error(&[("no.such.setting", "1")]).contains("no.such.setting"));
    let message = error(&[("ssl.key.pem", "tell-nobody"), ("security.protocol", "ssl")]);
    assert!(!message.contains("tell-nobody"), "{message}");
}

/// A block allocator that uses ordinary heap memory.
struct HeapBlocks;

impl BlockAllocator for HeapBlocks {
    fn block(&self, size: usize, fill: &mut dyn FnMut(&mut [u8])) -> Bytes {
        let mut block = vec![0xaa; size];
        fill(&mut block);
        block.into()
    }
}

/// Generates records with all combinations of keys, values and headers. The data is all zeros, so that a reader that
/// looks at the wrong byte would mistake it for a header count of zero.
fn mixed_records(topic: &str) -> Vec<ProducerRecord> {
    let mut random = fastrand::Rng::with_seed(23);
    let data = |random: &mut fastrand::Rng| match random.u8(..8) {
        0 => None,
        1 => Some(Bytes::new()),
        _ => Some(Bytes::from(vec![0; random.usize(1..300)])),
    };
    let record = |number| {
        let header_count = random.choice([0, 0, 0, 1, 2, 64, 128]).unwrap();
        let header =
            |_| (random.choice(["", "name"]).unwrap().into(), data(&mut random).map(|it| it.slice(..it.len() / 100)));
        let headers = (0..header_count).map(header).collect();
        let (key, value) = (data(&mut random), data(&mut random));
        ProducerRecord { topic: topic.into(), partition: Some(0), key, value, headers, timestamp: Some(number) }
    };
    (1..=1000).map(record).collect()
}

/// Encodes a record in the format that `crates/backend/src/packed.rs` describes.
fn pack(offset: i64, record: &ProducerRecord, block: &mut Vec<u8>) {
    fn bytes(block: &mut Vec<u8>, bytes: Option<&[u8]>) {
        block.extend(bytes.map_or(-1, |bytes| bytes.len() as i32).to_le_bytes());
        block.extend(bytes.unwrap_or_default());
    }
    block.extend([offset, record.timestamp.unwrap()].map(i64::to_le_bytes).as_flattened());
    let timestamp_type_create_time = 1;
    block.push(timestamp_type_create_time);
    bytes(block, record.key.as_deref());
    bytes(block, record.value.as_deref());
    block.extend((record.headers.len() as i32).to_le_bytes());
    for (name, value) in &record.headers {
        bytes(block, Some(name.as_bytes()));
        bytes(block, value.as_deref());
    }
}

/// Readers check the byte after a value to detect whether the record has headers. This works only as long as librdkafka
/// leaves values in place in the fetched or decompressed batch.
///
/// The test also reads with packing, which copies the records into one block of memory for a JVM.
#[tokio::test]
async fn headers_and_packed_records_survive_every_compression_codec() {
    let (backend, topic) = (open(broker().await), unique("headers"));
    Setup::on(broker().await.bootstrap()).create_topic(&topic, 1).await;
    let mut written = Vec::new();
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let writer = backend.writer(&settings(&[("compression.type", codec)]), MAX_IN_FLIGHT_BYTES).unwrap();
        send_all(&writer, &mixed_records(&topic)).await;
        assert_eq!(drain_acks(&writer).await, (Vec::new(), 1000));
        written.extend(mixed_records(&topic));
    }
    let read_all = async |blocks: Option<Arc<dyn BlockAllocator>>| {
        let mut reader = backend.shared_reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
        blocks.into_iter().for_each(|blocks| reader.enable_packing(blocks));
        reader.assign(&[(TopicPartition::new(&*topic, 0), StartOffset::Beginning)]).unwrap();
        let (mut batch, mut all) = (ReadBatch::default(), ReadBatch::default());
        while all.count() < written.len() {
            // The reader takes a batch of this size from the client in several chunks.
            reader.read(&mut batch, 1200, TIMEOUT).await.unwrap();
            assert!(batch.count() <= 1200);
            assert!(!batch.is_empty(), "only {} records", all.count());
            // A batch that the sink does not accept is re-read from these partitions.
            assert_eq!(batch.partitions, [TopicPartition::new(&*topic, 0)]);
            all.records.append(&mut batch.records);
            all.packed.append(&mut batch.packed);
        }
        all
    };
    for (read, written) in read_all(None).await.records.iter().zip(&written) {
        assert_eq!((&read.key, &read.value, &read.headers), (&written.key, &written.value, &written.headers));
    }
    let (packed, mut next) = (read_all(Some(Arc::new(HeapBlocks))).await.packed, 0);
    for run in packed {
        let (records, mut block) = (&written[next..next + run.count], Vec::new());
        (next as i64..).zip(records).for_each(|(offset, record)| pack(offset, record, &mut block));
        assert!(run.block == block, "the block starting at offset {next} differs");
        let size = records.iter().flat_map(|it| [&it.key, &it.value]).flatten().map(Bytes::len).sum::<usize>();
        assert_eq!((run.offsets, run.size), (next as i64..=(next + run.count - 1) as i64, size));
        next += run.count;
    }
    assert_eq!(next, written.len());
}
