//! Tests that one connector cannot take more than its share of the worker's resources.

use std::collections::BTreeMap;
use std::time::Instant;

use connect_api::Props;
use connect_backend::{NewTopic, TopicPartition};

use super::*;
use crate::scenarios::client::Body;
use crate::support::broker::{BROKERS, Cluster};
use crate::support::process::Worker;

test_on_durable_backends!(
    [kafka: ignore = "slow: runs in .ci/full"]
    slow_sink_does_not_block_source_or_other_sink,
    #[ignore = "slow: runs in .ci/full"]
    long_put_loses_nothing_and_blocks_no_other_task,
    #[ignore = "slow: runs in .ci/full"]
    tight_restart_loop_does_not_affect_others,
);

fn received_offsets(sink: &str) -> Vec<i64> {
    faulty::received_records(sink).iter().map(|record| record.offset).collect()
}

/// Returns the offsets expected when each record is delivered once and in order.
fn expected_offsets(count: usize) -> Vec<i64> {
    (0..count as i64).collect()
}

async fn slow_sink_does_not_block_source_or_other_sink(setup: Setup) {
    const RECORDS: usize = 20_000;
    let node = setup.start().await;
    let (source, topic) = (unique("fast"), unique("fast-topic"));
    let (slow, fast) = (unique("slow"), unique("quick"));
    let total = RECORDS.to_string();
    let config = [("connector.class", SOURCE), ("topic", &*topic), ("source.batch", "500"), ("source.total", &total)];
    node.create(&source, &config).await;
    let fault = [("fault.phase", "put"), ("fault.kind", "slow"), ("fault.slow.ms", "2000")];
    let sink = [("connector.class", SINK), ("topics", &*topic)];
    let slow_sink = [&sink[..], &fault].concat();
    // Create both concurrently, so that the slow sink has no head start.
    tokio::join!(node.create(&slow, &slow_sink), node.create(&fast, &sink));
    node.until("the fast sink has received all records", async || faulty::received_records(&fast).len() == RECORDS)
        .await;
    // The slow sink would need 80 seconds for all records, because each `put` gets at most 500.
    let slow_count = faulty::received_records(&slow).len();
    faulty::release(&slow);
    node.until("the slow sink has received all records", async || faulty::received_records(&slow).len() == RECORDS)
        .await;
    assert!(faulty::calls(&slow, "put") as usize >= RECORDS / 500, "the batch size should be limited");
    assert!(slow_count < RECORDS, "the slow sink was not slower than the fast one");
    assert_eq!(
        (received_offsets(&slow), received_offsets(&fast)),
        (expected_offsets(RECORDS), expected_offsets(RECORDS))
    );
    node.stop().await;
}

/// One `put` takes five seconds, many times the offset commit interval. A separate test with a mock clock covers a
/// 30-minute `put`.
async fn long_put_loses_nothing_and_blocks_no_other_task(setup: Setup) {
    // A graceful shutdown must commit everything, even if the broker is busy.
    let setup = setup.with("task.shutdown.graceful.timeout.ms", 20_000);
    let node = setup.start().await;
    let healthy = HealthyPipeline::start(&node).await;
    let name = unique("long");
    let fault = [("fault.phase", "put"), ("fault.kind", "slow"), ("fault.slow.ms", "5000"), ("fault.times", "1")];
    node.create(&name, &[&[("connector.class", SINK), ("topics", &*healthy.topic)], &fault[..]].concat()).await;
    node.until("put has been called", async || faulty::calls(&name, "put") == 1).await;
    let before = healthy.count();
    node.until("the healthy connectors make progress", async || healthy.count() > before + 1000).await;
    assert_eq!(
        (faulty::calls(&name, "put"), faulty::received_records(&name).len()),
        (1, 0),
        "the first put should still be running"
    );
    let group = format!("connect-{name}");
    let committed = async || {
        let committed = setup.backend().committed_offsets().all(&group).await.unwrap();
        committed.into_iter().collect::<BTreeMap<TopicPartition, i64>>()
    };
    assert!(committed().await.is_empty(), "no offset should be committed yet");
    node.until("the slow sink resumes", async || faulty::received_records(&name).len() > before).await;
    assert_eq!(node.state(&name, Some(0)).await["state"], "RUNNING");
    node.delete(&healthy.source).await;
    let healthy_count = async || faulty::received_records(&healthy.sink).len();
    node.until("both sinks have received all records", async || {
        faulty::received_records(&name).len() == healthy_count().await
    })
    .await;
    let (shutdown_time, _) = node.try_stop().await;
    assert!(shutdown_time < Duration::from_secs(15), "shutdown took {shutdown_time:?}");
    let count = faulty::received_records(&name).len();
    assert_eq!(received_offsets(&name), expected_offsets(count), "no record should be lost or duplicated");
    let expected = BTreeMap::from([(TopicPartition::new(&*healthy.topic, 0), count as i64)]);
    assert_eq!(committed().await, expected);
    healthy.assert_complete();
}

/// One task restarts as often as its policy allows, and another is restarted continuously through the REST API.
async fn tight_restart_loop_does_not_affect_others(setup: Setup) {
    let node = setup.start().await;
    let healthy = HealthyPipeline::start(&node).await;
    let baseline_rate = healthy.rate().await;
    let (automatic, manual) = (unique("loops"), unique("asked"));
    let fault = [("connector.class", SOURCE), ("fault.phase", "poll"), ("fault.kind", "panic")];
    // The restart window, over which attempts are counted, expires before the next failure. The attempt limit is
    // therefore never reached.
    node.create(&automatic, &[&fault[..], ON_FAILURE, &[("restart.window.ms", "100")]].concat()).await;
    node.create(&manual, &fault).await;
    node.wait_for_state(&manual, Some(0), "FAILED").await;
    let restart_repeatedly = async || {
        for _ in 0..50 {
            // 503 means that the brokers are busy.
            assert!(matches!(node.restart_task(&manual, 0).await.status, 204 | 500 | 503));
        }
    };
    let min_rate = baseline_rate.min(RATE) / 2.0;
    let is_fast_enough = async || tokio::join!(healthy.rate(), restart_repeatedly()).0 > min_rate;
    node.until(&format!("more than {min_rate} records per second flow despite the restarts"), is_fast_enough).await;
    node.until("the task restarts repeatedly", async || faulty::calls(&automatic, "poll") > 10).await;
    node.stop().await;
    healthy.assert_complete();
}

/// Each run of the task logs several lines, so rate limiting has to drop some.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn tight_restart_loop_does_not_flood_log() {
    const RESTARTS: f64 = 120.0;
    let directory = tempfile::tempdir().unwrap();
    let mut worker = Worker::new(&format!("embedded:{}", directory.path().display()), &[]);
    worker.start();
    worker.ready().await;
    let started_at = Instant::now();
    // The task fails because a directory cannot be read as a file.
    let file = worker.directory().display().to_string();
    let config =
        [("connector.class", "FileStreamSource"), ("topic", "t"), ("file", &*file), ("restart.window.ms", "100")];
    worker.put_config("loops", &[&config[..], ON_FAILURE].concat()).await;
    let restarts = async || {
        let Body::Other(metrics) = worker.get("/metrics").await.body else {
            panic!("the metrics response is not plain text")
        };
        let metric_line = metrics.lines().find(|line| line.contains("automatic_restart_total{connector=\"loops\""));
        metric_line.and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).unwrap_or_default()
    };
    worker.eventually("the task has been restarted many times", async || restarts().await >= RESTARTS).await;
    let log = worker.log();
    let is_task_line = |line: &&str| line.contains("task{connector=\"loops\" task=0}");
    let count = |level: &str| log.lines().filter(is_task_line).filter(|line| line.contains(level)).count();
    let (info, errors) = (count(" INFO "), count(" ERROR "));
    // The rate limit allows a burst of 100 lines, and then one per second.
    let allowed = 100 + started_at.elapsed().as_secs() as usize + 1;
    assert!(info <= allowed, "{info} INFO lines, but at most {allowed} are allowed");
    assert!(errors >= RESTARTS as usize, "every failure should be logged, but there are only {errors} ERROR lines");
}

/// One topic is unwritable because a replica is down. Another topic that shares the producer must be unaffected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn unwritable_topic_does_not_block_other_topics() {
    let cluster = Cluster::start().await;
    let internal = ["config", "offset", "status"].map(|topic| format!("{topic}.storage.replication.factor"));
    let setup = internal.iter().fold(Setup::on(cluster.bootstrap()), |setup, name| setup.with(name, 2));
    // A single task can fill the whole shared buffer, which holds about 7000 records.
    let setup = setup.with("producer.buffer.memory", 200_000).with("task.stall.report.ms", 1000);
    let (stuck, topic, sink) = (unique("stuck"), unique("stuck-topic"), unique("stuck-sink"));
    let config = Props::from([("min.insync.replicas".to_owned(), "2".to_owned())]);
    let new_topic = NewTopic { name: topic.clone(), partitions: 1, replication_factor: 2, config };
    setup.backend().admin().create_topic(&new_topic).await.unwrap();
    let node = setup.start().await;
    let source = [("connector.class", SOURCE), ("topic", &*topic), ("source.batch", "500"), ("source.rate", "1500")];
    // Four tasks take all the producers of the worker, so the healthy source has to share one.
    node.create(&stuck, &[&source[..], &[("tasks.max", "4")]].concat()).await;
    node.wait_until_running(&stuck, 4).await;
    node.create(&sink, &[("connector.class", SINK), ("topics", &topic)]).await;
    let healthy = HealthyPipeline::start(&node).await;
    node.until("records are arriving", async || faulty::received_records(&sink).len() > 1000).await;
    // Pause first, so that no record is in flight when the broker dies. A purge of the producer's queue would wait
    // for such records, which would delay the other tasks too.
    node.change_state(&stuck, "pause").await;
    for task in 0..4 {
        node.wait_for_state(&stuck, Some(task), "PAUSED").await;
    }
    cluster.wait_until_in_sync().await;
    cluster.stop(BROKERS[0]);
    // A single in-sync replica is too few for this topic but enough for all others.
    let has_one_in_sync = async || {
        let mut partitions = cluster.partitions().await.into_iter();
        partitions.any(|partition| partition.topic == topic && partition.in_sync == BROKERS[1..])
    };
    node.until("only the surviving broker is in sync", has_one_in_sync).await;
    let wait_for_progress = async || {
        let before = healthy.count();
        node.until("the healthy pipeline makes progress", async || healthy.count() > before + 2000).await;
    };
    wait_for_progress().await;
    node.change_state(&stuck, "resume").await;
    let reason = async |task: u32| {
        let state = node.state(&stuck, Some(task)).await;

        state["stall"]["reason"].as_str().unwrap_or_default().to_owned()
    };
    let expected_text = "records have not been acknowledged";
    let both_report_stall = async || {
        let first = reason(0).await;
        first.starts_with(expected_text) && first.contains(&topic) && reason(1).await.starts_with(expected_text)
    };
    node.until("both tasks report the stall reason", both_report_stall).await;
    wait_for_progress().await;
    // If the stuck tasks filled the shared producer, the healthy source could only send one record at a time.
    node.until("the healthy pipeline keeps its rate", async || healthy.rate().await > RATE / 2.0).await;
    let count_while_stalled = faulty::received_records(&sink).len();
    node.until("both tasks are still stalled", both_report_stall).await;
    let is_not_stalled = async || node.state(&healthy.source, Some(0)).await.get("stall").is_none();
    node.until("the healthy source is not stalled", is_not_stalled).await;
    cluster.restart(BROKERS[0]);
    node.until("the stuck topic receives records again", async || {
        faulty::received_records(&sink).len() > count_while_stalled + 10_000
    })
    .await;
    node.until("the stalls are cleared", async || reason(0).await.is_empty() && reason(1).await.is_empty()).await;
    drop(node);
    assert_eq!(received_offsets(&sink), expected_offsets(faulty::received_records(&sink).len()));
    healthy.assert_complete();
}
