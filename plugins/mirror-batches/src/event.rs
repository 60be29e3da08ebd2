//! Defines what the client reports. A partition is named by its index in the list that the client was created with.

use std::time::Instant;

use crate::Batch;

/// A place in a source partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The next offset to read.
    pub next: i64,
    /// The leader epoch of the offset before `next`, or of a later one.
    pub leader_epoch: Option<i32>,
}

/// The events of one partition come in the order of its log, except that `Fetched` runs ahead.
#[derive(Debug)]
pub enum Event {
    /// Batches were read and queued.
    Fetched {
        partition: usize,
        records: u64,
        /// The offset after them.
        next: i64,
        first: Batch,
        /// The timestamp of the partition's oldest batch that is not stored.
        oldest_timestamp: i64,
    },
    /// All in-sync replicas of the target have this batch and all earlier ones.
    Stored {
        partition: usize,
        batch: Batch,
        /// The offset of the first copy, if the broker has reported it. The others follow without gaps.
        remote_offset: Option<i64>,
    },
    /// The target no longer has copies that it acknowledged before this source offset.
    CopiesLost { partition: usize, offset: i64 },
    /// Everything up to the end of the source partition is stored.
    CaughtUp { partition: usize, position: Position },
    /// The partition was removed or has failed. It has no further events unless it is added again.
    Ended { partition: usize, failure: Option<Failure> },
    /// What has held up reading and writing the longest. Sent each second, until both are `None`.
    Obstacles { reading: Option<Obstacle>, writing: Option<Obstacle> },
    /// The client was paused or cut off from a partition. Its requests identify topics by name, so it cannot tell
    /// whether one was recreated meanwhile, and waits for [`Client::resume`](crate::Client::resume).
    Interrupted,
    /// A cluster lacks something that this client needs. All partitions have ended, and this is the last event.
    Unsupported(String),
}

/// Why a partition cannot be copied beyond its last stored record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The source partition does not exist.
    Missing,
    /// The position is not in the source log.
    OutOfRange,
    /// The source log diverges from what was read, at this offset if that is known.
    Truncated(Option<i64>),
    /// The source's brokers respond with a permanent error.
    Unreadable(String),
    /// The batch at this offset fails its checksum or cannot be decoded.
    Damaged { offset: i64, cause: String },
    /// The target does not accept the record with this source offset.
    Rejected { offset: i64, reason: String },
}

/// A wait that the client expects to end by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle {
    pub partition: usize,
    pub since: Instant,
    pub cause: String,
}
