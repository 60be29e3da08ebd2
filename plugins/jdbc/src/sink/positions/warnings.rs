//! Reports the parts of a target's setup that do not stop the sink, but may harm the copy or the target's other users.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use connect_api::{Condition, HealthReporter};
use connect_sql::Database;
use connect_sql::position_table::PositionTable;

use crate::sink::settings::SinkSettings;

const ROW_SECURITY: &str = "row security";
const PUBLICATIONS: &str = "publications";

/// The most tables that the condition for row security names.
const NAMED_TABLES_MAX: usize = 100;
/// The shortest time between two checks of the publications.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct TargetWarnings {
    health: HealthReporter,
    publications_checked_at: Option<Instant>,
    is_published: bool,
}

impl TargetWarnings {
    pub fn new(settings: &SinkSettings) -> Self {
        TargetWarnings { health: settings.database.health.clone(), publications_checked_at: None, is_published: false }
    }

    pub fn report_row_security(&self, tables: &BTreeSet<String>) {
        if tables.is_empty() {
            return self.health.clear(ROW_SECURITY);
        }

        let names: Vec<&str> = tables.iter().take(NAMED_TABLES_MAX).map(String::as_str).collect();
        let message = format!(
            "row security can silently prevent updates and deletes in {}. Give the sink's user BYPASSRLS or disable \
             row security, and then copy these tables again",
            names.join(", ")
        );

        self.health.set(ROW_SECURITY, Condition::warning(message).with_setting("connection.user"));
    }

    /// This is only a note, because the sink cannot see whether the subscribers have the table.
    pub async fn check_publications(&mut self, database: &Database, positions: &PositionTable) {
        if self.publications_checked_at.is_some_and(|time| time.elapsed() < CHECK_INTERVAL) {
            return;
        }
        self.publications_checked_at = Some(Instant::now());

        let warning = match positions.check_publications(database).await {
            Ok(warning) => warning,
            Err(error) => return tracing::debug!(%error, "cannot read the target's publications"),
        };

        let was_published = std::mem::replace(&mut self.is_published, warning.is_some());
        let Some(warning) = warning else { return self.health.clear(PUBLICATIONS) };

        let message = format!("{}. {}", warning.message, warning.remedy);
        if !was_published {
            tracing::warn!("{message}");
        }
        self.health.set(PUBLICATIONS, Condition::info(message));
    }
}
