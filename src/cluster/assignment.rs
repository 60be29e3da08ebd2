//! Assigns units to a set of workers, each of which can run every unit. The algorithm is a variant of rendezvous
//! hashing that avoids moving running units.
//!
//! It assigns connectors, and `task_assignment` builds on it for tasks. Its results must not change, because workers
//! of consecutive releases have to agree.
//!
//! A member's *load* is its number of units, and its *share* is the mean load rounded down. A member is *unsettled*
//! from when it joins, or finds that it has less than its share (see `balance`), until it holds its share.
//!
//! Plain bounded-load rendezvous hashing moves unrelated units, because every added unit shifts the bound. In a
//! measurement with 5 members, 146 of 499 additions moved other units. This algorithm therefore takes the current
//! holders as an input:
//!
//! 1. *Keep*: a unit stays with its holder if the holder accepts units, regardless of load, unless step 3 or 4 moves
//!    it. A released unit still counts for its last holder, so that a move in progress changes no owner.
//! 2. *Place*: the remaining units are placed in hash order. Unsettled members below their share are preferred, then
//!    members below 1.1 times the mean load. Among these, the highest score (see below) wins.
//! 3. *Level*: an unsettled member takes as few units as necessary from members above the mean. It first takes units
//!    whose home (see step 4) is another worker, as these may have to move anyway, and then the units for which it has
//!    the highest score. Nothing else affects the order, so a worker that recomputes the assignment midway arrives at
//!    the same remaining moves.
//! 4. *Return*: when a worker leaves or crashes, it becomes the *home* of the units that it held. They return when it
//!    rejoins, up to 1.1 times the mean load. If the returning units amount to at least three fifths of the mean load,
//!    the worker takes no others. A restart then moves that worker's units twice and moves nothing else.
//!
//! An owner is the *second choice* for a unit if step 2 would have chosen another member, had that member not been full
//! (at 1.1 times the mean load). The owner then delays its claim briefly, because workers whose views are a few
//! milliseconds apart can disagree about which members are full.
//!
//! As a result, adding or deleting a unit moves no other unit, losing a member moves only its units, and a new member
//! takes only its share. Running the algorithm on its own output changes nothing. Workers that briefly see different
//! holders may compute different owners, which is safe because ownership records decide where a unit runs.
//!
//! The score of a unit on a member is the XXH3-64 hash of the unit name, seeded with the XXH3-64 hash of the worker ID.
//! This must never change, because workers of different versions have to agree.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use twox_hash::XxHash3_64;

use super::eligibility::Needs;
use super::member::{Incarnation, Member, MemberState, OwnershipRecord};
use super::profile::Constraints;
use super::rules::Rules;

/// A unit that should run, as input to the assignment.
#[derive(Debug, Clone, Copy)]
pub(super) struct AssignableUnit<'a> {
    pub(super) name: &'a str,
    /// Tasks of the same connector are spread across members.
    pub(super) parent_connector: Option<&'a Arc<str>>,
    /// The name of the unit's main plugin.
    pub(super) plugin: &'a str,
    /// The names of the other plugins that the unit needs.
    pub(super) chain_plugins: &'a [String],
    pub(super) constraints: &'a Constraints,
    /// The name of the worker to which an operator has moved the task.
    pub(super) pinned_to: Option<&'a str>,
    /// The incarnation that holds the unit, even if that incarnation has ended.
    pub(super) holder: Option<Incarnation>,
    /// Like `holder`, but even if it has released the unit, and only if its claim was for the current task set.
    pub(super) last_holder: Option<Incarnation>,
    /// Whether the ownership record names this worker. A claim that has not been read back does not count.
    pub(super) held_here: bool,
    /// The digest of the unit's [home](home_worker) worker.
    pub(super) home_worker: Option<u64>,
}

impl<'a> AssignableUnit<'a> {
    pub(super) fn needs(&self) -> Needs<'a> {
        Needs { plugin: self.plugin, chain_plugins: self.chain_plugins, constraints: self.constraints }
    }
}

#[cfg(test)]
impl Default for AssignableUnit<'_> {
    fn default() -> Self {
        static UNCONSTRAINED: Constraints = Constraints::NONE;

        AssignableUnit {
            name: "",
            parent_connector: None,
            plugin: "",
            chain_plugins: &[],
            constraints: &UNCONSTRAINED,
            pinned_to: None,
            holder: None,
            last_holder: None,
            held_here: false,
            home_worker: None,
        }
    }
}

/// The worker that should run a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) incarnation: Incarnation,
    /// Whether a worker that has read other claims may choose another owner, as when a preferred member is full.
    pub(super) second_choice: bool,
}

/// Whether a member holds its share of the units.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ShareState {
    /// The member takes units from others until it has its share.
    Lacking,
    /// The member is still waiting for some of its former units to return.
    Returning,
    /// The member holds its full share.
    Held,
}

pub(super) fn score(unit: &str, seed: u64) -> u64 {
    XxHash3_64::oneshot_with_seed(seed, unit.as_bytes())
}

pub(super) fn accepts_units(member: &&Member) -> bool {
    member.state == MemberState::Joined
}

/// Returns the number of members that are taking their share from the others.
pub(super) fn count_new(members: &[Member]) -> usize {
    members.iter().filter(accepts_units).filter(|member| !member.settled).count()
}

/// Returns the digest of a unit's home: the worker that the unit returns to when that worker rejoins. The digest is the
/// hash of the worker ID, and `last` is the unit's ownership record. The record's writer is the home if it no longer
/// accepts units. Otherwise the home stored in the record applies.
pub(super) fn home_worker(last: &OwnershipRecord, accepts_units: impl Fn(Incarnation) -> bool) -> Option<u64> {
    match last {
        OwnershipRecord::ConnectNode(fields) if accepts_units(fields.incarnation) => fields.home_worker,
        OwnershipRecord::ConnectNode(fields) => Some(fields.worker),
        OwnershipRecord::Empty | OwnershipRecord::Java => None,
    }
}

/// Returns the home to store in this worker's claim of the unit.
///
/// The home is kept if it is this worker. Another worker remains the home only if both of these hold:
///
/// * This worker does not [lack](ShareState::Lacking) its share. If it does, it takes the unit permanently.
/// * The home worker is away: it does not accept units, or it has released this unit.
pub(super) fn home_of_claim(
    last: &OwnershipRecord,
    members: &[Member],
    own_digest: u64,
    share: ShareState,
) -> Option<u64> {
    let accepting = || members.iter().filter(accepts_units);
    let home_worker = home_worker(last, |incarnation| accepting().any(|member| member.incarnation == incarnation))?;
    let has_released = || {
        last.holder().is_none() && matches!(last, OwnershipRecord::ConnectNode(fields) if fields.worker == home_worker)
    };
    let is_away = || has_released() || accepting().all(|member| member.id.digest() != home_worker);
    (home_worker == own_digest || share != ShareState::Lacking && is_away()).then_some(home_worker)
}

/// Returns the highest-scoring member that accepts units. Used for work that needs no load balancing.
pub(super) fn highest_scoring(members: &[Member], name: &str) -> Option<Incarnation> {
    let best = members.iter().filter(accepts_units).max_by_key(|member| (score(name, member.id.digest()), &member.id));
    best.map(|member| member.incarnation)
}

/// The assignment state of a member that accepts units.
#[derive(Clone, Copy)]
struct MemberSlot {
    incarnation: Incarnation,
    /// The digest of the worker ID, which seeds the scores and identifies the worker as a home.
    seed: u64,
    /// The number of units that the member must hold to become settled, or 0 if it is settled.
    share: usize,
    /// The number of units that may still return to the member.
    returning_units: usize,
    load: usize,
}

/// The member that a unit is assigned to.
#[derive(Clone, Copy)]
struct Placement {
    slot: usize,
    /// Whether this member was chosen only because a preferred member is full.
    second_choice: bool,
}

/// Computes one assignment of units to members.
pub(super) struct Assigner<'a> {
    units: &'a [AssignableUnit<'a>],
    /// Sorted by worker ID, so that all workers break ties in the same way.
    slots: Vec<MemberSlot>,
    /// Indexed like `units`.
    placements: Vec<Option<Placement>>,
    /// The mean load, rounded down.
    mean: usize,
    /// The load at which a member is full: 1.1 times the mean, rounded up.
    max_load: usize,
}

impl<'a> Assigner<'a> {
    pub(super) fn new<'m>(members: impl IntoIterator<Item = &'m Member>, units: &'a [AssignableUnit<'a>]) -> Self {
        let mut accepting: Vec<&Member> = members.into_iter().filter(accepts_units).collect();
        accepting.sort_by(|one, other| one.id.cmp(&other.id));
        let count = accepting.len().max(1);
        let (mean, max_load) = (units.len() / count, (11 * units.len()).div_ceil(10 * count));
        let slot = |member: &&Member| {
            let seed = member.id.digest();
            let home_units = || units.iter().filter(|unit| unit.home_worker == Some(seed)).count().min(max_load);
            let returning_units = if member.settled { 0 } else { home_units() };
            let share = if member.settled || 5 * returning_units >= 3 * mean { returning_units } else { mean };
            MemberSlot { incarnation: member.incarnation, seed, share, returning_units, load: 0 }
        };
        Assigner {
            units,
            slots: accepting.iter().map(slot).collect(),
            placements: vec![None; units.len()],
            mean,
            max_load,
        }
    }

    /// Returns whether the incarnation holds its share. `held_homes` yields the home of each unit that it holds. An
    /// incarnation that does not accept units is reported as lacking.
    pub(super) fn share(
        &self,
        incarnation: Option<Incarnation>,
        held_homes: impl Iterator<Item = Option<u64>> + Clone,
    ) -> ShareState {
        match self.slots.iter().find(|slot| Some(slot.incarnation) == incarnation) {
            Some(slot) if held_homes.clone().count() < slot.share && slot.returning_units < slot.share => {
                ShareState::Lacking
            }
            Some(slot)
                if held_homes.filter(|home_worker| *home_worker == Some(slot.seed)).count() < slot.returning_units =>
            {
                ShareState::Returning
            }
            Some(_) => ShareState::Held,
            None => ShareState::Lacking,
        }
    }

    /// Returns the owner of each unit, in input order. All owners are `None` if no member accepts units.
    pub(super) fn owners(mut self, rules: Rules) -> Vec<Option<Owner>> {
        if !self.slots.is_empty() {
            let unplaced = self.keep(rules);
            self.place_unassigned(&unplaced);
            if rules.level() {
                self.level();
            }
        }
        let owner = |placement: &Placement| Owner {
            incarnation: self.slots[placement.slot].incarnation,
            second_choice: placement.second_choice,
        };
        self.placements.iter().map(|placement| placement.as_ref().map(owner)).collect()
    }

    fn assign_to(&mut self, unit: usize, placement: Placement) {
        if let Some(before) = self.placements[unit].replace(placement) {
            self.slots[before.slot].load -= 1;
        }
        self.slots[placement.slot].load += 1;
    }

    /// Assigns each unit to its home worker if that worker has rejoined, or else to its holder (steps 4 and 1). Returns
    /// the remaining units in hash order.
    fn keep(&mut self, rules: Rules) -> Vec<usize> {
        let units = self.units;
        let index_by = |key: fn(&MemberSlot) -> u64| {
            let mut slots: Vec<(u64, usize)> = self.slots.iter().map(key).zip(0..).collect();
            slots.sort_unstable();
            slots
        };
        let (by_incarnation, by_digest) = (index_by(|slot| slot.incarnation.0 as u64), index_by(|slot| slot.seed));
        let mut unplaced = Vec::new();
        for (unit, assignable) in units.iter().enumerate() {
            let home_slot = assignable
                .home_worker
                .and_then(|home_worker| find_slot(&by_digest, home_worker))
                .filter(|slot| self.slots[*slot].returning_units > 0);
            let holder = assignable.holder.or(assignable.last_holder).filter(|_| rules.keep());
            if let Some(slot) = home_slot {
                self.slots[slot].returning_units -= 1;
            }
            match home_slot.or_else(|| find_slot(&by_incarnation, holder?.0 as u64)) {
                Some(slot) => self.assign_to(unit, Placement { slot, second_choice: false }),
                None => unplaced.push(unit),
            }
        }
        unplaced.sort_by_cached_key(|unit| (score(units[*unit].name, 0), *unit));
        unplaced
    }

    fn place_unassigned(&mut self, unplaced: &[usize]) {
        for unit in unplaced {
            if let Some(placement) = self.best_placement(*unit) {
                self.assign_to(*unit, placement);
            }
        }
    }

    /// Returns the best member for an unplaced unit. At least one member has capacity, because the total capacity is
    /// 1.1 times the number of units.
    fn best_placement(&self, unit: usize) -> Option<Placement> {
        let name = self.units[unit].name;
        let (mut below_share, mut with_capacity, mut overall) =
            (BestSlot::default(), BestSlot::default(), BestSlot::default());
        for (index, slot) in self.slots.iter().enumerate() {
            let score = score(name, slot.seed);
            overall.consider(score, index);
            if slot.load < self.max_load {
                with_capacity.consider(score, index);
            }
            if slot.load < slot.share {
                below_share.consider(score, index);
            }
        }
        let first_choice = |slot| Placement { slot, second_choice: false };
        let second_choice = |slot| Placement { slot, second_choice: overall.slot() != Some(slot) };
        below_share.slot().map(first_choice).or_else(|| with_capacity.slot().map(second_choice))
    }

    /// Moves units to each member that is below its share (step 3 of the module documentation).
    fn level(&mut self) {
        for slot in 0..self.slots.len() {
            if self.slots[slot].load < self.slots[slot].share {
                self.fill_to_share(slot);
            }
        }
    }

    /// Moves units from members above the mean load until this member has its share.
    fn fill_to_share(&mut self, slot: usize) {
        let (units, MemberSlot { seed, share, .. }) = (self.units, self.slots[slot]);
        let is_above_mean = |placement: &Option<Placement>| {
            placement.is_some_and(|placement| self.slots[placement.slot].load > self.mean)
        };
        let candidates = (0..units.len()).filter(|unit| is_above_mean(&self.placements[*unit]));
        // Take units with a different home first. Otherwise a member could be left with only units that will return to
        // other workers.
        let has_no_other_home = |unit: usize| {
            let owner = self.placements[unit].map(|placement| self.slots[placement.slot].seed);
            units[unit].home_worker.is_none_or(|home_worker| Some(home_worker) == owner)
        };
        let rank = |unit: usize| (!has_no_other_home(unit), score(units[unit].name, seed), Reverse(unit));
        let mut ranked: BinaryHeap<_> = candidates.map(rank).collect();

        while self.slots[slot].load < share
            && let Some((_, _, Reverse(unit))) = ranked.pop()
        {
            let owner = self.placements[unit].map(|placement| placement.slot).filter(|owner| *owner != slot);
            if owner.is_some_and(|owner| self.slots[owner].load > self.mean) {
                self.assign_to(unit, Placement { slot, second_choice: false });
            }
        }
    }
}

fn find_slot(slots: &[(u64, usize)], key: u64) -> Option<usize> {
    slots.binary_search_by_key(&key, |(key, _)| *key).ok().map(|index| slots[index].1)
}

/// Tracks the highest-scoring slot seen so far. The first slot wins a tie.
#[derive(Default)]
struct BestSlot(Option<(u64, usize)>);

impl BestSlot {
    fn consider(&mut self, score: u64, slot: usize) {
        if self.0.is_none_or(|(best, _)| score > best) {
            self.0 = Some((score, slot));
        }
    }

    fn slot(&self) -> Option<usize> {
        self.0.map(|(_, slot)| slot)
    }
}

#[cfg(test)]
mod tests;
