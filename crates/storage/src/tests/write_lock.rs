//! Tests for workers that write to the config topic concurrently. They share one transactional id, which serves as the
//! write lock. A worker either takes over the id, or delegates its write to the current holder.

use std::sync::atomic::{AtomicBool, AtomicUsize};

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::super::config_records::TargetState;
use super::super::topic_log::CheckedWriteError;
use super::super::write_lock_queue::{HANDOVER_GRACE, HOLD_TIME, SKIP_TIMEOUT};
use super::faulty_backend::FaultyBackend;
use super::*;

const WORKERS: usize = 5;

/// Opens stores with Kafka-like latencies: a few milliseconds per transaction and 100 ms per takeover of the id.
async fn open_members_with_latency(
    cluster: &TestCluster,
    takeovers: &Arc<AtomicUsize>,
    fenced: &Arc<AtomicUsize>,
) -> Vec<Arc<ConfigStore>> {
    let mut stores = Vec::new();
    for number in 0..WORKERS {
        let slow = FaultyBackend {
            delay: Duration::from_millis(10),
            take_over_delay: Duration::from_millis(100),
            takeovers: takeovers.clone(),
            fenced: fenced.clone(),
            ..FaultyBackend::new(cluster.backend.clone())
        };
        stores.push(Arc::new(open_member(Arc::new(slow), &format!("w{number}")).await));
    }
    stores
}

#[tokio::test(start_paused = true)]
async fn concurrent_writers_rarely_fence_each_other() {
    const CLIENTS: usize = 4;
    const WRITES: usize = 25;
    let cluster = TestCluster::new().await;
    let (takeovers, fenced) = (Arc::<AtomicUsize>::default(), Arc::<AtomicUsize>::default());
    let stores = open_members_with_latency(&cluster, &takeovers, &fenced).await;
    let (before, tombstones_before) =
        (takeovers.load(Ordering::Relaxed), stores[0].snapshot().write_lock_queue().tombstone_count());
    let mut clients = JoinSet::new();
    for client in 0..WORKERS * CLIENTS {
        let store = stores[client % WORKERS].clone();
        clients.spawn(async move {
            let mut longest = Duration::ZERO;
            for number in 0..WRITES {
                let started_at = Instant::now();
                store.put(move |state| create(state, &format!("c-{client}-{number}"))).await.unwrap();
                longest = longest.max(started_at.elapsed());
            }
            longest
        });
    }
    let longest = clients.join_all().await.into_iter().max().unwrap();
    stores[0].log().read_to_end(TIMEOUT).await.unwrap();
    let state = stores[0].snapshot();
    assert_eq!(state.connectors().len(), WORKERS * CLIENTS * WRITES);
    let (takeovers, releases) =
        (takeovers.load(Ordering::Relaxed) - before, state.write_lock_queue().tombstone_count() - tombstones_before);
    println!("{takeovers} takeovers for {releases} lock releases; the longest write took {longest:?}");
    assert!(takeovers as u64 <= releases, "{takeovers} takeovers for {releases} lock releases");
    let fenced = fenced.load(Ordering::Relaxed);
    assert!(fenced as u64 <= releases / 10, "{fenced} fenced transactions for {releases} lock releases");
    // A write waits while each other worker holds the lock once.
    assert!(longest < 2 * SKIP_TIMEOUT, "a write took {longest:?}");
    assert!(!state.has_write_lock_waiters(), "{:?}", state.write_lock_queue());
}

/// Simulates a load-balanced client that creates connectors on random workers. Shortly after each creation, a random
/// worker writes the task configs. Returns the latency and record offset of each creation.
async fn run_client(stores: Vec<Arc<ConfigStore>>, client: usize, uses_delegation: bool) -> Vec<(Duration, i64)> {
    const CREATE_REQUESTS: usize = 25;
    let (mut responses, mut tasks) = (Vec::new(), JoinSet::new());
    for number in 0..CREATE_REQUESTS {
        let name = format!("c-{client}-{number}");
        let [receiving_store, runner] = [(); 2].map(|()| stores[fastrand::usize(..WORKERS)].clone());
        let (started_at, new) = (Instant::now(), name.clone());
        let check = move |state: &ClusterState| create(state, &new);
        let written = if uses_delegation {
            receiving_store.put_for_connector(&name, check).await
        } else {
            receiving_store.put(check).await
        };
        responses.push((started_at.elapsed(), written.unwrap()[0]));
        tasks.spawn(async move {
            tokio::time::sleep(Duration::from_millis(20)).await;
            let check =
                move |state: &ClusterState| Ok::<_, String>(config_writes::put_tasks(state, &name, vec![config("t")]));
            runner.put(check).await.unwrap();
        });
    }
    tasks.join_all().await;
    responses
}

/// This test also prints the client latencies with and without delegation.
#[tokio::test(start_paused = true)]
#[ignore = "slow: runs in .ci/full"]
async fn delegation_reduces_latency_with_five_workers() {
    const CLIENTS: usize = 20;
    let mut medians = Vec::new();
    for uses_delegation in [false, true] {
        let cluster = TestCluster::new().await;
        let takeovers = Arc::<AtomicUsize>::default();
        let stores = open_members_with_latency(&cluster, &takeovers, &Arc::default()).await;
        for store in &stores {
            // Every worker does this after joining.
            store.acquire_transactional_id().await.unwrap();
        }
        let before = takeovers.load(Ordering::Relaxed);
        let mut clients = JoinSet::new();
        for client in 0..CLIENTS {
            clients.spawn(run_client(stores.clone(), client, uses_delegation));
        }
        let mut responses: Vec<_> = clients.join_all().await.into_iter().flatten().collect();
        responses.sort_unstable();
        let [p50, p99] = [50, 99].map(|percent| responses[responses.len() * percent / 100].0);
        let takeovers = takeovers.load(Ordering::Relaxed) - before;
        println!("delegated: {uses_delegation}; p50 {p50:?}, p99 {p99:?}; {takeovers} takeovers");
        medians.push(p50);

        stores[0].log().read_to_end(TIMEOUT).await.unwrap();
        let state = stores[0].snapshot();
        assert!(state.connectors().all(|(name, _)| state.tasks(name).len() == 1));
        let mut written: Vec<_> = responses.iter().map(|(_, offset)| *offset).collect();
        written.sort_unstable();
        let mut folded: Vec<_> = state.connectors().map(|(_, entry)| entry.offset).collect();
        folded.sort_unstable();
        assert_eq!(written, folded, "each connector is written exactly once");
    }
    let (direct_median, delegated_median) = (medians[0], medians[1]);
    assert!(delegated_median * 3 < direct_median, "{medians:?}");
}

#[tokio::test(start_paused = true)]
async fn holder_executes_delegated_writes_without_takeover() {
    let cluster = TestCluster::new().await;
    let takeovers = Arc::<AtomicUsize>::default();
    let stores = open_members_with_latency(&cluster, &takeovers, &Arc::default()).await;
    stores[0].acquire_transactional_id().await.unwrap();
    let before = takeovers.load(Ordering::Relaxed);
    for round in 0..10 {
        // Let all workers catch up. A worker would take over the id if it did not know the holder, or if its request
        // were outdated.
        let catch_up_all = async || {
            for store in &stores {
                store.log().read_to_end(TIMEOUT).await.unwrap();
            }
        };
        catch_up_all().await;
        let name = format!("same-{round}");
        let mut clients = JoinSet::new();
        for store in &stores {
            let (store, name) = (store.clone(), name.clone());
            clients.spawn(async move {
                let new = name.clone();
                let written = store.put_for_connector(&name, move |state| create(state, &new)).await;
                // The connector is visible as soon as the write returns.
                assert!(store.snapshot().connector(&name).is_some(), "{written:?}");
                written
            });
        }
        let outcomes = clients.join_all().await;
        let is_rejected = |outcome: &&Result<_, _>| matches!(outcome, Err(CheckedWriteError::Rejected(_)));
        assert_eq!(outcomes.iter().filter(is_rejected).count(), WORKERS - 1, "{outcomes:?}");
        assert_eq!(outcomes.iter().filter(|outcome| outcome.is_ok()).count(), 1, "{outcomes:?}");
        let (stopped, deleted) = (name.clone(), name.clone());
        let stop = move |state: &ClusterState| {
            Ok::<_, String>(config_writes::put_target_state(state, &stopped, TargetState::Stopped))
        };
        assert_eq!(stores[1].put_for_connector(&name, stop).await.unwrap().len(), 2);
        catch_up_all().await;
        let delete = move |_: &ClusterState| Ok::<_, String>(config_writes::delete_connector(&deleted));
        assert_eq!(stores[2].put_for_connector(&name, delete).await.unwrap().len(), 2);
        assert!(stores[2].snapshot().connector(&name).is_none());
    }
    assert_eq!(takeovers.load(Ordering::Relaxed), before);
    assert!(!stores[0].snapshot().has_write_lock_waiters());
}

/// Writes one task for the connector, and returns the number of records.
async fn put_task(store: &ConfigStore, name: &str, setting: &'static str) -> usize {
    let connector = name.to_owned();
    let check =
        move |state: &ClusterState| Ok::<_, String>(config_writes::put_tasks(state, &connector, vec![config(setting)]));

    store.log().read_to_end(TIMEOUT).await.unwrap();
    store.put_task_set(name, check).await.unwrap().len()
}

#[tokio::test(start_paused = true)]
async fn only_first_task_sets_are_delegated() {
    let cluster = TestCluster::new().await;
    let takeovers = Arc::<AtomicUsize>::default();
    let stores = open_members_with_latency(&cluster, &takeovers, &Arc::default()).await;
    stores[0].put(|state| create(state, "a")).await.unwrap();
    takeovers.store(0, Ordering::Relaxed);

    assert_eq!(put_task(&stores[1], "a", "first").await, 2);
    assert_eq!(stores[1].snapshot().tasks("a").len(), 1);
    assert_eq!(takeovers.load(Ordering::Relaxed), 0);

    put_task(&stores[1], "a", "second").await;
    assert_eq!(takeovers.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn holder_that_had_nothing_to_write_executes_delegated_writes() {
    let cluster = TestCluster::new().await;
    let stores = open_members_with_latency(&cluster, &Arc::default(), &Arc::default()).await;
    stores[0].log().read_to_end(TIMEOUT).await.unwrap();
    stores[0].put(|_| Err("rejected")).await.unwrap_err();

    stores[1].log().read_to_end(TIMEOUT).await.unwrap();
    stores[1].put_for_connector("a", |state| create(state, "a")).await.unwrap();

    assert_eq!(stores[1].snapshot().write_lock_queue().holder(), Some("w0"));
}

/// Returns a member that executes no delegated writes, although the other workers regard it as the last holder of the
/// id.
async fn unresponsive_holder(cluster: &TestCluster) -> ConfigStore {
    let silent = open_configs(cluster.backend.clone()).await;
    silent.append(&config_writes::member_joined("silent", member(1)), TIMEOUT).await.unwrap();
    mark_as_last_holder(&silent).await;
    silent
}

/// Adds the worker to the write lock queue and removes it again, as taking the lock does.
async fn mark_as_last_holder(silent: &ConfigStore) {
    for is_waiting in [true, false] {
        silent.append(&ConfigRecord::WriteLock("silent".into(), is_waiting), TIMEOUT).await.unwrap();
    }
}

/// A third worker acquires the write lock while the requester is still waiting for it.
#[tokio::test(start_paused = true)]
async fn timed_out_delegation_is_written_exactly_once() {
    let cluster = TestCluster::new().await;
    let slow =
        FaultyBackend { take_over_delay: Duration::from_millis(300), ..FaultyBackend::new(cluster.backend.clone()) };
    let [store, third] = [open_member(cluster.backend.clone(), "w").await, open_member(Arc::new(slow), "third").await];
    let silent = unresponsive_holder(&cluster).await;
    for (name, third_worker_writes) in [("a", false), ("b", true)] {
        mark_as_last_holder(&silent).await;
        store.log().read_to_end(TIMEOUT).await.unwrap();
        let started_at = Instant::now();
        // This check would not reject a duplicate write.
        let write = store.put_for_connector(name, move |_| create(&ClusterState::default(), name));
        let other = async {
            if third_worker_writes {
                tokio::time::sleep(Duration::from_millis(450)).await;
                third.put(|state| create(state, "other")).await.unwrap();
            }
        };
        let (written, ()) = tokio::join!(write, other);
        assert_eq!(written.unwrap(), [store.snapshot().connector(name).unwrap().offset]);
        assert!(started_at.elapsed() < SKIP_TIMEOUT + HOLD_TIME, "{:?}", started_at.elapsed());
    }
    let written: Vec<_> = store.snapshot().connectors().map(|(_, entry)| entry.offset).collect();
    // The next holder of the id has read the requests, and must not execute them again.
    third.put(|state| create(state, "z")).await.unwrap();
    store.log().read_to_end(TIMEOUT).await.unwrap();
    let after = store.snapshot();
    assert!(after.connectors().map(|(_, entry)| entry.offset).take(written.len()).eq(written));
}

/// A connector must not appear after its client has received an error.
#[tokio::test(start_paused = true)]
async fn cancelled_delegation_is_not_written_later() {
    let cluster = TestCluster::new().await;
    let unauthorized = FaultyBackend {
        denies_transactions: Arc::new(AtomicBool::new(true)),
        ..FaultyBackend::new(cluster.backend.clone())
    };
    let [store, other] =
        [open_member(Arc::new(unauthorized), "w").await, open_member(cluster.backend.clone(), "o").await];
    let _silent = unresponsive_holder(&cluster).await;
    store.log().read_to_end(TIMEOUT).await.unwrap();
    // The fallback adds a record that only a transaction may write, so it cannot use a write lease.
    let mut is_fallback = false;
    let check = move |state: &ClusterState| {
        let fencing = std::mem::replace(&mut is_fallback, true).then(|| ConfigRecord::TaskCount("a".into(), 1));
        create(state, "a").map(|records| records.into_iter().chain(fencing).collect())
    };
    let written = store.put_for_connector("a", check).await;
    assert!(matches!(written, Err(CheckedWriteError::Unknown(_))), "{written:?}");
    other.put(|state| create(state, "b")).await.unwrap();
    let names: Vec<_> = other.snapshot().connectors().map(|(name, _)| name.to_owned()).collect();
    assert_eq!(names, ["b"]);
}

#[tokio::test(start_paused = true)]
async fn concurrent_creates_have_one_winner_and_leave_queue_empty() {
    let cluster = TestCluster::new().await;
    let takeovers = Arc::<AtomicUsize>::default();
    let stores = open_members_with_latency(&cluster, &takeovers, &Arc::default()).await;
    for round in 0..10 {
        let before = takeovers.load(Ordering::Relaxed);
        let mut clients = JoinSet::new();
        for store in &stores {
            let store = store.clone();
            clients.spawn(async move { store.put(move |state| create(state, &format!("same-{round}"))).await });
        }
        let outcomes = clients.join_all().await;
        let is_rejected = |outcome: &&Result<_, _>| matches!(outcome, Err(CheckedWriteError::Rejected(_)));
        assert_eq!(outcomes.iter().filter(is_rejected).count(), WORKERS - 1, "{outcomes:?}");
        assert_eq!(outcomes.iter().filter(|outcome| outcome.is_ok()).count(), 1, "{outcomes:?}");
        let takeovers = takeovers.load(Ordering::Relaxed) - before;
        assert!(takeovers <= 1, "rejected writes need no transaction, but there were {takeovers} takeovers");
    }
    stores[0].log().read_to_end(TIMEOUT).await.unwrap();
    assert!(!stores[0].snapshot().has_write_lock_waiters());
}

#[tokio::test(start_paused = true)]
async fn idle_holder_releases_lock_early() {
    let cluster = TestCluster::new().await;
    let [first, second] =
        [open_member(cluster.backend.clone(), "first").await, open_member(cluster.backend.clone(), "second").await];
    // A worker uses the queue only once it has read that other members exist.
    first.log().read_to_end(TIMEOUT).await.unwrap();
    first.put(|state| create(state, "a")).await.unwrap();
    let started_at = Instant::now();
    second.put(|state| create(state, "b")).await.unwrap();
    let waited = started_at.elapsed();
    assert!(waited >= HANDOVER_GRACE && waited < HOLD_TIME, "{waited:?}");
    assert_eq!(
        second.snapshot().write_lock_queue().tombstone_count(),
        3,
        "the first worker writes a second tombstone to release the lock early"
    );
}

#[tokio::test(start_paused = true)]
async fn writes_queued_while_waiting_for_lock_join_first_transaction() {
    let cluster = TestCluster::new().await;
    let slow =
        FaultyBackend { take_over_delay: Duration::from_millis(100), ..FaultyBackend::new(cluster.backend.clone()) };
    let [first, second] =
        [open_member(cluster.backend.clone(), "first").await, open_member(Arc::new(slow), "second").await];
    first.put(|state| create(state, "a")).await.unwrap();
    let put = async |after_ms, name: &'static str| {
        tokio::time::sleep(Duration::from_millis(after_ms)).await;
        second.put(move |state| create(state, name)).await.unwrap()
    };
    // The last write arrives during the takeover of the id.
    let (b, c, d) = tokio::join!(put(0, "b"), put(10, "c"), put(100, "d"));
    // Consecutive offsets imply one transaction, because a transaction marker would take an offset.
    assert_eq!((c, d), (vec![b[0] + 1], vec![b[0] + 2]));
}

/// The connector name becomes free while the writer is releasing the lock.
#[tokio::test(start_paused = true)]
async fn successful_write_is_always_visible() {
    let cluster = TestCluster::new().await;
    let [other, store] =
        [open_member(cluster.backend.clone(), "other").await, open_member(cluster.backend.clone(), "w").await];
    let mut rejected = 0;
    for failing_checks in 1..6 {
        let name = format!("c-{failing_checks}");
        // Make the other worker the holder of the id.
        other.put(move |state| create(state, &format!("other-{failing_checks}"))).await.unwrap();
        let (check_calls, new_name) = (AtomicUsize::new(0), name.clone());
        let check = move |state: &ClusterState| match check_calls.fetch_add(1, Ordering::Relaxed) < failing_checks {
            true => Err("taken"),
            false => Ok(create(state, &new_name).unwrap()),
        };
        match store.put(check).await {
            Ok(_) => assert!(store.snapshot().connector(&name).is_some(), "after {failing_checks} checks"),
            Err(CheckedWriteError::Rejected(_)) => rejected += 1,
            Err(error) => panic!("{error}"),
        }
    }
    assert!(rejected > 0);
}

#[tokio::test(start_paused = true)]
async fn dead_waiter_delays_one_write_and_evicted_waiter_none() {
    let cluster = TestCluster::new().await;
    for is_member in [true, false] {
        let dead = open_configs(cluster.backend.clone()).await;
        if is_member {
            dead.append(&config_writes::member_joined("dead", member(1)), TIMEOUT).await.unwrap();
        } else {
            dead.append(&config_writes::member_tombstone("dead"), TIMEOUT).await.unwrap();
        }
        dead.append(&ConfigRecord::WriteLock("dead".into(), true), TIMEOUT).await.unwrap();
        let store = open_member(cluster.backend.clone(), &format!("w-{is_member}")).await;
        assert!(store.snapshot().has_write_lock_waiters());
        let started_at = Instant::now();
        store.put(move |state| create(state, &format!("first-{is_member}"))).await.unwrap();
        let waited = started_at.elapsed();
        assert_eq!(waited >= SKIP_TIMEOUT, is_member, "{waited:?}");
        assert!(waited >= HANDOVER_GRACE && waited < 2 * SKIP_TIMEOUT, "{waited:?}");
        store.put(move |state| create(state, &format!("second-{is_member}"))).await.unwrap();
        assert!(started_at.elapsed() < waited + HANDOVER_GRACE, "the second write must not wait again");
        assert!(!store.snapshot().has_write_lock_waiters());
    }
}

#[tokio::test(start_paused = true)]
async fn acquiring_id_takes_over_once_without_transaction() {
    let cluster = TestCluster::new().await;
    let takeovers = Arc::<AtomicUsize>::default();
    let counting = || FaultyBackend { takeovers: takeovers.clone(), ..FaultyBackend::new(cluster.backend.clone()) };
    let first = open_member(Arc::new(counting()), "lonely").await;
    let before = first.position();
    first.acquire_transactional_id().await.unwrap();
    assert_eq!((takeovers.load(Ordering::Relaxed), first.position()), (1, before));
    first.put(|state| create(state, "first")).await.unwrap();
    assert_eq!(takeovers.load(Ordering::Relaxed), 1, "the first write reuses the writer");

    let second = open_member(Arc::new(counting()), "second").await;
    let before = second.position();
    second.acquire_transactional_id().await.unwrap();
    assert_eq!(takeovers.load(Ordering::Relaxed), 2);
    // The log gained only the queue record and its tombstone. A transaction would have added a marker.
    assert_eq!((second.position(), second.snapshot().has_write_lock_waiters()), (before + 2, false));
    first.put(|state| create(state, "second")).await.unwrap();
    assert!(!first.snapshot().has_write_lock_waiters());
}

#[tokio::test(start_paused = true)]
async fn unauthorized_worker_does_not_block_queue() {
    let cluster = TestCluster::new().await;
    let denies_transactions = Arc::new(AtomicBool::new(true));
    let unauthorized = FaultyBackend { denies_transactions, ..FaultyBackend::new(cluster.backend.clone()) };
    let (unauthorized, other) =
        (open_member(Arc::new(unauthorized), "refused").await, open_member(cluster.backend.clone(), "other").await);
    let started_at = Instant::now();
    unauthorized.acquire_transactional_id().await.unwrap();
    other.put(|state| create(state, "b")).await.unwrap();
    assert!(started_at.elapsed() < SKIP_TIMEOUT, "{:?}", started_at.elapsed());
    assert!(!other.snapshot().has_write_lock_waiters());
}

#[tokio::test(start_paused = true)]
async fn lock_settles_after_all_requesters_of_a_large_group_fall_back() {
    let cluster = TestCluster::new().await;
    let takeovers = Arc::<AtomicUsize>::default();
    let stores = open_members_with_latency(&cluster, &takeovers, &Arc::default()).await;
    let silent = unresponsive_holder(&cluster).await;
    for number in WORKERS..30 {
        silent.append(&config_writes::member_joined(&format!("w{number}"), member(1)), TIMEOUT).await.unwrap();
    }

    let mut clients = JoinSet::new();
    for (client, store) in stores.iter().cloned().enumerate() {
        clients.spawn(async move {
            store.log().read_to_end(TIMEOUT).await.unwrap();

            for number in 0..5 {
                let name = format!("c-{client}-{number}");
                store.put_for_connector(&name.clone(), move |state| create(state, &name)).await.unwrap();
            }
        });
    }
    clients.join_all().await;

    silent.log().read_to_end(TIMEOUT).await.unwrap();
    assert_eq!(silent.snapshot().connectors().len(), WORKERS * 5);
    assert_eq!(takeovers.load(Ordering::Relaxed), 1);
    assert!(!silent.snapshot().has_write_lock_waiters());
}

#[tokio::test(start_paused = true)]
async fn rejected_write_and_late_queue_record_leave_the_lock_with_its_holder() {
    let cluster = TestCluster::new().await;
    let takeovers = Arc::<AtomicUsize>::default();
    let stores = open_members_with_latency(&cluster, &takeovers, &Arc::default()).await;
    stores[1].acquire_transactional_id().await.unwrap();
    stores[2].acquire_transactional_id().await.unwrap();
    takeovers.store(0, Ordering::Relaxed);

    stores[3].put(|_| Err("rejected")).await.unwrap_err();
    stores[1].append(&ConfigRecord::WriteLock("w1".into(), true), TIMEOUT).await.unwrap();
    stores[3].put_for_connector("a", |state| create(state, "a")).await.unwrap();

    assert_eq!(stores[3].snapshot().write_lock_queue().holder(), Some("w2"));
    assert_eq!(takeovers.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn stored_task_set_is_written_again_if_another_one_is_committing() {
    let cluster = TestCluster::new().await;
    let stores = open_members_with_latency(&cluster, &Arc::default(), &Arc::default()).await;
    let store = &stores[1];
    store.put(|state| create(state, "a")).await.unwrap();

    let put_if_changed = async |after_ms, setting: &'static str| {
        let check = move |state: &ClusterState| {
            let configs = vec![config(setting)];
            let is_changed = state.task_configs_changed("a", &configs);
            Ok::<_, String>(if is_changed { config_writes::put_tasks(state, "a", configs) } else { Vec::new() })
        };

        tokio::time::sleep(Duration::from_millis(after_ms)).await;
        store.put_task_set("a", check).await.unwrap().len()
    };
    put_if_changed(0, "stored").await;

    assert_eq!(tokio::join!(put_if_changed(0, "other"), put_if_changed(5, "stored")), (2, 2));
    assert_eq!(put_if_changed(0, "stored").await, 0);
}
