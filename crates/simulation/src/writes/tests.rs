//! Tests that the invariants of the config write simulation hold, and that the checker reports a violation for each
//! disabled safety rule.

use super::*;

const THREE_WORKERS: Options = Options { workers: 3, defect: None, transactions: Some(Transactions::Available) };
const WITHOUT_TRANSACTIONS: Options = Options { transactions: Some(Transactions::Unavailable), ..THREE_WORKERS };
const CHANGING: Options = Options { transactions: Some(Transactions::Changing), ..THREE_WORKERS };

fn assert_invariants_hold(seeds: u64, options: Options) -> Stats {
    let (stats, result) = run_many(0, seeds, 1, options, |_| true);
    if let Err((seed, failure)) = result {
        panic!("{}\nseed {seed}: {failure}", trace(seed, options));
    }
    stats
}

/// Searches for a violation whose text contains `symptom`, and checks that the same seed passes without the defect.
/// `first_seed` is a seed known to fail, which keeps the search short until the simulation changes.
#[track_caller]
fn assert_detected(defect: Defect, first_seed: u64, symptom: &str) {
    assert_detected_with(THREE_WORKERS, defect, first_seed, symptom);
}

#[track_caller]
fn assert_detected_with(sound: Options, defect: Defect, first_seed: u64, symptom: &str) {
    let options = Options { defect: Some(defect), ..sound };
    let (_, result) = run_many(first_seed, 5_000, 1, options, |failure| failure.text.contains(symptom));
    let (seed, failure) = result.expect_err("the checker did not detect the defect");
    println!("{defect:?}, seed {seed}: {failure}");
    run_many(seed, 1, 1, sound, |_| true).1.expect("the seed also fails without the defect");
}

#[test]
fn invariants_hold_with_three_workers() {
    let seeds = 100;
    let stats = assert_invariants_hold(seeds, THREE_WORKERS);
    println!("{stats}");
    let Stats { delegated, fallbacks, rejected, unknown, .. } = stats;
    let Stats { crashes, freezes, aborted, unknown_commits, compacted, .. } = stats;
    let counts = [delegated, fallbacks, rejected, unknown, crashes, freezes, aborted, unknown_commits, compacted];
    assert!(counts.iter().all(|count| *count >= seeds / 10), "some cases are barely covered: {stats}");
}

#[test]
fn invariants_hold_without_transactions_and_while_modes_change() {
    let seeds = 40;
    let stats = assert_invariants_hold(seeds, WITHOUT_TRANSACTIONS);
    let Stats { leased, partial_appends, delegated, fallbacks, crashes, freezes, compacted, .. } = stats;
    let counts = [leased, partial_appends, delegated, fallbacks, crashes, freezes, compacted];
    assert!(counts.iter().all(|count| *count >= seeds / 10), "some cases are barely covered: {stats}");
    let stats = assert_invariants_hold(seeds, CHANGING);
    let counts = [stats.leased, stats.lease_conflicts, stats.unknown_commits];
    assert!(counts.iter().all(|count| *count >= seeds / 10), "some cases are barely covered: {stats}");
}

#[test]
fn invariants_hold_with_other_cluster_sizes() {
    for workers in [1, 2, 10] {
        assert_invariants_hold(9, Options { workers, defect: None, transactions: None });
    }
}

#[test]
#[ignore = "slow: runs 4,000 seeds"]
fn invariants_hold_for_many_seeds() {
    for options in [THREE_WORKERS, WITHOUT_TRANSACTIONS] {
        println!("{}", assert_invariants_hold(2_000, options));
    }
}

#[test]
#[ignore = "slow: runs 2,000 seeds"]
fn invariants_hold_for_many_seeds_while_modes_change() {
    println!("{}", assert_invariants_hold(2_000, CHANGING));
}

#[test]
fn same_seed_gives_same_trace() {
    assert_eq!(trace(7, THREE_WORKERS), trace(7, THREE_WORKERS));
    assert_eq!(trace(7, CHANGING), trace(7, CHANGING));
    assert_ne!(trace(7, THREE_WORKERS), trace(8, THREE_WORKERS));
}

#[test]
fn missing_fencing_loses_updates() {
    assert_detected(Defect::NoFencing, 23, "lost an update");
}

#[test]
fn missing_catch_up_violates_preconditions() {
    assert_detected(Defect::NoCatchUp, 5, "precondition was false");
}

#[test]
fn retrying_an_unconfirmed_commit_applies_a_request_twice() {
    assert_detected(Defect::UnknownCommitIsAbort, 51, "took effect twice");
}

#[test]
fn missing_request_header_rejects_an_applied_request() {
    assert_detected(Defect::NoRequestHeader, 1, "took effect but its client was told");
}

#[test]
fn missing_timeout_leaves_a_request_pending() {
    assert_detected(Defect::NoTimeout, 5, "never completed");
}

#[test]
fn comparing_a_batch_by_state_applies_a_request_twice() {
    assert_detected(Defect::BatchComparedByState, 423, "took effect twice");
}

#[test]
fn rejecting_before_the_request_is_read_applies_a_rejected_request() {
    assert_detected(Defect::RejectionBeforeRequest, 82, "took effect after its client was told");
}

#[test]
fn trusting_a_compacted_log_misreports_a_request() {
    assert_detected(Defect::NoCompactionLimit, 179, "reported the offsets");
}

#[test]
fn one_read_error_for_a_whole_batch_confirms_a_rejected_write() {
    assert_detected(Defect::ReadErrorForWholeBatch, 40, "succeeded but had no effect");
}

#[test]
fn ending_a_lease_early_violates_preconditions() {
    assert_detected_with(WITHOUT_TRANSACTIONS, Defect::NoTakeoverWait, 17, "precondition was false");
}

#[test]
fn frozen_lease_holder_must_notice_the_expiry() {
    assert_detected_with(WITHOUT_TRANSACTIONS, Defect::LeaseClockStops, 162, "precondition was false");
}

#[test]
fn append_that_outlives_its_lease_violates_preconditions() {
    assert_detected_with(WITHOUT_TRANSACTIONS, Defect::NoDeliveryTimeout, 2300, "precondition was false");
}

#[test]
fn transaction_that_ignores_leases_violates_preconditions() {
    assert_detected_with(CHANGING, Defect::NoLeaseCheckBeforeCommit, 212, "precondition was false");
}

#[test]
fn lease_holder_must_read_the_rest_of_a_transaction() {
    assert_detected_with(CHANGING, Defect::NoCatchUpUnderLease, 1123, "precondition was false");
}

#[test]
fn rewriting_an_unconfirmed_commit_under_a_lease_applies_a_request_twice() {
    assert_detected_with(CHANGING, Defect::UnknownCommitIsRewritten, 4312, "took effect twice");
}
