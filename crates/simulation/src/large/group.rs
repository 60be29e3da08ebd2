//! Advances the group in fixed ticks, executes the actions of its real workers and checks that no unit runs twice.
//!
//! A response arrives one tick after its request, and a record reaches each worker after one to three ticks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::model::Model;
use super::topics::{STATUS_PARTITIONS, Topics};
use super::worker::Worker;
use super::{Size, TASKS_PER_CONNECTOR};
use connect_cluster::{
    Action, AppendFailure, Event, Incarnation, Member, MemberState, Millis, Nonce, OwnershipRecord, Peer, ProbeResult,
    WorkerId,
};

const TICK_MS: u64 = 10;

/// The interval of gossip rounds in a large group.
const GOSSIP_INTERVAL_MS: u64 = 1_000;

/// A group is steady once all units run and nothing has been written for this long.
const QUIET_MS: u64 = 3_000;

/// The longest wait for a steady group.
const STEADY_TIMEOUT_MS: u64 = 60_000;

/// What happened in one phase. Requests and times are those of the real workers.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) starts: usize,
    /// The units that were suspended, plus the ticks in which a member had no lease for some partition.
    pub(super) suspensions: usize,
    pub(super) evictions: usize,
    /// The largest number of units that were not running at the same time.
    pub(super) most_stopped: usize,
    pub(super) records: usize,
    /// End offset requests and checks for Java workers.
    pub(super) broker_requests: usize,
    /// Probes and requests for promises.
    pub(super) peer_requests: usize,
    pub(super) step_time: Duration,
    pub(super) longest_step: Duration,
}

/// The incarnation that runs each unit.
pub(super) struct Runs(Vec<Option<Incarnation>>);

impl Runs {
    pub(super) fn start(&mut self, unit: usize, incarnation: Incarnation, counts: &mut Counts) {
        let other = self.0[unit].replace(incarnation);
        assert_eq!(other, None, "unit {unit} was started on incarnation {incarnation} while it was running");

        counts.starts += 1;
    }

    pub(super) fn stop(&mut self, unit: usize, incarnation: Incarnation) {
        self.0[unit].take_if(|running| *running == incarnation);
    }

    fn load(&self, incarnation: Incarnation) -> usize {
        self.0.iter().filter(|running| **running == Some(incarnation)).count()
    }
}

pub(super) struct Group {
    pub(super) now: Millis,
    pub(super) topics: Topics,
    pub(super) counts: Counts,
    pub(super) are_brokers_down: bool,
    /// The real workers that are alive.
    workers: BTreeMap<WorkerId, Worker>,
    /// `None` if all workers are real.
    model: Option<Model>,
    runs: Runs,
    next_worker: usize,
    gossiped: Arc<[Peer]>,
}

/// The real workers have the lowest numbers, so they are neighbours in the ring and watch each other.
fn worker_id(number: usize) -> WorkerId {
    format!("worker-{number:04}:8083").as_str().into()
}

impl Group {
    pub(super) fn new(size: Size) -> Self {
        Group {
            now: Millis(0),
            topics: Topics::default(),
            counts: Counts::default(),
            are_brokers_down: false,
            workers: BTreeMap::new(),
            model: (size.real_workers < size.workers).then(Model::new),
            runs: Runs(vec![None; size.connectors * (1 + TASKS_PER_CONNECTOR)]),
            next_worker: 0,
            gossiped: Arc::new([]),
        }
    }

    pub(super) fn real_worker_count(&self) -> usize {
        self.workers.len()
    }

    pub(super) fn plane_count(&self) -> usize {
        self.workers.len() + usize::from(self.model.is_some())
    }

    /// Lets the real workers join, and then the modelled ones. The oldest members, which write the horizon records, are
    /// therefore real.
    pub(super) fn form(&mut self, size: Size) {
        for _ in 0..size.real_workers {
            self.add_worker();
        }

        self.run_until_steady();

        let Some(model) = &mut self.model else { return };
        for id in (size.real_workers..size.workers).map(worker_id) {
            let is_settled = true;
            self.topics.join(&id, Nonce(id.digest()), is_settled, self.now);
            model.workers.insert(id);
        }

        self.next_worker = size.workers;
        self.run_until_steady();
    }

    /// Starts a real worker, and returns its share of the units.
    pub(super) fn add_worker(&mut self) -> usize {
        let (id, read_lag_ticks) = (worker_id(self.next_worker), 1 + self.next_worker as u64 % 3);
        self.next_worker += 1;
        self.workers.insert(id.clone(), Worker::new(id, read_lag_ticks * TICK_MS));

        let members = self.topics.members.len() + 1;
        let tasks = self.topics.units.iter().filter(|unit| unit.parent_connector.is_some()).count();

        tasks / members + (self.topics.units.len() - tasks) / members
    }

    /// Asks a real worker to leave, and returns its number of units.
    pub(super) fn shut_down(&mut self, number: usize) -> usize {
        let id = worker_id(number);
        let deadline = self.now.plus(10_000);
        self.workers.get_mut(&id).expect("the worker is real").inbox.push(Event::Shutdown { deadline });

        self.runs.load(self.topics.members[&id].incarnation)
    }

    /// Kills a real worker, which closes its connections. Returns its number of units.
    pub(super) fn crash(&mut self, number: usize) -> usize {
        let id = worker_id(number);
        let incarnation = self.topics.members[&id].incarnation;
        let load = self.runs.load(incarnation);

        self.workers.remove(&id).expect("the worker is real");
        (0..self.topics.units.len()).for_each(|unit| self.runs.stop(unit, incarnation));

        for watcher in [number - 1, number - 2].map(worker_id) {
            self.workers.get_mut(&watcher).expect("the watcher is real").inbox.push(Event::Suspected { incarnation });
        }

        load
    }

    pub(super) fn run_for(&mut self, duration_ms: u64) {
        for _ in 0..duration_ms / TICK_MS {
            self.tick();
        }
    }

    /// Runs until all live workers are settled members, all units run on their holders and nothing is written.
    pub(super) fn run_until_steady(&mut self) {
        let (began_at, mut written_at, mut record_count) = (self.now, self.now, self.topics.record_count());

        while self.now.since(written_at) < QUIET_MS || !self.is_converged() {
            assert!(self.now.since(began_at) < STEADY_TIMEOUT_MS, "the group is not steady: {:?}", self.counts);
            self.tick();

            if self.topics.record_count() != record_count {
                (written_at, record_count) = (self.now, self.topics.record_count());
            }
        }
    }

    fn is_alive(&self, id: &WorkerId) -> bool {
        self.workers.contains_key(id) || self.model.as_ref().is_some_and(|model| model.workers.contains(id))
    }

    fn is_converged(&self) -> bool {
        let members = &self.topics.members;
        let is_settled = |member: &Member| member.settled && member.state == MemberState::Joined;
        let runs_on_holder = |(record, running): (&OwnershipRecord, &Option<Incarnation>)| {
            record.holder().is_some_and(|held| Some(held.incarnation) == *running)
        };

        self.workers.keys().all(|id| members.contains_key(id))
            && members.values().all(|member| is_settled(member) && self.is_alive(&member.id))
            && self.topics.ownership.iter().zip(&self.runs.0).all(runs_on_holder)
    }

    fn tick(&mut self) {
        self.now = self.now.plus(TICK_MS);

        if self.now.0.is_multiple_of(GOSSIP_INTERVAL_MS) {
            self.gossip();
        }

        if let Some(model) = &mut self.model {
            model.tick(&mut self.topics, &mut self.runs, self.now, &mut self.counts);
        }

        // All workers step before any action is executed, so that they can write conflicting claims.
        let mut due = Vec::new();
        for worker in self.workers.values_mut() {
            let actions = worker.tick(&self.topics, self.now, &mut self.counts);
            due.extend(actions.into_iter().map(|action| (worker.id.clone(), action)));
        }

        for (id, action) in due {
            let response = self.execute(&id, action);
            if let Some(worker) = self.workers.get_mut(&id) {
                worker.inbox.extend(response);
            }
        }

        let stopped = self.runs.0.iter().filter(|running| running.is_none()).count();
        self.counts.most_stopped = self.counts.most_stopped.max(stopped);

        if self.are_brokers_down {
            self.counts.suspensions += self.workers.values().filter(|worker| !self.may_run_units(worker)).count();
        }
    }

    /// Returns whether the task runners of this worker would pass their lease checks.
    fn may_run_units(&self, worker: &Worker) -> bool {
        let has_lease = |partition| worker.plane.lease_deadline(partition).is_some_and(|until| self.now < until);
        let has_units = || worker.plane.incarnation().is_some_and(|incarnation| self.runs.load(incarnation) > 0);

        (0..STATUS_PARTITIONS as i32).all(has_lease) || !has_units()
    }

    /// Tells the real workers which members are alive and how far the topics reach, if that has changed.
    fn gossip(&mut self) {
        let (config, status) = (self.topics.config_end(), self.topics.status_ends);
        let peer = |member: &Member| Peer {
            incarnation: member.incarnation,
            late: false,
            leased: true,
            config,
            status: status.to_vec(),
        };
        let live_members = self.topics.members.values().filter(|member| self.is_alive(&member.id));
        let peers: Arc<[Peer]> = live_members.map(peer).collect();

        if peers != self.gossiped {
            self.workers.values_mut().for_each(|worker| worker.inbox.push(Event::Peers(peers.clone())));
            self.gossiped = peers;
        }
    }

    /// Executes an action of a real worker, and returns the response.
    fn execute(&mut self, id: &WorkerId, action: Action) -> Option<Event> {
        match action {
            Action::FetchEndOffsets { token } => {
                self.counts.broker_requests += 1;
                let (config, status) = (self.topics.config_end(), self.topics.status_ends.to_vec());

                Some(match self.are_brokers_down {
                    true => Event::EndOffsetsFailed { token },
                    false => Event::EndOffsets { token, config, status },
                })
            }
            Action::CheckJavaGroup => {
                self.counts.broker_requests += 1;

                (!self.are_brokers_down).then_some(Event::JavaGroup { live: false })
            }
            Action::Probe { worker, incarnation, via, .. } => {
                self.counts.peer_requests += 1;
                let result = match (self.is_alive(&worker), via) {
                    (true, _) => ProbeResult::Alive,
                    (false, Some(_)) => ProbeResult::NotReached,
                    (false, None) => ProbeResult::Gone,
                };

                Some(Event::ProbeCompleted { worker, incarnation, result, replacement_age: None })
            }
            Action::RequestPromise { token, worker, request } => {
                self.counts.peer_requests += 1;
                let is_granted = match self.workers.get_mut(&worker) {
                    Some(promiser) => promiser.plane.grant_promise(&request, self.now),
                    None => self.is_alive(&worker),
                };

                Some(Event::PromiseAnswered { token, is_granted })
            }
            Action::StartUnit { unit, .. } => {
                let fields = self.workers[id].plane.ownership_fields(&unit.name)?;
                let number = self.topics.unit_numbers[&unit.name];
                self.runs.start(number, fields.incarnation, &mut self.counts);

                // The status that says RUNNING.
                self.topics.append_status(number, OwnershipRecord::ConnectNode(fields), self.now);

                None
            }
            Action::StopUnit { unit, claim, .. } => {
                self.runs.stop(self.topics.unit_numbers[&unit], self.topics.members[id].incarnation);

                Some(Event::UnitStopped { unit, claim })
            }
            Action::SuspendUnit { .. } => {
                self.counts.suspensions += 1;

                None
            }
            Action::Left => {
                self.workers.remove(id);

                None
            }
            Action::PrepareUnit { .. } | Action::ResumeUnit { .. } | Action::Joined { .. } => None,
            Action::Exit { .. } | Action::ForeignOwnershipRecords { .. } => panic!("{id}: {action:?}"),
            write => self.append(id, write),
        }
    }

    /// Executes an action that writes a record, and returns the response.
    fn append(&mut self, id: &WorkerId, action: Action) -> Option<Event> {
        assert!(!self.are_brokers_down, "{id} adds to the load during an outage: {action:?}");
        let (topics, now) = (&mut self.topics, self.now);

        let token = match action {
            Action::AppendJoined { token, nonce, .. } => {
                let is_settled = false;
                topics.join(id, nonce, is_settled, now);
                token
            }
            Action::AppendSettled { token, lease_ms, .. } => {
                topics.update_member(id, MemberState::Joined, lease_ms, now);
                token
            }
            Action::AppendDraining { token, lease_ms, .. } => {
                topics.update_member(id, MemberState::Draining, lease_ms, now);
                token
            }
            Action::AppendLease { lease_ms, .. } => {
                topics.update_member(id, MemberState::Joined, lease_ms, now);
                return None;
            }
            Action::AppendOffer { lease_ms, settled, .. } => {
                topics.offer(id, lease_ms, settled, now);
                return None;
            }
            Action::AppendNotice(notice) => {
                topics.append_notice(notice, now);
                return None;
            }
            Action::AppendHorizon(horizon) => {
                topics.append_horizon(horizon, now);
                return None;
            }
            Action::AppendWriteCheck { token, .. } => {
                topics.append_config(Vec::new(), now);
                token
            }
            Action::AppendMemberTombstone { token, .. } => {
                let is_confirmed = true;
                topics.remove_member(id, is_confirmed, now);
                token
            }
            Action::EvictMember { token, worker, .. } => {
                let is_confirmed = false;
                if !topics.remove_member(&worker, is_confirmed, now) {
                    let error = "already evicted".to_owned();
                    return Some(Event::AppendFailed { token, failure: AppendFailure::Rejected, error });
                }

                self.counts.evictions += 1;
                token
            }
            Action::WriteClaim { token, unit, fields, .. } | Action::WriteRelease { token, unit, fields, .. } => {
                let unit = topics.unit_numbers[&unit];
                topics.append_status(unit, OwnershipRecord::ConnectNode(fields), now);
                token
            }
            other => panic!("{id} has no reason for {other:?}"),
        };

        Some(Event::Appended { token })
    }
}
