//! Tests that the embedded store loses no acknowledged data when the disk is full, and that writes resume once space is
//! available.

use super::cleanup::{NOW, try_cleanup};
use super::*;
use crate::BackendError;

/// Less than the space that the store reserves, so no records fit.
const LOW_FREE_BYTES: u64 = 1_000_000;

fn expect_retriable_error(acks: &[Ack]) -> String {
    match acks {
        [Ack::Failed { error: error @ BackendError::Retriable(_), .. }] => error.to_string(),
        acks => panic!("{acks:?}"),
    }
}

async fn check_full_disk(set_disk_full: impl Fn(&SimulatedDisk, bool), can_commit_offsets_while_full: bool) {
    let disk = SimulatedDisk::new();
    let backend = start(&disk).unwrap();
    let writer = writer(&backend);
    send(&writer, &[keyed("k", Some("first"), 1)]).await;
    set_disk_full(&disk, true);
    for _ in 0..3 {
        let error = expect_retriable_error(&send(&writer, &[keyed("k", Some("lost"), 2)]).await);
        assert!(error.contains("/simulated/store.redb"), "{error}");
        let commit = backend.committed_offsets().commit("group", &[(TopicPartition::new(TOPIC, 0), 1)]).await;
        assert_eq!(commit.is_ok(), can_commit_offsets_while_full, "{commit:?}");
    }
    // Recent records are cached in memory, so they stay readable while the disk is full.
    assert_eq!(values(&backend, Isolation::ReadCommitted).await, ["first"]);
    set_disk_full(&disk, false);
    let acks = send(&writer, &[keyed("k", Some("second"), 3)]).await;
    assert!(matches!(acks[..], [Ack::Delivered { count: 1, offset: 1, .. }]), "{acks:?}");
    let commit = backend.committed_offsets().commit("group", &[(TopicPartition::new(TOPIC, 0), 2)]).await;
    commit.unwrap();
    let reopened = start(&disk.after_power_loss()).unwrap();
    assert_eq!(values(&reopened, Isolation::ReadCommitted).await, ["first", "second"]);
    let partitions = [TopicPartition::new(TOPIC, 0)];
    assert_eq!(reopened.committed_offsets().committed("group", &partitions).await.unwrap(), [Some(2)]);
}

#[tokio::test]
async fn low_disk_space_rejects_records_but_allows_offsets() {
    let can_commit_offsets = true;
    check_full_disk(|disk, full| disk.set_free_bytes(if full { LOW_FREE_BYTES } else { u64::MAX }), can_commit_offsets)
        .await;
}

#[tokio::test]
async fn partial_write_is_rolled_back() {
    let can_commit_offsets = false;
    check_full_disk(SimulatedDisk::set_full, can_commit_offsets).await;
}

/// Commands such as deleting a topic free space. They must therefore succeed even if they are written together with
/// records that do not fit.
#[tokio::test]
async fn offsets_commit_when_concurrent_records_do_not_fit() {
    let disk = SimulatedDisk::new();
    let backend = start(&disk).unwrap();
    let (one, two, offsets) = (writer(&backend), writer(&backend), backend.committed_offsets());
    send(&one, &[keyed("k", Some("first"), 1)]).await;
    disk.set_free_bytes(LOW_FREE_BYTES);
    for offset in 0..3 {
        let (lost, new_offsets) = ([keyed("k", Some("lost"), 2)], [(TopicPartition::new(TOPIC, 0), offset)]);
        let (first, second, commit) =
            tokio::join!(send(&one, &lost), send(&two, &lost), offsets.commit("group", &new_offsets));
        assert!([first, second].iter().all(|acks| expect_retriable_error(acks).contains("/simulated/store.redb")));
        commit.unwrap();
    }
    backend.admin().delete_topic(TOPIC).await.unwrap();
}

#[tokio::test]
async fn offsets_commit_when_concurrent_transaction_does_not_fit() {
    let disk = SimulatedDisk::new();
    let backend = start(&disk).unwrap();
    let (offsets, settings) = (backend.committed_offsets(), ClientSettings::new());
    let transaction = backend.transactional_writer(&settings, "id", TIMEOUT).await.unwrap();
    transaction.begin().unwrap();
    disk.set_free_bytes(LOW_FREE_BYTES);
    let (lost, new_offsets) = ([keyed("k", Some("lost"), 1)], [(TopicPartition::new(TOPIC, 0), 1)]);
    // The last two requests queue up while the first is syncing and are then written together.
    let held = disk.hold_next_sync();
    let release = async {
        held.reached().await;
        drop(held);
    };
    let (first, sent, second, ()) = tokio::join!(
        offsets.commit("one", &new_offsets),
        transaction.send(&lost),
        offsets.commit("two", &new_offsets),
        release
    );
    assert!(matches!(&sent, Err(BackendError::Retriable(text)) if text.contains("cannot grow")), "{sent:?}");
    first.and(second).unwrap();
    transaction.abort(TIMEOUT).await.unwrap();
    disk.set_free_bytes(u64::MAX);
    transaction.begin().unwrap();
    transaction.send(&lost).await.unwrap();
    transaction.commit(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn compaction_waits_for_disk_space() {
    let disk = SimulatedDisk::new();
    let backend = start(&disk).unwrap();
    create_topic(&backend, &[("cleanup.policy", "compact")]).await;
    send(&writer(&backend), &[keyed("a", Some("1"), 1), keyed("a", Some("2"), 1)]).await;
    disk.set_free_bytes(LOW_FREE_BYTES);
    let error = try_cleanup(&backend, NOW).await.unwrap_err().to_string();
    assert!(error.contains("cannot grow"), "{error}");
    assert_eq!(values(&backend, Isolation::ReadCommitted).await, ["1", "2"]);
    disk.set_free_bytes(u64::MAX);
    try_cleanup(&backend, NOW).await.unwrap();
    assert_eq!(values(&backend, Isolation::ReadCommitted).await, ["2"]);
}

/// Number of records in the deleted topic. Their total size exceeds the reserved disk space.
const DELETED_RECORDS: usize = 160;

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn deleted_topic_counts_as_used_space_until_purged() {
    let disk = SimulatedDisk::new();
    let backend = start(&disk).unwrap();
    let writer = writer(&backend);
    let record = [keyed("k", Some(&"v".repeat(LARGE_BYTES)), NOW)];
    for _ in 0..DELETED_RECORDS {
        send(&writer, &record).await;
    }
    disk.set_free_bytes(0);
    // Use up the free space inside the file.
    while matches!(send(&writer, &record).await[..], [Ack::Delivered { .. }]) {}
    let other = [ProducerRecord { topic: "other".into(), ..keyed("k", Some(&"v".repeat(LARGE_BYTES)), NOW) }];
    backend.admin().delete_topic(TOPIC).await.unwrap();
    expect_retriable_error(&send(&writer, &other).await);
    let deleted = backend.store.view().meta.deleted.clone();
    assert!(deleted.values().all(|bytes| *bytes > (DELETED_RECORDS * LARGE_BYTES) as u64), "{deleted:?}");
    // The size of the deleted topic survives a reopen.
    let disk = disk.after_kill();
    disk.set_free_bytes(0);
    let backend = start(&disk).unwrap();
    assert_eq!(backend.store.view().meta.deleted, deleted);
    try_cleanup(&backend, NOW).await.unwrap();
    let acks = send(&super::writer(&backend), &other).await;
    assert!(matches!(acks[..], [Ack::Delivered { .. }]), "{acks:?}");
}
