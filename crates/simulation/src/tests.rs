//! Tests that the invariants hold over many histories, and that every safety rule is necessary: disabling the rule
//! makes some history fail in a specific way.

use std::ops::Range;

use connect_test_size::seeds;

use super::setup::{FaultFocus, OperatorActivity};
use super::*;

/// Three workers and twelve units, which is small enough to make races likely.
const SMALL: SimulationSetup = SimulationSetup::new(3, 12);

/// Like `SMALL`, with faults that focus on task set changes.
const SET_CHANGES: SimulationSetup = SimulationSetup { focus: FaultFocus::TaskSets, ..SMALL };

/// Like `SMALL`, with live workers that are evicted without noticing.
const LEASES: SimulationSetup = SimulationSetup { focus: FaultFocus::Leases, ..SMALL };

/// Like `SMALL`, with workers that run on extended leases.
const OUTAGES: SimulationSetup = SimulationSetup { focus: FaultFocus::Outages, ..SMALL };

/// Like `OUTAGES`, with two workers, so that a worker is often alone.
const OUTAGES_OF_PAIR: SimulationSetup = SimulationSetup { workers: 2, ..OUTAGES };

/// Like `OUTAGES`, with workers that depend on notices.
const KAFKA_ONLY: SimulationSetup = SimulationSetup { focus: FaultFocus::KafkaOnly, ..SMALL };

const KAFKA_ONLY_PAIR: SimulationSetup = SimulationSetup { workers: 2, ..KAFKA_ONLY };

/// Like `SMALL`, with different plugins on each worker.
const MIXED_PLUGINS: SimulationSetup = SimulationSetup { mixed_plugins: true, ..SMALL };

/// Like `SMALL`, with labels, drains and moves in every history.
const PLACEMENT: SimulationSetup = SimulationSetup { operator: OperatorActivity::Always, ..SMALL };

/// The number of threads per seed search. Kept low because other tests run concurrently.
const THREADS: usize = 2;

fn check_all(seeds: Range<u64>, setup: SimulationSetup, switches: RuleSwitches) -> SimulationStats {
    // Use a single thread, because the tests themselves run in parallel.
    let (stats, result) = simulate_many(seeds.start, seeds.end - seeds.start, 1, setup, switches, |_| true);
    if let Err((seed, failure)) = result {
        panic!("{}\nseed {seed}: {failure}", render_history(seed, setup, switches));
    }
    stats
}

/// Splits ten thousand histories into ten tests, so that they use all cores. The last hundred seeds of each test focus
/// on task set changes.
macro_rules! seed_range_tests {
    ($($name:ident: $first:literal,)*) => { $(
        #[test]
        fn $name() {
            let general_seeds = seeds($first..$first + 900, 36);
            let set_change_seeds = seeds($first + 900..$first + 1000, 4);
            let histories =
                (general_seeds.end - general_seeds.start + set_change_seeds.end - set_change_seeds.start) as usize;
            let mut stats = check_all(general_seeds, SMALL, RuleSwitches::ALL);
            stats.add(&check_all(set_change_seeds, SET_CHANGES, RuleSwitches::ALL));
            println!("{histories} histories: {stats}");
            // The threshold is low enough for a sample of forty histories with little activity. An average history
            // has about forty starts.
            let has_enough_activity = stats.starts > 25 * histories && stats.evictions > 2 * histories;
            assert!(has_enough_activity, "{stats}: the simulation produced too little activity");
            assert!(stats.waits > 100 * histories, "{stats}: too few waiting units were observed");
        }
    )* };
}

seed_range_tests! {
    invariants_hold_for_seeds_from_0: 0,
    invariants_hold_for_seeds_from_1000: 1_000,
    invariants_hold_for_seeds_from_2000: 2_000,
    invariants_hold_for_seeds_from_3000: 3_000,
    invariants_hold_for_seeds_from_4000: 4_000,
    invariants_hold_for_seeds_from_5000: 5_000,
    invariants_hold_for_seeds_from_6000: 6_000,
    invariants_hold_for_seeds_from_7000: 7_000,
    invariants_hold_for_seeds_from_8000: 8_000,
    invariants_hold_for_seeds_from_9000: 9_000,
}

#[test]
fn invariants_hold_with_labels_drains_and_moves() {
    let seeds = seeds(40_000..42_000, 20);
    let histories = (seeds.end - seeds.start) as usize;

    let stats = check_all(seeds, PLACEMENT, RuleSwitches::ALL);

    assert!(stats.placement_requests > 10 * histories, "{stats:?}");
}

#[test]
fn invariants_hold_beside_a_worker_that_does_not_rebalance() {
    let switches = RuleSwitches { first_worker_rebalances: false, ..RuleSwitches::ALL };

    check_all(seeds(50_000..51_000, 20), SMALL, switches);
}

#[test]
#[ignore = "slow: runs in .ci/full"]
fn invariants_hold_for_other_cluster_sizes() {
    check_all(seeds(0..40, 8), SimulationSetup::new(6, 60), RuleSwitches::ALL);
    check_all(seeds(0..100, 20), SimulationSetup::new(1, 8), RuleSwitches::ALL);
    check_all(seeds(0..200, 40), SimulationSetup::new(2, 6), RuleSwitches::ALL);
}

#[test]
#[ignore = "slow: runs in .ci/full"]
fn invariants_hold_with_mixed_plugins() {
    check_all(seeds(30_000..30_500, 50), MIXED_PLUGINS, RuleSwitches::ALL);
}

#[test]
#[ignore = "slow: runs in .ci/full"]
fn invariants_hold_with_unnoticed_evictions() {
    let seeds = seeds(0..2_000, 200);
    let histories = (seeds.end - seeds.start) as usize;
    let stats = check_all(seeds, LEASES, RuleSwitches::ALL);
    assert!(stats.evictions > 3 * histories, "{stats}");
}

#[test]
#[ignore = "slow: runs in .ci/full"]
fn reconciling_only_due_units_matches_reconciling_all() {
    check_all(seeds(20_000..20_300, 60), SMALL, RuleSwitches { shadow_plane: true, ..RuleSwitches::ALL });
}

#[test]
fn same_seed_gives_same_history() {
    let history = render_history(7, SMALL, RuleSwitches::ALL);
    assert_eq!(history, render_history(7, SMALL, RuleSwitches::ALL));
    assert_ne!(history, render_history(8, SMALL, RuleSwitches::ALL));
    assert!(history.contains("StartUnit") && history.contains("-- no more faults"), "{history}");
}

/// Asserts that disabling a rule makes one of the seeds fail with `symptom`. Other failures are ignored.
///
/// For rare symptoms, the range starts at a known failing seed. The search is then short, and still finds another seed
/// if the simulation changes. There is no operator, whose requests would only make such a symptom rarer.
#[track_caller]
fn assert_rule_needed(seeds: Range<u64>, symptom: &str, disable: impl Fn(&mut RuleSwitches)) {
    assert_rule_needed_in(SMALL, seeds, symptom, disable);
}

#[track_caller]
fn assert_rule_needed_in(
    setup: SimulationSetup,
    seeds: Range<u64>,
    symptom: &str,
    disable: impl Fn(&mut RuleSwitches),
) {
    let setup = SimulationSetup { operator: OperatorActivity::Never, ..setup };
    let mut switches = RuleSwitches::ALL;
    disable(&mut switches);
    let shows_symptom = |failure: &Violation| failure.text.contains(symptom);
    match simulate_many(seeds.start, seeds.end - seeds.start, THREADS, setup, switches, shows_symptom).1 {
        Ok(()) => panic!("no seed in {seeds:?} shows the symptom with the rule disabled"),
        Err((seed, failure)) => println!("seed {seed}: {failure}"),
    }
}

#[test]
fn unit_runs_twice_without_lease() {
    assert_rule_needed(0..50, "two runners", |switches| switches.rules.lease = false);
}

#[test]
fn unit_runs_twice_if_advertised_lease_is_exceeded() {
    assert_rule_needed_in(LEASES, 0..500, "two runners", |switches| switches.rules.advertised_lease = false);
}

/// Some evicted workers read the config topic from a stale leader, while other workers read their new lease durations.
#[test]
fn unit_runs_twice_if_shorter_lease_applies_only_when_read() {
    assert_rule_needed_in(LEASES, 0..1_000, "two runners", |switches| switches.rules.shorter_lease_on_write = false);
}

/// Compaction removes a worker's eviction, which only other workers have read.
#[test]
fn unit_runs_twice_if_longer_lease_applies_immediately() {
    assert_rule_needed_in(LEASES, 5_919..10_919, "two runners", |switches| switches.rules.longer_lease_delayed = false);
}

#[test]
fn unit_runs_twice_without_peer_positions() {
    assert_rule_needed(837..2_837, "two runners", |switches| switches.rules.peer_positions = false);
}

#[test]
fn invariants_hold_during_outages() {
    for setup in [OUTAGES, OUTAGES_OF_PAIR] {
        let seeds = seeds(0..2_000, 25);
        let histories = (seeds.end - seeds.start) as usize;

        let stats = check_all(seeds, setup, RuleSwitches::ALL);

        assert!(stats.promises > histories, "{stats:?}");
    }
}

#[test]
fn invariants_hold_without_connections_between_workers() {
    for setup in [KAFKA_ONLY, KAFKA_ONLY_PAIR] {
        check_all(seeds(0..2_000, 25), setup, RuleSwitches::ALL);
    }
}

/// Defines a test for each rule of extended leases, with the setup and the first seed that show a unit running twice.
macro_rules! extension_rule_tests {
    ($($rule:ident: $setup:ident $first:literal,)*) => {
        mod unit_runs_twice_without {
            use super::*;

            $(
                #[test]
                fn $rule() {
                    let seeds = $first..$first + 5_000;

                    assert_rule_needed_in($setup, seeds, "two runners", |switches| switches.rules.$rule = false);
                }
            )*
        }
    };
}

extension_rule_tests! {
    promises: OUTAGES_OF_PAIR 90,
    extension_limit: OUTAGES_OF_PAIR 357,
    no_extension_after_departure: OUTAGES 2_698,
    promise_wait: OUTAGES_OF_PAIR 394,
    promise_needs_replacements: OUTAGES_OF_PAIR 848,
    promise_needs_first_read: OUTAGES_OF_PAIR 1_646,
    promise_needs_members: OUTAGES 2_797,
    admission: OUTAGES_OF_PAIR 8,
    admission_counts_departures: OUTAGES_OF_PAIR 39,
    horizon_needs_admission: OUTAGES_OF_PAIR 28,
    horizon_waits_for_promises: OUTAGES 127,
    lone_startup_wait: OUTAGES_OF_PAIR 148,
    notice_wait: KAFKA_ONLY_PAIR 19,
    notice_needs_catch_up: KAFKA_ONLY_PAIR 10,
    notice_covers_first_read: KAFKA_ONLY_PAIR 130,
    notice_series: KAFKA_ONLY_PAIR 319,
    notice_withdrawal: KAFKA_ONLY_PAIR 329,
    notice_order: KAFKA_ONLY_PAIR 216,
    notice_outlasts_eviction: KAFKA_ONLY_PAIR 55,
    horizon_waits_for_notices: KAFKA_ONLY 36,
    isolation_limit: KAFKA_ONLY_PAIR 50,
    announcement_ends_contact: KAFKA_ONLY_PAIR 240,
    announcement: KAFKA_ONLY_PAIR 240,
}

#[test]
fn unit_runs_twice_if_live_processes_share_an_address() {
    assert_rule_needed_in(OUTAGES_OF_PAIR, 0..500, "two runners", |switches| switches.distinct_addresses = false);
}

#[test]
fn slow_brokers_pause_unconnected_workers_without_notices() {
    let symptom = "SlowBrokers does harm: a worker pauses";

    assert_rule_needed_in(KAFKA_ONLY, 218..718, symptom, |switches| switches.notices = false);
}

#[test]
fn outage_pauses_units_without_lease_extension() {
    assert_rule_needed_in(OUTAGES, 0..500, "does harm: a worker pauses", |switches| switches.lease_extension = false);
}

#[test]
fn paused_worker_is_evicted_without_session_timeout() {
    assert_rule_needed_in(OUTAGES, 0..500, "does harm: a worker evicts", |switches| switches.session_timeout = false);
}

#[test]
fn ended_incarnation_returns_unless_eviction_is_final() {
    assert_rule_needed(0..2_000, "is in use again", |switches| switches.rules.final_eviction = false);
}

#[test]
fn unit_runs_twice_without_takeover_wait() {
    assert_rule_needed(0..500, "two runners", |switches| switches.rules.takeover_wait = false);
}

#[test]
fn unit_runs_twice_without_read_back() {
    assert_rule_needed(0..50, "two runners", |switches| switches.rules.read_back = false);
}

#[test]
fn live_holder_loses_units_without_release_wait() {
    assert_rule_needed(0..50, "from a live holder", |switches| switches.rules.wait_release = false);
}

#[test]
fn live_holder_loses_units_without_fold_wait() {
    assert_rule_needed(0..100, "from a live holder", |switches| switches.rules.fold_before_claim = false);
}

#[test]
fn two_sets_run_without_barrier() {
    assert_rule_needed(0..50, "two sets", |switches| switches.rules.barrier = false);
}

#[test]
fn two_sets_run_without_barrier_wait() {
    assert_rule_needed(2_286..7_286, "two sets", |switches| switches.rules.barrier_wait = false);
}

#[test]
fn new_set_never_starts_without_releasing_old_claims() {
    assert_rule_needed(0..50, "does not run", |switches| switches.rules.release_own = false);
}

#[test]
fn unit_stays_stopped_without_repeated_release() {
    assert_rule_needed(195..1_195, "does not heal", |switches| switches.repeated_release = false);
}

#[test]
fn orphaned_statuses_remain_without_cleanup() {
    assert_rule_needed(0..50, "orphaned status", |switches| switches.rules.remove_orphans = false);
}

#[test]
fn unrelated_units_move_without_keep_rule() {
    assert_rule_needed(0..50, "without a reason", |switches| switches.rules.keep = false);
}

#[test]
fn new_member_never_settles_without_levelling() {
    assert_rule_needed(0..50, "is not a settled member", |switches| switches.rules.level = false);
}

#[test]
fn units_are_misplaced_without_plugin_rule() {
    assert_rule_needed_in(MIXED_PLUGINS, 0..50, "lacks its plugin", |switches| switches.rules.plugins = false);
}

#[test]
fn load_stays_uneven_without_rebalancing() {
    assert_rule_needed(0..100, "the load is uneven", |switches| switches.rules.rebalance = false);
}

#[test]
fn accepted_writes_are_lost_without_transaction_fencing() {
    assert_rule_needed(0..500, "is lost", |switches| switches.transaction = false);
}

#[test]
fn zombies_write_tasks_without_owner_check() {
    assert_rule_needed(0..100, "zombie task write", |switches| switches.owner_check = false);
}

#[test]
fn claim_stalls_without_reconciling_on_catch_up() {
    assert_rule_needed(10..60, "gives a wrong reason", |switches| switches.rules.due_on_catch_up = false);
}

/// Every wait reason occurs in some history, and the checker detects both its omission and its replacement by another
/// reason.
#[test]
#[ignore = "slow: runs in .ci/full"]
fn missing_or_wrong_wait_reason_is_detected() {
    // Each reason is listed with the first seed that produces it.
    let reasons = [
        ("no member", 30),
        ("its last holder vanished", 4),
        ("held by", 0),
        ("not claimed yet", 0),
        ("an older claim", 0),
        ("an older run", 0),
        ("a write to its ownership record is not", 0),
        ("a write to its ownership record failed", 0),
        ("the preferred worker", 3),
        ("claim not read", 0),
        ("this worker has no lease", 0),
        ("contested", 0),
        ("this worker has not read", 8),
        ("barrier", 0),
        ("this worker is leaving", 0),
    ];
    for (prefix, first_seed) in reasons {
        for omit in [true, false] {
            assert_rule_needed(first_seed..first_seed + 1000, "gives a wrong reason", |switches| {
                switches.falsified_reason = Some((prefix, omit))
            });
        }
    }
}
