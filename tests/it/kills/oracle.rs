//! Reads the topics and files of the crash tests and checks them for lost and duplicated records.
//!
//! The tests run a transfer, which copies numbered lines from a file through a topic to another file. A run of the sink
//! lasts from one start to the next kill. A torn line is one that a kill cut short.

use std::sync::Arc;

use connect_backend::{
    Backend, ClientSettings, ConsumerRecord, Isolation, ReadBatch, RecordReader, StartOffset, TopicPartition, open,
};
use serde_json::Value;

use crate::support::process::{OFFSET_PARTITIONS, WAIT_TIMEOUT, Worker, holds_within};

/// Length of a line including the newline. All lines have the same length, so a byte position converts directly to a
/// line count.
pub const LINE_BYTES: usize = 64;
/// Stands for the number of a line that was torn within its digits.
const UNKNOWN_NUMBER: usize = usize::MAX;

/// Returns the line with this number.
pub fn line(number: usize) -> String {
    let line = format!("{number:010} goes through a topic from one file into another.");
    format!("{line:.<width$}\n", width = LINE_BYTES - 1)
}

/// Parses the number of a line, given without its newline.
pub fn number(line: &[u8]) -> usize {
    let text = String::from_utf8_lossy(line);
    let parsed = text.get(..10).and_then(|digits| digits.parse().ok());
    match parsed {
        Some(number) if self::line(number).trim_end() == text => number,
        _ => panic!("not a valid test line: {text:?}"),
    }
}

pub fn backend(bootstrap: &str) -> Arc<dyn Backend> {
    open(bootstrap, &ClientSettings::new()).unwrap()
}

/// Reads a topic incrementally. Each call continues from the previous position to the current end.
pub struct TopicTail {
    reader: Box<dyn RecordReader>,
    partitions: Vec<TopicPartition>,
    batch: ReadBatch,
}

impl TopicTail {
    pub fn new(backend: &Arc<dyn Backend>, topic: &str, partitions: i32) -> TopicTail {
        let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
        let partitions: Vec<_> = (0..partitions).map(|partition| TopicPartition::new(topic, partition)).collect();
        let starts: Vec<_> = partitions.iter().map(|partition| (partition.clone(), StartOffset::Beginning)).collect();
        reader.assign(&starts).unwrap();
        TopicTail { reader, partitions, batch: ReadBatch::default() }
    }

    pub async fn read(&mut self, mut on_record: impl FnMut(&ConsumerRecord)) {
        let mut ends = Vec::new();
        // A newly created topic may not have a leader yet.
        let try_fetch = async || match self.reader.end_offsets(&self.partitions, WAIT_TIMEOUT).await {
            Err(error) if error.is_retriable() => false,
            result => {
                ends = result.unwrap();
                true
            }
        };
        assert!(holds_within(WAIT_TIMEOUT, try_fetch).await, "cannot fetch the end offsets of the topic");
        let is_lagging = |reader: &dyn RecordReader| {
            self.partitions.iter().zip(&ends).any(|(partition, end)| reader.position(partition).unwrap_or(0) < *end)
        };
        while is_lagging(&*self.reader) {
            let read = self.reader.read(&mut self.batch, 10_000, WAIT_TIMEOUT);
            tokio::time::timeout(WAIT_TIMEOUT, read).await.expect("reading the topic should not time out").unwrap();
            self.batch.records.iter().for_each(&mut on_record);
        }
    }
}

/// Tracks the committed offset of a source connector with a single source partition by reading the offsets topic.
pub struct SourceOffsetReader {
    tail: TopicTail,
    connector: String,
    /// The field of the offset that holds the position.
    field: &'static str,
    last: u64,
}

impl SourceOffsetReader {
    pub fn new(
        backend: &Arc<dyn Backend>,
        worker: &Worker,
        connector: &str,
        field: &'static str,
    ) -> SourceOffsetReader {
        let tail = TopicTail::new(backend, &worker.setting("offset.storage.topic"), OFFSET_PARTITIONS);
        SourceOffsetReader { tail, connector: connector.to_owned(), field, last: 0 }
    }

    /// Returns the currently committed offset, or 0 if there is none.
    pub async fn read(&mut self) -> u64 {
        let SourceOffsetReader { tail, connector, field, last } = self;
        tail.read(|record| {
            let key: Value = serde_json::from_slice(record.key.as_deref().unwrap()).unwrap();
            let value: Value = serde_json::from_slice(record.value.as_deref().unwrap()).unwrap();
            if key[0] == connector.as_str() {
                let offset = value[&**field].as_u64().unwrap();
                assert!(offset >= *last, "the committed offset moved backwards from {last} to {offset}");
                *last = offset;
            }
        })
        .await;
        *last
    }
}

/// The committed offsets and output lengths of a transfer at one point in time, typically right after a kill.
#[derive(Debug, Clone, Default)]
pub struct ProgressSnapshot {
    /// Number of records that the source has committed.
    pub source_committed: usize,
    /// Number of records in the topic. An in-flight produce request may still add more.
    pub topic_len: usize,
    /// Length of the sink's file in bytes.
    pub file_len: usize,
    /// The committed offset of the sink's consumer group.
    pub sink_committed: usize,
}

/// Checks that a source wrote every record in order. Duplicates are only allowed after a kill, starting no earlier than
/// the last commit before it. Returns the number of duplicates.
pub fn check_topic(numbers: &[usize], total: usize, kills: &[ProgressSnapshot]) -> usize {
    let mut kills = kills.iter().filter(|kill| kill.topic_len < numbers.len()).peekable();
    let (mut expected, mut duplicates) = (0, 0);
    // The most recent kill that could explain a duplicate at this position.
    let mut last_kill: Option<&ProgressSnapshot> = None;
    for (offset, &number) in numbers.iter().enumerate() {
        while let Some(kill) = kills.next_if(|kill| kill.topic_len <= offset) {
            last_kill = Some(kill);
        }
        if number != expected {
            assert!(number < expected, "record {offset} of the topic is {number}: records from {expected} were lost");
            let Some(kill) = last_kill.take() else {
                panic!("record {offset} of the topic is {number} after {}, and no kill explains it", expected - 1);
            };
            let committed = kill.source_committed;
            assert!(
                number >= committed,
                "{number} was duplicated although everything before {committed} was committed"
            );
            duplicates += expected - number;
        }
        expected = number + 1;
    }
    assert_eq!(expected, total, "the last records are missing");
    duplicates
}

/// Checks that a sink wrote the topic's records in order. Duplicates are only allowed after a kill, starting no earlier
/// than the group offset at that kill. Returns the number of duplicates.
pub fn check_file(file: &[u8], topic: &[usize], kills: &[ProgressSnapshot]) -> usize {
    let starts = std::iter::once(ProgressSnapshot::default()).chain(kills.iter().cloned());
    let ends = kills.iter().map(|kill| kill.file_len).chain([file.len()]);
    let (mut written_up_to, mut duplicates) = (0, 0);
    for (run, (start, end)) in starts.zip(ends).enumerate() {
        assert!(
            start.sink_committed <= written_up_to,
            "run {run}: {} is committed, but only {written_up_to} records were written",
            start.sink_committed
        );
        let (numbers, torn) = lines_of_run(file, start.file_len, end);
        let Some(first) = numbers.first().copied().or(torn.map(torn_line_number)) else { continue };
        let matches_topic = |resume_offset: &usize| {
            let rest = &topic[*resume_offset..];
            rest.starts_with(&numbers)
                && torn
                    .is_none_or(|torn| rest.get(numbers.len()).is_some_and(|n| line(*n).as_bytes().starts_with(torn)))
        };
        let resume_offset = (start.sink_committed..=written_up_to)
            .filter(|&offset| topic.get(offset) == Some(&first) || first == UNKNOWN_NUMBER)
            .find(matches_topic);
        let resume_offset = resume_offset.unwrap_or_else(|| {
            panic!(
                "run {run} wrote {} lines starting with {first}, which do not match the topic at any offset \
                 between {} and {written_up_to}",
                numbers.len(),
                start.sink_committed
            )
        });
        duplicates += written_up_to - resume_offset;
        written_up_to = resume_offset + numbers.len();
    }
    assert_eq!(written_up_to, topic.len(), "the last records are missing from the file");
    duplicates
}

/// Returns the complete lines written during one run of the sink, and the torn line after them, if any.
fn lines_of_run(file: &[u8], start: usize, end: usize) -> (Vec<usize>, Option<&[u8]>) {
    let mut written = &file[start..end];
    if start > 0 && file[start - 1] != b'\n' {
        // The previous run was killed in the middle of a line. The sink must terminate that line before writing.
        written = match written.split_first() {
            Some((b'\n', rest)) => rest,
            None => written,
            Some(_) => panic!("the sink appended to a line that was truncated by a kill"),
        };
    }
    let complete_len = written.iter().rposition(|byte| *byte == b'\n').map_or(0, |index| index + 1);
    let numbers =
        written[..complete_len].split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).map(number).collect();
    (numbers, Some(&written[complete_len..]).filter(|torn| !torn.is_empty()))
}

/// Parses the number of a torn line. Returns `UNKNOWN_NUMBER` if the line is too short.
fn torn_line_number(torn: &[u8]) -> usize {
    let digits = torn.get(..10).map(|digits| String::from_utf8_lossy(digits).into_owned());
    digits.and_then(|digits| digits.parse().ok()).unwrap_or(UNKNOWN_NUMBER)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kill(source_committed: usize, topic_len: usize) -> ProgressSnapshot {
        ProgressSnapshot { source_committed, topic_len, ..ProgressSnapshot::default() }
    }

    fn panic_message(check: impl FnOnce() -> usize) -> String {
        let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(check)).unwrap_err();
        panic.downcast_ref::<String>().cloned().unwrap_or_default()
    }

    #[test]
    fn topic_may_duplicate_uncommitted_records() {
        assert_eq!(check_topic(&[0, 1, 2, 1, 2, 3], 4, &[kill(1, 3)]), 2);
        // An in-flight request arrived after the kill.
        assert_eq!(check_topic(&[0, 1, 2, 1, 2, 3], 4, &[kill(1, 2)]), 2);
        assert!(panic_message(|| check_topic(&[0, 1, 2, 1, 2, 3], 4, &[kill(2, 3)])).contains("was committed"));
        assert!(panic_message(|| check_topic(&[0, 1, 2, 1, 2, 3], 4, &[])).contains("no kill"));
        assert!(panic_message(|| check_topic(&[0, 1, 3], 4, &[kill(2, 2)])).contains("lost"));
        assert!(panic_message(|| check_topic(&[0, 1, 0, 1, 0, 1], 2, &[kill(0, 1)])).contains("no kill"));
    }

    fn written(numbers: &[usize]) -> Vec<u8> {
        numbers.iter().flat_map(|number| line(*number).into_bytes()).collect()
    }

    #[test]
    fn file_may_duplicate_uncommitted_records() {
        let snapshot =
            |sink_committed, file_len| ProgressSnapshot { sink_committed, file_len, ..ProgressSnapshot::default() };
        let file = written(&[0, 1, 2, 1, 2, 3]);
        assert_eq!(check_file(&file, &[0, 1, 2, 3], &[snapshot(1, 3 * LINE_BYTES)]), 2);
        assert!(
            panic_message(|| check_file(&file, &[0, 1, 2, 3], &[snapshot(2, 3 * LINE_BYTES)]))
                .contains("between 2 and 3")
        );
        assert!(
            panic_message(|| check_file(&file, &[0, 1, 2, 3], &[snapshot(4, 3 * LINE_BYTES)]))
                .contains("4 is committed")
        );
        assert!(panic_message(|| check_file(&file, &[0, 1, 2, 3], &[])).contains("run 0"));
        assert!(
            panic_message(|| check_file(&written(&[0, 2]), &[0, 1, 2], &[snapshot(0, LINE_BYTES)])).contains("run 1")
        );
        // The duplicates are in the topic; the sink adds none.
        assert_eq!(check_file(&file, &[0, 1, 2, 1, 2, 3], &[snapshot(1, 3 * LINE_BYTES)]), 0);
    }

    #[test]
    fn kill_may_truncate_a_line() {
        let torn = |bytes: usize| [&written(&[0])[..], &written(&[1])[..bytes], b"\n", &written(&[1, 2])].concat();
        for bytes in [1, 9, 10, 30] {
            let at_kill =
                ProgressSnapshot { sink_committed: 1, file_len: LINE_BYTES + bytes, ..ProgressSnapshot::default() };
            assert_eq!(check_file(&torn(bytes), &[0, 1, 2], &[at_kill]), 0);
        }
    }
}
