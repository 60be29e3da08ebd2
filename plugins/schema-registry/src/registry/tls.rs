//! Opens TLS connections to the schema registry. Like the Kafka client, they use OpenSSL, so both clients read
//! certificates and keys the same way, and `connect_config` translates the settings for both.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::io::{self, Read, Write};

use connect_api::{ConnectError, Result};
use connect_tls::{Identity, trust};
use openssl::error::ErrorStack;
use openssl::ssl::{HandshakeError, MidHandshakeSslStream, SslConnector, SslMethod, SslStream};
use openssl::x509::{X509, X509VerifyResult};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout, Transport, TransportAdapter,
};

/// The librdkafka TLS settings.
pub type TlsSettings = BTreeMap<String, String>;

/// Wraps connections to `https` URLs in TLS.
pub struct TlsConnector {
    connector: SslConnector,
    checks_host: bool,
}

impl fmt::Debug for TlsConnector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("checks_host", &self.checks_host).finish_non_exhaustive()
    }
}

impl TlsConnector {
    /// Loads the certificates and keys that these settings specify.
    pub fn new(settings: &TlsSettings) -> Result<TlsConnector> {
        // OpenSSL would truncate a string at the first NUL.
        if settings.values().any(|value| value.contains('\0')) {
            return Err(ConnectError::config("a schema.registry.ssl.* setting contains a NUL character"));
        }
        let trusted = pem(settings, "ssl.ca.pem", "ssl.ca.location")?;
        let identity = identity(settings)?;
        let ssl_connector =
            connector(trusted.as_deref(), identity).map_err(|error| invalid_config("the certificates", error))?;
        let checks_host = settings.get("ssl.endpoint.identification.algorithm").is_none_or(|name| name != "none");
        Ok(TlsConnector { connector: ssl_connector, checks_host })
    }
}

/// Loads the client certificate and key, if they are configured.
fn identity(settings: &TlsSettings) -> Result<Option<Identity>> {
    let Some(key) = pem(settings, "ssl.key.pem", "ssl.key.location")? else { return Ok(None) };
    let certificates = pem(settings, "ssl.certificate.pem", "ssl.certificate.location")?.unwrap_or_default();
    let password = settings.get("ssl.key.password").map_or("", String::as_str);
    let identity = Identity::from_pem(&key, &certificates, password);
    identity.map(Some).map_err(|reason| invalid_config("the key", reason))
}

fn connector(trusted: Option<&[u8]>, identity: Option<Identity>) -> std::result::Result<SslConnector, ErrorStack> {
    // The system's CA certificates are trusted unless others are configured.
    let mut builder = SslConnector::builder(SslMethod::tls_client())?;
    if let Some(trusted) = trusted {
        trust(&mut builder, X509::stack_from_pem(trusted)?)?;
    }
    if let Some(identity) = identity {
        identity.apply_to(&mut builder)?;
    }
    Ok(builder.build())
}

/// Returns PEM data from an inline setting, or else from a file.
fn pem(settings: &TlsSettings, inline_setting: &str, path_setting: &str) -> Result<Option<Vec<u8>>> {
    match (settings.get(inline_setting), settings.get(path_setting)) {
        (Some(text), _) => Ok(Some(text.clone().into_bytes())),
        (None, Some(path)) => read_file(path).map(Some),
        (None, None) => Ok(None),
    }
}

fn read_file(path: &str) -> Result<Vec<u8>> {
    connect_files::read(path, connect_files::FILE_BYTES_MAX).map_err(|error| {
        ConnectError::config(format!("cannot read {path}, which a schema.registry.ssl.* setting refers to: {error}"))
    })
}

fn invalid_config(what: &str, error: impl Display) -> ConnectError {
    ConnectError::config(format!("{what} for the schema registry (schema.registry.ssl.*) cannot be used: {error}"))
}

impl<In: Transport> Connector<In> for TlsConnector {
    type Out = Either<In, TlsTransport>;

    fn connect(
        &self,
        details: &ConnectionDetails,
        chained: Option<In>,
    ) -> std::result::Result<Option<Self::Out>, ureq::Error> {
        let Some(transport) = chained else { return Ok(None) };
        if !details.needs_tls() || transport.is_tls() {
            return Ok(Some(Either::A(transport)));
        }
        // An IPv6 address is enclosed in brackets.
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let transport: Box<dyn Transport> = Box::new(transport);
        let mut transport = TransportAdapter::new(transport, details.current_time.clone());
        transport.set_timeout(details.timeout);
        let configured = self.connector.configure().map_err(other_error)?.verify_hostname(self.checks_host);
        let stream = configured.connect(host, transport).map_err(|error| match error {
            HandshakeError::SetupFailure(error) => other_error(error),
            HandshakeError::Failure(stream) | HandshakeError::WouldBlock(stream) => handshake_error(stream),
        })?;
        let buffers = LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Some(Either::B(TlsTransport { stream, buffers })))
    }
}

fn other_error(error: impl std::error::Error + Send + Sync + 'static) -> ureq::Error {
    ureq::Error::Other(Box::new(error))
}

/// Converts a handshake failure. An untrusted certificate is a permanent error, while any other failure may be caused
/// by a server that is shutting down.
fn handshake_error(stream: MidHandshakeSslStream<TransportAdapter>) -> ureq::Error {
    let verify_result = stream.ssl().verify_result();
    if verify_result != X509VerifyResult::OK {
        return ureq::Error::Other(
            format!(
                "its certificate is not trusted: {verify_result}; set schema.registry.ssl.truststore.* to trust it, \
                 or set schema.registry.ssl.endpoint.identification.algorithm to an empty value to disable host \
                 name verification"
            )
            .into(),
        );
    }
    // Preserve the I/O error kind, so that timeouts are recognized.
    stream.into_error().into_io_error().unwrap_or_else(io::Error::other).into()
}

/// A TLS connection.
pub struct TlsTransport {
    stream: SslStream<TransportAdapter>,
    buffers: LazyBuffers,
}

impl fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsTransport").finish_non_exhaustive()
    }
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> std::result::Result<(), ureq::Error> {
        self.stream.get_mut().set_timeout(timeout);
        self.stream.write_all(&self.buffers.output()[..amount])?;
        Ok(())
    }

    fn await_input(&mut self, timeout: NextTimeout) -> std::result::Result<bool, ureq::Error> {
        self.stream.get_mut().set_timeout(timeout);
        let amount = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.get_mut().get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}
