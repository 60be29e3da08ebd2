//! Tests for sources with a rate limit, with and without transactions.

use connect_backoff::RateLimit;

use super::*;

/// Starts one of two tasks, whose share is one record per second.
fn start_limited(cluster: &Arc<TestCluster>, boundary: Option<TransactionBoundary>) -> TaskRun {
    let (mut runner, directive) = cluster.runner(boundary.unwrap_or(TransactionBoundary::Poll));
    runner.throttle = SourceThrottle::new(RateLimit { records_per_second: Some(2.0), bytes_per_second: None }, 2);

    if boundary.is_none() {
        let backend = cluster.backend.clone();
        let make_writer = Box::new(move || backend.writer(&ClientSettings::new(), usize::MAX));

        runner.delivery = Delivery::new(make_writer, runner.metrics.clone()).unwrap();
        runner.transactions = None;
    }

    TaskRun::start(runner, directive)
}

#[tokio::test(start_paused = true)]
async fn batch_is_spread_out_and_its_skipped_commit_follows_it() {
    let cluster = TestCluster::new("rate-limit-parts".into(), 1000).await;
    let run = start_limited(&cluster, None);

    advance(SECOND * 5 / 2).await;
    flush_offsets(&run.delivery, &cluster.offsets, SECOND).await.unwrap();
    assert_eq!(cluster.offset().await, Some(3));

    advance(4 * SECOND).await;
    assert_eq!(cluster.committed().await.len(), 7);
    assert_eq!(cluster.commit_calls.lock().unwrap().last().map(|(_, polled)| *polled), Some(BATCH));

    run.directive.send_replace(Directive::Pause);
    advance(60 * SECOND).await;
    assert_eq!(cluster.committed().await.len(), 7);

    let stopping = Instant::now();
    run.stop().await.unwrap();
    assert!(stopping.elapsed() < SECOND / 2);
    assert_eq!(cluster.offset().await, Some(2 * BATCH));
    cluster.until_committed(0..2 * BATCH).await;
}

#[tokio::test(start_paused = true)]
async fn exactly_once_source_waits_between_transactions() {
    for (boundary, size) in [(TransactionBoundary::Poll, BATCH), (TransactionBoundary::Task, TASK_TRANSACTION_SIZE)] {
        let cluster = TestCluster::new(format!("rate-limit-{boundary:?}"), 1000).await;
        let run = start_limited(&cluster, Some(boundary));
        advance(SECOND / 2).await;

        for _ in 0..10 * size {
            assert!(!run.delivery.can_end_transaction() && !run.delivery.is_in_task_defined_transaction());
            advance(SECOND).await;
        }
        assert_eq!(cluster.offset().await, Some(11 * size), "{boundary:?}");

        let stopping = Instant::now();
        run.stop().await.unwrap();
        assert!(stopping.elapsed() < SECOND / 2);
    }
}
