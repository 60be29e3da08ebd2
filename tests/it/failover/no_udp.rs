//! Tests for a network that allows only TCP between workers, like the network policy of Strimzi.

use std::time::{Duration, Instant};

use crate::support::broker;
use crate::support::group::WorkerGroup;
use crate::support::process::Worker;
use crate::support::udp_relay::UdpRelays;

use super::FAST_COMMITS;
use super::pairs::{PAIRS, PipelineGroup, UNITS, busiest_worker, check_single_writer, numbers, sink, source};

/// Less than the session timeout, which a failover takes in addition if the workers cannot reach each other.
/// `bench/workers/run-checks failover` checks the speed of a failover.
const FAILOVER_TIME_MAX: Duration = Duration::from_secs(8);

/// Starts three workers, none of which receives datagrams from the workers in `blocked`, and waits for full gossip.
async fn start_group(blocked: &[usize]) -> WorkerGroup {
    let relays = UdpRelays::start(3).await;
    blocked.iter().for_each(|worker| relays.block_outbound(*worker));
    let addresses = relays.addresses();
    let settings: Vec<_> =
        addresses.iter().map(|address| vec![FAST_COMMITS, ("cluster.advertised.listener", &**address)]).collect();
    let set_target = |index, worker: &mut Worker| relays.set_target(index, worker.port());
    let group = WorkerGroup::start_on(broker().await.bootstrap(), &settings, set_target).await;
    for observer in group.all() {
        let hears_all = async || group.gossip_peers(observer).await == [true; 3];
        group.workers[observer].eventually("gossip arrives from all workers", hears_all).await;
    }
    assert!(relays.lost() > 0, "no datagram was blocked");
    group
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gossip_uses_the_rest_port_when_udp_is_blocked_in_one_direction() {
    start_group(&[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn killed_worker_is_replaced_before_the_session_timeout_without_warnings() {
    let (mut pairs, before) = PipelineGroup::start(start_group(&[0, 1, 2]).await).await;
    for worker in &pairs.group.workers {
        let notices = async || worker.log().matches("gossip with it uses the REST port").count() == 2;
        worker.eventually("the use of TCP is logged once for each peer", notices).await;
        let log = worker.log();
        let about_network = |line: &&str| ["gossip", "UDP", "reach"].iter().any(|word| line.contains(word));
        let warnings: Vec<_> = log.lines().filter(|line| line.contains("WARN")).filter(about_network).collect();
        assert_eq!(warnings, [""; 0]);
        assert!(!log.contains("/cluster/gossip"), "gossip requests should not be logged");
    }
    let victim = busiest_worker(&pairs.group, &before);
    let others = pairs.group.others(&[victim]);
    let killed_at = Instant::now();
    pairs.group.workers[victim].kill().await;
    let failover_line = pairs.lines.lines_started();
    pairs.group.wait_until_settled(others[0], UNITS, &others).await;
    let failover_time = killed_at.elapsed();
    println!("all units were running again after {failover_time:?}");
    assert!(failover_time < FAILOVER_TIME_MAX, "{failover_time:?}");
    pairs.wait_for_progress(others[0], 0..PAIRS).await;
    let (_, written) = pairs.finish(others[0]).await;
    for (pair, written) in written.iter().enumerate() {
        check_single_writer(&source(pair), &written.topic, failover_line);
        check_single_writer(&sink(pair), &numbers(&written.file), failover_line);
    }
}

/// A frozen worker keeps its connections open, like a machine that has lost power.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn frozen_worker_is_replaced_soon_after_the_session_timeout_and_rejoins() {
    const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

    let (pairs, before) = PipelineGroup::start(start_group(&[0, 1, 2]).await).await;
    let (group, victim) = (&pairs.group, busiest_worker(&pairs.group, &before));
    let others = group.others(&[victim]);
    let old_incarnation = group.incarnations(others[0]).await[victim];
    let frozen_at = Instant::now();
    group.workers[victim].signal("STOP").await;
    group.wait_until_settled(others[0], UNITS, &others).await;
    let failover_time = frozen_at.elapsed();
    println!("all units were running again after {failover_time:?}");
    assert!(failover_time < SESSION_TIMEOUT + FAILOVER_TIME_MAX, "{failover_time:?}");
    group.workers[victim].signal("CONT").await;
    group.wait_for_rejoin(victim, old_incarnation, others[0]).await;
    group.wait_until_settled(victim, UNITS, &group.all()).await;
    let hears_all = async || group.gossip_peers(victim).await == [true; 3];
    group.workers[victim].eventually("gossip arrives from all workers again", hears_all).await;
}
