//! Tests for source records that fail in a converter or are rejected by Kafka, permanently or transiently.

use std::sync::OnceLock;

use connect_api::ConnectError;

use super::*;
use crate::blocks;
use crate::convert::Converters;

/// Values for `is_retriable`.
const RETRIABLE: bool = true;
const PERMANENT: bool = false;

/// The largest value for `times` that does not overflow.
const FOREVER: usize = usize::MAX - 2;

/// Values for `tolerates`.
const TOLERANT: bool = true;
const STRICT: bool = false;

/// Returns a source with three records whose converter fails `times` times, starting at its second call.
fn source_with_failing_converter(settings: ErrorSettings, times: usize, is_retriable: bool) -> SourceFixture {
    source_with_queue((settings, None), times, is_retriable, |_| ())
}

fn source_with_queue(
    errors: (ErrorSettings, Option<&str>),
    times: usize,
    is_retriable: bool,
    faults: impl FnOnce(&Faults),
) -> SourceFixture {
    let mut calls = 0;
    let value = move || {
        calls += 1;
        match calls {
            call if call < 2 || call >= 2 + times => Ok(()),
            _ if is_retriable => Err(ConnectError::retriable("not yet")),
            _ => Err(ConnectError::data("never")),
        }
    };
    let converters =
        Converters { value: Box::new(test_converters::HookConverter(value)), ..test_converters::converters() };
    SourceFixture::with_error_handling(
        errors,
        SourceConverter::new(TransformChain::default(), converters).into(),
        3,
        faults,
    )
}

fn settings(tolerates: bool, retry_timeout: Option<Duration>) -> ErrorSettings {
    ErrorSettings { tolerates, retry_timeout, ..ErrorSettings::default() }
}

#[tokio::test(start_paused = true)]
async fn bad_record_is_skipped_or_fails_the_task() {
    let start = |tolerates| source_with_failing_converter(settings(tolerates, Some(Duration::ZERO)), 1, PERMANENT);
    let fixture = start(TOLERANT);
    fixture
        .wait_until("the other records are stored", async || {
            fixture.stored_count().await == 2 && fixture.delivery.is_idle()
        })
        .await;
    fixture.flush().await.unwrap();
    assert_eq!(fixture.written_offset_count(), 1, "the offset of the last record is written");
    fixture.push_batch(1);
    fixture.wait_until("the task continues", async || fixture.stored_count().await == 3).await;
    fixture
        .wait_until("commit_record is called for all records", async || {
            fixture.script.committed_records.load(Ordering::SeqCst) >= 3
        })
        .await;
    let failure = start(STRICT).join().await.unwrap_err();
    assert_eq!(failure.message, "the value of a record for topic t: never");
}

/// As in Java, a tolerant source skips only oversized records. Kafka's other rejections are not the record's fault, so
/// they fail the task.
#[tokio::test(start_paused = true)]
async fn oversized_record_is_skipped_or_fails_the_task() {
    let start = |tolerates, error| {
        let converter = SourceConverter::new(TransformChain::default(), test_converters::converters()).into();
        let errors = (settings(tolerates, Some(Duration::ZERO)), None);
        SourceFixture::with_error_handling(errors, converter, 3, |faults| faults.reject_appends(1, error))
    };
    let too_large = || BackendError::RecordTooLarge("by far".into());
    let fixture = start(TOLERANT, too_large());
    fixture
        .wait_until("the other records are stored", async || {
            fixture.stored_count().await == 2 && fixture.delivery.is_idle()
        })
        .await;
    assert_eq!(*fixture.script.skipped.lock().unwrap(), BTreeSet::from([0]));
    fixture.flush().await.unwrap();
    assert_eq!(fixture.written_offset_count(), 1, "the offset of the last record is written");
    fixture.push_batch(1);
    fixture
        .wait_until("the stored records are acknowledged to the task", async || {
            *fixture.script.acked.lock().unwrap() == [1, 2, 3]
        })
        .await;
    fixture
        .wait_until("commit_record is called for all records", async || {
            fixture.script.committed_records.load(Ordering::SeqCst) >= 3
        })
        .await;
    for (tolerates, error) in [(false, too_large()), (true, BackendError::Rejected("it is not allowed".into()))] {
        let failure = start(tolerates, error).join().await.unwrap_err();
        assert!(failure.message.starts_with("Kafka rejected a record: "), "{failure:?}");
    }
}

/// Returns a tolerant source whose only record is a block of ten rows.
fn source_with_block(converters: Converters, faults: impl FnOnce(&Faults)) -> SourceFixture {
    let converter = SourceConverter::new(TransformChain::default(), converters).into();
    let errors = (settings(TOLERANT, Some(Duration::ZERO)), Some("letters"));
    let fixture = SourceFixture::with_error_handling(errors, converter, 0, faults);

    let record = blocks::testing::polled(blocks::testing::block_of(10, 0));
    fixture.script.batches.lock().unwrap().push_back(vec![SourceRecord { record, ..batch(1).remove(0) }]);
    fixture.script.batch_added.notify_one();
    fixture
}

#[tokio::test(start_paused = true)]
async fn block_counts_as_its_rows() {
    let fixture = source_with_block(blocks::testing::converters(), |_| ());

    fixture.wait_until("it is stored", async || fixture.stored_count().await == 1 && fixture.delivery.is_idle()).await;

    assert_eq!((fixture.metrics.records_read(), fixture.metrics.records_written()), (10, 10));
}

#[tokio::test(start_paused = true)]
async fn block_is_never_skipped() {
    let value = Box::new(test_converters::HookConverter(|| Err(ConnectError::data("never"))));
    let failing = source_with_block(Converters { value, ..blocks::testing::converters() }, |_| ());
    assert_eq!(failing.join().await.unwrap_err().message, "the value of a record for topic t: never");

    let too_large = |faults: &Faults| faults.reject_appends(1, BackendError::RecordTooLarge("by far".into()));
    let failure = source_with_block(blocks::testing::converters(), too_large).join().await.unwrap_err();
    assert!(failure.message.starts_with("Kafka rejected a record: "), "{failure:?}");
}

/// A dead letter takes its record's position in the send order.
#[tokio::test(start_paused = true)]
async fn offset_waits_for_earlier_dead_letters() {
    let errors = (settings(TOLERANT, Some(Duration::ZERO)), Some("letters"));
    // The converter rejects the second record, and Kafka rejects the first.
    let fixture = source_with_queue(errors, 1, PERMANENT, |faults| {
        faults.hold_acks(true);
        faults.reject_appends(1, BackendError::RecordTooLarge("by far".into()));
    });
    fixture
        .wait_until("the dead letter of the conversion failure is stored", async || {
            fixture.stored_count_in("letters").await == 1
        })
        .await;
    fixture.advance(SECOND).await;
    fixture.flush().await.unwrap();
    assert_eq!((fixture.stored_count().await, fixture.written_offset_count()), (1, 0));
    assert!(
        fixture.script.skipped.lock().unwrap().is_empty(),
        "the task is not notified yet, because it would release the record"
    );
    fixture.faults.hold_acks(false);
    fixture
        .wait_until("the second dead letter is stored", async || {
            fixture.stored_count_in("letters").await == 2 && fixture.delivery.is_idle()
        })
        .await;
    fixture.flush().await.unwrap();
    assert_eq!((fixture.stored_count().await, fixture.written_offset_count()), (1, 1));
    fixture.push_batch(1);
    fixture
        .wait_until("commit_record is called for all records", async || {
            fixture.script.committed_records.load(Ordering::SeqCst) >= 3
        })
        .await;
    fixture
        .wait_until("only regular records are acknowledged to the task", async || {
            *fixture.script.acked.lock().unwrap() == [2, 3]
        })
        .await;
    assert_eq!(*fixture.script.skipped.lock().unwrap(), BTreeSet::from([0, 1]));
}

/// Brokers may have a limit below 1 MB. Here they reject the three records and then the first dead letter.
#[tokio::test(start_paused = true)]
async fn oversized_dead_letter_is_resent_without_its_value() {
    let converter = SourceConverter::new(TransformChain::default(), test_converters::converters()).into();
    let errors = (settings(TOLERANT, Some(Duration::ZERO)), Some("letters"));
    let too_large = BackendError::RecordTooLarge("by far".into());
    let fixture =
        SourceFixture::with_error_handling(errors, converter, 3, |faults| faults.reject_appends(4, too_large));
    let are_stored = async || fixture.stored_count_in("letters").await == 3 && fixture.delivery.is_idle();
    fixture.wait_until("all dead letters are stored", are_stored).await;
    fixture.flush().await.unwrap();
    assert_eq!((fixture.stored_count().await, fixture.written_offset_count()), (0, 1));
}

/// In `commit`, message queue sources acknowledge everything that `poll` has returned. The batch is not stored anywhere
/// else, so the source must be able to redeliver it.
#[tokio::test(start_paused = true)]
async fn commit_is_not_called_while_a_batch_is_held_or_has_failed() {
    let fixture = source_with_failing_converter(settings(STRICT, Some(60 * SECOND)), FOREVER, RETRIABLE);
    for _ in 0..3 {
        fixture.advance(10 * SECOND).await;
        fixture.flush().await.unwrap();
    }
    let script = fixture.script.clone();
    fixture.join().await.unwrap_err();
    assert!(script.stopped.load(Ordering::SeqCst) && script.commits.load(Ordering::SeqCst) == 0);

    let fixture = SourceFixture::start(3, |_| ());
    fixture
        .wait_until("the first records are stored", async || {
            fixture.stored_count().await == 3 && fixture.delivery.is_idle()
        })
        .await;
    fixture.directive.send_replace(Directive::Pause);
    fixture.push_batch(2);
    fixture.advance(SECOND).await;
    fixture.flush().await.unwrap();
    fixture.advance(SECOND).await;
    assert_eq!(
        (fixture.script.committed_records.load(Ordering::SeqCst), fixture.script.commits.load(Ordering::SeqCst)),
        (3, 0)
    );
    fixture.directive.send_replace(Directive::Run);
    fixture
        .wait_until("the batch is stored", async || fixture.stored_count().await == 5 && fixture.delivery.is_idle())
        .await;
    fixture.flush().await.unwrap();
    fixture.push_batch(1);
    fixture.wait_until("commit is called", async || fixture.script.commits.load(Ordering::SeqCst) > 0).await;
}

/// If `commit` were called, the source system would release records that may never reach Kafka.
#[tokio::test(start_paused = true)]
async fn commit_is_not_called_at_shutdown_with_unacknowledged_records() {
    let fixture = SourceFixture::start(3, |faults| faults.hold_acks(true));
    fixture.wait_until("the records are in flight", async || fixture.stored_count().await == 3).await;
    fixture.directive.send_replace(Directive::Stop { deadline: Instant::now() + 2 * SECOND, commit: true });
    let script = fixture.script.clone();
    fixture.join().await.unwrap();
    assert!(script.stopped.load(Ordering::SeqCst) && script.commits.load(Ordering::SeqCst) == 0);
}

/// Java ignores the dead letter topic setting for sources, so an existing connector may have had an invalid value for
/// years.
#[tokio::test(start_paused = true)]
async fn uncreatable_queue_does_not_block_good_records() {
    let errors = (settings(TOLERANT, Some(Duration::ZERO)), Some("no/name"));
    let fixture = source_with_queue(errors, 0, PERMANENT, |_| ());
    fixture.wait_until("all records are stored", async || fixture.stored_count().await == 3).await;
}

#[tokio::test(start_paused = true)]
async fn retried_record_keeps_its_order() {
    let fixture = source_with_failing_converter(settings(STRICT, None), 5, RETRIABLE);
    fixture.advance(SECOND).await;
    assert_eq!(fixture.stored_count().await, 0, "a batch is sent as a whole");
    fixture.wait_until("all records are stored", async || fixture.stored_count().await == 3).await;
    fixture.directive.send_replace(Directive::Stop { deadline: Instant::now() + 2 * SECOND, commit: true });
    fixture.join().await.unwrap();
}

/// Records before the bad one are not sent through the chain again.
#[tokio::test(start_paused = true)]
async fn remote_chain_failures_are_skipped_or_retried() {
    // Each call to the chain is listed as (record count, whether it resumes a failed record).
    for (retry_timeout, arrived, calls) in
        [(Some(Duration::ZERO), 2, [(3, false), (1, false)]), (None, 3, [(3, false), (2, true)])]
    {
        let chain = test_converters::RejectingChain::new(1);
        let errors = (ErrorSettings { tolerates_retriable: true, ..settings(true, retry_timeout) }, Some("letters"));
        let fixture = SourceFixture::with_error_handling(errors, Chain::Remote(Box::new(chain.clone())), 3, |_| ());
        fixture
            .wait_until("the other records are stored", async || {
                fixture.stored_count().await == arrived && fixture.delivery.is_idle()
            })
            .await;
        assert_eq!((chain.calls(), fixture.stored_count_in("letters").await), (calls.to_vec(), 3 - arrived));
        fixture.directive.send_replace(Directive::Stop { deadline: Instant::now() + 2 * SECOND, commit: true });
        fixture.join().await.unwrap();
    }
}

/// No later offset is committed, so the record is read again.
#[tokio::test(start_paused = true)]
async fn retries_end_when_the_task_stops() {
    let fixture = source_with_failing_converter(settings(TOLERANT, None), FOREVER, RETRIABLE);
    fixture.script.drain_batches.lock().unwrap().push_back(batch(1));
    fixture.advance(600 * SECOND).await;
    let (started_at, offsets) = (Instant::now(), fixture.offsets.clone());
    fixture.directive.send_replace(Directive::Stop { deadline: started_at + 20 * SECOND, commit: true });
    fixture.wait_until("the runner ends", async || fixture.runner.is_finished()).await;
    assert!(started_at.elapsed() < SECOND, "{:?}", started_at.elapsed());
    assert_eq!((fixture.stored_count().await, offsets.written.lock().unwrap().len()), (0, 0));
    fixture.join().await.unwrap();
}

/// A schema registry may take seconds to respond, and another worker may hold the task by then.
#[tokio::test(start_paused = true)]
async fn lease_expiry_during_conversion_delays_sending() {
    let lease = Arc::<OnceLock<Arc<AtomicBool>>>::default();
    let lease_to_expire = lease.clone();
    let value = move || -> connect_api::Result<()> {
        lease_to_expire.get().unwrap().store(false, Ordering::SeqCst);
        Ok(())
    };
    let converters =
        Converters { value: Box::new(test_converters::HookConverter(value)), ..test_converters::converters() };
    let fixture =
        SourceFixture::with_chain(SourceConverter::new(TransformChain::default(), converters).into(), 3, |_| ());
    lease.set(fixture.leased.clone()).unwrap();
    fixture.advance(SECOND).await;
    assert_eq!(fixture.stored_count().await, 0);
    fixture.set_lease(true);
    fixture
        .wait_until("the records are sent after the lease is renewed", async || fixture.stored_count().await == 3)
        .await;
    fixture.directive.send_replace(Directive::Stop { deadline: Instant::now() + 2 * SECOND, commit: true });
    fixture.join().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn pause_during_conversion_delays_sending() {
    let directive = Arc::new(parking_lot::Mutex::new(None::<tokio::sync::watch::Sender<Directive>>));
    let directive_to_change = directive.clone();
    let pause_once = move || -> connect_api::Result<()> {
        if let Some(directive) = directive_to_change.lock().take() {
            directive.send_replace(Directive::Pause);
        }
        Ok(())
    };
    let converters =
        Converters { value: Box::new(test_converters::HookConverter(pause_once)), ..test_converters::converters() };
    let fixture =
        SourceFixture::with_chain(SourceConverter::new(TransformChain::default(), converters).into(), 3, |_| ());
    *directive.lock() = Some(fixture.directive.clone());

    fixture.advance(SECOND).await;
    assert_eq!(fixture.stored_count().await, 0);

    fixture.directive.send_replace(Directive::Run);
    fixture.wait_until("the records are sent after the pause", async || fixture.stored_count().await == 3).await;
}

#[tokio::test(start_paused = true)]
async fn tolerant_source_waits_out_an_outage_and_skips_nothing() {
    let fixture = source_with_failing_converter(settings(TOLERANT, Some(Duration::ZERO)), 5, RETRIABLE);
    fixture.advance(SECOND).await;
    fixture.flush().await.unwrap();
    assert_eq!(
        (fixture.stored_count().await, fixture.written_offset_count()),
        (0, 0),
        "no offset advances during the outage"
    );
    fixture.wait_until("all records are stored", async || fixture.stored_count().await == 3).await;
}

/// Returns a source whose task marks the second of its three records as bad.
fn source_with_marked_record(tolerates: bool, error: ConnectError) -> SourceFixture {
    let errors = (settings(tolerates, Some(Duration::ZERO)), Some("letters"));
    let fixture = source_with_queue(errors, 0, PERMANENT, |_| ());

    fixture.script.bad_records.lock().unwrap().push((1, error));
    fixture
}

#[tokio::test(start_paused = true)]
async fn marked_record_becomes_a_dead_letter_in_its_place() {
    let fixture = source_with_marked_record(TOLERANT, ConnectError::data("no good"));

    fixture.wait_until("the others are acknowledged", async || fixture.script.acked.lock().unwrap().len() == 2).await;

    assert_eq!(*fixture.script.acked.lock().unwrap(), [0, 2]);
    assert_eq!((fixture.stored_count().await, fixture.stored_count_in("letters").await), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn nothing_from_a_marked_record_onwards_is_sent_or_released_unless_it_is_tolerated() {
    for (tolerates, error) in [(STRICT, ConnectError::data("no good")), (TOLERANT, ConnectError::retriable("no good"))]
    {
        let fixture = source_with_marked_record(tolerates, error);
        let script = fixture.script.clone();

        assert_eq!(fixture.join().await.unwrap_err().message, "no good");
        assert_eq!(*script.acked.lock().unwrap(), [0]);
        assert_eq!(script.commits.load(Ordering::SeqCst), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn task_that_can_avoid_an_oversized_record_gets_its_number_and_restarts() {
    for can_avoid in [true, false] {
        // The second of the first three records is dropped.
        let fixture = source_with_failing_converter(settings(TOLERANT, Some(Duration::ZERO)), 1, PERMANENT);
        let script = fixture.script.clone();
        *script.can_avoid_oversized.lock().unwrap() = Some(can_avoid);

        fixture.wait_until("the other records are stored", async || fixture.stored_count().await == 2).await;
        fixture.faults.reject_appends(1, BackendError::RecordTooLarge("by far".into()));
        fixture.push_batch(2);

        let failure = fixture.join().await.unwrap_err();
        assert_eq!(*script.oversized_numbers.lock().unwrap(), [3]);
        assert_eq!((failure.restartable_cause.is_some(), failure.is_restart_exempt), (can_avoid, can_avoid));
    }
}
