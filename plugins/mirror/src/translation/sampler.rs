//! Chooses the offset syncs of one partition from the copies that the target cluster has stored.

use crate::formats::{Gap, OffsetSync, SyncDetails, SyncKind, SyncRecord, TopicIds};

/// Counts the reports in which the worker acknowledges a task's records.
///
/// With exactly-once delivery, each report is a transaction, whose marker leaves a gap of one offset. A task is not
/// told whether it has transactions, but it has none if the copies of two reports were ever adjacent.
#[derive(Debug, Default)]
pub struct Reports {
    number: u64,
    were_adjacent: bool,
}

impl Reports {
    pub fn begin_next(&mut self) {
        self.number += 1;
    }
}

#[derive(Debug, Default)]
pub struct Sampler {
    last_copy: Option<OffsetSync>,
    /// The report that had `last_copy`.
    last_report: u64,
    /// The remote offset at which the next copy is expected.
    expected: Option<i64>,
    ids: TopicIds,
    run: i64,
    /// The downstream offset of the last offset sync.
    synced: Option<i64>,
    /// Whether `last_copy` has no offset sync.
    is_pending: bool,
    /// Whether the next offset sync must not wait for the spacing.
    is_urgent: bool,
    /// The first gap since the last offset sync.
    new_gap: Option<Gap>,
    /// The first gap that was not taken for a transaction marker.
    first_gap: Option<Gap>,
    has_reported_marker: bool,
    /// The offset sync of the last copy before the remote offsets went back. Readers need it to notice the loss.
    before_truncation: Option<SyncRecord>,
}

impl Sampler {
    /// Notes where the remote partition ended when the task started, to notice records that precede its first copy.
    pub fn set_remote_end(&mut self, end: i64) {
        self.expected.get_or_insert(end);
    }

    /// Registers the next copy. Returns whether an offset sync is due, given the number of offsets between two.
    #[inline]
    pub fn add(&mut self, copy: OffsetSync, ids: TopicIds, reports: &mut Reports, spacing: i64) -> bool {
        let is_adjacent = self.last_copy.is_some_and(|last| copy.downstream == last.downstream + 1);
        reports.were_adjacent |= is_adjacent && self.last_report != reports.number;

        if is_adjacent && self.last_copy.is_some_and(|last| copy.upstream == last.upstream + 1) && ids == self.ids {
            self.run += 1;
        } else {
            self.begin_run(copy, ids, reports);
        }

        self.last_copy = Some(copy);
        self.last_report = reports.number;
        self.expected = Some(copy.downstream + 1);
        self.is_pending = true;

        self.is_urgent || self.synced.is_none_or(|synced| copy.downstream - synced > spacing)
    }

    fn begin_run(&mut self, copy: OffsetSync, ids: TopicIds, reports: &Reports) {
        if ids.contradict(self.ids) {
            *self = Sampler::default();
        } else if self.last_copy.is_some_and(|last| copy.downstream <= last.downstream) {
            // If that offset sync was written to the target cluster, it may be lost too.
            self.is_pending = true;

            let before_truncation = self.take_sync();
            *self = Sampler { before_truncation, ..Sampler::default() };
        }

        self.ids = ids;
        self.run = 0;
        self.is_urgent |= self.last_copy.is_some_and(|last| copy.upstream <= last.upstream);

        let Some(start) = self.expected.filter(|start| *start < copy.downstream) else { return };
        let gap = Gap { upstream: copy.upstream, start, end: copy.downstream };

        let follows_report = self.last_copy.is_some() && self.last_report != reports.number;
        if gap.end - gap.start > 1 || !follows_report || reports.were_adjacent {
            self.first_gap.get_or_insert(gap);
        } else if std::mem::replace(&mut self.has_reported_marker, true) {
            // The first of these is checked, in case the task has no transactions after all.
            return;
        }

        self.new_gap.get_or_insert(gap);
        self.is_urgent = true;
    }

    /// Returns the offset syncs that have not been taken yet.
    pub fn take_syncs(&mut self) -> impl Iterator<Item = SyncRecord> + use<> {
        self.before_truncation.take().into_iter().chain(self.take_sync())
    }

    /// Returns the offset sync of the last copy, unless it already has one.
    pub(super) fn take_sync(&mut self) -> Option<SyncRecord> {
        let sync = self.last_copy.filter(|_| self.is_pending)?;
        let details = SyncDetails {
            ids: self.ids,
            run: self.run,
            is_first: self.synced.is_none(),
            gap: self.new_gap.take().or(self.first_gap),
            ..SyncDetails::default()
        };

        self.synced = Some(sync.downstream);
        self.is_pending = false;
        self.is_urgent = false;

        Some(SyncRecord { sync, details: Some(details), kind: SyncKind::OffsetSync })
    }

    /// Returns the record which states that nothing is left to copy before `next`, unless an offset sync implies it.
    pub fn position(&self, next: i64, ids: TopicIds) -> Option<SyncRecord> {
        let last_copy = self.last_copy.filter(|_| !ids.contradict(self.ids));
        if last_copy.is_some_and(|last| last.upstream + 1 >= next) {
            return None;
        }

        let sync = OffsetSync { upstream: next, downstream: last_copy.map_or(0, |last| last.downstream + 1) };
        Some(SyncRecord {
            sync,
            details: Some(SyncDetails { ids, ..SyncDetails::default() }),
            kind: SyncKind::Position,
        })
    }
}
