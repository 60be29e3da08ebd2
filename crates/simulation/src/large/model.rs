//! Models the workers that have no control plane of their own.
//!
//! They share the assignment of one real control plane, the *observer*, which reads the topics but never joins. A
//! modelled worker writes the records that a real one would: it releases a unit that it no longer owns, claims a free
//! unit that it owns, and starts that unit after the takeover wait. It responds to every probe, grants every promise
//! and sends no requests of its own.

use std::collections::{BTreeMap, BTreeSet};

use super::group::{Counts, Runs};
use super::topics::Topics;
use super::worker::Worker;
use connect_cluster::{Action, Event, Incarnation, Millis, OwnershipFields, OwnershipRecord, UnitPage, WorkerId};

/// How often the modelled workers act. With 50,000 tasks, a real worker computes an assignment at most this often.
const POLL_INTERVAL_MS: u64 = 550;

/// The takeover wait for the default fence timeout. It is also the wait before a new task set starts.
const TAKEOVER_WAIT_MS: u64 = 1_100;

pub(super) struct Model {
    observer: Worker,
    pub(super) workers: BTreeSet<WorkerId>,
    /// For each unit that a modelled worker has claimed but not started: the claim, and when it may start.
    waiting: BTreeMap<usize, (OwnershipFields, Millis)>,
    /// The claim under which a modelled worker runs each of its units.
    running: BTreeMap<usize, OwnershipFields>,
    /// The number of status records that have been checked for replaced claims.
    checked_records: usize,
    last_claim: u64,
    /// The length of the topics, and when it last changed.
    last_change: (usize, Millis),
}

impl Model {
    pub(super) fn new() -> Self {
        Model {
            observer: Worker::new("observer".into(), 0),
            workers: BTreeSet::new(),
            waiting: BTreeMap::new(),
            running: BTreeMap::new(),
            checked_records: 0,
            last_claim: 0,
            last_change: (0, Millis(0)),
        }
    }

    pub(super) fn tick(&mut self, topics: &mut Topics, runs: &mut Runs, now: Millis, counts: &mut Counts) {
        for action in self.observer.tick(topics, now, &mut Counts::default()) {
            if let Action::FetchEndOffsets { token } = action {
                let (config, status) = (topics.config_end(), topics.status_ends.to_vec());
                self.observer.inbox.push(Event::EndOffsets { token, config, status });
            }
        }

        self.stop_replaced_units(topics, runs);

        if topics.record_count() != self.last_change.0 {
            self.last_change = (topics.record_count(), now);
        }

        // The observer may need one more interval to reach its assignment.
        let may_have_changed = now.since(self.last_change.1) <= 2 * POLL_INTERVAL_MS;
        if may_have_changed && now.0.is_multiple_of(POLL_INTERVAL_MS) {
            self.follow_assignment(topics, runs, now);
        }

        for (unit, (claim, _)) in self.waiting.extract_if(.., |_, (_, start_at)| *start_at <= now) {
            if topics.ownership[unit].holder() == Some(&claim) {
                runs.start(unit, claim.incarnation, counts);
                self.running.insert(unit, claim);
                topics.append_status(unit, OwnershipRecord::ConnectNode(claim), now);
            }
        }
    }

    fn stop_replaced_units(&mut self, topics: &Topics, runs: &mut Runs) {
        for entry in &topics.status[self.checked_records..] {
            if let Some(claim) = self.running.get(&entry.unit).copied()
                && topics.ownership[entry.unit].holder() != Some(&claim)
            {
                runs.stop(entry.unit, claim.incarnation);
                self.running.remove(&entry.unit);
            }
        }

        self.checked_records = topics.status.len();
    }

    fn follow_assignment(&mut self, topics: &mut Topics, runs: &mut Runs, now: Millis) {
        let members: BTreeMap<Incarnation, WorkerId> =
            topics.members.values().map(|member| (member.incarnation, member.id.clone())).collect();
        let report = self.observer.plane.report(Some(UnitPage { after: None, limit: usize::MAX }), now);
        let config_offset = report.position - 1;

        for reported in report.units {
            let (Some(owner), unit) = (reported.owner, topics.unit_numbers[&reported.name]) else { continue };
            let held = topics.ownership[unit].holder().copied();

            match held.and_then(|held| Some((held, members.get(&held.incarnation)?))) {
                Some((held, holder)) if *holder != owner && self.workers.contains(holder) => {
                    runs.stop(unit, held.incarnation);

                    let release = OwnershipFields { held: false, config_offset, ..held };
                    topics.append_status(unit, OwnershipRecord::ConnectNode(release), now);
                }
                None if self.workers.contains(&owner) => self.claim(unit, &owner, config_offset, topics, now),
                Some(_) | None => {}
            }
        }
    }

    fn claim(&mut self, unit: usize, owner: &WorkerId, config_offset: i64, topics: &mut Topics, now: Millis) {
        self.last_claim += 1;
        let claim = OwnershipFields {
            incarnation: topics.members[owner].incarnation,
            claim: self.last_claim,
            held: true,
            config_offset,
            task_set: topics.units[unit].task_set,
            worker: owner.digest(),
            // No worker returns in this simulation.
            home_worker: None,
        };

        let is_released = matches!(topics.ownership[unit], OwnershipRecord::ConnectNode(fields) if !fields.held);
        let start_at = if is_released { now } else { now.plus(TAKEOVER_WAIT_MS) };
        self.waiting.insert(unit, (claim, start_at));

        topics.append_status(unit, OwnershipRecord::ConnectNode(claim), now);
    }
}
