//! Tracks how far a reader may fall behind before compaction can remove records that it has not read.
//!
//! A reader that misses a tombstone keeps the deleted value for ever, and nothing in the topic shows it. A log
//! therefore *expires*, which is one way of being lost, if it has not been caught up for longer than tombstones last.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::{LogError, Shared};
use crate::topics::COMPACTION_LAG_MS;
use connect_backend::TopicDescription;

/// A log never expires sooner than this, so that short settings do not require constant checks.
const EXPIRY_MIN: Duration = Duration::from_secs(60);

/// How often within its expiry time an otherwise unused log confirms that it is caught up.
const CONFIRMATIONS_PER_EXPIRY: u32 = 4;

/// The topic settings that protect records from compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// `min.compaction.lag.ms`.
    pub compaction_lag: Duration,
    /// `delete.retention.ms`.
    pub delete_retention: Duration,
}

impl Default for Retention {
    /// Returns the values to assume if the settings cannot be read: the lag that workers set, and Kafka's default.
    fn default() -> Retention {
        let compaction_lag = Duration::from_millis(COMPACTION_LAG_MS);
        Retention { compaction_lag, delete_retention: Duration::from_secs(24 * 60 * 60) }
    }
}

impl Retention {
    /// Returns how long a tombstone is certain to stay. Its retention begins when it is first compacted.
    pub fn tombstone_lifetime(self) -> Duration {
        self.compaction_lag.saturating_add(self.delete_retention)
    }

    /// Takes over the settings that the description reveals.
    pub(super) fn updated(self, description: &TopicDescription) -> Retention {
        let setting = |name| description.setting(name)?.parse().ok().map(Duration::from_millis);
        Retention {
            compaction_lag: setting("min.compaction.lag.ms").unwrap_or(self.compaction_lag),
            delete_retention: setting("delete.retention.ms").unwrap_or(self.delete_retention),
        }
    }
}

impl Shared {
    /// Describes the topic and remembers its retention. Returns `None` if the brokers do not describe it.
    pub(super) async fn refresh_settings(&self) -> Option<TopicDescription> {
        let description = self.admin.describe_topic(&self.topic).await.ok()??;

        let mut retention = self.retention.lock();
        *retention = retention.updated(&description);
        Some(description)
    }

    fn expiry(&self) -> Duration {
        self.retention.lock().tombstone_lifetime().max(EXPIRY_MIN)
    }

    pub(super) fn is_confirmation_due(&self) -> bool {
        self.caught_up_at.lock().elapsed() >= self.expiry() / CONFIRMATIONS_PER_EXPIRY
    }

    /// Records that the reader has reached end offsets that were requested at `requested_at`. Fails, and marks the log
    /// as lost, if the previous time was so long ago that the reader may have missed tombstones.
    pub(super) fn confirm_caught_up(&self, requested_at: Instant) -> Result<(), LogError> {
        let expiry = self.expiry();
        let mut caught_up_at = self.caught_up_at.lock();

        let gap = caught_up_at.elapsed();
        if gap > expiry && self.progress.borrow().lost.is_none() {
            self.is_expired.store(true, Ordering::Relaxed);
            self.mark_lost(&format!(
                "it was not read to the end for {} s, so compaction may have removed unread tombstones",
                gap.as_secs()
            ));
        }

        *caught_up_at = requested_at.max(*caught_up_at);
        self.check_not_lost(&self.progress.borrow())
    }
}
