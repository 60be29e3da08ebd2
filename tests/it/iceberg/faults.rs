//! Tests that a copy recovers from kills, and from changes to its tables and offsets.

use super::fixture::{ORDERS, Pipeline, VISITS};
use crate::support::process::{WAIT_TIMEOUT, holds_within};

const CHANGE_VISITS: &str = "
    INSERT INTO visits VALUES (1, 'new'), (1, 'new'), (2, 'new');
    UPDATE visits SET note = 'seen' WHERE ctid = (SELECT min(ctid) FROM visits WHERE note = 'new');
    DELETE FROM visits WHERE ctid = (SELECT min(ctid) FROM visits WHERE page = 1)";

/// Has about 16 pages.
const ITEMS: &str = "
    CREATE TABLE items (id int PRIMARY KEY, note text) WITH (fillfactor = 16);
    INSERT INTO items SELECT generate_series(1, 600), 'new';";

/// Makes the source pause after each page.
const SLOW_COPIES: &str = "backfill.small_ranges=return;backfill.range_read=return(500)";

impl Pipeline {
    /// Takes effect when the worker next starts.
    fn set_failpoints(&mut self, failpoints: &str) {
        self.copy.worker.environment = vec![("FAILPOINTS", failpoints.to_owned())];
    }
}

async fn check_kills(failpoint: &str) {
    let mut pipeline = Pipeline::copied(&[VISITS]).await;

    // A kill before the source has stored its offset would repeat the first copy.
    pipeline.copy.worker.terminate().await;
    let mut visible_rows = 0;

    for passes in [1, 0, 2, 3] {
        pipeline.set_failpoints(&format!("{failpoint}={passes}*off->return"));
        pipeline.copy.worker.start();

        let is_killed = async || {
            pipeline.source.run(CHANGE_VISITS);
            pipeline.copy.worker.has_exited()
        };
        assert!(holds_within(WAIT_TIMEOUT, is_killed).await, "{}", pipeline.copy.worker.log_tail());
        assert_eq!(pipeline.copy.worker.wait_for_exit(WAIT_TIMEOUT).await.code(), None);

        visible_rows = pipeline.lake.execute("SELECT * FROM visits").unwrap().lines().count();
        assert!(visible_rows >= 30);
    }
    assert!(visible_rows > 30, "no change was committed between the kills");

    pipeline.set_failpoints("");
    pipeline.copy.start_worker().await;

    pipeline.await_equal().await;
    assert_eq!(pipeline.copied_rows("visits").await, 30);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn kills_before_a_commit_apply_each_change_once() {
    check_kills("iceberg.commit").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn kills_after_a_commit_apply_each_change_once() {
    check_kills("iceberg.committed").await;
}

/// Damages a table, and returns while the source is copying it again.
async fn begin_repeated_copy() -> Pipeline {
    let mut pipeline = Pipeline::copied(&[ITEMS]).await;
    pipeline.copy.worker.terminate().await;

    pipeline.lake.execute("UPDATE items SET note = 'stale'; INSERT INTO items VALUES (0, 'stale')").unwrap();
    pipeline.set_failpoints(SLOW_COPIES);
    pipeline.copy.start_worker().await;

    let copy = &pipeline.copy;
    assert!(copy.reaches(async || copy.is_only_streaming().await).await);

    let start = copy.event_count("items").await;
    copy.request_copy(&["items"]).await;
    assert!(copy.reaches(async || copy.event_count("items").await > start + 150).await);

    pipeline.source.run("UPDATE items SET note = 'changed' WHERE id IN (1, 599); DELETE FROM items WHERE id = 2");
    assert_eq!(pipeline.lake.execute("SELECT note, count(*) FROM items GROUP BY note").unwrap(), "stale|601");
    pipeline
}

async fn finish_repeated_copy(pipeline: &Pipeline) {
    let has_ended = async || {
        let count = pipeline.lake.execute("SELECT count(*) FROM items WHERE id > 2").unwrap();
        assert_eq!(count, "598", "a reader saw a partial table");

        pipeline.compare().is_ok()
    };

    assert!(pipeline.copy.reaches(has_ended).await, "{:?}", pipeline.compare());
    pipeline.await_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn repeated_copy_survives_a_kill() {
    let mut pipeline = begin_repeated_copy().await;

    pipeline.copy.worker.kill().await;
    pipeline.copy.start_worker().await;

    finish_repeated_copy(&pipeline).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn repeated_copy_survives_a_schema_change() {
    let pipeline = begin_repeated_copy().await;

    pipeline.source.run(
        "ALTER TABLE items ADD price numeric(8,2) DEFAULT 1.5; UPDATE items SET price = 2 WHERE id IN (3, 598);
         ALTER TABLE items RENAME note TO remark; DELETE FROM items WHERE id = 1",
    );
    finish_repeated_copy(&pipeline).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn tables_that_another_engine_drops_return() {
    let mut pipeline = Pipeline::copied(&[ORDERS, VISITS]).await;

    // Only one of them gets changes.
    pipeline.lake.execute("DROP TABLE orders; DROP TABLE visits").unwrap();
    pipeline.source.run(CHANGE_VISITS);
    pipeline.await_equal().await;

    pipeline.copy.worker.kill().await;
    pipeline.lake.execute("DROP TABLE orders; DROP TABLE visits").unwrap();

    pipeline.copy.start_worker().await;
    pipeline.await_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn tables_that_another_engine_rolls_back_are_repaired() {
    let pipeline = Pipeline::copied(&[ORDERS, VISITS]).await;
    let snapshots = ["orders", "visits"].map(|table| (table, pipeline.lake.snapshot(table)));

    pipeline.source.run(&format!("DELETE FROM orders WHERE id < 3; {CHANGE_VISITS}"));
    pipeline.await_equal().await;

    for (table, snapshot) in &snapshots {
        pipeline.lake.roll_back(table, snapshot);
    }

    // Only one of them gets changes.
    pipeline.source.run(CHANGE_VISITS);
    pipeline.await_equal().await;

    assert!(pipeline.copied_rows("orders").await > 9);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn columns_that_another_engine_drops_or_renames_return() {
    let pipeline = Pipeline::copied(&[ORDERS, VISITS]).await;

    // Only one of them gets changes.
    pipeline.lake.execute("ALTER TABLE orders DROP note; ALTER TABLE visits RENAME note TO remark").unwrap();
    pipeline.source.run(CHANGE_VISITS);

    pipeline.await_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn files_that_another_engine_rewrites_need_no_copy() {
    let pipeline = Pipeline::copied(&[ORDERS, VISITS]).await;

    for id in 1..4 {
        pipeline.lake.execute("UPDATE orders SET id = id; UPDATE visits SET page = page").unwrap();

        pipeline.source.run(&format!("DELETE FROM orders WHERE id = {id}; {CHANGE_VISITS}"));
        pipeline.await_equal().await;
    }

    assert_eq!([pipeline.copied_rows("orders").await, pipeline.copied_rows("visits").await], [9, 30]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn altered_offsets_cause_another_copy() {
    let pipeline = Pipeline::copied(&[VISITS]).await;
    let copy = &pipeline.copy;

    for destination in ["latest", "earliest"] {
        let (copied_rows, end) = (pipeline.copied_rows("visits").await, copy.event_count("visits").await);
        copy.run(&["stop", "copy-sink"]).await.expect(0, &[]);

        pipeline.source.run(CHANGE_VISITS);
        assert!(copy.reaches(async || copy.event_count("visits").await >= end + 5).await);

        copy.run(&["offsets", "copy-sink", "--to", destination, "--yes"]).await.expect(0, &[]);
        copy.run(&["resume", "copy-sink"]).await.expect(0, &[]);

        assert!(copy.reaches(async || pipeline.copied_rows("visits").await > copied_rows).await, "{destination}");
        pipeline.await_equal().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn ended_copy_starts_again_in_the_same_directory() {
    let pipeline = Pipeline::copied(&[ORDERS, VISITS]).await;

    pipeline.copy.run(&["delete", "copy", "--yes", "--drop-resources"]).await.expect(0, &[]);
    pipeline.compare().unwrap();

    pipeline.source.run(&format!("DELETE FROM orders WHERE id < 3; ALTER TABLE orders DROP note; {CHANGE_VISITS}"));
    pipeline.replicate(&[]).await;
    pipeline.await_equal().await;

    pipeline.source.run(&format!("DROP TABLE orders; {CHANGE_VISITS}"));
    pipeline.await_equal().await;
}
