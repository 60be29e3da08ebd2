//! Defines the state shared by a REST listener's endpoints, and the limits that apply to its clients.

use std::sync::Arc;
use std::time::Duration;

use super::access::AccessPolicy;
use super::extra_headers::ExtraHeaders;
use super::ui::WebUi;
use crate::peers::connections::IDLE_TIMEOUT;
use crate::peers::gossip_tunnel::GossipInbox;
use crate::plugins::LiveRegistry;
use crate::service::ManagementApi;
use connect_metrics::Metrics;
use connect_tls::TlsServer;

/// The maximum request body size in bytes. Java has no limit; the largest configurations that users report are a few
/// hundred KiB.
pub const BODY_BYTES_MAX: u64 = 1 << 20;

/// How many bytes of a rejected body are read and discarded, so that a client that finishes sending before it reads
/// still gets the response. Beyond this, the connection is closed immediately.
pub const DISCARDED_BYTES_MAX: u64 = 64 << 20;

/// The total time allowed for receiving one request body.
pub const BODY_READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for the TLS handshake. The connection counts against [`CONNECTIONS_MAX`] during the handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for receiving a request head, which is also the idle timeout of a connection (30 s in Jetty too).
pub const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(30);

// Other workers must close their idle connections before this server does, because they take a closed connection as a
// sign that this worker has died.
const _: () = assert!(IDLE_TIMEOUT.as_secs() < HEADER_READ_TIMEOUT.as_secs());

/// How long a client may leave a response unread before its connection is dropped.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum number of connections per listener. Beyond this, a new connection replaces the one that has been idle
/// longest. Jetty serves 200 requests at a time.
pub const CONNECTIONS_MAX: usize = 256;

/// The total memory for a listener's large request bodies. Small bodies and the buffers of [`CONNECTIONS_MAX`]
/// connections add at most about the same amount again.
pub const BODY_BUDGET_BYTES: usize = 64 << 20;

/// The total memory for a listener's large responses that their clients have not read yet.
pub const RESPONSE_BUDGET_BYTES: usize = 128 << 20;

/// The limits of one listener. The worker uses the defaults; tests lower them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// See [`BODY_BYTES_MAX`].
    pub body_bytes: u64,
    /// See [`BODY_BUDGET_BYTES`].
    pub body_budget: usize,
    /// See [`RESPONSE_BUDGET_BYTES`].
    pub response_budget: usize,
    /// See [`DISCARDED_BYTES_MAX`].
    pub discarded_bytes: u64,
    /// See [`BODY_READ_TIMEOUT`].
    pub body_read_timeout: Duration,
    /// See [`HANDSHAKE_TIMEOUT`].
    pub handshake_timeout: Duration,
    /// See [`HEADER_READ_TIMEOUT`].
    pub header_read_timeout: Duration,
    /// See [`WRITE_TIMEOUT`].
    pub write_timeout: Duration,
    /// See [`CONNECTIONS_MAX`].
    pub connections: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            body_bytes: BODY_BYTES_MAX,
            body_budget: BODY_BUDGET_BYTES,
            response_budget: RESPONSE_BUDGET_BYTES,
            discarded_bytes: DISCARDED_BYTES_MAX,
            body_read_timeout: BODY_READ_TIMEOUT,
            handshake_timeout: HANDSHAKE_TIMEOUT,
            header_read_timeout: HEADER_READ_TIMEOUT,
            write_timeout: WRITE_TIMEOUT,
            connections: CONNECTIONS_MAX,
        }
    }
}

/// The state shared by all endpoints. Cheap to clone; several listeners may share one.
#[derive(Clone)]
pub struct RestState {
    /// Handles all requests about connectors and the worker.
    pub service: Arc<dyn ManagementApi>,
    /// The installed plugins, which are listed by `GET /connector-plugins`.
    pub plugins: LiveRegistry,
    /// This worker's advertised URL, without a trailing slash. Used in `Location` headers when the request has no
    /// usable `Host` header.
    pub advertised_url: String,
    /// The worker's metrics, which are rendered by `GET /metrics`.
    pub metrics: Metrics,
    pub limits: Limits,
    pub access: AccessPolicy,
    /// The configured response headers.
    pub extra_headers: ExtraHeaders,
    /// The TLS acceptor, if this is an HTTPS listener.
    pub tls: Option<TlsServer>,
    /// Receives the frames of `POST /cluster/gossip`.
    pub gossip_inbox: GossipInbox,
    pub ui: WebUi,
}

impl RestState {
    /// Creates a state with the default [`Limits`], all endpoints, no authentication and no web UI.
    pub fn new(
        service: Arc<dyn ManagementApi>,
        plugins: impl Into<LiveRegistry>,
        advertised_url: impl Into<String>,
        metrics: Metrics,
    ) -> Self {
        let plugins = plugins.into();
        let advertised_url = advertised_url.into().trim_end_matches('/').to_owned();
        let (limits, access, extra_headers, tls, gossip_inbox, ui) = Default::default();
        RestState { service, plugins, advertised_url, metrics, limits, access, extra_headers, tls, gossip_inbox, ui }
    }
}
