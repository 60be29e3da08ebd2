//! Tests for the file source connector and its task: records, offsets, encodings and settings.

use std::fs;
use std::io::Write;
use std::path::Path;

use connect_api::OffsetStorageReader;

use super::reader::BLOCK_BYTES;
use super::*;

/// An offset reader that returns the same position for every partition.
struct StoredPosition(Option<i64>);

#[async_trait]
impl OffsetStorageReader for StoredPosition {
    async fn offsets(&self, partitions: &[SourcePartition]) -> Result<Vec<Option<SourceOffset>>> {
        let offset = self.0.map(|position| Arc::new(FieldMap::new().with(POSITION, position)));
        Ok(vec![offset; partitions.len()])
    }
}

fn props(file: &Path, batch_size: &str) -> Props {
    let file = file.to_str().expect("UTF-8");
    [(FILE, file), (TOPIC, "lines"), (BATCH_SIZE, batch_size)]
        .map(|(name, text)| (name.to_owned(), text.to_owned()))
        .into()
}

/// Returns the settings for a file in the given encoding.
fn props_with_charset(file: &Path, charset: &str) -> Props {
    let mut props = props(file, "2");
    props.insert(FILE_CHARSET.to_owned(), charset.to_owned());
    props
}

async fn start_task(file: &Path, stored: Option<i64>) -> Result<FileStreamSourceTask> {
    start_task_with(props(file, "2"), stored).await
}

async fn start_task_with(props: Props, stored: Option<i64>) -> Result<FileStreamSourceTask> {
    let mut task = FileStreamSourceTask::default();
    task.initialize(SourceTaskContext::new(Arc::new(StoredPosition(stored)))).await?;
    task.start(props).await?;
    Ok(task)
}

async fn lines(task: &mut FileStreamSourceTask) -> Result<Vec<(String, i64)>> {
    let records = task.poll().await?;
    Ok(records
        .iter()
        .map(|record| {
            let position = record.source_offset.get(POSITION).and_then(Value::as_i64).expect("a position");
            (record.value.value.to_string(), position)
        })
        .collect())
}

fn expected_lines(lines: &[(&str, i64)]) -> Vec<(String, i64)> {
    lines.iter().map(|&(text, position)| (text.to_owned(), position)).collect()
}

fn append(file: &Path, text: &str) {
    let mut open = fs::OpenOptions::new().append(true).create(true).open(file).expect("open");
    open.write_all(text.as_bytes()).expect("write");
}

#[tokio::test]
async fn records_match_java() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("in.txt");
    append(&file, "one\n");
    let record = start_task(&file, None).await.unwrap().poll().await.unwrap().remove(0);
    assert_eq!(record.topic, "lines");
    assert_eq!(record.value, SchemaAndValue::new(schema::STRING.clone(), "one"));
    assert_eq!(record.key, SchemaAndValue::NULL);
    assert!(record.timestamp.is_some_and(|now| now > 1_700_000_000_000) && record.kafka_partition.is_none());
    assert_eq!(*record.source_partition, FieldMap::new().with(FILENAME, file.to_str().expect("UTF-8")));
    assert_eq!(record.source_offset.iter().next(), Some((POSITION, &Value::Int64(4))));
}

#[tokio::test]
async fn error_shows_absolute_path() {
    let error = start_task(Path::new("."), None).await.err().expect("reading a directory should fail");
    let here = std::env::current_dir().expect("a directory");
    assert!(error.to_string().contains(&*here.to_string_lossy()), "{error}");
}

#[tokio::test]
async fn reads_batches_and_waits_for_the_end_of_a_line() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("in.txt");
    append(&file, "one\ntwo\nthree\nfo");
    let mut task = start_task(&file, None).await.unwrap();
    assert_eq!(lines(&mut task).await.unwrap(), expected_lines(&[("one", 4), ("two", 8)]));
    assert_eq!(lines(&mut task).await.unwrap(), expected_lines(&[("three", 14)]));
    assert_eq!(lines(&mut task).await.unwrap(), []);
    append(&file, "ur\n");
    assert_eq!(lines(&mut task).await.unwrap(), expected_lines(&[("four", 19)]));
}

#[tokio::test]
async fn resumes_at_committed_position() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("in.txt");
    append(&file, "one\ntwo\n");
    let mut task = start_task(&file, Some(4)).await.unwrap();
    assert_eq!(lines(&mut task).await.unwrap(), expected_lines(&[("two", 8)]));
}

#[tokio::test]
async fn waits_for_missing_file_and_keeps_its_position() {
    let directory = tempfile::tempdir().expect("a directory");
    let (file, moved) = (directory.path().join("in.txt"), directory.path().join("aside.txt"));
    let mut task = start_task(&file, None).await.unwrap();
    assert_eq!(lines(&mut task).await.unwrap(), []);
    append(&file, "one\n");
    assert_eq!(lines(&mut task).await.unwrap(), expected_lines(&[("one", 4)]));
    fs::rename(&file, &moved).expect("rename");
    assert_eq!(lines(&mut task).await.unwrap(), []);
    append(&moved, "two\n");
    fs::rename(&moved, &file).expect("rename");
    assert_eq!(lines(&mut task).await.unwrap(), expected_lines(&[("two", 8)]));
}

#[tokio::test]
async fn finishes_rotated_file_then_reads_new_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let (file, old) = (directory.path().join("in.txt"), directory.path().join("in.txt.1"));
    append(&file, "one\n");
    let mut task = start_task(&file, None).await.unwrap();
    assert_eq!(lines(&mut task).await.unwrap(), expected_lines(&[("one", 4)]));
    append(&file, "two\n");
    fs::rename(&file, &old).expect("rename");
    append(&file, "new\n");
    assert_eq!(lines(&mut task).await.unwrap(), expected_lines(&[("two", 8)]));
    assert_eq!(lines(&mut task).await.unwrap(), expected_lines(&[("new", 4)]));
}

#[tokio::test]
async fn truncated_file_yields_new_lines() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("in.txt");
    append(&file, "one\ntwo\n");
    let mut task = start_task(&file, None).await.unwrap();
    assert_eq!(lines(&mut task).await.unwrap().len(), 2);
    fs::write(&file, "").expect("write");
    assert_eq!(lines(&mut task).await.unwrap(), [], "an empty file should not fail the task");
    append(&file, "new\n");
    assert_eq!(lines(&mut task).await.unwrap(), expected_lines(&[("new", 4)]));
}

#[tokio::test]
async fn file_charset_is_configurable() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("in.txt");
    fs::write(&file, b"gr\xfcn\n").expect("write");
    let mut task = start_task_with(props_with_charset(&file, "windows-1252"), None).await.unwrap();
    assert_eq!(lines(&mut task).await.unwrap(), expected_lines(&[("grün", 5)]));
}

#[tokio::test]
async fn line_with_invalid_bytes_is_a_bad_record_unless_a_setting_keeps_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("in.txt");
    fs::write(&file, b"one\ncaf\xe9\n").expect("write");

    for (behavior, text) in [(None, r"caf\xE9"), (Some("escape"), r"caf\xE9"), (Some("replace"), "caf\u{fffd}")] {
        let mut props = props(&file, "2");
        props.extend(behavior.map(|behavior| (INVALID_BYTES.to_owned(), behavior.to_owned())));
        let mut task = start_task_with(props, None).await.unwrap();
        assert_eq!(lines(&mut task).await.unwrap(), expected_lines(&[("one", 4), (text, 9)]));

        let bad = task.take_bad_records();
        assert_eq!(bad.len(), usize::from(behavior.is_none()));
        for (index, error) in bad {
            let parts = ["byte 4", "in.txt", FILE_CHARSET, "behavior.on.invalid.bytes=escape"];
            assert!(index == 1 && parts.iter().all(|part| error.message().contains(part)), "{error}");
        }
    }
}

#[tokio::test]
async fn last_line_of_an_old_file_is_sent_unless_the_timeout_is_off() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("in.txt");
    append(&file, "last");
    fs::File::open(&file).unwrap().set_modified(UNIX_EPOCH).unwrap();

    for (timeout, expected) in [(None, &[("last", 4)][..]), (Some("-1"), &[])] {
        let mut props = props(&file, "2");
        props.extend(timeout.map(|timeout| (INCOMPLETE_LINE_TIMEOUT_MS.to_owned(), timeout.to_owned())));

        let mut task = start_task_with(props, None).await.unwrap();
        assert_eq!(lines(&mut task).await.unwrap(), expected_lines(expected));
    }
}

/// The name of an encoding, two lines in that encoding, and their decoded text.
type EncodedSample = (&'static str, [&'static [u8]; 2], [&'static str; 2]);

/// Samples in multi-byte encodings. Some characters contain a byte that is a backslash, letter or digit in ASCII.
const MULTI_BYTE_SAMPLES: &[EncodedSample] = &[
    ("Shift_JIS", [b"\x95\\\x8e\xa6,\x87@\r\n", b"\x83\\\x83t\x83g\x81`\xb1\r\n"], ["表示,①", "ソフト～ｱ"]),
    ("EUC-JP", [b"\x8f\xb0\xa1\xc9\xbd,\x8e\xb1\r\n", b"\xa5\xd5\xa5\xc8\r\n"], ["丂表,ｱ", "フト"]),
    ("GB18030", [b"\x949\xfc6\xc4\xbf,\xa2\xe3\r\n", b"\x81\\\xc2\xbc\r\n"], ["😀目,€", "乗录"]),
    ("GBK", [b"\xc4\xbf\xc2\xbc\r\n", b"\x81\\\xdc\x87\r\n"], ["目录", "乗車"]),
    ("Big5", [b"\xb3\\\xa5i\r\n", b"\xa5\\\xaf\xe0,\xad\xbb\xb4\xe4\r\n"], ["許可", "功能,香港"]),
    ("EUC-KR", [b"\xc7\xd1\xb1\xb9\xbe\xee\r\n", b"\x8cc\xb9\xe6\xb0\xa2\xc7\xcf\r\n"], ["한국어", "똠방각하"]),
];

#[tokio::test]
async fn multi_byte_characters_survive_block_boundary_and_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("in.txt");
    // The first character after this line spans a block boundary.
    let padding = "x".repeat(BLOCK_BYTES - 3) + "\r\n";
    for &(charset, [first, second], [first_text, second_text]) in MULTI_BYTE_SAMPLES {
        fs::write(&file, [padding.as_bytes(), first, second].concat()).expect("write");
        let after_first = (padding.len() + first.len()) as i64;
        let after_second = after_first + second.len() as i64;
        let mut task = start_task_with(props_with_charset(&file, charset), None).await.unwrap();
        assert_eq!(lines(&mut task).await.unwrap().len(), 1, "{charset}: the first block should contain one line");
        let expected = expected_lines(&[(first_text, after_first), (second_text, after_second)]);
        assert_eq!(lines(&mut task).await.unwrap(), expected, "{charset}");
        let mut task = start_task_with(props_with_charset(&file, charset), Some(after_first)).await.unwrap();
        assert_eq!(lines(&mut task).await.unwrap(), expected[1..], "{charset}: after a restart");
    }
}

#[tokio::test]
async fn non_regular_file_fails_start() {
    let directory = tempfile::tempdir().expect("a directory");
    let error = start_task(directory.path(), None).await.err().expect("an error");
    assert!(error.message().contains("a directory"), "{error}");
    assert!(start_task(Path::new("/dev/null"), None).await.is_err());
}

#[tokio::test]
async fn long_lines_are_accepted_up_to_the_limit() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("in.txt");
    let long = "x".repeat(1 << 20);
    append(&file, &format!("{long}\nshort\n"));
    let mut task = start_task(&file, None).await.unwrap();
    let read = lines(&mut task).await.unwrap();
    assert_eq!((read[0].0.len(), read[1].0.as_str()), (1 << 20, "short"));
    append(&file, &"y".repeat(MAX_LINE_BYTES + 1));
    let error = task.poll().await.unwrap_err();
    assert!(error.message().contains(&format!("the line at byte {}", (1 << 20) + 7)), "{error}");
}

#[tokio::test]
async fn has_one_task_and_checks_changed_offsets() {
    let mut connector = FileStreamSourceConnector::default();
    let props = props(Path::new("/x"), "5");
    let change = |partition: FieldMap, offset: FieldMap| (Some(Arc::new(partition)), Some(Arc::new(offset)));
    let file = FieldMap::new().with(FILENAME, "/y");
    for (offsets, is_valid) in [
        (change(file.clone(), FieldMap::new().with(POSITION, 3i64)), true),
        ((None, None), true),
        (change(file.clone(), FieldMap::new()), false),
        (change(file.clone(), FieldMap::new().with(POSITION, -1i64)), false),
        (change(file, FieldMap::new().with(POSITION, "3")), false),
        (change(FieldMap::new(), FieldMap::new().with(POSITION, 3i64)), false),
        ((None, Some(Arc::new(FieldMap::new().with(POSITION, 3i64)))), false),
    ] {
        assert_eq!(
            connector.alter_offsets(&props, std::slice::from_ref(&offsets)).await.is_ok(),
            is_valid,
            "{offsets:?}"
        );
    }
    assert!(connector.alter_offsets(&Props::from([(TOPIC.into(), "t".into())]), &[]).await.is_err());
    assert_eq!(connector.exactly_once_support(&props), ExactlyOnceSupport::Supported);
    connector.props = props.clone().into_iter().collect();
    assert_eq!(connector.task_configs(7).await.unwrap(), [props]);
}

#[test]
fn defines_java_settings_plus_three_extensions() {
    let shown: Vec<_> = definition()
        .keys()
        .iter()
        .map(|key| (key.name.clone(), key.setting_type, key.is_required(), key.default_text(), key.importance))
        .collect();
    let text = |text: &str| Some(text.to_owned());
    assert_eq!(
        shown,
        [
            (FILE.to_owned(), Type::String, false, None, Importance::High),
            (TOPIC.to_owned(), Type::String, true, None, Importance::High),
            (BATCH_SIZE.to_owned(), Type::Int, false, text("2000"), Importance::Low),
            (FILE_CHARSET.to_owned(), Type::String, false, text("UTF-8"), Importance::Low),
            (INVALID_BYTES.to_owned(), Type::String, false, text("fail"), Importance::Low),
            (INCOMPLETE_LINE_TIMEOUT_MS.to_owned(), Type::Long, false, text("60000"), Importance::Low),
        ]
    );
    let connector = FileStreamSourceConnector::default();
    let mut props = props(Path::new("/x"), "5");
    let validated_names =
        |props: &Props| connector.validate(props).into_iter().map(|value| value.name).collect::<Vec<_>>();
    assert_eq!(validated_names(&props), JAVA_SETTINGS, "validation should report the same settings as Java");
    props.insert(FILE_CHARSET.to_owned(), "EBCDIC".to_owned());
    assert_eq!(validated_names(&props)[3..], [FILE_CHARSET]);
    assert!(connector.validate(&props)[3].errors[0].contains("windows-1252"));
}

#[test]
fn poll_interval_backs_off_for_idle_file() {
    let intervals = [0, 1, 2, 3, 4, 5, 6, u32::MAX].map(|empty| super::poll_interval(empty).as_millis());
    assert_eq!(intervals, [100, 100, 200, 400, 800, 1000, 1000, 1000]);
}

#[tokio::test]
async fn idle_file_is_watched_instead_of_polled() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("in.txt");
    append(&file, "");
    let mut task = start_task(&file, None).await.unwrap();
    for _ in 0..5 {
        assert!(task.poll_interval() <= MAX_POLL_INTERVAL);
        assert_eq!(lines(&mut task).await.unwrap(), []);
    }
    assert_eq!(task.poll_interval(), WATCHED_POLL_INTERVAL);
    append(&file, "one\n");
    task.changed().await;
    assert_eq!(lines(&mut task).await.unwrap(), expected_lines(&[("one", 4)]));
    assert_eq!(task.poll_interval(), MIN_POLL_INTERVAL);
}

#[tokio::test]
async fn only_the_end_of_an_existing_file_confirms_that_the_task_is_caught_up() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("in.txt");
    let mut task = start_task(&file, None).await.unwrap();
    let health = task.context().unwrap().health().clone();

    assert_eq!(lines(&mut task).await.unwrap(), []);
    assert_eq!(health.report().caught_up, None, "the file is missing");

    append(&file, "one\n");
    assert_eq!(lines(&mut task).await.unwrap().len(), 1);
    assert_eq!(health.report().caught_up, None, "there may be more lines");

    assert_eq!(lines(&mut task).await.unwrap(), []);
    assert!(health.report().caught_up.is_some());
    assert_eq!(health.report().waiting_for, None);
}

#[tokio::test]
async fn connection_test_reads_the_start_of_the_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name);
    append(&path("in.txt"), "one\n");
    fs::write(path("in.gz"), b"\x1f\x8b\x08\0noise\n").expect("write");

    for (file, outcome, detail) in [
        (path("in.txt"), "Passed", "is readable"),
        (path("IN.txt"), "Warning file", "did you mean \"in.txt\""),
        (path("in.gz"), "Failed file", "cannot read lines"),
        (path(""), "Failed file", "it is a directory"),
        ("".into(), "Warning file", "standard input"),
    ] {
        let found = crate::connection_test::findings(FileStreamSourceConnector::default(), &props(&file, "1")).await;
        assert!(found.len() == 1 && found[0].starts_with(outcome) && found[0].contains(detail), "{found:?}");
    }
}
