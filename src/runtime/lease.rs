//! Shares this worker's lease with the code that runs its units. The herder renews the lease. Each unit compares the
//! expiry time with the clock itself, so that it stops even if the herder hangs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use connect_backend::SendPermit;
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
    /// Sets the expiry time. `None` means that the units may not run. A lease that is cut short ends now at the
    /// earliest, because its units have been running until now.
    pub fn set(&self, until: Option<Millis>) {
        let ran_until = self.0.load(Ordering::Acquire).min(now().0);
        self.0.store(until.map_or(ran_until, |until| until.0.max(ran_until)), Ordering::Release);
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

    /// Returns the permit for the unit's records, which expires `grace` after the lease. A revocation does not make it
    /// expire, because the unit's writer is then revoked, which is gentler on the other users of its producer.
    pub fn send_permit(&self, grace: Duration) -> Arc<dyn SendPermit> {
        Arc::new(LeasePermit { lease: self.clone(), grace_ms: grace.as_millis() as u64 })
    }
}

struct LeasePermit {
    lease: Lease,
    grace_ms: u64,
}

impl SendPermit for LeasePermit {
    fn is_valid(&self) -> bool {
        self.lease.is_valid()
    }

    fn has_expired(&self) -> bool {
        now() >= Millis(self.lease.partition.0.load(Ordering::Acquire)).plus(self.grace_ms)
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

    #[test]
    fn permit_expires_a_grace_period_after_the_units_last_ran() {
        let partition = PartitionLease::default();
        let permit = partition.unit_lease().send_permit(Duration::from_secs(5));
        let state = || (permit.is_valid(), permit.has_expired());
        let seconds_ago = |seconds: u64| Some(Millis(now().0 - 1000 * seconds));

        partition.set(seconds_ago(6));
        assert_eq!(state(), (false, true));
        partition.set(None);
        assert_eq!(state(), (false, true), "ending the lease again does not restart the grace period");

        for cut_short in [None, seconds_ago(6)] {
            partition.set(Some(now().plus(35_000)));
            assert_eq!(state(), (true, false));
            partition.set(cut_short);
            assert_eq!(state(), (false, false));
        }
    }
}
