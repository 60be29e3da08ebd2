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
mod existing_tables;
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
mod take_over;
mod writers;

pub use alteration::{Alteration, AppliedShape, Reshape};
pub use claim::{Claim, SourceDatabase};
pub use existing_tables::{ExistingTables, report_unchecked};
pub use offset_change::{AlteredRows, add_topic_ids};
pub use replica::{Replica, Settings, retry_delay, stored_partition, topic_with_earlier_rows, unchecked_position};
pub use state::{Backfill, Facts, TargetName};
pub use store::{Failure, FailureKind, Marker, Row, Store, Work};
pub use take_over::TakeOver;
pub use writers::Writers;
