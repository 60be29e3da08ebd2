//! Tests for sinks that read other brokers than their worker uses.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use connect_backend::{ProducerRecord, TopicPartition};
use serde_json::{Value, json};

use super::{metrics_of, wait_for_numbers, write};
use crate::acl;
use crate::scenarios::client::call_with_retry;
use crate::support::broker::Broker;
use crate::support::faulty::SINK;
use crate::support::node::{Setup, TestNode, lines};
use crate::support::process::Worker;
use crate::support::relay::Relay;
use crate::support::{broker, unique};

const BROKERS: &str = "consumer.override.bootstrap.servers";
const NO_RESPONSE: &str = "the brokers that the sink reads do not respond";

async fn committed(cluster: &Setup, name: &str, partition: i32) -> Option<i64> {
    let partitions = [TopicPartition::new(name, partition)];
    let offsets = cluster.backend().committed_offsets().committed(&format!("connect-{name}"), &partitions).await;

    offsets.ok()?[0]
}

async fn request(url: &str, method: &str, path: &str, body: Option<Value>) -> Value {
    let reply = call_with_retry(url, method, path, body.as_ref()).await;
    assert!(reply.status < 300, "{method} {path}: {reply:?}");

    if reply.status == 204 { Value::Null } else { reply.body.json().clone() }
}

async fn health(url: &str, name: &str) -> Value {
    request(url, "GET", &format!("/connectors/{name}/health"), None).await
}

/// Both clusters have the topic, and only the remote one may be read.
async fn assert_reads_remote(local: &Setup, remote: &Setup, overrides: &[(&str, &str)]) {
    let name = unique("remote");
    for (cluster, numbers) in [(local, 100..109), (remote, 0..3)] {
        cluster.create_topic(&name, 1).await;
        write(cluster, &name, 0, numbers).await;
    }
    let path = |suffix: &str| format!("/connectors/{name}/{suffix}");
    let node = local.start().await;

    node.create(&name, &[&[("connector.class", SINK), ("topics", &name)], overrides].concat()).await;
    wait_for_numbers(&node, &name, (&name, 0), &[0, 1, 2]).await;
    node.until("the offset is committed", async || committed(remote, &name, 0).await == Some(3)).await;
    assert_eq!(committed(local, &name, 0).await, None);

    node.change_state(&name, "pause").await;
    node.wait_for_state(&name, Some(0), "PAUSED").await;
    write(remote, &name, 0, 3..5).await;
    let has_lag = |line: &str| line.contains("sink_task_records_lag{") && line.contains(&name) && line.ends_with(" 2");
    let metrics = async || metrics_of(&node.url).await;
    node.until("the lag is known", async || metrics().await.lines().any(has_lag)).await;

    node.change_state(&name, "stop").await;
    let offsets = request(&node.url, "GET", &path("offsets"), None).await;
    assert_eq!(offsets["offsets"][0]["offset"]["kafka_offset"], 3, "{offsets}");

    request(&node.url, "POST", &path("savepoints"), Some(json!({"name": "three"}))).await;
    request(&node.url, "DELETE", &path("offsets"), None).await;
    assert_eq!(committed(remote, &name, 0).await, None);
    request(&node.url, "POST", &path("savepoints/three/restore"), None).await;
    assert_eq!(committed(remote, &name, 0).await, Some(3));

    node.change_state(&name, "resume").await;
    wait_for_numbers(&node, &name, (&name, 0), &[0, 1, 2, 3, 4]).await;
    node.stop().await;
}

#[tokio::test]
async fn override_moves_records_lag_and_offsets_to_the_other_cluster() {
    let remote = Setup::memory();

    assert_reads_remote(&Setup::memory(), &remote, &[(BROKERS, &remote.bootstrap)]).await;
}

#[tokio::test]
async fn worker_setting_moves_all_sinks_to_the_other_cluster() {
    let remote = Setup::memory();
    let local = Setup::memory().with("consumer.bootstrap.servers", &remote.bootstrap);

    assert_reads_remote(&local, &remote, &[]).await;
}

async fn dead_letter_counts(node: &TestNode) -> Value {
    let summary = node.get("/connectors/sink/dead-letters").await.body.json().clone();

    json!([summary["records"], summary["not_replayed"]])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_follow_the_producer_and_can_be_replayed() {
    for (reads_remote, writes_remote) in [(true, false), (true, true), (false, true)] {
        let local = Setup::memory();
        let remote = Setup::memory();
        let cluster = |is_remote| if is_remote { &remote } else { &local };
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("output");
        let config = |converter| {
            [
                ("connector.class", "FileStreamSink"),
                ("file", file.to_str().unwrap()),
                ("topics", "t"),
                ("value.converter", converter),
                ("errors.tolerance", "all"),
                ("errors.deadletterqueue.topic.name", "queue"),
                ("errors.deadletterqueue.topic.replication.factor", "1"),
                (BROKERS, &cluster(reads_remote).bootstrap),
                ("producer.override.bootstrap.servers", &cluster(writes_remote).bootstrap),
            ]
        };
        cluster(reads_remote).create_topic("t", 1).await;
        cluster(reads_remote).write(&[ProducerRecord::keyed("t", "0", Some(Bytes::from("not JSON")))]).await;
        let node = local.start().await;

        node.create("sink", &config("org.apache.kafka.connect.json.JsonConverter")).await;
        node.until("the record is rejected", async || dead_letter_counts(&node).await == json!([1, 1])).await;
        node.until("the offset is committed", async || {
            node.get("/connectors/sink/offsets").await.body.json()["offsets"][0]["offset"]["kafka_offset"] == 1
        })
        .await;
        assert_eq!(cluster(!writes_remote).count("queue").await, 0);
        node.until("the health has the count", async || {
            health(&node.url, "sink").await.to_string().contains(r#""dead_letters":1"#)
        })
        .await;

        node.put_config("sink", &config("org.apache.kafka.connect.storage.StringConverter")).await;
        request(&node.url, "POST", "/connectors/sink/dead-letters/replay", Some(json!({}))).await;
        node.until("the record is replayed", async || lines(&file) == ["not JSON"]).await;
        node.stop().await;
    }
}

fn numbers_in(file: &Path) -> BTreeSet<i64> {
    lines(file).iter().filter_map(|line| line.parse().ok()).collect()
}

/// Waits until the sink's health reports its brokers, and asserts that only its own requests fail.
async fn assert_outage_is_reported(worker: &Worker, name: &str) {
    let is_reported = async || {
        let health = health(worker.url(), name).await;
        health["summary"]["health"] == "stalled" && health.to_string().contains(NO_RESPONSE)
    };
    worker.eventually("the health reports the outage", is_reported).await;

    let path = format!("/connectors/{name}/offsets");
    let mut offsets = std::pin::pin!(worker.get(&path));
    let offsets = loop {
        tokio::select! {
            reply = &mut offsets => break reply,
            () = tokio::time::sleep(Duration::from_millis(500)) => worker.call_ok("GET", "/health").await,
        };
    };

    assert!(offsets.status == 503 && offsets.body.json().to_string().contains(NO_RESPONSE), "{offsets:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: restarts a broker"]
async fn nothing_is_lost_through_a_kill_of_the_worker_and_a_restart_of_the_other_cluster() {
    let relay = Relay::start().await;
    let other_broker = Broker::start_behind(&relay).await;
    let remote = Setup::on(other_broker.bootstrap());
    let name = unique("remote");
    remote.create_topic(&name, 2).await;
    let mut written = 0;
    let mut append = async || {
        for partition in 0..2 {
            write(&remote, &name, partition, written..written + 500).await;
            written += 500;
        }
        written
    };

    let mut worker = Worker::new(broker().await.bootstrap(), &[("offset.flush.interval.ms", "500")]);
    let file = worker.directory().join("output");
    let wait_for = async |worker: &Worker, count: i64| {
        worker.eventually("all records arrive", async || numbers_in(&file).into_iter().eq(0..count)).await;
        let is_clear = async || !health(worker.url(), &name).await.to_string().contains(NO_RESPONSE);
        worker.eventually("the health reports no outage", is_clear).await;
    };
    let config = [
        ("connector.class", "FileStreamSink"),
        ("topics", &name),
        ("file", file.to_str().unwrap()),
        (BROKERS, &format!("127.0.0.1:{}", relay.port())),
    ];
    worker.start();
    worker.ready().await;
    worker.put_config(&name, &config).await;
    wait_for(&worker, append().await).await;

    // The worker dies with records in flight, and starts again while the other cluster is down.
    append().await;
    worker.kill().await;
    append().await;
    tokio::task::block_in_place(|| other_broker.stop());
    worker.start();
    worker.ready().await;
    assert_outage_is_reported(&worker, &name).await;
    other_broker.restart().await;
    wait_for(&worker, append().await).await;

    // The cluster restarts under the running task.
    append().await;
    other_broker.restart().await;
    wait_for(&worker, append().await).await;

    // The cluster accepts connections, but does not respond.
    relay.cut();
    assert_outage_is_reported(&worker, &name).await;
    relay.heal();
    let total = append().await;
    wait_for(&worker, total).await;

    for partition in 0..2 {
        let is_committed = async || committed(&remote, &name, partition).await == Some(total / 2);
        worker.eventually("the offsets are committed", is_committed).await;
    }
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
}

/// The worker uses the listener without a login, where it has all rights. The sinks use the cluster's second address.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a broker with ACLs"]
async fn sink_at_another_address_has_only_its_own_rights() {
    let broker = acl::broker().await;
    let setup = Setup::on(broker.bootstrap());
    let name = unique("second-address");
    setup.create_topic(&name, 1).await;
    write(&setup, &name, 0, 0..3).await;
    let address = broker.listener("SASLPLAIN");
    let node = setup.start().await;

    let configure = async |login: &str| {
        let config = [
            ("connector.class", SINK),
            ("topics", &name),
            (BROKERS, &address),
            ("consumer.override.security.protocol", "SASL_PLAINTEXT"),
            ("consumer.override.sasl.mechanism", "PLAIN"),
            ("consumer.override.sasl.jaas.config", login),
        ];
        assert!(node.put_config(&name, &config).await.status < 300);
        node.restart_task(&name, 0).await;
    };
    let fails_with = async |cause: &str| {
        let has_cause = async || {
            let task = node.state(&name, Some(0)).await;
            task["state"] == "FAILED" && task["trace"].to_string().to_lowercase().contains(cause)
        };
        node.until(&format!("the task fails for {cause}"), has_cause).await;
    };
    let allow_reading = async |resource: [&str; 2]| {
        acl::change(broker, "--add", "allow", "dave", &[&resource[..], &["--operation", "Read"]].concat()).await;
    };

    configure(&acl::login("dave").replace("secret", "wrong")).await;
    fails_with("authentication").await;

    configure(&acl::login("dave")).await;
    fails_with("authoriz").await;

    allow_reading(["--topic", &name]).await;
    configure(&acl::login("dave")).await;
    fails_with("group").await;
    assert_eq!(committed(&setup, &name, 0).await, None, "the worker must not commit in the sink's place");

    allow_reading(["--group", &format!("connect-{name}")]).await;
    configure(&acl::login("dave")).await;
    node.until("the offset is committed", async || committed(&setup, &name, 0).await == Some(3)).await;
    node.stop().await;
}
