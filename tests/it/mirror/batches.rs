//! Tests the copying of whole batches, mostly by comparing it with the copying of single records.

#[cfg(feature = "slow-tests")]
mod differential;
#[cfg(feature = "slow-tests")]
mod old_broker;
#[cfg(feature = "slow-tests")]
mod secure_cluster;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use connect_backend::ProducerRecord;
use tokio::task::JoinHandle;

use super::failures::load;
use super::{Body, Flow, metric};
use crate::support::process::Worker;

const SETTING: &str = "copy.batches.enabled";
const AS_BATCHES: &str = "copies whole batches";

/// Waits until a connector's health has a condition with this text.
async fn wait_for_path(worker: &Worker, connector: &str, text: &str) {
    let is_reported = async || {
        let health = worker.get(&format!("/connectors/{connector}/health")).await;
        health.body.json()["summary"]["conditions"].to_string().contains(text)
    };

    worker.eventually(&format!("{connector} says {text:?}"), is_reported).await;
}

/// Writes consecutive numbers to a flow's topic in the background.
struct Load {
    flow: Flow,
    written: Arc<AtomicUsize>,
    is_done: Arc<AtomicBool>,
    job: JoinHandle<usize>,
}

impl Load {
    fn start(flow: &Flow) -> Load {
        let written = Arc::<AtomicUsize>::default();
        let is_done = Arc::<AtomicBool>::default();
        let job = tokio::spawn(load(flow.clone(), written.clone(), is_done.clone()));

        Load { flow: flow.clone(), written, is_done, job }
    }

    fn written(&self) -> usize {
        self.written.load(Ordering::Relaxed)
    }

    /// Waits until a record that is not written yet has been copied, and returns all copies.
    async fn catch_up(&self, worker: &Worker) -> Vec<usize> {
        self.flow.wait_for_copies(worker, 0..self.written() + 1).await
    }

    /// Ends the load. Returns the copies, and what they would be without repetitions.
    async fn finish(self, worker: &Worker) -> (Vec<usize>, Vec<usize>) {
        self.is_done.store(true, Ordering::Relaxed);
        let count = self.job.await.unwrap();

        let mut expected = Vec::from_iter(0..count);
        expected.sort_by_key(|number| number % self.flow.partitions);
        (self.flow.wait_for_copies(worker, 0..count).await, expected)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paths_take_turns_without_losing_or_repeating_a_record() {
    let flow = Flow::on_shared_broker(3).await;
    let worker = flow.start_worker(&[]).await;
    let load = Load::start(&flow);

    let filter = [
        ("transforms", "keep"),
        ("transforms.keep.type", "org.apache.kafka.connect.transforms.DropHeaders"),
        ("transforms.keep.headers", "none"),
    ];
    for (settings, path) in [
        (&[][..], AS_BATCHES),
        (&[(SETTING, "false")], "record by record, because copy.batches.enabled is false"),
        (&[("producer.override.compression.type", "zstd")], AS_BATCHES),
        (&filter, "record by record, because the connector has transformations"),
        (&[], AS_BATCHES),
    ] {
        flow.put(&worker, "Source", settings).await;
        wait_for_path(&worker, "Source", path).await;
        load.catch_up(&worker).await;
    }

    let (copies, expected) = load.finish(&worker).await;
    assert_eq!(copies, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn rate_limit_is_shared_by_tasks_that_would_copy_batches() {
    let flow = Flow::on_shared_broker(2).await;
    flow.write(0..1000).await;

    let worker = flow.start_worker(&[]).await;
    let started = std::time::Instant::now();
    flow.put(&worker, "Source", &[("rate.limit.records.per.second", "100")]).await;
    wait_for_path(&worker, "Source", "record by record, because the connector has a rate limit").await;

    flow.wait_for_copies(&worker, 0..1000).await;
    assert!(started.elapsed().as_secs() >= 9);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn client_metrics_include_the_copied_batches() {
    const VALUE_BYTES: usize = 900_000;

    let flow = Flow::on_shared_broker(1).await;
    let value = Vec::from_iter(std::iter::repeat_with(|| fastrand::u8(..)).take(VALUE_BYTES));
    flow.source.write(&vec![ProducerRecord::keyed(flow.topic.clone(), "key", Some(value.into())); 5]).await;

    let worker = flow.start_worker(&[]).await;
    flow.put(&worker, "Source", &[]).await;
    wait_for_path(&worker, "Source", AS_BATCHES).await;

    for name in ["kafka_consumer_incoming_byte_total", "kafka_producer_outgoing_byte_total"] {
        let is_counted = async || {
            let Body::Other(text) = worker.get("/metrics").await.body else { panic!("metrics are text") };
            let values = text.lines().filter(|line| line.starts_with(name)).filter_map(|line| line.rsplit(' ').next());

            values.map(|value| value.parse::<f64>().unwrap()).sum::<f64>() >= 5.0 * VALUE_BYTES as f64
        };

        worker.eventually(name, is_counted).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn worker_sees_and_controls_a_task_that_returns_no_records() {
    let flow = Flow::on_shared_broker(1).await;
    let worker = flow.start_worker(&[]).await;
    let load = Load::start(&flow);
    flow.put(&worker, "Source", &[]).await;
    load.catch_up(&worker).await;

    let shows = async |path: &str, text: &str| {
        let is_shown =
            async || worker.get(&format!("/connectors/Source/{path}")).await.body.json().to_string().contains(text);
        worker.eventually(&format!("{path} shows {text}"), is_shown).await;
    };
    shows("topics", &flow.remote_topic()).await;
    shows("tap?wait=500", &flow.remote_topic()).await;

    let describe =
        tokio::process::Command::new(super::binary()).args(["describe", "Source", "--url", worker.url()]).output();
    assert!(String::from_utf8(describe.await.unwrap().stdout).unwrap().contains(AS_BATCHES));
    let health = worker.get("/connectors/Source/health").await;
    assert!(!health.body.json()["summary"]["reason"].to_string().contains(AS_BATCHES));

    // The paused task commits all that it has copied, while the source moves on.
    worker.call_ok("PUT", "/connectors/Source/pause").await;
    worker.eventually("the task is paused", async || worker.states("Source").await == ["PAUSED"; 2]).await;
    let written_at_pause = load.written();
    let has_stopped = async || {
        let offsets = worker.get("/connectors/Source/offsets").await;
        let copied = flow.target.count(&flow.remote_topic()).await;
        assert!(copied <= written_at_pause as i64 + 10, "the paused task has copied new records");

        load.written() > written_at_pause + 200 && offsets.body.json()["offsets"][0]["offset"]["offset"] == copied - 1
    };
    worker.eventually("the offset of the last copy is stored", has_stopped).await;

    worker.call_ok("PUT", "/connectors/Source/resume").await;
    let (copies, expected) = load.finish(&worker).await;
    assert_eq!(copies, expected);

    for (name, count) in [("poll_total", copies.len()), ("write_total", copies.len()), ("active_count", 0)] {
        let name = format!("kafka_connect_source_task_source_record_{name}");
        worker.eventually(&name, async || metric(&worker, "Source", &name).await == Some(count as f64)).await;
    }
}
