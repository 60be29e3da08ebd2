//! Defines the phases of a runner, and the failure that ends it. Phases are used to detect hangs and to say where an
//! error occurred.

use std::fmt;
use std::time::Duration;

macro_rules! phases {
    ($($(#[$doc:meta])* $variant:ident $name:literal $is_user_code:literal,)*) => {
        /// What a runner is currently doing. Plugin callbacks are user code, and each has a deadline.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u8)]
        pub enum Phase {
            $($(#[$doc])* $variant,)*
        }

        impl Phase {
            pub(super) const ALL: &[Phase] = &[$(Phase::$variant,)*];

            /// Returns the name shown in traces, logs and metrics.
            pub fn name(self) -> &'static str {
                match self { $(Phase::$variant => $name,)* }
            }

            /// Returns whether plugin code runs in this phase.
            pub(super) fn is_user_code(self) -> bool {
                match self { $(Phase::$variant => $is_user_code,)* }
            }
        }
    };
}

// Columns: the variant, its name, and whether plugin code runs in it.
phases! {
    /// Waiting for records, capacity, a timer or a command such as pause or stop.
    Idle "idle" false,
    /// The task's connector is paused.
    Paused "paused" false,
    /// Waiting for the worker to regain its lease.
    Suspended "suspended" false,
    /// `config` or `validate`. These are called for a REST request, not by a runner.
    Validate "validate" true,
    /// Creating converters and transformations.
    Configure "configure" true,
    /// `initialize` of a task.
    Initialize "initialize" true,
    /// `start`.
    Start "start" true,
    /// `task_configs` of a connector.
    TaskConfigs "task configs" true,
    /// `poll`.
    Poll "poll" true,
    /// A transformation or predicate.
    Transform "transform" true,
    /// A key, value or header converter.
    Convert "convert" true,
    /// Handing records to the writer.
    Send "send" false,
    /// Waiting for acknowledgements.
    Ack "ack" false,
    /// Writing to the offset topic.
    OffsetWrite "offset write" false,
    /// `commit` or `commit_record` of a source task.
    Commit "commit" true,
    /// Reading from Kafka.
    Consume "consume" false,
    /// `open` of a sink task.
    Open "open" true,
    /// `put`.
    Put "put" true,
    /// `flush` or `pre_commit`.
    Flush "flush" true,
    /// `close` of a sink task.
    Close "close" true,
    /// Committing consumer offsets.
    OffsetCommit "offset commit" false,
    /// `stop`.
    Stop "stop" true,
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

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
    /// Describes the cause, if a restart may fix the failure. There are two such cases:
    ///
    /// * The plugin's JVM exited, and the plugin is not known to have caused that.
    /// * The task's transaction was aborted, and the next run can read its records again.
    pub restartable_cause: Option<String>,
    /// Whether the restart for `restartable_cause` is exempt from the restart limit. This is so for the loss of a shared
    /// JVM, which stops recurring once the connector that causes it has been isolated.
    pub is_restart_exempt: bool,
    /// The transaction timeout, if the task lost its transaction by exceeding it. The next transaction may time out as
    /// well.
    pub exceeded_timeout: Option<Duration>,
}

impl Failure {
    /// Creates a failure from an error and its causes.
    pub fn new(phase: Phase, error: &(dyn std::error::Error + 'static)) -> Self {
        Failure::from_message(phase, join_causes(error, "\nCaused by: "))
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
        }
    }

    /// Returns the trace for the status record: the failure, followed by the backtrace.
    pub fn trace(&self) -> String {
        match &self.backtrace {
            Some(backtrace) => format!("failed in {}: {}\n{backtrace}", self.phase, self.message),
            None => format!("failed in {}: {}", self.phase, self.message),
        }
    }
}

/// Formats an error and its causes on one line, for logging.
pub(super) fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    join_causes(error, ": ")
}

pub(super) fn join_causes(error: &(dyn std::error::Error + 'static), separator: &str) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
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
}
