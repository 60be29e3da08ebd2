//! Tests for partitioners and interceptors. `tests/java/hooks` has the classes, which log their calls to a file.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use connect_backend::ConsumerRecord;

use super::{Probe, jars, worker};
use crate::kills::oracle::{TopicTail, backend};
use crate::support::java_plugins::{self, Journal, SINK, SOURCE, children};
use crate::support::kafka_lib;
use crate::support::process::Worker;

const FILE_SOURCE: &str = "FileStreamSource";
const FILE_SINK: &str = "FileStreamSink";

const PARTITIONER: &str = "producer.override.partitioner.class";
const INTERCEPTORS: &str = "producer.override.interceptor.classes";
const ROUND_ROBIN: &str = "org.apache.kafka.clients.producer.RoundRobinPartitioner";
const PRODUCING: &str = "probe.Hooks$Producing";
const CONSUMING: &str = "probe.Hooks$Consuming";
const BY_VALUE: &str = "probe.Hooks$ByValue";

/// The number of records of each source.
const COUNT: usize = 12;

/// Starts a worker that has the hooks on its class path.
async fn start(plugin_paths: &[&Path], settings: &[(&str, &str)]) -> Arc<Worker> {
    let mut worker = worker(plugin_paths, settings).await;

    let directory = worker.directory().to_owned();
    let classes = tokio::task::spawn_blocking(move || java_plugins::client_hooks(&directory)).await.unwrap();
    worker.environment.push(("CLASSPATH", classes.unwrap().display().to_string()));

    worker.start();
    worker.ready().await;
    Arc::new(worker)
}

impl Probe {
    fn hook_calls(&self) -> Journal {
        Journal(self.worker.directory().join(format!("{}.calls", self.name)))
    }

    /// Creates a source of the numbers below [`COUNT`], built in or from a JAR.
    async fn put_numbers(&self, class: &str, settings: &[(&str, &str)]) {
        let file = self.worker.directory().join(format!("{}.in", self.name));
        fs::write(&file, (0..COUNT).map(|number| format!("{number}\n")).collect::<String>()).unwrap();

        let count = COUNT.to_string();
        let input = if class == SOURCE { ("count", &*count) } else { ("file", file.to_str().unwrap()) };
        let calls = self.hook_calls().0;
        self.put(class, &[&[input, ("producer.override.calls", calls.to_str().unwrap())], settings].concat()).await;
    }

    /// Waits until the topic has [`COUNT`] committed records, and returns them by partition.
    async fn wait_for_records(&self, topic: &str, partitions: i32) -> Vec<Vec<ConsumerRecord>> {
        let cluster = backend(&self.worker.setting("bootstrap.servers"));
        let exists = async || cluster.admin().describe_topic(topic).await.unwrap().is_some();
        self.worker.eventually(&format!("{topic} exists"), exists).await;

        let mut tail = TopicTail::new(&cluster, topic, partitions);
        let mut found = vec![Vec::new(); partitions as usize];
        let has_all = async || {
            tail.read(|record| found[record.partition_index as usize].push(record.clone())).await;
            found.iter().map(Vec::len).sum::<usize>() >= COUNT
        };
        self.worker.eventually(&format!("{topic} has all records"), has_all).await;

        // The indexes are in the order of arrival.
        found.sort_by_key(|records| records.first().map(number));
        found
    }

    async fn failure(&self) -> String {
        self.wait_for_states(&["RUNNING", "FAILED"]).await;
        self.status().await["tasks"][0]["trace"].as_str().unwrap().to_owned()
    }
}

fn number(record: &ConsumerRecord) -> usize {
    std::str::from_utf8(record.value.as_ref().unwrap()).unwrap().parse().unwrap()
}

fn header<'a>(record: &'a ConsumerRecord, name: &str) -> Option<&'a str> {
    let (_, value) = record.headers.iter().find(|(found, _)| **found == *name)?;
    std::str::from_utf8(value.as_ref()?).ok()
}

fn assert_spread_by_remainder(partitions: &[Vec<ConsumerRecord>]) {
    for (remainder, records) in partitions.iter().enumerate() {
        let expected: Vec<_> = (remainder..COUNT).step_by(partitions.len()).collect();
        assert_eq!(records.iter().map(number).collect::<Vec<_>>(), expected);
    }
}

/// The missing topic is created by the brokers, with one partition.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafkas_partitioners_and_skipped_interceptors_need_no_jvm() {
    let monitoring = "io.confluent.monitoring.clients.interceptor.MonitoringProducerInterceptor";
    // A JVM could not start.
    let no_java = ("java.home", "/nonexistent");

    let settings = [no_java, ("producer.interceptor.classes", monitoring)];
    let mut worker = Worker::new(crate::support::broker().await.bootstrap(), &settings);
    worker.start();
    worker.ready().await;
    let worker = Arc::new(worker);
    let [spread, missing, keyless] = ["spread", "missing", "keyless"].map(|name| Probe::on(&worker, name));

    spread.cluster().create_topic(&spread.topic, 3).await;
    spread.put_numbers(FILE_SOURCE, &[(PARTITIONER, ROUND_ROBIN)]).await;
    missing.put_numbers(FILE_SOURCE, &[(PARTITIONER, ROUND_ROBIN)]).await;

    let one_key = [
        ("transforms", "wrap,key"),
        ("transforms.wrap.type", "org.apache.kafka.connect.transforms.HoistField$Key"),
        ("transforms.wrap.field", "same"),
        ("transforms.key.type", "org.apache.kafka.connect.transforms.InsertField$Key"),
        ("transforms.key.static.field", "same"),
        ("transforms.key.static.value", "key"),
    ];
    let ignore_keys = [("producer.override.partitioner.ignore.keys", "true"), ("producer.override.batch.size", "1")];
    keyless.cluster().create_topic(&keyless.topic, 3).await;
    keyless.put_numbers(FILE_SOURCE, &[&one_key[..], &ignore_keys].concat()).await;

    assert_spread_by_remainder(&spread.wait_for_records(&spread.topic, 3).await);
    assert_spread_by_remainder(&missing.wait_for_records(&missing.topic, 1).await);

    let partitions = keyless.wait_for_records(&keyless.topic, 3).await;
    let used = partitions.iter().filter(|records| !records.is_empty()).count();
    assert_eq!(used, 3);

    assert_eq!(children(worker.pid()), [0; 0]);
    assert!(worker.log().contains("producer.interceptor.classes: "), "{}", worker.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: compiles classes and starts JVMs"]
async fn producer_hooks_run_for_built_in_and_jar_sources() {
    for exactly_once in ["disabled", "enabled"] {
        let settings = [
            ("exactly.once.source.support", exactly_once),
            ("producer.interceptor.classes", PRODUCING),
            ("producer.vault.password", "hunter2"),
        ];
        let worker = start(&[&jars().await.probe], &settings).await;

        for class in [FILE_SOURCE, SOURCE] {
            let probe = Probe::on(&worker, "hooked");
            let moved = format!("{}-moved", probe.topic);
            let settings = [
                (PARTITIONER, BY_VALUE),
                ("producer.override.moves.to", &moved),
                ("topic.creation.default.partitions", "3"),
                ("topic.creation.default.replication.factor", "1"),
            ];
            probe.put_numbers(class, &settings).await;

            let partitions = probe.wait_for_records(&moved, 3).await;
            assert_spread_by_remainder(&partitions);
            assert!(partitions.iter().flatten().all(|it| header(it, "seen") == Some(&number(it).to_string())));

            let calls = probe.hook_calls();
            probe.request("PUT", "/stop").await;
            worker.eventually("both hooks are closed", async || calls.entries("close").len() == 2).await;

            let acks = calls.entries("onAcknowledgement");
            assert_eq!([calls.entries("onSend").len(), acks.len()], [COUNT; 2]);
            assert!(acks.contains(&format!("{moved}-2@0 null")), "{acks:?}");
            assert!(calls.has(&format!("partition {moved} at")));

            let configured = &calls.entries("configure")[0];
            assert!(configured.contains(&format!("client.id=connector-producer-{}-0", probe.name)), "{configured}");
            assert!(configured.contains("bootstrap.servers=") && !configured.contains("hunter2"), "{configured}");

            // The offsets were committed, so the next run sends nothing again.
            probe.request("PUT", "/resume").await;
            probe.wait_for_states(&["RUNNING", "RUNNING"]).await;
            probe.request("DELETE", "").await;
            worker.eventually("the hooks are closed again", async || calls.entries("close").len() == 4).await;
            assert_eq!(calls.entries("onSend").len(), COUNT);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: compiles classes and starts JVMs"]
async fn consumer_interceptor_changes_and_drops_records_of_built_in_and_jar_sinks() {
    let worker = start(&[&jars().await.probe], &[("consumer.interceptor.classes", CONSUMING)]).await;

    for class in [FILE_SINK, SINK] {
        let probe = Probe::on(&worker, "intercepted");
        let calls = probe.hook_calls();
        let file = worker.directory().join("out");
        probe.write(&["0", "1", "2", "3"]).await;

        let settings = [
            ("connector.class", class),
            ("topics", &probe.topic),
            ("file", file.to_str().unwrap()),
            ("journal", probe.journal.0.to_str().unwrap()),
            ("consumer.override.calls", calls.0.to_str().unwrap()),
        ];
        worker.put_config(&probe.name, &settings).await;
        let is_committed = async || calls.has(&format!("onCommit {}-0@4", probe.topic));
        worker.eventually("the dropped last record is committed", is_committed).await;

        match class {
            SINK => assert_eq!(probe.journal.entries("record"), ["0 key: 0!", "2 key: 2!"]),
            _ => assert_eq!(fs::read_to_string(&file).unwrap(), "0!\n2!\n"),
        }
        assert!(calls.entries("configure")[0].contains(&format!("group.id=connect-{}", probe.name)));

        probe.request("DELETE", "").await;
        worker.eventually("the interceptor is closed", async || calls.has("close")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: compiles classes and starts JVMs"]
async fn broken_hook_fails_only_its_task() {
    let worker = start(&[&jars().await.probe], &[("task.callback.timeout.ms", "20000")]).await;
    let neighbor = Probe::on(&worker, "neighbor");
    neighbor.put_numbers(SOURCE, &[(INTERCEPTORS, PRODUCING)]).await;
    neighbor.wait_for_records(&neighbor.topic, 1).await;

    let mut broken = Vec::new();
    for (class, fault, expected) in [
        (PRODUCING, "hang onSend", "onSend did not return within 20000 ms"),
        (PRODUCING, "throw configure", "probe.Hooks$Producing failed in configure"),
        (PRODUCING, "throw onSend", "failed in onSend: java.lang.IllegalStateException: broken on purpose"),
        (PRODUCING, "throw onAcknowledgement", "failed in onAcknowledgement"),
        (CONSUMING, "", "does not implement org.apache.kafka.clients.producer.ProducerInterceptor"),
        ("a.Missing", "", "a.Missing was not found; add its JAR"),
    ] {
        let probe = Probe::on(&worker, "broken");
        probe.put_numbers(FILE_SOURCE, &[(INTERCEPTORS, class), ("producer.override.fault", fault)]).await;
        broken.push((probe, expected));
    }

    for (probe, expected) in &broken {
        let trace = probe.failure().await;
        assert!(trace.contains(expected), "{trace}");
    }

    for (probe, expected) in &broken[..4] {
        let calls = probe.hook_calls();
        worker.eventually(&format!("the hook is closed after: {expected}"), async || calls.has("close")).await;
    }
    assert_eq!(neighbor.journal.entries("SourceTask.start").len(), 1, "the JVM should have survived");

    // The other connectors in the JVM are restarted.
    let exiting = Probe::on(&worker, "exiting");
    exiting.put_numbers(FILE_SOURCE, &[(INTERCEPTORS, PRODUCING), ("producer.override.fault", "exit onSend")]).await;
    let has_own_jvm = async || exiting.hook_calls().entries("onSend").len() > 1;
    worker.eventually("the hook has ended a JVM of its own", has_own_jvm).await;
    assert!(exiting.failure().await.contains("exit"));
    neighbor.wait_for_states(&["RUNNING", "RUNNING"]).await;
}

/// This worker has no Java plugins, so only the hook needs Java.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: compiles classes and starts JVMs"]
async fn interceptor_cannot_leave_the_topics_of_its_team() {
    let directory = tempfile::tempdir().unwrap();
    let access = directory.path().join("access.properties");
    fs::write(&access, "anonymous=admin\n").unwrap();

    let team_directory = tempfile::tempdir().unwrap();
    let input = team_directory.path().join("input");
    fs::write(&input, "0\n").unwrap();

    let settings = [
        ("access.file", access.to_str().unwrap()),
        ("access.team.shop.connectors", "*shop*"),
        ("access.team.shop.topics", "*shop*"),
        ("access.team.shop.paths", team_directory.path().to_str().unwrap()),
    ];
    let worker = start(&[], &settings).await;

    let probe = Probe::on(&worker, "shop");
    let foreign = crate::support::unique("web");
    let file = ("file", input.to_str().unwrap());
    probe.put(FILE_SOURCE, &[file, (INTERCEPTORS, PRODUCING), ("producer.override.moves.to", &foreign)]).await;

    let trace = probe.failure().await;
    assert!(trace.contains(&foreign) && trace.contains("access.team.shop.topics"), "{trace}");
    assert!(probe.cluster().backend().admin().describe_topic(&foreign).await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: downloads OpenTelemetry and starts JVMs"]
async fn opentelemetry_traces_built_in_and_jar_sources() {
    let fetch = || kafka_lib::fetched("tests/java/opentelemetry.xml", "opentelemetry");
    let lib = tokio::task::spawn_blocking(fetch).await.unwrap().unwrap();

    let options = "-Dotel.java.global-autoconfigure.enabled=true \
                   -Dotel.traces.exporter=none -Dotel.metrics.exporter=none -Dotel.logs.exporter=none";
    let interceptor = "io.opentelemetry.instrumentation.kafkaclients.v2_6.TracingProducerInterceptor";
    let settings = [("java.options", options), ("producer.interceptor.classes", interceptor)];
    let mut worker = worker(&[&jars().await.probe], &settings).await;
    worker.environment.push(("CLASSPATH", format!("{}/*", lib.display())));
    worker.start();
    worker.ready().await;
    let worker = Arc::new(worker);

    for class in [FILE_SOURCE, SOURCE] {
        let probe = Probe::on(&worker, "traced");
        probe.put_numbers(class, &[]).await;

        let records = probe.wait_for_records(&probe.topic, 1).await.remove(0);
        let mut parents: Vec<_> = records.iter().filter_map(|record| header(record, "traceparent")).collect();
        parents.dedup();

        assert_eq!(parents.len(), COUNT, "{class}: each record starts a trace: {records:?}");
        assert!(parents.iter().all(|parent| parent.starts_with("00-") && parent.len() == 55), "{parents:?}");
    }
}
