//! Implements the offset store on the offset topic.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use connect_api::{FieldMap, SourceOffset, SourcePartition};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::state::OffsetState;
use super::{OFFSET_READ_TIMEOUT, OffsetEntry, OffsetError, OffsetStore};
use crate::abort_repair::repair_each_key;
use crate::offset_fences::{ChangeScope, Epoch, epoch_in, with_epoch};
use crate::topic_log::{Fold, LogError, LogSettings, TopicLog, home_partition};
use connect_backend::{Backend, ClientSettings, Isolation, ProducerRecord, ReadBatch};

struct OffsetFold(Arc<Mutex<OffsetState>>);

#[async_trait]
impl Fold for OffsetFold {
    async fn fold(&mut self, batch: &ReadBatch, positions: &[i64]) {
        let mut state = self.0.lock();
        for record in &batch.records {
            let Some(key) = &record.key else { continue };
            let source = batch.partition(record);
            if !state.should_apply(key, record.value.as_ref(), source.partition, home_partition(key, positions.len())) {
                continue;
            }
            if let Err(error) = state.apply(record.offset, key, record.value.as_ref(), epoch_in(&record.headers)) {
                tracing::warn!(topic = %source.topic, partition = source.partition, "{error}");
            }
        }
    }
}

/// An offset store backed by the offset topic (Java: `KafkaOffsetBackingStore`).
pub struct TopicOffsetStore {
    log: TopicLog,
    state: Arc<Mutex<OffsetState>>,
    backend: Arc<dyn Backend>,
    reader: ClientSettings,
}

impl TopicOffsetStore {
    /// Reads the topic to the end, then keeps following it.
    pub async fn open(
        backend: Arc<dyn Backend>,
        topic: &str,
        settings: LogSettings,
    ) -> Result<TopicOffsetStore, LogError> {
        let state = Arc::<Mutex<OffsetState>>::default();
        let reader = settings.reader.clone();
        let log = TopicLog::open(backend.clone(), topic, settings, OffsetFold(state.clone())).await?;
        Ok(TopicOffsetStore { log, state, backend, reader })
    }

    /// Returns the underlying log, which reports positions, end offsets and data loss.
    pub fn log(&self) -> &TopicLog {
        &self.log
    }

    /// Returns the records that store these offsets.
    pub fn records(&self, connector: &str, entries: &[OffsetEntry]) -> Result<Vec<ProducerRecord>, OffsetError> {
        let state = self.state.lock();
        let mut records = Vec::with_capacity(entries.len());
        for (key, value) in state.changes(connector, entries)? {
            let tombstone = |partition| ProducerRecord {
                partition: Some(partition),
                ..ProducerRecord::keyed(self.log.topic(), key.clone(), None)
            };
            records.extend(state.obsolete_partitions(&key, value.as_ref()).map(tombstone));
            records.push(ProducerRecord::keyed(self.log.topic(), key, value));
        }
        Ok(records)
    }

    /// Returns the records that store these offsets in a new epoch, and the fences against earlier commits.
    pub(crate) async fn change_records(
        &self,
        connector: &str,
        entries: &[OffsetEntry],
        scope: ChangeScope,
    ) -> Result<Vec<ProducerRecord>, OffsetError> {
        self.log.read_to_end(OFFSET_READ_TIMEOUT).await?;
        let (epoch, fences, hidden) = {
            let state = self.state.lock();
            (state.epoch(connector).saturating_add(1), state.fences(connector, entries, scope), state.hidden(connector))
        };

        // Java and older releases ignore the fences, so remove the late commits that they hide.
        let mut records = self.records(connector, &hidden)?;
        records.extend(self.records(connector, entries)?);

        for (kind, entries) in fences {
            records.extend(self.records(&kind.name(connector), &entries)?);
        }
        Ok(with_epoch(records, epoch))
    }

    /// For each source partition whose last offset was aborted, appends the committed offset again, for Java workers
    /// without exactly-once support. There must be no concurrent writers. Returns the number of records written.
    pub async fn repair_aborted(&self, stall_timeout: Duration) -> Result<usize, LogError> {
        repair_each_key(&*self.backend, &self.reader, &self.log, stall_timeout).await
    }

    /// Returns the high watermark of each partition, which includes open transactions.
    async fn high_watermarks(&self, timeout: Duration) -> Result<Vec<i64>, LogError> {
        let failed = |error| LogError::Backend { topic: self.log.topic().into(), error };
        let reader = self.backend.shared_reader(&self.reader, Isolation::ReadUncommitted).map_err(failed)?;
        reader.end_offsets(self.log.partitions(), timeout).await.map_err(failed)
    }
}

#[async_trait]
impl OffsetStore for TopicOffsetStore {
    async fn write(&self, connector: &str, entries: &[OffsetEntry], timeout: Duration) -> Result<(), OffsetError> {
        let records = self.records(connector, entries)?;
        self.log.append(records, timeout).await?;
        Ok(())
    }

    async fn epoch(&self, connector: &str) -> Result<Epoch, OffsetError> {
        Ok(self.state.lock().epoch(connector))
    }

    async fn commit(
        &self,
        connector: &str,
        epoch: Epoch,
        entries: &[OffsetEntry],
        timeout: Duration,
    ) -> Result<(), OffsetError> {
        let records = with_epoch(self.records(connector, entries)?, epoch);
        self.log.append(records, timeout).await?;
        Ok(())
    }

    async fn change(
        &self,
        connector: &str,
        entries: &[OffsetEntry],
        scope: ChangeScope,
        timeout: Duration,
    ) -> Result<(), OffsetError> {
        let records = self.change_records(connector, entries, scope).await?;
        self.log.append(records, timeout).await?;
        Ok(())
    }

    async fn records_for_change(
        &self,
        connector: &str,
        entries: &[OffsetEntry],
        scope: ChangeScope,
    ) -> Result<Option<Vec<ProducerRecord>>, OffsetError> {
        self.change_records(connector, entries, scope).await.map(Some)
    }

    async fn read(
        &self,
        connector: &str,
        partitions: &[SourcePartition],
    ) -> Result<Vec<Option<SourceOffset>>, OffsetError> {
        // Fail early, without waiting for the log, if a source partition cannot be encoded.
        self.state.lock().offsets(connector, partitions)?;
        self.log.read_to_end(OFFSET_READ_TIMEOUT).await?;
        self.state.lock().offsets(connector, partitions)
    }

    async fn all(&self, connector: &str) -> Result<Vec<(SourcePartition, SourceOffset)>, OffsetError> {
        self.log.read_to_end(OFFSET_READ_TIMEOUT).await?;
        Ok(self.state.lock().all(connector))
    }

    fn cached(&self, connector: &str) -> Vec<(SourcePartition, SourceOffset)> {
        self.state.lock().all(connector)
    }

    fn cached_matching(
        &self,
        connector: &str,
        is_match: &dyn Fn(&FieldMap) -> bool,
    ) -> Vec<(SourcePartition, SourceOffset)> {
        self.state.lock().matching(connector, is_match)
    }

    fn cached_offset(&self, connector: &str, partition: &SourcePartition) -> Option<SourceOffset> {
        self.state.lock().offsets(connector, std::slice::from_ref(partition)).ok()?.pop()?
    }

    async fn records_for_transaction(
        &self,
        connector: &str,
        entries: &[OffsetEntry],
    ) -> Result<Option<Vec<ProducerRecord>>, OffsetError> {
        self.records(connector, entries).map(Some)
    }

    async fn await_open_transactions(&self, timeout: Duration) -> Result<(), OffsetError> {
        let deadline = Instant::now() + timeout;
        for (partition, end) in (0_i32..).zip(self.high_watermarks(timeout).await?) {
            if self.log.position(partition) < end {
                let remaining = deadline.saturating_duration_since(Instant::now());
                self.log.wait_until_folded(partition, end - 1, remaining).await?;
            }
        }
        Ok(())
    }
}
