//! Decides when to kill a Java connector or task that has not stopped in time.
//!
//! Killing a unit kills its JVM, which restarts every other connector and task in that JVM. The kill is therefore
//! postponed while another connector needs the JVM.
//!
//! If only the unit's own connector does, kills could still loop forever: a restarted connector reconfigures its tasks,
//! which stops them again, and a slow task then gets the JVM killed again. The kill is then postponed in two cases: the
//! unit is still starting, or the previous JVM was recently killed because a unit did not stop in time.
//!
//! The unit only reports its end once it has stopped or its JVM has exited, so it never overlaps with its next run.
//! During worker shutdown, no unit needs the JVM past its own deadline, so nothing is postponed.

use std::time::Duration;

use connect_pipeline::Phase;
use tokio::time::Instant;

use super::ABANDON_GRACE;

/// How long a kill can be postponed. A plugin that hangs must not block a corrected configuration for the whole of
/// `task.callback.timeout.ms`, which is an hour by default.
pub(super) const MAX_POSTPONEMENT: Duration = Duration::from_secs(300);

/// The state of a unit that has received a stop request and has not stopped yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct StoppingUnit {
    pub(super) phase: Phase,
    /// Whether the unit's current callback has exceeded `task.callback.timeout.ms`.
    pub(super) is_callback_overdue: bool,
    /// Whether the unit's JVM runs another unit that has not missed a stop deadline itself.
    pub(super) is_jvm_needed: bool,
    /// Whether such a unit belongs to another connector.
    pub(super) has_neighbors: bool,
    /// Whether the previous JVM was killed a short time ago because a unit missed its stop deadline.
    pub(super) was_jvm_killed_recently: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StopDecision {
    Wait,
    /// Wait, and give the unit this deadline for its last commit and its `stop`.
    Extend(Instant),
    Kill,
}

/// The deadlines of one stop.
#[derive(Debug, Clone, Copy)]
pub(super) struct StopTimer {
    original_deadline: Instant,
    extended_deadline: Instant,
    /// `task.shutdown.graceful.timeout.ms`.
    graceful_timeout: Duration,
}

impl StopTimer {
    pub(super) fn new(deadline: Instant, graceful_timeout: Duration) -> Self {
        StopTimer { original_deadline: deadline, extended_deadline: deadline, graceful_timeout }
    }

    /// Returns whether the unit has missed its original deadline.
    pub(super) fn is_late(&self, now: Instant) -> bool {
        now >= self.original_deadline + ABANDON_GRACE
    }

    pub(super) fn decide(&mut self, now: Instant, unit: StoppingUnit) -> StopDecision {
        let is_late = self.is_late(now);
        if is_late && (!unit.is_jvm_needed || unit.is_callback_overdue) {
            return StopDecision::Kill;
        }
        let may_postpone = is_startup(unit.phase) || (is_late && (unit.has_neighbors || unit.was_jvm_killed_recently));
        if may_postpone && now < self.original_deadline + MAX_POSTPONEMENT {
            // Keep moving the deadline, so that the unit still has the full graceful timeout once the slow callback
            // returns.
            self.extended_deadline = now + self.graceful_timeout;
            return StopDecision::Extend(self.extended_deadline);
        }
        if now >= self.extended_deadline + ABANDON_GRACE { StopDecision::Kill } else { StopDecision::Wait }
    }
}

fn is_startup(phase: Phase) -> bool {
    matches!(phase, Phase::Configure | Phase::Initialize | Phase::Start | Phase::TaskConfigs | Phase::Open)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACEFUL: Duration = Duration::from_secs(5);

    fn beside_its_connector(phase: Phase) -> StoppingUnit {
        StoppingUnit {
            phase,
            is_callback_overdue: false,
            is_jvm_needed: true,
            has_neighbors: false,
            was_jvm_killed_recently: false,
        }
    }

    /// Checks once a second after a stop request, and returns the second in which the unit is killed. Without a
    /// postponement that is second 6, the first after `GRACEFUL` plus `ABANDON_GRACE`. The longest postponement gives
    /// 310.
    fn killed_at(observe: impl Fn(u64) -> StoppingUnit) -> u64 {
        let requested_at = Instant::now();
        let mut timer = StopTimer::new(requested_at + GRACEFUL, GRACEFUL);
        let is_killed = |second: &u64| {
            timer.decide(requested_at + Duration::from_secs(*second), observe(*second)) == StopDecision::Kill
        };
        (0..10_000).find(is_killed).expect("the wait is bounded")
    }

    #[test]
    fn graceful_timeout_counts_from_the_end_of_startup() {
        for phase in [Phase::Configure, Phase::Initialize, Phase::Start, Phase::TaskConfigs, Phase::Open] {
            for returns_at in [4, 30] {
                let observe = |second| beside_its_connector(if second <= returns_at { phase } else { Phase::Stop });
                assert_eq!(killed_at(observe), returns_at + 6, "{phase}");
            }
        }
    }

    #[test]
    fn other_callbacks_get_more_time_only_for_neighbors_or_after_a_recent_kill() {
        for phase in [Phase::Poll, Phase::Put, Phase::Close, Phase::Stop] {
            assert_eq!(killed_at(|_| beside_its_connector(phase)), 6, "{phase}");
            assert_eq!(killed_at(|_| StoppingUnit { has_neighbors: true, ..beside_its_connector(phase) }), 310);
            assert_eq!(
                killed_at(|_| StoppingUnit { was_jvm_killed_recently: true, ..beside_its_connector(phase) }),
                310
            );
        }
    }

    #[test]
    fn kill_is_not_postponed_once_no_other_unit_needs_the_jvm() {
        let needed_until =
            |end| move |second| StoppingUnit { is_jvm_needed: second < end, ..beside_its_connector(Phase::Start) };
        assert_eq!([0, 20].map(|end| killed_at(needed_until(end))), [6, 20]);
    }

    #[test]
    fn start_that_hangs_is_killed() {
        assert_eq!(killed_at(|_| beside_its_connector(Phase::Start)), 310);
        assert_eq!(
            killed_at(|second| StoppingUnit {
                is_callback_overdue: second >= 40,
                ..beside_its_connector(Phase::Start)
            }),
            40
        );
    }
}
