//! Implements the source connector, which copies topics.
//!
//! The connector finds the topics and creates their remote topics (`topics`, `replicas`), and keeps their settings
//! (`sync`) and `acls` up to date. It skips the topics that would circle between clusters (`cycles`), and warns of
//! remote topics that keep less than their sources (`retention`) or have lost records (`lost_copies`).
//!
//! Each `task` copies its `partition`s. It tracks the acknowledgements and the lag (`progress`), writes offset syncs
//! (`sync_writer`), and watches both clusters for deleted and recreated topics (`monitor`), and the source for
//! `open_transactions`. It learns of rejected records through its `gate`, and retries the partitions that it cannot
//! copy (`suspensions`). If nothing changes the records, it copies whole `batches` instead of returning them to the
//! worker.

mod acls;
mod batches;
pub(crate) mod cycles;
mod gate;
mod lookup;
pub(crate) mod lost_copies;
mod monitor;
mod open_transactions;
mod partition;
mod progress;
pub(crate) mod replicas;
pub(crate) mod retention;
mod suspensions;
mod sync;
mod sync_writer;
mod target;
mod task;
#[cfg(test)]
mod tests;
mod topics;

pub use batches::{BATCHES_SETTING, BatchHost, BatchSetup};
pub use gate::Gate;
pub use sync::{leave_out_rejected, start_sync_jobs};
pub use target::Worker;
pub use task::MirrorSourceTask;
pub use topics::{Replication, TopicDiscovery, Topics, offset_syncs_topic};

/// The entry in which the worker passes the names of its internal topics to the connector. It is not a setting for
/// users, and is never stored.
pub const WORKER_TOPICS: &str = "(internal topics of the worker)";

/// The task setting that lists its partitions, as in `orders-0,orders-2`.
pub const ASSIGNED_PARTITIONS: &str = "task.assigned.partitions";
