//! Follows the heartbeats and metadata of the other nodes, and builds this worker's view of its live peers.
//!
//! Silence is measured in this worker's own rounds and not in elapsed time. If this process stalls and receives
//! nothing, the stall therefore counts as only one round, and no peer is suspected because of it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use chitchat::ChitchatId;

use super::metadata::{self, NodeMetadata};
use super::pace::{ROUND_FANOUT, late_after_rounds};

/// The live peers of this worker.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PeerView {
    /// Metadata by worker ID. Excludes this worker and workers that are leaving.
    pub peers: BTreeMap<Arc<str>, Arc<NodeMetadata>>,
    /// The peers whose heartbeats are late. A late peer is usually just busy.
    pub late: BTreeSet<Arc<str>>,
}

/// What gossip currently knows about a node.
pub struct NodeReport<'a, F> {
    pub id: &'a ChitchatId,
    pub heartbeat: u64,
    /// A number that increases whenever the node's metadata changes.
    pub version: u64,
    /// Returns the metadata value for a key.
    pub lookup: F,
}

#[derive(Debug, Default)]
struct Node {
    heartbeat: u64,
    /// Whether the heartbeat has been seen to increase. Until then, the node may be a dead one that others still list.
    has_beaten: bool,
    /// The number of consecutive rounds that found no newer heartbeat.
    missed_rounds: u32,
    version: u64,
    metadata: Option<Arc<NodeMetadata>>,
    unparsable_count: u64,
}

/// The other nodes, sorted by worker and then by generation.
#[derive(Debug)]
pub struct Nodes {
    nodes: BTreeMap<ChitchatId, Node>,
    lost_after_rounds: u32,
}

impl Nodes {
    pub fn new(lost_after_rounds: u32) -> Self {
        Nodes { nodes: BTreeMap::new(), lost_after_rounds }
    }

    /// Records the state of all other nodes, and must be called once per round. Metadata is parsed only if it has
    /// changed. Returns the number of values that have become unparsable.
    pub fn observe<'a, F>(&mut self, reports: impl Iterator<Item = NodeReport<'a, F>>) -> u64
    where
        F: Fn(&str) -> Option<&'a str>,
    {
        let mut previous = std::mem::take(&mut self.nodes);
        let mut newly_unparsable = 0;

        let update = |NodeReport { id, heartbeat, version, lookup }: NodeReport<'a, F>| {
            let mut node = previous.remove(id).unwrap_or_else(|| Node { heartbeat, ..Node::default() });
            if heartbeat > node.heartbeat {
                (node.heartbeat, node.has_beaten, node.missed_rounds) = (heartbeat, true, 0);
            } else {
                node.missed_rounds = node.missed_rounds.saturating_add(1);
            }

            if version != node.version {
                let (metadata, unparsable_count) = metadata::read(&lookup);
                newly_unparsable += unparsable_count.saturating_sub(node.unparsable_count);
                (node.version, node.unparsable_count) = (version, unparsable_count);
                node.metadata = metadata.map(Arc::new);
            }

            (id.clone(), node)
        };
        self.nodes = reports.map(update).collect();

        newly_unparsable
    }

    fn is_lost(&self, node: &Node) -> bool {
        node.missed_rounds >= self.lost_after_rounds
    }

    fn live(&self) -> impl Iterator<Item = (&ChitchatId, &Node)> {
        self.nodes.iter().filter(|(_, node)| node.has_beaten && !self.is_lost(node))
    }

    /// Returns the number of workers that may be alive, including this one.
    pub fn group_size(&self) -> usize {
        1 + self.nodes.values().filter(|node| !self.is_lost(node)).count()
    }

    pub fn live_addresses(&self) -> BTreeSet<SocketAddr> {
        self.live().map(|(id, _)| id.gossip_advertise_addr).collect()
    }

    /// Picks the addresses to contact in a round: a few nodes that may be alive, and sometimes a lost one, so that a
    /// partition heals. The more nodes are lost, the more often one is contacted.
    pub fn pick_targets(&self, random: &mut fastrand::Rng) -> Vec<SocketAddr> {
        let addresses = |is_lost: bool| -> Vec<SocketAddr> {
            let nodes = self.nodes.iter().filter(|(_, node)| self.is_lost(node) == is_lost);
            nodes.map(|(id, _)| id.gossip_advertise_addr).collect()
        };
        let (candidates, lost) = (addresses(false), addresses(true));
        let should_try_lost = random.usize(..=candidates.len()) < lost.len();

        let mut targets = random.choose_multiple(candidates, ROUND_FANOUT);
        if should_try_lost {
            targets.extend(random.choice(lost));
        }

        targets
    }

    /// Returns the live peers. For a restarted worker, the latest live generation wins.
    pub fn view(&self, own_id: &str) -> PeerView {
        let late_after_rounds = late_after_rounds(self.group_size());
        let mut view = PeerView::default();

        for (id, node) in self.live().filter(|(id, _)| *id.node_id != *own_id) {
            let Some(metadata) = &node.metadata else { continue };
            view.late.remove(&id.node_id);
            if metadata.leaving {
                view.peers.remove(&id.node_id);
                continue;
            }

            view.peers.insert(id.node_id.clone(), metadata.clone());
            if node.missed_rounds >= late_after_rounds {
                view.late.insert(id.node_id.clone());
            }
        }

        view
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pace::LOST_AFTER_ROUNDS;

    type Entries<'a> = &'a [(&'a str, &'a str)];

    const CURRENT: Entries<'static> = &[("nonce", "1")];

    fn id(worker: &str, generation: u16) -> ChitchatId {
        ChitchatId::new(worker, generation.into(), SocketAddr::from(([127, 0, 0, 1], generation)))
    }

    /// Runs a round in which each node has the given heartbeat and metadata.
    fn round<'a>(nodes: &mut Nodes, states: &[(&'a ChitchatId, u64, Entries<'a>)]) -> u64 {
        nodes.observe(states.iter().map(|&(id, heartbeat, entries)| NodeReport {
            id,
            heartbeat,
            version: entries.len() as u64,
            lookup: move |key: &str| entries.iter().find(|entry| entry.0 == key).map(|entry| entry.1),
        }))
    }

    #[test]
    fn silent_peer_is_late_and_then_lost_until_its_next_heartbeat() {
        let (mut nodes, a) = (Nodes::new(LOST_AFTER_ROUNDS), id("a", 1));
        let mut is_alive_and_late = |heartbeat| {
            round(&mut nodes, &[(&a, heartbeat, CURRENT)]);
            let view = nodes.view("own");
            (view.peers.contains_key("a"), view.late.contains("a"))
        };

        assert_eq!(is_alive_and_late(7), (false, false), "the first heartbeat may be that of a dead node");
        assert_eq!(is_alive_and_late(8), (true, false));

        for missed in 1..LOST_AFTER_ROUNDS {
            assert_eq!(is_alive_and_late(8), (true, missed >= 3), "{missed}");
        }

        assert_eq!(is_alive_and_late(8), (false, false));
        assert_eq!(is_alive_and_late(9), (true, false));
    }

    #[test]
    fn latest_generation_of_a_restarted_worker_wins() {
        let (mut nodes, old, new) = (Nodes::new(LOST_AFTER_ROUNDS), id("a", 1), id("a", 2));
        round(&mut nodes, &[(&old, 1, CURRENT)]);
        for heartbeat in 1..6 {
            round(&mut nodes, &[(&old, 2, CURRENT), (&new, heartbeat, &[("nonce", "2")])]);
        }

        let view = nodes.view("own");
        assert_eq!((view.peers["a"].nonce, view.late.len()), (2, 0));
        assert_eq!(nodes.view("a"), PeerView::default(), "a worker's earlier process is not its peer");
    }

    #[test]
    fn lost_peer_does_not_count_for_the_group_size() {
        let (mut nodes, live, silent) = (Nodes::new(2), id("a", 1), id("b", 2));
        let mut group_size = |heartbeat, silent_heartbeat| {
            round(&mut nodes, &[(&live, heartbeat, CURRENT), (&silent, silent_heartbeat, CURRENT)]);
            nodes.group_size()
        };

        assert_eq!([group_size(1, 1), group_size(2, 2), group_size(3, 2), group_size(4, 2)], [3, 3, 3, 2]);
    }

    #[test]
    fn unparsable_value_is_counted_once() {
        let (mut nodes, a) = (Nodes::new(LOST_AFTER_ROUNDS), id("a", 1));

        assert_eq!(round(&mut nodes, &[(&a, 1, &[("load", "many")])]), 1);
        assert_eq!(round(&mut nodes, &[(&a, 2, &[("load", "many"), ("nonce", "1")])]), 0);
    }

    #[test]
    fn round_contacts_a_few_live_nodes_and_sometimes_a_lost_one() {
        let ids: Vec<ChitchatId> = (0..10).map(|number| id("a", number)).collect();
        let mut nodes = Nodes::new(2);
        for heartbeat in 1..4 {
            // Node 0 never beats.
            let states: Vec<_> = ids.iter().map(|id| (id, heartbeat * id.generation_id, CURRENT)).collect();
            round(&mut nodes, &states);
        }

        let mut random = fastrand::Rng::with_seed(1);
        let targets: Vec<SocketAddr> = (0..1_000).flat_map(|_| nodes.pick_targets(&mut random)).collect();
        let lost_count = targets.iter().filter(|address| address.port() == 0).count();

        assert_eq!(targets.len() - lost_count, 1_000 * ROUND_FANOUT);
        assert!((50..150).contains(&lost_count), "{lost_count}");
    }
}
