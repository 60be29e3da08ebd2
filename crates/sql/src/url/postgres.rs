//! Parses PostgreSQL JDBC URLs.

use std::time::Duration;

use connect_api::Password;
use connect_database_url::Product;

use super::params::{Credentials, UrlParams, parse_hosts, percent_decoded};
use super::{ServerConfig, TlsConfig, TlsMode, other_clients};
use crate::error::{Result, SqlError};

const DEFAULT_PORT: u16 = 5432;
/// The default connect timeout, which is the same as in the Java driver.
const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

const UNSUPPORTED_PARAMS: &[(&str, &str)] = &[
    ("socketFactory", "this connector cannot load Java classes"),
    ("sslhostnameverifier", "use sslmode=verify-ca to skip host name verification"),
    ("authenticationPluginClassName", "this connector cannot load Java classes"),
    ("jaasApplicationName", "Kerberos authentication is not available"),
];

/// Parses the part of the URL after `jdbc:postgresql:`.
pub(super) fn parse(text: &str, credentials: Credentials) -> Result<ServerConfig> {
    // Only the PostgreSQL driver decodes `+` as a space.
    let text = text.replace('+', " ");
    let (location, params) = text.split_once('?').unwrap_or((text.as_str(), ""));
    let mut params = UrlParams::parse(params)?;
    params.reject(UNSUPPORTED_PARAMS)?;
    if take_is_required(&mut params, "gssEncMode") {
        return Err(SqlError::settings("parameter gssEncMode=require of the URL is not supported: use sslmode"));
    }
    let (addresses, database) = match location.strip_prefix("//") {
        Some(location) => location.split_once('/').unwrap_or((location, "")),
        // The short form refers to a database on localhost.
        None => ("", location.strip_prefix('/').unwrap_or(location)),
    };
    let seconds = Duration::from_secs(1);
    let timeouts = [params.take_duration("loginTimeout", seconds)?, params.take_duration("connectTimeout", seconds)?];
    let mut tls = tls(&mut params)?;

    Ok(ServerConfig {
        hosts: parse_hosts(addresses, DEFAULT_PORT)?,
        socket: None,
        database: Some(percent_decoded(database)?).filter(|database| !database.is_empty()),
        // As in the driver, the URL takes precedence over the connector's settings.
        user: params.take("user").or(credentials.user),
        password: params.take("password").map(Password::new).or(credentials.password),
        search_path: params.take("currentSchema").filter(|schemas| !schemas.is_empty()),
        session_options: params.take("options"),
        allow_truncation: false,
        tinyint1_is_boolean: false,
        bit1_is_boolean: false,
        application_name: params.take("ApplicationName"),
        require_primary: requires_primary(params.take("targetServerType").as_deref())?,
        require_channel_binding: take_is_required(&mut params, "channelBinding")
            | take_is_required(&mut params, "channel_binding"),
        connect_timeout: timeouts.into_iter().flatten().min().unwrap_or(DEFAULT_CONNECT_TIMEOUT),
        ignored_tls: other_clients::apply(Product::Postgres, &mut tls, params),
        tls,
    })
}

/// Removes the parameter `name`, and returns true if its value was `require`.
fn take_is_required(params: &mut UrlParams, name: &str) -> bool {
    params.take(name).is_some_and(|value| value.eq_ignore_ascii_case("require"))
}

fn tls(params: &mut UrlParams) -> Result<TlsConfig> {
    let is_ssl_require = params.take_ssl_required();
    let is_ssl_true = params.take_flag("ssl")?.unwrap_or(false);
    let mode = match params.take("sslmode").map(|mode| mode.to_ascii_lowercase()).as_deref() {
        Some("disable") => TlsMode::Disabled,
        Some("allow" | "prefer") => TlsMode::Preferred,
        Some("require" | "required") => TlsMode::Required,
        Some("verify-ca") => TlsMode::VerifyCa,
        Some("verify-full") => TlsMode::VerifyFull,
        None if is_ssl_require => TlsMode::Required,
        None if is_ssl_true => TlsMode::VerifyFull,
        None => TlsMode::Preferred,
        Some(_) => {
            return Err(SqlError::settings(
                "parameter sslmode of the URL must be disable, allow, prefer, require, verify-ca or verify-full",
            ));
        }
    };
    let mode = match params.take("sslfactory").as_deref() {
        None | Some("org.postgresql.ssl.DefaultJavaSSLFactory" | "org.postgresql.ssl.LibPQFactory") => mode,
        Some("org.postgresql.ssl.NonValidatingFactory") => mode.min(TlsMode::Required),
        Some(_) => {
            return Err(SqlError::settings(
                "parameter sslfactory of the URL is not supported: use sslrootcert to specify a certificate file",
            ));
        }
    };
    Ok(TlsConfig {
        mode,
        roots: params.take_path("sslrootcert"),
        roots_password: None,
        certificate: params.take_path("sslcert"),
        key: params.take_path("sslkey"),
        key_password: params.take("sslpassword").map(Password::new),
    })
}

fn requires_primary(server_type: Option<&str>) -> Result<bool> {
    match server_type {
        None | Some("any" | "preferSecondary" | "preferSlave") => Ok(false),
        Some("primary" | "master" | "preferPrimary") => Ok(true),
        Some(_) => Err(SqlError::settings("parameter targetServerType of the URL must be any or primary")),
    }
}
