mod fixture;
mod gaps;
mod health;
mod memory_store;
mod recovery;
mod simulation;

use std::time::Duration;

use connect_api::{ErrorKind, Value};
use tokio::time::sleep;

use self::fixture::{Fixture, LINE_LENGTH, LOG_DIRECTORY, NEW_SCHEMA, UNSUPPORTED, partition, pre_commit, records};
use super::RunningSink;
use super::memory::MemoryBudget;
use super::offset_changes::reset_logs;
use crate::settings::Rotation;
use crate::store::StoreErrorKind;

async fn reset(sink: &RunningSink) {
    reset_logs(&sink.client, LOG_DIRECTORY, Default::default()).await.unwrap();
}

/// Returns the message with which the task fails.
async fn failure(sink: &mut RunningSink) -> String {
    let error = sink.put(&records(0, 0..1)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    error.to_string()
}

#[tokio::test(start_paused = true)]
async fn only_published_files_are_committed() {
    let fixture = Fixture::with_flush_size(3);
    let mut sink = fixture.start(1);
    sink.put(&records(0, 5..12)).await.unwrap();
    assert_eq!(pre_commit(&mut sink, 12).await, 11);
    assert_eq!(fixture.files(0), [[5, 6, 7], [8, 9, 10]]);

    fixture.store.0.lock().failing.insert("publish", StoreErrorKind::Transient);
    sink.put(&records(0, 12..14)).await.unwrap();
    assert_eq!(pre_commit(&mut sink, 14).await, 11);
    fixture.store.0.lock().failing.clear();
    sleep(Duration::from_secs(60)).await;
    // A transformation dropped the records up to 20.
    assert_eq!(pre_commit(&mut sink, 20).await, 20);
}

#[tokio::test]
async fn quiet_partition_gets_its_file_without_another_put() {
    let fixture = Fixture::new(Rotation { interval: Some(Duration::from_millis(20)), ..Rotation::default() });
    let mut sink = fixture.start(1);
    sink.put(&records(0, 0..1)).await.unwrap();
    let mut status = sink.files.lock().partitions[&partition(0)].status().clone();
    let published = status.wait_for(|status| status.published == Some(1));
    tokio::time::timeout(Duration::from_secs(30), published).await.unwrap().unwrap();
    assert_eq!(fixture.files(0), [[0]]);
}

#[tokio::test(start_paused = true)]
async fn record_time_and_schema_changes_end_files() {
    let fixture = Fixture::new(Rotation { interval: Some(Duration::from_secs(3600)), ..Rotation::default() });
    let (mut sink, mut batch) = (fixture.start(1), records(0, 0..6));
    batch[2].value.value = NEW_SCHEMA;
    batch[3].value.value = Value::Null;
    batch[5].timestamp = Some(2 + 3_600_000);
    sink.put(&batch).await.unwrap();
    assert_eq!(pre_commit(&mut sink, 6).await, 5);
    assert_eq!(fixture.files(0), [[0, 1], [2, 4]]);
}

#[tokio::test(start_paused = true)]
async fn large_file_is_uploaded_in_equal_parts_while_it_is_open() {
    let fixture = Fixture { part_size: 100, ..Fixture::with_flush_size(40) };
    fixture.store.0.lock().min_part_size = 50;
    let mut sink = fixture.start(1);
    sink.put(&records(0, 0..39)).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(fixture.store.0.lock().uploads.values().map(|parts| parts.len()).collect::<Vec<_>>(), [3]);
    assert!(fixture.files(0).is_empty());
    sink.put(&records(0, 39..40)).await.unwrap();
    assert_eq!(pre_commit(&mut sink, 40).await, 40);
    assert_eq!(fixture.store.0.lock().part_sizes["data/0/0/0"], [100, 100, 100, 40 * LINE_LENGTH - 300]);
    assert_eq!(fixture.offsets(0), Vec::from_iter(0..40));
}

#[tokio::test(start_paused = true)]
async fn closing_discards_the_uploads_of_open_files() {
    let fixture = Fixture { part_size: LINE_LENGTH, ..Fixture::with_flush_size(10) };
    let mut sink = fixture.start(1);
    sink.put(&records(0, 0..5)).await.unwrap();
    assert_eq!(pre_commit(&mut sink, 5).await, 0);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(fixture.store.0.lock().uploads.len(), 1);
    sink.close(&[partition(0)]).await;
    assert!(fixture.store.0.lock().uploads.is_empty() && fixture.files(0).is_empty());
}

#[tokio::test(start_paused = true)]
async fn only_the_latest_owner_removes_the_uploads_of_others() {
    let fixture = Fixture { part_size: LINE_LENGTH, ..Fixture::with_flush_size(3) };
    let mut owners = Vec::new();
    for _ in 0..3 {
        owners.push(fixture.start(1));
        sleep(Duration::from_secs(10)).await;
    }
    // The first owner commits a file after it was fenced, and the last one has an open file. The second is idle.
    owners[0].put(&records(0, 0..3)).await.unwrap();
    owners[2].put(&records(0, 0..2)).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(fixture.store.0.lock().uploads.len(), 2);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(fixture.store.0.lock().uploads.len(), 1);

    owners[2].put(&records(0, 2..3)).await.unwrap();
    assert_eq!((pre_commit(&mut owners[2], 3).await, fixture.files(0)), (3, vec![vec![0, 1, 2]]));
    assert_eq!(fixture.store.0.lock().files.keys().filter(|path| path.starts_with(LOG_DIRECTORY)).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn idle_task_gives_up_memory_to_a_busy_one() {
    let idle = Fixture { budget: MemoryBudget::new(80_000), ..Fixture::new(Rotation::default()) };
    let busy = Fixture { budget: idle.budget.clone(), ..Fixture::new(Rotation::default()) };
    // Files this small cannot be uploaded in parts.
    idle.store.0.lock().min_part_size = 1 << 20;
    let (mut idle_sink, mut busy_sink) = (idle.start(1), busy.start(1));
    idle_sink.put(&records(0, 0..4000)).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert!(idle.files(0).is_empty());
    busy_sink.put(&records(0, 0..1000)).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!((idle.offsets(0).len(), busy.offsets(0).len()), (4000, 0));
}

#[tokio::test(start_paused = true)]
async fn files_stay_open_under_memory_pressure_if_parts_can_be_uploaded() {
    let fixture = Fixture { budget: MemoryBudget::new(20_000), ..Fixture::with_flush_size(5000) };
    let mut sink = fixture.start(2);
    for start in (0..5000).step_by(100) {
        sink.put(&[records(0, start..start + 100), records(1, start..start + 100)].concat()).await.unwrap();
        assert!(sink.files.lock().partitions.values().map(|writer| writer.batch().memory()).sum::<usize>() <= 10_000);
    }
    pre_commit(&mut sink, 5000).await;
    assert_eq!([fixture.files(0), fixture.files(1)], [0, 1].map(|_| vec![Vec::from_iter(0..5000)]));
}

#[tokio::test(start_paused = true)]
async fn outage_causes_backpressure_with_its_cause() {
    let fixture = Fixture { budget: MemoryBudget::new(20_000), ..Fixture::with_flush_size(1) };
    let mut sink = fixture.start(1);
    fixture.store.0.lock().failing.insert("write_part", StoreErrorKind::Transient);
    sink.put(&records(0, 0..10)).await.unwrap();
    let error = sink.put(&records(0, 10..20)).await.unwrap_err();
    assert!(error.is_retriable() && error.message().contains("write_part failed"), "{error}");
    fixture.store.0.lock().failing.clear();
    sleep(Duration::from_secs(60)).await;
    sink.put(&records(0, 10..20)).await.unwrap();
    assert_eq!(pre_commit(&mut sink, 20).await, 20);
    assert_eq!(fixture.offsets(0), Vec::from_iter(0..20));
}

#[tokio::test(start_paused = true)]
async fn denied_write_fails_the_task_but_denied_deletion_does_not() {
    let fixture = Fixture::with_flush_size(1);
    fixture.store.0.lock().failing.insert("delete", StoreErrorKind::Permanent);
    for end in [2, 4] {
        let mut sink = fixture.start(1);
        sink.put(&records(0, 0..end)).await.unwrap();
        assert_eq!(pre_commit(&mut sink, end).await, end);
    }
    assert_eq!(fixture.files(0), [[0], [1], [2], [3]]);
    fixture.store.0.lock().failing.insert("put", StoreErrorKind::Permanent);
    assert_eq!(failure(&mut fixture.start(1)).await, "cannot write t-0: put failed");
}

#[tokio::test(start_paused = true)]
async fn unsupported_record_follows_the_error_tolerance() {
    let (mut fixture, mut batch) = (Fixture::with_flush_size(2), records(0, 0..4));
    batch[1].value.value = UNSUPPORTED;
    let mut sink = fixture.start(1);
    let error = sink.put(&batch).await.unwrap_err();
    assert!(error.message().contains("t-0 at offset 1 cannot be written: the value is not a number"), "{error}");
    assert_eq!(pre_commit(&mut sink, 0).await, 0);

    fixture.props.insert("errors.tolerance".into(), "all".into());
    let mut sink = fixture.start(1);
    sink.put(&batch).await.unwrap();
    assert_eq!((pre_commit(&mut sink, 4).await, fixture.files(0)), (4, vec![vec![0], vec![2, 3]]));
}

#[tokio::test(start_paused = true)]
async fn field_named_like_a_directory_fails_the_task_and_drops_nothing() {
    for has_reporter in [false, true] {
        let mut fixture = Fixture { has_reporter, ..Fixture::with_flush_size(2) };
        fixture.props.insert("errors.tolerance".into(), "all".into());
        fixture.columns.reserved.push("year".into());

        let mut batch = records(0, 0..2);
        batch[1].value.value = vec![(Value::text("year"), Value::Int64(1999))].into();

        let mut sink = fixture.start(1);
        sink.put(&batch[..1]).await.unwrap();
        let error = sink.put(&batch[1..]).await.unwrap_err();

        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(sink.context.take_errant_records().is_empty());
        assert_eq!(pre_commit(&mut sink, 1).await, 0);
        drop(sink);

        fixture.columns.are_kept = Some(true);
        let mut sink = fixture.start(1);
        sink.put(&batch).await.unwrap();

        assert_eq!(pre_commit(&mut sink, 2).await, 2);
        assert_eq!(fixture.offsets(0), [0, 1]);
    }
}

#[tokio::test(start_paused = true)]
async fn records_before_a_fatal_one_are_published() {
    for has_reporter in [false, true] {
        let (fixture, mut batch) = (Fixture::with_flush_size(10), records(0, 0..4));
        batch[2].value.value = UNSUPPORTED;
        let mut sink = fixture.start(0);
        sink.context.accept_errant_records(false);
        sink.files.lock().rejections.reporter = sink.context.errant_record_reporter().filter(|_| has_reporter);
        sink.open(&[partition(0)]);
        sink.put(&batch[..2]).await.unwrap();
        assert!(!sink.put(&batch[2..]).await.unwrap_err().is_retriable());
        assert_eq!((pre_commit(&mut sink, 2).await, fixture.files(0)), (2, vec![vec![0, 1]]));
    }
}

#[tokio::test(start_paused = true)]
async fn commit_waits_for_the_dead_letter_queue() {
    let (fixture, mut batch) = (Fixture { has_reporter: true, ..Fixture::with_flush_size(2) }, records(0, 0..3));
    batch[1].value.value = UNSUPPORTED;
    let mut sink = fixture.start(1);
    sink.put(&batch).await.unwrap();
    assert_eq!((pre_commit(&mut sink, 3).await, fixture.files(0).len()), (0, 0));
    assert_eq!(sink.context.take_errant_records().len(), 1);
    sink.context.copies_stored(true);
    assert_eq!((pre_commit(&mut sink, 3).await, fixture.files(0)), (3, vec![vec![0, 2]]));
}

#[tokio::test(start_paused = true)]
async fn recreated_or_truncated_topic_fails_until_the_offsets_are_reset() {
    let mut fixture = Fixture::with_flush_size(2);
    let mut sink = fixture.start(1);
    sink.put(&records(0, 0..2)).await.unwrap();
    pre_commit(&mut sink, 2).await;

    let mut newer = records(0, 0..2);
    newer[0].timestamp = Some(2);
    assert!(fixture.start(1).put(&newer).await.unwrap_err().message().contains("truncated or recreated"));
    fixture.topic_id = 2;
    assert!(failure(&mut fixture.start(1)).await.contains("the topic t was deleted and recreated"));
    assert_eq!(fixture.store.0.lock().replaced_files, 0);

    reset(&sink).await;
    let mut sink = fixture.start(1);
    sink.put(&newer).await.unwrap();
    assert_eq!(pre_commit(&mut sink, 2).await, 2);
    assert_eq!(fixture.store.0.lock().replaced_files, 1);
}

#[tokio::test(start_paused = true)]
async fn expired_upload_is_reported_but_a_moved_file_is_not() {
    let fixture = Fixture::with_flush_size(2);
    let mut sink = fixture.start(1);
    sink.put(&records(0, 0..2)).await.unwrap();
    pre_commit(&mut sink, 2).await;
    fixture.store.0.lock().files.remove("data/0/0/0").unwrap();

    let mut sink = fixture.start(1);
    fixture.store.0.lock().failing.insert("publish", StoreErrorKind::Transient);
    sink.put(&records(0, 2..4)).await.unwrap();
    assert_eq!(pre_commit(&mut sink, 4).await, 2);
    drop(sink);
    fixture.store.0.lock().uploads.clear();
    fixture.store.0.lock().failing.clear();

    // The error must survive a restart.
    for _ in 0..2 {
        let message = failure(&mut fixture.start(1)).await;
        assert!(message.contains("memory://data/0/0/2 was committed") && message.contains("set it to 2"), "{message}");
    }
    reset(&fixture.start(0)).await;
    let mut sink = fixture.start(1);
    sink.put(&records(0, 2..4)).await.unwrap();
    assert_eq!((pre_commit(&mut sink, 4).await, fixture.files(0)), (4, vec![vec![2, 3]]));
}

#[tokio::test(start_paused = true)]
async fn outage_is_reported_while_the_topic_is_quiet() {
    let fixture = Fixture::with_flush_size(1);
    let mut sink = fixture.start(1);
    fixture.store.0.lock().failing.insert("publish", StoreErrorKind::Transient);
    sink.put(&records(0, 0..1)).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    sink.put(&[]).await.unwrap();
    sleep(Duration::from_secs(60)).await;
    let error = sink.put(&[]).await.unwrap_err();
    assert!(error.is_retriable() && error.message().contains("publish failed"), "{error}");
    assert_eq!(sink.context.take_timeout(), Some(super::IDLE_INTERVAL));

    // The failing request is cancelled.
    sink.close(&[partition(0)]).await;
    sleep(Duration::from_secs(1)).await;
    sink.put(&[]).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn replay_waits_for_a_slow_store() {
    let mut fixture = Fixture::new(Rotation::default());
    fixture.props.insert("errors.deadletterqueue.topic.name".into(), "t".into());
    let mut sink = fixture.start(1);
    sink.put(&records(0, 0..3)).await.unwrap();
    fixture.store.0.lock().failing.insert("publish", StoreErrorKind::Transient);
    let recover = async {
        sleep(Duration::from_secs(5)).await;
        fixture.store.0.lock().failing.clear();
    };
    assert_eq!(tokio::join!(pre_commit(&mut sink, 3), recover).0, 3);
    assert_eq!(fixture.files(0), [[0, 1, 2]]);
}

#[tokio::test(start_paused = true)]
async fn recreated_topic_names_the_log_whose_deletion_clears_the_error() {
    let mut fixture = Fixture::with_flush_size(1);
    let mut sink = fixture.start(1);
    sink.put(&records(0, 0..1)).await.unwrap();
    pre_commit(&mut sink, 1).await;
    fixture.topic_id = 2;
    assert!(failure(&mut fixture.start(1)).await.contains("delete memory://logs/t/0/log "));
    fixture.store.0.lock().files.retain(|path, _| !path.starts_with("logs/t/0/log/"));
    fixture.start(1).put(&records(0, 0..1)).await.unwrap();
}
