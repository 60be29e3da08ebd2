//! Runs the workload of the failover tests, and checks its output for lost, duplicated and reordered lines.
//!
//! A pair is a file source and a file sink that copy numbered lines through one topic. An `observer` parameter is the
//! index of the worker whose log is shown if a wait times out.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use connect_backend::{NewTopic, TopicPartition};

use crate::kills::oracle::{LINE_BYTES, ProgressSnapshot, SourceOffsetReader, TopicTail, backend, line, number};
use crate::support::group::{LineWriter, Placement, WorkerGroup, id};
use crate::support::process::Worker;

/// Number of source connectors. Each has one sink that reads its topic.
pub const PAIRS: usize = 3;
/// Total number of connectors and tasks: each pair has two connectors with one task each.
pub const UNITS: usize = 4 * PAIRS;

/// A group of workers running the source and sink pairs.
pub struct PipelineGroup {
    pub group: WorkerGroup,
    pub lines: LineWriter,
}

/// The output of one pair.
pub struct PairOutput {
    /// The line numbers in the topic.
    pub topic: Vec<usize>,
    /// The contents of the sink's file.
    pub file: Vec<u8>,
}

impl PairOutput {
    /// Checks that the output is in order. After the snapshot `committed`, only lines that were still uncommitted at
    /// that time may be duplicated.
    pub fn check(&self, pair: usize, committed: &ProgressSnapshot) {
        check_order(&source(pair), &self.topic, committed.source_committed);
        check_copy(&sink(pair), &self.topic, &numbers(&self.file), committed);
    }
}

pub fn source(pair: usize) -> String {
    format!("source-{pair}")
}

pub fn sink(pair: usize) -> String {
    format!("sink-{pair}")
}

impl PipelineGroup {
    /// Creates the connectors and waits until all of them are running.
    pub async fn start(group: WorkerGroup) -> (PipelineGroup, Placement) {
        let admin = backend(&group.bootstrap).admin();
        for pair in 0..PAIRS {
            let topic = group.topic_of(&source(pair));
            let new_topic =
                NewTopic { name: topic.clone(), partitions: 1, replication_factor: 1, config: Default::default() };
            admin.create_topic(&new_topic).await.unwrap();

            let via = pair % group.workers.len();
            group.create_source(via, &source(pair)).await;
            let file = group.file(&sink(pair));
            fs::write(&file, "").unwrap();
            let file = file.display().to_string();
            let config = [("connector.class", "FileStreamSink"), ("file", &*file), ("topics", &*topic)];
            group.workers[via].put_config(&sink(pair), &config).await;
        }
        let lines = LineWriter::with_format((0..PAIRS).map(|pair| group.file(&source(pair))).collect(), line);
        let pairs = PipelineGroup { group, lines };
        let all = pairs.group.all();
        pairs.group.wait_until_settled(0, UNITS, &all).await;
        pairs.wait_for_progress(0, 0..PAIRS).await;
        let placement = pairs.group.wait_until_settled(0, UNITS, &all).await;
        (pairs, placement)
    }

    /// Returns the output file of a pair's sink.
    fn output(&self, pair: usize) -> PathBuf {
        self.group.file(&sink(pair))
    }

    /// Returns the number of bytes that a pair's sink has written.
    pub fn output_len(&self, pair: usize) -> usize {
        fs::metadata(self.output(pair)).unwrap().len() as usize
    }

    /// Waits until a line written after this call has passed through each of these pairs.
    pub async fn wait_for_progress(&self, observer: usize, pairs: impl IntoIterator<Item = usize>) {
        self.wait_for_line(observer, self.lines.lines_started(), pairs).await;
    }

    /// Waits until line `min_line` or a later one has passed through each of these pairs.
    pub async fn wait_for_line(&self, observer: usize, min_line: usize, pairs: impl IntoIterator<Item = usize>) {
        for pair in pairs {
            let what = format!("line {min_line} is in the file of {}", sink(pair));
            self.group.workers[observer].eventually(&what, async || self.has_reached_line(pair, min_line)).await;
        }
    }

    fn has_reached_line(&self, pair: usize, min_line: usize) -> bool {
        // All lines have the same length, so lines truncated by a kill are easy to skip.
        let text = fs::read(self.output(pair)).unwrap();
        text.split(|byte| *byte == b'\n').rev().take(3).any(|last| is_complete(last) && number(last) >= min_line)
    }

    /// Returns the committed offsets and output lengths of a pair.
    pub async fn snapshot(&self, pair: usize) -> ProgressSnapshot {
        let (backend, topic) = (backend(&self.group.bootstrap), self.group.topic_of(&source(pair)));
        let mut offset = SourceOffsetReader::new(&backend, &self.group.workers[0], &source(pair), "position");
        let source_committed = offset.read().await as usize / LINE_BYTES;
        let (mut topic_len, mut tail) = (0, TopicTail::new(&backend, &topic, 1));
        tail.read(|_| topic_len += 1).await;
        let offsets = backend.committed_offsets();
        let group_offsets =
            offsets.committed(&format!("connect-{}", sink(pair)), &[TopicPartition::new(&*topic, 0)]).await;
        let sink_committed = group_offsets.unwrap()[0].unwrap_or(0) as usize;
        ProgressSnapshot { source_committed, topic_len, file_len: self.output_len(pair), sink_committed }
    }

    /// Stops writing lines and waits until every line is in its topic and output file. Returns the line count and each
    /// pair's output. The workers keep running, so their logs stay available until the test ends.
    pub async fn finish(&mut self, observer: usize) -> (usize, Vec<PairOutput>) {
        let PipelineGroup { group, lines } = self;
        let count = lines.stop().await;
        let mut written = Vec::new();
        for pair in 0..PAIRS {
            let topic = read_topic_lines(group, observer, pair, count).await;
            let path = group.file(&sink(pair));
            let mut file = Vec::new();
            let has_all = async || {
                file = fs::read(&path).unwrap();
                numbers(&file).into_iter().collect::<BTreeSet<_>>().len() == count
            };
            group.workers[observer]
                .eventually(&format!("{count} lines are in the file of {}", sink(pair)), has_all)
                .await;
            written.push(PairOutput { topic, file });
        }
        (count, written)
    }
}

async fn read_topic_lines(group: &WorkerGroup, observer: usize, pair: usize, count: usize) -> Vec<usize> {
    let mut tail = TopicTail::new(&backend(&group.bootstrap), &group.topic_of(&source(pair)), 1);
    let mut line_numbers = Vec::new();
    let has_all = async || {
        tail.read(|record| line_numbers.push(number(record.value.as_deref().unwrap()))).await;
        line_numbers.iter().collect::<BTreeSet<_>>().len() == count
    };
    group.workers[observer].eventually(&format!("{count} lines are in the topic of {}", source(pair)), has_all).await;
    line_numbers
}

fn is_complete(line: &[u8]) -> bool {
    line.len() == LINE_BYTES - 1
}

/// Returns the line numbers in a file, skipping lines truncated by a kill.
pub fn numbers(file: &[u8]) -> Vec<usize> {
    file.split(|byte| *byte == b'\n').filter(|line| is_complete(line)).map(number).collect()
}

/// Checks that only one task instance wrote after a failover. `failover_line` is a line that the old holder cannot have
/// seen, so it and every later line must appear once and in order. Returns the number of duplicates among all lines.
pub fn check_single_writer(what: &str, numbers: &[usize], failover_line: usize) -> usize {
    let later: Vec<usize> = numbers.iter().copied().filter(|number| *number >= failover_line).collect();
    let invalid = later.iter().zip(failover_line..).find(|(found, expected)| *found != expected);
    assert_eq!(invalid, None, "{what}: mismatch as (found, expected); lines from {failover_line}: {later:?}");
    numbers.len() - numbers.iter().collect::<BTreeSet<_>>().len()
}

/// Checks that each run of duplicates starts no earlier than the last commit and continues line by line. This rules out
/// both interleaved writers and gaps.
fn check_order(what: &str, numbers: &[usize], committed: usize) {
    let (mut expected, mut highest) = (0, None);
    for (index, &number) in numbers.iter().enumerate() {
        let is_allowed_duplicate = highest.is_some_and(|highest| (committed..=highest).contains(&number));
        assert!(
            number == expected || is_allowed_duplicate,
            "{what}: line {index} is {number}, expected {expected}; committed offset is {committed}"
        );
        (expected, highest) = (number + 1, highest.max(Some(number)));
    }
}

/// Checks that a sink wrote its topic's records in order. After the snapshot, duplicates may start no earlier than the
/// offset committed in the snapshot. Before it they may start anywhere: a sink can move before its first commit, which
/// is slow if the brokers have to create the offsets topic.
fn check_copy(what: &str, topic: &[usize], written: &[usize], snapshot: &ProgressSnapshot) {
    let (committed, lines_at_snapshot) = (snapshot.sink_committed, snapshot.file_len / LINE_BYTES);

    let mut offsets_by_line = BTreeMap::<usize, Vec<usize>>::new();
    for (offset, number) in topic.iter().enumerate() {
        offsets_by_line.entry(*number).or_default().push(offset);
    }

    // Track every topic offset that the sink may read next. A line can occur twice in the topic, for example after a
    // source was killed, and the output does not show which occurrence the sink read.
    let (mut next_offsets, mut highest) = (BTreeSet::from([0]), 0);
    for (index, number) in written.iter().enumerate() {
        let earliest_rewind = if index < lines_at_snapshot { 0 } else { committed };
        let is_readable =
            |offset: &&usize| next_offsets.contains(*offset) || (earliest_rewind..highest).contains(*offset);

        let offsets = offsets_by_line.get(number).into_iter().flatten();
        next_offsets = offsets.filter(is_readable).map(|offset| offset + 1).collect();
        assert!(
            !next_offsets.is_empty(),
            "{what}: line {index} is {number}, which is out of order; committed offset is {committed}"
        );
        highest = highest.max(*next_offsets.last().expect("checked to be non-empty above"));
    }
}

/// Returns the pairs whose source task runs on `worker`, and the pairs whose sink task does.
pub fn pairs_on_worker(worker: &Worker, placement: &Placement) -> (Vec<usize>, Vec<usize>) {
    let runs_on_worker = |name: String| placement[&format!("{name}/0")].0 == id(worker);
    (
        (0..PAIRS).filter(|pair| runs_on_worker(source(*pair))).collect(),
        (0..PAIRS).filter(|pair| runs_on_worker(sink(*pair))).collect(),
    )
}

/// Returns the worker with the most tasks, preferring one that runs both source and sink tasks.
pub fn busiest_worker(group: &WorkerGroup, placement: &Placement) -> usize {
    let rank = |index: &usize| {
        let (sources, sinks) = pairs_on_worker(&group.workers[*index], placement);
        (usize::from(!sources.is_empty()) + usize::from(!sinks.is_empty()), sources.len() + sinks.len())
    };
    (0..group.workers.len()).max_by_key(rank).expect("the group should have workers")
}

#[test]
fn check_order_detects_reordered_lines() {
    let committed = 1;
    for valid in [&[0, 1, 2][..], &[0, 1, 2, 1, 2, 3], &[0, 1, 2, 3, 2, 3, 1, 2, 3, 4]] {
        check_order("duplicates from the last commit", valid, committed);
    }
    for invalid in [&[0, 1, 2, 0, 1, 2, 3][..], &[0, 1, 3], &[0, 1, 2, 3, 1, 4], &[1, 2]] {
        let check = || check_order("odd", invalid, committed);
        assert!(std::panic::catch_unwind(check).is_err(), "{invalid:?}");
    }
}

#[test]
fn check_copy_detects_reordered_sink_output() {
    let topic = [0, 1, 2, 3, 2, 3, 4, 5];
    let snapshot = ProgressSnapshot { sink_committed: 4, file_len: 4 * LINE_BYTES, ..ProgressSnapshot::default() };
    for valid in [
        &[0, 1, 2, 3, 2, 3, 4, 5][..],
        &[0, 1, 2, 3, 2, 3, 4, 3, 4, 5],
        &[0, 1, 2, 3, 2, 3, 2, 3, 4, 5],
        &[0, 1, 0, 1, 2, 3, 2, 3, 4, 5],
    ] {
        check_copy("topic order, or duplicates from the last commit", &topic, valid, &snapshot);
    }
    for invalid in
        [&[0, 1, 2, 3, 4][..], &[0, 1, 2, 3, 2, 3, 4, 1], &[0, 1, 2, 3, 2, 3, 5], &[1], &[0, 1, 2, 3, 2, 3, 4, 5, 6]]
    {
        let check = || check_copy("odd", &topic, invalid, &snapshot);
        assert!(std::panic::catch_unwind(check).is_err(), "{invalid:?}");
    }
}

#[test]
fn check_single_writer_detects_second_writer() {
    assert_eq!(check_single_writer("duplicates after the last commit", &[0, 1, 2, 3, 2, 3, 4, 5], 4), 2);
    // A record that was in flight when the worker was frozen arrives late.
    assert_eq!(check_single_writer("late", &[0, 1, 2, 1, 2, 3, 4, 3, 5], 4), 3);
    for invalid in [&[0, 1, 2, 3, 4, 4, 5][..], &[0, 1, 3, 2], &[0, 1, 2, 3, 5]] {
        let check = || check_single_writer("odd", invalid, 2);
        assert!(std::panic::catch_unwind(check).is_err(), "{invalid:?}");
    }
}
