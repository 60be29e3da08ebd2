//! Fetches the source partitions, with one request at a time for each broker.
//!
//! A partition without a position first has it looked up. Whenever its leader epoch changes, the leader must confirm
//! that its log still has the position (KIP-320). Only then is the partition fetched.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchResponse, ListOffsetsResponse, OffsetForLeaderEpochResponse, TopicName};

use super::cluster::{Cluster, Outcome, Route};
use super::errors::read_failure;
use super::requests::{self, EARLIEST, LATEST};
use super::session::{Ask, Session};
use super::{Clock, CopiedPartition, Outgoing, Reply, Side, Start};
use crate::batch::{Batch, Scan, ScanOptions, scan};
use crate::protocol::Response;
use crate::{Failure, Obstacle, Position, SourceSettings};

/// The least that a fetch requests of one partition.
const PARTITION_BYTES_MIN: usize = 256 << 10;
/// A fetch requests at least this many of a partition's batches, because the last one is usually cut off and wasted.
const PARTITION_BATCHES_MIN: usize = 4;
/// The least that a broker is asked for, if several share the size of a fetch.
const FETCH_BYTES_MIN: usize = 1 << 20;
/// If the leader's epoch is older than the position's, assume stale metadata for this long, and then a new log.
const OLD_EPOCH_TIMEOUT: Duration = Duration::from_secs(30);
/// A partition whose requests have failed for this long may belong to a new topic when they succeed again.
const INTERRUPTION_MIN: Duration = Duration::from_secs(2);

/// What the reader has found in a partition.
pub enum Read {
    Batches(Vec<Batch>),
    End(Position),
    /// It is readable again after an outage. The response was discarded.
    Interrupted,
    /// The partition has been removed from the reader.
    Failed(Failure),
}

/// The requests for a partition, in the order in which it needs them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Locate,
    Validate,
    Fetch,
}

/// The state of a partition that is being read.
struct Cursor {
    generation: u32,
    /// Its offset is [`EARLIEST`] or [`LATEST`] until it has been looked up.
    position: Position,
    /// The epoch of the last leader whose log is known to have the position.
    validated_epoch: Option<i32>,
    /// The link of the follower that the leader has recommended, and until when to use it.
    follower: Option<(usize, Instant)>,
    /// Since when the leader's epoch has been older than the position's.
    old_epoch_since: Option<Instant>,
    has_reported_end: bool,
    batch_bytes: usize,
    /// The number of the last read with records. Partitions that have waited longer come first in a request.
    last_read: u64,
    not_before: Instant,
    failures: u32,
    /// Since when the requests have failed, and why the last one has.
    error: Option<(Instant, Arc<str>)>,
}

impl Cursor {
    fn step(&self, leader_epoch: i32) -> Step {
        let can_validate = self.position.leader_epoch.is_some() && leader_epoch >= 0;

        match self.position.next {
            ..0 => Step::Locate,
            _ if can_validate && self.validated_epoch != Some(leader_epoch) => Step::Validate,
            _ => Step::Fetch,
        }
    }

    fn note_error(&mut self, cause: Arc<str>, now: Instant) {
        let since = self.error.as_ref().map_or(now, |(since, _)| *since);
        self.error = Some((since, cause));
    }
}

pub struct Reader {
    settings: Arc<SourceSettings>,
    cluster: Cluster,
    cursors: Vec<Option<Cursor>>,
    /// The partitions of each link's open request, unless that is a fetch.
    lookups: HashMap<usize, BTreeMap<usize, Ask>>,
    sessions: HashMap<usize, Session>,
    generation: u32,
    read_count: u64,
    reads: Vec<(usize, Read)>,
}

impl Reader {
    pub fn new(settings: Arc<SourceSettings>, copies: &[CopiedPartition], now: Instant) -> Reader {
        let partitions = copies.iter().map(|copy| (TopicName(copy.source_topic.clone().into()), copy.partition));

        Reader {
            cluster: Cluster::new(Side::Source, &settings.cluster, partitions.collect(), now),
            settings,
            cursors: copies.iter().map(|_| None).collect(),
            lookups: HashMap::new(),
            sessions: HashMap::new(),
            generation: 0,
            read_count: 0,
            reads: Vec::new(),
        }
    }

    pub fn add(&mut self, index: usize, start: Start, now: Instant) {
        let position = match start {
            Start::Beginning => Position { next: EARLIEST, leader_epoch: None },
            Start::End => Position { next: LATEST, leader_epoch: None },
            Start::At(position) => Position { next: position.next.max(0), ..position },
        };

        self.generation = self.generation.wrapping_add(1);
        self.cluster.clear_route_error(index);
        self.cursors[index] = Some(Cursor {
            generation: self.generation,
            position,
            validated_epoch: None,
            follower: None,
            old_epoch_since: None,
            has_reported_end: false,
            batch_bytes: 0,
            last_read: 0,
            not_before: now,
            failures: 0,
            error: None,
        });
    }

    pub fn remove(&mut self, index: usize) {
        self.cursors[index] = None;
    }

    pub fn round_trip(&self) -> Duration {
        self.cluster.round_trip()
    }

    pub fn obstacle(&self) -> Option<Obstacle> {
        let errors =
            self.cursors.iter().enumerate().filter_map(|(index, it)| Some((index, it.as_ref()?.error.as_ref()?)));
        let (partition, (since, cause)) = errors.min_by_key(|(_, (since, _))| *since)?;

        Some(Obstacle { partition, since: *since, cause: cause.to_string() })
    }

    /// Adds the requests that are due. `fetch_bytes` is for all fetches together, or `None` if the buffer is full.
    pub fn poll(
        &mut self,
        clock: &mut Clock,
        fetch_bytes: Option<usize>,
        out: &mut Vec<Outgoing>,
    ) -> Vec<(usize, Read)> {
        let mut work: BTreeMap<(usize, Step), Vec<(usize, Ask)>> = BTreeMap::new();
        let mut links = BTreeSet::new();
        for index in 0..self.cursors.len() {
            let Some((link, step, ask)) = self.next_ask(index, clock) else { continue };

            links.insert(link);
            if step == Step::Fetch && fetch_bytes.is_none() {
                // It is the target that holds the partition up.
                self.cursors[index].iter_mut().for_each(|cursor| cursor.error = None);
            } else if self.cluster.is_ready(link, 1, clock) {
                work.entry((link, step)).or_default().push((index, ask));
            }
        }

        let total_bytes = fetch_bytes.unwrap_or_default();
        let fetch_bytes = FETCH_BYTES_MIN.min(total_bytes).max(total_bytes / links.len().max(1));
        for ((link, step), asks) in work {
            if self.cluster.is_ready(link, 1, clock) {
                out.push(self.send(link, step, asks, fetch_bytes));
            }
        }

        out.extend(self.cluster.poll(clock));
        std::mem::take(&mut self.reads)
    }

    /// Returns the link, the kind and the content of a partition's next request, unless it has to wait.
    fn next_ask(&mut self, index: usize, clock: &mut Clock) -> Option<(usize, Step, Ask)> {
        let cursor = self.cursors[index].as_mut().filter(|cursor| clock.has_reached(cursor.not_before))?;

        let (leader, leader_epoch) = match self.cluster.route(index) {
            Route::Leader { link, epoch } => (link, epoch),
            Route::Unknown => {
                cursor.note_error(self.cluster.unknown_cause.clone(), clock.now);
                self.cluster.request_refresh();
                return None;
            }
            Route::Error(error) => {
                self.fail(index, read_failure(error).unwrap_or(Failure::Missing));
                return None;
            }
        };

        let step = cursor.step(leader_epoch);
        if step == Step::Validate && cursor.position.leader_epoch > Some(leader_epoch) {
            cursor.note_error("its leader has an older epoch than its records".into(), clock.now);
            let since = *cursor.old_epoch_since.get_or_insert(clock.now);
            if !clock.has_reached(since + OLD_EPOCH_TIMEOUT) {
                self.cluster.request_refresh();
                return None;
            }
        } else {
            cursor.old_epoch_since = None;
        }

        cursor.follower.take_if(|(_, until)| clock.now >= *until);
        let link = cursor.follower.filter(|_| step == Step::Fetch).map_or(leader, |(link, _)| link);
        let max_bytes = PARTITION_BYTES_MIN.max(cursor.batch_bytes * PARTITION_BATCHES_MIN);

        Some((link, step, Ask { generation: cursor.generation, position: cursor.position, leader_epoch, max_bytes }))
    }

    fn send(&mut self, link: usize, step: Step, mut asks: Vec<(usize, Ask)>, fetch_bytes: usize) -> Outgoing {
        let partitions = &self.cluster.partitions;

        let request = match step {
            Step::Locate => requests::list_offsets(partitions, &asks, &self.settings),
            Step::Validate => requests::epoch_ends(partitions, &asks),
            Step::Fetch => {
                let fetch_bytes = self.settings.max_bytes.unwrap_or(fetch_bytes);
                let share = fetch_bytes / asks.len();
                for (_, ask) in &mut asks {
                    ask.max_bytes = self.settings.partition_max_bytes.unwrap_or(ask.max_bytes.max(share));
                }

                // Only the first partition with records may exceed the limits, so each must get its turn.
                asks.sort_by_key(|(index, _)| self.cursors[*index].as_ref().map(|cursor| cursor.last_read));
                let changes = self.sessions.entry(link).or_default().next(asks);

                let request = requests::fetch(partitions, changes, fetch_bytes, &self.settings);
                return self.cluster.send(link, request);
            }
        };

        self.lookups.insert(link, asks.into_iter().collect());
        self.cluster.send(link, request)
    }

    pub fn on_reply(&mut self, link: usize, reply: Reply, now: Instant) -> Vec<(usize, Read)> {
        let Some(outcome) = self.cluster.on_reply(link, reply, now) else { return Vec::new() };
        let lookups = self.lookups.remove(&link);

        match (outcome, lookups) {
            (Outcome::Lost(cause), Some(asks)) => self.retry_all(&asks, &cause, now),
            (Outcome::Lost(cause), None) => self.on_failed_fetch(link, Some(&cause), now),
            (Outcome::Response(response, _), asks) => match (*response, asks) {
                (Response::ListOffsets(response), Some(asks)) => self.on_offsets(response, asks, now),
                (Response::OffsetForLeaderEpoch(response), Some(asks)) => self.on_epoch_ends(response, asks, now),
                (Response::Fetch(response), None) => self.on_fetch(link, response, now),
                _ => unreachable!("a response has the kind of its request"),
            },
        }

        std::mem::take(&mut self.reads)
    }

    /// Returns a partition's cursor, unless it has moved since the request.
    fn cursor(&mut self, index: usize, ask: &Ask) -> Option<&mut Cursor> {
        self.cursors[index].as_mut().filter(|it| it.generation == ask.generation && it.position == ask.position)
    }

    /// Handles the error code of a partition's result. Returns the cursor if the rest of the result is to be used.
    fn check(&mut self, index: usize, ask: &Ask, code: i16, now: Instant) -> Option<&mut Cursor> {
        let Some(error) = ResponseError::try_from_code(code) else { return self.cursor(index, ask) };

        // A follower may lag, so only an error from the leader ends the partition.
        let is_from_follower = self.cursor(index, ask)?.follower.take().is_some();
        match read_failure(error).filter(|_| !is_from_follower) {
            Some(failure) => self.fail(index, failure),
            None => self.retry(index, ask, format!("the broker responds with {error}").into(), now),
        }

        None
    }

    fn retry(&mut self, index: usize, ask: &Ask, cause: Arc<str>, now: Instant) {
        let backoff = self.cluster.retry;
        self.cluster.request_refresh();

        if let Some(cursor) = self.cursor(index, ask) {
            cursor.note_error(cause, now);
            cursor.follower = None;
            cursor.not_before = now + backoff.after(cursor.failures);
            cursor.failures = cursor.failures.saturating_add(1);
        }
    }

    fn retry_all(&mut self, asks: &BTreeMap<usize, Ask>, cause: &str, now: Instant) {
        let cause: Arc<str> = cause.into();

        asks.iter().for_each(|(index, ask)| self.retry(*index, ask, cause.clone(), now));
    }

    fn fail(&mut self, index: usize, failure: Failure) {
        self.remove(index);
        self.reads.push((index, Read::Failed(failure)));
    }

    fn on_offsets(&mut self, response: ListOffsetsResponse, mut asks: BTreeMap<usize, Ask>, now: Instant) {
        for topic in &response.topics {
            for result in topic.partitions.iter().filter(|result| result.error_code != 0 || result.offset >= 0) {
                let index = self.cluster.index_of(&topic.name, result.partition_index);
                let Some((index, ask)) = index.and_then(|index| asks.remove_entry(&index)) else { continue };
                let Some(cursor) = self.check(index, &ask, result.error_code, now) else { continue };

                let position = Position { next: result.offset, leader_epoch: None };
                cursor.position = position;

                // Reported at once, because the end would have moved on if the partition had to be added again.
                if ask.position.next == LATEST {
                    self.reads.push((index, Read::End(position)));
                }
            }
        }

        self.retry_all(&asks, "the broker has not reported an offset", now);
    }

    fn on_epoch_ends(&mut self, response: OffsetForLeaderEpochResponse, mut asks: BTreeMap<usize, Ask>, now: Instant) {
        for topic in &response.topics {
            for result in &topic.partitions {
                let index = self.cluster.index_of(&topic.topic, result.partition);
                let Some((index, ask)) = index.and_then(|index| asks.remove_entry(&index)) else { continue };
                let Some(cursor) = self.check(index, &ask, result.error_code, now) else { continue };

                if result.end_offset >= ask.position.next {
                    cursor.validated_epoch = Some(ask.leader_epoch);
                } else {
                    self.fail(index, Failure::Truncated(Some(result.end_offset).filter(|end| *end >= 0)));
                }
            }
        }

        self.retry_all(&asks, "the broker has not reported the end of an epoch", now);
    }

    /// Ends a link's session. With a cause, its partitions back off.
    fn on_failed_fetch(&mut self, link: usize, cause: Option<&str>, now: Instant) {
        let Some(session) = self.sessions.get_mut(&link) else { return };
        session.reset();

        let asks = std::mem::take(&mut session.members);
        if let Some(cause) = cause {
            self.retry_all(&asks, cause, now);
        }
    }

    fn on_fetch(&mut self, link: usize, response: FetchResponse, now: Instant) {
        let mut session = self.sessions.remove(&link).unwrap_or_default();

        if let Some(error) = ResponseError::try_from_code(response.error_code) {
            // Brokers evict sessions, which calls for no delay.
            let is_evicted = error == ResponseError::FetchSessionIdNotFound && session.is_incremental();
            let cause = format!("the broker responds with {error}");

            self.sessions.insert(link, session);
            return self.on_failed_fetch(link, (!is_evicted).then_some(&*cause), now);
        }

        session.on_response(response.session_id);
        let mut is_first = true;
        for topic in response.responses {
            for result in topic.partitions {
                let Some(index) = self.cluster.index_of(&topic.topic, result.partition_index) else { continue };
                let Some(ask) = session.members.get(&index) else { continue };

                let has_bytes = result.records.as_ref().is_some_and(|records| !records.is_empty());
                self.on_partition(index, ask, result, has_bytes && std::mem::take(&mut is_first), now);
            }
        }

        // A session's response omits unchanged partitions. Those that have failed are backing off.
        for index in session.members.keys() {
            if let Some(cursor) = self.cursors[*index].as_mut().filter(|cursor| cursor.not_before <= now) {
                cursor.error = None;
                cursor.failures = 0;
            }
        }
        self.sessions.insert(link, session);
    }

    /// `is_first` marks the first partition with records, which always gets a whole batch.
    fn on_partition(&mut self, index: usize, ask: &Ask, result: PartitionData, is_first: bool, now: Instant) {
        let SourceSettings { reads_committed, verifies_checksums, .. } = *self.settings;
        let follower_until = now + self.settings.cluster.metadata_age;
        let follower = self.cluster.link_of(result.preferred_read_replica.0);
        self.read_count += 1;
        let read_count = self.read_count;

        if result.preferred_read_replica.0 >= 0 && follower.is_none() {
            return self.retry(index, ask, "the broker recommends an unknown replica".into(), now);
        }
        let Some(cursor) = self.check(index, ask, result.error_code, now) else { return };
        cursor.follower = follower.map(|link| (link, follower_until)).or(cursor.follower);

        let has_bytes = result.records.as_ref().is_some_and(|records| !records.is_empty());
        if has_bytes && cursor.error.take().is_some_and(|(since, _)| now >= since + INTERRUPTION_MIN) {
            return self.reads.push((index, Read::Interrupted));
        }

        let aborted = result.aborted_transactions.iter().flatten().filter(|_| reads_committed);
        let aborted = aborted.map(|transaction| (transaction.first_offset, transaction.producer_id.0)).collect();
        let options = ScanOptions { verifies_checksums, aborted };
        let Scan { batches, position, largest_bytes, damage } =
            scan(result.records.unwrap_or_default(), ask.position, options);

        let has_moved = position != ask.position;
        if has_moved {
            cursor.position = position;
            cursor.validated_epoch = Some(ask.leader_epoch);
            cursor.has_reported_end = false;
            cursor.batch_bytes = largest_bytes;
            cursor.last_read = read_count;
        }

        let end = if reads_committed { result.last_stable_offset } else { result.high_watermark };
        let is_at_end = (0..=position.next).contains(&end) && !std::mem::replace(&mut cursor.has_reported_end, true);
        let damage = damage.or_else(|| (is_first && !has_moved).then(|| "the batch is incomplete".to_owned()));

        if !batches.is_empty() {
            self.reads.push((index, Read::Batches(batches)));
        }
        match damage {
            Some(cause) => self.fail(index, Failure::Damaged { offset: position.next, cause }),
            None => self.reads.extend(is_at_end.then_some((index, Read::End(position)))),
        }
    }
}
