//! Provides a naive reference implementation of the assignment of units to workers. It follows the `assignment` module
//! documentation and caches nothing. The real implementation must produce the same result.

use super::*;

pub(super) fn assign_reference(members: &[Member], units: &[AssignableUnit<'_>], rules: Rules) -> Vec<Option<Owner>> {
    let mut eligible: Vec<&Member> = members.iter().filter(accepts_units).collect();
    eligible.sort_by_key(|member| &member.id);
    let mut assigner = ReferenceAssigner { units, owners: vec![None; units.len()], eligible };
    if !assigner.eligible.is_empty() {
        assigner.keep_and_place(rules);
        if rules.level() {
            assigner.level();
        }
    }
    assigner.owners
}

struct ReferenceAssigner<'a> {
    units: &'a [AssignableUnit<'a>],
    owners: Vec<Option<Owner>>,
    eligible: Vec<&'a Member>,
}

impl ReferenceAssigner<'_> {
    fn mean(&self) -> usize {
        self.units.len() / self.eligible.len()
    }

    fn max_load(&self) -> usize {
        (11 * self.units.len()).div_ceil(10 * self.eligible.len())
    }

    /// Returns the units that return to an unsettled member.
    fn returning_units(&self, member: &Member) -> Vec<usize> {
        let is_home = |unit: &usize| !member.settled && self.units[*unit].home_worker == Some(member.id.digest());
        let home_units: Vec<usize> = (0..self.units.len()).filter(is_home).collect();
        home_units.into_iter().take(self.max_load()).collect()
    }

    fn share(&self, member: &Member) -> usize {
        match self.returning_units(member).len() {
            returning if member.settled || 5 * returning >= 3 * self.mean() => returning,
            _ => self.mean(),
        }
    }

    fn load(&self, incarnation: Incarnation) -> usize {
        self.owners.iter().flatten().filter(|owner| owner.incarnation == incarnation).count()
    }

    fn is_below_share(&self, member: &Member) -> bool {
        self.load(member.incarnation) < self.share(member)
    }

    /// Returns the best member for the unit among the allowed members.
    fn best(&self, unit: usize, allowed: impl Fn(&Member) -> bool) -> Option<Incarnation> {
        let allowed = self.eligible.iter().filter(|member| allowed(member));
        let rank = |member: &&&Member| Reverse(score(self.units[unit].name, member.id.digest()));
        allowed.min_by_key(rank).map(|member| member.incarnation)
    }

    fn keep_and_place(&mut self, rules: Rules) {
        let mut unplaced: Vec<usize> = (0..self.units.len()).collect();
        unplaced.sort_by_key(|unit| (score(self.units[*unit].name, 0), *unit));
        let holder_of = |assigner: &Self, unit: usize| {
            let is_home = |member: &&&Member| assigner.returning_units(member).contains(&unit);
            let holds = |member: &&&Member| rules.keep() && assigner.units[unit].holder == Some(member.incarnation);
            let found = assigner.eligible.iter().find(is_home).or_else(|| assigner.eligible.iter().find(holds));
            found.map(|member| member.incarnation)
        };
        for unit in 0..self.units.len() {
            self.owners[unit] = holder_of(self, unit).map(|incarnation| Owner { incarnation, second_choice: false });
        }
        unplaced.retain(|unit| self.owners[*unit].is_none());
        for unit in unplaced {
            let below_share = self.best(unit, |member| self.is_below_share(member));
            let incarnation =
                below_share.or_else(|| self.best(unit, |member| self.load(member.incarnation) < self.max_load()));
            let second_choice = below_share.is_none() && incarnation != self.best(unit, |_| true);
            self.owners[unit] = incarnation.map(|incarnation| Owner { incarnation, second_choice });
        }
    }

    fn level(&mut self) {
        for member in self.eligible.clone() {
            if !self.is_below_share(member) {
                continue;
            }
            let seed = member.id.digest();
            let mut order: Vec<usize> = (0..self.units.len()).collect();
            let has_other_home = |unit: usize| {
                let owner = self.eligible.iter().find(|candidate| {
                    self.owners[unit].is_some_and(|owner| owner.incarnation == candidate.incarnation)
                });
                self.units[unit].home_worker.is_some()
                    && self.units[unit].home_worker != owner.map(|owner| owner.id.digest())
            };
            order.sort_by_key(|unit| (!has_other_home(*unit), Reverse(score(self.units[*unit].name, seed)), *unit));
            for unit in order {
                let owner_is_above_mean =
                    self.owners[unit].is_some_and(|owner| self.load(owner.incarnation) > self.mean());
                if self.is_below_share(member) && owner_is_above_mean {
                    self.owners[unit] = Some(Owner { incarnation: member.incarnation, second_choice: false });
                }
            }
        }
    }
}
