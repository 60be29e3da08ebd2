//! Provides a database handle that works the same way for every supported database product.

use std::sync::Arc;
use std::time::Duration;

use connect_api::Value;

use crate::connection::{Connection, IdleSlot};
use crate::dialect::dml::StatementTarget;
use crate::dialect::{Dialect, NewColumn, Product};
use crate::error::{Result, SqlError};
use crate::grants;
use crate::health::{CONNECTING, outage, report_connecting};
use crate::login::JDBC_LOGIN;
use crate::rows::{Row, Rows, Select};
use crate::settings::Settings;
use crate::table::{Table, TableDetails, TableFacts, TableFilter, TableName};
use crate::url::JdbcUrl;
use crate::write::{Prelude, TransactionEnd, Write, WriteAction};

/// Users set the level of this logger to see what the sink changes in their schemas.
pub const DDL_LOGGER: &str = "connect_jdbc::sink::tables";

/// How long a connection test waits for a table lock.
const TEST_LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a sink waits for a lock while it holds up others: the readers that queue behind a schema change, or the
/// other tables in replicate mode. PostgreSQL's autovacuum gives way after one second.
pub const SINK_LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// A database that a connector reads from or writes to.
///
/// The connection is opened on the first call and reopened after it breaks. Calls do not retry: a
/// [retriable](crate::SqlError::is_retriable) error means that the next call may succeed. Cancelling a call closes its
/// connection. A call made while the [`Rows`] of a query are still being read uses a separate connection.
pub struct Database {
    settings: Arc<Settings>,
    idle: IdleSlot,
}

impl Database {
    /// Creates the handle without connecting.
    pub fn new(settings: Settings) -> Self {
        Database { settings: Arc::new(settings), idle: IdleSlot::default() }
    }

    /// Creates a handle that waits only briefly for locks, and that neither creates a SQLite file nor changes its
    /// settings, such as its journal mode.
    pub fn for_connection_test(settings: &Settings) -> Self {
        let mut settings =
            Settings { create_if_missing: false, lock_timeout: Some(TEST_LOCK_TIMEOUT), ..settings.clone() };

        if let JdbcUrl::Sqlite(file) = &mut settings.url {
            file.path = file.local_path().display().to_string();
            file.pragmas = vec![("busy_timeout".to_owned(), TEST_LOCK_TIMEOUT.as_millis().to_string())];
        }
        Database::new(settings)
    }

    /// Returns the connection settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the SQL dialect of the database.
    pub fn dialect(&self) -> Dialect {
        self.settings.dialect()
    }

    /// Connects, and retries up to the configured number of attempts while the server is unavailable. Intended for
    /// connector startup. All other methods connect on demand, with a single attempt.
    pub async fn connect(&self) -> Result<()> {
        let Settings { url, health, .. } = &*self.settings;
        report_connecting(health, url, &JDBC_LOGIN);

        let mut attempts_left = self.settings.attempts.max(1);
        loop {
            attempts_left -= 1;
            match self.log_in().await {
                Err(error) if error.is_retriable() && attempts_left > 0 => {
                    tracing::warn!(%error, attempts_left, "cannot connect to the database; retrying");
                    health.set(CONNECTING, outage(url, &error.to_string()));
                    tokio::time::sleep(self.settings.backoff).await;
                }
                result => {
                    health.clear(CONNECTING);
                    return result;
                }
            }
        }
    }

    /// Connects with a single attempt.
    pub async fn log_in(&self) -> Result<()> {
        self.idle.put(self.connection().await?);
        Ok(())
    }

    /// Returns whether the database rejects all writes.
    pub async fn is_read_only(&self) -> Result<bool> {
        let mut connection = self.connection().await?;
        let result = connection.watchdog().watch(connection.is_read_only()).await;
        self.idle.put_unless_broken(connection, result)
    }

    /// Returns the tables that match the filter, sorted.
    pub async fn tables(&self, filter: &TableFilter) -> Result<Vec<TableName>> {
        let mut connection = self.connection().await?;
        let result = connection.watchdog().watch(connection.tables(filter)).await;
        self.idle.put_unless_broken(connection, result)
    }

    /// Returns a table with its columns, or `None` if it does not exist. An unqualified name is resolved as it would be
    /// in a SQL statement.
    pub async fn table(&self, name: &TableName) -> Result<Option<Table>> {
        let mut connection = self.connection().await?;
        let result = connection.watchdog().watch(connection.table(name)).await;
        let result = result.map_err(|error| error.into_non_row_error().with_context(format_args!("table {name}")));
        self.idle.put_unless_broken(connection, result)
    }

    pub async fn table_details(&self, table: &Table) -> Result<TableDetails> {
        let mut connection = self.connection().await?;
        let result = connection.watchdog().watch(Box::pin(connection.table_details(table))).await;
        self.idle.put_unless_broken(connection, result.map_err(SqlError::into_non_row_error))
    }

    /// Reads many tables with pipelined queries, which only PostgreSQL supports. `None` means that a table has to be
    /// read on its own, which also reports any error.
    pub async fn definitions(&self, names: &[TableName]) -> Result<Vec<Option<(Table, TableDetails)>>> {
        let mut connection = Box::pin(self.connection()).await?;
        let result = connection.watchdog().watch(Box::pin(connection.definitions(names))).await;
        self.idle.put_unless_broken(connection, result)
    }

    /// Looks up many tables at once, without locking them. `None` means that a table does not exist. MySQL does not
    /// tell that to a user without privileges for the table, which then counts as existing.
    pub async fn inspect(&self, tables: &[TableName]) -> Result<Vec<Option<TableFacts>>> {
        if tables.is_empty() {
            return Ok(vec![]);
        }

        let mut connection = Box::pin(self.connection()).await?;
        let result = connection.watchdog().watch(Box::pin(connection.inspect(tables))).await;
        self.idle.put_unless_broken(connection, result.map_err(SqlError::into_non_row_error))
    }

    /// Returns whether a table has rows. Its partitions count, but not the tables that inherit from it.
    pub async fn has_rows(&self, table: &TableName) -> Result<bool> {
        let quoted = self.dialect().quote_table(table);
        let sql = match self.dialect().product {
            Product::Postgres => format!(
                "SELECT 1 AS present FROM pg_catalog.pg_class WHERE oid = {}::pg_catalog.regclass AND CASE relkind \
                 WHEN 'p' THEN EXISTS (SELECT FROM {quoted}) ELSE EXISTS (SELECT FROM ONLY {quoted}) END",
                self.dialect().text_literal(&quoted)
            ),
            Product::MySql | Product::Sqlite => format!("SELECT 1 AS present FROM {quoted} LIMIT 1"),
        };

        let rows = Box::pin(self.fetch_all(&Select { sql, ..Select::default() })).await;
        rows.map(|rows| !rows.is_empty()).map_err(|error| error.into_non_row_error().in_table(table))
    }

    /// Returns the server's current time in microseconds since the epoch. The timestamps that the server writes to rows
    /// come from this clock.
    pub async fn now(&self) -> Result<i64> {
        let mut connection = self.connection().await?;
        let result = connection.watchdog().watch(connection.now()).await;
        self.idle.put_unless_broken(connection, result)
    }

    /// Returns what a clock in the server's own time zone will show `hours` from now. The reading is converted to
    /// microseconds since the epoch as if it were UTC. The server writes such values to columns without a time zone.
    pub async fn wall_clock(&self, hours: i32) -> Result<i64> {
        let mut connection = self.connection().await?;
        let result = connection.watchdog().watch(connection.wall_clock(hours)).await;
        self.idle.put_unless_broken(connection, result)
    }

    /// Starts a query. Errors may be returned by this call or later by the [`Rows`].
    pub async fn select(&self, select: &Select) -> Result<Rows> {
        let connection = self.connection().await?;
        connection.select(select, self.idle.clone()).await
    }

    /// Returns all rows of a query with a small result.
    pub async fn fetch_all(&self, select: &Select) -> Result<Vec<Row>> {
        let (mut rows, mut all_rows) = (self.select(select).await?, vec![]);
        while let Some(batch) = rows.next().await? {
            all_rows.extend(batch);
        }
        Ok(all_rows)
    }

    /// Returns all rows of a small query whose columns are text, `bigint` or `boolean`, and whose parameters are text.
    /// PostgreSQL needs one round trip for it, instead of the three of [`Database::fetch_all`].
    pub(crate) async fn fetch_plain(&self, sql: &str, params: &[&str]) -> Result<Vec<Vec<Value>>> {
        let mut connection = Box::pin(self.connection()).await?;
        let result = connection.watchdog().watch(Box::pin(connection.fetch_plain(sql, params))).await;

        match self.idle.put_unless_broken(connection, result)? {
            Some(rows) => Ok(rows),
            None => Box::pin(grants::query(self, sql, params.iter().copied().map(Value::text).collect())).await,
        }
    }

    /// Checks a query without running it. Returns the names of its columns, or none if they are unknown until it runs.
    pub async fn check_select(&self, select: &Select) -> Result<Vec<String>> {
        let mut connection = self.connection().await?;
        let result = connection.watchdog().watch(connection.check_select(select)).await;
        self.idle.put_unless_broken(connection, result)
    }

    /// Checks the statement and the value types of a write without running it.
    pub async fn check_write(&self, write: &Write<'_>) -> Result<()> {
        if write.is_empty() {
            return Ok(());
        }

        let mut connection = self.connection().await?;
        let result = connection.watchdog().watch(connection.check_write(write)).await;
        self.idle.put_unless_broken(connection, result)
    }

    /// Writes all rows atomically in one transaction. After a [row error](crate::SqlError::is_row_error), the other
    /// rows can be written without the bad row.
    ///
    /// Rows take effect in order. They are combined into one statement if that does not change the result.
    pub async fn write(&self, writes: &[Write<'_>]) -> Result<()> {
        self.write_transaction(writes, TransactionEnd::Commit).await
    }

    /// Runs the guard, the statements and the writes in one transaction, whose round trips do not grow with the number
    /// of tables. If the guard does not hold, nothing is written and the error [is fenced](SqlError::is_fenced).
    pub async fn write_after(&self, prelude: &Prelude, writes: &[Write<'_>]) -> Result<()> {
        let writes: Vec<Write<'_>> = writes.iter().filter(|write| !write.is_empty()).copied().collect();
        if prelude.guard.is_none() && prelude.statements.is_empty() && writes.is_empty() {
            return Ok(());
        }

        let mut connection = Box::pin(self.connection()).await?;
        let result = connection.watchdog().watch(Box::pin(connection.write_after(prelude, &writes))).await;
        self.idle.put_unless_broken(connection, result)
    }

    /// Performs the writes and rolls them back, to find out whether they would fail.
    pub async fn dry_run(&self, writes: &[Write<'_>]) -> Result<()> {
        self.write_transaction(writes, TransactionEnd::RollBack).await
    }

    pub async fn write_transaction(&self, writes: &[Write<'_>], end: TransactionEnd) -> Result<()> {
        let writes: Vec<Write<'_>> = writes.iter().filter(|write| !write.is_empty()).copied().collect();
        if writes.is_empty() {
            return Ok(());
        }
        let mut connection = self.connection().await?;
        let result = connection.watchdog().watch(connection.write(&writes, end)).await;
        self.idle.put_unless_broken(connection, result)
    }

    /// Creates a table. Fails with [`AlreadyExists`](crate::ErrorReason::AlreadyExists) if the table already exists,
    /// for example because another task created it concurrently.
    pub async fn create_table(&self, table: &TableName, columns: &[NewColumn]) -> Result<()> {
        let add_context = |error: SqlError| error.with_context(format_args!("table {table}"));
        let collation = self.key_collation(table).await.map_err(add_context)?;
        let statement = self.dialect().create_table(table, columns, &self.settings.zone, collation.as_deref());
        self.execute(&[statement.map_err(add_context)?]).await.map_err(ddl_error).map_err(add_context)?;

        tracing::info!(target: DDL_LOGGER, %table, "created the table");
        Ok(())
    }

    /// Adds columns to a table. Fails with [`AlreadyExists`](crate::ErrorReason::AlreadyExists) if one of them already
    /// exists, in which case the caller should reload the table definition.
    pub async fn add_columns(&self, table: &TableName, columns: &[NewColumn]) -> Result<()> {
        let statements = self.dialect().add_columns(table, columns, &self.settings.zone);
        let add_context = |error: SqlError| error.with_context(format_args!("table {table}"));

        // With a lock timeout, overlapping readers would keep the sink from ever writing the new field.
        self.execute(&statements.map_err(add_context)?).await.map_err(ddl_error).map_err(add_context)?;

        tracing::info!(target: DDL_LOGGER, %table, "added columns to the table");
        Ok(())
    }

    /// Runs DDL as one transaction. An error names the statement if an administrator can run it.
    pub async fn change_schema(&self, statement: &str) -> Result<()> {
        let sql = match self.dialect().product {
            Product::Postgres | Product::MySql => statement.to_owned(),
            // Dropping a table to rebuild it must not cascade. The next connection has the URL's setting again.
            Product::Sqlite => format!("PRAGMA foreign_keys = OFF; BEGIN IMMEDIATE; {statement}; COMMIT"),
        };

        let result = Box::pin(self.execute_ddl(sql)).await;
        if self.dialect().product == Product::Sqlite && !self.settings.is_replica {
            drop(self.idle.take());
        }

        result.map_err(|error| error.with_failed_ddl(statement))?;
        tracing::info!(target: DDL_LOGGER, statement, "changed the schema");
        Ok(())
    }

    /// Runs DDL with a lock timeout, even if the other statements have none.
    async fn execute_ddl(&self, sql: String) -> Result<()> {
        let seconds = SINK_LOCK_TIMEOUT.as_secs();

        match self.dialect().product {
            Product::Postgres if self.settings.lock_timeout.is_none() => {
                let is_shorter = format!("current_setting('lock_timeout')::interval BETWEEN '1ms' AND '{seconds}s'");
                let limit = format!("SELECT set_config('lock_timeout', '{seconds}s', true)");

                self.execute(&[format!("{limit} WHERE NOT ({is_shorter}); {sql}")]).await
            }
            Product::MySql if self.settings.lock_timeout.is_none() => {
                let limit = format!("SET lock_wait_timeout = {seconds}");
                let result = self.execute(&[limit, sql]).await;

                // The next connection has the usual timeout again.
                drop(self.idle.take());
                result
            }
            _ => self.execute(&[sql]).await,
        }
    }

    /// Returns MySQL's best collation for keys in `utf8mb4`, whatever the database's character set is.
    pub async fn unicode_key_collation(&self, table: &TableName) -> Result<String> {
        Ok(match Box::pin(self.key_collation(table)).await? {
            Some(collation) if collation.ends_with("_nopad_bin") => "utf8mb4_nopad_bin".to_owned(),
            collation => collation.unwrap_or_else(|| "utf8mb4_bin".to_owned()),
        })
    }

    /// Fails if the user may not write these columns. MySQL's catalog hides the columns for which the user has no
    /// privileges, so without this check they would appear to be missing.
    pub async fn check_privileges(&self, action: WriteAction, target: StatementTarget<'_>) -> Result<()> {
        let row_count = 1;
        self.check_statement_privileges(&self.dialect().write_rows(action, target, row_count)).await
    }

    /// On MySQL, fails if the user lacks a privilege for a statement. The statement is not run.
    pub(crate) async fn check_statement_privileges(&self, sql: &str) -> Result<()> {
        let mut connection = self.connection().await?;
        let result = connection.watchdog().watch(connection.check_privileges(sql)).await;
        self.idle.put_unless_broken(connection, result)
    }

    async fn key_collation(&self, table: &TableName) -> Result<Option<String>> {
        let mut connection = self.connection().await?;
        let result = connection.watchdog().watch(connection.key_collation(table)).await;
        self.idle.put_unless_broken(connection, result.map_err(SqlError::into_non_row_error))
    }

    /// Runs parameterless statements in order.
    pub async fn execute(&self, statements: &[String]) -> Result<()> {
        let mut connection = self.connection().await?;
        let result = connection.watchdog().watch(connection.execute(statements)).await;
        self.idle.put_unless_broken(connection, result)
    }

    /// Runs parameterless statements other than DDL in one transaction.
    pub async fn execute_atomically(&self, statements: &[String]) -> Result<()> {
        let statements = match self.dialect().product {
            Product::Postgres => vec![statements.join("; ")],
            Product::MySql => [&["START TRANSACTION".to_owned()], statements, &["COMMIT".to_owned()]].concat(),
            Product::Sqlite => vec![format!("BEGIN IMMEDIATE; {}; COMMIT", statements.join("; "))],
        };

        // Closing the connection rolls the transaction back.
        Box::pin(self.execute(&statements)).await.inspect_err(|_| drop(self.idle.take()))
    }

    async fn connection(&self) -> Result<Connection> {
        if let Some(connection) = self.idle.take() {
            return Ok(connection);
        }

        let Settings { url, health, .. } = &*self.settings;
        let _waiting = health.waiting_for(format!("a connection to {url}"));

        let connection = Connection::open(&self.settings).await.map_err(|error| {
            JDBC_LOGIN.explain(error.into_non_row_error()).with_context(format_args!("cannot connect to {url}"))
        })?;

        health.clear(CONNECTING);
        Ok(connection)
    }
}

/// Classifies the error of a DDL statement. A record can cause such an error only through an invalid default value,
/// which is a data exception (SQLSTATE class 22). Anything else, such as an event trigger that forbids DDL, must not
/// cause records to be skipped.
fn ddl_error(error: SqlError) -> SqlError {
    if error.sqlstate().starts_with("22") { error } else { error.into_non_row_error() }
}
