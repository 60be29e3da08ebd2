//! Decides which producers of an exactly-once source must be fenced before its tasks start (Java:
//! `DistributedHerder.doFenceZombieSourceTasks`). Does no I/O.
//!
//! Each task has its own transactional id, and starting the task fences the id's previous holder. That is not enough
//! after the task set changes: a hung task may hold records that a different task in the new set also reads, and could
//! commit them later. All ids of the previous set are therefore fenced before any task of the new set starts reading. A
//! `tasks-fencing-NAME` record then stores how many ids the next set must fence.

use super::cluster_state::ClusterState;
use super::config_records::ConfigRecord;

/// The progress of fencing the previous set's producers before a task set starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FencingState {
    /// Fencing is complete, so the tasks may start.
    Done,
    /// The set is no longer current, so none of its tasks may start.
    Outdated,
    /// Tasks `0..previous_tasks` must be fenced, and then the task count record (`tasks-fencing-NAME`) must be written.
    Required { previous_tasks: u32 },
}

/// Returns the fencing state of the task set that was committed at `commit_offset`.
pub fn fencing_state(state: &ClusterState, connector: &str, commit_offset: i64) -> FencingState {
    let Some(set) = state.task_set(connector).filter(|set| set.commit_offset == commit_offset) else {
        return FencingState::Outdated;
    };
    if !state.is_fencing_pending(connector) {
        return FencingState::Done;
    }
    match state.task_count_record(connector) {
        // A single task reuses the id of its single predecessor, so starting it is enough to fence that id.
        Some(1) if set.count == 1 => FencingState::Required { previous_tasks: 0 },
        previous_tasks => FencingState::Required { previous_tasks: previous_tasks.unwrap_or(0) },
    }
}

/// Returns the task count record to write after fencing, or `None` if it already exists or the set is no longer
/// current.
pub fn fencing_record(state: &ClusterState, connector: &str, commit_offset: i64) -> Option<ConfigRecord> {
    let FencingState::Required { .. } = fencing_state(state, connector, commit_offset) else { return None };
    state.task_set(connector).map(|set| ConfigRecord::TaskCount(connector.to_owned(), set.count))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use connect_api::TimestampType;
    use connect_backend::ConsumerRecord;

    use super::*;
    use crate::fold::fold;

    /// Returns the state after these records, with offsets starting at 0.
    fn state(records: &[(&str, &str)]) -> ClusterState {
        let record = |(offset, (key, value)): (i64, &(&str, &str))| ConsumerRecord {
            partition_index: 0,
            offset,
            timestamp: 0,
            timestamp_type: TimestampType::CreateTime,
            key: Some(Bytes::copy_from_slice(key.as_bytes())),
            value: Some(Bytes::copy_from_slice(value.as_bytes())),
            headers: Vec::new(),
        };
        (0..).zip(records).map(record).fold(ClusterState::default(), |state, record| fold(state, &record).0)
    }

    const CONFIG: &str = r#"{"properties":{"name":"a"}}"#;

    /// Returns a state with a task count record for `previous_tasks` tasks, followed by a new set of `new_tasks`
    /// (0 or 1) tasks.
    fn state_after_resize(previous_tasks: u32, new_tasks: u32) -> ClusterState {
        let counts = [format!(r#"{{"task-count":{previous_tasks}}}"#), format!(r#"{{"tasks":{new_tasks}}}"#)];
        state(&[
            ("connector-a", CONFIG),
            ("tasks-fencing-a", &counts[0]),
            ("task-a-0", CONFIG),
            ("commit-a", &counts[1]),
        ])
    }

    #[test]
    fn previous_set_is_fenced_unless_both_sets_have_one_task() {
        let commit_offset = 3;
        for (previous_tasks, new_tasks, tasks_to_fence) in [(3, 1, 3), (1, 1, 0), (1, 0, 1), (0, 1, 0)] {
            let expected_state = FencingState::Required { previous_tasks: tasks_to_fence };
            assert_eq!(
                fencing_state(&state_after_resize(previous_tasks, new_tasks), "a", commit_offset),
                expected_state,
                "from {previous_tasks} to {new_tasks} tasks"
            );
        }
    }

    #[test]
    fn first_set_fences_nothing_but_writes_task_count() {
        let mut records = vec![("connector-a", CONFIG), ("task-a-0", CONFIG), ("commit-a", r#"{"tasks":1}"#)];
        let first_commit = 2;
        let first = state(&records);
        assert_eq!(fencing_state(&first, "a", first_commit), FencingState::Required { previous_tasks: 0 });
        assert_eq!(fencing_record(&first, "a", first_commit), Some(ConfigRecord::TaskCount("a".into(), 1)));
        records.push(("tasks-fencing-a", r#"{"task-count":1}"#));
        let done = state(&records);
        assert_eq!(
            (fencing_state(&done, "a", first_commit), fencing_record(&done, "a", first_commit)),
            (FencingState::Done, None)
        );
        records.extend([("task-a-0", CONFIG), ("commit-a", r#"{"tasks":1}"#)]);
        let replaced = state(&records);
        assert_eq!(
            (fencing_state(&replaced, "a", first_commit), fencing_record(&replaced, "a", first_commit)),
            (FencingState::Outdated, None)
        );
    }
}
