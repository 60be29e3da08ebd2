//! Implements the server side of TLS connections.

use std::pin::Pin;

use anyhow::Result;
use openssl::nid::Nid;
use openssl::ssl::Ssl;
use openssl::x509::{X509Ref, X509VerifyResult};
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

    /// Performs the TLS handshake with a client. Also returns the name in the client's certificate, if it presented one.
    /// The caller must apply a timeout.
    pub async fn accept(&self, stream: impl Stream + 'static) -> Result<(Box<dyn Stream>, Option<String>)> {
        let ssl = Ssl::new(self.0.borrow().server.context())?;
        let mut stream = SslStream::new(ssl, stream)?;
        Pin::new(&mut stream).accept().await?;
        let verified = stream.ssl().peer_certificate().filter(|_| stream.ssl().verify_result() == X509VerifyResult::OK);
        Ok((Box::new(stream), verified.and_then(|certificate| holder_name(&certificate))))
    }
}

/// Returns a certificate's common name. If it has none, or several, returns its first alternative name.
fn holder_name(certificate: &X509Ref) -> Option<String> {
    let name = match certificate.subject_name().entries_by_nid(Nid::COMMONNAME).collect::<Vec<_>>()[..] {
        [common_name] => std::str::from_utf8(common_name.data().as_slice()).ok()?.to_owned(),
        _ => {
            let names = certificate.subject_alt_names()?;
            names.iter().find_map(|name| name.uri().or(name.dnsname()).or(name.email()))?.to_owned()
        }
    };
    (!name.is_empty() && !name.contains(char::is_control)).then_some(name)
}
