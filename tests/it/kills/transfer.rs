//! Tests that no data is lost when the worker is killed or stopped during a transfer. A transfer copies numbered lines
//! from a file through a topic to another file on a single worker. Other crash tests use the [`Transfer`] fixture too.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect_backend::{Backend, NewTopic, TopicPartition};
use connect_test_size::rounds;

use super::oracle::{
    LINE_BYTES, ProgressSnapshot, SourceOffsetReader, TopicTail, backend, check_file, check_topic, line, number,
};
use crate::support::node::{Setup, test_on_durable_backends};
use crate::support::process::{Worker, sleep_for};
use crate::support::unique;

/// Lines per transfer, as (default run, full run). Chosen so that a debug build takes less than a minute.
const LINES: (usize, usize) = (60_000, 100_000);
/// Number of kills per transfer, as (default run, full run).
const KILLS: (usize, usize) = (3, 5);
/// Number of graceful shutdowns per transfer, as (default run, full run).
const SHUTDOWNS: (usize, usize) = (2, 3);
/// Maximum delay of a kill that does not wait for progress. It hits the worker while it starts, claims its tasks or
/// resumes.
const MAX_STARTUP_KILL_DELAY: Duration = Duration::from_millis(2500);
/// Maximum delay of a kill that first waits for progress. It hits the worker during a batch, flush or commit.
const MAX_BATCH_KILL_DELAY: Duration = Duration::from_millis(30);
/// A short commit interval, so that most runs commit and few duplicates are allowed.
pub const COMMIT_MS: &str = "50";
/// Graceful shutdown timeout. Long enough to commit everything even if the brokers on a busy machine take seconds to
/// respond.
const SHUTDOWN_TIMEOUT_MS: &str = "30000";

pub const SOURCE: &str = "lines-source";
pub const SINK: &str = "lines-sink";

/// A file-to-topic-to-file transfer with its worker.
pub struct Transfer {
    pub worker: Worker,
    pub bootstrap: String,
    pub topic: String,
    pub input: PathBuf,
    pub output: PathBuf,
    /// Number of lines appended to the input so far.
    pub appended: usize,
    /// The sink's consumer group.
    pub group: String,
    clients: Option<DirectClients>,
    /// The line numbers read from the topic so far.
    pub numbers: Vec<usize>,
}

/// Clients that read the cluster directly, bypassing the worker.
struct DirectClients {
    backend: Arc<dyn Backend>,
    source_offset: SourceOffsetReader,
    tail: TopicTail,
}

impl Transfer {
    /// Starts a worker with both connectors and an empty input file.
    pub async fn new(bootstrap: &str) -> Transfer {
        let topic = unique("lines");
        let new_topic =
            NewTopic { name: topic.clone(), partitions: 1, replication_factor: 1, config: Default::default() };
        backend(bootstrap).admin().create_topic(&new_topic).await.unwrap();
        let settings =
            [("offset.flush.interval.ms", COMMIT_MS), ("task.shutdown.graceful.timeout.ms", SHUTDOWN_TIMEOUT_MS)];
        let mut worker = Worker::new(bootstrap, &settings);
        let (input, output) = (worker.directory().join("input"), worker.directory().join("output"));
        fs::write(&input, "").unwrap();
        fs::write(&output, "").unwrap();
        worker.start();
        worker.ready().await;
        let (input_text, output_text) = (input.display().to_string(), output.display().to_string());
        let source = [("connector.class", "FileStreamSource"), ("file", &input_text), ("topic", &topic)];
        worker.put_config(SOURCE, &source).await;
        // Use a unique group, because several transfers may share a broker.
        let group = format!("of-{topic}");
        let sink = [
            ("connector.class", "FileStreamSink"),
            ("file", &*output_text),
            ("topics", &*topic),
            ("consumer.override.group.id", &*group),
        ];
        worker.put_config(SINK, &sink).await;
        let bootstrap = bootstrap.to_owned();
        Transfer { worker, bootstrap, topic, input, output, appended: 0, group, clients: None, numbers: Vec::new() }
    }

    /// Returns whether the transfer uses the embedded backend. Only one process can open its directory, so the test can
    /// inspect it only while the worker is down, and must reread it from the start each time.
    fn is_embedded(&self) -> bool {
        self.bootstrap.starts_with("embedded:")
    }

    fn open_clients(&mut self) -> DirectClients {
        self.numbers.clear();
        let backend = backend(&self.bootstrap);
        let source_offset = SourceOffsetReader::new(&backend, &self.worker, SOURCE, "position");
        let tail = TopicTail::new(&backend, &self.topic, 1);
        DirectClients { backend, source_offset, tail }
    }

    /// Appends lines to the input until there are `lines`.
    pub fn append_up_to(&mut self, lines: usize) {
        let text: String = (self.appended..lines).map(line).collect();
        File::options().append(true).open(&self.input).unwrap().write_all(text.as_bytes()).unwrap();
        self.appended = lines;
    }

    /// Returns the number of bytes that the sink has written.
    pub fn written(&self) -> usize {
        fs::metadata(&self.output).unwrap().len() as usize
    }

    /// Waits until the sink has written at least `bytes` bytes.
    pub async fn wait_for_output_bytes(&self, bytes: usize) {
        let what = format!("the output has {bytes} bytes");
        self.worker.eventually(&what, async || self.written() >= bytes).await;
    }

    /// Returns the committed offsets and output lengths.
    pub async fn snapshot(&mut self) -> ProgressSnapshot {
        let mut clients = match self.clients.take() {
            Some(clients) => clients,
            None => self.open_clients(),
        };
        // Read the offsets first, so that everything committed is included in the topic and file lengths.
        let position = clients.source_offset.read().await as usize;
        assert_eq!(position % LINE_BYTES, 0, "the committed position {position} is in the middle of a line");
        let committed = clients.backend.committed_offsets();
        let group_offset = committed.committed(&self.group, &[TopicPartition::new(&*self.topic, 0)]).await.unwrap()[0];
        let numbers = &mut self.numbers;
        clients.tail.read(|record| numbers.push(number(record.value.as_deref().unwrap()))).await;
        let committed = position / LINE_BYTES;
        if let Some(last) = committed.checked_sub(1) {
            assert!(numbers.contains(&last), "line {last} is committed but not in the topic");
        }
        let topic_len = numbers.len();
        self.clients = (!self.is_embedded()).then_some(clients);
        ProgressSnapshot {
            source_committed: committed,
            topic_len,
            file_len: self.written(),
            sink_committed: group_offset.unwrap_or(0) as usize,
        }
    }

    /// Takes a snapshot while the worker is running. With the embedded backend this requires a graceful shutdown and a
    /// restart.
    async fn snapshot_while_running(&mut self) -> ProgressSnapshot {
        if !self.is_embedded() {
            return self.snapshot().await;
        }
        // A signal sent before the worker has installed its handler would kill the process.
        self.worker.ready().await;
        assert_eq!(self.worker.terminate().await.code(), Some(0), "{}", self.worker.log_tail());
        let progress = self.snapshot().await;
        self.worker.start();
        self.worker.ready().await;
        progress
    }

    /// Waits until all lines are transferred and committed by both the source and the sink.
    pub async fn wait_until_committed(&mut self) {
        self.wait_for_output_bytes(self.appended * LINE_BYTES).await;
        let deadline = Instant::now() + crate::support::process::WAIT_TIMEOUT;
        loop {
            let progress = self.snapshot_while_running().await;
            if progress.source_committed == self.appended && progress.sink_committed == progress.topic_len {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "not all lines were committed: {progress:?}\n{}",
                self.worker.log_tail()
            );
            if self.is_embedded() {
                // The source and the sink resume from their committed offsets, which determines how many lines remain
                // to be written.
                let lines = self.appended - progress.source_committed + progress.topic_len - progress.sink_committed;
                self.wait_for_output_bytes(progress.file_len + lines * LINE_BYTES).await;
            }
        }
    }

    /// Checks the topic and the output file. Returns the number of duplicates in each.
    pub fn check(&self, kills: &[ProgressSnapshot]) -> (usize, usize) {
        let in_topic = check_topic(&self.numbers, self.appended, kills);
        (in_topic, self.check_file(kills))
    }

    fn check_file(&self, kills: &[ProgressSnapshot]) -> usize {
        check_file(&fs::read(&self.output).unwrap(), &self.numbers, kills)
    }

    /// Like [`Transfer::check`], for a run without kills. The topic may contain up to `allowed` duplicates.
    pub fn check_with_max_duplicates(&self, allowed: usize) -> (usize, usize) {
        let (mut expected, mut duplicates) = (0, 0);
        for &number in &self.numbers {
            assert!(number <= expected, "lines {expected} to {number} were lost");
            duplicates += expected - number;
            expected = number + 1;
        }
        assert_eq!(expected, self.appended, "the last lines are missing");
        assert!(
            duplicates <= allowed,
            "{duplicates} lines were duplicated, but at most {allowed} can have been in flight"
        );
        (duplicates, self.check_file(&[]))
    }
}

/// Returns a random number generator for a test and prints its seed.
pub fn random(test: &str) -> fastrand::Rng {
    let seed = std::env::var("CONNECT_NODE_KILL_SEED").map_or_else(|_| fastrand::u64(..), |seed| seed.parse().unwrap());
    println!("{test}: CONNECT_NODE_KILL_SEED={seed}");
    fastrand::Rng::with_seed(seed)
}

test_on_durable_backends!(
    killed_worker_loses_no_lines,
    #[ignore = "slow: runs in .ci/full"]
    graceful_shutdown_causes_no_loss_or_duplicates,
);

async fn killed_worker_loses_no_lines(setup: Setup) {
    let mut random = random("kills");
    let (lines, kill_count, started_at) = (rounds(LINES), rounds(KILLS), Instant::now());
    let mut transfer = Transfer::new(&setup.bootstrap).await;
    let mut kills: Vec<ProgressSnapshot> = Vec::new();
    for run in 1..=kill_count {
        let (bytes_before, appended_before) = (transfer.written(), transfer.appended);
        transfer.append_up_to(lines * run / (kill_count + 1));
        if run > 1 {
            transfer.worker.start();
        }
        // One kill in four does not wait for progress.
        if random.u8(..) < 64 {
            sleep_for(MAX_STARTUP_KILL_DELAY.mul_f64(random.f64())).await;
        } else {
            // Kill the worker at a random point of the remaining output. Duplicates may have inflated the output so
            // far, but at least the newly appended lines remain to be written.
            let remaining_bytes = (transfer.appended * LINE_BYTES).saturating_sub(bytes_before);
            let remaining_bytes = remaining_bytes.max((transfer.appended - appended_before) * LINE_BYTES);
            transfer.wait_for_output_bytes(bytes_before + (remaining_bytes as f64 * random.f64()) as usize).await;
            sleep_for(MAX_BATCH_KILL_DELAY.mul_f64(random.f64())).await;
        }
        transfer.worker.kill().await;
        let progress = transfer.snapshot().await;
        println!("kill {run}: {} lines in the file, {progress:?}", progress.file_len / LINE_BYTES);
        kills.push(progress);
    }
    transfer.append_up_to(lines);
    transfer.worker.start();
    transfer.wait_until_committed().await;
    let status = transfer.worker.terminate().await;
    assert_eq!(status.code(), Some(0), "{}", transfer.worker.log_tail());
    transfer.snapshot().await;
    let (in_topic, in_file) = transfer.check(&kills);
    println!(
        "kills: {lines} lines, {kill_count} kills, {:.1} s; none lost; {in_topic} duplicates in the topic, {in_file} \
         in the file",
        started_at.elapsed().as_secs_f64()
    );
}

async fn graceful_shutdown_causes_no_loss_or_duplicates(setup: Setup) {
    let mut random = random("graceful shutdowns");
    let (lines, shutdowns, started_at) = (rounds(LINES), rounds(SHUTDOWNS), Instant::now());
    let mut transfer = Transfer::new(&setup.bootstrap).await;
    for round in 1..=shutdowns {
        let bytes_before = transfer.written();
        transfer.append_up_to(lines * round / shutdowns);
        if round > 1 {
            transfer.worker.start();
        }
        let remaining_bytes = transfer.appended * LINE_BYTES - bytes_before;
        transfer.wait_for_output_bytes(bytes_before + (remaining_bytes as f64 * random.f64()) as usize).await;
        sleep_for(MAX_BATCH_KILL_DELAY.mul_f64(random.f64())).await;
        let status = transfer.worker.terminate().await;
        assert_eq!(status.code(), Some(0), "{}", transfer.worker.log_tail());
        let progress = transfer.snapshot().await;
        assert_eq!(
            (progress.source_committed, progress.sink_committed),
            (progress.topic_len, progress.file_len / LINE_BYTES),
            "a graceful shutdown should commit everything"
        );
    }
    transfer.worker.start();
    // The transfer may already be complete, and a signal sent before the worker has installed its handler would kill
    // the process.
    transfer.worker.ready().await;
    transfer.wait_until_committed().await;
    assert_eq!(transfer.worker.terminate().await.code(), Some(0), "{}", transfer.worker.log_tail());
    assert_eq!(transfer.check(&[]), (0, 0));
    println!("graceful shutdowns: {lines} lines, {shutdowns} rounds, {:.1} s", started_at.elapsed().as_secs_f64());
}
