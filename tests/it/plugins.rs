//! Tests for the directory, datagen and verifiable connectors in running workers.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use serde_json::Value;

use crate::kills::oracle::{TopicTail, backend};
use crate::support::node::{Setup, TestNode, test_on_all_backends};
use crate::support::process::{Worker, sleep_for};
use crate::support::{broker, unique};

const DIRECTORY_SOURCE: &str = "DirectorySource";

/// The raw key and value of a record.
type KeyAndValue = (Option<Bytes>, Option<Bytes>);

/// The input files, and the lines that the topic must contain for them.
struct InputFiles {
    directory: PathBuf,
    /// The number of lines written to each file so far.
    lines: BTreeMap<String, usize>,
}

impl InputFiles {
    fn new(directory: &Path) -> InputFiles {
        fs::create_dir_all(directory).unwrap();
        InputFiles { directory: directory.into(), lines: BTreeMap::new() }
    }

    /// Appends `count` lines to a file.
    fn append(&mut self, name: &str, count: usize) {
        let written = self.lines.entry(name.to_owned()).or_default();
        let text: String = (*written..*written + count).map(|number| format!("{name} {number}\n")).collect();
        *written += count;
        let file = File::options().append(true).create(true).open(self.directory.join(name));
        file.unwrap().write_all(text.as_bytes()).unwrap();
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.directory.join(name)).unwrap();
    }

    /// Returns all lines of all files, including removed files.
    fn expected(&self) -> BTreeSet<String> {
        let lines =
            |(name, count): (&String, &usize)| (0..*count).map(|index| format!("{name} {index}")).collect::<Vec<_>>();
        self.lines.iter().flat_map(lines).collect()
    }
}

/// A fixture for the directory source on an in-process worker.
struct DirectoryFixture {
    setup: Setup,
    files: InputFiles,
    name: String,
    topic: String,
    _directory: tempfile::TempDir,
}

impl DirectoryFixture {
    fn new(setup: Setup) -> DirectoryFixture {
        let directory = tempfile::tempdir().unwrap();
        let files = InputFiles::new(directory.path());
        let setup = setup.with("value.converter", "org.apache.kafka.connect.storage.StringConverter");
        let setup = setup.with_long_shutdown_timeouts();
        DirectoryFixture {
            setup,
            files,
            name: unique("directory"),
            topic: unique("directory-lines"),
            _directory: directory,
        }
    }

    async fn create(&self, node: &TestNode) {
        let path = self.files.directory.display().to_string();
        let config = [
            ("connector.class", DIRECTORY_SOURCE),
            ("tasks.max", "3"),
            ("directory", &path),
            ("file.pattern", "*.log"),
            ("topic", &self.topic),
            ("scan.interval.ms", "50"),
        ];
        node.create(&self.name, &config).await;
    }

    async fn lines(&self) -> Vec<String> {
        let values = self.setup.values(&self.topic).await;
        values.into_iter().map(|value| String::from_utf8(value.unwrap().to_vec()).unwrap()).collect()
    }

    /// Waits until every line is in the topic, and checks that each appears once and in file order.
    async fn assert_delivered_once(&self, node: &TestNode, description: &str) {
        let expected = self.files.expected();
        node.until(description, async || self.lines().await.len() >= expected.len()).await;
        let lines = self.lines().await;
        assert_eq!(lines.len(), expected.len(), "{description}: some lines were duplicated");
        assert_eq!(lines.iter().cloned().collect::<BTreeSet<_>>(), expected, "{description}");
        let mut next_by_file: BTreeMap<&str, usize> = BTreeMap::new();
        for line in &lines {
            let (file, number) = line.split_once(' ').unwrap();
            let next = next_by_file.entry(file).or_default();
            assert_eq!(number.parse(), Ok(*next), "{description}: lines of {file} are out of order");
            *next += 1;
        }
    }

    async fn task_count(&self, node: &TestNode) -> usize {
        let reply = node.get(&format!("/connectors/{}/status", self.name)).await;
        reply.body.json()["tasks"].as_array().map_or(0, Vec::len)
    }
}

test_on_all_backends!(directory_source_follows_added_and_removed_files, datagen_is_deterministic_across_restarts);

async fn directory_source_follows_added_and_removed_files(setup: Setup) {
    let mut fixture = DirectoryFixture::new(setup);
    fixture.setup.create_topic(&fixture.topic, 1).await;
    let node = fixture.setup.start().await;
    fixture.create(&node).await;
    node.wait_for_state(&fixture.name, None, "RUNNING").await;
    assert_eq!(fixture.task_count(&node).await, 0, "an empty directory must have no tasks");

    for name in ["a.log", "b.log", "ignored.txt"] {
        fixture.files.append(name, 10);
    }
    fixture.files.lines.remove("ignored.txt");
    fixture.assert_delivered_once(&node, "the first files").await;
    for number in 0..20 {
        fixture.files.append(&format!("more-{number:02}.log"), 50);
        fixture.files.append("a.log", 5);
    }
    fixture.assert_delivered_once(&node, "files added while running").await;
    node.until("the files are distributed over three tasks", async || fixture.task_count(&node).await == 3).await;
    node.wait_until_running(&fixture.name, 3).await;

    for name in ["a.log", "more-07.log"] {
        fixture.files.remove(name);
    }
    for name in ["b.log", "more-08.log", "late.log"] {
        fixture.files.append(name, 30);
    }
    fixture.assert_delivered_once(&node, "the remaining files after two were removed").await;
    node.wait_until_running(&fixture.name, 3).await;

    node.stop().await;
    for name in ["b.log", "more-08.log", "while-away.log"] {
        fixture.files.append(name, 7);
    }
    let node = fixture.setup.start().await;
    fixture.assert_delivered_once(&node, "lines written while no worker was running").await;
    node.stop().await;
    assert_eq!(fixture.lines().await.len(), fixture.files.expected().len(), "shutdown must not duplicate lines");
}

/// Returns the values of a topic, parsed as JSON.
async fn json_values(setup: &Setup, topic: &str) -> Vec<Value> {
    let parse = |value: Option<Bytes>| serde_json::from_slice(&value.unwrap()).unwrap();
    setup.values(topic).await.into_iter().map(parse).collect()
}

/// Returns the records whose `by` field equals `task`.
fn records_of_task(records: &[KeyAndValue], task: i64) -> Vec<KeyAndValue> {
    let task_of =
        |value: &Option<Bytes>| serde_json::from_slice::<Value>(value.as_ref().unwrap()).unwrap()["by"].clone();
    records.iter().filter(|(_, value)| task_of(value) == task).cloned().collect()
}

async fn datagen_is_deterministic_across_restarts(setup: Setup) {
    const COUNT: i64 = 200;
    let setup = setup.with_long_shutdown_timeouts();
    let (name, topic) = (unique("datagen"), unique("made-up"));
    setup.create_topic(&topic, 1).await;
    let node = setup.start().await;
    let config = [
        ("connector.class", "DatagenSource"),
        ("tasks.max", "2"),
        ("topic", &*topic),
        ("template", "orders"),
        ("fields", "order_id,user_id,item,quantity,price,express,ordered_at,by"),
        ("field.by.type", "task"),
        ("rate", "100"),
        ("count", "200"),
    ];
    let reply = node.put_config(&name, &[&config[..], &[("field.price.max", "0")]].concat()).await;
    assert!(reply.status == 400 && reply.body.json().to_string().contains("field.price.min: "), "{reply:?}");
    node.create(&name, &config).await;
    node.until("some records", async || setup.values(&topic).await.len() > 20).await;
    node.stop().await;

    let node = setup.start().await;
    node.until("all records", async || setup.values(&topic).await.len() >= 2 * COUNT as usize).await;
    node.change_state(&name, "stop").await;
    node.wait_for_state(&name, None, "STOPPED").await;
    let records = setup.records(&topic).await;
    for task in 0..2 {
        let keys: Vec<Value> = records_of_task(&records, task)
            .iter()
            .map(|(key, _)| serde_json::from_slice(key.as_ref().unwrap()).unwrap())
            .collect();
        assert_eq!(keys, (1..=COUNT).map(Value::from).collect::<Vec<_>>(), "task {task}: gap or duplicate");
    }
    let first = String::from_utf8(records_of_task(&records, 0)[0].1.as_ref().unwrap().to_vec()).unwrap();
    assert_eq!(
        first,
        concat!(
            r#"{"order_id":1,"user_id":"user-53","item":"pen","quantity":2,"price":44.6,"express":true,"#,
            r#""ordered_at":1767225600000,"by":0}"#
        )
    );

    // A second connector with the same seed must generate the same first records.
    let (other, topic) = (unique("datagen"), unique("made-up-again"));
    setup.create_topic(&topic, 1).await;
    let base_config: Vec<_> = config.iter().filter(|(name, _)| !["topic", "count"].contains(name)).copied().collect();
    node.create(&other, &[&base_config[..], &[("topic", &*topic), ("count", "5")]].concat()).await;
    node.until("the second connector has written its records", async || setup.values(&topic).await.len() >= 10).await;
    node.stop().await;
    let second_records = setup.records(&topic).await;
    assert_eq!(second_records.len(), 10, "more records than `count` allows");
    for task in 0..2 {
        assert_eq!(
            records_of_task(&second_records, task),
            records_of_task(&records, task)[..5],
            "the same seed produced different records"
        );
    }
}

#[tokio::test]
async fn datagen_records_carry_json_schemas() {
    let setup = Setup::memory();
    let node = setup.start().await;
    setup.create_topic("typed", 1).await;
    let config = [
        ("connector.class", "DatagenSource"),
        ("topic", "typed"),
        ("fields", "number,day,time,note"),
        ("field.number.type", "counter"),
        ("field.day.type", "date"),
        ("field.time.type", "timestamp"),
        ("field.note.type", "word"),
        ("field.note.null.percent", "100"),
        ("count", "1"),
        ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
        ("value.converter.schemas.enable", "true"),
    ];
    node.create("typed", &config).await;
    node.until("a record", async || !setup.values("typed").await.is_empty()).await;
    let expected = serde_json::json!({
        "schema": {"type": "struct", "optional": false, "fields": [
            {"type": "int64", "optional": false, "field": "number"},
            {"type": "int32", "optional": false, "name": "org.apache.kafka.connect.data.Date", "version": 1,
                "field": "day"},
            {"type": "int64", "optional": false, "name": "org.apache.kafka.connect.data.Timestamp", "version": 1,
                "field": "time"},
            {"type": "string", "optional": true, "field": "note"},
        ]},
        "payload": {"number": 0, "day": 20454, "time": 1_767_225_600_000_i64, "note": null},
    });
    assert_eq!(json_values(&setup, "typed").await, [expected]);
    node.stop().await;
}

/// Reads lines from a topic into `found` until it contains every line of `wanted`.
async fn read_until(worker: &Worker, tail: &mut TopicTail, found: &mut Vec<String>, wanted: &BTreeSet<String>) {
    let deadline = std::time::Instant::now() + crate::support::process::WAIT_TIMEOUT;
    loop {
        tail.read(|record| found.push(String::from_utf8_lossy(record.value.as_deref().unwrap()).into_owned())).await;
        let seen: BTreeSet<&str> = found.iter().map(String::as_str).collect();
        if wanted.iter().all(|line| seen.contains(line.as_str())) {
            return;
        }
        assert!(std::time::Instant::now() < deadline, "lines are missing\n{}", worker.log_tail());
        sleep_for(std::time::Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn directory_source_loses_no_lines_when_worker_is_killed() {
    const KILLS: usize = 4;
    let bootstrap = broker().await.bootstrap().to_owned();
    let (backend, topic) = (backend(&bootstrap), unique("killed-directory"));
    Setup::on(&bootstrap).create_topic(&topic, 1).await;
    let mut worker = Worker::new(&bootstrap, &[("offset.flush.interval.ms", "50")]);
    let mut files = InputFiles::new(&worker.directory().join("in"));
    files.append("first.log", 100);
    worker.start();
    worker.ready().await;
    let path = files.directory.display().to_string();
    let config = [
        ("connector.class", DIRECTORY_SOURCE),
        ("tasks.max", "3"),
        ("directory", &*path),
        ("topic", &*topic),
        ("batch.size", "100"),
        ("scan.interval.ms", "50"),
    ];
    worker.put_config("killed", &config).await;
    let (mut tail, mut found) = (TopicTail::new(&backend, &topic, 1), Vec::new());
    for run in 0..KILLS {
        if run > 0 {
            worker.start();
            worker.ready().await;
        }
        let before = files.expected();
        for number in 0..5 {
            files.append(&format!("life-{run}-{number}.log"), 2000);
            files.append("first.log", 500);
        }
        // Kill the worker when all earlier lines have arrived, but only some of the new ones.
        read_until(&worker, &mut tail, &mut found, &before).await;
        sleep_for(std::time::Duration::from_millis(fastrand::u64(..400))).await;
        worker.kill().await;
    }
    worker.start();
    read_until(&worker, &mut tail, &mut found, &files.expected()).await;
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
    let mut last_by_file: BTreeMap<&str, usize> = BTreeMap::new();
    for line in &found {
        let (file, number) = line.split_once(' ').unwrap();
        let (number, next) = (number.parse::<usize>().unwrap(), last_by_file.get(file).map_or(0, |last| last + 1));
        assert!(number <= next, "{file}: {number} arrived before {next}");
        last_by_file.insert(file, number);
    }
    let expected = files.expected().len();
    println!("directory: {expected} lines, {KILLS} kills; none lost, {} duplicated", found.len() - expected);
}

/// Returns the JSON lines that a connector printed to the worker's standard output, as Kafka's system tests parse them.
fn printed_lines(worker: &Worker, name: &str) -> Vec<Value> {
    let log = worker.log();
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.filter(|line| line["name"] == name).collect()
}

/// Groups the sequence numbers by task.
fn seqnos<'a>(lines: impl Iterator<Item = &'a Value>) -> BTreeMap<i64, Vec<i64>> {
    let mut found: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
    for line in lines {
        found.entry(line["task"].as_i64().unwrap()).or_default().push(line["seqno"].as_i64().unwrap());
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn verifiable_connectors_agree_through_clean_restarts() {
    let bootstrap = broker().await.bootstrap().to_owned();
    let topic = unique("verifiable");
    Setup::on(&bootstrap).create_topic(&topic, 3).await;
    let json = "org.apache.kafka.connect.json.JsonConverter";
    let worker_settings = [("offset.flush.interval.ms", "100"), ("key.converter", json), ("value.converter", json)];
    let mut worker = Worker::new(&bootstrap, &worker_settings);
    worker.start();
    worker.ready().await;
    let package = "org.apache.kafka.connect.tools";
    let (source, sink) = (format!("{package}.VerifiableSourceConnector"), format!("{package}.VerifiableSinkConnector"));
    let settings = [("tasks.max", "2"), ("topic", &*topic), ("throughput", "200"), ("complete.record.data", "false")];
    worker.put_config("numbers", &[&[("connector.class", &*source)], &settings[..]].concat()).await;
    worker.put_config("printer", &[("connector.class", &*sink), ("tasks.max", "2"), ("topics", &*topic)]).await;
    for _ in 0..2 {
        let before = printed_lines(&worker, "printer").len();
        worker.eventually("numbers arrive", async || printed_lines(&worker, "printer").len() > before + 400).await;
        assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
        worker.start();
        worker.ready().await;
    }
    // Stop the source so that the sink can catch up.
    worker.call_ok("PUT", "/connectors/numbers/stop").await;
    let has_flag = |line: &Value, flag: &str| line[flag] == true;
    // Records that `poll` was about to return at a stop are generated again by the next task. Therefore count each
    // number once, and allow the last generated numbers to be unsent.
    let deduplicate = |mut found: BTreeMap<i64, Vec<i64>>| {
        found.values_mut().for_each(|seqnos| seqnos.sort_unstable());
        found.values_mut().for_each(Vec::dedup);
        found
    };
    let matching_seqnos = |worker: &Worker, name: &str, wanted: &dyn Fn(&Value) -> bool| {
        deduplicate(seqnos(printed_lines(worker, name).iter().filter(|line| wanted(line))))
    };
    let committed = |worker: &Worker| matching_seqnos(worker, "numbers", &|line| has_flag(line, "committed"));
    let flushed = |worker: &Worker| matching_seqnos(worker, "printer", &|line| has_flag(line, "flushed"));
    let generated = |worker: &Worker| matching_seqnos(worker, "numbers", &|line| !has_flag(line, "committed"));
    worker
        .eventually("all records are committed and flushed", async || {
            let (generated, committed) = (generated(&worker), committed(&worker));
            let is_prefix = |task: &i64| generated[task].starts_with(&committed[task]);
            committed.keys().all(is_prefix) && committed == flushed(&worker)
        })
        .await;
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
    let flushed = flushed(&worker);
    assert_eq!(flushed.keys().copied().collect::<Vec<_>>(), [0, 1]);
    for seqnos in flushed.values() {
        assert_eq!(*seqnos, (0..seqnos.len() as i64).collect::<Vec<_>>(), "no number may be missing");
    }
}
