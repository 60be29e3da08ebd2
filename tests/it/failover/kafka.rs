//! Tests for one worker or all workers losing access to Kafka while they can still reach each other.
//!
//! A worker may run tasks only while it has a lease, which it renews through Kafka. A pair is a file source and a file
//! sink that copy numbered lines through one topic. The victim is the worker that a test makes fail.

use crate::support::broker::{Broker, BrokerOptions};
use crate::support::group::WorkerGroup;
use crate::support::process::Worker;
use crate::support::relay::Relay;

use super::pairs::{PAIRS, PipelineGroup, UNITS, busiest_worker};
use super::{FAST_COMMITS, check_outage_and_rejoin};

/// One broker listener per worker. Each advertises the port of a relay.
const LISTENERS: [&str; 3] = ["ONE", "TWO", "THREE"];

/// Shortens the time until a worker without Kafka suspends its tasks.
const SHORT_EXTENSION: (&str, &str) = ("worker.lease.extension.ms", "3000");

/// Waits until `/health` reports that the worker's tasks are suspended waiting for Kafka.
async fn wait_until_suspended(worker: &Worker) {
    let suspended = async || {
        let reply = worker.get("/health").await;
        reply.status == 503 && reply.body.json()["message"].as_str().is_some_and(|text| text.starts_with("suspended"))
    };
    worker.eventually("the worker has suspended its tasks", suspended).await;
}

/// Waits until gossip on every worker reports that all workers have a lease, or that none has.
async fn wait_for_lease_state(group: &WorkerGroup, leased: bool) {
    for (index, worker) in group.workers.iter().enumerate() {
        let all_match = async || group.lease_states(index).await.iter().all(|state| *state == Some(leased));
        worker.eventually(&format!("gossip reports leased={leased} for all workers"), all_match).await;
    }
}

/// Starts three workers that each reach Kafka through their own relay.
async fn start_with_kafka_relays(broker: &Broker, relays: &[Relay; 3]) -> WorkerGroup {
    for (listener, relay) in LISTENERS.iter().zip(relays) {
        relay.set_target(broker.listener_port(listener));
    }
    let servers = relays.each_ref().map(|relay| format!("127.0.0.1:{}", relay.port()));
    let settings =
        servers.each_ref().map(|servers| vec![FAST_COMMITS, SHORT_EXTENSION, ("bootstrap.servers", &**servers)]);
    WorkerGroup::start_on(broker.bootstrap(), &settings, |_, _| {}).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn worker_without_kafka_suspends_itself_and_rejoins() {
    let relays = [Relay::start().await, Relay::start().await, Relay::start().await];
    let broker = Broker::start_with(BrokerOptions {
        listeners: LISTENERS.map(|name| (name, "PLAINTEXT")).into(),
        advertised: LISTENERS.into_iter().zip(&relays).map(|(name, relay)| (name, relay.port())).collect(),
        ..BrokerOptions::default()
    });
    let broker = broker.await;
    let (pairs, before) = PipelineGroup::start(start_with_kafka_relays(&broker, &relays).await).await;
    let victim = busiest_worker(&pairs.group, &before);
    let cut = async |worker: &Worker| {
        relays[victim].cut();
        wait_until_suspended(worker).await;
    };
    check_outage_and_rejoin(pairs, before, victim, cut, async |_| relays[victim].heal()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn three_workers_recover_from_broker_restart() {
    let broker = Broker::start().await;
    let group =
        WorkerGroup::start_on(broker.bootstrap(), &vec![vec![FAST_COMMITS, SHORT_EXTENSION]; 3], |_, _| {}).await;
    let (mut pairs, _) = PipelineGroup::start(group).await;
    let mut committed = Vec::new();
    for pair in 0..PAIRS {
        committed.push(pairs.snapshot(pair).await);
    }
    tokio::task::block_in_place(|| broker.stop());
    for worker in &pairs.group.workers {
        wait_until_suspended(worker).await;
    }
    wait_for_lease_state(&pairs.group, false).await;
    broker.restart().await;
    for worker in &pairs.group.workers {
        worker.ready().await;
    }
    // A worker that reconnected late may have been evicted and has to rejoin.
    let all_are_members = async || pairs.group.incarnations(0).await.iter().all(Option::is_some);
    pairs.group.workers[0].eventually("all workers are members", all_are_members).await;
    wait_for_lease_state(&pairs.group, true).await;
    pairs.group.wait_until_settled(0, UNITS, &[0, 1, 2]).await;
    pairs.wait_for_progress(0, 0..PAIRS).await;
    let (_, written) = pairs.finish(0).await;
    for (pair, written) in written.iter().enumerate() {
        written.check(pair, &committed[pair]);
    }
}
