//! Tests that a sink's commit timer fires only while there is something to commit, and that the task misses nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

/// Starts a sink with an offset committer that ticks every second. Returns half a second after a tick, when the sink
/// has committed three records and become idle, together with the number of times that the timer fires from then on.
async fn start_idle_sink() -> (SinkFixture, Arc<AtomicUsize>) {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 3);
    fixture.commit_signal.timer.start(SECOND);
    fixture.start();

    let fired = Arc::<AtomicUsize>::default();
    let (signal, counter) = (fixture.commit_signal.clone(), fired.clone());
    tokio::spawn(async move {
        loop {
            signal.timer.wait_until_due().await;
            counter.fetch_add(1, Ordering::SeqCst);
            signal.raise();
        }
    });

    fixture.advance(5 * SECOND + SECOND / 2).await;
    assert_eq!(fixture.committed("t", 0).await, Some(3));

    fired.store(0, Ordering::SeqCst);
    (fixture, fired)
}

#[tokio::test(start_paused = true)]
async fn record_after_an_idle_period_is_committed_at_the_next_tick() {
    let (mut fixture, fired) = start_idle_sink().await;
    fixture.advance(100 * SECOND).await;
    assert_eq!(fired.load(Ordering::SeqCst), 0);

    // The tick passes during `put`.
    fixture.script().next_put_duration = Some(SECOND * 3 / 4);
    fixture.write("t", 0, 1);
    fixture.advance(SECOND).await;
    assert_eq!(fixture.committed("t", 0).await, Some(4));

    fixture.advance(100 * SECOND).await;
    assert_eq!(fired.load(Ordering::SeqCst), 2, "one more tick finds nothing to do");
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn task_that_buffers_records_is_flushed_at_every_tick() {
    let (mut fixture, _) = start_idle_sink().await;
    fixture.script().durable_every = Some(3);
    fixture.script().events.clear();

    fixture.write("t", 0, 1);
    fixture.advance(20 * SECOND).await;

    assert_eq!(fixture.script().events.iter().filter(|event| *event == "flush t-0=4").count(), 20);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn failed_commit_is_retried_at_the_next_tick() {
    let (mut fixture, _) = start_idle_sink().await;
    fixture.faults.fail_requests(Request::Commit, 2, retriable());

    fixture.write("t", 0, 1);
    fixture.advance(3 * SECOND).await;

    assert_eq!((fixture.committed("t", 0).await, stall_causes(&fixture)), (Some(4), vec![]));
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn stall_of_a_failed_flush_without_records_ends_at_the_next_tick() {
    let (mut fixture, _) = start_idle_sink().await;
    fixture.script().pre_commit_results.push_back(Err(ConnectError::fatal("disk")));

    fixture.script().context.request_commit();
    fixture.commit_signal.raise();
    fixture.advance(SECOND / 4).await;
    assert_eq!(stall_causes(&fixture), [StallCause::Offsets]);

    fixture.advance(SECOND).await;
    assert_eq!(stall_causes(&fixture), []);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn idle_sink_still_checks_its_group() {
    let (mut fixture, _) = start_idle_sink().await;

    for directive in [Directive::Run, Directive::Pause] {
        fixture.set_directive(directive);
        fixture.advance(30 * SECOND).await;

        fixture.set_offset("t", 0, None).await;
        fixture.advance(10 * SECOND).await;
        assert_eq!(fixture.committed("t", 0).await, Some(3), "{directive:?}");
    }

    fixture.set_directive(Directive::Run);
    fixture.advance(30 * SECOND).await;
    fixture.set_offset("t", 0, Some(1)).await;
    fixture.advance(10 * SECOND).await;
    assert_eq!(fixture.script().offsets_of("t", 0), [0, 1, 2, 1, 2]);
    fixture.stop().await;
}
