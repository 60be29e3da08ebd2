//! Translates the offsets of one source partition to offsets in its remote partition.
//!
//! A translation is *safe* if every record that the group has not consumed has a copy at or after it. Offsets in the
//! two partitions do not advance in step, because of transaction markers, compaction and records that were copied
//! twice. The only safe choice is therefore the position right after the copy of a consumed record.

use crate::formats::OffsetSync;

/// The number of offset syncs at which the history is thinned out. At most 220 remain, for any 63-bit offsets.
const SYNCS_MAX: usize = 256;

/// A group's offset in the source partition, and a safe translation of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Translation {
    pub upstream: i64,
    pub downstream: i64,
}

/// A selection of a partition's offset syncs. In each list, both offsets increase.
#[derive(Debug, Default)]
pub struct SyncHistory {
    syncs: Vec<OffsetSync>,
    /// The offset syncs from before the source task went back in the partition, until it has caught up again. Some
    /// records have no new copy until then, so a group that started at the new copies could miss them.
    before_rewind: Vec<OffsetSync>,
    /// Whether the source partition is known to still have the records of `before_rewind`.
    is_rewind_confirmed: bool,
}

impl SyncHistory {
    pub fn add(&mut self, sync: OffsetSync) {
        // The remote topic was recreated or truncated, so the earlier copies may be gone.
        if self.syncs.last().is_some_and(|last| sync.downstream <= last.downstream && sync != *last) {
            *self = SyncHistory::default();
        }
        if self.syncs.last().is_some_and(|last| sync.upstream < last.upstream) {
            if !self.is_recopying() {
                self.before_rewind = self.syncs.clone();
            }
            self.is_rewind_confirmed = false;
        } else if self.before_rewind.last().is_some_and(|last| sync.upstream >= last.upstream) {
            self.before_rewind = Vec::new();
        }
        // If records are copied again, their new copies replace the old ones.
        self.syncs.truncate(self.syncs.partition_point(|old| old.upstream < sync.upstream));
        self.syncs.push(sync);
        if self.syncs.len() >= SYNCS_MAX {
            self.thin_out(sync.upstream);
        }
    }

    /// Returns whether the source task has gone back and has not caught up yet.
    pub fn is_recopying(&self) -> bool {
        !self.before_rewind.is_empty()
    }

    /// Returns whether [`SyncHistory::set_source_end`] must be called before offsets are translated.
    pub fn needs_source_end(&self) -> bool {
        self.is_recopying() && !self.is_rewind_confirmed
    }

    /// Forgets the old copies if the source task went back because its partition was truncated or recreated.
    pub fn set_source_end(&mut self, end: i64) {
        if self.before_rewind.last().is_some_and(|last| last.upstream >= end) {
            self.before_rewind = Vec::new();
        }
        self.is_rewind_confirmed = true;
    }

    /// Drops each offset sync whose neighbours are close to each other compared with their distance from the newest. A
    /// group that fails over therefore repeats at most half as many records as it is behind.
    fn thin_out(&mut self, newest: i64) {
        let mut kept: Vec<OffsetSync> = Vec::new();
        for (index, sync) in self.syncs.iter().enumerate().rev() {
            let neighbours = index.checked_sub(1).map(|older| &self.syncs[older]).zip(kept.last());
            if neighbours.is_none_or(|(older, newer)| newer.upstream - older.upstream > (newest - newer.upstream) / 2) {
                kept.push(*sync);
            }
        }
        kept.reverse();
        self.syncs = kept;
    }

    /// Translates a group's offset. `previous` is the group's last checkpoint, which is kept if it is better: its
    /// offset sync may since have been thinned out or compacted away. Returns `None` if the offset is too old.
    pub fn translate(&self, upstream: i64, previous: Option<Translation>) -> Option<Translation> {
        let syncs = if self.is_recopying() { &self.before_rewind } else { &self.syncs };
        let index = syncs.partition_point(|sync| sync.upstream < upstream);
        let (last_consumed, first_unconsumed) = (syncs[..index].last(), syncs.get(index));
        let downstream = match first_unconsumed {
            Some(sync) if sync.upstream == upstream => Some(sync.downstream),
            _ => last_consumed.map(|sync| sync.downstream + 1),
        };
        // A checkpoint beyond this limit stems from an earlier remote topic.
        let limit = first_unconsumed.map(|sync| sync.downstream).or(downstream)?;
        let previous = previous.filter(|previous| previous.upstream <= upstream && previous.downstream <= limit);
        let previous = previous.filter(|previous| Some(previous.downstream) >= downstream);
        previous.or(downstream.map(|downstream| Translation { upstream, downstream }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(syncs: &[(i64, i64)]) -> SyncHistory {
        let mut history = SyncHistory::default();
        syncs.iter().for_each(|&(upstream, downstream)| history.add(OffsetSync { upstream, downstream }));
        history
    }

    fn translate(history: &SyncHistory, upstream: i64, previous: Option<(i64, i64)>) -> Option<i64> {
        let previous = previous.map(|(upstream, downstream)| Translation { upstream, downstream });
        history.translate(upstream, previous).map(|translation| translation.downstream)
    }

    #[test]
    fn offsets_translate_to_just_after_a_consumed_record() {
        let history = history(&[(10, 0), (110, 50), (299, 70)]);
        let translated = [9, 10, 11, 109, 110, 111, 300, 9000].map(|offset| translate(&history, offset, None));
        assert_eq!(translated, [None, Some(0), Some(1), Some(1), Some(50), Some(51), Some(71), Some(71)]);
    }

    #[test]
    fn previous_checkpoint_is_kept_only_while_it_is_safe() {
        let compacted = history(&[(0, 0), (1000, 900)]);
        assert_eq!(translate(&compacted, 600, Some((500, 400))), Some(400));
        assert_eq!(translate(&history(&[(1000, 900)]), 600, Some((500, 400))), Some(400));
        assert_eq!(translate(&compacted, 499, Some((500, 400))), Some(1), "the group has rewound");
        let recreated = history(&[(0, 0), (1000, 900), (1001, 0), (1200, 199), (5000, 3999)]);
        assert_eq!(translate(&recreated, 1100, Some((1000, 900))), Some(1));
        assert_eq!(translate(&recreated, 1000, Some((1000, 900))), None);
    }

    #[test]
    fn old_copies_are_used_until_the_task_has_caught_up() {
        let mut history =
            history(&[(0, 0), (500, 500), (1000, 1000), (0, 1001), (600, 1601), (100, 1602), (700, 2202)]);
        assert_eq!([550, 900].map(|offset| translate(&history, offset, None)), [Some(501), Some(501)]);
        history.add(OffsetSync { upstream: 1000, downstream: 2502 });
        assert_eq!([550, 900].map(|offset| translate(&history, offset, None)), [Some(1603), Some(2203)]);
    }

    #[test]
    fn copies_of_a_recreated_topic_replace_those_of_the_old_one() {
        let mut history = history(&[(0, 0), (9000, 9000), (0, 9001), (500, 9501)]);
        assert!(history.needs_source_end());
        history.set_source_end(501);
        assert_eq!((history.is_recopying(), translate(&history, 400, None)), (false, Some(9002)));
        history.add(OffsetSync { upstream: 100, downstream: 9502 });
        history.set_source_end(501);
        assert_eq!((history.needs_source_end(), translate(&history, 101, None)), (false, Some(9002)));
    }

    #[test]
    fn thinning_bounds_both_memory_and_repeated_records() {
        let history = history(&(0..20_000).map(|index| (index * 100, index * 100)).collect::<Vec<_>>());
        assert!(history.syncs.len() < SYNCS_MAX);
        for offset in (0..2_000_000).step_by(997) {
            let repeated = offset - translate(&history, offset, None).unwrap();
            assert!((0..=100.max((2_000_000 - offset) / 2)).contains(&repeated), "{offset}: {repeated}");
        }
    }

    /// Simulates gaps in both partitions, restarts of both connectors, lost offset syncs, and a group that rewinds.
    #[test]
    fn translation_never_skips_an_unconsumed_record() {
        let mut translations = 0;
        for seed in 0..20 {
            let mut random = fastrand::Rng::with_seed(seed);
            let source: Vec<i64> = (0..1500).filter(|_| random.u8(..10) > 0).collect();
            // The downstream offset of each source record's latest copy.
            let mut copies = vec![0; source.len()];
            // `synced` is the number of records that the offset syncs are known to cover.
            let (mut next, mut synced, mut downstream) = (0, 0, 0);
            let (mut history, mut checkpoint, mut group) = (SyncHistory::default(), None, 0);
            while next < source.len() {
                downstream += random.i64(1..3);
                copies[next] = downstream;
                if random.u8(..3) > 0 {
                    history.add(OffsetSync { upstream: source[next], downstream });
                    synced = synced.max(next + 1);
                }
                next += 1;
                match random.u16(..1000) {
                    0..5 => next -= random.usize(..=next.min(50)),
                    5 => {
                        let syncs = history.syncs.last().copied().into_iter().collect();
                        history = SyncHistory { syncs, ..SyncHistory::default() };
                        synced = 0;
                    }
                    6..10 => group = random.i64(0..=group),
                    10..100 => group += random.i64(0..25),
                    _ => continue,
                }
                let first_unconsumed = source.partition_point(|offset| *offset < group);
                let unconsumed = copies.get(first_unconsumed..next.max(synced)).unwrap_or_default();
                let limit = unconsumed.iter().copied().min().unwrap_or(downstream + 1);
                checkpoint = history.translate(group, checkpoint);
                assert!(checkpoint.is_none_or(|it| it.downstream <= limit), "seed {seed}: {checkpoint:?} > {limit}");
                translations += usize::from(checkpoint.is_some());
            }
        }
        assert!(translations > 1000, "{translations}");
    }
}
