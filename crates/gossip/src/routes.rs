//! Decides which peers also get gossip through the [tunnel](super::tunnel), because UDP does not reach them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::wire::Session;

/// How long to wait for the first datagram from a new peer.
const FIRST_DATAGRAM_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the datagrams of a peer may pause. A dead worker is evicted well within this time, so only a live worker
/// whose datagrams are newly blocked reaches it.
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

/// The state of the UDP path to each peer that has a tunnel, by gossip address.
#[derive(Debug, Default)]
pub struct Routes(BTreeMap<SocketAddr, Route>);

#[derive(Debug)]
struct Route {
    /// The peer counts as silent from this time on, unless a datagram arrives.
    silent_from: Instant,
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
        self.0.retain(|address, _| peers.contains(address));
        for address in peers {
            self.0.entry(*address).or_insert(Route {
                silent_from: now + FIRST_DATAGRAM_TIMEOUT,
                requested_until: now,
                session: None,
                tunnelled_since: None,
                is_reported: false,
            });
        }
    }

    /// Records a datagram. `session` is set if it was authentic. Any other datagram from a peer, such as one with the
    /// wrong key, still shows that UDP works.
    pub fn on_datagram(&mut self, from: SocketAddr, session: Option<Session>, now: Instant) {
        let route = match self.0.get_mut(&from) {
            Some(route) => Some(route),
            None if session.is_some() => self.0.values_mut().find(|route| route.session == session),
            None => None,
        };
        if let Some(route) = route {
            (route.silent_from, route.tunnelled_since) = (now + SILENCE_TIMEOUT, None);
        }
    }

    /// Records an authentic frame from the tunnel. Returns `true` once per peer, when it is clear that UDP is blocked.
    pub fn on_tunnelled(&mut self, from: SocketAddr, session: Session, reason: TunnelReason, now: Instant) -> bool {
        let Some(route) = self.0.get_mut(&from) else { return false };
        route.session = Some(session);
        if reason == TunnelReason::PeerIsSilent {
            route.requested_until = now + REQUEST_LIFETIME;
        }
        let is_blocked = now >= *route.tunnelled_since.get_or_insert(now) + REPORT_DELAY;
        is_blocked && !std::mem::replace(&mut route.is_reported, true)
    }

    /// Returns `None` if UDP alone is enough to reach this address.
    pub fn tunnel_reason(&self, to: SocketAddr, now: Instant) -> Option<TunnelReason> {
        let route = self.0.get(&to)?;
        if now >= route.silent_from {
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
        (routes, peer, start)
    }

    #[test]
    fn tunnel_is_used_only_while_a_peer_is_silent() {
        let (mut routes, peer, start) = one_peer();
        assert_eq!(routes.tunnel_reason(peer, start), None);
        let later = start + FIRST_DATAGRAM_TIMEOUT;
        routes.set_peers(&BTreeSet::from([peer]), later);
        assert_eq!(routes.tunnel_reason(peer, later), Some(PeerIsSilent));
        routes.on_datagram(peer, None, later);
        assert_eq!(routes.tunnel_reason(peer, later + SILENCE_TIMEOUT / 2), None);
        assert_eq!(routes.tunnel_reason(peer, later + SILENCE_TIMEOUT), Some(PeerIsSilent));
        routes.set_peers(&BTreeSet::new(), later);
        assert_eq!(routes.tunnel_reason(peer, later + SILENCE_TIMEOUT), None);
    }

    #[test]
    fn request_of_a_peer_expires_and_is_not_echoed() {
        let (mut routes, peer, start) = one_peer();
        routes.on_datagram(peer, Some(SESSION), start);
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
        routes.on_datagram(translated, None, now);
        routes.on_tunnelled(peer, SESSION, PeerRequested, now);
        routes.on_datagram(translated, Some([8; 16]), now);
        assert_eq!(routes.tunnel_reason(peer, now), Some(PeerIsSilent));
        routes.on_datagram(translated, Some(SESSION), now);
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
