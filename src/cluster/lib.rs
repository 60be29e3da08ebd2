//! The control plane: a state machine without I/O through which workers agree on where each unit (a connector or a
//! task) runs.
//!
//! ```text
//!   config topic -> fold -> members and wanted units -> owner   which worker should run a unit (views may differ)
//!   status topic -> last record of the unit          -> holder  which worker may run it (never two at once)
//! ```
//!
//! [`ControlPlane::step`] takes an [`Event`] and the current time, and produces [`Action`]s for the caller to execute.
//! Unit and plugin names are opaque. The crate has no access to connectors, Kafka clients or actors, and never reads a
//! clock.
//!
//! # Terms
//!
//! * *Fold*: apply the records of the config topic in order, to compute the current cluster state.
//! * *Incarnation*: one period of a worker's membership, from its `joined` record until it leaves or is evicted.
//! * *Ownership record*: the last status record of a unit. It is a *claim* or a *release*.
//! * *Owner*: the member that the assignment selects for a unit. *Holder*: the incarnation whose claim is the ownership
//!   record.
//! * *Lease*: permission to act, valid only while the worker's view of both topics is known to be recent. It lasts at
//!   most the *fence timeout* (`worker.fence.timeout.ms`).
//! * *Task set*: one generation of a connector's tasks, identified by the offset of its commit record.
//! * *Stale leader*: a broker that has lost the leadership of a partition but still serves reads.
//!
//! # Why no unit runs twice
//!
//! 1. All status records of a unit go to one partition, so every worker reads them in the same order.
//! 2. A worker runs a unit only while its own claim is the last record that it has read for the unit. Any other record
//!    stops the unit immediately (`ownership`).
//! 3. A worker runs a unit only while it has a lease. A lease of duration D proves that the worker has read every
//!    record that became visible more than D ago (`lease`).
//! 4. A worker whose claim replaces an unreleased claim waits slightly longer than the previous holder's lease duration
//!    before it starts the unit (`advertised_leases`). By then the previous holder has either read the new claim and
//!    stopped, or lost its lease.
//!
//! While the log is slow, a started unit can keep running on an *extended lease*: every other member has promised not
//! to start it, and waits for that promise to expire before a takeover (`control_plane::extended_lease`). A worker
//! that cannot ask a member binds it through the config topic instead (`notices`).
//!
//! A similar wait keeps two task sets of one connector from overlapping (`barrier`). Failure detection and assignment
//! are not part of the argument: a wrong eviction or a disagreement about the owner only moves a unit.
//!
//! The argument assumes that clocks run at nearly the same rate and that end offsets come from the current partition
//! leader. `lease` describes how stale leaders are detected.

mod admission;
mod advertised_leases;
mod announcement;
mod appends;
mod assignment;
mod balance;
mod barrier;
mod control_plane;
mod departures;
mod eligibility;
mod extension;
mod failure_detector;
mod lease;
mod lease_tuning;
mod member;
mod membership;
mod moves;
mod notice_waits;
mod notices;
mod own_lease;
mod ownership;
mod placement;
mod probes;
mod profile;
mod promises;
mod protocol;
mod rebalance_delay;
mod records_ahead;
mod rules;
#[cfg(test)]
mod scenarios;
mod task_assignment;
mod units;
mod view_latency;

pub use control_plane::{
    ClusterReport, ControlPlane, ControlPlaneSettings, EXTENSION_MAX_MS, StateSize, UnitPage, UnitReport, WaitReason,
};
pub use departures::{Departure, Departures, Horizon};
pub use eligibility::Pools;
pub use member::{
    Incarnation, Member, MemberState, Millis, NO_SET, Nonce, OwnershipFields, OwnershipRecord, Unit, WorkerId,
};
#[doc(hidden)]
pub use membership::HARD_STOP_MARGIN_MS;
pub use moves::MoveLimits;
pub use notices::Notice;
pub use profile::{Constraints, Labels, NamePatterns, Offer, WorkerProfile};
pub use protocol::{
    Action, AppendFailure, Event, ExitReason, Peer, ProbeResult, PromiseRequest, ReplacementAge, Token, WantedChange,
};
#[doc(hidden)]
pub use rules::Rules;
