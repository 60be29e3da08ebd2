//! Keeps persistent connections to the workers that this worker monitors, and probes them. A *probe* is a REST request
//! that checks whether a worker is alive. The worker proves its identity with its *nonce*, the random number that it
//! joined the group with.
//!
//! The kernel closes the sockets of a process however it dies. A worker with an open connection sees this within
//! milliseconds, and can probe immediately instead of waiting for the next scheduled probe. A closed connection is only
//! a *suspicion*, because a restarted proxy or a full firewall table also closes connections. Only probes decide
//! whether a worker is dead.
//!
//! Probes use the persistent connection. This detects a path that fails silently, and keeps middleboxes from treating
//! the connection as idle. If the connection breaks during a probe, the probe is retried on a new connection.

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::peers::probe::{self, Connection, WorkerIdentity};
use connect_cluster::Nonce;
use connect_tls::TlsClient;
use parking_lot::{Mutex, MutexGuard};

/// Maximum number of open connections. A worker monitors its neighbours in worker ID order and probes a few more
/// workers while joining. Above the limit, the least recently used connection is closed.
pub const CONNECTIONS_MAX: usize = 16;

/// The connection to a worker is closed if it has not been probed for this long. This is below the server's idle
/// timeout of 30 s, because a connection closed by the server would cause a false suspicion.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a probe waits on an existing connection before it also tries a new one. The first response is used.
pub const HEDGE_DELAY: Duration = Duration::from_millis(500);

/// Minimum time between suspicions of the same worker. A middlebox that closes every idle connection must not cause
/// continuous probing.
pub const SUSPICION_INTERVAL: Duration = Duration::from_secs(1);

/// Limits that tests can override. A worker always uses the defaults.
#[derive(Debug, Clone, Copy)]
struct Limits {
    connections_max: usize,
    probe_timeout: Duration,
    hedge_delay: Duration,
    suspicion_interval: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            connections_max: CONNECTIONS_MAX,
            probe_timeout: probe::TIMEOUT,
            hedge_delay: HEDGE_DELAY,
            suspicion_interval: SUSPICION_INTERVAL,
        }
    }
}

/// The result of a probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// The process that joined with the expected nonce responded.
    Expected(WorkerIdentity),
    /// A worker with a different nonce responded: another worker, or the same one after it rejoined or restarted.
    OtherWorker(WorkerIdentity),
    /// The machine refused the connection, so no process listens at the address.
    Refused,
    /// There was no response, or it did not come from a worker.
    NoWorker,
}

/// Probes workers over persistent connections. Dropping it closes them.
pub struct PeerConnections(Arc<Shared>);

struct Shared {
    limits: Limits,
    client: TlsClient,
    peers: Mutex<BTreeMap<Nonce, Peer>>,
    on_suspicion: Box<dyn Fn(Nonce) + Send + Sync>,
}

/// A probed worker, identified by the nonce that it joined with.
struct Peer {
    /// The connection and its id, while no probe is using it.
    idle: Option<(u64, Connection)>,
    used_at: Instant,
    suspected_at: Option<Instant>,
}

impl PeerConnections {
    /// Creates an empty pool. `on_suspicion` is called with a worker's nonce when its idle connection closes, which
    /// means that the process has probably died. It may be called on any thread, at most once a second per worker.
    pub fn new(client: TlsClient, on_suspicion: impl Fn(Nonce) + Send + Sync + 'static) -> PeerConnections {
        PeerConnections::with_limits(Limits::default(), client, on_suspicion)
    }

    fn with_limits(
        limits: Limits,
        client: TlsClient,
        on_suspicion: impl Fn(Nonce) + Send + Sync + 'static,
    ) -> PeerConnections {
        PeerConnections(Arc::new(Shared {
            limits,
            client,
            peers: Mutex::default(),
            on_suspicion: Box::new(on_suspicion),
        }))
    }

    /// Probes the URL with a timeout of 1.2 s, and checks whether the responder is the process that joined with this
    /// nonce. The future needs a tokio runtime and may outlive `self`.
    pub fn probe(&self, url: String, nonce: Nonce) -> impl Future<Output = ProbeOutcome> + Send + use<> {
        let (shared, limits, client) = (Arc::downgrade(&self.0), self.0.limits, self.0.client.clone());
        let probe = Probe { shared, limits, client, url, nonce };
        async move {
            match tokio::time::timeout(limits.probe_timeout, probe.run()).await {
                Ok(Ok(Some(identity))) if identity.joined_as(nonce) => ProbeOutcome::Expected(identity),
                Ok(Ok(Some(identity))) => ProbeOutcome::OtherWorker(identity),
                Ok(Ok(None)) => ProbeOutcome::NoWorker,
                Ok(Err(error)) => {
                    tracing::debug!(url = probe.url, error = format!("{error:#}"), "failed to probe a worker");

                    if is_refusal(&error) { ProbeOutcome::Refused } else { ProbeOutcome::NoWorker }
                }
                Err(_) => {
                    tracing::debug!(url = probe.url, "a worker did not respond to a probe in time");
                    ProbeOutcome::NoWorker
                }
            }
        }
    }
}

fn is_refusal(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

struct Probe {
    shared: Weak<Shared>,
    limits: Limits,
    client: TlsClient,
    url: String,
    nonce: Nonce,
}

impl Probe {
    /// Returns the identity of the worker that responds, or `None` if the responder is not a worker. Fails if there is
    /// no response.
    async fn run(&self) -> anyhow::Result<Option<WorkerIdentity>> {
        let pooled = self.shared.upgrade().and_then(|shared| shared.take(self.nonce));
        let Some((connection_id, pooled)) = pooled else { return self.run_on_new_connection().await };
        let mut on_existing = pin!(self.run_on_connection(connection_id, pooled));
        match tokio::time::timeout(self.limits.hedge_delay, &mut on_existing).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => {
                tracing::debug!(url = self.url, %error, "the connection to a worker broke; reconnecting");
                return self.run_on_new_connection().await;
            }
            Err(_) => {}
        }
        // Keep waiting on the old connection and also open a new one: the worker may just be slow, or only the old
        // connection may be dead.
        let mut on_new = pin!(self.run_on_new_connection());
        tokio::select! {
            Ok(response) = on_existing => Ok(response),
            Ok(response) = &mut on_new => Ok(response),
            else => anyhow::bail!("no response on either the existing connection or a new one"),
        }
    }

    async fn run_on_new_connection(&self) -> anyhow::Result<Option<WorkerIdentity>> {
        let connection_id = fastrand::u64(..);
        let (shared, nonce) = (self.shared.clone(), self.nonce);
        let on_close = move || {
            if let Some(shared) = shared.upgrade() {
                shared.on_closed(nonce, connection_id);
            }
        };
        let connection = Connection::open(&self.client, &self.url, on_close).await?;
        self.run_on_connection(connection_id, connection).await
    }

    /// Probes over this connection, and keeps it if the expected worker responds.
    async fn run_on_connection(
        &self,
        connection_id: u64,
        mut connection: Connection,
    ) -> anyhow::Result<Option<WorkerIdentity>> {
        let response = connection.identity().await?.ok();
        if response.as_ref().is_some_and(|identity| identity.joined_as(self.nonce))
            && let Some(shared) = self.shared.upgrade()
        {
            shared.keep(self.nonce, connection_id, connection);
        }
        Ok(response)
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Nonce, Peer>> {
        self.peers.lock()
    }

    /// Takes the idle connection to this worker out of the pool, if there is one.
    fn take(&self, nonce: Nonce) -> Option<(u64, Connection)> {
        let now = Instant::now();
        let mut peers = self.lock();
        let connection = peers.get_mut(&nonce).and_then(|peer| {
            peer.used_at = now;
            peer.idle.take()
        });
        // There is no notification when a worker is no longer monitored, so expire unused entries here.
        peers.retain(|_, peer| now.saturating_duration_since(peer.used_at) < IDLE_TIMEOUT);
        connection
    }

    /// Returns a connection to the pool after a successful probe.
    fn keep(&self, nonce: Nonce, connection_id: u64, connection: Connection) {
        let now = Instant::now();
        let suspected = {
            let mut peers = self.lock();
            let peer = peers.entry(nonce).or_insert(Peer { idle: None, used_at: now, suspected_at: None });
            peer.used_at = now;
            // `on_closed` ignores a connection while a probe is using it, so check whether it closed in the meantime.
            // Once it is back in the map, `on_closed` handles it.
            let is_closed = connection.is_closed();
            peer.idle = (!is_closed).then_some((connection_id, connection));
            let suspected = is_closed && peer.should_report_suspicion(now, self.limits.suspicion_interval);
            while peers.len() > self.limits.connections_max {
                let oldest = peers.iter().min_by_key(|(_, peer)| peer.used_at).map(|(nonce, _)| *nonce);
                oldest.and_then(|oldest| peers.remove(&oldest));
            }
            suspected
        };
        if suspected {
            (self.on_suspicion)(nonce);
        }
    }

    /// Handles the close of a connection. If a probe is using the connection, the probe handles the close instead.
    fn on_closed(&self, nonce: Nonce, connection_id: u64) {
        let suspected = self.lock().get_mut(&nonce).is_some_and(|peer| {
            let idle = peer.idle.take_if(|(idle_id, _)| *idle_id == connection_id);
            idle.is_some() && peer.should_report_suspicion(Instant::now(), self.limits.suspicion_interval)
        });
        if suspected {
            (self.on_suspicion)(nonce);
        }
    }
}

impl Peer {
    /// Returns whether to report a suspicion, subject to the rate limit.
    fn should_report_suspicion(&mut self, now: Instant, interval: Duration) -> bool {
        let due = self.suspected_at.is_none_or(|at| now.saturating_duration_since(at) >= interval);
        if due {
            self.suspected_at = Some(now);
        }
        due
    }
}

#[cfg(test)]
mod tests;
