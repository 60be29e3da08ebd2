//! Stores the offsets of a connector that has a dedicated offset topic (Java: `ConnectorOffsetBackingStore`).
//!
//! Offsets are written to the dedicated topic. If a source partition has no offset there, the connector resumes
//! from any older offset in the worker's topic. Deleting an offset deletes it from both topics.
//!
//! The dedicated topic is in the cluster that the connector writes to, which may differ from the worker's cluster.
//!
//! Java additionally copies each committed offset to the worker's topic, which is optional here. A frozen worker could
//! make such a copy late, and so restore an offset that has been deleted in the meantime. A store that makes copies
//! therefore applies each offset change, with its [fences](super::offset_fences), to both topics.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use connect_api::{Props, SourceOffset, SourcePartition};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::offset_fences::{ChangeScope, Epoch};
use super::offset_records::canonical_bytes;
use super::offset_store::{OffsetEntry, OffsetError, OffsetStore, TopicOffsetStore};
use connect_backend::ProducerRecord;

/// Timeout for deleting offsets from the worker's topic when one transaction cannot cover both topics.
const DELETE_TIMEOUT: Duration = Duration::from_secs(10);

/// Opens the topic, creating it if necessary.
pub type OpenTopic = Box<dyn Fn() -> BoxFuture<'static, Result<Arc<TopicOffsetStore>, OffsetError>> + Send + Sync>;

/// The open dedicated offset topics. All users of a topic share one store, so the topic is read only once.
#[derive(Default)]
pub struct DedicatedTopicCache(Mutex<HashMap<TopicKey, Arc<Slot>>>);

/// The client settings for the topic's cluster, including credentials, and the topic name.
type TopicKey = (Props, String);

/// The cache entry of one topic. The mutex prevents concurrent opens of a topic. The weak reference expires when the
/// store has no users left.
type Slot = tokio::sync::Mutex<Weak<TopicOffsetStore>>;

impl DedicatedTopicCache {
    /// Returns the store for `topic` in the cluster that `client` connects to. Runs `open` if the store is not open
    /// yet, or if its log reports data loss.
    pub async fn get(
        &self,
        client: &Props,
        topic: &str,
        open: impl Future<Output = Result<TopicOffsetStore, OffsetError>>,
    ) -> Result<Arc<TopicOffsetStore>, OffsetError> {
        let slot = self.slot((client.clone(), topic.to_owned()));
        let mut cached = slot.lock().await;
        if let Some(store) = cached.upgrade().filter(|store| !store.log().is_lost()) {
            return Ok(store);
        }
        let store = Arc::new(open.await?);
        *cached = Arc::downgrade(&store);
        Ok(store)
    }

    /// Returns the slot for `key`, and removes unused slots.
    fn slot(&self, key: TopicKey) -> Arc<Slot> {
        let mut slots = self.0.lock();
        slots.retain(|_, slot| {
            Arc::strong_count(slot) > 1 || slot.try_lock().is_ok_and(|store| store.strong_count() > 0)
        });
        slots.entry(key).or_default().clone()
    }
}

/// An offset store that writes to a dedicated topic and falls back to the worker's topic for reads. That topic is its
/// [secondary](OffsetStore::secondary) store, so the offsets outlast the removal of `offsets.storage.topic`.
pub struct DedicatedOffsetStore {
    open: OpenTopic,
    /// Keeps the topic open, so that it is not read again from the beginning.
    cached_store: Mutex<Option<Arc<TopicOffsetStore>>>,
    worker_offsets: Arc<dyn OffsetStore>,
    in_other_cluster: bool,
}

impl DedicatedOffsetStore {
    /// Creates a store that opens its topic on first use. `in_other_cluster` is set if the worker's transactions cannot
    /// include the topic, because it is in another cluster or is written with another login.
    pub fn new(open: OpenTopic, worker_offsets: Arc<dyn OffsetStore>, in_other_cluster: bool) -> Self {
        DedicatedOffsetStore { open, cached_store: Mutex::default(), worker_offsets, in_other_cluster }
    }

    async fn dedicated_store(&self) -> Result<Arc<TopicOffsetStore>, OffsetError> {
        let cached_store = self.cached_store.lock().clone();
        if let Some(dedicated) = cached_store.filter(|dedicated| !dedicated.log().is_lost()) {
            return Ok(dedicated);
        }
        let dedicated = (self.open)().await?;
        *self.cached_store.lock() = Some(dedicated.clone());
        Ok(dedicated)
    }

    /// Applies the deletions in `entries` to the worker's topic. This must happen before the offsets are deleted from
    /// the dedicated topic, or else the older offsets in the worker's topic would take effect again.
    async fn delete_from_worker_topic(
        &self,
        connector: &str,
        entries: &[OffsetEntry],
        timeout: Duration,
    ) -> Result<(), OffsetError> {
        let deletions = deletions(entries);
        if deletions.is_empty() { Ok(()) } else { self.worker_offsets.write(connector, &deletions, timeout).await }
    }

    /// Returns the records with which a transaction on the dedicated topic deletes offsets from the worker's topic. If
    /// that topic is in another cluster, deletes them now instead. Returns `None` if the worker has no offset topic.
    async fn worker_topic_deletions(
        &self,
        connector: &str,
        entries: &[OffsetEntry],
    ) -> Result<Option<Vec<ProducerRecord>>, OffsetError> {
        if self.in_other_cluster {
            self.delete_from_worker_topic(connector, entries, DELETE_TIMEOUT).await?;
            return Ok(Some(Vec::new()));
        }
        self.worker_offsets.records_for_transaction(connector, &deletions(entries)).await
    }

    /// Like [`Self::worker_topic_deletions`], for an offset change.
    async fn worker_topic_change(
        &self,
        connector: &str,
        entries: &[OffsetEntry],
        scope: ChangeScope,
    ) -> Result<Option<Vec<ProducerRecord>>, OffsetError> {
        if self.in_other_cluster {
            self.worker_offsets.change(connector, entries, scope, DELETE_TIMEOUT).await?;
            return Ok(Some(Vec::new()));
        }

        self.worker_offsets.records_for_change(connector, entries, scope).await
    }
}

/// Returns the entries that delete an offset.
fn deletions(entries: &[OffsetEntry]) -> Vec<OffsetEntry> {
    entries.iter().filter(|(_, offset)| offset.is_none()).cloned().collect()
}

#[async_trait]
impl OffsetStore for DedicatedOffsetStore {
    async fn write(&self, connector: &str, entries: &[OffsetEntry], timeout: Duration) -> Result<(), OffsetError> {
        let dedicated = self.dedicated_store().await?;
        self.delete_from_worker_topic(connector, entries, timeout).await?;
        dedicated.write(connector, entries, timeout).await
    }

    async fn epoch(&self, connector: &str) -> Result<Epoch, OffsetError> {
        self.dedicated_store().await?.epoch(connector).await
    }

    async fn commit(
        &self,
        connector: &str,
        epoch: Epoch,
        entries: &[OffsetEntry],
        timeout: Duration,
    ) -> Result<(), OffsetError> {
        let dedicated = self.dedicated_store().await?;
        self.delete_from_worker_topic(connector, entries, timeout).await?;
        dedicated.commit(connector, epoch, entries, timeout).await
    }

    async fn change(
        &self,
        connector: &str,
        entries: &[OffsetEntry],
        scope: ChangeScope,
        timeout: Duration,
    ) -> Result<(), OffsetError> {
        let dedicated = self.dedicated_store().await?;
        self.worker_offsets.change(connector, entries, scope, timeout).await?;
        dedicated.change(connector, entries, scope, timeout).await
    }

    async fn records_for_change(
        &self,
        connector: &str,
        entries: &[OffsetEntry],
        scope: ChangeScope,
    ) -> Result<Option<Vec<ProducerRecord>>, OffsetError> {
        let dedicated = self.dedicated_store().await?;
        let Some(mut records) = self.worker_topic_change(connector, entries, scope).await? else { return Ok(None) };
        records.extend(dedicated.change_records(connector, entries, scope).await?);
        Ok(Some(records))
    }

    async fn read(
        &self,
        connector: &str,
        partitions: &[SourcePartition],
    ) -> Result<Vec<Option<SourceOffset>>, OffsetError> {
        let offsets = self.dedicated_store().await?.read(connector, partitions).await?;
        if offsets.iter().all(Option::is_some) {
            return Ok(offsets);
        }
        let worker_offsets = self.worker_offsets.read(connector, partitions).await?;
        Ok(offsets.into_iter().zip(worker_offsets).map(|(offset, fallback)| offset.or(fallback)).collect())
    }

    async fn all(&self, connector: &str) -> Result<Vec<(SourcePartition, SourceOffset)>, OffsetError> {
        let mut all = self.dedicated_store().await?.all(connector).await?;
        // The default is never used: a source partition that was read from the topic can always be encoded.
        let canonical_key =
            |(partition, _): &(SourcePartition, SourceOffset)| canonical_bytes(partition).unwrap_or_default();
        let dedicated_keys: HashSet<Bytes> = all.iter().map(canonical_key).collect();
        let worker_offsets = self.worker_offsets.all(connector).await?;
        all.extend(worker_offsets.into_iter().filter(|entry| !dedicated_keys.contains(&canonical_key(entry))));
        Ok(all)
    }

    async fn records_for_transaction(
        &self,
        connector: &str,
        entries: &[OffsetEntry],
    ) -> Result<Option<Vec<ProducerRecord>>, OffsetError> {
        let dedicated = self.dedicated_store().await?;
        let Some(mut records) = self.worker_topic_deletions(connector, entries).await? else { return Ok(None) };
        records.extend(dedicated.records(connector, entries)?);
        Ok(Some(records))
    }

    async fn prepare(&self) -> Result<(), OffsetError> {
        self.dedicated_store().await.map(drop)
    }

    fn secondary(&self) -> Option<&dyn OffsetStore> {
        Some(&*self.worker_offsets)
    }

    fn is_in_other_cluster(&self) -> bool {
        self.in_other_cluster
    }

    async fn await_open_transactions(&self, timeout: Duration) -> Result<(), OffsetError> {
        self.dedicated_store().await?.await_open_transactions(timeout).await?;
        self.worker_offsets.await_open_transactions(timeout).await
    }
}
