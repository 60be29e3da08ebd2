//! Loads keys and certificates from files or inline PEM. A file's format is detected from its contents, regardless of
//! its name or any type setting.

use std::path::Path;

use connect_config::client_settings::pem;
use connect_config::text::read as read_bytes;
use connect_config::worker::rest::{StoreSource, TlsConfig};
use connect_keystores::{StoreError, is_store};
use openssl::error::ErrorStack;
use openssl::pkey::{PKey, Private};
use openssl::ssl::SslContextBuilder;
use openssl::x509::X509;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::X509VerifyFlags;

/// A private key and its certificate chain.
pub struct Identity {
    key: PKey<Private>,
    /// The certificate chain, leaf first.
    certificates: Vec<X509>,
}

impl Identity {
    /// Parses a key and its certificates from PEM. Both arguments may be the same data.
    pub fn from_pem(key: &[u8], certificates: &[u8], password: &str) -> Result<Identity, String> {
        // Always pass a password, even an empty one, because OpenSSL would otherwise prompt on the terminal.
        let key = PKey::private_key_from_pem_passphrase(key, password.as_bytes());
        let key = key.map_err(|error| format!("no private key was found, or its password is wrong: {error}"))?;
        Identity::new(key, parse_certificates(certificates)?)
    }

    fn new(key: PKey<Private>, mut certificates: Vec<X509>) -> Result<Identity, String> {
        let is_leaf = |certificate: &X509| certificate.public_key().is_ok_and(|public| public.public_eq(&key));
        let leaf = certificates.iter().position(is_leaf).ok_or("no certificate matches the private key")?;
        certificates[..=leaf].rotate_right(1);
        Ok(Identity { key, certificates })
    }

    /// Returns the certificate chain, leaf first.
    pub(crate) fn certificates(&self) -> &[X509] {
        &self.certificates
    }

    /// Returns the unencrypted key, followed by the certificate chain.
    pub fn to_pem(&self) -> Result<String, ErrorStack> {
        let mut pem = self.key.private_key_to_pem_pkcs8()?;
        for certificate in &self.certificates {
            pem.extend(certificate.to_pem()?);
        }

        Ok(String::from_utf8_lossy(&pem).into_owned())
    }

    /// Configures `context` to present this identity to its peers.
    pub fn apply_to(&self, context: &mut SslContextBuilder) -> Result<(), ErrorStack> {
        for (index, certificate) in self.certificates.iter().enumerate() {
            match index {
                0 => context.set_certificate(certificate)?,
                _ => context.add_extra_chain_cert(certificate.clone())?,
            }
        }
        context.set_private_key(&self.key)
    }
}

/// Configures `context` to trust only these certificates. As in Java, an intermediate certificate can be trusted
/// without its root.
pub fn trust(context: &mut SslContextBuilder, certificates: Vec<X509>) -> Result<(), ErrorStack> {
    let mut store = X509StoreBuilder::new()?;
    store.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    for certificate in certificates {
        store.add_cert(certificate)?;
    }
    context.set_cert_store(store.build());
    Ok(())
}

/// Loads the worker's key and certificates. Errors name the setting.
pub(crate) fn identity(config: &TlsConfig) -> Result<Identity, String> {
    let open = |store: &[u8]| connect_keystores::identity(store, &config.key_store_password, &config.key_password);
    let identity = read_as_pem(&config.key_store, open)
        .and_then(|text| Identity::from_pem(text.as_bytes(), text.as_bytes(), &config.key_password));
    identity.map_err(|reason| {
        error_message(config, &config.key_store, ["ssl.keystore.location", "ssl.keystore.key"], &reason)
    })
}

/// Loads the certificates used to verify clients, if a trust store is configured. Errors name the setting.
pub(crate) fn trusted(config: &TlsConfig) -> Result<Option<Vec<X509>>, String> {
    let Some(source) = &config.trust_store else { return Ok(None) };
    let open = |store: &[u8]| connect_keystores::trusted(store, &config.trust_store_password);
    let certificates = read_as_pem(source, open).and_then(|text| parse_certificates(text.as_bytes()));
    let result = certificates.and_then(|certificates| match certificates.is_empty() {
        true => Err("the store contains no certificate".to_owned()),
        false => Ok(Some(certificates)),
    });
    result.map_err(|reason| {
        error_message(config, source, ["ssl.truststore.location", "ssl.truststore.certificates"], &reason)
    })
}

/// Formats an error with the name of the setting and, for a file, its path.
fn error_message(
    config: &TlsConfig,
    source: &StoreSource,
    [file_setting, inline_setting]: [&str; 2],
    reason: &str,
) -> String {
    match source {
        StoreSource::File(path) => format!("{}{file_setting}: {path} cannot be used: {reason}", config.prefix),
        StoreSource::InlinePem(_) => format!("{}{inline_setting}: {reason}", config.prefix),
    }
}

/// Returns the contents of a store as PEM, using `open` to decode a JKS or PKCS12 file.
fn read_as_pem(source: &StoreSource, open: impl FnOnce(&[u8]) -> Result<String, StoreError>) -> Result<String, String> {
    let path = match source {
        StoreSource::File(path) => path,
        StoreSource::InlinePem(text) => return Ok(text.clone()),
    };
    let content = read_bytes(Path::new(path))?;
    let is_jks_or_pkcs12 = is_store(&content);
    match is_jks_or_pkcs12 {
        true => open(&content).map_err(|error| error.to_string()),
        false => pem::normalize_bytes(&content),
    }
}

fn parse_certificates(pem: &[u8]) -> Result<Vec<X509>, String> {
    X509::stack_from_pem(pem).map_err(|error| format!("cannot parse a certificate: {error}"))
}
