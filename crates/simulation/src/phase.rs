//! Defines the phases of a history, and the single change that is made after the cluster has healed from the faults.

use super::clock::Micros;
use super::placement::PlacementRequest;

/// The phases, in order. A history is idle twice: before and after the change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Faults,
    /// Faults have stopped. `started_at` is when their effects have worn off. The recovery timeout counts from `since`,
    /// which moves forward when a worker joins.
    Healing {
        started_at: Micros,
        since: Micros,
    },
    /// The cluster is healthy, so no action is allowed. `changed` is true in the second idle period, which follows the
    /// change.
    Idle {
        changed: bool,
    },
    /// One change has been made and is taking effect. The recovery timeout counts from `since`.
    Changing {
        since: Micros,
        expected: ExpectedEffect,
    },
    Finished,
}

impl Phase {
    pub(super) fn injects_faults(&self) -> bool {
        *self == Phase::Faults
    }

    /// Restarts the recovery timeout after a worker has joined, because connectors and tasks must move to the new
    /// worker.
    pub(super) fn members_changed(&mut self, now: Micros) {
        if let Phase::Healing { since, .. } | Phase::Changing { since, .. } = self {
            *since = (*since).max(now);
        }
    }
}

/// The exact effect that a change must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ExpectedEffect {
    pub(super) change: Change,
    /// The number of units that must be started or stopped. A worker that joins may take more, to spread tasks.
    pub(super) units: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Join,
    Leave,
    Crash,
    Create,
    Delete,
    /// A connector needs a different number of tasks.
    Tasks,
    /// A worker is drained, or a task is moved.
    Placement(PlacementRequest),
    /// One or all workers cannot reach the brokers for a while.
    Outage,
    /// The brokers take longer than a fence timeout to respond.
    SlowBrokers,
    /// A worker is frozen briefly.
    Pause,
    /// Workers that the deliberate change has left with less than their share take units from the others.
    Rebalance,
}

impl Change {
    /// Returns whether this is passing trouble, which must have no effect.
    pub(super) fn is_trouble(self) -> bool {
        matches!(self, Change::Outage | Change::SlowBrokers | Change::Pause)
    }
}
