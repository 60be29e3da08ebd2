//! Implements the reconfiguration barrier, which ensures that two task sets of one connector never run at the same
//! time.
//!
//! When a worker folds the commit record of a new task set, it stops and releases its units of the old set. This
//! includes claims that have not started yet, and units that it will own again in the new set. Otherwise two workers
//! that own the same units in both sets would wait for each other forever.
//!
//! A unit of the new set starts only when every task of its connector is *quiet*. Quiet means that the task cannot be
//! running for an older set. The rule covers the tasks of both sets, whether or not they have a status record.
//!
//! A unit is never quiet while a previous holder may still be running it (see `ownership`), or while this worker still
//! runs it for an older set. Otherwise it is quiet in three cases:
//!
//! 1. It is held for the new set. Its holder has passed this barrier or is waiting at it.
//! 2. It was released by a worker that had already folded the new commit.
//! 3. It is free, and no worker can still have a lease based on a view in which the old set is current. To rule out
//!    such a lease, this worker waits slightly more than one fence timeout after it sees the old set end, requests the
//!    end offsets, and reads up to them.
//!
//! Without the wait in case 3, a worker that has not read the commit yet could take over an old task from a dead worker
//! while other workers start the new set. Two tasks would then read the same input. The first set of a new connector
//! has no predecessor and does not wait.
//!
//! A worker that has just started cannot tell which sets preceded the sets that it finds. A unit of such an older set
//! may have no status record yet, and a lagging worker may be about to claim it. Before it joins existing members, a
//! worker therefore applies the wait of case 3 to everything that it read at startup. It can skip the wait if a member
//! confirms that these records are old enough (see `control_plane::replacement_age`).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::member::{Millis, NO_SET, OwnershipRecord};
use super::ownership::{LocalState, UnitState};
use super::rules::Rules;

/// The newest task set of each connector, and when the previous set ended.
#[derive(Default)]
pub(super) struct TaskSetTracker {
    sets: BTreeMap<Arc<str>, NewestSet>,
    /// When each removed connector was removed.
    removed_connectors: BTreeMap<Arc<str>, Millis>,
    /// The time of the last fold before the config topic was first read to its end. Any set that was replaced in those
    /// records, including sets removed by compaction, had ended by this time.
    initial_read_at: Millis,
    /// When this worker last saw a set end.
    last_set_ended_at: Millis,
}

#[derive(Debug, Clone, Copy)]
struct NewestSet {
    commit: i64,
    previous_ended_at: Millis,
}

impl TaskSetTracker {
    /// Starts a fold. `initial_read_done` is true if the config topic has already been read to its end.
    pub(super) fn begin_fold(&mut self, now: Millis, initial_read_done: bool) {
        if !initial_read_done {
            self.initial_read_at = now;
        }
    }

    /// Records the newest set of a connector after a fold. Returns whether the set changed.
    pub(super) fn update_newest_set(&mut self, connector: &Arc<str>, newest: Option<i64>, now: Millis) -> bool {
        let before = self.sets.get(connector).copied();
        match (before, newest) {
            (Some(task_set), Some(commit)) if task_set.commit == commit => return false,
            (None, None) => return false,
            (_, None) => {
                self.sets.remove(connector);
                self.removed_connectors.insert(connector.clone(), now);
            }
            (_, Some(commit)) => {
                let removed_at = self.removed_connectors.remove(connector).unwrap_or(self.initial_read_at);
                let previous_ended_at = if before.is_some() { now } else { removed_at.max(self.initial_read_at) };
                self.sets.insert(connector.clone(), NewestSet { commit, previous_ended_at });
            }
        }
        if before.is_some() {
            self.last_set_ended_at = now;
        }
        true
    }

    /// Records that every set whose end has been folded so far ended no later than `at`.
    pub(super) fn backdate(&mut self, at: Millis) {
        let ends = self.sets.values_mut().map(|task_set| &mut task_set.previous_ended_at);
        let ends = ends
            .chain(self.removed_connectors.values_mut())
            .chain([&mut self.initial_read_at, &mut self.last_set_ended_at]);
        ends.for_each(|end| *end = at.min(*end));
    }

    /// Returns when a task set was last replaced, which is when the most recent barrier wait began.
    pub(super) fn last_change_at(&self) -> Millis {
        self.last_set_ended_at.max(self.initial_read_at)
    }

    /// Forgets a removed connector once no lease can be based on a view that still contains it.
    pub(super) fn prune_removed_connectors(&mut self, caught_up_at: Option<Millis>, wait_ms: u64) {
        self.removed_connectors.retain(|_, at| !wait_elapsed(*at, caught_up_at, wait_ms));
    }

    /// Returns the number of tracked connectors, including recently removed connectors.
    pub(super) fn count(&self) -> usize {
        self.sets.len() + self.removed_connectors.len()
    }

    /// Returns the commit offset of the connector's newest set, or [`NO_SET`] if it has none.
    pub(super) fn commit_offset(&self, connector: Option<&Arc<str>>) -> i64 {
        connector.and_then(|connector| self.sets.get(connector)).map_or(NO_SET, |task_set| task_set.commit)
    }

    /// Returns whether every lease based on a view older than this worker's view at startup has expired.
    pub(super) fn startup_wait_elapsed(&self, caught_up_at: Option<Millis>, wait_ms: u64) -> bool {
        wait_elapsed(self.initial_read_at, caught_up_at, wait_ms)
    }

    /// Returns whether every lease based on a view with an older set of the connector has expired. `caught_up_at` is
    /// this worker's caught-up time (see `lease`).
    pub(super) fn wait_elapsed(
        &self,
        connector: Option<&Arc<str>>,
        caught_up_at: Option<Millis>,
        wait_ms: u64,
    ) -> bool {
        let Some(connector) = connector else { return true };
        let ended_at = self
            .sets
            .get(connector)
            .map(|task_set| task_set.previous_ended_at)
            .or_else(|| self.removed_connectors.get(connector).copied());
        ended_at.is_none_or(|ended_at| wait_elapsed(ended_at, caught_up_at, wait_ms))
    }
}

fn wait_elapsed(ended_at: Millis, caught_up_at: Option<Millis>, wait_ms: u64) -> bool {
    caught_up_at.is_some_and(|at| at >= ended_at.plus(wait_ms))
}

/// Returns whether this unit is quiet, and so allows the task set whose commit record is at offset `commit` to start.
/// `wait_elapsed` enables case 3 of the module documentation.
pub(super) fn is_quiet(unit: &UnitState, commit: i64, now: Millis, wait_elapsed: bool, rules: Rules) -> bool {
    if unit.is_contested(now) {
        return false;
    }
    // The ownership record describes other workers. For this worker the local state is more accurate, and also covers
    // units that are still stopping.
    if matches!(unit.local, LocalState::Running(run) if run.task_set < commit) {
        return false;
    }
    let wait_elapsed = wait_elapsed || !rules.barrier_wait();
    match unit.record {
        OwnershipRecord::ConnectNode(fields) if fields.held => fields.task_set >= commit,
        OwnershipRecord::ConnectNode(fields) => fields.config_offset >= commit || wait_elapsed,
        OwnershipRecord::Empty | OwnershipRecord::Java => wait_elapsed,
    }
}

#[cfg(test)]
mod tests {
    use super::super::member::{Incarnation, OwnershipFields};
    use super::super::ownership::LocalRun;
    use super::*;

    const HELD: bool = true;
    const RELEASED: bool = false;

    fn record(held: bool, config_offset: i64, task_set: i64) -> OwnershipRecord {
        OwnershipRecord::ConnectNode(OwnershipFields {
            incarnation: Incarnation(3),
            claim: 1,
            held,
            config_offset,
            task_set,
            worker: 0,
            home_worker: None,
        })
    }

    /// Checks whether a unit with this record is quiet for the task set committed at offset 20.
    fn check(last: OwnershipRecord, wait_elapsed: bool, expected: bool) {
        let mut unit = UnitState::new(Some("c".into()), 0);
        unit.record = last;
        assert_eq!(
            is_quiet(&unit, 20, Millis(5), wait_elapsed, Rules::ALL),
            expected,
            "{last:?}, wait elapsed: {wait_elapsed}"
        );
    }

    #[test]
    fn unit_is_quiet_if_held_for_new_set_released_after_commit_or_wait_elapsed() {
        for wait_elapsed in [false, true] {
            check(record(HELD, 25, 20), wait_elapsed, true);
            check(record(HELD, 19, 10), wait_elapsed, false);
            check(record(HELD, 25, 10), wait_elapsed, false);
            check(record(RELEASED, 20, 10), wait_elapsed, true);
        }
        for last in [record(RELEASED, 19, 10), OwnershipRecord::Java, OwnershipRecord::Empty] {
            check(last, false, false);
            check(last, true, true);
        }
    }

    #[test]
    fn contested_or_locally_stopping_unit_is_not_quiet() {
        let mut unit = UnitState::new(Some("c".into()), 0);
        unit.record = record(HELD, 25, 20);
        unit.contested_until = Some(Millis(6));
        assert!(!is_quiet(&unit, 20, Millis(5), true, Rules::ALL));
        assert!(is_quiet(&unit, 20, Millis(6), true, Rules::ALL));
        unit.local = LocalState::Running(LocalRun { claim: 1, task_set: 10, suspended: false, stop: None });
        assert!(!is_quiet(&unit, 20, Millis(6), true, Rules::ALL));
    }

    /// Folds a state in which the connectors have the given newest sets.
    fn fold(sets: &mut TaskSetTracker, newest: &[(&str, i64)], now: u64, initial_read_done: bool) {
        sets.begin_fold(Millis(now), initial_read_done);
        for connector in ["c", "d"] {
            let commit = newest.iter().find(|(name, _)| *name == connector).map(|(_, commit)| *commit);
            let changed = sets.commit_offset(Some(&connector.into())) != commit.unwrap_or(NO_SET);
            assert_eq!(sets.update_newest_set(&connector.into(), commit, Millis(now)), changed);
        }
    }

    fn has_wait_elapsed(sets: &TaskSetTracker, connector: &str, caught_up_at: u64) -> bool {
        sets.wait_elapsed(Some(&connector.into()), Some(Millis(caught_up_at)), 1100)
    }

    #[test]
    fn wait_starts_at_commit_that_replaced_the_set() {
        let mut sets = TaskSetTracker::default();
        fold(&mut sets, &[("c", 10)], 0, false);
        fold(&mut sets, &[("c", 20)], 5000, true);
        fold(&mut sets, &[("c", 20), ("d", 21)], 6000, true);
        assert_eq!(sets.commit_offset(Some(&"c".into())), 20);
        assert!(!has_wait_elapsed(&sets, "c", 6099));
        assert!(has_wait_elapsed(&sets, "c", 6100));
        assert!(!sets.wait_elapsed(Some(&"c".into()), None, 1100));
        assert!(has_wait_elapsed(&sets, "d", 1100), "a new connector has no older set");
        assert!(sets.wait_elapsed(None, None, 1100), "a connector unit has no sets");
    }

    #[test]
    fn sets_found_at_startup_count_as_just_committed() {
        let mut sets = TaskSetTracker::default();
        fold(&mut sets, &[], 100, false);
        fold(&mut sets, &[("c", 20)], 200, false);
        assert!(!has_wait_elapsed(&sets, "c", 1299));
        assert!(has_wait_elapsed(&sets, "c", 1300));
    }

    #[test]
    fn backdating_shortens_the_wait() {
        let mut sets = TaskSetTracker::default();
        fold(&mut sets, &[("c", 20), ("d", 21)], 200, false);
        fold(&mut sets, &[("c", 22)], 300, true);
        sets.backdate(Millis(250));
        assert!(!has_wait_elapsed(&sets, "c", 1349) && has_wait_elapsed(&sets, "c", 1350));
        assert!(!has_wait_elapsed(&sets, "d", 1349) && has_wait_elapsed(&sets, "d", 1350), "the connector was removed");
        assert!(
            !sets.startup_wait_elapsed(Some(Millis(1299)), 1100) && sets.startup_wait_elapsed(Some(Millis(1300)), 1100),
            "the startup read is older than the backdated time"
        );
        assert_eq!(sets.last_change_at(), Millis(250));
    }

    #[test]
    fn recreated_group_waits_from_its_removal() {
        let mut sets = TaskSetTracker::default();
        fold(&mut sets, &[("c", 10)], 0, false);
        fold(&mut sets, &[], 5000, true);
        assert!(!has_wait_elapsed(&sets, "c", 6099), "a lagging worker may still claim tasks of the removed connector");
        sets.prune_removed_connectors(Some(Millis(6099)), 1100);
        fold(&mut sets, &[("c", 20)], 5500, true);
        assert!(!has_wait_elapsed(&sets, "c", 6099));
        assert!(has_wait_elapsed(&sets, "c", 6100));
        fold(&mut sets, &[], 9000, true);
        sets.prune_removed_connectors(Some(Millis(10_100)), 1100);
        assert!(sets.removed_connectors.is_empty());
    }
}
