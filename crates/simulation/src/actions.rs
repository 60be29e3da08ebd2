//! Executes the actions that a simulated worker's control plane requests, and simulates the units that the worker's
//! process runs.

use std::sync::Arc;

use super::clock::MS;
use super::log::{ConfigRecord, MemberRecord, StatusRecord, TaskSet};
use super::messages::{CONFIG_SLOT, ConditionalWrite, Message, ProcessId, ProcessMessage, Record, Transaction};
use super::names::{UnitNumber, connector_of, connector_unit, partition_of, task_of, worker_number};
use super::process::RunningUnit;
use super::world::World;
use connect_cluster::{
    Action, AppendFailure, Event, Incarnation, MemberState, Nonce, OwnershipRecord, Token, WorkerId,
};

/// Delay before rechecking a stopping unit that has a status write in flight, and before a connector retries writing
/// its task set.
const RETRY_DELAY: u64 = 50 * MS;

impl World {
    /// Returns the number of a unit named by a control plane. An unknown name fails the history.
    fn unit_number(&mut self, name: &str) -> UnitNumber {
        let number = self.names.number(name);
        if number.is_none() {
            self.fail(|_| format!("no such unit: {name}"));
        }
        number.unwrap_or_default()
    }

    pub(super) fn execute_action(&mut self, index: usize, action: Action) {
        let pid = self.process_id(index);
        match action {
            Action::FetchEndOffsets { token } => {
                let at = self.arrival_time();
                let failed = self.chance(self.profile.append_failure_rate);
                let message = match failed {
                    true => Message::To(pid, ProcessMessage::Event(Event::EndOffsetsFailed { token })),
                    false => Message::FetchEndOffsets(pid, token),
                };
                self.send(at, message);
            }
            Action::CheckJavaGroup => {
                let at = self.arrival_time();
                self.send(at, Message::To(pid, ProcessMessage::Event(Event::JavaGroup { live: false })));
            }
            Action::Probe { worker, incarnation, nonce, via } => {
                let at = self.arrival_time();
                self.send(at, Message::Probe { from: pid, worker, incarnation, nonce, via });
            }
            Action::RequestPromise { token, request, .. } => {
                let at = self.arrival_time();
                self.send(at, Message::RequestPromise(pid, token, request));
            }
            Action::AppendHorizon(horizon) => {
                let record = Record::Config(ConfigRecord::Horizon(horizon));
                self.append(pid, record, ProcessMessage::Event(Event::Tick), ProcessMessage::Event(Event::Tick));
            }
            Action::AppendJoined { .. }
            | Action::AppendDraining { .. }
            | Action::AppendSettled { .. }
            | Action::AppendMemberTombstone { .. } => self.write_own_member_record(pid, &action),
            Action::AppendLease { incarnation, nonce, lease_ms } => {
                // This is no activity, because it requires no reaction and may also happen in an idle cluster.
                let record = self.member_record(pid, nonce, Some(incarnation), lease_ms);
                self.rewrite_member_record(pid, record);
            }
            Action::AppendOffer { incarnation, nonce, lease_ms, settled } => {
                self.record_activity("publishes its offer");

                let record = self.member_record(pid, nonce, Some(incarnation), lease_ms);
                self.rewrite_member_record(pid, MemberRecord { settled, ..record });
            }
            Action::AppendNotice(notice) => self.append_notice(pid, notice),
            Action::AppendWriteCheck { token, partition } => {
                self.record_activity("writes a write check");

                let record = match partition {
                    Some(partition) => Record::StatusCheck(partition as usize),
                    None => Record::Config(ConfigRecord::TestWrite),
                };
                let stored = ProcessMessage::Event(Event::Appended { token });
                self.append(pid, record, stored, ProcessMessage::Event(unacknowledged(token)));
            }
            Action::ForeignOwnershipRecords { unit, config_offset, .. }
                if !self.is_misled(&self.processes[index], &[CONFIG_SLOT]) =>
            {
                self.fail(|_| {
                    format!(
                        "the status of {unit} was wrongly treated as coming from another cluster; it refers to offset \
                         {config_offset}"
                    )
                });
            }
            Action::ForeignOwnershipRecords { .. } => self.processes[index].has_ignored_records = true,
            Action::EvictMember { token, worker, incarnation } => self.evict(pid, token, &worker, incarnation),
            Action::WriteClaim { token, unit, fields, .. } => {
                let is_reclaimed = self.processes[index].plane.as_ref().is_some_and(|plane| plane.is_reclaiming(&unit));
                let unit = self.unit_number(&unit);
                self.reclaimed_units.extend(is_reclaimed.then_some(unit));
                self.check_claim(index, unit);
                self.processes[index].observations.record_claim(unit, fields.claim);
                self.append_status(pid, unit, OwnershipRecord::ConnectNode(fields), token);
            }
            Action::WriteRelease { token, unit, fields, .. } => {
                let unit = self.unit_number(&unit);
                // If a test has disabled repeated releases, acknowledge a repetition without writing it.
                if !self.switches.repeated_release() && !self.processes[index].released.insert((unit, fields.claim)) {
                    let at = self.arrival_time();
                    return self.send(at, Message::To(pid, ProcessMessage::Event(Event::Appended { token })));
                }
                self.append_status(pid, unit, OwnershipRecord::ConnectNode(fields), token);
            }
            Action::WriteTombstone { token, unit, .. } => {
                let unit = self.unit_number(&unit);
                self.append_status(pid, unit, OwnershipRecord::Empty, token);
            }
            Action::PrepareUnit { unit, claim } => {
                let unit = self.unit_number(&unit);
                self.check_prepared(index, unit, claim);
            }
            Action::StartUnit { unit, claim } => self.start_unit(pid, &unit.name, unit.task_set, claim),
            Action::StopUnit { unit, claim, hard } => self.stop_unit(pid, &unit, claim, hard),
            Action::SuspendUnit { unit, .. } => self.set_unit_suspended(index, &unit, true),
            Action::ResumeUnit { unit, .. } => self.set_unit_suspended(index, &unit, false),
            Action::Joined { incarnation } => self.on_joined(index, incarnation),
            Action::Left => self.terminate(index, "has left"),
            Action::Exit { reason } => self.terminate(index, &format!("exits: {reason}")),
        }
    }

    fn on_joined(&mut self, index: usize, incarnation: Incarnation) {
        self.phase.members_changed(self.now);

        if !self.processes[index].incarnations.insert(incarnation) {
            self.fail(|_| format!("the ended incarnation {incarnation} is in use again"));
        }
    }

    pub(super) fn member_record(
        &self,
        pid: ProcessId,
        nonce: Nonce,
        incarnation: Option<Incarnation>,
        lease_ms: u64,
    ) -> MemberRecord {
        let process = &self.processes[pid.index];

        MemberRecord {
            nonce,
            incarnation,
            state: process.plane.as_ref().map_or(MemberState::Joined, |plane| plane.offer().state()),
            // A member is settled once it has received its share of the units. Only the record with which a worker
            // joins, which has no incarnation yet, says that it is not settled.
            settled: incarnation.is_some(),
            lease_ms,
            extension_ms: self.profile.extension_ms,
            isolation_ms: self.profile.isolation_ms,
            address: process.address,
            confirms: None,
            traits: process.traits,
        }
    }

    fn write_own_member_record(&mut self, pid: ProcessId, action: &Action) {
        let worker = self.processes[pid.index].worker;
        let record = |nonce, incarnation, lease_ms| self.member_record(pid, nonce, incarnation, lease_ms);
        let with_value = |record| ConfigRecord::Worker(worker, Some(record));

        let (token, record) = match *action {
            Action::AppendJoined { token, nonce, lease_ms, ref confirms } => {
                let record = MemberRecord { confirms: confirms.iter().max().copied(), ..record(nonce, None, lease_ms) };
                self.processes[pid.index].nonces.push(nonce);
                self.hide_join(pid);

                (token, with_value(record))
            }
            Action::AppendDraining { token, incarnation, nonce, lease_ms } => {
                let record = record(nonce, Some(incarnation), lease_ms);

                (token, with_value(MemberRecord { state: MemberState::Draining, ..record }))
            }
            Action::AppendSettled { token, incarnation, nonce, lease_ms } => {
                (token, with_value(record(nonce, Some(incarnation), lease_ms)))
            }
            Action::AppendMemberTombstone { token, incarnation } => (token, ConfigRecord::Left(worker, incarnation)),
            // The caller passes no other actions.
            _ => return,
        };

        self.append_member(pid, token, record);
    }

    /// Writes a member's new lease duration or offer.
    fn rewrite_member_record(&mut self, pid: ProcessId, record: MemberRecord) {
        let record = Record::Config(ConfigRecord::Worker(self.processes[pid.index].worker, Some(record)));
        // The control plane expects no result, so deliver a harmless tick instead.
        self.append(pid, record, ProcessMessage::Event(Event::Tick), ProcessMessage::Event(Event::Tick));
    }

    fn append_member(&mut self, pid: ProcessId, token: Token, record: ConfigRecord) {
        self.record_activity("writes a membership record");
        let record = Record::Config(record);
        // Sometimes acknowledge the record before it becomes readable, as Kafka does while an earlier transaction is
        // still open.
        if self.chance(self.profile.append_failure_rate / 2) {
            let (at, stored_at) =
                (self.arrival_time(), self.arrival_time() + self.rng.u64(0..=2 * self.fence_timeout()));
            self.send(at, Message::To(pid, ProcessMessage::Event(Event::Appended { token })));
            return self.send(stored_at.max(at), Message::Append(record, None));
        }
        self.append(
            pid,
            record,
            ProcessMessage::Event(Event::Appended { token }),
            ProcessMessage::Event(unacknowledged(token)),
        );
    }

    fn append_status(&mut self, pid: ProcessId, unit: UnitNumber, ownership: OwnershipRecord, token: Token) {
        self.record_activity("writes an ownership record");
        self.forbid_during_trouble("writes an ownership record");
        self.processes[pid.index].observations.record_write(unit, token);
        let record = Record::Status(StatusRecord { unit, ownership });
        self.append(
            pid,
            record,
            ProcessMessage::Event(Event::Appended { token }),
            ProcessMessage::Event(unacknowledged(token)),
        );
    }

    fn evict(&mut self, pid: ProcessId, token: Token, victim: &WorkerId, incarnation: Incarnation) {
        self.record_activity("evicts");
        self.forbid_during_trouble("evicts another");
        let process = &self.processes[pid.index];
        let (Some(victim), Some(own_incarnation)) = (worker_number(victim), process.incarnation()) else {
            return self.fail(|_| "an eviction must come from a member and target a known worker".into());
        };
        let write = ConditionalWrite::Evict { token, worker: process.worker, own_incarnation, victim, incarnation };
        self.send(self.now, Message::To(pid, ProcessMessage::Begin(Transaction::new(pid, write))));
    }

    /// Appends a record. With fault injection, the record or its acknowledgement may be lost, or the record may be
    /// stored after its writer has given up.
    pub(super) fn append(
        &mut self,
        pid: ProcessId,
        record: Record,
        on_stored: ProcessMessage,
        on_lost: ProcessMessage,
    ) {
        if !self.chance(self.profile.append_failure_rate) {
            let at = self.broker_arrival_time(pid);
            return self.send(at, Message::Append(record, Some((pid, on_stored))));
        }
        let at = self.arrival_time();
        self.send(at, Message::To(pid, on_lost));
        if self.rng.u8(0..3) > 0 {
            let delay = self.rng.u64(0..=5 * self.fence_timeout());
            let at = self.arrival_time() + if self.rng.bool() { delay } else { 0 };
            self.send(at, Message::Append(record, None));
        }
    }

    fn start_unit(&mut self, pid: ProcessId, name: &Arc<str>, task_set: i64, claim: u64) {
        self.record_activity("starts a unit");
        self.stats.starts += 1;
        let unit = self.unit_number(name);
        *self.affected_units.entry(unit).or_default() += 1;
        let running = RunningUnit {
            claim,
            task_set,
            revoked: false,
            suspended: false,
            stopping: false,
            ended: false,
            writes: 0,
            report_number: 0,
        };
        if self.processes[pid.index].running.insert(unit, running).is_some() {
            return self.fail(|_| format!("{name} was started on a worker where it is still running"));
        }
        self.check_mutual_exclusion(unit);
        self.check_start(pid.index, unit);
        self.write_running_status(pid, unit);
        if task_of(unit).is_none() {
            self.schedule_task_report(pid, connector_of(unit), claim);
        }
    }

    fn stop_unit(&mut self, pid: ProcessId, name: &Arc<str>, claim: u64, hard: bool) {
        self.record_activity("stops a unit");
        self.stats.stops += 1;
        let unit = self.unit_number(name);
        self.affected_units.entry(unit).or_default();
        if !hard {
            self.check_stop(pid.index, unit);
        }
        let Some(running) = self.processes[pid.index].running.get_mut(&unit).filter(|running| running.claim == claim)
        else {
            return self.fail(|_| format!("a stop was requested for {name}, which does not run under claim {claim}"));
        };
        (running.stopping, running.ended) = (true, false);
        running.revoked |= hard;
        let at = self.arrival_time();
        self.send(at, Message::To(pid, ProcessMessage::Stopped(unit, claim)));
    }

    /// Handles a unit whose plugin code has finished. The control plane is notified once the unit has no status write
    /// in flight.
    pub(super) fn unit_stopped(&mut self, pid: ProcessId, unit: UnitNumber, claim: u64) {
        let process = &mut self.processes[pid.index];
        let Some(running) = process.running.get(&unit).filter(|running| running.claim == claim) else { return };
        if running.writes > 0 {
            return self.send(self.now + RETRY_DELAY, Message::To(pid, ProcessMessage::Stopped(unit, claim)));
        }
        process.running.remove(&unit);
        let unit = self.names.name(unit).clone();
        self.step(pid.index, Event::UnitStopped { unit, claim });
    }

    fn set_unit_suspended(&mut self, index: usize, name: &Arc<str>, suspended: bool) {
        self.record_activity("suspends or resumes a unit");
        self.stats.suspensions += usize::from(suspended);
        let unit = self.unit_number(name);
        if let Some(running) = self.processes[index].running.get_mut(&unit) {
            running.suspended = suspended;
        }
    }

    /// Writes a status record for a running unit, under the unit's claim.
    pub(super) fn write_running_status(&mut self, pid: ProcessId, unit: UnitNumber) {
        let name = self.names.name(unit).clone();
        let now = self.now;
        let write_id = self.next_status_write_id;
        let process = &mut self.processes[pid.index];
        let Some(fields) = process.plane.as_ref().and_then(|plane| plane.ownership_fields(&name)) else { return };
        let local = process.local_time(now);
        let Some(running) = process.running.get_mut(&unit).filter(|running| !running.suspended) else { return };
        running.writes += 1;
        process.unit_status_writes.insert(write_id, local);
        self.next_status_write_id += 1;
        let record = Record::Status(StatusRecord { unit, ownership: OwnershipRecord::ConnectNode(fields) });
        self.append(
            pid,
            record,
            ProcessMessage::Written(unit, write_id),
            ProcessMessage::WriteAbandoned(unit, write_id),
        );
        // Report the write to the control plane, so that the lease expires if the write stays unacknowledged. This is
        // stricter than a real worker, in that it treats a status write like a config topic write.
        self.send(now, Message::To(pid, ProcessMessage::OldestAppend));
    }

    pub(super) fn status_write_abandoned(&mut self, pid: ProcessId, unit: UnitNumber, write_id: u64) {
        if let Some(since) = self.processes[pid.index].unit_status_writes.get(&write_id).copied() {
            let partition = Some(partition_of(unit) as i32);
            self.step(pid.index, Event::WriteAbandoned { partition, since });
        }
        self.status_write_finished(pid, unit, write_id);
    }

    pub(super) fn status_write_finished(&mut self, pid: ProcessId, unit: UnitNumber, write_id: u64) {
        let process = &mut self.processes[pid.index];
        process.unit_status_writes.remove(&write_id);
        if let Some(running) = process.running.get_mut(&unit) {
            running.writes = running.writes.saturating_sub(1);
        }
        self.report_oldest_append(pid.index);
    }

    pub(super) fn report_oldest_append(&mut self, index: usize) {
        let process = &mut self.processes[index];
        let oldest = process.unit_status_writes.first_key_value().map(|(_, since)| *since);
        if process.reported_oldest_append != oldest {
            process.reported_oldest_append = oldest;
            self.step(index, Event::OldestAppend(oldest));
        }
    }

    /// Makes a connector that runs in this process report its tasks again, after its configuration or target state has
    /// changed.
    pub(super) fn on_connector_changed(&mut self, pid: ProcessId, connector: usize) {
        if let Some(running) = self.processes[pid.index].running.get(&connector_unit(connector)) {
            let claim = running.claim;
            self.schedule_task_report(pid, connector, claim);
        }
    }

    /// Schedules a connector's task report, superseding any pending report.
    pub(super) fn schedule_task_report(&mut self, pid: ProcessId, connector: usize, claim: u64) {
        let Some(running) = self.processes[pid.index].running.get_mut(&connector_unit(connector)) else { return };
        running.report_number += 1;
        let report_number = running.report_number;
        let at = self.arrival_time();
        self.send(at, Message::To(pid, ProcessMessage::ReportTasks(connector, claim, report_number)));
    }

    /// Handles a connector's report of how many tasks it needs.
    pub(super) fn report_tasks(&mut self, pid: ProcessId, connector: usize, claim: u64, report_number: u64) {
        let running = self.processes[pid.index].running.get(&connector_unit(connector));
        if running
            .is_some_and(|running| running.claim == claim && running.report_number == report_number && !running.revoked)
        {
            let count = self.desired_tasks.get(&connector).copied().unwrap_or(1);
            self.write_task_set(pid.index, connector, count);
        }
    }

    /// Writes the task set of a connector that runs in this process, if it differs from the current set.
    pub(super) fn write_task_set(&mut self, index: usize, connector: usize, count: u32) {
        let (pid, process) = (self.process_id(index), &self.processes[index]);
        let Some(running) = process.running.get(&connector_unit(connector)) else { return };
        let Some(incarnation) = process.incarnation() else { return };
        let state = process.fold.connector(connector);
        let Some((for_config_offset, _)) = state.config.filter(|_| !state.stopped) else { return };
        let task_set = TaskSet { count, for_config_offset };
        if state.task_set.is_none_or(|(_, current)| current != task_set) {
            let (claim, report_number) = (running.claim, running.report_number);
            let write = ConditionalWrite::Tasks {
                connector,
                task_set,
                worker: process.worker,
                incarnation,
                claim,
                report_number,
            };
            let at = self.arrival_time();
            self.send(at, Message::To(pid, ProcessMessage::Begin(Transaction::new(pid, write))));
        }
    }

    /// Schedules a retry after a task set write has failed.
    pub(super) fn retry_task_report(&mut self, pid: ProcessId, connector: usize, claim: u64, report_number: u64) {
        self.send(
            self.now + RETRY_DELAY,
            Message::To(pid, ProcessMessage::ReportTasks(connector, claim, report_number)),
        );
    }
}

fn unacknowledged(token: Token) -> Event {
    Event::AppendFailed { token, failure: AppendFailure::Unacknowledged, error: "no response".into() }
}
