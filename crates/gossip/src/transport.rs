//! Implements the transport for chitchat (the gossip library): a single UDP socket that carries only encrypted
//! ("sealed") frames. Frames for peers that UDP does not reach also go through the tunnel.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use async_trait::async_trait;
use chitchat::transport::{RecvOutcome, SendOutcome, Socket, Transport};
use chitchat::{ChitchatEnvelope, ChitchatMessage, ProtocolVersion};
use parking_lot::Mutex;
use socket2::{Domain, Protocol, Type};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::counters::{GossipCounters, increment};
use super::loopback::LoopbackCodec;
use super::routes::Routes;
use super::seal::{Opener, RejectReason, Sealer};
use super::tunnel::TunnelFrame;
use super::watchdog::Watchdog;
use super::wire::{self, Session};

/// Capacity of the queue of decrypted messages for chitchat. Excess messages are dropped, which UDP allows anyway.
const QUEUE_MESSAGES: usize = 64;
/// Delay before retrying after a receive error, which is not expected in practice.
const RECEIVE_RETRY: Duration = Duration::from_millis(100);
/// The maximum number of distinct senders logged for each kind of rejected traffic. Each is logged once.
const LOGGED_SENDERS_MAX: usize = 16;
/// A compressed digest of this size is logged, because gossip fails once the digest fills a datagram.
const DIGEST_WARNING_BYTES: usize = 56_000;

/// State shared by the sending and receiving sides of the transport.
#[derive(Debug)]
pub struct TransportState {
    pub sealer: Arc<Sealer>,
    pub counters: Arc<GossipCounters>,
    pub watchdog: Watchdog,
    pub routes: Mutex<Routes>,
    pub to_tunnel: mpsc::Sender<TunnelFrame>,
}

impl TransportState {
    /// Sends a message through the tunnel if UDP does not reach the peer. The message is encrypted again, so that the
    /// peer does not count it as a replay if the datagram arrives too.
    fn tunnel_if_needed(&self, peer: SocketAddr, message: &[u8]) {
        let Some(reason) = self.routes.lock().tunnel_reason(peer, Instant::now()) else { return };
        for bytes in self.sealer.seal(message).unwrap_or_default() {
            let is_queued = self.to_tunnel.try_send(TunnelFrame { peer, reason, bytes }).is_ok();
            increment(if is_queued { &self.counters.sent_over_tcp } else { &self.counters.send_failed });
        }
    }
}

/// Increases this node's heartbeat, even if no message arrives from a peer.
pub(super) struct Heartbeat {
    address: SocketAddr,
    /// Weak, so that chitchat still notices when the receive task stops.
    to_chitchat: mpsc::WeakSender<RecvOutcome>,
}

impl Heartbeat {
    /// Passes chitchat a message that has no other effect. If the queue is full, the queued messages do the same.
    pub(super) fn increase(&self) {
        let Some(to_chitchat) = self.to_chitchat.upgrade() else { return };
        let message = ChitchatMessage::Ack { delta: Default::default() };
        let envelope = ChitchatEnvelope { version: ProtocolVersion::V1, message };

        _ = to_chitchat.try_send(RecvOutcome { from_addr: self.address, envelope, num_bytes_received: 0 });
    }
}

/// The transport that [`Gossip`](super::Gossip) uses. Exposed only so that tests and benchmarks can wrap it to inject
/// packet loss.
pub struct SealedTransport {
    /// The socket, until the first call to `open` takes it.
    socket: Mutex<Option<SealedSocket>>,
    address: SocketAddr,
    to_chitchat: mpsc::WeakSender<RecvOutcome>,
}

impl SealedTransport {
    /// Binds the address. Returns the transport, the bound address, and a future that receives datagrams until it is
    /// dropped.
    pub async fn bind(
        listen: SocketAddr,
        shared: Arc<TransportState>,
        from_tunnel: mpsc::Receiver<TunnelFrame>,
    ) -> anyhow::Result<(Self, SocketAddr, impl Future<Output = ()> + Send + use<>)> {
        let udp =
            bind_udp(listen).await.with_context(|| format!("cannot bind the gossip listener to {listen} (UDP)"))?;
        let udp = Arc::new(udp);
        let address = udp.local_addr()?;
        let (to_chitchat, received) = mpsc::channel(QUEUE_MESSAGES);
        let receiver = ReceiveTask {
            udp: udp.clone(),
            opener: Opener::new(shared.sealer.clone()),
            decoder: LoopbackCodec::default(),
            shared: shared.clone(),
            logged: LoggedSenders::default(),
            from_tunnel,
            to_chitchat,
        };
        let encoder = LoopbackCodec::default();
        let socket = SealedSocket { udp, address, encoder, shared, received, has_warned_of_size: false };
        let to_chitchat = receiver.to_chitchat.downgrade();
        Ok((SealedTransport { socket: Mutex::new(Some(socket)), address, to_chitchat }, address, receiver.run()))
    }

    pub(super) fn heartbeat(&self) -> Heartbeat {
        Heartbeat { address: self.address, to_chitchat: self.to_chitchat.clone() }
    }
}

/// Binds a UDP socket. The IPv6 wildcard address also accepts IPv4, regardless of the system default.
async fn bind_udp(listen: SocketAddr) -> io::Result<UdpSocket> {
    if listen.ip() != Ipv6Addr::UNSPECIFIED {
        return UdpSocket::bind(listen).await;
    }
    let socket = socket2::Socket::new(Domain::IPV6, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_only_v6(false)?;
    socket.set_nonblocking(true)?;
    socket.bind(&listen.into())?;
    UdpSocket::from_std(socket.into())
}

#[async_trait]
impl Transport for SealedTransport {
    async fn open(&self, _: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let socket = self.socket.lock().take();
        Ok(Box::new(socket.context("the gossip transport is already open")?))
    }
}

/// Encrypts chitchat's outgoing messages and delivers decrypted incoming messages to it.
struct SealedSocket {
    udp: Arc<UdpSocket>,
    address: SocketAddr,
    encoder: LoopbackCodec,
    shared: Arc<TransportState>,
    received: mpsc::Receiver<RecvOutcome>,
    has_warned_of_size: bool,
}

#[async_trait]
impl Socket for SealedSocket {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.address)
    }

    /// Encrypts and sends a message. This never returns an error: a message that cannot be sent is counted, and
    /// chitchat resends its content in a later round.
    async fn send(&mut self, to: SocketAddr, envelope: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        let counters = &self.shared.counters;
        if self.shared.watchdog.is_expired() {
            increment(&counters.silenced);
            return Ok(SendOutcome { num_bytes_sent: 0 });
        }
        let is_digest = matches!(envelope.message, ChitchatMessage::Syn { .. });
        if is_digest || matches!(envelope.message, ChitchatMessage::SynAck { .. }) {
            self.shared.routes.lock().expect_reply(to, Instant::now());
        }
        let message = self
            .encoder
            .encode(envelope)
            .await
            .inspect_err(|error| tracing::debug!(%error, "cannot encode a gossip message"));
        let frames = message.as_ref().ok().and_then(|message| self.shared.sealer.seal(message));
        let (Ok(message), Some(frames)) = (message, frames) else {
            increment(&counters.unencodable);
            return Ok(SendOutcome { num_bytes_sent: 0 });
        };
        if is_digest && message.len() > DIGEST_WARNING_BYTES && !std::mem::replace(&mut self.has_warned_of_size, true) {
            tracing::error!(
                bytes = message.len(),
                "the list of workers almost fills a gossip datagram, and gossip stops if it grows further; use fewer \
                 workers or shorter advertised host names"
            );
        }
        let mut num_bytes_sent = 0;
        for frame in frames {
            match self.udp.send_to(&frame, map_destination(to, self.address)).await {
                Ok(count) => {
                    increment(&counters.sent);
                    num_bytes_sent += count;
                }
                Err(error) => {
                    increment(&counters.send_failed);
                    tracing::debug!(%to, %error, "cannot send a gossip datagram");
                }
            }
        }
        self.shared.tunnel_if_needed(to, &message);
        Ok(SendOutcome { num_bytes_sent })
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        self.received.recv().await.context("the gossip receive task has stopped")
    }
}

/// Converts an IPv4 destination to its IPv4-mapped form if the local socket is IPv6.
fn map_destination(to: SocketAddr, local_address: SocketAddr) -> SocketAddr {
    match (to.ip(), local_address.ip()) {
        (IpAddr::V4(ip), IpAddr::V6(_)) => (ip.to_ipv6_mapped(), to.port()).into(),
        _ => to,
    }
}

/// Receives and decrypts datagrams. This is a separate task because chitchat cancels its `recv` future whenever another
/// event occurs.
struct ReceiveTask {
    udp: Arc<UdpSocket>,
    opener: Opener,
    decoder: LoopbackCodec,
    shared: Arc<TransportState>,
    logged: LoggedSenders,
    from_tunnel: mpsc::Receiver<TunnelFrame>,
    to_chitchat: mpsc::Sender<RecvOutcome>,
}

impl ReceiveTask {
    async fn run(mut self) {
        // One byte more than the IPv4 maximum, to detect the longer datagrams that IPv6 can carry.
        let mut buffer = vec![0; wire::DATAGRAM_MAX_BYTES + 1];
        while !self.to_chitchat.is_closed() {
            tokio::select! {
                received = self.udp.recv_from(&mut buffer) => match received {
                    Ok((length, from)) => self.on_datagram(&buffer[..length], from).await,
                    Err(error) => {
                        tracing::warn!(%error, "cannot receive gossip datagrams");
                        tokio::time::sleep(RECEIVE_RETRY).await;
                    }
                },
                Some(frame) = self.from_tunnel.recv() => self.on_tunnelled(frame).await,
            }
        }
    }

    async fn on_datagram(&mut self, datagram: &[u8], from: SocketAddr) {
        // An IPv6 socket reports IPv4 senders in mapped form. `map_destination` maps them again for sending.
        let from = SocketAddr::new(from.ip().to_canonical(), from.port());
        increment(&self.shared.counters.received);
        let session = self.handle(datagram, from).await;
        self.shared.routes.lock().on_datagram(from, session);
    }

    async fn on_tunnelled(&mut self, TunnelFrame { peer, reason, bytes }: TunnelFrame) {
        increment(&self.shared.counters.received_over_tcp);
        let Some(session) = self.handle(&bytes, peer).await else { return };
        if self.shared.routes.lock().on_tunnelled(peer, session, reason, Instant::now()) {
            tracing::info!(%peer, "no UDP datagrams arrive from a worker, so gossip with it uses the REST port");
        }
    }

    /// Passes a frame on to chitchat. Returns the sender's session if the frame is authentic.
    async fn handle(&mut self, frame: &[u8], from: SocketAddr) -> Option<Session> {
        match self.opener.open(frame) {
            Ok(Some(message)) => self.deliver(&message, from, frame.len()).await,
            Ok(None) => {}
            Err(reason) => {
                self.shared.counters.record_rejection(reason);
                self.logged.log_rejection(reason, from);
                return None;
            }
        }
        wire::read(frame).ok().map(|frame| frame.header.session)
    }

    async fn deliver(&mut self, message: &[u8], from: SocketAddr, num_bytes_received: usize) {
        let envelope = match self.decoder.decode(message).await {
            Ok(envelope) => envelope,
            Err(error) => {
                increment(&self.shared.counters.undecodable);
                tracing::debug!(%from, %error, "cannot decode a gossip message");
                return;
            }
        };
        if self.to_chitchat.try_send(RecvOutcome { from_addr: from, envelope, num_bytes_received }).is_err() {
            increment(&self.shared.counters.overflowed);
        }
    }
}

/// Senders of rejected traffic that have already been logged. The sets are bounded because any host can send such
/// datagrams.
#[derive(Debug, Default)]
struct LoggedSenders {
    foreign_cluster: BTreeSet<IpAddr>,
    wrong_key: BTreeSet<IpAddr>,
    foreign_version: BTreeSet<IpAddr>,
}

impl LoggedSenders {
    fn log_rejection(&mut self, reason: RejectReason, from: SocketAddr) {
        let is_first = |logged: &mut BTreeSet<IpAddr>| logged.len() < LOGGED_SENDERS_MAX && logged.insert(from.ip());
        match reason {
            RejectReason::ForeignCluster if is_first(&mut self.foreign_cluster) => tracing::warn!(
                %from, "dropping gossip from a cluster with a different group.id; check the sender's cluster.seeds"
            ),
            RejectReason::WrongKey if is_first(&mut self.wrong_key) => tracing::warn!(
                %from,
                "dropping gossip from this cluster that uses a different key; check that all workers have the same \
                 cluster.secret and the same config topic. This can also happen briefly after a key change"
            ),
            RejectReason::ForeignVersion(version) if is_first(&mut self.foreign_version) => tracing::warn!(
                %from, version, "dropping gossip with an unknown protocol version"
            ),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logged_senders_are_deduplicated_and_bounded() {
        let mut logged = LoggedSenders::default();
        for _ in 0..2 {
            for last in 0..100 {
                let from = SocketAddr::from(([10, 0, 0, last], 1));
                logged.log_rejection(RejectReason::ForeignCluster, from);
                logged.log_rejection(RejectReason::Forged, from);
            }
        }
        assert_eq!((logged.foreign_cluster.len(), logged.wrong_key.len()), (LOGGED_SENDERS_MAX, 0));
    }

    #[test]
    fn ipv6_socket_maps_ipv4_destinations() {
        let (ipv4, ipv6) = ("10.0.0.1:5".parse().unwrap(), "[::1]:6".parse().unwrap());
        assert_eq!(map_destination(ipv4, ipv6), "[::ffff:10.0.0.1]:5".parse().unwrap());
        assert_eq!(map_destination(ipv4, ipv4), ipv4);
        assert_eq!(map_destination(ipv6, ipv6), ipv6);
    }
}
