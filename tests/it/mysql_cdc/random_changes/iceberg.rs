//! Repeats the test with Iceberg tables as the target.

use super::{Target, check_seeds};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn copy_ends_equal_and_healthy() {
    check_seeds(50, Target::iceberg).await;
}
