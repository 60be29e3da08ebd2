//! Checks the invariants of the cluster at every step and at the end of a history.
//!
//! A unit is wanted if the config topic says that it should run. A process is misled while it reads from a stale
//! partition leader and cannot know that yet.

use std::collections::BTreeMap;

use super::log::TaskSet;
use super::messages::{CONFIG_SLOT, status_slot_of};
use super::names::{MAX_TASKS, UnitNumber, connector_of, connector_unit, task_of, task_unit};
use super::process::Process;
use super::world::World;
use connect_cluster::{Incarnation, MemberState, OwnershipRecord};

/// From this number of units on, a control plane may act on its previous assignment for a moment.
const THROTTLED_UNITS: usize = 100;

impl World {
    /// Checks mutual exclusion when a unit starts or regains its lease: no other process runs the unit, and all running
    /// tasks of its connector belong to the same task set.
    pub(super) fn check_mutual_exclusion(&mut self, unit: UnitNumber) {
        let (world, now) = (&*self, self.now);
        let active = |unit: UnitNumber| {
            world.processes.iter().filter_map(move |process| {
                let running = process.running.get(&unit).filter(|running| process.is_active(unit, running, now))?;
                (!world.may_have_stale_extension(process, unit)).then_some((process, running.task_set))
            })
        };
        let runners = active(unit).filter(|(process, _)| !world.is_overlap_excused(process, unit));
        let runners: Vec<String> =
            runners.map(|(process, _)| format!("w{}/{}", process.worker, process.generation)).collect();
        if runners.len() > 1 {
            return self.fail(|world| format!("two runners of {}: {}", world.names.name(unit), runners.join(" and ")));
        }
        if task_of(unit).is_none() {
            return;
        }
        // Ignore misled processes. Here that includes a process that is misled only about the config topic, because the
        // current task set comes from that topic.
        let active_sets = |unit: UnitNumber| {
            let misled = move |process| world.is_misled(process, &[CONFIG_SLOT, status_slot_of(unit)]);
            active(unit).filter(move |(process, _)| !misled(process)).map(|(_, task_set)| task_set)
        };
        let tasks = (0..MAX_TASKS).map(|task| task_unit(connector_of(unit), task));
        let mut sets: Vec<i64> = tasks.flat_map(active_sets).collect();
        sets.sort_unstable();
        sets.dedup();
        if sets.len() > 1 {
            self.fail(|_| format!("two sets of connector {} run at the same time: {sets:?}", connector_of(unit)));
        }
    }

    /// Checks that a process does not claim a unit if the last record that it has read names a live member as the
    /// holder. Membership is taken from the true state of the topic, even if the claimant has not read that far. An
    /// evicted incarnation does not count as live, even if a late record has made it a member again.
    pub(super) fn check_claim(&mut self, index: usize, unit: UnitNumber) {
        let process = &self.processes[index];
        let own = process.incarnation();
        let holder = process.last_read.get(&unit).and_then(OwnershipRecord::holder).map(|held| held.incarnation);
        if process.has_ignored_records || self.is_misled(process, &[CONFIG_SLOT]) {
            return;
        }
        let is_live = |incarnation: &Incarnation| {
            self.true_state.has_incarnation(*incarnation) && !self.ended_incarnations.contains(incarnation)
        };
        if let Some(incarnation) = holder.filter(|incarnation| holder != own && is_live(incarnation)) {
            let worker = process.worker;
            self.fail(|world| {
                format!("w{worker} claims {} from a live holder (incarnation {incarnation})", world.names.name(unit))
            });
        }
    }

    /// Checks that a process prepares a unit only if the last record that it has read is its own claim.
    pub(super) fn check_prepared(&mut self, index: usize, unit: UnitNumber, claim: u64) {
        let process = &self.processes[index];
        let (own, holder) = (process.incarnation(), process.last_read.get(&unit).and_then(OwnershipRecord::holder));
        let is_held = holder.is_some_and(|held| Some(held.incarnation) == own && held.claim == claim);
        if !is_held && !process.has_ignored_records {
            let worker = process.worker;
            self.fail(|world| format!("w{worker} prepares {}, which it does not hold", world.names.name(unit)));
        }
    }

    /// Checks that a unit starts only where the drains, labels and pins that the process has read allow it.
    pub(super) fn check_start(&mut self, index: usize, unit: UnitNumber) {
        let process = &self.processes[index];
        let is_assignment_current = process.plane.as_ref().is_some_and(|it| it.state_size().units < THROTTLED_UNITS);

        if is_assignment_current && !process.fold.may_stay_on(unit, process.worker) {
            let worker = process.worker;
            self.fail(|world| format!("w{worker} starts {}, which belongs elsewhere", world.names.name(unit)));
        }
    }

    /// Checks that a graceful stop has a reason: the unit has changed or belongs elsewhere, its worker is leaving, its
    /// worker lacks the plugin, or a new member needs units.
    pub(super) fn check_stop(&mut self, index: usize, unit: UnitNumber) {
        let process = &self.processes[index];
        let Some(running) = process.running.get(&unit) else { return };
        let has_changed = process.fold.wanted(unit) != Some(running.task_set);
        let is_rebalancing = process.fold.members.iter().any(|(worker, member)| {
            *worker != process.worker && !member.settled && member.state == MemberState::Joined
        });
        let lacks_plugin = self.setup.lacks_plugin(process.worker, connector_of(unit));
        let may_stay = process.fold.may_stay_on(unit, process.worker);
        if !has_changed && !process.leaving && !is_rebalancing && !lacks_plugin && may_stay {
            let worker = process.worker;
            self.fail(|world| format!("w{worker} stops {} without a reason", world.names.name(unit)));
        }
    }

    /// Checks that a task set is written for the current configuration, and not by an evicted worker.
    pub(super) fn check_task_set(
        &mut self,
        connector: usize,
        task_set: TaskSet,
        worker: usize,
        incarnation: Incarnation,
    ) {
        let state = self.true_state.connector(connector);
        let is_for_current_config =
            state.config.is_some_and(|(offset, _)| offset == task_set.for_config_offset) && !state.stopped;
        let is_evicted_writer =
            self.evicted_incarnations.contains(&incarnation) && !self.true_state.is_member(worker, incarnation);
        if !is_for_current_config || is_evicted_writer {
            self.fail(|_| {
                format!(
                    "zombie task write: w{worker} (incarnation {incarnation}) writes {task_set:?} for connector \
                     {connector}"
                )
            });
        }
    }

    /// Checks that a reader at the end of the config topic has built the true state from the records despite
    /// compaction, and that no accepted write is missing.
    pub(super) fn check_fold(&mut self, index: usize) {
        let process = &self.processes[index];
        let (fold, truth) = (&process.fold, &self.true_state);
        if fold.members != truth.members || fold.connectors != truth.connectors || fold.placement != truth.placement {
            let (worker, fold) = (process.worker, process.fold.clone());
            return self.fail(|world| format!("w{worker} reads {fold:?} instead of {:?}", world.true_state));
        }
        let lost = self.true_state.connectors.iter().find_map(|(connector, state)| {
            let ((_, value), accepted) = (state.config?, *self.accepted_updates.get(connector)?);
            (value != accepted).then_some((*connector, value, accepted))
        });
        if let Some((connector, value, accepted)) = lost {
            self.fail(|_| {
                format!("a write to connector {connector} is lost: {accepted} were accepted, but {value} are stored")
            });
        }
    }

    /// Returns whether any control plane has acted recently.
    pub(super) fn was_recently_active(&self) -> bool {
        self.now < self.last_action_at + self.fence_timeout() / 2
    }

    /// Describes the first unit that is not in its desired state, if any.
    pub(super) fn first_unit_problem(&self) -> Option<String> {
        // Conflicting claims may still be in flight.
        if self.was_recently_active() {
            return Some("the cluster is still active".into());
        }
        let mut runs: BTreeMap<UnitNumber, (i64, usize)> = BTreeMap::new();
        for process in &self.processes {
            for (unit, running) in &process.running {
                if self.true_state.wanted(*unit).is_some() && !self.true_state.may_stay_on(*unit, process.worker) {
                    return Some(format!(
                        "{} runs on w{}, but belongs elsewhere",
                        self.names.name(*unit),
                        process.worker
                    ));
                }

                let idle = running.suspended || running.stopping || !process.is_active(*unit, running, self.now);
                let (_, run_count) = runs.entry(*unit).or_insert((running.task_set, 0));
                // A suspended or stopping run counts twice, so that it fails the check.
                *run_count += 1 + usize::from(idle);
            }
        }
        let wanted = self.true_state.all_wanted();
        for (unit, task_set) in &wanted {
            match runs.remove(unit) {
                Some((running_set, 1)) if running_set == *task_set => {}
                Some((running_set, _)) => {
                    return Some(format!(
                        "{} should run once for set {task_set}, but has an extra, idle or outdated run \
                         (set {running_set})",
                        self.names.name(*unit)
                    ));
                }
                None if self.has_no_worker(*unit) => {}
                None => return Some(format!("{} of set {task_set} does not run", self.names.name(*unit))),
            }
        }
        if let Some((unit, _)) = runs.first_key_value() {
            return Some(format!("{} is running but is not wanted", self.names.name(*unit)));
        }
        let is_orphan = |unit: UnitNumber| self.true_state.wanted(unit).is_none();
        let orphan =
            self.ownership_records.iter().find(|(unit, last)| **last != OwnershipRecord::Empty && is_orphan(**unit));
        if let Some((unit, last)) = orphan {
            return Some(format!("orphaned status of {}: {last:?}", self.names.name(*unit)));
        }
        self.true_state.connectors.iter().find_map(|(connector, state)| {
            let (for_config_offset, _) =
                state.config.filter(|_| !state.stopped && !self.has_no_worker(connector_unit(*connector)))?;
            let tasks = self.desired_tasks.get(connector).copied().unwrap_or(1);
            match state.task_set {
                Some((_, task_set)) if (task_set.count, task_set.for_config_offset) == (tasks, for_config_offset) => {
                    None
                }
                task_set => Some(format!(
                    "connector {connector} has task set {task_set:?}; expected {tasks} tasks for the configuration at \
                     offset {for_config_offset}"
                )),
            }
        })
    }

    /// Returns whether workers accept units, but none of them may run this one.
    pub(super) fn has_no_worker(&self, unit: UnitNumber) -> bool {
        self.true_state.accepting_workers().next().is_some() && self.true_state.eligible_workers(unit).is_empty()
    }

    /// Describes the first difference between the expected and actual members, if any.
    pub(super) fn first_membership_problem(&self) -> Option<String> {
        for worker in (0..self.should_run.len()).filter(|worker| self.should_run[*worker]) {
            let mut up = self.processes.iter().filter(|process| process.is_up() && process.worker == worker);
            let (Some(process), None) = (up.next(), up.next()) else {
                return Some(format!("w{worker} does not run exactly once"));
            };
            let incarnation = process.incarnation();
            let is_drained = self.true_state.placement.drains.contains(&worker);
            let state = if is_drained { MemberState::Drained } else { MemberState::Joined };

            match self.true_state.members.get(&worker) {
                Some(member) if Some(member.incarnation) == incarnation && member.settled && member.state == state => {}
                member => {
                    return Some(format!(
                        "w{worker} (incarnation {incarnation:?}) is not a settled member: {member:?}"
                    ));
                }
            }
        }
        let gone = |worker: &usize| !self.should_run.get(*worker).is_some_and(|should_run| *should_run);
        if let Some(worker) = self.true_state.members.keys().find(|worker| gone(worker)) {
            return Some(format!("w{worker} is gone but is still a member"));
        }
        // Units may still be moving to a worker that has their plugin. Two of every three workers have each plugin.
        self.processes.iter().find_map(|process| {
            let lacks_plugin = |unit: &&UnitNumber| self.setup.lacks_plugin(process.worker, connector_of(**unit));
            let unit = process.running.keys().find(lacks_plugin)?;
            Some(format!("w{} runs {} but lacks its plugin", process.worker, self.names.name(*unit)))
        })
    }

    /// Describes the first worker that is going to take units from the others, if any.
    pub(super) fn first_worker_below_share(&self) -> Option<String> {
        let process = self.processes.iter().find(|it| it.plane.as_ref().is_some_and(|plane| plane.is_below_share()))?;

        Some(format!("w{} has less than its share", process.worker))
    }

    /// Checks, independently of the control plane, that each worker runs at least three fifths of the mean number of
    /// connectors and of tasks. That is as much as a worker is content with if the units have returned to it.
    pub(super) fn check_balance(&mut self) {
        let placement = &self.true_state.placement;
        if self.deployment.is_changing || self.setup.mixed_plugins || !placement.pins.is_empty() {
            return;
        }

        let workers: Vec<usize> = self.true_state.accepting_workers().collect();
        let wanted = self.true_state.all_wanted();

        for counts_tasks in [false, true] {
            let is_counted = |unit: &UnitNumber| task_of(*unit).is_some() == counts_tasks;
            let mean = wanted.iter().filter(|(unit, _)| is_counted(unit)).count() / workers.len().max(1);
            let is_underloaded = |process: &&Process| {
                let load = process.running.keys().filter(|unit| is_counted(unit)).count();

                workers.contains(&process.worker) && self.switches.rebalances(process.worker) && 5 * load < 3 * mean
            };

            if let Some(worker) = self.processes.iter().filter(|it| it.is_up()).find(is_underloaded).map(|it| it.worker)
            {
                return self.fail(|_| format!("the load is uneven: w{worker} runs too few units"));
            }
        }
    }

    /// Checks that each control plane's memory is bounded by the number of units and members.
    pub(super) fn check_state_size(&mut self) {
        let (wanted, members) = (self.true_state.all_wanted().len(), self.true_state.members.len());
        let oversized = self.processes.iter().find_map(|process| {
            let size = process.plane.as_ref()?.state_size();
            let bounded = size.units == wanted
                && size.sets <= wanted
                && size.indexed <= 6 * wanted
                && size.appends == 0
                && size.watched <= members;
            (!bounded).then_some((process.worker, size))
        });
        if let Some((worker, size)) = oversized {
            self.fail(|_| format!("w{worker} keeps too much state for {wanted} units and {members} members: {size:?}"));
        }
    }
}
