//! Implements the herder's side of gossip: it publishes this worker's metadata several times a second, and turns the
//! metadata of other workers into events for the control plane, which decides where connectors and tasks run.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::gossip_state::PeerSuspected;
use super::{Event, Herder};
use crate::actors::cluster::{
    ClusterActor, ClusterActorParams, GossipViewChanged, PublishMetadata, UpdateKeys, UpdatePeerUrls, UpdateSeeds,
};
use crate::actors::supervision;
use crate::peers::gossip_tunnel::PeerUrls;
use crate::runtime::lease;
use crate::runtime::wall_clock::wall_clock_ms;
use connect_cluster::{Incarnation, Peer};
use connect_gossip::{GossipKeys, NodeMetadata, PeerView, random_secret};
use connect_storage::ClusterState;
use connect_storage::config_records::{ConfigRecord, SessionKey};

/// How often this worker publishes its metadata. Other workers' views lag by up to this long.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(200);

/// Delay between attempts to write the session key.
const KEY_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The Java name of the session key's algorithm (`inter.worker.key.generation.algorithm`).
const KEY_ALGORITHM: &str = "HmacSHA256";

impl Herder {
    /// Starts publishing metadata periodically, if gossip is enabled.
    pub(super) fn schedule_gossip(&mut self, context: &mut Context<Self>) {
        if self.shared.identity.gossip.is_some() {
            self.gossip_state.plugins_hash = self.deps.registry().fingerprint();
            context.run_interval(PUBLISH_INTERVAL, |herder, context| herder.publish_gossip(context));
        }
    }

    fn publish_gossip(&mut self, context: &mut Context<Self>) {
        let Some(secret) = self.gossip_secret() else { return self.write_session_key(context) };
        let metadata = self.gossip_metadata();
        let Some(actor) = &self.gossip_state.actor else {
            (self.gossip_state.secret, self.gossip_state.seeds) = (secret, self.seeds());
            self.gossip_state.peer_urls = self.peer_urls();
            return self.start_gossip(metadata, context);
        };
        // Drop the update if the mailbox is full. That only happens if the cluster actor hangs, and this worker should
        // then appear silent to the others.
        _ = actor.try_send(PublishMetadata(metadata));
        if self.gossip_state.secret != secret {
            actor.do_send(UpdateKeys(GossipKeys::from_secret(&secret, &self.cluster_name())));
            self.gossip_state.secret = secret;
        }
        if !std::mem::take(&mut self.gossip_state.have_members_changed) {
            return;
        }

        let (seeds, peer_urls) = (self.seeds(), self.peer_urls());
        if self.gossip_state.seeds != seeds {
            actor.do_send(UpdateSeeds(seeds.clone()));
            self.gossip_state.seeds = seeds;
        }
        if self.gossip_state.peer_urls != peer_urls {
            actor.do_send(UpdatePeerUrls(peer_urls.clone()));
            self.gossip_state.peer_urls = peer_urls;
        }
    }

    fn start_gossip(&mut self, metadata: NodeMetadata, context: &mut Context<Self>) {
        let Some(endpoint) = self.shared.identity.gossip.clone() else { return };
        let params = ClusterActorParams {
            worker_id: self.shared.identity.worker_id.clone(),
            cluster: self.cluster_name(),
            endpoint,
            keys: GossipKeys::from_secret(&self.gossip_state.secret, &self.cluster_name()),
            seeds: self.gossip_state.seeds.clone(),
            peer_urls: self.gossip_state.peer_urls.clone(),
            metadata,
        };
        let (deps, address) = (self.deps.clone(), context.address());
        let herder = address.clone().recipient();
        self.gossip_state.actor = Some(supervision::start_supervised(
            move |_| ClusterActor::new(params, deps, herder),
            move |panic| {
                if let Some(panic) = panic {
                    address.do_send(ClusterActorCrashed(panic.message));
                }
            },
        ));
    }

    /// Returns the gossip cluster name. It includes the Kafka cluster id, so that workers with the same settings do not
    /// gossip with each other if they use copies of the topics in different Kafka clusters.
    pub(super) fn cluster_name(&self) -> String {
        let config = &self.deps.config;
        let kafka_cluster_id = self.stores.as_ref().map_or("", |stores| &*stores.cluster_id);
        format!("{}\n{}\n{kafka_cluster_id}", config.group_id, config.config_storage.name)
    }

    /// Returns the secret from which the gossip key is derived: the configured secret, or else the session key from the
    /// config topic.
    pub(super) fn gossip_secret(&self) -> Option<String> {
        let configured = self.deps.config.gossip.secret.clone();
        configured.or_else(|| self.topic_state.state.session_key().map(|key| key.value.key.clone()))
    }

    /// Writes a session key in Java's format unless one exists. Normally only the first worker does this.
    fn write_session_key(&mut self, context: &mut Context<Self>) {
        if self.gossip_state.is_writing_key || !self.plane.is_leased(lease::now()) {
            return;
        }
        let Some(config) = self.stores.as_ref().map(|stores| stores.config.clone()) else { return };
        let key = match random_secret() {
            Ok(key) => key,
            Err(error) => return tracing::warn!(%error, "failed to generate a session key, so gossip cannot start"),
        };
        self.gossip_state.is_writing_key = true;
        let write = async move {
            let check = move |state: &ClusterState| {
                let (key, algorithm) = (key.clone(), KEY_ALGORITHM.into());
                let key = SessionKey { key, algorithm, creation_timestamp: wall_clock_ms() };
                let is_absent = state.session_key().is_none();
                Ok::<_, std::convert::Infallible>(
                    is_absent.then_some(ConfigRecord::SessionKey(key)).into_iter().collect(),
                )
            };
            if let Err(error) = config.put(check).await {
                tracing::warn!(%error, "failed to write the session key; retrying");
                tokio::time::sleep(KEY_RETRY_INTERVAL).await;
            }
        };
        context.spawn(write.into_actor(self).map(|(), herder, _| herder.gossip_state.is_writing_key = false));
    }

    /// Returns the configured seeds and the gossip addresses of the other members.
    fn seeds(&self) -> Vec<String> {
        let own_id = &self.shared.identity.worker_id;
        let others = self
            .topic_state
            .state
            .members()
            .filter(|(id, _)| id != own_id)
            .map(|(_, member)| &member.record.gossip_address);
        let seeds = self.deps.config.gossip.seeds.iter().chain(others.filter(|address| !address.is_empty()));
        seeds.cloned().collect()
    }

    /// Returns the REST URLs of the other members. A gossip address is a host name only if an operator configured it
    /// for UDP, so such members are skipped.
    fn peer_urls(&self) -> PeerUrls {
        let others = self.topic_state.state.members().filter(|(id, _)| *id != self.shared.identity.worker_id);
        let records = others.map(|(_, member)| &member.record);
        records.filter_map(|record| Some((record.gossip_address.parse().ok()?, record.rest_url.clone()))).collect()
    }

    fn gossip_metadata(&self) -> NodeMetadata {
        let own_member = self.topic_state.state.member(&self.shared.identity.worker_id);
        let own_incarnation = self.plane.incarnation();
        NodeMetadata {
            nonce: own_member
                .filter(|own_member| own_incarnation == Some(own_member.incarnation()))
                .map(|own_member| own_member.record.nonce.0)
                .unwrap_or_default(),
            incarnation: own_incarnation.map(|incarnation| incarnation.0),
            leased: self.plane.has_any_lease(lease::now()),
            load: u32::try_from(self.units.running.len()).unwrap_or(u32::MAX),
            version: env!("CARGO_PKG_VERSION").into(),
            rest_url: self.shared.identity.rest_url.clone(),
            plugins: self.gossip_state.plugins_hash,
            config_end: self.topic_state.config_position,
            status_ends: self.topic_state.status_positions.clone(),
            leaving: self.plane.has_left(),
        }
    }

    /// Returns whether gossip reports a member as alive, or `None` if gossip is not running.
    pub(super) fn is_alive_in_gossip(&self, member_incarnation: Incarnation) -> Option<bool> {
        self.gossip_state.actor.as_ref().map(|_| self.reports_lease(member_incarnation).is_some())
    }

    /// Returns whether a member reports having a lease, or `None` if no gossip arrives from it.
    pub(super) fn reports_lease(&self, member_incarnation: Incarnation) -> Option<bool> {
        self.gossip_state.actor.as_ref()?;
        if self.plane.incarnation() == Some(member_incarnation) {
            return Some(self.plane.has_any_lease(lease::now()));
        }
        self.gossip_state.live_peers.iter().find(|peer| peer.incarnation == member_incarnation).map(|peer| peer.leased)
    }
}

impl Handler<GossipViewChanged> for Herder {
    type Result = ();
    fn handle(&mut self, GossipViewChanged(PeerView { peers, late }): GossipViewChanged, context: &mut Context<Self>) {
        let peer = |(id, metadata): (&Arc<str>, &Arc<NodeMetadata>)| {
            Some(Peer {
                incarnation: Incarnation(metadata.incarnation?),
                late: late.contains(id),
                leased: metadata.leased,
                config: metadata.config_end,
                status: metadata.status_ends.clone(),
            })
        };
        let live_peers: Vec<Peer> = peers.iter().filter_map(peer).collect();
        if *live_peers == *self.gossip_state.live_peers {
            return;
        }
        let incarnations = |peers: &[Peer]| peers.iter().map(|peer| peer.incarnation).collect::<BTreeSet<_>>();
        let (live_before, live_now) = (incarnations(&self.gossip_state.live_peers), incarnations(&live_peers));
        for (id, member) in self.topic_state.state.members() {
            let member_incarnation = member.incarnation();
            if live_before.contains(&member_incarnation) && !live_now.contains(&member_incarnation) {
                tracing::info!(worker = id, incarnation = %member_incarnation, "lost gossip contact with a worker");
            }
        }
        self.gossip_state.live_peers = live_peers.into();
        self.step(Event::Peers(self.gossip_state.live_peers.clone()), context);
    }
}

impl Handler<PeerSuspected> for Herder {
    type Result = ();
    fn handle(&mut self, PeerSuspected(nonce): PeerSuspected, context: &mut Context<Self>) {
        // The worker may no longer be a member, because leaving also closes its connections.
        let suspected_member = self.topic_state.state.members().find(|(_, member)| member.record.nonce == nonce);
        let Some((worker, incarnation)) = suspected_member.map(|(worker, member)| (worker, member.incarnation()))
        else {
            return;
        };
        tracing::debug!(worker, %incarnation, "the connection to a worker was closed");
        self.gossip_state.reachability.on_disconnected(incarnation);
        self.step(Event::Suspected { incarnation }, context);
    }
}

#[derive(Message)]
#[rtype(result = "()")]
struct ClusterActorCrashed(String);

impl Handler<ClusterActorCrashed> for Herder {
    type Result = ();
    fn handle(&mut self, ClusterActorCrashed(message): ClusterActorCrashed, context: &mut Context<Self>) {
        let wait = self.gossip_state.restarts.next_backoff();
        tracing::error!(message, ?wait, "cluster actor crashed; restarting it");
        context.run_later(wait, |herder, context| {
            let metadata = herder.gossip_metadata();
            herder.start_gossip(metadata, context);
        });
    }
}
