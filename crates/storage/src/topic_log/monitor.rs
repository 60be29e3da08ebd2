//! Detects conditions that silently invalidate the state read from an internal topic: a background task that panicked,
//! partitions added to the topic, the topic's deletion, or a reader that has fallen too far behind. The log is then
//! marked as *lost*, and must be read again. This module also warns if the topic's cleanup policy has been changed to
//! delete records.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{AbortOnDrop, Shared, Ticket, reached};
use crate::topics::{CLEANUP_POLICY, COMPACT};

/// How often the partition count is checked.
pub const PARTITION_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How often the cleanup policy is checked. This can be infrequent, because a topic loses its first records only days
/// after the policy changes.
pub const POLICY_CHECK_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// How long a topic must stay absent before it counts as deleted.
pub const ABSENCE_TIMEOUT: Duration = Duration::from_secs(15);

/// How long the leaders get to show that a topic exists after a broker has denied it.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout for confirming that the reader is caught up. A failed attempt is repeated at the next check.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(20);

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
/// does not read. Also checks that the topic exists, that the reader keeps up, and the cleanup policy.
pub(super) struct TopicMonitor {
    pub(super) shared: Arc<Shared>,
    /// The partition count when the topic was opened.
    pub(super) initial_count: usize,
    /// Triggers an early check.
    pub(super) check_requested: Arc<Notify>,
}

/// A period in which every lookup has missed the topic, and no leader has returned an end offset.
struct Absence {
    since: Instant,
    /// The first call for end offsets in this period.
    ticket: Ticket,
}

impl TopicMonitor {
    /// Runs until the topic gains partitions or is deleted.
    pub(super) async fn run(self) {
        let topic = self.shared.topic.to_string();
        let mut policy_due = Instant::now() + POLICY_CHECK_INTERVAL;
        let mut absence = None;

        loop {
            if absence.is_none() {
                self.shared.is_missing.store(false, Ordering::Relaxed);
                // Wait until a check is requested or the interval has elapsed.
                _ = tokio::time::timeout(PARTITION_CHECK_INTERVAL, self.check_requested.notified()).await;
            }

            let found = self.shared.admin.find_topics(std::slice::from_ref(&topic)).await;
            let count = found.map(|found| found.get(&topic).map(|it| usize::try_from(it.partitions).unwrap_or(0)));
            absence = match count {
                Ok(Some(count)) if count > self.initial_count => {
                    return self.shared.mark_lost(&partitions_added_reason(count, self.initial_count));
                }
                // A lower count is ignored: it may come from a lagging broker. If the topic was recreated instead, the
                // reader detects that.
                Ok(Some(_)) => None,
                Ok(None) => self.verify_absence(absence).await,
                Err(error) => {
                    tracing::debug!(topic, %error, "cannot check the partition count; will retry");
                    None
                }
            };
            if self.shared.is_missing.load(Ordering::Relaxed)
                && absence.as_ref().is_some_and(|absence| absence.since.elapsed() >= ABSENCE_TIMEOUT)
            {
                return self.shared.mark_lost("the topic was deleted");
            }

            if Instant::now() >= policy_due {
                policy_due = Instant::now() + POLICY_CHECK_INTERVAL;
                self.check_cleanup_policy(&topic).await;
            }
            if self.shared.is_confirmation_due() {
                _ = tokio::time::timeout(CONFIRMATION_TIMEOUT, self.confirm_caught_up()).await;
            }
            tokio::time::sleep(MIN_CHECK_INTERVAL).await;
        }
    }

    /// Asks the leaders about a topic that a broker does not know, because that broker's metadata may be outdated.
    /// Returns `None` if any of them still serves the topic.
    async fn verify_absence(&self, absence: Option<Absence>) -> Option<Absence> {
        let ticket = self.shared.request_end_offsets(LEADER_TIMEOUT);
        let absence = absence.unwrap_or_else(|| Absence { since: Instant::now(), ticket });
        _ = self.shared.await_end_offsets(ticket, LEADER_TIMEOUT).await;

        let ends = self.shared.ends.borrow();
        if ends.iter().any(|end| end.offset_since(absence.ticket).is_some()) {
            return None;
        }

        // Leaders that are merely silent confirm nothing.
        let is_confirmed = ends.iter().all(|end| end.failure_since(absence.ticket).is_some());
        if is_confirmed && !self.shared.is_missing.swap(true, Ordering::Relaxed) {
            tracing::warn!(topic = %self.shared.topic, "the brokers report that this internal topic does not exist");
        }
        Some(absence)
    }

    /// Reads to the end, so that a log that nobody else reads to the end does not expire.
    async fn confirm_caught_up(&self) -> Option<()> {
        let (requested_at, ticket) = (Instant::now(), self.shared.request_end_offsets(CONFIRMATION_TIMEOUT));
        let ends = self.shared.await_end_offsets(ticket, CONFIRMATION_TIMEOUT).await.ok()?;

        let mut progress = self.shared.progress.subscribe();
        progress.wait_for(|progress| reached(&progress.positions, &ends)).await.ok()?;

        self.shared.confirm_caught_up(requested_at).ok()
    }

    /// Logs an error if the policy deletes records, because a worker that starts later would miss them.
    async fn check_cleanup_policy(&self, topic: &str) {
        // If the brokers do not respond or deny access, try again at the next check.
        let Some(description) = self.shared.refresh_settings().await else { return };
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
