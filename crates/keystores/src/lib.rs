//! Converts Java key stores and trust stores to PEM, which all clients and servers in connect-node accept.
//!
//! JKS and PKCS12 are detected from the contents, because newer Java versions write PKCS12 even to files named `.jks`.
//! This crate does not handle files, settings or data that is already PEM.

mod cache;
mod der;
mod jks;
mod pkcs12;
#[cfg(test)]
mod tests;

use std::iter;

use openssl::error::ErrorStack;
use openssl::pkcs12::{ParsedPkcs12_2, Pkcs12};
use openssl::pkey::{PKey, Private};
use openssl::stack::Stack;
use openssl::x509::X509;

use cache::StoreCache;
pub use pkcs12::is_pkcs12;

static TRUST_STORE_CACHE: StoreCache = StoreCache::new();
static KEY_STORE_CACHE: StoreCache = StoreCache::new();

/// The reason why a store cannot be used. Callers print the message after the store's path. It never contains a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The store password is wrong.
    #[error("the store password is wrong or missing")]
    Password,
    /// The store password is correct, but the key password is wrong.
    #[error("the key password is wrong")]
    KeyPassword,
    /// The contents of the store are unusable, regardless of the password.
    #[error("{0}")]
    Content(String),
}

impl From<ErrorStack> for StoreError {
    fn from(error: ErrorStack) -> Self {
        StoreError::Content(error.to_string())
    }
}

fn content_error(reason: &str) -> StoreError {
    StoreError::Content(reason.to_owned())
}

/// Returns whether `content` is a JKS or PKCS12 store. Anything else is either PEM or unusable.
pub fn is_store(content: &[u8]) -> bool {
    jks::is_jks(content) || is_pkcs12(content)
}

/// Returns the certificates of a trust store as PEM. As in Java, the integrity of a JKS store is verified only if a
/// password is given.
pub fn trusted(store: &[u8], password: &str) -> Result<String, StoreError> {
    TRUST_STORE_CACHE.get_or_open(&[store, password.as_bytes()], || {
        let certificates = if jks::is_jks(store) {
            parse_certificates(&jks::read(store, password)?.trusted)?
        } else if let Some(certificates) = pkcs12::certificates_without_password(store) {
            parse_certificates(&certificates)?
        } else {
            let ParsedPkcs12_2 { cert, ca, .. } = pkcs12::read(store, password)?;
            cert.into_iter().chain(ca.into_iter().flatten()).collect()
        };
        match certificates.is_empty() {
            true => Err(content_error("the store contains no certificate")),
            false => Ok(pem_to_string(&certificates_to_pem(&certificates)?)),
        }
    })
}

/// Returns PEM that holds the first key of a key store, unencrypted, followed by its certificates. An empty
/// `key_password` defaults to the store password.
pub fn identity(store: &[u8], password: &str, key_password: &str) -> Result<String, StoreError> {
    KEY_STORE_CACHE.get_or_open(&[store, password.as_bytes(), key_password.as_bytes()], || {
        let identity = Identity::read(store, password, key_password)?;
        let key = identity.key.private_key_to_pem_pkcs8()?;
        Ok(pem_to_string(&[key, certificates_to_pem(&identity.certificates)?].concat()))
    })
}

/// Like [`identity`], but returns PKCS12 with an empty password, for clients that accept no other format.
pub fn identity_in_pkcs12(store: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let key_password = password;
    let identity = Identity::read(store, password, key_password)?;
    let mut certificates = identity.certificates.into_iter();
    let mut builder = Pkcs12::builder();
    builder.pkey(&identity.key);
    if let Some(leaf) = certificates.next() {
        builder.cert(&leaf);
    }
    let mut chain = Stack::<X509>::new()?;
    certificates.try_for_each(|certificate| chain.push(certificate))?;
    builder.ca(chain);
    Ok(builder.build2("")?.to_der()?)
}

struct Identity {
    key: PKey<Private>,
    /// The certificate chain, leaf first.
    certificates: Vec<X509>,
}

impl Identity {
    fn read(store: &[u8], password: &str, key_password: &str) -> Result<Identity, StoreError> {
        if jks::is_jks(store) {
            let entries = jks::read(store, password)?;
            let entry = entries.keys.first().ok_or_else(|| content_error("the store contains no key"))?;
            let key = entry.decrypt(if key_password.is_empty() { password } else { key_password })?;
            let key = PKey::private_key_from_pkcs8(&key)?;
            return Ok(Identity { key, certificates: parse_certificates(&entry.certificates)? });
        }
        // Java uses a single password for all entries of a PKCS12 store.
        let ParsedPkcs12_2 { pkey, cert, ca } = pkcs12::read(store, password)?;
        let key = pkey.ok_or_else(|| content_error("the store contains no key"))?;
        let leaf = cert.ok_or_else(|| content_error("no certificate matches the private key"))?;
        Ok(Identity { key, certificates: iter::once(leaf).chain(ca.into_iter().flatten()).collect() })
    }
}

fn parse_certificates(certificates: &[&[u8]]) -> Result<Vec<X509>, StoreError> {
    let parsed: Result<Vec<X509>, ErrorStack> = certificates.iter().map(|der| X509::from_der(der)).collect();
    Ok(parsed?)
}

fn certificates_to_pem(certificates: &[X509]) -> Result<Vec<u8>, StoreError> {
    let blocks: Result<Vec<_>, ErrorStack> = certificates.iter().map(|certificate| certificate.to_pem()).collect();
    Ok(blocks?.concat())
}

fn pem_to_string(pem: &[u8]) -> String {
    String::from_utf8_lossy(pem).into_owned()
}
