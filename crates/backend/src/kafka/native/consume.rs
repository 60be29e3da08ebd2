//! Wraps the native librdkafka consumer: assigns partitions to it and polls its messages in batches.

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::ptr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect_api::{TimestampType, TopicPartition};
use parking_lot::Mutex;
use rdkafka::bindings as rd;
use rdkafka::bindings::rd_kafka_resp_err_t as Code;
use tokio::sync::Notify;

use super::client::{Client, ClientKind, Queue};
use super::codes::Operation;
use super::errors::{check, error_from_code, take_error};
use super::ffi::AnyCode;
use super::partitions::PartitionList;
use super::produce::{Topic, for_each_header};
use super::text::{c_string, copy_c_string};
use super::truncation;
use crate::{BackendError, ClientSettings, Result};

/// The number of metadata requests that may be sent at once before the rate limit applies. Each request covers all
/// topics that are still unresolved, which makes a large burst of requests slow. With 1,000 new topics and one request
/// each, the first record arrived after 1.6 to 2.2 s, compared with 0.4 s under this limit. Skipping a request is safe:
/// librdkafka repeats a request with unresolved topics after 0.1 s, 0.2 s and so on, which also resolves the topics
/// added in the meantime.
const METADATA_BURST: u32 = 10;
const METADATA_INTERVAL: Duration = Duration::from_millis(50);

/// The maximum number of messages that are taken from a queue at once. A reader makes several passes over them before
/// they are freed, so they should stay in the CPU caches.
const CHUNK_MESSAGES: usize = 500;

/// The smallest memory page size on any platform.
const PAGE_BYTES: usize = 4096;

/// The timeout that makes a librdkafka call return without waiting.
const NO_WAIT_MS: i32 = 0;

/// The codes with which librdkafka reports a record batch that it cannot read: a bad checksum, a failed decompression,
/// and an unknown format or codec. It then continues after the batch, or somewhere inside it.
const DAMAGE_CODES: [Code; 3] = [
    Code::RD_KAFKA_RESP_ERR__BAD_MSG,
    Code::RD_KAFKA_RESP_ERR__BAD_COMPRESSION,
    Code::RD_KAFKA_RESP_ERR__NOT_IMPLEMENTED,
];

/// A consumer with manually assigned partitions.
pub(in crate::kafka) struct Consumer {
    client: Client,
    limiter: Mutex<MetadataRateLimiter>,
}

/// Limits the requests of [`Consumer::request_metadata`] to a burst of [`METADATA_BURST`], then one per
/// [`METADATA_INTERVAL`].
struct MetadataRateLimiter {
    /// The time at which the full burst is available again.
    refilled_at: Instant,
}

impl MetadataRateLimiter {
    fn try_acquire(&mut self, now: Instant) -> bool {
        let refilled_at = self.refilled_at.max(now);
        let is_allowed = refilled_at <= now + METADATA_INTERVAL * (METADATA_BURST - 1);
        if is_allowed {
            self.refilled_at = refilled_at + METADATA_INTERVAL;
        }
        is_allowed
    }
}

/// A message queue with a reusable buffer for polled messages.
pub(in crate::kafka) struct MessageQueue {
    queue: Queue,
    buffer: Vec<*mut rd::rd_kafka_message_t>,
}

// SAFETY: the buffer is empty between calls.
unsafe impl Send for MessageQueue {}
// SAFETY: shared access never touches the buffer.
unsafe impl Sync for MessageQueue {}

/// A consumer message: a record, an end-of-partition event or an error.
pub(in crate::kafka) struct Message<'a> {
    message: *mut rd::rd_kafka_message_t,
    _batch: PhantomData<&'a ()>,
}

pub(in crate::kafka) enum MessageKind {
    Record,
    EndOfPartition,
    /// The partition's records at the message's offset cannot be read, for this reason.
    Damaged(String),
    Error(BackendError),
}

/// Frees the polled messages on drop.
struct PolledMessages<'a>(&'a mut Vec<*mut rd::rd_kafka_message_t>);

impl Drop for PolledMessages<'_> {
    fn drop(&mut self) {
        for message in self.0.drain(..) {
            // SAFETY: we own the messages, and each is freed once.
            unsafe { rd::rd_kafka_message_destroy(message) };
        }
    }
}

impl Consumer {
    pub(in crate::kafka) fn new(settings: &ClientSettings) -> Result<Consumer> {
        let client = Client::new(ClientKind::Consumer, settings)?;
        Ok(Consumer { client, limiter: Mutex::new(MetadataRateLimiter { refilled_at: Instant::now() }) })
    }

    pub(in crate::kafka) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the consumer's main queue, which receives client-level events and the messages of all partitions that
    /// are not forwarded elsewhere.
    pub(in crate::kafka) fn main_queue(&self) -> Result<MessageQueue> {
        Ok(MessageQueue { queue: self.client.consumer_queue()?, buffer: Vec::new() })
    }

    /// Creates an empty queue for use with [`Consumer::add_into`].
    pub(in crate::kafka) fn new_queue(&self) -> Result<MessageQueue> {
        Ok(MessageQueue { queue: self.client.new_queue()?, buffer: Vec::new() })
    }

    /// Replaces the assignment with these partitions.
    pub(in crate::kafka) fn assign(&self, list: &PartitionList) -> Result<()> {
        // SAFETY: the client and list are valid, and the list is copied.
        check(unsafe { rd::rd_kafka_assign(self.client.ptr(), list.ptr()) }, Operation::Consume, "assigning partitions")
    }

    pub(in crate::kafka) fn add(&self, list: &PartitionList) -> Result<()> {
        // SAFETY: the client and list are valid, the list is copied, and the error is consumed once.
        let error = unsafe {
            take_error(rd::rd_kafka_incremental_assign(self.client.ptr(), list.ptr()), Operation::Consume, "assigning")
        };
        error.map_or(Ok(()), Err)
    }

    /// Triggers a metadata request for topics that the client has not seen yet, subject to the rate limit. Assignment
    /// alone does not, because librdkafka looks up unknown topics only once per second. Keep the returned handles until
    /// the partitions are assigned.
    pub(in crate::kafka) fn request_metadata(&self, topics: &BTreeSet<&str>) -> Result<Vec<Topic>> {
        let mut limiter = self.limiter.lock();
        let now = Instant::now();
        topics.iter().take_while(|_| limiter.try_acquire(now)).map(|topic| Topic::new(&self.client, topic)).collect()
    }

    /// Like [`Consumer::add`], but routes the messages of these partitions to `messages`.
    pub(in crate::kafka) fn add_into(&self, list: &PartitionList, messages: &MessageQueue) -> Result<()> {
        let queues = list.partitions().into_iter().map(|partition| self.client.partition_queue(&partition));
        let queues: Vec<Queue> = queues.collect::<Result<_>>()?;
        let forward = || queues.iter().for_each(|queue| queue.forward(&messages.queue));
        // Forward before adding, so that no message reaches the main queue. librdkafka does not redirect a queue that
        // has already been forwarded.
        forward();
        self.add(list)?;
        // Forward again, because an earlier removal of the partition resets the forwarding when it completes.
        // librdkafka completes that removal before the addition above, so the reset has happened by now. Messages that
        // arrived since the reset wait in the partition's own queue.
        forward();
        Ok(())
    }

    pub(in crate::kafka) fn remove(&self, list: &PartitionList) -> Result<()> {
        // SAFETY: the client and list are valid, the list is copied, and the error is consumed once.
        let error = unsafe {
            take_error(
                rd::rd_kafka_incremental_unassign(self.client.ptr(), list.ptr()),
                Operation::Consume,
                "unassigning",
            )
        };
        error.map_or(Ok(()), Err)
    }

    /// Returns the partition's end offset from the last fetch response, without sending a request.
    pub(in crate::kafka) fn known_end(&self, partition: &TopicPartition) -> Option<i64> {
        let topic = c_string("the topic name", &partition.topic).ok()?;
        let (mut low, mut high) = (0, 0);
        // SAFETY: the client, the name and both output pointers are valid. The call only reads cached values.
        let code = unsafe {
            let (client, partition_number) = (self.client.ptr(), partition.partition);
            rd::rd_kafka_get_watermark_offsets(client, topic.as_ptr(), partition_number, &mut low, &mut high)
        };
        // The offset is negative until a broker has reported it.
        (code == Code::RD_KAFKA_RESP_ERR_NO_ERROR && high >= 0).then_some(high)
    }

    /// Seeks to `offset` once the leader has confirmed that its log contains `leader_epoch` up to that offset. If the
    /// log was truncated, the partition delivers [`BackendError::LogTruncated`]. The client must already be fetching
    /// the partition.
    pub(in crate::kafka) fn seek_if_not_truncated(
        &self,
        partition: &TopicPartition,
        offset: i64,
        leader_epoch: i32,
    ) -> Result<()> {
        let list = PartitionList::new([(partition, offset)])?;
        // SAFETY: the client and list are valid, the list has one element, and the error is consumed once.
        let error = unsafe {
            rd::rd_kafka_topic_partition_set_leader_epoch((*list.ptr()).elems, leader_epoch);
            take_error(
                rd::rd_kafka_seek_partitions(self.client.ptr(), list.ptr(), NO_WAIT_MS),
                Operation::Consume,
                "seeking",
            )
        };
        error.map_or(Ok(()), Err)
    }

    /// Stops delivering messages from these partitions.
    pub(in crate::kafka) fn pause(&self, list: &PartitionList) -> Result<()> {
        // SAFETY: the client and list are valid.
        check(unsafe { rd::rd_kafka_pause_partitions(self.client.ptr(), list.ptr()) }, Operation::Consume, "pausing")?;
        list.check_elements("pausing")
    }

    pub(in crate::kafka) fn resume(&self, list: &PartitionList) -> Result<()> {
        // SAFETY: the client and list are valid.
        check(
            unsafe { rd::rd_kafka_resume_partitions(self.client.ptr(), list.ptr()) },
            Operation::Consume,
            "resuming",
        )?;
        list.check_elements("resuming")
    }
}

impl MessageQueue {
    /// Notifies `notify` whenever the queue becomes non-empty.
    pub(in crate::kafka) fn enable_wake(&mut self, notify: &Arc<Notify>) {
        self.queue.enable_wake(notify);
    }

    pub(in crate::kafka) fn is_empty(&self) -> bool {
        // SAFETY: the queue is valid.
        unsafe { rd::rd_kafka_queue_length(self.queue.ptr()) == 0 }
    }

    /// Passes up to `max` available messages to `on_messages` in chunks, without waiting. Returns how many there were.
    pub(in crate::kafka) fn take(&mut self, max: usize, mut on_messages: impl FnMut(&[Message<'_>])) -> usize {
        let mut taken = 0;

        while taken < max {
            let count = self.take_chunk(CHUNK_MESSAGES.min(max - taken), &mut on_messages);
            taken += count;

            if count < CHUNK_MESSAGES {
                break;
            }
        }

        taken
    }

    fn take_chunk(&mut self, max: usize, on_messages: impl FnOnce(&[Message<'_>])) -> usize {
        self.buffer.resize(max, ptr::null_mut());
        // SAFETY: the queue is valid, and the buffer has `max` elements.
        let count =
            unsafe { rd::rd_kafka_consume_batch_queue(self.queue.ptr(), NO_WAIT_MS, self.buffer.as_mut_ptr(), max) };
        self.buffer.truncate(usize::try_from(count).unwrap_or(0));
        let batch = PolledMessages(&mut self.buffer);
        let message = |message: &*mut rd::rd_kafka_message_t| Message { message: *message, _batch: PhantomData };
        let messages: Vec<Message<'_>> = batch.0.iter().map(message).collect();
        on_messages(&messages);
        messages.len()
    }
}

impl<'a> Message<'a> {
    fn get(&self) -> &'a rd::rd_kafka_message_t {
        // SAFETY: the message is valid for the lifetime of its batch.
        unsafe { &*self.message }
    }

    pub(in crate::kafka) fn is_record(&self) -> bool {
        AnyCode::from_message(self.get()) == Code::RD_KAFKA_RESP_ERR_NO_ERROR
    }

    pub(in crate::kafka) fn kind(&self) -> MessageKind {
        if self.is_record() {
            return MessageKind::Record;
        }
        let code = AnyCode::from_message(self.get());
        if code == Code::RD_KAFKA_RESP_ERR__PARTITION_EOF {
            return MessageKind::EndOfPartition;
        }
        // SAFETY: the message and its error string are valid.
        let text = unsafe { copy_c_string(rd::rd_kafka_message_errstr(self.message)) };
        let partition = self.partition();
        if partition.is_some() && DAMAGE_CODES.iter().any(|damage| code == *damage) {
            let is_bad_checksum = text.contains("failed CRC32");
            return MessageKind::Damaged(if is_bad_checksum { "bad checksum".into() } else { text });
        }
        // A consumer looks up the coordinator of its placeholder group, but reads just as well if that is denied.
        if code == Code::RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED && partition.is_none() {
            return MessageKind::Error(BackendError::Retriable(text));
        }
        let what = partition.as_ref().map_or("consuming".into(), |partition| format!("consuming {partition}"));
        MessageKind::Error(truncation::detect_log_truncation(
            error_from_code(code, Operation::Consume, &what, &text),
            partition,
        ))
    }

    /// Returns the epoch of the leader that wrote this record. Old record formats have none.
    pub(in crate::kafka) fn leader_epoch(&self) -> Option<i32> {
        // SAFETY: the message is valid.
        Some(unsafe { rd::rd_kafka_message_leader_epoch(self.message) }).filter(|epoch| *epoch >= 0)
    }

    /// Returns a cheap identifier of the message's partition. It is equal for all messages of one partition within a
    /// batch.
    pub(in crate::kafka) fn partition_identity(&self) -> (usize, i32) {
        (self.get().rkt as usize, self.get().partition)
    }

    pub(in crate::kafka) fn partition(&self) -> Option<TopicPartition> {
        if self.get().rkt.is_null() {
            return None;
        }
        // SAFETY: the topic is valid as long as the message is.
        let topic = unsafe { copy_c_string(rd::rd_kafka_topic_name(self.get().rkt)) };
        Some(TopicPartition::new(topic, self.get().partition))
    }

    pub(in crate::kafka) fn offset(&self) -> i64 {
        self.get().offset
    }

    pub(in crate::kafka) fn key(&self) -> Option<&'a [u8]> {
        // SAFETY: the key is valid as long as the message is.
        unsafe { slice(self.get().key.cast(), self.get().key_len) }
    }

    pub(in crate::kafka) fn value(&self) -> Option<&'a [u8]> {
        // SAFETY: the value is valid as long as the message is.
        unsafe { slice(self.get().payload.cast(), self.get().len) }
    }

    pub(in crate::kafka) fn timestamp(&self) -> (TimestampType, i64) {
        let mut kind = rd::rd_kafka_timestamp_type_t::RD_KAFKA_TIMESTAMP_NOT_AVAILABLE;
        // SAFETY: the message is valid.
        let timestamp = unsafe { rd::rd_kafka_message_timestamp(self.message, &mut kind) };
        match kind {
            rd::rd_kafka_timestamp_type_t::RD_KAFKA_TIMESTAMP_NOT_AVAILABLE => (TimestampType::NoTimestamp, -1),
            rd::rd_kafka_timestamp_type_t::RD_KAFKA_TIMESTAMP_CREATE_TIME => (TimestampType::CreateTime, timestamp),
            rd::rd_kafka_timestamp_type_t::RD_KAFKA_TIMESTAMP_LOG_APPEND_TIME => {
                (TimestampType::LogAppendTime, timestamp)
            }
        }
    }

    /// Returns whether the record has headers that cannot be parsed. The client keeps the headers that it has parsed.
    #[inline]
    pub(in crate::kafka) fn has_malformed_headers(&self) -> bool {
        if self.has_zero_header_count() {
            return false;
        }

        let mut headers = ptr::null_mut();
        // SAFETY: the message is valid, and owns the headers.
        let code = unsafe { rd::rd_kafka_message_headers(self.message, &mut headers) };
        !matches!(code, Code::RD_KAFKA_RESP_ERR_NO_ERROR | Code::RD_KAFKA_RESP_ERR__NOENT)
    }

    /// Calls `on_header` with the name and value of every header. Check [`Message::has_malformed_headers`] first.
    #[inline]
    pub(in crate::kafka) fn headers(&self, on_header: impl FnMut(&'a [u8], Option<&'a [u8]>)) {
        if self.has_zero_header_count() {
            return;
        }
        let mut headers = ptr::null_mut();
        // SAFETY: the message is valid, and its headers are valid as long as it is.
        unsafe {
            if rd::rd_kafka_message_headers(self.message, &mut headers) == Code::RD_KAFKA_RESP_ERR_NO_ERROR {
                for_each_header(headers, on_header);
            }
        }
    }

    /// Returns `true` if the record certainly has no headers. Asking librdkafka would allocate and free a buffer, which
    /// doubles the cost of a small record. Instead, this reads the header count directly: the value still points into
    /// the raw record, where the count is the next byte. `tests/it/kafka_client.rs` verifies this assumption.
    #[inline]
    fn has_zero_header_count(&self) -> bool {
        // An empty value does not point into the raw record.
        if self.get().payload.is_null() || self.get().len == 0 {
            return false;
        }
        let header_count_ptr = self.get().payload.cast::<u8>().wrapping_add(self.get().len);
        // SAFETY: the message is valid, and so is the buffer that holds its record. Old-format records have no header
        // count and no headers. The epoch check excludes most of them. For the rest, and for corrupt records, the
        // buffer may end right after the value. The byte is therefore read with a volatile load, and only if it is on
        // the same page as the end of the value.
        unsafe {
            rd::rd_kafka_message_leader_epoch(self.message) >= 0
                && !header_count_ptr.addr().is_multiple_of(PAGE_BYTES)
                && header_count_ptr.read_volatile() == 0
        }
    }
}

/// # Safety
/// `start` must be null or point to `len` bytes that are valid for `'a`.
unsafe fn slice<'a>(start: *const u8, len: usize) -> Option<&'a [u8]> {
    // SAFETY: guaranteed by the caller.
    (!start.is_null()).then(|| unsafe { std::slice::from_raw_parts(start, len) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_requests_are_rate_limited() {
        let started_at = Instant::now();
        let mut limiter = MetadataRateLimiter { refilled_at: started_at };
        let allowed_requests =
            |limiter: &mut MetadataRateLimiter, now| (0..100).filter(|_| limiter.try_acquire(now)).count() as u32;
        assert_eq!(allowed_requests(&mut limiter, started_at), METADATA_BURST);
        assert_eq!(allowed_requests(&mut limiter, started_at + METADATA_INTERVAL * 3), 3);
        assert_eq!(allowed_requests(&mut limiter, started_at + METADATA_INTERVAL * 1000), METADATA_BURST);
    }
}
