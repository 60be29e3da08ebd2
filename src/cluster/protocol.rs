//! Defines the inputs ([`Event`]) and outputs ([`Action`]) of the control plane.
//!
//! | Action | Resulting event |
//! |---|---|
//! | `FetchEndOffsets` | Any number of `EndOffsets`, or `EndOffsetsFailed` |
//! | `CheckJavaGroup` | `JavaGroup`, or none if the request failed |
//! | `Probe` | `ProbeCompleted` |
//! | `RequestPromise` | `PromiseAnswered` |
//! | Other `Append*`, `Write*`, `EvictMember` | `Appended` or `AppendFailed`, then `Folded` or `StatusRead` |
//! | `StartUnit` | `UnitStopped`, eventually |
//! | `StopUnit` | `UnitStopped` |
//! | `AppendLease`, `AppendOffer`, `AppendHorizon` | None. The action is repeated until the record is read back |
//! | `AppendNotice` | `NoticeRead`, if the record is stored |
//! | `PrepareUnit`, `SuspendUnit`, `ResumeUnit`, `Joined`, `Left`, `Exit`, `ForeignOwnershipRecords` | None |
//!
//! Every member record that the caller writes must contain the current [`offer`](super::ControlPlane::offer).
//!
//! # Caller obligations
//!
//! The caller is the code that drives the control plane: the herder or the simulator. The safety argument depends on
//! seven rules that only the caller can enforce:
//!
//! 1. Deliver [`Event::Progress`] only after the [`Event::Folded`] and [`Event::StatusRead`] events for all records
//!    below its positions. Otherwise a lease would cover records that have not been applied.
//! 2. Do not combine two records into one [`Event::Folded`] if both change the task set of the same connector, or if
//!    one removes the connector's tasks and the other restores them. The barrier must see every set that another worker
//!    may have seen. Records may be combined freely until the config topic has been read to its end for the first time.
//! 3. After delivering records, deliver [`Event::Progress`] before any other kind of event. Otherwise another member's
//!    [`ReplacementAge`] could be applied to records that this worker has read but that member has not.
//! 4. Read the clock for an event before executing the actions of that step. The lease is measured from the step that
//!    produced [`Action::FetchEndOffsets`].
//! 5. Report the result of every write and promise request that has a token exactly once, and within a bounded time.
//! 6. Deliver [`Event::UnitStopped`] once per started claim, and only when the unit can no longer write: its code has
//!    finished or its channels are closed, and none of its status writes is in flight. Until then, the caller may write
//!    status records for the claim one at a time, using [`ownership_fields`](super::ControlPlane::ownership_fields). It
//!    must not write any afterwards.
//! 7. Execute the actions of a step in order.

use std::sync::Arc;

use super::departures::{Departures, Horizon};
use super::member::{Incarnation, Member, Millis, Nonce, OwnershipFields, OwnershipRecord, Unit, WorkerId};
use super::notices::Notice;

/// Correlates an action with its result. Never reused within a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// A change to the set of units that should be running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WantedChange {
    /// The unit is added, or its definition has changed.
    Wanted(Unit),
    /// The named unit is removed.
    Unwanted(Arc<str>),
}

/// A member that gossip reports as alive, with the state that it publishes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub incarnation: Incarnation,
    /// Whether the member's heartbeats are late, because it is busy or gossip is about to lose it.
    pub late: bool,
    /// Whether the member has a lease, which may be an extended one.
    pub leased: bool,
    /// The member's position in the config topic.
    pub config: i64,
    /// The member's position in each status partition, indexed by partition. Trailing partitions may be missing.
    pub status: Vec<i64>,
}

/// The time since a member last read the replacement of a claim or task set, and the topic positions that the member
/// had reached when it measured that time. See [`ControlPlane::replacement_age`](super::ControlPlane::replacement_age).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplacementAge {
    /// The member's position in the config topic.
    pub config: i64,
    /// The member's position in each status partition, indexed by partition.
    pub status: Vec<i64>,
    /// A lower bound on the age, in milliseconds. The true age keeps growing while the response is in flight.
    pub for_ms: u64,
}

/// Asks another member to promise that it will not start the requester's units. See
/// [`ControlPlane::grant_promise`](super::ControlPlane::grant_promise).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PromiseRequest {
    pub from: Incarnation,
    pub to: Incarnation,
    pub duration_ms: u64,
    /// The requester's position in the config topic.
    pub config: i64,
    /// The requester's position in each status partition, indexed by partition.
    pub status: Vec<i64>,
}

/// Why an append is not known to have succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AppendFailure {
    /// The log was read to its end, and the condition of the compare-and-append did not hold.
    Rejected,
    /// No acknowledgement arrived. The record may still be stored.
    Unacknowledged,
    /// The record cannot be stored, and a retry would not help.
    Fatal,
}

/// The result of [`Action::Probe`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeResult {
    /// The process with the expected nonce responded.
    Alive,
    /// The member that relayed the probe could not reach the target.
    NotReached,
    /// There was no response from the target, which may be slow or cut off.
    NoResponse,
    /// There is evidence that the process has exited, such as a refused connection.
    Gone,
}

/// An input to the control plane.
#[derive(Debug, Clone)]
pub enum Event {
    /// Time has passed. The first tick is delivered once the listeners are open. Further ticks are due at
    /// [`next_deadline`](super::ControlPlane::next_deadline), but early or late ticks do not affect safety.
    Tick,
    /// One or more config topic records were folded.
    Folded {
        /// Offset of the next record to fold.
        position: i64,
        /// All workers whose last `worker-*` record has a value.
        members: Arc<[Member]>,
        /// The ended incarnations that may still be running units.
        departures: Arc<Departures>,
        /// Changes to the set of wanted units, which starts empty. The tasks of a stopped connector are not wanted. A
        /// stopped connector, a paused connector and paused tasks are wanted, because they need a holder to write their
        /// status. The status of an unwanted unit is deleted.
        changes: Vec<WantedChange>,
    },
    /// A status record was read. Every record must be delivered in partition order, including Java workers' records,
    /// records of unknown units and this worker's own. Records that existed at startup come before the first
    /// [`Event::Folded`], and for these the last record of each unit is sufficient.
    StatusRead {
        /// The unit named by the record's key.
        unit: Arc<str>,
        /// As in [`Unit::parent_connector`]; derived from the key alone.
        parent_connector: Option<Arc<str>>,
        /// Partition of the status topic.
        partition: i32,
        /// The ownership information in the record.
        ownership: OwnershipRecord,
    },
    /// All records below these positions have been delivered to the control plane.
    Progress {
        /// Position in the config topic.
        config: i64,
        /// Position in each status partition, indexed by partition.
        status: Vec<i64>,
    },
    /// The response to [`Action::FetchEndOffsets`]. Each end offset uses the isolation level of that topic's reader,
    /// or is `i64::MAX` if it is not known. A later event with the same token may supply it.
    EndOffsets {
        /// The token of the request.
        token: Token,
        /// End offset of the config topic.
        config: i64,
        /// End offset of each status partition, indexed by partition.
        status: Vec<i64>,
    },
    /// [`Action::FetchEndOffsets`] failed or timed out. It acts as a `Tick`, because the request repeats anyway.
    EndOffsetsFailed {
        /// The token of the request.
        token: Token,
    },
    /// The start time of the oldest unacknowledged write that the caller made to the config topic on its own, or `None`
    /// if there is none. Excludes writes requested by an [`Action`]. Delivered whenever the value changes.
    OldestAppend(Option<Millis>),
    /// The caller abandoned an unacknowledged write that was not requested by an [`Action`]. The record may still be
    /// stored.
    WriteAbandoned {
        /// The status partition, or `None` for the config topic.
        partition: Option<i32>,
        /// When the write began.
        since: Millis,
    },
    /// The result of [`Action::Probe`].
    ProbeCompleted {
        /// The member that was probed.
        worker: WorkerId,
        /// The incarnation that was probed.
        incarnation: Incarnation,
        result: ProbeResult,
        /// The member's replacement age, if the response included it.
        replacement_age: Option<ReplacementAge>,
    },
    /// The result of [`Action::RequestPromise`]. A request without a response counts as refused.
    PromiseAnswered { token: Token, is_granted: bool },
    /// The next config topic record is a notice. Every notice must be delivered, in log order, before the
    /// [`Event::Folded`] that includes it. Of the first read, each writer's notice with the highest number is enough.
    NoticeRead(Notice),
    /// A direct probe has shown whether a member responds at its address. It may be alive even if it does not.
    AddressChecked { is_reachable: bool },
    /// Any worker's [write check](Action::AppendWriteCheck) was read from the status topic. After the first read, each
    /// must be delivered before the [`Event::Progress`] that includes it.
    WriteCheckRead,
    /// There is a sign that this incarnation has failed, such as a lost connection. The control plane probes it.
    Suspected { incarnation: Incarnation },
    /// The other members that gossip reports as alive. Delivered whenever any of the information changes. It is only a
    /// hint, which can trigger probes or withhold a lease, but never grants the right to run a unit.
    Peers(Arc<[Peer]>),
    /// The response to [`Action::CheckJavaGroup`]. Not delivered if the request failed, as the request is repeated
    /// periodically.
    JavaGroup {
        /// Whether a group with this `group.id` has Java workers as members.
        live: bool,
    },
    /// A record was stored by all in-sync replicas. For [`Action::EvictMember`], the transaction was committed.
    Appended {
        /// The token of the request.
        token: Token,
    },
    /// A record was not stored, or its outcome is unknown.
    AppendFailed {
        /// The token of the request.
        token: Token,
        /// Whether the record may still be stored, and whether a retry can help.
        failure: AppendFailure,
        /// The error message.
        error: String,
    },
    /// A started unit has stopped, on request or by itself. A unit in the FAILED state has not stopped: it keeps its
    /// claim until a stop is requested.
    UnitStopped {
        unit: Arc<str>,
        /// The claim that the unit ran under.
        claim: u64,
    },
    /// An internal topic was truncated, emptied or recreated, so the records read so far are no longer valid.
    LogLost {
        /// A description of what was observed, and in which topic.
        error: String,
    },
    /// Requests a graceful shutdown.
    Shutdown {
        /// When to stop waiting and exit.
        deadline: Millis,
    },
}

/// An operation that the caller of the control plane must perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Fetch the end offsets of the config topic and all status partitions. They must come from the partition leaders,
    /// never from a cache.
    FetchEndOffsets {
        /// The token to return with the result.
        token: Token,
    },
    /// Check whether Java workers are members of the group.
    CheckJavaGroup,
    /// Check that the process at the addresses in this member's record has the given nonce. A response from a different
    /// process, such as this one, counts as no response. If a relaying member cannot determine the result, that also
    /// counts as no response.
    Probe {
        /// The member to probe.
        worker: WorkerId,
        incarnation: Incarnation,
        /// The nonce that the response must contain.
        nonce: Nonce,
        /// The member that relays the probe, or `None` for a direct probe.
        via: Option<WorkerId>,
    },
    /// Pass the request to [`ControlPlane::grant_promise`](super::ControlPlane::grant_promise) on another member. The
    /// response must be authentic, and belong to this request.
    RequestPromise { token: Token, worker: WorkerId, request: PromiseRequest },
    /// Append a `joined` record under this worker's ID. Must not be retried: the control plane reads the topic to find
    /// out whether it was stored.
    AppendJoined {
        token: Token,
        /// The nonce of this attempt.
        nonce: Nonce,
        /// The lease duration to advertise, in milliseconds.
        lease_ms: u64,
        /// Earlier incarnations at this process's address. The record [confirms](Departures::confirm) their departure.
        confirms: Vec<Incarnation>,
    },
    /// Append a `draining` record under this worker's ID.
    AppendDraining {
        token: Token,
        incarnation: Incarnation,
        /// The nonce that this worker joined with.
        nonce: Nonce,
        /// As in [`Action::AppendJoined`].
        lease_ms: u64,
    },
    /// Append this worker's record again, marked as settled.
    AppendSettled {
        token: Token,
        incarnation: Incarnation,
        /// The nonce that this worker joined with.
        nonce: Nonce,
        /// As in [`Action::AppendJoined`].
        lease_ms: u64,
    },
    /// Append this worker's record again, marked as settled, to advertise a different lease duration. A missing
    /// acknowledgement does not count against the lease, because an otherwise idle worker must not lose its lease over
    /// this write.
    AppendLease {
        incarnation: Incarnation,
        /// The nonce that this worker joined with.
        nonce: Nonce,
        /// As in [`Action::AppendJoined`].
        lease_ms: u64,
    },
    /// Append this worker's record again, because the last one does not have its current offer. As for
    /// [`Action::AppendLease`], the result is not reported.
    AppendOffer {
        incarnation: Incarnation,
        /// The nonce that this worker joined with.
        nonce: Nonce,
        /// As in [`Action::AppendJoined`].
        lease_ms: u64,
        /// Whether to mark the worker as settled.
        settled: bool,
    },
    /// Append a record that has no effect, to check that a suspect partition accepts writes when there is nothing else
    /// to write to it, or to announce a join. It must be stored in exactly that partition.
    AppendWriteCheck {
        token: Token,
        /// The status partition, or `None` for the config topic.
        partition: Option<i32>,
    },
    /// Append a horizon record.
    AppendHorizon(Horizon),
    /// Append a notice to the config topic.
    AppendNotice(Notice),
    /// Append a tombstone under this worker's ID, which [confirms](Departures::confirm) this incarnation's departure.
    AppendMemberTombstone { token: Token, incarnation: Incarnation },
    /// Evict a member with compare-and-append: write its tombstone only if its record still has this incarnation.
    EvictMember {
        token: Token,
        /// The member to remove.
        worker: WorkerId,
        incarnation: Incarnation,
    },
    /// Notification that this worker has folded its `joined` record and is now a member. Repeated with a new
    /// incarnation when it rejoins after an eviction.
    Joined {
        /// The incarnation to put in every record from now on.
        incarnation: Incarnation,
    },
    /// Write a status record that claims the unit. The unit must not start yet.
    WriteClaim {
        token: Token,
        unit: Arc<str>,
        /// The unit's status partition.
        partition: i32,
        fields: OwnershipFields,
    },
    /// Write a status record that releases the unit.
    WriteRelease {
        token: Token,
        unit: Arc<str>,
        /// The unit's status partition.
        partition: i32,
        fields: OwnershipFields,
    },
    /// Write a tombstone for the status of a unit that is no longer wanted.
    WriteTombstone {
        token: Token,
        unit: Arc<str>,
        /// The unit's status partition.
        partition: i32,
    },
    /// Warn the operator that some ownership records refer to offsets beyond the end of the config topic, and are
    /// treated as records from another cluster.
    ForeignOwnershipRecords {
        /// One of the affected units.
        unit: Arc<str>,
        /// The config topic offset in that unit's record.
        config_offset: i64,
        /// The number of affected units.
        units: usize,
    },
    /// Prepare to start the unit. This claim is the unit's ownership record, but the previous holder may still be
    /// running the unit, so the unit must not start here yet. The caller may do work that speeds up the start, even if
    /// that work stops the previous holder. Emitted at most once per claim, and only if there is a previous holder to
    /// wait for.
    PrepareUnit {
        unit: Arc<str>,
        /// The claim, for [`ControlPlane::remaining_takeover_wait`](super::ControlPlane::remaining_takeover_wait).
        claim: u64,
    },
    /// Run the unit under this claim.
    StartUnit {
        unit: Unit,
        /// The claim to return in [`Event::UnitStopped`].
        claim: u64,
    },
    /// Stop the unit. May be emitted twice for a claim: first as a graceful stop, then as a hard stop.
    StopUnit {
        unit: Arc<str>,
        /// The claim that the unit runs under.
        claim: u64,
        /// If true, another worker may hold the unit, so stop without committing offsets or writing a status.
        hard: bool,
    },
    /// Suspend the unit: start no new batch, commit nothing and write no status, but keep its resources.
    SuspendUnit {
        unit: Arc<str>,
        /// The claim that the unit runs under.
        claim: u64,
    },
    /// Resume the unit after [`Action::SuspendUnit`].
    ResumeUnit {
        unit: Arc<str>,
        /// The claim that the unit runs under.
        claim: u64,
    },
    /// The worker has left gracefully. None of its units is running, and the log reflects that.
    Left,
    /// Exit the process. Hard stops for all running units precede this action.
    Exit { reason: ExitReason },
}

/// Why a worker must exit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExitReason {
    /// Another live process has this worker's ID.
    #[error(
        "another running process already uses worker ID {worker} in this group; give each worker its own \
         rest.advertised.host.name and rest.advertised.port, or stop the other process"
    )]
    DuplicateWorkerId { worker: WorkerId },
    /// The internal topics are used by another group, and the connectors of the two groups could not be told apart.
    #[error(
        "config.storage.topic is used by group.id={theirs} (worker {worker}), but this worker has group.id={own}; \
         use the same group.id, or give this worker its own topics"
    )]
    ForeignGroup {
        /// The worker that joined first.
        worker: WorkerId,
        /// That worker's `group.id`.
        theirs: Arc<str>,
        /// This worker's `group.id`.
        own: Arc<str>,
    },
    /// A live member's version is too old.
    #[error(
        "worker {worker} runs connect-node {version}, which is too old to share a group with this worker and could \
         run a task twice. Stop all workers of that version first, or upgrade one release at a time"
    )]
    OutdatedMember { worker: WorkerId, version: Arc<str> },
    /// A live member has a different fence timeout.
    #[error(
        "worker {worker} has worker.fence.timeout.ms={theirs}, but this worker has {own}. Different values could \
         run a task twice. Set the same value on all workers; to change it, stop all workers first"
    )]
    FenceTimeoutMismatch {
        /// The member with the different value.
        worker: WorkerId,
        /// That member's fence timeout, in milliseconds.
        theirs: u64,
        /// This worker's fence timeout, in milliseconds.
        own: u64,
    },
    /// The group has reached its maximum size.
    #[error(
        "the group has {members} members, the maximum that gossip supports; run fewer, larger workers or start \
         another group. Dead members are removed by the running workers or by `connect-node evict`"
    )]
    GroupFull {
        /// The current number of members.
        members: usize,
    },
    /// The group has a live Java worker.
    #[error(
        "Java workers with the same group.id are still running; stop all of them before this worker takes over the \
         group. A killed Java worker stays in the group until its session.timeout.ms expires (10 s by default); \
         start this worker again after that"
    )]
    JavaGroup,
    /// A record could not be written, and a retry would not help.
    #[error("cannot write to an internal topic: {0}")]
    Append(String),
    /// The records read so far are no longer valid.
    #[error("an internal topic has changed since it was opened; restart this worker to read it again: {0}")]
    LogLost(String),
    /// Some units could not be stopped and released before the shutdown deadline. Other workers take them over after
    /// the fence timeout.
    #[error("the worker could not leave in time; waited for: {0}")]
    Deadline(String),
}
