//! Holds what the latest flush of a sink task has shown about the records that `put` accepted.

use std::time::SystemTime;

use connect_api::Backlog;

use super::TaskMetrics;

/// A flush that failed, or that did not confirm all records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IncompleteFlush {
    /// The unconfirmed records.
    pub backlog: Option<Backlog>,
    /// Since when the task has confirmed no records, once that has lasted for several flushes.
    pub unconfirmed_since: Option<SystemTime>,
    /// The error, which may contain secrets, and the time of the first of the consecutive failures.
    pub failure: Option<(String, SystemTime)>,
}

impl TaskMetrics {
    pub fn set_incomplete_flush(&self, flush: Option<IncompleteFlush>) {
        *self.incomplete_flush.lock() = flush.map(Box::new);
    }

    /// Returns the latest flush, unless it confirmed all records.
    pub fn incomplete_flush(&self) -> Option<IncompleteFlush> {
        self.incomplete_flush.lock().as_deref().cloned()
    }
}
