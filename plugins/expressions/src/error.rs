//! Defines the error of an expression. Messages name fields and types but never quote data, because they appear in the
//! status of a task, which users can read without the right to see records.

use std::fmt::{self, Display};

use connect_api::ConnectError;

pub type Result<T> = std::result::Result<T, Error>;

#[derive(Debug)]
pub enum Error {
    /// The expression needs the contents of the value, but the record is a tombstone.
    Tombstone {
        /// Whether the expression allows for a missing value, with `.?` or `has`.
        is_expected: bool,
    },
    Failed(String),
}

/// Creates an error with a formatted message.
macro_rules! failure {
    ($($argument:tt)*) => {
        $crate::error::Error::Failed(format!($($argument)*))
    };
}

/// Like [`failure`], but wraps the error in `Err`.
macro_rules! fail {
    ($($argument:tt)*) => {
        Err($crate::error::failure!($($argument)*))
    };
}
pub(crate) use {fail, failure};

impl Error {
    /// Marks a tombstone as expected if the step that met it is optional.
    pub fn expected_if(self, is_optional: bool) -> Error {
        match self {
            Error::Tombstone { is_expected } => Error::Tombstone { is_expected: is_expected || is_optional },
            failed => failed,
        }
    }

    /// Prefixes the message with the place where the error occurred.
    pub fn at(self, place: impl Display) -> Error {
        match self {
            Error::Tombstone { .. } => self,
            Error::Failed(message) => Error::Failed(format!("{place}: {message}")),
        }
    }
}

/// Returns `None` for a step that is skipped because of a tombstone. Any other error is a data error of the setting.
pub fn unless_tombstone<T>(setting: &str, result: Result<T>) -> connect_api::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(Error::Tombstone { .. }) => Ok(None),
        Err(Error::Failed(message)) => Err(ConnectError::data(format!("{setting}: {message}"))),
    }
}

/// Rejects a tombstone that would keep its `part`, which is its topic, key or partition, while the other records get
/// theirs from the value. The delete would miss its record.
pub fn reject_misplaced_tombstone<T>(part: &str, result: Result<T>) -> Result<T> {
    match result {
        Err(Error::Tombstone { is_expected: false }) => fail!(
            "the {part} comes from the value, so this tombstone would not follow its record; use the key or a header \
             instead, handle value == null in the expression, or set tombstones=drop"
        ),
        result => result,
    }
}

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Tombstone { .. } => f.write_str("the record is a tombstone"),
            Error::Failed(message) => f.write_str(message),
        }
    }
}

impl From<ConnectError> for Error {
    fn from(error: ConnectError) -> Error {
        Error::Failed(error.to_string())
    }
}

impl From<Error> for ConnectError {
    fn from(error: Error) -> ConnectError {
        ConnectError::data(error.to_string())
    }
}
