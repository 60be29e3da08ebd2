//! Parses MySQL and MariaDB JDBC URLs.

use std::time::Duration;

use connect_api::Password;
use connect_database_url::Product;

use super::params::{Credentials, UrlParams, parse_hosts, percent_decoded};
use super::{ServerConfig, TlsConfig, TlsMode, other_clients};
use crate::error::{Result, SqlError};

const DEFAULT_PORT: u16 = 3306;
/// The default connect timeout, which is the same as in MariaDB's driver. MySQL's driver has no timeout.
const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

const UNSUPPORTED_PARAMS: &[(&str, &str)] = &[
    ("socketFactory", "this connector cannot load Java classes"),
    ("authenticationPlugins", "this connector cannot load Java classes"),
    ("propertiesTransform", "this connector cannot load Java classes"),
    ("localSocket", "specify a host instead"),
    ("serverRsaPublicKeyFile", "use TLS, or remove the parameter to fetch the key from the server"),
];

/// Parses the part of the URL after `jdbc:mysql:` or `jdbc:mariadb:`.
pub(super) fn parse(text: &str, credentials: Credentials, is_mariadb: bool) -> Result<ServerConfig> {
    let (location, params) = text.split_once('?').unwrap_or((text, ""));
    let mut params = UrlParams::parse(params)?;
    params.reject(UNSUPPORTED_PARAMS)?;
    reject_unsupported_values(&mut params)?;
    let Some((kind, location)) = location.split_once("//") else {
        return Err(SqlError::settings("the URL must have the form jdbc:mysql://HOST:PORT/DATABASE"));
    };
    // The prefixes differ in the order in which they try the hosts. This connector always uses the order in the URL.
    if !matches!(kind, "" | "sequential:" | "loadbalance:" | "replication:" | "failover:") {
        return Err(SqlError::settings(format!("unsupported URL prefix {kind}//; expected // or sequential://")));
    }
    let (addresses, database) = location.split_once('/').unwrap_or((location, ""));
    let (userinfo, addresses) = match addresses.rsplit_once('@') {
        Some((userinfo, addresses)) => (Some(userinfo), addresses),
        None => (None, addresses),
    };
    // A list of hosts that share credentials may be enclosed in brackets, like an IPv6 address.
    let list = addresses.strip_prefix('[').and_then(|list| list.strip_suffix(']'));
    let addresses = list.filter(|list| list.contains(',') && !list.contains(']')).unwrap_or(addresses);
    let (user, password) = match userinfo.map(|userinfo| userinfo.split_once(':').unwrap_or((userinfo, ""))) {
        Some((user, password)) => {
            (Some(percent_decoded(user)?), Some(percent_decoded(password)?).filter(|text| !text.is_empty()))
        }
        None => (None, None),
    };
    let timeout = params.take_duration("connectTimeout", Duration::from_millis(1))?;
    // This parameter defaults to true in MariaDB's driver and to false in MySQL's.
    let allows_booleans = params.take_flag("transformedBitIsBoolean")?.unwrap_or(is_mariadb);
    let mut tls = tls(&mut params, is_mariadb)?;
    let product = if is_mariadb { Product::MariaDb } else { Product::MySql };

    Ok(ServerConfig {
        hosts: parse_hosts(addresses, DEFAULT_PORT)?,
        socket: None,
        database: Some(percent_decoded(database)?).filter(|database| !database.is_empty()),
        // As in the drivers, the connector's settings take precedence over the URL.
        user: credentials.user.or(params.take("user")).or(user),
        password: credentials.password.or_else(|| params.take("password").or(password).map(Password::new)),
        search_path: None,
        session_options: params.take("sessionVariables").filter(|variables| !variables.is_empty()),
        allow_truncation: params.take_flag("jdbcCompliantTruncation")? == Some(false),
        tinyint1_is_boolean: params.take_flag("tinyInt1isBit")?.unwrap_or(true) && allows_booleans,
        bit1_is_boolean: is_mariadb && allows_booleans,
        application_name: None,
        require_primary: false,
        require_channel_binding: false,
        connect_timeout: timeout.unwrap_or(DEFAULT_CONNECT_TIMEOUT),
        ignored_tls: other_clients::apply(product, &mut tls, params),
        tls,
    })
}

/// Rejects parameter values that would change the data that is read.
fn reject_unsupported_values(params: &mut UrlParams) -> Result<()> {
    let reject =
        |problem: &str| Err(SqlError::settings(format!("unsupported URL parameter {problem}; remove the parameter")));
    if params.take_flag("yearIsDateType")? == Some(false) {
        return reject(
            "yearIsDateType=false: a YEAR is always read as January 1 of that year, unless a query casts it to a \
             number",
        );
    }
    match params.take("zeroDateTimeBehavior") {
        Some(value) if value.eq_ignore_ascii_case("round") => {
            reject("zeroDateTimeBehavior=ROUND: a zero date is always read as null")
        }
        _ => Ok(()),
    }
}

fn tls(params: &mut UrlParams, is_mariadb: bool) -> Result<TlsConfig> {
    let legacy_mode = legacy_tls_mode(params, is_mariadb)?;
    // `ssl-mode` is the spelling of MySQL's own clients, which hosting providers put in their URLs.
    let mode = params.take("sslMode").or_else(|| params.take("ssl-mode"));
    let mode = match mode.map(|mode| mode.to_ascii_lowercase().replace('_', "-")).as_deref() {
        None => legacy_mode,
        Some("disabled" | "disable" | "false" | "0") => TlsMode::Disabled,
        Some("preferred" | "prefer" | "allow") => TlsMode::Preferred,
        Some("required" | "require" | "trust") => TlsMode::Required,
        Some("verify-ca") => TlsMode::VerifyCa,
        Some("verify-identity" | "verify-full" | "true" | "1") => TlsMode::VerifyFull,
        Some(_) => {
            return Err(SqlError::settings(
                "parameter sslMode of the URL must be DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY",
            ));
        }
    };
    let certificate = params.take_path("clientCertificateKeyStoreUrl").or_else(|| params.take_path("keyStore"));
    let password = params.take("clientCertificateKeyStorePassword").or_else(|| params.take("keyStorePassword"));
    let roots = ["serverSslCert", "trustCertificateKeyStoreUrl", "trustStore"].map(|name| params.take_path(name));
    let roots = roots.into_iter().flatten().next();
    let truststore_password =
        params.take("trustCertificateKeyStorePassword").or_else(|| params.take("trustStorePassword"));
    Ok(TlsConfig {
        mode,
        roots,
        roots_password: truststore_password.map(Password::new),
        certificate,
        key: None,
        key_password: password.map(Password::new),
    })
}

/// Derives the TLS mode from the parameters that predate `sslMode`.
fn legacy_tls_mode(params: &mut UrlParams, is_mariadb: bool) -> Result<TlsMode> {
    let uses_tls = params.take_flag("useSSL")?;
    let requires_tls = params.take_flag("requireSSL")?.unwrap_or(false) || params.take_ssl_required();
    let verifies_certificate = params.take_flag("verifyServerCertificate")?.unwrap_or(false);
    let trusts_any_certificate = params.take_flag("trustServerCertificate")?.unwrap_or(false);
    Ok(match uses_tls {
        Some(false) => TlsMode::Disabled,
        Some(true) if is_mariadb => {
            if trusts_any_certificate {
                TlsMode::Required
            } else {
                TlsMode::VerifyFull
            }
        }
        _ if verifies_certificate => TlsMode::VerifyCa,
        _ if requires_tls => TlsMode::Required,
        _ => TlsMode::Preferred,
    })
}
