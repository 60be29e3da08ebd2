//! Parses the catalog's responses, and classifies its errors.

use std::sync::Arc;

use iceberg::spec::TableMetadataRef;
use serde::Deserialize;
use serde_json::value::RawValue;
use uuid::Uuid;

use crate::catalog::TableVersion;
use crate::error::{Error, ErrorKind, Result};
use crate::settings::{HEADER_PREFIX, LOWERCASE_NAMES, TIMEOUT, URI};

pub(super) const DELEGATION_HEADER: &str = "X-Iceberg-Access-Delegation";

/// A response with any status.
pub(super) struct Response {
    pub http: connect_http::Response,
    /// Has no query.
    pub url: String,
    /// The secrets of the request, which a server may repeat in its errors.
    pub secrets: Vec<String>,
    pub login_setting: &'static str,
}

#[derive(Default, Deserialize)]
struct ErrorModel {
    r#type: Option<String>,
    message: Option<String>,
}

#[derive(Default, Deserialize)]
struct ErrorBody {
    error: Option<ErrorModel>,
    /// AWS rejects signatures in a format of its own.
    #[serde(alias = "Message")]
    message: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct TableBody<M> {
    metadata: M,
    metadata_location: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct TableIdentity {
    table_uuid: Uuid,
}

impl Response {
    pub fn status(&self) -> u16 {
        self.http.status
    }

    /// Returns the type and the message of an error. Either may be empty.
    fn explanation(&self) -> (String, String) {
        let body: ErrorBody = serde_json::from_slice(&self.http.body).unwrap_or_default();
        let error = body.error.unwrap_or_default();

        (error.r#type.unwrap_or_default(), error.message.or(body.message).unwrap_or_default())
    }

    /// Returns whether the error's message has this lowercase word.
    pub fn mentions(&self, word: &str) -> bool {
        self.explanation().1.to_lowercase().contains(word)
    }

    /// Returns whether the table or its namespace does not exist.
    pub fn is_missing(&self) -> bool {
        if self.status() != 404 {
            return false;
        }

        // The status also comes from a proxy without a backend, and for a missing metadata file or warehouse.
        let (error_type, _) = self.explanation();
        !matches!(&*error_type, "" | "NotFoundException") && !error_type.contains("Warehouse")
    }

    pub fn check(&self) -> Result<()> {
        if self.http.is_success() {
            return Ok(());
        }

        let (error_type, _) = self.explanation();
        let rejection = self.rejection();
        let cause = format!("the catalog at {rejection}");

        Err(match self.status() {
            409 => Error::new(ErrorKind::Conflict, cause),
            401 | 419 => blame(ErrorKind::Denied, &cause, self.login_setting),
            403 => Error::new(ErrorKind::Denied, format!("{cause}; check the login and its privileges in the catalog")),
            400 if self.mentions("vending") => Error::other(format!(
                "{cause}; give the connector its own keys, or set {HEADER_PREFIX}{DELEGATION_HEADER} to an empty value"
            )),
            _ if rejection.retriable => Error::new(ErrorKind::Unreachable, cause),
            _ if error_type.is_empty() => blame(ErrorKind::Other, &cause, URI),
            _ => Error::other(cause),
        })
    }

    /// Suggests the mapping of names if the catalog calls a request invalid whose names that mapping would change.
    pub fn check_names(&self, are_lowercase: bool) -> Result<()> {
        if are_lowercase || !matches!(self.status(), 400 | 422) || self.mentions("vending") {
            return Ok(());
        }

        let message =
            format!("the catalog at {}; if it allows only lower case, set {LOWERCASE_NAMES}=true", self.rejection());
        Err(Error::other(message).with_setting(LOWERCASE_NAMES))
    }

    fn rejection(&self) -> connect_login::TokenError {
        let (error_type, message) = self.explanation();
        let secrets: Vec<&str> = self.secrets.iter().map(String::as_str).collect();

        connect_login::rejection(&self.url, &self.http, &[&error_type, &message], &secrets)
    }

    /// Parses a successful response. The parser's message is omitted, because it may quote credentials.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T> {
        self.check()?;

        serde_json::from_slice(&self.http.body).map_err(|error| {
            let position = format!("line {}, column {}", error.line(), error.column());
            let cause = format!("the response from {} does not follow Iceberg's REST API ({position})", self.url);

            blame(ErrorKind::Other, &cause, URI)
        })
    }

    pub fn version(&self) -> Result<TableVersion> {
        let TableBody { metadata: TableIdentity { table_uuid }, metadata_location } = self.json()?;
        let etag = self.http.headers.iter().find(|(name, _)| name == "etag").map(|(_, value)| value.clone());

        Ok(TableVersion { uuid: table_uuid, metadata_location, etag })
    }

    /// Returns a table's metadata and its location.
    pub async fn metadata(self) -> Result<(TableMetadataRef, String)> {
        let parse = move || {
            let body: TableBody<&RawValue> = self.json()?;
            let metadata = serde_json::from_str(body.metadata.get())
                .map_err(|error| Error::other(format!("cannot read the table metadata from {}: {error}", self.url)))?;

            Ok((Arc::new(metadata), body.metadata_location))
        };

        let parsed = tokio::task::spawn_blocking(connect_cpu::inherit_blocking(parse)).await;
        parsed.map_err(|error| Error::other(format!("cannot read the table metadata: {error}")))?
    }
}

/// Returns an error that names the setting to check.
pub(super) fn blame(kind: ErrorKind, cause: &str, setting: &'static str) -> Error {
    Error::new(kind, format!("{cause}; check {setting}")).with_setting(setting)
}

/// Describes a request without a response. `url_setting` has the server's address.
pub(super) fn transport_error(error: &connect_http::Error, url_setting: &'static str) -> Error {
    let (kind, remedy) = match error {
        connect_http::Error::TooLarge { .. } => return Error::other(format!("{error}; expire the table's snapshots")),
        connect_http::Error::Invalid(_) => (ErrorKind::Other, format!("check {url_setting}")),
        connect_http::Error::Timeout { .. } => {
            (ErrorKind::Unreachable, format!("check the server, or raise {TIMEOUT}"))
        }
        _ => (ErrorKind::Unreachable, format!("check the server and {url_setting}")),
    };

    Error::new(kind, format!("cannot reach the catalog: {error}; {remedy}")).with_setting(url_setting)
}
