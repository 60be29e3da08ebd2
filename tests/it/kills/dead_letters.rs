//! Tests that every record ends up in either its destination or the dead letter queue, when the worker is killed before
//! or after each step of a write to that queue.
//!
//! A failpoint is a named place in the code where a test can inject a fault. `passes` is the number of times that the
//! worker gets past the failpoint before it is killed there.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use connect_backend::{ProducerRecord, TopicPartition};
use connect_failpoints::Failpoint;
use connect_test_size::{rounds, subset};
use futures_util::{StreamExt, stream};
use serde_json::Value;

use super::failpoints::{FailpointTrigger, kill_plan};
use super::oracle::SourceOffsetReader;
use super::pruning::with_test_plugins;
use super::transfer::{COMMIT_MS, random};
use crate::support::faulty;
use crate::support::node::{Setup, lines};
use crate::support::process::{WAIT_TIMEOUT, Worker, sleep_for};
use crate::support::unique;

/// Number of failpoints tested for each failure stage in the default run.
const DEFAULT_FAILPOINT_COUNT: usize = 1;
/// Number of kills at each failpoint, as (default run, full run).
const ROUNDS: (usize, usize) = (1, 1);
/// Number of concurrent workers.
const CONCURRENCY: usize = 3;
/// Records written per batch. One in every `BAD_EVERY` is invalid.
const RECORDS: usize = 100;
const BAD_EVERY: usize = 7;
/// Reduced maximums for the number of records and of failpoint passes when `put` fails. That case is slow, because the
/// sink starts several new tasks to isolate each bad record.
const FAILED_PUT_MAX_RECORDS: usize = 300;
const FAILED_PUT_MAX_PASSES: u32 = 10;
/// Interval between checks on a worker that is expected to die.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const CONNECTOR: &str = "numbers";

/// The stage that rejects the bad records.
#[derive(Debug, Clone, Copy, PartialEq)]
enum FailureStage {
    /// The sink's converter.
    SinkConverter,
    /// The sink task, through the errant record reporter.
    SinkTask,
    /// The sink task, by failing `put`.
    SinkPut,
    /// A transformation on a source.
    SourceChain,
}

impl FailureStage {
    const ALL: [FailureStage; 4] =
        [FailureStage::SinkConverter, FailureStage::SinkTask, FailureStage::SinkPut, FailureStage::SourceChain];

    /// Returns whether a failure at this stage makes the worker reach the failpoints that need `trigger`.
    fn can_trigger(self, trigger: FailpointTrigger) -> bool {
        trigger == FailpointTrigger::BadRecords
            || (trigger == FailpointTrigger::FailedPuts && self == FailureStage::SinkPut)
    }
}

/// Returns a record's value: its number, or a non-numeric string for a bad record.
fn text(number: usize) -> String {
    if number.is_multiple_of(BAD_EVERY) { format!("bad{number}") } else { number.to_string() }
}

/// Extracts the value from a dead letter. A source record has no serialized form yet, so it is written as JSON with a
/// schema.
fn extract_text(dead_letter: &Bytes) -> String {
    match serde_json::from_slice::<Value>(dead_letter) {
        Ok(Value::Object(envelope)) => envelope["payload"].as_str().unwrap().to_owned(),
        _ => String::from_utf8(dead_letter.to_vec()).unwrap(),
    }
}

/// A connector that copies numbers between a topic and a file, with a dead letter queue for rejected records.
struct Case {
    stage: FailureStage,
    setup: Setup,
    worker: Worker,
    topic: String,
    file: PathBuf,
    queue: String,
    /// The number of input records written so far.
    written: usize,
}

impl Case {
    async fn new(stage: FailureStage) -> Case {
        let setup = Setup::kafka().await;
        let (topic, queue) = (unique("numbers"), unique("bad-numbers"));
        setup.create_topic(&topic, 1).await;
        let settings = [("offset.flush.interval.ms", COMMIT_MS)];
        let mut worker = match stage {
            FailureStage::SinkTask | FailureStage::SinkPut => with_test_plugins(&setup.bootstrap, &settings),
            FailureStage::SinkConverter | FailureStage::SourceChain => Worker::new(&setup.bootstrap, &settings),
        };
        // The test sink uses this file name too.
        let file = worker.directory().join(format!("{CONNECTOR}-0"));
        fs::write(&file, "").unwrap();
        worker.start();
        worker.ready().await;
        let case = Case { stage, setup, worker, topic, file, queue, written: 0 };
        case.put_connector().await;
        case
    }

    async fn put_connector(&self) {
        let (file, directory) = (self.file.display().to_string(), self.worker.directory().display().to_string());
        let every = BAD_EVERY.to_string();
        let connector_settings: &[(&str, &str)] = match self.stage {
            FailureStage::SinkConverter => &[
                ("connector.class", "FileStreamSink"),
                ("file", &file),
                ("topics", &self.topic),
                ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
                ("value.converter.schemas.enable", "false"),
            ],
            FailureStage::SinkTask => &[
                ("connector.class", faulty::SINK),
                ("topics", &self.topic),
                ("sink.dir", &directory),
                ("sink.reports.every", &every),
            ],
            FailureStage::SinkPut => &[
                ("connector.class", faulty::SINK),
                ("topics", &self.topic),
                ("sink.dir", &directory),
                ("sink.fails.every", &every),
                ("errors.put.tolerance", "all"),
            ],
            FailureStage::SourceChain => &[
                ("connector.class", "FileStreamSource"),
                ("file", &file),
                ("topic", &self.topic),
                ("transforms", "cast"),
                ("transforms.cast.type", "org.apache.kafka.connect.transforms.Cast$Value"),
                ("transforms.cast.spec", "int32"),
            ],
        };
        let error_settings = [
            ("errors.tolerance", "all"),
            ("errors.deadletterqueue.topic.name", &*self.queue),
            ("errors.deadletterqueue.topic.replication.factor", "1"),
        ];
        self.worker.put_config(CONNECTOR, &[connector_settings, &error_settings[..]].concat()).await;
    }

    async fn write(&mut self) {
        let numbers = self.written..self.written + RECORDS;
        if self.stage == FailureStage::SourceChain {
            let lines: String = numbers.map(|number| format!("{}\n", text(number))).collect();
            File::options().append(true).open(&self.file).unwrap().write_all(lines.as_bytes()).unwrap();
        } else {
            let record = |number| ProducerRecord {
                partition: Some(0),
                ..ProducerRecord::keyed(self.topic.clone(), "key", Some(text(number).into()))
            };
            self.setup.write(&numbers.map(record).collect::<Vec<_>>()).await;
        }
        self.written += RECORDS;
    }

    async fn wait_until_committed(&self) {
        let what = format!("{:?}: all records are committed", self.stage);
        let backend = self.setup.backend();
        if self.stage == FailureStage::SourceChain {
            let end = fs::metadata(&self.file).unwrap().len();
            let mut committed = SourceOffsetReader::new(&backend, &self.worker, CONNECTOR, "position");
            return self.worker.eventually(&what, async || committed.read().await == end).await;
        }
        let committed = backend.committed_offsets();
        let (group, partition) = (format!("connect-{CONNECTOR}"), [TopicPartition::new(&*self.topic, 0)]);
        let end_offset = Some(self.written as i64);
        let is_committed =
            async || committed.committed(&group, &partition).await.is_ok_and(|found| found == [end_offset]);
        self.worker.eventually(&what, is_committed).await;
    }

    async fn stop_worker(&mut self) {
        assert_eq!(self.worker.terminate().await.code(), Some(0), "{:?}\n{}", self.stage, self.worker.log_tail());
    }

    async fn run_until_killed(&mut self, failpoint: Failpoint, passes: u32) {
        let label = format!("{:?} at {}", self.stage, failpoint.name());
        self.worker.environment = vec![("FAILPOINTS", format!("{}={passes}*off->return", failpoint.name()))];
        self.worker.start();
        let started_at = Instant::now();
        while !self.worker.has_exited() {
            assert!(started_at.elapsed() < WAIT_TIMEOUT, "{label}: the worker did not die\n{}", self.worker.log_tail());
            if self.stage != FailureStage::SinkPut || self.written < FAILED_PUT_MAX_RECORDS {
                self.write().await;
            }
            sleep_for(POLL_INTERVAL).await;
        }
        let status = self.worker.wait_for_exit(WAIT_TIMEOUT).await;
        assert_eq!(status.signal(), Some(9), "{label}: {status}\n{}", self.worker.log_tail());
        self.worker.environment.clear();
    }

    /// Checks that every good record reached the destination and every bad record reached the dead letter queue.
    async fn check(&self, failpoint: Failpoint) {
        let dead_letters = self.setup.values(&self.queue).await;
        let dead_letters: BTreeSet<String> = dead_letters.iter().flatten().map(extract_text).collect();
        let delivered: BTreeSet<String> = match self.stage {
            FailureStage::SinkConverter | FailureStage::SinkTask | FailureStage::SinkPut => {
                lines(&self.file).into_iter().collect()
            }
            FailureStage::SourceChain => {
                self.setup.values(&self.topic).await.iter().flatten().map(extract_text).collect()
            }
        };
        let is_present = |number: &usize| {
            let text = text(*number);
            if number.is_multiple_of(BAD_EVERY) { dead_letters.contains(&text) } else { delivered.contains(&text) }
        };
        let missing: Vec<usize> = (0..self.written).filter(|number| !is_present(number)).collect();
        assert!(missing.is_empty(), "{:?} at {}: lost records {missing:?}", self.stage, failpoint.name());
    }
}

async fn run_round(stage: FailureStage, failpoint: Failpoint, passes: u32) {
    let mut case = Case::new(stage).await;
    case.write().await;
    case.wait_until_committed().await;
    case.stop_worker().await;
    case.run_until_killed(failpoint, passes).await;
    case.worker.start();
    case.wait_until_committed().await;
    case.stop_worker().await;
    case.check(failpoint).await;
    println!("{stage:?} killed at {} after {passes} passes: none of {} records lost", failpoint.name(), case.written);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full; needs --features failpoints"]
async fn record_reaches_destination_or_dlq_when_worker_is_killed() {
    let mut random = random("dead letters");
    let mut cases = Vec::new();
    for stage in FailureStage::ALL {
        let failpoints = Failpoint::ALL.iter().filter_map(|failpoint| Some((*failpoint, kill_plan(*failpoint)?)));
        for (failpoint, (max_passes, _)) in
            subset(failpoints.filter(|(_, (_, trigger))| stage.can_trigger(*trigger)), DEFAULT_FAILPOINT_COUNT)
        {
            let max_passes =
                if stage == FailureStage::SinkPut { max_passes.min(FAILED_PUT_MAX_PASSES) } else { max_passes };
            cases.extend((0..rounds(ROUNDS)).map(|_| run_round(stage, failpoint, random.u32(0..=max_passes))));
        }
    }
    stream::iter(cases).buffer_unordered(CONCURRENCY).collect::<()>().await;
}
