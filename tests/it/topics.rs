//! Tests for `connect-node topics` on the embedded backend and on Kafka, with both its own syntax and the flags of
//! kafka-topics.sh.
//!
//! The embedded backend stores topics in a local directory instead of Kafka.

use std::process::{Command, Stdio};

use connect_backend::ProducerRecord;
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::support::node::Setup;
use crate::support::process::{WAIT_TIMEOUT, binary, holds_within};
use crate::support::{broker, unique};

/// Runs `connect-node topics`. Returns stdout on success and stderr on failure.
fn topics(servers: &str, command: &str) -> Result<String, String> {
    let mut program = Command::new(binary());
    program.args(["topics", "--bootstrap-server", servers]).args(command.split(' '));
    let output = program.output().unwrap();
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout).unwrap()),
        false => Err(String::from_utf8(output.stderr).unwrap()),
    }
}

#[test]
fn embedded_topics_are_created_altered_and_deleted() {
    let root = tempfile::tempdir().unwrap();
    let servers = format!("embedded:{}", root.path().join("data").display());
    let run = |command: &str| topics(&servers, command).unwrap_or_else(|error| panic!("{command}: {error}"));
    run("create orders --partitions 3 --config retention.ms=86400000 --config cleanup.policy=compact,delete");
    let described = "Topic: orders\tPartitionCount: 3\tConfigs: cleanup.policy=compact,delete,\
                     delete.retention.ms=86400000,min.cleanable.dirty.ratio=0.5,min.compaction.lag.ms=0,\
                     retention.bytes=-1,retention.ms=86400000\n";
    assert_eq!(run("describe orders"), described);
    run("alter orders --partitions 4 --config retention.ms=-1 --config retention.bytes=1000000");
    let described = run("describe");
    assert!(described.contains("PartitionCount: 4\t"), "{described}");
    assert!(described.contains("retention.bytes=1000000,retention.ms=-1\n"), "{described}");

    run("--create --topic lines --partitions 2 --replication-factor 1 --config retention.ms=1000");
    run("--topic lines --alter --partitions 5");
    run("--create --topic lines --if-not-exists");
    assert!(run("--describe --topic lines").starts_with("Topic: lines\tPartitionCount: 5\t"));
    for list in ["ls", "list", "--list"] {
        assert_eq!(run(list), "lines\t5\norders\t4\n");
    }
    run("--delete --topic lines");
    run("--delete --topic lines --if-exists");
    run("alter lines --partitions 2 --if-exists");
    assert_eq!(run("ls"), "orders\t4\n");
}

#[test]
fn invalid_changes_are_rejected_with_a_reason() {
    let root = tempfile::tempdir().unwrap();
    let servers = format!("embedded:{}", root.path().display());
    topics(&servers, "create orders --partitions 2").unwrap();
    let before = topics(&servers, "describe").unwrap();
    let cases = [
        ("create orders", "topic orders already exists"),
        ("create new --config retention=1000", "retention is not a supported setting"),
        ("create new --config retention.ms=soon", "retention.ms=soon"),
        ("create new --config retention.ms", "SETTING=VALUE"),
        ("create new --replication-factor 3", "one copy"),
        ("create new --partitions 0", "cannot have 0 partitions"),
        ("create", "a topic name is required"),
        ("create new --topic other", "specified twice"),
        ("alter orders", "nothing to change"),
        ("alter orders --partitions 1", "has 2 partitions and cannot have 1"),
        ("alter orders --partitions 3 --config segment.ms=1000", "segment.ms is not a supported setting"),
        ("alter missing --partitions 3", "topic missing does not exist"),
        ("describe missing", "topic missing does not exist"),
        ("delete missing", "topic missing does not exist"),
    ];
    for (command, reason) in cases {
        let stderr = topics(&servers, command).expect_err(command);
        assert!(stderr.contains(reason), "{command}: {stderr}");
    }
    assert_eq!(topics(&servers, "describe").unwrap(), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_topics_are_created_altered_and_deleted() {
    let (servers, name) = (broker().await.bootstrap(), unique("created"));
    topics(servers, &format!("create {name} --partitions 2 --config retention.ms=86400000")).unwrap();
    topics(servers, &format!("--alter --topic {name} --add-config retention.ms=-1")).unwrap();
    let mut described = String::new();
    // The change takes a moment to propagate to the broker.
    let shows_change = async || {
        described = topics(servers, &format!("describe {name}")).unwrap();
        described.contains("retention.ms=-1")
    };
    let is_changed = holds_within(WAIT_TIMEOUT, shows_change).await;
    assert!(is_changed && described.starts_with(&format!("Topic: {name}\tPartitionCount: 2\t")), "{described}");
    let stderr = topics(servers, &format!("alter {name} --partitions 3")).unwrap_err();
    assert!(stderr.contains("kafka-topics.sh --alter --partitions"), "{stderr}");
    topics(servers, &format!("delete {name}")).unwrap();
    topics(servers, &format!("create {name} --config no.such.setting=1")).unwrap_err();
}

/// The command prints the same warnings about client settings that a worker logs.
#[test]
fn suspicious_client_settings_produce_warnings() {
    let root = tempfile::tempdir().unwrap();
    let (servers, file) = (format!("embedded:{}", root.path().join("data").display()), root.path().join("client"));
    std::fs::write(&file, "ssl.key.password=\"hunter2\"\n").unwrap();
    let mut program = Command::new(binary());
    program.args(["topics", "--bootstrap-server", &servers, "create", "orders", "--command-config"]).arg(file);
    let output = program.output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && stderr.contains("line 1: ssl.key.password: the surrounding quotes"), "{stderr}");
    assert!(!stderr.contains("hunter2"), "{stderr}");
}

/// kafka-topics.sh accepts credentials from a JAAS file, and so does a worker, so this command must too.
#[test]
fn client_credentials_can_come_from_jaas_file() {
    let root = tempfile::tempdir().unwrap();
    let path = |name: &str| root.path().join(name).display().to_string();
    std::fs::write(path("client"), "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n").unwrap();
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let jaas = format!("KafkaClient {{ {module} required username=\"me\" password=\"secret\"; }};\n");
    std::fs::write(path("jaas.conf"), jaas).unwrap();
    let mut program = Command::new(binary());
    program.env("KAFKA_OPTS", format!("-Djava.security.auth.login.config={}", path("jaas.conf")));
    program.args(["topics", "--command-config", &path("client"), "--bootstrap-server"]);
    let output = program.arg(format!("embedded:{}", path("data"))).args(["create", "orders"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// In a container the command runs as PID 1, which only receives the signals for which it has installed a handler.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full, because it needs root"]
async fn sigterm_stops_tail_running_as_pid_1() {
    let as_pid_1 = ["--pid", "--fork", "--kill-child"];
    let unshare = Command::new("unshare").args(as_pid_1).arg("true").status();
    assert!(unshare.is_ok_and(|status| status.success()), "this test needs root, unshare and PID namespaces");
    let (setup, topic) = (Setup::kafka().await, unique("followed"));
    setup.create_topic(&topic, 1).await;
    setup.write(&[ProducerRecord::keyed(topic.clone(), "k", Some("a line".into()))]).await;
    let mut tail = tokio::process::Command::new("unshare");
    tail.args(as_pid_1).arg(binary()).args(["topics", "--bootstrap-server", &setup.bootstrap, "tail", &topic]);
    let mut tail = tail.arg("--from-beginning").stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(tail.stdout.take().unwrap()).lines();
    assert_eq!(lines.next_line().await.unwrap().as_deref(), Some("a line"));

    let parent = tail.id().unwrap();
    let child = std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap();
    assert!(Command::new("kill").args(["-s", "TERM", child.trim()]).status().unwrap().success());
    let status = tokio::time::timeout(WAIT_TIMEOUT, tail.wait()).await.expect("tail should exit").unwrap();
    assert_eq!(status.code(), Some(128 + libc::SIGTERM));
}
