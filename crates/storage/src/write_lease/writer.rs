//! Writes one batch of checked writes under a write lease: requests the lease, waits for it, runs the checks, appends
//! the records and ends the lease.
//!
//! All I/O, time and randomness go through [`LeaseLog`], so the simulator runs this code unchanged.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::Instant;

use super::{LEASE_DURATION, LeaseId, SEND_WINDOW, Turn, WriteLeases, end_record, request_record, with_lease_id};
use crate::cluster_state::ClusterState;
use crate::config_records::{TASK, TASK_COUNT, is_member_key, is_write_lock_key};
use crate::delegated_writes::{CheckedBatch, DelegatedWrites, WriteCheck, WriteOutcome};
use crate::topic_log::{CheckedWriteError, LogError};
use connect_backend::{BackendError, ProducerRecord};

/// How long to keep requesting a lease while the brokers do not respond.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to keep requesting a lease while other workers hold it.
const CONTENDED_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout for appending or reading back an end record. If it is lost, the next writer ends the lease.
const END_RECORD_TIMEOUT: Duration = Duration::from_secs(1);

/// Delay after a failed lease request.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Maximum size of the records in one append. Each append normally forms one Kafka batch, which is stored completely or
/// not at all. A larger record is appended alone, so that nothing follows it if the brokers reject it.
const MAX_APPEND_BYTES: usize = 256 * 1024;

type WriteError = CheckedWriteError<Infallible>;

/// The reason why an append failed.
#[derive(Debug)]
pub enum AppendError {
    /// No record was stored, and a retry would fail too.
    Rejected(LogError),
    /// Any of the records may have been stored, or may be stored until the delivery timeout.
    Unconfirmed(LogError),
}

/// One worker's access to the config topic.
pub trait LeaseLog {
    fn topic(&self) -> &str;

    fn worker_id(&self) -> &str;

    /// The leases that this worker has read. The reader updates them before it publishes a snapshot.
    fn leases(&self) -> &WriteLeases;

    /// Returns an id that is unique across all workers.
    fn new_lease_id(&self) -> LeaseId;

    /// The state after the records read so far.
    fn snapshot(&self) -> ClusterState;

    /// The time on the clock that the reader passes to [`WriteLeases::observe`].
    fn now(&self) -> Instant;

    /// Waits until `condition` holds, checking it whenever records have been read, or until the timeout.
    fn wait_until(
        &self,
        condition: impl Fn(&WriteLeases) -> bool + Send,
        timeout: Duration,
    ) -> impl Future<Output = ()>;

    fn read_to_end(&self, timeout: Duration) -> impl Future<Output = Result<(), LogError>>;

    /// Waits until the snapshot includes the record at `offset`.
    fn wait_until_read(&self, offset: i64, timeout: Duration) -> impl Future<Output = Result<(), LogError>>;

    /// Sends the records at most once, within [`DELIVERY_TIMEOUT`](super::DELIVERY_TIMEOUT), and returns their offsets.
    fn append_once(
        &mut self,
        records: &[ProducerRecord],
        timeout: Duration,
    ) -> impl Future<Output = Result<Vec<i64>, AppendError>>;

    /// Appends records that do no harm if they are stored late or twice, and returns the offset of the last one.
    fn append_with_retries(
        &self,
        records: Vec<ProducerRecord>,
        timeout: Duration,
    ) -> impl Future<Output = Result<i64, LogError>>;
}

#[derive(Clone, Copy)]
struct Lease {
    id: LeaseId,
    requested_at: Instant,
}

/// The result of running the checks.
struct Plan {
    checked: CheckedBatch,
    /// The records for other topics. They are appended first, so that they exist once the config topic shows the write.
    other_topics: Vec<ProducerRecord>,
    /// The worker's own config topic records, followed by the records of delegated writes.
    records: Vec<ProducerRecord>,
    /// The records that tell requesters that their delegated writes are complete.
    closing_records: Vec<ProducerRecord>,
}

/// Runs `checks` under a lease and appends their records, followed by those of pending delegated writes. Returns the
/// outcome of each check once its records have been read back.
///
/// If the writes cannot share a lease, fails with [`BackendError::Rejected`], and the caller retries them one by one.
pub async fn write_under_lease(
    log: &mut impl LeaseLog,
    checks: &mut [&mut WriteCheck],
    delegated: Option<&DelegatedWrites>,
) -> Result<Vec<WriteOutcome>, WriteError> {
    let started_at = log.now();
    if Plan::new(log, checks, delegated)?.is_empty() {
        // Rejections need no lease, only a current state.
        log.read_to_end(BROKER_TIMEOUT).await.map_err(CheckedWriteError::NotWritten)?;
        let plan = Plan::new(log, checks, delegated)?;
        if plan.is_empty() {
            return Ok(plan.checked.outcomes(Ok(Vec::new())));
        }
    }
    loop {
        let lease = acquire(log, started_at).await.map_err(CheckedWriteError::NotWritten)?;
        // The state is current: it includes this lease's request and the end of all earlier leases.
        let plan = match Plan::new(log, checks, delegated) {
            Ok(plan) => plan,
            Err(error) => {
                end(log, lease, Vec::new()).await;
                return Err(error);
            }
        };
        if let Some(offsets) = append(log, lease, &plan).await? {
            end(log, lease, plan.closing_records).await;
            let read = match offsets.last() {
                Some(last) => log.wait_until_read(*last, BROKER_TIMEOUT).await,
                None => Ok(()),
            };
            return Ok(plan.checked.outcomes(read.map(|()| offsets)));
        }
        end(log, lease, Vec::new()).await;
    }
}

/// Returns whether any of the writes may be made only in a transaction.
pub(crate) fn needs_transaction(log: &impl LeaseLog, checks: &mut [&mut WriteCheck]) -> bool {
    let checked = CheckedBatch::new(log.snapshot(), log.topic(), checks.iter_mut().map(|check| &mut **check));
    checked.records.iter().any(is_fencing_record)
}

/// Waits until all leases that are open now have ended, and ends those that have expired.
pub(crate) async fn wait_for_open_leases(log: &mut impl LeaseLog) -> Result<(), LogError> {
    let started_at = log.now();
    let lease = acquire(log, started_at).await?;
    end(log, lease, Vec::new()).await;
    Ok(())
}

/// A lease is not enough for such a record. If it were stored late, it could declare a newer task set fenced when it is
/// not.
fn is_fencing_record(record: &ProducerRecord) -> bool {
    record.value.is_some() && key(record).starts_with(TASK_COUNT.as_bytes())
}

impl Plan {
    fn new(
        log: &impl LeaseLog,
        checks: &mut [&mut WriteCheck],
        delegated: Option<&DelegatedWrites>,
    ) -> Result<Plan, WriteError> {
        let (state, topic) = (log.snapshot(), log.topic());
        let checked = CheckedBatch::new(state, topic, checks.iter_mut().map(|check| &mut **check));
        let (mut records, other_topics): (Vec<_>, Vec<_>) =
            checked.records.iter().cloned().partition(|record| *record.topic == *topic);
        let needs_transaction = records.iter().any(is_fencing_record);
        if checks.len() > 1 && (needs_transaction || size(&records) > MAX_APPEND_BYTES) {
            let error = BackendError::Rejected("the writes cannot share a write lease".into());
            return Err(CheckedWriteError::NotWritten(LogError::Backend { topic: topic.into(), error }));
        }
        if needs_transaction {
            let reason = "the fencing of exactly-once tasks can be recorded only in a transaction";
            let error = BackendError::Retriable(format!("cannot write under a lease: {reason}"));
            return Err(CheckedWriteError::NotWritten(LogError::Backend { topic: topic.into(), error }));
        }
        let mut closing_records = Vec::new();
        if let Some(pending) = delegated {
            let (closing, requested): (Vec<_>, Vec<_>) =
                checked.delegated(pending, topic, log.now()).into_iter().partition(is_about_members);
            if size(&records) + size(&requested) > MAX_APPEND_BYTES {
                pending.discard_pending();
            } else {
                records.extend(requested);
                closing_records = closing;
            }
        }
        Ok(Plan { checked, other_topics, records, closing_records })
    }

    fn is_empty(&self) -> bool {
        self.records.is_empty()
    }
}

/// Returns a lease at the front of the queue. Little of it may be left.
async fn acquire(log: &mut impl LeaseLog, started_at: Instant) -> Result<Lease, LogError> {
    let deadline = started_at + CONTENDED_TIMEOUT;
    let mut failing_since = None;
    while log.now() < deadline {
        let lease = Lease { id: log.new_lease_id(), requested_at: log.now() };
        let request = [request_record(log.topic(), lease.id, log.worker_id())];
        let read = match log.append_once(&request, LEASE_DURATION).await {
            Ok(offsets) => log.wait_until_read(offsets.last().copied().unwrap_or_default(), BROKER_TIMEOUT).await,
            Err(AppendError::Rejected(error)) => return Err(error),
            Err(AppendError::Unconfirmed(error)) => Err(error),
        };
        let read = match read {
            // The request may lie between the records of a transaction, so reading up to it is not enough.
            Ok(()) if wait_for_turn(log, lease.id, deadline).await => match log.read_to_end(BROKER_TIMEOUT).await {
                Ok(()) => return Ok(lease),
                failed => failed,
            },
            other => other,
        };
        end(log, lease, Vec::new()).await;
        if let Err(error) = read {
            if log.now() >= *failing_since.get_or_insert(lease.requested_at) + BROKER_TIMEOUT {
                return Err(error);
            }
            log.wait_until(|_| false, RETRY_DELAY).await;
        }
    }
    let operation = "waiting for the write lease";
    Err(LogError::Timeout { topic: log.topic().into(), operation, timeout: CONTENDED_TIMEOUT })
}

/// Waits until all earlier leases have ended, and ends those that have expired. Returns `false` if the deadline passes
/// or another worker ends this lease first.
async fn wait_for_turn(log: &impl LeaseLog, id: LeaseId, deadline: Instant) -> bool {
    loop {
        let (turn, now) = (log.leases().turn(id), log.now());
        let wake_at = match &turn {
            Turn::Holder => return true,
            Turn::Waiting { takeover_at, .. } if now < deadline && now < *takeover_at => deadline.min(*takeover_at),
            Turn::Waiting { ahead, .. } if now < deadline => {
                tracing::info!(topic = log.topic(), "ending a write lease that has expired");
                let records = ahead.iter().map(|expired| end_record(log.topic(), *expired)).collect();
                // After a failure, the next iteration tries again.
                _ = log.append_with_retries(records, END_RECORD_TIMEOUT).await;
                log.now() + END_RECORD_TIMEOUT
            }
            Turn::Waiting { .. } | Turn::Ended => return false,
        };
        log.wait_until(move |leases| leases.turn(id) != turn, wake_at.saturating_duration_since(log.now())).await;
    }
}

/// Appends the planned records and returns the offsets of those in the config topic. Returns `None` if nothing has
/// taken effect because too little of the lease was left.
///
/// After an error the lease has been ended, unless records may still be in flight. It must then run out, so that the
/// next writer does not overtake them.
async fn append(log: &mut impl LeaseLog, lease: Lease, plan: &Plan) -> Result<Option<Vec<i64>>, WriteError> {
    let expires_at = lease.requested_at + LEASE_DURATION;
    let (mut offsets, mut has_effect) = (Vec::new(), false);
    let appends = [split(&plan.other_topics), split(&plan.records)].concat();
    // A change that stops between two appends is incomplete, so it starts only with time to spare.
    if appends.len() > 1 && log.now() >= lease.requested_at + SEND_WINDOW / 2 {
        return Ok(None);
    }
    for records in appends {
        let is_config = records.iter().all(|record| *record.topic == *log.topic());
        let records: Vec<_> = match is_config {
            true => records.iter().map(|record| with_lease_id(record.clone(), lease.id)).collect(),
            false => records.to_vec(),
        };
        let now = log.now();
        if now >= lease.requested_at + SEND_WINDOW {
            if !has_effect {
                return Ok(None);
            }
            end(log, lease, Vec::new()).await;
            return Err(CheckedWriteError::Unknown(expired(log)));
        }
        match log.append_once(&records, expires_at - now).await {
            // The process may have been frozen before it sent the records, and another worker may have written since.
            Ok(_) if log.now() >= expires_at => return Err(CheckedWriteError::Unknown(expired(log))),
            Ok(stored) => offsets.extend(stored),
            Err(AppendError::Unconfirmed(error)) => return Err(CheckedWriteError::Unknown(error)),
            Err(AppendError::Rejected(error)) => {
                end(log, lease, Vec::new()).await;
                return Err(if has_effect {
                    CheckedWriteError::Unknown(error)
                } else {
                    CheckedWriteError::NotWritten(error)
                });
            }
        }
        // Task records have no effect without their commit record.
        has_effect |= !is_config || !records.iter().all(|record| key(record).starts_with(TASK.as_bytes()));
    }
    Ok(Some(offsets.split_off(plan.other_topics.len())))
}

/// Appends `closing_records` and the end of the lease, and waits until they have been read. Best effort.
async fn end(log: &impl LeaseLog, lease: Lease, mut closing_records: Vec<ProducerRecord>) {
    closing_records.push(end_record(log.topic(), lease.id));
    let read = match log.append_with_retries(closing_records, END_RECORD_TIMEOUT).await {
        Ok(offset) => log.wait_until_read(offset, END_RECORD_TIMEOUT).await,
        Err(error) => Err(error),
    };
    if let Err(error) = read {
        tracing::debug!(topic = log.topic(), %error, "could not confirm the end of a write lease");
    }
}

fn expired(log: &impl LeaseLog) -> LogError {
    LogError::Timeout { topic: log.topic().into(), operation: "a write under a lease", timeout: LEASE_DURATION }
}

/// Splits `records` into appends of at most [`MAX_APPEND_BYTES`].
fn split(records: &[ProducerRecord]) -> Vec<&[ProducerRecord]> {
    let (mut appends, mut start, mut bytes) = (Vec::new(), 0, 0);
    for (index, record) in records.iter().enumerate() {
        if index > start && bytes + record.size() > MAX_APPEND_BYTES {
            appends.push(&records[start..index]);
            (start, bytes) = (index, 0);
        }
        bytes += record.size();
    }
    appends.extend((start < records.len()).then(|| &records[start..]));
    appends
}

fn size(records: &[ProducerRecord]) -> usize {
    records.iter().map(ProducerRecord::size).sum()
}

fn key(record: &ProducerRecord) -> &[u8] {
    record.key.as_deref().unwrap_or_default()
}

/// Returns whether a record concerns only workers. That includes the closing record of a delegated write.
fn is_about_members(record: &ProducerRecord) -> bool {
    is_member_key(key(record)) || is_write_lock_key(key(record))
}
