//! Writes the outboxes to the target as an idempotent producer. A request has one batch of each of many partitions, and
//! several requests are in flight to each broker.

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{InitProducerIdResponse, ProduceResponse, TopicName};

use super::cluster::{CONTROL_LINK, Cluster, Outcome, Route};
use super::errors::{self, Remedy, WriteError};
use super::outbox::Outbox;
use super::{Clock, CopiedPartition, Outgoing, Reply, Side, Start, WINDOW_BYTES_MAX, requests};
use crate::batch::{Batch, Limits, Producer};
use crate::memory::Memory;
use crate::protocol::Response;
use crate::{Event, Failure, Obstacle, Position, TargetSettings};

/// The uncompressed bytes that one pass may rebuild. Connections and other tasks get their turn before the next.
const WORK_BYTES_PER_PASS: usize = 4 << 20;
/// A request is full at this part of the window, so that several are in flight.
const REQUESTS_PER_WINDOW: usize = 4;

/// Batches below the first size are always merged, and those from the second size on never.
const MERGE_BELOW_BYTES: (usize, usize) = (4 << 10, 256 << 10);
/// In between, they are merged if a request would otherwise carry less than this for each microsecond that it takes.
const REQUEST_BYTES_PER_US: usize = 32;
/// That applies only to a partition with more waiting batches than it can have in flight.
const MERGE_QUEUE_MIN: usize = 5;

/// A request that is being filled.
#[derive(Default)]
struct Draft {
    batches: Vec<(usize, Bytes)>,
    size: usize,
    is_full: bool,
}

/// The conditions of one pass over the outboxes.
struct Pass {
    takes_new: bool,
    request_bytes: usize,
    merge_below_bytes: usize,
    is_memory_full: bool,
    work_bytes: Cell<usize>,
}

pub struct Writer {
    settings: Arc<TargetSettings>,
    cluster: Cluster,
    memory: Memory,
    outboxes: Vec<Outbox>,
    /// The outboxes that have batches or something to report. Those that were served last are at the back.
    active: VecDeque<usize>,
    is_active: Vec<bool>,
    /// The partitions of each link's open requests.
    requests: HashMap<usize, VecDeque<Vec<usize>>>,
    producer: Option<Producer>,
    producer_due_at: Instant,
    producer_failures: u32,
    producer_cause: Option<Arc<str>>,
    /// The shortest time that a write has taken. It includes the round trip and the wait for the replicas.
    write_time: Option<Duration>,
}

impl Writer {
    pub fn new(settings: Arc<TargetSettings>, copies: &[CopiedPartition], memory: Memory, now: Instant) -> Writer {
        let partitions = copies.iter().map(|copy| (TopicName(copy.remote_topic.clone().into()), copy.partition));

        Writer {
            cluster: Cluster::new(Side::Target, &settings.cluster, partitions.collect(), now),
            settings,
            memory,
            outboxes: copies.iter().map(|_| Outbox::default()).collect(),
            active: VecDeque::new(),
            is_active: vec![false; copies.len()],
            requests: HashMap::new(),
            producer: None,
            producer_due_at: now,
            producer_failures: 0,
            producer_cause: None,
            write_time: None,
        }
    }

    /// Returns where the reader must start.
    pub fn open(&mut self, index: usize, start: Start, max_bytes: Option<usize>, now: Instant) -> Start {
        let max_bytes = self.settings.max_request_bytes.min(max_bytes.unwrap_or(usize::MAX));
        self.cluster.clear_route_error(index);

        self.activate(index).open(start, max_bytes, now)
    }

    pub fn close(&mut self, index: usize, failure: Option<Failure>) {
        self.activate(index).close(failure);
    }

    pub fn discard_unsent(&mut self, index: usize) {
        self.activate(index).discard_unsent();
    }

    pub fn push(&mut self, index: usize, batches: Vec<Batch>, now: Instant) -> Option<Event> {
        let outbox = Some(self.activate(index)).filter(|outbox| outbox.is_open())?;
        let records = batches.iter().map(|batch| u64::from(batch.count())).sum();
        let next = batches.last()?.end().next;
        let first = batches.first()?.clone();

        outbox.push(batches, now);
        Some(Event::Fetched { partition: index, records, next, first, oldest_timestamp: outbox.oldest()?.timestamp() })
    }

    pub fn note_end(&mut self, index: usize, position: Position) {
        let outbox = self.activate(index);

        if outbox.is_open() {
            outbox.note_end(position);
        }
    }

    fn activate(&mut self, index: usize) -> &mut Outbox {
        if !std::mem::replace(&mut self.is_active[index], true) {
            self.active.push_back(index);
        }

        &mut self.outboxes[index]
    }

    /// Reports for the outboxes that have become empty, and returns those that have ended.
    pub fn finish_idle(&mut self, events: &mut Vec<Event>) -> Vec<usize> {
        let mut ended = Vec::new();

        self.active.retain(|&partition| {
            let outbox = &mut self.outboxes[partition];
            if outbox.oldest().is_some() {
                return true;
            }

            let (end, ending) = outbox.finish();
            events.extend(end.map(|position| Event::CaughtUp { partition, position }));
            if let Some(failure) = ending {
                events.push(Event::Ended { partition, failure });
                ended.push(partition);
            }

            self.is_active[partition] = false;
            false
        });

        ended
    }

    pub fn is_producing(&self) -> bool {
        self.requests.values().any(|open| !open.is_empty())
    }

    pub fn is_settled(&self) -> bool {
        !self.active.iter().any(|index| self.outboxes[*index].has_sent())
    }

    pub fn round_trip(&self) -> Duration {
        self.cluster.round_trip()
    }

    pub fn obstacle(&self) -> Option<Obstacle> {
        let waits = self.active.iter().filter_map(|index| Some((self.outboxes[*index].waiting_since?, *index)));
        let (since, partition) = waits.min()?;

        let known = self.outboxes[partition].cause.as_ref().or(self.producer_cause.as_ref());
        let cause = match (self.cluster.route(partition), known) {
            (Route::Unknown, _) => self.cluster.unknown_cause.to_string(),
            (_, Some(cause)) => cause.to_string(),
            (Route::Leader { link, .. }, None) => self.cluster.describe_wait(link),
            (Route::Error(error), None) => error.to_string(),
        };
        Some(Obstacle { partition, since, cause })
    }

    /// Keeps a pause from counting as a wait for the target.
    pub fn reset_wait_times(&mut self, now: Instant) {
        for index in &self.active {
            self.outboxes[*index].waiting_since = Some(now);
        }
    }

    /// Adds the requests that are due. Unless `takes_new` is set, only batches that were sent before are sent.
    pub fn poll(&mut self, clock: &mut Clock, takes_new: bool, window_bytes: usize, out: &mut Vec<Outgoing>) {
        let bytes_per_request =
            self.write_time.unwrap_or(self.round_trip()).as_micros() as usize * REQUEST_BYTES_PER_US;
        let pass = Pass {
            takes_new,
            request_bytes: self
                .settings
                .max_request_bytes
                .min(WINDOW_BYTES_MAX.min(window_bytes) / REQUESTS_PER_WINDOW),
            merge_below_bytes: (bytes_per_request / self.active.len().max(1)).min(MERGE_BELOW_BYTES.1),
            is_memory_full: self.memory.used_bytes() >= window_bytes,
            work_bytes: Cell::default(),
        };

        while self.send_round(&pass, clock, out) {}

        let needs_id = self.producer.is_none() && clock.has_reached(self.producer_due_at);
        out.extend(self.cluster.poll(clock));
        if needs_id && self.cluster.is_ready(CONTROL_LINK, 1, clock) {
            out.push(self.cluster.send(CONTROL_LINK, requests::producer_id()));
        }
    }

    /// Sends at most one request on each link. Returns whether there was any.
    fn send_round(&mut self, pass: &Pass, clock: &mut Clock, out: &mut Vec<Outgoing>) -> bool {
        let mut drafts = BTreeMap::new();
        let mut served = Vec::new();

        let mut active = std::mem::take(&mut self.active);
        active.retain(|index| {
            let is_served = self.offer(*index, &mut drafts, pass, clock).is_some();
            served.extend(is_served.then_some(*index));
            !is_served
        });
        active.extend(&served);
        self.active = active;

        for (link, Draft { batches, .. }) in drafts.into_iter().filter(|(_, draft)| !draft.batches.is_empty()) {
            self.requests.entry(link).or_default().push_back(batches.iter().map(|(index, _)| *index).collect());

            let request = requests::produce(&self.cluster.partitions, batches, self.settings.replication_timeout);
            out.push(self.cluster.send(link, request));
        }

        !served.is_empty()
    }

    /// Adds a partition's next batch to the draft for its leader. Returns `None` if it cannot.
    fn offer(
        &mut self,
        index: usize,
        drafts: &mut BTreeMap<usize, Draft>,
        pass: &Pass,
        clock: &mut Clock,
    ) -> Option<()> {
        let link = self.ready_link(index, clock)?;
        let draft = Some(drafts.entry(link).or_default()).filter(|draft| !draft.is_full)?;

        let size = self.outboxes[index].retry_size().or_else(|| self.prepare(index, pass, clock))?;
        if !draft.batches.is_empty() && draft.size + size > pass.request_bytes {
            draft.is_full = true;
            return None;
        }

        draft.batches.push((index, self.outboxes[index].send(link, &self.memory)?));
        draft.size += size;
        Some(())
    }

    /// Returns the link of a partition's leader, if both can take another batch.
    fn ready_link(&mut self, index: usize, clock: &mut Clock) -> Option<usize> {
        let outbox = &mut self.outboxes[index];
        if outbox.oldest().is_none() || !outbox.not_before.is_none_or(|time| clock.has_reached(time)) {
            return None;
        }

        match self.cluster.route(index) {
            Route::Leader { link, .. } => {
                let limit = self.settings.requests_in_flight;
                return (outbox.has_slot(link, clock.now) && self.cluster.is_ready(link, limit, clock)).then_some(link);
            }
            // The metadata may be old, so even a denial is not final at once.
            Route::Error(error) if !outbox.is_in_flight() => {
                let error = WriteError { remedy: Remedy::RetryBriefly, ..WriteError::new(error) };
                outbox.recover(error, self.cluster.retry, clock.now);
                self.cluster.clear_route_error(index);
            }
            Route::Error(_) | Route::Unknown => {}
        }

        self.cluster.request_refresh();
        None
    }

    /// Prepares a partition's next new batch if that is due, and returns its size.
    fn prepare(&mut self, index: usize, pass: &Pass, clock: &mut Clock) -> Option<usize> {
        let outbox = &mut self.outboxes[index];
        if !pass.takes_new || outbox.queued_batches() == 0 {
            return None;
        }

        if pass.work_bytes.get() >= WORK_BYTES_PER_PASS {
            clock.wake_at_once();
            return None;
        }

        let has_lingered = clock.has_reached(outbox.queued_at? + self.settings.linger);
        if !has_lingered && !pass.is_memory_full && !outbox.has_queued_bytes(self.settings.batch_bytes) {
            return None;
        }

        if !self.producer.is_some_and(|producer| outbox.adopt(producer)) {
            self.producer = None;
            return None;
        }

        let has_backlog = outbox.queued_batches() > MERGE_QUEUE_MIN;
        let limits = Limits {
            codec: self.settings.codec,
            max_bytes: outbox.max_bytes,
            rebuilt_bytes: self.settings.batch_bytes,
            merge_below_bytes: MERGE_BELOW_BYTES.0.max(if has_backlog { pass.merge_below_bytes } else { 0 }),
            now_ms: clock.now_ms,
            memory: &self.memory,
            work_bytes: &pass.work_bytes,
        };
        outbox.prepare(&limits, self.settings.max_request_bytes)
    }

    /// An error says why the target cannot take the batches of this client.
    pub fn on_reply(&mut self, link: usize, reply: Reply, now: Instant, events: &mut Vec<Event>) -> Result<(), String> {
        match self.cluster.on_reply(link, reply, now) {
            None => {}
            Some(Outcome::Lost(cause)) if link == CONTROL_LINK => {
                self.producer_cause = self.producer.is_none().then_some(cause);
            }
            Some(Outcome::Lost(cause)) => {
                for index in self.requests.remove(&link).into_iter().flatten().flatten() {
                    let error = WriteError { remedy: Remedy::Retry, cause: cause.clone() };
                    self.outboxes[index].on_result(Err(error), self.cluster.retry, now);
                }
            }
            Some(Outcome::Response(response, elapsed)) => match *response {
                Response::InitProducerId(response) => return self.on_producer_id(&response, now),
                Response::Produce(response) => {
                    self.write_time = Some(self.write_time.map_or(elapsed, |known| known.min(elapsed)));
                    return self.on_produce(link, &response, now, events);
                }
                _ => unreachable!("a response has the kind of its request"),
            },
        }

        Ok(())
    }

    fn on_producer_id(&mut self, response: &InitProducerIdResponse, now: Instant) -> Result<(), String> {
        let error = match ResponseError::try_from_code(response.error_code) {
            None if response.producer_id.0 >= 0 && response.producer_epoch >= 0 => {
                self.producer = Some(Producer { id: response.producer_id.0, epoch: response.producer_epoch });
                self.producer_failures = 0;
                self.producer_cause = None;
                return Ok(());
            }
            error => error.unwrap_or(ResponseError::UnknownServerError),
        };

        let cause = format!("the target responds to the request for a producer ID with {error}");
        if errors::rules_out_idempotence(error) {
            return Err(cause);
        }

        self.producer_due_at = now + self.cluster.retry.after(self.producer_failures);
        self.producer_failures = self.producer_failures.saturating_add(1);
        self.producer_cause = Some(cause.into());
        Ok(())
    }

    fn on_produce(
        &mut self,
        link: usize,
        response: &ProduceResponse,
        now: Instant,
        events: &mut Vec<Event>,
    ) -> Result<(), String> {
        let mut results = HashMap::new();
        for topic in &response.responses {
            for result in &topic.partition_responses {
                results.extend(self.cluster.index_of(&topic.name, result.index).map(|index| (index, result)));
            }
        }

        let mut verdict = Ok(());
        for partition in self.requests.get_mut(&link).and_then(VecDeque::pop_front).unwrap_or_default() {
            let result = interpret(results.get(&partition).copied());
            let remote_offset = result.as_ref().ok().copied().flatten();

            match &result {
                Err(WriteError { remedy: Remedy::Retry | Remedy::RetryBriefly, .. }) => self.cluster.request_refresh(),
                Err(WriteError { remedy: Remedy::Unsupported, cause }) => {
                    let topic = self.cluster.partitions[partition].0.as_str();
                    verdict = Err(format!("the target rejects the batches for topic {topic} ({cause})"));
                }
                _ => {}
            }

            if let Some(offset) = self.outboxes[partition].lost_sequence_at(&result) {
                let (topic, number) = &self.cluster.partitions[partition];
                tracing::warn!(
                    topic = topic.as_str(),
                    partition = number,
                    source_offset = offset,
                    "the target no longer knows the last copies before this offset; if it had an unclean leader \
                     election, they are lost"
                );

                // The other errors of this kind can also mean that the producer's state has expired.
                let out_of_order = ResponseError::OutOfOrderSequenceNumber.code();
                if results.get(&partition).is_some_and(|result| result.error_code == out_of_order) {
                    events.push(Event::CopiesLost { partition, offset });
                }
            }

            let stored = self.outboxes[partition].on_result(result.map(drop), self.cluster.retry, now);
            events.extend(stored.map(|batch| Event::Stored { partition, batch, remote_offset }));
        }

        verdict
    }
}

/// Returns the offset of a stored batch, if the broker has reported it.
fn interpret(result: Option<&PartitionProduceResponse>) -> Result<Option<i64>, WriteError> {
    let Some(result) = result else {
        return Err(WriteError { remedy: Remedy::Retry, cause: "the broker has not reported a result".into() });
    };

    match ResponseError::try_from_code(result.error_code) {
        None => Ok(Some(result.base_offset).filter(|offset| *offset >= 0)),
        // The batch is already stored, but the broker no longer has its offset.
        Some(ResponseError::DuplicateSequenceNumber) => Ok(None),
        Some(error) => Err(WriteError::new(error)),
    }
}
