//! Points the advertised address of one cluster's broker at the other cluster, while a mirror runs between them.

use super::Flow;
use crate::support::broker::{Broker, BrokerOptions};
use crate::support::node::Setup;
use crate::support::process::Worker;
use crate::support::relay::Relay;
use crate::support::unique;

const LISTENER: &str = "RELAYED";

/// A cluster whose broker advertises the address of a relay.
struct Relayed {
    broker: Broker,
    relay: Relay,
    address: String,
}

impl Relayed {
    async fn start(cluster_id: Option<&'static str>) -> Relayed {
        let relay = Relay::start().await;
        let options = BrokerOptions {
            listeners: vec![(LISTENER, "PLAINTEXT")],
            advertised: vec![(LISTENER, relay.port())],
            cluster_id,
            ..BrokerOptions::default()
        };

        let broker = Broker::start_with(options).await;
        relay.set_target(broker.listener_port(LISTENER));

        Relayed { address: format!("127.0.0.1:{}", relay.port()), broker, relay }
    }

    fn lead_to(&self, cluster: &Relayed) {
        self.relay.redirect(cluster.broker.listener_port(LISTENER));
    }
}

async fn wait_for_reports(worker: &Worker, connectors: &[&str], expected: bool) {
    for connector in connectors {
        let is_as_expected = async || {
            let health = worker.get(&format!("/connectors/{connector}/health")).await;
            health.body.json().to_string().contains("now leads to another cluster") == expected
        };

        worker.eventually(&format!("{connector} reports the address: {expected}"), is_as_expected).await;
    }
}

async fn topics(cluster: &Setup) -> Vec<String> {
    cluster.backend().admin().list_topics().await.unwrap().into_keys().collect()
}

async fn check_both_addresses(copies_batches: &str, exactly_once: &str) {
    let (source, target) = tokio::join!(Relayed::start(None), Relayed::start(Some("YW5vdGhlci1jbHVzdGVyIQ")));
    let flow = Flow { keeps_name: true, ..Flow::new(source.broker.bootstrap(), target.broker.bootstrap(), 1).await };
    let group = unique("group");
    flow.write(0..10).await;
    flow.commit(&group, 5).await;

    let worker = flow.start_worker(&[("exactly.once.source.support", exactly_once)]).await;
    let settings = [
        ("replication.policy.class", "org.apache.kafka.connect.mirror.IdentityReplicationPolicy"),
        ("copy.batches.enabled", copies_batches),
        ("source.cluster.bootstrap.servers", &source.address),
        ("target.cluster.bootstrap.servers", &target.address),
        ("producer.override.bootstrap.servers", &target.address),
        ("refresh.topics.interval.seconds", "1"),
    ];
    let connectors = ["Source", "Checkpoint", "Heartbeat"];
    for connector in connectors {
        flow.put(&worker, connector, &settings).await;
    }
    flow.wait_for_copies(&worker, 0..10).await;
    flow.wait_for_translation(&worker, &group, 5..6).await;

    // Copies, heartbeats and checkpoints would now go to the source.
    let source_topics = topics(&flow.source).await;
    target.lead_to(&source);
    flow.write(10..20).await;
    flow.commit(&group, 7).await;
    wait_for_reports(&worker, &connectors, true).await;

    target.lead_to(&target);
    assert_eq!(flow.wait_for_copies(&worker, 0..20).await, Vec::from_iter(0..20));
    assert_eq!(flow.source.count(&flow.topic).await, 20);
    assert_eq!(topics(&flow.source).await, source_topics);
    wait_for_reports(&worker, &connectors, false).await;

    // The target's own records would now be copied into it.
    source.lead_to(&target);
    flow.target.write(&flow.records(20..30)).await;
    wait_for_reports(&worker, &connectors[..2], true).await;

    source.lead_to(&source);
    flow.write(30..40).await;
    assert_eq!(flow.wait_for_copies(&worker, 0..40).await, Vec::from_iter(0..40));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn batches_stay_in_their_clusters() {
    check_both_addresses("true", "disabled").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn records_stay_in_their_clusters() {
    check_both_addresses("false", "disabled").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn transactions_stay_in_their_clusters() {
    check_both_addresses("false", "enabled").await;
}
