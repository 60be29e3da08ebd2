//! Writes rows to the database and identifies the rows that it rejects.
//!
//! A row error is an error that is caused by the values of a row, as opposed to the connection or the settings.

mod guarded;
mod retire;

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::time::{Duration, Instant};

pub(super) use self::guarded::Prepared;
use super::batch::Batch;
use super::grouping::{NEW_ROWS_MIN, regroup};
use super::moved_rows::{MovedRows, is_replaced_later};
use super::reports::Reports;
use super::search::Bisection;
use super::settings::SinkSettings;
use super::statement::{Frame, StatementRows, run_all};
use super::table_cache::{ReadyRows, Run, TableCache};
use super::targets::SinkTarget;
use connect_sql::dialect::{Alteration, Origin, dml};
use connect_sql::grants::{self, Privilege};
use connect_sql::login::JDBC_LOGIN;
use connect_sql::write::TransactionEnd;
use connect_sql::{Database, ErrorReason, Product, Result, SqlError, TableName, WriteAction};

const COMMIT: Frame<'_> = Frame::Plain(TransactionEnd::Commit);
const ROLL_BACK: Frame<'_> = Frame::Plain(TransactionEnd::RollBack);

/// The number of immediate retries after a conflict such as a deadlock, before the whole `put` backs off.
const IMMEDIATE_RETRIES: usize = 3;
/// How long a table gets only upserts after rows that seemed new were not, as in a replay.
const UPSERT_DURATION: Duration = Duration::from_secs(10);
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
    pub database: Database,
    pub tables: TableCache,
    moved_rows: MovedRows,
    pub reports: Reports,
    action: WriteAction,
    batch_rows: usize,
    /// When an insert in place of an upsert has last failed, for each table.
    failed_inserts: HashMap<TableName, Instant>,
}

/// The statements of a transaction that has not been sent yet.
#[derive(Default)]
struct Transaction<'a> {
    statements: Vec<StatementRows<'a>>,
    /// The tables that the statements write.
    tables: HashSet<&'a TableName>,
    /// Whether the statements so far may be committed before the others are known.
    may_split: bool,
    /// Whether that is left to the caller, who stores a position with each commit.
    is_guarded: bool,
    /// Whether the last error only asks that caller to do so.
    needs_split: bool,
    /// See [`ReadyRows::unmet`].
    unmet: Vec<(&'a TableName, Alteration, SqlError)>,
}

impl BatchWriter {
    pub fn new(settings: &SinkSettings) -> Self {
        BatchWriter {
            database: Database::new(settings.database.clone()),
            tables: TableCache::new(settings.ddl_policy, settings.columns_fixed_by),
            moved_rows: MovedRows::default(),
            reports: Reports::new(settings),
            action: settings.action,
            batch_rows: settings.batch_rows,
            failed_inserts: HashMap::new(),
        }
    }

    /// Connects to the database, retrying as the settings allow.
    pub async fn connect(&self) -> Result<()> {
        self.database.connect().await
    }

    /// Marks the start of a new `put`.
    pub fn start_put(&mut self) {
        self.tables.start_put();
        self.failed_inserts.retain(|_, time| time.elapsed() < UPSERT_DURATION);
    }

    /// Returns true if writing a row twice is harmless.
    pub fn is_idempotent(&self) -> bool {
        self.action != WriteAction::Insert
    }

    /// Writes these rows atomically, except that change events are committed in parts around a truncation, a changed
    /// key or a change of their table.
    pub async fn write(&mut self, batch: Batch<'_>, rows: Range<usize>) -> Result<()> {
        // In replicate mode, other tables are written before the next attempt.
        let mut retries_left = if self.database.settings().is_replica { 0 } else { IMMEDIATE_RETRIES };
        loop {
            let Err(error) = Box::pin(self.try_write(batch, rows.clone())).await else { return Ok(()) };
            let should_retry = match error.reason() {
                // Each attempt to change a table makes its readers wait.
                ErrorReason::Contention if retries_left > 0 && !error.is_blocked_ddl() => {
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
                    self.tables.record_failure(self.database.dialect().product, &error);
                    self.tables.refresh_once(batch.rows.tables())
                }
            };
            if !should_retry {
                return Err(with_remedy(error));
            }
        }
    }

    async fn try_write(&mut self, batch: Batch<'_>, rows: Range<usize>) -> Result<()> {
        let grouped = self.database.settings().is_replica.then(|| regroup(batch, rows.clone()));
        let (batch, rows) = grouped.as_ref().map_or((batch, rows), |rows| (Batch { rows, ..batch }, 0..rows.len()));
        let mut transaction = self.prepare(batch, rows.clone(), TransactionEnd::Commit).await?;

        let result = self.commit_or_swap(&mut transaction.statements, COMMIT, rows.len()).await;
        result.map_err(|error| self.explain(error, &transaction, batch.target(rows.start)))?;

        self.report_written(batch, rows, &transaction);
        Ok(())
    }

    fn report_written(&mut self, batch: Batch<'_>, rows: Range<usize>, transaction: &Transaction<'_>) {
        let mut reported = HashSet::new();
        for row in batch.runs(rows, usize::MAX).into_iter().rev().map(|run| run.end - 1) {
            if reported.insert(&batch.target(row).table) {
                self.reports.written(batch.target(row), batch.record(row));
            }
        }
        for (table, alteration, error) in &transaction.unmet {
            self.reports.unmet(table, alteration, error);
        }
    }

    /// Commits statements. In replicate mode, their rows may exchange unique values.
    async fn commit_or_swap(
        &mut self,
        statements: &mut [StatementRows<'_>],
        frame: Frame<'_>,
        rows: usize,
    ) -> Result<()> {
        let result = self.commit(statements, frame).await;
        if !(self.database.settings().is_replica && rows > 1 && result.as_ref().is_err_and(SqlError::is_duplicate)) {
            return result;
        }

        statements.iter_mut().for_each(StatementRows::allow_swaps);
        Box::pin(run_all(&self.database, statements, frame)).await
    }

    /// Commits statements. If they are rejected, falls back to upserts for rows that seemed new, and to record order.
    async fn commit(&mut self, statements: &mut [StatementRows<'_>], frame: Frame<'_>) -> Result<()> {
        loop {
            let result = Box::pin(run_all(&self.database, statements, frame)).await;
            if !result.as_ref().is_err_and(|error| !error.is_retriable()) {
                return result;
            }

            let mut has_changed = false;
            for statement in statements.iter_mut() {
                has_changed |= statement.keep_order();

                if statement.expect_existing_rows() {
                    self.failed_inserts.insert(statement.table.name.clone(), Instant::now());
                    has_changed = true;
                }
            }
            if !has_changed {
                return result;
            }
        }
    }

    /// Changes the tables as the rows need, and returns their statements without running them.
    pub async fn statements<'a>(&mut self, batch: Batch<'a>) -> Result<Vec<StatementRows<'a>>> {
        Ok(Box::pin(self.prepare(batch, 0..batch.rows.len(), TransactionEnd::RollBack)).await?.statements)
    }

    /// Groups rows into statements, and creates or alters their tables.
    async fn prepare<'a>(
        &mut self,
        batch: Batch<'a>,
        rows: Range<usize>,
        end: TransactionEnd,
    ) -> Result<Transaction<'a>> {
        let may_split = end == TransactionEnd::Commit && self.is_idempotent();
        let mut transaction = Transaction { may_split, ..Transaction::default() };

        for run in batch.runs(rows, self.batch_rows) {
            let target = batch.target(run.start);

            if !target.is_truncation() {
                Box::pin(self.add_statement(batch, run, &mut transaction)).await?;
            } else if may_split {
                self.commit_earlier_rows(target, &mut transaction).await?;

                let statement = Box::pin(self.tables.truncation(&self.database, target)).await?;
                self.database.execute(statement.as_slice()).await?;
                self.reports.truncated(&target.table);
            }
        }
        Ok(transaction)
    }

    async fn add_statement<'a>(
        &mut self,
        batch: Batch<'a>,
        run: Range<usize>,
        transaction: &mut Transaction<'a>,
    ) -> Result<()> {
        let target = batch.target(run.start);
        let values = batch.values(run.clone());
        let unprepared = Run { target, action: target.action(self.action), values: &values };

        let generated = target.change.is_definition.then(|| self.reports.generated.expected(batch.record(run.end - 1)));

        if target.change.is_definition && target.is_from_binlog() && !self.tables.has_shapes {
            Box::pin(self.retire_columns(target, transaction)).await?;
        }

        // A user may have added a generated column since the table was cached.
        let can_use_cache = generated.as_ref().is_none_or(Vec::is_empty);
        let ready = match self.tables.ready(&self.database, unprepared).filter(|_| can_use_cache) {
            Some(ready) => Some(ready),
            None => Box::pin(self.prepare_table(unprepared, transaction)).await?,
        };
        let Some(ReadyRows { mut rows, unmet }) = ready else { return Ok(()) };

        let product = self.database.dialect().product;
        let shares_types = product == Product::Postgres && target.change.origin == Some(Origin::Postgres);
        if shares_types && !self.tables.has_shapes && !target.is_delete && target.change.omitted.is_empty() {
            self.reports.types.check(batch.shared_target(run.start), &rows);
        }

        if let Some(columns) = generated {
            self.reports.generated.check(&target.table, &rows.table, columns);
            return Ok(());
        }

        if transaction.may_split && needs_old_row(batch, run.start) {
            self.commit_earlier_rows(target, transaction).await?;
            Box::pin(self.move_row(batch, run.start, &mut rows)).await?;
        }

        let replicates = target.change.origin.is_some();
        let is_partial = !target.change.moves_row && target.omitted_fields().next().is_some();
        rows.choose_upsert(product, self.tables.details(&target.table), replicates, is_partial);
        if self.tables.lacks_key {
            rows.skip_delete();
        }

        let are_new = run.len() >= NEW_ROWS_MIN && run.clone().all(|row| batch.rows.is_new(row));
        if are_new && product == Product::Postgres && !self.failed_inserts.contains_key(&rows.table.name) {
            rows.expect_new_rows();
        }

        if product == Product::Postgres && transaction.is_guarded && target.is_keyless_change() {
            rows.allow_moving(self.tables.details(&target.table));
        }

        self.reports.check_rows(batch, run, &rows, product);
        if let Some(trigger) = &self.tables.details(&target.table).trigger {
            self.reports.fired_trigger(&target.table, trigger);
        }

        // Only the key of a table's latest rows matters.
        transaction
            .unmet
            .retain(|(table, unmet, _)| **table != target.table || !matches!(unmet, Alteration::SetKey(_)));
        transaction.unmet.extend(unmet.into_iter().map(|(alteration, error)| (&target.table, alteration, error)));
        transaction.tables.insert(&target.table);
        transaction.statements.push(rows);
        Ok(())
    }

    async fn prepare_table<'a>(
        &mut self,
        run: Run<'a, '_>,
        transaction: &mut Transaction<'a>,
    ) -> Result<Option<ReadyRows<'a>>> {
        self.commit_earlier_rows(run.target, transaction).await?;

        let prepared = self.tables.prepare(&self.database, run, &mut self.reports).await;
        if prepared.as_ref().is_err_and(|error| error.is_row_error() || error.is_fenced()) {
            self.check_privileges(run.action, run.target).await?;
        }
        prepared
    }

    /// Commits the statements so far if the next step for change events depends on their effect on its table.
    async fn commit_earlier_rows(&mut self, target: &SinkTarget, transaction: &mut Transaction<'_>) -> Result<()> {
        if transaction.may_split && target.change.is_captured && transaction.tables.contains(&target.table) {
            if transaction.is_guarded {
                transaction.needs_split = true;
                return Err(SqlError::new(ErrorReason::Contention, "the earlier rows have to be committed first"));
            }

            let result = self.commit(&mut transaction.statements, COMMIT).await;
            result.map_err(|error| self.explain(error, transaction, target))?;

            transaction.statements.clear();
            transaction.tables.clear();
        }
        Ok(())
    }

    async fn move_row(&mut self, batch: Batch<'_>, row: usize, rows: &mut StatementRows<'_>) -> Result<()> {
        let target = batch.target(row);
        if target.is_delete {
            return self.moved_rows.save(&self.database, batch.record(row), rows).await;
        }

        if !self.moved_rows.restore(&self.database, batch.record(row), target, rows).await?
            && !is_replaced_later(batch, row)
        {
            self.reports.lost_values(target, "of a row whose key changed");
        }
        Ok(())
    }

    /// Adds the remedy to the error of change events, for which skipping a record would lose a good row.
    fn explain(&self, error: SqlError, transaction: &Transaction<'_>, target: &SinkTarget) -> SqlError {
        match transaction.unmet.first() {
            _ if error.is_retriable() || error.is_denied() => error,
            _ if error.reason() == ErrorReason::ForeignKey && target.change.is_captured => {
                let remedy = foreign_key_remedy(self.database.dialect().product);
                error.with_suffix(format!("; {remedy}")).with_setting(JDBC_LOGIN.address)
            }
            Some((_, _, cause)) => error.with_suffix(format!("; {cause}")).with_fix_of(cause),
            None => error,
        }
    }

    /// Adds the statement that lets a waiting table continue.
    pub async fn explain_wait(&self, table: &TableName, error: SqlError) -> SqlError {
        if let Some(removal) = error.constraint_removal().map(str::to_owned) {
            return error.with_statement(removal);
        }
        if error.is_missing_partition() && !self.tables.has_shapes {
            let remedy = ". Create the partition as in the source. After connect-node copy --update \
                          --drop-in-target=true, the sink creates later ones";
            let summary = format!("{}{remedy}", error.summary());

            return error.with_suffix(remedy).with_summary(summary);
        }
        if error.is_timeout() {
            return error
                .with_context("the target is too slow for its statement timeout, or another session has a lock");
        }
        if error.reason() == ErrorReason::Contention {
            return error.with_context("waiting for another session to release its lock");
        }
        if !error.is_denied() {
            return error;
        }

        let existing = self.database.table(table).await.ok().flatten();
        let mut needed = vec![Privilege::Select, Privilege::Insert, Privilege::Update, Privilege::Delete];
        needed.extend(existing.is_none().then_some(Privilege::Create));

        let name = existing.as_ref().map_or(table, |existing| &existing.name);
        let grants = Box::pin(grants::missing(&self.database, name, &needed)).await.unwrap_or_default();
        let statements: Vec<String> = grants.into_iter().map(|grant| grant.statement).collect();
        if statements.is_empty() { error } else { error.with_statement(statements.join("; ")) }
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

/// Returns whether a row is one half of a changed key, and the new row omits values or is not known yet.
fn needs_old_row(batch: Batch<'_>, row: usize) -> bool {
    let target = batch.target(row);
    let is_complete = |new: &SinkTarget| {
        new.table == target.table && new.change.moves_row && !new.is_delete && new.change.omitted.is_empty()
    };
    let new_row = row + usize::from(target.is_delete);

    target.change.moves_row && !(new_row < batch.rows.len() && is_complete(batch.target(new_row)))
}

/// Says how to keep foreign keys from rejecting change events, whose tables arrive in no particular order.
pub(super) fn foreign_key_remedy(product: Product) -> String {
    let change = match product {
        Product::Postgres => {
            "add options=-c%20session_replication_role=replica to connection.url. Both need a superuser, or GRANT SET \
             ON PARAMETER session_replication_role"
        }
        Product::MySql => "add sessionVariables=foreign_key_checks=0 to connection.url",
        Product::Sqlite => "remove foreign_keys from connection.url",
    };

    format!("use insert.mode=replicate, or {change}")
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
        let is_explained = error.number().is_some() || error.statement().is_some();
        if !error.sqlstate().starts_with(DATA_EXCEPTION) || is_explained {
            return error;
        }

        let message = error.to_string();
        let Ok(Some(StatementRows { columns, .. })) = self.prepare_row(batch, row).await else { return error };

        let mut search = Bisection::new(columns.len());
        while let Some(prefix_len) = search.next() {
            let attempt = self.dry_run_prefix(batch, row, prefix_len).await;
            search.record_result(prefix_len, attempt.is_err_and(|error| error.to_string() == message));
        }
        error.with_context(format_args!("column {}", columns[search.first_bad_index()]))
    }

    /// Writes rows and rolls them back.
    async fn dry_run(&mut self, batch: Batch<'_>, rows: Range<usize>) -> Result<()> {
        let transaction = self.prepare(batch, rows.clone(), TransactionEnd::RollBack).await?;

        let result = Box::pin(run_all(&self.database, &transaction.statements, ROLL_BACK)).await;
        result.map_err(|error| self.explain(error, &transaction, batch.target(rows.start)))
    }

    /// Like `dry_run`, for a single row in which all but the first `prefix_len` values are null.
    async fn dry_run_prefix(&mut self, batch: Batch<'_>, row: usize, prefix_len: usize) -> Result<()> {
        let Some(mut statement) = self.prepare_row(batch, row).await? else { return Ok(()) };

        statement.keep_values(prefix_len);
        Box::pin(run_all(&self.database, &[statement], ROLL_BACK)).await
    }

    async fn prepare_row<'a>(&mut self, batch: Batch<'a>, row: usize) -> Result<Option<StatementRows<'a>>> {
        Ok(self.prepare(batch, row..row + 1, TransactionEnd::RollBack).await?.statements.pop())
    }
}

pub(super) fn with_remedy(error: SqlError) -> SqlError {
    let message = error.to_string();

    match REMEDIES.iter().find(|(pattern, _)| error.sqlstate() == *pattern || message.contains(*pattern)) {
        Some((_, remedy)) if error.reason() == ErrorReason::Rejected && error.statement().is_none() => {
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
