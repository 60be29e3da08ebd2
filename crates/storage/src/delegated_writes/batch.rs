//! Decides which records the holder of the write lock (the transactional id that all workers share) puts into one
//! transaction. These are its own writes, followed by the writes that other workers have delegated to it. This module
//! does no I/O.

use std::convert::Infallible;

use tokio::time::Instant;

use super::DelegatedWrites;
use crate::cluster_state::ClusterState;
use crate::fold::fold_pending;
use crate::topic_log::{CheckedWriteError, LogError};
use connect_backend::ProducerRecord;

/// Checks one write against a state and returns its records, or `None` if the write is rejected.
pub type WriteCheck = Box<dyn FnMut(&ClusterState) -> Option<Vec<ProducerRecord>> + Send>;

/// The result of one write of a batch.
#[derive(Debug)]
pub enum WriteOutcome {
    /// The write was committed. Holds the offsets of its records.
    Written(Vec<i64>),
    Rejected,
    Failed(CheckedWriteError<Infallible>),
}

/// A worker's own writes for one transaction, after their checks have run.
#[derive(Default)]
pub struct CheckedBatch {
    /// The records of all accepted writes, in order.
    pub records: Vec<ProducerRecord>,
    /// The number of config topic records of each write, or `None` if it was rejected.
    pub counts: Vec<Option<usize>>,
    /// The state that the first check saw.
    initial_state: ClusterState,
}

impl CheckedBatch {
    /// Runs the checks in order. Each one sees `initial_state` plus the records of the writes accepted before it.
    pub fn new<'a>(initial_state: ClusterState, topic: &str, checks: impl Iterator<Item = &'a mut WriteCheck>) -> Self {
        let in_topic = |record: &&ProducerRecord| *record.topic == *topic;
        let (mut state, mut records, mut counts) = (initial_state.clone(), Vec::new(), Vec::new());
        for check in checks {
            let accepted = check(&state);
            counts.push(accepted.as_ref().map(|accepted| accepted.iter().filter(in_topic).count()));
            let accepted = accepted.unwrap_or_default();
            state = accepted.iter().filter(in_topic).fold(state, fold_pending);
            records.extend(accepted);
        }
        CheckedBatch { records, counts, initial_state }
    }

    /// Returns the records of the delegated writes that may follow `records` in the same transaction.
    pub fn delegated(&self, pending: &DelegatedWrites, topic: &str, now: Instant) -> Vec<ProducerRecord> {
        pending.records_to_execute(&self.initial_state, &self.records, topic, now)
    }

    /// Returns the result of each write after the transaction has committed. `offsets` holds the record offsets, or the
    /// error from reading them back. A rejected write is reported as rejected either way.
    pub fn outcomes(&self, offsets: Result<Vec<i64>, LogError>) -> Vec<WriteOutcome> {
        let mut offsets = offsets.map(Vec::into_iter);
        let outcome = |count: &Option<usize>| match (count, &mut offsets) {
            (None, _) => WriteOutcome::Rejected,
            (Some(count), Ok(offsets)) => WriteOutcome::Written(offsets.take(*count).collect()),
            (Some(_), Err(error)) => WriteOutcome::Failed(CheckedWriteError::NotReadBack(error.clone())),
        };
        self.counts.iter().map(outcome).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::config_writes;

    #[test]
    fn rejected_write_is_not_reported_as_written_when_reading_back_fails() {
        let accept = |_: &ClusterState| Some(vec![config_writes::member_tombstone("w").encode("configs")]);
        let mut checks: [WriteCheck; 2] = [Box::new(|_| None), Box::new(accept)];
        let batch = CheckedBatch::new(ClusterState::default(), "configs", checks.iter_mut());
        let timeout = LogError::Timeout { topic: "configs".into(), operation: "reading", timeout: Duration::ZERO };
        let outcomes = batch.outcomes(Err(timeout));
        let is_expected =
            matches!(outcomes[..], [WriteOutcome::Rejected, WriteOutcome::Failed(CheckedWriteError::NotReadBack(_))]);
        assert!(is_expected, "{outcomes:?}");
    }
}
