//! Stores a set of offsets as ranges.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// Each range is a start and an exclusive end. They are sorted, and neither touch nor overlap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OffsetSet(Vec<(i64, i64)>);

impl OffsetSet {
    pub fn first(&self) -> Option<i64> {
        self.0.first().map(|(start, _)| *start)
    }

    pub fn contains(&self, offset: i64) -> bool {
        let index = self.0.partition_point(|(_, end)| *end <= offset);

        self.0.get(index).is_some_and(|(start, _)| *start <= offset)
    }

    /// Adds offsets that follow all others.
    pub fn append(&mut self, offsets: Range<i64>) {
        match self.0.last_mut() {
            Some((_, end)) if *end == offsets.start => *end = offsets.end,
            _ => self.0.push((offsets.start, offsets.end)),
        }
    }

    pub fn remove(&mut self, offsets: Range<i64>) {
        let from = self.0.partition_point(|(_, end)| *end <= offsets.start);
        let to = self.0.partition_point(|(start, _)| *start < offsets.end);
        if offsets.is_empty() || from >= to {
            return;
        }

        let rest = [(self.0[from].0, offsets.start), (offsets.end, self.0[to - 1].1)];
        self.0.splice(from..to, rest.into_iter().filter(|(start, end)| start < end));
    }
}
