//! Tests that the worker either respects non-default broker limits or reports which setting must change. Also tests the
//! worker's own limits on connector configurations.

use std::fs;
use std::time::Duration;

use connect_backend::{ClientSettings, NewTopic, ProducerRecord, open};
use serde_json::{Value, json};

use crate::support::broker::{Broker, BrokerOptions};
use crate::support::node::Setup;
use crate::support::process::{Worker, sleep_for};
use crate::support::unique;

async fn broker(properties: &[&str]) -> Broker {
    let properties = properties.iter().map(|line| (*line).to_owned()).collect();
    Broker::start_with(BrokerOptions { properties, ..BrokerOptions::default() }).await
}

async fn worker(broker: &Broker) -> Worker {
    let mut worker = Worker::new(broker.bootstrap(), &[]);
    worker.start();
    worker.ready().await;
    worker
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn worker_respects_broker_limits() {
    /// A pause that is longer than the broker's expiration time for an unused transactional id.
    const IDLE_PERIOD: Duration = Duration::from_secs(2);
    let broker = broker(&[
        "transactional.id.expiration.ms=500",
        "transaction.remove.expired.transaction.cleanup.interval.ms=100",
        "transaction.max.timeout.ms=20000",
        "message.max.bytes=200000",
    ])
    .await;
    let worker = worker(&broker).await;
    let (input, output) = (worker.directory().join("input"), worker.directory().join("output"));
    // Enough data for several producer batches at the client's default size.
    let lines: String = (0..30_000).map(|number| format!("{number:099}\n")).collect();
    fs::write(&input, &lines).unwrap();
    let (file, output_path, topic) = (input.display().to_string(), output.display().to_string(), unique("limits"));
    let source = [("connector.class", "FileStreamSource"), ("file", &*file), ("topic", &*topic)];
    worker.put_config("lines", &source).await;
    worker
        .put_config("copy", &[("connector.class", "FileStreamSink"), ("file", &output_path), ("topics", &topic)])
        .await;
    let copied = async || fs::metadata(&output).is_ok_and(|metadata| metadata.len() >= lines.len() as u64);
    worker.eventually("all lines are copied", copied).await;
    assert!(fs::read_to_string(&output).unwrap() == lines, "each line should be copied once, in order");
    for batch_size in ["1001", "1002", "1003"] {
        sleep_for(IDLE_PERIOD).await;
        // `put_config` panics if the write fails.
        worker.put_config("lines", &[&source[..], &[("batch.size", batch_size)]].concat()).await;
    }
    worker
        .eventually("the connector and its task are running", async || worker.states("lines").await == ["RUNNING"; 2])
        .await;
    assert!(!worker.log().contains("ERROR"), "{}", worker.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn source_waits_for_topic_when_auto_creation_is_off() {
    let broker = broker(&["auto.create.topics.enable=false"]).await;
    let worker = worker(&broker).await;
    let (input, output) = (worker.directory().join("input"), worker.directory().join("output"));
    let lines = "one\ntwo\nthree\n";
    fs::write(&input, lines).unwrap();
    let (file, copy, topic) = (input.display().to_string(), output.display().to_string(), unique("missing"));
    worker.put_config("lines", &[("connector.class", "FileStreamSource"), ("file", &file), ("topic", &topic)]).await;
    worker.put_config("copy", &[("connector.class", "FileStreamSink"), ("file", &copy), ("topics", &topic)]).await;
    let is_waiting = async || worker.log().contains("records are waiting for a topic or partition that does not exist");
    worker.eventually("the source waits for the topic", is_waiting).await;
    for remedy in ["topic.creation.default.partitions", "restart the task to recreate a deleted topic"] {
        assert!(worker.log().contains(remedy), "{}", worker.log_tail());
    }
    let wait_until_running = async |connector: &str| {
        let is_running = async || worker.states(connector).await == ["RUNNING"; 2];
        worker.eventually(&format!("{connector} is running"), is_running).await;
    };
    wait_until_running("lines").await;
    let new_topic = NewTopic { name: topic, partitions: 1, replication_factor: 1, config: Default::default() };
    open(broker.bootstrap(), &ClientSettings::new()).unwrap().admin().create_topic(&new_topic).await.unwrap();
    let copied = async || fs::read_to_string(&output).is_ok_and(|copy| copy == lines);
    worker.eventually("each line is copied once", copied).await;
    for connector in ["lines", "copy"] {
        wait_until_running(connector).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn huge_tasks_max_is_rejected_and_a_stored_one_fails_only_its_connector() {
    const HUGE: &str = "2147483647";
    let setup = Setup::memory().with_long_shutdown_timeouts();
    let node = setup.start().await;
    let sink =
        |tasks| [("connector.class", "FileStreamSink"), ("file", "/dev/null"), ("topics", "t"), ("tasks.max", tasks)];
    let rejected = node.put_config("new", &sink(HUGE)).await;
    assert_eq!(rejected.status, 400, "{rejected:?}");
    assert!(rejected.body.json()["message"].as_str().unwrap().contains("at most 10000 tasks"), "{rejected:?}");

    // Store the configurations directly, as an older release or a Java worker would have.
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("lines");
    fs::write(&file, "").unwrap();
    let stored = |name: &str, class: &str| {
        let config = json!({
            "name": name, "connector.class": class, "file": file, "topic": "t", "topics": "t", "tasks.max": HUGE
        });
        let (key, value) = (format!("connector-{name}"), json!({"properties": config}).to_string());
        ProducerRecord::keyed(setup.get("config.storage.topic"), key, Some(value.into()))
    };
    let classes = [("fixed", "FileStreamSink"), ("deleted", "FileStreamSink"), ("single", "FileStreamSource")];
    setup.write(&classes.map(|(name, class)| stored(name, class))).await;
    for name in ["fixed", "deleted"] {
        let status = node.wait_for_state(name, None, "FAILED").await;
        assert!(status["trace"].as_str().unwrap().contains("lower tasks.max"), "{status}");
    }
    node.wait_until_running("single", 1).await;
    assert_eq!(node.put_config("fixed", &sink("2")).await.status, 200);
    node.wait_until_running("fixed", 2).await;
    node.delete("deleted").await;
    node.stop().await;
}

/// The CPU time that a worker has used, in clock ticks. Unlike wall time, it hardly depends on the machine's load.
fn cpu_ticks(worker: &Worker) -> u64 {
    let stat = fs::read_to_string(format!("/proc/{}/stat", worker.pid())).unwrap();
    let fields = stat.rsplit_once(')').unwrap().1.split_whitespace();
    // Add `utime` and `stime`.
    fields.skip(11).take(2).map(|ticks| ticks.parse::<u64>().unwrap()).sum()
}

/// Returns a request that creates a stopped connector with `count` items of one kind, and the expected status.
fn large_request(kind: &str, count: usize) -> (Value, u16) {
    let mut config = json!({"connector.class": "FileStreamSink", "topics": "t"});
    let names = (0..count).map(|number| format!("k{number}"));
    match kind {
        "settings" => names.for_each(|name| config[name] = json!("v")),
        "nulls" => names.for_each(|name| config[name] = Value::Null),
        "topics" => config["topics"] = json!(names.collect::<Vec<_>>().join(",")),
        _ => {
            config = json!({"connector.class": "DatagenSource", "topic": "t", "template": "users"});
            names.for_each(|name| config[format!("field.{name}")] = json!("v"));
        }
    }
    let status = if matches!(kind, "settings" | "topics") { 201 } else { 400 };
    (json!({"name": format!("{kind}{count}"), "initial_state": "STOPPED", "config": config}), status)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn cpu_time_grows_linearly_with_the_size_of_a_configuration() {
    let mut worker = Worker::new("memory:large", &[]);
    worker.start();
    worker.ready().await;
    for kind in ["settings", "nulls", "topics", "datagen"] {
        let mut ticks = Vec::new();
        for count in [4_000, 32_000] {
            let ((request, status), before) = (large_request(kind, count), cpu_ticks(&worker));
            assert_eq!(worker.call("POST", "/connectors", Some(&request)).await.unwrap().status, status, "{kind}");
            ticks.push(cpu_ticks(&worker) - before);
        }
        // Linear growth gives a factor of 8, and quadratic growth 64. The first measurement counts as at least 5 ticks,
        // because fewer are too coarse for a ratio.
        assert!(ticks[1] < 24 * ticks[0].max(5), "{kind}: {ticks:?}");
    }
}
