//! Tests that the worker recovers when each kind of actor crashes under load. The table `CRASHES` also generates part
//! of docs/internals/test-matrices.md.
//!
//! A failpoint is a named place in the code where a test can inject a fault. A transfer copies numbered lines from a
//! file through a topic to another file.

use std::time::Instant;

use connect_failpoints::Failpoint;
use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt, StreamExt, stream};

use super::oracle::{check_file, check_topic, number};
use super::transfer::{COMMIT_MS, SINK, SOURCE, Transfer};
use crate::support::broker;
use crate::support::docs::assert_generated;
use crate::support::process::{WAIT_TIMEOUT, Worker};

/// Lines transferred while an actor crashes.
const LINES: usize = 20_000;
/// Lines appended to check for progress.
const LINES_PER_APPEND: usize = 100;
/// Number of concurrent transfers.
const CONCURRENCY: usize = 4;

/// The expected effect of a crash on the worker.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Outcome {
    /// The worker recovers automatically and no unit stops.
    Continues,
    /// Like `Continues`. In addition, a second worker is running and must not evict the worker whose actor crashed.
    NotEvicted,
    /// The worker recovers automatically: all units stop, the worker rejoins, and the units start again.
    Rejoins,
    /// A connector or task is FAILED until it is restarted.
    UnitFails(UnitType),
    /// The request fails with 500.
    RequestFails,
    /// The process exits and logs the reason.
    ProcessExits,
}

/// The kind of unit whose actor crashes.
#[derive(Debug, Clone, Copy, PartialEq)]
enum UnitType {
    Connector,
    Task,
}

impl UnitType {
    /// Returns the unit's index in the result of `Worker::states`, and the REST path that restarts it.
    fn index_and_restart_path(self) -> (usize, &'static str) {
        match self {
            UnitType::Connector => (0, "restart"),
            UnitType::Task => (1, "tasks/0/restart"),
        }
    }
}

impl Outcome {
    /// Returns how many times the failpoint fires. The REST handler's failpoint must fire several times, because
    /// requests that the worker sends to itself may trigger it first, and the test cannot see their responses.
    fn fire_count(self) -> u32 {
        if self == RequestFails { 5 } else { 1 }
    }
}

use Outcome::{Continues, NotEvicted, ProcessExits, Rejoins, RequestFails, UnitFails};

/// A test case that crashes one actor.
struct CrashCase {
    failpoint: Failpoint,
    actor: &'static str,
    /// How many times execution reaches the failpoint before it fires, so that the actor crashes under load and not
    /// during startup.
    hits_before_firing: u32,
    outcome: Outcome,
    /// The text for the documentation table.
    description: &'static str,
}

const CRASHES: &[CrashCase] = &[
    CrashCase {
        failpoint: Failpoint::WorkerActor,
        actor: "worker",
        hits_before_firing: 4,
        outcome: ProcessExits,
        description: "This is the top-level supervisor, so the process exits with the reason and must be restarted \
             externally. Sources and sinks resume from their last committed offsets",
    },
    CrashCase {
        failpoint: Failpoint::Herder,
        actor: "herder",
        hits_before_firing: 100,
        outcome: Rejoins,
        description: "The worker actor restarts it after a backoff that starts at 100 ms and doubles up to 30 s. All \
                      units on this worker are stopped forcibly, and the worker rejoins the group and reclaims its \
                      share. Source and sink records after the last commit are delivered again",
    },
    CrashCase {
        failpoint: Failpoint::ConnectorActor,
        actor: "connector",
        hits_before_firing: 0,
        outcome: UnitFails(UnitType::Connector),
        description: "The connector is FAILED with a stack trace, as if its plugin had panicked. Its tasks keep \
                      running. Restart it manually or with `restart.policy`",
    },
    CrashCase {
        failpoint: Failpoint::TaskActor,
        actor: "task",
        hits_before_firing: 0,
        outcome: UnitFails(UnitType::Task),
        description: "The task is FAILED with a stack trace and can no longer write. Records after its last commit are \
             delivered again. Other tasks keep running. Restart it manually or with `restart.policy`",
    },
    CrashCase {
        failpoint: Failpoint::OffsetCommitter,
        actor: "offset committer",
        hits_before_firing: 1,
        outcome: Continues,
        description: "The worker actor restarts it after a backoff that starts at 100 ms and doubles up to 30 s. The \
                      task keeps running, and the next commit includes the missed offsets",
    },
    CrashCase {
        failpoint: Failpoint::StatusActor,
        actor: "status",
        hits_before_firing: 4,
        outcome: Continues,
        description: "The herder restarts it after 100 ms, up to ten times in a row, after which the process exits. \
                      Pending status records are written again, and units keep running",
    },
    CrashCase {
        failpoint: Failpoint::ClusterActor,
        actor: "cluster",
        hits_before_firing: 20,
        outcome: NotEvicted,
        description: "The herder restarts it after a backoff that starts at 100 ms and doubles up to 30 s. Peers that \
                      miss its gossip in the meantime probe the worker and get a response, so the worker is not \
                      evicted and units keep running",
    },
    CrashCase {
        failpoint: Failpoint::RestHandler,
        actor: "REST request handler",
        hits_before_firing: 5,
        outcome: RequestFails,
        description: "The request fails with 500. Later requests are handled normally",
    },
];

/// Checks only that no line is missing. The number of duplicates depends on when the crash happens.
fn assert_no_gaps(what: &str, numbers: impl Iterator<Item = usize>) {
    let mut expected = 0;
    for number in numbers {
        assert!(number <= expected, "{what}: lines {expected} to {number} were lost");
        expected = number + 1;
    }
    assert_eq!(expected, LINES, "{what}: the last lines are missing");
}

/// Counts of two log messages: one appears each time the worker joins the group, and one each time a unit starts.
#[derive(Debug, Clone, Copy, PartialEq)]
struct LogCounts {
    joins: usize,
    unit_starts: usize,
}

impl LogCounts {
    fn from_worker(worker: &Worker) -> LogCounts {
        let log = worker.log();
        let count = |text: &str| log.matches(text).count();
        LogCounts { joins: count(" joined incarnation="), unit_starts: count("actors::unit: running") }
    }

    fn since(self, before: LogCounts) -> LogCounts {
        LogCounts { joins: self.joins - before.joins, unit_starts: self.unit_starts - before.unit_starts }
    }
}

/// Returns a transfer whose stopped worker will hit the failpoint after its next start, and the log counts so far.
async fn prepare(crash: &CrashCase) -> (Transfer, LogCounts) {
    let mut transfer = Transfer::new(broker().await.bootstrap()).await;
    transfer.append_up_to(LINES / 4);
    transfer.wait_until_committed().await;
    assert_eq!(transfer.worker.terminate().await.code(), Some(0));
    let before = LogCounts::from_worker(&transfer.worker);
    let (name, times) = (crash.failpoint.name(), crash.outcome.fire_count());
    transfer.worker.environment =
        vec![("FAILPOINTS", format!("{name}={}*off->{times}*panic->off", crash.hits_before_firing))];
    (transfer, before)
}

async fn wait_until_all_running(worker: &Worker) {
    for connector in [SOURCE, SINK] {
        let running = async || worker.states(connector).await == ["RUNNING", "RUNNING"];
        worker.eventually(&format!("{connector} is running"), running).await;
    }
}

async fn run_crash_case(crash: &CrashCase) {
    let (mut transfer, before) = prepare(crash).await;
    let name = crash.failpoint.name();
    let mut other = (crash.outcome == NotEvicted).then(|| {
        let commit_interval = ("offset.flush.interval.ms", COMMIT_MS);
        transfer.worker.new_peer(&transfer.bootstrap, &[commit_interval])
    });
    if let Some(other) = &mut other {
        other.start();
        wait_until_all_running(other).await;
    }
    transfer.worker.start();
    transfer.append_up_to(LINES / 2);
    let mut saw_500 = false;
    let panicked = async || {
        // This request only exists to trigger the REST handler failpoint.
        let reply = transfer.worker.call("GET", "/connectors", None).await;
        saw_500 |= reply.is_ok_and(|reply| reply.status == 500);
        (saw_500 || crash.outcome != RequestFails) && transfer.worker.log().contains(&format!("failpoint {name} panic"))
    };
    transfer.worker.eventually(&format!("{name} panics"), panicked).await;
    transfer.append_up_to(LINES);
    if crash.outcome == ProcessExits {
        let status = transfer.worker.wait_for_exit(WAIT_TIMEOUT).await;
        assert_eq!(status.code(), Some(1), "{name}: {status}\n{}", transfer.worker.log_tail());
        transfer.worker.environment.clear();
        transfer.worker.start();
    }
    transfer.wait_until_committed().await;
    wait_until_all_running(&transfer.worker).await;
    let LogCounts { joins, unit_starts } = LogCounts::from_worker(&transfer.worker).since(before);
    // A transfer has four units: two connectors with one task each.
    let (expected_joins, expected_starts) = match crash.outcome {
        Continues | RequestFails => (1, 4..=4),
        // The worker takes its share of the other worker's units.
        NotEvicted => (1, 2..=2),
        Rejoins => (2, 5..=8),
        ProcessExits => (2, 4..=8),
        UnitFails(_) => unreachable!("handled by crash_unit_actor"),
    };
    assert!(
        joins == expected_joins && expected_starts.contains(&unit_starts),
        "{name}: {unit_starts} unit starts in {joins} incarnations"
    );
    if let Some(mut other) = other {
        assert_eq!(
            LogCounts::from_worker(&other),
            LogCounts { joins: 1, unit_starts: 4 },
            "{name}: the other worker should hand over units and get none back"
        );
        assert!(!(other.log() + &transfer.worker.log()).contains("evicted"), "{name}: no worker should be evicted");
        assert_eq!(other.terminate().await.code(), Some(0), "{name}\n{}", other.log_tail());
    }
    assert_eq!(transfer.worker.terminate().await.code(), Some(0), "{name}\n{}", transfer.worker.log_tail());
    transfer.snapshot().await;
    assert_no_gaps(&format!("{name}, topic"), transfer.numbers.iter().copied());
    let file = std::fs::read(&transfer.output).unwrap();
    let lines = file.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    assert_no_gaps(&format!("{name}, file"), lines.map(number));
}

/// Crashes the actor of a connector or task while records are flowing. A pause request makes the actor reach its
/// failpoint.
async fn crash_unit_actor(crash: &CrashCase, unit_type: UnitType, connector: &str) {
    let (mut transfer, before) = prepare(crash).await;
    transfer.worker.start();
    wait_until_all_running(&transfer.worker).await;
    // Wait for a commit first. The checks below depend on commits, and the first one after startup is the slowest.
    transfer.append_up_to(transfer.appended + LINES_PER_APPEND);
    transfer.wait_until_committed().await;
    let written = transfer.written();
    transfer.append_up_to(LINES);
    transfer.wait_for_output_bytes(written + 1).await;
    send_action(&transfer.worker, "PUT", connector, "pause").await;
    wait_for_isolated_failure(&transfer.worker, unit_type, connector).await;
    let snapshot = transfer.snapshot().await;
    send_action(&transfer.worker, "PUT", connector, "resume").await;
    if unit_type == UnitType::Connector {
        transfer.append_up_to(transfer.appended + LINES_PER_APPEND);
        transfer.wait_until_committed().await;
        assert_eq!(
            transfer.worker.states(connector).await,
            ["FAILED", "RUNNING"],
            "the task of {connector} should keep running"
        );
    }
    send_action(&transfer.worker, "POST", connector, unit_type.index_and_restart_path().1).await;
    transfer.append_up_to(transfer.appended + LINES_PER_APPEND);
    transfer.wait_until_committed().await;
    wait_until_all_running(&transfer.worker).await;
    // Two extra starts for this connector: one of its units was paused and the other failed.
    assert_eq!(
        LogCounts::from_worker(&transfer.worker).since(before),
        LogCounts { joins: 1, unit_starts: 6 },
        "{unit_type:?} of {connector}"
    );
    assert_eq!(transfer.worker.terminate().await.code(), Some(0), "{}", transfer.worker.log_tail());
    transfer.snapshot().await;
    // Only a crashed task may cause duplicates, so only its check gets the snapshot.
    let snapshots_for =
        |name: &str| if unit_type == UnitType::Task && name == connector { vec![snapshot.clone()] } else { vec![] };
    let in_topic = check_topic(&transfer.numbers, transfer.appended, &snapshots_for(SOURCE));
    let in_file = check_file(&std::fs::read(&transfer.output).unwrap(), &transfer.numbers, &snapshots_for(SINK));
    println!("{unit_type:?} of {connector}: no lines lost; {in_topic} duplicates in the topic, {in_file} in the file");
}

async fn send_action(worker: &Worker, method: &str, connector: &str, path: &str) {
    let reply = worker.call(method, &format!("/connectors/{connector}/{path}"), None).await.unwrap();
    assert!(matches!(reply.status, 202 | 204), "{path} of {connector}: {reply:?}");
}

/// Waits until this unit is FAILED and no thread is left running its plugin code (a zombie thread). Checks that no
/// other unit fails in the meantime.
async fn wait_for_isolated_failure(worker: &Worker, unit_type: UnitType, connector: &str) {
    let other = if connector == SOURCE { SINK } else { SOURCE };
    let (failed_index, paused_index) = (unit_type.index_and_restart_path().0, 1 - unit_type.index_and_restart_path().0);
    let started_at = Instant::now();
    loop {
        let (states, others) = (worker.states(connector).await, worker.states(other).await);
        assert!(
            others.iter().all(|state| state == "RUNNING"),
            "{other} was affected by the crash of {connector}: {others:?}"
        );
        assert!(
            states.get(paused_index).is_none_or(|state| state != "FAILED"),
            "only the {unit_type:?} should fail: {states:?}"
        );
        if states.get(failed_index).is_some_and(|state| state == "FAILED") && states[paused_index] == "PAUSED" {
            break;
        }
        assert!(started_at.elapsed() < WAIT_TIMEOUT, "{connector}: {states:?}\n{}", worker.log_tail());
    }
    let has_no_zombies = async || worker.get("/cluster").await.body.json()["worker"]["zombie_threads"] == 0;
    worker.eventually("no zombie threads remain", has_no_zombies).await;
}

/// Runs the cluster actor's crash case, which needs a second worker.
/// It must not run concurrently with other tests, because a worker starved of CPU appears dead to its peers.
pub async fn crash_gossip_actor() {
    for case in CRASHES.iter().filter(|case| case.outcome == NotEvicted) {
        run_crash_case(case).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full; needs --features failpoints"]
async fn worker_recovers_from_each_actor_crash_under_load() {
    let mut runs: Vec<LocalBoxFuture<()>> = Vec::new();
    for case in CRASHES {
        match case.outcome {
            NotEvicted => {}
            UnitFails(unit_type) => {
                runs.extend([SOURCE, SINK].map(|name| crash_unit_actor(case, unit_type, name).boxed_local()))
            }
            _ => runs.push(run_crash_case(case).boxed_local()),
        }
    }
    stream::iter(runs).buffer_unordered(CONCURRENCY).collect::<()>().await;
}

#[test]
fn documentation_matches_actor_crash_table() {
    let mut table = String::from("| Actor | Effect of a crash |\n| --- | --- |\n");
    for CrashCase { actor, description, .. } in CRASHES {
        table.push_str(&format!("| {actor} | {description} |\n"));
    }
    assert_generated("docs/internals/test-matrices.md", "actors", &table);
}
