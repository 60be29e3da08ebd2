//! Trusted certificates and client certificates.

use std::error::Error;
use std::{fmt, iter};

use openssl::error::ErrorStack;
use openssl::pkey::PKey;
use reqwest::{Certificate, ClientBuilder, Identity};

/// TLS settings. The default trusts the system's certificates and verifies the host name.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Tls {
    /// Certificates to trust instead of the system's.
    pub trusted_pem: Option<String>,
    /// An unencrypted private key (PKCS#8, PKCS#1 or SEC1) and its certificate chain, leaf first.
    pub identity_pem: Option<String>,
    pub skip_hostname_verification: bool,
    /// Accepts any server certificate.
    pub skip_verification: bool,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

/// The parsed form of [`Tls`].
pub(crate) struct Material {
    trusted: Option<Vec<Certificate>>,
    identity: Option<Identity>,
    skip_hostname_verification: bool,
    skip_verification: bool,
}

impl Tls {
    pub(crate) fn parse(&self) -> Result<Material, String> {
        Ok(Material {
            trusted: self.trusted_pem.as_deref().map(parse_trusted).transpose()?,
            identity: self.identity_pem.as_deref().map(parse_identity).transpose()?,
            skip_hostname_verification: self.skip_hostname_verification,
            skip_verification: self.skip_verification,
        })
    }
}

impl Material {
    pub(crate) fn apply(&self, mut builder: ClientBuilder) -> ClientBuilder {
        if let Some(trusted) = &self.trusted {
            builder = builder.tls_certs_only(trusted.clone());
        }
        if let Some(identity) = &self.identity {
            builder = builder.identity(identity.clone());
        }
        builder
            .tls_danger_accept_invalid_hostnames(self.skip_hostname_verification)
            .tls_danger_accept_invalid_certs(self.skip_verification)
    }
}

/// Returns whether a request failed because the server's certificate did not pass verification.
pub(crate) fn is_untrusted(error: &reqwest::Error) -> bool {
    /// OpenSSL's `SSL_R_CERTIFICATE_VERIFY_FAILED`.
    const VERIFY_FAILED: i32 = 134;

    let stacks = iter::successors(error.source(), |&cause| cause.source()).filter_map(|it| it.downcast_ref());
    stacks.flat_map(ErrorStack::errors).any(|error| error.reason_code() == VERIFY_FAILED)
}

fn parse_trusted(pem: &str) -> Result<Vec<Certificate>, String> {
    let certificates = Certificate::from_pem_bundle(pem.as_bytes()).ok().filter(|all| !all.is_empty());
    certificates.ok_or_else(|| "the trusted certificates are not valid PEM certificates".into())
}

fn parse_identity(pem: &str) -> Result<Identity, String> {
    // Without a passphrase, OpenSSL would prompt for one on the terminal.
    let key = PKey::private_key_from_pem_passphrase(pem.as_bytes(), b"").and_then(|key| key.private_key_to_pem_pkcs8());
    let key = key.map_err(|_| "the client key is not an unencrypted PEM private key")?;
    Identity::from_pkcs8_pem(pem.as_bytes(), &key).map_err(|_| "the client certificate is not valid PEM".into())
}
