//! Keeps one partition's batches until the target has stored them, in order and once.
//!
//! A batch gets its sequence number when it is first sent, and keeps it for every retry, so that the broker can
//! recognize a duplicate. After a failure, the results of the later batches are ignored. Once none is in flight, all
//! are sent again from the oldest. A batch is changed only after the broker has rejected it. The partition then
//! continues in a new producer epoch (KIP-360), in which the broker rejects any late request from the old one.
//!
//! A rejection does not prove that no earlier attempt was stored, because a broker looks for duplicates last. If such
//! an attempt had an unknown outcome, a partition that ends therefore *parks* the batches that it has sent, and sends
//! them first when it continues. Otherwise it drops them, because parked batches are outside the memory limit.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::Start;
use super::errors::{Remedy, WriteError};
use crate::batch::{Batch, Limits, Producer, prepare_front, split_front};
use crate::memory::Memory;
use crate::settings::Backoff;
use crate::{Failure, Position};

/// The number of a producer's batches that a broker remembers in each partition.
const IN_FLIGHT_MAX: usize = 5;
/// A broker that does not know a producer accepts any sequence number, so a batch could overtake a rejected one.
/// Several batches are therefore in flight only for this long after an acknowledgement.
const KNOWN_PERIOD: Duration = Duration::from_secs(60);
/// How long [`Remedy::RetryBriefly`] applies.
const BRIEF_RETRIES: Duration = Duration::from_secs(5);
/// The size below which [`Remedy::Shrink`] splits only the rejected batch.
const SHRUNK_BYTES_MIN: usize = 1024;

#[derive(Default)]
enum State {
    Open,
    /// It takes no more batches, and ends when it is empty.
    Closing(Option<Failure>),
    #[default]
    Closed,
}

#[derive(Default)]
pub struct Outbox {
    state: State,
    /// The batches that have a sequence number and no acknowledgement.
    sent: VecDeque<Batch>,
    /// Whether the broker may have stored any of them.
    may_be_stored: bool,
    /// The batches after those.
    queue: VecDeque<Batch>,
    /// When the oldest batch in `queue` arrived, at the latest.
    pub queued_at: Option<Instant>,
    /// The end of the source partition, if nothing was read after it. It is reported once the outbox is empty.
    end: Option<Position>,
    /// The largest batch that the topic is thought to accept.
    pub max_bytes: usize,
    must_split: bool,
    /// The offset at which the partition would be added again, if that is known.
    resume_at: Option<i64>,
    parked: VecDeque<Batch>,

    /// `None` before the first batch, and when the epochs of the ID are used up.
    producer: Option<Producer>,
    spent_producer_id: Option<i64>,
    next_sequence: i32,
    acknowledged_at: Option<Instant>,

    /// The number of batches without a result, and the link that has them.
    in_flight: usize,
    link: usize,
    /// The first error among the batches in flight.
    error: Option<WriteError>,
    pub not_before: Option<Instant>,
    failures: u32,
    retrying_briefly_since: Option<Instant>,

    /// When the oldest unacknowledged batch reached the front.
    pub waiting_since: Option<Instant>,
    /// The last error since then.
    pub cause: Option<Arc<str>>,
}

impl Outbox {
    /// Returns where the reader must start, which is after the parked batches if they are still valid.
    pub fn open(&mut self, start: Start, max_bytes: usize, now: Instant) -> Start {
        let resume_at = if let Start::At(position) = start { Some(position.next) } else { None };
        let mut sent = std::mem::take(&mut self.parked);

        // Without a known position, the partition could belong to another topic of the same name by now.
        if !sent.is_empty() && (resume_at.is_none() || resume_at != self.resume_at) {
            sent.clear();
            self.start_epoch();
        }

        let Outbox { producer, spent_producer_id, next_sequence, .. } = *self;
        let may_be_stored = !sent.is_empty();
        let waiting_since = sent.front().map(|_| now);
        let empty = Outbox { producer, spent_producer_id, next_sequence, ..Outbox::default() };
        *self = Outbox { state: State::Open, sent, may_be_stored, max_bytes, resume_at, waiting_since, ..empty };

        self.sent.back().map_or(start, |last| Start::At(last.end()))
    }

    pub fn is_open(&self) -> bool {
        matches!(self.state, State::Open)
    }

    pub fn close(&mut self, failure: Option<Failure>) {
        if self.is_open() {
            self.state = State::Closing(failure);
        }
    }

    /// The outbox must not be open, because further batches would leave a gap.
    pub fn discard_unsent(&mut self) {
        self.queue.clear();
        self.end = None;
    }

    pub fn push(&mut self, batches: Vec<Batch>, now: Instant) {
        if self.queue.is_empty() {
            self.queued_at = Some(now);
        }

        self.waiting_since.get_or_insert(now);
        self.end = None;
        self.queue.extend(batches);
    }

    pub fn note_end(&mut self, position: Position) {
        self.end = Some(position);
    }

    pub fn oldest(&self) -> Option<&Batch> {
        self.sent.front().or(self.queue.front())
    }

    pub fn has_sent(&self) -> bool {
        !self.sent.is_empty()
    }

    pub fn is_in_flight(&self) -> bool {
        self.in_flight > 0
    }

    pub fn queued_batches(&self) -> usize {
        self.queue.len()
    }

    pub fn has_queued_bytes(&self, bytes: usize) -> bool {
        let mut total = 0;

        self.queue.iter().any(|batch| {
            total += batch.size();
            total >= bytes
        })
    }

    /// Returns what an empty outbox has to report: the end that it has reached, and how it has ended if it has.
    pub fn finish(&mut self) -> (Option<Position>, Option<Option<Failure>>) {
        self.waiting_since = None;
        self.queue = VecDeque::new();
        self.resume_at = self.end.map(|end| end.next).or(self.resume_at);

        let State::Closing(failure) = &mut self.state else { return (self.end.take(), None) };
        let failure = failure.take();
        self.state = State::Closed;
        (self.end.take(), Some(failure))
    }

    /// Returns whether another batch may be sent to the leader on this link.
    pub fn has_slot(&self, link: usize, now: Instant) -> bool {
        let is_known = self.acknowledged_at.is_some_and(|at| now < at + KNOWN_PERIOD);
        let may_follow = is_known && self.in_flight < IN_FLIGHT_MAX && self.link == link && self.error.is_none();

        self.in_flight == 0 || may_follow
    }

    /// Returns the size of the next batch to send again, if there is one.
    pub fn retry_size(&self) -> Option<usize> {
        self.sent.get(self.in_flight).map(Batch::size)
    }

    /// Takes on the producer's identity if necessary. Returns `false` if the partition has used up its epochs.
    pub fn adopt(&mut self, producer: Producer) -> bool {
        if self.producer.is_none() && self.spent_producer_id != Some(producer.id) {
            self.producer = Some(producer);
        }

        self.producer.is_some()
    }

    /// Prepares the next new batch, and returns its size. A single record may have up to `record_bytes_max`.
    pub fn prepare(&mut self, limits: &Limits<'_>, record_bytes_max: usize) -> Option<usize> {
        let split = if std::mem::take(&mut self.must_split) { split_front(&mut self.queue, limits) } else { Ok(()) };
        if let Err(failure) = split.and_then(|()| prepare_front(&mut self.queue, limits)) {
            self.abandon_queue(failure);
        }

        let batch = self.queue.front()?;
        if batch.size() <= record_bytes_max {
            return Some(batch.size());
        }

        let reason = format!("the record has {} bytes; raise producer.override.max.request.size", batch.size());
        self.abandon_queue(Failure::Rejected { offset: batch.first_offset(), reason });
        None
    }

    /// Returns the batch whose size [`Outbox::retry_size`] or [`Outbox::prepare`] has returned.
    pub fn send(&mut self, link: usize, memory: &Memory) -> Option<Bytes> {
        if self.in_flight == self.sent.len() {
            let producer = self.producer?;
            let mut batch = self.queue.pop_front()?;
            batch.stamp(producer, self.next_sequence, memory);

            // Sequence numbers continue with 0 after the largest.
            self.next_sequence = self.next_sequence.wrapping_add_unsigned(batch.count()) & i32::MAX;
            self.sent.push_back(batch);
        }

        self.link = link;
        self.in_flight += 1;
        Some(self.sent[self.in_flight - 1].bytes())
    }

    /// Returns the source offset of the oldest batch, if this result says that the broker lacks its predecessor.
    pub fn lost_sequence_at<T>(&self, result: &Result<T, WriteError>) -> Option<i64> {
        let is_lost = self.error.is_none() && result.as_ref().is_err_and(|error| error.remedy == Remedy::NewEpoch);

        self.oldest().filter(|_| is_lost).map(Batch::first_offset)
    }

    /// Handles the result of the oldest batch in flight. Returns that batch if it now counts as stored.
    pub fn on_result(&mut self, result: Result<(), WriteError>, backoff: Backoff, now: Instant) -> Option<Batch> {
        let is_rejected = result.as_ref().is_err_and(|error| error.remedy.follows_rejection());
        self.in_flight -= 1;
        self.error = self.error.take().or(result.err());

        if self.error.is_none() {
            self.acknowledged_at = Some(now);
            self.waiting_since = Some(now);
            self.cause = None;
            self.failures = 0;
            self.retrying_briefly_since = None;
            self.may_be_stored &= self.sent.len() > 1;
            return self.sent.pop_front().inspect(|batch| self.resume_at = Some(batch.end().next));
        }

        self.may_be_stored |= !is_rejected;

        let has_all_results = self.in_flight == 0;
        if let Some(error) = self.error.take_if(|_| has_all_results) {
            self.recover(error, backoff, now);
        }
        None
    }

    /// Handles an error of the oldest batch, while none is in flight.
    pub fn recover(&mut self, WriteError { remedy, cause }: WriteError, backoff: Backoff, now: Instant) {
        let Some(oldest) = self.oldest() else { return };
        let can_split = oldest.count() > 1;
        let size = oldest.size();
        let rejection = Failure::Rejected { offset: oldest.first_offset(), reason: cause.to_string() };

        let brief_since = self.retrying_briefly_since.take().unwrap_or(now);
        self.acknowledged_at = None;
        self.cause = Some(cause);

        match remedy {
            Remedy::Retry | Remedy::Unsupported => {}
            Remedy::RetryBriefly if now < brief_since + BRIEF_RETRIES => {
                self.retrying_briefly_since = Some(brief_since)
            }
            Remedy::NewEpoch => self.start_epoch(),
            Remedy::Shrink | Remedy::Bisect if can_split => {
                if remedy == Remedy::Shrink {
                    self.max_bytes = self.max_bytes.min(SHRUNK_BYTES_MIN.max(size / 2));
                }

                self.start_epoch();
                self.must_split = true;
                return;
            }
            Remedy::Shrink | Remedy::Bisect | Remedy::RetryBriefly | Remedy::GiveUp => {
                if self.may_be_stored {
                    self.parked = self.sent.drain(..).map(Batch::detach).collect();
                } else {
                    self.start_epoch();
                }

                return self.abandon_queue(rejection);
            }
        }

        self.not_before = Some(now + backoff.after(self.failures));
        self.failures = self.failures.saturating_add(1);
    }

    /// Starts a new producer epoch. The sent batches return to the queue, and get new sequence numbers.
    fn start_epoch(&mut self) {
        while let Some(batch) = self.sent.pop_back() {
            self.queue.push_front(batch);
        }

        self.may_be_stored = false;
        self.next_sequence = 0;
        if let Some(Producer { id, epoch }) = self.producer {
            self.producer = epoch.checked_add(1).map(|epoch| Producer { id, epoch });
            self.spent_producer_id = self.producer.is_none().then_some(id);
        }
    }

    /// Ends the partition before its queued batches. That failure precedes any that the reader has reported.
    fn abandon_queue(&mut self, failure: Failure) {
        self.queue.clear();
        self.end = None;
        self.state = State::Closing(Some(failure));
    }
}
