//! Stores the state of all known units, with indexes that find the units to reconcile.
//!
//! Reconciling every unit after every event would take quadratic time when many units start or stop together. A unit is
//! therefore *due* for reconciliation only when one of its inputs has changed:
//!
//! | Change | Due units |
//! |---|---|
//! | The unit's own state | The unit |
//! | State that affects its connector's barrier | The unit, and the blocked units if the barrier is now open |
//! | One of the unit's deadlines passes | The unit, and the blocked units if the barrier is now open |
//! | The caught-up time (see `lease`) or the fold position | The units that wait for it |
//! | The newest task set of a connector | All tasks of the connector |
//! | The unit's owner | The unit |
//! | This worker's lease | Its active units, and the units that wait for a lease |
//! | An input shared by all units | The units that this worker owns, holds or may have to clean up |
//!
//! Every change to a unit goes through [`UnitTable::change`], which maintains the indexes. An unnecessary
//! reconciliation only costs time. The simulator checks the result against a control plane that reconciles every unit
//! in every step.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use super::assignment::{AssignableUnit, Owner, ShareState, accepts_units, home_worker};
use super::member::{Incarnation, Member, Millis, Unit};
use super::ownership::{BarrierView, LocalState, UnitState};
use super::placement::{assign_owners, is_below_share};
use super::rebalance_delay::RebalanceDelay;
use super::rules::Rules;

type Name = Arc<str>;

#[derive(Default)]
pub(super) struct UnitTable {
    /// The values are boxed because a `BTreeMap` can allocate space for twice as many values as it holds.
    states: BTreeMap<Name, Box<UnitState>>,
    /// The tasks of each connector, sorted by name. A `Vec` is smaller than a set, and most connectors have a single
    /// task.
    tasks_by_connector: BTreeMap<Name, Vec<Name>>,
    due: BTreeSet<Name>,
    /// Units that may make progress when the caught-up time (see `lease`) or the fold position advances.
    waiting: BTreeSet<Name>,
    /// Units that will be claimed once more of the config topic is folded.
    awaiting_fold: BTreeSet<Name>,
    /// Units that are assigned here, and were reconciled without a lease.
    awaiting_lease: BTreeSet<Name>,
    /// Units that will be claimed once fewer appends are in flight.
    paced: BTreeSet<Name>,
    /// For each connector, the claimed units that a closed barrier blocked in their last reconciliation.
    blocked: BTreeMap<Name, BTreeSet<Name>>,
    /// Connectors whose barrier may have opened since the last pass.
    barriers_changed: BTreeSet<Name>,
    /// Units that this worker is running, claiming, holding or writing a status for.
    active: BTreeSet<Name>,
    /// The times at which units become due without any event.
    deadlines: BTreeSet<(Millis, Name)>,
    /// This worker's incarnation.
    own_incarnation: Option<Incarnation>,
    /// Whether a change since the last assignment may have left a unit without a usable owner.
    is_assignment_outdated: bool,
    /// Whether any other input of the assignment has changed, which affects only the balance.
    is_balance_outdated: bool,
    /// Whether the last assignment placed a unit that no accepting member held or had just released.
    had_free_units: bool,
    rebalance_delay: RebalanceDelay,
    /// The lost holders for which units waited in the last assignment.
    awaited_holders: BTreeSet<Incarnation>,
}

fn accepting_incarnations(members: &[Member]) -> BTreeSet<Incarnation> {
    members.iter().filter(accepts_units).map(|member| member.incarnation).collect()
}

/// The index entries of one unit.
#[derive(Default, PartialEq, Eq)]
struct IndexEntries {
    waiting: bool,
    active: bool,
    deadlines: [Option<Millis>; 3],
}

impl IndexEntries {
    fn from_state(state: &UnitState, own_incarnation: Option<Incarnation>) -> Self {
        let held = state.record.holder().is_some_and(|held| Some(held.incarnation) == own_incarnation);
        let waiting = match state.local {
            LocalState::Running(_) => false,
            LocalState::Claiming { .. } | LocalState::Claimed { .. } => true,
            LocalState::Idle => state.wanted.is_none() || held,
        };
        let is_running_or_claiming = matches!(state.local, LocalState::Running(_) | LocalState::Claiming { .. });
        let nonzero = |at| Some(at).filter(|at| *at > Millis(0));
        IndexEntries {
            waiting,
            active: state.writing.is_some() || is_running_or_claiming || held,
            deadlines: [state.contested_until, nonzero(state.claim_at), nonzero(state.retry_at)],
        }
    }
}

fn insert_or_remove(index: &mut BTreeSet<Name>, name: &Name, should_include: bool) {
    if should_include {
        index.insert(name.clone());
    } else {
        index.remove(name);
    }
}

impl UnitTable {
    /// Creates an empty table. The units of a lost worker wait `return_delay_ms` for it to return.
    pub(super) fn new(return_delay_ms: u64) -> Self {
        UnitTable { rebalance_delay: RebalanceDelay::new(return_delay_ms), ..UnitTable::default() }
    }

    pub(super) fn get(&self, name: &str) -> Option<&UnitState> {
        self.states.get(name).map(Box::as_ref)
    }

    /// Adds an entry for the unit if it has none.
    pub(super) fn insert_if_absent(&mut self, name: &Name, connector: Option<&Name>, partition: i32) {
        if self.states.contains_key(name) {
            return;
        }
        self.states.insert(name.clone(), Box::new(UnitState::new(connector.cloned(), partition)));
        if let Some(connector) = connector {
            let names = self.tasks_by_connector.entry(connector.clone()).or_default();
            if let Err(position) = names.binary_search(name) {
                names.insert(position, name.clone());
            }
        }
        // A unit without a record can close a barrier that was open.
        self.update_indexes(name, &IndexEntries::default());
        self.mark_due_with_barrier(name);
    }

    /// Modifies a unit, updates the indexes and marks the unit as due. Returns `None` if the unit is unknown.
    pub(super) fn change<T>(&mut self, name: &Name, change: impl FnOnce(&mut UnitState) -> T) -> Option<T> {
        let state = self.states.get_mut(name)?;
        let (before, barrier_view_before, holder_before) = (
            IndexEntries::from_state(state, self.own_incarnation),
            BarrierView::from_state(state),
            state.holder_for_assignment(self.own_incarnation),
        );
        let inputs_before = state.assignment_inputs();
        let last_holder_before = state.last_holder(self.own_incarnation);
        let result = change(state);
        // Starting a claim needs no new assignment, because the unit is already assigned here. The holder changes when
        // the record is read back.
        let holder_changed = !matches!(state.local, LocalState::Claiming { .. })
            && (state.holder_for_assignment(self.own_incarnation) != holder_before
                || state.last_holder(self.own_incarnation) != last_holder_before);

        if holder_changed || state.assignment_inputs() != inputs_before {
            let is_free = state.owner.is_none() || state.last_holder(self.own_incarnation).is_none();

            self.is_balance_outdated = true;
            self.is_assignment_outdated |= self.had_free_units || is_free;
        }

        let affects_barrier = BarrierView::from_state(state) != barrier_view_before;
        self.update_indexes(name, &before);
        if affects_barrier {
            self.mark_due_with_barrier(name);
        } else {
            self.due.insert(name.clone());
        }
        Some(result)
    }

    pub(super) fn remove(&mut self, name: &Name) {
        let Some(state) = self.states.get(name) else { return };
        let before = IndexEntries::from_state(state, self.own_incarnation);
        self.reindex(name, &before, &IndexEntries::default());
        self.mark_due_with_barrier(name);
        self.due.remove(name);
        self.awaiting_lease.remove(name);
        self.paced.remove(name);
        self.unblock(name);
        if let Some(connector) = self.states.remove(name).and_then(|state| state.parent_connector)
            && let Some(names) = self.tasks_by_connector.get_mut(&connector)
        {
            if let Ok(position) = names.binary_search(name) {
                names.remove(position);
            }
            if names.is_empty() {
                self.tasks_by_connector.remove(&connector);
            }
        }
    }

    fn update_indexes(&mut self, name: &Name, before: &IndexEntries) {
        let Some(after) = self.states.get(name).map(|state| IndexEntries::from_state(state, self.own_incarnation))
        else {
            return;
        };
        self.reindex(name, before, &after);
    }

    /// Updates only the entries that changed, so a deadline that has already passed is not inserted again.
    fn reindex(&mut self, name: &Name, before: &IndexEntries, after: &IndexEntries) {
        if before.waiting != after.waiting {
            insert_or_remove(&mut self.waiting, name, after.waiting);
        }
        if before.active != after.active {
            insert_or_remove(&mut self.active, name, after.active);
        }
        for at in before.deadlines.iter().filter(|at| !after.deadlines.contains(at)).flatten() {
            self.deadlines.remove(&(*at, name.clone()));
        }
        for at in after.deadlines.iter().filter(|at| !before.deadlines.contains(at)).flatten() {
            self.deadlines.insert((*at, name.clone()));
        }
    }

    fn mark_due_with_barrier(&mut self, name: &Name) {
        self.due.insert(name.clone());
        self.barriers_changed.extend(self.states.get(name).and_then(|state| state.parent_connector.clone()));
    }

    /// Marks a claimed unit to be reconciled again when its connector's barrier opens.
    pub(super) fn wait_for_barrier(&mut self, name: &Name) {
        if let Some(connector) = self.states.get(name).and_then(|state| state.parent_connector.clone()) {
            self.blocked.entry(connector).or_default().insert(name.clone());
        }
    }

    fn unblock(&mut self, name: &Name) {
        if let Some(connector) = self.states.get(name).and_then(|state| state.parent_connector.as_ref())
            && let Some(blocked) = self.blocked.get_mut(connector)
            && blocked.remove(name)
            && blocked.is_empty()
        {
            self.blocked.remove(connector);
        }
    }

    /// Drains the connectors whose barrier may have opened, and returns the ones that have blocked units.
    pub(super) fn take_changed_barriers(&mut self) -> Vec<Name> {
        std::mem::take(&mut self.barriers_changed)
            .into_iter()
            .filter(|connector| self.blocked.contains_key(connector))
            .collect()
    }

    /// Marks the units that this connector's barrier was blocking as due.
    pub(super) fn mark_blocked_due(&mut self, connector: &Name) {
        self.due.extend(self.blocked.remove(connector).unwrap_or_default());
    }

    pub(super) fn mark_tasks_due(&mut self, connector: &Name) {
        self.due.extend(self.tasks_by_connector.get(connector).into_iter().flatten().cloned());
    }

    /// Marks the units that wait for the caught-up time or the fold position as due.
    pub(super) fn mark_waiting_due(&mut self) {
        self.due.extend(self.waiting.iter().cloned());
    }

    pub(super) fn mark_all_due(&mut self) {
        self.due.extend(self.states.keys().cloned());
    }

    /// Marks the units that this worker owns, holds or may have to clean up as due. It never acts on the others.
    pub(super) fn mark_own_due(&mut self) {
        let owned = self.states.iter().filter(|(_, state)| state.owner == self.own_incarnation).map(|(name, _)| name);

        self.due.extend(owned.chain(&self.active).chain(&self.waiting).cloned());
    }

    /// Marks the units with a deadline that has passed as due.
    pub(super) fn mark_expired_due(&mut self, now: Millis) {
        while self.deadlines.first().is_some_and(|(at, _)| *at <= now)
            && let Some((_, name)) = self.deadlines.pop_first()
        {
            self.mark_due_with_barrier(&name);
        }
    }

    /// Drains the due units, in name order.
    pub(super) fn take_due(&mut self) -> BTreeSet<Name> {
        let due = std::mem::take(&mut self.due);
        if !self.blocked.is_empty() {
            due.iter().for_each(|name| self.unblock(name));
        }
        due
    }

    /// Returns the earliest deadline of any unit, which may be in the past.
    pub(super) fn next_deadline(&self) -> Option<Millis> {
        let unit_deadline = self.deadlines.first().map(|(at, _)| *at);
        [unit_deadline, self.rebalance_delay.next_expiry()].into_iter().flatten().min()
    }

    /// Returns any unit that this worker still runs or holds.
    pub(super) fn any_active_unit(&self) -> Option<&Name> {
        self.active.first()
    }

    /// Returns the number of units that this worker runs or holds.
    pub(super) fn active_count(&self) -> usize {
        self.active.len()
    }

    /// Returns the states of the connector's tasks.
    pub(super) fn task_states(&self, connector: &Name) -> impl DoubleEndedIterator<Item = &UnitState> {
        self.tasks_by_connector.get(connector).into_iter().flatten().filter_map(|name| self.get(name))
    }

    /// Returns the names and states of the connector's tasks.
    pub(super) fn task_entries(&self, connector: &Name) -> impl Iterator<Item = (&Name, &UnitState)> {
        self.tasks_by_connector.get(connector).into_iter().flatten().filter_map(|name| Some((name, self.get(name)?)))
    }

    /// Returns the units that sort after `name`, or all units, in name order.
    pub(super) fn iter_after(&self, name: Option<&str>) -> impl Iterator<Item = (&Name, &UnitState)> {
        let from = name.map_or(Bound::Unbounded, Bound::Excluded);
        self.states.range::<str, _>((from, Bound::Unbounded)).map(|(name, state)| (name, state.as_ref()))
    }

    /// Returns the holder of each held unit.
    pub(super) fn holders(&self) -> impl Iterator<Item = Incarnation> {
        self.states.values().filter_map(|state| state.record.holder()).map(|held| held.incarnation)
    }

    /// Returns the commit offset of the newest task set among the connector's wanted tasks.
    pub(super) fn newest_set(&self, connector: &Name) -> Option<i64> {
        self.task_states(connector).filter_map(|state| state.wanted.as_ref()).map(|unit| unit.task_set).max()
    }

    /// Sets the unit's definition, or clears it if the unit is no longer wanted. Returns its connector if it is a task.
    pub(super) fn set_wanted(&mut self, name: &Name, wanted: Option<&Unit>) -> Option<Name> {
        if let Some(unit) = wanted {
            self.insert_if_absent(name, unit.parent_connector.as_ref(), unit.status_partition);
            // A unit with other plugins, labels or pins may have to move, and a new task set is placed anew.
            let before = self.states.get(name).and_then(|state| state.wanted.as_ref());
            self.is_assignment_outdated |= before.is_some_and(|before| before != unit);
        }
        self.change(name, |state| {
            state.wanted = wanted.cloned();
            state.parent_connector.clone()
        })?
    }

    /// Requests a new assignment, because the members have changed.
    pub(super) fn invalidate_assignment(&mut self) {
        self.is_assignment_outdated = true;
    }

    /// Requests a new assignment after a change that affects only the balance.
    pub(super) fn invalidate_balance(&mut self) {
        self.is_balance_outdated = true;
    }

    pub(super) fn had_free_units(&self) -> bool {
        self.had_free_units
    }

    /// Returns whether an input of the assignment has changed.
    pub(super) fn needs_assignment(&self) -> bool {
        self.is_assignment_outdated || self.is_balance_outdated
    }

    /// Like `needs_assignment`, but ignores changes that affect only the balance.
    pub(super) fn is_assignment_outdated(&self) -> bool {
        self.is_assignment_outdated
    }

    /// Like `is_assignment_outdated`, but also true if a rebalance delay has expired and has not been handled yet.
    pub(super) fn will_be_assigned(&self, now: Millis) -> bool {
        self.is_assignment_outdated || self.rebalance_delay.next_expiry().is_some_and(|at| now >= at)
    }

    /// Requests a new assignment if a rebalance delay has expired.
    pub(super) fn check_rebalance_delay(&mut self, now: Millis) {
        self.is_assignment_outdated = self.will_be_assigned(now);
    }

    /// Returns the time until which the unit waits for its lost holder to return.
    pub(super) fn return_deadline(&self, state: &UnitState, members: &[Member], now: Millis) -> Option<Millis> {
        self.rebalance_delay.until(state.holder()?, members).filter(|until| now < *until)
    }

    /// Returns the number of known units.
    pub(super) fn count(&self) -> usize {
        self.states.len()
    }

    /// Marks the unit to be reconciled again when more of the config topic is folded.
    pub(super) fn wait_for_fold(&mut self, name: &Name) {
        self.awaiting_fold.insert(name.clone());
    }

    /// Marks the units that were waiting for the fold as due.
    pub(super) fn mark_awaiting_fold_due(&mut self) {
        let awaiting_fold = std::mem::take(&mut self.awaiting_fold);
        self.due.extend(awaiting_fold.into_iter().filter(|name| self.states.contains_key(name)));
    }

    /// Marks the unit to be reconciled again when this worker's lease changes.
    pub(super) fn wait_for_lease(&mut self, name: &Name) {
        self.awaiting_lease.insert(name.clone());
    }

    /// Marks the units that a change of this worker's lease can affect as due.
    pub(super) fn mark_lease_dependent_due(&mut self) {
        self.due.append(&mut self.awaiting_lease);
        self.due.extend(self.active.iter().cloned());
    }

    /// Marks the unit to be reconciled again when another claim may be written.
    pub(super) fn pace(&mut self, name: &Name) {
        self.paced.insert(name.clone());
    }

    pub(super) fn take_paced(&mut self) -> Option<Name> {
        self.paced.pop_first()
    }

    /// Returns the total number of index entries.
    pub(super) fn indexed(&self) -> usize {
        let task_count: usize = self.tasks_by_connector.values().map(Vec::len).sum();
        let blocked: usize = self.blocked.values().map(BTreeSet::len).sum();
        task_count
            + blocked
            + self.rebalance_delay.count()
            + self.due.len()
            + self.waiting.len()
            + self.active.len()
            + self.deadlines.len()
    }

    /// Computes the owner of each wanted unit, and returns whether this worker holds its share. Units that wait for a
    /// lost worker get no owner. If this worker is the second choice for a unit, its claim is delayed by
    /// `second_choice_delay_ms`. This worker owns the `reclaimed` units in any case.
    pub(super) fn assign(
        &mut self,
        members: &[Member],
        reclaimed: &BTreeSet<Name>,
        now: Millis,
        second_choice_delay_ms: u64,
        rules: Rules,
    ) -> ShareState {
        self.is_assignment_outdated = false;
        self.is_balance_outdated = false;

        let delayed_claim_at = now.plus(second_choice_delay_ms);
        let holders =
            self.states.values().filter_map(|state| state.holder_for_assignment(self.own_incarnation).flatten());
        self.awaited_holders = self.rebalance_delay.update(holders, members, now);

        let wanted = self.assignable_units(members);
        let eligible = accepting_incarnations(members);
        let had_free_units = wanted.iter().any(|unit| unit.last_holder.is_none_or(|it| !eligible.contains(&it)));

        let (owners, share) = assign_owners(members, &wanted, self.own_incarnation, rules);
        self.had_free_units = had_free_units;

        let mut owners = owners.into_iter();
        let mut changed = Vec::new();
        for (name, state) in &self.states {
            let owner = self.assignable_holder(state).and_then(|_| owners.next().flatten());
            let reclaimer = self.own_incarnation.filter(|_| reclaimed.contains(name));
            let owner = reclaimer.map(|incarnation| Owner { incarnation, second_choice: false }).or(owner);
            let incarnation = owner.map(|owner| owner.incarnation);
            let is_second_choice_here =
                owner.is_some_and(|owner| owner.second_choice && Some(owner.incarnation) == self.own_incarnation);
            let claim_at = if is_second_choice_here { delayed_claim_at } else { Millis(0) };
            // Keep the original delay if this worker is still the second choice, and cancel it otherwise.
            if state.owner != incarnation || state.claim_at > claim_at {
                changed.push((name.clone(), incarnation, claim_at));
            }
        }
        for (name, incarnation, claim_at) in changed {
            self.change(&name, |state| (state.owner, state.claim_at) = (incarnation, claim_at));
        }
        share
    }

    /// Returns whether this worker would take units from others if it were a new member.
    pub(super) fn is_below_share(&self, members: &[Member], rules: Rules) -> bool {
        is_below_share(members, &self.assignable_units(members), self.own_incarnation, rules)
    }

    /// Returns the unit's holder, or `None` if the unit is not assigned at all.
    fn assignable_holder(&self, state: &UnitState) -> Option<Option<Incarnation>> {
        let holder = state.holder_for_assignment(self.own_incarnation)?;

        holder.is_none_or(|incarnation| !self.awaited_holders.contains(&incarnation)).then_some(holder)
    }

    fn assignable_units(&self, members: &[Member]) -> Vec<AssignableUnit<'_>> {
        let eligible = accepting_incarnations(members);
        let mut wanted: Vec<AssignableUnit<'_>> = Vec::with_capacity(self.states.len());
        wanted.extend(self.states.iter().filter_map(|(name, state)| {
            let (Unit { plugin, chain_plugins, constraints, pinned_to, .. }, parent_connector) =
                (state.wanted.as_ref()?, state.parent_connector.as_ref());
            let held_here = self.own_incarnation.is_some() && state.holder() == self.own_incarnation;
            let home_worker = home_worker(&state.record, |incarnation| eligible.contains(&incarnation));
            Some(AssignableUnit {
                name,
                parent_connector,
                plugin,
                chain_plugins,
                constraints,
                pinned_to: pinned_to.as_deref(),
                holder: self.assignable_holder(state)?,
                last_holder: state.last_holder(self.own_incarnation),
                held_here,
                home_worker,
            })
        }));

        wanted
    }

    /// Sets this worker's incarnation, and rebuilds the indexes that depend on it.
    pub(super) fn set_own_incarnation(&mut self, own_incarnation: Option<Incarnation>) {
        if self.own_incarnation == own_incarnation {
            return;
        }
        self.own_incarnation = own_incarnation;
        self.is_assignment_outdated = true;
        (self.waiting, self.active) = Default::default();
        for (name, state) in &self.states {
            let entries = IndexEntries::from_state(state, own_incarnation);
            insert_or_remove(&mut self.waiting, name, entries.waiting);
            insert_or_remove(&mut self.active, name, entries.active);
        }
        self.mark_all_due();
    }

    /// Gives up all units. Returns the name and claim of each unit that must be stopped hard.
    pub(super) fn stop_all_hard(&mut self) -> Vec<(Name, u64)> {
        let names: Vec<Name> = self.states.keys().cloned().collect();
        let stop = |name: Name| {
            let claim = self.change(&name, UnitState::stop_hard)??;
            Some((name, claim))
        };
        names.into_iter().filter_map(stop).collect()
    }

    /// Asserts that the indexes are consistent with the unit states.
    #[cfg(any(test, feature = "switches"))]
    pub(super) fn check(&self, now: Millis) {
        let names = |should_include: &dyn Fn(&UnitState) -> bool| -> BTreeSet<Name> {
            self.states.iter().filter(|(_, state)| should_include(state)).map(|(name, _)| name.clone()).collect()
        };
        assert_eq!(self.waiting, names(&|state| IndexEntries::from_state(state, self.own_incarnation).waiting));
        assert_eq!(self.active, names(&|state| IndexEntries::from_state(state, self.own_incarnation).active));
        for (connector, tasks) in &self.tasks_by_connector {
            assert!(
                tasks.iter().eq(names(&|state| state.parent_connector.as_ref() == Some(connector)).iter()),
                "{connector}"
            );
        }
        let task_count: usize = self.tasks_by_connector.values().map(Vec::len).sum();
        assert_eq!(task_count, names(&|state| state.parent_connector.is_some()).len());
        let later: BTreeSet<_> = self.deadlines.iter().filter(|(at, _)| *at > now).cloned().collect();
        let expected = self.states.iter().flat_map(|(name, state)| {
            let at = IndexEntries::from_state(state, self.own_incarnation).deadlines.into_iter().flatten();
            at.filter(|at| *at > now).map(|at| (at, name.clone()))
        });
        assert_eq!(later, expected.collect());
        assert!(self.due.iter().all(|name| self.states.contains_key(name)));
    }
}
