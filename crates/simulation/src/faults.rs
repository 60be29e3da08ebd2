//! Injects faults and simulates concurrent user requests.

use super::clock::{MS, Micros};
use super::fault_profile::Fault;
use super::log::{ConfigRecord, MemberRecord, StatusRecord, TaskSet};
use super::messages::{CONFIG_SLOT, ConditionalWrite, Message, ProcessId, ProcessMessage, Record, SLOTS, Transaction};
use super::names::{MAX_TASKS, UnitNumber, connector_unit, task_unit};
use super::placement::Traits;
use super::world::World;
use connect_cluster::{Event, Incarnation, MemberState, NO_SET, Nonce, OwnershipFields, OwnershipRecord};

impl World {
    /// Fills the topics with records from an earlier cluster and schedules the start of each worker.
    pub(super) fn initialize(&mut self) {
        self.seed_topics();
        for worker in 0..self.setup.workers {
            let latest_start =
                if worker == 0 || self.rng.bool() { self.fence_timeout() } else { self.setup.faults_ms * MS / 2 };
            let at = self.rng.u64(0..=latest_start);
            self.send(at, Message::Boot(worker));
        }
        self.send(0, Message::InjectFault);
        self.operate();
    }

    fn seed_topics(&mut self) {
        let (worker, nonce) = (self.rng.usize(0..=self.setup.workers), Nonce(self.rng.u64(..)));
        let extension_ms = if self.rng.u8(0..4) == 0 { self.profile.extension_ms } else { 0 };
        let dead = MemberRecord {
            nonce,
            incarnation: None,
            state: MemberState::Joined,
            settled: true,
            lease_ms: self.setup.fence_ms,
            extension_ms,
            isolation_ms: extension_ms,
            address: 0,
            confirms: None,
            traits: Traits::default(),
        };
        self.store_record(Record::Config(ConfigRecord::Worker(worker, Some(dead))));
        while self.true_state.all_wanted().len() + 2 * (1 + MAX_TASKS as usize) <= self.setup.units {
            let connector = self.names.add_connector();
            let tasks = self.rng.u32(1..=MAX_TASKS);
            self.desired_tasks.insert(connector, tasks);
            self.accepted_updates.insert(connector, 0);
            let for_config_offset = self.config.end() as i64;
            self.store_record(Record::Config(ConfigRecord::Connector(connector, Some(0))));
            if self.rng.u8(0..4) > 0 {
                let task_set = TaskSet { count: self.rng.u32(1..=MAX_TASKS), for_config_offset };
                self.store_record(Record::Config(ConfigRecord::Tasks(connector, task_set)));
            }
            if self.rng.u8(0..8) == 0 {
                self.store_record(Record::Config(ConfigRecord::Stopped(connector, true)));
            }
        }
        // Add a name without a configuration. It stands for a deleted connector whose statuses are still in the topic.
        self.names.add_connector();
        for unit in 0..=task_unit(self.names.connector_count() - 1, MAX_TASKS - 1) {
            self.seed_status(unit);
        }
    }

    fn seed_status(&mut self, unit: UnitNumber) {
        let (task_set, config_offset) = (self.true_state.wanted(unit).unwrap_or(NO_SET), self.config.end() as i64 - 1);
        let fields = OwnershipFields {
            incarnation: Incarnation(0),
            claim: unit as u64 + 1,
            held: true,
            config_offset,
            task_set,
            worker: 0,
            home_worker: None,
        };
        let ownership = match self.rng.u8(0..5) {
            0 => OwnershipRecord::ConnectNode(fields),
            1 => OwnershipRecord::ConnectNode(OwnershipFields { held: false, ..fields }),
            2 => OwnershipRecord::Java,
            _ => return,
        };
        self.store_record(Record::Status(StatusRecord { unit, ownership }));
    }

    /// Returns a random running process.
    pub(super) fn random_process(&mut self) -> Option<ProcessId> {
        let up: Vec<usize> = (0..self.processes.len()).filter(|index| self.processes[*index].is_up()).collect();
        let index = *up.get(self.rng.usize(0..up.len().max(1)))?;
        Some(self.process_id(index))
    }

    /// Returns a random connector that exists in this process's view.
    fn random_connector(&mut self, pid: ProcessId) -> Option<usize> {
        let existing = self.processes[pid.index].fold.connectors.iter().filter(|(_, state)| state.config.is_some());
        let existing: Vec<usize> = existing.map(|(connector, _)| *connector).collect();
        existing.get(self.rng.usize(0..existing.len().max(1))).copied()
    }

    /// Returns a random unit that runs in this process.
    fn random_running_unit(&mut self, pid: ProcessId) -> Option<UnitNumber> {
        let running: Vec<UnitNumber> = self.processes[pid.index].running.keys().copied().collect();
        running.get(self.rng.usize(0..running.len().max(1))).copied()
    }

    /// Returns a random time up to `fence_timeouts` fence timeouts from now, or occasionally up to ten fence timeouts
    /// from now.
    pub(super) fn random_deadline(&mut self, fence_timeouts: u64) -> Micros {
        let longest = if self.rng.u8(0..8) == 0 { 10 } else { fence_timeouts };
        self.now + self.rng.u64(0..longest * self.fence_timeout())
    }

    pub(super) fn inject_next_fault(&mut self) {
        if self.now >= self.setup.faults_ms * MS {
            return self.stop_faults();
        }
        let next = self.now + self.profile.next_fault_delay(&mut self.rng);
        self.send(next, Message::InjectFault);

        if self.toggle_connections() {
            return;
        }

        let fault = self.profile.random_fault(&mut self.rng);
        let (Some(fault), Some(pid)) = (fault, self.random_process()) else { return };
        self.stats.faults += 1;
        let worker = self.processes[pid.index].worker;
        self.log_event(|_| format!("-- {fault:?} (w{worker})"));
        self.inject(fault, pid);
    }

    fn inject(&mut self, fault: Fault, pid: ProcessId) {
        match fault {
            Fault::Crash => self.terminate(pid.index, "crashes"),
            Fault::CrashAll => {
                for index in 0..self.processes.len() {
                    if self.processes[index].is_up() {
                        self.terminate(index, "crashes");
                    }
                }
            }
            Fault::Freeze => self.freeze(pid),
            Fault::Stall => {
                let slot = self.rng.usize(0..SLOTS);
                self.processes[pid.index].stalled_until[slot] = self.random_deadline(4);
            }
            Fault::Cut => {
                let (from, to) = (self.processes[pid.index].worker, self.rng.usize(0..self.setup.workers));
                let until = self.random_deadline(8);
                self.cut_until.insert((from, to), until);
            }
            Fault::NoLeader => {
                let slot = self.rng.usize(0..SLOTS);
                self.leaderless_until[slot] = self.random_deadline(3);
            }
            Fault::StaleLeader => self.replace_leader(pid),
            Fault::Disconnect => {
                if let Some(incarnation) = self.processes[pid.index].incarnation() {
                    self.lose_connections(incarnation);
                }
            }
            Fault::Leave => {
                let wait_ms = self.rng.u64(1_000..8_000);
                self.shut_down(pid, wait_ms);
            }
            Fault::Compact => {
                let slot = self.rng.usize(0..SLOTS);
                self.compact(slot);
            }
            Fault::SecondProcess => self.start_second_process(pid),
            Fault::Java => {
                let unit = self.rng.usize(0..=task_unit(self.names.connector_count() - 1, MAX_TASKS - 1));
                let ownership = OwnershipRecord::Java;
                self.store_record(Record::Status(StatusRecord { unit, ownership }));
            }
            Fault::Status => {
                if let Some(unit) = self.random_running_unit(pid) {
                    self.write_running_status(pid, unit);
                }
            }
            Fault::UnitExit => self.end_random_unit(pid),
            Fault::LeaseDuration => self.randomize_lease_duration(pid),
            Fault::Isolate => self.isolate(pid),
            Fault::Return => self.evict_and_restore_unnoticed(pid),
            Fault::Outage => self.inject_outage(pid),
            Fault::SlowBrokers => self.slow_down_brokers(pid),
            Fault::SlowProcesses => self.slow_down_processes(pid),
            Fault::Evict => self.evict_live_member(pid),
            Fault::HiddenTakeover => self.hide_takeover(pid),
            Fault::Create => self.create_connector(pid),
            Fault::Delete => self.change_random_connector(pid, ConditionalWrite::Delete),
            Fault::Put => self.update_random_connector(pid),
            Fault::ExternalChange => {
                if let Some(connector) = self.random_connector(pid) {
                    self.randomize_task_count(connector);
                }
            }
            Fault::RapidTaskSets => self.commit_rapid_task_sets(pid),
            Fault::Stop => self.change_random_connector(pid, ConditionalWrite::Stop),
            Fault::Resume => self.resume_random_connector(),
        }
    }

    /// Freezes a worker's process and starts a second process with the same worker ID.
    fn start_second_process(&mut self, pid: ProcessId) {
        let worker = self.processes[pid.index].worker;
        let up = self.processes.iter().filter(|process| process.is_up() && process.worker == worker);
        if up.count() == 1 {
            self.freeze(pid);
            self.start_process(worker);
        }
    }

    fn freeze(&mut self, pid: ProcessId) {
        self.processes[pid.index].frozen_until = self.random_deadline(4);
    }

    /// Requests a graceful shutdown with a deadline `wait_ms` from now on the process's own clock.
    pub(super) fn shut_down(&mut self, pid: ProcessId, wait_ms: u64) {
        let process = &mut self.processes[pid.index];
        process.leaving = true;
        let deadline = process.local_time(self.now).plus(wait_ms);
        self.send(self.now, Message::To(pid, ProcessMessage::Event(Event::Shutdown { deadline })));
    }

    /// Overrides the process's lease duration with a random value.
    pub(super) fn randomize_lease_duration(&mut self, pid: ProcessId) {
        let lease_ms = self.rng.u64(1..=4) * self.setup.fence_ms / 4;
        self.processes[pid.index].override_lease_ms(Some(lease_ms));
        self.send(self.now, Message::To(pid, ProcessMessage::Event(Event::Tick)));
    }

    pub(super) fn compact(&mut self, slot: usize) {
        let lag = self.compaction_lag();
        let up = self.processes.iter().filter(|process| process.is_up());
        let read_by_all = up.map(|process| process.positions[slot]).min().unwrap_or(0);
        self.stats.compacted += match slot {
            CONFIG_SLOT => self.config.compact(self.now, lag, read_by_all),
            _ => self.status[slot - 1].compact(self.now, lag, read_by_all),
        };
    }

    fn end_random_unit(&mut self, pid: ProcessId) {
        let Some(unit) = self.random_running_unit(pid) else { return };
        let Some(running) = self.processes[pid.index].running.get_mut(&unit).filter(|running| !running.stopping) else {
            return;
        };
        (running.stopping, running.ended, running.revoked) = (true, true, true);
        let claim = running.claim;
        self.send(self.now, Message::To(pid, ProcessMessage::Stopped(unit, claim)));
    }

    pub(super) fn submit_write(&mut self, pid: ProcessId, write: ConditionalWrite) {
        self.send(self.now, Message::To(pid, ProcessMessage::Begin(Transaction::new(pid, write))));
    }

    fn change_random_connector(&mut self, pid: ProcessId, write: impl Fn(usize) -> ConditionalWrite) {
        if let Some(connector) = self.random_connector(pid) {
            self.submit_write(pid, write(connector));
        }
    }

    /// Creates a connector, with either a new name or the name of a deleted connector.
    pub(super) fn create_connector(&mut self, pid: ProcessId) {
        if self.true_state.all_wanted().len() + 1 + MAX_TASKS as usize > self.setup.units {
            return;
        }
        let unused_names = (0..self.names.connector_count())
            .filter(|connector| self.true_state.connector(*connector).config.is_none());
        let unused_names: Vec<usize> = unused_names.collect();
        let reused =
            unused_names.get(self.rng.usize(0..unused_names.len().max(1))).copied().filter(|_| self.rng.bool());
        let connector = reused.unwrap_or_else(|| self.names.add_connector());
        self.randomize_task_count(connector);
        self.submit_write(pid, ConditionalWrite::Create(connector));
    }

    /// Performs a read-modify-write of a connector's configuration, conditional on the version that was read.
    pub(super) fn update_random_connector(&mut self, pid: ProcessId) {
        let Some(connector) = self.random_connector(pid) else { return };
        let Some((read_offset, value)) = self.processes[pid.index].fold.connector(connector).config else { return };
        if self.rng.bool() {
            self.randomize_task_count(connector);
        }
        self.submit_write(pid, ConditionalWrite::Put { connector, read_offset, value });
        // Sometimes add a concurrent update from another process.
        if let Some(other) = self.random_process().filter(|_| self.phase.injects_faults() && self.rng.u8(0..3) == 0)
            && let Some((read_offset, value)) = self.processes[other.index].fold.connector(connector).config
        {
            self.submit_write(other, ConditionalWrite::Put { connector, read_offset, value });
        }
    }

    /// Changes the number of tasks that a connector needs, as a change in the external system would.
    fn randomize_task_count(&mut self, connector: usize) {
        let tasks = self.rng.u32(1..=MAX_TASKS);
        self.desired_tasks.insert(connector, tasks);
        self.notify_task_count_changed(connector);
    }

    /// Makes each process that runs the connector report its tasks again.
    pub(super) fn notify_task_count_changed(&mut self, connector: usize) {
        for index in 0..self.processes.len() {
            let process = &self.processes[index];
            if let Some(running) = process.running.get(&connector_unit(connector)) {
                let (pid, claim) = (ProcessId { index, generation: process.generation }, running.claim);
                self.schedule_task_report(pid, connector, claim);
            }
        }
    }

    /// Makes a connector write two task sets in quick succession. Meanwhile the config reader of `pid` lags, and a
    /// third process restarts.
    fn commit_rapid_task_sets(&mut self, pid: ProcessId) {
        let Some(connector) = self.random_connector(pid) else { return };
        let unit = connector_unit(connector);
        let Some(holder) = self.processes.iter().position(|process| process.running.contains_key(&unit)) else {
            return;
        };
        let count = self.rng.u32(1..=MAX_TASKS);
        self.write_task_set(holder, connector, count);
        self.randomize_task_count(connector);
        if holder != pid.index {
            self.processes[pid.index].stalled_until[CONFIG_SLOT] = self.now + self.rng.u64(0..self.fence_timeout());
        }
        let others = (0..self.processes.len()).filter(|index| ![holder, pid.index].contains(index));
        let other = others.rev().find(|index| self.processes[*index].is_up());
        if let Some(index) = other {
            let worker = self.processes[index].worker;
            self.terminate(index, "crashes");
            let at = self.now + self.rng.u64(0..=self.fence_timeout() / 4);
            self.send(at, Message::Boot(worker));
        }
    }

    fn resume_random_connector(&mut self) {
        let stopped: Vec<usize> = self
            .true_state
            .connectors
            .iter()
            .filter(|(_, state)| state.stopped)
            .map(|(connector, _)| *connector)
            .collect();
        if let Some(connector) = stopped.get(self.rng.usize(0..stopped.len().max(1))) {
            let at = self.arrival_time();
            self.send(at, Message::Append(Record::Config(ConfigRecord::Stopped(*connector, false)), None));
        }
    }
}
