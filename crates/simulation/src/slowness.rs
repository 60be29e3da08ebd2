//! Injects faults in which brokers or processes are slow or unreachable, but not dead. Also simulates the promises that
//! keep units running in the meantime.

use super::clock::{MS, Micros};
use super::log::ConfigRecord;
use super::messages::{Message, ProcessId, ProcessMessage, Record, SLOTS};
use super::world::World;
use connect_cluster::{Event, PromiseRequest, Token};

/// The longest outage, in fence timeouts. It is longer than any extended lease.
const OUTAGE_FENCE_TIMEOUTS_MAX: u64 = 12;

/// How one process experiences the brokers and its own machine.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Slowness {
    /// For each partition, the time until which the process cannot reach it. Its writes stay queued, and arrive late.
    pub(super) unreachable_until: [Micros; SLOTS],
    /// The extra delay of all traffic to the brokers, and when it ends.
    pub(super) broker_delay: (Micros, Micros),
    /// The time until which the process gets CPU time only now and then.
    pub(super) starved_until: Micros,
}

impl World {
    /// Returns the indexes of one process, or sometimes of all.
    fn one_or_all(&mut self, pid: ProcessId) -> Vec<usize> {
        if self.rng.u8(0..3) == 0 { (0..self.processes.len()).collect() } else { vec![pid.index] }
    }

    fn random_outage_end(&mut self) -> Micros {
        self.now + self.rng.u64(0..=OUTAGE_FENCE_TIMEOUTS_MAX * self.fence_timeout())
    }

    /// Makes one or all partitions unreachable for one or all processes.
    pub(super) fn inject_outage(&mut self, pid: ProcessId) {
        let (until, slot, all_partitions) = (self.random_outage_end(), self.rng.usize(0..SLOTS), self.rng.bool());

        for index in self.one_or_all(pid) {
            for slot in (0..SLOTS).filter(|other| all_partitions || *other == slot) {
                self.make_unreachable(index, slot, until);
            }
        }
    }

    pub(super) fn make_unreachable(&mut self, index: usize, slot: usize, until: Micros) {
        let process = &mut self.processes[index];

        process.slowness.unreachable_until[slot] = until.max(process.slowness.unreachable_until[slot]);
        process.stalled_until[slot] = until.max(process.stalled_until[slot]);
    }

    pub(super) fn slow_down_brokers(&mut self, pid: ProcessId) {
        let broker_delay = (self.rng.u64(0..=2 * self.fence_timeout()), self.random_outage_end());

        for index in self.one_or_all(pid) {
            self.processes[index].slowness.broker_delay = broker_delay;
        }
    }

    pub(super) fn slow_down_processes(&mut self, pid: ProcessId) {
        let until = self.random_outage_end();

        for index in self.one_or_all(pid) {
            self.processes[index].slowness.starved_until = until;
        }
    }

    /// Takes the CPU away from a starved process, once it has handled the messages from its last pause.
    pub(super) fn starve(&mut self, index: usize) {
        let pause = self.fence_timeout();
        let process = &mut self.processes[index];

        if self.now < process.slowness.starved_until && self.now > process.frozen_until + 5 * MS {
            process.frozen_until = self.now + self.rng.u64(0..=pause);
        }
    }

    /// Like [`World::arrival_time`], for traffic between this process and the brokers.
    pub(super) fn broker_arrival_time(&mut self, pid: ProcessId) -> Micros {
        let (delay, until) = self.processes[pid.index].slowness.broker_delay;

        self.arrival_time() + if self.now < until { delay } else { 0 }
    }

    /// Returns the time until which the process cannot reach this partition.
    pub(super) fn unreachable_until(&self, pid: ProcessId, slot: usize) -> Micros {
        self.processes[pid.index].slowness.unreachable_until[slot]
    }

    /// Evicts a live member, as an operator or a mistaken worker would.
    pub(super) fn evict_live_member(&mut self, pid: ProcessId) {
        let process = &self.processes[pid.index];
        let worker = process.worker;

        if let Some(incarnation) = process.incarnation().filter(|it| self.true_state.is_member(worker, *it)) {
            // An eviction takes the write lock.
            self.epoch += 1;
            self.evicted_incarnations.insert(incarnation);
            self.store_record(Record::Config(ConfigRecord::Worker(worker, None)));
        }
    }

    /// Delivers a promise request to the process that it is addressed to, and returns the response.
    pub(super) fn answer_promise_request(&mut self, from: ProcessId, token: Token, request: &PromiseRequest) {
        let requester = self.processes[from.index].worker;
        let promiser = (0..self.processes.len()).find(|it| self.processes[*it].incarnation() == Some(request.to));
        let promiser = promiser.filter(|index| self.is_reachable(requester, *index));
        let promiser = promiser.filter(|_| !self.are_connections_blocked);

        let is_granted = promiser.is_some_and(|index| self.processes[index].grant_promise(request, self.now));
        self.stats.promises += usize::from(is_granted);

        let is_granted = is_granted && !self.chance(self.profile.probe_loss_rate / 4);
        let at = self.arrival_time();
        self.send(at, Message::To(from, ProcessMessage::Event(Event::PromiseAnswered { token, is_granted })));
    }
}
