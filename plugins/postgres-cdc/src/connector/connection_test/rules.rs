//! Lists the columns that are excluded or masked, and warns about the rules that have no effect.

use connect_api::Result;

use super::Checks;
use super::tables::NAMES_MAX;
use crate::connector::rule_check;
use crate::connector::snapshot_tables::Candidates;
use crate::records::{RecordFactory, first_names};

const COLUMNS: &str = "columns";
const SETTINGS: &str = "settings";

impl Checks<'_> {
    pub(super) async fn check_rules(&self, records: &RecordFactory, is_publication_final: bool) -> Result<()> {
        let candidates = if is_publication_final { Candidates::Published } else { Candidates::All };
        let audit = rule_check::check(self.session, self.settings, records, candidates).await?;

        self.amend_captured_tables(|captured| {
            captured.excluded_columns.clone_from(&audit.excluded);
            captured.masked_columns.clone_from(&audit.masked);
        });

        for (effect, columns) in [("exclude", audit.excluded), ("mask", audit.masked), ("truncate", audit.truncated)] {
            if !columns.is_empty() {
                self.test.passed(COLUMNS, format!("the rules {effect} {}", first_names(columns.into_iter())));
            }
        }

        for problem in audit.problems.iter().take(NAMES_MAX) {
            self.test.warning(SETTINGS, &problem.setting, &problem.message, &problem.remedy);
        }

        if let Some(next) = audit.problems.get(NAMES_MAX) {
            let message = format!("{} more entries have no effect", audit.problems.len() - NAMES_MAX);
            self.test.warning(SETTINGS, &next.setting, message, "Correct the others, and test again.");
        }
        Ok(())
    }
}
