//! Batches a worker's checked writes into transactions. A checked write appends records to the config topic only if its
//! check accepts the current state. Writes that arrive during a transaction, or while the worker waits for the write
//! lock (the transactional id that all workers share), are committed together in the next transaction.
//!
//! A transaction may also contain delegated writes, which other workers have asked the lock holder to perform.
//!
//! If transactions are unavailable, or another worker is using a write lease, the batch is written under a lease.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::cluster_state::ClusterState;
use super::delegated_writes::{CheckedBatch, DelegatedWrites, WriteCheck, WriteOutcome};
use super::lease_appender::LeaseAppender;
use super::topic_log::{CheckedWriteError, IdleAction, LogError, TopicLog, TransactionBatch, Transactions, WriteLock};
use super::write_lease::{IdleMark, LeaseLog, WriteLeases, needs_transaction, wait_for_open_leases, write_under_lease};
use connect_backend::{BackendError, ProducerRecord};

/// Capacity of the write queue. When it is full, callers wait.
const WRITE_QUEUE_CAPACITY: usize = 1024;

/// Maximum number of writes per transaction.
const MAX_BATCH_WRITES: usize = 64;

/// Timeout for a write, including the time spent in the queue.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for checking whether the topic is readable after a transaction has failed.
const READ_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a write that needs a transaction keeps waiting for write leases to end.
const LEASE_WAIT_TIMEOUT: Duration = Duration::from_secs(15);

/// The longest random delay before each such wait.
const LEASE_WAIT_JITTER: Duration = Duration::from_millis(200);

struct QueuedWrite {
    check: WriteCheck,
    /// Whether to acquire the transactional id even if there is nothing to write.
    acquires_transactional_id: bool,
    reply: oneshot::Sender<WriteOutcome>,
}

impl QueuedWrite {
    /// Returns whether the caller is still waiting. If not, the write can be dropped, because it has not been reported
    /// as successful.
    fn is_awaited(&self) -> bool {
        !self.reply.is_closed()
    }
}

fn checks(writes: &mut [QueuedWrite]) -> Vec<&mut WriteCheck> {
    writes.iter_mut().map(|write| &mut write.check).collect()
}

/// The queue of checked writes.
#[derive(Clone)]
pub(super) struct WriteQueue(mpsc::Sender<QueuedWrite>);

/// Executes queued writes until the queue is closed.
pub(super) struct Committer {
    log: Arc<TopicLog>,
    transactions: Arc<Transactions>,
    state: watch::Receiver<ClusterState>,
    queue: mpsc::Receiver<QueuedWrite>,
    delegated_writes: Arc<DelegatedWrites>,
    write_lock: WriteLock,
    lease_appender: LeaseAppender,
}

impl WriteQueue {
    /// Queues a write and waits until it has been committed and read back. The write may share a transaction with other
    /// writes.
    pub async fn put<E: Send + 'static>(
        &self,
        log: &TopicLog,
        acquires_transactional_id: bool,
        mut check: impl FnMut(&ClusterState) -> Result<Vec<ProducerRecord>, E> + Send + 'static,
    ) -> Result<Vec<i64>, CheckedWriteError<E>> {
        let rejection = Arc::new(Mutex::new(None));
        let rejection_slot = rejection.clone();
        let check = move |state: &ClusterState| {
            let checked = check(state);
            let mut rejection_slot = rejection_slot.lock();
            *rejection_slot = None;
            checked.map_err(|error| *rejection_slot = Some(error)).ok()
        };
        let (reply, outcome) = oneshot::channel();
        let write = QueuedWrite { check: Box::new(check), acquires_transactional_id, reply };
        let timeout = || log.timeout_error("a queued write", WRITE_TIMEOUT);
        let deadline = Instant::now() + WRITE_TIMEOUT;
        match tokio::time::timeout_at(deadline, self.0.send(write)).await {
            Err(_) => return Err(CheckedWriteError::NotWritten(timeout())),
            // The committer runs for as long as the store that owns this handle.
            Ok(Err(_)) => return Err(CheckedWriteError::NotWritten(log.writer_exited_error())),
            Ok(Ok(())) => {}
        }
        match tokio::time::timeout_at(deadline, outcome).await {
            Err(_) => Err(CheckedWriteError::Unknown(timeout())),
            Ok(Err(_)) => Err(CheckedWriteError::Unknown(log.writer_exited_error())),
            Ok(Ok(WriteOutcome::Written(offsets))) => Ok(offsets),
            Ok(Ok(WriteOutcome::Failed(error))) => Err(error.widen()),
            Ok(Ok(WriteOutcome::Rejected)) => match rejection.lock().take() {
                Some(rejection) => Err(CheckedWriteError::Rejected(rejection)),
                // Unreachable in practice: a check that rejects a write always stores the reason.
                None => Err(CheckedWriteError::NotWritten(log.writer_exited_error())),
            },
        }
    }
}

impl Committer {
    pub fn new(
        log: Arc<TopicLog>,
        transactions: Arc<Transactions>,
        state: watch::Receiver<ClusterState>,
        delegated_writes: Arc<DelegatedWrites>,
        worker_id: Option<String>,
        lease_appender: LeaseAppender,
    ) -> (WriteQueue, Committer) {
        let (writes, queue) = mpsc::channel(WRITE_QUEUE_CAPACITY);
        let write_lock = WriteLock::new(worker_id, state.clone());
        (
            WriteQueue(writes),
            Committer { log, transactions, state, queue, delegated_writes, write_lock, lease_appender },
        )
    }

    pub async fn run(mut self) {
        let (mut batch, mut states) = (Vec::new(), self.state.clone());
        loop {
            // Requesters wait for the last holder, even if it had nothing to write and so has no writer.
            let is_holder = || {
                self.transactions.has_writer()
                    || (!self.transactions.support.is_unavailable()
                        && self.state.borrow().write_lock_queue().holder() == Some(self.lease_appender.worker_id()))
            };
            let has_delegated_writes = || self.delegated_writes.has_pending(Instant::now()) && is_holder();
            let has_writes_for_lease = |_: &ClusterState| {
                self.transactions.support.is_unavailable()
                    && self.lease_appender.is_last_writer()
                    && self.delegated_writes.has_pending(Instant::now())
            };
            tokio::select! {
                true = async { states.wait_for(has_writes_for_lease).await.is_ok() } => {}
                count = self.queue.recv_many(&mut batch, MAX_BATCH_WRITES) => if count == 0 { return },
                action = self.write_lock.next_idle_action(has_delegated_writes) => match action {
                    IdleAction::ReleaseLock => {
                        self.write_lock.release_early(&self.log).await;
                        continue;
                    }
                    IdleAction::Withdraw => {
                        self.write_lock.withdraw(&self.log).await;
                        continue;
                    }
                    // Commit a transaction that contains only delegated writes.
                    IdleAction::RunDelegatedWrites => {}
                }
            }
            batch.retain(QueuedWrite::is_awaited);
            let outcomes = self.commit(&mut batch).await;
            for (write, outcome) in batch.drain(..).zip(outcomes) {
                _ = write.reply.send(outcome);
            }
        }
    }

    /// Commits the batch in one transaction, together with newly queued and delegated writes. If the brokers reject a
    /// record, drops the delegated writes and retries the others one by one, so that one bad write does not fail the
    /// rest.
    async fn commit(&mut self, batch: &mut Vec<QueuedWrite>) -> Vec<WriteOutcome> {
        let accepts_more = true;
        match self.commit_batch(batch, accepts_more).await {
            Ok(outcomes) => outcomes,
            Err(CheckedWriteError::NotWritten(LogError::Backend { error: BackendError::Rejected(_), .. }))
                if self.delegated_writes.discard_pending() || batch.len() > 1 =>
            {
                let accepts_more = false;
                let mut outcomes = Vec::with_capacity(batch.len());
                for write in std::mem::take(batch) {
                    let mut single_write = vec![write];
                    match self.commit_batch(&mut single_write, accepts_more).await {
                        Ok(outcome) => outcomes.extend(outcome),
                        Err(error) => outcomes.push(WriteOutcome::Failed(error)),
                    }
                    batch.append(&mut single_write);
                }
                outcomes
            }
            Err(error) => batch.iter().map(|_| WriteOutcome::Failed(error.clone())).collect(),
        }
    }

    /// Commits `writes` in one transaction or under one lease. If `accepts_more` is set, newly queued and delegated
    /// writes may join them.
    async fn commit_batch(
        &mut self,
        writes: &mut Vec<QueuedWrite>,
        accepts_more: bool,
    ) -> Result<Vec<WriteOutcome>, CheckedWriteError<Infallible>> {
        let deadline = Instant::now() + LEASE_WAIT_TIMEOUT;
        while !self.transactions.support.is_unavailable() {
            if self.lease_appender.leases().idle_mark().is_some()
                && let Some(outcomes) = self.commit_transaction(writes, accepts_more).await?
            {
                return Ok(outcomes);
            }
            if self.transactions.support.is_unavailable()
                || Instant::now() >= deadline
                || !needs_transaction(&self.lease_appender, &mut checks(writes))
            {
                break;
            }
            // Waiting takes a lease too. Without a random delay, two waiting workers would keep blocking each other.
            tokio::time::sleep(LEASE_WAIT_JITTER.mul_f64(fastrand::f64())).await;
            if self.lease_appender.leases().idle_mark().is_none() {
                wait_for_open_leases(&mut self.lease_appender).await.map_err(CheckedWriteError::NotWritten)?;
            }
        }
        let delegated = accepts_more.then_some(&*self.delegated_writes);
        write_under_lease(&mut self.lease_appender, &mut checks(writes), delegated).await
    }

    /// Returns `None` if nothing was written and the batch needs a lease.
    async fn commit_transaction(
        &mut self,
        writes: &mut Vec<QueuedWrite>,
        accepts_more: bool,
    ) -> Result<Option<Vec<WriteOutcome>>, CheckedWriteError<Infallible>> {
        let support = &self.transactions.support;
        let mut batch = WriteBatch {
            log: &self.log,
            state: &self.state,
            extra_sources: accepts_more.then_some((&mut self.queue, &*self.delegated_writes)),
            writes,
            checked: CheckedBatch::default(),
            leases: self.lease_appender.leases(),
            idle_mark: None,
            has_lease_conflict: false,
        };
        let offsets = match self.log.compare_and_append(&self.transactions, &mut self.write_lock, &mut batch).await {
            Ok(stored) => Ok(stored.into_iter().map(|(_, offset)| offset).collect::<Vec<_>>()),
            Err(CheckedWriteError::NotReadBack(error)) => Err(error),
            Err(CheckedWriteError::NotWritten(_)) if batch.has_lease_conflict => return Ok(None),
            Err(CheckedWriteError::NotWritten(failure)) => {
                if let LogError::Backend { error, .. } = &failure
                    && !matches!(error, BackendError::Rejected(_) | BackendError::Fenced(_))
                    && support.is_unproven()
                    && self.log.read_to_end(READ_CHECK_TIMEOUT).await.is_ok()
                {
                    support.record_unexplained_failure(error);
                }
                return if support.is_unavailable() { Ok(None) } else { Err(CheckedWriteError::NotWritten(failure)) };
            }
            Err(error) => return Err(error),
        };
        support.record_success();
        if offsets.as_ref().is_ok_and(|offsets| !offsets.is_empty()) {
            support.record_commit();
        }
        Ok(Some(batch.checked.outcomes(offsets)))
    }
}

/// The writes of one transaction. Each check sees the records of the preceding writes.
struct WriteBatch<'a> {
    log: &'a TopicLog,
    state: &'a watch::Receiver<ClusterState>,
    /// The sources of newly queued and delegated writes, or `None` if the batch accepts no more writes.
    extra_sources: Option<(&'a mut mpsc::Receiver<QueuedWrite>, &'a DelegatedWrites)>,
    writes: &'a mut Vec<QueuedWrite>,
    /// The result of the most recent run of the checks in `writes`.
    checked: CheckedBatch,
    leases: &'a WriteLeases,
    /// The state of the leases just before that run.
    idle_mark: Option<IdleMark>,
    has_lease_conflict: bool,
}

impl TransactionBatch for WriteBatch<'_> {
    fn add_queued_writes(&mut self) {
        let Some((queue, _)) = &mut self.extra_sources else { return };
        while self.writes.len() < MAX_BATCH_WRITES
            && let Ok(write) = queue.try_recv()
        {
            if write.is_awaited() {
                self.writes.push(write);
            }
        }
    }

    fn acquires_transactional_id(&self) -> bool {
        self.writes.iter().any(|write| write.acquires_transactional_id)
    }

    fn records(&mut self) -> Vec<ProducerRecord> {
        let state = self.state.borrow().clone();
        self.idle_mark = self.leases.idle_mark().filter(|mark| mark.is_included_in(&state));
        let checks = self.writes.iter_mut().map(|write| &mut write.check);
        self.checked = CheckedBatch::new(state, self.log.topic(), checks);
        self.checked.records.clone()
    }

    fn delegated_writes(&mut self) -> Vec<ProducerRecord> {
        let Some((_, delegated_writes)) = &self.extra_sources else { return Vec::new() };
        self.checked.delegated(delegated_writes, self.log.topic(), Instant::now())
    }

    fn conflicts_with_lease(&mut self) -> bool {
        self.has_lease_conflict = self.idle_mark.is_none() || self.leases.idle_mark() != self.idle_mark;
        self.has_lease_conflict
    }
}
