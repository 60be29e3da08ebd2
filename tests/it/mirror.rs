//! Tests the built-in MirrorMaker connectors on real brokers. A worker without `java.libs` runs the built-in classes.

#[cfg(feature = "slow-tests")]
mod admin;
mod batches;
#[cfg(feature = "slow-tests")]
mod data_loss;
#[cfg(feature = "slow-tests")]
mod failover;
mod failures;
mod halted;
#[cfg(feature = "slow-tests")]
mod java;
#[cfg(feature = "slow-tests")]
mod migration;
#[cfg(feature = "slow-tests")]
mod moved_address;
#[cfg(feature = "slow-tests")]
mod obstacles;
#[cfg(feature = "slow-tests")]
mod stopped_broker;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use connect_backend::{ProducerRecord, TopicPartition};
use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::client::DefaultClientContext;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use serde_json::json;

use crate::kills::oracle::TopicTail;
use crate::scenarios::client::Body;
use crate::support::node::Setup;
use crate::support::process::{LONG_SHUTDOWN_TIMEOUTS, Worker, binary};
use crate::support::{broker, unique};

/// If this variable is set, connectors copy record by record. .ci/full repeats some of the tests with it.
const RECORDS_VARIABLE: &str = "CONNECT_NODE_TEST_MIRROR_RECORDS";

/// One direction of replication, for one topic whose values are numbers.
#[derive(Clone)]
struct Flow {
    source: Setup,
    target: Setup,
    source_alias: String,
    target_alias: String,
    topic: String,
    partitions: usize,
    /// Whether the test's settings make the remote topic keep the source topic's name.
    keeps_name: bool,
}

impl Flow {
    /// Creates the source topic. All names are unique, so the two clusters may be the same.
    async fn new(source: &str, target: &str, partitions: usize) -> Flow {
        let [source_alias, target_alias, topic] = ["a", "b", "events"].map(unique);
        let (source, target) = (Setup::on(source), Setup::on(target));
        source.create_topic(&topic, partitions as i32).await;
        Flow { source, target, source_alias, target_alias, topic, partitions, keeps_name: false }
    }

    async fn on_shared_broker(partitions: usize) -> Flow {
        let bootstrap = broker().await.bootstrap();
        Flow::new(bootstrap, bootstrap, partitions).await
    }

    async fn start_worker(&self, settings: &[(&str, &str)]) -> Worker {
        let settings = [&LONG_SHUTDOWN_TIMEOUTS[..], &[("offset.flush.interval.ms", "300")], settings].concat();
        let mut worker = Worker::new(&self.target.bootstrap, &settings);
        worker.start();
        worker.ready().await;
        worker
    }

    /// Creates or updates the connector `Source`, `Checkpoint` or `Heartbeat`.
    async fn put(&self, worker: &Worker, connector: &str, settings: &[(&str, &str)]) {
        let class = format!("org.apache.kafka.connect.mirror.Mirror{connector}Connector");
        worker.put_config(connector, &[&self.config(&class)[..], settings].concat()).await;
    }

    fn config<'a>(&'a self, class: &'a str) -> Vec<(&'a str, &'a str)> {
        vec![
            ("connector.class", class),
            ("tasks.max", "2"),
            ("source.cluster.alias", &self.source_alias),
            ("target.cluster.alias", &self.target_alias),
            ("source.cluster.bootstrap.servers", &self.source.bootstrap),
            ("target.cluster.bootstrap.servers", &self.target.bootstrap),
            ("topics", &self.topic),
            ("copy.batches.enabled", if std::env::var_os(RECORDS_VARIABLE).is_some() { "false" } else { "true" }),
            ("heartbeats.replication.enabled", "false"),
            ("replication.factor", "1"),
            ("offset-syncs.topic.replication.factor", "1"),
            ("heartbeats.topic.replication.factor", "1"),
            ("checkpoints.topic.replication.factor", "1"),
            ("emit.checkpoints.interval.seconds", "1"),
            ("refresh.groups.interval.seconds", "1"),
            ("sync.group.offsets.enabled", "true"),
            ("sync.group.offsets.interval.seconds", "1"),
        ]
    }

    fn remote_topic(&self) -> String {
        if self.keeps_name { self.topic.clone() } else { format!("{}.{}", self.source_alias, self.topic) }
    }

    /// Returns records with these numbers, which go to the partitions in turn.
    fn records(&self, numbers: Range<usize>) -> Vec<ProducerRecord> {
        let record = |number: usize| ProducerRecord {
            partition: Some((number % self.partitions) as i32),
            ..ProducerRecord::keyed(self.topic.clone(), "key", Some(number.to_string().into()))
        };
        numbers.map(record).collect()
    }

    async fn write(&self, numbers: Range<usize>) {
        self.source.write(&self.records(numbers)).await;
    }

    /// Waits until each of these numbers is in the remote topic. Returns all of its numbers, by partition and offset.
    async fn wait_for_copies(&self, worker: &Worker, numbers: Range<usize>) -> Vec<usize> {
        let (topic, mut copies) = (self.remote_topic(), Vec::new());
        let is_complete = async || {
            copies = self.target.values(&topic).await.iter().flatten().map(|value| number(value)).collect();
            let distinct: std::collections::HashSet<_> = copies.iter().collect();
            numbers.clone().all(|number| distinct.contains(&number))
        };
        worker.eventually(&format!("{topic} has the records {numbers:?}"), is_complete).await;
        copies
    }

    /// Commits a group's offset for partition 0 in the source cluster.
    async fn commit(&self, group: &str, offset: i64) {
        let offsets = [(TopicPartition::new(&*self.topic, 0), offset)];
        self.source.backend().committed_offsets().commit(group, &offsets).await.unwrap();
    }

    /// Waits until a group's offset for the remote partition 0 is in this range.
    async fn wait_for_translation(&self, worker: &Worker, group: &str, range: Range<i64>) {
        let (offsets, remote) =
            (self.target.backend().committed_offsets(), TopicPartition::new(self.remote_topic(), 0));
        let is_in_range = async || {
            let committed = offsets.last_committed(group).await.unwrap_or_default();
            committed.iter().any(|(partition, committed)| *partition == remote && range.contains(&committed.offset))
        };
        worker.eventually(&format!("the offset of {group} in the target is in {range:?}"), is_in_range).await;
    }
}

fn number(value: &[u8]) -> usize {
    str::from_utf8(value).unwrap().parse().unwrap()
}

/// Returns the sum of a metric's series for the connector, or `None` if it has none.
async fn metric(worker: &Worker, connector: &str, name: &str) -> Option<f64> {
    let Body::Other(text) = worker.get("/metrics").await.body else { panic!("metrics are text") };
    let label = format!("connector=\"{connector}\"");
    let series = text.lines().filter(|line| line.starts_with(&format!("{name}{{")) && line.contains(&label));
    series.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).reduce(|sum, value| sum + value)
}

/// Returns everything that a copy must preserve, by key.
async fn contents(setup: &Setup, topic: &str) -> Vec<String> {
    let mut contents = Vec::new();
    let mut tail = TopicTail::new(&setup.backend(), topic, 2);
    tail.read(|it| contents.push(format!("{:?}", (&it.key, &it.value, &it.headers, it.timestamp, it.offset)))).await;
    contents.sort();
    contents
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_offsets_and_heartbeats_reach_the_target() {
    let flow = Flow::on_shared_broker(2).await;
    let binary_data = Bytes::from_static(b"\xff\x00\"");
    let headers = vec![("n".into(), Some("1".into())), ("n".into(), None), ("raw".into(), Some(binary_data.clone()))];
    let record = |partition, key, value| ProducerRecord {
        topic: flow.topic.clone().into(),
        partition: Some(partition),
        key,
        value,
        headers: headers.clone(),
        timestamp: Some(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 - 5000),
    };
    let (empty, data) = (Some(Bytes::new()), Some(binary_data));
    let records = [record(0, data.clone(), None), record(0, None, empty.clone()), record(1, empty, data)];
    flow.source.write(&records).await;
    let group = unique("group");
    flow.commit(&group, 2).await;

    // The worker's converters would change the keys, values and headers.
    let worker = flow.start_worker(&[("value.converter", "org.apache.kafka.connect.json.JsonConverter")]).await;
    for connector in ["Source", "Checkpoint", "Heartbeat"] {
        flow.put(&worker, connector, &[("groups", &group)]).await;
    }
    // This connector's producer holds back its records, so that it has a lag.
    let class = flow.config("MirrorSourceConnector");
    let held = [("source.cluster.alias", &*unique("held")), ("producer.override.linger.ms", "600000")];
    let without_syncs = [("emit.offset-syncs.enabled", "false")];
    worker.put_config("held", &[&class[..], &held, &without_syncs].concat()).await;

    let copied = async || metric(&worker, "Source", "kafka_connect_mirror_records_total").await == Some(3.0);
    worker.eventually("the records are copied", copied).await;
    assert_eq!(contents(&flow.target, &flow.remote_topic()).await, contents(&flow.source, &flow.topic).await);
    flow.wait_for_translation(&worker, &group, 2..3).await;
    let stored = json!({
        "partition": {"cluster": flow.source_alias, "partition": 0, "topic": flow.topic},
        "offset": {"offset": 1},
    });
    let is_stored = async || {
        let reply = worker.get("/connectors/Source/offsets").await;
        reply.body.json()["offsets"].as_array().is_some_and(|offsets| offsets.contains(&stored))
    };
    worker.eventually("the offset of the last copied record is stored", is_stored).await;
    let is_ours = |key: &Bytes| key.ends_with(flow.target_alias.as_bytes());
    let beats = async || flow.target.records("heartbeats").await.iter().any(|(key, _)| key.iter().any(is_ours));
    worker.eventually("there is a heartbeat", beats).await;

    for (connector, lag) in [("Source", 0), ("held", 3)] {
        let has_lag = async || {
            let health = worker.get(&format!("/connectors/{connector}/health")).await;
            health.body.json()["summary"]["lag_records"] == lag
                && metric(&worker, connector, "kafka_connect_mirror_lag_records").await == Some(f64::from(lag))
        };
        worker.eventually(&format!("{connector} has a lag of {lag}"), has_lag).await;
    }
    assert!(metric(&worker, "held", "kafka_connect_source_task_lag_seconds").await >= Some(5.0));
    let is_described = async || {
        let describe =
            tokio::process::Command::new(binary()).args(["describe", "held", "--url", worker.url()]).output();
        let text = String::from_utf8(describe.await.unwrap().stdout).unwrap();
        text.contains("lag ") && text.contains("3 records") && text.contains("ByteArrayConverter")
    };
    worker.eventually("the command line shows the lag and the converter", is_described).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn defaults_copy_only_committed_records_to_a_single_broker() {
    let flow = Flow::on_shared_broker(1).await;
    let (id, timeout) = (unique("producer"), Duration::from_secs(60));
    let writer = flow.source.backend().transactional_writer(&Default::default(), &id, timeout).await.unwrap();
    writer.begin().unwrap();
    writer.send(&flow.records(0..1)).await.unwrap();
    writer.abort(timeout).await.unwrap();
    flow.write(1..2).await;

    let worker = flow.start_worker(&[]).await;
    let mut flows = Vec::new();
    for (setting, expected) in [
        (("copy.batches.enabled", "true"), &[1][..]),
        (("copy.batches.enabled", "false"), &[1]),
        (("consumer.isolation.level", "read_uncommitted"), &[0, 1]),
    ] {
        let flow = Flow { source_alias: unique("a"), ..flow.clone() };
        let mut config = flow.config("MirrorSourceConnector");
        config.retain(|(name, _)| !name.ends_with("replication.factor"));
        config.push(setting);

        worker.put_config(&flow.source_alias, &config).await;
        flows.push((flow, expected));
    }

    for (flow, expected) in flows {
        assert_eq!(flow.wait_for_copies(&worker, 1..2).await, expected);
    }
}

/// The slow tests in `migration` follow the whole guide on two brokers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cut_over_moves_a_group_to_its_exact_offset() {
    let flow = Flow::on_shared_broker(1).await;
    let group = unique("group");
    flow.write(0..50).await;
    flow.commit(&group, 37).await;

    // Without the first ten records, each copy has a lower offset than its original.
    let mut first_kept = TopicPartitionList::new();
    first_kept.add_partition_offset(&flow.topic, 0, Offset::Offset(10)).unwrap();

    let admin: AdminClient<DefaultClientContext> =
        ClientConfig::new().set("bootstrap.servers", &flow.source.bootstrap).create().unwrap();
    admin.delete_records(&first_kept, &AdminOptions::new()).await.unwrap();

    let worker = flow.start_worker(&[]).await;
    for connector in ["Source", "Checkpoint"] {
        flow.put(&worker, connector, &[("groups", &group), ("sync.group.offsets.enabled", "false")]).await;
    }
    flow.wait_for_copies(&worker, 10..50).await;

    let mut command = tokio::process::Command::new(binary());
    command.args(["cutover", "--compare", "--quiet-period", "1s", "--wait", "90s"]);
    command.args(["--group", &group, "--url", worker.url()]).kill_on_drop(true);

    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{output:?}\n{}", worker.log_tail());

    flow.wait_for_translation(&worker, &group, 27..28).await;
}
