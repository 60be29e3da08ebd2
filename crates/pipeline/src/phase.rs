//! Defines the phases of a runner. They are used to detect hangs and to say where an error occurred.

use std::fmt;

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
