//! Tests that the assignment of units to workers is balanced and moves as few units as possible. The `assignment`
//! module defines the terms home, share and settled.

mod reference;

use proptest::prelude::*;

use super::super::member::{OwnershipFields, WorkerId};
use super::*;

fn member(number: usize, settled: bool, state: MemberState) -> Member {
    Member { state, settled, ..Member::for_tests(&format!("connect-{number}.example:8083"), 1000 + number as i64) }
}

fn members(count: usize, settled: bool) -> Vec<Member> {
    (0..count).map(|number| member(number, settled, MemberState::Joined)).collect()
}

#[derive(Debug, Clone)]
struct Unit {
    name: String,
    last: OwnershipRecord,
}

impl Unit {
    fn holder(&self) -> Option<Incarnation> {
        self.last.holder().map(|held| held.incarnation)
    }
}

fn held(incarnation: Incarnation, worker: u64, home_worker: Option<u64>) -> OwnershipRecord {
    OwnershipRecord::ConnectNode(OwnershipFields {
        incarnation,
        claim: 0,
        held: true,
        config_offset: 0,
        task_set: -1,
        worker,
        home_worker,
    })
}

/// The units of a test cluster, with their ownership records.
#[derive(Debug, Clone, Default)]
struct Cluster {
    units: Vec<Unit>,
}

impl Cluster {
    fn add(&mut self, connector: usize) {
        self.units.push(Unit { name: format!("connector-c{connector}"), last: OwnershipRecord::Empty });
    }

    fn with_connectors(connectors: usize) -> Self {
        let mut cluster = Cluster::default();
        (0..connectors).for_each(|connector| cluster.add(connector));
        cluster
    }

    fn assignable(&self, members: &[Member]) -> Vec<AssignableUnit<'_>> {
        let accepts =
            |incarnation| members.iter().filter(accepts_units).any(|member| member.incarnation == incarnation);
        let units = self.units.iter();
        units
            .map(|Unit { name, last }| {
                let holder = last.holder().map(|held| held.incarnation);
                let home_worker = home_worker(last, accepts);
                AssignableUnit { name, holder, home_worker, ..AssignableUnit::default() }
            })
            .collect()
    }

    fn owners(&self, members: &[Member]) -> Vec<Option<Incarnation>> {
        Assigner::new(members, &self.assignable(members))
            .owners(Rules::ALL)
            .into_iter()
            .map(|owner| owner.map(|owner| owner.incarnation))
            .collect()
    }

    /// Gives every unit to its owner. Returns the number of units that moved from one member to another.
    fn apply_assignment(&mut self, members: &[Member]) -> usize {
        let owners = self.owners(members);
        let share_of = |member: &Member| {
            let held = self.units.iter().filter_map(|unit| unit.last.holder());
            let held = held.filter(|held| held.incarnation == member.incarnation).map(|held| held.home_worker);
            Assigner::new(members, &self.assignable(members)).share(Some(member.incarnation), held)
        };
        let shares: Vec<ShareState> = members.iter().map(share_of).collect();
        let mut moved = 0;
        for (unit, owner) in self.units.iter_mut().zip(owners) {
            let Some(owner) = owner.filter(|owner| Some(*owner) != unit.holder()) else { continue };
            let member_index = |incarnation| members.iter().position(|member| Some(member.incarnation) == incarnation);
            moved += usize::from(member_index(unit.holder()).is_some());
            let next = member_index(Some(owner)).expect("the owner is a member");
            let worker = members[next].id.digest();
            unit.last = held(owner, worker, home_of_claim(&unit.last, members, worker, shares[next]));
        }
        moved
    }

    /// Removes a member, gracefully or as if it crashed.
    fn remove_member(&mut self, members: &mut Vec<Member>, victim: usize, graceful: bool) -> Member {
        if graceful {
            members[victim].state = MemberState::Draining;
            self.apply_assignment(members);
        }
        let gone = members.remove(victim);
        self.apply_assignment(members);
        gone
    }

    /// Rejoins a removed member as a new incarnation and lets it settle.
    fn rejoin(&mut self, members: &mut Vec<Member>, gone: Member) {
        let incarnation = Incarnation(members.iter().map(|member| member.incarnation.0).max().unwrap_or(0) + 5000);
        members.push(Member { incarnation, state: MemberState::Joined, settled: false, ..gone });
        self.apply_assignment(members);
        assert_eq!(self.apply_assignment(members), 0);
        members.iter_mut().for_each(|member| member.settled = true);
        assert_eq!(self.apply_assignment(members), 0);
    }

    /// Returns the worker ID of each unit's holder.
    fn holders_by_worker(&self, members: &[Member]) -> Vec<Option<WorkerId>> {
        let worker_id_of = |incarnation| {
            members.iter().find(|member| Some(member.incarnation) == incarnation).map(|member| member.id.clone())
        };
        self.units.iter().map(|unit| worker_id_of(unit.holder())).collect()
    }

    fn loads(&self, members: &[Member]) -> Vec<usize> {
        let load = |member: &Member| self.units.iter().filter(|unit| unit.holder() == Some(member.incarnation)).count();
        members.iter().map(load).collect()
    }
}

/// Workers of different versions must compute the same scores.
#[test]
fn scores_are_frozen() {
    let seed = WorkerId::from("connect-0.example:8083").digest();
    assert_eq!(
        (seed, score("task-orders-0", seed), score("task-orders-0", 0)),
        (10205077493722466069, 16821845765258223382, 15801650369797473146)
    );
    let mut cluster = Cluster::with_connectors(12);
    cluster.apply_assignment(&members(3, true));
    let owners: Vec<i64> = cluster.units.iter().map(|unit| unit.holder().unwrap().0).collect();
    assert_eq!(owners, [1000, 1000, 1002, 1001, 1002, 1002, 1001, 1000, 1001, 1000, 1000, 1002]);
}

/// Other workers may read the release before the leaving worker's `draining` record, so the release itself must name
/// the home.
#[test]
fn leaving_worker_is_home_of_units_it_released() {
    let members = members(2, true);
    let (own, theirs) = (members[0].id.digest(), members[1].id.digest());
    let last = |held, home_worker| {
        let incarnation = members[1].incarnation;
        OwnershipRecord::ConnectNode(OwnershipFields {
            incarnation,
            claim: 0,
            held,
            config_offset: 0,
            task_set: -1,
            worker: theirs,
            home_worker,
        })
    };
    assert_eq!(home_of_claim(&last(false, Some(theirs)), &members, own, ShareState::Held), Some(theirs));
    assert_eq!(
        home_of_claim(&last(false, Some(theirs)), &members, own, ShareState::Lacking),
        None,
        "a worker below its share takes the unit permanently"
    );
    assert_eq!(
        home_of_claim(&last(false, None), &members, own, ShareState::Held),
        None,
        "the releasing worker is not leaving"
    );
    assert_eq!(home_of_claim(&last(false, Some(own)), &members, own, ShareState::Lacking), Some(own));
}

#[test]
fn units_have_no_owner_without_eligible_members() {
    let cluster = Cluster::with_connectors(4);
    assert_eq!(cluster.owners(&[]), [None; 4]);
    assert_eq!(cluster.owners(&[member(0, true, MemberState::Draining)]), [None; 4]);
    assert_eq!(highest_scoring(&[], "task-c0-0"), None);
}

#[test]
fn orphans_go_to_eligible_member() {
    let (one, other) = (member(0, true, MemberState::Draining), member(1, true, MemberState::Joined));
    assert_eq!(highest_scoring(&[one, other.clone()], "x"), Some(other.incarnation));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn assignment_is_balanced_and_stable(
        count in 1usize..20,
        connectors in 0usize..240,
        settled: bool
    ) {
        let members = members(count, settled);
        let mut cluster = Cluster::with_connectors(connectors);
        cluster.apply_assignment(&members);
        let max_load = (11 * cluster.units.len()).div_ceil(10 * count);
        prop_assert!(cluster.loads(&members).into_iter().all(|load| load <= max_load));
        prop_assert_eq!(cluster.apply_assignment(&members), 0);
    }

    /// Covers live, ended and missing holders, and settled, new and draining members.
    #[test]
    fn matches_reference_implementation(
        states in prop::collection::vec(0u8..4, 0..9),
        connectors in 0usize..140,
        holders in prop::collection::vec((0usize..12, 0usize..30), 140),
        keep: bool,
        level: bool,
    ) {
        let state = |state: u8| if state == 0 { MemberState::Draining } else { MemberState::Joined };
        let members: Vec<Member> = (states.iter().enumerate())
            .map(|(number, chosen)| member(number, *chosen > 1, state(*chosen)))
            .rev()
            .collect();
        let mut cluster = Cluster::with_connectors(connectors);
        for (unit, (holder, home_worker)) in cluster.units.iter_mut().zip(holders) {
            let digest = |number| member(number, true, MemberState::Joined).id.digest();
            if holder < 10 {
                let home_worker = (home_worker < 10).then(|| digest(home_worker));
                unit.last = held(Incarnation(1000 + holder as i64), digest(holder), home_worker);
            }
        }
        let units = cluster.assignable(&members);
        let rules = Rules { keep, level, ..Rules::ALL };
        prop_assert_eq!(
            Assigner::new(&members, &units).owners(rules),
            reference::assign_reference(&members, &units, rules)
        );
    }

    #[test]
    fn adding_or_deleting_connector_moves_no_other_unit(
        count in 1usize..12,
        connectors in 1usize..160,
        gone in 0usize..40
    ) {
        let members = members(count, true);
        let mut cluster = Cluster::with_connectors(connectors);
        cluster.apply_assignment(&members);
        cluster.add(connectors);
        prop_assert_eq!(cluster.apply_assignment(&members), 0);
        cluster.units.remove(gone % connectors);
        prop_assert_eq!(cluster.apply_assignment(&members), 0);
    }

    #[test]
    fn lost_or_draining_member_moves_only_its_units(
        count in 2usize..12,
        connectors in 1usize..160,
        lost in 0usize..12,
        drains: bool
    ) {
        let mut members = members(count, true);
        let mut cluster = Cluster::with_connectors(connectors);
        cluster.apply_assignment(&members);
        let lost = lost % count;
        let held = cluster.loads(&members)[lost];
        let mut remaining = members.clone();
        remaining.remove(lost);
        if drains {
            members[lost].state = MemberState::Draining;
            prop_assert_eq!(cluster.apply_assignment(&members), held);
        } else {
            // The other members keep all their units.
            prop_assert_eq!(cluster.apply_assignment(&remaining), 0);
        }
        prop_assert_eq!(cluster.loads(&remaining).into_iter().sum::<usize>(), cluster.units.len());
    }

    #[test]
    fn new_member_takes_exactly_its_share(count in 1usize..12, connectors in 1usize..240) {
        let mut members = members(count, true);
        let mut cluster = Cluster::with_connectors(connectors);
        cluster.apply_assignment(&members);
        members.push(member(count, false, MemberState::Joined));
        let share = cluster.units.len() / members.len();
        prop_assert_eq!(cluster.apply_assignment(&members), share);
        prop_assert_eq!(cluster.loads(&members)[count], share);
        prop_assert_eq!(cluster.apply_assignment(&members), 0, "the new member already has its share");
    }

    /// Because units return to their worker, a rolling restart moves each unit twice, and a worker that ran alone for a
    /// while does not keep all units.
    #[test]
    fn rejoining_worker_gets_its_units_back(
        count in 2usize..8,
        connectors in 5usize..60,
        restarts in prop::collection::vec((0usize..8, prop::bool::ANY), 1..8),
    ) {
        let mut members = members(count, true);
        let mut cluster = Cluster::with_connectors(2 * connectors);
        cluster.apply_assignment(&members);
        let mean = cluster.units.len() / count;
        let max_load = (11 * cluster.units.len()).div_ceil(10 * count);
        for (victim, graceful) in restarts {
            let (before, load_before) = (cluster.holders_by_worker(&members), cluster.loads(&members)[victim % count]);
            let gone = cluster.remove_member(&mut members, victim % count, graceful);
            cluster.rejoin(&mut members, gone);
            let moved = cluster
                .holders_by_worker(&members)
                .into_iter()
                .zip(&before)
                .filter(|(now, before)| now != *before)
                .count();
            let load = cluster.loads(&members)[count - 1];
            if 5 * load_before >= 3 * mean {
                // Units that exceeded its capacity at an earlier restart may return now.
                prop_assert!(
                    (load_before.min(max_load)..=max_load).contains(&load),
                    "load is {} after the restart and was {} before",
                    load,
                    load_before
                );
                prop_assert_eq!(moved, load_before.abs_diff(load));
            } else {
                prop_assert!(moved <= load_before + mean && load >= mean, "{} of {} units moved", moved, before.len());
            }
        }
    }

    /// If the new member took other units instead, a member could be left with only the units of an absent worker, and
    /// would have none once that worker returns.
    #[test]
    fn new_member_prefers_units_of_absent_workers(connectors in 10usize..60) {
        let mut members = members(3, false);
        let mut cluster = Cluster::with_connectors(connectors);
        cluster.apply_assignment(&members);
        members.iter_mut().for_each(|member| member.settled = true);
        let before = cluster.holders_by_worker(&members);
        let gone = cluster.remove_member(&mut members, 0, false);
        cluster.rejoin(&mut members, member(3, false, MemberState::Joined));
        for (now, before) in cluster.holders_by_worker(&members).into_iter().zip(before) {
            prop_assert!(
                now == before || before.as_ref() == Some(&gone.id),
                "unit moved to {:?} from {:?}",
                now,
                before
            );
        }
    }

    /// A worker that is still waiting for one of its own units does not permanently take the units of an absent worker.
    #[test]
    fn returning_worker_takes_no_other_units_permanently(connectors in 20usize..60, late_index in 0usize..8) {
        let mut members = members(3, false);
        let mut cluster = Cluster::with_connectors(connectors);
        cluster.apply_assignment(&members);
        members.iter_mut().for_each(|member| member.settled = true);
        let before = cluster.holders_by_worker(&members);
        let first = cluster.remove_member(&mut members, 0, true);
        let stopping = cluster.clone();
        members.push(Member { incarnation: Incarnation(7000), settled: false, state: MemberState::Joined, ..first });
        cluster.apply_assignment(&members);
        // The third worker is still stopping one of the returning units.
        let is_on_third = |unit: &usize| stopping.units[*unit].holder() == Some(members[1].incarnation);
        let moved = |unit: &usize| cluster.units[*unit].holder() == Some(Incarnation(7000)) && is_on_third(unit);
        let moved: Vec<usize> = (0..connectors).filter(moved).collect();
        let late = moved[late_index % moved.len()];
        cluster.units[late] = stopping.units[late].clone();
        let second = cluster.remove_member(&mut members, 0, false);
        cluster.rejoin(&mut members, second);
        prop_assert_eq!(cluster.holders_by_worker(&members), before);
    }

    /// A worker that joins while others are away keeps its share when they rejoin, in any order.
    #[test]
    fn every_member_keeps_at_least_half_its_share(
        count in 2usize..8,
        connectors in 5usize..60,
        departures in prop::collection::vec((0usize..8, prop::bool::ANY), 1..8),
        new_members in 0usize..3,
        rejoin_index in 0usize..8,
    ) {
        let mut members = members(count, false);
        let mut cluster = Cluster::with_connectors(2 * connectors);
        cluster.apply_assignment(&members);
        members.iter_mut().for_each(|member| member.settled = true);
        let mut gone: Vec<Member> = vec![];
        for (victim, graceful) in departures.into_iter().take(count) {
            gone.push(cluster.remove_member(&mut members, victim % (count - gone.len()), graceful));
        }
        for number in 0..new_members {
            cluster.rejoin(&mut members, member(count + number, false, MemberState::Joined));
        }
        while !gone.is_empty() {
            let next = gone.remove(rejoin_index % gone.len());
            cluster.rejoin(&mut members, next);
            let least = cluster.units.len() / members.len() / 2;
            prop_assert!(
                cluster.loads(&members).into_iter().all(|load| load >= least),
                "{:?}",
                cluster.loads(&members)
            );
        }
    }

    /// A moving unit is briefly free and must not be assigned to a different member in the meantime.
    #[test]
    fn assignment_is_stable_while_units_move_to_new_member(
        count in 1usize..8,
        connectors in 1usize..90,
        step in 0usize..100
    ) {
        let mut members = members(count, true);
        let mut cluster = Cluster::with_connectors(connectors);
        cluster.apply_assignment(&members);
        members.push(member(count, false, MemberState::Joined));
        let planned = cluster.owners(&members);
        let moving: Vec<usize> =
            (0..planned.len()).filter(|unit| planned[*unit] != cluster.units[*unit].holder()).collect();
        for (at, unit) in moving.iter().enumerate() {
            // Some units have arrived, some are free, and some have not moved yet.
            let last = &mut cluster.units[*unit].last;
            match ((at * 7 + step) % 3, *last) {
                (0, OwnershipRecord::ConnectNode(fields)) => {
                    *last = OwnershipRecord::ConnectNode(OwnershipFields { held: false, ..fields });
                }
                (1, _) => *last = held(members[count].incarnation, members[count].id.digest(), None),
                _ => {}
            }
        }
        prop_assert_eq!(cluster.owners(&members), planned);
    }
}

/// Run with `cargo test --release --lib -- --ignored --nocapture print_balance_and_move_table`
#[test]
#[ignore = "manual: prints a table for the docs"]
fn print_balance_and_move_table() {
    println!(
        "| members | units | max load / mean | moved by an addition | moved by a deletion | extra moves for a lost \
         member | extra moves for a new member | ms |"
    );
    for count in [1, 2, 3, 5, 10, 50, 200] {
        for units in [1, 10, 100, 1_000, 10_000, 50_000] {
            let mut members = members(count, true);
            let mut cluster = Cluster::with_connectors(units);
            cluster.apply_assignment(&members);
            let mean = units as f64 / count as f64;
            let max_load = cluster.loads(&members).into_iter().max().unwrap_or(0) as f64 / mean;
            let mut with_more_units = cluster.clone();
            with_more_units.add(units);
            let added = with_more_units.apply_assignment(&members);
            with_more_units.units.drain(..1);
            let deleted = with_more_units.apply_assignment(&members);
            let mut with_fewer_members = cluster.clone();
            let lost = if count > 1 { with_fewer_members.apply_assignment(&members[1..]) } else { 0 };
            members.push(member(count, false, MemberState::Joined));
            let begin = std::time::Instant::now();
            let extra_moves = cluster.apply_assignment(&members) - units / members.len();
            let ms = begin.elapsed().as_secs_f64() * 1e3;
            println!("| {count} | {units} | {max_load:.2} | {added} | {deleted} | {lost} | {extra_moves} | {ms:.1} |");
        }
    }
}
