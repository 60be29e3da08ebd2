//! Wraps connections to brokers in TLS.

use std::pin::Pin;

use connect_tls::{Identity, Stream};
use openssl::error::ErrorStack;
use openssl::ssl::{SslConnector, SslMethod, SslVersion};
use openssl::x509::{X509, X509VerifyResult};
use tokio::net::TcpStream;
use tokio_openssl::SslStream;

use crate::settings::Unread;

pub struct Tls {
    connector: SslConnector,
    verifies_host_name: bool,
}

impl Tls {
    /// Loads the keys and certificates. Without a trust store, uses the system's.
    pub fn read(unread: &mut Unread) -> Result<Tls, String> {
        let trusted = read_pem(unread, "ssl.ca")?;
        let key = read_pem(unread, "ssl.key")?;
        let certificates = read_pem(unread, "ssl.certificate")?;
        let password = unread.text("ssl.key.password").unwrap_or_default();
        let ciphers = unread.text("ssl.cipher.suites");
        let verifies_host_name = unread.text("ssl.endpoint.identification.algorithm").is_none_or(|it| it != "none");

        let identity = key.map(|key| Identity::from_pem(&key, &certificates.unwrap_or_default(), &password));
        let identity = identity.transpose().map_err(|error| format!("has an unusable key store: {error}"))?;

        let connector = build_connector(trusted.as_deref(), identity.as_ref(), ciphers.as_deref());
        let connector = connector.map_err(|error| format!("has unusable TLS settings: {error}"))?;
        Ok(Tls { connector, verifies_host_name })
    }

    pub async fn connect(&self, host: &str, socket: TcpStream) -> Result<Box<dyn Stream>, String> {
        let ssl = self.connector.configure().and_then(|it| it.verify_hostname(self.verifies_host_name).into_ssl(host));
        let stream = ssl.and_then(|ssl| SslStream::new(ssl, socket));
        let mut stream = stream.map_err(|error| format!("cannot set up TLS: {error}"))?;

        let Err(error) = Pin::new(&mut stream).connect().await else { return Ok(Box::new(stream)) };
        Err(match stream.ssl().verify_result() {
            X509VerifyResult::OK => format!("the TLS handshake failed: {error}; check security.protocol"),
            problem => format!("its certificate is not trusted ({problem}); check ssl.truststore.location"),
        })
    }
}

/// Returns the PEM data that is given inline or as a file.
fn read_pem(unread: &mut Unread, prefix: &str) -> Result<Option<Vec<u8>>, String> {
    let inline = unread.text(&format!("{prefix}.pem"));
    let Some(path) = unread.text(&format!("{prefix}.location")) else { return Ok(inline.map(String::into_bytes)) };

    let content = connect_files::read(&path, connect_files::FILE_BYTES_MAX);
    content.map(Some).map_err(|error| format!("cannot read {path}: {error}"))
}

fn build_connector(
    trusted: Option<&[u8]>,
    identity: Option<&Identity>,
    ciphers: Option<&str>,
) -> Result<SslConnector, ErrorStack> {
    let mut context = SslConnector::builder(SslMethod::tls_client())?;
    context.set_min_proto_version(Some(SslVersion::TLS1_2))?;
    context.set_read_ahead(true);

    if let Some(trusted) = trusted {
        connect_tls::trust(&mut context, X509::stack_from_pem(trusted)?)?;
    }
    if let Some(identity) = identity {
        identity.apply_to(&mut context)?;
    }
    if let Some(ciphers) = ciphers {
        context.set_cipher_list(ciphers)?;
    }

    Ok(context.build())
}
