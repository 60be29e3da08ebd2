//! Tests for workers that cannot create or write the history topic.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use connect_backend::{
    Backend, BackendError, ClientSettings, CommittedOffsets, Isolation, ProducerRecord, RecordReader, RecordWriter,
    TopicAdmin, TransactionalWriter,
};
use serde_json::json;

use super::{OLD_PASSWORD, await_history, expect, get, source};
use crate::acl;
use crate::support::node::{Setup, WAIT_TIMEOUT};
use crate::support::process::{Worker, holds_within};

/// A backend that fails to open the history writer until that is allowed.
struct DeniesHistory {
    backend: Arc<dyn Backend>,
    is_allowed: AtomicBool,
}

#[async_trait]
impl Backend for DeniesHistory {
    fn writer(&self, settings: &ClientSettings, max_bytes: usize) -> Result<Arc<dyn RecordWriter>, BackendError> {
        let is_for_history = settings.get("client.id").is_some_and(|id| id.ends_with("-history"));
        if is_for_history && !self.is_allowed.load(Ordering::Relaxed) {
            return Err(BackendError::Rejected("not authorized".into()));
        }
        self.backend.writer(settings, max_bytes)
    }

    async fn transactional_writer(
        &self,
        settings: &ClientSettings,
        id: &str,
        timeout: Duration,
    ) -> Result<Arc<dyn TransactionalWriter>, BackendError> {
        self.backend.transactional_writer(settings, id, timeout).await
    }

    fn reader(&self, settings: &ClientSettings, isolation: Isolation) -> Result<Box<dyn RecordReader>, BackendError> {
        self.backend.reader(settings, isolation)
    }

    fn committed_offsets(&self) -> Arc<dyn CommittedOffsets> {
        self.backend.committed_offsets()
    }

    fn admin(&self) -> Arc<dyn TopicAdmin> {
        self.backend.admin()
    }
}

async fn health_message(url: &str) -> String {
    get(url, "/health").await["message"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn required_history_refuses_changes_until_it_is_writable() {
    let setup = Setup::memory();
    let denying = Arc::new(DeniesHistory { backend: setup.backend(), is_allowed: AtomicBool::new(false) });
    let lenient = setup.launch_on(denying.clone());
    let strict = setup.clone().with("history.required", true).launch_on(denying.clone());
    lenient.ready().await;
    strict.ready().await;
    expect(201, &lenient.url, "PUT", "/connectors/a/config", Some(source("t", "h", OLD_PASSWORD))).await;
    expect(200, &lenient.url, "PATCH", "/connectors/a/config", Some(json!({"topic": "u"}))).await;
    let warns = async || health_message(&lenient.url).await.contains("missing from the history");
    lenient.until("/health has a warning", warns).await;

    for (method, path, body) in [
        ("PUT", "/connectors/a/config", Some(source("v", "h", OLD_PASSWORD))),
        ("PATCH", "/connectors/a/config", Some(json!({"topic": "v"}))),
        ("DELETE", "/connectors/a", None),
        ("DELETE", "/connectors/a?dryRun=true", None),
        ("DELETE", "/connectors/a/offsets", None),
        ("PUT", "/connectors/a/pause", None),
        ("POST", "/connectors/a/restart", None),
    ] {
        let refusal = expect(503, &strict.url, method, path, body).await.to_string();
        assert!(refusal.contains("history.required") && refusal.contains("not authorized"), "{refusal}");
    }
    assert!(health_message(&strict.url).await.contains("Changes are rejected"));
    let checks = get(&strict.url, "/cluster/checks").await["checks"].to_string();
    assert!(checks.contains("changes are rejected, because history.required is set"), "{checks}");

    denying.is_allowed.store(true, Ordering::Relaxed);
    expect(200, &strict.url, "PATCH", "/connectors/a/config", Some(json!({"topic": "v"}))).await;
    for node in [&lenient, &strict] {
        await_history(&node.url, "a", &["1 created", "2 changed topic", "3 changed topic"]).await;
    }
    assert!(!health_message(&strict.url).await.contains("history"));
    lenient.stop().await;
    strict.stop().await;
}

#[tokio::test]
async fn connection_test_quotes_no_record_while_the_required_history_is_unwritable() {
    let setup = Setup::memory().with("history.required", true);
    setup.create_topic("t", 1).await;
    setup.write(&[ProducerRecord::keyed("t", "key", Some("not JSON".into()))]).await;

    let node =
        setup.launch_on(Arc::new(DeniesHistory { backend: setup.backend(), is_allowed: AtomicBool::new(false) }));
    node.ready().await;

    let converter = "org.apache.kafka.connect.json.JsonConverter";
    let sink = json!({"connector.class": "FileStreamSink", "topics": "t", "value.converter": converter});
    let response = expect(200, &node.url, "POST", "/connectors/s/connection-test", Some(sink)).await;

    let records = response["checks"].as_array().unwrap().iter().find(|check| check["name"] == "records").unwrap();
    assert_eq!(records["outcome"], "skipped", "{response}");
    assert!(records["message"].to_string().contains("history"), "{response}");
    node.stop().await;
}

/// The principal starts with the ACLs of an existing deployment, and is then granted more, step by step.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn changes_go_on_without_rights_on_the_topic() {
    const USER: &str = "dave";
    let (broker, login) = (acl::broker().await, acl::login(USER));
    let allow = async |acl: &[&str]| acl::change(broker, "--add", "allow", USER, acl).await;
    let settings =
        [("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", &*login)];
    let mut worker = Worker::new(&broker.listener("SASLPLAIN"), &settings);
    let [configs, offsets, status] =
        ["config", "offset", "status"].map(|kind| worker.setting(&format!("{kind}.storage.topic")));
    let (group, topic) = (worker.setting("group.id"), format!("{configs}-history"));
    let topics = ["--topic", &configs, "--topic", &offsets, "--topic", &status];
    let id = format!("connect-cluster-{group}");
    allow(&[&["--operation", "All", "--group", &group, "--transactional-id", &id][..], &topics].concat()).await;
    worker.start();
    worker.ready().await;
    let url = worker.url().to_owned();
    worker.eventually("/health names the topic", async || health_message(&url).await.contains(&topic)).await;

    let create = json!({"name": "a", "config": source("t", "h", OLD_PASSWORD), "initial_state": "STOPPED"});
    expect(201, &url, "POST", "/connectors", Some(create)).await;
    expect(200, &url, "PATCH", "/connectors/a/config", Some(json!({"topic": "u"}))).await;
    expect(200, &url, "POST", "/connectors/a/rollback", None).await;
    assert_eq!(get(&url, "/connectors/a/config").await, source("t", "h", OLD_PASSWORD));
    expect(503, &url, "POST", "/connectors/a/rollback", Some(json!({"version": 9}))).await;
    let history = ["1 created", "2 changed topic", "3 rolled back to version 1"];
    let warning = await_history(&url, "a", &history).await["warning"].to_string();
    assert!(warning.contains(&topic) && warning.contains("history.enable=false"), "{warning}");

    // Without Create, the worker must not have the brokers create the topic with their defaults.
    let (admin, privileged) = (Setup::on(broker.bootstrap()).backend().admin(), Setup::on(broker.bootstrap()));
    allow(&["--operation", "Read", "--topic", &topic]).await;
    let changes_reason =
        async || get(&url, "/activity").await["warning"].as_str().is_some_and(|new| !warning.contains(new));
    worker.eventually("the creation is denied", changes_reason).await;
    assert_eq!(admin.describe_topic(&topic).await.unwrap(), None);
    let denied_creation = health_message(&url).await;
    privileged.create_topic(&topic, 1).await;
    let write_is_denied = async || {
        get(&url, "/activity").await;
        let message = health_message(&url).await;
        message != denied_creation && message.contains("grant the worker")
    };
    worker.eventually("the write is denied", write_is_denied).await;

    allow(&["--operation", "Write", "--topic", &topic]).await;
    let warning = async || get(&url, "/activity").await["warning"].take();
    assert!(holds_within(WAIT_TIMEOUT, async || warning().await.is_null()).await, "{}", warning().await);
    assert!(!health_message(&url).await.contains("history"));
    let log = worker.log();
    assert_eq!(log.lines().filter(|line| line.contains("WARN") && line.contains(&topic)).count(), 1, "{log}");
    assert!(!log.contains("ERROR") && !log.contains("Group authorization failed"), "{log}");
    worker.kill().await;
    worker.start();
    worker.ready().await;
    await_history(&url, "a", &history).await;
    assert!(worker.terminate().await.success(), "{}", worker.log_tail());
}
