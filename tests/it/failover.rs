//! Tests for failover. Workers are killed, frozen, or cut off from each other, from gossip or from Kafka while they
//! copy files. No data may be lost, no unit may run on two workers at once, and units that do not have to move must not
//! be restarted. bench/workers measures the same scenarios and more with release builds.
//!
//! A pair is a file source and a file sink that copy numbered lines through one topic. The victim is the worker that a
//! test makes fail.

#[cfg(feature = "slow-tests")]
mod gossip;
#[cfg(feature = "slow-tests")]
mod kafka;
#[cfg(feature = "slow-tests")]
mod leader_change;
#[cfg(feature = "slow-tests")]
mod link_down;
#[cfg(feature = "slow-tests")]
mod multiple_failures;
mod no_udp;
pub mod pairs;
#[cfg(feature = "slow-tests")]
mod rebalance_delay;
#[cfg(feature = "slow-tests")]
mod slowness;

use crate::kills::oracle::{ProgressSnapshot, check_file, check_topic};
use crate::support::group::{Placement, WorkerGroup, count_moved};
use crate::support::process::Worker;
use crate::support::relay::Relay;

use pairs::{PAIRS, PipelineGroup, UNITS, busiest_worker, check_single_writer, numbers, pairs_on_worker, sink, source};

/// A short commit interval, so that commits happen during a test.
const FAST_COMMITS: (&str, &str) = ("offset.flush.interval.ms", "200");
/// The number of blocked connection attempts to wait for. If a worker did not consult the third worker, it would evict
/// its unreachable peer after three attempts.
const BLOCKED_CONNECTIONS: usize = 6;

async fn start_three_workers() -> WorkerGroup {
    WorkerGroup::start_with(&vec![vec![FAST_COMMITS]; 3]).await
}

/// Cuts off or freezes one of three workers with `begin_outage`, and calls `end_outage` once the units of that worker
/// are running elsewhere. Checks that the worker rejoins and that no data is lost.
async fn check_outage_and_rejoin(
    mut pairs: PipelineGroup,
    before: Placement,
    victim: usize,
    begin_outage: impl AsyncFnOnce(&Worker),
    end_outage: impl AsyncFnOnce(&Worker),
) {
    let (others, (sources, sinks)) =
        (pairs.group.others(&[victim]), pairs_on_worker(&pairs.group.workers[victim], &before));
    let (mut incarnations, starts) = (pairs.group.incarnations(others[0]).await, pairs.group.start_count());
    // Without the victim's entry, `incarnations` is the membership to expect after the eviction.
    let old_incarnation = incarnations[victim].take();
    begin_outage(&pairs.group.workers[victim]).await;

    let evicted = async || pairs.group.incarnations(others[0]).await[victim].is_none();
    pairs.group.workers[others[0]].eventually("the victim is evicted", evicted).await;
    let failover_line = pairs.lines.lines_started();
    let after = pairs.group.wait_until_settled(others[0], UNITS, &others).await;
    let victim_units = pairs.group.loads(&before)[victim];
    assert_eq!(count_moved(&before, &after), victim_units, "only the victim's units should move");
    assert_eq!(pairs.group.start_count() - starts, victim_units, "units that did not move should not restart");
    assert_eq!(pairs.group.incarnations(others[0]).await, incarnations, "only the victim should be evicted");
    // Make sure that the new holders are processing records before the victim returns.
    pairs.wait_for_progress(others[0], sources.into_iter().chain(sinks)).await;
    end_outage(&pairs.group.workers[victim]).await;

    pairs.group.wait_for_rejoin(victim, old_incarnation, others[0]).await;
    pairs.group.wait_until_settled(victim, UNITS, &[0, 1, 2]).await;
    pairs.wait_for_progress(victim, 0..PAIRS).await;
    incarnations[victim] = pairs.group.incarnations(victim).await[victim];
    assert_eq!(pairs.group.incarnations(victim).await, incarnations, "no other worker should be evicted");
    let (_, written) = pairs.finish(victim).await;
    for (pair, written) in written.iter().enumerate() {
        check_single_writer(&source(pair), &written.topic, failover_line);
        check_single_writer(&sink(pair), &numbers(&written.file), failover_line);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_worker_loses_nothing_and_duplicates_only_uncommitted_records() {
    let (mut pairs, before) = PipelineGroup::start(start_three_workers().await).await;
    let victim = busiest_worker(&pairs.group, &before);
    let (others, (sources, sinks)) =
        (pairs.group.others(&[victim]), pairs_on_worker(&pairs.group.workers[victim], &before));
    let (starts, victim_units) = (pairs.group.start_count(), pairs.group.loads(&before)[victim]);
    let mut snapshots = Vec::new();
    for pair in 0..PAIRS {
        snapshots.push(pairs.snapshot(pair).await);
    }
    pairs.group.workers[victim].kill().await;
    let failover_line = pairs.lines.lines_started();
    snapshots.iter_mut().enumerate().for_each(|(pair, snapshot)| snapshot.file_len = pairs.output_len(pair));

    let after = pairs.group.wait_until_settled(others[0], UNITS, &others).await;
    assert_eq!(count_moved(&before, &after), victim_units, "only the victim's units should move");
    assert_eq!(pairs.group.start_count() - starts, victim_units, "units that did not move should not restart");
    pairs.wait_for_progress(others[0], 0..PAIRS).await;
    let (count, written) = pairs.finish(others[0]).await;
    for (pair, written) in written.iter().enumerate() {
        let snapshots_for = |affected_pairs: &[usize]| -> Vec<ProgressSnapshot> {
            affected_pairs.contains(&pair).then(|| snapshots[pair].clone()).into_iter().collect()
        };
        check_topic(&written.topic, count, &snapshots_for(&sources));
        check_file(&written.file, &written.topic, &snapshots_for(&sinks));
        check_single_writer(&source(pair), &written.topic, failover_line);
        check_single_writer(&sink(pair), &numbers(&written.file), failover_line);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn frozen_worker_writes_nothing_after_failover_and_rejoins() {
    let (pairs, before) = PipelineGroup::start(start_three_workers().await).await;
    let victim = busiest_worker(&pairs.group, &before);
    let freeze = async |worker: &Worker| worker.signal("STOP").await;
    check_outage_and_rejoin(pairs, before, victim, freeze, async |worker| worker.signal("CONT").await).await;
}

/// Temporarily blocks one of three workers from reaching another. Checks that no data is lost and returns the number of
/// evicted workers.
async fn partition_two_workers() -> usize {
    let relays = [Relay::start().await, Relay::start().await, Relay::start().await];
    let ports = relays.each_ref().map(|relay| relay.port().to_string());
    let settings =
        |port| vec![FAST_COMMITS, ("rest.advertised.host.name", "127.0.0.1"), ("rest.advertised.port", port)];
    // Set the relay targets before the workers start and begin to probe each other.
    let group = WorkerGroup::start_with_relays(&ports.each_ref().map(|port| settings(port)), &relays).await;
    let (mut pairs, _) = PipelineGroup::start(group).await;
    // Worker 0 is cut off from worker 1, and the third worker observes them.
    let observer = 2;
    let incarnations = pairs.group.incarnations(observer).await;
    assert!(incarnations.iter().all(Option::is_some), "{incarnations:?}");
    relays[1].cut_from(pairs.group.workers[0].pid());
    let has_failed_probes = async || relays[1].blocked_connections() >= BLOCKED_CONNECTIONS;
    pairs.group.workers[0].eventually("the worker has repeatedly failed to reach its peer", has_failed_probes).await;
    let count_evicted = async || {
        pairs.group.incarnations(observer).await.iter().zip(&incarnations).filter(|(now, then)| now != then).count()
    };
    let count = count_evicted().await;
    relays[1].heal();
    for worker in &pairs.group.workers {
        worker.ready().await;
    }
    pairs.group.wait_until_settled(observer, UNITS, &[0, 1, 2]).await;
    pairs.wait_for_progress(observer, 0..PAIRS).await;
    pairs.finish(observer).await;
    count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn partition_between_two_workers_loses_nothing() {
    partition_two_workers().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn worker_reachable_by_third_worker_is_not_evicted() {
    assert_eq!(partition_two_workers().await, 0, "evicted");
}
