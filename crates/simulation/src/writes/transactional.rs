//! Models the write lock, which a worker takes by acquiring the transactional id that all workers share. The model
//! follows the steps of `TopicLog::compare_and_append`.
//!
//! The contents of each transaction come from the production [`CheckedBatch`]. A random delay replaces the write lock
//! queue, which affects only throughput.
//!
//! A delegated write is one that the lock holder performs for another worker. Its last record, the closing record,
//! marks the request as finished.

use std::convert::Infallible;

use connect_backend::ProducerRecord;
use connect_storage::delegated_writes::{CheckedBatch, WriteOutcome};
use connect_storage::topic_log::CheckedWriteError;
use connect_storage::write_lease::IdleMark;

use super::broker::Epoch;
use super::checker::RequestId;
use super::executor::NEVER;
use super::faults::Defect;
use super::worker::{QueuedWrite, Worker, timed_out};
use super::world::{CONNECTORS, World};
use super::{TOPIC, Transactions, leased};
use crate::clock::{MS, Micros};

/// The time limit for one batch, including retries.
const BATCH_TIMEOUT: Micros = 5_000 * MS;

/// The result of a batch that had nothing to write.
const NO_OFFSETS: Vec<i64> = Vec::new();

#[derive(Clone, Copy)]
struct Lock {
    epoch: Epoch,
    /// Whether the worker has read every transaction so far. This may be wrong if the worker has been fenced without
    /// noticing.
    caught_up: bool,
    /// The offset at which the next transaction starts if only the marker of the last one precedes it.
    expected_offset: Option<i64>,
}

/// The records of one transaction, and the request that each belongs to. Closing records belong to no request.
#[derive(Default)]
struct Transaction {
    records: Vec<ProducerRecord>,
    requests: Vec<Option<RequestId>>,
}

struct Writer<'a> {
    worker: &'a Worker,
    lock: Option<Lock>,
    writes: Vec<QueuedWrite>,
    checked: CheckedBatch,
    /// The offsets of a transaction whose commit was sent but not confirmed.
    unconfirmed: Option<Vec<i64>>,
    deadline: Micros,
    /// The state of the write leases when the checks last ran.
    idle_mark: Option<IdleMark>,
    /// Whether the batch has to be written under a lease, because transactions are denied or a lease is in use.
    needs_lease: bool,
}

/// Commits the worker's queued writes and, while it holds the lock, the delegated writes of all workers.
pub(super) async fn serve_writes(worker: &Worker) {
    let world = &worker.world;
    let mut lock: Option<Lock> = None;
    loop {
        let is_writer = || lock.is_some() || (worker.is_denied.get() && leased::is_last_writer(worker));
        let has_delegated = || is_writer() && worker.delegated_writes.has_pending(world.instant());
        world.executor.wait(NEVER, || !worker.queue.borrow().is_empty() || has_delegated()).await;
        let mut writer = Writer {
            worker,
            lock,
            writes: Vec::new(),
            checked: CheckedBatch::default(),
            unconfirmed: None,
            deadline: world.now() + BATCH_TIMEOUT,
            idle_mark: None,
            needs_lease: (lock.is_none() && worker.is_denied.get()) || worker.leases.idle_mark().is_none(),
        };
        writer.take_queued();
        let outcomes = match writer.commit_batch().await {
            Ok(offsets) => Ok(writer.checked.outcomes(Ok(offsets))),
            Err(CheckedWriteError::NotReadBack(error)) if !world.has_defect(Defect::ReadErrorForWholeBatch) => {
                Ok(writer.checked.outcomes(Err(error)))
            }
            Err(CheckedWriteError::NotWritten(_)) if writer.needs_lease => {
                leased::write(worker, &mut writer.writes).await
            }
            Err(error) => Err(error),
        };
        let outcomes = outcomes
            .unwrap_or_else(|error| writer.writes.iter().map(|_| WriteOutcome::Failed(error.clone())).collect());
        for (write, outcome) in writer.writes.iter().zip(outcomes) {
            if let Some(reply) = write.reply.upgrade() {
                reply.replace(Some(outcome));
            }
        }
        lock = writer.lock;
        worker.holds_lock.set(lock.is_some());
        world.executor.notify();
    }
}

impl Writer<'_> {
    async fn commit_batch(&mut self) -> Result<Vec<i64>, CheckedWriteError<Infallible>> {
        let (worker, world) = (self.worker, &self.worker.world);
        let offsets = loop {
            if !self.needs_lease
                && let Some(offsets) = self.attempt().await
            {
                break offsets;
            }
            self.lock = None;
            if !self.needs_lease {
                world.executor.sleep(world.random(MS..200 * MS)).await;
            }
            if self.needs_lease || world.now() >= self.deadline {
                let error = timed_out("a transaction");
                let is_unknown = self.unconfirmed.is_some()
                    && !(self.needs_lease && world.has_defect(Defect::UnknownCommitIsRewritten));
                return Err(if is_unknown {
                    CheckedWriteError::Unknown(error)
                } else {
                    CheckedWriteError::NotWritten(error)
                });
            }
        };
        let end = offsets.last().map_or(0, |last| last + 1);
        let read = worker.wait_for_position(end, self.deadline.max(world.now() + 1_000 * MS)).await;
        if let Some(lock) = &mut self.lock {
            lock.caught_up = read.is_ok();
            lock.expected_offset = (read.is_ok() && !offsets.is_empty()).then_some(end + 1);
        }
        read.map(|()| offsets).map_err(CheckedWriteError::NotReadBack)
    }

    /// Returns the offsets of the committed records, or `None` if the batch has to be retried with a new lock.
    async fn attempt(&mut self) -> Option<Vec<i64>> {
        let (worker, world, deadline) = (self.worker, &self.worker.world, self.deadline);
        if self.unconfirmed.is_some()
            && worker.read_to_end(deadline).await.is_ok()
            && let Some(offsets) = self.resolve_unconfirmed()
        {
            return Some(offsets);
        }
        let lock = match self.lock {
            Some(lock) => lock,
            None => {
                world.executor.sleep(world.random(0..150 * MS)).await;
                if self.unconfirmed.is_none() && self.needs_no_lock().await {
                    return Some(NO_OFFSETS);
                }
                if worker.is_denied.get() {
                    self.needs_lease = true;
                    return None;
                }
                let epoch = worker.call(deadline, |world| world.broker.borrow_mut().take_lock(world.now())).await?;
                worker.trace(|| format!("has taken the write lock with epoch {epoch}"));
                *self.lock.insert(Lock { epoch, caught_up: world.has_defect(Defect::NoCatchUp), expected_offset: None })
            }
        };
        let mut transaction = Transaction::default();
        if self.unconfirmed.is_none() {
            self.take_queued();
            if lock.caught_up {
                transaction = self.build_transaction();
            }
        }
        // Read to the end if the state may be outdated, or to confirm that there is really nothing to write.
        if transaction.records.is_empty() {
            worker.read_to_end(deadline).await.ok()?;
            if let Some(offsets) = self.resolve_unconfirmed() {
                return Some(offsets);
            }
            self.unconfirmed = None;
            transaction = self.build_transaction();
        }
        if transaction.records.is_empty() { Some(NO_OFFSETS) } else { self.write(lock, transaction).await }
    }

    fn take_queued(&mut self) {
        self.writes.extend(self.worker.queue.take().into_iter().filter(|write| write.reply.strong_count() > 0));
    }

    /// Returns the offsets of the unconfirmed transaction if the reader has seen it commit.
    fn resolve_unconfirmed(&mut self) -> Option<Vec<i64>> {
        let was_committed = self.worker.was_committed(self.unconfirmed.as_ref()?[0])?;
        self.unconfirmed.take().filter(|_| was_committed)
    }

    /// Returns whether the worker's own writes produce no records, even after it has read to the end.
    async fn needs_no_lock(&mut self) -> bool {
        self.take_queued();
        self.run_checks().is_empty()
            && self.worker.read_to_end(self.deadline).await.is_ok()
            && self.run_checks().is_empty()
    }

    fn run_checks(&mut self) -> &[ProducerRecord] {
        self.idle_mark = self.worker.leases.idle_mark();
        let checks = self.writes.iter_mut().map(|write| &mut write.check);
        self.checked = CheckedBatch::new(self.worker.snapshot(), TOPIC, checks);
        &self.checked.records
    }

    fn build_transaction(&mut self) -> Transaction {
        let world = &self.worker.world;
        let mut records = self.run_checks().to_vec();
        let counts = self.writes.iter().zip(&self.checked.counts);
        let mut requests: Vec<_> =
            counts.flat_map(|(write, count)| vec![Some(write.request); count.unwrap_or_default()]).collect();
        if world.has_defect(Defect::BatchComparedByState) {
            self.hide_transient_connectors();
        }
        let delegated = self.checked.delegated(&self.worker.delegated_writes, TOPIC, world.instant());
        requests.extend(delegated.iter().map(request_of_record));
        records.extend(delegated);
        Transaction { records, requests }
    }

    /// Removes the records of connectors that exist neither before nor after the worker's own writes.
    fn hide_transient_connectors(&mut self) {
        for name in CONNECTORS.into_iter().filter(|name| self.worker.snapshot().connector(name).is_none()) {
            let belongs_to_connector =
                |record: &ProducerRecord| record.key.as_ref().is_some_and(|key| key.ends_with(name.as_bytes()));
            let records = &mut self.checked.records;
            if records.iter().rfind(|record| belongs_to_connector(record)).is_some_and(|last| last.value.is_none()) {
                records.retain(|record| !belongs_to_connector(record));
            }
        }
    }

    /// Returns whether a lease was held when the checks ran, or has been requested since.
    fn conflicts_with_lease(&mut self) -> bool {
        self.needs_lease = self.idle_mark.is_none() || self.worker.leases.idle_mark() != self.idle_mark;
        self.worker.world.stats.borrow_mut().lease_conflicts += u64::from(self.needs_lease);
        self.needs_lease
    }

    /// Sends the records of a transaction. While leases are in use too, they may form two batches, so that a lease
    /// request can land between them.
    async fn send(&self, epoch: Epoch, mut records: Vec<ProducerRecord>) -> Option<Vec<i64>> {
        let world = &self.worker.world;
        let is_split = world.transactions == Transactions::Changing && records.len() > 1 && world.chance(0.5);
        let rest = is_split.then(|| records.split_off(world.random(1..records.len() as u64) as usize));
        let mut offsets = Vec::new();
        for batch in [Some(records), rest].into_iter().flatten() {
            let is_first = offsets.is_empty();
            if !is_first {
                world.executor.sleep(world.write_delay()).await;
            }
            let send = move |world: &World| {
                // The brokers reject further batches once they have aborted the transaction.
                if !is_first && !world.broker.borrow().has_open_transaction(epoch) {
                    return None;
                }
                let offsets = world.broker.borrow_mut().send(epoch, batch, world.now())?;
                world.trace_records(&format!("epoch {epoch} sends"), offsets.clone());
                Some(offsets)
            };
            offsets.extend(self.worker.call(self.deadline, send).await.flatten()?);
        }
        Some(offsets)
    }

    async fn write(&mut self, lock: Lock, transaction: Transaction) -> Option<Vec<i64>> {
        let (worker, world, epoch) = (self.worker, &self.worker.world, lock.epoch);
        if self.conflicts_with_lease() {
            return None;
        }
        let Transaction { records, requests } = transaction;
        let own_record_count = self.checked.counts.iter().flatten().sum();
        let offsets = self.send(epoch, records).await?;
        if !world.has_defect(Defect::NoLeaseCheckBeforeCommit) {
            let has_read_earlier_records = lock.expected_offset == Some(offsets[0])
                || worker.wait_for_position(offsets[0], self.deadline).await.is_ok();
            if !has_read_earlier_records || self.conflicts_with_lease() {
                worker.call(self.deadline, move |world| world.broker.borrow_mut().abort(epoch, world.now())).await;
                return None;
            }
        }
        world.executor.sleep(world.write_delay()).await;
        let sent = offsets.clone();
        if worker.call(self.deadline, move |world| commit(world, epoch, sent, &requests, own_record_count)).await
            == Some(true)
        {
            return Some(offsets);
        }
        // The outcome is unknown. Even an error does not prove an abort, because the error may be the response to a
        // retry of a commit that succeeded.
        world.stats.borrow_mut().unknown_commits += 1;
        // Whatever made the commit fail may also have ended transactions.
        if world.transactions == Transactions::Changing && world.chance(0.5) {
            worker.trace(|| "loses transactions".into());
            worker.is_denied.set(true);
        }
        self.unconfirmed = (!world.has_defect(Defect::UnknownCommitIsAbort)).then_some(offsets);
        None
    }
}

/// The request that a record was written for, or `None` for a closing record or a lease request.
pub(super) fn request_of_record(record: &ProducerRecord) -> Option<RequestId> {
    let (_, number) = record.headers.first().filter(|_| !record.key.iter().any(|key| key.starts_with(b"worker-")))?;
    std::str::from_utf8(number.as_ref()?).ok()?.parse().ok()
}

/// Handles a commit on the brokers, and reports each request in the transaction to the checker.
fn commit(
    world: &World,
    epoch: Epoch,
    offsets: Vec<i64>,
    requests: &[Option<RequestId>],
    own_record_count: usize,
) -> bool {
    let mut broker = world.broker.borrow_mut();
    if world.chance(world.faults.get().rejection) {
        broker.abort(epoch, world.now());
    }
    let is_committed = broker.commit(epoch, world.now());
    world.trace(|| format!("offsets {offsets:?} are {}", if is_committed { "committed" } else { "aborted" }));
    if !is_committed {
        return false;
    }
    let mut offsets = offsets.into_iter();
    for (requests, is_delegated) in [(&requests[..own_record_count], false), (&requests[own_record_count..], true)] {
        for group in requests.chunk_by(|a, b| a == b) {
            let records = broker.fetch(offsets.by_ref().take(group.len()));
            if let Some(request) = group[0] {
                world.stats.borrow_mut().delegated += u64::from(is_delegated);
                world.enforce(world.checker.borrow_mut().committed(request, &records));
            }
        }
    }
    true
}
