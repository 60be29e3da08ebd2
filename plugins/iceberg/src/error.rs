//! Classifies the errors of catalogs, stores and file formats.

use std::error::Error as _;

use connect_api::ConnectError;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorKind {
    /// The table has changed since it was loaded, or exists already.
    Conflict,
    /// The catalog or the store is down, slow or overloaded.
    Unreachable,
    Denied,
    Other,
}

/// No error proves that a commit has failed.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Error {
    pub kind: ErrorKind,
    pub message: String,
    /// The setting to check.
    pub setting: Option<&'static str>,
}

impl Error {
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Error {
        Error { kind, message: message.into(), setting: None }
    }

    pub fn other(message: impl Into<String>) -> Error {
        Error::new(ErrorKind::Other, message)
    }

    pub fn with_setting(self, setting: &'static str) -> Error {
        Error { setting: Some(setting), ..self }
    }
}

/// Recovers the error of a store that the library has wrapped.
impl From<iceberg::Error> for Error {
    fn from(error: iceberg::Error) -> Error {
        let mut causes = std::iter::successors(error.source(), |&cause| cause.source());

        causes.find_map(|cause| cause.downcast_ref().cloned()).unwrap_or_else(|| Error::other(error.to_string()))
    }
}

impl From<arrow_schema::ArrowError> for Error {
    fn from(error: arrow_schema::ArrowError) -> Error {
        Error::other(error.to_string())
    }
}

impl From<Error> for ConnectError {
    fn from(error: Error) -> ConnectError {
        ConnectError::retriable(error.message)
    }
}
