//! Reads JKS, Java's store format before PKCS12, and JCEKS, which differs only in how keys are stored.
//!
//! | Part | Fields (sizes in bytes) |
//! |---|---|
//! | header | magic (4), version 1 or 2 (4), entry count (4) |
//! | each entry | kind (4), alias length (2), alias, date (8) |
//! | private key, kind 1 | key length (4), encrypted key, certificate count (4), certificates |
//! | trusted certificate, kind 2 | certificate |
//! | certificate | in version 2 only: type name length (2) and type name; then data length (4) and data |
//! | trailer | SHA-1 of the password, a fixed phrase and all preceding bytes (20) |

use openssl::sha::sha1;

use crate::der::{OCTET_STRING, OID, SEQUENCE, element, number};
use crate::{StoreError, content_error};

const JKS_MAGIC: &[u8] = b"\xfe\xed\xfe\xed";
const JCEKS_MAGIC: &[u8] = b"\xce\xce\xce\xce";

const KEY_ENTRY: usize = 1;
const CERTIFICATE_ENTRY: usize = 2;
/// A secret key entry, found only in JCEKS. It is a serialized Java object without a length prefix, so it cannot be
/// skipped.
const SECRET_KEY_ENTRY: usize = 3;

const DATE_BYTES: usize = 8;
const DIGEST_BYTES: usize = 20;
/// The fixed phrase that Java hashes between the password and the content when it computes the store's digest.
const DIGEST_PHRASE: &[u8] = b"Mighty Aphrodite";

/// The OID of JKS key encryption: 1.3.6.1.4.1.42.2.17.1.1.
const JKS_KEY_PROTECTOR_OID: &[u8] = b"\x2b\x06\x01\x04\x01\x2a\x02\x11\x01\x01";

const DAMAGED_ERROR: &str = "the store is truncated or damaged";
const JCEKS_ERROR: &str = "the store uses the JCEKS format, whose keys only Java can read; convert it with keytool \
                           -importkeystore -srckeystore FILE -srcstoretype JCEKS -destkeystore FILE.p12 \
                           -deststoretype PKCS12, and use the new file";

/// The entries of a store, in file order.
#[derive(Default)]
pub struct JksEntries<'a> {
    pub keys: Vec<EncryptedKey<'a>>,
    /// The trusted certificates in DER. As in Java, a key's leaf certificate is trusted, but the rest of its chain is
    /// not.
    pub trusted: Vec<&'a [u8]>,
}

/// A private key that has not been decrypted yet.
pub struct EncryptedKey<'a> {
    encrypted: &'a [u8],
    /// The certificate chain in DER, leaf first.
    pub certificates: Vec<&'a [u8]>,
}

/// Returns whether `content` starts with the JKS or JCEKS magic number.
pub fn is_jks(content: &[u8]) -> bool {
    content.starts_with(JKS_MAGIC) || content.starts_with(JCEKS_MAGIC)
}

/// Parses a store. As in Java, the digest is not verified if the password is empty.
pub fn read<'a>(store: &'a [u8], password: &str) -> Result<JksEntries<'a>, StoreError> {
    let (content, digest) = store.split_at(store.len().saturating_sub(DIGEST_BYTES));
    let mut reader = ByteReader(content);
    reader.take(JKS_MAGIC.len())?;
    let version = reader.number(4)?;
    let has_type_name = match version {
        1 => false,
        2 => true,
        _ => return Err(content_error(DAMAGED_ERROR)),
    };
    let mut entries = JksEntries::default();
    let entry_count = reader.number(4)?;
    for _ in 0..entry_count {
        let kind = reader.number(4)?;
        let _alias = reader.length_prefixed(2)?;
        reader.take(DATE_BYTES)?;
        match kind {
            KEY_ENTRY => {
                let encrypted = reader.length_prefixed(4)?;
                let count = reader.number(4)?;
                let certificates: Result<Vec<_>, _> = (0..count).map(|_| reader.certificate(has_type_name)).collect();
                let certificates = certificates?;
                entries.trusted.extend(certificates.first());
                entries.keys.push(EncryptedKey { encrypted, certificates });
            }
            CERTIFICATE_ENTRY => entries.trusted.push(reader.certificate(has_type_name)?),
            SECRET_KEY_ENTRY => return Err(content_error(JCEKS_ERROR)),
            _ => return Err(content_error(DAMAGED_ERROR)),
        }
    }
    // Check the length first: a truncated store also has a wrong digest, even if the password is correct.
    if !reader.0.is_empty() {
        return Err(content_error(DAMAGED_ERROR));
    }
    match password.is_empty() || hash(&[&utf16(password)[..], DIGEST_PHRASE, content]) == *digest {
        true => Ok(entries),
        false => Err(StoreError::Password),
    }
}

impl EncryptedKey<'_> {
    /// Decrypts the key and returns it as PKCS#8. The data is a salt, the encrypted key and a checksum. Each block of
    /// the key is XORed with the hash of the password and the previous hash, starting from the salt.
    pub fn decrypt(&self, password: &str) -> Result<Vec<u8>, StoreError> {
        let (algorithm, data) = split_encrypted_key(self.encrypted).ok_or_else(|| content_error(DAMAGED_ERROR))?;
        if algorithm != JKS_KEY_PROTECTOR_OID {
            return Err(content_error(JCEKS_ERROR));
        }
        let (salt, data) = data.split_first_chunk::<DIGEST_BYTES>().ok_or_else(|| content_error(DAMAGED_ERROR))?;
        let (ciphertext, digest) =
            data.split_last_chunk::<DIGEST_BYTES>().ok_or_else(|| content_error(DAMAGED_ERROR))?;
        let password = utf16(password);
        let (mut key, mut mask) = (ciphertext.to_vec(), *salt);
        for block in key.chunks_mut(DIGEST_BYTES) {
            mask = hash(&[&password[..], &mask[..]]);
            block.iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
        }
        match hash(&[&password[..], &key[..]]) == *digest {
            true => Ok(key),
            false => Err(StoreError::KeyPassword),
        }
    }
}

/// A cursor over the unread bytes of a store.
struct ByteReader<'a>(&'a [u8]);

impl<'a> ByteReader<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], StoreError> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or_else(|| content_error(DAMAGED_ERROR))?;
        self.0 = rest;
        Ok(taken)
    }

    /// Reads a big-endian integer of `width` bytes.
    fn number(&mut self, width: usize) -> Result<usize, StoreError> {
        self.take(width).map(number)
    }

    /// Reads a byte string with a length prefix of `width` bytes.
    fn length_prefixed(&mut self, width: usize) -> Result<&'a [u8], StoreError> {
        let length = self.number(width)?;
        self.take(length)
    }

    fn certificate(&mut self, has_type_name: bool) -> Result<&'a [u8], StoreError> {
        if has_type_name {
            self.length_prefixed(2)?;
        }
        self.length_prefixed(4)
    }
}

/// Splits an encrypted key into its algorithm OID and its ciphertext.
fn split_encrypted_key(encrypted: &[u8]) -> Option<(&[u8], &[u8])> {
    let (info, _) = element(encrypted, SEQUENCE)?;
    let (algorithm, rest) = element(info, SEQUENCE)?;
    let (oid, _) = element(algorithm, OID)?;
    let (data, _) = element(rest, OCTET_STRING)?;
    Some((oid, data))
}

/// Encodes a password as UTF-16BE, as Java does before hashing it.
fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn hash(parts: &[&[u8]]) -> [u8; DIGEST_BYTES] {
    sha1(&parts.concat())
}
