//! Computes which leases this worker has and when they expire.
//!
//! Each renewal sets two limits:
//!
//! * The control plane may make decisions for one fence timeout. `has_lease` and `is_leased` test this limit.
//! * Units may run for the lease duration that this worker advertises in its member record, which may be shorter.
//!   `lease_deadline` returns this limit. Task runners check it against the clock themselves, so the control plane need
//!   not act when only this limit has passed.
//!
//! An extended lease (see `extended_lease`) moves the second limit, and keeps units from being suspended at the first.

use super::super::appends::CONFIG_PARTITION;
use super::super::member::Millis;
use super::ControlPlane;

/// The partitions that a lease covers.
#[derive(Debug, Clone, Copy)]
pub(super) enum LeaseScope {
    /// The config topic.
    Config,
    /// One status partition and the config topic, as needed to run that partition's units.
    Status(i32),
    /// All partitions.
    All,
    /// All partitions, ignoring unacknowledged writes to status partitions.
    FollowingLog,
}

impl ControlPlane {
    /// Returns the time until which started units of this status partition may run, or `None` if they may not run.
    ///
    /// The caller passes this deadline to the task runners after each step, and revokes it for a unit when
    /// [`Action::StopUnit`](super::super::Action::StopUnit) requests a hard stop. The runners compare it with the clock
    /// themselves, so units stop on time even if the caller is stuck.
    pub fn lease_deadline(&self, partition: i32) -> Option<Millis> {
        self.ordinary_deadline(partition).max(self.extension_end(partition))
    }

    /// Like [`lease_deadline`](Self::lease_deadline), without an extension.
    pub(super) fn ordinary_deadline(&self, partition: i32) -> Option<Millis> {
        self.membership.incarnation()?;
        let until = self.lease_end(LeaseScope::Status(partition))?;
        let is_rule_enabled = self.rules.lease() && self.rules.advertised_lease();
        let advertised = self.membership.lease_ms(self.rules).filter(|_| is_rule_enabled);
        let caught_up_at = self.lease.caught_up_at(partition)?;
        Some(advertised.map_or(until, |lease_ms| until.min(caught_up_at.plus(lease_ms))))
    }

    /// Returns whether this worker is a member and has a lease for the config topic and every status partition.
    pub fn is_leased(&self, now: Millis) -> bool {
        self.membership.incarnation().is_some() && self.has_lease(LeaseScope::All, now)
    }

    /// Like [`is_leased`](Self::is_leased), but ignores status partitions that do not acknowledge writes, because they
    /// may be unwritable for every worker.
    pub fn is_following_log(&self, now: Millis) -> bool {
        self.membership.incarnation().is_some() && self.has_lease(LeaseScope::FollowingLog, now)
    }

    /// Returns whether this worker's view of the config topic is recent, even if it is not a member.
    pub fn has_current_view(&self, now: Millis) -> bool {
        self.has_lease(LeaseScope::Config, now)
    }

    /// Like [`is_following_log`](Self::is_following_log), but also true while the lease is extended.
    ///
    /// Slow responses can extend a lease forever, but this worker then never starts the units that are assigned to it.
    /// An extension therefore counts only for a limited time, after which members with a lease evict this one.
    pub fn has_any_lease(&self, now: Millis) -> bool {
        let is_brief = now.since(self.followed_log_at) < self.extension.limit_ms();

        self.is_following_log(now) || (is_brief && self.extension_limit(now).is_some())
    }

    /// Returns whether the started units of this status partition need not be suspended.
    pub(super) fn may_run(&self, partition: i32, now: Millis) -> bool {
        self.has_lease(LeaseScope::Status(partition), now) || self.extension_end(partition) > Some(now)
    }

    pub(super) fn has_lease(&self, scope: LeaseScope, now: Millis) -> bool {
        self.lease_end(scope).is_some_and(|until| now < until)
    }

    fn lease_end(&self, scope: LeaseScope) -> Option<Millis> {
        let (caught_up_at, append_started_at) = match scope {
            LeaseScope::Config => (self.lease.config_caught_up_at(), self.oldest_append(CONFIG_PARTITION)),
            LeaseScope::Status(partition) => (self.lease.caught_up_at(partition), self.oldest_append(Some(partition))),
            LeaseScope::All => {
                (self.lease.all_caught_up_at(), earliest(self.oldest_append(CONFIG_PARTITION), self.appends.oldest()))
            }
            LeaseScope::FollowingLog => (self.lease.all_caught_up_at(), self.oldest_append(CONFIG_PARTITION)),
        };
        // Only tests disable this rule, to show that a unit runs twice without it.
        if !self.rules.lease() {
            return caught_up_at.map(|_| Millis(u64::MAX));
        }
        // Java workers ignore claims, so they may be running any unit.
        if self.membership.has_java_workers() {
            return None;
        }
        self.lease.expiry(caught_up_at, append_started_at)
    }

    /// Returns the start time of the oldest unacknowledged append that counts against a partition's lease. Appends to
    /// the config topic count against every partition.
    pub(super) fn oldest_append(&self, partition: Option<i32>) -> Option<Millis> {
        // The herder's own writes count only while this worker is a member. A non-member runs nothing, and needs a
        // lease in order to join.
        let caller_since = self.oldest_caller_append.filter(|_| self.membership.incarnation().is_some());
        let config_since = earliest(caller_since, self.appends.oldest_in(CONFIG_PARTITION));
        partition.map_or(config_since, |_| earliest(config_since, self.appends.oldest_in(partition)))
    }

    /// Returns the time until which the unit's current holder may keep running it if its claim is replaced now.
    pub(super) fn holder_runs_until(&self, unit: &str, now: Millis) -> Millis {
        let Some(held) = self.units.get(unit).and_then(|state| state.record.holder()) else { return now };
        // Without a config topic lease the advertised durations may be outdated, so wait for the full fence timeout.
        let until = match self.has_lease(LeaseScope::Config, now) {
            true => self.advertised_leases.runs_until(held, now, self.fence_wait_ms),
            false => now.plus(self.fence_wait_ms),
        };

        if self.rules.promise_wait() { until.max(self.promises.expiry(held.incarnation)) } else { until }
    }
}

fn earliest(a: Option<Millis>, b: Option<Millis>) -> Option<Millis> {
    [a, b].into_iter().flatten().min()
}
