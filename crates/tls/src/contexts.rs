//! Builds the OpenSSL server and client contexts, which are shared by many connections.

use connect_config::worker::rest::{ClientAuth, TlsConfig, TlsVersion};
use openssl::asn1::Asn1Time;
use openssl::error::ErrorStack;
use openssl::ssl::{SslAcceptor, SslConnector, SslMethod, SslVerifyMode, SslVersion};
use openssl::x509::X509;

use crate::stores::{self, Identity};

/// The session ID context. Without one, OpenSSL cannot resume sessions when clients present certificates.
const SESSION_ID_CONTEXT: &[u8] = b"connect-node";

/// A worker's server and client contexts.
#[derive(Clone)]
pub struct TlsContexts {
    pub server: SslAcceptor,
    pub client: SslConnector,
}

impl TlsContexts {
    /// Loads the configured keys and certificates. Errors name the invalid setting.
    pub fn read(config: &TlsConfig) -> Result<TlsContexts, String> {
        let identity = stores::identity(config)?;
        let trusted = stores::trusted(config)?;
        if let Some(end) = expired_at(&identity) {
            tracing::warn!("{}ssl.keystore.*: the certificate has expired; it was valid until {end}", config.prefix);
        }
        let contexts = server(config, &identity, trusted)
            .and_then(|server| Ok(TlsContexts { server, client: client(Some(&identity))? }));
        contexts.map_err(|error| format!("{}ssl.*: cannot set up TLS: {error}", config.prefix))
    }
}

/// Returns the expiry time of the leaf certificate if it has expired.
fn expired_at(identity: &Identity) -> Option<String> {
    let end = identity.certificates().first()?.not_after();
    let now = Asn1Time::days_from_now(0).ok()?;
    (end < now).then(|| end.to_string())
}

fn server(config: &TlsConfig, identity: &Identity, trusted: Option<Vec<X509>>) -> Result<SslAcceptor, ErrorStack> {
    let mut context = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls_server())?;
    let (oldest, newest) = config.versions;
    context.set_min_proto_version(Some(version(oldest)))?;
    context.set_max_proto_version(Some(version(newest)))?;
    if let Some(suites) = &config.cipher_suites {
        context.set_cipher_list(suites)?;
    }
    identity.apply_to(&mut context)?;
    match config.client_auth {
        ClientAuth::None => {}
        ClientAuth::Requested => context.set_verify(SslVerifyMode::PEER),
        ClientAuth::Required => context.set_verify(SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT),
    }
    // Without a trust store, trust the worker's own certificate chain.
    stores::trust(&mut context, trusted.unwrap_or_else(|| identity.certificates().to_vec()))?;
    context.set_session_id_context(SESSION_ID_CONTEXT)?;
    Ok(context.build())
}

fn version(version: TlsVersion) -> SslVersion {
    match version {
        TlsVersion::V1_2 => SslVersion::TLS1_2,
        TlsVersion::V1_3 => SslVersion::TLS1_3,
    }
}

/// Builds the context for requests to workers, whose certificates are not verified. See
/// [`TlsClient`](crate::TlsClient).
pub fn client(identity: Option<&Identity>) -> Result<SslConnector, ErrorStack> {
    let mut context = SslConnector::builder(SslMethod::tls_client())?;
    context.set_verify(SslVerifyMode::NONE);
    if let Some(identity) = identity {
        identity.apply_to(&mut context)?;
    }
    Ok(context.build())
}
