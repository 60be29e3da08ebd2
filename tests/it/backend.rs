//! Tests that every implementation of `Backend` (Kafka, the embedded on-disk store and the in-memory store) meets the
//! same contract.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use connect_backend::partitioner::partition_for_key;
use connect_backend::{
    Ack, Backend, BackendError, ClientSettings, Isolation, NewTopic, OffsetAndMetadata, ProducerRecord, ReadBatch,
    RecordReader, RecordWriter, StartOffset, TopicPartition, pipelined_writer,
};

use crate::support::process::{WAIT_TIMEOUT, holds_within};
use crate::support::unique;

/// The in-flight byte limit for writers in tests where the limit does not matter.
const MAX_IN_FLIGHT_BYTES: usize = 8 << 20;

type BackendUnderTest = Arc<dyn Backend>;

macro_rules! contract {
    ($($case:ident),* $(,)?) => {
        mod memory {
            $(
                #[tokio::test(start_paused = true)]
                async fn $case() {
                    super::$case(connect_backend::memory::open(stringify!($case))).await;
                }
            )*
        }

        mod embedded {
            $(
                #[tokio::test]
                async fn $case() {
                    let directory = tempfile::tempdir().unwrap();
                    super::$case(connect_backend::embedded::open(directory.path()).unwrap()).await;
                }
            )*
        }

        mod kafka {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $case() {
                    let bootstrap = crate::support::broker().await.bootstrap();
                    let settings = connect_backend::ClientSettings::new();
                    let backend = connect_backend::kafka::open(bootstrap, &settings).unwrap();
                    super::$case(backend).await;
                }
            )*
        }
    };
}

/// Passes the reader test cases, plus the given extra cases, to the macro `$run`.
macro_rules! with_reader_cases {
    ($run:ident: $($more:ident),* $(,)?) => {
        $run!(
            keeps_order_and_reports_offsets,
            keeps_headers_timestamps_and_nulls,
            starts_at_requested_offset,
            reports_partition_end_every_time,
            empty_read_returns_after_timeout,
            cancelled_read_loses_no_records,
            pauses_and_resumes,
            pause_at_partition_end_skips_no_records,
            seeks_while_running_or_paused,
            adds_and_removes_partitions,
            reads_in_bounded_batches,
            reports_offset_out_of_range,
            out_of_range_offset_does_not_block_other_partitions,
            deleted_topic_does_not_block_other_topics,
            isolates_open_and_aborted_transactions,
            $($more,)*
        );
    };
}

mod admin;
mod shared;
mod turns;

use admin::*;

with_reader_cases!(contract:
    partitions_keys_like_java,
    rejects_oversized_record,
    applies_backpressure_at_in_flight_limit,
    record_above_in_flight_limit_is_sent_alone,
    writers_sharing_client_see_only_their_own_acks,
    revoked_writer_rejects_sends,
    flushes_empty_writer_immediately,
    fences_an_older_writer,
    transactional_send_requires_begin,
    commits_offsets_in_a_transaction,
    abort_discards_open_transaction,
    transactions_include_asynchronously_sent_records,
    commits_offsets_without_group_membership,
    deletes_offsets,
    removes_offsets_of_deleted_topic,
    creates_describes_and_deletes_topics,
    describes_groups,
    compacted_topic_rejects_record_without_key,
);

// ---- helpers ----

fn topic_partition(topic: &str, partition: i32) -> TopicPartition {
    TopicPartition::new(topic, partition)
}

fn record(topic: &str, key: &str, value: &str) -> ProducerRecord {
    ProducerRecord::keyed(topic, key.to_owned(), Some(Bytes::from(value.to_owned())))
}

/// Returns records for partition 0 whose values count up from 0.
fn numbered_records(topic: &str, count: usize) -> Vec<ProducerRecord> {
    (0..count).map(|i| ProducerRecord { partition: Some(0), ..record(topic, "k", &i.to_string()) }).collect()
}

async fn new_topic(backend: &BackendUnderTest, partitions: i32) -> String {
    new_topic_with(backend, partitions, &[]).await
}

async fn new_topic_with(backend: &BackendUnderTest, partitions: i32, config: &[(&str, &str)]) -> String {
    let name = unique("contract");
    let config = config.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    let topic = NewTopic { name: name.clone(), partitions, replication_factor: 1, config };
    backend.admin().create_topic(&topic).await.unwrap();
    name
}

fn writer(backend: &BackendUnderTest) -> Arc<dyn RecordWriter> {
    backend.writer(&ClientSettings::new(), MAX_IN_FLIGHT_BYTES).unwrap()
}

/// Sends all records, waiting on backpressure, and returns the partition and offset of each in send order.
async fn write(writer: &Arc<dyn RecordWriter>, records: &[ProducerRecord]) -> Vec<(i32, i64)> {
    let mut rest = records;
    let mut acks = Vec::new();
    while !rest.is_empty() {
        let accepted = writer.send(rest).unwrap();
        rest = &rest[accepted..];
        if accepted == 0 {
            tokio::time::timeout(WAIT_TIMEOUT, writer.changed()).await.expect("the writer frees capacity");
        }
        writer.take_acks(&mut acks);
    }
    writer.flush(WAIT_TIMEOUT).await.unwrap();
    writer.take_acks(&mut acks);
    let mut positions = BTreeMap::new();
    for ack in acks {
        match ack {
            Ack::Delivered { first, count, partition, offset } => {
                for i in 0..count {
                    assert_eq!(positions.insert(first + i, (partition, offset + i as i64)), None, "acknowledged twice");
                }
            }
            Ack::Failed { sequence, error, .. } => panic!("record {sequence}: {error}"),
        }
    }
    assert_eq!(positions.len(), records.len());
    positions.into_values().collect()
}

async fn write_one(backend: &BackendUnderTest, record: ProducerRecord) -> (i32, i64) {
    write(&writer(backend), &[record]).await[0]
}

fn reader(
    backend: &BackendUnderTest,
    isolation: Isolation,
    from: &[(TopicPartition, StartOffset)],
) -> Box<dyn RecordReader> {
    let mut reader = backend.reader(&ClientSettings::new(), isolation).unwrap();
    reader.assign(from).unwrap();
    reader
}

fn reader_from_start(backend: &BackendUnderTest, topic: &str) -> Box<dyn RecordReader> {
    reader(backend, Isolation::ReadUncommitted, &[(topic_partition(topic, 0), StartOffset::Beginning)])
}

fn text(bytes: &Option<Bytes>) -> String {
    bytes.as_ref().map_or("-".into(), |bytes| String::from_utf8_lossy(bytes).into_owned())
}

/// Reads `count` records and returns the offset and value of each.
async fn read_records(reader: &mut Box<dyn RecordReader>, count: usize) -> Vec<(i64, String)> {
    let mut batch = ReadBatch::default();
    let mut all = Vec::new();
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    while all.len() < count {
        assert!(tokio::time::Instant::now() < deadline, "received only {} of {count} records: {all:?}", all.len());
        reader.read(&mut batch, count - all.len(), WAIT_TIMEOUT).await.unwrap();
        all.extend(batch.records.iter().map(|record| (record.offset, text(&record.value))));
    }
    all
}

/// Reads until `partitions` partitions have reported their end. Returns the values and the end position of each
/// partition.
async fn read_to_end(
    reader: &mut Box<dyn RecordReader>,
    partitions: usize,
) -> (Vec<String>, BTreeMap<TopicPartition, i64>) {
    let (mut batch, mut values, mut ends) = (ReadBatch::default(), Vec::new(), BTreeMap::new());
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    while ends.len() < partitions {
        assert!(tokio::time::Instant::now() < deadline, "did not reach the end of the partitions; received {values:?}");
        reader.read(&mut batch, 1000, WAIT_TIMEOUT).await.unwrap();
        values.extend(batch.records.iter().map(|record| text(&record.value)));
        ends.extend(batch.ends.drain(..));
    }
    (values, ends)
}

/// Asserts that no record arrives within a short wait.
async fn assert_no_records(reader: &mut Box<dyn RecordReader>) {
    let mut batch = ReadBatch::default();
    reader.read(&mut batch, 1000, Duration::from_millis(400)).await.unwrap();
    assert_eq!(batch.records, []);
}

// ---- writing ----

async fn keeps_order_and_reports_offsets(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    let records = numbered_records(&topic, 3000);
    let positions = write(&writer(&backend), &records).await;
    assert_eq!(positions, (0..3000).map(|i| (0, i)).collect::<Vec<_>>());
    let read = read_records(&mut reader_from_start(&backend, &topic), 3000).await;
    assert_eq!(read, (0..3000).map(|i| (i, i.to_string())).collect::<Vec<_>>());
}

async fn keeps_headers_timestamps_and_nulls(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    let headers = vec![
        ("h".into(), Some(Bytes::from_static(b"1"))),
        ("h".into(), None),
        ("".into(), Some(Bytes::new())),
        ("ü".into(), Some(Bytes::from_static(&[0, 255]))),
    ];
    let full = ProducerRecord {
        topic: topic.as_str().into(),
        partition: Some(0),
        key: Some(Bytes::new()),
        value: Some(Bytes::new()),
        headers,
        timestamp: Some(1_700_000_000_123),
    };
    let tombstone = ProducerRecord { value: None, headers: Vec::new(), timestamp: None, ..full.clone() };
    let keyless = ProducerRecord { key: None, timestamp: Some(1), headers: Vec::new(), ..full.clone() };
    let sent = [full, tombstone, keyless];
    write(&writer(&backend), &sent).await;
    let mut reader = reader_from_start(&backend, &topic);
    let mut batch = ReadBatch::default();
    let mut read = Vec::new();
    while read.len() < 3 {
        reader.read(&mut batch, 10, WAIT_TIMEOUT).await.unwrap();
        assert!(batch.records.iter().all(|record| batch.partition(record) == &topic_partition(&topic, 0)));
        read.append(&mut batch.records);
    }
    for (read, sent) in read.iter().zip(&sent) {
        assert_eq!((&read.key, &read.value, &read.headers), (&sent.key, &sent.value, &sent.headers));
        assert_eq!(read.timestamp_type, connect_api::TimestampType::CreateTime);
    }
    assert_eq!(read[0].timestamp, 1_700_000_000_123);
    assert!(read[1].timestamp > 1_700_000_000_000, "the client must set the timestamp: {}", read[1].timestamp);
    assert_eq!(read[2].timestamp, 1);
}

async fn partitions_keys_like_java(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 5).await;
    let records: Vec<_> = (0..100).map(|i| record(&topic, &format!("key-{i}"), "v")).collect();
    let positions = write(&writer(&backend), &records).await;
    for (record, (partition, _)) in records.iter().zip(positions) {
        assert_eq!(partition, partition_for_key(record.key.as_ref().unwrap(), 5));
    }
}

async fn rejects_oversized_record(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    let large = ProducerRecord { value: Some(vec![b'x'; 2_000_000].into()), ..record(&topic, "k", "") };
    let writer = writer(&backend);
    let good = record(&topic, "k", "v");
    // `send` accepts the records before the bad one, and the next call returns the error.
    assert_eq!(writer.send(&[good.clone(), large.clone(), good.clone()]).unwrap(), 1);
    let error = writer.send(&[large, good.clone()]).unwrap_err();
    assert!(matches!(error, BackendError::RecordTooLarge(_)), "{error:?}");
    writer.flush(WAIT_TIMEOUT).await.unwrap();
    // The count includes the record that the first `send` accepted.
    assert_eq!(write_and_count_acks(&writer, &[good]).await, 2);
    assert_eq!(read_records(&mut reader_from_start(&backend, &topic), 2).await.len(), 2);
}

/// Sends and flushes the records, then returns the number of records acknowledged since the last `take_acks`.
async fn write_and_count_acks(writer: &Arc<dyn RecordWriter>, records: &[ProducerRecord]) -> u64 {
    assert_eq!(writer.send(records).unwrap(), records.len());
    writer.flush(WAIT_TIMEOUT).await.unwrap();
    let mut acks = Vec::new();
    writer.take_acks(&mut acks);
    let counts = acks.iter().map(|ack| match ack {
        Ack::Delivered { count, .. } => *count,
        Ack::Failed { sequence, error, .. } => panic!("record {sequence}: {error}"),
    });
    counts.sum()
}

async fn applies_backpressure_at_in_flight_limit(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    let writer = backend.writer(&ClientSettings::new(), 1000).unwrap();
    let records: Vec<_> =
        (0..50).map(|_| ProducerRecord { value: Some(vec![b'x'; 99].into()), ..record(&topic, "k", "") }).collect();
    let mut sent = 0;
    let mut max_in_flight = 0;
    while sent < records.len() {
        let accepted = writer.send(&records[sent..]).unwrap();
        assert!(accepted <= 10, "accepted {accepted} records of 100 bytes with a limit of 1000 bytes");
        sent += accepted;
        max_in_flight = max_in_flight.max(writer.in_flight());
        if accepted == 0 {
            tokio::time::timeout(WAIT_TIMEOUT, writer.changed()).await.expect("the writer frees capacity");
            writer.take_acks(&mut Vec::new());
        }
    }
    assert!(max_in_flight <= 10);
    writer.flush(WAIT_TIMEOUT).await.unwrap();
    assert_eq!(read_records(&mut reader_from_start(&backend, &topic), 50).await.len(), 50);
}

async fn record_above_in_flight_limit_is_sent_alone(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    let writer = backend.writer(&ClientSettings::new(), 10).unwrap();
    let records = [record(&topic, "k", "more than ten bytes"), record(&topic, "k", "another one of those")];
    assert_eq!(write(&writer, &records).await, [(0, 0), (0, 1)]);
}

async fn writers_sharing_client_see_only_their_own_acks(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    let (one, two) = (writer(&backend), writer(&backend));
    assert_eq!(one.send(&numbered_records(&topic, 3)).unwrap(), 3);
    assert_eq!(two.send(&numbered_records(&topic, 5)).unwrap(), 5);
    one.flush(WAIT_TIMEOUT).await.unwrap();
    two.flush(WAIT_TIMEOUT).await.unwrap();
    for (writer, expected) in [(one, 3), (two, 5)] {
        let mut acks = Vec::new();
        writer.take_acks(&mut acks);
        let mut sequences: Vec<u64> = acks
            .iter()
            .flat_map(|ack| match ack {
                Ack::Delivered { first, count, .. } => *first..*first + *count,
                Ack::Failed { error, .. } => panic!("{error}"),
            })
            .collect();
        sequences.sort_unstable();
        assert_eq!(sequences, (0..expected).collect::<Vec<_>>());
        assert_eq!(writer.in_flight(), 0);
    }
}

async fn revoked_writer_rejects_sends(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    let (revoked, other) = (writer(&backend), writer(&backend));
    write_and_count_acks(&revoked, &numbered_records(&topic, 1)).await;
    revoked.revoke();
    assert!(matches!(revoked.send(&numbered_records(&topic, 1)), Err(BackendError::Revoked)));
    // Revoking a writer purges the queue of the client that it shares with other writers. That purge can still affect
    // records that are sent immediately after the revocation.
    let mut acks = Vec::new();
    loop {
        other.send(&numbered_records(&topic, 1)).unwrap();
        other.flush(WAIT_TIMEOUT).await.unwrap();
        other.take_acks(&mut acks);
        match acks.pop() {
            Some(Ack::Failed { error: BackendError::Purged, .. }) => continue,
            Some(Ack::Delivered { count: 1, .. }) => break,
            ack => panic!("{ack:?}"),
        }
    }
}

async fn flushes_empty_writer_immediately(backend: BackendUnderTest) {
    let writer = writer(&backend);
    writer.flush(Duration::from_millis(100)).await.unwrap();
    assert_eq!(writer.send(&[]).unwrap(), 0);
}

// ---- reading ----

async fn starts_at_requested_offset(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    write(&writer(&backend), &numbered_records(&topic, 5)).await;
    let mut middle = reader(&backend, Isolation::ReadUncommitted, &[(topic_partition(&topic, 0), StartOffset::At(3))]);
    assert_eq!(read_records(&mut middle, 2).await, [(3, "3".into()), (4, "4".into())]);
    assert_eq!(middle.position(&topic_partition(&topic, 0)), Some(5));
    let mut end = reader(&backend, Isolation::ReadUncommitted, &[(topic_partition(&topic, 0), StartOffset::End)]);
    let (values, ends) = read_to_end(&mut end, 1).await;
    assert_eq!((values.len(), ends[&topic_partition(&topic, 0)]), (0, 5));
    write_one(&backend, record(&topic, "k", "new")).await;
    assert_eq!(read_records(&mut end, 1).await, [(5, "new".into())]);
    let partition = [topic_partition(&topic, 0)];
    assert_eq!(end.end_offsets(&partition, WAIT_TIMEOUT).await.unwrap(), [6]);
    assert_eq!(end.beginning_offsets(&partition, WAIT_TIMEOUT).await.unwrap(), [0]);
}

async fn reports_partition_end_every_time(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 2).await;
    let both =
        [(topic_partition(&topic, 0), StartOffset::Beginning), (topic_partition(&topic, 1), StartOffset::Beginning)];
    let mut reader = reader(&backend, Isolation::ReadUncommitted, &both);
    let (values, ends) = read_to_end(&mut reader, 2).await;
    assert_eq!(
        (values.len(), ends),
        (0, BTreeMap::from([(topic_partition(&topic, 0), 0), (topic_partition(&topic, 1), 0)]))
    );
    let writer = writer(&backend);
    for round in 1..4 {
        write(&writer, &[ProducerRecord { partition: Some(1), ..record(&topic, "k", "v") }]).await;
        let (values, ends) = read_to_end(&mut reader, 1).await;
        assert_eq!((values.len(), ends), (1, BTreeMap::from([(topic_partition(&topic, 1), round)])));
    }
}

async fn empty_read_returns_after_timeout(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    let mut reader = reader_from_start(&backend, &topic);
    read_to_end(&mut reader, 1).await;
    let before = tokio::time::Instant::now();
    assert_no_records(&mut reader).await;
    let waited = before.elapsed();
    assert!(waited >= Duration::from_millis(395) && waited < WAIT_TIMEOUT, "{waited:?}");
}

async fn cancelled_read_loses_no_records(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    let mut reader = reader_from_start(&backend, &topic);
    let writing = tokio::spawn({
        let (writer, topic) = (writer(&backend), topic.clone());
        async move {
            for i in 0..20 {
                write(&writer, &[record(&topic, "k", &i.to_string())]).await;
            }
        }
    });
    let (mut batch, mut values) = (ReadBatch::default(), Vec::new());
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    while values.len() < 20 && tokio::time::Instant::now() < deadline {
        let read = reader.read(&mut batch, 3, WAIT_TIMEOUT);
        if tokio::time::timeout(Duration::from_millis(1), read).await.is_ok() {
            values.extend(batch.records.iter().map(|record| text(&record.value)));
        }
    }
    writing.await.unwrap();
    assert_eq!(values, (0..20).map(|i| i.to_string()).collect::<Vec<_>>());
}

async fn pauses_and_resumes(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 2).await;
    let both =
        [(topic_partition(&topic, 0), StartOffset::Beginning), (topic_partition(&topic, 1), StartOffset::Beginning)];
    let writer = writer(&backend);
    let to = |partition, value: &str| ProducerRecord { partition: Some(partition), ..record(&topic, "k", value) };
    write(&writer, &[to(0, "a"), to(0, "b"), to(1, "x")]).await;
    let mut reader = reader(&backend, Isolation::ReadUncommitted, &both);
    read_records(&mut reader, 3).await;
    reader.pause(&[topic_partition(&topic, 0)]).unwrap();
    write(&writer, &[to(0, "c"), to(1, "y")]).await;
    assert_eq!(read_records(&mut reader, 1).await, [(1, "y".into())]);
    assert_no_records(&mut reader).await;
    assert_eq!(reader.position(&topic_partition(&topic, 0)), Some(2));
    reader.resume(&[topic_partition(&topic, 0)]).unwrap();
    assert_eq!(read_records(&mut reader, 1).await, [(2, "c".into())]);
}

async fn pause_at_partition_end_skips_no_records(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    let mut reader = reader_from_start(&backend, &topic);
    // Consume the end event of the empty log first. Otherwise it might or might not arrive before the first record.
    read_to_end(&mut reader, 1).await;
    for round in 0..3 {
        write(&writer(&backend), &numbered_records(&topic, 1)).await;
        assert_eq!(read_to_end(&mut reader, 1).await.0.len(), 1);
        reader.pause(&[topic_partition(&topic, 0)]).unwrap();
        if round == 1 {
            // Also resume when nothing was written during the pause.
            reader.resume(&[topic_partition(&topic, 0)]).unwrap();
            assert_no_records(&mut reader).await;
            reader.pause(&[topic_partition(&topic, 0)]).unwrap();
        }
        write(&writer(&backend), &numbered_records(&topic, 1)).await;
        assert_no_records(&mut reader).await;
        reader.resume(&[topic_partition(&topic, 0)]).unwrap();
        assert_eq!(read_to_end(&mut reader, 1).await.0, ["0"], "round {round}");
    }
}

async fn seeks_while_running_or_paused(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    write(&writer(&backend), &numbered_records(&topic, 10)).await;
    let mut reader = reader_from_start(&backend, &topic);
    read_records(&mut reader, 4).await;
    reader.seek(&[(topic_partition(&topic, 0), 1)]).await.unwrap();
    assert_eq!(reader.position(&topic_partition(&topic, 0)), Some(1));
    assert_eq!(read_records(&mut reader, 3).await, [(1, "1".into()), (2, "2".into()), (3, "3".into())]);
    reader.pause(&[topic_partition(&topic, 0)]).unwrap();
    reader.seek(&[(topic_partition(&topic, 0), 8)]).await.unwrap();
    assert_no_records(&mut reader).await;
    reader.resume(&[topic_partition(&topic, 0)]).unwrap();
    assert_eq!(read_records(&mut reader, 2).await, [(8, "8".into()), (9, "9".into())]);
    // A seek to the end of the log reports the end again.
    reader.seek(&[(topic_partition(&topic, 0), 10)]).await.unwrap();
    let (values, ends) = read_to_end(&mut reader, 1).await;
    assert_eq!((values.len(), ends[&topic_partition(&topic, 0)]), (0, 10));
    let unassigned = reader.seek(&[(topic_partition("elsewhere", 0), 10)]).await;
    assert!(matches!(unassigned, Err(BackendError::Rejected(_))), "{unassigned:?}");
}

async fn adds_and_removes_partitions(backend: BackendUnderTest) {
    let (one, two) = (new_topic(&backend, 1).await, new_topic(&backend, 1).await);
    let writer = writer(&backend);
    write(&writer, &numbered_records(&one, 2)).await;
    write(&writer, &numbered_records(&two, 3)).await;
    let mut reader = reader_from_start(&backend, &one);
    read_records(&mut reader, 2).await;
    reader.add(&[(topic_partition(&two, 0), StartOffset::At(1))]).unwrap();
    assert_eq!(read_records(&mut reader, 2).await, [(1, "1".into()), (2, "2".into())]);
    reader.remove(&[topic_partition(&one, 0)]).unwrap();
    assert_eq!(
        (reader.position(&topic_partition(&one, 0)), reader.position(&topic_partition(&two, 0))),
        (None, Some(3))
    );
    write(&writer, &[record(&one, "k", "unseen"), record(&two, "k", "seen")]).await;
    assert_eq!(read_records(&mut reader, 1).await, [(3, "seen".into())]);
    assert_no_records(&mut reader).await;
    reader.assign(&[(topic_partition(&one, 0), StartOffset::At(2))]).unwrap();
    assert_eq!(read_records(&mut reader, 1).await, [(2, "unseen".into())]);
    assert_no_records(&mut reader).await;
}

async fn reads_in_bounded_batches(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    write(&writer(&backend), &numbered_records(&topic, 100)).await;
    let mut reader = reader_from_start(&backend, &topic);
    let (mut batch, mut read) = (ReadBatch::default(), 0);
    while read < 100 {
        reader.read(&mut batch, 7, WAIT_TIMEOUT).await.unwrap();
        assert!(batch.records.len() <= 7);
        if let Some((_, end)) = batch.ends.first() {
            assert_eq!(*end, read + batch.records.len() as i64);
        }
        for record in &batch.records {
            assert_eq!(record.offset, read);
            read += 1;
        }
        assert_eq!(reader.position(&topic_partition(&topic, 0)), Some(read));
    }
}

async fn reports_offset_out_of_range(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    write(&writer(&backend), &numbered_records(&topic, 2)).await;
    let mut reader = reader(&backend, Isolation::ReadUncommitted, &[(topic_partition(&topic, 0), StartOffset::At(50))]);
    let mut batch = ReadBatch::default();
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    let error = loop {
        assert!(tokio::time::Instant::now() < deadline, "no error was reported");
        match reader.read(&mut batch, 10, WAIT_TIMEOUT).await {
            Ok(()) => assert_eq!(batch.records, [], "the position was reset silently"),
            Err(error) => break error,
        }
    };
    assert!(matches!(error, BackendError::OffsetOutOfRange(_)), "{error:?}");
    assert!(error.to_string().contains(&topic), "{error}");
    reader.seek(&[(topic_partition(&topic, 0), 1)]).await.unwrap();
    assert_eq!(read_records(&mut reader, 1).await, [(1, "1".into())]);
}

/// An out-of-range position is reported once, and the partition then stays idle until a seek. The new position can be
/// out of range as well.
async fn out_of_range_offset_does_not_block_other_partitions(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 2).await;
    let to = |partition, value: &str| ProducerRecord { partition: Some(partition), ..record(&topic, "k", value) };
    write(&writer(&backend), &[to(0, "a"), to(1, "x"), to(1, "y")]).await;
    let from =
        [(topic_partition(&topic, 0), StartOffset::At(50)), (topic_partition(&topic, 1), StartOffset::Beginning)];
    let mut reader = reader(&backend, Isolation::ReadUncommitted, &from);
    let mut batch = ReadBatch::default();
    for invalid_offset in [50, 60] {
        let (mut read, mut reports) = (0, 0);
        let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
        while read < 2 || reports == 0 {
            assert!(tokio::time::Instant::now() < deadline, "received {read} records and {reports} errors");
            match reader.read(&mut batch, 10, WAIT_TIMEOUT).await {
                Ok(()) => read += batch.records.len(),
                Err(BackendError::OffsetOutOfRange(reason)) => {
                    assert!(reason.contains(&topic), "{reason}");
                    reports += 1;
                }
                Err(error) => panic!("{error:?}"),
            }
        }
        assert_no_records(&mut reader).await;
        assert_eq!((read, reports), (2, 1), "out-of-range offset {invalid_offset}");
        reader.seek(&[(topic_partition(&topic, 0), 60), (topic_partition(&topic, 1), 0)]).await.unwrap();
    }
    reader.seek(&[(topic_partition(&topic, 0), 0), (topic_partition(&topic, 1), 2)]).await.unwrap();
    assert_eq!(read_records(&mut reader, 1).await, [(0, "a".into())]);
}

/// Waits until a deleted topic is no longer visible.
async fn wait_until_deleted(backend: &BackendUnderTest, topic: &str) {
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    while backend.admin().describe_topic(topic).await.unwrap().is_some() {
        assert!(tokio::time::Instant::now() < deadline, "{topic} still exists");
    }
}

async fn deleted_topic_does_not_block_other_topics(backend: BackendUnderTest) {
    let (deleted, topic) = (new_topic(&backend, 1).await, new_topic(&backend, 1).await);
    write(&writer(&backend), &numbered_records(&deleted, 2)).await;
    let from =
        [(topic_partition(&deleted, 0), StartOffset::Beginning), (topic_partition(&topic, 0), StartOffset::Beginning)];
    let mut reader = reader(&backend, Isolation::ReadUncommitted, &from);
    assert_eq!(read_records(&mut reader, 2).await.len(), 2);
    backend.admin().delete_topic(&deleted).await.unwrap();
    wait_until_deleted(&backend, &deleted).await;
    write(&writer(&backend), &numbered_records(&topic, 3)).await;
    let (mut batch, mut read) = (ReadBatch::default(), 0);
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    while read < 3 {
        assert!(tokio::time::Instant::now() < deadline, "the other topic must remain readable");
        match reader.read(&mut batch, 10, WAIT_TIMEOUT).await {
            Ok(()) => read += batch.records.len(),
            Err(BackendError::UnknownPartition(reason)) => assert!(reason.contains(&deleted), "{reason}"),
            Err(error) => panic!("{error:?}"),
        }
    }
    // The client may retry until the timeout expires.
    let result = reader.beginning_offsets(&[topic_partition(&deleted, 0)], WAIT_TIMEOUT / 3).await;
    assert!(matches!(result, Err(BackendError::UnknownPartition(_) | BackendError::Retriable(_))), "{result:?}");
    reader.remove(&[topic_partition(&deleted, 0)]).unwrap();
}

// ---- transactions ----

async fn isolates_open_and_aborted_transactions(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    let id = unique("transaction");
    let writer = backend.transactional_writer(&ClientSettings::new(), &id, WAIT_TIMEOUT).await.unwrap();
    let from = [(topic_partition(&topic, 0), StartOffset::Beginning)];
    let mut committed = reader(&backend, Isolation::ReadCommitted, &from);
    let mut all = reader(&backend, Isolation::ReadUncommitted, &from);
    writer.begin().unwrap();
    assert_eq!(writer.send(&numbered_records(&topic, 2)).await.unwrap(), [(0, 0), (0, 1)]);
    assert_eq!(read_records(&mut all, 2).await.len(), 2);
    assert_no_records(&mut committed).await;
    let partition = [topic_partition(&topic, 0)];
    assert_eq!(committed.end_offsets(&partition, WAIT_TIMEOUT).await.unwrap(), [0]);
    assert_eq!(all.end_offsets(&partition, WAIT_TIMEOUT).await.unwrap(), [2]);
    writer.abort(WAIT_TIMEOUT).await.unwrap();
    writer.begin().unwrap();
    // The abort marker took offset 2.
    assert_eq!(writer.send(&[record(&topic, "k", "kept")]).await.unwrap(), [(0, 3)]);
    writer.commit(WAIT_TIMEOUT).await.unwrap();
    assert_eq!(read_records(&mut committed, 1).await, [(3, "kept".into())]);
    // The position moves past the trailing transaction marker only when the end of the partition is reported.
    while committed.position(&partition[0]) != Some(5) {
        read_to_end(&mut committed, 1).await;
    }
    assert_eq!(committed.end_offsets(&partition, WAIT_TIMEOUT).await.unwrap(), [5]);
}

async fn fences_an_older_writer(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    let id = unique("fence");
    let settings = ClientSettings::new();
    let older = backend.transactional_writer(&settings, &id, WAIT_TIMEOUT).await.unwrap();
    older.begin().unwrap();
    older.send(&[record(&topic, "k", "lost")]).await.unwrap();
    let newer = backend.transactional_writer(&settings, &id, WAIT_TIMEOUT).await.unwrap();
    let error = older.commit(WAIT_TIMEOUT).await.unwrap_err();
    assert!(matches!(error, BackendError::Fenced(_)), "{error:?}");
    newer.begin().unwrap();
    newer.send(&[record(&topic, "k", "kept")]).await.unwrap();
    newer.commit(WAIT_TIMEOUT).await.unwrap();
    let mut committed =
        reader(&backend, Isolation::ReadCommitted, &[(topic_partition(&topic, 0), StartOffset::Beginning)]);
    assert_eq!(read_records(&mut committed, 1).await, [(2, "kept".into())]);
    let sent = match older.begin() {
        Ok(()) => older.send(&[record(&topic, "k", "zombie")]).await.map(|_| ()),
        Err(error) => Err(error),
    };
    assert!(matches!(sent, Err(BackendError::Fenced(_))), "{sent:?}");
}

async fn transactional_send_requires_begin(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    let id = unique("beginning");
    let writer = backend.transactional_writer(&ClientSettings::new(), &id, WAIT_TIMEOUT).await.unwrap();
    let sent = writer.send(&[record(&topic, "k", "v")]).await;
    assert!(matches!(sent, Err(BackendError::Rejected(_))), "{sent:?}");
    writer.begin().unwrap();
    assert!(matches!(writer.begin(), Err(BackendError::Rejected(_))));
    writer.commit(WAIT_TIMEOUT).await.unwrap();
    writer.begin().unwrap();
    writer.send(&[record(&topic, "k", "v")]).await.unwrap();
    writer.commit(WAIT_TIMEOUT).await.unwrap();
}

async fn commits_offsets_in_a_transaction(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    let (id, group) = (unique("offsets"), unique("group"));
    let offsets = backend.committed_offsets();
    let writer = backend.transactional_writer(&ClientSettings::new(), &id, WAIT_TIMEOUT).await.unwrap();
    writer.begin().unwrap();
    writer.send(&[record(&topic, "k", "v")]).await.unwrap();
    writer.send_offsets(&group, &[(topic_partition(&topic, 0), 17)]).await.unwrap();
    writer.commit(WAIT_TIMEOUT).await.unwrap();
    assert_eq!(offsets.committed(&group, &[topic_partition(&topic, 0)]).await.unwrap(), [Some(17)]);
    writer.begin().unwrap();
    writer.send_offsets(&group, &[(topic_partition(&topic, 0), 99)]).await.unwrap();
    writer.abort(WAIT_TIMEOUT).await.unwrap();
    assert_eq!(offsets.committed(&group, &[topic_partition(&topic, 0)]).await.unwrap(), [Some(17)]);
}

async fn abort_discards_open_transaction(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    let id = unique("abort");
    let writer = backend.transactional_writer(&ClientSettings::new(), &id, WAIT_TIMEOUT).await.unwrap();
    writer.begin().unwrap();
    let large = ProducerRecord { value: Some(vec![b'x'; 2_000_000].into()), ..record(&topic, "k", "") };
    let sent = writer.send(&[record(&topic, "k", "gone"), large]).await;
    assert!(matches!(sent, Err(BackendError::Rejected(_))), "{sent:?}");
    assert!(writer.commit(WAIT_TIMEOUT).await.is_err(), "a partially written batch must not be committed");
    writer.abort(WAIT_TIMEOUT).await.unwrap();
    writer.begin().unwrap();
    writer.send(&[record(&topic, "k", "kept")]).await.unwrap();
    writer.commit(WAIT_TIMEOUT).await.unwrap();
    let mut committed =
        reader(&backend, Isolation::ReadCommitted, &[(topic_partition(&topic, 0), StartOffset::Beginning)]);
    assert_eq!(read_records(&mut committed, 1).await[0].1, "kept");
}

/// Follows the pattern of exactly-once sources, which write their offsets after all records are acknowledged.
async fn transactions_include_asynchronously_sent_records(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    let id = unique("handle");
    let transactions = backend.transactional_writer(&ClientSettings::new(), &id, WAIT_TIMEOUT).await.unwrap();
    let records = pipelined_writer(&transactions, MAX_IN_FLIGHT_BYTES).unwrap();
    for is_committed in [false, true] {
        transactions.begin().unwrap();
        write(&records, &numbered_records(&topic, 3)).await;
        transactions.send(&[record(&topic, "k", "offset")]).await.unwrap();
        let ended =
            if is_committed { transactions.commit(WAIT_TIMEOUT).await } else { transactions.abort(WAIT_TIMEOUT).await };
        ended.unwrap();
    }
    let mut committed =
        reader(&backend, Isolation::ReadCommitted, &[(topic_partition(&topic, 0), StartOffset::Beginning)]);
    let found: Vec<_> = read_records(&mut committed, 4).await.into_iter().map(|(_, value)| value).collect();
    assert_eq!(found, ["0", "1", "2", "offset"]);
}
