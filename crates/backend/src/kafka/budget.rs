//! Limits the total bytes in flight on one shared Kafka producer. Each task writes to the producer through its own
//! "handle".
//!
//! All handles share the client's single queue. A few tasks whose partitions are unavailable (no leader, or too few
//! replicas) could fill it and block all the others. Each handle therefore has a fair share: the limit divided by the
//! number of handles. It may always use that share, and may use more only while the total is below the limit. The total
//! never exceeds twice the limit, plus one oversized record per handle.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The in-flight byte budget of one producer.
pub(super) struct InFlightBudget {
    max_bytes: usize,
    reserved_bytes: AtomicUsize,
    handle_count: AtomicUsize,
}

impl InFlightBudget {
    pub(super) fn new(max_bytes: usize) -> InFlightBudget {
        InFlightBudget { max_bytes, reserved_bytes: AtomicUsize::new(0), handle_count: AtomicUsize::new(0) }
    }

    /// Registers a handle.
    pub(super) fn add_handle(&self) {
        self.handle_count.fetch_add(1, Ordering::Relaxed);
    }

    /// Unregisters a handle. Its bytes in flight are still released as usual.
    pub(super) fn remove_handle(&self) {
        self.handle_count.fetch_sub(1, Ordering::Relaxed);
    }

    /// Reserves up to `wanted` bytes for a handle that already has `handle_bytes` bytes in flight. Returns the number
    /// granted.
    pub(super) fn reserve(&self, handle_bytes: usize, wanted: usize) -> usize {
        let share = self.max_bytes / self.handle_count.load(Ordering::Relaxed).max(1);
        let (mut granted, unused_share) = (0, share.saturating_sub(handle_bytes));
        let reserve = |total_reserved: usize| {
            granted = wanted.min(unused_share.max(self.max_bytes.saturating_sub(total_reserved)));
            Some(total_reserved + granted)
        };
        // The update cannot fail, although it may grant zero bytes.
        _ = self.reserved_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, reserve);
        granted
    }

    /// Reserves bytes regardless of the limit.
    pub(super) fn force_reserve(&self, bytes: usize) {
        self.reserved_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Releases bytes that are no longer in flight.
    pub(super) fn release(&self, bytes: usize) {
        self.reserved_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_handles(count: usize) -> InFlightBudget {
        let budget = InFlightBudget::new(100);
        (0..count).for_each(|_| budget.add_handle());
        budget
    }

    #[test]
    fn single_handle_can_use_whole_budget() {
        let budget = with_handles(1);
        assert_eq!(budget.reserve(0, 60), 60);
        assert_eq!(budget.reserve(60, 60), 40);
        assert_eq!(budget.reserve(100, 1), 0);
        budget.release(30);
        assert_eq!(budget.reserve(70, 60), 30);
    }

    #[test]
    fn every_handle_keeps_its_fair_share() {
        let budget = with_handles(4);
        assert_eq!(budget.reserve(0, 1000), 100, "one handle may use the whole unused budget");
        assert_eq!(budget.reserve(0, 10), 10);
        assert_eq!(budget.reserve(10, 1000), 15);
        assert_eq!(budget.reserve(25, 1), 0);
        budget.release(100);
        assert_eq!(budget.reserve(25, 1000), 75);
        budget.remove_handle();
        budget.remove_handle();
        assert_eq!(budget.reserve(0, 1000), 50, "fewer handles means a larger share");
    }

    #[test]
    fn total_never_exceeds_twice_the_limit() {
        let mut rng = fastrand::Rng::with_seed(5);
        for handles in 1..20 {
            let budget = with_handles(handles);
            let mut bytes_per_handle = vec![0; handles];
            for _ in 0..2000 {
                let handle = rng.usize(..handles);
                match rng.bool() {
                    true => bytes_per_handle[handle] += budget.reserve(bytes_per_handle[handle], rng.usize(..80)),
                    false => {
                        let released = rng.usize(..=bytes_per_handle[handle]);
                        budget.release(released);
                        bytes_per_handle[handle] -= released;
                    }
                }
                assert_eq!(budget.reserved_bytes.load(Ordering::Relaxed), bytes_per_handle.iter().sum::<usize>());
                assert!(bytes_per_handle.iter().sum::<usize>() <= 200);
            }
        }
    }
}
