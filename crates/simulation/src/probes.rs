//! Simulates the liveness probes that workers send before they evict a member. A probe identifies its target by its
//! nonce, the random number with which the target joined.

use super::messages::{Message, ProcessId, ProcessMessage};
use super::names::worker_id;
use super::world::World;
use connect_cluster::{Event, Incarnation, Nonce, ProbeResult, ReplacementAge, WorkerId};

impl World {
    /// Returns whether the process at this index responds to the given worker.
    pub(super) fn is_reachable(&self, prober: usize, index: usize) -> bool {
        let process = &self.processes[index];
        let worker = process.worker;
        process.frozen_until <= self.now && !self.is_cut(prober, worker) && !self.is_cut(worker, prober)
    }

    /// Asks the process with this nonce how long ago it last read that a claim or task set was replaced.
    pub(super) fn replacement_age(&self, nonce: Nonce) -> Option<ReplacementAge> {
        self.processes.iter().find(|process| process.nonces.contains(&nonce))?.plane.as_ref()?.replacement_age()
    }

    /// Returns the result of probing the process with this nonce, directly or through the member `via`.
    pub(super) fn probe(&self, from: ProcessId, nonce: Nonce, via: Option<&WorkerId>) -> ProbeResult {
        let target = self.processes.iter().position(|process| process.is_up() && process.nonces.contains(&nonce));
        let prober = self.processes[from.index].worker;
        let can_reach_target = |prober| target.is_some_and(|target| self.is_reachable(prober, target));
        let Some(via) = via else {
            return match target {
                _ if can_reach_target(prober) => ProbeResult::Alive,
                // The machine of every other exited process refuses connections. The rest have vanished.
                None if nonce.0.is_multiple_of(2) => ProbeResult::Gone,
                _ => ProbeResult::NoResponse,
            };
        };
        let via = self.processes.iter().position(|process| process.is_up() && worker_id(process.worker) == *via);
        match via.filter(|via| self.is_reachable(prober, *via)) {
            None => ProbeResult::NoResponse,
            Some(via) if can_reach_target(self.processes[via].worker) => ProbeResult::Alive,
            Some(_) => ProbeResult::NotReached,
        }
    }

    pub(super) fn deliver_probe_result(
        &mut self,
        from: ProcessId,
        worker: WorkerId,
        incarnation: Incarnation,
        mut result: ProbeResult,
        mut age: Option<ReplacementAge>,
    ) {
        if self.chance(self.profile.probe_loss_rate) {
            // A firewall can refuse connections to a live process.
            (result, age) = (if self.rng.bool() { ProbeResult::Gone } else { ProbeResult::NoResponse }, None);
        }
        // Sometimes no result is delivered at all, so that the prober has to time out.
        if !self.is_up(from) || result == ProbeResult::NoResponse && self.chance(self.profile.probe_hang_rate) {
            return;
        }
        let at = self.arrival_time();
        self.send(
            at,
            Message::To(
                from,
                ProcessMessage::Event(Event::ProbeCompleted { worker, incarnation, result, replacement_age: age }),
            ),
        );
    }
}
