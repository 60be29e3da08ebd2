//! Follows the guide "Move to another Kafka cluster" on two brokers, with a file and with connectors in a cluster.

mod applications;
mod streams;

use std::collections::BTreeSet;
use std::fs;
use std::process::Stdio;

use connect_backend::{NewTopic, TopicPartition};
use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::client::DefaultClientContext;
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use serde_json::Value;
use tokio::process::Command;

use crate::support::broker::{Broker, BrokerOptions};
use crate::support::node::Setup;
use crate::support::process::{Worker, binary, free_port};
use applications::{Consumed, LiveGroup, PARTITIONS, Producers, numbered, read};

/// The topics that the producers write to.
const BUSY_TOPICS: [&str; 3] = ["orders", "payments", "customers"];

/// The settings from the guide, and those for a single broker and for short waits.
const CONNECTOR_SETTINGS: [(&str, &str); 8] = [
    ("replication.policy.class", "org.apache.kafka.connect.mirror.IdentityReplicationPolicy"),
    ("use.defaults.from", "source"),
    ("replication.factor", "1"),
    ("offset-syncs.topic.replication.factor", "1"),
    ("checkpoints.topic.replication.factor", "1"),
    ("emit.checkpoints.interval.seconds", "1"),
    ("refresh.groups.interval.seconds", "1"),
    ("sync.group.offsets.interval.seconds", "1"),
];

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    File,
    Connectors,
}

struct Move {
    source: Setup,
    target: Setup,
    mode: Mode,
    worker: Worker,
    source_broker: Broker,
    _target_broker: Broker,
}

impl Move {
    /// Creates the topics and starts the copy. Only the source compacts, so that the offsets differ.
    async fn start(mode: Mode, is_exactly_once: bool, syncs_groups: bool) -> Move {
        let broker = |backoff_ms: u32| {
            let properties = vec![format!("log.cleaner.backoff.ms={backoff_ms}")];
            Broker::start_with(BrokerOptions { properties, ..BrokerOptions::default() })
        };
        let (source_broker, target_broker) = tokio::join!(broker(200), broker(86_400_000));
        let source = Setup::on(source_broker.bootstrap());
        let target = Setup::on(target_broker.bootstrap());

        let compaction = [("cleanup.policy", "compact"), ("segment.ms", "500"), ("min.cleanable.dirty.ratio", "0.01")];
        let config = compaction.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let customers = NewTopic { name: "customers".into(), partitions: PARTITIONS, replication_factor: 1, config };
        source.backend().admin().create_topic(&customers).await.unwrap();
        for topic in ["orders", "payments", "refunds"] {
            source.create_topic(topic, PARTITIONS).await;
        }

        let exactly_once = if is_exactly_once { "enabled" } else { "disabled" };
        let worker_settings = [("exactly.once.source.support", exactly_once), ("offset.flush.interval.ms", "3000")];
        let sync = ("sync.group.offsets.enabled", if syncs_groups { "true" } else { "false" });
        let connector_settings = [&CONNECTOR_SETTINGS[..], &[sync]].concat();

        let worker = match mode {
            Mode::File => start_from_file(&source, &target, &worker_settings, &connector_settings),
            Mode::Connectors => start_connectors(&source, &target, &worker_settings, &connector_settings).await,
        };
        Move { source, target, mode, worker, source_broker, _target_broker: target_broker }
    }

    /// Runs a command on the flow, and returns its exit code and its JSON output.
    async fn run(&self, line: &str) -> (i32, Value) {
        let mut command = Command::new(binary());
        command.args(line.split(' ')).arg("--json").stdin(Stdio::null()).kill_on_drop(true);
        match self.mode {
            Mode::File => command.arg("--file").arg(self.worker.properties()),
            Mode::Connectors => command.args(["--url", self.worker.url()]),
        };

        let output = command.output().await.unwrap();
        let json = serde_json::from_slice(&output.stdout);
        (output.status.code().unwrap(), json.unwrap_or_else(|_| panic!("{output:?}\n{}", self.worker.log_tail())))
    }

    async fn cut_over(&self, options: &str) -> Value {
        let (code, report) = self.run(&format!("cutover --quiet-period 1s --wait 90s{options}")).await;
        assert!(code == 0 && report["safe"] == true, "{report:#}\n{}", self.worker.log_tail());

        report
    }

    async fn assert_refused(&self, options: &str, kind: &str, reason: &str) -> Value {
        let (code, report) = self.run(&format!("cutover --quiet-period 1s{options}")).await;
        let mut problems = report["status"]["problems"].as_array().unwrap().iter();
        let has_reason = problems.any(|it| it["kind"] == kind && it["message"].as_str().unwrap().contains(reason));

        assert!(code == 3 && has_reason && report["changed_groups"][0].is_null(), "{reason}: {report:#}");
        report
    }

    async fn wait_for_more_copies(&self) {
        for topic in BUSY_TOPICS {
            let wanted = self.target.count(topic).await + 200;
            self.worker
                .eventually(&format!("{topic} is copied"), async || self.target.count(topic).await >= wanted)
                .await;
        }
    }

    /// Lets a group without members read the first records of each partition of a topic.
    async fn consume(&self, group: &str, topic: &str, count: usize) -> Consumed {
        let mut consumed = Consumed::new();
        for (id, records) in read(&self.source, topic).await {
            let last = records.iter().take(count).next_back();
            let offsets = [(id.clone(), last.map_or(0, |(offset, _)| offset + 1))];

            self.source.backend().committed_offsets().commit(group, &offsets).await.unwrap();
            consumed.insert(id, last.map(|(_, number)| *number));
        }
        consumed
    }

    async fn target_offsets(&self, group: &str) -> Vec<(TopicPartition, i64)> {
        let mut offsets = self.target.backend().committed_offsets().all(group).await.unwrap();
        offsets.sort();

        offsets
    }

    /// Checks what a group reads from its offsets in the target, given what it has read in the source.
    async fn assert_continues(&self, group: &str, consumed: &Consumed, is_exactly_once: bool) {
        let offsets = self.target_offsets(group).await;
        assert!(offsets.iter().map(|(id, _)| id).eq(consumed.keys()), "{group}: {offsets:?}");

        for (id, committed) in offsets {
            let originals = read(&self.source, &id.topic).await.remove(&id).unwrap();
            let copies = read(&self.target, &id.topic).await.remove(&id).unwrap();
            let next: Vec<usize> = copies.iter().filter(|(offset, _)| *offset >= committed).map(|it| it.1).collect();

            let upcoming: BTreeSet<usize> = next.iter().copied().collect();
            for (_, number) in originals.iter().filter(|(_, number)| Some(*number) > consumed[&id]) {
                assert!(upcoming.contains(number), "{group} skips record {number} of {id}");
            }

            let mut seen = BTreeSet::new();
            for number in next.iter().filter(|number| !seen.insert(**number) || Some(**number) <= consumed[&id]) {
                let has_two_copies = copies.iter().filter(|(_, copy)| copy == number).count() > 1;
                assert!(!is_exactly_once && has_two_copies, "{group} repeats record {number} of {id}");
            }
        }
    }
}

type Settings<'a> = &'a [(&'a str, &'a str)];

fn start_from_file(source: &Setup, target: &Setup, worker: Settings, connectors: Settings) -> Worker {
    let mut lines = vec![
        "clusters=A,B\nA->B.enabled=true\nemit.heartbeats.enabled=false".to_owned(),
        format!("A.bootstrap.servers={}\nB.bootstrap.servers={}", source.bootstrap, target.bootstrap),
        format!("A.consumer.isolation.level=read_committed\nlisteners=http://127.0.0.1:{}", free_port()),
        "offset.storage.partitions=1\nstatus.storage.partitions=1".to_owned(),
    ];
    lines.extend(["config", "offset", "status"].map(|topic| format!("{topic}.storage.replication.factor=1")));
    lines.extend(worker.iter().map(|(name, value)| format!("B.{name}={value}")));
    lines.extend(connectors.iter().map(|(name, value)| format!("{name}={value}")));

    let mut process = Worker::new("unused:1", &[]);
    fs::write(process.properties(), lines.join("\n")).unwrap();
    process.set_program(&[&binary(), "mirror"]);
    process.start();
    process
}

async fn start_connectors(source: &Setup, target: &Setup, worker: Settings<'_>, connectors: Settings<'_>) -> Worker {
    let mut process = Worker::new(&target.bootstrap, worker);
    process.start();
    process.ready().await;

    for (name, class) in [("copy", "MirrorSourceConnector"), ("groups", "MirrorCheckpointConnector")] {
        let own = [
            ("connector.class", class),
            ("source.cluster.alias", "A"),
            ("target.cluster.alias", "B"),
            ("source.cluster.bootstrap.servers", &source.bootstrap),
            ("target.cluster.bootstrap.servers", &target.bootstrap),
            ("source.consumer.isolation.level", "read_committed"),
        ];
        process.put_config(name, &[&own[..], connectors].concat()).await;
    }
    process
}

async fn follow_the_guide(mode: Mode, is_exactly_once: bool) {
    // One of the two runs also has the checkpoint connector commit offsets.
    let mut flow = Move::start(mode, is_exactly_once, mode == Mode::Connectors).await;
    let producers = Producers::start(&flow.source);
    let live = LiveGroup::start(&flow.source, "live", "classic", &BUSY_TOPICS);
    let early = LiveGroup::start(&flow.source, "early", "consumer", &["orders"]);

    flow.wait_for_more_copies().await;
    let mut behind = Consumed::new();
    for topic in BUSY_TOPICS {
        behind.extend(flow.consume("behind", topic, 33).await);
    }
    let idle = flow.consume("idle", "refunds", 0).await;

    for _ in 0..2 {
        flow.worker.kill().await;
        flow.worker.start();
        flow.wait_for_more_copies().await;
    }
    let is_compacted = async || {
        let kept: usize = read(&flow.source, "customers").await.values().map(Vec::len).sum();
        (kept as i64) < flow.source.count("customers").await / 2
    };
    flow.worker.eventually("the source is compacted", is_compacted).await;

    let (code, status) = flow.run("mirror-status").await;
    assert!(code == 0 && status["groups"].as_array().unwrap().len() == 4, "{status:#}");
    flow.assert_refused(" --dry-run --allow-writes", "active", "group live is still active").await;
    flow.assert_refused(" --group early --allow-writes", "active", "group early is still active").await;

    // One group moves while the producers still write.
    let early = early.stop();
    flow.assert_refused(" --group early", "writing", "producers still write to orders-").await;
    flow.cut_over(" --group early --allow-writes --compare").await;

    // The connector would find this topic only after ten minutes.
    flow.source.create_topic("returns", PARTITIONS).await;
    flow.source.write(&numbered("returns", 0..20)).await;
    let new = flow.consume("new", "returns", 4).await;

    producers.stop().await;
    let live = live.stop();
    let report = flow.cut_over(" --compare --moved early").await;
    assert_eq!(report["comparison"].as_array().unwrap().len(), 5 * PARTITIONS as usize, "{report:#}");

    let groups = [("live", live), ("early", early), ("behind", behind), ("idle", idle), ("new", new)];
    for (group, consumed) in &groups {
        flow.assert_continues(group, consumed, is_exactly_once).await;
    }

    // Neither another run nor the checkpoint connector's last round does any harm.
    flow.cut_over("").await;
    assert!(flow.worker.terminate().await.success(), "{}", flow.worker.log_tail());

    for (group, consumed) in &groups {
        flow.assert_continues(group, consumed, is_exactly_once).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts two brokers"]
async fn with_exactly_once_no_group_skips_or_repeats_a_record() {
    follow_the_guide(Mode::File, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts two brokers"]
async fn without_exactly_once_groups_repeat_only_records_with_two_copies() {
    follow_the_guide(Mode::Connectors, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts two brokers"]
async fn active_group_deleted_copy_and_unreachable_broker_are_refused() {
    let flow = Move::start(Mode::File, false, false).await;
    flow.source.write(&numbered("orders", 0..100)).await;
    flow.consume("behind", "orders", 10).await;
    flow.cut_over(" --dry-run").await;

    let live = LiveGroup::start(&flow.source, "live", "classic", &["orders"]);
    let has_read = async || !flow.source.backend().committed_offsets().all("live").await.unwrap().is_empty();
    flow.worker.eventually("the group has committed", has_read).await;
    flow.assert_refused("", "active", "group live is still active in cluster A: it has members").await;
    live.stop();

    // A consumer that is started too early resets its offsets to the end.
    let at_end = [(TopicPartition::new("orders", 0), 50)];
    flow.target.backend().committed_offsets().commit("live", &at_end).await.unwrap();
    flow.consume("live", "orders", 10).await;
    flow.assert_refused("", "target", "is 40 beyond its translation").await;
    flow.cut_over(" --dry-run --moved live").await;

    let mut first_kept = TopicPartitionList::new();
    first_kept.add_partition_offset("orders", 1, Offset::Offset(1)).unwrap();
    let admin: AdminClient<DefaultClientContext> =
        ClientConfig::new().set("bootstrap.servers", &flow.target.bootstrap).create().unwrap();
    admin.delete_records(&first_kept, &AdminOptions::new()).await.unwrap();

    flow.assert_refused("", "lost", "orders-1 from offset 0").await;
    flow.assert_refused(" --compare", "different", "orders-1 has other records (1 missing").await;

    flow.source_broker.stop();
    flow.assert_refused("", "unavailable", &format!("cluster A at {}", flow.source.bootstrap)).await;
    assert!(flow.target_offsets("behind").await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts two brokers"]
async fn record_without_a_timestamp_equals_its_copy() {
    let flow = Move::start(Mode::File, true, false).await;
    flow.source.write(&numbered("orders", 0..10)).await;

    // The backend's writers reject such a record.
    let producer: FutureProducer =
        ClientConfig::new().set("bootstrap.servers", &flow.source.bootstrap).create().unwrap();
    producer.send(FutureRecord::to("orders").key("k").payload("10").timestamp(-1), None).await.unwrap();

    flow.cut_over(" --compare").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts two brokers"]
async fn mirror_whose_process_has_ended_is_not_shown_as_copying() {
    let mut flow = Move::start(Mode::File, false, false).await;
    let file = flow.worker.properties().display().to_string();

    flow.source.write(&numbered("orders", 0..10)).await;
    flow.cut_over(" --dry-run").await;
    flow.worker.terminate().await;
    flow.source.write(&numbered("orders", 10..20)).await;
    super::halted::wait_for_state(&flow.worker, &["--file", &file], "unassigned").await;

    flow.worker.start();
    flow.cut_over(" --dry-run").await;
    flow.worker.kill().await;
    flow.source.write(&numbered("orders", 20..30)).await;
    super::halted::wait_for_state(&flow.worker, &["--file", &file], "unreachable").await;

    let (code, report) = flow.run("cutover --quiet-period 1s --dry-run").await;
    let mut topics = report["status"]["topics"].as_array().unwrap().iter();
    assert!(code == 3 && topics.any(|topic| topic["mirror_state"] == "unreachable"), "{report:#}");
}
