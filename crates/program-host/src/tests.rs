//! Runs Python programs with the embedded SDK. The integration tests run them in a worker.

#[path = "../../../sdk/rust/src/protocol/tests/samples.rs"]
mod samples;

use std::error::Error;
use std::fs;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use connect_api::testing::{MemoryOffsets, SinkRunner, SourceRunner, props, sink_records, task_configs};
use connect_api::{
    BatchTransformation, ConnectError, Connector, Props, Record, SchemaAndValue, SourceRecord, SourceTask,
    SourceTaskContext, TopicPartition, Transformation, Value,
};
use futures_util::FutureExt;
use tempfile::TempDir;

use super::scaffold::{Language, create_project, write_sdk};
use super::*;

const PYTHON: &str = r#"{"python": "fixture.py"}"#;
const OWN_SDK: &str = r#"{"python": "fixture.py", "sdk": "plugin"}"#;

fn directory(manifest: &str, code: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join(connect_process::PROGRAM_MANIFEST), manifest).unwrap();
    fs::write(directory.path().join("fixture.py"), code).unwrap();
    directory
}

pub(crate) fn fixture(name: &str) -> (TempDir, Arc<ProgramPlugin>) {
    let directory = directory(PYTHON, include_str!("tests/fixture.py"));
    let plugins = discover(directory.path()).unwrap();

    (directory, plugins.into_iter().find(|plugin| plugin.class == format!("fixture.{name}")).unwrap())
}

fn trace(error: &ConnectError) -> String {
    format!("{error}\n{}", error.source().map(ToString::to_string).unwrap_or_default())
}

fn texts(records: &[SourceRecord]) -> Vec<String> {
    records.iter().map(|record| record.value.value.to_string()).collect()
}

pub(crate) fn counter(fault: &str) -> Props {
    props([("topic", "t"), ("fault", fault), ("task.partitions", "[{}]")])
}

#[tokio::test]
async fn partitions_are_divided_and_resume_from_their_offsets() {
    let (directory, plugin) = fixture("Counter");
    fs::write(directory.path().join("shards"), "c a b").unwrap();
    let settings = props([("topic", "t"), ("shards", "shards"), ("limit", "2")]);
    let mut configs = task_configs(ProgramConnector::new(plugin.clone()), settings, 2).await.unwrap();
    assert_eq!(configs.len(), 2);

    let offsets = MemoryOffsets::default();
    let map = |name: &'static str, value: Value| Arc::new(connect_api::FieldMap::new().with(name, value));
    offsets.set(map("shard", "c".into()), map("next", 1i64.into()));

    let mut runner = SourceRunner::start(ProgramSourceTask::new(plugin), configs.remove(0), &offsets).await.unwrap();
    let mut values = texts(&runner.poll_until(|records| records.len() >= 3).await.unwrap());
    runner.commit().await.unwrap();

    values.sort();
    assert_eq!(values, ["a0", "a1", "c1"]);
    assert_eq!(offsets.get(&map("shard", "a".into())), Some(map("next", 2i64.into())));
    runner.stop().await.unwrap();
}

#[tokio::test]
async fn checkpoint_follows_its_records_and_is_reported_when_durable() {
    let (_directory, plugin) = fixture("Queue");
    let offsets = MemoryOffsets::default();
    let mut runner = SourceRunner::start(ProgramSourceTask::new(plugin), counter("none"), &offsets).await.unwrap();

    let mut records = Vec::new();
    while offsets.get(&Arc::default()).is_none_or(|offset| offset.is_empty()) {
        records.extend(runner.poll().await.unwrap());
        runner.commit().await.unwrap();
    }

    assert_eq!(texts(&records), ["a"]);
    assert_eq!(runner.context().health().report().conditions[0].0.message, "released up to b");
}

#[tokio::test]
async fn records_of_a_cancelled_poll_are_kept_and_not_released() {
    let (_directory, plugin) = fixture("Queue");
    let offsets = MemoryOffsets::default();
    let context = SourceTaskContext::new(Arc::new(offsets.clone()));
    let mut task = ProgramSourceTask::new(plugin);
    task.initialize(context.clone()).await.unwrap();
    task.start(counter("none")).await.unwrap();

    // Only a poll that finds the records of the previous one returns at once.
    let mut commits = 0i64;
    let records = loop {
        if let Some(records) = task.poll().now_or_never() {
            break records.unwrap();
        }

        commits += 1;
        offsets.set(Arc::default(), Arc::new(connect_api::FieldMap::new().with("cursor", commits)));
        task.commit().await.unwrap();
    };

    assert_eq!(texts(&records), ["a"]);
    let released = format!("released up to {commits}");
    assert!(context.health().report().conditions.iter().all(|(condition, _)| condition.message != released));
}

#[tokio::test]
async fn blocked_generator_delivers_what_it_has_yielded_and_then_fails_with_its_stack() {
    let (_directory, plugin) = fixture("Counter");
    let offsets = MemoryOffsets::default();
    let start = SourceRunner::start(ProgramSourceTask::new(plugin), counter("sleep"), &offsets);
    let mut runner = UnitPrograms::new(Duration::from_secs(1)).scope(start).await.unwrap();

    let mut records = Vec::new();
    let error = loop {
        match runner.poll().await {
            Ok(batch) => records.extend(batch),
            Err(error) => break trace(&error),
        }
    };

    assert_eq!(texts(&records), ["0", "1", "2"]);
    assert!(error.contains("task.callback.timeout.ms") && error.contains("time.sleep(10_000)"), "{error}");
}

#[tokio::test]
async fn failures_of_a_sink_are_explained() {
    let (_directory, plugin) = fixture("Lines");
    let partitions = [TopicPartition::new("t", 0)];

    for (fault, expected) in [
        ("raise", ["KeyError: 'no such order'", "in misbehave"]),
        ("exit", ["exited with code 3", "last words"]),
        ("garbage", ["magic bytes", "in misbehave"]),
    ] {
        let settings = props([("file", "out"), ("fault", fault)]);
        let mut runner = SinkRunner::start(ProgramSinkTask::new(plugin.clone()), settings, &partitions).await.unwrap();
        let error = trace(&runner.put(&sink_records(&partitions[0], 0, ["a"])).await.unwrap_err());

        assert!(expected.iter().all(|part| error.contains(part)), "{fault}: {error}");
    }
}

#[tokio::test]
async fn killed_unit_can_start_no_program() {
    let (_directory, plugin) = fixture("Lines");
    let programs = UnitPrograms::new(Duration::MAX);
    let start = || {
        let task = ProgramSinkTask::new(plugin.clone());
        programs.clone().scope(SinkRunner::start(task, props([("file", "out")]), &[]))
    };

    let _runner = start().await.unwrap();
    assert_eq!(programs.process_ids().len(), 1);

    programs.kill("its lease has ended");
    assert!(programs.process_ids().is_empty());
    assert!(start().await.err().unwrap().message().contains("abandoned"));
}

#[tokio::test]
async fn every_kind_of_record_survives_python() {
    let (_directory, plugin) = fixture("identity");
    let mut transformation = ProgramTransformation::new(plugin);
    let records: Vec<Record> = samples::source_records().into_iter().map(|it| it.record).collect();

    for mut batch in [records.clone(), vec![records[0].clone(); 2], vec![records[2].clone(); 2], Vec::new()] {
        let results = transformation.apply_batch(batch.clone()).await.unwrap();

        for tombstone in batch.iter_mut().filter(|record| record.value.value.is_null()) {
            tombstone.value.schema = None;
        }
        assert_eq!(results.into_iter().map(|result| result.unwrap().unwrap()).collect::<Vec<_>>(), batch);
    }
}

#[tokio::test]
async fn each_record_has_its_own_outcome_even_after_a_cancelled_batch() {
    let (_directory, plugin) = fixture("tag_even");
    let mut transformation = ProgramTransformation::new(plugin);
    assert!(transformation.configure(&Props::new()).unwrap_err().message().contains("tag"));
    transformation.configure(&props([("tag", "x")])).unwrap();

    let batch = |values: &[&str]| values.iter().map(|it| Record::new("t", SchemaAndValue::new(None, *it))).collect();
    transformation.apply_batch(Vec::new()).await.unwrap();
    assert!(transformation.apply_batch(batch(&["4"])).now_or_never().is_none());
    let results = transformation.apply_batch(batch(&["1", "two", "2", "300"])).await.unwrap();

    let [Ok(None), Err(raised), Ok(Some(kept)), Err(mismatch)] = &results[..] else { panic!("{results:?}") };
    assert!(trace(raised).contains("in tag_even"), "{}", trace(raised));
    assert_eq!(kept.value.value.to_string(), "Struct{number=2,tag=x}");
    assert!(mismatch.message().ends_with("the value: number: the number does not fit into INT8"), "{mismatch}");
}

#[test]
fn validation_combines_both_sides_and_masks_secrets() {
    let (_directory, plugin) = fixture("Counter");
    let values = ProgramConnector::new(plugin).validate(&props([("topic", "t"), ("limit", "-1"), ("pin", "4711")]));
    let value = |name: &str| values.iter().find(|value| value.name == name).unwrap();

    assert_eq!(value("limit").errors, ["limit: must not be negative"]);
    assert_eq!(value("pin").value.as_deref(), Some("[hidden]"));
}

#[test]
fn broken_program_is_explained() {
    for (manifest, code, expected) in [
        (PYTHON, "import missing_package", "No module named 'missing_package'"),
        (PYTHON, "def broken(:", "fixture.py\", line 1"),
        (PYTHON, "", "defines no source"),
        (OWN_SDK, "", "has no copy of connect_node"),
        (r#"{"command": ["./missing"]}"#, "", "missing: No such file"),
        (r#"{"command": ["sh", "-c", "echo $A; exit 2"], "environment": {"A": "b"}}"#, "", "code 2; last output:\nb"),
    ] {
        let error = trace(&discover(directory(manifest, code).path()).err().unwrap());
        assert!(error.contains(expected), "{code}: {error}");
    }
}

#[test]
fn manifest_selects_the_sdk() {
    let code = format!("{}\nimport connect_node.only_in_copy", include_str!("tests/fixture.py"));

    for (manifest, uses_copy) in [(PYTHON, false), (OWN_SDK, true)] {
        let directory = directory(manifest, &code);
        write_sdk(directory.path(), Language::Python).unwrap();
        fs::write(directory.path().join("connect_node/only_in_copy.py"), "").unwrap();

        assert_eq!(discover(directory.path()).is_ok(), uses_copy, "{manifest}");
    }
}

#[test]
fn fingerprint_follows_the_code_but_not_other_files() {
    let directory = directory(PYTHON, "");
    let changes = |file: &str| {
        let before = fingerprint(directory.path());
        let path = directory.path().join(file);

        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "changed").unwrap();
        fingerprint(directory.path()) != before
    };

    assert!(["fixture.py", "package/__init__.py", ".venv/lib/python3/site-packages/a"].into_iter().all(changes));
    assert!(!["state.json", "__pycache__/fixture.pyc"].into_iter().any(changes));
}

#[test]
fn new_python_project_passes_its_tests_and_is_found() {
    let parent = tempfile::tempdir().unwrap();
    let project = parent.path().join("my-orders");
    create_project(&project, Language::Python).unwrap();

    let tests = Command::new("python3").args(["-m", "unittest"]).current_dir(&project).output().unwrap();
    let output = String::from_utf8_lossy(&tests.stderr);
    assert!(tests.status.success() && output.contains("Ran 3 tests"), "{output}");

    fs::write(project.join("connect_node/__init__.py"), "raise ImportError('the worker runs its own SDK')").unwrap();

    assert_eq!(find_directories(&[parent.path().to_owned(), project.clone()]), [&*project]);
    assert_eq!(discover(&project).unwrap()[0].class, "my_orders_plugin.MyOrdersSource");

    for (name, expected) in [("my-orders", "not empty"), ("1st", "not a valid name"), ("a\"b", "not a valid name")] {
        let error = create_project(&parent.path().join(name), Language::Rust).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}
