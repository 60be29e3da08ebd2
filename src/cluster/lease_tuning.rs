//! Chooses this worker's lease duration: as short as its brokers and its machine allow.
//!
//! After a worker dies, the others wait for its lease to expire before they run its units (see `advertised_leases`). To
//! speed up failover, a settled worker advertises half the fence timeout, as long as it renews its view of the log fast
//! enough.
//!
//! The cost is that a delay of more than half the fence timeout pauses units that a longer lease would have kept
//! running. If late renewals accumulate, because brokers are slow or the machine is busy, the worker advertises the
//! full fence timeout. It switches back after it has been on time for a hundred times as long as it was late. This
//! hysteresis keeps changes rare, because each change is a record that all workers read.

use super::member::Millis;

/// Milliseconds of timely renewals that cancel one millisecond of lateness.
const PENALTY_FACTOR: u64 = 100;

/// The cap on accumulated lateness, in fence timeouts. Without it, hours of lateness would take weeks to cancel.
const MAX_LATE_FENCE_TIMEOUTS: u64 = 5;

/// Larger groups always use the full fence timeout. There, a short lease costs more: it doubles the end offset requests
/// of many workers, and each late renewal needs many promises (see `extension`).
const SHORT_LEASE_MEMBERS_MAX: usize = 10;

pub(super) struct LeaseTuner {
    fence_ms: u64,
    observed_at: Millis,
    /// Accumulated lateness in milliseconds, multiplied by [`PENALTY_FACTOR`].
    penalty: u64,
    uses_full_timeout: bool,
    /// A fixed duration, in milliseconds, that replaces automatic tuning.
    override_ms: Option<u64>,
}

impl LeaseTuner {
    pub(super) fn new(fence_ms: u64) -> Self {
        LeaseTuner { fence_ms, observed_at: Millis(0), penalty: 0, uses_full_timeout: false, override_ms: None }
    }

    /// Returns the lease duration that this worker should advertise, in milliseconds.
    pub(super) fn duration_ms(&self, member_count: usize) -> u64 {
        let ms = if self.uses_full_timeout || member_count > SHORT_LEASE_MEMBERS_MAX {
            self.fence_ms
        } else {
            self.short_ms()
        };
        self.override_ms.unwrap_or(ms)
    }

    /// Sets a fixed duration. `None` restores automatic tuning.
    pub(super) fn set_override(&mut self, ms: Option<u64>) {
        self.override_ms = ms;
    }

    fn short_ms(&self) -> u64 {
        self.fence_ms / 2
    }

    /// Accounts for the time since the previous call. `caught_up_at` is the current caught-up time (see `lease`), and
    /// `interval_ms` is the interval between end offset requests.
    pub(super) fn observe(&mut self, caught_up_at: Option<Millis>, interval_ms: u64, now: Millis) {
        let previous_observation = std::mem::replace(&mut self.observed_at, now);
        let Some(caught_up_at) = caught_up_at else { return };
        // A renewal is late if it takes more than half of the short lease, because a second such delay would let the
        // lease expire.
        let late_from = caught_up_at.plus(interval_ms + self.short_ms() / 2);
        // Time beyond the fence timeout does not count, because a long lease would have expired too.
        let late_ms = now.min(caught_up_at.plus(self.fence_ms)).since(previous_observation.max(late_from));
        let on_time_ms = now.since(previous_observation).saturating_sub(late_ms);
        let penalty = self.penalty + late_ms * PENALTY_FACTOR;
        self.penalty = penalty.saturating_sub(on_time_ms).min(MAX_LATE_FENCE_TIMEOUTS * self.fence_ms * PENALTY_FACTOR);
        self.uses_full_timeout = match self.penalty {
            0 => false,
            penalty if penalty >= self.fence_ms * PENALTY_FACTOR => true,
            _ => self.uses_full_timeout,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: u64 = 125;

    /// Simulates consecutive `(age, span)` periods, in which the view is `age` ms old for `span` ms, with an
    /// observation every 25 ms. Returns the lease duration after each period.
    fn durations(spans: &[(u64, u64)]) -> Vec<u64> {
        let (mut tuner, mut now) = (LeaseTuner::new(1000), 10_000);
        let mut durations = Vec::new();
        for (age, span) in spans {
            for _ in 0..span / 25 {
                now += 25;
                tuner.observe(Some(Millis(now - age)), INTERVAL, Millis(now));
            }
            durations.push(tuner.duration_ms(1));
        }
        durations
    }

    #[test]
    fn uses_half_fence_timeout_while_responses_are_timely() {
        assert_eq!(durations(&[(130, 3_600_000), (370, 3_600_000)]), [500, 500]);
        assert_eq!(LeaseTuner::new(1000).duration_ms(1), 500, "the initial duration is short");
    }

    #[test]
    fn uses_full_fence_timeout_until_long_after_late_responses() {
        assert_eq!(durations(&[(450, 950), (450, 100), (130, 90_000), (130, 20_000)]), [500, 1000, 1000, 500]);
    }

    #[test]
    fn recovers_within_minutes_after_hours_of_late_responses() {
        assert_eq!(durations(&[(450, 3_600_000), (130, 400_000), (130, 110_000)]), [1000, 1000, 500]);
    }

    /// Simulates `count` broker outages, `apart_ms` apart, and returns the final lease duration.
    fn outages(count: u64, apart_ms: u64) -> u64 {
        let mut tuner = LeaseTuner::new(1000);
        for outage in 0..count {
            let caught_up_at = Millis(10_000 + outage * apart_ms);
            for ms in (0..apart_ms / 2).step_by(INTERVAL as usize) {
                tuner.observe(Some(caught_up_at), INTERVAL, caught_up_at.plus(ms));
            }
            for ms in (apart_ms / 2..apart_ms).step_by(INTERVAL as usize) {
                tuner.observe(Some(caught_up_at.plus(ms)), INTERVAL, caught_up_at.plus(ms));
            }
        }
        tuner.duration_ms(1)
    }

    #[test]
    fn only_start_of_outage_adds_penalty() {
        assert_eq!(outages(1, 20_000), 500);
        assert_eq!(outages(10, 100_000), 500, "occasional outages");
        assert_eq!(outages(2, 20_000), 1000, "outages in quick succession");
    }

    #[test]
    fn paused_process_accrues_same_penalty() {
        let mut tuner = LeaseTuner::new(1000);
        tuner.observe(Some(Millis(10_000)), INTERVAL, Millis(10_000));
        tuner.observe(Some(Millis(10_000)), INTERVAL, Millis(12_000));
        // The renewal is late from 375 ms to 1000 ms. The rest of the 2000 ms counts as on time.
        assert_eq!(tuner.penalty, 625 * PENALTY_FACTOR - 1375);
        tuner.observe(None, INTERVAL, Millis(13_000));
        assert_eq!(tuner.duration_ms(1), 500, "no penalty accrues without a view");
    }
}
