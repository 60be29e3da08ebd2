//! Discovers live workers and their metadata through gossip. The result is only a hint, so callers must confirm it by
//! other means before they act on it. A node is one worker's gossip endpoint, and its peers are the other nodes. Seeds
//! are the addresses that a node contacts to find its first peers.
//!
//! The protocol is [chitchat](https://docs.rs/chitchat) over UDP. Every datagram is encrypted and authenticated with
//! the cluster's key (see [`GossipKeys`]), so only workers that have the key can take part. Where UDP is
//! blocked, the same frames go through a [`Tunnel`]. See docs/internals/gossip.md for the design.
//!
//! chitchat is pinned to an exact version, because its minor releases have changed the API and this crate works around
//! these implementation details:
//!
//! * Its message encoding is private, so messages are encoded and decoded by passing them through its own UDP transport
//!   on the loopback interface (`loopback`).
//! * It accepts seeds only at startup, but its handle can gossip with any address, which lets this crate change seeds
//!   at runtime (`seeds`).
//! * Its gossip interval and failure detector are fixed at startup, but both must follow the size of the group. This
//!   crate therefore starts the rounds (`driver`) and judges the heartbeats (`view`) itself. chitchat's own rounds are
//!   rare, and serve only to forget dead nodes.
//! * It increases a node's heartbeat whenever it processes a message, so an empty message is passed to it in each round
//!   (`transport`).
//! * It panics if the digest, the list of all nodes in each message, fills a datagram ([`nodes_max`]).
//! * An oversized value silently blocks all later updates from its node, so metadata values are size-limited
//!   ([`VALUE_MAX_BYTES`]).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use chitchat::transport::Transport;
use chitchat::{ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, ProtocolVersion, spawn_chitchat};
use futures_util::FutureExt;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

mod counters;
mod driver;
mod envelope;
mod loopback;
mod metadata;
mod pace;
mod replay;
mod routes;
mod seal;
mod seeds;
mod test_endpoint;
mod transport;
mod tunnel;
mod view;
mod watchdog;
mod wire;

pub use counters::GossipCounters;
pub use envelope::{EnvelopeKey, RequestId};
pub use metadata::{NodeMetadata, VALUE_MAX_BYTES, ValueTooLarge};
pub use pace::{GOSSIP_INTERVAL_MS, GossipTiming, LOST_AFTER_ROUNDS};
pub use routes::TunnelReason;
pub use seal::{GossipKeys, random_secret};
pub use seeds::SEEDS_MAX;
#[doc(hidden)]
pub use test_endpoint::TestEndpoint;
pub use transport::SealedTransport;
pub use tunnel::{Tunnel, TunnelFrame};
pub use view::PeerView;
pub use watchdog::WATCHDOG_TIMEOUT_MS;

use driver::{Driver, MetadataEntries};
use seal::Sealer;
use transport::TransportState;
use tunnel::TUNNEL_QUEUE_FRAMES;
use view::Nodes;
use watchdog::Watchdog;

/// The interval between chitchat's own rounds, in which it finds dead nodes.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(10);
/// chitchat considers a node dead after this many mean heartbeat intervals, which only starts [`DEAD_GRACE`].
const CLEANUP_PHI_THRESHOLD: f64 = 8.0;
/// The number of heartbeat intervals in that mean.
const CLEANUP_SAMPLES: usize = 10;
/// The heartbeat interval that chitchat assumes for a new node.
const CLEANUP_INITIAL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a dead worker's state is kept. For the first half of this time, the worker stays in the digest (the list of
/// known nodes in each message) and is gossiped to others.
const DEAD_GRACE: Duration = Duration::from_secs(60);
/// How long chitchat remembers a deleted metadata key. The value has no effect, because keys are never deleted.
const DELETION_GRACE: Duration = Duration::from_secs(60);
/// The maximum number of workers in a cluster, unless their IDs are very long. See [`nodes_max`].
pub const NODES_MAX: usize = 512;
/// The space for the digest in a datagram.
const DIGEST_MAX_BYTES: usize = 65_000;
/// The size of a digest entry without the worker ID: the ID's length, the generation, an IPv6 address with its port,
/// the heartbeat and two versions.
const DIGEST_ENTRY_BYTES: usize = 2 + 8 + 19 + 3 * 8;
/// The maximum length of a worker ID in bytes, enough for a DNS host name, a colon and a port.
pub const ID_MAX_BYTES: usize = 264;
/// The cluster ID given to chitchat. It is constant because the encryption layer already separates clusters.
const CHITCHAT_CLUSTER_ID: &str = "connect-node";
/// How long to wait for chitchat to shut down.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the maximum number of workers in a cluster whose IDs are as long as this one. Callers must reject further
/// joins.
///
/// Every message starts with a digest that lists all workers and must fit in a datagram. With this many workers, it
/// fits even uncompressed. Compression leaves room for the workers that died recently, which are still listed.
pub fn nodes_max(worker_id: &str) -> usize {
    NODES_MAX.min(DIGEST_MAX_BYTES / (worker_id.len() + DIGEST_ENTRY_BYTES))
}

/// The configuration of a gossip node.
#[derive(Debug, Clone)]
pub struct GossipSettings {
    /// The ID of this worker. It must be unique in the cluster and at most [`ID_MAX_BYTES`] long.
    pub worker_id: String,
    /// The `group.id` of the workers. Each group is a separate gossip cluster.
    pub group_id: String,
    /// A number that must increase with every restart of the worker. Use the start time in milliseconds since the Unix
    /// epoch.
    pub generation: u64,
    /// The UDP address to bind. Port 0 lets the operating system choose.
    pub listen: SocketAddr,
    /// The `host:port` that peers send to. It is resolved once. Port 0 means the bound port.
    pub advertised: String,
    /// The `host:port` addresses of possible peers. See [`Gossip::set_seeds`].
    pub seeds: Vec<String>,
    /// The keys of the cluster.
    pub keys: GossipKeys,
    /// The gossip and failure detection timing. Use the default except in experiments.
    pub timing: GossipTiming,
}

/// A running gossip node. It runs until it is stopped or dropped.
pub struct Gossip {
    handle: Arc<ChitchatHandle>,
    address: SocketAddr,
    shared: Arc<TransportState>,
    published: watch::Sender<MetadataEntries>,
    seeds: watch::Sender<Vec<String>>,
    view: watch::Receiver<PeerView>,
    tunnel: Option<Tunnel>,
    tasks: JoinSet<()>,
}

impl Gossip {
    /// Binds the socket and starts gossiping on the current runtime.
    ///
    /// Fails if the listen address is in use, the advertised address cannot be resolved, or a metadata value is too
    /// large.
    pub async fn start(settings: GossipSettings, metadata: NodeMetadata) -> anyhow::Result<Gossip> {
        Self::start_with_transport(settings, metadata, |transport| Box::new(transport)).await
    }

    /// Like [`start`](Self::start), but wraps the transport so that tests and benchmarks can inject packet loss and
    /// partitions.
    pub async fn start_with_transport(
        settings: GossipSettings,
        metadata: NodeMetadata,
        wrap_transport: impl FnOnce(SealedTransport) -> Box<dyn Transport>,
    ) -> anyhow::Result<Gossip> {
        let id = &settings.worker_id;
        ensure!(
            (1..=ID_MAX_BYTES).contains(&id.len()),
            "the worker id {id:?} must be between 1 and {ID_MAX_BYTES} bytes long"
        );
        let entries = metadata.to_entries()?;
        let sealer = Arc::new(Sealer::new(&settings.group_id, settings.keys.clone())?);
        let (to_tunnel, outbound) = mpsc::channel(TUNNEL_QUEUE_FRAMES);
        let (inbound, from_tunnel) = mpsc::channel(TUNNEL_QUEUE_FRAMES);
        let (counters, routes) = Default::default();
        let shared = Arc::new(TransportState { sealer, counters, watchdog: Watchdog::new(), routes, to_tunnel });
        let (transport, listen, receive_task) =
            SealedTransport::bind(settings.listen, shared.clone(), from_tunnel).await?;
        let address = resolve_advertised(&settings.advertised, listen).await?;
        let heartbeat = transport.heartbeat();
        // Peers receive the keys in this order, so none of them sees the metadata without the first.
        let initial_entries = std::iter::once((metadata::PACED, metadata::YES))
            .chain(entries.iter().map(|(name, value)| (*name, value.as_str())))
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        let mut tasks = JoinSet::new();
        tasks.spawn(receive_task.boxed());
        let handle =
            spawn_chitchat(chitchat_config(&settings, listen, address), initial_entries, &*wrap_transport(transport))
                .await?;
        let handle = Arc::new(handle);
        let (published, published_rx) = watch::channel(entries);
        let (view_tx, view) = watch::channel(PeerView::default());
        let (seeds, seeds_rx) = watch::channel(limit_seeds(settings.seeds));
        let (live_addresses, live_addresses_rx) = watch::channel(BTreeSet::new());
        let driver = Driver {
            handle: handle.clone(),
            heartbeat,
            nodes: Nodes::new(settings.timing.lost_after_rounds),
            timing: settings.timing,
            published: published_rx,
            view: view_tx,
            live_addresses,
            counters: shared.counters.clone(),
        };
        tasks.spawn(driver.run().boxed());
        tasks.spawn(seeds::run(handle.clone(), address, seeds_rx, live_addresses_rx).boxed());
        let tunnel = Some(Tunnel { outbound, inbound });
        Ok(Gossip { handle, address, shared, published, seeds, view, tunnel, tasks })
    }

    /// Returns the advertised address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Publishes this worker's metadata and calls [`keep_alive`](Self::keep_alive). If any value is too large, none of
    /// the values is published.
    pub fn publish(&self, metadata: &NodeMetadata) -> Result<(), ValueTooLarge> {
        self.keep_alive();
        let entries = metadata.to_entries()?;
        self.published.send_if_modified(|published| {
            let is_new = *published != entries;
            *published = entries;
            is_new
        });
        Ok(())
    }

    /// Signals that the caller is still making progress. Call this or [`publish`](Self::publish) once per second.
    ///
    /// After [`WATCHDOG_TIMEOUT_MS`] without a call, the node stops sending, so that peers consider this worker dead.
    /// It resumes with the next call.
    pub fn keep_alive(&self) {
        self.shared.watchdog.reset();
    }

    /// Returns a channel with the current live peers. The channel closes after [`stop`](Self::stop), or if the socket
    /// or a background task fails. The cause of a failure is logged.
    pub fn view(&self) -> watch::Receiver<PeerView> {
        self.view.clone()
    }

    /// Replaces the seeds, which are `host:port` addresses. At most [`SEEDS_MAX`] are used. Some seeds that are not
    /// live peers are contacted immediately, and others periodically. The list may include this worker's own address.
    pub fn set_seeds(&self, seeds: Vec<String>) {
        let seeds = limit_seeds(seeds);
        self.seeds.send_if_modified(|current| {
            let is_new = *current != seeds;
            *current = seeds;
            is_new
        });
    }

    /// Returns the caller's end of the tunnel, or `None` if it has already been taken.
    pub fn take_tunnel(&mut self) -> Option<Tunnel> {
        self.tunnel.take()
    }

    /// Sets the gossip addresses of the peers to which the tunnel can deliver frames.
    pub fn set_tunnel_peers(&self, peers: &BTreeSet<SocketAddr>) {
        self.shared.routes.lock().set_peers(peers, Instant::now());
    }

    /// Replaces the keys; see [`GossipKeys::also_accepting`].
    pub fn set_keys(&self, keys: GossipKeys) {
        self.shared.sealer.set_keys(keys);
    }

    /// Returns the datagram counters.
    pub fn counters(&self) -> Arc<GossipCounters> {
        self.shared.counters.clone()
    }

    /// Stops all tasks and releases the port. Publish `leaving` first, or peers will treat the stop as a crash.
    pub async fn stop(mut self) {
        // `initiate_shutdown` fails only if chitchat has already stopped.
        let has_stopped = self.handle.initiate_shutdown().is_err()
            || timeout(STOP_TIMEOUT, self.handle.termination_watcher()).await.is_ok();
        if !has_stopped {
            tracing::warn!("gossip did not stop within {STOP_TIMEOUT:?}; aborting it");
            self.handle.abort();
        }
        self.tasks.shutdown().await;
    }
}

impl Drop for Gossip {
    fn drop(&mut self) {
        // Abort our tasks first, so that the driver does not log chitchat's termination as an error.
        self.tasks.abort_all();
        self.handle.abort();
    }
}

/// Truncates the list to [`SEEDS_MAX`] seeds.
fn limit_seeds(mut seeds: Vec<String>) -> Vec<String> {
    if seeds.len() > SEEDS_MAX {
        tracing::warn!(count = seeds.len(), "too many gossip seeds; using the first {SEEDS_MAX}");
        seeds.truncate(SEEDS_MAX);
    }
    seeds
}

/// Resolves the advertised address, preferring the address family of the listener. A dual-stack listener prefers IPv4,
/// because peers may support only IPv4.
async fn resolve_advertised(advertised: &str, listen: SocketAddr) -> anyhow::Result<SocketAddr> {
    let addresses = seeds::resolve(advertised)
        .await
        .context("cannot resolve this worker's gossip address; check cluster.advertised.listener")?;
    let wants_ipv4 = listen.is_ipv4() || listen.ip().is_unspecified();
    let preferred = addresses.iter().find(|address| address.is_ipv4() == wants_ipv4);
    let mut address =
        *preferred.or(addresses.first()).with_context(|| format!("{advertised} did not resolve to any address"))?;
    if address.port() == 0 {
        address.set_port(listen.port());
    }
    Ok(address)
}

fn chitchat_config(settings: &GossipSettings, listen: SocketAddr, address: SocketAddr) -> ChitchatConfig {
    ChitchatConfig {
        chitchat_id: ChitchatId::new(settings.worker_id.as_str(), settings.generation, address),
        cluster_id: CHITCHAT_CLUSTER_ID.to_owned(),
        gossip_interval: CLEANUP_INTERVAL,
        listen_addr: listen,
        // The `seeds` task contacts the seeds instead, because they can change at runtime.
        seed_nodes: Vec::new(),
        failure_detector_config: FailureDetectorConfig::new(
            CLEANUP_PHI_THRESHOLD,
            CLEANUP_SAMPLES,
            CLEANUP_INTERVAL,
            CLEANUP_INITIAL_INTERVAL,
            DEAD_GRACE,
        ),
        marked_for_deletion_grace_period: DELETION_GRACE,
        catchup_callback: None,
        extra_liveness_predicate: None,
        protocol_version: ProtocolVersion::V1,
    }
}

#[cfg(test)]
mod tests;
