//! Tests which `ALTER TABLE` statements make the source read a table again.

use super::fixture::{Pipeline, Target};

/// `@` stands for the table's name. Its row 0 would get another number from a new counter.
const TABLE: &str = "
    CREATE TABLE @ (id int AUTO_INCREMENT PRIMARY KEY, v varchar(20) NOT NULL, n smallint, price decimal(8,2),
        state enum('new', 'old'), seen datetime, note text)
    CHARACTER SET latin1
    PARTITION BY RANGE (id) (PARTITION a VALUES LESS THAN (50), PARTITION z VALUES LESS THAN (5000));
    SET sql_mode = CONCAT(@@sql_mode, ',NO_AUTO_VALUE_ON_ZERO')";

const WIDENINGS: &str = "
    ALTER TABLE @ MODIFY v varchar(30) NOT NULL COMMENT 'name';
    ALTER TABLE @ CHANGE v v varchar(40) NULL;
    ALTER TABLE @ MODIFY id bigint NOT NULL AUTO_INCREMENT, MODIFY n int AFTER price;
    ALTER TABLE @ MODIFY price decimal(12,4), MODIFY seen datetime(6);
    ALTER TABLE @ MODIFY state enum('draft', 'new', 'old', 'gone');
    ALTER TABLE @ ADD PARTITION (PARTITION later VALUES LESS THAN MAXVALUE);
    ALTER TABLE @ REORGANIZE PARTITION a, z INTO (PARTITION b VALUES LESS THAN (70), PARTITION y VALUES LESS THAN (5000));
    INSERT INTO @ (id, v, n, price, state, seen)
        VALUES (5000000000, REPEAT('x', 40), 100000, 0.0001, 'gone', '2026-01-02 03:04:05.000006');
    ALTER TABLE @ CONVERT TO CHARACTER SET utf8mb4;
    INSERT INTO @ (id, note) VALUES (5000000001, '😀')";

/// A later default, or a null in a later row, must not change the values of the existing rows.
const CONSTANTS: &str = "
    ALTER TABLE @ ADD flag tinyint(1) NOT NULL DEFAULT 0, ADD kind varchar(9) DEFAULT 'it''s' AFTER id;
    ALTER TABLE @ ALTER flag DROP DEFAULT, ALTER kind SET DEFAULT 'other';
    ALTER TABLE @ ADD total bigint unsigned NOT NULL, ADD rate decimal(6,3) DEFAULT -1.5, ADD share float DEFAULT 0.1,
        ADD mood enum('a', 'b') NOT NULL DEFAULT 'b', ADD is_on bit NOT NULL DEFAULT b'1', ADD code char(3) NOT NULL,
        ADD day date DEFAULT '2026-02-03', ADD due datetime(6) DEFAULT '2026-02-03 04:05:06',
        ADD body longtext NOT NULL DEFAULT ('a');
    INSERT INTO @ (id, v, flag, kind, total, code) VALUES (4000, '', 1, NULL, 7, 'x')";

/// One table is ten times as large as the other.
const SIZES: [(&str, usize); 2] = [("small", 100), ("large", 1000)];

fn on_table(table: &str, sql: &str) -> String {
    sql.replace(" @ ", &format!(" {table} "))
}

fn create_tables(pipeline: &Pipeline) {
    for (table, count) in SIZES {
        let row = |id| format!("({id}, 'é ', {id}, 1.5, 'old', '2026-01-02 03:04:05', 'ü')");
        let rows: Vec<String> = (0..count).map(row).collect();

        pipeline.shop.run(&on_table(table, &format!("{TABLE}; INSERT INTO @ VALUES {}", rows.join(","))));
    }
}

async fn copy_tables(pipeline: &Pipeline) {
    create_tables(pipeline);

    pipeline.replicate(&[]).await;
    await_rows(pipeline, 0).await;
}

fn alter_tables(pipeline: &Pipeline, statements: &str) {
    for (table, _) in SIZES {
        pipeline.shop.run(&on_table(table, statements));
    }
}

/// Waits until each table has this many more rows than at first, and none is being copied.
async fn await_rows(pipeline: &Pipeline, added: usize) {
    for (table, count) in SIZES {
        pipeline.await_target(&format!("SELECT count(*) FROM {table}"), &(count + added).to_string()).await;
    }
    pipeline.await_healthy().await;
}

/// Checks that the copy is equal, and that no row was read after the first backfill.
async fn assert_equal_without_reads(pipeline: &Pipeline) {
    pipeline.copy.run(&["verify", "copy-sink"]).await.expect(0, &[]);

    for (table, count) in SIZES {
        assert_eq!(rows_read(pipeline, table).await, count, "{table}");
    }
}

async fn rows_read(pipeline: &Pipeline, table: &str) -> usize {
    let events = pipeline.copy.events(table, 0).await;

    events.iter().filter(|event| event["op"] == "r" || event["payload"]["op"] == "r").count()
}

async fn check_widenings(target: Target) {
    let mut pipeline = Pipeline::with_target(&[], target).await;
    pipeline.copy.use_blocks();
    copy_tables(&pipeline).await;

    alter_tables(&pipeline, WIDENINGS);
    await_rows(&pipeline, 2).await;

    alter_tables(&pipeline, "DELETE FROM @ WHERE id = 7; UPDATE @ SET n = -1 WHERE id = 8");
    await_rows(&pipeline, 1).await;
    assert_equal_without_reads(&pipeline).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn wider_types_and_new_partitions_read_no_rows_at_any_size() {
    check_widenings(Target::postgres()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn wider_types_read_no_rows_for_iceberg() {
    check_widenings(Target::iceberg()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn change_events_repeat_the_rows_of_a_table_whose_key_is_widened() {
    let pipeline = Pipeline::new(&[]).await;
    copy_tables(&pipeline).await;

    pipeline.shop.run(
        "ALTER TABLE large MODIFY n int; ALTER TABLE small MODIFY id bigint NOT NULL AUTO_INCREMENT;
         INSERT INTO large (id, v) VALUES (4000, ''); INSERT INTO small (id, v) VALUES (4000, '')",
    );
    await_rows(&pipeline, 1).await;

    assert!(pipeline.copy.reaches(async || rows_read(&pipeline, "small").await >= 200).await);
    assert_eq!(rows_read(&pipeline, "large").await, 1000);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn constant_defaults_read_no_rows_at_any_size() {
    for target in [Target::postgres, Target::iceberg] {
        let pipeline = Pipeline::with_target(&[], target()).await;
        copy_tables(&pipeline).await;

        alter_tables(&pipeline, CONSTANTS);
        await_rows(&pipeline, 1).await;
        assert_equal_without_reads(&pipeline).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn mysql_target_follows_wider_types_and_constant_defaults_without_reads() {
    let mut pipeline = Pipeline::new(&[]).await;
    pipeline.copy.use_blocks();
    create_tables(&pipeline);

    let Pipeline { copy, shop, .. } = &pipeline;
    let await_rows = async |added: usize| {
        for (table, count) in SIZES {
            let query = format!("SELECT count(*) FROM moved.{table}");
            assert!(copy.reaches(async || shop.try_run(&query) == Ok((count + added).to_string())).await);
        }
        pipeline.await_healthy().await;
    };

    shop.run("CREATE DATABASE moved");
    copy.create_copy(&shop.url("copier"), &shop.url("admin").replace("/shop", "/moved"), &[]).await;
    await_rows(0).await;

    alter_tables(&pipeline, &format!("{WIDENINGS}; {CONSTANTS}"));
    await_rows(3).await;
    assert_equal_without_reads(&pipeline).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn statements_are_judged_by_the_stored_definition_after_a_restart() {
    let mut pipeline = Pipeline::new(&[]).await;
    pipeline.copy.use_blocks();
    copy_tables(&pipeline).await;

    pipeline.copy.worker.terminate().await;
    alter_tables(&pipeline, WIDENINGS);
    pipeline.copy.start_worker().await;

    await_rows(&pipeline, 2).await;
    assert_equal_without_reads(&pipeline).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn values_that_change_behind_a_harmless_definition_are_copied_again() {
    // Each has a table's columns and options, its values in the row 1, the statements, and the value that `v` gets.
    let cases = [
        ("v varchar(9))", "'abcdef'", "MODIFY v varchar(2); ALTER TABLE @ MODIFY v varchar(20)", "ab"),
        ("v int)", "NULL", "MODIFY v int NOT NULL; ALTER TABLE @ MODIFY v bigint", "0"),
        ("v double)", "1.26", "MODIFY v double(5,1), ALGORITHM=COPY", "1.3"),
        ("v varchar(9) CHARSET utf8mb4) CHARSET latin1", "'ж'", "MODIFY v varchar(20)", "?"),
        ("v int NOT NULL, KEY (v))", "0", "MODIFY v int NOT NULL AUTO_INCREMENT", "1"),
        (
            "s varchar(9) CHARSET latin1, v int AS (length(s)) STORED)",
            "'é', DEFAULT",
            "MODIFY s text CHARSET utf8mb4",
            "2",
        ),
    ];

    let pipeline = Pipeline::new(&[]).await;
    let run = |index: usize, sql: &str| pipeline.shop.run(&on_table(&format!("t{index}"), sql));

    for (index, (columns, values, ..)) in cases.iter().enumerate() {
        run(index, &format!("CREATE TABLE @ (id int PRIMARY KEY, {columns}; INSERT INTO @ VALUES (1, {values})"));
    }
    pipeline.replicate(&[]).await;
    pipeline.await_healthy().await;

    for (index, (_, _, clauses, _)) in cases.iter().enumerate() {
        run(index, &format!("SET sql_mode = ''; ALTER TABLE @ {clauses}"));
    }
    for (index, (.., expected)) in cases.iter().enumerate() {
        pipeline.await_target(&format!("SELECT v FROM t{index}"), expected).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn server_drops_rows_only_when_it_reorganizes_lists() {
    let pipeline = Pipeline::new(&[]).await;
    let shop = &pipeline.shop;

    shop.run(
        "CREATE TABLE ranges (id int PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION a VALUES LESS THAN MAXVALUE);
         CREATE TABLE lists (id int PRIMARY KEY) PARTITION BY LIST (id) (PARTITION a VALUES IN (1, 2));
         INSERT INTO ranges VALUES (1), (2); INSERT INTO lists VALUES (1), (2)",
    );
    pipeline.replicate(&[]).await;
    pipeline.await_target("SELECT count(*) FROM ranges, lists", "4").await;

    for clause in [
        "REORGANIZE PARTITION a INTO (PARTITION b VALUES LESS THAN (2))",
        "PARTITION BY LIST (id) (PARTITION b VALUES IN (1))",
    ] {
        assert!(shop.try_run(&format!("SET sql_mode = ''; ALTER TABLE ranges {clause}")).is_err(), "{clause}");
    }

    shop.run("ALTER TABLE lists REORGANIZE PARTITION a INTO (PARTITION b VALUES IN (1))");
    pipeline.await_target("SELECT count(*) FROM ranges, lists", "2").await;
}
