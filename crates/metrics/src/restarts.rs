//! Exposes per-connector metrics for automatic restarts (`restart.policy`). A unit's circuit breaker opens when it has
//! failed too often, which stops its restarts.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};
use prometheus::proto::{MetricFamily, MetricType};

use super::series::{AUTOMATIC_RESTARTS, OPEN_BREAKERS, RESTARTS_WAITING};
use super::{Metrics, family, integer_sample, label};

/// Counts a connector's failed units on this worker by restart state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FailedUnitCounts {
    /// Units that are waiting to be restarted.
    pub waiting: u64,
    /// Units whose circuit breaker is open, so they will not be restarted.
    pub open: u64,
}

#[derive(Default)]
struct ConnectorRestarts {
    units: FailedUnitCounts,
    /// Restart counts, by the phase in which the unit failed.
    restarts: BTreeMap<&'static str, u64>,
}

/// The restart metrics of each connector on this worker. A connector is added when one of its units fails under a
/// restart policy.
#[derive(Default)]
pub(super) struct Restarts(Mutex<BTreeMap<String, ConnectorRestarts>>);

impl Restarts {
    fn connectors(&self) -> MutexGuard<'_, BTreeMap<String, ConnectorRestarts>> {
        self.0.lock()
    }

    pub(super) fn families(&self) -> Vec<MetricFamily> {
        let connectors = self.connectors();
        let connector_label = |name: &str| label("connector", name);
        let restarts = connectors.iter().flat_map(|(name, connector)| {
            let by_phase = connector.restarts.iter();
            by_phase.map(|(phase, count)| {
                integer_sample(MetricType::COUNTER, vec![connector_label(name), label("phase", phase)], *count)
            })
        });
        let restarts = restarts.collect();
        let gauge = |value: fn(&FailedUnitCounts) -> u64| {
            let gauges = connectors.iter();
            gauges
                .map(|(name, connector)| {
                    integer_sample(MetricType::GAUGE, vec![connector_label(name)], value(&connector.units))
                })
                .collect()
        };
        vec![
            family(AUTOMATIC_RESTARTS.0, AUTOMATIC_RESTARTS.1, MetricType::COUNTER, restarts),
            family(RESTARTS_WAITING.0, RESTARTS_WAITING.1, MetricType::GAUGE, gauge(|units| units.waiting)),
            family(OPEN_BREAKERS.0, OPEN_BREAKERS.1, MetricType::GAUGE, gauge(|units| units.open)),
        ]
    }
}

impl Metrics {
    /// Counts an automatic restart of one of the connector's units. `phase` is the phase in which the unit failed.
    pub fn count_automatic_restart(&self, connector: &str, phase: &'static str) {
        let mut connectors = self.shared.restarts.connectors();
        *connectors.entry(connector.to_owned()).or_default().restarts.entry(phase).or_default() += 1;
    }

    /// Updates the counts of a connector's failed units. The series are created at the first failure. `None` means that
    /// the connector has no units on this worker, and removes the series and its tasks' error counters.
    pub fn set_failed_unit_counts(&self, connector: &str, units: Option<FailedUnitCounts>) {
        if units.is_none() {
            self.shared.errors.forget(connector);
        }
        let mut connectors = self.shared.restarts.connectors();
        match (units, connectors.get_mut(connector)) {
            (None, Some(_)) => _ = connectors.remove(connector),
            (Some(units), Some(known)) => known.units = units,
            (Some(units), None) if units != FailedUnitCounts::default() => {
                connectors.insert(connector.to_owned(), ConnectorRestarts { units, restarts: BTreeMap::new() });
            }
            (_, None) => {}
        }
    }

    /// Removes all per-connector series and all error counters. Called when no units run on this worker.
    pub fn forget_all_connectors(&self) {
        self.shared.restarts.connectors().clear();
        self.shared.connectors.forget_all();
        self.shared.errors.forget_all();
    }
}
