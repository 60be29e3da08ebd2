//! Reads and writes the Protobuf wire format, independently of any schema. It also handles the message indexes that
//! Confluent's format puts before the payload to identify the record's message type.

use std::iter;

use bytes::{Buf, Bytes};
use connect_api::{ConnectError, Result};

use super::parse::MAX_FIELD_NUMBER;
use super::types::MAX_DEPTH;

/// The maximum length of a varint.
const MAX_VARINT_BYTES: usize = 10;

// The wire types, which are the low three bits of a tag.
const VARINT: u64 = 0;
const FIXED64: u64 = 1;
const LENGTH_DELIMITED: u64 = 2;
const START_GROUP: u64 = 3;
const END_GROUP: u64 = 4;
const FIXED32: u64 = 5;

/// The value of a field, by wire type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WireValue {
    Varint(u64),
    Fixed64(u64),
    Fixed32(u32),
    /// A length-delimited value: a string, bytes, a message or packed numbers.
    Bytes(Bytes),
}

/// Reads the next field and its number, or returns `None` at the end. Deprecated groups are skipped.
pub fn next_field(bytes: &mut Bytes) -> Result<Option<(u32, WireValue)>> {
    let mut group_depth = 0_usize;
    while !bytes.is_empty() {
        let tag = varint(bytes)?;
        let number = u32::try_from(tag >> 3).ok().filter(|number| (1..=MAX_FIELD_NUMBER).contains(number));
        let number = number.ok_or_else(|| ConnectError::data("invalid field number"))?;
        let wire_type = match tag & 7 {
            VARINT => WireValue::Varint(0),
            FIXED64 => WireValue::Fixed64(0),
            LENGTH_DELIMITED => WireValue::Bytes(Bytes::new()),
            FIXED32 => WireValue::Fixed32(0),
            START_GROUP => {
                group_depth += 1;
                continue;
            }
            END_GROUP if group_depth > 0 => {
                group_depth -= 1;
                continue;
            }
            _ => return Err(ConnectError::data("a field tag has an invalid wire format")),
        };
        let wire = wire_type.read_same_type(bytes)?;
        if group_depth == 0 {
            return Ok(Some((number, wire)));
        }
    }
    if group_depth == 0 { Ok(None) } else { Err(unexpected_eof()) }
}

/// Reads all fields of a message.
pub fn all_fields(mut bytes: Bytes) -> Result<Vec<(u32, WireValue)>> {
    iter::from_fn(|| next_field(&mut bytes).transpose()).collect()
}

impl WireValue {
    /// Reads a value with the same wire type as `self`.
    pub fn read_same_type(&self, bytes: &mut Bytes) -> Result<WireValue> {
        Ok(match self {
            WireValue::Varint(_) => WireValue::Varint(varint(bytes)?),
            WireValue::Fixed64(_) => WireValue::Fixed64(u64::from_le_bytes(array(bytes)?)),
            WireValue::Fixed32(_) => WireValue::Fixed32(u32::from_le_bytes(array(bytes)?)),
            WireValue::Bytes(_) => {
                let length = usize::try_from(varint(bytes)?).ok().filter(|length| *length <= bytes.len());
                WireValue::Bytes(bytes.split_to(length.ok_or_else(unexpected_eof)?))
            }
        })
    }

    /// Returns whether this is the zero value, which is equivalent to an absent field if the field does not track
    /// presence.
    pub fn is_zero(&self) -> bool {
        match self {
            WireValue::Varint(number) | WireValue::Fixed64(number) => *number == 0,
            WireValue::Fixed32(number) => *number == 0,
            WireValue::Bytes(bytes) => bytes.is_empty(),
        }
    }

    /// Appends the value without a tag.
    pub fn put(&self, out: &mut Vec<u8>) {
        match self {
            WireValue::Varint(number) => put_varint(out, *number),
            WireValue::Fixed64(number) => out.extend_from_slice(&number.to_le_bytes()),
            WireValue::Fixed32(number) => out.extend_from_slice(&number.to_le_bytes()),
            WireValue::Bytes(bytes) => {
                put_varint(out, bytes.len() as u64);
                out.extend_from_slice(bytes);
            }
        }
    }

    /// Appends the value with its tag.
    pub fn put_field(&self, out: &mut Vec<u8>, number: u32) {
        let wire_type = match self {
            WireValue::Varint(_) => VARINT,
            WireValue::Fixed64(_) => FIXED64,
            WireValue::Bytes(_) => LENGTH_DELIMITED,
            WireValue::Fixed32(_) => FIXED32,
        };
        put_varint(out, (u64::from(number) << 3) | wire_type);
        self.put(out);
    }
}

/// Reads the message indexes, which locate the record's message in its file. An empty list means the first message.
pub fn read_message_indexes(bytes: &mut Bytes) -> Result<Vec<usize>> {
    let mut next_number = || usize::try_from(zigzag_decode(varint(bytes)?)).map_err(|_| invalid_indexes());
    let count = next_number()?;
    if count > MAX_DEPTH {
        return Err(invalid_indexes());
    }
    (0..count).map(|_| next_number()).collect()
}

/// Appends the message indexes.
pub fn put_message_indexes(out: &mut Vec<u8>, indexes: &[usize]) {
    // The first message is the common case and has a one-byte encoding.
    if matches!(indexes, [] | [0]) {
        return out.push(0);
    }
    for number in [indexes.len()].iter().chain(indexes) {
        put_varint(out, zigzag_encode(*number as i64));
    }
}

/// Decodes a zigzag-encoded `sint32` or `sint64`.
pub fn zigzag_decode(number: u64) -> i64 {
    (number >> 1) as i64 ^ -((number & 1) as i64)
}

/// Zigzag-encodes a `sint32` or `sint64`, so that small negative numbers stay short.
pub fn zigzag_encode(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)) as u64
}

fn varint(bytes: &mut Bytes) -> Result<u64> {
    let mut number = 0_u64;
    for index in 0..MAX_VARINT_BYTES {
        let byte = *bytes.get(index).ok_or_else(unexpected_eof)?;
        number |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            bytes.advance(index + 1);
            return Ok(number);
        }
    }
    Err(ConnectError::data("a varint is too long"))
}

fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn array<const N: usize>(bytes: &mut Bytes) -> Result<[u8; N]> {
    let taken = *bytes.first_chunk::<N>().ok_or_else(unexpected_eof)?;
    bytes.advance(N);
    Ok(taken)
}

fn unexpected_eof() -> ConnectError {
    ConnectError::data("unexpected end of input")
}

fn invalid_indexes() -> ConnectError {
    ConnectError::data(
        "the schema id is not followed by valid message indexes; the producer must write them, as Confluent's \
         serializers do",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<Vec<(u32, WireValue)>> {
        all_fields(Bytes::copy_from_slice(bytes))
    }

    fn read_indexes(bytes: &[u8]) -> Result<Vec<usize>> {
        read_message_indexes(&mut Bytes::copy_from_slice(bytes))
    }

    #[test]
    fn fields_round_trip() {
        // The first cases are examples from the Protobuf documentation.
        for (bytes, number, wire) in [
            (&[0x08, 0x96, 0x01][..], 1, WireValue::Varint(150)),
            (
                &[0x12, 0x07, 0x74, 0x65, 0x73, 0x74, 0x69, 0x6e, 0x67],
                2,
                WireValue::Bytes(Bytes::from_static(b"testing")),
            ),
            (&[0x1d, 1, 0, 0, 0], 3, WireValue::Fixed32(1)),
            (&[0x21, 1, 0, 0, 0, 0, 0, 0, 0], 4, WireValue::Fixed64(1)),
            (
                &[0x80, 0x01, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
                16,
                WireValue::Varint(u64::MAX),
            ),
        ] {
            let mut written = Vec::new();
            wire.put_field(&mut written, number);
            assert_eq!(written, bytes);
            assert_eq!(read(bytes).unwrap(), [(number, wire)]);
        }
    }

    #[test]
    fn groups_are_skipped() {
        let nested_groups = [0x0b, 0x08, 1, 0x13, 0x1a, 1, 9, 0x14, 0x0c, 0x08, 2];
        assert_eq!(read(&nested_groups).unwrap(), [(1, WireValue::Varint(2))]);
    }

    #[test]
    fn malformed_input_is_rejected() {
        for (bytes, expected) in [
            (&[0x08][..], "unexpected end of input"),
            (&[0x12, 5, 1], "unexpected end of input"),
            (&[0x12, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01], "unexpected end of input"),
            (&[0x1d, 1], "unexpected end of input"),
            (&[0x0b, 0x08, 1], "unexpected end of input"),
            (&[0x0c], "form"),
            (&[0x0e], "form"),
            (&[0xff; 11], "varint is too long"),
            (&[0x00, 1], "invalid field number"),
            (&[0x80, 0x80, 0x80, 0x80, 0x10, 1], "invalid field number"),
        ] {
            let error = read(bytes).unwrap_err();
            assert!(error.message().contains(expected), "{bytes:?}: {error}");
        }
    }

    #[test]
    fn first_message_uses_short_index_encoding() {
        for (indexes, bytes) in
            [(&[][..], &[0][..]), (&[0], &[0]), (&[1], &[2, 2]), (&[1, 0], &[4, 2, 0]), (&[64], &[2, 0x80, 1])]
        {
            let mut written = Vec::new();
            put_message_indexes(&mut written, indexes);
            assert_eq!(written, bytes);
            let expected: &[usize] = if *indexes == [0] { &[] } else { indexes };
            assert_eq!(read_indexes(bytes).unwrap(), expected);
        }
        assert_eq!(read_indexes(&[2, 0, 7]).unwrap(), [0], "the long form is also accepted");
        for bytes in [&[][..], &[1], &[2], &[2, 1], &[0xfe, 0xff, 0xff, 0x7f]] {
            assert!(read_indexes(bytes).is_err(), "{bytes:?}");
        }
    }
}
