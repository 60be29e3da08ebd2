//! Provides the backends, which store topics and committed offsets, and the traits through which the worker accesses
//! them.
//!
//! Other crates use only the traits and do not depend on a specific implementation. `kafka` is the only module that
//! uses the Kafka client. `embedded` stores records in a directory, for a single process without Kafka. `memory` keeps
//! everything in memory for tests, with the same ordering, compaction and failure semantics. The conformance suite in
//! tests/it/backend.rs covers all three.

pub mod embedded;
mod error;
mod group_fallback;
mod in_transactions;
mod inbox;
pub mod kafka;
pub mod memory;
mod packed;
pub mod partitioner;
mod record;
mod rules;
mod striped;
mod topic_rules;
mod traits;
mod transaction;
mod weight_limit;

use std::sync::Arc;

pub use connect_api::TopicPartition;

pub use error::{BackendError, NOT_KAFKA_PROTOCOL, Result, reports_auth_failure};
pub use group_fallback::{TransientOffsets, with_group_fallbacks};
pub use in_transactions::pipelined_writer;
pub use packed::{BlockAllocator, PackedRecords};
pub use record::{Ack, ConsumerRecord, Header, ProducerRecord, ReadBatch};
pub use striped::divert_topics;
pub use topic_rules::{TopicRules, Verdict};
pub use traits::{
    Backend, BrokersDescription, ClientSettings, CommittedOffsets, FoundTopic, GroupActivity, GroupDescription,
    Isolation, NewTopic, OffsetAndMetadata, PartitionLeader, RecordReader, RecordWriter, SendPermit, SettingSource,
    StartOffset, TopicAcl, TopicAdmin, TopicDescription, TopicOperation, TopicRights, TopicSetting, TopicSettings,
    TransactionalWriter,
};
pub use weight_limit::WeightLimit;

/// Returns `false` if `bootstrap_servers` names an embedded store that does not exist yet, and which [`open`] would
/// create. Returns `true` for all other backends, without contacting any broker.
pub fn exists(bootstrap_servers: &str) -> bool {
    bootstrap_servers.strip_prefix("embedded:").is_none_or(|directory| embedded::is_store(directory.as_ref()))
}

/// Returns whether the backend is private to the process that opens it, so that no other process can write to it.
pub fn is_single_process(bootstrap_servers: &str) -> bool {
    matches!(bootstrap_servers.split_once(':'), Some(("memory" | "embedded", _)))
}

/// Opens the backend that `bootstrap.servers` names: `memory:NAME`, `embedded:DIR` or Kafka brokers.
pub fn open(bootstrap_servers: &str, settings: &ClientSettings) -> Result<Arc<dyn Backend>> {
    match bootstrap_servers.split_once(':') {
        Some(("memory", name)) => Ok(memory::open(name)),
        Some(("embedded", directory)) => embedded::open(std::path::Path::new(directory)),
        _ => kafka::open(bootstrap_servers, settings),
    }
}
