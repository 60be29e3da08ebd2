//! Addresses a row in a partition, in which a record may be a block of rows.

use std::ops::Range;

use connect_change_events::Entry;
use serde::{Deserialize, Serialize};

/// The offset of a record, and the index of a row in it. An ordinary record has only the row 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub(crate) struct RowOffset {
    pub offset: i64,
    pub row: u32,
}

impl RowOffset {
    pub fn start_of(offset: i64) -> RowOffset {
        RowOffset { offset, row: 0 }
    }

    #[inline]
    pub fn of(entry: &Entry<'_>) -> RowOffset {
        RowOffset { offset: entry.original_offset, row: entry.row_index() }
    }

    /// The last row of a block is followed by the start of the next offset.
    #[inline]
    pub fn after(entry: &Entry<'_>) -> RowOffset {
        let RowOffset { offset, row } = RowOffset::of(entry);

        if entry.ends_record() { RowOffset::start_of(offset + 1) } else { RowOffset { offset, row: row + 1 } }
    }

    #[inline]
    pub fn span(entry: &Entry<'_>) -> Range<RowOffset> {
        RowOffset::of(entry)..RowOffset::after(entry)
    }

    pub fn is_inside_block(self) -> bool {
        self.row > 0
    }

    /// Returns the offset of the first record that has no row before this one.
    pub fn rounded_up(self) -> i64 {
        self.offset + i64::from(self.is_inside_block())
    }
}

/// The start of a record is a plain number, which is all that version 0.5 reads.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Stored {
    Record(i64),
    Row(i64, u32),
}

impl From<Stored> for RowOffset {
    fn from(stored: Stored) -> RowOffset {
        match stored {
            Stored::Record(offset) => RowOffset::start_of(offset),
            Stored::Row(offset, row) => RowOffset { offset, row },
        }
    }
}

impl From<RowOffset> for Stored {
    fn from(RowOffset { offset, row }: RowOffset) -> Stored {
        if row == 0 { Stored::Record(offset) } else { Stored::Row(offset, row) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_row_inside_a_block_is_stored_with_its_index() {
        let offsets = vec![RowOffset::start_of(7), RowOffset { offset: 7, row: 3 }];

        assert_eq!(serde_json::to_string(&offsets).unwrap(), "[7,[7,3]]");
        assert_eq!(serde_json::from_str::<Vec<RowOffset>>("[7,[7,3]]").unwrap(), offsets);
    }
}
