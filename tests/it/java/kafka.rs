//! Tests that run the connectors from Kafka's own jars. They cover the JVM lifecycle, offsets and MirrorMaker.
//!
//! The host is connect-node's Java program that runs plugins inside a JVM.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Output;

use bytes::Bytes;
use connect_api::TopicPartition;
use connect_backend::ProducerRecord;

use super::{is_complete, jars, numbers, rows, start_worker};
use crate::scenarios::client::Body;
use crate::support::java_plugins::{children, has_archive, is_jvm_running, open_jars, socket};
use crate::support::node::Setup;
use crate::support::process::{WAIT_TIMEOUT, Worker, holds_within};
use crate::support::{kafka_lib, unique};

/// Returns a `plugin.path` directory with the file connectors in their own subdirectory, as users install them.
/// MirrorMaker is on the class path.
pub async fn plugin_dir() -> PathBuf {
    let copy = || {
        let lib = kafka_lib::jars().unwrap_or_else(|error| panic!("{error}"));
        let mut names = fs::read_dir(&lib).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let jar =
            names.find(|name| name.starts_with("connect-file-")).expect("Kafka should include a connect-file jar");
        let plugin_dir = kafka_lib::directory("java").join("kafka").join(&jar);
        fs::create_dir_all(plugin_dir.join("file")).unwrap();
        let linked = fs::hard_link(lib.join(&jar), plugin_dir.join("file").join(&jar));
        assert!(linked.is_ok() || plugin_dir.join("file").join(&jar).exists(), "{}", plugin_dir.display());
        plugin_dir
    };
    tokio::task::spawn_blocking(copy).await.unwrap()
}

fn append(file: &Path, numbers: std::ops::Range<usize>) {
    let text: String = numbers.map(|number| format!("{number}\n")).collect();
    File::options().create(true).append(true).open(file).unwrap().write_all(text.as_bytes()).unwrap();
}

/// Waits until the topic has `count` distinct lines, and returns all of its records.
async fn wait_for_lines(worker: &Worker, topic: &str, count: usize) -> Vec<usize> {
    let mut sent = Vec::new();
    let arrived = async || {
        sent = numbers(worker, topic).await;
        sent.iter().max().is_some_and(|last| *last + 1 == count)
    };
    worker.eventually(&format!("{count} lines arrive"), arrived).await;
    assert!(is_complete(&sent), "lines are missing: {sent:?}");
    sent
}

async fn assert_jvms_exit(processes: &[u32], event: &str) {
    assert!(!processes.is_empty(), "expected at least one process");
    let gone = holds_within(WAIT_TIMEOUT, async || !processes.iter().any(|process| is_jvm_running(*process))).await;
    assert!(gone, "processes are still running after {event}");
}

/// Runs a Java program with the host jar and Kafka's jars on the class path.
async fn run_java(arguments: &[&str]) -> Output {
    let lib = tokio::task::spawn_blocking(kafka_lib::jars).await.unwrap().unwrap();
    let jars = format!("{}/crates/java-host/host/connect-host.jar:{}/*", env!("CARGO_MANIFEST_DIR"), lib.display());
    tokio::process::Command::new("java").args(["-cp", &jars]).args(arguments).output().await.unwrap()
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn kafka_3_task_receives_record_acknowledgements() {
    // Fails with installation instructions if there is no JDK.
    jars().await;
    let output = run_java(&[concat!(env!("CARGO_MANIFEST_DIR"), "/tests/java/OlderTask.java")]).await;
    // The program prints whether the host calls `commitRecord`: first for a task without that method, then for a task
    // with Kafka 3's version of it.
    assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), "false true", "{output:?}");
}

/// The Java program prints each failed check.
#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn host_matches_kafka_worker_and_classifies_record_errors() {
    // Fails with installation instructions if there is no JDK.
    jars().await;
    let lib = tokio::task::spawn_blocking(kafka_lib::jars).await.unwrap().unwrap();
    let (root, classes) = (env!("CARGO_MANIFEST_DIR"), tempfile::tempdir().unwrap());
    let path =
        format!("{root}/crates/java-host/host/connect-host.jar:{}/*:{}", lib.display(), classes.path().display());
    let mut javac = tokio::process::Command::new("javac");
    javac.args(["-proc:none", "-cp", &path, &format!("{root}/tests/java/HostChecks.java"), "-d"]).arg(classes.path());
    let compiled = javac.output().await.unwrap();
    assert!(compiled.status.success(), "{}", String::from_utf8_lossy(&compiled.stderr));
    let mut java = tokio::process::Command::new("java");
    let output = java.args(["-cp", &path, "connectnode.host.HostChecks"]).output().await.unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "done\n", "{}", String::from_utf8_lossy(&output.stderr));
}

/// The rehearsal is a dry run of the host. The classes that it loads go into the class data sharing archive, which
/// speeds up later JVM starts.
#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn class_archive_rehearsal_reaches_first_record() {
    let output = run_java(&["connectnode.host.Rehearsal", "service_load", "false"]).await;
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && log.contains("The first record has come"), "{log}");
}

/// `java.process` selects the class in the jar instead of the built-in class with the same name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn source_resumes_from_offset_and_leaks_no_jvm() {
    let plugin_dir = plugin_dir().await;
    let mut worker = start_worker(&[&plugin_dir], &[]).await;
    let (topic, file) = (unique("file"), worker.directory().join("lines"));
    append(&file, 0..10);
    let path = file.display().to_string();
    let config = [
        ("connector.class", "org.apache.kafka.connect.file.FileStreamSourceConnector"),
        ("java.process", "connector"),
        ("restart.policy", "on-failure"),
        ("restart.backoff.initial.ms", "100"),
        ("file", &path),
        ("topic", &topic),
    ];
    worker.put_config("file", &config).await;
    wait_for_lines(&worker, &topic, 10).await;

    let killed = children(worker.pid());
    assert_eq!(killed.len(), 1, "the connector should reuse the validation JVM: {}", worker.log_tail());
    assert!(killed.iter().all(|process| has_archive(*process)), "{}", worker.log_tail());
    let opened = open_jars(killed[0]);
    assert!((1..10).contains(&opened.len()), "startup should open only a few jars: {opened:?}");
    for process in &killed {
        let kill = tokio::process::Command::new("kill").args(["-9", &process.to_string()]).status().await.unwrap();
        assert!(kill.success());
    }
    append(&file, 10..20);
    wait_for_lines(&worker, &topic, 20).await;

    let orphans = children(worker.pid());
    let sockets: Vec<_> = orphans.iter().map(|process| socket(*process)).collect();
    assert!(sockets.iter().all(|socket| socket.exists()), "{sockets:?}");
    worker.kill().await;
    assert_jvms_exit(&orphans, "the worker was killed").await;
    assert!(!sockets.iter().any(|socket| socket.parent().unwrap().exists()), "{sockets:?} were not removed");
    append(&file, 20..30);
    worker.start();
    worker.ready().await;
    let sent = wait_for_lines(&worker, &topic, 30).await;

    let jvm_pids = children(worker.pid());
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
    assert_jvms_exit(&jvm_pids, "a clean shutdown").await;
    append(&file, 30..40);
    worker.start();
    worker.ready().await;
    let all_lines = wait_for_lines(&worker, &topic, 40).await;
    assert_eq!(all_lines[sent.len()..], (30..40).collect::<Vec<_>>(), "a clean shutdown should produce no duplicates");

    let jvm_pids = children(worker.pid());
    worker.call_ok("DELETE", "/connectors/file").await;
    let has_exited = async || !jvm_pids.iter().all(|process| is_jvm_running(*process));
    worker.eventually("the deleted connector's JVM exits", has_exited).await;
}

/// Runs MirrorMaker's connectors, which have their own Kafka clients, from the class path. The source and target are
/// the same cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn mirror_maker_copies_a_topic() {
    let worker = start_worker(&[&plugin_dir().await], &[("java.process", "plugin")]).await;
    let (topic, alias, bootstrap) = (unique("mirrored"), unique("near"), worker.setting("bootstrap.servers"));
    let setup = Setup::on(&bootstrap);
    setup.create_topic(&topic, 1).await;
    let record = |value: &'static str| ProducerRecord::keyed(topic.clone(), "key", Some(value.into()));
    setup.write(&["a", "b"].map(record)).await;
    for connector in ["Source", "Heartbeat", "Checkpoint"] {
        let class = format!("org.apache.kafka.connect.mirror.Mirror{connector}Connector");
        worker.put_config(connector, &mirror_config(&class, &alias, &bootstrap, &topic)).await;
    }
    let copy = format!("{alias}.{topic}");
    let copied = async || setup.values(&copy).await.len() == 2;
    worker.eventually("the topic is copied", copied).await;
    let values: Vec<_> = rows(&worker, &copy).await.into_iter().map(|(key, value, _)| (key, value)).collect();
    assert_eq!(values, [("key", "a"), ("key", "b")].map(|(key, value)| (key.to_owned(), value.to_owned())));
    let heartbeats = async || {
        let heartbeats = setup.records("heartbeats").await;
        heartbeats
            .iter()
            .any(|(key, _)| key.as_deref().is_some_and(|key| String::from_utf8_lossy(key).contains(&alias)))
    };
    worker.eventually("there is a heartbeat", heartbeats).await;
    wait_for_checkpoint(&worker, &alias, &topic, 2).await;
    let has_metrics =
        async || matches!(worker.get("/metrics").await.body, Body::Other(text) if text.contains("kafka_consumer_"));
    worker.eventually("GET /metrics has the metrics of MirrorMaker's consumer", has_metrics).await;
}

/// Commits `offset` for a group named after the mirrored topic, and waits for MirrorMaker to write a checkpoint for it.
pub async fn wait_for_checkpoint(worker: &Worker, alias: &str, topic: &str, offset: i64) {
    let setup = Setup::on(&worker.setting("bootstrap.servers"));
    setup.backend().committed_offsets().commit(topic, &[(TopicPartition::new(topic, 0), offset)]).await.unwrap();
    // A checkpoint value consists of a two-byte version, followed by the offset.
    let matches_offset = |value: &Bytes| value[2..].starts_with(&offset.to_be_bytes());
    let checkpoints = format!("{alias}.checkpoints.internal");
    let written = async || setup.values(&checkpoints).await.iter().flatten().any(matches_offset);
    worker.eventually(&format!("there is a checkpoint of offset {offset}"), written).await;
}

/// Creates the Java file source `lines` and checks that it produces records.
async fn run_java_file_source(worker: &Worker) {
    let (file, topic) = (worker.directory().join("lines"), unique("lines"));
    append(&file, 0..3);
    let config = [
        ("connector.class", "org.apache.kafka.connect.file.FileStreamSourceConnector"),
        ("java.process", "connector"),
        ("file", &file.display().to_string()),
        ("topic", &topic),
    ];
    worker.put_config("lines", &config).await;
    assert_eq!(wait_for_lines(worker, &topic, 3).await, [0, 1, 2]);
    assert!(!children(worker.pid()).is_empty());
}

/// The worker must not fall back to the built-in class with the same name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn java_connector_fails_on_worker_without_its_jar() {
    let mut with_jar = start_worker(&[&plugin_dir().await], &[]).await;
    run_java_file_source(&with_jar).await;
    with_jar.terminate().await;

    let mut without_jar = with_jar.new_peer(&with_jar.setting("bootstrap.servers"), &[]);
    without_jar.start();
    without_jar.ready().await;
    without_jar
        .eventually("the connector and its task fail", async || {
            without_jar.states("lines").await == ["FAILED", "FAILED"]
        })
        .await;
    let status = without_jar.get("/connectors/lines/status").await.body.json().to_string();
    assert!(status.contains("has no Java plugin on this worker"), "{status}");
}

/// Tests that the JARs in config/java-libs.xml are enough for a machine without a Kafka installation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn jars_from_maven_are_sufficient() {
    let fetched = tokio::task::spawn_blocking(|| kafka_lib::fetched("config/java-libs.xml", "java-libs"));
    let libs = fetched.await.unwrap().unwrap().display().to_string();
    let cache = tempfile::tempdir().unwrap();
    let cache = cache.path().display().to_string();
    let worker = start_worker(&[], &[("java.libs", &libs), ("java.cache.dir", &cache)]).await;
    run_java_file_source(&worker).await;
}

/// Returns the settings for a MirrorMaker connector.
pub fn mirror_config<'a>(
    class: &'a str,
    alias: &'a str,
    bootstrap: &'a str,
    topics: &'a str,
) -> Vec<(&'static str, &'a str)> {
    let bytes = "org.apache.kafka.connect.converters.ByteArrayConverter";
    vec![
        ("connector.class", class),
        ("source.cluster.alias", alias),
        ("target.cluster.alias", "there"),
        ("source.cluster.bootstrap.servers", bootstrap),
        ("target.cluster.bootstrap.servers", bootstrap),
        ("topics", topics),
        ("groups", topics),
        ("key.converter", bytes),
        ("value.converter", bytes),
        ("replication.factor", "1"),
        ("offset-syncs.topic.replication.factor", "1"),
        ("heartbeats.topic.replication.factor", "1"),
        ("checkpoints.topic.replication.factor", "1"),
        ("sync.topic.acls.enabled", "false"),
        ("emit.heartbeats.interval.seconds", "1"),
        ("emit.checkpoints.interval.seconds", "1"),
        ("refresh.groups.interval.seconds", "1"),
    ]
}
