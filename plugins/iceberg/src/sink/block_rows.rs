//! Counts the unpublished rows of a partition that a difference of offsets misses.

use std::collections::VecDeque;

use connect_change_events::Entry;

/// The rows that follow the first one of their block, and so have no offset of their own.
#[derive(Default)]
pub(super) struct BlockRows {
    /// The offset of each block, and its number of such rows.
    blocks: VecDeque<(i64, u64)>,
    count: u64,
}

impl BlockRows {
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Adds the block that ends with this entry, unless it has been offered before.
    pub fn add(&mut self, entry: &Entry<'_>) {
        let rows = u64::from(entry.row_index());

        if rows > 0 && entry.ends_record() && self.blocks.back().is_none_or(|(last, _)| *last < entry.original_offset) {
            self.blocks.push_back((entry.original_offset, rows));
            self.count += rows;
        }
    }

    pub fn remove_before(&mut self, offset: i64) {
        let published = self.blocks.partition_point(|(block, _)| *block < offset);

        self.count -= self.blocks.drain(..published).map(|(_, rows)| rows).sum::<u64>();
    }
}
