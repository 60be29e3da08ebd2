//! Tests `connect-node doctor` on a running cluster, before a first start, and against a Java worker.

mod connectors;

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::time::Duration;

use bytes::Bytes;
use connect_backend::{Backend, ClientSettings, Isolation, NewTopic, ProducerRecord, TopicPartition, open};
use serde_json::{Value, json};

use crate::acl;
use crate::apply::{Run, run};
use crate::support::broker::{Broker, BrokerOptions, broker};
use crate::support::group::WorkerGroup;
use crate::support::java_plugins;
use crate::support::java_worker::{SwitchableWorker, WorkerKind};
use crate::support::node::fetch_end_offsets;
use crate::support::process::{WAIT_TIMEOUT, Worker, free_port};

async fn check_file(worker: &Worker, options: &str) -> Run {
    run(worker.directory(), format!("doctor worker.properties {options}").trim_end()).await
}

async fn check_cluster(worker: &Worker) -> Run {
    run(worker.directory(), &format!("doctor --url {}", worker.url())).await
}

/// Waits for gossip first, because the checks also pass on a worker that does not know of the others yet.
async fn wait_until_checks_pass(group: &WorkerGroup) {
    for (index, worker) in group.workers.iter().enumerate() {
        worker
            .eventually("the workers hear each other", async || !group.gossip_peers(index).await.contains(&false))
            .await;
    }
    let first = &group.workers[0];
    first.eventually("the checks pass", async || check_cluster(first).await.code == 0).await;
}

async fn create_topic(backend: &dyn Backend, name: String, partitions: i32, policy: &str) {
    let config = BTreeMap::from([("cleanup.policy".to_owned(), policy.to_owned())]);
    backend.admin().create_topic(&NewTopic { name, partitions, replication_factor: 1, config }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_cluster_is_checked_from_any_worker() {
    let other_converter = vec![("value.converter", "JsonConverter")];
    let group = WorkerGroup::start_with(&[vec![], other_converter]).await;
    let [first, second] = &group.workers[..] else { unreachable!() };
    wait_until_checks_pass(&group).await;
    let passed = ["workers", "brokers", "transactions", "plugins", "gossip", "internal topics", "history", "clocks"];
    let run = check_cluster(second).await.expect(0, &["warn  value.converter is Json on"]);
    let ok_line = run.stdout.lines().next().unwrap();
    assert!(ok_line.starts_with("ok ") && passed.iter().all(|name| ok_line.contains(name)), "{ok_line}");

    let backend = open(&group.bootstrap, &ClientSettings::new()).unwrap();
    let topic = first.setting("offset.storage.topic");
    backend.admin().set_topic_setting(&topic, "cleanup.policy", "delete").await.unwrap();
    first.eventually("the new policy is visible", async || check_cluster(first).await.code == 3).await;
    check_cluster(first).await.expect(3, &["FAIL  topic", "cleanup.policy=delete", "Set cleanup.policy=compact"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_before_the_first_start_creates_no_topic_and_fences_nobody() {
    let bootstrap = broker().await.bootstrap();
    let backend = open(bootstrap, &ClientSettings::new()).unwrap();
    let worker = Worker::new(bootstrap, &[]);
    let group = worker.setting("group.id");
    let data_topic = format!("data-{group}");
    create_topic(&*backend, data_topic.clone(), 1, "delete").await;
    let id = format!("connect-cluster-{group}");
    let writer = backend.transactional_writer(&ClientSettings::new(), &id, WAIT_TIMEOUT).await.unwrap();
    writer.begin().unwrap();
    writer.send(&[ProducerRecord::keyed(&*data_topic, Bytes::from("k"), None)]).await.unwrap();

    let passed = "ok    settings, plugins, listeners, access files, brokers, logins, transactions, internal topics";
    check_file(&worker, "").await.expect(0, &[passed]);
    writer.commit(WAIT_TIMEOUT).await.expect("the holder of the transactional id must not be fenced");
    let topics = backend.admin().list_topics().await.unwrap();
    assert!(!topics.keys().any(|name| name.starts_with(&group)), "{topics:?}");

    create_topic(&*backend, worker.setting("config.storage.topic"), 2, "compact").await;
    let mistakes = [
        ("status.storage.replication.factor", "3"),
        ("key.converter", "a.Missing"),
        ("offset.flush.intervall.ms", "1"),
    ];
    let expected = [
        "has 2 partitions but must have exactly one",
        "Lower status.storage.replication.factor",
        "FAIL  key.converter cannot be used",
        "warn  the setting offset.flush.intervall.ms is unknown",
    ];
    check_file(&worker.new_peer(bootstrap, &mistakes), "").await.expect(3, &expected);
}

#[tokio::test]
async fn invalid_settings_are_a_finding_and_an_embedded_store_is_not_created() {
    let invalid = check_file(&Worker::new("memory:a", &[("offset.flush.interval.ms", "soon")]), "--json").await;
    let check = invalid.expect(3, &["offset.flush.interval.ms"]).json()["checks"][0].clone();
    assert_eq!((&check["name"], &check["outcome"]), (&json!("settings"), &json!("failure")));

    let worker = Worker::standalone("embedded:store", &[]);
    check_file(&worker, "").await.expect(0, &["skip  embedded:store is not opened"]);
    assert!(!worker.directory().join("store").exists() && !worker.offset_file().exists());

    let worker = Worker::standalone("embedded:store", &[("access.file", "roles")]);
    fs::write(worker.directory().join("roles"), "ops=admin\nci=root\n").unwrap();
    check_file(&worker, "").await.expect(3, &["FAIL  the access file roles cannot be used: line 2: unknown role"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: waits for timeouts"]
async fn frozen_worker_and_unreachable_brokers_are_named() {
    let unreachable = Worker::new(&format!("127.0.0.1:{}", free_port()), &[]);
    check_file(&unreachable, "").await.expect(3, &["FAIL  cannot connect to 127.0.0.1", "Check bootstrap.servers"]);

    let group = WorkerGroup::start(2).await;
    let [first, second] = &group.workers[..] else { unreachable!() };
    wait_until_checks_pass(&group).await;
    // Let the second worker's cached response expire.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    second.signal("STOP").await;
    check_cluster(first).await.expect(3, &[&format!("FAIL  {} was not checked", second.id())]);
}

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

/// Starts a broker that no other test uses, with ACLs and the user `bob`, who has no rights yet.
async fn private_broker() -> Broker {
    let properties = vec![
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
        "super.users=User:ANONYMOUS".to_owned(),
        "listener.name.saslplain.sasl.enabled.mechanisms=PLAIN".to_owned(),
        format!("listener.name.saslplain.plain.sasl.jaas.config={PLAIN} required user_bob=\"secret\";"),
    ];
    let listeners = vec![("SASLPLAIN", "SASL_PLAINTEXT")];
    Broker::start_with(BrokerOptions { listeners, properties, ..BrokerOptions::default() }).await
}

/// Describes every topic, with the end offsets of those that idle Java workers do not write to.
async fn snapshot(backend: &dyn Backend) -> Vec<String> {
    let reader = backend.reader(&ClientSettings::new(), Isolation::ReadUncommitted).unwrap();
    let mut lines = Vec::new();
    for (name, count) in backend.admin().list_topics().await.unwrap() {
        let partitions: Vec<_> = (0..count).map(|partition| TopicPartition::new(&*name, partition)).collect();
        let ends = if name == "__consumer_offsets" { vec![] } else { fetch_end_offsets(&*reader, &partitions).await };
        lines.push(format!("{:?} {ends:?}", backend.admin().describe_topic(&name).await.unwrap()));
    }
    lines
}

/// Creates connectors on a Java worker with `apply`, and checks that `diff` and `export` work there too.
async fn apply_to_java(worker: &Worker, controllers: &str) {
    let command = async |arguments: &str| run(worker.directory(), &format!("{arguments} --url {}", worker.url())).await;
    let write = |connectors: &Value| fs::write(worker.directory().join("all.json"), connectors.to_string()).unwrap();
    let stopped = |name: &str, config: Value| json!({"name": name, "config": config, "initial_state": "STOPPED"});
    let mut connectors = json!([
        {"name": "file", "connector.class": "FileStreamSource", "file": "/dev/null", "topic": "lines", "batch.size": "2k",
         "errors.tolerence": "all", "producer.override.ssl.key.password": "planted-s3cret"},
        stopped("jar", json!({"connector.class": java_plugins::SOURCE, "topic": "t", "journal": "journal"})),
        stopped("remote", json!({"connector.class": "FileStreamSink", "topics": "t",
                                 "consumer.override.bootstrap.controllers": controllers})),
    ]);
    write(&connectors);
    command("apply all.json").await.expect(1, &["x file", "batch.size", "did you mean `errors.tolerance`?"]);
    assert_eq!(*worker.get("/connectors").await.body.json(), json!([]), "Java must not get a dry run that it executes");
    connectors[0]["batch.size"] = "1".into();
    write(&connectors);
    command("apply all.json --wait 90s").await.expect(0, &["Created 3", "1 running, 2 stopped."]);
    command("export out").await.expect(0, &["Wrote 3 files. 1 literal secret"]);
    let file = worker.directory().join("out/file.json");
    let exported = fs::read_to_string(&file).unwrap();
    assert!(!exported.contains("s3cret"), "{exported}");
    command("diff out").await.expect(0, &["3 unchanged"]);
    fs::write(file, exported.replace("lines", "rows")).unwrap();
    command("apply out --yes --wait 90s").await.expect(0, &["topic: lines -> rows", "changed 1"]);
    let stored = worker.get("/connectors/file/config").await;
    assert_eq!(stored.body.json()["producer.override.ssl.key.password"], "planted-s3cret");
    command("apply out --set a --prune").await.expect(1, &["--prune needs connect-node"]);
    command("doctor").await.expect(2, &["is a Java worker"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a broker and a Java worker"]
async fn migration_check_classifies_connectors_and_changes_nothing() {
    let broker = private_broker().await;
    let plugins = java_plugins::settings(&[&java_plugins::jars().probe]);
    let plugins: Vec<(&str, &str)> = plugins.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let mut java = SwitchableWorker::new(broker.bootstrap(), &plugins);
    java.start(WorkerKind::Java).await;
    let worker = &java.worker;
    apply_to_java(worker, &broker.listener("SASLPLAIN")).await;

    let backend = open(broker.bootstrap(), &ClientSettings::new()).unwrap();
    let state = async || (snapshot(&*backend).await, worker.get("/connectors?expand=info&expand=status").await.body);
    let mut before = state().await;
    let is_idle = async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let current = state().await;
        std::mem::replace(&mut before, current.clone()) == current
    };
    worker.eventually("the Java worker is idle", is_idle).await;
    let log_length = worker.log().len();

    let url = format!("--url {}", worker.url());
    let summary = ["3 connectors: 1 built in, 1 with JARs, 1 blocked.", "Memory for one worker: about 50 MiB idle"];
    check_file(worker, &url).await.expect(3, &summary);
    let report = check_file(worker, &format!("{url} --json")).await.expect(3, &[]).json();
    let verdicts: Vec<&Value> = report["connectors"].as_array().unwrap().iter().map(|it| &it["runs"]).collect();
    assert_eq!(verdicts, ["built_in", "jar", "blocked"]);
    assert!(report["connectors"][2]["reasons"].to_string().contains("consumer.override.bootstrap.controllers"));
    assert!(report["checks"].as_array().unwrap().iter().all(|check| check["outcome"] != "failure"), "{report}");

    let without_jars = worker.new_peer(broker.bootstrap(), &[]);
    check_file(&without_jars, &url).await.expect(3, &["ProbeSourceConnector is neither built in nor in a JAR"]);
    check_file(&without_jars, "").await.expect(0, &["warn  Java workers are using the group"]);
    check_file(&Worker::new(broker.bootstrap(), &[]), &url)
        .await
        .expect(3, &["no Java workers are visible", "does not exist"]);
    check_logins_and_rights(&broker, worker, &url).await;

    assert_eq!(state().await, before);
    assert!(!before.0.iter().any(|topic| topic.contains("__transaction_state") || topic.contains("-history")));
    assert!(!worker.log()[log_length..].contains("Rebalance started"), "{}", worker.log_tail());
    java.stop(WorkerKind::Java).await;
}

async fn check_logins_and_rights(broker: &Broker, java: &Worker, url: &str) {
    let check_as = async |login: &str, prefix: &str| {
        let name = format!("{prefix}sasl.jaas.config");
        let bob = acl::login("bob");
        let sasl = [("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", &*bob)];
        let settings = [&sasl[..], &[(&*name, login)]].concat();
        check_file(&java.new_peer(&broker.listener("SASLPLAIN"), &settings), url).await
    };
    let wrong = acl::login("bob").replace("secret", "planted-s3cret");
    check_as(&wrong, "").await.expect(3, &["FAIL  cannot connect", "Check the credentials in sasl.*"]);

    let group = java.setting("group.id");
    let rights = ["--operation", "Read", "--topic", &group, "--resource-pattern-type", "prefixed"];
    acl::change(broker, "--add", "allow", "bob", &rights).await;
    let expected = [
        &*format!("lacks Write on topic {group}-configs"),
        "Check the credentials in consumer.sasl.*",
        "lacks Write on topic rows",
        &*format!("Write and Describe on TransactionalId connect-cluster-{group}"),
        "changes are not recorded in the history",
    ];
    check_as(&wrong, "consumer.").await.expect(3, &expected);
}

/// Serves the API of a Java worker without connectors, and returns its URL.
fn fake_java_worker(version: &'static str) -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());

    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();

            let (status, body) = match head[0].split([' ', '?']).nth(1).unwrap() {
                "/" => ("200 OK", json!({"version": version, "commit": "0", "kafka_cluster_id": "id"})),
                "/connectors" => ("200 OK", json!({})),
                _ => ("404 Not Found", json!({"error_code": 404, "message": "HTTP 404 Not Found"})),
            };
            write!(stream, "HTTP/1.1 {status}\r\nConnection: close\r\n\r\n{body}").unwrap();
        }
    });

    url
}

#[tokio::test]
async fn migration_check_warns_about_jars_of_another_major_version() {
    let libs = tempfile::tempdir().unwrap();
    fs::write(libs.path().join("connect-api-4.3.0.jar"), "").unwrap();

    // This `java.home` has no Java, so nothing tries to load the empty JAR.
    let path = libs.path().to_str().unwrap();
    let worker = Worker::new(&format!("embedded:{path}/data"), &[("java.libs", path), ("java.home", path)]);

    for (version, differs) in [("3.9.2", true), ("7.6.0-ccs", true), ("4.0.0", false), ("8.1.0-ce", false)] {
        let options = format!("--json --url {}", fake_java_worker(version));
        let report = check_file(&worker, &options).await.expect(0, &[]).json().to_string();

        assert_eq!(report.contains("has the JARs of Kafka 4"), differs, "{version}: {report}");
    }
}
