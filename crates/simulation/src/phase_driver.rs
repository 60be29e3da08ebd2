//! Drives a history through its phases: faults, healing, an idle period in which no action is allowed, one deliberate
//! change, and a second idle period. The change must not move any unit unnecessarily.

use super::clock::{MS, Micros};
use super::messages::{ConditionalWrite, Message, ProcessId};
use super::names::{MAX_TASKS, connector_unit, task_of};
use super::phase::{Change, ExpectedEffect, Phase};
use super::world::World;

/// Interval between checks while the cluster heals.
const CHECK_INTERVAL: Micros = 50 * MS;

/// The minimum length of an idle period. It is long enough for all state about recent changes to expire.
const MIN_IDLE_TIME: Micros = 2_000 * MS;
/// A second minimum for an idle period, in fence timeouts. The longer minimum applies.
const MIN_IDLE_FENCE_TIMEOUTS: u64 = 3;

/// The number of fence timeouts after the last fault until frozen processes have resumed and late records have arrived.
const FAULT_AFTERMATH_FENCE_TIMEOUTS: u64 = 15;

/// The probe timeout, with a margin. Until it has passed, a worker can still be evicted for being unresponsive during
/// the faults.
const PROBE_TIMEOUT: Micros = 6_000 * MS;

/// The longest time that an evicted worker takes to rejoin, with a margin. Covers both its backoff and its wait for a
/// response from another member.
const MAX_REJOIN_DELAY: Micros = 62_000 * MS;

impl World {
    /// Ends the fault phase.
    pub(super) fn stop_faults(&mut self) {
        self.cut_until.clear();
        self.leave_one_worker_undrained();
        let started_at = self.now + PROBE_TIMEOUT.max(FAULT_AFTERMATH_FENCE_TIMEOUTS * self.fence_timeout());
        self.log_event(|_| "-- no more faults".into());
        self.phase = Phase::Healing { started_at, since: started_at };
        // Let the workers choose their own lease durations again. A fault may have set one so short that the lease
        // keeps expiring.
        self.processes.iter_mut().for_each(|process| process.override_lease_ms(None));
        self.send(self.now, Message::CheckPhase);
    }

    /// Returns the maximum time until all units run, once the faults have stopped and all members are present.
    fn recovery_timeout(&self) -> Micros {
        let longest_waits = (3 * self.profile.session_ms + self.profile.extension_ms) * MS;

        self.setup.recovery_timeout() + self.profile.return_delay + longest_waits
    }

    /// Records a control plane action. Any action during an idle period fails the history.
    pub(super) fn record_activity(&mut self, activity: &str) {
        self.last_action_at = self.now;
        if matches!(self.phase, Phase::Idle { .. }) {
            self.fail(|_| format!("not idle: {activity}"));
        }
    }

    pub(super) fn check_phase(&mut self) {
        match self.phase {
            Phase::Faults | Phase::Finished => {}
            Phase::Healing { started_at, since } => self.check_healing(started_at, since),
            Phase::Changing { since, expected } if expected.change.is_trouble() && self.now < since => {
                self.check_units_keep_running();
                self.send(self.now + CHECK_INTERVAL, Message::CheckPhase);
            }
            Phase::Changing { since, expected } => {
                let problem = self.first_unit_problem().or_else(|| self.first_membership_problem());
                let awaits_balance = expected.change == Change::Rebalance;
                let problem = problem.or_else(|| awaits_balance.then(|| self.first_worker_below_share())?);
                match problem {
                    Some(reason) if self.now > since + self.recovery_timeout() => {
                        self.fail(|world| {
                            format!("{:?}: does not heal: {reason}{}", expected.change, world.describe_waiting_units())
                        });
                    }
                    Some(_) => self.send(self.now + CHECK_INTERVAL, Message::CheckPhase),
                    None => self.check_change_effect(since, &expected),
                }
            }
            Phase::Idle { changed } => {
                if let Some(reason) = self.first_unit_problem().or_else(|| self.first_membership_problem()) {
                    return self.fail(|world| format!("not idle: {reason}{}", world.describe_waiting_units()));
                }
                self.check_state_size();
                self.check_balance();
                match changed {
                    true => self.phase = Phase::Finished,
                    false => self.make_random_change(),
                }
            }
        }
    }

    fn check_healing(&mut self, started_at: Micros, since: Micros) {
        if self.now < started_at {
            return self.send(started_at, Message::CheckPhase);
        }
        let unit_problem = self.first_unit_problem();
        if unit_problem.is_none() && self.stats.units_healed_ms == 0 {
            self.stats.units_healed_ms = self.now.saturating_sub(started_at) / MS;
        }
        // All workers that are not drained may have been evicted and may still be backing off.
        let has_no_members = self.processes.iter().all(|process| process.incarnation().is_none());
        let has_no_takers = has_no_members || self.true_state.accepting_workers().next().is_none();
        let awaits_rejoin = has_no_takers && self.now < started_at + MAX_REJOIN_DELAY;
        if awaits_rejoin {
            self.phase.members_changed(self.now);
        }
        match (unit_problem, self.first_membership_problem().or_else(|| self.first_worker_below_share())) {
            (None, None) => {
                self.stats.healed_ms = self.now.saturating_sub(started_at) / MS;
                self.enter_idle_phase(Phase::Idle { changed: false });
            }
            // The cluster may be busy because an evicted worker has only just rejoined.
            (Some(reason), _)
                if self.now > since + self.recovery_timeout() && !awaits_rejoin && !self.was_recently_active() =>
            {
                self.fail(|world| format!("does not heal: {reason}{}", world.describe_waiting_units()));
            }
            (None, Some(reason)) | (Some(_), Some(reason))
                if self.now > started_at + MAX_REJOIN_DELAY + self.recovery_timeout() =>
            {
                self.fail(|world| format!("does not heal: {reason}{}", world.describe_waiting_units()));
            }
            _ => self.send(self.now + CHECK_INTERVAL, Message::CheckPhase),
        }
    }

    fn enter_idle_phase(&mut self, idle_phase: Phase) {
        self.log_event(|_| "-- the cluster is healthy".into());
        self.phase = idle_phase;
        let idle_time = MIN_IDLE_TIME.max(MIN_IDLE_FENCE_TIMEOUTS * self.fence_timeout());
        self.send(self.now + idle_time, Message::CheckPhase);
    }

    /// Makes one random change, which must not disturb any unrelated unit.
    fn make_random_change(&mut self) {
        let Some(pid) = self.random_process() else { return self.fail(|_| "no worker is running".into()) };
        let is_replaceable = self.is_replaceable(pid);
        let connectors: Vec<usize> = self
            .true_state
            .connectors
            .iter()
            .filter_map(|(connector, state)| state.config.filter(|_| !state.stopped).map(|_| *connector))
            .filter(|connector| !self.has_no_worker(connector_unit(*connector)))
            .collect();
        let connector = connectors.get(self.rng.usize(0..connectors.len().max(1))).copied();
        let expect = |change, units| ExpectedEffect { change, units };
        let running_units = self.processes[pid.index].running.len();
        let worker = self.processes[pid.index].worker;
        let pick = self.rng.u8(0..if self.profile.tolerates_slowness(&self.setup) { 14 } else { 8 });
        let placement_change = self.random_placement_change(pid);
        let expected = placement_change.unwrap_or_else(|| match (pick, connector) {
            (0, _) if is_replaceable => expect(Change::Leave, running_units),
            (1, _) if is_replaceable => expect(Change::Crash, running_units),
            (2, Some(connector)) => {
                let tasks = self.true_state.connector(connector).wanted().tasks as usize;
                expect(Change::Delete, 1 + tasks)
            }
            (3, Some(connector)) => {
                let before = self.true_state.connector(connector).wanted().tasks;
                // Add one task, or go from the maximum back to one.
                let tasks = 1 + before % MAX_TASKS;
                self.desired_tasks.insert(connector, tasks);
                expect(Change::Tasks, tasks.max(before) as usize)
            }
            (8 | 9, _) => expect(Change::Outage, 0),
            (10 | 11, _) => expect(Change::SlowBrokers, 0),
            (12 | 13, _) => expect(Change::Pause, 0),
            (4 | 5, _) => {
                let tasks = self.rng.u32(1..=MAX_TASKS);
                let connector = self.names.add_connector();
                self.desired_tasks.insert(connector, tasks);
                expect(Change::Create, 1 + tasks as usize)
            }
            _ => expect(Change::Join, self.share_of_new_worker()),
        });
        self.log_event(|_| format!("-- {:?} (w{worker}, connector {connector:?})", expected.change));
        self.phase = Phase::Changing { since: self.now, expected };
        self.affected_units.clear();
        self.reclaimed_units.clear();
        self.stats.changes += 1;
        self.apply_change(expected.change, pid, connector);
        self.send(self.now + CHECK_INTERVAL, Message::CheckPhase);
    }

    fn apply_change(&mut self, change: Change, pid: ProcessId, connector: Option<usize>) {
        match (change, connector) {
            (Change::Join, _) => {
                let worker = self.setup.workers;
                self.should_run.push(true);
                self.send(self.now, Message::Boot(worker));
            }
            (Change::Leave, _) => {
                self.should_run[self.processes[pid.index].worker] = false;
                self.shut_down(pid, MAX_REJOIN_DELAY / MS);
            }
            (Change::Crash, _) => {
                self.should_run[self.processes[pid.index].worker] = false;
                self.terminate(pid.index, "crashes");
            }
            (Change::Create, _) => self.submit_write(pid, ConditionalWrite::Create(self.names.connector_count() - 1)),
            (Change::Delete, Some(connector)) => self.submit_write(pid, ConditionalWrite::Delete(connector)),
            (Change::Tasks, Some(connector)) => self.notify_task_count_changed(connector),
            (Change::Delete | Change::Tasks, None) | (Change::Rebalance, _) => {}
            (Change::Placement(request), _) => self.request(request),
            (Change::Outage | Change::SlowBrokers | Change::Pause, _) => {
                let since = self.start_trouble(change, pid);
                self.phase = Phase::Changing { since, expected: ExpectedEffect { change, units: 0 } };
            }
        }
    }

    /// Lets the workers even out the load if the change has made that necessary, and starts the last idle period.
    fn finish_change(&mut self) {
        if self.first_worker_below_share().is_none() {
            return self.enter_idle_phase(Phase::Idle { changed: true });
        }

        self.log_event(|_| "-- Rebalance".into());
        self.phase =
            Phase::Changing { since: self.now, expected: ExpectedEffect { change: Change::Rebalance, units: 0 } };
        self.affected_units.clear();
        self.stats.rebalances += 1;
        self.send(self.now + CHECK_INTERVAL, Message::CheckPhase);
    }

    fn check_change_effect(&mut self, since: Micros, expected: &ExpectedEffect) {
        let affected = self.affected_units.len();

        // With two starts, the first would have ended without a commit.
        let has_started_twice =
            self.affected_units.iter().any(|(unit, starts)| task_of(*unit).is_some() && *starts > 1);
        if has_started_twice && matches!(expected.change, Change::Placement(_) | Change::Rebalance) {
            return self.fail(|_| format!("{:?} started a task twice", expected.change));
        }

        if expected.change == Change::Rebalance {
            return self.enter_idle_phase(Phase::Idle { changed: true });
        }

        let taken = self.units_taken_by_new_worker();
        let expected = ExpectedEffect { units: expected.units.max(taken), ..*expected };

        if affected == expected.units {
            self.stats.conflicting_claims += usize::from(self.affected_units.values().any(|starts| *starts > 1));
            return self.finish_change();
        }
        // If fewer units than expected are affected, the change is still in progress.
        if affected < expected.units && self.now <= since + self.recovery_timeout() {
            return self.send(self.now + CHECK_INTERVAL, Message::CheckPhase);
        }
        self.fail(|_| format!("{:?} should affect {} units but affected {affected}", expected.change, expected.units));
    }
}
