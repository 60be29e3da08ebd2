//! Passes offsets that belong to no record to the runtime, which takes one after each empty poll.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect_api::{FieldMap, SourceOffset, SourcePartition};

const MIN_FLUSH_INTERVAL: Duration = Duration::from_millis(250);

/// An offset that applies before the lines of the read that produced it.
pub struct ReachedOffset {
    pub offset: FieldMap,
    /// Whether that read returned lines, whose offsets will replace this one.
    pub has_lines: bool,
}

#[derive(Default)]
pub struct ReachedOffsets {
    queue: VecDeque<(SourcePartition, ReachedOffset)>,
    /// The offset for which the last poll was empty.
    offered: Option<(SourcePartition, SourceOffset)>,
    /// Whether the runtime asks for flush requests. With exactly-once delivery it does not, and commits the first lines
    /// of a file together with their offset.
    can_flush: bool,
    /// Whether the runtime has yet to take the offered offset. It does not after a poll during which it was paused.
    is_undelivered: bool,
    needs_flush: bool,
    flushed_at: Option<Instant>,
}

impl ReachedOffsets {
    pub fn push(&mut self, partition: &SourcePartition, reached: ReachedOffset) {
        self.queue.push_back((partition.clone(), reached));
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Selects the next offset. If there is one, the poll must return no records.
    pub fn offer_next(&mut self) -> bool {
        if self.is_undelivered && self.can_flush {
            return true;
        }

        let mut queued = std::iter::from_fn(|| self.queue.pop_front());
        let next = queued.find(|(_, reached)| self.can_flush || !reached.has_lines);

        self.offered = next.map(|(partition, reached)| (partition, Arc::new(reached.offset)));
        self.is_undelivered = self.offered.is_some();
        self.needs_flush |= self.offered.is_some();
        if self.queue.is_empty() {
            self.queue.shrink_to_fit();
        }

        self.offered.is_some()
    }

    pub fn offered(&self) -> Option<(SourcePartition, SourceOffset)> {
        self.offered.clone()
    }

    pub fn deliver(&mut self) -> Option<(SourcePartition, SourceOffset)> {
        self.is_undelivered = false;
        self.offered()
    }

    pub fn take_flush_request(&mut self) -> bool {
        self.can_flush = true;

        let is_due = self.needs_flush
            && self.queue.is_empty()
            && self.flushed_at.is_none_or(|time| time.elapsed() >= MIN_FLUSH_INTERVAL);
        if is_due {
            self.needs_flush = false;
            self.flushed_at = Some(Instant::now());
        }

        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_is_offered_until_it_is_delivered() {
        let mut offsets = ReachedOffsets::default();
        offsets.take_flush_request();
        offsets.push(&Arc::new(FieldMap::new()), ReachedOffset { offset: FieldMap::new(), has_lines: false });

        assert!(offsets.offer_next());
        assert!(offsets.offer_next());
        assert!(offsets.deliver().is_some());
        assert!(!offsets.offer_next());
    }
}
