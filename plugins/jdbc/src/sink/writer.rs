//! Writes rows to the database and identifies the rows that it rejects.
//!
//! A row error is an error that is caused by the values of a row, as opposed to the connection or the settings.

use std::ops::Range;

use connect_api::Value;

use super::batch::Batch;
use super::search::Bisection;
use super::settings::SinkSettings;
use super::tables::{ResolvedTarget, TableCache};
use super::targets::SinkTarget;
use crate::dialect::dml;
use crate::error::{ErrorReason, Result, SqlError};
use crate::{Database, Write, WriteAction};

/// The number of immediate retries after a conflict such as a deadlock, before the whole `put` backs off.
const IMMEDIATE_RETRIES: usize = 3;
/// The SQLSTATE class of PostgreSQL errors for a value that does not fit its column's type. These are the only
/// row errors that do not name the column.
const DATA_EXCEPTION: &str = "22";
/// Hints to append to errors with this SQLSTATE or text. They cover upserts without a usable unique index in
/// PostgreSQL and SQLite, and writes to generated columns in all databases.
const REMEDIES: [(&str, &str); 6] = [
    ("42P10", ADD_KEY_HINT),
    ("ON CONFLICT clause does not match", ADD_KEY_HINT),
    ("INSERT or UPDATE rules", "replace the rules with triggers, or set insert.mode to insert or update"),
    ("ON CONFLICT does not support deferrable", "insert.mode=upsert needs a key that is NOT DEFERRABLE"),
    ("428C9", EXCLUDE_FIELD_HINT),
    ("generated column", EXCLUDE_FIELD_HINT),
];
const ADD_KEY_HINT: &str =
    "insert.mode=upsert requires a primary key or a unique index on exactly the columns in pk.fields";
const EXCLUDE_FIELD_HINT: &str = "exclude the field with fields.whitelist or the ReplaceField transformation";

/// Writes batches of rows for one task.
pub(super) struct BatchWriter {
    database: Database,
    tables: TableCache,
    action: WriteAction,
    batch_rows: usize,
}

/// The rows of one statement.
struct StatementRows<'a> {
    resolved: ResolvedTarget,
    action: WriteAction,
    values: Vec<&'a Value>,
}

impl BatchWriter {
    pub fn new(settings: &SinkSettings) -> Self {
        BatchWriter {
            database: Database::new(settings.database.clone()),
            tables: TableCache::new(settings.ddl_policy),
            action: settings.action,
            batch_rows: settings.batch_rows,
        }
    }

    /// Connects to the database, retrying as the settings allow.
    pub async fn connect(&self) -> Result<()> {
        self.database.connect().await
    }

    /// Marks the start of a new `put`.
    pub fn start_put(&mut self) {
        self.tables.start_put();
    }

    /// Returns true if writing a row twice is harmless.
    pub fn is_idempotent(&self) -> bool {
        self.action != WriteAction::Insert
    }

    /// Writes these rows atomically.
    pub async fn write(&mut self, batch: Batch<'_>, rows: Range<usize>) -> Result<()> {
        let mut retries_left = IMMEDIATE_RETRIES;
        loop {
            let Err(error) = self.try_write(batch, rows.clone()).await else { return Ok(()) };
            let should_retry = match error.reason() {
                ErrorReason::Contention if retries_left > 0 => {
                    retries_left -= 1;
                    true
                }
                ErrorReason::Contention
                | ErrorReason::Unreachable
                | ErrorReason::Exhausted
                | ErrorReason::Settings
                | ErrorReason::ForeignKey => false,
                // A table may have changed since its definition was cached.
                ErrorReason::Data | ErrorReason::Missing | ErrorReason::AlreadyExists | ErrorReason::Rejected => {
                    self.tables.refresh_once()
                }
            };
            if !should_retry {
                return Err(with_remedy(error));
            }
        }
    }

    async fn try_write(&mut self, batch: Batch<'_>, rows: Range<usize>) -> Result<()> {
        let runs = self.prepare(batch, rows).await?;
        self.database.write(&runs.iter().map(StatementRows::as_write).collect::<Vec<_>>()).await
    }

    /// Groups rows into statements, and creates any missing tables and columns.
    async fn prepare<'a>(&mut self, batch: Batch<'a>, rows: Range<usize>) -> Result<Vec<StatementRows<'a>>> {
        let mut runs = Vec::new();
        for run in batch.runs(rows, self.batch_rows) {
            let target = batch.target(run.start);
            let action = if target.is_delete { WriteAction::Delete } else { self.action };
            let prepared = self.tables.prepare(&self.database, target).await;
            if prepared.as_ref().is_err_and(SqlError::is_row_error) {
                self.check_privileges(action, target).await?;
            }
            if let Some(resolved) = prepared? {
                runs.push(StatementRows { resolved, action, values: batch.values(run) });
            }
        }
        Ok(runs)
    }

    /// Fails if the database user lacks privileges on the target. Columns that the user cannot access appear to be
    /// missing, which would otherwise be blamed on the record.
    async fn check_privileges(&self, action: WriteAction, target: &SinkTarget) -> Result<()> {
        let names = |is_key: bool| -> Vec<String> {
            target.layout.fields.iter().filter(|field| field.is_key == is_key).map(|field| field.name.clone()).collect()
        };
        let (keys, non_keys) = (names(true), names(false));
        let columns = dml::StatementTarget { table: &target.table, keys: &keys, non_keys: &non_keys };
        self.database.check_privileges(action, columns).await
    }
}

impl StatementRows<'_> {
    fn as_write(&self) -> Write<'_> {
        let ResolvedTarget { table, keys, non_keys } = &self.resolved;
        Write { table, action: self.action, keys, non_keys, values: &self.values }
    }
}

// Error attribution: finding the row and the column that caused an error.

impl BatchWriter {
    /// Finds the first row that makes the batch fail, and returns it with its error. Nothing is written. Returns `None`
    /// if every row is accepted, which means that the batch violates a deferred constraint.
    pub async fn find_bad_row(&mut self, batch: Batch<'_>) -> Result<Option<(usize, SqlError)>> {
        let count = batch.rows.len();
        let Some(mut last_error) = row_error(self.dry_run(batch, 0..count).await)? else { return Ok(None) };
        let mut search = Bisection::new(count);
        while let Some(prefix_len) = search.next() {
            let rejection = row_error(self.dry_run(batch, 0..prefix_len).await)?;
            search.record_result(prefix_len, rejection.is_some());
            last_error = rejection.unwrap_or(last_error);
        }
        Ok(Some((search.first_bad_index(), last_error)))
    }

    /// Adds the name of the rejected column to an error if the database did not include it. The column is found by
    /// bisection, with dry runs in which the row's later values are null.
    pub async fn add_column_context(&mut self, batch: Batch<'_>, row: usize, error: SqlError) -> SqlError {
        let message = error.to_string();
        if !error.sqlstate().starts_with(DATA_EXCEPTION) || error.number().is_some() {
            return error;
        }
        let fields = &batch.target(row).layout.fields;
        let mut search = Bisection::new(fields.len());
        while let Some(prefix_len) = search.next() {
            let attempt = self.dry_run_prefix(batch, row, prefix_len).await;
            search.record_result(prefix_len, attempt.is_err_and(|error| error.to_string() == message));
        }
        error.with_context(format_args!("column {}", fields[search.first_bad_index()].name))
    }

    /// Writes rows and rolls them back.
    async fn dry_run(&mut self, batch: Batch<'_>, rows: Range<usize>) -> Result<()> {
        let runs = self.prepare(batch, rows).await?;
        self.database.dry_run(&runs.iter().map(StatementRows::as_write).collect::<Vec<_>>()).await
    }

    /// Like `dry_run`, for a single row in which all but the first `prefix_len` values are null.
    async fn dry_run_prefix(&mut self, batch: Batch<'_>, row: usize, prefix_len: usize) -> Result<()> {
        let mut runs = self.prepare(batch, row..row + 1).await?;
        for run in &mut runs {
            run.values[prefix_len..].fill(&Value::Null);
        }
        self.database.dry_run(&runs.iter().map(StatementRows::as_write).collect::<Vec<_>>()).await
    }
}

pub(super) fn with_remedy(error: SqlError) -> SqlError {
    let message = error.to_string();

    match REMEDIES.iter().find(|(pattern, _)| error.sqlstate() == *pattern || message.contains(*pattern)) {
        Some((_, remedy)) if error.reason() == ErrorReason::Rejected => {
            let setting = if *remedy == EXCLUDE_FIELD_HINT { "fields.whitelist" } else { "insert.mode" };
            error.with_suffix(format!("; {remedy}")).with_setting(setting)
        }
        _ => error,
    }
}

/// Extracts a row error from a result. Other errors are propagated, because they carry no information about the rows.
fn row_error(result: Result<()>) -> Result<Option<SqlError>> {
    match result {
        Ok(()) => Ok(None),
        Err(error) if error.is_row_error() => Ok(Some(error)),
        Err(error) => Err(error),
    }
}
