//! Tests for the embedded backend, which stores topics in a local directory instead of Kafka. They cover killed
//! processes, a second process on the same directory, and the `topics` and `quickstart` commands. The backend's unit
//! tests cover disk faults.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use connect_backend::{
    Ack, Backend, BackendError, ClientSettings, Isolation, ProducerRecord, ReadBatch, StartOffset, TopicPartition,
    embedded,
};
use connect_node::config::WorkerConfig;
use connect_node::node::Node;
use connect_node::plugins::Registry;
use connect_node::service::ManagementApi;
use connect_test_size::rounds;

use crate::support::process::{binary, free_port, holds_within, sleep_for};

const TIMEOUT: Duration = Duration::from_secs(60);
const TOPIC: &str = "killed";
/// The environment variable that passes the data directory to the child process.
const DIRECTORY_VARIABLE: &str = "CONNECT_NODE_TEST_EMBEDDED_DIRECTORY";
/// How many times the child process is killed, in a normal run and in a full run.
const KILLS: (usize, usize) = (4, 12);
/// The number of records in each `send` of the child process.
const BATCH: usize = 500;

fn spawn_appender(directory: &Path) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "embedded::child_process_appends_until_killed", "--ignored", "--nocapture"])
        .env(DIRECTORY_VARIABLE, directory)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap()
}

/// The entry point of the child process. It appends consecutive numbers to the topic and prints how many are
/// acknowledged.
#[tokio::test]
#[ignore = "helper: another test runs this in a child process"]
async fn child_process_appends_until_killed() {
    let directory = std::env::var_os(DIRECTORY_VARIABLE).expect("the parent test sets this variable");
    let backend = embedded::open(Path::new(&directory)).unwrap();
    let mut next = read_all(&backend).await.len();
    let writer = backend.writer(&ClientSettings::new(), 1 << 20).unwrap();
    let mut acks = Vec::new();
    loop {
        let value = |number: usize| Some(Bytes::from(format!("{number:0100}")));
        let record = |number| ProducerRecord { key: None, ..ProducerRecord::keyed(TOPIC, "", value(number)) };
        let records: Vec<_> = (next..next + BATCH).map(record).collect();
        next += writer.send(&records).unwrap();
        tokio::time::timeout(TIMEOUT, writer.changed()).await.unwrap();
        writer.take_acks(&mut acks);
        for ack in acks.drain(..) {
            let Ack::Delivered { count, offset, .. } = ack else { panic!("{ack:?}") };
            println!("acknowledged {}", offset + count as i64);
            std::io::stdout().flush().unwrap();
        }
    }
}

/// Returns the offset of each record in the topic, and the number that the record contains.
async fn read_all(backend: &Arc<dyn Backend>) -> Vec<(i64, usize)> {
    if backend.admin().describe_topic(TOPIC).await.unwrap().is_none() {
        return Vec::new();
    }
    let partition = TopicPartition::new(TOPIC, 0);
    let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
    reader.assign(&[(partition.clone(), StartOffset::Beginning)]).unwrap();
    let end = reader.end_offsets(std::slice::from_ref(&partition), TIMEOUT).await.unwrap()[0];
    let (mut batch, mut records) = (ReadBatch::default(), Vec::new());
    while reader.position(&partition) < Some(end) {
        reader.read(&mut batch, 10_000, TIMEOUT).await.unwrap();
        records.extend(batch.records.iter().map(|record| {
            let text = String::from_utf8_lossy(record.value.as_ref().unwrap()).into_owned();
            (record.offset, text.parse().unwrap())
        }));
    }
    records
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_records_survive_kills_in_order() {
    let directory = tempfile::tempdir().unwrap();
    let mut acknowledged = 0;
    for round in 0..rounds(KILLS) {
        let mut child = spawn_appender(directory.path());
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        // Kill the child mid-append, after a random number of acknowledgements. Keep reading, because the
        // acknowledgements that it prints before it exits also count.
        let mut acks_until_kill = fastrand::usize(1..40);
        for line in lines {
            let Some(count) = line.unwrap().strip_prefix("acknowledged ").map(|count| count.parse::<usize>().unwrap())
            else {
                continue;
            };
            acknowledged = count;
            acks_until_kill = acks_until_kill.saturating_sub(1);
            if acks_until_kill == 0 {
                child.kill().unwrap();
            }
        }
        child.wait().unwrap();
        let backend = embedded::open(directory.path()).unwrap();
        let found = read_all(&backend).await;
        assert!(found.len() >= acknowledged && acknowledged > 0, "round {round}: {} of {acknowledged}", found.len());
        assert!(
            found.iter().enumerate().all(|(index, found)| *found == (index as i64, index)),
            "round {round}: out of order"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_process_is_rejected_with_owner_pid() {
    let directory = tempfile::tempdir().unwrap();
    let mut child = spawn_appender(directory.path());
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().starts_with("acknowledged")), "the child did not append anything");
    let error = embedded::open(directory.path()).err().expect("the child holds the directory lock");
    let altered = run_topics(directory.path(), &["alter", TOPIC, "--config", "retention.ms=1"], "");
    child.kill().unwrap();
    child.wait().unwrap();
    let text = error.to_string();
    assert!(matches!(error, BackendError::DirectoryLocked(_)), "{error:?}");
    assert!(text.contains(&format!("process {}", child.id())), "{text}");
    assert!(text.contains(&directory.path().canonicalize().unwrap().display().to_string()), "{text}");
    let rejected = String::from_utf8_lossy(&altered.stderr);
    assert!(rejected.contains(&format!("held by process {}; only one", child.id())), "{rejected}");
    assert!(rejected.contains("To work through a running worker, add --url"), "{rejected}");
    embedded::open(directory.path()).unwrap();
}

#[tokio::test]
async fn directory_is_shared_within_process_and_released() {
    let directory = tempfile::tempdir().unwrap();
    let (one, two) = (embedded::open(directory.path()).unwrap(), embedded::open(&directory.path().join(".")).unwrap());
    let writer = one.writer(&ClientSettings::new(), 1000).unwrap();
    writer.send(&[ProducerRecord::keyed(TOPIC, "k", Some(Bytes::from_static(b"7")))]).unwrap();
    writer.flush(TIMEOUT).await.unwrap();
    assert_eq!(read_all(&two).await, [(0, 7)]);
    drop((one, two));
    // A writer keeps the store open.
    assert_eq!(read_all(&embedded::open(directory.path()).unwrap()).await, [(0, 7)]);
    drop(writer);
    assert_eq!(read_all(&embedded::open(directory.path()).unwrap()).await, [(0, 7)]);
}

#[test]
fn shutdown_closes_store_cleanly() {
    let directory = tempfile::tempdir().unwrap();
    let servers = format!("embedded:{}", directory.path().display());
    let settings = [("listeners", "http://127.0.0.1:0"), ("bootstrap.servers", &servers)];
    let converters = ["key.converter", "value.converter"].map(|setting| (setting, "StringConverter"));
    let settings = settings.into_iter().chain(converters).map(|(name, value)| (name.to_owned(), value.to_owned()));
    let config = WorkerConfig::from_props(settings.collect()).unwrap();
    let node = Node::start(config, Registry::built_in()).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let has_started = runtime.block_on(holds_within(TIMEOUT, async || node.service().connectors().await.is_ok()));
    assert!(has_started, "the worker did not read its internal topics");
    node.shut_down();
    node.wait().unwrap();
    let header = fs::read(directory.path().join("store.redb")).unwrap();
    // redb sets this bit when the file needs a full repair before it can be used.
    let needs_repair = header[9] & 2 != 0;
    assert!(!needs_repair);
}

/// Spawns `connect-node topics` on a data directory.
fn spawn_topics(directory: &Path, arguments: &[&str]) -> Child {
    let servers = format!("embedded:{}", directory.display());
    let mut command = Command::new(binary());
    command.args(["topics", "--bootstrap-servers", &servers]).args(arguments);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// Runs `connect-node topics` to completion, with `input` as its standard input.
fn run_topics(directory: &Path, arguments: &[&str], input: &str) -> Output {
    let mut child = spawn_topics(directory, arguments);
    // Ignore write errors: a command that fails early does not read its input.
    drop(child.stdin.take().unwrap().write_all(input.as_bytes()));
    child.wait_with_output().unwrap()
}

fn stdout_text(output: &Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout.clone()).unwrap()
}

#[test]
fn topics_are_listed_written_and_read() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("data");
    let rejected = run_topics(&directory, &["ls"], "");
    let reason = String::from_utf8_lossy(&rejected.stderr).into_owned();
    assert!(!rejected.status.success() && reason.contains("no embedded store found at embedded:"), "{reason}");
    assert!(!directory.exists(), "a read-only command must not create the directory");
    stdout_text(&run_topics(&directory, &["produce", "lines"], "one\ntwo\n\nlast"));
    assert_eq!(stdout_text(&run_topics(&directory, &["ls"], "")), "lines\t1\n");
    assert_eq!(stdout_text(&run_topics(&directory, &["tail", "lines", "--once"], "")), "");
    let all = run_topics(&directory, &["tail", "lines", "--once", "--from-beginning", "--keys"], "");
    assert_eq!(stdout_text(&all), "null\tone\nnull\ttwo\nnull\t\nnull\tlast\n");
    let missing = run_topics(&directory, &["tail", "missing"], "");
    assert!(
        !missing.status.success() && String::from_utf8_lossy(&missing.stderr).contains("topic missing does not exist")
    );
}

#[test]
fn produce_sends_keys_and_tombstones_until_a_line_lacks_the_separator() {
    let directory = tempfile::tempdir().unwrap();

    let produced = run_topics(directory.path(), &["produce", "lines", "--key-separator=|"], "a|one\na|\nb\nc|two\n");
    let stderr = String::from_utf8_lossy(&produced.stderr);
    assert!(!produced.status.success() && stderr.contains("line 3 was not stored"), "{stderr}");

    let stored = run_topics(directory.path(), &["tail", "lines", "--once", "--from-beginning", "--keys"], "");
    assert_eq!(stdout_text(&stored), "a\tone\na\tnull\n");
}

/// If `tail` waited for new records, it would keep the directory locked, so no worker could start and write any.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tail_on_embedded_directory_exits_at_end() {
    let directory = tempfile::tempdir().unwrap();
    stdout_text(&run_topics(directory.path(), &["produce", "lines"], "one\ntwo\n"));
    let mut child = spawn_topics(directory.path(), &["tail", "lines", "--from-beginning"]);
    let ended = holds_within(TIMEOUT, async || child.try_wait().unwrap().is_some()).await;
    child.kill().unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(ended, "tail is still waiting for records");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(stderr.contains("as with --once"), "{stderr}");
    assert_eq!(stdout_text(&output), "one\ntwo\n");
}

#[test]
fn produce_reports_rejected_line() {
    let directory = tempfile::tempdir().unwrap();
    let large = "x".repeat(2 << 20);
    let rejected = run_topics(directory.path(), &["produce", "lines"], &format!("one\n{large}\nthree\n"));
    let stderr = String::from_utf8_lossy(&rejected.stderr).into_owned();
    assert!(!rejected.status.success() && stderr.contains("line 2 was not stored"), "{stderr}");
    assert_eq!(
        stdout_text(&run_topics(directory.path(), &["tail", "lines", "--once", "--from-beginning"], "")),
        "one\n"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quickstart_resumes_after_kills() {
    const LINES: usize = 30_000;
    let root = tempfile::tempdir().unwrap();
    let (input, output) = (root.path().join("input.txt"), root.path().join("output.txt"));
    let (lines, port) = (LINES.to_string(), free_port().to_string());
    let start = |extra_arguments: &[&str]| {
        let mut command = Command::new(binary());
        command
            .args(["quickstart", "--lines", &lines, "--port", &port, "--directory"])
            .arg(root.path())
            .args(extra_arguments);
        command.stdout(Stdio::null()).spawn().unwrap()
    };
    for _ in 0..3 {
        let mut child = start(&[]);
        let previous_len = std::fs::metadata(&output).map_or(0, |metadata| metadata.len());
        sleep_for(Duration::from_millis(fastrand::u64(..1500))).await;
        let output_is_intact = async || {
            std::fs::metadata(&output).is_ok_and(|metadata| metadata.len() > 0 && metadata.len() >= previous_len)
        };
        let has_output = holds_within(TIMEOUT, output_is_intact).await;
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(has_output, "no line arrived");
    }
    let mut child = start(&["--once"]);
    let ended = holds_within(TIMEOUT, async || child.try_wait().unwrap().is_some()).await;
    if !ended {
        child.kill().unwrap();
    }
    assert!(child.wait().unwrap().success(), "some lines did not arrive");
    let (sent, arrived) = (std::fs::read_to_string(&input).unwrap(), std::fs::read_to_string(&output).unwrap());
    let arrived: std::collections::HashSet<&str> = arrived.lines().collect();
    assert_eq!(sent.lines().count(), LINES);
    assert_eq!(sent.lines().filter(|line| !arrived.contains(line)).count(), 0, "lines were lost");
}

#[tokio::test]
async fn quickstart_does_not_overwrite_existing_file() {
    let root = tempfile::tempdir().unwrap();
    let output = root.path().join("output.txt");
    std::fs::write(&output, "mine").unwrap();
    let mut command = Command::new(binary());
    let rejected = command.args(["quickstart", "--port", "0", "--directory"]).arg(root.path()).output().unwrap();
    let stderr = String::from_utf8_lossy(&rejected.stderr);
    assert!(!rejected.status.success() && stderr.contains("output.txt") && stderr.contains("--directory"), "{stderr}");
    assert_eq!(std::fs::read_to_string(&output).unwrap(), "mine");
    assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 1, "no files may be created");
}
