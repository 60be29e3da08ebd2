//! Defines the size of a history, and the time limits derived from it.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::clock::{MS, Micros};
use super::names::{PLUGINS, plugin_of};

/// Selects the faults to inject. Some races are rarely hit while all fault types are active.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FaultFocus {
    /// All fault types. One history in eight uses the faults of [`FaultFocus::TaskSets`] instead.
    Everything,
    /// Mainly faults that disturb task set changes.
    TaskSets,
    /// Live workers are evicted without noticing, and change their lease durations in the meantime.
    Leases,
    /// Workers lose the brokers and run on extended leases, while members come and go and late records arrive. All
    /// notices are lost, so that none makes up for a missing promise.
    Outages,
    /// Like `Outages`, with notices, and with workers that often cannot connect to each other.
    KafkaOnly,
}

/// How often an operator labels and drains workers, and moves tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OperatorActivity {
    #[cfg(test)]
    Never,
    /// In half of the histories.
    Sometimes,
    Always,
}

/// The parameters of a history.
#[derive(Debug, Clone, Copy)]
pub(super) struct SimulationSetup {
    pub(super) workers: usize,
    /// The maximum number of units before the final change.
    pub(super) units: usize,
    /// The fence timeout of all workers, which is the maximum duration of a lease.
    pub(super) fence_ms: u64,
    /// The length of the fault phase.
    pub(super) faults_ms: u64,
    pub(super) focus: FaultFocus,
    /// If true, each worker lacks one of the three plugins, in rotation. The worker that joins at the end does not
    /// publish its plugins.
    pub(super) mixed_plugins: bool,
    pub(super) operator: OperatorActivity,
}

impl SimulationSetup {
    pub(super) const fn new(workers: usize, units: usize) -> Self {
        // The fence timeout is shorter than the default, so that more timeouts elapse in a simulated second.
        SimulationSetup {
            workers,
            units,
            fence_ms: 400,
            faults_ms: 20_000,
            focus: FaultFocus::Everything,
            mixed_plugins: false,
            operator: OperatorActivity::Sometimes,
        }
    }

    /// Returns whether a worker lacks a connector's plugin.
    pub(super) fn lacks_plugin(&self, worker: usize, connector: usize) -> bool {
        self.mixed_plugins && worker < self.workers && (worker + connector).is_multiple_of(PLUGINS)
    }

    /// Returns the plugins that a worker publishes.
    pub(super) fn published_plugins(&self, worker: usize) -> Option<Arc<BTreeSet<String>>> {
        let has_plugin = |connector: &usize| !self.lacks_plugin(worker, *connector);
        (self.mixed_plugins && worker < self.workers)
            .then(|| Arc::new((0..PLUGINS).filter(has_plugin).map(plugin_of).collect()))
    }

    pub(super) fn fence_timeout(&self) -> Micros {
        self.fence_ms * MS
    }

    /// Returns the longest possible lease in true time, which occurs on the slowest clock.
    pub(super) fn longest_lease(&self) -> Micros {
        self.fence_timeout() * 21 / 20
    }

    /// Returns how long a worker waits for another worker's ordinary lease to expire.
    pub(super) fn takeover_wait(&self) -> Micros {
        wait_ms(self.fence_ms) * MS
    }

    /// Returns the maximum time until all units run, once the faults have stopped and all members are present.
    pub(super) fn recovery_timeout(&self) -> Micros {
        (10_000 + 10 * self.fence_ms) * MS
    }
}

/// Returns how long a worker waits for a lease or a promise of this duration to expire.
pub(super) fn wait_ms(duration_ms: u64) -> u64 {
    duration_ms + duration_ms.div_ceil(20) + 50
}
