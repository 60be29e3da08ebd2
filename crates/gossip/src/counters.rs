//! Counts the gossip datagrams that were sent, received or dropped. The counts are exported as metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use super::seal::RejectReason;

/// Counters since startup. In a healthy network, only the counters of received, sent and silenced
/// messages should increase.
///
/// chitchat (the gossip library) encodes and decodes messages through loopback sockets, so a message can also be lost
/// inside this process.
#[derive(Debug, Default)]
pub struct GossipCounters {
    /// Datagrams received, valid or not.
    pub received: AtomicU64,
    /// Datagrams sent.
    pub sent: AtomicU64,
    /// Frames received through the tunnel, valid or not.
    pub received_over_tcp: AtomicU64,
    /// Frames passed to the tunnel.
    pub sent_over_tcp: AtomicU64,
    /// Datagrams that the operating system failed to send.
    pub send_failed: AtomicU64,
    /// Messages that the watchdog suppressed because the worker did not call `Gossip::keep_alive` in time.
    pub silenced: AtomicU64,
    /// Datagrams that exceed the maximum size.
    pub oversized: AtomicU64,
    /// Datagrams that are shorter than the header or than their declared length.
    pub truncated: AtomicU64,
    /// Datagrams with an unknown version byte.
    pub foreign_version: AtomicU64,
    /// Datagrams that are not a valid frame.
    pub malformed: AtomicU64,
    /// Datagrams from a cluster with a different group ID.
    pub foreign_cluster: AtomicU64,
    /// Datagrams from this cluster that use an unknown key.
    pub wrong_key: AtomicU64,
    /// Datagrams that failed authentication.
    pub forged: AtomicU64,
    /// Datagrams that were already received or are older than the replay window.
    pub replayed: AtomicU64,
    /// Received datagrams that this process itself had sent. Either a seed is an alias of its own address, or the
    /// network reflects its traffic.
    pub own: AtomicU64,
    /// Authenticated messages that chitchat could not decode, or that were lost on the loopback interface.
    pub undecodable: AtomicU64,
    /// Outgoing messages that were too large or were lost on the loopback interface.
    pub unencodable: AtomicU64,
    /// Messages dropped because the receive queue was full.
    pub overflowed: AtomicU64,
    /// Peer metadata values that could not be parsed.
    pub unreadable_facts: AtomicU64,
}

impl GossipCounters {
    /// Returns the name and value of every counter.
    pub fn all(&self) -> [(&'static str, u64); 19] {
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        [
            ("received", get(&self.received)),
            ("sent", get(&self.sent)),
            ("received_over_tcp", get(&self.received_over_tcp)),
            ("sent_over_tcp", get(&self.sent_over_tcp)),
            ("send_failed", get(&self.send_failed)),
            ("silenced", get(&self.silenced)),
            ("oversized", get(&self.oversized)),
            ("truncated", get(&self.truncated)),
            ("foreign_version", get(&self.foreign_version)),
            ("malformed", get(&self.malformed)),
            ("foreign_cluster", get(&self.foreign_cluster)),
            ("wrong_key", get(&self.wrong_key)),
            ("forged", get(&self.forged)),
            ("replayed", get(&self.replayed)),
            ("own", get(&self.own)),
            ("undecodable", get(&self.undecodable)),
            ("unencodable", get(&self.unencodable)),
            ("overflowed", get(&self.overflowed)),
            ("unreadable_facts", get(&self.unreadable_facts)),
        ]
    }

    /// Returns the number of datagrams that were dropped as invalid.
    pub fn dropped(&self) -> u64 {
        let rejected = [
            "oversized",
            "truncated",
            "foreign_version",
            "malformed",
            "foreign_cluster",
            "wrong_key",
            "forged",
            "replayed",
            "own",
            "undecodable",
        ];
        self.all().iter().filter(|(name, _)| rejected.contains(name)).map(|(_, count)| count).sum()
    }

    pub(super) fn record_rejection(&self, reason: RejectReason) {
        increment(match reason {
            RejectReason::Oversized => &self.oversized,
            RejectReason::Truncated => &self.truncated,
            RejectReason::ForeignVersion(_) => &self.foreign_version,
            RejectReason::Malformed => &self.malformed,
            RejectReason::ForeignCluster => &self.foreign_cluster,
            RejectReason::WrongKey => &self.wrong_key,
            RejectReason::Forged => &self.forged,
            RejectReason::Replayed => &self.replayed,
            RejectReason::Own => &self.own,
        });
    }
}

pub(super) fn increment(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}
