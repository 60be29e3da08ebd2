//! Counts the errors of each task. The counters persist when a task restarts, because an immediate restart would
//! otherwise reset them before the next scrape.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::{Mutex, MutexGuard};

use super::{TaskKey, TaskMetrics, millis};

/// Error counters that match Java's `ErrorHandlingMetrics`. Any error that fails the task is counted too.
#[derive(Debug, Default)]
pub(super) struct RecordErrors {
    /// Failed attempts, including those that were retried.
    pub(super) failures: AtomicU64,
    /// Records that failed permanently, and errors that failed the task.
    pub(super) errors: AtomicU64,
    /// Records skipped under `errors.tolerance=all`.
    pub(super) skipped: AtomicU64,
    pub(super) retries: AtomicU64,
    /// Record errors that were logged.
    pub(super) logged: AtomicU64,
    /// Records sent to the dead letter queue.
    pub(super) dead_letters: AtomicU64,
    /// Records that could not be written to the dead letter queue.
    pub(super) dead_letter_failures: AtomicU64,
    /// Time of the last error, in milliseconds since the Unix epoch.
    pub(super) last_error_ms: AtomicU64,
}

impl RecordErrors {
    fn update_last_error_time(&self) {
        self.last_error_ms.store(millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()), Relaxed);
    }

    /// Counts an error that failed the task, or a record that failed permanently.
    pub(super) fn count_permanent_failure(&self) {
        self.failures.fetch_add(1, Relaxed);
        self.errors.fetch_add(1, Relaxed);
        self.update_last_error_time();
    }
}

impl TaskMetrics {
    /// Counts a failed processing step that will be retried.
    pub fn count_retry(&self) {
        self.errors.failures.fetch_add(1, Relaxed);
        self.errors.retries.fetch_add(1, Relaxed);
    }

    /// Counts a record that is skipped after an error.
    pub fn count_skipped_record(&self) {
        self.errors.count_permanent_failure();
        self.errors.skipped.fetch_add(1, Relaxed);
    }

    /// Counts a record error that was logged.
    pub fn count_logged_error(&self) {
        self.errors.logged.fetch_add(1, Relaxed);
    }

    /// Counts a record that is sent to the dead letter queue.
    pub fn count_dead_letter(&self) {
        self.errors.dead_letters.fetch_add(1, Relaxed);
    }

    /// Counts a record that could not be written to the dead letter queue.
    pub fn count_dead_letter_failure(&self) {
        self.errors.dead_letter_failures.fetch_add(1, Relaxed);
    }
}

/// The error counters of each task that has run on this worker. They are kept while the task's connector or any of its
/// tasks runs on this worker.
#[derive(Default)]
pub(super) struct ErrorsByTask(Mutex<BTreeMap<TaskKey, Arc<RecordErrors>>>);

impl ErrorsByTask {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskKey, Arc<RecordErrors>>> {
        self.0.lock()
    }

    /// Returns the counters of a task, which include its earlier runs.
    pub(super) fn for_task(&self, task: &TaskKey) -> Arc<RecordErrors> {
        self.lock().entry(task.clone()).or_default().clone()
    }

    /// Removes the counters of a connector's tasks. Called once neither it nor any of its tasks runs on this worker.
    pub(super) fn forget(&self, connector: &str) {
        let (first, last) = ((connector.to_owned(), 0), (connector.to_owned(), u32::MAX));
        let mut errors = self.lock();
        let tasks: Vec<TaskKey> = errors.range(first..=last).map(|(task, _)| task.clone()).collect();
        tasks.iter().for_each(|task| _ = errors.remove(task));
    }

    pub(super) fn forget_all(&self) {
        self.lock().clear();
    }
}
