//! Defines the tunnel, which carries gossip frames where a firewall blocks UDP. This crate decides which frames need
//! it, and the caller transports them. Frames are encrypted and authenticated, so the tunnel need not be trusted.

use std::net::SocketAddr;

use tokio::sync::mpsc;

use super::routes::TunnelReason;

/// The capacity of each direction of the tunnel. Excess frames are dropped, as with UDP.
pub(super) const TUNNEL_QUEUE_FRAMES: usize = 64;

/// One gossip frame in the tunnel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TunnelFrame {
    /// The gossip address of the recipient of an outbound frame, or of the sender of an inbound frame.
    pub peer: SocketAddr,
    /// Why the sender used the tunnel.
    pub reason: TunnelReason,
    pub bytes: Vec<u8>,
}

/// The caller's end of the tunnel. Both channels close when the node stops.
#[derive(Debug)]
pub struct Tunnel {
    /// The frames to deliver to peers.
    pub outbound: mpsc::Receiver<TunnelFrame>,
    /// Accepts the frames from peers.
    pub inbound: mpsc::Sender<TunnelFrame>,
}
