//! Mirrors two clusters in both directions while workers are killed and a broker restarts.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use connect_backend::{Ack, ClientSettings};

use super::Flow;
use crate::support::broker::Broker;
use crate::support::process::{WAIT_TIMEOUT, Worker, sleep_for};

/// Enough for each of the two tasks to use several producers if it copies record by record.
const PARTITIONS: usize = 60;
/// The load on each cluster, as a number of records and the pause after them.
const LOAD: (usize, Duration) = (10, Duration::from_millis(50));
/// The numbers of an aborted transaction, which the load never reaches.
const ABORTED: std::ops::Range<usize> = 9_000_000..9_000_010;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts two brokers and restarts one"]
async fn nothing_is_lost_or_looped() {
    mirror_through_failures("disabled").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts two brokers and restarts one"]
async fn nothing_is_duplicated_with_exactly_once() {
    mirror_through_failures("enabled").await;
}

async fn mirror_through_failures(exactly_once: &str) {
    let (a, b) = tokio::join!(Broker::start(), Broker::start());
    let forward = Flow::new(a.bootstrap(), b.bootstrap(), PARTITIONS).await;
    let Flow { source, target, source_alias, target_alias, .. } = forward.clone();
    let backward = Flow {
        source: target,
        target: source,
        source_alias: target_alias,
        target_alias: source_alias,
        ..forward.clone()
    };
    backward.source.create_topic(&backward.topic, PARTITIONS as i32).await;
    let flows = [forward, backward];
    let (first, second) = tokio::join!(start(&flows[0], exactly_once), start(&flows[1], exactly_once));
    let mut workers = [first, second];
    let is_done = Arc::new(AtomicBool::new(false));
    let written = [(); 2].map(|()| Arc::new(AtomicUsize::new(0)));
    let loads = [0, 1].map(|index| tokio::spawn(load(flows[index].clone(), written[index].clone(), is_done.clone())));
    let catch_up = async |workers: &[Worker; 2]| {
        for index in [0, 1] {
            let count = written[index].load(Ordering::Relaxed) + 1;
            flows[index].wait_for_copies(&workers[index], 0..count).await;
        }
    };

    for _ in 0..2 {
        catch_up(&workers).await;
        for worker in &mut workers {
            worker.kill().await;
            worker.start();
        }
    }
    catch_up(&workers).await;
    // This broker is the source of one direction and the target of the other.
    a.restart().await;
    catch_up(&workers).await;
    is_done.store(true, Ordering::Relaxed);

    for ((flow, worker), load) in flows.iter().zip(&workers).zip(loads) {
        let count = load.await.unwrap();
        let mut copies = flow.wait_for_copies(worker, 0..count).await;
        if exactly_once == "disabled" {
            let mut seen = HashSet::new();
            copies.retain(|number| seen.insert(*number));
        }
        let mut expected = Vec::from_iter(0..count);
        expected.sort_by_key(|number| number % PARTITIONS);
        assert!(copies == expected, "{} copies of {count} records, or another order", copies.len());
        assert_no_loop(flow, worker).await;
    }
}

/// Writes an aborted transaction to the source topic, and starts a worker that selects remote topics too.
async fn start(flow: &Flow, exactly_once: &str) -> Worker {
    let backend = flow.source.backend();
    let writer = backend.transactional_writer(&ClientSettings::new(), "aborted", WAIT_TIMEOUT).await.unwrap();
    writer.begin().unwrap();
    writer.send(&flow.records(ABORTED)).await.unwrap();
    writer.abort(WAIT_TIMEOUT).await.unwrap();
    let worker = flow.start_worker(&[("exactly.once.source.support", exactly_once)]).await;
    let settings = [
        ("topics", ".*events.*"),
        ("heartbeats.replication.enabled", "true"),
        ("refresh.topics.interval.seconds", "1"),
        ("source.consumer.isolation.level", "read_committed"),
        // On a busy machine, the broker restart can outlast the default.
        ("producer.override.transaction.timeout.ms", "600000"),
        ("exactly.once.support", if exactly_once == "enabled" { "required" } else { "requested" }),
    ];
    flow.put(&worker, "Heartbeat", &[]).await;
    flow.put(&worker, "Source", &settings).await;
    worker
}

/// Writes consecutive numbers until `is_done`, and returns how many.
pub(super) async fn load(flow: Flow, written: Arc<AtomicUsize>, is_done: Arc<AtomicBool>) -> usize {
    let writer = flow.source.backend().writer(&ClientSettings::new(), 64 << 20).unwrap();
    let mut count = 0;
    while !is_done.load(Ordering::Relaxed) {
        count += writer.send(&flow.records(count..count + LOAD.0)).unwrap();
        written.store(count, Ordering::Relaxed);
        sleep_for(LOAD.1).await;
    }
    writer.flush(WAIT_TIMEOUT).await.unwrap();
    let mut acks = Vec::new();
    writer.take_acks(&mut acks);
    assert!(acks.iter().all(|ack| matches!(ack, Ack::Delivered { .. })), "the load should not fail");
    count
}

/// Checks that the target cluster has one copy of each source topic, and no copy of a copy.
async fn assert_no_loop(flow: &Flow, worker: &Worker) {
    let remote_heartbeats = format!("{}.heartbeats", flow.source_alias);
    worker.eventually("heartbeats are copied", async || flow.target.count(&remote_heartbeats).await > 0).await;
    let topics = flow.target.backend().admin().list_topics().await.unwrap().into_keys();
    let topics: BTreeSet<_> =
        topics.filter(|name| name.ends_with(&flow.topic) || name.ends_with("heartbeats")).collect();
    assert_eq!(topics, [flow.topic.clone(), flow.remote_topic(), "heartbeats".into(), remote_heartbeats].into());
}
