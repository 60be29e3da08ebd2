//! Provides buffered I/O on the connection to the server.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::FutureExt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::task::coop::unconstrained;
use tokio::time::sleep;

use super::error::{Result, StreamError};
use super::frame::{Frame, RESPONSE_BYTES_MAX};

/// The size of each read buffer allocation. Messages received together share an allocation.
const READ_BYTES: usize = 64 << 10;
/// The free space that the buffer must have before a read.
const FREE_BYTES_MIN: usize = 8 << 10;

/// A socket with or without TLS.
pub(super) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// A socket and its buffer of unparsed input.
pub(super) struct WireConnection {
    socket: Box<dyn Socket>,
    pub incoming: BytesMut,
}

impl WireConnection {
    pub fn new(socket: Box<dyn Socket>) -> Self {
        WireConnection { socket, incoming: BytesMut::new() }
    }

    pub async fn send(&mut self, message: &[u8]) -> Result<()> {
        self.socket.write_all(message).await.map_err(|error| connection_lost(&error))?;
        self.socket.flush().await.map_err(|error| connection_lost(&error))
    }

    /// Waits for more bytes. This method is cancel safe.
    pub async fn receive(&mut self) -> Result<()> {
        self.reserve_capacity();
        match self.socket.read_buf(&mut self.incoming).await {
            Ok(0) => Err(StreamError::disconnected("the server closed the connection")),
            Ok(_) => Ok(()),
            Err(error) => Err(connection_lost(&error)),
        }
    }

    /// Like [`WireConnection::receive`], but if no bytes have arrived yet, it lets them accumulate for `pause`.
    pub async fn receive_with_pause(&mut self, pause: Duration) -> Result<()> {
        if !pause.is_zero() {
            // A task that has used up its budget would otherwise find the socket empty.
            if let Some(received) = unconstrained(self.receive()).now_or_never() {
                return received;
            }
            sleep(pause).await;
        }
        self.receive().await
    }

    /// Reads the next frame of a response.
    pub async fn read_frame(&mut self) -> Result<Frame> {
        loop {
            if let Some(frame) = Frame::parse(&mut self.incoming, RESPONSE_BYTES_MAX)? {
                return Ok(frame);
            }
            self.receive().await?;
        }
    }

    fn reserve_capacity(&mut self) {
        let (length, capacity) = (self.incoming.len(), self.incoming.capacity());
        if length < READ_BYTES && capacity > 2 * READ_BYTES {
            // The buffer grew for a large message. Replace it, because small messages sliced from it would keep the
            // whole allocation alive.
            let mut fresh = BytesMut::with_capacity(length + READ_BYTES);
            fresh.extend_from_slice(&self.incoming);
            self.incoming = fresh;
        } else if capacity - length < FREE_BYTES_MIN {
            self.incoming.reserve(READ_BYTES);
        }
    }
}

fn connection_lost(error: &io::Error) -> StreamError {
    StreamError::disconnected(format!("the connection was lost: {error}"))
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    const PAUSE: Duration = Duration::from_millis(10);

    #[tokio::test(start_paused = true)]
    async fn only_an_empty_socket_causes_a_pause() {
        let (socket, mut server) = tokio::io::duplex(64);
        let mut connection = WireConnection::new(Box::new(socket));
        let start = Instant::now();

        server.write_all(b"a").await.unwrap();
        connection.receive_with_pause(PAUSE).await.unwrap();
        assert_eq!(start.elapsed(), Duration::ZERO);

        let trickle = async {
            for byte in b"bc" {
                sleep(PAUSE / 5).await;
                server.write_u8(*byte).await.unwrap();
            }
        };
        tokio::join!(connection.receive_with_pause(PAUSE), trickle).0.unwrap();
        assert_eq!((&connection.incoming[..], start.elapsed()), (&b"abc"[..], PAUSE));
    }
}
