//! Moves a Kafka Streams application with state. The file and the commands are read from the guide.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::{Child, Command};

use super::applications::{PARTITIONS, numbered};
use crate::mirror::number;
use crate::support::broker::{Broker, BrokerOptions};
use crate::support::docs::read_page;
use crate::support::kafka_lib;
use crate::support::node::Setup;
use crate::support::process::{Worker, binary, free_port, holds_within};

const GUIDE: &str = "docs/guides/move-cluster.md";
const COUNTS_TOPIC: &str = "order-counts";
const COUNTING_TIMEOUT: Duration = Duration::from_secs(180);

/// Returns a file with the guide's first blocks of settings, adapted to clusters of one broker.
fn file_from_guide(blocks: usize, source: &Setup, target: &Setup) -> String {
    let guide = read_page(GUIDE).replace("kafka-a:9092", &source.bootstrap).replace("kafka-b:9092", &target.bootstrap);
    let blocks = guide.split("```properties\n").skip(1).take(blocks);
    let mut lines: Vec<String> = blocks.map(|block| block.split("```").next().unwrap().to_owned()).collect();

    lines.push(format!("listeners=http://127.0.0.1:{}\nreplication.factor=1", free_port()));
    lines.extend(["config", "offset", "status"].map(|name| format!("{name}.storage.replication.factor=1")));
    lines.extend(["offset-syncs", "checkpoints", "heartbeats"].map(|it| format!("{it}.topic.replication.factor=1")));
    lines.join("\n")
}

/// Runs the command of a step in the guide's table, and returns its exit code and its output.
async fn run_step(step: usize, file: &Path) -> (i32, String) {
    let guide = read_page(GUIDE);
    let row = guide.lines().find(|line| line.starts_with(&format!("| {step}. "))).unwrap();
    let words = row.split('`').nth(1).unwrap().split(' ').skip(1);
    let arguments = words.map(|word| if word == "mm2.properties" { file.to_str().unwrap() } else { word });

    let output = Command::new(binary()).args(arguments).kill_on_drop(true).output().await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    println!("step {step}:\n{text}");

    (output.status.code().unwrap(), text)
}

fn start_application(cluster: &Setup, state_directory: &Path) -> Child {
    let jars = kafka_lib::fetched("tests/streams/pom.xml", "streams").unwrap();

    let mut command = Command::new("java");
    command.args(["-Xmx256m", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]);
    command.arg("-cp").arg(jars.join("*")).arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/streams/Totals.java"));
    command.arg(&cluster.bootstrap).arg(state_directory);

    command.stdin(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
}

async fn stop_application(mut application: Child) {
    drop(application.stdin.take());

    assert!(application.wait().await.unwrap().success());
}

/// Waits until the last count of each digit is right for this many orders.
async fn wait_for_counts(cluster: &Setup, orders: usize) {
    let mut counts = BTreeMap::new();
    let are_right = async || {
        for (key, value) in cluster.records(COUNTS_TOPIC).await {
            counts.insert(key, number(&value.unwrap()));
        }
        counts.values().eq(&[orders / 10; 10])
    };

    assert!(holds_within(COUNTING_TIMEOUT, are_right).await, "{orders} orders: {counts:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts two brokers, and downloads Kafka Streams"]
async fn application_keeps_its_counts() {
    let start_broker = || Broker::start_with(BrokerOptions::default());
    let (source_broker, target_broker) = tokio::join!(start_broker(), start_broker());
    let source = Setup::on(source_broker.bootstrap());
    let target = Setup::on(target_broker.bootstrap());
    source.create_topic("orders", PARTITIONS).await;
    source.create_topic(COUNTS_TOPIC, 1).await;

    let mut mirror = Worker::new("unused:1", &[]);
    let file = mirror.properties();
    let state_directory = mirror.directory().join("state");

    let application = start_application(&source, &state_directory);
    source.write(&numbered("orders", 0..1000)).await;
    wait_for_counts(&source, 1000).await;

    // Without the settings for Kafka Streams, the state would stay behind.
    fs::write(&file, file_from_guide(1, &source, &target)).unwrap();
    let (code, output) = run_step(6, &file).await;
    assert!(code == 3 && output.contains("totals-counts-changelog; add them"));

    fs::write(&file, file_from_guide(2, &source, &target)).unwrap();
    mirror.set_program(&[&binary(), "mirror"]);
    mirror.start();

    let has_caught_up = async || run_step(2, &file).await.1.matches(" complete").count() == 4;
    mirror.eventually("all topics are copied", has_caught_up).await;
    source.write(&numbered("orders", 1000..2000)).await;
    wait_for_counts(&source, 2000).await;
    mirror.eventually("the new records are copied", has_caught_up).await;

    let (_, output) = run_step(4, &file).await;
    assert!(output.matches("problem: ").count() == 1 && output.contains("group totals is still active"));

    // The application has to find these orders in the target.
    stop_application(application).await;
    source.write(&numbered("orders", 2000..2100)).await;

    assert_eq!(run_step(6, &file).await.0, 0, "{}", mirror.log_tail());
    assert!(mirror.terminate().await.success(), "{}", mirror.log_tail());
    source_broker.stop();

    fs::remove_dir_all(state_directory.join("totals")).unwrap();
    let application = start_application(&target, &state_directory);
    target.write(&numbered("orders", 2100..2500)).await;
    wait_for_counts(&target, 2500).await;

    // Repeated records would have raised the counts further.
    stop_application(application).await;
    wait_for_counts(&target, 2500).await;
}
