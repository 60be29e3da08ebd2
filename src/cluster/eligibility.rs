//! Decides which members may run a unit. The units that may run on the same members form a *pool*.
//!
//! A member must accept units, have the connector's labels, and not exclude its name. Among those members, each plugin
//! of the unit then rules out the ones that lack it, unless that would rule out all of them. In that case the unit is
//! assigned anyway, and the worker that runs it reports the missing plugin. A unit's plugins are its connector plugin
//! and its *chain*: converters, transformations and predicates.
//!
//! A member does not publish its plugins or chains if they are too many for its record. They then count for no member.

use std::collections::{BTreeSet, HashMap};

use super::assignment::accepts_units;
use super::member::{Member, Unit};
use super::profile::{Constraints, Labels, NamePatterns};
use super::rules::Rules;

/// What a unit needs from a worker.
#[derive(Debug, Clone, Copy)]
pub(super) struct Needs<'a> {
    pub(super) plugin: &'a str,
    pub(super) chain_plugins: &'a [String],
    pub(super) constraints: &'a Constraints,
}

/// Everything on which a unit's pool depends. The flags say which of the members' distinct exclusions apply.
type PoolKey<'a> = (&'a str, &'a [String], Option<&'a Labels>, Vec<bool>);

/// The pools of a group, which are created as units are looked up.
pub struct Pools<'a> {
    /// The first pool has all members that accept units.
    pools: Vec<Vec<&'a Member>>,
    pool_by_key: HashMap<PoolKey<'a>, usize>,
    /// The distinct exclusions of the members, unless they are empty.
    exclusions: Vec<&'a NamePatterns>,
    uses_plugins: bool,
    uses_chains: bool,
}

impl<'a> Pools<'a> {
    pub fn new(members: &'a [Member]) -> Self {
        Self::with_rules(members, Rules::ALL)
    }

    pub(super) fn with_rules(members: &'a [Member], rules: Rules) -> Self {
        let accepting: Vec<&Member> = members.iter().filter(accepts_units).collect();

        let plugins_differ = accepting
            .iter()
            .any(|member| member.plugins != accepting[0].plugins || member.chain_plugins != accepting[0].chain_plugins);
        let uses_plugins = plugins_differ && accepting.iter().all(|member| member.plugins.is_some()) && rules.plugins();
        let uses_chains = accepting.iter().all(|member| member.chain_plugins.is_some());

        let mut exclusions = Vec::new();
        for excluded in accepting.iter().map(|member| &member.profile.excluded) {
            if !excluded.patterns().is_empty() && !exclusions.contains(&excluded) {
                exclusions.push(excluded);
            }
        }

        let pools = vec![accepting];

        Pools { pools, pool_by_key: HashMap::new(), exclusions, uses_plugins, uses_chains }
    }

    /// Returns the members of each pool so far. A pool is empty if no member may run its units.
    pub fn members(&self) -> &[Vec<&'a Member>] {
        &self.pools
    }

    /// Returns the index of the unit's pool.
    pub fn pool_of(&mut self, unit: &'a Unit) -> usize {
        let Unit { plugin, chain_plugins, constraints, .. } = unit;

        self.pool_for(Needs { plugin, chain_plugins, constraints })
    }

    pub(super) fn pool_for(&mut self, needs: Needs<'a>) -> usize {
        let Needs { plugin, chain_plugins, constraints } = needs;
        let is_constrained = constraints.requires_labels() || !self.exclusions.is_empty();

        if !is_constrained && !self.uses_plugins {
            return 0;
        }

        let excluded = self.exclusions.iter().map(|patterns| patterns.matches(&constraints.connector)).collect();
        let key = (plugin, chain_plugins, constraints.labels.as_ref(), excluded);

        if let Some(pool) = self.pool_by_key.get(&key) {
            return *pool;
        }

        let eligible = self.eligible_members(needs);
        let existing = self.pools.iter().position(|pool| are_same_members(pool, &eligible));
        let pool = existing.unwrap_or(self.pools.len());

        if existing.is_none() {
            self.pools.push(eligible);
        }

        self.pool_by_key.insert(key, pool);

        pool
    }

    fn eligible_members(&self, needs: Needs<'_>) -> Vec<&'a Member> {
        let mut members = self.pools[0].clone();
        members.retain(|member| needs.constraints.allow(member));

        if self.uses_plugins {
            keep_members_with(&mut members, needs.plugin, |member| member.plugins.as_deref());

            for plugin in needs.chain_plugins.iter().filter(|_| self.uses_chains) {
                keep_members_with(&mut members, plugin, |member| member.chain_plugins.as_deref());
            }
        }

        members
    }
}

fn are_same_members(one: &[&Member], other: &[&Member]) -> bool {
    one.iter().map(|member| &member.id).eq(other.iter().map(|member| &member.id))
}

/// Keeps the members that publish the plugin, or all of them if none does.
fn keep_members_with(members: &mut Vec<&Member>, plugin: &str, plugins_of: fn(&Member) -> Option<&BTreeSet<String>>) {
    let has_plugin = |member: &&Member| plugins_of(member).is_some_and(|plugins| plugins.contains(plugin));

    if members.iter().any(has_plugin) {
        members.retain(has_plugin);
    }
}
