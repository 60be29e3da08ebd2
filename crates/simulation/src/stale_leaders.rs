//! Tracks the stale leaders that a simulated process uses or has used. A stale leader is exposed once gossip shows that
//! another worker has read beyond its end offset.

use super::clock::Micros;
use super::messages::{CONFIG_SLOT, SLOTS};
use connect_cluster::Peer;

/// A stale leader, as seen by one process that uses it.
#[derive(Debug, Clone, Copy)]
pub(super) struct StaleLeader {
    /// The stale leader's end offset.
    pub(super) end: usize,
    /// When the process switches its reads to the new leader.
    pub(super) until: Micros,
    /// When the process switches its writes to the new leader. Writes use different connections than reads.
    pub(super) writes_stale_until: Micros,
    /// Since when gossip has shown a peer with a position beyond `end`.
    exposed_at: Option<Micros>,
}

impl StaleLeader {
    /// Returns whether gossip exposed this leader at least one lease duration ago, so that all leases based on it have
    /// expired.
    fn is_exposed_for_full_lease(&self, now: Micros, lease: Micros) -> bool {
        self.exposed_at.is_some_and(|at| now >= at + lease)
    }
}

/// The stale leader of each partition. An entry is kept after the process has found the new leader, because leases
/// based on the stale leader may still be valid.
#[derive(Default)]
pub(super) struct StaleLeaders([Option<StaleLeader>; SLOTS]);

impl StaleLeaders {
    /// Returns the stale leader from which the process currently reads this partition, if any.
    pub(super) fn current(&self, slot: usize, now: Micros) -> Option<StaleLeader> {
        self.0[slot].filter(|leader| leader.until > now)
    }

    /// Makes the process use a stale leader from now on.
    pub(super) fn start_using(&mut self, slot: usize, end: usize, until: Micros, writes_stale_until: Micros) {
        self.0[slot] = Some(StaleLeader { end, until, writes_stale_until, exposed_at: None });
    }

    /// Returns whether the process may have a lease based on a stale leader of this partition. `lease` is the maximum
    /// lease duration.
    pub(super) fn may_affect_lease(&self, slot: usize, now: Micros, lease: Micros) -> bool {
        self.0[slot].is_some_and(|leader| now < leader.until + lease)
    }

    /// Returns whether the process may have a lease based on a stale leader of one of these partitions, and has had no
    /// chance to detect that the leader is stale.
    pub(super) fn is_misled(&self, slots: &[usize], now: Micros, lease: Micros) -> bool {
        let mut leaders = slots.iter().filter_map(|slot| self.0[*slot]);
        leaders.any(|leader| now < leader.until + lease && !leader.is_exposed_for_full_lease(now, lease))
            && !self.any_exposed(slots, now, lease)
    }

    /// Returns whether the process still reads any of these partitions from a leader that was exposed at least one
    /// lease duration ago. If so, the process must have lost any lease that requires reading all of these partitions.
    pub(super) fn any_exposed(&self, slots: &[usize], now: Micros, lease: Micros) -> bool {
        let mut leaders = slots.iter().filter_map(|slot| self.0[*slot]);
        leaders.any(|leader| now < leader.until && leader.is_exposed_for_full_lease(now, lease))
    }

    /// Updates the exposure times from the peer positions that were delivered to the control plane.
    pub(super) fn observe_peers(&mut self, peers: &[Peer], now: Micros) {
        for (slot, leader) in self.0.iter_mut().enumerate() {
            let Some(leader) = leader else { continue };
            let position = |peer: &Peer| if slot == CONFIG_SLOT { peer.config } else { peer.status[slot - 1] };
            let is_peer_ahead = peers.iter().any(|peer| position(peer) > leader.end as i64);
            leader.exposed_at = is_peer_ahead.then(|| leader.exposed_at.unwrap_or(now));
        }
    }
}
