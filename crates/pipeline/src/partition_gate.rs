//! Defines how a source task that can rewind a single source partition handles the records that Kafka rejects.
//!
//! A rejected record normally fails its task. A task with a [`PartitionGate`] has only that record's source partition
//! *suspended*: the record and the later ones of its partition are withdrawn, and the partition's offset stays before
//! them. The task reads them again when it wants to retry, so it retains no records. Its other partitions continue.

use std::sync::Arc;

use connect_api::FieldMap;
use connect_backend::{ProducerRecord, TopicRules};
use futures_util::future::BoxFuture;

/// Whether compression makes a record fit that is too large for its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompressedFit {
    /// The record is too large anyway, or the producer must not compress it.
    Never,
    /// The producer compresses, and the record should fit.
    Now,
    /// The producer of the task's next run will compress, and the record should then fit.
    AfterRestart,
}

/// The task's side of the suspensions. The methods are called from any thread, and must not block.
pub trait PartitionGate: Send + Sync {
    /// Returns what a topic accepts, if that is known. A record that breaks these rules is never sent.
    fn rules(&self, topic: &str) -> Option<Arc<TopicRules>>;

    /// Called for a record that exceeds its topic's limit of `max_bytes` uncompressed.
    fn fit_by_compression(&self, _record: &ProducerRecord, _max_bytes: usize) -> CompressedFit {
        CompressedFit::Never
    }

    /// Suspends a source partition. The record with this offset is the first one that was withdrawn.
    fn suspend(&self, partition: &FieldMap, offset: &FieldMap, reason: &str);

    /// Returns whether a source partition is suspended. The task may end a suspension only within `poll`, once it has
    /// gone back to the withdrawn record.
    fn is_suspended(&self, partition: &FieldMap) -> bool;

    /// Returns `true` once after a suspension has ended. The partition's next record is then stored before any other is
    /// sent, because it may well be rejected again.
    fn take_retry(&self, partition: &FieldMap) -> bool;

    /// Reports the source partition of a record that Kafka rejected in a transaction. The transaction is lost, so the
    /// task restarts, and its next run should begin with this partition suspended.
    fn blame(&self, partition: &FieldMap, reason: &str);

    /// Called before the last commit of a task. If the task also writes to Kafka itself, it must start no more writes,
    /// and return a future that ends once it has advanced the offsets of the writes in flight.
    fn finish_own_writes(&self) -> Option<BoxFuture<'static, ()>> {
        None
    }
}
