//! Implements compare-and-append, which writes records that were checked against the whole log, provided that no other
//! transactional write comes in between.
//!
//! All writers share one transactional id. Taking it over fences every other writer, whose commit then fails. A
//! successful commit therefore proves that no other transaction was written between the check and the commit.
//!
//! A worker that writes under a lease is not fenced, so a transaction also checks for leases before it commits.
//!
//! The *write lock* is an advisory queue in which workers wait for their turn to take over the id. A commit is *in
//! doubt* if its response was lost. A *delegated* write is one that this worker performs for another worker. A record
//! is *folded* once it has been applied to the in-memory state.

use std::any::Any;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::transaction_support::TransactionSupport;
use super::{LogError, TopicLog, WriteLock};
use connect_backend::{
    Backend, BackendError, ClientSettings, Isolation, ProducerRecord, RecordReader, TransactionalWriter,
};
use connect_failpoints::Failpoint;

/// Timeout for a compare-and-append once the worker has the write lock.
pub const COMPARE_AND_APPEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Overall timeout, including the time spent waiting for other workers.
const CONTENDED_TIMEOUT: Duration = Duration::from_secs(25);

/// Timeout for waiting on this worker's other transactions.
const LOCAL_LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of attempts per compare-and-append. Each fenced attempt means that another worker was writing.
const MAX_ATTEMPTS: u32 = 100;

/// Upper bound of the random delay after the first failed attempt. Doubles after each further attempt, up to
/// [`MAX_BACKOFF`].
const MIN_BACKOFF: Duration = Duration::from_millis(50);

/// Longest wait between two attempts.
const MAX_BACKOFF: Duration = Duration::from_millis(800);

/// How long to wait for another writer's open transaction before aborting it. A live writer needs only tens of
/// milliseconds, and fencing it would just make it retry.
const OPEN_TRANSACTION_GRACE: Duration = Duration::from_millis(500);

/// Upper bound of the random delay between checks of an open transaction.
const OPEN_TRANSACTION_POLL_INTERVAL: Duration = Duration::from_millis(40);

/// Minimum time allowed for an abort, or for reading back a committed record, even after the overall deadline.
const MIN_FINAL_STEP_TIMEOUT: Duration = Duration::from_secs(1);

/// Delay before the first test of whether transactions have become available. Doubles up to [`MAX_TEST_INTERVAL`].
const MIN_TEST_INTERVAL: Duration = Duration::from_secs(1);

/// Longest wait between two such tests.
const MAX_TEST_INTERVAL: Duration = Duration::from_secs(60);

/// An error from a compare-and-append. The variant shows whether the records were written.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CheckedWriteError<E> {
    /// The check rejected the write. Nothing was written.
    #[error("{0}")]
    Rejected(E),
    /// Nothing was written.
    #[error("nothing was written: {0}")]
    NotWritten(LogError),
    /// The commit was still in flight at the deadline.
    #[error("the write may or may not have been committed: {0}")]
    Unknown(LogError),
    /// The records were committed, but this worker has not read them back yet.
    #[error("the write was committed, but reading it back failed: {0}")]
    NotReadBack(LogError),
}

impl CheckedWriteError<Infallible> {
    /// Converts the error to any rejection type `E`.
    pub fn widen<E>(self) -> CheckedWriteError<E> {
        match self {
            CheckedWriteError::Rejected(never) => match never {},
            CheckedWriteError::NotWritten(error) => CheckedWriteError::NotWritten(error),
            CheckedWriteError::Unknown(error) => CheckedWriteError::Unknown(error),
            CheckedWriteError::NotReadBack(error) => CheckedWriteError::NotReadBack(error),
        }
    }
}

/// The shared transactional id and this worker's writer for it.
pub struct Transactions {
    backend: Arc<dyn Backend>,
    settings: ClientSettings,
    id: String,
    /// Fetches the high watermark, which a `read_committed` reader cannot see.
    high_watermark_reader: tokio::sync::Mutex<Box<dyn RecordReader>>,
    /// The writer, which is kept between calls. A call takes it out of the mutex while using it, so that a cancelled
    /// call does not leave an open transaction for the next call.
    writer: tokio::sync::Mutex<Option<HeldWriter>>,
    /// Counts possible aborts, both from taking over the id and from this worker's own failed transactions.
    aborts: watch::Sender<u64>,
    /// Whether this worker can use the id.
    pub(crate) support: TransactionSupport,
}

/// This worker's writer, which holds the id unless it has since been fenced.
struct HeldWriter {
    writer: Arc<dyn TransactionalWriter>,
    /// Whether every record written under the id, by earlier writers or by this one, has been read. If so, the state is
    /// complete unless another writer has taken over the id, which the next commit reveals.
    caught_up: bool,
    /// The offset at which the next transaction starts if only the marker of this writer's last one precedes it.
    expected_offset: Option<i64>,
}

impl HeldWriter {
    fn new(writer: Arc<dyn TransactionalWriter>) -> HeldWriter {
        HeldWriter { writer, caught_up: false, expected_offset: None }
    }
}

/// The writes of one transaction. Each method may be called several times.
pub trait TransactionBatch: Send {
    /// Adds newly queued writes to the batch. If the check rejects such a write, that is reported only once the state
    /// is known to be complete: either the log has been read to the end, or the commit has succeeded.
    fn add_queued_writes(&mut self);

    /// Returns whether to take over the id even if there is nothing to write.
    fn acquires_transactional_id(&self) -> bool;

    /// Checks the writes against the current state and returns the records to write.
    fn records(&mut self) -> Vec<ProducerRecord>;

    /// Returns the records of other workers' delegated writes, which follow the records from the last call to
    /// [`TransactionBatch::records`].
    fn delegated_writes(&mut self) -> Vec<ProducerRecord>;

    /// Returns whether the records read so far show a write lease that was held at the last call to
    /// [`TransactionBatch::records`], or requested since.
    fn conflicts_with_lease(&mut self) -> bool;
}

/// The result of one attempt. The lists hold the partition and offset of each record written to this topic.
enum AttemptOutcome {
    Done(Vec<(i32, i64)>),
    /// Nothing was written, because another writer took over the id or a retriable error occurred.
    Retry(BackendError),
    /// The commit may have happened.
    InDoubt(Vec<(i32, i64)>, BackendError),
    Failed(CheckedWriteError<Infallible>),
}

impl Transactions {
    /// Creates the handle. `id` is `connect-cluster-<group.id>`, the same id that the Java leader uses. The writer is
    /// opened on first use.
    pub fn new(
        backend: Arc<dyn Backend>,
        writer_settings: ClientSettings,
        reader_settings: &ClientSettings,
        id: impl Into<String>,
    ) -> Result<Transactions, BackendError> {
        let high_watermark_reader =
            tokio::sync::Mutex::new(backend.reader(reader_settings, Isolation::ReadUncommitted)?);
        let empty_slot = tokio::sync::Mutex::default();
        let id = id.into();
        Ok(Transactions {
            backend,
            settings: writer_settings,
            support: TransactionSupport::new(&id),
            id,
            high_watermark_reader,
            writer: empty_slot,
            aborts: watch::Sender::default(),
        })
    }

    /// Takes over the id and records whether that is possible.
    async fn open_writer(&self, timeout: Duration) -> Result<Arc<dyn TransactionalWriter>, BackendError> {
        let timeout = self.support.limit_first_attempt(timeout);
        let opened = self.backend.transactional_writer(&self.settings, &self.id, timeout).await;
        opened.inspect_err(|error| self.support.record_open_failure(error))
    }

    /// Whenever transactions are unavailable, keeps trying to commit `test_record` until that succeeds. Obtaining the
    /// id is not enough, because some services grant it and then reject the transaction. Never returns.
    pub(crate) async fn retry_while_unavailable(&self, test_record: ProducerRecord) {
        loop {
            self.support.wait_until_unavailable().await;
            for attempt in 0.. {
                tokio::time::sleep(connect_backoff::exponential(MIN_TEST_INTERVAL, attempt, MAX_TEST_INTERVAL)).await;
                match self.commit_test_record(&test_record).await {
                    Ok(()) => break,
                    Err(error) => tracing::debug!(%error, "transactions are still unavailable"),
                }
            }
            self.support.record_commit();
        }
    }

    async fn commit_test_record(&self, record: &ProducerRecord) -> Result<(), BackendError> {
        let writer = self.open_writer(COMPARE_AND_APPEND_TIMEOUT).await?;
        self.record_possible_abort();
        writer.begin()?;
        let deadline = Instant::now() + COMPARE_AND_APPEND_TIMEOUT;
        let committed = match send_before(&*writer, std::slice::from_ref(record), deadline).await {
            Ok(_) => writer.commit(COMPARE_AND_APPEND_TIMEOUT).await,
            Err(error) => Err(error),
        };
        if committed.is_err() {
            // Best effort. Otherwise the transaction blocks readers until it is taken over or times out.
            _ = writer.abort(MIN_FINAL_STEP_TIMEOUT).await;
        }
        committed
    }

    /// Returns whether this worker appears to hold the id.
    pub fn has_writer(&self) -> bool {
        match self.writer.try_lock() {
            Ok(slot) => slot.is_some(),
            // The writer is in use or about to be.
            Err(_) => true,
        }
    }

    /// Opens connections ahead of the next takeover, while other workers may still hold the write lock. The connections
    /// stay open while the returned value is kept.
    fn preconnect(&self) -> Option<Box<dyn Any + Send>> {
        self.backend.prepare_transactions(&self.settings, &self.id)
    }

    /// Returns a receiver that changes whenever a transaction may have been aborted.
    pub fn aborts(&self) -> watch::Receiver<u64> {
        self.aborts.subscribe()
    }

    fn record_possible_abort(&self) {
        self.aborts.send_modify(|aborts| *aborts += 1);
    }

    /// Takes over the id from its current holder. This aborts a dead writer's transaction, so readers can see the
    /// records after it.
    pub async fn take_over(&self, timeout: Duration) -> Result<(), BackendError> {
        let locked = tokio::time::timeout(LOCAL_LOCK_TIMEOUT, self.writer.lock()).await;
        let timeout_error = |_| BackendError::Retriable("timed out waiting for this worker's other writes".into());
        let mut writer = locked.map_err(timeout_error)?;
        *writer = None;
        self.record_possible_abort();
        let deadline = Instant::now() + timeout;
        loop {
            match self.open_writer(remaining(deadline)).await {
                // The broker returns retriable errors while it completes the previous transaction.
                Err(
                    BackendError::Retriable(_) | BackendError::Fenced(_) | BackendError::NoTransactionCoordinator(_),
                ) if Instant::now() + MIN_BACKOFF < deadline => {}
                opened => {
                    *writer = Some(HeldWriter::new(opened?));
                    return Ok(());
                }
            }
            tokio::time::sleep(MIN_BACKOFF).await;
        }
    }
}

impl TopicLog {
    /// Takes the records from `batch` once the whole log has been folded, and writes them in one transaction, followed
    /// by the tombstones of `write_lock`. Retries if another writer intervenes. Returns the partition and offset of
    /// each record once they have been folded, or an empty list if there was nothing to write.
    ///
    /// The batch may include records for other topics, provided that at least one record is for this topic. This method
    /// does not wait for the records of other topics to be read, and does not return their offsets.
    pub async fn compare_and_append(
        &self,
        transactions: &Transactions,
        write_lock: &mut WriteLock,
        batch: &mut impl TransactionBatch,
    ) -> Result<Vec<(i32, i64)>, CheckedWriteError<Infallible>> {
        let timeout_error = |timeout| self.shared.timeout_error("a compare-and-append", timeout);
        let slot = tokio::time::timeout(LOCAL_LOCK_TIMEOUT, transactions.writer.lock()).await;
        let mut slot = slot.map_err(|_| CheckedWriteError::NotWritten(timeout_error(LOCAL_LOCK_TIMEOUT)))?;
        let started_at = Instant::now();
        let (mut deadline, mut in_doubt) = (started_at + COMPARE_AND_APPEND_TIMEOUT, None);
        // The deadline is extended for contention with other workers, but not for unresponsive brokers.
        let mut extend_deadline = true;
        slot.take_if(|_| !write_lock.may_reuse_writer());
        for attempt in 1..=MAX_ATTEMPTS {
            if let Some(offsets) = self.resolve_in_doubt(&mut in_doubt, deadline).await {
                let committed = true;
                write_lock.finish_write(self, committed).await;
                return self.await_read_back(offsets, deadline).await;
            }
            let _open_connections = slot.is_none().then(|| transactions.preconnect());
            if slot.is_none() {
                if !self.acquire_or_withdraw(write_lock, batch, in_doubt.is_some()).await {
                    return Ok(Vec::new());
                }
                if extend_deadline {
                    deadline = (Instant::now() + COMPARE_AND_APPEND_TIMEOUT).min(started_at + CONTENDED_TIMEOUT);
                }
                if in_doubt.is_none() && self.has_nothing_to_write(write_lock, batch, deadline).await {
                    write_lock.release(self).await;
                    return Ok(Vec::new());
                }
            }
            let release_records: Vec<_> =
                write_lock.release_records().iter().map(|record| record.encode(self.topic())).collect();
            let outcome = self
                .acquire_and_attempt(transactions, &mut slot, batch, &release_records, &mut in_doubt, deadline)
                .await;
            let error = match outcome {
                AttemptOutcome::Done(offsets) => {
                    write_lock.finish_write(self, !offsets.is_empty()).await;
                    let offsets = self.await_read_back(offsets, deadline).await?;
                    if let Some(held_writer) = &mut *slot {
                        held_writer.caught_up = true;
                        held_writer.expected_offset = offsets.last().map(|(_, last)| last + 2);
                    }
                    return Ok(offsets);
                }
                AttemptOutcome::Failed(error) => {
                    // Do not keep other workers waiting for a write that has failed.
                    write_lock.release(self).await;
                    return Err(error);
                }
                AttemptOutcome::Retry(error) => error,
                AttemptOutcome::InDoubt(offsets, error) => {
                    in_doubt = Some(offsets);
                    error
                }
            };
            extend_deadline = matches!(error, BackendError::Fenced(_));
            let backoff = connect_backoff::exponential(MIN_BACKOFF, attempt - 1, MAX_BACKOFF).mul_f64(fastrand::f64());
            if Instant::now() + backoff >= deadline || attempt == MAX_ATTEMPTS {
                let error = self.shared.backend_error(error);
                return Err(if in_doubt.is_some() {
                    CheckedWriteError::Unknown(error)
                } else {
                    CheckedWriteError::NotWritten(error)
                });
            }
            tracing::debug!(topic = %self.shared.topic, %error, attempt, "retrying compare-and-append");
            tokio::time::sleep(backoff).await;
        }
        Err(CheckedWriteError::NotWritten(timeout_error(COMPARE_AND_APPEND_TIMEOUT)))
    }

    /// Waits for the write lock. Returns `false` if this worker has left the queue instead, because its own writes have
    /// become unnecessary. The caller must not run the checks again in that case.
    ///
    /// Delegated writes do not count. A busy group always has some, so every waiter would take over the id.
    async fn acquire_or_withdraw(
        &self,
        write_lock: &mut WriteLock,
        batch: &mut impl TransactionBatch,
        is_in_doubt: bool,
    ) -> bool {
        let waiting_since = Instant::now();
        let is_needed = || {
            if is_in_doubt {
                return true;
            }

            batch.add_queued_writes();
            batch.acquires_transactional_id() || !batch.records().is_empty()
        };
        if write_lock.acquire(self, waiting_since, is_needed).await {
            return true;
        }

        if self.read_to_end(COMPARE_AND_APPEND_TIMEOUT).await.is_ok() && batch.records().is_empty() {
            write_lock.withdraw(self).await;
            return false;
        }

        write_lock.acquire(self, waiting_since, || true).await
    }

    /// Tries to resolve an in-doubt commit from the log, and returns the offsets if it was committed. A
    /// `read_committed` reader passes an offset only once the outcome of its transaction is known. This avoids taking
    /// over the id, which would disrupt other writers.
    async fn resolve_in_doubt(
        &self,
        in_doubt: &mut Option<Vec<(i32, i64)>>,
        deadline: Instant,
    ) -> Option<Vec<(i32, i64)>> {
        let (partition, offset) = *in_doubt.as_ref()?.first()?;
        self.read_to_end(remaining(deadline)).await.ok()?;
        if self.position(partition) <= offset {
            return None;
        }
        in_doubt.take().filter(|_| self.was_recently_read((partition, offset)))
    }

    /// Returns whether the batch has nothing to write, now that this worker has the write lock and has read the other
    /// workers' records. The caller must not run the checks again afterwards, because they might then return records
    /// that would never be written.
    async fn has_nothing_to_write(
        &self,
        write_lock: &WriteLock,
        batch: &mut impl TransactionBatch,
        deadline: Instant,
    ) -> bool {
        batch.add_queued_writes();
        // Check the current state first, because reading to the end takes as long as a transaction.
        !write_lock.release_records().is_empty()
            && !batch.acquires_transactional_id()
            && all_records(batch, &[]).is_empty()
            && self.read_to_end(remaining(deadline)).await.is_ok()
            && all_records(batch, &[]).is_empty()
    }

    /// Makes one attempt, which also resolves an in-doubt commit if the attempt reaches the end of the log. Keeps the
    /// writer if it still holds the id.
    async fn acquire_and_attempt(
        &self,
        transactions: &Transactions,
        slot: &mut Option<HeldWriter>,
        batch: &mut impl TransactionBatch,
        release_records: &[ProducerRecord],
        in_doubt: &mut Option<Vec<(i32, i64)>>,
        deadline: Instant,
    ) -> AttemptOutcome {
        let outcome = match self.acquire_writer(transactions, slot.take(), deadline).await {
            Err(error) if matches!(error, BackendError::Rejected(_)) || transactions.support.is_unavailable() => {
                let error = self.shared.backend_error(error);
                // An earlier attempt may have been committed. If so, the caller must not write the batch again.
                AttemptOutcome::Failed(match in_doubt {
                    Some(_) => CheckedWriteError::Unknown(error),
                    None => CheckedWriteError::NotWritten(error),
                })
            }
            Err(error) => AttemptOutcome::Retry(error),
            Ok(held_writer) => {
                let outcome = self.attempt(&held_writer, batch, release_records, in_doubt.take(), deadline).await;
                if matches!(outcome, AttemptOutcome::Done(_)) {
                    *slot = Some(HeldWriter::new(held_writer.writer));
                }
                outcome
            }
        };
        if !matches!(outcome, AttemptOutcome::Done(_)) {
            transactions.record_possible_abort();
        }
        outcome
    }

    async fn acquire_writer(
        &self,
        transactions: &Transactions,
        existing: Option<HeldWriter>,
        deadline: Instant,
    ) -> Result<HeldWriter, BackendError> {
        match existing {
            Some(held_writer) => Ok(held_writer),
            None => {
                self.await_open_transaction(transactions, deadline).await?;
                transactions.record_possible_abort();
                let writer = transactions.open_writer(remaining(deadline)).await?;
                Ok(HeldWriter::new(writer))
            }
        }
    }

    /// If an open transaction blocks this reader below the high watermark, returns the offset of its first record.
    pub(crate) async fn blocked_at(
        &self,
        transactions: &Transactions,
        timeout: Duration,
    ) -> Result<Option<i64>, BackendError> {
        // The reader also aims for these offsets, which the next holder of the id must reach before it writes.
        let stable = match self.end_offsets(timeout).await {
            Ok(ends) => ends.offsets,
            Err(LogError::Backend { error, .. }) => return Err(error),
            Err(error) => return Err(BackendError::Retriable(error.to_string())),
        };

        let high = transactions.high_watermark_reader.lock().await.end_offsets(&self.partitions, timeout).await?;
        Ok(stable.iter().zip(&high).find(|(stable, high)| stable < high).map(|(stable, _)| *stable))
    }

    /// Waits briefly for another writer's open transaction to finish.
    async fn await_open_transaction(&self, transactions: &Transactions, deadline: Instant) -> Result<(), BackendError> {
        let grace_end = Instant::now() + OPEN_TRANSACTION_GRACE;
        while Instant::now() < grace_end.min(deadline)
            && self.blocked_at(transactions, remaining(deadline)).await?.is_some()
        {
            tokio::time::sleep(OPEN_TRANSACTION_POLL_INTERVAL.mul_f64(fastrand::f64())).await;
        }
        Ok(())
    }

    /// Reads to the end, runs the checks and writes the records.
    ///
    /// `in_doubt` holds the offsets of an earlier attempt whose commit may have succeeded. The id has been taken over
    /// since then, so that transaction is now either committed or aborted. It was committed if the reader has delivered
    /// its records.
    ///
    /// A writer that is caught up skips the read, which would take tens of milliseconds right after a transaction. This
    /// is safe because the commit fails if another transaction was written in between. If there is nothing to commit,
    /// no commit would reveal such a transaction, so the writer still has to read.
    async fn attempt(
        &self,
        held_writer: &HeldWriter,
        batch: &mut impl TransactionBatch,
        release_records: &[ProducerRecord],
        in_doubt: Option<Vec<(i32, i64)>>,
        deadline: Instant,
    ) -> AttemptOutcome {
        // Do not add writes to an in-doubt batch. If it was committed, its offsets are distributed over its writes in
        // order, and an added write would have none.
        if in_doubt.is_none() {
            batch.add_queued_writes();
        }
        if held_writer.caught_up {
            let records = all_records(batch, release_records);
            if !records.is_empty() {
                return self.write(held_writer, batch, &records, deadline).await;
            }
        }
        if let Err(error) = self.read_to_end(remaining(deadline)).await {
            return match (in_doubt, error) {
                (Some(offsets), LogError::Backend { error, .. }) => AttemptOutcome::InDoubt(offsets, error),
                (Some(_), error) => AttemptOutcome::Failed(CheckedWriteError::Unknown(error)),
                (None, LogError::Backend { error, .. }) if error.is_retriable() => AttemptOutcome::Retry(error),
                (None, error) => AttemptOutcome::Failed(CheckedWriteError::NotWritten(error)),
            };
        }
        if let Some(offsets) = in_doubt
            && offsets.first().is_some_and(|location| self.was_recently_read(*location))
        {
            return AttemptOutcome::Done(offsets);
        }
        let records = all_records(batch, release_records);
        if records.is_empty() {
            return AttemptOutcome::Done(Vec::new());
        }
        self.write(held_writer, batch, &records, deadline).await
    }

    async fn write(
        &self,
        held_writer: &HeldWriter,
        batch: &mut impl TransactionBatch,
        records: &[ProducerRecord],
        deadline: Instant,
    ) -> AttemptOutcome {
        let writer = &*held_writer.writer;
        if batch.conflicts_with_lease() {
            return self.lease_conflict();
        }
        Failpoint::TransactionSend.hit();
        let sent = match writer.begin() {
            Ok(()) => send_before(writer, records, deadline).await,
            Err(error) => Err(error),
        };
        let located = match sent {
            Ok(locations) => records.iter().zip(locations),
            Err(error) => return self.abort_and_classify(writer, error, deadline).await,
        };
        let offsets: Vec<_> =
            located.filter(|(record, _)| self.is_for_this_topic(record)).map(|(_, location)| location).collect();
        // A worker whose lease request follows these records cannot read it back until the transaction has ended. A
        // request that precedes them is visible once the reader has reached them.
        if let Some(&(partition, first)) = offsets.first()
            && held_writer.expected_offset != Some(first)
            && let Err(error) = self.wait_until_folded(partition, first - 1, remaining(deadline)).await
        {
            self.abort(writer, deadline).await;
            return AttemptOutcome::Failed(CheckedWriteError::NotWritten(error));
        }
        if batch.conflicts_with_lease() {
            self.abort(writer, deadline).await;
            return self.lease_conflict();
        }
        self.commit(writer, offsets, deadline).await
    }

    fn lease_conflict(&self) -> AttemptOutcome {
        let error = BackendError::Retriable("another worker is writing under a lease".into());
        AttemptOutcome::Failed(CheckedWriteError::NotWritten(self.shared.backend_error(error)))
    }

    pub(crate) fn is_for_this_topic(&self, record: &ProducerRecord) -> bool {
        *record.topic == *self.topic()
    }

    async fn commit(
        &self,
        writer: &dyn TransactionalWriter,
        offsets: Vec<(i32, i64)>,
        deadline: Instant,
    ) -> AttemptOutcome {
        Failpoint::TransactionCommit.hit();
        match writer.commit(remaining(deadline)).await {
            Ok(()) => {
                Failpoint::TransactionCommitted.hit();
                AttemptOutcome::Done(offsets)
            }
            Err(error @ BackendError::Rejected(_)) => self.abort_and_classify(writer, error, deadline).await,
            // The brokers may have committed the transaction even though the client abandoned it.
            Err(error @ BackendError::Abortable(_)) => {
                self.abort(writer, deadline).await;
                AttemptOutcome::InDoubt(offsets, error)
            }
            // Even a fenced commit is in doubt: the client resends the commit if the response is lost, and only the
            // resent request may have been fenced.
            Err(error) => AttemptOutcome::InDoubt(offsets, error),
        }
    }

    async fn abort_and_classify(
        &self,
        writer: &dyn TransactionalWriter,
        error: BackendError,
        deadline: Instant,
    ) -> AttemptOutcome {
        if !matches!(error, BackendError::Fenced(_) | BackendError::Fatal(_)) {
            self.abort(writer, deadline).await;
        }
        match error {
            BackendError::Rejected(_) => {
                AttemptOutcome::Failed(CheckedWriteError::NotWritten(self.shared.backend_error(error)))
            }
            error => AttemptOutcome::Retry(error),
        }
    }

    /// Tries to abort the transaction. If that fails, the next takeover of the id aborts it.
    async fn abort(&self, writer: &dyn TransactionalWriter, deadline: Instant) {
        if let Err(error) = writer.abort(remaining(deadline).max(MIN_FINAL_STEP_TIMEOUT)).await {
            let topic = &*self.shared.topic;
            tracing::debug!(topic, %error, "cannot abort the transaction; the next writer will abort it");
        }
    }

    async fn await_read_back(
        &self,
        offsets: Vec<(i32, i64)>,
        deadline: Instant,
    ) -> Result<Vec<(i32, i64)>, CheckedWriteError<Infallible>> {
        for (partition, offset) in &offsets {
            let waited =
                self.wait_until_folded(*partition, *offset, remaining(deadline).max(MIN_FINAL_STEP_TIMEOUT)).await;
            waited.map_err(CheckedWriteError::NotReadBack)?;
        }
        Ok(offsets)
    }
}

/// Returns the records of a transaction. The write lock's tombstones are added only if there is something else to
/// write.
fn all_records(batch: &mut impl TransactionBatch, release_records: &[ProducerRecord]) -> Vec<ProducerRecord> {
    let mut records = batch.records();
    records.extend(batch.delegated_writes());
    if !records.is_empty() {
        records.extend_from_slice(release_records);
    }
    records
}

async fn send_before(
    writer: &dyn TransactionalWriter,
    records: &[ProducerRecord],
    deadline: Instant,
) -> Result<Vec<(i32, i64)>, BackendError> {
    let sent = tokio::time::timeout_at(deadline, writer.send(records)).await;
    sent.unwrap_or_else(|_| Err(BackendError::Retriable("the records were not acknowledged in time".into())))
}

fn remaining(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}
