//! Lists the columns that are excluded or masked, and warns about the rules that have no effect.

use connect_api::Result;

use super::Checks;
use crate::connector::rule_check;
use crate::connector::snapshot_tables::Candidates;
use crate::records::RecordFactory;

impl Checks<'_> {
    pub(super) async fn check_rules(&self, records: &RecordFactory, is_publication_final: bool) -> Result<()> {
        let candidates = if is_publication_final { Candidates::Published } else { Candidates::All };
        let audit = rule_check::check(self.session, self.settings, records, candidates).await?;

        self.amend_captured_tables(|captured| {
            captured.excluded_columns.clone_from(&audit.excluded);
            captured.masked_columns.clone_from(&audit.masked);
            captured.constant_columns.clone_from(&audit.constant);
        });

        audit.report(self.test);
        Ok(())
    }
}
