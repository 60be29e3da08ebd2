//! Provides ordinary SQL sessions, which are separate from the replication connection.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use connect_sql::url::ServerConfig;
use connect_sql::{ErrorReason, JdbcUrl, Result, SqlError, connect_postgres, to_sql_error};
use futures_util::{FutureExt, TryStreamExt};
use tokio::task::AbortHandle;
use tokio_postgres::types::{FromSql, ToSql, Type};
use tokio_postgres::{Client, CopyOutStream, Row};

use super::definition::DATABASE_INITIAL_STATEMENTS;
use super::server::LOGIN;
use crate::stream::SET_VALUE_FORMATS;

/// Disables server timeouts for sessions that read whole tables, which can stall under backpressure. Older servers have
/// no `transaction_timeout`.
pub(super) const DISABLE_TIMEOUTS: &str = "\
    SELECT pg_catalog.set_config(name, '0', false) FROM pg_catalog.pg_settings \
    WHERE name IN ('statement_timeout', 'idle_in_transaction_session_timeout', 'transaction_timeout')";

/// Keeps a check from changing anything, from waiting for locks, and from compiling its catalog queries.
const BEGIN_CHECK: &str = "\
    BEGIN READ ONLY; SET LOCAL lock_timeout = '1s'; \
    SELECT pg_catalog.set_config(name, 'off', true) FROM pg_catalog.pg_settings WHERE name = 'jit'";

const BACKEND: &str = "\
    SELECT current_setting('server_version_num')::int4 / 10000, pg_catalog.pg_backend_pid(), \
    (extract(epoch FROM pg_catalog.pg_postmaster_start_time()) * 1000000)::int8";

/// A server process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct BackendProcess {
    pub pid: i32,
    /// The server's start time, in microseconds since the Unix epoch.
    pub server_started_at: i64,
}

/// A SQL session that formats values the same way as the change stream.
pub(super) struct SqlSession {
    client: Client,
    /// The task that drives the connection's I/O.
    driver: AbortHandle,
    /// The server's major version.
    version: u32,
    backend: BackendProcess,
    /// The timeout for [`SqlSession::execute`] and [`SqlSession::query`].
    timeout: Option<Duration>,
    /// Whether cancelling a request closes the connection. Otherwise it stays open until the response has arrived.
    closes_on_cancel: bool,
}

/// Closes a connection when it is dropped, unless the handle has been taken.
struct CloseOnDrop<'a>(Option<&'a AbortHandle>);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(driver) = self.0.take() {
            driver.abort();
        }
    }
}

impl SqlSession {
    /// Connects and runs the initial statements. The value formats are set afterwards, so that the statements cannot
    /// override them.
    pub async fn open(server: &ServerConfig, statements: Option<&str>) -> Result<SqlSession> {
        let closes_on_cancel = false;
        let session = SqlSession::connect(server, closes_on_cancel).await?;

        session.set_up(server, statements).await
    }

    /// Opens a session for a check that may be cancelled at any time. It then leaves no connection behind, even if the
    /// server has stopped responding.
    ///
    /// The whole check is one transaction that is never committed, because a pooler such as PgBouncer would pass the
    /// session's settings on to other clients. An error therefore makes all later statements fail.
    pub async fn open_for_check(server: &ServerConfig) -> Result<SqlSession> {
        let closes_on_cancel = true;
        let session = SqlSession::connect(server, closes_on_cancel).await?;

        session.execute(BEGIN_CHECK).await?;
        session.set_up(server, None).await
    }

    /// Rolls back the transaction of a check, so that a pooler can reuse its connection.
    pub async fn end_check(self) {
        // This only fails if the connection is closed, which also rolls back.
        let _ = self.execute("ROLLBACK").await;
    }

    async fn connect(server: &ServerConfig, closes_on_cancel: bool) -> Result<SqlSession> {
        let (client, driver) = connect_postgres(server).await.map_err(|error| {
            LOGIN.explain(error).with_context(format_args!("cannot connect to {}", JdbcUrl::Postgres(server.clone())))
        })?;

        let backend = BackendProcess::default();
        Ok(SqlSession { client, driver, version: 0, backend, timeout: None, closes_on_cancel })
    }

    async fn set_up(mut self, server: &ServerConfig, statements: Option<&str>) -> Result<SqlSession> {
        if let Some(schemas) = &server.search_path {
            self.query("SELECT pg_catalog.set_config('search_path', $1, false)", &[(schemas, Type::TEXT)]).await?;
        }
        if let Some(statements) = statements {
            self.execute(statements).await.map_err(|error| error.with_context(DATABASE_INITIAL_STATEMENTS))?;
        }
        self.execute(SET_VALUE_FORMATS).await?;

        let rows = self.query(BACKEND, &[]).await?;
        if let Some(row) = rows.first() {
            self.version = get::<i32>(row, 0)?.unsigned_abs();
            self.backend = BackendProcess { pid: get(row, 1)?, server_started_at: get(row, 2)? };
        }
        Ok(self)
    }

    /// Makes the session close its connection if a response takes longer than `timeout`. The timeout must exceed the
    /// session's `statement_timeout`.
    pub fn with_timeout(self, timeout: Duration) -> SqlSession {
        SqlSession { timeout: Some(timeout), ..self }
    }

    pub fn backend(&self) -> BackendProcess {
        self.backend
    }

    async fn response<T>(
        &self,
        request: impl Future<Output = std::result::Result<T, tokio_postgres::Error>>,
    ) -> Result<T> {
        let mut on_cancel = CloseOnDrop(self.closes_on_cancel.then_some(&self.driver));
        let response = tokio::time::timeout(self.timeout.unwrap_or(Duration::MAX), request).await;
        on_cancel.0.take();

        let Ok(response) = response else {
            self.driver.abort();
            return Err(SqlError::new(ErrorReason::Unreachable, "PostgreSQL stopped responding on an open connection"));
        };
        response.map_err(|error| to_sql_error(&error))
    }

    pub fn version(&self) -> u32 {
        self.version
    }

    /// Returns a handle to the connection's I/O task, which ends when the connection closes.
    pub fn io_task(&self) -> AbortHandle {
        self.driver.clone()
    }

    /// Returns whether the session is closed. During shutdown, the server closes ordinary sessions before replication
    /// connections.
    pub fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// Executes statements without parameters.
    pub async fn execute(&self, statements: &str) -> Result<()> {
        self.response(self.client.batch_execute(statements)).await
    }

    /// Runs a query with a small result and returns all rows.
    pub async fn query(&self, query: &str, parameters: &[(&(dyn ToSql + Sync), Type)]) -> Result<Vec<Row>> {
        self.response(self.client.query_typed(query, parameters)).await
    }

    /// Returns the column names of a query. As a side effect, the server locks its tables against column changes until
    /// the transaction ends.
    pub async fn columns(&self, query: &str) -> Result<Vec<String>> {
        let statement = self.client.prepare(query).await.map_err(|error| to_sql_error(&error))?;
        Ok(statement.columns().iter().map(|column| column.name().to_owned()).collect())
    }

    /// Starts streaming the rows of a query of any size. The server sends rows only as fast as they are consumed.
    pub async fn copy(&self, query: &str) -> Result<CopyStream> {
        // The line breaks are needed because the query may end with a comment.
        let rows = self.client.copy_out(&format!("COPY (\n{query}\n) TO STDOUT")).await;
        let rows = rows.map_err(|error| to_sql_error(&error))?;
        Ok(CopyStream { rows: Box::pin(rows), driver: self.driver.clone(), is_finished: false })
    }
}

/// The rows of a `COPY`, one text line each. Dropping the stream early closes the connection, because the client would
/// otherwise keep receiving all remaining rows.
pub(super) struct CopyStream {
    rows: Pin<Box<CopyOutStream>>,
    driver: AbortHandle,
    is_finished: bool,
}

/// The result of polling a [`CopyStream`].
pub(super) enum CopyPoll {
    Row(Bytes),
    End,
    /// No row arrived before the timeout.
    TimedOut,
}

impl Drop for CopyStream {
    fn drop(&mut self) {
        if !self.is_finished {
            self.driver.abort();
        }
    }
}

impl CopyStream {
    /// Waits up to `max_wait` for the next row. This method is cancel safe.
    pub async fn next(&mut self, max_wait: Duration) -> Result<CopyPoll> {
        // Try without a timer first, because a timer costs more than reading a typical row.
        if let Some(next) = self.next_if_ready() {
            return next;
        }

        match tokio::time::timeout(max_wait, self.rows.try_next()).await {
            Ok(next) => self.accept(next),
            Err(_) => Ok(CopyPoll::TimedOut),
        }
    }

    /// Returns `None` if [`CopyStream::next`] would have to wait.
    pub fn next_if_ready(&mut self) -> Option<Result<CopyPoll>> {
        let next = self.rows.try_next().now_or_never()?;

        Some(self.accept(next))
    }

    fn accept(&mut self, next: std::result::Result<Option<Bytes>, tokio_postgres::Error>) -> Result<CopyPoll> {
        match next.map_err(|error| to_sql_error(&error))? {
            Some(row) => Ok(CopyPoll::Row(row)),
            None => {
                self.is_finished = true;
                Ok(CopyPoll::End)
            }
        }
    }
}

/// Reads a column value.
pub(super) fn get<'a, T: FromSql<'a>>(row: &'a Row, index: usize) -> Result<T> {
    row.try_get(index).map_err(|error| to_sql_error(&error))
}
