//! Implements the Kafka backend's writer. Tasks with identical settings share a few producers, and each task writes
//! through its own "handle" ([`KafkaWriter`]). A handle collects its acknowledgements in an [`Inbox`].
//!
//! Sending a record allocates nothing on the Rust side. librdkafka copies it once, and its delivery report carries a
//! one-word tag with the handle's slot (its index in the producer's table of handles) and the record's sequence number.

mod first_batch;
mod producer;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytestring::ByteString;
use parking_lot::Mutex;

use self::first_batch::FirstBatch;
use super::client_config;
use super::native::{Client, ProduceOutcome, Scratch, Topic};
use super::producers::{FreeSlots, Producers};
use crate::inbox::Inbox;
use crate::{Ack, BackendError, ClientSettings, PartitionLeader, ProducerRecord, RecordWriter, Result, SendPermit};

pub(super) use self::producer::Producer;

/// Number of tag bits that hold the sequence number. These bits are enough for nine years at a million records per
/// second.
const SEQUENCE_BITS: u32 = 48;
const SEQUENCE_MASK: u64 = (1 << SEQUENCE_BITS) - 1;
/// The hint shown when records are stalled although the brokers are reachable. librdkafka retries silently in that
/// case.
const STALL_HINT: &str = "no broker has reported an error; check that the partitions have leaders and at least \
                          min.insync.replicas in-sync replicas";
/// Timeout of each blocking flush call. Such a call can keep running for this long after the async `flush` has
/// returned.
const FLUSH_CALL_TIMEOUT: Duration = Duration::from_millis(100);
/// Maximum number of librdkafka topic objects cached per handle. The cache is cleared when it is full.
const MAX_CACHED_TOPICS: usize = 1000;

/// The per-record overhead, in bytes, that librdkafka adds to the key, value and headers. librdkafka would reject an
/// oversized record but accept the ones after it, so the writer checks record sizes itself first.
const RECORD_OVERHEAD_BYTES: usize = 36;

/// A handle to a producer. If it is dropped, its queued records are still delivered as long as other handles keep the
/// producer alive.
pub(super) struct KafkaWriter {
    producer: Arc<Producer>,
    inbox: Arc<Inbox>,
    slot: usize,
    sending: Mutex<SendState>,
    /// The number of client failures that occurred before this handle was opened.
    initial_failures: u64,
    /// Whether the handle has given up its share of the producer's budget.
    share_released: AtomicBool,
    /// The registry that the producer came from, or `None` for a dedicated producer.
    origin: Option<Arc<Producers>>,
}

/// Reusable state of `send`, used by one call at a time.
#[derive(Default)]
struct SendState {
    topics: HashMap<ByteString, OpenTopic>,
    scratch: Scratch,
}

/// A topic that a handle sends to.
struct OpenTopic {
    topic: Arc<Topic>,
    first_batch: FirstBatch,
}

impl KafkaWriter {
    /// Opens a handle to a dedicated producer.
    pub(super) fn new(producer: Arc<Producer>, max_bytes: usize) -> Result<KafkaWriter> {
        KafkaWriter::open(producer, max_bytes, None)
    }

    /// Opens a handle to the shared producer for these settings.
    pub(super) fn shared(
        producers: &Arc<Producers>,
        settings: &ClientSettings,
        max_bytes: usize,
    ) -> Result<KafkaWriter> {
        KafkaWriter::open(producers.shared(settings)?, max_bytes, Some(Arc::clone(producers)))
    }

    /// Opens a handle to the least used of several shared producers for these settings.
    pub(super) fn spread(
        producers: &Arc<Producers>,
        free_slots: &mut FreeSlots,
        settings: &ClientSettings,
        max_bytes: usize,
    ) -> Result<KafkaWriter> {
        KafkaWriter::open(producers.least_used(free_slots, settings)?, max_bytes, Some(Arc::clone(producers)))
    }

    /// Opens another handle to the same producer.
    pub(super) fn sibling_handle(&self, max_bytes: usize) -> Result<KafkaWriter> {
        KafkaWriter::open(Arc::clone(&self.producer), max_bytes, None)
    }

    fn open(producer: Arc<Producer>, max_bytes: usize, origin: Option<Arc<Producers>>) -> Result<KafkaWriter> {
        let inbox = Arc::new(Inbox::new(max_bytes));
        let slot = producer.shared.add_handle(&inbox)?;
        let initial_failures = producer.client().failure_count();
        let (sending, share_released) = (Mutex::default(), AtomicBool::new(false));
        Ok(KafkaWriter { producer, inbox, slot, sending, initial_failures, share_released, origin })
    }

    pub(super) fn producer(&self) -> &Producer {
        &self.producer
    }

    /// Gives up this handle's share of the budget, so that a handle that can no longer send does not limit the others.
    fn release_share(&self) {
        if !self.share_released.swap(true, Ordering::Relaxed) {
            self.producer.shared.budget.remove_handle();
        }
    }

    /// Returns the sequence number of the next record.
    pub(super) fn next_sequence(&self) -> u64 {
        self.inbox.lock().next_sequence()
    }

    /// Sends records that all have the same topic. Returns how many were accepted and why sending stopped.
    fn send_to_topic(&self, sending: &mut SendState, records: &[ProducerRecord]) -> (usize, StopReason) {
        let SendState { topics, scratch } = sending;
        let OpenTopic { topic, first_batch } = match open_topic(topics, self.producer.client(), &records[0].topic) {
            Ok(open) => open,
            Err(error) => return (0, StopReason::Rejected(error)),
        };
        let Some(_send_guard) = self.producer.shared.try_begin_send() else { return (0, StopReason::ProducerFull) };

        let shared = &self.producer.shared;
        if *first_batch != FirstBatch::Done && shared.may_pipeline(&records[0].topic) {
            *first_batch = FirstBatch::Done;
        }
        let allowed = match first_batch {
            FirstBatch::Done => records.len(),
            _ => first_batch.allowed_count(records, shared.batch_bytes, self.inbox.in_flight() > 0, Instant::now()),
        };
        if allowed < records.len() {
            // The wait may end without an acknowledgement, so the report thread has to wake the handle.
            shared.has_blocked_handles.store(true, Ordering::SeqCst);
        }

        let (first_sequence, count, reserve_stop) = match self.reserve(records, allowed) {
            Ok(reserved) => reserved,
            Err(error) => return (0, StopReason::Rejected(error)),
        };
        let tag =
            |index: usize| (self.slot << SEQUENCE_BITS) | ((first_sequence + index as u64) & SEQUENCE_MASK) as usize;
        let (taken, stop) = match topic.produce(&records[..count], scratch, tag) {
            ProduceOutcome::Queued => (count, reserve_stop),
            ProduceOutcome::Full(taken) => (taken, StopReason::ProducerFull),
            ProduceOutcome::Rejected(taken, error) => {
                if let BackendError::UnknownPartition(_) = error {
                    self.producer.shared.refresh_topic(topic);
                }
                (taken, StopReason::Rejected(error))
            }
        };
        if taken > 0 && *first_batch == FirstBatch::Unsent {
            *first_batch = FirstBatch::SentAt(Instant::now());
        }
        if taken < count {
            let bytes = records[taken..count].iter().map(ProducerRecord::size).sum();
            self.producer.shared.budget.release(bytes);
            self.inbox.update(|state| state.unreserve(count - taken, bytes));
        }
        (taken, stop)
    }

    /// Reserves capacity for as many records as fit, up to `count_max`. Returns the first sequence number, the record
    /// count and the reason for stopping.
    fn reserve(&self, records: &[ProducerRecord], count_max: usize) -> Result<(u64, usize, StopReason)> {
        let mut state = self.inbox.lock();
        if state.is_revoked() {
            return Err(BackendError::Revoked);
        }
        let (first_sequence, handle_bytes) = (state.next_sequence(), state.bytes());
        if state.has_records_to_resend() {
            return Ok((first_sequence, 0, StopReason::HandleFull));
        }
        let (mut count, mut bytes, mut stop) = (0, 0, StopReason::Completed);
        for record in records {
            let size = record.size();
            if let Some(error) = self.find_record_error(record, size) {
                stop = StopReason::Rejected(error);
                break;
            }
            if count == count_max || !state.has_capacity(size, self.inbox.max_bytes()) {
                stop = StopReason::HandleFull;
                break;
            }
            state.reserve(size);
            (count, bytes) = (count + 1, bytes + size);
        }
        let budget = &self.producer.shared.budget;
        let granted = budget.reserve(handle_bytes, bytes);
        // Give up the records that exceed the producer's budget. If the handle has nothing in flight, keep one record
        // regardless, so that a record larger than the budget is still sent.
        while bytes > granted && (count > 1 || handle_bytes > 0) {
            let size = records[count - 1].size();
            state.unreserve(1, size);
            (count, bytes, stop) = (count - 1, bytes - size, StopReason::ProducerFull);
        }
        budget.release(granted.saturating_sub(bytes));
        budget.force_reserve(bytes.saturating_sub(granted));
        Ok((first_sequence, count, stop))
    }

    fn find_record_error(&self, record: &ProducerRecord, size: usize) -> Option<BackendError> {
        let max = self.producer.max_record_bytes;
        let topic = &record.topic;
        if size > max.saturating_sub(RECORD_OVERHEAD_BYTES) {
            let message = format!(
                "a record of {size} bytes for topic {topic} is too large: the producer's max.request.size is {max}"
            );
            return Some(BackendError::RecordTooLarge(message));
        }
        if let Some(timestamp) = record.timestamp.filter(|timestamp| *timestamp < 0) {
            let message = format!("a record for {topic} has the negative timestamp {timestamp}");
            return Some(BackendError::Rejected(message));
        }
        None
    }
}

/// The reason why sending records to a topic stopped.
enum StopReason {
    Completed,
    /// The handle must wait for an acknowledgement: it has reached its byte limit, has failed records to resend, or has
    /// sent the first batch of a topic.
    HandleFull,
    /// The producer's byte limit was reached, or a purge is running.
    ProducerFull,
    Rejected(BackendError),
}

fn open_topic<'a>(
    topics: &'a mut HashMap<ByteString, OpenTopic>,
    client: &Client,
    name: &ByteString,
) -> Result<&'a mut OpenTopic> {
    if !topics.contains_key(name) {
        if topics.len() >= MAX_CACHED_TOPICS {
            topics.clear();
        }
        let open = OpenTopic { topic: Arc::new(Topic::new(client, name)?), first_batch: FirstBatch::Unsent };
        // Copy the name, because it may be a slice of a large block.
        topics.insert(ByteString::from(name.to_string()), open);
    }
    Ok(topics.get_mut(name).expect("the topic is open"))
}

#[async_trait]
impl RecordWriter for KafkaWriter {
    fn send(&self, records: &[ProducerRecord]) -> Result<usize> {
        let mut sending = self.sending.lock();
        let mut taken = 0;
        for run in records.chunk_by(|one, next| one.topic == next.topic) {
            let (mut accepted, mut stop) = self.send_to_topic(&mut sending, run);
            if let StopReason::ProducerFull = stop {
                // Set the flag and then retry, so that capacity freed in between is either used now or triggers a
                // wakeup.
                self.producer.shared.has_blocked_handles.store(true, Ordering::SeqCst);
                let (accepted_on_retry, retry_stop) = self.send_to_topic(&mut sending, &run[accepted..]);
                (accepted, stop) = (accepted + accepted_on_retry, retry_stop);
            }
            taken += accepted;
            match stop {
                StopReason::Completed => {}
                StopReason::HandleFull | StopReason::ProducerFull => break,
                StopReason::Rejected(error) if taken == 0 => {
                    return Err(match error {
                        BackendError::Revoked => error,
                        // Prefer the client's fatal error, which is the root cause.
                        error => self.producer.fatal_error().unwrap_or(error),
                    });
                }
                StopReason::Rejected(_) => break,
            }
        }
        if taken > 0 {
            self.producer.flush_if_idle();
        }
        Ok(taken)
    }

    fn take_acks(&self, acks: &mut Vec<Ack>) {
        self.inbox.take_acks(acks);
    }

    async fn changed(&self) {
        self.inbox.changed().await;
    }

    async fn wait_for_failure(&self) {
        self.inbox.wait_for_failure().await;
    }

    fn in_flight(&self) -> usize {
        self.inbox.in_flight()
    }

    fn authentication_error(&self) -> Option<BackendError> {
        // Ignore fatal errors. They are not authentication failures, and the client is simply replaced.
        self.producer
            .client()
            .failure_since(self.initial_failures)
            .filter(|error| matches!(error, BackendError::Rejected(_)))
    }

    fn batch_bytes(&self) -> Option<usize> {
        Some(self.producer.shared.batch_bytes)
    }

    fn with_smaller_batches(&self) -> Option<Result<Arc<dyn RecordWriter>>> {
        let producers = self.origin.as_ref()?;
        let smaller = client_config::with_smaller_batches(&self.producer.settings)?;
        let writer = KafkaWriter::shared(producers, &smaller, self.inbox.max_bytes());
        Some(writer.map(|writer| Arc::new(writer) as Arc<dyn RecordWriter>))
    }

    fn stall_reason(&self) -> Option<String> {
        self.producer.client().connection_error().or_else(|| Some(STALL_HINT.to_owned()))
    }

    async fn partition_leaders(&self, topic: &str, timeout: Duration) -> Option<Result<Vec<PartitionLeader>>> {
        Some(self.producer.partition_leaders(topic, timeout).await)
    }

    async fn flush(&self, timeout: Duration) -> Result<()> {
        if self.in_flight() == 0 {
            return Ok(());
        }
        let drained = self.inbox.wait_until_drained(timeout);
        tokio::pin!(drained);
        loop {
            let client = self.producer.client().clone();
            let flush = tokio::task::spawn_blocking(move || client.flush_blocking(FLUSH_CALL_TIMEOUT));
            tokio::select! {
                drained = &mut drained => return drained,
                // Ignore the result, even if the runtime is shutting down. `drained` determines the outcome.
                _ = flush => {}
            }
        }
    }

    fn purge(&self) {
        self.producer.shared.purge();
    }

    fn set_permit(&self, permit: Arc<dyn SendPermit>) {
        self.inbox.set_permit(permit);
    }

    fn revoke(&self) {
        self.inbox.revoke();
        self.release_share();
        // A purge also removes the records of the other handles, so skip it if this handle has none.
        if self.inbox.in_flight() > 0 {
            self.purge();
        }
    }
}

impl Drop for KafkaWriter {
    fn drop(&mut self) {
        self.release_share();
        let mut handles = self.producer.shared.handles.write();
        if self.inbox.in_flight() == 0 {
            handles.inboxes[self.slot] = None;
        } else {
            handles.orphaned_slots.push(self.slot);
        }
    }
}

#[cfg(test)]
mod tests;
