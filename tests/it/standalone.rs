//! Tests for standalone mode: connector files, the offset file, and sharing that file with a Java worker.

mod kills;
mod scripts;
mod startup;

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{FieldMap, SourceOffset, SourcePartition};
use connect_storage::offset_file::FileOffsetStore;
use connect_storage::offset_store::OffsetStore;
use serde_json::json;

use crate::support::broker::Broker;
use crate::support::java_worker::START_TIMEOUT;
use crate::support::process::{LONG_SHUTDOWN_TIMEOUTS, WAIT_TIMEOUT, Worker, holds_within};
use crate::support::{broker, kafka_lib, unique};

pub const SOURCE: &str = "lines-source";
pub const SINK: &str = "lines-sink";

/// Creates an unstarted standalone worker that copies the lines of the empty file `input` through `topic` to `output`.
pub fn file_copy_worker(bootstrap: &str, topic: &str, settings: &[(&str, &str)]) -> Worker {
    let mut worker = Worker::standalone(bootstrap, &[&LONG_SHUTDOWN_TIMEOUTS[..], settings].concat());
    let input = worker.directory().join("input").display().to_string();
    let output = worker.directory().join("output").display().to_string();
    fs::write(&input, "").unwrap();
    fs::write(&output, "").unwrap();
    let source = format!("name={SOURCE}\nconnector.class=FileStreamSource\nfile={input}\ntopic={topic}\n");
    worker.add_connector_file("source.properties", &source);
    let sink = json!({"name": SINK, "config": {"connector.class": "FileStreamSink", "file": output, "topics": topic}});
    worker.add_connector_file("sink.json", &sink.to_string());
    worker
}

/// Appends to the input file of a `file_copy_worker`.
pub fn append(worker: &Worker, text: &str) {
    let input = worker.directory().join("input");
    File::options().append(true).open(input).unwrap().write_all(text.as_bytes()).unwrap();
}

pub fn output(worker: &Worker) -> String {
    fs::read_to_string(worker.directory().join("output")).unwrap()
}

/// Reads a connector's offsets from a copy of the offset file, because the worker locks the original.
async fn stored_offsets(file: &Path, connector: &str) -> Vec<(SourcePartition, SourceOffset)> {
    let directory = tempfile::tempdir().unwrap();
    let copy = directory.path().join("copy");
    if file.exists() {
        fs::copy(file, &copy).unwrap();
    }
    FileOffsetStore::open(&copy).unwrap().all(connector).await.unwrap()
}

/// Returns the stored position of the file source.
pub async fn stored_position(file: &Path) -> Option<i64> {
    let offsets = stored_offsets(file, SOURCE).await;
    assert!(offsets.len() <= 1, "{offsets:?}");
    offsets.first().and_then(|(_, offset)| offset.get("position")?.as_i64())
}

/// Number of offsets that another connector has in the file. It exceeds the initial capacity of a Java `HashMap`.
const OTHER_OFFSETS: i64 = 3000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn offset_file_round_trips_through_java_worker() {
    let topic = unique("java-and-back");
    let mut worker = file_copy_worker(broker().await.bootstrap(), &topic, &[("offset.flush.interval.ms", "200")]);
    let others: Vec<(SourcePartition, Option<SourceOffset>)> = (0..OTHER_OFFSETS)
        .map(|shard| {
            (Arc::new(FieldMap::new().with("shard", shard)), Some(Arc::new(FieldMap::new().with("n", -shard))))
        })
        .collect();
    let seed_file = worker.directory().join("seed");
    FileOffsetStore::open(&seed_file).unwrap().write("others", &others, WAIT_TIMEOUT).await.unwrap();
    fs::copy(seed_file, worker.offset_file()).unwrap();
    let binary = env!("CARGO_BIN_EXE_connect-node");
    let jars = tokio::task::spawn_blocking(kafka_lib::jars).await.unwrap().unwrap();
    let class_path = format!("{}/*", jars.display());
    let java = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-cp", &class_path];
    let java = [&java[..], &["org.apache.kafka.connect.cli.ConnectStandalone"]].concat();
    let mut expected = String::new();
    for (round, program) in [&[binary, "standalone"][..], &java, &[binary, "standalone"], &java].into_iter().enumerate()
    {
        worker.set_program(program);
        worker.start();
        let lines = format!("line {round} a\nline {round} b\n");
        append(&worker, &lines);
        expected.push_str(&lines);
        // The timeout allows for JVM startup.
        holds_within(START_TIMEOUT, async || output(&worker).len() >= expected.len()).await;
        assert_eq!(output(&worker), expected, "round {round}: lines were lost or duplicated\n{}", worker.log_tail());
        let status = worker.terminate().await;
        // The JVM exits with 128 + SIGTERM.
        assert!(matches!(status.code(), Some(0 | 143)), "{status}\n{}", worker.log_tail());
        let position = stored_position(&worker.offset_file()).await;
        assert_eq!(position, Some(expected.len() as i64), "round {round}\n{}", worker.log_tail());
        assert_eq!(stored_offsets(&worker.offset_file(), "others").await.len() as i64, OTHER_OFFSETS, "round {round}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn restart_discards_rest_changes_and_reloads_connector_files() {
    let topic = unique("rest");
    let mut worker = file_copy_worker("memory:standalone", &topic, &[("offset.flush.interval.ms", "100")]);
    let third_config = json!({"name": "third", "initial_state": "paused", "config": {
        "connector.class": "FileStreamSink", "file": worker.directory().join("third"), "topics": topic}});
    worker.add_connector_file("third.json", &third_config.to_string());
    worker.start();
    worker.ready().await;
    worker.eventually("third is paused", async || worker.states("third").await == ["PAUSED"]).await;
    append(&worker, "one\n");
    worker.eventually("a line has arrived", async || output(&worker) == "one\n").await;
    let root = worker.get("/").await;
    assert!(root.body.json()["kafka_cluster_id"].is_string(), "{root:?}");

    // This sink's consumer group has the same name as the worker's clients. That is allowed, because a standalone
    // worker has no group of its own.
    let fourth = "standalone";
    let file = worker.directory().join("fourth").display().to_string();
    for is_first_round in [true, false] {
        worker.put_config(fourth, &[("connector.class", "FileStreamSink"), ("file", &file), ("topics", &topic)]).await;
        // As in Java, the response waits until the new connector has a status. The status of a deleted connector with
        // the same name does not count.
        assert_eq!(worker.states(fourth).await.first().map(String::as_str), Some("RUNNING"));
        if is_first_round {
            let deleted = worker.call("DELETE", &format!("/connectors/{fourth}"), None).await.unwrap();
            assert_eq!(deleted.status, 204, "{deleted:?}");
        }
    }
    worker.eventually("fourth is running", async || worker.states(fourth).await == ["RUNNING", "RUNNING"]).await;
    let deleted = worker.call("DELETE", "/connectors/third", None).await.unwrap();
    assert_eq!(deleted.status, 204, "{deleted:?}");
    let restarted =
        worker.call("POST", &format!("/connectors/{SOURCE}/restart?includeTasks=true"), None).await.unwrap();
    assert_eq!(restarted.status, 202, "{restarted:?}");
    append(&worker, "two\n");
    worker.eventually("the next line has arrived", async || output(&worker) == "one\ntwo\n").await;
    let names = |reply: crate::scenarios::client::Reply| {
        let mut names: Vec<String> = serde_json::from_value(reply.body.json().clone()).unwrap();
        names.sort();
        names
    };
    assert_eq!(names(worker.get("/connectors").await), [SINK, SOURCE, fourth]);
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());

    worker.start();
    worker.eventually("third is recreated", async || worker.states("third").await == ["PAUSED"]).await;
    assert_eq!(names(worker.get("/connectors").await), [SINK, SOURCE, "third"]);
    // The in-memory topic is empty after the restart, and the source resumes from its stored offset.
    append(&worker, "three\n");
    worker.eventually("the third line has arrived", async || output(&worker) == "one\ntwo\nthree\n").await;
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offset_changes_and_savepoints_update_offset_file() {
    let topic = unique("moved");
    let mut worker = file_copy_worker("memory:standalone", &topic, &[]);
    worker.start();
    append(&worker, "one\ntwo\n");
    worker.eventually("the lines have arrived", async || output(&worker) == "one\ntwo\n").await;
    let path = |rest: &str| format!("/connectors/{SOURCE}{rest}");
    worker.call_ok("PUT", &path("/stop")).await;
    let input = worker.directory().join("input").display().to_string();
    let offsets = json!([{"partition": {"filename": input}, "offset": {"position": 4}}]);
    let changed = worker.call("PATCH", &path("/offsets"), Some(&json!({"offsets": offsets}))).await.unwrap();
    assert_eq!(changed.status, 200, "{changed:?}");
    assert_eq!(stored_position(&worker.offset_file()).await, Some(4));
    let saved = worker.call("POST", &path("/savepoints"), Some(&json!({"name": "after one"}))).await.unwrap();
    assert_eq!((saved.status, &saved.body.json()["offsets"]), (201, &offsets));
    worker.call_ok("DELETE", &path("/offsets")).await;
    assert_eq!(stored_position(&worker.offset_file()).await, None);
    worker.call_ok("POST", &path("/savepoints/after%20one/restore")).await;
    worker.call_ok("PUT", &path("/resume")).await;
    worker.eventually("the second line is redelivered", async || output(&worker) == "one\ntwo\ntwo\n").await;
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn environment_variables_override_properties_file() {
    let mut worker = Worker::standalone("memory:standalone", &[]);
    let (text, url) = (fs::read_to_string(worker.properties()).unwrap(), worker.url().to_owned());
    fs::write(worker.properties(), text.replace(&url, "http://127.0.0.1:0")).unwrap();
    let servers = format!("memory:{}", unique("override"));
    worker.environment.extend([("CONNECT_LISTENERS", url), ("CONNECT_BOOTSTRAP_SERVERS", servers.clone())]);
    worker.start();
    worker.ready().await;
    assert!(worker.log().contains(&servers), "the log should name the brokers\n{}", worker.log_tail());
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn properties_files_accept_bom_crlf_and_utf8() {
    let topic = unique("saved");
    let mut worker = file_copy_worker("memory:standalone", &topic, &[]);
    let text = fs::read_to_string(worker.properties()).unwrap();
    fs::write(worker.properties(), format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
    let output = worker.directory().join("k\u{fc}che").display().to_string();
    let sink = format!("\u{feff}name=kitchen\r\nconnector.class=FileStreamSink\r\nfile={output}\r\ntopics={topic}\r\n");
    worker.add_connector_file("kitchen.properties", &sink);
    worker.start();
    append(&worker, "one\n");
    let arrived = async || fs::read_to_string(&output).is_ok_and(|text| text == "one\n");
    worker.eventually("the line is in the configured file", arrived).await;
}

/// Java's `JsonConverter` creates a `HashMap`, so map entries are printed in hash order.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn file_sink_formats_dates_and_maps_like_java() {
    let topic = unique("formatted");
    let mut worker = file_copy_worker("memory:standalone", &topic, &[]);
    // Spell out the DST rules, because the machine may have no time zone database.
    worker.environment.push(("TZ", "CET-1CEST,M3.5.0,M10.5.0/3".to_owned()));
    let file = worker.directory().join("formatted").display().to_string();
    let sink = json!({"name": "formatted", "connector.class": "FileStreamSink", "file": file, "topics": topic,
        "value.converter": "JsonConverter"});
    worker.add_connector_file("formatted.json", &sink.to_string());
    worker.start();
    let timestamp = json!({"type": "int64", "name": "org.apache.kafka.connect.data.Timestamp", "version": 1});
    for (schema, payload) in [
        (timestamp.clone(), json!(1_700_000_000_123_i64)),
        (timestamp, json!(1_720_000_000_000_i64)),
        (json!(null), json!({"b": 1, "a": 2})),
    ] {
        append(&worker, &format!("{}\n", json!({"schema": schema, "payload": payload})));
    }
    let expected = "Tue Nov 14 23:13:20 CET 2023\nWed Jul 03 11:46:40 CEST 2024\n{a=2, b=1}\n";
    let written = async || fs::read_to_string(&file).is_ok_and(|text| text == expected);
    worker.eventually("the lines match Java's output", written).await;
}

/// Kafka Connect and version 0.1.0 decode the connector file as ISO-8859-1, so they store the offsets under a garbled
/// connector name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn source_with_non_ascii_name_resumes_from_legacy_offsets() {
    let topic = unique("kitchen");
    let mut worker = file_copy_worker("memory:standalone", &topic, &[]);
    let input = worker.directory().join("named").display().to_string();
    fs::write(&input, "one\ntwo\n").unwrap();
    let source = format!("name=k\u{fc}che\nconnector.class=FileStreamSource\nfile={input}\ntopic={topic}\n");
    worker.add_connector_file("named.properties", &source);
    let partition: SourcePartition = Arc::new(FieldMap::new().with("filename", &*input));
    let after_first_line: SourceOffset = Arc::new(FieldMap::new().with("position", 4_i64));
    let seed_file = worker.directory().join("seed");
    let store = FileOffsetStore::open(&seed_file).unwrap();
    store.write("k\u{c3}\u{bc}che", &[(partition, Some(after_first_line))], WAIT_TIMEOUT).await.unwrap();
    fs::copy(seed_file, worker.offset_file()).unwrap();
    worker.start();
    worker.eventually("only the second line has arrived", async || output(&worker) == "two\n").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_offset_write_is_retried_while_tasks_keep_running() {
    let topic = unique("obstacle");
    let mut worker = file_copy_worker("memory:standalone", &topic, &[("offset.flush.interval.ms", "50")]);
    worker.start();
    append(&worker, "one\n");
    let file = worker.offset_file();
    worker.eventually("offsets are written", async || stored_position(&file).await == Some(4)).await;
    // Put a directory at the path of the temporary file. Unlike file permissions, this also stops root.
    let temporary_path = worker.directory().join("connect.offsets.new");
    worker.eventually("the temporary path is free", async || fs::create_dir(&temporary_path).is_ok()).await;
    append(&worker, "two\n");
    worker.eventually("the line has arrived", async || output(&worker) == "one\ntwo\n").await;
    let names_file = |log: &str| log.contains("failed to write offsets") && log.contains("connect.offsets");
    worker.eventually("the log names the file", async || names_file(&worker.log())).await;
    assert_eq!(worker.states(SOURCE).await, ["RUNNING", "RUNNING"]);
    assert_eq!(stored_position(&file).await, Some(4));
    fs::remove_dir(&temporary_path).unwrap();
    worker.eventually("offsets are written again", async || stored_position(&file).await == Some(8)).await;
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn worker_survives_kafka_outage() {
    let broker = Broker::start().await;
    let topic = unique("outage");
    let mut worker = file_copy_worker(broker.bootstrap(), &topic, &[("offset.flush.interval.ms", "100")]);
    worker.start();
    append(&worker, "one\n");
    let file = worker.offset_file();
    worker.eventually("offsets are written", async || stored_position(&file).await == Some(4)).await;
    worker.eventually("a line has arrived", async || output(&worker) == "one\n").await;
    tokio::task::block_in_place(|| broker.stop());
    append(&worker, "two\n");
    let is_logged = async || worker.log().contains("Connection refused");
    worker.eventually("the outage is logged", is_logged).await;
    for name in [SOURCE, SINK] {
        assert_eq!(worker.states(name).await, ["RUNNING", "RUNNING"]);
    }
    assert_eq!(stored_position(&file).await, Some(4), "the offset of an unacknowledged record was stored");
    broker.restart().await;
    worker.eventually("the line has arrived", async || output(&worker) == "one\ntwo\n").await;
    worker.eventually("offsets are written", async || stored_position(&file).await == Some(8)).await;
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
}

/// Runs Kafka's console source and sink examples, with pipes instead of a terminal.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_connectors_copy_stdin_to_stdout() {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    let worker = Worker::standalone("memory:console", &[]);
    let config = |name: &str| Path::new(env!("CARGO_MANIFEST_DIR")).join("config").join(name);
    let mut child = tokio::process::Command::new(env!("CARGO_BIN_EXE_connect-node"))
        .arg("standalone")
        .arg(worker.properties())
        .args([config("connect-console-source.properties"), config("connect-console-sink.properties")])
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut input = child.stdin.take().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    for line in ["hello", "Kafka's quickstart"] {
        input.write_all(format!("{line}\n").as_bytes()).await.unwrap();
        let read = tokio::time::timeout(WAIT_TIMEOUT, lines.next_line()).await.expect("a line should arrive").unwrap();
        assert_eq!(read.as_deref(), Some(line));
    }
    // As in Java, the worker keeps running after stdin is closed.
    drop(input);
    let exit = tokio::time::timeout(Duration::from_millis(300), child.wait()).await;
    assert!(exit.is_err(), "{exit:?}");
}
