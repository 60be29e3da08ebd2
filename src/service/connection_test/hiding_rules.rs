//! Rejects a change capture source whose new exclusion or mask is meant for an existing table, but matches nothing.
//!
//! Only the database shows that, so such a write runs the connection test. Any other result lets the write pass, also a
//! database that cannot be reached. The task then holds the table back.

use std::time::Duration;

use connect_api::{ConnectionTest, Props};
use connect_rest_model::{CheckOutcome, ConnectionCheck};
use connect_storage::records::{RawConfig, non_null_settings};
use tokio::time::Instant;

use crate::service::{HerderError, HerderResult, RequestContext};

/// The sources read this setting, and report under this subject.
const STORED_RULES: &str = "internal.stored.rules";
const SUBJECT: &str = "hiding rules";

const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the values of the settings that hide tables or columns.
fn lists(settings: &Props) -> impl Iterator<Item = &str> {
    let hides =
        |name: &str| ["table.exclude.list", "column.exclude.list"].contains(&name) || name.starts_with("column.mask.");

    settings.iter().filter(move |(name, _)| hides(name)).map(|(_, list)| list.trim()).filter(|list| !list.is_empty())
}

impl RequestContext {
    fn current_settings(&self, name: &str) -> Option<Props> {
        self.state.connector(name).map(|entry| non_null_settings(&entry.config.to_raw()))
    }

    /// Returns the setting that tells a source which entries it already runs with. Their columns may be gone.
    pub(super) fn stored_rules(&self, name: &str) -> Option<(String, String)> {
        let stored = self.current_settings(name)?;

        Some((STORED_RULES.to_owned(), Vec::from_iter(lists(&stored)).join(",")))
    }

    pub(in crate::service) async fn check_hiding_rules(&self, config: &RawConfig) -> HerderResult<()> {
        let settings = non_null_settings(config);
        let Some(name) = settings.get("name") else { return Ok(()) };

        let stored = self.current_settings(name).unwrap_or_default();
        if lists(&settings).all(|list| lists(&stored).any(|known| known == list)) {
            return Ok(());
        }

        let test = self.test_until(name, config.clone(), ConnectionTest::default(), Instant::now() + CHECK_TIMEOUT);
        let Ok(response) = Box::pin(test).await else { return Ok(()) };

        let is_rejection = |check: &&ConnectionCheck| check.name == SUBJECT && check.outcome == CheckOutcome::Failure;
        let rejections = response.checks.iter().filter(is_rejection);
        let errors: Vec<String> = rejections.map(|check| format!("{}. {}", check.message, check.remedy)).collect();

        if errors.is_empty() {
            return Ok(());
        }
        Err(HerderError::BadRequest(format!("Connector configuration is invalid: {}", errors.join(" Also, "))))
    }
}
