//! Acquires and releases the write lock of the config topic. All workers share one transactional id, and taking it over
//! fences the other workers. The lock is an advisory queue that tells a worker when it may take over the id. The holder
//! keeps the lock for a short *hold time*.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::super::cluster_state::ClusterState;
use super::super::config_records::ConfigRecord;
use super::super::write_lock_queue::{
    HOLD_TIME, IDLE_TIMEOUT, WITHDRAWAL_HEADER, available_at, scale_for_group, takeover_at,
};
use super::{LogError, TopicLog};

/// How long a worker waits for the lock before it takes over the id regardless.
const MAX_WAIT: Duration = Duration::from_secs(20);

/// Timeout for appending a write lock record. The write proceeds even if that append fails.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);

/// How much longer a worker waits to read its record back if no open transaction hides it.
const SLOW_READER_TIMEOUT: Duration = Duration::from_secs(5);

/// After this many failed withdrawals, the entry stays in the queue until another worker skips it.
const WITHDRAWAL_ATTEMPTS: u8 = 3;

/// Work that an idle worker can do for other workers.
pub enum IdleAction {
    /// Other workers are waiting for the lock.
    ReleaseLock,
    /// Other workers have asked this worker to perform writes for them.
    RunDelegatedWrites,
    /// A write has ended without dequeuing this worker, which keeps the holder from writing.
    Withdraw,
}

/// One worker's handle to the write lock. See [`super::super::write_lock_queue`].
pub struct WriteLock {
    /// `None` if this worker bypasses the queue.
    worker_id: Option<String>,
    state: watch::Receiver<ClusterState>,
    /// The queue's tombstone count when this worker last checked it.
    seen_tombstones: u64,
    /// When the lock becomes available, according to the last tombstone seen.
    lock_available_at: Option<Instant>,
    /// The tombstones to include in the next transaction. They dequeue this worker and any earlier workers that did not
    /// use the lock. Empty if the lock was not acquired through the queue.
    release_records: Vec<ConfigRecord>,
    /// The time until which this worker may keep writing while others wait.
    holds_until: Option<Instant>,
    /// How many more times this worker tries to withdraw if it finds itself queued while idle.
    withdrawals_left: u8,
}

impl WriteLock {
    /// Creates a handle. Without a `worker_id` the queue is bypassed.
    pub fn new(worker_id: Option<String>, state: watch::Receiver<ClusterState>) -> WriteLock {
        WriteLock {
            worker_id,
            state,
            seen_tombstones: 0,
            lock_available_at: None,
            release_records: Vec::new(),
            holds_until: None,
            withdrawals_left: 0,
        }
    }

    /// Follows the topic and records when the lock becomes available. The future must be polled between writes. If it
    /// is not, a tombstone is noticed only when the next write starts, and that write waits longer than necessary.
    ///
    /// Returns as soon as an [`IdleAction`] is due.
    pub async fn next_idle_action(&mut self, has_delegated_writes: impl Fn() -> bool) -> IdleAction {
        let idle_deadline = Instant::now() + IDLE_TIMEOUT;
        loop {
            if self.withdrawals_left > 0 && self.is_queued() {
                return IdleAction::Withdraw;
            }
            if has_delegated_writes() && self.may_reuse_writer() {
                return IdleAction::RunDelegatedWrites;
            }
            let changed = match self.keeps_others_waiting() {
                true => timeout_at(idle_deadline, self.state.changed()).await,
                false => Ok(self.state.changed().await),
            };
            match changed {
                Ok(Ok(())) => self.observe_tombstones(),
                // The log has been closed.
                Ok(Err(_)) => std::future::pending().await,
                Err(_) => return IdleAction::ReleaseLock,
            }
        }
    }

    /// Releases the lock before the hold time has elapsed, if other workers are waiting.
    pub async fn release_early(&mut self, log: &TopicLog) {
        let Some(worker_id) = self.worker_id.clone().filter(|_| self.keeps_others_waiting()) else { return };
        self.holds_until = None;
        self.append(log, &[tombstone(worker_id)]).await;
    }

    /// Leaves the queue without becoming the holder.
    pub async fn withdraw(&mut self, log: &TopicLog) {
        let Some(worker_id) = self.worker_id.clone() else { return };

        let record = tombstone(worker_id).with_header(WITHDRAWAL_HEADER, "true".into());

        self.withdrawals_left = self.withdrawals_left.saturating_sub(1);
        self.append(log, &[record]).await;
    }

    fn is_queued(&self) -> bool {
        self.worker_id.as_ref().is_some_and(|id| self.state.borrow().write_lock_queue().ahead_of(id).is_some())
    }

    fn keeps_others_waiting(&self) -> bool {
        let Some(worker_id) = &self.worker_id else { return false };
        self.is_within_hold_time() && self.state.borrow().write_lock_queue().has_other_waiters(worker_id)
    }

    fn is_within_hold_time(&self) -> bool {
        self.holds_until.is_some_and(|until| Instant::now() < until)
    }

    /// Returns whether this worker may start another transaction with its existing writer.
    pub fn may_reuse_writer(&self) -> bool {
        let Some(worker_id) = &self.worker_id else { return true };
        let state = self.state.borrow();
        // If another worker has held the lock after this worker, it has fenced this worker's writer. Detect that here,
        // because the broker would report it only in the middle of an attempt.
        let is_fenced = self.has_other_writers(worker_id) && state.write_lock_queue().last_holder_is_other(worker_id);
        !is_fenced && (self.is_within_hold_time() || !state.write_lock_queue().has_other_waiters(worker_id))
    }

    /// Returns the tombstones to include in the transaction.
    pub fn release_records(&self) -> &[ConfigRecord] {
        &self.release_records
    }

    /// Updates the lock after a write for which the id was acquired. A committed transaction has already dequeued this
    /// worker. If nothing was committed, the release records are appended separately.
    pub async fn finish_write(&mut self, log: &TopicLog, committed: bool) {
        if !committed {
            self.release(log).await;
        } else if !self.release_records.is_empty() {
            self.release_records.clear();
            self.holds_until = Some(Instant::now() + HOLD_TIME);
        }
    }

    /// Releases the lock without a transaction, because there is nothing to write or the write failed.
    pub async fn release(&mut self, log: &TopicLog) {
        let release_records = std::mem::take(&mut self.release_records);
        self.append(log, &release_records).await;
    }

    /// Waits until this worker may take over the id. Returns immediately if there is no other member.
    ///
    /// Returns `false`, with this worker still queued, if the lock can stay with its holder because `is_needed` has
    /// returned `false`. It is called whenever the queue advances.
    pub async fn acquire(
        &mut self,
        log: &TopicLog,
        waiting_since: Instant,
        mut is_needed: impl FnMut() -> bool,
    ) -> bool {
        self.release_records.clear();
        self.observe_tombstones();
        let Some(worker_id) = self.worker_id.clone().filter(|worker_id| self.has_other_writers(worker_id)) else {
            return true;
        };

        self.withdrawals_left = WITHDRAWAL_ATTEMPTS;
        let deadline = waiting_since + MAX_WAIT;
        let mut enqueued_at = Instant::now();
        let mut checked_tombstones = None;
        // Until this worker has read a new record of its own, an open transaction may hide records from the checks.
        let mut has_read_own_record = false;

        loop {
            self.observe_tombstones();
            let state = self.state.borrow().clone();
            let Some(workers_ahead) = state.write_lock_queue().ahead_of(&worker_id) else {
                // Join the queue, or rejoin it after being skipped by a later worker.
                let request = queue_record(worker_id.clone());
                if Instant::now() >= deadline || !self.append(log, &[request]).await {
                    return true;
                }
                enqueued_at = Instant::now();
                has_read_own_record = true;
                continue;
            };

            // Do not wait for workers that are no longer members.
            let members_ahead = workers_ahead.iter().filter(|worker| state.member(worker).is_some()).count();
            let members = state.members().len();
            let start_at = takeover_at(members_ahead, members, enqueued_at, self.lock_available_at).min(deadline);

            let is_due = Instant::now() >= start_at;
            let has_advanced = checked_tombstones.replace(self.seen_tombstones) != Some(self.seen_tombstones);
            if (is_due || has_advanced) && has_read_own_record && may_withdraw(&state, &worker_id) && !is_needed() {
                return false;
            }

            if is_due {
                let dequeued = workers_ahead.iter().map(|worker| worker.to_string()).chain([worker_id]);
                self.release_records = dequeued.map(tombstone).collect();
                return true;
            }

            if let Ok(Err(_closed)) = timeout_at(start_at, self.state.changed()).await {
                return true;
            }
        }
    }

    fn has_other_writers(&self, worker_id: &str) -> bool {
        let state = self.state.borrow();
        state.write_lock_queue().has_other_waiters(worker_id) || state.members().any(|(member, _)| member != worker_id)
    }

    fn observe_tombstones(&mut self) {
        let (tombstone_count, released_early) = {
            let state = self.state.borrow_and_update();
            (state.write_lock_queue().tombstone_count(), state.write_lock_queue().released_early())
        };
        if self.seen_tombstones != tombstone_count {
            self.seen_tombstones = tombstone_count;
            self.lock_available_at = Some(available_at(Instant::now(), released_early));
        }
    }

    /// Returns whether the records were written and read back.
    async fn append(&self, log: &TopicLog, records: &[ConfigRecord]) -> bool {
        let timeout = scale_for_group(RECORD_TIMEOUT, self.state.borrow().members().len());
        let written = async {
            let records = records.iter().map(|record| record.encode(log.topic())).collect();
            for (partition, offset) in log.append(records, timeout).await? {
                read_back(log, partition, offset, timeout).await?;
            }
            Ok::<_, LogError>(())
        };
        let outcome = written.await;
        if let Err(error) = &outcome {
            tracing::debug!(topic = log.topic(), %error, "cannot append a write lock record");
        }
        outcome.is_ok()
    }
}

/// Waits until a record is folded. An open transaction that hides the record calls for a takeover, but a slow reader
/// does not, so it gets more time.
async fn read_back(log: &TopicLog, partition: i32, offset: i64, timeout: Duration) -> Result<(), LogError> {
    let Err(error) = log.wait_until_folded(partition, offset, RECORD_TIMEOUT).await else { return Ok(()) };

    let stable_ends = log.end_offsets(timeout).await?.offsets;
    if stable_ends.iter().all(|end| *end <= offset) {
        return Err(error);
    }

    log.wait_until_folded(partition, offset, SLOW_READER_TIMEOUT).await
}

/// Returns whether another member holds the lock and would keep it.
fn may_withdraw(state: &ClusterState, worker_id: &str) -> bool {
    let is_other_member = |holder: &str| holder != worker_id && state.member(holder).is_some();

    state.write_lock_queue().holder().is_some_and(is_other_member)
}

/// Returns the record that adds `worker` to the queue.
fn queue_record(worker: String) -> ConfigRecord {
    ConfigRecord::WriteLock(worker, true)
}

/// Returns the record that dequeues `worker`, or releases its lock if it has been dequeued already.
fn tombstone(worker: String) -> ConfigRecord {
    ConfigRecord::WriteLock(worker, false)
}
