//! Adds renames, keys, partitions and types to the changes, and expects equal schemas and healthy connectors.

use connect_test_size::rounds;

use super::{Run, Stage};
use crate::support::random_changes::seed_batches;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn copy_ends_equal_and_healthy() {
    for seeds in seed_batches(200) {
        Run::permitted(seeds).await.check(&[], &[Stage::SchemaChanges, Stage::LostSlot]).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn copy_with_blocks_ends_equal_and_healthy() {
    let mut stages = vec![Stage::SchemaChanges, Stage::RepeatedCopy, Stage::LostSlot];
    stages.extend([false, true].map(|restarts| Stage::InvisibleCommit { restarts }));

    for seeds in seed_batches(rounds((8, 100)) as u64) {
        Run::with_blocks(seeds).await.check(&[], &stages).await.unwrap();
    }
}
