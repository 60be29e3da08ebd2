//! Defines the failure that ends a runner. It has a message for people, and the same facts as data for programs.

use std::error::Error;
use std::iter::successors;
use std::time::Duration;

use connect_api::{ConnectError, Remedy};
use connect_backend::{BackendError, reports_auth_failure};
use connect_storage::failure_records::{Diagnosis, FailureStatus};

use crate::errors::is_outage;
use crate::phase::Phase;
use crate::transform_chain::ChainError;

/// What separates an error from its cause in a trace, as in Java.
const CAUSE_SEPARATOR: &str = "\nCaused by: ";

/// A longer name of a setting or alias is omitted from the status, which has to fit into one record.
const NAME_MAX_BYTES: usize = 1024;

/// The reason why a task or connector is FAILED.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The phase in which it failed.
    pub phase: Phase,
    /// The error, with causes.
    pub message: String,
    /// The backtrace, if the failure was a panic.
    pub backtrace: Option<String>,
    /// Whether a callback timed out, in which case the plugin may still be blocking a thread.
    pub hung: bool,
    /// Describes the cause, if a restart may fix the failure. There are three such cases:
    ///
    /// * The plugin's JVM exited, and the plugin is not known to have caused that.
    /// * The task's transaction was aborted, and the next run can read its records again.
    /// * A record is too large for Kafka, and the next run can avoid or compress it.
    pub restartable_cause: Option<String>,
    /// Whether the restart for `restartable_cause` is exempt from the restart limit. This is so for the loss of a shared
    /// JVM, which stops recurring once the connector that causes it has been isolated, and for a record that the
    /// next run will avoid.
    pub is_restart_exempt: bool,
    /// The transaction timeout, if the task lost its transaction by exceeding it. The next transaction may time out as
    /// well.
    pub exceeded_timeout: Option<Duration>,
    /// Whether another producer has taken over the task's transactional id.
    pub was_fenced: bool,
    /// Whether the cause ends when another system recovers, so that neither a record nor a setting has to change.
    pub is_outage: bool,
    /// The facts in `message`, to which `error_start` refers. [`Failure::status`] completes them.
    pub details: Box<FailureStatus>,
}

impl Failure {
    /// Creates a failure from an error and its causes.
    pub fn new(phase: Phase, error: &(dyn Error + 'static)) -> Self {
        let mut failure = Failure::from_message(phase, join_causes(error, CAUSE_SEPARATOR)).with_diagnosis_of(error);

        if let Some(error) = error.downcast_ref::<ChainError>() {
            failure.details.step = bounded_name(&error.alias);
            failure.details.error_start = error.to_string().len() + CAUSE_SEPARATOR.len();
        }

        if let Some(error) = error.downcast_ref::<ConnectError>() {
            failure.details.record = error.record().cloned();
            failure.details.error_start = error.message().len() - error.reason().len();
        }

        failure
    }

    /// Creates a failure from a message.
    pub fn from_message(phase: Phase, message: impl Into<String>) -> Self {
        Failure {
            phase,
            message: message.into(),
            backtrace: None,
            hung: false,
            restartable_cause: None,
            is_restart_exempt: false,
            exceeded_timeout: None,
            was_fenced: false,
            is_outage: false,
            details: Box::default(),
        }
    }

    /// Takes the kind and the remedy from an error that the message quotes.
    #[must_use]
    pub fn with_diagnosis_of(mut self, error: &(dyn Error + 'static)) -> Self {
        let diagnosis = diagnose(error);

        self.is_outage = match diagnosis.remedy.as_deref().and_then(Remedy::from_name) {
            Some(Remedy::Wait) => true,
            None | Some(Remedy::Guess) => diagnosis.is_external,
            Some(_) => false,
        };
        self.details.diagnosis = diagnosis;
        self
    }

    /// Names what fixes the failure.
    #[must_use]
    pub fn with_remedy(mut self, remedy: Remedy) -> Self {
        self.details.diagnosis.remedy = Some(remedy.name().to_owned());
        self
    }

    /// Names the setting to change.
    #[must_use]
    pub fn with_setting(mut self, setting: &str) -> Self {
        self.details.diagnosis.setting = bounded_name(setting);
        self
    }

    /// Starts the message with words that only repeat what `details` says.
    pub(super) fn prepend_location(&mut self, location: &str) {
        let prefix = format!("{location}: ");

        self.message.insert_str(0, &prefix);
        self.details.error_start += prefix.len();
    }

    /// Returns the trace for the status record: the failure, followed by the backtrace.
    pub fn trace(&self) -> String {
        match &self.backtrace {
            Some(backtrace) => format!("{}{}\n{backtrace}", self.trace_prefix(), self.message),
            None => format!("{}{}", self.trace_prefix(), self.message),
        }
    }

    /// Returns the data that accompanies the trace in the status record.
    pub fn status(&self) -> Box<FailureStatus> {
        let mut status = self.details.clone();

        status.phase = self.phase.name().to_owned();
        status.error_start += self.trace_prefix().len();

        if !self.phase.is_user_code() && reports_auth_failure(&self.message) {
            status.diagnosis.remedy = Some(Remedy::EditCredentials.name().to_owned());
        } else if self.restartable_cause.is_some() && status.diagnosis.setting.is_none() {
            status.diagnosis.remedy = Some(Remedy::Wait.name().to_owned());
        }

        status
    }

    fn trace_prefix(&self) -> String {
        format!("failed in {}: ", self.phase)
    }
}

/// Returns what an error and its causes say about themselves. The outermost one that says something decides.
pub(super) fn diagnose(error: &(dyn Error + 'static)) -> Diagnosis {
    let causes = || successors(Some(error), |cause| (*cause).source());
    let plugin_errors = || causes().filter_map(|cause| cause.downcast_ref::<ConnectError>());

    let remedy = plugin_errors().find_map(ConnectError::remedy);
    let outermost = plugin_errors().next();
    let is_kafka_outage = causes().any(|cause| cause.downcast_ref().is_some_and(BackendError::is_retriable));

    Diagnosis {
        kind: outermost.map(|error| error.kind().name().to_owned()),
        is_external: is_kafka_outage || outermost.is_some_and(is_outage),
        remedy: remedy.map(|remedy| remedy.name().to_owned()),
        setting: plugin_errors().find_map(ConnectError::setting).and_then(bounded_name),
    }
}

pub(super) fn bounded_name(name: &str) -> Option<String> {
    (name.len() <= NAME_MAX_BYTES).then(|| name.to_owned())
}

/// Formats an error and its causes on one line, for logging.
pub(super) fn with_causes(error: &(dyn Error + 'static)) -> String {
    join_causes(error, ": ")
}

pub(super) fn join_causes(error: &(dyn Error + 'static), separator: &str) -> String {
    let causes = successors(Some(error), |cause| (*cause).source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trace_includes_phase_and_causes() {
        let error = connect_api::ConnectError::fatal("cannot write").caused_by(std::io::Error::other("disk full"));
        let trace = Failure::new(Phase::Put, &error).trace();
        assert_eq!(trace, "failed in put: cannot write\nCaused by: disk full");
        assert_eq!(with_causes(&error), "cannot write: disk full");
    }

    #[test]
    fn status_has_the_facts_of_the_trace() {
        let inner = ConnectError::data("no such field").with_setting("field");
        let source = ConnectError::fatal("cannot cast").caused_by(inner);

        let mut failure = Failure::new(Phase::Transform, &ChainError { index: 0, alias: "é".into(), source });
        failure.prepend_location("anywhere");

        let status = failure.status();
        assert_eq!((&*status.phase, status.step.as_deref()), ("transform", Some("é")));
        assert_eq!(status.diagnosis.setting.as_deref(), Some("field"));
        assert_eq!(&failure.trace()[status.error_start..], "cannot cast\nCaused by: no such field");
    }

    #[test]
    fn outage_needs_no_change_of_a_record_or_setting() {
        let refused =
            || ConnectError::fatal("no").caused_by(std::io::Error::from(std::io::ErrorKind::ConnectionRefused));

        for (error, expected) in [
            (ConnectError::retriable("busy"), true),
            (refused(), true),
            (ConnectError::fatal("gave up").with_remedy(Remedy::Wait), true),
            (ConnectError::retriable("denied").with_remedy(Remedy::EditCredentials), false),
            (refused().with_remedy(Remedy::Unknown), false),
            (ConnectError::data("not JSON"), false),
            (ConnectError::config("no such class"), false),
        ] {
            assert_eq!(Failure::new(Phase::Put, &error).is_outage, expected, "{error}");
        }
    }

    #[test]
    fn only_marked_errors_are_left_to_guessing() {
        let own = ConnectError::fatal("connection refused");
        assert_eq!(diagnose(&own), Diagnosis { kind: Some("fatal".into()), ..Diagnosis::default() });

        let foreign = own.caused_by(ConnectError::fatal("a.Oops").with_remedy(Remedy::Guess));
        assert_eq!(diagnose(&foreign).remedy.as_deref(), Some("guess"));
    }
}
