//! Tests for reading JKS and PKCS12 stores, including damaged stores and wrong passwords.

use super::*;
use crate::der::{CONTEXT_0, OCTET_STRING, SEQUENCE};

const PASSWORD: &str = "changeit";
const WRONG_PASSWORD: &str = "hunter2";

const KEY_JKS: &[u8] = include_bytes!("../testdata/key.jks");
const TRUST_JKS: &[u8] = include_bytes!("../testdata/trust.jks");
const TRUST_P12: &[u8] = include_bytes!("../testdata/trust.p12");
/// A PKCS12 store that contains a key as well as the certificate.
const OLD_P12: &[u8] = include_bytes!("../testdata/old.p12");
const ALL: [&[u8]; 4] = [KEY_JKS, TRUST_JKS, TRUST_P12, OLD_P12];

/// Builds a version 2 store with the given magic number, one entry of `kind` without an alias, and an invalid digest.
fn with_entry(magic: &[u8], kind: u8) -> Vec<u8> {
    [magic, &[0, 0, 0, 2, 0, 0, 0, 1, 0, 0, 0, kind, 0, 0], &[0; 8 + 20]].concat()
}

fn as_jceks(store: &[u8]) -> Vec<u8> {
    [&b"\xce\xce\xce\xce"[..], &store[4..]].concat()
}

#[test]
fn each_format_has_the_same_certificate() {
    let expected = trusted(TRUST_P12, PASSWORD).unwrap();
    assert!(expected.starts_with("-----BEGIN CERTIFICATE-----\nMIIBOzCB4qADAgEC"), "{expected}");
    for store in ALL {
        assert!(is_store(store));
        assert_eq!(trusted(store, PASSWORD).as_ref(), Ok(&expected), "{}", store.escape_ascii());
    }
    assert_eq!(trusted(&as_jceks(TRUST_JKS), ""), Ok(expected));
}

/// Encodes a DER element.
fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = u16::try_from(content.len()).unwrap().to_be_bytes();
    [&[tag, 0x82][..], &length, &content].concat()
}

/// Since version 18, Java keeps its root certificates in a PKCS12 store without a password.
#[test]
fn passwordless_store_accepts_any_password() {
    const ANY_OID: &[u8] = b"\x06\x01\x2a";
    let certificate = X509::from_pem(trusted(TRUST_JKS, "").unwrap().as_bytes()).unwrap().to_der().unwrap();
    let data =
        |bytes: Vec<u8>| element(SEQUENCE, &[ANY_OID, &element(CONTEXT_0, &[&element(OCTET_STRING, &[&bytes])])]);
    let entry = element(SEQUENCE, &[ANY_OID, &element(CONTEXT_0, &[&data(certificate)])]);
    let parts = element(SEQUENCE, &[&data(element(SEQUENCE, &[&entry]))]);
    let store = element(SEQUENCE, &[b"\x02\x01\x03", &data(parts)]);
    assert!(is_store(&store));
    for password in ["", PASSWORD] {
        assert_eq!(trusted(&store, password), trusted(TRUST_JKS, ""));
    }
}

#[test]
fn keys_include_their_certificates() {
    let packed = identity_in_pkcs12(KEY_JKS, PASSWORD).unwrap();
    for (store, password) in [(KEY_JKS, PASSWORD), (OLD_P12, PASSWORD), (&packed, "")] {
        let text = identity(store, password, password).unwrap();
        assert_eq!(identity(store, password, "").as_ref(), Ok(&text));
        let key: PKey<Private> = PKey::private_key_from_pem(text.as_bytes()).unwrap();
        let certificates = X509::stack_from_pem(text.as_bytes()).unwrap();
        assert!(certificates.len() == 1 && certificates[0].public_key().unwrap().public_eq(&key));
    }
}

#[test]
fn wrong_password_is_distinguished_from_damage() {
    for store in ALL {
        assert_eq!(trusted(store, WRONG_PASSWORD), Err(StoreError::Password));
        assert_eq!(trusted(store, "change\0it"), Err(StoreError::Password));
    }
    // A corrupted alias only changes the digest, which cannot be told apart from a wrong password.
    let mut changed = TRUST_JKS.to_vec();
    changed[18] ^= 1;
    assert_eq!(trusted(&changed, PASSWORD), Err(StoreError::Password));
    assert_eq!(identity(KEY_JKS, WRONG_PASSWORD, PASSWORD), Err(StoreError::Password));
    assert_eq!(identity(KEY_JKS, PASSWORD, WRONG_PASSWORD), Err(StoreError::KeyPassword));
    assert_eq!(identity(OLD_P12, WRONG_PASSWORD, ""), Err(StoreError::Password));
    // Like Java, read JKS certificates without a password. PKCS12 encrypts its certificates too.
    assert!(trusted(TRUST_JKS, "").is_ok());
    assert_eq!(trusted(TRUST_P12, ""), Err(StoreError::Password));
}

#[test]
fn truncation_at_any_byte_is_an_error() {
    for store in ALL {
        for end in 0..store.len() {
            let results = [trusted(&store[..end], ""), identity(&store[..end], "", PASSWORD)];
            assert!(results.iter().all(|read| matches!(read, Err(StoreError::Content(_)))), "{end}: {results:?}");
        }
    }
}

#[test]
fn errors_describe_missing_content() {
    let empty = [&b"\xfe\xed\xfe\xed\0\0\0\x02\0\0\0\0"[..], &[0; 20]].concat();
    let huge_entry_count = [&b"\xfe\xed\xfe\xed\0\0\0\x02\xff\xff\xff\xff"[..], &[0; 20]].concat();
    for (read, expected) in [
        (trusted(&empty, ""), "no certificate"),
        (identity(&empty, "", ""), "no key"),
        (identity(TRUST_JKS, PASSWORD, ""), "no key"),
        (identity(TRUST_P12, PASSWORD, ""), "no key"),
        (trusted(&huge_entry_count, ""), "truncated"),
        (trusted(&with_entry(b"\xfe\xed\xfe\xed", 9), ""), "damaged"),
        (trusted(&with_entry(b"\xce\xce\xce\xce", 3), ""), "keytool -importkeystore"),
    ] {
        assert!(
            matches!(&read, Err(StoreError::Content(message)) if message.contains(expected)),
            "{expected}: {read:?}"
        );
    }
}

/// A DER certificate starts with the same bytes as a PKCS12 store.
#[test]
fn other_files_are_not_detected_as_stores() {
    let certificate = X509::from_pem(trusted(TRUST_JKS, "").unwrap().as_bytes()).unwrap().to_der().unwrap();
    for other in [&certificate[..], b"", b"\x30", b"\x30\x82", b"-----BEGIN X-----"] {
        assert!(!is_store(other), "{}", other.escape_ascii());
    }
}
