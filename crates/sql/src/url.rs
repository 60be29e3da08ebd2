//! Parses `jdbc:` URLs in the same way as the Java drivers.
//!
//! The URL formats and their supported parameters are:
//!
//! - `jdbc:postgresql://HOST:PORT,HOST:PORT/DATABASE?...`: `user`, `password`, `ssl`, `sslmode`, `sslrootcert`,
//!   `sslcert`, `sslkey`, `sslpassword`, `sslfactory`, `currentSchema`, `options`, `ApplicationName`, `connectTimeout`,
//!   `loginTimeout`, `targetServerType`, `channelBinding`.
//! - `jdbc:mysql://USER:PASSWORD@HOST:PORT,HOST:PORT/DATABASE?...`, or the same with `jdbc:mariadb:`: `user`,
//!   `password`, `sslMode`, `ssl-mode`, `ssl`, `useSSL`, `requireSSL`, `verifyServerCertificate`,
//!   `trustServerCertificate`, `serverSslCert`, `trustCertificateKeyStoreUrl`, `trustCertificateKeyStorePassword`,
//!   `clientCertificateKeyStoreUrl`, `clientCertificateKeyStorePassword`, `sessionVariables`,
//!   `jdbcCompliantTruncation`, `transformedBitIsBoolean`, `tinyInt1isBit`, `connectTimeout`.
//! - `jdbc:sqlite:FILE?...`: pragmas such as `busy_timeout`.
//!
//! Unlike the drivers, it also obeys the TLS parameters of other clients, such as `ssl-ca` and `channel_binding`.
//!
//! An unsupported parameter is rejected if it would affect authentication, connection security or the data that is
//! read. All other parameters only tune a Java driver and are ignored. `serverTimezone` is ignored too: the Java
//! connectors pass `db.timezone` to the driver for each column, and this crate does the same.

mod mysql;
mod other_clients;
mod params;
mod postgres;
mod sqlite;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use connect_api::{ConfigDef, Password, Props};
pub use connect_database_url::TlsMode;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::error::{Result, SqlError};

/// The setting with which the JDBC source and sink [use a socket](JdbcUrl::with_socket).
pub const UNIX_SOCKET: &str = "connection.unix.socket";

/// The location of a database and the credentials for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JdbcUrl {
    /// PostgreSQL.
    Postgres(ServerConfig),
    /// MySQL or MariaDB.
    MySql(ServerConfig),
    /// A SQLite file.
    Sqlite(SqliteFile),
}

/// Connection options for a server, or for several interchangeable servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerConfig {
    /// The hosts, which are tried in order.
    pub hosts: Vec<Host>,
    /// MySQL's Unix socket, or the directory of PostgreSQL's. It replaces the names of the hosts.
    pub socket: Option<String>,
    /// The database name. If `None`, the server uses its default.
    pub database: Option<String>,
    /// The user name.
    pub user: Option<String>,
    /// The user's password.
    pub password: Option<Password>,
    /// The TLS options.
    pub tls: TlsConfig,
    /// A message about the TLS parameters that have no effect.
    pub ignored_tls: Option<String>,
    /// PostgreSQL only: the comma-separated schemas in which unqualified names are resolved.
    pub search_path: Option<String>,
    /// Session settings: `-c name=value` for PostgreSQL, or `name=value,name=value` for MySQL.
    pub session_options: Option<String>,
    /// MySQL only: whether the server may truncate a string that is too long for its column.
    pub allow_truncation: bool,
    /// MySQL only: whether `TINYINT(1)`, which MySQL uses for `BOOLEAN`, is read as a boolean.
    pub tinyint1_is_boolean: bool,
    /// MySQL only: whether `BIT(1)` is read as a boolean, as in MariaDB's driver.
    pub bit1_is_boolean: bool,
    /// The application name that the server displays for the connection.
    pub application_name: Option<String>,
    /// Whether to connect only to a writable server.
    pub require_primary: bool,
    /// PostgreSQL only: whether authentication must use TLS channel binding.
    pub require_channel_binding: bool,
    /// The timeout for a connection attempt, including authentication.
    pub connect_timeout: Duration,
}

/// A server address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// A host name or an IP address, without brackets.
    pub name: String,
    /// The TCP port.
    pub port: u16,
}

/// The TLS options of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TlsConfig {
    /// Whether TLS is required, and how the server is verified.
    pub mode: TlsMode,
    /// A file of certificates to trust instead of the system's.
    pub roots: Option<PathBuf>,
    /// The password of `roots`, if that is a Java keystore.
    pub roots_password: Option<Password>,
    /// The client certificate: either a Java keystore that also holds the key, or a certificate file used with
    /// [`TlsConfig::key`].
    pub certificate: Option<PathBuf>,
    /// The private key of the client certificate.
    pub key: Option<PathBuf>,
    /// The password of the key.
    pub key_password: Option<Password>,
}

/// A SQLite database file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SqliteFile {
    /// The file path, or a `file:` URI.
    pub path: String,
    /// The pragmas to set on each connection.
    pub pragmas: Vec<(String, String)>,
}

impl SqliteFile {
    /// Returns the path of the file, also if it is given as a URI.
    pub fn local_path(&self) -> PathBuf {
        let Some(uri) = self.path.strip_prefix("file:") else { return PathBuf::from(&self.path) };

        let location = uri.split(['?', '#']).next().unwrap_or_default();
        let path = location.strip_prefix("//localhost").or(location.strip_prefix("//")).unwrap_or(location);
        PathBuf::from(&*percent_decode_str(path).decode_utf8_lossy())
    }
}

impl JdbcUrl {
    /// Returns the database name, if the URL has one.
    pub fn database(&self) -> Option<&str> {
        match self {
            JdbcUrl::Postgres(server) | JdbcUrl::MySql(server) => server.database.as_deref(),
            JdbcUrl::Sqlite(_) => None,
        }
    }

    /// Connects through a Unix socket, if there is one. As in the databases' own clients, it has no TLS.
    ///
    /// A URL cannot name a socket, because that needs the role `admin`, which the worker checks by the setting's name.
    #[must_use]
    pub fn with_socket(mut self, path: Option<&String>) -> JdbcUrl {
        if let JdbcUrl::Postgres(server) | JdbcUrl::MySql(server) = &mut self
            && let Some(path) = path.map(|path| path.trim()).filter(|path| !path.is_empty())
        {
            server.socket = Some(path.to_owned());
            server.tls = TlsConfig { mode: TlsMode::Disabled, ..TlsConfig::default() };
        }
        self
    }

    /// Parses `connection.url` together with `connection.user` and `connection.password`.
    pub fn parse(url: &str, user: Option<&str>, password: Option<&Password>) -> Result<JdbcUrl> {
        // Web forms submit an empty string for a field that was left blank.
        let credentials = params::Credentials {
            user: user.filter(|user| !user.is_empty()).map(str::to_owned),
            password: password.filter(|password| !password.value().is_empty()).cloned(),
        };
        let Some((product, rest)) = url.trim().strip_prefix("jdbc:").and_then(|rest| rest.split_once(':')) else {
            return Err(SqlError::settings(format!(
                "the URL must start with jdbc: and a database type; {SUPPORTED_URLS_HINT}"
            )));
        };
        match product {
            "postgresql" => postgres::parse(rest, credentials).map(JdbcUrl::Postgres),
            "mysql" | "mariadb" => mysql::parse(rest, credentials, product == "mariadb").map(JdbcUrl::MySql),
            "sqlite" => sqlite::parse(rest).map(JdbcUrl::Sqlite),
            "postgres" => Err(SqlError::settings("the URL must start with jdbc:postgresql:, not jdbc:postgres:")),
            other => Err(SqlError::settings(format!(
                "unsupported JDBC URL `jdbc:{other}:`; {SUPPORTED_URLS_HINT}. {JAVA_CONNECTOR_HINT}"
            ))),
        }
    }
}

/// Adds the `connection.*` properties that `settings` does not define to the URL, because Java's connectors pass them
/// to the driver. For example, `connection.sslmode` is not a connector setting, so it becomes the parameter `sslmode`.
/// Parameters in the URL take precedence.
pub fn with_parameters(url: &str, props: &Props, settings: &ConfigDef) -> String {
    let parameter = |(name, value): (&String, &String)| {
        let parameter = name.strip_prefix("connection.").filter(|_| settings.key(name).is_none())?;

        // The worker checks the settings that name files, so a name must not contain another parameter.
        let parameter = parameter.replace('&', "%26").replace('=', "%3D");
        Some(format!("{parameter}={}&", utf8_percent_encode(value.trim(), NON_ALPHANUMERIC)))
    };
    let parameters: String = props.iter().filter_map(parameter).collect();
    if parameters.is_empty() {
        return url.to_owned();
    }
    let (base, url_params) = url.split_once('?').unwrap_or((url, ""));
    format!("{base}?{parameters}{url_params}")
}

const SUPPORTED_URLS_HINT: &str =
    "the built-in connector supports jdbc:postgresql:, jdbc:mysql:, jdbc:mariadb: and jdbc:sqlite:";
/// The hint for unsupported databases.
const JAVA_CONNECTOR_HINT: &str = "For other databases, use the Java connector: put its jar and the driver in \
                                   plugin.path, specify its full class name, and set java.process=connector \
                                   (docs/guides/java-plugins.md)";

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name.contains(':') {
            write!(f, "[{}]:{}", self.name, self.port)
        } else {
            write!(f, "{}:{}", self.name, self.port)
        }
    }
}

/// Formats the addresses and the database for messages, without credentials or parameters.
impl fmt::Display for JdbcUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (product, server) = match self {
            JdbcUrl::Postgres(server) => ("PostgreSQL", server),
            JdbcUrl::MySql(server) => ("MySQL", server),
            JdbcUrl::Sqlite(file) => return write!(f, "SQLite file {}", file.path),
        };
        write!(f, "{product} at ")?;
        for (index, host) in server.hosts.iter().enumerate() {
            write!(f, "{}{host}", if index == 0 { "" } else { "," })?;
        }
        server.database.as_ref().map_or(Ok(()), |database| write!(f, "/{database}"))?;
        server.socket.as_ref().map_or(Ok(()), |socket| write!(f, " through {socket}"))
    }
}
