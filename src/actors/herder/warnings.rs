//! Limits how often the herder warns about operations that it retries during a broker outage. The "Java group" is the
//! Kafka group that Java workers with the same `group.id` would form, and the herder describes it to detect them.

use std::time::Duration;

use tokio::time::Instant;

use connect_storage::warn_limit::WarnLimit;

/// How long describing the Java group may keep failing before a warning is logged. Failures are common right after a
/// broker starts.
const JAVA_GROUP_GRACE: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Warnings {
    /// Limits the warnings about opening the internal topics.
    pub(super) open: WarnLimit,
    /// Limits the warnings about appending to the config topic and the status topic.
    pub(super) write: WarnLimit,
    java_group: WarnLimit,
    java_group_fails_since: Option<Instant>,
}

impl Warnings {
    pub(super) fn on_java_group_described(&mut self) {
        self.java_group_fails_since = None;
    }

    /// Returns whether to warn that the Java group could not be described. A broker outage has its own warning and does
    /// not count towards the grace period.
    pub(super) fn on_java_group_describe_failed(&mut self, is_retriable: bool, is_outage: bool) -> bool {
        if is_retriable && is_outage {
            self.java_group_fails_since = None;
            return false;
        }
        let is_persistent = self.java_group_fails_since.get_or_insert_with(Instant::now).elapsed() >= JAVA_GROUP_GRACE;
        (is_persistent || !is_retriable) && self.java_group.allows(is_retriable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reports a retriable failure every three seconds for `seconds`, and returns the times of the warnings.
    async fn fail_for(warnings: &mut Warnings, seconds: u64, is_outage: bool) -> Vec<u64> {
        let is_retriable = true;
        let mut warned = Vec::new();
        for second in (0..seconds).step_by(3) {
            if warnings.on_java_group_describe_failed(is_retriable, is_outage) {
                warned.push(second);
            }
            tokio::time::advance(Duration::from_secs(3)).await;
        }
        warned
    }

    #[tokio::test(start_paused = true)]
    async fn java_group_warning_needs_a_lasting_failure_outside_an_outage() {
        let mut warnings = Warnings::default();
        assert!(fail_for(&mut warnings, 180, true).await.is_empty());
        assert!(fail_for(&mut warnings, 20, false).await.is_empty());
        warnings.on_java_group_described();
        assert_eq!(fail_for(&mut warnings, 180, false).await, [30]);
    }

    #[tokio::test]
    async fn permanent_java_group_error_warns_at_once() {
        let mut warnings = Warnings::default();
        let (is_retriable, is_outage) = (false, false);
        assert!(warnings.on_java_group_describe_failed(is_retriable, is_outage));
        assert!(!warnings.on_java_group_describe_failed(is_retriable, is_outage), "only the first failure warns");
    }
}
