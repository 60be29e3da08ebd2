//! Simulates gossip and failure detection. Messages can be lost, delayed or duplicated, so a worker's view can be
//! wrong. Times are given in multiples of the fence timeout.

use super::messages::{Message, ProcessId, ProcessMessage};
use super::world::World;
use connect_cluster::{Event, Incarnation, Peer};

/// The average number of gossip rounds per fence timeout.
const ROUNDS_PER_FENCE_TIMEOUT: u64 = 2;

/// The number of fence timeouts of silence after which a peer is considered dead. The peer is marked as late after half
/// that time.
const SILENCE_FENCE_TIMEOUTS: u64 = 2;

/// The number of gossip messages per thousand that are duplicated.
const DUPLICATES_PER_THOUSAND: u32 = 100;

/// The maximum delay of a duplicate, in fence timeouts. The delay models a relaying worker that was paused.
const MAX_DUPLICATE_DELAY_FENCE_TIMEOUTS: u64 = 5;

impl World {
    /// Runs one gossip round: sends the process's state to all others, and reports any change in its live peers to its
    /// control plane.
    pub(super) fn gossip(&mut self, pid: ProcessId) {
        let next = self.now + self.rng.u64(1..=2 * self.fence_timeout() / ROUNDS_PER_FENCE_TIMEOUT);
        self.send(next, Message::To(pid, ProcessMessage::Gossip));
        if let Some(peer) = self.processes[pid.index].gossip_state(self.now) {
            for index in 0..self.processes.len() {
                self.send_gossip(pid, index, peer.clone());
            }
        }
        let silence = SILENCE_FENCE_TIMEOUTS * self.fence_timeout();
        let [dead_before, late_before] = [silence, silence / 2].map(|silence| self.now.saturating_sub(silence));
        let (now, process) = (self.now, &mut self.processes[pid.index]);
        let live = process.peer_table.live_peers(dead_before, late_before);
        if live != process.reported_peers {
            process.reported_peers = live.clone();
            process.stale_leaders.observe_peers(&live, now);
            self.step(pid.index, Event::Peers(live.into()));
        }
    }

    fn send_gossip(&mut self, from: ProcessId, index: usize, peer: Peer) {
        let (sender, process) = (self.processes[from.index].worker, &self.processes[index]);
        let (worker, to) = (process.worker, ProcessId { index, generation: process.generation });
        if index == from.index || !process.is_up() || self.is_cut(sender, worker) {
            return;
        }
        if self.chance(self.profile.gossip_loss_rate) {
            return;
        }
        let (at, sent_at) = (self.arrival_time(), self.now);
        if self.chance(DUPLICATES_PER_THOUSAND) {
            let duplicate_at = sent_at + self.rng.u64(0..=MAX_DUPLICATE_DELAY_FENCE_TIMEOUTS * self.fence_timeout());
            self.send(duplicate_at, Message::To(to, ProcessMessage::GossipReceived(sent_at, peer.clone())));
        }
        self.send(at, Message::To(to, ProcessMessage::GossipReceived(sent_at, peer)));
    }

    /// Tells a random subset of processes that their connection to this incarnation of a worker was lost. The worker
    /// may or may not have exited.
    pub(super) fn lose_connections(&mut self, incarnation: Incarnation) {
        for index in 0..self.processes.len() {
            if self.processes[index].is_up() && self.rng.bool() {
                let (at, to) = (self.arrival_time(), self.process_id(index));
                self.send(at, Message::To(to, ProcessMessage::Event(Event::Suspected { incarnation })));
            }
        }
    }
}
