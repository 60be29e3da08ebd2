//! Encodes and decodes the messages of chitchat, the gossip library. chitchat's encoding is private, so messages are
//! passed between its UDP transport and a plain socket on the loopback interface. Each socket pair handles one message
//! at a time.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use anyhow::Context;
use chitchat::ChitchatEnvelope;
use chitchat::transport::{Socket, Transport, UdpTransport};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::wire::MESSAGE_MAX_BYTES;

/// Timeout for a trip through the loopback interface, which takes microseconds unless the datagram is lost or the
/// process is stalled. chitchat silently drops undecodable messages, so each such message blocks the decoder for the
/// full timeout. Only a sender that has the cluster key can get a message this far.
const LOOPBACK_TIMEOUT: Duration = Duration::from_millis(250);

/// Why a message could not be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub enum LoopbackError {
    #[error("no message arrived on the loopback socket within {LOOPBACK_TIMEOUT:?}")]
    Lost,
    #[error("{0:#}")]
    Failed(anyhow::Error),
}

/// A codec backed by a pair of sockets.
#[derive(Default)]
pub struct LoopbackCodec {
    /// The sockets, or `None` before the first use and while a call is using them. They are dropped after an error or
    /// cancellation, so that a late datagram is not mistaken for the next message.
    pair: Option<SocketPair>,
}

struct SocketPair {
    chitchat_socket: Box<dyn Socket>,
    chitchat_address: SocketAddr,
    /// The plain socket. It is connected to chitchat's socket, so that the kernel drops datagrams from other senders.
    raw: UdpSocket,
    raw_address: SocketAddr,
    buffer: Vec<u8>,
    /// Whether an unexpected sender has been logged. Only the first such sender is logged, because any local process
    /// can send unlimited datagrams.
    has_warned: bool,
}

impl SocketPair {
    async fn open() -> anyhow::Result<SocketPair> {
        let chitchat_socket = match UdpTransport.open((IpAddr::V4(Ipv4Addr::LOCALHOST), 0).into()).await {
            Ok(chitchat_socket) => chitchat_socket,
            Err(_) => UdpTransport.open((IpAddr::V6(Ipv6Addr::LOCALHOST), 0).into()).await?,
        };
        let chitchat_address = chitchat_socket.local_addr()?;
        let raw = UdpSocket::bind((chitchat_address.ip(), 0)).await.context("cannot open a loopback socket")?;
        raw.connect(chitchat_address).await?;
        let raw_address = raw.local_addr()?;
        Ok(SocketPair {
            chitchat_socket,
            chitchat_address,
            raw,
            raw_address,
            buffer: vec![0; MESSAGE_MAX_BYTES],
            has_warned: false,
        })
    }

    async fn encode(&mut self, envelope: ChitchatEnvelope) -> anyhow::Result<Vec<u8>> {
        self.chitchat_socket.send(self.raw_address, envelope).await?;
        let length = self.raw.recv(&mut self.buffer).await?;
        Ok(self.buffer[..length].to_vec())
    }

    async fn decode(&mut self, message: &[u8]) -> anyhow::Result<ChitchatEnvelope> {
        self.raw.send(message).await?;
        loop {
            let outcome = self.chitchat_socket.recv().await?;
            // Any local process can send to this socket, so accept only datagrams from our own address.
            if outcome.from_addr == self.raw_address {
                return Ok(outcome.envelope);
            }
            if std::mem::replace(&mut self.has_warned, true) {
                continue;
            }
            tracing::warn!(from = %outcome.from_addr, to = %self.chitchat_address, "ignoring a datagram from an \
                 unexpected sender on the gossip loopback socket");
        }
    }
}

impl LoopbackCodec {
    async fn take_pair(&mut self) -> Result<SocketPair, LoopbackError> {
        match self.pair.take() {
            Some(pair) => Ok(pair),
            None => SocketPair::open().await.map_err(LoopbackError::Failed),
        }
    }

    /// Encodes a message.
    pub async fn encode(&mut self, envelope: ChitchatEnvelope) -> Result<Vec<u8>, LoopbackError> {
        let mut pair = self.take_pair().await?;
        let message = timeout(LOOPBACK_TIMEOUT, pair.encode(envelope)).await;
        let message = message.map_err(|_| LoopbackError::Lost)?.map_err(LoopbackError::Failed)?;
        self.pair = Some(pair);
        Ok(message)
    }

    /// Decodes a message that has already been authenticated.
    pub async fn decode(&mut self, message: &[u8]) -> Result<ChitchatEnvelope, LoopbackError> {
        let mut pair = self.take_pair().await?;
        let envelope = timeout(LOOPBACK_TIMEOUT, pair.decode(message)).await;
        let envelope = envelope.map_err(|_| LoopbackError::Lost)?.map_err(LoopbackError::Failed)?;
        self.pair = Some(pair);
        Ok(envelope)
    }
}

#[cfg(test)]
mod tests {
    use chitchat::{ChitchatMessage, ProtocolVersion};

    use super::*;

    /// Returns a message without content.
    fn envelope() -> ChitchatEnvelope {
        ChitchatEnvelope { version: ProtocolVersion::V1, message: ChitchatMessage::BadCluster }
    }

    #[tokio::test]
    async fn codec_recovers_after_undecodable_message() {
        let (mut encoder, mut decoder) = (LoopbackCodec::default(), LoopbackCodec::default());
        let message = encoder.encode(envelope()).await.unwrap();
        for _ in 0..3 {
            assert_eq!(decoder.decode(&message).await.unwrap(), envelope());
            assert!(matches!(decoder.decode(b"junk").await, Err(LoopbackError::Lost)));
        }
        assert_eq!(encoder.encode(envelope()).await.unwrap(), message);
    }

    #[tokio::test]
    async fn datagrams_from_other_senders_are_ignored() {
        let (mut encoder, mut decoder) = (LoopbackCodec::default(), LoopbackCodec::default());
        let message = encoder.encode(envelope()).await.unwrap();
        decoder.decode(&message).await.unwrap();
        let pair = decoder.pair.as_mut().unwrap();
        let other_sender = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        other_sender.send_to(&message, pair.chitchat_address).await.unwrap();
        other_sender.send_to(&message, pair.raw_address).await.unwrap();
        // The other sender's datagram is queued before ours.
        assert_eq!(decoder.decode(&message).await.unwrap(), envelope());
        assert!(matches!(decoder.decode(b"junk").await, Err(LoopbackError::Lost)));
    }

    #[tokio::test]
    async fn oversized_message_does_not_affect_later_messages() {
        let mut decoder = LoopbackCodec::default();
        let message = LoopbackCodec::default().encode(envelope()).await.unwrap();
        assert!(matches!(decoder.decode(&vec![0; 70_000]).await, Err(LoopbackError::Failed(_))));
        assert_eq!(decoder.decode(&message).await.unwrap(), envelope());
    }
}
