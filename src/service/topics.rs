//! Lists and resets a connector's active topics (KIP-558). `actors/herder/active_topics.rs` records them.

use std::time::Duration;

use super::RequestContext;
use super::errors::append_error;
use crate::service::{HerderError, HerderResult};

/// The timeout for resetting the active topics.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

impl RequestContext {
    /// Returns the sorted topic names. As in Java, the list is empty for an unknown connector.
    pub(super) fn active_topics(&self, connector: &str) -> HerderResult<Vec<String>> {
        self.check_tracking()?;
        let recorded = self.statuses.topics(connector);
        // Skip topics that were recorded for a deleted connector with the same name.
        let current = recorded.filter(|(_, used)| self.state.belongs_to_current_connector(connector, used.task_set));
        Ok(current.map(|(topic, _)| topic.to_owned()).collect())
    }

    pub(super) async fn reset_topics(&self, connector: &str) -> HerderResult<()> {
        self.check_tracking()?;
        if !self.deps.config.topic_tracking_allow_reset {
            return Err(HerderError::Forbidden(
                "cannot reset active topics: topic.tracking.allow.reset is disabled on this worker".into(),
            ));
        }
        self.stores.status.forget_topics(connector, WRITE_TIMEOUT).await.map_err(|error| append_error(&error))
    }

    fn check_tracking(&self) -> HerderResult<()> {
        if self.deps.config.topic_tracking_enable {
            return Ok(());
        }
        Err(HerderError::Forbidden(
            "active topics are not tracked: topic.tracking.enable is disabled on this worker".into(),
        ))
    }
}
