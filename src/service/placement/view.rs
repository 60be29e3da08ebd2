//! Builds the response to `GET /cluster/placement` from the internal topics.

use std::collections::BTreeMap;

use connect_cluster::{Incarnation, Member, Pools, Unit};
use connect_rest_model::{ConnectorPlacement, PlacementView, TaskPlacement, WorkerPlacement};
use connect_storage::ClusterState;
use connect_storage::status_records::UnitId;
use connect_storage::status_store::StatusState;

use super::{members, placement_problem};
use crate::actors::herder::wanted;

pub(super) fn placement_view(
    state: &ClusterState,
    statuses: &StatusState,
    is_visible: impl Fn(&str) -> bool,
) -> PlacementView {
    let members = members(state);
    let ids: BTreeMap<Incarnation, String> = members.iter().map(|it| (it.incarnation, it.id.to_string())).collect();
    let holder = |unit: UnitId| ids.get(&statuses.unit(&unit)?.ownership.holder()?.incarnation).cloned();

    let visible: Vec<_> = state.connectors().filter(|(name, _)| is_visible(name)).collect();
    let units: Vec<Unit> = visible.iter().map(|(name, entry)| wanted::connector_unit(name, entry)).collect();
    let mut pools = Pools::new(&members);
    let mut connectors = Vec::new();

    for ((name, entry), unit) in visible.into_iter().zip(&units) {
        let task = |task| TaskPlacement {
            task,
            worker_id: holder(UnitId::Task(name.to_owned(), task)),
            pinned_to: state.pins(name).and_then(|pins| pins.tasks.get(&task)).cloned(),
        };

        connectors.push(ConnectorPlacement {
            name: name.to_owned(),
            selector: wanted::selector(entry).map(str::to_owned),
            pool: pools.pool_of(unit),
            worker_id: holder(UnitId::Connector(name.to_owned())),
            problem: placement_problem(&members, &unit.constraints).map(|problem| problem.message),
            tasks: (0..).take(state.tasks(name).len()).map(task).collect(),
        });
    }

    PlacementView {
        workers: workers(&members, statuses),
        drains: state.placement().drains.iter().cloned().collect(),
        pools: pools.members().iter().map(|pool| pool.iter().map(|member| member.id.to_string()).collect()).collect(),
        connectors,
    }
}

fn workers(members: &[Member], statuses: &StatusState) -> Vec<WorkerPlacement> {
    let mut held: BTreeMap<(Incarnation, bool), usize> = BTreeMap::new();

    for (unit, status) in statuses.units() {
        if let Some(claim) = status.ownership.holder() {
            *held.entry((claim.incarnation, matches!(unit, UnitId::Task(..)))).or_default() += 1;
        }
    }

    let worker = |member: &Member| {
        let count = |is_task| held.get(&(member.incarnation, is_task)).copied().unwrap_or_default();

        WorkerPlacement {
            worker_id: member.id.to_string(),
            name: member.name().to_owned(),
            labels: member.profile.labels.clone(),
            state: member.state.as_str().to_owned(),
            connectors: count(false),
            tasks: count(true),
        }
    };

    members.iter().map(worker).collect()
}
