//! Pairs each line read from a file with the source offset for its record. An offset holds the position in the file and
//! a fingerprint that identifies the file.

use std::sync::Arc;

use connect_api::{ByteString, ConnectError, FieldMap, FieldMapTemplate, SourceOffset};

use super::checkpoint::{self, Checkpoint, HEAD_BYTES, file_fingerprint};
use super::lines::Lines;
use super::{FILE_CHARSET, INVALID_BYTES};

/// Complete lines from one file.
#[derive(Default)]
pub struct LineBatch {
    lines: Lines,
    /// The offset fields that all lines share. [`LineBatch::next`] fills in the rest.
    offset: FieldMap,
    /// A template for the offsets of lines that end after the file's first [`HEAD_BYTES`] bytes. From there on the
    /// fingerprint is constant, so the offsets differ only in the position.
    offset_template: Option<FieldMapTemplate>,
    origin: Origin,
}

/// Where the lines come from.
#[derive(Default)]
enum Origin {
    /// Standard input, which has no positions.
    #[default]
    Stdin,
    /// The current file, which the offset's `position` refers to.
    Current(FileIdentity),
    /// A rotated file that preceded the current one.
    Rotated {
        file: FileIdentity,
        /// Whether the line is sent without its terminator.
        sent_unterminated: bool,
        /// The encoded checkpoints of the other rotated files.
        other_rotated: String,
    },
}

/// The data that a file's fingerprint is computed from.
#[derive(Debug, Clone, Default)]
pub struct FileIdentity {
    pub inode: u64,
    /// The first bytes of the file, at most [`HEAD_BYTES`].
    pub head: Vec<u8>,
}

impl FileIdentity {
    /// Returns the file's fingerprint after `position` bytes have been consumed.
    pub fn fingerprint(&self, position: u64) -> i64 {
        let consumed = usize::try_from(position).unwrap_or(usize::MAX).min(self.head.len());
        file_fingerprint(self.inode, &self.head[..consumed])
    }
}

impl LineBatch {
    /// Creates a batch of lines from standard input.
    pub fn from_stdin(lines: Lines) -> LineBatch {
        let position = ByteString::from_static(checkpoint::POSITION);
        let offset = FieldMap::new().with(position, None::<i64>);
        LineBatch { lines, offset, offset_template: None, origin: Origin::Stdin }
    }

    /// Creates a batch of lines from the current file. `offset` is the one after them.
    pub fn current(lines: Lines, file: FileIdentity, offset: FieldMap) -> LineBatch {
        let offset_template = Some(offset.template(ByteString::from_static(checkpoint::POSITION)));
        LineBatch { lines, offset, offset_template, origin: Origin::Current(file) }
    }

    /// Creates a batch of lines from a rotated file. `offset` has the unchanged position in the current file, and
    /// `other_rotated` encodes the other rotated files.
    pub fn rotated(
        lines: Lines,
        file: FileIdentity,
        sent_unterminated: bool,
        offset: FieldMap,
        other_rotated: String,
    ) -> LineBatch {
        let origin = Origin::Rotated { file, sent_unterminated, other_rotated };
        LineBatch { lines, offset, offset_template: None, origin }
    }

    /// Returns why the last line returned is a bad record, if it is one. `file` names the followed file.
    #[inline]
    pub fn take_error(&mut self, file: impl FnOnce() -> String) -> Option<ConnectError> {
        let (position, charset) = self.lines.take_bad_line()?;
        let version = if matches!(self.origin, Origin::Rotated { .. }) { "a rotated version of " } else { "" };
        let encoding = charset.encoding().map_or("text", |encoding| encoding.name());

        let message = format!(
            "the line at byte {position} of {version}{} is not valid {encoding}; set {FILE_CHARSET} to the file's \
             encoding, such as windows-1252, or keep such lines with {INVALID_BYTES}=escape",
            file()
        );
        Some(ConnectError::data(message).with_setting(FILE_CHARSET))
    }

    /// Returns whether all lines have been consumed.
    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Returns an upper bound on the number of remaining lines.
    pub fn max_remaining(&self) -> usize {
        self.lines.max_remaining()
    }
}

impl Iterator for LineBatch {
    type Item = (ByteString, SourceOffset);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let line = self.lines.next()?;
        if line.end >= HEAD_BYTES as u64
            && let Some(offset) = &self.offset_template
        {
            return Some((line.text, Arc::new(offset.with(checkpoint::position_value(line.end)))));
        }
        let mut offset = self.offset.clone();
        match &self.origin {
            Origin::Stdin => {}
            Origin::Current(file) => {
                checkpoint::set_position(&mut offset, line.end);
                checkpoint::set_fingerprint(&mut offset, file.fingerprint(line.end));
            }
            Origin::Rotated { file, sent_unterminated, other_rotated } => {
                let fingerprint = file.fingerprint(line.end);
                let consumed = Checkpoint {
                    position: line.end,
                    fingerprint: Some(fingerprint),
                    sent_unterminated: *sent_unterminated,
                    ..Checkpoint::default()
                };
                checkpoint::set_rotated(&mut offset, format!("{other_rotated} {}", consumed.to_text()).trim_start());
            }
        }
        Some((line.text, Arc::new(offset)))
    }
}
