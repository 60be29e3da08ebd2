//! Tests for the directory source connector and its task: file assignment, reconfiguration and offsets.

mod renames;

use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};

use connect_api::connector::ConnectorRuntime;
use connect_api::testing::{ConnectorRequests, MemoryOffsets, SourceRunner};
use connect_api::{OffsetStorageReader, Severity};

use super::*;

const POSITION: &str = "position";

/// A fake offset store that counts its lookups.
#[derive(Default)]
struct StoredOffsets {
    positions: Vec<(String, i64)>,
    lookups: AtomicUsize,
}

#[async_trait]
impl OffsetStorageReader for StoredOffsets {
    async fn offsets(&self, partitions: &[SourcePartition]) -> Result<Vec<Option<SourceOffset>>> {
        self.lookups.fetch_add(1, Ordering::Relaxed);
        let offset = |partition: &SourcePartition| {
            let name = partition.get(FILENAME)?.as_str()?;
            let (_, position) = self.positions.iter().find(|(stored, _)| stored == name)?;
            Some(Arc::new(FieldMap::new().with(POSITION, *position)))
        };
        Ok(partitions.iter().map(offset).collect())
    }
}

/// A fake connector runtime that counts reconfiguration requests.
#[derive(Default)]
struct FakeRuntime {
    requests: AtomicUsize,
    requested: tokio::sync::Notify,
}

impl ConnectorRuntime for FakeRuntime {
    fn request_task_reconfiguration(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.requested.notify_one();
    }
    fn raise_error(&self, error: ConnectError) {
        panic!("{error}");
    }
    fn offset_storage_reader(&self) -> Arc<dyn OffsetStorageReader> {
        Arc::new(StoredOffsets::default())
    }
}

fn props(directory: &Path, more: &[(&str, &str)]) -> Props {
    let common = [(DIRECTORY, directory.to_str().unwrap()), (TOPIC, "lines"), (SCAN_INTERVAL_MS, "50")];
    common.iter().chain(more).map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
}

async fn start_connector(directory: &Path, more: &[(&str, &str)]) -> (DirectorySourceConnector, Arc<FakeRuntime>) {
    let (mut connector, runtime) = (DirectorySourceConnector::default(), Arc::new(FakeRuntime::default()));
    connector.start(ConnectorContext::new(runtime.clone()), props(directory, more)).await.unwrap();
    (connector, runtime)
}

/// Returns the file names assigned to each task.
async fn assignments(connector: &mut DirectorySourceConnector, tasks_max: usize) -> Vec<Vec<String>> {
    let configs = connector.task_configs(tasks_max).await.unwrap();
    configs.iter().map(|config| serde_json::from_str(&config[TASK_FILES]).unwrap()).collect()
}

async fn task(props: Props, stored: Arc<StoredOffsets>) -> Result<DirectorySourceTask> {
    let mut task = DirectorySourceTask::default();
    task.initialize(SourceTaskContext::new(stored)).await?;
    task.start(props).await?;
    Ok(task)
}

#[tokio::test]
async fn files_are_divided_evenly() {
    let directory = tempfile::tempdir().unwrap();
    for name in ["e.log", "a.log", "c.log", "b.log", "d.log", "x.txt"] {
        fs::write(directory.path().join(name), "").unwrap();
    }
    let (mut connector, _) = start_connector(directory.path(), &[(FILE_PATTERN, "*.log")]).await;
    assert_eq!(assignments(&mut connector, 2).await, [vec!["a.log", "b.log", "c.log"], vec!["d.log", "e.log"]]);
    assert_eq!(assignments(&mut connector, 9).await.len(), 5, "every task should have a file");
    let again = connector.task_configs(2).await.unwrap();
    assert_eq!(again, connector.task_configs(2).await.unwrap(), "configs should be stable so that no task restarts");
}

#[tokio::test]
async fn tasks_are_reconfigured_only_when_files_are_added_or_removed() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let (mut connector, runtime) = start_connector(directory.path(), &[]).await;
    assert_eq!(assignments(&mut connector, 3).await, Vec::<Vec<String>>::new());
    fs::write(path("a"), "").unwrap();
    runtime.requested.notified().await;
    assert_eq!(assignments(&mut connector, 3).await, [["a"]]);
    fs::rename(path("a"), path("b")).unwrap();
    runtime.requested.notified().await;
    while assignments(&mut connector, 3).await != [["b"]] {
        // A scan that races with the rename may have found neither name.
        runtime.requested.notified().await;
    }
    let requests = runtime.requests.load(Ordering::Relaxed);
    fs::write(path("b"), "longer\n").unwrap();
    fs::create_dir(path("below")).unwrap();
    fs::write(path(".hidden"), "").unwrap();
    // These scans run after the changes above. The file created afterwards proves that the connector is still scanning.
    for _ in 0..3 {
        let names = Arc::new(Mutex::new(vec!["b".to_owned()]));
        let found = Directory { path: directory.path().into(), pattern: Glob::new("*") }
            .scan(&HealthReporter::default())
            .await
            .unwrap();
        assert!(!replace_if_changed(&names, found.names));
    }
    assert_eq!(runtime.requests.load(Ordering::Relaxed), requests);
    fs::write(path("c"), "").unwrap();
    runtime.requested.notified().await;
    assert_eq!(runtime.requests.load(Ordering::Relaxed), requests + 1);
    connector.stop().await.unwrap();
    assert!(connector.watch.is_empty());
}

#[tokio::test]
async fn files_stay_assigned_while_directory_cannot_be_listed() {
    let directory = tempfile::tempdir().unwrap();
    let inside = directory.path().join("inside");
    let moved = directory.path().join("aside");
    fs::create_dir(&inside).unwrap();
    fs::write(inside.join("a"), "").unwrap();
    let (mut connector, runtime) = start_connector(&inside, &[]).await;
    fs::rename(&inside, &moved).unwrap();
    let missing_directory = Directory { path: inside.clone(), pattern: Glob::new("*") };
    assert!(missing_directory.scan(&HealthReporter::default()).await.is_err());
    fs::write(moved.join("b"), "").unwrap();
    fs::rename(&moved, &inside).unwrap();
    runtime.requested.notified().await;
    assert_eq!(assignments(&mut connector, 1).await, [["a", "b"]]);
    assert_eq!(runtime.requests.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn invalid_config_fails_start() {
    let directory = tempfile::tempdir().unwrap();
    let missing = directory.path().join("missing");
    let context = || ConnectorContext::new(Arc::new(FakeRuntime::default()));
    let error = DirectorySourceConnector::default().start(context(), props(&missing, &[])).await.unwrap_err();
    assert!(error.message().contains(missing.to_str().unwrap()), "{error}");
    for setting in [
        (FILE_PATTERN, "a/b"),
        (FILE_PATTERN, ""),
        (BATCH_SIZE, "0"),
        (SCAN_INTERVAL_MS, "1"),
        (TOPIC, ""),
        ("file.charset", "EBCDIC"),
    ] {
        let props = props(directory.path(), &[setting]);
        assert!(DirectorySourceConnector::default().start(context(), props).await.is_err(), "{setting:?}");
    }
    let stored = Arc::new(StoredOffsets::default());
    assert!(task(props(directory.path(), &[]), stored.clone()).await.is_err(), "task.files is missing");
    assert!(task(props(directory.path(), &[(TASK_FILES, "a,b")]), stored).await.is_err());
    assert!(task(props(directory.path(), &[(TASK_FILES, r#"["/a"]"#)]), Arc::default()).await.is_err());
}

#[tokio::test]
async fn file_list_too_large_for_config_topic_is_rejected() {
    let names: Vec<String> = (0..4000).map(|number| format!("{number:0>200}")).collect();
    let error = task_config(&Props::new(), &names).unwrap_err();
    assert!(error.message().contains("4000 files") && error.message().contains("tasks.max"), "{error}");
    assert!(task_config(&Props::new(), &names[..3000]).is_ok());
}

#[tokio::test]
async fn task_resumes_at_stored_positions_in_batches() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    fs::write(path("a"), "one\ntwo\nthree\n").unwrap();
    fs::write(path("b\n"), "x\n").unwrap();
    let name_of = |name: &str| path(name).to_str().unwrap().to_owned();
    let stored = Arc::new(StoredOffsets { positions: vec![(name_of("a"), 4)], lookups: AtomicUsize::new(0) });
    let props = props(directory.path(), &[(TASK_FILES, r#"["a","b\n","gone"]"#), (BATCH_SIZE, "2")]);
    let mut task = task(props, stored.clone()).await.unwrap();
    assert_eq!(stored.lookups.load(Ordering::Relaxed), 1, "all offsets should be read in one call");
    let first = task.poll().await.unwrap();
    assert_eq!(first.len(), 2);
    assert_eq!(*first[0].source_partition, FieldMap::new().with("filename", name_of("a")));
    assert_eq!(first[0].source_offset.get("position"), Some(&Value::Int64(8)));
    assert_eq!(first[0].value, SchemaAndValue::new(schema::STRING.clone(), "two"));
    assert_eq!((&*first[0].topic, &first[0].key.value), ("lines", &Value::from(name_of("a"))));
    assert!(first[0].timestamp.is_some_and(|now| now > 1_700_000_000_000) && first[0].kafka_partition.is_none());
    assert_eq!(first[1].value.value, Value::from("three"));
    let second = task.poll().await.unwrap();
    assert_eq!(second.len(), 1);
    assert_eq!(*second[0].source_partition, FieldMap::new().with("filename", name_of("b\n")));
    assert_eq!(task.poll().await.unwrap().len(), 0);
}

#[tokio::test]
async fn invalid_stored_position_fails_task() {
    let directory = tempfile::tempdir().unwrap();
    let name = directory.path().join("a").to_str().unwrap().to_owned();
    let stored = StoredOffsets { positions: vec![(name, -1)], ..StoredOffsets::default() };
    assert!(task(props(directory.path(), &[(TASK_FILES, r#"["a"]"#)]), Arc::new(stored)).await.is_err());
}

#[tokio::test]
async fn error_after_batch_is_returned_by_next_poll() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("a"), "one\ntwo\n").unwrap();
    let props = props(directory.path(), &[(TASK_FILES, r#"["a"]"#)]);
    let mut task = task(props, Arc::new(StoredOffsets::default())).await.unwrap();
    assert_eq!(task.poll().await.unwrap().len(), 2);
    fs::remove_file(directory.path().join("a")).unwrap();
    std::os::unix::fs::symlink("a", directory.path().join("a")).unwrap();
    assert!(task.poll().await.is_err());
    assert!(task.stop().await.is_ok());
    assert!(task.poll().await.is_err());
}

#[tokio::test]
async fn altered_offsets_are_validated() {
    let mut connector = DirectorySourceConnector::default();
    let change = |offset: FieldMap| (Some(Arc::new(FieldMap::new().with(FILENAME, "/y"))), Some(Arc::new(offset)));
    assert!(connector.alter_offsets(&Props::new(), &[change(FieldMap::new().with(POSITION, 3i64))]).await.unwrap());
    assert!(connector.alter_offsets(&Props::new(), &[change(FieldMap::new())]).await.is_err());
    assert_eq!(connector.exactly_once_support(&Props::new()), ExactlyOnceSupport::Supported);
}

const COMPRESSED: &[u8] = b"\x1f\x8b\x08\0noise\n";

fn conditions(health: &HealthReporter) -> Vec<String> {
    health.report().conditions.into_iter().map(|(condition, _)| condition.message).collect()
}

fn severities(health: &HealthReporter) -> Vec<Severity> {
    health.report().conditions.into_iter().map(|(condition, _)| condition.severity).collect()
}

async fn wait_for_conditions(health: &HealthReporter, count: usize) {
    let changed = async {
        while conditions(health).len() != count {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), changed).await.unwrap();
}

#[tokio::test]
async fn connector_is_blocked_only_while_no_file_is_readable() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("a.gz"), COMPRESSED).unwrap();

    let context = ConnectorRequests::new(&MemoryOffsets::default()).context();
    let (mut connector, health) = (DirectorySourceConnector::default(), context.health());
    connector.start(context, props(directory.path(), &[])).await.unwrap();
    assert_eq!(severities(&health), [Severity::Blocked]);

    fs::write(directory.path().join("b.log"), "one\n").unwrap();
    wait_for_conditions(&health, 0).await;
}

#[tokio::test]
async fn unreadable_file_is_reported_until_it_is_readable() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let props = props(directory.path(), &[(TASK_FILES, r#"["a","b"]"#)]);
    let mut runner =
        SourceRunner::start(DirectorySourceTask::default(), props, &MemoryOffsets::default()).await.unwrap();
    let health = runner.context().health().clone();

    assert!(runner.poll().await.unwrap().is_empty());
    assert_eq!(health.report().caught_up, None, "all files are missing");

    fs::write(path("a"), COMPRESSED).unwrap();
    fs::write(path("b"), "one\n").unwrap();
    for expected in [1, 0, 0] {
        assert_eq!(runner.poll().await.unwrap().len(), expected);
        assert!(conditions(&health)[0].contains(path("a").to_str().unwrap()));
        assert_eq!(severities(&health), [Severity::Warning]);
    }

    fs::write(path("a"), "").unwrap();
    assert!(runner.poll().await.unwrap().is_empty());
    assert!(conditions(&health).is_empty());
    assert!(health.report().caught_up.is_some());
}

#[tokio::test]
async fn invalid_line_is_a_bad_record_and_keys_can_be_off_or_bytes() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a");
    fs::write(&path, b"one\ncaf\xe9\n").unwrap();
    let bytes = Value::Bytes(path.to_str().unwrap().to_owned().into());

    for (setting, key) in [((PATH_AS_KEY, "false"), Value::Null), ((TASK_KEY_AS_BYTES, "true"), bytes)] {
        let props = props(directory.path(), &[(TASK_FILES, r#"["a"]"#), setting]);
        let mut task = task(props, Arc::default()).await.unwrap();
        assert_eq!(task.poll().await.unwrap()[0].key.value, key);

        let (index, error) = task.take_bad_records().remove(0);
        assert!(index == 1 && error.message().contains(path.to_str().unwrap()), "{error}");
    }
}

#[tokio::test]
async fn directory_that_cannot_be_listed_is_reported_until_it_is_back() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("logs");
    fs::create_dir(&directory).unwrap();

    let context = ConnectorRequests::new(&MemoryOffsets::default()).context();
    let (mut connector, health) = (DirectorySourceConnector::default(), context.health());
    connector.start(context, props(&directory, &[])).await.unwrap();

    fs::remove_dir(&directory).unwrap();
    wait_for_conditions(&health, 1).await;
    assert!(conditions(&health)[0].starts_with("cannot list the directory"));

    fs::create_dir(&directory).unwrap();
    wait_for_conditions(&health, 0).await;
}

#[tokio::test]
async fn connection_test_lists_all_problems() {
    let directory = tempfile::tempdir().unwrap();
    for (name, content) in [("a.log", &b"one\n"[..]), ("a.log.1", b"zero\n"), ("b.gz", COMPRESSED)] {
        fs::write(directory.path().join(name), content).unwrap();
    }

    for (subdirectory, pattern, expected) in [
        ("", "*.log", &["Passed", "Passed : read 1 of the 1"][..]),
        ("", "*", &["Passed", "Warning file.pattern: cannot read lines"]),
        ("", "*.gz", &["Passed", "Failed file.pattern: cannot read lines"]),
        ("", "*.csv", &["Passed", "Warning file.pattern: no file in"]),
        ("missing", "*", &["Failed directory: cannot list"]),
    ] {
        let props = props(&directory.path().join(subdirectory), &[(FILE_PATTERN, pattern)]);
        let found = crate::connection_test::findings(DirectorySourceConnector::default(), &props).await;

        assert_eq!(found.len(), expected.len(), "{found:?}");
        assert!(found.iter().zip(expected).all(|(found, expected)| found.starts_with(expected)), "{found:?}");
    }
}

#[tokio::test]
async fn first_offsets_are_flushed_before_the_first_lines() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    fs::write(path("a.log"), "one\n").unwrap();
    fs::write(path("b.log"), "").unwrap();

    let props = props(directory.path(), &[(TASK_FILES, r#"["a.log","b.log"]"#), (FILE_PATTERN, "*.log")]);
    let mut crashing = task(props.clone(), Arc::default()).await.unwrap();
    let offsets = MemoryOffsets::default();
    while !crashing.take_flush_request() {
        assert!(crashing.poll().await.unwrap().is_empty());
        let (partition, offset) = crashing.reached().unwrap();
        offsets.set(partition, offset);
    }

    fs::write(path("b.log"), "two\n").unwrap();
    for name in ["a.log", "b.log"] {
        fs::rename(path(name), path(&format!("{name}.1"))).unwrap();
        fs::write(path(name), "").unwrap();
    }

    let mut runner = SourceRunner::start(DirectorySourceTask::default(), props, &offsets).await.unwrap();
    runner.poll_until(|records| records.len() == 2).await.unwrap();
}
