//! Moves consumer groups to the target cluster, and proves beforehand that this is safe.
//!
//! Everything is read from the two clusters, and nothing from the running connectors, which may be minutes behind.
//! `selection` finds the topics and groups, and `survey` gathers the facts about them. `history` checks that the target
//! still has the oldest records, `restarts` that it has lost none in between, and `lead` examines the groups that are
//! further there. `assessment` decides what the facts mean, and `cut_over` acts on that. `comparison` reads whole
//! partitions.

mod assessment;
mod comparison;
mod cut_over;
mod digest;
mod findings;
mod flow;
mod history;
mod lead;
mod reading;
mod restarts;
mod schema_ids;
mod selection;
mod survey;
#[cfg(test)]
mod tests;
mod topic_rules;

use std::collections::BTreeSet;
use std::time::Duration;

use connect_api::{Props, Result};
use connect_rest_model::MigrationStatus;

use crate::translation::Translator;
pub use comparison::Comparison;
use flow::Flow;
use reading::FirstRecords;

/// How long a status may search the logs in one step. The next status continues the search.
const STATUS_SEARCH_TIME: Duration = Duration::from_secs(4);

/// The move of one flow's consumer groups. Keep it between calls, because it remembers what it has read.
pub struct Migration {
    flow: Flow,
    translator: Translator,
    first_in_source: FirstRecords,
    first_in_target: FirstRecords,
}

impl Migration {
    /// Takes the resolved configurations of the source connector and of the checkpoint connector, if there is one. The
    /// latter selects the groups, and has the logins for them. Nothing is sent yet.
    pub fn new(source: &Props, checkpoint: Option<&Props>) -> Result<Migration> {
        Ok(Migration {
            flow: Flow::new(source, checkpoint.unwrap_or(source))?,
            translator: Translator::new(source)?,
            first_in_source: FirstRecords::default(),
            first_in_target: FirstRecords::default(),
        })
    }

    /// Sets the groups whose names must not appear in the results. They must not be selected.
    pub fn hide_groups(&mut self, groups: BTreeSet<String>) {
        self.flow.hidden_groups = groups;
    }

    /// Returns the status of these groups and their topics, or of the whole flow if there are none.
    pub async fn status(&mut self, groups: &[String]) -> MigrationStatus {
        let surveyed = async {
            let selection = self.flow.select(groups).await?;
            self.survey(&selection, STATUS_SEARCH_TIME).await
        };

        match surveyed.await {
            Ok(survey) => assessment::status(&survey, &self.flow.policy),
            Err(error) => assessment::unavailable(&self.flow.policy, &error),
        }
    }
}
