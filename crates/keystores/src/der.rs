//! Reads the parts of DER that stores need. DER is the encoding of keys, certificates and PKCS12. Each element consists
//! of a tag, a length and its content.

/// ASN.1 tags.
pub const INTEGER: u8 = 0x02;
pub const OCTET_STRING: u8 = 0x04;
pub const OID: u8 = 0x06;
pub const SEQUENCE: u8 = 0x30;
/// The constructed context-specific tag `[0]`.
pub const CONTEXT_0: u8 = 0xa0;

/// Returns the content of the first element and the bytes after it, if that element has the given tag.
pub fn element(der: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (&[actual_tag, length], rest) = der.split_first_chunk::<2>()?;
    let (length, rest) = match length {
        ..=0x7f => (usize::from(length), rest),
        // Long form: the low bits give the number of length bytes that follow.
        0x81..=0x84 => {
            let (length, rest) = rest.split_at_checked(usize::from(length - 0x80))?;
            (number(length), rest)
        }
        _ => return None,
    };
    rest.split_at_checked(length).filter(|_| actual_tag == tag)
}

/// Decodes a big-endian integer of at most four bytes.
pub fn number(bytes: &[u8]) -> usize {
    bytes.iter().fold(0, |number, byte| (number << 8) | usize::from(*byte))
}
