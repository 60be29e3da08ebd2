//! Tests for deriving the wanted units from the config topic state.

use std::collections::BTreeMap;

use connect_api::TimestampType;

use super::*;
use connect_backend::ConsumerRecord;
use connect_storage::config_records::{Commit, ConfigRecord};
use connect_storage::config_writes;
use connect_storage::fold::fold;
use connect_storage::records::RawConfig;

const PARTITIONS: usize = 3;
const NAMES: [&str; 3] = ["a", "b", "a-0"];

fn apply_record(state: &ClusterState, record: &ConfigRecord) -> ClusterState {
    let (key, value) = (Some(record.key()), record.value());
    let (offset, timestamp, timestamp_type) = (state.next_offset(), -1, TimestampType::CreateTime);
    let record =
        ConsumerRecord { partition_index: 0, offset, timestamp, timestamp_type, key, value, headers: Vec::new() };
    fold(state.clone(), &record).0
}

/// Returns the records for a random user operation on a connector.
fn random_operation(rng: &mut fastrand::Rng, state: &ClusterState, name: &str) -> Vec<ConfigRecord> {
    let config = || [("v".to_owned(), Some(String::new()))].into_iter().collect();
    match rng.u8(0..6) {
        0 => config_writes::delete_connector(name),
        1 => config_writes::put_connector(state, name, config(), None),
        2 => config_writes::put_target_state(state, name, TargetState::Stopped),
        3 => config_writes::put_target_state(state, name, TargetState::Started),
        4 => config_writes::put_tasks(state, name, (0..rng.usize(0..4)).map(|_| config()).collect()),
        // A commit whose task records are missing from the log.
        _ => vec![ConfigRecord::Commit(name.to_owned(), Commit { tasks: 2, config: None, predecessor_commit: None })],
    }
}

#[test]
fn incremental_changes_match_full_recomputation() {
    let mut rng = fastrand::Rng::with_seed(7);
    let (mut state, mut reported, mut change_count) = (ClusterState::default(), BTreeMap::new(), 0);
    for _ in 0..2_000 {
        let name = NAMES[rng.usize(0..NAMES.len())];
        for record in random_operation(&mut rng, &state, name) {
            let after = apply_record(&state, &record);
            let before = std::mem::replace(&mut state, after);
            for change in changes(&before, &state, name, PARTITIONS) {
                change_count += 1;
                match change {
                    WantedChange::Wanted(unit) => _ = reported.insert(unit.name.clone(), unit),
                    WantedChange::Unwanted(name) => assert!(reported.remove(&name).is_some(), "{name} was not wanted"),
                }
            }
            let recomputed = NAMES.iter().flat_map(|name| wanted(&state, name, PARTITIONS));
            assert_eq!(reported, recomputed.map(|unit| (unit.name.clone(), unit)).collect(), "after {record:?}");
        }
    }
    assert!(change_count > 500, "only {change_count} changes");
}

/// Returns the state after applying these writes.
fn state_of(writes: &[fn(&ClusterState) -> Vec<ConfigRecord>]) -> ClusterState {
    let mut state = ClusterState::default();
    for record in writes.iter().flat_map(|write| write(&state.clone())).collect::<Vec<_>>() {
        state = apply_record(&state, &record);
    }
    state
}

fn connector(state: &ClusterState) -> Vec<ConfigRecord> {
    config_writes::put_connector(state, "a", RawConfig::new(), None)
}

fn task(state: &ClusterState) -> Vec<ConfigRecord> {
    config_writes::put_tasks(state, "a", vec![RawConfig::new()])
}

fn stop(state: &ClusterState) -> Vec<ConfigRecord> {
    config_writes::put_target_state(state, "a", TargetState::Stopped)
}

fn pause(state: &ClusterState) -> Vec<ConfigRecord> {
    config_writes::put_target_state(state, "a", TargetState::Paused)
}

fn resume(state: &ClusterState) -> Vec<ConfigRecord> {
    config_writes::put_target_state(state, "a", TargetState::Started)
}

fn incomplete_commit(_: &ClusterState) -> Vec<ConfigRecord> {
    vec![ConfigRecord::Commit("a".into(), Commit { tasks: 2, config: None, predecessor_commit: None })]
}

fn delete(_: &ClusterState) -> Vec<ConfigRecord> {
    config_writes::delete_connector("a")
}

#[test]
fn tasks_are_lost_if_last_commit_is_empty_and_connector_is_not_stopped() {
    for (is_lost, writes) in [
        (false, &[connector as fn(&ClusterState) -> _] as &[_]),
        (false, &[connector, task]),
        (false, &[connector, task, stop]),
        (true, &[connector, task, stop, resume]),
        (true, &[connector, task, stop, pause]),
        (true, &[connector, task, stop, resume, stop, resume]),
        (false, &[connector, task, stop, resume, stop]),
        (false, &[connector, task, stop, resume, task]),
        (true, &[connector, task, incomplete_commit]),
        (false, &[connector, task, stop, resume, delete]),
    ] {
        let state = state_of(writes);
        let lost = lost_tasks(&state, "a", None);
        assert_eq!(lost, last_task_change_offset(&state, "a").filter(|_| is_lost), "{writes:?}");
        // Each record triggers one request. This depends only on the two offsets, not on the records in between.
        let Some(last) = lost else { continue };
        assert_eq!(lost_tasks(&state, "a", Some(last - 1)), Some(last));
        assert_eq!(lost_tasks(&state, "a", Some(last)), None);
    }
}

#[test]
fn connector_and_tasks_require_connector_class() {
    fn orders(state: &ClusterState) -> Vec<ConfigRecord> {
        let config = RawConfig::from([("connector.class".to_owned(), Some(" Orders".to_owned()))]);
        config_writes::put_connector(state, "a", config, None)
    }
    let units = wanted(&state_of(&[orders, task]), "a", PARTITIONS);
    assert_eq!(units.iter().map(|unit| &*unit.plugin).collect::<Vec<_>>(), ["Orders"; 2]);
}

#[test]
fn units_require_their_converters_transformations_and_predicates() {
    fn orders(state: &ClusterState) -> Vec<ConfigRecord> {
        let settings = [
            ("value.converter", " Avro"),
            ("transforms", "mask"),
            ("transforms.mask.type", "a.Mask$Value"),
            ("transforms.mask.predicate", "old"),
            ("predicates", "old"),
            ("predicates.old.type", "IsOld"),
        ];
        let config = settings.map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
        config_writes::put_connector(state, "a", config.into(), None)
    }
    for unit in wanted(&state_of(&[orders, task]), "a", PARTITIONS) {
        assert_eq!(*unit.chain_plugins, ["converter Avro", "transformation a.Mask$Value", "predicate IsOld"]);
    }
}

/// Stopping a connector takes several records, and its tasks appear lost until all of them are read. The connector's
/// response is rejected at that point, so the request must be repeated later.
#[test]
fn task_request_during_stop_is_repeated_after_resume() {
    fn partial_stop(state: &ClusterState) -> Vec<ConfigRecord> {
        config_writes::put_tasks(state, "a", Vec::new())
    }
    let requested = lost_tasks(&state_of(&[connector, task, partial_stop]), "a", None);
    assert!(requested.is_some());
    assert!(lost_tasks(&state_of(&[connector, task, stop, resume]), "a", requested) > requested);
}
