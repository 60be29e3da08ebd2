//! Tests for failed and interrupted startups of a standalone worker. A failure must exit with code 1 and an error
//! message that names the cause.

use std::fs;
use std::io::Write;
use std::time::Duration;

use connect_node::cli::standalone;
use connect_node::plugins::Registry;

use super::{SINK, SOURCE, append, file_copy_worker, output};
use crate::support::process::{WAIT_TIMEOUT, Worker, holds_within};
use crate::support::{faulty, unique};

const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns an unstarted worker that copies a file through an in-memory topic.
fn in_memory_copy_worker() -> Worker {
    let (bootstrap, topic) = ("memory:standalone", "lines");
    file_copy_worker(bootstrap, topic, &[])
}

async fn assert_startup_fails(worker: &mut Worker, fragments: &[&str]) {
    worker.start();
    let status = worker.wait_for_exit(EXIT_TIMEOUT).await;
    assert_eq!(status.code(), Some(1), "{}", worker.log_tail());
    let log = worker.log();
    // The message may span several lines, one for each invalid setting.
    let message = log.rsplit_once("\nconnect-node: ").or_else(|| log.split_once("connect-node: "));
    let (_, message) = message.unwrap_or_else(|| panic!("no error message\n{}", worker.log_tail()));
    for fragment in fragments {
        assert!(message.contains(fragment), "{fragment:?} is not in {message:?}");
    }
}

#[tokio::test]
async fn corrupt_offset_file_is_rejected_and_left_unchanged() {
    let golden = include_bytes!("../../golden/offset-files/java-worker.offsets");
    let mut flipped = golden.to_vec();
    flipped[9] ^= 0x20;
    for broken in [&golden[..golden.len() - 1], b"{}", &flipped] {
        let mut worker = in_memory_copy_worker();
        fs::write(worker.offset_file(), broken).unwrap();
        let file = worker.offset_file().display().to_string();
        assert_startup_fails(&mut worker, &[&file, "corrupt", "byte"]).await;
        assert_eq!(fs::read(worker.offset_file()).unwrap(), broken);
    }
}

#[tokio::test]
async fn empty_offset_file_is_accepted() {
    let mut worker = in_memory_copy_worker();
    fs::write(worker.offset_file(), "").unwrap();
    worker.start();
    append(&worker, "one\n");
    worker.eventually("a line has arrived", async || output(&worker) == "one\n").await;
}

#[tokio::test]
async fn second_worker_with_same_offset_file_is_rejected() {
    let mut first = in_memory_copy_worker();
    first.start();
    first.ready().await;
    let file = first.offset_file().display().to_string();
    let mut second = in_memory_copy_worker();
    let text = fs::read_to_string(second.properties()).unwrap();
    fs::write(second.properties(), format!("{text}offset.storage.file.filename={file}\n")).unwrap();
    assert_startup_fails(&mut second, &[&file, "another process", "offset.storage.file.filename"]).await;
    first.kill().await;
    // The lock is released when its owner is killed.
    second.start();
    second.ready().await;
}

#[tokio::test]
async fn missing_offset_file_setting_is_rejected() {
    let mut worker = Worker::standalone("memory:standalone", &[]);
    let text = fs::read_to_string(worker.properties()).unwrap();
    fs::write(worker.properties(), text.replace("offset.storage.file.filename", "offset.storage.x")).unwrap();
    assert_startup_fails(&mut worker, &["offset.storage.file.filename", "not set"]).await;
}

#[tokio::test]
async fn invalid_connector_file_fails_startup() {
    for (name, content, fragments) in [
        ("bad.json", "{\"name\":\"x\",", &["bad.json", "JSON"][..]),
        ("nameless.properties", "connector.class=FileStreamSink\n", &["nameless.properties", "`name` is missing"]),
        ("twice.properties", &format!("name={SINK}\n"), &["twice.properties", "sink.json", SINK]),
        ("classless.properties", "name=x\n", &["classless.properties", "connector.class"]),
        ("unknown.json", r#"{"name":"x","connector.class":"no.such.Class"}"#, &["unknown.json", "no.such.Class"]),
        ("invalid.json", r#"{"name":"x","connector.class":"FileStreamSource"}"#, &["invalid.json", "topic"]),
    ] {
        let mut worker = in_memory_copy_worker();
        worker.add_connector_file(name, content);
        assert_startup_fails(&mut worker, fragments).await;
    }
    let mut worker = in_memory_copy_worker();
    fs::remove_file(worker.directory().join("source.properties")).unwrap();
    assert_startup_fails(&mut worker, &["source.properties", "No such file"]).await;
}

/// The configuration is valid, but the connector fails in `start`. A Java worker also exits in this case.
#[tokio::test]
async fn connector_start_failure_stops_worker() {
    for kind in ["error", "panic"] {
        let worker = Worker::standalone("memory:standalone", &[]);
        let file = worker.directory().join("faulty.properties");
        let settings = [("name", &*unique("faulty")), ("connector.class", faulty::SOURCE), ("fault.kind", kind)];
        let text: String = settings.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
        fs::write(&file, text + "fault.phase=connector.start\n").unwrap();
        let plugins = Registry::built_in().iter().copied().chain(faulty::plugins()).collect();
        let config = standalone::settings(&worker.properties()).unwrap();
        let (node, connectors) = standalone::start(config, &[file], Registry::new(plugins)).unwrap();
        assert!(holds_within(WAIT_TIMEOUT, async || !node.is_running()).await, "{kind}: the worker should stop");
        node.wait().unwrap();
        let error = format!("{:#}", connectors.outcome().unwrap_err());
        assert!(error.contains("faulty.properties") && error.contains("connector.start"), "{error}");
    }
}

/// The connector file is a named pipe, so startup blocks until the test writes to it and closes it.
#[tokio::test]
async fn sigterm_during_startup_stops_worker_even_if_startup_is_blocked() {
    for unblock in [true, false] {
        let mut worker = Worker::standalone("memory:standalone", &[]);
        worker.add_connector_file("pipe.properties", "");
        let pipe = worker.directory().join("pipe.properties");
        fs::remove_file(&pipe).unwrap();
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        worker.start();
        // Opening the pipe for writing fails until the worker has opened the other end.
        let mut opened = None;
        let is_open = async || {
            opened = tokio::net::unix::pipe::OpenOptions::new().open_sender(&pipe).ok();
            opened.is_some()
        };
        worker.eventually("the worker has opened the pipe", is_open).await;
        let mut pipe = fs::File::from(opened.unwrap().into_blocking_fd().unwrap());
        worker.signal("TERM").await;
        if unblock {
            writeln!(pipe, "name=sink\nconnector.class=FileStreamSink\ntopics=lines").unwrap();
            drop(pipe);
        }
        assert_eq!(worker.wait_for_exit(WAIT_TIMEOUT).await.code(), Some(0), "{}", worker.log_tail());
        // On a busy machine, even an unblocked startup may not finish before the worker exits.
        let exited_early = worker.log().contains("SIGTERM: exiting before");
        assert!(exited_early || (unblock && worker.log().contains("SIGTERM: stopping")), "{}", worker.log_tail());
    }
}

#[tokio::test]
async fn sigterm_stops_worker_cleanly_while_waiting_for_kafka() {
    let mut worker = file_copy_worker("127.0.0.1:1", "lines", &[]);
    worker.start();
    let is_starting = async || worker.call("GET", "/health", None).await.is_ok_and(|reply| reply.status == 503);
    worker.eventually("the worker is waiting for Kafka", is_starting).await;
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
    assert!(tokio::time::timeout(WAIT_TIMEOUT, worker.states(SOURCE)).await.is_ok_and(|states| states.is_empty()));
}
