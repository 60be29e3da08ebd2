//! Wraps the native librdkafka producer: queues records and receives their delivery reports.

use std::borrow::Cow;
use std::ffi::{CStr, CString, c_void};
use std::ptr::{self, NonNull};
use std::time::Duration;

use bytes::Bytes;
use rdkafka::bindings as rd;
use rdkafka::bindings::rd_kafka_resp_err_t as Code;
use rdkafka::bindings::rd_kafka_vtype_t as Type;

use super::client::{Client, Queue};
use super::codes::Operation;
use super::errors::{check, error_from_code};
use super::ffi::{self, AnyCode};
use super::partitions::PartitionList;
use super::text::{c_string, copy_c_string, milliseconds};
use crate::{BackendError, Header, ProducerRecord, Result};

/// librdkafka's value for letting the partitioner choose the partition.
const ANY_PARTITION: i32 = -1;
/// The offset in the delivery report of a record that no broker has acknowledged.
const NO_OFFSET: i64 = -1001;
/// Maximum number of records passed to librdkafka in one call.
const MAX_RECORDS_PER_CALL: usize = 1000;

/// A topic handle, used for producing or to trigger a consumer's metadata request. It keeps its client alive.
pub(in crate::kafka) struct Topic {
    topic: NonNull<rd::rd_kafka_topic_t>,
    client: Client,
}

// SAFETY: librdkafka's topics are internally synchronized.
unsafe impl Send for Topic {}
// SAFETY: as above.
unsafe impl Sync for Topic {}

impl Drop for Topic {
    fn drop(&mut self) {
        // SAFETY: each `Topic` holds one reference.
        unsafe { rd::rd_kafka_topic_destroy(self.topic.as_ptr()) }
    }
}

/// A message buffer that is reused across calls.
#[derive(Default)]
pub(in crate::kafka) struct Scratch(Vec<rd::rd_kafka_message_t>);

// SAFETY: its pointers are never dereferenced between calls.
unsafe impl Send for Scratch {}

/// The result of queueing records.
pub(in crate::kafka) enum ProduceOutcome {
    /// All records were queued.
    Queued,
    /// This many leading records were queued before the queue became full.
    Full(usize),
    /// This many leading records were queued, and the next one was rejected.
    Rejected(usize, BackendError),
}

/// A delivery report.
pub(in crate::kafka) struct Delivery<'a>(&'a rd::rd_kafka_message_t);

impl Delivery<'_> {
    /// Returns the tag, an opaque number that the caller attached to the record in [`Topic::produce`].
    pub(in crate::kafka) fn tag(&self) -> usize {
        self.0._private as usize
    }

    /// Returns the partition, which is negative if the client has not chosen one.
    pub(in crate::kafka) fn partition(&self) -> i32 {
        self.0.partition
    }

    pub(in crate::kafka) fn topic(&self) -> Cow<'_, str> {
        // SAFETY: a delivery report message has a topic, whose name is valid as long as the message is.
        unsafe { CStr::from_ptr(rd::rd_kafka_topic_name(self.0.rkt)) }.to_string_lossy()
    }

    pub(in crate::kafka) fn offset(&self) -> i64 {
        self.0.offset
    }

    /// Returns the total size of the key, value and headers.
    pub(in crate::kafka) fn size(&self) -> usize {
        let mut headers = ptr::null_mut();
        // SAFETY: the message is valid. If it has no headers, the call returns an error and leaves the pointer
        // unchanged.
        let code = unsafe { rd::rd_kafka_message_headers(self.0, &mut headers) };
        let mut size = self.0.len + self.0.key_len;
        if code == Code::RD_KAFKA_RESP_ERR_NO_ERROR {
            // SAFETY: the headers belong to the message, which is valid.
            unsafe { for_each_header(headers, |name, value| size += name.len() + value.map_or(0, <[u8]>::len)) };
        }
        size
    }

    /// Returns the delivery error, if any, classified for `operation`.
    pub(in crate::kafka) fn error(&self, operation: Operation) -> Option<BackendError> {
        let code = AnyCode::from_message(self.0);
        let context = || format!("writing to {}-{}", self.topic(), self.0.partition);
        if code != Code::RD_KAFKA_RESP_ERR_NO_ERROR {
            return Some(error_from_code(code, operation, &context(), ""));
        }
        // If a batch fails and the next one succeeds, librdkafka concludes from their sequence numbers that the first
        // was stored too, and reports it without an offset. That is wrong for a producer's first batch to a partition,
        // where brokers accept any sequence number (KAFKA-15591).
        (self.offset() == NO_OFFSET).then(|| {
            BackendError::Retriable(format!("{}: the broker rejected a batch but accepted a later one", context()))
        })
    }
}

/// Calls `on_header` with the name and value of every header.
///
/// # Safety
/// `headers` must be valid.
pub(super) unsafe fn for_each_header<'a>(
    headers: *const rd::rd_kafka_headers_t,
    mut on_header: impl FnMut(&'a [u8], Option<&'a [u8]>),
) {
    for index in 0.. {
        let (mut name, mut value, mut size) = (ptr::null(), ptr::null(), 0);
        // SAFETY: the headers are valid, and they own the name and value.
        unsafe {
            let code = rd::rd_kafka_header_get_all(headers, index, &mut name, &mut value, &mut size);
            if code != Code::RD_KAFKA_RESP_ERR_NO_ERROR {
                return;
            }
            let name = std::ffi::CStr::from_ptr(name).to_bytes();
            let value = (!value.is_null()).then(|| std::slice::from_raw_parts(value.cast::<u8>(), size));
            on_header(name, value);
        }
    }
}

/// Headers that no record owns yet.
struct Headers(NonNull<rd::rd_kafka_headers_t>);

impl Headers {
    fn new(headers: &[Header]) -> Result<Headers> {
        // SAFETY: the call only allocates.
        let native = NonNull::new(unsafe { rd::rd_kafka_headers_new(headers.len()) })
            .ok_or_else(|| BackendError::Retriable("out of memory while allocating headers".into()))?;
        let native = Headers(native);
        for (name, value) in headers {
            if name.as_bytes().contains(&0) {
                return Err(BackendError::Rejected(
                    "the Kafka client cannot send a header whose name contains a zero byte".into(),
                ));
            }
            let (value, size) = raw_parts(value.as_ref());
            // SAFETY: the headers are valid. The name and value are copied using the given lengths.
            let code = unsafe {
                let name_ptr = name.as_bytes().as_ptr().cast();
                rd::rd_kafka_header_add(native.0.as_ptr(), name_ptr, name.len() as isize, value, size as isize)
            };
            check(code, Operation::Produce, "adding a header")?;
        }
        Ok(native)
    }
}

impl Drop for Headers {
    fn drop(&mut self) {
        // SAFETY: no record owns the headers. If one did, this value would have been passed to `mem::forget`.
        unsafe { rd::rd_kafka_headers_destroy(self.0.as_ptr()) }
    }
}

/// Returns the pointer and length, or a null pointer for `None`.
fn raw_parts(bytes: Option<&Bytes>) -> (*mut c_void, usize) {
    bytes.map_or((ptr::null_mut(), 0), |bytes| (bytes.as_ptr().cast_mut().cast(), bytes.len()))
}

/// Builds one argument for `rd_kafka_produceva`.
fn typed_argument(vtype: Type, u: rd::rd_kafka_vu_s__bindgen_ty_1) -> rd::rd_kafka_vu_t {
    rd::rd_kafka_vu_t { vtype, u }
}

fn bytes_argument(vtype: Type, bytes: Option<&Bytes>) -> rd::rd_kafka_vu_t {
    let (ptr, size) = raw_parts(bytes);
    typed_argument(
        vtype,
        rd::rd_kafka_vu_s__bindgen_ty_1 { mem: rd::rd_kafka_vu_s__bindgen_ty_1__bindgen_ty_1 { ptr, size } },
    )
}

/// Returns whether the record can be sent with the batch API, which supports neither headers nor timestamps.
fn fits_batch_api(record: &ProducerRecord) -> bool {
    record.headers.is_empty() && record.timestamp.is_none()
}

impl Topic {
    pub(in crate::kafka) fn new(client: &Client, name: &str) -> Result<Topic> {
        let c_name: CString = c_string("the topic name", name)?;
        // SAFETY: the client and name are valid. With a null configuration, the topic uses the client's.
        let topic = unsafe { rd::rd_kafka_topic_new(client.ptr(), c_name.as_ptr(), ptr::null_mut()) };
        let topic = NonNull::new(topic).ok_or_else(|| {
            // SAFETY: the call reads a thread-local variable that the call above has set.
            error_from_code(
                unsafe { rd::rd_kafka_last_error() },
                Operation::Produce,
                &format!("opening topic {name}"),
                "",
            )
        })?;
        Ok(Topic { topic, client: client.clone() })
    }

    /// Refreshes the topic's metadata from a broker. Blocks.
    pub(in crate::kafka) fn refresh_metadata_blocking(&self, wait: Duration) -> Result<()> {
        let (mut metadata, all_topics) = (ptr::null(), i32::from(false));
        // SAFETY: the client and topic are valid. On success we own the metadata and free it once.
        unsafe {
            let code = ffi::rd_kafka_metadata(
                self.client.ptr(),
                all_topics,
                self.topic.as_ptr(),
                &mut metadata,
                milliseconds(wait),
            );
            check(code, Operation::Request, "fetching topic metadata")?;
            rd::rd_kafka_metadata_destroy(metadata);
        }
        Ok(())
    }

    /// Queues records for this topic. Record `i` is tagged with `tag(i)`.
    pub(in crate::kafka) fn produce(
        &self,
        records: &[ProducerRecord],
        scratch: &mut Scratch,
        tag: impl Fn(usize) -> usize,
    ) -> ProduceOutcome {
        let mut accepted = 0;
        while let Some(record) = records.get(accepted) {
            let is_batchable = |other: &&ProducerRecord| fits_batch_api(other) && other.partition == record.partition;
            let batch_len = records[accepted..].iter().take(MAX_RECORDS_PER_CALL).take_while(is_batchable).count();
            let outcome = if batch_len > 1 {
                self.produce_batch(&records[accepted..accepted + batch_len], scratch, |i| tag(accepted + i))
            } else {
                self.produce_one(record, tag(accepted))
            };
            match outcome {
                ProduceOutcome::Queued => accepted += batch_len.max(1),
                ProduceOutcome::Full(queued) => return ProduceOutcome::Full(accepted + queued),
                ProduceOutcome::Rejected(queued, error) => return ProduceOutcome::Rejected(accepted + queued, error),
            }
        }
        ProduceOutcome::Queued
    }

    /// Queues several records in a single call. They must all have the same `partition` field, and no headers or
    /// timestamps.
    fn produce_batch(
        &self,
        records: &[ProducerRecord],
        scratch: &mut Scratch,
        tag: impl Fn(usize) -> usize,
    ) -> ProduceOutcome {
        let partition = records[0].partition.unwrap_or(ANY_PARTITION);
        let messages = &mut scratch.0;
        messages.clear();
        messages.extend(records.iter().enumerate().map(|(index, record)| {
            let ((key, key_len), (payload, len)) = (raw_parts(record.key.as_ref()), raw_parts(record.value.as_ref()));
            let (err, rkt, offset) = (Code::RD_KAFKA_RESP_ERR_NO_ERROR, ptr::null_mut(), 0);
            rd::rd_kafka_message_t {
                err,
                rkt,
                partition,
                payload,
                len,
                key,
                key_len,
                offset,
                _private: tag(index) as _,
            }
        }));
        let count = messages.len() as i32;
        // SAFETY: the topic and records are valid during the call, which copies keys and values (MSG_F_COPY). `count`
        // is the length of the array.
        let accepted = unsafe {
            let array = messages.as_mut_ptr();
            rd::rd_kafka_produce_batch(self.topic.as_ptr(), partition, rd::RD_KAFKA_MSG_F_COPY, array, count)
        };
        match messages.iter().position(|message| AnyCode::from_message(message) != Code::RD_KAFKA_RESP_ERR_NO_ERROR) {
            None => ProduceOutcome::Queued,
            Some(failed_index) => {
                // Sizes were checked earlier, so any remaining error (a full queue, an unknown partition or a fatal
                // client error) also applies to all later records.
                debug_assert_eq!(
                    failed_index, accepted as usize,
                    "the client accepted a record after rejecting an earlier one"
                );
                failed_outcome(failed_index, AnyCode::from_message(&messages[failed_index]), &records[failed_index])
            }
        }
    }

    /// Queues one record, including its headers and timestamp.
    fn produce_one(&self, record: &ProducerRecord, tag: usize) -> ProduceOutcome {
        let headers = match (!record.headers.is_empty()).then(|| Headers::new(&record.headers)).transpose() {
            Ok(headers) => headers,
            Err(error) => return ProduceOutcome::Rejected(0, error),
        };
        use rd::rd_kafka_vu_s__bindgen_ty_1 as Value;
        let spare = typed_argument(Type::RD_KAFKA_VTYPE_END, Value { i: 0 });
        let mut fields = [
            typed_argument(Type::RD_KAFKA_VTYPE_RKT, Value { rkt: self.topic.as_ptr() }),
            typed_argument(Type::RD_KAFKA_VTYPE_PARTITION, Value { i32_: record.partition.unwrap_or(ANY_PARTITION) }),
            typed_argument(Type::RD_KAFKA_VTYPE_MSGFLAGS, Value { i: rd::RD_KAFKA_MSG_F_COPY }),
            bytes_argument(Type::RD_KAFKA_VTYPE_KEY, record.key.as_ref()),
            bytes_argument(Type::RD_KAFKA_VTYPE_VALUE, record.value.as_ref()),
            typed_argument(Type::RD_KAFKA_VTYPE_OPAQUE, Value { ptr: tag as *mut c_void }),
            // Slots for the optional timestamp and headers.
            spare,
            spare,
        ];
        let mut count = fields.len() - 2;
        if let Some(timestamp) = record.timestamp {
            // librdkafka treats 0 as "now", so use 1 ms as the closest value.
            fields[count] = typed_argument(Type::RD_KAFKA_VTYPE_TIMESTAMP, Value { i64_: timestamp.max(1) });
            count += 1;
        }
        if let Some(headers) = &headers {
            fields[count] = typed_argument(Type::RD_KAFKA_VTYPE_HEADERS, Value { headers: headers.0.as_ptr() });
            count += 1;
        }
        // SAFETY: the client, topic, record and headers are valid during the call, which copies the key and value
        // (MSG_F_COPY).
        let error = unsafe { rd::rd_kafka_produceva(self.client.ptr(), fields.as_ptr(), count) };
        if error.is_null() {
            // The record now owns the headers.
            std::mem::forget(headers);
            return ProduceOutcome::Queued;
        }
        // SAFETY: we own the error and free it once.
        let code = unsafe {
            let code = ffi::rd_kafka_error_code(error);
            rd::rd_kafka_error_destroy(error);
            code
        };
        failed_outcome(0, code, record)
    }
}

fn failed_outcome(accepted: usize, code: AnyCode, record: &ProducerRecord) -> ProduceOutcome {
    if code == Code::RD_KAFKA_RESP_ERR__QUEUE_FULL {
        return ProduceOutcome::Full(accepted);
    }
    let partition = record.partition.map_or(String::new(), |partition| format!("-{partition}"));
    let error = error_from_code(code, Operation::Produce, &format!("writing to {}{partition}", record.topic), "");
    ProduceOutcome::Rejected(
        accepted,
        match error {
            // The record is not part of a batch yet, so it is too large by itself.
            BackendError::BatchTooLarge(reason) => BackendError::RecordTooLarge(reason),
            error => error,
        },
    )
}

impl Client {
    /// Removes all queued records that have not been sent, producing a purge delivery report for each. Blocks until all
    /// of the client's threads have done so. Records produced concurrently may or may not be removed.
    pub(in crate::kafka) fn purge_queue(&self) {
        // SAFETY: the client is valid. The call fails only for unknown flags or on a consumer.
        unsafe { rd::rd_kafka_purge(self.ptr(), rd::RD_KAFKA_PURGE_F_QUEUE) };
    }

    /// Holds all records for these partitions in the queue, including retries, until [`Client::resume_sending`]. The
    /// client must already have seen each partition, because it would otherwise create an entry for it.
    pub(in crate::kafka) fn pause_sending(&self, list: &PartitionList) -> Result<()> {
        // SAFETY: the client and list are valid.
        check(unsafe { rd::rd_kafka_pause_partitions(self.ptr(), list.ptr()) }, Operation::Produce, "pausing sending")
    }

    /// Undoes [`Client::pause_sending`].
    pub(in crate::kafka) fn resume_sending(&self, list: &PartitionList) -> Result<()> {
        // SAFETY: as above.
        check(unsafe { rd::rd_kafka_resume_partitions(self.ptr(), list.ptr()) }, Operation::Produce, "resuming sending")
    }

    /// Sends queued records without waiting for `linger.ms`, and blocks until nothing is in flight or `wait` elapses.
    pub(in crate::kafka) fn flush_blocking(&self, wait: Duration) {
        // SAFETY: the client is valid. The result only indicates whether records remain, which the delivery reports
        // also show.
        unsafe { rd::rd_kafka_flush(self.ptr(), milliseconds(wait)) };
    }
}

impl Queue {
    /// Waits for delivery reports and passes them to `on_deliveries` in batches.
    pub(in crate::kafka) fn poll_deliveries(&self, wait: Duration, mut on_deliveries: impl FnMut(&[Delivery<'_>])) {
        // SAFETY: the queue is valid, and we own the event until we destroy it.
        let Some(event) = NonNull::new(unsafe { rd::rd_kafka_queue_poll(self.ptr(), milliseconds(wait)) }) else {
            return;
        };
        // SAFETY: the event, its messages and the references to them are valid until the end of the block.
        unsafe {
            if rd::rd_kafka_event_type(event.as_ptr()) == rd::RD_KAFKA_EVENT_DR {
                let mut deliveries = Vec::with_capacity(rd::rd_kafka_event_message_count(event.as_ptr()));
                while let Some(message) = rd::rd_kafka_event_message_next(event.as_ptr()).as_ref() {
                    deliveries.push(Delivery(message));
                }
                on_deliveries(&deliveries);
            } else if rd::rd_kafka_event_type(event.as_ptr()) == rd::RD_KAFKA_EVENT_ERROR {
                let text = copy_c_string(rd::rd_kafka_event_error_string(event.as_ptr()));
                self.client().record_error(ffi::rd_kafka_event_error(event.as_ptr()), &text);
            }
            rd::rd_kafka_event_destroy(event.as_ptr());
        }
    }
}
