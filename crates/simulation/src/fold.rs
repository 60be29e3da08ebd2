//! Folds the simulated config topic, that is, applies its records in order to get the current members and connectors.
//!
//! The connectors determine the wanted units, which are those that should run. A task set is identified by the offset
//! at which it was committed.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::log::{ConfigRecord, MemberRecord, TaskSet};
use super::names::{UnitNames, UnitNumber, connector_of, connector_unit, task_of, task_unit, worker_id};
use super::placement::PlacementState;
use connect_cluster::{Departure, Departures, Incarnation, Member, NO_SET, WantedChange};

/// The state stored under a connector name, which may belong to a deleted connector.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct ConnectorState {
    /// The offset and value of the configuration record.
    pub(super) config: Option<(i64, u64)>,
    pub(super) stopped: bool,
    /// The offset and content of the last task set committed under this name, even if the connector was deleted.
    pub(super) task_set: Option<(i64, TaskSet)>,
}

/// The wanted units of a connector: the connector itself, even when stopped, and the tasks of its current set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WantedUnits {
    pub(super) connector: bool,
    pub(super) tasks: u32,
    pub(super) task_set: i64,
}

impl WantedUnits {
    pub(super) const NONE: WantedUnits = WantedUnits { connector: false, tasks: 0, task_set: NO_SET };
}

impl ConnectorState {
    pub(super) fn wanted(&self) -> WantedUnits {
        let task_set = self.task_set.filter(|_| self.config.is_some() && !self.stopped);
        let (tasks, task_set) = task_set.map_or((0, NO_SET), |(commit, task_set)| (task_set.count, commit));
        WantedUnits { connector: self.config.is_some(), tasks, task_set }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct ConfigState {
    /// Keyed by worker number.
    pub(super) members: BTreeMap<usize, Member>,
    pub(super) connectors: BTreeMap<usize, ConnectorState>,
    pub(super) placement: PlacementState,
    /// Unlike the other fields, this one depends on what compaction has removed.
    pub(super) departures: Arc<Departures>,
}

impl ConfigState {
    /// Applies one record.
    pub(super) fn apply(&mut self, offset: i64, record: ConfigRecord) {
        if let ConfigRecord::Placement(request) = record {
            return self.placement.apply(request);
        }

        let Some(connector) = record.connector() else { return self.apply_membership_record(offset, record) };
        let state = self.connectors.entry(connector).or_default();
        match record {
            ConfigRecord::Connector(_, value) => state.config = value.map(|value| (offset, value)),
            ConfigRecord::Stopped(_, stopped) => state.stopped = stopped,
            ConfigRecord::Tasks(_, task_set) => state.task_set = Some((offset, task_set)),
            ConfigRecord::Worker(..)
            | ConfigRecord::Left(..)
            | ConfigRecord::Horizon(_)
            | ConfigRecord::Notice(..)
            | ConfigRecord::Placement(_)
            | ConfigRecord::TestWrite => {}
        }
        // Drop empty entries, so that the state is the same whether or not compaction removed earlier records.
        if *state == ConnectorState::default() {
            self.connectors.remove(&connector);
        }
    }

    fn apply_membership_record(&mut self, offset: i64, record: ConfigRecord) {
        let confirmed = match record {
            ConfigRecord::Worker(worker, record) => {
                self.apply_member(offset, worker, record);
                record.and_then(|record| record.confirms)
            }
            ConfigRecord::Left(worker, incarnation) => {
                self.apply_member(offset, worker, None);
                Some(incarnation)
            }
            ConfigRecord::Horizon(horizon) => {
                return Arc::make_mut(&mut self.departures).apply_horizon(horizon, offset);
            }
            _ => None,
        };

        if let Some(incarnation) = confirmed {
            Arc::make_mut(&mut self.departures).confirm(incarnation);
        }
    }

    fn apply_member(&mut self, offset: i64, worker: usize, record: Option<MemberRecord>) {
        let traits = record.map(|record| record.traits);

        self.placement.traits.remove(&worker);
        self.placement.traits.extend(traits.map(|traits| (worker, traits)));

        let member = record.map(|record| Member {
            id: worker_id(worker),
            incarnation: record.incarnation.unwrap_or(Incarnation(offset)),
            nonce: record.nonce,
            state: record.state,
            settled: record.settled,
            outdated_version: None,
            fence_ms: None,
            lease_ms: Some(record.lease_ms),
            extension_ms: record.extension_ms,
            isolation_ms: record.isolation_ms,
            address: Some(record.address.to_string().into()),
            plugins: None,
            chain_plugins: None,
            profile: record.traits.profile(worker),
            group_id: None,
        });
        let next_incarnation = member.as_ref().map(|member| member.incarnation);
        let previous = match member {
            Some(member) => self.members.insert(worker, member),
            None => self.members.remove(&worker),
        };

        if let Some(Member { incarnation, extension_ms, isolation_ms, address, .. }) = previous
            && Some(incarnation) != next_incarnation
        {
            Arc::make_mut(&mut self.departures).add(Departure {
                incarnation,
                offset,
                extension_ms,
                isolation_ms,
                address,
            });
        }
    }

    pub(super) fn connector(&self, connector: usize) -> ConnectorState {
        self.connectors.get(&connector).copied().unwrap_or_default()
    }

    /// Returns whether the worker is a member with exactly this incarnation.
    pub(super) fn is_member(&self, worker: usize, incarnation: Incarnation) -> bool {
        self.members.get(&worker).is_some_and(|member| member.incarnation == incarnation)
    }

    /// Returns whether any member has this incarnation.
    pub(super) fn has_incarnation(&self, incarnation: Incarnation) -> bool {
        self.members.values().any(|member| member.incarnation == incarnation)
    }

    /// Returns the task set of a wanted unit ([`NO_SET`] for a connector), or `None` if the unit is not wanted.
    pub(super) fn wanted(&self, unit: UnitNumber) -> Option<i64> {
        let wanted = self.connector(connector_of(unit)).wanted();
        match task_of(unit) {
            None => wanted.connector.then_some(NO_SET),
            Some(task) => (task < wanted.tasks).then_some(wanted.task_set),
        }
    }

    /// Returns all wanted units with their task sets.
    pub(super) fn all_wanted(&self) -> Vec<(UnitNumber, i64)> {
        let mut units = Vec::new();
        for (connector, state) in &self.connectors {
            let wanted = state.wanted();
            units.extend(wanted.connector.then_some((connector_unit(*connector), NO_SET)));
            units.extend((0..wanted.tasks).map(|task| (task_unit(*connector, task), wanted.task_set)));
        }
        units
    }
}

/// Returns the changes between two states of a connector's wanted units.
pub(super) fn wanted_changes(
    names: &UnitNames,
    connector: usize,
    before: WantedUnits,
    after: WantedUnits,
) -> Vec<WantedChange> {
    let removed = |unit| WantedChange::Unwanted(names.name(unit).clone());
    let added = |unit, task_set| WantedChange::Wanted(names.unit(unit, task_set));
    let mut wanted_changes = Vec::new();
    if before.connector && !after.connector {
        wanted_changes.push(removed(connector_unit(connector)));
    }
    wanted_changes.extend((after.tasks..before.tasks).map(|task| removed(task_unit(connector, task))));
    if after.connector && !before.connector {
        wanted_changes.push(added(connector_unit(connector), NO_SET));
    }
    // A new set replaces all tasks. Within the same set, only additional tasks are new.
    let first_new_task = if before.task_set == after.task_set { before.tasks } else { 0 };
    wanted_changes.extend((first_new_task..after.tasks).map(|task| added(task_unit(connector, task), after.task_set)));
    wanted_changes
}
