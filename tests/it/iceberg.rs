//! Tests copies whose target is Iceberg. The shared suite and the seeded tests of both sources run with it too.

#[cfg(feature = "slow-tests")]
mod faults;
mod fixture;
#[cfg(feature = "slow-tests")]
mod names;
#[cfg(feature = "slow-tests")]
mod operations;
#[cfg(feature = "slow-tests")]
mod ownership;
#[cfg(feature = "slow-tests")]
mod publishing;
#[cfg(feature = "slow-tests")]
mod renames;
#[cfg(feature = "slow-tests")]
mod rest_catalog;
#[cfg(feature = "slow-tests")]
mod tables;
#[cfg(feature = "slow-tests")]
mod verification;

use self::fixture::{ORDERS, Pipeline, VISITS};
use crate::support::copy_worker::copy_command;
use crate::support::lake::FREQUENT_COMMITS;

#[tokio::test(flavor = "multi_thread")]
async fn pyiceberg_reads_the_first_copy_and_its_changes() {
    let pipeline = Pipeline::new(&[ORDERS, VISITS]).await;

    let command =
        [copy_command(), &pipeline.source_url(), &pipeline.lake.url(), "--name=copy", "--yes", FREQUENT_COMMITS];
    pipeline.copy.run(&command).await.expect(0, &["has caught up"]);
    pipeline.compare().unwrap();

    pipeline.source.run(
        "DELETE FROM orders WHERE id = 1; INSERT INTO orders VALUES (10, 'late');
         UPDATE orders SET note = 'paid' WHERE id > 8; DELETE FROM visits WHERE ctid = '(0,1)'",
    );
    pipeline.await_equal().await;

    assert_eq!(pipeline.lake.execute("SELECT count(*), sum(note = 'paid') FROM orders").unwrap(), "9|2");
}
