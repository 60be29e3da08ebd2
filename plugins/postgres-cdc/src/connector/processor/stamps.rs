//! Announces a [run](crate::connector::runs), and stamps the rows that do not come from the log.

use std::sync::Arc;

use connect_api::{Record, Result};
use connect_capture::RunTracker;

use super::ChangeProcessor;
use crate::records::{RecordContext, RowChange, TableRecordBuilder};

impl ChangeProcessor {
    pub fn with_runs(self, runs: Option<Arc<RunTracker>>) -> ChangeProcessor {
        ChangeProcessor { runs, ..self }
    }

    pub fn runs(&self) -> Option<&RunTracker> {
        self.runs.as_deref()
    }

    /// See [`RunTracker::is_resuming`].
    pub fn is_resuming(&self) -> bool {
        self.runs().is_some_and(RunTracker::is_resuming)
    }

    /// Buffers the first event of a table in a resumed run, until [`ChangeProcessor::emit_pending`].
    pub fn announce(&mut self, records: &TableRecordBuilder, now: i64) -> Result<()> {
        self.pending.extend(self.announcement(records, now)?);
        Ok(())
    }

    /// Returns the table's announcement if it is due. Sinks ignore its columns, so the ledger does too.
    pub(super) fn announcement(&self, records: &TableRecordBuilder, now: i64) -> Result<Vec<Record>> {
        let is_due = self.runs().is_some_and(|runs| runs.take_announcement(records.name()));

        if is_due { self.definition(records, now) } else { Ok(vec![]) }
    }

    /// Buffers the records for the result of a query, which has no position.
    pub(super) fn append_queried_row(
        &mut self,
        records: &TableRecordBuilder,
        change: RowChange<'_>,
        context: &RecordContext<'_>,
    ) -> Result<()> {
        let start = self.pending.len();
        self.ledger.append(records, &mut self.pending, change, context)?;

        if let Some(runs) = &self.runs {
            runs.stamp(&mut self.pending[start..], records.name(), None);
        }
        if matches!(change, RowChange::Read(_)) {
            self.ledger.on_change(records, change);
        }
        Ok(())
    }
}
