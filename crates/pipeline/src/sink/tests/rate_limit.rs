//! Tests for sinks with a rate limit.

use super::*;

async fn start_limited(records_per_second: f64) -> SinkFixture {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.rate_limit.records_per_second = Some(records_per_second);

    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 1000);
    fixture.start();

    fixture
}

#[tokio::test(start_paused = true)]
async fn records_arrive_evenly_and_in_order() {
    let mut fixture = start_limited(100.0).await;

    for second in 1..=10 {
        fixture.advance(SECOND).await;

        let count = fixture.script().offsets_of("t", 0).len();
        assert!(count.abs_diff(second * 100) <= 10, "{count} after {second} s");
    }

    fixture.advance(SECOND).await;
    assert_eq!(fixture.script().offsets_of("t", 0), Vec::from_iter(0..1000));
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn long_wait_delays_no_commit_empty_put_or_stop() {
    let mut fixture = start_limited(0.001).await;
    fixture.advance(SECOND).await;

    fixture.commit_signal.raise();
    fixture.advance(SECOND).await;
    assert_eq!(fixture.committed("t", 0).await, Some(1));

    fixture.script().empty_puts.clear();
    fixture.advance(60 * SECOND).await;
    assert_eq!(fixture.script().empty_puts.len(), 6);
    assert_eq!(fixture.script().offsets_of("t", 0), [0]);

    assert!(fixture.stop().await < SECOND);
}
