//! Writes the rows of several partitions in one transaction, which also stores their positions.

use connect_sql::write::Prelude;
use connect_sql::{Result, SqlError, Write};

use super::{BatchWriter, Transaction, with_remedy};
use crate::sink::batch::Batch;
use crate::sink::memos::store_error;
use crate::sink::statement::Frame;

/// The statements for the rows of one partition.
pub(in crate::sink) struct Prepared<'a> {
    batch: Batch<'a>,
    transaction: Transaction<'a>,
    truncation: Option<String>,
}

impl BatchWriter {
    /// Changes the tables as the rows need, and commits no row. An error comes with the index of a record if it only
    /// means that the earlier records have to be committed first.
    #[expect(clippy::result_large_err, reason = "it is returned once per batch")]
    pub async fn prepare_guarded<'a>(
        &mut self,
        batch: Batch<'a>,
    ) -> std::result::Result<Prepared<'a>, (SqlError, Option<usize>)> {
        // An update without a key is a delete and an insert, which no position can separate.
        let is_one_update = batch.rows.len() == 2 && batch.rows.record_index(0) == batch.rows.record_index(1);

        let mut transaction = Transaction { may_split: !is_one_update, is_guarded: true, ..Transaction::default() };
        let mut truncation = None;

        for run in batch.runs(0..batch.rows.len(), self.batch_rows) {
            let target = batch.target(run.start);
            let record = batch.rows.record_index(run.start);

            if target.is_truncation() {
                truncation =
                    Box::pin(self.tables.truncation(&self.database, target)).await.map_err(|error| (error, None))?;
            } else if let Err(error) = Box::pin(self.add_statement(batch, run, &mut transaction)).await {
                return Err((error, transaction.needs_split.then_some(record)));
            }
        }
        Ok(Prepared { batch, transaction, truncation })
    }

    /// Commits the prelude, the rows and the further writes.
    pub async fn commit_guarded(
        &mut self,
        mut prelude: Prelude,
        mut parts: Vec<Prepared<'_>>,
        further: &[Write<'_>],
    ) -> Result<()> {
        parts.retain(|part| part.batch.rows.len() > 0);
        prelude.statements.extend(parts.iter().filter_map(|part| part.truncation.clone()));

        let mut statements = Vec::new();
        parts.iter_mut().for_each(|part| statements.append(&mut part.transaction.statements));

        // These records are not read again, so their marks have to be stored first.
        self.database.settings().health.tables().flush().await.map_err(store_error)?;

        let result = match &parts[..] {
            [Prepared { batch, transaction, .. }] => {
                let frame = Frame::Guarded(&prelude, further);
                let result = self.commit_or_swap(&mut statements, frame, batch.rows.len()).await;

                result.map_err(|error| self.explain(error, transaction, batch.target(0)))
            }
            // Swapping resets the target's own columns, which must not happen because of another table.
            _ => self.commit(&mut statements, Frame::Guarded(&prelude, further)).await,
        };
        result.map_err(with_remedy)?;

        for Prepared { batch, transaction, truncation } in &parts {
            if truncation.is_some() {
                self.reports.truncated(&batch.target(0).table);
            }
            self.report_written(*batch, 0..batch.rows.len(), transaction);
        }
        Ok(())
    }
}
