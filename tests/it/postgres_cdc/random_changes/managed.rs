//! Adds renames, keys, partitions and types to the changes, and expects equal schemas and healthy connectors.

use super::{Run, SEEDS_PER_RUN, Stage};

/// `CONNECT_NODE_FIRST_SEED` skips the earlier seeds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn copy_ends_equal_and_healthy() {
    let start = std::env::var("CONNECT_NODE_FIRST_SEED").map_or(0, |seed| seed.parse().unwrap());

    for first in (start..200).step_by(SEEDS_PER_RUN as usize) {
        let seeds = first..first + SEEDS_PER_RUN;
        println!("seeds {seeds:?}");

        Run::managed(seeds).await.check(&[], &[Stage::SchemaChanges, Stage::LostSlot]).await.unwrap();
    }
}
