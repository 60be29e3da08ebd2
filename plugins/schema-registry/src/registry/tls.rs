//! Loads the certificates for connections to the schema registry. `connect_config` translates their settings as it does
//! for the Kafka client, so both clients read certificates and keys the same way.

use std::collections::BTreeMap;
use std::fmt::Display;

use connect_api::{ConnectError, Result};
use connect_http::Tls;
use connect_tls::Identity;

/// The librdkafka TLS settings.
pub type TlsSettings = BTreeMap<String, String>;

/// Loads the certificates and keys that these settings specify.
pub fn load(settings: &TlsSettings) -> Result<Tls> {
    // OpenSSL would truncate a string at the first NUL.
    if settings.values().any(|value| value.contains('\0')) {
        return Err(ConnectError::config("a schema.registry.ssl.* setting contains a NUL character"));
    }

    let trusted = pem(settings, "ssl.ca.pem", "ssl.ca.location")?;
    let algorithm = settings.get("ssl.endpoint.identification.algorithm");

    Ok(Tls {
        trusted_pem: trusted.map(|pem| String::from_utf8_lossy(&pem).into_owned()),
        identity_pem: identity(settings)?,
        skip_hostname_verification: algorithm.is_some_and(|name| name == "none"),
        skip_verification: false,
    })
}

/// Loads the client certificate and key, if they are configured.
fn identity(settings: &TlsSettings) -> Result<Option<String>> {
    let Some(key) = pem(settings, "ssl.key.pem", "ssl.key.location")? else { return Ok(None) };
    let certificates = pem(settings, "ssl.certificate.pem", "ssl.certificate.location")?.unwrap_or_default();
    let password = settings.get("ssl.key.password").map_or("", String::as_str);

    let identity = Identity::from_pem(&key, &certificates, password).map_err(|it| invalid_config("the key", it))?;
    identity.to_pem().map(Some).map_err(|error| invalid_config("the key", error))
}

/// Returns PEM data from an inline setting, or else from a file.
fn pem(settings: &TlsSettings, inline_setting: &str, path_setting: &str) -> Result<Option<Vec<u8>>> {
    match (settings.get(inline_setting), settings.get(path_setting)) {
        (Some(text), _) => Ok(Some(text.clone().into_bytes())),
        (None, Some(path)) => read_file(path).map(Some),
        (None, None) => Ok(None),
    }
}

fn read_file(path: &str) -> Result<Vec<u8>> {
    connect_files::read(path, connect_files::FILE_BYTES_MAX).map_err(|error| {
        ConnectError::config(format!("cannot read {path}, which a schema.registry.ssl.* setting refers to: {error}"))
    })
}

pub fn invalid_config(what: &str, error: impl Display) -> ConnectError {
    ConnectError::config(format!("{what} for the schema registry (schema.registry.ssl.*) cannot be used: {error}"))
}
