//! Runs gossip for the herder: the cluster actor publishes this worker's metadata and reports which workers are alive.
//! The cluster actor stops with its herder, and is restarted if it crashes.
//!
//! The cluster actor makes no decisions. If gossip is unavailable, for example because the port is in use, dead workers
//! are detected by probes alone.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use actix::prelude::*;
use futures_util::{FutureExt, stream};
use tokio::sync::watch;
use tokio::time::timeout;

use super::supervision::RestartCounter;
use crate::peers::gossip_tunnel::{self, PeerUrls};
use crate::peers::identity::GossipEndpoint;
use crate::runtime::deps::Deps;
use connect_failpoints::Failpoint;
use connect_gossip::{Gossip, GossipKeys, GossipSettings, GossipTiming, NodeMetadata, PeerView, Tunnel};

/// Timeout for resolving the gossip addresses. If it expires, starting gossip is retried.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// How often to check that the herder is still running.
const HERDER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The parameters for creating a [`ClusterActor`].
pub struct ClusterActorParams {
    pub worker_id: String,
    /// The cluster name. Gossip from a cluster with another name is always ignored.
    pub cluster: String,
    pub endpoint: GossipEndpoint,
    /// The cluster's gossip keys.
    pub keys: GossipKeys,
    /// Addresses at which other workers may be listening.
    pub seeds: Vec<String>,
    /// The REST URLs of the other members, for gossip over TCP.
    pub peer_urls: PeerUrls,
    /// The initial metadata to publish.
    pub metadata: NodeMetadata,
}

/// Herder to cluster actor: the metadata to publish. Sent several times a second, because it also serves as the
/// herder's heartbeat.
#[derive(Message)]
#[rtype(result = "()")]
pub struct PublishMetadata(pub NodeMetadata);

/// Herder to cluster actor: the addresses at which other workers may be listening.
#[derive(Message)]
#[rtype(result = "()")]
pub struct UpdateSeeds(pub Vec<String>);

/// Herder to cluster actor: the REST URLs of the other members.
#[derive(Message)]
#[rtype(result = "()")]
pub struct UpdatePeerUrls(pub PeerUrls);

/// Herder to cluster actor: the session key has changed.
#[derive(Message)]
#[rtype(result = "()")]
pub struct UpdateKeys(pub GossipKeys);

/// Cluster actor to herder: the workers that are currently alive.
#[derive(Message)]
#[rtype(result = "()")]
pub struct GossipViewChanged(pub PeerView);

pub struct ClusterActor {
    settings: GossipSettings,
    metadata: NodeMetadata,
    peer_urls: watch::Sender<PeerUrls>,
    gossip: Option<Gossip>,
    restarts: RestartCounter,
    deps: Arc<Deps>,
    herder: Recipient<GossipViewChanged>,
}

impl ClusterActor {
    /// Creates an actor that joins gossip once it is started.
    pub fn new(params: ClusterActorParams, deps: Arc<Deps>, herder: Recipient<GossipViewChanged>) -> Self {
        let settings = GossipSettings {
            worker_id: params.worker_id,
            group_id: params.cluster,
            generation: 0,
            listen: params.endpoint.listen,
            advertised: params.endpoint.advertised,
            seeds: params.seeds,
            keys: params.keys,
            timing: GossipTiming::default(),
        };
        ClusterActor {
            settings,
            metadata: params.metadata,
            peer_urls: watch::Sender::new(params.peer_urls),
            gossip: None,
            restarts: RestartCounter::new(),
            deps,
            herder,
        }
    }

    fn start_gossip(&mut self, context: &mut Context<Self>) {
        // The generation must increase with every start. If the clock was set back, other workers ignore this worker
        // until they have forgotten its previous generation.
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.settings.generation = u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX);
        let start = timeout(START_TIMEOUT, Gossip::start(self.settings.clone(), self.metadata.clone()));
        context.spawn(start.into_actor(self).map(|started, actor, context| match started {
            Ok(Ok(gossip)) => actor.on_gossip_started(gossip, context),
            Ok(Err(error)) => actor.schedule_retry(&format!("{error:#}"), context),
            Err(_) => actor.schedule_retry("timed out resolving the gossip addresses", context),
        }));
    }

    fn on_gossip_started(&mut self, mut gossip: Gossip, context: &mut Context<Self>) {
        tracing::info!(listen = %self.settings.listen, advertised = %gossip.address(), "gossip");
        let counters = gossip.counters();
        self.deps.metrics.set_gossip_counter(move || counters.all().to_vec());
        // The seeds and keys may have changed during startup.
        gossip.set_seeds(self.settings.seeds.clone());
        gossip.set_keys(self.settings.keys.clone());
        gossip.set_tunnel_peers(&self.peer_urls.borrow().keys().copied().collect());
        if let Some(Tunnel { outbound, inbound }) = gossip.take_tunnel() {
            self.deps.gossip_inbox.connect(inbound);
            let (urls, client) = (self.peer_urls.subscribe(), self.deps.tls_client.clone());
            tokio::spawn(FutureExt::boxed(gossip_tunnel::send_frames(gossip.address(), outbound, urls, client)));
        }
        context.add_stream(views(gossip.view()));
        self.gossip = Some(gossip);
    }

    fn schedule_retry(&mut self, reason: &str, context: &mut Context<Self>) {
        let wait = self.restarts.next_backoff();
        let listen = self.settings.listen;
        tracing::warn!(%listen, reason, ?wait, "gossip is unavailable, so dead workers will be detected more slowly; \
                                                retrying");
        context.run_later(wait, |actor, context| actor.start_gossip(context));
    }
}

impl Actor for ClusterActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        // Stop with the herder to free the port for the next cluster actor.
        context.run_interval(HERDER_CHECK_INTERVAL, |actor, context| {
            if !actor.herder.connected() {
                context.stop();
            }
        });
        self.start_gossip(context);
    }
}

impl StreamHandler<PeerView> for ClusterActor {
    fn handle(&mut self, view: PeerView, _: &mut Context<Self>) {
        self.herder.do_send(GossipViewChanged(view));
    }

    /// Called when gossip has failed. The cause has already been logged.
    fn finished(&mut self, context: &mut Context<Self>) {
        self.gossip = None;
        // Clear the view, so that other workers are probed rather than judged by stale metadata.
        self.herder.do_send(GossipViewChanged(PeerView::default()));
        self.schedule_retry("gossip stopped unexpectedly", context);
    }
}

impl Handler<PublishMetadata> for ClusterActor {
    type Result = ();
    fn handle(&mut self, PublishMetadata(metadata): PublishMetadata, _: &mut Context<Self>) {
        Failpoint::ClusterActor.hit();
        if let Some(gossip) = &self.gossip
            && let Err(error) = gossip.publish(&metadata)
        {
            tracing::error!(%error, "failed to publish a gossip value for this worker");
        }
        self.metadata = metadata;
    }
}

impl Handler<UpdateSeeds> for ClusterActor {
    type Result = ();
    fn handle(&mut self, UpdateSeeds(seeds): UpdateSeeds, _: &mut Context<Self>) {
        if let Some(gossip) = &self.gossip {
            gossip.set_seeds(seeds.clone());
        }
        self.settings.seeds = seeds;
    }
}

impl Handler<UpdatePeerUrls> for ClusterActor {
    type Result = ();
    fn handle(&mut self, UpdatePeerUrls(urls): UpdatePeerUrls, _: &mut Context<Self>) {
        if let Some(gossip) = &self.gossip {
            gossip.set_tunnel_peers(&urls.keys().copied().collect());
        }
        self.peer_urls.send_replace(urls);
    }
}

impl Handler<UpdateKeys> for ClusterActor {
    type Result = ();
    fn handle(&mut self, UpdateKeys(keys): UpdateKeys, _: &mut Context<Self>) {
        let keys = keys.also_accepting(&self.settings.keys);
        if let Some(gossip) = &self.gossip {
            gossip.set_keys(keys.clone());
        }
        self.settings.keys = keys;
    }
}

/// Returns a stream that yields the current view and then every change to it.
fn views(view: watch::Receiver<PeerView>) -> impl stream::Stream<Item = PeerView> {
    stream::unfold((view, true), |(mut view, is_first)| async move {
        if !is_first {
            view.changed().await.ok()?;
        }
        let seen = view.borrow_and_update().clone();
        Some((seen, (view, false)))
    })
}
