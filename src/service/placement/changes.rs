//! Checks requests for drains and moves against the state of the config topic, and applies them to the placement
//! record. The functions are pure.

use std::collections::BTreeSet;

use connect_cluster::{Member, MemberState, Pools};
use connect_rest_model::{DrainResponse, PINS_MAX, PinsResponse, TaskMove};
use connect_storage::ClusterState;
use connect_storage::config_records::ConfigRecord;
use connect_storage::placement::{ConnectorPins, PlacementRecord};

use super::members;
use super::problems::list;
use super::replacements::update_replaceable;
use crate::actors::herder::wanted;
use crate::service::errors::connector_not_found;
use crate::service::{HerderError, HerderResult};

/// The maximum number of drained workers, including workers that no longer exist.
const DRAINS_MAX: usize = 1000;

/// The maximum size of the placement record. It is half of Kafka's default limit for a record.
const RECORD_BYTES_MAX: usize = 512 << 10;

/// Returns the placement record without the pins of deleted connectors.
pub(super) fn current_record(state: &ClusterState) -> PlacementRecord {
    let mut record = PlacementRecord::clone(state.placement());
    record.pins.retain(|connector, _| state.pins(connector).is_some());

    record
}

pub(super) fn records_to_write(state: &ClusterState, mut record: PlacementRecord) -> HerderResult<Vec<ConfigRecord>> {
    update_replaceable(state, &mut record);

    if record == **state.placement() {
        return Ok(Vec::new());
    }

    let record = record.into_record();

    if record.value().is_some_and(|value| value.len() > RECORD_BYTES_MAX) {
        return Err(HerderError::Conflict(format!(
            "drains and pins may take at most {} KiB; remove some pins with DELETE /cluster/moves",
            RECORD_BYTES_MAX >> 10
        )));
    }

    Ok(vec![record])
}

/// Returns the members as they will be once all of them have read the placement record.
fn expected_members(state: &ClusterState) -> Vec<Member> {
    let mut members = members(state).to_vec();

    for member in members.iter_mut().filter(|it| it.state != MemberState::Draining) {
        let is_drained = state.placement().is_drained(member.name(), &member.id.0);

        member.state = if is_drained { MemberState::Drained } else { MemberState::Joined };
    }

    members
}

fn find_member<'a>(members: &'a [Member], id_or_name: &str) -> HerderResult<&'a Member> {
    let by_id = members.iter().find(|member| *member.id.0 == *id_or_name);

    by_id.or_else(|| members.iter().find(|member| member.name() == id_or_name)).ok_or_else(|| {
        HerderError::NotFound(format!(
            "there is no worker {id_or_name:?}; GET /cluster/placement lists the workers and the drains"
        ))
    })
}

/// Returns the name under which a drain or pin of this member is stored, provided that it means no other member.
fn unique_name<'a>(members: &[Member], member: &'a Member) -> HerderResult<&'a str> {
    let name = member.name();

    match members.iter().find(|other| other.id != member.id && other.name() == name) {
        Some(other) => Err(HerderError::Conflict(format!(
            "the workers {} and {} both have the name {name}; give each worker its own worker.name",
            member.id, other.id
        ))),
        None => Ok(name),
    }
}

pub(super) fn drain(
    state: &ClusterState,
    record: &mut PlacementRecord,
    worker: &str,
    force: bool,
) -> HerderResult<DrainResponse> {
    let members = expected_members(state);
    let member = find_member(&members, worker)?;
    let name = unique_name(&members, member)?;

    let stranded = connectors_only_on(state, &members, member);

    if !stranded.is_empty() && !force {
        return Err(HerderError::Conflict(format!(
            "{name} is the only worker that can run {}; start another such worker first, or force the drain to stop \
             them",
            list(stranded.iter().map(String::as_str))
        )));
    }

    if record.drains.insert(name.to_owned()) && record.drains.len() > DRAINS_MAX {
        return Err(HerderError::Conflict(format!(
            "at most {DRAINS_MAX} workers can be drained; undo the drains of workers that no longer exist"
        )));
    }

    Ok(DrainResponse { name: name.to_owned(), drained: true, stranded })
}

/// Returns the connectors that this member can run, and no other.
fn connectors_only_on(state: &ClusterState, members: &[Member], member: &Member) -> Vec<String> {
    let units: Vec<_> = state.connectors().map(|(name, entry)| wanted::connector_unit(name, entry)).collect();
    let mut pools = Pools::new(members);
    let mut connectors = Vec::new();

    for unit in &units {
        let pool = pools.pool_of(unit);

        if matches!(pools.members()[pool][..], [only] if only.id == member.id) {
            connectors.push(unit.constraints.connector.clone());
        }
    }

    connectors
}

pub(super) fn undrain(state: &ClusterState, record: &mut PlacementRecord, worker: &str) -> HerderResult<DrainResponse> {
    let members = members(state);
    let was_listed = record.drains.remove(worker);

    let name = match find_member(&members, worker) {
        Ok(member) => {
            record.drains.remove(member.name());
            record.drains.remove(&*member.id.0);

            member.name()
        }
        Err(_) if was_listed => worker,
        Err(error) => return Err(error),
    };

    Ok(DrainResponse { name: name.to_owned(), drained: false, stranded: Vec::new() })
}

pub(super) fn pin(
    state: &ClusterState,
    record: &mut PlacementRecord,
    moves: &[TaskMove],
) -> HerderResult<PinsResponse> {
    if moves.len() > PINS_MAX {
        return Err(HerderError::BadRequest(format!("a request can move at most {PINS_MAX} tasks")));
    }

    let members = expected_members(state);
    let mut seen = BTreeSet::new();
    let mut changed = 0;

    for request in moves {
        let TaskMove { connector, task, .. } = request;

        if !seen.insert((connector, task)) {
            return Err(HerderError::BadRequest(format!("task {task} of {connector} is listed more than once")));
        }

        let (set, worker) = check_move(state, &members, request)?;
        let pins = record.pins.entry(connector.clone()).or_insert_with(|| ConnectorPins { set, ..<_>::default() });
        let before = pins.tasks.insert(*task, worker.to_owned());

        changed += usize::from(before.as_deref() != Some(worker));
    }

    if record.pin_count() > PINS_MAX {
        return Err(HerderError::Conflict(format!(
            "at most {PINS_MAX} tasks can be pinned; remove some pins with DELETE /cluster/moves"
        )));
    }

    Ok(PinsResponse { changed, pins: record.pin_count() })
}

/// Returns the offset of the task's set, and the name of the worker to pin it to.
fn check_move<'a>(state: &ClusterState, members: &'a [Member], request: &TaskMove) -> HerderResult<(i64, &'a str)> {
    let TaskMove { connector, task, to } = request;

    let entry = state.connector(connector).ok_or_else(|| connector_not_found(connector))?;
    let set = state.task_set(connector).filter(|set| (*task as usize) < set.configs.len());
    let set = set.ok_or_else(|| HerderError::NotFound(format!("connector {connector} has no task {task}")))?;

    let member = find_member(members, to)?;
    let unit = wanted::connector_unit(connector, entry);
    let mut pools = Pools::new(members);
    let pool = pools.pool_of(&unit);

    if pools.members()[pool].iter().any(|eligible| eligible.id == member.id) {
        return Ok((set.commit_offset, unique_name(members, member)?));
    }

    let reason = match member.state {
        MemberState::Draining => "it is shutting down",
        MemberState::Drained => "it is drained",
        MemberState::Joined if !unit.constraints.are_labels_on(member) => "it lacks a label in worker.selector",
        MemberState::Joined if unit.constraints.is_excluded_from(member) => {
            "it is not a worker of the connector's team"
        }
        MemberState::Joined => "it lacks one of the connector's plugins",
    };

    Err(HerderError::Conflict(format!("task {task} of {connector} cannot move to {to}, because {reason}")))
}

pub(super) fn unpin(record: &mut PlacementRecord, connector: Option<&str>) -> PinsResponse {
    let before = record.pin_count();

    record.pins.retain(|name, _| connector.is_some_and(|connector| connector != name));

    PinsResponse { changed: before - record.pin_count(), pins: record.pin_count() }
}
