//! Brokers with other limits than Kafka's defaults: the worker keeps to them, or names the setting that has to change.

use std::fs;
use std::time::Duration;

use connect_extent::has_turn;
use connect_node::backend::{ClientSettings, NewTopic, open};
use serde_json::{Value, json};

use crate::support::broker::{Broker, Security};
use crate::support::process::{Worker, random_moment};
use crate::support::unique;

async fn broker(properties: &[&str]) -> Broker {
    let properties = properties.iter().map(|line| (*line).to_owned()).collect();
    Broker::start_with(Security { properties, ..Security::default() }).await
}

async fn worker(broker: &Broker) -> Worker {
    let mut worker = Worker::new(broker.bootstrap(), &[]);
    worker.start();
    worker.ready().await;
    worker
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_keeps_to_the_limits_of_its_brokers() {
    /// Longer than the brokers remember a transactional id that is not used.
    const QUIET_WEEK: Duration = Duration::from_secs(2);
    if !has_turn(11) {
        return;
    }
    let broker = broker(&[
        "transactional.id.expiration.ms=500",
        "transaction.remove.expired.transaction.cleanup.interval.ms=100",
        "transaction.max.timeout.ms=20000",
        "message.max.bytes=200000",
    ])
    .await;
    let worker = worker(&broker).await;
    let (input, output) = (worker.directory().join("input"), worker.directory().join("output"));
    // Several batches of the client's own size.
    let lines: String = (0..30_000).map(|number| format!("{number:099}\n")).collect();
    fs::write(&input, &lines).unwrap();
    let (file, copy, topic) = (input.display().to_string(), output.display().to_string(), unique("limits"));
    let source = [("connector.class", "FileStreamSource"), ("file", &*file), ("topic", &*topic)];
    worker.put("lines", &source).await;
    worker.put("copy", &[("connector.class", "FileStreamSink"), ("file", &copy), ("topics", &topic)]).await;
    let copied = async || fs::metadata(&output).is_ok_and(|copy| copy.len() >= lines.len() as u64);
    worker.eventually("all lines are copied", copied).await;
    assert!(fs::read_to_string(&output).unwrap() == lines, "each line once, in order");
    for size in ["1001", "1002", "1003"] {
        random_moment(QUIET_WEEK).await;
        // It is written, or this fails.
        worker.put("lines", &[&source[..], &[("batch.size", size)]].concat()).await;
    }
    worker.eventually("all run", async || worker.states("lines").await == ["RUNNING"; 2]).await;
    assert!(!worker.log().contains("ERROR"), "{}", worker.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_waits_until_somebody_makes_its_topic_where_no_broker_does() {
    if !has_turn(13) {
        return;
    }
    let broker = broker(&["auto.create.topics.enable=false"]).await;
    let worker = worker(&broker).await;
    let (input, output) = (worker.directory().join("input"), worker.directory().join("output"));
    let lines = "one\ntwo\nthree\n";
    fs::write(&input, lines).unwrap();
    let (file, copy, topic) = (input.display().to_string(), output.display().to_string(), unique("missing"));
    worker.put("lines", &[("connector.class", "FileStreamSource"), ("file", &file), ("topic", &topic)]).await;
    worker.put("copy", &[("connector.class", "FileStreamSink"), ("file", &copy), ("topics", &topic)]).await;
    let waits = async || worker.log().contains("records wait for a topic or partition that the brokers do not know");
    worker.eventually("its records wait", waits).await;
    for remedy in ["topic.creation.default.partitions", "when the task is restarted"] {
        assert!(worker.log().contains(remedy), "{}", worker.log_tail());
    }
    let runs = async |connector: &str| {
        let is_running = async || worker.states(connector).await == ["RUNNING"; 2];
        worker.eventually(&format!("{connector} runs"), is_running).await;
    };
    runs("lines").await;
    let new = NewTopic { name: topic, partitions: 1, replication_factor: 1, config: Default::default() };
    open(broker.bootstrap(), &ClientSettings::new()).unwrap().admin().create_topic(&new).await.unwrap();
    let copied = async || fs::read_to_string(&output).is_ok_and(|copy| copy == lines);
    worker.eventually("the lines are copied, each once", copied).await;
    for connector in ["lines", "copy"] {
        runs(connector).await;
    }
}

/// A single broker whose administrator has lowered the number of replicas for offsets alone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_that_cannot_keep_transactions_are_told_what_to_change() {
    const SETTING: &str = "transaction.state.log.replication.factor";
    if !has_turn(15) {
        return;
    }
    let broker = broker(&[&format!("{SETTING}=3")]).await;
    let worker = worker(&broker).await;
    let message = |body: &Value| body["message"].as_str().unwrap_or_default().to_owned();
    let named = async || message(worker.get("/health").await.body.json()).contains(SETTING);
    worker.eventually("/health names the setting", named).await;
    let config = json!({"connector.class": "FileStreamSource", "topic": "t"});
    let refused = async || {
        let refused = worker.call("PUT", "/connectors/refused/config", Some(&config)).await.unwrap();
        assert_eq!(refused.status, 503, "{refused:?}");
        message(refused.body.json()).contains(SETTING)
    };
    worker.eventually("a refusal names it as well", refused).await;
    let told = worker.log().lines().filter(|line| line.contains("ERROR") && line.contains(SETTING)).count();
    assert_eq!(told, 1, "once, and not with each attempt: {}", worker.log_tail());
}
