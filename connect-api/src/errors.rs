//! Defines the error type of all plugin callbacks. The kind of an error determines whether the worker retries the call
//! or fails the task.

use std::error::Error;
use std::fmt;

/// The result type of plugin callbacks.
pub type Result<T> = std::result::Result<T, ConnectError>;

/// The category of an error, which determines how the runtime reacts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// The same call may succeed later. The runtime retries a failed `poll`, and retries a failed `put` with the same
    /// batch. A conversion or transformation is retried within `errors.retry.timeout`. (Java: `RetriableException`.)
    Retriable,
    /// A setting is invalid, and only a configuration change can fix it. (Java: `ConfigException`.)
    Config,
    /// A record is malformed or has an unexpected structure. (Java: `DataException` and its subclasses.)
    Data,
    /// Anything else: the task or connector fails and stays failed until it is restarted. (Java: `ConnectException`.)
    Fatal,
}

/// An error from a plugin callback: a kind, a message and an optional cause.
#[derive(Debug)]
pub struct ConnectError {
    kind: ErrorKind,
    message: String,
    source: Option<Box<dyn Error + Send + Sync>>,
}

impl ConnectError {
    /// Creates an error of the given kind.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        ConnectError { kind, message: message.into(), source: None }
    }

    /// Creates an [`ErrorKind::Retriable`] error.
    pub fn retriable(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Retriable, message)
    }

    /// Creates an [`ErrorKind::Config`] error.
    pub fn config(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Config, message)
    }

    /// Creates an [`ErrorKind::Data`] error.
    pub fn data(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Data, message)
    }

    /// Creates an [`ErrorKind::Fatal`] error.
    pub fn fatal(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Fatal, message)
    }

    /// Attaches the underlying cause, which appears in the `trace` field of the connector or task status.
    pub fn caused_by(mut self, source: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        self.source = Some(source.into());
        self
    }

    /// Returns the kind of the error, which determines how the runtime reacts.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns the message, without the causes.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Returns whether the same call may succeed later.
    pub fn is_retriable(&self) -> bool {
        self.kind == ErrorKind::Retriable
    }
}

/// An exception thrown by a Java plugin, used as the cause of a [`ConnectError`]. `Display` prints the stack trace.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct JavaException {
    /// The fully qualified class name.
    pub class: String,
    /// The exception message.
    pub message: String,
    /// The stack trace, including all causes.
    pub trace: String,
}

impl JavaException {
    /// Creates an exception from its class name, message and stack trace.
    pub fn new(class: impl Into<String>, message: impl Into<String>, trace: impl Into<String>) -> Self {
        JavaException { class: class.into(), message: message.into(), trace: trace.into() }
    }
}

impl fmt::Display for JavaException {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.trace)
    }
}

impl Error for JavaException {}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Error for ConnectError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.source.as_deref().map(|source| source as &(dyn Error + 'static))
    }
}
