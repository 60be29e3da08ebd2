//! Defines failpoints: places in the code at which tests can kill the process or cause a panic. There is one before and
//! after every durable write, and one in every actor. In their descriptions, a unit is a connector or a task. A worker
//! claims a unit before running it, and releases it afterwards.
//!
//! Failpoints are active only with the `failpoints` Cargo feature, and enabling it in a release build is a compile
//! error. Without the feature, [`Failpoint::hit`] is a no-op.
//!
//! The `FAILPOINTS` environment variable configures them in the syntax of the `fail` crate. For example,
//! `offsets.write=3*off->return` kills the process, like `kill -9`, just before the fourth write of source offsets, and
//! `actor.herder=100*off->1*panic` makes the herder panic once. `return(freeze)` suspends the process until it
//! receives `SIGCONT`.

#[cfg(all(feature = "failpoints", not(debug_assertions)))]
compile_error!(
    "the `failpoints` feature lets an environment variable kill the worker; it is for tests only and cannot be used \
     in release builds"
);

macro_rules! failpoints {
    ($($variant:ident $name:literal $meaning:literal)*) => {
        /// A fault injection point.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Failpoint {
            $(#[doc = $meaning] $variant,)*
        }

        impl Failpoint {
            /// All failpoints.
            pub const ALL: &[Failpoint] = &[$(Failpoint::$variant),*];

            /// Returns the name used in `FAILPOINTS`.
            pub fn name(self) -> &'static str {
                match self {
                    $(Failpoint::$variant => $name,)*
                }
            }

            /// Describes the step that this failpoint precedes or follows.
            pub fn meaning(self) -> &'static str {
                match self {
                    $(Failpoint::$variant => $meaning,)*
                }
            }
        }
    };
}

failpoints! {
    RecordsSend "records.send" "before source records are passed to the producer"
    RecordsSent "records.sent" "after the producer has accepted source records"
    AcksTake "acks.take" "before producer acknowledgements are processed"
    AcksTaken "acks.taken" "after producer acknowledgements are processed"
    OffsetsWrite "offsets.write" "before source offsets are written"
    SourceCommit "source.commit" "before a source transaction is committed with its offsets"
    OffsetsWritten "offsets.written" "after source offsets are durable"
    UpstreamCommit "upstream.commit" "before a source task is notified of durable offsets"
    UpstreamCommitted "upstream.committed" "after a source task is notified of durable offsets"
    SinkPut "sink.put" "before a batch is passed to a sink task"
    SinkPutDone "sink.put.done" "after a sink task has accepted a batch"
    SinkPutFailed "sink.put.failed" "after a sink task has failed on a batch, before the search for the bad record"
    SinkRenewed "sink.renewed" "after the failed sink task is replaced, before the new task receives part of the batch"
    SinkFlush "sink.flush" "before a sink task is flushed"
    SinkFlushed "sink.flushed" "after a sink task is flushed"
    SinkCommit "sink.commit" "before consumer group offsets are committed"
    SinkCommitted "sink.committed" "after consumer group offsets are committed"
    FileClaim "file.claim" "before the object store sink claims the commit log of a partition"
    FileClaimed "file.claimed" "after a commit log is claimed, before its last entry is adopted"
    FileStage "file.stage" "after a part of a file is uploaded, before the file is complete"
    FileStaged "file.staged" "after a file is uploaded, while it is still invisible"
    FileCommit "file.commit" "before an entry is written to a commit log"
    FileCommitted "file.committed" "after an entry is written to a commit log, before the check for a later owner"
    FilePublish "file.publish" "before a committed file is made visible"
    FilePublished "file.published" "after a file is made visible, possibly before others of the same entry"
    FileCleanup "file.cleanup" "before old commit log entries are deleted"
    IcebergCommit "iceberg.commit" "after the files of an Iceberg snapshot are written, before it is committed"
    IcebergCommitted "iceberg.committed" "after an Iceberg snapshot is committed"
    KeyBuild "key.build" "after a table has the rows of its initial snapshot, before its primary key is built"
    KeyBuilt "key.built" "after a primary key is committed with the position"
    GroupChange "group.change" "before consumer group offsets are altered on request"
    GroupChanged "group.changed" "after consumer group offsets are altered, before their stored copies are updated"
    DeadLetterWrite "dead_letter.write" "before a bad record is sent to the dead letter queue"
    DeadLetterSent "dead_letter.sent" "after the producer has accepted a dead letter, which may not be stored yet"
    DeadLetterWritten "dead_letter.written" "after dead letters are stored, before any later offset is committed"
    StatusWrite "status.write" "before a status or ownership record is written"
    StatusWritten "status.written" "after a status or ownership record is durable"
    ClaimWrite "claim.write" "before a unit is claimed"
    ClaimRun "claim.run" "after a claim is read back and its wait has elapsed, before the unit is created"
    ReleaseWrite "release.write" "before a unit is released"
    ReleaseWritten "release.written" "after a release is durable"
    LogAppend "log.append" "before a control plane record is appended to the config topic"
    LogAppended "log.appended" "after a control plane record is durable"
    TransactionSend "transaction.send" "before validated records are sent to the config topic in a transaction"
    TransactionCommit "transaction.commit" "before the config transaction is committed"
    TransactionCommitted "transaction.committed" "after the config transaction is committed, before the result is \
                                                  reported"
    HistoryWrite "history.write" "after a connector is written or deleted, before its history entry is written"
    LeaseLost "lease.lost" "when a unit is suspended because the lease has expired"
    LeaseBack "lease.back" "when a unit is resumed because the lease was renewed"
    EvictWrite "evict.write" "before a dead worker is evicted"
    EvictWritten "evict.written" "after a dead worker is evicted, before its units have a new owner"
    WorkerActor "actor.worker" "when the worker actor handles a report"
    Herder "actor.herder" "when the herder steps its control plane"
    ConnectorActor "actor.connector" "when a connector actor handles a pause or resume request"
    TaskActor "actor.task" "when a task actor handles a pause or resume request"
    OffsetCommitter "actor.committer" "when an offset committer commits"
    StatusActor "actor.status" "when the status actor receives a status"
    ClusterActor "actor.cluster" "when the cluster actor receives metadata to gossip"
    RestHandler "rest.handler" "when a REST request is handled"
}

impl Failpoint {
    /// Injects the fault that `FAILPOINTS` configures for this point, if any.
    #[cfg(feature = "failpoints")]
    pub fn hit(self) {
        fail::fail_point!(self.name(), |action| if action.as_deref() == Some("freeze") { freeze() } else { kill() });
    }

    /// Does nothing, because the `failpoints` feature is disabled.
    #[cfg(not(feature = "failpoints"))]
    #[inline(always)]
    pub fn hit(self) {}
}

/// Returns whether `FAILPOINTS` has `NAME=return`. Tests use such switches to show that a safety rule is needed.
#[inline]
pub fn is_set(name: &str) -> bool {
    argument(name).is_some()
}

/// Returns the argument of `NAME=return(ARGUMENT)` in `FAILPOINTS`.
#[cfg(feature = "failpoints")]
pub fn argument(name: &str) -> Option<String> {
    fail::eval(name, Option::unwrap_or_default)
}

/// Returns `None`, because the `failpoints` feature is disabled.
#[cfg(not(feature = "failpoints"))]
#[inline(always)]
pub fn argument(_name: &str) -> Option<String> {
    None
}

#[cfg(feature = "failpoints")]
fn kill() {
    // A process may always signal itself, and SIGKILL does not return.
    _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
}

#[cfg(feature = "failpoints")]
fn freeze() {
    _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::STOP);
    // Another thread may handle the signal, and this one must not take its next step meanwhile.
    std::thread::sleep(std::time::Duration::from_secs(1));
}

/// Configures the failpoints from `FAILPOINTS`.
#[cfg(feature = "failpoints")]
pub fn init() {
    // Dropping the scenario would clear the failpoints.
    std::mem::forget(fail::FailScenario::setup());
}

/// Does nothing, because the `failpoints` feature is disabled.
#[cfg(not(feature = "failpoints"))]
pub fn init() {}
