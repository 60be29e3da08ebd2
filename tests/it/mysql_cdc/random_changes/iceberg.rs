//! Repeats the test with Iceberg tables as the target.

use super::{Format, Target, check_seeds};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn copy_ends_equal_and_healthy() {
    check_seeds(50, Target::iceberg, Format::Events).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn copy_with_blocks_ends_equal_and_healthy() {
    check_seeds(50, Target::iceberg, Format::Blocks).await;
}
