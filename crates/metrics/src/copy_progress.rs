//! Passes the progress of a database copy from a task's runner to the part of the worker that measures the copy's age.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, Instant, SystemTime};

use connect_api::sink::Offsets;
use parking_lot::Mutex;

/// Says that the topics have all that a source's database had committed before a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SentThrough {
    pub time: SystemTime,
    /// How long after that time the records were known to be in Kafka.
    pub delay: Duration,
    /// The usual time between two confirmations.
    pub interval: Duration,
}

/// What a sink task has returned from `pre_commit`.
#[derive(Debug)]
pub struct DurableOffsets {
    pub offsets: Offsets,
    /// The offsets after the records that `put` had accepted.
    pub accepted: Offsets,
    /// The IDs of the topics to which the offsets refer.
    pub topic_ids: BTreeMap<String, u128>,
    /// When the call began.
    pub flushed_at: Instant,
}

struct Confirmation {
    time: SystemTime,
    interval: Duration,
    is_delivered: Box<dyn Fn() -> bool + Send>,
}

/// Stays empty for a task that is not part of a copy.
#[derive(Default)]
pub struct CopyProgress(Mutex<Option<Box<State>>>);

#[derive(Default)]
struct State {
    /// The oldest and the newest confirmation whose records are in flight.
    in_flight: Vec<Confirmation>,
    sent: Option<SentThrough>,
    is_flush_requested: bool,
    publish_requests: BTreeSet<Option<String>>,
    durable: Option<DurableOffsets>,
}

impl fmt::Debug for CopyProgress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("CopyProgress").finish_non_exhaustive()
    }
}

impl State {
    fn check_deliveries(&mut self) {
        for Confirmation { time, interval, .. } in self.in_flight.extract_if(.., |it| (it.is_delivered)()) {
            self.sent = Some(SentThrough { time, interval, delay: time.elapsed().unwrap_or_default() });
        }
    }
}

impl CopyProgress {
    /// Adds a source's confirmation, which counts once `is_delivered` returns `true`.
    pub fn confirm(&self, time: SystemTime, interval: Duration, is_delivered: Box<dyn Fn() -> bool + Send>) {
        let mut state = self.0.lock();
        let state = state.get_or_insert_default();

        state.in_flight.truncate(1);
        state.in_flight.push(Confirmation { time, interval, is_delivered });
        state.check_deliveries();
    }

    pub fn sent_through(&self) -> Option<SentThrough> {
        let mut state = self.0.lock();
        let state = state.as_mut()?;

        state.check_deliveries();
        state.sent
    }

    /// Makes a sink's next commit call `pre_commit` even without new records, and keep its result.
    pub fn request_flush(&self) {
        self.0.lock().get_or_insert_default().is_flush_requested = true;
    }

    pub fn take_flush_request(&self) -> bool {
        self.0.lock().as_mut().is_some_and(|state| std::mem::take(&mut state.is_flush_requested))
    }

    /// Makes a sink's next commit publish the buffered records of one topic, or of all.
    pub fn request_publish(&self, topic: Option<String>) {
        self.0.lock().get_or_insert_default().publish_requests.insert(topic);
    }

    pub fn take_publish_requests(&self) -> BTreeSet<Option<String>> {
        self.0.lock().as_mut().map(|state| std::mem::take(&mut state.publish_requests)).unwrap_or_default()
    }

    pub fn set_durable(&self, durable: DurableOffsets) {
        self.0.lock().get_or_insert_default().durable = Some(durable);
    }

    pub fn take_durable(&self) -> Option<DurableOffsets> {
        self.0.lock().as_mut()?.durable.take()
    }
}
