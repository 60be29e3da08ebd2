//! Tests for the file sink, including rotation, deleted files, partial lines and full disks.

use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex};

use connect_api::{ErrorKind, Record, SchemaAndValue, TimestampType};

use super::*;

fn records(values: &[Value]) -> Vec<SinkRecord> {
    let record = |(offset, value): (i64, &Value)| SinkRecord {
        record: Record::new("t", SchemaAndValue::new(None, value.clone())),
        timestamp_type: TimestampType::CreateTime,
        original: TopicPartition::new("t", 0),
        original_offset: offset,
    };
    (0..).zip(values).map(record).collect()
}

fn string_records(texts: &[&str]) -> Vec<SinkRecord> {
    records(&texts.iter().map(|&text| Value::from(text)).collect::<Vec<_>>())
}

async fn start_task(file: &Path) -> Result<FileStreamSinkTask> {
    let mut task = FileStreamSinkTask::default();
    task.initialize(SinkTaskContext::default()).await?;
    task.start(Props::from([(FILE.to_owned(), file.to_str().expect("UTF-8").to_owned())])).await?;
    Ok(task)
}

#[tokio::test]
async fn appends_one_line_for_each_record() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("out.txt");
    fs::write(&file, "old\n").expect("write");
    let mut task = start_task(&file).await.unwrap();
    let list = Value::from(vec![Value::from(1i32), Value::from(1.0f64)]);
    task.put(&records(&["a".into(), Value::Null, 7i64.into(), list, bytes::Bytes::from_static(b"raw").into()]))
        .await
        .unwrap();
    task.put(&[]).await.unwrap();
    task.flush(&Offsets::new()).await.unwrap();
    assert_eq!(fs::read_to_string(&file).expect("read"), "old\na\nnull\n7\n[1, 1.0]\nraw\n");
}

#[tokio::test]
async fn flush_fails_if_file_was_removed() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("out.txt");
    let mut task = start_task(&file).await.unwrap();
    task.put(&string_records(&["a"])).await.unwrap();
    fs::remove_file(&file).expect("remove");
    let error = task.flush(&Offsets::new()).await.unwrap_err();
    assert!(error.message().contains("was removed"), "{error}");
}

#[tokio::test]
async fn switches_to_new_file_after_rotation() {
    let directory = tempfile::tempdir().expect("a directory");
    let (file, rotated) = (directory.path().join("out.txt"), directory.path().join("out.txt.1"));
    let mut task = start_task(&file).await.unwrap();
    task.put(&string_records(&["a"])).await.unwrap();
    fs::rename(&file, &rotated).expect("rename");
    task.put(&string_records(&["b"])).await.unwrap();
    fs::write(&file, "").expect("write");
    task.put(&string_records(&["c"])).await.unwrap();
    task.flush(&Offsets::new()).await.unwrap();
    assert_eq!(
        fs::read_to_string(&rotated).expect("read"),
        "a\nb\n",
        "writes should go to the renamed file until a new one exists"
    );
    assert_eq!(fs::read_to_string(&file).expect("read"), "c\n");
}

#[tokio::test]
async fn rotated_file_may_be_deleted_after_flush() {
    let directory = tempfile::tempdir().expect("a directory");
    let (file, rotated) = (directory.path().join("out.txt"), directory.path().join("out.txt.1"));
    let mut task = start_task(&file).await.unwrap();
    task.put(&string_records(&["a"])).await.unwrap();
    task.flush(&Offsets::new()).await.unwrap();
    fs::rename(&file, &rotated).expect("rename");
    fs::write(&file, "").expect("write");
    fs::remove_file(&rotated).expect("remove");
    task.put(&string_records(&["b"])).await.unwrap();
    task.flush(&Offsets::new()).await.unwrap();
    assert_eq!(fs::read_to_string(&file).expect("read"), "b\n");
}

#[tokio::test]
async fn partial_last_line_is_terminated_first() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("out.txt");
    fs::write(&file, "whole\nto").expect("write");
    start_task(&file).await.unwrap().put(&string_records(&["torn"])).await.unwrap();
    assert_eq!(fs::read_to_string(&file).expect("read"), "whole\nto\ntorn\n");
}

#[tokio::test]
async fn open_failure_is_fatal_and_names_the_file() {
    let directory = tempfile::tempdir().expect("a directory");
    for file in [directory.path().to_owned(), directory.path().join("no/such")] {
        let error = start_task(&file).await.err().expect("an error");
        assert_eq!(error.kind(), ErrorKind::Fatal);
        assert!(error.message().contains(file.to_str().expect("UTF-8")), "{error}");
    }
}

#[tokio::test]
async fn full_disk_is_retriable() {
    let mut task = start_task(Path::new("/dev/full")).await.unwrap();
    let error = task.put(&string_records(&["a"])).await.unwrap_err();
    assert!(error.is_retriable(), "{error}");
    assert!(error.message().contains("/dev/full") && error.message().contains("No space"), "{error}");
    assert_eq!(task.context.take_timeout(), Some(RETRY_DELAY));
}

/// A fake disk that accepts a given number of bytes and then reports that it is full.
#[derive(Clone)]
struct Disk(Arc<Mutex<(Vec<u8>, usize)>>);

impl Write for Disk {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (content, capacity) = &mut *self.0.lock().expect("not poisoned");
        let taken = bytes.len().min(*capacity);
        if taken == 0 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        content.extend_from_slice(&bytes[..taken]);
        *capacity -= taken;
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn retry_writes_only_the_remainder() {
    let disk = Disk(Arc::new(Mutex::new((Vec::new(), 6))));
    let add_capacity = |bytes: usize| disk.0.lock().expect("not poisoned").1 += bytes;
    let mut task = FileStreamSinkTask {
        writer: Some(LineWriter::new(Output::Test(Box::new(disk.clone())))),
        ..FileStreamSinkTask::default()
    };
    let batch = string_records(&["first", "second"]);
    for capacity in [0, 3] {
        add_capacity(capacity);
        assert!(task.put(&batch).await.unwrap_err().is_retriable());
    }
    add_capacity(100);
    task.put(&batch).await.unwrap();
    task.put(&string_records(&["third"])).await.unwrap();
    assert_eq!(disk.0.lock().expect("not poisoned").0, b"first\nsecond\nthird\n");
}

#[tokio::test]
async fn failed_batch_is_completed_before_a_different_batch() {
    let disk = Disk(Arc::new(Mutex::new((Vec::new(), 3))));
    let mut task = FileStreamSinkTask {
        writer: Some(LineWriter::new(Output::Test(Box::new(disk.clone())))),
        ..FileStreamSinkTask::default()
    };
    assert!(task.put(&string_records(&["first"])).await.is_err());
    disk.0.lock().expect("not poisoned").1 = 100;
    task.put(&string_records(&["a", "b"])).await.unwrap();
    assert_eq!(disk.0.lock().expect("not poisoned").0, b"first\na\nb\n");
}

#[tokio::test]
async fn creates_tasks_max_task_configs() {
    let mut connector = FileStreamSinkConnector { props: Props::from([(FILE.into(), "/x".into())]) };
    assert_eq!(connector.task_configs(3).await.unwrap().len(), 3);
    assert!(connector.alter_offsets(&Props::new(), &Default::default()).await.unwrap());
}

#[tokio::test]
async fn pipe_without_a_reader_is_named_while_the_task_waits() {
    let directory = tempfile::tempdir().expect("a directory");
    let pipe = directory.path().join("pipe");
    rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RWXU).expect("a pipe");

    let (mut task, context) = (FileStreamSinkTask::default(), SinkTaskContext::default());
    task.initialize(context.clone()).await.unwrap();

    let props = Props::from([(FILE.to_owned(), pipe.display().to_string())]);
    let reader = async { (context.health().report().waiting_for, File::open(&pipe).expect("open")) };
    let (started, (waiting, _reader)) = tokio::join!(biased; task.start(props), reader);

    started.unwrap();
    assert_eq!(waiting.unwrap().0, format!("{} to accept data", pipe.display()));
    assert_eq!(context.health().report().waiting_for, None);
}

#[tokio::test]
async fn connection_test_creates_nothing() {
    let directory = tempfile::tempdir().expect("a directory");

    for (name, expected) in [("out.txt", "Passed"), ("no/out.txt", "Failed file"), (".", "Failed file")] {
        let props = Props::from([(FILE.to_owned(), directory.path().join(name).display().to_string())]);
        let found = crate::connection_test::findings(FileStreamSinkConnector::default(), &props).await;
        assert!(found.len() == 1 && found[0].starts_with(expected), "{found:?}");
    }

    assert_eq!(fs::read_dir(directory.path()).expect("list").count(), 0);
}

#[test]
fn a_link_out_of_the_allowed_paths_is_not_written_through() {
    let root = tempfile::tempdir().unwrap();
    let path = |name: &str| root.path().join(name);
    let open = |name| LineWriter::append_to(path(name), vec![path("open")]).map(drop);

    fs::create_dir(path("open")).unwrap();
    fs::create_dir(path("shut")).unwrap();
    fs::write(path("shut/file"), "").unwrap();

    for (link, target) in [("open/out", "shut/file"), ("open/dangling", "shut/new"), ("open/directory", "shut")] {
        std::os::unix::fs::symlink(path(target), path(link)).unwrap();
    }

    for name in ["open/out", "open/dangling", "open/directory/new"] {
        assert!(open(name).unwrap_err().message().contains("symbolic link"), "{name}");
    }
    assert!(!path("shut/new").exists());

    assert!(open("open/new").is_ok() && open("shut/own").is_ok());
}
