//! Gives the tasks of one connector access to its offsets.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use async_trait::async_trait;
use connect_api::{ConnectError, OffsetStorageReader, SourceOffset, SourcePartition};
use futures_util::future::BoxFuture;

use super::{OffsetEntry, OffsetError, OffsetStore};
use crate::table_notes::NoteWriter;
use connect_backend::ProducerRecord;

/// How long a commit waits for the copy of its offsets in a secondary store.
const COPY_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a write in progress checks whether its lease has been revoked.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The offsets of one connector, as seen by its tasks.
pub struct ConnectorOffsets {
    store: Arc<dyn OffsetStore>,
    connector: String,
    /// Returns the remaining time of the task's lease. `None` if writes need no lease.
    lease_left: Option<Box<dyn Fn() -> Duration + Send + Sync>>,
    notes: NoteWriter,
}

impl ConnectorOffsets {
    pub fn new(store: Arc<dyn OffsetStore>, connector: impl Into<String>) -> ConnectorOffsets {
        let connector: String = connector.into();
        let notes = NoteWriter::new(store.clone(), connector.clone());

        ConnectorOffsets { store, connector, lease_left: None, notes }
    }

    /// Keeps the notes on tables in the worker's store, where every worker sees them, even if the offsets are in a
    /// topic of their own.
    pub fn with_notes_in(self, worker_store: Arc<dyn OffsetStore>) -> ConnectorOffsets {
        ConnectorOffsets { notes: NoteWriter::new(worker_store, self.connector.clone()), ..self }
    }

    pub fn notes(&self) -> &NoteWriter {
        &self.notes
    }

    /// Stores the queued notes on tables. That must precede every offset commit, after which the task would not see the
    /// cause of a mark again.
    pub async fn flush_notes(&self) -> Result<(), OffsetError> {
        if self.notes.is_flushed() {
            return Ok(());
        }

        let flush: BoxFuture<'_, _> = Box::pin(self.notes.flush(self));
        flush.await
    }

    /// For a sink, stores its [destination](crate::destinations), and returns the tables of other sinks there.
    pub async fn share_destination(&self, destination: &str, now_ms: i64) -> Result<Vec<String>, OffsetError> {
        crate::destinations::share(&self.store, self.connector(), destination, now_ms).await
    }

    /// For a sink, returns the [expected topics](crate::expected_topics) of all sources.
    pub fn expected_topics(&self) -> BTreeSet<String> {
        crate::expected_topics::all(&*self.store)
    }

    /// Makes writes end with the task's lease. `lease_left` returns its remaining time.
    pub fn with_lease(self, lease_left: impl Fn() -> Duration + Send + Sync + 'static) -> ConnectorOffsets {
        ConnectorOffsets { lease_left: Some(Box::new(lease_left)), ..self }
    }

    /// Runs `write` for as long as the task has its lease. Cancels it and returns `None` if the lease ends first.
    pub async fn while_leased<T>(&self, write: impl Future<Output = T>) -> Option<T> {
        let Some(lease_left) = &self.lease_left else { return Some(write.await) };
        let lease_end = poll_fn(|_| if lease_left().is_zero() { Poll::Ready(()) } else { Poll::Pending });
        let wake_for_checks = async {
            loop {
                tokio::time::sleep(LEASE_CHECK_INTERVAL).await;
            }
        };

        // The lease is checked before each step of the write.
        tokio::select! {
            biased;
            () = lease_end => None,
            output = write => Some(output),
            () = wake_for_checks => None,
        }
    }

    pub fn connector(&self) -> &str {
        &self.connector
    }

    /// Writes the offsets and waits up to `timeout` for all of them to be stored. The future is boxed, because it
    /// would otherwise enlarge the future of every idle task.
    pub fn write<'a>(
        &'a self,
        entries: &'a [OffsetEntry],
        timeout: Duration,
    ) -> BoxFuture<'a, Result<(), OffsetError>> {
        Box::pin(self.commit(entries, timeout))
    }

    async fn commit(&self, entries: &[OffsetEntry], timeout: Duration) -> Result<(), OffsetError> {
        self.flush_notes().await?;
        self.commit_to(&*self.store, entries, timeout).await
    }

    async fn commit_to(
        &self,
        store: &dyn OffsetStore,
        entries: &[OffsetEntry],
        timeout: Duration,
    ) -> Result<(), OffsetError> {
        // Read the epoch before the lease is checked. Offsets are changed only after the lease has ended, so this
        // cannot be the epoch of a later change.
        let epoch = store.epoch(&self.connector).await?;

        let commit = store.commit(&self.connector, epoch, entries, timeout);
        self.while_leased(commit).await.unwrap_or(Err(OffsetError::LeaseEnded))
    }

    /// Copies committed offsets to the [secondary](OffsetStore::secondary) store, if there is one. A failure is only
    /// logged, because no task resumes from a copy while the original exists.
    pub async fn copy_committed(&self, entries: &[OffsetEntry]) {
        let Some(secondary) = self.store.secondary().filter(|_| !entries.is_empty()) else { return };

        let copy: BoxFuture<'_, _> = Box::pin(self.commit_to(secondary, entries, COPY_TIMEOUT));

        // Reading the epoch has no timeout of its own.
        let error = match tokio::time::timeout(COPY_TIMEOUT, copy).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(elapsed) => elapsed.to_string(),
        };
        tracing::warn!(%error, "failed to copy the committed offsets to the worker's offset topic");
    }

    /// Returns the records that store these offsets, for the caller to write in the same transaction as the data.
    pub async fn records(&self, entries: &[OffsetEntry]) -> Result<Vec<ProducerRecord>, OffsetError> {
        self.flush_notes().await?;

        self.store.records_for_transaction(&self.connector, entries).await?.ok_or_else(|| {
            OffsetError::Transaction(format!("the offsets of connector {} are not stored in a topic", self.connector))
        })
    }

    /// See [`OffsetStore::prepare`].
    pub async fn prepare(&self) -> Result<(), OffsetError> {
        self.store.prepare().await
    }

    /// See [`OffsetStore::await_open_transactions`].
    pub async fn await_open_transactions(&self, timeout: Duration) -> Result<(), OffsetError> {
        self.store.await_open_transactions(timeout).await
    }
}

#[async_trait]
impl OffsetStorageReader for ConnectorOffsets {
    async fn offsets(&self, partitions: &[SourcePartition]) -> connect_api::Result<Vec<Option<SourceOffset>>> {
        self.store.read(&self.connector, partitions).await.map_err(|error| read_error(&self.connector, error))
    }

    async fn all_offsets(&self) -> connect_api::Result<Vec<(SourcePartition, SourceOffset)>> {
        self.store.all(&self.connector).await.map_err(|error| read_error(&self.connector, error))
    }
}

fn read_error(connector: &str, error: OffsetError) -> ConnectError {
    let message = format!("the source offsets of connector {connector} could not be read");
    let wrapped = if error.is_retriable() { ConnectError::retriable(message) } else { ConnectError::fatal(message) };
    wrapped.caused_by(error)
}
