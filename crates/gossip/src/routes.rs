//! Decides which peers also get gossip through the [tunnel](super::tunnel), because UDP does not reach them.
//!
//! In a large group, two workers rarely exchange datagrams. Silence therefore counts only from a datagram that the peer
//! should have answered.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::wire::Session;

/// How long to wait for the first reply from a new peer.
const FIRST_DATAGRAM_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to wait for a reply from a peer whose datagrams have arrived before.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to keep using the tunnel after a peer reported that it receives no datagrams from this worker.
const REQUEST_LIFETIME: Duration = Duration::from_secs(2);
/// How long the tunnel must have been the only working path before that is logged.
const REPORT_DELAY: Duration = Duration::from_secs(2);

/// Why frames for a peer are also sent through the tunnel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TunnelReason {
    /// No datagrams arrive from the peer.
    PeerIsSilent,
    /// The peer receives no datagrams from this worker.
    PeerRequested,
}

/// Tracks whether datagrams are answered.
#[derive(Debug, Default)]
struct Replies {
    has_received: bool,
    /// When the first unanswered datagram was sent.
    awaited_since: Option<Instant>,
}

impl Replies {
    fn expect(&mut self, now: Instant) {
        self.awaited_since.get_or_insert(now);
    }

    fn on_datagram(&mut self) {
        *self = Replies { has_received: true, awaited_since: None };
    }

    fn are_overdue(&self, now: Instant) -> bool {
        let timeout = if self.has_received { SILENCE_TIMEOUT } else { FIRST_DATAGRAM_TIMEOUT };

        self.awaited_since.is_some_and(|since| now >= since + timeout)
    }
}

/// The state of the UDP path to each peer that has a tunnel.
#[derive(Debug, Default)]
pub struct Routes {
    by_address: BTreeMap<SocketAddr, Route>,
    /// The replies of all peers together. If none arrives, the tunnel is used without trying each peer first.
    replies: Replies,
}

#[derive(Debug)]
struct Route {
    replies: Replies,
    requested_until: Instant,
    /// The session of the peer's tunnelled frames. It identifies the peer's datagrams if NAT changes their source.
    session: Option<Session>,
    /// When the first tunnelled frame arrived after the latest datagram.
    tunnelled_since: Option<Instant>,
    is_reported: bool,
}

impl Routes {
    /// Replaces the set of peers, and keeps the state of those that remain.
    pub fn set_peers(&mut self, peers: &BTreeSet<SocketAddr>, now: Instant) {
        self.by_address.retain(|address, _| peers.contains(address));
        for address in peers {
            self.by_address.entry(*address).or_insert(Route {
                replies: Replies::default(),
                requested_until: now,
                session: None,
                tunnelled_since: None,
                is_reported: false,
            });
        }
    }

    /// Records that a datagram is about to be sent which the recipient must answer.
    pub fn expect_reply(&mut self, peer: SocketAddr, now: Instant) {
        if let Some(route) = self.by_address.get_mut(&peer) {
            route.replies.expect(now);
            self.replies.expect(now);
        }
    }

    /// Records a datagram. `session` is set if it was authentic. Any other datagram from a peer, such as one with the
    /// wrong key, still shows that UDP works.
    pub fn on_datagram(&mut self, from: SocketAddr, session: Option<Session>) {
        let route = match self.by_address.get_mut(&from) {
            Some(route) => Some(route),
            None if session.is_some() => self.by_address.values_mut().find(|route| route.session == session),
            None => None,
        };
        if route.is_some() || session.is_some() {
            self.replies.on_datagram();
        }
        if let Some(route) = route {
            route.replies.on_datagram();
            route.tunnelled_since = None;
        }
    }

    /// Records an authentic frame from the tunnel. Returns `true` once per peer, when it is clear that UDP is blocked.
    pub fn on_tunnelled(&mut self, from: SocketAddr, session: Session, reason: TunnelReason, now: Instant) -> bool {
        let Some(route) = self.by_address.get_mut(&from) else { return false };
        route.session = Some(session);
        if reason == TunnelReason::PeerIsSilent {
            route.requested_until = now + REQUEST_LIFETIME;
        }
        let is_blocked = now >= *route.tunnelled_since.get_or_insert(now) + REPORT_DELAY;
        is_blocked && !std::mem::replace(&mut route.is_reported, true)
    }

    /// Returns `None` if UDP alone is enough to reach this address.
    pub fn tunnel_reason(&self, to: SocketAddr, now: Instant) -> Option<TunnelReason> {
        let route = self.by_address.get(&to)?;
        if route.replies.are_overdue(now) || self.replies.are_overdue(now) {
            return Some(TunnelReason::PeerIsSilent);
        }
        (now < route.requested_until).then_some(TunnelReason::PeerRequested)
    }
}

#[cfg(test)]
mod tests {
    use super::TunnelReason::{PeerIsSilent, PeerRequested};
    use super::*;

    const SESSION: Session = [7; 16];

    fn one_peer() -> (Routes, SocketAddr, Instant) {
        let (mut routes, peer, start) = (Routes::default(), SocketAddr::from(([10, 0, 0, 1], 8083)), Instant::now());
        routes.set_peers(&BTreeSet::from([peer]), start);
        routes.expect_reply(peer, start);
        (routes, peer, start)
    }

    #[test]
    fn tunnel_is_used_only_while_a_peer_is_silent() {
        let (mut routes, peer, start) = one_peer();
        assert_eq!(routes.tunnel_reason(peer, start), None);
        let later = start + FIRST_DATAGRAM_TIMEOUT;
        routes.set_peers(&BTreeSet::from([peer]), later);
        assert_eq!(routes.tunnel_reason(peer, later), Some(PeerIsSilent));
        routes.on_datagram(peer, None);
        routes.expect_reply(peer, later);
        assert_eq!(routes.tunnel_reason(peer, later + SILENCE_TIMEOUT / 2), None);
        assert_eq!(routes.tunnel_reason(peer, later + SILENCE_TIMEOUT), Some(PeerIsSilent));
        routes.set_peers(&BTreeSet::new(), later);
        assert_eq!(routes.tunnel_reason(peer, later + SILENCE_TIMEOUT), None);
    }

    #[test]
    fn peer_that_was_not_contacted_is_silent_only_if_all_others_are() {
        let (mut routes, contacted, start) = one_peer();
        let (other, later) = (SocketAddr::from(([10, 0, 0, 2], 8083)), start + SILENCE_TIMEOUT * 10);
        routes.set_peers(&BTreeSet::from([contacted, other]), start);
        assert_eq!(routes.tunnel_reason(other, later), Some(PeerIsSilent));

        routes.on_datagram(contacted, Some(SESSION));
        assert_eq!([contacted, other].map(|peer| routes.tunnel_reason(peer, later)), [None, None]);

        routes.expect_reply(other, later);
        let reasons = [contacted, other].map(|peer| routes.tunnel_reason(peer, later + FIRST_DATAGRAM_TIMEOUT));
        assert_eq!(reasons, [None, Some(PeerIsSilent)]);
    }

    #[test]
    fn request_of_a_peer_expires_and_is_not_echoed() {
        let (mut routes, peer, start) = one_peer();
        routes.on_datagram(peer, Some(SESSION));
        routes.on_tunnelled(peer, SESSION, PeerRequested, start);
        assert_eq!(routes.tunnel_reason(peer, start), None);
        routes.on_tunnelled(peer, SESSION, PeerIsSilent, start);
        assert_eq!(routes.tunnel_reason(peer, start), Some(PeerRequested));
        assert_eq!(routes.tunnel_reason(peer, start + REQUEST_LIFETIME), None);
    }

    #[test]
    fn datagram_from_another_address_is_recognized_by_its_session() {
        let (mut routes, peer, start) = one_peer();
        let (translated, now) = (SocketAddr::from(([10, 9, 9, 9], 1)), start + FIRST_DATAGRAM_TIMEOUT);
        routes.on_datagram(translated, None);
        routes.on_tunnelled(peer, SESSION, PeerRequested, now);
        routes.on_datagram(translated, Some([8; 16]));
        assert_eq!(routes.tunnel_reason(peer, now), Some(PeerIsSilent));
        routes.on_datagram(translated, Some(SESSION));
        assert_eq!(routes.tunnel_reason(peer, now), None);
    }

    #[test]
    fn blocked_udp_is_reported_once() {
        let (mut routes, peer, start) = one_peer();
        let mut reports_at =
            |delays: u32| routes.on_tunnelled(peer, SESSION, PeerIsSilent, start + REPORT_DELAY * delays);
        assert_eq!([reports_at(0), reports_at(1), reports_at(2)], [false, true, false]);
    }
}
