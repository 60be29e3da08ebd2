//! Stores the request to restart a sink's failed tasks so that they isolate their bad records. It is an ordinary restart
//! record with a header, so Java workers and older releases just restart the tasks.

use super::cluster_state::{ClusterState, Inner, WithOffset};
use super::config_records::{ConfigRecord, RestartRequest};
use connect_backend::ConsumerRecord;

const HEADER: &str = "isolate-until";

/// Returns the record that restarts the failed tasks. Tasks that start before `until_ms` isolate bad records.
pub fn request(connector: &str, until_ms: i64) -> ConfigRecord {
    let restart = RestartRequest { include_tasks: true, only_failed: true, task: None };
    ConfigRecord::Restart(connector.to_owned(), restart).with_header(HEADER, until_ms.to_string().into())
}

impl ClusterState {
    /// Returns the time until which the connector's tasks isolate bad records. A request applies only to the tasks that
    /// existed at that time, and ends with the next restart request.
    pub fn isolate_until_ms(&self, connector: &str) -> Option<i64> {
        let request = self.inner.isolations.get(connector)?;
        (self.task_set(connector)?.commit_offset < request.offset).then_some(request.value)
    }
}

/// Applies the header of a restart record.
pub(super) fn apply_header(state: &mut Inner, connector: &str, record: &ConsumerRecord) {
    let header = record.headers.iter().find(|(name, _)| name == HEADER);
    match header.and_then(|(_, value)| str::from_utf8(value.as_ref()?).ok()?.parse().ok()) {
        Some(value) => state.isolations.insert(connector.into(), WithOffset { value, offset: record.offset }),
        None => state.isolations.remove(connector),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config_writes::{put_tasks, restart};
    use crate::fold::fold_pending;
    use crate::records::RawConfig;

    fn apply(state: &ClusterState, records: &[ConfigRecord]) -> ClusterState {
        records.iter().fold(state.clone(), |state, record| fold_pending(state, &record.encode("configs")))
    }

    #[test]
    fn request_ends_with_new_tasks_or_another_restart() {
        let state = apply(&ClusterState::default(), &[ConfigRecord::Connector("a".into(), Some(RawConfig::new()))]);
        let tasks = put_tasks(&state, "a", vec![RawConfig::new()]);
        let state = apply(&apply(&state, &tasks), &[request("a", 7)]);
        assert_eq!(state.isolate_until_ms("a"), Some(7));
        assert_eq!(apply(&state, &tasks).isolate_until_ms("a"), None);
        assert_eq!(apply(&state, &[restart("a", RestartRequest::default())]).isolate_until_ms("a"), None);
    }
}
