//! Tracks the copies of a partition that the target cluster has acknowledged and then lost, as after an unclean leader
//! election.
//!
//! The offset syncs reveal such a loss, because their remote offset goes back further than their source offset. Since
//! compaction removes that evidence, the source connector preserves it in a [loss record](SyncKind::Loss).

use super::logs::Logs;
use crate::formats::{OffsetSync, SyncDetails, SyncKind, SyncRecord, TopicIds};

/// The source offsets from `start` to before `end`, which include all records whose copies were lost. The range is
/// empty once they have been copied again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Loss {
    pub ids: TopicIds,
    pub start: i64,
    pub end: i64,
}

impl Loss {
    /// Returns whether these are the affected topics, and the source still has some of the records.
    pub fn affects(self, logs: Logs) -> bool {
        !self.ids.contradict(logs.ids()) && logs.source.start < self.end
    }

    fn is_repaired(self) -> bool {
        self.start >= self.end
    }
}

#[derive(Debug, Default)]
pub struct Losses {
    last: Option<Loss>,
    /// What the last loss record states.
    stored: Option<Loss>,
    /// Whether the task has since gone back to the start of the loss.
    has_rewound: bool,
}

impl Losses {
    /// Returns the loss, unless it has been repaired.
    pub fn current(&self) -> Option<Loss> {
        self.last.filter(|loss| !loss.is_repaired())
    }

    /// Adds a loss. Several of them merge into one range.
    pub fn add(&mut self, loss: Loss) {
        let earlier = self.current().filter(|earlier| !earlier.ids.contradict(loss.ids)).unwrap_or(loss);

        self.last = Some(Loss { ids: loss.ids, start: loss.start.min(earlier.start), end: loss.end.max(earlier.end) });
        self.has_rewound = false;
    }

    /// Adds a loss record. It is written with a delay, so the offset syncs before it may already show more.
    pub fn add_record(&mut self, sync: OffsetSync, details: SyncDetails) {
        let stored = Loss { ids: details.ids, start: sync.upstream - details.run, end: sync.upstream };
        self.stored = Some(stored);

        match self.last.filter(|last| !last.ids.contradict(stored.ids)) {
            Some(last) if last.end > stored.end => {}
            Some(last) if last.end == stored.end && last.is_repaired() => {}
            _ => self.last = Some(stored),
        }
    }

    /// Ends the loss if this offset sync belongs to a new topic, or completes a second copy of the records.
    pub fn note_sync(&mut self, sync: OffsetSync, ids: TopicIds, is_recopying: bool) {
        let Some(loss) = &mut self.last else { return };
        self.has_rewound |= sync.upstream <= loss.start;

        let is_new_topic = ids.contradict(loss.ids) || loss.ids.remote == 0 && sync.downstream == 0;
        let is_recopied = self.has_rewound && !is_recopying && sync.upstream >= loss.end - 1;
        if is_new_topic || is_recopied {
            loss.start = loss.end;
            self.has_rewound = false;
        }
    }

    /// Returns the loss record to write, unless the last one is up to date.
    pub fn unstored_record(&self) -> Option<SyncRecord> {
        let Loss { ids, start, end } = self.last.filter(|_| self.last != self.stored)?;

        Some(SyncRecord {
            sync: OffsetSync { upstream: end, downstream: 0 },
            details: Some(SyncDetails { ids, run: end - start, ..SyncDetails::default() }),
            kind: SyncKind::Loss,
        })
    }
}
