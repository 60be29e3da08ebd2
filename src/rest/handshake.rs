//! Prepares an accepted connection for HTTP, performing the TLS handshake on HTTPS listeners.

use connect_tls::{Stream, TlsServer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::state::Limits;
use super::write_deadline::WriteDeadline;

/// The first byte of a TLS handshake record.
const TLS_HANDSHAKE: u8 = 0x16;

/// The response to a plain HTTP request on an HTTPS listener.
const HTTPS_REQUIRED: &str = "HTTP/1.1 400 Bad Request\r\nContent-Type: application/json\r\nContent-Length: 81\r\n\
                         Connection: close\r\n\r\n\
                         {\"error_code\":400,\"message\":\"this listener requires HTTPS: use an https:// URL.\"}";

/// The maximum number of request bytes to read before sending [`HTTPS_REQUIRED`].
const REQUEST_BYTES: usize = 4096;

/// The stream to serve HTTP on, and the name in the client's certificate.
type Established = (Box<dyn Stream>, Option<String>);

/// Returns `None` if the client disconnected, timed out, presented no trusted
/// certificate or did not use TLS.
pub(super) async fn establish(stream: TcpStream, tls: Option<&TlsServer>, limits: Limits) -> Option<Established> {
    let Some(tls) = tls else { return Some((Box::new(WriteDeadline::new(stream, limits.write_timeout)), None)) };
    match timeout(limits.handshake_timeout, accept_tls(stream, tls, limits)).await {
        Ok(Ok(stream)) => Some(stream),
        Ok(Err(error)) => {
            tracing::debug!(error = format!("{error:#}"), "rejected a client during the TLS handshake");
            None
        }
        Err(_) => {
            tracing::debug!("a client's TLS handshake timed out");
            None
        }
    }
}

async fn accept_tls(mut stream: TcpStream, tls: &TlsServer, limits: Limits) -> anyhow::Result<Established> {
    let mut first_byte = [0];
    if stream.peek(&mut first_byte).await? > 0 && first_byte != [TLS_HANDSHAKE] {
        // Read the request before responding, because closing a socket with unread data resets the connection, which
        // can lose the response.
        stream.read_buf(&mut Vec::<u8>::with_capacity(REQUEST_BYTES)).await?;
        stream.write_all(HTTPS_REQUIRED.as_bytes()).await?;
        anyhow::bail!("the client did not use TLS");
    }
    tls.accept(WriteDeadline::new(stream, limits.write_timeout)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn not_https_response_has_correct_content_length() {
        let (head, body) = HTTPS_REQUIRED.split_once("\r\n\r\n").unwrap();
        assert!(head.contains(&format!("\r\nContent-Length: {}\r\n", body.len())), "{}", body.len());
    }
}
