//! Stores source offsets. This module defines the [`OffsetStore`] trait, which [`TopicOffsetStore`] implements.

mod connector_offsets;
mod state;
mod topic;

use std::time::Duration;

use async_trait::async_trait;
use connect_api::{FieldMap, SourceOffset, SourcePartition};

use super::offset_fences::{ChangeScope, Epoch};
use super::offset_file::OffsetFileError;
use super::topic_log::LogError;
use super::topics::TopicError;
use connect_backend::ProducerRecord;

pub use self::connector_offsets::ConnectorOffsets;
pub(crate) use self::state::{Change, OffsetState};
pub use self::topic::TopicOffsetStore;

/// How long a read may wait for all earlier writes to be read back.
pub const OFFSET_READ_TIMEOUT: Duration = Duration::from_secs(60);

/// An error from reading or writing offsets.
#[derive(Debug, Clone, thiserror::Error)]
pub enum OffsetError {
    /// A task supplied a partition or offset that cannot be encoded. Nothing was written.
    #[error("connector {connector}: {what} cannot be stored: {reason}")]
    Unstorable {
        connector: String,
        /// `a source partition` or `a source offset`.
        what: &'static str,
        reason: String,
    },
    /// Reading or writing the topic failed. Some of the offsets may have been stored.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The connector's dedicated offset topic cannot be created, or is unsuitable.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// Reading or writing the offset file of a standalone worker failed.
    #[error(transparent)]
    File(#[from] OffsetFileError),
    /// The offsets belong to a transaction that was not committed.
    #[error("{0}")]
    Transaction(String),
    /// The write was given up. Some of the offsets may have been stored.
    #[error("the task's lease ended before its offsets were stored")]
    LeaseEnded,
}

impl OffsetError {
    /// Returns whether the same call may succeed later.
    pub fn is_retriable(&self) -> bool {
        match self {
            OffsetError::LeaseEnded => true,
            OffsetError::File(error) => error.is_retriable(),
            OffsetError::Log(error) => error.is_retriable(),
            OffsetError::Topic(error) => error.is_retriable(),
            OffsetError::Unstorable { .. } | OffsetError::Transaction(_) => false,
        }
    }
}

/// A source partition and its offset. `None` deletes the offset.
pub type OffsetEntry = (SourcePartition, Option<SourceOffset>);

/// Stores the offsets of source connectors.
#[async_trait]
pub trait OffsetStore: Send + Sync {
    /// Writes the offsets and waits up to `timeout` for all of them to be stored.
    async fn write(&self, connector: &str, entries: &[OffsetEntry], timeout: Duration) -> Result<(), OffsetError>;

    /// Returns the connector's epoch, as far as it has been read; see [`super::offset_fences`]. The defaults of this
    /// and the next three methods suit stores that no write can reach late.
    async fn epoch(&self, _connector: &str) -> Result<Epoch, OffsetError> {
        Ok(0)
    }

    /// Like [`OffsetStore::write`], but has no effect on partitions whose offsets were changed after `epoch`.
    async fn commit(
        &self,
        connector: &str,
        _epoch: Epoch,
        entries: &[OffsetEntry],
        timeout: Duration,
    ) -> Result<(), OffsetError> {
        self.write(connector, entries, timeout).await
    }

    /// Like [`OffsetStore::write`], but also fences the commits that began earlier. No task may be running.
    async fn change(
        &self,
        connector: &str,
        entries: &[OffsetEntry],
        _scope: ChangeScope,
        timeout: Duration,
    ) -> Result<(), OffsetError> {
        self.write(connector, entries, timeout).await
    }

    /// Like [`OffsetStore::records_for_transaction`], for the records of [`OffsetStore::change`].
    async fn records_for_change(
        &self,
        connector: &str,
        entries: &[OffsetEntry],
        _scope: ChangeScope,
    ) -> Result<Option<Vec<ProducerRecord>>, OffsetError> {
        self.records_for_transaction(connector, entries).await
    }

    /// Returns the offset of each partition, in the given order. Reflects all writes that completed before the call.
    async fn read(
        &self,
        connector: &str,
        partitions: &[SourcePartition],
    ) -> Result<Vec<Option<SourceOffset>>, OffsetError>;

    /// Returns all of a connector's offsets, reflecting all writes that completed before the call. A partition stored
    /// under several keys is returned once.
    async fn all(&self, connector: &str) -> Result<Vec<(SourcePartition, SourceOffset)>, OffsetError>;

    /// Like [`OffsetStore::all`], but returns at once what has been read so far. Only a worker's own store supports it.
    fn cached(&self, _connector: &str) -> Vec<(SourcePartition, SourceOffset)> {
        Vec::new()
    }

    /// Returns the offsets of [`OffsetStore::cached`] whose partitions match.
    fn cached_matching(
        &self,
        connector: &str,
        is_match: &dyn Fn(&FieldMap) -> bool,
    ) -> Vec<(SourcePartition, SourceOffset)> {
        self.cached(connector).into_iter().filter(|(partition, _)| is_match(partition)).collect()
    }

    /// Returns one of the offsets of [`OffsetStore::cached`].
    fn cached_offset(&self, connector: &str, partition: &SourcePartition) -> Option<SourceOffset> {
        self.cached(connector).into_iter().find(|(stored, _)| stored == partition).map(|(_, offset)| offset)
    }

    /// Opens the underlying storage if it is not open yet. Without this call, the storage is opened on first use.
    async fn prepare(&self) -> Result<(), OffsetError> {
        Ok(())
    }

    /// Returns the store that gets a copy of each offset after it has been committed to this one.
    fn secondary(&self) -> Option<&dyn OffsetStore> {
        None
    }

    /// Returns whether the offsets are in a different cluster from the worker's topics or need a different login, and
    /// so cannot be part of the same transactions.
    fn is_in_other_cluster(&self) -> bool {
        false
    }

    /// Returns the records that store these offsets, for the caller to write in its own transaction on the same
    /// cluster. Returns `None` if the offsets are not stored in a topic.
    async fn records_for_transaction(
        &self,
        _connector: &str,
        _entries: &[OffsetEntry],
    ) -> Result<Option<Vec<ProducerRecord>>, OffsetError> {
        Ok(None)
    }

    /// Waits up to `timeout` until all earlier writes are committed or aborted and have been read. The other methods do
    /// not see records after an open transaction.
    async fn await_open_transactions(&self, _timeout: Duration) -> Result<(), OffsetError> {
        Ok(())
    }
}
