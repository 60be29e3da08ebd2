//! Tests tables with unusual names, values and topics.

use serde_json::json;

use super::fixture::{ORDERS, Pipeline, VISITS};
use crate::support::copy_worker::copy_command;

/// The server omits `body` from updates of other columns.
const POSTS: &str = "
    CREATE TABLE posts (id int PRIMARY KEY, likes int, body text);
    ALTER TABLE posts ALTER body SET STORAGE EXTERNAL;
    INSERT INTO posts SELECT n, 0, repeat(md5(n::text), 400) FROM generate_series(1, 5) n;";

const NO_RESELECTION: &str = "--source-setting=post.processors=";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn omitted_values_come_from_the_earlier_row() {
    let pipeline = Pipeline::new(&[POSTS]).await;
    pipeline.replicate(&[NO_RESELECTION]).await;
    pipeline.await_equal().await;

    for transaction in [
        "UPDATE posts SET likes = 1; UPDATE posts SET likes = 2 WHERE id = 1",
        "INSERT INTO posts VALUES (6, 0, repeat('new', 4000)); UPDATE posts SET likes = 3; UPDATE posts SET id = -id",
        "UPDATE posts SET id = 0 WHERE id = -1; UPDATE posts SET id = -1 WHERE id = -2; \
         UPDATE posts SET id = -2 WHERE id = 0",
        "UPDATE posts SET body = body || 'x' WHERE id = -3; UPDATE posts SET likes = 4; DELETE FROM posts WHERE id = -4",
        "UPDATE posts SET likes = 5; ALTER TABLE posts ADD views int DEFAULT 7; UPDATE posts SET likes = 6",
    ] {
        pipeline.source.run(&format!("BEGIN; {transaction}; COMMIT"));
        pipeline.await_equal().await;

        assert_eq!(pipeline.copied_rows("posts").await, 5, "{transaction}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn omitted_value_without_an_earlier_row_is_reported() {
    let pipeline = Pipeline::new(&[POSTS]).await;
    pipeline.replicate(&[NO_RESELECTION, "--source-setting=snapshot.automatic=false"]).await;
    pipeline.await_equal().await;

    pipeline.lake.execute("DELETE FROM posts WHERE id = 1").unwrap();
    pipeline.source.run("UPDATE posts SET likes = 1");

    pipeline.await_target("SELECT id, likes FROM posts WHERE body IS NULL", "1|1").await;
    pipeline.await_report("posts", "value").await;

    pipeline.copy.request_copy(&["posts"]).await;
    pipeline.await_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn copy_follows_renamed_swapped_and_dropped_tables() {
    let pipeline = Pipeline::copied(&[ORDERS, VISITS, POSTS]).await;

    for transaction in [
        "DELETE FROM orders WHERE id = 1; ALTER TABLE orders RENAME TO sales; DELETE FROM sales WHERE id = 2",
        "ALTER TABLE sales RENAME TO spare; ALTER TABLE visits RENAME TO sales; ALTER TABLE spare RENAME TO visits; \
         DELETE FROM visits WHERE id = 3; INSERT INTO sales VALUES (1, 'swapped')",
        "ALTER TABLE visits RENAME TO orders",
        "DROP TABLE sales; ALTER TABLE posts RENAME TO sales",
        "DROP TABLE sales",
    ] {
        println!("{transaction}");

        pipeline.source.run(&format!("BEGIN; {transaction}; COMMIT"));
        pipeline.await_equal().await;
    }

    let has_one_directory = async || pipeline.lake.path.join("public").read_dir().unwrap().count() == 1;
    pipeline.copy.worker.eventually("the files of the other tables are deleted", has_one_directory).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn topic_with_two_partitions_is_reported_while_other_tables_continue() {
    let pipeline = Pipeline::copied(&[ORDERS, VISITS]).await;
    let copy = &pipeline.copy;

    // The restart makes the producer use the new partition.
    copy.send("PATCH", "/topics/copy.public.orders", json!({ "partitions": 2 })).await;
    copy.run(&["restart", "copy-source"]).await.expect(0, &[]);

    pipeline.source.run("UPDATE orders SET note = 'paid'");
    pipeline.await_report("orders", "partitions").await;

    pipeline.source.run("DELETE FROM visits WHERE page = 0");
    pipeline.await_target("SELECT count(*) FROM visits", "20").await;

    assert_eq!(pipeline.lake.execute("SELECT count(*) FROM orders").unwrap(), "9");
}

/// A topic's name has `_` in place of each of these characters.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn non_ascii_names_of_equal_length_stay_separate() {
    let mut pipeline = Pipeline::copied(&[&ORDERS.replace("orders", "注文"), &VISITS.replace("visits", "訪問")]).await;

    pipeline.source.run("DELETE FROM 注文 WHERE id = 1; INSERT INTO 訪問 VALUES (1, 'late')");
    pipeline.await_equal().await;

    pipeline.copy.worker.kill().await;
    pipeline.source.run("TRUNCATE 注文; DELETE FROM 訪問 WHERE page = 0");

    pipeline.copy.start_worker().await;
    pipeline.await_equal().await;

    let update = [copy_command(), &pipeline.source_url(), &pipeline.lake.url(), "--name=copy", "--update", "--yes"];
    pipeline.copy.run(&[&update[..], &["--tables=注文,訪問"]].concat()).await.expect(0, &[]);

    // The source has to find the table of a topic.
    pipeline.lake.execute("DROP TABLE 訪問").unwrap();
    pipeline.source.run("INSERT INTO 注文 VALUES (1, 'again')");
    pipeline.await_equal().await;

    let ended = pipeline.copy.run(&["delete", "copy", "--yes", "--drop-resources"]).await;
    ended.expect(0, &["Deleted 2 topics"]);
}
