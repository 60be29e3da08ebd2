//! Implements the requester's side of a delegated write, in which a worker asks the holder of the write lock to write
//! to the config topic for it. The requester appends the request, waits for the holder, falls back to writing directly
//! if necessary, and decides what to tell the caller.
//!
//! All I/O, time and randomness go through [`ConfigLog`], so the simulator runs this code unchanged.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{DelegatedWrite, DelegatedWrites, DelegationHandle};
use crate::cluster_state::ClusterState;
use crate::config_records::ConfigRecord;
use crate::topic_log::{COMPARE_AND_APPEND_TIMEOUT, CheckedWriteError, LogError};
use connect_backend::{BackendError, ProducerRecord};

/// The bounds of [`holder_timeout`].
const MIN_HOLDER_TIMEOUT: Duration = Duration::from_millis(500);
const MAX_HOLDER_TIMEOUT: Duration = Duration::from_secs(8);

/// Roughly the time for which a takeover of the write lock delays all writes.
const TAKEOVER_TIME: Duration = Duration::from_millis(300);

/// How much longer the requester waits if its fallback has seen the requested records but not the closing record. A
/// writer without transactions sends the closing record only after the other records have been acknowledged.
const CLOSING_RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// The offsets of the records that were written, or the reason why there are none.
pub type WriteResult<E> = Result<Vec<i64>, CheckedWriteError<E>>;

/// One worker's access to the config topic.
pub trait ConfigLog {
    fn topic(&self) -> &str;

    /// The delegated writes that this worker has read. The reader updates them before it publishes a snapshot.
    fn delegated_writes(&self) -> &Arc<DelegatedWrites>;

    /// This worker's id if it should delegate, because another worker probably holds the lock. `None` means that it
    /// should write directly. A wrong guess only costs time.
    fn requester_id(&self) -> Option<&str>;

    /// Returns a request id that is unique across all workers.
    fn new_request_number(&self) -> i64;

    /// The state after the records read so far.
    fn snapshot(&self) -> ClusterState;

    /// Waits until a snapshot satisfies `condition`. Returns `false` on timeout.
    fn wait_for_state(
        &self,
        condition: impl Fn(&ClusterState) -> bool + Send,
        timeout: Duration,
    ) -> impl Future<Output = bool>;

    /// Waits until the reader has reached the last stable offset. An open transaction hides the records after it.
    fn read_to_end(&self, timeout: Duration) -> impl Future<Output = Result<(), LogError>>;

    /// Waits until the snapshot includes the record at `offset`.
    fn wait_until_read(&self, offset: i64, timeout: Duration) -> impl Future<Output = Result<(), LogError>>;

    /// Appends a record without the write lock and returns its offset. After an error the record may still be stored,
    /// but it then precedes every record that this worker appends later.
    fn append_unchecked(
        &self,
        record: ProducerRecord,
        timeout: Duration,
    ) -> impl Future<Output = Result<i64, LogError>>;

    /// Writes the records that `check` returns, under the write lock.
    fn write_directly<E: Send + 'static>(
        &self,
        check: impl FnMut(&ClusterState) -> Result<Vec<ConfigRecord>, E> + Send + 'static,
    ) -> impl Future<Output = WriteResult<E>>;

    /// The time on the clock that the reader passes to [`DelegatedWrites::observe`].
    fn now(&self) -> Instant;
}

/// Changes one connector, through the lock holder if there is one. `check` sees the state of this connector only.
pub async fn write_connector<E: Send + 'static>(
    log: &impl ConfigLog,
    connector: &str,
    mut check: impl FnMut(&ClusterState) -> Result<Vec<ConfigRecord>, E> + Send + 'static,
) -> WriteResult<E> {
    let name = connector.to_owned();
    let mut check = move |state: &ClusterState| check(&state.restricted_to(&name));
    let Some(worker) = log.requester_id() else { return log.write_directly(check).await };
    if log.read_to_end(holder_timeout(log)).await.is_err() {
        // The brokers may be unreachable. Try a direct write, which reports that with a clearer error.
        return log.write_directly(check).await;
    }
    let request = {
        let state = log.snapshot();
        // The state is current, so a rejection does not need the lock.
        let records = check(&state).map_err(CheckedWriteError::Rejected)?;
        DelegatedWrite::new(log.new_request_number(), worker, &state, connector, &records)
    };
    match request {
        Some(request) => delegate(log, request, check).await,
        None => log.write_directly(check).await,
    }
}

fn holder_timeout(log: &impl ConfigLog) -> Duration {
    holder_timeout_for(log.snapshot().members().len())
}

/// Returns how long the requester waits for the lock holder before it writes directly.
///
/// The wait covers one takeover by each member except the requester and the holder, so that one round of takeovers does
/// not cause the next. It ends early if the holder is evicted, because the evicting worker executes the request.
pub(super) fn holder_timeout_for(members: usize) -> Duration {
    let round = TAKEOVER_TIME * members.saturating_sub(2) as u32;

    round.clamp(MIN_HOLDER_TIMEOUT, MAX_HOLDER_TIMEOUT)
}

async fn delegate<E: Send + 'static>(
    log: &impl ConfigLog,
    request: DelegatedWrite,
    check: impl FnMut(&ClusterState) -> Result<Vec<ConfigRecord>, E> + Send + 'static,
) -> WriteResult<E> {
    let request = Arc::new(log.delegated_writes().track(request, log.now()));
    let append_timeout = holder_timeout(log).max(COMPARE_AND_APPEND_TIMEOUT);
    let request_offset = match log.append_unchecked(request.request_record(log.topic()), append_timeout).await {
        Ok(offset) => offset,
        // The request is larger than the records that it carries, so a direct write may still fit.
        Err(LogError::Backend {
            error: BackendError::Rejected(_) | BackendError::RecordTooLarge(_) | BackendError::BatchTooLarge(_),
            ..
        }) => return log.write_directly(check).await,
        Err(error) => {
            cancel(log, &request).await;
            return Err(CheckedWriteError::Unknown(error));
        }
    };
    if !log
        .wait_for_state(|state| state.next_offset() > request_offset && request.is_resolved(state), holder_timeout(log))
        .await
    {
        tracing::debug!(topic = log.topic(), "no worker executed the delegated write in time; writing directly");
    }
    if request.written_offsets().is_none() {
        let result = fall_back(log, &request, request_offset, check).await;

        if request.is_written() {
            log.wait_for_state(|_| request.written_offsets().is_some(), CLOSING_RECORD_TIMEOUT).await;
        }

        // Check again, because the lock holder may have executed the request during the fallback.
        if request.written_offsets().is_none() {
            let result = match result {
                // The fallback saw the first records of the request but not the closing record. The rest may have been
                // compacted, or a writer without transactions may have died before it appended them.
                Ok(_) if request.is_written() => Err(unknown_outcome(log, CLOSING_RECORD_TIMEOUT)),
                result => result,
            };
            // Cancel only after the check above, because reading the cancellation also makes `is_written` true.
            cancel(log, &request).await;
            return result;
        }
    }
    let offsets = request.written_offsets().unwrap_or_default();
    let last_offset = offsets.last().copied().unwrap_or_default();
    let read = log.wait_until_read(last_offset, COMPARE_AND_APPEND_TIMEOUT).await;
    read.map(|()| offsets).map_err(CheckedWriteError::NotReadBack)
}

/// The reason why a fallback writes nothing.
enum NoWrite<E> {
    Rejected(E),
    /// The state does not show whether the request was executed, or whether it still can be.
    Undecided,
}

/// Runs the check again and writes the records directly, unless the lock holder turns out to have executed the request.
async fn fall_back<E: Send + 'static>(
    log: &impl ConfigLog,
    request: &Arc<DelegationHandle>,
    request_offset: i64,
    mut check: impl FnMut(&ClusterState) -> Result<Vec<ConfigRecord>, E> + Send + 'static,
) -> WriteResult<E> {
    let is_caught_up = log.read_to_end(holder_timeout(log)).await.is_ok();
    if let Some(offsets) = request.written_offsets() {
        // Only this worker's reader was slow.
        return Ok(offsets);
    }

    let request = request.clone();
    let mut check = move |state: &ClusterState| {
        if request.may_be_compacted() {
            return Err(NoWrite::Undecided);
        }
        if request.is_written() {
            return Ok(Vec::new());
        }
        // A rejection is final only if the state includes the request record. Otherwise a transaction that precedes the
        // request may still commit and make the request valid.
        let has_read_request = state.next_offset() > request_offset;
        check(state).map_err(|error| if has_read_request { NoWrite::Rejected(error) } else { NoWrite::Undecided })
    };
    if is_caught_up && let Err(NoWrite::Rejected(rejection)) = check(&log.snapshot()) {
        return Err(CheckedWriteError::Rejected(rejection));
    }
    log.write_directly(check).await.map_err(|error| match error {
        CheckedWriteError::Rejected(NoWrite::Rejected(rejection)) => CheckedWriteError::Rejected(rejection),
        CheckedWriteError::Rejected(NoWrite::Undecided) => unknown_outcome(log, holder_timeout(log)),
        // Even if this worker wrote nothing, the lock holder may still execute the request.
        CheckedWriteError::NotWritten(error) | CheckedWriteError::Unknown(error) => CheckedWriteError::Unknown(error),
        CheckedWriteError::NotReadBack(error) => CheckedWriteError::NotReadBack(error),
    })
}

fn unknown_outcome<E>(log: &impl ConfigLog, timeout: Duration) -> CheckedWriteError<E> {
    let operation = "reading the outcome of a delegated write";

    CheckedWriteError::Unknown(LogError::Timeout { topic: log.topic().into(), operation, timeout })
}

/// Appends the closing record, so that a worker that reads it no longer executes the request. Best effort.
async fn cancel(log: &impl ConfigLog, request: &DelegationHandle) {
    if let Err(error) = log.append_unchecked(request.closing_record(log.topic()), holder_timeout(log)).await {
        tracing::debug!(topic = log.topic(), %error, "could not confirm the cancellation of a delegated write");
    }
}
