//! Tests for gossip between real nodes on loopback sockets, including their handling of invalid traffic.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use chitchat::ChitchatEnvelope;
use chitchat::transport::{RecvOutcome, SendOutcome, Socket};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::*;

/// The timeout for every wait in these tests. It is much longer than any wait should take.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between reads of a counter.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const GROUP: &str = "connect-cluster";
const SECRET: &str = "a secret of sixteen bytes or more";

fn settings(id: &str, seeds: &[&Gossip]) -> GossipSettings {
    GossipSettings {
        worker_id: id.to_owned(),
        group_id: GROUP.to_owned(),
        generation: SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64,
        listen: "127.0.0.1:0".parse().unwrap(),
        advertised: "127.0.0.1:0".to_owned(),
        seeds: seeds.iter().map(|gossip| gossip.address().to_string()).collect(),
        keys: GossipKeys::from_secret(SECRET, GROUP),
        timing: GossipTiming { gossip_interval: Duration::from_millis(50), ..GossipTiming::default() },
    }
}

fn metadata(nonce: u64) -> NodeMetadata {
    NodeMetadata { nonce, version: "0.1.0".to_owned(), status_ends: vec![1, 2, 3], ..NodeMetadata::default() }
}

async fn start(id: &str, nonce: u64, seeds: &[&Gossip]) -> Gossip {
    Gossip::start(settings(id, seeds), metadata(nonce)).await.unwrap()
}

/// Waits until the observer's view satisfies the condition. Meanwhile, calls `keep_alive` on `nodes`.
async fn wait_for_view(nodes: &[&Gossip], observer: &Gossip, condition: impl Fn(&PeerView) -> bool) {
    let mut view = observer.view();
    let waiting = async {
        while !condition(&view.borrow_and_update()) {
            nodes.iter().for_each(|node| node.keep_alive());
            // Wake up every second to call `keep_alive` again.
            if let Ok(changed) = timeout(Duration::from_secs(1), view.changed()).await {
                changed.expect("gossip runs while its handle is held");
            }
        }
    };
    let outcome = timeout(TIMEOUT, waiting).await;
    assert!(outcome.is_ok(), "{:?}, counters {:?}", observer.view().borrow(), observer.counters().all());
}

fn ids(view: &PeerView) -> Vec<&str> {
    view.peers.keys().map(|id| &**id).collect()
}

/// Waits until a counter reaches `at_least`. Meanwhile, calls `keep_alive` on `nodes`.
async fn wait_for_counter(nodes: &[&Gossip], counter: impl Fn() -> u64, at_least: u64) {
    let mut poll = tokio::time::interval(POLL_INTERVAL);
    let counting = async {
        while counter() < at_least {
            nodes.iter().for_each(|node| node.keep_alive());
            poll.tick().await;
        }
    };
    assert!(timeout(TIMEOUT, counting).await.is_ok(), "the counter reached only {} of {at_least}", counter());
}

fn get(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

#[tokio::test]
async fn three_nodes_exchange_metadata() {
    let a = start("a", 1, &[]).await;
    let (b, c) = (start("b", 2, &[&a]).await, start("c", 3, &[&a]).await);
    let all = [&a, &b, &c];
    wait_for_view(&all, &a, |view| ids(view) == ["b", "c"]).await;
    wait_for_view(&all, &b, |view| ids(view) == ["a", "c"]).await;
    wait_for_view(&all, &c, |view| ids(view) == ["a", "b"] && *view.peers["b"] == metadata(2)).await;
    let changed = NodeMetadata { leased: true, incarnation: Some(7), load: 4, config_end: 99, ..metadata(2) };
    b.publish(&changed).unwrap();
    wait_for_view(&all, &c, |view| *view.peers["b"] == changed).await;
    assert_eq!(a.counters().dropped(), 0, "{:?}", a.counters().all());
    for node in [a, b, c] {
        node.stop().await;
    }
}

#[tokio::test]
async fn node_with_wrong_key_or_cluster_sees_no_peers() {
    let a = start("a", 1, &[]).await;
    let b = start("b", 2, &[&a]).await;
    let other_key =
        GossipSettings { keys: GossipKeys::from_secret("another secret, as long", GROUP), ..settings("key", &[&a]) };
    let other_key = Gossip::start(other_key, metadata(3)).await.unwrap();
    let group = "other".to_owned();
    let other_cluster = GossipSettings {
        keys: GossipKeys::from_secret(SECRET, "other"),
        group_id: group,
        ..settings("cluster", &[&a])
    };
    let other_cluster = Gossip::start(other_cluster, metadata(4)).await.unwrap();
    let all = [&a, &b, &other_key, &other_cluster];
    let counters = a.counters();
    wait_for_counter(&all, || get(&counters.wrong_key), 2).await;
    wait_for_counter(&all, || get(&counters.foreign_cluster), 2).await;
    wait_for_view(&all, &a, |view| ids(view) == ["b"]).await;
    assert_eq!(counters.dropped(), get(&counters.wrong_key) + get(&counters.foreign_cluster), "{:?}", counters.all());
    assert_eq!(*other_key.view().borrow(), PeerView::default());
    assert_eq!(*other_cluster.view().borrow(), PeerView::default());
    // With the correct key, the node joins the others.
    other_key.set_keys(GossipKeys::from_secret(SECRET, GROUP));
    wait_for_view(&all, &a, |view| ids(view) == ["b", "key"]).await;
}

#[tokio::test]
async fn bad_datagrams_change_counters_only() {
    let a = start("a", 1, &[]).await;
    let b = start("b", 2, &[&a]).await;
    // Capture a valid datagram by making the test socket a seed of `b`.
    let attacker = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    b.set_seeds(vec![a.address().to_string(), attacker.local_addr().unwrap().to_string()]);
    let mut valid_datagram = vec![0; 65_536];
    let length = timeout(TIMEOUT, attacker.recv(&mut valid_datagram)).await.expect("a new seed is contacted").unwrap();
    valid_datagram.truncate(length);
    let with_bytes_at = |offset: usize, bytes: &[u8]| {
        let mut bad = valid_datagram.clone();
        bad[offset..offset + bytes.len()].copy_from_slice(bytes);
        bad
    };
    let counter_value = |counters: &GossipCounters, name: &str| {
        counters
            .all()
            .iter()
            .find(|(counter, _)| *counter == name)
            .map(|(_, count)| *count)
            .expect("the counter exists")
    };
    let counters = a.counters();
    // The positions of header fields in a datagram.
    let (cluster_at, key_at, length_at) = (1, 9, 38);
    let cases = [
        ("truncated", valid_datagram[..20].to_vec()),
        ("truncated", valid_datagram[..length - 1].to_vec()),
        ("truncated", vec![]),
        ("foreign_version", vec![255; 1000]),
        ("malformed", vec![1; 1000]),
        ("malformed", vec![1; 65_507]),
        ("malformed", [valid_datagram.clone(), vec![0]].concat()),
        // Impossible lengths.
        ("malformed", with_bytes_at(length_at, &u64::MAX.to_le_bytes())),
        ("malformed", with_bytes_at(length_at, &(1u64 << 60).to_le_bytes())),
        ("foreign_cluster", with_bytes_at(cluster_at, &[valid_datagram[cluster_at] ^ 1])),
        ("wrong_key", with_bytes_at(key_at, &[valid_datagram[key_at] ^ 1])),
        ("forged", with_bytes_at(length - 1, &[valid_datagram[length - 1] ^ 1])),
        ("received", valid_datagram.clone()),
        ("replayed", valid_datagram.clone()),
        ("replayed", valid_datagram.clone()),
    ];
    for (number, (name, datagram)) in cases.iter().enumerate() {
        let (before, dropped) = (counter_value(&counters, name), counters.dropped());
        // Send one datagram at a time, so that the kernel's receive buffer cannot overflow.
        attacker.send_to(datagram, a.address()).await.unwrap();
        wait_for_counter(&[&a, &b], || counter_value(&counters, name), before + 1).await;
        assert_eq!(counters.dropped(), dropped + u64::from(*name != "received"), "{number}: {:?}", counters.all());
    }
    wait_for_view(&[&a, &b], &a, |view| ids(view) == ["b"]).await;
    wait_for_view(&[&a, &b], &b, |view| ids(view) == ["a"]).await;
}

#[tokio::test]
async fn undecodable_messages_are_counted_and_skipped() {
    let (a, b) = (start("a", 1, &[]).await, start("b", 2, &[]).await);
    let sealer = Sealer::new(GROUP, GossipKeys::from_secret(SECRET, GROUP)).unwrap();
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for message in [&b"junk"[..], &[0; 40_000], &[]] {
        socket.send_to(&sealer.seal(message).unwrap()[0], a.address()).await.unwrap();
    }
    let counters = a.counters();
    wait_for_counter(&[&a, &b], || get(&counters.undecodable), 3).await;
    b.set_seeds(vec![a.address().to_string()]);
    wait_for_view(&[&a, &b], &a, |view| ids(view) == ["b"]).await;
}

#[tokio::test]
async fn restarted_node_appears_under_same_id() {
    let a = start("a", 1, &[]).await;
    let b = start("b", 2, &[&a]).await;
    wait_for_view(&[&a, &b], &a, |view| ids(view) == ["b"]).await;
    let (restart_settings, address) = (settings("b", &[&a]), b.address());
    b.stop().await;
    let restart_settings =
        GossipSettings { listen: address, generation: restart_settings.generation + 1, ..restart_settings };
    let b = Gossip::start(restart_settings, metadata(22)).await.expect("stop releases the port");
    wait_for_view(&[&a, &b], &a, |view| view.peers.get("b").is_some_and(|metadata| metadata.nonce == 22)).await;
    wait_for_view(&[&a, &b], &b, |view| ids(view) == ["a"]).await;
}

#[tokio::test]
async fn leaving_node_is_removed_while_still_gossiping() {
    let a = start("a", 1, &[]).await;
    let b = start("b", 2, &[&a]).await;
    wait_for_view(&[&a, &b], &a, |view| ids(view) == ["b"]).await;
    b.publish(&NodeMetadata { leaving: true, ..metadata(2) }).unwrap();
    wait_for_view(&[&a, &b], &a, |view| view.peers.is_empty()).await;
    b.publish(&metadata(2)).unwrap();
    wait_for_view(&[&a, &b], &a, |view| ids(view) == ["b"]).await;
}

#[tokio::test]
async fn dead_node_is_removed_from_view() {
    let a = start("a", 1, &[]).await;
    let b = start("b", 2, &[&a]).await;
    wait_for_view(&[&a, &b], &a, |view| ids(view) == ["b"]).await;
    drop(b);
    wait_for_view(&[&a], &a, |view| view.peers.is_empty()).await;
}

#[tokio::test]
async fn node_is_late_before_it_is_dead() {
    // With this threshold, no peer is ever considered dead.
    let timing = GossipTiming { lost_after_rounds: u32::MAX, ..GossipTiming::default() };
    let a = Gossip::start(GossipSettings { timing, ..settings("a", &[]) }, metadata(1)).await.unwrap();
    let b = start("b", 2, &[&a]).await;
    wait_for_view(&[&a, &b], &a, |view| ids(view) == ["b"] && view.late.is_empty()).await;
    drop(b);
    wait_for_view(&[&a], &a, |view| ids(view) == ["b"] && view.late.contains("b")).await;
}

#[tokio::test]
async fn oversized_value_is_rejected_and_later_updates_arrive() {
    let a = start("a", 1, &[]).await;
    let b = start("b", 2, &[&a]).await;
    let large = NodeMetadata { rest_url: "x".repeat(VALUE_MAX_BYTES + 1), load: 77, ..metadata(2) };
    assert_eq!(b.publish(&large), Err(ValueTooLarge { key: "rest_url", bytes: VALUE_MAX_BYTES + 1 }));
    let later = NodeMetadata { load: 5, rest_url: "x".repeat(VALUE_MAX_BYTES), ..metadata(2) };
    b.publish(&later).unwrap();
    wait_for_view(&[&a, &b], &a, |view| view.peers.get("b").is_some_and(|metadata| **metadata == later)).await;
    assert!(Gossip::start(settings("c", &[]), large).await.is_err());
}

#[tokio::test]
async fn seeds_can_be_host_names_added_after_start() {
    let (a, b) = (start("a", 1, &[]).await, start("b", 2, &[]).await);
    b.set_seeds(vec!["no.such.host.invalid:1".to_owned(), format!("localhost:{}", a.address().port())]);
    wait_for_view(&[&a, &b], &b, |view| ids(view) == ["a"]).await;
    wait_for_view(&[&a, &b], &a, |view| ids(view) == ["b"]).await;
}

/// A transport wrapper that drops all outgoing messages while the flag is set.
struct Partitioned<T>(T, Arc<AtomicBool>);

#[async_trait]
impl Transport for Partitioned<SealedTransport> {
    async fn open(&self, listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(Partitioned(self.0.open(listen).await?, self.1.clone())))
    }
}

#[async_trait]
impl Socket for Partitioned<Box<dyn Socket>> {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.0.local_addr()
    }

    async fn send(&mut self, to: SocketAddr, envelope: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        if self.1.load(Ordering::Relaxed) {
            return Ok(SendOutcome { num_bytes_sent: 0 });
        }
        self.0.send(to, envelope).await
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        self.0.recv().await
    }
}

#[tokio::test]
async fn partitioned_node_is_removed_and_recovers() {
    let a = start("a", 1, &[]).await;
    let is_partitioned = Arc::new(AtomicBool::new(false));
    let wrap_transport = |transport| -> Box<dyn Transport> { Box::new(Partitioned(transport, is_partitioned.clone())) };
    let b = Gossip::start_with_transport(settings("b", &[&a]), metadata(2), wrap_transport).await.unwrap();
    let all = [&a, &b];
    wait_for_view(&all, &a, |view| ids(view) == ["b"]).await;
    wait_for_view(&all, &b, |view| ids(view) == ["a"]).await;
    is_partitioned.store(true, Ordering::Relaxed);
    wait_for_view(&all, &a, |view| view.peers.is_empty()).await;
    // `b` still receives messages, because `a` occasionally contacts dead nodes.
    is_partitioned.store(false, Ordering::Relaxed);
    wait_for_view(&all, &a, |view| ids(view) == ["b"]).await;
    wait_for_view(&all, &b, |view| ids(view) == ["a"]).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn node_without_keep_alive_appears_dead() {
    let a = start("a", 1, &[]).await;
    let b = start("b", 2, &[&a]).await;
    wait_for_view(&[&a, &b], &a, |view| ids(view) == ["b"]).await;
    // From here on, `keep_alive` is not called on `b`.
    wait_for_view(&[&a], &a, |view| view.peers.is_empty()).await;
    assert!(get(&b.counters().silenced) > 0);
    wait_for_view(&[&a, &b], &a, |view| ids(view) == ["b"]).await;
}

#[tokio::test]
async fn works_over_ipv6() {
    let ipv6 = |settings: GossipSettings| GossipSettings {
        listen: "[::1]:0".parse().unwrap(),
        advertised: "[::1]:0".to_owned(),
        ..settings
    };
    let a = Gossip::start(ipv6(settings("a", &[])), metadata(1)).await.expect("this test needs IPv6 on loopback");
    let b = Gossip::start(ipv6(settings("b", &[&a])), metadata(2)).await.unwrap();
    wait_for_view(&[&a, &b], &a, |view| ids(view) == ["b"]).await;
    wait_for_view(&[&a, &b], &b, |view| ids(view) == ["a"]).await;
}

#[tokio::test]
async fn dual_stack_node_reaches_ipv4_and_ipv6_peers() {
    UdpSocket::bind("[::1]:0").await.expect("this test needs IPv6 on loopback");
    let dual_stack = GossipSettings { listen: "[::]:0".parse().unwrap(), ..settings("a", &[]) };
    let a = Gossip::start(dual_stack, metadata(1)).await.unwrap();
    assert_eq!(a.address().ip().to_string(), "127.0.0.1");
    let b = start("b", 2, &[&a]).await;
    let ipv6 = GossipSettings {
        listen: "[::1]:0".parse().unwrap(),
        advertised: "[::1]:0".to_owned(),
        seeds: vec![format!("[::1]:{}", a.address().port())],
        ..settings("c", &[])
    };
    let c = Gossip::start(ipv6, metadata(3)).await.unwrap();
    wait_for_view(&[&a, &b, &c], &a, |view| ids(view) == ["b", "c"]).await;
    wait_for_view(&[&a, &b, &c], &b, |view| ids(view).contains(&"a")).await;
    wait_for_view(&[&a, &b, &c], &c, |view| ids(view).contains(&"a")).await;
}

#[tokio::test]
async fn start_errors_name_the_cause() {
    let a = start("a", 1, &[]).await;
    let start_error = async |settings: GossipSettings| match Gossip::start(settings, metadata(2)).await {
        Ok(_) => panic!("the start should have failed"),
        Err(error) => format!("{error:#}"),
    };
    let taken = start_error(GossipSettings { listen: a.address(), ..settings("b", &[]) }).await;
    assert!(taken.contains(&a.address().to_string()) && taken.contains("UDP"), "{taken}");
    let unknown = GossipSettings { advertised: "no.such.host.invalid:1".to_owned(), ..settings("b", &[]) };
    let unknown = start_error(unknown).await;
    assert!(unknown.contains("no.such.host.invalid") && unknown.contains("cluster.advertised.listener"), "{unknown}");
    assert!(start_error(settings(&"x".repeat(ID_MAX_BYTES + 1), &[])).await.contains("worker id"));
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn large_group_sends_fewer_datagrams_and_uses_no_tunnel() {
    const WORKERS: usize = 24;
    let mut nodes = vec![start("0", 0, &[]).await];
    for number in 1..WORKERS {
        let node = start(&number.to_string(), 1, &[&nodes[0]]).await;
        nodes.push(node);
    }

    let all: Vec<&Gossip> = nodes.iter().collect();
    for node in &all {
        wait_for_view(&all, node, |view| view.peers.len() == WORKERS - 1).await;
    }

    let addresses = all.iter().map(|node| node.address()).collect();
    all.iter().for_each(|node| node.set_tunnel_peers(&addresses));
    let total = |counter: fn(&GossipCounters) -> &AtomicU64| -> u64 {
        all.iter().map(|node| get(counter(&node.counters()))).sum()
    };

    // An exchange consists of three datagrams.
    let per_round = (WORKERS * pace::ROUND_FANOUT * 3) as u64;
    let (started_at, sent_before) = (Instant::now(), total(|counters| &counters.sent));
    wait_for_counter(&all, || total(|counters| &counters.sent), sent_before + 6 * per_round).await;

    let round_interval = settings("", &[]).timing.round_interval(WORKERS);
    assert!(started_at.elapsed() > round_interval * 4, "six rounds took {:?}", started_at.elapsed());

    let tunnelled = total(|counters| &counters.sent_over_tcp);
    assert!(tunnelled < per_round / 4, "{tunnelled} frames were tunnelled");
}

#[test]
fn largest_digest_fits_in_datagram_uncompressed() {
    use chitchat::Serializable;
    for (id_bytes, expected_max) in [(14, NODES_MAX), (73, NODES_MAX), (ID_MAX_BYTES, 205)] {
        let worker_id = "x".repeat(id_bytes);
        assert_eq!(nodes_max(&worker_id), expected_max);

        // Each node's ID is followed by its heartbeat and two versions, of eight bytes each.
        let id = ChitchatId::new(worker_id, 1, "[::1]:1".parse().unwrap());
        let digest = expected_max * (id.serialized_len() + 3 * 8);
        assert!(digest <= DIGEST_MAX_BYTES, "{digest}");
    }
}
