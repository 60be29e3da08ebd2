//! Tests `verify` and its repairs. A session that logs nothing makes the copy differ, whatever its target is.

mod cascades;
mod values;

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use super::fixture::{Pipeline, Shop};

const UNLOGGED: &str = "SET sql_log_bin = 0, sql_mode = ''";

/// Returns a table expression whose column `n` has the numbers from 1 to at most 1000.
fn numbers(count: usize) -> String {
    format!("(WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < {count}) SELECT n FROM s)")
}

async fn assert_equal(pipeline: &Pipeline) {
    pipeline.copy.run(&["verify", "copy-sink"]).await.expect(0, &["is equal"]);
}

/// Returns the name and the missing, extra and changed rows of each table that it has made equal.
async fn repair(pipeline: &Pipeline) -> Value {
    let result = pipeline.copy.run(&["verify", "copy-sink", "--repair", "--json"]).await.expect(0, &[]).json();
    let tables = result["before_repair"].as_array().unwrap().iter();

    tables.map(|table| json!([table["name"], table["missing"], table["extra"], table["changed"]])).collect()
}

/// Runs the statements for the numbers from 1 on until `work` has ended.
fn while_writing<T>(shop: &Shop, statements: impl Fn(u32) -> String + Sync, work: impl Future<Output = T>) -> T {
    struct StopOnDrop<'a>(&'a AtomicBool);

    impl Drop for StopOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    let is_stopped = AtomicBool::new(false);
    let numbers = (1..).take_while(|_| !is_stopped.load(Ordering::Relaxed));

    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_stopped);
        scope.spawn(|| numbers.for_each(|number| drop(shop.run(&statements(number)))));

        block_in_place(|| Handle::current().block_on(work))
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn writes_neither_cause_nor_hide_a_difference() {
    let pipeline = Pipeline::new(&[]).await;
    pipeline.shop.run(&format!(
        "CREATE TABLE items (id int PRIMARY KEY, hits int, note text) SELECT n id, 0 hits, 'a' note FROM {} a;
         CREATE TABLE visits (n int)",
        numbers(600)
    ));
    pipeline.replicate(&[]).await;
    pipeline.await_healthy().await;

    let write = |n: u32| {
        format!(
            "UPDATE items SET hits = hits + 1 WHERE id IN (1, {n} % 300);
             INSERT INTO items VALUES (1000 + {n}, 0, 'new'); DELETE FROM items WHERE id = 995 + {n};
             INSERT INTO visits VALUES ({n}), ({n}); DELETE FROM visits WHERE n = {n} - 3 LIMIT 1; DO SLEEP(0.02)"
        )
    };

    while_writing(&pipeline.shop, write, async {
        for _ in 0..3 {
            assert_equal(&pipeline).await;
        }

        pipeline.on_target("DELETE FROM items WHERE id = 400; UPDATE items SET note = 'A' WHERE id = 500").unwrap();
        assert_eq!(repair(&pipeline).await, json!([["shop.items", 1, 0, 1]]));
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn background_check_marks_a_table_and_its_repair_keeps_the_masks() {
    let pipeline = Pipeline::new(&[]).await;
    pipeline.shop.run(
        "CREATE TABLE people (secret int NOT NULL, id int PRIMARY KEY, mail varchar(30), age int);
         INSERT INTO people VALUES (7, 1, 'a@example.com', 30), (7, 2, 'b@example.com', 40)",
    );

    let interval = "--sink-setting=verify.interval.ms=2000";
    pipeline.replicate(&["--mask-columns=people.mail", "--exclude-columns=people.secret", interval]).await;
    pipeline.await_healthy().await;
    assert_equal(&pipeline).await;

    pipeline
        .on_target("UPDATE people SET mail = 'a@example.com' WHERE id = 1; DELETE FROM people WHERE id = 2")
        .unwrap();
    assert!(pipeline.copy.reaches(async || pipeline.copy.sink_problem().await.is_some()).await);

    assert_eq!(repair(&pipeline).await, json!([["shop.people", 1, 0, 1]]));
    pipeline.await_target("SELECT * FROM people ORDER BY id", "1|********|30\n2|********|40").await;
    pipeline.await_healthy().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn impossible_date_differs_and_keeps_its_mark() {
    let pipeline = Pipeline::new(&[]).await;
    pipeline.shop.run(
        "SET sql_mode = 'ALLOW_INVALID_DATES'; CREATE TABLE days (id int PRIMARY KEY, day date);
         INSERT INTO days VALUES (1, '0000-00-00'), (2, '2024-02-30')",
    );
    pipeline.replicate(&[]).await;
    pipeline.await_target("SELECT count(*) FROM days", "2").await;

    let report = pipeline.copy.run(&["verify", "copy-sink"]).await.expect(3, &["changed: id=2"]);
    assert!(!report.stdout.contains("id=1"));
    assert!(pipeline.copy.sink_problem().await.unwrap().to_string().contains("days"));
}
