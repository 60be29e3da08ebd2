//! Computes the same hashes as Java, for masked column values and name-based UUIDs.

use openssl::hash::{MessageDigest, hash};

use crate::hex;

/// The header of a Java serialization stream.
const STREAM_HEADER: [u8; 4] = [0xac, 0xed, 0, 5];
const SHORT_TEXT: u8 = 0x74;
const LONG_TEXT: u8 = 0x7c;

/// Precedes the salt in a setting's name.
pub const SALT: &str = ".with.salt.";

/// The hash function that a `column.mask.hash.[v2.]ALGORITHM.with.salt.SALT` setting selects. It does not implement
/// `Debug`, because the salt is a secret.
#[derive(Clone)]
pub struct SaltedHash {
    algorithm: MessageDigest,
    salt: Vec<u8>,
    /// Whether to hash the Java serialization of the string (version 1) instead of its UTF-8 bytes.
    is_serialized: bool,
}

impl SaltedHash {
    /// Parses the part of a setting's name after `column.mask.hash.`.
    pub fn new(name: &str) -> Result<SaltedHash, String> {
        let (is_serialized, rest) = name.strip_prefix("v2.").map_or((true, name), |rest| (false, rest));
        let (algorithm, salt) =
            rest.split_once(SALT).ok_or("the name must have the form column.mask.hash.ALGORITHM.with.salt.SALT")?;
        // Java's `SHA-256` is `SHA256` in OpenSSL, but `SHA3-256` is the same in both.
        let digest = MessageDigest::from_name(&algorithm.replacen("SHA-", "SHA", 1));
        let algorithm = digest.ok_or_else(|| format!("unknown hash algorithm {algorithm}"))?;
        Ok(SaltedHash { algorithm, salt: salt.as_bytes().to_vec(), is_serialized })
    }

    /// Returns the hex-encoded hash of `text`.
    pub fn hex_digest(&self, text: &str) -> Result<String, &'static str> {
        let mut bytes = self.salt.clone();
        if self.is_serialized {
            write_serialized(&mut bytes, text);
        } else {
            bytes.extend_from_slice(text.as_bytes());
        }
        let digest = hash(self.algorithm, &bytes).map_err(|_| "OpenSSL does not support this hash algorithm")?;
        Ok(hex::encode(digest))
    }
}

/// Serializes a string like `java.io.ObjectOutputStream`.
fn write_serialized(out: &mut Vec<u8>, text: &str) {
    let mut encoded = Vec::with_capacity(text.len());
    for unit in text.encode_utf16() {
        // Modified UTF-8: surrogates are encoded separately, and NUL takes two bytes.
        let [low, middle, high] = [unit & 0x3f, (unit >> 6) & 0x3f, unit >> 12].map(|bits| bits as u8);
        match unit {
            1..=0x7f => encoded.push(unit as u8),
            0 | 0x80..=0x7ff => encoded.extend([0xc0 | middle, 0x80 | low]),
            0x800.. => encoded.extend([0xe0 | high, 0x80 | middle, 0x80 | low]),
        }
    }
    out.extend(STREAM_HEADER);
    match u16::try_from(encoded.len()) {
        Ok(length) => {
            out.push(SHORT_TEXT);
            out.extend(length.to_be_bytes());
        }
        Err(_) => {
            out.push(LONG_TEXT);
            out.extend((encoded.len() as u64).to_be_bytes());
        }
    }
    out.append(&mut encoded);
}

/// Returns a name-based UUID (Java: `UUID.nameUUIDFromBytes`), or `None` if OpenSSL does not allow MD5.
pub fn name_based_uuid(name: &[u8]) -> Option<String> {
    let mut bytes = hash(MessageDigest::md5(), name).ok()?.to_vec();
    // Set version 3 and the variant bits.
    bytes[6] = (bytes[6] & 0x0f) | 0x30;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    let digits = hex::encode(bytes);
    let groups = [0..8, 8..12, 12..16, 16..20, 20..32];
    Some(groups.map(|part| &digits[part]).join("-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn string_serialization_matches_java() {
        let mut out = Vec::new();
        write_serialized(&mut out, "a\0é€😀");
        let encoded = b"a\xc0\x80\xc3\xa9\xe2\x82\xac\xed\xa0\xbd\xed\xb8\x80";
        assert_eq!(out[..7], [0xac, 0xed, 0, 5, SHORT_TEXT, 0, encoded.len() as u8]);
        assert_eq!(&out[7..], encoded);
    }

    #[test]
    fn accepts_java_algorithm_names() {
        let hash = |name: &str| SaltedHash::new(name).ok().map(|hash| hash.hex_digest("b").unwrap());
        // SHA-256 and MD5 of `ab`.
        let sha = "fb8e20fc2e4c3f248c60c39bd652f3c1347298bb977b8b4d5903b85055620603";
        assert_eq!(hash("v2.SHA-256.with.salt.a").as_deref(), Some(sha));
        assert_eq!(hash("v2.MD5.with.salt.a").as_deref(), Some("187ef4436122d1cc2f40dc2b92f0eba0"));
        assert_ne!(hash("MD5.with.salt.a"), hash("v2.MD5.with.salt.a"));
        assert_eq!(hash("SHA-256"), None);
        assert_eq!(hash("ROT13.with.salt.a"), None);
    }

    #[test]
    fn name_based_uuid_matches_java() {
        assert_eq!(
            name_based_uuid(b"__debezium_unavailable_value").as_deref(),
            Some("b68a35a7-17ad-35b3-af2a-ae46edb4545a")
        );
    }
}
