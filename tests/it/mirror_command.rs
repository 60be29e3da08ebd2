//! Tests `connect-node mirror`, which runs the properties file of Kafka's `connect-mirror-maker.sh`.

use std::collections::BTreeSet;
use std::fs;
use std::process::Output;

use bytes::Bytes;
use connect_backend::ProducerRecord;
use serde_json::Value;
use tokio::process::Command;

use crate::scenarios::client::{Body, call};
use crate::support::broker::Broker;
use crate::support::java_worker::START_TIMEOUT;
use crate::support::kafka_lib;
use crate::support::node::Setup;
use crate::support::process::{Worker, binary, free_port, holds_within};

const SECRET: &str = "hunter2-of-cluster-a";
const RECORDS_PER_PHASE: usize = 200;
const PARTITIONS: i32 = 4;

/// Returns a process that runs `connect-node mirror` with this file, and cannot find Java.
fn mirror(file: &str) -> Worker {
    let mut process = Worker::new("unused:1", &[]);
    fs::write(process.properties(), file).unwrap();
    process.set_program(&["env", "-u", "JAVA_HOME", "PATH=/nonexistent", &binary(), "mirror"]);
    process
}

/// Returns a loopback address on which the ports that the command chooses are not reserved by other tests.
fn own_host() -> String {
    format!("127.{}.{}.1", fastrand::u8(1..), fastrand::u8(..))
}

/// Returns a file for two clusters that are down.
fn without_brokers(lines: &str) -> String {
    let brokers = format!("127.0.0.1:{}", free_port());
    format!("clusters=A,B\nA.bootstrap.servers={brokers}\nB.bootstrap.servers={brokers}\nA->B.enabled=true\n{lines}\n")
}

/// Waits until the log announces the worker of a flow, and returns the URL of its REST API.
async fn flow_url(process: &Worker, flow: &str) -> String {
    let url = || {
        let log = process.log();
        let line = log.lines().rfind(|line| line.contains(&format!("started the worker of flow {flow}")))?;
        Some(line.split_once("url=\"")?.1.split_once("/\"")?.0.to_owned())
    };
    process.eventually("the flow's worker starts", async || url().is_some()).await;
    url().unwrap()
}

async fn status_code(url: &str, method: &str, path: &str) -> u16 {
    call(url, method, path, &[], None).await.unwrap().status
}

async fn get(url: &str, path: &str) -> Value {
    match call(url, "GET", path, &[], None).await.unwrap().body {
        Body::Json(json) => json,
        Body::Other(text) => text.into(),
        Body::Empty => Value::Null,
    }
}

#[tokio::test]
async fn invalid_file_is_rejected_before_any_worker_starts() {
    for (lines, expected) in [
        ("A->B.replication.factor=two", "(see line 5: A->B.replication.factor)"),
        ("A.offset.flush.interval.ms=soon", "(see line 5: A.offset.flush.interval.ms)"),
        ("A->B.enabled=yes", "line 5: A->B.enabled: must be true or false"),
        (
            &format!(
                "A.security.protocol=SASL_PLAINTEXT\nA.sasl.mechanism=PLAIN\nA.sasl.jaas.config=password {SECRET}"
            ),
            "line 7: A.sasl.jaas.config",
        ),
    ] {
        let process = mirror(&without_brokers(lines));
        let Output { status, stdout, stderr } = process.run_command(&["mirror"]).await;
        let output = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
        let file = format!("invalid MirrorMaker configuration {}", process.properties().display());
        assert_eq!(status.code(), Some(1), "{output}");
        assert!(output.contains(&file) && output.contains(expected), "{output}");
        assert!(!output.contains("listening") && !output.contains(SECRET), "{output}");
    }
}

#[tokio::test]
async fn processes_with_one_file_get_their_own_ports_and_stop_while_kafka_is_down() {
    let host = own_host();
    let file = without_brokers(&format!("listeners=http://{host}:8183"));
    let (mut processes, mut urls) = ([mirror(&file), mirror(&file)], Vec::new());
    for process in &mut processes {
        process.start();
        urls.extend([flow_url(process, "A->B").await, flow_url(process, "B->A").await]);
    }
    assert_eq!(urls, (8183..8187).map(|port| format!("http://{host}:{port}")).collect::<Vec<_>>());
    assert_eq!(status_code(&urls[0], "GET", "/connector-plugins").await, 200);
    assert_eq!(status_code(&urls[0], "DELETE", "/connectors/MirrorSourceConnector").await, 403);
    for process in &mut processes {
        assert!(process.terminate().await.success(), "{}", process.log_tail());
    }
}

#[tokio::test]
async fn other_machines_see_only_metrics_unless_an_access_file_allows_more() {
    for (access, expected) in [(None, 403), (Some("anonymous=view"), 200)] {
        let access_file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&access_file, access.unwrap_or_default()).unwrap();
        let setting = access.map(|_| format!("access.file={}", access_file.path().display())).unwrap_or_default();
        let lines = format!("listeners=http://:0\nrest.advertised.host.name=127.0.0.1\n{setting}");
        let mut process = mirror(&without_brokers(&lines));
        process.start();
        let url = flow_url(&process, "A->B").await;
        assert_eq!(status_code(&url, "GET", "/metrics").await, 200);
        assert_eq!(status_code(&url, "GET", "/connector-plugins").await, expected);
    }
}

/// A login from the file is the operator's, so the limits on the logins of connectors do not apply to it.
#[tokio::test]
async fn source_cluster_may_use_a_token_file() {
    let token = tempfile::NamedTempFile::new().unwrap();
    let lines = format!(
        "listeners=http://{}:8183\nB.bootstrap.servers={}\nB.group.id={name}\nconfig.storage.topic={name}-configs\n\
         offset.storage.topic={name}-offsets\nstatus.storage.topic={name}-status\nhistory.enable=false\n\
         config.storage.replication.factor=1\noffset.storage.replication.factor=1\n\
         status.storage.replication.factor=1\noffset.storage.partitions=1\nstatus.storage.partitions=1\n\
         emit.heartbeats.enabled=false\nA.security.protocol=SASL_PLAINTEXT\nA.sasl.mechanism=OAUTHBEARER\n\
         A.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;\n\
         A.sasl.login.callback.handler.class=\
         org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler\n\
         A.sasl.oauthbearer.token.endpoint.url=file:{}",
        own_host(),
        crate::support::broker().await.bootstrap(),
        token.path().display(),
        name = crate::support::unique("mm2"),
    );
    let mut process = mirror(&without_brokers(&lines));
    process.start();
    let url = flow_url(&process, "A->B").await;
    let is_running =
        async || get(&url, "/connectors/MirrorSourceConnector/status").await["connector"]["state"] == "RUNNING";
    process.eventually("the connector starts", is_running).await;
}

/// Writes numbered records to cluster A, and checks their copies in cluster B.
struct Traffic {
    source: Setup,
    target: Setup,
    written: usize,
}

impl Traffic {
    /// Writes more records, and waits until every record so far has been copied exactly once.
    async fn check_progress(&mut self, process: &Worker) {
        let record = |number: usize| ProducerRecord {
            partition: Some(number as i32 % PARTITIONS),
            ..ProducerRecord::keyed("orders", "key", Some(number.to_string().into()))
        };
        self.source.write(&(self.written..self.written + RECORDS_PER_PHASE).map(record).collect::<Vec<_>>()).await;
        self.written += RECORDS_PER_PHASE;
        let is_copied = async || BTreeSet::from_iter(self.copies("A.orders").await).len() >= self.written;
        assert!(holds_within(START_TIMEOUT, is_copied).await, "records are missing\n{}", process.log_tail());
        assert_eq!(self.copies("A.orders").await, (0..self.written).collect::<Vec<_>>());
    }

    async fn copies(&self, topic: &str) -> Vec<usize> {
        let number = |value: Option<Bytes>| String::from_utf8_lossy(&value.unwrap()).parse::<usize>().unwrap();
        let mut numbers: Vec<_> = self.target.values(topic).await.into_iter().map(number).collect();
        numbers.sort_unstable();
        numbers
    }
}

/// Runs Kafka's MirrorMaker until it has copied more records.
async fn run_java(file: &str, traffic: &mut Traffic) {
    let mut java = mirror(file);
    let class_path = format!("{}/*", kafka_lib::jars().unwrap().display());
    let main_class = "org.apache.kafka.connect.mirror.MirrorMaker";
    java.set_program(&[
        "java",
        "-Xmx512m",
        "-XX:+UseSerialGC",
        "-XX:TieredStopAtLevel=1",
        "-cp",
        &class_path,
        main_class,
    ]);
    java.start();
    traffic.check_progress(&java).await;
    java.terminate().await;
}

fn two_cluster_file(source: &Broker, target: &Broker) -> String {
    let topics = ["checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic.", ""];
    let topics = topics.into_iter().chain(["config.storage.", "offset.storage.", "status.storage."]);
    let replication_factors: String = topics.map(|prefix| format!("{prefix}replication.factor=1\n")).collect();
    format!(
        "clusters=A,B\nA.bootstrap.servers={}\nB.bootstrap.servers={}\nA->B.enabled=true\nA->B.topics=orders\n\
         {replication_factors}offset.storage.partitions=2\nstatus.storage.partitions=2\ntasks.max={PARTITIONS}\n\
         security.protocol=PLAINTEXT\nA.ssl.key.password={SECRET}\nA.consumer.isolation.level=read_committed\n\
         B.producer.linger.ms=1\nB.offset.flush.interval.ms=500\nB.offset.flush.timeout.ms=20000\n\
         task.shutdown.graceful.timeout.ms=20000\nsync.topic.acls.enabled=false\nconsumer.client.rack=ignored\n\
         plugin.discovery=service_load\nA.plugin.discovery=service_load\nB.plugin.discovery=service_load\n\
         listeners=http://{}:8183\n",
        source.bootstrap(),
        target.bootstrap(),
        own_host()
    )
}

/// Waits until two workers share the running tasks of the source connector.
async fn wait_until_shared(process: &Worker, url: &str) {
    let is_shared = async || {
        let status = get(url, "/connectors/MirrorSourceConnector/status").await;
        let tasks = status["tasks"].as_array().cloned().unwrap_or_default();
        let workers: BTreeSet<_> = tasks.iter().map(|task| task["worker_id"].to_string()).collect();
        workers.len() == 2 && tasks.iter().all(|task| task["state"] == "RUNNING")
    };
    process.eventually("both processes run tasks", is_shared).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts two brokers and Kafka's MirrorMaker"]
async fn takes_turns_with_kafkas_script_on_the_same_file() {
    let (source, target) = tokio::join!(Broker::start(), Broker::start());
    let file = two_cluster_file(&source, &target);
    let mut traffic =
        Traffic { source: Setup::on(source.bootstrap()), target: Setup::on(target.bootstrap()), written: 0 };
    traffic.source.create_topic("orders", PARTITIONS).await;
    traffic.source.create_topic("refunds", 1).await;
    traffic.source.write(&[ProducerRecord::keyed("refunds", "key", Some("7".into()))]).await;
    run_java(&file, &mut traffic).await;

    let (mut first, mut second) = (mirror(&file), mirror(&file));
    first.start();
    traffic.check_progress(&first).await;
    second.start();
    let url = flow_url(&first, "A->B").await;
    wait_until_shared(&first, &url).await;
    traffic.check_progress(&first).await;
    // The configurations that Kafka stored for this flow are the ones that we derive from the file.
    let is_rewrite = |line: &str| line.contains("flow=A->B") && line.contains("stored the configuration");
    assert!(!first.log().lines().any(is_rewrite), "{}", first.log());
    let heartbeats = traffic.source.count("heartbeats").await;
    first.eventually("B->A writes heartbeats", async || traffic.source.count("heartbeats").await > heartbeats).await;

    // Other connectors and tasks may still be moving to the second process.
    let status = async || Command::new(binary()).args(["status", "--url", &url]).output().await.unwrap().status;
    first.eventually("all connectors are healthy", async || status().await.success()).await;

    assert!(get(&url, "/metrics").await.to_string().contains("MirrorSourceConnector"));
    let config = get(&url, "/connectors/MirrorSourceConnector/config").await;
    assert_eq!(config["source.cluster.ssl.key.password"], "[hidden]");

    assert!(first.terminate().await.success(), "{}", first.log_tail());
    traffic.check_progress(&second).await;
    let file = format!("{file}A->B.topics=orders,refunds\n");
    fs::write(first.properties(), &file).unwrap();
    first.start();
    first.eventually("the changed setting applies", async || traffic.copies("A.refunds").await == [7]).await;
    assert!(first.log().lines().any(is_rewrite), "{}", first.log());
    traffic.check_progress(&first).await;
    for process in [&mut first, &mut second] {
        assert!(process.terminate().await.success(), "{}", process.log_tail());
        assert!(!process.log().contains(SECRET));
    }

    let handed_back = first.run_command(&["mirror", "--hand-back"]).await;
    let report = String::from_utf8_lossy(&handed_back.stdout);
    assert!(report.contains("A->B: checked:") && report.contains("B->A: checked:"), "{handed_back:?}");
    run_java(&file, &mut traffic).await;
    assert_eq!(traffic.copies("A.refunds").await, [7]);
}
