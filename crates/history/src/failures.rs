//! Decides which failures and recoveries of units become entries.
//!
//! Every worker sees all statuses, and records the events for those that it wrote itself. A unit that is restarted
//! again and again yields one failure per cause in ten minutes, and no recovery unless it keeps running.

use std::collections::BTreeMap;

use connect_storage::status_records::{UnitId, UnitState};

use crate::throttle::is_recent;

/// How long a unit must run before it counts as recovered. Most tasks report RUNNING before their first record.
const RECOVERY_DELAY_MS: i64 = 5000;

/// The maximum number of failures per unit in ten minutes, in case each has a different message.
const CAUSES_MAX: usize = 5;

/// A failure or a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnitEvent {
    pub unit: UnitId,
    /// Milliseconds since the Unix epoch.
    pub time: i64,
    /// The cause of a failure, or `None` for a recovery.
    pub cause: Option<String>,
}

/// Follows the units that have failed recently or have not recovered.
#[derive(Debug, Default)]
pub struct FailureTracker(BTreeMap<UnitId, TrackedUnit>);

#[derive(Debug, Default)]
struct TrackedUnit {
    /// Whether the unit's last entry, from any worker, is a failure.
    is_reported_failed: bool,
    /// The cause in the unit's current status, if that is FAILED.
    current_cause: Option<String>,
    /// The event that the current status stands for, if this worker has yet to record it.
    unreported: Option<UnitEvent>,
    /// The recently recorded causes, without their digits, and when they were recorded.
    recent_causes: Vec<(String, i64)>,
}

/// Returns the first line of a trace, followed by its root cause if it is a Java stack trace.
pub fn failure_cause(trace: &str) -> String {
    let first_line = trace.lines().next().unwrap_or("no cause was reported").trim();
    match trace.lines().rev().find_map(|line| line.strip_prefix("Caused by: ")) {
        Some(root) if !first_line.contains(root.trim()) => format!("{} (caused by {})", first_line, root.trim()),
        _ => first_line.to_owned(),
    }
}

impl FailureTracker {
    /// Processes a status, or a tombstone for `None`. `is_own` tells whether this worker has just written it. Returns
    /// the failure to record, if any.
    pub fn observe(
        &mut self,
        unit: &UnitId,
        status: Option<(UnitState, &str)>,
        is_own: bool,
        now: i64,
    ) -> Option<UnitEvent> {
        let event = |cause| Some(UnitEvent { unit: unit.clone(), time: now, cause });
        match (status, self.0.get_mut(unit)) {
            (None, _) => drop(self.0.remove(unit)),
            (Some((UnitState::Failed, trace)), _) => {
                let (tracked, cause) = (self.0.entry(unit.clone()).or_default(), Some(failure_cause(trace)));
                if !is_own {
                    (tracked.is_reported_failed, tracked.unreported) = (true, None);
                } else if tracked.current_cause != cause {
                    tracked.unreported = event(cause.clone());
                }
                tracked.current_cause = cause;
                return tracked.take_due(now);
            }
            (Some(_), None) => {}
            (Some((UnitState::Running, _)), Some(tracked)) => {
                let was_recovering = tracked.unreported.as_ref().is_some_and(|event| event.cause.is_none());
                tracked.is_reported_failed &= is_own;
                if !(is_own && was_recovering) {
                    tracked.unreported = event(None).filter(|_| tracked.is_reported_failed);
                }
                tracked.current_cause = None;
            }
            (Some(_), Some(tracked)) => (tracked.current_cause, tracked.unreported) = (None, None),
        }
        None
    }

    /// Returns whether [`Self::take_due`] may return events without a further status.
    pub fn is_waiting(&self) -> bool {
        self.0.values().any(|tracked| tracked.unreported.is_some())
    }

    /// Returns the events that have become due with time, and forgets the units that no longer matter.
    pub fn take_due(&mut self, now: i64) -> Vec<UnitEvent> {
        let due = self.0.values_mut().filter_map(|tracked| tracked.take_due(now)).collect();
        self.0.retain(|_, tracked| tracked.is_reported_failed || !tracked.recent_causes.is_empty());
        due
    }
}

impl TrackedUnit {
    fn take_due(&mut self, now: i64) -> Option<UnitEvent> {
        self.recent_causes.retain(|(_, recorded_at)| is_recent(*recorded_at, now));
        let event = self.unreported.as_ref()?;
        if let Some(cause) = &event.cause {
            let cause: String = cause.chars().filter(|c| !c.is_ascii_digit()).collect();
            if self.recent_causes.len() == CAUSES_MAX || self.recent_causes.iter().any(|(known, _)| *known == cause) {
                // If the last entry is a recovery, record the failure later, or the history would stay wrong.
                self.unreported.take_if(|_| self.is_reported_failed);
                return None;
            }
            self.recent_causes.push((cause, now));
        } else if (now - event.time).abs() < RECOVERY_DELAY_MS {
            return None;
        }
        self.is_reported_failed = event.cause.is_some();
        self.unreported.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;
    const RUNNING: Option<(UnitState, &str)> = Some((UnitState::Running, ""));

    fn task() -> UnitId {
        UnitId::Task("a".into(), 0)
    }

    /// Restarts the task on this worker, lets it fail, and returns whether that is recorded at once.
    fn fails(tracker: &mut FailureTracker, cause: &str, now: i64) -> bool {
        assert_eq!(tracker.observe(&task(), RUNNING, true, now), None);
        assert_eq!(tracker.take_due(now), []);
        tracker.observe(&task(), Some((UnitState::Failed, cause)), true, now).is_some()
    }

    #[test]
    fn restart_loop_yields_one_failure_per_cause_in_ten_minutes() {
        let mut tracker = FailureTracker::default();
        let minutes = (0..25).filter(|minute| fails(&mut tracker, &format!("bad offset {minute}"), minute * MINUTE));
        assert_eq!(minutes.collect::<Vec<_>>(), [0, 10, 20]);
        assert!(!tracker.is_waiting());
        let other_causes = ('a'..='z').filter(|cause| fails(&mut tracker, &cause.to_string(), 25 * MINUTE));
        assert_eq!(other_causes.count(), CAUSES_MAX - 1);
    }

    #[test]
    fn repeated_status_is_not_a_new_failure() {
        let mut tracker = FailureTracker::default();
        assert!(fails(&mut tracker, "x", 0));
        assert_eq!(tracker.observe(&task(), Some((UnitState::Failed, "x")), true, 60 * MINUTE), None);
    }

    #[test]
    fn recovery_is_recorded_by_the_worker_on_which_the_unit_keeps_running() {
        for is_own in [true, false] {
            let mut tracker = FailureTracker::default();
            assert_eq!(tracker.observe(&task(), Some((UnitState::Failed, "x")), false, 0), None);
            tracker.observe(&task(), Some((UnitState::Unassigned, "")), false, 1);
            tracker.observe(&task(), RUNNING, is_own, 2);
            tracker.observe(&task(), RUNNING, is_own, 3);
            assert_eq!((tracker.take_due(RECOVERY_DELAY_MS), tracker.is_waiting()), (vec![], is_own));
            let recovery = is_own.then(|| UnitEvent { unit: task(), time: 2, cause: None });
            assert_eq!(tracker.take_due(RECOVERY_DELAY_MS + 2), Vec::from_iter(recovery));
            assert!(tracker.0.is_empty());
        }
    }

    #[test]
    fn suppressed_failure_after_a_recovery_is_recorded_later() {
        let mut tracker = FailureTracker::default();
        assert!(fails(&mut tracker, "x", 0));
        tracker.observe(&task(), RUNNING, true, MINUTE);
        assert_eq!(tracker.take_due(2 * MINUTE).len(), 1);
        assert!(!fails(&mut tracker, "x", 3 * MINUTE));
        assert_eq!(tracker.take_due(9 * MINUTE), []);
        let failure = UnitEvent { unit: task(), time: 3 * MINUTE, cause: Some("x".into()) };
        assert_eq!(tracker.take_due(10 * MINUTE), [failure]);
    }

    #[test]
    fn cause_includes_the_root_of_a_java_trace() {
        let trace = "failed in put: outer\n\tat A.b\nCaused by: middle\nCaused by: root\n\tat C.d";
        assert_eq!(failure_cause(trace), "failed in put: outer (caused by root)");
        assert_eq!(failure_cause("failed: root\nCaused by: root"), "failed: root");
    }
}
