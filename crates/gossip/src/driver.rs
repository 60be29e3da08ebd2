//! Runs the background task that passes this worker's metadata to chitchat (the gossip library) and maintains the view
//! of live peers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chitchat::{Chitchat, ChitchatHandle, ChitchatId, NodeState};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::counters::GossipCounters;
use super::heartbeats::Heartbeats;
use super::metadata::{LEAVING, YES};
use super::view::{PeerView, StallDetector, build_view};

/// Interval between checks for local stalls and late heartbeats.
const TICK: Duration = Duration::from_millis(100);

/// Encoded metadata, as key-value pairs.
pub type MetadataEntries = Vec<(&'static str, String)>;

pub struct Driver {
    handle: Arc<ChitchatHandle>,
    own_id: String,
    published: watch::Receiver<MetadataEntries>,
    live: watch::Receiver<BTreeMap<ChitchatId, NodeState>>,
    view: watch::Sender<PeerView>,
    counters: Arc<GossipCounters>,
    stalls: StallDetector,
    heartbeats: Heartbeats,
    /// The number of unparsable metadata values at the last update. Only an increase is added to the counter, so that a
    /// value is not counted again on every update.
    unparsable_count: u64,
}

impl Driver {
    pub fn new(
        handle: Arc<ChitchatHandle>,
        own_id: String,
        published: watch::Receiver<MetadataEntries>,
        live: watch::Receiver<BTreeMap<ChitchatId, NodeState>>,
        view: watch::Sender<PeerView>,
        counters: Arc<GossipCounters>,
    ) -> Self {
        let (stalls, heartbeats) = (StallDetector::new(Instant::now()), Heartbeats::default());
        Driver { handle, own_id, published, live, view, counters, stalls, heartbeats, unparsable_count: 0 }
    }

    /// Runs until chitchat stops or the `Gossip` handle is dropped.
    pub async fn run(mut self) {
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let terminated = self.handle.termination_watcher();
        tokio::pin!(terminated);
        loop {
            let is_alone = self.view.borrow().peers.is_empty();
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
                changed = self.live.changed() => match changed {
                    Ok(()) => self.update_view(Instant::now()),
                    // Unreachable while this task holds the chitchat handle.
                    Err(_) => return,
                },
                // Without peers there are no heartbeats to check.
                _ = tick.tick(), if !is_alone => {
                    let now = Instant::now();
                    let (is_recovering, lateness_changed) = (self.stalls.tick(now), self.check_heartbeats().await);
                    if is_recovering || lateness_changed {
                        self.update_view(now);
                    }
                }
            }
        }
    }

    /// Passes the metadata to chitchat, which ignores unchanged values. When the worker starts to leave, all live peers
    /// are told immediately instead of in a later gossip round.
    async fn publish(&mut self) {
        let entries = self.published.borrow_and_update().clone();
        let is_leaving = entries.iter().any(|(name, value)| *name == LEAVING && value == YES);
        let apply_entries = |node: &mut Chitchat| {
            let state = node.self_node_state();
            let just_started_leaving = is_leaving && state.get(LEAVING) != Some(YES);
            for (name, value) in &entries {
                state.set(name, value);
            }
            let peers_to_notify =
                node.live_nodes().filter(|_| just_started_leaving).filter(|id| *id != node.self_chitchat_id());
            peers_to_notify.map(|id| id.gossip_advertise_addr).collect::<Vec<SocketAddr>>()
        };
        for address in self.handle.with_chitchat(apply_entries).await {
            if self.handle.gossip(address).is_err() {
                // `run` handles chitchat's termination in its next iteration.
                return;
            }
        }
    }

    /// Returns whether any worker's heartbeats have become late or have resumed.
    async fn check_heartbeats(&mut self) -> bool {
        // IDs are sorted by worker and then by generation, so the latest generation of a restarted worker wins.
        let latest_heartbeats = |node: &mut Chitchat| {
            let all = node.node_states().iter();
            all.map(|(id, state)| (id.node_id.clone(), u64::from(state.heartbeat()))).collect::<BTreeMap<_, _>>()
        };
        let latest_heartbeats = self.handle.with_chitchat(latest_heartbeats).await;
        self.heartbeats.check(latest_heartbeats)
    }

    fn update_view(&mut self, now: Instant) {
        let (live_view, unparsable_count) = build_view(&self.live.borrow_and_update(), &self.own_id);
        self.counters
            .unreadable_facts
            .fetch_add(unparsable_count.saturating_sub(self.unparsable_count), Ordering::Relaxed);
        self.unparsable_count = unparsable_count;
        if self.view.borrow().peers.is_empty() {
            // There are no ticks without peers, and that gap must not be mistaken for a stall.
            self.stalls = StallDetector::new(now);
        }
        self.view.send_if_modified(|current| {
            let mut next = self.stalls.next_view(live_view, current, now);
            next.late = next.peers.keys().filter(|id| self.heartbeats.is_late(id)).cloned().collect();
            let is_new = next != *current;
            *current = next;
            is_new
        });
    }
}
