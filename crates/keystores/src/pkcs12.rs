//! Reads PKCS12 stores. Password-protected stores are parsed by OpenSSL.

use std::sync::OnceLock;

use openssl::error::ErrorStack;
use openssl::pkcs12::{ParsedPkcs12_2, Pkcs12};
use openssl::provider::Provider;

use crate::der::{CONTEXT_0, INTEGER, OCTET_STRING, OID, SEQUENCE, element};
use crate::{StoreError, content_error};

/// The version number 3 that starts every store. A DER certificate starts with a nested sequence instead.
const VERSION: &[u8] = b"\x02\x01\x03";

/// Returns whether `content` starts like a PKCS12 store.
pub fn is_pkcs12(content: &[u8]) -> bool {
    match content {
        // The length is in long form or indefinite.
        [SEQUENCE, length @ 0x80..=0x84, rest @ ..] => {
            rest.get(usize::from(length - 0x80)..).is_some_and(|inside| inside.starts_with(VERSION))
        }
        _ => false,
    }
}

/// Returns the certificates of a store without a password, such as Java 18's `cacerts`. OpenSSL cannot read such a
/// store before version 3.2. Returns `None` if the store has a password or contains anything other than certificates.
pub fn certificates_without_password(store: &[u8]) -> Option<Vec<&[u8]>> {
    let (store, _) = element(store, SEQUENCE)?;
    let (_version, after_version) = element(store, INTEGER)?;
    // The content is a list of parts, each of which is a list of entries. Only a store with a password ends in a MAC.
    let (content, mac) = plain_content(after_version)?;
    let (mut parts, _) = element(content, SEQUENCE).filter(|_| mac.is_empty())?;
    let mut certificates = Vec::new();
    while !parts.is_empty() {
        let (entries, rest) = plain_content(parts)?;
        parts = rest;
        let (mut entries, _) = element(entries, SEQUENCE)?;
        while !entries.is_empty() {
            let (entry, rest) = element(entries, SEQUENCE)?;
            entries = rest;
            let (_, value) = element(entry, OID)?;
            let (certificate, _) = plain_content(element(value, CONTEXT_0)?.0)?;
            certificates.push(certificate);
        }
    }
    Some(certificates)
}

/// Reads an element that consists of a type OID and a payload. Returns the payload and the bytes after the element, or
/// `None` if the payload is encrypted.
fn plain_content(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (typed, rest) = element(der, SEQUENCE)?;
    let (_, value) = element(typed, OID)?;
    let (bytes, _) = element(element(value, CONTEXT_0)?.0, OCTET_STRING)?;
    Some((bytes, rest))
}

/// Parses and decrypts a store.
pub fn read(store: &[u8], password: &str) -> Result<ParsedPkcs12_2, StoreError> {
    // OpenSSL takes the password as a NUL-terminated string.
    if password.contains('\0') {
        return Err(StoreError::Password);
    }
    let store =
        Pkcs12::from_der(store).map_err(|_| content_error("the store is truncated, or is neither JKS nor PKCS12"))?;
    let parse = || store.parse2(password);
    let has_reason =
        |error: &ErrorStack, reason: &str| error.errors().iter().any(|error| error.reason() == Some(reason));
    let parsed = match parse() {
        Err(error) if has_reason(&error, "unsupported") && load_legacy_provider() => parse(),
        other => other,
    };
    parsed.map_err(|error| {
        if has_reason(&error, "mac verify failure") {
            StoreError::Password
        } else if has_reason(&error, "unsupported") {
            content_error(
                "the store uses the legacy encryption of old Java versions; rewrite it with keytool -importkeystore \
                 from Java 17, or install OpenSSL's legacy provider (openssl-provider-legacy on Debian 13) and \
                 restart connect-node",
            )
        } else {
            error.into()
        }
    })
}

/// Loads OpenSSL's legacy provider and returns whether it is available. Before version 16, Java encrypted certificates
/// with RC2, which only that provider implements. The provider is never unloaded, because other threads may be using
/// it.
fn load_legacy_provider() -> bool {
    static LEGACY_PROVIDER: OnceLock<Option<Provider>> = OnceLock::new();
    let retain_fallbacks = true;
    LEGACY_PROVIDER.get_or_init(|| Provider::try_load(None, "legacy", retain_fallbacks).ok()).is_some()
}
