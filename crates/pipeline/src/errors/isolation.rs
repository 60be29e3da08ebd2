//! Finds the record that makes a sink task fail, so that an operator can skip exactly that record.
//!
//! A bad record normally takes its whole batch down with it. A task that is restarted for isolation reads one record at
//! a time instead. It writes the good records, fails at the bad one, and names it in its status.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use connect_api::sink::Offsets;
use connect_api::{ConnectError, TopicPartition};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{ErrorHandling, Fault};
use crate::failure::Failure;

/// The state of the search in one run of a task.
pub struct BadRecordIsolation {
    /// A task that has not failed by this time returns to normal batches.
    until: Instant,
    /// Whether the latest read was limited to one record.
    is_active: AtomicBool,
    suspect: Mutex<Option<(TopicPartition, i64)>>,
}

impl BadRecordIsolation {
    /// Starts a search that lasts for at most `duration`.
    pub fn new(duration: Duration) -> Self {
        BadRecordIsolation { until: Instant::now() + duration, is_active: true.into(), suspect: Mutex::default() }
    }
}

impl ErrorHandling {
    /// Returns the maximum number of records for the next read.
    pub(crate) fn records_per_read(&self, max_poll_records: usize) -> usize {
        let Some(isolation) = &self.isolation else { return max_poll_records };
        let is_active = Instant::now() < isolation.until;
        isolation.is_active.store(is_active, Ordering::Relaxed);
        if is_active { 1 } else { max_poll_records }
    }

    /// Notes the record whose error is about to fail the task, unless an outage or a setting caused the error.
    pub(crate) fn suspect(&self, partition: &TopicPartition, offset: i64, error: &ConnectError) {
        if let Some(isolation) = self.isolation.as_ref().filter(|_| Fault::classify(error) == Fault::Record) {
            *isolation.suspect.lock() = Some((partition.clone(), offset));
        }
    }

    /// Withdraws the suspect, which must not be offered for skipping.
    pub(crate) fn clear_suspect(&self) {
        if let Some(isolation) = &self.isolation {
            *isolation.suspect.lock() = None;
        }
    }

    /// Returns whether the task is failing at a record that the search has found.
    pub(crate) fn has_isolated_record(&self) -> bool {
        self.isolation.as_ref().is_some_and(|it| it.is_active.load(Ordering::Relaxed) && it.suspect.lock().is_some())
    }

    /// Adds the result of the search to the task's failure. `put` holds the offsets up to which the task has
    /// accepted records. Once the committed offset equals that position, the bad record is the next one to be read.
    pub(crate) fn add_isolation_result(&self, failure: &mut Failure, put: &Offsets) {
        let Some(isolation) = self.isolation.as_ref().filter(|it| it.is_active.load(Ordering::Relaxed)) else { return };
        failure.details.was_isolating = true;

        let suspect = isolation.suspect.lock().clone();
        let found = suspect.and_then(|(partition, offset)| {
            let position = put.get(&partition).filter(|position| **position <= offset)?;
            Some((partition, offset, *position))
        });
        let Some((partition, offset, position)) = found else {
            return failure.prepend_location("could not isolate a bad record");
        };

        let location = format!("isolated the bad record at offset {offset} of {partition} (position {position})");
        failure.prepend_location(&location);
        failure.details.record = Some((partition, offset));
        failure.details.position = Some(position);
    }
}
