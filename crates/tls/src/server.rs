//! Implements the server side of TLS connections.

use std::pin::Pin;

use anyhow::Result;
use openssl::ssl::Ssl;
use tokio::sync::watch;
use tokio_openssl::SslStream;

use crate::Stream;
use crate::contexts::TlsContexts;

/// Wraps incoming connections in TLS, using the current certificates.
#[derive(Clone)]
pub struct TlsServer(watch::Receiver<TlsContexts>);

impl TlsServer {
    pub(crate) fn new(contexts: watch::Receiver<TlsContexts>) -> Self {
        TlsServer(contexts)
    }

    /// Performs the TLS handshake with a client. The caller must apply a timeout.
    pub async fn accept(&self, stream: impl Stream + 'static) -> Result<Box<dyn Stream>> {
        let ssl = Ssl::new(self.0.borrow().server.context())?;
        let mut stream = SslStream::new(ssl, stream)?;
        Pin::new(&mut stream).accept().await?;
        Ok(Box::new(stream))
    }
}
