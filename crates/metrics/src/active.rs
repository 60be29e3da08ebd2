//! Counts a task's active records. A record is active once it has been read, until Kafka acknowledges it (source) or an
//! offset commit covers it (sink).

use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

type CountFn = dyn Fn() -> u64 + Send + Sync;

/// Derives the active count from the number of records read, so it adds no work per record or batch.
#[derive(Default)]
pub(super) struct ActiveRecords {
    /// The number of records that had been read and were no longer active at the last call to `set`.
    done: AtomicU64,
    /// Counts the records that a source has passed to its Kafka producer and that are not yet acknowledged.
    in_flight: OnceLock<Box<CountFn>>,
}

impl fmt::Debug for ActiveRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Active").field("done", &self.done).finish_non_exhaustive()
    }
}

impl ActiveRecords {
    /// Records that `active` of the `read` records are still active.
    pub(super) fn set(&self, active: u64, read: u64) {
        // `active` can exceed `read`, because a sink counts active offsets and some offsets have no record.
        self.done.store(read.wrapping_sub(active), Relaxed);
    }

    pub(super) fn set_in_flight_counter(&self, count: impl Fn() -> u64 + Send + Sync + 'static) {
        // A task keeps the same producer for its whole run, so this is set only once.
        _ = self.in_flight.set(Box::new(count));
    }

    pub(super) fn get(&self, read: u64) -> u64 {
        // A batch may complete between the two loads, so clamp the difference at 0.
        let held_by_task = (read.wrapping_sub(self.done.load(Relaxed)) as i64).max(0) as u64;
        held_by_task + self.in_flight.get().map_or(0, |count| count())
    }
}
