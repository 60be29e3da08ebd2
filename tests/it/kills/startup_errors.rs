//! Tests that a worker that cannot start exits with code 1 and a message that names the problem.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use connect_backend::NewTopic;

use super::oracle::backend;
use crate::support::broker;
use crate::support::process::{WAIT_TIMEOUT, Worker, free_port};
use crate::support::unique;

/// Time limit for a startup failure that does not depend on a response from another worker.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Waits for the worker to exit and checks that its final error message contains all of `fragments`.
async fn assert_startup_fails(worker: &mut Worker, fragments: &[&str]) {
    let started_at = Instant::now();
    let status = worker.wait_for_exit(EXIT_TIMEOUT).await;
    assert_eq!(status.code(), Some(1), "{}", worker.log_tail());
    let log = worker.log();
    let message = log.lines().rev().find(|line| line.starts_with("connect-node: "));
    let message = message.unwrap_or_else(|| panic!("no error message was printed\n{}", worker.log_tail()));
    for fragment in fragments {
        assert!(message.contains(fragment), "{fragment:?} is not in {message:?}");
    }
    println!("startup failed after {:.1} s: {message}", started_at.elapsed().as_secs_f64());
}

/// Returns a worker whose internal topic `setting` already exists with the given partition count and cleanup policy.
async fn worker_with_existing_topic(setting: &str, partitions: i32, policy: &str) -> Worker {
    let bootstrap = broker().await.bootstrap();
    let worker = Worker::new(bootstrap, &[]);
    let config = [("cleanup.policy".to_owned(), policy.to_owned())].into();
    let topic = NewTopic { name: worker.setting(setting), partitions, replication_factor: 1, config };
    backend(bootstrap).admin().create_topic(&topic).await.unwrap();
    worker
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_config_topic_with_two_partitions() {
    let mut worker = worker_with_existing_topic("config.storage.topic", 2, "compact").await;
    worker.start();
    let topic = worker.setting("config.storage.topic");
    assert_startup_fails(&mut worker, &["config.storage.topic", &topic, "2 partitions", "exactly one"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_internal_topics_with_delete_policy() {
    for setting in ["config.storage.topic", "offset.storage.topic", "status.storage.topic"] {
        let mut worker = worker_with_existing_topic(setting, 1, "delete").await;
        worker.start();
        let topic = worker.setting(setting);
        assert_startup_fails(&mut worker, &[setting, &topic, "cleanup.policy=delete", "cleanup.policy=compact"]).await;
    }
}

#[tokio::test]
async fn rejects_unreadable_properties_file() {
    let mut worker = Worker::new("127.0.0.1:1", &[]);
    fs::remove_file(worker.properties()).unwrap();
    worker.start();
    let file = worker.properties().display().to_string();
    assert_startup_fails(&mut worker, &[&file, "No such file"]).await;
    fs::create_dir(worker.properties()).unwrap();
    worker.start();
    assert_startup_fails(&mut worker, &[&file, "directory"]).await;
}

#[tokio::test]
async fn rejects_invalid_setting_values() {
    for (name, value) in [
        ("offset.flush.interval.ms", "soon"),
        ("key.converter", "no.such.Converter"),
        ("listeners", "ftp://here"),
        ("worker.fence.timeout.ms", "-1"),
        ("group.id", ""),
        ("security.protocol", "trust_me"),
    ] {
        let mut worker = Worker::new("127.0.0.1:1", &[(name, value)]);
        worker.start();
        assert_startup_fails(&mut worker, &[name, value]).await;
    }
}

#[tokio::test]
async fn fails_if_port_is_in_use() {
    let taken = TcpListener::bind(("127.0.0.1", free_port())).unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let listener = format!("http://127.0.0.1:{port}");
    let mut worker = Worker::new("127.0.0.1:1", &[("listeners", &listener)]);
    worker.start();
    assert_startup_fails(&mut worker, &["127.0.0.1", &port, "in use"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn rejects_second_group_on_same_topics_without_affecting_first() {
    let bootstrap = broker().await.bootstrap();
    let mut first = Worker::new(bootstrap, &[]);
    first.start();
    first.ready().await;
    let group = unique("other");
    let mut foreign = first.new_peer(bootstrap, &[("group.id", &group)]);
    foreign.start();
    let (first_group, id) = (first.setting("group.id"), first.url().trim_start_matches("http://"));
    let reason = ["config.storage.topic", &format!("group.id={first_group}"), &format!("group.id={group}"), id];
    assert_startup_fails(&mut foreign, &reason).await;
    first.ready().await;

    // Once a group has no live workers, another group may reuse its topics.
    first.kill().await;
    foreign.start();
    foreign.ready().await;
    assert_eq!(foreign.terminate().await.code(), Some(0), "{}", foreign.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_group_with_live_java_workers() {
    let bootstrap = broker().await.bootstrap().to_owned();
    let mut worker = Worker::new(&bootstrap, &[]);
    let group = worker.setting("group.id");
    // The first request for a group makes the broker create the topic that group coordinators need.
    backend(&bootstrap).committed_offsets().all(&group).await.unwrap();
    let java = tokio::task::spawn_blocking(move || join_as_java_worker(&bootstrap, &group)).await.unwrap();
    worker.start();
    assert_startup_fails(&mut worker, &["Java", "group.id"]).await;
    drop(java);
}

/// Joins a group with protocol type `connect`, as a Java worker does. The membership lasts until the session times out.
fn join_as_java_worker(bootstrap: &str, group: &str) -> TcpStream {
    const JOIN_GROUP_API_KEY: i16 = 11;
    const JOIN_GROUP_VERSION: i16 = 2;
    const SESSION_MS: i32 = 45_000;
    const COORDINATOR_ERRORS: [i16; 3] = [14, 15, 16];
    let string = |text: &str| [&(text.len() as i16).to_be_bytes()[..], text.as_bytes()].concat();
    let (correlation_id, protocol_count, new_member_id) = (1_i32, 1_i32, "");
    let request = [
        &JOIN_GROUP_API_KEY.to_be_bytes()[..],
        &JOIN_GROUP_VERSION.to_be_bytes(),
        &correlation_id.to_be_bytes(),
        &string("java-worker"),
        &string(group),
        // The session timeout and the rebalance timeout.
        &SESSION_MS.to_be_bytes(),
        &SESSION_MS.to_be_bytes(),
        &string(new_member_id),
        &string("connect"),
        &protocol_count.to_be_bytes(),
        &string("compatible"),
        // The protocol's metadata: a length and two bytes.
        &2_i32.to_be_bytes(),
        &[0, 0],
    ]
    .concat();
    let mut stream = TcpStream::connect(bootstrap).unwrap();
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        stream.write_all(&(request.len() as i32).to_be_bytes()).unwrap();
        stream.write_all(&request).unwrap();
        let mut length = [0; 4];
        stream.read_exact(&mut length).unwrap();
        let mut response = vec![0; i32::from_be_bytes(length) as usize];
        stream.read_exact(&mut response).unwrap();
        // The error code follows the correlation ID and the throttle time.
        match i16::from_be_bytes([response[8], response[9]]) {
            0 => return stream,
            error if COORDINATOR_ERRORS.contains(&error) && Instant::now() < deadline => {}
            error => panic!("JoinGroup failed with error code {error}"),
        }
    }
}
