//! Defines a connection to any supported database, and the slot that holds the connection while it is idle.

use std::sync::Arc;

use connect_api::Value;
use parking_lot::Mutex;

use crate::error::{ErrorReason, Result};
use crate::rows::{Rows, Select};
use crate::settings::Settings;
use crate::table::{Table, TableDetails, TableFacts, TableFilter, TableName};
use crate::url::JdbcUrl;
use crate::watchdog::Watchdog;
use crate::write::{Prelude, TransactionEnd, Write};

pub(crate) enum Connection {
    #[cfg(feature = "postgres")]
    Postgres(Box<crate::postgres::Connection>),
    #[cfg(feature = "mysql")]
    MySql(Box<crate::mysql::Connection>),
    #[cfg(feature = "sqlite")]
    Sqlite(crate::sqlite::Connection),
}

/// Dispatches a call to the database-specific connection.
macro_rules! dispatch {
    ($connection:expr, $inner:ident => $call:expr) => {
        match $connection {
            #[cfg(feature = "postgres")]
            Connection::Postgres($inner) => $call,
            #[cfg(feature = "mysql")]
            Connection::MySql($inner) => $call,
            #[cfg(feature = "sqlite")]
            Connection::Sqlite($inner) => $call,
        }
    };
}

impl Connection {
    /// Makes a single attempt to connect and authenticate.
    pub async fn open(settings: &Arc<Settings>) -> Result<Connection> {
        match &settings.url {
            #[cfg(feature = "postgres")]
            JdbcUrl::Postgres(server) => {
                let connection = crate::postgres::Connection::open(settings, server).await?;
                Ok(Connection::Postgres(Box::new(connection)))
            }
            #[cfg(feature = "mysql")]
            JdbcUrl::MySql(server) => {
                let connection = crate::mysql::Connection::open(settings, server).await?;
                Ok(Connection::MySql(Box::new(connection)))
            }
            #[cfg(feature = "sqlite")]
            JdbcUrl::Sqlite(file) => crate::sqlite::Connection::open(settings, file).await.map(Connection::Sqlite),
            #[cfg(not(all(feature = "postgres", feature = "mysql", feature = "sqlite")))]
            url => Err(crate::error::SqlError::settings(format!("this build does not include support for {url}"))),
        }
    }

    /// Returns true if the connection is known to be unusable.
    pub fn is_closed(&self) -> bool {
        dispatch!(self, connection => connection.is_closed())
    }

    pub fn watchdog(&self) -> Watchdog {
        dispatch!(self, connection => connection.watchdog())
    }

    /// Closes the connection without waiting for outstanding responses.
    fn abort(self) {
        #[cfg(feature = "postgres")]
        #[allow(irrefutable_let_patterns, reason = "PostgreSQL may be the only enabled database")]
        if let Connection::Postgres(connection) = self {
            connection.abort();
        }
    }

    /// On MySQL, returns a collation that distinguishes all strings, for the key columns of a new table.
    #[cfg_attr(not(feature = "mysql"), allow(unused_variables))]
    pub async fn key_collation(&mut self, table: &TableName) -> Result<Option<String>> {
        match self {
            #[cfg(feature = "mysql")]
            Connection::MySql(connection) => connection.key_collation(table).await,
            #[cfg(any(feature = "postgres", feature = "sqlite"))]
            _ => Ok(None),
        }
    }

    /// On MySQL, fails if the user lacks a privilege that the statement requires.
    #[cfg_attr(not(feature = "mysql"), allow(unused_variables))]
    pub async fn check_privileges(&mut self, sql: &str) -> Result<()> {
        match self {
            #[cfg(feature = "mysql")]
            Connection::MySql(connection) => connection.check_privileges(sql).await,
            #[cfg(any(feature = "postgres", feature = "sqlite"))]
            _ => Ok(()),
        }
    }

    pub async fn tables(&mut self, filter: &TableFilter) -> Result<Vec<TableName>> {
        dispatch!(self, connection => connection.tables(filter).await)
    }

    pub async fn table(&mut self, name: &TableName) -> Result<Option<Table>> {
        dispatch!(self, connection => connection.table(name).await)
    }

    pub async fn table_details(&mut self, table: &Table) -> Result<TableDetails> {
        dispatch!(self, connection => connection.table_details(table).await)
    }

    pub async fn definitions(&mut self, names: &[TableName]) -> Result<Vec<Option<(Table, TableDetails)>>> {
        match self {
            #[cfg(feature = "postgres")]
            Connection::Postgres(connection) => Ok(connection.definitions(names).await),
            #[cfg(any(feature = "mysql", feature = "sqlite"))]
            _ => Ok(names.iter().map(|_| None).collect()),
        }
    }

    /// Returns `None` if the product has no faster way than a select.
    #[cfg_attr(not(feature = "postgres"), allow(unused_variables, clippy::unused_async))]
    pub async fn fetch_plain(&mut self, sql: &str, params: &[&str]) -> Result<Option<Vec<Vec<Value>>>> {
        match self {
            #[cfg(feature = "postgres")]
            Connection::Postgres(connection) => connection.fetch_plain(sql, params).await.map(Some),
            #[cfg(any(feature = "mysql", feature = "sqlite"))]
            _ => Ok(None),
        }
    }

    pub async fn inspect(&mut self, tables: &[TableName]) -> Result<Vec<Option<TableFacts>>> {
        dispatch!(self, connection => connection.inspect(tables).await)
    }

    pub async fn now(&mut self) -> Result<i64> {
        dispatch!(self, connection => connection.now().await)
    }

    pub async fn wall_clock(&mut self, hours_from_now: i32) -> Result<i64> {
        dispatch!(self, connection => connection.wall_clock(hours_from_now).await)
    }

    pub async fn is_read_only(&mut self) -> Result<bool> {
        dispatch!(self, connection => connection.is_read_only().await)
    }

    pub async fn check_select(&mut self, select: &Select) -> Result<Vec<String>> {
        dispatch!(self, connection => connection.check_select(select).await)
    }

    pub async fn check_write(&mut self, write: &Write<'_>) -> Result<()> {
        dispatch!(self, connection => connection.check_write(write).await)
    }

    /// Runs parameterless statements in order.
    pub async fn execute(&mut self, statements: &[String]) -> Result<()> {
        dispatch!(self, connection => connection.execute(statements).await)
    }

    pub async fn write(&mut self, writes: &[Write<'_>], end: TransactionEnd) -> Result<()> {
        dispatch!(self, connection => connection.write(writes, end).await)
    }

    pub async fn write_after(&mut self, prelude: &Prelude, writes: &[Write<'_>]) -> Result<()> {
        dispatch!(self, connection => connection.write_after(prelude, writes).await)
    }

    /// Starts a query. The connection is returned to `idle` after the last row.
    pub async fn select(self, select: &Select, idle: IdleSlot) -> Result<Rows> {
        dispatch!(self, connection => connection.select(select, idle).await)
    }
}

/// Holds a connection between uses. A caller returns the connection only after its operation has completed, so a
/// connection that was abandoned mid-operation is never reused.
#[derive(Clone, Default)]
pub(crate) struct IdleSlot(Arc<Mutex<Option<Connection>>>);

impl IdleSlot {
    pub fn take(&self) -> Option<Connection> {
        self.0.lock().take().filter(|connection| !connection.is_closed())
    }

    pub fn put(&self, connection: Connection) {
        *self.0.lock() = Some(connection);
    }

    /// Puts the connection back into the slot, unless `result` shows that the connection is broken.
    pub fn put_unless_broken<T>(&self, connection: Connection, result: Result<T>) -> Result<T> {
        match &result {
            Err(error) if error.reason() == ErrorReason::Unreachable => connection.abort(),
            // A MySQL session keeps the privileges on its database that it had at its login.
            Err(error) if error.is_denied() && error.number().is_some() => drop(connection),
            _ => self.put(connection),
        }
        result
    }
}
