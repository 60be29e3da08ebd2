//! Stores a set of row offsets as ranges.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::row_offset::RowOffset;

/// Each range is a start and an exclusive end. They are sorted, and neither touch nor overlap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OffsetSet(Vec<(RowOffset, RowOffset)>);

impl OffsetSet {
    pub fn first(&self) -> Option<RowOffset> {
        self.0.first().map(|(start, _)| *start)
    }

    pub fn contains(&self, offset: RowOffset) -> bool {
        let index = self.0.partition_point(|(_, end)| *end <= offset);

        self.0.get(index).is_some_and(|(start, _)| *start <= offset)
    }

    /// Returns whether it has the row just before this offset.
    pub fn reaches(&self, offset: RowOffset) -> bool {
        let index = self.0.partition_point(|(_, end)| *end < offset);

        self.0.get(index).is_some_and(|(start, _)| *start < offset)
    }

    /// Adds offsets that follow all others.
    pub fn append(&mut self, offsets: Range<RowOffset>) {
        match self.0.last_mut() {
            Some((_, end)) if *end == offsets.start => *end = offsets.end,
            _ => self.0.push((offsets.start, offsets.end)),
        }
    }

    pub fn remove(&mut self, offsets: Range<RowOffset>) {
        let from = self.0.partition_point(|(_, end)| *end <= offsets.start);
        let to = self.0.partition_point(|(start, _)| *start < offsets.end);
        if offsets.is_empty() || from >= to {
            return;
        }

        let rest = [(self.0[from].0, offsets.start), (offsets.end, self.0[to - 1].1)];
        self.0.splice(from..to, rest.into_iter().filter(|(start, end)| start < end));
    }
}
