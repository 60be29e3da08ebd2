//! Provides buffered I/O on the connection to the server.

use std::io;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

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
