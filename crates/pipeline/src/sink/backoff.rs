//! Computes the exponential backoff for a sink's broker requests that get no response, and for a failing `put`.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use crate::phase_cell::PhaseCell;
use crate::stall::StallCause;
use connect_backend::BackendError;

/// The retry delay doubles after each failure, from the initial delay up to the maximum.
const INITIAL_DELAY: Duration = Duration::from_millis(100);
const MAX_DELAY: Duration = Duration::from_secs(5);

/// A pending broker response.
pub(super) type ResponseFuture<T> = Pin<Box<dyn Future<Output = Result<T, BackendError>> + Send>>;

/// Counts consecutive failed broker requests and reports them as a stall reason.
pub(super) struct BrokerBackoff {
    /// The number of consecutive requests without a response.
    failures: u32,
    phase: Arc<PhaseCell>,
}

impl BrokerBackoff {
    pub(super) fn new(phase: Arc<PhaseCell>) -> Self {
        BrokerBackoff { failures: 0, phase }
    }

    pub(super) fn on_response(&mut self) {
        self.failures = 0;
        self.phase.stall_reasons.end(StallCause::Brokers);
    }

    /// Records a request without a response and returns the delay before the next one.
    pub(super) fn on_no_response(&mut self, reason: &str) -> Duration {
        self.phase.stall_reasons.begin(StallCause::Brokers, reason);
        self.next_backoff()
    }

    /// Counts another unsuccessful request and returns the delay before the next one.
    pub(super) fn next_backoff(&mut self) -> Duration {
        let wait = connect_backoff::exponential(INITIAL_DELAY, self.failures, MAX_DELAY);
        self.failures += 1;
        wait
    }

    /// Returns the delay after an unexpected condition that the brokers did not cause.
    pub(super) fn initial_delay(&self) -> Duration {
        INITIAL_DELAY
    }
}

/// Spaces out the retries of a `put` whose task sets no delay, so that they do not add load to a struggling target.
pub(super) struct PutBackoff {
    failures: u32,
    max_delay: Duration,
}

impl PutBackoff {
    /// The delay grows up to `commit_interval`, which is the longest that a Java worker waits.
    pub(super) fn new(commit_interval: Duration) -> Self {
        PutBackoff { failures: 0, max_delay: commit_interval.max(INITIAL_DELAY) }
    }

    pub(super) fn on_success(&mut self) {
        self.failures = 0;
    }

    /// Counts a failure and returns the delay before the retry.
    pub(super) fn on_failure(&mut self) -> Duration {
        let delay = connect_backoff::exponential(INITIAL_DELAY, self.failures, self.max_delay);
        self.failures = self.failures.saturating_add(1);

        delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_to_maximum_and_resets_on_response() {
        let phase = Arc::<PhaseCell>::default();
        let mut backoff = BrokerBackoff::new(phase.clone());
        let waits: Vec<_> = (0..40).map(|_| backoff.on_no_response("no response").as_millis()).collect();
        assert_eq!(waits[..7], [100, 200, 400, 800, 1600, 3200, 5000]);
        assert!(waits[7..].iter().all(|wait| *wait == 5000));
        assert_eq!(phase.stall_reasons.list().len(), 1);
        backoff.on_response();
        assert_eq!((backoff.next_backoff(), phase.stall_reasons.list().len()), (INITIAL_DELAY, 0));
    }
}
