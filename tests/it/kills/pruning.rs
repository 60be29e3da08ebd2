//! Tests that no records are lost when the source's upstream system prunes (deletes) committed records, and the worker
//! is killed between write, acknowledgement and commit.

use std::fs;
use std::time::{Duration, Instant};

use connect_backend::NewTopic;
use connect_node::config::WorkerConfig;
use connect_node::node::Node;
use connect_node::plugins::Registry;
use connect_test_size::rounds;

use super::oracle::{ProgressSnapshot, SourceOffsetReader, TopicTail, backend, check_topic};
use super::transfer::random;
use crate::support::faulty;
use crate::support::process::{PROPERTIES_VARIABLE, Worker, sleep_for};
use crate::support::{broker, unique};

/// Number of kills, as (default run, full run).
const KILLS: (usize, usize) = (4, 10);
/// Range of the number of records to wait for before each kill.
const RECORDS_PER_RUN: std::ops::Range<usize> = 1..4000;
/// Maximum delay between seeing those records and the kill, chosen to cover all phases of a commit.
const MAX_KILL_DELAY: Duration = Duration::from_millis(60);
/// The commit interval. It is as short as possible, because each commit is a chance to prune too much.
const COMMIT_MS: &str = "20";
/// Records per second, chosen so that each run includes several commits.
const RATE: &str = "20000";
const BATCH_SIZE: &str = "100";
const SOURCE: &str = "pruning-source";

/// The entry point of a worker process that has the test plugins. See `with_test_plugins`.
#[test]
#[ignore = "helper: another test runs this in a child process"]
pub fn worker_with_test_plugins() {
    let properties = std::env::var_os(PROPERTIES_VARIABLE).expect("the parent test sets this variable");
    connect_failpoints::init();
    let config = WorkerConfig::read(properties.as_ref()).unwrap();
    let plugins = Registry::built_in().iter().cloned().chain(faulty::plugins()).collect();
    let registry = Registry::new(plugins);
    connect_node::logging::init(Some("info")).unwrap();
    Node::start(config, registry).unwrap().run_until_signal().unwrap();
}

/// Returns an unstarted worker that includes the test plugins.
pub fn with_test_plugins(bootstrap: &str, settings: &[(&str, &str)]) -> Worker {
    let test = concat!(module_path!(), "::worker_with_test_plugins").split_once("::").unwrap().1;
    Worker::from_test_binary(bootstrap, settings, test)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn pruning_upstream_loses_no_records() {
    let (mut random, started_at) = (random("pruning upstream"), Instant::now());
    let bootstrap = broker().await.bootstrap();
    let (backend, topic) = (backend(bootstrap), unique("pruned"));
    let new_topic = NewTopic { name: topic.clone(), partitions: 1, replication_factor: 1, config: Default::default() };
    backend.admin().create_topic(&new_topic).await.unwrap();
    let mut worker = with_test_plugins(bootstrap, &[("offset.flush.interval.ms", COMMIT_MS)]);
    let upstream = worker.directory().join("upstream");
    fs::create_dir(&upstream).unwrap();
    let upstream_text = upstream.display().to_string();
    worker.start();
    worker.ready().await;
    let config = [
        ("connector.class", faulty::SOURCE),
        ("value.converter", faulty::CONVERTER),
        ("topic", &topic),
        ("upstream.dir", &upstream_text),
        ("source.batch", BATCH_SIZE),
        ("source.rate", RATE),
    ];
    worker.put_config(SOURCE, &config).await;
    let mut offset_reader = SourceOffsetReader::new(&backend, &worker, SOURCE, "seq");
    let (mut tail, mut numbers, mut kills) = (TopicTail::new(&backend, &topic, 1), Vec::new(), Vec::new());
    let (mut pruned_count, kill_count) = (0, rounds(KILLS));
    for kill in 0..kill_count {
        if kill > 0 {
            worker.start();
        }
        let target_count = numbers.len() + random.usize(RECORDS_PER_RUN);
        let deadline = Instant::now() + crate::support::process::WAIT_TIMEOUT;
        while numbers.len() < target_count {
            assert!(Instant::now() < deadline, "no progress in run {kill}\n{}", worker.log_tail());
            tail.read(|record| numbers.push(sequence(record.value.as_deref().unwrap()))).await;
        }
        if kill + 1 == kill_count {
            // The earlier runs may all have been too short to prune anything.
            worker.eventually("the upstream has pruned records", async || read_pruned_count(&upstream) > 0).await;
        }
        sleep_for(MAX_KILL_DELAY.mul_f64(random.f64())).await;
        worker.kill().await;
        // Read the upstream first: everything that it has pruned must already be committed at this point.
        pruned_count = read_pruned_count(&upstream);
        let committed = offset_reader.read().await as usize;
        tail.read(|record| numbers.push(sequence(record.value.as_deref().unwrap()))).await;
        let written = numbers.iter().max().map_or(0, |last| last + 1);
        assert!(pruned_count <= committed, "{pruned_count} records were pruned but only {committed} committed");
        assert!(committed <= written, "{committed} records were committed but only {written} written");
        kills.push(ProgressSnapshot {
            source_committed: committed,
            topic_len: numbers.len(),
            ..ProgressSnapshot::default()
        });
    }
    assert!(pruned_count > 0, "the upstream never pruned anything, so the test proves nothing");
    // Use the last number, not the largest: the final run may have been killed while it was still resending the
    // previous run's records.
    let total = numbers.last().unwrap() + 1;
    let duplicates = check_topic(&numbers, total, &kills);
    println!(
        "pruning upstream: {total} records, {kill_count} kills, {:.1} s; no gaps; {pruned_count} pruned; {duplicates} \
         duplicates",
        started_at.elapsed().as_secs_f64()
    );
}

/// Returns the number of records that the upstream has pruned.
fn read_pruned_count(directory: &std::path::Path) -> usize {
    match fs::read_to_string(directory.join(format!("{SOURCE}-0"))) {
        Ok(text) => text.parse().unwrap(),
        Err(_) => 0,
    }
}

/// Parses N from `seq=N task=0`, the format of the test converter.
fn sequence(value: &[u8]) -> usize {
    let text = String::from_utf8_lossy(value);
    let number = text.strip_prefix("seq=").and_then(|rest| rest.split(' ').next()?.parse().ok());
    number.unwrap_or_else(|| panic!("not a record of this test: {text}"))
}
