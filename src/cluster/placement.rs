//! Computes the owners of all units. Each [pool](super::eligibility) is assigned independently.
//!
//! Within a pool, [tasks](super::task_assignment) are balanced apart from [connectors](super::assignment), which do
//! almost no work.

use std::collections::BTreeSet;

use super::assignment::{AssignableUnit, Assigner, Owner, ShareState, accepts_units, count_new};
use super::eligibility::Pools;
use super::member::{Incarnation, Member};
use super::rules::Rules;
use super::task_assignment::assign_tasks;

/// Assigns some units to the members of one pool. Has the same result as [`assign_owners`].
type Assign = fn(&[&Member], &[AssignableUnit<'_>], Option<Incarnation>, Rules) -> (Vec<Option<Owner>>, ShareState);

/// The tasks or the connectors of one pool.
struct UnitGroup<'a> {
    members: Vec<&'a Member>,
    units: Vec<AssignableUnit<'a>>,
    /// The index of each unit among all units.
    indexes: Vec<usize>,
    assign: Assign,
}

impl UnitGroup<'_> {
    fn has_member(&self, incarnation: Option<Incarnation>) -> bool {
        self.members.iter().any(|member| Some(member.incarnation) == incarnation)
    }

    fn is_below_share(&self, own: Option<Incarnation>, rules: Rules) -> bool {
        let with_own_as_new =
            |member: &&Member| Member { settled: Some(member.incarnation) != own, ..(*member).clone() };
        let members_if_new: Vec<Member> = self.members.iter().map(with_own_as_new).collect();

        let (owners_if_new, share) = (self.assign)(&Vec::from_iter(&members_if_new), &self.units, own, rules);
        if share == ShareState::Held {
            return false;
        }

        // The missing units may be assigned to this worker already, and only wait for its claims.
        let (owners, _) = (self.assign)(&self.members, &self.units, own, rules);
        let is_own = |owner: &Option<Owner>| owner.map(|owner| owner.incarnation) == own;
        let gains_units = owners_if_new.iter().zip(&owners).any(|(if_new, now)| is_own(if_new) && !is_own(now));

        // Units that could return to this worker are no reason to move, unless it needs them.
        let is_below_mean = owners.iter().filter(|owner| is_own(owner)).count() < self.units.len() / self.members.len();

        gains_units && (share == ShareState::Lacking || is_below_mean)
    }
}

fn group_units<'a>(members: &'a [Member], units: &[AssignableUnit<'a>], rules: Rules) -> Vec<UnitGroup<'a>> {
    let mut pools = Pools::with_rules(members, rules);
    let mut units_by_pool = vec![Vec::new()];

    for (index, unit) in units.iter().enumerate() {
        let pool = pools.pool_for(unit.needs());

        units_by_pool.resize(pools.members().len(), Vec::new());
        units_by_pool[pool].push(index);
    }

    let mut groups = Vec::new();

    for (members, indexes) in pools.members().iter().zip(units_by_pool) {
        let is_task = |index: &usize| units[*index].parent_connector.is_some();
        let (tasks, connectors): (Vec<usize>, Vec<usize>) = indexes.into_iter().partition(is_task);

        for (indexes, assign) in [(tasks, assign_tasks as Assign), (connectors, assign_connectors)] {
            let units = indexes.iter().map(|index| units[*index]).collect();

            groups.push(UnitGroup { members: members.clone(), units, indexes, assign });
        }
    }

    groups
}

/// Returns the owner of each unit, in input order, and whether this worker (`own_incarnation`) holds its share.
pub(super) fn assign_owners(
    members: &[Member],
    units: &[AssignableUnit<'_>],
    own_incarnation: Option<Incarnation>,
    rules: Rules,
) -> (Vec<Option<Owner>>, ShareState) {
    let mut owners = vec![None; units.len()];
    let mut shares = Vec::new();

    for group in group_units(members, units, rules) {
        let (assigned, share) = (group.assign)(&group.members, &group.units, own_incarnation, rules);

        for (index, owner) in group.indexes.iter().zip(assigned) {
            owners[*index] = owner;
        }

        shares.extend(group.has_member(own_incarnation).then_some(share));
    }

    (owners, shares.into_iter().min().unwrap_or(ShareState::Lacking))
}

/// Returns whether this worker has too few units, and would take some from others if it were a new member.
///
/// That is never the case while a member is taking its share, because the loads are about to change. Nor is it while a
/// task is pinned to a member: the operator has then chosen the loads, perhaps to give a busy task its own worker.
pub(super) fn is_below_share(
    members: &[Member],
    units: &[AssignableUnit<'_>],
    own_incarnation: Option<Incarnation>,
    rules: Rules,
) -> bool {
    let accepting = || members.iter().filter(accepts_units);
    let is_pinned = |unit: &AssignableUnit<'_>| unit.pinned_to.is_some_and(|to| accepting().any(|it| it.name() == to));

    if count_new(members) > 0 || units.iter().any(is_pinned) {
        return false;
    }

    // The pools ignore plugins that only some members publish, so a unit could move to a worker that cannot run it.
    let published = accepting().map(|member| (member.plugins.is_some(), member.chain_plugins.is_some()));
    if published.collect::<BTreeSet<_>>().len() > 1 {
        return false;
    }

    let groups = group_units(members, units, rules);

    groups.iter().any(|group| group.has_member(own_incarnation) && group.is_below_share(own_incarnation, rules))
}

fn assign_connectors(
    members: &[&Member],
    units: &[AssignableUnit<'_>],
    own_incarnation: Option<Incarnation>,
    rules: Rules,
) -> (Vec<Option<Owner>>, ShareState) {
    let assigner = Assigner::new(members.iter().copied(), units);
    let share =
        assigner.share(own_incarnation, units.iter().filter(|unit| unit.held_here).map(|unit| unit.home_worker));
    (assigner.owners(rules), share)
}

#[cfg(test)]
mod tests;
