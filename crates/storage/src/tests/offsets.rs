//! Tests for the store of source offsets in the offset topic. An offset is misplaced if it is not in the partition that
//! its key hashes to, which happens after the topic has gained partitions.

use connect_api::{ErrorKind, FieldMap, OffsetStorageReader, SourceOffset, SourcePartition, Value};

use super::super::offset_fences::ChangeScope;
use super::super::offset_records::OffsetKey;
use super::super::offset_store::{ConnectorOffsets, OffsetError, OffsetStore, TopicOffsetStore};
use super::super::savepoints::{self, Savepoint};
use super::super::topic_log::CheckedWriteError;
use super::*;
use connect_backend::ProducerRecord;
use connect_backend::partitioner::partition_for_key;

async fn open(cluster: &TestCluster) -> TopicOffsetStore {
    let settings = log_settings(Isolation::ReadUncommitted);
    TopicOffsetStore::open(cluster.backend.clone(), "offsets", settings).await.unwrap()
}

fn partition(shard: i32) -> SourcePartition {
    Arc::new(FieldMap::new().with("zeta", shard).with("alpha", "x"))
}

fn offset(position: i64) -> SourceOffset {
    Arc::new(FieldMap::new().with("n", position))
}

/// Writes a raw record, as another program would.
async fn write_raw(store: &TopicOffsetStore, key: &'static str, value: Option<&'static str>) {
    let record = ProducerRecord::keyed("offsets", key, value.map(Into::into));
    store.log().append(vec![record], TIMEOUT).await.unwrap();
    store.log().read_to_end(TIMEOUT).await.unwrap();
}

fn written_keys(store: &TopicOffsetStore, partition: SourcePartition, offset: Option<SourceOffset>) -> Vec<String> {
    let records = store.records("c", &[(partition, offset)]).unwrap();
    records.into_iter().map(|record| String::from_utf8(record.key.unwrap().to_vec()).unwrap()).collect()
}

#[tokio::test(start_paused = true)]
async fn written_offsets_are_visible_to_all_stores() {
    let cluster = TestCluster::new().await;
    let (store, other) = (open(&cluster).await, open(&cluster).await);
    let entries = [(partition(0), Some(offset(5))), (partition(1), Some(offset(6)))];
    store.write("c", &entries, TIMEOUT).await.unwrap();
    let reader = ConnectorOffsets::new(Arc::new(other), "c");
    let requested = [partition(1), partition(2), partition(0)];
    assert_eq!(reader.offsets(&requested).await.unwrap(), [Some(offset(6)), None, Some(offset(5))]);
    assert_eq!(store.read("d", &requested).await.unwrap(), [None, None, None]);
    assert_eq!(open(&cluster).await.all("c").await.unwrap().len(), 2);
    store.write("c", &[(partition(1), None)], TIMEOUT).await.unwrap();
    assert_eq!(reader.offset(&partition(1)).await.unwrap(), None);
    assert_eq!(store.all("c").await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn existing_key_of_equal_partition_is_reused() {
    let cluster = TestCluster::new().await;
    let store = open(&cluster).await;
    assert_eq!(written_keys(&store, partition(0), Some(offset(1))), [r#"["c",{"zeta":0,"alpha":"x"}]"#]);
    write_raw(&store, r#"["c",{"alpha":"x","zeta":0}]"#, Some(r#"{"n":3}"#)).await;
    assert_eq!(written_keys(&store, partition(0), Some(offset(1))), [r#"["c",{"alpha":"x","zeta":0}]"#]);
    assert_eq!(store.read("c", &[partition(0)]).await.unwrap(), [Some(offset(3))]);
    // If the exact key exists too, it takes precedence, as in Java.
    write_raw(&store, r#"["c",{"zeta":0,"alpha":"x"}]"#, Some(r#"{"n":2}"#)).await;
    write_raw(&store, r#"["c",{"alpha":"x","zeta":0}]"#, Some(r#"{"n":4}"#)).await;
    assert_eq!(store.read("c", &[partition(0)]).await.unwrap(), [Some(offset(2))]);
    assert_eq!(written_keys(&store, partition(0), Some(offset(1))), [r#"["c",{"zeta":0,"alpha":"x"}]"#]);
    // Deleting a partition deletes all its keys.
    assert_eq!(written_keys(&store, partition(0), None).len(), 2);
    store.write("c", &[(partition(0), None)], TIMEOUT).await.unwrap();
    assert_eq!(store.read("c", &[partition(0)]).await.unwrap(), [None]);
}

/// Writes offset 5 for a source partition, grows the topic from 25 to 30 partitions, and returns the source partition.
/// Its key now hashes to a lower Kafka partition, so the old record is read last.
async fn moved_partition(cluster: &TestCluster) -> SourcePartition {
    let partition_of_shard =
        |shard, count| partition_for_key(&OffsetKey::encode("c", Some(&partition(shard))).unwrap(), count);
    let shard = (0..1000).find(|shard| partition_of_shard(*shard, 30) < partition_of_shard(*shard, 25)).unwrap();
    open(cluster).await.write("c", &[(partition(shard), Some(offset(5)))], TIMEOUT).await.unwrap();
    cluster.hooks().add_partitions_up_to("offsets", 30);
    partition(shard)
}

#[tokio::test(start_paused = true)]
async fn misplaced_offset_applies_until_newer_one_is_written() {
    let cluster = TestCluster::new().await;
    let moved = moved_partition(&cluster).await;
    let read = async || open(&cluster).await.read("c", std::slice::from_ref(&moved)).await.unwrap();
    assert_eq!(read().await, [Some(offset(5))]);
    let write = async |offset: Option<SourceOffset>| {
        open(&cluster).await.write("c", &[(moved.clone(), offset)], TIMEOUT).await.unwrap();
    };
    write(Some(offset(9))).await;
    assert_eq!(read().await, [Some(offset(9))]);
    write(None).await;
    assert_eq!(read().await, [None], "the old offset must not reappear");
}

#[tokio::test(start_paused = true)]
async fn misplaced_offset_is_deleted_after_newer_one_is_stored() {
    let cluster = TestCluster::new().await;
    let moved = moved_partition(&cluster).await;
    let store = open(&cluster).await;
    // The second write also deletes the misplaced record, because only then is a newer offset known to be stored.
    for (position, record_count) in [(9, 1), (10, 2), (11, 1)] {
        assert_eq!(written_keys(&store, moved.clone(), Some(offset(position))).len(), record_count, "{position}");
        store.write("c", &[(moved.clone(), Some(offset(position)))], TIMEOUT).await.unwrap();
        assert_eq!(store.read("c", std::slice::from_ref(&moved)).await.unwrap(), [Some(offset(position))]);
    }
}

/// Java workers read the aborted offset. The last committed offset may still be in the key's previous partition, and
/// the repair must find it there, or else the source would start from the beginning.
#[tokio::test(start_paused = true)]
async fn aborted_offset_is_repaired_after_partitions_were_added() {
    for newer in [Some(9), None] {
        let cluster = TestCluster::new().await;
        let moved = moved_partition(&cluster).await;
        let store = open(&cluster).await;
        if let Some(newer) = newer {
            store.write("c", &[(moved.clone(), Some(offset(newer)))], TIMEOUT).await.unwrap();
        }
        let writer = cluster.backend.transactional_writer(&ClientSettings::new(), "task", TIMEOUT).await.unwrap();
        writer.begin().unwrap();
        let aborted = OffsetKey::encode("c", Some(&moved)).unwrap();
        writer.send(&[ProducerRecord::keyed("offsets", aborted, Some(r#"{"n":11}"#.into()))]).await.unwrap();
        writer.abort(TIMEOUT).await.unwrap();
        assert_eq!(store.repair_aborted(TIMEOUT).await.unwrap(), 1);
        assert_eq!(store.repair_aborted(TIMEOUT).await.unwrap(), 0);
        assert_eq!(open(&cluster).await.read("c", &[moved]).await.unwrap(), [Some(offset(newer.unwrap_or(5)))]);
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_records_are_ignored() {
    let cluster = TestCluster::new().await;
    let store = open(&cluster).await;
    for key in ["\"x\"", "{}", r#"["c",{},1]"#, r#"["c",null]"#, r#"[1,{}]"#, "[", ""] {
        write_raw(&store, key, Some(r#"{"n":1}"#)).await;
    }
    write_raw(&store, r#"["c",{"zeta":0,"alpha":"x"}]"#, Some("7")).await;
    assert!(store.all("c").await.unwrap().is_empty());
    write_raw(&store, r#"["c",{}]"#, Some(r#"{"n":1}"#)).await;
    assert_eq!(store.all("c").await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn unencodable_partition_fails_whole_write() {
    let cluster = TestCluster::new().await;
    let store = open(&cluster).await;
    let unencodable: SourcePartition = Arc::new(FieldMap::new().with("day", Value::Date(3)));
    let entries = [(partition(0), Some(offset(5))), (unencodable.clone(), Some(offset(5)))];
    let error = store.write("c", &entries, TIMEOUT).await.unwrap_err();
    assert!(matches!(error, OffsetError::Unstorable { .. }), "{error}");
    assert!(store.all("c").await.unwrap().is_empty());
    let error = ConnectorOffsets::new(Arc::new(store), "c").offset(&unencodable).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Fatal);
}

#[tokio::test(start_paused = true)]
async fn outage_is_retriable() {
    let cluster = TestCluster::new().await;
    let store = open(&cluster).await;
    cluster.faults().set_down(true);
    let error = store.write("c", &[(partition(0), Some(offset(5)))], TIMEOUT).await.unwrap_err();
    assert!(error.is_retriable(), "{error}");
    let error = ConnectorOffsets::new(Arc::new(store), "c").offset(&partition(0)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Retriable);
}

#[tokio::test(start_paused = true)]
async fn offsets_commit_atomically_with_config_record() {
    let cluster = TestCluster::new().await;
    let (store, configs) = (open(&cluster).await, cluster.configs().await);
    let entries = [(partition(0), Some(offset(5))), (partition(1), Some(offset(6)))];
    let records = store.records_for_transaction("c", &entries).await.unwrap().unwrap();
    let rejected = configs.put_with(records.clone(), |_| Err("no")).await;
    assert!(matches!(rejected, Err(CheckedWriteError::Rejected("no"))), "{rejected:?}");
    let nothing = configs.put_with(records.clone(), |_| Ok::<_, String>(Vec::new())).await;
    assert!(nothing.unwrap().is_empty());
    assert!(store.all("c").await.unwrap().is_empty());
    let written = configs.put_with(records, |state| create(state, "a")).await.unwrap();
    assert_eq!(written, [configs.snapshot().connector("a").unwrap().offset], "only config topic offsets are returned");
    assert_eq!(store.all("c").await.unwrap().len(), 2);
    configs.put(|state| create(state, "b")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn savepoints_are_separate_from_connector_offsets() {
    let cluster = TestCluster::new().await;
    let store = open(&cluster).await;
    let savepoint = |name: &str, nonce| {
        let (offsets, topics) = (format!("[{nonce}]"), "{}".into());
        Savepoint { name: name.into(), nonce, saved_ms: 7, offsets, topics }
    };
    for (name, nonce) in [("b", 1), ("a \"x\"", 2), ("b", 3)] {
        savepoints::put(&store, "c", &savepoint(name, nonce), TIMEOUT).await.unwrap();
    }
    let other = open(&cluster).await;
    let all = [savepoint("a \"x\"", 2), savepoint("b", 1), savepoint("b", 3)];
    assert_eq!(savepoints::all(&other, "c").await.unwrap(), all);
    assert!(other.all("c").await.unwrap().is_empty());
    savepoints::remove(&other, "c", &all[1], TIMEOUT).await.unwrap();
    assert_eq!(savepoints::all(&store, "c").await.unwrap(), [all[0].clone(), all[2].clone()]);
}

/// Each acknowledgement takes a second, so sequential writes would take minutes.
#[tokio::test(start_paused = true)]
async fn offsets_of_many_connectors_are_written_together() {
    let cluster = TestCluster::new().await;
    let store = open(&cluster).await;
    cluster.faults().delay_acks(Duration::from_secs(1));
    let started_at = tokio::time::Instant::now();
    let names: Vec<String> = (0..200).map(|number| format!("c-{number}")).collect();
    let entries = [(partition(0), Some(offset(5)))];
    for written in futures_util::future::join_all(names.iter().map(|name| store.write(name, &entries, TIMEOUT))).await {
        written.unwrap();
    }
    assert!(started_at.elapsed() < Duration::from_secs(3), "{:?}", started_at.elapsed());
}

/// If a task is replaced just as it commits, the new task must wait for the outcome of that commit.
#[tokio::test(start_paused = true)]
async fn waits_for_offsets_in_open_transaction() {
    let cluster = TestCluster::new().await;
    let settings = log_settings(Isolation::ReadCommitted);
    let store = TopicOffsetStore::open(cluster.backend.clone(), "offsets", settings).await.unwrap();
    let records = store.records("c", &[(partition(0), Some(offset(5)))]).unwrap();
    let writer = cluster.backend.transactional_writer(&ClientSettings::new(), "task", TIMEOUT).await.unwrap();
    writer.begin().unwrap();
    writer.send(&records).await.unwrap();
    assert_eq!(store.read("c", &[partition(0)]).await.unwrap(), [None]);
    let wait_result = store.await_open_transactions(TIMEOUT).await;
    assert!(wait_result.is_err_and(|error| error.is_retriable()), "the transaction is still open");
    writer.commit(TIMEOUT).await.unwrap();
    store.await_open_transactions(TIMEOUT).await.unwrap();
    assert_eq!(store.read("c", &[partition(0)]).await.unwrap(), [Some(offset(5))]);
}

#[tokio::test(start_paused = true)]
async fn queued_commit_is_discarded_when_the_lease_ends() {
    let cluster = TestCluster::new().await;
    let store = Arc::new(open(&cluster).await);
    let lease_end = tokio::time::Instant::now() + Duration::from_secs(1);
    let lease_left = move || lease_end.saturating_duration_since(tokio::time::Instant::now());
    let offsets = ConnectorOffsets::new(store.clone(), "c").with_lease(lease_left);

    cluster.faults().hold_appends(true);
    let error = offsets.write(&[(partition(0), Some(offset(5)))], TIMEOUT).await.unwrap_err();
    assert!(matches!(error, OffsetError::LeaseEnded), "{error}");

    tokio::time::sleep(Duration::from_millis(1)).await;
    cluster.faults().hold_appends(false);
    assert!(store.all("c").await.unwrap().is_empty());
}

async fn first_three(store: &TopicOffsetStore) -> Vec<Option<SourceOffset>> {
    store.read("c", &[0, 1, 2].map(partition)).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn late_commit_applies_only_to_partitions_that_were_not_changed() {
    let cluster = TestCluster::new().await;
    let store = open(&cluster).await;
    let all_at = |position| [0, 1, 2].map(|shard| (partition(shard), Some(offset(position))));
    store.commit("c", 0, &all_at(50), TIMEOUT).await.unwrap();

    let change = [(partition(0), Some(offset(5))), (partition(1), None)];
    store.change("c", &change, ChangeScope::Listed, TIMEOUT).await.unwrap();
    assert_eq!(first_three(&store).await, [Some(offset(5)), None, Some(offset(50))]);

    store.commit("c", 0, &all_at(60), TIMEOUT).await.unwrap();
    store.commit("c", 0, &[(partition(0), None)], TIMEOUT).await.unwrap();
    for reader in [&store, &open(&cluster).await] {
        assert_eq!(first_three(reader).await, [Some(offset(5)), None, Some(offset(60))]);
        assert_eq!(reader.all("c").await.unwrap().len(), 2);
    }

    store.commit("c", store.epoch("c").await.unwrap(), &all_at(7), TIMEOUT).await.unwrap();
    store.commit("c", 0, &all_at(60), TIMEOUT).await.unwrap();
    assert_eq!(first_three(&store).await, vec![Some(offset(7)); 3]);
}

#[tokio::test(start_paused = true)]
async fn second_reset_deletes_a_hidden_late_commit() {
    let cluster = TestCluster::new().await;
    let store = open(&cluster).await;
    store.change("c", &[], ChangeScope::All, TIMEOUT).await.unwrap();
    store.commit("c", 0, &[(partition(0), Some(offset(60)))], TIMEOUT).await.unwrap();

    let records = store.records_for_change("c", &[], ChangeScope::All).await.unwrap().unwrap();

    let deletion = store.records("c", &[(partition(0), None)]).unwrap().remove(0);
    assert!(records.iter().any(|record| record.key == deletion.key && record.value.is_none()));
}

#[tokio::test(start_paused = true)]
async fn fences_outlast_the_compaction_of_the_changed_offsets() {
    let cluster = TestCluster::new().await;
    let store = open(&cluster).await;
    store.change("c", &[(partition(1), Some(offset(1)))], ChangeScope::Listed, TIMEOUT).await.unwrap();

    // The first record holds the offset itself. Compaction would remove it, because the late commit has the same key.
    let restored = [(partition(0), Some(offset(5))), (partition(1), None)];
    let mut records = store.records_for_change("c", &restored, ChangeScope::All).await.unwrap().unwrap();
    store.log().append(records.split_off(1), TIMEOUT).await.unwrap();

    let late = [0, 1, 2].map(|shard| (partition(shard), Some(offset(60))));
    store.commit("c", 1, &late, TIMEOUT).await.unwrap();
    assert_eq!(first_three(&open(&cluster).await).await, [Some(offset(5)), None, None]);

    // An older release writes no epoch.
    store.write("c", &late, TIMEOUT).await.unwrap();
    assert_eq!(first_three(&store).await, vec![Some(offset(60)); 3]);
}
