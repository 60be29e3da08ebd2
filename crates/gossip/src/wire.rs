//! Encodes and parses gossip frames. A frame is one datagram with a version byte, a fixed-width plaintext header and
//! the ciphertext. Parsing works on slices with bounds checks, and never allocates based on a length from the datagram.
//!
//! The header is encoded with bincode 2, which is unmaintained (RUSTSEC-2025-0141); its version 3.0.0 is an empty
//! release. Another crate can replace bincode under a new version byte.

use bincode::config::{Configuration, Fixint, Limit, LittleEndian};
use bincode::error::DecodeError;
use bincode::{Decode, Encode};

/// The version byte. It must change whenever the frame layout, the key derivation or chitchat's encoding changes.
const VERSION: u8 = 1;
/// The size of the header fields after the version byte: cluster, key, session, counter, part and length.
const FIELDS_BYTES: usize = 8 + 4 + 16 + 8 + 1 + 8;
/// The size of the plaintext header, including the version byte.
const HEADER_BYTES: usize = 1 + FIELDS_BYTES;
/// The size of the Poly1305 tag that encryption adds.
const TAG_BYTES: usize = 16;
/// The maximum UDP payload over IPv4.
pub const DATAGRAM_MAX_BYTES: usize = 65_507;
/// The maximum plaintext size of one frame.
pub const PLAIN_MAX_BYTES: usize = DATAGRAM_MAX_BYTES - HEADER_BYTES - TAG_BYTES;
/// The maximum size of a chitchat message. A message that does not fit in one frame is split into two.
pub const MESSAGE_MAX_BYTES: usize = DATAGRAM_MAX_BYTES;

const CONFIG: Configuration<LittleEndian, Fixint, Limit<FIELDS_BYTES>> =
    bincode::config::standard().with_fixed_int_encoding().with_limit::<FIELDS_BYTES>();

/// Identifies the cluster that a datagram belongs to. Not secret.
pub type ClusterTag = [u8; 8];
/// Identifies the key that encrypted a frame. Not secret.
pub type KeyId = [u8; 4];
/// A random ID that is generated each time a process starts.
pub type Session = [u8; 16];

/// Why a datagram is not a valid frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    #[error("the datagram exceeds the maximum size")]
    Oversized,
    #[error("the frame is truncated")]
    Truncated,
    #[error("unknown frame version {0}; this worker uses version {VERSION}")]
    Version(u8),
    #[error("the frame is malformed")]
    Malformed,
}

/// The part of a message that a frame carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessagePart {
    Whole,
    First,
    /// The second half, which must be in the session's next frame after the first half.
    Second,
}

/// The unencrypted header of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    pub cluster: ClusterTag,
    pub key: KeyId,
    pub session: Session,
    /// Increases with each frame of a session.
    pub counter: u64,
    pub part: MessagePart,
}

#[derive(Encode, Decode)]
struct WireFields {
    cluster: ClusterTag,
    key: KeyId,
    session: Session,
    counter: u64,
    part: u8,
    sealed_bytes: u64,
}

/// A parsed frame that borrows from the datagram.
#[derive(Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    pub header: Header,
    /// The raw header bytes, which are authenticated as associated data.
    pub header_bytes: &'a [u8],
    /// The ciphertext, including the authentication tag.
    pub sealed: &'a [u8],
}

/// Encodes the header of a frame with `plain_bytes` bytes of plaintext, which must not exceed [`PLAIN_MAX_BYTES`].
pub fn header_bytes(header: &Header, plain_bytes: usize) -> Vec<u8> {
    let fields = WireFields {
        cluster: header.cluster,
        key: header.key,
        session: header.session,
        counter: header.counter,
        part: header.part as u8,
        sealed_bytes: (plain_bytes + TAG_BYTES) as u64,
    };
    let mut bytes = Vec::with_capacity(HEADER_BYTES + plain_bytes + TAG_BYTES);
    bytes.push(VERSION);
    // Writing to a `Vec` cannot fail, and all fields are plain integers.
    bincode::encode_into_std_write(fields, &mut bytes, CONFIG).expect("encoding into a vector cannot fail");
    bytes
}

/// Parses a datagram. Trailing bytes after the frame are an error.
pub fn read(datagram: &[u8]) -> Result<Frame<'_>, WireError> {
    if datagram.len() > DATAGRAM_MAX_BYTES {
        return Err(WireError::Oversized);
    }
    let (&version, rest) = datagram.split_first().ok_or(WireError::Truncated)?;
    if version != VERSION {
        return Err(WireError::Version(version));
    }
    let (fields, _): (WireFields, usize) = bincode::decode_from_slice(rest, CONFIG).map_err(|error| match error {
        DecodeError::UnexpectedEnd { .. } => WireError::Truncated,
        _ => WireError::Malformed,
    })?;
    let (header_bytes, sealed) = datagram.split_at_checked(HEADER_BYTES).ok_or(WireError::Truncated)?;
    let part = match fields.part {
        0 => MessagePart::Whole,
        1 => MessagePart::First,
        2 => MessagePart::Second,
        _ => return Err(WireError::Malformed),
    };
    let declared_len = usize::try_from(fields.sealed_bytes).unwrap_or(usize::MAX);
    if !(TAG_BYTES..=PLAIN_MAX_BYTES + TAG_BYTES).contains(&declared_len) || declared_len < sealed.len() {
        return Err(WireError::Malformed);
    }
    if declared_len > sealed.len() {
        return Err(WireError::Truncated);
    }
    let WireFields { cluster, key, session, counter, .. } = fields;
    Ok(Frame { header: Header { cluster, key, session, counter, part }, header_bytes, sealed })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HEADER: Header =
        Header { cluster: [1; 8], key: [2; 4], session: [3; 16], counter: 0x0102_0304, part: MessagePart::Second };

    fn frame(plain_bytes: usize) -> Vec<u8> {
        let mut bytes = header_bytes(&HEADER, plain_bytes);
        bytes.resize(HEADER_BYTES + plain_bytes + TAG_BYTES, 7);
        bytes
    }

    #[test]
    fn header_encoding_is_stable() {
        let mut expected = vec![1];
        expected.extend([[1; 8].as_slice(), &[2; 4], &[3; 16], &[4, 3, 2, 1, 0, 0, 0, 0, 2]].concat());
        expected.extend([18, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(header_bytes(&HEADER, 2), expected);
        let bytes = frame(2);
        assert_eq!(read(&bytes), Ok(Frame { header: HEADER, header_bytes: &bytes[..HEADER_BYTES], sealed: &[7; 18] }));
    }

    #[test]
    fn invalid_frames_return_specific_errors() {
        let (part_offset, length_offset) = (37, 38);
        let good = frame(100);
        for length in 0..good.len() {
            assert_eq!(read(&good[..length]), Err(WireError::Truncated), "{length}");
        }
        let with_bytes_at = |offset: usize, bytes: &[u8]| {
            let mut frame = good.clone();
            frame[offset..offset + bytes.len()].copy_from_slice(bytes);
            frame
        };
        assert_eq!(
            read(&[good.clone(), vec![0]].concat()),
            Err(WireError::Malformed),
            "a trailing byte after the frame"
        );
        assert_eq!(read(&with_bytes_at(0, &[0])), Err(WireError::Version(0)));
        assert_eq!(read(&with_bytes_at(0, &[255])), Err(WireError::Version(255)));
        assert_eq!(read(&with_bytes_at(part_offset, &[3])), Err(WireError::Malformed), "an invalid part number");
        for length in [0, 15, PLAIN_MAX_BYTES as u64 + 17, 1 << 40, u64::MAX] {
            assert_eq!(
                read(&with_bytes_at(length_offset, &length.to_le_bytes())),
                Err(WireError::Malformed),
                "{length}"
            );
        }
    }

    #[test]
    fn largest_frame_fills_one_datagram() {
        let largest = frame(PLAIN_MAX_BYTES);
        assert_eq!(largest.len(), DATAGRAM_MAX_BYTES);
        assert!(read(&largest).is_ok());
        assert_eq!(read(&[largest, vec![0]].concat()), Err(WireError::Oversized));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let _ = read(&bytes);
            let _ = read(&[&[VERSION], &bytes[..]].concat());
        }
    }
}
