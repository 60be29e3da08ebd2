//! Implements the client side of TLS connections to workers.
//!
//! A worker sends probes to ask a peer who it is, or whether the peer can reach a third worker. Probes do not verify
//! the peer's certificate, because a worker with an expired certificate must not appear dead. This is safe because a
//! probe contains no secrets, and the response must include the random number with which the peer joined.
//!
//! Command-line tools that send a password do verify the certificate.

use std::pin::Pin;
use std::sync::OnceLock;

use anyhow::{Context, Result};
use openssl::error::ErrorStack;
use openssl::ssl::{SslConnector, SslMethod};
use openssl::x509::X509VerifyResult;
use tokio::sync::watch;
use tokio_openssl::SslStream;

use crate::Stream;
use crate::contexts::{self, TlsContexts};

/// Wraps connections to workers in TLS.
#[derive(Clone, Default)]
pub struct TlsClient(ClientMode);

#[derive(Clone, Default)]
enum ClientMode {
    /// Presents no certificate and does not verify the server's.
    #[default]
    Anonymous,
    /// Presents the worker's current certificate and does not verify the server's.
    Worker(watch::Receiver<TlsContexts>),
    /// Presents no certificate and verifies the server's.
    Verifying,
}

impl TlsClient {
    pub(crate) fn for_worker(contexts: watch::Receiver<TlsContexts>) -> Self {
        TlsClient(ClientMode::Worker(contexts))
    }

    /// Returns a client that sends nothing unless the system trusts the server's certificate and the certificate
    /// matches the host name.
    pub fn verifying() -> Self {
        TlsClient(ClientMode::Verifying)
    }

    /// Performs the TLS handshake with the worker at `host`. The caller must apply a timeout.
    pub async fn connect(&self, host: &str, stream: impl Stream + 'static) -> Result<Box<dyn Stream>> {
        let (connector, should_verify) = match &self.0 {
            ClientMode::Anonymous => (anonymous_connector()?, false),
            ClientMode::Worker(contexts) => (contexts.borrow().client.clone(), false),
            ClientMode::Verifying => (SslConnector::builder(SslMethod::tls_client())?.build(), true),
        };
        let ssl = connector.configure()?.verify_hostname(should_verify).into_ssl(host)?;
        let mut stream = SslStream::new(ssl, stream)?;
        let handshake = Pin::new(&mut stream).connect().await;
        let certificate = stream.ssl().verify_result();
        handshake.with_context(|| match should_verify && certificate != X509VerifyResult::OK {
            true => format!(
                "the worker's certificate is not trusted ({certificate}); set SSL_CERT_FILE to a file of trusted \
                 certificates"
            ),
            false => "TLS handshake failed".to_owned(),
        })?;
        Ok(Box::new(stream))
    }
}

/// Returns the shared connector for clients without a certificate.
fn anonymous_connector() -> Result<SslConnector, ErrorStack> {
    static CONNECTOR: OnceLock<SslConnector> = OnceLock::new();
    if let Some(connector) = CONNECTOR.get() {
        return Ok(connector.clone());
    }
    let connector = contexts::client(None)?;
    Ok(CONNECTOR.get_or_init(|| connector).clone())
}
