//! Tracks when each failed unit is due to be restarted.

use std::collections::BTreeSet;

use actix::prelude::*;

use connect_cluster::Millis;
use connect_storage::status_records::UnitId;

/// Units ordered by restart time. They share one timer, because an actor polls all of its timers on every wakeup.
#[derive(Default)]
pub(super) struct RestartSchedule {
    due: BTreeSet<(Millis, UnitId)>,
    /// The deadline and the handle of the timer.
    pub(super) timer: Option<(Millis, SpawnHandle)>,
}

impl RestartSchedule {
    /// Returns the time of the earliest restart.
    pub(super) fn next(&self) -> Option<Millis> {
        self.due.first().map(|(at, _)| *at)
    }

    pub(super) fn add(&mut self, due: Millis, unit: &UnitId) {
        self.due.insert((due, unit.clone()));
    }

    pub(super) fn remove(&mut self, due: Millis, unit: &UnitId) {
        self.due.remove(&(due, unit.clone()));
    }

    /// Removes and returns a unit whose restart is due.
    pub(super) fn take_due(&mut self, now: Millis) -> Option<UnitId> {
        let is_due = self.next().is_some_and(|at| at <= now);
        is_due.then(|| self.due.pop_first()).flatten().map(|(_, unit)| unit)
    }

    #[cfg(test)]
    pub(super) fn contains(&self, unit: &UnitId) -> bool {
        self.due.iter().any(|(_, scheduled)| scheduled == unit)
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.due.is_empty()
    }

    #[cfg(test)]
    pub(super) fn timer_deadline(&self) -> Option<Millis> {
        self.timer.map(|(at, _)| at)
    }
}
