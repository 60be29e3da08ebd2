//! Models a worker process: its control plane, its timer, its running units, and the records and gossip that it has
//! received.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::clock::{Clock, Micros};
use super::fold::ConfigState;
use super::messages::{CONFIG_SLOT, SLOTS};
use super::names::{PARTITIONS, UnitNumber, partition_of};
use super::observations::Observations;
use super::peer_table::PeerTable;
use super::placement::Traits;
use super::rules::RuleSwitches;
use super::setup::wait_ms;
use super::slowness::Slowness;
use super::stale_leaders::StaleLeaders;
use connect_cluster::{
    Action, ControlPlane, ControlPlaneSettings, Event, Incarnation, Member, Millis, Nonce, Offer, OwnershipRecord,
    Peer, PromiseRequest,
};

/// A unit that has been started and not yet reported as stopped.
#[derive(Debug)]
pub(super) struct RunningUnit {
    /// The number of the claim under which the unit runs.
    pub(super) claim: u64,
    /// The task set for which the unit was started.
    pub(super) task_set: i64,
    /// The unit has lost its permission to do any work.
    pub(super) revoked: bool,
    pub(super) suspended: bool,
    pub(super) stopping: bool,
    /// The unit has ended spontaneously, and the control plane has not been notified yet.
    pub(super) ended: bool,
    /// The number of the unit's status writes in flight.
    pub(super) writes: u32,
    /// The sequence number of the connector's latest task report.
    pub(super) report_number: u64,
}

/// An entry in the process table. It is vacant if it has no control plane.
#[derive(Default)]
pub(super) struct Process {
    /// The worker number.
    pub(super) worker: usize,
    pub(super) generation: u64,
    /// The number of the address at which the process listens.
    pub(super) address: u64,
    /// What the process publishes in its profile.
    pub(super) traits: Traits,
    pub(super) plane: Option<Box<ControlPlane>>,
    #[cfg(test)]
    shadow_plane: Option<Box<ControlPlane>>,
    clock: Option<Clock>,
    /// The state that the process has built from the config records read so far.
    pub(super) fold: ConfigState,
    pub(super) members: Arc<[Member]>,
    /// For each partition, the next offset to read.
    pub(super) positions: [usize; SLOTS],
    /// For each partition, whether a read is already scheduled.
    pub(super) is_read_scheduled: [bool; SLOTS],
    /// For each partition, the time until which the reader delivers nothing.
    pub(super) stalled_until: [Micros; SLOTS],
    /// The time until which the process is frozen.
    pub(super) frozen_until: Micros,
    pub(super) slowness: Slowness,
    /// The stale leaders that the process uses or has used.
    pub(super) stale_leaders: StaleLeaders,
    /// Whether a stale leader made the process treat valid ownership records as records of another cluster, so that its
    /// view of the holders is unreliable.
    pub(super) has_ignored_records: bool,
    /// Whether the control plane has received the records that existed at startup.
    pub(super) opened: bool,
    pub(super) running: BTreeMap<UnitNumber, RunningUnit>,
    /// For each status partition, the true time until which its units may run.
    pub(super) lease_deadlines: [Micros; PARTITIONS],
    /// The random numbers with which the process has joined, one per join.
    pub(super) nonces: Vec<Nonce>,
    /// The incarnations that the process has had.
    pub(super) incarnations: BTreeSet<Incarnation>,
    /// The ID of the latest timer. Timers with other IDs have been superseded.
    timer_id: u64,
    /// When the latest timer fires, or `Micros::MAX` if none is pending.
    timer_fires_at: Micros,
    pub(super) leaving: bool,
    /// The start times of the units' status writes in flight, by write ID.
    pub(super) unit_status_writes: BTreeMap<u64, Millis>,
    pub(super) reported_oldest_append: Option<Millis>,
    /// The gossip received from other members. `reported_peers` is the list last delivered to the control plane.
    pub(super) peer_table: PeerTable,
    pub(super) reported_peers: Vec<Peer>,
    /// The last record that the process has read for each unit.
    pub(super) last_read: BTreeMap<UnitNumber, OwnershipRecord>,
    /// Observed reads and writes, used to verify wait reasons.
    pub(super) observations: Observations,
    /// The unit and claim number of each release written so far. Used only if a test disables repeated releases.
    pub(super) released: BTreeSet<(UnitNumber, u64)>,
}

impl Process {
    /// Creates a starting process that uses the clock of its worker's machine.
    pub(super) fn new(
        worker: usize,
        generation: u64,
        clock: Clock,
        settings: ControlPlaneSettings,
        switches: RuleSwitches,
    ) -> Self {
        Process {
            worker,
            generation,
            plane: Some(Box::new(switches.control_plane(settings.clone(), worker))),
            #[cfg(test)]
            shadow_plane: switches.shadow_plane.then(|| {
                let rules = connect_cluster::Rules { only_due: false, ..switches.rules };
                Box::new(ControlPlane::with_rules(settings, rules))
            }),
            clock: Some(clock),
            timer_fires_at: Micros::MAX,
            ..Process::default()
        }
    }

    pub(super) fn is_up(&self) -> bool {
        self.plane.is_some()
    }

    /// Returns the process's incarnation while it is a member.
    pub(super) fn incarnation(&self) -> Option<Incarnation> {
        self.plane.as_ref()?.incarnation()
    }

    pub(super) fn local_time(&self, now: Micros) -> Millis {
        self.clock.map_or(Millis(0), |clock| clock.read(now))
    }

    /// Returns whether a running unit is currently allowed to do work.
    pub(super) fn is_active(&self, unit: UnitNumber, running: &RunningUnit, now: Micros) -> bool {
        !running.revoked && now < self.lease_deadlines[partition_of(unit)]
    }

    /// Delivers an event to the control plane and returns its actions, or `None` if the entry is vacant.
    pub(super) fn step(&mut self, event: Event, now: Micros) -> Option<Vec<Action>> {
        let now = self.local_time(now);
        let plane = self.plane.as_mut()?;
        self.observations.observe_event(&event);
        let mut actions = Vec::new();
        #[cfg(test)]
        if let Some(shadow_plane) = &mut self.shadow_plane {
            let mut expected = Vec::new();
            shadow_plane.step(event.clone(), now, &mut expected);
            plane.step(event, now, &mut actions);
            plane.check_indexes(now);
            assert_eq!(actions, expected, "reconciling only due units changed the actions");
        } else {
            plane.step(event, now, &mut actions);
        }
        #[cfg(not(test))]
        plane.step(event, now, &mut actions);
        Some(actions)
    }

    /// Passes a promise request to the control plane, and returns whether it was granted.
    pub(super) fn grant_promise(&mut self, request: &PromiseRequest, now: Micros) -> bool {
        let now = self.local_time(now);

        #[cfg(test)]
        if let Some(shadow_plane) = &mut self.shadow_plane {
            shadow_plane.grant_promise(request, now);
        }

        let is_granted = self.plane.as_mut().is_some_and(|plane| plane.grant_promise(request, now));

        if is_granted {
            let until = self.observations.promised.entry(request.from).or_default();
            *until = now.plus(wait_ms(request.duration_ms)).max(*until);
        }

        is_granted
    }

    /// Overrides the lease duration. `None` restores automatic tuning.
    pub(super) fn override_lease_ms(&mut self, lease_ms: Option<u64>) {
        self.planes().for_each(|plane| plane.override_lease_ms(lease_ms));
    }

    /// Uses limits that the few units and the short phases of a simulation can reach.
    pub(super) fn pace_moves(&mut self) {
        let limits = connect_cluster::MoveLimits {
            units: 2,
            percent: 0,
            ready_timeout_ms: 500,
            transit_timeout_ms: 250,
            claim_timeout_ms: 150,
            backoff_ms: 300,
        };

        self.planes().for_each(|plane| plane.pace_moves(limits));
    }

    pub(super) fn override_promise_ms(&mut self, promise_ms: u64) {
        self.planes().for_each(|plane| plane.override_promise_ms(promise_ms));
    }

    /// Gives the control plane the process's profile, and its drain according to the records read so far.
    pub(super) fn update_offer(&mut self) {
        let is_drained = self.fold.placement.drains.contains(&self.worker);
        let offer = Offer { is_drained, profile: self.traits.profile(self.worker), ..Offer::default() };

        self.planes().for_each(|plane| plane.set_offer(offer.clone()));
    }

    fn planes(&mut self) -> impl Iterator<Item = &mut Box<ControlPlane>> {
        #[cfg(test)]
        return self.plane.iter_mut().chain(&mut self.shadow_plane);
        #[cfg(not(test))]
        self.plane.iter_mut()
    }

    /// Copies the control plane's lease deadlines into `lease_deadlines`. Task runners check the clock themselves, so a
    /// lease expires even while the process is frozen.
    ///
    /// Returns the units whose mutual exclusion must be rechecked, because their lease was just renewed after it had
    /// expired, or may be based on reads from a stale leader. `longest_lease` is the maximum lease duration.
    pub(super) fn renew_leases(&mut self, now: Micros, longest_lease: Micros) -> Vec<UnitNumber> {
        let (Some(plane), Some(clock)) = (&self.plane, self.clock) else { return Vec::new() };
        let mut needs_check = [false; PARTITIONS];
        for (partition, needs_check) in needs_check.iter_mut().enumerate() {
            let until = plane.lease_deadline(partition as i32).map_or(0, |until| clock.true_time_at(until));
            let before = std::mem::replace(&mut self.lease_deadlines[partition], until);
            let may_be_stale = |slot| self.stale_leaders.may_affect_lease(slot, now, longest_lease);
            *needs_check = until > now && (before <= now || may_be_stale(CONFIG_SLOT) || may_be_stale(1 + partition));
        }
        self.running.keys().copied().filter(|unit| needs_check[partition_of(*unit)]).collect()
    }

    /// Returns when the timer must fire, or `None` if the current timer fires early enough.
    pub(super) fn next_timer(&self, now: Micros) -> Option<Micros> {
        let (plane, clock) = (self.plane.as_ref()?, self.clock?);
        let due = clock.true_time_at(plane.next_deadline(clock.read(now))?).max(now);
        (due < self.timer_fires_at).then_some(due)
    }

    /// Sets the timer and returns its new ID, which distinguishes it from superseded timers.
    pub(super) fn set_timer(&mut self, at: Micros) -> u64 {
        self.timer_id += 1;
        self.timer_fires_at = at;
        self.timer_id
    }

    /// Handles a fired timer. Returns `false` if it has been superseded.
    pub(super) fn on_timer_fired(&mut self, timer_id: u64) -> bool {
        let is_current = self.timer_id == timer_id;
        if is_current {
            self.timer_fires_at = Micros::MAX;
        }
        is_current
    }

    /// Returns whether the control plane's next deadline has passed.
    pub(super) fn is_due(&self, now: Micros) -> bool {
        let now = self.local_time(now);
        self.plane.as_ref().and_then(|plane| plane.next_deadline(now)).is_some_and(|at| at <= now)
    }

    /// Records an ownership record that the process has read. If it replaces another worker's claim, the unit is
    /// contested (the other worker may still run it) for up to `contested_ms` milliseconds.
    pub(super) fn read_ownership(
        &mut self,
        unit: UnitNumber,
        ownership: OwnershipRecord,
        now: Micros,
        contested_ms: u64,
    ) {
        let (own, until) = (self.incarnation(), self.local_time(now).plus(contested_ms));
        let before = self.last_read.insert(unit, ownership).unwrap_or_default();
        if let Some(held) = before.holder().filter(|held| Some(held.incarnation) != own)
            && !matches!(&ownership, OwnershipRecord::ConnectNode(next) if next.same_claim(held))
        {
            let has_ended = self.members.iter().all(|member| member.incarnation != held.incarnation);
            let advertised = self.observations.advertised.get(&held.incarnation).filter(|_| has_ended);
            let earliest = advertised.map_or(until, |lease_ms| self.local_time(now).plus(*lease_ms));
            let previous_earliest = self.observations.contested.get(&unit).map_or(earliest, |ends| *ends.start());
            let previous_latest = self.observations.contested.get(&unit).map_or(until, |ends| *ends.end());
            let promised = self.observations.promised.get(&held.incarnation).copied().unwrap_or(until);

            let ends = earliest.max(previous_earliest)..=until.max(previous_latest).max(promised);
            self.observations.contested.insert(unit, ends);
        }
        if let OwnershipRecord::ConnectNode(fields) = ownership {
            self.observations.max_writer_offset = self.observations.max_writer_offset.max(Some(fields.config_offset));
        }
    }

    /// Returns the state that the process gossips, or `None` while it is not a member.
    pub(super) fn gossip_state(&self, now: Micros) -> Option<Peer> {
        let plane = self.plane.as_ref()?;
        Some(Peer {
            incarnation: plane.incarnation()?,
            late: false,
            leased: plane.has_any_lease(self.local_time(now)),
            config: self.positions[CONFIG_SLOT] as i64,
            status: self.positions[1..].iter().map(|position| *position as i64).collect(),
        })
    }
}
