//! Splits the bytes from the server into frames. Each frame consists of a tag, a length and a body.

use bytes::{Buf, Bytes, BytesMut};

use super::cursor::{DecodeResult, Malformed};

/// The size of the tag and the length field. The length includes itself but not the tag.
const HEADER_BYTES: usize = 5;
const LENGTH_BYTES: usize = 4;
/// The size limit for a streamed message. It matches the server's limit for a single allocation.
pub(super) const FRAME_BYTES_MAX: usize = 1 << 30;
/// The size limit for authentication messages and command responses.
pub(super) const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// A message from the server.
pub(super) struct Frame {
    pub tag: u8,
    pub body: Bytes,
}

impl Frame {
    /// Removes the first frame from `incoming`, if it is complete.
    pub fn parse(incoming: &mut BytesMut, bytes_max: usize) -> DecodeResult<Option<Frame>> {
        let Some(&[tag, a, b, c, d]) = incoming.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        if !(LENGTH_BYTES..=bytes_max).contains(&length) {
            return Err(Malformed("invalid message length"));
        }
        // `length` does not count the tag.
        if incoming.len() <= length {
            return Ok(None);
        }
        let mut frame = incoming.split_to(1 + length);
        frame.advance(HEADER_BYTES);
        Ok(Some(Frame { tag, body: frame.freeze() }))
    }
}
