//! Detects the character encoding of JSON from its first four bytes, as Jackson does and RFC 4627 specified.

use std::borrow::Cow;

use connect_api::{Bytes, ConnectError, Result};

use super::string::decode_utf16;

/// Transcodes JSON to UTF-8, without copying if it already is UTF-8. A UTF-8 byte order mark is preserved.
#[inline]
pub(super) fn to_utf8(bytes: &Bytes) -> Result<Cow<'_, Bytes>> {
    match bytes.as_ref() {
        [first, second, ..] if *first == 0 || *second == 0 || *first >= 0xfe => transcode(bytes).map(Cow::Owned),
        _ => Ok(Cow::Borrowed(bytes)),
    }
}

/// Transcodes JSON that starts with a non-UTF-8 byte order mark or has a zero in its first two bytes.
fn transcode(bytes: &Bytes) -> Result<Bytes> {
    match bytes.as_ref() {
        [0, 0, 0xfe, 0xff, rest @ ..] => decode_utf32(rest, u32::from_be_bytes),
        [0xff, 0xfe, 0, 0, rest @ ..] => decode_utf32(rest, u32::from_le_bytes),
        [0, 0, 0xff, 0xfe, ..] | [0xfe, 0xff, 0, 0, ..] => Err(unknown_encoding_error()),
        [0xfe, 0xff, _, _, ..] => Ok(decode_utf16(&bytes[2..], u16::from_be_bytes).into_bytes()),
        [0xff, 0xfe, _, _, ..] => Ok(decode_utf16(&bytes[2..], u16::from_le_bytes).into_bytes()),
        [0, 0, 0, _, ..] => decode_utf32(bytes, u32::from_be_bytes),
        [_, 0, 0, 0, ..] => decode_utf32(bytes, u32::from_le_bytes),
        [0, _, 0, 0, ..] | [0, 0, _, 0, ..] => Err(unknown_encoding_error()),
        [0, ..] => Ok(decode_utf16(bytes, u16::from_be_bytes).into_bytes()),
        [_, 0, ..] => Ok(decode_utf16(bytes, u16::from_le_bytes).into_bytes()),
        _ => Ok(bytes.clone()),
    }
}

fn decode_utf32(bytes: &[u8], to_code_unit: fn([u8; 4]) -> u32) -> Result<Bytes> {
    let (units, rest) = bytes.as_chunks();
    if !rest.is_empty() {
        return Err(unknown_encoding_error());
    }
    let chars = units.iter().map(|four| char::from_u32(to_code_unit(*four)).ok_or_else(unknown_encoding_error));
    Ok(chars.collect::<Result<String>>()?.into())
}

fn unknown_encoding_error() -> ConnectError {
    ConnectError::data("the record is not JSON encoded in UTF-8, UTF-16 or UTF-32")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Option<String> {
        to_utf8(&Bytes::copy_from_slice(bytes)).ok().map(|text| String::from_utf8_lossy(&text).into_owned())
    }

    #[test]
    fn encoding_is_detected_from_first_bytes() {
        for (bytes, text) in [
            (&b"{\"a\":1}"[..], Some("{\"a\":1}")),
            (b"1", Some("1")),
            (b"", Some("")),
            (b"\0{\0}", Some("{}")),
            (b"{\0}\0", Some("{}")),
            (b"1\0", Some("1")),
            (b"\0\0\0{\0\0\0}", Some("{}")),
            (b"{\0\0\0}\0\0\0", Some("{}")),
            (b"\xfe\xff\0{\0}", Some("{}")),
            (b"\xff\xfe{\0}\0", Some("{}")),
            (b"\0\0\xfe\xff\0\0\0{", Some("{")),
            (b"\xff\xfe\0\0{\0\0\0", Some("{")),
            (b"\"\0=\xd8\0\xde\"\0", Some("\"😀\"")),
            (b"\0{\0\0", None),
            (b"\0\0\0{\0", None),
            (b"\0\0\0{\0\x11\0\0", None),
        ] {
            assert_eq!(read(bytes).as_deref(), text, "{bytes:?}");
        }
    }

    #[test]
    fn utf8_is_not_copied() {
        let bytes = Bytes::from_static(b"{\"name\":\"value\"}");
        assert_eq!(to_utf8(&bytes).unwrap().as_ptr(), bytes.as_ptr());
    }
}
