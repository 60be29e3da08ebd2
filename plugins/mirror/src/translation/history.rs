//! Keeps a bounded selection of one partition's offset syncs.

use super::gaps::Suspects;
use super::losses::{Loss, Losses};
use super::outcome::Restart;
use crate::formats::{OffsetSync, SyncDetails, SyncKind, SyncRecord, TopicIds};

/// The number of offset syncs at which the history is thinned out. At most 220 remain, for any 63-bit offsets.
const SYNCS_MAX: usize = 256;
/// The number of restarts that are remembered. A cut-over fetches two records for each.
const RESTARTS_MAX: usize = 8;

/// A record's offsets on both sides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Anchor {
    pub upstream: i64,
    pub downstream: i64,
    /// The number of records directly before it whose offsets are consecutive on both sides.
    pub run: i64,
}

impl Anchor {
    /// Returns the anchor for a source offset in this anchor's run.
    pub fn back_to(self, upstream: i64) -> Option<Anchor> {
        let distance = Some(self.upstream - upstream).filter(|distance| (0..=self.run).contains(distance))?;

        Some(Anchor { upstream, downstream: self.downstream - distance, run: self.run - distance })
    }
}

/// In each list of anchors, both offsets increase.
#[derive(Debug, Default)]
pub struct SyncHistory {
    syncs: Vec<Anchor>,
    /// The offset syncs from before the source task went back in the partition, until it has caught up again. Some
    /// records have no new copy until then, so a group that started at the new copies could miss them.
    before_rewind: Vec<Anchor>,
    /// The details of the newest record, if it had any.
    pub details: Option<SyncDetails>,
    /// The source task's last [position](SyncKind::Position).
    pub position: Option<OffsetSync>,
    pub suspects: Suspects,
    pub restarts: Vec<Restart>,
    pub losses: Losses,
    /// The source offset of the last record that the source task has [skipped](SyncKind::Skip), and its topics.
    pub last_skip: Option<(i64, TopicIds)>,
    pub is_suspended: bool,
    /// Changes whenever conclusions from the earlier anchors may no longer hold.
    pub generation: u64,
}

impl SyncHistory {
    pub fn add(&mut self, SyncRecord { sync, details, kind }: SyncRecord) {
        match (kind, details) {
            (SyncKind::OffsetSync, _) => self.add_sync(sync, details),
            (SyncKind::Position, _) => self.add_position(sync, details),
            (SyncKind::Suspension, _) => self.is_suspended = true,
            (SyncKind::Loss, Some(details)) => self.losses.add_record(sync, details),
            (SyncKind::Loss, None) => {}
            (SyncKind::Skip, _) => self.last_skip = Some((sync.upstream, details.unwrap_or_default().ids)),
        }
    }

    fn add_position(&mut self, position: OffsetSync, details: Option<SyncDetails>) {
        if details.is_some_and(|details| details.ids.contradict(self.ids())) {
            self.clear();
        }
        self.position = Some(position);

        // A position must not vouch for offset syncs that name no topics.
        if self.syncs.is_empty() {
            self.details = details;
        }
    }

    fn add_sync(&mut self, sync: OffsetSync, details: Option<SyncDetails>) {
        let last = self.syncs.last().map(|last| OffsetSync { upstream: last.upstream, downstream: last.downstream });
        let loss = details.and_then(|details| self.loss_before(sync, details));

        // The remote topic was recreated or truncated, so the earlier copies may be gone.
        let has_shrunk = last.is_some_and(|last| sync.downstream <= last.downstream && sync != last);
        let is_replaced = has_shrunk || details.is_some_and(|details| details.ids.contradict(self.ids()));
        if is_replaced {
            self.clear();
        }

        if let Some(details) = details {
            let last = last.filter(|_| !is_replaced);
            self.add_suspects(last, sync, details);
            self.update_restarts(last, sync, details);
        }
        self.details = details;
        self.position.take_if(|position| sync.upstream < position.upstream);
        self.is_suspended = false;

        let run = details.map_or(0, |details| details.run.min(sync.upstream).min(sync.downstream));
        self.add_anchor(Anchor { upstream: sync.upstream, downstream: sync.downstream, run });

        self.losses.note_sync(sync, self.ids(), self.is_recopying());
        if let Some(loss) = loss {
            self.losses.add(loss);
        }
    }

    /// Returns the records whose copies a new offset sync has overwritten, unless the task is copying them again.
    fn loss_before(&self, sync: OffsetSync, SyncDetails { ids, is_first, .. }: SyncDetails) -> Option<Loss> {
        let may_be_new_topic = sync.downstream == 0 && (ids.remote == 0 || self.ids().remote == 0);

        // Any other offset sync that goes back is a late one from a task that has been replaced.
        if !is_first || may_be_new_topic || ids.contradict(self.ids()) {
            return None;
        }

        let (kept, lost) = self.syncs.split_at(self.syncs.partition_point(|old| old.downstream < sync.downstream));
        let first_lost = lost.first()?;

        let start = match first_lost.back_to(first_lost.upstream - (first_lost.downstream - sync.downstream)) {
            Some(overwritten) => overwritten.upstream,
            None => kept.last().map_or(0, |anchor| anchor.upstream + 1),
        };
        (start < sync.upstream).then_some(Loss { ids, start, end: sync.upstream })
    }

    fn update_restarts(&mut self, last: Option<OffsetSync>, sync: OffsetSync, details: SyncDetails) {
        let is_comparable = !details.is_transformed && !self.is_transformed();
        if let Some(OffsetSync { upstream, downstream }) = last.filter(|_| details.is_first && is_comparable) {
            self.restarts.push(Restart {
                upstream,
                downstream,
                resumed_at: sync.upstream,
                next_downstream: sync.downstream,
            });
        }

        // A record that is copied again does not need its old copy.
        self.restarts.retain(|restart| restart.upstream < sync.upstream);
        self.restarts.drain(..self.restarts.len().saturating_sub(RESTARTS_MAX));
    }

    fn add_suspects(&mut self, last: Option<OffsetSync>, sync: OffsetSync, details: SyncDetails) {
        // A changed copy could not be told from a foreign record.
        let is_transformed = details.is_transformed || self.is_transformed();
        if let Some(last) = last.filter(|_| details.is_first && !is_transformed) {
            self.suspects.add_restart(last, sync);
        }

        if let Some(gap) = details.gap {
            self.suspects.add_gap(gap);
        }
    }

    fn add_anchor(&mut self, sync: Anchor) {
        if self.syncs.last().is_some_and(|last| sync.upstream < last.upstream) {
            if !self.is_recopying() {
                self.before_rewind = self.syncs.clone();
            }
            self.generation += 1;
        } else if self.before_rewind.last().is_some_and(|last| sync.upstream >= last.upstream) {
            self.end_recopying();
        }

        // If records are copied again, their new copies replace the old ones. The rest of an old run stays valid.
        let kept = self.syncs.partition_point(|old| old.upstream < sync.upstream);
        let rest = self.syncs.get(kept).and_then(|replaced| replaced.back_to(sync.upstream - 1));
        self.syncs.truncate(kept);

        let rest = rest.filter(|rest| self.syncs.last().is_none_or(|last| last.upstream < rest.upstream));
        self.syncs.extend(rest);
        self.syncs.push(sync);

        if self.syncs.len() >= SYNCS_MAX {
            self.thin_out(sync.upstream);
        }
    }

    /// Drops each offset sync whose neighbours are close to each other compared with their distance from the newest. A
    /// window is therefore at most half as long as the lag of a group in it.
    fn thin_out(&mut self, newest: i64) {
        let mut kept: Vec<Anchor> = Vec::new();
        for (index, sync) in self.syncs.iter().enumerate().rev() {
            let neighbours = index.checked_sub(1).map(|older| &self.syncs[older]).zip(kept.last());
            if neighbours.is_none_or(|(older, newer)| newer.upstream - older.upstream > (newest - newer.upstream) / 2) {
                kept.push(*sync);
            }
        }
        kept.reverse();
        self.syncs = kept;
    }

    /// Forgets where the copies are.
    pub fn clear(&mut self) {
        *self = SyncHistory {
            losses: std::mem::take(&mut self.losses),
            last_skip: self.last_skip,
            is_suspended: self.is_suspended,
            generation: self.generation + 1,
            ..SyncHistory::default()
        };
    }

    /// Forgets everything, because the offset syncs topic is read again.
    pub fn reset(&mut self) {
        *self = SyncHistory { generation: self.generation + 1, ..SyncHistory::default() };
    }

    /// Forgets the old copies if the source task went back because its partition was truncated or recreated.
    pub fn set_source_end(&mut self, end: i64) {
        if self.before_rewind.last().is_some_and(|last| last.upstream >= end) {
            self.end_recopying();
        }
    }

    fn end_recopying(&mut self) {
        self.before_rewind = Vec::new();
        self.generation += 1;
    }

    /// Returns whether the source task has gone back and has not caught up yet.
    pub fn is_recopying(&self) -> bool {
        !self.before_rewind.is_empty()
    }

    pub fn is_transformed(&self) -> bool {
        self.details.is_some_and(|details| details.is_transformed)
    }

    pub fn ids(&self) -> TopicIds {
        self.details.map(|details| details.ids).unwrap_or_default()
    }

    /// Returns the anchors that translations may use.
    pub fn anchors(&self) -> &[Anchor] {
        if self.is_recopying() { &self.before_rewind } else { &self.syncs }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(history: &mut SyncHistory, (upstream, downstream): (i64, i64)) {
        history.add(SyncRecord {
            sync: OffsetSync { upstream, downstream },
            details: None,
            kind: SyncKind::OffsetSync,
        });
    }

    fn history(syncs: &[(i64, i64)]) -> SyncHistory {
        let mut history = SyncHistory::default();
        syncs.iter().for_each(|sync| add(&mut history, *sync));
        history
    }

    fn anchors(history: &SyncHistory) -> Vec<(i64, i64)> {
        history.anchors().iter().map(|anchor| (anchor.upstream, anchor.downstream)).collect()
    }

    #[test]
    fn old_copies_are_used_until_the_task_has_caught_up() {
        let mut history =
            history(&[(0, 0), (500, 500), (1000, 1000), (0, 1001), (600, 1601), (100, 1602), (700, 2202)]);
        assert_eq!(anchors(&history), [(0, 0), (500, 500), (1000, 1000)]);

        add(&mut history, (1000, 2502));
        assert_eq!(anchors(&history), [(0, 1001), (100, 1602), (700, 2202), (1000, 2502)]);
    }

    #[test]
    fn copies_of_a_recreated_topic_replace_those_of_the_old_one() {
        let mut new_source = history(&[(0, 0), (9000, 9000), (0, 9001), (500, 9501)]);
        new_source.set_source_end(501);
        assert_eq!(anchors(&new_source), [(0, 9001), (500, 9501)]);

        let new_remote = history(&[(0, 0), (1000, 900), (1001, 0), (1200, 199)]);
        assert_eq!(anchors(&new_remote), [(1001, 0), (1200, 199)]);
    }

    #[test]
    fn thinning_bounds_both_memory_and_windows() {
        let history = history(&(0..20_000).map(|index| (index * 100, index * 100)).collect::<Vec<_>>());

        assert!(history.syncs.len() < SYNCS_MAX);
        for pair in history.syncs.windows(2) {
            assert!(pair[1].upstream - pair[0].upstream <= 100.max((2_000_000 - pair[1].upstream) / 2), "{pair:?}");
        }
    }
}
