//! Parses `bytea` values and bit strings.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use connect_api::{ByteString, Bytes, Value};
use connect_capture::hex;

use super::ParseResult;
use crate::records::modes::BinaryMode;

/// Parses a `bytea` value such as `\x00ff`.
pub(super) fn bytes(mode: BinaryMode, text: &ByteString) -> ParseResult {
    let digits = text.strip_prefix("\\x").ok_or("expected the format of bytea_output=hex")?;
    if mode == BinaryMode::Hex {
        return Ok(Value::String(text.slice_ref(digits)));
    }
    let bytes = hex::decode(digits).ok_or("invalid hexadecimal digits")?;
    Ok(encode_binary(mode, bytes.into()))
}

/// Encodes bytes according to `binary.handling.mode`.
pub(in crate::records) fn encode_binary(mode: BinaryMode, bytes: Bytes) -> Value {
    match mode {
        BinaryMode::Bytes => Value::Bytes(bytes),
        BinaryMode::Base64 => Value::from(STANDARD.encode(&bytes)),
        BinaryMode::Base64UrlSafe => Value::from(URL_SAFE.encode(&bytes)),
        BinaryMode::Hex => Value::from(hex::encode(&bytes)),
    }
}

/// Parses a bit string such as `00000101` into little-endian bytes. Trailing zero bytes are dropped.
pub(super) fn bits(text: &str) -> ParseResult {
    if !text.bytes().all(|bit| matches!(bit, b'0' | b'1')) {
        return Err("a bit string can only contain 0 and 1");
    }
    let byte = |bits: &[u8]| bits.iter().fold(0, |byte: u8, bit| (byte << 1) | (bit & 1));
    let mut bytes: Vec<u8> = text.as_bytes().rchunks(8).map(byte).collect();
    while bytes.last() == Some(&0) {
        bytes.pop();
    }
    Ok(Value::Bytes(bytes.into()))
}
