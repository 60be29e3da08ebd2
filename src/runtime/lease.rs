//! Shares this worker's lease with the code that runs its units. The herder renews the lease. Each unit compares the
//! expiry time with the clock itself, so that it stops even if the herder hangs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use connect_cluster::Millis;

/// Returns the current time on a clock that keeps running during system suspend, so that leases also expire while the
/// machine sleeps.
pub fn now() -> Millis {
    let time = clock_gettime(ClockId::Boottime);
    Millis(time.tv_sec as u64 * 1000 + time.tv_nsec as u64 / 1_000_000)
}

/// The lease expiry of all units whose records are in the same partition of the status topic. The herder renews it once
/// for all of them.
#[derive(Debug, Clone, Default)]
pub struct PartitionLease(Arc<AtomicU64>);

impl PartitionLease {
    /// Sets the expiry time. `None` means that the units may not run.
    pub fn set(&self, until: Option<Millis>) {
        self.0.store(until.map_or(0, |until| until.0), Ordering::Release);
    }

    /// Creates a lease for one unit, which can be revoked individually.
    pub fn unit_lease(&self) -> Lease {
        Lease { partition: self.clone(), revoked: Arc::default() }
    }
}

/// The lease of one unit. Shared between the herder and the unit's runner.
#[derive(Debug, Clone)]
pub struct Lease {
    partition: PartitionLease,
    revoked: Arc<AtomicBool>,
}

impl Lease {
    /// Permanently revokes the lease, regardless of the partition's lease, because another worker may be running the
    /// unit.
    pub fn revoke(&self) {
        self.revoked.store(true, Ordering::Release);
    }

    pub fn is_revoked(&self) -> bool {
        self.revoked.load(Ordering::Acquire)
    }

    /// Returns whether the unit may run now.
    pub fn is_valid(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Returns the remaining lease time, which is zero if the unit may not run.
    pub fn remaining(&self) -> Duration {
        if self.revoked.load(Ordering::Acquire) {
            return Duration::ZERO;
        }
        Duration::from_millis(self.partition.0.load(Ordering::Acquire).saturating_sub(now().0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_applies_to_all_units_and_revocation_to_one() {
        let partition = PartitionLease::default();
        let (one, other) = (partition.unit_lease(), partition.unit_lease());
        assert!(!one.is_valid() && !other.is_valid());
        let in_a_minute = Some(now().plus(60_000));
        partition.set(in_a_minute);
        assert!(one.is_valid() && other.is_valid());
        one.clone().revoke();
        partition.set(in_a_minute);
        assert!(!one.is_valid() && other.is_valid());
        partition.set(None);
        assert!(!other.is_valid());
    }
}
