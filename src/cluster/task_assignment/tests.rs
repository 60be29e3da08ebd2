//! Tests where the tasks of a group end up as workers come and go, and how many of them move.

use std::sync::Arc;

use proptest::prelude::*;

use super::super::assignment::{accepts_units, home_of_claim, home_worker};
use super::super::member::{MemberState, OwnershipFields, OwnershipRecord};
use super::super::placement::assign_owners;
use super::super::profile::{Constraints, Labels, NamePatterns, WorkerProfile};
use super::*;

/// More rounds of moves than levelling has waves.
const ROUNDS_MAX: usize = 30;

#[derive(Clone)]
struct Unit {
    name: String,
    connector: Option<Arc<str>>,
    constraints: Constraints,
    pinned_to: Option<String>,
    record: OwnershipRecord,
}

#[derive(Clone, Default)]
struct Group {
    members: Vec<Member>,
    units: Vec<Unit>,
    last_incarnation: i64,
}

fn labels(text: &str) -> Labels {
    text.split(',').filter_map(|it| it.split_once('=')).map(|(key, value)| (key.into(), value.into())).collect()
}

impl Group {
    /// Returns a group of settled workers with these labels.
    fn of(workers: &[&str]) -> Group {
        let mut group = Group::default();

        for (number, labels) in workers.iter().enumerate() {
            group.join(number, labels);
        }

        group.settle();
        group
    }

    fn join(&mut self, number: usize, label_text: &str) {
        let profile = WorkerProfile { name: format!("w{number}").into(), labels: labels(label_text), ..<_>::default() };

        self.last_incarnation += 1;
        let member = Member::for_tests(&format!("w{number}:8083"), self.last_incarnation);

        self.members.push(Member { settled: false, profile: Arc::new(profile), ..member });
    }

    /// Creates a connector with its instance and tasks, and lets the workers claim them.
    fn create(&mut self, connector: &str, tasks: usize, selector: &str) {
        let unit = |name, parent| Unit {
            name,
            connector: parent,
            constraints: Constraints { connector: connector.into(), labels: Some(labels(selector)) },
            pinned_to: None,
            record: OwnershipRecord::Empty,
        };

        self.units.push(unit(format!("connector-{connector}"), None));
        self.units.extend((0..tasks).map(|task| unit(format!("task-{connector}-{task}"), Some(connector.into()))));
        self.settle();
    }

    fn create_all(&mut self, task_counts: &[usize]) {
        for (number, tasks) in task_counts.iter().enumerate() {
            self.create(&format!("c{number}"), *tasks, "");
        }
    }

    fn assign(&self, own: Option<Incarnation>) -> (Vec<Option<Incarnation>>, ShareState) {
        let (owners, share) = self.owners(own);

        (owners.into_iter().map(|owner| Some(owner?.incarnation)).collect(), share)
    }

    fn owners(&self, own: Option<Incarnation>) -> (Vec<Option<Owner>>, ShareState) {
        let accepts = |it| self.members.iter().filter(accepts_units).any(|member| member.incarnation == it);
        let mut units = Vec::new();

        for unit in &self.units {
            let holder = unit.record.holder().map(|held| held.incarnation);
            let writer = if let OwnershipRecord::ConnectNode(it) = unit.record { Some(it.incarnation) } else { None };

            units.push(AssignableUnit {
                name: &unit.name,
                parent_connector: unit.connector.as_ref(),
                constraints: &unit.constraints,
                pinned_to: unit.pinned_to.as_deref(),
                holder,
                last_holder: writer,
                held_here: own.is_some() && holder == own,
                home_worker: home_worker(&unit.record, accepts),
                ..AssignableUnit::default()
            });
        }

        assign_owners(&self.members, &units, own, Rules::ALL)
    }

    /// Returns the units that are not with their owners, each with the records of its release and of its next claim.
    fn moves(&self) -> Vec<(usize, OwnershipRecord, OwnershipRecord)> {
        let shares: Vec<ShareState> = self.members.iter().map(|it| self.assign(Some(it.incarnation)).1).collect();
        let mut moves = Vec::new();

        for (index, (unit, owner)) in self.units.iter().zip(self.assign(None).0).enumerate() {
            if unit.record.holder().map(|held| held.incarnation) == owner {
                continue;
            }

            let release =
                |held: &OwnershipFields| OwnershipRecord::ConnectNode(OwnershipFields { held: false, ..*held });
            let release = unit.record.holder().map_or(unit.record, release);
            let owner = self.members.iter().zip(&shares).find(|(member, _)| Some(member.incarnation) == owner);
            let claim = owner.map(|(member, share)| OwnershipFields {
                incarnation: member.incarnation,
                claim: 0,
                held: true,
                config_offset: 0,
                task_set: 0,
                worker: member.id.digest(),
                home_worker: home_of_claim(&release, &self.members, member.id.digest(), *share),
            });

            moves.push((index, release, claim.map_or(release, OwnershipRecord::ConnectNode)));
        }

        moves
    }

    /// Moves units until all are with their owners, and settles the members. Returns the number of moves of tasks.
    fn settle(&mut self) -> usize {
        let mut moved = 0;

        for _ in 0..ROUNDS_MAX {
            let moves = self.moves();

            if moves.is_empty() {
                for member in self.members.iter().filter(accepts_units) {
                    assert_eq!(self.assign(Some(member.incarnation)).1, ShareState::Held, "{}", member.id);
                }

                self.members.iter_mut().for_each(|member| member.settled = true);
                return moved;
            }

            for (unit, _, claim) in moves {
                moved += usize::from(self.units[unit].connector.is_some());
                self.units[unit].record = claim;
            }
        }

        panic!("units keep moving");
    }

    /// Returns the number of tasks on each member, of one connector or of all.
    fn tasks(&self, connector: Option<&str>) -> Vec<usize> {
        let is_counted = |unit: &&Unit| unit.connector.as_deref().is_some_and(|it| connector.is_none_or(|c| c == it));
        let holders = || self.units.iter().filter(is_counted).filter_map(|unit| unit.record.holder());

        self.members.iter().map(|it| holders().filter(|held| held.incarnation == it.incarnation).count()).collect()
    }

    fn workers(&self) -> Vec<Option<u64>> {
        self.units.iter().map(|unit| Some(unit.record.holder()?.worker)).collect()
    }

    fn pin(&mut self, connector: &str, worker: &str) {
        for unit in self.units.iter_mut().filter(|unit| unit.connector.as_deref() == Some(connector)) {
            unit.pinned_to = Some(worker.to_owned());
        }
    }

    fn set_drained(&mut self, member: usize, is_drained: bool) {
        self.members[member].state = if is_drained { MemberState::Drained } else { MemberState::Joined };
        self.members[member].settled = is_drained;
    }

    /// Checks that the owners of tasks stay the same if any of the moves are under way or complete.
    fn assert_stable_midway(&self, progress: &[u8]) {
        let task_owners = |group: &Group| -> Vec<Option<Incarnation>> {
            let owners = group.assign(None).0.into_iter().zip(&group.units);

            owners.filter(|(_, unit)| unit.connector.is_some()).map(|(owner, _)| owner).collect()
        };
        let moves = self.moves().into_iter().filter(|(unit, ..)| self.units[*unit].connector.is_some());
        let mut midway = self.clone();

        // One move stays open, because the next wave would begin otherwise.
        for ((unit, release, claim), progress) in moves.skip(1).zip(progress) {
            midway.units[unit].record = [self.units[unit].record, release, claim][usize::from(*progress)];
        }

        assert_eq!(task_owners(&midway), task_owners(self));
    }
}

#[test]
fn workers_that_join_spread_each_connector() {
    for settles_between_joins in [true, false] {
        let mut group = Group::of(&[""]);
        group.create_all(&[4; 12]);

        for number in 1..4 {
            group.join(number, "");

            if settles_between_joins {
                assert_eq!(group.settle(), 48 / (number + 1), "only the new worker's share moves");
            }
        }

        group.settle();

        for number in 0..12 {
            assert_eq!(group.tasks(Some(&format!("c{number}"))), [1; 4], "c{number}");
        }
    }
}

#[test]
fn tasks_are_balanced_apart_from_connectors() {
    let mut created_later = Group::of(&["", "", ""]);
    created_later.create_all(&[1; 6]);

    let mut grown = Group::of(&[""]);
    grown.create_all(&[1; 6]);
    grown.join(1, "");
    grown.join(2, "");
    grown.settle();

    assert_eq!([created_later.tasks(None), grown.tasks(None)], [[2; 3]; 2]);
}

#[test]
fn workers_that_join_together_even_out_few_tasks() {
    for tasks in 1..=12_usize {
        let mut group = Group::of(&[""]);
        group.create_all(&vec![1; tasks]);

        for number in 1..4 {
            group.join(number, "");
        }

        let moved = group.settle();
        let loads = group.tasks(None);

        assert!(loads.iter().all(|load| (tasks / 4..=tasks.div_ceil(4)).contains(load)), "{loads:?}");
        assert_eq!(moved, tasks - loads[0], "no task should move twice");
    }
}

#[test]
fn tasks_are_spread_over_zones() {
    let mut group = Group::of(&["zone=a", "zone=a", "zone=a", "zone=b"]);
    group.create_all(&[2; 6]);

    for number in 0..6 {
        assert_eq!(group.tasks(Some(&format!("c{number}")))[3], 1, "c{number}");
    }
}

#[test]
fn worker_waits_if_it_gets_a_task_only_because_claims_arrive_out_of_order() {
    let mut disagreements = 0;

    for number in 0..10 {
        let mut group = Group::of(&["zone=a", "zone=a", "zone=b", "zone=b"]);
        group.create(&format!("c{number}"), 3, "");
        let claimants = group.assign(None).0;

        for first_read in 1..=3 {
            let mut view = group.clone();
            for unread in (1..=3).filter(|unit| *unit != first_read) {
                view.units[unread].record = OwnershipRecord::Empty;
            }

            let owners = view.owners(None).0.into_iter().flatten().zip(&claimants);
            for (owner, _) in owners.filter(|(owner, claimant)| Some(owner.incarnation) != **claimant) {
                assert!(owner.second_choice, "c{number}");
                disagreements += 1;
            }
        }
    }

    assert!(disagreements > 0);
}

#[test]
fn worker_in_new_zone_takes_task_even_without_share() {
    let mut group = Group::of(&["zone=a", "zone=a"]);
    group.create("c", 2, "");

    group.join(2, "zone=a");
    assert_eq!(group.settle(), 0);

    group.join(3, "zone=b");
    assert_eq!((group.settle(), group.tasks(None)[3]), (1, 1));
}

#[test]
fn connector_runs_only_on_workers_with_all_its_labels() {
    let mut group = Group::of(&["", "pool=big", "pool=big,disk=ssd"]);

    group.create("big", 4, "pool=big");
    group.create("fast", 2, "pool=big,disk=ssd");
    assert_eq!([group.tasks(Some("big")), group.tasks(Some("fast"))], [[0, 2, 2], [0, 0, 2]]);

    group.create("gpu", 1, "pool=gpu");
    assert_eq!(group.workers()[group.units.len() - 2..], [None, None], "neither the instance nor the task runs");

    group.join(3, "pool=gpu");
    assert_eq!((group.settle(), group.tasks(Some("gpu"))), (1, vec![0, 0, 0, 1]));
}

#[test]
fn worker_gives_up_connectors_that_it_excludes() {
    let mut group = Group::of(&["", ""]);
    group.create("shop-a", 2, "");
    group.create("web-a", 2, "");

    let excluded = NamePatterns::new(vec!["shop-*".into()]);
    group.members[0].profile = Arc::new(WorkerProfile { excluded, ..WorkerProfile::default() });

    assert_eq!(group.settle(), 1);
    assert_eq!([group.tasks(Some("shop-a")), group.tasks(Some("web-a"))], [[0, 2], [1, 1]]);
}

#[test]
fn pin_outlasts_balancing_but_yields_to_drains_and_labels() {
    let mut group = Group::of(&["pool=a", "pool=a", ""]);
    group.create("c", 4, "pool=a");

    group.pin("c", "w2");
    assert_eq!(group.settle(), 0, "w2 lacks the label");

    group.pin("c", "w0");
    group.join(3, "pool=a");
    assert_eq!((group.settle(), group.tasks(None)), (2, vec![4, 0, 0, 0]));

    group.set_drained(0, true);
    assert_eq!((group.settle(), group.tasks(None)), (4, vec![0, 2, 0, 2]));

    group.set_drained(0, false);
    assert_eq!((group.settle(), group.tasks(None)), (4, vec![4, 0, 0, 0]));

    group.units.iter_mut().for_each(|unit| unit.pinned_to = None);
    assert_eq!(group.settle(), 0);
}

#[test]
fn new_worker_gets_tasks_although_the_busiest_are_pinned() {
    let mut group = Group::of(&["", ""]);
    group.create("pinned", 20, "");
    group.create("free", 8, "");

    group.pin("pinned", "w0");
    group.pin("free", "w1");
    group.settle();
    group.pin("free", "gone");
    group.join(2, "");
    group.settle();

    assert_eq!(group.tasks(None), [20, 4, 4]);
}

/// A group with one zone label for each worker, and connectors with these numbers of tasks.
fn any_group(zones: u8) -> impl Strategy<Value = Group> {
    (prop::collection::vec(0..zones, 2..6), prop::collection::vec(1usize..7, 1..9)).prop_map(|(zones, task_counts)| {
        let zones: Vec<String> = zones.iter().map(|zone| format!("zone={zone}")).collect();
        let mut group = Group::of(&zones.iter().map(String::as_str).collect::<Vec<_>>());

        group.create_all(&task_counts);
        group
    })
}

impl std::fmt::Debug for Group {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let zones: Vec<_> = self.members.iter().map(|member| member.profile.zone()).collect();
        let units: Vec<&str> = self.units.iter().map(|unit| &*unit.name).collect();

        write!(f, "{zones:?} {units:?}")
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn new_worker_takes_its_share_and_nothing_else_moves(mut group in any_group(1)) {
        let count = group.members.len();

        group.join(count, "zone=0");
        let moved = group.settle();

        let loads = group.tasks(None);
        let total: usize = loads.iter().sum();

        prop_assert_eq!(moved, loads[count]);
        prop_assert!((total / loads.len()..=(11 * total).div_ceil(10 * loads.len())).contains(&moved), "{:?}", loads);
    }

    #[test]
    fn moves_to_new_worker_do_not_depend_on_their_order(
        mut group in any_group(3),
        progress in prop::collection::vec(0u8..3, 50),
    ) {
        group.join(group.members.len(), "zone=0");
        group.assert_stable_midway(&progress);
        group.settle();
    }

    #[test]
    fn drain_moves_only_the_workers_tasks_in_any_order(
        mut group in any_group(3),
        progress in prop::collection::vec(0u8..3, 50),
    ) {
        let load = group.tasks(None)[0];

        group.set_drained(0, true);
        group.assert_stable_midway(&progress);

        prop_assert_eq!(group.settle(), load);
        prop_assert_eq!(group.tasks(None)[0], 0);
    }

    #[test]
    fn tasks_return_after_a_drain(mut group in any_group(1)) {
        let before = group.tasks(None);
        let total: usize = before.iter().sum();
        let Some(member) = before.iter().position(|load| *load > 0 && *load == total / before.len()) else {
            return Ok(());
        };

        group.set_drained(member, true);
        group.settle();
        group.set_drained(member, false);

        prop_assert_eq!(group.settle(), before[member]);
        prop_assert_eq!(group.tasks(None), before);
    }

    #[test]
    fn levelling_ends_with_several_new_workers(mut group in any_group(3), zones in prop::collection::vec(0..4, 2..5)) {
        for zone in zones {
            group.join(group.members.len(), &format!("zone={zone}"));
        }

        group.settle();
    }
}
