//! Recognizes brokers that keep responding that they have no transaction coordinator.
//!
//! librdkafka retries the lookup and reports only a timeout, as it does for slow brokers. The brokers' response appears
//! only in its debug log, so the client needs the setting `debug=eos`.

use std::time::{Duration, Instant};

/// The facility (librdkafka's category of a log line) for the state of the transaction coordinator.
pub(super) const FACILITY: &str = "TXNCOORD";

const REFUSAL: &str = "Failed to find transaction coordinator: COORDINATOR_NOT_AVAILABLE";
const CHANGE: &str = "Transaction coordinator changed";

/// How long the refusals must last. Brokers also refuse while they create the transaction state log.
const MIN_DURATION: Duration = Duration::from_secs(3);

/// The times of the first and the last refusal since the coordinator last changed.
#[derive(Default)]
pub(super) struct CoordinatorRefusals(Option<(Instant, Instant)>);

impl CoordinatorRefusals {
    /// Applies a log line of [`FACILITY`].
    pub(super) fn observe(&mut self, line: &str, now: Instant) {
        if line.contains(CHANGE) {
            self.0 = None;
        } else if line.contains(REFUSAL) {
            self.0 = Some((self.0.map_or(now, |(first, _)| first), now));
        }
    }

    pub(super) fn are_persistent(&self) -> bool {
        self.0.is_some_and(|(first, last)| last - first >= MIN_DURATION)
    }
}
