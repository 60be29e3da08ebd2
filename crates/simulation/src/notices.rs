//! Simulates workers that cannot connect to each other, and the notices that keep their units running.

use super::hidden_takeover::HiddenStep;
use super::log::ConfigRecord;
use super::messages::{Message, ProcessId, ProcessMessage, Record};
use super::setup::FaultFocus;
use super::world::World;
use connect_cluster::{Event, Notice, ProbeResult};

const CUT_OFFS_PER_THOUSAND: u32 = 300;

impl World {
    /// Blocks the connections between workers for most of the time. The last state outlasts the faults.
    /// Returns whether the state has changed, which takes the place of a fault.
    pub(super) fn toggle_connections(&mut self) -> bool {
        let is_blocked = self.setup.focus == FaultFocus::KafkaOnly && self.rng.u8(0..5) > 0;

        std::mem::replace(&mut self.are_connections_blocked, is_blocked) != is_blocked
    }

    /// Tells a process whether its direct probe got through.
    pub(super) fn report_connection(&mut self, pid: ProcessId, result: ProbeResult) {
        let is_reachable = result == ProbeResult::Alive && !self.are_connections_blocked;
        let event = Event::AddressChecked { is_reachable };

        self.send(self.now, Message::To(pid, ProcessMessage::Event(event)));
    }

    pub(super) fn append_notice(&mut self, pid: ProcessId, notice: Notice) {
        if self.profile.loses_notices || !self.switches.notices() {
            return;
        }

        if self.setup.focus == FaultFocus::KafkaOnly
            && self.changes_use_of_notices(&notice)
            && self.chance(CUT_OFFS_PER_THOUSAND)
        {
            self.send(self.now + self.fence_timeout() / 2, Message::HiddenStep(pid, HiddenStep::CutOff));
        }

        let record = Record::Config(ConfigRecord::Notice(notice.from, self.notices.len()));
        self.notices.push(notice);

        self.append(pid, record, ProcessMessage::Event(Event::Tick), ProcessMessage::Event(Event::Tick));
    }

    /// Returns whether this is a withdrawal, or the first notice after one.
    fn changes_use_of_notices(&self, notice: &Notice) -> bool {
        let previous = self.notices.iter().rfind(|previous| previous.from == notice.from);

        previous.is_some_and(|previous| previous.duration_ms != notice.duration_ms)
            && self.true_state.has_incarnation(notice.from)
    }

    pub(super) fn read_notice(&mut self, pid: ProcessId, index: usize) {
        self.step(pid.index, Event::NoticeRead(self.notices[index].clone()));
    }

    /// Stores the process's last withdrawal again, as a delayed request would.
    pub(super) fn repeat_withdrawal(&mut self, pid: ProcessId) {
        let Some(from) = self.processes[pid.index].incarnation() else { return };

        if let Some(index) = self.notices.iter().rposition(|notice| notice.from == from && notice.duration_ms == 0) {
            self.store_record(Record::Config(ConfigRecord::Notice(from, index)));
        }
    }
}
