//! Tests that the instruction counts of the hot paths do not regress. A hot path is code that runs once per record,
//! offset, config or unit.
//!
//! Unlike wall-clock time, instruction counts do not depend on machine load, so a regression shows up in the commit
//! that causes it. The test runs [`profiled_workload`] under callgrind and compares the counts with [`BASELINE_FILE`].
//! The counts apply to a test build with a specific compiler and are a poor guide to release performance. Regenerate
//! the baseline after an optimization, or the gain can be lost again unnoticed.

mod profile;
mod records;
mod sink;
mod units;

use std::path::Path;

use profile::Profile;
use records::RECORDS;
use units::UNITS;

/// For each hot path: its label in the baseline file, the function to measure (including callees), and the number of
/// items that it processes.
const HOT_PATHS: [(&str, &str, u64); 8] = [
    ("convert a source record", "connect_pipeline::convert::SourceConverter::convert", RECORDS),
    ("submit a record", "connect_pipeline::delivery::Delivery::submit", RECORDS),
    ("acknowledge a record", "connect_pipeline::delivery::Delivery::process_acks", RECORDS),
    ("convert a sink record", "it::hot_paths::records::read_record", RECORDS),
    ("convert a string sink record", "connect_pipeline::convert::SinkConverter::convert", RECORDS),
    ("apply an offset record", "connect_storage::offset_store::OffsetState::apply", RECORDS),
    ("apply a config record", "connect_storage::fold::fold", RECORDS),
    ("run the control plane for a unit", "connect_cluster::control_plane::ControlPlane::step", UNITS),
];

/// Allowed increase over the baseline.
const MAX_INCREASE_PERCENT: u64 = 10;

const BASELINE_FILE: &str = "tests/it/hot_paths/recorded.txt";
const BASELINE_HEADER: &str =
    "# Instruction counts of the hot paths. See CONTRIBUTING.md for how to regenerate this file.\n";
/// The environment variable that makes the test rewrite the baseline instead of comparing with it.
const REGENERATE_VARIABLE: &str = "CONNECT_NODE_WRITE_COUNTS";
/// The environment variable that marks the child process that runs the workload.
const WORKLOAD_VARIABLE: &str = "CONNECT_NODE_TEST_WORK";

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn hot_path_instruction_counts_stay_near_baseline() {
    let profile = Profile::from_test("hot_paths::profiled_workload", WORKLOAD_VARIABLE).await;
    let counts = HOT_PATHS.map(|(label, function, item_count)| (label, profile.instructions(function) / item_count));
    let text: String = counts.iter().map(|(label, count)| format!("{count} {label}\n")).collect();
    println!("{text}");
    assert_closed_tap_is_checked_once_per_batch(&profile);
    let baseline = Path::new(env!("CARGO_MANIFEST_DIR")).join(BASELINE_FILE);
    if std::env::var_os(REGENERATE_VARIABLE).is_some() {
        return std::fs::write(baseline, format!("{BASELINE_HEADER}{text}")).unwrap();
    }
    let regressions = regressions(&counts, &std::fs::read_to_string(baseline).unwrap());
    assert!(
        regressions.is_empty(),
        "over {MAX_INCREASE_PERCENT} % more instructions than in {BASELINE_FILE}:\n{}\n\
         If the increase is justified, regenerate the baseline: \
         {REGENERATE_VARIABLE}=1 cargo test --features failpoints --test it hot_path_instruction_counts -- --ignored",
        regressions.join("\n")
    );
}

fn assert_closed_tap_is_checked_once_per_batch(profile: &Profile) {
    let converters = profile.calls("connect_pipeline::convert::");
    let batches: u64 = ["SourceConverter", "SinkConverter"]
        .map(|converter| converters[&*format!("connect_pipeline::convert::{converter}::convert")])
        .iter()
        .sum();
    let calls = profile.calls("connect_tap::");
    println!("calls to the tap for {} records in {batches} batches: {calls:#?}", 2 * RECORDS);
    assert!(batches < RECORDS / 10 && calls.values().all(|count| *count <= batches));
    assert_eq!(calls["connect_tap::taps::TaskTap::wants_sample"], batches);
    assert_eq!(profile.calls("connect_tap::snapshot").len(), 0);
}

/// Describes each path whose count exceeds the allowed increase or has no baseline.
fn regressions(counts: &[(&str, u64)], baseline: &str) -> Vec<String> {
    let recorded =
        |path: &str| baseline.lines().find_map(|line| line.strip_suffix(path)?.trim_end().parse::<u64>().ok());
    let check = |(path, count): &(&str, u64)| match recorded(path) {
        Some(before) if count * 100 <= before * (100 + MAX_INCREASE_PERCENT) => None,
        Some(before) => Some(format!("{path}: {count}, recorded {before}")),
        None => Some(format!("{path}: {count}, no baseline recorded")),
    };
    counts.iter().filter_map(check).collect()
}

#[test]
fn increase_of_ten_percent_is_allowed() {
    let counted = [("read", 1100), ("write", 1101), ("think", 7)];
    let regressions = regressions(&counted, "# A record.\n1000 read\n1000 write\n");
    assert_eq!(regressions, ["write: 1101, recorded 1000", "think: 7, no baseline recorded"]);
}

/// The workload that the regression test profiles in a child process. It must not be run directly.
#[tokio::test]
#[ignore = "helper: another test runs this in a child process"]
async fn profiled_workload() {
    assert!(std::env::var_os(WORKLOAD_VARIABLE).is_some(), "the parent test sets this variable");
    let directory = tempfile::tempdir().unwrap();
    let offsets = records::fold_offsets(&directory.path().join("offsets"));
    records::fold_configurations();
    records::deserialize_records();
    units::run_control_plane();
    records::run_source(offsets).await;
    sink::run_sink(directory.path()).await;
}
