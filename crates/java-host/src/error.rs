//! Defines a cloneable error for failures in a JVM. Several callers may need the same error, but a [`ConnectError`]
//! cannot be cloned.

use std::error::Error;
use std::iter::successors;
use std::sync::Arc;

use connect_api::{ConnectError, ErrorKind, JavaException, Remedy};

#[derive(Debug, Clone)]
pub struct JvmError {
    kind: ErrorKind,
    /// The user-facing message.
    message: Arc<str>,
    cause: Option<Cause>,
    remedy: Option<Remedy>,
    setting: Option<Arc<str>>,
    /// Set if a transient problem kept the JVM from starting, so that a retry may succeed.
    pub transient_cause: Option<TransientCause>,
}

/// A startup failure that the connector or task did not cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransientCause {
    /// The JVM crashed or was killed.
    Signal,
    /// The JVM did not start in time, for example on an overloaded machine.
    Timeout,
}

/// The underlying cause of an error.
#[derive(Debug, Clone)]
enum Cause {
    Text(Arc<str>),
    Exception(Arc<JavaException>),
}

impl JvmError {
    /// Creates a fatal error that originates in the worker.
    pub fn fatal(message: impl Into<Arc<str>>) -> Self {
        JvmError {
            kind: ErrorKind::Fatal,
            message: message.into(),
            cause: None,
            remedy: None,
            setting: None,
            transient_cause: None,
        }
    }

    /// Creates an error from a Java exception. The stack trace becomes the cause, so that statuses show it in full.
    /// An empty class marks the error of a plugin in the worker, which the JVM has only passed on.
    pub fn exception(kind: ErrorKind, class: &str, message: &str, trace: &str) -> Self {
        if class.is_empty() {
            let cause = (!trace.is_empty()).then(|| Cause::Text(trace.into()));
            return JvmError { kind, cause, ..JvmError::fatal(message) };
        }

        let exception = || Cause::Exception(Arc::new(JavaException::new(class, message, trace.trim_end())));
        let cause = (!trace.is_empty()).then(exception);
        let message = if message.is_empty() { class.to_owned() } else { format!("{class}: {message}") };
        JvmError { kind, cause, remedy: Some(Remedy::Guess), ..JvmError::fatal(message) }
    }

    /// Replaces what the error says about its fix.
    #[must_use]
    pub fn with_remedy(self, remedy: Option<Remedy>, setting: Option<&str>) -> Self {
        JvmError { remedy, setting: setting.map(Arc::from), ..self }
    }

    /// Marks the error as a transient startup failure.
    #[must_use]
    pub fn with_transient_cause(self, transient_cause: TransientCause) -> Self {
        JvmError { transient_cause: Some(transient_cause), ..self }
    }

    /// Turns a retriable error into a fatal one, for a connector or task that has failed permanently.
    #[must_use]
    pub fn non_retriable(mut self) -> Self {
        if self.kind == ErrorKind::Retriable {
            self.kind = ErrorKind::Fatal;
        }
        self
    }

    /// Creates a `ConnectError` for one caller.
    pub fn to_connect_error(&self) -> ConnectError {
        let mut error = ConnectError::new(self.kind, &*self.message);

        if let Some(setting) = &self.setting {
            error = error.with_setting(&**setting);
        }

        if let Some(remedy) = self.remedy {
            error = error.with_remedy(remedy);
        }

        match &self.cause {
            Some(Cause::Text(text)) => error.caused_by(text.to_string()),
            Some(Cause::Exception(exception)) => error.caused_by(JavaException::clone(exception)),
            None => error,
        }
    }
}

impl From<JvmError> for ConnectError {
    fn from(reason: JvmError) -> Self {
        reason.to_connect_error()
    }
}

impl From<ConnectError> for JvmError {
    fn from(error: ConnectError) -> Self {
        let causes: Vec<String> =
            successors(error.source(), |cause| (*cause).source()).map(ToString::to_string).collect();
        let cause = (!causes.is_empty()).then(|| Cause::Text(causes.join("\nCaused by: ").into()));
        let (remedy, setting) = remedy_of(&error);

        JvmError { kind: error.kind(), cause, ..JvmError::fatal(error.message()) }.with_remedy(remedy, setting)
    }
}

/// Returns the remedy and the setting that an error or one of its causes names.
pub fn remedy_of(error: &ConnectError) -> (Option<Remedy>, Option<&str>) {
    let causes = || successors(Some(error as &(dyn Error + 'static)), |cause| (*cause).source());
    let errors = || causes().filter_map(|cause| cause.downcast_ref::<ConnectError>());

    (errors().find_map(ConnectError::remedy), errors().find_map(ConnectError::setting))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exception_becomes_message_with_trace_as_cause() {
        let trace = "a.Oops: no disk\n\tat a.B.c(B.java:7)\nCaused by: a.Full\n";
        let error = JvmError::exception(ErrorKind::Data, "a.Oops", "no disk", trace).to_connect_error();
        assert_eq!((error.kind(), error.message()), (ErrorKind::Data, "a.Oops: no disk"));
        assert_eq!(error.source().unwrap().to_string(), trace.trim_end());
        let round_tripped = JvmError::from(error).to_connect_error();
        assert_eq!(round_tripped.source().unwrap().to_string(), trace.trim_end());
        let without_trace =
            JvmError::exception(ErrorKind::Retriable, "a.Oops", "", "").non_retriable().to_connect_error();
        assert_eq!(
            (without_trace.kind(), without_trace.message(), without_trace.source().is_none()),
            (ErrorKind::Fatal, "a.Oops", true)
        );
    }
}
