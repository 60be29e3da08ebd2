//! Feeds a real control plane with records, responses and ticks, as the herder does.

use std::time::Instant;

use super::group::Counts;
use super::topics::{EXTENSION_MS, FENCE_MS, STATUS_PARTITIONS, Topics, profile};
use connect_cluster::{Action, ControlPlane, ControlPlaneSettings, Event, Millis, Offer, OwnershipRecord, WorkerId};

/// The default of `session.timeout.ms`.
pub(super) const SESSION_MS: u64 = 10_000;

pub(super) struct Worker {
    pub(super) id: WorkerId,
    pub(super) plane: ControlPlane,
    /// The events to deliver in the next tick.
    pub(super) inbox: Vec<Event>,
    /// How long after it was written a record reaches this worker.
    read_lag_ms: u64,
    /// The number of config and status records that have been delivered, or `None` before the first read.
    delivered: Option<(usize, usize)>,
    status_positions: [i64; STATUS_PARTITIONS],
    deadline: Option<Millis>,
}

impl Worker {
    pub(super) fn new(id: WorkerId, read_lag_ms: u64) -> Self {
        let mut plane = ControlPlane::new(ControlPlaneSettings {
            worker_id: id.clone(),
            group_id: "simulated".into(),
            fence_ms: FENCE_MS,
            return_delay_ms: 0,
            extension_ms: EXTENSION_MS,
            isolation_ms: EXTENSION_MS,
            session_ms: SESSION_MS,
            address: None,
            members_max: usize::MAX,
            nonce_seed: id.digest(),
        });
        plane.pace_moves(connect_cluster::MoveLimits::DEFAULT);
        plane.set_offer(Offer { profile: profile(&id), ..Offer::default() });

        let status_positions = [0; STATUS_PARTITIONS];

        Worker {
            id,
            plane,
            inbox: Vec::new(),
            read_lag_ms,
            delivered: None,
            status_positions,
            deadline: Some(Millis(0)),
        }
    }

    /// Delivers everything that is due, and returns the resulting actions.
    pub(super) fn tick(&mut self, topics: &Topics, now: Millis, counts: &mut Counts) -> Vec<Action> {
        let mut events = match self.delivered {
            None => self.read_initial_state(topics),
            Some(delivered) => self.read_new_records(topics, delivered, now),
        };

        events.append(&mut self.inbox);
        if self.deadline.is_some_and(|deadline| deadline <= now) {
            events.push(Event::Tick);
        }

        let mut actions = Vec::new();
        for event in events {
            let started_at = Instant::now();
            self.plane.step(event, now, &mut actions);
            self.deadline = self.plane.next_deadline(now);

            let elapsed = started_at.elapsed();
            counts.step_time += elapsed;
            counts.longest_step = counts.longest_step.max(elapsed);
        }

        actions
    }

    /// Reads both topics to their ends, and keeps only the last status of each unit.
    fn read_initial_state(&mut self, topics: &Topics) -> Vec<Event> {
        let statuses = topics.ownership.iter().enumerate().filter(|(_, record)| **record != OwnershipRecord::Empty);
        let mut events: Vec<Event> = statuses.map(|(unit, record)| topics.status_event(unit, *record)).collect();

        self.status_positions = topics.status_ends;
        self.delivered = Some((topics.config.len(), topics.status.len()));

        events.extend(fold(topics, 0, topics.config.len()));
        events.push(Event::Progress { config: topics.config_end(), status: self.status_positions.to_vec() });

        events
    }

    fn read_new_records(&mut self, topics: &Topics, (config, status): (usize, usize), now: Millis) -> Vec<Event> {
        let has_arrived = |written_at: Millis| written_at.plus(self.read_lag_ms) <= now;
        let config_end = config + topics.config[config..].partition_point(|entry| has_arrived(entry.at));
        let status_end = status + topics.status[status..].partition_point(|entry| has_arrived(entry.at));

        let mut events = fold(topics, config, config_end);
        for entry in &topics.status[status..status_end] {
            self.status_positions[topics.units[entry.unit].status_partition as usize] += 1;
            events.push(topics.status_event(entry.unit, entry.ownership));
        }

        if !events.is_empty() {
            self.delivered = Some((config_end, status_end));
            events.push(Event::Progress { config: config_end as i64, status: self.status_positions.to_vec() });
        }

        events
    }
}

/// Combines the config records from `start` to `end` into one event, which follows their notices. That is allowed
/// because no task set ever changes.
fn fold(topics: &Topics, start: usize, end: usize) -> Vec<Event> {
    let entries = &topics.config[start..end];
    let notices = entries.iter().filter_map(|entry| entry.notice.clone()).map(Event::NoticeRead);
    let folded = entries.last().map(|last| Event::Folded {
        position: end as i64,
        members: last.members.clone(),
        departures: last.departures.clone(),
        changes: entries.iter().flat_map(|entry| entry.changes.iter().cloned()).collect(),
    });

    notices.chain(folded).collect()
}
