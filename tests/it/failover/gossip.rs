//! Tests for gossip that is blocked, lossy, delayed or uses the wrong key. The workers can still reach Kafka, and can
//! still probe each other over TCP to check that a silent peer is alive.
//!
//! A pair is a file source and a file sink that copy numbered lines through one topic. The victim is the worker that a
//! test makes fail.

use std::fs;
use std::time::Duration;

use crate::kills::actors::crash_gossip_actor;
use crate::scenarios::client::Body;
use crate::support::broker;
use crate::support::group::{Placement, WorkerGroup, count_moved};
use crate::support::process::Worker;
use crate::support::relay::Relay;
use crate::support::udp_relay::UdpRelays;

use super::FAST_COMMITS;
use super::pairs::{PAIRS, PipelineGroup, UNITS, busiest_worker, check_single_writer, numbers, sink, source};

/// Percentage of datagrams dropped in the packet loss test.
const LOSS_PERCENT: usize = 33;
/// Seed that selects the dropped datagrams.
const SEED: u64 = 2_024;
/// Lines that each pair must process while gossip is lossy or delayed.
const LINES_DURING_FAULT: usize = 250;
/// The minimum number of datagrams that the packet loss test drops. Each worker sends thirty per second and gets
/// replies to them.
const MIN_DROPPED: usize = 100;

/// Mean delay of all traffic between workers. Longer than both the heartbeat interval and the probe interval.
const MEAN_DELAY: Duration = Duration::from_millis(200);

/// The secret used by most workers, and a different one used by a single worker.
const SECRETS: [(&str, &str); 2] =
    [("cluster.secret", "the secret of the majority"), ("cluster.secret", "a different secret")];
/// Number of rejected datagrams to wait for, enough that a repeated warning would have appeared in the log.
const REJECTED_DATAGRAMS: u64 = 10;

/// The number of probe requests and responses to wait for after a worker's gossip stops arriving. Each peer probes once
/// per second, so this is enough for both peers to have probed the worker.
const PROBE_MESSAGES: usize = 8;

/// Three running workers, each reached through a UDP relay and a TCP relay.
struct GossipFixture {
    pairs: PipelineGroup,
    relays: UdpRelays,
    probe_relays: [Relay; 3],
    baseline: Baseline,
}

/// The state of the group before any fault was injected.
struct Baseline {
    placement: Placement,
    incarnations: Vec<Option<i64>>,
    starts: usize,
}

impl Baseline {
    async fn capture(group: &WorkerGroup, placement: Placement) -> Baseline {
        let (incarnations, starts) = (group.incarnations(0).await, group.start_count());
        assert!(incarnations.iter().all(Option::is_some), "{incarnations:?}");
        Baseline { placement, incarnations, starts }
    }

    /// Checks that no worker was evicted and no unit moved or restarted.
    async fn check(&self, group: &WorkerGroup, what: &str) {
        for observer in group.all() {
            assert_eq!(
                group.incarnations(observer).await,
                self.incarnations,
                "{what}: membership as seen by worker {observer}"
            );
        }
        let placement = group.wait_until_settled(0, UNITS, &group.all()).await;
        assert_eq!(count_moved(&self.placement, &placement), 0, "{what}: units moved");
        assert_eq!(group.start_count(), self.starts, "{what}: number of unit starts");
    }
}

impl GossipFixture {
    async fn start() -> GossipFixture {
        let relays = UdpRelays::start(3).await;
        let addresses = relays.addresses();
        let probe_relays = [Relay::start().await, Relay::start().await, Relay::start().await];
        let ports = probe_relays.each_ref().map(|relay| relay.port().to_string());
        let settings = |(address, port)| {
            let rest = [("rest.advertised.host.name", "127.0.0.1"), ("rest.advertised.port", port)];
            [&rest[..], &[FAST_COMMITS, ("cluster.advertised.listener", address)]].concat()
        };
        let settings: Vec<_> =
            addresses.iter().map(|address| &**address).zip(ports.iter().map(|port| &**port)).map(settings).collect();
        let group = WorkerGroup::start_on(broker().await.bootstrap(), &settings, |index, worker| {
            relays.set_target(index, worker.port());
            probe_relays[index].set_target(worker.port());
        })
        .await;
        let (pairs, placement) = PipelineGroup::start(group).await;
        let baseline = Baseline::capture(&pairs.group, placement).await;
        let fixture = GossipFixture { pairs, relays, probe_relays, baseline };
        fixture.wait_for_full_gossip().await;
        fixture
    }

    /// Waits until worker `observer` does or does not receive gossip from worker `peer`.
    async fn wait_for_gossip(&self, observer: usize, peer: usize, is_received: bool) {
        let group = &self.pairs.group;
        let what = format!("worker {observer} receives gossip from worker {peer}: {is_received}");
        group.workers[observer]
            .eventually(&what, async || group.gossip_peers(observer).await[peer] == is_received)
            .await;
    }

    async fn wait_for_full_gossip(&self) {
        for (observer, peer) in (0..3).flat_map(|observer| (0..3).map(move |peer| (observer, peer))) {
            self.wait_for_gossip(observer, peer, true).await;
        }
    }

    /// Waits until `worker` has been probed by the peers that no longer receive its gossip.
    async fn wait_until_probed(&self, worker: usize) {
        let target = self.probe_relays[worker].forwarded_chunks() + PROBE_MESSAGES;
        let is_probed = async || self.probe_relays[worker].forwarded_chunks() >= target;
        self.pairs.group.workers[worker].eventually("the worker is probed by its peers", is_probed).await;
    }

    async fn check_unchanged(&self, what: &str) {
        self.baseline.check(&self.pairs.group, what).await;
    }
}

/// Stops writing lines and checks that none was duplicated.
async fn finish_without_duplicates(mut pairs: PipelineGroup, observer: usize) {
    let (_, written) = pairs.finish(observer).await;
    // There was no failover, so the check applies from the first line.
    let from_line = 0;
    for (pair, written) in written.iter().enumerate() {
        assert_eq!(check_single_writer(&source(pair), &written.topic, from_line), 0, "duplicates in the topic");
        assert_eq!(check_single_writer(&sink(pair), &numbers(&written.file), from_line), 0, "duplicates in the file");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn worker_cut_off_from_gossip_only_keeps_its_units() {
    let fixture = GossipFixture::start().await;
    let (pairs, relays) = (&fixture.pairs, &fixture.relays);
    let victim = busiest_worker(&pairs.group, &fixture.baseline.placement);
    let others = pairs.group.others(&[victim]);
    for (what, block_outbound, block_inbound) in
        [("both directions blocked", true, true), ("outbound blocked", true, false), ("inbound blocked", false, true)]
    {
        if block_outbound {
            relays.block_outbound(victim);
        }
        if block_inbound {
            relays.block_inbound(victim);
        }
        for other in &others {
            if block_outbound {
                fixture.wait_for_gossip(*other, victim, false).await;
            }
            if block_inbound {
                fixture.wait_for_gossip(victim, *other, false).await;
            }
        }
        fixture.wait_until_probed(if block_outbound { victim } else { others[0] }).await;
        pairs.wait_for_progress(victim, 0..PAIRS).await;
        fixture.check_unchanged(what).await;
        relays.heal();
        fixture.wait_for_full_gossip().await;
        fixture.check_unchanged(&format!("{what}, healed")).await;
    }
    finish_without_duplicates(fixture.pairs, victim).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn delayed_gossip_and_probes_cause_no_eviction() {
    let fixture = GossipFixture::start().await;
    let (pairs, relays) = (&fixture.pairs, &fixture.relays);
    relays.delay(MEAN_DELAY);
    fixture.probe_relays.iter().for_each(|relay| relay.delay(MEAN_DELAY));
    pairs.wait_for_line(0, pairs.lines.lines_started() + LINES_DURING_FAULT, 0..PAIRS).await;
    fixture.wait_for_full_gossip().await;
    fixture.check_unchanged("late").await;
    // A worker that is silent on gossip gets probed, and the probe responses are delayed too.
    let victim = busiest_worker(&pairs.group, &fixture.baseline.placement);
    relays.block_outbound(victim);
    for other in pairs.group.others(&[victim]) {
        fixture.wait_for_gossip(other, victim, false).await;
    }
    fixture.wait_until_probed(victim).await;
    pairs.wait_for_progress(victim, 0..PAIRS).await;
    fixture.check_unchanged("delayed probe responses").await;
    finish_without_duplicates(fixture.pairs, victim).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full; needs --features failpoints"]
async fn gossip_actor_crash_causes_no_eviction() {
    crash_gossip_actor().await;
}

/// Returns the number of datagrams with the wrong key that the worker has received.
async fn wrong_key_count(worker: &Worker) -> u64 {
    const SERIES: &str = "kafka_connect_worker_gossip_datagrams_total{outcome=\"wrong_key\"} ";
    let Body::Other(text) = worker.get("/metrics").await.body else { panic!("the metrics response is not plain text") };
    text.lines().find_map(|line| line.strip_prefix(SERIES)?.parse().ok()).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn worker_with_wrong_secret_is_logged_once_and_keeps_its_units() {
    let [right, wrong] = SECRETS.map(|secret| vec![FAST_COMMITS, secret]);
    // The second worker reads the same secret from a file.
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), format!("{}\n", SECRETS[0].1)).unwrap();
    let path = file.path().display().to_string();
    let in_file = vec![FAST_COMMITS, ("cluster.secret.file", &*path)];
    let (pairs, placement) = PipelineGroup::start(WorkerGroup::start_with(&[right, in_file, wrong]).await).await;
    let (group, baseline) = (&pairs.group, Baseline::capture(&pairs.group, placement).await);
    for worker in &group.workers {
        let target = wrong_key_count(worker).await + REJECTED_DATAGRAMS;
        worker
            .eventually("the worker rejects datagrams with the wrong key", async || {
                wrong_key_count(worker).await >= target
            })
            .await;
    }
    for (observer, expected_peers) in
        [[true, true, false], [true, true, false], [false, false, true]].iter().enumerate()
    {
        let has_expected_peers = async || group.gossip_peers(observer).await == expected_peers;
        group.workers[observer]
            .eventually(&format!("worker {observer} receives gossip from {expected_peers:?}"), has_expected_peers)
            .await;
    }
    for observer in [0, 1] {
        let log = group.workers[observer].log();
        let warnings: Vec<&str> = log.lines().filter(|line| line.contains("that uses a different key")).collect();
        let [warning] = warnings[..] else {
            panic!("worker {observer} logged the warning {} times: {warnings:?}", warnings.len())
        };
        assert!(warning.contains(group.workers[2].id()) && warning.contains("cluster.secret"), "{warning}");
    }
    pairs.wait_for_progress(0, 0..PAIRS).await;
    baseline.check(group, "wrong secret").await;
    finish_without_duplicates(pairs, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn lossy_gossip_evicts_only_dead_workers() {
    let mut fixture = GossipFixture::start().await;
    fixture.relays.set_loss(LOSS_PERCENT, SEED);
    let target = fixture.pairs.lines.lines_started() + LINES_DURING_FAULT;
    fixture.pairs.wait_for_line(0, target, 0..PAIRS).await;
    let has_dropped_enough = async || fixture.relays.lost() >= MIN_DROPPED;
    fixture.pairs.group.workers[0].eventually("enough datagrams have been dropped", has_dropped_enough).await;
    fixture.check_unchanged("under load").await;

    let GossipFixture { pairs, baseline: Baseline { placement, incarnations, .. }, .. } = &mut fixture;
    let victim = busiest_worker(&pairs.group, placement);
    let others = pairs.group.others(&[victim]);
    let starts = pairs.group.start_count();
    pairs.group.workers[victim].kill().await;
    let failover_line = pairs.lines.lines_started();
    let after = pairs.group.wait_until_settled(others[0], UNITS, &others).await;
    let victim_units = pairs.group.loads(placement)[victim];
    assert_eq!(count_moved(placement, &after), victim_units, "only the victim's units should move");
    assert_eq!(pairs.group.start_count() - starts, victim_units, "units that did not move should not restart");
    incarnations[victim] = None;
    assert_eq!(pairs.group.incarnations(others[0]).await, *incarnations, "only the victim should be evicted");
    pairs.wait_for_progress(others[0], 0..PAIRS).await;
    let (_, written) = fixture.pairs.finish(others[0]).await;
    for (pair, written) in written.iter().enumerate() {
        check_single_writer(&source(pair), &written.topic, failover_line);
        check_single_writer(&sink(pair), &numbers(&written.file), failover_line);
    }
}
