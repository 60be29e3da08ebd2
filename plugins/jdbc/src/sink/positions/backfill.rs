//! Creates, fills and applies the [work table](work_table) of a repeated copy.

use std::borrow::Cow;

use connect_api::Value;
use connect_change_events::Entry;
use connect_positions::{Backfill, Failure, FailureKind, Row};
use connect_sql::failure::waiting_status;
use connect_sql::write::Prelude;
use connect_sql::{Database, ErrorReason, SqlError, Table, Write, WriteAction};

use super::{SqlStore, table_name};
use crate::sink::batch::{Batch, BatchRows};
use crate::sink::claims::check_sole_writer;
use crate::sink::settings::DELETE_STALE_ROWS;
use crate::sink::work_table::{self, Sweep, copied_columns, copied_fields, existing_table, names, read_table};

/// The rows of one statement for a work table.
pub(super) struct CopiedRows {
    table: Table,
    action: WriteAction,
    columns: Vec<String>,
    key_count: usize,
    values: Vec<Value>,
}

impl CopiedRows {
    pub fn values(&self) -> Vec<&Value> {
        self.values.iter().collect()
    }

    pub fn as_write<'a>(&'a self, values: &'a [&'a Value]) -> Write<'a> {
        let (keys, non_keys) = self.columns.split_at(self.key_count);

        Write { table: &self.table, action: self.action, keys, non_keys, values }
    }
}

impl SqlStore {
    /// Creates the work table unless it exists, and returns the statement that empties it.
    pub(super) async fn begin_backfill(&mut self, backfill: &Backfill, marker: &Entry<'_>) -> Result<String, Failure> {
        let rows = self.rows_of_copy(backfill, std::slice::from_ref(marker), &[0]).map_err(backfill_failure)?;
        let batch = Batch { rows: &rows, records: &[] };
        let fields: Vec<String> = (0..rows.len()).flat_map(|row| copied_fields(batch.target(row))).cloned().collect();

        let database = &self.writer.database;
        let name = table_name(&backfill.work_table);
        let target = existing_table(database, &table_name(&backfill.table)).await?;
        let columns = copied_columns(&target, &fields, backfill.has_key).map_err(backfill_failure)?;

        match database.execute(&[work_table::definition(database.dialect(), &name, &columns, backfill.has_key)]).await {
            Err(error) if error.is_denied() => {
                Err(backfill_failure(work_table::explain_denial(database, &name, backfill.has_key, error).await))
            }
            Err(error) if error.reason() != ErrorReason::AlreadyExists => Err(backfill_failure(error)),
            _ => Ok(format!("DELETE FROM {}", database.dialect().quote_table(&name))),
        }
    }

    /// Returns what these records add to the work table.
    pub(super) async fn copied_rows(
        &mut self,
        backfill: &Backfill,
        records: &[Entry<'_>],
        indexes: &[usize],
    ) -> Result<Vec<CopiedRows>, Failure> {
        let rows = self.rows_of_copy(backfill, records, indexes).map_err(backfill_failure)?;
        let batch = Batch { rows: &rows, records };

        // This widens the target's columns, which the work table then follows.
        let staged = if backfill.has_key { Ok(Vec::new()) } else { self.writer.statements(batch).await };
        let staged = match staged {
            // Another copy would need the same change of the table.
            Err(error) if error.is_rejected_ddl() => return Err(error.into()),
            staged => staged.map_err(backfill_failure)?,
        };
        let (target, table) = self.open_work_table(backfill).await?;

        if backfill.has_key {
            return self.copied_keys(batch, &target, table).map(|keys| vec![keys]).map_err(backfill_failure);
        }
        if staged.iter().flat_map(|rows| &rows.columns).any(|name| table.column(name).is_none()) {
            return Err(backfill_failure(altered()));
        }

        let copied = staged.into_iter().map(|rows| CopiedRows {
            table: table.clone(),
            action: rows.action,
            key_count: rows.key_count,
            values: rows.values().iter().map(|value| (*value).clone()).collect(),
            columns: rows.columns,
        });
        Ok(copied.collect())
    }

    fn copied_keys(&self, batch: Batch<'_>, target: &Table, table: Table) -> connect_sql::Result<CopiedRows> {
        let columns = work_table::stored_columns(&table);

        for run in batch.runs(0..batch.rows.len(), usize::MAX) {
            let fields: Vec<String> = copied_fields(batch.target(run.start)).cloned().collect();
            if names(&copied_columns(target, &fields, true)?) != columns {
                return Err(altered());
            }
        }

        let product = self.writer.database.dialect().product;
        let keys = work_table::keys(product, batch, &copied_columns(target, &columns, true)?)?;
        let values = keys.into_iter().map(Cow::into_owned).collect();

        Ok(CopiedRows { table, action: WriteAction::Insert, key_count: columns.len(), columns, values })
    }

    /// Removes the stale rows, in the transaction that the prelude guards.
    pub(super) async fn end_backfill(
        &mut self,
        backfill: &Backfill,
        row: &Row,
        mut prelude: Prelude,
    ) -> Result<(), Failure> {
        // The marker has come again, so the transaction in the background may have failed.
        if let Some(sweep) = self.sweeps.remove(&row.id) {
            sweep.result().await.map_err(backfill_failure)?;
        }

        let database = &self.writer.database;
        check_sole_writer(database.settings(), &table_name(&backfill.table)).await.map_err(backfill_failure)?;

        let (target, table) = self.open_work_table(backfill).await?;
        prelude.statements =
            work_table::sweep(database, &target, &table, backfill.has_key).await.map_err(backfill_failure)?;
        tracing::info!(table = %backfill.table, "removing the rows that the repeated copy did not send");

        let key = work_table::stored_columns(&table);
        let add_key =
            if backfill.has_key { self.writer.tables.missing_key(database, &target, key).await? } else { None };
        self.writer.tables.reset(&table_name(&backfill.table));

        if !Sweep::is_worthwhile(database, backfill.event_count(row.next_offset)) {
            return finish(database, prelude, add_key).await.map_err(backfill_failure);
        }

        let database = Database::new(database.settings().clone());
        self.sweeps.insert(row.id.clone(), Sweep::start(async move { finish(&database, prelude, add_key).await }));
        Err(SqlError::fenced().into())
    }

    /// Returns the target and its work table.
    async fn open_work_table(&self, backfill: &Backfill) -> Result<(Table, Table), Failure> {
        let database = &self.writer.database;

        let Some(mut table) = read_table(database, &table_name(&backfill.work_table)).await? else {
            let error = SqlError::data("the work table of its repeated copy is missing");
            return Err(Failure::new(FailureKind::Backfill { is_lost: true }, error.into()));
        };

        let target = work_table::follow(database, &mut table, &table_name(&backfill.table)).await;
        Ok((target.map_err(backfill_failure)?, table))
    }

    fn rows_of_copy(
        &mut self,
        backfill: &Backfill,
        records: &[Entry<'_>],
        indexes: &[usize],
    ) -> connect_sql::Result<BatchRows> {
        let mut rows = BatchRows::with_capacity(indexes.len());

        self.targets.visit_targets(records, indexes, |index, _, target| {
            if target.is_delete && backfill.has_key {
                return Ok(());
            }
            if target.is_truncation() || (target.layout.key_count() > 0) != backfill.has_key {
                return Err(altered());
            }

            rows.push(index, &records[index], target);
            Ok(())
        })?;
        Ok(rows)
    }
}

async fn finish(database: &Database, sweep: Prelude, add_key: Option<String>) -> connect_sql::Result<()> {
    database.write_after(&sweep, &[]).await?;

    if let Some(statement) = add_key
        && let Err(error) = Box::pin(database.change_schema(&statement)).await
    {
        tracing::warn!(%error, statement, "cannot add the primary key; the table's next row tries again");
    }
    Ok(())
}

fn altered() -> SqlError {
    SqlError::data("the source table was altered or truncated during the copy")
}

/// Lets the table wait if that can help. Any other error ends the repeated copy.
pub(super) fn backfill_failure(error: SqlError) -> Failure {
    if error.is_retriable() || error.is_denied() || error.reason() == ErrorReason::Settings {
        return error.into();
    }

    let remedy = match error.statement() {
        _ if error.setting() == Some(DELETE_STALE_ROWS) => {
            format!("If that is intended, set {DELETE_STALE_ROWS}=false")
        }
        Some(statement) => format!("Before you copy it again, run: {statement};"),
        None => "Run connect-node verify --repair for this sink".to_owned(),
    };

    let cause = SqlError::data(format!("{}. {remedy}", error.summary()));
    let mut failure = Failure::new(FailureKind::Backfill { is_lost: false }, cause.clone().into());

    *failure.status = waiting_status(&cause.with_fix_of(&error));
    failure.is_unstorable = error.is_unstorable();
    failure
}
