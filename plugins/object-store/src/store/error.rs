//! Describes a failed request to a store.

use connect_api::{ConnectError, Remedy};

/// How a caller should react to a failed request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreErrorKind {
    /// The file or upload does not exist. A missing bucket is `Permanent` instead.
    NotFound,
    /// A condition of the request was not met, so it had no effect.
    Conflict,
    /// The store has given up an upload instead of publishing it, so the file must be uploaded again. S3 does that if
    /// another request has changed the same name at that moment.
    UploadLost,
    /// The request may succeed later, as after throttling, a network error or expired credentials. It may also have
    /// taken effect.
    Transient,
    /// The user has to act, for example to create the bucket or to grant a permission.
    Permanent,
}

/// What the user has to correct.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Credentials,
    /// The bucket does not exist.
    Bucket,
    Region,
    Permission,
    /// One file cannot be read, for example because it is in cold storage. The others are not affected.
    File,
    Other,
}

/// A failed request. It contains no secrets.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct StoreError {
    pub kind: StoreErrorKind,
    pub fault: Fault,
    /// The location, the cause and the remedy.
    pub message: String,
    /// The cause without the location, whose path may contain keys and fields of records.
    pub cause: String,
    /// It may be empty.
    pub remedy: String,
}

impl StoreError {
    pub fn new(kind: StoreErrorKind, cause: impl Into<String>) -> Self {
        StoreError::with_remedy(kind, Fault::Other, cause, "")
    }

    pub fn with_remedy(kind: StoreErrorKind, fault: Fault, cause: impl Into<String>, remedy: &str) -> Self {
        let error = StoreError { kind, fault, message: String::new(), cause: cause.into(), remedy: remedy.to_owned() };

        StoreError { message: error.without_location(), ..error }
    }

    /// Returns the error for publishing a file in the place of another.
    pub fn occupied(url: &str) -> Self {
        StoreError::new(StoreErrorKind::Conflict, "another file has that name").at("publish", url)
    }

    /// Adds what was attempted, and where, to the message.
    pub fn at(self, action: &str, location: impl std::fmt::Display) -> Self {
        StoreError { message: format!("cannot {action} {location}: {}", self.message), ..self }
    }

    /// Returns the remedy that the connector's health suggests. Other faults may lie in the store or in the settings.
    pub fn suggested_remedy(&self) -> Option<Remedy> {
        match self.fault {
            Fault::Credentials => Some(Remedy::EditCredentials),
            Fault::Bucket | Fault::Region => Some(Remedy::EditConfig),
            Fault::Permission | Fault::File | Fault::Other => None,
        }
    }

    /// Adds that remedy to the error with which a task fails.
    pub fn add_remedy_to(&self, error: ConnectError) -> ConnectError {
        match self.suggested_remedy() {
            Some(remedy) => error.with_remedy(remedy),
            None => error,
        }
    }

    pub fn into_fatal(self) -> ConnectError {
        self.add_remedy_to(ConnectError::fatal(&self.message))
    }

    /// Returns the cause and the remedy.
    pub fn without_location(&self) -> String {
        if self.remedy.is_empty() { self.cause.clone() } else { format!("{}; {}", self.cause, self.remedy) }
    }
}

pub type StoreResult<T> = Result<T, StoreError>;
