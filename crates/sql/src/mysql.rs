//! Implements the connection to MySQL and MariaDB.

mod authentication;
mod catalog;
mod columns;
mod errors;
mod inspect;
mod literals;
mod params;
mod read;
mod script;
mod session_zone;
mod tls;
mod values;
mod write;

use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, DriverError, Error, OptsBuilder, Row, SslOpts, Value};

use self::session_zone::SessionOffset;
use crate::error::{ErrorReason, Result, SqlError};
use crate::settings::Settings;
use crate::url::{Host, JdbcUrl, ServerConfig, TlsMode};
use crate::watchdog::{Activity, Watchdog, request_age};

pub use errors::to_sql_error;

/// Idle time before TCP keepalive probes start. Without them, a server that disappears during a query would never be
/// detected.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// Makes the session use UTC, because the server converts `TIMESTAMP` columns to the session time zone.
const SET_UTC_TIME_ZONE: &str = "SET time_zone = '+00:00'";
/// Makes each standalone statement its own transaction, regardless of the server's default.
const SET_AUTOCOMMIT: &str = "SET autocommit = 1";
const SET_READ_UNCOMMITTED: &str = "SET SESSION TRANSACTION ISOLATION LEVEL READ UNCOMMITTED";
/// Makes a string that is too long for its column an error instead of truncating it, as Java's drivers do.
const SET_STRICT_MODE: &str = "SET sql_mode = CONCAT_WS(',', NULLIF(@@sql_mode, ''), 'STRICT_TRANS_TABLES')";
/// Skips foreign keys, keeps invalid dates and a zero in an `AUTO_INCREMENT` column, and limits the wait for a locked
/// row.
const SET_REPLICA: &str = "SET foreign_key_checks = 0, innodb_lock_wait_timeout = @@lock_wait_timeout, \
                           sql_mode = REPLACE(REPLACE(REPLACE(\
                           CONCAT_WS(',', NULLIF(@@sql_mode, ''), 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'), \
                           'NO_ZERO_DATE,', ''), 'NO_ZERO_IN_DATE,', ''), 'TRADITIONAL,', '')";
/// The number of prepared statements that the driver caches. It is small because a prepared statement with many
/// parameters uses a lot of server memory.
const STATEMENT_CACHE_SIZE: usize = 8;
const LIMITS_QUERY: &str = "SELECT @@max_allowed_packet, @@wait_timeout";
/// The protocol's limit on the size of a packet.
const PACKET_BYTES_MAX: usize = 1 << 30;

/// Opens a connection for direct use of the driver. It accepts packets above the server's `max_allowed_packet`, which
/// does not limit the events of the binary log.
pub async fn connect_mysql(server: &ServerConfig) -> Result<(Conn, Watchdog)> {
    let settings = Arc::new(Settings::new(JdbcUrl::MySql(server.clone())));
    let connection = Connection::open_any_host(&settings, server, Some(PACKET_BYTES_MAX)).await?;
    let watchdog = connection.watchdog();

    Ok((connection.conn, watchdog))
}

/// Closes the socket without reading pending data. Normally the driver reads all remaining rows before it closes a
/// connection. It skips that only if a call was cancelled midway, so this function starts a call and cancels it.
pub fn abort_mysql(mut conn: Conn) {
    let _ = conn.ping().as_mut().poll(&mut Context::from_waker(Waker::noop()));
}

/// A MySQL session.
pub(crate) struct Connection {
    conn: Conn,
    settings: Arc<Settings>,
    /// The host from the URL that accepted the connection.
    host: Host,
    /// `max_allowed_packet` in bytes, which is fixed for the session.
    max_packet: usize,
    /// The session's `wait_timeout` outside of transactions, in seconds.
    wait_timeout: Option<u64>,
    offset: SessionOffset,
    /// See [`server_identity`].
    server_id: Option<String>,
}

impl Connection {
    pub async fn open(settings: &Arc<Settings>, server: &ServerConfig) -> Result<Connection> {
        Connection::open_any_host(settings, server, None).await
    }

    async fn open_any_host(
        settings: &Arc<Settings>,
        server: &ServerConfig,
        packet_limit: Option<usize>,
    ) -> Result<Connection> {
        let mut last_error = SqlError::settings("the URL has no host");
        for host in &server.hosts {
            let attempt = tokio::time::timeout(
                server.connect_timeout,
                Connection::open_host(settings, server, host, packet_limit),
            );
            let timed_out = || SqlError::new(ErrorReason::Unreachable, "timed out connecting to the server");
            match attempt.await.unwrap_or_else(|_| Err(timed_out())) {
                Ok(connection) => return Ok(connection),
                Err(error) => last_error = error.with_context(host),
            }
        }
        Err(last_error)
    }

    async fn open_host(
        settings: &Arc<Settings>,
        server: &ServerConfig,
        host: &Host,
        packet_limit: Option<usize>,
    ) -> Result<Connection> {
        let mut conn = connect(server, host, packet_limit).await?;
        if let Some(wait) = settings.lock_timeout {
            let statement = format!("SET lock_wait_timeout = {}", wait.as_secs().max(1));
            conn.query_drop(statement.as_str()).await.map_err(|error| to_sql_error(&error))?;
        }
        if settings.reads_uncommitted {
            conn.query_drop(SET_READ_UNCOMMITTED).await.map_err(|error| to_sql_error(&error))?;
        }
        if settings.is_replica {
            conn.query_drop(SET_REPLICA).await.map_err(|error| to_sql_error(&error))?;
        }
        let row = conn.query_first::<Row, _>(LIMITS_QUERY).await.map_err(|error| to_sql_error(&error))?;
        let wait_timeout = row.as_ref().and_then(|row| text(row, 1)?.parse().ok());
        let max_packet = row.and_then(|row| text(&row, 0)?.parse().ok()).unwrap_or(usize::MAX);
        let server_id = server_identity(&mut conn).await;
        Ok(Connection {
            conn,
            settings: settings.clone(),
            host: host.clone(),
            max_packet,
            wait_timeout,
            offset: SessionOffset::default(),
            server_id,
        })
    }

    pub fn watchdog(&self) -> Watchdog {
        let (settings, host, session_id) = (self.settings.clone(), self.host.clone(), self.conn.id());
        let server_id = self.server_id.clone();
        let probe = move || probe_activity(settings.clone(), host.clone(), session_id, server_id.clone());
        Watchdog::new(self.settings.clone(), probe)
    }

    pub fn is_closed(&self) -> bool {
        self.conn.is_disconnected()
    }

    pub async fn execute(&mut self, statements: &[String]) -> Result<()> {
        for statement in statements {
            self.conn.query_drop(statement.as_str()).await.map_err(|error| to_sql_error(&error))?;
        }
        Ok(())
    }

    pub async fn now(&mut self) -> Result<i64> {
        self.query_micros(NOW_QUERY).await
    }

    pub async fn wall_clock(&mut self, hours: i32) -> Result<i64> {
        self.query_micros(&wall_clock_query(hours)).await
    }

    /// Returns whether the server is read-only for this user, whose privileges may override `read_only`.
    pub async fn is_read_only(&mut self) -> Result<bool> {
        let row = self.conn.query_first::<Row, _>(READ_ONLY_QUERY).await.map_err(|error| to_sql_error(&error))?;
        Ok(row.is_some())
    }

    async fn query_micros(&mut self, sql: &str) -> Result<i64> {
        let row = self.conn.query_first::<Row, _>(sql).await.map_err(|error| to_sql_error(&error))?;
        // A query without parameters returns its values as text.
        let text = row.as_ref().and_then(|row| text(row, 0));
        let micros = text.and_then(|text| text.parse().ok());
        micros.ok_or_else(|| SqlError::new(ErrorReason::Rejected, "the query for the server time returned no value"))
    }
}

/// Kills a connection's query from a second connection. Closing the connection is not enough, because a server that is
/// sorting notices that only when it sends the first row.
async fn cancel(settings: &Settings, host: &Host, connection_id: u32) {
    let JdbcUrl::MySql(server) = &settings.url else { return };
    let kill = async {
        let killed = connect(server, host, None).await?.query_drop(format!("KILL QUERY {connection_id}")).await;
        killed.map_err(|error| to_sql_error(&error))
    };
    // Ignore errors: either the server is unreachable or the query has already ended.
    let _ = tokio::time::timeout(server.connect_timeout, kill).await;
}

/// Returns a value that distinguishes this server from other load-balanced replicas, or `None` if it is unavailable.
async fn server_identity(conn: &mut Conn) -> Option<String> {
    let row = conn.query_first::<Row, _>("SELECT CONCAT(@@hostname, ':', @@port)").await.ok()??;
    text(&row, 0)
}

/// Checks on a new connection whether the session `id` is executing a statement, or has just finished one.
async fn probe_activity(settings: Arc<Settings>, host: Host, id: u32, server_id: Option<String>) -> Activity {
    let JdbcUrl::MySql(server) = &settings.url else { return Activity::Unknown };
    let half_interval = settings.probe_interval / 2;
    let mut conn = match tokio::time::timeout(half_interval, connect(server, &host, None)).await {
        Ok(Ok(conn)) => conn,
        Ok(Err(_)) => return Activity::Unknown,
        Err(_) => return Activity::Absent,
    };
    if server_identity(&mut conn).await != server_id {
        // A different replica has no information about our request.
        return Activity::Unknown;
    }
    // A proxy such as ProxySQL hands out its own session ids, which shows in a `CONNECTION_ID()` that differs from the
    // driver's. In that case any other session of our user counts.
    let sql = format!(
        "SELECT 1 FROM information_schema.PROCESSLIST WHERE (COMMAND <> 'Sleep' OR TIME < {}) AND \
         IF(CONNECTION_ID() = {}, ID = {id}, ID <> CONNECTION_ID() AND USER = SUBSTRING_INDEX(USER(), '@', 1)) LIMIT 1",
        request_age(&settings).as_secs(),
        conn.id()
    );
    match conn.query_first::<Row, _>(sql).await {
        Ok(Some(_)) => Activity::Busy,
        Ok(None) => Activity::Absent,
        Err(_) => Activity::Unknown,
    }
}

const READ_ONLY_QUERY: &str = "\
    SELECT 1 FROM DUAL WHERE CONCAT(@@read_only) NOT IN ('0', 'OFF') AND NOT EXISTS (\
    SELECT 1 FROM information_schema.USER_PRIVILEGES WHERE REPLACE(GRANTEE, '''', '') = CURRENT_USER() \
    AND PRIVILEGE_TYPE IN ('SUPER', 'READ_ONLY ADMIN', 'CONNECTION_ADMIN'))";

const NOW_QUERY: &str = "SELECT CAST(UNIX_TIMESTAMP(NOW(6)) * 1000000 AS SIGNED)";

/// Builds the wall-clock query, which uses the server's default time zone. The result is null if the server lacks the
/// rules for that zone.
fn wall_clock_query(hours: i32) -> String {
    format!(
        "SELECT CAST(UNIX_TIMESTAMP(CONVERT_TZ(NOW(6) + INTERVAL {hours} HOUR, '+00:00', @@global.time_zone)) \
         * 1000000 AS SIGNED)"
    )
}

/// Connects and authenticates. Falls back to plaintext if TLS is only preferred and the server does not support it.
/// `packet_limit` defaults to the server's `max_allowed_packet`.
async fn connect(server: &ServerConfig, host: &Host, packet_limit: Option<usize>) -> Result<Conn> {
    let open = |tls| authentication::log_in(options(server, host, tls).max_allowed_packet(packet_limit));
    let tls = (server.tls.mode != TlsMode::Disabled).then(|| tls::ssl_options(&server.tls)).transpose()?;
    let conn = match open(tls).await? {
        Err(Error::Driver(DriverError::NoClientSslFlagFromServer)) if server.tls.mode == TlsMode::Preferred => {
            open(None).await?
        }
        other => other,
    };
    conn.map_err(|error| to_sql_error(&error))
}

fn options(server: &ServerConfig, host: &Host, tls: Option<SslOpts>) -> OptsBuilder {
    let session = server.session_options.as_ref().map(|variables| format!("SET SESSION {variables}"));
    let strict = (!server.allow_truncation).then(|| SET_STRICT_MODE.to_owned());
    // The driver runs these statements in reverse order.
    let setup: Vec<String> =
        [SET_UTC_TIME_ZONE, SET_AUTOCOMMIT].map(str::to_owned).into_iter().chain(strict).chain(session).collect();
    OptsBuilder::default()
        .ip_or_hostname(&host.name)
        .tcp_port(host.port)
        .socket(server.socket.as_ref())
        .user(server.user.as_ref())
        .pass(server.password.as_ref().map(|password| password.value()))
        .db_name(server.database.as_ref())
        .ssl_opts(tls)
        .tcp_keepalive(Some(KEEPALIVE))
        // Keep the driver from switching to the server's Unix socket, for which the user may have different
        // credentials.
        .prefer_socket(false)
        .stmt_cache_size(STATEMENT_CACHE_SIZE)
        .init(setup)
}

/// Returns a string value from a catalog row, or `None` if the value is null.
fn text(row: &Row, index: usize) -> Option<String> {
    match row.as_ref(index) {
        Some(Value::Bytes(bytes)) => Some(String::from_utf8_lossy(bytes).into_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use mysql_async::Opts;

    use super::*;

    #[test]
    fn tcp_keepalive_is_enabled() {
        let url = JdbcUrl::parse("jdbc:mysql://db1/shop", None, None).unwrap();
        let JdbcUrl::MySql(server) = url else { panic!("{url} is not a MySQL URL") };
        let options = Opts::from(options(&server, &server.hosts[0], None));
        assert_eq!(options.tcp_keepalive(), Some(KEEPALIVE));
    }
}
