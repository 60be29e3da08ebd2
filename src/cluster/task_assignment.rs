//! Assigns tasks to the members of one pool. It uses the scores, homes and shares of [`assignment`](super::assignment),
//! and differs in that it puts the *spread* of a connector's tasks, over workers and then over zones, before the load.
//!
//! 1. *Pin*: a task that an operator has moved goes to that worker, if it is in the pool.
//! 2. *Return*: an unsettled member gets the tasks whose home it is, up to 1.1 times the mean load. If these amount to
//!    three fifths of the mean, it takes no others.
//! 3. *Keep*: a task stays with its holder. It also stays with the member that has released it, so that a move in
//!    progress does not change the input of step 5.
//! 4. *Place*: each remaining task goes to the member with the fewest tasks of its connector, and then to the zone with
//!    the fewest. Further ties go to a new member below its share, to a member that is not full, and to the highest
//!    score.
//! 5. *Level*: a new member takes tasks from the others (see [`levelling`]).
//!
//! Two workers that claim the same task stop each other without a commit, which repeats records. The result must
//! therefore not depend on which of the resulting claims a worker has read already. When a worker is drained, leaves or
//! crashes, step 4 goes through all of its tasks in hash order, and counts a claimed one only when its turn comes.

mod levelling;
mod spread;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::assignment::{AssignableUnit, Owner, ShareState, score};
use super::member::{Incarnation, Member};
use super::rules::Rules;
use spread::Spread;

/// The assignment state of a member.
struct Slot<'a> {
    member: &'a Member,
    /// The digest of the worker ID, which seeds the scores and identifies the worker as a home.
    seed: u64,
    /// The index of the member's zone. The members without a zone label form one zone.
    zone: usize,
    load: usize,
    /// Whether the member takes tasks from others: it is unsettled, and too few tasks return to it.
    is_new: bool,
}

/// The step that has assigned a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Pin,
    Return,
    Keep,
    Place { second_choice: bool },
    Level,
}

#[derive(Clone, Copy)]
struct Placement {
    slot: usize,
    step: Step,
}

struct TaskAssigner<'a> {
    tasks: &'a [AssignableUnit<'a>],
    /// Sorted by worker ID, so that all workers break ties in the same way.
    slots: Vec<Slot<'a>>,
    zone_count: usize,
    /// Indexed like `tasks`.
    placements: Vec<Option<Placement>>,
    /// Covers only the connectors that have a task which may move.
    spreads: Vec<Spread>,
    /// For each task, the index of its connector in `spreads`.
    spread_indexes: Vec<Option<usize>>,
    /// The mean load, rounded down.
    mean: usize,
    /// The load at which a member is full: 1.1 times the mean rounded down, but at least the mean rounded up.
    max_load: usize,
}

/// Returns the owner of each task, in input order, and whether this worker (`own_incarnation`) holds its share. All
/// members must accept units.
pub(super) fn assign_tasks(
    members: &[&Member],
    tasks: &[AssignableUnit<'_>],
    own_incarnation: Option<Incarnation>,
    rules: Rules,
) -> (Vec<Option<Owner>>, ShareState) {
    if members.is_empty() || tasks.is_empty() {
        return (vec![None; tasks.len()], ShareState::Held);
    }

    let mut assigner = TaskAssigner::new(members, tasks);

    assigner.pin();
    assigner.return_home();
    assigner.keep_and_place(rules);

    if rules.level() {
        assigner.level();
    }

    let share = assigner.share(own_incarnation);

    (assigner.owners(), share)
}

impl<'a> TaskAssigner<'a> {
    fn new(members: &[&'a Member], tasks: &'a [AssignableUnit<'a>]) -> Self {
        let mut members = members.to_vec();
        members.sort_by(|one, other| one.id.cmp(&other.id));

        let mut zones = BTreeMap::new();
        let mut slots = Vec::new();

        for member in members {
            let next_zone = zones.len();
            let zone = *zones.entry(member.profile.zone()).or_insert(next_zone);

            slots.push(Slot { member, seed: member.id.digest(), zone, load: 0, is_new: false });
        }

        TaskAssigner {
            tasks,
            zone_count: zones.len(),
            placements: vec![None; tasks.len()],
            spreads: Vec::new(),
            spread_indexes: vec![None; tasks.len()],
            mean: tasks.len() / slots.len(),
            max_load: tasks.len().div_ceil(slots.len()).max(11 * tasks.len() / (10 * slots.len())),
            slots,
        }
    }

    fn assign_to(&mut self, task: usize, slot: usize, step: Step) {
        let before = self.placements[task].replace(Placement { slot, step });

        self.slots[slot].load += 1;
        if let Some(before) = before {
            self.slots[before.slot].load -= 1;
        }

        if let Some(index) = self.spread_indexes[task] {
            self.spreads[index].add(slot, self.slots[slot].zone);

            if let Some(before) = before {
                self.spreads[index].remove(before.slot, self.slots[before.slot].zone);
            }
        }
    }

    fn pin(&mut self) {
        for (index, task) in self.tasks.iter().enumerate() {
            let Some(name) = task.pinned_to else { continue };

            if let Some(slot) = self.slots.iter().position(|slot| slot.member.name() == name) {
                self.assign_to(index, slot, Step::Pin);
            }
        }
    }

    fn return_home(&mut self) {
        let limit = (11 * self.tasks.len()).div_ceil(10 * self.slots.len());

        for slot in 0..self.slots.len() {
            if self.slots[slot].member.settled {
                continue;
            }

            let capacity = limit.saturating_sub(self.slots[slot].load);
            for task in self.home_tasks(slot).into_iter().take(capacity) {
                self.assign_to(task, slot, Step::Return);
            }

            let load = self.slots[slot].load;
            self.slots[slot].is_new = load == 0 || 5 * load < 3 * self.mean;
        }
    }

    /// Returns the unassigned tasks whose home is this member. Those that are back already come first, and then the
    /// connectors take turns, so that the tasks are spread even if only some of them return.
    fn home_tasks(&self, slot: usize) -> Vec<usize> {
        let Slot { member, seed, .. } = self.slots[slot];
        let mut turns = HashMap::new();
        let mut ranked = Vec::new();

        for (index, task) in self.tasks.iter().enumerate() {
            if task.home_worker == Some(seed) && self.placements[index].is_none() {
                let turn = turns.entry(task.parent_connector).or_insert(0_usize);
                *turn += 1;

                ranked.push((task.last_holder != Some(member.incarnation), *turn, index));
            }
        }

        ranked.sort_unstable();
        ranked.into_iter().map(|(_, _, index)| index).collect()
    }

    fn keep_and_place(&mut self, rules: Rules) {
        let tasks = self.tasks;
        let slots: BTreeMap<Incarnation, usize> = self.slots.iter().map(|it| it.member.incarnation).zip(0..).collect();
        let keeper = |task: usize| slots.get(&tasks[task].last_holder.filter(|_| rules.keep())?).copied();

        let unassigned: Vec<usize> = (0..tasks.len()).filter(|task| self.placements[*task].is_none()).collect();

        // The workers whose tasks are being taken over.
        let abandoned =
            unassigned.iter().filter(|task| tasks[**task].last_holder.is_some() && keeper(**task).is_none());
        let departed: BTreeSet<u64> = abandoned.filter_map(|task| tasks[*task].home_worker).collect();
        let is_taken_over = |task: usize| tasks[task].home_worker.is_some_and(|home| departed.contains(&home));

        let mut pending = Vec::new();
        for task in unassigned {
            match keeper(task) {
                Some(slot) if !is_taken_over(task) => self.assign_to(task, slot, Step::Keep),
                _ => pending.push(task),
            }
        }

        pending.sort_by_cached_key(|task| (!is_taken_over(*task), score(tasks[*task].name, 0), *task));
        self.count_spreads(&pending);

        // The zone of a free task depends on which other claims for its connector a worker has read.
        let depends_on_claims: Vec<bool> =
            pending.iter().map(|task| self.zone_count > 1 && self.spread_of(*task).has_assigned_task()).collect();

        for (task, depends_on_claims) in pending.into_iter().zip(depends_on_claims) {
            if let Some(slot) = keeper(task) {
                self.assign_to(task, slot, Step::Keep);
                continue;
            }

            // All workers agree while they take over the tasks of a single worker.
            let is_agreed = is_taken_over(task) && departed.len() == 1;
            let (slot, is_better_one_full) = self.best_slot(task);
            let second_choice = (is_better_one_full || depends_on_claims) && !is_agreed;

            self.assign_to(task, slot, Step::Place { second_choice });
        }
    }

    /// Starts to track the spread of the connectors of these tasks, or of all connectors if a member is new.
    fn count_spreads(&mut self, pending: &[usize]) {
        let tasks = self.tasks;
        let has_new_member = self.slots.iter().any(|slot| slot.is_new);
        let all_tasks = (0..tasks.len()).filter(|_| has_new_member);

        let mut indexes = HashMap::new();
        for task in pending.iter().copied().chain(all_tasks) {
            let next = indexes.len();
            indexes.entry(tasks[task].parent_connector).or_insert(next);
        }

        self.spreads = vec![Spread::default(); indexes.len()];

        for (task, assignable) in tasks.iter().enumerate() {
            let Some(index) = indexes.get(&assignable.parent_connector).copied() else { continue };

            self.spread_indexes[task] = Some(index);
            self.spreads[index].tasks += 1;

            if let Some(Placement { slot, .. }) = self.placements[task] {
                self.spreads[index].add(slot, self.slots[slot].zone);
            }
        }
    }

    fn spread_of(&self, task: usize) -> &Spread {
        &self.spreads[self.spread_indexes[task].expect("`count_spreads` covers every task that may move")]
    }

    /// Returns the best member for a free task, and whether it was chosen only because a better one is full.
    fn best_slot(&self, task: usize) -> (usize, bool) {
        let spread = self.spread_of(task);
        let mut best = None;
        let mut best_if_none_were_full = None;

        for (index, slot) in self.slots.iter().enumerate() {
            let is_below_share = slot.is_new && slot.load < self.mean;
            let preference = (spread.on_worker(index), spread.in_zone(slot.zone), !is_below_share);
            let score = Reverse(score(self.tasks[task].name, slot.seed));

            keep_lowest(&mut best, (preference, slot.load >= self.max_load, score), index);
            keep_lowest(&mut best_if_none_were_full, (preference, score), index);
        }

        let slot = best.map_or(0, |(_, slot)| slot);

        (slot, best_if_none_were_full.is_some_and(|(_, preferred)| preferred != slot))
    }

    /// Returns whether this worker holds the tasks that it gets because it is unsettled.
    fn share(&self, own_incarnation: Option<Incarnation>) -> ShareState {
        let own_slot = self.slots.iter().position(|slot| Some(slot.member.incarnation) == own_incarnation);
        let Some(slot) = own_slot else { return ShareState::Lacking };
        let held = self.tasks.iter().filter(|task| task.held_here).count();

        let share_without = |(task, placement): (&AssignableUnit<'_>, &Option<Placement>)| {
            Some(match placement.filter(|placement| placement.slot == slot && !task.held_here)?.step {
                Step::Level => ShareState::Lacking,
                Step::Place { .. } | Step::Keep if self.slots[slot].is_new && held < self.mean => ShareState::Lacking,
                Step::Return => ShareState::Returning,
                Step::Pin | Step::Place { .. } | Step::Keep => ShareState::Held,
            })
        };

        self.tasks.iter().zip(&self.placements).filter_map(share_without).min().unwrap_or(ShareState::Held)
    }

    fn owners(&self) -> Vec<Option<Owner>> {
        let owner = |Placement { slot, step }| Owner {
            incarnation: self.slots[slot].member.incarnation,
            second_choice: step == Step::Place { second_choice: true },
        };

        self.placements.iter().map(|placement| placement.map(owner)).collect()
    }
}

/// Keeps the slot with the lowest rank. The first slot wins a tie.
fn keep_lowest<R: Ord>(best: &mut Option<(R, usize)>, rank: R, slot: usize) {
    if best.as_ref().is_none_or(|(lowest, _)| rank < *lowest) {
        *best = Some((rank, slot));
    }
}

#[cfg(test)]
mod tests;
