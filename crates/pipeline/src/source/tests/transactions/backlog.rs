//! Tests for the overlaps of a source with the `Poll` boundary: polls before and during a commit, and offsets that are
//! sent together with their records.

use connect_api::ConnectError;

use super::*;
use crate::convert::Converters;
use crate::source::poll_ahead::POLL_AHEAD_MAX;
use crate::transaction::{COMBINE_POLLS_FOR, COMBINED_POLLS_DUE};

/// The records of the polls that each get their own transaction, before the source counts as having a backlog.
const BEFORE_BACKLOG: i64 = 3 * BATCH;

const MILLISECOND: Duration = Duration::from_millis(1);

/// Starts a task whose converter calls `hook` with the number of each call, counted from zero.
fn start_with_converter(
    cluster: &Arc<TestCluster>,
    settings: ErrorSettings,
    mut hook: impl FnMut(i64) -> connect_api::Result<()> + Send + 'static,
) -> TaskRun {
    let mut calls = 0..;
    let value = Box::new(test_converters::HookConverter(move || hook(calls.next().unwrap())));
    let converters = Converters { value, ..test_converters::converters() };

    let (mut runner, directive) = cluster.runner(TransactionBoundary::Poll);
    runner.converter = SourceConverter::new(TransformChain::default(), converters).into();
    runner.errors.settings = settings;

    TaskRun::start(runner, directive)
}

#[tokio::test(start_paused = true)]
async fn ready_polls_share_a_transaction_if_the_task_allows_it() {
    for (is_forbidden, largest) in [(false, 20 * BATCH - BEFORE_BACKLOG), (true, BATCH)] {
        let cluster = TestCluster::new(format!("backlog-ready-{is_forbidden}"), 20 * BATCH).await;
        cluster.allows_poll_ahead.store(!is_forbidden, Ordering::SeqCst);
        let run = cluster.start(TransactionBoundary::Poll);

        advance(MILLISECOND).await;

        assert_eq!(cluster.offset().await, Some(20 * BATCH), "the last transaction waits for no timer");
        assert_eq!(cluster.transaction_sizes()[1..], [largest as f64, BATCH as f64]);
        assert_eq!(cluster.committed_records.load(Ordering::SeqCst) as i64, 20 * BATCH);
        assert_eq!(cluster.commit_calls.lock().unwrap().last().map(|call| call.1), Some(20 * BATCH));

        cluster.until_all_are_committed().await;
        run.stop().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_poll_neither_holds_back_the_commit_nor_loses_records() {
    let cluster = TestCluster::new("backlog-waiting".into(), 8 * BATCH).await;
    cluster.waits_in_poll.store(true, Ordering::SeqCst);
    let run = cluster.start(TransactionBoundary::Poll);

    advance(MILLISECOND).await;
    assert_eq!(cluster.offset().await, Some(8 * BATCH));

    // The poll that was waiting returns these while `commit` is due for the earlier ones.
    cluster.end.fetch_add(2 * BATCH, Ordering::SeqCst);
    cluster.until_all_are_committed().await;

    run.stop().await.unwrap();
    assert_eq!(cluster.commit_calls.lock().unwrap().last().map(|call| call.1), Some(10 * BATCH));
}

#[tokio::test(start_paused = true)]
async fn slow_polls_overlap_commits_and_commit_is_still_called() {
    let (polls, poll_time) = (60, 50 * MILLISECOND);
    let cluster = TestCluster::new("backlog-overlap".into(), i64::from(polls) * BATCH).await;
    *cluster.poll_time.lock().unwrap() = poll_time;
    memory::faults(&cluster.name).delay_appends(poll_time - MILLISECOND);

    let started_at = Instant::now();
    let run = cluster.start(TransactionBoundary::Poll);
    cluster.until_all_are_committed().await;
    assert!(started_at.elapsed() < polls * poll_time * 4 / 3, "{:?}", started_at.elapsed());

    run.stop().await.unwrap();

    let calls = cluster.commit_calls.lock().unwrap();
    let longest_gap = calls.windows(2).map(|pair| pair[1].0 - pair[0].0).max().unwrap();
    assert!(longest_gap < POLL_AHEAD_MAX + 5 * poll_time, "{longest_gap:?}");
}

#[tokio::test(start_paused = true)]
async fn slow_brokers_get_one_poll_per_transaction() {
    let cluster = TestCluster::new("backlog-throttled".into(), 6 * BATCH).await;
    memory::faults(&cluster.name).delay_appends(20 * SECOND);
    let run = cluster.start(TransactionBoundary::Poll);

    // Each commit outlasts the flush timeout. Two polls together would outlast the transaction timeout.
    for _ in 0..250 {
        advance(SECOND).await;
        assert!(run.delivery.unacked_count() as i64 <= BATCH);
    }

    cluster.until_all_are_committed().await;
    run.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn batch_polled_during_a_commit_is_committed_at_a_pause_or_stop() {
    for pauses in [true, false] {
        let cluster = TestCluster::new(format!("backlog-interrupted-{pauses}"), 6 * BATCH).await;
        *cluster.poll_time.lock().unwrap() = MILLISECOND;
        memory::faults(&cluster.name).delay_appends(SECOND / 10);
        let run = cluster.start(TransactionBoundary::Poll);

        // The fourth batch is being committed, and the fifth waits for the next transaction.
        while !(cluster.offset().await == Some(BEFORE_BACKLOG) && run.delivery.unacked_count() as i64 == 2 * BATCH) {
            advance(MILLISECOND).await;
        }

        if pauses {
            run.directive.send_replace(Directive::Pause);
            cluster.until_committed(0..5 * BATCH).await;
        }
        run.stop().await.unwrap();

        cluster.until_committed(0..5 * BATCH).await;
        assert_eq!(cluster.offset().await, Some(5 * BATCH));
    }
}

#[tokio::test(start_paused = true)]
async fn retried_record_does_not_hold_back_earlier_polls() {
    let cluster = TestCluster::new("backlog-retried".into(), 10 * BATCH).await;
    let settings = ErrorSettings { retry_timeout: None, ..ErrorSettings::default() };
    let run = start_with_converter(&cluster, settings, |call| match call < 6 * BATCH + 2 {
        true => Ok(()),
        false => Err(ConnectError::retriable("not yet")),
    });
    tokio::spawn(run_offset_committer(run.delivery.clone(), cluster.offsets.clone()));

    advance(COMBINED_POLLS_DUE + COMBINE_POLLS_FOR).await;
    assert_eq!(cluster.offset().await, Some(6 * BATCH));

    run.stop().await.unwrap();
    cluster.until_committed(0..6 * BATCH).await;
}

#[tokio::test(start_paused = true)]
async fn bad_record_in_a_later_poll_is_skipped_or_ends_the_task_before_its_batch() {
    let bad = 6 * BATCH + 2;

    for (tolerates, end) in [(true, 10 * BATCH), (false, 6 * BATCH)] {
        let cluster = TestCluster::new(format!("backlog-bad-{tolerates}"), 10 * BATCH).await;
        cluster.skipped.store(bad, Ordering::SeqCst);
        let settings = ErrorSettings { tolerates, ..ErrorSettings::default() };
        let run = start_with_converter(&cluster, settings, move |call| match call == bad {
            true => Err(ConnectError::data("never")),
            false => Ok(()),
        });

        cluster.until_committed((0..end).filter(|number| *number != bad)).await;

        assert_eq!(run.stop().await.is_ok(), tolerates);
        assert_eq!(cluster.offset().await, Some(end));
    }
}

#[tokio::test(start_paused = true)]
async fn records_awaiting_their_callbacks_limit_a_transaction() {
    let cluster = TestCluster::new("backlog-unreported".into(), 0).await;
    let (mut runner, _directive) = cluster.runner(TransactionBoundary::Poll);
    assert!(runner.prepare_offsets().await.unwrap());
    runner.delivery.set_ack_listener(Arc::<TaskScript>::default());

    // The first transaction shows that the brokers are fast.
    runner.send((0..100).map(numbered).collect(), Default::default()).await.unwrap();
    flush_offsets(&runner.delivery, &cluster.offsets, TIMEOUT).await.unwrap();

    runner.send(vec![numbered(100)], Default::default()).await.unwrap();
    assert_ne!(runner.delivery.order_next_poll(), PollOrder::AfterCommit);

    runner.send((101..30_000).map(numbered).collect(), Default::default()).await.unwrap();
    assert!(runner.delivery.wait_for_acks(Instant::now() + TIMEOUT).await.unwrap());
    assert_eq!(runner.delivery.order_next_poll(), PollOrder::AfterCommit);
}

/// A runner that the test drives by hand, with brokers that take a second for each append.
struct ManualRun {
    cluster: Arc<TestCluster>,
    runner: SourceTaskRunner,
    _directive: watch::Sender<Directive>,
}

impl ManualRun {
    /// Commits record 0. The offset waits for the record, because the task has not written to the topic before.
    async fn after_first_transaction(name: &str) -> ManualRun {
        let cluster = TestCluster::new(name.into(), 0).await;
        let (mut runner, _directive) = cluster.runner(TransactionBoundary::Poll);
        assert!(runner.prepare_offsets().await.unwrap());
        memory::faults(name).delay_appends(SECOND);

        let mut run = ManualRun { cluster, runner, _directive };
        run.send([0]).await;
        assert_eq!(run.seconds_to_commit().await, 2);

        run
    }

    /// Sends each number as a batch. The brokers append one batch after the other.
    async fn send(&mut self, numbers: impl IntoIterator<Item = i64>) {
        for number in numbers {
            self.runner.send(vec![numbered(number)], Default::default()).await.unwrap();
        }
    }

    async fn commit(&self, max_wait: Duration) -> Result<usize, OffsetError> {
        flush_offsets(&self.runner.delivery, &self.cluster.offsets, max_wait).await
    }

    async fn seconds_to_commit(&self) -> u64 {
        let started_at = Instant::now();
        self.commit(TIMEOUT).await.unwrap();

        started_at.elapsed().as_secs()
    }

    /// Aborts the lost transaction and returns its failure.
    async fn failure(&self) -> Failure {
        self.runner.delivery.abort_transaction(SECOND).await;
        assert_eq!((self.cluster.offset().await, self.cluster.committed().await), (Some(1), vec![0]));

        self.runner.delivery.wait_for_lost_transaction().await
    }
}

#[tokio::test(start_paused = true)]
async fn offsets_travel_with_records_of_known_topics() {
    let mut run = ManualRun::after_first_transaction("backlog-early").await;

    run.send([1]).await;

    assert_eq!(run.seconds_to_commit().await, 1);
    assert_eq!((run.cluster.offset().await, run.cluster.committed().await), (Some(2), vec![0, 1]));
}

#[tokio::test(start_paused = true)]
async fn offsets_wait_for_their_records_after_a_slow_transaction() {
    let mut run = ManualRun::after_first_transaction("backlog-slow").await;
    run.send(1..=5).await;
    assert_eq!(run.seconds_to_commit().await, 5);

    for (number, seconds) in [(6, 2), (7, 1)] {
        run.send([number]).await;
        assert_eq!(run.seconds_to_commit().await, seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn early_offsets_are_not_committed_without_their_records() {
    let mut run = ManualRun::after_first_transaction("backlog-rejected").await;

    // The offset is stored a second before the second record is rejected for its timestamp.
    run.send([1, -5]).await;
    assert!(run.commit(TIMEOUT).await.is_err());

    let failure = run.failure().await;
    assert!(failure.restartable_cause.is_none() && failure.message.contains("negative timestamp"), "{failure:?}");
}

#[tokio::test(start_paused = true)]
async fn first_cause_is_reported_when_records_and_offsets_both_fail() {
    // A rejected record makes the offset fail.
    let mut run = ManualRun::after_first_transaction("backlog-record-first").await;
    run.send([-5]).await;
    advance(SECOND / 2).await;
    let (result, ()) = tokio::join!(run.commit(TIMEOUT), async {
        advance(SECOND * 3 / 4).await;
        memory::faults(&run.cluster.name).reject_appends(1, BackendError::Purged);
    });
    assert!(result.is_err() && run.failure().await.restartable_cause.is_none());

    // A transient failure of the offset makes the third record fail.
    let mut run = ManualRun::after_first_transaction("backlog-offset-first").await;
    run.send([1, 2, 3]).await;
    advance(SECOND / 2).await;
    let (result, ()) = tokio::join!(run.commit(TIMEOUT), async {
        advance(SECOND * 3 / 4).await;
        memory::faults(&run.cluster.name).reject_appends(1, BackendError::Retriable("no answer".into()));
    });
    assert!(result.is_err() && run.failure().await.restartable_cause.is_some());
}

#[tokio::test(start_paused = true)]
async fn early_offsets_are_superseded_by_later_ones() {
    let mut run = ManualRun::after_first_transaction("backlog-superseded").await;

    // The records are too slow, so the transaction takes another one after its offset was stored.
    run.send([1, 2, 3]).await;
    assert!(run.commit(SECOND).await.is_err());
    assert_eq!(run.runner.delivery.order_next_poll(), PollOrder::AfterCommit);
    run.send([4]).await;
    run.commit(TIMEOUT).await.unwrap();
    assert_eq!((run.cluster.offset().await, run.cluster.committed().await), (Some(5), vec![0, 1, 2, 3, 4]));

    // The task reaches an offset without a record while the transaction is ending.
    let mut run = ManualRun::after_first_transaction("backlog-reached").await;
    run.send([1]).await;
    let (result, ()) = tokio::join!(run.commit(TIMEOUT), async {
        advance(SECOND / 2).await;
        run.runner.delivery.advance_offset(&source_partition(), numbered(8).source_offset);
    });
    assert_eq!((result.unwrap(), run.cluster.offset().await), (1, Some(9)));
}
