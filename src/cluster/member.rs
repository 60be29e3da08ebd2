//! Defines the value types for workers, incarnations, units and ownership records.
//!
//! This module contains no decision logic. The stores encode and decode these values, and the rest of the crate acts on
//! them.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use twox_hash::XxHash3_64;

use super::profile::{Constraints, WorkerProfile};

/// A point in time, in milliseconds, on a monotonic clock that keeps counting while the machine is suspended.
///
/// This crate never reads a clock itself. If the caller's clock stopped during a suspend, a resumed machine would rely
/// on a lease that expired long ago.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Millis(pub u64);

impl Millis {
    /// Returns the time `ms` milliseconds later.
    pub fn plus(self, ms: u64) -> Millis {
        Millis(self.0.saturating_add(ms))
    }

    /// Returns the milliseconds since `earlier`, or 0 if `earlier` is in the future.
    pub fn since(self, earlier: Millis) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// The advertised `host:port` of a worker (`worker_id` in Kafka Connect). It identifies the worker's record in the
/// config topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkerId(pub Arc<str>);

impl WorkerId {
    /// Returns the XXH3-64 hash of the ID, which seeds assignment scores and identifies the worker in ownership
    /// records. It must never change, because workers of different versions have to agree.
    pub fn digest(&self) -> u64 {
        XxHash3_64::oneshot(self.0.as_bytes())
    }
}

impl fmt::Display for WorkerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<&str> for WorkerId {
    fn from(id: &str) -> Self {
        WorkerId(id.into())
    }
}

/// A random number that identifies one join attempt. A process uses it to distinguish its own `joined` record from a
/// record written by another process with the same worker ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Nonce(pub u64);

/// One period of a worker's membership, identified by the offset of its `joined` record in the config topic. The offset
/// is unique within a cluster and is repeated in every later record of that incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub i64);

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The state that a member publishes in its record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MemberState {
    /// The member accepts units.
    Joined,
    /// The member is shutting down. It hands over its units and accepts no new ones.
    Draining,
    /// Like `Draining`, but the member stays, because an operator has drained it.
    Drained,
}

impl MemberState {
    /// Returns the name used in member records and in the REST API.
    pub fn as_str(self) -> &'static str {
        match self {
            MemberState::Joined => "joined",
            MemberState::Draining => "draining",
            MemberState::Drained => "drained",
        }
    }
}

/// A worker whose last `worker-*` record in the config topic has a value. A tombstone removes the member, whoever wrote
/// that tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub id: WorkerId,
    pub incarnation: Incarnation,
    /// The nonce by which the member's process recognizes its own record.
    pub nonce: Nonce,
    /// Whether the member accepts units.
    pub state: MemberState,
    /// Whether the member has held its share of the units since it joined, its drain ended or it last fell
    /// below its share. Until then it takes units from other members.
    pub settled: bool,
    /// The member's version, if that is too old to share a group with this one.
    pub outdated_version: Option<Arc<str>>,
    /// The member's `worker.fence.timeout.ms`, if the record contains it.
    pub fence_ms: Option<u64>,
    /// The advertised lease duration in milliseconds. If the record contains none, the fence timeout applies.
    pub lease_ms: Option<u64>,
    /// The member's `worker.lease.extension.ms`.
    pub extension_ms: u64,
    /// The member's *isolation limit*: how long its extended lease lasts while it could miss the announcement of a new
    /// member (see `admission`).
    pub isolation_ms: u64,
    /// The machine and the port that the member's process has bound, if known. A process that binds them later proves
    /// that the earlier one has exited.
    pub address: Option<Arc<str>>,
    /// The member's `group.id`, if the record contains it.
    pub group_id: Option<Arc<str>>,
    /// The names and aliases of the connector plugins that the member has installed, or `None` if they are too many
    /// for its record.
    pub plugins: Option<Arc<BTreeSet<String>>>,
    /// Like `plugins`, for converters, transformations and predicates.
    pub chain_plugins: Option<Arc<BTreeSet<String>>>,
    /// The member's name, labels and exclusions.
    pub profile: Arc<WorkerProfile>,
}

impl Member {
    /// Returns the name by which drains and pins refer to the worker.
    pub fn name(&self) -> &str {
        &self.profile.name
    }

    /// Creates a settled member without a lease extension, plugins or labels.
    #[cfg(test)]
    pub(crate) fn for_tests(id: &str, incarnation: i64) -> Member {
        Member {
            id: id.into(),
            incarnation: Incarnation(incarnation),
            nonce: Nonce(0),
            state: MemberState::Joined,
            settled: true,
            outdated_version: None,
            fence_ms: None,
            lease_ms: None,
            extension_ms: 0,
            isolation_ms: 0,
            address: None,
            group_id: None,
            plugins: None,
            chain_plugins: None,
            profile: Arc::default(),
        }
    }
}

/// The task set ID (the `task_set` field) of a unit that belongs to no task set.
pub const NO_SET: i64 = -1;

/// A connector or a task: something that at most one worker runs at a time. This crate treats its name as opaque.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unit {
    /// The unique name, which also determines the key of the unit's status record.
    pub name: Arc<str>,
    /// The connector that this task belongs to, or `None` if the unit is itself a connector. The tasks of a connector
    /// are reconfigured together and share a barrier.
    pub parent_connector: Option<Arc<str>>,
    /// The offset of the commit record of the unit's task set, or [`NO_SET`] if `parent_connector` is `None`.
    pub task_set: i64,
    /// The status topic partition that holds the unit's records.
    pub status_partition: i32,
    /// The name of the unit's main plugin.
    pub plugin: Arc<str>,
    /// The names of the other plugins that the unit needs.
    pub chain_plugins: Arc<[String]>,
    /// What else a worker needs to run the unit.
    pub constraints: Arc<Constraints>,
    /// The [name](Member::name) of the worker to which an operator has moved this task.
    pub pinned_to: Option<Arc<str>>,
}

/// The extra fields that make a status record an ownership record. Java workers ignore them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OwnershipFields {
    /// The incarnation that wrote the record.
    pub incarnation: Incarnation,
    /// The claim number, which a process never reuses. Together with the incarnation it is unique within a cluster.
    pub claim: u64,
    /// `true` for a claim, `false` for a release.
    pub held: bool,
    /// The last config topic offset that the writer had folded, or -1 if none.
    pub config_offset: i64,
    /// The commit offset of the task set that the claim is for, or [`NO_SET`].
    pub task_set: i64,
    /// The [digest](WorkerId::digest) of the worker that wrote it.
    pub worker: u64,
    /// The digest of the worker that the unit returns to when that worker rejoins.
    ///
    /// * In a claim that takes the unit over from an absent worker: that worker.
    /// * In a claim that takes the unit back: the writer.
    /// * In a claim that takes the unit permanently: `None`.
    /// * In a release by a leaving worker: that worker.
    pub home_worker: Option<u64>,
}

impl OwnershipFields {
    /// Returns whether both records refer to the same claim, whether held or released.
    pub fn same_claim(&self, other: &OwnershipFields) -> bool {
        self.incarnation == other.incarnation && self.claim == other.claim
    }
}

/// The last status record of a unit. The unit is free unless the record is a held claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OwnershipRecord {
    /// No record, or a tombstone.
    #[default]
    Empty,
    /// A record without ownership fields, written by a Java worker.
    Java,
    /// A record with ownership fields, written by any connect-node worker.
    ConnectNode(OwnershipFields),
}

impl OwnershipRecord {
    /// Returns the claim that holds the unit, if any.
    pub fn holder(&self) -> Option<&OwnershipFields> {
        match self {
            OwnershipRecord::ConnectNode(fields) if fields.held => Some(fields),
            _ => None,
        }
    }
}
