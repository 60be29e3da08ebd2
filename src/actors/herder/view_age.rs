//! Decides whether this worker's view of the internal topics can still be brought up to date by reading on. Does no
//! I/O.
//!
//! A slot's *gap* is the time since the worker was last caught up with that partition. Compaction may remove records
//! that were written during a long gap before the worker reads them, so the view has then *expired*.

use std::time::Duration;

use super::end_offset_tokens::CONFIG_SLOT;
use connect_cluster::Millis;
use connect_storage::topic_log::Retention;
use connect_storage::topics::COMPACTION_LAG_MS;

/// After a longer gap, the topics' settings are read again before the view is trusted.
const SHORT_GAP_MS: u64 = 10_000;

/// An outage alone never expires the view sooner than this, so that units run for all of their extended lease.
const GAP_LIMIT_MIN_MS: u64 = 50_000;

/// How long end offsets are held back while the settings are read. The settings still apply if they arrive later.
const HOLD_MS: u64 = 2_000;

/// The gaps that the topics' settings allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct GapLimits {
    /// After this gap, superseded records may be gone.
    compaction_ms: u64,
    /// After this gap, tombstones may be gone.
    tombstones_ms: u64,
}

impl GapLimits {
    /// The limits for topics that no other process writes to.
    pub(super) const NONE: GapLimits = GapLimits { compaction_ms: u64::MAX, tombstones_ms: u64::MAX };

    /// Only the last record of each key matters in the offsets topic, so it needs no compaction lag.
    pub(super) fn new(config_and_status: [Retention; 2], offsets: Option<Retention>) -> GapLimits {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let settings = config_and_status.iter().flat_map(|topic| [topic.compaction_lag, topic.delete_retention]);
        let lifetimes = config_and_status.into_iter().chain(offsets).map(Retention::tombstone_lifetime);

        GapLimits {
            compaction_ms: settings.map(millis).fold(COMPACTION_LAG_MS, u64::min).max(GAP_LIMIT_MIN_MS),
            tombstones_ms: lifetimes.map(millis).fold(u64::MAX, u64::min),
        }
    }
}

/// Whether a new end offset may be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Trusted,
    /// Not until the topics' settings have been read.
    Unverified,
    Expired {
        gap_ms: u64,
    },
}

#[derive(Clone, Copy)]
struct Slot {
    caught_up_at: Millis,
    /// The oldest and the newest end offset that the reader has not reached, with the times at which they were
    /// requested. On a busy partition, the reader may never reach the newest one.
    targets: [Option<(Millis, i64)>; 2],
}

#[derive(Clone, Copy)]
enum SettingsCheck {
    /// No check is running. The last one started at this time.
    Idle(Option<Millis>),
    /// A check is needed, but has not been started.
    Due,
    /// `gap_ms` is the longest gap that depends on the result.
    Running { started_at: Millis, gap_ms: u64 },
}

pub(super) struct ViewAge {
    slots: Vec<Slot>,
    short_gap_ms: u64,
    pub(super) limits: GapLimits,
    check: SettingsCheck,
}

/// Returns the longest gap that needs no check. With a long fence timeout, gaps up to that time are normal.
pub(super) fn short_gap_ms(fence_ms: u64) -> u64 {
    SHORT_GAP_MS.max(fence_ms)
}

impl ViewAge {
    /// Starts tracking a view that has just been read to the end.
    pub(super) fn new(slots: usize, fence_ms: u64, limits: GapLimits, now: Millis) -> ViewAge {
        let slots = vec![Slot { caught_up_at: now, targets: [None; 2] }; slots];
        ViewAge { slots, short_gap_ms: short_gap_ms(fence_ms), limits, check: SettingsCheck::Idle(None) }
    }

    pub(super) fn add_end_offset(&mut self, slot: usize, requested_at: Millis, end: i64) {
        let targets = &mut self.slots[slot].targets;
        targets[usize::from(targets[0].is_some())] = Some((requested_at, end));
    }

    /// Records the reader's positions, in slot order.
    pub(super) fn update_positions(&mut self, positions: impl Iterator<Item = i64>) {
        for (slot, position) in self.slots.iter_mut().zip(positions) {
            while let Some((requested_at, _)) = slot.targets[0].filter(|(_, end)| *end <= position) {
                slot.caught_up_at = slot.caught_up_at.max(requested_at);
                slot.targets = [slot.targets[1], None];
            }
        }
    }

    /// Returns when the worker was last caught up with the config topic, and with all partitions.
    pub(super) fn caught_up_times(&self) -> Option<(Millis, Millis)> {
        Some((self.slots.get(CONFIG_SLOT)?.caught_up_at, self.slots.iter().map(|slot| slot.caught_up_at).min()?))
    }

    /// Returns a slot's gap if it is too long whatever the topics' current settings are.
    pub(super) fn excessive_gap_ms(&self, slot: usize, now: Millis) -> Option<u64> {
        let gap_ms = now.since(self.slots.get(slot)?.caught_up_at);
        (gap_ms > self.limits.compaction_ms).then_some(gap_ms)
    }

    /// Judges a slot that has a new end offset.
    pub(super) fn judge(&mut self, slot: usize, now: Millis) -> Verdict {
        let gap_ms = now.since(self.slots[slot].caught_up_at);
        if gap_ms <= self.short_gap_ms || self.limits == GapLimits::NONE {
            return Verdict::Trusted;
        }
        if gap_ms > self.limits.compaction_ms {
            return Verdict::Expired { gap_ms };
        }

        match &mut self.check {
            SettingsCheck::Idle(Some(started_at)) if now.since(*started_at) <= SHORT_GAP_MS => {}
            SettingsCheck::Idle(_) | SettingsCheck::Due => {
                self.check = SettingsCheck::Due;
                return Verdict::Unverified;
            }
            SettingsCheck::Running { started_at, gap_ms: longest_ms } => {
                *longest_ms = gap_ms.max(*longest_ms);
                if now.since(*started_at) < HOLD_MS {
                    return Verdict::Unverified;
                }
            }
        }
        self.judge_gap(gap_ms)
    }

    fn judge_gap(&self, gap_ms: u64) -> Verdict {
        match gap_ms > self.limits.tombstones_ms.min(self.limits.compaction_ms) {
            true => Verdict::Expired { gap_ms },
            false => Verdict::Trusted,
        }
    }

    /// Returns whether the caller must read the topics' settings, and then call [`Self::finish_check`].
    pub(super) fn start_check(&mut self, now: Millis) -> bool {
        let is_due = matches!(self.check, SettingsCheck::Due);
        if is_due {
            self.check = SettingsCheck::Running { started_at: now, gap_ms: 0 };
        }
        is_due
    }

    /// Applies the current limits, also to the gaps that were let through while they were being read.
    pub(super) fn finish_check(&mut self, limits: GapLimits) -> Verdict {
        self.limits = limits;
        let SettingsCheck::Running { started_at, gap_ms } = self.check else { return Verdict::Trusted };

        self.check = SettingsCheck::Idle(Some(started_at));
        self.judge_gap(gap_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_S: u64 = 86_400;

    fn retention(lag_s: u64, delete_s: u64) -> Retention {
        Retention { compaction_lag: Duration::from_secs(lag_s), delete_retention: Duration::from_secs(delete_s) }
    }

    fn limits(lag_s: u64, delete_s: u64) -> GapLimits {
        GapLimits::new([Retention::default(), retention(lag_s, delete_s)], None)
    }

    /// Returns a view that was caught up at time 0, and whose check starts at `now`.
    fn checking_at(now: Millis) -> ViewAge {
        let mut view = ViewAge::new(2, 1000, limits(60, DAY_S), Millis(0));
        assert_eq!(view.judge(1, now), Verdict::Unverified);
        assert!(view.start_check(now) && !view.start_check(now));
        view
    }

    #[test]
    fn outage_expires_the_view_after_50_to_60_seconds() {
        for (lag_s, delete_s, limit_ms) in [(600, DAY_S, 60_000), (55, DAY_S, 55_000), (60, 52, 52_000), (0, 1, 50_000)]
        {
            let view = ViewAge::new(2, 1000, limits(lag_s, delete_s), Millis(0));
            assert_eq!(view.excessive_gap_ms(0, Millis(limit_ms)), None);
            assert_eq!(view.excessive_gap_ms(0, Millis(limit_ms + 1)), Some(limit_ms + 1));
        }
    }

    #[test]
    fn short_gap_needs_no_check() {
        for (fence_ms, limits, gap_ms) in
            [(1000, limits(0, 1), 10_000), (30_000, limits(0, 1), 30_000), (1000, GapLimits::NONE, DAY_S * 1000)]
        {
            let mut view = ViewAge::new(2, fence_ms, limits, Millis(0));
            assert_eq!(view.judge(0, Millis(gap_ms)), Verdict::Trusted);
            assert!(!view.start_check(Millis(gap_ms)));
        }
    }

    #[test]
    fn longer_gap_expires_the_view_only_if_tombstones_may_be_gone() {
        let (now, expired) = (Millis(20_000), Verdict::Expired { gap_ms: 20_000 });
        let short_offsets = GapLimits::new([Retention::default(); 2], Some(retention(0, 19)));

        for (current, verdict) in [
            (limits(0, DAY_S), Verdict::Trusted),
            (limits(60, 1), Verdict::Trusted),
            (limits(0, 1), expired),
            (short_offsets, expired),
        ] {
            let mut view = checking_at(now);
            assert_eq!(view.finish_check(current), Verdict::Trusted);
            assert_eq!(view.judge(1, now), verdict, "{current:?}");
        }
    }

    #[test]
    fn slow_check_delays_recovery_briefly_and_still_counts() {
        let mut view = checking_at(Millis(20_000));
        assert_eq!(view.judge(1, Millis(21_999)), Verdict::Unverified);
        assert_eq!(view.judge(1, Millis(22_000)), Verdict::Trusted);
        assert_eq!(view.finish_check(limits(0, 1)), Verdict::Expired { gap_ms: 22_000 });
    }

    #[test]
    fn old_check_is_repeated() {
        let mut view = checking_at(Millis(20_000));
        view.finish_check(limits(60, DAY_S));
        assert_eq!(view.judge(1, Millis(30_001)), Verdict::Unverified);
    }

    #[test]
    fn reader_that_is_always_slightly_behind_keeps_catching_up() {
        let mut view = ViewAge::new(2, 1000, limits(60, DAY_S), Millis(0));
        for second in 1..=100 {
            for slot in 0..2 {
                view.add_end_offset(slot, Millis(second * 1000), second as i64);
            }
            view.update_positions([second as i64, second as i64 - 3].into_iter());
        }

        let (config, all) = view.caught_up_times().unwrap();
        assert!(config == Millis(100_000) && (94_000..=97_000).contains(&all.0), "{config:?} {all:?}");
    }
}
