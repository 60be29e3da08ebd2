//! Carries omitted values over to a row's new key.
//!
//! A changed key arrives as a delete and a create. If the create omits a value, the row that is about to be deleted
//! has the only copy of it.

use std::collections::HashMap;

use connect_api::{SinkRecord, Value};
use connect_change_events::KeyChange;
use connect_sql::{Column, Database, Param, Product, Result, Select, TableName};

use super::batch::Batch;
use super::capacity::Capacity;
use super::statement::StatementRows;
use super::targets::SinkTarget;

/// The names and values of a row's columns.
type StoredRow = Vec<(String, Value)>;

/// For each table, the record key and the values of the last row that was deleted because its key changed.
#[derive(Default)]
pub(super) struct MovedRows(HashMap<TableName, (Value, StoredRow)>);

impl MovedRows {
    /// Reads the row that a statement is about to delete.
    pub async fn save(&mut self, database: &Database, record: &SinkRecord, delete: &StatementRows<'_>) -> Result<()> {
        if let Some(row) = read_row(database, delete).await? {
            self.0.insert(delete.table.name.clone(), (record.key.value.clone(), row));
        }
        Ok(())
    }

    /// Adds the omitted values to the statement that creates the row again. Returns false if they are lost.
    pub async fn restore(
        &self,
        database: &Database,
        record: &SinkRecord,
        target: &SinkTarget,
        create: &mut StatementRows<'_>,
    ) -> Result<bool> {
        let is_same_row = |old_key: &Value| KeyChange::of(record).is_some_and(|change| change.has_other_key(old_key));
        let saved = self.0.get(&create.table.name).filter(|(old_key, _)| is_same_row(old_key));

        // If the row has its new key already, the events are being delivered again, and the old key may be reused.
        let existing = read_row(database, create).await?;
        let Some(row) = existing.or_else(|| saved.map(|(_, row)| row.clone())) else { return Ok(false) };

        for (name, value) in row {
            let is_omitted = target.omitted_fields().any(|field| field.name.eq_ignore_ascii_case(&name));
            if is_omitted && !create.columns.contains(&name) {
                create.push_column(name, value);
            }
        }
        Ok(true)
    }
}

/// Returns whether the batch deletes a row later or writes it in full, so that its lost values do not matter.
pub(super) fn is_replaced_later(batch: Batch<'_>, row: usize) -> bool {
    let table = &batch.target(row).table;
    // A change of a key is never in a block, so this record has the key.
    let mut last_move = batch.record(row);

    for later in (row + 1..batch.rows.len()).filter(|later| batch.target(*later).table == *table) {
        let target = batch.target(later);
        let record = batch.record(later);

        if !target.is_delete && KeyChange::of(record).is_some_and(|change| change.has_other_key(&last_move.key.value)) {
            last_move = record;
        }

        let is_final = if target.is_delete { !target.change.moves_row } else { target.change.omitted.is_empty() };
        if is_final && record.has_same_key(last_move) {
            return true;
        }
    }
    false
}

/// Reads the columns that can hold large values, for the key of a statement's only row.
async fn read_row(database: &Database, rows: &StatementRows<'_>) -> Result<Option<StoredRow>> {
    let dialect = database.dialect();
    let is_postgres = dialect.product == Product::Postgres;

    let may_be_large = |column: &&Column| {
        let capacity = Capacity::of(dialect.product, column);
        let is_large = capacity.is_string() || matches!(capacity, Capacity::Bytes(_) | Capacity::Json);
        !column.is_generated && (is_postgres || is_large)
    };
    let names: Vec<String> = rows.table.columns.iter().filter(may_be_large).map(|column| column.name.clone()).collect();

    let cast = if is_postgres { "::text" } else { "" };
    let item = |(index, name): (usize, &String)| format!("{}{cast} AS c{index}, ", dialect.quote(name));
    let items: String = names.iter().enumerate().map(item).collect();

    let equals = |(key, number): (&String, usize)| format!("{} = {}", dialect.quote(key), dialect.placeholder(number));
    let condition = rows.keys().iter().zip(1..).map(equals).collect::<Vec<_>>().join(" AND ");

    let table = dialect.quote_table(&rows.table.name);
    let sql = format!("SELECT {items}1 AS found FROM {table} WHERE {condition} LIMIT 1");
    let params = rows.values()[..rows.key_count].iter().map(|value| Param::Value((*value).clone())).collect();

    let found = database.fetch_all(&Select { sql, params, ..Select::default() }).await?.pop();
    Ok(found.map(|row| names.into_iter().zip(row.values).collect()))
}
