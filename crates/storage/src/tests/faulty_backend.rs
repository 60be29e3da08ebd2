//! Provides a backend wrapper for tests that injects slow or unresponsive transactional writers and lagging readers.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use async_trait::async_trait;

use super::*;
use connect_backend::{
    BackendError, CommittedOffsets, ProducerRecord, ReadBatch, RecordReader, RecordWriter, Result, StartOffset,
    TopicAdmin, TopicPartition, TransactionalWriter,
};

/// The actual outcome of a commit whose response was lost.
#[derive(Clone, Copy, PartialEq)]
pub enum CommitOutcome {
    /// The commit never reached the brokers.
    Lost,
    Committed,
    /// The commit completes when the next writer takes over the transactional id.
    CommittedLate,
}

/// Makes the next `remaining` commits report a timeout.
pub struct InDoubtCommits {
    pub outcome: CommitOutcome,
    /// The writer whose commit completes late.
    pub late_writer: tokio::sync::Mutex<Option<Arc<dyn TransactionalWriter>>>,
    pub remaining: AtomicUsize,
    /// Whether to report the commit as fenced, as if the id had been taken over before the client resent the commit.
    pub fenced: bool,
}

pub struct FaultyBackend {
    pub inner: Arc<dyn Backend>,
    pub in_doubt: Option<Arc<InDoubtCommits>>,
    /// Maximum random delay added to each transactional writer call.
    pub delay: Duration,
    /// Delay added to each read.
    pub read_delay: Duration,
    /// Whether the principal is denied read access.
    pub denies_reads: bool,
    /// Delay before a reader from `reader`, but not one from `shared_reader`, learns that it has reached the end of a
    /// partition, as when brokers delay empty fetch responses.
    pub end_delay: Duration,
    /// Delay added to each takeover of a transactional id.
    pub take_over_delay: Duration,
    /// Whether the principal is denied all transactional ids.
    pub denies_transactions: Arc<AtomicBool>,
    /// The error with which every takeover of a transactional id fails.
    pub take_over_error: Arc<parking_lot::Mutex<Option<BackendError>>>,
    pub takeovers: Arc<AtomicUsize>,
    /// Counts the transactions that failed because another writer had taken over the id.
    pub fenced: Arc<AtomicUsize>,
    pub end_offset_requests: Arc<AtomicUsize>,
    pub next_end_offset_request_hangs: Arc<AtomicBool>,
}

impl FaultyBackend {
    pub fn new(inner: Arc<dyn Backend>) -> FaultyBackend {
        FaultyBackend {
            inner,
            in_doubt: None,
            delay: Duration::ZERO,
            read_delay: Duration::ZERO,
            denies_reads: false,
            end_delay: Duration::ZERO,
            take_over_delay: Duration::ZERO,
            denies_transactions: Arc::default(),
            take_over_error: Arc::default(),
            takeovers: Arc::default(),
            fenced: Arc::default(),
            end_offset_requests: Arc::default(),
            next_end_offset_request_hangs: Arc::default(),
        }
    }
}

#[async_trait]
impl Backend for FaultyBackend {
    fn writer(&self, settings: &ClientSettings, max_bytes: usize) -> Result<Arc<dyn RecordWriter>> {
        self.inner.writer(settings, max_bytes)
    }

    async fn transactional_writer(
        &self,
        settings: &ClientSettings,
        id: &str,
        timeout: Duration,
    ) -> Result<Arc<dyn TransactionalWriter>> {
        if self.denies_transactions.load(Ordering::Relaxed) {
            return Err(BackendError::TransactionalIdAuthorization("no".into()));
        }
        tokio::time::sleep(self.take_over_delay).await;
        if let Some(error) = self.take_over_error.lock().clone() {
            return Err(error);
        }
        if let Some(in_doubt) = &self.in_doubt
            && let Some(late_writer) = in_doubt.late_writer.lock().await.take()
        {
            late_writer.commit(timeout).await?;
        }
        self.takeovers.fetch_add(1, Ordering::Relaxed);
        let inner = self.inner.transactional_writer(settings, id, timeout).await?;
        Ok(Arc::new(FaultyWriter {
            inner,
            in_doubt: self.in_doubt.clone(),
            delay: self.delay,
            fenced: self.fenced.clone(),
        }))
    }

    fn reader(&self, settings: &ClientSettings, isolation: Isolation) -> Result<Box<dyn RecordReader>> {
        Ok(Box::new(LaggingReader {
            inner: self.inner.reader(settings, isolation)?.into(),
            delay: self.read_delay,
            denies_reads: self.denies_reads,
            end_delay: self.end_delay,
            held_back_ends: Vec::new(),
            positions: HashMap::new(),
            next_end_offset_request_hangs: self.next_end_offset_request_hangs.clone(),
            end_offset_requests: self.end_offset_requests.clone(),
        }))
    }

    fn shared_reader(&self, settings: &ClientSettings, isolation: Isolation) -> Result<Box<dyn RecordReader>> {
        FaultyBackend {
            end_delay: Duration::ZERO,
            end_offset_requests: self.end_offset_requests.clone(),
            ..FaultyBackend::new(self.inner.clone())
        }
        .reader(settings, isolation)
    }

    fn committed_offsets(&self) -> Arc<dyn CommittedOffsets> {
        self.inner.committed_offsets()
    }

    fn admin(&self) -> Arc<dyn TopicAdmin> {
        self.inner.admin()
    }
}

struct LaggingReader {
    /// The mutex is needed because a reader is `Send` but not `Sync`, and two of the trait's async methods take
    /// `&self`.
    inner: tokio::sync::Mutex<Box<dyn RecordReader>>,
    delay: Duration,
    denies_reads: bool,
    end_delay: Duration,
    held_back_ends: Vec<(TopicPartition, i64)>,
    /// The offset after the last record read from each partition.
    positions: HashMap<TopicPartition, i64>,
    next_end_offset_request_hangs: Arc<AtomicBool>,
    end_offset_requests: Arc<AtomicUsize>,
}

impl LaggingReader {
    fn hold_back_ends(&mut self, batch: &mut ReadBatch) {
        for record in &batch.records {
            self.positions.insert(batch.partition(record).clone(), record.offset + 1);
        }
        if batch.records.is_empty() && batch.ends.is_empty() {
            batch.ends.append(&mut self.held_back_ends);
        } else if !batch.ends.is_empty() {
            self.held_back_ends = std::mem::take(&mut batch.ends);
        }
    }
}

#[async_trait]
impl RecordReader for LaggingReader {
    fn assign(&mut self, partitions: &[(TopicPartition, StartOffset)]) -> Result<()> {
        self.inner.get_mut().assign(partitions)
    }

    fn add(&mut self, partitions: &[(TopicPartition, StartOffset)]) -> Result<()> {
        self.inner.get_mut().add(partitions)
    }

    fn remove(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.inner.get_mut().remove(partitions)
    }

    fn pause(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.inner.get_mut().pause(partitions)
    }

    fn resume(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.inner.get_mut().resume(partitions)
    }

    async fn seek(&mut self, offsets: &[(TopicPartition, i64)]) -> Result<()> {
        self.inner.get_mut().seek(offsets).await
    }

    async fn read(&mut self, batch: &mut ReadBatch, max_records: usize, max_wait: Duration) -> Result<()> {
        tokio::time::sleep(self.delay).await;
        if self.denies_reads {
            return Err(BackendError::Rejected("no ACL".into()));
        }
        if self.end_delay.is_zero() {
            return self.inner.get_mut().read(batch, max_records, max_wait).await;
        }
        self.inner.get_mut().read(batch, max_records, self.end_delay).await?;
        self.hold_back_ends(batch);
        Ok(())
    }

    fn position(&self, partition: &TopicPartition) -> Option<i64> {
        match self.end_delay.is_zero() {
            true => self.inner.try_lock().ok()?.position(partition),
            false => self.positions.get(partition).copied(),
        }
    }

    async fn end_offsets(&self, partitions: &[TopicPartition], timeout: Duration) -> Result<Vec<i64>> {
        self.end_offset_requests.fetch_add(1, Ordering::Relaxed);
        if self.next_end_offset_request_hangs.swap(false, Ordering::Relaxed) {
            tokio::time::sleep(timeout).await;
            return Err(BackendError::Retriable("timed out".into()));
        }
        self.inner.lock().await.end_offsets(partitions, timeout).await
    }

    async fn beginning_offsets(&self, partitions: &[TopicPartition], timeout: Duration) -> Result<Vec<i64>> {
        self.inner.lock().await.beginning_offsets(partitions, timeout).await
    }
}

struct FaultyWriter {
    inner: Arc<dyn TransactionalWriter>,
    in_doubt: Option<Arc<InDoubtCommits>>,
    delay: Duration,
    fenced: Arc<AtomicUsize>,
}

impl FaultyWriter {
    fn count_fenced(&self, error: &BackendError) {
        self.fenced.fetch_add(usize::from(matches!(error, BackendError::Fenced(_))), Ordering::Relaxed);
    }

    async fn delay(&self) {
        tokio::time::sleep(self.delay.mul_f64(fastrand::f64())).await;
    }
}

#[async_trait]
impl TransactionalWriter for FaultyWriter {
    fn begin(&self) -> Result<()> {
        self.inner.begin()
    }

    async fn send(&self, records: &[ProducerRecord]) -> Result<Vec<(i32, i64)>> {
        self.delay().await;
        self.inner.send(records).await.inspect_err(|error| self.count_fenced(error))
    }

    async fn send_offsets(&self, group: &str, offsets: &[(TopicPartition, i64)]) -> Result<()> {
        self.inner.send_offsets(group, offsets).await
    }

    async fn commit(&self, timeout: Duration) -> Result<()> {
        self.delay().await;
        if let Some(in_doubt) = &self.in_doubt
            && in_doubt.remaining.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok()
        {
            match in_doubt.outcome {
                CommitOutcome::Lost => {}
                CommitOutcome::Committed => self.inner.commit(timeout).await?,
                CommitOutcome::CommittedLate => *in_doubt.late_writer.lock().await = Some(self.inner.clone()),
            }
            return Err(match in_doubt.fenced {
                true => BackendError::Fenced("no response to the commit, and another writer holds the id".into()),
                false => BackendError::Retriable("no response to the commit".into()),
            });
        }
        self.inner.commit(timeout).await.inspect_err(|error| self.count_fenced(error))
    }

    async fn abort(&self, timeout: Duration) -> Result<()> {
        self.inner.abort(timeout).await
    }
}
