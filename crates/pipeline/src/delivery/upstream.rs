//! Keeps the records and the `commit` call that a task gets once its offsets are durable.

use std::collections::{HashMap, VecDeque};

use connect_api::{RecordMetadata, SourceRecord};

use crate::submitted_records::{SubmissionId, SubmittedRecords};

/// A record waiting for `commit_record`. A record that a transformation dropped has no submission id.
pub(super) struct RetainedRecord {
    pub(super) submission_id: Option<SubmissionId>,
    pub(super) record: SourceRecord,
}

/// Pending `commit_record` and `commit` calls, made once the offsets are durable.
#[derive(Default)]
pub(super) struct UpstreamCommits {
    /// Records for `commit_record`, in order. Stays empty unless the task opts in.
    pub(super) retained: VecDeque<RetainedRecord>,
    /// The partition and offset at which Kafka stored each retained record.
    pub(super) record_metadata: HashMap<SubmissionId, RecordMetadata>,
    /// Whether the task's `commit` is due, because a flush has finished since the runner last checked.
    pub(super) commit_due: bool,
    /// Whether the task has started. No callbacks are made before that.
    pub(super) is_started: bool,
}

impl UpstreamCommits {
    pub(super) fn save_metadata(&mut self, submission_id: SubmissionId, metadata: RecordMetadata) {
        if !self.retained.is_empty() {
            self.record_metadata.insert(submission_id, metadata);
        }
    }

    /// If `commit` is due, removes and returns the records whose offsets have become durable.
    pub(super) fn take_durable_records(
        &mut self,
        submitted: &SubmittedRecords,
    ) -> Option<Vec<(SourceRecord, Option<RecordMetadata>)>> {
        if !std::mem::take(&mut self.commit_due) || !self.is_started {
            return None;
        }
        let is_done = |entry: &RetainedRecord| entry.submission_id.is_none_or(|id| submitted.is_durable(id));
        let durable_count = self.retained.iter().take_while(|entry| is_done(entry)).count();
        let with_metadata = |entry: RetainedRecord| {
            let metadata = entry.submission_id.and_then(|submission_id| self.record_metadata.remove(&submission_id));
            (entry.record, metadata)
        };
        Some(self.retained.drain(..durable_count).map(with_metadata).collect())
    }
}
