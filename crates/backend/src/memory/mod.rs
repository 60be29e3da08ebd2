//! Implements the in-memory backend. It provides named clusters that last until the process exits, and is meant for
//! tests and for a quickstart without Kafka.
//!
//! It behaves like Kafka as far as callers can observe: ordering, offset gaps at transaction markers, isolation and the
//! last stable offset, fencing, compaction, topic auto-creation, and the rejection of keyless records in compacted
//! topics. It has no replication, retention, access control or transaction timeouts. Every wait ends with a wakeup or a
//! tokio timer, so tests can pause time.

mod admin;
mod cluster;
mod faults;
mod log;
mod reader;
#[cfg(test)]
mod tests;
mod transactional;
mod writer;

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use async_trait::async_trait;
use connect_api::TopicPartition;
use parking_lot::Mutex;

use self::admin::MemoryAdmin;
use self::cluster::{Client, Cluster};
pub use self::faults::{Faults, Request};
use self::reader::MemoryReader;
use self::transactional::MemoryTransactionalWriter;
use self::writer::MemoryWriter;
use super::inbox::Inbox;
use super::rules::max_record_bytes;
use super::{
    Backend, ClientSettings, CommittedOffsets, GroupDescription, Isolation, RecordReader, RecordWriter, Result,
    TopicAdmin, TransactionalWriter,
};

static CLUSTERS: LazyLock<Mutex<HashMap<String, Arc<Cluster>>>> = LazyLock::new(Mutex::default);

fn cluster(name: &str) -> Arc<Cluster> {
    let mut clusters = CLUSTERS.lock();
    Arc::clone(clusters.entry(name.to_owned()).or_insert_with(|| Arc::new(Cluster::new(name))))
}

/// Opens the in-memory cluster with this name, creating it on first use.
pub fn open(name: &str) -> Arc<dyn Backend> {
    Arc::new(MemoryBackend { cluster: cluster(name) })
}

/// Returns the fault injection controls of the named cluster.
pub fn faults(name: &str) -> Faults {
    Faults { cluster: cluster(name) }
}

/// Unregisters the named cluster. Open backends keep using it, and the next `open` creates an empty one.
pub fn forget(name: &str) {
    CLUSTERS.lock().remove(name);
}

/// Lets tests trigger operations that a broker would perform in the background or on an operator's command.
pub struct Hooks {
    cluster: Arc<Cluster>,
}

/// Returns the hooks of the named cluster.
pub fn hooks(name: &str) -> Hooks {
    Hooks { cluster: cluster(name) }
}

impl Hooks {
    /// Compacts all partitions of a topic, regardless of its `cleanup.policy`. Keeps the last record of each key, even
    /// if it is a tombstone.
    pub fn compact(&self, topic: &str) {
        let remove_tombstones = false;
        self.compact_with(topic, remove_tombstones);
    }

    /// Compacts and removes tombstones as well, as Kafka does after `delete.retention.ms`.
    pub fn compact_tombstones(&self, topic: &str) {
        let remove_tombstones = true;
        self.compact_with(topic, remove_tombstones);
    }

    fn compact_with(&self, topic: &str, remove_tombstones: bool) {
        if let Some(topic) = self.cluster.lock().topics.get_mut(topic) {
            topic.partitions.iter_mut().for_each(|log| log.compact(remove_tombstones));
        }
    }

    /// Removes the records below `before`, as DeleteRecords and retention do.
    pub fn truncate_before(&self, topic: &str, partition: i32, before: i64) {
        self.with_log(topic, partition, |log| log.truncate_before(before));
    }

    /// Discards the records from offset `from` onwards, as an unclean leader election would.
    pub fn truncate_from(&self, topic: &str, partition: i32, from: i64) {
        self.with_log(topic, partition, |log| log.truncate_from(from));
    }

    /// Adds partitions to a topic until it has `count`.
    pub fn add_partitions_up_to(&self, topic: &str, count: usize) {
        if let Some(topic) = self.cluster.lock().topics.get_mut(topic) {
            topic.partitions.resize_with(count.max(topic.partitions.len()), Default::default);
        }
    }

    fn with_log(&self, topic: &str, partition: i32, change: impl FnOnce(&mut log::PartitionLog)) {
        let partition = TopicPartition::new(topic, partition);
        let mut state = self.cluster.lock();
        if let Some(log) = state.log_mut(&partition) {
            change(log);
        }
        state.wake(topic, partition.partition);
    }

    /// Enables or disables topic auto-creation. It is enabled by default.
    pub fn set_auto_create(&self, on: bool) {
        self.cluster.lock().set_auto_create(on);
    }

    /// Overrides a group's description, for example to simulate members. `None` removes the override.
    pub fn set_group(&self, group: &str, description: Option<GroupDescription>) {
        self.cluster.lock().groups.entry(group.to_owned()).or_default().description = description;
    }
}

struct MemoryBackend {
    cluster: Arc<Cluster>,
}

#[async_trait]
impl Backend for MemoryBackend {
    fn writer(&self, settings: &ClientSettings, max_bytes: usize) -> Result<Arc<dyn RecordWriter>> {
        let max_record_bytes = max_record_bytes(settings)?;
        let mut state = self.cluster.lock();
        state.clients.retain(|_, client| client.strong_count() > 0);
        let existing = state.clients.get(settings).and_then(std::sync::Weak::upgrade);
        let client = match existing.filter(|client| !client.broken.load(std::sync::atomic::Ordering::SeqCst)) {
            Some(client) => client,
            None => {
                let client = Arc::new(Client::default());
                state.clients.insert(settings.clone(), Arc::downgrade(&client));
                client
            }
        };
        let cluster = Arc::clone(&self.cluster);
        Ok(Arc::new(MemoryWriter { cluster, client, inbox: Arc::new(Inbox::new(max_bytes)), max_record_bytes }))
    }

    async fn transactional_writer(
        &self,
        settings: &ClientSettings,
        transactional_id: &str,
        timeout: Duration,
    ) -> Result<Arc<dyn TransactionalWriter>> {
        let max_record_bytes = max_record_bytes(settings)?;
        let cluster = Arc::clone(&self.cluster);
        let writer = MemoryTransactionalWriter::open(cluster, transactional_id, max_record_bytes, timeout).await?;
        Ok(Arc::new(writer))
    }

    fn reader(&self, _settings: &ClientSettings, isolation: Isolation) -> Result<Box<dyn RecordReader>> {
        Ok(Box::new(MemoryReader::new(Arc::clone(&self.cluster), isolation)))
    }

    fn committed_offsets(&self) -> Arc<dyn CommittedOffsets> {
        Arc::new(MemoryAdmin { cluster: Arc::clone(&self.cluster) })
    }

    fn admin(&self) -> Arc<dyn TopicAdmin> {
        Arc::new(MemoryAdmin { cluster: Arc::clone(&self.cluster) })
    }

    /// Supports only other in-memory clusters.
    fn other_cluster(&self, settings: &ClientSettings) -> Option<Arc<dyn Backend>> {
        settings.get("bootstrap.servers")?.strip_prefix("memory:").map(open)
    }
}
