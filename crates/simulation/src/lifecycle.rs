//! Simulates the lifecycle of a worker process: its start, the steps of its control plane, its timers and its exit.

use super::clock::MS;
use super::messages::{Message, ProcessId, ProcessMessage, SLOTS};
use super::names::worker_id;
use super::process::Process;
use super::world::World;
use connect_cluster::{Action, ControlPlaneSettings, Event};

impl World {
    /// Starts a worker if it should be running but has no process.
    pub(super) fn boot(&mut self, worker: usize) {
        let is_up = self.processes.iter().any(|process| process.is_up() && process.worker == worker);
        if self.should_run[worker] && !is_up {
            self.start_process(worker);
        }
    }

    /// Starts a process for the worker, even if one is already running.
    pub(super) fn start_process(&mut self, worker: usize) {
        let Some(index) = self.processes.iter().position(|process| !process.is_up()) else { return };
        self.last_generation += 1;
        self.stats.boots += 1;
        let (nonce_seed, address) = (self.rng.u64(..), self.next_address(worker));
        let settings = ControlPlaneSettings {
            worker_id: worker_id(worker),
            group_id: "simulated".into(),
            fence_ms: self.setup.fence_ms,
            extension_ms: if self.switches.lease_extension() { self.profile.extension_ms } else { 0 },
            isolation_ms: self.profile.isolation_ms,
            session_ms: if self.switches.session_timeout() { self.profile.session_ms } else { 0 },
            address: Some(address.to_string().into()),
            return_delay_ms: self.profile.return_delay / MS,
            members_max: usize::MAX,
            nonce_seed,
        };
        let generation = self.last_generation;
        self.processes[index] = Process::new(worker, generation, self.clocks[worker], settings, self.switches);
        self.processes[index].address = address;
        self.processes[index].traits = self.deployment.traits[worker];
        self.processes[index].update_offer();
        self.processes[index].pace_moves();
        self.processes[index].override_promise_ms(self.profile.promise_ms);
        self.log_event(|_| format!("w{worker}/{generation} starts"));
        let pid = ProcessId { index, generation };
        self.inherit_stale_leaders(pid);
        let end_offsets = std::array::from_fn(|partition_slot| self.end_seen_by(pid, partition_slot));
        // Hold back ordinary reads until the process has received its initial state.
        self.processes[index].is_read_scheduled = [true; SLOTS];
        let at = self.arrival_time();
        self.send(at, Message::To(pid, ProcessMessage::Opened(end_offsets)));
    }

    /// Returns the address of a worker's next process. It is often the previous one, if that is free.
    fn next_address(&mut self, worker: usize) -> u64 {
        if !self.switches.distinct_addresses() {
            return 1;
        }

        let is_free = |address: &u64| !self.processes.iter().any(|it| it.is_up() && it.address == *address);
        let previous = self.addresses.get(&worker).copied().filter(is_free);
        let address = previous.filter(|_| self.rng.bool()).unwrap_or(self.last_generation);

        self.addresses.insert(worker, address);

        address
    }

    /// Ends the process, and schedules a restart if the worker should be running.
    pub(super) fn terminate(&mut self, index: usize, cause: &str) {
        let process = std::mem::take(&mut self.processes[index]);
        let (worker, generation) = (process.worker, process.generation);
        self.log_event(|_| format!("w{worker}/{generation} {cause}"));
        if let Some(incarnation) = process.incarnation() {
            self.lose_connections(incarnation);
        }
        if self.should_run[worker] {
            let at = self.now + self.rng.u64(0..self.profile.restart_delay);
            self.send(at, Message::Boot(worker));
        }
    }

    /// Delivers an event to a process's control plane and executes the resulting actions.
    pub(super) fn step(&mut self, index: usize, event: Event) {
        let Some(actions) = self.processes[index].step(event, self.now) else { return };
        self.stats.steps += 1;
        for action in actions {
            self.log_action(index, &action);
            self.execute_action(index, action);
        }
        for unit in self.processes[index].renew_leases(self.now, self.setup.longest_lease()) {
            self.check_mutual_exclusion(unit);
        }
        self.set_timer(index);
    }

    fn log_action(&mut self, index: usize, action: &Action) {
        if !matches!(
            action,
            Action::FetchEndOffsets { .. }
                | Action::CheckJavaGroup
                | Action::Probe { .. }
                | Action::RequestPromise { .. }
        ) {
            let (worker, generation) = (self.processes[index].worker, self.processes[index].generation);
            self.log_event(|_| format!("w{worker}/{generation}: {action:?}"));
        }
    }

    fn set_timer(&mut self, index: usize) {
        let Some(due) = self.processes[index].next_timer(self.now) else { return };
        let at = due + self.rng.u64(0..2 * MS);
        let process = &mut self.processes[index];
        let (timer_id, pid) = (process.set_timer(at), ProcessId { index, generation: process.generation });
        self.send(at, Message::To(pid, ProcessMessage::Tick(timer_id)));
    }

    pub(super) fn tick(&mut self, index: usize, timer_id: u64) {
        if !self.processes[index].on_timer_fired(timer_id) {
            return;
        }
        self.step(index, Event::Tick);
        if self.processes[index].is_due(self.now) {
            let worker = self.processes[index].worker;
            self.fail(|_| format!("livelock: a tick of w{worker} did not advance its deadline"));
        }
    }
}
