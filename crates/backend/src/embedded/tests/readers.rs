//! Tests for the read buffer limit and for reader wakeups in the embedded store, with many partitions and readers. A
//! row is a stored batch of records from one partition.

use std::collections::BTreeMap;
use std::pin::pin;

use tokio::sync::Notify;

use super::*;
use crate::RecordReader;
use crate::embedded::meta::{Effect, Meta};
use crate::embedded::read_buffer::MAX_BUFFERED_BYTES;
use crate::embedded::reader::EmbeddedReader;
use crate::embedded::view::{View, Watcher};

const PARTITIONS: i32 = 16;
/// Number of records per partition. The total across all partitions is several times the read buffer limit.
const RECORDS: i64 = 10;
const RECORD_BYTES: usize = 100_000;
/// Allowance for the rows of one store read plus the reservation of a read in flight.
const SLACK_BYTES: usize = 3 << 20;

async fn start_with_records(disk: &SimulatedDisk) -> EmbeddedBackend {
    let backend = start(disk).unwrap();
    let topic = NewTopic { name: TOPIC.into(), partitions: PARTITIONS, replication_factor: 1, config: BTreeMap::new() };
    backend.admin().create_topic(&topic).await.unwrap();
    let (writer, value) = (writer(&backend), "v".repeat(RECORD_BYTES));
    for partition in 0..PARTITIONS {
        let record = ProducerRecord { partition: Some(partition), ..keyed("k", Some(&value), i64::MAX >> 1) };
        send(&writer, &vec![record; RECORDS as usize]).await;
    }
    backend
}

/// Reads all records in small batches, pausing partitions in between, and checks their order.
async fn read_all_and_check_order(backend: &EmbeddedBackend) {
    let buffered_before = backend.store.read_buffer.bytes();
    let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
    let all: Vec<_> = (0..PARTITIONS).map(|partition| TopicPartition::new(TOPIC, partition)).collect();
    let from: Vec<_> = all.iter().map(|topic_partition| (topic_partition.clone(), StartOffset::Beginning)).collect();
    reader.assign(&from).unwrap();
    let (mut batch, mut next) = (ReadBatch::default(), BTreeMap::new());
    while all.iter().any(|topic_partition| reader.position(topic_partition) != Some(RECORDS)) {
        reader.read(&mut batch, 3, TIMEOUT).await.unwrap();
        assert!(!batch.records.is_empty() || !batch.ends.is_empty(), "the read returned nothing at positions {next:?}");
        let mut served = Vec::new();
        for record in &batch.records {
            let topic_partition = batch.partition(record).clone();
            let next = next.entry(topic_partition.partition).or_insert(0);
            assert_eq!(record.offset, *next, "{topic_partition:?}");
            *next += 1;
            served.push(topic_partition);
        }
        let buffered = backend.store.read_buffer.bytes();
        assert!(buffered <= MAX_BUFFERED_BYTES + SLACK_BYTES, "{buffered} bytes are buffered");
        reader.resume(&all).unwrap();
        // Pause the partitions that were served until every partition has been served once.
        if next.len() < all.len() {
            reader.pause(&served).unwrap();
        }
    }
    drop(reader);
    assert_eq!(backend.store.read_buffer.bytes(), buffered_before);
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn read_buffer_limit_covers_all_partitions() {
    let disk = SimulatedDisk::new();
    let backend = start_with_records(&disk).await;
    read_all_and_check_order(&backend).await;
    drop(backend);
    // After reopening, no rows are cached, so all come from the store.
    read_all_and_check_order(&start(&disk).unwrap()).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn reader_makes_progress_when_others_fill_the_buffer() {
    let disk = SimulatedDisk::new();
    drop(start_with_records(&disk).await);
    let backend = start(&disk).unwrap();
    let _others = backend.store.read_buffer.reserve(MAX_BUFFERED_BYTES);
    read_all_and_check_order(&backend).await;
}

fn is_woken(notify: &Notify) -> bool {
    let notified = pin!(notify.notified());
    notified.enable()
}

#[test]
fn creating_or_deleting_topic_wakes_its_readers() {
    let mut view = View::new(Meta::default());
    let (watcher, other) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    view.watch(&TopicPartition::new(TOPIC, 0), &Watcher::new(&watcher));
    view.watch(&TopicPartition::new("other", 0), &Watcher::new(&other));
    let created = Effect::TopicCreated { name: TOPIC.into(), id: 1, partitions: 1, config: BTreeMap::new() };
    view.apply(&[created]);
    assert_eq!((is_woken(&watcher), is_woken(&other)), (true, false));
    view.apply(&[Effect::TopicDeleted { name: TOPIC.into(), id: 1 }]);
    assert_eq!((is_woken(&watcher), is_woken(&other)), (true, false));
}

#[tokio::test]
async fn reader_resumes_when_its_partition_is_added() {
    let backend = start(&SimulatedDisk::new()).unwrap();
    create_topic(&backend, &[]).await;
    let (topic_partition, mut batch) = (TopicPartition::new(TOPIC, 1), ReadBatch::default());
    let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
    reader.assign(&[(topic_partition.clone(), StartOffset::Beginning)]).unwrap();
    let missing = reader.read(&mut batch, 10, TIMEOUT).await;
    assert!(matches!(missing, Err(crate::BackendError::UnknownPartition(_))), "{missing:?}");
    let (admin, no_settings) = (backend.admin(), BTreeMap::new());
    let added = admin.alter_topic(TOPIC, Some(2), &no_settings);
    let (read, added) = tokio::join!(reader.read(&mut batch, 10, TIMEOUT), added);
    read.and(added).unwrap();
    assert_eq!(batch.ends, [(topic_partition, 0)]);
}

#[tokio::test]
async fn unassigned_partitions_are_unwatched() {
    let backend = start(&SimulatedDisk::new()).unwrap();
    let assignment = |partition| (TopicPartition::new(TOPIC, partition), StartOffset::Beginning);
    let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
    reader.assign(&[assignment(0), assignment(1), assignment(2)]).unwrap();
    reader.remove(&[assignment(1).0]).unwrap();
    assert_eq!(backend.store.view().watcher_count(), 2);
    reader.assign(&[assignment(7)]).unwrap();
    assert_eq!(backend.store.view().watcher_count(), 1);
    drop(reader);
    assert_eq!(backend.store.view().watcher_count(), 0);
}

#[tokio::test]
async fn reader_does_not_look_up_partitions_without_changes() {
    let backend = start(&SimulatedDisk::new()).unwrap();
    create_topic(&backend, &[]).await;
    let (partition, mut batch) = (TopicPartition::new(TOPIC, 0), ReadBatch::default());
    let mut reader = EmbeddedReader::new(Arc::clone(&backend.store), Isolation::ReadCommitted);
    reader.assign(&[(partition.clone(), StartOffset::Beginning)]).unwrap();
    reader.read(&mut batch, 10, TIMEOUT).await.unwrap();

    // A lookup would wait for this lock.
    let (done, is_done) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        let _view = backend.store.view();
        scope.spawn(|| done.send(reader.fill(&mut batch, 10).is_ok()));
        assert_eq!(is_done.recv_timeout(TIMEOUT), Ok(true));
    });

    send(&writer(&backend), &[keyed("k", Some("v"), 1)]).await;
    for _ in 0..2 {
        reader.read(&mut batch, 10, TIMEOUT).await.unwrap();
        assert_eq!(batch.records.len(), 1);
        reader.seek(&[(partition.clone(), 0)]).await.unwrap();
    }
}

#[tokio::test]
async fn store_read_fills_most_of_a_batch_with_a_limit() {
    let disk = SimulatedDisk::new();
    let backend = start(&disk).unwrap();
    create_topic(&backend, &[]).await;
    let records = vec![keyed("k", Some(&"v".repeat(RECORD_BYTES)), i64::MAX >> 1); 5];
    for _ in 0..5 {
        send(&writer(&backend), &records).await;
    }
    drop(backend);

    // After reopening, no rows are cached.
    let backend = start(&disk).unwrap();
    let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
    reader.assign(&[(TopicPartition::new(TOPIC, 0), StartOffset::Beginning)]).unwrap();
    let limit = crate::WeightLimit::new(28 * RECORD_BYTES, |_| RECORD_BYTES);
    let mut batch = ReadBatch { limit: Some(limit), ..ReadBatch::default() };

    reader.read(&mut batch, 1000, TIMEOUT).await.unwrap();

    assert_eq!(batch.records.len(), 21);
}
