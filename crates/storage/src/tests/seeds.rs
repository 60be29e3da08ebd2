//! Seeds the random delays of the stores and of their tests. `select!` stays random, so a seed may not replay exactly.

use std::env;
use std::process::Command;

const SEED_VARIABLE: &str = "CONNECT_NODE_TEST_SEED";

/// The modules whose tests run stores that draw random delays.
const SEEDED_MODULES: [&str; 6] = ["config", "log", "offsets", "status", "write_lease", "write_lock"];

/// Seeds this thread, which runs all of a test's tasks. The seed is 0 unless [`SEED_VARIABLE`] is set.
pub fn seed_thread() {
    let seed = env::var(SEED_VARIABLE).map_or(0, |text| text.parse().expect("the seed should be a number"));

    println!("{SEED_VARIABLE}={seed}");
    fastrand::seed(seed);
}

#[test]
#[ignore = "slow: repeats the tests of the stores for each seed"]
fn stores_pass_with_other_seeds() {
    let filters = SEEDED_MODULES.map(|module| format!("tests::{module}::"));

    for seed in connect_test_size::seeds(1..u64::MAX, 2) {
        let mut tests = Command::new(env::current_exe().unwrap());
        tests.args(&filters).env(SEED_VARIABLE, seed.to_string());

        let output = tests.output().unwrap();
        let report = String::from_utf8_lossy(&output.stdout);

        assert!(output.status.success(), "{SEED_VARIABLE}={seed}:\n{report}");
        assert!(filters.iter().all(|filter| report.contains(filter)), "a module has no tests:\n{report}");
    }
}
