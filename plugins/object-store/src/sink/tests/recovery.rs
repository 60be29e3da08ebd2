//! Tests what a task does when the files, the commit log and the consumer group disagree.

use std::ops::Range;
use std::time::Duration;

use connect_api::{Severity, Value};
use tokio::time::sleep;

use super::fixture::{Fixture, LINE_LENGTH, LOG_DIRECTORY, NEW_SCHEMA, UNSUPPORTED, partition, pre_commit, records};
use super::{failure, reset};
use crate::settings::Rotation;
use crate::sink::RunningSink;
use crate::sink::offset_changes::reset_logs;
use crate::store::StoreErrorKind::{Permanent, Transient};

/// Starts a task that writes and commits these offsets.
pub(super) async fn archive(fixture: &Fixture, offsets: Range<i64>) -> RunningSink {
    let mut sink = fixture.start(1);
    sink.put(&records(0, offsets.clone())).await.unwrap();
    assert_eq!(pre_commit(&mut sink, offsets.end).await, offsets.end);

    sink
}

fn remove(fixture: &Fixture, is_removed: impl Fn(&str) -> bool) {
    fixture.store.0.lock().files.retain(|path, _| !is_removed(path));
}

pub(super) fn seek(sink: &RunningSink) -> Option<i64> {
    sink.context.take_requests().rewinds.remove(&partition(0))
}

#[tokio::test(start_paused = true)]
async fn existing_file_is_replaced_only_after_an_offset_change() {
    // Either the check before the commit or the precondition finds the file.
    for can_look in [true, false] {
        let fixture = Fixture::with_flush_size(2);
        fixture.store.0.lock().write("data/0/0/0", "0000100\n".into());
        fixture.store.0.lock().lacks_preconditions = can_look;
        fixture.store.0.lock().hides_files = !can_look;

        let mut sink = fixture.start(1);
        sink.put(&records(0, 0..2)).await.unwrap();
        assert_eq!(pre_commit(&mut sink, 2).await, 0);
        assert!(failure(&mut sink).await.contains("memory://data/0/0/0 already exists"));
        assert_eq!(fixture.files(0), [[100]]);

        fixture.store.0.lock().hides_files = false;
        reset(&sink).await;
        let mut sink = archive(&fixture, 0..2).await;
        assert_eq!(fixture.files(0), [[0, 1]]);

        fixture.store.0.lock().write("data/0/0/2", "0000102\n".into());
        sink.put(&records(0, 2..4)).await.unwrap();
        assert_eq!((pre_commit(&mut sink, 4).await, fixture.offsets(0)), (2, vec![0, 1, 102]));
    }
}

/// Writes an entry of version 0.2.0 for partition 0, after which the file with offsets 2 and 3 was moved away.
pub(super) fn write_old_entry(fixture: &Fixture, epoch: u64) {
    let entry = r#"{"version":1,"topic_id":null,"first_offset":2,"next_offset":4,"max_timestamp":3,
        "files":[{"path":"data/0/0/2","staging":"logs/t/0/uploads/0000000000000001-0.upload","size":16}]}"#;

    fixture
        .store
        .0
        .lock()
        .write(&format!("logs/t/0/log/{epoch:010}-0000000000000001-000000000001.commit"), entry.into());
}

pub(super) async fn warning(sink: &RunningSink) -> String {
    sleep(Duration::from_secs(2)).await;
    let (condition, _) = sink.context.health().report().conditions.remove(0);
    assert_eq!(condition.severity, Severity::Warning);

    condition.message
}

#[tokio::test(start_paused = true)]
async fn dropped_records_after_the_last_file_are_not_a_gap() {
    let fixture = Fixture::with_flush_size(2);
    assert_eq!(pre_commit(&mut archive(&fixture, 0..2).await, 10).await, 10);

    assert_eq!(seek(&archive(&fixture, 10..12).await), None);
}

#[tokio::test(start_paused = true)]
async fn removed_marker_does_not_count_as_a_publication() {
    for is_file_system in [false, true] {
        let fixture = Fixture::with_flush_size(2);
        let mut sink = fixture.start(1);
        fixture.store.0.lock().failing.insert("publish", Transient);
        sink.put(&records(0, 0..2)).await.unwrap();
        assert_eq!(pre_commit(&mut sink, 2).await, 0);
        drop(sink);

        remove(&fixture, |path| path.ends_with(".upload"));
        fixture.store.0.lock().failing.clear();
        if !is_file_system {
            archive(&fixture, 0..4).await;
            assert_eq!(fixture.files(0), [[0, 1], [2, 3]]);
            continue;
        }

        fixture.store.0.lock().is_file_system = true;
        fixture.store.0.lock().uploads.clear();
        for _ in 0..2 {
            assert!(failure(&mut fixture.start(1)).await.contains("was committed, but"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn starting_over_fails_but_a_crash_with_a_loader_does_not() {
    let fixture = Fixture::with_flush_size(2);
    let mut sink = archive(&fixture, 0..2).await;
    sink.put(&records(0, 2..6)).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    drop(sink);
    remove(&fixture, |path| path.starts_with("data/"));

    for _ in 0..2 {
        let message = failure(&mut fixture.start(1)).await;
        assert!(message.contains("reset its offsets") && message.contains("offset to 6"), "{message}");
    }

    let sink = archive(&fixture, 2..8).await;
    assert_eq!(fixture.files(0), [[6, 7]]);

    reset(&sink).await;
    archive(&fixture, 0..8).await;
    assert_eq!(fixture.offsets(0), Vec::from_iter(0..8));
}

#[tokio::test(start_paused = true)]
async fn publication_is_recorded_if_markers_cannot_be_deleted() {
    let fixture = Fixture::with_flush_size(2);
    fixture.store.0.lock().failing.insert("delete", Permanent);
    archive(&fixture, 0..2).await;
    remove(&fixture, |path| path.starts_with("data/"));

    archive(&fixture, 2..4).await;

    assert_eq!(fixture.files(0), [[2, 3]]);
}

#[tokio::test(start_paused = true)]
async fn group_offset_proves_a_publication_of_the_first_revision() {
    let fixture = Fixture::with_flush_size(2);
    let entry = r#"{"version":1,"topic_id":null,"first_offset":0,"next_offset":2,"max_timestamp":1,
        "files":[{"path":"data/0/0/0","staging":"logs/t/0/uploads/0000000000000001-0.upload","size":16}]}"#;
    fixture.store.0.lock().write("logs/t/0/log/0000000001-0000000000000001-000000000001.commit", entry.into());
    fixture.store.0.lock().write("logs/t/0/uploads/0000000000000001-0.upload", "".into());

    for _ in 0..2 {
        let mut sink = fixture.start(1);
        sleep(Duration::from_secs(60)).await;
        assert!(failure(&mut sink).await.contains("was committed, but"));
    }

    archive(&fixture, 2..4).await;
}

#[tokio::test(start_paused = true)]
async fn stale_names_in_the_log_do_not_hide_a_publication() {
    const STALE: &str = "logs/t/0/log/0000000001-0000000000000001-000000000007.commit";
    let fixture = Fixture::with_flush_size(2);
    archive(&fixture, 0..2).await;
    archive(&fixture, 2..4).await;
    fixture.store.0.lock().write(STALE, "{}".into());
    remove(&fixture, |path| path.starts_with("data/"));

    let _owner = archive(&fixture, 4..6).await;

    fixture.store.0.lock().write(STALE, "{}".into());
    sleep(Duration::from_secs(10)).await;
    assert!(!fixture.store.0.lock().files.contains_key(STALE));
}

#[tokio::test(start_paused = true)]
async fn columns_are_decided_once_for_all_partitions() {
    for is_old in [true, false] {
        let mut fixture = Fixture::with_flush_size(2);
        fixture.columns.reserved.push("year".into());
        if is_old {
            write_old_entry(&fixture, 1);
        }

        for (number, epoch) in [(1, 10), (2, 20)] {
            let mut sink = fixture.start(0);
            sink.open(&[partition(number)]);
            sink.put(&records(number, 0..1)).await.unwrap();
            assert_eq!(sink.files.lock().partitions[&partition(number)].keeps_columns(), is_old);

            write_old_entry(&fixture, epoch);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn crash_with_a_loader_is_recognised_while_an_offset_commit_is_in_flight() {
    let fixture = Fixture::with_flush_size(2);
    let mut sink = archive(&fixture, 0..2).await;
    sink.put(&records(0, 2..4)).await.unwrap();
    assert_eq!(pre_commit(&mut sink, 4).await, 4);
    sink.put(&records(0, 4..6)).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    remove(&fixture, |path| path.starts_with("data/"));

    archive(&fixture, 2..8).await;

    assert_eq!(fixture.files(0), [[6, 7]]);
}

#[tokio::test(start_paused = true)]
async fn crash_with_a_loader_is_recognised_after_an_offset_change() {
    let fixture = Fixture::with_flush_size(2);
    reset_logs(&fixture.start(0).client, LOG_DIRECTORY, [(partition(0), Some(4))].into()).await.unwrap();
    archive(&fixture, 4..6).await;
    remove(&fixture, |path| path.starts_with("data/"));

    archive(&fixture, 4..8).await;

    assert_eq!(fixture.files(0), [[6, 7]]);
}

#[tokio::test(start_paused = true)]
async fn crash_with_a_loader_is_a_warning_after_an_upgrade() {
    let fixture = Fixture::with_flush_size(2);
    write_old_entry(&fixture, 1);
    assert!(failure(&mut fixture.start(1)).await.contains("reset its offsets"));

    let sink = archive(&fixture, 1..6).await;

    assert!(warning(&sink).await.contains("offsets 1 to 3 are skipped"));
    assert_eq!(fixture.files(0), [[4, 5]]);
}

#[tokio::test(start_paused = true)]
async fn each_schema_has_an_open_file() {
    let fixture =
        Fixture::new(Rotation { partition_records: Some(4), keeps_schemas_open: true, ..Rotation::default() });
    let (mut sink, mut batch) = (fixture.start(1), records(0, 0..4));
    batch[1].value.value = NEW_SCHEMA;

    sink.put(&batch[..3]).await.unwrap();
    assert_eq!((pre_commit(&mut sink, 3).await, fixture.files(0).len()), (0, 0));

    sink.put(&batch[3..]).await.unwrap();
    assert_eq!((pre_commit(&mut sink, 4).await, fixture.files(0)), (4, vec![vec![0], vec![1, 2, 3]]));
}

#[tokio::test(start_paused = true)]
async fn dropped_records_are_a_warning_for_a_while() {
    let (mut fixture, mut batch) = (Fixture::with_flush_size(1), records(0, 0..2));
    fixture.props.insert("errors.tolerance".into(), "all".into());
    (batch[0].value.value, batch[1].value.value) = (UNSUPPORTED, Value::Null);
    let mut sink = fixture.start(1);
    sink.put(&batch).await.unwrap();

    sleep(Duration::from_secs(2)).await;
    let (condition, _) = sink.context.health().report().conditions.remove(0);
    assert!(
        condition.severity == Severity::Warning && condition.message.contains("dropped 1 records"),
        "{condition:?}"
    );

    sleep(Duration::from_secs(601)).await;
    assert_eq!(sink.context.health().report().conditions, []);
}

#[tokio::test(start_paused = true)]
async fn lost_upload_is_repeated_without_the_other_files_of_its_entry() {
    let fixture = Fixture { groups: 2, ..Fixture::with_flush_size(4) };
    fixture.store.0.lock().conflicts = vec!["data/0/1/1".into(); 2];

    drop(archive(&fixture, 0..8).await);

    assert_eq!(fixture.offsets(0), Vec::from_iter(0..8));
    assert!(fixture.store.0.lock().conflicts.is_empty());
    assert!(!fixture.store.0.lock().files.keys().any(|path| path.ends_with(".upload")));

    archive(&fixture, 0..12).await;
    assert_eq!(fixture.offsets(0), Vec::from_iter(0..12));
}

#[tokio::test(start_paused = true)]
async fn lost_upload_of_a_large_file_makes_the_task_read_its_records_again() {
    let fixture = Fixture { part_size: LINE_LENGTH, ..Fixture::with_flush_size(4) };
    fixture.store.0.lock().conflicts = vec!["data/0/0/4".into()];
    let mut sink = archive(&fixture, 0..4).await;

    sink.put(&records(0, 4..8)).await.unwrap();
    assert_eq!(pre_commit(&mut sink, 8).await, 4);
    assert!(sink.put(&[]).await.unwrap_err().is_retriable());
    assert_eq!(seek(&sink), Some(4));

    sink.put(&records(0, 4..8)).await.unwrap();
    assert_eq!((pre_commit(&mut sink, 8).await, fixture.offsets(0)), (8, Vec::from_iter(0..8)));
}

#[tokio::test(start_paused = true)]
async fn log_of_an_idle_partition_outlives_a_lifecycle_rule() {
    let fixture = Fixture::with_flush_size(2);
    let sink = archive(&fixture, 0..4).await;

    let old: Vec<String> = fixture.store.0.lock().files.keys().cloned().collect();
    sleep(Duration::from_secs(23 * 60 * 60)).await;
    remove(&fixture, |path| path.starts_with(LOG_DIRECTORY) && old.iter().any(|it| it == path));
    drop(sink);

    archive(&fixture, 0..6).await;
    assert_eq!(fixture.offsets(0), Vec::from_iter(0..6));
}
