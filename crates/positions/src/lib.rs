//! Applies each change event once, to a target that stores its position in the same transaction as its rows.
//! `docs/internals/copies.md` explains the rules.
//!
//! A sink task passes its calls to a [`Replica`], and implements [`Store`] for its database. The decisions do no I/O:
//!
//! * `state` is what the target stores for a partition, and `progress` adds what only the task knows.
//! * `stream` recognizes repeated events, lost events and a forked source.
//! * `step` turns records into the [`Work`] of one transaction.
//!
//! Each row of a block counts as a record of its own here. See [`Entry`](connect_change_events::Entry).

mod alteration;
mod claim;
mod conflicts;
pub mod memory;
mod offset_change;
mod offset_set;
mod progress;
mod replica;
mod row_offset;
mod rule;
#[cfg(test)]
mod simulation;
mod state;
mod step;
mod store;
mod stream;

pub use alteration::{Alteration, AppliedShape, Reshape};
pub use claim::{Claim, SourceDatabase};
pub use conflicts::supersede;
pub use offset_change::{AlteredRows, add_topic_ids};
pub use replica::{
    Replica, Settings, are_stored, retry_delay, stored_partition, topic_with_earlier_rows, turn_off,
    unchecked_position, unordered_block,
};
pub use state::{Facts, Recopy, TargetName};
pub use store::{Failure, FailureKind, Marker, Row, Store, Work};

/// The setting with which a sink stores positions. A replay of dead letters runs without it, because its records are
/// out of order on purpose.
pub const ENABLE_SETTING: &str = "positions.enable";
