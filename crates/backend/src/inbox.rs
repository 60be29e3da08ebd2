//! Tracks the records that a writer has in flight, and holds their acknowledgements until the writer's owner collects
//! them. An acknowledgement reports either a delivery or a failure. All backends use this module. A "handle" is one
//! task's `RecordWriter`. Several handles may share one Kafka producer, but each has its own [`Inbox`].

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::{Ack, BackendError, Result, SendPermit};

/// The acknowledgements and in-flight limit of one writer handle.
pub(super) struct Inbox {
    state: Mutex<InboxState>,
    /// Wakes the single task waiting in `changed` or `wait_for_failure`.
    acked: Notify,
    /// Wakes tasks waiting for a flush.
    drained: Notify,
    /// Maximum bytes in flight. A single record may exceed it.
    max_bytes: usize,
}

/// The state protected by an [`Inbox`]'s lock.
#[derive(Default)]
pub(super) struct InboxState {
    acks: Vec<Ack>,
    next_sequence: u64,
    /// The number of records in flight.
    in_flight: usize,
    /// The total size of those records.
    bytes: usize,
    revoked: bool,
    permit: Option<Arc<dyn SendPermit>>,
    waits_for: WaitsFor,
    flush_waiters: usize,
    /// Set when capacity may have become available without an acknowledgement for this handle.
    capacity_freed: bool,
    /// Whether `acks` contains failures of records that the handle's owner must resend.
    has_records_to_resend: bool,
    /// Whether `acks` contains a failure of any kind.
    has_failures: bool,
    /// The highest sequence number that was delivered, by topic and partition. See [`InboxState::check_order`].
    last_delivered: HashMap<String, HashMap<i32, u64>>,
}

/// The event that the handle's owner is waiting for.
#[derive(Default)]
enum WaitsFor {
    /// No task is waiting.
    #[default]
    Nothing,
    /// Any acknowledgement, or free capacity.
    AckOrCapacity,
    /// A failed record.
    Failures,
}

impl InboxState {
    /// Returns whether a record of `size` bytes fits. A record larger than the limit fits if nothing else is in flight.
    pub(super) fn has_capacity(&self, size: usize, max_bytes: usize) -> bool {
        self.in_flight == 0 || self.bytes + size <= max_bytes
    }

    /// Counts a record as in flight and returns its sequence number.
    pub(super) fn reserve(&mut self, size: usize) -> u64 {
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        self.in_flight += 1;
        self.bytes += size;
        sequence
    }

    /// Undoes the last `count` calls to `reserve`, for records that the client did not accept.
    pub(super) fn unreserve(&mut self, count: usize, bytes: usize) {
        self.next_sequence -= count as u64;
        self.in_flight -= count;
        self.bytes -= bytes;
    }

    /// Returns the number of bytes in flight.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the sequence number of the next record.
    pub(super) fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    pub(super) fn is_revoked(&self) -> bool {
        self.revoked
    }

    /// Returns whether some records failed and must be resent, but the owner has not taken their acknowledgements yet.
    /// Records sent now would overtake them.
    pub(super) fn has_records_to_resend(&self) -> bool {
        self.has_records_to_resend
    }

    /// Notes that some failed records must be resent. The next `take_acks` clears this.
    pub(super) fn mark_resend_needed(&mut self) {
        self.has_records_to_resend = true;
    }

    /// Fails if a record was stored after a later record of its partition. A writer whose retries can reorder records
    /// calls this for each delivery.
    pub(super) fn check_order(&mut self, sequence: u64, topic: &str, partition: i32) -> Result<()> {
        let partitions = match self.last_delivered.get_mut(topic) {
            Some(partitions) => partitions,
            None => self.last_delivered.entry(topic.to_owned()).or_default(),
        };

        let last = partitions.entry(partition).or_default();
        if sequence < *last {
            let message = format!("writing to {topic}-{partition}: a retried batch was stored after a later one");
            return Err(BackendError::Retriable(message));
        }

        *last = sequence;
        Ok(())
    }

    /// Records a successful delivery.
    pub(super) fn mark_delivered(&mut self, sequence: u64, size: usize, partition: i32, offset: i64) {
        self.mark_range_delivered(sequence, 1, size, partition, offset);
    }

    /// Records the delivery of `record_count` consecutive records with a total of `size` bytes.
    pub(super) fn mark_range_delivered(
        &mut self,
        sequence: u64,
        record_count: u64,
        size: usize,
        partition: i32,
        offset: i64,
    ) {
        self.in_flight -= record_count as usize;
        self.bytes -= size;
        if let Some(Ack::Delivered { first, count, partition: last_partition, offset: first_offset }) =
            self.acks.last_mut()
            && *last_partition == partition
            && *first + *count == sequence
            && *first_offset + *count as i64 == offset
        {
            *count += record_count;
            return;
        }
        self.acks.push(Ack::Delivered { first: sequence, count: record_count, partition, offset });
    }

    /// Records a failed delivery.
    pub(super) fn mark_failed(&mut self, sequence: u64, size: usize, error: BackendError) {
        self.mark_failed_in(None, sequence, size, error);
    }

    /// Records a failed delivery to a partition, which may be unknown.
    pub(super) fn mark_failed_in(&mut self, partition: Option<i32>, sequence: u64, size: usize, error: BackendError) {
        self.in_flight -= 1;
        self.bytes -= size;
        self.has_failures = true;
        self.acks.push(Ack::Failed { sequence, error, partition });
    }

    /// Records the failure of `record_count` consecutive records with a total of `size` bytes.
    pub(super) fn mark_range_failed(&mut self, sequence: u64, record_count: u64, size: usize, error: &BackendError) {
        self.in_flight -= record_count as usize;
        self.bytes -= size;
        self.has_failures = true;
        let failed = |sequence| Ack::Failed { sequence, error: error.clone(), partition: None };
        self.acks.extend((sequence..sequence + record_count).map(failed));
    }

    /// Returns whether the awaited event has occurred, and if so clears the wait.
    fn end_wait_if_satisfied(&mut self) -> bool {
        let has_occurred = match self.waits_for {
            WaitsFor::Nothing => false,
            WaitsFor::AckOrCapacity => !self.acks.is_empty() || self.capacity_freed,
            WaitsFor::Failures => self.has_failures,
        };
        if has_occurred {
            self.waits_for = WaitsFor::Nothing;
        }
        has_occurred
    }
}

impl Inbox {
    pub(super) fn new(max_bytes: usize) -> Inbox {
        Inbox { state: Mutex::default(), acked: Notify::new(), drained: Notify::new(), max_bytes }
    }

    pub(super) fn max_bytes(&self) -> usize {
        self.max_bytes
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, InboxState> {
        self.state.lock()
    }

    /// Runs `apply` under the lock, then wakes any waiters whose condition is met.
    pub(super) fn update(&self, apply: impl FnOnce(&mut InboxState)) {
        let mut state = self.lock();
        apply(&mut state);
        let wake = state.end_wait_if_satisfied();
        let drained = state.flush_waiters > 0 && state.in_flight == 0;
        drop(state);
        if wake {
            self.acked.notify_one();
        }
        if drained {
            self.drained.notify_waiters();
        }
    }

    /// Ends the next wait in `changed` without an acknowledgement, because another handle of the same client freed
    /// capacity.
    pub(super) fn notify_capacity(&self) {
        self.update(|state| state.capacity_freed = true);
    }

    pub(super) fn take_acks(&self, acks: &mut Vec<Ack>) {
        let mut state = self.lock();
        (state.capacity_freed, state.has_records_to_resend, state.has_failures) = (false, false, false);
        // Swap if the caller's vector is empty, so that both allocations are reused.
        if acks.is_empty() {
            std::mem::swap(acks, &mut state.acks);
        } else {
            acks.append(&mut state.acks);
        }
    }

    pub(super) async fn changed(&self) {
        loop {
            {
                let mut state = self.lock();
                if !state.acks.is_empty() || std::mem::take(&mut state.capacity_freed) {
                    return;
                }
                state.waits_for = WaitsFor::AckOrCapacity;
            }
            // No wakeup is lost: a `notify_one` before this line stores a permit.
            self.acked.notified().await;
        }
    }

    /// Waits until a record has failed.
    pub(super) async fn wait_for_failure(&self) {
        loop {
            {
                let mut state = self.lock();
                if state.has_failures {
                    return;
                }
                state.waits_for = WaitsFor::Failures;
            }
            self.acked.notified().await;
        }
    }

    pub(super) fn in_flight(&self) -> usize {
        self.lock().in_flight
    }

    pub(super) fn revoke(&self) {
        self.lock().revoked = true;
    }

    pub(super) fn set_permit(&self, permit: Arc<dyn SendPermit>) {
        self.lock().permit = Some(permit);
    }

    /// Returns whether records are in flight although the handle's permit has expired.
    pub(super) fn has_expired_records(&self) -> bool {
        let state = self.lock();
        state.in_flight > 0 && state.permit.as_ref().is_some_and(|permit| permit.has_expired())
    }

    /// Returns whether records are in flight although the handle is revoked.
    pub(super) fn has_revoked_records(&self) -> bool {
        let state = self.lock();
        state.in_flight > 0 && state.revoked
    }

    /// Waits until nothing is in flight.
    pub(super) async fn wait_until_drained(&self, timeout: Duration) -> Result<()> {
        let _flush_guard = FlushGuard::start(self);
        let wait = async {
            loop {
                let drained = self.drained.notified();
                tokio::pin!(drained);
                drained.as_mut().enable();
                if self.in_flight() == 0 {
                    return;
                }
                drained.await;
            }
        };
        tokio::time::timeout(timeout, wait).await.map_err(|_| {
            let message =
                format!("{} records are still unacknowledged after {} ms", self.in_flight(), timeout.as_millis());
            BackendError::Retriable(message)
        })
    }
}

/// Counts a task as waiting in `wait_until_drained` until it finishes or is cancelled.
struct FlushGuard<'a>(&'a Inbox);

impl<'a> FlushGuard<'a> {
    fn start(inbox: &'a Inbox) -> FlushGuard<'a> {
        inbox.lock().flush_waiters += 1;
        FlushGuard(inbox)
    }
}

impl Drop for FlushGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().flush_waiters -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_acks_are_merged() {
        let inbox = Inbox::new(100);
        inbox.update(|state| {
            for _ in 0..6 {
                state.reserve(1);
            }
            // The arguments are the sequence number, size, partition and offset.
            state.mark_delivered(0, 1, 0, 10);
            state.mark_delivered(1, 1, 0, 11);
            state.mark_delivered(2, 1, 0, 13); // offset 12 is a transaction marker
            state.mark_delivered(3, 1, 1, 14); // another partition
            state.mark_failed(4, 1, BackendError::Purged);
            state.mark_delivered(5, 1, 1, 15);
        });
        let mut acks = Vec::new();
        inbox.take_acks(&mut acks);
        let ranges: Vec<_> = acks
            .iter()
            .map(|ack| match ack {
                Ack::Delivered { first, count, partition, offset } => (*first, *count, *partition, *offset),
                Ack::Failed { sequence, .. } => (*sequence, 0, -1, -1),
            })
            .collect();
        assert_eq!(ranges, [(0, 2, 0, 10), (2, 1, 0, 13), (3, 1, 1, 14), (4, 0, -1, -1), (5, 1, 1, 15)]);
        assert_eq!(inbox.in_flight(), 0);
    }

    #[test]
    fn oversized_record_is_sent_alone() {
        let mut state = InboxState::default();
        assert!(state.has_capacity(1000, 10));
        state.reserve(1000);
        assert!(!state.has_capacity(1, 10));
    }

    #[tokio::test(start_paused = true)]
    async fn failure_waiter_is_not_woken_by_deliveries() {
        let inbox = Inbox::new(100);
        let second = Duration::from_secs(1);
        inbox.update(|state| _ = [(); 3].map(|()| state.reserve(1)));
        let stored = async { inbox.update(|state| state.mark_delivered(0, 1, 0, 10)) };
        let (waited, ()) = tokio::join!(tokio::time::timeout(second, inbox.wait_for_failure()), stored);
        assert!(waited.is_err());
        let purged = async { inbox.update(|state| state.mark_failed(1, 1, BackendError::Purged)) };
        let (waited, ()) = tokio::join!(tokio::time::timeout(second, inbox.wait_for_failure()), purged);
        assert!(waited.is_ok());
        inbox.take_acks(&mut Vec::new());
        assert!(tokio::time::timeout(second, inbox.wait_for_failure()).await.is_err(), "the failure was already taken");
        inbox.update(|state| state.mark_delivered(2, 1, 0, 11));
        assert!(tokio::time::timeout(second, inbox.changed()).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn earlier_ack_ends_wait_immediately() {
        let inbox = Inbox::new(100);
        inbox.update(|state| {
            state.reserve(1);
            state.mark_failed(0, 1, BackendError::Purged);
        });
        inbox.changed().await;
        inbox.take_acks(&mut Vec::new());
        assert!(tokio::time::timeout(Duration::from_secs(1), inbox.changed()).await.is_err());
    }
}
