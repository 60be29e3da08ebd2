//! Keeps the keys that a table had before its copy began in a work table, until the source has sent each of them.

use connect_api::Value;
use connect_change_events::Entry;
use connect_positions::{Failure, FailureKind};
use connect_sql::{
    Column, Database, Dialect, ErrorReason, Product, Result, Select, SqlError, Table, TableName, Write, WriteAction,
};

use super::SqlStore;
use crate::sink::batch::{Batch, BatchRows};
use crate::sink::work_table::{self, copied_columns, copied_fields, existing_table, names};

impl SqlStore {
    /// Replaces the work table's rows with the target's keys. The record names the key columns.
    pub(super) async fn fill_keys(&mut self, target: &TableName, work: &TableName, record: &Entry<'_>) -> Result<()> {
        let rows = self.key_rows(std::slice::from_ref(record), &[0])?;
        let batch = Batch { rows: &rows, records: &[] };
        let fields: Vec<String> = (0..rows.len()).flat_map(|row| copied_fields(batch.target(row))).cloned().collect();

        let database = &self.writer.database;
        let dialect = database.dialect();
        let target = existing_table(database, target).await?;
        let columns = copied_columns(&target, &fields, true)?;

        match database.execute(&[definition(dialect, work, &columns)]).await {
            Err(error) if error.reason() != ErrorReason::AlreadyExists => return Err(error),
            _ => {}
        }

        let only = if database.table_details(&target).await?.has_heirs { "ONLY " } else { "" };
        let keys = dialect.quote_all(&names(&columns));
        let table = dialect.quote_table(&target.name);
        let work = dialect.quote_table(work);

        let mut statements = vec![
            format!("DELETE FROM {work}"),
            format!("INSERT INTO {work} ({keys}) SELECT {keys} FROM {only}{table}"),
        ];

        if dialect.product == Product::Postgres {
            // The server may still be running this transaction for a task that was killed.
            statements.insert(0, format!("LOCK TABLE {work} IN SHARE UPDATE EXCLUSIVE MODE"));
            statements.push(format!("ANALYZE {work}"));
        }

        database.execute_atomically(&statements).await
    }

    /// Deletes the keys of these records from the work table, and returns whether it is empty then.
    pub(super) async fn delete_keys(
        &mut self,
        work: &TableName,
        records: &[Entry<'_>],
        indexes: &[usize],
    ) -> Result<bool> {
        let rows = self.key_rows(records, indexes)?;
        let batch = Batch { rows: &rows, records };

        let database = &self.writer.database;
        let table = existing_table(database, work).await?;
        let columns = work_table::stored_columns(&table);

        for run in batch.runs(0..rows.len(), usize::MAX) {
            let fields: Vec<String> = copied_fields(batch.target(run.start)).cloned().collect();
            if names(&copied_columns(&table, &fields, true)?) != columns {
                return Err(SqlError::data("the key columns have changed"));
            }
        }

        let keys = work_table::keys(database.dialect().product, batch, &copied_columns(&table, &columns, true)?)?;
        let values: Vec<&Value> = keys.iter().map(|key| &**key).collect();

        let delete =
            Write { table: &table, action: WriteAction::Delete, keys: &columns, non_keys: &[], values: &values };
        database.write(&[delete]).await?;

        is_empty(database, &table).await
    }

    fn key_rows(&mut self, records: &[Entry<'_>], indexes: &[usize]) -> Result<BatchRows> {
        let mut rows = BatchRows::with_capacity(indexes.len());

        self.targets.visit_targets(records, indexes, |index, _, target| {
            rows.push(index, &records[index], target);
            Ok(())
        })?;
        Ok(rows)
    }
}

/// Returns the statement that creates a work table with an index on these columns.
fn definition(dialect: Dialect, name: &TableName, columns: &[&Column]) -> String {
    if dialect.product != Product::MySql {
        let parts = columns.iter().map(|column| format!("{} {}", dialect.quote(&column.name), column.type_name));
        return dialect.create_table_from(name, parts.collect(), &names(columns));
    }

    // A key that differs in case is not the source's, and its row stays if the sink gives the column another collation.
    let exact = |column: &&Column| Column {
        collation: column.collation.as_deref().map(binary_collation),
        ..Column::clone(column)
    };

    let columns: Vec<Column> = columns.iter().map(exact).collect();
    work_table::definition(dialect, name, &Vec::from_iter(&columns), true)
}

fn binary_collation(collation: &str) -> String {
    match collation.split_once('_') {
        Some((charset, _)) if !collation.ends_with("_bin") => format!("{charset}_bin"),
        _ => collation.to_owned(),
    }
}

/// Reads the index backwards, because keys tend to be deleted in ascending order and a scan would pass all of those.
async fn is_empty(database: &Database, table: &Table) -> Result<bool> {
    let dialect = database.dialect();
    let order: Vec<String> = table.primary_key.iter().map(|key| format!("{} DESC", dialect.quote(key))).collect();
    let sql =
        format!("SELECT 1 AS present FROM {} ORDER BY {} LIMIT 1", dialect.quote_table(&table.name), order.join(","));

    let rows = Box::pin(database.fetch_all(&Select { sql, ..Select::default() })).await?;
    Ok(rows.is_empty())
}

/// Lets the table wait if that can help. After any other error, it is written without the work table.
pub(super) fn match_failure(error: SqlError) -> Failure {
    // Listing the keys would exceed a statement timeout every time.
    if error.is_retriable() && !error.is_timeout() {
        return error.into();
    }

    Failure::new(FailureKind::Recopy { is_lost: false }, error.into())
}
