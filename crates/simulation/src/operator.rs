//! Simulates an operator who labels and drains workers, moves tasks and restarts workers while the faults go on.

use super::clock::{MS, Micros};
use super::log::ConfigRecord;
use super::messages::{Message, ProcessId, Record};
use super::names::{MAX_TASKS, task_of, task_unit};
use super::phase::{Change, ExpectedEffect};
use super::placement::{POOLS, PlacementRequest, Traits};
use super::setup::{OperatorActivity, SimulationSetup};
use super::world::World;

/// The longest time between two of the operator's actions.
const ACTION_INTERVAL_MAX: Micros = 1_200 * MS;

/// The time that a worker has to shut down for a restart.
const SHUTDOWN_MS: u64 = 8_000;

const ZONES: u8 = 3;

/// What each worker starts with next, by worker number.
pub(super) struct Deployment {
    pub(super) traits: Vec<Traits>,
    /// Whether the operator does anything in this history.
    pub(super) is_changing: bool,
}

impl Deployment {
    pub(super) fn random(rng: &mut fastrand::Rng, setup: &SimulationSetup) -> Self {
        let may_change = setup.operator == OperatorActivity::Sometimes && !setup.mixed_plugins;
        let is_changing = setup.operator == OperatorActivity::Always || (may_change && rng.bool());

        let traits = |_| if is_changing { random_traits(rng) } else { Traits::default() };

        Deployment { traits: (0..=setup.workers).map(traits).collect(), is_changing }
    }
}

fn random_traits(rng: &mut fastrand::Rng) -> Traits {
    Traits { zone: rng.u8(0..ZONES), pool: rng.u8(0..POOLS), excludes_team: rng.u8(0..4) == 0 }
}

impl World {
    /// Takes one random action, and schedules the next.
    pub(super) fn operate(&mut self) {
        if !self.deployment.is_changing || !self.phase.injects_faults() {
            return;
        }

        let next_at = self.now + self.rng.u64(0..ACTION_INTERVAL_MAX);
        self.send(next_at, Message::Operate);

        let worker = self.rng.usize(0..self.setup.workers);
        let connector = self.rng.usize(0..self.names.connector_count());
        let task = task_unit(connector, self.rng.u32(0..MAX_TASKS));
        let pool = self.rng.u8(0..POOLS);
        let is_set = self.rng.bool();

        match self.rng.u8(0..9) {
            0 | 1 => self.request(PlacementRequest::Drain(worker, is_set)),
            2 => self.request(PlacementRequest::Drain(worker, false)),
            3 | 4 => self.request(PlacementRequest::Pin(task, Some(worker))),
            5 => self.request(PlacementRequest::Pin(task, None)),
            6 => self.request(PlacementRequest::Selector(connector, is_set.then_some(pool))),
            7 => {
                self.deployment.traits[worker] = random_traits(&mut self.rng);
                self.restart(worker);
            }
            _ => self.restart(worker),
        }
    }

    pub(super) fn request(&mut self, request: PlacementRequest) {
        self.stats.placement_requests += 1;
        self.store_record(Record::Config(ConfigRecord::Placement(request)));
    }

    fn restart(&mut self, worker: usize) {
        let index = self.processes.iter().position(|process| process.is_up() && process.worker == worker);

        if let Some(index) = index {
            self.shut_down(self.process_id(index), SHUTDOWN_MS);
        }
    }

    /// Ends one drain if all workers are drained, because no worker would remove the statuses of deleted connectors.
    pub(super) fn leave_one_worker_undrained(&mut self) {
        if self.true_state.placement.drains.len() == self.setup.workers {
            self.request(PlacementRequest::Drain(0, false));
        }
    }

    /// Sometimes chooses a drain of this process or a move of one of its tasks as the final change.
    pub(super) fn random_placement_change(&mut self, pid: ProcessId) -> Option<ExpectedEffect> {
        let process = &self.processes[pid.index];
        let state = &self.true_state;
        let worker = process.worker;

        if self.setup.mixed_plugins {
            return None;
        }

        let (request, units) = match self.rng.u8(0..6) {
            0 => {
                state.accepting_workers().find(|other| *other != worker)?;

                (PlacementRequest::Drain(worker, true), process.running.len())
            }
            1 => {
                let task = process.running.keys().copied().find(|unit| task_of(*unit).is_some())?;
                let target = state.eligible_workers(task).into_iter().find(|other| *other != worker)?;

                (PlacementRequest::Pin(task, Some(target)), 1)
            }
            _ => return None,
        };

        Some(ExpectedEffect { change: Change::Placement(request), units })
    }

    /// Returns whether the loss of this process would move all of its units and no others.
    pub(super) fn is_replaceable(&self, pid: ProcessId) -> bool {
        let process = &self.processes[pid.index];
        let mut after = self.true_state.clone();
        after.members.remove(&process.worker);

        after.accepting_workers().next().is_some()
            && process.running.keys().all(|unit| !after.eligible_workers(*unit).is_empty())
    }

    /// Returns the number of affected units that a new worker runs or was offered too early, or that had no worker before
    /// it joined. The latter may be gone again, because their connector generates new tasks once it runs.
    pub(super) fn units_taken_by_new_worker(&self) -> usize {
        let worker = self.setup.workers;
        let Some(process) = self.processes.iter().find(|it| it.is_up() && it.worker == worker) else { return 0 };
        let is_taken = |unit| process.running.contains_key(&unit) || self.true_state.eligible_workers(unit) == [worker];

        self.affected_units.keys().filter(|unit| is_taken(**unit) || self.reclaimed_units.contains(unit)).count()
    }

    /// Returns the number of units that a new worker must get at least.
    pub(super) fn share_of_new_worker(&self) -> usize {
        let members = self.true_state.accepting_workers().count() + 1;
        let wanted = self.true_state.all_wanted();
        let tasks = wanted.iter().filter(|(unit, _)| task_of(*unit).is_some()).count();

        if self.deployment.is_changing { 0 } else { tasks / members + (wanted.len() - tasks) / members }
    }
}
