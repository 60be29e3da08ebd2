//! Tests for when an idle source task wakes up.

use super::*;

/// If idle tasks polled their lease, thousands of them would wake up only for that check.
#[tokio::test(start_paused = true)]
async fn idle_task_does_not_poll_its_lease() {
    let fixture = SourceFixture::start(0, |_| ());
    let (lease_checks, directive) = (Arc::<AtomicUsize>::default(), watch::channel(Directive::Run).0);
    let counted = lease_checks.clone();
    let remaining = Box::new(move || {
        counted.fetch_add(1, Ordering::SeqCst);
        SECOND / 4
    });
    let mut control = Control::new(directive.subscribe(), Arc::default(), remaining, Box::new(|_| ()));
    let waits = await_while_delivering(&mut control, &fixture.delivery, std::future::pending::<()>());
    timeout(60 * SECOND, waits).await.unwrap_err();
    assert!(lease_checks.load(Ordering::SeqCst) < 10, "{lease_checks:?}");
}

#[tokio::test(start_paused = true)]
async fn task_signalling_new_records_is_polled_immediately() {
    let fixture = SourceFixture::start(0, |_| ());
    fixture.script.waits_between_polls.store(true, Ordering::SeqCst);
    fixture.push_batch(0);
    fixture.wait_until("the task is idle", async || fixture.script.batches.lock().unwrap().is_empty()).await;
    let started_at = Instant::now();
    fixture.push_batch(3);
    fixture.wait_until("the records are stored", async || fixture.stored_count().await == 3).await;
    assert!(started_at.elapsed() < SECOND, "{:?}", started_at.elapsed());
}

/// The count must drop even though the runner of an idle task does not process acknowledgements.
#[tokio::test(start_paused = true)]
async fn idle_task_counts_records_in_flight_until_acknowledged() {
    let fixture = SourceFixture::start(10, |faults| faults.hold_acks(true));
    fixture.wait_until("the records are stored", async || fixture.stored_count().await == 10).await;
    assert_eq!(fixture.delivery.unacked_count(), 10);
    fixture.faults.hold_acks(false);
    fixture.wait_until("the records are acknowledged", async || fixture.delivery.unacked_count() == 0).await;
}

/// Simulates an offsets topic whose brokers are unavailable.
#[tokio::test(start_paused = true)]
async fn task_starts_once_its_offsets_are_readable() {
    let fixture = SourceFixture::start(3, |_| ());
    fixture.offsets.prepare_fails.store(true, Ordering::SeqCst);
    fixture.advance(60 * SECOND).await;
    assert!(!fixture.runner.is_finished());
    assert_eq!(
        (fixture.stored_count().await, fixture.script.batches.lock().unwrap().len()),
        (0, 1),
        "the task has not been polled yet"
    );
    fixture.offsets.prepare_fails.store(false, Ordering::SeqCst);
    fixture.wait_until("the records are stored", async || fixture.stored_count().await == 3).await;
}

/// Records can fail while the task is idle, for example because their topic does not exist yet.
#[tokio::test(start_paused = true)]
async fn failed_records_are_resent_while_task_is_idle() {
    let fixture = SourceFixture::start(0, |_| ());
    fixture.script.waits_between_polls.store(true, Ordering::SeqCst);
    fixture.faults.reject_appends(3, BackendError::UnknownPartition("the topic does not exist".into()));
    fixture.push_batch(3);
    let started_at = Instant::now();
    fixture.wait_until("the records are stored", async || fixture.stored_count().await == 3).await;
    assert!(started_at.elapsed() < 60 * SECOND, "{:?}", started_at.elapsed());
}

/// Every idle task of a worker holds this future for as long as it runs. The allocator's next size class is 1280 bytes.
#[test]
fn task_future_is_small() {
    fn bytes_of<A, F: Future>(_: impl Fn(A) -> F) -> usize {
        size_of::<F>()
    }
    let bytes = bytes_of(SourceTaskRunner::run);
    assert!(bytes <= 1024, "{bytes}");
}

/// The worker does not check tasks that have nothing in flight, so the stall timer must start when a record is sent.
#[tokio::test(start_paused = true)]
async fn ack_stall_is_timed_from_send_without_earlier_checks() {
    let fixture = SourceFixture::start(0, |faults| faults.hold_acks(true));
    assert!(fixture.delivery.is_quiescent());
    fixture.push_batch(1);
    fixture.advance(11 * SECOND).await;
    assert!(!fixture.delivery.is_quiescent());
    let found = fixture.delivery.stall_reasons(Instant::now(), 10 * SECOND);
    assert!(matches!(&found[..], [stall] if stall.cause == StallCause::Acks), "{found:?}");
}

#[tokio::test]
async fn lagging_task_yields_its_thread() {
    const BATCHES: usize = 2_000;
    let fixture = SourceFixture::start(1, |_| {});
    let remaining = || fixture.script.batches.lock().unwrap().len();
    fixture.script.batches.lock().unwrap().extend((0..BATCHES).map(|_| batch(1)));
    while remaining() > BATCHES {
        tokio::task::yield_now().await;
    }
    assert!(remaining() > 0, "the runner did not yield until after the last batch");
}

#[tokio::test(start_paused = true)]
async fn short_suspension_sends_only_what_the_client_already_has() {
    let fixture = SourceFixture::start(3, |faults| faults.hold_appends(true));
    fixture.delivery.set_permit(Arc::new(LeasePermit { leased: fixture.leased.clone(), is_lapse_short: true }));
    fixture.wait_until("records are queued", async || !fixture.delivery.is_idle()).await;

    fixture.set_lease(false);
    fixture.push_batch(2);
    fixture.advance(2 * SECOND).await;
    fixture.faults.hold_appends(false);
    fixture.advance(2 * SECOND).await;
    assert_eq!(fixture.stored_count().await, 3);

    fixture.set_lease(true);
    fixture.advance(10 * SECOND).await;
    assert_eq!(fixture.stored_count().await, 5, "no record is repeated");
}

/// The runner read its lease before it began to wait, and the lease has ended earlier than it was due to.
#[tokio::test(start_paused = true)]
async fn failed_records_are_not_resent_without_a_lease() {
    let fixture = SourceFixture::start(3, |faults| faults.hold_appends(true));
    fixture.delivery.set_permit(Arc::new(LeasePermit { leased: fixture.leased.clone(), is_lapse_short: true }));
    fixture.wait_until("records are queued", async || !fixture.delivery.is_idle()).await;

    fixture.set_lease(false);
    fixture.delivery.purge();
    fixture.faults.hold_appends(false);
    assert_eq!(fixture.delivery.process_acks_and_send().unwrap(), 3);
    assert_eq!(fixture.stored_count().await, 0);
}

#[tokio::test(start_paused = true)]
async fn waiting_runner_notices_a_shortened_lease() {
    let (started_at, directive) = (Instant::now(), watch::channel(Directive::Run).0);
    let remaining = Box::new(move || if started_at.elapsed() < SECOND { 35 * SECOND } else { Duration::ZERO });
    let mut control = Control::new(directive.subscribe(), Arc::default(), remaining, Box::new(|_| ()));

    control.wait_for_change(Directive::Run).await;

    assert!(started_at.elapsed() <= 2 * SECOND, "{:?}", started_at.elapsed());
}
