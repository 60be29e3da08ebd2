//! Tests that repeatedly killing a standalone worker loses no record. The offset file must stay intact and never get
//! ahead of the topic.

use std::fs;
use std::time::{Duration, Instant};

use connect_backend::{NewTopic, TopicPartition};
use connect_test_size::rounds;

use super::{SINK, append, file_copy_worker, stored_position};
use crate::kills::oracle::{LINE_BYTES, ProgressSnapshot, TopicTail, backend, check_file, check_topic, line, number};
use crate::support::process::{WAIT_TIMEOUT, holds_within, sleep_for};
use crate::support::{broker, unique};

/// The number of lines, as (default run, full run).
const LINES: (usize, usize) = (60_000, 200_000);
/// The number of kills, as (default run, full run).
const KILLS: (usize, usize) = (3, 10);
/// Maximum delay between the arrival of the awaited lines and the kill.
const KILL_DELAY_MAX: Duration = Duration::from_millis(30);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_worker_loses_no_records() {
    let seed = std::env::var("CONNECT_NODE_KILL_SEED").map_or_else(|_| fastrand::u64(..), |seed| seed.parse().unwrap());
    println!("standalone kills: CONNECT_NODE_KILL_SEED={seed}");
    let (mut random, started_at) = (fastrand::Rng::with_seed(seed), Instant::now());
    let (lines, kill_count) = (rounds(LINES), rounds(KILLS));
    let bootstrap = broker().await.bootstrap();
    let (backend, topic) = (backend(bootstrap), unique("standalone-lines"));
    let new_topic = NewTopic { name: topic.clone(), partitions: 1, replication_factor: 1, config: Default::default() };
    backend.admin().create_topic(&new_topic).await.unwrap();
    let mut worker = file_copy_worker(bootstrap, &topic, &[("offset.flush.interval.ms", "20")]);
    let (offset_file, output) = (worker.offset_file(), worker.directory().join("output"));
    let written = || fs::metadata(&output).unwrap().len() as usize;
    let (mut tail, mut numbers, mut appended) = (TopicTail::new(&backend, &topic, 1), Vec::new(), 0);
    let (group, partition) = (format!("connect-{SINK}"), [TopicPartition::new(&*topic, 0)]);
    let mut snapshot = async |numbers: &mut Vec<usize>| {
        // Read the offsets first, so that everything they cover must already be in the topic and the file.
        let position = stored_position(&offset_file).await.unwrap_or(0) as usize;
        let group_offset = backend.committed_offsets().committed(&group, &partition).await.unwrap()[0].unwrap_or(0);
        tail.read(|record| numbers.push(number(record.value.as_deref().unwrap()))).await;
        assert_eq!(position % LINE_BYTES, 0, "the position {position} is in the middle of a line");
        let committed = position / LINE_BYTES;
        assert!(
            committed == 0 || numbers.contains(&(committed - 1)),
            "stored offset {committed} is ahead of the topic"
        );
        ProgressSnapshot {
            source_committed: committed,
            topic_len: numbers.len(),
            file_len: written(),
            sink_committed: group_offset as usize,
        }
    };
    let mut kills: Vec<ProgressSnapshot> = Vec::new();
    for round in 1..=kill_count {
        let bytes_before = written();
        let end_line = lines * round / (kill_count + 1);
        append(&worker, &(appended..end_line).map(line).collect::<String>());
        appended = end_line;
        worker.start();
        // The target is reachable: with or without duplicates, the sink has yet to write all the lines just appended.
        let target_bytes = bytes_before + ((lines / (kill_count + 1)) as f64 * random.f64()) as usize * LINE_BYTES;
        worker.eventually("some lines have arrived", async || written() >= target_bytes).await;
        sleep_for(KILL_DELAY_MAX.mul_f64(random.f64())).await;
        worker.kill().await;
        let progress = snapshot(&mut numbers).await;
        println!("kill {round}: {} lines in the file, {progress:?}", progress.file_len / LINE_BYTES);
        assert!(
            kills.last().is_none_or(|last| last.source_committed <= progress.source_committed),
            "the stored offset moved backwards"
        );
        kills.push(progress);
    }
    append(&worker, &(appended..lines).map(line).collect::<String>());
    worker.start();
    let mut progress = snapshot(&mut numbers).await;
    let all_committed = holds_within(WAIT_TIMEOUT, async || {
        progress = snapshot(&mut numbers).await;
        progress.source_committed == lines && progress.sink_committed == progress.topic_len
    });
    assert!(all_committed.await, "some records are not committed: {progress:?}\n{}", worker.log_tail());
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
    let end = snapshot(&mut numbers).await;
    assert_eq!((end.source_committed, end.sink_committed), (lines, numbers.len()), "shutdown should commit everything");
    let in_topic = check_topic(&numbers, lines, &kills);
    let in_file = check_file(&fs::read(&output).unwrap(), &numbers, &kills);
    println!(
        "standalone kills: {lines} lines, {kill_count} kills, {:.1} s; none lost; duplicates: {in_topic} in the \
         topic, {in_file} in the file",
        started_at.elapsed().as_secs_f64()
    );
}
