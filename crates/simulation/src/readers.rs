//! Simulates topic readers. They deliver the existing records at startup, and then new records in batches.

use std::collections::BTreeMap;

use super::clock::MS;
use super::fold::{WantedUnits, wanted_changes};
use super::log::ConfigRecord;
use super::messages::{CONFIG_SLOT, Message, ProcessId, ProcessMessage, SLOTS};
use super::names::{UnitNumber, partition_of};
use super::world::World;
use connect_cluster::{Event, Member, OwnershipRecord, WantedChange};

impl World {
    /// Delivers the initial state to a starting process: the last status record of each unit, and the state built from
    /// all config records.
    pub(super) fn deliver_initial_state(&mut self, pid: ProcessId, ends: [usize; SLOTS]) {
        self.step(pid.index, Event::Tick);
        let positions: [usize; SLOTS] = std::array::from_fn(|slot| {
            let end = self.end_seen_by(pid, slot).max(ends[slot]);
            self.rng.usize(ends[slot]..=end)
        });
        for (partition, end) in positions[1..].iter().enumerate() {
            let records = (0..*end).filter_map(|offset| self.status[partition].get(offset));
            let last: BTreeMap<UnitNumber, OwnershipRecord> =
                records.map(|record| (record.unit, record.ownership)).collect();
            self.processes[pid.index].positions[1 + partition] = *end;
            for (unit, ownership) in last {
                self.read_ownership(pid, unit, ownership);
            }
        }
        self.read_config(pid, 0, positions[CONFIG_SLOT]);
        self.processes[pid.index].opened = true;
        self.report_progress(pid);
        self.processes[pid.index].is_read_scheduled = [false; SLOTS];
        for slot in 0..SLOTS {
            self.wake_reader(pid.index, slot);
        }
        self.gossip(pid);
    }

    /// Schedules a read of this partition, unless one is already scheduled.
    pub(super) fn wake_reader(&mut self, index: usize, slot: usize) {
        let process = &mut self.processes[index];
        if !process.is_up() || std::mem::replace(&mut process.is_read_scheduled[slot], true) {
            return;
        }
        let pid = ProcessId { index, generation: process.generation };
        let at = self.broker_arrival_time(pid);
        self.send(at, Message::To(pid, ProcessMessage::Read(slot)));
    }

    /// Delivers some or all of a partition's unread records.
    pub(super) fn read(&mut self, pid: ProcessId, slot: usize) {
        let end = self.end_seen_by(pid, slot);
        let process = &mut self.processes[pid.index];
        if !process.opened {
            return;
        }
        if process.stalled_until[slot] > self.now {
            let at = process.stalled_until[slot];
            return self.send(at, Message::To(pid, ProcessMessage::Read(slot)));
        }
        process.is_read_scheduled[slot] = false;
        let from = process.positions[slot];
        let to = if self.phase.injects_faults() && end > from { self.rng.usize(from + 1..=end) } else { end };
        match slot {
            CONFIG_SLOT => self.read_config(pid, from, to),
            _ => self.read_status(pid, slot - 1, from, to),
        }
        if !self.is_up(pid) {
            return;
        }
        self.report_progress(pid);
        if to < end {
            self.wake_reader(pid.index, slot);
        } else if slot == CONFIG_SLOT && self.is_up(pid) && self.stale_until(pid, CONFIG_SLOT).is_none() {
            self.check_fold(pid.index);
        }
    }

    fn report_progress(&mut self, pid: ProcessId) {
        let positions = self.processes[pid.index].positions;
        let status = positions[1..].iter().map(|position| *position as i64).collect();
        self.step(pid.index, Event::Progress { config: positions[CONFIG_SLOT] as i64, status });
    }

    /// Delivers one event per config record, except at startup, when all records are combined into one event.
    fn read_config(&mut self, pid: ProcessId, from: usize, to: usize) {
        let mut before: BTreeMap<usize, WantedUnits> = BTreeMap::new();
        for offset in from..to {
            let record = self.config.get(offset);

            if let Some(ConfigRecord::Notice(_, index)) = record {
                self.read_notice(pid, index);
            }

            let process = &mut self.processes[pid.index];
            process.positions[CONFIG_SLOT] = offset + 1;
            if let Some(record) = record {
                if let Some(connector) = record.connector() {
                    before.entry(connector).or_insert_with(|| process.fold.connector(connector).wanted());
                }
                process.fold.apply(offset as i64, record);
                if let ConfigRecord::Placement(request) = record {
                    process.update_offer();

                    // All units of the connector are delivered again, with their new constraints.
                    if let Some(connector) = request.connector() {
                        before.insert(connector, WantedUnits::NONE);
                    }
                } else if record.connector().is_none() {
                    let member_view = |(worker, member): (&usize, &Member)| Member {
                        plugins: self.setup.published_plugins(*worker),
                        ..member.clone()
                    };
                    process.members = process.fold.members.iter().map(member_view).collect();
                    process.observations.read_members(&process.members, self.setup.fence_ms);
                }
            }
            let should_deliver = if process.opened { record.is_some() } else { offset + 1 == to };
            if !should_deliver {
                continue;
            }
            let mut changes = Vec::new();
            for (connector, before) in &before {
                let after = process.fold.connector(*connector).wanted();
                changes.extend(wanted_changes(&self.names, *connector, *before, after));
            }

            for change in &mut changes {
                if let WantedChange::Wanted(unit) = change {
                    process.fold.placement.constrain(self.names.number(&unit.name).unwrap_or_default(), unit);
                }
            }

            let members = process.members.clone();
            let departures = process.fold.departures.clone();
            self.step(pid.index, Event::Folded { position: offset as i64 + 1, members, departures, changes });
            for connector in std::mem::take(&mut before).into_keys() {
                self.on_connector_changed(pid, connector);
            }
            if !self.is_up(pid) {
                return;
            }
        }
    }

    fn read_status(&mut self, pid: ProcessId, partition: usize, from: usize, to: usize) {
        for offset in from..to {
            let process = &mut self.processes[pid.index];
            process.positions[1 + partition] = offset + 1;

            if self.status_checks.contains(&(partition, offset)) {
                self.step(pid.index, Event::WriteCheckRead);
            }

            let Some(record) = self.status[partition].get(offset) else { continue };
            self.read_ownership(pid, record.unit, record.ownership);
            if !self.is_up(pid) {
                return;
            }
        }
    }

    fn read_ownership(&mut self, pid: ProcessId, number: UnitNumber, ownership: OwnershipRecord) {
        let contested_ms = self.setup.takeover_wait() / MS;
        self.processes[pid.index].read_ownership(number, ownership, self.now, contested_ms);
        let (unit, parent_connector) = (self.names.name(number).clone(), self.names.parent_connector(number).cloned());
        let partition = partition_of(number) as i32;
        self.step(pid.index, Event::StatusRead { unit, parent_connector, partition, ownership });
    }
}
