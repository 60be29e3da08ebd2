//! Defines test-only switches that disable individual protocol rules, to prove that the tests fail without each rule.
//!
//! Each rule is a method that returns whether the rule is enabled. In normal builds it always returns `true`. The
//! simulator's tests enable the switches through the `switches` Cargo feature.

macro_rules! rules {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// The protocol rules. All are enabled in this build.
        #[cfg(not(any(test, feature = "switches")))]
        #[derive(Debug, Clone, Copy)]
        pub struct Rules;

        #[cfg(not(any(test, feature = "switches")))]
        impl Rules {
            pub(super) const ALL: Rules = Rules;
            $($(#[$doc])* pub(super) const fn $name(self) -> bool { true })*
        }

        /// The protocol rules that are enabled.
        #[cfg(any(test, feature = "switches"))]
        #[derive(Debug, Clone, Copy)]
        pub struct Rules { $($(#[$doc])* pub $name: bool,)* }

        #[cfg(any(test, feature = "switches"))]
        impl Rules {
            pub const ALL: Rules = Rules { $($name: true,)* };
            $(pub(super) const fn $name(self) -> bool { self.$name })*
        }
    };
}

rules! {
    /// A unit runs only while its worker has a lease. If disabled, a unit can run twice.
    lease,
    /// A unit's lease never exceeds the advertised duration. If disabled, a unit can run twice, because other workers
    /// wait only for that duration.
    advertised_lease,
    /// A shorter lease duration applies as soon as it is written. If disabled, a unit can run twice when a worker reads
    /// the config topic from a stale leader while others read its writes.
    shorter_lease_on_write,
    /// A longer lease duration applies only some seconds after it is read back. If disabled, a unit can run twice when
    /// another worker has seen the incarnation end but has not seen the longer duration.
    longer_lease_delayed,
    /// An end offset below another member's position grants no lease. If disabled, a stale leader can cause a unit to
    /// run twice.
    peer_positions,
    /// A claim that replaces an unreleased claim waits for the previous holder's lease to expire. If disabled, a unit
    /// can run twice.
    takeover_wait,
    /// A claim is valid only after it is read back. If disabled, a unit can run twice.
    read_back,
    /// A unit is not claimed while its holder is a member. This allows graceful stops and is not needed for safety.
    wait_release,
    /// A worker writes and uses a claim only after folding as far as the writers of the ownership records. If disabled,
    /// it can take units from a worker that has just joined.
    fold_before_claim,
    /// Tasks of a new set wait for the old set to stop. If disabled, two sets can run at once.
    barrier,
    /// The barrier trusts a free unit only after all leases based on an older view have expired. If disabled, two sets
    /// can run at once.
    barrier_wait,
    /// A worker joins existing members only after the startup wait. If disabled, a unit can run twice when a delayed
    /// release hides a claim from a worker that reads only the last record.
    startup_wait,
    /// A worker that starts alone skips the startup wait only if every departure is confirmed. If disabled, a unit can
    /// run twice, because an evicted worker may still have a lease.
    lone_startup_wait,
    /// An incarnation stays ended if a late record names it again. If disabled, an evicted incarnation runs units.
    final_eviction,
    /// A lease is extended only while every other member promises. This and each rule up to
    /// `horizon_waits_for_promises` keep a unit from running twice.
    promises,
    /// An extended lease ends a fixed time after the caught-up time.
    extension_limit,
    /// A former member's promise is needed until the worker has caught up after its departure.
    no_extension_after_departure,
    /// A takeover waits until this worker's promises to the previous holder have expired.
    promise_wait,
    /// A member gets a promise only if it has read the replacements of its claims.
    promise_needs_replacements,
    /// A member gets a promise only if it has read what this worker found at startup.
    promise_needs_first_read,
    /// A member gets a promise only if it has read the last change of the members.
    promise_needs_members,
    /// A new member starts units only once it is admitted.
    admission,
    /// The admission also waits for evicted incarnations.
    admission_counts_departures,
    /// Only an admitted member writes a horizon record.
    horizon_needs_admission,
    /// A horizon record is written only after the promises to workers below it have expired.
    horizon_waits_for_promises,
    /// A unit does not start while the writer of a notice may have missed its takeover. This and each rule up to
    /// `announcement` keep a unit from running twice.
    notice_wait,
    /// A notice counts only once its writer has caught up after reading it back.
    notice_needs_catch_up,
    /// No unit starts while the writer of a notice may have missed a record of this worker's first read.
    notice_covers_first_read,
    /// A notice that is read back too late counts as a first one.
    notice_series,
    /// A worker stops using its notices when it withdraws them.
    notice_withdrawal,
    /// A delayed notice does not replace a newer one.
    notice_order,
    /// A notice stays in force until the departure of its writer is confirmed.
    notice_outlasts_eviction,
    /// A horizon record is written only after the notices of workers below it have expired.
    horizon_waits_for_notices,
    /// An extended lease ends a fixed time after the worker could last rule out an unknown member.
    isolation_limit,
    /// A status partition rules out an unknown member only until an announcement is read.
    announcement_ends_contact,
    /// The wait for the isolation limit begins only when the announcement is stored.
    announcement,
    /// Only units whose inputs have changed are reconciled. If disabled, the result is the same but takes more work.
    only_due,
    /// A waiting claim is reconciled again when the caught-up time advances. If disabled, a unit can stay stopped
    /// although nothing blocks it.
    due_on_catch_up,
    /// Claims for an old task set are released, even by a worker that will own the unit again. If disabled, workers can
    /// deadlock.
    release_own,
    /// The status of a unit that is no longer wanted is deleted. If disabled, it remains forever.
    remove_orphans,
    /// Units stay with their holders. If disabled, a change can move unrelated units.
    keep,
    /// A new member takes its share from other members. If disabled, it stays empty until something else moves units.
    level,
    /// A settled member with less than its share takes units again. If disabled, deletions leave the load uneven.
    rebalance,
    /// Units are assigned to members that have their plugins. If disabled, they can fail on other members.
    plugins,
}
