//! Provides the broker tests with a file-to-topic-to-file pipeline made of a source and a sink connector, with checks
//! for lost and duplicated lines.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use std::time::Instant;

use connect_backend::{Backend, BackendError, ClientSettings, Isolation, NewTopic, TopicPartition};
use tokio::task::JoinHandle;

use crate::failover::pairs::numbers;
use crate::kills::oracle::{LINE_BYTES, ProgressSnapshot, SourceOffsetReader, TopicTail, backend, line, number};
use crate::support::process::{WAIT_TIMEOUT, Worker};
use crate::support::unique;

const FILE_SOURCE: &str = "org.apache.kafka.connect.file.FileStreamSourceConnector";
const FILE_SINK: &str = "org.apache.kafka.connect.file.FileStreamSinkConnector";
/// Number of lines written when the pipeline starts.
const INITIAL_LINES: usize = 50;
/// Interval between batches of background load.
const LOAD_INTERVAL: Duration = Duration::from_millis(20);
/// Lines per batch of background load.
const LINES_PER_BATCH: usize = 10;

/// A file-to-topic-to-file pipeline. Clones share the same files and line counter.
#[derive(Clone)]
pub struct FilePipeline {
    name: String,
    backend: Arc<dyn Backend>,
    topic: String,
    input: PathBuf,
    output: PathBuf,
    written: Arc<AtomicUsize>,
}

impl FilePipeline {
    /// Creates the connectors on a connect-node or Java worker and waits for the initial lines to reach the output.
    pub async fn start(bootstrap: &str, worker: &Worker, name: &str) -> FilePipeline {
        let (backend, topic) = (backend(bootstrap), unique(name));
        // -1 selects the broker's default replication factor.
        let new = NewTopic { name: topic.clone(), partitions: 1, replication_factor: -1, config: Default::default() };
        backend.admin().create_topic(&new).await.unwrap();
        let [input, output] = ["input", "output"].map(|end| worker.directory().join(format!("{name}.{end}")));
        fs::write(&input, "").unwrap();
        fs::write(&output, "").unwrap();
        let (from, to) = (input.display().to_string(), output.display().to_string());
        let pipeline = FilePipeline { name: name.to_owned(), backend, topic, input, output, written: Arc::default() };
        let source = [("connector.class", FILE_SOURCE), ("file", &*from), ("topic", &*pipeline.topic)];
        worker.put_config(&pipeline.source(), &source).await;
        let sink = [("connector.class", FILE_SINK), ("file", &*to), ("topics", &*pipeline.topic)];
        worker.put_config(&pipeline.sink(), &sink).await;
        pipeline.append(INITIAL_LINES);
        pipeline.wait_for_lines(worker, INITIAL_LINES).await;
        pipeline
    }

    pub fn source(&self) -> String {
        format!("{}-source", self.name)
    }

    pub fn sink(&self) -> String {
        format!("{}-sink", self.name)
    }

    /// Appends `count` lines to the input file.
    pub fn append(&self, count: usize) {
        let first = self.written();
        let text: String = (first..first + count).map(line).collect();
        File::options().append(true).open(&self.input).unwrap().write_all(text.as_bytes()).unwrap();
        self.written.store(first + count, Ordering::Relaxed);
    }

    /// Returns the number of lines written to the input so far.
    pub fn written(&self) -> usize {
        self.written.load(Ordering::Relaxed)
    }

    /// Waits until `lines` lines have reached the output file.
    pub async fn wait_for_lines(&self, worker: &Worker, lines: usize) {
        let what = format!("{lines} lines have passed through {}", self.name);
        worker.eventually(&what, async || self.last_output_line().is_some_and(|last| last + 1 >= lines)).await;
    }

    /// Returns the number of the last complete line in the output file.
    fn last_output_line(&self) -> Option<usize> {
        // The sink creates the file when it writes its first line.
        let mut file = File::open(&self.output).ok()?;
        let length = file.metadata().unwrap().len();
        // Read two lines' worth of bytes, because the final line may be incomplete.
        file.seek(SeekFrom::Start(length.saturating_sub(2 * LINE_BYTES as u64))).unwrap();
        let mut end = Vec::new();
        file.read_to_end(&mut end).unwrap();
        let whole = &end[..end.iter().rposition(|byte| *byte == b'\n')?];
        let start = whole.iter().rposition(|byte| *byte == b'\n').map_or(0, |index| index + 1);
        Some(number(&whole[start..]))
    }

    fn group(&self) -> String {
        format!("connect-{}", self.sink())
    }

    fn partition(&self) -> [TopicPartition; 1] {
        [TopicPartition::new(&*self.topic, 0)]
    }

    /// Returns the sink's committed consumer group offset.
    pub async fn offset(&self) -> Option<i64> {
        let (offsets, group) = (self.backend.committed_offsets(), self.group());
        let (deadline, partition) = (Instant::now() + WAIT_TIMEOUT, self.partition());
        loop {
            match offsets.committed(&group, &partition).await {
                // The group coordinator may be the broker that is restarting.
                Err(BackendError::Retriable(_)) if Instant::now() < deadline => tokio::task::yield_now().await,
                found => return found.unwrap()[0],
            }
        }
    }

    /// Deletes the sink's committed consumer group offset.
    pub async fn delete_offset(&self) {
        self.backend.committed_offsets().delete(&self.group(), &self.partition()).await.unwrap();
    }

    /// Returns the committed offsets, and lower bounds on the current lengths of the topic and the output file.
    pub async fn snapshot(&self, worker: &Worker) -> ProgressSnapshot {
        // Read the offsets first, so that everything committed is included in the topic and file lengths.
        let position = SourceOffsetReader::new(&self.backend, worker, &self.source(), "position").read().await;
        let sink_committed = self.offset().await.unwrap_or(0) as usize;
        // The end offset equals the line count, because the topic has no other records or transaction markers.
        let reader = self.backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
        let topic_len = reader.end_offsets(&self.partition(), WAIT_TIMEOUT).await.unwrap()[0] as usize;
        let file_len = fs::metadata(&self.output).unwrap().len() as usize;
        ProgressSnapshot { source_committed: position as usize / LINE_BYTES, topic_len, file_len, sink_committed }
    }

    /// Checks that every line arrived in order and that no line was duplicated after a snapshot showed it as committed.
    /// Returns the number of duplicates in the topic and in the file.
    pub async fn check(&self, snapshots: &[ProgressSnapshot]) -> (usize, usize) {
        let (mut topic, mut tail) = (Vec::new(), TopicTail::new(&self.backend, &self.topic, 1));
        tail.read(|record| topic.push(number(record.value.as_deref().unwrap()))).await;
        let file = numbers(&fs::read(&self.output).unwrap());
        let duplicates = [(self.source(), &topic), (self.sink(), &file)]
            .map(|(connector, numbers)| count_duplicates(&connector, numbers, self.written()));
        for snapshot in snapshots {
            let (later, committed) = (lowest_from(&topic, snapshot.topic_len), snapshot.source_committed);
            assert!(later >= committed, "{}: committed line {later} was duplicated after {snapshot:?}", self.source());
            let (later, committed) =
                (lowest_from(&file, snapshot.file_len / LINE_BYTES), lowest_from(&topic, snapshot.sink_committed));
            assert!(later >= committed, "{}: committed line {later} was duplicated after {snapshot:?}", self.sink());
        }
        duplicates.into()
    }
}

/// Returns the lowest number at or after index `from`.
fn lowest_from(numbers: &[usize], from: usize) -> usize {
    numbers[from..].iter().copied().min().unwrap_or(usize::MAX)
}

/// Checks that every line is present and that first occurrences are in order. Returns the number of duplicates.
fn count_duplicates(connector: &str, numbers: &[usize], total: usize) -> usize {
    let mut next = 0;
    for (index, number) in numbers.iter().enumerate() {
        assert!(*number <= next, "{connector}: line {index} is {number}, and {next} is missing");
        next = next.max(number + 1);
    }
    assert_eq!(next, total, "{connector}: the last lines are missing");
    numbers.len() - total
}

/// Background load that keeps appending lines until it is stopped.
pub struct BackgroundLoad {
    stop: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl BackgroundLoad {
    pub fn start(pipelines: Vec<FilePipeline>) -> BackgroundLoad {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let mut interval = tokio::time::interval(LOAD_INTERVAL);
            while !stopped.load(Ordering::Relaxed) {
                pipelines.iter().for_each(|pipeline| pipeline.append(LINES_PER_BATCH));
                interval.tick().await;
            }
        });
        BackgroundLoad { stop, task }
    }

    pub async fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.unwrap();
    }
}

#[test]
fn count_duplicates_detects_missing_lines() {
    assert_eq!(count_duplicates("again", &[0, 1, 2, 1, 2, 3], 4), 2);
    for (numbers, total) in [(&[0, 2][..], 3), (&[0, 1], 3), (&[1, 0], 2)] {
        let check = || count_duplicates("odd", numbers, total);
        assert!(std::panic::catch_unwind(check).is_err(), "{numbers:?}");
    }
}
