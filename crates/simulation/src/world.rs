//! Holds the complete state of one history: true time, pending messages, topics and processes. The seed is the only
//! source of randomness, so a seed always produces the same history.
//!
//! The behaviour of [`World`] is split across the modules that contain an `impl World` block. The other types of this
//! crate do not depend on `World`.

use std::collections::{BTreeMap, BTreeSet};

use super::clock::{Clock, MS, Micros};
use super::fault_profile::FaultProfile;
use super::fold::ConfigState;
use super::history::{EventLog, SimulationStats, Violation};
use super::log::{ConfigRecord, PartitionLog, StatusRecord};
use super::messages::{Message, ProcessId, SLOTS};
use super::names::{PARTITIONS, UnitNames, UnitNumber};
use super::operator::Deployment;
use super::phase::Phase;
use super::process::Process;
use super::queue::EventQueue;
use super::rules::RuleSwitches;
use super::setup::{SimulationSetup, wait_ms};
use connect_cluster::{Incarnation, Notice, OwnershipRecord};

/// The state of one history.
pub(super) struct World {
    pub(super) setup: SimulationSetup,
    pub(super) switches: RuleSwitches,
    pub(super) rng: fastrand::Rng,
    pub(super) profile: FaultProfile,
    pub(super) deployment: Deployment,
    pub(super) now: Micros,
    pub(super) queue: EventQueue,
    pub(super) names: UnitNames,
    pub(super) config: PartitionLog<ConfigRecord>,
    pub(super) status: [PartitionLog<StatusRecord>; PARTITIONS],
    /// The true state of the config topic, updated with every record as it is written.
    pub(super) true_state: ConfigState,
    /// The last record of each unit.
    pub(super) ownership_records: BTreeMap<UnitNumber, OwnershipRecord>,
    pub(super) processes: Vec<Process>,
    /// The generation of the process that was started last. Each start increments it.
    pub(super) last_generation: u64,
    /// The ID of the next status write by a running unit.
    pub(super) next_status_write_id: u64,
    /// The clocks of the workers' machines.
    pub(super) clocks: Vec<Clock>,
    /// The number of the address at which each worker listened last.
    pub(super) addresses: BTreeMap<usize, u64>,
    /// Whether each worker should be running, by worker number.
    pub(super) should_run: Vec<bool>,
    /// The producer epoch of the shared transactional ID, which increases with each takeover.
    pub(super) epoch: u64,
    /// The number of tasks that each connector needs, as determined by its external system.
    pub(super) desired_tasks: BTreeMap<usize, u32>,
    /// The number of accepted configuration updates of each connector since its creation.
    pub(super) accepted_updates: BTreeMap<usize, u64>,
    /// The time until which each partition has no leader, indexed by slot (see [`SLOTS`]).
    pub(super) leaderless_until: [Micros; SLOTS],
    /// The time until which each `(from, to)` link between workers is cut.
    pub(super) cut_until: BTreeMap<(usize, usize), Micros>,
    /// Whether no worker can connect to another one. Probes then succeed through Kafka.
    pub(super) are_connections_blocked: bool,
    /// Every notice that has been sent.
    pub(super) notices: Vec<Notice>,
    /// The partition and the offset of each write check in the status topic.
    pub(super) status_checks: BTreeSet<(usize, usize)>,
    pub(super) phase: Phase,
    /// When a control plane last performed an externally visible action.
    pub(super) last_action_at: Micros,
    /// The units that were started or stopped since the deliberate change that follows healing, with their number of
    /// starts.
    pub(super) affected_units: BTreeMap<UnitNumber, u32>,
    /// The affected units that their holder took back, because a new member could not start them yet.
    pub(super) reclaimed_units: BTreeSet<UnitNumber>,
    pub(super) evicted_incarnations: BTreeSet<Incarnation>,
    /// Incarnations that have ended, even if a late record has made them members again.
    pub(super) ended_incarnations: BTreeSet<Incarnation>,
    pub(super) stats: SimulationStats,
    pub(super) history: Option<EventLog>,
    /// The first violation.
    pub(super) failure: Option<Violation>,
}

impl World {
    pub(super) fn new(seed: u64, setup: SimulationSetup, switches: RuleSwitches, logs_events: bool) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let profile = FaultProfile::random(&mut rng, &setup);
        let deployment = Deployment::random(&mut rng, &setup);
        // One extra clock for the worker that may join after healing.
        let clocks = (0..=setup.workers).map(|_| Clock::random(&mut rng)).collect();
        // Two processes may run under one worker ID for a while.
        let processes = (0..2 * setup.workers + 1).map(|_| Process::default()).collect();
        World {
            setup,
            switches,
            rng,
            profile,
            deployment,
            now: 0,
            queue: EventQueue::default(),
            names: UnitNames::default(),
            config: PartitionLog::new(),
            status: std::array::from_fn(|_| PartitionLog::new()),
            true_state: ConfigState::default(),
            ownership_records: BTreeMap::new(),
            processes,
            last_generation: 0,
            next_status_write_id: 0,
            clocks,
            addresses: BTreeMap::new(),
            should_run: vec![true; setup.workers],
            epoch: 0,
            desired_tasks: BTreeMap::new(),
            accepted_updates: BTreeMap::new(),
            leaderless_until: [0; SLOTS],
            cut_until: BTreeMap::new(),
            are_connections_blocked: false,
            notices: Vec::new(),
            status_checks: BTreeSet::new(),
            phase: Phase::Faults,
            last_action_at: 0,
            affected_units: BTreeMap::new(),
            reclaimed_units: BTreeSet::new(),
            evicted_incarnations: BTreeSet::new(),
            ended_incarnations: BTreeSet::new(),
            stats: SimulationStats::default(),
            history: logs_events.then(EventLog::default),
            failure: None,
        }
    }

    /// Records a violation. Only the first is kept.
    pub(super) fn fail(&mut self, describe: impl FnOnce(&Self) -> String) {
        if self.failure.is_none() {
            let text = describe(self);
            self.log_event(|_| format!("FAILS: {text}"));
            self.failure = Some(Violation { at_ms: self.now / MS, text });
        }
    }

    /// Adds a line to the event log, if logging is enabled.
    pub(super) fn log_event(&mut self, line: impl FnOnce(&Self) -> String) {
        if self.history.is_some() {
            let line = line(self);
            if let Some(history) = &mut self.history {
                history.add(self.now, line);
            }
        }
    }

    pub(super) fn send(&mut self, at: Micros, message: Message) {
        self.queue.push(at.max(self.now), message);
    }

    pub(super) fn fence_timeout(&self) -> Micros {
        self.setup.fence_timeout()
    }

    /// Returns the minimum age of a record before it may be compacted. It equals the longest wait for another worker's
    /// lease, which is the lowest safe value of `min.compaction.lag.ms`.
    pub(super) fn compaction_lag(&self) -> Micros {
        wait_ms(self.setup.fence_ms.max(self.profile.extension_ms)) * MS
    }

    /// Returns true with the given probability during the fault phase, and false afterwards.
    pub(super) fn chance(&mut self, per_thousand: u32) -> bool {
        self.phase.injects_faults() && self.rng.u32(0..1000) < per_thousand
    }

    /// Returns a random arrival time for a message that is sent now.
    pub(super) fn arrival_time(&mut self) -> Micros {
        let longest = match self.chance(self.profile.slow_message_rate) {
            true => 3 * self.fence_timeout(),
            false => self.profile.normal_delay,
        };
        self.now + self.rng.u64(0..=longest)
    }

    /// Returns the ID of the process at this index.
    pub(super) fn process_id(&self, index: usize) -> ProcessId {
        ProcessId { index, generation: self.processes[index].generation }
    }

    pub(super) fn is_up(&self, pid: ProcessId) -> bool {
        let process = &self.processes[pid.index];
        process.generation == pid.generation && process.is_up()
    }

    /// Returns whether messages from one worker to the other are currently dropped.
    pub(super) fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cut_until.get(&(from, to)).is_some_and(|until| *until > self.now)
    }
}
