//! Defines the interface of the readers.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use connect_api::SchemaAndValue;

/// A file that is read in ranges. Each call may block on a request, so readers ask for megabytes at a time.
pub trait Input: Send + Sync {
    /// Returns the size of the file in bytes.
    fn size(&self) -> u64;

    /// Returns exactly the bytes in `range`, which must be within the file.
    fn read(&self, range: Range<u64>) -> io::Result<Bytes>;
}

impl Input for Bytes {
    fn size(&self) -> u64 {
        self.len() as u64
    }

    fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        Ok(self.slice(range.start as usize..range.end as usize))
    }
}

/// A position between two rows of a file, at which a new reader can resume. The default is the start of the file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Position {
    /// The number of rows before this position, including invalid ones and empty ones that were skipped.
    pub row: u64,
    /// A byte offset from which decoding can resume, or 0 if the reader has to find the row by its number.
    pub byte: u64,
    /// The number of rows between `byte` and this position.
    pub rows_after_byte: u64,
}

/// Why a row could not be read. A message gives the location in the file and the remedy, but not the file's name.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The row is invalid. The reader has moved past it and can continue.
    #[error("{0}")]
    InvalidRow(String),
    /// The rest of the file cannot be decoded.
    #[error("{0}")]
    InvalidFile(String),
    /// The [`Input`] failed. The reader must be reopened at the last position.
    #[error(transparent)]
    Input(io::Error),
}

/// Decodes the rows of one file, with memory that does not grow with the size of the file.
pub trait FileReader: Send {
    /// Returns the next row, or `None` at the end of the file.
    fn next_row(&mut self) -> Result<Option<SchemaAndValue>, ReadError>;

    /// Returns the position after the last row that was returned or reported as invalid.
    fn position(&self) -> Position;

    /// Returns the bytes of that row, if the format is text and the row is not too long.
    fn row_text(&self) -> Option<Bytes> {
        None
    }
}
