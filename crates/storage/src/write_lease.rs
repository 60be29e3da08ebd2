//! Implements write leases, which serialize the checked writes of workers that cannot use transactions. This module
//! does no I/O.
//!
//! A worker requests a lease by appending a record to the config topic, and ends it with a second record. The log
//! orders the requests into a queue, and the first one in the queue holds the lease. A lease lasts [`LEASE_DURATION`]
//! from the moment its request was sent. If the holder does not end it, a waiting worker does so after
//! [`TAKEOVER_WAIT`].
//!
//! Both records are tombstones with the key `worker-<lease id> lease`. To readers of any version, that looks like the
//! removal of a member that does not exist. Each lease has its own key, so compaction removes a request only after the
//! lease has ended.

mod writer;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use bytestring::ByteString;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::cluster_state::ClusterState;
use super::config_records::WORKER;
use super::config_writes;
use super::delegated_writes::header;
use connect_backend::{ConsumerRecord, ProducerRecord};

pub use writer::{AppendError, LeaseLog, write_under_lease};
pub(crate) use writer::{needs_transaction, wait_for_open_leases};

/// How long after sending its request the holder may begin an append.
pub const SEND_WINDOW: Duration = Duration::from_secs(2);

/// How long the producer may try to deliver an append.
pub const DELIVERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The lifetime of a lease, which covers the delivery of its last append. Workers of different versions rely on this
/// value, so it must never increase.
pub const LEASE_DURATION: Duration = SEND_WINDOW.saturating_add(DELIVERY_TIMEOUT);

/// How long a worker waits before it ends another lease. The margin allows for clock rates that differ by 5 %.
pub const TAKEOVER_WAIT: Duration = LEASE_DURATION.saturating_add(Duration::from_millis(250));

const KEY_SUFFIX: &str = " lease";

/// The header that marks a request. It holds the id of the requesting worker.
const REQUEST_HEADER: &str = "write-lease";

/// The header that holds the lease id in each record written under a lease.
pub(crate) const LEASE_ID_HEADER: &str = "write-lease-id";

/// The number of ended leases to remember in order to recognize their late records.
const MAX_ENDED_LEASES: usize = 4096;

/// A random number that identifies one lease.
pub type LeaseId = u64;

/// The leases that a worker has read from the topic, including its own.
#[derive(Default)]
pub struct WriteLeases(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    /// The leases that have not ended, in log order. Every writer ends those ahead of it, which limits their number.
    open: Vec<OpenLease>,
    ended: VecDeque<LeaseId>,
    /// The offset after the last request or end record.
    next_offset: i64,
    last_writer: Option<Arc<str>>,
}

struct OpenLease {
    id: LeaseId,
    /// When the next request was read. The takeover wait starts then, rather than at this lease's own request, so that
    /// it does not elapse while a stalled broker holds back the holder's append.
    contested_at: Option<Instant>,
}

/// The position of a lease in the queue.
#[derive(Debug, PartialEq, Eq)]
enum Turn {
    Holder,
    /// Waiting for the leases in `ahead`, which may be ended at `takeover_at`.
    Waiting {
        ahead: Vec<LeaseId>,
        takeover_at: Instant,
    },
    Ended,
}

/// A point in the log at which no lease was held or requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdleMark(i64);

impl IdleMark {
    /// Returns whether `state` includes everything that was written under the leases before the mark.
    pub fn is_included_in(self, state: &ClusterState) -> bool {
        state.next_offset() >= self.0
    }
}

impl WriteLeases {
    /// Processes records read from the topic. Must be called before the resulting state is published. Returns the
    /// records that were stored after their lease had ended.
    pub fn observe<'a>(&self, records: &'a [ConsumerRecord], now: Instant) -> Vec<&'a ConsumerRecord> {
        let mut queue = self.0.lock();
        let mut late = Vec::new();
        for record in records {
            if let Some(id) = record.key.as_deref().and_then(id_in_key) {
                queue.next_offset = record.offset + 1;
                queue.apply(id, header(record, REQUEST_HEADER), now);
            } else if id_in_header(record).is_some_and(|id| queue.ended.contains(&id)) {
                late.push(record);
            }
        }
        late
    }

    /// Returns a mark if no lease is held or requested. If a later call returns the same mark, none was in between.
    pub fn idle_mark(&self) -> Option<IdleMark> {
        let queue = self.0.lock();
        queue.open.is_empty().then_some(IdleMark(queue.next_offset))
    }

    /// Returns the worker that requested a lease last. It executes the writes that other workers delegate.
    pub fn last_writer(&self) -> Option<Arc<str>> {
        self.0.lock().last_writer.clone()
    }

    /// Returns the position of a lease whose request has been read.
    fn turn(&self, id: LeaseId) -> Turn {
        let queue = self.0.lock();
        let Some(index) = queue.open.iter().position(|lease| lease.id == id) else { return Turn::Ended };
        let ahead = &queue.open[..index];
        match ahead.iter().filter_map(|lease| lease.contested_at).max() {
            None => Turn::Holder,
            Some(contested_at) => Turn::Waiting {
                ahead: ahead.iter().map(|lease| lease.id).collect(),
                takeover_at: contested_at + TAKEOVER_WAIT,
            },
        }
    }
}

impl Queue {
    /// Applies a request by `worker`, or an end record if there is no worker.
    fn apply(&mut self, id: LeaseId, worker: Option<&Bytes>, now: Instant) {
        let Some(worker) = worker else {
            self.open.retain(|lease| lease.id != id);
            if self.ended.len() == MAX_ENDED_LEASES {
                self.ended.pop_front();
            }
            return self.ended.push_back(id);
        };
        // A delayed request can follow the end record of a worker that gave up on it.
        if self.ended.contains(&id) {
            return;
        }
        if let Some(previous) = self.open.last_mut() {
            previous.contested_at.get_or_insert(now);
        }
        self.open.push(OpenLease { id, contested_at: None });
        self.last_writer = Some(String::from_utf8_lossy(worker).into());
    }
}

pub(crate) fn request_record(topic: &str, id: LeaseId, worker: &str) -> ProducerRecord {
    let headers = vec![(ByteString::from_static(REQUEST_HEADER), Some(Bytes::copy_from_slice(worker.as_bytes())))];
    ProducerRecord { headers, ..end_record(topic, id) }
}

pub(crate) fn end_record(topic: &str, id: LeaseId) -> ProducerRecord {
    config_writes::member_tombstone(&format!("{id}{KEY_SUFFIX}")).encode(topic)
}

/// Marks a record as written under the lease.
fn with_lease_id(mut record: ProducerRecord, id: LeaseId) -> ProducerRecord {
    record.headers.push((ByteString::from_static(LEASE_ID_HEADER), Some(id.to_string().into())));
    record
}

/// Returns whether this is the key of a lease request or of an end record.
pub(crate) fn is_lease_key(key: &[u8]) -> bool {
    id_in_key(key).is_some()
}

fn id_in_key(key: &[u8]) -> Option<LeaseId> {
    std::str::from_utf8(key).ok()?.strip_prefix(WORKER)?.strip_suffix(KEY_SUFFIX)?.parse().ok()
}

fn id_in_header(record: &ConsumerRecord) -> Option<LeaseId> {
    std::str::from_utf8(header(record, LEASE_ID_HEADER)?).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use connect_api::TimestampType;

    use super::*;
    use crate::fold::fold;

    const TOPIC: &str = "configs";

    fn read(ProducerRecord { key, value, headers, .. }: ProducerRecord) -> ConsumerRecord {
        let timestamp_type = TimestampType::CreateTime;
        ConsumerRecord { partition_index: 0, offset: 0, timestamp: 0, timestamp_type, key, value, headers }
    }

    fn request(id: LeaseId) -> ConsumerRecord {
        read(request_record(TOPIC, id, &format!("w{id}")))
    }

    fn end(id: LeaseId) -> ConsumerRecord {
        read(end_record(TOPIC, id))
    }

    /// Workers of other versions read this format, so it must not change.
    #[test]
    fn record_format_is_stable_and_changes_no_state() {
        for record in [request(7), end(7)] {
            assert_eq!((record.key.as_deref(), &record.value), (Some(&b"worker-7 lease"[..]), &None));
            let (state, issues) = fold(ClusterState::default(), &record);
            assert!(issues.is_empty() && state.members().len() == 0);
        }
        assert_eq!(request(7).headers, [("write-lease".into(), Some("w7".into()))]);
        assert_eq!(end(7).headers, []);
        assert_eq!(LEASE_DURATION, Duration::from_secs(4));
    }

    #[test]
    fn takeover_wait_starts_when_the_next_request_is_read() {
        let (leases, start) = (WriteLeases::default(), Instant::now());
        let later = start + Duration::from_secs(60);
        leases.observe(&[request(1)], start);
        leases.observe(&[request(2)], later);
        assert_eq!(leases.turn(1), Turn::Holder);
        assert_eq!(leases.turn(2), Turn::Waiting { ahead: vec![1], takeover_at: later + TAKEOVER_WAIT });
        // A worker that gives up and asks again does not restart the wait.
        leases.observe(&[end(2), request(3)], later + LEASE_DURATION);
        assert_eq!(leases.turn(3), Turn::Waiting { ahead: vec![1], takeover_at: later + TAKEOVER_WAIT });
        leases.observe(&[end(1)], later + LEASE_DURATION);
        assert_eq!([1, 2, 3].map(|id| leases.turn(id)), [Turn::Ended, Turn::Ended, Turn::Holder]);
        assert_eq!(leases.last_writer().as_deref(), Some("w3"));
    }

    #[test]
    fn idle_mark_reveals_a_lease_even_if_its_request_was_compacted() {
        let leases = WriteLeases::default();
        let before = leases.idle_mark();
        leases.observe(&[end(1)], Instant::now());
        assert!(leases.idle_mark().is_some() && leases.idle_mark() != before);
        leases.observe(&[request(1)], Instant::now());
        assert!(leases.idle_mark().is_some(), "the request was delayed");
        leases.observe(&[request(2)], Instant::now());
        assert_eq!(leases.idle_mark(), None);
    }

    #[test]
    fn record_after_the_end_of_its_lease_is_late() {
        let written = |id| read(with_lease_id(config_writes::delete_connector("a")[0].encode(TOPIC), id));
        let records = [request(1), written(1), request(2), end(1), written(2), written(1)];
        let late = WriteLeases::default().observe(&records, Instant::now());
        assert!(matches!(late[..], [record] if std::ptr::eq(record, &records[5])), "{late:?}");
    }
}
