//! Implements the write lock queue, which decides the order when several workers want to write to the config topic at
//! the same time. This module does no I/O.
//!
//! Correctness does not depend on the lock. It comes from the transactional id that all workers share: a worker that
//! takes over the id fences all others. However, a takeover costs a few hundred milliseconds, or half a second if the
//! holder is in a transaction, so workers that keep taking the id from each other make no progress.
//!
//! The write lock tells a worker when it may take over the id. If there are other workers, a worker first joins the
//! queue by appending a `turn-<worker>` record. The log gives all workers the same first-come, first-served order. When
//! its turn comes, the worker holds the lock. Its first transaction includes a tombstone for its record, which dequeues
//! it and starts its [`HOLD_TIME`]. The next worker starts when that time has elapsed, or earlier if the holder
//! releases the lock with a second tombstone. A worker that no longer needs the lock *withdraws* from the queue, which
//! leaves the lock with its holder.
//!
//! The lock is advisory. A worker that ignores it or misjudges the timing only costs another worker a retry. Most
//! changes to a single connector do not need the lock; see [`super::delegated_writes`].

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

/// How long a worker may keep writing, measured from its first transaction. Holding the lock for a while pays off,
/// because a takeover costs about as much as ten transactions.
pub const HOLD_TIME: Duration = Duration::from_millis(100);

/// How long the holder may be idle before it releases the lock to waiting workers. The gaps between back-to-back
/// requests of one client are shorter than this, so the lock is kept across them.
pub const IDLE_TIMEOUT: Duration = Duration::from_millis(30);

/// Extra delay before a worker takes over the id. It lets the current holder see that others are waiting and finish its
/// open transaction.
pub const HANDOVER_GRACE: Duration = Duration::from_millis(30);

/// How long to wait for a queued worker that does not use the lock, because it has died or its records are delayed. The
/// wait must be limited, because a later worker may need the lock in order to evict the dead worker.
pub const SKIP_TIMEOUT: Duration = Duration::from_secs(1);

/// The header of a tombstone that dequeues a worker without making it the holder.
pub const WITHDRAWAL_HEADER: &str = "withdrawn";

/// Stretches a timeout for a group of more than ten members, by a factor of up to three. A premature takeover delays
/// every member, so it costs a large group more than the longer wait does.
pub fn scale_for_group(timeout: Duration, members: usize) -> Duration {
    timeout * members.clamp(10, 30) as u32 / 10
}

/// The workers that are waiting for the write lock, according to the config topic.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct WriteLockQueue {
    waiting: Vec<Arc<str>>,
    /// The number of tombstones that have advanced the queue or released the lock.
    tombstone_count: u64,
    last_holder: Option<Arc<str>>,
    /// Whether the last holder has finished writing before the end of its hold time.
    released_early: bool,
}

impl WriteLockQueue {
    /// Adds a worker to the queue. A worker that is already queued keeps its position.
    pub fn enqueue(&mut self, worker: &str) {
        if !self.waiting.iter().any(|waiting| **waiting == *worker) {
            self.waiting.push(worker.into());
        }
    }

    /// Applies a tombstone, which removes a worker that has acquired the lock or was skipped. A second tombstone from
    /// the last holder releases the lock early.
    pub fn dequeue(&mut self, worker: &str) {
        let count_before = self.waiting.len();
        self.waiting.retain(|waiting| **waiting != *worker);
        let was_queued = self.waiting.len() != count_before;
        let may_be_holder = self.holder().is_none_or(|holder| holder == worker);
        self.released_early = !was_queued && may_be_holder;
        self.tombstone_count += 1;
        // The tombstones of skipped workers precede the holder's tombstone, so the last tombstone identifies the
        // holder.
        self.last_holder = Some(worker.into());
    }

    /// Removes a worker that no longer needs the lock.
    pub fn withdraw(&mut self, worker: &str) {
        // The count restarts the timers of the waiters. Later waiters must not delay skipping a dead first one.
        if self.ahead_of(worker).is_some_and(<[_]>::is_empty) {
            self.tombstone_count += 1;
        }

        self.waiting.retain(|waiting| **waiting != *worker);
    }

    /// Returns a counter that increases with every tombstone that advances the queue or releases the lock.
    pub fn tombstone_count(&self) -> u64 {
        self.tombstone_count
    }

    /// Returns whether the last holder released the lock before the end of its hold time.
    pub fn released_early(&self) -> bool {
        self.released_early
    }

    /// Returns the last worker to acquire the lock, according to the records.
    pub fn holder(&self) -> Option<&str> {
        self.last_holder.as_deref()
    }

    /// Returns whether the last holder is a worker other than `worker`.
    pub fn last_holder_is_other(&self, worker: &str) -> bool {
        self.last_holder.as_ref().is_some_and(|last| **last != *worker)
    }

    /// Returns the waiting workers in queue order.
    pub fn waiting(&self) -> &[Arc<str>] {
        &self.waiting
    }

    /// Returns the workers ahead of `worker`, or `None` if it is not queued.
    pub fn ahead_of(&self, worker: &str) -> Option<&[Arc<str>]> {
        let position = self.waiting.iter().position(|waiting| **waiting == *worker)?;
        Some(&self.waiting[..position])
    }

    pub fn has_other_waiters(&self, worker: &str) -> bool {
        self.waiting.iter().any(|waiting| **waiting != *worker)
    }
}

/// Returns when the lock becomes available after a tombstone. The holder's first tombstone starts its hold time. Its
/// second tombstone (`released_early`) frees the lock at once.
pub fn available_at(tombstone_seen_at: Instant, released_early: bool) -> Instant {
    if released_early { tombstone_seen_at } else { tombstone_seen_at + HOLD_TIME + HANDOVER_GRACE }
}

/// Returns when a worker acquires the lock. `enqueued_at` is when it read its own queue record, and `available` is the
/// result of [`available_at`] for the last tombstone that it saw.
pub fn takeover_at(workers_ahead: usize, members: usize, enqueued_at: Instant, available: Option<Instant>) -> Instant {
    let earliest =
        available.map_or(enqueued_at + HANDOVER_GRACE, |available| available.max(enqueued_at + HANDOVER_GRACE));
    earliest + scale_for_group(SKIP_TIMEOUT, members) * u32::try_from(workers_ahead).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_come_first_served() {
        let mut queue = WriteLockQueue::default();
        for worker in ["b", "a", "c", "a"] {
            queue.enqueue(worker);
        }
        assert_eq!(queue.ahead_of("b"), Some(&[][..]));
        assert_eq!(queue.ahead_of("c"), Some(&["b".into(), "a".into()][..]));
        assert_eq!(queue.ahead_of("d"), None);
        queue.dequeue("b");
        assert_eq!((queue.ahead_of("a"), queue.ahead_of("b")), (Some(&[][..]), None));
        assert!(queue.has_other_waiters("a") && queue.has_other_waiters("b"));
        queue.dequeue("a");
        assert!(!queue.has_other_waiters("c"));
        assert_eq!(queue.tombstone_count(), 2);
        assert!(queue.last_holder_is_other("c") && !queue.last_holder_is_other("a"));
    }

    #[test]
    fn withdrawal_keeps_the_holder_and_counts_only_at_the_head() {
        let mut queue = WriteLockQueue::default();
        ["a", "b", "c"].into_iter().for_each(|worker| queue.enqueue(worker));
        queue.dequeue("a");

        for (worker, count) in [("c", 1), ("b", 2), ("b", 2)] {
            queue.withdraw(worker);
            assert_eq!((queue.holder(), queue.ahead_of(worker), queue.tombstone_count()), (Some("a"), None, count));
        }
    }

    #[test]
    fn only_last_holder_can_release_early() {
        let mut queue = WriteLockQueue::default();
        queue.enqueue("a");
        queue.enqueue("b");
        for (worker, released_early) in
            [("a", false), ("a", true), ("b", false), ("a", false), ("b", false), ("b", true)]
        {
            queue.dequeue(worker);
            assert_eq!(queue.released_early(), released_early, "{worker}: {queue:?}");
        }
        queue.enqueue("b");
        queue.dequeue("b");
        assert!(!queue.released_early(), "a new acquisition is not an early release");
    }

    #[tokio::test(start_paused = true)]
    async fn next_worker_waits_for_hold_time() {
        let enqueued_at = Instant::now();
        let after_tombstone = |tombstone_seen_at, released_early| {
            takeover_at(0, 3, enqueued_at, Some(available_at(tombstone_seen_at, released_early)))
        };
        assert_eq!(takeover_at(0, 3, enqueued_at, None), enqueued_at + HANDOVER_GRACE);
        assert_eq!(after_tombstone(enqueued_at - HOLD_TIME, false), enqueued_at + HANDOVER_GRACE);
        assert_eq!(after_tombstone(enqueued_at + HOLD_TIME, false), enqueued_at + 2 * HOLD_TIME + HANDOVER_GRACE);
        assert_eq!(
            after_tombstone(enqueued_at + HOLD_TIME, true),
            enqueued_at + HOLD_TIME,
            "an early release ends the hold time"
        );
        assert_eq!(after_tombstone(enqueued_at, true), enqueued_at + HANDOVER_GRACE, "the grace period still applies");
        assert_eq!(takeover_at(1, 50, enqueued_at, None), enqueued_at + HANDOVER_GRACE + 3 * SKIP_TIMEOUT);
        assert_eq!(takeover_at(2, 3, enqueued_at, None), enqueued_at + HANDOVER_GRACE + 2 * SKIP_TIMEOUT);
    }
}
