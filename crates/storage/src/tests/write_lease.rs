//! Tests for workers that cannot use transactions and write to the config topic under a lease.

use std::sync::atomic::AtomicUsize;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::super::topic_log::{CheckedWriteError, LogError};
use super::super::write_lease::{LEASE_DURATION, SEND_WINDOW, TAKEOVER_WAIT, end_record, request_record};
use super::faulty_backend::{CommitOutcome, FaultyBackend, InDoubtCommits};
use super::*;
use connect_backend::{BackendError, ProducerRecord};

type TakeOverError = Arc<parking_lot::Mutex<Option<BackendError>>>;

fn denied() -> BackendError {
    BackendError::TransactionalIdAuthorization("no".into())
}

/// Opens a member whose takeovers of the transactional id fail with `error`, which the test can change later.
async fn open_failing(
    cluster: &TestCluster,
    worker: &str,
    error: Option<BackendError>,
) -> (ConfigStore, TakeOverError) {
    let backend = FaultyBackend::new(cluster.backend.clone());
    let slot = backend.take_over_error.clone();
    *slot.lock() = error;
    (open_member(Arc::new(backend), worker).await, slot)
}

async fn open_denied(cluster: &TestCluster, worker: &str) -> ConfigStore {
    let (store, _) = open_failing(cluster, worker, Some(denied())).await;
    store.acquire_transactional_id().await.unwrap();
    store
}

/// Opens two members without transactions. The first increments the counter once, so the second delegates to it.
async fn open_writer_and_requester(cluster: &TestCluster) -> (ConfigStore, ConfigStore) {
    let (writer, requester) = (open_denied(cluster, "writer").await, open_denied(cluster, "requester").await);

    writer.put(increment).await.unwrap();
    requester.log().read_to_end(TIMEOUT).await.unwrap();

    (writer, requester)
}

fn counter(state: &ClusterState) -> usize {
    state.connector("a").and_then(|entry| entry.config.get("salt")?.as_ref()?.parse().ok()).unwrap_or_default()
}

fn increment(state: &ClusterState) -> Result<Vec<ConfigRecord>, String> {
    Ok(config_writes::put_connector(state, "a", config(&(counter(state) + 1).to_string()), None))
}

async fn final_counter(cluster: &TestCluster) -> usize {
    counter(&cluster.configs().await.snapshot())
}

#[tokio::test(start_paused = true)]
async fn each_cause_is_reported_and_transactions_resume_once_it_is_gone() {
    for (error, remedy) in [
        (denied(), "Write and Describe on TransactionalId connect-cluster-test"),
        (BackendError::NoTransactionCoordinator("no".into()), "transaction.state.log.replication.factor"),
        (BackendError::TransactionsUnsupported("no".into()), "do not support transactions"),
        (BackendError::TransactionTimeout("no".into()), "transaction.max.timeout.ms"),
    ] {
        let cluster = TestCluster::new().await;
        let (store, slot) = open_failing(&cluster, "w", Some(error)).await;
        let started_at = Instant::now();
        store.put(increment).await.unwrap();
        assert!(started_at.elapsed() < SEND_WINDOW, "{remedy}: {:?}", started_at.elapsed());
        assert!(store.no_transactions().unwrap().reason.contains(remedy), "{remedy}");
        *slot.lock() = None;
        sleep(TIMEOUT).await;
        assert_eq!(store.no_transactions(), None, "{remedy}");
        store.put(increment).await.unwrap();
        assert_eq!(final_counter(&cluster).await, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn unexplained_failures_end_transactions_only_if_they_never_worked() {
    let rejected = || Some(BackendError::Fatal("invalid request".into()));
    let cluster = TestCluster::new().await;
    let (proven, slot) = open_failing(&cluster, "proven", None).await;
    proven.put(increment).await.unwrap();
    cluster.configs().await.acquire_transactional_id().await.unwrap();
    for error in [rejected(), rejected(), rejected(), Some(BackendError::NoTransactionCoordinator("no".into()))] {
        *slot.lock() = error;
        assert!(matches!(proven.put(increment).await, Err(CheckedWriteError::NotWritten(_))));
    }
    assert_eq!(proven.no_transactions(), None);

    let (unproven, _) = open_failing(&cluster, "unproven", rejected()).await;
    unproven.put(increment).await.unwrap_err();
    sleep(TIMEOUT).await;
    unproven.put(increment).await.unwrap();
    assert!(unproven.no_transactions().unwrap().may_be_temporary);
}

#[tokio::test(start_paused = true)]
async fn timeouts_never_end_transactions() {
    for timeout in [BackendError::Retriable("timed out".into()), BackendError::Abortable("timed out".into())] {
        let cluster = TestCluster::new().await;
        let (store, _) = open_failing(&cluster, "w", Some(timeout)).await;

        for _ in 0..4 {
            store.put(increment).await.unwrap_err();
            sleep(TIMEOUT).await;
        }
        assert_eq!(store.no_transactions(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn broker_outage_is_not_mistaken_for_missing_transactions() {
    let cluster = TestCluster::new().await;
    let store = open_member(cluster.backend.clone(), "w").await;
    cluster.faults().set_down(true);
    for _ in 0..4 {
        store.put(increment).await.unwrap_err();
    }
    assert_eq!(store.no_transactions(), None);
}

#[tokio::test(start_paused = true)]
async fn unconfirmed_commit_is_not_repeated_under_a_lease() {
    let cluster = TestCluster::new().await;
    let (outcome, remaining) = (CommitOutcome::CommittedLate, AtomicUsize::new(1));
    let in_doubt = Arc::new(InDoubtCommits { outcome, late_writer: Default::default(), remaining, fenced: false });
    let backend = FaultyBackend { in_doubt: Some(in_doubt.clone()), ..FaultyBackend::new(cluster.backend.clone()) };
    let slot = backend.take_over_error.clone();
    let store = open_configs(Arc::new(backend)).await;
    let revoke_acl_and_increment = move |state: &ClusterState| {
        *slot.lock() = Some(denied());
        increment(state)
    };
    let commit_late = async {
        sleep(SEND_WINDOW).await;
        in_doubt.late_writer.lock().await.take().unwrap().commit(TIMEOUT).await.unwrap();
    };
    let (written, ()) = tokio::join!(store.put(revoke_acl_and_increment), commit_late);
    assert!(matches!(written, Err(CheckedWriteError::Unknown(_))), "{written:?}");
    assert_eq!(final_counter(&cluster).await, 1);
}

#[tokio::test(start_paused = true)]
async fn workers_with_and_without_transactions_lose_no_update() {
    const WRITES: usize = 20;
    let cluster = TestCluster::new().await;
    let slow = FaultyBackend { delay: Duration::from_millis(20), ..FaultyBackend::new(cluster.backend.clone()) };
    let stores =
        [open_denied(&cluster, "a").await, open_denied(&cluster, "b").await, open_member(Arc::new(slow), "c").await];
    cluster.faults().delay_appends(Duration::from_millis(3));

    // The stores outlive the clients. Dropping one would kill a worker that may still be writing for another.
    let stores = stores.map(Arc::new);
    let mut clients = JoinSet::new();
    for store in stores.clone() {
        clients.spawn(async move {
            for _ in 0..WRITES {
                store.put_for_connector("a", increment).await.unwrap();
                sleep(Duration::from_millis(fastrand::u64(..40))).await;
            }
        });
    }
    clients.join_all().await;
    assert_eq!(final_counter(&cluster).await, 3 * WRITES);
}

/// The transaction's reader lags, so the worker learns of the lease only by waiting for it.
#[tokio::test(start_paused = true)]
async fn transaction_yields_to_a_lease_requested_after_its_check() {
    let cluster = TestCluster::new().await;
    let leased = open_denied(&cluster, "leased").await;
    let lagging =
        FaultyBackend { read_delay: Duration::from_millis(300), ..FaultyBackend::new(cluster.backend.clone()) };
    let transactional = open_configs(Arc::new(lagging)).await;
    transactional.put(increment).await.unwrap();
    leased.put(increment).await.unwrap();
    transactional.put(increment).await.unwrap();
    assert_eq!(final_counter(&cluster).await, 3);
}

#[tokio::test(start_paused = true)]
async fn other_workers_delegate_to_the_last_writer() {
    let cluster = TestCluster::new().await;
    let (_writer, requester) = open_writer_and_requester(&cluster).await;
    let before = requester.position();
    let offsets = requester.put_for_connector("a", increment).await.unwrap();
    // The request for the write and the writer's request for a lease come first.
    assert_eq!(offsets, [before + 2]);
    assert_eq!(counter(&requester.snapshot()), 2);
}

/// At some of these delays, the requester falls back after the writer has appended the record, but before it has
/// appended the closing record.
#[tokio::test(start_paused = true)]
async fn delegated_write_succeeds_on_slow_brokers() {
    for delay_ms in (50..500).step_by(10) {
        let cluster = TestCluster::new().await;
        let (_writer, requester) = open_writer_and_requester(&cluster).await;

        let before = requester.position();
        cluster.faults().delay_appends(Duration::from_millis(delay_ms));
        let written = requester.put_for_connector("a", increment).await;

        // The record follows the request and the writer's lease, so the requester did not write it itself.
        assert_eq!(written.map_err(|error| error.to_string()), Ok(vec![before + 2]), "{delay_ms} ms");
        assert_eq!(final_counter(&cluster).await, 2, "{delay_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn delegated_write_has_an_unknown_outcome_if_the_writer_dies_before_the_closing_record() {
    let cluster = TestCluster::new().await;
    let (writer, requester) = open_writer_and_requester(&cluster).await;
    cluster.faults().delay_appends(Duration::from_millis(50));

    let kill_writer_after_its_append = async move {
        writer.snapshots().wait_for(|state| counter(state) == 2).await.unwrap();
        drop(writer);
    };
    let started_at = Instant::now();
    let (written, ()) = tokio::join!(requester.put_for_connector("a", increment), kill_writer_after_its_append);

    assert!(matches!(written, Err(CheckedWriteError::Unknown(_))), "{written:?}");
    assert!((Duration::from_secs(2)..LEASE_DURATION).contains(&started_at.elapsed()), "{:?}", started_at.elapsed());
    assert_eq!(final_counter(&cluster).await, 2);
}

#[tokio::test(start_paused = true)]
async fn lease_of_a_dead_worker_delays_only_the_next_write() {
    let cluster = TestCluster::new().await;
    let store = open_denied(&cluster, "w").await;
    store.log().append(vec![request_record("configs", 1, "dead")], TIMEOUT).await.unwrap();
    for expected in [TAKEOVER_WAIT, Duration::ZERO] {
        let started_at = Instant::now();
        store.put(increment).await.unwrap();
        assert!((expected..expected + SEND_WINDOW).contains(&started_at.elapsed()), "{:?}", started_at.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_sent_under_a_lease_that_is_about_to_expire() {
    let cluster = TestCluster::new().await;
    let (store, other) = (open_denied(&cluster, "w").await, cluster.configs().await);
    other.log().append(vec![request_record("configs", 1, "other")], TIMEOUT).await.unwrap();
    let end_late = async {
        sleep(LEASE_DURATION - Duration::from_millis(300)).await;
        cluster.faults().delay_appends(Duration::from_millis(200));
        other.log().append(vec![end_record("configs", 1)], TIMEOUT).await.unwrap();
    };
    let (written, ()) = tokio::join!(store.put(increment), end_late);
    written.unwrap();
    assert_eq!(final_counter(&cluster).await, 1);
}

#[tokio::test(start_paused = true)]
async fn stuck_append_is_discarded_when_its_lease_expires() {
    let cluster = TestCluster::new().await;
    let (store, faults) = (open_denied(&cluster, "w").await, cluster.faults());
    // The first run of the check precedes the lease, and the second one is made under it.
    let mut runs = 0;
    let hold_appends_and_increment = move |state: &ClusterState| {
        runs += 1;
        faults.hold_appends(runs == 2);
        increment(state)
    };
    let written = store.put(hold_appends_and_increment).await;
    assert!(matches!(written, Err(CheckedWriteError::Unknown(_))), "{written:?}");
    cluster.faults().hold_appends(false);
    sleep(TIMEOUT).await;
    assert_eq!(final_counter(&cluster).await, 0);
}

#[tokio::test(start_paused = true)]
async fn fencing_of_exactly_once_tasks_is_never_recorded_under_a_lease() {
    let record_fencing = |_: &ClusterState| Ok::<_, String>(vec![ConfigRecord::TaskCount("a".into(), 1)]);
    let cluster = TestCluster::new().await;
    let error = open_denied(&cluster, "denied").await.put(record_fencing).await.unwrap_err();
    assert!(matches!(&error, CheckedWriteError::NotWritten(error) if error.is_retriable()), "{error}");

    let store = open_member(cluster.backend.clone(), "w").await;
    store.log().append(vec![request_record("configs", 1, "dead")], TIMEOUT).await.unwrap();
    store.log().read_to_end(TIMEOUT).await.unwrap();
    store.put(record_fencing).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn change_with_several_appends_waits_for_a_fresh_lease() {
    let cluster = TestCluster::new().await;
    let (store, other) = (open_denied(&cluster, "w").await, cluster.configs().await);
    other.log().append(vec![request_record("configs", 1, "other")], TIMEOUT).await.unwrap();
    // The first lease would have time for only one of the two appends.
    let end_late = async {
        sleep(SEND_WINDOW - Duration::from_millis(450)).await;
        cluster.faults().delay_appends(Duration::from_millis(300));
        other.log().append(vec![end_record("configs", 1)], TIMEOUT).await.unwrap();
    };
    let offset = ProducerRecord { partition: Some(0), ..ProducerRecord::keyed("offsets", "key", Some("value".into())) };
    let (written, ()) = tokio::join!(store.put_with(vec![offset], increment), end_late);
    written.unwrap();
    assert_eq!(final_counter(&cluster).await, 1);
}

#[tokio::test(start_paused = true)]
async fn oversized_write_fails_alone_and_leaves_no_commit_record() {
    let cluster = TestCluster::new().await;
    let store = open_denied(&cluster, "w").await;
    store.put(increment).await.unwrap();
    let tasks = |size: usize| {
        let configs = vec![config("small"), config(&"x".repeat(size)), config("small")];
        move |state: &ClusterState| Ok::<_, String>(config_writes::put_tasks(state, "a", configs.clone()))
    };
    let (oversized, small) = tokio::join!(store.put(tasks(2 << 20)), store.put(increment));
    let is_rejected = matches!(
        oversized,
        Err(CheckedWriteError::NotWritten(LogError::Backend { error: BackendError::Rejected(_), .. }))
    );
    assert!(is_rejected && small.is_ok(), "{oversized:?} {small:?}");
    assert!(store.snapshot().task_set("a").is_none());
    assert_eq!(store.put(tasks(500_000)).await.unwrap().len(), 4);
    assert_eq!(store.snapshot().tasks("a").len(), 3);
}

#[tokio::test(start_paused = true)]
async fn records_for_other_topics_are_written_under_the_lease() {
    let cluster = TestCluster::new().await;
    let store = open_denied(&cluster, "w").await;
    let offset = ProducerRecord { partition: Some(0), ..ProducerRecord::keyed("offsets", "key", Some("value".into())) };
    let written = store.put_with(vec![offset], increment).await.unwrap();
    assert_eq!(written, [store.snapshot().connector("a").unwrap().offset]);
    let reader = cluster.backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
    assert_eq!(reader.end_offsets(&[connect_api::TopicPartition::new("offsets", 0)], TIMEOUT).await.unwrap(), [1]);
}

#[tokio::test(start_paused = true)]
async fn aborted_records_are_repaired_under_a_lease() {
    let cluster = TestCluster::new().await;
    let store = open_denied(&cluster, "w").await;
    store.put(increment).await.unwrap();
    let aborting =
        cluster.backend.transactional_writer(&ClientSettings::new(), TRANSACTIONAL_ID, TIMEOUT).await.unwrap();
    aborting.begin().unwrap();
    aborting.send(&[config_writes::delete_connector("a")[0].encode("configs")]).await.unwrap();
    aborting.abort(TIMEOUT).await.unwrap();
    assert_eq!(store.repair_aborted(TIMEOUT).await.unwrap(), 1);
    assert!(store.aborted_keys(TIMEOUT).await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn repair_does_not_repeat_a_fencing_record() {
    let cluster = TestCluster::new().await;
    let store = open_denied(&cluster, "w").await;
    store.put(increment).await.unwrap();
    let fencing = |count| ConfigRecord::TaskCount("a".into(), count).encode("configs");
    store.log().append(vec![fencing(2)], TIMEOUT).await.unwrap();
    let tasks = |state: &ClusterState| Ok::<_, String>(config_writes::put_tasks(state, "a", vec![config("t"); 5]));
    store.put(tasks).await.unwrap();
    let aborting =
        cluster.backend.transactional_writer(&ClientSettings::new(), TRANSACTIONAL_ID, TIMEOUT).await.unwrap();
    aborting.begin().unwrap();
    aborting.send(&[fencing(5)]).await.unwrap();
    aborting.abort(TIMEOUT).await.unwrap();
    assert_eq!(store.repair_aborted(TIMEOUT).await.unwrap(), 0);
    assert!(store.snapshot().is_fencing_pending("a"));
}
