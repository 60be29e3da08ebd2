//! Defines checkpoints, which identify a file and how much of it has been read, and encodes them as source offsets.
//! This module does no I/O.
//!
//! An offset has the following fields. Java reads only `position`.
//!
//! | Field | Meaning |
//! |---|---|
//! | `position` | number of bytes of the file that have been consumed |
//! | `private.file` | the file's [fingerprint](file_fingerprint), used to recognize it after a rename |
//! | `private.incomplete` | true if the last line was sent without its terminator |
//! | `private.rotated` | rotated files that may still grow, each as `fingerprint@position` |
//! | `private.modified` | when the file was last modified or seen empty, in microseconds since the epoch |
//! | `private.previous` | at position 0, the file that was read before, as `fingerprint@position@modified` |
//! | `private.released` | renamed files that another name may take over, each in the form of `private.previous` |
//! | `private.finished` | true if the file is gone, and nothing of it is left to read or report |
//! | `private.unlisted` | true if the path has yielded no record yet |
//!
//! A `+` after the position of a rotated file means that its last line was sent without its terminator.

use connect_api::{ByteString, ConnectError, FieldMap, Result, Value};
use twox_hash::XxHash3_64;

pub const POSITION: &str = "position";
const FILE: &str = "private.file";
const INCOMPLETE: &str = "private.incomplete";
const ROTATED: &str = "private.rotated";
const MODIFIED: &str = "private.modified";
const PREVIOUS: &str = "private.previous";
const RELEASED: &str = "private.released";
const FINISHED: &str = "private.finished";
/// The field that marks an offset as one that the REST API does not list. Scripts take a listed offset for the sign
/// that a record has been committed.
pub const UNLISTED_OFFSET: &str = "private.unlisted";

/// Number of leading bytes that identify a file.
pub const HEAD_BYTES: usize = 1024;
/// Number of fingerprint bits that hold the hash of the leading bytes. The other bits hold a hash of the inode. The
/// total is 53 bits, which a JSON number represents exactly in every language.
const CONTENT_BITS: u32 = 32;
const INODE_BITS: u32 = 21;

/// Computes a fingerprint from a file's inode and leading bytes. `head` must contain only consumed bytes, because later
/// ones may still change.
pub fn file_fingerprint(inode: u64, head: &[u8]) -> i64 {
    let low_bits = |bits: u32, hash: u64| (hash & ((1 << bits) - 1)) as i64;
    let inode = low_bits(INODE_BITS, XxHash3_64::oneshot(&inode.to_le_bytes()));
    (inode << CONTENT_BITS) | low_bits(CONTENT_BITS, XxHash3_64::oneshot(head))
}

/// Returns whether two fingerprints have the same content hash.
pub fn same_content(one: i64, other: i64) -> bool {
    (one ^ other) & ((1 << CONTENT_BITS) - 1) == 0
}

/// Returns whether two fingerprints have the same inode hash.
pub fn same_inode(one: i64, other: i64) -> bool {
    inode_hash(one) == inode_hash(other)
}

/// Returns the part of a fingerprint that stays the same while a file is read.
pub fn inode_hash(fingerprint: i64) -> i64 {
    fingerprint >> CONTENT_BITS
}

/// Returns whether a fingerprint has the hash of this inode.
pub fn matches_inode(fingerprint: i64, inode: u64) -> bool {
    same_inode(fingerprint, file_fingerprint(inode, &[]))
}

/// Identifies a file and how much of it has been consumed.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Checkpoint {
    /// The position after the last line sent.
    pub position: u64,
    /// The file's fingerprint. `None` if nothing has been read yet, or if the offset was written by Java, version 0.1.0
    /// or a user.
    pub fingerprint: Option<i64>,
    /// Whether the last line was sent without its terminator.
    pub sent_unterminated: bool,
    /// The first bytes of the file, if this process has read them.
    pub head: Vec<u8>,
    /// The last bytes before `position`, if this process has read them.
    pub tail: Vec<u8>,
    /// When the file was last modified or seen empty. It shows which versions are unread if the content does not.
    pub modified: Option<i64>,
    /// At position 0, the end of the file that was read before.
    pub previous: Option<Box<Checkpoint>>,
    /// Whether the file is gone, and nothing of it is left to read or report.
    pub is_finished: bool,
}

impl Checkpoint {
    /// Parses an offset into the checkpoints of the current file and the rotated files.
    pub fn from_offset(offset: &FieldMap) -> Result<(Checkpoint, Vec<Checkpoint>)> {
        let checkpoint = Checkpoint {
            position: parse_position(offset)?.unwrap_or(0),
            fingerprint: offset.get(FILE).and_then(Value::as_i64),
            sent_unterminated: matches!(offset.get(INCOMPLETE), Some(Value::Boolean(true))),
            modified: offset.get(MODIFIED).and_then(Value::as_i64),
            previous: offset.get(PREVIOUS).and_then(Value::as_str).and_then(Checkpoint::parse_with_time).map(Box::new),
            is_finished: matches!(offset.get(FINISHED), Some(Value::Boolean(true))),
            ..Checkpoint::default()
        };
        let rotated = offset.get(ROTATED).and_then(Value::as_str).unwrap_or_default();
        Ok((checkpoint, rotated.split(' ').filter_map(Checkpoint::parse).collect()))
    }

    /// Parses the checkpoint of a rotated file.
    fn parse(text: &str) -> Option<Checkpoint> {
        let (fingerprint, position) = text.split_once('@')?;
        let digits = position.strip_suffix('+');
        Some(Checkpoint {
            position: digits.unwrap_or(position).parse().ok()?,
            fingerprint: Some(fingerprint.parse().ok()?),
            sent_unterminated: digits.is_some(),
            ..Checkpoint::default()
        })
    }

    fn parse_with_time(text: &str) -> Option<Checkpoint> {
        let (checkpoint, modified) = text.rsplit_once('@')?;

        Some(Checkpoint { modified: modified.parse().ok(), ..Checkpoint::parse(checkpoint)? })
    }

    /// Returns the files that an offset lists as released.
    pub fn released_in(offset: &FieldMap) -> Vec<Checkpoint> {
        let released = offset.get(RELEASED).and_then(Value::as_str).unwrap_or_default();

        released.split(' ').filter_map(Checkpoint::parse_with_time).collect()
    }

    fn to_text_with_time(&self) -> String {
        format!("{}@{}", self.to_text(), self.modified.map(|time| time.to_string()).unwrap_or_default())
    }

    /// Returns the checkpoint at the start of the next file.
    pub fn successor(&self) -> Checkpoint {
        let previous = match self.position {
            0 => self.previous.clone(),
            _ => Some(Box::new(Checkpoint { head: Vec::new(), ..self.clone() })),
        };

        Checkpoint { previous, ..Checkpoint::default() }
    }

    /// Returns whether a file with these first bytes starts like the checkpoint's.
    pub fn matches_head(&self, head: &[u8]) -> bool {
        match head.get(..self.position.min(HEAD_BYTES as u64) as usize) {
            Some(consumed) => self.fingerprint.is_some_and(|own| same_content(own, file_fingerprint(0, consumed))),
            None => !head.is_empty() && self.head.starts_with(head),
        }
    }

    /// Builds the source offset for a path that has yielded no record yet.
    pub fn to_first_offset(&self) -> FieldMap {
        self.to_offset("").with(UNLISTED_OFFSET, Value::Boolean(true))
    }

    /// Encodes the checkpoint as an entry of `private.rotated`.
    pub fn to_text(&self) -> String {
        let end = if self.sent_unterminated { "+" } else { "" };
        format!("{}@{}{end}", self.fingerprint.unwrap_or_default(), self.position)
    }

    /// Builds the source offset for this checkpoint and the encoded rotated files.
    pub fn to_offset(&self, rotated: &str) -> FieldMap {
        let mut offset = FieldMap::new();
        offset.insert(ByteString::from_static(POSITION), position_value(self.position));
        if let Some(fingerprint) = self.fingerprint {
            offset.insert(ByteString::from_static(FILE), Value::Int64(fingerprint));
        }
        if self.sent_unterminated {
            offset.insert(ByteString::from_static(INCOMPLETE), Value::Boolean(true));
        }
        if let Some(modified) = self.modified {
            offset.insert(ByteString::from_static(MODIFIED), Value::Int64(modified));
        }
        if let Some(previous) = &self.previous {
            offset.insert(ByteString::from_static(PREVIOUS), previous.to_text_with_time().into());
        }
        if self.is_finished {
            offset.insert(ByteString::from_static(FINISHED), Value::Boolean(true));
        }
        if !rotated.is_empty() {
            set_rotated(&mut offset, rotated);
        }
        offset
    }
}

/// Sets the position in an offset built by [`Checkpoint::to_offset`].
pub fn set_position(offset: &mut FieldMap, position: u64) {
    offset.insert(ByteString::from_static(POSITION), position_value(position));
}

/// Sets the file fingerprint in an offset.
pub fn set_fingerprint(offset: &mut FieldMap, fingerprint: i64) {
    offset.insert(ByteString::from_static(FILE), Value::Int64(fingerprint));
}

/// Sets the rotated files in an offset.
pub fn set_rotated(offset: &mut FieldMap, rotated: &str) {
    offset.insert(ByteString::from_static(ROTATED), rotated.into());
}

/// Adds the released files to an offset, if there are any.
pub fn with_released(offset: FieldMap, released: &[Checkpoint]) -> FieldMap {
    let entries: Vec<String> = released.iter().map(Checkpoint::to_text_with_time).collect();

    if entries.is_empty() { offset } else { offset.with(RELEASED, entries.join(" ")) }
}

pub fn position_value(position: u64) -> Value {
    Value::Int64(i64::try_from(position).unwrap_or(i64::MAX))
}

/// Returns the position in a stored offset, or `None` if it has none.
pub fn parse_position(offset: &FieldMap) -> Result<Option<u64>> {
    let Some(value) = offset.get(POSITION).filter(|value| !value.is_null()) else { return Ok(None) };
    let position = value.as_i64().and_then(|position| u64::try_from(position).ok());
    position.map(Some).ok_or_else(|| {
        ConnectError::fatal(format!("the offset's {POSITION} must be a non-negative number of bytes, but is {value}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_round_trips_through_offset() {
        let checkpoint = Checkpoint {
            position: 7,
            fingerprint: Some(file_fingerprint(5, b"one\ntwo")),
            sent_unterminated: true,
            ..Checkpoint::default()
        };
        let rotated = [Checkpoint { position: 3, sent_unterminated: false, ..checkpoint.clone() }, checkpoint.clone()];
        let offset = checkpoint.to_offset(&rotated.each_ref().map(Checkpoint::to_text).join(" "));
        assert_eq!(Checkpoint::from_offset(&offset).unwrap(), (checkpoint, rotated.to_vec()));
    }

    #[test]
    fn foreign_offsets_use_only_the_position() {
        let plain = FieldMap::new().with(POSITION, 4i64);
        let checkpoint = Checkpoint { position: 4, ..Checkpoint::default() };
        assert_eq!(Checkpoint::from_offset(&plain).unwrap(), (checkpoint.clone(), vec![]));
        assert_eq!(checkpoint.to_offset(""), plain, "the offset should match Java's");
        let malformed = plain.with(FILE, "x").with(ROTATED, "x 1 2@ @3 1@-2").with(INCOMPLETE, 1);
        assert_eq!(Checkpoint::from_offset(&malformed).unwrap(), (checkpoint, vec![]));
        assert!(Checkpoint::from_offset(&FieldMap::new().with(POSITION, -1i64)).is_err());
    }

    #[test]
    fn fingerprint_separates_inode_and_content() {
        let fingerprint = file_fingerprint(1, b"a");
        assert!((0..1 << 53).contains(&fingerprint));
        assert!(
            same_inode(fingerprint, file_fingerprint(1, b"b")) && !same_content(fingerprint, file_fingerprint(1, b"b"))
        );
        assert!(
            same_content(fingerprint, file_fingerprint(2, b"a")) && !same_inode(fingerprint, file_fingerprint(2, b"a"))
        );
        // Stored fingerprints must keep their meaning in all later versions.
        assert_eq!(file_fingerprint(0, b""), 2_160_373_798_245_570);
    }
}
