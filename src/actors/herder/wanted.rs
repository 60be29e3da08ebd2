//! Derives the *wanted* units, which are those that need an owner, from the config topic state. The functions are pure.
//! The control plane, which assigns units to workers, identifies them by opaque names.

use std::sync::Arc;

use crate::runtime::chain_plugins::chain_plugins;
use connect_backend::partitioner::partition_for_key;
use connect_cluster::{Member, NO_SET, Unit, WantedChange};
use connect_storage::ClusterState;
use connect_storage::cluster_state::MemberEntry;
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
pub(super) fn members(state: &ClusterState, includes_record_at: impl Fn(i64) -> bool) -> Arc<[Member]> {
    let member = |(id, entry): (&str, &Arc<MemberEntry>)| Member {
        id: id.into(),
        incarnation: entry.incarnation(),
        nonce: entry.record.nonce,
        state: entry.record.state,
        settled: entry.record.settled,
        fence_ms: entry.record.fence_ms,
        lease_ms: entry.record.lease_ms,
        extension_ms: entry.record.extension_ms,
        address: entry.record.address(),
        group_id: (!entry.record.group_id.is_empty()).then(|| entry.record.group_id.as_str().into()),
        plugins: entry.record.plugins.clone(),
        chain_plugins: entry.record.chain_plugins.clone(),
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

/// Returns the units of a connector that need an owner: the connector itself, even if it is stopped, and the tasks of
/// its current task set.
fn wanted(state: &ClusterState, connector: &str, status_partitions: usize) -> Vec<Unit> {
    let Some(entry) = state.connector(connector) else { return Vec::new() };
    // The tasks need the connector's plugin too.
    let class = entry.config.get("connector.class").and_then(Option::as_deref).unwrap_or_default();
    let plugin: Arc<str> = class.trim().into();
    // Default converters can be ignored, because a worker does not start without them.
    let default_converters = [None; 3];
    let chain_entries = chain_plugins(&non_null_settings(&entry.config), default_converters);
    let chain_plugins: Arc<[String]> =
        chain_entries.iter().map(|chain_plugin| chain_plugin.kind.qualify(&chain_plugin.name)).collect();
    let unit = |unit: UnitId, task_set| Unit {
        name: unit_name(&unit),
        parent_connector: connector_of_task(&unit),
        task_set,
        status_partition: status_partition(&unit, status_partitions),
        plugin: plugin.clone(),
        chain_plugins: chain_plugins.clone(),
    };
    let mut wanted = vec![unit(UnitId::Connector(connector.to_owned()), NO_SET)];
    if let Some(set) = state.task_set(connector)
        && state.target_state(connector) != TargetState::Stopped
    {
        let tasks = (0_u32..).take(set.configs.len());
        wanted.extend(tasks.map(|task| unit(UnitId::Task(connector.to_owned(), task), set.commit_offset)));
    }
    wanted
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
