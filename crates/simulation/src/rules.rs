//! Defines switches with which tests disable individual safety rules of the cluster protocol, to prove that the
//! simulation fails without each rule. The switches exist only in test builds.

use connect_cluster::{ClusterReport, ControlPlane, ControlPlaneSettings, Millis, UnitPage};
#[cfg(test)]
use connect_cluster::{Rules, WaitReason};

/// A page that contains all units.
const ALL_UNITS: UnitPage<'static> = UnitPage { after: None, limit: usize::MAX };

/// The enabled rules of the control plane and of the simulated components around it.
#[derive(Debug, Clone, Copy)]
pub(super) struct RuleSwitches {
    /// The control plane's rules.
    #[cfg(test)]
    pub(super) rules: Rules,
    /// A commit fails if another writer has taken over the transactional ID. If disabled, an accepted write can be
    /// lost.
    #[cfg(test)]
    pub(super) transaction: bool,
    /// A task set is written only by a current member and for the current configuration. If disabled, a task set
    /// written by an evicted worker can persist.
    #[cfg(test)]
    pub(super) owner_check: bool,
    /// A worker repeats the record that releases a unit until it has read that record back. If disabled, a unit can
    /// stay stopped for as long as its holder is a member.
    #[cfg(test)]
    pub(super) repeated_release: bool,
    /// Workers use the history's lease extension. If disabled, slow brokers pause units.
    #[cfg(test)]
    pub(super) lease_extension: bool,
    /// Workers use the history's session timeout. If disabled, a short pause gets a worker evicted.
    #[cfg(test)]
    pub(super) session_timeout: bool,
    /// Notices are stored. If disabled, slow brokers pause the units of workers that cannot connect to each other.
    #[cfg(test)]
    pub(super) notices: bool,
    /// Live processes have different addresses. If disabled, one takes the other for its predecessor.
    #[cfg(test)]
    pub(super) distinct_addresses: bool,
    /// Whether the first worker rebalances. A worker of version 0.6.0 does not, by default.
    #[cfg(test)]
    pub(super) first_worker_rebalances: bool,
    /// Falsifies the wait reason that starts with this prefix, either by omitting it (`true`) or by replacing it with
    /// another reason (`false`).
    #[cfg(test)]
    pub(super) falsified_reason: Option<(&'static str, bool)>,
    /// Runs a shadow control plane that reconciles all units after every event, and asserts that both produce the same
    /// actions.
    #[cfg(test)]
    pub(super) shadow_plane: bool,
}

impl RuleSwitches {
    #[cfg(not(test))]
    pub(super) const ALL: RuleSwitches = RuleSwitches {};
    #[cfg(test)]
    pub(super) const ALL: RuleSwitches = RuleSwitches {
        rules: Rules::ALL,
        transaction: true,
        owner_check: true,
        repeated_release: true,
        lease_extension: true,
        session_timeout: true,
        notices: true,
        distinct_addresses: true,
        first_worker_rebalances: true,
        falsified_reason: None,
        shadow_plane: false,
    };

    /// Returns whether this worker is expected to take its share after it has settled.
    pub(super) fn rebalances(self, worker: usize) -> bool {
        worker > 0 || self.first_worker_rebalances()
    }

    pub(super) fn control_plane(self, settings: ControlPlaneSettings, _worker: usize) -> ControlPlane {
        #[cfg(test)]
        return ControlPlane::with_rules(
            settings,
            Rules { rebalance: self.rules.rebalance && self.rebalances(_worker), ..self.rules },
        );
        #[cfg(not(test))]
        ControlPlane::new(settings)
    }

    /// Returns a control plane's report on all units.
    pub(super) fn report(self, plane: &ControlPlane, now: Millis) -> ClusterReport {
        #[cfg(test)]
        if let Some((prefix, omit)) = self.falsified_reason {
            let mut report = plane.report(Some(ALL_UNITS), now);
            for unit in &mut report.units {
                let replacement = if omit { None } else { Some(WaitReason::Due) };
                if unit.waiting.as_ref().is_some_and(|waiting| waiting.to_string().starts_with(prefix)) {
                    unit.waiting = replacement;
                }
            }
            return report;
        }
        plane.report(Some(ALL_UNITS), now)
    }
}

macro_rules! getters {
    ($($name:ident)*) => { impl RuleSwitches { $(
        #[cfg(test)]
        pub(super) const fn $name(self) -> bool { self.$name }
        #[cfg(not(test))]
        pub(super) const fn $name(self) -> bool { true }
    )* } };
}

getters! {
    first_worker_rebalances transaction owner_check repeated_release lease_extension session_timeout notices
    distinct_addresses
}
