//! Implements the tap, which shows records before and after each step of a task's chain (its converters and
//! transformations).
//!
//! A client opens a connector's tap by polling it. While the tap is open, each task follows a few records per second
//! through its chain, and takes a [`Snapshot`] after each step. These are the real records on their only pass through
//! the chain, so plugins that keep state are not disturbed. The resulting [`Trace`]s go into a bounded buffer, and a
//! task never waits for a client. While the tap is closed, a task reads one flag per batch.

mod cursor;
mod snapshot;
mod taps;
mod trace;

pub use cursor::Cursor;
pub use snapshot::{Content, SNAPSHOT_MAX_BYTES, Snapshot};
pub use taps::{ConnectorTap, Sample, Taps, TaskTap};
pub use trace::{Outcome, Step, Trace};
