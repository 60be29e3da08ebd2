//! Runs UDP relays that can block, drop and delay gossip, with one relay per worker. Replies must pass through the
//! relays too, so each datagram is forwarded from the address of the sender's relay.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::net::UdpSocket;

/// Maximum UDP payload size over IPv4.
const DATAGRAM_MAX_BYTES: usize = 65_507;

/// The relays of a group of workers, addressed by worker index. They run until the test's runtime shuts down.
pub struct UdpRelays(Arc<Network>);

struct Network {
    sockets: Vec<UdpSocket>,
    /// The port on which each worker listens and sends, or 0 if it is not set yet.
    worker_ports: Vec<AtomicU16>,
    rules: Mutex<FaultRules>,
    lost: AtomicUsize,
}

/// The faults currently applied to datagrams.
#[derive(Default)]
struct FaultRules {
    outbound_blocked: BTreeSet<usize>,
    inbound_blocked: BTreeSet<usize>,
    /// Percentage of datagrams to drop.
    loss_percent: usize,
    delay_ms: u64,
    random: fastrand::Rng,
}

impl UdpRelays {
    /// Starts relays for `count` workers, with no targets set yet.
    pub async fn start(count: usize) -> UdpRelays {
        let mut network = Network {
            sockets: Vec::new(),
            worker_ports: Vec::new(),
            rules: Default::default(),
            lost: Default::default(),
        };
        for _ in 0..count {
            network.sockets.push(UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap());
            network.worker_ports.push(AtomicU16::new(0));
        }
        let network = Arc::new(network);
        for to in 0..count {
            let network = network.clone();
            tokio::spawn(network.forward(to));
        }
        UdpRelays(network)
    }

    /// Returns the addresses that the workers must advertise.
    pub fn addresses(&self) -> Vec<String> {
        self.0.sockets.iter().map(|socket| socket.local_addr().unwrap().to_string()).collect()
    }

    /// Sets the port on which a worker listens.
    pub fn set_target(&self, worker: usize, port: u16) {
        self.0.worker_ports[worker].store(port, Ordering::Relaxed);
    }

    /// Drops all datagrams sent by the worker.
    pub fn block_outbound(&self, worker: usize) {
        self.0.rules.lock().unwrap().outbound_blocked.insert(worker);
    }

    /// Drops all datagrams sent to the worker.
    pub fn block_inbound(&self, worker: usize) {
        self.0.rules.lock().unwrap().inbound_blocked.insert(worker);
    }

    /// Drops a percentage of the datagrams. The same seed and datagram order drop the same datagrams.
    pub fn set_loss(&self, loss_percent: usize, seed: u64) {
        let mut rules = self.0.rules.lock().unwrap();
        (rules.loss_percent, rules.random) = (loss_percent, fastrand::Rng::with_seed(seed));
    }

    /// Delays each datagram by 0.5 to 1.5 times `time`, which also reorders some of them.
    pub fn delay(&self, time: Duration) {
        self.0.rules.lock().unwrap().delay_ms = time.as_millis() as u64;
    }

    /// Removes all faults.
    pub fn heal(&self) {
        *self.0.rules.lock().unwrap() = FaultRules::default();
    }

    /// Returns the number of datagrams dropped so far.
    pub fn lost(&self) -> usize {
        self.0.lost.load(Ordering::Relaxed)
    }
}

impl Network {
    /// Forwards the datagrams that arrive at the relay of worker `to`. Never returns.
    async fn forward(self: Arc<Self>, to: usize) {
        let mut datagram = vec![0; DATAGRAM_MAX_BYTES];
        loop {
            let (length, sender) =
                self.sockets[to].recv_from(&mut datagram).await.expect("receiving on the relay socket should not fail");
            // Ignore datagrams from unrelated processes on this machine.
            let Some(from) = self.worker_at(sender) else { continue };
            let Some(delay) = self.rules.lock().unwrap().next_delay(from, to) else {
                self.lost.fetch_add(1, Ordering::Relaxed);
                continue;
            };
            if delay.is_zero() {
                self.deliver(&datagram[..length], from, to).await;
                continue;
            }
            let (network, datagram) = (self.clone(), datagram[..length].to_vec());
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                network.deliver(&datagram, from, to).await;
            });
        }
    }

    async fn deliver(&self, datagram: &[u8], from: usize, to: usize) {
        let receiver = (Ipv4Addr::LOCALHOST, self.worker_ports[to].load(Ordering::Relaxed));
        // Ignore errors: a worker that is down misses the datagram, as on a real network.
        _ = self.sockets[from].send_to(datagram, receiver).await;
    }

    fn worker_at(&self, address: SocketAddr) -> Option<usize> {
        self.worker_ports.iter().position(|port| port.load(Ordering::Relaxed) == address.port())
    }
}

impl FaultRules {
    /// Returns the delay for a datagram, or `None` if it is dropped.
    fn next_delay(&mut self, from: usize, to: usize) -> Option<Duration> {
        let is_lost = self.should_drop(from, to);
        (!is_lost).then(|| Duration::from_millis(self.delay_ms / 2 + self.random.u64(0..=self.delay_ms)))
    }

    fn should_drop(&mut self, from: usize, to: usize) -> bool {
        self.outbound_blocked.contains(&from)
            || self.inbound_blocked.contains(&to)
            || self.random.usize(0..100) < self.loss_percent
    }
}

#[test]
fn loss_matches_percentage_and_depends_on_seed() {
    let lost = |seed| {
        let mut rules =
            FaultRules { loss_percent: 33, random: fastrand::Rng::with_seed(seed), ..FaultRules::default() };
        (0..1000).filter(|_| rules.should_drop(0, 1)).collect::<Vec<_>>()
    };
    assert_eq!(lost(7), lost(7));
    assert_ne!(lost(7), lost(8));
    assert!((250..420).contains(&lost(7).len()), "{}", lost(7).len());
}

#[test]
fn delay_varies_by_up_to_fifty_percent() {
    let mut rules = FaultRules { delay_ms: 200, ..FaultRules::default() };
    let delays: BTreeSet<_> = (0..1000).filter_map(|_| rules.next_delay(0, 1)).collect();
    assert!(delays.len() > 50 && delays.iter().all(|time| (100..=300).contains(&time.as_millis())), "{delays:?}");
    assert_eq!(FaultRules::default().next_delay(0, 1), Some(Duration::ZERO));
}

#[tokio::test]
async fn block_is_one_directional_and_delay_is_global() {
    let workers = [UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await, UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await];
    let [one, other] = workers.map(Result::unwrap);
    let relays = UdpRelays::start(2).await;
    for (index, worker) in [&one, &other].into_iter().enumerate() {
        relays.set_target(index, worker.local_addr().unwrap().port());
    }
    let addresses = relays.addresses();
    let mut datagram = [0; 10];
    let mut send_and_get_source = async |from: &UdpSocket, to: &UdpSocket, address: &str| {
        from.send_to(b"x", address).await.unwrap();
        to.recv_from(&mut datagram).await.unwrap().1.to_string()
    };
    assert_eq!(
        send_and_get_source(&one, &other, &addresses[1]).await,
        addresses[0],
        "the source address should be the sender's relay"
    );
    for block in [UdpRelays::block_outbound, |relays: &UdpRelays, _| relays.block_inbound(1)] {
        let before = relays.lost();
        block(&relays, 0);
        one.send_to(b"lost", &addresses[1]).await.unwrap();
        while relays.lost() == before {
            tokio::task::yield_now().await;
        }
        assert_eq!(
            send_and_get_source(&other, &one, &addresses[0]).await,
            addresses[1],
            "the opposite direction should stay open"
        );
        relays.heal();
        assert_eq!(send_and_get_source(&one, &other, &addresses[1]).await, addresses[0]);
        assert_eq!(relays.lost(), before + 1);
    }
    relays.delay(Duration::from_millis(20));
    let sent_at = std::time::Instant::now();
    assert_eq!(send_and_get_source(&one, &other, &addresses[1]).await, addresses[0]);
    assert!(sent_at.elapsed() >= Duration::from_millis(10), "the datagram was not delayed");
}
