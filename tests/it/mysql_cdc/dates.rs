//! Tests the dates that only MySQL and MariaDB can hold.

use super::fixture::{Pipeline, Target};
use crate::support::copy_worker::{SINK, SOURCE};

const ANY_DATES: &str = "SET sql_mode = 'ALLOW_INVALID_DATES'";

const TABLES: &str = "
    CREATE TABLE dated (id int PRIMARY KEY, d date, required datetime(6) NOT NULL, t timestamp NULL);
    INSERT INTO dated VALUES (1, '0000-05-17', '0000-05-17 01:02:03.5', 0), (2, 0, 0, NULL),
        (3, NULL, '2024-02-30 23:59:59.999999', '2024-01-01');
    CREATE TABLE keyed (k date PRIMARY KEY, v int);
    INSERT INTO keyed VALUES ('0000-00-00', 1), ('0000-05-17', 2), ('2024-00-00', 3), ('2024-02-30', 4);
    CREATE TABLE keyless (d datetime, v int);
    INSERT INTO keyless VALUES (NULL, 1), (0, 1), ('1980-05-00', 2), (0, 3)";

const CHANGES: &str = "
    INSERT INTO dated VALUES (4, '1980-00-00', '0000-00-00 12:00:00', 0), (5, '0000-12-31', '0000-01-01', NULL);
    UPDATE dated SET d = NULL WHERE id = 2; UPDATE dated SET d = 0 WHERE id = 3;
    UPDATE keyed SET k = '2024-02-31' WHERE v = 3; UPDATE keyed SET v = 5 WHERE v = 1; DELETE FROM keyed WHERE v = 4;
    DELETE FROM keyless WHERE v = 1 AND d IS NOT NULL; DELETE FROM keyless WHERE v = 3;
    UPDATE keyless SET d = '1980-06-00' WHERE v = 2";

const CONTENT: &str = "
    SELECT * FROM dated ORDER BY id; SELECT * FROM keyed ORDER BY k; SELECT * FROM keyless ORDER BY v, d;
    SELECT DATA_TYPE FROM information_schema.COLUMNS
    WHERE TABLE_SCHEMA = DATABASE() AND COLUMN_NAME IN ('d', 'k') ORDER BY TABLE_NAME";

async fn await_equal(pipeline: &Pipeline) {
    // Without shapes, the sink gives every time six digits.
    let trim = |rows: String| rows.replace(".000000", "");
    let expected = trim(pipeline.shop.run(CONTENT));
    let copied = || pipeline.shop.try_run(&format!("USE moved; {CONTENT}")).map(trim);

    pipeline.copy.reaches(async || copied().as_ref() == Ok(&expected)).await;
    assert_eq!(copied(), Ok(expected));
    pipeline.await_healthy().await;
}

async fn copy_to_mysql(options: &[&str]) {
    let pipeline = Pipeline::new(&[]).await;
    let Pipeline { shop, copy, .. } = &pipeline;
    let on_target = |sql: &str| shop.run(&format!("{ANY_DATES}, sql_log_bin = 0; USE moved; {sql}"));
    shop.run(&format!("{ANY_DATES}; CREATE DATABASE moved; {TABLES}"));

    let source = shop.url("admin");
    copy.create_copy(&source, &source.replace("/shop", "/moved"), options).await;
    await_equal(&pipeline).await;

    // Release 0.5.0 has stored this row with a null.
    on_target("UPDATE keyless SET d = NULL WHERE v = 3");
    shop.run(&format!("{ANY_DATES}; {CHANGES}"));
    await_equal(&pipeline).await;
    copy.run(&["verify", "copy-sink"]).await.expect(0, &[]);

    on_target(
        "UPDATE dated SET d = NULL WHERE id = 3; UPDATE keyed SET v = 0; INSERT INTO keyed VALUES ('1999-00-00', 0)",
    );
    copy.run(&["verify", "copy-sink"]).await.expect(3, &["changed: id=3", "k=0000-00-00", "k=1999-00-00"]);
    copy.run(&["verify", "copy-sink", "--repair"]).await.expect(0, &[]);
    await_equal(&pipeline).await;

    // The end of a repeated copy deletes the rows whose keys it has not seen.
    copy.request_copy(&["keyed", "keyless"]).await;
    pipeline.await_healthy().await;
    copy.run(&["verify", "copy-sink"]).await.expect(0, &[]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn mysql_target_gets_every_date_unchanged() {
    copy_to_mysql(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn mysql_target_that_keeps_its_columns_gets_every_date_unchanged() {
    copy_to_mysql(crate::support::copy_worker::WITHHELD).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn only_the_sink_marks_a_date_that_its_target_loses() {
    for (target, uses_blocks) in [(Target::postgres(), false), (Target::postgres(), true), (Target::iceberg(), false)] {
        let mut pipeline = Pipeline::with_target(&[], target).await;
        if uses_blocks {
            pipeline.copy.use_blocks();
        }

        let Pipeline { shop, copy, .. } = &pipeline;
        shop.run(&format!(
            "{ANY_DATES}; CREATE TABLE days (id int PRIMARY KEY, d date); INSERT INTO days VALUES (1, 0)"
        ));

        pipeline.replicate(&[]).await;
        pipeline.await_target("SELECT id FROM days WHERE d IS NULL", "1").await;
        pipeline.await_healthy().await;

        shop.run(&format!("{ANY_DATES}; INSERT INTO days VALUES (2, '2024-02-30')"));
        let is_marked =
            async |connector: &str| copy.get(&format!("{connector}/tables")).await.to_string().contains("wrong_values");

        pipeline.await_target("SELECT count(*) FROM days", "2").await;
        assert!(copy.reaches(async || is_marked(SINK).await).await);
        assert!(!is_marked(SOURCE).await);
    }
}
