//! Implements the connection to PostgreSQL that the JDBC source and sink use to read and write rows.

mod assignable;
mod batching;
mod catalog;
mod columns;
mod copy;
mod copy_format;
mod decode;
mod element;
mod encode;
mod errors;
mod guard;
mod params;
mod pooler;
mod probe;
mod read;
mod session;
mod statement_cache;
mod text_reader;
mod tls;
mod transaction;
mod write;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{OptionFuture, join};
use tokio::task::AbortHandle;
use tokio_postgres::config::{ChannelBinding, SslMode, TargetSessionAttrs};
use tokio_postgres::{Client, Config};

use self::batching::BatchPlanner;
use self::copy::Copier;
use self::session::SessionState;
use self::statement_cache::StatementCache;
use crate::error::{ErrorReason, Result, SqlError};
use crate::settings::Settings;
use crate::url::{JdbcUrl, ServerConfig, TlsMode};
use crate::watchdog::{Activity, Watchdog, request_age};

#[doc(hidden)]
pub use decode::decode_postgres;
pub use errors::to_sql_error;
pub use text_reader::{TextReader, unescape_copy_text};
pub use tls::{roots as tls_roots, tls_configuration, tls_identity};

/// Idle time before TCP keepalive probes start.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_RETRIES: u32 = 3;
/// How long sent data may remain unacknowledged. The operating system's default is about 15 minutes.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(90);

/// The `application_name` to use if the URL does not set one.
const DEFAULT_APPLICATION_NAME: &str = "connect-node";

/// A PostgreSQL session.
pub(crate) struct Connection {
    client: Arc<Client>,
    settings: Arc<Settings>,
    /// The task that performs the socket I/O for the client.
    driver: AbortHandle,
    /// Whether a possibly large result is being received. If so, dropping the connection closes the socket immediately.
    /// Otherwise the connection is closed gracefully.
    is_reading: bool,
    copier: Copier,
    planner: BatchPlanner,
    session: SessionState,
    statements: StatementCache,
    /// Distinguishes this server from other replicas behind the same address. See [`probe::server_identity`].
    server_id: Option<String>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        if self.is_reading {
            self.driver.abort();
        }
    }
}

impl Connection {
    pub async fn open(settings: &Arc<Settings>, server: &ServerConfig) -> Result<Connection> {
        let (client, driver) = connect_postgres(server).await?;
        let mut connection = Connection::new(client, driver, settings);

        let session = OptionFuture::from(settings.is_replica.then(|| session::set_up_replica(&connection.client)));
        let requests = join(probe::server_identity(&connection.client), session);
        let (server_id, session) = tokio::time::timeout(server.connect_timeout, requests).await.unwrap_or_default();

        connection.server_id = server_id;
        connection.session = session.unwrap_or_default();
        Ok(connection)
    }

    fn new(client: Client, driver: AbortHandle, settings: &Arc<Settings>) -> Connection {
        Connection {
            client: Arc::new(client),
            settings: settings.clone(),
            driver,
            is_reading: false,
            copier: Copier::default(),
            planner: BatchPlanner::default(),
            session: SessionState::default(),
            statements: StatementCache::new(Instant::now()),
            server_id: None,
        }
    }

    /// Closes the socket. After a plain drop, the driver would wait for all outstanding responses.
    pub fn abort(&self) {
        self.driver.abort();
    }

    pub fn watchdog(&self) -> Watchdog {
        let (settings, server_id) = (self.settings.clone(), self.server_id.clone());
        Watchdog::new(settings.clone(), move || probe_activity(settings.clone(), server_id.clone()))
    }

    /// Replaces this session with a new one. The old session is always closed, which rolls back its transaction.
    async fn reconnect(&mut self) -> Result<()> {
        self.driver.abort();
        let JdbcUrl::Postgres(server) = &self.settings.url else { return Ok(()) };
        // Report every failure as `Unreachable`. With any other reason, the caller would keep using this closed
        // connection.
        let to_unreachable = |error: SqlError| SqlError::new(ErrorReason::Unreachable, error.to_string());
        let mut new_connection = Connection::open(&self.settings, server).await.map_err(to_unreachable)?;
        new_connection.copier = std::mem::take(&mut self.copier);
        *self = new_connection;
        Ok(())
    }

    pub fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    pub async fn execute(&mut self, statements: &[String]) -> Result<()> {
        // The statements may change or replace any table.
        self.planner.clear();

        let settings = session::local_settings(&self.settings);
        for statement in statements {
            // `SET LOCAL` settings last for one transaction. Send them in the same request as the statement, so that
            // the server runs them in the same transaction.
            session::run(&self.client, &format!("{settings}; {statement}")).await?;
        }
        Ok(())
    }

    pub async fn now(&mut self) -> Result<i64> {
        self.query_micros(NOW_QUERY).await
    }

    pub async fn wall_clock(&mut self, hours: i32) -> Result<i64> {
        self.query_micros(&wall_clock_query(hours)).await
    }

    pub async fn is_read_only(&mut self) -> Result<bool> {
        let row = self.client.query_typed_one("SELECT current_setting('transaction_read_only') = 'on'", &[]).await;
        row.and_then(|row| row.try_get(0)).map_err(|error| to_sql_error(&error))
    }

    async fn query_micros(&self, sql: &str) -> Result<i64> {
        let request = async { self.client.query_typed_one(sql, &[]).await.map_err(|error| to_sql_error(&error)) };
        let row = session::in_transaction(&self.client, &self.settings, request).await?;
        row.try_get(0).map_err(|error| to_sql_error(&error))
    }

    /// Cancels the running query. Otherwise a server that is sorting would only notice the closed connection when it
    /// sends the first row.
    async fn cancel(&self) {
        let JdbcUrl::Postgres(server) = &self.settings.url else { return };
        let Ok(connector) = tls::connector(&server.tls) else { return };
        let token = self.client.cancel_token();
        // Nothing can be done if the server is unreachable.
        let _ = tokio::time::timeout(server.connect_timeout, token.cancel_query(connector)).await;
    }
}

/// Connects and authenticates, for callers that run their own PostgreSQL statements. Also returns the handle of the
/// socket I/O task. Aborting that task closes the connection immediately, even while rows are being received.
pub async fn connect_postgres(server: &ServerConfig) -> Result<(Client, AbortHandle)> {
    let config = config(server);
    let connecting = config.connect(tls::connector(&server.tls)?);
    let timeout = server.hosts.iter().map(|_| server.connect_timeout).sum();
    let connected = tokio::time::timeout(timeout, connecting).await;
    let timed_out = || SqlError::new(ErrorReason::Unreachable, "timed out connecting to the server");
    let (client, connection) = connected.map_err(|_| timed_out())?.map_err(|error| to_sql_error(&error))?;
    let driver = tokio::spawn(connect_cpu::inherit(async move {
        if let Err(error) = connection.await {
            tracing::debug!(error = %to_sql_error(&error), "PostgreSQL connection closed with an error");
        }
    }));
    Ok((client, driver.abort_handle()))
}

const NOW_QUERY: &str = "SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::int8";

/// Builds the wall-clock query, which uses the server's default time zone.
fn wall_clock_query(hours: i32) -> String {
    format!(
        "SELECT (extract(epoch FROM (clock_timestamp() + interval '{hours} hours') AT TIME ZONE reset_val) \
         * 1000000)::int8 FROM pg_catalog.pg_settings WHERE name = 'TimeZone'"
    )
}

/// Opens a second connection to check whether the server is still working on a request that has had no response.
async fn probe_activity(settings: Arc<Settings>, server_id: Option<String>) -> Activity {
    let JdbcUrl::Postgres(server) = &settings.url else { return Activity::Unknown };
    let half_interval = settings.probe_interval / 2;
    let server = ServerConfig { connect_timeout: settings.probe_interval, ..server.clone() };
    let (client, driver) = match tokio::time::timeout(half_interval, connect_postgres(&server)).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(_)) => return Activity::Unknown,
        Err(_) => return Activity::Absent,
    };
    // If the probe also gets no response, the watchdog drops this future. Setting `is_reading` makes that drop close
    // the socket immediately.
    let mut connection = Connection::new(client, driver, &settings);
    connection.is_reading = true;
    let activity = match probe::server_identity(&connection.client).await == server_id {
        true => probe::activity(&connection.client, request_age(&settings)).await,
        // A different replica has no information about our request.
        false => Activity::Unknown,
    };
    connection.is_reading = false;
    activity
}

fn config(server: &ServerConfig) -> Config {
    let mut config = Config::new();
    for host in &server.hosts {
        match &server.socket {
            Some(directory) => config.host_path(directory).port(host.port),
            None => config.host(&host.name).port(host.port),
        };
    }
    if server.hosts.len() > 1 {
        // A host that is down must leave time for the next one.
        config.connect_timeout(server.connect_timeout);
    }
    if let Some(database) = &server.database {
        config.dbname(database);
    }
    if let Some(user) = &server.user {
        config.user(user);
    }
    if let Some(password) = &server.password {
        config.password(password.value());
    }
    if let Some(options) = &server.session_options {
        config.options(options);
    }
    if server.require_channel_binding {
        config.channel_binding(ChannelBinding::Require);
    }
    if server.require_primary {
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
    }
    config
        .application_name(server.application_name.as_deref().unwrap_or(DEFAULT_APPLICATION_NAME))
        .ssl_mode(match server.tls.mode {
            TlsMode::Disabled => SslMode::Disable,
            TlsMode::Preferred => SslMode::Prefer,
            TlsMode::Required | TlsMode::VerifyCa | TlsMode::VerifyFull => SslMode::Require,
        })
        .keepalives_idle(KEEPALIVE_IDLE)
        .keepalives_interval(KEEPALIVE_INTERVAL)
        .keepalives_retries(KEEPALIVE_RETRIES)
        .tcp_user_timeout(TCP_USER_TIMEOUT);
    config
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::url::JdbcUrl;

    #[test]
    fn tcp_timeouts_are_configured() {
        let url = JdbcUrl::parse("jdbc:postgresql://db1,db2/shop", None, None).unwrap();
        let JdbcUrl::Postgres(server) = url else { panic!("{url:?} is not a PostgreSQL URL") };
        let config = config(&server);
        assert_eq!(config.get_tcp_user_timeout(), Some(&TCP_USER_TIMEOUT));
        assert_eq!(config.get_connect_timeout(), Some(&server.connect_timeout));
        assert_eq!(config.get_keepalives_idle(), KEEPALIVE_IDLE);
    }
}
