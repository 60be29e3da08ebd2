//! Encodes and decodes frames: the magic bytes, the lengths of the head and the body, the head, and the body.

use bytes::Bytes;
use connect_api::{ConnectError, Remedy, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::malformed;

/// The start of every frame. A reader checks each byte as it arrives, so that it never waits for the rest of garbage.
pub const MAGIC: [u8; 4] = *b"CNPM";

const HEAD_BYTES_MAX: usize = 32 << 20;
const BODY_BYTES_MAX: usize = 256 << 20;

/// The most that a reader allocates for a frame before its bytes have arrived.
const RESERVED_BYTES_MAX: usize = 8 << 20;

/// Returns the frame of a message.
pub fn encode_frame(message: &impl Serialize, body: &[u8]) -> Result<Vec<u8>> {
    let head = serde_json::to_vec(message).map_err(malformed)?;
    if head.len() > HEAD_BYTES_MAX || body.len() > BODY_BYTES_MAX {
        let bytes = head.len() + body.len();
        return Err(ConnectError::config(format!(
            "a message of {bytes} bytes is too large for a plugin program; use smaller batches, for example with \
             consumer.override.max.poll.records"
        ))
        .with_remedy(Remedy::EditConfig));
    }

    Ok([&MAGIC[..], &(head.len() as u32).to_le_bytes(), &(body.len() as u32).to_le_bytes(), &head, body].concat())
}

/// The lengths that follow [`MAGIC`].
pub struct FrameLengths {
    head: usize,
    body: usize,
}

impl FrameLengths {
    pub fn parse(bytes: [u8; 8]) -> Result<Self> {
        let both = u64::from_le_bytes(bytes);
        let head = (both & u64::from(u32::MAX)) as usize;
        let body = (both >> 32) as usize;

        if head > HEAD_BYTES_MAX || body > BODY_BYTES_MAX {
            return Err(malformed(format_args!("a head of {head} bytes with a body of {body} bytes is too large")));
        }
        Ok(FrameLengths { head, body })
    }

    /// Returns the number of bytes that remain of the frame.
    pub fn total(&self) -> u64 {
        (self.head + self.body) as u64
    }

    /// Returns an empty buffer for those bytes.
    pub fn buffer(&self) -> Vec<u8> {
        Vec::with_capacity((self.head + self.body).min(RESERVED_BYTES_MAX))
    }

    /// Splits the rest of the frame into its message and its body.
    pub fn decode<M: DeserializeOwned>(&self, rest: Vec<u8>) -> Result<(M, Bytes)> {
        if rest.len() != self.head + self.body {
            return Err(malformed("the frame is incomplete"));
        }

        let message = serde_json::from_slice(&rest[..self.head]).map_err(malformed)?;
        Ok((message, Bytes::from(rest).split_off(self.head)))
    }
}
