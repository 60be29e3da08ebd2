//! Keeps a client from delivering requests long after their callers have given up.
//!
//! A request that librdkafka has written to a socket is out of its reach. During packet loss, the kernel retransmits it
//! for about 15 minutes, even after the socket was closed or the process has died.

use std::ffi::c_int;
use std::sync::atomic::{AtomicBool, Ordering};

use super::client::ClientKind;
use crate::ClientSettings;

/// A client setting that is not passed to librdkafka. If it is present, the client's connections expire.
pub const EXPIRING_CONNECTIONS_SETTING: &str = "connect.node.expiring.connections";

/// How long the kernel retransmits on an expiring connection before it drops the connection and its data. The broker's
/// kernel acknowledges the data, so a broker that is merely busy does not reach this limit.
const RETRANSMIT_LIMIT_MS: c_int = 5000;

/// The rules for a client's new connections.
#[derive(Default)]
pub(super) struct ConnectionExpiry {
    is_enabled: bool,
    /// Whether the client holds a write that must not be sent any more.
    has_abandoned_write: AtomicBool,
}

impl ConnectionExpiry {
    /// The connections of admin clients always expire, because they carry the offset commits of sinks.
    pub(super) fn new(kind: ClientKind, settings: &ClientSettings) -> ConnectionExpiry {
        let is_enabled = kind == ClientKind::Admin || settings.contains_key(EXPIRING_CONNECTIONS_SETTING);
        ConnectionExpiry { is_enabled, has_abandoned_write: AtomicBool::new(false) }
    }

    pub(super) fn forbid_connections(&self) {
        self.has_abandoned_write.store(true, Ordering::SeqCst);
    }

    /// Configures a socket that is about to connect. Returns `false` if it must not connect.
    pub(super) fn prepare(&self, socket: c_int) -> bool {
        if self.is_enabled {
            let (limit, length) = (RETRANSMIT_LIMIT_MS, size_of::<c_int>() as libc::socklen_t);
            // SAFETY: the value has the given length. If the call fails, the socket keeps the kernel's default.
            unsafe {
                libc::setsockopt(socket, libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT, (&raw const limit).cast(), length)
            };
        }

        !self.has_abandoned_write.load(Ordering::SeqCst)
    }
}
