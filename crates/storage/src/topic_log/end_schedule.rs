//! Decides when to request the end offsets of a topic's partitions, and when to look up their leaders. Does no I/O.
//!
//! While the leaders respond quickly, one request covers all partitions. Once a request is late or fails, the
//! partitions are requested in one *lane* per leader, so that a slow or dead leader holds back only its own partitions.
//!
//! A late request is never abandoned, because its response is still useful, and because the Kafka client closes the
//! connection when a request times out. Instead, other brokers are asked whether the leader has changed. A new leader
//! has its own lane, so it does not wait for the requests to the old one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use connect_backend::PartitionLeader;

/// The maximum number of requests in flight in one lane. Each one occupies a thread.
const IN_FLIGHT_MAX: u32 = 4;

/// A response that takes longer than this is slow. Until then, a lane sends no further request, so callers that arrive
/// in the meantime share the next one.
const SLOW: Duration = Duration::from_millis(200);

/// How long the partitions stay in separate lanes after the last slow or failed request.
const SPLIT_DURATION: Duration = Duration::from_secs(30);

/// The first and the longest delay after a failed request.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(500));

/// The first and the longest interval between leader lookups while a lane is in trouble.
const LOOKUP_BACKOFF: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(1));

/// Identifies a call for end offsets. Later calls have higher tickets. A request carries the highest ticket that was
/// issued before it was sent, so its response serves that call and all earlier ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    AllPartitions,
    /// The partitions of one leader, or those without a known leader.
    Leader(Option<i32>),
}

/// An end offset request to send.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) ticket: Ticket,
    pub(super) partitions: Vec<usize>,
    lane: Lane,
    sent_at: Instant,
}

/// A leader lookup to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lookup {
    /// The broker to ask. `None` leaves the choice to the client.
    pub(super) broker: Option<i32>,
}

/// What to send now, and when to plan again if nothing completes earlier.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) requests: Vec<Request>,
    pub(super) lookup: Option<Lookup>,
    pub(super) wake_at: Option<Instant>,
}

impl Plan {
    fn wake_by(&mut self, at: Instant) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }
}

#[derive(Clone, Default)]
struct PartitionState {
    leader: Option<i32>,
    answered: Ticket,
    /// The newest request, while it is in flight.
    requested: Option<(Ticket, Lane)>,
}

#[derive(Default)]
struct LaneState {
    in_flight: u32,
    /// The send times of the requests in flight, oldest first, without those that a newer response has overtaken.
    awaited: Vec<Instant>,
    /// How long the latest response took.
    round_trip: Duration,
    /// The number of failures since the latest response.
    failures: u32,
    retry_at: Option<Instant>,
}

impl LaneState {
    /// Returns when the oldest awaited request will have taken much longer than is usual in this lane.
    fn overdue_at(&self) -> Option<Instant> {
        self.awaited.first().map(|sent_at| *sent_at + SLOW.max(self.round_trip * 2))
    }

    fn is_in_trouble(&self, now: Instant) -> bool {
        self.failures > 0 || self.overdue_at().is_some_and(|at| at <= now)
    }

    /// Returns the earliest time for the next request, or `None` if the lane is full. The requests to a slow leader are
    /// spread over its round trip, so that the responses arrive evenly.
    fn next_send_at(&self, now: Instant) -> Option<Instant> {
        let spaced = self.awaited.last().map(|sent_at| *sent_at + SLOW.max(self.round_trip / IN_FLIGHT_MAX));
        (self.in_flight < IN_FLIGHT_MAX).then(|| spaced.max(self.retry_at).unwrap_or(now))
    }
}

#[derive(Default)]
struct Lookups {
    /// The brokers that have a replica of the topic. A new leader is one of them.
    replicas: BTreeSet<i32>,
    in_flight: BTreeSet<Lookup>,
    last: Option<(Lookup, Instant)>,
    /// The number of lookups since the trouble began.
    attempts: u32,
}

pub(super) struct EndSchedule {
    partitions: Vec<PartitionState>,
    lanes: BTreeMap<Lane, LaneState>,
    split_until: Option<Instant>,
    lookups: Lookups,
}

impl EndSchedule {
    pub(super) fn new(partition_count: usize) -> EndSchedule {
        let partitions = vec![PartitionState::default(); partition_count];
        EndSchedule { partitions, lanes: BTreeMap::new(), split_until: None, lookups: Lookups::default() }
    }

    /// Plans the requests that `wanted` still needs, and records them as sent.
    pub(super) fn plan(&mut self, wanted: Ticket, now: Instant) -> Plan {
        let mut plan = Plan::default();
        if self.partitions.iter().all(|partition| partition.answered >= wanted) {
            return plan;
        }

        let is_in_trouble = |lane: &Lane| self.lanes.get(lane).is_some_and(|state| state.is_in_trouble(now));
        let troubled: Vec<Lane> = self.current_lanes(now).into_keys().filter(is_in_trouble).collect();
        if !troubled.is_empty() {
            self.split_until = Some(now + SPLIT_DURATION);
        }

        let current = self.current_lanes(now);
        self.lanes.retain(|lane, state| state.in_flight > 0 || current.contains_key(lane));
        for (lane, partitions) in current {
            self.plan_lane(lane, partitions, wanted, now, &mut plan);
        }

        self.plan_lookup(&troubled, now, &mut plan);
        plan
    }

    /// Groups the partitions by the lane in which they are requested now.
    fn current_lanes(&self, now: Instant) -> BTreeMap<Lane, Vec<usize>> {
        let is_split = self.split_until.is_some_and(|until| now < until);

        let mut lanes = BTreeMap::<_, Vec<_>>::new();
        for (index, partition) in self.partitions.iter().enumerate() {
            let lane = if is_split { Lane::Leader(partition.leader) } else { Lane::AllPartitions };
            lanes.entry(lane).or_default().push(index);
        }
        lanes
    }

    fn plan_lane(&mut self, lane: Lane, mut partitions: Vec<usize>, wanted: Ticket, now: Instant, plan: &mut Plan) {
        partitions.retain(|index| {
            let partition = &self.partitions[*index];
            partition.answered < wanted && partition.requested != Some((wanted, lane))
        });

        let state = self.lanes.entry(lane).or_default();
        match state.next_send_at(now).filter(|_| !partitions.is_empty()) {
            Some(at) if at <= now => {
                state.in_flight += 1;
                state.awaited.push(now);
                partitions.iter().for_each(|index| self.partitions[*index].requested = Some((wanted, lane)));
                plan.requests.push(Request { ticket: wanted, partitions, lane, sent_at: now });
            }
            Some(at) => plan.wake_by(at),
            None => {}
        }

        if let Some(at) = state.overdue_at().filter(|at| *at > now) {
            plan.wake_by(at);
        }
    }

    /// Looks up the leaders once at the start, to learn whom to ask later, and then only while a lane is in trouble.
    fn plan_lookup(&mut self, troubled: &[Lane], now: Instant, plan: &mut Plan) {
        let lookups = &mut self.lookups;
        if troubled.is_empty() && lookups.last.is_some() {
            lookups.attempts = 0;
            return;
        }

        let interval = |attempts| connect_backoff::exponential(LOOKUP_BACKOFF.0, attempts, LOOKUP_BACKOFF.1);
        let due_at = lookups.last.map_or(now, |(_, at)| at + interval(lookups.attempts.saturating_sub(1)));
        if now < due_at {
            return plan.wake_by(due_at);
        }

        // Take turns, because any one broker may be unreachable or have outdated metadata.
        let replicas = lookups.replicas.iter().filter(|id| !troubled.contains(&Lane::Leader(Some(**id))));
        let is_free = |lookup: &Lookup| !lookups.in_flight.contains(lookup);
        let free: Vec<Lookup> = replicas.map(|id| Lookup { broker: Some(*id) }).filter(is_free).collect();
        let next = free.iter().find(|lookup| lookups.last.is_none_or(|(last, _)| **lookup > last)).or(free.first());
        let Some(lookup) = next.copied().or(Some(Lookup { broker: None }).filter(is_free)) else { return };

        lookups.in_flight.insert(lookup);
        lookups.last = Some((lookup, now));
        plan.lookup = Some(lookup);
        plan.wake_by(now + interval(lookups.attempts));
        lookups.attempts = lookups.attempts.saturating_add(1);
    }

    /// Records the outcome of a request.
    pub(super) fn complete(&mut self, request: &Request, is_answered: bool, now: Instant) {
        for index in &request.partitions {
            let partition = &mut self.partitions[*index];
            partition.requested.take_if(|requested| *requested == (request.ticket, request.lane));
            if is_answered {
                partition.answered = partition.answered.max(request.ticket);
            }
        }

        let state = self.lanes.entry(request.lane).or_default();
        state.in_flight = state.in_flight.saturating_sub(1);

        // A request that was overtaken says nothing about the present state of the lane.
        let Some(position) = state.awaited.iter().position(|sent_at| *sent_at == request.sent_at) else { return };
        if !is_answered {
            state.awaited.remove(position);
            state.retry_at = Some(now + connect_backoff::exponential(RETRY_BACKOFF.0, state.failures, RETRY_BACKOFF.1));
            state.failures = state.failures.saturating_add(1);
            return;
        }

        state.awaited.drain(..=position);
        (state.round_trip, state.failures, state.retry_at) = (now - request.sent_at, 0, None);
        if state.round_trip > SLOW {
            self.split_until = Some(now + SPLIT_DURATION);
        }
    }

    /// Records the outcome of a lookup. `leaders` is empty if it failed.
    pub(super) fn complete_lookup(&mut self, lookup: Lookup, leaders: &[PartitionLeader]) {
        self.lookups.in_flight.remove(&lookup);
        if leaders.is_empty() {
            return;
        }

        self.lookups.replicas = leaders.iter().flat_map(|found| found.replicas.iter().copied()).collect();
        for found in leaders {
            let index = usize::try_from(found.partition).unwrap_or(usize::MAX);
            if let Some(partition) = self.partitions.get_mut(index) {
                partition.leader = found.leader;
            }
        }
    }
}

#[cfg(test)]
mod tests;
