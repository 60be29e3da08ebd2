//! Tests that units are assigned to workers that have their plugins. A unit's *chain* is its converters,
//! transformations and predicates.

use std::sync::Arc;

use proptest::prelude::*;

use super::*;

const PLUGINS: [&str; 3] = ["File", "Orders", "Audit"];

/// Whether a member has each plugin, or `None` if it does not publish its plugins.
type PluginSet = Option<[bool; 3]>;

/// The index of the unit's plugin, and its holder.
type Unit = (usize, Option<Incarnation>);

fn incarnation_of(number: usize) -> Incarnation {
    Incarnation(1000 + number as i64)
}

fn member(number: usize, plugin_set: PluginSet, settled: bool) -> Member {
    let names = |plugin_set: [bool; 3]| -> BTreeSet<String> {
        PLUGINS.iter().zip(plugin_set).filter(|(_, has)| *has).map(|(name, _)| String::from(*name)).collect()
    };
    let member = Member::for_tests(&format!("connect-{number}.example:8083"), incarnation_of(number).0);

    Member { settled, plugins: plugin_set.map(|plugin_set| Arc::new(names(plugin_set))), ..member }
}

fn members(plugin_sets: &[PluginSet], settled: bool) -> Vec<Member> {
    plugin_sets.iter().enumerate().map(|(number, plugin_set)| member(number, *plugin_set, settled)).collect()
}

/// Returns the owner of each unit, and whether the last member holds its share.
fn compute_owners(members: &[Member], units: &[Unit]) -> (Vec<Option<Incarnation>>, ShareState) {
    let own = members.last().map(|member| member.incarnation);
    let names: Vec<String> = (0..units.len()).map(|number| format!("connector-{number}")).collect();
    let mut assignable = Vec::new();
    for (name, (plugin, holder)) in names.iter().zip(units) {
        let (plugin, holder, held_here) = (PLUGINS[*plugin], *holder, *holder == own);
        assignable.push(AssignableUnit { name, plugin, holder, held_here, ..AssignableUnit::default() });
    }
    let (owners, share) = assign_owners(members, &assignable, own, Rules::ALL);
    (owners.into_iter().map(|owner| owner.map(|owner| owner.incarnation)).collect(), share)
}

/// Gives each unit to its owner. Returns the plugin of each unit that moved from another holder.
fn hand_over(members: &[Member], units: &mut [Unit]) -> Vec<usize> {
    let owners = compute_owners(members, units).0;
    let mut moved = Vec::new();
    for ((plugin, holder), owner) in units.iter_mut().zip(owners) {
        if holder.is_some() && *holder != owner {
            moved.push(*plugin);
        }
        *holder = owner;
    }
    moved
}

/// Returns the members that may run a unit that needs the first plugin and `chain_plugins`. Each input entry specifies
/// whether a member has the first plugin, and which chain plugins it publishes.
fn capable_members(published: &[(bool, Option<&str>)], chain_plugins: &str) -> Vec<usize> {
    let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    let to_member = |(number, (has_main_plugin, chain_plugins)): (usize, &(bool, Option<&str>))| {
        let chain_plugins = chain_plugins.map(|chain_plugins| Arc::new(words(chain_plugins).into_iter().collect()));
        Member { chain_plugins, ..member(number, Some([*has_main_plugin, true, true]), true) }
    };
    let (members, chain_plugins): (Vec<Member>, _) =
        (published.iter().enumerate().map(to_member).collect(), words(chain_plugins));
    let (plugin, chain_plugins) = (PLUGINS[0], &*chain_plugins);
    let unit = AssignableUnit { plugin, chain_plugins, ..AssignableUnit::default() };
    let mut pools = Pools::new(&members);
    let pool = pools.pool_for(unit.needs());
    (0..published.len())
        .filter(|number| pools.members()[pool].iter().any(|member| member.incarnation == incarnation_of(*number)))
        .collect()
}

#[test]
fn chain_restricts_placement_once_all_members_publish_chains() {
    let all = [(true, Some("Avro Mask")), (true, Some("Avro")), (true, Some("")), (false, Some("Avro Mask Old"))];
    for (chain_plugins, expected) in [
        ("", &[0, 1, 2][..]),
        ("Avro", &[0, 1]),
        ("Avro Mask", &[0]),
        // A chain plugin is ignored if no member has it together with the unit's main plugin.
        ("Gone", &[0, 1, 2]),
        ("Avro Gone", &[0, 1]),
        ("Old", &[0, 1, 2]),
    ] {
        assert_eq!(capable_members(&all, chain_plugins), expected, "{chain_plugins}");
    }
    assert_eq!(
        capable_members(&[(false, Some("Avro")), (false, Some(""))], "Avro"),
        [0],
        "no member has the main plugin"
    );
    assert_eq!(
        capable_members(&[(true, Some("Avro")), (true, Some("")), (true, None)], "Avro"),
        [0, 1, 2],
        "one member does not publish its chain plugins"
    );
}

fn any_units() -> impl Strategy<Value = Vec<Unit>> {
    prop::collection::vec((0..PLUGINS.len(), prop::option::of((0usize..7).prop_map(incarnation_of))), 0..40)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn unit_goes_to_member_with_its_plugin_and_stays(
        plugin_sets in prop::collection::vec(any::<[bool; 3]>(), 1..7),
        units in any_units(),
        settled: bool,
    ) {
        let members = members(&plugin_sets.iter().copied().map(Some).collect::<Vec<_>>(), settled);
        let mut after = units.clone();
        hand_over(&members, &mut after);
        for ((plugin, before), (_, owner)) in units.iter().zip(&after) {
            let capable: Vec<Option<Incarnation>> = (0..plugin_sets.len())
                .filter(|member| plugin_sets[*member][*plugin])
                .map(|member| Some(incarnation_of(member)))
                .collect();
            prop_assert!(
                owner.is_some() && (capable.is_empty() || capable.contains(owner)),
                "{:?}: {:?}",
                capable,
                owner
            );
            if settled && capable.contains(before) {
                prop_assert_eq!(owner, before);
            }
        }
        prop_assert_eq!(hand_over(&members, &mut after), Vec::<usize>::new());
    }

    #[test]
    fn plugins_are_ignored_if_any_member_does_not_publish_them(
        plugin_sets in prop::collection::vec(any::<PluginSet>(), 0..6),
        units in any_units(),
        settled: bool,
    ) {
        let plugin_sets = [plugin_sets, vec![None]].concat();
        let unpublished = vec![None; plugin_sets.len()];
        prop_assert_eq!(
            compute_owners(&members(&plugin_sets, settled), &units),
            compute_owners(&members(&unpublished, settled), &units)
        );
    }

    #[test]
    fn new_member_takes_share_of_units_it_can_run(
        count in 1usize..7,
        plugins in prop::collection::vec(0..PLUGINS.len(), 0..60),
    ) {
        let mut members = members(&vec![Some([true; 3]); count], true);
        let mut units: Vec<Unit> = plugins.iter().map(|plugin| (*plugin, None)).collect();
        hand_over(&members, &mut units);
        members.push(member(count, Some([true, false, false]), false));
        let share = plugins.iter().filter(|plugin| **plugin == 0).count() / members.len();
        prop_assert_eq!(compute_owners(&members, &units).1 == ShareState::Lacking, share > 0);
        prop_assert_eq!(hand_over(&members, &mut units), vec![0; share]);
        prop_assert_eq!(compute_owners(&members, &units).1, ShareState::Held);
    }
}

#[test]
fn release_changes_no_owner_while_many_members_join() {
    let members: Vec<Member> = (0..9).map(|number| member(number, None, number < 3)).collect();
    let names: Vec<String> = (0..90).map(|number| format!("connector-{number}")).collect();

    let mut units = Vec::new();
    for (number, name) in names.iter().enumerate() {
        let holder = Some(incarnation_of(number % 3));
        units.push(AssignableUnit { name, holder, last_holder: holder, ..AssignableUnit::default() });
    }

    let planned = assign_owners(&members, &units, None, Rules::ALL).0;

    for (index, owner) in planned.iter().enumerate() {
        units[index].holder = None;
        assert_eq!(assign_owners(&members, &units, None, Rules::ALL).0, planned);

        units[index].holder = owner.map(|owner| owner.incarnation);
        assert_eq!(assign_owners(&members, &units, None, Rules::ALL).0, planned);
    }
}

#[test]
fn units_that_could_return_count_only_for_a_member_below_the_mean() {
    let members = members(&[None, None], true);
    let (own, other) = (Some(incarnation_of(0)), Some(incarnation_of(1)));
    let home_worker = Some(members[0].id.digest());

    for (holders, expected) in [([other; 4], true), ([own, own, other, other], false)] {
        let unit = |(name, holder)| AssignableUnit {
            name,
            holder,
            held_here: holder == own,
            home_worker,
            ..AssignableUnit::default()
        };
        let units: Vec<_> = ["a", "b", "c", "d"].into_iter().zip(holders).map(unit).collect();

        assert_eq!(is_below_share(&members, &units, own, Rules::ALL), expected, "{holders:?}");
    }
}

#[test]
fn units_stay_unless_all_members_publish_their_plugins() {
    let unit = |name| AssignableUnit { name, holder: Some(incarnation_of(1)), ..AssignableUnit::default() };

    for (other, expected) in [(Some([true; 3]), true), (None, false)] {
        let members = members(&[Some([true; 3]), other], true);

        assert_eq!(is_below_share(&members, &["a", "b"].map(unit), Some(incarnation_of(0)), Rules::ALL), expected);
    }
}
