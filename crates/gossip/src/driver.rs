//! Runs the background task that passes this worker's metadata to chitchat (the gossip library), starts the gossip
//! rounds and maintains the view of live peers.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use chitchat::{Chitchat, ChitchatHandle, ChitchatId, NodeState};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::counters::GossipCounters;
use super::metadata::{LEAVING, YES};
use super::pace::{GossipTiming, SMALL_GROUP_MAX};
use super::transport::Heartbeat;
use super::view::{NodeReport, Nodes, PeerView};

/// Encoded metadata, as key-value pairs.
pub type MetadataEntries = Vec<(&'static str, String)>;

pub struct Driver {
    pub handle: Arc<ChitchatHandle>,
    pub heartbeat: Heartbeat,
    pub timing: GossipTiming,
    pub published: watch::Receiver<MetadataEntries>,
    pub view: watch::Sender<PeerView>,
    /// The gossip addresses of the live nodes.
    pub live_addresses: watch::Sender<BTreeSet<SocketAddr>>,
    pub counters: Arc<GossipCounters>,
    pub nodes: Nodes,
}

impl Driver {
    /// Runs until chitchat stops or the `Gossip` handle is dropped.
    pub async fn run(mut self) {
        let terminated = self.handle.termination_watcher();
        tokio::pin!(terminated);

        let mut random = fastrand::Rng::new();
        let mut round_at = Instant::now();
        loop {
            tokio::select! {
                result = &mut terminated => {
                    if let Err(error) = result {
                        tracing::error!("gossip stopped unexpectedly: {error:#}");
                    }
                    return;
                }
                changed = self.published.changed() => match changed {
                    Ok(()) => self.publish().await,
                    Err(_) => return,
                },
                () = sleep_until(round_at) => {
                    let now = Instant::now();
                    self.observe().await;
                    round_at = now + self.timing.round_interval(self.nodes.group_size());

                    self.heartbeat.increase();
                    self.contact(self.nodes.pick_targets(&mut random));
                }
            }
        }
    }

    /// Passes the metadata to chitchat, which ignores unchanged values. When the worker starts to leave, some live
    /// peers are told immediately instead of in a later gossip round.
    async fn publish(&mut self) {
        let entries = self.published.borrow_and_update().clone();
        let is_leaving = entries.iter().any(|(name, value)| *name == LEAVING && value == YES);
        let apply_entries = |node: &mut Chitchat| {
            let state = node.self_node_state();
            let was_leaving = state.get(LEAVING) == Some(YES);
            for (name, value) in &entries {
                state.set(name, value);
            }
            was_leaving
        };

        let was_leaving = self.handle.with_chitchat(apply_entries).await;
        if is_leaving && !was_leaving {
            self.contact(fastrand::choose_multiple(self.nodes.live_addresses(), SMALL_GROUP_MAX));
        }
    }

    fn contact(&self, addresses: Vec<SocketAddr>) {
        for address in addresses {
            // This fails only if chitchat has stopped, which `run` handles in its next iteration.
            _ = self.handle.gossip(address);
        }
    }

    /// Reads the latest heartbeats and metadata, and publishes the view if it has changed.
    async fn observe(&mut self) {
        let (own_id, nodes) = (self.handle.chitchat_id(), &mut self.nodes);
        let observe = |node: &mut Chitchat| {
            let others = node.node_states().iter().filter(|(id, _)| *id != own_id);
            nodes.observe(others.map(|(id, state)| report(id, state)))
        };
        let newly_unparsable = self.handle.with_chitchat(observe).await;
        self.counters.unreadable_facts.fetch_add(newly_unparsable, Ordering::Relaxed);

        self.live_addresses.send_replace(self.nodes.live_addresses());

        let next = self.nodes.view(&own_id.node_id);
        self.view.send_if_modified(|current| {
            let is_new = next != *current;
            *current = next;
            is_new
        });
    }
}

fn report<'a>(id: &'a ChitchatId, state: &'a NodeState) -> NodeReport<'a, impl Fn(&str) -> Option<&'a str>> {
    let lookup = move |key: &str| state.get(key);

    NodeReport { id, heartbeat: state.heartbeat().into(), version: state.max_version(), lookup }
}
