//! Defines the error type of all plugin callbacks. The kind of an error determines whether the worker retries the call
//! or fails the task.

use std::error::Error;
use std::fmt;

use crate::TopicPartition;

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

impl ErrorKind {
    /// Returns the name in statuses and in the plugin protocol.
    pub fn name(self) -> &'static str {
        match self {
            ErrorKind::Retriable => "retriable",
            ErrorKind::Config => "config",
            ErrorKind::Data => "data",
            ErrorKind::Fatal => "fatal",
        }
    }
}

/// What fixes an error. It selects the action that the health suggests, and does not change how the runtime reacts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Remedy {
    /// Another system has to recover or be repaired. By default, a failed task restarts until then.
    Wait,
    /// The configuration has to change.
    EditConfig,
    /// A password or key is wrong. Unless the error names a setting, the worker looks for one that holds credentials.
    EditCredentials,
    /// The sink can never write this record.
    SkipRecord,
    /// The message is from a library or another system. The worker guesses the remedy from its kind and its words.
    Guess,
    /// No remedy is known, and the worker must not guess one from the message. It goes by the error's kind.
    Unknown,
    /// The source has lost its position, and recovers through a [`CopyRequest`](crate::CopyRequest) for all tables.
    CopyTables,
}

impl Remedy {
    /// Returns the name in statuses and in the plugin protocol.
    pub fn name(self) -> &'static str {
        match self {
            Remedy::Wait => "wait",
            Remedy::EditConfig => "edit_config",
            Remedy::EditCredentials => "edit_credentials",
            Remedy::SkipRecord => "skip_record",
            Remedy::Guess => "guess",
            Remedy::Unknown => "unknown",
            Remedy::CopyTables => "copy_tables",
        }
    }

    /// Returns the remedy with this [name](Remedy::name).
    pub fn from_name(name: &str) -> Option<Remedy> {
        use Remedy::{CopyTables, EditConfig, EditCredentials, Guess, SkipRecord, Unknown, Wait};
        let all = [Wait, EditConfig, EditCredentials, SkipRecord, Guess, Unknown, CopyTables];

        all.into_iter().find(|remedy| remedy.name() == name)
    }
}

/// An error from a plugin callback: a kind, a message, and optionally a cause and a remedy.
#[derive(Debug)]
pub struct ConnectError {
    kind: ErrorKind,
    message: String,
    /// Boxed, because the size of a result decides how much stack the recursive codecs need.
    details: Option<Box<ErrorDetails>>,
}

#[derive(Debug, Default)]
struct ErrorDetails {
    source: Option<Box<dyn Error + Send + Sync>>,
    remedy: Option<Remedy>,
    setting: Option<String>,
    record: Option<(TopicPartition, i64)>,
    /// The length of the start of the message that only names the record.
    location_length: usize,
}

impl ConnectError {
    /// Creates an error of the given kind.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        ConnectError { kind, message: message.into(), details: None }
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
        self.details.get_or_insert_default().source = Some(source.into());
        self
    }

    /// Names what fixes the error. Without this, the worker derives a remedy from the kind and, for a connector that
    /// is not built in, from the message.
    #[must_use]
    pub fn with_remedy(mut self, remedy: Remedy) -> Self {
        self.details.get_or_insert_default().remedy = Some(remedy);
        self
    }

    /// Names the setting to change. A converter or transformation names its own setting, without a prefix.
    #[must_use]
    pub fn with_setting(mut self, setting: impl Into<String>) -> Self {
        self.details.get_or_insert_default().setting = Some(setting.into());
        self
    }

    /// Copies the remedy and the setting of an error that this one replaces. The worker finds a
    /// [cause](ConnectError::caused_by)'s remedy and setting by itself.
    #[must_use]
    pub fn with_remedy_of(mut self, other: &ConnectError) -> Self {
        if let Some(original) = &other.details {
            let details = self.details.get_or_insert_default();
            details.remedy = original.remedy;
            details.setting.clone_from(&original.setting);
        }

        self
    }

    /// Names the record that a sink cannot write, and starts the message with it.
    #[must_use]
    pub fn with_record(mut self, partition: &TopicPartition, offset: i64) -> Self {
        let location = format!("the record of {partition} at offset {offset} cannot be written: ");
        self.message.insert_str(0, &location);

        let details = self.details.get_or_insert_default();
        details.record = Some((partition.clone(), offset));
        details.location_length += location.len();

        self
    }

    /// Returns the argument of [`ConnectError::with_remedy`].
    pub fn remedy(&self) -> Option<Remedy> {
        self.details.as_ref()?.remedy
    }

    /// Returns the argument of [`ConnectError::with_setting`].
    pub fn setting(&self) -> Option<&str> {
        self.details.as_ref()?.setting.as_deref()
    }

    /// Returns the arguments of [`ConnectError::with_record`].
    pub fn record(&self) -> Option<&(TopicPartition, i64)> {
        self.details.as_ref()?.record.as_ref()
    }

    /// Returns the message without what [`ConnectError::with_record`] has added.
    pub fn reason(&self) -> &str {
        &self.message[self.details.as_ref().map_or(0, |details| details.location_length)..]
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
        self.details.as_ref()?.source.as_deref().map(|source| source as &(dyn Error + 'static))
    }
}
