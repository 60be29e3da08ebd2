//! Carries gossip frames in requests to the REST port, for networks that allow only TCP between workers.
//! `connect_gossip` decides which frames take this path.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::FutureExt;
use hyper::StatusCode;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::connections::IDLE_TIMEOUT;
use super::probe::Connection;
use connect_gossip::{TunnelFrame, TunnelReason};
use connect_tls::TlsClient;

/// The endpoint that accepts a [`FrameBatch`].
pub const GOSSIP_PATH: &str = "/cluster/gossip";

/// The maximum number of frames in a request, and in the queue of one peer. This many frames of the maximum size fit
/// into a request body.
const BATCH_FRAMES_MAX: usize = 8;

/// The timeout for connecting and sending one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after a request that got no response.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The pause after a request that was rejected, for example by a proxy that would log each request.
const REJECTED_DELAY: Duration = Duration::from_secs(30);

/// The REST URLs of the other members, by gossip address.
pub type PeerUrls = BTreeMap<SocketAddr, String>;

/// The body of `POST /cluster/gossip`.
#[derive(Debug, Serialize, Deserialize)]
pub struct FrameBatch {
    /// The sender's gossip address.
    from: SocketAddr,
    /// Whether the sender receives no datagrams from the recipient, which must then reply through the tunnel.
    udp_blocked: bool,
    /// The frames, in base64.
    frames: Vec<String>,
}

impl FrameBatch {
    fn encode(from: SocketAddr, frames: &[TunnelFrame]) -> FrameBatch {
        FrameBatch {
            from,
            udp_blocked: frames.iter().any(|frame| frame.reason == TunnelReason::PeerIsSilent),
            frames: frames.iter().map(|frame| STANDARD.encode(&frame.bytes)).collect(),
        }
    }

    fn decode(&self) -> Result<Vec<TunnelFrame>, String> {
        if self.frames.len() > BATCH_FRAMES_MAX {
            return Err(format!("a request may contain at most {BATCH_FRAMES_MAX} gossip frames"));
        }
        let reason = if self.udp_blocked { TunnelReason::PeerIsSilent } else { TunnelReason::PeerRequested };
        let decode = |frame: &String| {
            let bytes = STANDARD.decode(frame).map_err(|error| format!("a gossip frame is not base64: {error}"))?;
            Ok(TunnelFrame { peer: self.from, reason, bytes })
        };
        self.frames.iter().map(decode).collect()
    }
}

/// Passes frames from the REST server to the gossip node. It outlives the node, which is replaced if it crashes.
#[derive(Debug, Clone, Default)]
pub struct GossipInbox(Arc<Mutex<Option<mpsc::Sender<TunnelFrame>>>>);

impl GossipInbox {
    /// Delivers all later frames to this node.
    pub fn connect(&self, node: mpsc::Sender<TunnelFrame>) {
        *self.0.lock() = Some(node);
    }

    /// Fails if the batch is malformed. As with UDP, frames are dropped if gossip is not running or is overloaded.
    pub fn deliver(&self, batch: &FrameBatch) -> Result<(), String> {
        let frames = batch.decode()?;
        if let Some(node) = &*self.0.lock() {
            frames.into_iter().for_each(|frame| _ = node.try_send(frame));
        }
        Ok(())
    }
}

/// Sends the frames of the node at `own_address` until it stops. Each peer has its own queue and connection, so that a
/// frozen peer does not delay the others.
pub async fn send_frames(
    own_address: SocketAddr,
    mut outbound: mpsc::Receiver<TunnelFrame>,
    urls: watch::Receiver<PeerUrls>,
    client: TlsClient,
) {
    let mut queues: BTreeMap<SocketAddr, (String, mpsc::Sender<TunnelFrame>)> = BTreeMap::new();
    while let Some(frame) = outbound.recv().await {
        let urls = urls.borrow();
        // Dropping a queue ends its sender.
        queues.retain(|peer, (url, _)| urls.get(peer) == Some(url));
        let Some(url) = urls.get(&frame.peer) else { continue };
        let (_, queue) = queues.entry(frame.peer).or_insert_with(|| {
            let (queue, frames) = mpsc::channel(BATCH_FRAMES_MAX);
            let sender = PeerSender { own_address, url: url.clone(), client: client.clone(), connection: None };
            tokio::spawn(sender.run(frames).boxed());
            (url.clone(), queue)
        });
        _ = queue.try_send(frame);
    }
}

/// Sends frames to one peer over a persistent connection.
struct PeerSender {
    own_address: SocketAddr,
    url: String,
    client: TlsClient,
    connection: Option<Connection>,
}

impl PeerSender {
    async fn run(mut self, mut queue: mpsc::Receiver<TunnelFrame>) {
        let mut frames = Vec::new();
        loop {
            frames.clear();
            match timeout(IDLE_TIMEOUT, queue.recv_many(&mut frames, BATCH_FRAMES_MAX)).await {
                Ok(0) => return,
                Ok(_) => {}
                Err(_) => {
                    self.connection = None;
                    continue;
                }
            }
            let sent = timeout(REQUEST_TIMEOUT, self.send(&frames)).await.map_err(anyhow::Error::from).flatten();
            let (delay, error) = match sent {
                Ok(StatusCode::NO_CONTENT) => continue,
                Ok(status) if status.is_server_error() => (RETRY_DELAY, format!("responded with {status}")),
                Ok(status) => (REJECTED_DELAY, format!("responded with {status}")),
                Err(error) => (RETRY_DELAY, format!("{error:#}")),
            };
            // Probes report a worker that cannot be reached, so this is not a warning.
            tracing::debug!(url = self.url, error, "cannot send gossip over TCP");
            self.connection = None;
            sleep(delay).await;
            // Old heartbeats say nothing about whether this worker is alive now.
            while queue.try_recv().is_ok() {}
        }
    }

    async fn send(&mut self, frames: &[TunnelFrame]) -> anyhow::Result<StatusCode> {
        let body = serde_json::to_vec(&FrameBatch::encode(self.own_address, frames))?;
        let connection = match self.connection.take().filter(|connection| !connection.is_closed()) {
            Some(connection) => connection,
            None => Connection::open(&self.client, &self.url, || {}).await?,
        };
        self.connection.insert(connection).post_json(GOSSIP_PATH, body).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(reason: TunnelReason) -> TunnelFrame {
        TunnelFrame { peer: SocketAddr::from(([10, 0, 0, 1], 8083)), reason, bytes: vec![0, 255, 7] }
    }

    #[test]
    fn inbox_delivers_the_frames_with_their_sender_and_reason() {
        let (inbox, (node, mut received)) = (GossipInbox::default(), mpsc::channel(1));
        let from = SocketAddr::from(([10, 0, 0, 2], 8083));
        assert_eq!(inbox.deliver(&FrameBatch::encode(from, &[frame(TunnelReason::PeerIsSilent)])), Ok(()));
        inbox.connect(node);
        for reason in [TunnelReason::PeerIsSilent, TunnelReason::PeerRequested] {
            assert_eq!(inbox.deliver(&FrameBatch::encode(from, &[frame(reason), frame(reason)])), Ok(()));
            assert_eq!(received.try_recv(), Ok(TunnelFrame { peer: from, ..frame(reason) }));
            assert!(received.try_recv().is_err(), "a full queue drops the second frame");
        }
    }

    #[test]
    fn malformed_batch_is_rejected() {
        let frames = vec![frame(TunnelReason::PeerIsSilent); BATCH_FRAMES_MAX + 1];
        let mut batch = FrameBatch::encode(frames[0].peer, &frames);
        assert!(batch.decode().unwrap_err().contains("at most 8"));
        batch.frames = vec!["?".into()];
        assert!(batch.decode().unwrap_err().contains("not base64"));
    }
}
