//! Publishes the state of a runner to the rest of the worker: its current phase, the reasons why it is stalled, and its
//! first failure.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::Instant;

use super::errors::SkippedRecords;
use super::failure::Failure;
use super::phase::Phase;
use super::stall::StallReasons;
use connect_tap::TaskTap;

/// Publishes a runner's current phase so that hangs can be detected. Updated once per callback, not once per record.
/// Also stores the first failure, because a failed runner still has to shut down, which may hang or panic.
#[derive(Debug)]
pub struct PhaseCell {
    origin: Instant,
    /// The phase in the lowest 8 bits. The other bits hold the phase's start time, in milliseconds since `origin`.
    state: AtomicU64,
    first_failure: OnceLock<Box<Failure>>,
    /// Whether the converters and transformations run in another process while the task itself runs in this one.
    chain_is_remote: AtomicBool,
    /// Stall reasons other than the current phase.
    pub stall_reasons: StallReasons,
    /// The records that the task has skipped.
    pub skipped: Arc<SkippedRecords>,
    /// The task's tap. It is kept here so that the last rejected record outlives a runner that fails.
    tap: OnceLock<TaskTap>,
}

impl Default for PhaseCell {
    fn default() -> Self {
        PhaseCell {
            origin: Instant::now(),
            state: AtomicU64::new(Phase::Idle as u64),
            first_failure: OnceLock::new(),
            chain_is_remote: AtomicBool::new(false),
            stall_reasons: StallReasons::default(),
            skipped: Arc::default(),
            tap: OnceLock::new(),
        }
    }
}

impl PhaseCell {
    /// Starts a new phase now.
    pub fn enter(&self, phase: Phase) {
        self.state.store(self.now_ms() << 8 | phase as u64, Ordering::Release);
    }

    /// Runs `call`, which has its own phases, while the current callback is waiting. The callback's timer is paused in
    /// the meantime, because the callback cannot make progress.
    pub(super) fn run_nested<T>(&self, call: impl FnOnce() -> T) -> T {
        let (outer_state, started_at) = (self.state.load(Ordering::Acquire), self.now_ms());
        let output = call();
        self.state.store(outer_state + ((self.now_ms() - started_at) << 8), Ordering::Release);
        output
    }

    /// Restarts the timer of the current phase, because its callback is waiting for the worker.
    pub(super) fn restart_timer(&self) {
        let state = self.state.load(Ordering::Acquire);
        // If the runner has entered another phase in the meantime, that phase has a fresh timer.
        _ = self.state.compare_exchange(
            state,
            (self.now_ms() << 8) | (state & 0xff),
            Ordering::AcqRel,
            Ordering::Acquire,
        );
    }

    /// Milliseconds since `origin`.
    fn now_ms(&self) -> u64 {
        self.origin.elapsed().as_millis() as u64
    }

    /// Records that the converters and transformations run in another process while the task itself runs in this one.
    pub(super) fn set_chain_remote(&self) {
        self.chain_is_remote.store(true, Ordering::Release);
    }

    /// Returns whether the task has a remote chain (converters and transformations in another process) and is not
    /// currently calling it.
    pub fn is_outside_remote_chain(&self) -> bool {
        let in_chain = matches!(self.current().0, Phase::Configure | Phase::Convert);
        self.chain_is_remote.load(Ordering::Acquire) && !in_chain
    }

    /// Sets the task's tap. Only the first call has an effect.
    pub fn set_tap(&self, tap: TaskTap) {
        _ = self.tap.set(tap);
    }

    /// Returns the task's tap, if it has one.
    pub fn tap(&self) -> Option<&TaskTap> {
        self.tap.get()
    }

    /// Returns the tap if it wants to sample the next record. Called once per batch.
    #[inline]
    pub(super) fn sampling_tap(&self) -> Option<&TaskTap> {
        self.tap().filter(|tap| tap.wants_sample())
    }

    /// Records the runner's failure before cleanup starts. Only the first failure is kept.
    pub(super) fn fail(&self, failure: &Failure) {
        self.first_failure.get_or_init(|| Box::new(failure.clone()));
    }

    /// Returns the runner's failure, even if the runner has not exited yet.
    pub fn failure(&self) -> Option<Failure> {
        self.first_failure.get().map(|failure| Failure::clone(failure))
    }

    /// Returns whether the runner is waiting for work and has no stall reasons.
    pub fn is_quiescent(&self) -> bool {
        matches!(self.phase(), Phase::Idle | Phase::Paused | Phase::Consume) && self.stall_reasons.list().is_empty()
    }

    fn phase(&self) -> Phase {
        Phase::ALL[(self.state.load(Ordering::Acquire) & 0xff) as usize]
    }

    /// Returns whether the current plugin callback has run for longer than `deadline`.
    pub fn is_overdue(&self, deadline: Duration) -> bool {
        // Most runners are between callbacks, so check the phase before reading the clock.
        self.phase().is_user_code()
            && matches!(self.current(), (phase, time) if phase.is_user_code() && time > deadline)
    }

    /// Returns the current phase and its duration so far.
    pub fn current(&self) -> (Phase, Duration) {
        let state = self.state.load(Ordering::Acquire);
        let since = Duration::from_millis(state >> 8);
        (Phase::ALL[(state & 0xff) as usize], self.origin.elapsed().saturating_sub(since))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::stall::StallCause;

    #[tokio::test(start_paused = true)]
    async fn reports_current_phase_and_duration() {
        let cell = PhaseCell::default();
        assert_eq!(cell.current().0, Phase::Idle);
        tokio::time::advance(Duration::from_secs(3)).await;
        cell.enter(Phase::Put);
        tokio::time::advance(Duration::from_secs(41)).await;
        assert_eq!(cell.current(), (Phase::Put, Duration::from_secs(41)));
        for phase in Phase::ALL {
            cell.enter(*phase);
            assert_eq!(cell.current().0, *phase);
        }
    }

    #[test]
    fn runner_is_quiescent_only_in_untimed_phases() {
        let cell = PhaseCell::default();
        let is_quiescent_in = |phase: &&Phase| {
            cell.enter(**phase);
            cell.is_quiescent()
        };
        let quiescent: Vec<_> = Phase::ALL.iter().filter(is_quiescent_in).collect();
        assert_eq!(quiescent, [&Phase::Idle, &Phase::Paused, &Phase::Consume]);
        cell.stall_reasons.begin(StallCause::Brokers, "no response");
        assert_eq!(Phase::ALL.iter().find(is_quiescent_in), None);
    }

    #[tokio::test(start_paused = true)]
    async fn nested_call_pauses_the_callback_timer() {
        let cell = PhaseCell::default();
        cell.enter(Phase::Put);
        tokio::time::advance(Duration::from_secs(2)).await;
        let during = cell.run_nested(|| {
            cell.enter(Phase::Convert);
            // `advance` moves the clock when its future is first polled, so it need not be awaited.
            _ = tokio::time::advance(Duration::from_secs(5)).now_or_never();
            cell.current()
        });
        assert_eq!(during, (Phase::Convert, Duration::from_secs(5)), "a hang in the nested call is detectable");
        assert_eq!(cell.current(), (Phase::Put, Duration::from_secs(2)));
    }
}
