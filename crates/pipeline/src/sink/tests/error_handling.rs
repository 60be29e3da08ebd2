//! Tests for how a sink skips bad records, retries them, and copies them to the dead letter queue. The fixture's
//! "script" controls the fake task and records its calls. A "tolerant" sink has `errors.tolerance=all`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use connect_api::{ConnectError, JavaException, TimestampType};

use super::SECOND;
use super::fixture::{SinkFixture, at, offsets};
use crate::control::Directive;
use crate::convert::Converters;
use crate::errors::{ErrorHandling, ErrorSettings};
use crate::phase::Phase;
use crate::phase_cell::PhaseCell;
use crate::remote_chain::Chain;
use crate::sink::batch::CurrentBatch;
use crate::sink::prefetch::Prefetcher;
use crate::sink::progress::SinkProgress;
use crate::stall::StallCause;
use crate::test_converters::{self, BAD, RejectingChain};
use crate::topic_tracker::TopicTracker;
use connect_backend::{ConsumerRecord, ReadBatch};
use connect_metrics::{Metrics, TaskKind};

/// Returns settings that skip bad records.
fn tolerant() -> ErrorSettings {
    ErrorSettings { tolerates: true, ..ErrorSettings::default() }
}

/// Returns a sink with three records, of which the second is bad.
async fn fixture(errors: ErrorSettings) -> SinkFixture {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write_values("t", 0, &["v", BAD, "v"]);
    fixture.errors = errors;
    fixture
}

/// Returns the original offsets from the dead letters' headers.
fn original_offsets(dead_letters: &[ConsumerRecord]) -> Vec<String> {
    let offset = |dead_letter: &ConsumerRecord| {
        let (_, offset) = dead_letter.headers.iter().find(|(name, _)| name == "__connect.errors.offset").unwrap();
        String::from_utf8(offset.as_ref().unwrap().to_vec()).unwrap()
    };
    dead_letters.iter().map(offset).collect()
}

#[tokio::test(start_paused = true)]
async fn bad_record_is_skipped_and_dead_lettered() {
    let mut fixture = fixture(tolerant()).await;
    fixture.enable_dead_letter_queue("letters");
    fixture.start();
    fixture.wait_until("the good records arrive", |script| script.offsets_of("t", 0) == [0, 2]).await;
    fixture.commit_until("t", 0, 3).await;
    let dead_letters = fixture.records("letters").await;
    assert_eq!(original_offsets(&dead_letters), ["1"]);
    assert_eq!(
        (dead_letters[0].value.as_deref(), dead_letters[0].key.as_deref()),
        (Some(BAD.as_bytes()), Some(&[0][..]))
    );
    let skipped = fixture.series("task_error_records_skipped_total");
    assert!(skipped[0].ends_with(" 1"), "{skipped:?}");
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn bad_record_is_skipped_without_a_queue() {
    let mut fixture = fixture(tolerant()).await;
    fixture.start();
    fixture.commit_until("t", 0, 3).await;
    assert_eq!(fixture.script().offsets_of("t", 0), [0, 2]);
    fixture.stop().await;
}

/// A failed flush causes all records to be read again.
#[tokio::test(start_paused = true)]
async fn redelivered_bad_record_is_dead_lettered_once() {
    let mut fixture = fixture(tolerant()).await;
    fixture.enable_dead_letter_queue("letters");
    fixture.script().pre_commit_results.push_back(Err(ConnectError::fatal("disk full")));
    fixture.start();
    fixture.wait_until("the good records arrive", |script| script.offsets_of("t", 0) == [0, 2]).await;
    fixture.commit_signal.raise();
    fixture.wait_until("the records are redelivered", |script| script.offsets_of("t", 0) == [0, 2, 0, 2]).await;
    fixture.commit_until("t", 0, 3).await;
    assert_eq!(original_offsets(&fixture.records("letters").await), ["1"]);
    fixture.stop().await;
}

/// If the commit did not wait, a crash could leave a record missing from both the target system and the queue.
#[tokio::test(start_paused = true)]
async fn commit_waits_for_dead_letter_acknowledgement() {
    let mut fixture = fixture(tolerant()).await;
    fixture.enable_dead_letter_queue("letters");
    fixture.faults.hold_acks(true);
    fixture.start();
    fixture.wait_until("the good records arrive", |script| script.offsets_of("t", 0) == [0, 2]).await;
    fixture.commit_signal.raise();
    fixture.advance(60 * SECOND).await;
    assert_eq!(fixture.committed("t", 0).await, None);
    // Records keep flowing in the meantime.
    fixture.write("t", 0, 1);
    fixture.wait_until("the next record arrives", |script| script.offsets_of("t", 0) == [0, 2, 3]).await;
    assert!(fixture.stop().await < 3 * SECOND);
    assert_eq!(fixture.committed("t", 0).await, None, "nothing is committed at shutdown either");
    fixture.faults.hold_acks(false);
    fixture.start();
    fixture.commit_until("t", 0, 4).await;
    assert_eq!(original_offsets(&fixture.records("letters").await), ["1", "1"], "one dead letter per run");
    fixture.stop().await;
}

/// A sink that manages its own offsets has no commit that would reveal the stall.
#[tokio::test(start_paused = true)]
async fn blocked_dead_letter_queue_is_reported_as_a_stall() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    // More than the in-flight limit.
    fixture.write_values("t", 0, &vec![BAD; 20_000]);
    fixture.errors = tolerant();
    fixture.enable_dead_letter_queue("letters");
    fixture.faults.hold_acks(true);
    fixture.start();
    let is_stalled =
        |fixture: &SinkFixture| fixture.phase.stall_reasons.list().iter().any(|stall| stall.cause == StallCause::Acks);
    fixture.advance(60 * SECOND).await;
    assert!(is_stalled(&fixture));
    fixture.faults.hold_acks(false);
    fixture.advance(60 * SECOND).await;
    assert!(!is_stalled(&fixture));
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn record_that_fails_the_task_is_also_dead_lettered() {
    let mut fixture = fixture(ErrorSettings::default()).await;
    fixture.enable_dead_letter_queue("letters");
    fixture.start();
    let failure = fixture.join().await.unwrap_err();
    assert!(failure.message.starts_with("the value of t-0 at offset 1: "), "{failure:?}");
    assert_eq!((fixture.committed("t", 0).await, fixture.script().put_calls), (None, 0));
    assert_eq!(original_offsets(&fixture.records("letters").await), ["1"]);
}

/// Records before the bad one are not sent through the chain again.
#[tokio::test(start_paused = true)]
async fn remote_chain_failures_are_skipped_or_retried() {
    // Each call to the chain is listed as (record count, whether it resumes a failed record).
    for (retry_timeout, arrived, calls) in
        [(Some(Duration::ZERO), &[0, 2][..], [(3, false), (1, false)]), (None, &[0, 1, 2], [(3, false), (2, true)])]
    {
        let mut fixture = SinkFixture::new(&["t"]);
        fixture.create_topic("t", 1).await;
        fixture.write("t", 0, 3);
        fixture.errors = ErrorSettings { retry_timeout, tolerates_retriable: true, ..tolerant() };
        fixture.enable_dead_letter_queue("letters");
        let chain = RejectingChain::new(1);
        fixture.chain = Some(Box::new(chain.clone()));
        fixture.start();
        fixture.commit_until("t", 0, 3).await;
        assert_eq!((fixture.script().offsets_of("t", 0), chain.calls()), (arrived.to_vec(), calls.to_vec()));
        let dead_letters = fixture.records("letters").await;
        assert_eq!(original_offsets(&dead_letters).len(), 3 - arrived.len());
        fixture.stop().await;
    }
}

/// The new dead letter is past the replay's end offset, so it is not replayed. If it were, the replay would never
/// finish.
#[tokio::test(start_paused = true)]
async fn record_failing_in_replay_is_dead_lettered_again_unchanged() {
    let mut fixture = fixture(tolerant()).await;
    fixture.enable_dead_letter_queue("letters");
    fixture.start();
    fixture.commit_until("t", 0, 3).await;
    fixture.stop().await;
    let replay = fixture.replay("letters", 1);
    fixture.start();
    replay.wait_until_put().await;
    fixture.advance(60 * SECOND).await;
    fixture.stop().await;
    assert_eq!(fixture.committed("letters", 0).await, Some(1));
    let dead_letters = fixture.records("letters").await;
    assert_eq!(original_offsets(&dead_letters), ["1", "1"]);
    assert_eq!(dead_letters[0].headers, dead_letters[1].headers);
}

// Records reported by the task.

#[tokio::test(start_paused = true)]
async fn reported_record_is_dead_lettered_unchanged_before_commit() {
    let mut fixture = fixture(tolerant()).await;
    fixture.enable_dead_letter_queue("letters");
    fixture.script().reported_in_put = vec![0];
    fixture.script().reported_in_pre_commit = vec![2];
    fixture.start();
    fixture.commit_until("t", 0, 3).await;
    let mut dead_letters = fixture.records("letters").await;
    dead_letters.sort_by_key(|dead_letter| original_offsets(std::slice::from_ref(dead_letter)));
    assert_eq!(original_offsets(&dead_letters), ["0", "1", "2"]);
    assert!([0, 2].iter().all(|at| dead_letters[*at].value.as_deref() == Some(&b"v"[..])));
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn reported_record_is_dead_lettered_without_waiting_for_a_commit() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 2);
    fixture.errors = tolerant();
    fixture.enable_dead_letter_queue("letters");
    fixture.script().reported_in_put = vec![1];
    fixture.start();
    fixture.wait_until("the records arrive", |script| script.offsets_of("t", 0) == [0, 1]).await;

    fixture.advance(2 * SECOND).await;
    assert_eq!(original_offsets(&fixture.records("letters").await), ["1"]);
    assert_eq!((fixture.committed("t", 0).await, fixture.script().put_calls), (None, 1));

    fixture.commit_until("t", 0, 2).await;
    assert_eq!(original_offsets(&fixture.records("letters").await), ["1"]);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn slow_read_of_reported_records_postpones_the_next_one() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 1);
    fixture.errors = tolerant();
    fixture.enable_dead_letter_queue("letters");
    fixture.script().reported_in_put = vec![0, 1];
    fixture.start();
    fixture.wait_until("the record arrives", |script| script.offsets_of("t", 0) == [0]).await;

    // The read starts after one second, and takes two.
    fixture.faults.set_down(true);
    fixture.advance(3 * SECOND).await;
    fixture.faults.set_down(false);

    fixture.write("t", 0, 1);
    fixture.advance(10 * SECOND).await;
    assert_eq!(fixture.script().offsets_of("t", 0), [0, 1]);
    assert_eq!(original_offsets(&fixture.records("letters").await), ["0"]);

    fixture.advance(30 * SECOND).await;
    assert_eq!(original_offsets(&fixture.records("letters").await), ["0", "1"]);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn unacknowledged_dead_letter_of_a_reported_record_blocks_only_commits() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 1);
    fixture.errors = tolerant();
    fixture.enable_dead_letter_queue("letters");
    fixture.script().reported_in_put = vec![0];
    fixture.faults.hold_acks(true);
    fixture.start();
    fixture.advance(2 * SECOND).await;

    fixture.write("t", 0, 1);
    fixture.advance(SECOND).await;
    assert_eq!(fixture.script().offsets_of("t", 0), [0, 1]);

    fixture.commit_signal.raise();
    fixture.advance(60 * SECOND).await;
    assert_eq!(fixture.committed("t", 0).await, None);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn reported_record_fails_intolerant_task_without_commit() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 3);
    fixture.enable_dead_letter_queue("letters");
    fixture.script().reported_in_put = vec![1];
    fixture.start();
    let failure = fixture.join().await.unwrap_err();
    assert!(failure.phase == Phase::Put && failure.message.contains("t-0 at offset 1"), "{failure:?}");
    assert_eq!(fixture.committed("t", 0).await, None);
    assert_eq!(original_offsets(&fixture.records("letters").await), ["1"]);
}

#[tokio::test(start_paused = true)]
async fn record_reported_in_close_is_dead_lettered_before_final_commit() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 1);
    fixture.errors = tolerant();
    fixture.enable_dead_letter_queue("letters");
    fixture.script().reported_in_pre_commit = vec![0];
    fixture.script().reports_in_close = true;
    fixture.start();
    fixture.wait_until("the record arrives", |script| script.offsets_of("t", 0) == [0]).await;
    fixture.stop().await;
    assert_eq!(
        (fixture.committed("t", 0).await, original_offsets(&fixture.records("letters").await)),
        (Some(1), vec!["0".into()])
    );
}

/// There is no queue, so committing would lose the record.
#[tokio::test(start_paused = true)]
async fn late_report_blocks_commits_of_intolerant_task() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 1);
    fixture.errors = ErrorSettings { log: true, ..ErrorSettings::default() };
    fixture.script().reported_in_pre_commit = vec![0];
    fixture.script().reports_late = true;
    fixture.start();
    fixture.wait_until("the first record arrives", |script| script.offsets_of("t", 0) == [0]).await;
    fixture.write("t", 0, 1);
    let failure = fixture.join().await.unwrap_err();
    assert!(failure.message.contains("t-0 at offset 0"), "{failure:?}");
    assert_eq!(fixture.committed("t", 0).await, None);
}

#[tokio::test(start_paused = true)]
async fn retried_put_dead_letters_each_record_once() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 1);
    fixture.errors = tolerant();
    fixture.enable_dead_letter_queue("letters");
    fixture.script().reported_in_put = vec![0];
    fixture.script().put_results = (0..5).map(|_| Err(ConnectError::retriable("the database is down"))).collect();
    fixture.start();
    fixture.wait_until("the record arrives", |script| script.offsets_of("t", 0) == [0]).await;
    fixture.commit_until("t", 0, 1).await;
    assert_eq!(original_offsets(&fixture.records("letters").await), ["0"]);
    fixture.stop().await;
}

/// Dead letters are normally sent after `put` has returned.
#[tokio::test(start_paused = true)]
async fn put_can_wait_for_its_dead_letters() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 2);
    fixture.errors = tolerant();
    fixture.enable_dead_letter_queue("letters");
    fixture.script().awaited_in_put = Some(0);
    fixture.start();
    fixture.wait_until("put returns", |script| script.offsets_of("t", 0) == [0, 1]).await;
    assert_eq!(original_offsets(&fixture.records("letters").await), ["0"]);
    fixture.stop().await;
}

/// A task that manages its own offsets never commits. If dead letters were sent only before a commit, they would wait
/// until shutdown, and the task would block once there were too many.
#[tokio::test(start_paused = true)]
async fn task_managing_its_own_offsets_still_writes_dead_letters() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 1);
    fixture.errors = tolerant();
    fixture.enable_dead_letter_queue("letters");
    fixture.script().reported_in_put = vec![0];
    fixture.start();
    fixture.wait_until("the record arrives", |script| script.offsets_of("t", 0) == [0]).await;
    // Writing the dead letter takes time, because the record has to be read again.
    fixture.faults.set_down(true);
    fixture.script().allowed = Some(Default::default());
    fixture.commit_signal.raise();
    fixture.advance(2 * SECOND).await;
    fixture.faults.set_down(false);
    fixture.advance(SECOND).await;
    assert_eq!(original_offsets(&fixture.records("letters").await), ["0"]);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn record_reported_for_deleted_topic_does_not_block_others() {
    let mut fixture = SinkFixture::new(&["t", "u"]);
    fixture.create_topic("t", 1).await;
    fixture.create_topic("u", 1).await;
    fixture.write("t", 0, 1);
    fixture.errors = tolerant();
    fixture.enable_dead_letter_queue("letters");
    fixture.script().reported_in_pre_commit = vec![0];
    fixture.script().awaits_dead_letters = true;
    fixture.start();
    fixture.wait_until("the record arrives", |script| script.offsets_of("t", 0) == [0]).await;
    fixture.delete_topic("t").await;
    fixture.wait_until("the partition is closed", |script| script.saw("close t-0")).await;
    fixture.write("u", 0, 2);
    fixture.commit_until("u", 0, 2).await;
    assert_eq!(
        original_offsets(&fixture.records("letters").await),
        ["0"],
        "only the other topic's record is dead-lettered"
    );
    fixture.stop().await;
}

// Records that make `put` fail.

/// Returns a sink with a dead letter queue and the given number of records, whose `put` fails on the offsets in `bad`.
async fn sink_with_bad_records(
    records: usize,
    bad: impl IntoIterator<Item = i64>,
    max_consecutive_skips: u32,
) -> SinkFixture {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, records);
    fixture.errors = tolerant();
    fixture.enable_dead_letter_queue("letters");
    fixture.put_tolerance = Some(max_consecutive_skips);
    fixture.script().bad_offsets.extend(bad);
    fixture
}

#[tokio::test(start_paused = true)]
async fn batch_is_bisected_down_to_the_bad_record() {
    let mut fixture = sink_with_bad_records(400, [123], 1).await;
    fixture.start();
    fixture.commit_until("t", 0, 400).await;
    let others: Vec<i64> = (0..400).filter(|offset| *offset != 123).collect();
    assert_eq!(fixture.script().offsets_of("t", 0), others, "each good record is put once, in order");
    let restarts = fixture.script().events.iter().filter(|event| *event == "stop").count();
    assert!(restarts <= 9, "{restarts} task instances failed");
    let dead_letters = fixture.records("letters").await;
    assert_eq!(original_offsets(&dead_letters), ["123"]);
    let stage = dead_letters[0].headers.iter().find(|(name, _)| name == "__connect.errors.stage");
    assert_eq!(stage.and_then(|(_, stage)| stage.as_deref()), Some(&b"TASK_PUT"[..]));
    fixture.stop().await;
}

/// A replacement task has none of the records that its predecessor held in memory.
#[tokio::test(start_paused = true)]
async fn unflushed_records_are_redelivered_without_the_bad_record() {
    let mut fixture = sink_with_bad_records(400, [150, 250], 1).await;
    fixture.script().durable_every = Some(100);
    fixture.start();
    fixture.commit_until("t", 0, 400).await;
    let others = (0..400).filter(|offset| ![150, 250].contains(offset)).map(|offset| (at("t", 0), offset));
    assert_eq!(fixture.script().durable, others.collect());
    assert_eq!(original_offsets(&fixture.records("letters").await), ["150", "250"]);
    fixture.stop().await;
}

/// Without a lease, another worker may already hold the task.
#[tokio::test(start_paused = true)]
async fn failed_task_is_not_replaced_without_a_lease() {
    for (in_put, calls) in [(true, &["open t-0"][..]), (false, &["open t-0", "flush t-0=1", "close t-0", "stop"])] {
        let mut fixture = sink_with_bad_records(1, [0], 1).await;
        match in_put {
            true => fixture.script().next_put_duration = Some(SECOND),
            false => fixture.script().next_pre_commit_duration = Some(SECOND),
        }
        fixture.start();
        fixture
            .wait_until("the slow callback starts", |script| {
                script.next_put_duration.is_none() && script.next_pre_commit_duration.is_none()
            })
            .await;
        fixture.expire_lease_silently();
        fixture.advance(5 * SECOND).await;
        assert_eq!(fixture.script().events, calls);
        fixture.set_lease(true);
        fixture.commit_until("t", 0, 1).await;
        assert_eq!(original_offsets(&fixture.records("letters").await), ["0"]);
        fixture.stop().await;
    }
}

/// The failed instance receives no further calls, however long the pause lasts.
#[tokio::test(start_paused = true)]
async fn task_failing_during_pause_is_replaced_immediately() {
    let mut fixture = sink_with_bad_records(1, [1], 1).await;
    // Nothing becomes durable, so every commit would trigger a flush.
    fixture.script().durable_every = Some(10);
    fixture.start();
    fixture.wait_until("the good record arrives", |script| script.put_records.len() == 1).await;
    fixture.script().next_put_duration = Some(SECOND);
    fixture.write("t", 0, 1);
    fixture.advance(SECOND / 2).await;
    fixture.set_directive(Directive::Pause);
    for _ in 0..3 {
        fixture.advance(SECOND).await;
        fixture.commit_signal.raise();
    }
    assert_eq!(fixture.script().events, ["open t-0", "flush t-0=2", "close t-0", "stop", "open t-0"]);
    fixture.set_directive(Directive::Run);
    fixture.wait_until("the good record is redelivered", |script| script.offsets_of("t", 0) == [0, 0]).await;
    fixture.stop().await;
    assert_eq!(original_offsets(&fixture.records("letters").await), ["1"]);
}

/// Without this limit, an outage of the target system would send the whole topic to the queue.
#[tokio::test(start_paused = true)]
async fn task_fails_after_too_many_consecutive_bad_records() {
    let mut fixture = sink_with_bad_records(10, 0..10, 3).await;
    fixture.start();
    let failure = fixture.join().await.unwrap_err();
    assert!(failure.phase == Phase::Put && failure.message.contains("errors.put.consecutive.max"), "{failure:?}");
    assert_eq!(original_offsets(&fixture.records("letters").await), ["0", "1", "2"]);
    assert_eq!((fixture.committed("t", 0).await, fixture.script().put_records.len()), (Some(3), 0));
}

#[tokio::test(start_paused = true)]
async fn config_error_is_not_blamed_on_a_record() {
    let mut fixture = sink_with_bad_records(1, [], 1).await;
    fixture.script().put_results.push_back(Err(ConnectError::config("there is no such table")));
    fixture.start();
    assert_eq!(fixture.join().await.unwrap_err().message, "there is no such table");
    assert!(fixture.records("letters").await.is_empty());
}

/// A new JVM may accept the same records.
#[tokio::test(start_paused = true)]
async fn jvm_exit_is_not_blamed_on_a_record() {
    for (is_thrown, skipped) in [(true, 1), (false, 0)] {
        let mut fixture = sink_with_bad_records(1, [], 1).await;
        fixture.chain = Some(Box::new(RejectingChain::colocated_with_task()));
        let error = ConnectError::fatal("it has failed");
        let error = if is_thrown { error.caused_by(JavaException::new("a.Oops", "no", "a.Oops: no")) } else { error };
        fixture.script().put_results.push_back(Err(error));
        fixture.start();
        if is_thrown {
            fixture.commit_until("t", 0, 1).await;
            fixture.stop().await;
        } else {
            assert_eq!(fixture.join().await.unwrap_err().message, "it has failed");
        }
        assert_eq!(fixture.records("letters").await.len(), skipped);
    }
}

/// A replacement Java task has its own converters, which must see every record that it receives.
#[tokio::test(start_paused = true)]
async fn replacement_java_task_converts_records_again() {
    let mut fixture = sink_with_bad_records(4, [], 1).await;
    let chain = RejectingChain::colocated_with_task();
    fixture.chain = Some(Box::new(chain.clone()));
    let thrown = ConnectError::fatal("no").caused_by(JavaException::new("a.Oops", "no", "a.Oops: no"));
    fixture.script().put_results.push_back(Err(thrown));
    fixture.start();
    fixture.commit_until("t", 0, 4).await;
    assert_eq!((fixture.script().offsets_of("t", 0), chain.calls()), (vec![0, 1, 2, 3], vec![(4, false); 2]));
    fixture.stop().await;
}

// Retried records.

/// Returns a sink with two records whose converter fails `failures` times on the first.
async fn sink_with_flaky_converter(
    failures: usize,
    retry_timeout: Option<Duration>,
) -> (SinkFixture, Arc<AtomicUsize>) {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 2);
    let remaining = Arc::new(AtomicUsize::new(failures));
    let failures = remaining.clone();
    let value =
        move || match failures.try_update(Ordering::SeqCst, Ordering::SeqCst, |remaining| remaining.checked_sub(1)) {
            Ok(_) => Err(ConnectError::retriable("the registry is down")),
            Err(_) => Ok(()),
        };
    fixture.converters =
        Some(Converters { value: Box::new(test_converters::HookConverter(value)), ..test_converters::converters() });
    fixture.errors = ErrorSettings { retry_timeout, ..tolerant() };
    (fixture, remaining)
}

#[tokio::test(start_paused = true)]
async fn record_is_retried_until_success_or_timeout() {
    for (timeout, tolerates_retriable, expected) in [
        (None, true, &[0, 1][..]),
        (Some(60 * SECOND), true, &[0, 1]),
        (Some(SECOND), true, &[1]),
        (Some(SECOND), false, &[0, 1]),
        (Some(Duration::ZERO), false, &[0, 1]),
    ] {
        // The delays are 0.3, 0.6, 1.2 and 2.4 s. With a timeout of one second, four attempts fail, the last at the
        // deadline.
        let (mut fixture, _) = sink_with_flaky_converter(4, timeout).await;
        fixture.errors.tolerates_retriable = tolerates_retriable;
        fixture.start();
        fixture.wait_until("the last record arrives", |script| script.offsets_of("t", 0).contains(&1)).await;
        assert_eq!(fixture.script().offsets_of("t", 0), expected, "{timeout:?}");
        fixture.commit_until("t", 0, 2).await;
        fixture.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn redelivered_record_gets_a_new_retry_timeout() {
    let (mut fixture, remaining) = sink_with_flaky_converter(1, Some(10 * SECOND)).await;
    fixture.script().next_put_duration = Some(20 * SECOND);
    fixture.script().rewinds.put = offsets(&[("t", 0, 0)]);
    fixture.start();
    fixture.advance(10 * SECOND).await;
    remaining.store(1, Ordering::SeqCst);
    fixture.wait_until("both records arrive twice", |script| script.offsets_of("t", 0) == [0, 1, 0, 1]).await;
    fixture.stop().await;
}

/// A recreated topic has a different record at the same offset. That record would be lost if the old record's retry
/// were resumed in its place.
#[tokio::test]
async fn retry_state_is_not_applied_to_a_different_record() {
    let (chain, phase) = (RejectingChain::new(1), PhaseCell::default());
    let metrics = Metrics::new().register_task("rig", 0, TaskKind::Sink).metrics();
    let settings = ErrorSettings { retry_timeout: None, ..tolerant() };
    let errors = ErrorHandling { settings, ..ErrorHandling::disabled(metrics.clone()) };
    let remote_chain = Chain::Remote(Box::new(chain.clone()));
    let backoff = crate::sink::backoff::PutBackoff::new(SECOND);
    let mut batch = CurrentBatch::new(remote_chain, TopicTracker::disabled(), metrics, Prefetcher::default(), backoff);
    for (first, is_filled) in [(0, false), (1, true)] {
        let record = |offset| ConsumerRecord {
            partition_index: 0,
            offset,
            timestamp: -1,
            timestamp_type: TimestampType::NoTimestamp,
            key: None,
            value: None,
            headers: Vec::new(),
        };
        let records = (first..2).map(record).collect();
        let mut read = ReadBatch { partitions: vec![at("t", 0)], records, ..ReadBatch::default() };
        batch.track_read(&read, |_| None);
        assert_eq!(batch.fill(&mut read, &phase, &errors).await.unwrap(), is_filled);
        batch.discard_for_seek(&mut SinkProgress::default());
    }
    assert_eq!(chain.calls(), [(2, false), (1, false)]);
}

#[tokio::test(start_paused = true)]
async fn retries_stop_on_pause_lease_expiry_and_shutdown() {
    let (mut fixture, remaining) = sink_with_flaky_converter(usize::MAX, None).await;
    fixture.start();
    fixture.advance(600 * SECOND).await;
    fixture.set_directive(Directive::Pause);
    fixture.advance(SECOND / 10).await;
    assert_eq!(fixture.phase.current().0, Phase::Paused);
    let remaining_at_pause = remaining.load(Ordering::SeqCst);
    fixture.advance(600 * SECOND).await;
    assert_eq!(remaining.load(Ordering::SeqCst), remaining_at_pause, "no retries while paused");
    fixture.set_directive(Directive::Run);
    fixture.advance(120 * SECOND).await;
    fixture.set_lease(false);
    fixture.advance(SECOND / 10).await;
    assert_eq!(fixture.phase.current().0, Phase::Suspended);
    fixture.set_lease(true);
    fixture.advance(SECOND).await;
    assert!(fixture.stop().await < SECOND);
    assert!(remaining.load(Ordering::SeqCst) < remaining_at_pause && fixture.script().put_calls == 0);
}

/// A schema registry may take seconds to respond, and another worker may hold the task by then.
#[tokio::test(start_paused = true)]
async fn lease_expiry_during_conversion_prevents_put() {
    for errors in [ErrorSettings::default(), tolerant()] {
        let mut fixture = SinkFixture::new(&["t"]);
        fixture.create_topic("t", 1).await;
        fixture.write("t", 0, 2);
        let leased = fixture.leased.clone();
        let value = move || -> connect_api::Result<()> {
            leased.store(false, Ordering::SeqCst);
            Ok(())
        };
        fixture.converters = Some(Converters {
            value: Box::new(test_converters::HookConverter(value)),
            ..test_converters::converters()
        });
        fixture.errors = errors;
        fixture.start();
        fixture.advance(SECOND).await;
        assert_eq!(fixture.script().put_calls, 0);
        fixture.set_lease(true);
        fixture
            .wait_until("the records arrive after the lease is renewed", |script| script.offsets_of("t", 0) == [0, 1])
            .await;
        fixture.stop().await;
    }
}
