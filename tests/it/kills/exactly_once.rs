//! Tests that a `read_committed` consumer sees each line of an exactly-once source once and in order. The worker is
//! killed at each step of a transaction, or frozen while another worker takes over its task.
//!
//! A failpoint is a named place in the code where a test can inject a fault. `passes` is the number of times that the
//! worker gets past the failpoint before it is killed there.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use connect_backend::NewTopic;
use connect_failpoints::Failpoint;
use connect_test_size::{rounds, subset};
use futures_util::{StreamExt, stream};

use super::failpoints::kill_plan;
use super::oracle::{TopicTail, backend, line, number};
use super::transfer::{COMMIT_MS, random};
use crate::support::broker;
use crate::support::broker::Broker;
use crate::support::process::{WAIT_TIMEOUT, Worker, sleep_for};
use crate::support::unique;

/// The steps of a transaction.
const STEPS: [Failpoint; 9] = [
    Failpoint::RecordsSend,
    Failpoint::RecordsSent,
    Failpoint::AcksTake,
    Failpoint::AcksTaken,
    Failpoint::OffsetsWrite,
    Failpoint::SourceCommit,
    Failpoint::OffsetsWritten,
    Failpoint::UpstreamCommit,
    Failpoint::UpstreamCommitted,
];
/// Number of steps tested in the default run.
const DEFAULT_FAILPOINT_COUNT: usize = 2;
/// Number of kills at each step, as (default run, full run).
const ROUNDS: (usize, usize) = (1, 2);
/// Number of freezes, as (default run, full run).
const FREEZES: (usize, usize) = (2, 3);
/// Number of kills at random times, as (default run, full run).
const KILLS: (usize, usize) = (2, 4);
/// Number of concurrent workers.
const CONCURRENCY: usize = 4;
/// Lines per append while waiting for the worker to die. `LINES_MAX` limits the total.
const LINES_PER_APPEND: usize = 200;
const LINES_MAX: usize = 60_000;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum delay before a freeze or a kill, chosen to interrupt a batch or a commit.
const MAX_FAULT_DELAY: Duration = Duration::from_millis(50);
const SOURCE: &str = "lines";
const SETTINGS: [(&str, &str); 2] =
    [("exactly.once.source.support", "enabled"), ("offset.flush.interval.ms", COMMIT_MS)];

/// An input file and the topic that an exactly-once source copies it to.
struct ExactlyOnceSource {
    input: PathBuf,
    appended: usize,
    tail: TopicTail,
    /// The committed line numbers read from the topic so far.
    committed: Vec<usize>,
}

impl ExactlyOnceSource {
    /// Starts a worker and creates the source on it.
    async fn new(boundary: &str) -> (ExactlyOnceSource, Worker) {
        let bootstrap = broker().await.bootstrap();
        let mut worker = Worker::new(bootstrap, &SETTINGS);
        worker.start();
        worker.ready().await;
        (ExactlyOnceSource::create(bootstrap, &worker, SOURCE, &[("transaction.boundary", boundary)]).await, worker)
    }

    /// Creates a source called `name` that copies an initially empty file to a topic on the given brokers.
    async fn create(bootstrap: &str, worker: &Worker, name: &str, settings: &[(&str, &str)]) -> ExactlyOnceSource {
        let (backend, topic, input) = (backend(bootstrap), unique("once"), worker.directory().join(name));
        let new_topic =
            NewTopic { name: topic.clone(), partitions: 1, replication_factor: 1, config: Default::default() };
        backend.admin().create_topic(&new_topic).await.unwrap();
        fs::write(&input, "").unwrap();
        let file = input.display().to_string();
        let source = [
            ("connector.class", "FileStreamSource"),
            ("file", &*file),
            ("topic", &*topic),
            ("batch.size", "50"),
            ("exactly.once.support", "required"),
        ];
        worker.put_config(name, &[&source[..], settings].concat()).await;
        let tail = TopicTail::new(&backend, &topic, 1);
        ExactlyOnceSource { input, appended: 0, tail, committed: Vec::new() }
    }

    fn append(&mut self) {
        let lines = (self.appended + LINES_PER_APPEND).min(LINES_MAX);
        let text: String = (self.appended..lines).map(line).collect();
        File::options().append(true).open(&self.input).unwrap().write_all(text.as_bytes()).unwrap();
        self.appended = lines;
    }

    /// Waits until all lines are committed and checks that each appears once. Many small transactions are slow on a
    /// busy machine, so the wait only times out when there is no progress.
    async fn wait_until_committed(&mut self, worker: &Worker) {
        let (mut last_count, mut last_progress_at) = (self.committed.len(), Instant::now());
        loop {
            let committed = &mut self.committed;
            self.tail.read(|record| committed.push(number(record.value.as_deref().unwrap()))).await;
            let found = self.committed.iter().copied();
            let wrong = found.enumerate().find(|(index, number)| index != number);
            assert_eq!(wrong, None, "duplicate or gap among {} lines\n{}", self.appended, worker.log_tail());
            if self.committed.len() == self.appended {
                return;
            }
            if self.committed.len() > last_count {
                (last_count, last_progress_at) = (self.committed.len(), Instant::now());
            }
            assert!(
                last_progress_at.elapsed() < WAIT_TIMEOUT,
                "{} lines are missing\n{}",
                self.missing(),
                worker.log_tail()
            );
            sleep_for(POLL_INTERVAL).await;
        }
    }

    fn missing(&self) -> usize {
        self.appended - self.committed.len()
    }
}

/// Kills the worker at `failpoint` after `passes` passes, restarts it and checks the topic.
async fn kill_at(failpoint: Failpoint, passes: u32, boundary: &str) {
    let (mut source, mut worker) = ExactlyOnceSource::new(boundary).await;
    source.append();
    source.wait_until_committed(&worker).await;
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
    worker.environment = vec![("FAILPOINTS", format!("{}={passes}*off->return", failpoint.name()))];
    worker.start();
    let started_at = Instant::now();
    while !worker.has_exited() {
        assert!(
            started_at.elapsed() < WAIT_TIMEOUT,
            "{}: the worker did not die\n{}",
            failpoint.name(),
            worker.log_tail()
        );
        source.append();
        sleep_for(POLL_INTERVAL).await;
    }
    let status = worker.wait_for_exit(WAIT_TIMEOUT).await;
    assert_eq!(status.signal(), Some(9), "{}: {status}\n{}", failpoint.name(), worker.log_tail());
    worker.environment.clear();
    worker.start();
    source.append();
    source.wait_until_committed(&worker).await;
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full; needs --features failpoints"]
async fn transaction_is_atomic_when_worker_is_killed_at_any_step() {
    let mut random = random("exactly once");
    let mut cases = Vec::new();
    for failpoint in subset(STEPS, DEFAULT_FAILPOINT_COUNT) {
        let (max_passes, _) = kill_plan(failpoint).expect("the failpoint should be a durable step");
        for _ in 0..rounds(ROUNDS) {
            cases.push((failpoint, random.u32(0..=max_passes), if random.bool() { "poll" } else { "interval" }));
        }
    }
    let run = async |(failpoint, passes, boundary): (Failpoint, u32, &'static str)| {
        kill_at(failpoint, passes, boundary).await;
        println!("{} after {passes} passes with boundary {boundary}: each line delivered once", failpoint.name());
    };
    stream::iter(cases).map(run).buffer_unordered(CONCURRENCY).collect::<Vec<_>>().await;
}

/// Returns whether the task's status shows it running on this worker.
async fn runs_task(worker: &Worker) -> bool {
    let status = worker.get(&format!("/connectors/{SOURCE}/status")).await;
    let task = &status.body.json()["tasks"][0];
    task["state"] == "RUNNING" && task["worker_id"] == worker.id()
}

/// The frozen worker resumes in the middle of a transaction, after its task has moved.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn frozen_worker_cannot_commit_after_task_moves() {
    let (mut source, first) = ExactlyOnceSource::new("interval").await;
    let mut second = first.new_peer(broker().await.bootstrap(), &SETTINGS);
    second.start();
    second.ready().await;
    for _ in 0..rounds(FREEZES) {
        source.append();
        source.wait_until_committed(&first).await;
        let mut is_on_first = false;
        let is_running = async || {
            is_on_first = runs_task(&first).await;
            is_on_first || runs_task(&second).await
        };
        first.eventually("a worker runs the task", is_running).await;
        let (frozen, other) = if is_on_first { (&first, &second) } else { (&second, &first) };
        source.append();
        sleep_for(MAX_FAULT_DELAY.mul_f64(fastrand::f64())).await;
        frozen.signal("STOP").await;
        source.append();
        other.eventually("the other worker runs the task", async || runs_task(other).await).await;
        frozen.signal("CONT").await;
        source.append();
        source.wait_until_committed(other).await;

        // An evicted worker does not rejoin while the only member is frozen.
        let has_rejoined =
            async || other.get("/cluster").await.body.json()["members"].as_array().map(Vec::len) == Some(2);
        other.eventually("the evicted worker has rejoined", has_rejoined).await;
    }
}

/// One source writes to a second Kafka cluster, which also stores its transactions and offsets.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn outage_of_other_cluster_blocks_only_its_own_source() {
    let other_broker = Broker::start().await;
    let brokers = [("producer.override.bootstrap.servers", other_broker.bootstrap())];
    let (mut local, mut worker) = ExactlyOnceSource::new("interval").await;
    let mut remote = ExactlyOnceSource::create(other_broker.bootstrap(), &worker, "far", &brokers).await;
    for _ in 0..rounds(KILLS) {
        remote.append();
        sleep_for(MAX_FAULT_DELAY.mul_f64(fastrand::f64())).await;
        worker.kill().await;
        worker.start();
        remote.append();
        remote.wait_until_committed(&worker).await;
    }
    worker.kill().await;
    tokio::task::block_in_place(|| other_broker.stop());
    remote.append();
    local.append();
    worker.start();
    local.wait_until_committed(&worker).await;
    other_broker.restart().await;
    remote.wait_until_committed(&worker).await;
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
}
