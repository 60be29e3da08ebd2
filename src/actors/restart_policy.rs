//! Decides when a failed unit is restarted automatically and when to give up. This covers `restart.policy`
//! and the rule for units that lost their JVM. The logic is pure: time and randomness are passed in.
//!
//! There are two counters:
//!
//! * The number of consecutive backoffs determines the delay, which doubles each time. It resets only after a run that
//!   lasts as long as the maximum backoff, so a unit that keeps failing cannot restart in a tight loop.
//! * The number of failures within `restart.window.ms` determines whether to restart at all. Above
//!   `restart.max.attempts`, the circuit breaker opens: automatic restarts stop, and an operator has to intervene.

use std::collections::VecDeque;
use std::time::Duration;

use connect_cluster::Millis;
use connect_config::connector::RestartOnFailure;

/// The maximum number of times that a backoff is doubled. After this many doublings, every backoff has reached its
/// maximum.
const DOUBLINGS_MAX: u32 = 30;

/// The number of failures that are counted. It is above any limit that a connector can set.
const FAILURES_MAX: usize = 10_000;

/// The rule for a unit that lost its JVM and is not known to have caused it. The unit is restarted immediately,
/// regardless of its connector's policy.
///
/// A unit that is known to have killed the JVM follows its connector's policy instead. By default it stays failed, so
/// the other units never reach `attempts_max`. If the culprit is unknown, `attempts_max` ends the restart loop.
pub const LOST_JVM_POLICY: RestartOnFailure =
    RestartOnFailure { backoff_initial_ms: 0, backoff_max_ms: 0, attempts_max: 10, window_ms: 300_000 };

/// How long a fenced task stays failed, because its restart fences the other producer in turn. Java never restarts
/// it. That would not be safe here, where two tasks of a new task set can fence each other.
pub const DELAY_AFTER_FENCING_MS: u64 = 30_000;

/// Returns the restart delay in milliseconds for a task that exceeded this transaction timeout. Such a task is
/// restarted under [`LOST_JVM_POLICY`] too. The cause, such as a missing topic, may persist, so the delay spaces the
/// failures far enough apart that they never reach `attempts_max`.
pub fn delay_after_transaction_timeout(timeout: Duration) -> u64 {
    let spacing = Duration::from_millis(LOST_JVM_POLICY.window_ms) / LOST_JVM_POLICY.attempts_max;
    spacing.saturating_sub(timeout).as_millis() as u64
}

/// The decision for a unit that has just failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartDecision {
    /// Restart the unit after a delay.
    Wait {
        /// The number of this failure within the window, starting at 1.
        attempt: u32,
        /// The delay in milliseconds.
        wait_ms: u64,
    },
    /// Open the breaker. The unit stays failed until it is restarted manually.
    GiveUp {
        /// Failures within the window.
        failures: u32,
    },
}

/// The recent failures of a unit, counted separately for each rule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FailureCounters {
    by_policy: FailureHistory,
    /// The failures under a rule without a limit, which must not open the breaker for others.
    unlimited: FailureHistory,
    by_lost_jvm: FailureHistory,
}

impl FailureCounters {
    /// Records a failure and returns the decision and the rule that was applied. Returns `None` if no rule applies and
    /// the unit stays failed. See [`FailureHistory::record_failure`] for the other parameters.
    pub fn record_failure(
        &mut self,
        lost_jvm: bool,
        policy: Option<&RestartOnFailure>,
        ran_ms: Option<u64>,
        now: Millis,
        jitter: f64,
    ) -> Option<(RestartDecision, RestartOnFailure)> {
        if lost_jvm {
            let decision = self.by_lost_jvm.record_failure(&LOST_JVM_POLICY, ran_ms, now, jitter);
            // Once the lost-JVM restarts are used up, the connector's policy, if it has one, handles the failure.
            if policy.is_none() || matches!(decision, RestartDecision::Wait { .. }) {
                return Some((decision, LOST_JVM_POLICY));
            }
        }
        let policy = policy?;
        let is_unlimited = policy.attempts_max == RestartOnFailure::UNLIMITED;
        let history = if is_unlimited { &mut self.unlimited } else { &mut self.by_policy };
        Some((history.record_failure(policy, ran_ms, now, jitter), *policy))
    }
}

/// The recent failures of a unit under one rule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FailureHistory {
    /// The failure times within the window. Holds at most `attempts_max + 1` or [`FAILURES_MAX`] entries.
    failed_at: VecDeque<Millis>,
    /// Number of consecutive backoffs.
    backoffs: u32,
}

impl FailureHistory {
    /// Records a failure and returns the decision. `ran_ms` is how long the unit was running, or `None` if it never
    /// started. `jitter` is a random number from 0 to 1 that spreads out the restarts of units that failed together.
    pub fn record_failure(
        &mut self,
        policy: &RestartOnFailure,
        ran_ms: Option<u64>,
        now: Millis,
        jitter: f64,
    ) -> RestartDecision {
        self.failed_at.retain(|at| now.since(*at) < policy.window_ms);
        if ran_ms.is_some_and(|ran| ran >= policy.backoff_max_ms.min(policy.window_ms)) {
            self.backoffs = 0;
        }
        if self.failed_at.len() == FAILURES_MAX {
            self.failed_at.pop_front();
        }
        self.failed_at.push_back(now);
        let failures = u32::try_from(self.failed_at.len()).unwrap_or(u32::MAX);
        if failures > policy.attempts_max {
            return RestartDecision::GiveUp { failures };
        }
        let wait_ms = jittered(backoff(policy, self.backoffs), jitter);
        self.backoffs = self.backoffs.saturating_add(1);
        RestartDecision::Wait { attempt: failures, wait_ms }
    }
}

fn backoff(policy: &RestartOnFailure, previous_backoffs: u32) -> u64 {
    connect_backoff::exponential_ms(
        policy.backoff_initial_ms,
        previous_backoffs.min(DOUBLINGS_MAX),
        policy.backoff_max_ms,
    )
}

/// Returns a delay between half of `wait_ms` and all of it.
fn jittered(wait_ms: u64, jitter: f64) -> u64 {
    let half = wait_ms / 2;
    // Backoffs are far below 2^53, so the conversion is exact.
    wait_ms - (half as f64 * (1.0 - jitter.clamp(0.0, 1.0))) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: RestartOnFailure =
        RestartOnFailure { backoff_initial_ms: 1000, backoff_max_ms: 300_000, attempts_max: 25, window_ms: 7_200_000 };

    /// Simulates a unit that fails after each of the given run times. `None` is a run that never started. Returns the
    /// backoffs, and the time at which the breaker opened, if it did.
    fn simulate(
        policy: &RestartOnFailure,
        runs: impl IntoIterator<Item = Option<u64>>,
        jitter: f64,
    ) -> (Vec<u64>, Option<u64>) {
        let (mut history, mut now, mut waits) = (FailureHistory::default(), Millis(5), Vec::new());
        for ran in runs {
            now = now.plus(ran.unwrap_or(0));
            match history.record_failure(policy, ran, now, jitter) {
                RestartDecision::Wait { wait_ms, .. } => {
                    waits.push(wait_ms);
                    now = now.plus(wait_ms);
                }
                RestartDecision::GiveUp { failures } => {
                    assert_eq!(failures, policy.attempts_max + 1);
                    return (waits, Some(now.since(Millis(5))));
                }
            }
        }
        (waits, None)
    }

    #[test]
    fn backoff_doubles_up_to_maximum() {
        let (found, opened_at) = simulate(&POLICY, [None; 11], 1.0);
        let expected: Vec<u64> = (0..9).map(|n| 1000 << n).chain([300_000, 300_000]).collect();
        assert_eq!((found, opened_at), (expected, None));
        let constant = RestartOnFailure { backoff_max_ms: 1000, ..POLICY };
        assert_eq!(simulate(&constant, [None; 3], 1.0).0, [1000, 1000, 1000]);
    }

    /// With the defaults of `on-failure`, a unit is restarted for at least 44 minutes and gives up after at most 89.
    #[test]
    fn breaker_opens_when_max_attempts_is_exceeded() {
        // The first nine backoffs double from 1 s and add up to 511 s. The other 16 have the maximum length.
        let (slow, latest_open) = simulate(&POLICY, [None; 100], 1.0);
        let (fast, earliest_open) = simulate(&POLICY, [None; 100], 0.0);
        assert_eq!((slow.len(), fast.len()), (25, 25));
        assert_eq!(latest_open, Some(511_000 + 16 * 300_000));
        assert_eq!(earliest_open, Some((511_000 + 16 * 300_000) / 2));
        let one = RestartOnFailure { attempts_max: 1, ..POLICY };
        assert_eq!(simulate(&one, [None; 2], 1.0), (vec![1000], Some(1000)));
    }

    #[test]
    fn unlimited_restarts_do_not_count_against_the_limit_for_other_failures() {
        let unlimited = RestartOnFailure { attempts_max: RestartOnFailure::UNLIMITED, ..POLICY };
        let mut failures = FailureCounters::default();
        let mut fail = |rule| failures.record_failure(false, Some(rule), None, Millis(5), 1.0).unwrap().0;

        assert!((0..2000).all(|_| matches!(fail(&unlimited), RestartDecision::Wait { .. })));
        assert_eq!(fail(&POLICY), RestartDecision::Wait { attempt: 1, wait_ms: 1000 });
    }

    #[test]
    fn jitter_removes_up_to_half_of_backoff() {
        for (jitter, expected) in [(0.0, 500), (0.5, 750), (1.0, 1000), (-1.0, 500), (2.0, 1000), (f64::NAN, 1000)] {
            let found = jittered(1000, jitter);
            assert!(found == expected || (jitter.is_nan() && (500..=1000).contains(&found)), "{jitter}: {found}");
        }
        assert_eq!((jittered(1, 0.0), jittered(0, 0.0)), (1, 0));
    }

    #[test]
    fn long_run_resets_backoff() {
        let long = POLICY.backoff_max_ms;
        let runs = [None, None, Some(long - 1), Some(long), None];
        assert_eq!(simulate(&POLICY, runs, 1.0).0, [1000, 2000, 4000, 1000, 2000]);
        // A window shorter than the maximum backoff also resets the backoff.
        let short = RestartOnFailure { window_ms: 10_000, attempts_max: 3, ..POLICY };
        assert_eq!(simulate(&short, [None, None, Some(9_999), Some(10_000)], 1.0).0, [1000, 2000, 4000, 1000]);
    }

    #[test]
    fn failures_outside_window_are_not_counted() {
        let policy = RestartOnFailure { attempts_max: 2, ..POLICY };
        let mut history = FailureHistory::default();
        let mut at = |ms| history.record_failure(&policy, Some(0), Millis(ms), 1.0);
        assert!(matches!(at(0), RestartDecision::Wait { attempt: 1, .. }));
        assert!(matches!(at(10), RestartDecision::Wait { attempt: 2, .. }));
        assert!(
            matches!(at(policy.window_ms), RestartDecision::Wait { attempt: 2, .. }),
            "the first failure has just left the window"
        );
        assert_eq!(
            at(policy.window_ms + 9),
            RestartDecision::GiveUp { failures: 3 },
            "the second failure is still in the window"
        );
    }

    /// The breaker never opens for a unit that runs longer than the window between failures.
    #[test]
    fn rare_failures_never_open_breaker() {
        let policy = RestartOnFailure { attempts_max: 1, ..POLICY };
        let (found, opened_at) = simulate(&policy, [Some(policy.window_ms); 1000], 1.0);
        assert_eq!((found, opened_at), (vec![1000; 1000], None));
    }

    #[test]
    fn random_policies_stay_within_bounds() {
        let mut rng = fastrand::Rng::with_seed(11);
        for _ in 0..500 {
            let initial = rng.u64(100..86_400_000);
            let policy = RestartOnFailure {
                backoff_initial_ms: initial,
                backoff_max_ms: rng.u64(initial..=86_400_000),
                attempts_max: rng.u32(1..=1000),
                window_ms: rng.u64(100..=604_800_000),
            };
            let (mut history, mut now) = (FailureHistory::default(), Millis(rng.u64(..)));
            for _ in 0..50 {
                let ran = rng.bool().then(|| rng.u64(0..=2 * policy.window_ms));
                match history.record_failure(&policy, ran, now, rng.f64()) {
                    RestartDecision::Wait { attempt, wait_ms } => {
                        assert!((1..=policy.attempts_max).contains(&attempt), "{attempt} {policy:?}");
                        let least = policy.backoff_initial_ms / 2;
                        assert!((least..=policy.backoff_max_ms).contains(&wait_ms), "{wait_ms} {policy:?}");
                        now = now.plus(wait_ms);
                    }
                    RestartDecision::GiveUp { failures } => {
                        assert_eq!(failures, policy.attempts_max + 1);
                        history = FailureHistory::default();
                    }
                }
                assert!(history.failed_at.len() <= policy.attempts_max as usize);
                now = now.plus(ran.unwrap_or(0));
            }
        }
    }

    #[test]
    fn lost_process_restarts_without_policy() {
        let policy = RestartOnFailure { attempts_max: 1, ..POLICY };
        let wait = |attempt, wait_ms| RestartDecision::Wait { attempt, wait_ms };
        for (lost_jvm, policy, expected) in [
            (false, None, None),
            (false, Some(&policy), Some((wait(1, 1000), policy))),
            (true, None, Some((wait(1, 0), LOST_JVM_POLICY))),
            (true, Some(&policy), Some((wait(1, 0), LOST_JVM_POLICY))),
        ] {
            let found = FailureCounters::default().record_failure(lost_jvm, policy, Some(5), Millis(5), 1.0);
            assert_eq!(found, expected, "{lost_jvm} {policy:?}");
        }
    }

    #[test]
    fn repeated_process_loss_exhausts_restarts() {
        let policy = RestartOnFailure { attempts_max: 1, ..POLICY };
        let attempts_max = LOST_JVM_POLICY.attempts_max;
        for policy in [None, Some(&policy)] {
            let mut failures = FailureCounters::default();
            let mut lose_jvm_at = |at| failures.record_failure(true, policy, Some(1000), Millis(at), 1.0);
            for attempt in 1..=attempts_max {
                let immediate = RestartDecision::Wait { attempt, wait_ms: 0 };
                assert_eq!(lose_jvm_at(u64::from(attempt)), Some((immediate, LOST_JVM_POLICY)));
            }
            let after_last_attempt = match policy {
                Some(policy) => (RestartDecision::Wait { attempt: 1, wait_ms: 1000 }, *policy),
                None => (RestartDecision::GiveUp { failures: attempts_max + 1 }, LOST_JVM_POLICY),
            };
            assert_eq!(lose_jvm_at(1000), Some(after_last_attempt));
            let later = lose_jvm_at(2 * LOST_JVM_POLICY.window_ms).map(|(decision, _)| decision);
            assert_eq!(later, Some(RestartDecision::Wait { attempt: 1, wait_ms: 0 }), "old failures are not counted");
        }
    }

    /// A source keeps exceeding its transaction timeout while its topic is missing, which may last for hours.
    #[test]
    fn transaction_timeouts_never_open_breaker() {
        for timeout_ms in [1000, 10_000, 60_000] {
            let (mut failures, mut now) = (FailureCounters::default(), Millis(5));
            for _ in 0..100 {
                now = now.plus(timeout_ms);
                let decided = failures.record_failure(true, None, Some(timeout_ms), now, 1.0);
                assert!(matches!(decided, Some((RestartDecision::Wait { .. }, _))), "{timeout_ms} ms: {decided:?}");
                now = now.plus(delay_after_transaction_timeout(Duration::from_millis(timeout_ms)));
            }
        }
    }

    /// The culprit fails on every start and kills the JVM that it shares with other units.
    #[test]
    fn culprit_under_default_policy_cannot_exhaust_restarts_of_other_units() {
        let (backoffs, _) = simulate(&POLICY, [None; 100], 0.0);
        for first in 0..backoffs.len() {
            let elapsed = backoffs[first..].iter().scan(0, |passed, wait| {
                *passed += wait;
                Some(*passed)
            });
            let more = elapsed.take_while(|passed| *passed < LOST_JVM_POLICY.window_ms).count();
            assert!(more < LOST_JVM_POLICY.attempts_max as usize, "{more} more failures after failure {first}");
        }
    }

    /// A manual restart while the breaker is open discards the earlier failures.
    #[test]
    fn new_history_has_no_failures() {
        let policy = RestartOnFailure { attempts_max: 1, ..POLICY };
        let mut history = FailureHistory::default();
        history.record_failure(&policy, None, Millis(0), 1.0);
        assert_eq!(history.record_failure(&policy, None, Millis(1), 1.0), RestartDecision::GiveUp { failures: 2 });
        history = FailureHistory::default();
        assert_eq!(
            history.record_failure(&policy, None, Millis(2), 1.0),
            RestartDecision::Wait { attempt: 1, wait_ms: 1000 }
        );
    }
}
