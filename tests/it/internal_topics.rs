//! Tests `internal.topics.automatic.creation.enable=false` on a broker that creates any topic that a client writes to.

use std::collections::BTreeMap;
use std::fs;

use connect_backend::{ClientSettings, NewTopic, open};

use crate::apply::run;
use crate::support::broker::broker;
use crate::support::node::Setup;
use crate::support::process::{WAIT_TIMEOUT, Worker};
use crate::support::unique;

const SETTING: &str = "internal.topics.automatic.creation.enable";
const STORAGE_SETTINGS: [&str; 3] = ["config.storage.topic", "offset.storage.topic", "status.storage.topic"];

async fn new_worker() -> Worker {
    Worker::new(broker().await.bootstrap(), &[(SETTING, "false"), ("offset.flush.interval.ms", "100")])
}

async fn create_topic(name: &str, cleanup_policy: &str) {
    let config = BTreeMap::from([("cleanup.policy".to_owned(), cleanup_policy.to_owned())]);
    let topic = NewTopic { name: name.to_owned(), partitions: 1, replication_factor: 1, config };

    let backend = open(broker().await.bootstrap(), &ClientSettings::new()).unwrap();
    backend.admin().create_topic(&topic).await.unwrap();
}

async fn topic_exists(name: &str) -> bool {
    let backend = open(broker().await.bootstrap(), &ClientSettings::new()).unwrap();
    backend.admin().list_topics().await.unwrap().contains_key(name)
}

async fn start_with_storage_topics() -> Worker {
    let mut worker = new_worker().await;
    for setting in STORAGE_SETTINGS {
        create_topic(&worker.setting(setting), "compact").await;
    }

    worker.start();
    worker.ready().await;
    worker
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_names_each_missing_topic_and_creates_none() {
    let mut worker = new_worker().await;
    let topics = STORAGE_SETTINGS.map(|setting| worker.setting(setting));
    let history_topic = format!("{}-history", topics[0]);

    let doctor = run(worker.directory(), "doctor worker.properties").await;
    doctor.expect(3, &[&topics[0], &topics[1], &topics[2], &history_topic, SETTING]);

    for (setting, topic) in STORAGE_SETTINGS.iter().zip(&topics) {
        worker.start();
        let status = worker.wait_for_exit(WAIT_TIMEOUT).await;

        let expected = format!("topic {topic} ({setting}) does not exist, and {SETTING} is false");
        assert!(!status.success() && worker.log().contains(&expected), "{}", worker.log_tail());
        assert!(!topic_exists(topic).await);

        create_topic(topic, "compact").await;
    }

    assert!(!topic_exists(&history_topic).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_waits_for_its_topic() {
    let worker = start_with_storage_topics().await;
    let topic = format!("{}-history", worker.setting("config.storage.topic"));
    let health = async || worker.get("/health").await.body.json().to_string();

    worker
        .put_config("copy", &[("connector.class", "FileStreamSink"), ("topics", "none"), ("file", "/dev/null")])
        .await;
    worker.get("/connectors/copy/history").await;

    worker.eventually("the health names the setting", async || health().await.contains(SETTING)).await;
    assert!(health().await.contains(&topic));
    assert!(!topic_exists(&topic).await);

    create_topic(&topic, "delete").await;
    worker.eventually("the history is written", async || !health().await.contains(&topic)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn source_fails_until_its_own_offsets_topic_exists() {
    let worker = start_with_storage_topics().await;
    let offsets_topic = unique("own-offsets");
    let file = worker.directory().join("input").display().to_string();
    fs::write(&file, "one\n").unwrap();

    let topic = unique("lines");
    let config = [
        ("connector.class", "FileStreamSource"),
        ("file", &*file),
        ("topic", &*topic),
        ("offsets.storage.topic", &*offsets_topic),
    ];
    worker.put_config("lines", &config).await;

    let has_failed = async || worker.states("lines").await.iter().any(|state| state == "FAILED");
    worker.eventually("the source fails", has_failed).await;

    let expected = format!("topic {offsets_topic} (offsets.storage.topic) does not exist, and {SETTING} is false");
    for path in ["/connectors/lines/status", "/connectors/lines/offsets"] {
        let body = worker.get(path).await.body.json().to_string();
        assert!(body.contains(&expected), "{path}: {body}");
    }
    assert!(!topic_exists(&offsets_topic).await);

    create_topic(&offsets_topic, "compact").await;
    worker.call_ok("POST", "/connectors/lines/restart?includeTasks=true").await;

    let has_offset =
        async || worker.get("/connectors/lines/offsets").await.body.json().to_string().contains("position");
    worker.eventually("the offset is committed", has_offset).await;
}

#[tokio::test]
async fn standalone_worker_ignores_the_setting() {
    let directory = tempfile::tempdir().unwrap();

    let node = Setup::memory().with(SETTING, false).start_standalone(&directory.path().join("offsets")).await;

    assert_eq!(node.get("/connectors").await.status, 200);
    node.stop().await;
}
