//! Models labels, drains and pins, and decides independently of the control plane where a unit may run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::fold::ConfigState;
use super::names::{UnitNumber, connector_of};
use connect_cluster::{Constraints, Labels, MemberState, NamePatterns, Unit, WorkerProfile};

/// The number of values of the label `pool`.
pub(super) const POOLS: u8 = 2;

/// The connector that some workers exclude, as they would the connectors of a team.
const TEAM_CONNECTOR: usize = 0;

/// The settings from which a worker's profile follows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Traits {
    pub(super) zone: u8,
    pub(super) pool: u8,
    pub(super) excludes_team: bool,
}

impl Traits {
    pub(super) fn profile(self, worker: usize) -> Arc<WorkerProfile> {
        let mut labels = pool_label(self.pool);
        labels.insert("zone".to_owned(), self.zone.to_string());

        let excluded = Vec::from_iter(self.excludes_team.then(|| connector_name(TEAM_CONNECTOR)));

        Arc::new(WorkerProfile {
            name: worker_name(worker),
            deployment: None,
            labels,
            excluded: NamePatterns::new(excluded),
            is_loading: false,
            has_slow_link: false,
        })
    }
}

fn pool_label(pool: u8) -> Labels {
    Labels::from([("pool".to_owned(), pool.to_string())])
}

fn worker_name(worker: usize) -> Arc<str> {
    format!("w{worker}").into()
}

fn connector_name(connector: usize) -> String {
    format!("c{connector}")
}

/// An operator's request. Each is a record of its own here, so that it can arrive independently of any other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PlacementRequest {
    /// Drains a worker, or ends its drain.
    Drain(usize, bool),
    /// Pins a task to a worker, or removes its pin.
    Pin(UnitNumber, Option<usize>),
    /// Restricts a connector to a pool, or lifts the restriction.
    Selector(usize, Option<u8>),
}

impl PlacementRequest {
    /// Returns the connector whose units the request changes.
    pub(super) fn connector(self) -> Option<usize> {
        match self {
            PlacementRequest::Drain(..) => None,
            PlacementRequest::Pin(unit, _) => Some(connector_of(unit)),
            PlacementRequest::Selector(connector, _) => Some(connector),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct PlacementState {
    pub(super) drains: BTreeSet<usize>,
    pub(super) pins: BTreeMap<UnitNumber, usize>,
    selectors: BTreeMap<usize, u8>,
    /// The traits of the members.
    pub(super) traits: BTreeMap<usize, Traits>,
}

impl PlacementState {
    pub(super) fn apply(&mut self, request: PlacementRequest) {
        match request {
            PlacementRequest::Drain(worker, true) => _ = self.drains.insert(worker),
            PlacementRequest::Drain(worker, false) => _ = self.drains.remove(&worker),
            PlacementRequest::Pin(unit, Some(worker)) => _ = self.pins.insert(unit, worker),
            PlacementRequest::Pin(unit, None) => _ = self.pins.remove(&unit),
            PlacementRequest::Selector(connector, Some(pool)) => _ = self.selectors.insert(connector, pool),
            PlacementRequest::Selector(connector, None) => _ = self.selectors.remove(&connector),
        }
    }

    /// Adds the constraints and the pin to a unit.
    pub(super) fn constrain(&self, number: UnitNumber, unit: &mut Unit) {
        let connector = connector_of(number);
        let labels = self.selectors.get(&connector).copied().map(pool_label).unwrap_or_default();

        unit.constraints = Arc::new(Constraints { connector: connector_name(connector), labels: Some(labels) });
        unit.pinned_to = self.pins.get(&number).copied().map(worker_name);
    }
}

impl ConfigState {
    pub(super) fn accepting_workers(&self) -> impl Iterator<Item = usize> {
        self.members.iter().filter(|(_, member)| member.state == MemberState::Joined).map(|(worker, _)| *worker)
    }

    /// Returns the workers that may run a unit, whether or not it is pinned.
    pub(super) fn eligible_workers(&self, unit: UnitNumber) -> Vec<usize> {
        let connector = connector_of(unit);

        let is_allowed = |worker: &usize| {
            let Traits { pool, excludes_team, .. } = self.placement.traits[worker];
            let is_in_pool = self.placement.selectors.get(&connector).is_none_or(|required| *required == pool);

            is_in_pool && !(excludes_team && connector == TEAM_CONNECTOR)
        };

        self.accepting_workers().filter(is_allowed).collect()
    }

    /// Returns whether a unit belongs on this worker: the worker is eligible, and no pin in effect names another.
    pub(super) fn may_stay_on(&self, unit: UnitNumber, worker: usize) -> bool {
        let eligible = self.eligible_workers(unit);
        let pin = self.placement.pins.get(&unit).filter(|pin| eligible.contains(pin));

        eligible.contains(&worker) && pin.is_none_or(|pin| *pin == worker)
    }
}
