//! Simulates an operator who labels and drains workers, moves tasks, and rolls upgrades out and back, while the faults
//! go on.

use super::clock::{MS, Micros};
use super::fault_profile::FaultProfile;
use super::log::ConfigRecord;
use super::messages::{Message, ProcessId, Record};
use super::names::{MAX_TASKS, task_of, task_unit};
use super::phase::{Change, ExpectedEffect};
use super::placement::{POOLS, PlacementRequest, Traits};
use super::setup::{OperatorActivity, SimulationSetup};
use super::version::Version;
use super::world::World;

/// The longest time between two of the operator's actions.
const ACTION_INTERVAL_MAX: Micros = 1_200 * MS;

/// The time that a worker has to shut down for a restart.
const SHUTDOWN_MS: u64 = 8_000;

const ZONES: u8 = 3;

/// What each worker starts with next, by worker number.
pub(super) struct Deployment {
    pub(super) versions: Vec<Version>,
    traits: Vec<Traits>,
    has_profiles: bool,
    /// Whether the operator does anything in this history.
    pub(super) is_changing: bool,
    /// The version that the operator is rolling out.
    target_version: Version,
}

impl Deployment {
    pub(super) fn random(rng: &mut fastrand::Rng, setup: &SimulationSetup, profile: &FaultProfile) -> Self {
        let may_change = setup.operator == OperatorActivity::Sometimes && !setup.mixed_plugins;
        let is_changing = setup.operator == OperatorActivity::Always || (may_change && rng.bool());

        // An old worker that joined as the final change would switch profiles off, which can move any unit.
        let has_profiles = setup.operator != OperatorActivity::NoProfiles;
        let is_old = |worker| profile.starts_with_old_version(worker) && (worker < setup.workers || !has_profiles);

        let old_version = if is_changing { Version::Previous } else { Version::WithFixedLeases };
        let version = |worker| if is_old(worker) { old_version } else { Version::Current };
        let traits = |_| if is_changing { random_traits(rng) } else { Traits::default() };

        Deployment {
            versions: (0..=setup.workers).map(version).collect(),
            traits: (0..=setup.workers).map(traits).collect(),
            has_profiles,
            is_changing,
            target_version: Version::Current,
        }
    }

    /// Returns the traits that the worker's next process publishes.
    pub(super) fn traits_of(&self, worker: usize) -> Option<Traits> {
        (self.has_profiles && !self.versions[worker].is_old()).then_some(self.traits[worker])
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

        match self.rng.u8(0..10) {
            0 | 1 => self.request(PlacementRequest::Drain(worker, is_set)),
            2 => self.request(PlacementRequest::Drain(worker, false)),
            3 | 4 => self.request(PlacementRequest::Pin(task, Some(worker))),
            5 => self.request(PlacementRequest::Pin(task, None)),
            6 => self.request(PlacementRequest::Selector(connector, is_set.then_some(pool))),
            7 => {
                self.deployment.traits[worker] = random_traits(&mut self.rng);
                self.restart(worker);
            }
            _ => self.continue_rollout(),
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

    /// Restarts the next worker with the target version. Once all workers have it, the operator may turn back.
    fn continue_rollout(&mut self) {
        // An older version may join only a group that had one recently.
        if !self.profile.has_old_versions() {
            return;
        }

        let target = self.deployment.target_version;

        match self.deployment.versions[..self.setup.workers].iter().position(|version| *version != target) {
            Some(worker) => {
                self.log_event(|_| format!("-- w{worker} gets version {target:?}"));
                self.stats.version_changes += 1;
                self.deployment.versions[worker] = target;
                self.restart(worker);
            }
            None if target.is_old() => self.deployment.target_version = Version::Current,
            None if self.rng.bool() => self.deployment.target_version = Version::Previous,
            None => {}
        }
    }

    /// Ends one drain if all workers are drained, because no worker would remove the statuses of deleted connectors.
    pub(super) fn leave_one_worker_undrained(&mut self) {
        if self.true_state.placement.drains.len() == self.setup.workers {
            self.request(PlacementRequest::Drain(0, false));
        }
    }

    /// An old process with the id of a drained worker does not exit by itself. It takes the drain for a shutdown, and
    /// waits for that to end.
    pub(super) fn stop_old_duplicates_of_drained_workers(&mut self) {
        for index in 0..self.processes.len() {
            let process = &self.processes[index];
            let is_drained = self.true_state.placement.drains.contains(&process.worker);
            let process_count = self.processes.iter().filter(|it| it.is_up() && it.worker == process.worker).count();

            if process.is_up() && process.version.is_old() && is_drained && process_count > 1 {
                self.terminate(index, "is stopped as a duplicate");
            }
        }
    }

    /// Sometimes chooses a drain of this process or a move of one of its tasks as the final change.
    pub(super) fn random_placement_change(&mut self, pid: ProcessId) -> Option<ExpectedEffect> {
        let process = &self.processes[pid.index];
        let state = &self.true_state;
        let worker = process.worker;

        if process.traits.is_none() || self.setup.mixed_plugins {
            return None;
        }

        let (request, units) = match self.rng.u8(0..6) {
            0 => {
                state.accepting_workers().find(|other| *other != worker)?;

                (PlacementRequest::Drain(worker, true), process.running.len())
            }
            1 if state.uses_profiles() => {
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
            && after.uses_profiles() == self.true_state.uses_profiles()
            && process.running.keys().all(|unit| !after.eligible_workers(*unit).is_empty())
    }

    /// Returns the number of affected units that a new worker runs, or that had no worker before it joined. The latter
    /// may be gone again, because their connector generates new tasks once it runs.
    pub(super) fn units_taken_by_new_worker(&self) -> usize {
        let worker = self.setup.workers;
        let Some(process) = self.processes.iter().find(|it| it.is_up() && it.worker == worker) else { return 0 };
        let is_taken = |unit| process.running.contains_key(&unit) || self.true_state.eligible_workers(unit) == [worker];

        self.affected_units.keys().filter(|unit| is_taken(**unit)).count()
    }

    /// Returns the number of units that a new worker must get at least.
    pub(super) fn share_of_new_worker(&self) -> usize {
        let members = self.true_state.accepting_workers().count() + 1;
        let wanted = self.true_state.all_wanted();
        let tasks = wanted.iter().filter(|(unit, _)| task_of(*unit).is_some()).count();

        match self.true_state.uses_profiles() {
            false => wanted.len() / members,
            true if self.deployment.is_changing => 0,
            true => tasks / members + (wanted.len() - tasks) / members,
        }
    }
}
