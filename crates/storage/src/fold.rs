//! Folds the config topic, that is, applies its records one by one to a state (Java: `ConsumeCallback` in
//! `KafkaConfigBackingStore`). This module does no I/O. A commit here is the `commit-NAME` record that makes the
//! preceding task records take effect as one task set.
//!
//! There are two differences from Java. A commit that precedes its connector record is applied, because compaction can
//! leave the records in that order. An invalid commit affects no other records.

use std::sync::Arc;

use super::change::Change;
use super::cluster_state::{ClusterState, ConnectorEntry, Inner, MemberEntry, TaskSet, WithOffset};
use super::config_records::{Commit, ConfigRecord, Fingerprint, MemberRecord, is_write_lock_key};
use super::delegated_writes::header;
use super::records::RecordError;
use super::write_lease::is_lease_key;
use super::write_lock_queue::WITHDRAWAL_HEADER;
use super::{departures, isolation, offset_moves, replays};
use connect_api::TimestampType;
use connect_backend::{ConsumerRecord, ProducerRecord};

/// Describes a record that was ignored or only partly applied.
pub type FoldIssue = RecordError;

/// Returns the state after applying `record`. A record that cannot be decoded is reported and only advances the offset.
pub fn fold(mut state: ClusterState, record: &ConsumerRecord) -> (ClusterState, Vec<FoldIssue>) {
    let inner = Arc::make_mut(&mut state.inner);
    inner.next_offset = record.offset + 1;
    if !record.key.as_deref().is_some_and(|key| is_write_lock_key(key) || is_lease_key(key)) {
        inner.last_change_end = inner.next_offset;
    }
    let issues = match ConfigRecord::decode(record.offset, record.key.as_ref(), record.value.as_ref()) {
        Ok(decoded) => apply(inner, decoded, record).into_iter().collect(),
        Err(error) => vec![error],
    };
    (state, issues)
}

/// Returns the state after applying a record that is about to be written. Uses the lowest offset that the record can be
/// assigned.
pub(super) fn fold_pending(state: ClusterState, record: &ProducerRecord) -> ClusterState {
    let as_read = ConsumerRecord {
        partition_index: 0,
        offset: state.next_offset(),
        timestamp: -1,
        timestamp_type: TimestampType::CreateTime,
        key: record.key.clone(),
        value: record.value.clone(),
        headers: record.headers.clone(),
    };
    fold(state, &as_read).0
}

fn apply(state: &mut Inner, record: ConfigRecord, source: &ConsumerRecord) -> Option<FoldIssue> {
    let offset = source.offset;
    match record {
        ConfigRecord::Connector(name, Some(config)) => {
            let fingerprint = Fingerprint::from_config(&config);
            let (config, change) = (config.into(), change_of(state, &name, fingerprint, source));
            state.deletions.remove(&*name);
            state.connectors.insert(name.into(), Arc::new(ConnectorEntry { config, fingerprint, offset, change }));
        }
        ConfigRecord::Connector(name, None) => {
            if let Some(change) = deletion_of(state, &name, source) {
                state.deletions.insert(name.as_str().into(), WithOffset { value: Arc::new(change), offset });
            }
            delete_connector(state, &name);
        }
        ConfigRecord::TargetState(name, Some(value)) => {
            replays::apply_header(state, &name, source);
            offset_moves::apply_header(state, &name, source);
            state.target_states.insert(name.into(), WithOffset { value, offset })
        }
        ConfigRecord::TargetState(name, None) => {
            state.replays.remove(&*name);
            state.move_marks.remove(&*name);
            state.target_states.remove(&*name);
        }
        ConfigRecord::Task(name, task, config) => {
            state.deferred.entry(name.into()).or_default().insert(task, Arc::new(config.into()));
        }
        ConfigRecord::Commit(name, commit) => return apply_commit(state, name, commit, offset),
        ConfigRecord::TaskCount(name, value) => state.task_counts.insert(name.into(), WithOffset { value, offset }),
        ConfigRecord::Restart(name, value) => {
            isolation::apply_header(state, &name, source);
            state.restarts.insert(name.into(), WithOffset { value, offset });
        }
        ConfigRecord::SessionKey(value) => state.session_key = Some(Arc::new(WithOffset { value, offset })),
        ConfigRecord::LoggerLevel(namespace, level) => {
            state.logger_levels.insert(namespace.into(), WithOffset { value: level.into(), offset });
        }
        ConfigRecord::Member(id, Some(mut record)) => {
            share_plugin_names(&mut record, state);
            let previous = state.members.insert(id.as_str().into(), Arc::new(MemberEntry { record, offset }));
            departures::apply(state, &id, previous.as_deref(), source);
        }
        ConfigRecord::Member(id, None) => {
            let previous = state.members.remove(&*id);
            departures::apply(state, &id, previous.as_deref(), source);
        }
        ConfigRecord::WriteLock(worker, true) => state.write_lock_queue.enqueue(&worker),
        ConfigRecord::WriteLock(worker, false) if header(source, WITHDRAWAL_HEADER).is_some() => {
            state.write_lock_queue.withdraw(&worker);
        }
        ConfigRecord::WriteLock(worker, false) => state.write_lock_queue.dequeue(&worker),
        ConfigRecord::Placement(placement) => state.placement = Arc::new(placement.unwrap_or_default()),
        ConfigRecord::WithHeader(record, ..) => return apply(state, *record, source),
    }
    None
}

/// Returns the change that wrote a connector record. The repair of an aborted transaction may repeat a record without a
/// header, which is not a new change.
fn change_of(state: &Inner, name: &str, fingerprint: Fingerprint, record: &ConsumerRecord) -> Change {
    Change::from_record(record).unwrap_or_else(|| match state.connectors.get(name) {
        Some(current) if current.change.is_outside && current.fingerprint == fingerprint => current.change.clone(),
        _ => Change::outside(record, state.last_version(name)),
    })
}

/// Returns the change that wrote a connector's tombstone, or `None` if it has no header and deletes nothing.
fn deletion_of(state: &Inner, name: &str, record: &ConsumerRecord) -> Option<Change> {
    Change::from_record(record).or_else(|| {
        let version = state.connectors.get(name)?.change.version;
        Some(Change { version, ..Change::outside(record, 0) })
    })
}

/// Makes members with the same plugins share one set of names. These sets are compared whenever work is assigned, and
/// shared sets can be compared by pointer.
fn share_plugin_names(record: &mut MemberRecord, state: &Inner) {
    for existing in state.members.values().map(|member| &member.record) {
        for (own, existing) in
            [(&mut record.plugins, &existing.plugins), (&mut record.chain_plugins, &existing.chain_plugins)]
        {
            if own == existing {
                own.clone_from(existing);
            }
        }
    }
}

/// Removes a connector and its tasks, but remembers that the log contains a commit for the name. A worker that
/// recreates the connector must then write a new commit. Otherwise, once compaction has removed this tombstone, readers
/// would give the old tasks to the new connector.
fn delete_connector(state: &mut Inner, name: &str) {
    state.connectors.remove(name);
    state.deferred.remove(name);
    if let Some(commit_offset) = state.task_sets.get(name).map(|set| set.commit_offset) {
        let empty_set = TaskSet {
            count: 0,
            configs: Vec::new(),
            commit_offset,
            inconsistent: false,
            applied: None,
            predecessor_commit: Some(commit_offset),
        };
        state.task_sets.insert(name.into(), Arc::new(empty_set));
    }
}

/// Applies the task records that were waiting for this commit, if every task number below `commit.tasks` is present.
/// Extra records left over from a larger set are discarded.
fn apply_commit(state: &mut Inner, name: String, commit: Commit, offset: i64) -> Option<FoldIssue> {
    let mut deferred = state.deferred.remove(&*name).unwrap_or_default();
    let leftover = deferred.split_off(&commit.tasks);
    drop(leftover);
    let missing = (0..commit.tasks).find(|task| !deferred.contains_key(task));
    let applied = commit.config.or_else(|| state.connectors.get(&*name).map(|connector| connector.fingerprint));
    let configs = if missing.is_none() { deferred.into_values().collect() } else { Vec::new() };
    let issue = missing.map(|task| FoldIssue {
        key: format!("commit-{name}"),
        offset,
        reason: format!(
            "the commit lists {} tasks, but the record for task {task} is missing from the log; the connector has \
             no tasks until it starts and rewrites its task configs",
            commit.tasks
        ),
    });
    let set = TaskSet {
        count: commit.tasks,
        configs,
        commit_offset: offset,
        inconsistent: missing.is_some(),
        applied,
        predecessor_commit: commit.predecessor_commit,
    };
    state.task_sets.insert(name.into(), Arc::new(set));
    issue
}

#[cfg(test)]
mod tests;
