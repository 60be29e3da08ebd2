//! Tests for the config store: conditional writes, takeovers of the transactional id, evictions, and the repair of
//! aborted transactions.

use std::sync::atomic::AtomicUsize;

use super::super::abort_repair;
use super::super::cluster_state::ClusterState;
use super::super::config_records::{ConfigRecord, TargetState};
use super::super::config_store::{ConfigStep, NotEvicted};
use super::super::config_writes;
use super::super::notices::notice_record;
use super::super::topic_log::{COMPARE_AND_APPEND_TIMEOUT, CheckedWriteError};
use super::faulty_backend::{CommitOutcome, FaultyBackend, InDoubtCommits};
use super::*;
use connect_backend::memory::Request;
use connect_backend::{BackendError, ProducerRecord};
use connect_cluster::{Incarnation, Notice};

const NO_KEYS: [&str; 0] = [];

#[tokio::test(start_paused = true)]
async fn write_is_visible_on_return_and_to_other_workers() {
    let cluster = TestCluster::new().await;
    let (first, second) = (cluster.configs().await, cluster.configs().await);
    let offsets = first.put(|state| create(state, "a")).await.unwrap();
    assert_eq!(first.snapshot().connector("a").unwrap().offset, offsets[0]);
    // The second store reads to the end before it runs the check.
    let error = second.put(|state| create(state, "a")).await.unwrap_err();
    assert!(matches!(&error, CheckedWriteError::Rejected(reason) if reason == "a exists"), "{error}");
    second.put(|state| Ok::<_, String>(config_writes::put_tasks(state, "a", vec![config("t")]))).await.unwrap();
    first.log().read_to_end(TIMEOUT).await.unwrap();
    assert_eq!(first.snapshot().tasks("a").len(), 1);
    assert!(!first.snapshot().task_configs_changed("a", &[config("t")]));
    assert_eq!(first.snapshot(), cluster.configs().await.snapshot());
}

#[tokio::test(start_paused = true)]
async fn lagging_worker_reads_to_end_before_check() {
    let cluster = TestCluster::new().await;
    let lagging =
        FaultyBackend { read_delay: Duration::from_millis(200), ..FaultyBackend::new(cluster.backend.clone()) };
    let (first, second) = (cluster.configs().await, open_configs(Arc::new(lagging)).await);
    first.put(|state| create(state, "a")).await.unwrap();
    assert!(second.snapshot().connector("a").is_none(), "precondition: the reader must be lagging");
    // The second store has not read "a" yet, so it must catch up before it checks the write.
    let error = second.put(|state| create(state, "a")).await.unwrap_err();
    assert!(matches!(&error, CheckedWriteError::Rejected(reason) if reason == "a exists"), "{error}");
}

/// When two workers write alternately, the first worker may keep a transactional producer that has already been fenced.
#[tokio::test(start_paused = true)]
async fn fenced_writer_does_not_reject_based_on_stale_state() {
    let cluster = TestCluster::new().await;
    let lagging =
        FaultyBackend { read_delay: Duration::from_millis(200), ..FaultyBackend::new(cluster.backend.clone()) };
    let (first, second) = (open_configs(Arc::new(lagging)).await, cluster.configs().await);
    first.put(|state| create(state, "a")).await.unwrap();
    second.put(|_| Ok::<_, String>(config_writes::delete_connector("a"))).await.unwrap();
    assert!(first.snapshot().connector("a").is_some(), "precondition: the reader must be lagging");
    first.put(|state| create(state, "a")).await.unwrap();
    second.put(|_| Ok::<_, String>(config_writes::delete_connector("a"))).await.unwrap();
    // A decision to write nothing must not be based on stale state either.
    let create_if_absent = |state: &ClusterState| {
        let exists = state.connector("a").is_some();
        Ok::<_, String>(if exists { Vec::new() } else { config_writes::put_connector(state, "a", config("0"), None) })
    };
    assert!(!first.put(create_if_absent).await.unwrap().is_empty());
}

/// A worker avoids fetching the end offset (`Request::Bounds`) where it can, because that request is slow right after a
/// transaction.
#[tokio::test(start_paused = true)]
async fn caught_up_writer_does_not_fetch_end_offsets() {
    let cluster = TestCluster::new().await;
    let store = cluster.configs().await;
    store.put(|state| create(state, "a")).await.unwrap();
    cluster.faults().fail_requests(Request::Bounds, usize::MAX, BackendError::Retriable("not now".into()));
    store.put(|state| create(state, "b")).await.unwrap();
    // A rejection must be confirmed by reading to the end, which does need the end offset.
    let error = store.put(|state| create(state, "b")).await.unwrap_err();
    assert!(matches!(error, CheckedWriteError::NotWritten(_)), "{error}");
}

#[tokio::test(start_paused = true)]
async fn recreated_connector_has_no_tasks_despite_compaction() {
    let cluster = TestCluster::new().await;
    let store = cluster.configs().await;
    store.put(|state| create(state, "a")).await.unwrap();
    store.put(|state| Ok::<_, String>(config_writes::put_tasks(state, "a", vec![config("t")]))).await.unwrap();
    store.put(|_| Ok::<_, String>(config_writes::delete_connector("a"))).await.unwrap();
    cluster.hooks().compact_tombstones("configs");
    let fresh = cluster.configs().await;
    assert!(fresh.snapshot().connector("a").is_none() && fresh.snapshot().tasks("a").is_empty());
    fresh.put(|state| create(state, "a")).await.unwrap();
    store.log().read_to_end(TIMEOUT).await.unwrap();
    cluster.hooks().compact_tombstones("configs");
    for state in [fresh.snapshot(), store.snapshot(), cluster.configs().await.snapshot()] {
        assert!(state.connector("a").is_some() && state.tasks("a").is_empty());
        assert_eq!(state.task_set("a").unwrap().count, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_workers_lose_no_writes() {
    const WORKERS: usize = 6;
    const WRITES: usize = 8;
    let cluster = TestCluster::new().await;
    let first = cluster.configs().await;
    first.put(|state| create(state, "a")).await.unwrap();
    let check_count = Arc::new(AtomicUsize::new(0));
    let mut workers = tokio::task::JoinSet::new();
    for _ in 0..WORKERS {
        let slow = FaultyBackend { delay: Duration::from_millis(20), ..FaultyBackend::new(cluster.backend.clone()) };
        let store = open_configs(Arc::new(slow)).await;
        let check_count = check_count.clone();
        workers.spawn(async move {
            for _ in 0..WRITES {
                let calls = check_count.clone();
                let increment = move |state: &ClusterState| {
                    calls.fetch_add(1, Ordering::Relaxed);
                    // `config` stores its argument, here the counter, in the setting "salt".
                    let old =
                        state.connector("a").and_then(|entry| entry.config.get("salt")?.clone()).unwrap_or_default();
                    let next = old.parse::<usize>().unwrap() + 1;
                    Ok::<_, String>(config_writes::put_connector(state, "a", config(&next.to_string()), None))
                };
                store.put(increment).await.unwrap();
            }
        });
    }
    workers.join_all().await;
    first.log().read_to_end(TIMEOUT).await.unwrap();
    let total = (WORKERS * WRITES).to_string();
    assert_eq!(first.snapshot().connector("a").unwrap().config, config(&total));
    assert!(check_count.load(Ordering::Relaxed) > WORKERS * WRITES, "precondition: the workers must have contended");
}

#[tokio::test(start_paused = true)]
async fn append_aborts_open_transaction_of_dead_writer() {
    let cluster = TestCluster::new().await;
    let store = cluster.configs().await;
    let dead_writer =
        cluster.backend.transactional_writer(&ClientSettings::new(), TRANSACTIONAL_ID, TIMEOUT).await.unwrap();
    dead_writer.begin().unwrap();
    dead_writer
        .send(&[ProducerRecord::keyed("configs", "connector-half", Some(r#"{"properties":{}}"#.into()))])
        .await
        .unwrap();
    let joined = config_writes::member_joined("w:1", member(1));
    let started_at = tokio::time::Instant::now();
    let offset = store.append(&joined, TIMEOUT).await.unwrap();
    assert!(started_at.elapsed() < Duration::from_millis(1500));
    let state = store.snapshot();
    assert_eq!(state.member("w:1").unwrap().incarnation().0, offset);
    assert!(state.connector("half").is_none());
    assert!(!store.release_blocked_readers(TIMEOUT).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn release_blocked_readers_fences_open_transaction() {
    let cluster = TestCluster::new().await;
    let store = cluster.configs().await;
    let dead_writer =
        cluster.backend.transactional_writer(&ClientSettings::new(), TRANSACTIONAL_ID, TIMEOUT).await.unwrap();
    dead_writer.begin().unwrap();
    dead_writer.send(&[ProducerRecord::keyed("configs", "connector-half", None)]).await.unwrap();
    assert!(store.release_blocked_readers(TIMEOUT).await.unwrap());
    assert!(matches!(dead_writer.commit(TIMEOUT).await, Err(BackendError::Fenced(_))));
    // The writer opened by the takeover is usable.
    store.put(|state| create(state, "a")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn write_times_out_during_outage_and_next_write_succeeds() {
    let cluster = TestCluster::new().await;
    let store = cluster.configs().await;
    let started_at = tokio::time::Instant::now();
    let faults = cluster.faults();
    let error = store
        .put(move |state| {
            faults.set_down(true);
            create(state, "a")
        })
        .await
        .unwrap_err();
    assert!(matches!(error, CheckedWriteError::NotWritten(_)), "{error}");
    assert!(started_at.elapsed() <= COMPARE_AND_APPEND_TIMEOUT + Duration::from_secs(2), "{:?}", started_at.elapsed());
    cluster.faults().set_down(false);
    store.put(|state| create(state, "a")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn mutual_eviction_leaves_one_member() {
    let cluster = TestCluster::new().await;
    let (first, second) = (cluster.configs().await, cluster.configs().await);
    let one = first.append(&config_writes::member_joined("w:1", member(1)), TIMEOUT).await.unwrap();
    let two = second.append(&config_writes::member_joined("w:2", member(2)), TIMEOUT).await.unwrap();
    let (one, two) = (("w:1", connect_cluster::Incarnation(one)), ("w:2", connect_cluster::Incarnation(two)));
    let (left, right) = tokio::join!(first.evict(one, two, "silent"), second.evict(two, one, "silent"));
    assert_eq!(u8::from(left.is_ok()) + u8::from(right.is_ok()), 1, "{left:?} {right:?}");
    first.log().read_to_end(TIMEOUT).await.unwrap();
    assert_eq!(first.snapshot().members().len(), 1);
    // An incarnation that has ended can neither evict nor be evicted.
    let again = first.evict(one, two, "silent").await.unwrap_err();
    assert!(matches!(again, CheckedWriteError::Rejected(NotEvicted::EvictorGone | NotEvicted::VictimGone)), "{again}");
}

#[tokio::test(start_paused = true)]
async fn notice_in_first_read_is_kept_for_subscriber() {
    let cluster = TestCluster::new().await;
    let notice = Notice { from: Incarnation(1), number: 1, duration_ms: 12_000, config: 2, status: vec![3] };
    cluster.configs().await.append(&notice_record(&notice), COMPARE_AND_APPEND_TIMEOUT).await.unwrap();

    let store = cluster.configs().await;

    assert_eq!(store.earlier_notices(), [notice]);
}

#[tokio::test(start_paused = true)]
async fn subscriber_sees_state_after_each_record() {
    let cluster = TestCluster::new().await;
    let store = cluster.configs().await;
    store.put(|state| create(state, "a")).await.unwrap();
    let (state, position, mut updates) = store.subscribe();
    assert!(state.connector("a").is_some());
    store
        .put(|state| Ok::<_, String>(config_writes::put_target_state(state, "a", TargetState::Stopped)))
        .await
        .unwrap();
    let mut seen = Vec::new();
    while let Ok(update) = updates.try_recv() {
        assert!(update.position >= position);
        let state = |step: &ConfigStep| (step.state.task_set("a").is_some(), step.state.target_state("a"));
        assert!(update.steps.iter().all(|step| step.connector.as_deref() == Some("a")));
        seen.extend(update.steps.iter().map(state));
    }
    assert_eq!(seen, [(true, TargetState::Started), (true, TargetState::Stopped)]);
}

#[tokio::test(start_paused = true)]
async fn in_doubt_commit_is_neither_lost_nor_repeated() {
    let outcomes = [CommitOutcome::Committed, CommitOutcome::CommittedLate, CommitOutcome::Lost]
        .into_iter()
        .flat_map(|outcome| [(outcome, false), (outcome, true)]);
    for (outcome, fenced) in outcomes {
        let cluster = TestCluster::new().await;
        let in_doubt = Arc::new(InDoubtCommits {
            outcome,
            late_writer: Default::default(),
            remaining: AtomicUsize::new(1),
            fenced,
        });
        let backend = FaultyBackend { in_doubt: Some(in_doubt.clone()), ..FaultyBackend::new(cluster.backend.clone()) };
        let store = open_configs(Arc::new(backend)).await;
        let check_count = Arc::new(AtomicUsize::new(0));
        let counted = check_count.clone();
        // If a successful commit were treated as lost, the second check would find that the name exists.
        let offsets = store
            .put(move |state| {
                counted.fetch_add(1, Ordering::Relaxed);
                create(state, "a")
            })
            .await
            .unwrap();
        assert_eq!(in_doubt.remaining.load(Ordering::Relaxed), 0);
        assert_eq!(check_count.load(Ordering::Relaxed), if outcome == CommitOutcome::Lost { 2 } else { 1 });
        assert_eq!(cluster.configs().await.snapshot().connector("a").unwrap().offset, offsets[0]);
    }
}

/// If the worker did not abort its failed transaction, it would wait for that transaction to finish, as if another
/// worker had opened it.
#[tokio::test(start_paused = true)]
async fn abortable_transaction_is_aborted_immediately() {
    let cluster = TestCluster::new().await;
    let store = cluster.configs().await;
    let error = BackendError::Abortable("the brokers have forgotten the id".into());
    cluster.faults().fail_requests(Request::CommitTransaction, 1, error);
    let started_at = tokio::time::Instant::now();
    store.put(|state| create(state, "a")).await.unwrap();
    assert!(started_at.elapsed() < Duration::from_millis(250), "{:?}", started_at.elapsed());
    assert!(store.snapshot().connector("a").is_some());
}

#[tokio::test(start_paused = true)]
async fn queued_writes_share_a_transaction() {
    const WRITES: usize = 200;
    let cluster = TestCluster::new().await;
    let slow = FaultyBackend { delay: Duration::from_millis(200), ..FaultyBackend::new(cluster.backend.clone()) };
    let store = Arc::new(open_configs(Arc::new(slow)).await);
    let started_at = tokio::time::Instant::now();
    let mut writes = tokio::task::JoinSet::new();
    for number in 0..WRITES {
        let store = store.clone();
        // Each name is created twice. The second write is rejected, even within the same transaction.
        writes.spawn(async move { store.put(move |state| create(state, &format!("c{}", number / 2))).await });
    }
    let outcomes = writes.join_all().await;
    let (written, rejected): (Vec<_>, Vec<_>) = outcomes.into_iter().partition(|outcome| outcome.is_ok());
    assert_eq!((written.len(), rejected.len()), (WRITES / 2, WRITES / 2));
    assert!(rejected.iter().all(|outcome| matches!(outcome, Err(CheckedWriteError::Rejected(_)))));
    assert_eq!(store.snapshot().connectors().len(), WRITES / 2);
    let offsets: std::collections::BTreeSet<_> = written.into_iter().flat_map(Result::unwrap).collect();
    let folded = store.snapshot().connectors().map(|(_, entry)| entry.offset).collect();
    assert_eq!(offsets, folded);
    // Committed one by one, the writes would take 20 s.
    assert!(started_at.elapsed() < Duration::from_secs(3), "{:?}", started_at.elapsed());
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: runs in .ci/full"]
async fn oversized_record_fails_only_its_own_write() {
    let cluster = TestCluster::new().await;
    let store = cluster.configs().await;
    let large = "x".repeat(64 << 20);
    let (large_result, small_result) = tokio::join!(
        store.put(move |state| Ok::<_, String>(config_writes::put_connector(state, "large", config(&large), None))),
        store.put(|state| create(state, "small")),
    );
    assert!(matches!(large_result, Err(CheckedWriteError::NotWritten(_))), "{large_result:?}");
    small_result.unwrap();
    assert_eq!(store.snapshot().connectors().map(|(name, _)| name).collect::<Vec<_>>(), ["small"]);
}

#[tokio::test(start_paused = true)]
async fn repair_restores_state_for_read_uncommitted_reader() {
    let cluster = TestCluster::new().await;
    let store = cluster.configs().await;
    store.put(|state| create(state, "a")).await.unwrap();
    store.put(|state| Ok::<_, String>(config_writes::put_tasks(state, "a", vec![config("t")]))).await.unwrap();
    let before = store.snapshot();
    let failed_writer =
        cluster.backend.transactional_writer(&ClientSettings::new(), TRANSACTIONAL_ID, TIMEOUT).await.unwrap();
    failed_writer.begin().unwrap();
    let mut records = config_writes::put_connector(&before, "a", config("aborted"), Some(TargetState::Paused));
    records.extend(config_writes::put_tasks(&before, "a", vec![config("x"), config("y")]));
    records.extend(config_writes::put_connector(&before, "b", config("aborted"), None));
    let records: Vec<_> = records.iter().map(|record| record.encode("configs")).collect();
    failed_writer.send(&records).await.unwrap();
    failed_writer.abort(TIMEOUT).await.unwrap();

    // The repair writes connector-a, task-a-0, commit-a, and tombstones for target-state-a and connector-b. task-a-1
    // needs no repair, because no commit refers to it.
    assert_eq!(store.repair_aborted(TIMEOUT).await.unwrap(), 5);
    assert_eq!(store.repair_aborted(TIMEOUT).await.unwrap(), 0);
    let after = store.snapshot();
    assert_eq!(after.connector("a").unwrap().config, config("0"));
    assert_eq!(after.tasks("a"), before.tasks("a"));
    assert!(!after.task_configs_changed("a", &[config("t")]));
    let java = read_uncommitted_state(&cluster).await;
    assert_eq!(java.connectors().map(|(name, _)| name).collect::<Vec<_>>(), ["a"]);
    assert_eq!(java.connector("a").unwrap().config, config("0"));
    assert_eq!(java.target_state("a"), TargetState::Started);
    assert_eq!(java.tasks("a"), before.tasks("a"));
}

/// Whatever an aborted transaction did to a connector, a `read_uncommitted` reader gets the connector and its tasks
/// back in the order that Java requires, even after compaction.
#[tokio::test(start_paused = true)]
async fn repair_rewrites_whole_connector() {
    type BuildRecords = fn(&ClusterState) -> Vec<ConfigRecord>;
    let cases: [(&str, BuildRecords); 4] = [
        ("stop", |state| config_writes::put_target_state(state, "a", TargetState::Stopped)),
        ("delete", |_| config_writes::delete_connector("a")),
        ("put", |state| config_writes::put_connector(state, "a", config("1"), None)),
        ("tasks", |state| config_writes::put_tasks(state, "a", vec![config("x")])),
    ];
    for (case, aborted) in cases {
        let cluster = TestCluster::new().await;
        let store = cluster.configs().await;
        store.put(|state| create(state, "a")).await.unwrap();
        let tasks = || vec![config("t"), config("u")];
        store.put(move |state| Ok::<_, String>(config_writes::put_tasks(state, "a", tasks()))).await.unwrap();
        store
            .put(|state| Ok::<_, String>(config_writes::put_target_state(state, "a", TargetState::Paused)))
            .await
            .unwrap();
        let before = store.snapshot();
        assert_eq!(store.aborted_keys(TIMEOUT).await.unwrap(), NO_KEYS);
        let failed_writer =
            cluster.backend.transactional_writer(&ClientSettings::new(), TRANSACTIONAL_ID, TIMEOUT).await.unwrap();
        failed_writer.begin().unwrap();
        let records: Vec<_> = aborted(&before).iter().map(|record| record.encode("configs")).collect();
        failed_writer.send(&records).await.unwrap();
        // The transaction stays open, as if its worker had died. The next writer aborts it.
        let mut keys = store.aborted_keys(TIMEOUT).await.unwrap();
        let mut expected: Vec<_> =
            records.iter().map(|record| String::from_utf8_lossy(record.key.as_ref().unwrap()).into_owned()).collect();
        keys.sort();
        expected.sort();
        assert_eq!(keys, expected, "{case}");
        assert!(store.repair_aborted(TIMEOUT).await.unwrap() > 0, "{case}");
        assert_eq!(store.aborted_keys(TIMEOUT).await.unwrap(), NO_KEYS, "{case}");
        let uncommitted_state = read_uncommitted_state(&cluster).await;
        for after in [&store.snapshot(), &uncommitted_state] {
            assert_eq!(after.connector("a").unwrap().config, config("0"), "{case}");
            assert_eq!((after.tasks("a"), after.target_state("a")), (before.tasks("a"), TargetState::Paused), "{case}");
            assert!(!after.task_configs_changed("a", &tasks()), "{case}");
        }
        let commit = uncommitted_state.task_set("a").unwrap().commit_offset;
        assert!(uncommitted_state.connector("a").unwrap().offset < commit, "{case}: Java needs the connector first");
    }
}

#[tokio::test(start_paused = true)]
async fn members_are_removed_together_unless_another_one_joined() {
    let cluster = TestCluster::new().await;
    let store = cluster.configs().await;
    let mut incarnations = Vec::new();
    for (id, nonce) in [("h:1", 1), ("h:2", 2)] {
        let offset = store.append(&config_writes::member_joined(id, member(nonce)), TIMEOUT).await.unwrap();
        incarnations.push((id.to_owned(), Incarnation(offset)));
    }
    for known in [&incarnations[..1], &[incarnations[0].clone(), (incarnations[1].0.clone(), Incarnation(0))]] {
        let error = store.remove_members(known.to_vec(), "test", "dead").await.unwrap_err();
        assert!(matches!(&error, CheckedWriteError::Rejected(joined) if joined.0 == "h:2"), "{error}");
    }
    assert_eq!(store.snapshot().members().len(), 2);
    store.remove_members(incarnations.clone(), "test", "dead").await.unwrap();
    assert_eq!(store.snapshot().members().len(), 0);
    let position = store.position();
    store.remove_members(incarnations, "test", "dead").await.unwrap();
    assert_eq!(store.position(), position, "members that are already gone get no second tombstone");
}

/// Returns the state that a Java worker without exactly-once support would read.
async fn read_uncommitted_state(cluster: &TestCluster) -> ClusterState {
    let reader = UncommittedReader::default();
    let settings = log_settings(Isolation::ReadUncommitted);
    let log =
        super::super::topic_log::TopicLog::open(cluster.backend.clone(), "configs", settings, reader.clone()).await;
    drop(log.unwrap());
    reader.0.lock().clone()
}

#[derive(Clone, Default)]
struct UncommittedReader(Arc<parking_lot::Mutex<ClusterState>>);

#[async_trait::async_trait]
impl super::super::topic_log::Fold for UncommittedReader {
    async fn fold(&mut self, batch: &connect_backend::ReadBatch, _positions: &[i64]) {
        let mut state = self.0.lock();
        for record in &batch.records {
            *state = super::super::fold::fold(std::mem::take(&mut state), record).0;
        }
    }
}

/// A worker that takes over the transactional id repairs the previous holder's aborted transactions. If a key's latest
/// record was aborted, it writes the key's last committed record again, for `read_uncommitted` readers. Writes do not
/// wait for this.
#[tokio::test(start_paused = true)]
async fn takeover_triggers_background_repair() {
    let cluster = TestCluster::new().await;
    let first = cluster.configs().await;
    first.put(|state| create(state, "a")).await.unwrap();
    let killed = cluster.backend.transactional_writer(&ClientSettings::new(), TRANSACTIONAL_ID, TIMEOUT).await.unwrap();
    killed.begin().unwrap();
    let uncommitted_records = config_writes::put_connector(&first.snapshot(), "a", config("half"), None);
    killed.send(&uncommitted_records.iter().map(|record| record.encode("configs")).collect::<Vec<_>>()).await.unwrap();
    let second = Arc::new(cluster.configs().await);
    let repairing = second.clone();
    tokio::spawn(async move { repairing.run_abort_repair().await });
    tokio::time::sleep(2 * abort_repair::SCAN_INTERVAL).await;
    let before = second.position();
    assert_eq!(
        second.aborted_keys(TIMEOUT).await.unwrap(),
        ["connector-a"],
        "a worker that never writes does not repair"
    );
    second.put(|state| create(state, "b")).await.unwrap();
    assert!(second.snapshot().connector("b").unwrap().offset <= before + 2, "the write must not wait for the repair");
    tokio::time::sleep(2 * abort_repair::INITIAL_SCAN_DELAY).await;
    assert_eq!(second.aborted_keys(TIMEOUT).await.unwrap(), NO_KEYS);
    assert_eq!(second.snapshot().connector("a").unwrap().config, config("0"));
    // One repair is enough, because the worker's own transactions hide nothing.
    let repaired_position = second.position();
    tokio::time::sleep(2 * abort_repair::SCAN_INTERVAL).await;
    assert_eq!(second.position(), repaired_position);
}

/// The eviction of a live worker was aborted. The repair must skip that worker's member record, because writing it
/// again would look like a new incarnation.
#[tokio::test(start_paused = true)]
async fn aborted_eviction_keeps_incarnation() {
    let cluster = TestCluster::new().await;
    let store = open_member(cluster.backend.clone(), "w:1").await;
    let incarnation = store.snapshot().member("w:1").unwrap().incarnation();
    let failed_writer =
        cluster.backend.transactional_writer(&ClientSettings::new(), TRANSACTIONAL_ID, TIMEOUT).await.unwrap();
    failed_writer.begin().unwrap();
    let aborted = [config_writes::member_tombstone("w:1"), config_writes::member_joined("w:2", member(2))];
    failed_writer.send(&aborted.iter().map(|record| record.encode("configs")).collect::<Vec<_>>()).await.unwrap();
    failed_writer.abort(TIMEOUT).await.unwrap();
    assert_eq!(store.aborted_keys(TIMEOUT).await.unwrap(), NO_KEYS);
    assert_eq!(store.repair_aborted(TIMEOUT).await.unwrap(), 0);
    assert_eq!(store.snapshot().member("w:1").unwrap().incarnation(), incarnation);
}

#[tokio::test(start_paused = true)]
async fn committer_panic_marks_log_as_lost() {
    let cluster = TestCluster::new().await;
    let store = cluster.configs().await;
    let error = store.put(|_| -> Result<Vec<ConfigRecord>, String> { panic!("on purpose") }).await.unwrap_err();
    assert!(matches!(error, CheckedWriteError::Unknown(_)), "{error}");
    let lost = tokio::time::timeout(TIMEOUT, store.log().lost()).await.unwrap();
    assert!(lost.to_string().contains("the committer task panicked (on purpose)"), "{lost}");
}
