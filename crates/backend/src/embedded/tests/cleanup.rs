//! Tests for retention, compaction and the removal of deleted topics in the embedded store. A row is a stored batch of
//! records from one partition.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::super::cleanup::CompactionMode;
use super::super::meta::Effect;
use super::super::reader::{EmbeddedReader, FillOutcome};
use super::super::store::Store;
use super::*;
use crate::RecordReader;

/// The time at which cleanup runs.
pub const NOW: i64 = 1_000_000;

pub async fn try_cleanup(backend: &EmbeddedBackend, now: i64) -> Result<()> {
    let store = Arc::clone(&backend.store);
    let run = move || store.cleaner.run(&store, now, CompactionMode::Forced);
    tokio::task::spawn_blocking(run).await.unwrap()
}

async fn run_cleanup(backend: &EmbeddedBackend, now: i64) {
    try_cleanup(backend, now).await.unwrap();
}

fn offsets(records: &[(i64, String, Option<String>)]) -> Vec<i64> {
    records.iter().map(|(offset, ..)| *offset).collect()
}

#[tokio::test]
async fn retention_by_time_and_size_removes_oldest_rows() {
    let backend = start(&SimulatedDisk::new()).unwrap();
    create_topic(&backend, &[("retention.ms", "1000")]).await;
    for (value, timestamp) in [("old", 1), ("young", NOW), ("old but later in the log", 2)] {
        send(&writer(&backend), &[keyed("k", Some(value), timestamp)]).await;
    }
    run_cleanup(&backend, NOW).await;
    assert_eq!(values(&backend, Isolation::ReadCommitted).await, ["young", "old but later in the log"]);
    let reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
    let partitions = [TopicPartition::new(TOPIC, 0)];
    assert_eq!(reader.beginning_offsets(&partitions, TIMEOUT).await.unwrap(), [1]);
    backend.admin().set_topic_setting(TOPIC, "retention.ms", "-1").await.unwrap();
    let bytes = backend.store.view().meta.partition(&partitions[0]).unwrap().bytes;
    backend.admin().set_topic_setting(TOPIC, "retention.bytes", &(bytes / 3).to_string()).await.unwrap();
    run_cleanup(&backend, NOW).await;
    assert_eq!(values(&backend, Isolation::ReadCommitted).await, ["old but later in the log"]);
    backend.admin().set_topic_setting(TOPIC, "retention.bytes", "0").await.unwrap();
    run_cleanup(&backend, NOW).await;
    assert_eq!(reader.beginning_offsets(&partitions, TIMEOUT).await.unwrap(), [3]);
    assert_eq!(backend.store.view().meta.partition(&partitions[0]).unwrap().bytes, 0);
}

#[tokio::test]
async fn consumed_retention_waits_for_the_slowest_group() {
    let backend = start(&SimulatedDisk::new()).unwrap();
    create_topic(&backend, &[("retention.consumed.ms", "1000")]).await;
    for (value, timestamp) in [("first", 1), ("second", 2), ("young", NOW)] {
        send(&writer(&backend), &[keyed("k", Some(value), timestamp)]).await;
    }

    run_cleanup(&backend, NOW).await;
    assert_eq!(values(&backend, Isolation::ReadCommitted).await.len(), 3);

    for (group, offset, remaining) in [("slow", 1, 2), ("fast", 3, 2), ("slow", 3, 1)] {
        backend.committed_offsets().commit(group, &[(TopicPartition::new(TOPIC, 0), offset)]).await.unwrap();
        run_cleanup(&backend, NOW).await;

        assert_eq!(values(&backend, Isolation::ReadCommitted).await.len(), remaining, "{group} at {offset}");
    }
}

#[tokio::test]
async fn topics_without_retention_keep_their_records() {
    let disk = SimulatedDisk::new();
    let (store, mut meta) = Store::open(Box::new(disk.clone())).unwrap();
    let created = Effect::TopicCreated { name: TOPIC.into(), id: 1, partitions: 1, config: BTreeMap::new() };
    meta.apply(&created);
    store.commit(&[created], &meta).unwrap();
    drop(store);
    let backend = start(&disk).unwrap();
    let old = keyed("k", Some("old"), 1);
    send(&writer(&backend), &[old]).await;
    run_cleanup(&backend, i64::MAX).await;
    assert_eq!(values(&backend, Isolation::ReadCommitted).await, ["old"]);
}

#[tokio::test]
async fn reader_overtaken_by_retention_is_out_of_range() {
    let backend = start(&SimulatedDisk::new()).unwrap();
    create_topic(&backend, &[("retention.ms", "1000")]).await;
    send(&writer(&backend), &[keyed("k", Some("old"), 1)]).await;
    let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
    reader.assign(&[(TopicPartition::new(TOPIC, 0), StartOffset::Beginning)]).unwrap();
    run_cleanup(&backend, NOW).await;
    let error = reader.read(&mut ReadBatch::default(), 10, TIMEOUT).await;
    assert!(matches!(error, Err(crate::BackendError::OffsetOutOfRange(_))), "{error:?}");
}

#[tokio::test]
async fn compaction_keeps_unexpired_tombstones_and_removes_aborted_records() {
    let backend = start(&SimulatedDisk::new()).unwrap();
    create_topic(&backend, &[("cleanup.policy", "compact"), ("delete.retention.ms", "500")]).await;
    let aborted = backend.transactional_writer(&ClientSettings::new(), "id", TIMEOUT).await.unwrap();
    aborted.begin().unwrap();
    aborted.send(&[keyed("a", Some("aborted"), 1)]).await.unwrap();
    aborted.abort(TIMEOUT).await.unwrap();
    let writer = writer(&backend);
    send(&writer, &[keyed("a", Some("1"), 1), keyed("b", Some("2"), 1), keyed("a", None, 1)]).await;
    run_cleanup(&backend, NOW).await;
    let remaining = read_records(&backend, Isolation::ReadUncommitted).await;
    assert_eq!(offsets(&remaining), [3, 4]);
    assert!(backend.store.view().meta.partition(&TopicPartition::new(TOPIC, 0)).unwrap().aborted.is_empty());
    // This triggers another compaction pass, but the tombstone has not expired yet.
    send(&writer, &[keyed("c", Some("3"), 1)]).await;
    run_cleanup(&backend, NOW + 499).await;
    assert_eq!(offsets(&read_records(&backend, Isolation::ReadCommitted).await), [3, 4, 5]);
    send(&writer, &[keyed("c", Some("4"), 1)]).await;
    run_cleanup(&backend, NOW + 500).await;
    let remaining = read_records(&backend, Isolation::ReadCommitted).await;
    assert_eq!(remaining, [(3, "b".into(), Some("2".into())), (6, "c".into(), Some("4".into()))]);
}

#[tokio::test]
async fn aborted_records_stay_hidden_during_concurrent_compaction() {
    let disk = SimulatedDisk::new();
    let backend = start(&disk).unwrap();
    create_topic(&backend, &[("cleanup.policy", "compact")]).await;
    let aborted = backend.transactional_writer(&ClientSettings::new(), "id", TIMEOUT).await.unwrap();
    aborted.begin().unwrap();
    aborted.send(&[keyed("a", Some("aborted"), 1)]).await.unwrap();
    aborted.abort(TIMEOUT).await.unwrap();
    send(&writer(&backend), &[keyed("b", Some("kept"), 1)]).await;
    drop((aborted, backend));
    // After reopening, no rows are cached.
    let backend = start(&disk).unwrap();
    let mut reader = EmbeddedReader::new(Arc::clone(&backend.store), Isolation::ReadCommitted);
    reader.assign(&[(TopicPartition::new(TOPIC, 0), StartOffset::Beginning)]).unwrap();
    let mut batch = ReadBatch::default();
    let (partition_index, outcome) = reader.fill(&mut batch, 10).unwrap()[0];
    let FillOutcome::NeedsStoreRead { topic_id, from, to, .. } = outcome else {
        panic!("expected a store read, got {outcome:?}")
    };
    let rows = backend.store.read(|store| store.rows(topic_id, 0, from, to, usize::MAX)).unwrap();
    run_cleanup(&backend, NOW).await;
    reader.buffer_rows_if_still_valid(partition_index, outcome, rows);
    reader.read(&mut batch, 10, TIMEOUT).await.unwrap();
    assert_eq!(batch.records.iter().map(|record| record.offset).collect::<Vec<_>>(), [2]);
}

#[tokio::test]
async fn open_transaction_is_not_compacted() {
    let backend = start(&SimulatedDisk::new()).unwrap();
    create_topic(&backend, &[("cleanup.policy", "compact")]).await;
    let writer = writer(&backend);
    send(&writer, &[keyed("a", Some("1"), 1), keyed("a", Some("2"), 1)]).await;
    let open = backend.transactional_writer(&ClientSettings::new(), "id", TIMEOUT).await.unwrap();
    open.begin().unwrap();
    open.send(&[keyed("a", Some("3"), 1)]).await.unwrap();
    send(&writer, &[keyed("a", Some("4"), 1)]).await;
    run_cleanup(&backend, NOW).await;
    assert_eq!(offsets(&read_records(&backend, Isolation::ReadUncommitted).await), [1, 2, 3]);
    open.commit(TIMEOUT).await.unwrap();
    run_cleanup(&backend, NOW).await;
    assert_eq!(offsets(&read_records(&backend, Isolation::ReadUncommitted).await), [3]);
}

#[tokio::test]
async fn rows_of_deleted_topic_are_purged() {
    let backend = start(&SimulatedDisk::new()).unwrap();
    for _ in 0..3 {
        send(&writer(&backend), &[keyed("k", Some("v"), NOW)]).await;
    }
    let id = backend.store.view().meta.topics[TOPIC].id;
    backend.admin().delete_topic(TOPIC).await.unwrap();
    assert_eq!(backend.store.engine.store.remaining_rows(id, 10).unwrap().0.len(), 3);
    run_cleanup(&backend, NOW).await;
    assert_eq!(backend.store.engine.store.remaining_rows(id, 10).unwrap(), (Vec::new(), 0));
    assert!(backend.store.view().meta.deleted.is_empty());
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn eviction_queue_drops_entries_of_removed_rows() {
    let backend = start(&SimulatedDisk::new()).unwrap();
    create_topic(&backend, &[("retention.ms", "1000")]).await;
    for round in 0..30 {
        let writer = writer(&backend);
        for timestamp in 0..100 {
            send(&writer, &[keyed("k", Some("v"), timestamp)]).await;
        }
        run_cleanup(&backend, NOW).await;
        assert!(
            backend.store.view().eviction_queue_len() < 2000,
            "round {round}: the eviction queue has {} entries",
            backend.store.view().eviction_queue_len()
        );
    }
}

/// A record to write: its key, its age in milliseconds, whether it is a tombstone, and whether it starts a new row.
type RecordSpec = (u8, i64, bool, bool);

async fn check_compaction(specs: Vec<RecordSpec>, lag: i64) -> Result<(), TestCaseError> {
    let disk = SimulatedDisk::new();
    let backend = start(&disk).unwrap();
    create_topic(&backend, &[("cleanup.policy", "compact"), ("min.compaction.lag.ms", &lag.to_string())]).await;
    let writer = writer(&backend);
    let mut written = Vec::new();
    let (mut row, mut rows_sent): (Vec<ProducerRecord>, _) = (Vec::new(), 0);
    for (key, age, is_tombstone, starts_row) in specs {
        let (key, value) = (key.to_string(), (!is_tombstone).then(|| written.len().to_string()));
        if starts_row && !row.is_empty() {
            send(&writer, &std::mem::take(&mut row)).await;
            rows_sent += 1;
            if rows_sent % 4 == 3 {
                run_cleanup(&backend, NOW).await;
            }
        }
        row.push(keyed(&key, value.as_deref(), NOW - age));
        written.push((written.len() as i64, key, value, age));
    }
    send(&writer, &row).await;
    run_cleanup(&backend, NOW).await;
    let (found, count) = (read_records(&backend, Isolation::ReadCommitted).await, written.len() as i64);
    let latest_offsets: BTreeMap<&String, i64> = written.iter().map(|(offset, key, ..)| (key, *offset)).collect();
    let kept: BTreeSet<i64> = found.iter().map(|(offset, ..)| *offset).collect();
    prop_assert!(latest_offsets.values().all(|offset| kept.contains(offset)), "the latest record of a key was removed");
    prop_assert!(
        written.iter().all(|(offset, .., age)| *age >= lag || kept.contains(offset)),
        "a record within the compaction lag was removed"
    );
    prop_assert!(found.is_sorted_by(|one, two| one.0 < two.0));
    for (offset, key, value) in &found {
        let (_, key_written, value_written, _) = &written[*offset as usize];
        prop_assert_eq!((key, value), (key_written, value_written));
    }
    if lag == 0 {
        prop_assert_eq!(kept, latest_offsets.into_values().collect::<BTreeSet<_>>());
    }
    let acks = send(&writer, &[keyed("end", Some(""), NOW)]).await;
    prop_assert!(
        matches!(acks[..], [Ack::Delivered { offset, .. }] if offset == count),
        "compaction must not change the end offset"
    );
    // Check again after reopening, when no rows are cached.
    let reopened = start(&disk.after_power_loss()).unwrap();
    prop_assert_eq!(&read_records(&reopened, Isolation::ReadCommitted).await[..found.len()], &found[..]);
    prop_assert_eq!(&reopened.store.view().meta.topics, &backend.store.view().meta.topics);
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    #[ignore = "slow: runs in .ci/full"]
    fn compaction_keeps_latest_and_recent_records(
        specs in proptest::collection::vec(
            (0..6u8, 0..200i64, prop::bool::weighted(0.2), prop::bool::weighted(0.4)),
            1..60,
        ),
        lag in prop_oneof![Just(0i64), Just(100)],
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(check_compaction(specs, lag))?;
    }
}
