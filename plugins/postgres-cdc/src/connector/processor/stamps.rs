//! Announces a [run](crate::connector::runs), and stamps the rows that do not come from the log.

use std::sync::Arc;

use connect_api::Result;
use connect_capture::RunTracker;
use connect_change_events::Position;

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

    /// Buffers the first event of a table in a resumed run if it is due, until [`ChangeProcessor::emit_pending`]. Sinks
    /// ignore its columns, so the ledger does too.
    pub fn announce(&mut self, records: &TableRecordBuilder, now: i64) -> Result<()> {
        let is_due = self.runs().is_some_and(|runs| runs.take_announcement(records.name()));

        if is_due { self.append_definition(records, now) } else { Ok(()) }
    }

    /// Stamps the records that are buffered from `start`. `last` is the position of a change's last event.
    pub(super) fn stamp(&mut self, start: usize, table: &str, last: Option<Position>) {
        if let Some(runs) = &self.runs {
            let start = self.blocks.close_before(runs, &mut self.pending, start);

            runs.stamp(&mut self.pending[start..], table, last);
        }
    }

    /// Buffers the records for the result of a query, which has no position.
    pub(super) fn append_queried_row(
        &mut self,
        records: &TableRecordBuilder,
        change: RowChange<'_>,
        context: &RecordContext<'_>,
    ) -> Result<()> {
        if !self.append_queried_row_to_block(records, change, context.position.snapshot) {
            let start = self.pending.len();

            self.ledger.append(records, &mut self.pending, change, context)?;
            self.stamp(start, records.name(), None);
        }

        if matches!(change, RowChange::Read(_)) {
            self.ledger.on_change(records, change);
        }
        Ok(())
    }
}
