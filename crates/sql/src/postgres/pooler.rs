//! Finds out whether a connection has a server session to itself, or may share sessions through a pooler.
//!
//! At login, the server sends the ID of its process, for cancel requests. A pooler that moves a client between sessions
//! has to send an ID of its own instead. A connection is therefore direct if that ID is the one of its server process.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::Client;
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};

/// Returns an SQL condition that is true only on a direct connection.
pub(super) async fn is_direct_condition(client: &Client) -> String {
    match announced_process_id(client).await {
        Some(id) => format!("pg_catalog.pg_backend_pid() = {id}"),
        None => "false".to_owned(),
    }
}

/// tokio-postgres reveals the ID only in a cancel request, so this function has it write one to memory.
async fn announced_process_id(client: &Client) -> Option<i32> {
    let mut written = vec![];
    client.cancel_token().cancel_query_raw(Recorder(&mut written), NoHandshake).await.ok()?;

    // The request ends with the process ID and the secret key.
    let (before_key, _) = written.split_last_chunk::<4>()?;
    before_key.last_chunk().copied().map(i32::from_be_bytes)
}

/// A stream that keeps what is written to it, and agrees to use TLS.
struct Recorder<'a>(&'a mut Vec<u8>);

impl AsyncRead for Recorder<'_> {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        buffer.put_slice(b"S");
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Recorder<'_> {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl TlsStream for Recorder<'_> {
    fn channel_binding(&self) -> ChannelBinding {
        ChannelBinding::none()
    }
}

/// Passes a [`Recorder`] through, for a client that requires TLS.
struct NoHandshake;

impl<'a> TlsConnect<Recorder<'a>> for NoHandshake {
    type Stream = Recorder<'a>;
    type Error = Infallible;
    type Future = Ready<Result<Recorder<'a>, Infallible>>;

    fn connect(self, stream: Recorder<'a>) -> Self::Future {
        ready(Ok(stream))
    }
}
