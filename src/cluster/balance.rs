//! Decides when a settled worker checks whether it has less than its share of the units.
//!
//! Such a worker marks itself as unsettled, and all members then treat it as new. The assignment therefore needs no
//! further rule, and a member that never does this computes the same owners.

use super::member::Millis;

/// How long the assignment must be unchanged. Units that are being created, deleted or reconfigured make the loads
/// uneven for a moment. The check also costs more than an assignment, so it must not follow each one.
const QUIET_MS: u64 = 2_000;

/// How many session timeouts must pass after a member has stopped accepting units. It may only be restarting, and would
/// not get back the units that have moved a second time.
const SESSIONS_AFTER_LOSS: u64 = 3;

pub(super) struct BalanceCheck {
    delay_after_loss_ms: u64,
    /// When the next check is due, or `None` if the current assignment has been checked.
    due_at: Option<Millis>,
    /// No check is due before this time.
    paused_until: Millis,
    /// The result for the current assignment. It is `false` until the check has run.
    pub(super) is_below_share: bool,
}

impl BalanceCheck {
    pub(super) fn new(session_ms: u64) -> Self {
        BalanceCheck {
            delay_after_loss_ms: SESSIONS_AFTER_LOSS * session_ms,
            due_at: None,
            paused_until: Millis(0),
            is_below_share: false,
        }
    }

    pub(super) fn on_member_lost(&mut self, now: Millis) {
        self.paused_until = now.plus(self.delay_after_loss_ms);
    }

    pub(super) fn on_assigned(&mut self, now: Millis) {
        self.due_at = Some(now.plus(QUIET_MS).max(self.paused_until));
        self.is_below_share = false;
    }

    /// Returns whether the check is due, once per assignment. This needs no deadline, because a worker takes several
    /// steps per fence timeout.
    pub(super) fn take_due(&mut self, now: Millis) -> bool {
        self.due_at.take_if(|at| *at <= now).is_some()
    }
}
