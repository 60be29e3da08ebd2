//! Derives the *wanted* units, which are those that need an owner, from the config topic state. The functions are pure.
//! The control plane, which assigns units to workers, identifies them by opaque names.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::runtime::chain_plugins::chain_plugins;
use connect_backend::partitioner::partition_for_key;
use connect_cluster::{Constraints, Member, NO_SET, Unit, WantedChange, WorkerProfile};
use connect_config::labels::{WORKER_SELECTOR, parse_labels};
use connect_storage::ClusterState;
use connect_storage::cluster_state::{ConnectorEntry, MemberEntry};
use connect_storage::config_records::TargetState;
use connect_storage::records::non_null_settings;
use connect_storage::status_records::{StatusTopicRecord, UnitId};

/// Returns a unit's name in the control plane, which is the key of its status record.
pub(super) fn unit_name(unit: &UnitId) -> Arc<str> {
    // The key is valid UTF-8.
    Arc::from(String::from_utf8_lossy(&unit.key()))
}

/// The inverse of [`unit_name`].
pub(super) fn parse_unit_name(name: &str) -> UnitId {
    let key = bytes::Bytes::copy_from_slice(name.as_bytes());
    // Decode the key as a tombstone, because only the unit is needed.
    match StatusTopicRecord::decode(0, Some(&key), None) {
        Ok(StatusTopicRecord::Status(unit, None)) => unit,
        other => unreachable!("the control plane only uses names created by `unit_name`, but got {name}: {other:?}"),
    }
}

/// Returns the connector that a task belongs to, or `None` if the unit is a connector. The control plane needs this
/// because a connector's tasks are reconfigured together.
pub(super) fn connector_of_task(unit: &UnitId) -> Option<Arc<str>> {
    match unit {
        UnitId::Connector(_) => None,
        UnitId::Task(connector, _) => Some(Arc::from(connector.as_str())),
    }
}

/// Returns the members whose records are at the accepted offsets.
pub(crate) fn members(state: &ClusterState, includes_record_at: impl Fn(i64) -> bool) -> Arc<[Member]> {
    let default_profile = |id: &str| Arc::new(WorkerProfile { name: id.into(), ..WorkerProfile::default() });
    let member = |(id, entry): (&str, &Arc<MemberEntry>)| Member {
        id: id.into(),
        incarnation: entry.incarnation(),
        nonce: entry.record.nonce,
        state: entry.record.state,
        settled: entry.record.settled,
        outdated_version: entry.record.is_outdated().then(|| entry.record.node_version.as_str().into()),
        fence_ms: entry.record.fence_ms,
        lease_ms: entry.record.lease_ms,
        extension_ms: entry.record.extension_ms,
        isolation_ms: entry.record.isolation_ms,
        address: entry.record.address(),
        group_id: (!entry.record.group_id.is_empty()).then(|| entry.record.group_id.as_str().into()),
        plugins: entry.record.plugins.clone(),
        chain_plugins: entry.record.chain_plugins.clone(),
        profile: entry.record.profile.clone().unwrap_or_else(|| default_profile(id)),
    };
    state.members().filter(|(_, entry)| includes_record_at(entry.offset)).map(member).collect()
}

/// Returns whether both states have the same member records. This is cheap, because states share unchanged entries.
pub(super) fn have_same_members(before: &ClusterState, after: &ClusterState) -> bool {
    before.members().map(|(_, entry)| entry).eq(after.members().map(|(_, entry)| entry))
}

/// Returns the status topic partition that holds a unit's record.
pub(super) fn status_partition(unit: &UnitId, status_partitions: usize) -> i32 {
    partition_for_key(&unit.key(), status_partitions as i32)
}

/// Returns a connector's `worker.selector`. References are not resolved, because all workers must see the same value.
pub(crate) fn selector(entry: &ConnectorEntry) -> Option<&str> {
    entry.config.get(WORKER_SELECTOR)?.as_deref()
}

pub(crate) fn constraints(connector: &str, entry: &ConnectorEntry) -> Constraints {
    Constraints { connector: connector.to_owned(), labels: parse_labels(selector(entry).unwrap_or_default()).ok() }
}

pub(super) fn connector_class(entry: &ConnectorEntry) -> &str {
    entry.config.get("connector.class").and_then(Option::as_deref).unwrap_or_default().trim()
}

/// Returns the unit of a connector's instance, without its status partition. Its tasks have the same requirements.
pub(crate) fn connector_unit(connector: &str, entry: &ConnectorEntry) -> Unit {
    // Default converters can be ignored, because a worker does not start without them.
    let default_converters = [None; 3];
    let chain = chain_plugins(&non_null_settings(&entry.config), default_converters);

    Unit {
        name: unit_name(&UnitId::Connector(connector.to_owned())),
        parent_connector: None,
        task_set: NO_SET,
        status_partition: 0,
        plugin: connector_class(entry).into(),
        chain_plugins: chain.iter().map(|chain_plugin| chain_plugin.kind.qualify(&chain_plugin.name)).collect(),
        constraints: Arc::new(constraints(connector, entry)),
        pinned_to: None,
    }
}

/// Returns the units of a connector that need an owner: the connector itself, even if it is stopped, and the tasks of
/// its current task set.
fn wanted(state: &ClusterState, connector: &str, status_partitions: usize) -> Vec<Unit> {
    let Some(entry) = state.connector(connector) else { return Vec::new() };

    let partition = status_partition(&UnitId::Connector(connector.to_owned()), status_partitions);
    let instance = Unit { status_partition: partition, ..connector_unit(connector, entry) };
    let mut wanted = vec![instance.clone()];

    let set = state.task_set(connector).filter(|_| state.target_state(connector) != TargetState::Stopped);
    let Some(set) = set else { return wanted };
    let pins = state.pins(connector);

    for task in (0_u32..).take(set.configs.len()) {
        let unit = UnitId::Task(connector.to_owned(), task);

        wanted.push(Unit {
            name: unit_name(&unit),
            parent_connector: connector_of_task(&unit),
            task_set: set.commit_offset,
            status_partition: status_partition(&unit, status_partitions),
            pinned_to: pins.and_then(|pins| pins.tasks.get(&task)).map(|worker| worker.as_str().into()),
            ..instance.clone()
        });
    }

    wanted
}

/// Returns the connectors whose entries in the placement record differ between two states.
pub(super) fn connectors_with_changed_pins<'a>(before: &'a ClusterState, after: &'a ClusterState) -> BTreeSet<&'a str> {
    if Arc::ptr_eq(before.placement(), after.placement()) {
        return BTreeSet::new();
    }

    let (before, after) = (&before.placement().pins, &after.placement().pins);
    let connectors = before.keys().chain(after.keys());

    connectors.filter(|name| before.get(*name) != after.get(*name)).map(String::as_str).collect()
}

/// Returns the changes to a connector's wanted units between two states.
pub(super) fn changes(
    before: &ClusterState,
    after: &ClusterState,
    connector: &str,
    status_partitions: usize,
) -> Vec<WantedChange> {
    let (before, after) = (wanted(before, connector, status_partitions), wanted(after, connector, status_partitions));
    // Both lists hold the connector and then its tasks in order, so a unit in both lists has the same index.
    let removed = before.get(after.len()..).unwrap_or_default().iter();
    let removed = removed.map(|unit| WantedChange::Unwanted(unit.name.clone())).collect::<Vec<_>>();
    let new = after.into_iter().enumerate().filter(|(index, unit)| before.get(*index) != Some(unit));
    removed.into_iter().chain(new.map(|(_, unit)| WantedChange::Wanted(unit))).collect()
}

/// Returns the offset of the latest record that affects which tasks a connector has: the commit record of its task set,
/// or its target state.
pub(super) fn last_task_change_offset(state: &ClusterState, connector: &str) -> Option<i64> {
    let commit = state.task_set(connector).map(|set| set.commit_offset);
    commit.max(state.target_state_offset(connector))
}

/// Checks whether a connector must regenerate its task configurations, and returns the offset of the record that makes
/// this necessary. Returns `None` if `requested_at` shows that the connector was already asked to do so for that
/// record.
///
/// Tasks are lost if the connector should have some but has none, either because it was stopped and resumed or because
/// the task records are missing from the log.
///
/// The check uses the state rather than its changes, because a running connector may miss a stop and a resume, and then
/// not regenerate its tasks by itself. That happens if both arrive together, or while it has no lease.
///
/// One request per record is enough. New configurations are only rejected while a stop is in effect, and the record
/// that ends the stop triggers another request.
pub(super) fn lost_tasks(state: &ClusterState, connector: &str, requested_at: Option<i64>) -> Option<i64> {
    let lost = state.task_set(connector)?.configs.is_empty() && state.target_state(connector) != TargetState::Stopped;
    // A connector that has no work also has an empty task set. It gets one redundant request and returns an empty list
    // again.
    last_task_change_offset(state, connector).filter(|last| lost && requested_at < Some(*last))
}

#[cfg(test)]
mod tests;
