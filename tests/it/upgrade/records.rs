//! File connectors and a source from a JAR. Each sends consecutive numbers, so a gap or a repeat shows.

use std::fs;
use std::path::PathBuf;

use super::wait_until;
use crate::support::group::{LineWriter, WorkerGroup, wait_for_topic_lines};
use crate::support::java_plugins;

const FILE_SOURCE: &str = "file";
const JAR_SOURCE: &str = "jar";
const SOURCES: [&str; 2] = [FILE_SOURCE, JAR_SOURCE];

/// A sink of both topics. Its tasks get other partitions once an upgraded worker runs the connector.
const ROUND_ROBIN_SINK: &str = "round-robin";

/// The two sources, each with a sink that writes its topic to a file.
pub struct RecordPipelines {
    writer: LineWriter,
}

impl RecordPipelines {
    pub async fn start(group: &WorkerGroup) -> RecordPipelines {
        let worker = &group.workers[0];

        group.create_source(0, FILE_SOURCE).await;
        let writer = LineWriter::start(vec![group.file(FILE_SOURCE)]);

        let topic = group.topic_of(JAR_SOURCE);
        let config = [("connector.class", java_plugins::SOURCE), ("topic", &topic), ("rests", "100")];
        worker.put_config(JAR_SOURCE, &config).await;

        for source in SOURCES {
            let topic = group.topic_of(source);
            let file = output_file(group, source).display().to_string();
            let config = [("connector.class", "FileStreamSink"), ("topics", &topic), ("file", &file)];
            worker.put_config(&format!("{source}-sink"), &config).await;
        }

        let topics = SOURCES.map(|source| group.topic_of(source)).join(",");
        let file = output_file(group, ROUND_ROBIN_SINK).display().to_string();
        let config = [
            ("connector.class", "FileStreamSink"),
            ("topics", &topics),
            ("file", &file),
            ("tasks.max", "2"),
            ("consumer.override.partition.assignment.strategy", "org.apache.kafka.clients.consumer.RoundRobinAssignor"),
        ];
        worker.put_config(ROUND_ROBIN_SINK, &config).await;

        RecordPipelines { writer }
    }

    /// Waits until each sink has written more than it has now.
    pub async fn wait_for_progress(&self, group: &WorkerGroup) {
        for source in SOURCES {
            let before = output(group, source).len();
            let has_grown = async || output(group, source).len() > before;

            wait_until(group, &format!("more records of {source} arrive"), has_grown).await;
        }
    }

    /// Stops the sources, and checks that each record is in its topic and in its sink's file once, and in order.
    pub async fn check(mut self, group: &WorkerGroup) {
        let line_count = self.writer.stop().await;
        let lines = wait_for_topic_lines(group, 0, FILE_SOURCE, line_count).await;
        assert_consecutive("the topic of the file source", &lines, line_count);
        check_output(group, FILE_SOURCE, line_count).await;

        let record_count = stop_jar_source(group).await;
        let records = wait_for_topic_lines(group, 0, JAR_SOURCE, record_count).await;
        assert_consecutive("the topic of the JAR source", &records, record_count);
        check_output(group, JAR_SOURCE, record_count).await;

        check_round_robin_sink(group, [lines, records].concat()).await;
    }
}

async fn check_round_robin_sink(group: &WorkerGroup, mut expected: Vec<usize>) {
    let tasks = group.workers[0].call_ok("GET", &format!("/connectors/{ROUND_ROBIN_SINK}/tasks")).await;
    assert_eq!(tasks.body.json()[0]["config"]["connect.node.task.assignment"], "spread");

    let is_complete = async || output(group, ROUND_ROBIN_SINK).len() >= expected.len();
    wait_until(group, "the round-robin sink has all records", is_complete).await;

    let mut written = output(group, ROUND_ROBIN_SINK);
    written.sort_unstable();
    expected.sort_unstable();
    assert!(written == expected, "a partition was read twice or not at all");
}

/// Returns how many records the source has sent, according to its last offset.
async fn stop_jar_source(group: &WorkerGroup) -> usize {
    let worker = &group.workers[0];
    let url = worker.url();
    crate::commands::run(url, &["stop", JAR_SOURCE]).await.expect(0, &[]);

    let reply = worker.call_ok("GET", &format!("/connectors/{JAR_SOURCE}/offsets")).await;
    let next = reply.body.json()["offsets"][0]["offset"]["next"].as_u64();
    next.expect("the source has an offset") as usize
}

async fn check_output(group: &WorkerGroup, source: &str, count: usize) {
    let is_complete = async || output(group, source).last() == Some(&(count - 1));
    wait_until(group, &format!("the last record of {source} arrives"), is_complete).await;

    assert_consecutive(&format!("the output of {source}"), &output(group, source), count);
}

#[track_caller]
fn assert_consecutive(what: &str, numbers: &[usize], count: usize) {
    let first_wrong = numbers.iter().enumerate().find(|(index, number)| index != *number);

    assert_eq!(first_wrong, None, "{what} has a gap or a repeat at this index and number");
    assert_eq!(numbers.len(), count, "{what} has the wrong number of records");
}

fn output_file(group: &WorkerGroup, source: &str) -> PathBuf {
    group.file(&format!("{source}-output"))
}

/// Returns the complete lines that the sink of a source has written.
fn output(group: &WorkerGroup, source: &str) -> Vec<usize> {
    let text = fs::read_to_string(output_file(group, source)).unwrap_or_default();
    let lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));

    lines.map(|line| line.parse().unwrap()).collect()
}
