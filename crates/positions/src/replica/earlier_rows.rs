//! Finds out whether the source sends every row that a table had before the copy began.
//!
//! A work table gets the table's keys before its first row is written, and loses each key that an event has. Both steps
//! precede the transaction of their records and can be repeated, so a failure between them loses nothing.

use std::time::Duration;

use connect_api::TopicPartition;
use connect_change_events::{Entry, Operation};
use tokio::time::Instant;
use twox_hash::XxHash3_64;

use super::Replica;
use crate::progress::Progress;
use crate::state::{EarlierRows, TargetName};
use crate::store::{Failure, FailureKind, Store};

/// No event ends a first snapshot. After this time without a copied row, the remaining keys are not expected any more.
const SILENCE_MAX: Duration = Duration::from_secs(3600);

impl<S: Store> Replica<S> {
    pub(super) fn has_unmatched_rows(&self, name: &TopicPartition) -> bool {
        let mut tables = self.partitions[name].progress.iter().flat_map(|progress| &progress.state.tables);

        tables.any(|table| table.has_unmatched_rows())
    }

    /// Must be called before the records are written.
    pub(super) async fn match_earlier_rows(
        &mut self,
        name: &TopicPartition,
        records: &[Entry<'_>],
    ) -> Result<(), Failure> {
        let table_count = self.progress(name).state.tables.len();

        for index in 0..table_count {
            if !self.progress(name).state.tables[index].has_unmatched_rows() {
                continue;
            }

            match Box::pin(self.match_table(name, index, records)).await {
                Err(failure) if matches!(failure.kind, FailureKind::Recopy { .. }) => {
                    let error = failure.error();
                    tracing::warn!(partition = %name, %error, "cannot compare earlier rows; the mark stays");

                    self.progress(name).keep_earlier_rows(index);
                }
                result => result?,
            }
        }
        Ok(())
    }

    async fn match_table(&mut self, name: &TopicPartition, index: usize, records: &[Entry<'_>]) -> Result<(), Failure> {
        let rows = row_events(self.progress(name), index, records);
        let Some(first) = rows.first().map(|row| &records[*row]) else { return Ok(()) };

        // Without a key, a row is added to the earlier ones instead of replacing one.
        if rows.iter().any(|row| !records[*row].has_key()) {
            self.progress(name).keep_earlier_rows(index);
            return Ok(());
        }

        let work_table = match self.progress(name).state.tables[index].earlier_rows.clone() {
            Some(EarlierRows::Listed(work_table)) => work_table,
            _ => self.list_keys(name, index, first).await?,
        };

        if self.store.match_keys(&work_table, records, &rows).await? {
            self.progress(name).on_earlier_rows_gone(index);
        }
        Ok(())
    }

    /// Returns the work table.
    async fn list_keys(
        &mut self,
        name: &TopicPartition,
        index: usize,
        record: &Entry<'_>,
    ) -> Result<TargetName, Failure> {
        // A deposed task would list the keys that its successor has matched already.
        self.confirm_position(name).await?;
        self.partition(name).last_read = Instant::now();

        let target_schema = self.progress(name).state.tables[index].target.schema.clone();
        let own_schema = self.store.own_schema();

        // A user may be allowed to create tables in only one of the two schemas.
        match self.list_keys_in(own_schema.clone(), name, index, record).await {
            Err(failure) if matches!(failure.kind, FailureKind::Recopy { .. }) && own_schema != target_schema => {
                self.list_keys_in(target_schema, name, index, record).await
            }
            result => result,
        }
    }

    async fn list_keys_in(
        &mut self,
        schema: Option<String>,
        name: &TopicPartition,
        index: usize,
        record: &Entry<'_>,
    ) -> Result<TargetName, Failure> {
        let progress = self.progress(name);
        let target = progress.state.tables[index].target.clone();
        let hash = XxHash3_64::oneshot(format!("{} {target}", progress.row.id).as_bytes());
        let work_table = TargetName { schema, name: format!("__connect_copy_{hash:016x}") };

        // This comes first, so that the work table is dropped if it cannot be filled.
        progress.set_earlier_rows(index, Some(EarlierRows::Listed(work_table.clone())));

        self.store.list_keys(&target, &work_table, record).await?;
        Ok(work_table)
    }

    /// Gives up a work table whose keys the source does not seem to have.
    pub(super) fn expire_earlier_rows(&mut self, name: &TopicPartition, index: usize) {
        let is_silent = self.partitions[name].last_read.elapsed() > SILENCE_MAX;
        let progress = self.progress(name);

        if is_silent && matches!(progress.state.tables[index].earlier_rows, Some(EarlierRows::Listed(_))) {
            progress.keep_earlier_rows(index);
        }
    }
}

/// Returns the indexes of the records that read, write or delete a row of a table.
fn row_events(progress: &Progress, table: usize, records: &[Entry<'_>]) -> Vec<usize> {
    let is_row_event = |record: &Entry<'_>| {
        let Ok(Some(event)) = record.event() else { return false };

        !matches!(event.operation, Operation::Define | Operation::Truncate)
            && progress.find(record, event.table) == Some(table)
    };

    (0..records.len()).filter(|index| is_row_event(&records[*index])).collect()
}
