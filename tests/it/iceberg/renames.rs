//! Tests that a name which remains in the source always has a whole table.

use super::fixture::{ORDERS, Pipeline};

const TOTALS: &str = "SELECT count(*), sum(id) FROM orders";

/// Replaces `orders` in several ways, each time with other rows and columns.
pub async fn check_swap(pipeline: &Pipeline) {
    let uuid = pipeline.metadata("orders")["table-uuid"].clone();

    pipeline.source.run(
        "CREATE TABLE orders_new (id bigint PRIMARY KEY, price int);
         INSERT INTO orders_new SELECT generate_series(100, 102), 7",
    );
    pipeline.await_equal().await;

    for (transaction, after) in [
        // Only the old table changes, so the source states the new one later.
        (
            "ALTER TABLE orders RENAME TO orders_old; DELETE FROM orders_old WHERE id = 1;
             ALTER TABLE orders_new RENAME TO orders",
            "3|303",
        ),
        ("DROP TABLE orders; ALTER TABLE orders_old RENAME TO orders; INSERT INTO orders VALUES (50, 'late')", "9|94"),
        ("DROP TABLE orders; CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1000)", "1|1000"),
    ] {
        let before = pipeline.lake.execute(TOTALS).unwrap();
        pipeline.source.run(&format!("BEGIN; {transaction}; COMMIT"));

        let is_replaced = async || {
            let totals = pipeline.lake.execute(TOTALS).unwrap();
            assert!(totals == before || totals == after, "a reader saw {totals} after {transaction}");

            totals == after
        };
        assert!(pipeline.copy.reaches(is_replaced).await, "{transaction}");

        pipeline.await_equal().await;
        assert_eq!(pipeline.metadata("orders")["table-uuid"], uuid, "{transaction}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn table_stays_readable_through_a_swap() {
    check_swap(&Pipeline::copied(&[ORDERS]).await).await;
}

/// A copy with a custom query has no markers, so it could never replace a table that is kept.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn table_with_a_custom_query_is_filled_again_after_a_swap() {
    let pipeline = Pipeline::new(&[ORDERS]).await;
    let options = [
        "--source-setting=snapshot.select.statement.overrides=public.orders",
        "--source-setting=snapshot.select.statement.overrides.public.orders=SELECT * FROM orders WHERE id > 8",
    ];
    pipeline.replicate(&options).await;
    pipeline.await_target(TOTALS, "1|9").await;

    pipeline.source.run(
        "BEGIN; DROP TABLE orders; CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1000); COMMIT",
    );

    pipeline.await_target(TOTALS, "1|1000").await;
}
