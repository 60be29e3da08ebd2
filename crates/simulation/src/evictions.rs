//! Injects faults in which a live worker is evicted from the cluster but never reads the record that evicts it.

use super::log::{ConfigRecord, MemberRecord};
use super::messages::{CONFIG_SLOT, Message, ProcessId, Record};
use super::world::World;

/// How long a worker stays isolated, in fence timeouts. The minimum is long enough for others to evict the worker. The
/// maximum is the longest time for which a stale leader serves reads.
const ISOLATION_FENCE_TIMEOUTS: std::ops::RangeInclusive<u64> = 2..=10;

impl World {
    /// Cuts a worker off from all other workers and makes it read the config topic from a stale leader. Its writes
    /// still succeed, so the others read the new lease duration that it advertises.
    pub(super) fn isolate(&mut self, pid: ProcessId) {
        let (worker, until) = (
            self.processes[pid.index].worker,
            self.now + self.rng.u64(ISOLATION_FENCE_TIMEOUTS) * self.fence_timeout(),
        );
        self.use_stale_leader(pid.index, CONFIG_SLOT, until, self.now);
        for other in (0..self.setup.workers).filter(|other| *other != worker) {
            self.cut_until.extend([((worker, other), until), ((other, worker), until)]);
        }
        self.randomize_lease_duration(pid);
    }

    /// Evicts a lagging worker and then restores its membership with a late record. Compaction removes the eviction
    /// before the worker reads it. Some other workers read from a stale leader that has the eviction but not the late
    /// record.
    pub(super) fn evict_and_restore_unnoticed(&mut self, pid: ProcessId) {
        let (worker, incarnation) = (self.processes[pid.index].worker, self.processes[pid.index].incarnation());
        let member = self.true_state.members.get(&worker).filter(|member| Some(member.incarnation) == incarnation);
        let Some(member) = member else { return };
        // The late record advertises the longest lease duration.
        let lease_ms = self.setup.fence_ms;
        let (nonce, state) = (member.nonce, member.state);
        let late_record = MemberRecord { state, ..self.member_record(pid, nonce, incarnation, lease_ms) };

        self.evicted_incarnations.extend(incarnation);
        self.store_record(Record::Config(ConfigRecord::Worker(worker, None)));
        for index in (0..self.processes.len()).filter(|index| *index != pid.index) {
            if self.processes[index].is_up() && self.rng.bool() {
                let until = self.random_deadline(10);
                self.use_stale_leader(index, CONFIG_SLOT, until, self.now);
            }
        }
        self.store_record(Record::Config(ConfigRecord::Worker(worker, Some(late_record))));
        let compacted_at = self.now + self.compaction_lag() + self.rng.u64(1..=self.fence_timeout() / 2);
        self.processes[pid.index].stalled_until[CONFIG_SLOT] = compacted_at + 1;
        self.send(compacted_at, Message::Compact(CONFIG_SLOT));
    }
}
