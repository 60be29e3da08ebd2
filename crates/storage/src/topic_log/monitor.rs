//! Detects conditions that silently invalidate the state read from an internal topic: a background task that panicked,
//! or partitions added to the topic. The log is then marked as *lost*, and must be read again. This module also warns
//! if the topic's cleanup policy has been changed to delete records.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{AbortOnDrop, Shared};
use crate::topics::{CLEANUP_POLICY, COMPACT};
use connect_backend::TopicAdmin;

/// How often the partition count is checked.
pub const PARTITION_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How often the cleanup policy is checked. This can be infrequent, because a topic loses its first records only days
/// after the policy changes.
pub const POLICY_CHECK_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// Minimum time between two partition checks, however often they are requested.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Spawns a background task of a log, and marks the log as lost if the task panics. Nothing is done if the task returns
/// normally: it has either marked the log as lost itself, or has no users left.
pub(super) fn spawn_supervised(
    shared: &Arc<Shared>,
    component: &'static str,
    future: BoxFuture<'static, ()>,
) -> AbortOnDrop {
    let shared = shared.clone();
    AbortOnDrop(tokio::spawn(async move {
        // Unwind safety: the log is marked as lost, so the task's state is never used again.
        if let Err(payload) = AssertUnwindSafe(future).catch_unwind().await {
            shared.mark_lost(&format!("the {component} task panicked ({})", panic_message(&*payload)));
        }
    }))
}

fn panic_message(payload: &(dyn Any + Send)) -> &str {
    let text = payload.downcast_ref::<&str>().copied();
    text.or_else(|| payload.downcast_ref::<String>().map(String::as_str)).unwrap_or("no panic message")
}

/// Periodically checks the topic's partition count, because clients would write keys to new partitions that this log
/// does not read. Also checks the cleanup policy.
pub(super) struct TopicMonitor {
    pub(super) admin: Arc<dyn TopicAdmin>,
    pub(super) shared: Arc<Shared>,
    /// The partition count when the topic was opened.
    pub(super) initial_count: usize,
    /// Triggers an early check.
    pub(super) check_requested: Arc<Notify>,
}

impl TopicMonitor {
    /// Runs until the topic gains partitions.
    pub(super) async fn run(self) {
        let topic = self.shared.topic.to_string();
        let mut policy_due = Instant::now() + POLICY_CHECK_INTERVAL;
        loop {
            // Wait until a check is requested or the interval has elapsed.
            _ = tokio::time::timeout(PARTITION_CHECK_INTERVAL, self.check_requested.notified()).await;
            match self.admin.find_topics(std::slice::from_ref(&topic)).await {
                // A lower count is ignored: it may come from a lagging broker. If the topic was recreated instead, the
                // reader detects that.
                Ok(found) => {
                    let count = found.get(&topic).map_or(0, |found| usize::try_from(found.partitions).unwrap_or(0));
                    if count > self.initial_count {
                        return self.shared.mark_lost(&partitions_added_reason(count, self.initial_count));
                    }
                }
                Err(error) => tracing::debug!(topic, %error, "cannot check the partition count; will retry"),
            }
            if Instant::now() >= policy_due {
                policy_due = Instant::now() + POLICY_CHECK_INTERVAL;
                self.check_cleanup_policy(&topic).await;
            }
            tokio::time::sleep(MIN_CHECK_INTERVAL).await;
        }
    }

    /// Logs an error if the policy deletes records, because a worker that starts later would miss them.
    async fn check_cleanup_policy(&self, topic: &str) {
        let description = self.admin.describe_topic(topic).await;
        // If the brokers do not respond or deny access, try again at the next check.
        let Ok(Some(description)) = description else { return };
        let Some(policy) = description.setting(CLEANUP_POLICY) else { return };
        let warning = (policy != COMPACT).then(|| {
            format!(
                "topic {topic} has cleanup.policy={policy} now and will lose records that workers need at startup; \
                 set cleanup.policy=compact"
            )
        });
        let mut current_warning = self.shared.cleanup_policy_warning.lock();
        if let Some(warning) = warning.as_deref().filter(|warning| current_warning.as_deref() != Some(*warning)) {
            tracing::error!("{warning}");
        }
        *current_warning = warning.map(Into::into);
    }
}

/// Returns the reason for marking a log as lost after its topic gained partitions.
pub(super) fn partitions_added_reason(current_count: usize, initial_count: usize) -> String {
    format!("the topic has {current_count} partitions now and had {initial_count} when it was opened")
}
