//! Repeats the tests with Iceberg tables as the target.

use std::sync::Arc;

use connect_test_size::rounds;

use super::target::Target;
use super::{Run, Stage};
use crate::support::lake::{FREQUENT_COMMITS, Lake, SOURCE_NAMES};
use crate::support::random_changes::seed_batches;

const SEEDS: (usize, usize) = (8, 100);

async fn check(mut run: Run) {
    run.pipeline.target = Target::Iceberg(Arc::new(Lake::create()));

    let stages = [Stage::SchemaChanges, Stage::RepeatedCopy, Stage::LostSlot];
    run.check(&[FREQUENT_COMMITS, SOURCE_NAMES].map(str::to_owned), &stages).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn copy_ends_equal() {
    for seeds in seed_batches(rounds(SEEDS) as u64) {
        check(Run::new(seeds, None).await).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn copy_with_permissions_ends_equal_and_healthy() {
    for seeds in seed_batches(rounds(SEEDS) as u64) {
        check(Run::permitted(seeds).await).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn copy_with_blocks_ends_equal_and_healthy() {
    for seeds in seed_batches(rounds((8, 50)) as u64) {
        check(Run::with_blocks(seeds).await).await;
    }
}
