//! Restricts each unit to the members that have its plugins: its connector plugin and its *chain* (converters,
//! transformations and predicates).
//!
//! Units that can run on the same set of members form a *pool*. Each pool is [assigned](super::assignment)
//! independently. Each plugin of a unit excludes the members that lack it, unless that would exclude all of them. In
//! that case the unit is assigned anyway, and the worker that runs it reports the missing plugin.
//!
//! There is a single pool if all members have the same plugins, or if any member runs a version that does not publish
//! its plugins. A member of such a version assigns all units across all members. The others must do the same, because
//! two workers that computed different owners could each wait forever for the other to claim a unit. For the same
//! reason, chains are ignored if any member does not publish its chain plugins.

use std::collections::{BTreeSet, HashMap};

use super::assignment::{AssignableUnit, Assigner, Owner, ShareState, accepts_units};
use super::member::{Incarnation, Member};
use super::rules::Rules;

struct Pool<'a> {
    members: Vec<&'a Member>,
    /// Indexes into the list of all units.
    units: Vec<usize>,
}

/// Returns the owner of each unit, in input order, and whether this worker (`own_incarnation`) holds its share.
pub(super) fn assign_owners(
    members: &[Member],
    units: &[AssignableUnit<'_>],
    own_incarnation: Option<Incarnation>,
    rules: Rules,
) -> (Vec<Option<Owner>>, ShareState) {
    let eligible: Vec<&Member> = members.iter().filter(accepts_units).collect();
    let plugins_differ = eligible
        .iter()
        .any(|member| member.plugins != eligible[0].plugins || member.chain_plugins != eligible[0].chain_plugins);
    if !plugins_differ || eligible.iter().any(|member| member.plugins.is_none()) || !rules.plugins() {
        return assign_pool(&eligible, units, own_incarnation, rules);
    }
    let (mut owners, mut shares) = (vec![None; units.len()], Vec::new());
    for pool in pools(&eligible, units) {
        let pool_units: Vec<AssignableUnit<'_>> = pool.units.iter().map(|unit| units[*unit]).collect();
        let (assigned, share) = assign_pool(&pool.members, &pool_units, own_incarnation, rules);
        for (unit, owner) in pool.units.into_iter().zip(assigned) {
            owners[unit] = owner;
        }
        if pool.members.iter().any(|member| Some(member.incarnation) == own_incarnation) {
            shares.push(share);
        }
    }
    (owners, shares.into_iter().min().unwrap_or(ShareState::Lacking))
}

/// Like [`assign_owners`], for the units of one pool.
fn assign_pool(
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

/// Groups the units into pools. The first pool contains all members.
fn pools<'a>(eligible: &[&'a Member], units: &[AssignableUnit<'_>]) -> Vec<Pool<'a>> {
    let use_chains = eligible.iter().all(|member| member.chain_plugins.is_some());
    let mut pools = vec![Pool { members: eligible.to_vec(), units: Vec::new() }];
    let mut pool_by_plugins: HashMap<(&str, &[String]), usize> = HashMap::new();
    for (index, unit) in units.iter().enumerate() {
        let chain_plugins: &[String] = if use_chains { unit.chain_plugins } else { &[] };
        let pool = *pool_by_plugins.entry((unit.plugin, chain_plugins)).or_insert_with(|| {
            let capable = members_with_plugin(eligible.to_vec(), unit.plugin, |member| member.plugins.as_deref());
            let capable = chain_plugins.iter().fold(capable, |capable, name| {
                members_with_plugin(capable, name, |member| member.chain_plugins.as_deref())
            });
            let existing = pools.iter().position(|pool| pool.members == capable);
            existing.unwrap_or_else(|| {
                pools.push(Pool { members: capable, units: Vec::new() });
                pools.len() - 1
            })
        });
        pools[pool].units.push(index);
    }
    pools
}

/// Returns the members that publish the plugin, or all given members if none does.
fn members_with_plugin<'a>(
    members: Vec<&'a Member>,
    plugin: &str,
    plugins_of: fn(&Member) -> Option<&BTreeSet<String>>,
) -> Vec<&'a Member> {
    let has_plugin = |member: &&Member| plugins_of(member).is_some_and(|plugins| plugins.contains(plugin));
    let capable: Vec<&Member> = members.iter().copied().filter(has_plugin).collect();
    if capable.is_empty() { members } else { capable }
}

#[cfg(test)]
mod tests;
