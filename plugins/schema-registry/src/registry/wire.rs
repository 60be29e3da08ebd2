//! Reads and writes the prefix of a serialized record, which consists of a magic byte and the schema id.
//!
//! Newer producers may put a GUID in a record header instead. As in Java, the header takes precedence.

use std::fmt;

use bytes::{Buf, Bytes};
use connect_api::converter::RawHeader;
use connect_api::{ConnectError, Remedy, Result};

/// The magic byte that precedes an id.
const MAGIC_BYTE: u8 = 0;
/// The magic byte that precedes a GUID.
const GUID_MAGIC_BYTE: u8 = 1;
/// The length of a prefix with an id: the magic byte and four id bytes.
const PREFIX_BYTES: usize = 5;
/// The length of a prefix with a GUID: the magic byte and 16 GUID bytes.
const GUID_PREFIX_BYTES: usize = 17;

/// The initial capacity of a record buffer, which is enough for most records.
const INITIAL_CAPACITY: usize = 256;

const KEY_HEADER: &str = "__key_schema_id";
const VALUE_HEADER: &str = "__value_schema_id";

/// The identifier of a record's schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchemaId {
    /// An id that is unique within one context of a registry.
    Id(u32),
    /// A globally unique id.
    Guid(u128),
}

impl SchemaId {
    /// Returns the REST path of the schema.
    pub fn path(self) -> String {
        match self {
            SchemaId::Id(id) => format!("/schemas/ids/{id}"),
            SchemaId::Guid(guid) => format!("/schemas/guids/{}", guid_text(guid)),
        }
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaId::Id(id) => write!(f, "id {id}"),
            SchemaId::Guid(guid) => write!(f, "GUID {}", guid_text(*guid)),
        }
    }
}

fn guid_text(guid: u128) -> String {
    let digits = format!("{guid:032x}");
    [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..]].join("-")
}

/// Creates a record buffer that starts with the prefix for this schema id.
pub fn start_record(id: u32) -> Vec<u8> {
    let mut out = Vec::with_capacity(INITIAL_CAPACITY);
    out.push(MAGIC_BYTE);
    out.extend_from_slice(&id.to_be_bytes());
    out
}

/// Splits a record into its schema id, type selector and payload. The type selector is the format-specific data after
/// the id, and `read_selector` consumes it. The id and the selector are either in a header or at the start of the
/// record.
pub fn split<T>(
    bytes: &Bytes,
    headers: &[RawHeader],
    is_key: bool,
    read_selector: impl FnOnce(&mut Bytes) -> Result<T>,
) -> Result<(SchemaId, T, Bytes)> {
    let header_name = if is_key { KEY_HEADER } else { VALUE_HEADER };
    let header = headers.iter().rev().find(|(name, _)| &**name == header_name);
    let header = header.and_then(|(_, value)| value.as_ref());
    let prefix = header.unwrap_or(bytes);
    let (id, length) = id(prefix)?;
    let mut rest = prefix.slice(length..);
    let selector = read_selector(&mut rest)?;
    Ok((id, selector, if header.is_some() { bytes.clone() } else { rest }))
}

/// Parses the schema id, and returns it with its length including the magic byte.
fn id(bytes: &Bytes) -> Result<(SchemaId, usize)> {
    let mut rest: &[u8] = bytes;
    match rest.first() {
        // Ids are positive 32-bit integers. Reject other ids here, because the registry's response to them looks like
        // the response to a wrong URL, and the request would be retried.
        Some(&MAGIC_BYTE) if rest.len() >= PREFIX_BYTES && rest[1] < 0x80 => {
            rest.advance(1);
            Ok((SchemaId::Id(rest.get_u32()), PREFIX_BYTES))
        }
        Some(&GUID_MAGIC_BYTE) if rest.len() >= GUID_PREFIX_BYTES => {
            rest.advance(1);
            Ok((SchemaId::Guid(rest.get_u128()), GUID_PREFIX_BYTES))
        }
        _ => Err(ConnectError::data(format!(
            "the record ({} bytes) does not start with the magic byte 0 and a schema id; its producer did not use a \
             schema registry, so read it with another converter",
            bytes.len()
        ))
        .with_remedy(Remedy::EditConfig)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(bytes: &Bytes, headers: &[RawHeader], is_key: bool) -> Result<(SchemaId, Bytes)> {
        super::split(bytes, headers, is_key, |_| Ok(())).map(|(id, (), data)| (id, data))
    }

    #[test]
    fn id_is_four_bytes_after_the_magic_byte() {
        assert_eq!(start_record(0x0102_0304), [0, 1, 2, 3, 4]);
        let record = Bytes::from_static(&[0, 0, 0, 1, 0, 7, 8]);
        assert_eq!(split(&record, &[], true).unwrap(), (SchemaId::Id(256), Bytes::from_static(&[7, 8])));
    }

    #[test]
    fn negative_id_is_a_data_error() {
        let error = split(&Bytes::from_static(&[0, 0xff, 0xff, 0xff, 0xff, 14]), &[], true).unwrap_err();
        assert_eq!(error.kind(), connect_api::ErrorKind::Data);
    }

    #[test]
    fn id_can_be_in_a_header() {
        let record = Bytes::from_static(&[7]);
        let header = |name: &str| -> RawHeader { (name.into(), Some(Bytes::from_static(&[0, 0, 0, 0, 9]))) };
        assert_eq!(split(&record, &[header(VALUE_HEADER)], false).unwrap(), (SchemaId::Id(9), record.clone()));
        assert!(split(&record, &[header(VALUE_HEADER)], true).is_err(), "the value header does not apply to the key");

        let mut guid = vec![1_u8];
        guid.extend(0..16);
        let (found, data) = split(&record, &[(KEY_HEADER.into(), Some(guid.into()))], true).unwrap();
        assert_eq!((found.to_string().as_str(), data), ("GUID 00010203-0405-0607-0809-0a0b0c0d0e0f", record));
    }

    #[test]
    fn type_selector_follows_the_id() {
        let take_one = |rest: &mut Bytes| Ok(rest.split_to(1));
        let (one, data) = (Bytes::from_static(&[1]), Bytes::from_static(&[2, 3]));
        let prefixed = Bytes::from_static(&[0, 0, 0, 0, 9, 1, 2, 3]);
        assert_eq!(
            super::split(&prefixed, &[], false, take_one).unwrap(),
            (SchemaId::Id(9), one.clone(), data.clone())
        );
        let header = (VALUE_HEADER.into(), Some(prefixed.slice(..6)));
        assert_eq!(super::split(&data, &[header], false, take_one).unwrap(), (SchemaId::Id(9), one, data.clone()));
    }

    #[test]
    fn records_without_prefix_are_rejected() {
        for record in [&b""[..], b"{\"a\":1}", b"\0\0\0\x01", b"\x01\0\0\0\x01"] {
            let error = split(&Bytes::from_static(record), &[], false).unwrap_err();
            assert!(error.message().contains("another converter"), "{error}");
        }
    }
}
