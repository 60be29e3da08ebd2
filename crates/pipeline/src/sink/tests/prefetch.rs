//! Tests for prefetching, in which a sink reads and converts the next batches while an earlier `put` is waiting.
//! "Packed" records are still serialized, for a task that converts them itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use connect_api::{Bytes, ConnectError, SchemaAndValue, Value};
use tokio::time::Instant;

use super::SECOND;
use super::fixture::{SinkFixture, at, offsets};
use crate::control::Directive;
use crate::convert::Converters;
use crate::phase::Phase;
use crate::test_converters::{self, BAD};

/// The number of random scenarios, and the number of events in each.
const SCENARIOS: u64 = 60;
const EVENTS_PER_SCENARIO: usize = 40;

/// Returns converters that call `hook` for each value, with the number of values converted before it.
fn converters(hook: impl Fn(usize) -> connect_api::Result<()> + Send + 'static) -> Converters {
    let mut count = 0;
    let value = move || {
        count += 1;
        hook(count - 1)
    };
    Converters { value: Box::new(test_converters::HookConverter(value)), ..test_converters::converters() }
}

/// Returns a sink and a counter of its converted records. The sink has six records, and each `put` takes three of them
/// and lasts one second.
async fn fixture() -> (SinkFixture, Arc<AtomicUsize>) {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.max_poll_records = 3;
    fixture.script().put_duration = Some(SECOND);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 6);
    let converted = Arc::<AtomicUsize>::default();
    let count = converted.clone();
    fixture.converters = Some(converters(move |earlier_count| {
        count.store(earlier_count + 1, Ordering::SeqCst);
        Ok(())
    }));
    (fixture, converted)
}

#[tokio::test(start_paused = true)]
async fn next_batch_is_converted_while_put_waits() {
    let (mut fixture, converted) = fixture().await;
    fixture.start();
    fixture.advance(SECOND / 2).await;
    assert_eq!((converted.load(Ordering::SeqCst), fixture.script().put_records.len()), (6, 0));
    let (phase, time) = fixture.phase.current();
    assert!(phase == Phase::Put && time >= SECOND / 4, "in {phase} for {time:?}");
    fixture.wait_until("all records arrive", |script| script.offsets_of("t", 0) == [0, 1, 2, 3, 4, 5]).await;
    fixture.commit_until("t", 0, 6).await;
    assert_eq!(converted.load(Ordering::SeqCst), 6);
    for (series, value) in [("sink_task_records_lag", 0), ("sink_task_sink_record_read_total", 6)] {
        let lines = fixture.series(series);
        assert!(lines[0].ends_with(&format!(" {value}")), "{lines:?}");
    }
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn task_sees_the_next_batch_while_put_waits() {
    let (mut fixture, _) = fixture().await;
    fixture.write("t", 0, 3);
    fixture.start();
    fixture.advance(SECOND / 2).await;

    let (sender, seen) = std::sync::mpsc::channel();
    let context = fixture.script().context.clone();
    context.on_prefetch(move |records| records.iter().for_each(|it| sender.send(it.original_offset).unwrap()));
    fixture.advance(SECOND).await;

    assert_eq!(Vec::from_iter(seen.try_iter()), [6, 7, 8]);
    assert_eq!(fixture.script().offsets_of("t", 0), [0, 1, 2]);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn caught_up_sink_retains_no_data() {
    let (mut fixture, _) = fixture().await;
    // The second batch is too small to trigger another prefetch.
    fixture.max_poll_records = 5;
    let data = Arc::<Vec<Value>>::default();
    let weak = Arc::downgrade(&data);
    let value = move |_: Option<&Bytes>| SchemaAndValue::new(None, Value::Array(weak.upgrade().unwrap()));
    fixture.converters =
        Some(Converters { value: Box::new(test_converters::DecodeWith(value)), ..test_converters::converters() });
    fixture.start();
    fixture.commit_until("t", 0, 6).await;
    assert_eq!(Arc::strong_count(&data), 1);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn no_prefetch_if_put_returns_immediately() {
    let (mut fixture, converted) = fixture().await;
    fixture.script().put_duration = None;
    fixture.script().put_results.push_back(Err(ConnectError::fatal("disk full")));
    fixture.start();
    fixture.join().await.unwrap_err();
    assert_eq!(converted.load(Ordering::SeqCst), 3);
}

// Events between two batches.

#[tokio::test(start_paused = true)]
async fn commit_excludes_prefetched_records() {
    let (mut fixture, _) = fixture().await;
    fixture.start();
    fixture.advance(SECOND / 2).await;
    fixture.commit_signal.raise();
    fixture.advance(SECOND).await;
    assert_eq!((fixture.committed("t", 0).await, fixture.script().put_records.len()), (Some(3), 3));
    fixture.wait_until("all records arrive", |script| script.offsets_of("t", 0) == [0, 1, 2, 3, 4, 5]).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn redelivered_records_precede_prefetched_records() {
    for (flush_fails, is_packed) in [(false, false), (true, false), (false, true), (true, true)] {
        let (mut fixture, _) = fixture().await;
        fixture.uses_packed_put = is_packed;
        fixture.write("t", 0, 6);
        if flush_fails {
            fixture.script().pre_commit_results.push_back(Err(ConnectError::fatal("disk full")));
        } else {
            fixture.script().rewinds.put = offsets(&[("t", 0, 1)]);
        }
        fixture.start();
        fixture.advance(SECOND / 2).await;
        if flush_fails {
            fixture.commit_signal.raise();
        }
        let redelivered_from = if flush_fails { 0 } else { 1 };
        let expected: Vec<i64> = (0..3).chain(redelivered_from..12).collect();
        fixture.wait_until("all records arrive", |script| script.put_records.len() >= expected.len()).await;
        fixture.commit_until("t", 0, 12).await;
        assert_eq!(fixture.script().offsets_of("t", 0), expected);
        fixture.stop().await;
    }
}

/// Also covers a batch that is retried after a delay, as with an overloaded target system.
#[tokio::test(start_paused = true)]
async fn paused_partition_delivers_no_prefetched_records() {
    for (put_fails, is_packed) in [(false, false), (true, false), (false, true), (true, true)] {
        let (mut fixture, _) = fixture().await;
        fixture.uses_packed_put = is_packed;
        {
            let mut script = fixture.script();
            script.put_pauses = vec![at("t", 0)];
            script.requested_delay = Some(5 * SECOND);
            script.put_results.extend(put_fails.then(|| Err(ConnectError::retriable("busy"))));
        }
        let started_at = Instant::now();
        fixture.start();
        fixture.wait_until("the first records arrive", |script| !script.put_records.is_empty()).await;
        assert_eq!(started_at.elapsed() > 5 * SECOND, put_fails, "{:?}", started_at.elapsed());
        fixture.advance(20 * SECOND).await;
        assert_eq!(fixture.script().offsets_of("t", 0), [0, 1, 2]);
        fixture.script().put_resumes = vec![at("t", 0)];
        fixture
            .wait_until("the remaining records arrive", |script| script.offsets_of("t", 0) == [0, 1, 2, 3, 4, 5])
            .await;
        fixture.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn retry_keeps_the_prefetched_batch() {
    let (mut fixture, converted) = fixture().await;
    fixture.script().put_results.push_back(Err(ConnectError::retriable("busy")));
    fixture.start();
    fixture.wait_until("all records arrive", |script| script.offsets_of("t", 0) == [0, 1, 2, 3, 4, 5]).await;
    assert_eq!((fixture.script().put_calls, converted.load(Ordering::SeqCst)), (3, 6));
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn prefetched_records_are_dropped_with_their_topic() {
    for is_packed in [false, true] {
        let (mut fixture, _) = fixture().await;
        fixture.uses_packed_put = is_packed;
        // The next topic discovery is due by the time this `put` returns.
        fixture.script().next_put_duration = Some(40 * SECOND);
        fixture.start();
        fixture.advance(SECOND).await;
        fixture.delete_topic("t").await;
        fixture.create_topic("t", 1).await;
        fixture.write("t", 0, 2);
        fixture.wait_until("the new records arrive", |script| script.put_records.len() >= 5).await;
        fixture.commit_until("t", 0, 2).await;
        assert_eq!(fixture.script().offsets_of("t", 0), [0, 1, 2, 0, 1]);
        fixture.stop().await;
    }
}

/// Packed records must be released promptly, because their memory may be shared with another process that outlives the
/// task.
#[tokio::test(start_paused = true)]
async fn packed_records_are_counted_and_released_after_put() {
    let (mut fixture, converted) = fixture().await;
    fixture.uses_packed_put = true;
    fixture.write("t", 0, 1);
    fixture.start();
    let blocks = |fixture: &SinkFixture| Arc::strong_count(&fixture.script().blocks) - 1;
    fixture.advance(SECOND / 2).await;
    assert_eq!(blocks(&fixture), 3);
    fixture.commit_until("t", 0, 7).await;
    assert_eq!((blocks(&fixture), converted.load(Ordering::SeqCst)), (0, 0));
    for series in ["sink_task_sink_record_read_total", "sink_task_sink_record_send_total"] {
        assert!(fixture.series(series)[0].ends_with(" 7"), "{:?}", fixture.series(series));
    }
    // The task's `stop` asserts that all blocks have been released.
    fixture.write("t", 0, 6);
    fixture.advance(SECOND / 2).await;
    fixture.stop().await;
}

/// Returns a sink with 100 packed batches of three records, whose `put` fails on batch number `failing_batch`.
async fn fast_sink(failing_batch: usize, error: ConnectError) -> SinkFixture {
    let (mut fixture, _) = fixture().await;
    fixture.uses_packed_put = true;
    fixture.write("t", 0, 294);
    fixture.script().put_duration = None;
    fixture.script().put_results.extend((0..failing_batch).map(|_| Ok(())).chain([Err(error)]));
    fixture.start();
    fixture
}

#[tokio::test(start_paused = true)]
async fn fast_task_puts_several_batches_per_call_and_retries_the_failed_one() {
    let mut fixture = fast_sink(5, ConnectError::retriable("busy")).await;
    fixture.commit_until("t", 0, 300).await;
    assert_eq!(fixture.script().offsets_of("t", 0), (0..300).collect::<Vec<_>>());
    assert!(fixture.script().back_to_back_puts > 75, "{}", fixture.script().back_to_back_puts);
    assert!(fixture.series("sink_task_sink_record_send_total")[0].ends_with(" 300"));
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn batches_before_a_permanent_failure_are_committed() {
    let mut fixture = fast_sink(5, ConnectError::fatal("disk full")).await;
    fixture.join().await.unwrap_err();
    assert_eq!((fixture.committed("t", 0).await, fixture.script().back_to_back_puts), (Some(15), 4));
}

#[tokio::test(start_paused = true)]
async fn prefetch_for_slow_task_is_bounded() {
    let (mut fixture, _) = fixture().await;
    fixture.uses_packed_put = true;
    fixture.write("t", 0, 294);
    fixture.start();
    fixture.advance(10 * SECOND + SECOND / 2).await;
    // The current batch and 16 prefetched ones. The script holds one more reference.
    assert_eq!(Arc::strong_count(&fixture.script().blocks) - 1, 17);
    assert_eq!(fixture.script().back_to_back_puts, 0);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn prefetched_records_are_read_again_after_restart() {
    let (mut fixture, _) = fixture().await;
    fixture.start();
    fixture.advance(SECOND / 2).await;
    fixture.stop().await;
    assert_eq!((fixture.committed("t", 0).await, fixture.script().put_records.len()), (Some(3), 3));
    fixture.start();
    fixture.wait_until("the remaining records arrive", |script| script.offsets_of("t", 0) == [0, 1, 2, 3, 4, 5]).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn new_topics_are_discovered_during_continuous_prefetch() {
    let mut fixture = SinkFixture::new(&["t", "late"]);
    fixture.max_poll_records = 3;
    fixture.script().put_duration = Some(SECOND);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 300);
    fixture.start();
    fixture.advance(2 * SECOND).await;
    fixture.create_topic("late", 1).await;
    fixture.write("late", 0, 1);
    fixture.wait_until("the late topic is read", |script| script.offsets_of("late", 0) == [0]).await;
    assert!(fixture.script().put_records.len() < 100, "{}", fixture.script().put_records.len());
    fixture.stop().await;
}

// Errors.

#[tokio::test(start_paused = true)]
async fn prefetched_bad_record_fails_the_task_in_order() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.max_poll_records = 3;
    fixture.script().put_duration = Some(SECOND);
    fixture.create_topic("t", 1).await;
    fixture.write_values("t", 0, &["v", "v", "v", "v", BAD, "v"]);
    fixture.start();
    let failure = fixture.join().await.unwrap_err();
    assert!(failure.message.starts_with("the value of t-0 at offset 4: "), "{failure:?}");
    assert_eq!((failure.phase, fixture.committed("t", 0).await), (Phase::Convert, Some(3)));
}

/// A prefetched batch is discarded if its conversion fails, for example while a schema registry is briefly unavailable.
/// The next batch is then not prefetched, because seeking back for every batch would cost more than prefetching saves.
#[tokio::test(start_paused = true)]
async fn no_prefetch_after_a_discarded_batch() {
    let (mut fixture, converted) = fixture().await;
    fixture.write("t", 0, 6);
    let count = converted.clone();
    fixture.converters = Some(converters(move |earlier_count| {
        count.store(earlier_count + 1, Ordering::SeqCst);
        if earlier_count == 4 { Err(ConnectError::retriable("the registry is down")) } else { Ok(()) }
    }));
    fixture.start();
    for (tenths, expected) in [(5_u32, 5), (10, 8), (10, 14)] {
        fixture.advance(tenths * SECOND / 10).await;
        assert_eq!(converted.load(Ordering::SeqCst), expected);
    }
    fixture.wait_until("all records arrive", |script| script.put_records.len() >= 12).await;
    assert_eq!(fixture.script().offsets_of("t", 0), (0..12).collect::<Vec<_>>());
    fixture.stop().await;
}

/// The reader reports the error only once.
#[tokio::test(start_paused = true)]
async fn prefetch_read_error_is_not_lost() {
    let (mut fixture, _) = fixture().await;
    let faults = fixture.faults.clone();
    fixture.converters = Some(converters(move |earlier_count| {
        if earlier_count == 2 {
            faults.forbid_reading(Some("t"));
        }
        Ok(())
    }));
    fixture.start();
    let failure = fixture.join().await.unwrap_err();
    assert_eq!((failure.phase, fixture.committed("t", 0).await), (Phase::Consume, Some(3)), "{failure:?}");
}

#[tokio::test(start_paused = true)]
async fn prefetch_read_error_is_reported_after_queued_batches() {
    let (mut fixture, _) = fixture().await;
    fixture.uses_packed_put = true;
    fixture.write("t", 0, 9);
    fixture.start();
    fixture.advance(SECOND / 2).await;
    fixture.faults.forbid_reading(Some("t"));
    let failure = fixture.join().await.unwrap_err();
    assert_eq!((failure.phase, fixture.committed("t", 0).await), (Phase::Consume, Some(15)), "{failure:?}");
}

// Randomized tests.

/// Applies a random event whose effect is undone by the end of the scenario.
async fn apply_random_event(fixture: &mut SinkFixture, random: &mut fastrand::Rng, flushes_fail: bool) {
    let partition = at("t", random.i32(0..2));
    let delay = Duration::from_millis(random.u64(1..60));
    match random.u8(0..15) {
        0..3 => fixture.write("t", partition.partition, random.usize(1..20)),
        3 => fixture.script().put_duration = random.bool().then_some(delay),
        4 => fixture.script().put_results.push_back(Err(ConnectError::retriable("busy"))),
        5 => fixture.script().put_pauses = vec![partition],
        6 => fixture.script().put_resumes = vec![partition],
        7 if flushes_fail => fixture.script().pre_commit_results.push_back(Err(ConnectError::fatal("disk full"))),
        7 | 8 => fixture.commit_signal.raise(),
        9 => {
            fixture.set_directive(Directive::Pause);
            fixture.advance(delay).await;
            fixture.set_directive(Directive::Run);
        }
        10 => {
            fixture.set_lease(false);
            fixture.advance(delay).await;
            fixture.set_lease(true);
        }
        11 => {
            fixture.faults.hold_commits(false);
            fixture.stop().await;
            fixture.start();
        }
        // The following events run while a commit is in flight or has timed out.
        12 => fixture.faults.hold_commits(true),
        13 => fixture.faults.hold_commits(false),
        // Long enough for an idle task to receive its next `put`.
        _ => fixture.advance(11 * SECOND).await,
    }
    fixture.advance(delay).await;
}

/// Asserts that no committed offset is past a record that the task has not made durable.
async fn check_commits(fixture: &SinkFixture, seed: u64) {
    for partition in 0..2 {
        let committed = fixture.committed("t", partition).await.unwrap_or_default();
        let script = fixture.script();
        let lost = (0..committed).find(|offset| !script.durable.contains(&(at("t", partition), *offset)));
        assert_eq!(lost, None, "seed {seed}: t-{partition} is committed at {committed}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: runs in .ci/full"]
async fn records_stay_in_order_under_random_events() {
    for seed in 0..SCENARIOS {
        let mut random = fastrand::Rng::with_seed(seed);
        let flushes_fail = random.bool();
        let mut fixture = SinkFixture::new(&["t"]);
        fixture.max_poll_records = random.usize(1..8);
        fixture.uses_packed_put = seed % 2 == 1;
        fixture.create_topic("t", 2).await;
        (0..2).for_each(|partition| fixture.write("t", partition, 50));
        fixture.start();
        for _ in 0..EVENTS_PER_SCENARIO {
            apply_random_event(&mut fixture, &mut random, flushes_fail).await;
            check_commits(&fixture, seed).await;
        }
        {
            let mut script = fixture.script();
            (script.put_results, script.pre_commit_results, script.put_pauses) = Default::default();
            script.put_resumes = vec![at("t", 0), at("t", 1)];
        }
        fixture.faults.hold_commits(false);
        for partition in 0..2 {
            let end = fixture.end_offset("t", partition).await;
            fixture.commit_until("t", partition, end).await;
            let offsets = fixture.script().offsets_of("t", partition);
            // A failed flush may cause redelivery, but no record may be skipped.
            let mut next = 0;
            let is_in_order = |offset: &i64| {
                next += i64::from(*offset == next);
                *offset < next
            };
            let is_complete = offsets.iter().all(is_in_order) && next == end;
            let has_no_duplicates = offsets.len() as i64 == end;
            assert!(is_complete && (has_no_duplicates || flushes_fail), "seed {seed}, t-{partition}: {offsets:?}");
        }
        check_commits(&fixture, seed).await;
        fixture.stop().await;
    }
}
