//! Implements MirrorMaker 2, which copies topics and consumer group offsets from a *source* cluster to a *target*
//! cluster. Class names, settings, offsets and internal topics match Apache Kafka's, so either implementation can
//! continue where the other stopped.
//!
//! * `source` copies records. It also writes *offset syncs*, which say where the copy of a record was stored.
//! * [`translation`] uses the offset syncs and the records themselves to find the copy of a source offset.
//! * `checkpoint` translates the offsets of consumer groups, and writes them as *checkpoints*.
//! * `heartbeat` writes a record at a fixed interval.
//!
//! The worker's producer writes the records that the tasks return, unless a source task copies whole batches with the
//! settings of that producer. All other requests use the plugin's own [`clients`].

mod background;
mod checkpoint;
pub mod clients;
mod connection_test;
mod connector;
mod creation;
pub mod dedicated;
mod definition;
mod filter;
pub mod formats;
mod heartbeat;
mod link;
pub mod migration;
mod offsets;
mod policy;
mod removed_settings;
mod settings;
mod source;
#[cfg(test)]
mod testing;
pub mod translation;

use connect_api::Plugin;

pub use connect_mirror_batches::{Controls, Permission};
use connector::{Kind, MirrorConnector};
pub use source::{ASSIGNED_PARTITIONS, BatchHost, BatchSetup, Gate, MirrorSourceTask, WORKER_TOPICS, Worker};

pub const SOURCE_CONNECTOR: &str = "org.apache.kafka.connect.mirror.MirrorSourceConnector";
pub const CHECKPOINT_CONNECTOR: &str = "org.apache.kafka.connect.mirror.MirrorCheckpointConnector";
pub const HEARTBEAT_CONNECTOR: &str = "org.apache.kafka.connect.mirror.MirrorHeartbeatConnector";

/// The plugins of this crate.
pub const PLUGINS: &[Plugin] = &[
    Plugin::source(
        SOURCE_CONNECTOR,
        || Box::new(MirrorConnector::new(Kind::Source)),
        "org.apache.kafka.connect.mirror.MirrorSourceTask",
        || Box::new(source::MirrorSourceTask::default()),
    ),
    Plugin::source(
        CHECKPOINT_CONNECTOR,
        || Box::new(MirrorConnector::new(Kind::Checkpoint)),
        "org.apache.kafka.connect.mirror.MirrorCheckpointTask",
        || Box::new(checkpoint::MirrorCheckpointTask::default()),
    ),
    Plugin::source(
        HEARTBEAT_CONNECTOR,
        || Box::new(MirrorConnector::new(Kind::Heartbeat)),
        "org.apache.kafka.connect.mirror.MirrorHeartbeatTask",
        || Box::new(heartbeat::MirrorHeartbeatTask::default()),
    ),
];

/// Returns the current time in milliseconds since the epoch.
fn now_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |elapsed| elapsed.as_millis() as i64)
}
